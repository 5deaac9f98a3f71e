//! The results of recent searches in the blocks of one value file.
//!
//! LREM and LINSERT search a cold list on a reader first. Blocks never change, so the apply thread
//! can then skip those without a match, whatever has happened to the list meanwhile.

use std::ops::Range;

use sha2::{Digest, Sha256};

/// A file forgets its oldest search beyond this many, …
const SEARCHES_MAX: usize = 256;

/// … or if they have more runs than this together.
const RUNS_MAX: usize = 4 << 10;

/// Stands for an element. A collision would let replicas differ, so the hash is cryptographic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElementHash([u8; 32]);

impl ElementHash {
    pub fn of(element: &[u8]) -> ElementHash {
        ElementHash(Sha256::digest(element).into())
    }
}

/// Adjacent blocks that each have this many matches.
struct BlockRun {
    bytes: Range<u64>,
    count: usize,
}

/// The searches, the oldest first. The runs of each ascend.
#[derive(Default)]
pub struct MatchCounts(Vec<(ElementHash, Vec<BlockRun>)>);

impl MatchCounts {
    /// The number of matches in the block at this offset, if it is known.
    pub fn get(&self, element: ElementHash, offset: u64) -> Option<usize> {
        let runs = &self.0[self.position(element)?].1;
        let run = runs.get(runs.partition_point(|run| run.bytes.end <= offset))?;
        run.bytes.contains(&offset).then_some(run.count)
    }

    /// Notes the number of matches in the block with these bytes.
    pub fn insert(&mut self, element: ElementHash, bytes: Range<u64>, count: usize) {
        if self.get(element, bytes.start).is_some() {
            return;
        }
        let search = self.position(element).unwrap_or_else(|| self.begin(element));
        let runs = &mut self.0[search].1;
        let at = runs.partition_point(|run| run.bytes.end <= bytes.start);
        runs.insert(at, BlockRun { bytes, count });
        for left in [at, at.saturating_sub(1)] {
            if let [run, next, ..] = &mut runs[left..]
                && (run.bytes.end, run.count) == (next.bytes.start, next.count)
            {
                run.bytes.end = next.bytes.end;
                runs.remove(left + 1);
            }
        }
    }

    fn position(&self, element: ElementHash) -> Option<usize> {
        self.0.iter().rposition(|(known, _)| *known == element)
    }

    /// Adds a search, and returns its position.
    fn begin(&mut self, element: ElementHash) -> usize {
        let mut runs: usize = self.0.iter().map(|(_, runs)| runs.len()).sum();
        while self.0.len() >= SEARCHES_MAX || runs > RUNS_MAX {
            runs -= self.0.remove(0).1.len();
        }
        self.0.push((element, Vec::new()));
        self.0.len() - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_neighbours_join_and_old_searches_go() {
        let (mut counts, element) = (MatchCounts::default(), ElementHash::of(b"a"));
        for (block, count) in [(2, 0), (0, 0), (5, 7), (1, 0), (4, 0), (1, 0)] {
            counts.insert(element, block * 10..block * 10 + 10, count);
        }
        let known = [0, 10, 20, 30, 40, 50, 60].map(|offset| counts.get(element, offset));
        assert_eq!(known, [Some(0), Some(0), Some(0), None, Some(0), Some(7), None]);
        assert_eq!((counts.0[0].1.len(), counts.get(ElementHash::of(b"b"), 0)), (3, None));
        for other in 0..SEARCHES_MAX {
            counts.insert(ElementHash::of(&other.to_le_bytes()), 0..10, 1);
        }
        assert_eq!((counts.0.len(), counts.get(element, 0)), (SEARCHES_MAX, None));
    }
}
