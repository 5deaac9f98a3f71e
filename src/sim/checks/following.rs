//! Runs in which the cluster follows a source (REPLICAOF) instead of serving the usual clients.
//!
//! Beside the usual faults, the source loses connections, is down, changes its replication id, and
//! forgets its backlog. Clients of the cluster read, try to write, and name the source again. In
//! calm the cluster must catch up, end the link, and go on from the source's last state.

use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_base::types::{Database, Progress, UnixTime};

use super::ending::{RECOVERY_MAX, SERVICE_MAX};
use crate::features::Feature;
use crate::linearizability::Seen;
use crate::options::Options;
use crate::report::Report;
use crate::resp::parse;
use crate::state::SimEvent;
use crate::state::source::{COUNTERS, LEASES, Name, PAIR, SourceCall, SourceModel};
use crate::state::source_objects::OBJECT_KEYS;
use crate::world::World;

/// The longest pause between two commands of the source, in microseconds.
const PAUSE_MICROS: u64 = 20_000;

/// One in this many of these commands is followed by a fault of the source.
const FAULT_EVERY: u64 = 120;

const CALLERS: usize = 3;

impl World {
    /// Starts the source, and the clients of the cluster.
    pub fn begin_source(&mut self, seed: u64) {
        let mut source = SourceModel::new(Rng::new(seed), self.plan.features);
        source.callers = (0..CALLERS).map(|_| (self.add_reader(0), None)).collect();
        self.source = Some(source);
        self.scheduler.at_once(SimEvent::Source);
    }

    /// The source executes a command, and one client of the cluster has its turn.
    pub fn run_source(&mut self) {
        let time = UnixTime(self.wall(0) / 1000);
        let Some(source) = self.source.as_mut().filter(|source| !source.is_quiet) else { return };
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
        let caller = source.rng.below(CALLERS as u64) as usize;
        self.scheduler.after(pause, SimEvent::Source);
        self.caller_turn(caller);
    }

    /// A client looks for its reply, and then makes its next call, perhaps at another node.
    fn caller_turn(&mut self, at: usize) {
        let Some((client, call)) = self.source.as_ref().map(|source| source.callers[at]) else {
            return;
        };
        if let (Some(call), Some(connection)) = (call, self.load.clients[client].connection) {
            let Some((reply, _)) = parse(&self.load.clients[client].replies) else { return };
            self.load.clients[client].replies.clear();
            self.check_call(call, reply);
            if self.rng.chance(1, 4) {
                self.close_connection(connection);
            }
        }
        if self.load.clients[client].connection.is_none() {
            self.load.clients[client].node = self.rng.below(self.nodes.len() as u64) as usize;
        }
        let Some(source) = &mut self.source else { return };
        let (call, line) = match source.rng.below(100) {
            _ if !source.is_followed => (SourceCall::ReplicaOf, "REPLICAOF source 6379"),
            0 => (SourceCall::ReplicaOf, "REPLICAOF source 6379"),
            1 => (SourceCall::ReplicaOf, "REPLICAOF promoted 6379"),
            2..10 => (SourceCall::StrongWrite, "INCR count"),
            10..20 => (SourceCall::StrongWrite, "EVAL return(redis.call('INCR','count')) 0"),
            20..30 => (SourceCall::EventualWrite, "WITH eventual SET intruder 1"),
            30..45 if self.plan.has(Feature::Functions) => {
                (SourceCall::Function, "FCALL_RO pair 0")
            }
            30..60 => (SourceCall::StrongRead, "MGET a-first z-last"),
            _ => (SourceCall::EventualRead, "WITH eventual MGET a-first z-last"),
        };
        source.callers[at].1 = Some(call);
        self.send_line(client, line);
    }

