//! Fairness between nodes whose clients block on the same key (BLPOP and its relatives).
//!
//! Without turns, the node nearest to the leader would pop every element. The nodes exchange no
//! messages about their blocked clients, because the log shows them: a *miss*, a pop that has found
//! nothing, stands for a blocked client of the node that proposed it. From the pops that it
//! applies, each node derives the same round-robin queue of *seats*, one seat for each client:
//!
//! - A node that has popped moves its first seat to the back.
//! - A node that has missed `n` times in one entry has `n` waiting seats. A node with *rivals*
//!   (other nodes with seats) shows all its blocked clients: it also proposes pops for the clients
//!   that will get nothing.
//! - A node leaves one element to each waiting seat ahead of its own, for [`YIELD_MAX`].
//! - A seat that was passed over no longer counts as waiting: its client may have left.
//!
//! Turns only delay pops. The log still decides who gets an element, so a wrong turn loses nothing.
//!
//! A *queue* is a number for the clients that compete for the same elements of a key. A *caller* is
//! a node of another Raft group, whose pops are forwarded into this group's log.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use nodesync_base::types::{Entry, NodeId, Payload, RequestId};
use nodesync_store::{Found, PopAttempt};

/// The longest time for which a node leaves an element to another node. The other node's pop only
/// has to reach the leader meanwhile.
pub const YIELD_MAX: Duration = Duration::from_millis(50);

/// The most pops that a node adds to show its blocked clients. A node with more clients gets no
/// larger share.
pub const SHOWN_MAX: usize = 32;

/// A seat is dropped after being passed over this many times. A node without rivals needs no extra
/// pops.
const PASSES_MAX: u8 = 8;

/// The most seats of a queue.
const SEATS_MAX: usize = 256;

/// A node remembers at least this many queues, those with the latest pops, and at most twice as
/// many.
const QUEUES_MIN: usize = 1_024;

/// A node that pops for its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contender {
    /// This node.
    Own,
    /// Another member of its group.
    Member(NodeId),
    /// A node of another Raft group, with the id of that group's log.
    Caller(u64, NodeId),
}

/// The node that has proposed an entry. `None` if the entry is an `own` request of this process, or
/// holds no commands.
pub fn other_proposer(entry: &Entry, own: Option<RequestId>) -> Option<NodeId> {
    match &entry.payload {
        Payload::Batch { proposal, .. } if own.is_none() => Some(proposal.id.node),
        _ => None,
    }
}

/// The seats of each queue that had pops lately, by the number from `Awaited::queue`.
///
/// Two generations bound the memory: when `recent` is full, it replaces `older`.
#[derive(Debug, Default)]
pub struct Turns {
    recent: BTreeMap<u32, Seats>,
    older: BTreeMap<u32, Seats>,
}

#[derive(Debug, Default)]
struct Seats(VecDeque<Seat>);

#[derive(Debug)]
struct Seat {
    of: Contender,
    is_waiting: bool,
    passes: u8,
}

/// The pops of one node at one queue in one entry, counted by where they found an element.
#[derive(Clone, Copy, Debug, Default)]
struct PopTally {
    here: usize,
    at_other_key: usize,
    nothing: usize,
}

impl Turns {
    /// Updates the seats from the pops of an applied entry that `proposer` has proposed.
    pub fn note(&mut self, proposer: Contender, attempts: &[PopAttempt]) {
        let mut tallies: BTreeMap<_, PopTally> = BTreeMap::new();
        for &PopAttempt { queue, caller, found } in attempts {
            let contender = caller.map_or(proposer, |(log, node)| Contender::Caller(log, node));
            let tally = tallies.entry((queue, contender)).or_default();
            match found {
                Found::Here => tally.here += 1,
                Found::AtOtherKey => tally.at_other_key += 1,
                Found::Nothing => tally.nothing += 1,
            }
        }
        for ((queue, contender), tally) in tallies {
            let revived = || self.older.remove(&queue).unwrap_or_default();
            self.recent.entry(queue).or_insert_with(revived).take(contender, tally);
            if self.recent.len() == QUEUES_MIN {
                self.older = mem::take(&mut self.recent);
            }
        }
    }

