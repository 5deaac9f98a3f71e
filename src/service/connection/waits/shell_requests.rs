//! A wait asks the shell (the node's Raft replica and its group router) for one request, and
//! expects one final answer. This file hides the steps between the two: a write may first need
//! *cold* values from the disk, its keys may belong to another Raft group, and the log may *send
//! back* some of its commands undone.

use nodesync_base::types::{Index, Rejected};
use nodesync_commands::Command;
use nodesync_store::Store;

use super::Wait;
use super::retrying::Retry;
use super::writing::{self, WriteWait};
use crate::batching::coalescer::WHOLE_ENTRY;
use crate::cold::write_loads::{Loading, WriteLoads};
use crate::completion::ClientAnswer;
use crate::connection::caching::NO_OWN_ENTRIES;
use crate::connection::runs::in_flight::is_sent_back;
use crate::connection::runs::phase::SentAs;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::node_view::NodeView;
use crate::shell::Request;

impl Connection {
    /// Routes a request of the wait, and notes that it is in flight. `None` if the request is a
    /// write whose cold values must be loaded first.
    #[inline]
    pub(crate) fn send(&mut self, view: &impl NodeView, mut request: Request) -> Option<Request> {
        let store = view.store();
        if let Request::Write(commands) = &request
            && self.loads.is_none()
            && store.has_cold()
        {
            self.loads = WriteLoads::plan(store, commands);
            if self.loads.is_some() {
                return None;
            }
        }
        // The write needs an entry of its own, or neither NOLOOP nor a cancellation could tell it
        // from the writes of other clients.
        let is_alone = self.own_changes.is_some() || self.profile().cancels_on_close;
        let count = if is_alone { WHOLE_ENTRY } else { self.expected_outcomes(&request) };
        let is_whole_write = matches!(self.first_attempt(), Some(WriteWait::Whole(_)));
        // A write with pending states is never forwarded. If a slot has just left, the log sends
        // the write back.
        if store.has_groups() && !self.has_pending_states() {
            request = self.route(store, request);
        }
        let has_withheld = self.loads.as_ref().is_some_and(|loads| loads.has_withheld());
        // Later runs can follow only a request that stands for its whole run.
        let way = match request {
            Request::Read if matches!(self.wait, Wait::Read(_)) => SentAs::ReadIndex,
            Request::Write(_) if is_whole_write && !has_withheld => SentAs::Log(None),
            _ => SentAs::Exclusive,
        };
        self.runs.note_sent(0, way, count, false);
        Some(request)
    }

    /// Returns the request itself, or its forwarded form if another group owns its keys. This check
    /// is only a shortcut: the log sends back the commands whose slots have moved, and those are
    /// forwarded too.
    fn route(&mut self, store: &Store, request: Request) -> Request {
        let mut forwarded = match request {
            Request::Write(batch) => {
                let Some(mut commands) = writing::unless_served(store, &batch) else {
                    return Request::Write(batch);
                };
                // The outcomes of a first attempt become replies, which the other group may encode.
                if let Some(done) = self.first_attempt().map(WriteWait::commands_done) {
                    RoutedCommand::set_renderings(&mut commands, self.renderings().skip(done));
                }
                ForwardedRequest::Write(commands)
            }
            Request::Stamp(writes) if !store.groups.serves_writes(&writes) => {
                ForwardedRequest::Stamp(writes)
            }
            Request::Forwarded(forwarded) => forwarded,
            request => return request,
        };
        // This node hears of no change in another group, so it could not invalidate the keys.
        self.forbid_caching();
        // The run's later reads must be newer than its effects in another group.
        self.has_read_index = false;
        // Mark the *piggybacked* commands: eventual commands that go through the log only because
        // they follow a logged write.
        if matches!(self.first_attempt(), Some(WriteWait::Whole(_))) {
            let positions = self.note_forwarded();
            if !positions.is_empty() {
                forwarded = ForwardedRequest::Piggybacked(Box::new(forwarded), positions);
            }
        }
        Request::Forwarded(forwarded)
    }

    /// The wait of a run with a write, unless some of its commands are being retried.
    #[inline]
    fn first_attempt(&self) -> Option<&WriteWait> {
        match &self.wait {
            Wait::Write(write) if self.retry.is_none() => Some(write),
            _ => None,
        }
    }

    /// The number of outcomes that the answer to this request has for the client.
    #[inline]
    fn expected_outcomes(&self, request: &Request) -> usize {
        match (request, &self.retry, &self.wait) {
            (Request::Write(_), Some(retry), _) => retry.expected_outcomes(),
            (Request::Write(_), _, Wait::Write(WriteWait::Whole(_))) => self.run().command_count(),
            (Request::Write(_), _, Wait::Write(WriteWait::Chunks(chunks))) => {
                chunks.commands_under_way()
            }
            (Request::Write(commands), ..) => {
                Command::decode_all(commands).flatten().filter(Command::has_outcome).count()
            }
            (Request::Forwarded(ForwardedRequest::Write(commands)), ..) => commands.len(),
            _ => 0,
        }
    }

    /// Takes the next step of the wait, or of a request that the wait has made.
    #[inline]
    pub(crate) fn poll(&mut self, view: &impl NodeView) -> Option<Next> {
        if self.loads.is_some() {
            return self.poll_loads(view);
        }
        if let Some(request) = self.refused.take() {
            return Some(Next::Ask(Request::Forwarded(*request)));
        }
        if let Some(retry) = self.retry.take() {
            let next = retry.poll(self, view);
            self.retry = Some(retry);
            return next;
        }
        self.step(|wait, conn| wait.poll(conn, view))
    }

