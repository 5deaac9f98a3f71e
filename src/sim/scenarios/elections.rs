//! Scenarios in which a node campaigns that must not win, or two nodes do at once.

use nodesync_raft::replica::{Envelope, Input, Message};

use super::stage::{ELECTIONS, FOLLOWER, LEADER, SUCCESSOR};
use crate::state::ids::position_of;
use crate::world::World;

impl World {
    pub(super) fn campaign_with_stale_log(&mut self) {
        self.commit_without_successor();
        self.elect_without_leader();
    }

    pub(super) fn vote_from_older_copy(&mut self) {
        self.nodes[FOLLOWER].copies.clear();
        while self.nodes[FOLLOWER].copies.is_empty() {
            self.copy_directory(FOLLOWER);
        }
        let copies = std::mem::take(&mut self.nodes[FOLLOWER].copies);
        // The peers recognize the copy by this start, which it does not list.
        self.kill(FOLLOWER);
        self.start(FOLLOWER);
        self.pass(ELECTIONS);
        self.commit_without_successor();
        self.nodes[FOLLOWER].copies = copies;
        self.roll_back(FOLLOWER);
        self.demand_case("the copy is in place", self.coverage.rolled_back > 0);
        self.elect_without_leader();
    }

    /// Commits a write while the successor is down, and kills the leader.
    fn commit_without_successor(&mut self) {
        self.kill(SUCCESSOR);
        self.expect(LEADER, "SET key 1", "OK");
        self.kill(LEADER);
    }

    /// The other two nodes start together, so the successor campaigns first.
    fn elect_without_leader(&mut self) {
        self.kill(FOLLOWER);
        self.start(SUCCESSOR);
        self.start(FOLLOWER);
        self.pass(ELECTIONS);
        self.start(LEADER);
        self.wait_for_idle_logs();
        self.expect(SUCCESSOR, "GET key", r#""1""#);
    }

    pub(super) fn campaign_with_foreign_log(&mut self) {
        self.expect(LEADER, "SET key 1", "OK");
        self.pass(ELECTIONS);
        self.place_foreign(LEADER);
        self.demand_case("the directory is in place", self.nodes[LEADER].is_foreign());
        (FOLLOWER..=LEADER).for_each(|node| self.start(node));
        self.pass(ELECTIONS);
        self.expect(FOLLOWER, "GET key", r#""1""#);
    }

    /// The leader hands over to both followers at once, as if an earlier attempt had been held up.
    pub(super) fn split_the_vote(&mut self) {
        let from = self.nodes[LEADER].id;
        let term = self.nodes[LEADER].disk.synced.hard.term;
        let candidates = [FOLLOWER, SUCCESSOR].map(|node| self.nodes[node].id);
        for to in candidates {
            let envelope = Envelope { from, to, term, message: Message::Campaign };
            self.step(position_of(to), vec![Input::Message(envelope)]);
        }
        self.pass(ELECTIONS);
        let have_run =
            candidates.iter().all(|id| self.oracle.elections.vote(*id, term + 1) == Some(*id));
        self.demand_case("both nodes vote for themselves", have_run);
    }
}
