//! Many Redis clients find their master by asking a Sentinel, so each node answers as one, and
//! names the Raft leader as the master. This file decides when a node announces a change of master,
//! and which clients it disconnects.
//!
//! A former leader serves its clients like any follower, so a failover closes no connection. But a
//! node that is cut off from the majority can only refuse. Sentinel clients ask for the master
//! again only after a lost connection, so a subscriber or a blocked pop would wait for ever. The
//! node therefore closes their connections, as Redis Sentinel does at a demoted master.
//!
//! A connection does not show how its client has found the node, and the client may have asked
//! another node. So the nodes tell each other which hosts use Sentinel ([`SentinelHosts`]). They
//! also tell each other the ports on which they are Sentinels (`SentinelPorts`). Each such message
//! is a *note*.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{NodeId, Term};

/// How long a request for the master's address waits for the end of an election. Without this wait,
/// node-redis sleeps for a second, and Predis drops one sentinel after the other from its list.
pub const ELECTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// After this many election timeouts without a master, a node disconnects clients even if it hears
/// a majority. Writes under way end with UNKNOWN after the same time.
const LEADERLESS_TIMEOUTS: u32 = 10;

/// The most hosts that a node remembers.
const HOSTS_MAX: usize = 16_384;

/// A note to the peers may be lost, so it is sent again if the host asks again after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// An action that a node takes when its master changes or is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MasterChange {
    /// Announce the first master, or a new one: `+switch-master`.
    Switched,
    /// Announce that there was no master for an election timeout: `+sdown`.
    Down,
    /// Announce that the same master is back: `-sdown`.
    Back,
    /// Close the connections of the hosts that use Sentinel.
    Disconnect,
}

/// Tracks which master one node knows, and for how long it has known none.
#[derive(Debug, Default)]
pub struct MasterWatch {
    /// The latest master.
    latest: Option<NodeId>,
    /// The time since which the node has had no master.
    lost_at: Option<Now>,
    outage: Outage,
}

/// The steps that a node has taken since it lost its master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Outage {
    #[default]
    None,
    Announced,
    Disconnected,
    DisconnectedAgain,
}

impl MasterWatch {
    /// Takes the present master and returns the next step. Call it at least at each heartbeat.
    pub fn step(
        &mut self,
        now: Now,
        master: Option<NodeId>,
        has_quorum: bool,
        election_timeout: Duration,
    ) -> Option<MasterChange> {
        if let Some(master) = master {
            let former = self.latest.replace(master);
            self.lost_at = None;
            let was_down = std::mem::take(&mut self.outage) != Outage::None;
            if former != Some(master) {
                return Some(MasterChange::Switched);
            }
            return was_down.then_some(MasterChange::Back);
        }
        // A node that has just started has lost nothing.
        self.latest?;
        let lasted = now.since(*self.lost_at.get_or_insert(now));
        let is_long = lasted >= election_timeout * LEADERLESS_TIMEOUTS;
        let (outage, change) = match self.outage {
            // By now the majority has elected its leader, so a client that asks there finds it.
            Outage::None if lasted >= election_timeout => (Outage::Announced, MasterChange::Down),
            // Disconnect once more, for clients that a slow node has still sent here. Then stop:
            // admin tools on the same hosts must be able to inspect this node.
            Outage::Announced | Outage::Disconnected if is_long => {
                (Outage::DisconnectedAgain, MasterChange::Disconnect)
            }
            Outage::Announced if !has_quorum => (Outage::Disconnected, MasterChange::Disconnect),
            _ => return None,
        };
        self.outage = outage;
        Some(change)
    }

    /// True if a step with this master would change nothing.
    pub fn is_settled_on(&self, master: Option<NodeId>) -> bool {
        master == self.latest && self.lost_at.is_none()
    }

    /// True from the first master until the last [`MasterChange::Disconnect`] of an outage. Later
    /// clients have chosen this node themselves, and get its errors.
    pub fn may_disconnect(&self) -> bool {
        self.latest.is_some() && self.outage != Outage::DisconnectedAgain
    }
}

/// The ports on which a member is a Sentinel. By default that is its main port alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SentinelPorts {
    /// The member's `--sentinel-port`, as clients reach it.
    pub second: Option<u16>,
    /// True with `--sentinel-on-main-port no`.
    pub is_main_off: bool,
}

impl SentinelPorts {
    /// The port that SENTINEL SENTINELS names for this member, whose main port is `main`.
    pub fn for_client(self, main: u16, is_at_sentinel_port: bool) -> Option<u16> {
        // A client of `--sentinel-port` never gets a main port: StackExchange.Redis stops using
        // Sentinel once one of its sentinels has another mode.
        if is_at_sentinel_port || self.is_main_off { self.second } else { Some(main) }
    }

    /// The text that the member sends to its peers.
    pub fn note(self) -> String {
        let main = if self.is_main_off { "off" } else { "on" };
        format!("ports {main} {}", self.second.unwrap_or(0))
    }

    /// Reads a [note](Self::note). A later release may add words.
    pub fn from_note(note: &str) -> Option<SentinelPorts> {
        let mut words = note.strip_prefix("ports ")?.split(' ');
        let is_main_off = words.next()? == "off";
        let second: u16 = words.next()?.parse().ok()?;
        Some(SentinelPorts { second: (second != 0).then_some(second), is_main_off })
    }
}

/// The hosts that have asked a node of this group for its master or replicas.
#[derive(Debug, Default)]
pub struct SentinelHosts {
    /// The time of the latest note about each host, and the term if this node has sent it.
    hosts: BTreeMap<IpAddr, (Now, Option<Term>)>,
}

impl SentinelHosts {
    /// Records that a host has asked this node. True if the peers must be told.
    pub fn asked(&mut self, host: IpAddr, now: Now, term: Term) -> bool {
        // The leader of a new term may have restarted, and have forgotten the host.
        let is_told = |(at, told): &(Now, _)| *told == Some(term) && now.since(*at) < REPEAT_AFTER;
        let must_tell = !self.hosts.get(&host.to_canonical()).is_some_and(is_told);
        if must_tell {
            self.insert(host, now, Some(term));
        }
        must_tell
    }

    /// Records a peer's note about a host.
    pub fn heard(&mut self, host: IpAddr, now: Now) {
        self.insert(host, now, None);
    }

    /// True if this host uses Sentinel.
    pub fn contains(&self, host: IpAddr) -> bool {
        self.hosts.contains_key(&host.to_canonical())
    }

    fn insert(&mut self, host: IpAddr, now: Now, term: Option<Term>) {
        self.hosts.insert(host.to_canonical(), (now, term));
        if self.hosts.len() > HOSTS_MAX {
            // Drop the older half at once, so that the search is rare.
            let mut hosts: Vec<_> = std::mem::take(&mut self.hosts).into_iter().collect();
            hosts.sort_unstable_by_key(|(_, (at, _))| *at);
            self.hosts = hosts.into_iter().skip(HOSTS_MAX / 2).collect();
        }
    }
}
