//! A model of a Redis that is a replica of the cluster, served by a real connection. Its bytes come
//! in pieces, its link breaks at any byte, and it goes on at the same node or at another one.
//!
//! It must apply each entry once, whole, and in the order of the log. Real servers test the effect
//! of the commands (`tests/processes/compatibility/replicaof/psync.rs`), so the model checks only
//! their keys.

use std::collections::BTreeMap;
use std::fmt;

use nodesync_base::rng::Rng;
use nodesync_base::types::{Database, Index};
use nodesync_commands::Delta;
use nodesync_protocol::psync::{Command, CommandStream, Position};
use nodesync_service::Connection;
use nodesync_store::Change;

use crate::journal::Checked;
use crate::oracle::changes::ChangeHistory;
use crate::report::Coverage;
use crate::resp::encoded;
use crate::state::Process;
use crate::state::node::SimNode;

const PROMISE: &str = "a replica of Redis gets each entry once, whole and in order";

/// The replica. It has random numbers of its own.
///
/// Invariant: it has the entries up to `index`, which end at the offset of `position`.
pub struct RedisReplica {
    rng: Rng,
    node: usize,
    position: Option<Position>,
    index: Index,
    /// The code of each library of functions, by its name.
    libraries: BTreeMap<Vec<u8>, Vec<u8>>,
    link: Option<ReplicaLink>,
}

struct ReplicaLink {
    life: u64,
    connection: Box<Connection>,
    /// The bytes that the node has sent, and the replica has not received yet.
    in_transit: Vec<u8>,
    /// `None` until PSYNC has its reply.
    stream: Option<CommandStream>,
}

impl fmt::Debug for RedisReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica of #{} at {:?}, entry {}", self.node, self.position, self.index)
    }
}

impl RedisReplica {
    /// A replica without data.
    pub fn new(seed: u64) -> RedisReplica {
        let (node, position, index, libraries, link) = Default::default();
        RedisReplica { rng: Rng::new(seed), node, position, index, libraries, link }
    }

    /// The replica connects, loses its link, or receives. `open` makes a connection at a
    /// node. `serve` runs a connection until it has to wait, and returns its output; `None` if it
    /// closes.
    pub fn turn(
        &mut self,
        nodes: &[SimNode],
        history: &ChangeHistory,
        coverage: &mut Coverage,
        open: impl FnOnce(&SimNode) -> Connection,
        serve: impl FnOnce(&SimNode, &mut Connection) -> Option<Vec<u8>>,
    ) -> Checked {
        let node = &nodes[self.node];
        let is_up = |it: &ReplicaLink| node.life() == Some(it.life);
        let link = self.link.take().filter(is_up).filter(|_| !self.rng.chance(1, 15));
        let (Some(mut link), Some(process)) = (link, &node.process) else {
            self.connect(nodes, open);
            return Ok(());
        };
        if !node.paused {
            let Some(output) = serve(node, &mut link.connection) else { return Ok(()) };
            let is_idle = output.is_empty() && link.in_transit.is_empty();
            link.in_transit.extend(output);
            if is_idle && link.stream.is_some() {
                self.check_whole(process, history)?;
            }
        }
        if link.stream.is_none() && !link.in_transit.is_empty() {
            link.stream = self.take_reply(&mut link.in_transit, process, coverage)?;
            if link.stream.is_none() {
                return Ok(());
            }
        }
        self.receive(&mut link, history)?;
        self.link = Some(link);
        Ok(())
    }

    fn connect(&mut self, nodes: &[SimNode], open: impl FnOnce(&SimNode) -> Connection) {
        if nodes[self.node].life().is_none() || self.rng.chance(1, 5) {
            self.node = self.rng.below(nodes.len() as u64) as usize;
        }
        let Some(life) = nodes[self.node].life() else { return };
        let mut connection = Box::new(open(&nodes[self.node]));
        // Such a replica has the expiries of fields.
        send(&mut connection, "REPLCONF version 9.1.0");
        match &self.position {
            Some(Position { id, offset }) => {
                send(&mut connection, &format!("PSYNC {id} {}", offset + 1))
            }
            None => send(&mut connection, "PSYNC ? -1"),
        }
        self.link = Some(ReplicaLink { life, connection, in_transit: Vec::new(), stream: None });
    }

    /// Takes the replies of the handshake, which the node has just sent. `None` after a refusal.
    fn take_reply(
        &mut self,
        bytes: &mut Vec<u8>,
        process: &Process,
        coverage: &mut Coverage,
    ) -> Result<Option<CommandStream>, (&'static str, String)> {
        let text = String::from_utf8_lossy(&bytes[..bytes.len().min(100)]).into_owned();
        let line = text.strip_prefix("+OK\r\n").and_then(|it| it.lines().next()).unwrap_or("");
        let mut len = "+OK\r\n".len() + line.len() + "\r\n".len();
        let (id, offset) = match (&line.split(' ').collect::<Vec<_>>()[..], &self.position) {
            (["+CONTINUE", id], Some(former)) => {
                coverage.replicas_resumed += u64::from(former.offset > 0);
                (*id, former.offset)
            }
            // The simulated copy is empty, and stands for the node's state at this moment.
            (["+FULLRESYNC", id, "0"], _) => {
                len += "$0\r\n".len();
                (self.index, self.libraries) = (process.feed.latest(), libraries_of(process));
                (*id, 0)
            }
            ([code, ..], _) if code.starts_with('-') || text.starts_with('-') => return Ok(None),
            _ => return Err((PROMISE, format!("{self:?}: {text:?}"))),
        };
        bytes.drain(..len);
        self.position = Some(Position { id: id.to_owned(), offset });
        Ok(Some(CommandStream::new(offset, 0)))
    }

