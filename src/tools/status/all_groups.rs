//! The joint state of all groups of a cluster.

use super::ask::{Answer, Report};
use super::groups::{GroupReport, slots};
use super::view::{ClusterView, Health, Member};
use crate::types::groups::SlotSet;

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
            is_denied: false,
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
            (group.bytes_per_second, group.seconds_left) = (own.bytes_per_second, own.seconds_left);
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
            let remedy = group.remedy().map(|remedy| format!(": {remedy}")).unwrap_or_default();
            self.concerns.push(format!("group {number} is {}{remedy}", group.state));
            health = health.max(Health::Degraded);
        }
        // Below feature level 8 a member may have forgotten them in a restart.
        let reports = view.members.iter().filter_map(|member| member.report.as_ref());
        let empty = reports.clone().map(|report| slots(report.text("slots_restored_empty_ranges")));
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
        // A member that lags still has transactions that the others have finished.
        if let Some(latest) = reports.max_by_key(|report| report.number("raft_applied_index")) {
            group.in_doubt = latest.number("transactions_in_doubt").unwrap_or(0);
            let deciders = latest.text("awaited_deciders").split(' ').flat_map(str::parse::<u32>);
            group.awaited_deciders = deciders.collect();
        }
        if let Some(doubt) = group.doubt() {
            self.concerns.push(doubt);
            health = health.max(Health::Degraded);
        }
        self.health = self.health.max(health);
        if self.groups.is_empty() && view.health != Health::Unreachable {
            (self.id, self.leader) = (view.id, view.leader);
        }
        // If none of its members answers, only the other groups can name them.
        let listed = group.members.iter().filter(|_| view.members.is_empty());
        let listed: Vec<Member> = listed.map(|(id, address)| Member::new(*id, address)).collect();
        let members = view.members.into_iter().chain(listed);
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
