//! Records when each peer was last heard, for the failure detector and to tell when a stream is
//! stuck. Also keeps what each peer has announced about itself, and the addresses of the links.
//!
//! Every read from a peer's stream is a sign of life. The reading thread writes the time into a
//! table, and wakes the detector only if the peer is suspected. So the detector has no work for a
//! busy link.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use crossbeam_channel::Sender;
use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;
use nodesync_service::SentinelPorts;
use parking_lot::Mutex;

use crate::config::PeerAddress;

/// A message to the failure detector's thread.
pub enum DetectorMessage {
    /// A suspected peer has sent something again.
    Heard(NodeId),
    /// A peer's port refuses connections.
    Refused(NodeId),
    /// The new list of peers.
    Peers(Vec<NodeId>),
    /// End the thread.
    Stop,
}

#[derive(Clone)]
struct Contact {
    heard: Now,
    /// The time at which the peer last connected to this node.
    dialled: Now,
    suspected: bool,
}

/// What a peer has announced on its latest stream: its addresses for clients, its zone and its
/// settings.
struct Advertised {
    address: Option<PeerAddress>,
    sentinel_ports: SentinelPorts,
    zone: Option<String>,
    settings: HashMap<String, String>,
}

/// The addresses at both ends of the links that this process has had, also to former members.
#[derive(Clone, Default)]
pub struct LinkAddresses {
    /// The address at which this node has last reached each peer.
    pub peers: BTreeMap<NodeId, String>,
    /// The address at which each peer has last reached this node.
    pub own: BTreeMap<NodeId, String>,
}

/// The time at which each peer was last heard, written by readers and read by the detector.
pub struct Contacts {
    /// Each read from a peer looks here. Searching a few ids in a tree is cheaper than hashing.
    table: Mutex<BTreeMap<NodeId, Contact>>,
    /// Separate from `table`: a peer's handshake may come before the roster has added the peer
    /// there.
    advertised: Mutex<HashMap<NodeId, Advertised>>,
    /// No other lock is taken under this one.
    pub addresses: Mutex<LinkAddresses>,
    signs: Sender<DetectorMessage>,
}

impl Contacts {
    /// Creates a table without peers. The detector reads the other end of `signs`.
    pub fn new(signs: Sender<DetectorMessage>) -> Contacts {
        Contacts {
            table: Mutex::default(),
            advertised: Mutex::default(),
            addresses: Mutex::default(),
            signs,
        }
    }

    /// Replaces the peers in the table. A new peer counts as heard at `now`.
    pub fn follow(&self, now: Now, peers: &[NodeId]) {
        let mut table = self.table.lock();
        let gone: HashMap<_, _> = table.extract_if(.., |peer, _| !peers.contains(peer)).collect();
        for peer in peers {
            let contact = Contact { heard: now, dialled: Now(0), suspected: false };
            table.entry(*peer).or_insert(contact);
        }
        drop(table);
        self.advertised.lock().retain(|peer, _| !gone.contains_key(peer));
    }

    /// True if this node talks to the peer.
    pub fn knows(&self, peer: NodeId) -> bool {
        self.table.lock().contains_key(&peer)
    }

    /// Records a sign of life.
    pub fn heard(&self, now: Now, peer: NodeId) {
        let mut table = self.table.lock();
        let Some(contact) = table.get_mut(&peer) else { return };
        contact.heard = now;
        // The detector may be about to suspect the peer, and not have marked it here yet. Then this
        // sign is missed. The next one is not, because heartbeats come much more often than
        // suspicions.
        let suspected = contact.suspected;
        drop(table);
        if suspected {
            self.tell(DetectorMessage::Heard(peer));
        }
    }

    /// Records that the peer has connected to this node.
    pub fn dialled(&self, now: Now, peer: NodeId) {
        if let Some(contact) = self.table.lock().get_mut(&peer) {
            contact.dialled = now;
        }
    }

