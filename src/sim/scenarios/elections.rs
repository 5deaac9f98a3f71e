//! Scenarios in which a node campaigns that must not win, or two nodes do at once.

use nodesync_raft::replica::{Envelope, Input, Message};

use super::means::{ELECTIONS, FOLLOWER, LEADER, SUCCESSOR, demand_case, expect};
use crate::nemesis::directories::{place_foreign, roll_back};
use crate::stage::Stage;
use crate::state::ids::position_of;

pub(super) fn campaign_with_stale_log(stage: &mut impl Stage) {
    commit_without_successor(stage);
    elect_without_leader(stage);
}

pub(super) fn vote_from_older_copy(stage: &mut impl Stage) {
    stage.machines()[FOLLOWER].copies.clear();
    while stage.nodes()[FOLLOWER].copies.is_empty() {
        stage.threads(FOLLOWER).copy_directory();
    }
    let copies = std::mem::take(&mut stage.machines()[FOLLOWER].copies);
    // The peers recognize the copy by this start, which it does not list.
    stage.node(FOLLOWER).kill();
    stage.node(FOLLOWER).start();
    stage.pass(ELECTIONS);
    commit_without_successor(stage);
    stage.machines()[FOLLOWER].copies = copies;
    roll_back(stage, FOLLOWER);
    demand_case(stage, "the copy is in place", stage.view().coverage.rolled_back > 0);
    elect_without_leader(stage);
}

/// Commits a write while the successor is down, and kills the leader.
fn commit_without_successor(stage: &mut impl Stage) {
    stage.node(SUCCESSOR).kill();
    expect(stage, LEADER, "SET key 1", "OK");
    stage.node(LEADER).kill();
}

/// The other two nodes start together, so the successor campaigns first.
fn elect_without_leader(stage: &mut impl Stage) {
    stage.node(FOLLOWER).kill();
    stage.node(SUCCESSOR).start();
    stage.node(FOLLOWER).start();
    stage.pass(ELECTIONS);
    stage.node(LEADER).start();
    stage.wait_for_idle_logs();
    expect(stage, SUCCESSOR, "GET key", r#""1""#);
}

pub(super) fn campaign_with_foreign_log(stage: &mut impl Stage) {
    expect(stage, LEADER, "SET key 1", "OK");
    stage.pass(ELECTIONS);
    place_foreign(stage, LEADER);
    demand_case(stage, "the directory is in place", stage.nodes()[LEADER].is_foreign());
    (FOLLOWER..=LEADER).for_each(|node| stage.node(node).start());
    stage.pass(ELECTIONS);
    expect(stage, FOLLOWER, "GET key", r#""1""#);
}

/// The leader hands over to both followers at once, as if an earlier attempt had been held up.
pub(super) fn split_the_vote(stage: &mut impl Stage) {
    let from = stage.nodes()[LEADER].id;
    let term = stage.nodes()[LEADER].disk.synced.hard.term;
    let candidates = [FOLLOWER, SUCCESSOR].map(|node| stage.nodes()[node].id);
    for to in candidates {
        let envelope = Envelope { from, to, term, message: Message::Campaign };
        stage.node(position_of(to)).step(vec![Input::Message(envelope)]);
    }
    stage.pass(ELECTIONS);
    let have_run =
        candidates.iter().all(|id| stage.oracle().elections.vote(*id, term + 1) == Some(*id));
    demand_case(stage, "both nodes vote for themselves", have_run);
}
