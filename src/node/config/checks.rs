//! The checks of a node's settings that involve several flags, and so cannot be left to the parser
//! of a single flag. All violations are collected, so that the operator sees them at once.

use std::path::Path;

use nodesync_base::types::{Level, NodeId};
use nodesync_protocol::parse_renames;

use super::NodeArgs;
use super::address::check_members;
use super::problems::Problems;
use super::values::{Http, Switch};

/// The error when a node that accepts no peers is asked to have some.
pub const NO_PEERS: &str =
    "this node accepts no peers: it needs a TCP port, a password, and no `accept-peers no`";

/// Adds a problem for each rule that the flags of the node `id` break. Reads no file.
pub fn check_flags(args: &NodeArgs, id: NodeId, problems: &mut Problems) {
    args.check_rows(problems);
    check_numbers(args, problems);
    problems.check(check_single(args));
    let renames = parse_renames(&args.further.rename_command);
    problems.check(renames.map_err(|why| format!("--rename-command: {why}")));
    if args.process.daemonizes() && args.audit_log.as_deref() == Some(Path::new("-")) {
        problems.add("a daemon has no standard output: give --audit-log a file");
    }
    problems.check(check_sentinel_port(args));
    problems.check(check_join(args));
    problems.check(check_members(id, args.place.port, args.bind, &args.place.peers));
    if args.protected_mode == Switch::Yes && !args.has_password() {
        problems.check(check_only_loopback(args));
    }
}

/// Protected mode, as in Redis: without a password only this machine may connect.
fn check_only_loopback(args: &NodeArgs) -> Result<(), String> {
    let own_http = match args.http {
        Http::At(address) => Some(address.ip()),
        Http::On | Http::Off => None,
    };
    let also = args.bind_also.iter().map(|it| it.ip);
    let main = [args.bind].into_iter().chain(also).filter(|_| args.further.tcp == Switch::Yes);
    match main.chain(own_http).find(|ip| !ip.is_loopback()) {
        Some(address) => Err(format!(
            "refusing to listen on {address} without a password: set --requirepass-file, or \
             --protected-mode no if only trusted hosts reach the network"
        )),
        None => Ok(()),
    }
}

/// `--join` asks a running cluster to add this node. A standby is a member that never votes.
fn check_join(args: &NodeArgs) -> Result<(), &'static str> {
    match args.join {
        Some(_) if !args.place.peers.is_empty() => {
            Err("--join replaces the list of peers: leave one of them out")
        }
        None if args.placement.standby == Switch::Yes => {
            Err("--standby needs --join; `nodesync member demote` makes a member a standby")
        }
        _ => Ok(()),
    }
}

fn check_sentinel_port(args: &NodeArgs) -> Result<(), &'static str> {
    let is_http = |port| matches!(args.http, Http::At(address) if address.port() == port);
    match (args.sentinel_port, args.sentinel_advertise_port) {
        (Some(0), _) | (_, Some(0)) => {
            Err("--sentinel-port and --sentinel-advertise-port must not be 0")
        }
        (None, Some(_)) => Err("--sentinel-advertise-port needs --sentinel-port"),
        // The port number alone decides how a connection is served.
        (Some(port), _) if port == args.place.port || is_http(port) => {
            Err("--sentinel-port must differ from the main port and from that of --http")
        }
        _ => Ok(()),
    }
}

fn check_numbers(args: &NodeArgs, problems: &mut Problems) {
    // `--feature-level` caps the formats that the node uses, so that a downgrade stays possible.
    let level_max = args.feature_level.map_or(Level::NEWEST, Level);
    if !(Level::FIRST..=Level::NEWEST).contains(&level_max) {
        let (first, newest) = (Level::FIRST, Level::NEWEST);
        problems.add(format!("--feature-level: this program knows levels {first} to {newest}"));
    }
    // Otherwise the loss of two heartbeats would look like a failed leader.
    if args.heartbeat_interval == 0 || args.election_timeout < 3 * args.heartbeat_interval {
        problems.add("--election-timeout must be at least three --heartbeat-interval");
    }
    if let Some(policy) = &args.maxmemory_policy
        && args.databases > 0
        && let Err(why) = policy.check_databases(args.databases)
    {
        problems.add(format!("--maxmemory-policy: {why}"));
    }
    if let Some(quota) = &args.further.maxmemory_quota
        && args.databases > 0
        && let Err(why) = quota.check_databases(args.databases)
    {
        problems.add(format!("--maxmemory-quota: {why}"));
    }
}

/// A node without TCP, or one that accepts no peers, must name no other node. `--extend` names a
/// cluster to which this node adds a new Raft group.
fn check_single(args: &NodeArgs) -> Result<(), &'static str> {
    let has_others = !args.place.peers.is_empty() || args.join.is_some() || args.extend.is_some();
    match (args.further.tcp, args.further.accept_peers) {
        (Switch::No, _) if args.unix_socket.unixsocket.is_none() => {
            Err("without TCP (`port 0`), a node needs a `unixsocket`")
        }
        (Switch::No, _) if has_others || args.sentinel_port.is_some() => {
            Err("only a single node without a port for Sentinel can do without TCP (`port 0`)")
        }
        (_, Switch::No) if has_others => Err(NO_PEERS),
        _ => Ok(()),
    }
}
