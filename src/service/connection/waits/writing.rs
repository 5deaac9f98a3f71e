//! Takes a run (a batch of commands) that writes to its replies, in one of two ways.
//!
//! - [`WriteWait`]: the run goes through the Raft log. A slow run goes in chunks, one entry each.
//! - [`Wait::Stamp`]: the run has only eventual writes, which a node *stamps* with versions. They
//!   *drain* into the log later.

use bytes::Bytes;
use nodesync_base::types::{Index, Outcome, Rejected, Unserved};
use nodesync_store::{AppliedSizes, Store};

use super::retrying::{all_grow, sent_back};
use super::{Wait, waiting_time};
use crate::chunks::StampChunks;
use crate::completion::ClientAnswer;
use crate::connection::quotas::{LONG_WRITE_BYTES, refusal_of_long_write};
use crate::connection::runs::in_flight::is_sent_back;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::RoutedCommand;
use crate::node_view::{AwaitedEntry, NodeView, RunKind, Signal};
use crate::shell::Request;
use crate::tracking::ChangeSource;
use crate::write_chunks::WriteChunks;

/// A run on its way through the log.
pub(crate) enum WriteWait {
    /// The run is one entry. This holds its commands for a retry, unless the run still has them.
    Whole(Option<Bytes>),
    /// The run takes long, so it goes chunk by chunk.
    Chunks(Box<WriteChunks>),
}

impl WriteWait {
    /// Begins the wait of a run with a write, and returns its first step.
    #[inline]
    pub fn begin(
        conn: &mut Connection,
        view: &impl NodeView,
        commands: Bytes,
    ) -> (WriteWait, Option<Next>) {
        let sees_undrained = conn.sees_undrained(view, conn.run());
        view.count(RunKind::Write);
        // Track the keys before the run enters the log, or a change right after its reads would be
        // missed.
        conn.track(view);
        let own_len = commands.len();
        if own_len >= LONG_WRITE_BYTES
            && let Some(refusal) = refusal_of_long_write(view.store(), &commands)
        {
            return (WriteWait::Whole(None), conn.fail_run(view, refusal.into()));
        }
        let commands =
            if sees_undrained { with_undrained(conn, view, commands) } else { Ok(commands) };
        let commands = match commands {
            Ok(commands) => commands,
            Err(unserved) => {
                conn.end_tracked_writes(view);
                conn.finish_write(Err(unserved), view.leader());
                return (WriteWait::Whole(None), None);
            }
        };
        if conn.has_tracked_writes() && commands.len() == own_len {
            conn.own_changes = Some(Vec::new());
        }
        let chunks = chunks_of(conn, view, &commands, conn.run().may_take_long());
        let is_elsewhere = || unless_served(view.store(), &commands).is_some();
        if conn.run().has_pending_states() && (chunks.is_some() || is_elsewhere()) {
            return (WriteWait::Whole(None), hand_back(conn, view, Vec::new(), 0));
        }
        if let Some(mut chunks) = chunks {
            let next = chunks.done(Vec::new()).and_then(|refused| finish(conn, view, refused));
            return (WriteWait::Chunks(chunks), next);
        }
        // The first clone of `Bytes` allocates, which a short write must not pay for.
        let is_in_run = conn.run().unanswered().len() == commands.len();
        let whole = WriteWait::Whole((!is_in_run).then(|| commands.clone()));
        (whole, Some(Next::Ask(Request::Write(commands))))
    }

