//! The clients that send [mixed pipelines](crate::pipelines). They have no time-out, so a
//! connection that stalls is still open in calm, where every request must get its reply.

use std::mem;
use std::time::Duration;

use nodesync_base::types::{Database, Outcome};
use nodesync_commands::{Command, Get};

use crate::features::Feature;
use crate::linearizability::Seen;
use crate::pipelines::Pipeline;
use crate::resp::{encode, take_all};
use crate::serializability::End;
use crate::state::SimEvent;
use crate::state::pipeliners::{PIPELINERS, workload};
use crate::world::World;

/// The turns of a rush follow each other within a commit, so that requests overlap and conflict.
const RUSH_TURNS: u64 = 16;

/// The longest pause between two rushes, in microseconds, …
const PAUSE_MICROS: u64 = 200_000;

/// … and after a refusal, because further refusals would prove little.
const BACKOFF_MICROS: u64 = 600_000;

impl World {
    /// Adds these clients to a new world.
    pub fn begin_pipeliners(&mut self) {
        self.pipeliners.workload = workload(1, self.plan.features, 0);
        self.pipeliners.clients = (0..PIPELINERS).map(|_| self.add_reader(0)).collect();
        self.scheduler.at_once(SimEvent::PipelinerTurn);
    }

    /// One of them sends further requests, or hangs up with requests in flight.
    pub fn pipeliner_turn(&mut self) {
        if self.nemesis.is_calm() {
            return;
        }
        let hop_micros = self.plan.travel.delay_min_micros + self.plan.sync_micros;
        let rest_micros = if self.pipeliners.is_served { PAUSE_MICROS } else { BACKOFF_MICROS };
        let longest = if self.rng.chance(1, RUSH_TURNS) { rest_micros } else { hop_micros };
        let pause = Duration::from_micros(1 + self.rng.below(longest));
        self.scheduler.after(pause, SimEvent::PipelinerTurn);
        let nth = self.rng.below(PIPELINERS as u64) as usize;
        let client = self.pipeliners.clients[nth];
        match self.load.clients[client].connection {
            Some(connection) if self.rng.chance(1, 40) => return self.close_connection(connection),
            Some(_) => {}
            None => {
                self.load.clients[client].node = self.rng.below(self.nodes.len() as u64) as usize;
                let place = self.membership.as_ref().map_or(0, |membership| membership.place);
                let pipeline = Pipeline::new(place * PIPELINERS + nth, &mut self.rng);
                self.pipeliners.connections.insert(client, pipeline);
            }
        }
        let Some(connection) = self.connect_client(client) else { return };
        let Some(pipeline) = self.pipeliners.connections.get_mut(&client) else { return };
        let workload = &mut self.pipeliners.workload;
        let first = workload.requests();
        let mut bytes = Vec::new();
        for words in workload.begin(pipeline, &mut self.rng, self.load.moment()) {
            encode(words.into_iter().map(String::into_bytes), &mut bytes);
        }
        if bytes.is_empty() {
            return;
        }
        let (node, requests) = (self.connections[connection].node, workload.list_from(first));
        self.note(node, [32, first as u64, 0], || format!("gets from pipeliner {nth}: {requests}"));
        let is_in_pieces = self.rng.chance(1, 5);
        self.send_bytes(connection, &bytes, is_in_pieces);
    }

    /// Takes the whole replies that a client has got, if it is one of them.
    pub fn take_pipelined_replies(&mut self, client: usize) {
        while let Some(pipeline) = self.pipeliners.connections.get_mut(&client)
            && let Some((id, count)) = pipeline.oldest()
            && let Some(replies) = take_all(&mut self.load.clients[client].replies, count)
        {
            self.pipeliners.is_served = replies.iter().all(Result::is_ok);
            match self.pipeliners.workload.end(pipeline, &replies, self.load.moment()) {
                Ok(End::Done(_)) if matches!(replies[..], [_, .., Ok(Seen::List(_))]) => {
                    for feature in [Feature::Pipelines, Feature::GuessedDatabases] {
                        if self.plan.has(feature) {
                            self.coverage.exercise(feature);
                        }
                    }
                }
                Ok(_) => {}
                Err((invariant, how)) => self.fail(invariant, how),
            }
            self.note(self.load.clients[client].node, [33, id as u64, 0], || {
                let last = replies[count - 1].as_ref().map_or_else(String::clone, Seen::to_string);
                format!("pipelined request {id} ends: {last}")
            });
        }
    }

    /// After an event: compares the messages that nodes have just delivered with their stores.
    pub fn hear_pipeliners(&mut self) {
        for node in 0..self.nodes.len() {
            let Some(process) = &self.nodes[node].process else { continue };
            for publication in process.own_messages.take() {
                let prefix = &self.pipeliners.workload.setting().prefix;
                if !publication.channel.starts_with(prefix.as_bytes()) {
                    continue;
                }
                let message = publication.message;
                self.note(node, [34, 0, 0], || format!("publishes {}", message.escape_ascii()));
                if self.membership.is_some() {
                    self.pipeliners.messages.push(message);
                } else if let Some(key) = self.pipeliners.workload.hear(&message) {
                    let list = self.pipelined_list(node, &key);
                    self.pipeliners.workload.read_after_message(&message, &list);
                }
            }
        }
    }

    fn pipelined_list(&self, node: usize, key: &str) -> Vec<u8> {
        let key = Database(self.pipeliners.workload.setting().database).qualify(key.as_bytes());
        let get = Command::Get(Get { key: &key });
        let _observer = self.nodes[node].disk.files.observe();
        match self.nodes[node].process.as_ref().map(|process| process.writer.store().read(&get)) {
            Some(Outcome::Value(list)) => list.to_vec(),
            _ => Vec::new(),
        }
    }

    /// True if no open connection of them waits for a reply.
    pub fn are_pipelines_answered(&self) -> bool {
        self.pipeliners.connections.iter().all(|(client, pipeline)| {
            self.load.clients[*client].connection.is_none() || pipeline.oldest().is_none()
        })
    }

    /// Closes all their connections.
    pub fn disconnect_pipeliners(&mut self) {
        for client in mem::take(&mut self.pipeliners.connections).into_keys() {
            if let Some(connection) = self.load.clients[client].connection {
                self.close_connection(connection);
            }
        }
    }

    /// Judges their requests in a single group whose nodes agree.
    pub fn judge_pipelines(&mut self) {
        let keys = self.pipeliners.workload.keys().concat();
        let lists: Vec<_> =
            keys.iter().map(|key| Seen::Value(self.pipelined_list(0, key))).collect();
        if let Err((invariant, how)) = self.pipeliners.workload.judge(&lists) {
            self.fail(invariant, how);
        }
    }
}
