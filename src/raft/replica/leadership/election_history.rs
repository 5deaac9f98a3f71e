//! This node's recent elections, for INFO, the health checks and its log. They decide nothing.

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Term;

use crate::replica::{Cause, Effects, Event};

/// The time for which an election counts as recent.
pub const ELECTIONS_WINDOW: Duration = Duration::from_secs(600);

/// The most recent elections that are counted.
const ELECTIONS_MAX: usize = 1_000;

/// Invariant: it holds at most `ELECTIONS_MAX` elections, oldest first.
#[derive(Debug, Default)]
pub(in crate::replica) struct ElectionHistory {
    /// The moments at which this node has entered a term.
    elections: VecDeque<Now>,
    last_cause: Option<Cause>,
    /// The term and the cause of the latest reported campaign, until this node follows a leader.
    reported: Option<(Term, Cause)>,
}

impl ElectionHistory {
    /// The number of recent elections.
    pub fn count(&self) -> usize {
        self.elections.len()
    }

    /// The cause of this node's latest campaign.
    pub fn last_cause(&self) -> Option<Cause> {
        self.last_cause
    }

    pub fn note_new_term(&mut self, now: Now) {
        if self.elections.len() == ELECTIONS_MAX {
            self.elections.pop_front();
        }
        self.elections.push_back(now);
    }

    /// Reports that this node campaigns for `term`.
    pub fn report_campaign(&mut self, term: Term, cause: Cause, effects: &mut Effects) {
        // Without a quorum a campaign repeats for ever; log it once per term and cause.
        if self.reported != Some((term, cause)) {
            effects.events.push(Event::Campaign { term, cause });
        }
        self.reported = Some((term, cause));
        self.last_cause = Some(cause);
    }

    /// Notes that this node follows a leader, so that its next campaign is news.
    pub fn note_following(&mut self) {
        self.reported = None;
    }

    pub fn forget_old(&mut self, now: Now) {
        while self.elections.pop_front_if(|at| now.since(*at) > ELECTIONS_WINDOW).is_some() {}
    }
}
