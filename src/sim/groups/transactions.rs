//! The invariants of transactions across groups, checked on the committed states.

use nodesync_base::types::groups::{
    Action, GroupStep, Participant, TransactionId, TransactionStep,
};
use nodesync_base::types::{Entry, Payload};
use nodesync_store::OpenTransaction;

use super::federation::Federation;
use super::setters::is_joined;

const ALL_OR_NONE: &str = "each group does what the decider has decided";

/// The steps of transactions among these.
fn transaction_steps(steps: &[GroupStep]) -> impl Iterator<Item = &TransactionStep> {
    steps.iter().filter_map(|step| match step {
        GroupStep::Transaction(step) => Some(&**step),
        _ => None,
    })
}

impl Federation {
    /// The transactions that a group has prepared and not finished.
    pub fn in_doubt(&self, place: usize) -> Vec<OpenTransaction> {
        let mut open = self.ownership.states[place].store().groups.locks.open_transactions();
        open.retain(|transaction| transaction.is_prepared);
        open
    }

    /// True if no group has a lock.
    pub fn are_unlocked(&self) -> bool {
        self.ownership
            .states
            .iter()
            .all(|state| state.store().groups.locks.open_transactions().is_empty())
    }

    /// True if no group keeps a decision for another one.
    pub fn have_forgotten_decisions(&self) -> bool {
        self.ownership.states.iter().all(|state| state.store().groups.locks.decisions().is_empty())
    }

    /// The id of a group's log.
    pub fn log_of(&self, place: usize) -> u64 {
        self.ownership.states[place].founding().map_or(0, |founding| founding.id)
    }

    /// The place of a participant; `None` once it is restored.
    pub fn place_of(&self, participant: Participant) -> Option<usize> {
        (0..self.worlds.len()).find(|place| self.log_of(*place) == participant.log)
    }

    /// A group is about to apply an entry with these steps. Returns its transactions in doubt.
    pub fn before_transactions(
        &mut self,
        place: usize,
        entry: &Entry,
        steps: &[GroupStep],
    ) -> Vec<OpenTransaction> {
        let store = self.ownership.states[place].store();
        if let Payload::Merge(writes) = &entry.payload
            && writes.iter().any(|write| store.groups.locks.is_locked(write.key()))
        {
            self.coverage.count("eventual writes to a locked key");
        }
        for TransactionStep { id, action, .. } in transaction_steps(steps) {
            self.coverage.count(match action {
                Action::Commit { .. } if store.groups.locks.has_committed(*id) => {
                    "commits that came again"
                }
                Action::Lock { .. } => "transactions that locked first",
                Action::Resolve { .. } => "decisions asked for",
                _ => continue,
            });
        }
        self.in_doubt(place)
    }

    /// The group has applied that entry. True if it has prepared or committed a transaction.
    pub fn follow_transactions(
        &mut self,
        place: usize,
        steps: &[GroupStep],
        mut before: Vec<OpenTransaction>,
    ) -> bool {
        let after = self.in_doubt(place);
        let log = self.log_of(place);
        let mut has_progress = false;
        let entry = self.ownership.states[place].store().applied();
        for TransactionStep { id, action, .. } in transaction_steps(steps) {
            let is_in_doubt = after.iter().any(|open| open.id == *id);
            let has_committed =
                self.ownership.states[place].store().groups.locks.has_committed(*id);
            let progress = self.transactions.entry(*id).or_default();
            let position = before.iter().position(|open| open.id == *id);
            match (action, position) {
                (Action::Prepare { branch, .. }, None) if is_in_doubt => {
                    progress.note_branch(log, branch);
                    progress.prepared_in.push(log);
                    has_progress = true;
                }
                (Action::Commit { prepared, branch, .. }, _)
                    if has_committed && !progress.is_committed =>
                {
                    progress.is_committed = true;
                    has_progress = true;
                    progress.note_branch(log, branch);
                    progress.note_end(log, entry);
                    self.check_commit(*id, prepared);
                    if is_joined(branch) {
                        self.coverage.count("joined writes committed");
                    }
                }
                (Action::Prepare { branch, .. } | Action::Commit { branch, .. }, None)
                    if !progress.is_committed && is_joined(branch) =>
                {
                    self.coverage.count("joined writes refused");
                }
                (Action::Finish { .. } | Action::Salvage, Some(position)) if !is_in_doubt => {
                    let is_committed = *action != Action::Finish { is_committed: false };
                    progress.note_end(log, entry);
                    self.check_finish(place, &before.remove(position), is_committed);
                }
                _ => {}
            }
        }
        if let Some(open) = before.iter().find(|open| after.iter().all(|it| it.id != open.id)) {
            self.fail(ALL_OR_NONE, format!("group {place} has dropped {open:?} without `finish`"));
        }
        if transaction_steps(steps).next().is_some() {
            self.check_staged_values(place);
            self.check_decisions_are_kept();
        }
        has_progress
    }

