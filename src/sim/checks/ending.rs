//! A whole run: trouble, then calm, in which every promise of progress must hold, then judgement.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Index;
use nodesync_raft::replica::RoleName;
use nodesync_store::Writer;

use crate::faults::Slowness;
use crate::features::Feature;
use crate::linearizability::{self, Operation, Verdict};
use crate::options::Options;
use crate::oracle::Oracle;
use crate::oracle::cold_values::{IS_HEALED, are_healed, check_residency};
use crate::oracle::states::{check_equal, check_founding_state};
use crate::report::Report;
use crate::state::clock::SKEW_MICROS;
use crate::state::node::SimNode;
use crate::state::{Death, RequestState, SimEvent};
use crate::world::World;

/// In calm, the highest node must lead and all requests must have ended within this time. A rotten
/// snapshot takes long: a leader waits 40 election time-outs before it doubts its own snapshot.
pub const RECOVERY_MAX: Duration = Duration::from_secs(90);

/// In calm, a fresh request is served, and all nodes agree, within this time.
pub const SERVICE_MAX: Duration = Duration::from_secs(10);

/// States that the search for an order may visit, for one key.
const SEARCH_BUDGET: usize = 200_000;

impl World {
    /// The whole run. A broken promise is in `failure` afterwards.
    pub fn live(&mut self, options: &Options) -> Report {
        let end = self.scheduler.now() + self.plan.quiet + self.plan.trouble;
        self.run_for(end, options.steps.unwrap_or(u64::MAX));
        let steps = self.scheduler.steps();
        self.calm_down();
        self.wait(IS_HEALED, RECOVERY_MAX, |world| are_healed(&world.nodes));
        self.wait("the highest node leads, all serve, all requests end", RECOVERY_MAX, |world| {
            world.all_serve_under_the_highest() && world.load.all_ended()
        });
        self.wait("each pipelined request ends", RECOVERY_MAX, World::are_pipelines_answered);
        self.wait("queries are answered", SERVICE_MAX, |world| world.are_queries_answered());
        self.wait("time series are read", RECOVERY_MAX, |world| world.samplers.are_content());
        if !self.has_failed() {
            self.serve_fresh_requests();
            self.serve_waiting_clients();
            self.share_jobs();
            self.look_at_queues();
            self.fill_cache();
            self.work_beside_a_dead_member();
            self.serve_in_other_roles();
        }
        self.serve_with_one_full_disk();
        // A snapshot that found no space is sent again when the leader doubts it.
        self.wait("all nodes follow the highest again", RECOVERY_MAX, |world| {
            world.all_serve_under_the_highest()
        });
        self.read_expired_keys();
        self.undo_a_flush();
        self.recover_from_full_disks();
        self.read_while_logs_are_stuck();
        self.leave_crash_loops();
        self.take_turns_for_long_requests();
        self.survive_a_fatal_script();
        self.endure_drawn_slowness();
        self.load_more_than_memory();
        self.lose_every_copy();
        self.await_archive();
        self.wait("expired keys are deleted", SERVICE_MAX, |world| {
            let stores = world.nodes.iter().filter_map(|node| node.process.as_ref());
            stores.map(|process| process.writer.store().stats()).all(|stats| stats.expires == 0)
        });
        self.wait("expired fields are deleted", SERVICE_MAX, World::all_fields_are_swept);
        self.wait("all nodes agree", SERVICE_MAX, |world| world.all_drained() && world.all_agree());
        self.wait("clients learn of all changes", SERVICE_MAX, |world| {
            // The states are compared at a moment at which all nodes have applied the same.
            world.all_changes_are_told() && world.all_agree()
        });
        self.compare_states();
        self.journal.check(self.oracle.changes.check_sum(&self.nodes[0]));
        self.journal.check(check_founding_state(&self.nodes[0], self.oracle.log.founding_index()));
        self.journal.check(self.oracle.eventual.check_newest(&self.nodes[0]));
        let Oracle { eventual, log, .. } = &self.oracle;
        self.journal.check(eventual.check_order(&self.nodes, &self.load, log));
        self.journal.check(self.pipeliners.judge(&self.nodes[0]));
        // The end of all processes is no excuse for what they have lost before.
        let histories = self.load.histories();
        self.recover_from_disk();
        let undecided = self.judge(histories);
        Report { steps, undecided, ..self.report() }
    }

