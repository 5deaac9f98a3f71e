//! The clients that send [mixed pipelines](crate::pipelines). They have no time-out, so a
//! connection that stalls is still open in calm, where every request must get its reply.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Database, Outcome, Value};
use nodesync_commands::{Command, Get};

use super::cluster::Cluster;
use crate::features::{Feature, Features};
use crate::journal::Checked;
use crate::linearizability::Seen;
use crate::pipelines::{Pipeline, Pipelines, Setting};
use crate::resp::{encode, take_all};
use crate::serializability::End;
use crate::state::message_paths::MessagePaths;
use crate::state::node::SimNode;
use crate::state::{SimEvent, TAGS};

/// The turns of a rush follow each other within a commit, so that requests overlap and conflict.
const RUSH_TURNS: u64 = 16;

/// The longest pause between two rushes, in microseconds, …
const PAUSE_MICROS: u64 = 200_000;

/// … and after a refusal, because further refusals would prove little.
const BACKOFF_MICROS: u64 = 600_000;

/// The number of these clients in each group.
const PIPELINERS: usize = 3;

/// Those clients of one group.
///
/// Invariant: each connection has a new [`Pipeline`], so no reply is taken for a lost request.
#[derive(Debug, Default)]
pub struct Pipeliners {
    /// Several groups share one workload, which a world has only during its own steps.
    workload: Box<Pipelines>,
    /// Their places among the world's clients.
    clients: Vec<usize>,
    /// The latest connection of each, by that place.
    connections: BTreeMap<usize, Pipeline>,
    /// True if the latest reply was no error.
    is_served: bool,
    /// Messages that the cluster has yet to compare with the committed states of its groups.
    messages: Vec<Value>,
    paths: MessagePaths,
}

impl Pipeliners {
    /// Adds these clients to a new world.
    pub fn begin(&mut self, cluster: &mut impl Cluster) {
        self.workload = workload(1, cluster.plan().features, 0);
        self.clients = (0..PIPELINERS).map(|_| cluster.new_client(0)).collect();
        cluster.wake_after(Duration::ZERO, SimEvent::PipelinerTurn);
    }

    /// The requests so far, and their checks.
    pub fn workload(&self) -> &Pipelines {
        &self.workload
    }

    /// Moves the messages on that have arisen at a node, or are on their way to its listener.
    pub fn listen_at(&mut self, node: &SimNode, now: Now) {
        let Some(process) = &node.process else { return };

        self.paths.connect(node.id, process.life);
        for published in process.new_messages.take() {
            self.paths.publish(now, node.id, published);
        }
        for (listener, message) in self.paths.hear(now, node.id) {
            self.workload.hear_at(listener, &message);
        }
    }

    /// Exchanges the workload with the one that several groups share.
    pub fn swap_workload(&mut self, shared: &mut Box<Pipelines>) {
        mem::swap(&mut self.workload, shared);
    }

    /// One of them sends further requests, or hangs up with requests in flight.
    pub fn turn(&mut self, cluster: &mut impl Cluster) {
        if cluster.is_calm() {
            return;
        }
        let hop_micros = cluster.plan().travel.delay_min_micros + cluster.plan().sync_micros;
        let rest_micros = if self.is_served { PAUSE_MICROS } else { BACKOFF_MICROS };
        let longest = if cluster.rng().chance(1, RUSH_TURNS) { rest_micros } else { hop_micros };
        let pause = Duration::from_micros(1 + cluster.rng().below(longest));
        cluster.wake_after(pause, SimEvent::PipelinerTurn);
        let nth = cluster.rng().below(PIPELINERS as u64) as usize;
        let client = self.clients[nth];
        if !cluster.is_connected(client) {
            cluster.move_to_any_node(client);
            let place = cluster.group().unwrap_or(0);
            let pipeline = Pipeline::new(place * PIPELINERS + nth, cluster.rng());
            self.connections.insert(client, pipeline);
        } else if cluster.rng().chance(1, 40) {
            return cluster.hang_up(client);
        }
        if !cluster.dial(client) {
            return;
        }
        let Some(pipeline) = self.connections.get_mut(&client) else { return };
        let workload = &mut self.workload;
        let first = workload.requests();
        let mut bytes = Vec::new();
        let moment = cluster.moment();
        for words in workload.begin(pipeline, cluster.rng(), moment) {
            encode(words.into_iter().map(String::into_bytes), &mut bytes);
        }
        if bytes.is_empty() {
            return;
        }
        let requests = workload.list_from(first);
        cluster.trace(client, [32, first as u64, 0], || {
            format!("gets from pipeliner {nth}: {requests}")
        });
        let is_in_pieces = cluster.rng().chance(1, 5);
        cluster.write(client, &bytes, is_in_pieces);
    }

