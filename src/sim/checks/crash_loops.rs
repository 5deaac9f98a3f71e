//! The promises about a node that crashes at each start: it names the entry, or starts without its
//! indexes.

use std::sync::Arc;

use nodesync_raft::wal::Crashes;

use super::ending::RECOVERY_MAX;
use super::stuck_logs::GLANCE;
use crate::features::Feature;
use crate::state::traced_start::{Hazard, TracedStart};
use crate::world::World;

const PROMISE: &str = "a node finds the cause of its crash loop";

impl World {
    /// In calm, one node crashes again and again: in an index, and then at an entry.
    pub fn leave_crash_loops(&mut self) {
        if self.has_failed() || !self.plan.has(Feature::CrashLoops) {
            return;
        }
        self.wait_for_idle_logs();
        let leader = self.nodes.len() - 1;
        let node = self.rng.below(self.nodes.len() as u64);
        let client = self.add_reader(leader);
        let node = node as usize;
        // The feature level may not know indexes.
        if self.insist(client, "FT.CREATE fatal PREFIX 1 fatal: SCHEMA t TAG").is_ok() {
            self.crash_in_indexes(node);
        }
        self.crash_at_the_last_entry(node);
        self.end_crash_loop(node);
    }

    /// The node must start without indexes after exactly two crashes.
    fn crash_in_indexes(&mut self, node: usize) {
        self.wait_for_idle_logs();
        let hazard = Hazard::Index;
        let mut crashes = Crashes::default();
        for count in 0..=2 {
            let next = self.start_traced(node, crashes.clone(), hazard);
            let is_last = count == 2;
            if next.is_none() != is_last || crashes.is_loop() != is_last {
                let how = format!("#{node}, {hazard:?}, start {count}: {crashes:?}, then {next:?}");
                return self.fail(PROMISE, how);
            }
            crashes = next.unwrap_or_default();
        }
        self.coverage.exercise(Feature::CrashLoops);
    }

    /// The node must name the entry after its second crash, and not sooner.
    fn crash_at_the_last_entry(&mut self, node: usize) {
        self.wait_for_idle_logs();
        let entry = self.oracle.commits();
        let mut crashes = Crashes::default();
        for expected in [None, Some(entry)] {
            crashes = self.start_traced(node, crashes, Hazard::Entry(entry)).unwrap_or_default();
            // A snapshot spares the node that entry.
            if self.nodes[node].process.as_ref().is_some_and(|it| it.snapshot >= entry) {
                return;
            }
            if crashes.count() == 0 || crashes.fatal_entry() != expected {
                return self.fail(PROMISE, format!("#{node}, entry {entry}: {crashes:?}"));
            }
        }
    }

    /// Restarts a node. Returns the crashes that it leaves; `None` if the start gets complete.
    fn start_traced(&mut self, node: usize, crashes: Crashes, hazard: Hazard) -> Option<Crashes> {
        let start = Arc::new(TracedStart::new(crashes, hazard));
        let limit = self.scheduler.now() + RECOVERY_MAX;
        self.kill(node);
        self.nodes[node].traced_start = Some(Arc::clone(&start));
        self.start(node);
        self.wake_search(node);
        while !self.has_failed() && start.wreck.get().is_none() {
            let process = self.nodes[node].process.as_ref()?;
            let status = process.shell.replica().status();
            let store = process.writer.store();
            let behind = |goal| store.indexes().count_behind(goal);
            if start.trace.has_caught_up(&status, process.found.1, store.applied(), behind) {
                return None;
            }
            if self.scheduler.now() > limit {
                self.fail("a start gets complete", format!("#{node}{}", self.describe()));
            }
            self.pass(GLANCE);
        }
        start.wreck.get().cloned()
    }

    /// An operator removes the cause, and restarts the node.
    fn end_crash_loop(&mut self, node: usize) {
        self.kill(node);
        self.nodes[node].traced_start = None;
        self.start(node);
        self.wait_for_idle_logs();
    }
}
