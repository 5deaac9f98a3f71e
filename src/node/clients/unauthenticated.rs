//! Tracks unauthenticated connections, so that silent ones cannot use up the node's descriptors.
//!
//! On a node with a password, clients are unauthenticated before AUTH. On every node, the term also
//! covers connections in the handshake of TLS or of a peer, and those without a client slot.
//!
//! `silence.rs` says when such a connection may be closed. The node must not take its own delay for
//! silence, so it spares a connection whose bytes it has yet to read.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Shutdown, TcpStream};
use std::sync::{Arc, Weak};
use std::time::Instant;

use nodesync_base::platform::sockets::send_without_waiting;
use nodesync_protocol::Profile;
use parking_lot::Mutex;
use rustix::net::{RecvFlags, recv};

use super::silence::{Crowd, Pressure, Progress};

/// The line for a client that has not authenticated in time. The first word is Redis's.
const TOO_LATE: &[u8] = b"-NOAUTH no AUTH within 10 seconds\r\n";

/// The line for a client that is refused or closed because there are too many (Redis's text).
pub const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// The unauthenticated connections of a node.
pub struct UnauthenticatedConnections(Arc<Mutex<PendingLogins>>);

#[derive(Default)]
struct PendingLogins {
    next: u64,
    /// The connections by number.
    present: BTreeMap<u64, PendingLogin>,
    /// The connections that are not being closed, in the order in which they give way.
    queue: BTreeSet<QueuePosition>,
    crowd: Crowd,
    /// True if clients may ask the node for the leader's address, as they ask Redis Sentinel,
    /// without AUTH.
    has_open_discovery: bool,
    /// The number of connections closed since the start, for being too many or too slow.
    closed: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct QueuePosition {
    progress: Progress,
    silent_since: Instant,
    number: u64,
}

/// An unauthenticated connection in the table.
struct PendingLogin {
    address: IpAddr,
    position: QueuePosition,
    /// `None` until a front end has taken the connection.
    handle: Option<ConnectionHandle>,
    /// False while the node has the next move.
    awaits_bytes: bool,
    kind: LoginKind,
    /// True once the node has shut the socket down.
    is_closed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LoginKind {
    /// A peer, a browser, or a connection that has not shown its kind.
    Other,
    /// A client before AUTH.
    Client,
    /// A client that needs no AUTH, but has got no client slot.
    ClientWithoutSlot,
}

/// A handle by which any thread can close a connection, wherever it is served.
pub enum ConnectionHandle {
    /// A thread of the pool waits on this socket. If `tell` is set, the reason can be written to
    /// the socket in clear text. That does not work for a peer in its handshake, nor with TLS,
    /// whose keys only the serving thread has.
    Socket { stream: Weak<TcpStream>, tell: bool },
    /// This event loop serves the connection, under this key. The loop reads once more, and then
    /// closes the connection unless it has made progress.
    Loop { mailbox: Arc<dyn LoopCloser>, key: usize },
}

/// The mailbox of an event loop, as far as this table needs it.
pub trait LoopCloser: Send + Sync {
    /// Passes a request to the loop's thread.
    fn ask_to_close(&self, request: CloseRequest);
}

/// Asks an event loop to close an unauthenticated connection.
pub struct CloseRequest {
    pub key: usize,
    /// The connection's number among the unauthenticated connections. The loop may have given `key`
    /// to another connection meanwhile.
    pub number: u64,
    /// The error line that the client gets first.
    pub reason: &'static [u8],
}

/// Keeps a connection registered as unauthenticated for as long as this value lives.
pub struct UnauthenticatedGuard {
    table: Arc<Mutex<PendingLogins>>,
    pub number: u64,
}

impl UnauthenticatedGuard {
    /// Changes the connection's entry, and withdraws a request to close it.
    fn update(&self, change: impl FnOnce(&mut PendingLogin)) {
        let PendingLogins { present, queue, .. } = &mut *self.table.lock();
        let Some(login) = present.get_mut(&self.number).filter(|login| !login.is_closed) else {
            return;
        };
        queue.remove(&login.position);
        change(login);
        queue.insert(login.position);
    }