    /// Takes the whole replies that a client has got, if it is one of them.
    pub fn take_replies(&mut self, cluster: &mut impl Cluster, client: usize) -> Checked {
        while let Some(pipeline) = self.connections.get_mut(&client)
            && let Some((id, count)) = pipeline.oldest()
            && let Some(replies) = take_all(cluster.received(client), count)
        {
            self.is_served = replies.iter().all(Result::is_ok);
            let end = self.workload.end(pipeline, &replies, cluster.moment());
            cluster.trace(client, [33, id as u64, 0], || {
                let last = replies[count - 1].as_ref().map_or_else(String::clone, Seen::to_string);
                format!("pipelined request {id} ends: {last}")
            });
            if matches!(end?, End::Done(_)) && matches!(replies[..], [_, .., Ok(Seen::List(_))]) {
                for feature in [Feature::Pipelines, Feature::GuessedDatabases] {
                    if cluster.plan().has(feature) {
                        cluster.coverage().exercise(feature);
                    }
                }
            }
        }
        Ok(())
    }

    /// True if no open connection of them waits for a reply.
    pub fn are_answered(&self, is_connected: impl Fn(usize) -> bool) -> bool {
        self.connections
            .iter()
            .all(|(client, pipeline)| !is_connected(*client) || pipeline.oldest().is_none())
    }

    /// Closes all their connections.
    pub fn disconnect(&mut self, cluster: &mut impl Cluster) {
        for client in mem::take(&mut self.connections).into_keys() {
            cluster.hang_up(client);
        }
    }

    /// Compares a message that a node of a single group has just delivered with that node's store.
    pub fn hear(&mut self, node: &SimNode, message: &[u8]) {
        if let Some(key) = self.workload.hear(message) {
            let list = self.list_at(node, &key);
            self.workload.read_after_message(message, &list);
        }
    }

    /// Keeps a message until the cluster compares it with the states of all its groups.
    pub fn keep_message(&mut self, message: Value) {
        self.messages.push(message);
    }

    /// Takes the kept messages.
    pub fn take_messages(&mut self) -> Vec<Value> {
        mem::take(&mut self.messages)
    }

    fn list_at(&self, node: &SimNode, key: &str) -> Vec<u8> {
        let key = Database(self.workload.setting().database).qualify(key.as_bytes());
        let get = Command::Get(Get { key: &key });
        let _observer = node.disk.files.observe();
        match node.process.as_ref().map(|process| process.writer.store().read(&get)) {
            Some(Outcome::Value(list)) => list.to_vec(),
            _ => Vec::new(),
        }
    }

    /// Judges their requests in a single group whose nodes agree.
    pub fn judge(&mut self, node: &SimNode) -> Checked {
        let keys = self.workload.keys().concat();
        let lists: Vec<_> = keys.iter().map(|key| Seen::Value(self.list_at(node, key))).collect();
        self.workload.judge(&lists)
    }
}

/// The workload of a cluster with this many groups, after this many restores.
pub fn workload(groups: usize, features: Features, restores: usize) -> Box<Pipelines> {
    let has_groups = groups > 1;
    Box::new(Pipelines::new(Setting {
        prefix: format!("p{restores}"),
        tags: if has_groups { &TAGS } else { &[""] },
        // The searchers of a single group may flush database 0.
        database: u8::from(!has_groups),
        clients: groups * PIPELINERS,
        has_groups,
        may_lack_transactions: has_groups && features.has(Feature::UpgradeFrom6),
        may_lack_rights: false,
        probes_databases: features.has(Feature::GuessedDatabases),
        hears_all: !has_groups,
        aborts_unguarded: true,
    }))
}
