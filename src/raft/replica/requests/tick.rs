//! Reads that need the present time in the log, because they have met a key past its expiry.
//!
//! The reader's node proposes a *tick*: an empty entry, which gets the leader's time like any
//! other. Once that has committed, the read takes a ReadIndex. A node has one tick
//! under way at a time, and the reads that arrive meanwhile share the next one.
//!
//! Old time is better than no reads. So they also go on if the tick is refused, or takes longer
//! than a disk may take. Later reads do not wait at all while that tick stays pending.

use nodesync_base::clock::Now;
use nodesync_base::types::RequestId;

use crate::replica::ReadId;

/// The tick under way, and the reads that wait.
///
/// Invariant: a tick serves only the reads that arrived before it was proposed.
#[derive(Debug)]
pub(in crate::replica) struct Tick {
    id: RequestId,
    /// No read waits beyond this moment.
    until: Now,
    /// The reads that arrived before it was proposed.
    waiting: Vec<ReadId>,
    /// The later reads. Its time may be too early for them.
    open: Vec<ReadId>,
}

impl Tick {
    /// The tick with this id, for reads that wait `until` then at most.
    pub fn new(id: RequestId, until: Now, waiting: Vec<ReadId>) -> Tick {
        Tick { id, until, waiting, open: Vec::new() }
    }

    pub fn id(&self) -> RequestId {
        self.id
    }

    /// Adds a read for the next tick.
    pub fn add(&mut self, id: ReadId) {
        self.open.push(id);
    }

    /// Forgets a read.
    pub fn cancel(&mut self, id: ReadId) {
        self.waiting.retain(|other| *other != id);
        self.open.retain(|other| *other != id);
    }

    /// Takes all reads out, if the tick is overdue.
    pub fn take_overdue(&mut self, now: Now) -> Vec<ReadId> {
        if now < self.until {
            return Vec::new();
        }
        self.waiting.append(&mut self.open);
        std::mem::take(&mut self.waiting)
    }

    /// Ends the tick. Returns the reads that may go on, and those that need another tick.
    pub fn finish(self) -> (Vec<ReadId>, Vec<ReadId>) {
        (self.waiting, self.open)
    }
}