    /// Proposes the next chunk. A slow chunk first waits for one of the node's few work permits.
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let WriteWait::Chunks(chunks) = self else { unreachable!("its answer ends a whole run") };
        if chunks.is_next_long() {
            view.wake_at(&Signal::Permit);
            chunks.permit = view.work_permit();
            if chunks.permit.is_none() {
                let until = *chunks.waits_since.get_or_insert(view.now()) + conn.request_timeout;
                if waiting_time(view) < until {
                    return conn.sleep_until(until);
                }
                view.end_wait();
                return self.fail(conn, view, Rejected::Busy.into());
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
        conn: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        let ClientAnswer::Outcomes(outcomes, entry) = answer else {
            return self.fail(conn, view, answer.unserved());
        };
        conn.awaited = Some(AwaitedEntry { entry, since: conn.launched });
        if let Some(own) = &mut conn.own_changes {
            own.push(ChangeSource::Entry(entry));
        }
        let all = match self {
            WriteWait::Whole(_) => outcomes,
            WriteWait::Chunks(chunks) => chunks.done(outcomes)?,
        };
        finish(conn, view, all)
    }

    /// The number of commands in the chunks before the latest one.
    pub fn commands_done(&self) -> usize {
        if let WriteWait::Chunks(chunks) = self { chunks.commands_done() } else { 0 }
    }

    /// The outcomes of a refused proposal, as if the log had sent each command back. `None` if the
    /// commands fail as a whole.
    pub fn as_sent_back(&self, conn: &Connection, why: Unserved) -> Option<Vec<Outcome>> {
        match self {
            WriteWait::Chunks(chunks) => sent_back(chunks.sent(), why),
            WriteWait::Whole(kept) => {
                let commands = kept.as_deref().unwrap_or(conn.run().unanswered());
                sent_back(commands, why)
                    .filter(|pending| !why.is_lack_of_space() || !all_grow(pending))
            }
        }
    }

    #[cold]
    fn fail(&mut self, conn: &mut Connection, view: &impl NodeView, why: Unserved) -> Option<Next> {
        let reason = match self {
            WriteWait::Whole(_) => why,
            WriteWait::Chunks(chunks) => match chunks.fail_rest(why) {
                Some(outcomes) => return finish(conn, view, outcomes),
                None => chunks.broken_off(why),
            },
        };
        conn.note_unserved(view, why);
        conn.finish_write(Err(reason), view.leader());
        conn.done(view)
    }
}

/// Cuts a run into chunks. `None` if it is one entry that needs no permit.
#[inline]
pub(crate) fn chunks_of(
    conn: &Connection,
    view: &impl NodeView,
    commands: &Bytes,
    may_take_long: bool,
) -> Option<Box<WriteChunks>> {
    if !may_take_long {
        return WriteChunks::of_del(commands).map(Box::new);
    }
    let has_undrained = view.store().slots.overlaid() > 0;
    let (sizes, memory) = (AppliedSizes(Some(view.store())), &conn.limits().working_memory);
    let chunks = WriteChunks::by_work(commands, sizes, has_undrained, memory);
    (!chunks.is_one_short_entry(commands.len())).then(|| Box::new(chunks))
}

/// Decodes a batch that must be forwarded. `None` if this group serves all of its commands.
pub(crate) fn unless_served(store: &Store, batch: &Bytes) -> Option<Vec<RoutedCommand>> {
    store.groups.hold_layout().and_then(|layout| RoutedCommand::unless_served(&layout, batch))
}

/// Ends a run with the outcomes of all its commands.
fn finish(conn: &mut Connection, view: &impl NodeView, outcomes: Vec<Outcome>) -> Option<Next> {
    count_out_of_memory(view, &outcomes);
    conn.end_tracked_writes(view);
    conn.finish_write(Ok(outcomes), view.leader());
    conn.done(view)
}

/// Ends a write with the outcomes that its entry has decided. The other commands become the rest of
/// the run, which is sent again with the key states of their WATCHes filled in.
#[cold]
pub(crate) fn hand_back(
    conn: &mut Connection,
    view: &impl NodeView,
    mut outcomes: Vec<Outcome>,
    entry: Index,
) -> Option<Next> {
    outcomes.truncate(outcomes.iter().take_while(|outcome| !is_sent_back(outcome)).count());
    count_out_of_memory(view, &outcomes);
    if let Some(own) = &mut conn.own_changes {
        own.push(ChangeSource::Entry(entry));
    }
    conn.end_tracked_writes(view);
    conn.finish_prefix(outcomes, view.leader());
    conn.done(view)
}

/// Counts the commands for which the log had no memory.
pub(crate) fn count_out_of_memory(view: &impl NodeView, outcomes: &[Outcome]) {
    if let refused @ 1.. = outcomes.iter().filter_map(Outcome::oom_reason).count() {
        view.count_refused_for_memory(refused as u64);
    }
}

/// Puts the undrained eventual writes to the same keys in front of a client's commands. The
/// commands then see in the log all that the client has seen on this node.
///
/// # Errors
/// The request cannot be made now, and is certainly not done.
pub(super) fn with_undrained(
    conn: &mut Connection,
    view: &impl NodeView,
    commands: Bytes,
) -> Result<Bytes, Unserved> {
    let merges = view.undrained(&commands);
    if merges.is_empty() {
        return Ok(commands);
    }
    let len = merges.encoded_len();
    view.admit_merges(merges.newest(), len)?;
    // A request on the wire has a maximum length. Once the writes have drained, nothing
    // precedes the commands, so trying again helps.
    if len + commands.len() > conn.limits().request_bytes_max {
        return Err(Rejected::Busy.into());
    }
    let (commands, reserved) = merges.encode_before(&commands, &conn.limits().working_memory)?;
    conn.long.hold_merges(reserved);
    Ok(commands)
}

/// Begins the wait of a run of eventual writes.
pub(super) fn begin_stamps(conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
    let writes = conn.runs.current.take_writes(conn.repeats_keys());
    conn.has_stamped = true;
    view.count(RunKind::Stamp);
    conn.track(view);
    conn.begin_wait(Wait::Stamp(StampChunks::of_writes(writes, conn.limits().stamp_writes_max)))
}

/// Takes the answer to a chunk of eventual writes.
pub(super) fn take_stamps(
    conn: &mut Connection,
    view: &impl NodeView,
    chunks: &mut StampChunks,
    answer: &ClientAnswer<'_>,
) -> Option<Next> {
    let &ClientAnswer::Stamped { existed, by } = answer else {
        conn.note_unserved(view, answer.unserved());
        conn.finish_stamp(Err(chunks.broken_off(answer.unserved())), None);
        return conn.done(view);
    };
    let existed = chunks.done(existed)?;
    // Each stamped write counts as a change. Without a stamping node (`by`), the writes have
    // gone to another group's log instead. And a part of a run may not have changed each key
    // that the run writes.
    let is_whole_run = conn.run().command_count() == conn.run().len();
    if by.is_some() && conn.has_tracked_writes() && is_whole_run {
        conn.own_changes = Some(vec![ChangeSource::Other]);
    }
    conn.end_tracked_writes(view);
    conn.finish_stamp(Ok(existed), by);
    conn.done(view)
}
