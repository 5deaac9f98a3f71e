//! The promises of the eventual mode, checked as its writes move through the cluster.
//!
//! The simulator knows every node's memory and disk. So at each crash it knows the acknowledged
//! writes that are lost: those that no other node holds. A loss is allowed only within a write's
//! first second. At the end every other acknowledged write must have won over all older ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::Layout;
use nodesync_base::types::{Database, Entry, Key, NodeId, Outcome, Payload, Version, Write};
use nodesync_commands::{Command, Get};
use nodesync_raft::replica::{Envelope, Message};
use nodesync_service::StampedWrites;
use nodesync_store::Store;
use nodesync_store::slot::slot_number;

use super::evictions::CACHES;
use super::log::LogHistory;
use crate::faults::Fault;
use crate::features::Feature;
use crate::journal::Checked;
use crate::plan::Plan;
use crate::state::ids::position_of;
use crate::state::node::SimNode;
use crate::state::{Membership, RequestState, SimRequest, Workload};

/// An acknowledged write is durable after this time, on each node that holds it.
const SYNCED_WITHIN: Duration = Duration::from_secs(1);

/// The highest version of each key.
pub type Versions = BTreeMap<Key, Version>;

/// Acknowledged eventual writes, and the places that hold them.
///
/// Invariant: a write leaves `acked` only with an excuse that the manual gives. A crash has lost it
/// within its first second, or the floor of the tombstones was allowed to pass it.
#[derive(Debug)]
pub struct EventualWrites {
    /// Acknowledged writes that must not be lost.
    acked: BTreeMap<Key, Vec<Version>>,
    /// The newest writes in each node's memory.
    memory: Vec<Versions>,
    /// For each node: the time at which it took each version.
    taken: Vec<BTreeMap<Version, Now>>,
    /// The newest writes on each node's disk.
    disk: Vec<Versions>,
    /// The newest committed writes.
    committed: Versions,
    /// The key and the value of each version.
    values: BTreeMap<Version, (Key, Option<Vec<u8>>)>,
    /// The process that stamped each version, as the life of its node.
    stampers: BTreeMap<Version, u64>,
    /// The versions that nodes have stamped while they ran on an older copy of their directory.
    stamped_after_rollback: BTreeSet<Version>,
    /// The nodes that have died, or were passed over, while tombstones were short of memory.
    absentees: BTreeSet<usize>,
    /// The latest version that wrote each value.
    writers: BTreeMap<Vec<u8>, Version>,
    /// The newest deletions.
    deletions: Versions,
    /// For each node: the highest version that it has stamped and sent.
    left: Vec<Version>,
    /// The same of the directories that the node has lost.
    lost: Vec<Version>,
    /// The newest writes that any node has applied.
    merged: Versions,
    /// For each connection: the newest writes that were acknowledged on it.
    written_by_connection: BTreeMap<usize, Versions>,
    /// True if tombstones end by their age.
    has_short_horizon: bool,
}

impl EventualWrites {
    /// No promise yet, in a cluster of `size` nodes.
    pub fn new(size: usize, has_short_horizon: bool) -> EventualWrites {
        EventualWrites {
            acked: BTreeMap::new(),
            memory: vec![Versions::new(); size],
            taken: vec![BTreeMap::new(); size],
            disk: vec![Versions::new(); size],
            committed: Versions::new(),
            values: BTreeMap::new(),
            stampers: BTreeMap::new(),
            stamped_after_rollback: BTreeSet::new(),
            absentees: BTreeSet::new(),
            writers: BTreeMap::new(),
            deletions: Versions::new(),
            left: vec![Version::default(); size],
            lost: vec![Version::default(); size],
            merged: Versions::new(),
            written_by_connection: BTreeMap::new(),
            has_short_horizon,
        }
    }

    /// The number of acknowledged writes that must not be lost.
    pub fn acknowledged(&self) -> u64 {
        self.acked.values().map(|writes| writes.len() as u64).sum()
    }

