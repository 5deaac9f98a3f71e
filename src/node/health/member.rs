//! Health rules for one member: replication, disk, memory, indexes, certificates, backups and more.
//!
//! Each rule is a function that reads the member's parsed INFO ([`Report`]). If something needs
//! attention, it returns a [`Condition`]: the cause, and a remedy for the operator. A field that an
//! older release lacks raises no condition.
//!
//! A *standby* is a member with all data but no vote. The *archive* is the continuous backup of log
//! and snapshots. `maxdisk` bounds the data of a node that keeps rarely used values on its disk. A
//! condition that is `failing` a check makes `/readyz` fail, unless it `is_excused`.

use nodesync_base::types::{UnixTime, counted, date, size};

use super::condition::{Condition, ConditionKind as Kind, ReadyCheck};
use super::report::{PeerReport, Report};
use super::{clients, credentials, databases, leader, scripts, settings};

/// A member that lags behind the leader by more than this raises a condition.
const LAG_MS_MAX: u64 = 1000;

/// The time for which a reply with `OOM` raises a warning.
const OOM_WARNING_SECONDS: u64 = 300;

/// An archive that lags by more than this raises a condition. Other members have stepped in by
/// then.
const ARCHIVE_LAG_SECONDS_MAX: u64 = 10;

/// The share of `maxdisk` from which the data raises a warning.
const MAXDISK_WARNING_PERCENT: u64 = 85;

/// The share of the process's memory from which the resident memory raises a warning.
const RESIDENT_WARNING_PERCENT: u64 = 90;

const DAY_SECONDS: u64 = 86_400;

/// How long before its expiry a certificate raises a warning. Automatic renewals usually come
/// earlier.
const EXPIRY_WARNING_SECONDS: u64 = 14 * DAY_SECONDS;

/// The fields of INFO that add up to `used_memory`, except data and indexes.
const MEMORY_PARTS: [(&str, &str); 5] = [
    ("log", "used_memory_log"),
    ("pending writes", "used_memory_pending"),
    ("changes", "used_memory_feed"),
    ("clients", "mem_clients_normal"),
    ("tracking", "used_memory_tracking"),
];

/// Begins a `backup_error` whose cause is in the cluster, and not in `--backup-dir`.
pub(crate) const UNREADABLE_SOURCE: &str = "cannot read the data";

const WAIT: &str = "wait before you stop another member";
const FIND_SLOWNESS: &str = "check the members' disks, their load and the network";
const FREE_MEMORY: &str = "delete keys, raise maxmemory at all members, or set an eviction policy";
const FREE_MEMORY_OR_TIER: &str =
    "delete keys, raise maxmemory or set maxdisk at all members, or set an eviction policy";
const FREE_MAXDISK: &str = "delete keys, or raise maxdisk at all members";
pub(super) const ADD_SPACE: &str = "add disk space, but delete no file of a data directory";

/// The conditions that a node reports of itself. `may_catch_up` is false if no leader can come.
pub fn of_itself(report: &Report, may_catch_up: bool) -> Vec<Condition> {
    let Some(id) = report.id() else { return Vec::new() };
    let rules = [
        crash_loop,
        removal,
        maintenance,
        level,
        disk,
        maxdisk,
        backups,
        redis_replica,
        snapshot,
        blocked_apply,
        damage,
        memory,
        resident_memory,
        scripts::memory,
        clients::full_node,
        clients::full_user,
        index_memory,
        index_failures,
        index_builds,
        clock,
        certificate,
        password,
        missing_password,
        archive,
        archive_gap,
        flush,
    ];
    let found = rules.into_iter().filter_map(|rule| rule(id, report));
    let found = found.chain(leader::conditions(id, report)).chain(settings::conditions(id, report));
    let found = found.chain(credentials::conditions(id, report));
    let found = found.chain(databases::conditions(id, report));
    replication(id, report, may_catch_up).into_iter().chain(found).collect()
}

