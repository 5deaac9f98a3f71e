//! [Mixed pipelines](nodesync_sim::pipelines) over real connections.
//!
//! Each node has one client that keeps many requests in flight, and one subscriber to that client's
//! messages. After each message the subscriber reads the write that must have preceded it.

use std::thread::sleep;
use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_client::{Connection, Error};
use nodesync_sim::bank::{Finding, Reply, text_of};
use nodesync_sim::linearizability::Seen;
use nodesync_sim::pipelines::{Pipeline, Pipelines, Setting};
use nodesync_sim::serializability::End;
use parking_lot::Mutex;

use crate::tools::verify::bank::convert;
use crate::tools::verify::ending;
use crate::tools::verify::workload::Board;
use crate::tools::watch::Watch;

/// The pause before a new connection, and between two looks at the signal to stop.
const RETRY: Duration = Duration::from_millis(50);
/// The sends of a rush follow each other within a commit, so that their requests overlap.
const RUSH_SENDS: u32 = 6;
const RUSH_PAUSE_MICROS: u64 = 400;
/// The pause after a rush, in the mean pauses of other clients. It bounds the history's memory.
const REST_PAUSES: u32 = 20;
/// A connection serves this many rushes. The next one has other habits.
const CONNECTION_RUSHES: u32 = 20;

/// The clients and subscribers of all nodes.
pub struct Pipeliners<'a> {
    board: &'a Board,
    workload: Mutex<Pipelines>,
}

fn sentence((promise, how): Finding) -> String {
    format!("not true that {promise}: {how}")
}

impl<'a> Pipeliners<'a> {
    /// Clients that have sent nothing yet.
    pub fn new(board: &'a Board) -> Pipeliners<'a> {
        let setting = Setting {
            prefix: board.prefix.clone(),
            tags: if board.has_transactions { &[""] } else { &["{pipe}"] },
            database: 0,
            clients: board.addresses.len(),
            has_groups: board.groups > 1,
            may_lack_transactions: !board.has_transactions,
            may_lack_rights: true,
            probes_databases: false,
            hears_all: false,
            aborts_unguarded: false,
        };
        Pipeliners { board, workload: Mutex::new(Pipelines::new(setting)) }
    }

    /// Runs the client of a node until the board says stop. Returns its requests that are done.
    pub fn send(&self, node: usize, mut rng: Rng) -> usize {
        let mut done = 0;
        while !self.board.stopped() {
            // A lost connection leaves its open requests unknown.
            if self.use_connection(node, &mut rng, &mut done).is_err() {
                sleep(RETRY);
            }
        }
        done
    }

    fn connect(&self, node: usize) -> Result<Connection, Error> {
        Connection::connect(&self.board.addresses[node], &self.board.options)
    }

    fn use_connection(&self, node: usize, rng: &mut Rng, done: &mut usize) -> Result<(), Error> {
        let (mut connection, pipeline) = (self.connect(node)?, &mut Pipeline::new(node, rng));
        for _ in (0..CONNECTION_RUSHES).take_while(|_| !self.board.stopped()) {
            for _ in 0..RUSH_SENDS {
                let mut bytes = Vec::new();
                for words in self.workload.lock().begin(pipeline, rng, self.board.tickets.draw()) {
                    nodesync_client::encode(&words, &mut bytes);
                }
                if !bytes.is_empty() {
                    connection.send(&bytes)?;
                }
                sleep(Duration::from_micros(rng.below(RUSH_PAUSE_MICROS)));
            }
            while let Some((_, count)) = pipeline.oldest() {
                let replies = (0..count).map(|_| connection.receive().map(convert));
                let replies = replies.collect::<Result<Vec<Reply>, Error>>()?;
                match self.workload.lock().end(pipeline, &replies, self.board.tickets.draw()) {
                    Ok(end) => *done += usize::from(matches!(end, End::Done(_))),
                    Err(finding) => {
                        self.board.report(sentence(finding));
                        return Ok(());
                    }
                }
            }
            let rest = (0..REST_PAUSES).take_while(|_| !self.board.stopped());
            rest.for_each(|_| sleep(self.board.pause));
        }
        Ok(())
    }

    /// Runs the subscriber of a node until the board says stop.
    pub fn listen(&self, node: usize) {
        // Pub/Sub promises no message to a subscriber that has lost its connection.
        while !self.board.stopped() && self.subscribe(node).is_err() {
            sleep(RETRY);
        }
    }

    fn subscribe(&self, node: usize) -> Result<(), Error> {
        let (mut subscriber, mut reader) = (self.connect(node)?, self.connect(node)?);
        let channel = self.workload.lock().channel(node);
        subscriber.call(&["SUBSCRIBE", &channel])?;
        while !self.board.stopped() {
            if !subscriber.wait(RETRY)? {
                continue;
            }
            let nodesync_client::Reply::Array(words) = subscriber.receive()? else { continue };
            let Some(nodesync_client::Reply::Bulk(message)) = words.last() else { continue };
            let Some(key) = self.workload.lock().hear(message) else { continue };
            if let Ok(value) = convert(reader.call(&["GET", &key])?)
                && let Some(list) = text_of(&value)
            {
                self.workload.lock().read_after_message(message, list);
            }
        }
        Ok(())
    }

    /// The names of all keys.
    pub fn keys(&self) -> Vec<String> {
        self.workload.lock().keys().concat()
    }

    /// Reads all keys after the load, and judges the requests.
    pub fn judge(&self, watch: &Watch) -> Result<(), String> {
        let (mut workload, mut values) = (self.workload.lock(), Vec::new());
        for (keys, node) in workload.keys().iter().zip((0..self.board.addresses.len()).cycle()) {
            let words: Vec<&str> =
                ["MGET"].into_iter().chain(keys.iter().map(String::as_str)).collect();
            values.extend(ending::within(watch, ending::RECOVERY, || {
                let reply = ending::connect(self.board, node).and_then(|mut it| it.call(&words));
                match reply.map(convert) {
                    Ok(Ok(Seen::List(lists))) if lists.len() == keys.len() => Ok(lists),
                    other => Err(format!("not recovered: a final read of pipelines: {other:?}")),
                }
            })?);
        }
        workload.judge(&values).map_err(sentence)
    }
}
