//! The waits of runs that write: through the log, or as eventual writes that a node stamps.

use bytes::Bytes;
use nodesync_base::types::{Index, Outcome, Rejected, Unserved};
use nodesync_store::AppliedSizes;

use super::retrying::{all_grow, sent_back};
use super::routing::unless_served;
use super::waiting_time;
use crate::chunks::StampChunks;
use crate::completion::ClientAnswer;
use crate::connection::runs::in_flight::is_sent_back;
use crate::connection::{Connection, Next};
use crate::node_view::{AwaitedEntry, NodeView, RunKind, Signal};
use crate::shell::Request;
use crate::tracking::ChangeSource;
use crate::write_chunks::WriteChunks;

/// A run on its way through the log.
pub(crate) enum WriteWait {
    /// It is one entry. It keeps its commands for a retry, unless the session has them.
    Whole(Option<Bytes>),
    /// It takes long, and goes chunk by chunk.
    Chunks(Box<WriteChunks>),
}

impl WriteWait {
    /// Begins the wait of a run with a write, and returns its first step.
    #[inline]
    pub fn begin(connection: &mut Connection, view: &impl NodeView) -> (WriteWait, Option<Next>) {
        let keep = connection.repeats_keys();
        let run = connection.runs.current_mut();
        let (commands, eventual) = (run.take_batch(keep), run.is_eventual());
        view.count(RunKind::Write);
        // Before the run enters the log: otherwise a change right after its reads would be missed.
        connection.track(view);
        let own_len = commands.len();
        let commands =
            if eventual { with_undrained(connection, view, commands) } else { Ok(commands) };
        let commands = match commands {
            Ok(commands) => commands,
            Err(unserved) => {
                connection.end_tracked_writes(view);
                connection.finish_write(Err(unserved), view.leader());
                return (WriteWait::Whole(None), None);
            }
        };
        if connection.has_tracked_writes() && commands.len() == own_len {
            connection.own_changes = Some(Vec::new());
        }
        let chunks = chunks_of(connection, view, &commands, connection.run().may_take_long());
        let is_elsewhere = || view.store().and_then(|it| unless_served(it, &commands)).is_some();
        if connection.run().has_pending_states() && (chunks.is_some() || is_elsewhere()) {
            return (WriteWait::Whole(None), hand_back(connection, view, Vec::new(), 0));
        }
        if let Some(mut chunks) = chunks {
            let polled = match chunks.done(Vec::new()) {
                Some(refused) => finish(connection, view, refused),
                None => None,
            };
            return (WriteWait::Chunks(chunks), polled);
        }
        // The first clone allocates, which a short write must not pay for.
        let is_in_session = connection.run().unanswered().len() == commands.len();
        let whole = WriteWait::Whole((!is_in_session).then(|| commands.clone()));
        (whole, Some(Next::Ask(Request::Write(commands))))
    }

    /// Proposes the next chunk, once it has the permit that it may need.
    pub fn poll(&mut self, connection: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let WriteWait::Chunks(chunks) = self else { unreachable!("its answer ends a whole run") };
        if chunks.is_next_long() {
            view.wake_at(&Signal::Permit);
            chunks.permit = view.work_permit();
            if chunks.permit.is_none() {
                let until =
                    *chunks.waits_since.get_or_insert(view.now()) + connection.request_timeout;
                if waiting_time(view) < until {
                    return connection.sleep_until(until);
                }
                view.end_wait();
                return self.fail(connection, view, Rejected::Busy.into());
            }
            view.end_wait();
            chunks.waits_since = None;
        }
        let chunk = chunks.send().expect("the last chunk ends the run");
        Some(Next::Ask(Request::Write(chunk)))
    }

    /// Takes the answer to the run, or to a chunk.
    #[inline]
    pub fn take(
        &mut self,
        connection: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        let ClientAnswer::Outcomes(outcomes, entry) = answer else {
            return self.fail(connection, view, answer.unserved());
        };
        connection.awaited = Some(AwaitedEntry { entry, since: connection.launched });
        if let Some(own) = &mut connection.own_changes {
            own.push(ChangeSource::Entry(entry));
        }
        let all = match self {
            WriteWait::Whole(_) => Some(outcomes),
            WriteWait::Chunks(chunks) => chunks.done(outcomes),
        };
        match all {
            Some(all) => finish(connection, view, all),
            None => None,
        }
    }

    /// The number of outcomes before the latest request.
    pub fn commands_done(&self) -> usize {
        if let WriteWait::Chunks(chunks) = self { chunks.commands_done() } else { 0 }
    }

    /// The commands of a proposal that was refused, as if the log had sent each back. `None` if
    /// they fail as a whole.
    pub fn as_sent_back(&self, connection: &Connection, why: Unserved) -> Option<Vec<Outcome>> {
        match self {
            WriteWait::Chunks(chunks) => sent_back(chunks.sent(), why),
            WriteWait::Whole(kept) => {
                let commands = kept.as_deref().unwrap_or(connection.run().unanswered());
                sent_back(commands, why)
                    .filter(|pending| !why.is_lack_of_space() || !all_grow(pending))
            }
        }
    }

