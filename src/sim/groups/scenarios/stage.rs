//! The means of all scenarios: three groups with one hash tag each, clients, and cuts.

use std::time::Duration;

use nodesync_base::types::groups::{GroupStep, Order, SlotRange};
use nodesync_store::slot::slot_number;

use crate::bank::Reply;
use crate::groups::federation::{Federation, TURN};
use crate::groups::state::links::Cut;
use crate::resp::{encoded, take_all};
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::{Address, TAGS};
use crate::workloads::cluster::Cluster;

pub use crate::scenario::{HOLDS, OCCURS};

/// The places of the groups. They own the keys with the tags `{a}`, `{b}` and `{c}`.
pub const A: usize = 0;
pub const B: usize = 1;
pub const C: usize = 2;

/// A transaction of A, which decides it, and B.
pub const MSET: &str = "MSET k{a} 1 k{b} 1";

/// A client that waits for replies.
pub struct Pending {
    group: usize,
    client: usize,
    commands: usize,
}

/// The node of a group that leads last.
pub fn follower(group: usize) -> Address {
    Address { group, node: 0 }
}

impl Federation {
    /// Founds the groups, and gives each its tag.
    pub(super) fn set_stage(&mut self) {
        self.settle();
        self.wait("all groups raise their levels", SERVICE_MAX, |cluster| {
            let known = |place: usize| cluster.worlds[place].plan().initial_level();
            [A, B, C].into_iter().all(|place| cluster.level(place) == known(place))
        });
        for place in [B, C] {
            self.move_tag(place, A, place);
        }
        // One round of gossip tells every node of the levels and the owners.
        self.pass(Duration::from_millis(600));
    }

    /// Orders the move of a tag's slot.
    pub(super) fn order_tag(&mut self, tag: usize, from: usize, to: usize) {
        let slot = slot_number(TAGS[tag].as_bytes());
        let Some(layout) = self.ownership.layout(to) else { return };
        let order = Order { slots: SlotRange { first: slot, last: slot }, to: layout.own, rate: 0 };
        self.give_order(follower(from), GroupStep::Order(order));
    }

    /// Moves a tag's slot, and waits for the end.
    pub(super) fn move_tag(&mut self, tag: usize, from: usize, to: usize) {
        self.order_tag(tag, from, to);
        self.wait("a slot migration completes", SERVICE_MAX, |it| it.serves_tag(to, tag));
        self.settle();
    }

    pub(super) fn serves_tag(&self, place: usize, tag: usize) -> bool {
        self.ownership.layout(place).is_some_and(|it| it.serves(slot_number(TAGS[tag].as_bytes())))
    }

