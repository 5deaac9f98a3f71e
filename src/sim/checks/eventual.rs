//! The promises of the eventual mode, checked as its writes move through the cluster.
//!
//! The simulator knows every node's memory and disk. So at each crash it knows the acknowledged
//! writes that are lost: those that no other node holds. A loss is allowed only within a write's
//! first second. At the end every other acknowledged write must have won over all older ones.

use std::time::Duration;

use nodesync_base::types::{Database, Entry, Index, Key, Outcome, Payload, Term, Version, Write};
use nodesync_commands::{Command, Get};
use nodesync_raft::replica::{Envelope, Event, Message, WalRecord};
use nodesync_service::Taken;
use nodesync_store::slot::slot_number;

use crate::clients::cache::CACHES;
use crate::faults::Fault;
use crate::features::Feature;
use crate::state::ids::position_of;
use crate::state::{RequestState, SimConnection, SimRequest, Versions, raise, version};
use crate::world::World;

/// An acknowledged write is durable after this time, on each node that holds it.
const SYNCED_WITHIN: Duration = Duration::from_secs(1);

impl World {
    /// A session reads its own writes, or newer ones.
    pub fn check_read(&mut self, connection: usize, key: &Key, outcome: &Outcome) {
        let connection = &self.connections[connection];
        let (node, written) = (connection.node, version(&connection.written, key));
        // Each value is written once, so a value tells its version. An absent key tells one only if
        // nothing but eventual sessions deletes it.
        let seen = match outcome {
            Outcome::Value(value) => self.promises.writers.get(&value[..]).copied(),
            // Another group may have deleted it.
            _ if self.membership.is_some() => None,
            _ if Database::split(key).1.starts_with(b"e") => {
                Some(version(&self.promises.deletions, key))
            }
            _ => None,
        };
        let is_restored = self.membership.as_ref().is_some_and(|it| it.has_seen_restore);
        if !self.tombstones_end_early() && !is_restored && seen.is_some_and(|seen| seen < written) {
            let how = format!("#{node}, {key:?}: {outcome:?} of {seen:?} after {written:?}");
            self.fail("a session reads its own writes", how);
        }
    }

    /// Notes that a started node waits no more while it has no leader, or a deposed one. The first
    /// message of a newer leader need not tell it how far the log goes.
    pub fn note_untold(&mut self, node: usize, term: Term) {
        let Some(process) = self.nodes[node].process.as_mut().filter(|it| !it.serves) else {
            return;
        };
        let (replica, before) = (process.shell.replica(), process.committed_before as usize);
        let is_deposed = self.oracle.committed[..before].last().is_some_and(|it| term < it.since);
        process.is_untold = replica.awaited() <= process.writer.applied().index
            && (process.is_untold || replica.leader().is_none() || is_deposed);
    }

    /// A node answers from its own state. After a start that state must hold what the cluster had
    /// then, unless no leader could tell the node.
    pub fn check_start(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        let (applied, is_first) = (process.writer.applied().index, !process.serves);
        process.serves = true;
        let has_leader = process.shell.replica().leader().is_some();
        if is_first && has_leader && !process.is_untold && applied < process.committed_before {
            let how = format!("#{node} has applied {applied} of {}", process.committed_before);
            self.fail("a started node shows no old state", how);
        }
    }

    /// A node takes stamped writes into its memory. They become readable there a little later.
    pub fn note_taken(&mut self, node: usize, taken: &Taken) {
        let Some(life) = self.life(node) else { return };
        let writes = &taken.writes;
        let stamped_here = taken.by == Some(self.nodes[node].id);
        let own = writes.iter().map(|write| write.version());
        let own = own.filter(|version| self.stamper_of(*version) == Some(node)).min();
        let left = self.promises.left[node];
        if stamped_here && own.is_some_and(|version| version <= left) {
            let how = format!("#{node}: {own:?} after {left:?}");
            self.fail("a node's versions never fall", how);
        }
        raise(&mut self.promises.memory[node], writes);
        for write in writes.iter() {
            self.promises.taken[node].entry(write.version()).or_insert(self.scheduler.now());
            self.promises.note(write);
            if self.stamper_of(write.version()) == Some(node) {
                self.promises.stampers.entry(write.version()).or_insert(life);
                if stamped_here && self.nodes[node].rolled_back {
                    self.promises.stamped_after_rollback.insert(write.version());
                }
            }
        }
        self.note_stamped(node, taken);
    }

