//! Clients publish and listen, by real connections and the real table of listeners. Publications
//! travel between the nodes beside the messages of the replicas: late, lost, doubled, out of order.
//!
//! A listener must hear each message at most once, and those of one publisher in their order.

use std::time::Duration;

use nodesync_base::types::{Publication, Relayed};
use nodesync_protocol::Push;
use nodesync_service::{Connection, Listeners};

use crate::journal::Journal;
use crate::mutant::Mutant;
use crate::node::connections::{RecordingView, converse, server_info};
use crate::parts::Environment;
use crate::plan::Plan;
use crate::report::Coverage;
use crate::resp::encoded;
use crate::scheduler::Scheduler;
use crate::state::audience::{Audience, RelayPacket, Talk, Talker, messages, text};
use crate::state::nemesis::Nemesis;
use crate::state::node::SimNode;
use crate::state::{Network, SimEvent};

/// The longest pause between two turns, in microseconds.
const PAUSE_MICROS: u64 = 20_000;

/// The longest time by which a publication is late that comes out of a broken connection.
const LATE_MICROS: u64 = 200_000;

/// The ways to listen. None of them brings a message twice.
const TOPICS: [&str; 4] = ["SUBSCRIBE c0", "SUBSCRIBE c0 c1", PATTERNS, "SSUBSCRIBE c0"];

/// Only the first pattern matches. The others make the table large enough for the check of its
/// memory.
const PATTERNS: &str = "PSUBSCRIBE c* d* e* f* g* h* i* j* k* l* m* n* o* p* q* r*";

/// The clients that publish and listen.
///
/// Invariant: they draw only from the generator of their audience, and they only read the links.
pub struct Talkers<'a> {
    audience: &'a mut Audience,
    nodes: &'a mut [SimNode],
    network: &'a Network,
    plan: &'a Plan,
    mutant: Option<Mutant>,
    nemesis: &'a Nemesis,
    scheduler: &'a mut Scheduler,
    journal: &'a mut Journal,
    coverage: &'a mut Coverage,
}

