//! All that a script can do with a cluster of several groups: wait, send commands, and cause
//! faults. The scenarios and the checks of the calm are such scripts, and are plain functions.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_store::Writer;

use super::cluster::{ShardedCluster, TURN};
use super::network::Cut;
use super::oracle::ClusterOracle;
use super::oracle::committed::{CommittedStates, layout_line};
use super::worlds::Worlds;
use crate::bank::Reply;
use crate::nemesis::strikes::calm_down;
use crate::resp::{encoded, take_all};
use crate::scenario::{HOLDS, OCCURS};
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::Address;
use crate::state::bursts::SELECT;
use crate::workloads::cluster::Cluster;
use crate::world::World;

/// An operator repeats an order or a backup, and a client a look at a queue, at most this often.
pub const ATTEMPTS: usize = 5;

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

/// A cluster as a script sees it.
pub struct ClusterStage {
    /// The parts, for the scripts that direct a workload, an operator or the network.
    pub cluster: ShardedCluster,
}

impl ClusterStage {
    /// The world of each group.
    pub fn worlds(&self) -> &Worlds {
        &self.cluster.groups.worlds
    }

    /// The worlds, for changes that send no message. Others go through [`ClusterStage::act`].
    pub fn worlds_mut(&mut self) -> &mut Worlds {
        &mut self.cluster.groups.worlds
    }

    /// The facts that the checks remember.
    pub fn oracle(&self) -> &ClusterOracle {
        &self.cluster.groups.oracle
    }

    /// The committed state of each group.
    pub fn committed(&self) -> &CommittedStates {
        &self.oracle().committed
    }

    /// The true time.
    pub fn now(&self) -> Now {
        self.worlds().now()
    }

    /// Draws a node of any group.
    pub fn any_node(&mut self) -> Address {
        self.worlds_mut().any_node()
    }

    /// Lets something happen in one group, and then carries out its effects on the others.
    pub fn act<T>(&mut self, place: usize, act: impl FnOnce(&mut World) -> T) -> T {
        self.cluster.groups.act(place, act)
    }

    /// Reports a broken invariant, unless another one was broken before.
    pub fn fail(&mut self, invariant: &'static str, how: String) {
        self.worlds_mut().fail(invariant, how);
    }

    /// True once an invariant is broken.
    pub fn has_failed(&self) -> bool {
        self.worlds().has_failed()
    }

    /// Judges these numbers of restores from ragged histories and to a time, and those of a flush.
    pub fn restore_past_states(&mut self, ragged: usize, timed: usize) {
        let groups = &mut self.cluster.groups;
        groups.oracle.restore_past_states(&mut groups.worlds, ragged, timed);
    }

    /// Lets the cluster go on until `done`. Fails the promise `what` if that takes too long.
    pub fn wait(&mut self, what: &'static str, wait_max: Duration, done: impl Fn(&Self) -> bool) {
        if !self.run_until(wait_max, done) {
            let layouts = self
                .committed()
                .layouts()
                .map(|(at, it)| format!("\n    {at}: {}", layout_line(&it)));
            let locks = self.committed().iter().map(Writer::store).map(|store| {
                format!(
                    "\n    {:?} {:?}",
                    store.groups.locks.open_transactions(),
                    store.groups.locks.decisions()
                )
            });
            let how: String = layouts
                .chain(locks)
                .chain(self.worlds().iter().map(|world| world.view().describe()))
                .collect();
            self.fail(what, format!("not within {wait_max:?}:{how}"));
        }
    }

    /// Lets the cluster go on until `done`, at most for `wait_max`. True if it is done.
    pub fn run_until(&mut self, wait_max: Duration, done: impl Fn(&Self) -> bool) -> bool {
        let limit = self.now() + wait_max;
        while !done(self) {
            if self.now() >= limit || self.has_failed() {
                return false;
            }
            self.cluster.run_turn();
        }
        true
    }

    /// Waits until all groups work, and no move is under way.
    pub fn settle(&mut self) {
        self.wait("the highest node leads, all serve, all requests end", RECOVERY_MAX, |stage| {
            stage.worlds().iter().all(|world| {
                world.view().all_serve_under_the_highest() && world.view().load.all_ended()
            })
        });
        self.wait("a new group enters its cluster", RECOVERY_MAX, |it| {
            it.committed().all_have_entered()
        });
        self.wait("each pipelined request ends", RECOVERY_MAX, |stage| {
            stage.worlds().iter().all(|world| world.view().are_pipelines_answered())
        });
        self.wait("all moves end, and every slot is served", RECOVERY_MAX, |it| {
            it.committed().is_at_rest()
        });
    }

