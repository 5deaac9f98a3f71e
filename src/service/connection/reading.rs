//! The wait of a run that only reads.

use std::borrow::Cow;

use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, Reserved, Shortage};
use nodesync_store::{ReadPosition, ReaderJob, Store, Walk, serves_all};

use super::Next;
use super::context::{Polled, RunContext, layout_revision, track_reads, waiting_time};
use super::read_pass::{PassEnd, ReadPass};
use crate::completion::ClientAnswer;
use crate::connection::session::{Session, Work};
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::node_view::{Kind, NodeView};
use crate::shell::Request;
use crate::write_chunks::CHUNK_WORK_MAX;

/// Encoded reads up to this length name only a few keys.
const SHORT_READS_BYTES: usize = 128;

/// A run of reads that is not executed yet.
pub(super) enum ReadWait {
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
pub(super) struct RunningWalk {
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
    pub fn poll(&mut self, cx: &mut RunContext, view: &impl NodeView) -> Polled {
        match self {
            ReadWait::Local => {
                view.count(Kind::ReadLocal);
                self.execute(cx, view, true, true).unwrap_or_else(|| forward(cx, view, true))
            }
            // All reads of a run had arrived when its first ones asked.
            ReadWait::Strong if cx.has_read_index => self.take(cx, view, ClientAnswer::MayRead),
            ReadWait::Strong => {
                view.count(Kind::Read);
                if layout_revision(view) > 0 && !are_served(view, &encoded(&cx.session)) {
                    return forward(cx, view, false);
                }
                Polled::Ask(Request::Read, 0)
            }
            ReadWait::Tick => Polled::Ask(Request::ReadAfterTick, 0),
            &mut ReadWait::Memory { shortage, is_local, until } => {
                self.await_memory(cx, view, shortage, is_local, until)
            }
            ReadWait::Walk(running) => match running.advance(cx, view) {
                Ok(polled) => polled,
                Err((shortage, until)) => {
                    *self = ReadWait::Memory { shortage, is_local: running.is_local, until };
                    queue_for_memory(cx, view, shortage);
                    Polled::Need(Next::Yield)
                }
            },
            ReadWait::Readers { retry_at: Some(at), .. } if view.now() < *at => {
                Polled::sleep_until(*at)
            }
            ReadWait::Readers { .. } if cx.read_tasks.as_ref().is_some_and(|it| !it.is_ready()) => {
                await_readers(cx, view)
            }
            &mut ReadWait::Readers { is_local, .. } => {
                let may_wait = cx.read_tasks.as_ref().is_none_or(|it| it.may_wait(view.now()));
                self.execute(cx, view, is_local, may_wait).unwrap_or_else(|| restart(cx, is_local))
            }
        }
    }

