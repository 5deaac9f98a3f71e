//! Scripted runs, for the cases that a seed seldom draws. `scenarios/` has the scripts of one
//! group, and `groups/scenarios/` those of three.

use clap::ValueEnum;

use crate::features::{Feature, Features};

/// A rare case. Those of a single group come last.
///
/// A transaction is *in doubt* at a group that has prepared it and has not learnt the decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Scenario {
    /// A slot with a key in doubt moves only after the decision, and with its write.
    Move,
    /// A WATCH of an absent key holds across a move, unless the key has come and gone.
    WatchAcrossMove,
    /// A transaction in doubt survives in snapshots that are sent and that are recovered.
    Snapshots,
    /// A group that is restored with a transaction in doubt learns its decision.
    RestoredParticipant,
    /// After a restore of the decider, a group commits because its peer has.
    RestoredDeciderAndCommit,
    /// After a restore of the decider, groups abort what none has committed, and report it.
    RestoredDeciderAndAbort,
    /// A late message of a restored decider's former log does not divide the other groups.
    RestoredDeciderAndLateFinish,
    /// Keys that expire in doubt get their writes as of `prepare`.
    Expiry,
    /// A TTL has its length in a group whose log is an hour ahead.
    LogTimes,
    /// A prepared transaction reserves memory and commits at `maxmemory`. A new one is refused.
    Maxmemory,
    /// A cache evicts all but a locked key.
    Eviction,
    /// An eventual write to a locked key does not wait, and takes effect after the decision.
    EventualWrite,
    /// Tombstones go while a transaction is in doubt, and an eventual write to its key survives.
    /// WATCH notices a purged deletion after a move.
    Purge,
    /// A flush takes effect after the decision.
    Flush,
    /// A decision is kept for a group that is away for an hour, and forgotten afterwards.
    KeptDecision,
    /// A transaction is done once and gets its reply, although that of `commit` is lost.
    LostReply,
    /// Pipelined scripts that travel together all have an unknown result if their reply is lost.
    LostBundle,
    /// A backup has a committed transfer whole, although one group is in doubt of it.
    BackupInDoubt,
    /// The changes show a transaction only when it finishes, and never one that is aborted.
    Changes,
    /// A group below the feature level takes no part, until it is upgraded.
    FeatureLevels,
    /// A transaction gives an older group the older form of a command, or is refused whole.
    OlderCommands,
    /// A query finds a new index, although its node has not heard of the metadata group's upgrade.
    SearchAfterUpgrade,
    /// Queries count each document once while renames between groups never pause, and a slot moves.
    SearchAmidRenames,
    /// A user gets no further rights at a group that is older, or whose catalog is stale.
    Tenants,
    /// Amid failovers, a start loads an edited ACL file and never a stale one.
    AclFiles,
    /// Amid failovers, an edited eviction policy takes effect, and an unchanged one undoes nothing.
    PolicyEdits,
    /// Amid failovers and after a restore, each member encrypts to the key of the latest edit.
    KeyEdits,
    /// Amid failovers, an edited password holds at all members, and an old file revives none.
    PasswordEdits,
    /// Synonyms and dictionaries wait for the upgrade of all groups, and then hold at each at once.
    Lexicon,
    /// TEMPORARY and SKIPINITIALSCAN tell older documents from newer ones whatever the clocks say.
    Cutoffs,
    /// Locks end soon after the death of the coordinator or of a leader.
    Deaths,
    /// Other keys are served while the decider has no majority, and the locked one waits.
    DeciderDown,
    /// Transfers from one account succeed while plain writes to it never pause.
    HotKey,
    /// Disjoint MSETs share a transaction, and the lock on the key of one holds up no other.
    JoinedWrites,
    /// A decider leaves only after the other groups have finished, and is not missed afterwards.
    RemovedDecider,
    /// Groups that are restored from before a removal learn of it, the removed one too.
    RestoredBeforeRemoval,
    /// Clients that wait for another group's key are served in order, and idle ones make no calls.
    WaitOrder,
    /// Waits on keys of three groups survive broken links, a failover and moves.
    WaitFailures,
    /// A blocked pop on a key in doubt holds up no other client of its node.
    WaitStuck,
    /// A blocked consumer claims an entry once it is idle, also after a failover or a move.
    IdleClaims,
    /// Empty polls write few entries, keep their consumers alive, and miss no acknowledged job.
    EmptyPolls,
    /// An eventual write that WAITAOF has reported as synced survives the death of its node.
    SyncedWrites,
    /// WAIT at the leader counts a follower once its readers see the write, and no later.
    AppliedWrites,
    /// A publication reaches the other members of a group whose leader has just died.
    Publication,
    /// With keyspace notifications, a message leaves before another group does a later write.
    PipelinedMessages,
    /// The messages of PUBLISH, transactions and scripts keep their order in each mix of three.
    MixedMessages,
    /// Eventual commands between writes are served past locks, and while either group is down.
    PipelinedEventual,
    /// A slot moves although a member needs seconds to drain, and no freeze lasts for long.
    SlowMember,
    /// A late answer of the destination does not count as a wrong clock, which would end the move.
    SlowDestination,
    /// A write is done once, although its reply is lost and its slot moves before the retry.
    RetryAfterMove,
    /// A read finds its key, although the slot has left before the call arrives.
    ReadAfterMove,
    /// A reader of all groups that falls behind a move gets each key's changes in order.
    FeedAcrossMove,
    /// A restore to any time splits no transaction, move or flush, although the clocks differ.
    SkewedRestores,
    /// A group below feature level 8 is restored after it has given one slot and got another.
    RestoredAfterMoves,
    /// A restored group ends the locks that its own former log was to decide.
    RestoredOwnLocks,
    /// A transaction gets no CROSSSLOT from a restored group that has not raised its level yet.
    RestoredWithoutLevel,
    /// A late refusal of its admission stops no node of a group that has entered meanwhile.
    LateAdmission,
    /// A node that has missed the entry of groups names them all in a position of the feed.
    MissedGroups,
    /// Cold values reach the clients of another group, although the owner is short of memory.
    ColdReplies,
    /// Transactions, blocked pops, a backup and a move succeed although two groups are slow.
    SlowGroups,
    /// A read through another group computes for longer than any timeout. It runs once.
    SlowReads,
    /// Requests of each kind wait for working memory, and a release or their time-out ends that.
    MemoryWaits,
    /// Reads and scripts at a lagging follower see an acknowledged write, also after OOM.
    LaggingReads,
    /// A node that is frozen, cut off or slow admits no strong command by revoked rights.
    Revocations,
    /// Workers drain their queues while a follower with a lower `maxmemory` replays its log.
    ReplayingFollower,
    /// A follower whose process is full has data and computations refused, until it has shrunk.
    FullProcess,
    /// A group with little memory serves beside a member that is slow, away or catching up.
    MinorityMemory,
    /// A group with little disk space serves beside such a member too.
    MinorityDisk,
    /// A leader ends the transfer to a slow member before the replaced snapshot fills its disk.
    SpaceOfTransfer,
    /// A leader whose store stands still fills its memory with entries, and hands over.
    LeaderWithBacklog,
    /// A member that returns bounds the group by its settings, and later by its process.
    ReturningLimits,
    /// SWAPDB lists many keys, and all members note the same changes within their counted memory.
    LongSwap,
    /// The working memory refuses a listing, and lets waiting reads go on at its ticks.
    MemoryQueue,
    /// Writers wait for slow indexes, so each member has memory for all acknowledged documents.
    SlowIndex,
    /// An index of more cold documents than fit fails alone, and comes back after deletions. New
    /// and restarted members decide as their peers do.
    ColdIndex,
    /// A node that has missed a committed write wins no election.
    StaleCandidate,
    /// A node on an older copy of its directory does not vote for a node that lacks a write.
    OlderCopy,
    /// A node with the longer log of another cluster wins no election.
    ForeignDirectory,
    /// The feature level waits for the last old program. A FLUSHDB from before spares database 1.
    LateUpgrade,
    /// An eventual MSET that stops after its first part has an unknown result.
    PartlyStamped,
    /// Scripts that a follower has delegated to a dying leader do not go to the next one.
    DelegationFailover,
    /// An element that was popped for a client that has left goes back once.
    AbandonedPop,
    /// Votes, snapshots and synced eventual writes survive power cuts. No start shows an old state.
    PowerCuts,
    /// A node outlasts a full disk that refuses overwrites, and keeps its log in a power cut.
    CopyOnWrite,
    /// A script whose entry times out does not run again.
    ScriptTimeOut,
    /// Scripts return errors with long first words, which the statistics must not keep.
    InventedErrors,
    /// An eventual INCR counts on from its session's write, which is not in the log yet.
    UndrainedWrite,
    /// Of two changes that build on the same list of members, only the first one counts.
    RivalChanges,
    /// A change that has lost against a removal does not bring the removed voter back.
    RivalRemoval,
    /// A demoted member becomes a standby only once its eventual writes are in the log.
    UndrainedDemotion,
    /// A fence refuses writes across a failover, but takes an eventual write from before it.
    Fence,
    /// Late commands and killed runs of `migrate` never give both the cluster and Redis writes.
    Switchover,
    /// A leader keeps the entries after a snapshot that it sends, although it has a newer one.
    SlowTransfer,
    /// Writes come between the loads of cold values, and during the snapshot that stores them.
    ColdRaces,
    /// The log of a running node rots, and a stopped node loses its newest segment.
    LogDamage,
    /// Two nodes campaign in the same term.
    SplitVote,
    /// Reads see a write that only a follower has committed. A new leader replaces announced
    /// entries.
    Announcements,
    /// Leaders fail while all disks are slow or all links are long.
    SlowFailovers,
    /// Clients wait through pauses without an error, and the timeouts shrink again afterwards.
    Pauses,
    /// The highest node keeps losing the lead. Its takeovers wait, but its candidacy does not.
    SickLeader,
}

/// The promise of a scenario that its script has reached the case which it is about.
pub const OCCURS: &str = "the case of the scenario occurs";

/// The promise that a scenario proves.
pub const HOLDS: &str = "the scenario has its expected result";

impl Scenario {
    /// The number of groups in its run.
    pub fn groups(self) -> usize {
        if self >= Scenario::LaggingReads { 1 } else { 3 }
    }

    /// The features that its script relies on.
    pub fn needed_features(self) -> Features {
        let needed: &[Feature] = match self {
            Scenario::FeedAcrossMove | Scenario::MissedGroups => &[Feature::ClusterFeed],
            Scenario::SkewedRestores => &[Feature::Archive],
            Scenario::ColdReplies => &[Feature::Tiering, Feature::WorkingMemory],
            Scenario::ColdRaces | Scenario::ColdIndex => &[Feature::Tiering],
            Scenario::LogDamage => &[Feature::Tiering, Feature::Repair],
            Scenario::SpaceOfTransfer => &[Feature::KeyFiles],
            Scenario::UndrainedDemotion => &[Feature::Standbys],
            _ => &[],
        };
        needed.iter().copied().collect()
    }
}
