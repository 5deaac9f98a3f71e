//! The rules that the parser of a single flag cannot check.

use std::path::Path;

use nodesync_base::types::{Database, Level, NodeId};

use super::NodeArgs;
use super::address::check_members;
use super::problems::Problems;
use super::values::{Http, Switch};

/// Most loops; more loops than cores gain nothing.
const IO_LOOPS_MAX: usize = 64;

/// Adds each rule that the flags of the node `id` break. It reads no file.
pub fn check_flags(args: &NodeArgs, id: NodeId, problems: &mut Problems) {
    check_numbers(args, problems);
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
    match [args.bind].into_iter().chain(also).chain(own_http).find(|ip| !ip.is_loopback()) {
        Some(address) => Err(format!(
            "refusing to listen on {address} without a password: set --requirepass-file, or \
             --protected-mode no if only trusted hosts reach the network"
        )),
        None => Ok(()),
    }
}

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
        // The number of its port alone decides how a connection is served.
        (Some(port), _) if port == args.place.port || is_http(port) => {
            Err("--sentinel-port must differ from the main port and from that of --http")
        }
        _ => Ok(()),
    }
}

fn check_numbers(args: &NodeArgs, problems: &mut Problems) {
    let level_max = args.feature_level.map_or(Level::NEWEST, Level);
    if !(Level::FIRST..=Level::NEWEST).contains(&level_max) {
        let (first, newest) = (Level::FIRST, Level::NEWEST);
        problems.add(format!("--feature-level: this program knows levels {first} to {newest}"));
    }
    // Otherwise the loss of two heartbeats would look like a failed leader.
    if args.heartbeat_interval == 0 || args.election_timeout < 3 * args.heartbeat_interval {
        problems.add("--election-timeout must be at least three --heartbeat-interval");
    }
    if !(1..=Database::COUNT_MAX).contains(&args.databases) {
        problems.add(format!("--databases must lie between 1 and {}", Database::COUNT_MAX));
    } else if let Some(policy) = &args.maxmemory_policy
        && let Err(why) = policy.check_databases(args.databases)
    {
        problems.add(format!("--maxmemory-policy: {why}"));
    }
    if args.segment_size.0 < 64 << 10 || args.segment_size.0 > 1 << 30 {
        problems.add("--segment-size must lie between 64kb and 1gb");
    }
    // INCR writes a value of up to 20 bytes, which must always fit.
    if !(20..=512 << 20).contains(&args.max_value_size.0) {
        problems.add("--max-value-size is at least 20, and at most 512mb (proto-max-bulk-len)");
    }
    if args.max_key_size.0 > 64 << 10 {
        problems.add("--max-key-size is at most 64kb");
    }
    if args.max_key_size.0 == 0 || args.maxclients == 0 || args.request_timeout == 0 {
        problems.add("--max-key-size, --maxclients and --request-timeout must not be 0");
    }
    if args.max_backlog.0 > 1 << 30 {
        problems.add("--max-backlog is at most 1gb");
    }
    // Each address takes a thread. Redis has the same limit.
    if args.bind_also.len() > 15 {
        problems.add("a node listens on at most 16 addresses");
    }
    if args.io_loops > IO_LOOPS_MAX {
        problems.add(format!("--io-loops is at most {IO_LOOPS_MAX} (io-threads)"));
    }
    if args.max_clock_offset == 0 || args.tombstone_horizon == 0 {
        problems.add("--max-clock-offset and --tombstone-horizon must not be 0");
    }
}
