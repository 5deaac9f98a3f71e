//! Fresh requests, in calm: every node must serve its clients, also while one disk is full.
//! A slow script must be served although its key keeps changing.

use std::collections::BTreeSet;
use std::time::Duration;

use super::ending::{RECOVERY_MAX, SERVICE_MAX};
use crate::bank::Reply;
use crate::faults::Fault;
use crate::linearizability::queue::QueueKind::List;
use crate::linearizability::queue::QueueStep;
use crate::linearizability::{Action, Condition, Seen};
use crate::resp::{encoded, parse, take_all};
use crate::state::{KeyAction, QUEUES, RequestState};
use crate::world::World;

/// A fresh request is sent this often. A lost result leaves a request unknown, so its client tries
/// again, as a real one would.
const ATTEMPTS: u32 = 5;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// The time for which a client waits for an element. Others hang up only later.
const WAIT: Duration = Duration::from_millis(800);

/// The writes of each client that fill a small disk.
const FILLING_ROUNDS: u32 = 80;

/// The longest segments that are filled, in bytes.
const SEGMENT_MAX: u64 = 8_000;

/// It reads a whole hash, and writes. Commands of clients are split at blanks, so it has none.
const SLOW_SCRIPT: &str = "return(redis.call('INCRBY','contest-sum',redis.call('HLEN','contest')))";

/// The pause between two writes of a rival. Several come during each run of the script.
const RIVAL_PAUSE: Duration = Duration::from_millis(15);

/// An append of this length carries all entries that the rivals have waiting.
const AMPLE_APPEND_BYTES: usize = 1 << 20;

/// A client, its commands, and whether they are eventual.
type Fresh = (usize, Vec<KeyAction>, bool);

pub(super) fn set(value: String) -> Action {
    Action::Set { value: value.into_bytes(), when: Condition::Always, get: false }
}

impl World {
    /// Each node serves a write, a read and an eventual write. A result may be lost if a snapshot
    /// replaces the store before its entry is applied; then the client tries again.
    pub fn serve_fresh_requests(&mut self) {
        let mut fresh: Vec<Fresh> = Vec::new();
        for node in 0..self.nodes.len() {
            let value = format!("fresh-{node}").into_bytes();
            let strong = Action::Set { value, when: Condition::Always, get: true };
            let client = self.add_client(node);
            fresh.push((client, vec![(b"fresh".to_vec(), strong)], false));
            fresh.push((client, vec![(b"fresh".to_vec(), Action::Get)], false));
            if self.plan.eventual_share > 0 {
                let client = self.add_client(node);
                let key = format!("own{client}").into_bytes();
                fresh.push((client, vec![(key, set(format!("fresh-own-{node}")))], true));
            }
        }
        let left = self.try_fresh(fresh, |_, _| false);
        if !left.is_empty() && !self.has_failed() {
            self.fail("fresh requests are served", format!("{left:?}"));
        }
        self.serve_slow_scripts();
    }

    /// At each node a client waits for an element, and gets it soon after a client of another node
    /// has put it in.
    pub fn serve_waiting_clients(&mut self) {
        let begun = self.scheduler.now();
        let count = self.nodes.len();
        let key = |node| format!("{}-fresh-{node}", QUEUES[0]).into_bytes();
        let mut waiting = Vec::new();
        for node in 0..count {
            let client = self.add_client(node);
            let step = QueueStep::Await(WAIT.as_millis() as u64);
            let parts = vec![(key(node), Action::Queue(List, step))];
            waiting.extend(self.send_requests(client, parts, false));
        }
        self.pass(WAIT / 8);
        let mut puts = Vec::new();
        for node in 0..count {
            let client = self.add_client((node + 1) % count);
            let step = QueueStep::Put(vec![format!("fresh-element-{node}").into_bytes()]);
            puts.extend(self.send_requests(
                client,
                vec![(key(node), Action::Queue(List, step))],
                false,
            ));
        }
        let are_put = |world: &World| {
            let mut states = puts.iter().map(|put| &world.load.requests[*put].state);
            states.all(|state| matches!(state, RequestState::Done { .. }))
        };
        self.run_until(begun + WAIT / 2);
        let is_soon = are_put(self);
        self.wait("fresh requests end", SERVICE_MAX, |world| world.load.all_ended());
        let nothing = |request: &usize| {
            let state = &self.load.requests[*request].state;
            matches!(state, RequestState::Done { seen: Seen::List(found), .. } if found.is_empty())
        };
        if let Some(request) = waiting.into_iter().find(nothing).filter(|_| is_soon) {
            let how = format!("{:?}", self.load.requests[request]);
            self.fail("a client that waits gets what comes", how);
        }
    }