    /// Records where the connection is served. Its silence begins with the first call.
    pub fn set_handle(&self, handle: ConnectionHandle) {
        self.update(|login| {
            if login.handle.replace(handle).is_none() {
                login.position.silent_since = Instant::now();
            }
            login.awaits_bytes = true;
        });
    }

    /// Sets whether the node waits for the other end. Only then can the connection be silent.
    pub fn set_awaits_bytes(&self, awaits_bytes: bool) {
        self.update(|login| login.awaits_bytes = awaits_bytes);
    }

    /// Records the connection's progress. Only a change ends its silence.
    pub fn advance(&self, progress: Progress) {
        let former = self.table.lock().present.get(&self.number).map(|it| it.position.progress);
        if former != Some(progress) {
            let position =
                QueuePosition { progress, silent_since: Instant::now(), number: self.number };
            self.update(|login| login.position = position);
        }
    }

    /// Records the progress of a client. True if the client needs this guard no longer.
    #[cold]
    pub fn follow_client(&self, profile: &Profile) -> bool {
        if profile.has_slot {
            return true;
        }
        if let Some(login) = self.table.lock().present.get_mut(&self.number) {
            let is_logged_in = profile.is_authenticated;
            login.kind =
                if is_logged_in { LoginKind::ClientWithoutSlot } else { LoginKind::Client };
        }
        if profile.commands > 0 {
            self.advance(Progress::Answered);
        }
        false
    }

    /// True if the [`CloseRequest`] for this connection still holds. The caller must then close it.
    pub fn confirm_close(&self) -> bool {
        let PendingLogins { present, queue, closed, .. } = &mut *self.table.lock();
        let holds = present.get(&self.number).is_some_and(|it| !queue.contains(&it.position));
        *closed += u64::from(holds);
        holds
    }
}

impl Drop for UnauthenticatedGuard {
    fn drop(&mut self) {
        let mut table = self.table.lock();
        if let Some(login) = table.present.remove(&self.number) {
            table.queue.remove(&login.position);
        }
    }
}

impl PendingLogin {
    /// True if the thread of this connection has yet to read bytes that have arrived.
    fn has_unread_bytes(&self) -> bool {
        let Some(ConnectionHandle::Socket { stream, .. }) = &self.handle else { return false };
        let flags = RecvFlags::PEEK | RecvFlags::DONTWAIT;
        stream.upgrade().is_some_and(|it| matches!(recv(&*it, &mut [0_u8], flags), Ok((1.., _))))
    }
}

impl PendingLogins {
    /// Closes a connection, or asks its loop to. `reason` is its last line.
    fn close(&mut self, position: QueuePosition, reason: &'static [u8]) {
        self.queue.remove(&position);
        let number = position.number;
        let login = self.present.get_mut(&number).expect("the queue has only present connections");
        let reason = match login.kind {
            // Clients of Sentinel reconnect after a closed connection, but would take a line for
            // the reply to their next command.
            LoginKind::Client if self.has_open_discovery => &[],
            LoginKind::ClientWithoutSlot => TOO_MANY_CLIENTS,
            LoginKind::Client | LoginKind::Other => reason,
        };
        match login.handle.as_ref().expect("a connection that awaits bytes has a handle") {
            ConnectionHandle::Loop { mailbox, key } => {
                mailbox.ask_to_close(CloseRequest { key: *key, number, reason });
            }
            ConnectionHandle::Socket { stream, tell } => {
                // If the socket is gone, the serving thread is already closing the connection.
                if let Some(stream) = stream.upgrade() {
                    if *tell {
                        let _ = send_without_waiting(&stream, reason);
                    }
                    let _ = stream.shutdown(Shutdown::Both);
                }
                login.is_closed = true;
                self.closed += 1;
            }
        }
    }

    /// Brings the crowd up to date, and returns it.
    fn crowd_at(&mut self, now: Instant) -> Crowd {
        self.crowd.observe(now, self.present.len());
        self.crowd
    }

    fn awaits_bytes(&self, position: &QueuePosition) -> bool {
        self.present[&position.number].awaits_bytes
    }
}

impl UnauthenticatedConnections {
    /// `has_open_discovery` is true if clients may use the node as a Sentinel without AUTH.
    pub fn new(has_open_discovery: bool) -> UnauthenticatedConnections {
        let table = PendingLogins { has_open_discovery, ..PendingLogins::default() };
        UnauthenticatedConnections(Arc::new(Mutex::new(table)))
    }

