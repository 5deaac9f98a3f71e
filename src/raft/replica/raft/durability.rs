//! Disk jobs, and the part of the log that is durable here.
//!
//! Each step with something to persist becomes one numbered job. The WAL thread completes jobs in
//! order and reports the number (etcd calls this asynchronous storage writes). Between request and
//! report the log may change: a report must count only for entries that are still in the log.

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Index;

use super::Raft;
use super::standing::DurableStanding;
use crate::replica::progress::time_for;
use crate::replica::{Effects, JobNo, WalRecord};

/// A commit index that no other write has taken to the disk in this time gets a write of its own.
const COMMIT_WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// A job that the WAL thread has not completed yet.
#[derive(Clone, Copy, Debug)]
struct DiskJob {
    number: JobNo,
    /// The log is durable up to here once the job is.
    last_index: Index,
    /// The commit index that the disk has then.
    commit: Index,
    /// The bytes of its entries.
    bytes: usize,
    /// What the node may say of its directory once the job is durable.
    standing: DurableStanding,
    /// False if only messages wait for it. Then it needs no sync of its own.
    has_records: bool,
    requested_at: Now,
}

/// The state that a restart would find, and the jobs that will change it.
///
/// Invariant: the disk holds the present log up to `durable`, and will hold it up to a job's
/// `last_index` once that job is done.
#[derive(Clone, Debug)]
pub struct Durability {
    durable: Index,
    /// The commit index on the disk.
    commit: Index,
    /// The standing on the disk.
    standing: DurableStanding,
    /// The commit index that the disk has, or is about to have, …
    commit_written: Index,
    /// … and the moment at which it was last written.
    commit_written_at: Now,
    /// The jobs that are not reported as durable yet, oldest first.
    jobs: VecDeque<DiskJob>,
    last_job: JobNo,
    /// All jobs up to this one are durable.
    done_job: JobNo,
}

impl Durability {
    pub(super) fn new(
        now: Now,
        last: Index,
        commit: Index,
        standing: DurableStanding,
    ) -> Durability {
        Durability {
            durable: last,
            commit,
            standing,
            commit_written: commit,
            commit_written_at: now,
            jobs: VecDeque::new(),
            last_job: 0,
            done_job: 0,
        }
    }

    /// The commit index that a restart would find.
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The commit index that a restart would find after all present jobs.
    pub fn commit_written(&self) -> Index {
        self.commit_written
    }

    /// The standing that a restart would find.
    pub fn standing(&self) -> DurableStanding {
        self.standing
    }

    /// The number of the job that takes this step's records.
    pub fn next_job(&self) -> JobNo {
        self.last_job + 1
    }

    pub(super) fn is_done(&self, job: JobNo) -> bool {
        job <= self.done_job
    }

    /// True if a job waits for a sync.
    pub fn is_syncing(&self) -> bool {
        self.jobs.iter().any(|job| job.has_records)
    }

    /// True while the oldest job has waited for longer than `timeout` and the time that the bytes
    /// of all jobs may take.
    pub fn is_stalled(&self, now: Now, timeout: Duration) -> bool {
        let Some(oldest) = self.jobs.front() else { return false };
        let waited = now.since(oldest.requested_at);
        let bytes = || self.jobs.iter().map(|job| job.bytes).sum();
        waited > timeout && waited > timeout + time_for(bytes())
    }

    /// Lowers the durable index to before `first`, because the log from `first` on is replaced.
    pub(super) fn forget_from(&mut self, first: Index) {
        let last = first.saturating_sub(1);
        self.durable = self.durable.min(last);
        // A job under way wrote the entries that are replaced. Its report must not make the new
        // ones count as durable (the ABA problem of asynchronous storage writes).
        for job in &mut self.jobs {
            job.last_index = job.last_index.min(last);
        }
    }

    /// Leaves a pause of this process out of the age of the jobs.
    pub(super) fn skip_pause(&mut self, now: Now, pause: Duration) {
        for job in &mut self.jobs {
            job.requested_at = now.min(job.requested_at + pause);
        }
    }
}

impl Raft {
    pub fn durability(&self) -> &Durability {
        &self.durability
    }

    /// The index up to which the log is durable on this node.
    pub fn durable(&self) -> Index {
        self.durability.durable
    }

    /// Adds the hard state to this step's records.
    pub fn persist_hard_state(&self, effects: &mut Effects) {
        effects.persist.push(WalRecord::Hard(self.hard.clone()));
    }

    /// Adds the commit index to this step's records, if it has grown. Safety does not need it: a
    /// restart may begin with an older commit index.
    pub fn persist_commit(&mut self, now: Now, effects: &mut Effects) {
        if self.commit > self.durability.commit_written {
            effects.persist.push(WalRecord::Commit(self.commit));
            self.durability.commit_written = self.commit;
            self.durability.commit_written_at = now;
        }
    }

    /// Writes the commit index of an idle cluster, where no other record takes it to the disk.
    pub fn persist_overdue_commit(&mut self, now: Now, effects: &mut Effects) {
        if now.since(self.durability.commit_written_at) > COMMIT_WRITE_INTERVAL {
            self.persist_commit(now, effects);
        }
    }

    /// Numbers the work that this step left for the disk. Returns true if it needs a sync.
    pub fn start_disk_job(&mut self, now: Now, effects: &mut Effects) -> bool {
        let lengths = effects.persist.iter().map(|record| match record {
            WalRecord::Entry(entry) => entry.encoded_len(),
            _ => 0,
        });
        let job = DiskJob {
            number: self.durability.next_job(),
            last_index: self.log.last_index(),
            commit: self.durability.commit_written,
            bytes: lengths.sum(),
            standing: DurableStanding::of(self.id, &self.hard),
            has_records: effects.persist.iter().any(|it| !matches!(it, WalRecord::Retain(_))),
            requested_at: now,
        };
        self.durability.last_job = job.number;
        self.durability.jobs.push_back(job);
        effects.job = job.number;
        job.has_records
    }

    /// Takes in that all jobs up to `upto` are durable. Returns true if that has ended a sync.
    pub fn persisted(&mut self, upto: JobNo) -> bool {
        let disk = &mut self.durability;
        let mut has_synced = false;
        while let Some(job) = disk.jobs.pop_front_if(|job| job.number <= upto) {
            disk.durable = disk.durable.max(job.last_index);
            disk.commit = job.commit;
            disk.standing = job.standing;
            has_synced |= job.has_records;
        }
        disk.done_job = disk.done_job.max(upto);
        has_synced
    }
}
