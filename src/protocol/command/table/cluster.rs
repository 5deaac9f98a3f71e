//! The command table's rows for commands about the cluster: Redis's CLUSTER, and NodeSync's own
//! MEMBER (Raft membership), SLOTS (moving hash slots between Raft groups), LEADER and NODES. A
//! Redis Cluster client sees each Raft group as a shard, and its leader as the master.
//!
//! A row is `spec(name, arity, flags, keys, handler, group, summary)`, as COMMAND shows it.
//! `table.rs` joins the rows of all files.

use Handler::{Catalog, Connection};
use nodesync_commands::table::{ShownKeys, spec};

use super::{ABOUT, ADMIN, LOCAL, NO_KEY};
use crate::command::node_request::NodeRequest;
use crate::command::spec::{CommandSpec, Handler};
use crate::command::{catalog as cat, connection as con, member, slots};
use crate::server::shard::ShardQuery;

/// The handler that submits a [`ShardQuery`] to the node.
macro_rules! shard {
    ($query:ident) => {
        Connection(|_, _| con::submit(NodeRequest::Shard(ShardQuery::$query)))
    };
}

#[rustfmt::skip]
pub static FAMILY: &[CommandSpec] = &[
    spec("cluster|countkeysinslot", 3, "stale", NO_KEY, Connection(con::count_keys_in_slot),
        "cluster",
        "Returns the number of keys that this node holds in a slot.").shows(ShownKeys::All)
        .syntax("slot"),
    spec("cluster|getkeysinslot", 4, "stale", NO_KEY, Connection(con::get_keys_in_slot), "cluster",
        "Returns names of keys that this node holds in a slot.").shows(ShownKeys::All)
        .syntax("slot count"),
    spec("cluster|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "cluster",
        "Returns helpful text about the different subcommands."),
    spec("cluster|info", 2, ABOUT, NO_KEY, shard!(Info), "cluster",
        "Returns information about the state of the cluster."),
    spec("cluster|keyslot", 3, ABOUT, NO_KEY, Connection(con::key_slot), "cluster",
        "Returns the hash slot for a key.").syntax("key"),
    spec("cluster|myid", 2, ABOUT, NO_KEY, shard!(OwnName), "cluster",
        "Returns the name of the node."),
    spec("cluster|myshardid", 2, ABOUT, NO_KEY, shard!(ShardName), "cluster",
        "Returns the name of the node's shard."),
    spec("cluster|nodes", 2, ABOUT, NO_KEY, Connection(con::cluster_nodes), "cluster",
        "Returns a line for each node: a leader is the master of its group's slots."),
    spec("cluster|shards", 2, ABOUT, NO_KEY, shard!(Shards), "cluster",
        "Returns a shard for each group, with its slots and nodes."),
    spec("cluster|slots", 2, ABOUT, NO_KEY, shard!(Slots), "cluster",
        "Returns the ranges of slots with their nodes, the leader first."),
];

#[rustfmt::skip]
pub static MEMBER: &[CommandSpec] = &[
    spec("member|add", -2, ABOUT, NO_KEY, Connection(member::add), "cluster",
        "Returns an error that says how a new node joins."),
    spec("member|confirmmove", 2, ADMIN, NO_KEY, Connection(member::confirm_move), "cluster",
        "Lets a node of a moved cluster continue its archive and its backups."),
    spec("member|demote", 3, ADMIN, NO_KEY, Connection(member::demote), "cluster",
        "Makes a member a standby, which serves reads and does not vote.").syntax("id"),
    spec("member|founders", 2, ABOUT, NO_KEY, Connection(member::founders), "cluster",
        "Returns the cluster's name and the ids of its founders."),
    spec("member|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "cluster",
        "Returns helpful text about the different subcommands."),
    spec("member|join", 5, ADMIN, NO_KEY, Connection(member::join), "cluster",
        "Adds a new node. A node that starts with --join sends it.")
        .syntax("id directory address"),
    spec("member|joinstandby", 5, ADMIN, NO_KEY, Connection(member::join), "cluster",
        "Adds a new standby. A node that starts with --join and --standby sends it.")
        .syntax("id directory address"),
    spec("member|list", 2, ABOUT, NO_KEY, Connection(member::list), "cluster",
        "Returns id, role and address of each member."),
    spec("member|maintenance", 4, ADMIN, NO_KEY, Connection(member::maintenance), "cluster",
        "Takes a member out of leadership, or lets it lead again.").syntax("id <ON|OFF>"),
    spec("member|move", 4, ADMIN, NO_KEY, Connection(member::relocate), "cluster",
        "Gives a member another address.").syntax("id address"),
    spec("member|promote", 3, ADMIN, NO_KEY, Connection(member::promote), "cluster",
        "Makes a standby or a learner a voter, and waits until it has caught up.")
        .syntax("id"),
    spec("member|remove", 3, ADMIN, NO_KEY, Connection(member::remove), "cluster",
        "Removes a member for good.").syntax("id"),
];

#[rustfmt::skip]
pub static SLOTS: &[CommandSpec] = &[
    spec("slots|accept", 2, ADMIN, NO_KEY, Connection(slots::accept), "cluster",
        "Ends the warning about slots that a restore has left empty."),
    spec("slots|cancel", 2, ADMIN, NO_KEY, Connection(slots::cancel), "cluster",
        "Ends all moves. Slots that have moved stay where they are."),
    spec("slots|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "cluster",
        "Returns helpful text about the different subcommands."),
    spec("slots|list", 2, ABOUT, NO_KEY, Connection(slots::list), "cluster",
        "Returns the groups with their slots, members and moves."),
    spec("slots|memory", 3, ADMIN, NO_KEY, Connection(slots::memory), "cluster",
        "Returns the bytes that this node holds in each of the first slots of a range.")
        .syntax("slots"),
    spec("slots|move", -4, ADMIN, NO_KEY, Connection(slots::order), "cluster",
        "Begins to move a range of slots to a group.").syntax("slots group [RATE bytes]"),
    spec("slots|remove", 3, ADMIN, NO_KEY, Connection(slots::remove), "cluster",
        "Removes a group without slots from the cluster, for good.").syntax("group"),
];

#[rustfmt::skip]
pub static CLUSTER: &[CommandSpec] = &[
    spec("asking", 1, "fast", NO_KEY, Connection(con::asking), "cluster",
        "Has no effect: no node replies with ASK.").categories("@connection"),
    spec("cluster", -2, "", NO_KEY, Catalog(cat::help), "cluster",
        "Groups the commands by which clients of Redis Cluster find the nodes."),
    spec("leader", 1, LOCAL, NO_KEY, Connection(con::leader), "cluster",
        "Returns the id of the leader, or null if there is none."),
    spec("member", -2, "", NO_KEY, Catalog(cat::help), "cluster",
        "Groups the commands on the members of the cluster."),
    spec("nodes", 1, LOCAL, NO_KEY, Connection(con::nodes), "cluster",
        "Returns the members of the cluster and their state."),
    spec("readonly", 1, LOCAL, NO_KEY, Connection(con::readonly), "cluster",
        "Makes the reads of the connection eventual.").categories("@connection"),
    spec("readwrite", 1, LOCAL, NO_KEY, Connection(con::readwrite), "cluster",
        "Ends READONLY: reads follow the connection's consistency mode again.")
        .categories("@connection"),
    spec("slots", -2, "", NO_KEY, Catalog(cat::help), "cluster",
        "Groups the commands on the owners of slots."),
];
