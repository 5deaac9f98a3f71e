//! Operators, monitoring and Redis clients learn a node's state from INFO, ROLE, NODES and LEADER.
//! This file makes those replies. It uses Redis's field names wherever a client may depend on them,
//! so the Raft leader appears as a master and the followers as its replicas. Each section of INFO
//! is one function.
//!
//! Terms in the fields:
//! - *Strong* commands go through Raft. *Eventual* writes need no majority: one node, the
//!   *stamper*, gives them their versions, and they enter the log later.
//! - A *standby* is a member that has all data, but never votes or leads.
//! - The *feature level* is the version of the formats that all members understand.
//! - The *source* is the Redis server that the cluster follows after REPLICAOF.

pub mod archive;
pub mod groups;
mod privacy;
mod search;
mod settings;
pub(super) mod shard;
pub mod tiering;
pub(super) mod usage;

use std::fmt::Write;
use std::sync::atomic::Ordering;

use nodesync_base::clock::wall_micros;
use nodesync_base::platform::own_process::processor_seconds;
use nodesync_base::types::{
    Consumer, Database, Index, Level, LinkStatus, NodeId, Progress, Source, join_host_port,
};
use nodesync_protocol::{DenialReason, MODULES, Reply, setting};
use nodesync_raft::replica::{PeerStatus, RoleName, Status};
use nodesync_service::ReplicaLink;

use self::privacy::without_key;
use super::eviction::ignored_flag;
use crate::health::{DatabaseReport, scripts_are_near_bound};
use crate::process::logging::dropped_lines;
use crate::state::backups::BackupProgress;
use crate::state::shared::Shared;
use crate::version::{COMMIT, VERSION};
use usage::{command_stats, error_stats, execution_stats, latency_stats, stage_stats};

/// The node that clients should treat as the leader. Without a live majority, that is the node that
/// stamps eventual writes.
pub(super) fn leader(shared: &Shared) -> Option<NodeId> {
    shared.core.leader().or_else(|| {
        let status = shared.core.status();
        status.stamper.filter(|_| !status.quorum)
    })
}

/// The host and port of a member. The host has no brackets, because clients pass it to
/// `getaddrinfo`.
fn address(shared: &Shared, node: NodeId) -> (String, u16) {
    if node == shared.id {
        return shared.addresses.advertised();
    }
    let peer = shared.contacts.advertised(node).or_else(|| shared.address_of(node));
    peer.map(|peer| (peer.bare_host().to_string(), peer.port)).unwrap_or_default()
}

/// `HOST:PORT` of a member, with brackets around an IPv6 address.
pub fn host_and_port(shared: &Shared, node: NodeId) -> String {
    let (host, port) = address(shared, node);
    join_host_port(&host, port)
}

/// ROLE (Redis): a leader is a master with its live replicas, any other node a slave of the leader.
pub(super) fn role(shared: &Shared) -> Reply {
    let status = shared.core.status();
    let number = |n: u64| Reply::Integer(i64::try_from(n).unwrap_or(i64::MAX));
    if let Some(replicas) = replicas(shared, &status) {
        let replicas = replicas.into_iter().map(|peer| {
            let (host, port) = address(shared, peer.id);
            let offset = peer.progress.map_or(0, |(matched, _)| matched).to_string();
            Reply::Array(vec![
                Reply::text(host),
                Reply::text(port.to_string()),
                Reply::text(offset),
            ])
        });
        let replicas = replicas.collect();
        // ROLE of a Redis master: its replication offset, then each replica's.
        return Reply::Array(vec![
            Reply::text("master"),
            number(status.commit),
            Reply::Array(replicas),
        ]);
    }
    // ROLE of a Redis replica. It reports "connect" while it looks for its master.
    let (host, port) = status.leader.map(|leader| address(shared, leader)).unwrap_or_default();
    let state = if status.leader.is_some() { "connected" } else { "connect" };
    Reply::Array(vec![
        Reply::text("slave"),
        Reply::text(host),
        Reply::Integer(port.into()),
        Reply::text(state),
        number(status.commit),
    ])
}

/// The live replicas, if this node is a master for clients of Redis. The leader is a master. With
/// `--cluster-enabled no`, every node is.
fn replicas<'a>(shared: &Shared, status: &'a Status) -> Option<Vec<&'a PeerStatus>> {
    if !shared.config.cluster_enabled {
        return Some(Vec::new());
    }
    let alive = status.peers.iter().filter(|peer| peer.alive);
    (status.role == RoleName::Leader).then(|| alive.collect())
}

/// NODES: a map for each member.
///
/// `match` is the index up to which the member's durable log is known to equal the leader's. `lag`
/// is the number of the leader's entries that the member lacks. The leader knows both from
/// acknowledgements. The other nodes know them from heartbeats, which are a little older and count
/// the leader's whole log.
pub(super) fn nodes(shared: &Shared) -> Reply {
    let status = shared.core.status();
    let mut members: Vec<(NodeId, Reply)> =
        status.peers.iter().map(|peer| (peer.id, peer_map(shared, &status, peer))).collect();
    members.push((shared.id, own_map(shared, &status)));
    members.sort_by_key(|(id, _)| *id);
    Reply::Array(members.into_iter().map(|(_, map)| map).collect())
}

