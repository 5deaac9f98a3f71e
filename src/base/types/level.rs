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
//! | | a DEL that finds no key aborts no WATCH; members report their progress on slow calls |
//! | | logged and direct messages keep their order; scripts may follow a query in a transaction |
//! | | a group says why it sends commands back; its description has optional fields |
//! | | JSON paths, SWAPDB and hashes with long values count less against the memory limit |
//! | | the memory limit has the size at which the process of a member is full |
//! | 11 | nodes declare their settings with the members; the public keys of the cluster |
//! | | snapshots and archived entries have the level that they need as their version |
//! | | the catalog records whether an index has fitted into the memory of a group with tiering |
//! | | the source and the fence have a revision; the log names a kept replica of Redis |
//! | | memory quotas of databases |
//! | | followers report the index that they have applied; empty polls stay out of the log |
//! | | the work of XREADGROUP CLAIM counts only the pending entries that it meets |
//! | | a long eventual write has more time to reach its stamper |
//! | | a forwarded script returns the states of its keys, for NOLOOP |
//! | | a forwarded script returns the undeclared keys that it has read |
//! | | popped elements go back into a full database; the keys of frozen slots do not expire |
//!
//! **Levels up to [`Level::RELEASED`] are frozen:** their bytes and the results of their entries
//! never change. All work for the coming release shares the next level. Each addition gets a few
//! words in its row, and one of two names in this file:
//!
//! - An operation or a type of value states the level that it needs, by a constant of [`Level`].
//! - Code that behaves differently from some level on asks for a field of [`Rules`].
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

    /// A transaction brings a long value to another group in parts.
    pub const STAGED_VALUES: Level = Level(9);

    /// The metadata group hands out all its metadata, and the caller downgrades it for each group.
    /// A group that enters its cluster twice ignores the second, partial copy.
    pub const WHOLE_METADATA: Level = Level(9);

    /// Tombstones do not count against the memory limit, and leave a history for WATCH.
    pub const TOMBSTONES: Level = Level(9);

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

    /// Mass deletions name their users, and nodes keep the states before flushes.
    pub const UNDO: Level = Level(9);

    /// A FLUSHDB that was sent before [`Level::DATABASES`] flushes only database 0.
    pub const MARKED_FLUSHDB: Level = Level(9);

    /// Time series.
    pub const TIME_SERIES: Level = Level(9);

    /// Suggestions, synonyms, dictionaries, PHONETIC fields and FT.ADD.
    pub const LEXICON: Level = Level(9);

    /// GEOSHAPE fields.
    pub const SHAPES: Level = Level(9);

    /// A member may be a standby, or in maintenance. Groups ask each other for their rosters.
    pub const STANDBY: Level = Level(9);

    /// The log loads ACL files, and the users remember the file of each node.
    pub const ACL_FILES: Level = Level(9);

    /// An edited `maxmemory-policy` takes effect at a start.
    pub const DECLARED_POLICIES: Level = Level(10);

    /// The archive overwrites no object, and compresses entries and pieces.
    pub const NUMBERED_HEADS: Level = Level(10);

    /// Each program that may open the directory keeps the record of its log segments up to date.
    pub const SEGMENT_RANGE: Level = Level(10);

    /// A forwarded transaction names the documents that its scripts must not change.
    pub const PROTECTED_DOCUMENTS: Level = Level(10);

    /// `REPLICAOF host port FENCE` makes the cluster refuse writes.
    pub const FENCE: Level = Level(10);

    /// A missing setting counts only once all members lack it. `encrypt-to` is the cluster's.
    pub const DECLARED_SETTINGS: Level = Level(11);

    /// A handshake proves each secret of the acceptor.
    pub const ALL_PROOFS: Level = Level(11);

    /// The catalog records whether an index has fitted into the memory of a group with tiering.
    pub const INDEX_FITS: Level = Level(11);

    /// REPLICAOF may name the revision of the source and the fence.
    pub const SOURCE_REVISIONS: Level = Level(11);

    /// A read finds that a consumer would get nothing, and a later entry notes that it was seen.
    pub const EMPTY_POLLS: Level = Level(11);

    /// A forwarded script returns the states of its keys.
    pub const KEY_STATES: Level = Level(11);

    /// A database may have a memory quota.
    pub const QUOTAS: Level = Level(11);

    /// Popped elements go back although their database or their node is full.
    pub const PUT_BACK: Level = Level(11);

    /// The newest level of the last release.
    pub const RELEASED: Level = Level(10);

    /// The newest level that this program knows.
    pub const NEWEST: Level = Level(11);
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