    fn seats(&self, queue: u32) -> impl Iterator<Item = &Seat> {
        self.recent.get(&queue).or_else(|| self.older.get(&queue)).into_iter().flat_map(|it| &it.0)
    }

    /// True if another node has popped from this queue lately.
    pub fn has_rivals(&self, queue: u32) -> bool {
        self.seats(queue).any(|seat| seat.of != Contender::Own)
    }

    /// For each client in a wait queue: the number of waiting seats of rivals between that client
    /// and the client before it. `is_in_queue` is true for the nodes whose clients are in that wait
    /// queue.
    pub fn rivals_ahead(&self, queue: u32, is_in_queue: fn(Contender) -> bool) -> Vec<u64> {
        let (mut gaps, mut gap) = (Vec::new(), 0);
        for seat in self.seats(queue) {
            if is_in_queue(seat.of) {
                gaps.push(mem::take(&mut gap));
            } else {
                gap += u64::from(seat.is_waiting);
            }
        }
        // A node without a seat must pop at once, because only a pop gives it a seat.
        if !gaps.is_empty() {
            gaps.push(gap);
        }
        gaps
    }

    /// The [rivals ahead](Turns::rivals_ahead) of the nodes of other groups. `own_waits` is true if
    /// a client of this node waits in the queue.
    ///
    /// The log need not show that client. If another group's pop always comes first, this node
    /// finds the key empty and proposes nothing. It would never miss, and so never get a turn.
    pub fn rivals_of_callers(&self, queue: u32, own_waits: bool) -> Vec<u64> {
        let is_caller = |contender| matches!(contender, Contender::Caller(..));
        let mut gaps = self.rivals_ahead(queue, is_caller);
        let own_seat = self.seats(queue).enumerate().find(|(_, seat)| seat.of == Contender::Own);
        if own_waits && !gaps.is_empty() && own_seat.is_none_or(|(_, seat)| !seat.is_waiting) {
            // Without a seat this node pops at once, so it comes first.
            let earlier = self.seats(queue).take(own_seat.map_or(0, |(position, _)| position));
            gaps[earlier.filter(|seat| is_caller(seat.of)).count()] += 1;
        }
        gaps
    }

    /// True if this group's own nodes pop from a queue, and leave no turn to another group.
    pub fn overlooks_callers(&self, queue: u32) -> bool {
        let is_caller = |seat: &Seat| matches!(seat.of, Contender::Caller(..));
        self.seats(queue).last().is_some_and(|seat| !is_caller(seat))
            && !self.seats(queue).any(|seat| is_caller(seat) && seat.is_waiting)
    }
}

impl Seats {
    /// Updates the seats of one node from its pops in one entry.
    fn take(&mut self, of: Contender, PopTally { here, at_other_key, nothing }: PopTally) {
        let served = (here + at_other_key).min(SHOWN_MAX);
        (0..served).for_each(|nth| self.serve(of, nth < here));
        let (waiting, seats) = (nothing.min(SHOWN_MAX), &mut self.0);
        let held = seats.iter().filter(|seat| seat.of == of).count();
        seats.extend((held..served + waiting).map(|_| Seat { of, is_waiting: false, passes: 0 }));
        // A node that has popped has shown all its clients, so its surplus seats can go. A lone
        // miss proves less: it may come from one new client among many.
        let mut surplus = if here > 0 { held.saturating_sub(served + waiting) } else { 0 };
        seats.retain(|seat| {
            let is_surplus = seat.of == of && surplus > 0;
            surplus -= usize::from(is_surplus);
            !is_surplus
        });
        for seat in seats.iter_mut().filter(|seat| seat.of == of).take(waiting) {
            (seat.is_waiting, seat.passes) = (true, 0);
        }
        seats.drain(..seats.len().saturating_sub(SEATS_MAX));
    }