    /// The number of unauthenticated connections, without those that are being closed.
    pub fn count(&self) -> usize {
        self.0.lock().queue.len()
    }

    /// The number of unauthenticated connections that still have a descriptor.
    pub fn count_open(&self) -> usize {
        self.0.lock().present.len()
    }

    /// The number of connections that were closed for their silence or their number.
    pub fn closed(&self) -> u64 {
        self.0.lock().closed
    }

    /// Registers a connection. It cannot be closed before it has a handle.
    pub fn register(&self, address: IpAddr) -> UnauthenticatedGuard {
        let mut table = self.0.lock();
        let number = table.next;
        table.next += 1;
        let position =
            QueuePosition { progress: Progress::Connected, silent_since: Instant::now(), number };
        let login = PendingLogin {
            address,
            position,
            handle: None,
            awaits_bytes: false,
            kind: LoginKind::Other,
            is_closed: false,
        };
        table.present.insert(number, login);
        table.queue.insert(position);
        UnauthenticatedGuard { table: Arc::clone(&self.0), number }
    }

    /// Closes the oldest connections, silent or not, until at most `max` are left.
    pub fn close_oldest_beyond(&self, max: usize) {
        let mut table = self.0.lock();
        let excess = table.queue.len().saturating_sub(max);
        let oldest = table.queue.iter().filter(|position| table.awaits_bytes(position));
        for position in Vec::from_iter(oldest.take(excess).copied()) {
            table.close(position, TOO_MANY_CLIENTS);
        }
    }

    /// Closes those of the first `count` connections in the queue that have been silent for too
    /// long under this pressure.
    pub fn close_silent(&self, now: Instant, pressure: Pressure, count: usize) {
        let mut table = self.0.lock();
        let crowd = table.crowd_at(now);
        let is_silent = |position: &&QueuePosition| {
            position.silent_since + position.progress.silence_max(pressure, crowd) <= now
                && table.awaits_bytes(position)
                && !table.present[&position.number].has_unread_bytes()
        };
        // Connections further back stay even if they are silent for longer: a handshake must not
        // give way while connections that have sent nothing will do so in a moment.
        let count = count.saturating_sub(table.present.len() - table.queue.len());
        for position in Vec::from_iter(table.queue.iter().take(count).filter(is_silent).copied()) {
            table.close(position, TOO_MANY_CLIENTS);
        }
    }

