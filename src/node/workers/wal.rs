//! The thread `wal`, which makes the Raft log durable. Raft may vote or acknowledge only after a
//! sync, and a sync is slow.
//!
//! A *job* is a batch of log records from the Raft replica (`core`), with the messages that may
//! leave only once the records are durable. The thread writes all queued jobs with one write and
//! one sync. Then it releases their messages, and reports the last job to the replica. This is
//! group commit without a timer: the more work is queued, the larger the batch.
//!
//! | failure | meaning | reaction |
//! |---|---|---|
//! | a write fails | the disk may hold a part of it | the node stops |
//! | a sync fails | unsynced pages may be lost, though a later sync succeeds | the node stops |
//! | the disk is full | the log keeps its records in memory | refuse writes, write them again |
//!
//! In all three cases no message is released and no job is reported. So a record that is not
//! durable is neither promised to a peer nor counted.
//!
//! Between batches the thread manages the log's disk space. It measures the free space
//! (*headroom*), drops segments that a snapshot has made obsolete, and has the thread `snapshot`
//! preallocate a *spare* segment.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender};
use nodesync_base::types::{Entry, Index};
use nodesync_raft::replica::{Envelope, Input, JobNo, WalRecord};
use nodesync_raft::wal::WalError;

use crate::process::files::FileWal;
use crate::state::queues::{ApplyJob, SnapshotWork, WalWork};
use crate::state::shared::Shared;
use crate::threading::receiver::SleepingReceiver;
use crate::threading::stop::Fatal;

/// From this many bytes on, gathered records are synced before more are taken.
const BATCH_BYTES_MAX: usize = 8 << 20;

/// Spare segments take up to this many times `--snapshot-log`. The log also grows while a snapshot
/// is written.
const RECYCLED_LOGS: u64 = 2;

/// The interval at which the log's end is recorded. That costs a sync of the directory.
const RECORD_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which a full disk is tried again.
const FULL_RETRY: Duration = Duration::from_millis(200);

/// A full log waits this many times [`FULL_RETRY`] for the node to delete expendable files.
const RECLAIM_WAITS_MAX: u32 = 50;

/// Writes until the node ends. Then marks the log's end, so that the next start can tell a torn
/// tail from damage.
pub fn run(shared: &Shared, mut log: FileWal, work: &Receiver<WalWork>) {
    let mut after: Vec<Envelope> = Vec::new();
    let mut barriers: Vec<Sender<()>> = Vec::new();
    let mut was_low = false;
    let mut recorded_at = Instant::now();
    let mut jobs = SleepingReceiver::new(work);
    while let Ok(first) = jobs.recv() {
        let (mut is_stopping, mut checks_space) = (false, false);
        let mut last_job: JobNo = 0;
        let mut entries: Option<(Index, Index)> = None;
        let mut next = Some(first);
        while let Some(work_now) = next {
            match work_now {
                WalWork::Job { records, after: messages, job, at } => {
                    shared.core.stages.queue.note(shared.clock.now().since(at));
                    announce_entries(shared, &records);
                    log.append(&records);
                    for record in &records {
                        if let WalRecord::Entry(Entry { index, .. }) = record {
                            entries = Some((entries.map_or(*index, |(first, _)| first), *index));
                        }
                    }
                    after.extend(messages);
                    last_job = job;
                }
                WalWork::CheckSpace => checks_space = true,
                WalWork::Barrier(durable) => barriers.push(durable),
                WalWork::Stop => is_stopping = true,
            }
            // Jobs after `Stop` are not written. They are never reported, so they promise nothing.
            let takes_more = !is_stopping && log.pending_bytes() < BATCH_BYTES_MAX;
            next = if takes_more { work.try_recv().ok() } else { None };
        }
        // After a failed commit this thread ends, and its queue with it. Senders drop later jobs,
        // so those never count as durable.
        let begun = Instant::now();
        if let Err(fatal) = commit(shared, &mut log) {
            shared.stop.fail(fatal);
            return;
        }
        if last_job != 0 {
            shared.core.stages.sync.note(begun.elapsed());
        }
        if let Some((first, last)) = entries {
            shared.core.timeline.note_durable(shared.clock.now(), first, last);
        }
        // Send votes and acknowledgements only now: Raft replies after its state is on stable
        // storage (Figure 2).
        shared.core.release(after.drain(..));
        for durable in barriers.drain(..) {
            let _ = durable.send(());
        }
        // Reporting a job also reports all earlier ones. A leader counts its own disk only from
        // here on (thesis §10.2.1).
        if last_job != 0 {
            shared.core.step([Input::Persisted(last_job)]);
        }
        was_low = provide_space(shared, &mut log, checks_space, was_low);
        if checks_space {
            record_range(shared, &mut log, &mut recorded_at);
        }
        if is_stopping {
            break;
        }
        if let Err(fatal) = trim(&mut log, || work.is_empty()) {
            return shared.stop.fail(fatal);
        }
    }
    if let Err(error) = log.close() {
        log::warn!(target: "NodeSync", "The log was not closed cleanly: {error}");
    }
}

