//! The command table's rows for SENTINEL, by which clients of Redis Sentinel find the leader.
//!
//! In Redis all these subcommands are `admin`, because a sentinel has its own users. Here an
//! application has one user for discovery and data, and `-@dangerous` must not take discovery from
//! it.

use Handler::{Catalog, Connection};
use nodesync_commands::table::spec;

use super::{ABOUT, ADMIN, NO_KEY, OWN};
use crate::command::spec::{CommandSpec, Handler};
use crate::command::{catalog as cat, sentinel};
use crate::server::sentinel::SentinelQuery;

/// The handler of a subcommand whose argument is the master's name.
macro_rules! by_name {
    ($query:ident) => {
        Connection(|args, conn| sentinel::submit_by_name(args, conn, SentinelQuery::$query))
    };
}

#[rustfmt::skip]
pub static SENTINEL: &[CommandSpec] = &[
    spec("sentinel", -2, "", NO_KEY, Catalog(cat::help), "sentinel",
        "Groups the commands by which clients of Redis Sentinel find the leader."),
    spec("sentinel|ckquorum", 3, OWN, NO_KEY, by_name!(CheckQuorum), "sentinel",
        "Checks that a majority of the voters is alive.").syntax("master-name"),
    spec("sentinel|failover", 3, ADMIN, NO_KEY, Connection(sentinel::failover), "sentinel",
        "Is refused: the live node with the highest id leads.").syntax("master-name"),
    spec("sentinel|get-master-addr-by-name", 3, OWN, NO_KEY, Connection(sentinel::master_address),
        "sentinel", "Returns the host and port of the leader.").syntax("master-name"),
    spec("sentinel|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "sentinel",
        "Returns helpful text about the different subcommands."),
    spec("sentinel|master", 3, OWN, NO_KEY, by_name!(Master), "sentinel",
        "Returns the state of the leader.").syntax("master-name"),
    spec("sentinel|masters", 2, OWN, NO_KEY, Connection(sentinel::masters), "sentinel",
        "Returns a list with the state of this group's leader."),
    spec("sentinel|myid", 2, OWN, NO_KEY, Connection(sentinel::my_id), "sentinel",
        "Returns the name of the node."),
    spec("sentinel|replicas", 3, OWN, NO_KEY, by_name!(Replicas), "sentinel",
        "Returns the state of each member except the leader.").syntax("master-name"),
    spec("sentinel|sentinels", 3, OWN, NO_KEY, by_name!(Sentinels), "sentinel",
        "Returns the state of each member except this node.").syntax("master-name"),
    spec("sentinel|slaves", 3, OWN, NO_KEY, by_name!(Replicas), "sentinel",
        "Is the old name of SENTINEL REPLICAS.").syntax("master-name"),
];
