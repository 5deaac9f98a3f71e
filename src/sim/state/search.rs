//! The state of runs with search: a node's jobs, documents, queries and answers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::TransactionId;
use nodesync_search::Cursors;
use nodesync_service::{SearchEnd, SearchJob};
use nodesync_store::CacheSaver;

use super::membership::TAGS;
use super::temporary::ExpiryThread;

/// The number of keys that searchers write. Their index takes more turns than a query works itself.
pub const KEYS: usize = 30;

/// The name and the prefix of each index that searchers make.
pub const INDEXES: [(&str, &str); 2] = [("all", "d:"), ("some", "d:1")];

/// The key with this number.
pub fn key(number: usize) -> String {
    format!("d:{number}{}", TAGS[number % TAGS.len()])
}

/// The threads of search in one process.
#[derive(Debug, Default)]
pub struct SearchThreads {
    /// Each job with the time of its next run on the node's clock, and the way to its owner: a
    /// connection, or a ticket from [`FORWARDED`](super::FORWARDED) on.
    pub jobs: Vec<(Now, usize, SearchJob)>,
    /// The true time at which the next job runs.
    pub job_at: Option<Now>,
    /// The ends of jobs, until their connections take them.
    pub ends: BTreeMap<usize, SearchEnd>,
    /// True while the thread `index` has a turn to come.
    pub is_indexing: bool,
    /// The time by which a scenario prolongs each of its turns.
    pub turn_delay: Duration,
    pub saver: CacheSaver,
    /// The loads from the cache that the coverage has counted.
    pub counted_loads: u64,
    /// The cursors, from the first job on.
    pub cursors: Option<RefCell<Cursors>>,
    pub expiry: ExpiryThread,
}

/// A hash that fits the indexes, or a time series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    pub is_series: bool,
    /// Its field `n` or its last timestamp, which tells its writes apart.
    pub number: Option<u64>,
    /// Its field or label `t`.
    pub tag: Option<Vec<u8>>,
}

/// One key in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldKey {
    pub document: Option<Document>,
    /// The transaction across groups that has prepared it.
    pub prepared: Option<TransactionId>,
    /// True if the entry has deleted it, also if a later command has written it again.
    pub was_deleted: bool,
}

/// What a query may find after an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Searchable {
    /// Each of the [`KEYS`]; `None` if another group holds its slot.
    pub keys: Vec<Option<HeldKey>>,
    /// Whether each of the [`INDEXES`] exists; `None` if another group keeps the metadata.
    pub indexes: Option<[bool; 2]>,
}

/// Which documents a query asks for.
#[derive(Clone, Copy, Debug)]
pub enum Filter {
    All,
    Tag(&'static str),
    AtLeast(u64),
}

/// A query under way.
#[derive(Clone, Copy, Debug)]
pub struct Query {
    /// Its place in [`INDEXES`].
    pub index: usize,
    pub filter: Filter,
    pub kind: QueryKind,
}

/// The command of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryKind {
    Search,
    /// FT.HYBRID. Both rankings have the filter, and a window for all documents.
    Hybrid,
    /// FT.AGGREGATE WITHCURSOR. It has one row for each document, in the order of the keys.
    Cursor {
        is_grouped: bool,
        is_descending: bool,
    },
    /// FT.DROPINDEX DD.
    Drop,
    /// TS.MREVRANGE. It covers the same keys as the first index.
    Labels,
}

impl QueryKind {
    /// True if it sees each transaction whole.
    pub fn is_atomic(self) -> bool {
        matches!(self, QueryKind::Search | QueryKind::Hybrid | QueryKind::Labels)
    }
}

/// The answer to a query.
#[derive(Debug)]
pub struct Answer {
    pub query: Query,
    /// The times of the request and of the reply.
    pub during: [Now; 2],
    /// The numbers of the found keys, each with its field `n`; `None` for "no such index".
    pub found: Option<BTreeMap<usize, Option<u64>>>,
}
