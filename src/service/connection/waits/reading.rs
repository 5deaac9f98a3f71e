//! Takes a run (a batch of commands) that only reads to its replies. Strong reads first need a
//! ReadIndex (thesis §6.4); eventual reads do not. `read_pass` then executes them on the client's
//! thread. The other states wait for whatever has stopped that pass.
//!
//! A key is *overdue* if it has expired by this node's clock, but not yet by the log's time. A
//! strong read of such a key first needs a *tick*: a log entry that carries the present time.

use std::borrow::Cow;

use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, Reserved, Shortage};
use nodesync_store::{ReadPosition, ReaderJob, Walk, serves_all};

use super::read_pass::{PassEnd, ReadPass};
use super::{Wait, waiting_time};
use crate::completion::ClientAnswer;
use crate::connection::caching::track_reads;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::node_view::{NodeView, RunKind};
use crate::shell::Request;
use crate::write_chunks::CHUNK_WORK_MAX;

/// The state of a run whose reads are not all executed yet.
pub(crate) enum ReadWait {
    /// Eventual reads, which see this node's undrained writes too.
    Local,
    /// Strong reads need a ReadIndex (thesis §6.4), or the outcomes of other groups.
    Strong,
    /// The reads may meet an overdue key, and need a tick.
    Tick,
    /// The first read waits until other requests have freed memory. Its ReadIndex stays valid.
    Memory { shortage: Shortage, until: Now },
    /// Reader threads work on the next reads. Or the first read has met a damaged block, and waits
    /// for its repair until `retry_at`.
    Readers { retry_at: Option<Now> },
    /// KEYS or SCAN walks through the store, and yields to other clients between its turns.
    Walk(Box<RunningWalk>),
}

/// A walk through the store, with the store's revisions at its start.
pub(crate) struct RunningWalk {
    walk: Walk,
    layout_revision: u64,
    copy_revision: u64,
    /// The deadline of the wait for working memory, if an earlier attempt has lacked memory.
    memory_until: Option<Now>,
}