    fn check_call(&mut self, call: SourceCall, reply: Result<Seen, String>) {
        match (call, reply) {
            (_, Err(error)) => {
                self.coverage.read_only += u64::from(error.starts_with("READONLY"));
                self.coverage.loading += u64::from(error.contains("full copy"));
            }
            (SourceCall::ReplicaOf, Ok(_)) => {
                self.source.iter_mut().for_each(|source| source.is_followed = true);
            }
            // A node that does not know of the source yet takes it, and the log must drop it.
            (SourceCall::EventualWrite, Ok(_)) => {}
            (SourceCall::StrongWrite, Ok(reply)) => {
                self.fail("only the source writes", format!("{reply:?}"));
            }
            // Such a node may also show the empty store.
            (_, Ok(Seen::List(pair)))
                if pair[0] == pair[1]
                    && (pair[0] != Seen::Nil || call == SourceCall::EventualRead) =>
            {
                if call == SourceCall::Function {
                    self.coverage.exercise(Feature::Functions);
                }
            }
            (_, Ok(reply)) => {
                self.fail("a reader sees whole copies and transactions", format!("{reply:?}"));
            }
        }
    }

    /// After each entry: a store with an offset holds exactly what the source had there.
    pub fn check_source(&mut self, node: usize) {
        let (Some(model), Some(process)) = (&mut self.source, &self.nodes[node].process) else {
            return;
        };
        let store = process.writer.store();
        let Some(source) = store.source() else { return };
        if source.is_stopped() {
            return self.fail("a sound source never stops the link", format!("{source:?}"));
        }
        let Progress::Streaming { offset, .. } = source.progress else { return };
        if offset > model.applied {
            model.applied = offset;
            self.coverage.exercise(Feature::Replicaof);
        }
        for change in process.writer.changes() {
            let written = OBJECT_KEYS.iter().find(|key| key.name.as_bytes() == &change.key[..]);
            // Search counts only when a query finds the key.
            if let Some(key) = written.filter(|key| key.feature != Feature::Search) {
                self.coverage.exercise(key.feature);
            }
        }
        // Also expired keys count: only the source removes them.
        let find = |name: Name| {
            let record = store.newest(&Database(name.0).qualify(name.1.as_bytes()))?.loaded();
            let value = match record.object() {
                Some(object) => object.digest(),
                None => str::from_utf8(record.value()?).ok()?.parse().ok()?,
            };
            Some((name, (value, record.deadline())))
        };
        let strings = PAIR.into_iter().chain(COUNTERS).chain(LEASES);
        let held = strings.chain(OBJECT_KEYS.map(|key| (0, key.name))).filter_map(find).collect();
        let (expected, keys) = (model.history.get(&offset), store.stats().keys as usize);
        if expected.is_none_or(|expected| *expected != held || expected.len() != keys) {
            let how = format!("#{node} at {offset}: {keys} keys, {held:?}, not {expected:?}");
            self.fail("a store holds what its source had at its offset", how);
        }
    }

    /// The whole run. A broken promise is in `failure` afterwards.
    pub fn live_following(&mut self, options: &Options) -> Report {
        let end = self.scheduler.now() + self.plan.quiet + self.plan.trouble;
        self.run_for(end, options.steps.unwrap_or(u64::MAX));
        let steps = self.scheduler.steps();
        self.calm_down();
        self.await_healing();
        self.wait("the highest node leads, and follows the source", RECOVERY_MAX, |world| {
            world.all_serve_under_the_highest() && world.source.iter().all(|it| it.is_followed)
        });
        self.serve_in_other_roles();
        self.source.iter_mut().for_each(|source| source.is_quiet = true);
        self.wait("all nodes catch up with the source", RECOVERY_MAX, |world| {
            world.all_have_caught_up() && world.all_drained()
        });
        self.wait("queries are answered", SERVICE_MAX, |world| world.searchers.are_content());
        self.end_following();
        self.await_archive();
        self.wait("all nodes agree", SERVICE_MAX, |world| {
            world.all_changes_are_told() && world.all_agree()
        });
        self.compare_states();
        self.check_changes();
        self.recover_from_disk();
        Report { steps, ..self.report() }
    }

    fn all_have_caught_up(&self) -> bool {
        let end = self.source.as_ref().map(SourceModel::offset);
        self.nodes.iter().all(|node| {
            let source = node.process.as_ref().and_then(|process| process.writer.store().source());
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
