//! `nodesync migrate`: makes a cluster follow a Redis or Valkey, and lets it take over. It
//! can keep that server as a replica, and switch back to it.
//!
//! ```text
//! check ─▶ REPLICAOF ─▶ catch up ─▶ users and indexes
//! --switch:       fence its replicas ─▶ hear Sentinels ─▶ fence it ─▶ drain ─▶ REPLICAOF NO ONE
//! --keep-replica: the same between two comparisons, and then REPLICAOF at Redis
//! --switch-back:  compare ─▶ fence the cluster ─▶ drain ─▶ compare ─▶ promote Redis
//! ```
//!
//! **The two sides never both accept writes.** [`nodesync_service::switchover`] orders the steps
//! that change a role. The tool keeps no state: the link is in the cluster's log and a fence in its
//! server's settings, so a killed run can be repeated.
//!
//! | file | content |
//! |---|---|
//! | `preconditions` | all that must hold before the first change |
//! | `migration` | one run: what it does from each state of the two sides, and what it reports |
//! | `steps` | its steps at the real servers |
//! | `source` | a Redis server: its role, its offset, its replicas and its Sentinels |
//! | `fence`, `login` | the settings that a run changes at Redis, and puts back |
//! | `target` | the cluster: its role, its link, and REPLICAOF |
//! | `members` | a connection to each of its nodes |
//! | `back` | Redis as a replica of one node |
//! | `wait` | the waits for a replica, and the pause of the writers |
//! | `comparison` | compares both sides, for the most part before that pause |

mod back;
mod comparison;
mod fence;
mod login;
mod members;
mod migration;
mod preconditions;
mod source;
mod steps;
mod target;
mod wait;

use clap::{Args, ValueEnum};
use nodesync_node::config::{ConnectionArgs, seconds_up_to, server_address};

use self::migration::Migration;
use super::failure::Failure;
use super::servers::SourceLoginArgs;

/// The command line of `nodesync migrate`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  nodesync migrate --node 5000 --from-redis 10.0.0.9:6379 --check --switch --keep-replica
  nodesync migrate --node 5000 --from-redis 10.0.0.9:6379 --users --indexes
  nodesync migrate --node 5000 --from-redis 10.0.0.9:6379 --switch --keep-replica
  nodesync migrate --node 5000 --from-redis 10.0.0.9:6379 --switch-back")]
pub struct MigrateArgs {
    /// The Redis or Valkey master, under an address that all nodes can reach
    #[arg(long, value_name = "HOST:PORT", value_parser = server_address)]
    from_redis: String,

    #[command(flatten)]
    login: SourceLoginArgs,

    /// Also copy the source's ACL users
    #[arg(long)]
    users: bool,

    /// Also copy the definitions of the source's search indexes
    #[arg(long)]
    indexes: bool,

    /// Make the source refuse writes, wait for its last one, and let the cluster accept writes
    #[arg(long)]
    switch: bool,

    /// The servers that --switch makes refuse writes
    #[arg(long, value_enum, default_value_t = FenceScope::All, requires = "switch")]
    fence: FenceScope,

    /// If both hold equal data at the switch, make the source a replica of the cluster
    #[arg(long, requires = "switch")]
    keep_replica: bool,

    /// Make the cluster refuse writes, compare it with that replica, and promote the replica
    #[arg(long, conflicts_with_all = ["switch", "users", "indexes"])]
    switch_back: bool,

    /// First replace the data of the side that follows by a new full copy
    #[arg(long)]
    new_copy: bool,

    /// Only check the preconditions of what the other flags ask for, and change nothing
    #[arg(long)]
    check: bool,

    /// The address at which that replica reaches the node of --node [default: the node's own]
    #[arg(long, value_name = "HOST:PORT", value_parser = server_address)]
    node_address: Option<String>,

    /// Give up once the link is down, or writers have waited, for this long
    #[arg(long, value_name = "SECONDS", default_value_t = 15)]
    #[arg(value_parser = seconds_up_to(u32::MAX.into()))]
    timeout: u64,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The servers that a switch fences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum FenceScope {
    /// The source and its replicas, and check that its Sentinels name no other master
    All,
    /// Only the source; writes after a failover are lost
    Source,
    /// No server; stop all writers first, or their writes are lost
    None,
}

/// Runs the command.
pub fn run(args: &MigrateArgs) -> Result<(), Failure> {
    Migration::connect(args)?.run()
}