/// The conditions that a node knows of its peers, from their heartbeats.
pub(super) fn of_peers(report: &Report) -> Vec<Condition> {
    let dead = report.peers.iter().filter(|peer| !peer.is_alive);
    let mut found: Vec<Condition> = dead.map(|peer| down(peer.id, "is silent")).collect();
    for peer in report.live_peers() {
        if peer.has_full_disk {
            found.push(full_disk(peer.id));
        }
        if peer.is_in_maintenance {
            found.push(in_maintenance(peer.id, report));
        }
        // Full memory alone is normal for a cache, which evicts. Report it only while writes are
        // refused.
        if peer.has_full_memory && !peer.is_standby && report.is("maxmemory_reached", "yes") {
            found.push(
                at_maxdisk(peer.id, report)
                    .unwrap_or_else(|| full_memory(peer.id, "its memory is full", FREE_MEMORY)),
            );
        }
    }
    found
}

/// The condition of a member that an observer does not reach.
pub fn down(id: u32, predicate: &str) -> Condition {
    Condition::at(id, Kind::MemberDown, predicate, "check its process and the network")
}

fn replication(id: u32, report: &Report, may_catch_up: bool) -> Option<Condition> {
    // `raft_voter` is `yes` as soon as a learner has caught up, before the log gives it a vote.
    if (report.is("raft_voter", "no") || report.is_learner()) && !report.is_standby() {
        let joining =
            |text: &str, remedy| Condition::at(id, Kind::Joining, text, remedy).about(text);
        let obstacle = report.text("raft_join_obstacle");
        let found = match report.text("raft_waits_for") {
            _ if obstacle != "-" => {
                joining(&format!("is no member yet: {obstacle}"), "mend that; it keeps asking")
            }
            "-" | "none" if may_catch_up => joining("is catching up, and does not vote yet", WAIT),
            "-" | "none" if report.is_learner() => {
                joining("is a learner, and does not vote yet", "give the group a majority first")
            }
            "-" | "none" => {
                joining("has lost its data, and does not vote", "give the group a majority first")
            }
            awaited => joining(&format!("is new and waits for {awaited}"), "start all members"),
        };
        return Some(found.failing(ReadyCheck::MEMBER).failing(ReadyCheck::CAUGHT_UP));
    }
    if report.is("raft_caught_up", "no") || report.is("users_known", "no") {
        // A node that has already served may fall behind again, and waiting need not help then.
        let (text, remedy) = if report.is("loading", "0") && !report.is("users_known", "no") {
            ("is far behind the leader", FIND_SLOWNESS)
        } else {
            ("is catching up after its start", WAIT)
        };
        let found = Condition::at(id, Kind::CatchingUp, text, remedy);
        return Some(found.failing(ReadyCheck::CAUGHT_UP));
    }
    (report.number("raft_lag_ms")? > LAG_MS_MAX).then(|| {
        let text = "is more than a second behind the leader";
        Condition::at(id, Kind::Lagging, text, FIND_SLOWNESS)
    })
}

fn crash_loop(id: u32, report: &Report) -> Option<Condition> {
    let starts = report.number("crash_loop_starts").filter(|count| *count > 0)?;
    let place = match report.number("crash_loop_entry")? {
        0 => "in an index".into(),
        entry => format!("at entry {entry}"),
    };
    let text = format!("crashed or was killed in {starts} starts, last {place}");
    Some(Condition::at(id, Kind::CrashLoop, &text, "read its log, and give it more memory"))
}

/// Reports a node of a removed group. Such nodes still forward commands, but are about to be
/// stopped.
fn removal(id: u32, report: &Report) -> Option<Condition> {
    report.is("group_removed", "yes").then(|| {
        Condition::at(id, Kind::Removed, "belongs to a removed group", "stop it")
            .failing(ReadyCheck::MEMBER)
    })
}

