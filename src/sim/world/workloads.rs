//! Gives the [workloads](crate::workloads) their turns.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::UnixTime;
use nodesync_service::{Connection, SWEEP_TIMEOUT};

use super::World;
use crate::clients::Talkers;
use crate::features::Feature;
use crate::journal::Checked;
use crate::node::connections::{RecordingView, converse, feed_replica, server_info};
use crate::oracle::search::{count_answer, misfit, promise};
use crate::parts::{Deployment, Environment, Workloads};
use crate::stage::Stage;
use crate::state::node::SimNode;
use crate::state::source::SourceModel;
use crate::state::{RequestState, SimEvent};
use crate::workloads::pipeliners::Pipeliners;
use crate::workloads::source_clients::SourceClients;

/// The longest pause between two commands of the source, in microseconds.
const PAUSE_MICROS: u64 = 20_000;

/// One in this many of these commands is followed by a fault of the source.
const FAULT_EVERY: u64 = 120;

/// The clock of a replica's connection runs this many times as fast as its node's. A stream gets a
/// PING after a second of silence, which the other workloads never leave.
const REPLICA_CLOCK_SPEED: u64 = 100;

impl World {
    /// Lets a workload use the world as its `Cluster`. The workload is taken out meanwhile,
    /// which is sound because no method of that trait reaches a workload.
    pub(super) fn lend<W: Default, T>(
        &mut self,
        field: fn(&mut Workloads) -> &mut W,
        act: impl FnOnce(&mut W, &mut World) -> T,
    ) -> T {
        let mut workload = std::mem::take(field(&mut self.workloads));
        let result = act(&mut workload, self);
        *field(&mut self.workloads) = workload;
        result
    }

    /// Gives a workload a turn, and records the invariant that it finds broken.
    pub(super) fn take_turn<W: Default>(
        &mut self,
        field: fn(&mut Workloads) -> &mut W,
        turn: impl FnOnce(&mut W, &mut World) -> Checked,
    ) {
        let checked = self.lend(field, turn);
        self.env.journal.check(checked);
    }

