//! The order in which clients may send the rest of their requests while client memory is tight.
//!
//! A node that read from all writers at once would hold a part of each request, and would have to
//! close clients before any request is complete. So the node reads a few requests to their ends,
//! and TCP holds the other clients back. The right to be read is called a turn. A turn lasts until
//! its request is answered.
//!
//! A request needs its turn only to double its received part, as its buffer does. A slow client
//! loses the turn, and asks again when the doubled part has arrived. So a slow client holds up the
//! others only once for each doubling, however long it takes.
//!
//! Short and long requests have separate queues, called lanes, because during its turn a long
//! request may wait for working memory (the node's budget beside its data). In each lane the oldest
//! request goes first. An `Upload` is a partly received request: its expected and its arrived
//! length.
//!
//! MULTI and MSET do not announce their length, so a request may outgrow its turn. The request then
//! keeps that turn, and waits for a larger turn in a third lane. There each request counts at least
//! as much as the longest short request. No request with a turn in the third lane waits for another
//! turn, so half-read requests cannot deadlock.

use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

use nodesync_protocol::READ_BYTES;
use nodesync_service::Upload;

/// The turns of one lane may take the client memory limit divided by this.
const LANE_PARTS: usize = 8;

/// A request is short up to the client memory limit divided by this. By default a short request
/// needs no reservation of working memory.
const SHORT_PARTS: usize = 256;

/// A lane has at least this many turns, so one slow upload holds up no other.
const TURNS_MIN: usize = 8;

/// The lanes are crowded while the first reads of the waiting requests take more than the client
/// memory limit divided by this.
const FIRST_READS_PARTS: usize = 16;

/// While the lanes are crowded, a further request gets only this many bytes without a turn.
const SHORT_READ_BYTES: usize = 256;

/// A turn ends if the node has waited this long for the request to double.
const PATIENCE_MIN: Duration = Duration::from_millis(10);

/// Near eviction, a turn ends only if the node has waited this long for [`READ_BYTES`] more bytes:
/// admitting further requests could cause evictions.
const PATIENCE_MAX: Duration = Duration::from_secs(1);

/// A turn ends after this time in any case: its client may be blocked in a later command.
const TURN_MAX: Duration = Duration::from_secs(10);

/// The clients that have a turn or wait for one. `C` is a handle by which the caller wakes a
/// client.
pub(super) struct ReadTurns<C> {
    /// The lanes of short requests, of long requests, and of requests that have outgrown a turn.
    lanes: [TurnQueue<C>; 3],
    latest: u64,
}

/// The rank of one request, and the length up to which it may arrive without a turn.
#[derive(Debug)]
pub(super) struct TurnTicket {
    number: u64,
    granted_len: usize,
    /// The part that had arrived before the latest read.
    arrived_len: usize,
}

struct TurnQueue<C> {
    waiting: BTreeMap<u64, QueuedUpload<C>>,
    running: BTreeMap<u64, ReadTurn<C>>,
    /// The sum of the bytes of the requests in `running`.
    running_bytes: usize,
}

struct QueuedUpload<C> {
    client: C,
    /// The request's share of the lane.
    bytes: usize,
    /// The part of `bytes` that had arrived when the request joined the lane.
    arrived_bytes: usize,
}

struct ReadTurn<C> {
    request: QueuedUpload<C>,
    /// The time at which the turn began, or at which its request last doubled.
    since: Instant,
    /// False until the front end has noticed the turn. That delay is not the client's fault.
    is_used: bool,
    /// All bytes that the client had sent when it last made progress.
    received: u64,
}

impl TurnTicket {
    /// The most bytes of this request to read now. With 0 the request needs its turn. `free_len` is
    /// the [length that needs no turn](ReadTurns::free_len).
    pub fn read_len_max(&self, upload: Upload, free_len: usize) -> usize {
        let granted = self.granted_len.saturating_sub(upload.arrived_len);
        // The next request of a pipeline stays in the socket until its own turn.
        granted.min(upload.len - upload.arrived_len + free_len)
    }

    /// Notes the progress of the request. Returns false if `upload` is already a later request.
    pub fn follow(&mut self, upload: Upload) -> bool {
        mem::replace(&mut self.arrived_len, upload.arrived_len) <= upload.arrived_len
    }
}

