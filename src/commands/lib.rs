//! The commands on data, one folder for each family.
//!
//! Begin with `lists/index.rs`, which has a few short commands, and then read [`Operation`].
//!
//! A file of a family holds all of a command: its row in the table, its parser, and its operation.
//! An operation is the typed form in which a command travels through the log. It states its bytes,
//! its feature level, its [`Scope`], its [`Access`], its [`Bindings`] and its cost, and it runs
//! against a [`Keyspace`].
//!
//! ```text
//! Args ─ parser ─▶ Command ─ encode ─▶ log ─ decode ─▶ Command ─ write ─▶ Outcome ─▶ Reply
//!                     └──────────────────── read ─────────────────────────────┘
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `table` | rows, arguments and replies: what a parser needs |
//! | `operation` | the traits of an operation, its encoding, its cost, and the keyspace |
//! | `collections` | the traits of an edit and a query of one collection, and those of all types |
//! | `internal` | operations of the cluster itself, such as transactions; the store runs them |
//! | `sketches` | the generic operations that filters and sketches share |
//! | `timing` | which operations are timed for SLOWLOG, their names and their fingerprints |
//! | `portable_shapes` | the reply shapes that nodes can name to each other |
//! | [`rdb`] | the files and DUMP payloads of Redis and Valkey, to and from values |
//! | all others | a family |
//!
//! Several commands may share an operation: INCR, DECR and INCRBY are [`IncrBy`]. The commands on
//! connections and on the node have none, and are in `protocol`.

#![warn(clippy::unwrap_used)]
// The fields of an operation are the arguments of its command. Those that are not have a comment.
#![allow(missing_docs, reason = "rustc cannot leave out fields alone")]

mod bitmaps;
mod bloom;
mod collections;
mod compactions;
mod count_min;
mod cuckoo;
mod dispatch;
mod geo;
mod hashes;
mod hyperloglog;
mod internal;
mod json;
mod keys;
mod lists;
mod operation;
mod polls;
mod pops;
mod portable_shapes;
mod prelude;
pub mod rdb;
mod search;
mod sets;
mod sketches;
mod sort;
mod sorted_sets;
mod streams;
mod strings;
mod suggestions;
pub mod table;
mod tdigest;
#[cfg(any(test, feature = "test-support"))]
pub mod testing;
mod time_series;
mod timing;
mod top_k;

pub use keys::memory_usage_of;
pub use operation::*;
pub use polls::Poll;
pub use timing::{Fingerprint, TIMED_TRANSACTION_BYTES};

// A new operation needs its name here and nowhere else. This list makes `Command`, `Edit` and
// `Query`, their decoders, and `ROWS`.
families! {
    bitmaps { GetBit<'a>, SetBit<'a>, BitCount<'a>, BitPos<'a>, BitOp<'a>, BitField<'a>,
        BitFieldRo<'a> };
    bloom { BfReserve<'a>, BfAdd<'a>, BfExists<'a>, BfInfo<'a>, BfScanDump<'a>, BfLoadChunk<'a>,
        BfDebug<'a> };
    collections { EditCollection<'a>, QueryCollection<'a>, PutBack<'a> }
        edits { Remove<'a> }
        queries { Len, Range, Random, ScanElements<'a>, Lookup<'a>, LookupEach<'a>, Contains<'a>,
            ContainsEach<'a> };
    compactions { TsCreateRule<'a>, TsDeleteRule<'a>, LinkRead<'a>, LinkStep<'a> }
        edits { LinkEdit<'a> };
    count_min { CmsInit<'a>, CmsIncrBy<'a>, CmsQuery<'a>, CmsInfo<'a>, CmsMerge<'a>,
        CmsLoadChunk<'a> };
    cuckoo { CfReserve<'a>, CfAdd<'a>, CfCount<'a>, CfInfo<'a>, CfScanDump<'a>, CfLoadChunk<'a>,
        CfDel<'a>, CfCompact<'a> };
    geo { GeoSearch<'a> };
    hashes {}
        edits { HSet<'a>, HIncrBy<'a>, HIncrByFloat<'a>, FieldEdit<'a> }
        queries { HStrLen<'a>, HTtl<'a> };
    hyperloglog { PfAdd<'a>, PfCount<'a>, PfMerge<'a>, PfDebug<'a> };
    internal { Exec<'a>, Watch<'a>, Scripted<'a>, Merge, DeleteExpired<'a>, ChangeMembers,
        ChangeUser<'a>, Foreign<'a>, Group, Evict<'a>, SetEvictionPolicy, Follow<'a>, Boundary,
        Put<'a>, PutStaged<'a>, After, LoadUsers, DeclarePolicy, DeclareSetting, SetQuotas,
        EvictAtQuota<'a> };
    json { JsonSet<'a>, JsonMSet<'a>, JsonDel<'a>, JsonClear<'a>, JsonNumOp<'a>, JsonStrAppend<'a>,
        JsonToggle<'a>, JsonArrInsert<'a>, JsonArrPop<'a>, JsonArrTrim<'a>, JsonArrIndex<'a>,
        JsonGet<'a>, JsonMGet<'a>, JsonInspect<'a> };
    keys { Exists<'a>, Type<'a>, Del<'a>, Move<'a>, Expire<'a>, Ttl<'a>, Restore<'a>,
        DbSize, RandomKey, Keys<'a>, Scan<'a>, KeyRange<'a>, InDatabase<'a>, FlushAll, FlushDb,
        SwapDb, ObjectFreq<'a> }
        queries { Dump, DumpUpTo };
    lists { LMove<'a> }
        edits { Push<'a>, Pop, LSet<'a>, LInsert<'a>, LRem<'a>, LTrim }
        queries { LIndex, LPos<'a> };
    pops { PopFirst<'a> };
    search { ChangeCatalog<'a>, DeleteDropped<'a>, FtAdd<'a> };
    sets { SMove<'a>, SetAlgebra<'a>, InterCard<'a> }
        edits { SAdd<'a>, SPop };
    sort { Sort<'a> };
    sorted_sets { SortedSetAlgebra<'a>, ZRangeStore<'a> }
        edits { ZAdd<'a>, ZPop, ZRemRange<'a> }
        queries { ZRank<'a>, ZCount<'a>, ZRange<'a> };
    streams { XRead<'a> }
        edits { StreamEdit<'a> }
        queries { StreamQuery<'a> };
    strings { Get<'a>, MGet<'a>, StrLen<'a>, GetRange<'a>, Digest<'a>, GetDel<'a>, Set<'a>,
        MSet<'a>, MSetEx<'a>, Append<'a>, SetRange<'a>, IncrBy<'a>, IncrByFloat<'a>, IncrEx<'a>,
        DelEx<'a>, Lcs<'a> };
    suggestions { SugAdd<'a>, SugDel<'a>, SugGet<'a>, SugLen<'a> };
    tdigest { TDigestCreate<'a>, TDigestReset<'a>, TDigestAdd<'a>, TDigestMerge<'a>,
        TDigestInfo<'a>, TDigestQuery<'a> };
    time_series { TsWrite<'a>, TsMAdd<'a>, TsGet<'a>, TsRange<'a>, TsInfo<'a> }
        edits { SeriesEdit<'a> };
    top_k { TopKReserve<'a>, TopKAdd<'a>, TopKQuery<'a>, TopKInfo<'a>, TopKList<'a>,
        TopKLoadChunk<'a> };
}
