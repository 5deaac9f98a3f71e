//! The coordinator of a transaction across Raft groups (the client's node) may die while groups
//! hold its locks, or before all have heard the decision. Each group's leader therefore ends the
//! transactions in its store whose coordinators are silent.
//!
//! The leader asks the *decider*, the group whose log decides the commit, and logs the answer.
//! Time-outs only say when to ask: a coordinator that is alive after all gets the same answer. If
//! the decider was restored from a backup or removed, the other groups are asked, and any commit
//! among them wins. A leader that keeps a commit decision sends `finish` (apply the prepared writes
//! and unlock) to the groups that may lack it, and then forgets the decision.
//!
//! Every member also reports *stalled* transactions to the operator: they are committed, but their
//! writes need a value that is damaged on disk.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::{Action, Layout, Participant, TransactionId};
use nodesync_base::types::{Database, Index, Key, Outcome, Unserved};
use nodesync_store::OpenTransaction;

use super::steps::Steps;
use crate::calls::Context;
use crate::node::GroupNode;

/// The silence after which a leader acts. A coordinator renews its locks three times in this time.
const SILENCE: Duration = Duration::from_millis(400);
/// The time between two checks of the store, while it has locks or decisions.
const INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait for a group. Then the leader asks again, and may reach a restored copy of the
/// group.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The transactions that this node has seen in its store.
#[derive(Default)]
pub(super) struct Recovery {
    /// The change counter of the store's lock table at the latest tick.
    pub revision: u64,
    /// For each transaction: its count of renewals (`None` for a decision), and the time at which
    /// that last changed. Every member tracks this, so that a new leader need not wait anew.
    seen: BTreeMap<TransactionId, (Option<u64>, Now)>,
    inquiries: BTreeMap<TransactionId, Inquiry>,
    /// The lost keys of stalled transactions, as this node has logged them.
    reported: BTreeMap<TransactionId, Vec<Key>>,
    look_at: Option<Now>,
    /// The store's applied index at the latest check.
    applied: Index,
}

/// The recovery steps under way for one transaction.
struct Inquiry {
    recovery_step: RecoveryStep,
    /// The number of steps without a result.
    open: usize,
    have_all_answered: bool,
    /// The decision that a group has reported. A reported commit is never replaced.
    is_committed: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RecoveryStep {
    /// Sends `resolve` to the decider, which returns its decision, or aborts if it has none.
    Decider,
    /// Sends `resolve` to all groups, because the decider's log is lost.
    Survivors,
    /// Sends `finish` to the groups that may lack this group's decision.
    Unfinished,
    /// Logs the last step in this node's own group.
    Own,
}

impl Recovery {
    /// Checks the store if that is due, and begins to recover the transactions of silent
    /// coordinators.
    pub fn tick(&mut self, cx: &mut Context<'_>, steps: &mut Steps) {
        let (now, store) = (cx.node.now(), cx.node.store());
        let has_news =
            std::mem::replace(&mut self.revision, store.groups.locks.revision()) != self.revision;
        let is_due = self.look_at.map_or(has_news, |at| at <= now);
        let Some(layout) = cx.hints.layout().filter(|_| is_due) else { return };
        let (open, decisions) =
            (store.groups.locks.open_transactions(), store.groups.locks.decisions());
        let current = open.iter().map(|open| (open.id, Some(open.renewals)));
        let current = current.chain(decisions.iter().map(|(id, _)| (*id, None)));
        let since = |id, state| {
            self.seen.get(&id).filter(|seen| seen.0 == state).map_or(now, |seen| seen.1)
        };
        self.seen = current.map(|(id, state)| (id, (state, since(id, state)))).collect();
        self.look_at = (!self.seen.is_empty()).then_some(now + INTERVAL);
        let applied = store.applied();
        let has_paused = std::mem::replace(&mut self.applied, applied) == applied;
        self.report_stalled(cx.node, &open);
        if !cx.node.is_leader() {
            return;
        }
        for OpenTransaction { id, decider, peers, is_prepared, has_staged, .. } in open {
            // A long value that is being transferred from another group is expensive to send again,
            // so its transaction should outlast an election or a slow snapshot.
            let is_in_transfer = has_staged && !is_prepared;
            // While apply waits for a snapshot, the coordinator's renewals wait in the log.
            if is_in_transfer && has_paused && cx.node.facts().commit > applied {
                self.seen.entry(id).and_modify(|(_, since)| *since = now);
            }
            if is_in_transfer && now.since(self.seen[&id].1) < cx.settings.request_timeout {
                continue;
            }
            let (recovery_step, asked) = if layout.has_log(decider) {
                (RecoveryStep::Decider, vec![decider])
            } else {
                (RecoveryStep::Survivors, remaining(layout, peers.iter().chain([&decider])))
            };
            self.ask(cx, steps, (id, recovery_step), &asked, Action::Resolve { log: decider.log });
        }
        for (id, unfinished) in decisions {
            let (asked, finish) =
                (remaining(layout, &unfinished), Action::Finish { is_committed: true });
            self.ask(cx, steps, (id, RecoveryStep::Unfinished), &asked, finish);
        }
        let unasked =
            self.inquiries.iter().filter(|(_, inquiry)| inquiry.open == 0).map(|(id, _)| *id);
        unasked.collect::<Vec<_>>().into_iter().for_each(|id| self.conclude(cx, steps, id));
    }

