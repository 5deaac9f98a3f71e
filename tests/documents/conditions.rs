//! The health conditions: docs/reference/metrics.md lists all of them.

use nodesync::health::ConditionKind;

#[test]
fn the_manual_lists_each_kind_with_its_severity() {
    for kind in ConditionKind::ALL {
        let row = format!("| `{}` | {} |", kind.as_str(), kind.severity().as_str());
        assert!(include_str!("../../docs/reference/metrics.md").contains(&row), "{row}");
    }
}