    /// The archive catches up, and is judged.
    pub fn await_archive(&mut self) {
        let index = self.oracle.commits();
        let wall_ms = self.wall(0) / 1000;
        self.wait("the archive catches up", RECOVERY_MAX, |it| it.has_archived(index, wall_ms));
        self.check_archive();
    }

    /// True if each node knows that the archive can restore `index` or a later state, and that it
    /// is complete until `wall_ms`.
    pub fn has_archived(&self, index: Index, wall_ms: u64) -> bool {
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        self.archive.is_none()
            || processes.all(|process| {
                let Some(threads) = &process.archive else { return false };
                let progress = threads.snapshots.progress();
                let head = threads.entries.head();
                let base = progress.newest.map_or(0, |name| name.index);
                progress.is_restorable
                    && head.is_some_and(|it| {
                        it.after <= base
                            && it.last >= index
                            && threads.entries.current_until().0 >= wall_ms
                    })
            })
    }

    /// Judges an archive that has caught up.
    pub fn check_archive(&mut self) {
        if !self.has_failed()
            && let Some(archive) = &self.archive
        {
            self.journal.check(self.oracle.archive.check_final(archive, &mut self.coverage));
        }
    }

    /// The numbers of the run so far.
    pub fn report(&self) -> Report {
        let requests = &self.load.requests;
        let answered =
            requests.iter().filter(|r| matches!(r.state, RequestState::Done { .. })).count();
        Report {
            trace_hash: self.journal.trace().hash(),
            nodes: self.nodes.len(),
            faults: self.nemesis.struck().len() as u64,
            events: self.scheduler.steps(),
            commits: self.oracle.commits(),
            terms_led: self.oracle.elections.terms_led(),
            snapshots: self.oracle.states.snapshots(),
            restored: self.oracle.states.restored(),
            requests: requests.len() as u64,
            answered: answered as u64,
            coverage: self.coverage.clone(),
            eventual: self.oracle.eventual.acknowledged(),
            ..Report::default()
        }
    }

    /// Heals everything: links, disks, clocks; and starts all nodes.
    pub fn calm_down(&mut self) {
        self.nemesis.calm_down();
        self.note(0, [40, 0, 0], || "---- calm ----".to_owned());
        // Slow seeds become fast enough for the bounds below.
        self.nemesis.set_slowness(Slowness::NONE);
        self.plan.travel.delay_min_micros = self.plan.travel.delay_min_micros.min(500);
        self.plan.travel.delay_spread_micros = self.plan.travel.delay_spread_micros.min(500);
        self.plan.sync_micros = self.plan.sync_micros.min(2_000);
        for node in 0..self.nodes.len() {
            self.nodes[node].disk_slow_until = Now(0);
            self.nodes[node].disk_stalled_until = Now(0);
            if self.nodes[node].paused {
                self.resume(node);
            }
            self.nodes[node].disk.files.heal();
            self.set_tier_settings(node, self.nodes[node].tier.unbounded());
            self.set_clock(node, SKEW_MICROS);
            self.scheduler.at_once(SimEvent::Start(node));
            for peer in 0..self.nodes.len() {
                self.unblock_all(node, peer);
            }
        }
    }

    /// Lets the world go on until `done`. Fails the promise `what` if that takes too long.
    pub fn wait(&mut self, what: &'static str, timeout: Duration, done: impl Fn(&World) -> bool) {
        let limit = self.scheduler.now() + timeout;
        while !self.has_failed() && !done(self) {
            if self.scheduler.now() >= limit {
                let how = self.describe();
                return self.fail(what, format!("not within {timeout:?}:{how}"));
            }
            self.pass(Duration::from_millis(20));
        }
    }

    /// All nodes, and all requests without a reply.
    pub fn describe(&self) -> String {
        let nodes = self.nodes.iter().map(|node| {
            let status = node.process.as_ref().map(|process| process.shell.replica().status());
            let log = self.oracle.replicas[node.position()].log();
            let standing = node.process.as_ref().map(|_| &log.hard.standing);
            let archive = node.process.as_ref().and_then(|process| process.archive.as_ref());
            let archive = archive.map(|threads| format!(" {threads:?}")).unwrap_or_default();
            format!("\n    {} {standing:?} {status:?}{archive}", node.id)
        });
        let open =
            self.load.requests.iter().enumerate().filter(|(_, r)| r.state == RequestState::Open);
        nodes.chain(open.map(|(at, request)| format!("\n    request {at}: {request:?}"))).collect()
    }

