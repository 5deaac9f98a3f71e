//! The replicated log: the latest snapshot, and the entries after a base at or before it. The older
//! entries may be evicted from memory (`entry_cache.rs`). The segments on disk belong to `wal`.
//!
//! Rules: indexes have no gap; terms never fall; entries at or before the snapshot are committed
//! and never truncated. Some entries before the snapshot stay, so that a peer a little behind
//! gets them instead of the whole snapshot.

use std::collections::VecDeque;

use nodesync_base::types::{Entry, Index, SnapshotMeta, Term};

use super::evicted::{EvictedEntries, StoredEntries};

/// The result of a read of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogRead {
    /// Entries from memory; none if the read begins after the last one.
    Cached(Vec<Entry>),
    /// Entries that the caller must read from the disk.
    Stored(StoredEntries),
    /// The first entry is gone: the log begins after this index.
    Dropped(Index),
}

/// The entries after a base, and the latest snapshot.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// The base, and the entries that only the disk holds.
    evicted: EvictedEntries,
    /// The entries after the evicted ones.
    entries: VecDeque<Entry>,
    snapshot: SnapshotMeta,
    /// The encoded length of `entries`.
    bytes: usize,
    /// The encoded length of all entries that this value has ever taken in.
    bytes_taken: u64,
}

impl Log {
    /// A recovered log: `entries` follow `snapshot` without a gap.
    pub fn new(snapshot: SnapshotMeta, entries: Vec<Entry>) -> Log {
        Log::with_evicted(snapshot, EvictedEntries::after(snapshot), entries)
    }

    /// A recovered log: `evicted` reaches the snapshot, and `entries` follow it without a gap.
    pub fn with_evicted(
        snapshot: SnapshotMeta,
        evicted: EvictedEntries,
        entries: Vec<Entry>,
    ) -> Log {
        debug_assert!(entries.iter().zip(evicted.last_index() + 1..).all(|(e, i)| e.index == i));
        let bytes: usize = entries.iter().map(Entry::encoded_len).sum();
        Log { evicted, entries: entries.into(), snapshot, bytes, bytes_taken: bytes as u64 }
    }

    /// The latest snapshot that is durable on this node.
    pub fn snapshot(&self) -> SnapshotMeta {
        self.snapshot
    }

    /// The length of the entries in memory, in their encoded form.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The length of all entries that were ever in this log, removed ones included.
    pub fn bytes_taken(&self) -> u64 {
        self.bytes_taken
    }

    /// That length, without the entries in memory after `index`.
    pub fn bytes_taken_upto(&self, index: Index) -> u64 {
        self.bytes_taken - self.bytes_between(index.max(self.cache_base()), self.last_index())
    }

    /// The index before the first entry.
    pub fn base_index(&self) -> Index {
        self.evicted.base.index
    }

    /// The index before the first entry in memory.
    pub fn cache_base(&self) -> Index {
        self.evicted.last_index()
    }

    /// The last index; the base's if there are no entries.
    pub fn last_index(&self) -> Index {
        self.cache_base() + self.entries.len() as Index
    }

    /// The term at the last index.
    pub fn last_term(&self) -> Term {
        self.term_at(self.last_index()).unwrap_or(self.evicted.base.term)
    }

