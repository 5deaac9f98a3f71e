//! Findings about a cluster of several groups: whatever stops commands, moves or transactions
//! between them.

use std::collections::{BTreeMap, BTreeSet};

use super::advice::{Finding, finding};
use crate::tools::status::{ClusterView, GroupReport};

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
    let doubts: Vec<String> = view.groups.iter().filter_map(GroupReport::doubt).collect();
    let text = if doubts.is_empty() { "none in doubt".into() } else { doubts.join("; ") };
    let remedy = "give the deciding group a majority, or restore it";
    findings.push(finding(doubts.is_empty(), "transactions", text, remedy));
    findings
}

fn group(view: &ClusterView, group: &GroupReport) -> Finding {
    let members = view.members.iter().filter(|member| member.group == Some(group.number));
    let all = members.clone().count();
    let alive = members.filter(|member| member.report.is_some() || member.is_heard).count();
    let (state, slots) = (&group.state, group.slots.len());
    let text = format!("{state}, {slots} slots, {alive} of {all} members answer");
    let remedy = match state.as_str() {
        "serving" if alive == 0 => Some("the other groups reach it, but this machine does not"),
        "serving" if alive < all => Some("it gives no slots away until all are back"),
        "serving" => None,
        _ if let Some(remedy) = group.remedy() => Some(remedy),
        _ if slots == 0 => Some("backups of the cluster fail; start its nodes"),
        _ => Some("commands for its slots and backups of the cluster fail; start its nodes"),
    };
    finding(remedy.is_none(), format!("group {}", group.number), text, remedy.unwrap_or_default())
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
    let parts: Vec<String> = groups_by_value.into_iter().map(describe).collect();
    finding(is_same, subject, parts.join("; "), remedy)
}
