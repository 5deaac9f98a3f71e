//! A backup must work while the node's disk is full. So this thread encodes a snapshot straight
//! from memory, and streams it to the reader (BACKUP, SYNC or SAVE).
//!
//! The thread makes two passes over the snapshot. The first pass measures the file, because the
//! reader needs the length before any byte. The second pass stays a few pieces ahead of the reader.
//!
//! A snapshot keeps each value alive that later writes replace, and a reader may take hours. Writes
//! must never wait for that reader. So when memory gets short, the thread *spills*: it writes the
//! rest of the file to the node's disk at once, and frees the snapshot. If the disk is full too,
//! the backup fails.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use crossbeam_channel::{SendTimeoutError, Sender, bounded};
use nodesync_base::types::{Consumer, NoMemory, QueuePlace, Reserved};
use nodesync_groups::{GroupInput, SnapshotBytes};
use nodesync_raft::replica::Input;
use nodesync_service::SnapshotTarget;
use nodesync_store::{Snapshot, Stats};

use crate::clients::backup_stream::{BackupPart, BackupStream, PIECE_BYTES};
use crate::process::files::SnapshotFile;
use crate::state::queues::{ApplyJob, BackupSnapshot, SnapshotHold, SnapshotWork};
use crate::state::shared::Shared;
use crate::state::threads::PanicWatch;
use crate::threading::stop::Stop;
use crate::threading::waker::waker;

/// The interval at which a waiting thread checks whether the node stops or lacks memory.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The longest wait for a snapshot that the node writes for itself. A full disk may stall such a
/// snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// [`SNAPSHOT_TIMEOUT`] grows by a second for this much data.
const SLOW_DISK_BYTES_PER_SECOND: u64 = 10 << 20;

/// A backup spills once the process has grown by `maxmemory` (or the process's limit) divided by
/// this.
const GROWTH_PART: u64 = 4;

/// A backup never spills for less growth than this, which buffers and the log may cause at any
/// time.
const GROWTH_BYTES_MIN: u64 = 32 << 20;

/// The memory of a record in the maps of a detached snapshot, which may be under half full.
const MAP_BYTES_PER_RECORD: u64 = 20;

/// A backup may use the memory that the data leaves unused, divided by this. Several run at a time.
const SPARE_PART: usize = 8;

/// The format of a backup's file.
pub trait BackupFormat: Send + 'static {
    /// Notes that the snapshot is taken, so no later write changes the file.
    fn note_snapshot(&self, _: &Shared) {}

    /// True if the node also takes a snapshot of its own, which shortens its log.
    fn shortens_log(&self) -> bool {
        true
    }

    /// Counts the bytes of the file, or fails if the format cannot hold the state.
    fn measure(&mut self, snapshot: &Snapshot, counter: &mut ByteCounter<'_>) -> io::Result<()>;

    /// Writes the file that was measured.
    fn write(&self, snapshot: Snapshot, out: &mut dyn Write) -> io::Result<()>;
}

/// NodeSync's own format: the byte form of a snapshot.
pub struct NativeFormat;

impl BackupFormat for NativeFormat {
    fn measure(&mut self, snapshot: &Snapshot, counter: &mut ByteCounter<'_>) -> io::Result<()> {
        snapshot.clone().measure(counter).map(drop)
    }

    fn write(&self, snapshot: Snapshot, out: &mut dyn Write) -> io::Result<()> {
        snapshot.write(out).map(drop)
    }
}

/// The resources that a backup holds while it keeps its snapshot in memory. The `SnapshotHold` is
/// *awaited* when memory is short and writes wait for the snapshot's release. `maps` is working
/// memory (the node's budget for temporary uses) for the snapshot's own copy of the key maps.
struct BackupHold {
    snapshot: SnapshotHold,
    maps: Reserved,
}

/// Starts a backup of every entry that this node has applied by now. The backup's thread calls
/// `ready` once it knows the length, or has failed.
///
/// # Errors
/// The system has no thread left.
pub fn start(
    shared: &Shared,
    format: impl BackupFormat,
    ready: impl FnOnce(io::Result<BackupStream>) + Send + 'static,
) -> io::Result<()> {
    spawn(shared, |shared| match take_snapshot(shared, &format) {
        Ok((snapshot, hold)) => encode(shared, snapshot, hold, format, ready),
        Err(error) => ready(Err(error)),
    })
}

