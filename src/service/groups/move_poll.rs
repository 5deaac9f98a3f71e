//! While slots move, every node asks the source's leader for the rate and the time left. Gossip
//! cannot carry them: older programs must still read a description.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::GroupId;

use super::calls::{Context, Ended, OWN, Purpose};
use super::message::{Addressed, Body, Call};

/// The least time between two questions to a source. Gossip's timer, which is a little slower,
/// brings the node here.
const INTERVAL: Duration = Duration::from_millis(400);

/// The longest wait for an answer. By then the source may have another leader.
const PATIENCE: Duration = Duration::from_secs(1);

/// This node's questions to the leaders of the groups that give slots away.
#[derive(Debug, Default)]
pub(super) struct MovePoll {
    ask_at: Now,
}

impl MovePoll {
    /// Asks each source, if that is due.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        if now < self.ask_at {
            return;
        }
        self.ask_at = now + INTERVAL;
        let sources = sources(cx);
        cx.hints.keep_moves(|group| sources.contains_key(&group));
        for (group, (to, address)) in sources {
            let call = Addressed { to, call: Call::MoveProgress };
            cx.call_at(vec![address], call, Purpose::MoveProgress(group), now + PATIENCE);
        }
    }
}

/// For each group with an order: the id of its log, and the address of its leader.
fn sources(cx: &Context<'_>) -> BTreeMap<GroupId, (u64, String)> {
    let Some(layout) = cx.hints.layout() else { return BTreeMap::new() };
    let source = |number: GroupId| {
        let (group, leader, level) = if number == layout.own {
            let facts = layout.order.map(|_| cx.node.facts())?;
            if facts.leader == Some(cx.settings.id) {
                return Some((cx.own_log(), OWN.to_owned()));
            }
            (facts.group?, facts.leader?, facts.level)
        } else {
            let (_, heard) =
                cx.hints.heard(number).filter(|it| it.1.report.layout.order.is_some())?;
            (heard.report.group.clone(), heard.leader?, heard.level)
        };
        let (_, address) = group.members.into_iter().find(|(id, _)| *id == leader)?;
        // An older program does not know the call.
        (level.rules().reports_moves && address != OWN).then_some((group.founding.id, address))
    };
    layout.groups.keys().filter_map(|number| Some((*number, source(*number)?))).collect()
}

/// Takes the end of a call.
pub(super) fn ended(cx: &mut Context<'_>, group: GroupId, ended: Ended) {
    let progress = if let Ok(Body::MoveProgress(progress)) = ended { progress } else { None };
    cx.hints.set_move(group, progress);
}
