//! Runs in which the cluster follows a source (REPLICAOF) instead of serving the usual clients.
//!
//! Beside the usual faults, the source loses connections, is down, changes its replication id, and
//! forgets its backlog. Clients of the cluster read, try to write, and name the source again. In
//! calm the cluster must catch up, end the link, and go on from the source's last state.

use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_base::types::{Progress, UnixTime};

use super::ending::{RECOVERY_MAX, SERVICE_MAX};
use crate::linearizability::Seen;
use crate::options::Options;
use crate::oracle::cold_values::{IS_HEALED, are_healed};
use crate::report::Report;
use crate::state::SimEvent;
use crate::state::source::{COUNTERS, SourceModel};
use crate::workloads::source_clients::SourceClients;
use crate::world::World;

/// The longest pause between two commands of the source, in microseconds.
const PAUSE_MICROS: u64 = 20_000;

/// One in this many of these commands is followed by a fault of the source.
const FAULT_EVERY: u64 = 120;

impl World {
    /// Starts the source, and the clients of the cluster.
    pub fn begin_source(&mut self, seed: u64) {
        self.source = Some(SourceModel::new(Rng::new(seed), self.plan.features));
        self.lend(|it| &mut it.source_clients, SourceClients::begin);
        self.scheduler.at_once(SimEvent::Source);
    }

    /// The source executes a command, and one client of the cluster has its turn.
    pub fn run_source(&mut self) {
        let time = UnixTime(self.wall(0) / 1000);
        let Some(mut source) = self.source.take_if(|source| !source.is_quiet) else { return };
        source.execute(time);
        if !self.nemesis.is_calm() && source.rng.chance(1, FAULT_EVERY) {
            source.generation += 1;
            match source.rng.below(4) {
                0 => {
                    source.down_until =
                        self.scheduler.now() + Duration::from_millis(source.rng.below(800))
                }
                1 => source.change_id(true),
                2 => source.change_id(false),
                _ => {}
            }
        }
        let pause = Duration::from_micros(1 + source.rng.below(PAUSE_MICROS));
        self.scheduler.after(pause, SimEvent::Source);
        self.take_turn(|it| &mut it.source_clients, |it, world| it.turn(world, &mut source.rng));
        self.source = Some(source);
    }

    /// The whole run. A broken promise is in `failure` afterwards.
    pub fn live_following(&mut self, options: &Options) -> Report {
        let end = self.scheduler.now() + self.plan.quiet + self.plan.trouble;
        self.run_for(end, options.steps.unwrap_or(u64::MAX));
        let steps = self.scheduler.steps();
        self.calm_down();
        self.wait(IS_HEALED, RECOVERY_MAX, |world| are_healed(&world.nodes));
        self.wait("the highest node leads, and follows the source", RECOVERY_MAX, |world| {
            world.all_serve_under_the_highest() && !world.source_clients.await_link()
        });
        self.serve_in_other_roles();
        self.source.iter_mut().for_each(|source| source.is_quiet = true);
        self.wait("all nodes catch up with the source", RECOVERY_MAX, |world| {
            world.all_have_caught_up() && world.all_drained()
        });
        self.wait("queries are answered", SERVICE_MAX, |world| world.are_queries_answered());
        self.end_following();
        self.await_archive();
        self.wait("all nodes agree", SERVICE_MAX, |world| {
            world.all_changes_are_told() && world.all_agree()
        });
        self.compare_states();
        self.journal.check(self.oracle.changes.check_sum(&self.nodes[0]));
        self.recover_from_disk();
        Report { steps, ..self.report() }
    }

    fn all_have_caught_up(&self) -> bool {
        let end = self.source.as_ref().map(SourceModel::offset);
        self.nodes.iter().all(|node| {
            let source =
                node.process.as_ref().and_then(|process| process.writer.store().following.source());
            source.is_some_and(|source| match source.progress {
                Progress::Streaming { offset, .. } => {
                    Some(offset) == end && source.behind_since.is_none()
                }
                _ => false,
            })
        })
    }

    /// After REPLICAOF NO ONE, another node at once counts on from the source's last value.
    fn end_following(&mut self) {
        // Calls that are under way end first.
        self.pass(2 * self.plan.request_timeout);
        self.wait("all nodes catch up with the source", RECOVERY_MAX, World::all_have_caught_up);
        let count = self.source.as_ref().map_or(0, |source| source.data[&COUNTERS[0]].0);
        let last = self.nodes.len() - 1;
        let replies = [(last, "REPLICAOF NO ONE"), (0, "INCR count")].map(|(node, line)| {
            let client = self.add_reader(node);
            self.call(client, line)
        });
        if replies != [Ok(Seen::Done), Ok(Seen::Integer(count.cast_signed() + 1))] {
            let how = format!("{replies:?} after {count}");
            self.fail("the cluster goes on from the source's last state", how);
        }
    }
}
