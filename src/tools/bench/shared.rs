//! The state that the load threads and the guide share: targets, times of the run, and progress.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::tools::bench::connection::NodeAddress;

/// The value of `killed` while no node is killed.
const NO_NODE: usize = usize::MAX;
/// Longest time after a kill until the silence that it causes begins: answers that are under way
/// still arrive, and a survivor answers what it had committed. A silence that begins later has
/// another cause.
const AFTERMATH_NS: u64 = 250_000_000;

/// The times of a run, in nanoseconds since [`RunShared::started`].
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// The load begins.
    pub load: u64,
    /// The measured time begins.
    pub measured: u64,
    /// The measured time ends; `u64::MAX` if the number of requests ends it.
    pub end: u64,
}

/// The longest time without an answer, in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct AnswerGap {
    /// Its length.
    pub length: u64,
    /// Its start, since [`RunShared::started`].
    pub since: u64,
}

/// The nodes to connect to, by their places in the list.
#[derive(Clone, Debug)]
pub struct Targets {
    /// The nodes that take clients, at least one.
    pub nodes: Vec<usize>,
    /// Rises with every change.
    pub generation: u64,
}

/// The shared state of one run.
#[derive(Debug)]
pub struct RunShared {
    /// All nodes.
    pub addresses: Vec<NodeAddress>,
    /// The zero of all times.
    pub started: Instant,
    /// Set once all connections are ready.
    pub times: OnceLock<Times>,
    /// Number of connections that have been ready at least once.
    pub ready: AtomicUsize,
    /// Number of answers so far, warm-up included.
    pub answered: AtomicU64,
    /// True once no further operation may start.
    pub stop: AtomicBool,
    /// True once the threads must not wait for answers, either.
    pub abandon: AtomicBool,
    /// True after a lost connection or an error: the leader may have changed.
    pub doubt: AtomicBool,
    killed: AtomicUsize,
    /// The time of the kill; `u64::MAX` before it.
    killed_at: AtomicU64,
    targets: Mutex<Targets>,
    generation: AtomicU64,
    last_answer: AtomicU64,
    longest: AtomicU64,
    gap: Mutex<AnswerGap>,
    kill_gap: Mutex<AnswerGap>,
}

impl RunShared {
    /// The state before the run.
    pub fn new(addresses: Vec<NodeAddress>, nodes: Vec<usize>) -> RunShared {
        RunShared {
            addresses,
            started: Instant::now(),
            times: OnceLock::new(),
            ready: AtomicUsize::new(0),
            answered: AtomicU64::new(0),
            stop: AtomicBool::new(false),
            abandon: AtomicBool::new(false),
            doubt: AtomicBool::new(false),
            killed: AtomicUsize::new(NO_NODE),
            killed_at: AtomicU64::new(u64::MAX),
            targets: Mutex::new(Targets { nodes, generation: 0 }),
            generation: AtomicU64::new(0),
            last_answer: AtomicU64::new(0),
            longest: AtomicU64::new(0),
            gap: Mutex::new(AnswerGap::default()),
            kill_gap: Mutex::new(AnswerGap::default()),
        }
    }

    /// Nanoseconds since [`RunShared::started`].
    #[inline]
    pub fn now(&self) -> u64 {
        nanos(self.started.elapsed())
    }

    /// Starts the load: the warm-up, then the measured time.
    pub fn begin(&self, warmup: Duration, time: Option<Duration>) -> Times {
        let load = self.now();
        let measured = load + nanos(warmup);
        let end = time.map_or(u64::MAX, |time| measured + nanos(time));
        self.last_answer.store(measured, Ordering::Relaxed);
        *self.times.get_or_init(|| Times { load, measured, end })
    }

    /// The targets, if they have changed since `generation`.
    pub fn targets_after(&self, generation: u64) -> Option<Targets> {
        let changed = self.generation.load(Ordering::Acquire) != generation;
        changed.then(|| self.targets.lock().clone())
    }

    /// The current targets.
    pub fn targets(&self) -> Targets {
        self.targets.lock().clone()
    }

