//! The promises about the state before a flush, checked in calm: it outlasts snapshots and a power
//! cut at any moment, and it gives way while the disk still takes writes.

use std::error::Error;
use std::io::Cursor;
use std::time::Duration;

use nodesync_raft::replica::Input;
use nodesync_raft::wal::Disk;
use nodesync_storage::archive::flushed::FlushFile;
use nodesync_storage::archive::history::EntryFile;
use nodesync_store::Writer;

use super::ending::RECOVERY_MAX;
use crate::features::Feature;
use crate::state::Death;
use crate::world::World;

/// After this time a node has its commit index on its disk, and has looked at its space.
const SETTLING: Duration = Duration::from_millis(1_500);

impl World {
    /// Flushes a database of its own, and finds its keys in the leader's directory.
    pub fn undo_a_flush(&mut self) {
        if !self.plan.has(Feature::KeptFlushes) || !self.oracle.members().level().rules().has_undo {
            return;
        }
        self.wait_for_idle_logs();
        let node = self.nodes.len() - 1;
        let client = self.add_reader(node);
        let is_done = |world: &mut World, line: &str| {
            let replies = world.pipeline(client, &["SELECT 12".into(), line.into()]);
            !world.has_failed() && replies.iter().all(Result::is_ok)
        };
        let has_first = is_done(self, "SET in-snapshot 1");
        self.snapshot_all(node);
        let Some((kept, _)) = self.kept_flushes(node) else { return };
        // Earlier flushes would compete with this one.
        kept.set_keep_seconds(0);
        kept.set_keep_seconds(u64::MAX);
        self.trim_flushes(node);
        if !(has_first && is_done(self, "SET in-log 1") && is_done(self, "FLUSHDB")) {
            return;
        }
        self.cut_power_during_a_snapshot(node);
        self.coverage.exercise(Feature::KeptFlushes);
        if let Err(error) = self.replay_flush(node) {
            return self.fail("the state before a flush is kept", error.to_string());
        }
        self.measure_at_once(node);
        let files = self.nodes[node].disk.files.clone();
        files.set_capacity(Some(files.used_bytes() + 8 * self.plan.segment_bytes));
        self.measure_at_once(node);
        self.trim_flushes(node);
        files.set_capacity(None);
        self.measure_at_once(node);
        if let Some(file) = self.flush_file(node) {
            self.fail("a kept state gives way before the disk is full", file.to_string());
        }
    }

    fn measure_at_once(&mut self, node: usize) {
        if let Some(storage) = self.storage(node) {
            storage.measure_at = None;
        }
        self.measure_space(node);
    }

    fn cut_power_during_a_snapshot(&mut self, node: usize) {
        self.pass(SETTLING);
        self.step(node, vec![Input::TakeSnapshot]);
        let micros = self.rng.below(2 * (self.plan.snapshot_micros + self.plan.sync_micros));
        self.pass(Duration::from_micros(micros));
        self.die(node, Death::PowerCut);
        self.note_loss(node, false);
        self.start(node);
        self.wait_for_idle_logs();
        self.snapshot_all(node);
    }

    /// Runs until a node's log relies on a snapshot of all that is committed now.
    fn snapshot_all(&mut self, node: usize) {
        let index = self.oracle.commits();
        let limit = self.scheduler.now() + RECOVERY_MAX;
        while !self.has_failed()
            && self.scheduler.now() < limit
            && self.nodes[node].disk.synced.snapshot.index < index
        {
            self.step(node, vec![Input::TakeSnapshot]);
            self.pass(Duration::from_millis(50));
        }
        self.nodes[node].disk.remove_older_snapshots();
    }

    fn flush_file(&self, node: usize) -> Option<FlushFile> {
        self.nodes[node].disk.files.list().ok()?.iter().find_map(|it| FlushFile::parse(&it.0))
    }

    /// Fails unless the kept files lead to a flush of both keys, which names its user.
    fn replay_flush(&self, node: usize) -> Result<(), Box<dyn Error>> {
        let files = &self.nodes[node].disk.files;
        let mut writer = Writer::new();
        let file = self.flush_file(node).ok_or("no file has its entries")?;
        drop(writer.restore(nodesync_storage::load(files.clone(), file.base)?));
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
}
