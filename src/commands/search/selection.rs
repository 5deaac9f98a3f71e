//! The query of a command, and the options that FT.SEARCH and FT.AGGREGATE share.

use bytes::Bytes;
use nodesync_search::index::{Matches, Normalization, Options, Scorer};
use nodesync_search::query::{Expander, Query, Syntax, TextFields, geo_filter, numeric_filter};
use nodesync_search::schema::{Definition, FIELDS_MAX, Language};
use nodesync_search::words::{DEFAULT_OPTIONS, Words, is_keyword, keyword, quoted, unsupported};
use nodesync_search::{Budget, Error};

use super::request::IndexShard;

/// The default and the greatest BM25STD_TANH_FACTOR.
const TANH_FACTOR_DEFAULT: u64 = 4;
const TANH_FACTOR_MAX: u64 = 10_000;

/// The error for EXPLAINSCORE in a reply without scores.
pub const NO_SCORES_TO_EXPLAIN: &str = "EXPLAINSCORE must be accompanied with WITHSCORES";

/// The documents that a command is about.
#[derive(Debug)]
pub struct Selection {
    pub query: Query,
    pub options: Options,
    pub dialect: u8,
    pub timeout_ms: Option<u64>,
}

/// A selection while its options are read. The query is parsed last, because it depends on them.
pub struct SelectionWords<'a> {
    text: &'a [u8],
    /// The number of the client's words after the query.
    word_count: usize,
    syntax: Syntax<'a>,
    options: Options,
    scorer: ScorerWords,
    /// FILTER and GEOFILTER.
    filters: Vec<Query>,
    timeout_ms: Option<u64>,
}

/// The arguments of SCORER and BM25STD_TANH_FACTOR, which come in any order.
#[derive(Default)]
pub struct ScorerWords {
    scorer: Option<Scorer>,
    normalization: Normalization,
    tanh_factor: Option<u64>,
}

