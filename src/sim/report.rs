//! The results of a run: a report if every promise held, or else the violation.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;

use nodesync_base::values::cold::Unreadable;

use crate::faults::Struck;
use crate::features::{Feature, Features};
use crate::recording::Recording;

/// The invariant that a panic breaks.
pub const NO_PANIC: &str = "nothing panics";

/// The broken invariant and the facts of a panic.
pub fn failure_of(panic: &(dyn Any + Send)) -> (&'static str, String) {
    if let Some(failure) = panic.downcast_ref::<Unreadable>() {
        return ("each failed load is caught", failure.to_string());
    }
    let text = panic.downcast_ref::<String>().map(String::as_str);
    (NO_PANIC, text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic").to_owned())
}

/// The numbers of a run in which every promise held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Equal for equal runs.
    pub trace_hash: u64,
    /// Members of the cluster.
    pub nodes: usize,
    /// Faults that struck.
    pub faults: u64,
    /// Events before the calm.
    pub steps: u64,
    /// All events.
    pub events: u64,
    /// Entries committed.
    pub commits: u64,
    /// Terms that had a leader.
    pub terms_led: u64,
    /// Snapshots taken, counted once for all nodes.
    pub snapshots: u64,
    /// Stores replaced by a peer's snapshot.
    pub restored: u64,
    /// Requests of clients.
    pub requests: u64,
    /// Requests that ended with their results.
    pub answered: u64,
    /// The paths through the service that the run took.
    pub coverage: Coverage,
    /// Eventual writes that were acknowledged and not lost within their first second.
    pub eventual: u64,
    /// Keys whose history was too tangled to be judged within the budget.
    pub undecided: u64,
    /// The trace, as far as [`Options::trace`](super::Options::trace) asks for it.
    pub lines: Vec<String>,
    /// The recorded events, if the options ask for them.
    pub recording: Recording,
}

impl Report {
    /// Adds the totals of another report.
    pub fn add(&mut self, other: &Report) {
        self.faults += other.faults;
        self.events += other.events;
        self.commits += other.commits;
        self.terms_led += other.terms_led;
        self.snapshots += other.snapshots;
        self.restored += other.restored;
        self.requests += other.requests;
        self.answered += other.answered;
        self.eventual += other.eventual;
        for (feature, count) in &other.coverage.features {
            *self.coverage.features.entry(*feature).or_default() += count;
        }
        self.coverage.indexes_compared += other.coverage.indexes_compared;
        self.coverage.indexes_loaded += other.coverage.indexes_loaded;
        self.coverage.queries_parked += other.coverage.queries_parked;
        self.coverage.groups.add(&other.coverage.groups);
        self.undecided += other.undecided;
    }
}