    /// Moves the first seat of a node to the back. If its client `has_popped` from this queue, the
    /// seats ahead count as passed over.
    fn serve(&mut self, of: Contender, has_popped: bool) {
        let seats = &mut self.0;
        let place = seats.iter().position(|seat| seat.of == of).unwrap_or(seats.len());
        seats.remove(place);
        for seat in seats.iter_mut().take(if has_popped { place } else { 0 }) {
            (seat.is_waiting, seat.passes) = (false, seat.passes + 1);
        }
        seats.retain(|seat| seat.passes < PASSES_MAX);
        seats.push_back(Seat { of, is_waiting: false, passes: 0 });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates nodes with the given numbers of clients, and jobs that arrive one by one. The
    /// earlier node wins every race. Returns the number of jobs that each node gets.
    fn shares(clients: &[usize], jobs: usize) -> Vec<usize> {
        let mut turns: Vec<Turns> = clients.iter().map(|_| Turns::default()).collect();
        let mut shares = vec![0; clients.len()];
        for _ in 0..jobs {
            let may_pop = |node: &usize| {
                let gaps = turns[*node].rivals_ahead(7, |node| node == Contender::Own);
                gaps.first().is_none_or(|gap| *gap == 0)
            };
            let pops =
                |node: usize| (node, if turns[node].has_rivals(7) { clients[node] } else { 1 });
            let racers: Vec<_> = (0..clients.len()).filter(may_pop).map(pops).collect();
            shares[racers.first().expect("not all nodes yield").0] += 1;
            for (place, (node, pops)) in racers.into_iter().enumerate() {
                let mut attempts = vec![attempt(7, Found::Nothing); pops];
                if place == 0 {
                    attempts[0].found = Found::Here;
                }
                for (other, turns) in turns.iter_mut().enumerate() {
                    let member = Contender::Member(NodeId(node as u32));
                    turns.note(if other == node { Contender::Own } else { member }, &attempts);
                }
            }
        }
        shares
    }

    fn attempt(queue: u32, found: Found) -> PopAttempt {
        PopAttempt { queue, caller: None, found }
    }

    #[test]
    fn each_node_gets_the_share_of_its_clients() {
        for clients in [&[1, 1, 1][..], &[2, 2], &[10, 1], &[1, 10], &[1, 5, 2, 20, 1]] {
            let shares = shares(clients, 100 * clients.iter().sum::<usize>());
            for (share, count) in shares.iter().zip(clients) {
                assert!((90..=110).contains(&(share / count)), "{clients:?}: {shares:?}");
            }
        }
    }

    #[test]
    fn another_group_is_overlooked_until_it_has_missed() {
        let (mut turns, other) = (Turns::default(), Some((2, NodeId(2))));
        let (hit, miss) = (Found::Here, Found::Nothing);
        let pops = [(other, hit), (None, hit), (other, miss), (None, hit)];
        let overlooked = pops.map(|(caller, found)| {
            turns.note(Contender::Own, &[PopAttempt { queue: 7, caller, found }]);
            turns.overlooks_callers(7)
        });
        assert_eq!(overlooked, [false, true, false, true]);
    }

    #[test]
    fn a_rival_that_has_left_is_waited_for_once_and_then_forgotten() {
        let (mut turns, rival) = (Turns::default(), Contender::Member(NodeId(2)));
        let ahead = |turns: &Turns| turns.rivals_ahead(7, |node| node == Contender::Own)[0];
        turns.note(rival, &[attempt(7, Found::Nothing); 3]);
        turns.note(Contender::Own, &[attempt(7, Found::Nothing)]);
        assert_eq!(ahead(&turns), 3);
        turns.note(Contender::Own, &[attempt(7, Found::Here)]);
        assert_eq!((ahead(&turns), turns.has_rivals(7)), (0, true));
        (1..PASSES_MAX).for_each(|_| turns.note(Contender::Own, &[attempt(7, Found::Here)]));
        assert!(!turns.has_rivals(7));
    }

    #[test]
    fn the_queues_with_the_latest_pops_are_remembered_within_bounds() {
        let (mut turns, rival) = (Turns::default(), Contender::Member(NodeId(2)));
        for queue in 1..10_000 {
            turns.note(rival, &[attempt(queue, Found::Nothing)]);
            if queue % 1_000 == 1 {
                turns.note(Contender::Own, &[attempt(1, Found::Nothing)]);
            }
        }
        assert!(turns.has_rivals(1) && !turns.has_rivals(2));
        assert!(turns.recent.len() + turns.older.len() <= 2 * QUEUES_MIN);
    }
}
