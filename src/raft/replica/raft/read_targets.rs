//! The peers that a read round asks.
//!
//! A round needs only a majority. While rounds follow each other closely, most ask just the peers
//! that completed the round before: such a round is *thrifty*, and halves the messages. If it lacks
//! an echo after `read_hedge_delay`, the leader asks all silent peers.
//!
//! Safety does not depend on the choice: a heartbeat that is not sent is like one that is lost.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;

/// One in this many rounds asks all peers, to find the fastest ones again.
const FULL_ROUND_INTERVAL: u64 = 16;

/// A leader's choice of peers for its read rounds.
#[derive(Clone, Debug, Default)]
pub struct ReadTargets {
    /// The peers whose echoes completed the latest round; empty while one is under way.
    fastest: Vec<NodeId>,
    /// The start of the latest round.
    began_at: Now,
    /// It stays set when its round ends. So the alarm only moves later, which wakes no thread.
    hedge_at: Option<Now>,
}

impl ReadTargets {
    /// Begins a round. Returns the peers to ask, or `None` for all.
    pub fn begin(&mut self, now: Now, round: u64, delay: Duration) -> Option<Vec<NodeId>> {
        let fastest = std::mem::take(&mut self.fastest);
        let interval = now.since(std::mem::replace(&mut self.began_at, now));
        // Rare rounds are not worth an alarm, and slow ones would need the hedge each time.
        let may_be_thrifty = interval < delay / 2 && !fastest.is_empty();
        self.hedge_at = may_be_thrifty.then(|| now + delay);
        (may_be_thrifty && !round.is_multiple_of(FULL_ROUND_INTERVAL)).then_some(fastest)
    }

    /// Notes the peers whose echoes have completed the round.
    pub fn finish(&mut self, echoed: impl Iterator<Item = NodeId>) {
        self.fastest.extend(echoed);
    }

    /// The time at which an unfinished round asks all silent peers.
    pub fn deadline(&self) -> Now {
        self.hedge_at.unwrap_or(Now(u64::MAX))
    }

    /// True once, when that time has come.
    pub fn take_due(&mut self, now: Now) -> bool {
        self.hedge_at.take_if(|at| *at <= now).is_some()
    }
}