impl<'a> Talkers<'a> {
    /// The talkers of this audience, at these nodes.
    pub fn new(
        audience: &'a mut Audience,
        nodes: &'a mut [SimNode],
        network: &'a Network,
        env: &'a mut Environment,
    ) -> Talkers<'a> {
        let Environment { plan, mutant, nemesis, scheduler, journal, coverage, .. } = env;
        Talkers {
            audience,
            nodes,
            network,
            plan,
            mutant: *mutant,
            nemesis,
            scheduler,
            journal,
            coverage,
        }
    }

    /// A talker has its turn: it connects, hangs up, listens to something else, or publishes.
    pub fn talk(&mut self) {
        let rng = &mut self.audience.rng;
        let pause = Duration::from_micros(1 + rng.below(PAUSE_MICROS));
        let at = rng.below(self.audience.talkers.len() as u64) as usize;
        let choice = rng.below(20);
        let topic = rng.below(TOPICS.len() as u64) as usize;
        let messages = 1 + rng.below(3);
        let node = rng.below(self.nodes.len() as u64) as usize;
        self.scheduler.after(pause, SimEvent::Talk);
        let Talker { node: own, life, ref connection, .. } = self.audience.talkers[at];
        if connection.is_none() || self.nodes[own].life() != Some(life) {
            if self.connect_talker(at, node) {
                self.request(at, &["HELLO 3".to_owned(), TOPICS[topic].to_owned()]);
            }
            return;
        }
        match choice {
            // No thread of the node runs.
            _ if self.nodes[own].paused => {}
            0 => self.hang_up_talker(at),
            1 => {
                let lines = ["UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE", TOPICS[topic]];
                self.request(at, &lines.map(str::to_owned));
            }
            _ => {
                let command = if choice < 6 { "SPUBLISH c0" } else { "PUBLISH c" };
                let channel = ["0", "1"][usize::from(choice.is_multiple_of(2))];
                let channel = if choice < 6 { "" } else { channel };
                let talker = &mut self.audience.talkers[at];
                let mut line = || {
                    talker.said += 1;
                    format!("{command}{channel} {}", text(talker.connection_id, talker.said))
                };
                let lines: Vec<String> = (0..messages).map(|_| line()).collect();
                self.request(at, &lines);
            }
        }
    }

    /// Connects a talker to a node. False if no process runs there.
    fn connect_talker(&mut self, at: usize, node: usize) -> bool {
        let Some(life) = self.nodes[node].life().filter(|_| !self.nodes[node].paused) else {
            return false;
        };
        self.audience.connections += 1;
        let connection_id = self.audience.connections;
        let connection = Some(Box::new(Connection::new(
            connection_id,
            server_info(self.nodes[node].id, &self.plan.limits),
            self.plan.request_timeout,
        )));
        let talker = Talker { node, life, connection_id, connection, ..Talker::default() };
        self.audience.talkers[at] = talker;
        true
    }

    /// A talker is gone, and the node forgets what it has listened to.
    fn hang_up_talker(&mut self, at: usize) {
        let Talker { node, connection_id, connection, .. } = &mut self.audience.talkers[at];
        if let (Some(connection), Some(process)) =
            (connection.take(), &mut self.nodes[*node].process)
        {
            process.subscriptions.change(*connection_id, &at, &connection.unsubscribe_all_change());
        }
    }

    /// A talker sends a pipeline, and gets its replies at once.
    fn request(&mut self, at: usize, lines: &[String]) {
        let node = self.audience.talkers[at].node;
        let clocks = self.nodes[node].clocks(self.scheduler.now());
        let Talker { connection_id, connection, .. } = &mut self.audience.talkers[at];
        let connection_id = *connection_id;
        let (Some(connection), Some(process)) = (connection, &self.nodes[node].process) else {
            return;
        };
        let bytes = Vec::from_iter(lines.iter().map(|line| encoded(line))).concat();
        connection.space()[..bytes.len()].copy_from_slice(&bytes);
        connection.filled(bytes.len());
        let store = process.writer.store();
        let view = RecordingView::new(clocks, process, &store);
        let output = converse(connection, &view);
        let talk = view.talk.into_inner();
        if output.split(|&byte| byte == b'\n').any(|line| line.starts_with(b"-")) {
            let how = format!("{lines:?}: {}", output.escape_ascii());
            return self
                .journal
                .fail("publishers and subscribers get the replies that they expect", how);
        }
        for talk in talk {
            match talk {
                Talk::Listen(listening) => {
                    if let Some(process) = &mut self.nodes[node].process {
                        process.subscriptions.change(connection_id, &at, &listening);
                    }
                }
                Talk::Publish(publication) => self.publish(node, publication),
            }
        }
    }

    /// A node gives a message to its own listeners, and sends it to all peers.
    fn publish(&mut self, node: usize, publication: Publication) {
        self.deliver(node, &publication);
        let Some(process) = &mut self.nodes[node].process else { return };
        process.published += 1;
        let boot = process.life;
        let number = process.published;
        for to in (0..self.nodes.len()).filter(|&to| to != node) {
            let publication = publication.clone();
            self.relay(node, to, Relayed { boot, number, publication });
        }
    }

    /// A publication travels to another node, or gets lost.
    fn relay(&mut self, from: usize, to: usize, relayed: Relayed) {
        let Some(life) = self.network.reachable_life(from, to) else { return };
        let travel = &self.plan.travel;
        let is_calm = self.nemesis.is_calm();
        let rng = &mut self.audience.rng;
        if !is_calm && rng.chance(travel.lost, 1000) {
            return;
        }
        let packet = RelayPacket { from, to, life, relayed, is_calm };
        let copies = if !is_calm && rng.chance(travel.doubled, 1000) { 2 } else { 1 };
        let mut arrivals = Vec::new();
        for _ in 0..copies {
            let micros = travel.delay_min_micros + rng.below(travel.delay_spread_micros);
            let mut at = self.scheduler.now() + Duration::from_micros(micros);
            // The reader of a connection that has broken may still have bytes, while the next
            // connection is in use.
            if !is_calm && rng.chance(1, 100) {
                at += Duration::from_micros(rng.below(LATE_MICROS));
            } else {
                let latest = self.audience.latest.entry((from, to)).or_default();
                at = at.max(*latest);
                *latest = at;
            }
            arrivals.push(at);
        }
        for at in arrivals {
            self.scheduler.at(at, SimEvent::Relayed(packet.clone()));
        }
    }

    /// A publication has come from another node.
    pub fn relayed(&mut self, packet: RelayPacket) {
        let RelayPacket { from, to, relayed, is_calm, .. } = packet;
        let from = self.nodes[from].id;
        let Some(process) = &mut self.nodes[to].process else { return };
        let is_news = process.heard.is_news(from, &relayed);
        if is_calm && !is_news {
            let how = format!("#{to}: {relayed:?} from {from}");
            return self.journal.fail("a sound link loses no publication", how);
        }
        if is_news || self.mutant == Some(Mutant::HeardTwice) {
            self.coverage.heard += self.deliver(to, &relayed.publication);
        }
    }

    /// Gives a message to the listeners on a node. Returns their number.
    fn deliver(&mut self, node: usize, publication: &Publication) -> u64 {
        let Some(process) = &self.nodes[node].process else { return 0 };
        let mut hearers = Vec::new();
        let tell = |push: Push, listeners: &Listeners<usize>| {
            hearers.push((push, listeners.values().copied().collect::<Vec<_>>()));
        };
        let count = process.subscriptions.publish(publication, tell);
        for (push, listeners) in hearers {
            listeners.into_iter().for_each(|at| self.hear(at, &push));
        }
        count as u64
    }

    /// A talker hears a message.
    fn hear(&mut self, at: usize, push: &Push) {
        let talker = &mut self.audience.talkers[at];
        let Some(connection) = &mut talker.connection else { return };
        if !connection.listens() || !connection.push(push) {
            let how = format!("{talker:?}: {push:?}");
            return self.journal.fail("a message is for one who listens", how);
        }
        for (connection_id, number) in messages(&connection.output().take()) {
            let latest = talker.heard.insert(connection_id, number).unwrap_or(0);
            if number <= latest {
                let text = text(connection_id, number);
                let how = format!("{text} comes after number {latest} to {talker:?}");
                return self.journal.fail("a listener hears each message once, and in order", how);
            }
        }
    }
}
