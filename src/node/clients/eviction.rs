//! Client eviction. A client that sends huge requests or never reads its replies could fill the
//! node's memory. So each client has a [`ClientReservation`] that counts its bytes, and the node
//! closes clients when their sum is above the limit.
//!
//! Above `--max-client-memory`, the client with the most memory is closed first, then the next
//! (Redis: `maxmemory-clients`). For this order, a client counts with all its values, shared or
//! not, except large ones that the store holds too. Clients with CLIENT NO-EVICT stay, unless the
//! process would run out of memory for the replaced values that they keep.
//!
//! Closing is the last step. Once the memory is [tight](ClientMemory::is_tight), idle clients free
//! their buffers. Clients with long requests must then wait for a *turn*: the node reads from only
//! a few of them at a time (`read_turns.rs`). The turns bound the memory of those requests, so no
//! client is closed for that memory.
//!
//! A client is charged when it waits for its next bytes or for space in its socket, and in an event
//! loop also after a long read. So a short request that is answered at once costs only a
//! comparison.
//!
//! A *record* is the allocation of a stored value, which replies share instead of copying it.
//! *Working memory* is the node's separate budget for all that it needs beside its data.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use nodesync_base::types::{Consumer, REQUEST_COPIES, Reserved, Value};
use nodesync_protocol::READ_BYTES;
use nodesync_service::Connection;

use super::large_values::LargeValue;
use super::memory::ClientMemory;
use super::read_turns::TurnTicket;
use super::registry::{Clients, ConnectedClient, SharedReadTurns};

/// A record below this size is counted for each client that shares it, because a table of such
/// records would cost too much.
const SMALL_BYTES: usize = 4 << 10;

/// The memory that is counted for one client. Dropping it subtracts all of those bytes.
pub struct ClientReservation {
    memory: Arc<ClientMemory>,
    client: Arc<ConnectedClient>,
    /// The bytes of the connection's buffers and of its small values.
    own: usize,
    values: HeldValues,
    /// The working memory of the client's replies. It is released together with their charge.
    /// Otherwise the next long reply would be admitted too early, and exceed the clients' limit.
    reserved: Reserved,
    /// The connection's revision for which `values` were collected; 0 if all replies are written.
    /// The revision rises whenever the replies may share further values.
    revision: u64,
    read_turns: Arc<SharedReadTurns>,
    /// The client's place in the queue of `read_turns`, and the number of its commands before the
    /// request that needs the turn.
    turn: Option<(TurnTicket, u64)>,
}

/// The values in the waiting replies of a client.
#[derive(Default)]
struct HeldValues {
    /// The bytes of small records.
    small: usize,
    /// The address and length of each larger record, ascending.
    pins: Vec<(usize, usize)>,
    large: BTreeSet<LargeValue>,
    /// The bytes among `small` and `pins` that only this client keeps.
    unshared: usize,
}

impl ClientReservation {
    /// The charge of a client that holds no memory yet.
    pub fn new(clients: &Clients, client: &Arc<ConnectedClient>) -> ClientReservation {
        let memory = &clients.memory;
        ClientReservation {
            memory: Arc::clone(memory),
            client: Arc::clone(client),
            own: 0,
            values: HeldValues::default(),
            reserved: memory.working.empty(Consumer::Reply),
            revision: 0,
            read_turns: Arc::clone(&clients.read_turns),
            turn: None,
        }
    }

    /// Updates the memory of a client that waits. `is_blocked` is false if all its replies are
    /// written. Returns true if all clients together now exceed the limit.
    pub fn update(&mut self, connection: &mut Connection, is_blocked: bool) -> bool {
        let own_before = self.own;
        let revision = if is_blocked { connection.held_revision() } else { 0 };
        // Within one revision, values can only disappear, so the old charge is an upper bound.
        let is_outdated = revision != self.revision;
        if is_outdated {
            self.revision = revision;
            self.update_replies(connection, is_blocked);
        }
        self.set_own(connection.own_bytes() + self.values.small);
        if is_outdated || self.own != own_before {
            let HeldValues { pins, large, .. } = &self.values;
            let shared =
                pins.iter().map(|(_, bytes)| *bytes).chain(large.iter().map(|it| it.bytes));
            self.client.set_memory(self.own + shared.sum::<usize>());
            self.memory.note_peak();
        }
        self.memory.is_over()
    }

