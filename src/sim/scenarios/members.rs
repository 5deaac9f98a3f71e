//! Scenarios in which operators add, remove, demote and upgrade members.

use nodesync_base::types::{Level, MemberChange, MemberRole};

use super::stage::{ELECTIONS, FOLLOWER, LEADER, MOMENT, SUCCESSOR};
use crate::checks::ending::SERVICE_MAX;
use crate::world::World;

impl World {
    pub(super) fn add_two_members_at_once(&mut self) {
        self.ask_for_rival_changes(&self.addition_of(LEADER + 1), &self.addition_of(LEADER + 2));
    }

    pub(super) fn remove_and_add_at_once(&mut self) {
        let removal = MemberChange::Remove(self.nodes[SUCCESSOR].id);
        self.ask_for_rival_changes(&removal, &self.addition_of(LEADER + 1));
    }

    fn addition_of(&self, newcomer: usize) -> MemberChange {
        let id = self.nodes[newcomer].id;
        let directory = self.nodes[newcomer].incarnation;
        MemberChange::Add { id, directory, address: String::new(), is_standby: false }
    }

    fn ask_for_rival_changes(&mut self, winner: &MemberChange, loser: &MemberChange) {
        let before = self.oracle.commits();
        self.ask_for_change(LEADER, winner);
        self.ask_for_change(FOLLOWER, loser);
        self.demand_case("both changes are proposed", self.coverage.changes == 2);
        self.run_to(MOMENT, |world| world.oracle.commits() >= before + 2);
        // The next change shows the list that the leader goes by.
        self.ask_for_change(LEADER, &MemberChange::Remove(self.nodes[FOLLOWER].id));
        self.pass(ELECTIONS);
    }

    pub(super) fn demote_with_undrained_write(&mut self) {
        let id = self.nodes[FOLLOWER].id;
        let links = [SUCCESSOR, LEADER].map(|peer| [(FOLLOWER, peer), (peer, FOLLOWER)]).concat();
        links.iter().for_each(|&(from, to)| self.network.block(from, to));
        // The follower stamps the write itself once it has given up on its leader.
        self.pass(ELECTIONS);
        self.expect(FOLLOWER, "WITH eventual SET key 1", "OK");
        self.ask_for_role(LEADER, MemberChange::Demote(id));
        self.pass(ELECTIONS);
        self.demand_case("the follower is demoted", self.oracle.members().is_demoted(id));
        links.iter().for_each(|&(from, to)| self.unblock(from, to));
        self.wait("a demoted member drains", SERVICE_MAX, |world| {
            world.oracle.members().role(id) == Some(MemberRole::Standby)
        });
        self.expect(LEADER, "GET key", r#""1""#);
    }

    pub(super) fn upgrade_one_node_late(&mut self) {
        // A leader may overlook an old program that has only just started.
        self.pass(ELECTIONS);
        // From now on each start brings the newest program.
        self.plan.old_releases.clear();
        for node in [SUCCESSOR, LEADER] {
            self.kill(node);
            self.start(node);
            self.wait_for_idle_logs();
        }
        self.pass(ELECTIONS);
        let client = self.send_from_new_client(LEADER, "SADD set member");
        // An entry would reach the old program in this time.
        self.pass(MOMENT);
        self.expect_reply(client, "ERR");
        let flusher = self.add_reader(LEADER);
        let queued = self.pipeline(flusher, &["MULTI".into(), "FLUSHDB".into()]);
        self.demand_case("FLUSHDB is queued", queued.iter().all(Result::is_ok));
        self.kill(FOLLOWER);
        self.start(FOLLOWER);
        self.await_level(Level::NEWEST);
        let writer = self.add_reader(LEADER);
        self.expect_of(writer, "SELECT 1", "OK");
        self.expect_of(writer, "SET key 1", "OK");
        self.expect_of(flusher, "EXEC", "[OK]");
        self.expect_of(writer, "GET key", r#""1""#);
    }
}
