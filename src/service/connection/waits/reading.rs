//! The wait of a run that only reads.

use std::borrow::Cow;

use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, Reserved, Shortage};
use nodesync_store::{ReadPosition, ReaderJob, Store, Walk, serves_all};

use super::read_pass::{PassEnd, ReadPass};
use super::{Wait, waiting_time};
use crate::completion::ClientAnswer;
use crate::connection::caching::track_reads;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::node_view::{NodeView, RunKind, layout_revision};
use crate::shell::Request;
use crate::write_chunks::CHUNK_WORK_MAX;

/// A run of reads that is not executed yet.
pub(crate) enum ReadWait {
    /// Eventual reads, which see this node's undrained writes too.
    Local,
    /// Strong reads need a ReadIndex (thesis §6.4), or the outcomes of other groups.
    Strong,
    /// They have met an overdue key, and need a tick.
    Tick,
    /// The first read waits until other requests have freed memory. Its ReadIndex stays valid.
    Memory { shortage: Shortage, is_local: bool, until: Now },
    /// Reader threads work on the next reads. Or the first one waits for a repair, until this time.
    Readers { is_local: bool, retry_at: Option<Now> },
    /// KEYS or SCAN, in turns.
    Walk(Box<RunningWalk>),
}

/// A walk, with the revisions of the store when it began.
pub(crate) struct RunningWalk {
    walk: Walk,
    is_local: bool,
    layout_revision: u64,
    copy_revision: u64,
    /// The end of its wait for working memory, if an earlier attempt has lacked some.
    memory_until: Option<Now>,
}

impl ReadWait {
    /// Executes the reads, or asks for what they need first.
    #[inline]
    pub fn poll(&mut self, connection: &mut Connection, view: &impl NodeView) -> Option<Next> {
        match self {
            ReadWait::Local => {
                view.count(RunKind::LocalRead);
                self.execute(connection, view, true, true)
                    .unwrap_or_else(|| forward(connection, view, true))
            }
            // All reads of a run had arrived when its first ones asked.
            ReadWait::Strong if connection.has_read_index => {
                self.take(connection, view, ClientAnswer::MayRead)
            }
            ReadWait::Strong => {
                view.count(RunKind::Read);
                if layout_revision(view) > 0 && !are_served(view, &encoded(connection)) {
                    return forward(connection, view, false);
                }
                Some(Next::Ask(Request::Read))
            }
            ReadWait::Tick => Some(Next::Ask(Request::ReadAfterTick)),
            &mut ReadWait::Memory { shortage, is_local, until } => {
                self.await_memory(connection, view, shortage, is_local, until)
            }
            ReadWait::Walk(running) => match running.advance(connection, view) {
                Ok(polled) => polled,
                Err((shortage, until)) => {
                    *self = ReadWait::Memory { shortage, is_local: running.is_local, until };
                    queue_for_memory(connection, view, shortage);
                    Some(Next::Yield)
                }
            },
            ReadWait::Readers { retry_at: Some(at), .. } if view.now() < *at => {
                connection.sleep_until(*at)
            }
            ReadWait::Readers { .. }
                if connection.read_tasks.as_ref().is_some_and(|it| !it.is_ready()) =>
            {
                await_readers(connection, view)
            }
            &mut ReadWait::Readers { is_local, .. } => {
                let may_wait =
                    connection.read_tasks.as_ref().is_none_or(|it| it.may_wait(view.now()));
                self.execute(connection, view, is_local, may_wait)
                    .unwrap_or_else(|| restart(connection))
            }
        }
    }

    /// Takes a ReadIndex, or the outcomes of forwarded reads.
    #[inline]
    pub fn take(
        &mut self,
        connection: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        match answer {
            ClientAnswer::MayRead
                if matches!(self, ReadWait::Strong) && meets_overdue(connection, view) =>
            {
                *self = ReadWait::Tick;
                return None;
            }
            ClientAnswer::MayRead => {
                connection.has_read_index = true;
                return self
                    .execute(connection, view, false, true)
                    .unwrap_or_else(|| restart(connection));
            }
            // They may be those of the first reads only. The others become new work.
            ClientAnswer::Outcomes(outcomes, _) => connection.finish_reads(outcomes),
            answer => {
                connection.note_unserved(view, answer.unserved());
                connection.finish_write(Err(answer.unserved()), None);
            }
        }
        connection.done(view)
    }