impl<C> TurnQueue<C> {
    fn remove(&mut self, number: u64) {
        self.waiting.remove(&number);
        if let Some(turn) = self.running.remove(&number) {
            self.running_bytes -= turn.request.bytes;
        }
    }

    /// Begins all turns that fit, and calls `begun` for each.
    fn begin_next(&mut self, now: Instant, memory_max: usize, mut begun: impl FnMut(u64, &C)) {
        while let Some(first) = self.waiting.first_entry()
            // CONFIG SET may have lowered the limit since the request has joined.
            && (self.running.is_empty()
                || self.running_bytes + first.get().bytes <= memory_max / LANE_PARTS)
        {
            let (number, request) = first.remove_entry();
            self.running_bytes += request.bytes;
            begun(number, &request.client);
            self.running
                .insert(number, ReadTurn { request, since: now, is_used: false, received: 0 });
        }
    }
}

impl<C: Clone> ReadTurns<C> {
    pub fn new() -> ReadTurns<C> {
        let lane =
            |()| TurnQueue { waiting: BTreeMap::new(), running: BTreeMap::new(), running_bytes: 0 };
        ReadTurns { lanes: [(); 3].map(lane), latest: 0 }
    }

    /// The length up to which a request needs no turn, while all clients take `bytes` of
    /// `memory_max`. Even one read for each of ten thousand clients could exceed that limit.
    pub fn free_len(&self, bytes: usize, memory_max: usize) -> usize {
        let waiting: usize = self.lanes.iter().map(|lane| lane.waiting.len()).sum();
        let is_crowded = waiting * READ_BYTES > memory_max / FIRST_READS_PARTS;
        if is_crowded || bytes > memory_max / 4 * 3 { SHORT_READ_BYTES } else { READ_BYTES }
    }

    /// Ranks a new request behind all others. The request may fill its current buffer without a
    /// turn.
    pub fn ticket(&mut self, upload: Upload, free_len: usize) -> TurnTicket {
        self.latest += 1;
        let granted_len = upload.arrived_len.next_power_of_two().max(free_len);
        TurnTicket { number: self.latest, granted_len, arrived_len: upload.arrived_len }
    }

    /// Lets a request read on, or queues it. Returns the clients whose turns have begun.
    ///
    /// This must be one step under the lock: if the turn ended in between, the request would wait
    /// without being in a queue.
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

    /// Queues a request, unless it waits or its turn is large enough. All clients may take
    /// `memory_max` bytes.
    fn join(&mut self, ticket: &TurnTicket, client: &C, upload: Upload, memory_max: usize) {
        let number = ticket.number;
        if self.lanes.iter().any(|lane| lane.waiting.contains_key(&number)) {
            return;
        }
        let short_max = memory_max / SHORT_PARTS;
        let bytes = (upload.len + READ_BYTES).min(memory_max / LANE_PARTS / TURNS_MIN);
        let [short, long, outgrown] = &mut self.lanes;
        if let Some(ReadTurn { request, .. }) = outgrown.running.get_mut(&number) {
            outgrown.running_bytes += bytes.saturating_sub(request.bytes);
            request.bytes = request.bytes.max(bytes);
            return;
        }
        let turn = short.running.get(&number).or(long.running.get(&number));
        let (lane, bytes) = match turn.map(|turn| turn.request.bytes) {
            Some(share) if bytes <= share => return,
            Some(_) => (outgrown, bytes.max(short_max)),
            None if upload.len <= short_max => (short, bytes),
            None => (long, bytes),
        };
        let arrived_bytes = upload.arrived_len.min(bytes);
        lane.waiting.insert(number, QueuedUpload { client: client.clone(), bytes, arrived_bytes });
    }

    /// Lets a request double its received part, if it has a turn that is large enough.
    fn extend(&mut self, ticket: &mut TurnTicket, upload: Upload, now: Instant) {
        if self.lanes.iter().any(|lane| lane.waiting.contains_key(&ticket.number)) {
            return;
        }
        let turn = self.lanes.iter_mut().find_map(|lane| lane.running.get_mut(&ticket.number));
        if let Some(turn) = turn {
            (turn.since, turn.is_used) = (now, true);
            ticket.granted_len = READ_BYTES.max(2 * upload.arrived_len);
        }
    }

