//! The commands of search that stay out of the log: their rows, and the trait of a query.
//!
//! ```text
//! words ─ parse ─▶ query ─ run, in each group ─▶ partials ─ merge, at the asked node ─▶ reply
//! ```
//!
//! The meaning of the words depends on the definition of the index. So the words travel, and a
//! thread of search parses them (`service/search`).

use std::ops::DerefMut;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, fallible};
use nodesync_base::types::Version;
use nodesync_search::aggregate::CursorOwner;
use nodesync_search::words::Words;
use nodesync_search::{Budget, Catalog, Cursors, Definition, Error, Index, IndexFailure, KeyScope};

use crate::table::{NO_KEY, Reply, Spec, spec};

/// The row of a command of search that stays out of the log.
pub type SearchRow = Spec<SearchHandler>;

/// The functions that serve such a command. The variant decides which groups take part.
#[derive(Clone, Copy)]
pub enum SearchHandler {
    /// Every group reads the index that the second word names.
    Index(IndexHandler),
    /// Every group reads the time series that a [`LabelQuery`](super::LabelQuery) selects.
    Labels,
    /// The metadata group lists the names of all indexes, and this function makes the reply.
    Names(fn(&[Bytes]) -> Reply),
    /// The asked node answers alone, from the words after the command's name.
    Local(fn(Words<'_>, &Catalog, &SearchCaller<'_>) -> Result<SearchResponse, Error>),
    /// The metadata group names the definition, and the asked node checks a query's position in a
    /// transaction by it.
    Position,
    /// The metadata group sends the part of the catalog that the words name, and the asked node
    /// answers from it.
    Catalog(CatalogReader),
}

/// Answers from the words after the command's name, whose number fits its row's arity.
pub type CatalogReader = fn(&[&[u8]], &Catalog, &mut Budget<'_>) -> CatalogAnswer;

/// The result of a [`CatalogReader`].
pub type CatalogAnswer = Result<SearchResponse, Error>;

/// The check before the EXEC of a transaction that writes after a query. No client can name it.
///
/// Its words are the query's name, its index, the encoded changes of the catalog before the query,
/// those after it, and the encoded keys that are written after it. If the query may run after the
/// whole transaction, the reply has the prefixes of its index. Otherwise it is null.
pub const POSITION_ROW: &SearchRow =
    &read_row("ft.check-position", 5, SearchHandler::Position, "Checks a query in a transaction.");

/// The functions of an `IndexQuery` that need no parsed query.
#[derive(Clone, Copy)]
pub struct IndexHandler {
    parse: fn(Words<'_>, SearchTarget<'_>) -> ParsedRequest,
    /// The error if no index has this name.
    pub unknown_index: fn(&[u8]) -> Error,
}

/// A query whose words are valid for its index.
pub type ParsedRequest = Result<Box<dyn SearchRequest>, Error>;

/// The row of a command that only reads.
pub const fn read_row(
    name: &'static str,
    arity: i8,
    handler: SearchHandler,
    summary: &'static str,
) -> SearchRow {
    // A script logs what it has read by the states of keys, and a query names no keys.
    spec(name, arity, "readonly noscript", NO_KEY, handler, "search", summary)
        .categories("@read @search")
}

impl SearchRow {
    /// Parses all words of a query, the command's name first. They may come from another group, so
    /// their number is not trusted.
    pub fn parse(&self, words: &[&[u8]], target: SearchTarget<'_>) -> ParsedRequest {
        match (self.handler, words) {
            (SearchHandler::Index(handler), [_name, _index, rest @ ..])
                if self.takes(words.len()) =>
            {
                (handler.parse)(Words::new(rest), target)
            }
            _ => Err(Error::new(format!(
                "ERR wrong number of arguments for '{}' command",
                self.name
            ))),
        }
    }
}

impl PartialEq for SearchRow {
    fn eq(&self, other: &SearchRow) -> bool {
        self.name == other.name
    }
}

impl Eq for SearchRow {}

/// The index for which a query is parsed.
#[derive(Clone, Copy)]
pub struct SearchTarget<'a> {
    pub definition: &'a Arc<Definition>,
    /// True if the merge will get only one partial, which may then be the final result.
    pub is_single_shard: bool,
}

/// One group's part of an index.
pub struct IndexShard<'a> {
    pub index: &'a Index,
    /// The documents that the query may find.
    pub scope: &'a KeyScope<'a>,
    /// The latest version that the group's log has held.
    pub latest: Version,
    /// The progress of the index's build, from 0 to 1.
    pub progress: f64,
    /// Why the index is not whole, if it has failed.
    pub failure: Option<&'a IndexFailure>,
    /// Locks the cursors of the node that holds this part.
    pub cursors: &'a dyn Fn() -> Box<dyn DerefMut<Target = Cursors> + 'a>,
}

/// The client of a command, and the node that it has asked.
pub struct SearchCaller<'a> {
    /// RESP3 has other shapes than RESP2, not only other types.
    pub is_resp3: bool,
    /// True if the node tells its clients a version of Redis from 8 on.
    pub announces_redis_8: bool,
    /// Returns the owner of the client's cursors on the index with this name.
    pub cursor_owner: &'a dyn Fn(&[u8]) -> CursorOwner,
    /// Locks the cursors of the node.
    pub cursors: &'a dyn Fn() -> Box<dyn DerefMut<Target = Cursors> + 'a>,
    /// Returns the time as cursors count it.
    pub now_ms: &'a dyn Fn() -> u64,
}

