//! Requests while no majority is heard.
//!
//! Silence may be a pause, so requests wait through a short one. Refused connections and lost
//! directories prove that no leader can come, so then requests are refused at once.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{NodeId, Rejected, Unknown};

use super::pending::PendingProposals;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;
use crate::replica::{Effects, Event};

/// If a log may hold a request, it waits this long for a lost majority, in election timeouts: 3 s
/// by default, enough for a supervisor to start the processes again.
const GRACE_TIMEOUTS: u32 = 10;

/// Tracks the times in which no leader is possible.
///
/// Invariant: an outage that has counted as lasting does so until it ends.
#[derive(Debug, Default)]
pub(in crate::replica) struct OutageWatch {
    /// The beginning of the present outage.
    since: Option<Now>,
    is_lasting: bool,
    /// The stamper that was reported when the majority was lost.
    reported_stamper: Option<NodeId>,
}

impl OutageWatch {
    pub fn has_begun(&self) -> bool {
        self.since.is_some()
    }

    /// True during an outage that cannot be a pause any more.
    pub fn is_lasting(&self) -> bool {
        self.is_lasting
    }

    /// Notes that no leader is possible now. Mere silence counts as a pause for `pause_max`.
    pub fn note(&mut self, now: Now, pause_max: Duration, raft: &Raft, peers: &Peers) {
        let since = *self.since.get_or_insert(now);
        let is_silence = !peers.quorum_is_alive(raft) && raft.is_majority(|id| !peers.is_gone(id));
        let is_pause = is_silence && now.since(since) < pause_max;
        self.is_lasting |= !is_pause;
    }

    /// Notes that a leader is possible.
    pub fn end(&mut self) {
        self.since = None;
        self.is_lasting = false;
    }

    /// Refuses the waiting requests of this node's clients during a lasting outage.
    pub fn refuse_requests(
        &self,
        now: Now,
        election_timeout: Duration,
        pending: &mut PendingProposals,
        raft: &mut Raft,
        effects: &mut Effects,
    ) {
        debug_assert!(self.is_lasting);
        let reason = Rejected::NoQuorum;
        let grace = election_timeout * GRACE_TIMEOUTS;
        // The requests that a log may hold wait longer: a majority that returns soon brings their
        // results.
        if self.since.is_none_or(|since| now.since(since) >= grace) {
            let sent = pending.give_up_sent();
            effects.refuse.extend(sent.into_iter().map(|id| (id, Unknown::QuorumLost.into())));
        }
        let unsent = pending.refuse_unsent();
        effects.refuse.extend(unsent.into_iter().map(|id| (id, reason.into())));
        raft.reads_mut().refuse_forwarded(reason, effects);
    }

    /// Reports the loss of the majority, once for each stamper.
    pub fn report_loss(&mut self, stamper: Option<NodeId>, effects: &mut Effects) {
        let before = std::mem::replace(&mut self.reported_stamper, stamper);
        if let Some(stamper) = stamper
            && before != Some(stamper)
        {
            effects.events.push(Event::QuorumLost { stamper });
        }
    }

    /// Reports the return of the majority, if its loss was reported.
    pub fn report_return(&mut self, effects: &mut Effects) {
        if self.reported_stamper.take().is_some() {
            effects.events.push(Event::QuorumBack);
        }
    }
}
