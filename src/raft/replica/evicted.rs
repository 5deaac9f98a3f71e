//! The committed entries that only the disk holds. Memory has their terms and lengths in *runs* of
//! many entries, so a gigabyte of log takes at most a megabyte here.

use std::collections::VecDeque;

use bytes::BufMut;
use nodesync_base::codec::{Malformed, Reader};
use nodesync_base::types::{Entry, Index, SnapshotMeta, Stamp, Term};

/// A run with several entries has at most this many bytes, and fits into the entry cache.
const RUN_BYTES_MAX: usize = 64 << 10;

/// Successive entries of one term that only the disk holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredEntries {
    /// The first index.
    pub first: Index,
    /// The last index.
    pub last: Index,
    /// Their term.
    pub term: Term,
}

/// The committed entries that a start has left on the disk, and the replica's facts about them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredLog {
    /// They begin at or before the snapshot, and end at or after it.
    pub evicted: EvictedEntries,
    /// Their highest version and their latest time.
    pub latest: Stamp,
    /// The entries after the snapshot that change the members.
    pub member_changes: Vec<Entry>,
    /// The entries that may have drained eventual writes which the disk still lists as held.
    pub merges: Vec<Entry>,
}

/// Successive entries of one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct EvictedRun {
    last: Index,
    term: Term,
    /// The encoded length of all earlier runs.
    offset: u64,
    bytes: usize,
}

impl EvictedRun {
    fn end(&self) -> u64 {
        self.offset + self.bytes as u64
    }
}

/// The terms and lengths of the entries after a base. A length counts whole runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EvictedEntries {
    /// The position of the entry before the first one.
    pub base: SnapshotMeta,
    runs: VecDeque<EvictedRun>,
}

impl EvictedEntries {
    /// No entries after this base.
    pub fn after(base: SnapshotMeta) -> EvictedEntries {
        EvictedEntries { base, runs: VecDeque::new() }
    }

    /// The last index; the base's if there are no entries.
    #[inline]
    pub fn last_index(&self) -> Index {
        self.runs.back().map_or(self.base.index, |run| run.last)
    }

    /// Adds the next entry, which leaves a cache of `cache_bytes`.
    pub fn push(&mut self, entry: &Entry, cache_bytes: usize) {
        debug_assert_eq!(entry.index, self.last_index() + 1);
        let last = entry.index;
        let term = entry.term;
        let bytes = entry.encoded_len();
        if let Some(run) = self.runs.back_mut()
            && run.term == term
            && run.bytes + bytes <= cache_bytes.min(RUN_BYTES_MAX)
        {
            run.last = last;
            run.bytes += bytes;
            return;
        }
        self.push_run(last, term, bytes);
    }

    fn push_run(&mut self, last: Index, term: Term, bytes: usize) {
        let offset = self.runs.back().map_or(0, EvictedRun::end);
        self.runs.push_back(EvictedRun { last, term, offset, bytes });
    }

    /// Forgets the entries from `first` on.
    #[inline]
    pub fn truncate(&mut self, first: Index) {
        while let Some(run) = self.runs.pop_back_if(|run| run.last >= first) {
            if self.last_index() + 1 < first {
                return self.push_run(first - 1, run.term, run.bytes);
            }
        }
    }

    /// Appends the byte form of the entries up to `last`: index u64 and term u64 of the base, then
    /// for each run its last index u64, its term u64 and its length u32.
    pub fn encode_upto(&self, last: Index, out: &mut Vec<u8>) {
        out.put_u64_le(self.base.index);
        out.put_u64_le(self.base.term);
        let count = self.run_of(last).map_or(0, |at| at + 1);
        for run in self.runs.range(..count) {
            out.put_u64_le(run.last.min(last));
            out.put_u64_le(run.term);
            out.put_u32_le(run.bytes as u32);
        }
    }

    /// Adds the entries of a byte form. They replace the present ones unless they continue them.
    ///
    /// # Errors
    /// The bytes are cut, or their indexes do not grow.
    pub fn decode_more(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let base = SnapshotMeta { index: reader.u64("base")?, term: reader.u64("term")? };
        if base.index != self.last_index() {
            *self = EvictedEntries::after(base);
        }
        while !reader.is_empty() {
            let last = reader.u64("index")?;
            let term = reader.u64("term")?;
            if last <= self.last_index() {
                return Err(Malformed("runs out of order"));
            }
            self.push_run(last, term, reader.u32("length")? as usize);
        }
        Ok(())
    }

    /// Forgets the entries up to `index`.
    pub fn drop_upto(&mut self, index: Index) {
        let index = index.min(self.last_index());
        let Some(term) = self.term_at(index) else { return };
        self.base = SnapshotMeta { index, term };
        while self.runs.pop_front_if(|run| run.last <= index).is_some() {}
    }

    /// The place of the run that holds `index`.
    fn run_of(&self, index: Index) -> Option<usize> {
        let is_here = index > self.base.index && index <= self.last_index();
        is_here.then(|| self.runs.partition_point(|run| run.last < index))
    }

    /// The term at `index`, if that is the base or an entry.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        Some(self.runs[self.run_of(index)?].term)
    }

    /// The last index with a term of at most `term`, or else the base's.
    pub fn last_with_term_at_most(&self, term: Term) -> Index {
        let older = self.runs.partition_point(|run| run.term <= term);
        older.checked_sub(1).map_or(self.base.index, |at| self.runs[at].last)
    }

    /// The length of the entries after `after` and up to `last`, as far as they are here.
    pub fn bytes_between(&self, after: Index, last: Index) -> u64 {
        let first = after.max(self.base.index) + 1;
        let last = last.min(self.last_index());
        match (self.run_of(first), self.run_of(last)) {
            (Some(from), Some(to)) if first <= last => self.runs[to].end() - self.runs[from].offset,
            _ => 0,
        }
    }

    /// The entries from `first` on for one read of about `bytes_max`, and their length. `None` if
    /// the first one is not here.
    pub fn stored_from(&self, first: Index, bytes_max: usize) -> Option<(StoredEntries, usize)> {
        let mut at = self.run_of(first)?;
        let EvictedRun { term, mut bytes, .. } = self.runs[at];
        while let Some(next) = self.runs.get(at + 1)
            && next.term == term
            && bytes + next.bytes <= bytes_max
        {
            bytes += next.bytes;
            at += 1;
        }
        Some((StoredEntries { first, last: self.runs[at].last, term }, bytes))
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Payload;

    use super::*;

    #[test]
    fn many_short_entries_take_few_runs_and_keep_their_terms() {
        let mut evicted = EvictedEntries::default();
        for index in 1..=100_000 {
            let entry = Entry { index, term: 1 + index / 60_000, payload: Payload::Noop };
            evicted.push(&entry, usize::MAX);
        }
        assert!(evicted.runs.len() < 30, "{} runs", evicted.runs.len());
        assert_eq!(evicted.bytes_between(0, Index::MAX), 100_000 * Entry::ENCODED_LEN_MIN as u64);
        evicted.drop_upto(10);
        let terms = [9, 10, 59_999, 60_000, 100_001].map(|index| evicted.term_at(index));
        assert_eq!(terms, [None, Some(1), Some(1), Some(2), None]);
        let lasts = [0, 1, 2].map(|term| evicted.last_with_term_at_most(term));
        assert_eq!(lasts, [10, 59_999, 100_000]);
        let (read, _) = evicted.stored_from(11, usize::MAX).unwrap();
        assert_eq!(read, StoredEntries { first: 11, last: 59_999, term: 1 });
        assert_eq!(evicted.stored_from(10, usize::MAX), None);
    }
}