    /// Does the reads, or begins a walk through the store. `None` if this group does not serve
    /// them. A read that lacks working memory fails, unless it `may_wait`.
    fn execute(
        &mut self,
        connection: &mut Connection,
        view: &impl NodeView,
        is_local: bool,
        may_wait: bool,
    ) -> Option<Option<Next>> {
        // No slot leaves while the reads run.
        let layout = view.store().and_then(|store| store.groups.hold_layout());
        if layout.as_ref().is_some_and(|layout| !serves_all(layout, &encoded(connection))) {
            return None;
        }
        // Nor is a key locked: a transaction that has locked one may be committed already.
        let locks = view
            .store()
            .filter(|_| layout.is_some() && !is_local)
            .map(|store| store.groups.locks.read());
        if locks.as_ref().is_some_and(|locks| locks.block_any(&encoded(connection))) {
            return None;
        }
        let copy_revision = view.store().map_or(0, |store| store.following.copy_revision());
        let walk = view.store().and_then(|_| connection.run().unlogged());
        let walk = walk.and_then(|command| Walk::new(&command, is_local, view.clock()));
        if let Some(walk) = walk {
            *self = ReadWait::Walk(Box::new(RunningWalk {
                walk,
                is_local,
                layout_revision: layout_revision(view),
                copy_revision,
                memory_until: None,
            }));
            return Some(None);
        }
        track_reads(view, &connection.run().keys);
        connection.forbid_caching_linked();
        // A single short read has too few keys.
        if (connection.run().command_count() > 1 || !connection.run().has_short_reads())
            && connection.read_tasks.is_none()
        {
            view.prefetch(connection.run().unanswered());
        }
        let pass = ReadPass { is_local, may_wait, holds_layout: layout.is_some(), copy_revision };
        let polled = match pass.run(connection, view) {
            PassEnd::Done { work: ..CHUNK_WORK_MAX } => None,
            PassEnd::Done { .. } => Some(Next::Yield),
            PassEnd::NeedsMemory(shortage) => {
                self.lack_memory(connection, view, shortage, is_local)
            }
            PassEnd::NeedsReader => {
                let position =
                    ReadPosition { layout: layout.as_deref(), obeys_locks: locks.is_some() };
                let (polled, jobs) =
                    self.begin_tasks(connection, view, is_local, position, may_wait);
                // A job takes these locks itself, and runs on this thread if the node has no other.
                drop((locks, layout));
                jobs.into_iter().for_each(|job| view.submit_read(job));
                return Some(polled);
            }
        };
        connection.note_time(view);
        Some(polled)
    }

    #[cold]
    fn lack_memory(
        &mut self,
        connection: &mut Connection,
        view: &impl NodeView,
        shortage: Shortage,
        is_local: bool,
    ) -> Option<Next> {
        let until = view.now() + connection.request_timeout;
        let until = connection
            .read_tasks
            .as_mut()
            .map_or(until, |it| *it.memory_until.get_or_insert(until));
        *self = ReadWait::Memory { shortage, is_local, until };
        queue_for_memory(connection, view, shortage);
        Some(Next::Yield)
    }

    /// Captures the next read for the readers, and returns their jobs. Its ReadIndex stays valid.
    #[inline(never)]
    fn begin_tasks(
        &mut self,
        connection: &mut Connection,
        view: &impl NodeView,
        is_local: bool,
        position: ReadPosition<'_>,
        may_wait: bool,
    ) -> (Option<Next>, Vec<ReaderJob>) {
        let tasks = connection.read_tasks.get_or_insert_default();
        let pause = tasks.take_pause();
        let mut jobs = Vec::new();
        if pause.is_none() {
            match tasks.begin(connection.runs.current(), view, is_local, position, may_wait) {
                Ok(begun) => jobs = begun,
                Err(shortage) => {
                    return (self.lack_memory(connection, view, shortage, is_local), jobs);
                }
            }
        }
        *self = ReadWait::Readers { is_local, retry_at: pause.map(|pause| view.now() + pause) };
        (None, jobs)
    }

    /// Reads again when its turn in the queue has come, or at `until`.
    #[cold]
    fn await_memory(
        &mut self,
        connection: &mut Connection,
        view: &impl NodeView,
        shortage: Shortage,
        is_local: bool,
        until: Now,
    ) -> Option<Next> {
        // The last attempt may use the whole budget. If clients that do not read hold the rest,
        // that takes them above `--max-client-memory`.
        let may_wait = waiting_time(view) < until;
        // It has left the queue to write its earlier replies.
        if may_wait && !connection.memory_place.is_waiting() {
            queue_for_memory(connection, view, shortage);
        }
        if may_wait && !connection.memory_place.has_turn() {
            return connection.sleep_until(until);
        }
        view.end_wait();
        let unanswered = connection.run().unanswered().len();
        let polled = self.execute(connection, view, is_local, may_wait);
        if let ReadWait::Walk(running) = self {
            // Only its end shows whether it fits, so it keeps its place and its time-out.
            running.memory_until = Some(if may_wait { until } else { view.now() });
        } else if connection.is_idle() || !matches!(polled, Some(Some(Next::Yield))) {
            connection.memory_place.leave();
        }
        // Another request was faster.
        if let ReadWait::Memory { until: next, .. } = self
            && connection.run().unanswered().len() == unanswered
        {
            *next = until;
        }
        match polled {
            Some(_) if connection.is_idle() => Some(Next::Yield),
            Some(polled) => polled,
            None => restart(connection),
        }
    }
}

