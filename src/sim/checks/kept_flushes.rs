//! The promises about the state before a flush, checked in calm: it outlasts snapshots and a power
//! cut at any moment, and it gives way while the disk still takes writes.

use std::error::Error;
use std::io::Cursor;
use std::time::Duration;

use nodesync_persistence::archive::flushed::FlushFile;
use nodesync_persistence::archive::history::EntryFile;
use nodesync_raft::replica::Input;
use nodesync_raft::wal::Disk;
use nodesync_store::Writer;

use crate::features::Feature;
use crate::stage::{RECOVERY_MAX, Stage};

/// After this time a node has its commit index on its disk, and has looked at its space.
const SETTLING: Duration = Duration::from_millis(1_500);

/// Flushes a database of its own, and finds its keys in the leader's directory.
pub(super) fn undo_a_flush<S: Stage>(stage: &mut S) {
    if !stage.plan().has(Feature::KeptFlushes) || !stage.oracle().members().level().rules().has_undo
    {
        return;
    }
    stage.wait_for_idle_logs();
    let node = stage.nodes().len() - 1;
    let client = stage.new_client(node);
    let is_done = |stage: &mut S, line: &str| {
        let replies = stage.pipeline(client, &["SELECT 12".into(), line.into()]);
        !stage.has_failed() && replies.iter().all(Result::is_ok)
    };
    let has_first = is_done(stage, "SET in-snapshot 1");
    snapshot_all(stage, node);
    let threads = stage.threads(node);
    let Some((kept, _)) = threads.kept_flushes() else { return };
    // Earlier flushes would compete with this one.
    kept.set_keep_seconds(0);
    kept.set_keep_seconds(u64::MAX);
    stage.threads(node).trim_flushes();
    if !(has_first && is_done(stage, "SET in-log 1") && is_done(stage, "FLUSHDB")) {
        return;
    }
    cut_power_during_a_snapshot(stage, node);
    stage.coverage().exercise(Feature::KeptFlushes);
    if let Err(error) = replay_flush(stage, node) {
        return stage.fail("the state before a flush is kept", error.to_string());
    }
    measure_at_once(stage, node);
    let files = stage.nodes()[node].disk.files.clone();
    files.set_capacity(Some(files.used_bytes() + 8 * stage.plan().segment_bytes));
    measure_at_once(stage, node);
    stage.threads(node).trim_flushes();
    files.set_capacity(None);
    measure_at_once(stage, node);
    if let Some(file) = flush_file(stage, node) {
        stage.fail("a kept state gives way before the disk is full", file.to_string());
    }
}

fn measure_at_once(stage: &mut impl Stage, node: usize) {
    if let Some(storage) = stage.machines()[node].storage() {
        storage.measure_at = None;
    }
    stage.node(node).measure_space();
}

fn cut_power_during_a_snapshot(stage: &mut impl Stage, node: usize) {
    stage.pass(SETTLING);
    stage.node(node).step(vec![Input::TakeSnapshot]);
    let micros = stage.below(2 * (stage.plan().snapshot_micros + stage.plan().sync_micros));
    stage.pass(Duration::from_micros(micros));
    stage.node(node).cut_power();
    stage.node(node).start();
    stage.wait_for_idle_logs();
    snapshot_all(stage, node);
}

/// Runs until a node's log relies on a snapshot of all that is committed now.
fn snapshot_all(stage: &mut impl Stage, node: usize) {
    let index = stage.oracle().commits();
    let limit = stage.now() + RECOVERY_MAX;
    while !stage.has_failed()
        && stage.now() < limit
        && stage.nodes()[node].disk.synced.snapshot.index < index
    {
        stage.node(node).step(vec![Input::TakeSnapshot]);
        stage.pass(Duration::from_millis(50));
    }
    stage.nodes()[node].disk.remove_older_snapshots();
}

fn flush_file(stage: &impl Stage, node: usize) -> Option<FlushFile> {
    stage.nodes()[node].disk.files.list().ok()?.iter().find_map(|it| FlushFile::parse(&it.0))
}

/// Fails unless the kept files lead to a flush of both keys, which names its user.
fn replay_flush(stage: &impl Stage, node: usize) -> Result<(), Box<dyn Error>> {
    let files = &stage.nodes()[node].disk.files;
    let mut writer = Writer::new();
    let file = flush_file(stage, node).ok_or("no file has its entries")?;
    drop(writer.restore(nodesync_persistence::load(files.clone(), file.base)?));
    let mut entries = EntryFile::new(Cursor::new(files.read(&file.to_string())?));
    while writer.applied().index < file.last {
        for entry in entries.read(writer.applied().index + 1)? {
            writer.apply(&entry, false)?;
        }
    }
    match writer.mass_deletions() {
        [flush] if flush.keys == 2 && flush.by.as_deref() == Some("default") => Ok(()),
        other => Err(format!("{file} ends with {other:?}").into()),
    }
}
