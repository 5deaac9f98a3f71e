//! The copy of the outbox on this node's own disk. In health a write enters the log before it is
//! due here, so nothing is written.

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Write;

use super::outbox;
use super::outbox::{Cursor, Outbox};
use crate::replica::{Effects, JobNo, WalRecord};

/// The bytes of writes on the disk from which on the whole outbox is written anew, if they are also
/// twice the bytes held. Then the log's older segments can go.
const REWRITE_BYTES_MIN: usize = 16 << 20;

/// The writes that a restart would find.
///
/// Invariant: a write leaves the disk only by a record that holds the whole outbox.
#[derive(Debug, Default)]
pub struct DiskCopy {
    /// The age at which a write is due.
    interval: Duration,
    /// The bytes of writes that recovery would find.
    bytes: usize,
    /// True after a snapshot: only these writes still keep old segments of the log.
    must_rewrite: bool,
    /// The moment at which the whole outbox was last written.
    rewritten_at: Now,
    /// The jobs on their way to the disk, and the number of writes in each.
    jobs: VecDeque<(JobNo, usize)>,
    /// The end of the outbox at recent heartbeats, oldest first.
    ends: VecDeque<(Now, Cursor)>,
}

impl DiskCopy {
    /// The copy of a node that has found these writes on its disk.
    pub fn new(now: Now, interval: Duration, held: &[Write]) -> DiskCopy {
        DiskCopy {
            interval,
            bytes: outbox::size_of(held),
            rewritten_at: now,
            ..DiskCopy::default()
        }
    }

    /// True if a restart would find no write.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0 && self.jobs.is_empty()
    }

    /// The number of writes on their way to the disk.
    pub fn under_way(&self) -> usize {
        self.jobs.iter().map(|(_, writes)| writes).sum()
    }

    /// Makes the next record hold the whole outbox.
    pub fn schedule_rewrite(&mut self) {
        self.must_rewrite = true;
    }

    /// Takes in that all jobs up to `upto` are durable.
    pub fn persisted(&mut self, upto: JobNo) {
        while self.jobs.pop_front_if(|(job, _)| *job <= upto).is_some() {}
    }

    /// At each heartbeat: notes the `end` of the outbox. The writes before the result are due.
    pub fn due(&mut self, now: Now, end: Cursor) -> Cursor {
        if self.ends.back().is_none_or(|(_, last)| *last != end) {
            self.ends.push_back((now, end));
        }
        let mut due = 0;
        while let Some((_, end)) = self.ends.pop_front_if(|(at, _)| now.since(*at) >= self.interval)
        {
            due = end;
        }
        due
    }

    /// Writes the writes that arrived before `due`, or the whole outbox if that is due.
    pub(super) fn write_up_to(
        &mut self,
        now: Now,
        due: Cursor,
        outbox: &mut Outbox,
        job: JobNo,
        effects: &mut Effects,
    ) {
        // No write on the disk is held any more: a rewrite makes recovery forget them all. While
        // other writes are held, once an interval is enough.
        let may_rewrite = outbox.is_empty() || now.since(self.rewritten_at) >= self.interval;
        let is_outdated = may_rewrite && !outbox.is_written();
        let is_too_large = self.bytes > REWRITE_BYTES_MIN.max(2 * outbox.bytes());
        if self.bytes > 0 && (is_outdated || is_too_large || self.must_rewrite) {
            // The whole outbox, due or not: a write that is not due may have replaced one on the
            // disk.
            let held = outbox.take_all();
            self.bytes = outbox::size_of(&held);
            self.rewritten_at = now;
            self.must_rewrite = false;
            self.jobs.push_back((job, held.len()));
            effects.persist.push(WalRecord::Held(held.into()));
            return;
        }
        let writes = outbox.take_unwritten(due);
        if !writes.is_empty() {
            self.bytes += outbox::size_of(&writes);
            self.jobs.push_back((job, writes.len()));
            effects.persist.push(WalRecord::Stamped(writes.into()));
        }
    }
}
