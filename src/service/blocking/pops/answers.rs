//! Gives the outcomes of proposed pops to the blocked clients (BLPOP and its relatives).
//!
//! The pops were proposed for elements that the node had seen, but another node may have been
//! faster, the log may have refused them, or a client may have left. So each client is served,
//! stays blocked, or *rests* before a retry. Elements without a client become *returns*: commands
//! that put them back.
//!
//! The pops for this Raft group's log share one request, whose ticket is `BATCH`. Any other ticket
//! names one command that was *forwarded* to the owner of its keys. A *first pop* is that of a
//! client whose keys were never seen empty. `Unserved` is a refusal, or an unknown result.

use std::mem;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Failure, Outcome, Unserved};
use nodesync_commands::Command;
use nodesync_protocol::BlockingPop;

use super::returns::put_back;
use super::{
    BATCH, BlockedId, FIRST_POP_AFTER, PendingRequest, PopState, PopWakeups, Popped, RETRY_AFTER,
    WaitingPops,
};
use crate::completion::{Answer, Ticket};

impl<L> WaitingPops<L> {
    /// Handles the answer to the request with this ticket.
    pub fn answered(&mut self, now: Now, ticket: Ticket, mut answer: Answer) -> PopWakeups<L>
    where
        L: Clone,
    {
        let mut served = PopWakeups { woken: Vec::new(), doubtful: 0 };
        if ticket == BATCH {
            self.end_batch(&mut answer);
        }
        let pops = match self.under_way.remove(&ticket) {
            Some(PendingRequest::Pops(pops)) => pops,
            Some(PendingRequest::Returns(returns)) => {
                served.doubtful = self.returned(now, returns, answer);
                return served;
            }
            Some(PendingRequest::Touches) | None => return served,
        };
        if ticket != BATCH {
            pops.values().for_each(|pop| self.reservations.release(&pop.keys));
        }
        // Examine all these keys again. A client may have got its element from another of its keys,
        // which leaves this key's element to the next client.
        self.changed(pops.values().flat_map(|pop| &pop.keys));
        let outcomes: Vec<Popped> = match answer {
            Answer::Outcomes(outcomes, _) => outcomes.into_iter().map(Ok).collect(),
            Answer::Unserved(unserved) => vec![Err(unserved); pops.len()],
            _ => unreachable!("a write has outcomes, or is not served"),
        };
        let mut abandoned = Vec::new();
        for ((mut id, pop), popped) in pops.into_iter().zip(outcomes) {
            if ticket != BATCH && matches!(popped, Ok(Outcome::All(_) | Outcome::Value(_))) {
                id = self.pass_to_earlier_client(now, id, &pop);
            }
            let Some(client) = self.clients.get_mut(&id) else {
                served.doubtful += usize::from(matches!(popped, Err(Unserved::Unknown(_))));
                abandoned.extend(popped.ok().and_then(|outcome| put_back(&pop, &outcome)));
                continue;
            };
            client.request = None;
            let was_first = mem::take(&mut client.needs_first_pop);
            // A refused first pop fails. Later, only a pop that adds to another key (BLMOVE) fails
            // for lack of memory or disk space.
            let gives_up = |reason| {
                let is_full = Unserved::Rejected(reason).is_lack_of_space();
                was_first || is_full && Command::any_grows(&pop.command)
            };
            let rests = match &popped {
                Ok(Outcome::Nil) => client.rests_after_miss(),
                Ok(Outcome::Failed(Failure::Unreadable)) => client.repair.goes_on(now),
                Err(Unserved::Rejected(reason)) => !gives_up(*reason) && ticket != BATCH,
                _ => false,
            };
            match popped {
                // Another node was faster.
                Ok(Outcome::Nil) if !rests => {}
                // The log has sent the pop back. In a cluster of one group, the pop waits for an
                // eviction, or for an entry that has loaded less.
                Ok(Outcome::Elsewhere(_)) => client.must_forward = self.has_groups,
                // The pop has certainly not happened, so the client stays blocked.
                _ if rests => {
                    client.rests_until = now + RETRY_AFTER;
                    for key in &pop.keys {
                        self.reservations.defer(key.clone(), Some(client.rests_until));
                    }
                }
                Err(Unserved::Rejected(reason)) if !gives_up(reason) => {
                    if !reason.is_oom() {
                        self.pop_at = now + RETRY_AFTER;
                    }
                }
                popped => client.end = Some(Box::new(PopState::Popped(popped))),
            }
            if client.end.is_some() || client.is_timed_out {
                served.woken.push(client.handle.clone());
            }
            if client.end.is_some() {
                self.leave_queues(id, &pop);
            }
        }
        // Put back the last popped element first, to restore the order.
        abandoned.into_iter().for_each(|command| self.returns.push_front(command));
        served
    }

    /// Releases the deferred keys and loaded values of the batch. Pops that were withheld because
    /// of a damaged value get their errors.
    fn end_batch(&mut self, answer: &mut Answer) {
        self.ready_keys.append(&mut self.reservations.take_deferred());
        if let (Some(loads), Answer::Outcomes(outcomes, _)) = (self.loaded.take(), answer) {
            loads.explain(outcomes);
        }
    }

    /// The client that gets the elements of a forwarded pop.
    ///
    /// The first pop of a client can reach an element before the owner has reported that element
    /// for earlier clients. If an earlier client waits with the same command, it gets the elements,
    /// and the later client stays blocked.
    fn pass_to_earlier_client(&mut self, now: Now, id: BlockedId, pop: &BlockingPop) -> BlockedId {
        if pop.only_reads() || !self.clients.get(&id).is_some_and(|client| client.needs_first_pop) {
            return id;
        }
        let Some(key) = pop.keys.first() else { return id };
        let waiting = self.queues.clients_of(key).map(|((_, other), _)| *other);
        let earlier = waiting.take_while(|other| *other < id).find(|other| {
            let client = &self.clients[other];
            client.request.is_none()
                && client.pop.command == pop.command
                && client.pop.is_permitted()
        });
        let Some(earlier) = earlier else { return id };
        // Nothing has shown yet that the keys are empty, so the later client needs another pop.
        self.clients.entry(id).and_modify(|later| later.request = None);
        self.first_pops.push_back((now + FIRST_POP_AFTER, id));
        earlier
    }

    /// Handles the answer to commands that put elements back. Returns the number of commands with
    /// an unknown result.
    fn returned(&mut self, now: Now, returns: Vec<Bytes>, answer: Answer) -> usize {
        match answer {
            Answer::Unserved(Unserved::Rejected(_)) => self.return_later(now, returns),
            // A retry might put the elements back twice.
            Answer::Unserved(Unserved::Unknown(_)) => return returns.len(),
            // Memory may have become full while the request was in the log, or a key locked.
            Answer::Outcomes(outcomes, _) => {
                let is_refused = |outcome: &Outcome| {
                    outcome.oom_reason().is_some()
                        || matches!(
                            outcome,
                            Outcome::Elsewhere(_) | Outcome::Failed(Failure::Unreadable)
                        )
                };
                let refused =
                    returns.into_iter().zip(outcomes).filter(|(_, outcome)| is_refused(outcome));
                self.return_later(now, refused.map(|(command, _)| command).collect());
            }
            _ => {}
        }
        0
    }

    /// Queues refused returns for a retry after a pause.
    fn return_later(&mut self, now: Now, returns: Vec<Bytes>) {
        for command in returns.into_iter().rev() {
            self.return_at = now + RETRY_AFTER;
            self.returns.push_front(command);
        }
    }
}
