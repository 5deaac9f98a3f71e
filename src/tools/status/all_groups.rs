//! The joint state of all groups of a cluster.

use nodesync_base::types::groups::SlotSet;
use nodesync_node::health::{self, Condition, GroupReport, Report, Severity};

use super::ask::Answer;
use super::view::{ClusterView, Health, Member, latest_report};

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
            conditions: Vec::new(),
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
        // Below feature level 8 a member may have forgotten them in a restart.
        let reports = view.members.iter().filter_map(|member| member.report.as_ref());
        group.restored_empty =
            reports.fold(SlotSet::default(), |all, it| all.or(&it.restored_empty()));
        let latest = latest_report(&view.members);
        group.in_doubt = latest.and_then(|it| it.number("transactions_in_doubt")).unwrap_or(0);
        // No command for a key needs a group without slots. And if the other groups hear a group,
        // only this machine is cut off from it.
        let spares_clients =
            group.slots.is_empty() || view.health == Health::Unreachable && group.is_serving();
        let worst = if spares_clients { Severity::Degraded } else { Severity::Critical };
        let mut conditions = view.conditions;
        conditions.extend(health::group::outage(&group));
        conditions.extend(health::group::restored_empty(&group.restored_empty));
        self.conditions.extend(conditions.into_iter().map(|it| Condition {
            group: Some(number),
            severity: it.severity.min(worst),
            ..it
        }));
        self.health = Health::of(&self.conditions);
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