fn redis_replica(id: u32, report: &Report) -> Option<Condition> {
    let error =
        Some(report.text("redis_replica_error")).filter(|text| !matches!(*text, "" | "-"))?;
    let text = format!("cannot feed a replica of Redis: {error}");
    let remedy = "remove the cause, and a full copy replaces that replica's data. To keep its \
                  data, send it `REPLICAOF NO ONE`: the warning ends a minute later";
    Some(Condition::at(id, Kind::RedisReplicaFailing, &text, remedy))
}

fn in_maintenance(id: u32, report: &Report) -> Condition {
    let remedy = format!("end it with {}", report.command(&format!("member maintenance {id} off")));
    Condition::at(id, Kind::Maintenance, "is in maintenance", &remedy)
}

fn maintenance(id: u32, report: &Report) -> Option<Condition> {
    report.is("raft_maintenance", "yes").then(|| in_maintenance(id, report))
}

fn level(id: u32, report: &Report) -> Option<Condition> {
    report.is("feature_level_pending", "yes").then(|| {
        let text = "does not know its feature level yet";
        Condition::at(id, Kind::LevelPending, text, "wait: the first leader sets it")
            .failing(ReadyCheck::LEVEL)
    })
}

fn full_disk(id: u32) -> Condition {
    Condition::at(id, Kind::DiskFull, "has a full disk", ADD_SPACE)
}

/// The remedy for a member that is short of disk space.
pub(super) fn space_remedy(report: &Report) -> &'static str {
    if report.number("backup_local_bytes") > Some(0) {
        return "move the backups to another volume, or add disk space";
    }
    match report.number("disk_data_max_bytes") {
        // The log takes no DEL either, and perhaps no flush.
        _ if report.is("aof_last_write_status", "err") => ADD_SPACE,
        Some(0) => ADD_SPACE,
        Some(max) if max < report.number("used_memory_dataset").unwrap_or(0) / 2 => {
            "add disk space, or delete most data at once (FLUSHALL): many DELs may fill the log"
        }
        _ => "delete keys, or add disk space",
    }
}

/// The live peers to which a load balancer can send clients instead. A standby may be elsewhere.
fn live_voters(report: &Report) -> impl Iterator<Item = &PeerReport> {
    report.live_peers().filter(|peer| !peer.is_standby)
}

fn disk(id: u32, report: &Report) -> Option<Condition> {
    if report.is("aof_last_write_status", "err") {
        // Reads still work, and must reach some node.
        let is_excused = live_voters(report).next().is_some()
            && live_voters(report).all(|peer| peer.has_full_disk);
        let cause = full_disk(id).cause + &disk_use(report).unwrap_or_default();
        return Some(Condition { is_excused, cause, ..full_disk(id).failing(ReadyCheck::DISK) });
    }
    let headroom = report.number("disk_headroom_bytes")?;
    let free = size(report.number("disk_free_bytes")?);
    let uses = disk_use(report).unwrap_or_default();
    if headroom == 0 {
        let max = size(report.number("disk_data_max_bytes").unwrap_or(0));
        let text = format!("has {free} free on its disk, which allows at most {max} of data{uses}");
        return Some(Condition::at(id, Kind::DiskReserveReached, &text, space_remedy(report)));
    }
    // New data takes twice its size, so the data can grow by less than a quarter.
    (headroom < report.number("dir_bytes")? / 2).then(|| {
        let text =
            format!("is low on disk space: {free} free, {} for new data{uses}", size(headroom));
        Condition::at(id, Kind::DiskLow, &text, space_remedy(report))
    })
}

