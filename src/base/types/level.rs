//! Feature levels: how programs of different versions work together in one cluster.
//!
//! A program knows all levels up to its newest one. A cluster is at one level, which stands in its
//! list of members ([`Members::level`](super::Members::level)). What a level adds is written to the
//! log, to snapshots and to peers only once the cluster has reached that level, so a program that
//! does not know it never meets it. The leader raises the level by itself as soon as every member
//! agrees (`replica/raft/membership.rs`). It never falls.
//!
//! | level | what it adds |
//! |---|---|
//! | 1 | the beginning |
//! | 2 | members in the log, in snapshots and in greetings; names of keys in transactions |
//! | 3 | users in the log and in snapshots |
//! | 4 | sums of `INCRBYFLOAT` in floats of 80 bits; rules that remove the password of a node |
//! | 5 | lists, hashes, sets and sorted sets, in the log and in snapshots |
//! | 6 | databases other than 0, also in eventual writes; effects and texts of scripts; groups |
//! | 7 | streams; deadlines of fields; functions; sorting, places and counts; ranges of keys |
//! | 8 | memory limit in the log; slots left empty by a restore; long claims; watches in line; |
//! | | the values that are a `ValueType`, such as JSON and sketches; eviction; DUMP as in Redis |
//! | | following a Redis or Valkey; transactions across groups; the definitions of indexes |
//! | 9 | budgets of work and of working memory; a backup names the group that was asked; |
//! | | prepared transactions reserve memory; writes at the hard limit wait for eviction |
//! | | queries check their shares for transactions across groups, and pause these |
//! | | further operators of BITOP, ZUNION and JSON; polygons; ties and sums of scores as in Redis |
//! | | XREADGROUP CLAIM; SCRIPT SHOW; notifications about the fields of other groups |
//! | | streams move between groups in patches; transactions stage long values in parts |
//! | | bounded purges of tombstones, which the memory limit leaves out; the history of deletions |
//! | | heartbeats carry the headroom of the disk, and whether the indexes answer |
//! | | users that are kept to databases; a change of an index carries its user's prefixes |
//! | | proposals name their predecessors; WATCH in the log; scripts on uncommitted rounds |
//! | | suggestions, synonyms, dictionaries, phonetic fields, FT.ADD |
//! | | time series; GEOSHAPE fields; temporary indexes; FT.HYBRID across groups |
//! | | catch-up by digests; good copies of damaged keys |
//! | | incremental snapshots; mass deletions name their users |
//! | | standbys; maintenance |
//! | | ACL files; scripts carry their clients' addresses for the audit log |
//! | | a FLUSHDB from before level 6 spares the other databases |
//! | 10 | heartbeats measure round trips and syncs; groups report the time of their commits |
//! | | nodes declare the eviction policies of their settings |
//! | | the archive numbers its heads, and is compressed; the oldest log segment is recorded |
//!
//! **Levels up to [`Level::RELEASED`] are frozen:** their bytes and the results of their entries
//! never change. All work for the coming release shares the next level. A new operation, field or
//! kind of message gets a constant of that level, and a few words in its row. Its properties, or
//! the code that writes it, name the constant.
//!
//! Compare with [`Level::NEWEST`] only to skip work that would change nothing at that level. Any
//! other comparison takes a feature away from the last release's level when the next level opens.

use std::fmt;

/// A feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(pub u8);

impl Level {
    /// The level at which every cluster begins, and that of programs that know nothing of levels.
    pub const FIRST: Level = Level(1);

    /// Members come and go.
    pub const MEMBERS: Level = Level(2);

    /// Users and their rights.
    pub const USERS: Level = Level(3);

    /// All that came with the second release.
    pub const SECOND_RELEASE: Level = Level(4);

    /// Values that are collections.
    pub const COLLECTIONS: Level = Level(5);

    /// Databases other than 0.
    pub const DATABASES: Level = Level(6);

    /// Scripts.
    pub const SCRIPTS: Level = Level(6);

    /// Several groups.
    pub const GROUPS: Level = Level(6);

    /// Streams, and the other families of commands that came with them.
    pub const STREAMS: Level = Level(7);

    /// Bounds on the work and the memory of entries.
    pub const BOUNDS: Level = Level(8);

    /// DUMP and FUNCTION DUMP return the payloads of Redis, which every node can restore.
    pub const RDB: Level = Level(8);

    /// Following a Redis or Valkey.
    pub const REPLICAOF: Level = Level(8);

    /// Transactions across groups.
    pub const TRANSACTIONS: Level = Level(8);

    /// The definitions of indexes.
    pub const SEARCH: Level = Level(8);

    /// A transaction has one budget of work, and a JSON path one of memory. The dry run counts each
    /// element that a command overwrites. Heartbeats carry a ticket for long requests.
    pub const BUDGETS: Level = Level(9);