    /// Ends the turn or the wait of a request.
    pub fn leave(&mut self, ticket: TurnTicket) {
        self.lanes.iter_mut().for_each(|lane| lane.remove(ticket.number));
    }

    /// Ends the turns that take too long. The bytes of those requests still count as client memory,
    /// so eviction bounds them.
    ///
    /// `received` returns the total bytes that a client has sent, or `None` if the node is not
    /// waiting for that client's bytes.
    pub fn end_overdue(
        &mut self,
        now: Instant,
        is_near_eviction: bool,
        received: impl Fn(&C) -> Option<u64>,
    ) {
        let patience = if is_near_eviction { PATIENCE_MAX } else { PATIENCE_MIN };
        let goes_on = |turn: &mut ReadTurn<C>| {
            let Some(received) = received(&turn.request.client).filter(|_| turn.is_used) else {
                return now < turn.since + TURN_MAX;
            };
            if is_near_eviction && received >= turn.received + READ_BYTES as u64 {
                (turn.since, turn.received) = (now, received);
            }
            now < turn.since + patience
        };
        let [short, long, outgrown] = &mut self.lanes;
        for lane in [short, long] {
            // A request that waits in the third lane keeps its turn: the node holds it up, not the
            // client, and the turn covers the bytes that have arrived.
            lane.running
                .retain(|number, turn| outgrown.waiting.contains_key(number) || goes_on(turn));
        }
        outgrown.running.retain(|_, turn| goes_on(turn));
        for TurnQueue { running, running_bytes, .. } in &mut self.lanes {
            *running_bytes = running.values().map(|turn| turn.request.bytes).sum();
        }
    }

    /// Begins all turns that fit, and returns their clients. Call it after each change.
    pub fn begin_next(&mut self, now: Instant, memory_max: usize) -> Vec<C> {
        let mut clients = Vec::new();
        let [short, long, outgrown] = &mut self.lanes;
        outgrown.begin_next(now, memory_max, |number, client| {
            short.remove(number);
            long.remove(number);
            clients.push(client.clone());
        });
        for lane in [short, long] {
            lane.begin_next(now, memory_max, |_, client| clients.push(client.clone()));
        }
        clients
    }

