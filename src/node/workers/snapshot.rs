//! The thread `snapshot`, which does the bulk work that must delay neither the thread `wal` nor the
//! thread `apply`.
//!
//! It writes this node's snapshots, verifies and installs those of peers, preallocates *spare* log
//! segments, computes the digests by which replicas compare their data, and frees large amounts of
//! *garbage* (deleted values). It reports results to the Raft replica (`core`).
//! [`nodesync_persistence`] manages the files. Between these tasks, the thread measures the disk
//! and checks that the node's files still exist.
//!
//! With *tiering*, a snapshot moves long values into value files, and memory keeps only a *stub*
//! that points there. `flushes` keeps the data from before a FLUSHALL, so that it can be undone.
//!
//! It makes no spare segment while it writes a snapshot. A log that fills more than one segment in
//! that time makes its next segment itself.

use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use nodesync_base::types::{COLD_LEN_MIN, NodeId, Record, SnapshotMeta, counted_keys};
use nodesync_persistence::repair::FetchedState;
use nodesync_raft::replica::Input;
use nodesync_raft::wal::{Disk, FileDisk, FileWatch, SpareJob, is_full};
use nodesync_store::{Garbage, Snapshot, SnapshotError};

use super::flushes;
use crate::process::files::{FileSnapshots, SnapshotFile};
use crate::state::queues::{ApplyJob, SnapshotHold, SnapshotWork};
use crate::state::shared::Shared;
use crate::threading::stop::{Fatal, Stop};

/// The interval for measuring the disk, and for checking that the node's files still exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest rest between two pieces of a snapshot. It bounds the wait of a node that stops.
const REST_MAX: Duration = Duration::from_millis(20);

/// A follower holds its old data beside the leader's snapshot only if one of the two is at most
/// this large. Otherwise it restarts. Below this size, its clients' connections are worth more than
/// the memory.
const SECOND_COPY_BYTES_MAX: u64 = 128 << 20;

/// Makes a snapshot durable, and returns the bytes written. It writes half of the time and rests
/// the other half, so that clients' threads find a processor and the disk free. It fails when the
/// node stops.
fn write(
    snapshots: &FileSnapshots,
    snapshot: Snapshot,
    hold: &SnapshotHold,
    stop: &Stop,
) -> io::Result<u64> {
    let rested = Cell::new(Instant::now());
    snapshots.write(snapshot, &|| {
        fail_if_stopping(stop)?;
        // A rest would only delay the writes that lack memory until this snapshot ends.
        if !hold.is_awaited() {
            thread::sleep(rested.get().elapsed().min(REST_MAX));
        }
        rested.set(Instant::now());
        Ok(())
    })
}

fn fail_if_stopping(stop: &Stop) -> io::Result<()> {
    if stop.is_set() { Err(io::Error::other("the node is stopping")) } else { Ok(()) }
}

/// Verifies a snapshot from a peer, and makes it durable.
fn verify(
    shared: &Shared,
    part: SnapshotFile,
    meta: SnapshotMeta,
) -> Result<Snapshot, SnapshotError> {
    let Some(snapshot) = outline_unless_it_fits(shared, &part)? else {
        return shared.files.snapshots().accept(part, meta, &|| fail_if_stopping(&shared.stop));
    };
    // The snapshot is sound in itself. It must also be the one that its chunks were named after.
    if snapshot.meta() != meta {
        return Err(SnapshotError::Corrupt { offset: 0, what: "it is another snapshot" });
    }
    shared.files.snapshots().finish(part, meta)?;
    Ok(snapshot)
}

