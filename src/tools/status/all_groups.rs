//! The joint state of all groups of a cluster.

use nodesync_base::types::groups::SlotSet;
use nodesync_node::config::CallError;
use nodesync_node::health::group::LOST_GUIDE;
use nodesync_node::health::{self, Condition, GroupReport, Report, Severity};

use super::ask::Answer;
use super::view::{
    ClusterView, FOREIGN_NODE_REMEDY, Health, Member, foreign_node, foreign_predicate,
    latest_report,
};

impl ClusterView {
    /// Puts the answers of all groups together. With one group it is [`ClusterView::new`].
    pub fn of_all_groups(answers: &[Answer]) -> ClusterView {
        let Some(guide) = guide(answers) else { return ClusterView::new(answers) };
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
        whole.conditions.extend(foreign_nodes(guide, answers, &whole.members));
        whole.health = Health::of(&whole.conditions);
        whole
    }

    /// Adds a group, of which its own members give this view.
    fn add_group(&mut self, mut group: GroupReport, view: ClusterView) {
        let number = group.number;
        // Only the leader knows what a move waits for.
        let leader = view.members.iter().find(|member| Some(member.id) == view.leader);
        let told = leader.and_then(|leader| leader.report.as_ref());
        let own = told.and_then(|it| it.groups.iter().find(|it| it.number == number));
        // A replaced copy believes that it serves until it hears another group.
        let is_stale = |own: &GroupReport| {
            let ids = own.cluster_id.as_ref().zip(group.cluster_id.as_ref());
            own.is_serving() && ids.is_some_and(|(own, listed)| own != listed)
        };
        if let Some(own) = own.filter(|own| !is_stale(own)) {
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

/// The report whose list of groups counts. One node's list gives each slot one owner. A mix of
/// lists would not, during a move.
fn guide(answers: &[Answer]) -> Option<&Report> {
    answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).find(|it| it.groups.len() > 1)
}

/// The group in the guide's list whose log this node has.
fn group_by_log<'a>(guide: &'a Report, report: &Report) -> Option<&'a GroupReport> {
    guide.groups.iter().find(|it| it.cluster_id.as_deref() == Some(report.text("cluster_id")))
}

/// The group in the guide's list that has a member at this address.
fn group_by_address<'a>(guide: &'a Report, address: &str) -> Option<&'a GroupReport> {
    guide.groups.iter().find(|group| group.has_member_at(address))
}

/// True if a node is no part of the guide's cluster. An address proves nothing: the nodes of a
/// group that start without their data directories found a new cluster there.
fn is_foreign(guide: &Report, report: &Report) -> bool {
    let ids = guide.groups_cluster_id().zip(report.groups_cluster_id());
    group_by_log(guide, report).is_none() && ids.is_some_and(|(own, other)| own != other)
}

/// The answers, with an error in place of each report from another cluster.
pub fn without_foreign_nodes(answers: &[Answer]) -> Vec<Answer> {
    let guide = guide(answers);
    let checked = |(address, answer): &Answer| match (guide, answer) {
        (Some(guide), Ok(report)) if is_foreign(guide, report) => {
            (address.clone(), Err(CallError::other(&format!("it {}", foreign_predicate(report)))))
        }
        _ => (address.clone(), answer.clone()),
    };
    answers.iter().map(checked).collect()
}

/// The number of the group to which an answer belongs; `None` for a node of another cluster.
fn group_of(guide: &Report, (address, answer): &Answer) -> Option<u32> {
    let listed = group_by_address(guide, address).map(|group| group.number);
    let Ok(report) = answer else { return listed };
    match group_by_log(guide, report) {
        Some(group) => Some(group.number),
        None if is_foreign(guide, report) => None,
        // A restored or a replaced copy knows its number, and an empty member only its address.
        None if report.groups.len() > 1 => Some(report.group()),
        None => listed.or(Some(report.group())),
    }
}

/// The answers that concern a group.
fn answers_of(group: &GroupReport, guide: &Report, answers: &[Answer]) -> Vec<Answer> {
    let is_member = |answer: &Answer| group_of(guide, answer) == Some(group.number);
    // Members may know a silent peer by another address, under which its error is filed.
    let has_report = answers.iter().any(|answer| answer.1.is_ok() && is_member(answer));
    let checked = answers.iter().zip(without_foreign_nodes(answers));
    let own =
        checked.filter(|(answer, checked)| is_member(answer) || has_report && checked.1.is_err());
    let mut own: Vec<Answer> = own.map(|(_, checked)| checked).collect();
    // The first report names the group's log, so a replaced copy must not come first.
    own.sort_by_key(|(_, it)| !it.as_ref().is_ok_and(|it| group_by_log(guide, it).is_some()));
    own
}

/// The conditions of the nodes that belong to another cluster.
fn foreign_nodes(guide: &Report, answers: &[Answer], members: &[Member]) -> Vec<Condition> {
    let reports = answers.iter().filter_map(|(at, answer)| Some((at, answer.as_ref().ok()?)));
    // A group that was restored from another cluster's state takes the sound groups for strangers.
    let restored = group_by_log(guide, guide).filter(|own| own.state == "unconfirmed");
    let caveat = restored.map_or_default(|own| {
        format!(
            "if these nodes hold your data, restore group {} again, from a backup or an archive \
             of their cluster. Otherwise, ",
            own.number
        )
    });
    let of_node = |(address, report): (&String, &Report)| {
        let listed = group_by_address(guide, address);
        let group = listed.map(|group| group.number);
        let has_answered = members.iter().any(|it| it.group == group && it.report.is_some());
        let Some(lost) = listed.filter(|it| !has_answered && !it.is_serving()) else {
            return Condition { group, ..foreign_node(address, report, FOREIGN_NODE_REMEDY) };
        };
        let number = lost.number;
        let (severity, otherwise) = if lost.slots.is_empty() {
            (Severity::Degraded, format!("run `nodesync slots remove {number} --node NODE`"))
        } else {
            (Severity::Critical, format!("restore group {number} as in {LOST_GUIDE}"))
        };
        // A group with `--extend` waits, but the first group serves as an empty cluster.
        let risk = if report.groups.is_empty() { "" } else { ": writes to them miss this cluster" };
        let remedy = format!(
            "{caveat}stop these nodes{risk}. Start them with the group's own data directories. If \
             those are lost, {otherwise}"
        );
        Condition { group, severity, ..foreign_node(address, report, &remedy) }
    };
    reports.filter(|(_, report)| is_foreign(guide, report)).map(of_node).collect()
}