fn member_map(
    shared: &Shared,
    id: NodeId,
    alive: bool,
    role: &'static str,
    matched: Option<Index>,
    status: &Status,
) -> Reply {
    let number = |n: Option<Index>| {
        n.map_or(Reply::Null, |n| Reply::Integer(i64::try_from(n).unwrap_or(i64::MAX)))
    };
    Reply::fields([
        ("id", Reply::Integer(id.0.into())),
        ("address", Reply::text(host_and_port(shared, id))),
        ("alive", Reply::text(if alive { "yes" } else { "no" })),
        ("role", Reply::text(role)),
        ("match", number(matched)),
        ("lag", number(matched.map(|matched| status.leader_last.saturating_sub(matched)))),
    ])
}

fn own_map(shared: &Shared, status: &Status) -> Reply {
    let durable = Some(status.durable);
    member_map(shared, shared.id, true, status.role.as_str(), durable, status)
}

fn peer_map(shared: &Shared, status: &Status, peer: &PeerStatus) -> Reply {
    let role = match (status.leader == Some(peer.id), peer.alive) {
        (true, _) => "leader",
        (false, true) if peer.is_standby => "standby",
        (false, true) => "follower",
        (false, false) => "unknown",
    };
    member_map(shared, peer.id, peer.alive, role, peer.matched, status)
}

/// Appends a section's lines.
type Section = fn(&Shared, &Status, &mut String);

/// The sections that INFO shows only if they are named, or for `all` and `everything`.
const ON_REQUEST: [&str; 4] = ["Commandstats", "Executionstats", "Latencystats", "Stages"];

/// INFO (Redis): the requested sections, or the default ones, for a client of this database.
pub fn info(shared: &Shared, wanted: &[String], database: Database) -> String {
    let sections: [(&str, Section); 19] = [
        ("Server", |shared, status, out| {
            server(shared, status, "standalone", shared.addresses.port(), out)
        }),
        ("Clients", clients),
        ("Memory", memory),
        ("Persistence", persistence),
        ("Stats", stats),
        ("Replication", replication),
        ("CPU", cpu),
        ("Modules", modules),
        ("Commandstats", command_stats),
        ("Errorstats", error_stats),
        ("Latencystats", latency_stats),
        ("Executionstats", execution_stats),
        ("Stages", stage_stats),
        // `redis-cli --cluster` needs this 1. Other clients read `redis_mode`: if it were
        // `cluster`, they would refuse commands on keys of several slots.
        ("Cluster", |shared, _, out| {
            line(out, "cluster_enabled", u8::from(shared.config.cluster_enabled));
        }),
        ("Raft", raft),
        ("Eventual", eventual),
        ("Tiering", tiering::section),
        ("Groups", groups::section),
        ("Keyspace", keyspace),
    ];
    let mut status = shared.core.status();
    // `awaited` is the index that the store must apply after a start before the node is ready. All
    // sections must agree that the store is behind. The store may catch up between two sections,
    // and the node would then look ready before a search index of those entries counts as loading.
    if shared.store.applied() < status.awaited {
        status.awaited = u64::MAX;
    }
    let mut out = String::new();
    for (name, section) in sections {
        if begin_section(name, wanted, &mut out) {
            section(shared, &status, &mut out);
            if name == "Memory" {
                eviction(shared, database, &mut out);
            }
        }
    }
    // As in Redis, `all` leaves out the sections of modules.
    if wanted.iter().any(|name| ["search", "modules", "everything"].contains(&name.as_str())) {
        out.push_str(if out.is_empty() { "# Search\r\n" } else { "\r\n# Search\r\n" });
        search::section(shared, &status, &mut out);
    }
    out
}

/// INFO of a Redis Sentinel. `master` describes the one master that it watches.
pub fn sentinel_info(shared: &Shared, status: &Status, wanted: &[String], master: &str) -> String {
    let mut out = String::new();
    if begin_section("Server", wanted, &mut out) {
        server(shared, status, "sentinel", shared.config.sentinel_port.unwrap_or(0), &mut out);
    }
    if begin_section("Clients", wanted, &mut out) {
        clients(shared, status, &mut out);
    }
    if begin_section("Sentinel", wanted, &mut out) {
        line(&mut out, "sentinel_masters", 1);
        line(&mut out, "sentinel_tilt", 0);
        line(&mut out, "master0", master);
    }
    out
}

