//! CONFIG SET changes the settings of a running node. This file checks the changes against the
//! node's limits, and passes them on to the store, the Raft replica and the clients' limits. It
//! also applies the settings at the start, and derives the default memory limits again when the
//! memory limit of the process changes.

use nodesync_protocol::{Changes, Reply, setting};
use nodesync_raft::replica::Input;

use crate::config::{directive_warning, redis_log_level};
use crate::process::memory::{MemoryLimits, check_process_memory, process_limit};
use crate::process::tiering::set_limits;
use crate::state::pubsub::{announce_settings, announce_zone};
use crate::state::queues::SnapshotWork;
use crate::state::shared::Shared;
use crate::threading::stop::Stop;

/// Redis's name of a log level. `None` for a level that Redis does not have.
pub fn level_name(level: log::LevelFilter) -> Option<&'static str> {
    match level {
        log::LevelFilter::Off => Some("nothing"),
        log::LevelFilter::Error => None,
        log::LevelFilter::Warn => Some("warning"),
        log::LevelFilter::Info => Some("notice"),
        log::LevelFilter::Debug => Some("verbose"),
        log::LevelFilter::Trace => Some("debug"),
    }
}

/// Applies the settings of the configuration at the start. If the node has restarted itself, also
/// repeats each CONFIG SET from before that restart.
pub fn restore_settings(shared: &Shared) {
    apply(shared, &shared.config.parameters);
    for (name, value) in shared.stop.settings.list() {
        // The restart may have loaded another version of the program.
        let change = shared.server_info.config.parse(name.as_bytes(), value.as_bytes());
        let reply = change.map(|change| configure(shared, &vec![change]));
        if matches!(reply, Err(_) | Ok(Reply::Error(_))) {
            log::warn!(target: "NodeSync", "The restart has lost the value of CONFIG SET {name}");
        }
    }
    // The system's limit may have changed during a long recovery.
    resize(shared);
}

/// The `maxdisk` that CONFIG SET has set before the node restarted itself. The start needs it
/// before it loads the data.
pub fn kept_maxdisk(stop: &Stop) -> Option<u64> {
    stop.settings
        .list()
        .into_iter()
        .find(|(name, _)| name == setting::MAXDISK.name())?
        .1
        .parse()
        .ok()
}

/// Applies `maxmemory`, `maxdisk` and `feed-memory` together, if `changes` has any of them. Returns
/// the refusal, if any.
///
/// A `maxdisk` above 0 turns tiering on: values may then live only on disk. `feed-memory` is the
/// part of `maxmemory` for the change feed, the list of the latest changes of keys.
fn change_limits(shared: &Shared, changes: &Changes) -> Option<Reply> {
    let Shared { store, core, config, .. } = shared;
    let memory_max = setting::MAXMEMORY.changed(changes);
    let disk_max = setting::MAXDISK.changed(changes);
    let feed_max = setting::FEED_MEMORY.changed(changes);
    memory_max.or(disk_max).or(feed_max)?;
    let memory_max = memory_max.unwrap_or(store.memory.max());
    if feed_max.is_some_and(|feed_max| (1..=feed_max).contains(&memory_max)) {
        return Some(Reply::error(
            "ERR CONFIG SET failed (possibly related to argument 'feed-memory') - it leaves no \
             memory within maxmemory",
        ));
    }
    let feed_max = feed_max.unwrap_or(shared.server_info.config.read(setting::FEED_MEMORY));
    let disk_max = disk_max.unwrap_or(store.memory.disk_max());
    let (data, process) = (store.data_bytes(), shared.gauge.limit());
    let data_max = if memory_max == 0 { process } else { memory_max.min(process) };
    let was_tiered = store.memory.disk_max() > 0;
    if was_tiered && disk_max == 0 && data > data_max {
        return Some(Reply::error(format!(
            "ERR CONFIG SET failed (possibly related to argument 'maxdisk') - the data takes \
             {data} bytes, and only {data_max} fit into memory: delete keys or raise maxmemory"
        )));
    }
    let limits = MemoryLimits { data: memory_max, ..shared.memory_limits() };
    // The feed shrinks first, or keys would be evicted for its old changes.
    let old_changes = shared.feed.resize(store, limits.feed_bytes(feed_max));
    set_limits(config, store, shared.files.snapshots(), memory_max, disk_max);
    // The client's next write must be judged by the new limits.
    let is_outdated = was_tiered || disk_max > 0 || !old_changes.is_empty();
    let measured = is_outdated.then(|| shared.measure_store());
    let inputs = [Input::DiskBound(disk_max)].into_iter().chain(measured);
    let buffers = limits.buffers(config, disk_max);
    core.step(inputs.chain([Input::MemoryBound(memory_max), Input::BufferBounds(buffers)]));
    shared.files.submit(SnapshotWork::Discard(Box::new(old_changes)));
    None
}

