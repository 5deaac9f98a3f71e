//! The moment at which this node campaigns.
//!
//! Rank orders the campaigns: each live, fit node with a higher id lengthens a node's election
//! timeout. A peer whose port refuses connections is gone for certain. If that peer was the leader,
//! the node of the best rank campaigns at once, and again every few milliseconds while the other
//! nodes have not noticed the loss yet.
//!
//! A vote needs a sync at the candidate, and then one at the voter. No node begins another campaign
//! before these have had their measured time, or each term would end before its votes arrive.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use crate::replica::peers::timeouts::Timeouts;
use crate::replica::raft::Ballot;
use crate::replica::{Cause, Settings};

/// The delay of each rank's campaign, and between campaigns, when the leader is known to be gone.
const URGENT_STEP: Duration = Duration::from_millis(20);

/// Split votes explain this many terms without a leader. In later ones a candidate waits longer.
const QUICK_TERMS: u64 = 3;

/// The longest step of that back-off.
const BACK_OFF_MAX: Duration = Duration::from_secs(4);

/// The present facts on which this node's turn to campaign depends.
#[derive(Clone, Copy, Debug)]
pub(in crate::replica) struct Candidacy {
    /// The number of nodes that should campaign before this one.
    pub rank: u32,
    /// True if this node is the only voter.
    pub is_alone: bool,
    pub timeouts: Timeouts,
}

impl Candidacy {
    /// The head start of the better nodes: for each one `step`, and the time of its pre-vote.
    fn rank_delay(&self, step: Duration) -> Duration {
        (step + self.timeouts.quorum_round_trip) * self.rank
    }
}

/// The election alarm.
///
/// Invariant: `jitter` is less than the step between two ranks, so it never changes their order.
#[derive(Debug)]
pub(in crate::replica) struct ElectionTimer {
    deadline: Now,
    /// The election timeout of the settings.
    least_timeout: Duration,
    heartbeat_interval: Duration,
    /// The random part of the timeout. It keeps nodes of equal rank from campaigning at once.
    jitter: Duration,
    /// True if the leader is known to be gone: campaign at once, and repeat soon.
    is_urgent: bool,
    /// Until this term has a leader: the moment at which this process entered it, or voted in it.
    voting_since: Option<Now>,
}

impl ElectionTimer {
    /// The timer of a node that starts. [`ElectionTimer::reset`] sets its first deadline.
    pub fn new(now: Now, settings: &Settings, is_alone: bool, rng: &mut Rng) -> ElectionTimer {
        let mut timer = ElectionTimer {
            deadline: now,
            least_timeout: settings.election_timeout,
            heartbeat_interval: settings.heartbeat_interval,
            jitter: Duration::ZERO,
            is_urgent: false,
            // The others may be voting. A node in a crash loop would end each of their elections.
            voting_since: (!is_alone).then_some(now),
        };
        timer.draw_jitter(rng);
        timer
    }

    pub fn deadline(&self) -> Now {
        self.deadline
    }

    pub fn draw_jitter(&mut self, rng: &mut Rng) {
        let bound = self.least_timeout.as_micros() as u64 / 8;
        self.jitter = Duration::from_micros(rng.below(bound));
    }

    /// The time that this node waits for a leader before it campaigns.
    fn timeout(&self, candidacy: Candidacy) -> Duration {
        if candidacy.is_alone {
            return Duration::ZERO;
        }
        // Rank on top of Raft §5.2's random timeouts: half a timeout for each better node, and a
        // jitter below that step for nodes that disagree about the ranks.
        candidacy.timeouts.election + candidacy.rank_delay(self.least_timeout / 2) + self.jitter
    }

    /// Sets the deadline of a follower that has waited for a leader `since` then.
    pub fn reset(&mut self, now: Now, since: Now, candidacy: Candidacy) {
        let at = now.max(since + self.timeout(candidacy));
        // Once the leader is gone, news about other nodes must not postpone the campaign.
        self.deadline = if self.is_urgent { at.min(self.deadline) } else { at };
    }

    /// Sets the deadline of a node that leads, or may not campaign now.
    pub fn postpone(&mut self, now: Now) {
        self.deadline = now + self.least_timeout;
    }

    /// Notes that this node has entered a term whose leader it does not know yet.
    pub fn note_new_term(&mut self, now: Now) {
        self.voting_since = Some(now);
    }

    /// Notes that this node has granted its vote. The candidate gets time to win.
    pub fn note_vote(&mut self, now: Now, ballot: Ballot, has_leader: bool) {
        if ballot == Ballot::Cast {
            self.voting_since = (!has_leader).then_some(now);
        }
        self.is_urgent = false;
    }

    /// Notes that this term has a leader.
    pub fn note_leader(&mut self) {
        self.voting_since = None;
        self.is_urgent = false;
    }

    /// Notes that the leader leads no more. The node of the best rank campaigns at once.
    pub fn note_leader_gone(&mut self, now: Now, candidacy: Candidacy) {
        self.is_urgent = true;
        self.deadline = now + candidacy.rank_delay(URGENT_STEP);
    }

    /// At the deadline: true if it is time to campaign. Otherwise sets a later deadline. A follower
    /// has waited for a leader `since` then.
    pub fn fire(&mut self, now: Now, since: Option<Now>, candidacy: Candidacy) -> bool {
        // The leader was heard after this alarm was set: wait for the rest of the timeout.
        if let Some(end) = since.map(|since| since + self.timeout(candidacy))
            && !self.is_urgent
            && now < end
        {
            self.deadline = end;
            return false;
        }
        if let Some(end) = self.voting_ends(now, candidacy) {
            // The measurements may fall again, and the end with them.
            self.deadline = end.min(now + self.heartbeat_interval);
            return false;
        }
        true
    }

    /// Decides whether the campaign that begins now is urgent, and returns its cause.
    pub fn begin_campaign(&mut self, is_alone: bool, quorum_is_alive: bool) -> Cause {
        // Without a quorum no campaign can succeed, so there is no hurry.
        self.is_urgent &= quorum_is_alive;
        if is_alone {
            Cause::Alone
        } else if self.is_urgent {
            Cause::LeaderGone
        } else {
            Cause::LeaderSilent
        }
    }

    /// The moment until which this term's election may find a winner, unless that has passed.
    pub fn voting_ends(&self, now: Now, candidacy: Candidacy) -> Option<Now> {
        let end = self.voting_since? + candidacy.timeouts.vote + candidacy.rank_delay(URGENT_STEP);
        (now < end).then_some(end)
    }

    /// Sets the deadline at which a campaign without a winner is repeated. It backs off with the
    /// number of terms that have had no leader.
    pub fn await_votes(
        &mut self,
        now: Now,
        failed_terms: u64,
        candidacy: Candidacy,
        rng: &mut Rng,
    ) {
        let step = if self.is_urgent { URGENT_STEP } else { self.least_timeout / 2 };
        // Older programs report no timing, so the measurements may be too short. A candidate that
        // always gave up too soon would never win (Raft §5.6).
        let slow_terms = failed_terms.saturating_sub(QUICK_TERMS);
        let factor = 2_u32.saturating_pow(u32::try_from(slow_terms).unwrap_or(u32::MAX));
        let step = step.saturating_mul(factor).min(BACK_OFF_MAX.max(step));
        let jitter = Duration::from_micros(rng.below(step.as_micros() as u64));
        let round_trip = candidacy.timeouts.quorum_round_trip;
        self.deadline = now + (round_trip + step + candidacy.rank_delay(step / 2) + jitter);
    }
}