    /// Proposes the write once the reader threads have loaded its values.
    #[cold]
    fn poll_loads(&mut self, view: &impl NodeView) -> Option<Next> {
        let loads = self.loads.as_mut()?;
        let now = view.now();
        let mut submit = |job| view.submit_read(job);
        let place = &mut self.memory_place;
        let until = match loads.poll(now, view.store(), place, &view.waker(), &mut submit) {
            Loading::Running => loads.waits_since(now) + self.request_timeout,
            Loading::Paused(until) => until,
            Loading::Ready(commands) => return Some(Next::Ask(Request::Write(commands))),
        };
        // The disk hangs.
        if until <= now {
            return self.take(view, ClientAnswer::Unserved(Rejected::Busy.into()));
        }
        self.sleep_until(until)
    }

    /// Gives an answer to the wait, unless some of its commands must be sent again first.
    #[inline]
    pub(crate) fn take(
        &mut self,
        view: &impl NodeView,
        mut answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        if self.profile().redirect.is_some() {
            self.invalidate_before_answer(view, &answer);
        }
        let has_withheld = self.loads.is_some() && self.end_loads(&mut answer);
        let has_stopped = match &answer {
            ClientAnswer::Outcomes(all, _) if has_withheld || view.store().has_groups() => {
                all.iter().any(is_sent_back)
            }
            // With one group, the log sends back all commands after the first one that it sends
            // back.
            ClientAnswer::Outcomes(all, _) => all.last().is_some_and(is_sent_back),
            ClientAnswer::Unserved(_) => true,
            _ => false,
        };
        if has_stopped || self.retry.is_some() {
            return self.take_partial(view, answer);
        }
        self.step(|wait, conn| wait.take(conn, view, answer))
    }

    /// Takes an answer that lacks the final outcomes of some commands. Those are sent again.
    #[cold]
    fn take_partial(&mut self, view: &impl NodeView, mut answer: ClientAnswer<'_>) -> Option<Next> {
        match answer {
            // Only the run can replace an EXEC's reference to a WATCH by the key states.
            ClientAnswer::Outcomes(outcomes, entry) if self.has_pending_states() => {
                return writing::hand_back(self, view, outcomes, entry);
            }
            ClientAnswer::Unserved(why) if why.may_spare_others() && self.has_pending_states() => {
                return writing::hand_back(self, view, Vec::new(), 0);
            }
            // Only the group router knows the owners.
            ClientAnswer::Outcomes(outcomes, entry)
                if view.store().has_groups() && outcomes.iter().any(is_sent_back) =>
            {
                self.refused = Some(Box::new(ForwardedRequest::Rest(outcomes, entry)));
                return None;
            }
            ClientAnswer::Outcomes(outcomes, entry) if self.retry.is_none() => {
                self.retry = Some(Retry::new(self, view.now(), outcomes, entry));
                return None;
            }
            ClientAnswer::Unserved(why) if self.must_rediscover(view, why) => {
                return self.disconnect();
            }
            // The refusal of a whole proposal must not end its reads and deletions.
            ClientAnswer::Unserved(why) if why.may_spare_others() && self.retry.is_none() => {
                if let Wait::Write(write) = &self.wait {
                    let pending = write.as_sent_back(self, why);
                    self.retry = pending.map(|outcomes| Retry::new(self, view.now(), outcomes, 0));
                }
            }
            _ => {}
        }
        if let Some(mut retry) = self.retry.take() {
            let Some(whole) = retry.take(self, view.now(), answer) else {
                self.retry = Some(retry);
                return None;
            };
            answer = whole;
        }
        self.step(|wait, conn| wait.take(conn, view, answer))
    }

    /// Frees the loaded values. Commands that were withheld from the proposal because of a damaged
    /// value get their errors. True if there are such commands.
    #[cold]
    fn end_loads(&mut self, answer: &mut ClientAnswer<'_>) -> bool {
        let Some(loads) = self.loads.take() else { return false };
        if let ClientAnswer::Outcomes(outcomes, _) = answer {
            loads.explain(outcomes);
        }
        loads.has_withheld()
    }

    /// Sends a tracking client the invalidations that must precede an answer. A follower may have
    /// applied those changes only during the wait, although their writers had their replies before
    /// it.
    #[cold]
    fn invalidate_before_answer(&mut self, view: &impl NodeView, answer: &ClientAnswer<'_>) {
        // No message may precede the confirmation of its subscription, or land inside an RDB file.
        if matches!(self.wait, Wait::Exchange(_) | Wait::Rdb(_) | Wait::Psync(_)) {
            return;
        }
        let owes_one_reply = self.owes_one_reply();
        let mut own = match answer {
            ClientAnswer::Outcomes(_, entry) => *entry..entry.saturating_add(1),
            // A job may take several entries.
            ClientAnswer::Job(end) if let Some(entry) = end.first_entry() => entry..Index::MAX,
            ClientAnswer::Stamped { .. } if owes_one_reply => return,
            _ => NO_OWN_ENTRIES,
        };
        // The invalidations of a lone write are already in the right place: after its reply.
        if owes_one_reply {
            own.end = own.start;
        }
        let reads_anew = matches!((&self.wait, answer), (Wait::Read(_), ClientAnswer::MayRead))
            && self.read_tasks.is_none();
        self.invalidate_before(view, own, reads_anew);
    }

    /// True if the wait is for a write that only its run can send again, because it has a WATCH or
    /// refers to a WATCH in flight.
    #[inline]
    fn has_pending_states(&self) -> bool {
        self.run().has_pending_states() && matches!(self.wait, Wait::Write(_))
    }
}
