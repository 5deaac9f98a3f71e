//! Delegation: a follower's proposal that holds calls of scripts, for the leader to run.
//!
//! The leader does not append such a proposal. Its scripts run the calls
//! (`script_runs/delegation.rs`), and their effects and replies enter the log under the
//! proposal's id. So the follower learns the result from the log, as for any other proposal.
//!
//! If anything prevents that, [`control::RETURNED`] enters the log under that id, and the follower
//! knows that nothing was done. A follower also sends that record in place of each further copy, so
//! at most one leader ever sees the calls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Index, NodeId, Proposal, RequestId, control};

use crate::replica::{DelegatedResult, Effects, ReadId};

/// The leader returns calls that it has not run by then: a slow script of its own clients must not
/// hold up other nodes.
pub const DELEGATION_TIMEOUT: Duration = Duration::from_millis(400);

/// The delegated proposals at a leader.
///
/// Invariant: the scripts get each id at most once.
#[derive(Debug, Default)]
pub(in crate::replica) struct Delegations {
    /// The latest one of each node.
    latest: BTreeMap<NodeId, RequestId>,
    /// The proposals that the scripts have, each with its deadline.
    running: Vec<(Proposal, Now)>,
    /// The results that are not committed, each with the read that waits for it.
    appended: Vec<(RequestId, ReadId)>,
}

impl Delegations {
    /// Gives a delegated proposal to the scripts of this `leader`. Otherwise returns the proposal
    /// to append in its place.
    pub fn accept(
        &mut self,
        now: Now,
        leader: NodeId,
        proposal: Proposal,
        effects: &mut Effects,
    ) -> Option<Proposal> {
        let id = proposal.id;
        // Later rounds rely on the writes "of this id", so no id may run twice. The calls are sent
        // in one term only, so a leader need not remember those of its earlier terms.
        let may_be_copy = self.latest.get(&id.node).is_some_and(|latest| id <= *latest);
        if may_be_copy || id.node == leader {
            return Some(returned(&proposal));
        }
        self.latest.insert(id.node, id);
        self.running.push((returned(&proposal), now + DELEGATION_TIMEOUT));
        effects.delegated.push((now, proposal));
        None
    }

    /// Takes in a result of the scripts. Returns the proposal to append, unless it comes too late.
    pub fn finish(
        &mut self,
        result: DelegatedResult,
        is_admitted: bool,
        effects: &mut Effects,
    ) -> Option<Proposal> {
        let DelegatedResult { id, commands, read } = result;
        let Some(at) = self.running.iter().position(|(proposal, _)| proposal.id == id) else {
            // It was returned meanwhile, or this node has stepped down.
            effects.reads.push((read, 0));
            return None;
        };
        let (mut proposal, _) = self.running.remove(at);
        if is_admitted {
            proposal.commands = commands;
        }
        self.appended.push((id, read));
        Some(proposal)
    }

    /// Takes the proposal to append in place of calls that the scripts have not run in time.
    pub fn take_overdue(&mut self, now: Now) -> Option<Proposal> {
        let (_, deadline) = self.running.first()?;
        (*deadline <= now).then(|| self.running.remove(0).0)
    }

    /// Grants the reads that wait for results which are committed or refused by now.
    pub fn report(
        &mut self,
        uncommitted: &BTreeSet<RequestId>,
        commit: Index,
        effects: &mut Effects,
    ) {
        self.appended.retain(|(id, read)| {
            let is_uncommitted = uncommitted.contains(id);
            if !is_uncommitted {
                effects.reads.push((*read, commit));
            }
            is_uncommitted
        });
    }

    /// Ends the waits of a leader that steps down.
    pub fn abandon(self, effects: &mut Effects) {
        effects.reads.extend(self.appended.into_iter().map(|(_, read)| (read, 0)));
    }
}

fn returned(proposal: &Proposal) -> Proposal {
    Proposal { commands: Bytes::from_static(&control::RETURNED), ..*proposal }
}
