//! The threads of a node that use its disk: one writes the log, another one writes and verifies
//! snapshots and makes spare segments.

use std::io::ErrorKind;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{NodeId, SnapshotMeta};
use nodesync_raft::replica::{Input, Standing, StoredAppend};
use nodesync_raft::wal::{WalError, is_full};
use nodesync_store::{Snapshot, SnapshotError};

use super::handle::Node;
use super::threads::Threads;
use crate::mutant::Mutant;
use crate::oracle::disks::{check_key_files, check_transfer};
use crate::state::ids::id_of;
use crate::state::{ChunkPacket, IncomingSnapshot, SimEvent, SnapshotPause, Storage};
use crate::{LogJob, words};

/// The interval at which the log tries a full disk again.
const FULL_RETRY: Duration = Duration::from_millis(200);

/// The interval at which a spare segment tries a full disk again.
const SPARE_RETRY: Duration = Duration::from_secs(1);

/// The interval between two measurements of the disk.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// The length of a chunk. It is short, so that a snapshot takes several.
const CHUNK_BYTES: u64 = 700;

/// In calm, only this much of a snapshot is sent slowly. At the 7 kB a second of the slowest seeds,
/// a few snapshots with JSON documents would take longer than a recovery may. Short snapshots
/// stay slow: only then does a follower show that it needs one after the other for ever.
const SLOW_BYTES_MAX: u64 = 50 * CHUNK_BYTES;

/// A receiver whose disk stalls takes one chunk in this time.
const STALLED_CHUNK_TIME: Duration = Duration::from_millis(200);

