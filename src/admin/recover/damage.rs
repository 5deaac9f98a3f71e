//! `recover --drop-damaged`: reads the intact parts of a directory, and names the losses.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use nodesync_base::types::{Database, Spill, counted_keys};
use nodesync_node::config::Config;
use nodesync_persistence::{FileSource, Losses, load_damaged};
use nodesync_raft::wal::{
    DataDirError, FileDisk, Identity, SalvagedLog, Survey, read_despite_errors, snapshot_name,
};
use nodesync_store::Snapshot;
use nodesync_store::slot::{SLOTS, slot_of};

use crate::admin::Failure;
use crate::admin::survivor::Survivor;

/// Reads a directory whose identity or log is damaged. Also returns the rest of that log.
pub fn read_log(config: &Config) -> Result<Option<(Survivor, SalvagedLog)>, Failure> {
    let dir = &config.dir;
    let node =
        Identity { cluster: config.cluster.clone(), members: config.members(), node: config.id };
    let survey = match Survey::of(dir) {
        Ok(None) | Err(DataDirError::Corrupt { .. }) => Survey::assuming(dir, &node)?,
        survey => survey?,
    };

    survey.map(|survey| Survivor::salvage(dir, survey)).transpose()
}

/// Loads the rest of a damaged snapshot.
pub fn load_snapshot(
    survivor: &Survivor,
    files: &Arc<dyn FileSource>,
    spill: Arc<dyn Spill>,
    suspects: &mut Suspects,
) -> Result<Snapshot, Failure> {
    let (dir, meta) = (&survivor.dir, survivor.recovered.snapshot);
    let root = read_despite_errors(&FileDisk::new(dir), &snapshot_name(meta));
    let loaded = root
        .map_err(Failure::history)
        .and_then(|root| load_damaged(files, meta, &root, spill).map_err(Failure::stored(dir)));
    let remedy = "Nothing was changed: use another member's directory, or restore a backup";
    let (snapshot, losses) =
        loaded.map_err(|it| Failure { text: format!("{}. {remedy}", it.text), ..it })?;
    let Some(Losses { slots, keys, keys_before, lacks_tail }) = losses else {
        println!("The snapshot is whole again: its checksums have located the flipped bits.");
        return Ok(snapshot);
    };
    let before = keys_before.map_or("an unknown number".into(), |count| count.to_string());
    println!("The snapshot keeps {} of {before}.", counted_keys(snapshot.stats().keys));
    keys.iter().for_each(|key| println!("Dropped: {}", Database::shown_key(key)));
    let slots = merged(slots);
    for range in &slots {
        let shown =
            |slot| format!("slot {} of database {}", slot % SLOTS as u32, slot / SLOTS as u32);
        let end = if range.end == u32::MAX { "the end".into() } else { shown(range.end - 1) };
        println!("Keys are LOST from {} to {end}.", shown(range.start));
    }
    if lacks_tail {
        println!("Its end is lost. If it was one group of several, it is a separate cluster now.");
    }
    *suspects = Suspects { slots, keys: keys.into_iter().collect() };
    Ok(snapshot)
}

/// The same slots in ascending ranges that do not overlap.
fn merged(mut slots: Vec<Range<u32>>) -> Vec<Range<u32>> {
    slots.sort_by_key(|range| range.start);
    slots.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    slots
}

/// The keys that the snapshot has lost. Any may be back, by an older record or by a later edit.
#[derive(Default)]
pub struct Suspects {
    /// In ascending order.
    slots: Vec<Range<u32>>,
    pub keys: HashSet<Vec<u8>>,
}

impl Suspects {
    /// Lists those that exist in the final `state`.
    pub fn list(&self, state: &Snapshot) {
        if self.slots.is_empty() && self.keys.is_empty() {
            return;
        }
        for record in state.records().filter(|record| record.has_value()) {
            let slot = slot_of(record.key()) as u32;
            let range = self.slots.get(self.slots.partition_point(|range| range.end <= slot));
            if range.is_some_and(|range| range.contains(&slot)) || self.keys.contains(record.key())
            {
                println!("May be out of date or incomplete: {}", record.shown_key());
            }
        }
        println!("Later writes that have read a lost key may have other results now.");
    }
}

/// Lists the keys whose values cannot be read, and drops them if the operator allows that.
pub fn drop_unreadable(snapshot: &mut Snapshot, is_allowed: bool) -> Result<Vec<Vec<u8>>, Failure> {
    let damaged = snapshot.drop_unreadable();
    let label = if is_allowed { "Dropped" } else { "Damaged" };
    damaged.iter().for_each(|record| println!("{label}: {}", record.shown_key()));
    if damaged.is_empty() || is_allowed {
        return Ok(damaged.iter().map(|record| record.key().to_vec()).collect());
    }
    Err(Failure::data(format!(
        "{} cannot be read, and nothing was changed: use another survivor, or add --drop-damaged",
        counted_keys(damaged.len() as u64)
    )))
}