    /// Lets time pass.
    pub fn pass(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Lets the cluster go on up to the very event that makes `done` true.
    pub(super) fn run_to(&mut self, what: &str, done: impl Fn(&Federation) -> bool) {
        let limit = self.now + SERVICE_MAX;
        while !done(self) && !self.has_failed() {
            if self.now >= limit {
                return self.fail(OCCURS, format!("never: {what}"));
            }
            if !self.take_step(self.now + TURN) {
                self.run_turn();
            }
        }
    }

    /// Fails a promise unless the fact is true.
    pub(super) fn demand(&mut self, promise: &'static str, fact: &str, is_true: bool) {
        if !is_true {
            self.fail(promise, format!("not true: {fact}"));
        }
    }

    /// Fails the scenario unless the run has taken this path.
    pub(super) fn demand_path(&mut self, path: &str) {
        let mut coverages = self.worlds.iter().map(|world| &world.view().coverage.groups);
        let is_taken =
            self.coverage.0.contains_key(path) || coverages.any(|it| it.0.contains_key(path));
        self.demand(OCCURS, path, is_taken);
    }

    /// A new client sends commands, which are separated by semicolons.
    pub fn send_lines(&mut self, Address { group, node }: Address, lines: &str) -> Pending {
        self.note(group, || format!("CLIENT at #{node}: {lines}"));
        let client = self.worlds[group].new_client(node);
        self.send_more(&Pending { group, client, commands: 0 }, lines)
    }

    /// A new client sends such commands to a follower, where they arrive together.
    pub(super) fn send_together(&mut self, group: usize, lines: &str) -> Pending {
        let client = self.worlds[group].new_client(follower(group).node);
        let bytes: Vec<u8> = lines.split("; ").flat_map(encoded).collect();
        self.act(group, |world| {
            if let Some(connection) = world.clients().connect_client(client) {
                world.clients().send_bytes(connection, &bytes, false);
            }
        });
        Pending { group, client, commands: lines.split("; ").count() }
    }

    /// A client sends further commands on its connection.
    pub(super) fn send_more(&mut self, earlier: &Pending, lines: &str) -> Pending {
        let Pending { group, client, commands } = *earlier;
        self.act(group, |world| lines.split("; ").for_each(|line| world.send_line(client, line)));
        Pending { group, client, commands: commands + lines.split("; ").count() }
    }

    /// A client closes its connection.
    pub fn hang_up(&mut self, pending: &Pending) {
        if self.worlds[pending.group].is_connected(pending.client) {
            self.act(pending.group, |world| world.hang_up(pending.client));
        }
    }

    /// All replies of a client, if they have come.
    pub fn replies_so_far(&self, pending: &Pending) -> Option<Vec<Reply>> {
        let mut bytes =
            self.worlds[pending.group].view().load.clients[pending.client].replies.clone();
        take_all(&mut bytes, pending.commands)
    }

    /// Waits for the last reply of a client, and returns it in words.
    pub(super) fn reply(&mut self, pending: &Pending) -> String {
        self.wait("fresh requests end", SERVICE_MAX, |it| it.replies_so_far(pending).is_some());
        let last = self.replies_so_far(pending).and_then(|mut replies| replies.pop());
        last.map(|reply| reply.map_or_else(|error| error, |seen| seen.to_string()))
            .unwrap_or_default()
    }

    /// Waits for the last reply of a client. It must be `expected`, or an error with that word.
    pub(super) fn expect_reply(&mut self, pending: &Pending, expected: &str) {
        let reply = self.reply(pending);
        if reply != expected && reply.split(' ').next() != Some(expected) {
            self.fail(HOLDS, format!("the reply is {reply}, not {expected}"));
        }
    }

    /// Sends commands to a follower of a group, and checks the last reply.
    pub(super) fn expect(&mut self, group: usize, lines: &str, expected: &str) {
        let pending = self.send_lines(follower(group), lines);
        self.expect_reply(&pending, expected);
    }

    /// Holds up all messages between two groups for a time.
    pub(super) fn cut(&mut self, one: usize, other: usize, time: Duration) {
        self.cut_one_way(one, other, time);
        self.cut_one_way(other, one, time);
    }

    /// Holds up the messages from one group to another for a time.
    pub(super) fn cut_one_way(&mut self, from: usize, to: usize, time: Duration) {
        self.links.cuts.push(Cut { from, nodes: u64::MAX, to, until: self.now + time });
    }

    /// The number of transactions that their deciders have committed.
    pub(super) fn commits(&self) -> usize {
        self.transactions.values().filter(|progress| progress.is_committed).count()
    }

    /// Sends a transaction to a node, and goes on until B has prepared it for the decider A.
    pub(super) fn prepare(&mut self, at: Address, lines: &str) -> Pending {
        let pending = self.send_lines(at, lines);
        self.run_to("B prepares", |cluster| !cluster.in_doubt(B).is_empty());
        let deciders: Vec<_> =
            self.in_doubt(B).iter().map(|it| self.place_of(it.decider)).collect();
        self.demand(OCCURS, "A is the decider", deciders == [Some(A)]);
        pending
    }

    /// Sends a transaction to a node, and goes on until A has committed it.
    pub(super) fn decide(&mut self, at: Address, lines: &str) -> Pending {
        let before = self.commits();
        let pending = self.prepare(at, lines);
        self.run_to("A commits", |cluster| cluster.commits() > before);
        pending
    }

    /// Commits a transaction at A, with this reply. B does not hear of that for a time.
    pub(super) fn leave_in_doubt(&mut self, lines: &str, reply: &str, time: Duration) {
        let pending = self.decide(follower(A), lines);
        self.cut(A, B, time);
        self.expect_reply(&pending, reply);
    }

    /// B must still be in doubt. Waits until it is so no more.
    pub(super) fn end_doubt(&mut self) {
        self.demand(OCCURS, "B is still in doubt", !self.in_doubt(B).is_empty());
        self.wait("all locks end", SERVICE_MAX, Federation::are_unlocked);
    }
}