impl Node<'_> {
    /// The log's thread gets a job.
    pub(super) fn persist(&mut self, mut job: LogJob) {
        let number = job.number;
        if self.mutant == Some(Mutant::AckBeforeSync) {
            for envelope in std::mem::take(&mut job.after) {
                self.post(envelope);
            }
        }
        self.threads().load_appended(&job.records);
        self.machine.disk.push(job);
        self.threads().begin_sync();
        if self.mutant == Some(Mutant::PersistedTooEarly) {
            self.step(vec![Input::Persisted(number)]);
        }
    }

    /// A sync ends. The messages that waited for it leave, then the replica learns of it.
    pub fn synced(&mut self) {
        let jobs = match self.machine.disk.end_sync() {
            Ok(jobs) => jobs,
            Err(WalError::Full) => return self.log_is_full(),
            // A failed sync is final: the system may have dropped the unsynced pages.
            Err(error) => return self.exit(&error.to_string()),
        };
        self.oracle.eventual.note_durable(self.machine);
        let last = jobs.last().map_or(0, |job| job.number);
        self.threads().check_reach(last);
        // A durable voter has caught up: its lost directories count no longer.
        let machine = &mut *self.machine;
        match machine.disk.synced.hard.standing {
            Standing::Voter { .. } if !machine.rolled_back && machine.own.is_none() => {
                machine.founded = true;
                machine.ghosts.clear();
            }
            Standing::RolledBack => machine.rolled_back = false,
            _ => {}
        }
        self.note([5, last, 0], || format!("synced job {last}"));
        // Votes and acknowledgements leave only now (§5.2, §5.3): their records are durable.
        for envelope in jobs.into_iter().flat_map(|job| job.after) {
            self.post(envelope);
        }
        let mut inputs = vec![Input::Persisted(last)];
        let Some(storage) = self.machine.storage() else { return };
        if std::mem::take(&mut storage.log_full) {
            inputs.push(Input::DiskFull(false));
        }
        if std::mem::take(&mut storage.new_snapshots) > 0 {
            storage.measure_at = None;
            self.machine.disk.remove_older_snapshots();
        }
        self.threads().want_spare();
        self.threads().begin_sync();
        self.step(inputs);
    }

    /// The log has found no space. It tries again, and tells the replica once.
    fn log_is_full(&mut self) {
        let Some(life) = self.machine.life() else { return };
        self.machine.disk.was_full = true;
        self.scheduler.after(FULL_RETRY, SimEvent::SyncAgain { node: self.position, life });
        let Some(storage) = self.machine.storage() else { return };
        if !std::mem::replace(&mut storage.log_full, true) {
            self.step(vec![Input::DiskFull(true)]);
        }
    }

    /// At a heartbeat: measures the disk, if that is due.
    pub fn measure_space(&mut self) {
        let machine = &mut *self.machine;
        let Some(process) = &mut machine.process else { return };
        // `synced` may have come too early for this. A real node waits for the snapshot's record.
        machine.disk.remove_older_snapshots();
        if process.storage.measure_at.is_some_and(|at| self.scheduler.now() < at) {
            return;
        }
        process.storage.measure_at = Some(self.scheduler.now() + MEASURE_INTERVAL);
        let data_bytes = process.writer.store().stats().memory_with_tombstones();
        machine.disk.snapshots().volume.update(&process.shell.replica().status(), data_bytes);
        match machine.disk.trim_and_measure() {
            Ok(_) if self.mutant == Some(Mutant::NoDiskReserve) => {}
            Ok(space) => {
                machine.disk.was_small |= space.is_some();
                self.step(vec![Input::DiskMeasured(space)]);
            }
            Err(error) => self.exit(&error.to_string()),
        }
    }

    /// A spare segment is made. After there was no space, another attempt begins.
    pub fn make_spare(&mut self) {
        let Some(life) = self.machine.life() else { return };
        let Some(storage) = self.machine.storage() else { return };
        let failed_before = storage.spare_failed;
        let Some(job) = storage.spare.take() else { return self.look_for_spare() };
        let may_wait = !job.is_urgent();
        let made = job.run();
        let Some(storage) = self.machine.storage() else { return };
        match made {
            Ok(()) => {
                storage.spare_failed = false;
                if failed_before {
                    self.step(vec![Input::DiskFull(false)]);
                }
            }
            // The next sync orders another one.
            Err(error) if is_full(&error) && may_wait && !failed_before => {}
            Err(error) if is_full(&error) => {
                storage.spare_failed = true;
                self.scheduler
                    .after(SPARE_RETRY, SimEvent::MakeSpare { node: self.position, life });
                if !failed_before {
                    self.step(vec![Input::DiskFull(true)]);
                }
            }
            Err(error) => self.exit(&error.to_string()),
        }
    }

    /// There was no space for a spare segment. Since then the log may have gained one: a segment
    /// that it needs no longer.
    fn look_for_spare(&mut self) {
        let has_spare = self.machine.disk.has_spare();
        let Some(storage) = self.machine.storage() else { return };
        // The log has space again.
        if has_spare && std::mem::take(&mut storage.spare_failed) {
            self.step(vec![Input::DiskFull(false)]);
        }
        self.threads().want_spare();
    }

    /// The apply thread takes a snapshot of its state.
    pub(super) fn take_snapshot(&mut self, meta: SnapshotMeta) {
        self.threads().prepare_snapshot();
        let Some(process) = &mut self.machine.process else { return };
        let life = process.life;
        let applied = process.writer.applied();
        if process
            .writer
            .store()
            .groups
            .locks
            .open_transactions()
            .iter()
            .any(|open| open.is_prepared)
        {
            self.coverage.groups.count("snapshots with a transaction in doubt");
        }
        let snapshot = process.writer.snapshot_with_changes();
        // The snapshot belongs between two entries, exactly behind the one that the replica has
        // named.
        if applied != meta {
            return self
                .journal
                .fail("a snapshot is of its index", format!("{meta:?} at {applied:?}"));
        }
        let machine = &*self.machine;
        self.journal.check(self.oracle.states.check_snapshot(machine, &snapshot, self.plan));
        let Some(storage) = self.machine.storage() else { return };
        storage.snapshots.push_back(snapshot);
        let at = self.threads().in_snapshot_time();
        self.scheduler.at(at, SimEvent::SnapshotWritten { node: self.position, life });
    }

    /// A snapshot of the node's own state has been written, or could not be.
    pub fn snapshot_written(&mut self) {
        let Some(snapshot) =
            self.machine.storage().and_then(|storage| storage.snapshots.pop_front())
        else {
            return;
        };
        let meta = snapshot.meta();
        let fails = !self.nemesis.is_calm() && self.rng.chance(self.plan.snapshots_failed, 1000);
        let now = self.local();
        let delay = self.plan.settings.snapshot_retry_delay;
        if let Some(Storage { snapshot_pause: pause, .. }) = self.machine.storage() {
            *pause = fails.then(|| SnapshotPause::after(*pause, now, delay));
        }
        if fails {
            self.note([7, meta.index, 1], || format!("fails to write {}", words::meta(&meta)));
            self.pass_stubs(false);
            return self.step(vec![Input::SnapshotFailed]);
        }
        let written = self.machine.disk.write(snapshot);
        self.pass_stubs(written.is_ok());
        match written {
            Ok(bytes) => {
                self.note([7, meta.index, 0], || format!("has snapshot {}", words::meta(&meta)));
                let machine = &*self.machine;
                self.journal.check(check_key_files(machine, meta, self.plan, self.coverage));
                self.threads().save_flushes(meta.index);
                self.tidy_snapshots();
                self.step(vec![Input::SnapshotTaken { meta, bytes }]);
            }
            // It has found no space, or must copy a value that is not healed yet.
            Err(error) if is_full(&error) || error.kind() == ErrorKind::InvalidData => {
                self.step(vec![Input::SnapshotFailed]);
            }
            Err(error) => self.exit(&error.to_string()),
        }
    }

    /// There is a new snapshot: the older ones may go with the next sync.
    fn tidy_snapshots(&mut self) {
        let Some(storage) = self.machine.storage() else { return };
        storage.new_snapshots += 1;
        let waiting = storage.new_snapshots;
        self.oracle.bounds.note_waiting_snapshots(waiting);
    }

    /// A chunk of a snapshot comes to its node. The last one makes the snapshot ready to be
    /// verified.
    pub fn chunk_arrives(&mut self, packet: &ChunkPacket) {
        let ChunkPacket { from, generation, ref chunk, .. } = *packet;
        let peer = id_of(from);
        let machine = &mut *self.machine;
        let Some(process) = &mut machine.process else { return };
        let life = process.life;
        let (current, incoming) = process.storage.incoming.entry(from).or_default();
        if generation < *current {
            return; // It comes from a connection that has been replaced.
        }
        // A new connection begins its snapshot anew.
        if generation > *current {
            *current = generation;
            *incoming = None;
        }
        let taken = IncomingSnapshot::take(incoming, machine.disk.snapshots(), peer, chunk);
        let lacks_space = taken.as_ref().is_err_and(is_full);
        let complete = taken.unwrap_or_else(|_| {
            *incoming = None;
            None
        });
        if let Some(part) = complete {
            process.storage.parts.push_back((from, chunk.meta, part));
            let at = self.threads().in_snapshot_time();
            self.scheduler.at(at, SimEvent::SnapshotVerified { node: self.position, life });
        } else if lacks_space {
            self.step(vec![Input::NoSpaceForSnapshot(chunk.total)]);
        }
    }

    /// A snapshot from a peer has been verified and is durable, or it is damaged.
    pub fn snapshot_verified(&mut self) {
        let Some((from, meta, part)) = self.machine.storage().and_then(|s| s.parts.pop_front())
        else {
            return;
        };
        let from = id_of(from);
        let verified = self.machine.disk.verify(part, meta);
        let text = || {
            let damage = verified.as_ref().err().map(ToString::to_string);
            let outcome = damage.as_deref().unwrap_or("sound");
            format!("snapshot {} from {from}: {outcome}", words::meta(&meta))
        };
        self.note([8, meta.index, u64::from(verified.is_ok())], text);
        match verified {
            Ok(snapshot) => self.accept_snapshot(from, snapshot),
            Err(SnapshotError::Io(error)) if !is_full(&error) => self.exit(&error.to_string()),
            // Damaged, or no space: the leader will send it again.
            Err(_) => {}
        }
    }

    /// Gives the replica a peer's state, which is durable.
    pub(super) fn accept_snapshot(&mut self, from: NodeId, snapshot: Snapshot) {
        self.threads().save_flushes(snapshot.meta().index);
        self.tidy_snapshots();
        self.turn(|process, now| {
            process.shell.snapshot_arrived(now, from, Box::new(snapshot));
        });
    }

    /// Begins to send a snapshot.
    pub(super) fn send_snapshot(&mut self, to: usize, generation: u64, meta: SnapshotMeta) {
        let Some(life) = self.machine.life() else { return };
        let peer = id_of(to);
        let Ok(snapshot) = self.machine.disk.open_to_send(meta, CHUNK_BYTES) else {
            // A newer snapshot has taken its place. The replica will ask for that one.
            return self.step(vec![Input::SnapshotSent { to: peer, sent: false }]);
        };
        self.note([14, to as u64, meta.index], || {
            format!("sends snapshot {} to {peer}", words::meta(&meta))
        });
        if let Some(process) = &mut self.machine.process {
            let term = process.shell.replica().status().term;
            process.storage.outgoing.insert(to, (term, snapshot));
            self.scheduler.at_once(SimEvent::SendChunk {
                from: self.position,
                to,
                life,
                generation,
            });
        }
    }

    /// The thread of a link reads evicted entries and sends them. Now and then the read fails.
    pub(super) fn send_stored(&mut self, append: StoredAppend) {
        let wanted = append.entries;
        let fails = !self.nemesis.is_calm() && self.rng.chance(self.plan.snapshots_failed, 20_000);
        match self.threads().read_stored(wanted) {
            Some(entries) if !fails => {
                let bytes = entries.iter().map(|entry| entry.encoded_len()).sum();
                self.oracle.bounds.note_stored_append(bytes);
                self.post(append.complete(entries));
            }
            _ => self.step(vec![Input::EntriesUnreadable(wanted.last)]),
        }
    }

    /// The thread of a link sends the next chunk of a snapshot, or has sent the last one.
    pub fn send_chunk(&mut self, to: usize, generation: u64) {
        let from = self.position;
        let Some(life) = self.machine.life() else { return };
        let peer = id_of(to);
        let fails = !self.nemesis.is_calm() && self.rng.chance(self.plan.snapshots_failed, 5_000);
        // The connection breaks in the middle of the snapshot.
        if fails {
            self.links().break_link(to);
        }
        let is_connected = self.network.is_connected(from, to, generation);
        let now = self.scheduler.now();
        let is_receiver_stalled = self.peers.with(self.machine)[to].disk_stalled_until > now;
        let Some(process) = &mut self.machine.process else { return };
        let storage = &mut process.storage;
        let Some((term, snapshot)) = storage.outgoing.get_mut(&to) else { return };
        let goes_on =
            is_connected && !self.machine.disk.snapshots().must_end_transfer(snapshot.meta());
        let sent = match (goes_on, snapshot.next(*term)) {
            (true, Ok(Some(chunk))) => {
                let is_slow = !self.nemesis.is_calm() || chunk.offset < SLOW_BYTES_MAX;
                self.journal.check(check_transfer(self.machine, peer, &chunk, self.plan));
                self.links().dispatch_chunk(to, chunk);
                let at = if is_receiver_stalled {
                    now + STALLED_CHUNK_TIME
                } else if is_slow {
                    self.threads().in_snapshot_time()
                } else {
                    now
                };
                return self.scheduler.at(at, SimEvent::SendChunk { from, to, life, generation });
            }
            (true, Ok(None)) => true,
            _ => false,
        };
        storage.outgoing.remove(&to);
        self.note([15, to as u64, u64::from(sent)], || {
            format!("snapshot to {peer}: {}", if sent { "sent" } else { "not sent" })
        });
        self.step(vec![Input::SnapshotSent { to: peer, sent }]);
    }
}

