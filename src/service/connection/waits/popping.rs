//! The wait of BLPOP, BLMOVE, XREAD BLOCK and the other commands that block on keys. All are called
//! *pops* here, although XREAD only reads.
//!
//! If an element is there, an ordinary write pops it. Otherwise the client joins the wait queues of
//! its keys, and the node pops for it once an element arrives: see [`pops`](crate::blocking::pops).

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Awaited, Failure, Key, Outcome, Reserved};
use nodesync_base::values::cold;
use nodesync_commands::Command;
use nodesync_protocol::{BlockingPop, Reply, UnblockMode};
use nodesync_raft::replica::timeouts::commit_timeout;
use nodesync_store::slot::slot_number;
use nodesync_store::{ReadPosition, RunningRead, ServedSizes, read_work};

use super::polling::{Probe, Probed};
use super::writing::with_undrained;
use super::{UNBLOCKED, waiting_time};
use crate::blocking::pops::{BlockedId, PopState, Popped, blocked_bytes};
use crate::completion::ClientAnswer;
use crate::connection::caching::NO_OWN_ENTRIES;
use crate::connection::{Connection, Next};
use crate::node_view::NodeView;
use crate::shell::Request;

/// A client that times out while a pop for it is in flight waits this much longer for the outcome.
/// Otherwise the element would have to go back. The time is enough to elect a new leader.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Redis's reply to the blocked clients of a master that becomes a replica.
const BECAME_REPLICA: &str =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

/// A client's blocking pop.
pub(crate) struct PopWait {
    pop: Arc<BlockingPop>,
    /// `None` if the client waits for ever.
    deadline: Option<Now>,
    stage: PopStage,
    /// True once the client has been in the wait queues, and has left them to try again.
    has_waited: bool,
    /// True until XREADGROUP has been proposed, or a probe has found its consumer. Even without an
    /// entry to read, it creates its consumer.
    must_ask: bool,
    /// True until a strong XREAD has asked for a *tick*: a log entry with the present time, which
    /// expires keys.
    may_tick: bool,
    /// True if the wait ends once the cluster refuses writes, because it follows a Redis source or
    /// is fenced. An XREAD that begins in that state keeps waiting, as at a replica of Redis.
    needs_master: bool,
}

enum PopStage {
    /// The pop has just arrived. `is_sure` is that of its first look.
    Begin { is_sure: bool },
    /// Reads may show that the first attempt would find nothing, and needs no entry.
    Probe(Probe),
    /// The keys must be checked for elements. `is_sure` is true if this node has applied all writes
    /// from before the command, or need not.
    Look { is_sure: bool },
    /// A reader thread runs an XREAD that is slow or needs the disk.
    Reading(Box<RunningRead>),
    /// The log has found no element, and this node's store cannot tell more.
    Missed,
    /// The client is in the wait queues of its keys.
    Queued(BlockedId),
    /// The client has timed out. If a pop for it is in flight, it waits until this time.
    Overdue(BlockedId, Now),
}

impl PopWait {
    pub fn new(
        pop: Arc<BlockingPop>,
        now: Now,
        wait_max: Option<Duration>,
        is_strong: bool,
    ) -> PopWait {
        let deadline = wait_max.map(|wait_max| now + wait_max);
        let stage = PopStage::Begin { is_sure: !is_strong };
        let must_ask = pop.is_of_consumer();
        let (may_tick, needs_master) = (is_strong, !pop.only_reads());
        PopWait { pop, deadline, stage, has_waited: false, must_ask, may_tick, needs_master }
    }

    /// The memory of the pop, with its entries in queues.
    pub fn own_bytes(&self) -> usize {
        size_of::<PopWait>() + self.pop.own_bytes() + blocked_bytes(&self.pop)
    }

    /// The client's id in the wait queues, until it has taken the element that it got.
    pub fn blocked_id(&self) -> Option<BlockedId> {
        let (PopStage::Queued(id) | PopStage::Overdue(id, _)) = self.stage else { return None };
        Some(id)
    }

