//! The one way in which a read runs beside the writer, for a client of any node:
//!
//! 1. At its position in the order, the caller checks ownership and locks, and keeps them still.
//! 2. A read that is short and resident runs [at once](View::read_at_once).
//! 3. Any other one becomes a [`ReadTask`], which captures its records. The caller releases all
//!    locks, and a reader thread runs the task.
//!
//! A few reads learn their keys from values, and cannot capture them without the disk or a long
//! scan. They run on the store as it is by then, and validate the first step afterwards.

use std::sync::Arc;

use nodesync_base::types::groups::Layout;
use nodesync_base::types::{
    Consumer, Failure, Outcome, Record, Reserved, Shortage, UnixTime, Value,
};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Estimate, Records, Scope, Sizes};

use super::captured::CapturedCommand;
use super::reader_job::{Pending, ReaderJob};
use crate::Store;
use crate::records::slot::slot_number;
use crate::records::view::View;

/// The most work of a read on a thread that other clients share. It takes some ten milliseconds.
pub const INLINE_WORK_MAX: u64 = 64 << 20;

/// A task counts at most the working memory divided by this, because a write seldom replaces all
/// pages of a large value.
const CAPTURED_PART: usize = 8;

/// The most readers that share the keys of an MGET.
const MGET_PARTS_MAX: usize = 16;

/// The estimated work of a read beyond the length of its reply.
#[inline]
pub fn read_work(command: &Command<'_>, sizes: impl Sizes) -> u64 {
    if command.may_take_long() { Estimate::new(sizes).next(command).work } else { 0 }
}

/// True if the records of the keys that a read names decide its outcome.
pub(super) fn needs_only_named_keys(command: &Command<'_>) -> bool {
    match command {
        // The state of an absent key is the latest version of the store.
        Command::Watch(_) => false,
        Command::Sort(sort) => !sort.has_patterns(),
        _ => matches!(command.scope(), Scope::NamedKeys) && !command.follows_links(),
    }
}

/// The state of the group by which a read was allowed. Nothing changes it while a task begins.
#[derive(Clone, Copy, Debug)]
pub struct ReadPosition<'a> {
    /// `None` in a cluster of one group.
    pub layout: Option<&'a Arc<Layout>>,
    /// True if the read must not pass a key that a transaction has locked.
    pub obeys_locks: bool,
}

impl View<'_> {
    /// The outcome of `read`, which runs a command with this [work](read_work). `None` if the
    /// command needs a [task](View::read_task).
    #[inline(always)]
    pub fn read_at_once(
        &self,
        command: &Command<'_>,
        work: u64,
        read: impl FnOnce() -> Outcome,
    ) -> Option<Outcome> {
        if work > INLINE_WORK_MAX {
            None
        } else if self.store.has_cold() {
            cold::without_reads(read).or_else(|| self.defer_long_mget(command))
        } else {
            Some(read())
        }
    }

    /// True if a command names a key whose value is on the disk, or a part of it.
    pub fn meets_cold(&self, command: &Command<'_>) -> bool {
        let mut meets = false;
        command.for_each_key(&mut |key| {
            meets |= self.see_stored(key, |record| record.is_some_and(Record::is_cold));
        });
        meets
    }

    /// Captures a read for a reader thread. It reads no disk.
    pub fn read_task(&self, command: &Command<'_>, position: ReadPosition<'_>) -> ReadTask {
        let copy_revision = self.store.following.copy_revision();
        let locks_revision = position.obeys_locks.then(|| self.store.groups.locks.revision());
        let complete = if command.follows_links() {
            cold::without_reads(|| self.capture_linked(command))
        } else {
            needs_only_named_keys(command).then(|| self.capture(command))
        };
        ReadTask {
            queued: Reserved::default(),
            has_all_records: complete.is_some(),
            captured: Arc::new(complete.unwrap_or_else(|| self.capture(command))),
            is_newest: self.is_newest,
            clock: self.clock,
            layout: position.layout.cloned(),
            locks_revision,
            copy_revision,
        }
    }
}

/// A read that is slow, or needs the disk.
#[derive(Debug)]
pub struct ReadTask {
    /// Counts the captured values while the task waits for a reader.
    queued: Reserved,
    captured: Arc<CapturedCommand>,
    /// False if the read needs further keys, and so runs on the store itself.
    has_all_records: bool,
    is_newest: bool,
    clock: UnixTime,
    layout: Option<Arc<Layout>>,
    /// `None` if the read ignores locks.
    locks_revision: Option<u64>,
    copy_revision: u64,
}

/// The outcome of a task, or the working memory that it has lacked. `None` if the read must begin
/// anew.
pub type TaskResult = Option<Result<Outcome, Shortage>>;

