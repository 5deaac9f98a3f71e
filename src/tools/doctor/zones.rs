//! Whether each group keeps its majority when it loses one availability zone.

use std::collections::BTreeMap;

use super::advice::{Finding, finding};
use crate::tools::status::ClusterView;

/// A finding for each group; none if no member of the cluster has a zone.
pub fn findings(view: &ClusterView) -> Vec<Finding> {
    if view.members.iter().all(|member| member.zone.is_none()) {
        return Vec::new();
    }
    let groups = view.members.chunk_by(|one, next| one.group == next.group);
    let judged = groups.map(|members| {
        let voters = members.iter().filter(|member| !member.is_standby);
        let zones: Vec<Option<&str>> = voters.map(|member| member.zone.as_deref()).collect();
        spread(members[0].group.map_or("zones".into(), |it| format!("zones of group {it}")), &zones)
    });
    judged.collect()
}

/// Judges the zones of one group's voters.
fn spread(subject: String, zones: &[Option<&str>]) -> Finding {
    let mut counts = BTreeMap::<&str, usize>::new();
    for zone in zones.iter().flatten() {
        *counts.entry(zone).or_default() += 1;
    }
    let (all, unknown) = (zones.len(), zones.iter().filter(|zone| zone.is_none()).count());
    let (text, remedy) = match counts.iter().max_by_key(|(_, count)| **count) {
        // Exactly half is too much as well: the other half is no majority.
        Some((zone, count)) if 2 * count >= all => (
            format!("{zone} holds {count} of {all} voters"),
            "its loss would stop the group; spread the voters over three zones",
        ),
        _ if unknown > 0 => (
            format!("no zone is known of {unknown} of {all} voters"),
            "start each node with --availability-zone",
        ),
        _ => (format!("{all} voters in {} zones, of which any one may fail", counts.len()), ""),
    };
    Finding { is_warning: true, ..finding(remedy.is_empty(), subject, text, remedy) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_well_only_if_it_survives_each_zone() {
        for (zones, is_well, text) in [
            ("a b c", true, "3 voters in 3 zones"),
            ("a a b b c", true, "5 voters in 3 zones"),
            ("a a b", false, "a holds 2 of 3 voters"),
            ("a a b c", false, "a holds 2 of 4 voters"),
            ("a b ?", false, "no zone is known of 1 of 3"),
        ] {
            let zones: Vec<_> = zones.split(' ').map(|it| (it != "?").then_some(it)).collect();
            let found = spread("zones".into(), &zones);
            assert!(found.is_well == is_well && found.text.starts_with(text), "{found:?}");
        }
    }
}
