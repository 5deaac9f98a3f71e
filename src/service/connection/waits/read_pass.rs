//! Most reads need only memory, so the connection executes them itself, one after the other, and
//! encodes each reply at once. Such a *pass* ends at the first read that needs the disk, much time
//! or more working memory. That read and the later ones stay in their run (their batch of
//! commands).

use nodesync_base::types::{Consumer, Outcome, Rejected, Reserved, Shortage, UnixTime};
use nodesync_commands::Command;
use nodesync_store::{ServedSizes, Store, Verdict, read_work};

use super::read_tasks::FinishedRead;
use crate::connection::Connection;
use crate::connection::runs::phase::Phase;
use crate::node_view::NodeView;
use crate::write_chunks::{CHUNK_WORK_MAX, work_done};

/// The conditions under which reads are executed.
#[derive(Clone, Copy)]
pub(crate) struct ReadPass {
    /// True for eventual reads.
    pub is_local: bool,
    /// False if a read that lacks working memory fails.
    pub may_wait: bool,
    /// True if the caller holds the layout of slots, so that no slot can move to another group.
    pub holds_layout: bool,
    /// The revision of the full copy from a Redis source, taken before the first read.
    pub copy_revision: u64,
}

/// The reason why a pass has ended.
pub(crate) enum PassEnd {
    /// All reads have their replies, or the pass has done enough `work` for one turn.
    Done {
        work: u64,
    },
    /// The next read is slow, or needs the disk.
    NeedsReader,
    NeedsMemory(Shortage),
}

/// The working memory of the latest large reply, or the shortage that the next read must wait out.
type ReplyMemory = Option<Result<Reserved, Shortage>>;

impl ReadPass {
    /// Executes the next reads of the oldest run, and writes their replies.
    #[inline]
    pub fn run(self, conn: &mut Connection, view: &impl NodeView) -> PassEnd {
        let clock = view.clock();
        conn.long.release();
        let store = view.store();
        let records = store.view(self.is_local, clock);
        let touches = store.policies().wants_notes() && !conn.profile().no_touch;
        let has_cold = store.has_cold();
        let count = conn.run().command_count();
        let (mut done, mut misses, mut work) = (0, 0, 0);
        let mut memory = None;
        let mut stop = None;

        while conn.has_next_read() {
            let (command, cursor) = conn.runs.current.next_read();
            let mut estimated = 0;
            let outcome = if let Some(tasks) = &mut conn.read_tasks
                && let Some(finished) = tasks.take(&records, &command, count - done, view.turn())
            {
                misses += usize::from(finished.was_cold);
                Some(self.admit_finished(store, finished, &mut memory))
            } else {
                estimated = read_work(&command, ServedSizes(Some(store)));
                let read = || self.read_with_memory(view, store, &command, clock, &mut memory);
                records.read_at_once(&command, estimated, read)
            };
            let Some(mut outcome) = outcome else {
                stop = Some(PassEnd::NeedsReader);
                break;
            };
            if let Some(Err(shortage)) = memory {
                stop = Some(PassEnd::NeedsMemory(shortage));
                break;
            }
            done += 1;
            // Note the access for eviction only here, so that a failed attempt does not count as a
            // use.
            if touches {
                store.access_tracker().note(&command, clock);
            }
            if let Some(rejected) = self.refusal(store, &command) {
                outcome = rejected.into();
            } else {
                if estimated > 0 {
                    work += work_done(&command, &outcome, estimated);
                }
                misses += usize::from(has_cold && loads_while_replying(&outcome));
            }
            drop(command);
            if !conn.reply_to_read(cursor, outcome) || work >= CHUNK_WORK_MAX {
                break;
            }
        }

        match stop {
            None => conn.end_reads(),
            Some(_) => conn.runs.current.phase = Phase::Rest,
        }
        if has_cold {
            store.read_counts.add(done.saturating_sub(misses), misses.min(done));
        }
        match &mut conn.read_tasks {
            Some(_) if done == count => conn.read_tasks = None,
            // Each read has its own time to wait for memory.
            Some(tasks) if done > 0 => tasks.memory_until = None,
            _ => {}
        }
        if let (None, Some(Ok(reserved))) = (&stop, memory) {
            conn.responder.writer.hold(reserved);
        }
        stop.unwrap_or(PassEnd::Done { work })
    }

    /// Executes one read. The outcome is void if this sets `memory` to a shortage.
    #[inline(always)]
    fn read_with_memory(
        self,
        view: &impl NodeView,
        store: &Store,
        command: &Command<'_>,
        clock: UnixTime,
        memory: &mut ReplyMemory,
    ) -> Outcome {
        let outcome = view.read(command, self.is_local, clock);
        if !store.memory.is_large_read(command, &outcome) {
            return outcome;
        }
        // The pass has gone on, so the previous large reply is in the output, and needs no
        // reservation.
        *memory = None;
        let records = store.view(self.is_local, clock);
        self.keep_memory(records.read_for_client(command, outcome, self.may_wait), memory)
    }

    /// Reserves the memory for the reply to a read that a reader thread has run.
    #[inline(never)]
    fn admit_finished(
        self,
        store: &Store,
        read: FinishedRead,
        memory: &mut ReplyMemory,
    ) -> Outcome {
        *memory = None;
        let budget = store.working_memory();
        let admitted = read.result.and_then(|outcome| {
            let reserved = match outcome.own_bytes() {
                // The read's loads were admitted, and a second attempt would repeat them.
                bytes if read.was_cold && bytes > budget.small_bytes() => {
                    budget.force(Consumer::Reply, bytes)
                }
                bytes => budget.admit(Consumer::Reply, bytes, self.may_wait)?,
            };
            Ok((outcome, reserved))
        });
        self.keep_memory(admitted, memory)
    }

    fn keep_memory(
        self,
        result: Result<(Outcome, Reserved), Shortage>,
        memory: &mut ReplyMemory,
    ) -> Outcome {
        match result {
            Ok((outcome, reserved)) => {
                *memory = Some(Ok(reserved));
                outcome
            }
            Err(shortage) => {
                *memory = self.may_wait.then_some(Err(shortage));
                Rejected::Busy.into()
            }
        }
    }

    /// The error that replaces the outcome of a read, if the store has changed under it.
    #[inline(always)]
    fn refusal(self, store: &Store, command: &Command<'_>) -> Option<Rejected> {
        // The pass began in a cluster of one group. This thread may have stood still while a second
        // group was added and the key's slot moved there.
        if !self.holds_layout && store.groups.verdict(command) != Verdict::Here {
            return Some(Rejected::Busy);
        }
        (!store.following.was_whole_since(self.copy_revision)).then_some(Rejected::Copying)
    }
}

/// True if the reply loads cold values or pages while it is written.
fn loads_while_replying(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Elements(_) | Outcome::Deferred(_)) && outcome.is_cold()
}
