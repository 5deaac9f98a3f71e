//! All that a script can do with its group. Faults, scenarios and the checks of the calm are such
//! scripts: plain functions that know no world.

use std::time::Duration;

use nodesync_base::clock::Now;

use crate::bank::Reply;
use crate::clients::Clients;
use crate::journal::Checked;
use crate::linearizability::Seen;
use crate::node::{Links, Node, Threads};
use crate::oracle::Oracle;
use crate::plan::Plan;
use crate::resp::{encoded, take_all};
use crate::scheduler::short_delay;
use crate::state::SimEvent;
use crate::state::nemesis::Nemesis;
use crate::state::node::SimNode;
use crate::view::View;
use crate::workloads::cluster::Cluster;

/// In calm, the highest node must lead and all requests must have ended within this time. A rotten
/// snapshot takes long: a leader waits 40 election time-outs before it doubts its own snapshot.
pub const RECOVERY_MAX: Duration = Duration::from_secs(90);

/// In calm, a fresh request is served, and all nodes agree, within this time.
pub const SERVICE_MAX: Duration = Duration::from_secs(10);

/// [`Stage::insist`] sends a request this often, because a snapshot or an election may take its
/// result.
const ATTEMPTS: u32 = 5;

/// The pause between these attempts. Each node measures its disk and finishes a snapshot meanwhile.
const RETRY_PAUSE: Duration = Duration::from_millis(1_500);

/// A group as a script sees it.
///
/// Invariant: a script reads the oracle and the history of requests, but only the nodes and the
/// clients write them.
pub trait Stage: Cluster {
    /// The present state, for reading.
    fn view(&self) -> View<'_>;

    /// A node, to start it, stop it or step its replica.
    fn node(&mut self, node: usize) -> Node<'_>;

    /// The threads of a node, to stall them or wake them.
    fn threads(&mut self, node: usize) -> Threads<'_>;

    /// The links from a node to its peers.
    fn links(&mut self, node: usize) -> Links<'_>;

    /// The clients whose requests are part of the history.
    fn clients(&mut self) -> Clients<'_>;

    /// All machines, to plant faults in their disks and clocks.
    fn machines(&mut self) -> &mut [SimNode];

    /// The timings and limits. A change holds for the rest of the run.
    fn plan_mut(&mut self) -> &mut Plan;

    /// The source of random faults.
    fn nemesis(&mut self) -> &mut Nemesis;

    /// Lets an event happen at `at`.
    fn schedule(&mut self, at: Now, event: SimEvent);

    /// Lets the world go on until `until`, until it has made `steps` steps in all, or until an
    /// invariant is broken.
    fn run_for(&mut self, until: Now, steps: u64);

    /// Lets the world go on until `until`, or until an invariant is broken.
    fn run_until(&mut self, until: Now);

    /// Adds an event of a node to the trace: in numbers for the hash, in words for the reader.
    fn note(&mut self, node: usize, what: [u64; 3], text: impl FnOnce() -> String);

    /// Records the result of a check.
    fn check(&mut self, result: Checked);

    /// True once an invariant is broken.
    fn has_failed(&self) -> bool;

    /// Sends a burst whose keys have this hash tag, and whose string grows in steps of this length.
    fn send_burst(&mut self, node: usize, tag: &str, step_len: u64);

    /// Ends the commands of the source that the cluster follows.
    fn silence_source(&mut self);

    /// Judges an archive that has caught up.
    fn check_archive(&mut self);

    /// Judges the history of the mixed pipelines, by the state of the first node.
    fn check_pipelines(&mut self);

    /// All machines.
    fn nodes(&self) -> &[SimNode] {
        self.view().nodes
    }

    /// The facts that the checks remember.
    fn oracle(&self) -> &Oracle {
        self.view().oracle
    }

    /// Draws a number below `bound`.
    fn below(&mut self, bound: u64) -> u64 {
        self.rng().below(bound)
    }

    /// True in `hits` of `total` calls.
    fn chance(&mut self, hits: u64, total: u64) -> bool {
        self.rng().chance(hits, total)
    }

    /// Draws a node.
    fn any_node(&mut self) -> usize {
        self.below(self.nodes().len() as u64) as usize
    }

    /// A moment within the next `millis`. Short spans are more likely.
    fn soon(&mut self, millis: u64) -> Now {
        self.now() + short_delay(self.rng(), millis)
    }

    /// Reports a broken invariant. Only the first one counts: the others may follow from it.
    fn fail(&mut self, invariant: &'static str, how: String) {
        self.check(Err((invariant, how)));
    }

    /// Lets the world go on for this long, or until an invariant is broken.
    fn pass(&mut self, time: Duration) {
        self.run_until(self.now() + time);
    }

    /// Lets the world go on until `done`. Fails the promise `what` if that takes too long.
    fn wait(&mut self, what: &'static str, timeout: Duration, done: impl Fn(&View<'_>) -> bool) {
        if !self.pass_until(timeout, done) && !self.has_failed() {
            let how = self.view().describe();
            self.fail(what, format!("not within {timeout:?}:{how}"));
        }
    }

    /// Lets time pass until `done`, at most for `timeout`. True if it is done.
    fn pass_until(&mut self, timeout: Duration, done: impl Fn(&View<'_>) -> bool) -> bool {
        let limit = self.now() + timeout;
        while !self.has_failed() {
            if done(&self.view()) {
                return true;
            }
            if self.now() >= limit {
                break;
            }
            self.pass(Duration::from_millis(20));
        }
        false
    }

    /// Waits until the highest node leads, and each entry is durable and committed at all nodes.
    fn wait_for_idle_logs(&mut self) {
        self.wait("all nodes follow the highest again", RECOVERY_MAX, |view| {
            let processes = view.nodes.iter().filter_map(|node| node.process.as_ref());
            let mut all = processes.map(|process| process.shell.replica().status());
            view.all_serve_under_the_highest()
                && view.all_drained()
                && view.requested.are_settled(view.scheduler.now())
                && all.all(|it| it.durable == it.last && it.commit == it.last && !it.disk_full)
        });
    }

    /// Sends the words of a line as a command.
    fn send_line(&mut self, client: usize, line: &str) {
        if let Some(connection) = self.clients().connect_client(client) {
            self.clients().send_bytes(connection, &encoded(line), false);
        }
    }

    /// Waits for this many replies of a client. There are none if the run has failed.
    fn await_replies(&mut self, client: usize, count: usize) -> Vec<Reply> {
        let replies =
            |view: &View<'_>| take_all(&mut view.load.clients[client].replies.clone(), count);
        self.wait("fresh requests end", SERVICE_MAX, |view| replies(view).is_some());
        replies(&self.view()).unwrap_or_default()
    }

    /// Sends several lines at once, and runs until they have their replies.
    fn pipeline(&mut self, client: usize, lines: &[String]) -> Vec<Result<Seen, String>> {
        self.received(client).clear();
        lines.iter().for_each(|line| self.send_line(client, line));
        self.await_replies(client, lines.len())
    }

    /// Sends a line for a client whose replies are kept as bytes, and runs until it has the reply.
    fn call(&mut self, client: usize, line: &str) -> Result<Seen, String> {
        self.pipeline(client, &[line.into()]).pop().unwrap_or(Err("no reply".into()))
    }

    /// Repeats a command until it is done. Returns its last error otherwise.
    fn insist(&mut self, client: usize, line: &str) -> Result<(), String> {
        for _ in 1..ATTEMPTS {
            if self.call(client, line).is_ok() {
                return Ok(());
            }
            self.pass(RETRY_PAUSE);
        }
        self.call(client, line).map(drop)
    }
}
