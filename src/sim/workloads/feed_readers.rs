//! Clients follow the changes of keys, by real connections and the real
//! [`Feed`](nodesync_service::Feed) of each node. Whoever loses its node goes on at another one.
//!
//! Each change must be told once, in the order of the log, and with the same content by every node.
//! A node may have forgotten changes only for want of memory, or because it never had them.

use std::fmt;
use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_base::types::Index;
use nodesync_service::Connection;
use nodesync_store::Change;

use crate::journal::Checked;
use crate::oracle::Oracle;
use crate::oracle::changes::ChangeHistory;
use crate::plan::Plan;
use crate::report::Coverage;
use crate::resp::encoded;
use crate::state::feed_readers::{FeedCall, FeedReply, Told, parse, told};
use crate::state::node::SimNode;

/// The longest pause between two turns, in microseconds.
const PAUSE_MICROS: u64 = 20_000;

/// The number of readers. Their connections come and go.
const READERS: usize = 4;

/// All readers of a run. They have random numbers of their own.
///
/// Invariant: a reader keeps its position when it loses its connection, and moves it only by a
/// reply that the history confirms.
#[derive(Debug)]
pub struct FeedReaders {
    rng: Rng,
    readers: Vec<FeedReader>,
}

/// A client that calls CHANGES again and again.
#[derive(Default)]
struct FeedReader {
    /// The node and the process that it is connected to.
    node: usize,
    life: u64,
    /// `None` while it has no connection.
    connection: Option<Box<Connection>>,
    /// The index to go on from, and the node that has returned it. `None`: begin at the present
    /// one.
    position: Option<(Index, usize)>,
    /// The call that has no reply yet.
    call: Option<FeedCall>,
}

impl fmt::Debug for FeedReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "reader at #{}, {:?}: {:?}", self.node, self.position, self.call)
    }
}

/// The reply that a reader has got to its call.
pub struct FeedAnswer {
    at: usize,
    call: FeedCall,
    output: Vec<u8>,
}

impl FeedReaders {
    /// Readers without connections.
    pub fn new(seed: u64) -> FeedReaders {
        let readers = (0..READERS).map(|_| FeedReader::default()).collect();
        FeedReaders { rng: Rng::new(seed), readers }
    }

    /// Draws the time until the next turn.
    pub fn draw_pause(&mut self) -> Duration {
        Duration::from_micros(1 + self.rng.below(PAUSE_MICROS))
    }

    /// A reader connects, hangs up, calls, or looks for its reply. `open` makes a connection with
    /// an id at a node, and `serve` runs a connection until it has to wait.
    pub fn turn(
        &mut self,
        nodes: &[SimNode],
        open: impl FnOnce(u64, &SimNode) -> Connection,
        serve: impl FnOnce(&SimNode, &mut Connection) -> Option<Vec<u8>>,
    ) -> Option<FeedAnswer> {
        let at = self.rng.below(self.readers.len() as u64) as usize;
        let leaves = self.rng.chance(1, 20);
        let to = self.rng.below(nodes.len() as u64) as usize;
        let FeedReader { node, life, ref connection, position, call } = self.readers[at];
        if leaves || connection.is_none() || nodes[node].life() != Some(life) {
            // A reply on its way is lost.
            let life = nodes[to].life();
            let connection = life.map(|_| Box::new(open(at as u64, &nodes[to])));
            let life = life.unwrap_or_default();
            self.readers[at] = FeedReader { node: to, life, connection, position, call: None };
            return None;
        }
        if nodes[node].paused {
            return None;
        }
        let bytes = if call.is_none() { encoded(&self.draw_call(at, nodes)) } else { Vec::new() };
        let reader = &mut self.readers[at];
        let connection = reader.connection.as_mut()?;
        connection.space()[..bytes.len()].copy_from_slice(&bytes);
        connection.filled(bytes.len());
        let output = serve(&nodes[node], connection)?;
        // Without output the call is still blocked.
        let call = reader.call.take_if(|_| !output.is_empty())?;
        Some(FeedAnswer { at, call, output })
    }

