//! The wait of a run that only reads, and the execution of its reads on the client's thread.

use std::borrow::Cow;

use nodesync_base::clock::Now;
use nodesync_base::types::{Outcome, Rejected, Reserved, Shortage, UnixTime, WorkingMemory};
use nodesync_base::values::cold;
use nodesync_commands::Command;
use nodesync_protocol::{Session, Work};
use nodesync_store::{ServedSizes, Store, Verdict, Walk, serves_all};

use super::Next;
use super::cold_reads::ColdReads;
use super::context::{Polled, RunContext, layout_revision, track_reads, waiting_time};
use crate::completion::ClientAnswer;
use crate::forwarded::{ForwardedRequest, RoutedCommand};
use crate::node_view::{Kind, NodeView};
use crate::shell::Request;
use crate::write_chunks::{CHUNK_WORK_MAX, work_done};

/// Encoded reads up to this length name only a few keys.
const SHORT_READS_BYTES: usize = 128;

/// A run of reads that is not executed yet.
pub(super) enum ReadWait {
    /// Eventual reads, which see this node's undrained writes too.
    Local,
    /// Strong reads need a ReadIndex (thesis §6.4), or the outcomes of other groups.
    Strong,
    /// They have met an [overdue](Store::is_overdue) key, and need a tick.
    Tick,
    /// The first read waits until other requests have freed memory. Its ReadIndex stays valid.
    Memory { shortage: Shortage, is_local: bool, until: Now },
    /// Reader threads work on the next reads. Or the first one waits for a repair, until this time.
    Disk { is_local: bool, retry_at: Option<Now> },
    /// KEYS or SCAN, in turns, with the revisions of the store when it began.
    Walk { walk: Box<Walk>, layout_revision: u64, copy_revision: u64 },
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
            ReadWait::Memory { shortage, is_local, until } => {
                let (needed, is_local, until) = (shortage.0, *is_local, *until);
                self.await_memory(cx, view, needed, is_local, until)
            }
            ReadWait::Walk { walk, layout_revision, copy_revision } => {
                walk_on(cx, view, walk, *layout_revision, *copy_revision)
            }
            ReadWait::Disk { retry_at: Some(at), .. } if view.now() < *at => {
                Polled::sleep_until(*at)
            }
            ReadWait::Disk { .. } if cx.cold_reads.as_ref().is_some_and(|it| !it.is_ready()) => {
                await_readers(cx, view)
            }
            &mut ReadWait::Disk { is_local, .. } => {
                let may_wait = cx.cold_reads.as_ref().is_none_or(|it| it.may_wait(view.now()));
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
        let layout = view.store().and_then(Store::hold_layout);
        if layout.as_ref().is_some_and(|layout| !serves_all(layout, &encoded(&cx.session))) {
            return None;
        }
        // Nor is a key locked: a transaction that has locked one may be committed already.
        let locks = view.store().filter(|_| layout.is_some() && !is_local).map(Store::hold_locks);
        if locks.as_ref().is_some_and(|locks| locks.block_any(&encoded(&cx.session))) {
            return None;
        }
        let copy_revision = view.store().map_or(0, Store::copy_revision);
        let walk = view.store().and_then(|_| cx.session.unlogged_read_under_way());
        let walk = walk.and_then(|command| Walk::new(&command, is_local, view.clock()));
        if let Some(walk) = walk.map(Box::new) {
            *self = ReadWait::Walk { walk, layout_revision: layout_revision(view), copy_revision };
            return Some(Polled::Continue);
        }
        track_reads(view, cx.session.run_keys());
        cx.forbid_caching_linked();
        // A single short read has too few keys.
        if (cx.session.commands_under_way() > 1 || !are_short(&cx.session))
            && cx.cold_reads.is_none()
        {
            view.prefetch(cx.session.reads_under_way());
        }
        let reader = ReadPass { is_local, may_wait, holds_layout: layout.is_some(), copy_revision };
        let work = match view.store().filter(|store| store.has_cold()) {
            None if cx.cold_reads.is_none() => reader.read_all(&mut cx.session, view),
            _ => match reader.read_tiered(cx, view) {
                Some(work) => work,
                None => return Some(self.await_disk(cx, view, is_local, may_wait)),
            },
        };
        cx.note_time(view);
        Some(match work {
            Ok(..CHUNK_WORK_MAX) => Polled::Done,
            Ok(_) => Polled::DoneSlowly,
            Err(shortage) => self.lack_memory(cx, view, shortage, is_local),
        })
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
            cx.cold_reads.as_mut().map_or(until, |it| *it.memory_until.get_or_insert(until));
        *self = ReadWait::Memory { shortage, is_local, until };
        Polled::Need(Next::Yield)
    }

