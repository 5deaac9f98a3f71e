//! Parses what a node says about one Raft group of a sharded cluster, in INFO or SLOTS LIST. The
//! health rules and the tools work on this typed form.

use std::collections::BTreeMap;

use nodesync_base::types::groups::SlotSet;

/// A group, as SLOTS LIST and INFO describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReport {
    /// The group's id.
    pub number: u32,
    /// The `cluster_id` of its members. SLOTS LIST and older releases do not report it.
    pub cluster_id: Option<String>,
    /// `serving`, or the reason why the group does not serve.
    pub state: String,
    /// The slots that the group owns.
    pub slots: SlotSet,
    /// The number of keys in the group.
    pub keys: u64,
    /// The id of the group's leader.
    pub leader: Option<u32>,
    /// The ids and addresses of its members.
    pub members: Vec<(u32, String)>,
    /// The slots that the group has yet to give away.
    pub moving: SlotSet,
    /// The group to which `moving` goes.
    pub to: Option<u32>,
    /// What the slot move waits for, or why the latest move has ended early.
    pub note: String,
    /// The rate of the move, while its copy is under way.
    pub bytes_per_second: Option<u64>,
    /// The time that the move still needs at that rate.
    pub seconds_left: Option<u64>,
    /// The number of transactions across groups whose commit this group waits to learn. Only its
    /// own members know them, so [`GroupReport::new`] leaves this 0.
    pub in_doubt: u64,
    /// The slots that the group's restored backup lacked. Only its own members know them.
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
            cluster_id: fields.get("cluster_id").map(ToString::to_string),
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
            restored_empty: SlotSet::default(),
        }
    }

    /// True if the group answers, has a leader and may serve its slots.
    pub fn is_serving(&self) -> bool {
        self.state == "serving"
    }

    /// True if a member of the group has this address.
    pub fn has_member_at(&self, address: &str) -> bool {
        self.members.iter().any(|(_, own)| own == address)
    }
}

/// Reads ranges of slots with blanks between them.
pub(super) fn slots(text: &str) -> SlotSet {
    let mut slots = SlotSet::default();
    text.split(' ').flat_map(str::parse).for_each(|range| slots.set(range, true));
    slots
}