/// The result of a query.
#[derive(Debug, PartialEq)]
pub enum SearchResponse {
    /// The client's reply.
    Reply(Reply),
    /// The command goes on with the query of these words.
    Continue(Vec<Bytes>),
    /// Some keys of an index that is dropped with its documents.
    DropDocuments {
        /// The keys.
        keys: Vec<Bytes>,
        /// The words of the query for further keys. Without one the node drops the index.
        next: Option<Vec<Bytes>>,
    },
}

/// A command that reads one index in all groups.
pub trait IndexQuery: Sized + 'static {
    /// One group's share of the result.
    type Partial: ByteForm;

    /// The byte before a partial that travels. Commands with the same type of partial share a tag.
    const PARTIAL_TAG: u8;

    /// False if the command can answer while the index is built, and waits for no transaction.
    const NEEDS_DOCUMENTS: bool;

    /// The handler for the command's row.
    const HANDLER: SearchHandler = SearchHandler::Index(IndexHandler {
        parse: |words, target| Ok(Box::new(Self::parse(words, target)?)),
        unknown_index: Self::unknown_index,
    });

    /// Reads the words after the name of the index. Their number fits the row's arity.
    fn parse(words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error>;

    /// Computes the share of one group.
    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error>;

    /// Makes the result from the shares of all groups, which come in any order.
    fn merge(
        &self,
        partials: Vec<Self::Partial>,
        caller: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error>;

    /// The argument of TIMEOUT.
    fn timeout_ms(&self) -> Option<u64> {
        None
    }

    /// True if a cursor keeps its rows.
    fn has_cursor(&self) -> bool {
        false
    }

    /// The error if no index has this name. Redis has several texts, and libraries compare them.
    fn unknown_index(name: &[u8]) -> Error {
        let name = String::from_utf8_lossy(&name[..name.len().min(Catalog::NAME_LEN_MAX)]);
        Error::new(format!("{name}: no such index"))
    }
}

/// The merge of a single partial, which it holds.
pub type PendingMerge<'a> =
    Box<dyn FnOnce(&SearchCaller<'_>, &mut Budget<'_>) -> Result<SearchResponse, Error> + 'a>;

/// A parsed query of any command, as the node runs it.
pub trait SearchRequest {
    /// The argument of TIMEOUT.
    fn time_limit_ms(&self) -> Option<u64>;

    /// False if the command can answer while the index is built.
    fn needs_documents(&self) -> bool;

    /// True if a cursor keeps its rows.
    fn has_cursor(&self) -> bool;

    /// Runs the query in a cluster of one group, where its partial need not be encoded.
    fn run_local(
        &self,
        shard: &IndexShard<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<PendingMerge<'_>, Error>;

    /// Runs the query in one group of several, and returns its encoded partial.
    fn run_encoded(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Bytes, Error>;

    /// Makes the result from the encoded partials of all groups.
    fn merge_encoded(
        &self,
        partials: &[Bytes],
        caller: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error>;
}

impl<Q: IndexQuery> SearchRequest for Q {
    fn time_limit_ms(&self) -> Option<u64> {
        self.timeout_ms()
    }

    fn needs_documents(&self) -> bool {
        Q::NEEDS_DOCUMENTS
    }

    fn has_cursor(&self) -> bool {
        IndexQuery::has_cursor(self)
    }

    fn run_local(
        &self,
        shard: &IndexShard<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<PendingMerge<'_>, Error> {
        let partial = self.run(shard, budget)?;
        Ok(Box::new(|caller, budget| self.merge(vec![partial], caller, budget)))
    }

    fn run_encoded(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Bytes, Error> {
        let (partial, mut encoded) = (self.run(shard, budget)?, Vec::new());
        // A partial is shorter than its memory. A list that doubles would take thrice as much.
        budget.allocate(&mut encoded, budget.held())?;
        (Q::PARTIAL_TAG, partial).put(&mut encoded);
        if encoded.len() < encoded.capacity() / 2 {
            Budget::shrink(&mut encoded);
        }
        Ok(encoded.into())
    }

    fn merge_encoded(
        &self,
        partials: &[Bytes],
        caller: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let partials =
            partials.iter().map(|partial| match partial.strip_prefix(&[Q::PARTIAL_TAG]) {
                Some(content) => decode_query_part(content),
                None => Err(Error::new("ERR a group has answered another command")),
            });
        self.merge(partials.collect::<Result<_, _>>()?, caller, budget)
    }
}

/// Reads a definition or a partial that another group has sent.
pub fn decode_query_part<T: ByteForm>(bytes: &[u8]) -> Result<T, Error> {
    fallible::decode(|| T::from_bytes(bytes)).map_err(|error| {
        if error == fallible::NO_MEMORY {
            Budget::OUT_OF_MEMORY
        } else {
            Error::new("ERR another group's part of the query is damaged")
        }
    })
}

/// Merges partials that are lists of strings: each string once, in ascending order.
pub fn sorted_union(
    partials: Vec<Vec<Bytes>>,
    budget: &mut Budget<'_>,
) -> Result<Vec<Bytes>, Error> {
    let mut strings = budget.concat(partials)?;
    budget.sort(&mut strings, &Bytes::cmp)?;
    strings.dedup();
    Ok(strings)
}
