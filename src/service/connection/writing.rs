//! The waits of runs that write: through the log, or as eventual writes that a node stamps.

use bytes::Bytes;
use nodesync_base::types::{Index, Outcome, Rejected, Unserved, Write};
use nodesync_store::AppliedSizes;

use super::context::{Polled, RunContext, waiting_time};
use super::retrying::{all_grow, is_sent_back, sent_back};
use super::routing::unless_served;
use crate::chunks::StampChunks;
use crate::completion::ClientAnswer;
use crate::node_view::{AwaitedEntry, Kind, NodeView, Signal};
use crate::shell::Request;
use crate::tracking::ChangeSource;
use crate::write_chunks::WriteChunks;

/// A run on its way through the log.
pub(super) enum WriteWait {
    /// It is one entry. It keeps its commands for a retry, unless the session has them.
    Whole(Option<Bytes>),
    /// It takes long, and goes chunk by chunk.
    Chunks(Box<WriteChunks>),
}

impl WriteWait {
    /// Begins a [`Work::Write`](nodesync_protocol::Work::Write).
    #[inline]
    pub fn begin(
        cx: &mut RunContext,
        view: &impl NodeView,
        commands: Bytes,
        eventual: bool,
        may_take_long: bool,
    ) -> (WriteWait, Polled) {
        view.count(Kind::Write);
        // Before the run enters the log: otherwise a change right after its reads would be missed.
        cx.track(view);
        let own_len = commands.len();
        let commands = if eventual { with_undrained(cx, view, commands) } else { Ok(commands) };
        let commands = match commands {
            Ok(commands) => commands,
            Err(unserved) => {
                cx.end_tracked_writes(view);
                cx.session.finish_write(Err(unserved), view.leader());
                return (WriteWait::Whole(None), Polled::Done);
            }
        };
        if cx.has_tracked_writes() && commands.len() == own_len {
            cx.own_changes = Some(Vec::new());
        }
        let chunks = chunks_of(cx, view, &commands, may_take_long);
        let is_elsewhere = || view.store().and_then(|it| unless_served(it, &commands)).is_some();
        if cx.session.run().has_pending_states() && (chunks.is_some() || is_elsewhere()) {
            return (WriteWait::Whole(None), hand_back(cx, view, Vec::new(), 0));
        }
        if let Some(mut chunks) = chunks {
            let polled = match chunks.done(Vec::new()) {
                Some(refused) => finish(cx, view, refused),
                None => Polled::Continue,
            };
            return (WriteWait::Chunks(chunks), polled);
        }
        // The first clone allocates, which a short write must not pay for.
        let is_in_session = cx.session.run().encoded().len() == commands.len();
        let whole = WriteWait::Whole((!is_in_session).then(|| commands.clone()));
        (whole, Polled::Ask(Request::Write(commands), cx.session.run().command_count()))
    }

    /// Proposes the next chunk, once it has the permit that it may need.
    pub fn poll(&mut self, cx: &mut RunContext, view: &impl NodeView) -> Polled {
        let WriteWait::Chunks(chunks) = self else { unreachable!("its answer ends a whole run") };
        if chunks.is_next_long() {
            view.wake_at(&Signal::Permit);
            chunks.permit = view.work_permit();
            if chunks.permit.is_none() {
                let until = *chunks.waits_since.get_or_insert(view.now()) + cx.request_timeout;
                if waiting_time(view) < until {
                    return Polled::sleep_until(until);
                }
                view.end_wait();
                return self.fail(cx, view, Rejected::Busy.into());
            }
            view.end_wait();
            chunks.waits_since = None;
        }
        let chunk = chunks.send().expect("the last chunk ends the run");
        Polled::Ask(Request::Write(chunk), chunks.commands_under_way())
    }