    /// Closes the connections that have been silent for [`Crowd::login_timeout`]. Returns the
    /// addresses of those that had to authenticate.
    pub fn close_overdue(&self, now: Instant) -> Vec<IpAddr> {
        let mut table = self.0.lock();
        let timeout = table.crowd_at(now).login_timeout();
        let Some(latest) = now.checked_sub(timeout) else { return Vec::new() };
        let mut overdue = Vec::new();
        for progress in Progress::ALL {
            let end = QueuePosition { progress, silent_since: latest, number: u64::MAX };
            let earlier = table.queue.range(..=end).rev().take_while(|it| it.progress == progress);
            overdue.extend(earlier.filter(|position| table.awaits_bytes(position)).copied());
        }
        let close = |position: QueuePosition| {
            table.close(position, TOO_LATE);
            let login = &table.present[&position.number];
            let needs_auth = match login.kind {
                LoginKind::Other => true,
                LoginKind::Client => !table.has_open_discovery,
                LoginKind::ClientWithoutSlot => false,
            };
            needs_auth.then_some(login.address)
        };
        overdue.into_iter().filter_map(close).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::time::Duration;

    use super::*;
    use crate::clients::silence::LOGIN_TIMEOUT;

    const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const ANSWER: Duration = Duration::from_secs(1);

    /// A registered connection, with both of its ends.
    struct Pair {
        far: TcpStream,
        near: Arc<TcpStream>,
        guard: UnauthenticatedGuard,
    }

    fn connect(table: &UnauthenticatedConnections, progress: Progress) -> Pair {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let far = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (near, guard) = (Arc::new(listener.accept().unwrap().0), table.register(HOME));
        guard.set_handle(ConnectionHandle::Socket { stream: Arc::downgrade(&near), tell: true });
        guard.advance(progress);
        Pair { far, near, guard }
    }

    impl Pair {
        fn is_closed(&self) -> bool {
            self.guard.table.lock().present[&self.guard.number].is_closed
        }

        fn silent_since(&self) -> Instant {
            self.guard.table.lock().present[&self.guard.number].position.silent_since
        }

        fn last_words(&mut self) -> String {
            let mut text = String::new();
            self.far.read_to_string(&mut text).unwrap();
            text
        }
    }

    #[test]
    fn above_the_share_only_connections_outside_a_handshake_are_closed() {
        let table = UnauthenticatedConnections::new(false);
        let mut pairs = Progress::ALL.map(|progress| connect(&table, progress));
        let start = pairs[0].silent_since();
        table.close_silent(start + Duration::from_millis(999), Pressure::AboveShare, 6);
        assert_eq!(table.count(), 6);
        table.close_silent(start + LOGIN_TIMEOUT * 9 / 10, Pressure::AboveShare, 6);
        assert_eq!(pairs.each_ref().map(Pair::is_closed), [true, true, false, true, false, false]);
        assert_eq!(pairs[1].last_words().as_bytes(), TOO_MANY_CLIENTS);
        assert_eq!((table.count(), table.count_open(), table.closed()), (3, 6, 3));
    }

    #[test]
    fn at_a_full_node_a_stalled_handshake_gives_way_last() {
        let table = UnauthenticatedConnections::new(false);
        let stalled = connect(&table, Progress::Handshaking);
        let silent = connect(&table, Progress::Connected);
        let later = silent.silent_since() + ANSWER;
        table.close_silent(later, Pressure::Exhausted, 1);
        // The closed connection is about to free its descriptor.
        table.close_silent(later, Pressure::Exhausted, 1);
        assert!(silent.is_closed() && !stalled.is_closed());
        drop(silent);
        table.close_silent(stalled.silent_since() + ANSWER / 2, Pressure::Exhausted, 1);
        assert!(!stalled.is_closed());
        table.close_silent(later, Pressure::Exhausted, 1);
        assert!(stalled.is_closed());
    }

    #[test]
    fn a_connection_that_waits_for_the_node_is_not_silent() {
        let table = UnauthenticatedConnections::new(false);
        let _untaken = table.register(HOME);
        let [mut unread, served] = [(); 2].map(|()| connect(&table, Progress::Connected));
        unread.far.write_all(b"A").unwrap();
        unread.near.peek(&mut [0]).unwrap();
        served.guard.set_awaits_bytes(false);
        table.close_silent(Instant::now() + LOGIN_TIMEOUT, Pressure::Exhausted, 3);
        assert_eq!(table.count(), 3);
    }

    #[test]
    fn the_last_client_of_a_large_crowd_has_time_for_the_handshakes_of_all_others() {
        let table = UnauthenticatedConnections::new(false);
        let last = [Progress::Connected, Progress::Handshaking].map(|it| connect(&table, it));
        let others: Vec<_> = (0..10_000).map(|_| table.register(HOME)).collect();
        let start = last[1].silent_since();
        assert!(table.close_overdue(start).is_empty());
        drop(others);
        assert!(table.close_overdue(start + 5 * LOGIN_TIMEOUT).is_empty());
        table.close_silent(start + 5 * LOGIN_TIMEOUT, Pressure::AboveShare, 2);
        assert_eq!(table.count(), 2);
        assert_eq!(table.close_overdue(start + 11 * LOGIN_TIMEOUT), [HOME; 2]);
    }

    #[test]
    fn each_step_of_a_login_has_its_own_time() {
        let table = UnauthenticatedConnections::new(false);
        let [mut idle, active] = [(); 2].map(|()| connect(&table, Progress::HelloBegun));
        let end = active.silent_since() + LOGIN_TIMEOUT;
        std::thread::sleep(Duration::from_millis(1));
        idle.guard.advance(Progress::HelloBegun);
        active.guard.advance(Progress::Handshaking);
        assert!(table.close_overdue(idle.silent_since() + LOGIN_TIMEOUT / 2).is_empty());
        assert_eq!(table.close_overdue(end), [HOME]);
        assert!(idle.last_words().starts_with("-NOAUTH ") && !active.is_closed());
    }
}
