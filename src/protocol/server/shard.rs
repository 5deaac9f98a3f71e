//! The replies of CLUSTER, which present NodeSync as a Redis Cluster with one shard per Raft group.
//!
//! Every node takes every command, so no client needs slots. But clients of Redis Cluster use these
//! commands to find the nodes. They send writes to the master of a slot, and may spread reads over
//! its replicas. A group's leader is the master of the group's slots.

use std::fmt::Write;

use nodesync_base::types::groups::{SLOTS, SlotRange, SlotSet};
use nodesync_base::types::{GroupId, NodeId, Rejected};
use nodesync_commands::table::Reply;
use sha2::{Digest, Sha256};

/// A subcommand of CLUSTER that describes the shards, or a MOVED redirection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardQuery {
    /// CLUSTER INFO.
    Info,
    /// CLUSTER NODES.
    Nodes,
    /// CLUSTER SLOTS.
    Slots,
    /// CLUSTER SHARDS.
    Shards,
    /// CLUSTER MYID.
    OwnName,
    /// CLUSTER MYSHARDID.
    ShardName,
    /// The error that sends a client to the master of this slot.
    Moved(u16),
}

/// The health of a node, as in CLUSTER SHARDS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeHealth {
    /// The node serves clients.
    Online,
    /// The node is catching up.
    Loading,
    /// The node does not answer.
    Fail,
    /// The answering node has no majority, and does not hear this node. Either of the two may be at
    /// fault, so clients should still try this node (Redis Cluster: PFAIL).
    Suspected,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardNode {
    /// The member.
    pub id: NodeId,
    /// The host that clients connect to, without brackets.
    pub host: String,
    /// The port that clients connect to.
    pub port: u16,
    /// The member's health.
    pub condition: NodeHealth,
    /// The last index of the member's log.
    pub offset: u64,
    /// When the answering node last heard from the member, in milliseconds since 1970.
    pub heard_ms: u64,
    /// The member's availability zone.
    pub zone: Option<String>,
    /// False if the member is known to be a standby, which never votes or leads, or in maintenance.
    pub should_lead: bool,
}

impl ShardNode {
    /// Valkey's field in CLUSTER SLOTS and CLUSTER SHARDS, which only a node with a zone has.
    fn zone_field(&self) -> Option<(&'static str, Reply)> {
        Some(("availability-zone", Reply::text(self.zone.clone()?)))
    }
}

/// A Raft group, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The group's id.
    pub group: GroupId,
    /// The hash slots that the group owns.
    pub slots: SlotSet,
    /// The node that clients send their writes to.
    pub master: NodeId,
    /// The term in a cluster of one group, else the latest epoch of the group's slots.
    pub epoch: u64,
    /// True if the group serves strongly consistent commands.
    pub is_ok: bool,
    /// All members by id.
    pub nodes: Vec<ShardNode>,
}

/// The cluster, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    /// The cluster's name.
    pub cluster: String,
    /// The group of the node that answers.
    pub own_group: GroupId,
    /// The node that answers.
    pub own: NodeId,
    /// All groups, ascending.
    pub shards: Vec<Shard>,
}

impl Topology {
    /// The reply to a subcommand of CLUSTER.
    pub fn answer(&self, query: ShardQuery) -> Reply {
        let shards = self.shards.iter();
        match query {
            ShardQuery::Info => Reply::Verbatim(self.info()),
            ShardQuery::Nodes => {
                let nodes =
                    shards.flat_map(|shard| shard.nodes.iter().map(move |node| (shard, node)));
                Reply::Verbatim(nodes.map(|(shard, node)| self.line(shard, node)).collect())
            }
            ShardQuery::Slots => self.slots(),
            ShardQuery::Moved(slot) => self.moved(slot),
            ShardQuery::Shards => Reply::Array(shards.map(|shard| self.describe(shard)).collect()),
            ShardQuery::OwnName => Reply::text(self.name(self.own_group, Some(self.own))),
            ShardQuery::ShardName => Reply::text(self.name(self.own_group, None)),
        }
    }

