//! After a restore of the whole cluster, or if all nodes of a Raft group have moved at once, the
//! addresses in the layout (the log's record of all groups) are wrong, and gossip cannot reach the
//! group. This file finds the group again.
//!
//! While a group is silent, a node asks other nodes in turn where that group is: the node of
//! `--extend` (through which its group has joined), the members of its own group, and the other
//! groups. The call also describes the asking group. This file answers such calls too, and lets the
//! leader log the new addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::{Group, GroupStep, Layout};
use nodesync_base::types::{GroupId, Rejected};
use nodesync_commands::GroupStepExt;

use super::{Recipient, describe};
use crate::calls::{CallResult, Context, OWN, Purpose};
use crate::wire::message::{Addressed, Body, Call};

/// The time between two calls. A call waits for at most four times as long.
const INTERVAL: Duration = Duration::from_millis(250);

/// A group that has not described itself for this long may have new addresses. Gossip asks more
/// often than this.
const SILENCE: Duration = Duration::from_millis(1_500);

/// The least time between two log entries with a group's addresses, because its members may
/// disagree on them.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// This node's search for silent groups.
#[derive(Debug, Default)]
pub(crate) struct Discovery {
    /// The time at which this node first had a layout.
    since: Option<Now>,
    look_at: Now,
    /// The number of calls so far, which picks the next node to ask.
    questions: usize,
    is_searching: bool,
    /// When the addresses of each group may be logged again.
    log_at: BTreeMap<GroupId, Now>,
}

impl Discovery {
    /// Asks for the silent groups, and logs the addresses of those that have moved.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        let Some(layout) = cx.hints.layout().filter(|_| self.look_at <= now).cloned() else {
            return;
        };
        self.look_at = now + INTERVAL;
        let since = *self.since.get_or_insert(now);
        let is_missing = |(number, logged): (&GroupId, &Group)| match cx.hints.heard(*number) {
            _ if *number == layout.own => false,
            Some((at, _)) => now.since(*at) >= SILENCE,
            None => logged.members.is_empty() || now.since(since) >= SILENCE,
        };
        self.is_searching = layout.groups.iter().any(is_missing);
        if self.is_searching {
            self.ask(cx, &layout);
        }
        if cx.node.is_leader() {
            self.log_addresses(cx, &layout);
        }
    }

    fn ask(&mut self, cx: &mut Context<'_>, layout: &Layout) {
        let Some(mut own) =
            describe(cx, Recipient::Unknown).filter(|own| own.level.rules().has_discovery)
        else {
            return;
        };
        own.report.metadata = None;
        let members = own.report.group.members.iter().filter(|(id, _)| *id != cx.settings.id);
        let members = members.map(|(_, address)| address.clone());
        let knows_call = |group: &&GroupId| cx.hints.rules(**group).has_discovery;
        let others =
            layout.groups.keys().filter(knows_call).filter(|group| is_audible(cx, **group));
        let others = others
            .filter_map(|group| cx.hints.members(cx.node.now(), *group)?.1.into_iter().next());
        // The node of --extend may be too old for the call. It then refuses it.
        let all = cx.settings.extends.clone().into_iter().chain(members).chain(others);
        let all: Vec<String> = all.filter(|address| address != OWN).collect();
        if let Some(place) = self.questions.checked_rem(all.len()) {
            self.questions += 1;
            let call = Addressed { to: 0, call: Call::Locate(Box::new(own)) };
            let until = cx.node.now() + cx.settings.request_timeout.min(4 * INTERVAL);
            cx.call_at(vec![all[place].clone()], call, Purpose::Discovery, until);
        }
    }

    /// Logs the addresses of each group that is at none of its logged addresses. A node that
    /// restarts then finds the group by itself.
    fn log_addresses(&mut self, cx: &mut Context<'_>, layout: &Layout) {
        let now = cx.node.now();
        for (&group, logged) in &layout.groups {
            let Some(heard) = cx.hints.heard(group).map(|(_, heard)| &heard.report.group) else {
                continue;
            };
            let has_moved = logged.has_same_members(heard)
                && heard.members.iter().all(|member| !logged.members.contains(member));
            let is_due = self.log_at.get(&group).is_none_or(|at| *at <= now);
            if has_moved && is_due && cx.node.facts().level.rules().has_discovery {
                self.log_at.insert(group, now + LOG_INTERVAL);
                let step = GroupStep::Relocate(group, heard.clone()).command();
                cx.write(layout.own, step, Purpose::Discovery, cx.deadline());
            }
        }
    }

    /// The time at which [`Discovery::tick`] has work. Otherwise gossip's timer is often enough.
    pub fn next_at(&self) -> Option<Now> {
        self.is_searching.then_some(self.look_at)
    }
}

/// Takes the result of a call.
pub(crate) fn ended(cx: &mut Context<'_>, ended: CallResult) {
    let Ok(Body::Located { cluster, groups }) = ended else { return };
    if cx.hints.layout().is_some_and(|layout| layout.cluster != cluster) {
        let line = "A group is missing, and the node of --extend belongs to another cluster";
        return cx.node.log(line.into());
    }
    for (group, addresses) in groups {
        if group != cx.hints.own() && !is_audible(cx, group) {
            cx.hints.suggest(group, addresses);
        }
    }
}

/// The response to [`Call::Locate`]: the addresses of this group, and of the groups that answer
/// this node.
pub(crate) fn locate(cx: &Context<'_>) -> Body {
    let Some((layout, own)) = cx.hints.layout().zip(cx.node.facts().group) else {
        return Body::Unserved(Rejected::Loading.into());
    };
    let heard = layout.groups.keys().filter(|group| is_audible(cx, **group));
    let heard = heard.filter_map(|group| Some((*group, &cx.hints.heard(*group)?.1.report.group)));
    let addresses = |(number, group): (GroupId, &Group)| {
        let addresses = group.members.iter().map(|(_, address)| address.clone());
        (number, addresses.filter(|address| address != OWN).collect())
    };
    let groups = heard.chain([(layout.own, &own)]).map(addresses).collect();
    Body::Located { cluster: layout.cluster, groups }
}

/// True if another group has described itself lately.
fn is_audible(cx: &Context<'_>, group: GroupId) -> bool {
    cx.hints.heard(group).is_some_and(|(at, _)| cx.node.now().since(*at) < SILENCE)
}