/// Starts this Raft group's part of a backup of all groups, after resolving the open transactions
/// in its snapshot. The thread `groups` gets the stream.
pub fn start_for_groups(shared: &Shared, part: Box<BackupSnapshot>, hold: SnapshotHold) {
    let id = part.id;
    let ready = move |shared: &Shared, stream: io::Result<BackupStream>| {
        let bytes = stream.map(|stream| Box::new(stream) as Box<dyn SnapshotBytes>);
        let bytes = bytes.map_err(|error| format!("cannot write a snapshot: {error}"));
        shared.groups.give(GroupInput::SnapshotWritten(id, bytes));
    };
    let started = spawn(shared, move |shared| {
        let mut maps = match reserve_maps(shared, part.snapshot.stats(), Some(&hold)) {
            Ok(maps) => maps,
            Err(error) => return ready(shared, Err(error)),
        };
        let snapshot = match part.snapshot.resolved(&part.resolution) {
            Ok(resolved) => detach(shared, resolved),
            Err(error) => return ready(shared, Err(error)),
        };
        maps.set_unallocated(0);
        let hold = BackupHold { snapshot: hold, maps };
        encode(shared, snapshot, hold, NativeFormat, |stream| ready(shared, stream));
    });
    if let Err(error) = started {
        ready(shared, Err(error));
    }
}

/// The error of a backup that is cut short because the node stops.
pub fn stopping() -> io::Error {
    io::Error::other("the node is stopping")
}

/// Runs a part of a backup in a thread of the pool.
pub fn spawn(shared: &Shared, work: impl FnOnce(&Shared) + Send + 'static) -> io::Result<()> {
    let owned = shared.to_arc();
    // Backups have a small limit of their own, so clients cannot use up their threads.
    shared.pool.run(Box::new(move || {
        let watch = PanicWatch(&owned);
        work(watch.0);
    }))
}

/// Lets the apply thread take a snapshot between two entries, and [detaches](detach) the snapshot.
fn take_snapshot(
    shared: &Shared,
    format: &impl BackupFormat,
) -> io::Result<(Snapshot, BackupHold)> {
    let mut maps = reserve_maps(shared, shared.store.stats(), None)?;
    let target = SnapshotTarget::new(&shared.store, shared.clock.now());
    wait_while(shared, || !target.is_reached(&shared.store, shared.clock.now()))?;
    // While another snapshot shares the store's maps, the apply thread would have to copy each
    // changed map.
    wait_while(shared, || shared.core.is_taking_snapshot())?;
    let (reply_to, reply) = bounded(1);
    shared.core.send_to_apply(ApplyJob::BackUp(reply_to));
    let (snapshot, hold) = reply.recv().map_err(|_| stopping())?.map_err(io::Error::other)?;
    format.note_snapshot(shared);
    let snapshot = detach(shared, snapshot);
    maps.set_unallocated(0);
    // Operators also use a backup to shorten the log that a start replays. The backup does not
    // depend on that snapshot, which may find no disk space.
    if format.shortens_log() {
        shared.core.step([Input::TakeSnapshot]);
        wait_while(shared, || shared.core.is_taking_snapshot() && !hold.is_awaited())?;
    }
    Ok((snapshot, BackupHold { snapshot: hold, maps }))
}

/// Waits in the queue of the working memory for the memory of a backup's maps. A backup that has
/// the `hold` of a snapshot already is never refused.
fn reserve_maps(
    shared: &Shared,
    stats: Stats,
    hold: Option<&SnapshotHold>,
) -> io::Result<Reserved> {
    let memory = shared.store.working_memory();
    let bytes = working_bytes(shared, stats);
    let deadline = shared.clock.now() + shared.config.request_timeout;
    let (wake, woken) = bounded(1);
    let waker = waker(move || _ = wake.try_send(()));
    let mut place = QueuePlace::default();
    loop {
        let refusal = match memory.acquire(Consumer::Backup, bytes, &mut place, &waker) {
            Ok(reserved) => return Ok(reserved),
            Err(refusal) => refusal,
        };
        let is_overdue = shared.clock.now() >= deadline;
        // Committed writes may wait for the snapshot. And one member must not fail the backup of
        // all groups.
        if hold.is_some_and(|hold| hold.is_awaited() || is_overdue || refusal == NoMemory::TooLarge)
        {
            return Ok(memory.force(Consumer::Backup, bytes));
        }
        if shared.stop.wait_for(Duration::ZERO) {
            return Err(stopping());
        }
        if is_overdue {
            return Err(io::Error::other(match refusal {
                NoMemory::Busy(holder) => {
                    format!("other requests hold the working memory: try again ({})", holder.name())
                }
                NoMemory::TooLarge => "the process has no memory for a backup".into(),
            }));
        }
        // Poll as well: the waker does not fire for a stop, for waiting writes, or for memory that
        // the process has regained.
        let _ = woken.recv_timeout(CHECK_INTERVAL);
    }
}

/// The working memory for the maps of a backup. Its buffers are few, and do not grow with the data.
fn working_bytes(shared: &Shared, stats: Stats) -> usize {
    let memory = shared.store.working_memory();
    let maps = ((stats.keys + stats.tombstones) * MAP_BYTES_PER_RECORD) as usize;
    // A reader may take hours, and a request that needs the whole budget would fail meanwhile.
    maps.saturating_sub(memory.spare() / SPARE_PART).min(memory.max() / 2)
}

