//! Parses a node's reply to INFO, the only input of the health rules.
//!
//! The node may run an older release, so every accessor tolerates a missing field.

use std::collections::BTreeMap;

use nodesync_base::types::MemberRole;
use nodesync_base::types::groups::SlotSet;

use super::group_report::{GroupReport, slots};

/// The sections of INFO from which the conditions follow.
pub const SECTIONS: [&str; 9] = [
    "server",
    "clients",
    "memory",
    "persistence",
    "replication",
    "raft",
    "eventual",
    "groups",
    "tiering",
];

/// The fields of one node's INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    fields: BTreeMap<String, String>,
    /// The other members.
    pub peers: Vec<PeerReport>,
    /// All groups of the cluster, ascending.
    pub groups: Vec<GroupReport>,
}

/// What a node's INFO says about one of its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerReport {
    /// The peer's id.
    pub id: u32,
    /// The peer's address.
    pub address: String,
    /// True if the node hears the peer.
    pub is_alive: bool,
    /// True if the peer may vote.
    pub is_voter: bool,
    /// True if the peer is a standby: it has all data, but no vote.
    pub is_standby: bool,
    /// True while an operator keeps the peer from leading.
    pub is_in_maintenance: bool,
    /// The peer's availability zone.
    pub zone: Option<String>,
    /// The last index of the peer's durable log.
    pub matched: u64,
    /// The time since the node last heard the peer, in milliseconds.
    pub heard_ms: u64,
    /// The peer's own round trip to a majority, once it has measured that.
    pub quorum_round_trip_micros: Option<u64>,
    /// How long the peer must stay healthy before it may lead, because it has lost the leadership
    /// repeatedly.
    pub takeover_penalty_ms: u64,
    /// True if the peer's disk has no space for the log.
    pub has_full_disk: bool,
    /// True if the peer has no memory for more data.
    pub has_full_memory: bool,
    /// True if the peer's indexes are known to answer queries.
    pub serves_queries: bool,
}

impl Report {
    /// Reads the lines of INFO.
    pub fn parse(text: &str) -> Report {
        let mut report = Report::default();
        for (name, value) in text.lines().filter_map(|line| line.split_once(':')) {
            let number_after = |prefix| name.strip_prefix(prefix)?.parse().ok();
            if let Some(id) = number_after("raft_node") {
                report.peers.extend(PeerReport::parse(id, value));
            } else if let Some(number) = number_after("group") {
                report.groups.push(GroupReport::new(number, &parts(value).collect()));
            } else {
                report.fields.insert(name.into(), value.into());
            }
        }
        report
    }

    /// A field as text; a dash if the node does not have it.
    pub fn text(&self, name: &str) -> &str {
        self.fields.get(name).map_or("-", String::as_str)
    }

    /// True if the node has this field, with this value.
    pub fn is(&self, name: &str, value: &str) -> bool {
        self.text(name) == value
    }

    /// The other members that the node hears.
    pub fn live_peers(&self) -> impl Iterator<Item = &PeerReport> {
        self.peers.iter().filter(|peer| peer.is_alive)
    }

    /// The slots that the restored backup of the node's group lacked.
    pub fn restored_empty(&self) -> SlotSet {
        slots(self.text("slots_restored_empty_ranges"))
    }

    /// A field as a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }

    /// The parts of a field such as `calls=7,usec=90`, as numbers.
    pub fn parts(&self, name: &str) -> BTreeMap<&str, u64> {
        let parts = parts(self.text(name));
        parts.filter_map(|(name, value)| Some((name, value.parse().ok()?))).collect()
    }

