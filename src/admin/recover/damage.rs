//! `recover --drop-damaged`: reads the intact parts of a directory, and names the losses.

use std::ops::Range;
use std::sync::Arc;

use nodesync_base::types::{Database, Spill, counted_keys};
use nodesync_node::config::Config;
use nodesync_raft::wal::{
    DataDirError, FileDisk, Identity, SalvagedLog, Survey, WalError, read_despite_errors,
    snapshot_name,
};
use nodesync_storage::{FileSource, Losses, Snapshots, load_damaged};
use nodesync_store::Snapshot;
use nodesync_store::slot::{SLOTS, slot_of};

use crate::admin::Failure;
use crate::admin::survivor::Survivor;

/// Reads a directory whose identity or log is damaged. Also returns the rest of that log.
pub fn read_log(config: &Config) -> Result<Option<(Survivor, SalvagedLog)>, Failure> {
    let (dir, disk) = (&config.dir, Arc::new(FileDisk::new(&config.dir)));
    let node =
        Identity { cluster: config.cluster.clone(), members: config.members(), node: config.id };
    let survey = match Survey::of(dir) {
        Ok(None) | Err(DataDirError::Corrupt { .. }) => Survey::assuming(dir, &node)?,
        survey => survey?,
    };
    let Some(survey) = survey else { return Ok(None) };
    if let Err(error @ WalError::NewerFormat { .. }) = survey.log() {
        return Err(Failure::log(dir)(error));
    }
    // The log may have lost its record of the snapshot. Each one holds only committed entries.
    let snapshot = Snapshots::new(Arc::clone(&disk)).list()?.pop().unwrap_or_default();
    let (log, mut rest) = SalvagedLog::read(disk, survey.options, snapshot)?;
    let survivor = Survivor::new(dir, survey, log, std::mem::take(&mut rest.recovered))?;
    Ok(Some((survivor, rest)))
}

/// Loads the rest of a damaged snapshot. Also returns the slots whose keys may be wrong.
pub fn load_snapshot(
    survivor: &Survivor,
    files: &Arc<dyn FileSource>,
    spill: Arc<dyn Spill>,
) -> Result<(Snapshot, Vec<Range<u32>>), Failure> {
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
        return Ok((snapshot, Vec::new()));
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
    println!("Later writes that have read a lost key may have other results now.");
    Ok((snapshot, slots))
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

/// Lists the keys in these slots. An older record may have taken the place of a lost one.
pub fn list_suspects(state: &Snapshot, slots: &[Range<u32>]) {
    for record in state.records().filter(|record| record.has_value()) {
        let slot = slot_of(record.key()) as u32;
        let range = slots.get(slots.partition_point(|range| range.end <= slot));
        if range.is_some_and(|range| range.contains(&slot)) {
            println!("May be out of date: {}", record.shown_key());
        }
    }
}

/// Lists the keys whose values cannot be read, and drops them if the operator allows that.
pub fn drop_unreadable(snapshot: &mut Snapshot, is_allowed: bool) -> Result<(), Failure> {
    let damaged = snapshot.drop_unreadable();
    let label = if is_allowed { "Dropped" } else { "Damaged" };
    damaged.iter().for_each(|record| println!("{label}: {}", record.shown_key()));
    if damaged.is_empty() || is_allowed {
        return Ok(());
    }
    Err(Failure::data(format!(
        "{} cannot be read, and nothing was changed: use another survivor, or add --drop-damaged",
        counted_keys(damaged.len() as u64)
    )))
}
