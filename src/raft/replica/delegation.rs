//! Delegation: a follower's proposal that holds calls of scripts, for the leader to run.
//!
//! The leader does not append such a proposal. Its scripts run the calls
//! (`service/scripts/delegation.rs`), and their effects and replies enter the log under the
//! proposal's id. So the follower learns the result from the log, as for any other proposal.
//!
//! If anything prevents that, [`control::RETURNED`] enters the log under that id, and the follower
//! knows that nothing was done. A follower also sends that record in place of each further copy, so
//! at most one leader ever sees the calls.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{NodeId, Proposal, RequestId, control};

use super::{DelegatedResult, Effects, ReadId, Replica};

/// The leader returns calls that it has not run by then: a slow script of its own clients must not
/// hold up other nodes.
pub const DELEGATION_TIMEOUT: Duration = Duration::from_millis(400);

/// The delegated proposals at a leader.
#[derive(Debug, Default)]
pub struct Delegations {
    /// The latest one of each node.
    latest: BTreeMap<NodeId, RequestId>,
    /// The proposals that the scripts have, each with its deadline.
    running: Vec<(Proposal, Now)>,
    /// The results that are not committed, each with the read that waits for it.
    appended: Vec<(RequestId, ReadId)>,
}

impl Delegations {
    /// Ends the waits of a leader that steps down.
    pub(super) fn abandon(self, effects: &mut Effects) {
        effects.reads.extend(self.appended.into_iter().map(|(_, read)| (read, 0)));
    }
}

impl Replica {
    /// Gives a delegated proposal to this leader's scripts. Otherwise returns the proposal to
    /// append in its place.
    pub(super) fn accept_delegated(
        &mut self,
        now: Now,
        proposal: Proposal,
        effects: &mut Effects,
    ) -> Option<Proposal> {
        let (id, own) = (proposal.id, self.settings.id);
        let delegations = &mut self.leader_state()?.delegations;
        // Later rounds rely on the writes "of this id", so no id may run twice. The calls are sent
        // in one term only, so a leader need not remember those of its earlier terms.
        let may_be_copy = delegations.latest.get(&id.node).is_some_and(|latest| id <= *latest);
        if may_be_copy || id.node == own {
            return Some(returned(&proposal));
        }
        delegations.latest.insert(id.node, id);
        delegations.running.push((returned(&proposal), now + DELEGATION_TIMEOUT));
        effects.delegated.push((now, proposal));
        None
    }

    /// Appends the result of a delegated proposal.
    pub(super) fn finish_delegated(
        &mut self,
        now: Now,
        result: DelegatedResult,
        effects: &mut Effects,
    ) {
        let DelegatedResult { id, commands, read } = result;
        let is_admitted = self.may_append() && self.growth_refusal(&commands, effects).is_none();
        let Some(leader) = self.leader_state() else { return effects.reads.push((read, 0)) };
        let Delegations { running, appended, .. } = &mut leader.delegations;
        let Some(at) = running.iter().position(|(proposal, _)| proposal.id == id) else {
            return effects.reads.push((read, 0));
        };
        let (mut proposal, _) = running.remove(at);
        if is_admitted {
            proposal.commands = commands;
        }
        appended.push((id, read));
        self.replace_delegated(now, proposal, effects);
    }

    /// Returns the proposals that the scripts have not run in time.
    pub(super) fn return_overdue_delegations(&mut self, now: Now, effects: &mut Effects) {
        while let Some(leader) = self.leader_state()
            && leader.delegations.running.first().is_some_and(|(_, deadline)| *deadline <= now)
        {
            let (proposal, _) = leader.delegations.running.remove(0);
            self.replace_delegated(now, proposal, effects);
        }
    }

    fn replace_delegated(&mut self, now: Now, proposal: Proposal, effects: &mut Effects) {
        let Some(leader) = self.leader_state() else { return };
        leader.uncommitted.remove(&proposal.id);
        if leader.transfer.is_some() {
            leader.held.push(proposal);
            return self.report_delegations(effects);
        }
        self.append_batch(now, proposal, effects);
    }

    /// Grants the reads that wait for results which are committed or refused by now.
    pub(super) fn report_delegations(&mut self, effects: &mut Effects) {
        let commit = self.commit;
        let Some(leader) = self.leader_state() else { return };
        leader.delegations.appended.retain(|(id, read)| {
            let is_uncommitted = leader.uncommitted.contains(id);
            if !is_uncommitted {
                effects.reads.push((*read, commit));
            }
            is_uncommitted
        });
    }
}

fn returned(proposal: &Proposal) -> Proposal {
    Proposal { commands: Bytes::from_static(&control::RETURNED), ..*proposal }
}