fn queue_for_memory(connection: &mut Connection, view: &impl NodeView, shortage: Shortage) {
    let store = view.store().expect("only a store has working memory");
    store.working_memory().wait(shortage, &mut connection.memory_place, &view.waker());
}

/// Waits for the readers, or refuses the rest of the run if the disk hangs.
fn await_readers(connection: &mut Connection, view: &impl NodeView) -> Option<Next> {
    let now = view.now();
    let until = connection.read_tasks.as_ref().and_then(|it| it.began).unwrap_or(now)
        + connection.request_timeout;
    if now < until {
        // The earlier replies of the run wait too, so that one write takes all of them.
        return Some(Next::Wait(until));
    }
    connection.read_tasks = None;
    connection.note_unserved(view, Rejected::Busy.into());
    connection.finish_write(Err(Rejected::Busy.into()), None);
    connection.done(view)
}

impl RunningWalk {
    /// Continues for one turn. An error is the shortage to wait for, and the end of that wait.
    fn advance(
        &mut self,
        connection: &mut Connection,
        view: &impl NodeView,
    ) -> Result<Option<Next>, (Shortage, Now)> {
        let store = view.store().expect("only a store has walks");
        let (outcome, reserved) = match self.walk.advance_packing(store, Walk::TURN_WORK) {
            None => return Ok(Some(Next::Yield)),
            Some(Ok(finished)) => finished,
            Some(Err(shortage)) => {
                let until = self.memory_until.unwrap_or(view.now() + connection.request_timeout);
                if view.now() < until {
                    return Err((shortage, until));
                }
                (Rejected::Busy.into(), Reserved::default())
            }
        };
        connection.memory_place.leave();
        // Slots may have gone meanwhile.
        if store.layout_revision() != self.layout_revision {
            return Ok(forward(connection, view, false));
        }
        let is_whole = store.following.was_whole_since(self.copy_revision);
        connection.finish_reads([if is_whole { outcome } else { Rejected::Copying.into() }]);
        connection.responder.hold(reserved);
        Ok(connection.done(view))
    }
}

/// Begins reads anew after a slot has gone or a key was locked. They then find that out.
fn restart(connection: &mut Connection) -> Option<Next> {
    connection.has_read_index = false;
    connection.read_tasks = None;
    connection.begin_wait(Wait::Launched)
}

/// Sends the reads to their groups.
fn forward(connection: &mut Connection, view: &impl NodeView, is_eventual: bool) -> Option<Next> {
    track_reads(view, &connection.run().keys);
    // Later reads must not see an older state than these.
    connection.has_read_index = false;
    connection.read_tasks = None;
    let mut commands = RoutedCommand::decode_all(&connection.run().for_other_group().into());
    // A slot-aware client asks each group, and adds up their replies.
    let store = view.store().filter(|_| connection.profile().is_slot_aware());
    if let Some(own) = store.and_then(Store::layout).map(|layout| layout.held()) {
        commands.iter_mut().for_each(|command| command.limit_to(&own));
    }
    RoutedCommand::set_renderings(&mut commands, connection.renderings());
    Some(Next::Ask(Request::Forwarded(ForwardedRequest::Read { commands, is_eventual })))
}

/// True if this group owns the keys of these encoded reads, and none of them is locked.
pub(crate) fn are_served(view: &impl NodeView, reads: &[u8]) -> bool {
    let store = view.store().filter(|store| store.layout_revision() > 0);
    store.is_none_or(|store| store.groups.serves(reads) && !store.groups.locks.is_blocked(reads))
}

/// The encoded reads under way.
fn encoded(connection: &Connection) -> Cow<'_, [u8]> {
    match connection.run().unlogged() {
        Some(command) => command.to_vec().into(),
        None => connection.run().unanswered().into(),
    }
}

/// True if the reads under way may meet an overdue key.
#[inline]
fn meets_overdue(connection: &Connection, view: &impl NodeView) -> bool {
    let store = view.store().filter(|store| store.overdue().is_possible(view.clock()));
    store.is_some_and(|store| store.overdue().is_read_by(&encoded(connection), view.clock()))
}