    /// Updates the memory of a client that makes the node wait: it sends nothing, does not read, or
    /// is blocked. Returns true if all clients together exceed the limit.
    ///
    /// Only this call ends the turn of a complete request, because the request's buffer stays for
    /// as long as the node works on it.
    #[inline]
    pub fn pause(&mut self, connection: &mut Connection, is_blocked: bool) -> bool {
        let is_over = self.update(connection, is_blocked);
        // A transaction is one request: it would keep its memory while it waits for another turn.
        if let Some((_, commands)) = self.turn
            && connection.profile().commands != commands
            && connection.profile().queued.is_none()
        {
            self.end_turn();
        }
        is_over
    }

    /// Calls [`ClientReservation::pause`] for a client that *rests*: it has all its replies, and
    /// the node waits for its next bytes. If memory is tight, first frees the client's spare
    /// buffers.
    pub fn rest(&mut self, connection: &mut Connection) -> bool {
        if self.memory.is_tight() {
            connection.trim_buffers();
        }
        self.pause(connection, false)
    }

    /// The most bytes to read from a client that rests. `None` if the client must wait for its
    /// turn. The client is woken when the turn begins.
    #[inline]
    pub fn read_len_max(&mut self, connection: &mut Connection) -> Option<usize> {
        if self.turn.is_none() && !self.memory.is_tight() {
            return Some(usize::MAX);
        }
        self.read_len_in_turn(connection)
    }

    #[cold]
    fn read_len_in_turn(&mut self, connection: &mut Connection) -> Option<usize> {
        let Some(upload) = connection.upload() else { return Some(usize::MAX) };
        // A client that pipelines transactions is never charged between two of them. So end its
        // turn here, once it has moved on to the next request.
        if self.turn.as_mut().is_some_and(|(ticket, _)| !ticket.follow(upload)) {
            self.end_turn();
        }
        let (turns, memory_max) = (&self.read_turns, self.memory.max());
        let free_len = turns.lock().free_len(self.memory.bytes(), memory_max);
        if upload.len <= free_len {
            return Some(if free_len < READ_BYTES { free_len } else { usize::MAX });
        }
        let new_turn = || (turns.lock().ticket(upload, free_len), connection.profile().commands);
        let (ticket, _) = self.turn.get_or_insert_with(new_turn);
        if ticket.read_len_max(upload, free_len) == 0 {
            let begun = turns.lock().ask(ticket, &self.client, upload, Instant::now(), memory_max);
            ConnectedClient::wake_all(begun.into_iter());
        }
        let len_max = ticket.read_len_max(upload, free_len);
        if len_max == 0 {
            connection.fit_buffers();
            self.update(connection, false);
        }
        (len_max > 0).then_some(len_max)
    }

    /// True if the client's request has a turn, or may need one.
    pub fn takes_turn(&self) -> bool {
        self.turn.is_some()
    }

    /// True if the node may read more from a client whose earlier commands are still in flight.
    pub fn may_overlap_more(&self, connection: &Connection) -> bool {
        // Only a client that rests can take a turn, or pass its turn on.
        let needs_turn = || connection.upload().is_some_and(|upload| upload.len > READ_BYTES);
        let must_rest = self.takes_turn() || self.memory.is_tight() && needs_turn();
        !must_rest && self.memory.may_overlap_more(connection.own_bytes())
    }

    fn end_turn(&mut self) {
        if let Some((ticket, _)) = self.turn.take() {
            self.read_turns.lock().leave(ticket);
            begin_turns(&self.read_turns, &self.memory);
        }
    }