/// Counts the paths through the service that a run took. A test demands that a few seeds take
/// all of them, so that no later change loses one unnoticed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Requests that were coalesced with requests of other clients.
    pub coalesced: u64,
    /// Shares that a loop has taken of an answer while other loops still waited for theirs.
    pub shared_by_loops: u64,
    /// Clients that the progress of their node has woken.
    pub wake_ups: u64,
    /// Strong reads of overdue keys, which have waited for a tick.
    pub reads_after_ticks: u64,
    /// Pauses of the log after which a leader has sent its commit index.
    pub commit_broadcasts: u64,
    /// Series of read rounds that have asked only a majority.
    pub thrifty_reads: u64,
    /// Answers to clients that share a loop.
    pub answered_by_loops: u64,
    /// Answers to clients that have a thread of their own.
    pub answered_by_threads: u64,
    /// Parts of lists of eventual writes that were stamped while other parts of the same list were
    /// still to come. Parts behind unsent replies are not counted.
    pub stamped_in_parts: u64,
    /// Messages that a client has heard from a publisher at another node.
    pub heard: u64,
    /// Changes that a reader has learned from another node than those before them.
    pub told_elsewhere: u64,
    /// Streams that a replica of Redis has continued after a break.
    pub replicas_resumed: u64,
    /// Calls for changes that were no longer kept.
    pub compacted: u64,
    /// Requests that a node has made for clients that wait.
    pub popped: u64,
    /// Times that workers at all nodes have shared jobs.
    pub shared: u64,
    /// Jobs for reader threads that may compute for long.
    pub long_reads: u64,
    /// Jobs with scripts that have ended.
    pub scripts: u64,
    /// Indexes that were compared with their data.
    pub indexes_compared: u64,
    /// Indexes that were loaded from their files.
    pub indexes_loaded: u64,
    /// Times that a query had to wait for a build or for a transaction.
    pub queries_parked: u64,
    /// Restores from an archive with a gap between two snapshots.
    pub archive_gaps: u64,
    /// Restores from an archive whose first entries have expired.
    pub archive_expiries: u64,
    /// Deletions and writes that the retention lock of an archive has refused.
    pub archive_refusals: u64,
    /// Claims of keys for scripts, once for each node that applies one.
    pub claims: u64,
    /// Rounds that a leader has taken from a follower.
    pub delegations: u64,
    /// Requests that were proposed while their predecessor was in flight, and have taken effect.
    pub successors: u64,
    /// Such requests that the log has sent back, because their predecessor was incomplete.
    pub successors_skipped: u64,
    /// Keys that a successful round has read from a round in flight.
    pub inherited: u64,
    /// Keys that a round has read from a round that then failed.
    pub inherited_lost: u64,
    /// Writes that have filled a cache in calm.
    pub cache_fills: u64,
    /// Times that a node has counted less data after a rise from the last release's level.
    pub lighter_rises: u64,
    /// Loads of more data than memory in calm.
    pub bulk_loads: u64,
    /// Times that an apply thread has stopped at a damaged value.
    pub blocked_entries: u64,
    /// Entries that all members have given up.
    pub void_entries: u64,
    /// Damaged values that a peer's record has replaced.
    pub healed_keys: u64,
    /// Keys that active defragmentation has moved.
    pub defragmented_keys: u64,
    /// Turns of defragmentation that have moved something at a node with indexed documents.
    pub defragmented_beside_indexes: u64,
    /// Directories that came back as older copies.
    pub rolled_back: u64,
    /// Directories of another cluster.
    pub foreign: u64,
    /// Changes of the members that an operator has asked for.
    pub changes: u64,
    /// Requests to be added, by nodes that were started with their peers.
    pub newcomer_requests: u64,
    /// Clusters that were founded from a state.
    pub sown: u64,
    /// Connections on which a source has continued its stream.
    pub streams_continued: u64,
    /// Full copies that have replaced a whole one.
    pub copied_anew: u64,
    /// Writes that were refused because the cluster follows a source.
    pub read_only: u64,
    /// Reads that were refused during a full copy.
    pub loading: u64,
    /// The paths between groups.
    pub groups: GroupCoverage,
    /// The number of times that each feature took effect. A feature that is only on has no entry.
    pub features: BTreeMap<Feature, u64>,
}

impl Coverage {
    /// Counts an effect of a feature, such as an evicted key or a query that found documents.
    pub fn exercise(&mut self, feature: Feature) {
        *self.features.entry(feature).or_default() += 1;
    }

    /// The features that took effect.
    pub fn exercised(&self) -> Features {
        self.features.keys().copied().collect()
    }
}

/// Counts the paths between groups that a run took: for each its words and its number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupCoverage(pub BTreeMap<&'static str, u64>);

impl GroupCoverage {
    /// Counts a path.
    pub fn count(&mut self, path: &'static str) {
        *self.0.entry(path).or_default() += 1;
    }

    /// Adds the numbers of another run.
    pub fn add(&mut self, other: &GroupCoverage) {
        other.0.iter().for_each(|(path, count)| *self.0.entry(path).or_default() += count);
    }
}

/// A promise that was broken.
#[derive(Clone, Debug)]
pub struct Violation {
    /// Replays the run, together with the features.
    pub seed: u64,
    /// The features that were on.
    pub features: Features,
    /// The virtual time since the run began, in microseconds.
    pub at_micros: u64,
    /// The promise.
    pub invariant: &'static str,
    /// The facts that contradict it.
    pub how: String,
    /// The world that the seed has drawn.
    pub plan: String,
    /// The faults that had struck by then.
    pub struck: Vec<Struck>,
    /// Events until then.
    pub steps: u64,
    /// The trace, as far as [`Options::trace`](super::Options::trace) asks for it.
    pub lines: Vec<String>,
    /// The recorded events, if the options ask for them.
    pub recording: Recording,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            writeln!(f, "{line}")?;
        }
        let Violation { seed, features, at_micros, invariant, how, plan, .. } = self;
        let at_ms = *at_micros as f64 / 1000.0;
        writeln!(f, "seed {seed}, features {features}, {at_ms:.3} ms: broken: {invariant}")?;
        write!(f, "  {how}\n  {plan}")
    }
}

impl std::error::Error for Violation {}
