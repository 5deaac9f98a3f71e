//! Requests while no majority is heard.
//!
//! Silence may be a pause, so requests wait through a short one. Refused connections and lost
//! directories prove that no leader can come, so then requests are refused at once.

use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, Unknown};

use super::{Effects, Replica};

/// If a log may hold a request, it waits this long for a lost majority, in election timeouts: 3 s
/// by default, enough for a supervisor to start the processes again.
const HOPE_TIMEOUTS: u32 = 10;

/// A time in which no leader is possible.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    since: Now,
    /// False while it may be a pause.
    is_lasting: bool,
}

impl Replica {
    /// True if requests should not wait for a majority.
    pub(super) fn quorum_is_lost(&self) -> bool {
        self.outage.is_some_and(|outage| outage.is_lasting) && !self.may_be_led()
    }

    /// True if proposals stay out of all logs. If the outage lasts, they then get CLUSTERDOWN,
    /// which clients retry elsewhere, instead of UNKNOWN.
    pub(super) fn holds_proposals(&self) -> bool {
        self.outage.is_some() && !self.may_be_led()
    }

    /// Follows the beginning and the end of an outage.
    pub(super) fn watch_quorum(&mut self, now: Now, effects: &mut Effects) {
        let had_outage = self.outage.is_some();
        self.outage = (!self.may_be_led()).then(|| {
            let outage = self.outage.unwrap_or(Outage { since: now, is_lasting: false });
            let may_run = |id| self.peers.get(&id).is_none_or(|peer| !peer.is_gone);
            let is_silence = !self.quorum_is_alive() && self.is_majority(may_run);
            let is_pause = is_silence && now.since(outage.since) < self.timeouts.outage;
            Outage { is_lasting: outage.is_lasting || !is_pause, ..outage }
        });
        self.report_quorum(effects);
        if let Some(Outage { since, is_lasting: true }) = self.outage {
            self.refuse_pending(now, since, effects);
        } else if had_outage && self.outage.is_none() && self.pending.has_unsent() {
            self.submit_pending(now, effects);
        }
    }

    /// Refuses the pending requests. Those that a log may hold wait a little longer: a majority
    /// that returns soon brings their results.
    fn refuse_pending(&mut self, now: Now, since: Now, effects: &mut Effects) {
        let reason = Rejected::NoQuorum;
        if now.since(since) < self.settings.election_timeout * HOPE_TIMEOUTS {
            let writes = self.pending.refuse_unsent();
            effects.refuse.extend(writes.into_iter().map(|id| (id, reason.into())));
        } else {
            effects.refuse.extend(self.pending.cut_off(reason, Unknown::QuorumLost));
        }
        // A read has no effect, so refusing it is always safe.
        let reads = self.follower_reads.take_all();
        effects.refuse_reads.extend(reads.into_iter().map(|id| (id, reason)));
    }
}
