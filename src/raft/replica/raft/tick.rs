//! Reads that need the present time in the log, because they have met a key past its expiry.
//!
//! The reader's node proposes a *tick*: an empty entry, which gets the leader's time like any
//! other. Once that has committed, the read takes a [ReadIndex](super::read). A node has one tick
//! under way at a time, and the reads that arrive meanwhile share the next one.
//!
//! Old time is better than no reads. So they also go on if the tick is refused, or takes longer
//! than a disk may take. Later reads do not wait at all while that tick stays pending.

use std::mem;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::RequestId;

use crate::replica::{Effects, ReadId, Replica};

/// The tick under way, and the reads that wait.
#[derive(Debug)]
pub struct Tick {
    id: RequestId,
    /// No read waits beyond this moment.
    until: Now,
    /// The reads that arrived before it was proposed.
    waiting: Vec<ReadId>,
    /// The later reads. Its time may be too early for them.
    open: Vec<ReadId>,
}

impl Tick {
    /// Forgets a read.
    pub fn cancel(&mut self, id: ReadId) {
        self.waiting.retain(|other| *other != id);
        self.open.retain(|other| *other != id);
    }
}

impl Replica {
    pub(in crate::replica) fn read_after_tick(
        &mut self,
        now: Now,
        id: ReadId,
        effects: &mut Effects,
    ) {
        match &mut self.tick {
            Some(tick) => tick.open.push(id),
            None => self.propose_tick(now, vec![id], effects),
        }
    }

    fn propose_tick(&mut self, now: Now, waiting: Vec<ReadId>, effects: &mut Effects) {
        let (id, until) = (self.pending.next_id(), now + self.settings.disk_timeout);
        self.tick = Some(Tick { id, until, waiting, open: Vec::new() });
        self.propose(now, id, Bytes::new(), effects);
    }

    /// Lets the reads go on whose tick has ended, or is held up.
    #[cold]
    pub(in crate::replica) fn follow_tick(&mut self, now: Now, effects: &mut Effects) {
        while let Some(mut tick) = self.tick.take() {
            // A tick that cannot commit must not delay the end of the node.
            if self.stopping {
                self.pending.cancel(tick.id.seq);
            }
            if self.pending.contains(tick.id.seq) {
                if now >= tick.until {
                    tick.waiting.append(&mut tick.open);
                    for id in mem::take(&mut tick.waiting) {
                        self.read(now, id, effects);
                    }
                }
                self.tick = Some(tick);
                return;
            }
            // No client waits for the tick itself.
            effects.refuse.retain(|(id, _)| *id != tick.id);
            for id in tick.waiting {
                self.read(now, id, effects);
            }
            if !tick.open.is_empty() {
                self.propose_tick(now, tick.open, effects);
            }
        }
    }
}