    /// Notes that an entry is committed.
    pub fn commit(&mut self, payload: &Payload) {
        if let Payload::Merge(writes) = payload {
            raise(&mut self.committed, &writes.to_records());
        }
    }

    /// True if this write, or a newer one to its key, is in the log.
    fn is_committed(&self, write: &Write) -> bool {
        version(&self.committed, write.key()) >= write.version()
    }

    /// Notes the value of a stamped write.
    fn note(&mut self, write: &Write) {
        let value = write.value().map(|value| value.to_vec());
        match &value {
            Some(value) => {
                let writer = self.writers.entry(value.clone()).or_default();
                *writer = write.version().max(*writer);
            }
            None => raise(&mut self.deletions, std::slice::from_ref(write)),
        }
        self.values.insert(write.version(), (write.share_key(), value));
    }

    /// The versions of the acknowledged writes that must not be lost.
    pub fn acked(&self) -> &BTreeMap<Key, Vec<Version>> {
        &self.acked
    }

    /// The newest committed writes.
    pub fn committed(&self) -> &Versions {
        &self.committed
    }

    /// The newest writes in a node's memory, and those on its disk.
    pub fn held_by(&self, node: usize) -> [&Versions; 2] {
        [&self.memory[node], &self.disk[node]]
    }

    /// A node takes stamped writes into its memory. They become readable there a little later.
    pub fn check_taken(
        &mut self,
        node: &SimNode,
        taken: &StampedWrites,
        log: &LogHistory,
        now: Now,
    ) -> Checked {
        let Some(life) = node.life() else { return Ok(()) };
        let writes = &taken.writes;
        let stamped_here = taken.by == Some(node.id);
        let own = writes.iter().map(|write| write.version());
        let own = own.filter(|version| log.stamper_of(*version) == Some(node.position())).min();
        let left = self.left[node.position()];
        if stamped_here && own.is_some_and(|version| version <= left) {
            let how = format!("{node}: {own:?} after {left:?}");
            return Err(("a node's versions never fall", how));
        }
        raise(&mut self.memory[node.position()], writes);
        for write in writes.iter() {
            self.taken[node.position()].entry(write.version()).or_insert(now);
            self.note(write);
            if log.stamper_of(write.version()) == Some(node.position()) {
                self.stampers.entry(write.version()).or_insert(life);
                if stamped_here && node.rolled_back {
                    self.stamped_after_rollback.insert(write.version());
                }
            }
        }
        Ok(())
    }

    /// A client learns that its writes are stamped. They are newer than its earlier ones, and from
    /// now on acknowledged.
    pub fn check_acknowledged(
        &mut self,
        node: &SimNode,
        connection: usize,
        writes: &[Write],
        layout: Option<&Layout>,
    ) -> Checked {
        let written = self.written_by_connection.entry(connection).or_default();
        let falls = writes.iter().find(|write| version(written, write.key()) >= write.version());
        if let Some(write) = falls {
            let how = format!("{node}: {write:?} after {:?}", version(written, write.key()));
            return Err(("a session's later write is newer", how));
        }
        // A node on an older copy of its directory cannot know that a slot has left, until it
        // meets a peer.
        let is_promised = |write: &&Write| {
            !node.rolled_back || layout.is_none_or(|it| it.serves(slot_number(write.key())))
        };
        let writes: Vec<Write> = writes.iter().filter(is_promised).cloned().collect();
        raise(written, &writes);
        for write in writes {
            let acked = self.acked.entry(write.share_key()).or_default();
            acked.push(write.version());
        }
        Ok(())
    }

    /// A session reads its own writes, or newer ones.
    pub fn check_read(
        &self,
        node: &SimNode,
        connection: usize,
        key: &Key,
        outcome: &Outcome,
        membership: Option<&Membership>,
    ) -> Checked {
        let Some(written) = self.written_by_connection.get(&connection).map(|it| version(it, key))
        else {
            return Ok(());
        };
        // Each value is written once, so a value tells its version. An absent key tells one only if
        // nothing but eventual sessions deletes it.
        let seen = match outcome {
            Outcome::Value(value) => self.writers.get(&value[..]).copied(),
            // Another group may have deleted it.
            _ if membership.is_some() => None,
            _ if Database::split(key).1.starts_with(b"e") => Some(version(&self.deletions, key)),
            _ => None,
        };
        let is_restored = membership.is_some_and(|it| it.has_seen_restore);
        if !self.tombstones_end_early() && !is_restored && seen.is_some_and(|seen| seen < written) {
            let how = format!("{node}, {key:?}: {outcome:?} of {seen:?} after {written:?}");
            return Err(("a session reads its own writes", how));
        }
        Ok(())
    }