    pub fn all_serve_under_the_highest(&self) -> bool {
        // The alive node with the highest id leads, and here all nodes are alive.
        let highest = self.nodes.last().map(|node| node.id);
        if self.oracle.members().voters() < self.nodes.len() || !self.has_plain_roles() {
            return false;
        }
        self.nodes.iter().all(|node| {
            let process = node.process.as_ref().filter(|process| !process.stopping);
            let status = process.map(|process| process.shell.replica().status());
            status.is_some_and(|status| {
                let serves = status.quorum && status.role != RoleName::Joining;
                status.leader == highest && serves && status.commit == self.oracle.commits()
            })
        })
    }

    /// All nodes lose power at once. Each finds the state that it had applied on its own disk.
    pub fn recover_from_disk(&mut self) {
        if self.has_failed() {
            return;
        }
        let (index, digest) = match &self.nodes[0].process {
            Some(process) => (process.writer.applied().index, process.writer.digest()),
            None => return,
        };
        for node in 0..self.nodes.len() {
            self.die(node, Death::PowerCut);
        }
        for node in 0..self.nodes.len() {
            let log_id = self.nodes[node].incarnation;
            let segment_bytes = self.plan.segment_bytes;
            // Without tiering a start reads every block.
            self.nodes[node].disk.reset_snapshots(self.plan.snapshot_limits);
            self.nodes[node].disk.may_salvage = false;
            let (recovered, snapshot) = match self.nodes[node].disk.open(log_id, segment_bytes) {
                Ok(found) => found,
                // Bits have flipped in its files: it may refuse them.
                Err(_) if !self.nodes[node].rotten.is_empty() => continue,
                Err(why) => {
                    let how = format!("#{node}: {why}");
                    return self.fail("every node recovers from its disk", how);
                }
            };
            let mut writer = Writer::new();
            snapshot.map(|snapshot| writer.restore(snapshot));
            self.resume_promises(node, &writer, index);
            // Entries behind `index` were never applied: they may be on the disk or not.
            let entries = recovered.entries.iter().take_while(|entry| entry.index <= index);
            let mut applied = entries.map(|entry| writer.apply(entry, false));
            let failed = applied.find_map(Result::err);
            let same = writer.applied().index == index && writer.digest() == digest;
            if failed.is_some() || !same {
                let how = format!("#{node}: {:?} of {index}, {failed:?}", writer.applied());
                self.fail("a node's disk holds all that it has applied", how);
            }
        }
    }

    /// True if every node has applied all that is committed, and all have the same digest.
    pub fn all_agree(&self) -> bool {
        let reached = |node: &SimNode| {
            let process = node.process.as_ref()?;
            let status = process.shell.replica().status();
            let handed = self.oracle.replicas[node.position()].handed();
            // Idle: all committed entries are applied, and all entries durable.
            let idle = process.writer.applied().index == handed && status.durable == status.last;
            idle.then_some((handed, self.oracle.states.digest_of(node.position())))
        };
        let first = reached(&self.nodes[0]);
        first.is_some_and(|(index, _)| index == self.oracle.commits())
            && self.nodes.iter().all(|node| reached(node) == first)
    }

    /// True if every eventual write is in the log.
    pub fn all_drained(&self) -> bool {
        self.nodes.iter().filter_map(|node| node.process.as_ref()).all(|process| {
            let backlog = process.shell.replica().status().backlog;
            backlog.0 == 0 && process.writer.store().slots.overlaid() == 0
        })
    }

    /// Compares the states of nodes that have applied the same entries.
    pub fn compare_states(&mut self) {
        if self.plan.has(Feature::Tiering) {
            self.journal.check(check_residency(&self.nodes));
        }
        self.journal.check(check_equal(&self.nodes));
    }

    /// Judges the history of each key. Returns the number of those that the budget was too small
    /// for.
    pub fn judge(&mut self, histories: BTreeMap<Vec<u8>, Vec<Operation>>) -> u64 {
        let mut undecided = 0;
        if self.has_failed() {
            return undecided;
        }
        for (key, history) in histories {
            match linearizability::check(history.clone(), SEARCH_BUDGET) {
                Verdict::Linearizable => {}
                Verdict::Undecided => undecided += 1,
                Verdict::Impossible => {
                    let key = String::from_utf8_lossy(&key);
                    let lines: String = history.iter().map(|op| format!("\n    {op:?}")).collect();
                    self.fail("the history is linearizable", format!("key {key}:{lines}"));
                }
            }
        }
        undecided
    }
}
