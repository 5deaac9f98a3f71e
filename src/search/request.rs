//! The commands that read an index. Each group of the cluster runs a [`SearchRequest`] on its own
//! index and gets a [`Partial`]. The asked node merges these into a [`SearchResponse`].
//!
//! | file | holds |
//! |---|---|
//! | `selection` | the query, and the options that FT.SEARCH and FT.AGGREGATE share |
//! | `search` | FT.SEARCH: its options, its order and its page |
//! | `returned` | the fields of a hit |
//! | `excerpts` | HIGHLIGHT and SUMMARIZE |
//! | `response` | the results |

mod excerpts;
mod response;
mod returned;
mod search;
mod selection;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;

pub use response::{Figures, Hit, Results, SearchResponse, Shown};

use super::aggregate::{Aggregation, Clauses, CursorOptions, PartialAggregate};
use super::index::{Index, KeyScope, Misfits, Options};
use super::query::Query;
use super::schema::{Definition, FieldId};
use super::words::{Words, is_keyword, keyword};
use super::{Budget, Error};
use crate::codec::byte_form;
use search::Search;
use selection::{Selection, SelectionWords};

/// A command that reads an index, checked against the index's definition.
#[derive(Debug)]
pub struct SearchRequest {
    definition: Arc<Definition>,
    command: Command,
    is_alone: bool,
}

#[derive(Debug)]
enum Command {
    Search(Box<Search>),
    Aggregate(Box<Selection>, Box<Aggregation>),
    Explain { selection: Box<Selection>, is_split: bool },
    Info,
    TagValues(FieldId),
    Keys,
}

/// One group's share of a result.
#[derive(Debug)]
pub struct Partial(PartialKind);

#[derive(Debug)]
enum PartialKind {
    /// The number of matches, and those that may be on the page.
    Hits(u64, Vec<Hit>),
    Rows(PartialAggregate),
    Figures(Figures),
    /// Tags or keys.
    Strings(Vec<Bytes>),
    Nothing,
}

byte_form!(Partial(PartialKind));
byte_form!(enum PartialKind {
    0 Hits(total, hits), 1 Rows(rows), 2 Figures(figures), 3 Strings(strings), 4 Nothing
});

impl SearchRequest {
    /// Reads all words of a command, its name first, for the index with this definition.
    pub fn parse(words: &[&[u8]], definition: &Arc<Definition>) -> Result<SearchRequest, Error> {
        let [name, _index, rest @ ..] = words else {
            return Err(Error::new("ERR wrong number of arguments"));
        };
        let (name, words) = (keyword(name), Words::new(rest));
        let command = match (name.as_str(), rest) {
            ("FT.SEARCH", [_, ..]) => Command::Search(Box::new(Search::parse(words, definition)?)),
            ("FT.AGGREGATE", [_, ..]) => parse_aggregate(words, definition)?,
            ("FT.EXPLAIN" | "FT.EXPLAINCLI", [_, ..]) => {
                let selection = Box::new(Search::parse(words, definition)?.selection);
                Command::Explain { selection, is_split: name == "FT.EXPLAINCLI" }
            }
            ("FT.INFO", []) => Command::Info,
            ("FT.TAGVALS", [field]) => {
                let field = definition.field_id(field).ok_or(Error::new("No such field"))?;
                definition.fields[field].tag().ok_or(Error::new("Not a tag field"))?;
                Command::TagValues(field)
            }
            ("FT.DROPINDEX", [option]) if is_keyword(option, "DD") => Command::Keys,
            ("FT.DROP", [] | [[]]) => Command::Keys,
            _ => {
                return Err(Error::new(format!(
                    "ERR wrong number of arguments for '{name}' command"
                )));
            }
        };
        Ok(SearchRequest { definition: Arc::clone(definition), command, is_alone: false })
    }

    /// Promises that [`SearchRequest::merge`] gets only one partial. Then FT.SEARCH reads only the
    /// documents of its page, and not those of the pages before.
    pub fn alone(self) -> SearchRequest {
        SearchRequest { is_alone: true, ..self }
    }

    /// The argument of TIMEOUT.
    pub fn timeout_ms(&self) -> Option<u64> {
        match &self.command {
            Command::Search(search) => search.selection.timeout_ms,
            Command::Aggregate(selection, _) => selection.timeout_ms,
            _ => None,
        }
    }

    /// False for the commands that can answer while the index is built.
    pub fn needs_documents(&self) -> bool {
        !matches!(self.command, Command::Info | Command::Explain { .. })
    }