    /// A message leaves a node: notes the highest version of the node's own that it carries.
    pub fn note_sent(&mut self, node: usize, envelope: &Envelope, log: &LogHistory) {
        let versions: Vec<Version> = match &envelope.message {
            Message::Spread(writes) => writes.iter().map(|write| write.version()).collect(),
            Message::Stamped(stamps) => stamps.iter().filter_map(|(_, stamp)| stamp.ok()).collect(),
            _ => return,
        };
        // Writes from before the node lost its directory may come back to it, and leave it again.
        let lost = self.lost[node];
        let own = versions
            .into_iter()
            .filter(|version| log.stamper_of(*version) == Some(node) && *version > lost);
        let newest = own.max().unwrap_or_default();
        let left = &mut self.left[node];
        *left = newest.max(*left);
    }

    /// Notes the eventual writes that a node's disk holds now.
    pub fn note_durable(&mut self, node: &SimNode) {
        let mut durable = Versions::new();
        raise(&mut durable, &node.disk.synced.held);
        self.disk[node.position()] = durable;
    }

    /// A disk drops an eventual write only once it, or a newer one, is in the log.
    pub fn check_dropped(&self, node: &SimNode, writes: &[Write]) -> Checked {
        let lost = writes.iter().find(|write| !self.is_committed(write)).cloned();
        if let Some(lost) = lost {
            let how = format!("{node}: {lost:?}");
            return Err(("a disk forgets only what is in the log", how));
        }
        Ok(())
    }

    /// A node starts: its memory holds the writes of its disk.
    pub fn note_start(&mut self, node: usize) {
        self.memory[node] = self.disk[node].clone();
    }

    /// A node has lost its memory, and if `wiped` its directory as well. Excuses the acknowledged
    /// writes that are lost with it, if they are young enough.
    pub fn check_loss(
        &mut self,
        node: &SimNode,
        wiped: bool,
        plan: &Plan,
        has_leapt: bool,
        now: Now,
    ) -> Checked {
        if plan.has(Feature::Tombstones) {
            self.absentees.insert(node.position());
        }
        let mut lost = std::mem::take(&mut self.memory[node.position()]);
        let taken = std::mem::take(&mut self.taken[node.position()]);
        if wiped {
            // Of each key the newer version: the disk may hold an older one than the memory.
            for (key, version) in std::mem::take(&mut self.disk[node.position()]) {
                let held = lost.entry(key).or_default();
                *held = version.max(*held);
            }
            let left = std::mem::take(&mut self.left[node.position()]);
            self.lost[node.position()] = left.max(self.lost[node.position()]);
        }
        self.note_durable(node);
        // A slow, full or paused node may need more than a second for a sync.
        let unhealthy = [Fault::SlowDisk, Fault::StallDisk, Fault::DiskFull, Fault::Pause];
        let may_be_slow = unhealthy.iter().any(|fault| plan.faults.contains(fault))
            || plan.has(Feature::Slowness);
        let strict = !wiped && !may_be_slow && !has_leapt;
        let mut late = None;
        // An acknowledged write is lost if no memory, no disk and no committed entry has it or a
        // newer one to its key.
        for (key, held) in lost {
            let elsewhere = self.memory.iter().chain(&self.disk);
            let rest = elsewhere.map(|versions| version(versions, &key)).max().unwrap_or_default();
            let rest = rest.max(version(&self.committed, &key));
            let Some(acked) = self.acked.get_mut(&key) else { continue };
            acked.retain(|version| {
                let gone = *version <= held && *version > rest;
                let at = taken.get(version);
                if gone && at.is_some_and(|at| now.since(*at) > SYNCED_WITHIN) {
                    late = Some((key.clone(), *version));
                }
                !gone
            });
        }
        if let Some((key, version)) = late.filter(|_| strict) {
            let how = format!("{node} {key:?}: {version:?}");
            return Err(("only a second of acknowledged writes can be lost", how));
        }
        Ok(())
    }