/// Reads only the outline of a snapshot, without its records, if the snapshot is too large beside
/// the data that it replaces. `None` if it fits.
///
/// The node then loads the snapshot by a restart. That frees the old values wherever they are held,
/// in indexes and replies too, and no reader can see a store that is half loaded.
fn outline_unless_it_fits(
    shared: &Shared,
    part: &SnapshotFile,
) -> Result<Option<Snapshot>, SnapshotError> {
    let (held, process) =
        (shared.memory_parts(&shared.core.status()).total(), shared.gauge.limit());
    let stats = Snapshot::read_stats(&mut part.read_last(Snapshot::END_LEN)?);
    let stats = stats.filter(|stats| stats.keys > 0).unwrap_or_default();
    // With tiering the values go straight into files. A key keeps a stub, or a short value.
    let is_tiered = shared.files.snapshots().tiering().is_some();
    let kept_bytes = if is_tiered { stats.keys * COLD_LEN_MIN as u64 } else { u64::MAX };
    let arriving = stats.memory() - stats.bytes.saturating_sub(kept_bytes);
    // If the node holds an eighth of its memory or less, a restart would free too little to help.
    let lacks_memory = held > process / 8 && arriving > shared.gauge.headroom_for_state(held);
    let is_large = !is_tiered && arriving.min(shared.store.memory()) > SECOND_COPY_BYTES_MAX;
    // An older leader keeps no entries for a follower that is silent while it restarts.
    let may_restart = shared.stop.can_restart() && shared.core.level().rules().has_key_files;
    if !lacks_memory {
        if !(is_large && may_restart) {
            return Ok(None);
        }
        // Verify now: the start would find a wrong digest only after the old snapshot is gone.
        Snapshot::verify(&mut part.read()?)?;
    }
    Snapshot::read_outline(&mut part.read()?).map(Some)
}

/// Works until the node ends.
pub fn run(shared: &Shared, work: &Receiver<SnapshotWork>) {
    flushes::trim(shared);
    shared.files.snapshots().volume.hold_space();
    let mut spare_failed = false;
    let watch = FileWatch::new(&shared.config.dir, shared.boot.id());
    let (mut looked, mut data_bytes) = (Instant::now(), 0);
    // Deleted collections that clients still read, and that must be freed later.
    let mut held = Garbage::default();
    note_sizes(shared, &watch);
    loop {
        match work.recv_timeout(CHECK_INTERVAL) {
            Ok(SnapshotWork::Write(snapshot, under_way, done)) => {
                write_own(shared, *snapshot, &under_way, done, &mut held);
                shared.files.snapshots().volume.hold_space();
                drop(under_way);
                // The replaced values are freed, and an idle node would keep their pages.
                mimalloc::collect(true);
            }
            Ok(SnapshotWork::Arrived { from, meta, part }) => arrived(shared, from, meta, part),
            Ok(SnapshotWork::Fetched(state, done)) => fetched(shared, *state, &done),
            Ok(SnapshotWork::Digest(index, digest)) => {
                let digest = digest.get();
                shared.core.step([Input::CheckpointApplied { index, digest }]);
            }
            Ok(SnapshotWork::Discard(old)) => drop(old),
            Ok(SnapshotWork::Free(garbage)) => garbage.free(&mut held),
            Ok(SnapshotWork::Release(hold)) => {
                mem::take(&mut held).free(&mut held);
                drop(hold);
            }
            Ok(SnapshotWork::Spare(job)) => spare_failed = !make_spare(shared, job, spare_failed),
            Ok(SnapshotWork::SpareReady) => {
                if mem::take(&mut spare_failed) {
                    report_free_disk_space(shared);
                }
            }
            Ok(SnapshotWork::Purge) => mimalloc::collect(true),
            Ok(SnapshotWork::TrimFlushes) => flushes::trim(shared),
            Ok(SnapshotWork::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {}
        }
        if looked.elapsed() >= CHECK_INTERVAL {
            looked = Instant::now();
            flushes::trim(shared);
            warn_if_not_removed(shared, shared.files.snapshots().remove_unpinned());
            shared.files.snapshots().volume.hold_space();
            shared.core.check_space();
            data_bytes = look_for_garbage(shared, data_bytes);
            mem::take(&mut held).free(&mut held);
            // The allocator looks for pages to give back only when it is called.
            mimalloc::collect(false);
            shared.stop_if_directory_lost();
            note_sizes(shared, &watch);
        }
    }
}

fn note_sizes(shared: &Shared, watch: &FileWatch) {
    let volume = FileDisk::new(&shared.config.dir).volume_bytes().unwrap_or(0);
    shared.samples.volume_bytes.store(volume, Ordering::Relaxed);
    shared.samples.dir_bytes.store(watch.bytes(), Ordering::Relaxed);
}

/// Asks for a snapshot if that would free value files with deleted values. Returns the size of the
/// data.
fn look_for_garbage(shared: &Shared, data_bytes_before: u64) -> u64 {
    let data_bytes = shared.store.stats().memory();
    let headroom = shared.core.status().disk_headroom.unwrap_or(0);
    shared.files.snapshots().note_drain(data_bytes_before.saturating_sub(data_bytes), headroom);
    // On an idle node no log would make a snapshot due.
    if shared.files.snapshots().wants_snapshot(data_bytes) {
        shared.core.send_to_apply(ApplyJob::CollectGarbage);
    }
    data_bytes
}

/// Writes a snapshot of this node, sends its stubs to `done`, and reports it to the replica.
fn write_own(
    shared: &Shared,
    snapshot: Snapshot,
    hold: &SnapshotHold,
    done: Sender<Vec<Record>>,
    held: &mut Garbage,
) {
    let (meta, keys, started) = (snapshot.meta(), snapshot.stats().keys, shared.clock.now());
    let bytes_max = shared.store.memory() + shared.store.tombstone_memory().snapshot_bytes;
    flushes::trim(shared);
    shared.files.snapshots().volume.release_space(snapshot.stats().bytes, bytes_max);
    let written = write(shared.files.snapshots(), snapshot, hold, &shared.stop);
    shared.store.slots.fold_deltas().free(held);
    // Send the stubs before the replica orders the next snapshot, which would write the same values
    // again.
    if written.is_ok() {
        let _ = done.send(shared.files.snapshots().take_stubs());
    }
    drop(done);
    shared.core.send_to_apply(ApplyJob::Tend);
    match written {
        Ok(bytes) => {
            if !flushes::save(shared, meta.index) {
                return;
            }
            shared.core.step([Input::SnapshotTaken { meta, bytes }]);
            shared.samples.note_snapshot();
            let took = shared.clock.now().since(started);
            log::info!(
                target: "NodeSync",
                "Snapshot at index {} with {} written in {} ms ({bytes} bytes)",
                meta.index, counted_keys(keys),
                took.as_millis()
            );
            remove_older(shared);
        }
        // Only the compaction of the log is delayed: the replica tries again later.
        Err(error) if is_full(&error) => {
            log::error!(target: "FAILURE", "Disk full: no space for a snapshot");
            shared.files.reclaim_space();
            shared.core.step([Input::SnapshotFailed]);
        }
        // The snapshot has met a damaged value. The replica tries again, perhaps after its repair.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            shared.log_limiter.warn(&format!("A snapshot has failed: {error}"));
            shared.core.step([Input::SnapshotFailed]);
        }
        // `write` has cut the snapshot short, and its files are removed.
        Err(_) if shared.stop.is_set() => {}
        Err(error) => shared.stop.fail(Fatal::Io(format!("writing a snapshot: {error}"))),
    }
}

