//! Scenarios in which a group or the whole cluster goes back in time.

use std::time::Duration;

use nodesync_base::types::{Level, Rejected};
use nodesync_store::Writer;
use nodesync_store::testing::requests;

use super::stage::{A, B, C, HOLDS, OCCURS, follower};
use crate::bank::Job;
use crate::groups::federation::Federation;
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::Address;
use crate::state::clock::SKEW_MICROS;

impl Federation {
    /// The clocks of B are ahead, so a cut by time takes effects without their causes at B.
    pub(super) fn restore_with_skewed_clocks(&mut self) {
        for (place, world) in self.worlds.iter_mut().enumerate() {
            let skew = if place == B { SKEW_MICROS } else { -SKEW_MICROS };
            world.machines().iter_mut().for_each(|node| node.clock.set_skew(skew));
        }
        self.pass(Duration::from_secs(1));
        self.hold_contest();
        self.move_tag(C, C, B);
        self.expect(A, "SELECT 9; MSET k{a} 1 k{b} 1; FLUSHDB", "OK");
        self.pass(Duration::from_secs(1));
        self.restore_past_states(8, 24);
        self.demand_path("past states restored");
    }

    pub(super) fn back_up_in_doubt(&mut self) {
        let job = Job::Transfer { from: A, to: B, fee: None };
        let invoked = self.moment();
        let commands = self.tellers.bank.begin(job, invoked, None).commands;
        let lines: Vec<String> = commands.iter().map(|words| words.join(" ")).collect();
        self.decide(follower(A), &lines.join("; "));
        self.cut(A, B, Duration::from_secs(3));
        self.begin_backup_at(follower(C));
        self.wait("a backup completes", SERVICE_MAX, |cluster| cluster.backups.completed > 0);
        self.end_doubt();
        // This run has no teller for a final audit.
        self.tellers.bank.abandon_books();
    }

    pub(super) fn restore_after_moves(&mut self) {
        self.expect(C, "SET k{b} 1; SET k{c} 1", "OK");
        self.back_up(C);
        self.move_tag(C, C, A);
        self.move_tag(B, B, C);
        self.expect(A, "SET k{c} 2", "OK");
        self.restore(C);
        self.settle();
        self.demand_path("slots restored empty");
        self.expect(C, "MGET k{b} k{c}", r#"[nil, "2"]"#);
    }

    pub(super) fn restore_own_locks(&mut self) {
        let locking_decider = |cluster: &Federation| {
            [A, B, C].into_iter().find(|&place| {
                let open = cluster.ownership.states[place].store().groups.locks.open_transactions();
                open.iter().any(|it| cluster.place_of(it.decider) == Some(place))
            })
        };
        // A transfer that keeps losing locks its keys first, also at its decider.
        self.tellers.is_contest = true;
        self.run_turn();
        self.run_to("a decider holds a lock", |it| locking_decider(it).is_some());
        self.tellers.is_contest = false;
        let Some(place) = locking_decider(self) else { return };
        self.back_up(place);
        self.restore(place);
        self.settle();
        self.wait("all locks end", SERVICE_MAX, Federation::are_unlocked);
    }

    pub(super) fn transact_while_restored(&mut self) {
        self.back_up(C);
        self.restore(C);
        // The level rises only while the leader hears all members.
        self.run_to("C is founded", |it| it.worlds[C].nodes().iter().all(|node| node.founded));
        self.kill(Address { group: C, node: 1 });
        self.wait("a restored group serves", SERVICE_MAX, |it| it.serves_tag(C, C));
        self.demand(OCCURS, "C is at the first level", !self.level(C).rules().has_groups);
        let transaction = "MULTI; SET k{b} 1; SET k{c} 1; EXEC";
        self.expect(C, transaction, "CLUSTERDOWN");
        // A node with a stale layout puts such a request into the log.
        let mut state = Writer::new();
        drop(state.restore(self.ownership.states[C].snapshot()));
        let outcome = requests::run(&mut state, "RENAME k{b} k{c}");
        self.demand(HOLDS, "the log refuses it only for now", outcome == Rejected::NoOwner.into());
        self.revive(C);
        self.wait("all groups raise their levels", SERVICE_MAX, |it| it.level(C) == Level::NEWEST);
        self.pass(Duration::from_secs(1));
        self.expect(C, transaction, "[OK, OK]");
    }
}