    /// True if an eventual write may come too late: the seed lets tombstones end before all writes
    /// are certain to have drained.
    pub fn tombstones_end_early(&self) -> bool {
        self.has_short_horizon || !self.absentees.is_empty()
    }

    /// Notes the members that a leader passes over when it purges tombstones.
    pub fn note_absentees(&mut self, absent: &[NodeId]) {
        self.absentees.extend(absent.iter().copied().map(position_of));
    }

    /// Notes the deletions of an applied batch: at a standby, eventual ones go through the log.
    pub fn note_logged_deletions(&mut self, store: &Store, entry: &Entry) {
        let Payload::Batch { proposal, .. } = &entry.payload else { return };
        for command in Command::decode_all(&proposal.commands).map_while(Result::ok) {
            let Command::Del(del) = command else { continue };
            for key in del.keys {
                raise(&mut self.deletions, &[Write::new(store.version(key), key, None)]);
            }
        }
    }

    /// True if an early floor need not wait for a write: its stamper has been absent.
    fn may_be_passed_over(&self, write: &Write, log: &LogHistory) -> bool {
        log.stamper_of(write.version()).is_some_and(|it| self.absentees.contains(&it))
    }

    /// An entry is about to be applied. The store must not refuse a new write as too old: the
    /// floor, the version of all keys without a record, must not have passed it.
    pub fn check_merge(
        &mut self,
        store: &Store,
        entry: &Entry,
        log: &LogHistory,
        plan: &Plan,
    ) -> Checked {
        let Payload::Merge(writes) = &entry.payload else { return Ok(()) };
        let writes = writes.to_records();

        // Such a cluster drops all eventual writes.
        if store.following.is_following() {
            return Ok(());
        }
        for write in writes.iter() {
            let fresh = version(&self.merged, write.key()) < write.version();
            raise(&mut self.merged, std::slice::from_ref(write));
            let current = store.version(write.key());
            // The floor refuses it. Only the first node to apply a write can tell: afterwards the
            // key has a record.
            if fresh
                && write.version() <= current
                && current == store.published.floor_of(Database::of(write.key()))
            {
                if self.has_short_horizon || self.may_be_passed_over(write, log) {
                    self.acked.remove(write.key());
                } else if self.stamped_after_rollback.contains(&write.version()) {
                    // The node had forgotten how far the versions were ahead of its clock.
                    if let Some(acked) = self.acked.get_mut(write.key()) {
                        acked.retain(|version| *version != write.version());
                    }
                } else if plan.evicts() && CACHES.contains(&Database::of(write.key())) {
                    // A cache may drop a write, as it may evict its key.
                } else {
                    let how = format!("{write:?} at {}, floor {current:?}", entry.index);
                    return Err(("no write comes too late", how));
                }
            }
        }
        Ok(())
    }

