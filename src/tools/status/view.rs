//! The state of a cluster, put together from the answers of its nodes.

use std::collections::BTreeMap;

use nodesync_base::types::MemberRole;
use nodesync_node::config::CallError;
use nodesync_node::health::{
    self, Condition, ConditionKind, GroupReport, KeptReplica, ReplicaReport, Report, Severity,
};
use nodesync_protocol::MAX_CLIENTS_REACHED;

use super::ask::Answer;
use super::source::SourceReport;
use crate::tools::table::span;
use crate::tools::wrap::wrapped;

/// The remedy for a node that runs, but has no client slot for this tool's user.
const FULL_NODE_REMEDY: &str = "the node runs: log in as another administrator by --user and \
                                --requirepass-file, or close some of its clients";

/// The remedy for a node of another cluster.
pub(super) const FOREIGN_NODE_REMEDY: &str =
    "correct --node. If a member belongs there, start it with its own data directory instead";

/// The health of a cluster in a word, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// All members are well, perhaps with warnings.
    Healthy,
    /// The cluster serves, but something needs care.
    Degraded,
    /// Strong commands are refused.
    NoMajority,
    /// No node has answered.
    Unreachable,
}

impl Health {
    /// The health of a cluster with these conditions, of which some node has answered.
    pub(super) fn of(conditions: &[Condition]) -> Health {
        let of_one = |condition: &Condition| match (condition.severity, condition.kind) {
            (Severity::Warning, _) => Health::Healthy,
            (
                Severity::Critical,
                ConditionKind::NoMajority | ConditionKind::Unreachable | ConditionKind::ForeignNode,
            ) => Health::NoMajority,
            _ => Health::Degraded,
        };
        conditions.iter().map(of_one).max().unwrap_or(Health::Healthy)
    }

    /// The word.
    pub fn as_str(self) -> &'static str {
        match self {
            Health::Healthy => "healthy",
            Health::Degraded => "degraded",
            Health::NoMajority => "no majority",
            Health::Unreachable => "unreachable",
        }
    }
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its group, in a view of several groups.
    pub group: Option<u32>,
    /// Its id.
    pub id: u32,
    /// Its address, as the other members name it.
    pub address: String,
    /// Its own answer.
    pub report: Option<Report>,
    /// True if the log gives it a vote.
    pub is_voter: bool,
    /// True if the log lists it as a learner.
    pub is_learner: bool,
    /// True if it is a standby.
    pub is_standby: bool,
    /// Its availability zone.
    pub zone: Option<String>,
    /// True if another member hears it.
    pub is_heard: bool,
    /// The time since another member has heard it last, in milliseconds.
    pub heard_ms: Option<u64>,
    /// The entries of the leader that it lacks.
    pub lag: Option<u64>,
}

/// A cluster at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    /// Its name; empty if no node has answered.
    pub name: String,
    /// Its id, drawn at its founding; `none` before.
    pub id: String,
    /// The leader, if a node knows one.
    pub leader: Option<u32>,
    /// Its health.
    pub health: Health,
    /// True if no node has sent a report, and one has denied access.
    pub is_denied: bool,
    /// What needs care.
    pub conditions: Vec<Condition>,
    /// Its members by group and id.
    pub members: Vec<Member>,
    /// Its groups, if there are several. Then `id` and `leader` are those of the first group.
    pub groups: Vec<GroupReport>,
}