    fn update_replies(&mut self, connection: &mut Connection, is_blocked: bool) {
        self.set_values(if is_blocked { held(connection) } else { HeldValues::default() });
        let admitted = connection.take_reply_memory();
        // Replies from the log, from scripts and from other groups bring no reservation.
        let bytes = admitted.bytes().max(self.values.unshared);
        self.reserved.merge(admitted);
        self.reserved.resize(bytes);
    }

    fn set_values(&mut self, values: HeldValues) {
        if self.values.pins != values.pins {
            self.memory.exchange_pins(&self.values.pins, &values.pins);
        }
        if self.values.large != values.large {
            self.memory.exchange_large(self.client.id, &self.values.large, &values.large);
        }
        self.values = values;
    }

    /// Frees the charge for the replies if all are written. Call it when the output is empty.
    pub fn note_written(&mut self, connection: &mut Connection) {
        if self.revision != 0 && !connection.has_waiting_replies() {
            self.update(connection, false);
        }
    }

    /// Updates the memory of a client that wants to read ahead. False if its buffer, which may
    /// double, would take more than half of the free memory. The client must then go on with the
    /// bytes that it has.
    pub fn may_read_ahead(&mut self, connection: &mut Connection) -> bool {
        self.update(connection, false);
        let has_memory = self.memory.bytes().saturating_add(2 * self.own) <= self.memory.max();
        if !has_memory {
            connection.stop_reading_ahead();
        }
        has_memory
    }

    fn set_own(&mut self, own: usize) {
        self.memory.exchange_own(self.own, own);
        self.own = own;
    }
}

impl Drop for ClientReservation {
    fn drop(&mut self) {
        self.set_own(0);
        self.set_values(HeldValues::default());
        self.client.set_memory(0);
        self.end_turn();
    }
}

/// Begins the turns that fit, and wakes their clients.
fn begin_turns(read_turns: &SharedReadTurns, memory: &ClientMemory) {
    let clients = read_turns.lock().begin_next(Instant::now(), memory.max());
    ConnectedClient::wake_all(clients.into_iter());
}

/// Collects the values in the connection's waiting replies.
fn held(connection: &Connection) -> HeldValues {
    let (mut held, mut latest) = (HeldValues::default(), 0);
    connection.for_each_held(|value: &Value| {
        let (address, bytes) = (value.record_address(), value.record_bytes());
        // MGET may name one key many times in a row.
        if address == latest {
            return;
        }
        latest = address;
        if let Some(large) = LargeValue::of(value) {
            held.large.insert(large);
            return;
        }
        if !value.is_shared() {
            held.unshared += bytes;
        }
        if bytes < SMALL_BYTES {
            held.small += bytes;
        } else {
            held.pins.push((address, bytes));
        }
    });
    held.pins.sort_unstable();
    held.pins.dedup_by_key(|(address, _)| *address);
    held
}

impl Clients {
    /// Ends the turns of clients that take too long, and begins the next turns. Call it after each
    /// heartbeat.
    pub fn end_overdue_turns(&self) {
        let received = |client: &Arc<ConnectedClient>| {
            client.rests.load(Ordering::Relaxed).then(|| client.received())
        };
        let is_near_eviction = self.is_near_eviction();
        self.read_turns.lock().end_overdue(Instant::now(), is_near_eviction, received);
        begin_turns(&self.read_turns, &self.memory);
    }

    /// True if clients would be closed once their memory has doubled. A request that loses its turn
    /// may still double, and [`Clients::relieve_process`] lowers the limit to half.
    fn is_near_eviction(&self) -> bool {
        let (memory, bytes) = (&self.memory, self.memory.bytes());
        bytes > memory.max() / 2 || memory.is_tight() && memory.working.is_short_with(bytes)
    }

    /// If the clients exceed the limit, closes those with the most memory until the others are
    /// below the limit.
    ///
    /// A client's memory is freed only when its front end closes it. The memory counts as freed at
    /// once, so that no more clients are closed than necessary.
    pub fn evict_excess(&self) {
        self.shrink_to(|| self.memory.max());
    }

