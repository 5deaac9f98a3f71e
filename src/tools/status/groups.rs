//! The groups of a cluster: what a node reports of them, and their table.

use std::collections::BTreeMap;

use crate::tools::table::{Column, fitting_table};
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
            restored_empty: SlotSet::default(),
        }
    }

    /// True if it answers, has a leader and may serve its slots.
    pub fn is_serving(&self) -> bool {
        self.state == "serving"
    }

    pub(super) fn has_member_at(&self, address: &str) -> bool {
        self.members.iter().any(|(_, own)| own == address)
    }

    fn row(&self) -> Vec<String> {
        let members: Vec<&str> = self.members.iter().map(|(_, address)| address.as_str()).collect();
        let order = match (self.to, self.note.as_str()) {
            (None, "") => "-".into(),
            (None, note) => format!("ended: {note}"),
            (Some(to), "") => format!("{} to group {to}", ranges(&self.moving)),
            (Some(to), note) => format!("{} to group {to}, {note}", ranges(&self.moving)),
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
