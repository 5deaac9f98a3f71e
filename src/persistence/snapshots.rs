//! The snapshots in a node's directory: which form a new one takes, and when a file may go.
//!
//! A node without tiering writes an image if its data takes less than 4 MB, where a manifest would
//! save nothing. It also does so when its disk is nearly full, because shared files hold dead
//! bytes.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use nodesync_base::types::{Index, NodeId, Record, SnapshotMeta};
use nodesync_base::values::cold;
use nodesync_raft::wal::{Disk, is_data_file, is_temporary, snapshot_name, snapshot_of};
use nodesync_store::{Snapshot, SnapshotBuilder};
use parking_lot::Mutex;

use super::files::{Limits, LoadError};
use super::part::{Output, Pace, SnapshotWriter};
use super::pin::Pinned;
use super::read::{ReadAhead, read};
use super::value_files::{Context, Directory, LoadMode, SpillFiles};
use super::write::{Previous, data_bytes, write_records};
use crate::volume::{Expendable, Volume};

/// The snapshots in a node's directory.
pub struct Snapshots<D: Disk> {
    pub(super) disk: Arc<D>,
    pub(super) limits: Limits,
    /// The account of their volume.
    pub volume: Arc<Volume<D>>,
    /// Numbers the files that come from peers, and those for backups.
    next_part: AtomicU64,
    /// Locked while files are written or removed: no root file names a new file yet. This lock
    /// comes before that of `pins`.
    pub(super) previous: Mutex<Option<Previous>>,
    pub(super) directory: Arc<Directory>,
    pub(super) spill: Arc<SpillFiles<D>>,
    /// The stubs of the latest snapshot, until the store takes them.
    pub(super) stubs: Mutex<Vec<Record>>,
    pins: Mutex<Pins>,
}

#[derive(Default)]
struct Pins {
    held: Vec<Weak<Pinned>>,
    /// Those of them that transfers to peers hold.
    sent: Vec<Weak<Pinned>>,
    /// The snapshots that only a pin has kept from their removal.
    obsolete: Vec<SnapshotMeta>,
    /// The snapshots that are being removed, and take no new pin.
    leaving: Vec<SnapshotMeta>,
}

