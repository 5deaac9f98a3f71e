//! Health rules for a member's settings, and for the files of the Redis that it has replaced.
//!
//! They catch what would surprise an operator later: a running value that a restart would change,
//! members that disagree, or an RDB or AOF file that a backup job copies but nothing updates. Each
//! rule reads the member's parsed INFO, and gives a cause and a remedy.

use nodesync_base::types::{Level, counted};

use super::condition::{Condition, ConditionKind as Kind};
use super::report::Report;

/// A dump file older than this is stale: a daily job would have renewed it.
const DUMP_SECONDS_MAX: u64 = 26 * 3600;

pub fn conditions(id: u32, report: &Report) -> Vec<Condition> {
    let mut found = Vec::new();
    let of_setting =
        |kind, field, remedy: &str| Condition::at(id, kind, report.text(field), remedy);
    for field in report.names("setting_differs_") {
        // Each member has its own files, so only identical texts count as the same problem.
        let differs = of_setting(Kind::SettingDiffers, field, &remedy(id, report, field));
        found.push(differs.about(report.text(field)));
    }
    for field in report.names("setting_unequal_") {
        found.push(of_setting(Kind::SettingUnequal, field, remedy_for_unequal(field)).about(field));
    }
    found.extend(hidden_keys(id, report));
    let mut add = |kind, text: &str, remedy| found.push(Condition::at(id, kind, text, remedy));
    if report.is("config_file_valid", "no") {
        let text = "would not start again: its configuration file has a mistake";
        add(
            Kind::ConfigInvalid,
            text,
            "`nodesync config check ARGUMENTS`, with the node's arguments, names it",
        );
    }
    if !report.is("ignored_password_variable", "-") {
        let variable = report.text("ignored_password_variable");
        let text = format!("serves clients without a password, because it ignores {variable}");
        let remedy = "add `--requirepass PASSWORD` to its command, or remove that variable";
        add(Kind::PasswordIgnored, &text, remedy);
    }
    if !report.is("unloaded_data", "-") {
        let text = format!("began without the data in {}", report.text("unloaded_data"));
        // Without --keep, the import would overwrite what clients have written since.
        let remedy = "if it is needed, `nodesync import --node NODE --keep FILE` adds Redis's \
                      files, and --dir names a node's. Then delete the file `unloaded` in the data \
                      directory";
        add(Kind::DataNotLoaded, &text, remedy);
    }
    if !report.is("stale_aof", "-") {
        let text = format!("never writes {}, not even for BGREWRITEAOF", report.text("stale_aof"));
        let remedy = "let any job that copies it send `SAVE` and copy the RDB file instead. Then \
                      move it away";
        add(Kind::AofStale, &text, remedy);
    }
    if !report.is("dump_error", "-") {
        let remedy = "mend that, and repeat `BGSAVE`. Until then, use `nodesync backup`";
        add(Kind::SaveFailed, report.text("dump_error"), remedy);
    }
    let is_from_redis = report.is("dump_written_by", "redis");
    if let Some(seconds) = report.number("dump_age_seconds")
        && (seconds > DUMP_SECONDS_MAX || is_from_redis)
        // Redis's file may then be newer than the node's data, and SAVE is no remedy for that.
        && (!is_from_redis || report.is("unloaded_data", "-"))
    {
        let file = report.text("dump_file");
        let text = format!("renews {file} only on request, and it is {} old", age(seconds));
        add(
            Kind::DumpStale,
            &text,
            "let the job that copies it send `SAVE` first, or move it away",
        );
    }
    found
}

fn remedy(id: u32, report: &Report, field: &str) -> String {
    let demote = report.command(&format!("member demote {id}"));
    let level = Level(report.text("feature_level").parse().unwrap_or_default());
    let level_known = Level(report.text("feature_level_known").parse().unwrap_or_default());
    let remedy = match field.trim_start_matches("setting_differs_") {
        "users" => {
            "edit the declared users and restart; with --aclfile, run `ACL LOAD` or `ACL SAVE`"
        }
        "maxmemory_policy" => {
            "edit the setting and restart, or run `CONFIG SET maxmemory-policy VALUE`"
        }
        "maxmemory_quota" if !level.rules().has_quotas => {
            "upgrade all nodes: quotas need feature level 11"
        }
        "maxmemory_quota" => {
            "edit the setting and restart, or run `CONFIG SET maxmemory-quota VALUE`"
        }
        "encrypt_to" => {
            "restart the node with the cluster's value, or with a new one to change that"
        }
        // The highest feature level that the node knows tells its release. An older release would
        // take the new password as its only peer secret.
        "password" if !level_known.rules().reads_all_proofs => {
            "upgrade all nodes; then write the present password into the setting, and restart"
        }
        "password" => "write the cluster's present password into the setting, and restart",
        "peer_secret" => "restart that node with the new password, or remove it from the cluster",
        "no_password" => "give it the password of the others again, and restart it",
        "peer_secret_file" | "tls_files" => "mend the files; the node reads them again by itself",
        "feature_level" => "edit the setting and restart; a cluster's level never falls",
        "peers" => {
            "list the other members under `peers` in its file, in place of any `join`; this \
             needs no restart"
        }
        "maxclients" => "edit the file, or restart the node with a higher limit on open files",
        "standby" => &format!("edit the setting and restart, or run {demote}"),
        _ => "edit the file, or restart the node to apply it",
    };
    remedy.into()
}

fn remedy_for_unequal(field: &str) -> &'static str {
    match field.trim_start_matches("setting_unequal_") {
        "maxmemory" | "maxdisk" => {
            "start all members with the same value: the lowest one limits the group"
        }
        _ => "start all members with the same value",
    }
}

fn hidden_keys(id: u32, report: &Report) -> Option<Condition> {
    let keys = counted(report.number("hidden_keys").filter(|count| *count > 0)?, "key", "keys");
    let text = format!("hides {keys}: its `databases` is too low for clients to select them");
    let remedy =
        format!("start all members with `--databases {}`", report.text("databases_needed"));
    Some(Condition::at(id, Kind::KeysHidden, &text, &remedy))
}

fn age(seconds: u64) -> String {
    match seconds {
        ..3600 => counted(seconds / 60, "minute", "minutes"),
        3600..172_800 => counted(seconds / 3600, "hour", "hours"),
        _ => counted(seconds / 86_400, "day", "days"),
    }
}
