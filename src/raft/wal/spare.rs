//! Spare segments: files of the standard length that become a new segment by a rename, so that no
//! commit waits while 16 MiB are written. A spare is a dropped segment, whose old bytes need not be
//! zeroed because no old frame is valid under a new number, or the work of a [`SpareJob`], which
//! another thread runs.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::disk::{Disk, UnlinkedFile};
use super::segment::{self, FileKind};
use super::snapshots::is_full;

/// The number of spares that are kept at most, unless the disk has ample space.
pub(super) const SPARES_MAX: usize = 2;
/// Further spares need this much free space, …
const AMPLE_BYTES: u64 = 1 << 30;
/// … and take at most the free space divided by this.
const AMPLE_PART: u64 = 8;
/// The length of an oversized segment is a multiple of this.
const BLOCK_BYTES: u64 = 4096;

/// The spares of one log.
pub(super) struct Spares<D> {
    disk: Arc<D>,
    /// The length of a spare, in bytes.
    len: u64,
    /// The number of spares up to which dropped segments are recycled.
    count_max: usize,
    inventory: Arc<Mutex<Inventory>>,
}

#[derive(Debug)]
struct Inventory {
    /// The names of finished spares.
    ready: Vec<String>,
    /// The number of the next spare.
    next: u64,
    /// True while a job is under way.
    has_job: bool,
}

impl<D: Disk> Spares<D> {
    /// Finds the spares on the disk; removes those that are unfinished, of another length, or too
    /// many.
    pub(super) fn open(disk: Arc<D>, len: u64) -> io::Result<Spares<D>> {
        let (mut ready, mut next) = (Vec::new(), 1);
        for (name, file_len) in disk.list()? {
            let number = match FileKind::of(&name) {
                FileKind::Spare(number) | FileKind::Unfinished(number) => number,
                FileKind::Segment(_) | FileKind::Other => continue,
            };
            next = next.max(number + 1);
            let usable = FileKind::of(&name) == FileKind::Spare(number) && file_len == len;
            // An unfinished spare may lack zeros or a durable length: it is never used.
            if usable && ready.len() < SPARES_MAX {
                ready.push(name);
            } else {
                disk.remove(&name)?;
            }
        }
        let inventory = Arc::new(Mutex::new(Inventory { ready, next, has_job: false }));
        Ok(Spares { disk, len, count_max: SPARES_MAX, inventory })
    }

    /// Recycles up to `bytes` from now on, as far as the free space allows.
    pub(super) fn fit(&mut self, bytes: u64) -> io::Result<()> {
        let ample = self.disk.free_bytes().filter(|free| *free >= AMPLE_BYTES).unwrap_or(0);
        let former = self.count_max;
        self.count_max = ((bytes.min(ample / AMPLE_PART) / self.len) as usize).max(SPARES_MAX);
        for _ in self.count_max..former {
            let mut inventory = self.inventory.lock();
            let is_surplus = inventory.ready.len() > self.count_max;
            let Some(name) = inventory.ready.pop_if(|_| is_surplus) else { break };
            drop(inventory);
            self.disk.remove(&name)?;
        }
        Ok(())
    }

    /// A file of zeros or old frames with space for `len` bytes, to be renamed to a segment: a
    /// spare, or a new file if no spare is large enough. Returns its name and length. On an error
    /// nothing has changed.
    pub(super) fn take_or_make(&self, len: u64, is_first: bool) -> io::Result<(String, u64)> {
        if len > self.len {
            // The file is for one long batch. Writing zeros first would double the time for which
            // the log waits.
            return self.reserve(len.next_multiple_of(BLOCK_BYTES));
        }
        let mut inventory = self.inventory.lock();
        if let Some(spare) = inventory.ready.pop() {
            return Ok((spare, self.len));
        }
        let name = segment::unfinished_name(inventory.number());
        // The lock is not held across I/O: another thread may finish a spare meanwhile.
        drop(inventory);
        if is_first {
            self.disk.create(&name, self.len)?;
        } else {
            // Clients wait for this commit, and a segment of zeros takes as long as many syncs.
            self.disk.reserve(&name, self.len)?;
        }
        Ok((name, self.len))
    }

    /// A new file of `len` bytes whose blocks are only reserved. Returns its name and length.
    pub(super) fn reserve(&self, len: u64) -> io::Result<(String, u64)> {
        let name = segment::unfinished_name(self.inventory.lock().number());
        self.disk.reserve(&name, len)?;
        Ok((name, len))
    }

    /// Keeps the file `name` of `len` bytes as a spare, or removes it.
    pub(super) fn recycle(&self, name: &str, len: u64) -> io::Result<UnlinkedFile> {
        let mut inventory = self.inventory.lock();
        // An oversized segment would keep its space for good: only standard lengths are recycled.
        if len != self.len || inventory.ready.len() >= self.count_max {
            drop(inventory);
            return self.disk.unlink(name);
        }
        let spare = segment::spare_name(inventory.number());
        drop(inventory);
        match self.disk.rename(name, &spare) {
            // A file system keeps a reserve for removals, but not for renames.
            Err(error) if is_full(&error) => return self.disk.unlink(name),
            renamed => renamed?,
        }
        self.inventory.lock().ready.push(spare);
        Ok(UnlinkedFile::default())
    }

    /// Frees the space of a spare. False if there is none, or the disk refuses.
    pub(super) fn remove_one(&self) -> bool {
        let spare = self.inventory.lock().ready.pop();
        spare.is_some_and(|name| self.disk.remove(&name).is_ok())
    }

    /// True if there is a spare.
    pub(super) fn is_ready(&self) -> bool {
        !self.inventory.lock().ready.is_empty()
    }

    /// A job if there is no spare and none is being made.
    pub(super) fn wanted(&self, is_urgent: bool) -> Option<SpareJob<D>> {
        let mut inventory = self.inventory.lock();
        if inventory.has_job || !inventory.ready.is_empty() {
            return None;
        }
        inventory.has_job = true;
        let number = inventory.number();
        let (disk, inventory) = (Arc::clone(&self.disk), Arc::clone(&self.inventory));
        Some(SpareJob { disk, inventory, number, len: self.len, is_urgent })
    }
}

impl Inventory {
    fn number(&mut self) -> u64 {
        let number = self.next;
        self.next += 1;
        number
    }
}

/// Makes one spare segment; any thread may run it while the log is in use.
#[derive(Debug)]
#[must_use = "until the job is run or dropped the log hands out no other"]
pub struct SpareJob<D> {
    disk: Arc<D>,
    inventory: Arc<Mutex<Inventory>>,
    number: u64,
    len: u64,
    is_urgent: bool,
}

impl<D: Disk> SpareJob<D> {
    /// True if the log has used half of its current segment. Only then does a job that finds no
    /// space stop all writes: the first half takes the deletions that free space.
    pub fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Writes a segment of zeros, syncs it and adds it to the log's spares.
    ///
    /// # Errors
    /// The disk's. They are no reason to stop: the log makes its next segment itself when it needs
    /// one.
    pub fn run(self) -> io::Result<()> {
        let unfinished = segment::unfinished_name(self.number);
        let spare = segment::spare_name(self.number);
        // Under its final name only when it is whole and durable: see `Spares::open`.
        self.disk.create(&unfinished, self.len)?;
        self.disk.rename(&unfinished, &spare)?;
        self.inventory.lock().ready.push(spare);
        Ok(())
    }
}

impl<D> Drop for SpareJob<D> {
    fn drop(&mut self) {
        self.inventory.lock().has_job = false;
    }
}
