//! No queue and no disk grows without bound.

use nodesync_base::clock::Now;
use nodesync_raft::replica::WalRecord;

use crate::features::Feature;
use crate::journal::Checked;
use crate::plan::Plan;
use crate::state::node::SimNode;

/// Each of a node's 32 rounds in flight may end a claim. One more may end, and one begin.
const PENDING_CLAIMS_MAX: usize = 34;

/// Longer than any eventual write or eviction. An entry may be longer.
const ITEM_BYTES: usize = 4_096;

/// The least that an entry is assumed to take on the disk, with the records around it.
const ENTRY_BYTES_MIN: u64 = 256;

/// The largest sizes that a run has seen. The bounds on queues and disks follow from them.
///
/// Invariant: each size only grows, because a file may outlast the reason for its length.
#[derive(Debug, Default)]
pub struct Bounds {
    /// The length of the longest entry in any log.
    entry_bytes_max: usize,
    /// The number of entries that all logs have written, …
    entries_written: u64,
    /// … and their bytes.
    entry_bytes_written: u64,
    /// The bytes of the longest append from a disk. A leader reads its evicted entries in runs.
    stored_append_max: usize,
    /// The most snapshots that a node has got between two syncs of its log.
    waiting_snapshots_max: u64,
    /// About the most bytes that a log has gained while a snapshot was written or had to wait.
    behind_snapshot_bytes_max: u64,
    /// The most bytes of entries that a log has retained before its snapshot.
    retained_bytes_max: u64,
    /// The most bytes of proposals that one node has had pending.
    pending_bytes_max: usize,
}

impl Bounds {
    /// Notes the records that a log is about to write.
    pub fn note_records(&mut self, records: &[WalRecord]) {
        for record in records {
            if let WalRecord::Entry(entry) = record {
                self.entry_bytes_max = self.entry_bytes_max.max(entry.encoded_len());
                self.entries_written += 1;
                self.entry_bytes_written += entry.encoded_len() as u64;
            }
        }
    }

    /// Notes an append that a leader has read from its disk.
    pub fn note_stored_append(&mut self, bytes: usize) {
        self.stored_append_max = self.stored_append_max.max(bytes);
    }

    /// Notes the number of snapshots that a node has got since the latest sync of its log.
    pub fn note_waiting_snapshots(&mut self, count: u64) {
        self.waiting_snapshots_max = self.waiting_snapshots_max.max(count);
    }

    /// Notes the sizes of a node after a step.
    pub fn note_step(&mut self, node: &SimNode, now: Now) {
        let Some(process) = &node.process else { return };
        let replica = process.shell.replica();
        let (_, last, _) = replica.position();
        // The log grows while a snapshot is written, and until a failed one is due again.
        let pause = process.storage.snapshot_pause;
        let covered = if pause.is_some_and(|it| node.clock.monotonic(now) < it.until) {
            // The failures may have begun in an earlier process.
            Some(node.disk.synced.snapshot.index)
        } else {
            process.storage.snapshots.front().map(|it| it.meta().index)
        };
        let behind = covered.map_or(0, |index| last.saturating_sub(index));
        // The clients of caches write long values, so no fixed length fits all runs.
        let mean_bytes = self.entry_bytes_written / self.entries_written.max(1);
        let behind_bytes = behind * mean_bytes.max(ENTRY_BYTES_MIN);
        self.behind_snapshot_bytes_max = self.behind_snapshot_bytes_max.max(behind_bytes);
        self.retained_bytes_max = self.retained_bytes_max.max(replica.retained_bytes());
        self.pending_bytes_max = self.pending_bytes_max.max(replica.queue_sizes().pending.1);
    }

    /// The most bytes that a disk may hold, if the longest snapshot has `snapshot_bytes`.
    pub fn disk_max(&self, node: &SimNode, plan: &Plan, snapshot_bytes: u64, is_calm: bool) -> u64 {
        let settings = &plan.settings;
        // Old snapshots stay while the log's sync stalls, and a small, busy cache takes many.
        let takes_many = plan.evicts() || plan.has(Feature::Tiering);
        let stalled = if takes_many { self.waiting_snapshots_max } else { 0 };
        let snapshots = snapshot_bytes * (8 + stalled) + node.spilled_bytes;
        // A segment grows to hold an upload.
        let has_uploads = is_calm && plan.has(Feature::LongRequests);
        let entry_max = if has_uploads { self.entry_bytes_max.max(ITEM_BYTES) } else { ITEM_BYTES };
        let segments = 20 * plan.segment_bytes.max(entry_max as u64);
        let log =
            16 * (settings.snapshot_log_bytes + settings.backlog_bytes_max.min(1 << 15)) as u64;
        // The hard state names every member, and is written again whenever one of them starts.
        let hard_states = (2 * ITEM_BYTES * plan.nodes) as u64;
        // What waited for a disk that did not answer is written at once.
        let waiting = settings.unwritten_bytes_max as u64;
        // No snapshot covers entries that are not committed, and each node may have proposed some.
        // Writes that have waited for eviction enter the log together.
        let proposed = settings.pending_bytes_max.min(self.pending_bytes_max.max(1 << 15));
        let uncommitted = (proposed * plan.nodes) as u64;
        let meanwhile = self.behind_snapshot_bytes_max + 16 * self.retained_bytes_max;
        snapshots + segments + log + hard_states + waiting + uncommitted + meanwhile
    }

    /// The queues and the disk of a node are within their limits. Each queue admits one item more
    /// than fits, because an empty queue takes an item of any length.
    pub fn check(&self, node: &SimNode, plan: &Plan, disk_max: u64) -> Checked {
        let Some(process) = &node.process else { return Ok(()) };
        let replica = process.shell.replica();
        let queues = replica.queue_sizes();
        let settings = &plan.settings;
        let used = node.disk.files.used_bytes();
        // Each peer may hand over all eventual writes that it holds.
        let backlog_max = (settings.backlog_bytes_max + ITEM_BYTES) * plan.nodes;
        // Below the bound one more request is taken, however long it is. A claim always is.
        let (requests, bytes) = queues.pending;
        // So is an eviction, beside any others.
        let pending_max = settings.pending_bytes_max + if plan.evicts() { ITEM_BYTES } else { 0 };
        // So is one more append, whose last entry may merge a whole backlog of eventual writes.
        let append_max = plan.append_bytes_max + self.entry_bytes_max;
        let unwritten_max = settings.unwritten_bytes_max + append_max.max(self.stored_append_max);
        let (exempt, claims) = if bytes > pending_max { replica.exempt_pending() } else { (0, 0) };
        let broken = if bytes > pending_max + exempt || claims > PENDING_CLAIMS_MAX {
            Some(format!("{bytes} bytes pending in {requests} requests"))
        } else if queues.unwritten > unwritten_max {
            Some(format!("{} bytes in memory that the disk does not take", queues.unwritten))
        } else if queues.backlog.1 > backlog_max {
            Some(format!("{} bytes of eventual writes", queues.backlog.1))
        } else if used > disk_max {
            Some(format!("{used} bytes on the disk, expected at most {disk_max}"))
        } else {
            None
        };
        if let Some(how) = broken {
            return Err(("nothing grows without bound", format!("{node}: {how}")));
        }
        Ok(())
    }
}
