//! Reads that meet cold values.
//!
//! A thread that must not wait tries a read [without the disk](View::read_resident). If that fails,
//! a reader thread runs the same read on the store as it is by then.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use nodesync_base::codec::Reader;
use nodesync_base::types::{Database, Outcome, Record, Reserved, Shortage, UnixTime, huge_loads};
use nodesync_base::values::cold;
use nodesync_commands::{Command, MGet, Records};

use super::deferred_reads::needs_all_at_once;
use super::reader_job::{Pending, ReaderJob};
use crate::Store;
use crate::records::map::Map;
use crate::records::slot::slot_of;
use crate::records::view::View;

/// The most readers that share the keys of an MGET.
const MGET_PARTS_MAX: usize = 16;

/// A shorter load reserves no memory.
const RESERVED_BYTES_MIN: usize = 256 << 10;

/// The loads of requests that can wait share [`Store::load_max`] divided by this.
const LOADS_PART: usize = 2;

/// The working memory that loads do not wait for, such as the reply of a client that does not read.
#[derive(Debug, Default)]
pub(crate) struct StalledMemory {
    bytes: AtomicUsize,
    /// True if a load has found room in the share since the latest look.
    has_progress: AtomicBool,
}

/// The reads of this node's clients since it has had cold values.
#[derive(Debug, Default)]
pub struct ReadCounts {
    /// Those that were served from memory.
    pub hits: AtomicU64,
    /// Those that have waited for the disk.
    pub misses: AtomicU64,
}

impl ReadCounts {
    /// Counts commands.
    pub fn add(&self, hits: usize, misses: usize) {
        for (counter, count) in [(&self.hits, hits), (&self.misses, misses)] {
            if count > 0 {
                counter.fetch_add(count as u64, Ordering::Relaxed);
            }
        }
    }
}

/// The records of a command's keys before it runs, with tombstones. While these clones exist, no
/// writer changes one in place or reuses its address.
#[derive(Debug)]
pub struct ReadSet {
    records: Vec<Option<Record>>,
    /// The time by which keys and fields had expired.
    time: UnixTime,
    layout_revision: u64,
    copy_revision: u64,
}

impl ReadSet {
    /// True if a value is cold, or a part of one.
    pub fn has_cold(&self) -> bool {
        self.records.iter().flatten().any(Record::is_cold)
    }

    /// The number of whole values that are cold.
    pub fn stub_count(&self) -> usize {
        self.stubs().count()
    }

    /// The memory of the whole values that the read loads.
    pub fn loaded_bytes(&self) -> usize {
        let mut seen = Map::default();
        let is_new =
            |stub: &&Record| self.records.len() == 1 || seen.put((*stub).clone()).is_none();
        let missing = self.stubs().filter(|stub| huge_loads::get(stub).is_none());
        missing.filter(is_new).map(Record::value_weight).sum()
    }

    /// True if the read needs more of these values at once than a read may load. One value can
    /// always be read: it was in memory when it was written.
    pub fn is_too_much(&self, store: &Store, command: &Command<'_>) -> bool {
        let largest = self.stubs().map(Record::value_weight).max().unwrap_or(0);
        needs_all_at_once(command) && self.loaded_bytes() > store.read_load_max().max(largest)
    }

    fn stubs(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().flatten().filter(|record| record.is_stub())
    }

    /// True if the keys of `command` have not changed since. Any outcome in between still holds.
    pub fn is_current(&self, view: &View<'_>, command: &Command<'_>) -> bool {
        let now = view.read_set(command);
        let address = |record: &Option<Record>| record.as_ref().map(Record::address);
        let may_have_expired = |it: &Record| it.first_deadline().is_some_and(|at| at < now.time);
        // The records of linked keys are not among these.
        !command.follows_links()
            && self.records.iter().map(address).eq(now.records.iter().map(address))
            && (self.time == now.time || !self.records.iter().flatten().any(may_have_expired))
    }
}

/// A read that reader threads run.
#[derive(Debug)]
pub struct ColdRead {
    before: ReadSet,
    parts: Vec<Pending<Result<Outcome, Shortage>>>,
    /// The memory of the loaded values.
    _reserved: Reserved,
}

impl ColdRead {
    /// True once the readers are done.
    pub fn is_ready(&self) -> bool {
        self.parts.iter().all(Pending::is_ready)
    }

    /// The outcome of a read that is ready, or the working memory that it has lacked. `None` if it
    /// must run again. `is_in_order`: it has begun after all earlier reads of its client had ended.
    pub fn finish(
        self,
        view: &View<'_>,
        command: &Command<'_>,
        is_in_order: bool,
    ) -> Option<Result<Outcome, Shortage>> {
        // A key looks absent while its slot is away, or while the store copies a source.
        let was_served = view.store.layout_revision() == self.before.layout_revision
            && view.store.copy_revision() == self.before.copy_revision;
        // Readers overtake each other, so their outcomes may be of different times, in any order.
        let is_one_moment = is_in_order && self.parts.len() == 1;
        if !(was_served && (is_one_moment || self.before.is_current(view, command))) {
            return None;
        }
        if let [whole] = &self.parts[..] {
            return whole.take();
        }
        let parts = self.parts.iter().map(|part| part.take()?.ok());
        Some(Ok(Outcome::joined_values(parts.collect::<Option<_>>()?)))
    }
}

