//! Lets clients of Redis Sentinel find the Raft leader. Each node answers SENTINEL, and publishes
//! Sentinel's events, as if it were a Sentinel that watches its own Raft group.
//!
//! The leader is the master, the other members are its replicas, and all members are the
//! sentinels. `service/discovery/sentinel.rs` decides when a node names a master.

use std::time::Duration;

use nodesync_base::types::{GroupId, NodeId, Publication, SentinelChannel, join_host_port};
use nodesync_commands::table::Reply;

use crate::server::shard::{NodeHealth, ShardNode, node_name};

/// The settings of a node as a sentinel.
#[derive(Clone, Debug)]
pub struct SentinelSettings {
    /// The name by which clients ask for the master.
    pub master_name: String,
    /// True if clients may find the master without authentication.
    pub has_open_discovery: bool,
    /// False if only `--sentinel-port` answers SENTINEL.
    pub is_on_main_port: bool,
}

impl Default for SentinelSettings {
    fn default() -> SentinelSettings {
        SentinelSettings {
            master_name: "mymaster".into(),
            has_open_discovery: false,
            is_on_main_port: true,
        }
    }
}

/// A subcommand of SENTINEL. Its handler has checked the master's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SentinelQuery {
    /// GET-MASTER-ADDR-BY-NAME.
    MasterAddress {
        /// True to answer null instead of an error while there is no master. Clients differ in
        /// which of the two sends them on to the next sentinel.
        prefers_null: bool,
    },
    /// MASTER.
    Master,
    /// MASTERS.
    Masters,
    /// REPLICAS and SLAVES.
    Replicas,
    /// SENTINELS.
    Sentinels,
    /// CKQUORUM.
    CheckQuorum,
    /// MYID.
    MyId,
}

impl SentinelQuery {
    /// True if a client sends this query to choose the node for its commands.
    pub fn chooses_node(self) -> bool {
        matches!(self, Self::MasterAddress { .. } | Self::Master | Self::Masters | Self::Replicas)
    }
}

/// A group, as one of its nodes shows it to clients of Sentinel.
#[derive(Clone, Debug)]
pub struct SentinelView<'a> {
    /// The name by which clients ask for the master.
    pub master_name: &'a str,
    /// The cluster's name.
    pub cluster: &'a str,
    /// The group.
    pub group: GroupId,
    /// The node that answers.
    pub own: NodeId,
    /// The leader, if the node that answers has one and hears a majority.
    pub master: Option<NodeId>,
    /// The Raft term.
    pub term: u64,
    /// All members by id.
    pub nodes: Vec<ShardNode>,
    /// The other members that act as sentinels for this client, each with its Sentinel port.
    pub sentinels: Vec<ShardNode>,
    /// The number of votes that elect a leader.
    pub quorum: usize,
    /// True if a quorum of voters is alive.
    pub has_quorum: bool,
    /// The election timeout.
    pub down_after: Duration,
    /// False if every node calls itself a master in ROLE. Clients would refuse such a node as a
    /// replica.
    pub has_replicas: bool,
    /// False for a client without authentication, which learns no names, terms or log indexes.
    pub shows_details: bool,
}

/// The error that sends a client to the next sentinel, by the Sentinel client specification.
const NO_MASTER: &str = "IDONTKNOW this node knows no leader with a majority: ask another node";

