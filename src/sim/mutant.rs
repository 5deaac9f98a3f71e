//! Deliberate bugs, to prove that the simulator catches them. They are made around the replica, by
//! the simulated processes that drive it (`node/mutants.rs`, `node/group_mutants.rs`).

use clap::ValueEnum;

use crate::features::Feature;

/// A promise that is broken on purpose. Those of several groups come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Mutant {
    /// Votes and acknowledgements leave before they are durable.
    AckBeforeSync,
    /// The replica is told that a job is durable when it has just been asked for.
    PersistedTooEarly,
    /// A start does not find the vote again.
    ForgottenVote,
    /// The disk says that it has synced, and has not.
    LyingDisk,
    /// After a sync that has found no space, the log syncs again without writing again.
    SyncRetried,
    /// Names of files are not synced.
    UnsyncedDirectory,
    /// The table of applied requests is not consulted.
    ExecutedTwice,
    /// The table of applied requests is lost with a snapshot.
    ForgottenRequests,
    /// The entry that a snapshot ends with is applied again at a start.
    AppliedAgain,
    /// Reads are served at once.
    ReadWithoutQuorum,
    /// The eventual writes on the disk are forgotten at a start.
    ForgottenWrites,
    /// Of two eventual writes to a key the one that comes later in the log wins.
    MergeByArrival,
    /// A node with an empty directory votes as if nothing had been.
    VoterWithoutMemory,
    /// A node whose directory belongs to another cluster is not turned away.
    ForeignersMet,
    /// A node whose directory is an older copy is not turned away.
    OlderCopiesMet,
    /// Publications that come late or twice are not dropped.
    HeardTwice,
    /// Each node has keys expire by a clock of its own, not by the time in the log.
    ExpiryByOwnClock,
    /// EXEC does not look whether a watched key has changed.
    WatchIgnored,
    /// A node that has just started answers from its own state at once.
    ReadyAtOnce,
    /// Clients that wait for elements do not hear that there are new ones.
    FilledUnseen,
    /// A client that leaves keeps its place among those that wait for elements.
    PlaceKept,
    /// A victim is evicted although it was written after the leader had chosen it.
    RewrittenKeyEvicted,
    /// A batch from the source of REPLICAOF applies at any offset, also that of a deposed leader.
    OffsetIgnored,
    /// A wildcard in the path of a write to a JSON document matches only the first element.
    WildcardTakesFirst,
    /// A node keeps no disk space for deletions and a snapshot.
    NoDiskReserve,
    /// A demoted voter is a standby at once, although it may hold eventual writes.
    DemotedWithoutDraining,
    /// An upgraded node admits writes by the weights of its program, before the level has risen.
    WeightsOfOwnProgram,
    /// A source that hears nothing of its destination serves the given slots again.
    ServedByTimeOut,
    /// A destination serves as soon as its copy is complete.
    OwnBeforeGive,
    /// A group says "not here" without its log, so a retry goes to the new owner.
    RetryAtNewOwner,
    /// Moved keys lose their TTLs.
    DeadlineDropped,
    /// A group serves a read because the caller's map says so.
    MapBelieved,
    /// Slots are given although a member still holds eventual writes for them.
    LeftInOutbox,
    /// The `give` of an earlier attempt counts.
    OldAttempt,
    /// A restored group serves the slots that it has given away since its backup.
    RestoredOwner,
    /// A group does its prepared writes before the decider has committed.
    CommitBeforeDecision,
    /// A group drops its prepared writes after a time, and does not ask the decider.
    AbortByTimeOut,
    /// A group answers another one's read of a locked key at once.
    ReadPastLock,
    /// A frozen slot does not wait for its locks, so a key moves without its prepared write.
    PreparedKeyMoves,
    /// A decider forgets a commit before the other groups have finished.
    DecisionForgotten,
    /// A backup aborts prepared transactions, although their deciders have committed.
    BackupCutsTransaction,
    /// A backup goes on after the lease of a hold has lapsed.
    LapseIgnored,
    /// The group that takes over the role of a removed one keeps its own, older users.
    MetadataLeftBehind,
    /// Only the asked node checks the rights to a change of an index, by its copy of the catalog.
    StaleCatalogTrusted,
    /// A reader of all groups gets the changes after an arrival before those of the former owner.
    ArrivalNotAwaited,
    /// The commit does not check the keys that were read while a script was suspended.
    AwaitedReadUnchecked,
    /// The commands of a transaction are not checked against the feature levels of their groups.
    BranchAboveLevel,
}

impl Mutant {
    /// True if only a cluster of several groups has this bug.
    pub fn needs_groups(self) -> bool {
        self >= Mutant::ServedByTimeOut
    }

    /// The feature without which this bug cannot show. Every run with the mutant has it.
    pub fn needed_feature(self) -> Option<Feature> {
        match self {
            Mutant::RewrittenKeyEvicted => Some(Feature::Eviction),
            Mutant::OffsetIgnored => Some(Feature::Replicaof),
            Mutant::WildcardTakesFirst => Some(Feature::Json),
            Mutant::NoDiskReserve => Some(Feature::FullDisks),
            Mutant::DemotedWithoutDraining => Some(Feature::Standbys),
            Mutant::WeightsOfOwnProgram => Some(Feature::UpgradeFrom10),
            Mutant::AwaitedReadUnchecked => Some(Feature::SuspendedScripts),
            Mutant::ArrivalNotAwaited => Some(Feature::ClusterFeed),
            _ => None,
        }
    }
}
