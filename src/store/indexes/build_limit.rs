//! Decides whether a build may go on at a node with `maxdisk`.
//!
//! Indexed documents stay resident, but admission has counted the cold ones as on disk. So no
//! refusal of a write has kept memory for them, and the build itself must stop.
//!
//! | the index | fails beyond | because |
//! |---|---|---|
//! | is new at this node | the mark at which the node is full | all writes would get OOM |
//! | has been complete here | the hard limit | its last writes may have ended above that mark |
//!
//! A start cannot tell the two apart by the data. But only a complete index gets a file in the
//! cache, so the file decides.

use std::cmp::Reverse;
use std::sync::Arc;

use nodesync_search::Definition;

/// The memory that is left for all indexes and their documents, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BuildLimits {
    /// Beyond this the node is full. `None` if it is full even without any index.
    pub writable: Option<u64>,
    /// Beyond this the node exceeds its hard limit.
    pub hard: u64,
    /// True if the node frees memory by eviction when it is full.
    pub evicts: bool,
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
    /// True if it has been complete at this node.
    pub has_fitted: bool,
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
    /// Judges the build of `own`, which is one of `all`.
    pub(super) fn judge(&self, own: &IndexSize, all: &[IndexSize]) -> BuildVerdict {
        let used = all.iter().map(|it| it.index_bytes).sum::<u64>() + pinned_bytes(all);
        let limit = self.writable.filter(|_| !own.has_fitted && !self.evicts).unwrap_or(self.hard);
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
        if !own.has_fitted && builds.clone().any(|it| it.has_fitted) {
            return BuildVerdict::Wait;
        }
        if used <= limit {
            return BuildVerdict::Proceed;
        }
        // Of several builds the largest gives way first.
        if builds.any(|it| it.has_fitted == own.has_fitted && it.footprint() > own.footprint()) {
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

    fn may_share_documents(&self, other: &IndexSize) -> bool {
        let (own, other) = (&self.definition, &other.definition);
        let covers_any = |one: &Definition, other: &Definition| {
            other.prefixes.iter().any(|prefix| one.covers(prefix))
        };
        own.source == other.source && (covers_any(own, other) || covers_any(other, own))
    }
}

/// The least memory that these indexes keep from going cold. A document that counted twice would
/// fail an index that fits.
fn pinned_bytes(all: &[IndexSize]) -> u64 {
    let mut by_size = Vec::from_iter(all);
    by_size.sort_by_key(|it| Reverse(it.pinned_bytes));
    let mut disjoint: Vec<&IndexSize> = Vec::new();
    for index in by_size {
        if !disjoint.iter().any(|it| it.may_share_documents(index)) {
            disjoint.push(index);
        }
    }
    disjoint.iter().map(|it| it.pinned_bytes).sum()
}
