//! A strongly consistent search query must see all of a transaction or nothing, although each Raft
//! group computes its partial result (*share*) at another moment. A *round* asks each group for its
//! share. This file makes the shares of one round a consistent cut, without locks.
//!
//! Each group is told an entry of its log that was committed before the round began. The group
//! refuses its share if a later entry is a *crossing*: a transaction across groups has changed the
//! documents, or slots have moved. So each such transaction in any share was committed before the
//! round. Every other share has it too, because a share follows a ReadIndex and waits for prepared
//! transactions.
//!
//! A round counts only as a whole. Under a stream of crossings no round would count. The query then
//! asks all nodes to pause (`topology/pauses.rs`), and sends *probes*, rounds whose results are not
//! used, until the transactions under way have ended.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::TransactionId;
use nodesync_base::types::{GroupId, Rejected, RequestId};
use nodesync_service::CutCheck;

use crate::calls::{Context, OWN, Purpose};
use crate::wire::message::{Addressed, Call};

/// Probes and pauses begin after this many lost rounds. The first round may have failed only
/// because it named an old entry.
const PLAIN_ROUNDS: u32 = 2;

/// The first lease of a pause. A slow query may outlast it: a share needs the pause only until it
/// has its version of the index.
const LEASE_MIN: Duration = Duration::from_millis(100);

/// One query's search for a consistent cut.
#[derive(Debug, Default)]
pub(crate) struct QueryCut {
    /// True during a round with checks.
    is_checking: bool,
    /// True if the current round, or the next one, is a probe.
    is_probe: bool,
    /// True if the latest round has met a crossing.
    is_crossed: bool,
    lost_rounds: u32,
    crossed_rounds: u32,
    /// The time at which the query first asked for a pause.
    paused_at: Option<Now>,
    renew_at: Now,
}

impl QueryCut {
    /// Begins a round of the query with this number, which reads the keys with these prefixes.
    pub fn begin_round(
        &mut self,
        cx: &mut Context<'_>,
        number: u64,
        prefixes: &dyn Fn() -> Vec<Bytes>,
    ) {
        self.is_checking = can_check(cx);
        // A probe that has only found slots without an owner gains nothing from a pause.
        let needs_pause = mem::take(&mut self.is_crossed) || !self.is_probe;
        let now = cx.node.now();
        if needs_pause && self.crossed_rounds >= PLAIN_ROUNDS && now >= self.renew_at {
            // The lease grows, so that it also outlasts the rounds of a slow network.
            let lease = LEASE_MIN.max(now.since(*self.paused_at.get_or_insert(now)) * 2);
            self.renew_at = now + lease / 4;
            ask_for_pause(cx, number, &prefixes(), lease);
        }
    }

    /// The check for a group's share, if the round has checks.
    pub fn check(&self, cx: &Context<'_>, group: GroupId) -> Option<CutCheck> {
        let heard = cx.hints.log_of(group).and_then(|log| cx.hints.committed.get(&log));
        let applied = if group == cx.hints.own() { cx.node.store().applied() } else { 0 };
        let known = applied.max(heard.copied().unwrap_or(0));
        // A single share is a consistent cut.
        let known = if cx.hints.has_several_owners() { known } else { u64::MAX };
        self.is_checking.then_some(CutCheck { known, is_probe: self.is_probe })
    }

    /// Records that the log with this id has a crossing, at the entry `applied` or before.
    pub fn note_crossing(&mut self, cx: &mut Context<'_>, log: u64, applied: u64) {
        let known = cx.hints.committed.entry(log).or_default();
        *known = applied.max(*known);
        self.is_crossed = true;
    }

    /// Ends a round, which `is_complete` if it has covered all slots. True if its shares count.
    pub fn end_round(&mut self, is_complete: bool) -> bool {
        if !mem::take(&mut self.is_checking) {
            return true;
        }
        let counts = is_complete && !self.is_probe;
        self.lost_rounds += u32::from(!is_complete);
        self.crossed_rounds += u32::from(self.is_crossed);
        self.is_probe = !is_complete && self.lost_rounds >= PLAIN_ROUNDS;
        counts
    }

    /// True if so many rounds are lost that a single share no longer counts as progress.
    pub fn is_contended(&self) -> bool {
        self.lost_rounds >= PLAIN_ROUNDS
    }

    /// The error of a query whose deadline has passed.
    pub fn when_overdue(&self) -> Rejected {
        let has_owners = self.is_crossed || self.is_contended() && !self.is_probe;
        if has_owners { Rejected::Locked } else { Rejected::NoOwner }
    }

    /// Ends the pause of the query with this number, if it has one.
    pub fn end(&self, cx: &mut Context<'_>, number: u64) {
        if self.paused_at.is_some() {
            ask_for_pause(cx, number, &[], Duration::ZERO);
        }
    }
}

/// False during an upgrade: an older group neither checks its share nor pauses its transactions.
fn can_check(cx: &Context<'_>) -> bool {
    let hints = &*cx.hints;
    let is_old =
        |group| hints.reached_level(group).is_some_and(|level| !level.rules().has_query_cuts);
    let takes_part = |group| {
        !hints.seems_down(cx.node.now(), group)
            || hints.owners().runs().any(|(_, owner)| owner.group == group)
    };
    hints
        .layout()
        .is_some_and(|layout| !layout.remaining().any(|group| is_old(group) && takes_part(group)))
}

/// Asks all nodes to pause, because any of them may coordinate a transaction. No response is
/// awaited.
fn ask_for_pause(cx: &mut Context<'_>, number: u64, prefixes: &[Bytes], lease: Duration) {
    let Some(layout) = cx.hints.layout().cloned() else { return };
    let request = RequestId { node: cx.settings.id, boot: cx.settings.boot, seq: number };
    let id = TransactionId { log: cx.own_log(), request };
    let pause = Call::Pause { id, prefixes: prefixes.to_vec(), millis: lease.as_millis() as u64 };
    let mut nodes = vec![(id.log, OWN.to_owned())];
    for (node, address) in cx.node.facts().group.map(|it| it.members).unwrap_or_default() {
        if node != cx.settings.id {
            nodes.push((id.log, address));
        }
    }
    for group in layout.remaining().filter(|group| *group != layout.own) {
        if cx.hints.rules(group).has_query_cuts {
            let (log, addresses) = cx.hints.members(cx.node.now(), group).unwrap_or_default();
            nodes.extend(addresses.into_iter().map(|address| (log, address)));
        }
    }
    for (to, address) in nodes {
        let call = Addressed { to, call: pause.clone() };
        cx.call_at(vec![address], call, Purpose::Unawaited, cx.deadline());
    }
}