    /// Takes the answer to the run, or to a chunk.
    #[inline]
    pub fn take(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Polled {
        let ClientAnswer::Outcomes(outcomes, entry) = answer else {
            return self.fail(cx, view, answer.unserved());
        };
        cx.awaited = Some(AwaitedEntry { entry, since: cx.launched });
        if let Some(own) = &mut cx.own_changes {
            own.push(ChangeSource::Entry(entry));
        }
        let all = match self {
            WriteWait::Whole(_) => Some(outcomes),
            WriteWait::Chunks(chunks) => chunks.done(outcomes),
        };
        match all {
            Some(all) => finish(cx, view, all),
            None => Polled::Continue,
        }
    }

    /// The number of outcomes before the latest request.
    pub fn commands_done(&self) -> usize {
        if let WriteWait::Chunks(chunks) = self { chunks.commands_done() } else { 0 }
    }

    /// The commands of a proposal that was refused, as if the log had sent each back. `None` if
    /// they fail as a whole.
    pub fn as_sent_back(&self, cx: &RunContext, why: Unserved) -> Option<Vec<Outcome>> {
        match self {
            WriteWait::Chunks(chunks) => sent_back(chunks.sent(), why),
            WriteWait::Whole(kept) => {
                let commands = kept.as_deref().unwrap_or(cx.session.run().encoded());
                sent_back(commands, why)
                    .filter(|pending| !why.is_lack_of_space() || !all_grow(pending))
            }
        }
    }

    #[cold]
    fn fail(&mut self, cx: &mut RunContext, view: &impl NodeView, why: Unserved) -> Polled {
        let reason = match self {
            WriteWait::Whole(_) => why,
            WriteWait::Chunks(chunks) => match chunks.fail_rest(why) {
                Some(outcomes) => return finish(cx, view, outcomes),
                None => chunks.broken_off(why),
            },
        };
        cx.note_unserved(view, why);
        cx.session.finish_write(Err(reason), view.leader());
        cx.done(view)
    }
}

/// Cuts a run into chunks. `None` if it is one entry that needs no permit.
#[inline]
pub(super) fn chunks_of(
    cx: &RunContext,
    view: &impl NodeView,
    commands: &Bytes,
    may_take_long: bool,
) -> Option<Box<WriteChunks>> {
    if !may_take_long {
        return WriteChunks::of_del(commands).map(Box::new);
    }
    let has_undrained = view.store().is_some_and(|store| store.slots.overlaid() > 0);
    let (sizes, memory) = (AppliedSizes(view.store()), &cx.session.limits().working_memory);
    let chunks = WriteChunks::by_work(commands, sizes, has_undrained, memory);
    (!chunks.is_one_short_entry(commands.len())).then(|| Box::new(chunks))
}

/// Ends a run with the outcomes of all its commands.
fn finish(cx: &mut RunContext, view: &impl NodeView, outcomes: Vec<Outcome>) -> Polled {
    count_out_of_memory(view, &outcomes);
    cx.end_tracked_writes(view);
    cx.session.finish_write(Ok(outcomes), view.leader());
    cx.done(view)
}

/// Ends a write with the outcomes that an entry has decided. The session sends the other commands
/// again, because it has to fill in the states of their WATCHes.
#[cold]
pub(super) fn hand_back(
    cx: &mut RunContext,
    view: &impl NodeView,
    mut outcomes: Vec<Outcome>,
    entry: Index,
) -> Polled {
    outcomes.truncate(outcomes.iter().take_while(|it| !is_sent_back(it)).count());
    count_out_of_memory(view, &outcomes);
    if let Some(own) = &mut cx.own_changes {
        own.push(ChangeSource::Entry(entry));
    }
    cx.end_tracked_writes(view);
    cx.session.finish_prefix(outcomes, view.leader());
    cx.done(view)
}

/// Counts the commands for which the log had no memory.
pub(super) fn count_out_of_memory(view: &impl NodeView, outcomes: &[Outcome]) {
    if let refused @ 1.. = outcomes.iter().filter_map(Outcome::oom_reason).count() {
        view.count_refused_for_memory(refused as u64);
    }
}

/// Puts the undrained eventual writes to the same keys in front of an eventual session's
/// commands. Then the commands see in the log what the session has seen on this node.
///
/// # Errors
/// The reason why the request cannot be made now. It is certainly not done.
fn with_undrained(
    cx: &RunContext,
    view: &impl NodeView,
    commands: Bytes,
) -> Result<Bytes, Unserved> {
    let (mut undrained, newest) = view.undrained(&commands);
    if undrained.is_empty() {
        return Ok(commands);
    }
    view.admit_merges(newest, undrained.len())?;
    // A request on the wire has a maximum length. Once the writes have drained, nothing
    // precedes the commands, so trying again helps.
    if undrained.len() + commands.len() > cx.session.limits().request_bytes_max {
        return Err(Rejected::Busy.into());
    }
    undrained.reserve_exact(commands.len());
    undrained.extend_from_slice(&commands);
    Ok(undrained.into())
}

/// A run of eventual writes, which is stamped chunk by chunk.
pub(super) struct StampWait(StampChunks);

impl StampWait {
    pub fn new(cx: &mut RunContext, view: &impl NodeView, writes: Vec<Write>) -> StampWait {
        cx.has_stamped = true;
        view.count(Kind::Stamp);
        cx.track(view);
        StampWait(StampChunks::of_writes(writes, cx.session.limits().stamp_writes_max))
    }

    /// Asks for the stamps of the next chunk.
    pub fn poll(&mut self) -> Polled {
        Polled::Ask(Request::Stamp(self.0.send().expect("the last chunk ends the run")), 0)
    }

    /// Takes the answer to a chunk.
    pub fn take(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        answer: &ClientAnswer<'_>,
    ) -> Polled {
        let &ClientAnswer::Stamped { existed, by } = answer else {
            cx.note_unserved(view, answer.unserved());
            cx.session.finish_stamp(Err(self.0.broken_off(answer.unserved())), None);
            return cx.done(view);
        };
        let Some(existed) = self.0.done(existed.iter().copied()) else { return Polled::Continue };
        // Each eventual write counts as a change. Without a stamper they have gone to another
        // group's log instead. A section may not have changed each key that its run writes.
        if by.is_some() && cx.has_tracked_writes() && cx.session.run().is_whole() {
            cx.own_changes = Some(vec![ChangeSource::Other]);
        }
        cx.end_tracked_writes(view);
        cx.session.finish_stamp(Ok(existed), by);
        cx.done(view)
    }

    /// The memory of the writes without a stamp, and of the results.
    pub fn own_bytes(&self) -> usize {
        self.0.own_bytes()
    }
}