    /// A client that alone writes a key, through one process, sees its later write win over each
    /// that had its answer before. And a refused write was not done.
    pub fn check_order(&self, nodes: &[SimNode], load: &Workload, log: &LogHistory) -> Checked {
        let Some(process) = nodes[0].process.as_ref().filter(|_| !self.tombstones_end_early())
        else {
            return Ok(());
        };
        let store = process.writer.store();
        let mut broken = None;
        for client in 0..load.clients.len() {
            let key: Key = format!("own{client}").into_bytes().into();
            let Outcome::Value(value) = store.read(&Command::Get(Get { key: &key })) else {
                continue;
            };
            let wrote = |request: &&SimRequest| request.sets(&value);
            // A fresh request is repeated with its value until it is done.
            let done = |request: &&SimRequest| matches!(request.state, RequestState::Done { .. });
            let all = load.requests.iter().filter(wrote);
            let Some(winner) = all.max_by_key(done) else { continue };
            let RequestState::Done { at, .. } = winner.state else {
                if winner.state == RequestState::NotDone {
                    broken = Some(format!("{key:?}: {winner:?} was refused"));
                }
                continue;
            };
            if self.has_a_stamp_of_a_dead_process(&value, nodes, log) {
                continue;
            }
            let later = |request: &&SimRequest| {
                let own = request.client == client && request.is_of_same_process(winner);
                let done =
                    matches!(request.state, RequestState::Done { .. }) && request.invoked > at;
                own && done && self.is_promised(&key, request)
            };
            if let Some(loser) = load.requests.iter().find(later) {
                broken = Some(format!("{key:?}: {winner:?} beats {loser:?}"));
            }
        }
        if let Some(how) = broken {
            return Err(("a client's later write wins", how));
        }
        Ok(())
    }

    /// True if a write was stamped by a process that died before it could answer, and then again by
    /// another one. The first stamp may turn up later. If its clock was ahead, it wins over the
    /// writes made in between, which is allowed.
    fn has_a_stamp_of_a_dead_process(
        &self,
        value: &[u8],
        nodes: &[SimNode],
        log: &LogHistory,
    ) -> bool {
        let stamps = self.values.iter().filter(|(_, (_, v))| v.as_deref() == Some(value));
        let stamps: Vec<Version> = stamps.map(|(version, _)| *version).collect();
        let alive = |version: &Version| {
            let life = log.stamper_of(*version).and_then(|node| nodes[node].life());
            life == self.stampers.get(version).copied()
        };
        stamps.len() > 1 && !stamps.iter().all(alive)
    }

    /// True if the request wrote this key and its write must not be lost.
    fn is_promised(&self, key: &Key, request: &SimRequest) -> bool {
        let Some(acked) = self.acked.get(key) else { return false };
        let values = acked.iter().filter_map(|version| self.values.get(version)?.1.as_ref());
        values.into_iter().any(|value| request.sets(value))
    }

    /// The newest acknowledged write of each key has won.
    pub fn check_newest(&self, node: &SimNode) -> Checked {
        let Some(process) = &node.process else { return Ok(()) };
        let store = process.writer.store();
        let mut broken = None;
        for (key, acked) in &self.acked {
            let Some(&newest) = acked.iter().max() else { continue };
            let current = store.version(key);
            let outcome = store.read(&Command::Get(Get { key }));
            let found = match &outcome {
                Outcome::Value(value) => Some(value.to_vec()),
                _ => None,
            };
            // A key without a record has the version of the floor, which may be another key's.
            let wrong = match self.values.get(&current) {
                Some((written, value)) if written == key => *value != found,
                _ => false,
            };
            // The floor also passes the version of a write that never reached the log.
            let is_logged = version(&self.committed, key) >= newest;
            if current < newest || !is_logged || wrong {
                broken = Some(format!("{key:?}: {outcome:?} of {current:?}, promised {newest:?}"));
            }
        }
        if let Some(how) = broken {
            return Err(("the newest acknowledged write wins", how));
        }
        Ok(())
    }
}

/// Raises the version of each written key to that of its write.
fn raise(versions: &mut Versions, writes: &[Write]) {
    for write in writes {
        let known = versions.entry(write.share_key()).or_default();
        *known = write.version().max(*known);
    }
}

/// The version of a key; zero if it has none.
pub fn version(versions: &Versions, key: &[u8]) -> Version {
    versions.get(key).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_drops_a_write_only_after_a_commit_that_is_as_new() {
        let write = |version| vec![Write::new(Version(version), b"key", None)];
        let node = SimNode { id: crate::state::ids::id_of(0), ..SimNode::default() };
        let mut writes = EventualWrites::new(1, false);
        writes.commit(&Payload::Merge(write(32).into()));
        assert!(writes.check_dropped(&node, &write(32)).is_ok());
        assert!(writes.check_dropped(&node, &write(48)).is_err());
    }
}
