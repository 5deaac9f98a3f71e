//! The promises under lasting slowness: the group keeps committing, and holds few elections, even
//! if nodes fail meanwhile.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Term;

use super::ending::SERVICE_MAX;
use crate::faults::Slowness;
use crate::features::Feature;
use crate::resp::parse;
use crate::world::World;

/// The time for which the fault lasts, unless a failover takes longer.
const DURATION: Duration = Duration::from_secs(15);

/// The time in which nodes measure a new round trip. They measure no sync before the first write.
const MEASURING: Duration = Duration::from_secs(2);

/// The time between two looks at the client and at the fault.
const STEP: Duration = Duration::from_millis(50);

/// The most new terms: two failovers, the takeover between them, and a split vote. A lower node may
/// win each failover, with a longer log or a shorter timeout, and then hands over.
const TERMS_MAX: Term = 6;

/// A fault beside the slowness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrayFault {
    /// The leader dies.
    Death,
    /// The leader's disk stalls once.
    Stall,
    /// A minority is down, and one of the other followers keeps pausing.
    NeededFollowerPauses,
    /// All nodes keep pausing together, as on a busy host.
    AllPause,
    /// The highest node dies soon after each start.
    CrashLoop,
    /// The highest node keeps freezing.
    Freezes,
}

impl GrayFault {
    const ALL: [GrayFault; 6] = {
        use GrayFault::*;
        [Death, Stall, NeededFollowerPauses, AllPause, CrashLoop, Freezes]
    };
}

impl World {
    /// The group gets through a slowness and a fault that the seed draws.
    pub(super) fn endure_drawn_slowness(&mut self) {
        if self.plan.has(Feature::Slowness) && self.nodes.len() >= 3 {
            let slowness = Slowness::draw(&mut self.rng);
            let fault = GrayFault::ALL[self.rng.below(GrayFault::ALL.len() as u64) as usize];
            self.endure(slowness, fault);
        }
    }

    /// A client of a sound node writes during the fault. Returns the errors that it gets, and the
    /// number of new terms.
    pub fn endure(&mut self, slowness: Slowness, fault: GrayFault) -> (Vec<String>, Term) {
        self.wait_for_idle_logs();
        self.wait("all nodes agree", SERVICE_MAX, World::all_agree);
        let highest = self.nodes.len() - 1;
        self.note(highest, [41, fault as u64, 0], || format!("SLOW: {slowness:?}, {fault:?}"));
        self.nemesis.set_slowness(slowness);
        self.pass(MEASURING);
        let client =
            self.add_reader(if fault == GrayFault::NeededFollowerPauses { highest } else { 0 });
        let gap_max =
            8 * (self.plan.settings.election_timeout + slowness.round_trip) + 12 * slowness.sync;
        let first_term = self.latest_term();
        let began = self.scheduler.now();
        let mut errors = Vec::new();
        let mut commits = self.oracle.commits();
        let mut committed_at = began;
        self.send_line(client, "DEL slow");
        while !self.has_failed() && self.scheduler.now() <= began + DURATION.max(gap_max + STEP) {
            self.drive_gray_fault(fault, began);
            self.pass(STEP);
            if let Some((reply, _)) = parse(&self.load.clients[client].replies) {
                errors.extend(reply.err());
                self.load.clients[client].replies.clear();
                self.send_line(client, "DEL slow");
            }
            if self.oracle.commits() > commits {
                commits = self.oracle.commits();
                committed_at = self.scheduler.now();
            }
            if self.latest_term() > first_term + TERMS_MAX {
                let how = format!("{slowness:?}, {fault:?}: over {TERMS_MAX} new terms");
                self.fail("a slow group holds few elections", how);
            }
            if self.scheduler.now().since(committed_at) > gap_max {
                let how = format!("{slowness:?}, {fault:?}: no commit for {gap_max:?}");
                self.fail("a slow group keeps committing", how + &self.describe());
            }
        }
        let terms = self.latest_term() - first_term;
        self.calm_down();
        self.wait_for_idle_logs();
        (errors, terms)
    }

    fn latest_term(&self) -> Term {
        self.nodes.iter().map(|node| node.disk.synced.hard.term).max().unwrap_or(0)
    }

    /// Brings the nodes into the state that the fault has at this moment.
    fn drive_gray_fault(&mut self, fault: GrayFault, began: Now) {
        let settings = &self.plan.settings;
        let highest = self.nodes.len() - 1;
        let timeout = settings.election_timeout;
        let age = self.scheduler.now().since(began);
        let is_in = |lasts: Duration, rests: Duration| {
            age.as_micros() % (lasts + rests).as_micros() < lasts.as_micros()
        };
        let is_pausing = is_in(timeout * 4 / 3, 8 * timeout);
        // The highest node is sound for long enough to take over, but only without a penalty.
        let is_sick = is_in(5 * timeout, settings.takeover_delay + settings.takeover_penalty / 2);
        match fault {
            GrayFault::Death => self.set_running(highest, false),
            GrayFault::Stall => {
                let stall = 2 * settings.disk_timeout + 5 * self.nemesis.slowness().sync;
                self.nodes[highest].disk_stalled_until = began + stall;
            }
            GrayFault::NeededFollowerPauses => {
                (0..highest / 2).for_each(|node| self.set_running(node, false));
                self.set_paused(highest - 1, is_pausing);
            }
            GrayFault::AllPause => (0..=highest).for_each(|node| self.set_paused(node, is_pausing)),
            GrayFault::CrashLoop => self.set_running(highest, !is_sick),
            GrayFault::Freezes => self.set_paused(highest, is_sick),
        }
    }

    fn set_running(&mut self, node: usize, runs: bool) {
        if runs {
            self.start(node);
        } else if self.life(node).is_some() {
            self.kill(node);
        }
    }

    fn set_paused(&mut self, node: usize, is_paused: bool) {
        if is_paused {
            self.nodes[node].paused = true;
        } else if self.nodes[node].paused {
            self.resume(node);
        }
    }
}