/// Appends the heading of a section. False, and appends nothing, if the section is not wanted.
fn begin_section(name: &str, wanted: &[String], out: &mut String) -> bool {
    let is_named = |names: &[&str]| wanted.iter().any(|own| names.contains(&&**own));
    let is_default = (wanted.is_empty() || is_named(&["default"])) && !ON_REQUEST.contains(&name);
    let is_wanted = is_default || is_named(&["all", "everything", &name.to_ascii_lowercase()]);
    if is_wanted {
        let gap = if out.is_empty() { "" } else { "\r\n" };
        out.push_str(&format!("{gap}# {name}\r\n"));
    }
    is_wanted
}

/// Appends one `name:value` line.
fn line(out: &mut String, name: &str, value: impl std::fmt::Display) {
    write!(out, "{name}:{value}\r\n").expect("writing to a string cannot fail");
}

fn yes_or_no(is: bool) -> &'static str {
    if is { "yes" } else { "no" }
}

fn server(shared: &Shared, status: &Status, mode: &str, port: u16, out: &mut String) {
    line(out, "redis_version", shared.config.redis_version);
    line(out, "redis_git_sha1", "00000000");
    line(out, "redis_git_dirty", 0);
    line(out, "redis_mode", mode);
    line(out, "nodesync_version", VERSION);
    line(out, "nodesync_commit", COMMIT);
    line(out, "os", std::env::consts::OS);
    line(out, "arch_bits", usize::BITS);
    line(out, "multiplexing_api", "epoll");
    line(out, "process_id", std::process::id());
    // As in Redis, the run id differs for each run and has 40 digits.
    line(out, "run_id", format!("{:08x}{:032x}", shared.id.0, shared.boot.id()));
    line(out, "node_id", shared.id);
    line(out, "boot", shared.boot.id());
    line(out, "cluster", &shared.config.cluster);
    let founding = shared.core.greeting().founding;
    let id = founding.map_or("none".into(), |founding| format!("{:016x}", founding.id));
    line(out, "cluster_id", id);
    line(out, "feature_level", shared.core.level());
    line(out, "feature_level_known", Level::NEWEST);
    line(out, "feature_level_pending", yes_or_no(status.awaits_level));
    line(out, "users_known", yes_or_no(shared.store.users().are_known()));
    let is_waived =
        shared.store.users().get().is_password_waived(shared.server_info.password_digest());
    line(out, "requirepass_waived", yes_or_no(is_waived));
    line(out, "tls_certificate_expiry_time", shared.credentials.certificate_expiry().unwrap_or(-1));
    line(out, "tcp_port", port);
    line(out, "availability_zone", shared.zone_of(shared.id).unwrap_or_default());
    line(out, "uptime_in_seconds", shared.boot.uptime().as_secs());
    line(out, "uptime_in_days", shared.boot.uptime().as_secs() / 86_400);
    line(out, "server_time_usec", wall_micros());
    line(out, "hz", shared.server_info.config.get("hz"));
    line(out, "config_file", "");
}

fn clients(shared: &Shared, status: &Status, out: &mut String) {
    line(out, "connected_clients", shared.clients.count());
    line(out, "maxclients", shared.maxclients());
    let limit = shared
        .connections
        .limits()
        .limit
        .map_or("none".to_string(), |files| format!("nofile {files}"));
    line(out, "maxclients_lowered_by", limit);
    client_limits(shared, out);
    line(out, "maxclients_unauthenticated", shared.connections.limits().unauthenticated);
    let unknown = shared.connections.unauthenticated();
    line(out, "unauthenticated_connections", unknown);
    line(out, "blocked_clients", status.pending.0 + shared.clients.blocked());
    let (awaited_keys, awaited_streams) = shared.core.pops.count_keys();
    line(out, "total_blocking_keys", awaited_keys);
    line(out, "total_blocking_keys_on_nokey", awaited_streams);
    line(out, "tracking_clients", shared.core.caches.counts().clients);
    line(out, "cluster_connections", 0);
    line(out, "connections", shared.clients.connections());
}

/// Whether the node or a user has no client slot left, and who holds the slots then.
fn client_limits(shared: &Shared, out: &mut String) {
    let usage = shared.clients.slots.usage();
    let is_full = usage.taken >= shared.client_slots();
    // Applications may read INFO too, so it names a user only while an operator needs the name.
    let top_user = if is_full { usage.top_user } else { usage.top_user_at_limit };
    let (count, name) = top_user.unwrap_or_default();
    line(out, "maxclients_reached", yes_or_no(is_full));
    line(out, "maxclients_users_reached", usage.users_at_limit);
    line(out, "maxclients_top_user", name);
    line(out, "maxclients_top_user_clients", count);
}

fn script_memory(shared: &Shared, out: &mut String) {
    let used = shared.store.script_bytes() as u64;
    let max = shared.server_info.config.read(setting::MAXMEMORY_SCRIPTS);
    // As with the limits on clients, name a user only while an operator needs the name.
    let top_user = scripts_are_near_bound(used, max).then(|| shared.store.scripts.top_user());
    let (name, bytes) = top_user.flatten().unwrap_or_default();
    line(out, "used_memory_scripts", used);
    line(out, "maxmemory_scripts", max);
    line(out, "maxmemory_scripts_top_user", name);
    line(out, "maxmemory_scripts_top_user_bytes", bytes);
}