    /// A client learns that its writes are stamped. They are newer than its earlier ones, and from
    /// now on acknowledged.
    pub fn check_stamped(&mut self, number: usize, writes: &[Write]) {
        let SimConnection { node, written, .. } = &self.connections[number];
        let falls = writes.iter().find(|write| version(written, write.key()) >= write.version());
        if let Some(write) = falls {
            let how = format!("#{node}: {write:?} after {:?}", version(written, write.key()));
            return self.fail("a session's later write is newer", how);
        }
        let is_promised = |write: &&Write| !self.takes_slot_for_own(*node, write);
        let writes: Vec<Write> = writes.iter().filter(is_promised).cloned().collect();
        raise(&mut self.connections[number].written, &writes);
        for write in writes {
            let acked = self.promises.acked.entry(write.share_key()).or_default();
            acked.push(write.version());
        }
    }

    /// True if the slot of a write has left, and the node cannot know: it runs on an older copy of
    /// its directory, and has met no peer yet.
    fn takes_slot_for_own(&self, node: usize, write: &Write) -> bool {
        let layout = self.membership.as_ref().and_then(|it| it.layout.as_ref());
        self.nodes[node].rolled_back
            && layout.is_some_and(|it| !it.serves(slot_number(write.key())))
    }

    /// A message leaves a node: notes the highest version of the node's own that it carries.
    pub fn check_versions(&mut self, node: usize, envelope: &Envelope) {
        let versions: Vec<Version> = match &envelope.message {
            Message::Spread(writes) => writes.iter().map(|write| write.version()).collect(),
            Message::Stamped(stamps) => stamps.iter().filter_map(|(_, stamp)| stamp.ok()).collect(),
            _ => return,
        };
        // Writes from before the node lost its directory may come back to it, and leave it again.
        let lost = self.promises.lost[node];
        let own = versions
            .into_iter()
            .filter(|version| self.stamper_of(*version) == Some(node) && *version > lost);
        let newest = own.max().unwrap_or_default();
        let left = &mut self.promises.left[node];
        *left = newest.max(*left);
    }

    /// Notes the eventual writes that a node's disk holds now.
    pub fn note_durable(&mut self, node: usize) {
        let mut durable = Versions::new();
        raise(&mut durable, &self.nodes[node].disk.synced.held);
        self.promises.disk[node] = durable;
    }

    /// The eventual writes on a node's disk that these records drop.
    pub fn dropped_writes(&self, node: usize, records: &[WalRecord]) -> Vec<Write> {
        let last = records.iter().rev().find_map(|record| match record {
            WalRecord::Held(writes) => Some(writes),
            _ => None,
        });
        let (Some(writes), Some(process)) = (last, &self.nodes[node].process) else {
            return Vec::new();
        };
        let kept = |old: &&Write| {
            let newer = |new: &Write| new.key() == old.key() && new.version() >= old.version();
            writes.iter().any(newer)
        };
        process.log_model.held.iter().filter(|old| !kept(old)).cloned().collect()
    }

    /// A disk drops an eventual write only once it, or a newer one, is in the log.
    pub fn check_dropped(&mut self, node: usize, writes: &[Write]) {
        let lost = writes.iter().find(|write| !self.promises.is_committed(write)).cloned();
        if let Some(lost) = lost {
            let how = format!("#{node}: {lost:?}");
            self.fail("a disk forgets only what is in the log", how);
        }
    }

    /// A node starts: its memory holds the writes of its disk.
    pub fn note_start(&mut self, node: usize) {
        self.promises.memory[node] = self.promises.disk[node].clone();
    }