    /// Lets time pass.
    pub fn pass(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    /// Lets the cluster go on up to the very event that makes `done` true.
    pub fn run_to(&mut self, what: &str, done: impl Fn(&ClusterStage) -> bool) {
        let limit = self.now() + SERVICE_MAX;
        while !done(self) && !self.has_failed() {
            if self.now() >= limit {
                return self.fail(OCCURS, format!("never: {what}"));
            }
            if !self.cluster.take_step(self.now() + TURN) {
                self.cluster.run_turn();
            }
        }
    }

    /// Fails a promise unless the fact is true.
    pub fn demand(&mut self, promise: &'static str, fact: &str, is_true: bool) {
        if !is_true {
            self.fail(promise, format!("not true: {fact}"));
        }
    }

    /// Fails the scenario unless the run has taken this path.
    pub fn demand_path(&mut self, path: &str) {
        let mut coverages = self.worlds().iter().map(|world| &world.view().coverage.groups);
        let is_taken = self.worlds().coverage.0.contains_key(path)
            || coverages.any(|it| it.0.contains_key(path));
        self.demand(OCCURS, path, is_taken);
    }

    /// A new client sends commands, which are separated by semicolons.
    pub fn send_lines(&mut self, Address { group, node }: Address, lines: &str) -> Pending {
        self.worlds_mut().note(group, || format!("CLIENT at #{node}: {lines}"));
        let client = self.worlds_mut()[group].new_client(node);
        self.send_more(&Pending { group, client, commands: 0 }, lines)
    }

    /// A new client sends such commands to a follower, where they arrive together.
    pub fn send_together(&mut self, group: usize, lines: &str) -> Pending {
        let client = self.worlds_mut()[group].new_client(follower(group).node);
        let bytes: Vec<u8> = lines.split("; ").flat_map(encoded).collect();
        self.act(group, |world| {
            if let Some(connection) = world.clients().connect_client(client) {
                world.clients().send_bytes(connection, &bytes, false);
            }
        });
        Pending { group, client, commands: lines.split("; ").count() }
    }

    /// A client sends further commands on its connection.
    pub fn send_more(&mut self, earlier: &Pending, lines: &str) -> Pending {
        let Pending { group, client, commands } = *earlier;
        self.act(group, |world| lines.split("; ").for_each(|line| world.send_line(client, line)));
        Pending { group, client, commands: commands + lines.split("; ").count() }
    }

    /// A client closes its connection.
    pub fn hang_up(&mut self, pending: &Pending) {
        if self.worlds()[pending.group].is_connected(pending.client) {
            self.act(pending.group, |world| world.hang_up(pending.client));
        }
    }

    /// All replies of a client, if they have come.
    pub fn replies_so_far(&self, pending: &Pending) -> Option<Vec<Reply>> {
        let mut bytes =
            self.worlds()[pending.group].view().load.clients[pending.client].replies.clone();
        take_all(&mut bytes, pending.commands)
    }

    /// Waits for the last reply of a client, and returns it in words.
    pub fn reply(&mut self, pending: &Pending) -> String {
        self.wait("fresh requests end", SERVICE_MAX, |it| it.replies_so_far(pending).is_some());
        let last = self.replies_so_far(pending).and_then(|mut replies| replies.pop());
        last.map(|reply| reply.map_or_else(|error| error, |seen| seen.to_string()))
            .unwrap_or_default()
    }

    /// Waits for the last reply of a client. It must be `expected`, or an error with that word.
    pub fn expect_reply(&mut self, pending: &Pending, expected: &str) {
        let reply = self.reply(pending);
        if reply != expected && reply.split(' ').next() != Some(expected) {
            self.fail(HOLDS, format!("the reply is {reply}, not {expected}"));
        }
    }

    /// Sends commands to a follower of a group, and checks the last reply.
    pub fn expect(&mut self, group: usize, lines: &str, expected: &str) {
        let pending = self.send_lines(follower(group), lines);
        self.expect_reply(&pending, expected);
    }

    /// Holds up all messages between two groups for a time.
    pub fn cut(&mut self, one: usize, other: usize, time: Duration) {
        self.cut_one_way(one, other, time);
        self.cut_one_way(other, one, time);
    }

    /// Holds up the messages from one group to another for a time.
    pub fn cut_one_way(&mut self, from: usize, to: usize, time: Duration) {
        self.cluster.groups.network.cut(Cut {
            from,
            nodes: u64::MAX,
            to,
            until: self.now() + time,
        });
    }

    /// Sends a command to any node, and waits. False if it gets an error.
    pub fn is_done(&mut self, line: &str) -> bool {
        let at = self.any_node();
        let client = self.send_lines(at, &format!("{SELECT}; {line}"));
        self.wait("fresh requests end", RECOVERY_MAX, |it| it.replies_so_far(&client).is_some());
        self.replies_so_far(&client).is_some_and(|replies| replies.iter().all(Result::is_ok))
    }

    /// Kills a node, which stays down until [`ClusterStage::revive`].
    pub fn kill(&mut self, Address { group, node }: Address) {
        self.act(group, |world| {
            world.node(node).kill();
        });
    }

    /// Starts the nodes of a group, and waits until they serve.
    pub fn revive(&mut self, place: usize) {
        self.act(place, calm_down);
        let serves = |it: &ClusterStage| it.worlds()[place].view().all_serve_under_the_highest();
        self.wait("the highest node leads, all serve, all requests end", RECOVERY_MAX, serves);
    }

    /// Breaks the links between two groups, and drops the messages on them.
    pub fn lose_messages(&mut self, one: usize, other: usize) {
        self.cluster.groups.network.drop_messages_between(one, other);
        self.cluster.groups.break_links_to(one);
        self.cluster.groups.break_links_to(other);
    }

    /// Keeps the committed state of a group for its next restore.
    pub fn back_up(&mut self, place: usize) {
        self.cluster.restores.back_up(&self.cluster.groups.oracle.committed, place);
    }
}
