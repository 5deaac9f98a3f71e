//! A health condition: a problem that needs an operator's attention, with its cause and remedy.
//!
//! Tools, metrics and `/readyz` must agree on the name and severity of each problem, so one table
//! here defines all kinds. docs/reference/metrics.md is generated from it.

use std::fmt;

use serde_json::{Value, json};

/// How bad a condition is, from the mildest on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The cluster counts as healthy, so a rolling upgrade may go on.
    Warning,
    /// The cluster serves, but another failure may stop it.
    Degraded,
    /// Commands are refused.
    Critical,
}

impl Severity {
    /// The name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Warning => "warning",
            Severity::Degraded => "degraded",
            Severity::Critical => "critical",
        }
    }
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident: $name:literal, $severity:ident;)*) => {
        /// The kind of a condition.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ConditionKind {
            $($(#[$doc])* $kind,)*
        }

        impl ConditionKind {
            /// All kinds.
            pub const ALL: &[ConditionKind] = &[$(ConditionKind::$kind,)*];

            /// The kind's name in JSON and in metrics.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(ConditionKind::$kind => $name,)*
                }
            }

            /// The default severity of this kind.
            pub fn severity(self) -> Severity {
                match self {
                    $(ConditionKind::$kind => Severity::$severity,)*
                }
            }
        }
    };
}

