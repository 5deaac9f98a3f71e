//! Transactions across Raft groups (shards) are expensive, and abort each other on shared keys. So
//! the requests of a node's clients wait in this queue. It decides when each begins an *attempt*,
//! one try of the optimistic two-phase commit, and which requests share an attempt as a *batch*.
//!
//! **Requests for the same key.** Attempts of one node on the same key would only abort each other.
//! So a request waits while its node has an attempt on one of its keys. All requests that have
//! waited for a key then run as one transaction, or one after the other if a long value must be
//! transferred.
//!
//! **Disjoint requests.** An attempt costs far more than a short write in it. So *blind* writes,
//! which read nothing, run as one transaction if they are for the same groups. They need no result
//! from any group, so none waits for another's key to be unlocked or read from disk. After a
//! conflict each gets its own attempt.
//!
//! Both are sound, because the requests of a batch are concurrent. Linearizability lets them take
//! effect in any order, and so also at the same moment.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{GroupId, Key};
use nodesync_service::{CommitDelay, DelayClass};

use super::batch::Batch;
use super::key_counts::KeyCounts;

/// The longest wait for another attempt of this node, which may wait for a group that is down.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// For each joined request that a conflict has repeated, this many later requests are not joined.
/// So where conflicts are common, few requests lose an attempt to another's conflict.
const APART_PER_REPEAT: usize = 4;

/// The batches without an attempt.
pub(super) struct BatchQueue {
    waiting: VecDeque<Batch>,
    /// The batches that further disjoint requests may join, by their groups.
    open: BTreeMap<BTreeSet<GroupId>, Batch>,
    /// Decides how long the open batches wait for more requests.
    delay: CommitDelay,
    /// How many of the next requests join no disjoint batch.
    apart: usize,
    /// The keys that attempts and open batches have reserved.
    busy: KeyCounts,
    has_news: bool,
    next_at: Option<Now>,
}

impl BatchQueue {
    /// A batch waits for more requests while at least `siblings_min` blind ones are undecided.
    pub fn new(siblings_min: usize) -> BatchQueue {
        let (waiting, open, apart, busy, has_news, next_at) = Default::default();
        let delay = CommitDelay::new(siblings_min);
        BatchQueue { waiting, open, delay, apart, busy, has_news, next_at }
    }

    pub fn push(&mut self, batch: Batch) {
        self.waiting.push_back(batch);
        self.has_news = true;
    }

    /// Queues the batches of a [split](Batch::split), to run at once or one after the other.
    pub fn push_split(&mut self, batches: Vec<Batch>, is_serial: bool) {
        let mut batches = batches.into_iter();
        while let Some(mut batch) = batches.next() {
            if is_serial {
                batch.successors = batches.by_ref().collect();
            }
            self.push(batch);
        }
    }

    /// Queues a batch that has had an attempt at the front, so that later requests may join it.
    pub fn push_front(&mut self, batch: Batch) {
        if !batch.requests.is_empty() {
            self.waiting.push_front(batch);
            self.has_news = true;
        }
    }

    /// Queues each request of a disjoint batch by itself, after a conflict on the key of any.
    pub fn push_apart(&mut self, batch: Batch) {
        self.apart += APART_PER_REPEAT * batch.requests.len();
        batch.separate().into_iter().rev().for_each(|single| self.push_front(single));
    }

    /// Notes that the attempt of a batch is decided, which frees its keys.
    pub fn release(&mut self, batch: &mut Batch) {
        self.busy.remove(&mem::take(&mut batch.reserved));
        if batch.joins_disjoint {
            self.delay.answered(DelayClass::Writes, batch.requests.len());
        }
        self.has_news |= !self.waiting.is_empty() || !self.open.is_empty();
    }

    /// Takes the batches that begin now. `owner` tells the group of a slot.
    pub fn take_ready(&mut self, now: Now, owner: impl Fn(u16) -> GroupId) -> Vec<Batch> {
        if !mem::take(&mut self.has_news) && self.next_at().is_none_or(|at| now < at) {
            return Vec::new();
        }
        let mut ready = Vec::new();
        for batch in self.join_by_key(now) {
            ready.extend(self.join_disjoint(batch, &owner));
        }
        if self.delay.until(DelayClass::Writes).is_none_or(|until| until <= now) {
            ready.extend(mem::take(&mut self.open).into_values());
        }
        for batch in ready.iter().filter(|batch| batch.joins_disjoint) {
            self.delay.sent(DelayClass::Writes, now, batch.requests.len());
        }
        ready
    }