    /// Receives some of the bytes in transit, applies whole transactions, and acknowledges them.
    fn receive(&mut self, link: &mut ReplicaLink, history: &ChangeHistory) -> Checked {
        let ReplicaLink { connection, in_transit, stream: Some(stream), .. } = link else {
            return Ok(());
        };
        let len_max = [0, 30, 500, usize::MAX][self.rng.below(4) as usize];
        stream.push(in_transit.drain(..in_transit.len().min(len_max)).as_slice());
        while let Some(unit) = stream.next_unit().map_err(|it| (PROMISE, it.to_string()))? {
            self.apply(&unit.commands, history)?;
        }
        if let Some(position) = &mut self.position {
            position.offset = stream.offset();
        }
        if self.rng.chance(1, 3) {
            send(connection, &format!("REPLCONF ACK {}", stream.offset()));
        }
        Ok(())
    }

    /// A transaction must name the keys of the next entry that has changed any.
    fn apply(&mut self, commands: &[Command], history: &ChangeHistory) -> Checked {
        let mut keys = Vec::new();
        for Command { database, words, .. } in commands {
            let named = |at: usize| {
                Database(String::from_utf8_lossy(&words[at]).parse().unwrap_or(u8::MAX))
            };
            if let b"RENAME" | b"MOVE" | b"COPY" = &words[0][..] {
                keys.push((Database(*database as u8), &words[1][..]));
            }
            let key = match (&words[0][..], words.get(1).map(Vec::as_slice)) {
                (b"FUNCTION", Some(b"LOAD")) => {
                    let name = words[2].split(|byte| b"=\n".contains(byte)).nth(1);
                    self.libraries.insert(name.unwrap_or_default().into(), words[2].clone());
                    continue;
                }
                (b"FUNCTION", _) => {
                    self.libraries.remove(&words[2]);
                    continue;
                }
                (b"FLUSHALL", _) => (Database::ZERO, &[][..]),
                (b"SWAPDB", _) => {
                    keys.push((named(1), &[][..]));
                    (named(2), &[][..])
                }
                (b"MOVE", _) => (named(2), &words[1][..]),
                (b"COPY", _) => (named(4), &words[2][..]),
                (b"XGROUP" | b"RENAME", _) => (Database(*database as u8), &words[2][..]),
                (_, key) => (Database(*database as u8), key.unwrap_or_default()),
            };
            keys.push(key);
        }
        if keys.is_empty() {
            return Ok(());
        }
        let next = history.between(self.index, Index::MAX).next().map_or(0, |it| it.index);
        let mut expected: Vec<_> = history.between(self.index, next).flat_map(keys_of).collect();
        keys.dedup();
        expected.dedup();
        if keys != expected {
            return Err((
                PROMISE,
                format!("{self:?}: {commands:?} for entry {next}: {expected:?}"),
            ));
        }
        self.index = next;
        Ok(())
    }

    /// A replica to which its node has nothing more to send has all that the node has.
    fn check_whole(&self, process: &Process, history: &ChangeHistory) -> Checked {
        if let Some(change) = history.between(self.index, process.feed.latest()).next() {
            return Err((PROMISE, format!("{self:?} lacks {change:?}")));
        }
        if self.libraries != libraries_of(process) {
            return Err((PROMISE, format!("{self:?} has other libraries")));
        }
        Ok(())
    }
}

/// The keys that the commands of a change name. An empty one stands for its database.
fn keys_of(change: &Change) -> Vec<(Database, &[u8])> {
    let key = Database::split(&change.key);
    match change.delta.as_deref() {
        None | Some(Delta::Patch(_) | Delta::Expiry) => vec![key],
        Some(Delta::Implied) => Vec::new(),
        Some(Delta::Move(from) | Delta::Copy(from)) => vec![Database::split(from), key],
        Some(Delta::Swap { databases, expired }) => {
            let expired = expired.iter().map(|key| Database::split(key));
            expired.chain(databases.map(|database| (database, &[][..]))).collect()
        }
    }
}

fn libraries_of(process: &Process) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let libraries = process.writer.store().libraries();
    libraries.iter().map(|it| (it.name.clone().into_bytes(), it.code.to_vec())).collect()
}

fn send(connection: &mut Connection, line: &str) {
    let bytes = encoded(line);
    connection.space()[..bytes.len()].copy_from_slice(&bytes);
    connection.filled(bytes.len());
}
