//! The limits on a node's connections, and the connections that give way when it reaches them.
//!
//! Anybody can open a connection and stay silent, and so take a descriptor that a peer or a real
//! client needs. So the node tracks two kinds of unauthenticated connections: those that have yet
//! to log in or to finish a handshake, and HTTP connections that have yet to send a request.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::clients::descriptors::ConnectionLimits;
use crate::clients::unauthenticated::{
    ConnectionHandle, UnauthenticatedConnections, UnauthenticatedGuard,
};

/// The limits on connections, and the unauthenticated connections.
pub struct ConnectionSlots {
    limits: ConnectionLimits,
    awaiting_login: UnauthenticatedConnections,
    awaiting_http_request: UnauthenticatedConnections,
}

impl ConnectionSlots {
    /// `http_waiting_max` is the most HTTP connections that may wait for their request.
    /// `has_open_discovery` is true if clients may use the node as a Sentinel without AUTH.
    pub fn new(
        limits: ConnectionLimits,
        http_waiting_max: usize,
        has_open_discovery: bool,
    ) -> ConnectionSlots {
        let max = limits.unauthenticated;
        ConnectionSlots {
            limits,
            awaiting_login: UnauthenticatedConnections::new(max)
                .with_open_discovery(has_open_discovery),
            awaiting_http_request: UnauthenticatedConnections::new(http_waiting_max.min(max)),
        }
    }

    /// The numbers of connections and threads that the system allows.
    pub fn limits(&self) -> &ConnectionLimits {
        &self.limits
    }

    /// Tracks a connection until it has authenticated. The caller then drops the result.
    pub fn await_login(
        &self,
        now: Instant,
        address: IpAddr,
        place: ConnectionHandle,
    ) -> UnauthenticatedGuard {
        self.awaiting_login.register(now, address, place)
    }

    /// Tracks an HTTP connection until its request has arrived. The caller then drops the result.
    pub fn await_http_request(
        &self,
        now: Instant,
        address: IpAddr,
        place: ConnectionHandle,
    ) -> UnauthenticatedGuard {
        self.awaiting_http_request.register(now, address, place)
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

    /// The number of unauthenticated connections that the node has closed.
    pub fn closed_unauthenticated(&self) -> u64 {
        let both = [&self.awaiting_login, &self.awaiting_http_request];
        both.iter().map(|kind| kind.closed.load(Ordering::Relaxed)).sum()
    }

    /// Closes one unauthenticated connection, if there is any. HTTP connections go first.
    pub fn evict_for_a_peer(&self) {
        _ = self.awaiting_http_request.evict_one() || self.awaiting_login.evict_one();
    }

    /// Closes a client that has not authenticated. False if there is none to close.
    pub fn evict_for_a_client(&self) -> bool {
        self.awaiting_login.evict_for_a_client()
    }

    /// Closes the connections that have not authenticated in time. Returns their addresses.
    pub fn close_overdue_logins(&self, now: Instant) -> Vec<IpAddr> {
        self.awaiting_login.close_overdue(now)
    }
}
