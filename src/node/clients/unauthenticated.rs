//! Limits unauthenticated connections, so that silent ones cannot use up the connection slots.
//!
//! On a node with a password, clients are unauthenticated before AUTH. On every node, the term also
//! covers peers before the end of their handshake, and connections beyond `--maxclients` before
//! their first byte.
//!
//! These connections get a limited share of the slots (`ConnectionLimits::unauthenticated`) and a
//! time limit ([`LOGIN_TIMEOUT`]). When the share is used up, the oldest is closed for the newest.
//! So a client that authenticates at once always finds a slot, however many others stay silent.

use std::collections::BTreeMap;
use std::net::{IpAddr, Shutdown, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use nodesync_base::platform::sockets::send_without_waiting;
use parking_lot::Mutex;

use super::mailbox::{CloseRequest, LoopMailbox};

/// The longest time that a connection may stay unauthenticated.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The line for a client that has not authenticated in time. The first word is Redis's.
const TOO_LATE: &[u8] = b"-NOAUTH no AUTH within 10 seconds\r\n";

/// The line for a client that is refused or closed because there are too many (Redis's text).
pub const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// The unauthenticated connections of a node.
pub struct UnauthenticatedConnections {
    table: Arc<Mutex<PendingLogins>>,
    max: usize,
    /// True if clients may ask the node for the leader's address, as they ask Redis Sentinel,
    /// without AUTH.
    has_open_discovery: bool,
    /// The number of connections closed since the start, for being too many or too slow.
    pub closed: AtomicU64,
}

#[derive(Default)]
struct PendingLogins {
    next: u64,
    /// The connections by number, which is the order of their registration.
    present: BTreeMap<u64, PendingLogin>,
}

/// An unauthenticated connection in the table.
struct PendingLogin {
    address: IpAddr,
    until: Instant,
    place: ConnectionHandle,
    /// True if the connection is registered as a client, and so takes one of the `--maxclients`
    /// slots.
    is_client: bool,
}

/// A handle by which any thread can close a connection, wherever it is served.
pub enum ConnectionHandle {
    /// A thread of the pool waits on this socket. If `tell` is set, the reason can be written to
    /// the socket in clear text. That does not work for a peer in its handshake, nor with TLS,
    /// whose keys only the serving thread has.
    Socket { stream: Weak<TcpStream>, tell: bool },
    /// This event loop serves the connection, under this key.
    Loop { mailbox: Arc<LoopMailbox>, key: usize },
}

/// Keeps a connection registered as unauthenticated for as long as this value lives.
pub struct UnauthenticatedGuard {
    table: Arc<Mutex<PendingLogins>>,
    pub number: u64,
}

impl UnauthenticatedGuard {
    /// Sets whether the connection takes one of the `--maxclients` slots.
    pub fn set_is_client(&self, is_client: bool) {
        if let Some(present) = self.table.lock().present.get_mut(&self.number) {
            present.is_client = is_client;
        }
    }

    /// Sets whether the reason for closing can be written to the socket in clear text.
    pub fn set_tell(&self, is_clear: bool) {
        if let Some(present) = self.table.lock().present.get_mut(&self.number)
            && let ConnectionHandle::Socket { tell, .. } = &mut present.place
        {
            *tell = is_clear;
        }
    }
}

impl Drop for UnauthenticatedGuard {
    fn drop(&mut self) {
        self.table.lock().present.remove(&self.number);
    }
}

impl UnauthenticatedConnections {
    /// Allows at most `max` unauthenticated connections at a time.
    pub fn new(max: usize) -> UnauthenticatedConnections {
        let closed = AtomicU64::new(0);
        UnauthenticatedConnections { table: Arc::default(), max, has_open_discovery: false, closed }
    }

    /// Sets whether clients may use the node as a sentinel without AUTH. Those clients are closed
    /// without an error line: they reconnect after a closed connection, but would take the line for
    /// the reply to their next command.
    pub fn with_open_discovery(self, has_open_discovery: bool) -> UnauthenticatedConnections {
        UnauthenticatedConnections { has_open_discovery, ..self }
    }

    /// The number of unauthenticated connections.
    pub fn count(&self) -> usize {
        self.table.lock().present.len()
    }

    /// Registers a connection. If there are too many, closes the oldest ones.
    pub fn register(
        &self,
        now: Instant,
        address: IpAddr,
        place: ConnectionHandle,
    ) -> UnauthenticatedGuard {
        let mut table = self.table.lock();
        let mut too_many = Vec::new();
        while table.present.len() >= self.max.max(1) {
            too_many.extend(table.present.pop_first());
        }
        let number = table.next;
        table.next += 1;
        let present = PendingLogin { address, until: now + LOGIN_TIMEOUT, place, is_client: false };
        table.present.insert(number, present);
        drop(table);
        too_many
            .into_iter()
            .for_each(|(number, present)| self.close(number, present, TOO_MANY_CLIENTS));
        UnauthenticatedGuard { table: Arc::clone(&self.table), number }
    }

    /// Closes the oldest connection to free its slot. Returns false if there is none.
    pub fn evict_one(&self) -> bool {
        let oldest = self.table.lock().present.pop_first();
        oldest.map(|(number, present)| self.close(number, present, TOO_MANY_CLIENTS)).is_some()
    }

    /// Closes the oldest connection that takes a `--maxclients` slot. Returns false if there is
    /// none.
    pub fn evict_for_a_client(&self) -> bool {
        let mut table = self.table.lock();
        let client = table.present.iter().find(|(_, present)| present.is_client);
        let number = client.map(|(number, _)| *number);
        let found = number.and_then(|number| table.present.remove_entry(&number));
        drop(table);
        found.map(|(number, present)| self.close(number, present, TOO_MANY_CLIENTS)).is_some()
    }

    /// Closes the connections whose time is over. Returns their addresses, except those of sentinel
    /// clients, which need no AUTH.
    pub fn close_overdue(&self, now: Instant) -> Vec<IpAddr> {
        let mut table = self.table.lock();
        // A client that has moved to a loop has a new number, but its old time limit.
        let overdue: Vec<_> = table.present.extract_if(.., |_, entry| entry.until <= now).collect();
        drop(table);
        let close = |(number, present): (u64, PendingLogin)| {
            let address = Some(present.address).filter(|_| !self.may_discover(&present));
            self.close(number, present, TOO_LATE);
            address
        };
        overdue.into_iter().filter_map(close).collect()
    }

    fn may_discover(&self, present: &PendingLogin) -> bool {
        self.has_open_discovery && present.is_client
    }

    fn close(&self, number: u64, present: PendingLogin, reason: &'static [u8]) {
        self.closed.fetch_add(1, Ordering::Relaxed);
        let reason = if self.may_discover(&present) { &[] } else { reason };
        match present.place {
            ConnectionHandle::Loop { mailbox, key } => {
                mailbox.post(|mail| mail.evictions.push(CloseRequest { key, number, reason }))
            }
            ConnectionHandle::Socket { stream, tell } => {
                // If the socket is gone, the serving thread is already closing the connection.
                let Some(stream) = stream.upgrade() else { return };
                if tell {
                    let _ = send_without_waiting(&stream, reason);
                }
                let _ = stream.shutdown(Shutdown::Both);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;

    use super::*;

    const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// The two ends of a connection.
    fn pair(listener: &TcpListener) -> (TcpStream, Arc<TcpStream>) {
        let far = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (far, Arc::new(listener.accept().unwrap().0))
    }

    fn place(near: &Arc<TcpStream>) -> ConnectionHandle {
        ConnectionHandle::Socket { stream: Arc::downgrade(near), tell: true }
    }

    /// Returns the last line that the far end gets.
    fn last_words(far: &mut TcpStream) -> String {
        let mut text = String::new();
        far.read_to_string(&mut text).unwrap();
        text
    }

    #[test]
    fn the_oldest_connection_gives_way_and_an_authenticated_one_stays() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let (unauthenticated, now) = (UnauthenticatedConnections::new(2), Instant::now());
        let mut pairs: Vec<_> = (0..4).map(|_| pair(&listener)).collect();
        let register = |at: usize| unauthenticated.register(now, HOME, place(&pairs[at].1));
        let known = register(0);
        let _second = register(1);
        drop(known);
        let _third = register(2);
        assert_eq!(unauthenticated.count(), 2);
        let _fourth = register(3);
        assert_eq!(
            (unauthenticated.count(), unauthenticated.closed.load(Ordering::Relaxed)),
            (2, 1)
        );
        assert!(last_words(&mut pairs[1].0).contains("max number of clients"));
        assert!(
            unauthenticated.evict_one()
                && unauthenticated.evict_one()
                && !unauthenticated.evict_one()
        );
        assert!(last_words(&mut pairs[2].0).contains("max number of clients"));
        // The first connection has authenticated, so nothing has closed it.
        pairs[0].1.shutdown(Shutdown::Both).unwrap();
        assert_eq!(last_words(&mut pairs[0].0), "");
    }

    #[test]
    fn a_connection_is_closed_when_its_time_is_over_and_told_why() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let (unauthenticated, now) = (UnauthenticatedConnections::new(9), Instant::now());
        let (mut early, late) = (pair(&listener), pair(&listener));
        let _early = unauthenticated.register(now, HOME, place(&early.1));
        let _late = unauthenticated.register(now + LOGIN_TIMEOUT / 2, HOME, place(&late.1));
        assert!(
            unauthenticated
                .close_overdue(now + LOGIN_TIMEOUT - Duration::from_millis(1))
                .is_empty()
        );
        assert_eq!(unauthenticated.close_overdue(now + LOGIN_TIMEOUT), [HOME]);
        assert!(last_words(&mut early.0).starts_with("-NOAUTH "));
        assert_eq!(unauthenticated.count(), 1);
    }

    #[test]
    fn only_a_connection_in_a_client_slot_is_closed_for_a_client() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let (unauthenticated, now) = (UnauthenticatedConnections::new(9), Instant::now());
        let (silent, mut client) = (pair(&listener), pair(&listener));
        let _silent = unauthenticated.register(now, HOME, place(&silent.1));
        let registered = unauthenticated.register(now, HOME, place(&client.1));
        assert!(!unauthenticated.evict_for_a_client());
        registered.set_is_client(true);
        assert!(unauthenticated.evict_for_a_client() && !unauthenticated.evict_for_a_client());
        assert!(last_words(&mut client.0).contains("max number of clients"));
        assert_eq!(unauthenticated.count(), 1);
    }
}