    /// The reader's next call.
    fn draw_call(&mut self, at: usize, nodes: &[SimNode]) -> String {
        let rng = &mut self.rng;
        let count = [1, 2, 10, 1000][rng.below(4) as usize];
        let block = [0, 0, 50, 5_000][rng.below(4) as usize];
        let letter = [None, None, None, Some('k'), Some('t')][rng.below(5) as usize];
        let reader = &mut self.readers[at];
        let (since, word) = match reader.position {
            Some((since, _)) => (since, since.to_string()),
            None => {
                let process = nodes[reader.node].process.as_ref();
                let applied = process.map_or(0, |process| process.writer.applied().index);
                (applied, "$".to_owned())
            }
        };
        reader.call = Some(FeedCall { since, letter });
        let pattern = letter.map(|letter| format!(" MATCH {letter}*")).unwrap_or_default();
        format!("CHANGES SINCE {word}{pattern} COUNT {count} BLOCK {block}")
    }

    /// Compares a reply with the history, and moves its reader on.
    pub fn judge(
        &mut self,
        answer: FeedAnswer,
        nodes: &[SimNode],
        oracle: &Oracle,
        plan: &Plan,
        coverage: &mut Coverage,
    ) -> Checked {
        let FeedAnswer { at, call, output } = answer;
        match parse(&output) {
            Some(FeedReply::Page(next, changes)) => {
                self.take_page(at, call, next, &changes, oracle, coverage)
            }
            Some(FeedReply::Compacted(oldest)) => {
                coverage.compacted += 1;
                self.begin_anew(at, call, oldest, nodes, oracle, plan)
            }
            None => {
                let how = format!("{call:?}: {}", output.escape_ascii());
                Err(("CHANGES gets the replies that it expects", how))
            }
        }
    }

    /// A reader learns of changes.
    fn take_page(
        &mut self,
        at: usize,
        call: FeedCall,
        next: Index,
        changes: &[Told],
        oracle: &Oracle,
        coverage: &mut Coverage,
    ) -> Checked {
        let node = self.readers[at].node;
        let expected = oracle.changes.between(call.since, next);
        let expected: Vec<Told> = expected.filter(|change| call.wants(change)).map(told).collect();
        if next < call.since || next > oracle.commits() || changes != expected {
            let how = format!("#{node}, {call:?}: {changes:?} up to {next}, not {expected:?}");
            return Err(("each change is told once, and in order", how));
        }
        let before = self.readers[at].position.replace((next, node));
        if before.is_some_and(|(_, before)| before != node) {
            coverage.told_elsewhere += changes.len() as u64;
        }
        Ok(())
    }

    /// The node no longer has the changes that a reader asks for. That is right only if they never
    /// were in its memory, or do not fit there.
    fn begin_anew(
        &mut self,
        at: usize,
        call: FeedCall,
        oldest: Index,
        nodes: &[SimNode],
        oracle: &Oracle,
        plan: &Plan,
    ) -> Checked {
        let node = self.readers[at].node;
        let Some(process) = &nodes[node].process else { return Ok(()) };
        let applied = process.writer.applied().index;
        let changes = oracle.changes.between(call.since, applied);
        let bytes = changes.map(Change::bytes).sum::<usize>() + process.feed_library_bytes;
        // Only for an entry that shrinks there may the backlog of replicas take half of the feed.
        let mut changes = oracle.changes.between(call.since, applied);
        let shrinks = changes.any(|change| change.short_bytes() < change.bytes());
        let bytes_max = if shrinks { plan.feed_bytes_max / 2 } else { plan.feed_bytes_max };
        let has_gone = call.since < process.snapshot || bytes > bytes_max;
        if !has_gone || oldest <= call.since || oldest > applied {
            let how = format!("#{node}, {call:?}: only from {oldest} on, at {applied}");
            return Err(("changes are kept while there is memory", how));
        }
        let goes_on = self.rng.chance(1, 2);
        self.readers[at].position = goes_on.then_some((oldest, node));
        Ok(())
    }

    /// True if every reader knows all changes.
    pub fn know_all(&self, history: &ChangeHistory) -> bool {
        self.readers.iter().all(|reader| {
            let known = reader.position.map(|(known, _)| known);
            let mut unknown = known.map(|it| history.between(it, Index::MAX));
            unknown.as_mut().is_some_and(|changes| changes.next().is_none())
        })
    }
}
