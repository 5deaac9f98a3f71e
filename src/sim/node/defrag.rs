//! Active defragmentation, with the real schedule and the real walk: `node/workers/defrag.rs` does
//! the same on two threads.
//!
//! Addresses differ between two runs of a seed, so they must decide nothing. Here the heap always
//! looks fragmented, and every allocation moves.

use std::time::Duration;

use nodesync_base::types::{Record, UnixTime, Version};
use nodesync_base::values::{Allocation, Placement};
use nodesync_store::{DefragCounts, DefragCursor, DefragStep, HeapUse, Store};

use super::handle::Node;

/// The steps at one heartbeat. A walk takes several heartbeats, with entries between them.
const STEPS_PER_HEARTBEAT: usize = 8;

const FRAGMENTED: HeapUse = HeapUse { resident: 1 << 30, limit: 1 << 30, used: 0, data: 0 };

struct MoveAll;

impl Placement for MoveAll {
    fn should_move(&mut self, _: Allocation) -> bool {
        true
    }

    fn note_move(&mut self, _: Allocation, _: Allocation) {}
}

/// What a move must keep of a record. The digests and snapshots of the nodes compare its value.
#[derive(Debug, PartialEq, Eq)]
struct Kept {
    key: Vec<u8>,
    version: Version,
    expiry: Option<UnixTime>,
    last_access: UnixTime,
    resident_weight: usize,
}

/// It holds no record, because a shared one would not move.
fn kept_in(store: &Store, slot: usize) -> Vec<Kept> {
    let kept = |record: Record| Kept {
        key: record.key().to_vec(),
        version: record.version(),
        expiry: record.deadline(),
        last_access: record.last_access(),
        resident_weight: record.resident_weight(),
    };
    store.slots.sorted_slot(slot, &mut |_| true).into_iter().map(kept).collect()
}

impl Node<'_> {
    /// Begins a cycle if one is due, and takes some of its steps.
    pub fn defragment(&mut self) {
        let (now, id) = (self.local(), self.machine.id);
        let Some(process) = &mut self.machine.process else { return };
        let store = process.writer.store();
        if process.defrag_cursor.is_none()
            && process.defrag_schedule.begin_if_due(now, FRAGMENTED, store.applied())
        {
            process.defrag_cursor = Some(DefragCursor::default());
        }
        let mut counts = DefragCounts::default();
        for _ in 0..STEPS_PER_HEARTBEAT {
            let Some(cursor) = &mut process.defrag_cursor else { break };
            let slot = cursor.next_slot(&store.slots);
            let kept = || slot.map(|slot| kept_in(&store, slot));
            let before = kept();
            let mut step = process.writer.defrag_step(cursor, &mut MoveAll, &mut counts);
            // Where a step ends within a slot depends on the order of a hash table.
            while step == DefragStep::Advanced
                && slot.is_some_and(|slot| cursor.next_slot(&store.slots) == Some(slot))
            {
                step = process.writer.defrag_step(cursor, &mut MoveAll, &mut counts);
            }
            match step {
                DefragStep::Advanced | DefragStep::Busy => {}
                DefragStep::Shared => cursor.skip_slot(),
                DefragStep::Ended => {
                    process.defrag_schedule.end_cycle(now, Duration::ZERO, false);
                    process.defrag_cursor = None;
                }
            }
            let after = kept();
            if after != before {
                let how = format!("#{id}: {before:?} became {after:?}");
                self.journal.check(Err(("defragmentation changes no record", how)));
            }
        }
        self.coverage.defragmented_keys += counts.key_hits;
        let has_documents = store.indexes().document_bytes() > 0;
        self.coverage.defragmented_beside_indexes += u64::from(has_documents && counts.hits > 0);
        self.threads().wake_search();
    }
}