impl ReadTask {
    /// The read.
    pub fn command(&self) -> Command<'_> {
        self.captured.command()
    }

    /// True if its outcome is that of the moment at which it began. Otherwise it is of a later one.
    pub fn is_captured(&self) -> bool {
        self.has_all_records
    }

    /// The memory of the whole values that it loads. The caller reserves it.
    pub fn load_bytes(&self, store: &Store) -> usize {
        // Such a task fails before its first load.
        if self.captured.loads_more_than(store.memory.read_load_max()) {
            0
        } else {
            self.captured.load_bytes()
        }
    }

    /// Counts the values of a long read. Writes may replace them while it waits for a reader, and
    /// then it alone keeps them in memory.
    ///
    /// # Errors
    /// Other requests hold the working memory, and the read `may_wait`.
    pub fn count_captured(&mut self, store: &Store, may_wait: bool) -> Result<(), Shortage> {
        if self.command().may_take_long() {
            let memory = store.working_memory();
            let bytes: usize = self.captured.shares().iter().map(Value::record_bytes).sum();
            let bytes = bytes.min(memory.max() / CAPTURED_PART);
            self.queued = memory.admit_or_force(Consumer::Read, bytes, may_wait)?;
        }
        Ok(())
    }

    /// Runs the read, on a thread that may wait and holds no lock.
    pub fn run(&mut self, store: &Store) -> TaskResult {
        // The read itself may need all working memory. The threads bound the tasks that run.
        self.queued = Reserved::default();
        if self.captured.loads_more_than(store.memory.read_load_max()) {
            return Some(Ok(Outcome::Failed(Failure::TooMuchToRead)));
        }
        let command = self.captured.command();
        let view = store.view(self.is_newest, self.clock);
        let read = |view: &View<'_>| {
            if self.has_all_records {
                self.captured.run(store, Some(view.headroom()))
            } else {
                view.read(&command)
            }
        };
        let result = view.repeat_with_memory(view.within_headroom(&read), &read);

        // A key looks absent while the store copies a source. It may also have left with its slot,
        // if there was no layout yet for the caller to keep still.
        let was_whole = store.following.copy_revision() == self.copy_revision
            && (self.layout.is_some() || !store.has_groups());
        (was_whole && (self.has_all_records || self.is_still_allowed(&view, &command)))
            .then_some(result)
    }

    /// True if ownership and locks have allowed the read ever since it began.
    fn is_still_allowed(&self, view: &View<'_>, command: &Command<'_>) -> bool {
        let store = view.store;
        let (Some(before), Some(after)) = (&self.layout, store.layout()) else { return true };

        // A slot with the same owner and epoch has had its records here all the time.
        let mut has_stayed = true;
        if command.concerns_all_keys() || command.follows_links() {
            has_stayed = after.owners == before.owners;
        }
        command.for_each_key(&mut |key| {
            let slot = slot_number(key);
            has_stayed &= after.owners.get(slot) == before.owners.get(slot);
        });

        // A transaction may have locked one key and committed elsewhere, before another key was
        // written. The read must not show that write without the transaction.
        let locks = &store.groups.locks;
        let Some(began_at) = self.locks_revision.filter(|it| *it != locks.revision()) else {
            return has_stayed;
        };
        let has_passed_no_lock = match command {
            // Its patterns may name any key in the slot of the sorted one, and none is captured.
            Command::Sort(sort) => {
                !command.concerns_all_keys()
                    && !locks.was_slot_locked_since(slot_number(sort.key), began_at)
            }
            _ => self.captured.is_current(view),
        };
        has_stayed && has_passed_no_lock
    }

    /// Appends the jobs that run the task. `reserved` is the memory of its loads.
    pub fn start(mut self, reserved: Reserved, jobs: &mut Vec<ReaderJob>) -> RunningRead {
        let is_long = self.captured.command().may_take_long();
        let parts = match self.captured.split(MGET_PARTS_MAX) {
            Some(parts) => parts.into_iter().map(Arc::new).collect(),
            None => vec![Arc::clone(&self.captured)],
        };
        let start_part = |captured| {
            let queued = std::mem::take(&mut self.queued);
            let mut part = ReadTask { captured, queued, layout: self.layout.clone(), ..self };
            let (mut job, result) = ReaderJob::new(move |store: &Store| part.run(store));
            job.is_long = is_long;
            jobs.push(job);
            result
        };
        let parts = parts.into_iter().map(start_part).collect();
        RunningRead { task: self, parts, _reserved: reserved }
    }
}

/// A task that reader threads run.
#[derive(Debug)]
pub struct RunningRead {
    task: ReadTask,
    parts: Vec<Pending<TaskResult>>,
    _reserved: Reserved,
}

impl RunningRead {
    /// True once the readers are done.
    pub fn is_ready(&self) -> bool {
        self.parts.iter().all(Pending::is_ready)
    }

    /// True if it has met a cold value.
    pub fn has_cold(&self) -> bool {
        self.task.captured.records().any(Record::is_cold)
    }

    /// True if the read would have the same outcome if it began now.
    pub fn is_current(&self, view: &View<'_>) -> bool {
        self.task.has_all_records && self.task.captured.is_current(view)
    }

    /// The result of a read that is ready.
    pub fn finish(self) -> TaskResult {
        debug_assert!(self.is_ready());
        if let [whole] = &self.parts[..] {
            return whole.take()?;
        }
        let parts: Option<Result<_, _>> = self.parts.iter().map(|part| part.take()?).collect();
        Some(parts?.map(Outcome::joined_values))
    }
}