    /// A slow script is served beside writers, and then beside fields that expire.
    fn serve_slow_scripts(&mut self) {
        if self.plan.slow_script_every == 0 || !self.plan.has_scripts() || self.has_failed() {
            return;
        }
        let every = std::mem::replace(&mut self.plan.slow_script_every, 1);
        self.contest(|_| "HINCRBY contest count 1".to_owned());
        // The times are spread, so fields go on expiring while a claim holds back their writers.
        self.contest(|n| format!("HSETEX contest PX {} FIELDS 1 {n} v", 20 + n * 47 % 500));
        self.plan.slow_script_every = every;
    }

    /// A client of any node calls the script, while a client of each node sends `rival` commands.
    fn contest(&mut self, rival: fn(u64) -> String) {
        let rivals: Vec<usize> = (0..self.nodes.len()).map(|node| self.add_reader(node)).collect();
        let mut number = 0;
        let mut replies = Vec::new();
        let mut compete = |world: &mut World| {
            for client in &rivals {
                number += 1;
                world.send_line(*client, &rival(number));
            }
            world.pass(RIVAL_PAUSE);
        };
        (0..8).for_each(|_| compete(self));
        for _ in 0..ATTEMPTS {
            let node = self.rng.below(self.nodes.len() as u64) as usize;
            let client = self.add_reader(node);
            let limit = self.scheduler.now() + SERVICE_MAX;
            let reply = |world: &World| parse(&world.load.clients[client].replies).map(|it| it.0);
            self.send_line(client, &format!("EVAL {SLOW_SCRIPT} 0"));
            while !self.has_failed() && self.scheduler.now() < limit && reply(self).is_none() {
                compete(self);
            }
            if self.has_failed() {
                return;
            }
            if matches!(reply(self), Some(Ok(Seen::Integer(_)))) {
                // The later checks need a cluster at rest.
                return self.pass(self.plan.request_timeout);
            }
            replies.push(reply(self));
        }
        // Tiny appends may carry fewer entries than the rivals write. Then the script's time runs
        // out in the queue of the log, whatever it claims. It must win on links that keep up.
        if self.plan.append_bytes_max < AMPLE_APPEND_BYTES && self.is_replication_behind() {
            let drawn = std::mem::replace(&mut self.plan.append_bytes_max, AMPLE_APPEND_BYTES);
            self.contest(rival);
            self.plan.append_bytes_max = drawn;
            return;
        }
        self.fail("a script that keeps losing gets its keys", format!("{replies:?}"));
    }

    /// True if a log has more uncommitted entries than two writes of each rival.
    fn is_replication_behind(&self) -> bool {
        let last_max = self.oracle.commits() + 2 * self.nodes.len() as u64;
        self.nodes.iter().any(|node| node.disk.synced.last_index() > last_max)
    }

    /// A new client whose replies are kept as bytes.
    pub fn add_reader(&mut self, node: usize) -> usize {
        let client = self.add_client(node);
        self.load.clients[client].is_inspector = true;
        client
    }

    /// Sends a line for a [reader](World::add_reader), and runs until it has the reply.
    pub fn call(&mut self, client: usize, line: &str) -> Result<Seen, String> {
        self.pipeline(client, &[line.into()]).pop().unwrap_or(Err("no reply".into()))
    }

    /// Sends several lines at once, and runs until they have their replies.
    pub fn pipeline(&mut self, client: usize, lines: &[String]) -> Vec<Result<Seen, String>> {
        self.load.clients[client].replies.clear();
        lines.iter().for_each(|line| self.send_line(client, line));
        self.await_replies(client, lines.len())
    }

    /// Waits for this many replies of a client. There are none if the run has failed.
    pub fn await_replies(&mut self, client: usize, count: usize) -> Vec<Reply> {
        let replies = |it: &World| take_all(&mut it.load.clients[client].replies.clone(), count);
        self.wait("fresh requests end", SERVICE_MAX, |world| replies(world).is_some());
        replies(self).unwrap_or_default()
    }

    /// Sends the words of a line as a command.
    pub fn send_line(&mut self, client: usize, line: &str) {
        if let Some(connection) = self.connect_client(client) {
            self.send_bytes(connection, &encoded(line), false);
        }
    }

    /// A client looks at what is left in the queues.
    pub fn look_at_queues(&mut self) {
        self.wait("elements are put back", SERVICE_MAX, World::pops_are_idle);
        let client = self.add_client(0);
        // One after the other: a slow cluster takes longer for all than their client waits.
        for (key, kind) in self.load.queues() {
            let look = Action::Queue(kind, QueueStep::Look);
            let left = self.try_fresh(vec![(client, vec![(key, look)], false)], |_, _| false);
            if self.has_failed() {
                return;
            }
            if !left.is_empty() {
                return self.fail("fresh requests are served", format!("{left:?}"));
            }
        }
    }

