//! The state of a cluster, put together from the answers of its nodes.

use std::collections::BTreeMap;

use super::ask::{Answer, Report};
use super::groups::GroupReport;
use super::source::SourceReport;
use crate::tools::table::span;
use crate::tools::wrap::wrapped;

/// A member further behind the leader than this needs care.
const LAG_MS_MAX: u64 = 1000;

/// The health of a cluster in a word, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// All members are well.
    Healthy,
    /// The cluster serves, but something needs care.
    Degraded,
    /// Strong commands are refused.
    NoMajority,
    /// No node has answered.
    Unreachable,
}

impl Health {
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
    /// True if it may vote.
    pub is_voter: bool,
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
    /// What needs care, one sentence each.
    pub concerns: Vec<String>,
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
        let (mut concerns, mut members) = (Vec::new(), BTreeMap::new());
        for (address, report) in reports {
            let [other, other_id] = cluster(report);
            if other == name && (other_id == id || other_id == "none") {
                add(&mut members, address, report);
            } else {
                concerns.push(format!("{address} belongs to another cluster: {other} {other_id}"));
            }
        }
        let members: Vec<Member> = members.into_values().collect();
        let (leader, has_quorum) = leadership(&members);
        let can_elect = leader.is_some() || has_electorate(&members);
        // Without an electorate the nodes report no quorum, although a majority may run.
        let runs = members.iter().filter(|member| member.report.is_some()).count();
        let lacks_directories = !can_elect && (has_quorum || 2 * runs > members.len());
        if lacks_directories {
            let text = "no leader can be elected: too few members have their data directories. \
                        Give them back, or see `nodesync recover`. Beside a recovered or \
                        restored node, start all others with empty directories";
            concerns.push(text.into());
        } else if !has_quorum {
            let text = "no majority of the members is alive: strong commands are refused until \
                        enough of them are started again. If their directories are lost, see \
                        `nodesync recover`";
            concerns.push(text.into());
        } else if leader.is_none() {
            concerns.push("there is no leader: an election is under way".into());
        }
        // Without a leader nobody catches up, whatever is missing.
        let may_catch_up = has_quorum && can_elect;
        let add = |member: &Member| member.add_concerns(answers, may_catch_up, &mut concerns);
        members.iter().for_each(add);
        concerns.extend(source_of(&members).and_then(|source| source.concern()));
        let health = match concerns.is_empty() {
            _ if !has_quorum || !can_elect => Health::NoMajority,
            true => Health::Healthy,
            false => Health::Degraded,
        };
        ClusterView {
            name,
            id,
            leader,
            health,
            is_denied: false,
            concerns,
            members,
            groups: Vec::new(),
        }
    }

    /// The link of REPLICAOF, if the cluster has one.
    pub(super) fn source(&self) -> Option<SourceReport<'_>> {
        source_of(&self.members)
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

    /// What needs care: a line each, or several in a terminal of `width` columns.
    pub fn concern_lines(&self, width: Option<usize>) -> String {
        let lines = |text: &String| match width {
            Some(width) => wrapped(text, width.saturating_sub(2)).join("\n  "),
            None => text.clone(),
        };
        self.concerns.iter().map(|text| format!("- {}\n", lines(text))).collect()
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

/// The link of REPLICAOF, as the member reports it that has applied the most.
fn source_of(members: &[Member]) -> Option<SourceReport<'_>> {
    let reports = members.iter().filter_map(|member| member.report.as_ref());
    SourceReport::of(reports.max_by_key(|report| report.number("raft_applied_index"))?)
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
    2 * members.iter().filter(joins).count() < members.len()
}