    /// Hands the next read, which needs the disk, to the readers. Its ReadIndex stays valid.
    #[inline(never)]
    fn await_disk(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        is_local: bool,
        may_wait: bool,
    ) -> Polled {
        let reads = cx.cold_reads.get_or_insert_default();
        let mut retry_at = reads.take_pause().map(|pause| view.now() + pause);
        if retry_at.is_none()
            && let Err(shortage) = reads.begin(&cx.session, view, is_local, may_wait)
        {
            let until = *reads.memory_until.get_or_insert(view.now() + cx.request_timeout);
            let is_free = view.store().is_some_and(|it| it.working_memory().free() >= shortage.0);
            if !is_free || waiting_time(view) >= until {
                return self.lack_memory(cx, view, shortage, is_local);
            }
            // Loads have further limits, and only another attempt shows when those have room.
            retry_at = Some(view.now() + WorkingMemory::PAUSE);
        }
        *self = ReadWait::Disk { is_local, retry_at };
        Polled::Continue
    }

    /// Reads again once the `needed` bytes are free, or at `until`.
    #[cold]
    fn await_memory(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        needed: usize,
        is_local: bool,
        until: Now,
    ) -> Polled {
        // The last attempt may use the whole budget. If clients that do not read hold the rest,
        // that takes them above `--max-client-memory`.
        let may_wait = waiting_time(view) < until;
        if may_wait && view.store().is_some_and(|it| it.working_memory().free() < needed) {
            return Polled::sleep_until(view.now() + WorkingMemory::PAUSE);
        }
        view.end_wait();
        let unanswered = cx.session.reads_under_way().len();
        let polled = self.execute(cx, view, is_local, may_wait);
        // Another request was faster.
        if let ReadWait::Memory { until: next, .. } = self
            && cx.session.reads_under_way().len() == unanswered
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

/// The working memory of the latest large reply, or the memory for which the next read waits.
type ReplyMemory = Option<Result<Reserved, Shortage>>;

/// The conditions under which reads are executed.
#[derive(Clone, Copy)]
struct ReadPass {
    is_local: bool,
    may_wait: bool,
    /// True among several groups, where no slot can leave meanwhile.
    holds_layout: bool,
    copy_revision: u64,
}

impl ReadPass {
    /// Executes reads until the session has enough. Returns their work, or the memory for which the
    /// next read waits.
    #[inline]
    fn read_all(self, session: &mut Session, view: &impl NodeView) -> Result<u64, Shortage> {
        let (clock, mut work, mut large) = (view.clock(), 0, None);
        let touches = |store: &&Store| store.tracks_access() && !session.profile().no_touch;
        let touched = view.store().filter(touches);
        session.finish_read(Ok(&mut |command, needs_rest| {
            if let Some(store) = touched {
                store.note_access(command, clock);
            }
            let outcome = self.read_one(view, command, clock, &mut large);
            if matches!(large, Some(Err(_))) {
                return Outcome::Elsewhere(command.to_vec().into());
            }
            if let Some(rejected) = self.refusal(view, command) {
                return rejected.into();
            }
            if command.may_take_long() {
                work += work_done(command, &outcome, ServedSizes(view.store()));
                *needs_rest = work >= CHUNK_WORK_MAX;
            }
            outcome
        }));
        if let Some(admitted) = large {
            session.hold(admitted?);
        }
        Ok(work)
    }

    /// The reason why the outcome that a read has just had is of no use.
    #[inline(always)]
    fn refusal(self, view: &impl NodeView, command: &Command<'_>) -> Option<Rejected> {
        let store = view.store()?;
        // This thread has stood still from before the second group until after a move.
        if !self.holds_layout && store.verdict(command) != Verdict::Here {
            return Some(Rejected::Busy);
        }
        (!store.was_whole_since(self.copy_revision)).then_some(Rejected::Copying)
    }

    /// Like [`ReadPass::read_all`], for a store with cold values. `None` if the next read needs
    /// the disk.
    #[inline(never)]
    fn read_tiered(
        self,
        cx: &mut RunContext,
        view: &impl NodeView,
    ) -> Option<Result<u64, Shortage>> {
        let (store, clock) = (view.store().expect("only a store has cold values"), view.clock());
        let RunContext { session, cold_reads, .. } = cx;
        let touches = store.tracks_access() && !session.profile().no_touch;
        let (count, mut done, mut misses) = (session.commands_under_way(), 0, 0);
        let (mut work, mut large, mut needs_disk) = (0, None, false);
        session.finish_read(Ok(&mut |command, needs_rest| {
            let of_readers = cold_reads.as_deref_mut().and_then(|reads| {
                self.take_cold(reads, view, command, count - done, &mut large, &mut misses)
            });
            let resident =
                || cold::without_reads(|| self.read_one(view, command, clock, &mut large));
            let deferred = || store.view(self.is_local, clock).defer_long_mget(command);
            let outcome = match of_readers.or_else(resident).or_else(deferred) {
                Some(outcome) if !matches!(large, Some(Err(_))) => outcome,
                unfinished => {
                    needs_disk = unfinished.is_none();
                    return Outcome::Elsewhere(command.to_vec().into());
                }
            };
            done += 1;
            // Only now, so that an attempt does not count as a use.
            if touches {
                store.note_access(command, clock);
            }
            if let Some(rejected) = self.refusal(view, command) {
                return rejected.into();
            }
            if command.may_take_long() {
                work += work_done(command, &outcome, ServedSizes(Some(store)));
                *needs_rest = work >= CHUNK_WORK_MAX;
            }
            misses += usize::from(
                matches!(outcome, Outcome::Elements(_) | Outcome::Deferred(_)) && outcome.is_cold(),
            );
            outcome
        }));
        store.read_counts.add(done.saturating_sub(misses), misses.min(done));
        if done == count {
            *cold_reads = None;
        } else if let Some(reads) = cold_reads.as_mut().filter(|_| done > 0) {
            reads.memory_until = None;
        }
        match large {
            _ if needs_disk => return None,
            Some(Err(shortage)) => return Some(Err(shortage)),
            Some(Ok(reserved)) => session.hold(reserved),
            None => {}
        }
        Some(Ok(work))
    }

    /// Executes one read. The outcome does not count if `large` becomes a shortage.
    #[inline(always)]
    fn read_one(
        self,
        view: &impl NodeView,
        command: &Command<'_>,
        clock: UnixTime,
        large: &mut ReplyMemory,
    ) -> Outcome {
        let outcome =
            if self.is_local { view.read_local(command, clock) } else { view.read(command, clock) };
        let Some(store) = view.store().filter(|it| it.is_large_read(command, &outcome)) else {
            return outcome;
        };
        // The run has gone on, so an earlier reply is copied into the output.
        *large = None;
        let records = store.view(self.is_local, clock);
        self.keep_memory(records.read_for_client(command, outcome, self.may_wait), large)
    }

    /// The same for a read that the readers have done. It has `rest` reads to the end of its run.
    fn take_cold(
        self,
        reads: &mut ColdReads,
        view: &impl NodeView,
        command: &Command<'_>,
        rest: usize,
        large: &mut ReplyMemory,
        misses: &mut usize,
    ) -> Option<Outcome> {
        let store = view.store()?;
        let result =
            reads.take(&store.view(self.is_local, view.clock()), command, rest, view.turn())?;
        // TYPE has needed no reader.
        let is_type = matches!((command, &result), (Command::Get(_), Ok(Outcome::Names(_))));
        *misses += usize::from(!is_type);
        // The values are in memory already, so a wait would save nothing.
        let memory = store.working_memory();
        let counted = result.map(|outcome| match outcome.own_bytes() {
            bytes if bytes > memory.small_bytes() => (outcome, memory.count(bytes)),
            _ => (outcome, Reserved::default()),
        });
        Some(self.keep_memory(counted, large))
    }

    fn keep_memory(
        self,
        result: Result<(Outcome, Reserved), Shortage>,
        large: &mut ReplyMemory,
    ) -> Outcome {
        match result {
            Ok((outcome, reserved)) => {
                *large = Some(Ok(reserved));
                outcome
            }
            Err(shortage) => {
                *large = self.may_wait.then_some(Err(shortage));
                Rejected::Busy.into()
            }
        }
    }
}

/// Waits for the readers, or refuses the rest of the run if the disk hangs.
fn await_readers(cx: &mut RunContext, view: &impl NodeView) -> Polled {
    let now = view.now();
    let until = cx.cold_reads.as_ref().and_then(|it| it.began).unwrap_or(now) + cx.request_timeout;
    if now < until {
        // The earlier replies of the run wait too, so that one write takes all of them.
        return Polled::Need(Next::Wait(until));
    }
    cx.cold_reads = None;
    cx.note_unserved(view, Rejected::Busy.into());
    cx.session.finish_read(Err(Rejected::Busy.into()));
    cx.done(view)
}

/// Continues a walk for one turn.
fn walk_on(
    cx: &mut RunContext,
    view: &impl NodeView,
    walk: &mut Walk,
    layout_revision: u64,
    copy_revision: u64,
) -> Polled {
    let store = view.store().expect("only a store has walks");
    let Some((outcome, reserved)) = store.walk_packing(walk, Walk::TURN_WORK) else {
        return Polled::Need(Next::Yield);
    };
    // Slots may have gone meanwhile.
    if store.layout_revision() != layout_revision {
        return forward(cx, view, false);
    }
    let is_whole = store.was_whole_since(copy_revision);
    let mut outcome = Some(if is_whole { outcome } else { Rejected::Copying.into() });
    let mut take = || outcome.take().expect("a walk is alone in its run");
    cx.session.finish_read(Ok(&mut |_, _| take()));
    cx.session.hold(reserved);
    cx.done(view)
}

/// Begins reads anew after a slot has gone or a key was locked. They then find that out.
fn restart(cx: &mut RunContext, is_local: bool) -> Polled {
    (cx.has_read_index, cx.cold_reads) = (false, None);
    Polled::Restart(Box::new(if is_local { Work::ReadLocal } else { Work::Read }), None)
}

/// Sends the reads to their groups.
fn forward(cx: &mut RunContext, view: &impl NodeView, is_eventual: bool) -> Polled {
    track_reads(view, cx.session.run_keys());
    // Later reads must not see an older state than these.
    (cx.has_read_index, cx.cold_reads) = (false, None);
    let mut commands = RoutedCommand::decode_all(&cx.session.reads_for_other_group().into());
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
    store.is_none_or(|store| store.serves(reads) && !store.is_blocked(reads))
}

/// True if the reads under way are too few to be prefetched by themselves.
pub(super) fn are_short(session: &Session) -> bool {
    session.reads_under_way().len() <= SHORT_READS_BYTES
}

/// The encoded reads under way.
fn encoded(session: &Session) -> Cow<'_, [u8]> {
    match session.unlogged_read_under_way() {
        Some(command) => command.to_vec().into(),
        None => session.reads_under_way().into(),
    }
}

/// True if the reads under way may meet an [overdue](Store::is_overdue) key.
#[inline]
fn meets_overdue(cx: &RunContext, view: &impl NodeView) -> bool {
    let store = view.store().filter(|store| store.may_have_overdue(view.clock()));
    store.is_some_and(|store| store.meets_overdue(&encoded(&cx.session), view.clock()))
}
