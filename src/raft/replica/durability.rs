//! Disk jobs, and the part of the log that is durable here.
//!
//! Each step with something to persist becomes one numbered job. The WAL thread completes jobs in
//! order and reports the number (etcd calls this asynchronous storage writes). Between request and
//! report the log may change: a report must count only for entries that are still in the log.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Index;

use super::greeting::DurableStanding;
use super::progress::time_for;
use crate::replica::{Effects, JobNo, Replica, WalRecord};

/// A commit index that no other write has taken to the disk in this time gets a write of its own.
const COMMIT_PATIENCE: Duration = Duration::from_secs(1);

/// The interval at which the node writes down how far its peers hold the log, if that has grown.
const MEMORY_PATIENCE: Duration = Duration::from_secs(10);

/// A job that the WAL thread has not completed yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskJob {
    number: JobNo,
    /// The log is durable up to here once the job is.
    last_index: Index,
    /// The commit index that the disk has then.
    commit: Index,
    /// The bytes of its entries.
    bytes: usize,
    /// What the node may say of its directory once the job is durable.
    durable_standing: DurableStanding,
    /// False if only messages wait for it. Then it needs no sync of its own.
    has_records: bool,
    pub requested_at: Now,
}

impl Replica {
    /// Numbers the work that this step left for the disk.
    pub(super) fn start_disk_job(&mut self, now: Now, effects: &mut Effects) {
        self.last_job += 1;
        let (number, last_index) = (self.last_job, self.log.last_index());
        let bytes = effects.persist.iter().map(|record| match record {
            WalRecord::Entry(entry) => entry.encoded_len(),
            _ => 0,
        });
        let bytes = bytes.sum();
        let durable_standing = DurableStanding::of(self.settings.id, &self.hard);
        let (commit, requested_at) = (self.commit_written, now);
        let has_records = effects.persist.iter().any(|it| !matches!(it, WalRecord::Retain(_)));
        if has_records {
            self.latency.syncing_since.get_or_insert(now);
        }
        self.jobs.push_back(DiskJob {
            number,
            last_index,
            commit,
            bytes,
            durable_standing,
            has_records,
            requested_at,
        });
        effects.job = number;
    }

    /// Takes in the report that all jobs up to `upto` are durable.
    pub(super) fn persisted(&mut self, now: Now, upto: JobNo, effects: &mut Effects) {
        while let Some(job) = self.jobs.pop_front_if(|job| job.number <= upto) {
            self.durable = self.durable.max(job.last_index);
            (self.commit_durable, self.durable_standing) = (job.commit, job.durable_standing);
            if job.has_records {
                self.latency.note_sync(now);
            }
        }
        if self.jobs.iter().any(|job| job.has_records) {
            self.latency.syncing_since.get_or_insert(now);
        }
        self.persisted_job = self.persisted_job.max(upto);
        if !self.disk_lags(now) {
            self.disk_watch.unwritten_bytes = 0;
        }
        self.eventual_persisted(now, upto, effects);
        self.try_to_finish_catching_up(effects);
        self.own_vote_is_durable(now, upto, effects);
        // The leader counts its own log only once it is durable (thesis §10.2.1).
        self.advance_commit(now, effects);
    }

    /// Lowers the durable index to before `first`, because the log from `first` on is replaced.
    pub(super) fn forget_durable_from(&mut self, first: Index) {
        let last = first.saturating_sub(1);
        self.durable = self.durable.min(last);
        // A job under way wrote the entries that are replaced. Its report must not make the new
        // ones count as durable (the ABA problem of asynchronous storage writes).
        for job in &mut self.jobs {
            job.last_index = job.last_index.min(last);
        }
    }

    /// Adds the commit index to what is written, if it has grown. It needs no sync of its own: a
    /// restart may begin with an older commit index.
    pub(super) fn persist_commit(&mut self, now: Now, effects: &mut Effects) {
        if self.commit > self.commit_written {
            effects.persist.push(WalRecord::Commit(self.commit));
            (self.commit_written, self.commit_written_at) = (self.commit, now);
        }
    }

    /// Writes what no other write has taken to the disk in time: the commit index on an idle
    /// cluster, and how far the peers hold the log (`greeting.rs`).
    pub(super) fn persist_memory(&mut self, now: Now, effects: &mut Effects) {
        if now.since(self.commit_written_at) > COMMIT_PATIENCE {
            self.persist_commit(now, effects);
        }
        if now.since(self.met_written_at) > MEMORY_PATIENCE {
            self.met_written_at = now;
            let held = self.held_by_peers();
            if held > self.held_written {
                self.held_written = held;
                effects.persist.push(WalRecord::Hard(self.hard.clone()));
            }
        }
    }

    /// The sum of the indexes up to which the peers are known to hold the log. It shows whether any
    /// of them has grown.
    fn held_by_peers(&self) -> Index {
        self.hard.met.values().map(|met| met.held).fold(0, Index::saturating_add)
    }

    /// True while the oldest job has waited for longer than the disk timeout and the time that the
    /// bytes of all jobs may take.
    pub(super) fn disk_is_stalled(&self, now: Now) -> bool {
        let Some(oldest) = self.jobs.front() else { return false };
        let (waited, timeout) = (now.since(oldest.requested_at), self.timeouts.disk);
        let bytes = || self.jobs.iter().map(|job| job.bytes).sum();
        waited > timeout && waited > timeout + time_for(bytes())
    }
}
