//! FT.SPELLCHECK, in two steps. The asked node first takes the few words that matter from the
//! dictionaries. Then all groups look for similar words, by the query
//! `FT.SIMILAR-WORDS index dictionary-words query [option ...]`.

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, byte_form};
use nodesync_search::index::{Matcher, SimilarWord};
use nodesync_search::query::{Expander, Pattern, Syntax, TextFields};
use nodesync_search::text::fold;
use nodesync_search::words::{Words, keyword, quoted};
use nodesync_search::{Budget, Catalog, Definition, Error, Query};

use super::replies::{bulk, double, map};
use super::request::*;
use crate::table::Reply;

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.spellcheck", -3, SearchHandler::Catalog(look_up),
        "Returns corrections for the words of a query that no document has.")
        .syntax("name query [DISTANCE distance] [TERMS <INCLUDE|EXCLUDE> dictionary] \
                 [DIALECT dialect]"),
];

/// The second step. No client can name it.
pub const SIMILAR_WORDS_ROW: &SearchRow =
    &read_row("ft.similar-words", -4, SpellCheck::HANDLER, "Returns corrections for a query.");

#[derive(Default)]
struct SpellCheck {
    /// The whole words of the query, in their order.
    terms: Vec<(TextFields, Bytes)>,
    distance: u8,
    /// The name of each dictionary, with true for INCLUDE.
    dictionaries: Vec<(Bytes, bool)>,
    /// The result of the first step for each term.
    known: Vec<DictionaryWords>,
}

/// The answer of the dictionaries for one term.
#[derive(Default)]
struct DictionaryWords {
    term: Bytes,
    is_excluded: bool,
    similar: Vec<Bytes>,
}

byte_form!(struct DictionaryWords { term, is_excluded, similar });

/// The first step.
fn look_up(words: &[&[u8]], catalog: &Catalog, budget: &mut Budget<'_>) -> CatalogAnswer {
    let definition = catalog.get(words[0]).ok_or_else(|| SpellCheck::unknown_index(words[0]))?;
    let mut check = SpellCheck::read(Words::new(&words[1..]), definition)?;
    for (_, term) in &check.terms {
        let mut known = DictionaryWords { term: term.clone(), ..DictionaryWords::default() };
        let pattern = Pattern::Fuzzy(term.clone(), check.distance);
        let mut matcher = Matcher::new(&pattern);
        for (name, is_included) in &check.dictionaries {
            budget.spend(20)?;
            for word in catalog.dictionary(name).iter().map(|(word, _)| fold(word)) {
                budget.spend(4)?;
                known.is_excluded |= !is_included && word[..] == term[..];
                if *is_included && matcher.accepts(&word, budget)? {
                    budget.hold(2 * (size_of::<Bytes>() + word.len()))?;
                    budget.push(&mut known.similar, Bytes::copy_from_slice(&word))?;
                }
            }
        }
        check.known.push(known);
    }
    let mut next = vec![Bytes::from(SIMILAR_WORDS_ROW.name)];
    next.extend(words.iter().map(|word| Bytes::copy_from_slice(word)));
    next.insert(2, check.known.to_bytes());
    Ok(SearchResponse::Continue(next))
}

impl SpellCheck {
    /// Reads the query and the options.
    fn read(mut words: Words<'_>, definition: &Definition) -> Result<SpellCheck, Error> {
        let text = words.value("the query")?;
        let mut check = SpellCheck { distance: 1, ..SpellCheck::default() };
        let mut syntax = Syntax { expander: Expander::Verbatim, ..Syntax::default() };
        while let Some(word) = words.next() {
            match keyword(word).as_str() {
                "DISTANCE" => check.distance = read_distance(&mut words)?,
                "TERMS" => check.dictionaries.push(read_dictionary(&mut words)?),
                _ if syntax.read_option(word, &mut words)? => {}
                _ => return Err(Error::new(format!("Unknown argument `{}`", quoted(word)))),
            }
        }
        check.add_terms(&Query::parse(text, definition, &syntax)?);
        Ok(check)
    }