    /// The names of all fields that begin with `prefix`.
    pub fn names<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.fields.keys().map(String::as_str).filter(move |name| name.starts_with(prefix))
    }

    /// True if the node is a standby that has caught up.
    pub fn is_standby(&self) -> bool {
        self.is("raft_role", "standby")
    }

    /// A member's role in this node's log, as MEMBER LIST shows it. `None` if the log lacks that
    /// member, or if the node runs an older release.
    pub fn role_of(&self, id: u32) -> Option<MemberRole> {
        use MemberRole::{Draining, Learner, Standby, Voter};
        let (_, name) = parts(self.text("raft_members")).find(|(it, _)| it.parse() == Ok(id))?;
        [Learner, Voter, Draining, Standby].into_iter().find(|role| role.as_str() == name)
    }

    /// True if the node's log lists the node itself as a learner.
    pub fn is_learner(&self) -> bool {
        self.id().and_then(|id| self.role_of(id)) == Some(MemberRole::Learner)
    }

    /// True if the node serves clients without a password, while other nodes demand one.
    pub fn is_password_missing(&self) -> bool {
        self.is("password_missing", "yes")
    }

    /// Records that a tool has found this state. A node cannot see it if it runs an older release,
    /// or if only other groups have the password.
    #[doc(hidden)] // For the program and its tools.
    pub fn note_missing_password(&mut self) {
        self.fields.insert("password_missing".into(), "yes".into());
    }

    /// True if the node has never been a member of a founded cluster.
    pub fn is_new(&self) -> bool {
        self.is("cluster_id", "none") && self.is("raft_role", "joining")
    }

    /// A `nodesync` command line for a remedy, in backticks. Its `--node` is a member of this
    /// node's group.
    pub fn command(&self, words: &str) -> String {
        // A live peer's address is current. In a copied cluster, the address in the log may be the
        // original's.
        let address = self.live_peers().next().map_or("NODE", |peer| &peer.address);
        format!("`nodesync {words} --node {address}`")
    }

    /// The node's availability zone.
    pub fn zone(&self) -> Option<String> {
        self.fields.get("availability_zone").filter(|zone| !zone.is_empty()).cloned()
    }

    /// The id that all groups of the node's cluster share. `None` for an older release, and while
    /// the node does not know its cluster.
    pub fn groups_cluster_id(&self) -> Option<&str> {
        self.fields.get("groups_cluster_id").map(String::as_str).filter(|id| *id != "none")
    }

    /// The group whose addresses keep the node's new group from entering the cluster. Only the new
    /// group's leader reports it.
    pub fn predecessor(&self) -> Option<u64> {
        self.number("group_predecessor").filter(|group| *group > 0)
    }

    /// The node's own id.
    pub fn id(&self) -> Option<u32> {
        self.text("node_id").parse().ok()
    }

    /// The number of the node's group. A node that reports none is in the first group.
    pub fn group(&self) -> u32 {
        self.text("group_id").parse().unwrap_or(1)
    }
}

impl PeerReport {
    fn parse(id: u32, value: &str) -> Option<PeerReport> {
        let fields: BTreeMap<&str, &str> = parts(value).collect();
        let number = |name| fields.get(name).and_then(|value| value.parse().ok()).unwrap_or(0);
        let is = |name| fields.get(name) == Some(&"yes");
        Some(PeerReport {
            id,
            address: fields.get("addr")?.to_string(),
            is_alive: is("alive"),
            is_voter: is("voter"),
            is_standby: is("standby"),
            is_in_maintenance: is("maintenance"),
            zone: fields.get("zone").map(ToString::to_string),
            matched: number("match"),
            heard_ms: number("heard_ms"),
            quorum_round_trip_micros: Some(number("quorum_rtt_usec")).filter(|micros| *micros > 0),
            takeover_penalty_ms: number("takeover_penalty_ms"),
            has_full_disk: is("disk_full"),
            has_full_memory: is("memory_full"),
            serves_queries: is("serves_queries"),
        })
    }
}

/// The parts of a field such as `calls=7,usec=90`.
pub(super) fn parts(value: &str) -> impl Iterator<Item = (&str, &str)> {
    value.split(',').filter_map(|part| part.split_once('='))
}