fn memory(shared: &Shared, status: &Status, out: &mut String) {
    let parts = shared.memory_parts(status);
    let (used, limits, clients) = (parts.total(), shared.memory_limits(), &shared.clients.memory);
    let peak = shared.samples.memory_peak.note(used);
    line(out, "used_memory", used);
    line(out, "used_memory_human", human(used));
    let resident = shared.process_size().resident;
    line(out, "used_memory_rss", resident);
    line(out, "used_memory_rss_human", human(resident));
    line(out, "used_memory_peak", peak);
    line(out, "used_memory_peak_human", human(peak));
    line(out, "used_memory_peak_perc", percent(used, peak));
    line(out, "used_memory_overhead", used - parts.dataset);
    line(out, "used_memory_startup", 0);
    line(out, "used_memory_dataset", parts.dataset);
    line(out, "used_memory_dataset_perc", percent(parts.dataset, used));
    line(out, "used_memory_log", parts.log);
    line(out, "used_memory_pending", parts.pending);
    line(out, "used_memory_feed", parts.feed);
    line(out, "used_memory_tracking", parts.tracking);
    line(out, "used_memory_tombstones", shared.store.tombstone_memory().bytes);
    line(out, "used_memory_lua", shared.scripts.lua_bytes());
    script_memory(shared, out);
    line(out, "number_of_cached_scripts", shared.store.scripts.count());
    let libraries = shared.store.libraries();
    line(out, "number_of_functions", libraries.functions());
    line(out, "number_of_libraries", libraries.iter().len());
    indexes(shared, status, out);
    line(out, "mem_clients_normal", parts.clients);
    line(out, "mem_clients_peak", clients.peak());
    let working = shared.store.working_memory();
    line(out, "working_memory", working.used());
    line(out, "working_memory_peak", working.peak());
    line(out, "working_memory_max", limits.working_bytes());
    line(out, "working_memory_shortages", working.shortages());
    line(out, "working_memory_waiting", working.waiting());
    let consumers =
        Consumer::ALL.map(|consumer| format!("{}={}", consumer.name(), working.used_by(consumer)));
    line(out, "working_memory_consumers", consumers.join(","));
    line(out, "pending_bytes", status.pending.1);
    line(out, "total_system_memory", limits.process);
    line(out, "total_system_memory_human", human(limits.process));
    let bound = shared.server_info.config.read(setting::MAXMEMORY);
    line(out, "maxmemory", bound);
    line(out, "maxmemory_human", human(bound));
    line(out, "maxmemory_reached", yes_or_no(status.memory_full));
    line(out, "maxmemory_reached_here", yes_or_no(status.own_memory_full));
    line(out, "maxdisk_reached", yes_or_no(status.maxdisk_reached));
    line(out, "last_oom_seconds_ago", shared.statistics.seconds_since_oom().map_or(-1, i128::from));
    let bound = clients.max();
    line(out, "maxmemory_clients", if bound == usize::MAX { 0 } else { bound });
    let fragmentation = resident as f64 / used.max(1) as f64;
    line(out, "mem_fragmentation_ratio", format!("{fragmentation:.2}"));
    line(out, "mem_fragmentation_bytes", resident as i64 - used as i64);
    line(out, "mem_allocator", "mimalloc");
    line(out, "active_defrag_running", shared.defrag.lock().share_percent());
    line(out, "lazyfree_pending_objects", 0);
}

/// The fields that the sections Memory and Search share.
fn indexes(shared: &Shared, status: &Status, out: &mut String) {
    line(out, "search_number_of_indexes", shared.store.catalog().definitions().len());
    line(out, "search_used_memory_indexes", shared.store.indexes().memory());
    line(out, "search_indexes_loading", shared.loading_indexes(status));
    line(out, "search_indexes_building", shared.store.indexes().count_building());
    line(out, "search_indexes_failed", shared.store.indexes().failures().len());
    line(out, "search_indexes_fit", yes_or_no(shared.store.indexes_may_grow()));
    let cache = shared.store.indexes().cache_stats();
    line(out, "search_cache_bytes", cache.bytes);
    line(out, "search_cache_pending", cache.pending);
    line(out, "search_cache_saves", cache.saves);
    line(out, "search_cache_loads", cache.loads);
    line(out, "search_cache_reused_documents", cache.reused_documents);
    line(out, "search_cache_rejections", cache.rejections);
}

