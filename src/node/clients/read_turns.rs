//! The order in which clients may send the rest of their requests while client memory is tight.
//!
//! A node that read from all writers at once would hold a part of each request, and would have to
//! close clients before any request is complete. So it reads a few requests to their ends, and TCP
//! holds the other clients back. A turn lasts until its request is answered.
//!
//! Short and long requests have separate lanes, because a long one may wait for working memory
//! during its turn. In each lane the order is that of arrival.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The turns of one lane may take the memory of all clients divided by this.
const LANE_PARTS: usize = 8;

/// A request is short up to that memory divided by this. By default it then needs no reservation.
const SHORT_PARTS: usize = 256;

/// A lane has at least this many turns, so one slow upload holds up no other.
const TURNS_MIN: usize = 8;

/// After this time a turn ends if the node waits for the client's bytes, …
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// … and after this time in any case: its client may be blocked in a later command.
const TURN_MAX: Duration = Duration::from_secs(10);

/// The clients that have a turn or wait for one.
pub(super) struct ReadTurns<C> {
    lanes: [Lane<C>; 2],
    latest: u64,
}

/// The place of one request in its lane.
#[derive(Clone, Copy, Debug)]
pub(super) struct TurnTicket {
    lane: usize,
    number: u64,
}

/// The state of a ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TurnState {
    Waiting,
    Running,
    /// The turn has taken too long. The client needs a new ticket.
    Ended,
}

struct Lane<C> {
    waiting: BTreeMap<u64, Request<C>>,
    /// Each with the beginning of its turn.
    running: BTreeMap<u64, (Request<C>, Instant)>,
    /// The sum over `running`.
    running_bytes: usize,
}

struct Request<C> {
    client: C,
    bytes: usize,
}

impl<C: Clone> ReadTurns<C> {
    pub fn new() -> ReadTurns<C> {
        let lane =
            |()| Lane { waiting: BTreeMap::new(), running: BTreeMap::new(), running_bytes: 0 };
        ReadTurns { lanes: [(); 2].map(lane), latest: 0 }
    }

    /// Adds a request of `len` bytes. All clients together may take `memory_max` bytes.
    pub fn join(&mut self, client: C, len: usize, memory_max: usize) -> TurnTicket {
        self.latest += 1;
        let lane = usize::from(len > memory_max / SHORT_PARTS);
        let bytes = len.min(memory_max / LANE_PARTS / TURNS_MIN);
        self.lanes[lane].waiting.insert(self.latest, Request { client, bytes });
        TurnTicket { lane, number: self.latest }
    }

    pub fn state(&self, ticket: TurnTicket) -> TurnState {
        let Lane { waiting, running, .. } = &self.lanes[ticket.lane];
        if running.contains_key(&ticket.number) {
            TurnState::Running
        } else if waiting.contains_key(&ticket.number) {
            TurnState::Waiting
        } else {
            TurnState::Ended
        }
    }

    /// Ends the turn or the wait of a request.
    pub fn leave(&mut self, ticket: TurnTicket) {
        let lane = &mut self.lanes[ticket.lane];
        lane.waiting.remove(&ticket.number);
        if let Some((request, _)) = lane.running.remove(&ticket.number) {
            lane.running_bytes -= request.bytes;
        }
    }

    /// Ends the turns that take too long. `is_awaited` is true if the node waits for a client's
    /// bytes. The bytes that such a client has sent still count, so eviction bounds them.
    pub fn end_overdue(&mut self, now: Instant, is_awaited: impl Fn(&C) -> bool) {
        for Lane { running, running_bytes, .. } in &mut self.lanes {
            running.retain(|_, (request, since)| {
                now < *since + if is_awaited(&request.client) { SLOW_AFTER } else { TURN_MAX }
            });
            *running_bytes = running.values().map(|(request, _)| request.bytes).sum();
        }
    }

    /// Begins all turns that fit, and returns their clients. Call it after each change.
    pub fn begin_next(&mut self, now: Instant, memory_max: usize) -> Vec<C> {
        let mut clients = Vec::new();
        for Lane { waiting, running, running_bytes } in &mut self.lanes {
            while let Some(first) = waiting.first_entry()
                // CONFIG SET may have lowered the limit since the request has joined.
                && (running.is_empty()
                    || *running_bytes + first.get().bytes <= memory_max / LANE_PARTS)
            {
                let (number, request) = first.remove_entry();
                *running_bytes += request.bytes;
                clients.push(request.client.clone());
                running.insert(number, (request, now));
            }
        }
        clients
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 32 << 20;

    #[test]
    fn turns_begin_in_order_and_short_requests_wait_for_no_long_one() {
        let (mut turns, now) = (ReadTurns::new(), Instant::now());
        let long = Vec::from_iter((0..11).map(|client| turns.join(client, MAX, MAX)));
        turns.join(11, 8_000, MAX);
        assert_eq!(turns.begin_next(now, MAX), [11, 0, 1, 2, 3, 4, 5, 6, 7]);
        turns.leave(long[8]);
        assert!(turns.begin_next(now, MAX).is_empty(), "a waiting request frees no turn");
        turns.leave(long[3]);
        assert_eq!(turns.begin_next(now, MAX), [9]);
        assert_eq!(turns.state(long[10]), TurnState::Waiting);
    }

    #[test]
    fn a_slow_client_loses_its_turn_before_one_that_waits_for_the_node() {
        let (mut turns, now) = (ReadTurns::new(), Instant::now());
        let tickets = Vec::from_iter((0..10).map(|client| turns.join(client, MAX, MAX)));
        turns.begin_next(now, MAX);
        turns.end_overdue(now + SLOW_AFTER, |client| *client == 2);
        assert_eq!(turns.begin_next(now + SLOW_AFTER, MAX), [8]);
        assert_eq!(turns.state(tickets[2]), TurnState::Ended);
        turns.end_overdue(now + TURN_MAX, |_| false);
        assert_eq!(turns.begin_next(now + TURN_MAX, MAX), [9]);
        assert_eq!(turns.state(tickets[8]), TurnState::Running);
    }
}
