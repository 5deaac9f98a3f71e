//! Time-outs must fit the slowest Raft group, and operators want to see standbys and zones (the
//! *roster*), and the progress of slot moves. Gossip carries these figures as the optional
//! [`Details`] of a group's description. This file produces this group's details, records those of
//! other groups, and forgets stale ones.

use std::collections::BTreeSet;
use std::time::Duration;

use nodesync_base::types::GroupId;
use nodesync_base::types::groups::Layout;

use crate::calls::{Context, GossipPurpose, Purpose};
use crate::wire::message::{Addressed, Call, Details};

/// The details of a group are forgotten after this silence.
const DETAILS_AGE_MAX: Duration = Duration::from_millis(1_500);

/// The details that this node knows of its own group.
pub(crate) fn own_details(cx: &Context<'_>) -> Details {
    let facts = cx.node.facts();
    Details {
        commit_micros: Some(facts.commit_time.as_micros() as u64),
        roster: Some(facts.roster),
        move_progress: cx.hints.meter.progress(cx.node.now()),
    }
}

/// Records the details of a group, whose answer has taken `round_trip`.
pub(crate) fn take_details(
    cx: &mut Context<'_>,
    group: GroupId,
    details: Details,
    round_trip: Duration,
) {
    // The timeouts of transactions, moves and backups follow the slowest group.
    if let Some(micros) = details.commit_micros
        && let Some(log) = cx.hints.log_of(group)
    {
        let latency = cx.calls.latencies.entry(log).or_default();
        latency.round_trip.note(cx.node.now(), round_trip);
        latency.commit = Duration::from_micros(micros);
    }
    if let Some(roster) = details.roster.filter(|_| group != cx.hints.own()) {
        cx.hints.set_roster(group, roster);
    }
    cx.hints.set_move(group, details.move_progress);
}

/// Records the details of this node's own group.
pub(crate) fn refresh_own_details(cx: &mut Context<'_>, layout: &Layout) {
    let mut details = own_details(cx);
    if layout.order.is_some() && !cx.node.is_leader() {
        // The group has an order to move slots, and only the leader knows the progress.
        details.move_progress = cx.hints.move_of(layout.own);
        let facts = cx.node.facts();
        let mut members = facts.group.into_iter().flat_map(|group| group.members);
        if facts.level.rules().reports_moves
            && let Some((_, leader)) = members.find(|(id, _)| Some(*id) == facts.leader)
        {
            let call = Addressed { to: cx.own_log(), call: Call::MoveProgress };
            cx.call_at(
                vec![leader],
                call,
                Purpose::Gossip(GossipPurpose::AskOwn),
                cx.node.now() + DETAILS_AGE_MAX,
            );
        }
    }
    take_details(cx, layout.own, details, Duration::ZERO);
}

/// Forgets the moves that have ended, and the latencies of groups that have fallen silent. Longer
/// time-outs for a silent group would only block the keys of the others.
pub(crate) fn forget_stale_details(cx: &mut Context<'_>, layout: &Layout) {
    let now = cx.node.now();
    let mut logs = BTreeSet::from([cx.own_log()]);
    let mut sources = BTreeSet::from_iter(layout.order.map(|_| layout.own));
    for group in layout.remaining() {
        if let Some((_, heard)) =
            cx.hints.heard(group).filter(|(at, _)| now.since(*at) < DETAILS_AGE_MAX)
        {
            logs.insert(heard.report.group.founding.id);
            sources.extend(heard.report.layout.order.map(|_| group));
        }
    }
    cx.calls.latencies.retain(|log, _| logs.contains(log));
    cx.hints.keep_moves(|group| sources.contains(&group));
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use nodesync_base::codec::ByteForm;

    use super::*;
    use crate::wire::message::{MoveProgress, Roster};

    #[test]
    fn a_reader_skips_the_fields_of_a_newer_version() {
        let move_progress = Some(MoveProgress { bytes_per_second: 9, seconds_left: 2 });
        let all =
            Details { commit_micros: Some(7), roster: Some(Roster::default()), move_progress };
        for details in [all, Details::default()] {
            let mut fields = Vec::<(u8, Bytes)>::from_bytes(&details.to_bytes()).unwrap();
            fields.insert(0, (200, "newer".into()));
            assert_eq!(Details::from_bytes(&fields.to_bytes()), Ok(details));
        }
    }
}
