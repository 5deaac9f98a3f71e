//! Sends the steps of transactions across Raft groups, and returns each result to the step's owner.
//!
//! Each step (`lock`, `prepare`, `commit`, `finish` and so on) must enter a group's log, and a log
//! entry costs a sync. So the steps that all transactions of this node have for a group at one time
//! share a *call* (one request to that group), and so an entry. Steps that are not urgent wait for
//! the next such entry.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::{Action, GroupStep, TransactionId, TransactionStep};
use nodesync_base::types::{GroupId, Outcome, Unknown, Unserved};
use nodesync_commands::{Group, GroupStepExt};

use crate::calls::{CallResult, Context, Purpose, TransactionCall};
use crate::wire::message::Body;

/// A call of this many bytes takes no further step. So parts of long values share no entry.
const CALL_BYTES: usize = 128 << 10;

/// The part of this node that waits for the outcome of a step: an attempt (one try of a
/// transaction) by its number, or the recovery of a transaction whose coordinator is silent.
#[derive(Clone, Copy, Debug)]
pub(super) enum StepOwner {
    Attempt(u64),
    Recovery(TransactionId),
    Nobody,
}

/// The steps of one call.
#[derive(Clone, Default)]
struct StepBatch {
    commands: Vec<u8>,
    askers: Vec<StepOwner>,
    deadline: Now,
    /// A copy of the call's first steps, if those add no data and the others do.
    piggybacked: Option<Box<StepBatch>>,
}

/// The steps that have no outcome yet.
#[derive(Default)]
pub(super) struct Steps {
    /// The numbers of this node's attempts that may still lock, commit or ask for their decision.
    pub undecided: BTreeSet<u64>,
    /// The calls to send, by group and by whether they add data. A leader without memory refuses a
    /// whole entry, but must accept the steps that end transactions.
    gathered: BTreeMap<(GroupId, bool), Vec<StepBatch>>,
    /// The steps that are not urgent, and the time at which they are sent alone.
    later: BTreeMap<GroupId, (Now, StepBatch)>,
    /// The calls under way, without their commands.
    calls: BTreeMap<u64, (GroupId, StepBatch)>,
    last_number: u64,
}

impl Steps {
    /// Adds a step, which the next [`Steps::send`] sends.
    pub fn add(
        &mut self,
        group: GroupId,
        (id, action): (TransactionId, Action),
        asker: StepOwner,
        deadline: Now,
    ) {
        let floor = self.floor(id);
        self.push(group, TransactionStep { id, floor, action }, asker, deadline);
    }

    /// Adds a step of a transaction that another node may have coordinated.
    pub fn add_for_recovery(
        &mut self,
        group: GroupId,
        id: TransactionId,
        action: Action,
        deadline: Now,
    ) {
        self.push(
            group,
            TransactionStep { id, floor: 0, action },
            StepOwner::Recovery(id),
            deadline,
        );
    }

    /// Adds a step that waits until `at` to share the entry of another step.
    pub fn add_later(
        &mut self,
        group: GroupId,
        (id, action): (TransactionId, Action),
        asker: StepOwner,
        (at, deadline): (Now, Now),
    ) {
        let step = TransactionStep { id, floor: self.floor(id), action };
        let (earliest, call) = self.later.entry(group).or_insert((at, StepBatch::default()));
        *earliest = at.min(*earliest);
        call.add(step, asker, deadline);
    }

    /// Lets the next [`Steps::send`] send the steps that wait.
    pub fn hurry(&mut self) {
        self.later.values_mut().for_each(|(at, _)| *at = Now(0));
    }

    /// Tells the group that this node awaits the decision of no attempt below the returned number.
    fn floor(&self, id: TransactionId) -> u64 {
        self.undecided.first().map_or(id.request.seq, |first| id.request.seq.min(*first))
    }

    fn push(&mut self, group: GroupId, step: TransactionStep, asker: StepOwner, deadline: Now) {
        let grows = Group::transaction_grows(&step);
        let calls = self.gathered.entry((group, grows)).or_default();
        if calls.last().is_none_or(|call| call.commands.len() >= CALL_BYTES) {
            let waiting = self.later.remove(&group).map(|(_, call)| call);
            let piggybacked = waiting.as_ref().filter(|_| grows).cloned().map(Box::new);
            calls.push(StepBatch { piggybacked, ..waiting.unwrap_or_default() });
        }
        calls.last_mut().expect("it was added above").add(step, asker, deadline);
    }

    /// Sends the steps that are due.
    pub fn send(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        for (group, (_, call)) in self.later.extract_if(.., |_, (at, _)| *at <= now) {
            self.gathered.entry((group, false)).or_default().push(call);
        }
        for ((group, _), calls) in mem::take(&mut self.gathered) {
            for mut call in calls {
                self.last_number += 1;
                let purpose = Purpose::Transaction(TransactionCall::Steps(self.last_number));
                cx.write(group, mem::take(&mut call.commands).into(), purpose, call.deadline);
                self.calls.insert(self.last_number, (group, call));
            }
        }
    }

    /// Takes the result of a call. Returns the result of each of its steps. `Unserved` means that
    /// the step was refused, or that its fate is unknown.
    pub fn ended(
        &mut self,
        number: u64,
        ended: CallResult,
    ) -> Vec<(StepOwner, Result<Outcome, Unserved>)> {
        let (outcomes, unserved) = match ended {
            Ok(Body::Outcomes(outcomes)) => (outcomes, Unknown::Forgotten.into()),
            Ok(_) => (Vec::new(), Unknown::Forgotten.into()),
            Err(unserved) => (Vec::new(), unserved),
        };
        let Some((group, mut call)) = self.calls.remove(&number) else { return Vec::new() };
        // The leader has refused these steps only because the others add data. Send them again
        // alone.
        if let Some(again) = call.piggybacked.filter(|_| unserved.is_lack_of_space()) {
            call.askers.drain(..again.askers.len());
            self.gathered.entry((group, false)).or_default().push(*again);
        }
        let mut outcomes = outcomes.into_iter();
        call.askers.into_iter().map(|asker| (asker, outcomes.next().ok_or(unserved))).collect()
    }

    /// The time at which [`Steps::send`] has work.
    pub fn next_at(&self) -> Option<Now> {
        let at_once = (!self.gathered.is_empty()).then_some(Now(0));
        at_once.or_else(|| self.later.values().map(|(at, _)| *at).min())
    }
}

impl StepBatch {
    fn add(&mut self, step: TransactionStep, asker: StepOwner, deadline: Now) {
        self.commands.extend_from_slice(&GroupStep::Transaction(Box::new(step)).command());
        self.askers.push(asker);
        self.deadline = self.deadline.max(deadline);
    }
}