    fn name(&self, group: GroupId, node: Option<NodeId>) -> String {
        node_name(&self.cluster, group, node)
    }

    fn moved(&self, slot: u16) -> Reply {
        let shard = self.shards.iter().find(|shard| shard.slots.get(slot));
        match shard.and_then(|shard| shard.nodes.iter().find(|node| node.id == shard.master)) {
            Some(ShardNode { host, port, .. }) => {
                Reply::error(format!("MOVED {slot} {host}:{port}"))
            }
            None => Reply::Unserved(Rejected::NoOwner.into()),
        }
    }

    fn info(&self) -> String {
        let shards = self.shards.iter();
        let own = shards.clone().find(|shard| shard.group == self.own_group);
        // As in Redis with `cluster-require-full-coverage no`: another group's failure costs only
        // its slots. Some clients refuse all commands if the state is `fail`.
        let state = if own.is_some_and(|own| own.is_ok) { "ok" } else { "fail" };
        let has_failed = |shard: &&Shard| !shard.is_ok && self.shards.len() > 1;
        let failed: usize = shards.clone().filter(has_failed).map(|it| it.slots.len()).sum();
        let fields: [(&str, &dyn std::fmt::Display); 12] = [
            ("cluster_state", &state),
            ("cluster_slots_assigned", &SLOTS),
            ("cluster_slots_ok", &(usize::from(SLOTS) - failed)),
            ("cluster_slots_pfail", &0),
            ("cluster_slots_fail", &failed),
            ("cluster_known_nodes", &shards.clone().map(|it| it.nodes.len()).sum::<usize>()),
            ("cluster_size", &shards.clone().filter(|it| !it.slots.is_empty()).count()),
            ("cluster_current_epoch", &shards.map(|it| it.epoch).max().unwrap_or(0)),
            ("cluster_my_epoch", &own.map_or(0, |own| own.epoch)),
            // NodeSync has no cluster bus.
            ("cluster_stats_messages_sent", &0),
            ("cluster_stats_messages_received", &0),
            ("total_cluster_links_buffer_limit_exceeded", &0),
        ];
        fields.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect()
    }

    /// The line of CLUSTER NODES: name, address with the port for peers, flags, master, times of
    /// ping and pong, epoch, link and slots.
    fn line(&self, shard: &Shard, node: &ShardNode) -> String {
        let ShardNode { id, host, port, condition, heard_ms, .. } = node;
        let (name, epoch) = (self.name(shard.group, Some(*id)), shard.epoch);
        let mut flags = String::new();
        if (shard.group, *id) == (self.own_group, self.own) {
            flags.push_str("myself,");
        }
        let is_master = *id == shard.master;
        flags.push_str(if is_master { "master" } else { "slave" });
        let (mut ping_ms, mut link) = (0, "connected");
        if matches!(condition, NodeHealth::Fail | NodeHealth::Suspected) {
            flags.push_str(if *condition == NodeHealth::Fail { ",fail" } else { ",fail?" });
            (ping_ms, link) = (*heard_ms, "disconnected");
        }
        let master =
            if is_master { "-".into() } else { self.name(shard.group, Some(shard.master)) };
        let mut line = format!(
            "{name} {host}:{port}@{port} {flags} {master} {ping_ms} {heard_ms} {epoch} {link}"
        );
        if is_master {
            shard.slots.ranges().for_each(|range| _ = write!(line, " {range}"));
        }
        line + "\n"
    }