    /// Takes the next step of the pop.
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        match self.stage {
            PopStage::Begin { is_sure } => {
                let was_in_vain = mem::take(&mut conn.has_polled_in_vain);
                // As any write, the pop must not overtake the eventual writes that its client has
                // seen: it would take an element from a deleted list, and so revive that list.
                let has_undrained = view.store().slots.overlaid() > 0;
                if has_undrained && (is_sure || conn.has_stamped) && !self.pop.only_reads() {
                    match with_undrained(conn, view, self.pop.command.clone()) {
                        Ok(commands) if commands.len() == self.pop.command.len() => {}
                        Ok(commands) => {
                            self.must_ask = false;
                            return Some(Next::Ask(Request::Write(commands)));
                        }
                        Err(why) => {
                            conn.finish_pop(Ok(Outcome::Failed(Failure::Unserved(why))));
                            return conn.done(view);
                        }
                    }
                }
                // Only these pops would enter the log although they find nothing.
                let is_idle_elsewhere =
                    was_in_vain && !self.pop.only_reads() && is_elsewhere(view, &self.pop);
                self.stage = if self.must_ask || is_idle_elsewhere {
                    PopStage::Probe(Probe::new(true, was_in_vain))
                } else {
                    PopStage::Look { is_sure }
                };
                None
            }
            PopStage::Probe(ref mut probe) => match probe.poll(view, &self.pop.command) {
                Probed::Ask(request) => Some(Next::Ask(request)),
                Probed::Empty(Outcome::Nil) => {
                    self.must_ask = false;
                    self.join_queues(view, false)
                }
                // XREADGROUP has read an empty history, which never blocks.
                Probed::Empty(outcome) => {
                    conn.finish_pop(Ok(outcome));
                    conn.done(view)
                }
                Probed::Propose => {
                    self.stage = PopStage::Look { is_sure: false };
                    None
                }
            },
            PopStage::Look { is_sure } => self.look(conn, view, is_sure),
            PopStage::Reading(ref read) if !read.is_ready() => conn.sleep_until_woken(view),
            PopStage::Reading(_) => self.finish_read(conn, view),
            PopStage::Missed => self.join_queues(view, false),
            PopStage::Queued(id) => self.wait_in_queues(conn, view, id),
            PopStage::Overdue(id, until) => match view.pop_state(id, true) {
                PopState::Popped(popped) => end_with(conn, view, popped),
                PopState::Forwarded if waiting_time(view) < Now(u64::MAX) => {
                    Some(conn.after_flush(Next::WaitWhileOpen(None)))
                }
                PopState::UnderWay | PopState::Forwarded if view.now() < until => {
                    Some(conn.after_flush(Next::WaitWhileOpen(Some(until))))
                }
                PopState::UnderWay | PopState::Forwarded | PopState::Nothing | PopState::Denied => {
                    view.leave_queues(id);
                    end_without_element(conn, view)
                }
            },
        }
    }

    /// Takes the answer to a proposed pop, to a probe, or to a ReadIndex.
    pub fn take(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        if let PopStage::Probe(probe) = &mut self.stage {
            if let Err(why) = probe.take(answer) {
                conn.finish_pop(Ok(Outcome::Failed(Failure::Unserved(why))));
            }
            return conn.done(view);
        }
        // A pop that goes on waiting must not keep the memory of its merges.
        conn.long.release();
        let has_popped = matches!(answer, ClientAnswer::Outcomes(..));
        let popped = match answer {
            ClientAnswer::Outcomes(mut outcomes, _) => outcomes.pop().unwrap_or(Outcome::Nil),
            ClientAnswer::Unserved(unserved) => Outcome::Failed(Failure::Unserved(unserved)),
            _ => Outcome::Nil,
        };
        if self.finish_unless_nil(conn, view, popped) {
            return conn.done(view);
        }
        let has_missed = has_popped && needs_log(view, &self.pop);
        self.stage = if has_missed { PopStage::Missed } else { PopStage::Look { is_sure: true } };
        conn.note_time(view);
        None
    }

    /// Checks the keys, and then pops, reads, asks for a ReadIndex or joins the wait queues.
    fn look(&mut self, conn: &mut Connection, view: &impl NodeView, is_sure: bool) -> Option<Next> {
        if self.has_waited && conn.refuse_unpermitted(&self.pop) {
            return count_wait(conn, view);
        }
        if is_sure && self.pop.only_reads() && !needs_log(view, &self.pop) {
            if self.may_tick && view.store().overdue().is_read_by(&self.pop.command, view.clock()) {
                self.may_tick = false;
                return Some(Next::Ask(Request::ReadAfterTick));
            }
            return self.read(conn, view);
        }
        // A pop of this client could take an element that is on its way to an earlier client.
        if !self.must_ask && is_behind_others(view, &self.pop) {
            return self.join_queues(view, true);
        }
        if mem::take(&mut self.must_ask) || needs_log(view, &self.pop) || may_pop(view, &self.pop) {
            Some(Next::Ask(Request::Write(self.pop.command.clone())))
        } else if is_sure {
            self.join_queues(view, false)
        } else {
            // The log may hold an element that this node has not applied yet.
            Some(Next::Ask(Request::Read))
        }
    }

    /// Runs an XREAD, on a reader thread if it is slow or needs the disk.
    fn read(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let pop = Arc::clone(&self.pop);
        let command = pop.decoded();
        let clock = view.clock();
        let store = view.store();
        let records = store.applied_view(clock);
        let work = read_work(&command, ServedSizes(Some(store)));
        if let Some(outcome) = records.read_at_once(&command, work, || records.read(&command)) {
            return self.end_read(conn, view, outcome);
        }
        let layout = store.layout();
        let task = records
            .read_task(&command, ReadPosition { layout: layout.as_ref(), obeys_locks: true });
        let mut jobs = Vec::new();
        let read = task.start(Reserved::default(), &mut jobs);
        jobs.into_iter().for_each(|job| view.submit_read(job));
        self.stage = PopStage::Reading(Box::new(read));
        None
    }

    fn finish_read(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let stage = mem::replace(&mut self.stage, PopStage::Look { is_sure: true });
        let PopStage::Reading(read) = stage else { unreachable!("the caller has matched it") };
        let result = read.finish()?;
        self.end_read(conn, view, result.unwrap_or(Outcome::OUT_OF_MEMORY))
    }

    fn end_read(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        outcome: Outcome,
    ) -> Option<Next> {
        if !self.finish_unless_nil(conn, view, outcome) {
            return self.join_queues(view, false);
        }
        if self.has_waited { count_wait(conn, view) } else { None }
    }

    fn join_queues(&mut self, view: &impl NodeView, must_ask: bool) -> Option<Next> {
        self.stage = PopStage::Queued(view.block_on_keys(&self.pop, must_ask));
        None
    }

    fn wait_in_queues(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        id: BlockedId,
    ) -> Option<Next> {
        let is_over = self.deadline.is_some_and(|deadline| view.now() >= deadline);
        if is_over || view.is_stopping() || view.unblocked().is_some() {
            let wait_max = commit_timeout(WAIT_MAX, view.status().timeouts.commit);
            self.stage = PopStage::Overdue(id, view.now() + wait_max);
            return None;
        }
        // Check this after joining the queues: the node wakes their clients at each change of role.
        let is_replica = view.store().following.refuses_writes();
        self.needs_master |= !is_replica;
        let has_lost_master = is_replica && self.needs_master;
        // A pop in flight may precede the fence in the log. Its client must get the element,
        // because the log would refuse to put it back.
        match view.pop_state(id, has_lost_master) {
            PopState::Popped(popped) => end_with(conn, view, popped),
            PopState::Nothing if has_lost_master => end_at_replica(conn, view),
            // The node has taken the client out of its queues, so the pop begins anew.
            PopState::Denied => {
                self.stage = PopStage::Look { is_sure: false };
                self.has_waited = true;
                self.must_ask = self.pop.is_of_consumer();
                None
            }
            PopState::Nothing | PopState::UnderWay | PopState::Forwarded => {
                Some(conn.after_flush(Next::WaitWhileOpen(self.deadline)))
            }
        }
    }

    /// Replies with the outcome of an attempt. False if the attempt has found nothing.
    fn finish_unless_nil(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        outcome: Outcome,
    ) -> bool {
        match outcome {
            Outcome::Nil => {}
            // XREAD has resolved `$` to these ids. Later attempts read after them.
            Outcome::Names(ids) => self.pop = Arc::new(self.pop.behind(&ids)),
            outcome => {
                if self.has_waited {
                    view.end_wait();
                }
                conn.finish_pop(Ok(outcome));
                return true;
            }
        }
        false
    }
}

