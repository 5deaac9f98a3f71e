//! Commands depend on the state of the node: its clock, its feature level, whether it takes writes.
//! This crate cannot call the node, so each connection holds a copy of that state.

use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{Level, Rejected, UnixTime};

/// A connection's copy of the node's state.
///
/// The connection refreshes the copy before it parses requests. Commands only read it.
#[derive(Debug)]
pub struct NodeState {
    /// The time on the node's clock. An eventual write, which takes effect here without waiting for
    /// the log, counts its expiry from this time.
    pub clock: UnixTime,
    /// The cluster's feature level: the log takes only commands that all members understand.
    pub level: Level,
    /// True while the real level may be higher, because the node is loading or the cluster is new.
    pub is_level_pending: bool,
    /// True if a backup has brought databases that the feature level does not allow yet.
    pub has_restored_databases: bool,
    /// The error for commands that add data, while the node lacks memory or disk space.
    pub growth_refusal: Option<Rejected>,
    /// False if the node's users may lack a revocation that has been acknowledged.
    pub has_lease: bool,
    /// True if the cluster has several Raft groups.
    pub has_groups: bool,
    /// The hash slots of other groups. Set only for a Redis Cluster client, which gets MOVED for
    /// them, or for a connection with eventual consistency.
    pub foreign_slots: Option<SlotSet>,
    /// True if the node knows that REPLICAOF has made the cluster a replica, or read-only (FENCE).
    pub refuses_writes: bool,
    /// True if the node is a standby: a member that serves reads and does not vote.
    pub is_at_standby: bool,
    /// True while a client of the node uses MONITOR.
    pub is_monitored: bool,
}

impl Default for NodeState {
    fn default() -> NodeState {
        NodeState {
            clock: UnixTime::default(),
            level: Level::NEWEST,
            is_level_pending: false,
            has_restored_databases: false,
            growth_refusal: None,
            has_lease: true,
            has_groups: false,
            foreign_slots: None,
            refuses_writes: false,
            is_at_standby: false,
            is_monitored: false,
        }
    }
}
