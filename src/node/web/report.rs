//! The live web page and operators' scripts need this node's view of the cluster as JSON. This file
//! builds it, for `/api/status` and for the events `state` and `history` of `/events`.
//!
//! Sums count from the start of the process. The difference of two views gives the rates.

use std::iter;
use std::time::{Duration, Instant};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::NodeId;
use nodesync_base::types::groups::SlotSet;
use nodesync_protocol::setting;
use nodesync_raft::replica::Status;
use serde_json::{Value, json};

use super::request::Request;
use super::{Response, health, lab};
use crate::health::{Condition, DatabaseReport, KeptReplica, ReplicaReport, conditions};
use crate::monitoring::distribution::Distribution;
use crate::monitoring::samples::ChartSample;
use crate::server_commands::info::groups::{GroupView, doubts, groups};
use crate::server_commands::info::{archive, host_and_port, tiering};
use crate::state::shared::Shared;
use crate::version::VERSION;

/// The response to `/api/status`.
pub fn status(shared: &Shared, request: &Request) -> Response {
    Response::new("200 OK", "application/json", format!("{}\n", view(shared, request)))
}

/// The node's last `seconds` as JSON, for the charts of a live page that was just opened. Each
/// moment has those fields of [`view`] that a chart shows. The latest events come too, whatever
/// their age.
pub fn history(shared: &Shared, seconds: u64) -> String {
    let (now, now_ms) = (Instant::now(), wall_micros() / 1000);
    let moments = shared.samples.history.latest(now, Duration::from_secs(seconds));
    let befores = iter::once(None).chain(moments.iter().map(Some));
    let views = moments.iter().zip(befores).map(|(moment, before)| {
        // Use the monotonic clock, so that a change of the wall clock does not move the past.
        let age_ms = now.saturating_duration_since(moment.at).as_millis() as u64;
        // Each moment becomes text at once: as a `Value`, an hour would take megabytes.
        past_view(moment, before, now_ms.saturating_sub(age_ms)).to_string()
    });
    let views = views.collect::<Vec<_>>().join(",");
    let events = json!(shared.core.journal.recent());
    format!(r#"{{"at_ms":{now_ms},"events":{events},"views":[{views}]}}"#)
}

fn past_view(moment: &ChartSample, before: Option<&ChartSample>, at_ms: u64) -> Value {
    // Whole histograms would be most of the history's bytes, so a moment has only the changes of
    // each histogram.
    let times = |of: fn(&ChartSample) -> &Distribution| {
        let now = of(moment);
        let changes = now.changes_since(&before.map(of).cloned().unwrap_or_default());
        json!({"count": now.count, "us": now.micros, "bucket_changes": changes})
    };
    json!({
        "at_ms": at_ms,
        "commands": times(|it| &it.commands),
        "stages": {"sync": times(|it| &it.sync), "quorum": times(|it| &it.quorum)},
        "keys": moment.keys,
        "memory_bytes": moment.memory_bytes,
        "groups_known": moment.groups_known,
        "last": moment.last,
        "applied": moment.applied,
        "term": moment.term,
        "leader": moment.leader.map(|leader| leader.0),
    })
}

fn times(times: &Distribution) -> Value {
    json!({"count": times.count, "us": times.micros, "buckets": *times.buckets})
}

/// Each range of slots as the pair of its ends.
fn ranges(slots: SlotSet) -> Vec<[u16; 2]> {
    slots.ranges().map(|range| [range.first, range.last]).collect()
}

/// One Raft group of the cluster, with its hash slots and its current move of slots.
fn group(group: GroupView) -> Value {
    let member = |(id, address): &(NodeId, String)| {
        let (zone, is_standby) = (group.roster.zones.get(id), group.roster.standbys.contains(id));
        json!({"id": id.0, "address": address, "zone": zone, "standby": is_standby})
    };
    let (moving, to) = group.moving.unzip();
    json!({
        "id": group.number.0,
        "own": group.is_own,
        "cluster_id": group.log_id.map(|id| format!("{id:016x}")),
        "state": group.state,
        "slots": ranges(group.slots),
        "keys": group.keys,
        "leader": group.leader.map(|leader| leader.0),
        "members": group.members.iter().map(member).collect::<Vec<_>>(),
        "away": group.away.iter().map(|id| id.0).collect::<Vec<_>>(),
        "moving": ranges(moving.unwrap_or_default()),
        "to": to.map(|to| to.0),
        "note": group.note,
        "bytes_per_second": group.progress.map(|progress| progress.bytes_per_second),
        "seconds_left": group.progress.map(|progress| progress.seconds_left),
    })
}

fn peers(shared: &Shared, status: &Status) -> Value {
    status
        .peers
        .iter()
        .map(|peer| {
            json!({
                "id": peer.id.0,
                "address": host_and_port(shared, peer.id),
                "alive": peer.alive,
                "voter": peer.voter && !peer.is_standby,
                "standby": peer.is_standby,
                "last": peer.last,
                "matched": peer.matched,
                "heard_ms": shared.silence(peer.id).as_millis() as u64,
                "cut": shared.links.is_cut(peer.id),
            })
        })
        .collect()
}

/// The limits of memory and disk. `maxdisk` is among the figures of tiering.
fn limits(shared: &Shared, status: &Status) -> Value {
    json!({
        "maxmemory": shared.server_info.config.read(setting::MAXMEMORY),
        "disk_headroom_bytes": status.disk_headroom,
    })
}

/// This node's current view of the cluster.
pub fn view(shared: &Shared, request: &Request) -> Value {
    let status = shared.core.status();
    let stats = shared.store.stats();
    let usage = shared.statistics.total();
    let stages = shared.core.stages.all();
    let stages = stages.map(|(name, stage)| (name.to_owned(), times(&stage.distribution())));
    let tiering = tiering::figures(shared, &status).into_iter();
    let tiering = tiering.map(|(name, value)| (name.to_owned(), Value::from(value)));
    let founding = shared.core.greeting().founding;
    let archive_lag =
        shared.archive.as_ref().map(|archive| archive::lag(shared, &archive.progress.lock()));
    let report = health::report(shared);
    let mut view = json!({
        "at_ms": wall_micros() / 1000,
        "id": shared.id.0,
        "address": host_and_port(shared, shared.id),
        "cluster": shared.config.cluster,
        "cluster_id": founding.map(|founding| format!("{:016x}", founding.id)),
        "version": VERSION,
        "feature_level": shared.core.level().0,
        "uptime_s": shared.boot.uptime().as_secs(),
        "role": status.role.as_str(),
        "zone": shared.zone_of(shared.id),
        "term": status.term,
        "leader": status.leader.map(|leader| leader.0),
        "quorum": status.quorum,
        "last": status.last,
        "durable": status.durable,
        "commit": status.commit,
        "applied": shared.store.applied(),
        "snapshot": status.snapshot,
        "lag_ms": shared.lag(&status).as_millis() as u64,
        "archive_lag_ms": archive_lag.map(|lag| lag.as_millis() as u64),
        "disk_full": status.disk_full,
        "memory_full": status.memory_full,
        "memory_bytes": shared.memory_parts(&status).total(),
        "disk_bytes": shared.samples.dir_bytes.load(std::sync::atomic::Ordering::Relaxed),
        "keys": stats.keys,
        "keys_with_deadline": stats.expires,
        "evicted_keys": shared.store.counters.evicted(),
        "maxmemory_policies": shared.store.policies().get().to_string(),
        "eventual_backlog": status.backlog.0,
        "clients": shared.clients.count(),
        "commands": times(&usage.distribution()),
        "stages": serde_json::Map::from_iter(stages),
        "tiering": serde_json::Map::from_iter(tiering),
        "lab": lab::token(shared, request),
        "conditions": conditions(&report).iter().map(Condition::json).collect::<Value>(),
        "transactions": shared.statistics.transactions.sums().across_groups,
        "locked_keys": shared.store.groups.locks.locked_keys(),
        "transactions_in_doubt": doubts(shared).len(),
        "restored_empty": ranges(shared.store.groups.restored_empty()),
    });
    view["commands"]["errors"] = usage.failed.into();
    // With more fields, `json!` would exceed the compiler's recursion limit.
    view["limits"] = limits(shared, &status);
    view["databases"] = DatabaseReport::all_of(&report).iter().map(DatabaseReport::json).collect();
    view["redis_replicas"] =
        ReplicaReport::all_of(&report).iter().map(ReplicaReport::json).collect();
    view["kept_replica"] = KeptReplica::of(&report).map(|kept| kept.json()).into();
    view["voters"] = shared.core.members().voter_ids().map(|id| id.0).collect();
    view["peers"] = peers(shared, &status);
    view["groups"] = groups(shared).into_iter().map(group).collect();
    view
}
