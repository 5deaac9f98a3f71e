//! The groups of a cluster: what a node reports of them, their table, and their joint state.

use std::collections::BTreeMap;

use super::ask::{Answer, Report};
use super::view::{ClusterView, Health, Member};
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

    fn has_member_at(&self, address: &str) -> bool {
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
fn slots(text: &str) -> SlotSet {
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

impl ClusterView {
    /// Puts the answers of all groups together. With one group it is [`ClusterView::new`].
    pub fn of_all_groups(answers: &[Answer]) -> ClusterView {
        let mut reports = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        // One node's list gives each slot one owner. A mix of lists would not, during a move.
        let Some(guide) = reports.find(|report| report.groups.len() > 1) else {
            return ClusterView::new(answers);
        };
        let mut whole = ClusterView {
            name: guide.text("cluster").into(),
            id: "none".into(),
            leader: None,
            health: Health::Healthy,
            concerns: Vec::new(),
            members: Vec::new(),
            groups: Vec::new(),
        };
        for group in &guide.groups {
            whole.add_group(group.clone(), ClusterView::new(&answers_of(group, guide, answers)));
        }
        whole
    }

    /// Adds a group, of which its own members give this view.
    fn add_group(&mut self, mut group: GroupReport, view: ClusterView) {
        let number = group.number;
        // Only the leader knows what a move waits for.
        let leader = view.members.iter().find(|member| Some(member.id) == view.leader);
        let told = leader.and_then(|leader| leader.report.as_ref());
        if let Some(own) = told.and_then(|it| it.groups.iter().find(|it| it.number == number)) {
            (group.moving, group.to, group.note) = (own.moving.clone(), own.to, own.note.clone());
            (group.state, group.leader) = (own.state.clone(), own.leader);
        }
        self.concerns.extend(view.concerns.iter().map(|text| format!("group {number}: {text}")));
        let mut health = match view.health {
            // No command for a key needs a group without slots.
            health if group.slots.is_empty() => health.min(Health::Degraded),
            // The other groups hear it: only this machine does not.
            Health::Unreachable if group.is_serving() => Health::Degraded,
            health => health.min(Health::NoMajority),
        };
        if !group.is_serving() {
            self.concerns.push(format!("group {number} is {}", group.state));
            health = health.max(Health::Degraded);
        }
        // Below feature level 8 a member may have forgotten them in a restart.
        let reports = view.members.iter().filter_map(|member| member.report.as_ref());
        let empty = reports.map(|report| slots(report.text("slots_restored_empty_ranges")));
        group.restored_empty = empty.fold(SlotSet::default(), |all, empty| all.or(&empty));
        if !group.restored_empty.is_empty() {
            self.concerns.push(format!(
                "group {number}: slots {} came back empty, because they moved there after its \
                 backup was made. Import their keys or give them up, then run \
                 `nodesync slots accept`",
                group.restored_empty
            ));
            health = health.max(Health::Degraded);
        }
        self.health = self.health.max(health);
        if self.groups.is_empty() && view.health != Health::Unreachable {
            (self.id, self.leader) = (view.id, view.leader);
        }
        let members = view.members.into_iter();
        self.members.extend(members.map(|member| Member { group: Some(number), ..member }));
        self.groups.push(group);
    }
}

/// The answers that concern a group.
fn answers_of(group: &GroupReport, guide: &Report, answers: &[Answer]) -> Vec<Answer> {
    let is_member = |(address, answer): &Answer| {
        // The address counts first: a member with an empty directory does not know its group.
        let listed = guide.groups.iter().find(|group| group.has_member_at(address));
        let number = listed.map(|it| it.number).or(answer.as_ref().ok().map(Report::group));
        number == Some(group.number)
    };
    // Members may know a silent peer by another address, under which its error is filed.
    let has_report = answers.iter().any(|answer| answer.1.is_ok() && is_member(answer));
    let concerns = |answer: &&Answer| is_member(answer) || has_report && answer.1.is_err();
    answers.iter().filter(concerns).cloned().collect()
}