impl Store {
    /// The most bytes of several cold values, or of cold pages, that one read may hold at once.
    pub fn read_load_max(&self) -> usize {
        let is_bounded = self.tiering.disk_max() > 0 && self.memory_max() > 0;
        let max = if is_bounded { self.memory.load_max() as usize } else { usize::MAX };
        max.min(self.working_memory().max_with_spare())
    }

    /// Reserves the working memory for whole values that a request is about to load. On a large
    /// machine that budget may exceed `maxmemory`, so a request that `may_wait` gets less of it.
    pub fn admit_load(&self, bytes: usize, may_wait: bool) -> Result<Reserved, Shortage> {
        let memory = self.working_memory();
        // One huge value is in no budget, so only the process shows whether another one fits.
        if bytes >= huge_loads::BYTES_MIN
            && huge_loads::bytes() > 0
            && memory.free_in_process() < bytes
        {
            return Err(Shortage(memory.nearly_all()));
        }
        if bytes < RESERVED_BYTES_MIN || !may_wait || self.memory_max() == 0 {
            return memory.admit_reply(bytes, may_wait);
        }
        let share = self.memory.load_max() as usize / LOADS_PART;
        // A value that fills the share passes once few others are left.
        let used_max = share.saturating_sub(bytes).max(share / 4);
        let used = memory.used();
        let stalled = self.stalled.bytes.fetch_min(used, Ordering::Relaxed);
        if used.saturating_sub(stalled) > used_max {
            return Err(Shortage(bytes.min(memory.nearly_all())));
        }
        self.stalled.has_progress.store(true, Ordering::Relaxed);
        if bytes <= memory.small_bytes() {
            return Ok(memory.count(bytes));
        }
        memory.admit_reply(bytes, may_wait)
    }

    /// Call it each second. After one without a load, the memory in use no longer counts against
    /// the share of loads. The working memory and `--max-client-memory` still bound it.
    pub fn note_stalled_memory(&self) {
        if !self.stalled.has_progress.swap(false, Ordering::Relaxed) {
            self.stalled.bytes.store(self.working_memory().used(), Ordering::Relaxed);
        }
    }
}

impl View<'_> {
    /// The outcome of [`View::read`], unless that needs the disk.
    pub fn read_resident(&self, command: &Command<'_>) -> Option<Outcome> {
        cold::without_reads(|| self.read(command))
    }

    /// Clones the records of a command's keys.
    pub fn read_set(&self, command: &Command<'_>) -> ReadSet {
        let (store, mut records) = (self.store, Vec::new());
        let (layout_revision, copy_revision) = (store.layout_revision(), store.copy_revision());
        command.for_each_key(&mut |key| {
            let slot = store.slots[slot_of(key)].read();
            let newest = || slot.newest(key, store.floor_of(Database::of(key)));
            records.push(if self.is_newest { newest() } else { slot.base.get(key) }.cloned());
        });
        ReadSet { records, time: self.time_of_fields(), layout_revision, copy_revision }
    }

    /// Appends the jobs of a read. If it `may_split`, the keys of an MGET load side by side, but a
    /// write to one of them spoils the read.
    pub fn begin_cold_read(
        &self,
        command: &Command<'_>,
        before: ReadSet,
        reserved: Reserved,
        may_split: bool,
        jobs: &mut Vec<ReaderJob>,
    ) -> ColdRead {
        let (mut parts, is_newest, clock) = (Vec::new(), self.is_newest, self.clock);
        let mut add = |part: &Command<'_>| {
            let encoded = part.to_vec();
            let (mut job, pending) = ReaderJob::new(move |store: &Store| {
                let read = Command::decode(&mut Reader::new(&encoded)).expect("it was encoded");
                let view = store.view(is_newest, clock);
                view.read_large(&read, view.read_bounded(&read))
            });
            job.is_long = part.may_take_long();
            jobs.push(job);
            parts.push(pending);
        };
        // Each part would load its own copy of a key that is named twice.
        let are_distinct =
            || before.stubs().map(Record::value_weight).sum::<usize>() == before.loaded_bytes();
        match command {
            Command::MGet(MGet { keys }) if may_split && keys.len() > 1 && are_distinct() => {
                for part in keys.chunks(keys.len().div_ceil(MGET_PARTS_MAX)) {
                    add(&MGet { keys: part.to_vec() }.into());
                }
            }
            _ => add(command),
        }
        ColdRead { before, parts, _reserved: reserved }
    }
}