/// The size of the volume and what fills it, in brackets.
fn disk_use(report: &Report) -> Option<String> {
    let total = report.number("disk_total_bytes").filter(|bytes| *bytes > 0)?;
    let fields = [
        "disk_free_bytes",
        "dir_bytes",
        "backup_local_bytes",
        "kept_flushes_bytes",
        "retained_log_bytes",
    ];
    let [free, dir, backups, flushes, retained] =
        fields.map(|field| report.number(field).unwrap_or(0));
    let parts = vec![
        (dir.saturating_sub(flushes + retained), "snapshots and log"),
        (retained, "retained log"),
        (flushes, "kept flushes"),
        (backups, "backups"),
        (total.saturating_sub(free + dir + backups), "other files"),
    ];
    Some(format!(" (volume {}{})", size(total), by_size(parts)))
}

fn maxdisk(id: u32, report: &Report) -> Option<Condition> {
    let (used, max) = (report.number("maxdisk_used_bytes")?, report.number("maxdisk")?);
    // Being full is normal for a cache, so warn only if no policy evicts.
    let will_refuse =
        report.is("maxmemory_policy", "noeviction") && !report.is("maxdisk_reached", "yes");
    (max > 0 && used > max / 100 * MAXDISK_WARNING_PERCENT && will_refuse).then(|| {
        let text = format!("has {} of data, and maxdisk is {}", size(used), size(max));
        Condition::at(id, Kind::MaxdiskLow, &text, FREE_MAXDISK)
    })
}

fn backups(id: u32, report: &Report) -> Option<Condition> {
    let (dropped, error) = (report.number("backups_dropped")?, report.text("backup_error"));
    if !error.is_empty() {
        let remedy = if error.starts_with(UNREADABLE_SOURCE) {
            "make all groups serve, and follow their other remedies. The next backup ends the \
             warning"
        } else {
            "mend --backup-dir, which is best on another volume. The next backup ends the warning"
        };
        return Some(Condition::at(
            id,
            Kind::BackupFailing,
            &format!("has made no backup: {error}"),
            remedy,
        ));
    }
    // If the archive's condition reports the same move, do not repeat it.
    if report.is("backup_move", "unconfirmed") && archive_move(report).is_none() {
        let text = "has new addresses, and leaves the backups from its former ones alone";
        let remedy = "if the cluster has moved, run `nodesync member confirm-move --node NODE`; \
                      if it is a copy, give it another --backup-dir";
        return Some(Condition::at(id, Kind::MoveUnconfirmed, text, remedy));
    }
    (dropped > 0).then(|| {
        let text =
            format!("has deleted {} for lack of space", counted(dropped, "backup", "backups"));
        let remedy =
            "restart it with --backup-dir on another volume, or with a lower --backup-keep";
        Condition::at(id, Kind::BackupsDropped, &text, remedy)
    })
}

fn flush(id: u32, report: &Report) -> Option<Condition> {
    let keys =
        counted(report.number("undoable_flush_keys").filter(|count| *count > 0)?, "key", "keys");
    let until = UnixTime(report.number("undoable_flush_until")?.saturating_mul(1000));
    let text = format!("can undo a flush of {keys} until {until}");
    let remedy = "if it was a mistake, find its index with `nodesync archive log DIR`, for that \
                  node's data directory. Then run `nodesync export --archive DIR --before INDEX \
                  FILE` and `nodesync import --node NODE --keep FILE`";
    Some(Condition::at(id, Kind::FlushUndoable, &text, remedy))
}

fn snapshot(id: u32, report: &Report) -> Option<Condition> {
    // A failed SAVE sets the status of the RDB file too.
    let is_of_save = !report.is("dump_error", "-") && report.is("aof_last_bgrewrite_status", "ok");
    (report.is("rdb_last_bgsave_status", "err") && !is_of_save).then(|| {
        Condition::at(
            id,
            Kind::SnapshotFailed,
            "has no disk space for a snapshot",
            space_remedy(report),
        )
    })
}

fn blocked_apply(id: u32, report: &Report) -> Option<Condition> {
    let entry = report.number("blocked_entry").filter(|entry| *entry > 0)?;
    let text = format!("cannot apply entry {entry}, because its files are damaged");
    let remedy = "start the other members, which mend it; without any, restore a backup";
    Some(Condition::at(id, Kind::StateDamaged, &text, remedy).failing(ReadyCheck::CAUGHT_UP))
}

