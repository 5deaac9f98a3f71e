//! `/metrics` exports the node's figures for Prometheus, in its text format (version 0.0.4).
//! docs/reference/metrics.md is generated from their help texts.
//!
//! Most figures are lines of INFO under the names that Prometheus expects. So one place computes
//! them, and INFO and `/metrics` always agree. The functions `of_…` add the other figures, mostly
//! with labels: health conditions, peers, Raft groups, commands, and the stages of a write through
//! the log.

use std::fmt::{Display, Write};

use nodesync_raft::replica::RoleName;

use super::Response;
use crate::health::{self, Condition, ConditionKind, DatabaseReport, Report};
use crate::monitoring::stages::StageHistogram;
use crate::server_commands::info;
use crate::server_commands::info::groups::groups;
use crate::state::shared::Shared;
use crate::version::{COMMIT, VERSION};

const GAUGE: &str = "gauge";
const COUNTER: &str = "counter";

/// For each figure: its name, its type, its line in INFO, the factor to its unit, and its
/// description.
const FIGURES: &str = include_str!("metrics.txt");

/// The upper bounds of the histogram buckets for commands: these powers of two, in microseconds.
const POWERS: [u32; 11] = [4, 6, 8, 10, 12, 14, 16, 18, 20, 22, 24];

/// The response to `/metrics`.
pub fn metrics(shared: &Shared) -> Response {
    let info = info::info(shared, &["default".into()], nodesync_base::types::Database::ZERO);
    let report = Report::parse(&info);
    let value = |field| number(report.text(field));
    let mut page = MetricsText(String::with_capacity(32 << 10));
    for figure in FIGURES.lines() {
        let mut cells = figure.split('|').map(str::trim);
        let mut cell = || cells.next().unwrap_or_default();
        let (name, kind, field, factor, help) = (cell(), cell(), cell(), cell(), cell());
        if let Some(value) = value(field) {
            page.head(name, kind, help);
            page.sample(name, "", value * number(factor).unwrap_or(1.0));
        }
    }
    if let (Some(user), Some(system)) = (value("used_cpu_user"), value("used_cpu_sys")) {
        page.head("cpu_seconds_total", COUNTER, "CPU time of the process.");
        page.sample("cpu_seconds_total", "", user + system);
    }
    page.of_health(&report);
    page.of_databases(&report);
    page.of_the_cluster(shared);
    page.of_groups(shared);
    page.of_commands(shared);
    page.of_stages(shared);
    Response::new("200 OK", "text/plain; version=0.0.4; charset=utf-8", page.0)
}

/// The value of a line of INFO as a number. Words such as `yes` and `no` become 1 and 0.
fn number(text: &str) -> Option<f64> {
    match text {
        "yes" | "ok" | "up" => Some(1.0),
        "no" | "err" | "down" | "stopped" | "fenced" => Some(0.0),
        text => text.parse().ok(),
    }
}

/// The text of the response while it is written.
struct MetricsText(String);

