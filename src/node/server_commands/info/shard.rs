//! Clients of Redis Cluster route commands by CLUSTER SLOTS, SHARDS and NODES. This file presents
//! each Raft group to them as a shard with one master and its replicas. Each shard needs a master
//! at all times, so without a leader this file picks the member that will serve best.
//!
//! A *standby* is a member that has all data, but never votes or leads. Among the other members,
//! the live one with the highest id is next to lead.

use std::time::Duration;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Consistency, NodeId};
use nodesync_protocol::{NodeHealth, Reply, Shard, ShardNode, ShardQuery, Topology};
use nodesync_raft::replica::{PeerStatus, RoleName, Status};

use super::groups::{GroupView, groups};
use super::{address, leader};
use crate::state::shared::Shared;

/// Answers a subcommand of CLUSTER that describes the topology.
pub fn answer(shared: &Shared, query: ShardQuery) -> Reply {
    if !shared.config.cluster_enabled {
        return Reply::error("ERR This instance has cluster support disabled");
    }
    let groups = groups(shared);
    // A new group that has not entered its cluster yet has no number. So it knows neither its names
    // nor the owners of the slots.
    let Some(own) = groups.iter().find(|group| group.is_own) else {
        return Reply::error("LOADING this group has not entered its cluster yet");
    };
    let status = shared.core.status();
    let shard = |group: &GroupView| {
        if group.is_own {
            own_shard(shared, &status, group, &groups)
        } else {
            other_shard(group, silent(&status))
        }
    };
    let (cluster, shards) = (shared.config.cluster.clone(), groups.iter().map(shard).collect());
    Topology { cluster, own_group: own.number, own: shared.id, shards }.answer(query)
}

/// The condition of a node that is not heard.
fn silent(status: &Status) -> NodeHealth {
    // Only a majority knows that a silent node has failed. Without one, this node may be cut off.
    if status.quorum { NodeHealth::Fail } else { NodeHealth::Suspected }
}

/// The members of this node's group, sorted by id.
pub fn members(shared: &Shared, status: &Status) -> Vec<ShardNode> {
    let peers = status.peers.iter().map(|peer| peer_node(shared, peer, silent(status)));
    let mut nodes: Vec<ShardNode> = peers.chain([own_node(shared, status)]).collect();
    nodes.sort_by_key(|node| node.id);
    nodes
}

/// This node's group as a shard.
fn own_shard(shared: &Shared, status: &Status, group: &GroupView, groups: &[GroupView]) -> Shard {
    let nodes = members(shared, status);
    let master = master(shared, status, &nodes, groups);
    // The terms of different groups cannot be compared, but the epochs of their slots can.
    let epoch = if groups.len() == 1 { status.term } else { group.epoch };
    let is_ok = status.quorum && matches!(group.state, "serving" | "leaderless" | "removed");
    Shard { group: group.number, slots: group.slots.clone(), master, epoch, is_ok, nodes }
}

/// The member of this node's group to which clients should send their writes.
fn master(shared: &Shared, status: &Status, nodes: &[ShardNode], groups: &[GroupView]) -> NodeId {
    let serves = |id: &NodeId| {
        nodes.iter().any(|node| node.id == *id && node.condition == NodeHealth::Online)
    };
    // A node that hears a serving group is not cut off, so its silent peers are probably dead.
    // node-redis connects to every master first, so a dead master would keep it from the serving
    // group too.
    let hears_serving_group = groups.iter().any(|group| !group.is_own && group.state == "serving");
    // With a majority, this node holds requests during an election for the next leader. Under
    // eventual consistency, writes need no majority. In each case this node is a better master than
    // the last leader, which is gone.
    if status.quorum || shared.config.consistency == Consistency::Eventual || hears_serving_group {
        // A standby names a voter instead. Otherwise clients would stay with the standby, which may
        // be far away.
        let next = nodes.iter().rfind(|node| node.should_lead && serves(&node.id));
        let next = next.filter(|_| status.role == RoleName::Standby).map(|node| node.id);
        return leader(shared).filter(serves).or(next).unwrap_or(shared.id);
    }
    // This node would answer CLUSTERDOWN. If there is a majority elsewhere, the peers that this
    // node hears are hardly a part of it. So prefer the silent voter with the highest id, which
    // would lead.
    let leader = status.leader.filter(serves);
    let rank = |peer: &&PeerStatus| {
        (leader == Some(peer.id), !peer.is_standby, !peer.alive, peer.should_lead(), peer.id)
    };
    status.peers.iter().max_by_key(rank).map_or(shared.id, |peer| peer.id)
}