/// Applies all `changes`, or none of them.
pub fn configure(shared: &Shared, changes: &Changes) -> Reply {
    // Without the lock, two clients could leave the store, the replica and CONFIG GET with
    // different values.
    let _one_at_a_time = shared.settings.begin_change();
    // Each client needs a descriptor, and the node has reserved those that it needs itself.
    if setting::MAXCLIENTS
        .changed(changes)
        .is_some_and(|count| count as usize > shared.connections.limits().clients)
    {
        return Reply::error(format!(
            "ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating \
             system is not able to handle the specified number of clients, try with {}",
            shared.connections.limits().clients
        ));
    }
    let stated = setting::PROCESS_MEMORY.changed(changes);
    if let Some(Err(why)) = stated.map(check_process_memory) {
        return Reply::error(format!(
            "ERR CONFIG SET failed (possibly related to argument 'process-memory') - {why}"
        ));
    }
    if let Some(refusal) = change_limits(shared, changes) {
        return refusal;
    }
    for (name, value) in changes {
        shared.stop.settings.set(name, value);
        if let Some(warning) = directive_warning(name, value) {
            log::warn!(target: "NodeSync", "{warning}");
        }
    }
    apply(shared, changes);
    if stated.is_some() {
        resize(shared);
    }
    Reply::OK
}

/// Adopts the memory limit that the system sets now. A container can be resized while it runs.
pub fn follow_system_limit(shared: &Shared, system_bytes: u64) {
    let _one_at_a_time = shared.settings.begin_change();
    shared.gauge.set_system_limit(system_bytes);
    resize(shared);
}

/// Sets the memory limit of the process, and each share of that limit which the operator has not
/// chosen.
fn resize(shared: &Shared) {
    let Shared { config, gauge, .. } = shared;
    let stated = shared.server_info.config.read(setting::PROCESS_MEMORY);
    let limit = process_limit(gauge.system_limit(), stated);
    if limit == gauge.limit() {
        return;
    }
    log::info!(target: "NodeSync", "The process may now use {} MB", limit >> 20);
    let shares = MemoryLimits::shares_of(limit);
    gauge.set_limit(limit);
    shared.store.working_memory().set_max(shares.working_bytes());
    shared.search.cursors.lock().set_bytes_max(shares.query_bytes());

    let set_later = shared.stop.settings.list();
    let is_set = |name: &str| {
        config.parameters.iter().any(|(set, _)| *set == name)
            || set_later.iter().any(|(set, _)| set == name)
    };
    let mut changes = Changes::new();
    if config.memory_max.is_none() && !is_set(setting::MAXMEMORY.name()) {
        changes.push((setting::MAXMEMORY.name(), shares.data.to_string()));
    }
    if config.client_memory_max.is_none() && !is_set(setting::MAXMEMORY_CLIENTS.name()) {
        changes.push((setting::MAXMEMORY_CLIENTS.name(), shares.clients.to_string()));
    }
    let refusal = change_limits(shared, &changes);
    debug_assert!(refusal.is_none(), "only a change of maxdisk is refused");
    apply(shared, &changes);
}