impl ReadWait {
    /// Executes the reads, or first asks for a ReadIndex, a tick or another group.
    #[inline]
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        match self {
            ReadWait::Local => {
                view.count(RunKind::LocalRead);
                self.execute(conn, view, true).unwrap_or_else(|| forward(conn, view, true))
            }
            // One ReadIndex serves the whole run: all its reads had arrived before the request.
            ReadWait::Strong if conn.has_read_index => self.take(conn, view, ClientAnswer::MayRead),
            ReadWait::Strong => {
                view.count(RunKind::Read);
                if view.store().has_groups() && !are_served(view, &encoded(conn)) {
                    return forward(conn, view, false);
                }
                Some(Next::Ask(Request::Read))
            }
            ReadWait::Tick => Some(Next::Ask(Request::ReadAfterTick)),
            &mut ReadWait::Memory { shortage, until } => {
                self.await_memory(conn, view, shortage, until)
            }
            ReadWait::Walk(running) => match running.advance(conn, view) {
                Ok(next) => next,
                Err((shortage, until)) => {
                    *self = ReadWait::Memory { shortage, until };
                    queue_for_memory(conn, view, shortage);
                    Some(Next::Yield)
                }
            },
            ReadWait::Readers { retry_at: Some(at) } if view.now() < *at => conn.sleep_until(*at),
            ReadWait::Readers { .. }
                if conn.read_tasks.as_ref().is_some_and(|tasks| !tasks.is_ready()) =>
            {
                await_readers(conn, view)
            }
            ReadWait::Readers { .. } => {
                let may_wait =
                    conn.read_tasks.as_ref().is_none_or(|tasks| tasks.may_wait(view.now()));
                self.execute(conn, view, may_wait).unwrap_or_else(|| restart(conn))
            }
        }
    }

    /// Takes a ReadIndex, or the outcomes of forwarded reads.
    #[inline]
    pub fn take(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        match answer {
            ClientAnswer::MayRead
                if matches!(self, ReadWait::Strong) && meets_overdue(conn, view) =>
            {
                *self = ReadWait::Tick;
                return None;
            }
            ClientAnswer::MayRead => {
                conn.has_read_index = true;
                return self.execute(conn, view, true).unwrap_or_else(|| restart(conn));
            }
            // The outcomes may cover only the first reads. The others become the rest of the run.
            ClientAnswer::Outcomes(outcomes, _) => conn.finish_reads(outcomes),
            answer => return conn.fail_run(view, answer.unserved()),
        }
        conn.done(view)
    }

    /// Executes the reads, or begins a walk through the store. `None` if this group does not serve
    /// them. A read that lacks working memory fails, unless it `may_wait`.
    fn execute(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        may_wait: bool,
    ) -> Option<Option<Next>> {
        let store = view.store();
        let is_local = conn.run().kind() == RunKind::LocalRead;
        // Hold the layout, so that no slot leaves while the reads run.
        let layout = store.groups.hold_layout();
        if layout.as_ref().is_some_and(|layout| !serves_all(layout, &encoded(conn))) {
            return None;
        }
        // Strong reads must not pass a locked key: its transaction may be committed already.
        let locks = (layout.is_some() && !is_local).then(|| store.groups.locks.read());
        if locks.as_ref().is_some_and(|locks| locks.block_any(&encoded(conn))) {
            return None;
        }
        let copy_revision = store.following.copy_revision();
        let walk =
            conn.run().unlogged().and_then(|command| Walk::new(&command, is_local, view.clock()));
        if let Some(walk) = walk {
            *self = ReadWait::Walk(Box::new(RunningWalk {
                walk,
                layout_revision: view.store().layout_revision(),
                copy_revision,
                memory_until: None,
            }));
            return Some(None);
        }
        track_reads(view, &conn.run().keys);
        conn.forbid_caching_linked();
        // A single short read has too few keys to gain from a prefetch.
        if (conn.run().command_count() > 1 || !conn.run().has_short_reads())
            && conn.read_tasks.is_none()
        {
            store.prefetcher().prefetch_commands([conn.run().unanswered()]);
        }
        let pass = ReadPass { is_local, may_wait, holds_layout: layout.is_some(), copy_revision };
        let next = match pass.run(conn, view) {
            PassEnd::Done { work: ..CHUNK_WORK_MAX } => None,
            PassEnd::Done { .. } => Some(Next::Yield),
            PassEnd::NeedsMemory(shortage) => self.lack_memory(conn, view, shortage),
            PassEnd::NeedsReader => {
                let position =
                    ReadPosition { layout: layout.as_deref(), obeys_locks: locks.is_some() };
                let (next, jobs) = self.begin_tasks(conn, view, position, may_wait);
                // A job takes these locks itself, and runs on this thread if the node has no reader
                // threads.
                drop((locks, layout));
                for job in jobs {
                    view.submit_read(job);
                }
                return Some(next);
            }
        };
        conn.note_time(view);
        Some(next)
    }

    /// Queues the next read for the working memory that it lacks.
    #[cold]
    fn lack_memory(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        shortage: Shortage,
    ) -> Option<Next> {
        let until = view.now() + conn.request_timeout;
        let until = conn
            .read_tasks
            .as_mut()
            .map_or(until, |tasks| *tasks.memory_until.get_or_insert(until));
        *self = ReadWait::Memory { shortage, until };
        queue_for_memory(conn, view, shortage);
        Some(Next::Yield)
    }

    /// Prepares the next read for the reader threads, and returns their jobs. The read's ReadIndex
    /// stays valid.
    #[inline(never)]
    fn begin_tasks(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        position: ReadPosition<'_>,
        may_wait: bool,
    ) -> (Option<Next>, Vec<ReaderJob>) {
        let tasks = conn.read_tasks.get_or_insert_default();
        let pause = tasks.take_pause();
        let mut jobs = Vec::new();
        if pause.is_none() {
            match tasks.begin(&conn.runs.current, view, position, may_wait) {
                Ok(begun) => jobs = begun,
                Err(shortage) => return (self.lack_memory(conn, view, shortage), jobs),
            }
        }
        *self = ReadWait::Readers { retry_at: pause.map(|pause| view.now() + pause) };
        (None, jobs)
    }

    /// Reads again when the client has its turn in the queue for working memory, or at `until`.
    #[cold]
    fn await_memory(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        shortage: Shortage,
        until: Now,
    ) -> Option<Next> {
        // The last attempt may use the whole budget. If clients that do not read hold the rest,
        // this takes them above `--max-client-memory`.
        let may_wait = waiting_time(view) < until;
        // The client has left the queue to write its earlier replies.
        if may_wait && !conn.memory_place.is_waiting() {
            queue_for_memory(conn, view, shortage);
        }
        if may_wait && !conn.memory_place.has_turn() {
            return conn.sleep_until(until);
        }
        view.end_wait();
        let unanswered = conn.run().unanswered().len();
        let next = self.execute(conn, view, may_wait);
        if let ReadWait::Walk(running) = self {
            // Only the end of a walk shows whether its reply fits, so the walk keeps its place in
            // the queue and its deadline.
            running.memory_until = Some(if may_wait { until } else { view.now() });
        } else if conn.is_idle() || !matches!(next, Some(Some(Next::Yield))) {
            conn.memory_place.leave();
        }
        // Another request has taken the memory first. The same read keeps its deadline.
        if let ReadWait::Memory { until: deadline, .. } = self
            && conn.run().unanswered().len() == unanswered
        {
            *deadline = until;
        }
        match next {
            Some(_) if conn.is_idle() => Some(Next::Yield),
            Some(next) => next,
            None => restart(conn),
        }
    }
}