    /// Adds a batch to the open batch of its groups, if it may join. Returns a batch that is ready:
    /// `batch` itself, or the open batch if that is full.
    fn join_disjoint(&mut self, mut batch: Batch, owner: impl Fn(u16) -> GroupId) -> Option<Batch> {
        if !batch.joins_disjoint {
            return Some(batch);
        }
        let groups = batch.groups(owner);
        // A request for one group is here only because it has met a lock, or a slot that is frozen
        // for its move to another group.
        if groups.len() < 2 || self.apart > 0 {
            self.apart = self.apart.saturating_sub(1);
            batch.joins_disjoint = false;
            return Some(batch);
        }
        match self.open.get_mut(&groups) {
            Some(open) if open.takes(&batch) => {
                open.append(batch);
                None
            }
            _ => self.open.insert(groups, batch),
        }
    }

    /// Takes the batches whose keys are free, joins those that share one, and reserves the keys.
    fn join_by_key(&mut self, now: Now) -> Vec<Batch> {
        let mut ready = Vec::<Batch>::new();
        let mut by_key = BTreeMap::<Key, usize>::new();
        for mut batch in mem::take(&mut self.waiting) {
            let is_busy = batch.keys.iter().any(|key| self.busy.contains(key));
            // A key that is busy here may be busy at other nodes too, and would abort the joined
            // requests.
            batch.joins_disjoint &= !is_busy;
            let may_wait = now < batch.due_at + WAIT_MAX;
            // `is_alone`: the batch was split off from a failed one, and must not be joined again.
            if now < batch.due_at || !batch.is_alone && is_busy && may_wait {
                self.waiting.push_back(batch);
                continue;
            }
            if batch.is_alone {
                ready.push(batch);
                continue;
            }
            let rivals: BTreeSet<usize> =
                batch.keys.iter().filter_map(|key| by_key.get(key)).copied().collect();
            batch.joins_disjoint &= rivals.is_empty();
            let company = rivals.first().copied().filter(|rival| ready[*rival].takes(&batch));
            if may_wait && rivals.len() > usize::from(company.is_some()) {
                self.waiting.push_back(batch);
                continue;
            }
            by_key
                .extend(batch.keys.iter().map(|key| (key.clone(), company.unwrap_or(ready.len()))));
            match company {
                Some(position) => {
                    ready[position].joins_disjoint = false;
                    ready[position].append(batch);
                }
                None => ready.push(batch),
            }
        }
        for batch in ready.iter_mut().filter(|batch| !batch.is_alone) {
            batch.reserved = batch.keys.iter().cloned().collect();
            self.busy.add(&batch.keys);
        }
        let next =
            |batch: &Batch| if now < batch.due_at { batch.due_at } else { batch.due_at + WAIT_MAX };
        self.next_at = self.waiting.iter().map(next).min();
        ready
    }

    /// True if a batch may have become ready.
    pub fn has_news(&self) -> bool {
        self.has_news
    }

    /// The time at which a batch becomes ready at the latest.
    pub fn next_at(&self) -> Option<Now> {
        let closes_at = self.delay.until(DelayClass::Writes).filter(|_| !self.open.is_empty());
        self.next_at.into_iter().chain(closes_at).min()
    }
}

#[cfg(test)]
mod tests {
    use nodesync_store::slot::slot_number;
    use nodesync_store::testing::requests;

    use super::*;
    use nodesync_script_runs::speculation::TransactionPart;
    use nodesync_service::DELAY_MAX;

    const SIBLINGS_MIN: usize = 3;
    const START: Now = Now(1_000);

    /// Each hash tag has its own group.
    fn owner(slot: u16) -> GroupId {
        let tags = [b"a", b"b", b"c"].map(|tag| slot_number(tag));
        GroupId(1 + tags.iter().position(|tagged| *tagged == slot).unwrap() as u32)
    }

    /// Queues these requests, which get their positions as numbers.
    fn push(queue: &mut BatchQueue, lines: &[impl AsRef<str>]) {
        for (number, line) in (0..).zip(lines) {
            let work = TransactionPart::Commands(vec![requests::encoded(line.as_ref()).into()]);
            queue.push(Batch::of(START, number, work, START + WAIT_MAX));
        }
    }

