//! Reports on the Redis servers that replicate from a member. One of them may be a *kept* replica:
//! the old Redis, which a migration keeps up to date so that the operator can switch back.
//!
//! Only the member that feeds a replica knows of it. So no single report shows that a kept replica
//! has gone: `nodesync status` and the page judge that by the reports of all members.

use nodesync_base::types::join_host_port;
use serde_json::{Value, json};

use super::condition::{Condition, ConditionKind};
use super::report::{Report, parts};

/// A replica acknowledges each second. After this silence Redis drops a replica too
/// (`repl-timeout`).
const SILENCE_MAX_MS: u64 = 60_000;

/// While it loads a copy, a replica says nothing. This time suffices for tens of gigabytes.
const LOADING_MAX_MS: u64 = 10 * SILENCE_MAX_MS;

/// A Redis replica, as the member that feeds it describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The IP address of the replica's connection, with the port on which it listens.
    pub address: String,
    /// The port on which the replica listens.
    pub port: u16,
    /// True once the replica has loaded its full copy.
    pub is_online: bool,
    /// The time since the replica last had all writes. Older releases do not report it.
    pub lag_ms: Option<u64>,
    /// True if the replica has stopped acknowledging, or has got stuck in its copy.
    pub is_silent: bool,
}

impl ReplicaReport {
    /// The replicas that follow this member.
    pub fn all_of(report: &Report) -> Vec<ReplicaReport> {
        let count = report.number("redis_replicas").unwrap_or(0);
        let of_line = |number| {
            let line = report.text(&format!("redis_replica{number}"));
            let part = |name| parts(line).find(|(own, _)| *own == name).map(|(_, value)| value);
            let millis = |name| part(name).and_then(|text| text.parse::<u64>().ok());
            let (port, is_online) = (part("port")?.parse().ok()?, part("state") == Some("online"));
            let silence_max = if is_online { SILENCE_MAX_MS } else { LOADING_MAX_MS };
            Some(ReplicaReport {
                address: join_host_port(part("ip")?, port),
                port,
                is_online,
                lag_ms: millis("lag_ms"),
                is_silent: millis("silent_ms") > Some(silence_max),
            })
        };
        (0..count).filter_map(of_line).collect()
    }

    /// `online`, `sync` during its full copy, or `silent`.
    pub fn state(&self) -> &'static str {
        match self {
            ReplicaReport { is_silent: true, .. } => "silent",
            ReplicaReport { is_online: true, .. } => "online",
            _ => "sync",
        }
    }

    /// The JSON for the live page and for `nodesync status --output json`.
    pub fn json(&self) -> Value {
        let ReplicaReport { address, port, lag_ms, .. } = self;
        json!({ "address": address, "port": port, "state": self.state(), "lag_ms": lag_ms })
    }
}

/// The Redis that `migrate --keep-replica` has kept for switching back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptReplica {
    address: String,
    /// The replica is recognized by this port, because it may connect from any of its addresses.
    port: u16,
}

impl KeptReplica {
    /// The kept replica in a report. `None` if there is none, or while a switch in either direction
    /// is unfinished.
    pub fn of(report: &Report) -> Option<KeptReplica> {
        let address = report.text("redis_replica_kept");
        let port = address.rsplit_once(':')?.1.parse().ok()?;
        let kept = KeptReplica { address: address.into(), port };
        report.is("source_link_status", "-").then_some(kept)
    }

    /// Raises a condition unless some member feeds this replica. `reports` must cover all members.
    pub fn condition<'r>(&self, reports: impl Iterator<Item = &'r Report>) -> Option<Condition> {
        let mut replicas = reports.flat_map(ReplicaReport::all_of);
        (!replicas.any(|replica| replica.port == self.port && !replica.is_silent))
            .then(|| self.gone())
    }

    fn gone(&self) -> Condition {
        let address = &self.address;
        let cause = format!("the kept replica {address} follows no member: the way back is stale");
        let remedy = format!(
            "start it, and run `nodesync migrate --node NODE --from-redis {address} --switch \
             --keep-replica --new-copy`, which copies anew unless that Redis may have taken \
             writes. If you need no way back, send the cluster `REPLICAOF NO ONE`"
        );
        Condition::new(ConditionKind::RedisReplicaGone, cause, &remedy)
    }

    /// The JSON for the live page: the port, and the condition to show if no member feeds the
    /// replica.
    pub fn json(&self) -> Value {
        json!({ "port": self.port, "if_gone": self.gone().json() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kept_replica_may_be_silent_for_longer_while_it_loads_its_copy() {
        for (state, silent_ms, is_gone) in [
            ("online", 60_000, false),
            ("online", 60_001, true),
            ("sync", 600_000, false),
            ("sync", 600_001, true),
        ] {
            let report = Report::parse(&format!(
                "redis_replica_kept:old:6379\r\nredis_replicas:1\r\n\
                 redis_replica0:ip=10.0.0.1,port=6379,state={state},silent_ms={silent_ms}\r\n"
            ));
            let condition = KeptReplica::of(&report).unwrap().condition([&report].into_iter());
            assert_eq!(condition.is_some(), is_gone, "{state} {silent_ms}");
        }
    }
}