fn damage(id: u32, report: &Report) -> Option<Condition> {
    if let Some(keys) = report.number("damaged_keys").filter(|keys| *keys > 0) {
        let text = format!("cannot read {}", counted(keys, "key", "keys"));
        let remedy = "start the other members, or delete or overwrite the keys that its log names";
        return Some(Condition::at(id, Kind::DamagedKeys, &text, remedy));
    }
    let blocks = report.number("damaged_blocks").filter(|blocks| *blocks > 0)?;
    let blocks = counted(blocks, "damaged block", "damaged blocks");
    let text = format!("has found {blocks} since its start");
    let remedy = "check its disk. A restart ends the warning";
    Some(Condition::at(id, Kind::DiskDamage, &text, remedy))
}

/// The remedy for a full memory. Only a program that knows tiering reports `maxdisk`.
fn memory_remedy(report: &Report) -> &'static str {
    if let Some(remedy) = scripts::memory_remedy(report) {
        remedy
    } else if resident_near_limit(report).is_some() {
        "delete keys, or give its process more memory"
    } else if report.number("maxdisk") == Some(0) {
        FREE_MEMORY_OR_TIER
    } else {
        FREE_MEMORY
    }
}

fn full_memory(id: u32, reason: &str, remedy: &str) -> Condition {
    Condition::at(id, Kind::MemoryFull, &format!("refuses new data: {reason}"), remedy)
}

/// The condition of a full member, if the limit that was reached is `maxdisk`.
fn at_maxdisk(id: u32, report: &Report) -> Option<Condition> {
    report.is("maxdisk_reached", "yes").then(|| full_memory(id, "it is at maxdisk", FREE_MAXDISK))
}

fn full_standby(id: u32, predicate: &str) -> Condition {
    Condition::at(
        id,
        Kind::StandbyFull,
        predicate,
        "give it the maxmemory and maxdisk of the voters",
    )
}

fn memory(id: u32, report: &Report) -> Option<Condition> {
    if report.is("raft_standby_outgrown", "yes") {
        let text = "has stopped following the log: the data exceed its memory";
        return Some(full_standby(id, text).failing(ReadyCheck::CAUGHT_UP));
    }
    if !report.is("maxmemory_reached", "yes") {
        // Near the limit each snapshot frees the log, so memory is full only at times. Report
        // recent refusals too.
        let ago = report.number("last_oom_seconds_ago").filter(|ago| *ago < OOM_WARNING_SECONDS)?;
        let text = format!("answered OOM {ago} s ago ({})", memory_use(report));
        let remedy = match report.number("maxdisk") {
            Some(1..) => "delete keys, or raise maxdisk or maxmemory at all members",
            _ => memory_remedy(report),
        };
        let remedy =
            format!("{remedy}. The warning ends after five minutes, or at `CONFIG RESETSTAT`");
        return Some(Condition::at(id, Kind::MemoryWasFull, &text, &remedy));
    }
    match report.text("maxmemory_reached_here") {
        // A full standby stops no write at any other member.
        "yes" if report.is_standby() => Some(full_standby(id, "is a standby, and is full")),
        "yes" if let Some(condition) = at_maxdisk(id, report) => Some(condition),
        "yes" => Some(full_memory(
            id,
            &format!("its memory is full ({})", memory_use(report)),
            memory_remedy(report),
        )),
        "no" => None,
        // A node of an older release does not say whose memory it is.
        _ => Some(full_memory(id, "memory is full, here or at another member", FREE_MEMORY)),
    }
}

/// The resident memory and the limit of a process that is near it.
fn resident_near_limit(report: &Report) -> Option<(u64, u64)> {
    let resident = report.number("used_memory_rss")?;
    let limit = report.number("total_system_memory")?;
    (resident > limit / 100 * RESIDENT_WARNING_PERCENT).then_some((resident, limit))
}