impl ClusterView {
    /// Puts the answers of one group together.
    pub fn new(answers: &[Answer]) -> ClusterView {
        let reports = answers.iter().filter_map(|(at, answer)| Some((at, answer.as_ref().ok()?)));
        let cluster =
            |report: &Report| ["cluster", "cluster_id"].map(|name| report.text(name).to_owned());
        let clusters = reports.clone().map(|(_, report)| cluster(report));
        // A node that joins does not know the id yet.
        let Some([name, id]) = clusters.clone().find(|[_, id]| id != "none").or(clusters.min())
        else {
            return unreachable(answers);
        };
        let (mut conditions, mut members) = (Vec::new(), BTreeMap::new());
        for (address, report) in reports {
            let [other, other_id] = cluster(report);
            if other == name && (other_id == id || other_id == "none") {
                add(&mut members, address, report);
            } else {
                conditions.push(foreign_node(address, report, FOREIGN_NODE_REMEDY));
            }
        }
        let mut members: Vec<Member> = members.into_values().collect();
        take_roles_from_log(&mut members);
        let (leader, has_quorum) = leadership(&members);
        let can_elect = leader.is_some() || has_electorate(&members);
        // Without an electorate the nodes report no quorum, although a majority may run.
        let voters = members.iter().filter(|member| member.counts_for_majority());
        let runs = voters.clone().filter(|member| member.report.is_some()).count();
        let lacks_directories = !can_elect && (has_quorum || 2 * runs > voters.count());
        let is_new = members.iter().filter_map(|it| it.report.as_ref()).all(Report::is_new);
        if is_new && (lacks_directories || !has_quorum) {
            conditions.push(health::group::not_founded());
        } else if lacks_directories {
            conditions.push(health::group::lost_directories());
        } else {
            conditions.extend(health::group::leadership(has_quorum, leader.is_some()));
        }
        let kept_out = members.iter().find_map(|it| health::group::kept_out(it.report.as_ref()?));
        // Without a leader, or outside of the cluster, nobody catches up, whatever is missing.
        let may_catch_up = has_quorum && can_elect && kept_out.is_none();
        conditions.extend(kept_out);
        conditions.extend(members.iter().flat_map(|it| it.conditions(answers, may_catch_up)));
        conditions.extend(latest_report(&members).into_iter().flat_map(health::group::of_data));
        conditions.extend(gone_replica(&members));
        health::drop_repeats(&mut conditions);
        let health = Health::of(&conditions);
        ClusterView {
            name,
            id,
            leader,
            health,
            is_denied: false,
            conditions,
            members,
            groups: Vec::new(),
        }
    }

    /// The link of REPLICAOF, if the cluster has one.
    pub(super) fn source(&self) -> Option<SourceReport<'_>> {
        SourceReport::of(latest_report(&self.members)?)
    }

    /// The replicas of Redis, each with the id of the member that it follows.
    pub(super) fn redis_replicas(&self) -> Vec<(u32, ReplicaReport)> {
        let of_member = |member: &Member| {
            let replicas = member.report.iter().flat_map(ReplicaReport::all_of);
            Vec::from_iter(replicas.map(|replica| (member.id, replica)))
        };
        self.members.iter().flat_map(of_member).collect()
    }

    /// Health, name and leader in a line.
    pub fn headline(&self) -> String {
        let leader = self.leader.map_or("no leader".into(), |leader| format!("leader {leader}"));
        let end = match self.groups.len() {
            0 => leader,
            count => format!("{count} groups"),
        };
        // The id is that of the first group, which may be down.
        let is_unknown = !self.groups.is_empty() && self.id == "none";
        let id = if is_unknown { String::new() } else { format!(" {}", self.id) };
        format!("{}: cluster {}{id}, {end}", self.health.as_str(), self.name)
    }

    /// What needs care: a line for each fact, or several in a terminal of `width` columns.
    pub fn concern_lines(&self, width: Option<usize>) -> String {
        let lines = |text: String| match width {
            Some(width) => wrapped(&text, width.saturating_sub(2)).join("\n  "),
            None => text,
        };
        let facts = health::merged(&self.conditions);
        facts.iter().map(|it| format!("- {}\n", lines(it.to_string()))).collect()
    }

    /// The conditions that make the cluster unhealthy, one sentence each.
    pub fn concerns(&self) -> Vec<String> {
        let facts = health::merged(&self.conditions);
        let serious = facts.iter().filter(|it| it.severity > Severity::Warning);
        serious.map(Condition::to_string).collect()
    }

    /// Adds the members that are missing in `addresses`. The node that was named may die while the
    /// others live.
    pub fn complete(&self, addresses: &mut Vec<String>) {
        for member in &self.members {
            if !addresses.contains(&member.address) {
                addresses.push(member.address.clone());
            }
        }
    }
}

/// The condition of a node that belongs to another cluster.
pub(super) fn foreign_node(address: &str, report: &Report, remedy: &str) -> Condition {
    let predicate = foreign_predicate(report);
    let found =
        Condition::new(ConditionKind::ForeignNode, format!("{address} {predicate}"), remedy);
    Condition { subject: address.into(), ..found.about(&predicate) }
}

/// The words that name the cluster of such a node.
pub(super) fn foreign_predicate(report: &Report) -> String {
    format!("belongs to another cluster: {} {}", report.text("cluster"), report.text("cluster_id"))
}