    /// The ranges of slots, ascending, each with the nodes that serve it.
    fn slots(&self) -> Reply {
        let shards = self.shards.iter();
        let ranges = shards.flat_map(|shard| shard.slots.ranges().map(move |range| (range, shard)));
        let mut ranges: Vec<(SlotRange, &Shard)> = ranges.collect();
        ranges.sort_by_key(|(range, _)| range.first);
        let entry = |(range, shard)| {
            Reply::Array(ends(range).into_iter().chain(self.servers(shard)).collect())
        };
        Reply::Array(ranges.into_iter().map(entry).collect())
    }

    /// A shard's nodes in CLUSTER SLOTS: the master, then the replicas that may serve.
    fn servers(&self, shard: &Shard) -> Vec<Reply> {
        let (masters, replicas): (Vec<_>, Vec<_>) =
            shard.nodes.iter().partition(|node| node.id == shard.master);
        // Clients replace their list of nodes with this reply. Without the suspected nodes, a
        // client that has asked a node in a minority would never find the majority.
        let may_serve = |node: &&ShardNode| {
            matches!(node.condition, NodeHealth::Online | NodeHealth::Suspected)
        };
        let replicas = replicas.into_iter().filter(may_serve);
        let nodes = masters.into_iter().chain(replicas).map(|node| {
            Reply::Array(vec![
                Reply::text(node.host.clone()),
                Reply::Integer(node.port.into()),
                Reply::text(self.name(shard.group, Some(node.id))),
                Reply::fields(node.zone_field()),
            ])
        });
        nodes.collect()
    }

    /// A shard's entry in CLUSTER SHARDS.
    fn describe(&self, shard: &Shard) -> Reply {
        let nodes = shard.nodes.iter().map(|node| {
            let role = if node.id == shard.master { "master" } else { "replica" };
            let health = match node.condition {
                NodeHealth::Online | NodeHealth::Suspected => "online",
                NodeHealth::Loading => "loading",
                NodeHealth::Fail => "fail",
            };
            let offset = i64::try_from(node.offset).unwrap_or(i64::MAX);
            let fields = [
                ("id", Reply::text(self.name(shard.group, Some(node.id)))),
                ("port", Reply::Integer(node.port.into())),
                ("ip", Reply::text(node.host.clone())),
                ("endpoint", Reply::text(node.host.clone())),
                ("role", Reply::text(role)),
                ("replication-offset", Reply::Integer(offset)),
                ("health", Reply::text(health)),
            ];
            Reply::fields(fields.into_iter().chain(node.zone_field()))
        });
        Reply::fields([
            ("slots", Reply::Array(shard.slots.ranges().flat_map(ends).collect())),
            ("nodes", Reply::Array(nodes.collect())),
        ])
    }
}

/// The Redis Cluster id of a node, or of the shard if `node` is `None`: 40 hexadecimal digits.
///
/// The id is a hash of the cluster's name, the group and the node's id. So all nodes agree on it,
/// also after a restart.
pub(super) fn node_name(cluster: &str, group: GroupId, node: Option<NodeId>) -> String {
    let node = node.map_or("shard".into(), |node| node.to_string());
    // The first group keeps the names that clients knew before a second group came.
    let group = if group == GroupId::FIRST { String::new() } else { format!("/{group}") };
    let digest = Sha256::digest(format!("{node}{group} {cluster}"));
    digest[..20].iter().fold(String::new(), |name, byte| name + &format!("{byte:02x}"))
}

