//! Runs the read commands of one forwarded request (*call*), at a member of the Raft group that
//! owns their keys. A later read must not see an older state than an earlier one, but the thread
//! `groups`, which serves all calls, must neither compute for long nor read the disk.
//!
//! So the reads begin in order, while the layout (the record of slot owners) and the transactions'
//! locks cannot change. A short read runs at once. Any other read becomes a *task* for a reader
//! thread, which *captures* its values now if it can (`src/store/read/task.rs`). The response may
//! cover only the first reads: the caller sends the rest again.
//!
//! A read of a key that is locked or in another group is sent back undone. That includes a *link*:
//! a key that a command reaches through the value of another key.

use nodesync_base::types::groups::Layout;
use nodesync_base::types::{
    Consumer, Failure, NoMemory, Outcome, Rejected, StopReason, UnixTime, Unknown,
};
use nodesync_base::values::cold;
use nodesync_commands::Command;
use nodesync_service::{CHUNK_WORK_MAX, work_done};
use nodesync_store::slot::slot_number;
use nodesync_store::{
    Locks, ReadPosition, ReadTask, ServedSizes, Store, Verdict, read_work, verdict,
};

use crate::wire::message::Body;

/// Once the outcomes have this many bytes, the remaining reads are left to a later call.
const READ_BYTES: usize = 4 << 20;

/// Which writes a read must see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadVisibility {
    /// All committed writes, even of a transaction that this group has not finished. A locked key
    /// is not read.
    Strong,
    /// All writes that this member has applied. Locks are ignored.
    PastLocks,
    /// Like `PastLocks`, and also this node's eventual writes, which are acknowledged but not in
    /// the log yet.
    Eventual,
}

/// The first reads of a call. Each has its outcome, or is a task.
pub(crate) struct CallReads {
    reads: Vec<StartedRead>,
    /// False for a call that only asks for a ReadIndex.
    has_commands: bool,
    clock: UnixTime,
    obeys_locks: bool,
    copy_revision: u64,
}

enum StartedRead {
    Done(Outcome),
    Task(ReadTask),
}

impl StartedRead {
    /// True if the read is a task without captured values, and so sees a later state of the store.
    fn runs_on_store(&self) -> bool {
        matches!(self, StartedRead::Task(task) if !task.is_captured())
    }
}

impl CallReads {
    /// Begins encoded reads at a node whose clock shows `clock`.
    ///
    /// # Errors
    /// The response that refuses the whole call.
    pub fn begin(
        store: &Store,
        clock: UnixTime,
        commands: &[u8],
        reading: ReadVisibility,
    ) -> Result<CallReads, Body> {
        let layout = store.groups.hold_layout().ok_or(Body::Unserved(Rejected::Loading.into()))?;
        let obeys_locks = reading == ReadVisibility::Strong;
        let locks = obeys_locks.then(|| store.groups.locks.read());
        let is_locked =
            |key: &[u8]| locks.as_ref().is_some_and(|locks| !locks.queue(key).is_empty());
        let view = store.view(reading == ReadVisibility::Eventual, clock);
        let copy_revision = store.following.copy_revision();
        store.prefetcher().prefetch_commands([commands]);

        let mut reads = Vec::new();
        let mut bytes = 0;
        let mut work = 0;
        for command in Command::decode_all(commands).map_while(Result::ok) {
            if command.is_write() {
                return Err(Body::Refused("a write is no read".into()));
            }
            // Links on the disk are left to the reader thread.
            let link_refusal = || {
                let check = || refusal_of_links(store, &layout, &is_locked, &command);
                if command.follows_links() { cold::without_reads(check).flatten() } else { None }
            };
            if let Some(refusal) =
                refusal(&layout, locks.as_deref(), &command).or_else(link_refusal)
            {
                reads.push(StartedRead::Done(refusal));
                continue;
            }

            let estimated = read_work(&command, ServedSizes(Some(store)));
            let mut lacks_memory = false;
            let outcome = view.read_at_once(&command, estimated, || {
                let result = view.read_large(&command, view.read(&command));
                lacks_memory = result.is_err();
                result.unwrap_or(Outcome::OUT_OF_MEMORY)
            });
            let read = match outcome {
                Some(_) if lacks_memory => break,
                Some(outcome) => {
                    bytes += outcome.quick_weight();
                    work += work_done(&command, &outcome, estimated);
                    StartedRead::Done(outcome)
                }
                None => {
                    let position = ReadPosition { layout: Some(&layout), obeys_locks };
                    let mut task = view.read_task(&command, position);
                    if task.count_captured(store, true).is_err() {
                        break;
                    }
                    bytes += task.load_bytes(store);
                    work += estimated;
                    StartedRead::Task(task)
                }
            };
            // Loading a cold value checks whether its key was used before, so a task's access is
            // recorded only after its run.
            if store.policies().wants_notes() && matches!(read, StartedRead::Done(_)) {
                store.access_tracker().note(&command, clock);
            }
            // A later read would show an older state than a task that runs on the store itself.
            let must_be_last = read.runs_on_store();
            // Check the links after the read too: the group that decides a transaction changes a
            // link without locking its key.
            reads.push(link_refusal().map_or(read, StartedRead::Done));
            if must_be_last || bytes >= READ_BYTES || work >= CHUNK_WORK_MAX {
                break;
            }
        }
        debug_assert!(
            !reads.iter().rev().skip(1).any(StartedRead::runs_on_store),
            "no read may show an older state than the one before it"
        );
        Ok(CallReads {
            reads,
            has_commands: !commands.is_empty(),
            clock,
            obeys_locks,
            copy_revision,
        })
    }

