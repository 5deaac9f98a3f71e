//! The types that several layers share: nodes ([`NodeId`]), positions in the log ([`Term`],
//! [`Index`]), requests ([`Proposal`]) and their results ([`Outcome`], [`Rejected`], [`Unknown`]).
//!
//! Each type comes with its byte form, and with the rules on which the layers must agree: which
//! changes of [`Members`] are allowed, what a feature [`Level`] permits, how a [`glob`] pattern
//! matches, and how Redis parses and prints numbers. A few types hold state that threads share,
//! such as the budget of [`WorkingMemory`].

mod awaited;
mod compact_map;
pub mod control;
mod damage;
mod database;
mod database_list;
mod date;
mod declarations;
mod declared_policies;
mod declared_settings;
pub mod dump;
mod encryption;
mod endpoints;
mod entry;
pub mod error_replies;
mod eviction;
mod expiry;
pub mod float;
mod founding;
pub mod glob;
pub mod groups;
mod integer;
mod key_state;
mod level;
pub mod libraries;
mod long_float;
mod members;
mod memory_limit;
mod metadata;
mod outcome;
pub mod patterns;
mod quotas;
mod record;
mod redis_version;
mod source;
mod spill;
mod tiering;
mod topic;
pub mod units;
mod users;
mod value;
mod version;
mod wording;
mod working_memory;

pub use crate::values::{CHUNKED_LEN_MIN, Chunks, Content};
pub use awaited::Awaited;
pub use compact_map::{CompactMap, tree_bytes};
pub use database::Database;
pub use date::{Date, date};
pub use declared_policies::DeclaredPolicies;
pub use declared_settings::{
    ClusterMember, ClusterSetting, DeclaredSettings, SettingDeclaration, Verdict,
};
pub use encryption::Encryption;
pub use endpoints::{Endpoint, EndpointKind, Endpoints};
pub use entry::{Entry, Payload, Proposal, Purge, SnapshotMeta};
pub use eviction::{
    Evictable, EvictionOrder, EvictionPolicies, EvictionPolicy, PolicyChange, SharedPolicies,
};
pub use expiry::{ExpireWhen, Expiry};
pub use float::FLOAT_LEN_END;
pub use founding::{Founding, conflict};
pub use integer::{INTEGER_LEN_MAX, parse_integer};
pub use key_state::{KeyState, WatchId};
pub use level::{Level, Rules};
pub use members::{Member, MemberChange, MemberRole, Members, Unchangeable};
pub use memory_limit::{LimitParts, MemoryLimit};
pub use metadata::{Metadata, Replicated};
pub use outcome::{
    CapturedRead, DeferredRead, Elements, Failure, Lifetime, Outcome, RemoteReply, ReplyBudget,
    ReplyFormat, ReplyId, SentBack, StopReason, Streamed,
};
pub use quotas::{Quota, QuotaChange, Quotas, SharedQuotas};
pub use record::{
    COLD_LEN_MIN, Discount, Key, LoggedWrite, LoggedWrites, Record, SharedBytes, ShortWrite, Value,
    Write, Writes, decode_writes, encode_writes, huge_loads, share_writes,
};
pub use redis_version::RedisVersion;
pub use source::{LinkStatus, Progress, Source};
pub use spill::Spill;
pub use tiering::{TierMemory, TieringMode};
pub use topic::{Publication, Relayed, SentinelChannel, TopicKind};
pub use users::{
    AclFile, AclFileUse, Grants, KeyAccess, RuleError, SharedUsers, User, Users, hashed_rule,
    is_removal_at_node, is_user_name, is_waiver_rule, removal_at_node, rule_level, split_rules,
};
pub use value::{KeyType, VALUE_LEN_MAX};
pub use version::{Consistency, Stamp, UnixTime, Version};
pub use wording::{abridged, counted, counted_keys, join_host_port, size};
pub use working_memory::{
    ARGUMENT_BYTES, Available, Consumer, FreeMemory, Gauge, NoMemory, ProcessSize, QueuePlace,
    REQUEST_COPIES, Reserved, Shortage, WorkingMemory,
};

use std::fmt;

use crate::codec::owned_form;

/// A node's identity in its cluster: its port unless `--id` says otherwise. Also its rank: of the
/// alive nodes the one with the highest id leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number of a Raft group in its cluster, from 1. Logs, snapshots and frames have a field for
/// it that is always 0: a process has one log, and its group gets the number later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u32);

impl GroupId {
    /// The group that a cluster begins with. Its log holds the users.
    pub const FIRST: GroupId = GroupId(1);
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A leader's period of office (Raft §5.1). 0 before the first election.
pub type Term = u64;

/// A position in the replicated log. The first entry has index 1; 0 stands before it.
pub type Index = u64;

/// Names one proposal for ever: the node that took it from a client, that node's boot number, which
/// grows with each start, and a number that grows within the start. The state machine drops a
/// proposal whose id it has applied already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The node whose client made the request.
    pub node: NodeId,
    /// That node's boot number.
    pub boot: u64,
    /// The number within that start, from 1.
    pub seq: u64,
}