    /// Tells the operator once which keys hold up a committed transaction.
    fn report_stalled(&mut self, node: &mut dyn GroupNode, open: &[OpenTransaction]) {
        let lost = open.iter().map(|open| (open.id, node.store().groups.locks.lost_keys(open.id)));
        let stalled: BTreeMap<_, _> = lost.filter(|(_, keys)| !keys.is_empty()).collect();
        for (id, keys) in stalled.iter().filter(|(id, keys)| self.reported.get(id) != Some(keys)) {
            let (origin, seq) = (id.request.node, id.request.seq);
            let keys = Vec::from_iter(keys.iter().map(|key| Database::shown_key(key))).join(", ");
            node.log(format!(
                "Transaction {seq} of node {origin} needs a damaged value, and keeps its locks. \
                 If no member has a good copy, delete these keys with DEL: {keys}"
            ));
        }
        self.reported = stalled;
    }

    fn ask(
        &mut self,
        cx: &Context<'_>,
        steps: &mut Steps,
        (id, recovery_step): (TransactionId, RecoveryStep),
        asked: &[Participant],
        action: Action,
    ) {
        // Renewals come through the log, so a slow log lengthens the allowed silence.
        let is_silent = cx.node.now().since(self.seen[&id].1) >= cx.timeout(SILENCE);
        if is_silent && !self.inquiries.contains_key(&id) {
            let deadline = cx.after(CALL_TIMEOUT);
            asked
                .iter()
                .for_each(|peer| steps.add_for_recovery(peer.group, id, action.clone(), deadline));
            self.inquiries.insert(id, Inquiry::new(recovery_step, asked.len()));
        }
    }

    /// Takes the result of a step. `Unserved` means that the step was refused, or its fate is
    /// unknown.
    pub fn ended(
        &mut self,
        cx: &mut Context<'_>,
        steps: &mut Steps,
        id: TransactionId,
        result: Result<Outcome, Unserved>,
    ) {
        let Some(inquiry) = self.inquiries.get_mut(&id) else { return };
        match result {
            Ok(Outcome::Integer(decision)) => {
                inquiry.is_committed = inquiry.is_committed.max(Some(decision == 1));
            }
            Ok(Outcome::Done) => {}
            // A group that has refused `finish` will ask for the decision itself.
            Ok(Outcome::Nil) if inquiry.recovery_step != RecoveryStep::Unfinished => {}
            _ => inquiry.have_all_answered = false,
        }
        inquiry.open -= 1;
        if inquiry.open == 0 {
            self.conclude(cx, steps, id);
        }
    }

    /// Logs the decision that the answers show. If they show none, the next check asks again.
    fn conclude(&mut self, cx: &mut Context<'_>, steps: &mut Steps, id: TransactionId) {
        let Some(inquiry) = self.inquiries.remove(&id) else { return };
        let action = match (inquiry.recovery_step, inquiry.is_committed) {
            // `Salvage` commits like `Finish`, even though this group has answered a `resolve`.
            (RecoveryStep::Survivors, Some(true)) => Action::Salvage,
            (RecoveryStep::Decider | RecoveryStep::Survivors, Some(is_committed)) => {
                Action::Finish { is_committed }
            }
            (RecoveryStep::Survivors, None) if inquiry.have_all_answered => {
                let (node, seq) = (id.request.node, id.request.seq);
                cx.node.log(format!(
                    "Transaction {seq} of node {node} is aborted: the group that was to decide it \
                     is restored or removed, and no other one has committed it"
                ));
                Action::Finish { is_committed: false }
            }
            (RecoveryStep::Unfinished, _) if inquiry.have_all_answered => Action::Forget,
            _ => return,
        };
        steps.add_for_recovery(cx.hints.own(), id, action, cx.after(CALL_TIMEOUT));
        self.inquiries.insert(id, Inquiry::new(RecoveryStep::Own, 1));
    }

    /// The time at which [`Recovery::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.look_at
    }
}

impl Inquiry {
    fn new(recovery_step: RecoveryStep, open: usize) -> Inquiry {
        Inquiry { recovery_step, open, have_all_answered: true, is_committed: None }
    }
}

/// Those of these groups that are still in `layout`, the cluster's list of groups.
fn remaining<'p>(
    layout: &Layout,
    groups: impl IntoIterator<Item = &'p Participant>,
) -> Vec<Participant> {
    groups.into_iter().copied().filter(|peer| !layout.is_removed(peer.group)).collect()
}
