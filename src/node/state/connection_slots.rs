//! The limits on a node's connections, and the connections that give way when it reaches them.
//!
//! Anybody can open a connection and stay silent, and so take a descriptor that a peer or a real
//! client needs. So the node tracks two kinds of unauthenticated connections: those that have yet
//! to log in or to finish a handshake, and HTTP connections that have yet to send a request.

use std::net::IpAddr;
use std::time::Instant;

use crate::clients::descriptors::{ConnectionLimits, RESERVED};
use crate::clients::silence::Pressure;
use crate::clients::unauthenticated::{
    ConnectionHandle, UnauthenticatedConnections, UnauthenticatedGuard,
};

/// The memory of the process that each connection in its login needs. TLS may buffer 64 KB of a
/// handshake, so those connections take at most a quarter of the memory.
const PROCESS_BYTES_PER_LOGIN: u64 = 256 << 10;

/// The limits on connections, and the unauthenticated connections.
pub struct ConnectionSlots {
    limits: ConnectionLimits,
    awaiting_login: UnauthenticatedConnections,
    awaiting_http_request: UnauthenticatedConnections,
    http_waiting_max: usize,
}

impl ConnectionSlots {
    /// `http_waiting_max` is the most HTTP connections that may wait for their request.
    /// `has_open_discovery` is true if clients may use the node as a Sentinel without AUTH.
    pub fn new(
        limits: ConnectionLimits,
        http_waiting_max: usize,
        has_open_discovery: bool,
    ) -> ConnectionSlots {
        ConnectionSlots {
            limits,
            awaiting_login: UnauthenticatedConnections::new(has_open_discovery),
            awaiting_http_request: UnauthenticatedConnections::new(false),
            http_waiting_max: http_waiting_max.min(limits.unauthenticated).max(1),
        }
    }

    /// The numbers of connections and threads that the system allows.
    pub fn limits(&self) -> &ConnectionLimits {
        &self.limits
    }

    /// Tracks a connection until it has authenticated. The caller then drops the result.
    pub fn await_login(&self, address: IpAddr) -> UnauthenticatedGuard {
        self.awaiting_login.register(address)
    }

    /// Tracks an HTTP connection until its request has arrived. The caller then drops the result.
    /// Each such connection has a thread, so the oldest gives way if too many wait.
    pub fn await_http_request(
        &self,
        address: IpAddr,
        handle: ConnectionHandle,
    ) -> UnauthenticatedGuard {
        let guard = self.awaiting_http_request.register(address);
        guard.set_handle(handle);
        self.awaiting_http_request.close_oldest_beyond(self.http_waiting_max);
        guard
    }

    /// True if a process with this much memory can begin another login.
    pub fn has_room_for_login(&self, process_bytes: u64) -> bool {
        let within_memory = usize::try_from(process_bytes / PROCESS_BYTES_PER_LOGIN);
        let max = within_memory.unwrap_or(usize::MAX).max(self.limits.unauthenticated);
        // An unauthenticated connection that claims to be a peer gets a thread.
        self.awaiting_login.count_open() < max.min(self.limits.threads / 4).max(1)
    }

    /// The number of connections that have yet to authenticate.
    pub fn awaiting_login(&self) -> usize {
        self.awaiting_login.count()
    }

    /// The number of HTTP connections that have yet to send their request.
    pub fn awaiting_http_request(&self) -> usize {
        self.awaiting_http_request.count()
    }

    /// The number of unauthenticated connections of both kinds.
    pub fn unauthenticated(&self) -> usize {
        self.awaiting_login() + self.awaiting_http_request()
    }

    /// The number of descriptors that unauthenticated connections hold, and will give back or keep
    /// as clients within seconds.
    pub fn transient(&self) -> usize {
        self.awaiting_login.count_open() + self.awaiting_http_request.count_open()
    }

    /// The number of unauthenticated connections that the node has closed.
    pub fn closed_unauthenticated(&self) -> u64 {
        self.awaiting_login.closed() + self.awaiting_http_request.closed()
    }

    /// Closes some silent connections, because the node cannot accept another one.
    pub fn close_silent_for_room(&self, now: Instant) {
        for table in [&self.awaiting_http_request, &self.awaiting_login] {
            table.close_silent(now, Pressure::Exhausted, RESERVED / 2);
        }
    }

    /// Closes the connections that have not authenticated in time, and returns their addresses.
    /// Also closes silent ones beyond the share of unauthenticated connections.
    pub fn close_overdue_logins(&self, now: Instant) -> Vec<IpAddr> {
        let overdue = self.awaiting_login.close_overdue(now);
        let excess = self.awaiting_login.count_open().saturating_sub(self.limits.unauthenticated);
        self.awaiting_login.close_silent(now, Pressure::AboveShare, excess);
        overdue
    }
}
