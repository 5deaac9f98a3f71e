//! A `FanOut` takes the commands of one forwarded request to their Raft groups, in rounds. A
//! connection may send *eventual* commands, which a node may serve alone, along with its forwarded
//! strong writes (*piggybacked*).
//!
//! Eventual commands need neither a majority nor an unlocked key, so they must not wait or fail as
//! strong ones do. The fan-out therefore ends early where a piggybacked command would begin a round
//! or has failed. The connection then serves that command by its ordinary route.

use nodesync_base::types::{Failure, Outcome};

use super::FanOut;
use crate::calls::Context;

impl FanOut {
    /// Notes the positions of the piggybacked commands, in ascending order.
    pub fn set_piggybacked(&mut self, cx: &Context<'_>, positions: Vec<usize>) {
        let (now, layout) = (cx.node.now(), cx.hints.layout());
        let has_outage = layout
            .is_some_and(|layout| layout.remaining().any(|group| cx.hints.seems_down(now, group)));
        // In a transaction, eventual commands would wait for the group that is down, or for its
        // locks. A cautious fan-out lets no commands share a transaction.
        self.is_cautious |= has_outage || !cx.has_leader();
        self.piggybacked = positions;
    }

    /// The position from which the connection must take over, if any. All commands from there on
    /// have failed or are pending, so none has overtaken a piggybacked command.
    pub(super) fn handover(&self) -> Option<usize> {
        let first = self.first_pending();
        let latest = self.piggybacked.iter().rfind(|at| **at <= first)?;
        let is_served = |outcome: &Option<Outcome>| {
            !matches!(outcome, Some(Outcome::Failed(Failure::Unserved(_))))
        };
        let served_end = self.outcomes[..first].iter().rposition(is_served).map_or(0, |at| at + 1);
        (*latest >= served_end && self.is_rest_untouched()).then_some(served_end)
    }
}