    #[cold]
    fn fail(
        &mut self,
        connection: &mut Connection,
        view: &impl NodeView,
        why: Unserved,
    ) -> Option<Next> {
        let reason = match self {
            WriteWait::Whole(_) => why,
            WriteWait::Chunks(chunks) => match chunks.fail_rest(why) {
                Some(outcomes) => return finish(connection, view, outcomes),
                None => chunks.broken_off(why),
            },
        };
        connection.note_unserved(view, why);
        connection.finish_write(Err(reason), view.leader());
        connection.done(view)
    }
}

/// Cuts a run into chunks. `None` if it is one entry that needs no permit.
#[inline]
pub(crate) fn chunks_of(
    connection: &Connection,
    view: &impl NodeView,
    commands: &Bytes,
    may_take_long: bool,
) -> Option<Box<WriteChunks>> {
    if !may_take_long {
        return WriteChunks::of_del(commands).map(Box::new);
    }
    let has_undrained = view.store().is_some_and(|store| store.slots.overlaid() > 0);
    let (sizes, memory) = (AppliedSizes(view.store()), &connection.limits().working_memory);
    let chunks = WriteChunks::by_work(commands, sizes, has_undrained, memory);
    (!chunks.is_one_short_entry(commands.len())).then(|| Box::new(chunks))
}

/// Ends a run with the outcomes of all its commands.
fn finish(
    connection: &mut Connection,
    view: &impl NodeView,
    outcomes: Vec<Outcome>,
) -> Option<Next> {
    count_out_of_memory(view, &outcomes);
    connection.end_tracked_writes(view);
    connection.finish_write(Ok(outcomes), view.leader());
    connection.done(view)
}

/// Ends a write with the outcomes that an entry has decided. The session sends the other commands
/// again, because it has to fill in the states of their WATCHes.
#[cold]
pub(crate) fn hand_back(
    connection: &mut Connection,
    view: &impl NodeView,
    mut outcomes: Vec<Outcome>,
    entry: Index,
) -> Option<Next> {
    outcomes.truncate(outcomes.iter().take_while(|it| !is_sent_back(it)).count());
    count_out_of_memory(view, &outcomes);
    if let Some(own) = &mut connection.own_changes {
        own.push(ChangeSource::Entry(entry));
    }
    connection.end_tracked_writes(view);
    connection.finish_prefix(outcomes, view.leader());
    connection.done(view)
}

/// Counts the commands for which the log had no memory.
pub(crate) fn count_out_of_memory(view: &impl NodeView, outcomes: &[Outcome]) {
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
    connection: &Connection,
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
    if undrained.len() + commands.len() > connection.limits().request_bytes_max {
        return Err(Rejected::Busy.into());
    }
    undrained.reserve_exact(commands.len());
    undrained.extend_from_slice(&commands);
    Ok(undrained.into())
}

/// A run of eventual writes, which is stamped chunk by chunk.
pub(crate) struct StampWait(StampChunks);

impl StampWait {
    pub fn new(connection: &mut Connection, view: &impl NodeView) -> StampWait {
        let keep = connection.repeats_keys();
        let writes = connection.runs.current_mut().take_writes(keep);
        connection.has_stamped = true;
        view.count(RunKind::Stamp);
        connection.track(view);
        StampWait(StampChunks::of_writes(writes, connection.limits().stamp_writes_max))
    }

    /// Asks for the stamps of the next chunk.
    pub fn poll(&mut self) -> Option<Next> {
        Some(Next::Ask(Request::Stamp(self.0.send().expect("the last chunk ends the run"))))
    }

    /// Takes the answer to a chunk.
    pub fn take(
        &mut self,
        connection: &mut Connection,
        view: &impl NodeView,
        answer: &ClientAnswer<'_>,
    ) -> Option<Next> {
        let &ClientAnswer::Stamped { existed, by } = answer else {
            connection.note_unserved(view, answer.unserved());
            connection.finish_stamp(Err(self.0.broken_off(answer.unserved())), None);
            return connection.done(view);
        };
        let Some(existed) = self.0.done(existed.iter().copied()) else { return None };
        // Each eventual write counts as a change. Without a stamper they have gone to another
        // group's log instead. A section may not have changed each key that its run writes.
        let is_whole_run = connection.run().command_count() == connection.run().len();
        if by.is_some() && connection.has_tracked_writes() && is_whole_run {
            connection.own_changes = Some(vec![ChangeSource::Other]);
        }
        connection.end_tracked_writes(view);
        connection.finish_stamp(Ok(existed), by);
        connection.done(view)
    }

    /// The memory of the writes without a stamp, and of the results.
    pub fn own_bytes(&self) -> usize {
        self.0.own_bytes()
    }
}
