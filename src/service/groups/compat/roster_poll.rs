//! Asks a group whose description has no details for its standbys and zones.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::GroupId;

use crate::groups::calls::{Context, Ended, Purpose};
use crate::groups::message::{Body, Call};

/// The time between two questions to a group.
const INTERVAL: Duration = Duration::from_secs(2);

/// This node's questions for rosters. Gossip's timer brings the node here often enough.
#[derive(Debug, Default)]
pub struct RosterPoll {
    ask_at: Now,
}

impl RosterPoll {
    /// Asks each other group, if that is due.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        if now < self.ask_at {
            return;
        }
        let Some(layout) = cx.hints.layout().cloned() else { return };
        self.ask_at = now + INTERVAL;
        for group in layout.remaining().filter(|group| *group != layout.own) {
            let rules = cx.hints.rules(group);
            if rules.has_standbys
                && !rules.has_description_details
                && !cx.hints.seems_down(now, group)
            {
                cx.call(group, Call::Roster, Purpose::Roster(group), now + INTERVAL);
            }
        }
    }
}

/// Takes the end of a call.
pub fn ended(cx: &mut Context<'_>, group: GroupId, ended: Ended) {
    if let Ok(Body::Roster(roster)) = ended {
        cx.hints.set_roster(group, *roster);
    }
}
