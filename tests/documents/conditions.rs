//! The alerts of contrib/prometheus-alerts.yml cover each health condition.

use nodesync::health::ConditionKind;

/// The kinds that follow from an operator's command, and need no alert.
const DELIBERATE: [&str; 4] =
    ["maintenance", "indexes_building", "source_copying", "flush_undoable"];

/// The kinds whose alerts read another metric, with the ends of the names of those alerts.
const BY_OTHER_METRICS: [(&str, &str); 11] = [
    ("no_majority", "NoMajority"),
    ("no_leader", "NoLeader"),
    ("group_down", "GroupDown"),
    ("slots_restored_empty", "SlotsRestoredEmpty"),
    ("transactions_in_doubt", "TransactionsInDoubt"),
    ("frequent_elections", "ManyElections"),
    ("disk_full", "DiskFull"),
    ("memory_full", "MemoryFull"),
    ("clock_skew", "Clock"),
    ("archive_failing", "ArchiveFailing"),
    ("archive_incomplete", "ArchiveIncomplete"),
];

#[test]
fn each_kind_has_exactly_one_alert() {
    let rules = include_str!("../../contrib/prometheus-alerts.yml");
    for kind in ConditionKind::ALL {
        let (name, severity) = (kind.as_str(), kind.severity().as_str());
        let accepts = |matcher: &str| {
            let (label, values) = matcher.trim().split_once('"').unwrap();
            let own = if label.starts_with("kind") { name } else { severity };
            values.split(['|', '"']).any(|value| value == own) != label.contains('!')
        };
        let selectors =
            rules.split("nodesync_condition{").skip(1).map(|it| it.split_once('}').unwrap().0);
        let direct = selectors.filter(|selector| selector.split(',').all(accepts)).count();
        let indirect = BY_OTHER_METRICS
            .iter()
            .filter(|it| it.0 == name && rules.contains(&format!("alert: NodeSync{}\n", it.1)));
        assert_eq!(direct + indirect.count(), usize::from(!DELIBERATE.contains(&name)), "{name}");
    }
}