    /// The clients that have a turn or wait for one, each with the most memory that its request
    /// takes within these rules. A client may come twice.
    pub fn uploads(&self) -> impl Iterator<Item = (&C, usize)> {
        let waiting = self.lanes.iter().flat_map(|lane| lane.waiting.values());
        let running = self.lanes.iter().flat_map(|lane| lane.running.values());
        let lens = (waiting.map(|request| (&request.client, request.arrived_bytes)))
            .chain(running.map(|turn| (&turn.request.client, turn.request.bytes)));
        // A buffer doubles, and a transaction keeps a copy of its first requests.
        lens.map(|(client, len)| (client, 2 * len + READ_BYTES))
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
    struct Uploader {
        len: usize,
        begins_ms: usize,
        /// After this many bytes the client sends only one byte in ten milliseconds.
        stalls_at: usize,
    }

    /// Runs writers that share a link, in steps of a millisecond. Returns the peak of their
    /// buffers, and for each complete request the milliseconds that it has taken.
    fn simulate(
        writers: &[Uploader],
        link_len: usize,
        end_ms: usize,
    ) -> (usize, Vec<Option<usize>>) {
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
                        let ticket =
                            tickets[at].get_or_insert_with(|| turns.ticket(upload, READ_BYTES));
                        if ticket.read_len_max(upload, READ_BYTES) == 0 {
                            turns.ask(ticket, &at, upload, now, MAX);
                        }
                        read_len = ticket.read_len_max(upload, READ_BYTES);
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
                turns.end_overdue(now, bytes > MAX / 2, |_| Some(0));
            }
            turns.begin_next(now, MAX);
        }
        (peak, taken_ms)
    }

    #[test]
    fn writers_on_one_link_are_all_served_within_the_limit() {
        // From 100 Mbit/s to 1 Gbit/s.
        for (len, link_len) in [(200_000, 12_000), (260_000, 30_000), (200_000, 120_000)] {
            let writers = [Uploader { len, begins_ms: 0, stalls_at: len }; 200];
            let (peak, taken_ms) = simulate(&writers, link_len, 200 * len / link_len + 1_000);
            assert!(peak < MAX / 4 * 3, "{peak} bytes on a link of {link_len}");
            assert!(taken_ms.iter().all(Option::is_some));
        }
    }

    #[test]
    fn a_writer_does_not_wait_for_clients_that_trickle() {
        for (count, stalls_at, begins_ms) in [(200, 60_000, 500), (400, 60_000, 15_000)] {
            let len = 200_000;
            let mut writers = vec![Uploader { len, begins_ms: 0, stalls_at }; count];
            writers.push(Uploader { len, begins_ms, stalls_at: len });
            let (_, taken_ms) = simulate(&writers, 1 << 20, begins_ms + 100);
            assert!(taken_ms[count].is_some(), "beside {count} clients");
        }
    }

    /// Queues a request whose first read has filled its buffer.
    fn join(turns: &mut ReadTurns<u32>, client: u32, len: usize) -> TurnTicket {
        let upload = Upload { len, arrived_len: READ_BYTES };
        let ticket = turns.ticket(upload, READ_BYTES);
        assert_eq!(ticket.read_len_max(upload, READ_BYTES), 0);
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
        turns.end_overdue(now + PATIENCE_MIN, true, |_| Some(0));
        assert!(turns.begin_next(now, MAX).is_empty());
        // The front end has not yet read from the other clients.
        turns.end_overdue(now + PATIENCE_MAX, true, |_| Some(0));
        assert_eq!(turns.begin_next(now + PATIENCE_MAX, MAX), [8]);
        assert_eq!(slow.read_len_max(upload, READ_BYTES), READ_BYTES);

        turns.join(slow, &2, upload, MAX);
        turns.end_overdue(now + TURN_MAX, true, |_| None);
        assert_eq!(turns.begin_next(now + TURN_MAX, MAX), [2, 9]);
    }

    #[test]
    fn a_client_that_goes_on_sending_keeps_its_turn_above_half_of_the_limit() {
        let (mut turns, now) = (ReadTurns::new(), Instant::now());
        let mut tickets = Vec::from_iter((0..9).map(|client| join(&mut turns, client, MAX)));
        turns.begin_next(now, MAX);
        turns.extend(&mut tickets[0], Upload { len: MAX, arrived_len: READ_BYTES }, now);
        let after = |seconds: u32| now + seconds * PATIENCE_MAX;
        for seconds in 1..5 {
            turns.end_overdue(after(seconds), true, |_| Some(u64::from(seconds) * 5_000));
            assert!(turns.begin_next(after(seconds), MAX).is_empty());
        }
        turns.end_overdue(after(5), true, |_| Some(21_000));
        assert_eq!(turns.begin_next(after(5), MAX), [8]);
    }

    #[test]
    fn requests_that_announce_no_length_all_arrive_within_the_limit() {
        const LEN: usize = 100_000;
        let (mut turns, now) = (ReadTurns::new(), Instant::now());
        let upload = |arrived_len| Upload { len: arrived_len + 1_000, arrived_len };
        let request = |client| (client, turns.ticket(upload(READ_BYTES), READ_BYTES), READ_BYTES);
        let mut open = Vec::from_iter((0..900).map(request));
        while !open.is_empty() {
            let mut has_progress = false;
            for (client, ticket, arrived_len) in &mut open {
                if ticket.read_len_max(upload(*arrived_len), READ_BYTES) == 0 {
                    turns.ask(ticket, client, upload(*arrived_len), now, MAX);
                }
                let len = ticket.read_len_max(upload(*arrived_len), READ_BYTES);
                *arrived_len += len;
                has_progress |= len > 0;
            }
            assert!(has_progress, "{} requests wait for each other", open.len());
            assert!(open.iter().map(|(.., len)| len).sum::<usize>() < MAX / 2);
            open.extract_if(.., |(.., len)| *len >= LEN)
                .for_each(|(_, ticket, _)| turns.leave(ticket));
        }
    }
}