    /// True if [`CallReads::finish`] belongs on a reader thread.
    pub fn has_tasks(&self) -> bool {
        self.reads.iter().any(|read| matches!(read, StartedRead::Task(_)))
    }

    /// Runs the tasks, and returns the response.
    pub fn finish(self, store: &Store) -> Body {
        let has_tasks = self.has_tasks();
        let mut outcomes = Vec::with_capacity(self.reads.len());
        let mut bytes = 0;
        for read in self.reads {
            let outcome = match read {
                StartedRead::Done(outcome) => Some(outcome),
                StartedRead::Task(task) => run(store, task, self.clock, self.obeys_locks),
            };
            let Some(outcome) = outcome else { break };
            // Only the results of tasks can pass the limit that `begin` has kept.
            bytes += if has_tasks { outcome.quick_weight() } else { 0 };
            outcomes.push(outcome);
            if bytes >= READ_BYTES {
                break;
            }
        }
        if outcomes.is_empty() && self.has_commands {
            // The first read lacks working memory. The caller asks again, after a pause.
            return Body::Unserved(Unknown::Dropped.into());
        }
        // A full copy from a REPLICAOF source has been replacing the data meanwhile.
        if !store.following.was_whole_since(self.copy_revision) {
            outcomes.fill(Rejected::Copying.into());
        }
        Body::Outcomes(outcomes)
    }
}

/// Runs a task on a reader thread. `None` if it lacks working memory.
fn run(store: &Store, mut task: ReadTask, clock: UnixTime, obeys_locks: bool) -> Option<Outcome> {
    let link_refusal = |task: &ReadTask| {
        let command = task.command();
        let layout = store.layout().filter(|_| command.follows_links() && !task.is_captured())?;
        refusal_of_links(
            store,
            &layout,
            &|key| obeys_locks && store.groups.locks.is_locked(key),
            &command,
        )
    };
    if let Some(refusal) = link_refusal(&task) {
        return Some(refusal);
    }
    let memory = store.working_memory();
    let bytes = task.load_bytes(store).min(memory.nearly_all());
    let _reserved = match memory.try_reserve(Consumer::Load, bytes) {
        Ok(reserved) => reserved,
        Err(NoMemory::Busy(_)) => return None,
        Err(NoMemory::TooLarge) => return Some(Outcome::OUT_OF_MEMORY),
    };
    let outcome = task.run(store).unwrap_or(Ok(Outcome::Elsewhere([].into()))).ok()?;
    if store.policies().wants_notes() {
        store.access_tracker().note(&task.command(), clock);
    }
    Some(link_refusal(&task).unwrap_or(outcome))
}

/// The refusal of a read whose link leads to a key that is locked or in another group.
fn refusal_of_links(
    store: &Store,
    layout: &Layout,
    is_locked: &dyn Fn(&[u8]) -> bool,
    command: &Command<'_>,
) -> Option<Outcome> {
    let is_usable = |key: &Vec<u8>| layout.serves(slot_number(key)) && !is_locked(key);
    match cold::catch(|| store.slots.linked_keys(command, store.time())) {
        Ok(keys) if keys.iter().all(is_usable) => None,
        Ok(_) => Some(Outcome::sent_back([], StopReason::CrossesGroups)),
        Err(_) => Some(Outcome::Failed(Failure::Unreadable)),
    }
}

/// The refusal of a read whose keys are locked, or not served by this group.
fn refusal(layout: &Layout, locks: Option<&Locks>, command: &Command<'_>) -> Option<Outcome> {
    match verdict(layout, command) {
        Verdict::Here if !locks.is_some_and(|locks| locks.block(command)) => None,
        Verdict::Here => Some(Outcome::sent_back([], StopReason::KeyLocked)),
        Verdict::Elsewhere => Some(Outcome::sent_back([], StopReason::Elsewhere)),
        Verdict::Refused(failure) => Some(Outcome::Failed(failure)),
    }
}