/// Declares each rule with the first level at which it holds.
macro_rules! rules {
    ($($(#[$doc:meta])+ $rule:ident: $since:expr,)+) => {
        /// The differences in behaviour between feature levels, oldest first. A rule that holds at
        /// one level holds at all later ones.
        #[derive(Clone, Copy, Debug)]
        pub struct Rules {
            $($(#[$doc])+ pub $rule: bool,)+
        }

        impl Level {
            /// The rules that hold at this level.
            #[inline(always)] // so that asking for one rule compiles to one comparison
            pub const fn rules(self) -> Rules {
                Rules { $($rule: self.0 >= $since.0,)+ }
            }
        }
    };
}

rules! {
    /// The log holds changes of the members. Older programs know nothing of levels.
    has_member_changes: Level::MEMBERS,

    /// INCRBYFLOAT adds floats of 80 bits, as Redis does.
    has_long_doubles: Level::SECOND_RELEASE,

    /// An ACL rule can remove the password of a node.
    has_node_password_rules: Level::SECOND_RELEASE,

    /// A key may hold another type than a string.
    has_collections: Level::COLLECTIONS,

    /// A key may lie in another database than 0.
    has_databases: Level::DATABASES,

    /// The group may be one of several.
    has_groups: Level::GROUPS,

    /// The fields of a hash may expire.
    has_field_expiry: Level::STREAMS,

    /// The metadata holds libraries of functions.
    has_functions: Level::STREAMS,

    /// The log holds eviction policies and evictions, and followers report the keys that they read.
    has_eviction: Level::BOUNDS,

    /// Each entry carries the memory limit by which all replicas judge its writes.
    has_memory_limit: Level::BOUNDS,

    /// A script that keeps losing conflicts may claim its keys for as long as it runs.
    has_long_claims: Level::BOUNDS,

    /// A drained group may leave its cluster.
    has_group_removal: Level::BOUNDS,

    /// The log and the snapshots name the slots that a restore has left empty.
    saves_restored_empty: Level::BOUNDS,

    /// The group takes part in a backup of all groups.
    has_cluster_backups: Level::BOUNDS,

    /// Groups find the new addresses of each other, and log them.
    has_discovery: Level::BOUNDS,

    /// The group serves changes, notifications, blocked pops and batches of messages to others.
    serves_listeners: Level::BOUNDS,

    /// The group reports the progress of its slot moves to other groups.
    reports_moves: Level::BOUNDS,

    /// The group looks up the texts of scripts for other groups.
    shares_scripts: Level::BOUNDS,

    /// A long collection moves to this group in patches.
    has_patches: Level::BOUNDS,

    /// DUMP and FUNCTION DUMP return the payloads of Redis, which every node can restore.
    has_rdb_payloads: Level(8),

    /// The group takes part in transactions across groups.
    has_transactions: Level::TRANSACTIONS,

    /// The metadata holds the definitions of indexes.
    has_search: Level::SEARCH,

    /// Heartbeats carry a ticket, by which the members take turns with long requests.
    has_request_tickets: Level::BUDGETS,

    /// The query for the keys of a dropped index knows `DELETE`. Older groups know only `DD`.
    has_dropindex_query: Level::BUDGETS,

    /// A transaction has one budget of work, and a JSON path one of memory. The dry run counts each
    /// element that a command overwrites.
    has_work_budgets: Level::BUDGETS,

    /// Ties of SORT and of geo searches, and sums of scores, have the results of Redis.
    has_corrected_results: Level::CORRECTED_RESULTS,

    /// The group serves the notifications about fields to other groups.
    serves_field_notifications: Level::NEWER_CALLS,

    /// A prepared transaction reserves the memory that its writes will add.
    has_reservations: Level(9),

    /// The group takes a long value of a transaction in parts.
    has_staged_values: Level::STAGED_VALUES,

    /// A write that meets the hard limit of a cache is sent again after evictions.
    retries_after_eviction: Level(9),

    /// The metadata group hands out all its metadata, and the caller downgrades it for each group.
    /// A group that enters its cluster twice ignores the second, partial copy.
    serves_whole_metadata: Level::WHOLE_METADATA,

    /// A long stream moves to another group in patches, as the other collections do.
    has_stream_patches: Level(9),

    /// A backup of all groups names the group that was asked for it.
    has_backup_origin: Level(9),

    /// Purges of tombstones are bounded, and leave a history for WATCH. The memory limit leaves
    /// tombstones out.
    has_deletion_history: Level::TOMBSTONES,

    /// The last group of a cluster may follow a source. A transaction cannot flush the documents of
    /// indexes that a drained group keeps.
    has_drained_groups: Level(9),

    /// Heartbeats carry the headroom of the disk, and whether the indexes answer queries.
    has_health_in_heartbeats: Level(9),

    /// A node fetches a long response of another group once it has memory for it, and takes the
    /// names of KEYS packed.
    has_long_responses: Level(9),

    /// A strong query sees each transaction across groups whole.
    has_query_cuts: Level(9),

    /// ACL rules may name databases, and the log checks the rights to change an index.
    has_tenants: Level::TENANTS,

    /// A proposal or a round of scripts may follow one that is not committed yet. The log refuses
    /// it if its predecessor was not done whole.
    has_pipelines: Level::PIPELINES,

    /// Snapshots lie in key files and value files, and are sent before their length is known.
    has_key_files: Level::KEY_FILES,

    /// Values may lie on disk only, and the memory limit bounds the bytes that a write loads.
    has_tiering: Level::TIERING,

    /// The group reports the version from which a new index takes its documents.
    has_temporary_indexes: Level::TEMPORARY_INDEXES,

    /// Peers exchange digests and records, to catch up and to heal damaged keys.
    has_repair: Level(9),

    /// Nodes keep the states before flushes, and log who asked for a mass deletion.
    has_undo: Level::UNDO,

    /// A FLUSHDB that was sent before [`Level::DATABASES`] flushes only database 0.
    has_marked_flushdb: Level::MARKED_FLUSHDB,

    /// The group answers queries by the labels of time series.
    has_time_series: Level::TIME_SERIES,

    /// The catalog holds synonyms and dictionaries.
    has_lexicon: Level::LEXICON,

    /// An index may have PHONETIC and GEOSHAPE fields, which FT.ALTER adds by a second operation.
    has_newer_fields: Level::LEXICON,

    /// A group answers FT.HYBRID and FT.PROFILE for another one.
    serves_hybrid_search: Level(9),

    /// The list of members marks standbys and maintenance, and groups ask each other for it.
    has_standbys: Level::STANDBY,

    /// A script that runs on another node carries its client's address for the audit log.
    has_audit_addresses: Level(9),

    /// A node may load its ACL file through the log.
    has_acl_files: Level::ACL_FILES,

    /// Heartbeats carry a timing, and a group reports the time that its commits take.
    has_timings: Level(10),

    /// A node logs the eviction policy of its settings.
    has_declared_policies: Level::DECLARED_POLICIES,

    /// The archive overwrites no object, and compresses entries and pieces.
    has_numbered_heads: Level::NUMBERED_HEADS,

    /// A DEL that finds no key marks its tombstone, so that it aborts no WATCH.
    marks_tombstones: Level(10),

    /// A member tells the caller of a slow call whether it still works on it.
    has_call_progress: Level(10),

    /// The description of the group has optional fields, which an older reader skips.
    has_description_details: Level(10),

    /// A forwarded transaction names the documents that its scripts must not change.
    protects_documents: Level::PROTECTED_DOCUMENTS,

    /// Each member delivers all logged messages, and a forwarded script returns its own.
    orders_messages: Level(10),

    /// A response says why the group has sent commands back.
    has_stop_reasons: Level(10),

    /// The changes of a JSON path count at their packed size, not at a fixed one.
    counts_packed_changes: Level(10),

    /// SWAPDB frees each value as it moves it, if a copy of all values would not fit. In a
    /// transaction that copy counts once.
    swaps_in_place: Level(10),

    /// The memory limit counts little free space for the long values of a hash.
    discounts_long_fields: Level(10),

    /// The memory limit has the size at which the process of a member is full.
    has_process_limit: Level(10),

    /// An index whose cold documents do not fit into the memory fails. Only one that has fitted
    /// gets a cache file.
    limits_index_builds: Level(10),

    /// A node logs each setting of the cluster that it has or lacks, with the list of members.
    has_declared_settings: Level::DECLARED_SETTINGS,

    /// A leader records in the catalog whether an index has fitted into its memory.
    has_index_fits: Level::INDEX_FITS,

    /// Each REPLICAOF without a revision begins a new one.
    has_source_revisions: Level::SOURCE_REVISIONS,

    /// A database may have a memory quota, and a refusal may name it.
    has_quotas: Level::QUOTAS,

    /// A program that knows this level reads a welcome with several proofs.
    reads_all_proofs: Level::ALL_PROOFS,

    /// The version of a snapshot, or of archived entries, is the level that their reader must know.
    is_format_version: Level(11),

    /// The memory limit counts a long member of a set or a sorted set near its size.
    discounts_long_members: Level(11),

    /// A forwarded script returns the undeclared keys that it has read, and for NOLOOP the states
    /// of its keys.
    returns_key_states: Level::KEY_STATES,

    /// The sweeper leaves the keys of frozen slots to their next group.
    spares_frozen_keys: Level(11),

    /// The tombstones of a swap in place must fit into each process with their tables.
    counts_tables_of_swap: Level(11),

    /// A follower reports the index that it has applied, in its heartbeats and on request.
    reports_applied: Level(11),

    /// One of three voters commits an entry itself, once the leader has announced it as durable.
    followers_commit: Level(11),

    /// The empty poll of a known consumer is a read. A later entry notes the time of the poll.
    has_empty_polls: Level::EMPTY_POLLS,

    /// The work of XREADGROUP CLAIM counts the pending entries that it meets, not all of its group.
    counts_met_pending: Level(11),

    /// A node waits for the transfer of a long eventual write before it asks another stamper.
    awaits_long_stamps: Level(11),
}

impl Rules {
    /// The rules of a peer's level. A peer of an unknown level may be the oldest, so no rule holds.
    #[inline]
    pub fn if_known(level: Option<Level>) -> Rules {
        level.unwrap_or(Level::FIRST).rules()
    }
}