/// Orders a spare segment if the log needs one. Returns true if the disk has no headroom.
fn provide_space(
    shared: &Shared,
    log: &mut FileWal,
    checks_space: bool,
    mut was_low: bool,
) -> bool {
    // Without headroom an attempt is likely to fail, so one attempt for each measurement is enough.
    let spare = log.spare_wanted().filter(|job| job.is_urgent() || !was_low || checks_space);
    // This segment may be the last one that fits. Then the replica must refuse new data, and keep
    // the segment for deletions.
    if checks_space || spare.is_some() && !was_low {
        was_low = check_space(shared, log, was_low);
    }

    let news = match spare {
        Some(job) => Some(SnapshotWork::Spare(job)),
        None if checks_space && log.has_spare() => Some(SnapshotWork::SpareReady),
        None => None,
    };
    if let Some(news) = news {
        shared.files.submit(news);
    }
    was_low
}

/// Tells the apply thread of new entries, so that their *cold* values, which are only on disk, load
/// while the log syncs.
fn announce_entries(shared: &Shared, records: &[WalRecord]) {
    if shared.store.has_cold() {
        let entries = records.iter().filter_map(|record| match record {
            WalRecord::Entry(entry) => Some(entry.clone()),
            _ => None,
        });
        shared.core.send_to_apply(ApplyJob::Appended(entries.collect()));
    }
}

/// Drops the segments that a snapshot has released, as long as the thread has time. Returns true
/// if there were any.
fn trim(log: &mut FileWal, has_time: impl Fn() -> bool) -> Result<bool, Fatal> {
    let mut has_dropped = false;
    while has_time() && log.drop_oldest().map_err(|error| Fatal::Io(error.to_string()))? {
        has_dropped = true;
    }
    Ok(has_dropped)
}

/// Lets the log recycle all segments that a snapshot releases, while the disk has space for them.
fn fit_spares(shared: &Shared, log: &mut FileWal) {
    let bytes = (shared.config.snapshot_log_bytes as u64).saturating_mul(RECYCLED_LOGS);
    if let Err(error) = log.fit_spares(bytes) {
        shared.log_limiter.warn(&format!("Cannot remove a spare log segment: {error}"));
    }
}

fn record_range(shared: &Shared, log: &mut FileWal, recorded_at: &mut Instant) {
    if recorded_at.elapsed() >= RECORD_INTERVAL {
        *recorded_at = Instant::now();
        // A failure is harmless, because the former record stays true.
        if let Err(error) = log.record_range() {
            shared.log_limiter.warn(&format!("Cannot record the end of the log: {error}"));
        }
    }
}

/// Measures the disk for the replica.
fn measure(shared: &Shared, log: &mut FileWal) {
    fit_spares(shared, log);
    // The process may be out of file descriptors. Then the former measurement stays in force.
    if let Ok(space) = shared.files.snapshots().volume.measure(&mut || log.space()) {
        shared.core.step([shared.measure_store(), Input::DiskMeasured(space)]);
    }
}

/// Measures the disk, and logs a change. Returns true if the disk has no headroom.
fn check_space(shared: &Shared, log: &mut FileWal, was_low: bool) -> bool {
    measure(shared, log);
    let is_low = shared.core.status().disk_headroom == Some(0);
    if is_low && !was_low {
        log::error!(target: "FAILURE", "Disk full: no space for more data; see `nodesync status`");
    } else if was_low && !is_low {
        log::info!(target: "RECOVERED", "The disk has space again for more data");
    }
    is_low
}

/// Makes the gathered records durable. On a full disk, waits until there is space.
fn commit(shared: &Shared, log: &mut FileWal) -> Result<(), Fatal> {
    let (mut was_full, mut waits) = (false, 0);
    loop {
        // Check before the commit: expendable files may be deleted between its failure and
        // `reclaim_space`.
        let had_expendable = shared.files.snapshots().volume.reclaimable() > 0;
        match log.commit() {
            Ok(()) => break,
            Err(WalError::Full) if trim(log, || true)? => {}
            // The records stay in the log's memory and are written once there is space. But a stop
            // must not wait for that.
            Err(WalError::Full) if shared.stop.is_set() => return Err(full_at_stop()),
            // Other files will be deleted. Writes wait for that space, and none is refused.
            Err(WalError::Full)
                if (shared.files.reclaim_space() || had_expendable)
                    && waits < RECLAIM_WAITS_MAX =>
            {
                waits += 1;
                std::thread::sleep(FULL_RETRY);
            }
            Err(WalError::Full) => {
                if !was_full {
                    log::error!(
                        target: "FAILURE",
                        "Disk full: no space for another log segment, or to overwrite this one"
                    );
                }
                // The replica refuses new writes meanwhile. The snapshot thread may have reported
                // space that another program has taken since.
                if !was_full || !shared.core.status().disk_full {
                    shared.core.step([Input::DiskFull(true)]);
                }
                was_full = true;
                measure(shared, log);
                std::thread::sleep(FULL_RETRY);
            }
            // Never retried. After a failed fsync the kernel may mark the lost pages as clean, so
            // that the next fsync succeeds (Rebello et al., *Can Applications Recover from fsync
            // Failures?*, ATC 2020). The next start reads the log from the disk, and so trusts only
            // records that are there.
            Err(error) => return Err(Fatal::Io(error.to_string())),
        }
    }
    if was_full {
        log::info!(target: "RECOVERED", "The disk has space again");
        shared.core.step([Input::DiskFull(false)]);
    }
    Ok(())
}

fn full_at_stop() -> Fatal {
    Fatal::Io("the disk was still full at the end: unacknowledged writes are dropped".into())
}