impl ScorerWords {
    /// Reads one of the two options. Returns false, and reads nothing, if the next word is neither.
    pub fn accept(&mut self, words: &mut Words<'_>) -> Result<bool, Error> {
        if words.accept("BM25STD_TANH_FACTOR") {
            let Ok(factor @ 1..=TANH_FACTOR_MAX) = words.unsigned("BM25STD_TANH_FACTOR") else {
                return Err(Error::new(format!(
                    "BM25STD_TANH_FACTOR must be an integer from 1 to {TANH_FACTOR_MAX}"
                )));
            };
            self.tanh_factor = Some(factor);
        } else if words.accept("SCORER") {
            let name = words.value("SCORER")?;
            (self.scorer, self.normalization) = if is_keyword(name, "BM25STD.NORM") {
                (Some(Scorer::Bm25Std), Normalization::ByHighest)
            } else if is_keyword(name, "BM25STD.TANH") {
                (Some(Scorer::Bm25Std), Normalization::Tanh(TANH_FACTOR_DEFAULT as f64))
            } else {
                let unknown = || Error::new(format!("No such scorer {}", quoted(name)));
                (Some(Scorer::named(name).ok_or_else(unknown)?), Normalization::None)
            };
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Replaces the default scorer of a command, if the client has named one.
    pub fn apply_to(&self, options: &mut Options) {
        options.scorer = self.scorer.or(options.scorer);
        options.normalization = match (self.normalization, self.tanh_factor) {
            (Normalization::Tanh(_), Some(factor)) => Normalization::Tanh(factor as f64),
            (normalization, _) => normalization,
        };
    }
}

impl<'a> SelectionWords<'a> {
    /// Reads the query.
    pub fn new(words: &mut Words<'a>) -> Result<SelectionWords<'a>, Error> {
        Ok(SelectionWords {
            text: words.value("the query")?,
            word_count: words.rest().len(),
            syntax: Syntax::default(),
            options: Options { scorer: Some(Scorer::default()), ..Options::default() },
            scorer: ScorerWords::default(),
            filters: Vec::new(),
            timeout_ms: None,
        })
    }

    /// Reads one option. The command has tried its own options first, so any other is unknown.
    pub fn read_option(
        &mut self,
        words: &mut Words<'a>,
        definition: &Definition,
    ) -> Result<(), Error> {
        if self.scorer.accept(words)? {
            return Ok(());
        }
        let position = self.word_count - words.rest().len() + 1;
        let word = words.next().unwrap_or_default();
        if position == 1 && DEFAULT_OPTIONS.iter().any(|option| option.as_bytes() == word) {
            self.word_count = self.word_count.saturating_sub(2);
        }
        match keyword(word).as_str() {
            "VERBATIM" => self.options.is_verbatim = true,
            "EXPANDER" => self.syntax.expander = Expander::named(words.value("EXPANDER")?)?,
            "NOSTOPWORDS" => self.syntax.keeps_stop_words = true,
            "INORDER" => self.options.in_order = true,
            "SLOP" => {
                // A negative number stands for any distance.
                let slop = words.number("SLOP")?;
                self.options.slop = (slop >= 0.0).then_some(slop as u32);
            }
            "LANGUAGE" => {
                self.options.language =
                    Some(Language::parse(words.value("LANGUAGE")?, "No such language")?);
            }
            "TIMEOUT" => self.timeout_ms = Some(read_timeout(words)?),
            "EXPLAINSCORE" => return Err(Error::new(NO_SCORES_TO_EXPLAIN)),
            "INKEYS" => {
                let keys = words.list("INKEYS")?;
                self.options.in_keys =
                    Some(keys.iter().map(|it| Bytes::copy_from_slice(it)).collect());
            }
            "INFIELDS" => {
                let names = words.list("INFIELDS")?;
                check_list_len(names.len(), "INFIELDS")?;
                self.syntax.fields = TextFields::named(names, definition);
            }
            "PAYLOAD" => {
                self.options.payload = Some(Bytes::copy_from_slice(words.value("PAYLOAD")?))
            }
            "FILTER" => self.add_filter(numeric_filter(words, definition)?)?,
            "GEOFILTER" => self.add_filter(geo_filter(words, definition)?)?,
            // The count is always exact, which WITHOUTCOUNT allows too.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            "FORMAT" if words.accept("STRING") => {}
            "FORMAT" => return Err(unsupported("FORMAT")),
            _ if self.syntax.read_option(word, words)? => {}
            _ => {
                let word = quoted(word);
                return Err(Error::new(format!(
                    "Unknown argument `{word}` at position {position} for <main>"
                )));
            }
        }
        Ok(())
    }

    fn add_filter(&mut self, filter: Query) -> Result<(), Error> {
        check_list_len(self.filters.len() + 1, "filters")?;
        self.filters.push(filter);
        Ok(())
    }

    /// Parses the query.
    pub fn finish(mut self, definition: &Definition) -> Result<Selection, Error> {
        self.scorer.apply_to(&mut self.options);
        self.syntax.language = self.options.language;
        if self.options.is_verbatim {
            self.syntax.expander = Expander::Verbatim;
        }
        self.options.is_verbatim = !self.syntax.expander.includes(Expander::Stems);
        let mut query = Query::parse(self.text, definition, &self.syntax)?;
        if !self.filters.is_empty() {
            // KNN chooses among the documents that pass the filters.
            let filtered = match &mut query {
                Query::Knn(knn) => &mut knn.filter,
                query => query,
            };
            // A score looks at the distances of the outermost parts, so the words must stay those.
            let parts = match std::mem::replace(filtered, Query::Nothing) {
                Query::And(parts) => parts,
                other => vec![other],
            };
            *filtered = Query::And(parts.into_iter().chain(self.filters).collect());
        }
        let SelectionWords { options, syntax, timeout_ms, .. } = self;
        Ok(Selection { query, options, dialect: syntax.dialect, timeout_ms })
    }
}

impl Selection {
    /// Says whether the command reads scores. Without them a query is faster.
    pub fn set_scored(&mut self, is_scored: bool) {
        self.options.scorer = self.options.scorer.filter(|_| is_scored);
    }

    /// The language of the stems of the query's words; `None` after VERBATIM.
    pub fn language(&self, definition: &Definition) -> Option<Language> {
        (!self.options.is_verbatim).then(|| self.options.language.unwrap_or(definition.language))
    }

    pub fn find<'a>(
        &self,
        shard: &IndexShard<'a>,
        budget: &mut Budget<'_>,
    ) -> Result<Matches<'a>, Error> {
        shard.index.find(&self.query, &self.options, shard.scope, budget)
    }
}

/// Reads the argument of TIMEOUT.
pub fn read_timeout(words: &mut Words<'_>) -> Result<u64, Error> {
    words.unsigned("TIMEOUT").map_err(|_| Error::new("TIMEOUT requires a non negative integer"))
}

/// Fails if a command has more of these `items` than an index may have fields.
pub fn check_list_len(count: usize, items: &str) -> Result<(), Error> {
    if count > FIELDS_MAX {
        return Err(Error::new(format!("A query is limited to {FIELDS_MAX} {items}")));
    }
    Ok(())
}
