//! The addresses that a node knows apart from the member list in the log.
//!
//! A node must tell clients and peers where to reach it, but `--bind` may be a wildcard. Without
//! `--advertise`, it therefore learns its own address from the peers that connect. And the member
//! list may lack the addresses of founders (the cluster's first members), which only the command
//! line has.
//!
//! A cluster at new addresses may be a copy, so it leaves its former archive and backups alone.
//! This file also records the operator's word that the cluster has only moved.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::types::{NodeId, join_host_port};
use parking_lot::Mutex;

use crate::config::{AdvertisedAddress, Config, PeerAddress};

/// This node's own address, and the addresses of its peers on the command line.
pub struct AddressBook {
    own_id: NodeId,
    bind: IpAddr,
    port: u16,
    /// `--advertise`
    advertise: Option<AdvertisedAddress>,
    /// The address at which the latest peer has reached this node.
    reached_at: Mutex<Option<PeerAddress>>,
    /// The other members, as named by the latest command line that has any.
    named_peers: Vec<PeerAddress>,
    /// Set by MEMBER CONFIRMMOVE, for the threads of the archive and of the backups.
    is_move_confirmed: AtomicBool,
}

impl AddressBook {
    /// The addresses of a node that listens on `port`.
    pub fn new(config: &Config, port: u16, named_peers: Vec<PeerAddress>) -> AddressBook {
        AddressBook {
            own_id: config.id,
            bind: config.bind,
            port,
            advertise: config.advertise.clone(),
            reached_at: Mutex::default(),
            named_peers,
            is_move_confirmed: false.into(),
        }
    }

    /// The port that the node listens on. With `--port 0`, the system has chosen it.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The address at which others reach this node: a host without brackets, and a port. Without
    /// `--advertise`, it is the address to which the peers connect. Before the first peer has
    /// connected, it is `--bind`.
    pub fn advertised(&self) -> (String, u16) {
        if let Some(address) = &self.advertise {
            return (address.host.clone(), address.port.unwrap_or(self.port));
        }
        match &*self.reached_at.lock() {
            Some(address) => (address.bare_host().to_string(), address.port),
            None => (self.bind.to_string(), self.port),
        }
    }

    /// `--advertise` with its port, as a handshake announces it. Empty without that flag.
    pub fn for_handshake(&self) -> String {
        self.advertise.as_ref().map_or(String::new(), |address| {
            let port = address.port.or(Some(self.port));
            AdvertisedAddress { port, ..address.clone() }.to_string()
        })
    }

    /// Records the address that an authenticated peer has dialled to reach this node.
    pub fn note_reached_at(&self, address: PeerAddress) {
        *self.reached_at.lock() = Some(address);
    }

    /// The address at which the latest peer has reached this node.
    pub fn reached_at(&self) -> Option<PeerAddress> {
        self.reached_at.lock().clone()
    }

    /// A member's address on the command line.
    pub fn named_peer(&self, id: NodeId) -> Option<&PeerAddress> {
        self.named_peers.iter().find(|peer| peer.id == id)
    }

    /// The address of a founder, for a member list that lacks it.
    pub fn of_founder(&self, id: NodeId) -> Option<String> {
        if id == self.own_id {
            let (host, port) = self.advertised();
            return Some(join_host_port(&host, port));
        }
        self.named_peer(id).map(PeerAddress::address)
    }

    /// Records an operator's word that the cluster has moved to new addresses, and is no copy.
    /// Returns true the first time.
    pub fn confirm_move(&self) -> bool {
        !self.is_move_confirmed.swap(true, Ordering::Relaxed)
    }

    /// True after MEMBER CONFIRMMOVE.
    pub fn is_move_confirmed(&self) -> bool {
        self.is_move_confirmed.load(Ordering::Relaxed)
    }
}