impl<D: Disk + 'static> Snapshots<D> {
    /// The snapshots on `disk`.
    pub fn new(disk: Arc<D>) -> Snapshots<D> {
        Snapshots::with_limits(disk, Limits::default())
    }

    /// The snapshots on `disk`, of which new ones are cut by other limits than a server's.
    pub fn with_limits(disk: Arc<D>, limits: Limits) -> Snapshots<D> {
        let (next_part, previous, stubs, pins) = Default::default();
        let directory = Arc::new(Directory::on_disk(&disk));
        let volume = Arc::new(Volume::new(Arc::clone(&disk)));
        let file_bytes = volume.value_file_bytes(limits.file_bytes);
        let spill = SpillFiles::new(Arc::clone(&disk), Arc::clone(&directory), limits, file_bytes);
        let spill = Arc::new(spill);
        Snapshots { disk, limits, volume, next_part, previous, directory, spill, stubs, pins }
    }

    /// Loads the snapshot with which a node starts. The next one builds on its files, if the store
    /// [notes its changes](nodesync_store::Writer::note_changed_keys).
    ///
    /// With tiering all values stay on disk, or go there. Without it all are loaded.
    pub fn resume(&self, meta: SnapshotMeta, ahead: ReadAhead) -> Result<Snapshot, LoadError> {
        let attempt = || {
            self.try_resume(meta, ahead).inspect_err(|failed| {
                if failed.lacks_space() {
                    let _ = self.remove_unfinished().and_then(|()| self.remove_older(meta));
                }
            })
        };
        // The previous process may have spilled the same image, and its files are gone now.
        attempt().or_else(|failed| if failed.lacks_space() { attempt() } else { Err(failed) })
    }

    fn try_resume(&self, meta: SnapshotMeta, ahead: ReadAhead) -> Result<Snapshot, LoadError> {
        let is_tiered = self.directory.tiering.lock().is_some();
        let mode = if is_tiered { LoadMode::Cold } else { LoadMode::Resident };
        let (snapshot, mut previous) = read(&self.directory, meta, mode, self.builder(), ahead)?;
        // A start removes unfinished files next.
        self.spill.end_file().map_err(|error| LoadError::of(&snapshot_name(meta), error))?;
        // Relaxed, here and below: no other memory depends on it.
        self.directory.must_start_over.store(false, Ordering::Relaxed);
        if let Some(previous) = &mut previous {
            previous.values.publish(&self.directory);
            self.look_for_files(previous);
        }
        *self.previous.lock() = previous;
        Ok(snapshot)
    }

    /// A builder that spills its values if tiering is on.
    pub(super) fn builder(&self) -> SnapshotBuilder<'static> {
        let builder = SnapshotBuilder::default();
        let is_tiered = self.directory.tiering.lock().is_some();
        if is_tiered { builder.spilling(self.spill.clone()) } else { builder }
    }

    /// Makes a snapshot of this node's own state durable. Returns the bytes that it has written.
    ///
    /// # Errors
    /// Those of the disk and of `pace`. `InvalidData` if a cold value must be copied and cannot be
    /// read. Older snapshots stay whole, and the next one writes all keys.
    pub fn write(&self, snapshot: Snapshot, pace: Pace<'_>) -> io::Result<u64> {
        let written = self.write_files(snapshot, pace);
        if written.is_err() {
            // A full disk needs the space of the finished files. Otherwise a start removes them.
            let _ = self.remove(&|_| false);
        }
        written
    }

    fn write_files(&self, mut snapshot: Snapshot, pace: Pace<'_>) -> io::Result<u64> {
        let (mut latest, meta) = (self.previous.lock(), snapshot.meta());
        if let Some(previous) = &*latest {
            self.look_for_files(previous);
        }
        // Under one lock, because a change of the setting raises the flag.
        let (tiering, starts_over) = {
            let tiering = self.directory.tiering.lock();
            (*tiering, self.directory.must_start_over.swap(false, Ordering::Relaxed))
        };
        let mut previous = latest.take().unwrap_or_default();
        previous.is_outdated |= starts_over;
        // This stays if the snapshot fails.
        *latest = Some(previous.started_over());
        self.spill.end_file()?;
        let output = Output::new(&self.disk, meta.index, pace);
        let mut root = output.begin()?;
        let mut written = None;
        if self.wants_key_files(&snapshot, tiering.is_some()) {
            let context = Context {
                directory: &self.directory,
                data_bytes: snapshot.stats().memory(),
                file_bytes: self.limits.file_bytes,
                value_file_bytes: self.volume.value_file_bytes(self.limits.file_bytes),
                free_bytes: self.volume.free(),
                lacks_headroom: self.volume.lacks_headroom(),
                garbage_max: &|live, dead| self.volume.garbage_max(live, dead),
            };
            let tiered_bytes = tiering.map_or(0, |_| snapshot.counted_bytes());
            let mut records =
                write_records(&mut snapshot, previous, &output, self.limits, context, tiering)?;
            records.manifest.tiered_bytes = tiered_bytes;
            root.write_all(&written.insert(records).manifest.encode())?;
        }
        let rest = cold::catch(|| snapshot.write(&mut root));
        rest.map_err(|failure| io::Error::new(ErrorKind::InvalidData, failure))??;
        self.finish(root.into_root(), meta)?;
        let mut none = Previous::default();
        let values = &mut written.as_mut().unwrap_or(&mut none).values;
        values.publish(&self.directory);
        *self.stubs.lock() = values.new_stubs().to_vec();
        *latest = written;
        Ok(output.bytes())
    }

    fn wants_key_files(&self, snapshot: &Snapshot, is_tiered: bool) -> bool {
        // Key files hold dead bytes too, which must never take the reserve for a whole snapshot
        // (`replica/admission/disk_space.rs`). An image frees them all.
        let needed = 2 * snapshot.stats().memory_with_tombstones() + self.limits.file_bytes;
        let pays =
            data_bytes(snapshot) >= self.limits.lap_bytes_min && self.volume.free() >= needed;
        // An image would read all cold values, and free none of their files.
        snapshot.level().rules().has_key_files
            && (pays || is_tiered || self.directory.has(&|_, has_users| has_users))
    }

    /// Notices if a peer's snapshot has replaced the files, or somebody has removed or cut one.
    fn look_for_files(&self, previous: &Previous) {
        for file in previous.manifest.files() {
            let len = self.disk.open_to_read(&file.name).and_then(|open| self.disk.len(&open));
            if !len.is_ok_and(|len| len == file.len) {
                self.directory.report_missing(&file.name);
            }
        }
    }

    /// Begins the file for the rest of a backup that must leave the memory. It is never finished.
    ///
    /// # Errors
    /// The disk's.
    pub fn begin_for_backup(&self) -> io::Result<SnapshotWriter<D>> {
        self.begin("backup")
    }

    /// Begins the file for an image from a peer.
    ///
    /// # Errors
    /// The disk's.
    pub fn begin_from(&self, peer: NodeId) -> io::Result<SnapshotWriter<D>> {
        self.begin(&format!("from-{peer}"))
    }

    fn begin(&self, purpose: &str) -> io::Result<SnapshotWriter<D>> {
        // A name of its own, because an earlier snapshot of a peer may still be under verification.
        // Relaxed: only the numbers' difference matters, and no other memory depends on them.
        let number = self.next_part.fetch_add(1, Ordering::Relaxed);
        SnapshotWriter::create(&self.disk, format!("{purpose}-{number}"), true)
    }

    /// Makes a whole file the root file of this snapshot, durably.
    ///
    /// # Errors
    /// The disk's; then the file is removed.
    pub fn finish(&self, root: SnapshotWriter<D>, meta: SnapshotMeta) -> io::Result<()> {
        // A start may have found an earlier root file of this name redundant.
        self.pins.lock().obsolete.retain(|it| *it != meta);
        root.finish(&snapshot_name(meta))
    }

    /// The snapshots in the directory, from the oldest to the newest.
    ///
    /// # Errors
    /// The disk's.
    pub fn list(&self) -> io::Result<Vec<SnapshotMeta>> {
        Ok(self.sorted_names()?.iter().filter_map(|name| snapshot_of(name)).collect())
    }

    /// The snapshot at `index`.
    ///
    /// # Errors
    /// The disk's; `NotFound` if there is none.
    pub fn find(&self, index: Index) -> io::Result<SnapshotMeta> {
        Ok(self.list()?.into_iter().find(|meta| meta.index == index).ok_or(ErrorKind::NotFound)?)
    }

    fn sorted_names(&self) -> io::Result<Vec<String>> {
        let mut names: Vec<String> = self.disk.list()?.into_iter().map(|(name, _)| name).collect();
        // Fixed-width hexadecimal numbers sort by name as by index and term.
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Keeps the files of a snapshot until the result is dropped. Any thread may call it.
    ///
    /// # Errors
    /// The disk's; `NotFound` if the snapshot is gone, `InvalidData` if its root file is damaged.
    pub fn pin(&self, meta: SnapshotMeta) -> io::Result<Arc<Pinned>> {
        let mut pins = self.pins.lock();
        if pins.leaving.contains(&meta) {
            return Err(ErrorKind::NotFound.into());
        }
        let pinned = Arc::new(Pinned::open(&self.disk, meta, &self.directory)?);
        pins.held.push(Arc::downgrade(&pinned));
        Ok(pinned)
    }

    /// Pins a snapshot for a transfer. Once it is replaced, its files count as expendable.
    pub(super) fn pin_to_send(&self, meta: SnapshotMeta) -> io::Result<Arc<Pinned>> {
        let pinned = self.pin(meta)?;
        self.pins.lock().sent.push(Arc::downgrade(&pinned));
        Ok(pinned)
    }

    /// True if the transfer of this snapshot must end, because the volume needs its space.
    pub fn must_end_transfer(&self, meta: SnapshotMeta) -> bool {
        self.volume.must_give_way(Expendable::Transfers)
            && self.pins.lock().obsolete.contains(&meta)
    }

    /// Tells the volume the bytes that only transfers keep, beside the `newest` snapshot.
    fn count_transfers(&self, newest: Option<SnapshotMeta>) {
        let mut pins = self.pins.lock();
        pins.sent.retain(|pin| pin.strong_count() > 0);
        let sent = pins.sent.iter().filter_map(Weak::upgrade);
        let replaced: Vec<_> = sent.filter(|pin| pins.obsolete.contains(&pin.meta())).collect();
        drop(pins);
        let files = replaced.iter().flat_map(|pin| pin.files());
        let mut lengths: BTreeMap<_, _> = files.map(|file| (&file.name, file.len)).collect();
        if let Some(newest) = newest.filter(|_| !lengths.is_empty()) {
            match Pinned::open(&self.disk, newest, &self.directory) {
                Ok(newest) => newest.files().iter().for_each(|it| _ = lengths.remove(&it.name)),
                // It may name any of those files.
                Err(_) => lengths.clear(),
            }
        }
        self.volume.set_held(Expendable::Transfers, lengths.values().sum());
    }

    /// Removes the files of the snapshots that an earlier process left unfinished.
    ///
    /// # Errors
    /// The disk's.
    pub fn remove_unfinished(&self) -> io::Result<()> {
        for (name, _) in self.disk.list()? {
            if is_temporary(&name) {
                self.disk.remove(&name)?;
            }
        }
        self.remove(&|_| false)
    }

    /// Removes all snapshots older than `meta`. Call it only after the log's snapshot record of
    /// `meta` is durable: until then recovery needs the older snapshot.
    ///
    /// # Errors
    /// The disk's.
    pub fn remove_older(&self, meta: SnapshotMeta) -> io::Result<()> {
        self.remove(&|other| other < meta)
    }

    /// At a start: removes the snapshots that a crash has left beside `kept`, as far as the log up
    /// to `last` makes them redundant. They would take the space of the next snapshot.
    ///
    /// # Errors
    /// The disk's.
    pub fn remove_redundant(&self, kept: SnapshotMeta, last: Index) -> io::Result<()> {
        self.remove(&|other| other.index <= last && other != kept)
    }

    /// Removes the files that only pins or cold values have kept, once these are dropped. Call it
    /// now and then.
    ///
    /// # Errors
    /// The disk's.
    pub fn remove_unpinned(&self) -> io::Result<()> {
        self.spill.release_if_unused();
        if self.has_unpinned() { self.remove(&|_| false) } else { Ok(()) }
    }

    /// True if a pin, or the last user of an unnamed file, has gone since the latest removal.
    pub fn has_unpinned(&self) -> bool {
        let has_dropped = self.pins.lock().held.iter().any(|pin| pin.strong_count() == 0);
        has_dropped || self.directory.has(&|file, has_users| !has_users && !file.is_named)
    }

    /// Removes the obsolete root files that no pin holds, and then the files that nothing names.
    fn remove(&self, is_obsolete: &dyn Fn(SnapshotMeta) -> bool) -> io::Result<()> {
        let _no_writes = self.previous.lock();
        let names = self.sorted_names()?;
        let mut kept: Vec<_> = names.iter().filter_map(|name| snapshot_of(name)).collect();
        let (pinned, leaving) = self.pins.lock().choose_leaving(&mut kept, is_obsolete);
        assert!(
            pinned.iter().all(|pin| !leaving.contains(&pin.meta())),
            "no root file is removed while its snapshot is pinned"
        );
        // Not under the lock of the pins: each removal waits for the disk.
        let removed = leaving.iter().try_for_each(|meta| self.disk.remove(&snapshot_name(*meta)));
        self.pins.lock().leaving.clear();
        removed?;
        self.count_transfers(kept.iter().max().copied());
        self.remove_unnamed(&names, &kept, pinned)
    }

    fn remove_unnamed(
        &self,
        names: &[String],
        kept: &[SnapshotMeta],
        mut users: Vec<Arc<Pinned>>,
    ) -> io::Result<()> {
        let mut is_kept: Vec<bool> = names.iter().map(|name| !is_data_file(name)).collect();
        if !is_kept.contains(&false) && !self.directory.has(&|_, _| true) {
            return Ok(());
        }
        for meta in kept {
            match Pinned::open(&self.disk, *meta, &self.directory) {
                Ok(user) => users.push(Arc::new(user)),
                // A damaged manifest may name any file. A later snapshot makes it obsolete.
                Err(error) if error.kind() == ErrorKind::InvalidData => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        // A manifest may name a file that is missing.
        let mut named: Vec<String> =
            users.iter().flat_map(|user| user.files()).map(|file| file.name.clone()).collect();
        named.sort();
        let is_named = |name: &str| named.binary_search_by(|it| it.as_str().cmp(name)).is_ok();
        let (mut used, forgotten) = self.directory.forget_unused(&is_named);
        used.sort();
        // Two files with the same content have one name, so a user of either keeps it.
        for (list, stays) in [(&forgotten, false), (&used, true), (&named, true)] {
            for at in list.iter().filter_map(|name| names.binary_search(name).ok()) {
                is_kept[at] = stays;
            }
        }
        for (name, _) in names.iter().zip(is_kept).filter(|(_, is_kept)| !is_kept) {
            assert!(!is_named(name), "no file is removed while a manifest names it: {name}");
            let is_used = used.binary_search(name).is_ok();
            assert!(!is_used, "no file is removed while a value lies in it: {name}");
            self.disk.unlink(name)?.free();
        }
        Ok(())
    }
}

impl Pins {
    /// Takes the snapshots that may go now out of `all`. Returns the pins, and those snapshots.
    fn choose_leaving(
        &mut self,
        all: &mut Vec<SnapshotMeta>,
        is_obsolete: &dyn Fn(SnapshotMeta) -> bool,
    ) -> (Vec<Arc<Pinned>>, Vec<SnapshotMeta>) {
        self.held.retain(|pin| pin.strong_count() > 0);
        let pinned: Vec<_> = self.held.iter().filter_map(Weak::upgrade).collect();
        let obsolete =
            all.iter().filter(|meta| is_obsolete(**meta) || self.obsolete.contains(meta));
        let is_pinned = |meta: &SnapshotMeta| pinned.iter().any(|pin| pin.meta() == *meta);
        (self.obsolete, self.leaving) = obsolete.copied().partition(is_pinned);
        all.retain(|meta| !self.leaving.contains(meta));
        (pinned, self.leaving.clone())
    }
}