    /// The term at `index`, if that is the base or an entry.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.get(index).map(|entry| entry.term).or_else(|| self.evicted.term_at(index))
    }

    /// About the encoded length of the entries after `after` and up to `last`.
    pub fn bytes_between(&self, after: Index, last: Index) -> u64 {
        let first = after.max(self.cache_base()) + 1;
        let cached: usize =
            if first <= last { self.range(first, last).map(Entry::encoded_len).sum() } else { 0 };
        self.evicted.bytes_between(after, last) + cached as u64
    }

    /// The evicted entries from `first` on for one read of about `bytes_max`, and their length.
    /// `None` if the first one is not evicted.
    pub fn stored_from(&self, first: Index, bytes_max: usize) -> Option<(StoredEntries, usize)> {
        self.evicted.stored_from(first, bytes_max)
    }

    /// About `bytes_max` of the entries from `first` up to the index `commit`, but at least one.
    pub fn read(&self, first: Index, commit: Index, bytes_max: usize) -> LogRead {
        if first <= self.base_index() {
            return LogRead::Dropped(self.base_index());
        }
        // Only committed entries are evicted.
        match self.stored_from(first, bytes_max) {
            Some((entries, _)) => LogRead::Stored(entries),
            None => LogRead::Cached(self.cached_from(first, commit, bytes_max).0),
        }
    }

    /// About `bytes_max` of the entries in memory from `first` up to `last`, and their length.
    #[inline]
    pub fn cached_from(&self, first: Index, last: Index, bytes_max: usize) -> (Vec<Entry>, usize) {
        // Most appends have few entries, and allocating at once is cheaper than growing.
        let mut entries = Vec::with_capacity((last + 1).saturating_sub(first).min(4) as usize);
        let mut bytes = 0;
        if first <= last {
            for entry in self.range(first, last) {
                if !entries.is_empty() && bytes + entry.encoded_len() > bytes_max {
                    break;
                }
                bytes += entry.encoded_len();
                entries.push(entry.clone());
            }
        }
        (entries, bytes)
    }

    /// Evicts committed entries up to `last` from a cache of `cache_bytes`, while `may_go` agrees.
    /// It gets the oldest entry, and the length of all entries in memory.
    pub fn evict(
        &mut self,
        last: Index,
        cache_bytes: usize,
        may_go: &dyn Fn(&Entry, usize) -> bool,
    ) {
        while let Some(entry) =
            self.entries.pop_front_if(|entry| entry.index <= last && may_go(entry, self.bytes))
        {
            self.bytes -= entry.encoded_len();
            self.evicted.push(&entry, cache_bytes);
        }
    }

    /// The entry at `index`, if it is in memory.
    pub fn get(&self, index: Index) -> Option<&Entry> {
        let offset = index.checked_sub(self.cache_base() + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// The entries from `first` to `last`, both included. All of them must be in memory.
    pub fn range(&self, first: Index, last: Index) -> impl DoubleEndedIterator<Item = &Entry> {
        debug_assert!(first > self.cache_base() && last <= self.last_index());
        let start = (first - self.cache_base() - 1) as usize;
        let end = (last - self.cache_base()) as usize;
        self.entries.range(start..end.max(start))
    }

    /// Appends an entry.
    pub fn push(&mut self, entry: Entry) {
        debug_assert_eq!(entry.index, self.last_index() + 1);
        debug_assert!(entry.term >= self.last_term());
        self.bytes += entry.encoded_len();
        self.bytes_taken += entry.encoded_len() as u64;
        self.entries.push_back(entry);
    }

    /// Removes the entries from `first` on. The caller has checked that they are not committed.
    pub fn truncate(&mut self, first: Index) {
        debug_assert!(first > self.snapshot.index);
        let kept = (first - self.cache_base() - 1) as usize;
        self.bytes -= self.entries.iter().skip(kept).map(Entry::encoded_len).sum::<usize>();
        self.entries.truncate(kept);
    }

    /// Makes `meta` the latest snapshot and drops the entries up to `keep_after`, which lies at or
    /// before it.
    pub fn compact(&mut self, meta: SnapshotMeta, keep_after: Index) {
        debug_assert!(self.term_at(meta.index) == Some(meta.term) && keep_after <= meta.index);
        self.snapshot = meta;
        self.evicted.drop_upto(keep_after);
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= keep_after) {
            self.bytes -= entry.encoded_len();
            self.evicted.base = SnapshotMeta { index: entry.index, term: entry.term };
        }
    }

    /// Replaces the log up to a leader's snapshot. Returns true if the entries after it stayed.
    pub fn restore(&mut self, meta: SnapshotMeta) -> bool {
        // Raft §7: entries after the snapshot stay only if the log holds the snapshot's last entry.
        if self.term_at(meta.index) == Some(meta.term) {
            self.compact(meta, meta.index);
            return true;
        }
        *self = Log { bytes_taken: self.bytes_taken, ..Log::new(meta, Vec::new()) };
        false
    }

    /// True if a log that ends with `last_term` and `last_index` is at least as complete as this
    /// one: the later last term wins, then the longer log (Raft §5.4.1).
    pub fn is_covered_by(&self, last_index: Index, last_term: Term) -> bool {
        (last_term, last_index) >= (self.last_term(), self.last_index())
    }

    /// The last position at or before `prev_index` with a term of at most `prev_term`. No later
    /// position can agree with a log that holds `prev_term` at `prev_index`.
    pub fn hint(&self, prev_index: Index, prev_term: Term) -> (Index, Term) {
        // Terms never fall along the log, so a binary search finds the position.
        let older = self.evicted.last_with_term_at_most(prev_term)
            + self.entries.partition_point(|entry| entry.term <= prev_term) as Index;
        let index = older.min(prev_index).max(self.evicted.base.index);
        (index, self.term_at(index).unwrap_or(self.evicted.base.term))
    }

    /// The last index at or before `index` with a term of at most `term`: the leader's half of the
    /// search for agreement.
    pub fn last_with_term_at_most(&self, index: Index, term: Term) -> Index {
        self.hint(index, term).0
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Payload;

    use super::*;
    use proptest::prelude::*;

    fn log(terms: &[Term]) -> Log {
        let entry =
            |(index, term): (Index, &Term)| Entry { index, term: *term, payload: Payload::Noop };
        Log::new(SnapshotMeta::default(), (1..).zip(terms).map(entry).collect())
    }

    /// Terms that never fall, made from steps; `odd` keeps the leader's apart from the follower's.
    fn terms(prefix: &[Term], steps: &[Term], odd: Term) -> Vec<Term> {
        let mut terms = prefix.to_vec();
        let mut term = prefix.last().copied().unwrap_or(0) + 2;
        term += term % 2 + odd;
        for step in steps {
            term += 2 * step;
            terms.push(term);
        }
        terms
    }

    proptest! {
        /// The two halves of the search find exactly the point where the logs part, with at most
        /// one refusal for each term of either log.
        #[test]
        fn hints_lead_to_the_point_where_two_logs_part(
            prefix in prop::collection::vec(0u64..2, 0..8),
            ours in prop::collection::vec(0u64..2, 0..8),
            theirs in prop::collection::vec(0u64..2, 0..8),
        ) {
            let prefix = terms(&[], &prefix, 0);
            let ours = terms(&prefix, &ours, 0);
            let theirs = terms(&prefix, &theirs, 1);
            let leader = log(&ours);
            let follower = log(&theirs);
            let mut distinct = [ours, theirs].concat();
            distinct.sort_unstable();
            distinct.dedup();
            let mut prev = leader.last_index();
            for questions in 1.. {
                let term = leader.term_at(prev).unwrap();
                if follower.term_at(prev) == Some(term) {
                    break;
                }
                prop_assert!(questions <= distinct.len());
                let (index, term) = follower.hint(prev, term);
                let next = leader.last_with_term_at_most(index, term).min(index);
                prop_assert!(next < prev);
                prev = next;
            }
            let shorter = prefix.len().min(follower.last_index() as usize);
            prop_assert_eq!(prev as usize, shorter.min(leader.last_index() as usize));
        }

        /// Compaction changes no entry that stays.
        #[test]
        fn compaction_changes_no_entry_that_stays(
            steps in prop::collection::vec(0u64..3, 1..20), at in 1usize..20, keep in 0usize..20
        ) {
            let full = log(&terms(&[], &steps, 0));
            let index = at.min(steps.len()) as Index;
            let after = (keep as Index).min(index);
            let meta = SnapshotMeta { index, term: full.term_at(index).unwrap() };
            let mut compacted = full.clone();
            compacted.compact(meta, after);
            let bytes: usize = compacted.entries.iter().map(Entry::encoded_len).sum();
            prop_assert_eq!(compacted.bytes(), bytes);
            prop_assert_eq!(compacted.snapshot(), meta);
            prop_assert_eq!(compacted.last_index(), full.last_index());
            for index in 0..=full.last_index() + 1 {
                let kept = index >= after;
                prop_assert_eq!(compacted.term_at(index), full.term_at(index).filter(|_| kept));
            }
        }
    }
}