    /// The decider commits only while all other groups keep their writes.
    fn check_commit(&mut self, id: TransactionId, prepared: &[Participant]) {
        self.coverage.count(match prepared.len() {
            0 => "transactions committed in one group",
            1 => "transactions committed in two groups",
            _ => "transactions committed in three groups",
        });
        let mut places = prepared.iter().filter_map(|participant| self.place_of(*participant));
        if let Some(place) = places.find(|it| self.in_doubt(*it).iter().all(|open| open.id != id)) {
            self.fail(ALL_OR_NONE, format!("{id:?} commits, and is not prepared in group {place}"));
        }
    }

    /// A group has finished a transaction that it had prepared.
    fn check_finish(&mut self, place: usize, open: &OpenTransaction, is_committed: bool) {
        let log = self.log_of(place);
        let has_decider = self.place_of(open.decider).is_some();
        let logs: Vec<u64> = (0..self.worlds.len()).map(|place| self.log_of(place)).collect();
        let progress = self.transactions.entry(open.id).or_default();
        // A restore may have undone a group's part, and its knowledge of the decision.
        progress.finishes.retain(|(log, _)| logs.contains(log));
        // A backup may bring back a transaction whose decision was rightly forgotten.
        let is_from_backup = !progress.prepared_in.contains(&log);
        let may_miss_commit = is_from_backup || !has_decider;
        let is_decided = is_committed == progress.is_committed || !is_committed && may_miss_commit;
        if !is_from_backup {
            progress.finishes.push((log, is_committed));
        }
        if !is_decided || progress.finishes.windows(2).any(|pair| pair[0].1 != pair[1].1) {
            let how = format!("group {place} finishes {open:?} with {is_committed}: {progress:?}");
            self.fail(ALL_OR_NONE, how);
        }
        self.coverage.count(match (is_from_backup, has_decider, is_committed) {
            (true, ..) => "transactions in doubt that a backup brought",
            (_, false, true) => "transactions committed after a restore of their decider",
            (_, false, false) => "transactions aborted after a restore of their decider",
            (_, true, false) => "transactions aborted after prepare",
            (_, true, true) => return,
        });
    }

    fn check_decisions_are_kept(&mut self) {
        for place in 0..self.worlds.len() {
            let is_needed = |open: &OpenTransaction| {
                let progress = self.transactions.get(&open.id);
                progress.is_some_and(|it| {
                    it.is_committed && it.prepared_in.contains(&self.log_of(place))
                })
            };
            let is_lost = |open: &OpenTransaction| {
                let decider =
                    self.place_of(open.decider).map(|it| self.ownership.states[it].store());
                decider.is_some_and(|decider| !decider.groups.locks.has_committed(open.id))
            };
            if let Some(open) = self.in_doubt(place).into_iter().filter(is_needed).find(is_lost) {
                let how = format!("group {place} has not finished {open:?}");
                self.fail("a decision is kept while a group may ask for it", how);
            }
        }
    }

    /// A group has taken this step of a move.
    pub fn check_locks_at_move(&mut self, place: usize, step: &str) {
        let store = self.ownership.states[place].store();
        let leaving = store.layout().and_then(|layout| layout.leaving);
        if !leaving.is_some_and(|leaving| store.groups.locks.read().any_in(leaving.slots)) {
            return;
        }
        match step {
            "portions frozen" => self.coverage.count("portions frozen with a locked key"),
            "portions given" => self.fail("a locked key does not move", format!("{leaving:?}")),
            _ => {}
        }
    }
}
