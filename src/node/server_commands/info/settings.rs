//! The fields of INFO's section Persistence that let an operator notice a wrong setting: the state
//! of the dump file (the RDB file of SAVE), the encryption keys, settings that differ between nodes
//! or from their files, and keys that `databases` hides.

use std::sync::atomic::Ordering;

use nodesync_base::types::Database;
use nodesync_base::types::Encryption;
use nodesync_raft::replica::Status;

use super::privacy::without_key;
use super::{line, yes_or_no};
use crate::state::shared::Shared;

/// Appends Redis's fields about its RDB file. Without a dump file they describe the node's
/// snapshots.
pub fn saves(shared: &Shared, status: &Status, out: &mut String) {
    let changes = shared.store.counters.changes();
    let saves = shared.saves.status();
    let saved_at = match shared.config.dump_file() {
        Some(_) => saves.saved_at,
        None => shared.samples.saved_at.load(Ordering::Relaxed),
    };
    let has_failed = status.snapshot_failed || saves.error.is_some();
    line(out, "rdb_changes_since_last_save", changes.saturating_sub(saves.changes));
    line(out, "rdb_bgsave_in_progress", u8::from(saves.is_running));
    line(out, "rdb_last_save_time", saved_at);
    line(out, "rdb_last_bgsave_status", if has_failed { "err" } else { "ok" });
    if let Some(error) = &saves.error {
        line(out, "dump_error", plain(&without_key(error)));
    }
}

/// Appends the keys that encrypt backups and the archive, whether the cluster has recorded this
/// node's settings, the differences that the thread `settings` has found, the renamed commands, and
/// the refused links to other nodes.
pub fn fields(shared: &Shared, out: &mut String) {
    // Until the node knows its encryption keys, it must not tell `nodesync backup` that there are
    // none.
    let likely = || match shared.store.metadata().encryption() {
        cluster if cluster.is_on() => Encryption::clone(&cluster),
        _ => shared.declarer().encryption,
    };
    line(out, "encrypt_to", plain(&shared.encryption().unwrap_or_else(likely).to_string()));
    line(out, "settings_declared", yes_or_no(shared.has_declared()));
    shared.settings.for_each_finding(|name, text| line(out, name, plain(text)));
    // The new names of renamed commands serve as passwords, so no reply shows them.
    let renamed: Vec<&str> = shared.server_info.access.renames.original_names().collect();
    if !renamed.is_empty() {
        line(out, "renamed_commands", renamed.join(","));
    }
    if let Some(refusals) = shared.links.describe_refusals() {
        line(out, "refused_links", refusals);
    }
}

/// Appends the number of keys in databases that clients cannot select, and the value of `databases`
/// that would show all keys.
pub fn hidden_keys(shared: &Shared, out: &mut String) {
    let (mut hidden, mut needed) = (0, 1);
    for (number, database) in Database::all().enumerate() {
        let keys = shared.store.published.stats_of(database).keys;
        if keys > 0 {
            needed = number + 1;
        }
        if number >= shared.config.databases {
            hidden += keys;
        }
    }
    line(out, "hidden_keys", hidden);
    line(out, "databases_needed", needed);
}

/// Escapes line breaks, and the `=` at which clients split a value.
fn plain(text: &str) -> String {
    let escaped = |letter: char| match letter {
        _ if letter == '=' || letter.is_control() => format!("\\x{:02x}", u32::from(letter)),
        _ => letter.into(),
    };
    text.chars().map(escaped).collect()
}