/// The first and the last slot of a range.
fn ends(range: SlotRange) -> [Reply; 2] {
    [range.first, range.last].map(|slot| Reply::Integer(slot.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(conditions: [NodeHealth; 3]) -> Topology {
        let node = |(at, condition): (u16, NodeHealth)| ShardNode {
            id: NodeId(5000 + u32::from(at)),
            host: "h".into(),
            port: 7000 + at,
            condition,
            offset: 9,
            heard_ms: 1234,
            zone: None,
            should_lead: true,
        };
        let shards = vec![Shard {
            group: GroupId::FIRST,
            slots: SlotSet::of(SlotRange::ALL),
            master: NodeId(5001),
            epoch: 4,
            is_ok: true,
            nodes: (0..).zip(conditions).map(node).collect(),
        }];
        Topology { cluster: "c".into(), own_group: GroupId::FIRST, own: NodeId(5000), shards }
    }

    #[test]
    fn nodes_have_lines_like_those_of_redis() {
        let shard = shard([NodeHealth::Online, NodeHealth::Online, NodeHealth::Fail]);
        let names = [5000, 5001, 5002].map(|id| shard.name(GroupId::FIRST, Some(NodeId(id))));
        let whole = shard.name(GroupId::FIRST, None);
        assert!(names.iter().all(|name| name.len() == 40 && *name != whole));
        let [own, master, dead] = names;
        let expected = format!(
            "{own} h:7000@7000 myself,slave {master} 0 1234 4 connected\n\
             {master} h:7001@7001 master - 0 1234 4 connected 0-16383\n\
             {dead} h:7002@7002 slave,fail {master} 1234 1234 4 disconnected\n"
        );
        assert_eq!(shard.answer(ShardQuery::Nodes), Reply::Verbatim(expected));
        assert_eq!(shard.answer(ShardQuery::OwnName), Reply::text(own));
    }

    #[test]
    fn groups_with_equal_ids_have_their_own_names_and_slots() {
        let one = shard([NodeHealth::Online; 3]);
        let mut two = one.clone();
        let slots = SlotSet::of(SlotRange { first: 7, last: 7 });
        two.shards[0].slots = two.shards[0].slots.without(&slots);
        two.shards.push(Shard { group: GroupId(2), slots, is_ok: false, ..one.shards[0].clone() });
        assert_eq!(two.answer(ShardQuery::OwnName), one.answer(ShardQuery::OwnName));

        let Reply::Verbatim(text) = two.answer(ShardQuery::Nodes) else { panic!("a text") };
        let lines: Vec<&str> = text.lines().collect();
        let names: std::collections::BTreeSet<_> = lines.iter().map(|line| &line[..40]).collect();
        assert_eq!((names.len(), text.matches("myself").count()), (6, 1), "{text}");
        assert!(lines[1].ends_with(" 0-6 8-16383") && lines[4].ends_with(" 7"), "{text}");

        let Reply::Array(ranges) = two.answer(ShardQuery::Slots) else { panic!("a list") };
        let first = |range: &Reply| match range {
            Reply::Array(fields) => fields[0].clone(),
            _ => panic!("a range is a list"),
        };
        assert_eq!(ranges.iter().map(first).collect::<Vec<_>>(), [0, 7, 8].map(Reply::Integer));
        for field in ["state:ok", "slots_ok:16383", "slots_fail:1", "known_nodes:6", "size:2"] {
            assert!(two.info().contains(&format!("cluster_{field}\r\n")), "{field}");
        }
    }

    #[test]
    fn slots_begin_with_the_master_and_leave_out_who_does_not_serve() {
        let ports = |conditions| {
            let Reply::Array(ranges) = shard(conditions).answer(ShardQuery::Slots) else {
                panic!("a list");
            };
            let [Reply::Array(range)] = &ranges[..] else { panic!("one range") };
            assert_eq!(range[..2], [Reply::Integer(0), Reply::Integer(16383)]);
            let port = |node: &Reply| match node {
                Reply::Array(fields) => fields[1].clone(),
                _ => panic!("a node is a list"),
            };
            range[2..].iter().map(port).collect::<Vec<_>>()
        };
        let all = [7001, 7000, 7002].map(Reply::Integer);
        assert_eq!(ports([NodeHealth::Online; 3]), all);
        assert_eq!(ports([NodeHealth::Online, NodeHealth::Suspected, NodeHealth::Suspected]), all);
        let some = [NodeHealth::Online, NodeHealth::Online, NodeHealth::Loading];
        assert_eq!(ports(some), all[..2]);
    }
}