fn queue_for_memory(conn: &mut Connection, view: &impl NodeView, shortage: Shortage) {
    view.store().working_memory().wait(shortage, &mut conn.memory_place, &view.waker());
}

/// Waits for the reader threads, or refuses the rest of the run if the disk hangs.
fn await_readers(conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
    let now = view.now();
    let until =
        conn.read_tasks.as_ref().and_then(|it| it.began).unwrap_or(now) + conn.request_timeout;
    if now < until {
        // The earlier replies of the run wait too, so that one write takes all of them.
        return Some(Next::Wait(until));
    }
    conn.read_tasks = None;
    conn.fail_run(view, Rejected::Busy.into())
}

impl RunningWalk {
    /// Continues for one turn. An error is the shortage to wait for, and the deadline of that wait.
    fn advance(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
    ) -> Result<Option<Next>, (Shortage, Now)> {
        let store = view.store();
        let (outcome, reserved) = match self.walk.advance_packing(store, Walk::TURN_WORK) {
            None => return Ok(Some(Next::Yield)),
            Some(Ok(finished)) => finished,
            Some(Err(shortage)) => {
                let until = self.memory_until.unwrap_or(view.now() + conn.request_timeout);
                if view.now() < until {
                    return Err((shortage, until));
                }
                (Rejected::Busy.into(), Reserved::default())
            }
        };
        conn.memory_place.leave();
        // Slots may have moved to another group during the walk.
        if store.layout_revision() != self.layout_revision {
            return Ok(forward(conn, view, false));
        }
        let is_whole = store.following.was_whole_since(self.copy_revision);
        conn.finish_reads([if is_whole { outcome } else { Rejected::Copying.into() }]);
        conn.responder.writer.hold(reserved);
        Ok(conn.done(view))
    }
}

/// Begins the reads anew, because a slot has moved or a key was locked. The new attempt forwards
/// them if that is still so.
fn restart(conn: &mut Connection) -> Option<Next> {
    conn.has_read_index = false;
    conn.read_tasks = None;
    conn.begin_wait(Wait::Launched)
}

/// Forwards the reads to the groups that own their keys.
fn forward(conn: &mut Connection, view: &impl NodeView, is_eventual: bool) -> Option<Next> {
    track_reads(view, &conn.run().keys);
    // Later reads need a new ReadIndex, or they could see an older state than these reads.
    conn.has_read_index = false;
    conn.read_tasks = None;
    let mut commands = RoutedCommand::decode_all(&conn.run().for_other_group().into());
    // A slot-aware client asks each group, and adds up their replies.
    if conn.profile().is_slot_aware()
        && let Some(layout) = view.store().layout()
    {
        let own = layout.held();
        commands.iter_mut().for_each(|command| command.limit_to(&own));
    }
    RoutedCommand::set_renderings(&mut commands, conn.renderings());
    Some(Next::Ask(Request::Forwarded(ForwardedRequest::Read { commands, is_eventual })))
}

/// True if this group owns the keys of these encoded reads, and none of them is locked.
pub(crate) fn are_served(view: &impl NodeView, reads: &[u8]) -> bool {
    let store = view.store();
    !store.has_groups() || store.groups.serves(reads) && !store.groups.locks.is_blocked(reads)
}

/// The unanswered reads, encoded. This includes a scan, which the run keeps apart.
fn encoded(conn: &Connection) -> Cow<'_, [u8]> {
    match conn.run().unlogged() {
        Some(command) => command.to_vec().into(),
        None => conn.run().unanswered().into(),
    }
}

/// True if the unanswered reads may meet an overdue key.
#[inline]
fn meets_overdue(conn: &Connection, view: &impl NodeView) -> bool {
    let overdue = view.store().overdue();
    overdue.is_possible(view.clock()) && overdue.is_read_by(&encoded(conn), view.clock())
}