    /// The clients that publish and listen.
    pub(super) fn talkers(&mut self) -> Talkers<'_> {
        Talkers::new(
            &mut self.workloads.audience,
            &mut self.group.nodes,
            &self.group.network,
            &mut self.env,
        )
    }

    /// Replies come to a client. A pipeliner reads them at once.
    pub(super) fn take_replies(&mut self, connection: usize, bytes: &[u8]) {
        self.clients().replies(connection, bytes);
        let client = self.group.connections[connection].client;
        if self.group.connections[connection].is_open()
            && self.group.load.clients[client].is_inspector
        {
            self.take_turn(|it| &mut it.pipeliners, |it, world| it.take_replies(world, client));
        }
    }

    /// A reader of changes has its turn, and then the replica of Redis.
    pub(super) fn read_feed(&mut self) {
        self.env.scheduler.after(self.workloads.feed_readers.draw_pause(), SimEvent::ReadFeed);
        let now = self.env.scheduler.now();
        let open = |id, node: &SimNode| {
            Connection::new(
                id,
                server_info(node.id, &self.env.plan.limits),
                self.env.plan.request_timeout,
            )
        };
        let serve = |node: &SimNode, connection: &mut Connection| {
            let process = node.process.as_ref()?;
            let clocks = node.clocks(now);
            Some(converse(
                connection,
                &RecordingView::new(clocks, process, &process.writer.store()),
            ))
        };
        if let Some(answer) = self.workloads.feed_readers.turn(&self.group.nodes, open, serve) {
            let Deployment { nodes, oracle, .. } = &self.group;
            let Environment { plan, coverage, journal, .. } = &mut self.env;
            journal.check(self.workloads.feed_readers.judge(answer, nodes, oracle, plan, coverage));
        }
        let Deployment { nodes, oracle, .. } = &self.group;
        let Environment { plan, coverage, journal, .. } = &mut self.env;
        let open = |node: &SimNode| {
            Connection::new(0, server_info(node.id, &plan.limits), plan.request_timeout)
        };
        let serve = |node: &SimNode, connection: &mut Connection| {
            let process = node.process.as_ref()?;
            let store = process.writer.store();
            let (Now(monotonic), wall) = node.clocks(now);
            let clocks = (Now(monotonic * REPLICA_CLOCK_SPEED), wall);
            feed_replica(connection, &RecordingView::new(clocks, process, &store))
        };
        let replica = &mut self.workloads.redis_replica;
        journal.check(replica.turn(nodes, &oracle.changes, coverage, open, serve));
    }

    /// A searcher has its turn.
    pub(super) fn searcher_turn(&mut self) {
        if self.env.nemesis.is_calm() && self.view().are_queries_answered() {
            return;
        }
        // A cluster that holds data refuses REPLICAOF. Afterwards it refuses the searchers' writes.
        let may_send = !self.workloads.source_clients.await_link();
        self.take_turn(|it| &mut it.searchers, |it, world| it.turn(world, may_send));
        // With several groups their oracle judges the answers, by the histories of all.
        if self.group.membership.is_none() {
            self.judge_own_answers();
        }
    }

    /// Judges the answers in a cluster of one group.
    fn judge_own_answers(&mut self) {
        for answer in self.workloads.searchers.take_answers() {
            count_answer(&answer, &self.env.plan, &mut self.env.coverage);
            if let Some(how) = misfit(&answer, &[self.group.oracle.documents.history()]) {
                self.fail(promise(&answer), how);
            }
        }
    }

    /// After an event: compares the messages that nodes have just delivered with their stores.
    pub(super) fn hear_pipeliners(&mut self) {
        for node in 0..self.group.nodes.len() {
            let Some(process) = &self.group.nodes[node].process else { continue };
            // Among groups, the scenario `mixed-messages` checks the order.
            if self.group.membership.is_none() {
                self.workloads
                    .pipeliners
                    .listen_at(&self.group.nodes[node], self.env.scheduler.now());
            }
            for publication in process.own_messages.take() {
                let prefix = &self.workloads.pipeliners.workload().setting().prefix;
                if !publication.channel.starts_with(prefix.as_bytes()) {
                    continue;
                }
                let message = publication.message;
                self.note(node, [34, 0, 0], || format!("publishes {}", message.escape_ascii()));
                if self.group.membership.is_some() {
                    self.workloads.pipeliners.keep_message(message);
                } else {
                    self.workloads.pipeliners.hear(&self.group.nodes[node], &message);
                }
            }
        }
    }

    /// Closes the connections of all pipeliners.
    pub fn disconnect_pipeliners(&mut self) {
        self.lend(|it| &mut it.pipeliners, Pipeliners::disconnect);
    }

    /// Starts the source, and the clients of the cluster.
    pub(super) fn begin_source(&mut self, seed: u64) {
        self.group.source = Some(SourceModel::new(Rng::new(seed), self.env.plan.features));
        self.lend(|it| &mut it.source_clients, SourceClients::begin);
        self.env.scheduler.at_once(SimEvent::Source);
    }

    /// The source executes a command, and one client of the cluster has its turn.
    pub(super) fn run_source(&mut self) {
        let time = UnixTime(self.view().wall(0) / 1000);
        let Some(mut source) = self.group.source.take_if(|source| !source.is_quiet) else { return };
        source.execute(time);
        if !self.env.nemesis.is_calm() && source.rng.chance(1, FAULT_EVERY) {
            source.generation += 1;
            match source.rng.below(4) {
                0 => {
                    source.down_until =
                        self.env.scheduler.now() + Duration::from_millis(source.rng.below(800))
                }
                1 => source.change_id(true),
                2 => source.change_id(false),
                _ => {}
            }
        }
        let pause = Duration::from_micros(1 + source.rng.below(PAUSE_MICROS));
        self.env.scheduler.after(pause, SimEvent::Source);
        self.take_turn(|it| &mut it.source_clients, |it, world| it.turn(world, &mut source.rng));
        self.group.source = Some(source);
    }

    /// At a heartbeat: measures the node's store, and lets the greedy client make a request.
    pub(super) fn press_memory(&mut self, node: usize) {
        let Some(process) = &self.group.nodes[node].process else { return };
        let store = process.writer.store();
        let knows_limits =
            process.shell.replica().committed_members().level().rules().has_memory_limit;
        let is_following = self.env.plan.has(Feature::Replicaof);
        self.node(node).measure_memory();
        let level = self.group.oracle.members().level();
        if self.env.plan.has(Feature::Bursts) {
            self.take_turn(|it| &mut it.bursts, |bursts, world| bursts.turn(world, node, level));
        }
        // Only a group without keys can extend a cluster.
        let is_entering = self.group.membership.is_some() && !store.has_groups();
        if self.env.nemesis.is_calm() || !knows_limits || is_entering || is_following {
            return;
        }
        let clock = UnixTime(self.view().wall(node) / 1_000);
        let request =
            self.lend(|it| &mut it.greedy, |it, world| it.request(world, &store, level, clock));
        let Some(request) = request else { return };
        let deadline = self.view().local(node) + SWEEP_TIMEOUT;
        let reply_to = self.workloads.greedy.reply_to(deadline);
        self.node(node).turn(|process, now| {
            let handle = process.shell.ask(now, request, reply_to);
            process.changes.push((handle, deadline));
        });
    }

    /// A client hangs up if this request has no reply yet.
    pub(super) fn hang_up_unanswered(&mut self, connection: usize, request: usize) {
        let open = self.group.load.requests[request].state == RequestState::Open;
        if open && self.group.connections[connection].is_open() {
            let node = self.group.connections[connection].node;
            self.node(node).close_connection(connection);
        }
    }
}