/// The report of the member that has applied the most.
pub(super) fn latest_report(members: &[Member]) -> Option<&Report> {
    let reports = members.iter().filter_map(|member| member.report.as_ref());
    reports.max_by_key(|report| report.number("raft_applied_index"))
}

/// The condition of a kept replica of Redis that no member feeds.
fn gone_replica(members: &[Member]) -> Option<Condition> {
    // A member that runs, but does not answer this tool, may feed it.
    if members.iter().any(|member| member.is_heard && member.report.is_none()) {
        return None;
    }
    let reports = members.iter().filter_map(|member| member.report.as_ref());
    KeptReplica::of(latest_report(members)?)?.condition(reports)
}

/// The leader, and whether a majority is alive.
fn leadership(members: &[Member]) -> (Option<u32>, bool) {
    let reports = members.iter().filter_map(|member| member.report.as_ref());
    let has_quorum = reports.clone().any(|report| report.text("raft_quorum_alive") == "yes");
    // After an election some nodes know the leader sooner than others, and a node that was cut off
    // may know a former one: the latest term counts.
    let claims =
        reports.map(|report| (report.number("raft_current_term"), report.number("raft_leader_id")));
    let leader = claims.max().and_then(|(_, leader)| leader?.try_into().ok());
    (leader, has_quorum)
}

/// True if those that have their votes, or may have them, are a majority.
fn has_electorate(members: &[Member]) -> bool {
    let joins = |member: &&Member| {
        member.report.as_ref().is_some_and(|report| report.text("raft_role") == "joining")
    };
    let voters = members.iter().filter(|member| member.counts_for_majority());
    2 * voters.clone().filter(joins).count() < voters.count()
}

/// The view if no node has answered.
fn unreachable(answers: &[Answer]) -> ClusterView {
    let reasons = answers.iter().filter_map(|(address, answer)| {
        let CallError { text, denial } = answer.as_ref().err()?;
        let cause = format!("{address}: {}", text.trim_end_matches('.'));
        let remedy = match denial {
            Some(denial) => denial.remedy(),
            None if text.starts_with(MAX_CLIENTS_REACHED) => FULL_NODE_REMEDY,
            None => "start the node, or name another one by --node",
        };
        let found = Condition::new(ConditionKind::Unreachable, cause, remedy).about(text);
        Some(Condition { subject: address.clone(), ..found })
    });
    ClusterView {
        name: String::new(),
        id: String::new(),
        leader: None,
        health: Health::Unreachable,
        is_denied: answers.iter().any(|(_, it)| it.as_ref().is_err_and(|it| it.denial.is_some())),
        conditions: reasons.collect(),
        members: Vec::new(),
        groups: Vec::new(),
    }
}

/// Adds what a node says of itself and of the others.
fn add(members: &mut BTreeMap<u32, Member>, address: &str, report: &Report) {
    let Some(id) = report.id() else { return };
    let own = members.entry(id).or_insert_with(|| Member::new(id, address));
    own.report = Some(report.clone());
    own.is_voter = report.text("raft_voter") == "yes";
    // The others know that a newcomer is a standby before it does.
    own.is_standby = !own.is_voter && (own.is_standby || report.is_standby());
    own.zone = report.zone();
    own.lag = report.number("raft_lag_entries");
    let leads = report.text("raft_role") == "leader";
    let last = report.number("raft_last_index").unwrap_or(0);
    for peer in &report.peers {
        let other = members.entry(peer.id).or_insert_with(|| Member::new(peer.id, &peer.address));
        // The asked address may be a name that only this machine knows.
        other.address.clone_from(&peer.address);
        other.is_heard |= peer.is_alive;
        other.heard_ms = Some(other.heard_ms.unwrap_or(u64::MAX).min(peer.heard_ms));
        other.is_standby |= peer.is_standby && !other.is_voter;
        if other.report.is_none() {
            other.is_voter |= peer.is_voter;
            other.zone = other.zone.take().or_else(|| peer.zone.clone());
            if leads {
                other.lag = Some(last.saturating_sub(peer.matched));
            }
        }
    }
}