/// The end of the section Memory, which differs from database to database.
fn eviction(shared: &Shared, database: Database, out: &mut String) {
    let policies = shared.store.policies();
    line(out, "maxmemory_policy", policies.of(database).name());
    line(out, "maxmemory_policies", policies.get());
    let is_ignored = ignored_flag(shared).is_some();
    line(out, "maxmemory_policy_flag_ignored", yes_or_no(is_ignored));
    line(out, "evictable_keys", shared.store.eviction().databases().map(|it| it.keys).sum::<u64>());
    let quotas = shared.store.quotas();
    line(out, "maxmemory_quotas", quotas.get());
    // These are no parts of the lines of the section Keyspace, which some clients parse strictly.
    for database in Database::all() {
        let stats = shared.store.published.stats_of(database);
        let quota = quotas.of(database).map_or(0, |quota| quota.0);
        let is_selectable = usize::from(database.0) < shared.config.databases;
        if stats.keys > 0 || quota > 0 && is_selectable {
            let (keys, bytes) = (stats.keys, quotas.bytes_of(database));
            let evictable = stats.evictable_by(policies.of(database));
            let size =
                format!("keys={keys},bytes={bytes},quota={quota},evictable_keys={evictable}");
            line(out, &format!("{}{database}", DatabaseReport::FIELD), size);
        }
    }
}

fn percent(part: u64, whole: u64) -> String {
    format!("{:.2}%", 100.0 * part as f64 / whole.max(1) as f64)
}

/// A number of bytes in the form of Redis's INFO, such as `1.50M`.
fn human(bytes: u64) -> String {
    let units = [(30, "G"), (20, "M"), (10, "K")];
    let unit = units.into_iter().find(|(shift, _)| bytes >> shift > 0);
    unit.map_or_else(
        || format!("{bytes}B"),
        |(shift, unit)| format!("{:.2}{unit}", bytes as f64 / (1u64 << shift) as f64),
    )
}

fn persistence(shared: &Shared, status: &Status, out: &mut String) {
    // ioredis and others send no command while this is 1.
    line(out, "loading", u8::from(shared.core.awaited().is_some()));
    line(out, "async_loading", 0);
    settings::saves(shared, status, out);
    settings::fields(shared, out);
    settings::hidden_keys(shared, out);
    line(out, "aof_enabled", 1);
    line(out, "aof_rewrite_in_progress", u8::from(status.is_taking_snapshot));
    line(out, "aof_rewrite_scheduled", 0);
    line(out, "aof_last_bgrewrite_status", if status.snapshot_failed { "err" } else { "ok" });
    line(out, "aof_last_write_status", if status.disk_full { "err" } else { "ok" });
    if let Some(plan) = &shared.config.backups {
        let BackupProgress {
            last_time: last,
            error,
            delete_error,
            move_status,
            local_bytes,
            dropped,
        } = shared.backups.progress();
        let one_line = |text: Option<String>| text.unwrap_or_default().replace(['\r', '\n'], " ");
        line(out, "backup_error", without_key(&one_line(error)));
        line(out, "backup_delete_error", one_line(delete_error));
        line(out, "backup_move", move_status.as_str());
        line(out, "backup_local_bytes", local_bytes);
        line(out, "backups_dropped", dropped);
        let age = (wall_micros() / 1_000_000).saturating_sub(last);
        line(out, "backup_interval_seconds", plan.every.as_secs());
        line(out, "backup_last_time", last);
        line(out, "backup_age_seconds", if last == 0 { -1 } else { age.cast_signed() });
    }
    if let Some(archive) = &shared.archive {
        archive::fields(out, shared, archive);
    }
    line(out, "snapshot_index", status.snapshot);
    line(out, "retained_log_bytes", shared.core.retained_bytes());
    line(out, "kept_flushes_bytes", shared.files.kept_flushes().bytes());
    let (keys, until) =
        shared.files.kept_flushes().undoable(shared.core.time()).unwrap_or_default();
    line(out, "undoable_flush_keys", keys);
    line(out, "undoable_flush_until", until.0 / 1000);
    line(out, "disk_total_bytes", shared.samples.volume_bytes.load(Ordering::Relaxed));
    line(out, "durable_index", status.durable);
    line(out, "dir_bytes", shared.samples.dir_bytes.load(Ordering::Relaxed));
    line(out, "disk_free_bytes", status.disk_free.map_or(-1, i128::from));
    line(out, "disk_headroom_bytes", status.disk_headroom.map_or(-1, i128::from));
    line(out, "disk_data_max_bytes", status.disk_data_max.map_or(-1, i128::from));
    line(out, "disks_refuse_data", yes_or_no(status.disks_refuse_data));
    line(out, "disks_stop_reads", yes_or_no(status.disks_stop_reads));
    line(out, "recovery_ms", shared.boot.recovery_time().as_millis());
    let crashes = shared.boot.trace().crashes().filter(|crashes| crashes.is_loop());
    line(out, "crash_loop_starts", crashes.map_or(0, |crashes| crashes.count()));
    line(out, "crash_loop_entry", crashes.and_then(|crashes| crashes.fatal_entry()).unwrap_or(0));
}

