//! Decides whether a build may go on at a node with `maxdisk`.
//!
//! Indexed documents stay resident, but admission has counted the cold ones as on disk. So no
//! refusal of a write has kept memory for them, and the build itself must stop.
//!
//! | the index | fails beyond | because |
//! |---|---|---|
//! | is new, or has failed | the mark at which the node is full | all writes would get OOM |
//! | has been complete in the group | the hard limit | its last writes may have passed that mark |
//! | has an unknown past | a quarter above `maxmemory` | an older release may have served it |
//!
//! A member cannot tell these apart by the data. So the leader records in the catalog whether an
//! index has fitted (`fit_report.rs`), and snapshots and backups carry that record.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use nodesync_base::types::Rules;
use nodesync_search::Definition;

/// The memory that is left for all indexes and their documents, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BuildLimits {
    /// Beyond this the node is full. `None` if it is full even without any index.
    pub writable: Option<u64>,
    /// Beyond this the node is a quarter above `maxmemory`. A small node's hard limit is higher.
    pub tolerated: u64,
    /// Beyond this the node exceeds its hard limit.
    pub hard: u64,
    /// True if the node frees memory by eviction when it is full.
    pub evicts: bool,
}

/// What a node knows of an index's past. Builds go on in the reverse order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FitHistory {
    /// It is new, or has failed so far.
    NeverFitted,
    /// It has come with a backup or with the data of an old release, and has no record.
    Unknown,
    /// It has been complete at this node, or at a leader of this group.
    Fitted,
}

impl FitHistory {
    /// The past of an index that has come with a snapshot of this level, and has no record or file.
    pub(super) fn of_snapshot(rules: Rules) -> FitHistory {
        // From that level on it would have one of them, if it had fitted near the limit. So it has
        // failed or was unfinished, and must not fill the node now. A restored snapshot has the
        // first level, whichever release has written its backup.
        if rules.limits_index_builds { FitHistory::NeverFitted } else { FitHistory::Unknown }
    }
}

/// The figures of one index.
#[derive(Clone, Debug)]
pub(super) struct IndexSize {
    pub definition: Arc<Definition>,
    /// Its memory without the documents.
    pub index_bytes: u64,
    /// The memory of its documents that could otherwise go cold.
    pub pinned_bytes: u64,
    /// The memory of the documents that were cold when its build began, as far as that is known.
    pub surveyed_bytes: u64,
    pub is_building: bool,
    pub history: FitHistory,
}

/// The next step of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BuildVerdict {
    Proceed,
    /// It adds no document for now.
    Wait,
    Fail,
}

impl BuildLimits {
    /// The memory for all indexes, beyond which the build of one with this history fails.
    pub(super) fn limit_for(&self, history: FitHistory) -> u64 {
        let Some(writable) = self.writable.filter(|_| !self.evicts) else { return self.hard };
        match history {
            FitHistory::NeverFitted => writable,
            FitHistory::Unknown => self.tolerated,
            FitHistory::Fitted => self.hard,
        }
    }

    /// Judges the build of `own`, which is one of `all`.
    pub(super) fn judge(&self, own: &IndexSize, all: &[IndexSize]) -> BuildVerdict {
        let (used, limit) = (used_bytes(all), self.limit_for(own.history));
        // Also in a cache, which would otherwise lose most of its keys.
        if own.surveyed_bytes > limit {
            return BuildVerdict::Fail;
        }
        // A full cache refuses no write. The index gets its memory from the evicted keys.
        if self.evicts {
            return if used > self.hard { BuildVerdict::Wait } else { BuildVerdict::Proceed };
        }
        let mut builds = all.iter().filter(|it| it.is_building);
        // After a start, an index that has failed must not take the memory of one that has worked.
        if builds.clone().any(|it| it.history > own.history) {
            return BuildVerdict::Wait;
        }
        if used <= limit {
            return BuildVerdict::Proceed;
        }
        // Of several builds the largest gives way first.
        if builds.any(|it| it.history == own.history && it.footprint() > own.footprint()) {
            BuildVerdict::Proceed
        } else {
            BuildVerdict::Fail
        }
    }
}

impl IndexSize {
    fn footprint(&self) -> u64 {
        self.index_bytes + self.pinned_bytes.max(self.surveyed_bytes)
    }
}

/// The memory of these indexes with their documents.
pub(super) fn used_bytes(all: &[IndexSize]) -> u64 {
    all.iter().map(|it| it.index_bytes).sum::<u64>() + pinned_bytes(all)
}

/// The least memory that these indexes keep from going cold. A document that counted twice would
/// fail an index that fits.
fn pinned_bytes(all: &[IndexSize]) -> u64 {
    let mut by_size = Vec::from_iter(all);
    by_size.sort_by_key(|it| Reverse(it.pinned_bytes));
    // The prefixes of the counted indexes. None begins with another one of its type, so a further
    // prefix can only overlap with its two neighbours.
    let mut counted: BTreeSet<(u8, &[u8])> = BTreeSet::new();
    let mut bytes = 0;
    for IndexSize { definition, pinned_bytes, .. } in by_size {
        let source = definition.source as u8;
        let prefixes = definition.distinct_prefixes();
        let overlaps = |prefix: &[u8]| {
            let before = counted.range(..(source, prefix)).next_back();
            let after = counted.range((source, prefix)..).next();
            before.is_some_and(|it| it.0 == source && prefix.starts_with(it.1))
                || after.is_some_and(|it| it.0 == source && it.1.starts_with(prefix))
        };
        if !prefixes.iter().any(|prefix| overlaps(prefix)) {
            counted.extend(prefixes.into_iter().map(|prefix| (source, &prefix[..])));
            bytes += pinned_bytes;
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_that_two_indexes_may_share_count_once() {
        let size = |(keys, pinned_bytes): (&str, u64)| {
            let line = format!("i {keys} SCHEMA f TAG");
            let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
            IndexSize {
                definition: Arc::new(Definition::parse(&words).unwrap()),
                index_bytes: 0,
                pinned_bytes,
                surveyed_bytes: 0,
                is_building: false,
                history: FitHistory::Unknown,
            }
        };
        let sizes = [
            ("PREFIX 3 ab abc x", 64),
            ("PREFIX 1 a", 32),
            ("PREFIX 2 q abd", 16),
            ("PREFIX 1 x", 8),
            ("PREFIX 1 ac", 4),
            ("PREFIX 1 q", 2),
            ("ON JSON PREFIX 1 ab", 1),
        ];
        assert_eq!(used_bytes(&sizes.map(size)), 64 + 4 + 2 + 1);
    }
}