/// Reports a process near its memory limit. This is only a warning: a restart frees memory, so it
/// must not hold up a rolling restart.
fn resident_memory(id: u32, report: &Report) -> Option<Condition> {
    resident_near_limit(report).map(|(resident, limit)| {
        let (resident, limit) = (size(resident), size(limit));
        let text = format!("has {resident} resident, and may use {limit} ({})", memory_use(report));
        let remedy = "give its process more memory, or delete keys; `MEMORY DOCTOR` shows \
                      fragmentation";
        Condition::at(id, Kind::ResidentMemoryHigh, &text, remedy)
    })
}

/// The limit and the parts of the memory, the largest first.
fn memory_use(report: &Report) -> String {
    let bytes = |field| report.number(field).unwrap_or(0);
    let indexes = bytes("search_used_memory_indexes");
    let scripts = bytes("used_memory_scripts");
    let data = bytes("used_memory_dataset").saturating_sub(indexes + scripts);
    let mut parts = vec![(data, "data"), (indexes, "indexes"), (scripts, "scripts")];
    parts.extend(MEMORY_PARTS.map(|(name, field)| (bytes(field), name)));
    format!("maxmemory {}{}", size(bytes("maxmemory")), by_size(parts))
}

/// The parts that are not empty, the largest first, each after a comma.
fn by_size(mut parts: Vec<(u64, &str)>) -> String {
    parts.retain(|(bytes, _)| *bytes > 0);
    parts.sort_unstable();
    parts.iter().rev().map(|(bytes, name)| format!(", {name} {}", size(*bytes))).collect()
}

fn index_memory(id: u32, report: &Report) -> Option<Condition> {
    report.is("search_indexes_fit", "no").then(|| {
        let text = "has no memory for its indexes: queries fail";
        Condition::at(
            id,
            Kind::IndexesTooLarge,
            text,
            "raise maxmemory at all members, or drop an index",
        )
    })
}

fn index_failures(id: u32, report: &Report) -> Option<Condition> {
    let count = report.number("search_indexes_failed").filter(|count| *count > 0)?;
    let text =
        format!("has {}, whose queries fail", counted(count, "failed index", "failed indexes"));
    Some(Condition::at(id, Kind::IndexFailed, &text, "its log and FT.INFO show cause and remedy"))
}

fn index_builds(id: u32, report: &Report) -> Option<Condition> {
    let indexes = |field| {
        let count = report.number(field).filter(|count| *count > 0)?;
        Some(counted(count, "index", "indexes"))
    };
    if let Some(indexes) = indexes("search_indexes_loading") {
        let text = format!("is rebuilding {indexes} after its start");
        let found = Condition::at(id, Kind::IndexesLoading, &text, WAIT);
        // A peer with a full disk leaves its clients to this node.
        let is_excused =
            !live_voters(report).any(|peer| peer.serves_queries && !peer.has_full_disk);
        return Some(Condition { is_excused, ..found.failing(ReadyCheck::INDEXES) });
    }
    // All members build a new index at the same time, so they stay ready.
    let text = format!("is building {}", indexes("search_indexes_building")?);
    Some(Condition::at(id, Kind::IndexesBuilding, &text, "wait: FT.INFO shows the progress"))
}

fn clock(id: u32, report: &Report) -> Option<Condition> {
    report.is("clock_trusted", "no").then(|| {
        Condition::at(id, Kind::ClockSkew, "has too much clock skew", "synchronize the clocks")
    })
}