/// Redis's counters of active defragmentation.
fn defrag(shared: &Shared, out: &mut String) {
    let state = shared.defrag.lock();
    line(out, "active_defrag_hits", state.counts.hits);
    line(out, "active_defrag_misses", state.counts.misses);
    line(out, "active_defrag_key_hits", state.counts.key_hits);
    line(out, "active_defrag_key_misses", state.counts.key_misses);
    line(out, "total_active_defrag_time", (state.ended_time + state.running_time()).as_millis());
    line(out, "current_active_defrag_time", state.running_time().as_millis());
}

fn stats(shared: &Shared, _: &Status, out: &mut String) {
    let clients = &shared.clients;
    let errors: u64 = shared.statistics.errors().values().sum();
    line(out, "total_connections_received", clients.accepted.load(Ordering::Relaxed));
    let slots = clients.slots.usage();
    line(out, "rejected_connections", slots.refused_at_maxclients);
    line(out, "rejected_user_connections", slots.refused_at_user_limit);
    line(out, "oom_refused_commands", clients.refused_for_memory.load(Ordering::Relaxed));
    defrag(shared, out);
    line(out, "expired_keys", shared.store.counters.expired());
    line(out, "expired_subkeys", shared.store.counters.expired_fields());
    line(out, "evicted_clients", clients.memory.evicted.load(Ordering::Relaxed));
    line(out, "total_commands_processed", shared.statistics.calls());
    line(out, "instantaneous_ops_per_sec", shared.statistics.per_second());
    let net_bytes = clients.traffic.sum();
    line(out, "total_net_input_bytes", net_bytes.input);
    line(out, "total_net_output_bytes", net_bytes.output);
    let (hits, misses) = shared.statistics.lookups();
    line(out, "keyspace_hits", hits);
    line(out, "keyspace_misses", misses);
    line(out, "evicted_keys", shared.store.counters.evicted());
    line(out, "total_error_replies", errors);
    let wrong_passwords = clients.wrong_passwords.load(Ordering::Relaxed);
    line(out, "acl_access_denied_auth", wrong_passwords);
    for (name, reason) in [
        ("acl_access_denied_cmd", DenialReason::Command),
        ("acl_access_denied_key", DenialReason::Key),
        ("acl_access_denied_channel", DenialReason::Channel),
        ("acl_access_denied_db", DenialReason::Database),
        ("acl_access_denied_tls_cert", DenialReason::Certificate),
    ] {
        line(out, name, shared.server_info.access.refused(reason));
    }
    line(out, "strong_write_batches", clients.writes.load(Ordering::Relaxed));
    line(out, "strong_read_batches", clients.reads.load(Ordering::Relaxed));
    line(out, "eventual_write_batches", clients.stamps.load(Ordering::Relaxed));
    line(out, "eventual_read_batches", clients.local_reads.load(Ordering::Relaxed));
    let closed = shared.connections.closed_unauthenticated();
    line(out, "closed_unauthenticated_connections", closed);
    line(out, "log_lines_dropped", dropped_lines());
    let [channels, patterns, shard_channels] = shared.pubsub.counts();
    line(out, "pubsub_channels", channels);
    line(out, "pubsub_patterns", patterns);
    line(out, "pubsubshard_channels", shard_channels);
    let closed = [&shared.pubsub.closed, &shared.core.caches.closed];
    let closed: u64 = closed.iter().map(|count| count.load(Ordering::Relaxed)).sum();
    line(out, "client_output_buffer_limit_disconnections", closed);
    let lost = shared.pubsub.lost.load(Ordering::Relaxed);
    line(out, "pubsub_messages_not_relayed", lost);
    line(out, "scripts_suspended", shared.scripts.suspended_count());
    line(out, "scripts_delegated", shared.scripts.delegated.load(Ordering::Relaxed));
    line(out, "script_conflicts", shared.scripts.conflicts.load(Ordering::Relaxed));
    let tracked = shared.core.caches.counts();
    line(out, "tracking_total_keys", tracked.keys);
    line(out, "tracking_total_items", tracked.items);
    line(out, "tracking_total_prefixes", tracked.prefixes);
}

fn cpu(_: &Shared, _: &Status, out: &mut String) {
    let (user, system) = processor_seconds();
    line(out, "used_cpu_sys", format!("{system:.6}"));
    line(out, "used_cpu_user", format!("{user:.6}"));
    line(out, "used_cpu_sys_children", "0.000000");
    line(out, "used_cpu_user_children", "0.000000");
}

fn modules(shared: &Shared, _: &Status, out: &mut String) {
    for module in &MODULES {
        line(out, "module", module.info(&shared.server_info.version));
    }
}