/// Ends the wait with the element that the node has popped for the client.
fn end_with(conn: &mut Connection, view: &impl NodeView, popped: Popped) -> Option<Next> {
    // The element may announce a change of keys that the client caches.
    if conn.profile().redirect.is_some() {
        conn.invalidate_before(view, NO_OWN_ENTRIES, false);
    }
    conn.finish_pop(popped);
    count_wait(conn, view)
}

/// Ends a pop after its time-out, CLIENT UNBLOCK or a stop of the node.
fn end_without_element(conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
    // Nil would claim that there was no element. After a close the client can ask another node.
    if view.is_stopping() {
        return conn.disconnect();
    }
    let is_error = view.unblocked() == Some(UnblockMode::WithError);
    // All commands get a null array, also those whose usual reply is a single element.
    let nothing = if is_error { Reply::error(UNBLOCKED) } else { Reply::NullArray };
    conn.has_polled_in_vain = true;
    conn.finish_ask(nothing);
    count_wait(conn, view)
}

/// Ends a wait as Redis does when it becomes a replica. The closed connection makes the client look
/// for the new master.
fn end_at_replica(conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
    conn.finish_ask(Reply::error(BECAME_REPLICA));
    conn.state.close();
    count_wait(conn, view)
}

/// Counts a pop that has waited, without the time of its wait, as Redis does. The count comes
/// before the end of the wait, so that INFO never shows the client served but its command
/// uncounted.
fn count_wait(conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
    conn.add_time(Duration::ZERO);
    conn.report(view);
    view.end_wait();
    None
}

