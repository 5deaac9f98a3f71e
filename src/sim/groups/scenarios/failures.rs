//! Scenarios in which nodes, messages or whole groups are lost during a transaction.

use std::time::Duration;

use super::stage::{A, B, C, HOLDS, MSET, OCCURS, follower};
use crate::groups::federation::Federation;
use crate::nemesis::strikes::calm_down;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::Address;

const SECOND: Duration = Duration::from_secs(1);

/// No lock outlives its coordinator or a leader by more than this.
const UNLOCKED_WITHIN: Duration = Duration::from_millis(1_200);

/// The place of the leader in each group, once all its nodes run.
const LEADER: usize = 2;

/// A transaction of all groups.
const MSET_OF_ALL: &str = "MSET k{a} 1 k{b} 1 k{c} 1";

impl Federation {
    /// Kills a node, which stays down until [`Federation::revive`].
    pub(super) fn kill(&mut self, Address { group, node }: Address) {
        self.act(group, |world| {
            world.node(node).kill();
        });
    }

    /// Starts the nodes of a group, and waits until they serve.
    pub(super) fn revive(&mut self, place: usize) {
        self.act(place, calm_down);
        let serves = |it: &Federation| it.worlds[place].view().all_serve_under_the_highest();
        self.wait("the highest node leads, all serve, all requests end", RECOVERY_MAX, serves);
    }