fn replication(shared: &Shared, status: &Status, out: &mut String) {
    let replicas = replicas(shared, status);
    let leads = replicas.is_some();
    line(out, "role", if leads { "master" } else { "slave" });
    if let Some(replicas) = replicas {
        line(out, "connected_slaves", replicas.len());
        for (number, peer) in replicas.into_iter().enumerate() {
            let (host, port) = address(shared, peer.id);
            let offset = peer.progress.map_or(0, |(matched, _)| matched);
            let value = format!("ip={host},port={port},state=online,offset={offset},lag=0");
            line(out, &format!("slave{number}"), value);
        }
    } else if let Some(leader) = status.leader {
        let (host, port) = address(shared, leader);
        line(out, "master_host", host);
        line(out, "master_port", port);
    }
    if !leads {
        let state = if status.leader.is_some() { "up" } else { "down" };
        line(out, "master_link_status", state);
        if status.leader.is_none() {
            let seconds = shared.core.leaderless_for().as_secs();
            line(out, "master_link_down_since_seconds", seconds);
        }
        line(out, "master_sync_in_progress", 0);
        line(out, "slave_repl_offset", status.commit);
        line(out, "slave_read_only", 0);
        line(out, "connected_slaves", 0);
    }
    line(out, "master_failover_state", "no-failover");
    line(out, "master_repl_offset", status.commit);
    let switchover = shared.store.following.switchover();
    line(out, "source_revision", switchover.revision);
    if let Some(source) = shared.store.following.source() {
        source_lines(shared, status, &source, out);
    }
    redis_replica_lines(shared, switchover.kept_replica, out);
}

/// Appends the Redis replicas that have sent PSYNC. They get no `slave` lines, because clients and
/// Sentinels would take them for members. `kept_replica` is the address of a Redis server that is
/// to stay a replica of the cluster.
fn redis_replica_lines(shared: &Shared, kept_replica: Option<String>, out: &mut String) {
    let now = shared.clock.now();
    let (links, error, full_copies, resumptions) = shared.feed.read_replicas(|replicas| {
        let error = replicas.error(now).unwrap_or_default();
        (replicas.links(), error, replicas.full_copies, replicas.resumptions)
    });
    line(out, "backups_in_progress", shared.clients.backups());
    line(out, "redis_replicas", links.len());
    line(out, "redis_replica_full_syncs", full_copies);
    line(out, "redis_replica_partial_syncs", resumptions);
    line(out, "redis_replica_error", without_key(&error));
    line(out, "redis_replica_kept", kept_replica.unwrap_or_default());
    for (number, (id, link)) in links.into_iter().enumerate() {
        let ReplicaLink { client, port, index, offset, acknowledged, behind_since, heard_at } =
            link;
        let ip =
            shared.clients.get(client).map(|client| client.address.ip().to_canonical().to_string());
        let state = if acknowledged.is_some() { "online" } else { "sync" };
        let value = format!(
            "ip={},port={port},state={state},replid={id},index={index},sent_offset={offset},\
             offset={},lag_ms={},silent_ms={}",
            ip.unwrap_or_default(),
            acknowledged.unwrap_or(0),
            behind_since.map_or(0, |since| now.since(since).as_millis()),
            now.since(heard_at).as_millis(),
        );
        line(out, &format!("redis_replica{number}"), value);
    }
}

/// Appends the link of REPLICAOF. The fields begin with `source_`, because Redis's `master_` fields
/// describe the leader here.
fn source_lines(shared: &Shared, status: &Status, source: &Source, out: &mut String) {
    // Only a leader has a link, and a leader that dies cannot report the loss of its link.
    let link = match &source.status {
        LinkStatus::Up if status.leader.is_none() => LinkStatus::Down("there is no leader".into()),
        link => link.clone(),
    };
    line(out, "source_host", &source.host);
    line(out, "source_port", source.port);
    line(out, "source_link_status", link.as_str());
    line(out, "source_error", without_key(&link.reason().unwrap_or_default()));
    line(out, "source_sync_in_progress", u8::from(!source.progress.is_whole()));
    line(out, "source_full_syncs", source.full_copies);
    let (id, offset) = match &source.progress {
        Progress::Streaming { id, offset, .. } => (&id[..], offset.cast_signed()),
        Progress::Nothing | Progress::Copying { .. } | Progress::Own => ("?", -1),
    };
    line(out, "source_replid", id);
    line(out, "source_repl_offset", offset);
    let behind_ms = source.behind_since.map(|since| shared.core.time().0.saturating_sub(since.0));
    let leaderless_ms = status.leader.is_none().then(|| shared.core.leaderless_for().as_millis());
    line(out, "source_lag_ms", behind_ms.map(u128::from).or(leaderless_ms).unwrap_or(0));
}

