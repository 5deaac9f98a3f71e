//! Scenarios in which the default timeouts meet slow disks, long links and sick nodes.

use std::time::Duration;

use super::stage::{ELECTIONS, FOLLOWER, LEADER, MOMENT, SUCCESSOR};
use crate::checks::slowness::GrayFault;
use crate::faults::Slowness;
use crate::scenario::HOLDS;
use crate::world::World;

const SECOND: Duration = Duration::from_secs(1);

impl World {
    pub(super) fn fail_over_slowly(&mut self) {
        let slow_disks = Slowness { sync: Duration::from_millis(400), ..Slowness::NONE };
        self.endure_without_errors(slow_disks, GrayFault::Death);
        self.endure_without_errors(slow_disks, GrayFault::Stall);
        let long_links = Slowness { sync: Duration::ZERO, ..Slowness::MAX };
        self.endure_without_errors(long_links, GrayFault::Death);
        // This failover takes longer than a request waits.
        self.endure(Slowness::MAX, GrayFault::Death);
        self.nemesis.set_slowness(Slowness::MAX);
        for node in FOLLOWER..=LEADER {
            self.expect(node, "SET key 1", "OK");
            self.expect(node, "GET key", r#""1""#);
        }
    }

    pub(super) fn pause_again_and_again(&mut self) {
        self.endure_without_errors(Slowness::NONE, GrayFault::NeededFollowerPauses);
        self.endure_without_errors(Slowness::NONE, GrayFault::AllPause);
        // The timeouts shrink again.
        self.pass(90 * SECOND);
        self.nodes[LEADER].paused = true;
        self.wait(HOLDS, 4 * MOMENT, |world| world.leader() == Some(SUCCESSOR));
        // Requests do not wait for a majority that stays silent, or whose ports are closed.
        self.kill(FOLLOWER);
        self.pass(ELECTIONS + SECOND);
        self.expect_refusal_at_once(SUCCESSOR);
        self.calm_down();
        self.wait_for_idle_logs();
        self.kill(FOLLOWER);
        self.kill(SUCCESSOR);
        self.pass(MOMENT);
        self.expect_refusal_at_once(LEADER);
    }

    pub(super) fn lose_the_lead_repeatedly(&mut self) {
        self.restart_leader(SECOND);
        let fault = if self.rng.chance(1, 2) { GrayFault::CrashLoop } else { GrayFault::Freezes };
        self.endure_without_errors(Slowness::NONE, fault);
        self.kill(LEADER);
        self.pass(MOMENT);
        self.start(LEADER);
        self.pass(ELECTIONS);
        self.demand_case("the takeover waits", self.leader() == Some(SUCCESSOR));
        // The penalty delays no candidacy.
        self.kill(SUCCESSOR);
        self.wait(HOLDS, 2 * MOMENT, |world| world.leader() == Some(LEADER));
    }

    /// Restarts the highest node, which must lead again within this time.
    fn restart_leader(&mut self, timeout: Duration) {
        self.kill(LEADER);
        self.wait(HOLDS, MOMENT, |world| world.leader() == Some(SUCCESSOR));
        self.start(LEADER);
        self.wait(HOLDS, timeout, |world| world.leader() == Some(LEADER));
    }

    fn endure_without_errors(&mut self, slowness: Slowness, fault: GrayFault) {
        let (errors, terms) = self.endure(slowness, fault);
        if !errors.is_empty() || terms > 4 {
            self.fail(HOLDS, format!("{slowness:?}, {fault:?}: {terms} new terms, {errors:?}"));
        }
    }

    fn expect_refusal_at_once(&mut self, node: usize) {
        let began = self.scheduler.now();
        self.expect(node, "SET key 1", "CLUSTERDOWN");
        if self.scheduler.now().since(began) > MOMENT {
            self.fail(HOLDS, format!("the refusal takes {:?}", self.scheduler.now().since(began)));
        }
    }
}