    /// A node has lost its memory, and if `wiped` its directory as well. Excuses the acknowledged
    /// writes that are lost with it, if they are young enough.
    pub fn note_loss(&mut self, node: usize, wiped: bool) {
        if self.plan.has(Feature::Tombstones) {
            self.promises.absentees.insert(node);
        }
        let mut lost = std::mem::take(&mut self.promises.memory[node]);
        let taken = std::mem::take(&mut self.promises.taken[node]);
        if wiped {
            // Of each key the newer version: the disk may hold an older one than the memory.
            for (key, version) in std::mem::take(&mut self.promises.disk[node]) {
                let held = lost.entry(key).or_default();
                *held = version.max(*held);
            }
            let left = std::mem::take(&mut self.promises.left[node]);
            self.promises.lost[node] = left.max(self.promises.lost[node]);
        }
        self.note_durable(node);
        // A slow, full or paused node may need more than a second for a sync.
        let unhealthy = [Fault::SlowDisk, Fault::StallDisk, Fault::DiskFull, Fault::Pause];
        let may_be_slow = unhealthy.iter().any(|fault| self.plan.faults.contains(fault))
            || self.plan.has(Feature::Slowness);
        let strict = !wiped && !may_be_slow && !self.nemesis.has_leapt();
        let now = self.scheduler.now();
        let mut late = None;
        // An acknowledged write is lost if no memory, no disk and no committed entry has it or a
        // newer one to its key.
        for (key, held) in lost {
            let promises = &mut self.promises;
            let elsewhere = promises.memory.iter().chain(&promises.disk);
            let rest = elsewhere.map(|versions| version(versions, &key)).max().unwrap_or_default();
            let rest = rest.max(version(&promises.committed, &key));
            let Some(acked) = promises.acked.get_mut(&key) else { continue };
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
            let how = format!("#{node} {key:?}: {version:?}");
            self.fail("only a second of acknowledged writes can be lost", how);
        }
    }

    /// True if an eventual write may come too late: the seed lets tombstones end before all writes
    /// are certain to have drained.
    pub fn tombstones_end_early(&self) -> bool {
        self.has_short_horizon() || !self.promises.absentees.is_empty()
    }

    /// True if the seed lets tombstones end by their age.
    pub fn has_short_horizon(&self) -> bool {
        self.plan.settings.tombstone_horizon < Duration::from_secs(60)
    }

    /// Notes the members that a leader passes over when it purges tombstones.
    pub fn note_absentees(&mut self, event: &Event) {
        let Event::TombstonesPurged { absent } = event else { return };
        if self.plan.has(Feature::Tombstones) {
            self.coverage.exercise(Feature::Tombstones);
        }
        let absent: Vec<usize> = absent.iter().map(|id| position_of(*id)).collect();
        self.promises.absentees.extend(absent);
    }

    /// True if an early floor need not wait for a write: its stamper has been absent.
    fn may_be_passed_over(&self, write: &Write) -> bool {
        self.stamper_of(write.version()).is_some_and(|it| self.promises.absentees.contains(&it))
    }

    /// An entry is about to be applied. The store must not refuse a new write as too old: the
    /// floor, the version of all keys without a record, must not have passed it.
    pub fn check_merge(&mut self, node: usize, entry: &Entry) {
        let Payload::Merge(writes) = &entry.payload else { return };
        let Some(process) = &self.nodes[node].process else { return };
        let store = process.writer.store();
        // Such a cluster drops all eventual writes.
        if store.is_following() {
            return;
        }
        for write in writes.iter() {
            let fresh = version(&self.promises.merged, write.key()) < write.version();
            raise(&mut self.promises.merged, std::slice::from_ref(write));
            let current = store.version(write.key());
            // The floor refuses it. Only the first node to apply a write can tell: afterwards the
            // key has a record.
            if fresh
                && write.version() <= current
                && current == store.floor_of(Database::of(write.key()))
            {
                if self.has_short_horizon() || self.may_be_passed_over(write) {
                    self.promises.acked.remove(write.key());
                } else if self.promises.stamped_after_rollback.contains(&write.version()) {
                    // The node had forgotten how far the versions were ahead of its clock.
                    if let Some(acked) = self.promises.acked.get_mut(write.key()) {
                        acked.retain(|version| *version != write.version());
                    }
                } else if self.plan.has(Feature::Eviction)
                    && CACHES.contains(&Database::of(write.key()))
                {
                    // A cache may drop a write, as it may evict its key.
                } else {
                    let how = format!("{write:?} at {}, floor {current:?}", entry.index);
                    self.fail("no write comes too late", how);
                    return;
                }
            }
        }
    }

    /// The digest of a state at a checkpoint is the same on every node.
    pub fn check_checkpoint(&mut self, node: usize, index: Index, digest: u64) {
        if *self.promises.digests.entry(index).or_insert(digest) != digest {
            self.fail("equal logs have equal digests", format!("#{node} at {index}"));
        }
    }

