//! The order in which clients may send the rest of their requests while client memory is tight.
//!
//! A node that read from all writers at once would hold a part of each request, and would have to
//! close clients before any request is complete. So it reads a few requests to their ends, and TCP
//! holds the other clients back. A turn lasts until its request is answered.
//!
//! A request needs its turn only to double its received part, as its buffer does. A slow client
//! loses the turn, and asks again when that part has arrived. So it holds up the others once for
//! each doubling, however long it takes.
//!
//! Short and long requests have separate lanes, because a long one may wait for working memory
//! during its turn. In each lane the oldest request goes first.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nodesync_protocol::{READ_BYTES, Upload};

/// The turns of one lane may take the memory of all clients divided by this.
const LANE_PARTS: usize = 8;

/// A request is short up to that memory divided by this. By default it then needs no reservation.
const SHORT_PARTS: usize = 256;

/// A lane has at least this many turns, so one slow upload holds up no other.
const TURNS_MIN: usize = 8;

/// A turn ends if the node has waited this long for a doubling, …
const PATIENCE_MIN: Duration = Duration::from_millis(10);

/// … or this long above half of the limit: further requests could then cause evictions.
const PATIENCE_MAX: Duration = Duration::from_secs(1);

/// A turn ends after this time in any case: its client may be blocked in a later command.
const TURN_MAX: Duration = Duration::from_secs(10);

/// The clients that have a turn or wait for one.
pub(super) struct ReadTurns<C> {
    lanes: [Lane<C>; 2],
    latest: u64,
}

/// The rank of one request, and the length up to which it may arrive without a turn.
#[derive(Debug)]
pub(super) struct TurnTicket {
    number: u64,
    granted_len: usize,
}

struct Lane<C> {
    waiting: BTreeMap<u64, Request<C>>,
    running: BTreeMap<u64, Turn<C>>,
    /// The sum over `running`.
    running_bytes: usize,
}

struct Request<C> {
    client: C,
    bytes: usize,
}

struct Turn<C> {
    request: Request<C>,
    /// The time of its beginning, or of its latest doubling.
    since: Instant,
    /// False until the front end has seen it. That delay is not the client's fault.
    is_used: bool,
}

impl TurnTicket {
    /// The most bytes of this request to read now. With 0 the request needs its turn.
    pub fn read_len_max(&self, upload: Upload) -> usize {
        let granted = self.granted_len.saturating_sub(upload.arrived_len);
        // The next request of a pipeline stays in the socket until its own turn.
        granted.min(upload.len - upload.arrived_len + READ_BYTES)
    }
}

impl<C: Clone> ReadTurns<C> {
    pub fn new() -> ReadTurns<C> {
        let lane =
            |()| Lane { waiting: BTreeMap::new(), running: BTreeMap::new(), running_bytes: 0 };
        ReadTurns { lanes: [(); 2].map(lane), latest: 0 }
    }

    /// Ranks a new request. It may fill the buffer that it has.
    pub fn ticket(&mut self, upload: Upload) -> TurnTicket {
        self.latest += 1;
        let granted_len = upload.arrived_len.next_power_of_two().max(READ_BYTES);
        TurnTicket { number: self.latest, granted_len }
    }

    /// Lets a request read on, or queues it. Returns the clients whose turns have begun. This is
    /// one step: if its turn ended in between, a request would wait without being in a queue.
    pub fn ask(
        &mut self,
        ticket: &mut TurnTicket,
        client: &C,
        upload: Upload,
        now: Instant,
        memory_max: usize,
    ) -> Vec<C> {
        self.join(ticket, client, upload, memory_max);
        let begun = self.begin_next(now, memory_max);
        self.extend(ticket, upload, now);
        begun
    }

    /// Queues a request, unless it waits or has a turn. All clients may take `memory_max` bytes.
    fn join(&mut self, ticket: &TurnTicket, client: &C, upload: Upload, memory_max: usize) {
        let number = ticket.number;
        let is_in = |lane: &Lane<C>| {
            lane.waiting.contains_key(&number) || lane.running.contains_key(&number)
        };
        if !self.lanes.iter().any(is_in) {
            let lane = usize::from(upload.len > memory_max / SHORT_PARTS);
            let bytes = upload.len.min(memory_max / LANE_PARTS / TURNS_MIN);
            self.lanes[lane].waiting.insert(number, Request { client: client.clone(), bytes });
        }
    }

