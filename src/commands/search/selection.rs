//! The query of a command, and the options that FT.SEARCH and FT.AGGREGATE share.

use bytes::Bytes;

use super::request::IndexShard;
use crate::search::index::{Matches, Options, Scorer};
use crate::search::query::{Query, Syntax, TextFields, geo_filter, numeric_filter};
use crate::search::schema::{Definition, FIELDS_MAX, Language};
use crate::search::words::{Words, keyword, quoted, unsupported};
use crate::search::{Budget, Error};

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
    /// The number of words after the query.
    word_count: usize,
    syntax: Syntax<'a>,
    options: Options,
    /// FILTER and GEOFILTER.
    filters: Vec<Query>,
    timeout_ms: Option<u64>,
}

impl<'a> SelectionWords<'a> {
    /// Reads the query.
    pub fn new(words: &mut Words<'a>) -> Result<SelectionWords<'a>, Error> {
        Ok(SelectionWords {
            text: words.value("the query")?,
            word_count: words.rest().len(),
            syntax: Syntax::default(),
            options: Options { scorer: Some(Scorer::default()), ..Options::default() },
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
        let position = self.word_count - words.rest().len() + 1;
        let word = words.next().unwrap_or_default();
        match keyword(word).as_str() {
            "VERBATIM" => self.options.is_verbatim = true,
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
            "SCORER" => {
                let name = words.value("SCORER")?;
                let unknown = || Error::new(format!("No such scorer {}", quoted(name)));
                self.options.scorer = Some(Scorer::named(name).ok_or_else(unknown)?);
            }
            "TIMEOUT" => {
                let wrong = |_| Error::new("TIMEOUT requires a non negative integer");
                self.timeout_ms = Some(words.unsigned("TIMEOUT").map_err(wrong)?);
            }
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
            option @ ("EXPANDER" | "EXPLAINSCORE" | "FORMAT") => return Err(unsupported(option)),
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
        self.syntax.language = self.options.language;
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

/// Fails if a command has more of these `items` than an index may have fields.
pub fn check_list_len(count: usize, items: &str) -> Result<(), Error> {
    if count > FIELDS_MAX {
        return Err(Error::new(format!("A query is limited to {FIELDS_MAX} {items}")));
    }
    Ok(())
}