/// The view if no node has answered.
fn unreachable(answers: &[Answer]) -> ClusterView {
    let reasons = answers.iter().filter_map(|(address, answer)| {
        answer.as_ref().err().map(|reason| format!("{address}: {reason}"))
    });
    ClusterView {
        name: String::new(),
        id: String::new(),
        leader: None,
        health: Health::Unreachable,
        is_denied: answers.iter().any(|(_, it)| it.as_ref().is_err_and(|it| it.denial.is_some())),
        concerns: reasons.collect(),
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
    own.lag = report.number("raft_lag_entries");
    let leads = report.text("raft_role") == "leader";
    let last = report.number("raft_last_index").unwrap_or(0);
    for peer in &report.peers {
        let other = members.entry(peer.id).or_insert_with(|| Member::new(peer.id, &peer.address));
        // The asked address may be a name that only this machine knows.
        other.address.clone_from(&peer.address);
        other.is_heard |= peer.is_alive;
        other.heard_ms = Some(other.heard_ms.unwrap_or(u64::MAX).min(peer.heard_ms));
        if other.report.is_none() {
            other.is_voter |= peer.is_voter;
            if leads {
                other.lag = Some(last.saturating_sub(peer.matched));
            }
        }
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
            is_heard: false,
            heard_ms: None,
            lag: None,
        }
    }

    /// Whether it may vote; `None` if no member of its group has answered.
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

    /// Adds what needs care at this member.
    fn add_concerns(&self, answers: &[Answer], may_catch_up: bool, concerns: &mut Vec<String>) {
        let id = self.id;
        let Some(report) = &self.report else {
            let reason = answers.iter().find(|(address, _)| *address == self.address);
            let reason = reason.and_then(|(_, answer)| answer.as_ref().err());
            let reason = reason.map_or("it was not asked".into(), ToString::to_string);
            concerns.push(match self.is_heard {
                true => {
                    format!("{id} is unreachable from here, but other members reach it: {reason}")
                }
                false => format!("{id} is silent, last heard {}: {reason}", self.contact()),
            });
            return;
        };
        let is = |name, value| report.text(name) == value;
        let lag_ms = report.number("raft_lag_ms").unwrap_or(0);
        let lacks_data = is("raft_caught_up", "no");
        let is_cut_off = !self.is_heard && self.heard_ms.is_some();
        let awaited = report.text("raft_waits_for");
        let is_new = !["-", "none"].contains(&awaited);
        if is_new {
            concerns.push(format!("{id} is new and waits for {awaited}"));
        }
        let checks = [
            (is_cut_off, "is cut off: the other members do not hear it"),
            (!self.is_voter && !is_new && may_catch_up, "is catching up, and does not vote yet"),
            (!self.is_voter && !is_new && !may_catch_up, "has lost its data, and does not vote"),
            (lacks_data && self.is_voter && may_catch_up, "is catching up after its start"),
            (is("aof_last_write_status", "err"), "has a full disk"),
            (
                is("maxmemory_reached", "yes"),
                "refuses new data: memory is full, here or at another member",
            ),
            (is("clock_trusted", "no"), "has too much clock skew"),
            (lag_ms > LAG_MS_MAX && !lacks_data, "is more than a second behind the leader"),
        ];
        let found = checks.iter().filter(|(found, _)| *found);
        concerns.extend(found.map(|(_, text)| format!("{id} {text}")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CallError;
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
        assert!(page.ends_with("\n\n- 1 is silent, last heard 12s ago: timed out\n"), "{page}");
        let json = json(&view);
        let silent = r#""answers": false, "heard": false, "voter": true, "role": null"#;
        assert!(json.contains(silent), "{json}");
        assert!(json.contains(r#""lag_entries": 20, "lag_ms": null"#), "{json}");
    }

    #[test]
    fn groups_with_equal_ids_are_told_apart() {
        let groups = "group1:state=serving,slots=0-99,members=1@h:1 2@h:2 3@h:3\n\
                      group2:state=silent,slots=100-16383,members=1@i:1\n";
        let mut answers = [1, 2, 3].map(|id| answer(id, groups)).to_vec();
        answers.push(("i:1".into(), Err(CallError::other("timed out"))));
        let view = ClusterView::of_all_groups(&answers);
        assert_eq!(view.headline(), "no majority: cluster c 00ab, 2 groups");
        assert_eq!(view.concerns, ["group 2: i:1: timed out", "group 2 is silent"]);

        answers[3].1 = answer(1, "cluster_id:00cd\ngroup_id:2\n").1;
        let members = ClusterView::of_all_groups(&answers).members;
        let ones = members.iter().filter(|member| member.id == 1).map(|member| member.group);
        assert_eq!(ones.collect::<Vec<_>>(), [Some(1), Some(2)]);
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
            assert!(view.concerns.iter().any(|text| text.contains(concern)), "{concern}: {view:?}");
        }
    }
}