/// Waits while a condition holds, but no longer than a snapshot should take.
fn wait_while(shared: &Shared, mut must_wait: impl FnMut() -> bool) -> io::Result<()> {
    let writing = Duration::from_secs(shared.store.stats().bytes / SLOW_DISK_BYTES_PER_SECOND);
    let deadline = shared.clock.now() + (SNAPSHOT_TIMEOUT + writing);
    while must_wait() && shared.clock.now() < deadline {
        if shared.stop.wait_for(CHECK_INTERVAL) {
            return Err(stopping());
        }
    }
    Ok(())
}

/// Gives a snapshot its own maps of records, so that it no longer shares the store's maps.
fn detach(shared: &Shared, snapshot: Snapshot) -> Snapshot {
    let snapshot = snapshot.detached();
    shared.files.submit(SnapshotWork::Free(shared.store.slots.fold_deltas()));
    snapshot
}

/// Measures the snapshot, hands its stream to `ready`, and writes the file into that stream.
fn encode(
    shared: &Shared,
    snapshot: Snapshot,
    hold: BackupHold,
    mut format: impl BackupFormat,
    ready: impl FnOnce(io::Result<BackupStream>),
) {
    // Use the resident size: the allocator keeps the addresses of an earlier peak, which would hide
    // growth.
    let used_max = shared.process_size().resident + growth_max(shared);
    let mut counter = ByteCounter { len: 0, stop: &shared.stop };
    if let Err(error) = format.measure(&snapshot, &mut counter) {
        return ready(Err(error));
    }
    let (parts, stream) = BackupStream::channel(snapshot.meta(), counter.len);
    ready(Ok(stream));
    let sink = BackupSink { shared, parts: &parts, hold, used_max, spilled: None };
    let mut out = BufWriter::with_capacity(PIECE_BYTES, sink);
    let written = format.write(snapshot, &mut out).and_then(|()| out.flush());
    let (BackupSink { hold, spilled, .. }, _) = out.into_parts();
    // Release the snapshot before waiting for the reader, because the apply thread may be waiting
    // for the release. The snapshot thread ends the hold, because it still has the replaced values
    // that the backup has shared.
    drop(hold.maps);
    shared.files.submit(SnapshotWork::Release(hold.snapshot));
    let last = match written.and_then(|()| spilled.map(|file| file.read()).transpose()) {
        Ok(None) => return,
        Ok(Some(rest)) => BackupPart::Spilled(rest),
        Err(error) => BackupPart::Failed(error),
    };
    let _ = send(&parts, last, || shared.stop.is_set());
}

fn growth_max(shared: &Shared) -> u64 {
    let data =
        Some(shared.store.memory.max()).filter(|max| *max > 0).unwrap_or(shared.gauge.limit());
    (data / GROWTH_PART).max(GROWTH_BYTES_MIN)
}

/// Waits until the reader can take a part. False if `must_give_up` has ended the wait.
fn send(
    parts: &Sender<BackupPart>,
    mut part: BackupPart,
    must_give_up: impl Fn() -> bool,
) -> io::Result<bool> {
    while !must_give_up() {
        match parts.send_timeout(part, CHECK_INTERVAL) {
            Ok(()) => return Ok(true),
            Err(SendTimeoutError::Timeout(unsent)) => part = unsent,
            Err(SendTimeoutError::Disconnected(_)) => return Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
    Ok(false)
}

/// Counts the bytes of the first pass. Fails when the node stops.
pub struct ByteCounter<'a> {
    pub len: u64,
    stop: &'a Stop,
}

impl Write for ByteCounter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.len += bytes.len() as u64;
        if self.stop.is_set() { Err(stopping()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Takes the bytes of the second pass, and sends them to the reader or, after a spill, to the disk.
struct BackupSink<'a> {
    shared: &'a Shared,
    parts: &'a Sender<BackupPart>,
    hold: BackupHold,
    /// The resident memory above which the backup spills.
    used_max: u64,
    spilled: Option<SnapshotFile>,
}

impl BackupSink<'_> {
    fn must_free_snapshot(&self) -> bool {
        self.shared.stop.is_set()
            || self.hold.snapshot.is_awaited()
            || self.shared.process_size().resident > self.used_max
    }

    fn spill(&mut self, piece: &[u8]) -> io::Result<usize> {
        let file = match &mut self.spilled {
            Some(file) => file,
            none => {
                log::info!(target: "NodeSync", "Memory is short: a backup spills to the disk");
                none.insert(self.shared.files.snapshots().begin_for_backup()?)
            }
        };
        file.write(piece)
    }
}

impl Write for BackupSink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        if self.spilled.is_none()
            && send(self.parts, BackupPart::Piece(piece.to_vec()), || self.must_free_snapshot())?
        {
            return Ok(piece.len());
        }
        if self.shared.stop.is_set() {
            return Err(stopping());
        }
        self.spill(piece).map_err(|error| {
            io::Error::other(format!("memory is short, and the disk cannot take the rest: {error}"))
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