/// Another group as a shard, by its latest description. `silent` is the condition of a node that is
/// not heard.
fn other_shard(group: &GroupView, silent: NodeHealth) -> Shard {
    let is_alive = |id: &NodeId| group.state != "silent" && !group.away.contains(id);
    let should_lead = |id: &NodeId| !group.roster.standbys.contains(id);
    let silence_ms = |silence: Duration| u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
    let heard_ms = group.silence.map_or(0, |silence| now_ms().saturating_sub(silence_ms(silence)));
    let node = |(id, address): &(NodeId, String)| {
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        let (host, port) = (host.trim_matches(['[', ']']).into(), port.parse().unwrap_or(0));
        let condition = if is_alive(id) { NodeHealth::Online } else { silent };
        // A description has one index for the whole group.
        ShardNode {
            id: *id,
            host,
            port,
            condition,
            offset: group.applied,
            heard_ms,
            zone: group.roster.zones.get(id).cloned(),
            should_lead: should_lead(id),
        }
    };
    // Each slot range needs a master. Without a leader, name the live member with the highest id,
    // which will lead next.
    let rank = |id: &NodeId| (is_alive(id), group.leader == Some(*id), should_lead(id), *id);
    let master = group.members.iter().map(|(id, _)| *id).max_by_key(rank);
    Shard {
        group: group.number,
        slots: group.slots.clone(),
        master: master.unwrap_or(NodeId(0)),
        epoch: group.epoch,
        is_ok: group.state == "serving",
        nodes: group.members.iter().map(node).collect(),
    }
}

fn own_node(shared: &Shared, status: &Status) -> ShardNode {
    let (host, port) = address(shared, shared.id);
    let is_loading =
        status.role == RoleName::Joining || status.is_outgrown || shared.core.awaited().is_some();
    let condition = if is_loading { NodeHealth::Loading } else { NodeHealth::Online };
    ShardNode {
        id: shared.id,
        host,
        port,
        condition,
        offset: status.last,
        heard_ms: now_ms(),
        zone: shared.zone_of(shared.id),
        should_lead: status.role != RoleName::Standby && !status.is_in_maintenance,
    }
}

fn peer_node(shared: &Shared, peer: &PeerStatus, silent: NodeHealth) -> ShardNode {
    let (host, port) = address(shared, peer.id);
    // Clients must not read from a standby whose data get older and older: an outgrown one takes no
    // more entries, for lack of memory.
    let condition = match (peer.alive, peer.voter && !peer.is_outgrown) {
        (false, _) => silent,
        (true, false) => NodeHealth::Loading,
        (true, true) => NodeHealth::Online,
    };
    let silence_ms = u64::try_from(shared.silence(peer.id).as_millis()).unwrap_or(u64::MAX);
    let heard_ms = now_ms().saturating_sub(silence_ms);
    ShardNode {
        id: peer.id,
        host,
        port,
        condition,
        offset: peer.last.unwrap_or(0),
        heard_ms,
        zone: shared.zone_of(peer.id),
        should_lead: !peer.is_standby && !peer.is_in_maintenance,
    }
}

fn now_ms() -> u64 {
    wall_micros() / 1000
}
