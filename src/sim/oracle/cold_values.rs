//! The promises about cold values: only time shows where a value lives, and damage is healed.

use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::Record;
use nodesync_store::Store;

use crate::features::Feature;
use crate::journal::Checked;
use crate::plan::Plan;
use crate::state::node::SimNode;

/// The promise that each failed read of a sound disk breaks.
const STAYS_READABLE: &str = "a cold value stays readable";

/// The length of the values of a bulk load.
pub const BULK_VALUE_LEN: u64 = 3_000;

/// The writes of one pipeline of a bulk load.
pub const BULK_PIPELINE_LEN: usize = 8;

/// A writer has stopped at an entry, which only a fault of its disk excuses.
pub fn check_blocked(node: &SimNode) -> Checked {
    let blocked = node.process.as_ref().and_then(|it| it.writer.blocked().cloned());

    // A promise not to apply the entry outlives the damage, which a restart may have removed.
    let stopped = node.process.as_ref().zip(blocked.as_ref());
    let has_promised = stopped.is_some_and(|(process, blocked)| {
        process.writer.store().damage.promise_for(blocked.index).is_some()
    });
    if node.is_sound() && !has_promised {
        return Err((STAYS_READABLE, format!("{node}: {blocked:?}")));
    }
    Ok(())
}

/// No read has failed on a sound disk.
pub fn check_failed_reads(node: &SimNode, plan: &Plan) -> Checked {
    if plan.has(Feature::Tiering)
        && node.is_sound()
        && let Some(failure) = node.disk.snapshots().take_failures().first()
    {
        return Err((STAYS_READABLE, format!("{node}: {failure}")));
    }
    Ok(())
}

/// No thread has read the disk while others waited for it.
pub fn check_blocking_reads(nodes: &[SimNode]) -> Checked {
    let count = |node: &SimNode| node.disk.snapshots().counters().blocking_reads.load(Relaxed);
    if let Some(node) = nodes.iter().find(|node| count(node) > 0) {
        return Err(("a cold read delays only its client", format!("{node}")));
    }
    Ok(())
}

/// Each store has counted its cold keys and bytes rightly.
pub fn check_residency(nodes: &[SimNode]) -> Checked {
    for node in nodes {
        let Some(process) = &node.process else { continue };
        let store = process.writer.store();
        let records = store.slots.base_records();
        let counted = store.published.residency.counts();
        let sum = |of: fn(&Record) -> usize| records.iter().map(of).sum::<usize>() as u64;
        let found =
            [sum(|it| it.is_cold().into()), sum(Record::cold_bytes), sum(Record::stub_bytes)];
        if found != [counted.cold_keys, counted.cold_bytes, counted.stub_bytes] {
            let how = format!("{node}: {counted:?}, but the records have {found:?}");
            return Err(("a store knows its cold bytes", how));
        }
    }
    Ok(())
}

/// After each entry of a bulk load.
pub fn check_resident_bytes(node: &SimNode) -> Checked {
    let SimNode { tier, process: Some(process), .. } = node else { return Ok(()) };
    if tier.disk_max == 0 {
        return Ok(());
    }
    // The apply thread waits only between entries, and one may hold a whole pipeline.
    let store = process.writer.store();
    let resident = store.value_cache().data_memory();
    let bytes_max = tier.memory_max / 16 * 15 + BULK_PIPELINE_LEN as u64 * BULK_VALUE_LEN;
    // The documents of an index that has fitted may stay up to the hard limit.
    if resident > bytes_max && resident - bytes_max > store.indexes().document_bytes() {
        let how = format!("{node}: {resident} bytes with {tier:?}");
        return Err(("resident values stay within maxmemory", how));
    }
    Ok(())
}

/// True if each node applies entries, and neither its snapshot nor its store needs a bad block.
pub fn are_healed(nodes: &[SimNode]) -> bool {
    nodes.iter().filter(|node| !node.is_sound() && !node.is_out).all(|node| {
        let Some(process) = &node.process else { return false };
        let damaged = node.disk.files.damaged_files();
        let snapshot_is_damaged = || {
            let pinned = node.disk.snapshots().pin(node.disk.synced.snapshot);
            pinned.is_ok_and(|it| it.files().iter().any(|file| damaged.contains(&file.name)))
        };
        // Last, because a failed read tells repair what the scrubber should find by itself.
        let store_is_damaged = || has_damaged_block(&process.writer.store());
        process.writer.blocked().is_none()
            && (damaged.is_empty() || !snapshot_is_damaged() && !store_is_damaged())
    })
}

fn has_damaged_block(store: &Store) -> bool {
    let mut has_failed = false;
    for record in
        store.slots.occupied().flat_map(|slot| store.slots.sorted_slot(slot, &mut Record::is_cold))
    {
        record.cold_blocks(&mut |block| has_failed |= block.read().is_err());
    }
    has_failed
}

/// The promise that [`are_healed`] comes true in calm.
pub const IS_HEALED: &str = "damaged values are healed";