impl Threads<'_> {
    /// Begins to write all jobs that wait, unless a sync is under way.
    fn begin_sync(&mut self) {
        let Some(life) = self.machine.life() else { return };
        if !self.machine.disk.begin_sync() {
            return;
        }
        // The faults of a disk: slow, or stalled until a later time.
        let slow = self.scheduler.now() < self.machine.disk_slow_until;
        let factor = if slow { 50 } else { 1 };
        let micros = self.plan.sync_micros / 2 + self.rng.below(self.plan.sync_micros);
        let from = self.scheduler.now().max(self.machine.disk_stalled_until)
            + self.nemesis.slowness().sync;
        self.scheduler.at(
            from + Duration::from_micros(micros * factor),
            SimEvent::Synced { node: self.position, life },
        );
    }

    /// Orders a spare segment, if the log wants one.
    pub(super) fn want_spare(&mut self) {
        let Some(life) = self.machine.life() else { return };
        let Some(job) = self.machine.disk.spare_wanted() else { return };
        let Some(storage) = self.machine.storage() else { return };
        storage.spare = Some(job);
        let at =
            self.scheduler.now() + Duration::from_micros(self.rng.below(self.plan.snapshot_micros));
        self.scheduler.at(at, SimEvent::MakeSpare { node: self.position, life });
    }

    /// The time at which work on a snapshot that begins now ends.
    fn in_snapshot_time(&mut self) -> Now {
        self.scheduler.now()
            + Duration::from_micros(500 + self.rng.below(self.plan.snapshot_micros))
    }
}