    /// `BITOP DIFF`, `DIFF1`, `ANDOR` and `ONE`, `AGGREGATE COUNT`, `BYPOLYGON`, `JSON.NUMPOWBY`.
    pub const NEWER_OPTIONS: Level = Level(9);

    /// Ties of SORT and of geo searches, and sums of scores, have the results of Redis. A flag in
    /// the operation asks for them, so older entries keep their results.
    pub const CORRECTED_RESULTS: Level = Level(9);

    /// XREADGROUP has the option CLAIM.
    pub const IDLE_CLAIMS: Level = Level(9);

    /// A group serves SCRIPT SHOW, and the notifications about fields, to other groups.
    pub const NEWER_CALLS: Level = Level(9);

    /// A prepared transaction reserves the memory that its writes will add.
    pub const RESERVATIONS: Level = Level(9);

    /// A transaction brings a long value to another group in parts.
    pub const STAGED_VALUES: Level = Level(9);

    /// A write that meets the hard limit of a cache is sent again after evictions.
    pub const EVICTION_RETRY: Level = Level(9);

    /// The metadata group hands out all its metadata, and the caller downgrades it for each group.
    /// A group that enters its cluster twice ignores the second, partial copy.
    pub const WHOLE_METADATA: Level = Level(9);

    /// A long stream moves to another group in patches, as the other collections do.
    pub const STREAM_PATCHES: Level = Level(9);

    /// A backup of all groups names the group that was asked for it.
    pub const BACKUP_ORIGIN: Level = Level(9);

    /// Tombstones do not count against the memory limit, and leave a history for WATCH.
    pub const TOMBSTONES: Level = Level(9);

    /// The last group of a cluster may follow a source. A transaction cannot flush the documents of
    /// indexes that a drained group keeps.
    pub const DRAINED_GROUPS: Level = Level(9);

    /// Heartbeats carry the headroom of the disk, and whether the indexes answer queries.
    pub const HEALTH: Level = Level(9);

    /// A node fetches a long response of another group once it has memory for it, and takes the
    /// names of KEYS packed.
    pub const LONG_RESPONSES: Level = Level(9);

    /// A strong query sees each transaction across groups whole.
    pub const QUERY_CUTS: Level = Level(9);

    /// Rules keep users to databases, and the log checks the rights to a change of an index.
    pub const TENANTS: Level = Level(9);

    /// A proposal may depend on one that is not committed yet, and the log may hold WATCH.
    pub const PIPELINES: Level = Level(9);

    /// Snapshots lie in key files and value files, and are sent before their length is known.
    pub const KEY_FILES: Level = Level(9);

    /// Values may lie on disk only, and a memory limit bounds the bytes that a write loads.
    pub const TIERING: Level = Level(9);

    /// An index may expire, or leave out the documents that are older than it.
    pub const TEMPORARY_INDEXES: Level = Level(9);

    /// Peers exchange digests and records, to catch up and to heal damaged keys.
    pub const REPAIR: Level = Level(9);

    /// Mass deletions name their users, and nodes keep the states before flushes.
    pub const UNDO: Level = Level(9);

    /// A FLUSHDB that was sent before [`Level::DATABASES`] flushes only database 0.
    pub const MARKED_FLUSHDB: Level = Level(9);

    /// Time series.
    pub const TIME_SERIES: Level = Level(9);

    /// Suggestions, synonyms, dictionaries, PHONETIC fields and FT.ADD.
    pub const LEXICON: Level = Level(9);

    /// A group answers FT.HYBRID and FT.PROFILE for another one.
    pub const HYBRID_SEARCH: Level = Level(9);

    /// GEOSHAPE fields.
    pub const SHAPES: Level = Level(9);

    /// A member may be a standby, or in maintenance. Groups ask each other for their rosters.
    pub const STANDBY: Level = Level(9);

    /// A script that runs on another node carries its client's address for the audit log.
    pub const AUDIT: Level = Level(9);

    /// The log loads ACL files, and the users remember the file of each node.
    pub const ACL_FILES: Level = Level(9);

    /// Heartbeats carry a timing, and a group reports the time that its commits take.
    pub const TIMINGS: Level = Level(10);

    /// An edited `maxmemory-policy` takes effect at a start.
    pub const DECLARED_POLICIES: Level = Level(10);

    /// The archive overwrites no object, and compresses entries and pieces.
    pub const NUMBERED_HEADS: Level = Level(10);

    /// Each program that may open the directory keeps the record of its log segments up to date.
    pub const SEGMENT_RANGE: Level = Level(10);

    /// The newest level of the last release.
    pub const RELEASED: Level = Level(9);

    /// The newest level that this program knows.
    pub const NEWEST: Level = Level(10);
}

impl Default for Level {
    fn default() -> Level {
        Level::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
