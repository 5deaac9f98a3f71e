//! Health rules for problems of a whole Raft group, such as a lost majority or a lack of disk
//! space.
//!
//! Most rules read one member's parsed INFO ([`Report`]). Each returns a [`Condition`]: the cause,
//! and a remedy for the operator. A *standby* is a member without a vote. The *source* is the Redis
//! that the cluster follows by REPLICAOF. A transaction across groups is *in doubt* while the group
//! that decides its commit does not answer.

use nodesync_base::types::counted;
use nodesync_base::types::groups::SlotSet;

use super::condition::{Condition, ConditionKind as Kind, ReadyCheck};
use super::group_report::GroupReport;
use super::member::{ADD_SPACE, space_remedy};
use super::report::Report;

/// The page of the manual that restores a lost group.
pub const LOST_GUIDE: &str = "docs/guides/lost-cluster.md";

/// The condition of a group that lacks a majority or a leader.
pub fn leadership(has_quorum: bool, has_leader: bool) -> Option<Condition> {
    if !has_quorum {
        let cause = "no majority of the members is alive: strong commands are refused";
        // One node cannot tell dead members from unreachable ones.
        let remedy = "start them again, or repair the network. Only if they are stopped and their \
                      directories are lost, see `nodesync recover`: it would split a running \
                      cluster";
        let found = Condition::new(Kind::NoMajority, cause, remedy).failing(ReadyCheck::MAJORITY);
        return Some(if has_leader { found } else { found.failing(ReadyCheck::LEADER) });
    }
    (!has_leader).then(|| {
        let cause = "there is no leader: an election is under way";
        Condition::new(Kind::NoLeader, cause, "if it lasts, check the disks and the network")
            .failing(ReadyCheck::LEADER)
    })
}

/// The condition of a group whose nodes are new, and have not all met yet.
pub fn not_founded() -> Condition {
    let cause = "the nodes are new, and serve once all of them have met";
    Condition::new(Kind::NoMajority, cause, "start all members, with the same list of members")
}

/// The condition of a group in which a majority runs, but too few members may vote.
pub fn lost_directories() -> Condition {
    let cause = "no leader can be elected: too few members have their data directories";
    // A former directory does not get its vote back, because the peers have met a later one.
    let remedy = "beside a recovered or restored node, start all others with empty directories. \
                  Otherwise stop all nodes, let `nodesync check DIRS` name the most complete \
                  directory, also among the former ones, and see `nodesync recover`";
    Condition::new(Kind::NoMajority, cause, remedy)
}

/// The condition of a new group that does not enter its cluster, because it has addresses of
/// another group.
pub fn kept_out(report: &Report) -> Option<Condition> {
    let group = report.predecessor()?;
    let cause = format!("new nodes at the addresses of group {group} wait to enter the cluster");
    let remedy = format!(
        "if that group has lost its data directories, restore group {group} as in {LOST_GUIDE}. \
         A further group needs addresses of its own"
    );
    Some(Condition::new(Kind::GroupDown, cause, &remedy))
}

/// The conditions of the group's replicated state. Pass the report of the member that has applied
/// the most: a lagging member reports conditions that are over.
pub fn of_data(report: &Report) -> impl Iterator<Item = Condition> {
    [disks(report), source(report), doubts(report), two_voters(report)].into_iter().flatten()
}

/// Warns of a group with two voters, whose majority is both. A single node promises no fault
/// tolerance, so it gets no warning.
fn two_voters(report: &Report) -> Option<Condition> {
    let (standbys, others): (Vec<_>, Vec<_>) = report.peers.iter().partition(|it| it.is_standby);
    // A member that is down or joins has a condition of its own.
    let all_vote = others.iter().all(|peer| peer.is_alive && peer.is_voter)
        && (report.is("raft_voter", "yes") || report.is_standby());
    if !all_vote || others.len() + usize::from(!report.is_standby()) != 2 {
        return None;
    }
    let own = report.id().filter(|_| report.is_standby());
    let standby = standbys.iter().filter(|it| it.is_alive).map(|it| it.id).chain(own).min();
    let mut remedy = format!("add a third voter: start a node with `--join {}`", others[0].address);
    if let Some(id) = standby {
        remedy += &format!(", or run {}", report.command(&format!("member promote {id}")));
    }
    let cause = "two voters survive no failure: a majority needs both";
    Some(Condition::new(Kind::TwoVoters, cause, &remedy))
}