    fn add_terms(&mut self, query: &Query) {
        match query {
            Query::Text(fields, Pattern::Word(word)) if !word.is_empty() => {
                self.terms.push((*fields, word.clone()));
            }
            Query::Phrase(fields, words) => {
                self.terms.extend(words.iter().map(|word| (*fields, word.clone())));
            }
            _ => query.children().iter().for_each(|part| self.add_terms(part)),
        }
    }
}

fn read_distance(words: &mut Words<'_>) -> Result<u8, Error> {
    match words.next() {
        Some(&[digit @ b'1'..=b'4']) => Ok(digit - b'0'),
        Some(_) => {
            Err(Error::new("bad distance given, distance must be a natural number between 1 to 4"))
        }
        None => Err(Error::new("DISTANCE arg is given but no DISTANCE comes after")),
    }
}

fn read_dictionary(words: &mut Words<'_>) -> Result<(Bytes, bool), Error> {
    let (Some(action), Some(name)) = (words.next(), words.next()) else {
        return Err(Error::new("TERM arg is given but no TERM params comes after"));
    };
    match keyword(action).as_str() {
        action @ ("INCLUDE" | "EXCLUDE") => Ok((Bytes::copy_from_slice(name), action == "INCLUDE")),
        _ => Err(Error::new("bad format, exlude/include operation was not given")),
    }
}

impl IndexQuery for SpellCheck {
    /// The number of documents, and the similar words of each term.
    type Partial = (u64, Vec<Vec<SimilarWord>>);

    const PARTIAL_TAG: u8 = 30;
    const NEEDS_DOCUMENTS: bool = true;

    fn parse(mut words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        let known: Vec<DictionaryWords> = decode_query_part(words.value("dictionaries")?)?;
        let check = SpellCheck::read(words, target.definition)?;
        // An index with other stop words may have taken the name since the first step.
        if check.terms.iter().map(|(_, term)| term).ne(known.iter().map(|it| &it.term)) {
            return Err(Error::new("TRYAGAIN the index has changed meanwhile"));
        }
        Ok(SpellCheck { known, ..check })
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        shard.index.similar_words(&self.terms, self.distance, shard.scope, budget)
    }

    fn merge(
        &self,
        mut partials: Vec<Self::Partial>,
        caller: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let total = partials.iter().map(|it| it.0 as f64).sum::<f64>().max(1.0);
        let correction = |it: &SimilarWord| {
            let (word, score) = (bulk(&it.word), double(it.documents as f64 / total));
            if caller.is_resp3 {
                Reply::Map(vec![(word, score)])
            } else {
                Reply::Array(vec![score, word])
            }
        };
        let mut results = Vec::new();
        for (at, known) in self.known.iter().enumerate() {
            let lists = partials.iter_mut().filter_map(|it| it.1.get_mut(at).map(std::mem::take));
            let mut words = budget.concat(lists.collect())?;
            if known.is_excluded || words.iter().any(|it| it.word == known.term) {
                continue;
            }
            for word in known.similar.iter().cloned() {
                budget.push(&mut words, SimilarWord { word, documents: 0, is_in_fields: true })?;
            }
            rank(&mut words, budget)?;
            budget.hold(3 * size_of::<Reply>() * words.len())?;
            let corrections = budget.collect(words.iter().map(correction))?;
            results.push((bulk(&known.term), Reply::Array(corrections)));
        }
        let triple = |(term, words)| Reply::Array(vec![Reply::Simple("TERM"), term, words]);
        Ok(SearchResponse::Reply(if caller.is_resp3 {
            map(vec![("results", Reply::Map(results))])
        } else {
            Reply::Array(results.into_iter().map(triple).collect())
        }))
    }

    fn unknown_index(_: &[u8]) -> Error {
        Error::new("Unknown Index name")
    }
}

/// Sums the counts of each word, and puts the most frequent one first.
fn rank(words: &mut Vec<SimilarWord>, budget: &mut Budget<'_>) -> Result<(), Error> {
    budget.sort(words, &|a, b| a.word.cmp(&b.word))?;
    words.dedup_by(|next, kept| {
        let is_same = next.word == kept.word;
        if is_same {
            kept.documents = kept.documents.saturating_add(next.documents);
            kept.is_in_fields |= next.is_in_fields;
        }
        is_same
    });
    words.retain(|it| it.is_in_fields);
    budget.sort(words, &|a, b| (b.documents, &a.word).cmp(&(a.documents, &b.word)))
}
