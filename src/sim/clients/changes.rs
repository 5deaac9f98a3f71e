//! Clients follow the changes of keys, by real sessions and the real
//! [`Feed`](nodesync_service::Feed) of each node. Whoever loses its node goes on at another one.
//!
//! Each change must be told once, in the order of the log, and with the same content by every node.
//! A node may have forgotten changes only for want of memory, or because it never had them.

use std::time::Duration;

use nodesync_base::types::{
    Entry, Index, NodeId, Payload, Proposal, RequestId, Stamp, UnixTime, Version,
};
use nodesync_protocol::Session;
use nodesync_service::SessionDriver;
use nodesync_store::testing::replay::{repeat, values};
use nodesync_store::{Change, Writer};

use crate::nemesis::seeding::is_sown;
use crate::node::sessions::{RecordingView, converse, server_info};
use crate::resp::encoded;
use crate::state::SimEvent;
use crate::state::feed_readers::{FeedCall, FeedReader, FeedReply, Told, parse, told};
use crate::world::World;

/// The longest pause between two turns, in microseconds.
const PAUSE_MICROS: u64 = 20_000;

/// Compares objects by their elements. A list that has shrunk is still a tree on one node, and flat
/// on another one that has loaded it from an image.
fn are_same(one: &Change, other: &Change) -> bool {
    let without_value = |change: &Change| Change { value: None, ..change.clone() };
    match (&one.value, &other.value) {
        (Some(a), Some(b)) if a.object().is_some() || b.object().is_some() => {
            a.object() == b.object() && without_value(one) == without_value(other)
        }
        _ => one == other,
    }
}

impl World {
    /// A reader has its turn: it connects, hangs up, calls, or looks for its reply.
    pub fn read_feed(&mut self) {
        let rng = &mut self.feed_readers.rng;
        let pause = Duration::from_micros(1 + rng.below(PAUSE_MICROS));
        let at = rng.below(self.feed_readers.readers.len() as u64) as usize;
        let (leaves, to) = (rng.chance(1, 20), rng.below(self.nodes.len() as u64) as usize);
        self.scheduler.after(pause, SimEvent::ReadFeed);
        let FeedReader { node, life, ref driver, call, .. } = self.feed_readers.readers[at];
        if leaves || driver.is_none() || self.life(node) != Some(life) {
            // A reply on its way is lost.
            return self.connect_reader(at, to);
        }
        if self.nodes[node].paused {
            return;
        }
        let request = if call.is_none() { self.call_changes(at) } else { String::new() };
        self.resume_call(at, &request);
    }

    /// Connects a reader to a node, if a process runs there.
    fn connect_reader(&mut self, at: usize, node: usize) {
        let life = self.life(node);
        let driver = life.map(|_| {
            let session =
                Session::new(at as u64, server_info(self.nodes[node].id, &self.plan.limits));
            Box::new(SessionDriver::new(session, self.plan.request_timeout))
        });
        let position = self.feed_readers.readers[at].position;
        let life = life.unwrap_or_default();
        self.feed_readers.readers[at] = FeedReader { node, life, driver, position, call: None };
    }

    /// The reader's next call.
    fn call_changes(&mut self, at: usize) -> String {
        let rng = &mut self.feed_readers.rng;
        let count = [1, 2, 10, 1000][rng.below(4) as usize];
        let block = [0, 0, 50, 5_000][rng.below(4) as usize];
        let letter = [None, None, None, Some('k'), Some('t')][rng.below(5) as usize];
        let reader = &mut self.feed_readers.readers[at];
        let (since, word) = match reader.position {
            Some((since, _)) => (since, since.to_string()),
            None => {
                let process = self.nodes[reader.node].process.as_ref();
                let applied = process.map_or(0, |process| process.writer.applied().index);
                (applied, "$".to_owned())
            }
        };
        reader.call = Some(FeedCall { since, letter });
        let pattern = letter.map(|letter| format!(" MATCH {letter}*")).unwrap_or_default();
        format!("CHANGES SINCE {word}{pattern} COUNT {count} BLOCK {block}")
    }

    /// Resumes a reader's call, after a new request if there is one.
    fn resume_call(&mut self, at: usize, request: &str) {
        let node = self.feed_readers.readers[at].node;
        let clocks = (self.local(node), self.wall(node));
        let FeedReader { driver, call, .. } = &mut self.feed_readers.readers[at];
        let (Some(driver), Some(process)) = (driver, &self.nodes[node].process) else { return };
        let bytes = if request.is_empty() { Vec::new() } else { encoded(request) };
        driver.space()[..bytes.len()].copy_from_slice(&bytes);
        driver.filled(bytes.len());
        let store = process.writer.store();
        let output = converse(driver, &RecordingView::new(clocks, process, &store));
        let Some(call) = call.take_if(|_| !output.is_empty()) else { return };
        match parse(&output) {
            Some(FeedReply::Page(next, changes)) => self.take_page(at, call, next, &changes),
            Some(FeedReply::Compacted(oldest)) => self.begin_anew(at, call, oldest),
            None => {
                let how = format!("{call:?}: {}", output.escape_ascii());
                self.fail("CHANGES gets the replies that it expects", how);
            }
        }
    }