kinds! {
    /// No majority of a group is alive and has its data.
    NoMajority: "no_majority", Critical;
    /// A group with slots does not serve.
    GroupDown: "group_down", Critical;
    /// A tool reaches no member of a group.
    Unreachable: "unreachable", Critical;
    /// A member has reached `maxmemory`, so new data is refused.
    MemoryFull: "memory_full", Critical;
    /// Too few disks have space, so new data is refused.
    NoDiskSpace: "no_disk_space", Critical;
    /// The indexes do not fit into `maxmemory`, so queries fail.
    IndexesTooLarge: "indexes_too_large", Critical;
    /// An index has failed at a member, so its queries fail there.
    IndexFailed: "index_failed", Critical;
    /// A member cannot read the values of some keys, and no peer has healed them yet.
    DamagedKeys: "damaged_keys", Critical;
    /// Keys stay locked until another group decides.
    TransactionsInDoubt: "transactions_in_doubt", Critical;
    /// A node's certificate, or that of its authority, has expired.
    CertificateExpired: "certificate_expired", Critical;
    /// An election is under way.
    NoLeader: "no_leader", Degraded;
    /// A member is silent or cut off.
    MemberDown: "member_down", Degraded;
    /// A node has another peer secret than the others.
    WrongPeerSecret: "wrong_peer_secret", Degraded;
    /// A node refuses the certificates of the others, or they refuse its own.
    WrongCertificate: "wrong_certificate", Degraded;
    /// A node serves clients without a password, while other nodes demand one.
    PasswordMissing: "password_missing", Degraded;
    /// A node that a tool has asked belongs to another cluster.
    ForeignNode: "foreign_node", Degraded;
    /// A group without slots does not serve.
    EmptyGroupDown: "empty_group_down", Degraded;
    /// A node's group has left the cluster.
    Removed: "removed", Degraded;
    /// A new member, or one with a new directory, does not vote yet.
    Joining: "joining", Degraded;
    /// A member has not caught up since its start, or lags by over 5 s.
    CatchingUp: "catching_up", Degraded;
    /// A starting member has crashed in two or more earlier starts.
    CrashLoop: "crash_loop", Degraded;
    /// A member applies no entries until a peer has repaired its state.
    StateDamaged: "state_damaged", Degraded;
    /// A member lags by over a second.
    Lagging: "lagging", Degraded;
    /// A standby (a member with all data, but no vote) has too little memory for the data.
    StandbyFull: "standby_full", Degraded;
    /// A member rebuilds its indexes after its start.
    IndexesLoading: "indexes_loading", Degraded;
    /// A member's disk has no space for the log, or for the leader's snapshot.
    DiskFull: "disk_full", Degraded;
    /// A member's latest snapshot has found no space.
    SnapshotFailed: "snapshot_failed", Degraded;
    /// A member's clock differs from the others'.
    ClockSkew: "clock_skew", Degraded;
    /// The link of `REPLICAOF` is down.
    SourceDown: "source_down", Degraded;
    /// The full copy of `REPLICAOF` is under way.
    SourceCopying: "source_copying", Degraded;
    /// The cluster refuses writes, so that a Redis can take over.
    Fenced: "fenced", Degraded;
    /// A restored backup lacked some slots.
    SlotsRestoredEmpty: "slots_restored_empty", Degraded;
    /// The archive (the continuous backup of log and snapshots) is over 10 s behind.
    ArchiveBehind: "archive_behind", Degraded;
    /// A member's calls to the archive fail.
    ArchiveFailing: "archive_failing", Warning;
    /// The archive cannot restore its latest state until it gets a snapshot.
    ArchiveIncomplete: "archive_incomplete", Warning;
    /// A gap in the archive was noticed within a day.
    ArchiveGap: "archive_gap", Warning;
    /// A member has answered `OOM` within five minutes, but no memory is full now.
    MemoryWasFull: "memory_was_full", Warning;
    /// A member has reached `maxclients`, so it refuses further clients.
    MaxclientsReached: "maxclients_reached", Warning;
    /// A user has reached `maxclients-per-user` at a member.
    UserMaxclientsReached: "user_maxclients_reached", Warning;
    /// A database has over 90 % of its quota, and no key to evict.
    DatabaseFull: "database_full", Warning;
    /// The quotas of the databases do not fit into a member's `maxmemory` or `maxdisk`.
    QuotasTooLarge: "quotas_too_large", Warning;
    /// Loaded scripts take much of a member's `maxmemory`, or of `maxmemory-scripts`.
    ScriptMemoryHigh: "script_memory_high", Warning;
    /// A member's resident memory exceeds 90 % of what its process may use.
    ResidentMemoryHigh: "resident_memory_high", Warning;
    /// A member's disk has no headroom for new data.
    DiskReserveReached: "disk_reserve_reached", Warning;
    /// A disk's headroom is less than half the size of the data directory.
    DiskLow: "disk_low", Warning;
    /// The data takes over 85 % of `maxdisk`, and no policy evicts.
    MaxdiskLow: "maxdisk_low", Warning;
    /// The latest scheduled backup has failed.
    BackupFailing: "backup_failing", Warning;
    /// A member keeps fewer backups than `--backup-keep`, because it needs their space.
    BackupsDropped: "backups_dropped", Warning;
    /// All addresses of a member are new, so it may be a copy. It leaves its earlier backups alone
    /// until an operator confirms the move.
    MoveUnconfirmed: "move_unconfirmed", Warning;
    /// A member has refused or dropped a replica of Redis within a minute.
    RedisReplicaFailing: "redis_replica_failing", Warning;
    /// The Redis of `migrate --keep-replica` follows no member, or is silent. Only the tools and
    /// the live page report this.
    RedisReplicaGone: "redis_replica_gone", Warning;
    /// A member still has the state before a FLUSHALL or FLUSHDB.
    FlushUndoable: "flush_undoable", Warning;
    /// A member has found damage on its disk since its start.
    DiskDamage: "disk_damage", Warning;
    /// A certificate expires within 14 days.
    CertificateExpiring: "certificate_expiring", Warning;
    /// A member has a password, but `default` was opened to clients without one.
    PasswordWaived: "password_waived", Warning;
    /// A member serves all clients, although an environment variable that another Redis image would
    /// read has a password.
    PasswordIgnored: "password_ignored", Warning;
    /// A member runs with a value that differs from its configuration.
    SettingDiffers: "setting_differs", Warning;
    /// Two members differ in a setting that must be equal.
    SettingUnequal: "setting_unequal", Warning;
    /// A member's `databases` is too low for the databases that hold keys.
    KeysHidden: "keys_hidden", Warning;
    /// A group has two voters, so it survives no failure.
    TwoVoters: "two_voters", Warning;
    /// An edit has left a mistake in a member's configuration file.
    ConfigInvalid: "config_invalid", Warning;
    /// A member has found an RDB file, an AOF or another data directory, and not loaded it.
    DataNotLoaded: "data_not_loaded", Warning;
    /// The dump file is still that of Redis, or over a day old.
    DumpStale: "dump_stale", Warning;
    /// The AOF of the replaced Redis is still there, and gets no writes.
    AofStale: "aof_stale", Warning;
    /// The latest SAVE or BGSAVE has failed.
    SaveFailed: "save_failed", Warning;
    /// A running member builds an index.
    IndexesBuilding: "indexes_building", Warning;
    /// A member with a higher id has lost the leadership repeatedly, and must stay healthy before
    /// it takes over.
    TakeoverDelayed: "takeover_delayed", Warning;
    /// The leader has seen ten or more elections within ten minutes.
    FrequentElections: "frequent_elections", Warning;
    /// The leader is much farther from a majority than another member is.
    DistantLeader: "distant_leader", Warning;
    /// An operator has taken a member out of leadership.
    Maintenance: "maintenance", Warning;
    /// A new cluster has not agreed on its feature level (the newest format that all members
    /// understand) yet.
    LevelPending: "level_pending", Warning;
}

