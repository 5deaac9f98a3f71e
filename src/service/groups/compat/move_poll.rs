//! Asks a group whose description has no details for the rate and the time left of its move.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::GroupId;

use crate::groups::calls::{Context, Ended, OWN, Purpose};
use crate::groups::message::{Addressed, Body, Call};

/// The least time between two questions to a source. Gossip's timer, which is a little slower,
/// brings the node here.
const INTERVAL: Duration = Duration::from_millis(400);

/// The longest wait for an answer. By then the source may have another leader.
const TIMEOUT: Duration = Duration::from_secs(1);

/// This node's questions to the leaders of the groups that give slots away.
#[derive(Debug, Default)]
pub struct MovePoll {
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
        for (group, (to, address)) in sources(cx) {
            let call = Addressed { to, call: Call::MoveProgress };
            cx.call_at(vec![address], call, Purpose::MoveProgress(group), now + TIMEOUT);
        }
    }
}

/// For each such group that moves slots: the id of its log, and the address of its leader.
fn sources(cx: &Context<'_>) -> BTreeMap<GroupId, (u64, String)> {
    let source = |number: &GroupId| {
        let (_, heard) = cx.hints.heard(*number).filter(|it| it.1.report.layout.order.is_some())?;
        let group = &heard.report.group;
        let (_, address) = group.members.iter().find(|(id, _)| Some(*id) == heard.leader)?;
        let rules = heard.level.rules();
        let is_asked = rules.reports_moves && !rules.has_description_details && address != OWN;
        is_asked.then(|| (*number, (group.founding.id, address.clone())))
    };
    cx.hints.layout().iter().flat_map(|layout| layout.groups.keys()).filter_map(source).collect()
}

/// Takes the end of a call.
pub fn ended(cx: &mut Context<'_>, group: GroupId, ended: Ended) {
    let progress = if let Ok(Body::MoveProgress(progress)) = ended { progress } else { None };
    cx.hints.set_move(group, progress);
}