fn disks(report: &Report) -> Option<Condition> {
    if report.is("disks_stop_reads", "yes") {
        let cause =
            "too few disks have space to decide the last entries: strong reads and writes fail";
        return Some(Condition::new(Kind::NoDiskSpace, cause, ADD_SPACE));
    }
    let cause = "too few disks have space: writes that add data are refused";
    let remedy = match report.number("disk_headroom_bytes") {
        Some(0) => space_remedy(report),
        _ => "follow the remedy of each member that is short of disk space",
    };
    report.is("disks_refuse_data", "yes").then(|| Condition::new(Kind::NoDiskSpace, cause, remedy))
}

fn source(report: &Report) -> Option<Condition> {
    match report.text("source_link_status") {
        "-" => None,
        "up" => report.is("source_sync_in_progress", "1").then(|| {
            let cause = "the full copy of the source is under way: reads get LOADING";
            Condition::new(Kind::SourceCopying, cause, "wait for its end")
        }),
        "fenced" => {
            let cause = "the cluster is fenced for a switch back to Redis: writes get READONLY";
            // The fence must stay while Redis takes writes, or both systems would take writes.
            let remedy = "move the clients to Redis, and stop the nodes. Only if Redis takes no \
                          writes, `REPLICAOF NO ONE` lifts the fence";
            Some(Condition::new(Kind::Fenced, cause, remedy))
        }
        link => {
            let error = report.text("source_error");
            let cause = format!("the link to the source is {link}: {error}");
            let force = if link == "stopped" { " FORCE" } else { "" };
            let remedy =
                format!("mend that, or stop following the source with `REPLICAOF NO ONE{force}`");
            Some(Condition::new(Kind::SourceDown, cause, &remedy))
        }
    }
}

fn doubts(report: &Report) -> Option<Condition> {
    let count = report.number("transactions_in_doubt").filter(|count| *count > 0)?;
    let subject = counted(count, "transaction is", "transactions are");
    let deciders = report.text("awaited_deciders").replace(' ', " and group ");
    let cause = format!("{subject} in doubt, with keys locked until group {deciders} decides");
    let remedy = "give the deciding group a majority, or restore it";
    Some(Condition::new(Kind::TransactionsInDoubt, cause, remedy))
}

/// The condition of a group whose restored backup lacked these slots.
pub fn restored_empty(slots: &SlotSet) -> Option<Condition> {
    (!slots.is_empty()).then(|| {
        let reason = "they moved there after its backup was made";
        let cause = format!("slots {slots} came back empty, because {reason}");
        let remedy =
            "import their keys or give them up, then run `nodesync slots accept --node NODE`";
        Condition::new(Kind::SlotsRestoredEmpty, cause, remedy)
    })
}

/// The condition of a group in a sharded cluster, if that group does not serve.
pub fn outage(group: &GroupReport) -> Option<Condition> {
    let (effect, remedy) = outage_advice(group)?;
    let kind = if group.slots.is_empty() { Kind::EmptyGroupDown } else { Kind::GroupDown };
    let cause = format!("group {} is {}: {effect}", group.number, group.state);
    Some(Condition { group: Some(group.number), ..Condition::new(kind, cause, remedy) })
}

/// The effect and the remedy of a group's outage. `None` if the group serves.
pub fn outage_advice(group: &GroupReport) -> Option<(&'static str, &'static str)> {
    Some(match group.state.as_str() {
        "serving" => return None,
        "unconfirmed" => (
            "it was restored, and serves once all other groups have answered",
            "start the other groups, or follow their remedies. At new addresses, all groups but \
             the first need --extend",
        ),
        "replaced" => (
            "a restored copy has its place",
            "stop these nodes. To go back to their data, stop the copy too, run `nodesync recover` \
             on one of these directories, and start the other members with empty ones",
        ),
        "removed" => ("it has left the cluster", "stop these nodes, and ask another one"),
        _ if group.slots.is_empty() => (
            "backups of the cluster fail",
            "start its nodes. If their data directories are lost, restore the group",
        ),
        _ => (
            "commands for its slots and backups of the cluster fail",
            "start its nodes. If their data directories are lost, restore the group",
        ),
    })
}