impl MetricsText {
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "# HELP nodesync_{name} {help}");
        let _ = writeln!(self.0, "# TYPE nodesync_{name} {kind}");
    }

    /// Appends a sample, with `labels` such as `peer="5001"`.
    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        let (open, close) = if labels.is_empty() { ("", "") } else { ("{", "}") };
        let _ = writeln!(self.0, "nodesync_{name}{open}{labels}{close} {value}");
    }

    fn histogram(&mut self, name: &str, labels: &str, buckets: &[(u64, u64)], sum: (u64, u64)) {
        let (count, micros) = sum;
        let bucket = format!("{name}_bucket");
        for (micros, up_to) in buckets {
            let end = *micros as f64 / 1e6;
            self.sample(&bucket, &format!("{labels},le=\"{end}\""), up_to);
        }
        self.sample(&bucket, &format!("{labels},le=\"+Inf\""), count);
        self.sample(&format!("{name}_sum"), labels, micros as f64 / 1e6);
        self.sample(&format!("{name}_count"), labels, count);
    }

    fn of_health(&mut self, report: &Report) {
        let mut conditions = health::conditions(report);
        self.head("ready", GAUGE, "1 if /readyz answers 200.");
        self.sample("ready", "", u8::from(!conditions.iter().any(Condition::blocks_readiness)));
        // A live peer exports its own conditions, so that an alert names the right instance.
        conditions.retain(|condition| {
            condition.node.is_none()
                || condition.node == report.id()
                || condition.kind == ConditionKind::MemberDown
        });
        self.head("condition", GAUGE, "1 if the node or its cluster has a condition of this kind.");
        for kind in ConditionKind::ALL {
            let (name, severity) = (kind.as_str(), kind.severity().as_str());
            let labels = format!("kind=\"{name}\",severity=\"{severity}\"");
            self.sample(
                "condition",
                &labels,
                u8::from(conditions.iter().any(|condition| condition.kind == *kind)),
            );
        }
    }

    fn of_databases(&mut self, report: &Report) {
        let databases = DatabaseReport::all_of(report);
        let databases = databases.iter().map(|it| (format!("db=\"{}\"", it.number), it));
        self.head("database_bytes", GAUGE, "Size of a database's records in the node's group.");
        for (labels, database) in databases.clone() {
            self.sample("database_bytes", &labels, database.bytes);
        }
        self.head("database_quota_bytes", GAUGE, "The maxmemory-quota of a database that has one.");
        for (labels, database) in databases.filter(|(_, database)| database.quota > 0) {
            self.sample("database_quota_bytes", &labels, database.quota);
        }
    }

    fn of_the_cluster(&mut self, shared: &Shared) {
        let status = shared.core.status();
        self.head("build_info", GAUGE, "Version and commit of the binary.");
        let labels = format!("version=\"{VERSION}\",commit=\"{COMMIT}\"");
        self.sample("build_info", &labels, 1);
        self.head("role", GAUGE, "1 for the role that the node has.");
        use RoleName::{Candidate, Follower, Joining, Leader, Standby};
        for role in [Leader, Follower, Candidate, Joining, Standby] {
            let labels = format!("role=\"{}\"", role.as_str());
            self.sample("role", &labels, u8::from(status.role == role));
        }
        self.head("leader_id", GAUGE, "The id of the leader; 0 if there is none.");
        self.sample("leader_id", "", status.leader.map_or(0, |leader| leader.0));
        self.head("campaigns_total", COUNTER, "Elections that this node has started, by cause.");
        for (cause, count) in shared.core.journal.campaigns() {
            self.sample("campaigns_total", &format!("cause=\"{cause}\""), count);
        }
        self.head("disk_full", GAUGE, "1 if the disk has no free space for the log.");
        self.sample("disk_full", "", u8::from(status.disk_full));
        self.head("memory_full", GAUGE, "1 if a member has reached its memory limit.");
        self.sample("memory_full", "", u8::from(status.memory_full));
        let stats = shared.store.stats();
        self.head("keys", GAUGE, "Keys in the node's group.");
        self.sample("keys", "", stats.keys);
        self.head("keys_with_deadline", GAUGE, "Keys with a TTL.");
        self.sample("keys_with_deadline", "", stats.expires);
        let peers = status.peers.iter().map(|peer| (format!("peer=\"{}\"", peer.id), peer));
        self.head("peer_alive", GAUGE, "1 if this node considers the peer alive.");
        for (labels, peer) in peers.clone() {
            self.sample("peer_alive", &labels, u8::from(peer.alive));
        }
        self.head("peer_lag_entries", GAUGE, "Entries of the leader's log that the peer lacks.");
        for (labels, peer) in peers.clone() {
            let lag = peer.matched.map(|matched| status.leader_last.saturating_sub(matched));
            self.sample("peer_lag_entries", &labels, lag.unwrap_or(status.leader_last));
        }
        self.head("peer_silence_seconds", GAUGE, "Time since the peer's last message.");
        for (labels, peer) in peers {
            self.sample("peer_silence_seconds", &labels, shared.silence(peer.id).as_secs_f64());
        }
    }

    fn of_groups(&mut self, shared: &Shared) {
        let groups = groups(shared);
        // The label is not named `group`, because many set-ups give their targets a label of that
        // name.
        let groups = groups.iter().map(|group| (format!("raft_group=\"{}\"", group.number), group));
        self.head("group_info", GAUGE, "The node's group, as a label to join with.");
        for (labels, _) in groups.clone().filter(|(_, group)| group.is_own) {
            self.sample("group_info", &labels, 1);
        }
        self.head("group_serving", GAUGE, "1 if the group answers, has a leader and may serve.");
        for (labels, group) in groups.clone() {
            self.sample("group_serving", &labels, u8::from(group.state == "serving"));
        }
        self.head("group_slots", GAUGE, "Slots that the group owns.");
        for (labels, group) in groups {
            self.sample("group_slots", &labels, group.slots.len());
        }
        self.head("slots_restored_empty", GAUGE, "Slots that the group's restored backup lacked.");
        self.sample("slots_restored_empty", "", shared.store.groups.restored_empty().len());
    }

    fn of_commands(&mut self, shared: &Shared) {
        const NAME: &str = "command_duration_seconds";
        let commands = shared.statistics.commands();
        self.head("commands_failed_total", COUNTER, "Commands that were answered with an error.");
        for (command, usage) in commands.iter().filter(|(_, usage)| usage.failed > 0) {
            let labels = format!("command=\"{command}\"");
            self.sample("commands_failed_total", &labels, usage.failed);
        }
        self.head(NAME, "histogram", "Time from a command's last byte to its reply.");
        for (command, usage) in &commands {
            let buckets = POWERS.map(|power| (1 << power, usage.below(1 << power)));
            let labels = format!("command=\"{command}\"");
            self.histogram(NAME, &labels, &buckets, (usage.tracked(), usage.micros));
        }
    }

    fn of_stages(&mut self, shared: &Shared) {
        const NAME: &str = "stage_duration_seconds";
        self.head(NAME, "histogram", "Time of strong writes by stage.");
        for (stage, times) in shared.core.stages.all() {
            let times: &StageHistogram = times;
            let buckets: Vec<(u64, u64)> = times
                .cumulated()
                .filter(|(end, _)| end.trailing_zeros().is_multiple_of(2))
                .collect();
            self.histogram(NAME, &format!("stage=\"{stage}\""), &buckets, times.totals());
        }
    }
}
