//! Clients of Redis Sentinel ask a Sentinel for the master, and listen for its failover events.
//! Each node plays that Sentinel, with the Raft leader as the master. This file answers SENTINEL,
//! and publishes the events to this node's subscribers. If the node has no leader, it disconnects
//! the clients that use Sentinel, so that they ask again.

use std::net::{IpAddr, SocketAddr};

use nodesync_base::types::{Consistency, GroupId, SentinelChannel};
use nodesync_protocol::{Profile, Protocol, Reply, SentinelQuery, SentinelView, ShardNode};
use nodesync_raft::replica::Status;
use nodesync_service::MasterChange;

use super::info::sentinel_info;
use super::info::shard::members;
use crate::clients::registry::ConnectedClient;
use crate::state::pubsub;
use crate::state::shared::Shared;

/// Answers a subcommand of SENTINEL.
pub fn answer(shared: &Shared, client: &ConnectedClient, query: SentinelQuery) -> Reply {
    // Announce first, so that a master which a client was told is never replaced without an event,
    // however briefly it has led.
    let status = announce_master(shared);
    if query.chooses_node() {
        pubsub::note_sentinel_host(shared, client.address.ip(), status.term);
    }
    client_view(shared, client, &status).answer(query)
}

/// INFO at `--sentinel-port`.
pub fn info(shared: &Shared, client: &ConnectedClient, wanted: &[String]) -> Reply {
    let status = announce_master(shared);
    let former = shared.pubsub.announced.lock().master.clone();
    let master = client_view(shared, client, &status).summary(former.as_ref());
    Reply::Verbatim(sentinel_info(shared, &status, wanted, &master))
}

/// This node's Raft group as this client may see it, with the addresses that it can use.
fn client_view<'a>(
    shared: &'a Shared,
    client: &ConnectedClient,
    status: &Status,
) -> SentinelView<'a> {
    let (mut view, (_, profile)) = (view(shared, status), client.latest());
    view.shows_details = profile.is_authenticated;
    for node in view.nodes.iter().filter(|node| node.id != shared.id) {
        let ports = shared.contacts.sentinel_ports(node.id);
        if let Some(port) = ports.for_client(node.port, profile.is_at_sentinel_port) {
            view.sentinels.push(ShardNode { port, ..node.clone() });
        }
    }
    // A single node without `--advertise` knows only its `--bind`, which may be 0.0.0.0.
    let is_unspecified = |host: &str| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    if let Some(own) = view.nodes.iter_mut().find(|node| node.id == shared.id)
        && is_unspecified(&own.host)
        && let Ok(local) = client.local_address().parse::<SocketAddr>()
    {
        own.host = local.ip().to_canonical().to_string();
    }
    view
}

fn view<'a>(shared: &'a Shared, status: &Status) -> SentinelView<'a> {
    SentinelView {
        master_name: &shared.server_info.sentinel.master_name,
        cluster: &shared.config.cluster,
        group: shared.store.layout().map_or(GroupId::FIRST, |layout| layout.own),
        own: shared.id,
        master: status.live_leader,
        term: status.term,
        nodes: members(shared, status),
        sentinels: Vec::new(),
        quorum: status.holders_min + 1,
        has_quorum: status.quorum,
        down_after: shared.config.election_timeout,
        has_replicas: shared.config.cluster_enabled,
        shows_details: true,
    }
}

/// Announces a change of the master, if there is one. It is called periodically, and nearly always
/// finds none.
pub fn watch_master(shared: &Shared) {
    let master = shared.core.live_leader();
    let is_settled = shared.pubsub.announced.lock().watch.is_settled_on(master);
    if !is_settled {
        announce_master(shared);
    }
}

/// Acts on a change of the master, if there is one. Returns the status on which it has decided.
fn announce_master(shared: &Shared) -> Status {
    let mut announced = shared.pubsub.announced.lock();
    // Read the status under the lock, so that events keep their order.
    let (status, now) = (shared.core.status(), shared.clock.now());
    let (master, timeout) = (status.live_leader, status.timeouts.election);
    match announced.watch.step(now, master, status.quorum, timeout) {
        None => {}
        Some(MasterChange::Disconnect) => disconnect(shared),
        Some(change) => {
            let view = view(shared, &status);
            let events = announced.master.iter().flat_map(|former| match change {
                MasterChange::Down => vec![view.master_event(SentinelChannel::Down, former)],
                MasterChange::Back => vec![view.master_event(SentinelChannel::Back, former)],
                _ => view.switch_events(former),
            });
            events.for_each(|event| pubsub::announce(shared, &event));
            if let Some(master) = view.master_node() {
                announced.master = Some(master.clone());
            }
        }
    }
    status
}

/// True if a client whose request has found no majority must lose its connection, instead of
/// getting the error.
pub fn must_rediscover(shared: &Shared, client: &ConnectedClient, profile: &Profile) -> bool {
    // Check this node's own majority: the refusal may also come from another Raft group.
    needs_master(shared, client, profile)
        && !shared.core.status().quorum
        && shared.pubsub.announced.lock().watch.may_disconnect()
}

/// True if a client may use Sentinel, and cannot work at a node without a master.
fn needs_master(shared: &Shared, client: &ConnectedClient, profile: &Profile) -> bool {
    // Eventual consistency needs no majority, and no client of Sentinel speaks the line protocol.
    let is_spared =
        profile.consistency == Consistency::Eventual || profile.protocol == Protocol::Line;
    !is_spared && shared.pubsub.sentinel_hosts.lock().contains(client.address.ip())
}

/// Closes the connections of the hosts that use Sentinel, so that they ask for the master again.
fn disconnect(shared: &Shared) {
    let mut clients = shared.clients.list();
    clients.retain(|client| needs_master(shared, client, &client.latest().1));
    clients.iter().for_each(|client| client.evict());
    if !clients.is_empty() {
        let count = clients.len();
        shared.log_limiter.warn(&format!(
            "Closed {count} connections of hosts that use Sentinel: this node has no leader"
        ));
    }
}