/// Gives the members their roles in the most advanced log. The roles from [`add`] stay only with
/// older releases: they come from heartbeats, so they miss a voter that no running node has heard,
/// and take a learner that has caught up for a voter.
fn take_roles_from_log(members: &mut [Member]) {
    let reports = members.iter().filter_map(|member| member.report.as_ref());
    let listing = reports.filter(|report| members.iter().any(|it| report.role_of(it.id).is_some()));
    let progress = |it: &&Report| (it.number("raft_applied_index"), it.number("raft_last_index"));
    let Some(report) = listing.max_by_key(progress).cloned() else { return };
    for member in members {
        let role = report.role_of(member.id);
        member.is_voter = role == Some(MemberRole::Voter);
        member.is_learner = role == Some(MemberRole::Learner);
        member.is_standby = role.map_or(member.is_standby, MemberRole::is_demoted);
    }
}

impl Member {
    /// A member of which only id and address are known.
    pub(super) fn new(id: u32, address: &str) -> Member {
        Member {
            group: None,
            id,
            address: address.into(),
            report: None,
            is_voter: false,
            is_learner: false,
            is_standby: false,
            zone: None,
            is_heard: false,
            heard_ms: None,
            lag: None,
        }
    }

    /// True for a voter, also while it has lost its data. `is_voter` misses such a voter of an
    /// older release.
    fn counts_for_majority(&self) -> bool {
        !self.is_standby && !self.is_learner
    }

    /// Whether it has a vote; `None` if no member of its group has answered.
    pub fn vote(&self) -> Option<bool> {
        (self.report.is_some() || self.heard_ms.is_some()).then_some(self.is_voter)
    }

    /// Its role in its own words; of a node that does not answer, what the others know.
    pub fn role(&self) -> &str {
        match &self.report {
            Some(report) => report.text("raft_role"),
            None if self.is_heard => "alive",
            None => "silent",
        }
    }

    /// The time since the latest contact in words.
    pub fn contact(&self) -> String {
        match (&self.report, self.heard_ms) {
            (Some(_), _) => "now".into(),
            (None, Some(ms)) => format!("{} ago", span(ms)),
            (None, None) => "-".into(),
        }
    }

