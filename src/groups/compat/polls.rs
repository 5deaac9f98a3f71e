//! Raft groups describe themselves to each other by gossip. A group of an older version, below
//! feature level 10, leaves out two details: its standbys and zones (the *roster*), and the
//! progress of its slot move. This file polls such a group for them with separate calls, and
//! records the answers in `Hints`, this node's knowledge of the other groups.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::GroupId;

use crate::topology::hints::Hints;
use crate::wire::message::{Body, Call};

/// The least time between two polls. Polls have no timer: the slightly slower gossip timer triggers
/// them.
const INTERVAL: Duration = Duration::from_millis(400);

/// The longest wait for an answer. By then the group may have another leader.
pub const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// The schedule of this node's polls of older groups.
#[derive(Debug, Default)]
pub struct Polls {
    ask_at: Now,
}

impl Polls {
    /// The calls that are due. A call goes to the leader first, which alone knows of its move.
    pub fn take_due(&mut self, now: Now, hints: &Hints) -> Vec<(GroupId, Call)> {
        let mut calls = Vec::new();
        let Some(layout) = hints.layout().filter(|_| now >= self.ask_at) else { return calls };
        self.ask_at = now + INTERVAL;
        for group in layout.remaining() {
            let Some((_, heard)) = hints.heard(group) else { continue };
            let rules = heard.level.rules();
            if rules.has_description_details || hints.seems_down(now, group) {
                continue;
            }
            if rules.has_standbys {
                calls.push((group, Call::Roster));
            }
            if rules.reports_moves && heard.report.layout.order.is_some() {
                calls.push((group, Call::MoveProgress));
            }
        }
        calls
    }
}

/// Records a group's answer to a poll, if there was one.
pub fn take_answer(hints: &mut Hints, group: GroupId, answer: Option<Body>) {
    match answer {
        Some(Body::Roster(roster)) => hints.set_roster(group, *roster),
        Some(Body::MoveProgress(progress)) => hints.set_move(group, progress),
        _ => {}
    }
}