    /// Sends requests again and again until all are done, or end in a way that `counts`. Returns
    /// those that are left.
    pub(super) fn try_fresh(
        &mut self,
        mut fresh: Vec<Fresh>,
        counts: fn(&World, usize) -> bool,
    ) -> Vec<Fresh> {
        for _ in 0..ATTEMPTS {
            let mut sent = Vec::new();
            for (client, parts, eventual) in std::mem::take(&mut fresh) {
                let requests = self.send_requests(client, parts.clone(), eventual);
                sent.push((requests, (client, parts, eventual)));
            }
            self.wait("fresh requests end", SERVICE_MAX, |world| world.load.all_ended());
            if self.has_failed() {
                return fresh;
            }
            for (mut requests, again) in sent {
                let ended = |at: usize| {
                    matches!(self.load.requests[at].state, RequestState::Done { .. })
                        || counts(self, at)
                };
                if requests.is_empty() || !requests.all(ended) {
                    fresh.push(again);
                }
            }
            if fresh.is_empty() {
                break;
            }
            self.pass(PAUSE);
        }
        fresh
    }

    /// The disk of one node is full, and all else is well. That node's clients get their results,
    /// or a refusal that names the disk; all other clients get results.
    pub fn serve_with_one_full_disk(&mut self) {
        let fits = self.nodes.len() >= 3 && self.plan.segment_bytes <= SEGMENT_MAX;
        if self.has_failed() || !self.plan.faults.contains(&Fault::DiskFull) || !fits {
            return;
        }
        // An operator may still wait for the end of a member. A newcomer has no vote, and a node
        // that had trouble takes no leadership over.
        self.wait("all nodes are fit to lead", RECOVERY_MAX, |world| {
            let all_vote = world.oracle.members().voters() == world.nodes.len()
                && world.requested.are_settled(world.scheduler.now());
            let processes =
                world.nodes.iter().enumerate().filter_map(|(node, machine)| {
                    Some((machine.process.as_ref()?, world.local(node)))
                });
            all_vote && processes.into_iter().all(|(it, now)| it.shell.replica().is_fit(now))
        });
        let full = self.rng.below(self.nodes.len() as u64) as usize;
        let files = &self.nodes[full].disk.files;
        files.set_capacity(Some(files.used_bytes()));
        let clients: Vec<usize> = (0..self.nodes.len()).map(|node| self.add_client(node)).collect();
        let is_full = |world: &World| {
            let process = world.nodes[full].process.as_ref();
            process.is_some_and(|process| process.shell.replica().status().disk_full)
        };
        // Requests under way when the disk is full may end in any way.
        for round in 0..FILLING_ROUNDS {
            for (node, client) in clients.iter().enumerate() {
                let key = format!("filling-{node}-{round}").into_bytes();
                let value = format!("filling-{node}-{round}-{}", "x".repeat(80));
                self.send_requests(*client, vec![(key, set(value))], false);
            }
            self.wait("fresh requests end", SERVICE_MAX, |world| world.load.all_ended());
            if self.has_failed() {
                return;
            }
        }
        if is_full(self) {
            self.pass(4 * self.plan.settings.election_timeout);
            // On a slow network the filling has left some behind, and no majority serves quickly.
            self.wait("all nodes but the full one have caught up", RECOVERY_MAX, |world| {
                let others = world.nodes.iter().enumerate().filter(|(node, _)| *node != full);
                let processes = others.filter_map(|(_, machine)| machine.process.as_ref());
                let last = processes.map(|process| process.shell.replica().status().last);
                last.collect::<BTreeSet<_>>().len() == 1
            });
            self.serve_beside(full, &clients);
        }
        self.nodes[full].disk.files.set_capacity(None);
    }

    /// Requests to all nodes while one disk is full.
    fn serve_beside(&mut self, full: usize, clients: &[usize]) {
        let mut fresh: Vec<Fresh> = Vec::new();
        for (node, client) in clients.iter().enumerate() {
            let key = format!("full-{node}").into_bytes();
            let value = format!("full-{node}-{}", "x".repeat(80));
            fresh.push((*client, vec![(key.clone(), set(value))], false));
            fresh.push((*client, vec![(key, Action::Get)], false));
        }
        let left = self.try_fresh(fresh, |world, at| world.load.refused_for_disk.contains(&at));
        let refused = self.load.refused_for_disk.iter().find(|at| {
            let request = &self.load.requests[**at];
            request.node != full && request.key.starts_with(b"full-")
        });
        let broken = refused.map(|at| format!("{:?}", self.load.requests[*at]));
        let broken = broken.or_else(|| (!left.is_empty()).then(|| format!("{left:?}")));
        if let Some(how) = broken.filter(|_| !self.has_failed()) {
            self.fail("a node with a full disk answers", format!("#{full} is full: {how}"));
        }
    }
}
