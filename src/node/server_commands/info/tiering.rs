//! The figures of tiering and of the repair of damaged values. With tiering, *cold* values live
//! only on disk: a *demotion* drops a value from memory, and a *promotion* brings it back. INFO and
//! the live web page both take the figures from [`figures`], so the two always agree.

use std::sync::atomic::{AtomicU64, Ordering};

use nodesync_base::types::TieringMode;
use nodesync_raft::replica::Status;

use super::line;
use crate::state::shared::Shared;

/// Appends the section Tiering of INFO.
pub(super) fn section(shared: &Shared, status: &Status, out: &mut String) {
    for (name, value) in figures(shared, status) {
        line(out, name, value);
    }
    let counts = &shared.store.read_counts;
    let (hits, misses) = (count(&counts.hits), count(&counts.misses));
    let rate = if misses == 0 { 1.0 } else { hits as f64 / (hits + misses) as f64 };
    line(out, "tiering_hit_rate", format!("{rate:.4}"));
}

/// The sizes and the counters, by their names in INFO.
pub fn figures(shared: &Shared, status: &Status) -> Vec<(&'static str, u64)> {
    let (store, disk, repair) =
        (&shared.store, shared.files.snapshots().counters(), &shared.repair.counters);
    let residency = store.published.residency.counts();
    vec![
        ("tiering_enabled", (store.tiering.mode() != TieringMode::Off).into()),
        ("maxdisk", store.memory.disk_max()),
        ("maxdisk_used_bytes", store.data_bytes()),
        ("resident_bytes", store.value_cache().data_memory()),
        ("cold_bytes", residency.cold_bytes),
        ("cold_keys", residency.cold_keys),
        ("value_file_bytes", count(&disk.value_file_bytes)),
        ("cold_reads", count(&disk.reads)),
        ("cold_read_bytes", count(&disk.bytes)),
        ("cold_read_usec", count(&disk.micros)),
        ("cold_read_p50_usec", disk.percentile_micros(50)),
        ("cold_read_p99_usec", disk.percentile_micros(99)),
        ("blocking_cold_reads", count(&disk.blocking_reads)),
        ("demotions", count(&store.tiering.demotions)),
        ("promotions", count(&store.tiering.promotions)),
        ("damaged_blocks", count(&repair.damaged_blocks)),
        ("damaged_keys", count(&repair.damaged_keys)),
        ("repaired_keys", count(&repair.repaired_keys)),
        ("blocked_entry", store.damage.blocked().map_or(0, |blocked| blocked.index)),
        ("scrubbed_bytes", count(&repair.scrubbed_bytes)),
        ("scrub_passes", count(&repair.scrub_passes)),
        ("catch_up_sent_bytes", count(&repair.catch_up_sent_bytes)),
        ("tiering_write_waits", status.tiering_write_waits),
        ("tiering_hits", count(&store.read_counts.hits)),
        ("tiering_misses", count(&store.read_counts.misses)),
    ]
}

fn count(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}