    /// A reader learns of changes.
    fn take_page(&mut self, at: usize, call: FeedCall, next: Index, changes: &[Told]) {
        let node = self.feed_readers.readers[at].node;
        let expected = self.feed_readers.changes_between(call.since, next);
        let expected: Vec<Told> = expected.filter(|change| call.wants(change)).map(told).collect();
        if next < call.since || next > self.oracle.commits() || changes != expected {
            let how = format!("#{node}, {call:?}: {changes:?} up to {next}, not {expected:?}");
            return self.fail("each change is told once, and in order", how);
        }
        let before = self.feed_readers.readers[at].position.replace((next, node));
        if before.is_some_and(|(_, before)| before != node) {
            self.coverage.told_elsewhere += changes.len() as u64;
        }
    }

    /// The node no longer has the changes that a reader asks for. That is right only if they never
    /// were in its memory, or have no room there.
    fn begin_anew(&mut self, at: usize, call: FeedCall, oldest: Index) {
        let node = self.feed_readers.readers[at].node;
        let Some(process) = &self.nodes[node].process else { return };
        let applied = process.writer.applied().index;
        let changes = self.feed_readers.changes_between(call.since, applied);
        let bytes: usize = changes.map(Change::bytes).sum();
        let has_gone = call.since < process.snapshot || bytes > self.plan.feed_bytes_max;
        if !has_gone || oldest <= call.since || oldest > applied {
            let how = format!("#{node}, {call:?}: only from {oldest} on, at {applied}");
            return self.fail("changes are kept while there is memory", how);
        }
        self.coverage.compacted += 1;
        let goes_on = self.feed_readers.rng.chance(1, 2);
        self.feed_readers.readers[at].position = goes_on.then_some((oldest, node));
    }

    /// A node has applied an entry. Its changes must equal those of every other node.
    pub fn compare_changes(&mut self, node: usize, index: Index) {
        let is_sound = self.nodes[node].is_sound();
        let Some(process) = &mut self.nodes[node].process else { return };
        // A copy of a damaged collection cannot be told, so this node's feed begins anew.
        if !is_sound && process.writer.changes_are_bare() {
            process.snapshot = index;
            return;
        }
        let changes = process.writer.changes();
        let first = self.feed_readers.changes.entry(index).or_insert_with(|| changes.to_vec());
        if first.len() != changes.len() || !first.iter().zip(changes).all(|(a, b)| are_same(a, b)) {
            let how = format!("#{node}, entry {index}: {changes:?}, not {first:?}");
            return self.fail("all nodes note the same changes", how);
        }
        // The form that takes the most memory decides when a node may forget a change.
        for (kept, change) in first.iter_mut().zip(changes) {
            if change.bytes() > kept.bytes() {
                kept.clone_from(change);
            }
        }
    }

    /// True if every reader knows all changes.
    pub fn all_changes_are_told(&self) -> bool {
        self.feed_readers.readers.iter().all(|reader| {
            let known = reader.position.map(|(known, _)| known);
            let mut unknown = known.map(|it| self.feed_readers.changes_between(it, Index::MAX));
            unknown.as_mut().is_some_and(|changes| changes.next().is_none())
        })
    }

    /// All changes since the beginning add up to the state.
    pub fn check_changes(&mut self) {
        let Some(process) = &self.nodes[0].process else { return };
        let (copy, mut held) = (self.repeated(), values(&process.writer));
        // What the cluster was founded from is in no change.
        held.retain(|key, _| !is_sown(key));
        let copy = copy.map(|copy| values(&copy)).unwrap_or_default();
        if copy != held {
            let differs = |key: &&Vec<u8>| copy.get(*key) != held.get(*key);
            let key = copy.keys().chain(held.keys()).find(differs);
            let how = key.map(|key| (key.escape_ascii(), copy.get(key), held.get(key)));
            self.fail("all changes add up to the state", format!("{how:?}"));
        }
    }

    /// A store in which all changes are repeated. `None` if they cannot be.
    fn repeated(&self) -> Option<Writer> {
        let mut commands = Vec::new();
        for change in self.feed_readers.changes_between(0, Index::MAX) {
            repeat(change, &mut |command| command.encode(&mut commands)).ok()?;
        }
        let id = RequestId { node: NodeId(0), boot: 1, seq: 1 };
        let proposal = Proposal { id, floor: 1, commands: commands.into() };
        let stamp = Stamp::new(Version(1), UnixTime(0));
        let payload = Payload::Batch { stamp, proposal };
        let mut copy = Writer::new();
        copy.apply(&Entry { index: 1, term: 1, payload }, false).ok().map(|_| copy)
    }
}