/// A part of an earlier proposal of the same process, after which commands must take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Predecessor {
    /// The [`RequestId::seq`] of that proposal.
    pub seq: u64,
    /// The number of boundaries before the part.
    pub part: u32,
}

crate::codec::byte_form!(struct Predecessor { seq, part });
owned_form!(Predecessor);

/// Why a request was **certainly not done**; trying again is safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// Fewer nodes than a majority are alive.
    #[error("quorum not reached")]
    NoQuorum,
    /// No leader was found before the request timed out. A read that times out gets this too, even
    /// if there is a leader and only this node's apply was slow: it has changed nothing.
    #[error("leader unavailable")]
    NoLeader,
    /// Too many requests are in flight.
    #[error("too many requests in flight")]
    Busy,
    /// The node is shutting down.
    #[error("node is shutting down")]
    Stopping,
    /// The disk has no space for another log segment, or too few disks have space for more data.
    #[error("disk full")]
    DiskFull,
    /// A node has no memory for more data.
    #[error("command not allowed when used memory > 'maxmemory'.")]
    OutOfMemory,
    /// The data has reached a node's `maxdisk`. The rules of `maxmemory` apply.
    #[error("command not allowed when used disk > 'maxdisk'.")]
    OutOfDisk,
    /// A write would take this database past its [`Quota`].
    #[error("{start} of database {0}.", start = Rejected::OVER_QUOTA)]
    OverQuota(Database),
    /// A write would pass [`MemoryLimit::load`].
    #[error(
        "not done: with 'maxdisk', a write or a transaction may load or build at most a quarter of \
         'maxmemory'"
    )]
    TooMuchToLoad,
    /// A write of the request needs a value that the asked members cannot read.
    #[error("a write of this batch needs a value that is damaged on disk")]
    Unreadable,
    /// The disk has not answered for so long that this node follows the log no more.
    #[error("the disk does not answer")]
    DiskStalled,
    /// This node's clock differs too much from the other nodes' to stamp versions.
    #[error("clocks of the nodes differ too much")]
    ClockSkew,
    /// This node joined with an empty directory and has not caught up yet.
    #[error("node is joining the cluster")]
    Joining,
    /// This node has started and has not applied all entries that its cluster has.
    #[error("node is loading the latest data")]
    Loading,
    /// The group that owns the slot was not reached, or did not serve it in time.
    #[error("no group serves the slot")]
    NoOwner,
    /// The cluster follows a source, and only that writes.
    #[error("You can't write against a read only replica.")]
    ReadOnly,
    /// The cluster follows a source, and has no whole copy of its data.
    #[error("the full copy of the source is not complete")]
    Copying,
    /// Transactions across groups have held or changed its keys until the request timed out.
    #[error("other transactions have kept its keys busy")]
    Locked,
}

impl Rejected {
    /// The beginning of the text of [`Rejected::OverQuota`].
    pub const OVER_QUOTA: &str = "command not allowed when used memory > 'maxmemory-quota'";

    /// True if `maxmemory`, `maxdisk` or a quota is the reason.
    pub fn is_oom(self) -> bool {
        use Rejected::{OutOfDisk, OutOfMemory, OverQuota, TooMuchToLoad};
        matches!(self, OutOfMemory | OutOfDisk | TooMuchToLoad | OverQuota(_))
    }
}

/// Why the result of a request is not known. Unless the variant says more, the request **may or may
/// not be done**.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unknown {
    /// It was proposed, and no result was seen in time.
    #[error("no result within the request timeout")]
    TimedOut,
    /// It was done; this node learned that from a snapshot, which does not carry results.
    #[error("the result was lost: this node caught up by a snapshot")]
    ResultLost,
    /// It was proposed, and then this node's disk let it follow the log no more.
    #[error("the node's disk keeps it from seeing the result")]
    CutOff,
    /// It was proposed, and then a majority of the nodes was lost.
    #[error("the quorum was lost before the result was known")]
    QuorumLost,
    /// It was interrupted: a part of it is done.
    #[error("interrupted, a part of it was done")]
    Partly,
    /// The node stopped before it saw the result.
    #[error("the node stopped before the result was known")]
    Stopped,
    /// The log of its group has had it, and no node that was asked still knows the result.
    #[error("the group of the key has lost the result")]
    Forgotten,
    /// Its outcome did not fit: see [`ReplyBudget`].
    #[error("the replies of one batch exceed --max-client-memory")]
    Dropped,
}

/// The end of a request that has no outcomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unserved {
    /// Certainly not done.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// May or may not be done.
    #[error(transparent)]
    Unknown(#[from] Unknown),
}

impl Unserved {
    /// True if a single command may be the cause, so that the others can be served without it.
    pub fn may_spare_others(self) -> bool {
        self.is_lack_of_space() || self == Rejected::Unreadable.into()
    }

    /// True if memory or disk space is missing. Commands that add no data may still be served.
    pub fn is_lack_of_space(self) -> bool {
        self.is_oom() || self == Rejected::DiskFull.into()
    }

    /// True if `maxmemory`, `maxdisk` or a quota is the reason.
    pub fn is_oom(self) -> bool {
        matches!(self, Unserved::Rejected(reason) if reason.is_oom())
    }
}