fn raft(shared: &Shared, status: &Status, out: &mut String) {
    line(out, "raft_role", status.role.as_str());
    let leader = status.leader.map(|leader| leader.to_string());
    line(out, "raft_leader_id", leader.as_deref().unwrap_or("none"));
    line(out, "raft_current_term", status.term);
    line(out, "raft_last_index", status.last);
    line(out, "raft_commit_index", status.commit);
    let applied = shared.store.applied();
    line(out, "raft_applied_index", applied);
    line(out, "raft_lag_entries", status.leader_last.saturating_sub(applied));
    line(out, "raft_lag_ms", shared.lag(status).as_millis());
    line(
        out,
        "raft_voter",
        yes_or_no(!matches!(status.role, RoleName::Joining | RoleName::Standby)),
    );
    let members = shared.core.members();
    let roles = members.iter().map(|member| format!("{}={}", member.id, member.role.as_str()));
    line(out, "raft_members", Vec::from_iter(roles).join(","));
    line(out, "raft_maintenance", yes_or_no(status.is_in_maintenance));
    if status.role == RoleName::Standby || status.is_outgrown {
        line(out, "raft_standby_outgrown", yes_or_no(status.is_outgrown));
    }
    let awaited = shared.server_info.awaited.ids();
    line(out, "raft_waits_for", awaited.as_deref().unwrap_or("none"));
    if let Some(obstacle) = shared.membership.join_obstacle() {
        line(out, "raft_join_obstacle", obstacle);
    }
    let has_caught_up = yes_or_no(shared.has_caught_up(status));
    line(out, "raft_caught_up", has_caught_up);
    let quorum = yes_or_no(status.quorum);
    line(out, "raft_quorum_alive", quorum);
    line(out, "raft_heartbeat_interval_ms", shared.config.heartbeat_interval.as_millis());
    line(out, "raft_election_timeout_ms", shared.config.election_timeout.as_millis());
    line(out, "raft_election_timeout_fixed", yes_or_no(shared.config.is_election_timeout_fixed()));
    line(out, "raft_current_election_timeout_ms", status.timeouts.election.as_millis());
    line(out, "raft_quorum_rtt_usec", status.timeouts.quorum_round_trip.as_micros());
    line(out, "raft_recent_elections", status.recent_elections);
    let cause = status.last_election_cause.map_or("none", |cause| cause.as_str());
    line(out, "raft_last_election_cause", cause);
    for peer in &status.peers {
        let address = host_and_port(shared, peer.id);
        let heard_ms = shared.silence(peer.id).as_millis();
        let state = peer.progress.map_or("unknown", |(_, state)| state);
        let matched = peer.matched.unwrap_or(0);
        let [disk, memory, queries] =
            [peer.disk_full, peer.memory_full, peer.serves_queries].map(yes_or_no);
        let (alive, voter) = (yes_or_no(peer.alive), yes_or_no(peer.voter && !peer.is_standby));
        let mut value = format!(
            "addr={address},alive={alive},voter={voter},state={state},match={matched},\
             heard_ms={heard_ms},disk_full={disk},memory_full={memory},serves_queries={queries}"
        );
        value.extend(peer.is_standby.then_some(",standby=yes"));
        value.extend(peer.is_in_maintenance.then_some(",maintenance=yes"));
        value.extend(shared.zone_of(peer.id).map(|zone| format!(",zone={zone}")));
        value.extend(
            peer.quorum_round_trip.map(|time| format!(",quorum_rtt_usec={}", time.as_micros())),
        );
        let penalty_ms = peer.takeover_penalty.as_millis();
        value.extend((penalty_ms > 0).then(|| format!(",takeover_penalty_ms={penalty_ms}")));
        line(out, &format!("raft_node{}", peer.id), value);
    }
}

fn eventual(shared: &Shared, status: &Status, out: &mut String) {
    let stamper = status.stamper.map(|stamper| stamper.to_string());
    line(out, "eventual_acceptor", stamper.as_deref().unwrap_or("none"));
    line(out, "eventual_backlog_writes", status.backlog.0);
    line(out, "eventual_backlog_bytes", status.backlog.1);
    line(out, "eventual_unsynced_writes", status.unsynced);
    line(out, "eventual_overlaid_keys", shared.store.slots.overlaid());
    line(out, "eventual_late_writes", shared.store.counters.late());
    line(out, "tombstones", shared.store.stats().tombstones);
    line(out, "clock_trusted", yes_or_no(status.clock_trusted));
    line(out, "eventual_version_lead_ms", status.version_lead.as_millis());
    let (index, digest) = status.checkpoint.unwrap_or_default();
    line(out, "mark_index", index);
    line(out, "mark_digest", format!("{digest:016x}"));
}

fn keyspace(shared: &Shared, _: &Status, out: &mut String) {
    let now = shared.core.time().max(shared.store.time());
    for database in Database::all() {
        let stats = shared.store.published.stats_of(database);
        let (keys, expires, avg_ttl) = (stats.keys, stats.expires, stats.mean_ttl(now));
        if keys > 0 {
            let size = format!("keys={keys},expires={expires},avg_ttl={avg_ttl}");
            line(out, &format!("db{database}"), size);
        }
    }
}
