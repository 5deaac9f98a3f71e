//! Shows the [oracle](crate::oracle) what the replicas do, and records its findings.

use nodesync_base::types::{Entry, Index, Key, Outcome, Write};
use nodesync_raft::replica::{JobNo, LogRead, StoredEntries, WalRecord};
use nodesync_service::{ApplyWork, ReplyTo};

use crate::features::Feature;
use crate::oracle::Oracle;
use crate::oracle::disks::check_majority;
use crate::oracle::roles::check_role;
use crate::world::World;

/// The retained log is checked after this many first jobs of a process, and then at this interval.
const CHECKED_JOBS: JobNo = 16;

impl World {
    /// Checks a replica after each of its steps.
    pub fn check_step(&mut self, node: usize) {
        let machine = &self.nodes[node];
        let Some(process) = &machine.process else { return };
        let now = self.scheduler.now();
        let Oracle { elections, log, replicas, states, bounds, documents, .. } = &mut self.oracle;
        let replica = &mut replicas[node];
        self.journal.check(replica.check_step(machine));
        bounds.note_step(machine, now);
        let is_calm = self.nemesis.is_calm();
        let disk_max = bounds.disk_max(machine, &self.plan, states.snapshot_bytes(), is_calm);
        self.journal.check(bounds.check(machine, &self.plan, disk_max));
        if self.plan.changes_roles() {
            self.journal.check(check_role(machine, log.members(), &mut self.coverage));
        }
        let Some(leader) = replica.end_step(process, log) else { return };
        if self.plan.has_searchers() {
            documents.note_founding_state(machine, log.founding_index(), now);
        }
        self.journal.check(elections.check_leader(machine.id, replica.term()));
        if leader.has_begun {
            self.journal.check(log.check_new_leader(machine.id, replica.term(), replica.log()));
            self.after_leading(node);
        }
        if leader.has_first_commits {
            self.after_leading(node);
        }
    }

    /// Checks the records of a job for the log. Returns the eventual writes that they drop.
    pub fn check_records(&mut self, node: usize, records: &[WalRecord]) -> Vec<Write> {
        if self.life(node).is_none() {
            return Vec::new();
        }
        self.oracle.bounds.note_records(records);
        let replica = &mut self.oracle.replicas[node];
        let dropped = replica.dropped_writes(records);
        if let Err((invariant, how)) = replica.check_records(records, &mut self.oracle.log) {
            self.fail(invariant, format!("#{node}: {how}"));
        }
        dropped
    }

    /// The apply thread gets only committed entries. They are the same on every node and for ever,
    /// and durable on a majority when the first node learns of their commit.
    pub fn check_apply(&mut self, node: usize, work: &ApplyWork) {
        match work {
            ApplyWork::Entries(entries) => {
                entries.iter().for_each(|entry| self.check_committed(node, entry));
            }
            ApplyWork::Stored(wanted) => {
                let entries = self.read_stored(node, *wanted).unwrap_or_default();
                entries.iter().for_each(|entry| self.check_committed(node, entry));
            }
            ApplyWork::Restore(snapshot) => {
                let meta = snapshot.meta();
                self.journal.check(self.oracle.log.check_restored(node, meta));
                self.oracle.states.count_restore();
                self.oracle.replicas[node].note_snapshot(meta.index);
            }
            ApplyWork::Read(index, reply_to) => self.check_granted(node, *index, reply_to),
            ApplyWork::Snapshot(_) | ApplyWork::RefuseReads(_) => {}
        }
    }

    fn check_committed(&mut self, node: usize, entry: &Entry) {
        if self.life(node).is_none() {
            return;
        }
        let Entry { index, term, .. } = *entry;
        let Oracle { log, replicas, eventual, .. } = &mut self.oracle;
        if let Err((invariant, how)) = replicas[node].check_handed(node, index) {
            return self.fail(invariant, how);
        }
        let is_new = index > log.commits();
        let former_level = log.members().level();
        self.journal.check(log.check_committed(node, entry, replicas[node].log().hard.term));
        if !is_new {
            return;
        }
        eventual.commit(&entry.payload);
        // The checks across groups follow each group's log.
        if let Some(membership) = &mut self.membership {
            membership.committed.push(entry.clone());
        }
        let machine = &self.nodes[node];
        self.journal.check(check_majority(&self.nodes, machine, log.members(), index, term));
        if log.members().level() > former_level {
            self.note_upgrade(former_level);
        }
    }

    /// A read may go ahead at an index that covers every commit known to any node when the read was
    /// requested (thesis §6.4).
    pub fn check_granted(&mut self, node: usize, index: Index, reply_to: &ReplyTo) {
        let floor = self.read_floor(node, reply_to);
        if let Some(floor) = floor.filter(|floor| *floor > index) {
            let how = format!("#{node}: granted at {index}, requested at {floor}");
            self.fail("a read covers what was committed before it", how);
        }
    }

    /// Reads evicted entries. Only a disk that was full may have given them up.
    pub fn read_stored(&mut self, node: usize, wanted: StoredEntries) -> Option<Vec<Entry>> {
        if self.plan.has(Feature::EntryCache) {
            self.coverage.exercise(Feature::EntryCache);
        }
        let disk = &self.nodes[node].disk;
        let read = disk.read_entries(wanted);
        if let Err(error) = &read
            && !self.nodes[node].may_have_lost_entries()
        {
            self.fail("the disk holds each evicted entry", format!("{wanted:?}: {error}"));
        }
        read.ok()
    }

    /// After the sync of a job: the disk has the oldest entry that the replica counts on.
    pub fn check_reach(&mut self, node: usize, job: JobNo) {
        let is_due = job < CHECKED_JOBS || job.is_multiple_of(CHECKED_JOBS);
        let Some(process) = self.nodes[node].process.as_ref().filter(|_| is_due) else { return };
        let replica = process.shell.replica();
        if replica.log_reach() < replica.snapshot().index
            && let LogRead::Stored(oldest) = replica.read_committed(replica.log_reach() + 1, 1)
        {
            self.read_stored(node, oldest);
        }
    }

    /// A session has read a key from the state of its own node.
    pub fn check_read(&mut self, connection: usize, key: &Key, outcome: &Outcome) {
        let node = &self.nodes[self.connections[connection].node];
        let group = self.membership.as_ref();
        self.journal.check(self.oracle.eventual.check_read(node, connection, key, outcome, group));
    }

    /// A node has lost its memory, and if `wiped` its directory as well.
    pub fn note_loss(&mut self, node: usize, wiped: bool) {
        self.journal.check(self.oracle.eventual.check_loss(
            &self.nodes[node],
            wiped,
            &self.plan,
            self.nemesis.has_leapt(),
            self.scheduler.now(),
        ));
    }
}
