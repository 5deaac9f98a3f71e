//! Merges health conditions for display. Several members often report the same problem, and the
//! operator should read it once, with the list of those members.

use super::condition::{Condition, ConditionKind};

/// One condition for each [problem](Condition::fact): the first that reports it. Its cause ends
/// with the other members that report the same.
pub fn merged(conditions: &[Condition]) -> Vec<Condition> {
    let mut facts: Vec<Vec<&Condition>> = Vec::new();
    for condition in conditions {
        let fact = condition.fact();
        match facts.iter_mut().find(|alike| alike[0].fact() == fact) {
            Some(alike) => alike.push(condition),
            None => facts.push(vec![condition]),
        }
    }
    facts.iter().map(|alike| joined(alike[0], &alike[1..])).collect()
}

fn joined(first: &Condition, others: &[&Condition]) -> Condition {
    let mut parts = Vec::new();
    for alike in others.chunk_by(|one, next| one.group == next.group) {
        let is_other_group = alike[0].group != first.group;
        // The cause of an unequal setting names both members already.
        if !is_other_group && first.kind == ConditionKind::SettingUnequal {
            continue;
        }
        let mut subjects: Vec<&str> = Vec::new();
        for Condition { subject, .. } in alike {
            let is_named = !is_other_group && *subject == first.subject;
            if !subject.is_empty() && !is_named && !subjects.contains(&subject.as_str()) {
                subjects.push(subject);
            }
        }
        // Name the group, because node ids repeat between groups.
        let group = alike[0].group.filter(|_| is_other_group);
        parts.extend(match (group, subjects.join(", ")) {
            (None, subjects) => Some(subjects).filter(|text| !text.is_empty()),
            (Some(group), subjects) if subjects.is_empty() => Some(format!("group {group}")),
            (Some(group), subjects) => Some(format!("{subjects} in group {group}")),
        });
    }
    let mut condition = first.clone();
    if !parts.is_empty() {
        condition.cause += &format!(" (likewise {})", parts.join("; "));
    }
    condition
}