    /// The arguments of WITHCURSOR. The caller opens the cursor on the merged rows.
    pub fn cursor(&self) -> Option<CursorOptions> {
        if let Command::Aggregate(_, aggregation) = &self.command {
            aggregation.cursor()
        } else {
            None
        }
    }

    /// The share of the documents in `scope`. `progress` is that of the index's build, from 0 to 1.
    pub fn run(
        &self,
        index: &Index,
        scope: &KeyScope<'_>,
        progress: f64,
        budget: &mut Budget<'_>,
    ) -> Result<Partial, Error> {
        Ok(Partial(match &self.command {
            Command::Search(search) => {
                let matches = search.selection.find(index, scope, budget)?;
                PartialKind::Hits(
                    matches.count() as u64,
                    search.run(&matches, self.is_alone, budget)?,
                )
            }
            Command::Aggregate(selection, aggregation) => {
                PartialKind::Rows(aggregation.run(&selection.find(index, scope, budget)?, budget)?)
            }
            Command::Explain { .. } => PartialKind::Nothing,
            Command::Info => {
                PartialKind::Figures(Figures::of(index.statistics(scope, budget)?, progress))
            }
            Command::TagValues(field) => {
                PartialKind::Strings(index.tag_values(*field, scope, budget)?)
            }
            Command::Keys => PartialKind::Strings(keys(index, scope, budget)?),
        }))
    }

    /// The result of the partials of all groups, in any order.
    pub fn merge(
        &self,
        partials: Vec<Partial>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let (mut total, mut hits, mut rows, mut strings) = (0_u64, vec![], vec![], vec![]);
        let misfits = vec![Misfits::default(); self.definition.fields.len()];
        let mut sum = Figures { misfits, progress: 1.0, ..Figures::default() };
        for Partial(share) in partials {
            match (&self.command, share) {
                (Command::Search(_), PartialKind::Hits(count, more)) => {
                    total = total.saturating_add(count);
                    hits.extend(more);
                }
                (Command::Aggregate(..), PartialKind::Rows(more)) => rows.push(more),
                (Command::Info, PartialKind::Figures(figures)) => sum.add(figures),
                (Command::TagValues(_) | Command::Keys, PartialKind::Strings(more)) => {
                    strings.extend(more)
                }
                (Command::Explain { .. }, PartialKind::Nothing) => {}
                _ => return Err(Error::new("ERR a group has answered another command")),
            }
        }
        Ok(match &self.command {
            Command::Search(search) => {
                SearchResponse::Results(search.merge(total, hits, self.is_alone, budget)?)
            }
            Command::Aggregate(_, aggregation) => {
                SearchResponse::Aggregate(aggregation.merge(rows, budget)?)
            }
            Command::Explain { selection, is_split } => {
                let text = selection.explain(&self.definition, budget)?;
                if *is_split {
                    SearchResponse::ExplanationLines(text)
                } else {
                    SearchResponse::Explanation(text)
                }
            }
            Command::Info => SearchResponse::Info(Arc::clone(&self.definition), sum),
            Command::TagValues(_) => SearchResponse::Tags(ascending(strings, budget)?),
            Command::Keys => SearchResponse::Keys(ascending(strings, budget)?),
        })
    }
}

fn parse_aggregate(mut words: Words<'_>, definition: &Definition) -> Result<Command, Error> {
    let (mut selection, mut clauses) = (SelectionWords::new(&mut words)?, Clauses::default());
    while !words.rest().is_empty() {
        if !clauses.accept(&mut words)? {
            selection.read_option(&mut words, definition)?;
        }
    }
    let mut selection = selection.finish(definition)?;
    let aggregation = Aggregation::new(&clauses, definition, &selection.query, selection.dialect)?;
    selection.set_scored(aggregation.needs_scores());
    Ok(Command::Aggregate(Box::new(selection), Box::new(aggregation)))
}

fn keys(index: &Index, scope: &KeyScope<'_>, budget: &mut Budget<'_>) -> Result<Vec<Bytes>, Error> {
    let mut keys = Vec::new();
    for found in index.find(&Query::All, &Options::default(), scope, budget)?.iter() {
        budget.spend(20)?;
        budget.hold(size_of::<Bytes>() + found.record.key().len())?;
        keys.push(Bytes::copy_from_slice(found.record.key()));
    }
    Ok(keys)
}

/// Each string once, in ascending order.
fn ascending(mut strings: Vec<Bytes>, budget: &mut Budget<'_>) -> Result<Vec<Bytes>, Error> {
    budget.sort(&mut strings, &Bytes::cmp)?;
    strings.dedup();
    Ok(strings)
}
