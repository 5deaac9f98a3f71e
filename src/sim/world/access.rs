//! The interfaces of a world: [`Cluster`] for workloads, [`Stage`] for scripts, and the few methods
//! by which a run or a cluster of several groups steps it.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use super::World;
use crate::clients::Clients;
use crate::journal::{Checked, Journal};
use crate::node::{Links, Node, Threads};
use crate::oracle::search::count_answer;
use crate::parts::{Deployment, Workloads};
use crate::pipelines::Pipelines;
use crate::plan::Plan;
use crate::report::Coverage;
use crate::stage::Stage;
use crate::state::nemesis::Nemesis;
use crate::state::node::SimNode;
use crate::state::search::Answer;
use crate::state::{Membership, SimEvent};
use crate::view::View;
use crate::workloads::cluster::Cluster;

impl Cluster for World {
    fn now(&self) -> Now {
        self.env.scheduler.now()
    }

    fn plan(&self) -> &Plan {
        &self.env.plan
    }

    fn is_calm(&self) -> bool {
        self.env.nemesis.is_calm()
    }

    fn group(&self) -> Option<usize> {
        self.group.membership.as_ref().map(|it| it.place)
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.env.rng
    }

    fn moment(&mut self) -> u64 {
        self.group.load.moment()
    }

    fn coverage(&mut self) -> &mut Coverage {
        &mut self.env.coverage
    }

    fn wake_after(&mut self, delay: Duration, turn: SimEvent) {
        self.env.scheduler.after(delay, turn);
    }

    fn new_client(&mut self, node: usize) -> usize {
        self.clients().add_reader(node)
    }

    fn move_to_any_node(&mut self, client: usize) {
        self.group.load.clients[client].node =
            self.env.rng.below(self.group.nodes.len() as u64) as usize;
    }

    fn dial(&mut self, client: usize) -> bool {
        self.clients().connect_client(client).is_some()
    }

    fn is_connected(&self, client: usize) -> bool {
        self.group.load.clients[client].connection.is_some()
    }

    fn hang_up(&mut self, client: usize) {
        if let Some(connection) = self.group.load.clients[client].connection {
            let node = self.group.connections[connection].node;
            self.node(node).close_connection(connection);
        }
    }

    fn write(&mut self, client: usize, bytes: &[u8], is_in_pieces: bool) {
        let connection =
            self.group.load.clients[client].connection.expect("the client has dialled");
        self.clients().send_bytes(connection, bytes, is_in_pieces);
    }

    fn received(&mut self, client: usize) -> &mut Vec<u8> {
        &mut self.group.load.clients[client].replies
    }

    fn trace(&mut self, client: usize, what: [u64; 3], text: impl FnOnce() -> String) {
        self.note(self.group.load.clients[client].node, what, text);
    }
}

impl Stage for World {
    fn view(&self) -> View<'_> {
        View::new(&self.env, &self.group, &self.workloads)
    }

    fn node(&mut self, node: usize) -> Node<'_> {
        Node::new(node, &mut self.env, &mut self.group, &self.workloads.greedy)
    }

    fn threads(&mut self, node: usize) -> Threads<'_> {
        let Deployment { nodes, connections, load, .. } = &mut self.group;
        Threads::new(&mut nodes[node], connections, &mut load.lossy, &mut self.env)
    }

    fn links(&mut self, node: usize) -> Links<'_> {
        Links::new(node, self.group.nodes[node].life(), &mut self.group.network, &mut self.env)
    }

    fn clients(&mut self) -> Clients<'_> {
        Clients::new(&mut self.env, &mut self.group)
    }

    fn machines(&mut self) -> &mut [SimNode] {
        &mut self.group.nodes
    }

    fn plan_mut(&mut self) -> &mut Plan {
        &mut self.env.plan
    }

    fn nemesis(&mut self) -> &mut Nemesis {
        &mut self.env.nemesis
    }

    fn schedule(&mut self, at: Now, event: SimEvent) {
        self.env.scheduler.at(at, event);
    }

    fn run_for(&mut self, until: Now, steps: u64) {
        while !self.has_failed()
            && self.env.scheduler.steps() < steps
            && let Some(event) = self.env.scheduler.pop(until)
        {
            self.happen(event);
            (0..self.group.nodes.len()).for_each(|node| self.threads(node).wake_sleepers());
            self.check_event();
        }
    }

    fn run_until(&mut self, until: Now) {
        self.run_for(until, u64::MAX);
        self.env.scheduler.set_time(self.now().max(until));
    }

    fn note(&mut self, node: usize, what: [u64; 3], text: impl FnOnce() -> String) {
        self.env.journal.note(self.env.scheduler.age_micros(), node, what, text);
    }

    fn check(&mut self, result: Checked) {
        self.env.journal.check(result);
    }

    fn has_failed(&self) -> bool {
        self.env.journal.failure().is_some()
    }

    fn send_burst(&mut self, node: usize, tag: &str, step_len: u64) {
        self.lend(|it| &mut it.bursts, |it, world| it.send(world, node, tag, step_len));
    }

    fn silence_source(&mut self) {
        if let Some(source) = &mut self.group.source {
            source.is_quiet = true;
        }
    }

    fn check_archive(&mut self) {
        if !self.has_failed()
            && let Some(archive) = &self.group.archive
        {
            let checked = self.group.oracle.archive.check_final(archive, &mut self.env.coverage);
            self.check(checked);
        }
    }

    fn check_pipelines(&mut self) {
        self.env.journal.check(self.workloads.pipeliners.judge(&self.group.nodes[0]));
    }
}

impl World {
    /// The record of the run so far.
    pub fn journal(&self) -> &Journal {
        &self.env.journal
    }

    /// Ends the run, and returns its record.
    pub fn into_journal(self) -> Journal {
        self.env.journal
    }

    /// Sets the time between two events. The worlds of several groups share one time this way.
    pub fn set_time(&mut self, now: Now) {
        self.env.scheduler.set_time(now);
    }

    /// Lets time pass while no thread runs, as if all processes had been paused.
    pub fn leap(&mut self, time: Duration) {
        self.env.scheduler.postpone(time);
        self.env.nemesis.note_leap();
    }

    /// Adds an event that concerns the whole group to the trace.
    pub fn note_group(&mut self, text: impl FnOnce() -> String) {
        self.env.journal.note_group(self.env.scheduler.age_micros(), text);
    }

    /// Exchanges the counters of the history and the pipelines with those of a cluster. Its groups
    /// take turns at them, so that no two moments and no two values are equal.
    pub fn swap_shared(&mut self, counters: &mut (u64, u64), pipelines: &mut Box<Pipelines>) {
        self.group.load.swap_counters(counters);
        self.workloads.pipeliners.swap_workload(pipelines);
    }

    /// Its part in a cluster of several groups.
    pub fn membership(&mut self) -> Option<&mut Membership> {
        self.group.membership.as_mut()
    }

    /// The clients whose results a cluster of several groups judges together.
    pub fn workloads(&mut self) -> &mut Workloads {
        &mut self.workloads
    }

    /// Counts an answer to a query that fits the history.
    pub fn count_answer(&mut self, answer: &Answer) {
        count_answer(answer, &self.env.plan, &mut self.env.coverage);
    }
}
