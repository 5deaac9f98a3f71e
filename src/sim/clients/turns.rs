//! Gives the [workloads](crate::workloads) their turns, and their way to the group.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_protocol::Session;
use nodesync_service::SessionDriver;

use crate::journal::Checked;
use crate::node::sessions::{RecordingView, converse, server_info};
use crate::oracle::search::{count_answer, misfit, promise};
use crate::plan::Plan;
use crate::report::Coverage;
use crate::state::SimEvent;
use crate::state::node::SimNode;
use crate::workloads::cluster::Cluster;
use crate::workloads::pipeliners::Pipeliners;
use crate::world::World;

impl Cluster for World {
    fn now(&self) -> Now {
        self.scheduler.now()
    }

    fn plan(&self) -> &Plan {
        &self.plan
    }

    fn is_calm(&self) -> bool {
        self.nemesis.is_calm()
    }

    fn group(&self) -> Option<usize> {
        self.membership.as_ref().map(|it| it.place)
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn moment(&mut self) -> u64 {
        self.load.moment()
    }

    fn coverage(&mut self) -> &mut Coverage {
        &mut self.coverage
    }

    fn wake_after(&mut self, delay: Duration, turn: SimEvent) {
        self.scheduler.after(delay, turn);
    }

    fn new_client(&mut self, node: usize) -> usize {
        self.add_reader(node)
    }

    fn move_to_any_node(&mut self, client: usize) {
        self.load.clients[client].node = self.rng.below(self.nodes.len() as u64) as usize;
    }

    fn dial(&mut self, client: usize) -> bool {
        self.connect_client(client).is_some()
    }

    fn is_connected(&self, client: usize) -> bool {
        self.load.clients[client].connection.is_some()
    }

    fn hang_up(&mut self, client: usize) {
        if let Some(connection) = self.load.clients[client].connection {
            self.close_connection(connection);
        }
    }

    fn write(&mut self, client: usize, bytes: &[u8], is_in_pieces: bool) {
        let connection = self.load.clients[client].connection.expect("the client has dialled");
        self.send_bytes(connection, bytes, is_in_pieces);
    }

    fn received(&mut self, client: usize) -> &mut Vec<u8> {
        &mut self.load.clients[client].replies
    }

    fn trace(&mut self, client: usize, what: [u64; 3], text: impl FnOnce() -> String) {
        self.note(self.load.clients[client].node, what, text);
    }
}

impl World {
    /// Lets a workload use the world as its [`Cluster`]. The workload is taken out meanwhile,
    /// which is sound because no method of that trait reaches a workload.
    pub fn lend<W: Default, T>(
        &mut self,
        field: fn(&mut World) -> &mut W,
        act: impl FnOnce(&mut W, &mut World) -> T,
    ) -> T {
        let mut workload = std::mem::take(field(self));
        let result = act(&mut workload, self);
        *field(self) = workload;
        result
    }

    /// Gives a workload a turn, and records the invariant that it finds broken.
    pub fn take_turn<W: Default>(
        &mut self,
        field: fn(&mut World) -> &mut W,
        turn: impl FnOnce(&mut W, &mut World) -> Checked,
    ) {
        let checked = self.lend(field, turn);
        self.journal.check(checked);
    }

    /// A reader of changes has its turn.
    pub fn read_feed(&mut self) {
        self.scheduler.after(self.feed_readers.draw_pause(), SimEvent::ReadFeed);
        let now = self.scheduler.now();
        let open = |id, node: &SimNode| {
            let session = Session::new(id, server_info(node.id, &self.plan.limits));
            SessionDriver::new(session, self.plan.request_timeout)
        };
        let serve = |node: &SimNode, driver: &mut SessionDriver| {
            let process = node.process.as_ref()?;
            let clocks = (node.clock.monotonic(now), node.clock.wall(now));
            Some(converse(driver, &RecordingView::new(clocks, process, &process.writer.store())))
        };
        if let Some(answer) = self.feed_readers.turn(&self.nodes, open, serve) {
            let World { nodes, oracle, plan, coverage, .. } = self;
            self.journal.check(self.feed_readers.judge(answer, nodes, oracle, plan, coverage));
        }
    }

    /// True if every reader knows all changes.
    pub fn all_changes_are_told(&self) -> bool {
        self.feed_readers.know_all(&self.oracle.changes)
    }

    /// A searcher has its turn.
    pub fn searcher_turn(&mut self) {
        if self.nemesis.is_calm() && self.are_queries_answered() {
            return;
        }
        // A cluster that holds data refuses REPLICAOF. Afterwards it refuses the searchers' writes.
        let may_send = !self.source_clients.await_link();
        self.take_turn(|it| &mut it.searchers, |it, world| it.turn(world, may_send));
        // With several groups the federation judges the answers, by the histories of all.
        if self.membership.is_none() {
            self.judge_own_answers();
        }
    }

    /// Judges the answers in a cluster of one group.
    fn judge_own_answers(&mut self) {
        for answer in self.searchers.take_answers() {
            count_answer(&answer, &self.plan, &mut self.coverage);
            if let Some(how) = misfit(&answer, &[self.oracle.documents.history()]) {
                self.fail(promise(&answer), how);
            }
        }
    }

    /// True if each searcher has had an answer in calm, and no temporary index is left.
    pub fn are_queries_answered(&self) -> bool {
        self.searchers.are_content() && !self.temporary.is_busy()
    }

    /// After an event: compares the messages that nodes have just delivered with their stores.
    pub fn hear_pipeliners(&mut self) {
        for node in 0..self.nodes.len() {
            let Some(process) = &self.nodes[node].process else { continue };
            // Among groups, the scenario `mixed-messages` checks the order.
            if self.membership.is_none() {
                self.pipeliners.listen_at(&self.nodes[node], self.scheduler.now());
            }
            for publication in process.own_messages.take() {
                let prefix = &self.pipeliners.workload().setting().prefix;
                if !publication.channel.starts_with(prefix.as_bytes()) {
                    continue;
                }
                let message = publication.message;
                self.note(node, [34, 0, 0], || format!("publishes {}", message.escape_ascii()));
                if self.membership.is_some() {
                    self.pipeliners.keep_message(message);
                } else {
                    self.pipeliners.hear(&self.nodes[node], &message);
                }
            }
        }
    }

    /// True if no open connection of a pipeliner waits for a reply.
    pub fn are_pipelines_answered(&self) -> bool {
        self.pipeliners.are_answered(self)
    }

    /// Closes the connections of all pipeliners.
    pub fn disconnect_pipeliners(&mut self) {
        self.lend(|it| &mut it.pipeliners, Pipeliners::disconnect);
    }

    /// Sends a burst whose keys have this hash tag, and whose string grows in steps of this length.
    pub fn send_burst(&mut self, node: usize, tag: &str, step_len: u64) {
        self.lend(|it| &mut it.bursts, |it, world| it.send(world, node, tag, step_len));
    }
}