    /// Queues this many MSETs of different keys, whose names begin with `name`.
    fn push_disjoint(queue: &mut BatchQueue, name: &str, count: usize) {
        let line = |nth| format!("MSET {name}{nth}{{a}} 1 {name}{nth}{{b}} 1");
        push(queue, &Vec::from_iter((0..count).map(line)));
    }

    /// The numbers of the requests in each batch that begins at this time.
    fn begun(queue: &mut BatchQueue, now: Now) -> Vec<Vec<u64>> {
        let numbers = |batch: Batch| batch.requests.iter().map(|(number, _)| *number).collect();
        let mut all: Vec<Vec<u64>> =
            queue.take_ready(now, owner).into_iter().map(numbers).collect();
        all.sort();
        all
    }

    fn batches_of(lines: &[&str]) -> Vec<Vec<u64>> {
        let mut queue = BatchQueue::new(SIBLINGS_MIN);
        push(&mut queue, lines);
        begun(&mut queue, START)
    }

    #[test]
    fn only_short_blind_writes_for_the_same_groups_join_disjoint_ones() {
        let first = "MSET x{a} 1 x{b} 1";
        assert_eq!(batches_of(&[first, "MSET y{b} 1 y{a} 1"]), [[0, 1]]);
        let long = format!("MSET y{{a}} {} y{{b}} 1", "v".repeat(64 << 10));
        let others = [
            "MSET y{a} 1 y{c} 1",
            "MSETNX y{a} 1 y{b} 1",
            "MGET y{a} y{b}",
            "DEL y{a} y{b}",
            &long,
        ];
        for other in others {
            assert_eq!(batches_of(&[first, other]), [[0], [1]], "{other:.30}");
        }
        assert_eq!(batches_of(&["SET x{a} 1", "SET y{a} 1"]), [[0], [1]]);
    }

    #[test]
    fn a_full_batch_is_followed_by_another_one() {
        let lines = ["x", "y", "z"]
            .map(|key| format!("MSET {key}{{a}} {} {key}{{b}} 1", "v".repeat(30 << 10)));
        assert_eq!(batches_of(&lines.each_ref().map(String::as_str)), [vec![0, 1], vec![2]]);
    }

    #[test]
    fn requests_that_share_a_key_take_no_other_company() {
        let lines = ["MSET x{a} 1 x{b} 1", "MSET y{a} 1 y{b} 1", "MGET x{a} z{b}"];
        assert_eq!(batches_of(&lines), [vec![0, 2], vec![1]]);
    }

    #[test]
    fn a_write_waits_only_behind_many_others_and_not_for_long() {
        let mut queue = BatchQueue::new(SIBLINGS_MIN);
        for nth in 0..SIBLINGS_MIN {
            push_disjoint(&mut queue, &nth.to_string(), 1);
            assert_eq!(begun(&mut queue, START), [[0]]);
        }
        push_disjoint(&mut queue, "late", 1);
        assert!(begun(&mut queue, START).is_empty());
        assert_eq!(queue.next_at(), Some(START + DELAY_MAX));
        assert_eq!(begun(&mut queue, START + DELAY_MAX), [[0]]);
        assert_eq!(queue.next_at(), None);
    }

    #[test]
    fn the_decision_of_the_others_ends_that_wait() {
        let mut queue = BatchQueue::new(SIBLINGS_MIN);
        push_disjoint(&mut queue, "early", SIBLINGS_MIN);
        let mut early = queue.take_ready(START, owner).remove(0);
        push_disjoint(&mut queue, "late", 2);
        assert!(begun(&mut queue, START).is_empty());
        queue.release(&mut early);
        assert_eq!(begun(&mut queue, START), [[0, 1]]);
    }

    #[test]
    fn after_a_conflict_requests_stay_apart_for_a_while() {
        let mut queue = BatchQueue::new(SIBLINGS_MIN);
        push_disjoint(&mut queue, "early", 2);
        let mut joined = queue.take_ready(START, owner).remove(0);
        queue.release(&mut joined);
        queue.push_apart(joined);
        assert_eq!(begun(&mut queue, START), [[0], [1]]);
        push_disjoint(&mut queue, "next", 2 * APART_PER_REPEAT);
        assert_eq!(begun(&mut queue, START).len(), 2 * APART_PER_REPEAT);
        push_disjoint(&mut queue, "late", 2);
        assert_eq!(begun(&mut queue, START), [[0, 1]]);
    }
}