    /// True if this node's stream to the peer, connected at `since`, should be replaced.
    ///
    /// A new stream recovers sooner: after lost packets, TCP waits longer and longer before it
    /// sends again (RFC 6298 §5.5).
    pub fn is_stale(&self, now: Now, peer: NodeId, since: Now, timeout: Duration) -> bool {
        let table = self.table.lock();
        let Some(contact) = table.get(&peer) else { return false };
        // If only one of the two streams is stuck, only its receiver notices, and dials again. That
        // dial tells this node to replace its own stream. A young stream stays, because otherwise
        // two nodes would make each other dial for ever.
        let is_redialled = contact.dialled >= since + timeout;
        // The timeout may have shrunk since the peer's dial, so only a recent dial counts.
        now.since(contact.heard.max(since)) >= timeout
            || is_redialled && now.since(contact.dialled) < timeout
    }

    /// Records the address that the peer advertises, if any.
    pub fn advertises(&self, peer: NodeId, address: Option<PeerAddress>) {
        // Reset the rest: the peer may have restarted without those flags, and then announces
        // nothing.
        let sentinel_ports = SentinelPorts::default();
        let (zone, settings) = Default::default();
        self.advertised.lock().insert(peer, Advertised { address, sentinel_ports, zone, settings });
    }

    /// The address that the peer advertises.
    pub fn advertised(&self, peer: NodeId) -> Option<PeerAddress> {
        self.advertised.lock().get(&peer)?.address.clone()
    }

    /// Records the ports on which the peer is a Sentinel.
    pub fn set_sentinel_ports(&self, peer: NodeId, ports: SentinelPorts) {
        if let Some(advertised) = self.advertised.lock().get_mut(&peer) {
            advertised.sentinel_ports = ports;
        }
    }

    /// The ports on which the peer is a Sentinel.
    pub fn sentinel_ports(&self, peer: NodeId) -> SentinelPorts {
        self.advertised.lock().get(&peer).map(|it| it.sentinel_ports).unwrap_or_default()
    }

    /// Records the peer's availability zone.
    pub fn set_zone(&self, peer: NodeId, zone: String) {
        if let Some(advertised) = self.advertised.lock().get_mut(&peer) {
            advertised.zone = Some(zone);
        }
    }

    /// The availability zone that the peer has last announced.
    pub fn zone(&self, peer: NodeId) -> Option<String> {
        self.advertised.lock().get(&peer)?.zone.clone()
    }

    /// Records the peer's values of the settings in which all members must agree.
    pub fn set_settings(&self, peer: NodeId, settings: HashMap<String, String>) {
        if let Some(advertised) = self.advertised.lock().get_mut(&peer) {
            advertised.settings = settings;
        }
    }

    /// The settings that the peer has announced. A peer of an older release announces none.
    pub fn settings(&self, peer: NodeId) -> HashMap<String, String> {
        self.advertised.lock().get(&peer).map(|known| known.settings.clone()).unwrap_or_default()
    }

    /// Sends a message to the detector.
    pub fn tell(&self, sign: DetectorMessage) {
        // This fails only if the detector's thread has ended, and then the node stops.
        let _ = self.signs.send(sign);
    }

    /// The time at which this peer was last heard.
    pub fn heard_at(&self, peer: NodeId) -> Option<Now> {
        self.table.lock().get(&peer).map(|contact| contact.heard)
    }

    /// The time at which each peer was last heard.
    pub fn all(&self) -> Vec<(NodeId, Now)> {
        self.table.lock().iter().map(|(peer, contact)| (*peer, contact.heard)).collect()
    }

    /// Records that the detector suspects the peer, or does so no longer.
    pub fn suspect(&self, peer: NodeId, suspected: bool) {
        if let Some(contact) = self.table.lock().get_mut(&peer) {
            contact.suspected = suspected;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_comes_before_the_roster_stays_until_its_peer_leaves() {
        let (contacts, peer) = (Contacts::new(crossbeam_channel::bounded(1).0), NodeId(2));
        let address: PeerAddress = "gate.example:7000".parse().unwrap();
        contacts.advertises(peer, Some(address.clone()));
        assert!(!contacts.knows(peer));
        contacts.follow(Now(0), &[]);
        contacts.follow(Now(0), &[peer]);
        assert_eq!(contacts.advertised(peer), Some(address));
        contacts.follow(Now(0), &[]);
        assert_eq!(contacts.advertised(peer), None);
    }
}