    /// The conditions that it reports, and those that only a comparison of all answers shows.
    fn conditions(&self, answers: &[Answer], may_catch_up: bool) -> Vec<Condition> {
        let down = |predicate: &str| health::member::down(self.id, predicate);
        let Some(report) = &self.report else {
            let reason = answers.iter().find(|(address, _)| *address == self.address);
            let reason = reason.and_then(|(_, answer)| answer.as_ref().err());
            let reason = reason.map_or("it was not asked".into(), ToString::to_string);
            let state = if self.is_heard {
                "unreachable from here, but other members reach it".into()
            } else {
                format!("silent, last heard {}", self.contact())
            };
            // Two members that went silent for one reason differ only in the time.
            let topic = format!("{} {reason}", self.role());
            return vec![down(&format!("is {state}: {reason}")).about(&topic)];
        };
        let mut found = health::member::of_itself(report, may_catch_up);
        found.retain(|it| may_catch_up || it.kind != ConditionKind::CatchingUp);
        if !self.is_heard && self.heard_ms.is_some() {
            found.insert(0, down("is cut off: the other members do not hear it"));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::status::page::{json, page};

    /// The answer of node `id` of three, which differs from that of a healthy one in `changes`.
    fn answer(id: u32, changes: &str) -> Answer {
        let mut text = format!(
            "node_id:{id}\nnodesync_version:0.1.0\ncluster:c\ncluster_id:00ab\nraft_role:follower\n\
             raft_voter:yes\nraft_leader_id:3\nraft_current_term:4\nraft_last_index:90\n\
             raft_applied_index:90\nraft_lag_entries:0\nraft_lag_ms:0\nraft_quorum_alive:yes\n\
             dir_bytes:2048\nfeature_level:2\naof_last_write_status:ok\nuptime_in_seconds:60\n"
        );
        for peer in (1..=3).filter(|peer| *peer != id) {
            let name = format!("raft_node{peer}:");
            if !changes.contains(&name) {
                text += &format!("{name}addr=h:{peer},alive=yes,voter=yes,match=90,heard_ms=9\n");
            }
        }
        (format!("h:{id}"), Ok(Report::parse(&(text + changes))))
    }

    fn silent(id: u32) -> Answer {
        (format!("h:{id}"), Err(CallError::other("timed out")))
    }

    #[test]
    fn a_healthy_cluster_is_a_table_without_concerns() {
        let answers =
            [answer(2, ""), answer(1, "raft_lag_entries:5\n"), answer(3, "raft_role:leader\n")];
        let snapshot = "\
healthy: cluster c 00ab, leader 3

id  address  role      voter  term  applied  lag  behind   disk  version  level  uptime  \
last contact
 1  h:1      follower  yes       4       90    5      0s  2.0kb  0.1.0        2   1m 0s  now
 2  h:2      follower  yes       4       90    0      0s  2.0kb  0.1.0        2   1m 0s  now
 3  h:3      leader    yes       4       90    0      0s  2.0kb  0.1.0        2   1m 0s  now
";
        let view = ClusterView::new(&answers);
        assert_eq!(page(&view, None), snapshot);
        let narrow = page(&view, Some(80));
        assert!(narrow.lines().all(|line| line.chars().count() <= 80), "{narrow}");
        assert!(narrow.contains("last contact") && !narrow.contains("version"), "{narrow}");
    }

    #[test]
    fn of_a_silent_member_the_others_tell() {
        let leader =
            "raft_role:leader\nraft_node1:addr=h:1,alive=no,voter=yes,match=70,heard_ms=12345\n";
        let other = "raft_node1:addr=h:1,alive=no,match=70,heard_ms=12400\n";
        let view = ClusterView::new(&[silent(1), answer(2, other), answer(3, leader)]);
        assert_eq!(view.health, Health::Degraded);
        let page = page(&view, None);
        let row = page.lines().nth(3).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(row, "1 h:1 silent yes - - 20 - - - - - 12s ago");
        assert!(page.contains("\n\n- 1 is silent, last heard 12s ago: timed out; "), "{page}");
        let json = json(&view);
        let silent = r#""answers": false, "heard": false, "voter": true, "role": null"#;
        assert!(json.contains(silent), "{json}");
        assert!(json.contains(r#""lag_entries": 20, "lag_ms": null"#), "{json}");
    }

    #[test]
    fn the_log_decides_who_votes() {
        // Node 1 has caught up as a learner, and has not heard the voters since its restart.
        let fields = "raft_quorum_alive:no\nraft_leader_id:none\n\
                      raft_members:1=learner,2=voter,3=voter\n\
                      raft_node2:addr=h:2,voter=no\nraft_node3:addr=h:3,voter=no\n";
        let view = ClusterView::new(&[answer(1, fields), silent(2), silent(3)]);
        let votes = Vec::from_iter(view.members.iter().map(Member::vote));
        assert_eq!(votes, [Some(false), Some(true), Some(true)]);
        assert!(view.concerns().iter().any(|it| it.starts_with("1 is a learner")), "{view:?}");
    }

    #[test]
    fn groups_with_equal_ids_are_told_apart() {
        let groups = "group1:state=serving,slots=0-99,members=1@h:1 2@h:2 3@h:3\n\
                      group2:state=silent,slots=100-16383,members=1@i:1\n";
        let mut answers = [1, 2, 3].map(|id| answer(id, groups)).to_vec();
        answers.push(("i:1".into(), Err(CallError::other("timed out"))));
        let view = ClusterView::of_all_groups(&answers);
        assert_eq!(view.headline(), "no majority: cluster c 00ab, 2 groups");
        let causes: Vec<_> = view.conditions.iter().map(Condition::summary).collect();
        let outage = "group 2 is silent: commands for its slots and backups of the cluster fail";
        assert_eq!(causes, ["group 2: i:1: timed out", outage]);

        answers[3].1 = answer(1, "cluster_id:00cd\ngroup_id:2\n").1;
        let members = ClusterView::of_all_groups(&answers).members;
        let ones = members.iter().filter(|member| member.id == 1).map(|member| member.group);
        assert_eq!(ones.collect::<Vec<_>>(), [Some(1), Some(2)]);
    }

    #[test]
    fn a_node_counts_for_the_group_whose_log_it_has() {
        // The ghost, group 3, has the addresses of group 2.
        let listing = |state: &str| {
            format!(
                "groups_cluster_id:00ab\n\
                 group1:state=serving,slots=0-99,members=1@h:1 2@h:2 3@h:3,cluster_id=00ab\n\
                 group2:state=silent,slots=100-16383,members=1@i:1,cluster_id=00cd\n\
                 group3:state={state},members=1@i:1,cluster_id=00ef\n"
            )
        };
        let view_with = |address: &str, fields: &str| {
            let mut answers = [1, 2, 3].map(|id| answer(id, &listing("serving"))).to_vec();
            let text = format!("node_id:1\ncluster:c\nraft_quorum_alive:yes\n{fields}");
            answers.push((address.into(), Ok(Report::parse(&text))));
            ClusterView::of_all_groups(&answers)
        };
        let answering = |view: &ClusterView| {
            let members = view.members.iter().filter(|member| member.report.is_some());
            Vec::from_iter(members.filter_map(|member| member.group))
        };
        let ghost = view_with("i:1", &format!("cluster_id:00ef\ngroup_id:3\n{}", listing("")));
        assert_eq!(answering(&ghost), [1, 1, 1, 3]);
        let copy = view_with("i:1", &format!("cluster_id:0011\ngroup_id:2\n{}", listing("")));
        assert_eq!(answering(&copy), [1, 1, 1, 2]);
        for (address, group, remedy) in [("i:1", 1, "restore group 2"), ("j:1", 9, "--node")] {
            let fields = format!("cluster_id:0022\ngroups_cluster_id:0022\ngroup_id:{group}\n");
            let view = view_with(address, &fields);
            assert_eq!(answering(&view), [1, 1, 1]);
            let cause = format!("{address} belongs to another cluster: c 0022");
            let is_named = |it: &String| it.contains(&cause) && it.contains(remedy);
            assert!(view.concerns().iter().any(is_named), "{view:?}");
        }
    }

    #[test]
    fn a_fact_takes_one_line_but_each_member_keeps_its_condition() {
        let flush = |until| format!("undoable_flush_keys:1\nundoable_flush_until:{until}\n");
        let unequal = |name| format!("setting_unequal_{name}:differs in {name}\n");
        let fields = |id| flush(id) + &unequal("databases") + &unequal("archive");
        let view = ClusterView::new(&[1, 2, 3].map(|id| answer(id, &fields(id))));
        let lines = view.concern_lines(None);
        let causes = Vec::from_iter(lines.lines().map(|it| it.split(';').next().unwrap()));
        assert!(causes[0].contains("1 can undo") && causes[0].ends_with(" (likewise 2, 3)"));
        let expected = ["- warning: 1 differs in archive", "- warning: 1 differs in databases"];
        assert_eq!(causes[1..], expected);
        assert_eq!(view.conditions.len(), 9);

        let view = ClusterView::new(&[silent(1), silent(2)]);
        assert!(view.concern_lines(None).starts_with("- h:1: timed out (likewise h:2); "));
    }

    #[test]
    fn health_is_the_worst_that_the_nodes_tell() {
        let gone = "raft_quorum_alive:no\nraft_leader_id:none\n";
        let blank = format!("{gone}raft_role:joining\nraft_voter:no\n");
        let unheard = "raft_node1:addr=h:1,alive=no,match=90,heard_ms=9000\n";
        for (answers, health, concern) in [
            (vec![silent(1)], Health::Unreachable, "h:1: timed out"),
            (vec![answer(1, gone)], Health::NoMajority, "are lost, see `nodesync recover`"),
            (
                vec![answer(1, "raft_caught_up:no\n"), answer(2, ""), answer(3, "")],
                Health::Degraded,
                "1 is catching up after its start",
            ),
            (
                vec![answer(1, gone), answer(2, &blank), answer(3, &blank)],
                Health::NoMajority,
                "no leader can be elected",
            ),
            (
                vec![answer(1, gone), answer(2, unheard), answer(3, unheard)],
                Health::Degraded,
                "1 is cut off",
            ),
            (
                vec![answer(1, ""), answer(2, ""), silent(3)],
                Health::Degraded,
                "3 is unreachable from here",
            ),
            (
                vec![answer(1, "aof_last_write_status:err\n"), answer(2, ""), answer(3, "")],
                Health::Degraded,
                "1 has a full disk",
            ),
            (
                vec![
                    answer(1, "raft_leader_id:none\nraft_current_term:5\n"),
                    answer(2, ""),
                    answer(3, ""),
                ],
                Health::Degraded,
                "an election",
            ),
            (
                vec![answer(1, ""), answer(2, ""), answer(3, ""), answer(4, "cluster_id:00cd\n")],
                Health::Degraded,
                "h:4 belongs to another cluster: c 00cd",
            ),
        ] {
            let view = ClusterView::new(&answers);
            assert_eq!(view.health, health, "{view:?}");
            assert!(view.concerns().iter().any(|it| it.contains(concern)), "{concern}: {view:?}");
        }
    }
}