type Fields = Vec<(&'static str, String)>;

impl SentinelView<'_> {
    /// The reply to a subcommand of SENTINEL.
    pub fn answer(&self, query: SentinelQuery) -> Reply {
        match (query, self.master_node()) {
            (SentinelQuery::MyId, _) => Reply::text(self.run_id(self.own)),
            (SentinelQuery::CheckQuorum, _) => self.check_quorum(),
            (SentinelQuery::Sentinels, _) => Reply::Array(
                self.sentinels.iter().map(|node| self.describe_sentinel(node)).collect(),
            ),
            (SentinelQuery::MasterAddress { prefers_null: true }, None) => Reply::NullArray,
            // An error, not a master flagged `s_down`: node-redis would ask this node for ever.
            (_, None) => Reply::error(NO_MASTER),
            (SentinelQuery::MasterAddress { .. }, Some(master)) => {
                let address = [master.host.clone(), master.port.to_string()];
                Reply::Array(address.map(Reply::text).into())
            }
            (SentinelQuery::Master, Some(master)) => self.describe_master(master),
            (SentinelQuery::Masters, Some(master)) => {
                Reply::Array(vec![self.describe_master(master)])
            }
            (SentinelQuery::Replicas, Some(master)) => {
                let replicas = self.replicas().map(|node| self.describe_replica(node, master));
                Reply::Array(replicas.collect())
            }
        }
    }

    /// The field `master0` of INFO. During an outage it names `former`, the latest master.
    pub fn summary(&self, former: Option<&ShardNode>) -> String {
        let status = if self.master_node().is_some() { "ok" } else { "sdown" };
        let master = self.master_node().or(former);
        let replicas =
            self.replicas().filter(|node| master.is_none_or(|master| master.id != node.id));
        format!(
            "name={},status={status},address={},slaves={},sentinels={}",
            self.master_name,
            master.map_or(":0".into(), address),
            replicas.count(),
            self.sentinels.len() + 1
        )
    }

    /// The master, if there is one.
    pub fn master_node(&self) -> Option<&ShardNode> {
        self.nodes.iter().find(|node| Some(node.id) == self.master)
    }

    /// The events for a change from the master `former` to the present one.
    pub fn switch_events(&self, former: &ShardNode) -> Vec<Publication> {
        let Some(master) = self.master_node() else { return Vec::new() };
        let (name, new) = (self.master_name, host_and_port(master));
        let old = host_and_port(former);
        let switch = SentinelChannel::SwitchMaster.message(format!("{name} {old} {new}"));
        // As in Redis, `+slave` follows for each replica. node-redis reacts only to `+slave`,
        // because its pattern for `+switch-master` lacks the plus.
        let replicas = self.nodes.iter().filter(|node| node.id != master.id).map(|node| {
            let text = format!("slave {} {} @ {name} {new}", address(node), host_and_port(node));
            SentinelChannel::Replica.message(text)
        });
        [switch].into_iter().chain(replicas).collect()
    }

    /// The event `+sdown` or `-sdown` for a master.
    pub fn master_event(&self, channel: SentinelChannel, master: &ShardNode) -> Publication {
        channel.message(format!("master {} {}", self.master_name, host_and_port(master)))
    }

    fn replicas(&self) -> impl Iterator<Item = &ShardNode> {
        self.nodes.iter().filter(|node| self.has_replicas && Some(node.id) != self.master)
    }

    fn run_id(&self, node: NodeId) -> String {
        // Redis shows an empty id for an instance that it has not reached.
        if self.shows_details { node_name(self.cluster, self.group, Some(node)) } else { "".into() }
    }

    fn detail(&self, number: u64) -> String {
        if self.shows_details { number } else { 0 }.to_string()
    }

    fn check_quorum(&self) -> Reply {
        let usable = self.nodes.iter().filter(|node| node.condition == NodeHealth::Online).count();
        if self.has_quorum {
            return Reply::Status(format!(
                "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
            ));
        }
        Reply::error(format!(
            "NOQUORUM {usable} usable Sentinels. An election needs {} voters",
            self.quorum
        ))
    }

    /// The fields that every instance has, followed by `own`. Predis reads the first five by
    /// position.
    fn describe(&self, name: String, node: &ShardNode, role: &str, own: Fields) -> Reply {
        let flags = match node.condition {
            NodeHealth::Online => role.to_owned(),
            NodeHealth::Loading => format!("s_down,{role}"),
            NodeHealth::Fail | NodeHealth::Suspected => format!("s_down,{role},disconnected"),
        };
        let common = [
            ("name", name),
            ("ip", node.host.clone()),
            ("port", node.port.to_string()),
            ("runid", self.run_id(node.id)),
            ("flags", flags),
            // Nodes send each other no PING, but Spring Data and others parse these numbers.
            ("link-pending-commands", "0".into()),
            ("link-refcount", "1".into()),
            ("last-ping-sent", "0".into()),
            ("last-ok-ping-reply", "0".into()),
            ("last-ping-reply", "0".into()),
            ("down-after-milliseconds", self.down_after.as_millis().to_string()),
        ];
        Reply::fields(common.into_iter().chain(own).map(|(name, text)| (name, Reply::text(text))))
    }

    fn describe_master(&self, master: &ShardNode) -> Reply {
        let own = vec![
            ("info-refresh", "0".into()),
            ("role-reported", "master".into()),
            ("role-reported-time", "0".into()),
            ("config-epoch", self.detail(self.term)),
            ("num-slaves", self.replicas().count().to_string()),
            ("num-other-sentinels", self.sentinels.len().to_string()),
            ("quorum", self.quorum.to_string()),
            ("failover-timeout", self.down_after.as_millis().to_string()),
            ("parallel-syncs", (self.nodes.len() - 1).to_string()),
        ];
        self.describe(self.master_name.to_owned(), master, "master", own)
    }

    fn describe_replica(&self, node: &ShardNode, master: &ShardNode) -> Reply {
        let link = if node.condition == NodeHealth::Online { "ok" } else { "err" };
        let own = vec![
            ("info-refresh", "0".into()),
            ("role-reported", "slave".into()),
            ("role-reported-time", "0".into()),
            ("master-link-down-time", "0".into()),
            ("master-link-status", link.into()),
            ("master-host", master.host.clone()),
            ("master-port", master.port.to_string()),
            // In Redis, 0 marks a replica that is never promoted.
            ("slave-priority", if node.should_lead { "100" } else { "0" }.into()),
            ("slave-repl-offset", self.detail(node.offset)),
            ("replica-announced", "1".into()),
        ];
        self.describe(address(node), node, "slave", own)
    }

    fn describe_sentinel(&self, node: &ShardNode) -> Reply {
        let own = vec![
            ("last-hello-message", "0".into()),
            ("voted-leader", "?".into()),
            ("voted-leader-epoch", "0".into()),
        ];
        self.describe(address(node), node, "sentinel", own)
    }
}

/// `HOST PORT`, as events name an instance.
fn host_and_port(node: &ShardNode) -> String {
    format!("{} {}", node.host, node.port)
}

fn address(ShardNode { host, port, .. }: &ShardNode) -> String {
    join_host_port(host, port)
}