/// True if another group owns one of the keys.
fn is_elsewhere(view: &impl NodeView, pop: &BlockingPop) -> bool {
    let Some(layout) = view.store().layout() else { return false };
    let mut is_elsewhere = false;
    pop.decoded().for_each_key(&mut |key| is_elsewhere |= !layout.holds(slot_number(key)));
    is_elsewhere
}

/// True if the pop needs another group, and would take elements that other clients of this node
/// wait for.
fn is_behind_others(view: &impl NodeView, pop: &BlockingPop) -> bool {
    !pop.only_reads() && is_elsewhere(view, pop) && view.has_blocked_clients(&pop.keys)
}

/// True if the pop is likely to get an element at once, or an error. False while other clients
/// are blocked on its keys.
fn may_pop(view: &impl NodeView, pop: &BlockingPop) -> bool {
    // XREADGROUP with CLAIM may meet any number of deleted entries: too many for an event loop.
    if pop.only_reads() || pop.claims() {
        return false;
    }
    let count = |(key, awaited): (&Key, &Awaited)| {
        view.read(&Command::count_awaited(awaited, key), false, view.clock())
    };
    let first = || pop.wants().map(count).find(|count| *count != Outcome::Integer(0));
    // The entries of a cold stream are counted once the client is in its queue.
    match cold::without_reads(first).flatten() {
        Some(Outcome::Integer(_)) => !view.has_blocked_clients(&pop.keys),
        is_wrong_type => is_wrong_type.is_some(),
    }
}

/// True if only the log can tell whether a pop should wait: another group has its keys, a
/// transaction has locked a key, or the cluster follows a Redis source and would refuse the pop.
fn needs_log(view: &impl NodeView, pop: &BlockingPop) -> bool {
    let store = view.store();
    let is_refused = if pop.only_reads() {
        store.following.is_copying()
    } else {
        store.following.refuses_writes()
    };
    is_elsewhere(view, pop) || is_refused || store.groups.locks.is_blocked(&pop.command)
}