    /// True if every eventual write is in the log.
    pub fn all_drained(&self) -> bool {
        self.nodes.iter().filter_map(|node| node.process.as_ref()).all(|process| {
            let backlog = process.shell.replica().status().backlog;
            backlog.0 == 0 && process.writer.store().overlaid() == 0
        })
    }

    /// A client that alone writes a key, through one process, sees its later write win over each
    /// that had its answer before. And a refused write was not done.
    pub fn check_order(&mut self) {
        let Some(process) = self.nodes[0].process.as_ref().filter(|_| !self.tombstones_end_early())
        else {
            return;
        };
        let store = process.writer.store();
        let mut broken = None;
        for client in 0..self.load.clients.len() {
            let key: Key = format!("own{client}").into_bytes().into();
            let Outcome::Value(value) = store.read(&Command::Get(Get { key: &key })) else {
                continue;
            };
            let wrote = |request: &&SimRequest| request.sets(&value);
            // A fresh request is repeated with its value until it is done.
            let done = |request: &&SimRequest| matches!(request.state, RequestState::Done { .. });
            let all = self.load.requests.iter().filter(wrote);
            let Some(winner) = all.max_by_key(done) else { continue };
            let RequestState::Done { at, .. } = winner.state else {
                if winner.state == RequestState::NotDone {
                    broken = Some(format!("{key:?}: {winner:?} was refused"));
                }
                continue;
            };
            if self.has_a_stamp_of_a_dead_process(&value) {
                continue;
            }
            let later = |request: &&SimRequest| {
                let own = request.client == client && request.is_of_same_process(winner);
                let done =
                    matches!(request.state, RequestState::Done { .. }) && request.invoked > at;
                own && done && self.is_promised(&key, request)
            };
            if let Some(loser) = self.load.requests.iter().find(later) {
                broken = Some(format!("{key:?}: {winner:?} beats {loser:?}"));
            }
        }
        if let Some(how) = broken {
            self.fail("a client's later write wins", how);
        }
    }

    /// The node whose mark this version has.
    fn stamper_of(&self, version: Version) -> Option<usize> {
        let owner = self.oracle.origins.get(&version.origin()).map(|(id, _)| *id);
        let founder = || self.oracle.members.of_origin(version.origin());
        owner.or_else(founder).map(|id| position_of(id))
    }

    /// True if a write was stamped by a process that died before it could answer, and then again by
    /// another one. The first stamp may turn up later. If its clock was ahead, it wins over the
    /// writes made in between, which is allowed.
    fn has_a_stamp_of_a_dead_process(&self, value: &[u8]) -> bool {
        let stamps = self.promises.values.iter().filter(|(_, (_, v))| v.as_deref() == Some(value));
        let stamps: Vec<Version> = stamps.map(|(version, _)| *version).collect();
        let alive = |version: &Version| {
            let life = self.stamper_of(*version).and_then(|node| self.life(node));
            life == self.promises.stampers.get(version).copied()
        };
        stamps.len() > 1 && !stamps.iter().all(alive)
    }

    /// True if the request wrote this key and its write must not be lost.
    fn is_promised(&self, key: &Key, request: &SimRequest) -> bool {
        let Some(acked) = self.promises.acked.get(key) else { return false };
        let values =
            acked.iter().filter_map(|version| self.promises.values.get(version)?.1.as_ref());
        values.into_iter().any(|value| request.sets(value))
    }

    /// The newest acknowledged write of each key has won.
    pub fn check_newest(&mut self) {
        let Some(process) = &self.nodes[0].process else { return };
        let store = process.writer.store();
        let mut broken = None;
        for (key, acked) in &self.promises.acked {
            let Some(&newest) = acked.iter().max() else { continue };
            let current = store.version(key);
            let outcome = store.read(&Command::Get(Get { key }));
            let found = match &outcome {
                Outcome::Value(value) => Some(value.to_vec()),
                _ => None,
            };
            // A key without a record has the version of the floor, which may be another key's.
            let wrong = match self.promises.values.get(&current) {
                Some((written, value)) if written == key => *value != found,
                _ => false,
            };
            // The floor also passes the version of a write that never reached the log.
            let is_logged = version(&self.promises.committed, key) >= newest;
            if current < newest || !is_logged || wrong {
                broken = Some(format!("{key:?}: {outcome:?} of {current:?}, promised {newest:?}"));
            }
        }
        if let Some(how) = broken {
            self.fail("the newest acknowledged write wins", how);
        }
    }
}