    /// Sets the targets. An empty list changes nothing.
    pub fn set_targets(&self, nodes: Vec<usize>) {
        let mut targets = self.targets.lock();
        if nodes.is_empty() || targets.nodes == nodes {
            return;
        }
        targets.nodes = nodes;
        targets.generation += 1;
        // Pairs with the load in `targets_after`; the lock protects the list itself.
        self.generation.store(targets.generation, Ordering::Release);
    }

    /// Notes the node that is about to be killed, at time `at`.
    pub fn set_killed(&self, node: usize, at: u64) {
        self.killed.store(node, Ordering::Relaxed);
        self.killed_at.store(at, Ordering::Relaxed);
    }

    /// Notes that the killed node was started again: its failures count from now on.
    pub fn set_returned(&self) {
        self.killed.store(NO_NODE, Ordering::Relaxed);
    }

    /// True if the node is the killed one.
    pub fn is_killed(&self, node: usize) -> bool {
        self.killed.load(Ordering::Relaxed) == node
    }

    /// Notes answers at this time, or the end of the measured time.
    pub fn note_answers(&self, at: u64) {
        let Some(times) = self.times.get() else { return };
        let at = at.min(times.end);
        let before = self.last_answer.fetch_max(at, Ordering::Relaxed);
        let length = at.saturating_sub(before);
        let killed_at = self.killed_at.load(Ordering::Relaxed);
        if at > killed_at && before < killed_at.saturating_add(AFTERMATH_NS) {
            let mut gap = self.kill_gap.lock();
            if length > gap.length {
                *gap = AnswerGap { length, since: before };
            }
        }
        if length > self.longest.load(Ordering::Relaxed) {
            let mut gap = self.gap.lock();
            if length > gap.length {
                *gap = AnswerGap { length, since: before };
                self.longest.store(length, Ordering::Relaxed);
            }
        }
    }

    /// The longest time without an answer within the measured time.
    pub fn gap(&self) -> AnswerGap {
        *self.gap.lock()
    }

    /// The longest time without an answer among those that the kill can have caused.
    pub fn kill_gap(&self) -> AnswerGap {
        *self.kill_gap.lock()
    }
}

/// A duration in nanoseconds; those above five centuries are cut.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_is_found_across_threads_and_within_the_measured_time() {
        let shared = RunShared::new(Vec::new(), vec![0]);
        let Times { measured, end, .. } =
            shared.begin(Duration::from_secs(1), Some(Duration::from_secs(10)));
        shared.note_answers(measured - 500);
        for at in [100, 400, 300, 900, 1000] {
            shared.note_answers(measured + at);
        }
        assert_eq!((shared.gap().length, shared.gap().since), (500, measured + 400));
        shared.note_answers(end + 7);
        assert_eq!(shared.gap().length, end - measured - 1000);
    }

    #[test]
    fn the_gap_of_a_kill_is_not_that_of_another_moment() {
        const MS: u64 = 1_000_000;
        let shared = RunShared::new(Vec::new(), vec![0]);
        let Times { measured, .. } = shared.begin(Duration::ZERO, Some(Duration::from_secs(10)));
        let answer = |ms: u64| shared.note_answers(measured + ms * MS);
        answer(900); // A slow start: the longest gap of the run.
        answer(990);
        shared.set_killed(0, measured + 1000 * MS);
        answer(1002); // An answer that was under way.
        answer(1042);
        (1043..=2000).for_each(answer);
        answer(2700); // A slow disk, long after the kill.
        let gap = shared.kill_gap();
        assert_eq!((gap.length, gap.since), (40 * MS, measured + 1002 * MS));
        assert_eq!(shared.gap().length, 900 * MS);
    }

    #[test]
    fn targets_never_become_none() {
        let shared = RunShared::new(Vec::new(), vec![2]);
        shared.set_targets(Vec::new());
        assert!(shared.targets_after(0).is_none());
        shared.set_targets(vec![1]);
        assert_eq!(shared.targets_after(0).unwrap().nodes, [1]);
    }
}