    /// Takes a ReadIndex, or the outcomes of forwarded reads.
    #[inline]
    pub fn take(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Polled {
        match answer {
            ClientAnswer::MayRead
                if matches!(self, ReadWait::Strong) && meets_overdue(cx, view) =>
            {
                *self = ReadWait::Tick;
                return Polled::Continue;
            }
            ClientAnswer::MayRead => {
                cx.has_read_index = true;
                return self.execute(cx, view, false, true).unwrap_or_else(|| restart(cx, false));
            }
            // They may be those of the first reads only. The others become new work.
            ClientAnswer::Outcomes(outcomes, _) => {
                let mut outcomes = outcomes.into_iter();
                cx.session.finish_read(Ok(&mut |_, needs_rest| {
                    *needs_rest = outcomes.len() <= 1;
                    outcomes.next().expect("a forwarded read brings at least one outcome")
                }));
            }
            answer => {
                cx.note_unserved(view, answer.unserved());
                cx.session.finish_read(Err(answer.unserved()));
            }
        }
        cx.done(view)
    }

    /// Does the reads, or begins a walk through the store. `None` if this group does not serve
    /// them. A read that lacks working memory fails, unless it `may_wait`.
    fn execute(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        is_local: bool,
        may_wait: bool,
    ) -> Option<Polled> {
        // No slot leaves while the reads run.
        let layout = view.store().and_then(|store| store.groups.hold_layout());
        if layout.as_ref().is_some_and(|layout| !serves_all(layout, &encoded(&cx.session))) {
            return None;
        }
        // Nor is a key locked: a transaction that has locked one may be committed already.
        let locks = view
            .store()
            .filter(|_| layout.is_some() && !is_local)
            .map(|store| store.groups.locks.read());
        if locks.as_ref().is_some_and(|locks| locks.block_any(&encoded(&cx.session))) {
            return None;
        }
        let copy_revision = view.store().map_or(0, |store| store.following.copy_revision());
        let walk = view.store().and_then(|_| cx.session.run().unlogged_read());
        let walk = walk.and_then(|command| Walk::new(&command, is_local, view.clock()));
        if let Some(walk) = walk {
            *self = ReadWait::Walk(Box::new(RunningWalk {
                walk,
                is_local,
                layout_revision: layout_revision(view),
                copy_revision,
                memory_until: None,
            }));
            return Some(Polled::Continue);
        }
        track_reads(view, cx.session.run().keys());
        cx.forbid_caching_linked();
        // A single short read has too few keys.
        if (cx.session.run().command_count() > 1 || !are_short(&cx.session))
            && cx.read_tasks.is_none()
        {
            view.prefetch(cx.session.run().encoded());
        }
        let pass = ReadPass { is_local, may_wait, holds_layout: layout.is_some(), copy_revision };
        let polled = match pass.run(cx, view) {
            PassEnd::Done { work: ..CHUNK_WORK_MAX } => Polled::Done,
            PassEnd::Done { .. } => Polled::DoneSlowly,
            PassEnd::NeedsMemory(shortage) => self.lack_memory(cx, view, shortage, is_local),
            PassEnd::NeedsReader => {
                let position =
                    ReadPosition { layout: layout.as_deref(), obeys_locks: locks.is_some() };
                let (polled, jobs) = self.begin_tasks(cx, view, is_local, position, may_wait);
                // A job takes these locks itself, and runs on this thread if the node has no other.
                drop((locks, layout));
                jobs.into_iter().for_each(|job| view.submit_read(job));
                return Some(polled);
            }
        };
        cx.note_time(view);
        Some(polled)
    }

    #[cold]
    fn lack_memory(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        shortage: Shortage,
        is_local: bool,
    ) -> Polled {
        let until = view.now() + cx.request_timeout;
        let until =
            cx.read_tasks.as_mut().map_or(until, |it| *it.memory_until.get_or_insert(until));
        *self = ReadWait::Memory { shortage, is_local, until };
        queue_for_memory(cx, view, shortage);
        Polled::Need(Next::Yield)
    }

    /// Captures the next read for the readers, and returns their jobs. Its ReadIndex stays valid.
    #[inline(never)]
    fn begin_tasks(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        is_local: bool,
        position: ReadPosition<'_>,
        may_wait: bool,
    ) -> (Polled, Vec<ReaderJob>) {
        let tasks = cx.read_tasks.get_or_insert_default();
        let pause = tasks.take_pause();
        let mut jobs = Vec::new();
        if pause.is_none() {
            match tasks.begin(&cx.session, view, is_local, position, may_wait) {
                Ok(begun) => jobs = begun,
                Err(shortage) => return (self.lack_memory(cx, view, shortage, is_local), jobs),
            }
        }
        *self = ReadWait::Readers { is_local, retry_at: pause.map(|pause| view.now() + pause) };
        (Polled::Continue, jobs)
    }

    /// Reads again when its turn in the queue has come, or at `until`.
    #[cold]
    fn await_memory(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        shortage: Shortage,
        is_local: bool,
        until: Now,
    ) -> Polled {
        // The last attempt may use the whole budget. If clients that do not read hold the rest,
        // that takes them above `--max-client-memory`.
        let may_wait = waiting_time(view) < until;
        // It has left the queue to write its earlier replies.
        if may_wait && !cx.memory_place.is_waiting() {
            queue_for_memory(cx, view, shortage);
        }
        if may_wait && !cx.memory_place.has_turn() {
            return Polled::sleep_until(until);
        }
        view.end_wait();
        let unanswered = cx.session.run().encoded().len();
        let polled = self.execute(cx, view, is_local, may_wait);
        if let ReadWait::Walk(running) = self {
            // Only its end shows whether it fits, so it keeps its place and its time-out.
            running.memory_until = Some(if may_wait { until } else { view.now() });
        } else if !matches!(polled, Some(Polled::Need(Next::Yield))) {
            cx.leave_memory_queue();
        }
        // Another request was faster.
        if let ReadWait::Memory { until: next, .. } = self
            && cx.session.run().encoded().len() == unanswered
        {
            *next = until;
        }
        match polled {
            Some(Polled::Done) => Polled::DoneSlowly,
            Some(polled) => polled,
            None => restart(cx, is_local),
        }
    }
}

fn queue_for_memory(cx: &mut RunContext, view: &impl NodeView, shortage: Shortage) {
    let store = view.store().expect("only a store has working memory");
    store.working_memory().wait(shortage, &mut cx.memory_place, &view.waker());
}

/// Waits for the readers, or refuses the rest of the run if the disk hangs.
fn await_readers(cx: &mut RunContext, view: &impl NodeView) -> Polled {
    let now = view.now();
    let until = cx.read_tasks.as_ref().and_then(|it| it.began).unwrap_or(now) + cx.request_timeout;
    if now < until {
        // The earlier replies of the run wait too, so that one write takes all of them.
        return Polled::Need(Next::Wait(until));
    }
    cx.read_tasks = None;
    cx.note_unserved(view, Rejected::Busy.into());
    cx.session.finish_read(Err(Rejected::Busy.into()));
    cx.done(view)
}

impl RunningWalk {
    /// Continues for one turn. An error is the shortage to wait for, and the end of that wait.
    fn advance(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
    ) -> Result<Polled, (Shortage, Now)> {
        let store = view.store().expect("only a store has walks");
        let (outcome, reserved) = match self.walk.advance_packing(store, Walk::TURN_WORK) {
            None => return Ok(Polled::Need(Next::Yield)),
            Some(Ok(finished)) => finished,
            Some(Err(shortage)) => {
                let until = self.memory_until.unwrap_or(view.now() + cx.request_timeout);
                if view.now() < until {
                    return Err((shortage, until));
                }
                (Rejected::Busy.into(), Reserved::default())
            }
        };
        cx.leave_memory_queue();
        // Slots may have gone meanwhile.
        if store.layout_revision() != self.layout_revision {
            return Ok(forward(cx, view, false));
        }
        let is_whole = store.following.was_whole_since(self.copy_revision);
        let mut outcome = Some(if is_whole { outcome } else { Rejected::Copying.into() });
        let mut take = || outcome.take().expect("a walk is alone in its run");
        cx.session.finish_read(Ok(&mut |_, _| take()));
        cx.session.responder_mut().hold(reserved);
        Ok(cx.done(view))
    }
}

/// Begins reads anew after a slot has gone or a key was locked. They then find that out.
fn restart(cx: &mut RunContext, is_local: bool) -> Polled {
    cx.has_read_index = false;
    cx.read_tasks = None;
    Polled::Restart(Box::new(if is_local { Work::ReadLocal } else { Work::Read }), None)
}

/// Sends the reads to their groups.
fn forward(cx: &mut RunContext, view: &impl NodeView, is_eventual: bool) -> Polled {
    track_reads(view, cx.session.run().keys());
    // Later reads must not see an older state than these.
    cx.has_read_index = false;
    cx.read_tasks = None;
    let mut commands = RoutedCommand::decode_all(&cx.session.run().reads_for_other_group().into());
    // A slot-aware client asks each group, and adds up their replies.
    let store = view.store().filter(|_| cx.session.profile().is_slot_aware());
    if let Some(own) = store.and_then(Store::layout).map(|layout| layout.held()) {
        commands.iter_mut().for_each(|command| command.limit_to(&own));
    }
    RoutedCommand::set_renderings(&mut commands, cx.session.renderings());
    Polled::Ask(Request::Forwarded(ForwardedRequest::Read { commands, is_eventual }), 0)
}

/// True if this group owns the keys of these encoded reads, and none of them is locked.
pub(super) fn are_served(view: &impl NodeView, reads: &[u8]) -> bool {
    let store = view.store().filter(|store| store.layout_revision() > 0);
    store.is_none_or(|store| store.groups.serves(reads) && !store.groups.locks.is_blocked(reads))
}

/// True if the reads under way are too few to be prefetched by themselves.
pub(super) fn are_short(session: &Session) -> bool {
    session.run().encoded().len() <= SHORT_READS_BYTES
}

/// The encoded reads under way.
fn encoded(session: &Session) -> Cow<'_, [u8]> {
    match session.run().unlogged_read() {
        Some(command) => command.to_vec().into(),
        None => session.run().encoded().into(),
    }
}

/// True if the reads under way may meet an overdue key.
#[inline]
fn meets_overdue(cx: &RunContext, view: &impl NodeView) -> bool {
    let store = view.store().filter(|store| store.overdue().is_possible(view.clock()));
    store.is_some_and(|store| store.overdue().is_read_by(&encoded(&cx.session), view.clock()))
}