fn certificate(id: u32, report: &Report) -> Option<Condition> {
    let expiry = report.number("tls_certificate_expiry_time")?;
    let now = report.number("server_time_usec")? / 1_000_000;
    let (kind, verb) = match expiry.checked_sub(now) {
        None => (Kind::CertificateExpired, "expired"),
        Some(..EXPIRY_WARNING_SECONDS) => (Kind::CertificateExpiring, "expires"),
        Some(_) => return None,
    };
    let text = format!("has a certificate chain that {verb} on {}", date(expiry / DAY_SECONDS));
    Some(Condition::at(id, kind, &text, "replace the files, which needs no restart").about(&text))
}

fn password(id: u32, report: &Report) -> Option<Condition> {
    report.is("requirepass_waived", "yes").then(|| {
        let text = "has a password, but serves clients without it";
        // `nodepass` (the ACL rule that accepts each node's own `requirepass`) would also accept a
        // withdrawn password that is still in some node's file.
        let remedy = "run `CONFIG SET requirepass PASSWORD` with the present password";
        Condition::at(id, Kind::PasswordWaived, text, remedy)
    })
}

fn missing_password(id: u32, report: &Report) -> Option<Condition> {
    report.is_password_missing().then(|| {
        let text = "serves clients without a password, while other nodes demand one";
        let remedy = "restart it with their --requirepass-file. If you are removing the password, \
                      restart the others without it";
        Condition::at(id, Kind::PasswordMissing, text, remedy)
    })
}

fn archive(id: u32, report: &Report) -> Option<Condition> {
    const REPAIR: &str = "check the archive, its space and the access to it";
    let (lag, error) = (report.number("archive_lag_ms")? / 1000, report.text("archive_error"));
    // The archive's time stands still while a whole cluster is down, or has no majority.
    let has_settled = report.number("uptime_in_seconds")? > ARCHIVE_LAG_SECONDS_MAX
        && report.is("raft_quorum_alive", "yes");
    let is_behind = has_settled && lag > ARCHIVE_LAG_SECONDS_MAX;
    if let Some((text, remedy)) = archive_move(report) {
        let kind = if is_behind { Kind::ArchiveBehind } else { Kind::ArchiveFailing };
        return Some(Condition::at(id, kind, text, remedy));
    }
    if is_behind {
        let reason = if error.is_empty() { "no member's uploads keep up" } else { error };
        let text = format!("sees the archive {lag} s behind: {reason}");
        return Some(Condition::at(id, Kind::ArchiveBehind, &text, REPAIR));
    }
    if report.is("archive_status", "err") {
        let text = format!("cannot use the archive: {error}");
        return Some(Condition::at(id, Kind::ArchiveFailing, &text, REPAIR));
    }
    (has_settled && report.is("archive_restorable", "no")).then(|| {
        let text = "finds no snapshot in the archive for its latest entries";
        Condition::at(id, Kind::ArchiveIncomplete, text, "wait for the upload, or make a backup")
    })
}

/// The cause and the remedy, if the member does not write to the archive because it may be a copy.
fn archive_move(report: &Report) -> Option<(&'static str, &'static str)> {
    match report.text("archive_move") {
        "unconfirmed" => Some((
            "has none of the addresses that the archive knows, and archives nothing",
            "if the cluster has moved, run `nodesync member confirm-move --node NODE`; if it is a \
             copy, give it another --archive",
        )),
        "diverged" => Some((
            "runs on an old or copied directory, and archives nothing: the original has gone on",
            "stop this copy, or give it another --archive",
        )),
        _ => None,
    }
}

fn archive_gap(id: u32, report: &Report) -> Option<Condition> {
    let noticed = report.number("archive_gap_time").filter(|time| *time > 0)?;
    let now = report.number("server_time_usec")? / 1_000_000;
    (now.saturating_sub(noticed) < DAY_SECONDS).then(|| {
        let text = format!("knows of a gap in the archive before {}", UnixTime(noticed * 1000));
        let remedy = "`nodesync archive log ARCHIVE` shows what is left. The warning lasts a day";
        Condition::at(id, Kind::ArchiveGap, &text, remedy)
    })
}
