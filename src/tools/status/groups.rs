//! The groups of a cluster: what a node reports of them, and their table.

use std::collections::BTreeMap;

use crate::tools::table::{Column, fitting_table, size, span};
use crate::types::groups::SlotSet;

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

/// A group, as SLOTS LIST and INFO describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReport {
    /// Its number.
    pub number: u32,
    /// `serving`, or why it does not serve.
    pub state: String,
    /// The slots that it owns.
    pub slots: SlotSet,
    /// The number of its keys.
    pub keys: u64,
    /// Its leader.
    pub leader: Option<u32>,
    /// The ids and addresses of its members.
    pub members: Vec<(u32, String)>,
    /// The slots that it has yet to give away.
    pub moving: SlotSet,
    /// Their destination.
    pub to: Option<u32>,
    /// What the move waits for, or why the latest one has ended early.
    pub note: String,
    /// The rate of the move, while its copy is under way.
    pub bytes_per_second: Option<u64>,
    /// The time that the move still needs at that rate.
    pub seconds_left: Option<u64>,
    /// The number of its transactions in doubt. Only its own members know them.
    pub in_doubt: u64,
    /// The groups whose decisions these wait for.
    pub awaited_deciders: Vec<u32>,
    /// The slots that its restored backup lacked. Only its own members know them.
    pub restored_empty: SlotSet,
}

impl GroupReport {
    /// Reads the fields of a group. Blanks separate the items of a list.
    pub fn new(number: u32, fields: &BTreeMap<&str, &str>) -> GroupReport {
        let text = |name| fields.get(name).copied().unwrap_or_default();
        let member = |text: &str| {
            // SLOTS LIST writes `ID=ADDRESS`, and INFO `ID@ADDRESS`.
            let (id, address) = text.split_once(['=', '@'])?;
            Some((id.parse().ok()?, address.to_owned()))
        };
        GroupReport {
            number,
            state: text("state").into(),
            slots: slots(text("slots")),
            keys: text("keys").parse().unwrap_or(0),
            leader: text("leader").parse().ok(),
            members: text("members").split(' ').filter_map(member).collect(),
            moving: slots(text("moving")),
            to: text("to").parse().ok(),
            note: text("note").into(),
            bytes_per_second: text("bytes_per_second").parse().ok(),
            seconds_left: text("seconds_left").parse().ok(),
            in_doubt: 0,
            awaited_deciders: Vec::new(),
            restored_empty: SlotSet::default(),
        }
    }

    /// True if it answers, has a leader and may serve its slots.
    pub fn is_serving(&self) -> bool {
        self.state == "serving"
    }

    /// What an operator should know or do, if its own log keeps it from serving.
    pub fn remedy(&self) -> Option<&'static str> {
        match self.state.as_str() {
            "unconfirmed" => Some(
                "it was restored, and serves once all other groups have answered; at new \
                 addresses, all groups but the first need --extend",
            ),
            "replaced" => Some("a restored copy has its place; stop these nodes"),
            "removed" => Some("it has left the cluster; stop these nodes, and ask another one"),
            _ => None,
        }
    }

    /// Its transactions in doubt as a sentence, if it has any.
    pub fn doubt(&self) -> Option<String> {
        let (number, deciders) = (self.number, self.awaited_deciders.iter().map(u32::to_string));
        let subject = match self.in_doubt {
            0 => return None,
            1 => "1 transaction is".into(),
            count => format!("{count} transactions are"),
        };
        let deciders = deciders.collect::<Vec<_>>().join(" and group ");
        Some(format!(
            "group {number}: {subject} in doubt, with keys locked until group {deciders} decides"
        ))
    }

    pub(super) fn has_member_at(&self, address: &str) -> bool {
        self.members.iter().any(|(_, own)| own == address)
    }

    fn row(&self) -> Vec<String> {
        let members: Vec<&str> = self.members.iter().map(|(_, address)| address.as_str()).collect();
        let (moving, speed) = (ranges(&self.moving), speed([self]));
        let order = match (self.to, self.note.as_str()) {
            (None, "") => "-".into(),
            (None, note) => format!("ended: {note}"),
            (Some(to), "") => format!("{moving} to group {to}{speed}"),
            (Some(to), note) => format!("{moving} to group {to}{speed}, {note}"),
        };
        vec![
            self.number.to_string(),
            self.state.clone(),
            ranges(&self.slots),
            self.keys.to_string(),
            self.leader.map_or("-".into(), |leader| leader.to_string()),
            members.join(","),
            order,
        ]
    }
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

/// Reads ranges of slots with blanks between them.
pub(super) fn slots(text: &str) -> SlotSet {
    let mut slots = SlotSet::default();
    text.split(' ').flat_map(str::parse).for_each(|range| slots.set(range, true));
    slots
}

/// Slots as ranges, such as `0-99,512`; a dash for none.
pub fn ranges(slots: &SlotSet) -> String {
    if slots.is_empty() { "-".into() } else { slots.to_string() }
}

/// A row for each group, for a terminal of `width` columns.
pub fn group_table(groups: &[GroupReport], width: Option<usize>) -> String {
    let rows: Vec<Vec<String>> = groups.iter().map(GroupReport::row).collect();
    fitting_table(&COLUMNS, &rows, &LEAST, width)
}
