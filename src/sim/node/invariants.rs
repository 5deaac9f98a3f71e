//! Shows the [oracle](crate::oracle) what the replicas do, and records its findings.

use nodesync_base::types::{Entry, Index, Key, Outcome, Write};
use nodesync_raft::replica::{JobNo, LogRead, StoredEntries, WalRecord};
use nodesync_service::{ApplyWork, ReplyTo};

use super::handle::Node;
use super::threads::Threads;
use crate::features::Feature;
use crate::oracle::Oracle;
use crate::oracle::disks::check_majority;
use crate::oracle::roles::check_role;

/// The retained log is checked after this many first jobs of a process, and then at this interval.
const CHECKED_JOBS: JobNo = 16;

impl Node<'_> {
    /// Checks a replica after each of its steps.
    pub(super) fn check_step(&mut self) {
        let machine = &*self.machine;
        let Some(process) = &machine.process else { return };
        let now = self.scheduler.now();
        let Oracle { elections, log, replicas, states, bounds, documents, .. } = &mut *self.oracle;
        let replica = &mut replicas[self.position];
        self.journal.check(replica.check_step(machine));
        bounds.note_step(machine, now);
        let is_calm = self.nemesis.is_calm();
        let disk_max = bounds.disk_max(machine, self.plan, states.snapshot_bytes(), is_calm);
        self.journal.check(bounds.check(machine, self.plan, disk_max));
        if self.plan.changes_roles() {
            self.journal.check(check_role(machine, log.members(), self.coverage));
        }
        let Some(leader) = replica.end_step(process, log) else { return };
        if self.plan.has_searchers() {
            documents.note_founding_state(machine, log.founding_index(), now);
        }
        self.journal.check(elections.check_leader(machine.id, replica.term()));
        if leader.has_begun {
            self.journal.check(log.check_new_leader(machine.id, replica.term(), replica.log()));
            self.threads().after_leading();
        }
        if leader.has_first_commits {
            self.threads().after_leading();
        }
    }

    /// Checks the records of a job for the log. Returns the eventual writes that they drop.
    pub(super) fn check_records(&mut self, records: &[WalRecord]) -> Vec<Write> {
        let node = self.position;
        if self.machine.life().is_none() {
            return Vec::new();
        }
        self.oracle.bounds.note_records(records);
        let replica = &mut self.oracle.replicas[node];
        let dropped = replica.dropped_writes(records);
        if let Err((invariant, how)) = replica.check_records(records, &mut self.oracle.log) {
            self.journal.fail(invariant, format!("#{node}: {how}"));
        }
        dropped
    }

    /// The apply thread gets only committed entries. They are the same on every node and for ever,
    /// and durable on a majority when the first node learns of their commit.
    pub(super) fn check_apply(&mut self, work: &ApplyWork) {
        let node = self.position;
        match work {
            ApplyWork::Entries(entries) => {
                entries.iter().for_each(|entry| self.check_committed(entry));
            }
            ApplyWork::Stored(wanted) => {
                let entries = self.threads().read_stored(*wanted).unwrap_or_default();
                entries.iter().for_each(|entry| self.check_committed(entry));
            }
            ApplyWork::Restore(snapshot) => {
                let meta = snapshot.meta();
                self.journal.check(self.oracle.log.check_restored(node, meta));
                self.oracle.states.count_restore();
                self.oracle.replicas[node].note_snapshot(meta.index);
            }
            ApplyWork::Read(index, reply_to) => self.check_granted(*index, reply_to),
            ApplyWork::Snapshot(_) | ApplyWork::RefuseReads(_) | ApplyWork::Report => {}
        }
    }

    fn check_committed(&mut self, entry: &Entry) {
        let node = self.position;
        if self.machine.life().is_none() {
            return;
        }
        let Entry { index, term, .. } = *entry;
        let Oracle { log, replicas, eventual, .. } = &mut *self.oracle;
        if let Err((invariant, how)) = replicas[node].check_handed(node, index) {
            return self.journal.fail(invariant, how);
        }
        let is_new = index > log.commits();
        let former_level = log.members().level();
        self.journal.check(log.check_committed(node, entry, replicas[node].log().hard.term));
        if !is_new {
            return;
        }
        replicas[node].note_new_commit();
        eventual.commit(&entry.payload);
        // The checks across groups follow each group's log.
        if let Some(membership) = &mut self.membership {
            membership.committed.push(entry.clone());
        }
        let machine = &*self.machine;
        let nodes = self.peers.with(machine);
        self.journal.check(check_majority(&nodes, machine, log.members(), index, term));
        if log.members().level() > former_level {
            self.threads().note_upgrade(former_level);
        }
    }

    /// A read may go ahead at an index that covers every commit known to any node when the read was
    /// requested (thesis §6.4).
    pub(super) fn check_granted(&mut self, index: Index, reply_to: &ReplyTo) {
        let node = self.position;
        let floor = self.machine.read_floor(reply_to);
        if let Some(floor) = floor.filter(|floor| *floor > index) {
            let how = format!("#{node}: granted at {index}, requested at {floor}");
            self.journal.fail("a read covers what was committed before it", how);
        }
    }

    /// A connection has read a key from the state of its own node.
    pub(super) fn check_read(&mut self, connection: usize, key: &Key, outcome: &Outcome) {
        let node = &*self.machine;
        let group = self.membership.as_deref();
        self.journal.check(self.oracle.eventual.check_read(node, connection, key, outcome, group));
    }

    /// A node has lost its memory, and if `wiped` its directory as well.
    pub fn note_loss(&mut self, wiped: bool) {
        self.journal.check(self.oracle.eventual.check_loss(
            self.machine,
            wiped,
            self.plan,
            self.nemesis.has_leapt(),
            self.scheduler.now(),
        ));
    }
}

impl Threads<'_> {
    /// Reads evicted entries. Only a disk that was full may have given them up.
    pub(super) fn read_stored(&mut self, wanted: StoredEntries) -> Option<Vec<Entry>> {
        if self.plan.has(Feature::EntryCache) {
            self.coverage.exercise(Feature::EntryCache);
        }
        let disk = &self.machine.disk;
        let read = disk.read_entries(wanted);
        if let Err(error) = &read
            && !self.machine.may_have_lost_entries()
        {
            self.journal.fail("the disk holds each evicted entry", format!("{wanted:?}: {error}"));
        }
        read.ok()
    }

    /// After the sync of a job: the disk has the oldest entry that the replica counts on.
    pub(super) fn check_reach(&mut self, job: JobNo) {
        let is_due = job < CHECKED_JOBS || job.is_multiple_of(CHECKED_JOBS);
        let Some(process) = self.machine.process.as_ref().filter(|_| is_due) else { return };
        let replica = process.shell.replica();
        if replica.log_reach() < replica.snapshot().index
            && let LogRead::Stored(oldest) = replica.read_committed(replica.log_reach() + 1, 1)
        {
            self.read_stored(oldest);
        }
    }
}