    /// Halves the memory of the clients if it is tight and the process is near its limit. Data and
    /// clients may not fit although both keep to their limits, because the allocator leaves gaps.
    /// Returns true if it may have evicted clients.
    pub fn relieve_process(&self) -> bool {
        let (memory, working) = (&self.memory, &self.memory.working);
        // A node that serves as a full cache is always short of memory, and clients that merely
        // take turns may have half of their limit. Only under `ulimit`, where an allocation can
        // fail, are they closed below that half.
        let floor =
            if working.has_address_limit() { memory.tight_bytes() } else { memory.max() / 2 };
        if memory.bytes() <= floor {
            return false;
        }
        // Long requests have reserved working memory, so they are exempt, even if they have made
        // the process short.
        let admitted = working.used_by(Consumer::Request) / REQUEST_COPIES;
        let others = memory.bytes().saturating_sub(admitted);
        let is_short = others > floor && working.is_short();
        if is_short {
            self.shrink_to(|| admitted + floor.max(others / 2));
        }
        is_short
    }

    /// Counts the large values that the store has replaced, and closes the clients that keep too
    /// much. New data takes the place of those values, so no exemption holds once memory is short.
    pub fn check_retained(&self) {
        self.memory.count_retained();
        // The turns whose bytes were tolerated may have ended since.
        self.memory.tolerated.store(0, Ordering::Relaxed);
        self.evict_excess();
        let (working, large) = (&self.memory.working, &self.memory.large);
        let bytes_min = working.negligible_bytes();
        let is_kept = !large.lock().retainers(bytes_min).is_empty();
        if is_kept && working.is_short() {
            self.evict_retainers(bytes_min);
        }
    }

    /// Closes all clients that keep a replaced value of at least `bytes_min`, whatever the limit
    /// is. Returns true until they have freed those values.
    pub fn evict_retainers(&self, bytes_min: usize) -> bool {
        self.memory.count_retained();
        let retainers = self.memory.large.lock().retainers(bytes_min);
        for client in retainers.iter().filter_map(|id| self.get(*id)) {
            if !client.is_evicted() {
                client.evict();
                self.memory.evicted.fetch_add(1, Ordering::Relaxed);
                log::warn!(
                    target: "NodeSync",
                    "Closed client {}: there is no memory for the old value that it was reading",
                    client.id
                );
            }
        }
        !retainers.is_empty()
    }