/// Installs a snapshot that a peer has sent.
fn arrived(shared: &Shared, from: NodeId, meta: SnapshotMeta, part: SnapshotFile) {
    let _second_state = shared.gauge.old_values.hold();
    install(shared, from, verify(shared, part, meta));
}

/// Installs the result of a catch-up by digests, which fetches only the data that differs from a
/// peer's. Signals `done` only after a success.
fn fetched(shared: &Shared, state: FetchedState<FileDisk>, done: &Sender<()>) {
    let (from, _second_state) = (state.from, shared.gauge.old_values.hold());
    let imported = state.import(shared.files.snapshots(), &|| fail_if_stopping(&shared.stop));
    let is_sound = imported.is_ok();
    install(shared, from, imported);
    if is_sound {
        let _ = done.send(());
    }
}

/// Gives the replica a peer's state that is verified and durable.
fn install(shared: &Shared, from: NodeId, verified: Result<Snapshot, SnapshotError>) {
    match verified {
        Ok(snapshot) => {
            let meta = snapshot.meta();
            log::info!(
                target: "NodeSync",
                "Snapshot at index {} with {} received from {from}",
                meta.index,
                counted_keys(snapshot.stats().keys)
            );
            if !flushes::save(shared, meta.index) {
                return;
            }
            shared.samples.note_snapshot();
            shared.core.snapshot_arrived(from, Box::new(snapshot));
            remove_older(shared);
        }
        Err(_) if shared.stop.is_set() => {}
        // This node's disk has failed, and other data may be lost too.
        Err(SnapshotError::Io(error))
            if !is_full(&error) && error.kind() != io::ErrorKind::InvalidData =>
        {
            shared.stop.fail(Fatal::Io(format!("receiving a snapshot: {error}")));
        }
        // The peer's bytes are wrong, or the disk is full. Nothing was replaced, and the leader
        // sends the snapshot again.
        Err(error) => {
            if matches!(&error, SnapshotError::Io(error) if is_full(error)) {
                shared.files.reclaim_space();
            }
            shared.log_limiter.warn(&format!("Snapshot from {from} refused: {error}"));
        }
    }
}