    /// Lets a request double its received part, if it has a turn.
    fn extend(&mut self, ticket: &mut TurnTicket, upload: Upload, now: Instant) {
        let turn = self.lanes.iter_mut().find_map(|lane| lane.running.get_mut(&ticket.number));
        if let Some(turn) = turn {
            (turn.since, turn.is_used) = (now, true);
            ticket.granted_len = 2 * upload.arrived_len;
        }
    }

    /// Ends the turn or the wait of a request.
    pub fn leave(&mut self, ticket: TurnTicket) {
        for lane in &mut self.lanes {
            lane.waiting.remove(&ticket.number);
            if let Some(turn) = lane.running.remove(&ticket.number) {
                lane.running_bytes -= turn.request.bytes;
            }
        }
    }

    /// Ends the turns that take too long. `is_awaited` is true if the node waits for a client's
    /// bytes. The bytes that such a client has sent still count, so eviction bounds them.
    pub fn end_overdue(
        &mut self,
        now: Instant,
        is_above_half: bool,
        is_awaited: impl Fn(&C) -> bool,
    ) {
        let patience = if is_above_half { PATIENCE_MAX } else { PATIENCE_MIN };
        for Lane { running, running_bytes, .. } in &mut self.lanes {
            running.retain(|_, turn| {
                let is_slow = turn.is_used && is_awaited(&turn.request.client);
                now < turn.since + if is_slow { patience } else { TURN_MAX }
            });
            *running_bytes = running.values().map(|turn| turn.request.bytes).sum();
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
                running.insert(number, Turn { request, since: now, is_used: false });
            }
        }
        clients
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 32 << 20;

    const HEARTBEAT_MS: usize = 50;

    /// The bytes that TCP holds for a client from which the node does not read.
    const WINDOW_LEN: usize = 64 << 10;

    /// A client with one request.
    #[derive(Clone, Copy, Debug)]
    struct Writer {
        len: usize,
        begins_ms: usize,
        /// After this many bytes it sends only one in ten milliseconds.
        stalls_at: usize,
    }

    /// Runs writers that share a link, in steps of a millisecond. Returns the peak of their
    /// buffers, and for each complete request the milliseconds that it has taken.
    fn simulate(writers: &[Writer], link_len: usize, end_ms: usize) -> (usize, Vec<Option<usize>>) {
        let (mut turns, start, count) = (ReadTurns::new(), Instant::now(), writers.len());
        let mut tickets = Vec::from_iter((0..count).map(|_| None));
        let (mut sent, mut arrived) = (vec![0; count], vec![0; count]);
        let (mut taken_ms, mut peak) = (vec![None; count], 0);
        for ms in 0..end_ms {
            let now = start + Duration::from_millis(ms as u64);
            let is_open = |at: &usize| writers[*at].begins_ms <= ms && taken_ms[*at].is_none();
            let open = Vec::from_iter((0..count).filter(is_open));
            let wanted = |at: usize| writers[at].stalls_at.min(arrived[at] + WINDOW_LEN);
            let senders = open.iter().filter(|&&at| sent[at] < wanted(at)).count().max(1);
            for &at in &open {
                let quickly = wanted(at).min(sent[at] + link_len / senders);
                sent[at] = quickly.max(sent[at] + usize::from(ms % 10 == 0)).min(writers[at].len);
            }
            let buffer = |at: usize, arrived: usize| {
                arrived.next_power_of_two().max(READ_BYTES).min(writers[at].len + READ_BYTES)
            };
            let mut bytes: usize = open.iter().map(|&at| buffer(at, arrived[at])).sum();
            for at in open {
                let len = writers[at].len;
                while arrived[at] < sent[at] {
                    let upload = Upload { len, arrived_len: arrived[at] };
                    let mut read_len = arrived[at].max(READ_BYTES);
                    if tickets[at].is_some() || bytes > MAX / 4 {
                        let ticket = tickets[at].get_or_insert_with(|| turns.ticket(upload));
                        if ticket.read_len_max(upload) == 0 {
                            turns.ask(ticket, &at, upload, now, MAX);
                        }
                        read_len = ticket.read_len_max(upload);
                    }
                    if read_len == 0 {
                        break;
                    }
                    arrived[at] = sent[at].min(arrived[at] + read_len);
                    bytes += buffer(at, arrived[at]) - buffer(at, upload.arrived_len);
                    peak = peak.max(bytes);
                }
                if arrived[at] == len {
                    taken_ms[at] = Some(ms - writers[at].begins_ms);
                    bytes -= buffer(at, len);
                    if let Some(ticket) = tickets[at].take() {
                        turns.leave(ticket);
                    }
                }
            }
            if ms % HEARTBEAT_MS == 0 {
                turns.end_overdue(now, bytes > MAX / 2, |_| true);
            }
            turns.begin_next(now, MAX);
        }
        (peak, taken_ms)
    }