    fn shrink_to(&self, limit: impl Fn() -> usize) {
        let memory = &self.memory;
        if memory.bytes() <= limit() {
            return;
        }
        let mut closing = memory.closing.lock();
        let mut exempt = memory.large.lock().stored_bytes();
        let mut tolerated = 0;
        for (client, bytes) in self.read_turns.lock().uploads() {
            *exempt.entry(client.id).or_insert(0) += bytes;
            tolerated += bytes;
        }
        // Otherwise, with many waiting uploads, each read would come here and visit all clients.
        memory.tolerated.store(tolerated, Ordering::Relaxed);
        let with_bytes = |client: Arc<ConnectedClient>| {
            (client.memory().saturating_sub(exempt.get(&client.id).copied().unwrap_or(0)), client)
        };
        // A front end may free an evicted client at any moment. So read a client's bytes before the
        // total, and before its eviction: otherwise another client would be closed for them.
        let (gone, mut clients): (Vec<_>, Vec<_>) =
            self.list().into_iter().map(with_bytes).partition(|(_, client)| client.is_evicted());
        let [leaving, staying]: [usize; 2] =
            [&gone, &clients].map(|clients| clients.iter().map(|(bytes, _)| bytes).sum());
        // The total also has the bytes of a client that has just left the list, or that is being
        // charged right now. Closing other clients would not free those bytes.
        let mut expected = memory.bytes().saturating_sub(leaving).min(staying);
        // CONFIG SET may have raised the limit meanwhile, and clients may have grown into it.
        let bytes_max = limit();
        if expected <= bytes_max {
            return;
        }
        clients.retain(|(_, client)| !client.latest().1.is_kept);
        clients.sort_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        for (bytes, client) in clients {
            if bytes == 0 {
                break;
            }
            client.evict();
            memory.evicted.fetch_add(1, Ordering::Relaxed);
            closing.add(bytes);
            expected = expected.saturating_sub(bytes);
            if expected <= bytes_max {
                break;
            }
        }
        closing.report(bytes_max);
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use nodesync_base::types::{Consistency, FreeMemory, KeyState, NodeId, Outcome, Version};
    use nodesync_protocol::{Limits, READ_BYTES, ServerInfo};
    use nodesync_service::testing::Stop;
    use nodesync_store::Writer;

    use super::*;

    const MIB: usize = 1 << 20;

    fn new_connection() -> Connection {
        let server_info = ServerInfo {
            limits: Limits { output_bytes_max: usize::MAX, ..Limits::default() },
            consistency: Consistency::Eventual,
            ..ServerInfo::new(NodeId(1), "1")
        };
        Connection::new(1, Arc::new(server_info), Duration::from_secs(1))
    }

    /// A connection that has received and parsed these bytes.
    fn received(bytes: &[u8]) -> Connection {
        let mut connection = new_connection();
        connection.space()[..bytes.len()].copy_from_slice(bytes);
        connection.filled(bytes.len());
        connection.next_without_node();
        connection
    }

    /// A connection whose output holds replies to GETs of these values.
    fn reader(values: &[Value]) -> Connection {
        let mut connection = new_connection();
        if !values.is_empty() {
            connection = received(&b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".repeat(values.len()));
            connection.finish_without_node(values.iter().cloned().map(Outcome::Value));
        }
        connection
    }

    fn value(bytes: usize) -> Value {
        Value::from(vec![b'v'; bytes])
    }

    fn client(clients: &Clients) -> (Arc<ConnectedClient>, ClientReservation) {
        let client = clients.enter(([127, 0, 0, 1], 1).into(), usize::MAX).unwrap();
        let charge = ClientReservation::new(clients, &client);
        (client, charge)
    }

    #[test]
    fn a_value_counts_once_for_the_node_and_in_full_for_each_client() {
        let clients = Clients::new(100 * MIB, Writer::new().store());
        let big = value(MIB);
        let mut all: Vec<_> = (0..50).map(|_| client(&clients)).collect();
        for (client, charge) in &mut all {
            assert!(!charge.update(&mut reader(&vec![big.clone(); 5]), true));
            assert!((MIB..MIB + 20_000).contains(&client.memory()), "{}", client.memory());
        }
        let bytes = clients.memory.bytes();
        assert!((MIB..MIB + 50 * 20_000).contains(&bytes), "{bytes}");
        let (_, mut last) = all.pop().unwrap();
        drop(all);
        assert!(clients.memory.bytes() > MIB, "the last reader still refers to it");
        last.update(&mut reader(&[]), false);
        assert!(clients.memory.bytes() < 20_000);
        drop(last);
        assert_eq!((clients.memory.bytes(), clients.memory.peak()), (0, bytes));
    }

    #[test]
    fn values_that_differ_count_each() {
        let clients = Clients::new(100 * MIB, Writer::new().store());
        let (_, mut charge) = client(&clients);
        let values: Vec<Value> = (0..60).map(|_| value(MIB)).collect();
        assert!(!charge.update(&mut reader(&values), true));
        assert!(clients.memory.bytes() >= 60 * MIB);
        let (_, mut other) = client(&clients);
        let values: Vec<Value> = (0..60).map(|_| value(MIB)).collect();
        assert!(other.update(&mut reader(&values), true));
    }

    #[test]
    fn the_clients_with_the_most_memory_are_closed_first_and_no_more_than_needed() {
        let clients = Clients::new(10 * MIB, Writer::new().store());
        // The readers keep their values alive, and two live values never share an address.
        let mut readers: Vec<_> = (1..=6).map(|size| reader(&[value(size * MIB)])).collect();
        let mut all: Vec<_> = readers
            .iter_mut()
            .map(|reader| {
                let (client, mut charge) = client(&clients);
                charge.update(reader, true);
                (client, charge)
            })
            .collect();
        let evicted = |all: &[(Arc<ConnectedClient>, ClientReservation)]| -> Vec<usize> {
            let evicted = all.iter().filter(|(client, _)| client.is_evicted());
            evicted.map(|(client, _)| client.memory() / MIB).collect()
        };
        // 21 MiB of 10: without the two largest it is a little more than 10.
        for _ in 0..3 {
            clients.evict_excess();
            assert_eq!(evicted(&all), [4, 5, 6]);
        }
        all.retain(|(client, _)| !client.is_evicted());
        clients.evict_excess();
        assert!(evicted(&all).is_empty());
        assert_eq!(clients.memory.evicted.load(Ordering::Relaxed), 3);
    }

    #[test]
    fn no_client_is_closed_for_one_that_has_left_and_is_not_freed_yet() {
        let clients = Clients::new(MIB, Writer::new().store());
        let mut readers = [reader(&[value(2 * MIB)]), reader(&[value(100)])];
        let [(large, _unfreed), (small, _charge)] = readers.each_mut().map(|reader| {
            let (client, mut charge) = client(&clients);
            assert!(charge.update(reader, true));
            (client, charge)
        });
        clients.leave(large.id);
        clients.evict_excess();
        assert!(!small.is_evicted());
    }

    #[test]
    fn a_thread_that_has_waited_closes_no_client_by_a_former_limit() {
        let clients = Clients::new(MIB, Writer::new().store());
        let ((client, mut charge), mut reader) = (client(&clients), reader(&[value(2 * MIB)]));
        assert!(charge.update(&mut reader, true));
        std::thread::scope(|scope| {
            let _closing = clients.memory.closing.lock();
            scope.spawn(|| clients.evict_excess());
            // Time for the thread to reach the lock. A later one would see the new limit anyway.
            std::thread::sleep(Duration::from_millis(100));
            clients.memory.set_max(10 * MIB);
        });
        assert!(!client.is_evicted());
    }

    #[test]
    fn a_writer_whose_turn_ends_while_it_asks_gets_the_next_one() {
        let clients = Clients::new(MIB, Writer::new().store());
        let (_, mut charge) = client(&clients);
        let mut request = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$99999\r\n".to_vec();
        request.resize(READ_BYTES, b'v');
        let later = Instant::now() + Duration::from_secs(3_600);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let mut connection = received(&request);
                for _ in 0..100_000 {
                    // Nothing would wake a single writer that is told to wait.
                    assert_eq!(charge.read_len_in_turn(&mut connection), Some(READ_BYTES));
                    charge.end_turn();
                }
            });
            while !writer.is_finished() {
                clients.read_turns.lock().end_overdue(later, false, |_| Some(0));
            }
        });
    }

    #[test]
    fn a_slow_writer_keeps_its_turn_if_the_process_cannot_hold_further_writers() {
        let turns_left = [usize::MAX, 0].map(|free_bytes| {
            let clients = Clients::new(MIB, Writer::new().store());
            clients.memory.working.set_max(64 * MIB);
            clients.memory.working.set_gauge(Box::new(move || FreeMemory::exactly(free_bytes)));
            let _others = clients.memory.hold(MIB / 3);
            let (client, mut charge) = client(&clients);
            let mut request = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$99999\r\n".to_vec();
            request.resize(READ_BYTES, b'v');
            let mut connection = received(&request);
            assert_eq!(charge.read_len_max(&mut connection), Some(READ_BYTES));
            client.add_received(READ_BYTES);
            client.rests.store(true, Ordering::Relaxed);

            std::thread::sleep(Duration::from_millis(20));
            clients.end_overdue_turns();
            clients.read_turns.lock().uploads().count()
        });
        assert_eq!(turns_left, [0, 1]);
    }

    #[test]
    fn a_longer_value_at_the_address_of_one_that_was_read_counts_in_full() {
        let memory = ClientMemory::new(10 * MIB, Writer::new().store());
        memory.exchange_pins(&[], &[(0x1000, MIB)]);
        // The first client has read its value, which is freed, but its charge is not updated yet.
        memory.exchange_pins(&[], &[(0x1000, 8 * MIB)]);
        assert!(memory.bytes() >= 8 * MIB);
        memory.exchange_pins(&[(0x1000, MIB)], &[]);
        assert_eq!(memory.bytes(), 8 * MIB);
        memory.exchange_pins(&[(0x1000, 8 * MIB)], &[]);
        assert_eq!(memory.bytes(), 0);
    }

    /// A client that watches this many keys.
    fn watcher(keys: usize) -> Connection {
        let names: String = (0..keys).map(|key| format!("$7\r\n{key:07}\r\n")).collect();
        let mut connection = new_connection();
        let mut request = format!("*{}\r\n$5\r\nWATCH\r\n{names}", keys + 1).into_bytes();
        while !request.is_empty() {
            let space = connection.space();
            let len = space.len().min(request.len());
            space[..len].copy_from_slice(&request[..len]);
            connection.filled(len);
            request.drain(..len);
        }
        connection.next_without_node();
        let states = vec![KeyState::Absent(Version::default()); keys];
        connection.finish_without_node([Outcome::States(states)]);
        connection
    }

    /// Every command of a client updates its charge.
    #[test]
    fn a_client_is_charged_as_quickly_with_many_watched_keys_as_with_few() {
        let clients = Clients::new(usize::MAX, Writer::new().store());
        let (_, mut charge) = client(&clients);
        // Take the best of several runs, because other processes may use the processor meanwhile.
        let mut time = |connection: &mut Connection| {
            let once = |_| {
                let begun = Instant::now();
                (0..100).for_each(|_| _ = charge.update(connection, false));
                begun.elapsed()
            };
            (0..20).map(once).min().unwrap()
        };
        let [mut few, mut many] = [1_000, 100_000].map(watcher);
        assert!(many.own_bytes() > 100 * few.own_bytes() / 2, "{}", many.own_bytes());
        let [few, many] = [&mut few, &mut many].map(&mut time);
        assert!(many < 10 * few, "{few:?} with few keys, {many:?} with a hundred times as many");
    }

    #[test]
    fn received_bytes_count_as_they_arrive() {
        let clients = Clients::new(10 * MIB, Writer::new().store());
        let (_, mut charge) = client(&clients);
        let begin = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n", 100 * MIB);
        let mut connection = received(begin.as_bytes());
        let mut received = 0;
        while !charge.update(&mut connection, false) {
            assert!(received < 11 * MIB);
            let len = connection.space().len().min(64 << 10);
            connection.filled(len);
            received += len;
        }
        assert!(received > 4 * MIB);
    }

    #[test]
    fn a_short_process_closes_a_long_request_only_without_its_reservation() {
        let clients = Clients::new(10 * MIB, Writer::new().store());
        let working_memory = Arc::clone(&clients.memory.working);
        working_memory.set_max(64 * MIB);
        let limits = Limits { working_memory, ..Limits::default() };
        let long_requests = Arc::clone(&limits.long_requests);
        let server_info = ServerInfo { limits, ..ServerInfo::new(NodeId(1), "1") };
        let mut connection = Connection::new(1, Arc::new(server_info), Duration::from_secs(1));
        let begin = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n", 6 * MIB);
        connection.space()[..begin.len()].copy_from_slice(begin.as_bytes());
        connection.filled(begin.len());
        while !matches!(connection.next_without_node(), Stop::Memory) {
            connection.space()[..READ_BYTES / 2].fill(b'v');
            connection.filled(READ_BYTES / 2);
        }
        assert!(connection.reserve_without_node());
        let (client, mut charge) = client(&clients);
        while connection.input_len() < 5 * MIB {
            let len = connection.space().len().min(64 << 10);
            connection.filled(len);
        }
        charge.update(&mut connection, false);

        clients.memory.working.set_gauge(Box::new(|| FreeMemory::exactly(0)));
        clients.relieve_process();
        assert!(!client.is_evicted());
        (0..3).for_each(|_| long_requests.drop_stalled());
        clients.relieve_process();
        assert!(client.is_evicted());
    }
}