/// Removes snapshots older than the one that the log relies on. That need not be the latest
/// snapshot: the replica has no use for a snapshot that arrives when its log is already beyond it.
fn remove_older(shared: &Shared) {
    if let Some(relied_on) = shared.core.durable_snapshot(&|| flushes::trim(shared)) {
        warn_if_not_removed(shared, shared.files.snapshots().remove_older(relied_on));
    }
    flushes::trim(shared);
    shared.core.check_space();
}

fn warn_if_not_removed(shared: &Shared, removed: io::Result<()>) {
    if let Err(error) = removed {
        shared.log_limiter.warn(&format!("Cannot remove an old snapshot: {error}"));
    }
}

/// Makes a spare segment. False if writes are refused, because the disk has no space for it.
fn make_spare(shared: &Shared, job: SpareJob<FileDisk>, failed_before: bool) -> bool {
    let is_urgent = job.is_urgent();
    match job.run() {
        Ok(()) => {
            if failed_before {
                report_free_disk_space(shared);
            }
            true
        }
        // In the next two cases, the log orders the spare segment again later.
        Err(error) if is_full(&error) && shared.files.reclaim_space() => !failed_before,
        Err(error) if is_full(&error) && !is_urgent => !failed_before,
        Err(error) if is_full(&error) => {
            // Refuse writes now: the rest of the current segment is for those that are already
            // accepted.
            if !failed_before {
                log::error!(target: "FAILURE", "Disk full: writes are refused until space is free");
                shared.core.step([Input::DiskFull(true)]);
            }
            false
        }
        Err(error) => {
            shared.stop.fail(Fatal::Io(format!("making a log segment: {error}")));
            true
        }
    }
}

fn report_free_disk_space(shared: &Shared) {
    log::info!(target: "RECOVERED", "The disk has space again");
    shared.core.step([Input::DiskFull(false)]);
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::path::Path;
    use std::sync::Arc;

    use nodesync_base::types::{Entry, Payload};
    use nodesync_commands::Command;
    use nodesync_service::Request;
    use nodesync_store::Writer;

    use super::*;
    use crate::Node;
    use crate::config::{Config, NodeArgs};
    use crate::tests::harness::ask;
    use crate::threading::waiter::Waiter;
    use clap::Parser;

    fn start(dir: &Path) -> Node {
        let dir = dir.to_str().unwrap();
        let args = ["nodesync", "1", "--dir", dir, "--snapshot-log", "8kb"];
        let config = Config::new(NodeArgs::try_parse_from(args).unwrap()).unwrap();
        Node::start_on(TcpListener::bind("127.0.0.1:0").unwrap(), config, Arc::default()).unwrap()
    }

    fn write(shared: &Shared) {
        let mut commands = Vec::new();
        Command::set(b"k", &[7; 200]).encode(&mut commands);
        let deadline = Instant::now() + Duration::from_secs(20);
        let waiter = Arc::<Waiter>::default();
        loop {
            let request = Request::Write(commands.clone().into());
            match ask(&shared.core, request, &waiter, Duration::from_secs(20)) {
                Ok(_) => return,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
        }
    }

    #[test]
    fn a_snapshot_that_comes_too_late_removes_nothing_that_the_log_relies_on() {
        let scratch = tempfile::tempdir().unwrap();
        let node = start(scratch.path());
        let shared = &node.shared;
        // Enough for one snapshot, and too little for a second one.
        (0..36).for_each(|_| write(shared));
        while shared.core.status().snapshot == 0 {
            std::thread::yield_now();
        }
        let relied_on = shared.core.durable_snapshot(&|| ()).unwrap();
        (0..3).for_each(|_| write(shared));
        let mut late = Writer::new();
        for index in 1..=relied_on.index + 1 {
            late.apply(&Entry { index, term: 1, payload: Payload::Noop }, false).unwrap();
        }
        let snapshot = late.snapshot();
        let mut part = shared.files.snapshots().begin_from(NodeId(2)).unwrap();
        let meta = snapshot.meta();
        snapshot.write(&mut part).unwrap();
        assert!(relied_on < meta && meta.index < shared.core.status().commit);
        arrived(shared, NodeId(2), meta, part);
        assert!(shared.files.snapshots().resume(relied_on, Ok).is_ok());
        node.stop().unwrap();
        start(scratch.path()).stop().unwrap();
    }
}