    pub(super) fn await_syncs(&mut self) {
        self.expect(B, "WITH eventual SET j{b} 1; WAITAOF 1 1 2000", "[1, 1]");
        (0..=LEADER).for_each(|node| self.kill(Address { group: B, node }));
        self.revive(B);
        self.expect(B, "GET j{b}", r#""1""#);
        (1..=LEADER).for_each(|node| self.kill(Address { group: B, node }));
        self.pass(2 * SECOND);
        self.expect(B, "WITH eventual SET k{b} 2; WAITAOF 1 0 3000", "[1, 0]");
        self.kill(follower(B));
        self.revive(B);
        self.expect(B, "WITH eventual GET k{b}", r#""2""#);
    }

    pub(super) fn kill_at_each_step(&mut self) {
        let [leader_of_a, leader_of_b] = [A, B].map(|group| Address { group, node: LEADER });
        let cases = [
            (follower(A), follower(A)),
            (leader_of_a, leader_of_a),
            (follower(A), leader_of_a),
            (follower(A), leader_of_b),
        ];
        for (coordinator, victim) in cases {
            for run_to_step in [Federation::prepare, Federation::decide] {
                let pending = run_to_step(self, coordinator, "MULTI; INCR k{a}; INCR k{b}; EXEC");
                self.kill(victim);
                self.wait("locks end soon after a death", UNLOCKED_WITHIN, Self::are_unlocked);
                if victim != coordinator {
                    let reply = self.reply(&pending);
                    self.demand(HOLDS, &format!("{reply} is a result"), reply.starts_with('['));
                }
                self.revive(victim.group);
                let counters = match self.commits() {
                    0 => "[nil, nil]".to_owned(),
                    count => format!(r#"["{count}", "{count}"]"#),
                };
                self.expect(C, "MGET k{a} k{b}", &counters);
            }
        }
    }

    pub(super) fn publish_past_dead_leader(&mut self) {
        // A has a link to each member of B then, and does not see at once that one of them ends.
        self.publish(follower(A), b"first");
        self.pass(SECOND);
        self.kill(Address { group: B, node: LEADER });
        self.publish(follower(A), b"second");
        self.pass(SECOND);
        for node in 0..LEADER {
            let heard = (Address { group: B, node }, b"second".to_vec());
            self.demand(HOLDS, "a living member hears", self.inspectors.heard.contains(&heard));
        }
        self.revive(B);
    }

    pub(super) fn take_quorum_of_decider(&mut self) {
        self.prepare(follower(A), MSET);
        self.take_quorum(A);
        // A living coordinator would find that its `commit` was never sent, and abort.
        self.kill(follower(A));
        let locked = self.send_lines(follower(B), "GET k{b}");
        let forwarded = self.send_lines(follower(C), "GET k{b}");
        self.pass(SECOND);
        self.expect(B, "SET other{b} 1", "OK");
        self.expect(C, "RENAME other{b} other{c}; MGET other{b} other{c}", r#"[nil, "1"]"#);
        self.expect(B, "MSET other{b} 2 other{c} 2", "OK");
        self.expect(B, "WITH eventual GET k{b}", "nil");
        self.demand(HOLDS, "a strong read waits", self.replies_so_far(&locked).is_none());
        self.demand(HOLDS, "a forwarded read waits", self.replies_so_far(&forwarded).is_none());
        self.demand(OCCURS, "B is still in doubt", !self.in_doubt(B).is_empty());
        self.revive(A);
        self.wait("all locks end", SERVICE_MAX, Federation::are_unlocked);
        let reply = self.reply(&locked);
        self.demand(HOLDS, &format!("{reply} is a value"), ["nil", r#""1""#].contains(&&*reply));
        self.expect(C, "MGET k{a} k{b}", &format!("[{reply}, {reply}]"));
        self.outlive_quorum_of_decider(&reply);
        self.meet_silent_decider();
    }

    /// C has not heard A for long, and so lets B prepare nothing that A would have to decide.
    fn meet_silent_decider(&mut self) {
        self.cut(A, C, 4 * SECOND);
        self.pass(2 * SECOND);
        let pending = self.send_lines(follower(C), "MSET k{a} 3 k{b} 3");
        self.run_until(SECOND, |it| !it.are_unlocked());
        self.demand(HOLDS, "no key is locked", self.are_unlocked());
        self.expect_reply(&pending, "OK");
    }

    /// The coordinator survives, and its reply says what has become of the former values.
    fn outlive_quorum_of_decider(&mut self, former: &str) {
        let pending = self.prepare(follower(A), "MSET k{a} 2 k{b} 2");
        self.take_quorum(A);
        self.pass(SECOND);
        self.revive(A);
        self.wait("all locks end", SERVICE_MAX, Federation::are_unlocked);
        let reply = self.reply(&pending);
        let is_known = reply == "OK" || reply.starts_with("CLUSTERDOWN");
        self.demand(HOLDS, &format!("{reply} is a certain result"), is_known);
        let value = if reply == "OK" { r#""2""# } else { former };
        self.expect(C, "MGET k{a} k{b}", &format!("[{value}, {value}]"));
    }

    pub(super) fn lose_reply_of_commit(&mut self) {
        let pending = self.decide(follower(C), "MULTI; INCR k{a}; INCR k{b}; EXEC");
        self.break_links_to(A);
        self.kill(Address { group: A, node: LEADER });
        self.expect_reply(&pending, "[1, 1]");
        self.demand_path("commits that came again");
        self.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
    }

    pub(super) fn stay_in_doubt_for_an_hour(&mut self) {
        const HOUR: Duration = Duration::from_secs(3_600);
        // The cut must outlast any elections after the leap.
        self.leave_in_doubt(MSET, "OK", HOUR + 6 * SECOND);
        self.pass(SECOND);
        self.leap(HOUR);
        // `leap` has put off the messages of the cut for a further hour.
        self.lose_messages(A, B);
        self.pass(SECOND);
        // Later decisions of the same coordinator come and go.
        (0..3).for_each(|_| self.expect(A, "MSET other{a} 1 other{c} 1", "OK"));
        self.end_doubt();
        self.expect(B, "GET k{b}", r#""1""#);
        self.wait("all decisions are forgotten", 2 * SECOND, Self::have_forgotten_decisions);
    }

    /// Breaks the links between two groups, and drops the messages on them.
    pub(super) fn lose_messages(&mut self, one: usize, other: usize) {
        let links = &mut self.links;
        links.under_way.retain(|_, message| {
            let ends = message.link.map(|(way, _)| links.all[way].ends.map(|end| end.0.group));
            ends != Some([one, other]) && ends != Some([other, one])
        });
        self.break_links_to(one);
        self.break_links_to(other);
    }

    pub(super) fn take_snapshots_in_doubt(&mut self) {
        self.leave_in_doubt(MSET, "OK", 6 * SECOND);
        let taken = self.worlds[B].oracle().states.snapshots();
        let installed = self.worlds[B].oracle().states.restored();
        self.kill(Address { group: B, node: 1 });
        while self.worlds[B].oracle().states.snapshots() < taken + 3 && !self.has_failed() {
            self.expect(B, &format!("SET filling{{b}} {}", "x".repeat(2_000)), "OK");
        }
        self.revive(B);
        self.demand(
            OCCURS,
            "a snapshot is installed",
            self.worlds[B].oracle().states.restored() > installed,
        );
        self.demand_path("snapshots with a transaction in doubt");
        (0..=LEADER).for_each(|node| self.kill(Address { group: B, node }));
        self.revive(B);
        let processes = self.worlds[B].nodes().iter().filter_map(|node| node.process.as_ref());
        let locked = processes
            .filter(|process| process.writer.store().groups.locks.is_locked(b"k{b}"))
            .count();
        self.demand(HOLDS, "all members have the lock", locked == LEADER + 1);
        self.end_doubt();
        self.expect(B, "GET k{b}", r#""1""#);
    }

    pub(super) fn back_up(&mut self, place: usize) {
        self.restores.backups[place] = Some(self.ownership.states[place].snapshot());
    }

    pub(super) fn restore_participant(&mut self) {
        self.leave_in_doubt(MSET, "OK", SECOND);
        self.back_up(B);
        self.restore(B);
        self.lose_messages(A, B);
        self.end_doubt();
        self.settle();
        self.demand_path("transactions in doubt that a backup brought");
        self.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
    }

    /// A commits a transaction of all groups, and is restored from an earlier backup. Before, these
    /// groups have been cut from it, and the others have finished.
    fn restore_decider(&mut self, cuts: &[(usize, Duration)]) {
        self.back_up(A);
        let pending = self.decide(follower(A), MSET_OF_ALL);
        cuts.iter().for_each(|(place, time)| self.cut(A, *place, *time));
        self.expect_reply(&pending, "OK");
        self.run_to("the other groups finish", |cluster| {
            let is_cut = |place| cuts.iter().any(|cut| cut.0 == place);
            [B, C].into_iter().all(|place| cluster.in_doubt(place).is_empty() != is_cut(place))
        });
        self.restore(A);
    }

    pub(super) fn restore_decider_after_one_finish(&mut self) {
        self.restore_decider(&[(B, SECOND)]);
        self.lose_messages(A, B);
        self.end_doubt();
        self.demand_path("transactions committed after a restore of their decider");
        self.expect(C, "MGET k{b} k{c}", r#"["1", "1"]"#);
    }

    pub(super) fn restore_decider_before_any_finish(&mut self) {
        self.restore_decider(&[(B, SECOND), (C, SECOND)]);
        [B, C].into_iter().for_each(|place| self.lose_messages(A, place));
        self.end_doubt();
        self.demand_path("transactions aborted after a restore of their decider");
        self.demand_path("aborts reported in a node's log");
        self.expect(C, "MGET k{b} k{c}", "[nil, nil]");
    }

    /// The `finish` for B is on its way for seconds, while C asks B and the restored decider.
    pub(super) fn restore_decider_before_late_finish(&mut self) {
        self.restore_decider(&[(B, 6 * SECOND), (C, SECOND / 2)]);
        self.lose_messages(A, C);
        // C believes the restored copy only after three seconds of silence.
        self.pass(5 * SECOND);
        self.demand_path("decisions asked for");
        self.end_doubt();
        let [one, other] = ["k{b}", "k{c}"].map(|key| self.ownership.value(key));
        self.demand(HOLDS, "B and C agree", one == other);
    }
}
