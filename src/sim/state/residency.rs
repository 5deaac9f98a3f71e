//! The settings by which a node keeps its values, and its apply thread's part in tiering.

use std::collections::VecDeque;
use std::fmt;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Index, Record, TierMemory, TieringMode};
use nodesync_persistence::Tiering;
use nodesync_persistence::testing::cold::ALL_VALUES;
use nodesync_service::BlockedApplyQueue;
use nodesync_store::{LookAhead, ResidencyPolicy};

/// A `maxdisk` that no run reaches.
const AMPLE_DISK: u64 = 1 << 30;

/// The tiering settings of a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct TierSettings {
    pub mode: TieringMode,
    /// The memory within which the policy keeps the values; 0 for no bound.
    pub memory_max: u64,
    /// `maxdisk`. With 0 the node has the limits of one without tiering, and no write waits.
    pub disk_max: u64,
    /// Of four entries, the number whose values are spilled at once. Most keys of a run are so busy
    /// that no snapshot would find them unchanged.
    pub spill_share: u64,
}

impl TierSettings {
    /// Any settings for a cluster whose data has this bound; 0 for none.
    pub fn draw(rng: &mut Rng, data_max: u64) -> TierSettings {
        let memory_max = 16_000 << rng.below(3);
        let spill_share = rng.below(5);
        let cache = TierSettings { mode: TieringMode::On, memory_max, disk_max: 0, spill_share };
        match rng.below(6) {
            0 => TierSettings::default(),
            1 => cache,
            2 | 3 if data_max > 0 => TierSettings { disk_max: data_max, ..cache },
            2 | 3 => TierSettings { disk_max: AMPLE_DISK, ..cache },
            _ => TierSettings { mode: TieringMode::Always, ..cache.unbounded() },
        }
    }

    /// These settings after an operator has lifted both limits.
    pub fn unbounded(self) -> TierSettings {
        TierSettings { memory_max: 0, disk_max: 0, ..self }
    }

    /// The settings for the node's snapshots.
    pub fn of_files(self) -> Option<Tiering> {
        let resident_bytes = TierMemory::write_buffer(self.memory_max);
        (self.mode != TieringMode::Off).then_some(Tiering { resident_bytes, ..ALL_VALUES })
    }
}

/// The state that an apply thread keeps for cold values.
#[derive(Default)]
pub struct ColdWork {
    pub policy: ResidencyPolicy,
    pub look_ahead: LookAhead,
    pub held: BlockedApplyQueue,
    /// The stubs of each snapshot that has ended, until they are adopted. `None` for a failed one.
    pub ended: VecDeque<Option<Vec<Record>>>,
    /// True while the thread waits for a snapshot, because the write buffer is full.
    pub is_waiting: bool,
    /// Until this time it takes no snapshot that the policy merely advises.
    pub advised_at: Now,
    /// The time of the next look for garbage, …
    pub collect_at: Now,
    /// … and the log's snapshot at the latest one.
    pub tidied: Index,
}

impl fmt::Debug for ColdWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ColdWork").field("is_waiting", &self.is_waiting).finish_non_exhaustive()
    }
}
