//! A group leaves the cluster by an entry in its own log, so a group that has lost its data
//! directories could never leave. Until it does, backups of the cluster fail, and no restored group
//! is confirmed. This file removes such a group at an operator's request, if it owns no slots.
//!
//! Each node lists the groups that are *dispensable* for its own group: they have long been silent,
//! and no slot, move or transaction depends on them. Gossip carries these lists. If all groups
//! agree, the asked node logs the report that the dead group would have sent after its `leave`. The
//! removal then spreads like any other, and reaches the silent group too if it ever comes back.
//!
//! Like a restore, this relies on the operator: the silent group must not get slots meanwhile. The
//! metadata group is never dispensable, because the others may lack its latest users.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::{GossipReport, GroupStep, Layout, Ownership};
use nodesync_base::types::{GroupId, UnixTime};
use nodesync_commands::GroupStepExt;

use crate::calls::{Context, GossipPurpose, Purpose};

/// A group counts as dead after this silence. An election or a restart takes less.
const SILENCE: Duration = Duration::from_secs(8);

/// Another group's list counts for this long. Gossip renews it twice a second.
const LIST_AGE_MAX: Duration = Duration::from_secs(3);

/// The silent groups that this node's group does not need.
pub(crate) fn dispensable(cx: &Context<'_>) -> Vec<GroupId> {
    let (Some(layout), now) = (cx.hints.layout(), cx.node.now()) else { return Vec::new() };
    let is_silent = |(group, since): &(&GroupId, &Now)| {
        now.since(**since) >= SILENCE
            && cx.hints.heard(**group).is_none_or(|(at, _)| now.since(*at) >= SILENCE)
    };
    let silent = cx.hints.dead_groups.listening_since.iter().filter(is_silent);
    silent.map(|(group, _)| *group).filter(|group| !is_needed(cx, layout, *group)).collect()
}

/// True if this group may still depend on the log of `group`.
fn is_needed(cx: &Context<'_>, layout: &Layout, group: GroupId) -> bool {
    // Gossip may know of slots that this log lacks, and the other way round.
    let owns_slots = [&layout.owners, &cx.hints.owners()]
        .iter()
        .any(|owners| owners.runs().any(|(_, owner)| owner.group == group));
    let has_move = layout.order.is_some_and(|order| order.to == group)
        || layout.leaving.is_some_and(|leaving| leaving.to.group == group)
        || layout.arriving.is_some_and(|arriving| arriving.from == group);
    // Its log may hold the commit of an acknowledged transaction.
    let deciders = cx.node.store().groups.locks.deciders_awaited_since(UnixTime(u64::MAX));
    owns_slots || has_move || deciders.contains(&group) || layout.metadata_group() == group
}

/// Finds the groups that are dispensable for all groups.
pub(crate) fn refresh(cx: &mut Context<'_>, layout: &Layout) {
    let (now, facts) = (cx.node.now(), cx.node.facts());
    // A node without a leader may itself be the one that is cut off, and its layout may be old.
    let may_judge = facts.leader.is_some()
        && cx.node.store().applied() >= facts.awaited
        && facts.level.rules().has_group_removal
        && matches!(layout.ownership, Ownership::Valid | Ownership::Unconfirmed(_));
    let others = || layout.remaining().filter(|group| *group != layout.own);
    let state = &mut cx.hints.dead_groups;
    state.lists.retain(|_, (at, _)| now.since(*at) < LIST_AGE_MAX);
    let since = |group| (group, state.listening_since.get(&group).copied().unwrap_or(now));
    state.listening_since = others().filter(|_| may_judge).map(since).collect();
    let dead = dispensable(cx);
    let state = &mut cx.hints.dead_groups;
    let agrees = |other: GroupId| {
        state.lists.get(&other).is_some_and(|(_, list)| dead.iter().all(|it| list.contains(it)))
    };
    let is_unanimous = others().filter(|other| !dead.contains(other)).all(agrees);
    state.removable = if is_unanimous { dead } else { Vec::new() };
}

/// Proposes the removal that an operator has requested, if the group is still removable.
pub(crate) fn remove_requested(cx: &mut Context<'_>, layout: &Layout) {
    let Some(number) = cx.hints.dead_groups.requested.take() else { return };
    refresh(cx, layout);
    let is_removable = cx.hints.dead_groups.removable.contains(&number);
    let Some(group) = layout.groups.get(&number).filter(|_| is_removable).cloned() else { return };
    let Some(mut left) = layout.for_newcomer(group.founding.id) else { return };
    left.leave(0);
    // A log takes no removal without a copy of the metadata. This copy has the lowest version, so
    // it replaces nothing.
    let metadata = cx.node.store().metadata().snapshot().encode_copy(cx.node.facts().level);
    let report = GossipReport { layout: left, applied: 0, group, metadata: Some(metadata) };
    let step = GroupStep::Learn(Box::new(report)).command();
    cx.write(layout.own, step, Purpose::Gossip(GossipPurpose::Learn(number)), cx.deadline());
}
