//! Findings about a cluster of several groups: whatever stops commands, moves or transactions
//! between them.

use std::collections::{BTreeMap, BTreeSet};

use nodesync_node::health::GroupReport;
use nodesync_node::health::group::outage_advice;

use super::advice::{Finding, finding};
use crate::tools::status::ClusterView;

/// The findings; none for a single group.
pub fn findings(view: &ClusterView) -> Vec<Finding> {
    if view.groups.is_empty() {
        return Vec::new();
    }
    let mut findings: Vec<Finding> = view.groups.iter().map(|it| group(view, it)).collect();
    let levels = "no slot moves to a lower level, and transactions across groups need level 8; \
                  upgrade all nodes, and remove --feature-level";
    findings.push(agreement(view, "feature level", "feature_level", levels));
    findings.push(agreement(view, "version", "nodesync_version", "finish the upgrade"));
    if view.groups.iter().all(|group| group.in_doubt == 0) {
        findings.push(finding(true, "transactions", "none in doubt".into(), ""));
    }
    findings
}

fn group(view: &ClusterView, group: &GroupReport) -> Finding {
    let members = view.members.iter().filter(|member| member.group == Some(group.number));
    let all = members.clone().count();
    let mut absent = members.filter(|member| member.report.is_none() && !member.is_heard);
    let alive = all - absent.clone().count();
    let stops_moves = absent.any(|member| !member.is_standby);
    let (state, slots) = (&group.state, group.slots.len());
    let text = format!("{state}, {slots} slots, {alive} of {all} members answer");
    let remedy = match outage_advice(group) {
        Some((effect, remedy)) => format!("{effect}; {remedy}"),
        None if alive == 0 => "the other groups reach it, but this machine does not".into(),
        None if stops_moves => "it gives no slots away until all are back".into(),
        None => String::new(),
    };
    finding(remedy.is_empty(), format!("group {}", group.number), text, &remedy)
}

/// Whether all members that answer have the same value in a field of INFO.
fn agreement(view: &ClusterView, subject: &str, field: &str, remedy: &str) -> Finding {
    let mut groups_by_value = BTreeMap::<&str, BTreeSet<u32>>::new();
    for member in &view.members {
        if let Some(report) = &member.report {
            groups_by_value.entry(report.text(field)).or_default().extend(member.group);
        }
    }
    let is_same = groups_by_value.len() == 1;
    let describe = |(value, groups): (&str, BTreeSet<u32>)| {
        let plural = if groups.len() > 1 { "s" } else { "" };
        let groups: Vec<String> = groups.iter().map(u32::to_string).collect();
        format!("{value} in group{plural} {}", groups.join(", "))
    };
    let mut ascending = Vec::from_iter(groups_by_value);
    // As text, level 10 would come before level 9.
    ascending.sort_by_key(|(value, _)| value.parse::<u64>().ok());
    let parts: Vec<String> = ascending.into_iter().map(describe).collect();
    finding(is_same, subject, parts.join("; "), remedy)
}
