//! The table of the groups of a cluster.

use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::size;
use nodesync_node::health::GroupReport;

use crate::tools::table::{Column, fitting_table, span};

const COLUMNS: [Column; 7] = [
    Column::Right("group"),
    Column::Left("state"),
    Column::Left("slots"),
    Column::Right("keys"),
    Column::Right("leader"),
    Column::Left("members"),
    Column::Left("move"),
];

/// The columns that a narrow terminal does without, the least important one first.
const LEAST: [&str; 3] = ["members", "leader", "keys"];

fn row(group: &GroupReport) -> Vec<String> {
    let members: Vec<&str> = group.members.iter().map(|(_, address)| address.as_str()).collect();
    let (moving, speed) = (ranges(&group.moving), speed([group]));
    let order = match (group.to, group.note.as_str()) {
        (None, "") => "-".into(),
        (None, note) => format!("ended: {note}"),
        (Some(to), "") => format!("{moving} to group {to}{speed}"),
        (Some(to), note) => format!("{moving} to group {to}{speed}, {note}"),
    };
    vec![
        group.number.to_string(),
        group.state.clone(),
        ranges(&group.slots),
        group.keys.to_string(),
        group.leader.map_or("-".into(), |leader| leader.to_string()),
        members.join(","),
        order,
    ]
}

/// The joint speed of the moves of these sources, as the end of a phrase: `, 2.0mb/s, 40s left`.
/// Empty unless all of them copy, because the time of the others is unknown.
pub fn speed<'a>(sources: impl IntoIterator<Item = &'a GroupReport>) -> String {
    let each = sources.into_iter().map(|source| source.bytes_per_second.zip(source.seconds_left));
    let each: Vec<(u64, u64)> = each.collect::<Option<_>>().unwrap_or_default();
    let Some(seconds) = each.iter().map(|(_, seconds)| *seconds).max() else {
        return String::new();
    };
    let rate = size(each.iter().map(|(rate, _)| rate).sum());
    format!(", {rate}/s, {} left", span(seconds.saturating_mul(1000)))
}

/// Slots as ranges, such as `0-99,512`; a dash for none.
pub fn ranges(slots: &SlotSet) -> String {
    if slots.is_empty() { "-".into() } else { slots.to_string() }
}

/// A row for each group, for a terminal of `width` columns.
pub fn group_table(groups: &[GroupReport], width: Option<usize>) -> String {
    let rows: Vec<Vec<String>> = groups.iter().map(row).collect();
    fitting_table(&COLUMNS, &rows, &LEAST, width)
}