/// A check of `/readyz`, named by its line there.
///
/// A condition that affects all nodes alike fails no check while some commands still work: a load
/// balancer would drop every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadyCheck(pub &'static str);

impl ReadyCheck {
    pub(super) const MEMBER: Self = Self("is a member");
    pub(super) const MAJORITY: Self = Self("a majority is alive");
    pub(super) const LEADER: Self = Self("there is a leader");
    pub(super) const CAUGHT_UP: Self = Self("has caught up");
    pub(super) const LEVEL: Self = Self("knows its feature level");
    pub(super) const DISK: Self = Self("its disk has free space");
    pub(super) const INDEXES: Self = Self("has built its indexes");

    /// All checks, in the order of their lines.
    pub const ALL: [Self; 7] = [
        Self::MEMBER,
        Self::MAJORITY,
        Self::LEADER,
        Self::CAUGHT_UP,
        Self::LEVEL,
        Self::DISK,
        Self::INDEXES,
    ];
}

/// Something that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The kind of the problem.
    pub kind: ConditionKind,
    /// The severity of `kind`. A tool lowers it if clients are not affected.
    pub severity: Severity,
    /// The group, in a cluster of several.
    pub group: Option<u32>,
    /// The member; `None` if the condition concerns the whole group.
    pub node: Option<u32>,
    /// The id or the address with which the cause begins; empty for a whole group.
    pub subject: String,
    /// Distinguishes problems of the same kind and remedy, such as two different settings.
    pub topic: String,
    /// What is wrong, as a clause that names the member.
    pub cause: String,
    /// What to do.
    pub remedy: String,
    /// The checks of `/readyz` that the reporting node fails because of this condition.
    pub fails: Vec<ReadyCheck>,
    /// True if the node is ready nonetheless, because no peer would serve better.
    pub is_excused: bool,
}

impl Condition {
    /// A condition of a whole group.
    pub fn new(kind: ConditionKind, cause: impl Into<String>, remedy: &str) -> Condition {
        let (severity, cause, remedy) = (kind.severity(), cause.into(), remedy.into());
        let (group, node, subject, fails, is_excused) = Default::default();
        let topic = cause.clone();
        Condition { kind, severity, group, node, subject, topic, cause, remedy, fails, is_excused }
    }

    /// A condition of a member, whose id is the subject of `predicate`.
    pub fn at(id: u32, kind: ConditionKind, predicate: &str, remedy: &str) -> Condition {
        let found = Condition::new(kind, format!("{id} {predicate}"), remedy);
        // The topic stays empty: members that report the same problem give slightly different
        // figures.
        Condition { node: Some(id), subject: id.to_string(), topic: String::new(), ..found }
    }

    /// Sets the topic.
    #[must_use]
    pub fn about(self, topic: &str) -> Condition {
        Condition { topic: topic.into(), ..self }
    }

    /// A key that is equal for all conditions that report the same problem.
    pub fn fact(&self) -> String {
        [self.kind.as_str(), self.severity.as_str(), &self.topic, &self.remedy].join("/")
    }

    pub(super) fn failing(mut self, check: ReadyCheck) -> Condition {
        self.fails.push(check);
        self
    }

    /// True if load balancers should avoid the reporting node.
    pub fn blocks_readiness(&self) -> bool {
        !self.fails.is_empty() && !self.is_excused
    }

    /// True if the condition says that its group does not serve.
    pub fn is_group_outage(&self) -> bool {
        matches!(self.kind, ConditionKind::GroupDown | ConditionKind::EmptyGroupDown)
    }

    /// The cause, with the group in front unless the cause names it.
    pub fn summary(&self) -> String {
        match self.group {
            Some(group) if !self.is_group_outage() => format!("group {group}: {}", self.cause),
            _ => self.cause.clone(),
        }
    }

    /// The form for `/api/status` and `nodesync status --output json`.
    pub fn json(&self) -> Value {
        json!({
            "kind": self.kind.as_str(),
            "severity": self.severity.as_str(),
            "group": self.group,
            "node": self.node,
            "cause": self.summary(),
            "remedy": self.remedy,
            "topic": self.topic,
        })
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.severity == Severity::Warning { "warning: " } else { "" };
        let is_sentence = self.remedy.ends_with('.');
        let joint = if is_sentence { '.' } else { ';' };
        write!(f, "{mark}{}{joint} {}", self.summary(), self.remedy)
    }
}