/// Passes accepted changes on to the parts of the node that they concern.
fn apply(shared: &Shared, changes: &Changes) {
    let parameters = &shared.server_info.config;
    parameters.change(changes.iter().cloned());

    // These limits follow from the current values alone, so a start and any series of CONFIG SET
    // that reach the same values give the same limits.
    let client_bytes_max = parameters.client_bytes_max();
    shared.clients.memory.set_max(client_bytes_max);
    shared.store.working_memory().set_batch_replies_max(client_bytes_max);
    shared.core.caches.set_keys_max(parameters.read(setting::TRACKING_TABLE_MAX_KEYS) as usize);
    shared.pubsub.set_events(parameters.read(setting::NOTIFY_KEYSPACE_EVENTS));
    shared.statistics.configure(parameters);

    // The following parts get their first values before the node exists, and need only the changes.
    if let Some(time) = setting::KEEP_FLUSHED.changed(changes) {
        shared.files.keep_flushes_for(time);
    }
    if let Some(level) = setting::LOGLEVEL.changed(changes) {
        log::set_max_level(redis_log_level(&level));
    }
    if let Some(limits) = setting::MAXCLIENTS_PER_USER.changed(changes) {
        shared.clients.slots.set_limits(limits.parse().expect("the setting's type has checked it"));
    }
    if setting::AVAILABILITY_ZONE.is_in(changes) {
        announce_zone(shared);
    }
    if setting::MAXMEMORY.is_in(changes) || setting::MAXDISK.is_in(changes) {
        announce_settings(shared);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::harness::start;

    #[test]
    fn only_the_default_shares_follow_a_resized_limit() {
        const MB: u64 = 1 << 20;
        let scratch = tempfile::tempdir().unwrap();
        let node = start(scratch.path(), &["--process-memory", "1600mb"]);
        let shared = &node.shared;
        let set = |name, bytes: u64| configure(shared, &vec![(name, bytes.to_string())]);
        follow_system_limit(shared, 800 * MB);
        assert_eq!(shared.memory_limits(), MemoryLimits::shares_of(800 * MB));
        assert_eq!(shared.store.working_memory().max() as u64, 200 * MB);
        assert_eq!(shared.server_info.config.read(setting::MAXMEMORY), 400 * MB);

        assert_eq!(set("maxmemory", 300 * MB), Reply::OK);
        follow_system_limit(shared, 3_200 * MB);
        let stated = MemoryLimits { process: 1_600 * MB, data: 300 * MB, clients: 200 * MB };
        assert_eq!(shared.memory_limits(), stated);
        assert_ne!(set("process-memory", MB), Reply::OK);
        assert_eq!(set("process-memory", 400 * MB), Reply::OK);
        assert_eq!(shared.memory_limits().clients, 50 * MB);
        assert_eq!(shared.server_info.config.get("max-client-memory"), (50 * MB).to_string());
        assert_eq!(set("maxmemory-clients", 60 * MB), Reply::OK);
        assert_eq!(shared.server_info.config.get("max-client-memory"), (60 * MB).to_string());
        node.stop().unwrap();
    }

    #[test]
    fn each_way_to_limit_the_clients_derives_the_same_limits() {
        const LIMIT: usize = 100 << 20;
        let other = ["--max-client-memory", "1gb"];
        let part = ["--maxmemory", "1gb", "--maxmemory-clients", "10%"];
        for (flags, change) in [
            (&["--max-client-memory", "100mb"][..], None),
            (&["--maxmemory-clients", "100mb"], None),
            (&other, Some(("maxmemory-clients", LIMIT))),
            (&part, Some(("maxmemory", 10 * LIMIT))),
        ] {
            let scratch = tempfile::tempdir().unwrap();
            let node = start(scratch.path(), flags);
            let shared = &node.shared;
            if let Some((name, bytes)) = change {
                assert_eq!(configure(shared, &vec![(name, bytes.to_string())]), Reply::OK);
            }
            assert_eq!(shared.clients.memory.max(), LIMIT, "{flags:?}");
            assert_eq!(shared.store.working_memory().batch_replies_max(), LIMIT, "{flags:?}");
            assert_eq!(shared.server_info.output_bytes_max(), LIMIT / 256, "{flags:?}");
            node.stop().unwrap();
        }
    }
}