    #[test]
    fn writers_on_one_link_are_all_served_within_the_limit() {
        // From 100 Mbit/s to 1 Gbit/s.
        for (len, link_len) in [(200_000, 12_000), (260_000, 30_000), (200_000, 120_000)] {
            let writers = [Writer { len, begins_ms: 0, stalls_at: len }; 200];
            let (peak, taken_ms) = simulate(&writers, link_len, 200 * len / link_len + 1_000);
            assert!(peak < MAX / 4 * 3, "{peak} bytes on a link of {link_len}");
            assert!(taken_ms.iter().all(Option::is_some));
        }
    }

    #[test]
    fn a_writer_does_not_wait_for_clients_that_trickle() {
        for (count, stalls_at, begins_ms) in [(200, 60_000, 500), (400, 60_000, 15_000)] {
            let len = 200_000;
            let mut writers = vec![Writer { len, begins_ms: 0, stalls_at }; count];
            writers.push(Writer { len, begins_ms, stalls_at: len });
            let (_, taken_ms) = simulate(&writers, 1 << 20, begins_ms + 100);
            assert!(taken_ms[count].is_some(), "beside {count} clients");
        }
    }

    /// Queues a request whose first read has filled its buffer.
    fn join(turns: &mut ReadTurns<u32>, client: u32, len: usize) -> TurnTicket {
        let upload = Upload { len, arrived_len: READ_BYTES };
        let ticket = turns.ticket(upload);
        assert_eq!(ticket.read_len_max(upload), 0);
        turns.join(&ticket, &client, upload, MAX);
        ticket
    }

    #[test]
    fn turns_begin_in_order_and_short_requests_wait_for_no_long_one() {
        let (mut turns, now) = (ReadTurns::new(), Instant::now());
        let mut long = Vec::from_iter((0..11).map(|client| join(&mut turns, client, MAX)));
        join(&mut turns, 11, 8_000);
        assert_eq!(turns.begin_next(now, MAX), [11, 0, 1, 2, 3, 4, 5, 6, 7]);
        turns.leave(long.remove(8));
        assert!(turns.begin_next(now, MAX).is_empty(), "a waiting request frees no turn");
        turns.leave(long.remove(3));
        assert_eq!(turns.begin_next(now, MAX), [9]);
    }

    #[test]
    fn a_slow_client_loses_its_turn_but_neither_its_rank_nor_its_buffer() {
        let (mut turns, now) = (ReadTurns::new(), Instant::now());
        let mut tickets = Vec::from_iter((0..10).map(|client| join(&mut turns, client, MAX)));
        let (slow, upload) = (&mut tickets[2], Upload { len: MAX, arrived_len: READ_BYTES });
        turns.begin_next(now, MAX);
        turns.extend(slow, upload, now);
        turns.end_overdue(now + PATIENCE_MIN, true, |_| true);
        assert!(turns.begin_next(now, MAX).is_empty());
        // The front end has not yet read from the other clients.
        turns.end_overdue(now + PATIENCE_MAX, true, |_| true);
        assert_eq!(turns.begin_next(now + PATIENCE_MAX, MAX), [8]);
        assert_eq!(slow.read_len_max(upload), READ_BYTES);

        turns.join(slow, &2, upload, MAX);
        turns.end_overdue(now + TURN_MAX, true, |_| false);
        assert_eq!(turns.begin_next(now + TURN_MAX, MAX), [2, 9]);
    }
}
