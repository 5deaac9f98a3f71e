//! Backups, the undoing of a mistake, and the restore of a lost cluster.

use std::fs;

use super::members::extend_first_group;
use crate::checks::status_names;
use crate::operator::Operator;

/// backups.md, "Making backups".
pub fn back_up(operator: &mut Operator) {
    let (asked, writes) = (operator.any_running(), operator.writers.count());
    let _ = fs::remove_file(operator.site.path("monday.backup"));
    let key = &operator.site.public_key;
    operator.run_at(asked, &format!("backup --encrypt-to {key} monday.backup"));
    assert!(operator.run("backup inspect monday.backup").contains("sound"));
    operator.writes_in_backup = Some(writes);
}

/// undo.md, "Undoing a FLUSHALL".
pub fn undo_flush(operator: &mut Operator) {
    let asked = operator.any_running();
    operator.wait_until_archived();
    // A repeated flush would be a second mistake.
    operator.step("FLUSHALL");
    operator.wait_until_healthy(asked);
    operator.site.call(asked, &["FLUSHALL"]).unwrap();
    operator.site.has_flushed = true;
    status_names(operator, asked, "flush_undoable");
    operator.wait_until_archived();
    let history = format!("archive --from-cluster {}", operator.cluster_id());
    let events = operator.run(&format!("archive log {history}"));
    let before = latest_flush(&events);
    let _ = fs::remove_file(operator.site.path("before.jsonl"));
    operator.run(&format!("export --archive {history} --before {before} before.jsonl"));
    operator.run_at(asked, "import --keep before.jsonl");
}

/// The point of the latest flush in the output of `archive log`, as `--before` takes it.
fn latest_flush(events: &str) -> String {
    let mut group = "";
    let flushes = events.lines().filter_map(|line| {
        if let Some((_, rest)) = line.split_once(", group ") {
            group = rest.split(',').next()?;
        }
        let mut words = line.contains("FLUSHALL").then(|| line.split_whitespace())?;
        Some((words.next()?, group, words.next()?))
    });
    let (_, group, index) = flushes.max().unwrap_or_else(|| panic!("no flush in {events}"));
    if index.contains(':') { index.into() } else { format!("{group}:{index}") }
}

/// lost-cluster.md, after the loss of all nodes: from the archive, from a fresh backup, or from one
/// that is several recipes old.
pub fn restore(operator: &mut Operator) {
    let groups = operator.site.groups();
    let (source, saved) = if operator.chance(1, 2) {
        let saved = operator.wait_until_archived();
        (format!("--archive archive --from-cluster {}", operator.cluster_id()), saved)
    } else {
        if operator.chance(1, 2) || operator.writes_in_backup.is_none() {
            back_up(operator);
        }
        ("monday.backup".into(), operator.writes_in_backup.unwrap())
    };
    operator.step("all nodes are lost");
    for machine in &mut operator.site.machines {
        machine.kill();
        machine.lose_directory();
        // A restore numbers the groups from 1.
        machine.group = 1 + groups.binary_search(&machine.group).unwrap() as u32;
    }
    operator.writers.forget_after(saved);
    operator.site.has_flushed = false;
    extend_first_group(operator);
    let count = groups.len();
    for group in operator.site.groups() {
        let founder = operator.any(&operator.site.members(group));
        lead_joins_to(operator, founder);
        let file = operator.site.machines[founder].path("nodesync.toml");
        let place =
            operator.site.has_had_groups.then(|| format!("--groups {count} --group {group}"));
        let place = place.unwrap_or_default();
        operator.run(&format!("restore {source} {place} --config {}", file.display()));
    }
    for at in operator.shuffled() {
        operator.start(at);
    }
}

/// Points each `join` at the founder if it names no member, or a member that has `join` itself.
/// The log of such a node would say that it waits for that address.
fn lead_joins_to(operator: &mut Operator, founder: usize) {
    let site = &mut operator.site;
    let address = site.machines[founder].address();
    for at in site.peers(founder) {
        let Some(named) = site.machines[at].text("join") else { continue };
        let mut peers = site.peers(at).into_iter().map(|peer| &site.machines[peer]);
        if !peers.any(|peer| peer.address() == named && peer.has("peers")) {
            site.machines[at].join(&address);
        }
    }
}
