//! A group leaves the cluster by an entry in its own log, so a group that has lost its data
//! directories could never leave. Until it does, backups of the cluster fail, and no restored group
//! is confirmed. This file removes such a group at an operator's request, if it owns no slots.
//!
//! Each node lists the groups that are *dispensable* for its own group: they have long been silent,
//! and no slot, move or transaction depends on them. Gossip carries these lists. If all groups
//! agree, the asked node logs the report that the dead group would have sent after its `leave`. The
//! removal then spreads like any other, and reaches the silent group too if it ever comes back.
//!
//! A list is also a promise, because the silent group may return before all groups have logged its
//! removal. The node then moves no slots to that group, and prepares no transaction for it to
//! decide, until it knows that no group has used the list. No log keeps the promise, so a restart
//! forgets it. Like a restore, a removal therefore needs an operator who keeps the group stopped.
//!
//! The metadata group is never dispensable, because the others may lack its latest users.

use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::{Action, GossipReport, GroupStep, Layout, Ownership};
use nodesync_base::types::{GroupId, UnixTime};
use nodesync_commands::{Command, GroupStepExt};

use crate::calls::{Context, GossipPurpose, Purpose};
use crate::wire::message::Call;

/// A group counts as dead after this silence. An election or a restart takes less.
const SILENCE: Duration = Duration::from_secs(8);

/// Another group's list, or a ReadIndex, counts for this long. Both are renewed twice a second.
const LIST_AGE_MAX: Duration = Duration::from_secs(3);

/// A removal that rests on a list has this long to reach a log: the list's life, and as long again.
const PROMISE: Duration = LIST_AGE_MAX.saturating_mul(2);

/// The silent groups that this node's group does not need.
pub(crate) fn dispensable(cx: &Context<'_>) -> Vec<GroupId> {
    // A follower or a standby may lag, and lack the entry that makes a group needed.
    let is_fresh = |at: Now| cx.node.now().since(at) < LIST_AGE_MAX;
    if cx.hints.dead_groups.read_index_at.is_some_and(is_fresh) { unneeded(cx) } else { Vec::new() }
}

/// The silent groups that nothing in this node's store depends on.
fn unneeded(cx: &Context<'_>) -> Vec<GroupId> {
    let (Some(layout), now) = (cx.node.store().layout(), cx.node.now()) else { return Vec::new() };
    let is_silent = |(group, since): &(&GroupId, &Now)| {
        now.since(**since) >= SILENCE
            && cx.hints.heard(**group).is_none_or(|(at, _)| now.since(*at) >= SILENCE)
    };
    let silent = cx.hints.dead_groups.listening_since.iter().filter(is_silent);
    silent.map(|(group, _)| *group).filter(|group| !is_needed(cx, &layout, *group)).collect()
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
    update_promises(cx, layout);
    let dead = dispensable(cx);
    let state = &mut cx.hints.dead_groups;
    let agrees = |other: GroupId| {
        state.lists.get(&other).is_some_and(|(_, list)| dead.iter().all(|it| list.contains(it)))
    };
    let is_unanimous = others().filter(|other| !dead.contains(other)).all(agrees);
    state.removable = if is_unanimous { dead } else { Vec::new() };
}

/// Renews the promises about the groups that are still silent, and ends those that are used up.
fn update_promises(cx: &mut Context<'_>, layout: &Layout) {
    let now = cx.node.now();
    let mut promises = std::mem::take(&mut cx.hints.dead_groups.promises);
    // A call for this node's list brings the caller's description, so an unheard group has no list.
    let may_have_list = |group: &GroupId| {
        *group == layout.own
            || cx.hints.heard(*group).is_some_and(|(at, _)| now.since(*at) < LIST_AGE_MAX)
    };
    for silent in unneeded(cx) {
        let holders = layout.remaining().filter(may_have_list);
        promises.entry(silent).or_default().extend(holders.map(|holder| (holder, now)));
    }
    // Time alone proves nothing about another group: a partition may hide the removal in its log.
    let has_not_removed = |holder: GroupId, promised_at: Now| match cx.hints.heard(holder) {
        Some((at, heard)) => {
            at.since(promised_at) >= PROMISE && !layout.lacks_removals_of(&heard.report.layout)
        }
        // Only this node's own group and the removed groups are unheard.
        None => now.since(promised_at) >= PROMISE,
    };
    promises.retain(|_, holders| {
        holders.retain(|holder, promised_at| !has_not_removed(*holder, *promised_at));
        !holders.is_empty()
    });
    cx.hints.dead_groups.promises = promises;
}

/// Begins a ReadIndex if a group seems dispensable. A healthy cluster makes no such call.
pub(crate) fn ask_for_read_index(cx: &mut Context<'_>, layout: &Layout) {
    if !unneeded(cx).is_empty() {
        let call = Call::Read { commands: Bytes::new(), is_eventual: false };
        let now = cx.node.now();
        let purpose = Purpose::Gossip(GossipPurpose::ReadIndex(now));
        cx.call(layout.own, call, purpose, now + LIST_AGE_MAX);
    }
}

/// Takes the success of a ReadIndex.
pub(crate) fn take_read_index(cx: &mut Context<'_>, began_at: Now) {
    let state = &mut cx.hints.dead_groups;
    state.read_index_at = state.read_index_at.max(Some(began_at));
    if let Some(layout) = cx.node.store().layout() {
        refresh(cx, &layout);
    }
}

/// True if the command prepares a transaction whose decider may be about to be removed. The removal
/// would abort the transaction here, even after the decider has acknowledged its commit.
pub(crate) fn breaks_promise(cx: &Context<'_>, command: &Command<'_>) -> bool {
    let Command::Group(group) = command else { return false };
    let GroupStep::Transaction(step) = &*group.step else { return false };
    let Action::Prepare { decider, .. } = &step.action else { return false };
    cx.hints.dead_groups.may_be_removed(decider.group)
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
    // A later copy of the write would outlive the promises.
    let deadline = cx.node.now() + (PROMISE - LIST_AGE_MAX);
    cx.write(layout.own, step, Purpose::Gossip(GossipPurpose::Learn(number)), deadline);
}
