//! CONFIG SET: the parameters that a running node can change.

use std::sync::atomic::Ordering;

use crate::node::state::queues::SnapshotWork;
use crate::node::state::shared::Shared;
use crate::protocol::{Changes, Reply};
use crate::replica::Input;

/// Redis's name of a log level; `None` for one that Redis does not have.
pub fn level_name(level: log::LevelFilter) -> Option<&'static str> {
    match level {
        log::LevelFilter::Off | log::LevelFilter::Error => None,
        log::LevelFilter::Warn => Some("warning"),
        log::LevelFilter::Info => Some("notice"),
        log::LevelFilter::Debug => Some("verbose"),
        log::LevelFilter::Trace => Some("debug"),
    }
}

/// The limit on the memory of clients: bytes, or a percentage of `maxmemory`. 0 means no limit.
fn client_bytes(value: &str, maxmemory: &str) -> usize {
    let number = |text: &str| text.parse::<usize>().unwrap_or(0);
    let bytes = match value.strip_suffix('%') {
        Some(percent) => number(maxmemory) / 100 * number(percent),
        None => number(value),
    };
    if bytes == 0 { usize::MAX } else { bytes }
}

/// Repeats the changes from before a restart that the node has made by itself.
pub fn restore_settings(shared: &Shared) {
    for (name, value) in shared.stop.settings.list() {
        // The restart may have loaded another version of the program.
        let change = shared.server_info.config.parse(name.as_bytes(), value.as_bytes());
        let reply = change.map(|change| configure(shared, &vec![change]));
        if matches!(reply, Err(_) | Ok(Reply::Error(_))) {
            log::warn!(target: "NodeSync", "The restart has lost the value of CONFIG SET {name}");
        }
    }
}

/// Applies all `changes`, or none of them.
pub fn configure(shared: &Shared, changes: &Changes) -> Reply {
    let parameters = &shared.server_info.config;
    let number = |value: &str| value.parse::<usize>().unwrap_or(usize::MAX);
    let clients = changes.iter().find(|(name, _)| *name == "maxclients");
    // Each client needs a descriptor, and the node has reserved those that it needs itself.
    if clients.is_some_and(|(_, value)| number(value) > shared.room.clients) {
        return Reply::error(format!(
            "ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating \
             system is not able to handle the specified number of clients, try with {}",
            shared.room.clients
        ));
    }
    for (name, value) in changes {
        shared.stop.settings.set(name, value);
        match *name {
            "maxclients" => shared.maxclients.store(number(value), Ordering::Relaxed),
            "maxmemory" => {
                let bytes = value.parse().unwrap_or(0);
                shared.store.bound_memory(bytes);
                shared.core.step([Input::MemoryBound(bytes)]);
            }
            "maxmemory-clients" => {
                let bytes = client_bytes(value, &parameters.get("maxmemory"));
                shared.clients.memory.set_max(bytes);
            }
            "keep-flushed" => {
                shared.kept_flushes.set_keep_seconds(number(value) as u64);
                let _ = shared.snapshot_work.send(SnapshotWork::TrimFlushes);
            }
            "tracking-table-max-keys" => shared.core.caches.set_keys_max(number(value)),
            "notify-keyspace-events" => shared.pubsub.set_events(value),
            "loglevel" => log::set_max_level(match &**value {
                "warning" => log::LevelFilter::Warn,
                "notice" => log::LevelFilter::Info,
                "verbose" => log::LevelFilter::Debug,
                _ => log::LevelFilter::Trace,
            }),
            _ => {}
        }
    }
    parameters.change(changes.iter().cloned());
    shared.statistics.configure(parameters);
    Reply::OK
}
