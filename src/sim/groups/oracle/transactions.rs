//! The invariants of transactions across groups. No group knows all of a transaction, so the
//! checker follows each one through the committed logs of all groups.

use std::collections::{BTreeMap, BTreeSet};

use nodesync_base::types::groups::{
    Action, Branch, GroupStep, Participant, TransactionId, TransactionStep,
};
use nodesync_base::types::{Entry, Payload};
use nodesync_commands::Command;
use nodesync_store::{OpenTransaction, Snapshot, Writer};

use super::committed::CommittedStates;
use crate::features::Feature;
use crate::groups::worlds::Worlds;
use crate::state::search::{INDEXES, KEYS, key};
use crate::workloads::cluster::Cluster;

const ALL_OR_NONE: &str = "each group does what the decider has decided";

/// The beginning of the keys whose MSETs may share a transaction.
pub const SETTER_PREFIX: &str = "set:";

/// The transactions that a group has prepared or committed.
#[derive(Default)]
pub struct TransactionChecker {
    progress: BTreeMap<TransactionId, Progress>,
}

/// How far a transaction has come.
#[derive(Debug, Default)]
struct Progress {
    /// The ids of the logs that have prepared it. A restored group has another one.
    prepared_in: Vec<u64>,
    /// True once the decider's log has committed it.
    is_committed: bool,
    /// Each of these logs that has finished it, with true if it has done the writes.
    finishes: Vec<(u64, bool)>,
    /// Its writes to the keys of searchers.
    documents: Vec<DocumentWrite>,
}

/// A transaction's write to a key of the searchers.
#[derive(Debug)]
pub struct DocumentWrite {
    /// The id of the log.
    pub log: u64,
    /// The number of the key.
    pub number: usize,
    /// The entry that has ended the transaction in that log.
    pub entry: Option<u64>,
}

impl TransactionChecker {
    /// The transactions that their deciders have committed, with their writes to searched keys.
    pub fn committed(&self) -> impl Iterator<Item = (&TransactionId, &[DocumentWrite])> {
        let committed = self.progress.iter().filter(|(_, progress)| progress.is_committed);
        committed.map(|(id, progress)| (id, &progress.documents[..]))
    }

    /// True if a transaction is committed, and the log with this id has prepared it.
    pub fn is_committed_for(&self, id: TransactionId, log: u64) -> bool {
        let progress = self.progress.get(&id);
        progress
            .is_some_and(|progress| progress.is_committed && progress.prepared_in.contains(&log))
    }

    /// A group has applied an entry with these steps, and had the transactions `before` in doubt.
    /// Returns true if it has prepared or committed a transaction.
    pub fn follow(
        &mut self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        place: usize,
        steps: &[GroupStep],
        mut before: Vec<OpenTransaction>,
    ) -> bool {
        let after = committed.in_doubt(place);
        let log = committed.log_of(place);
        let mut has_progress = false;
        let entry = committed[place].store().applied();
        for TransactionStep { id, action, .. } in transaction_steps(steps) {
            let is_in_doubt = after.iter().any(|open| open.id == *id);
            let has_committed = committed[place].store().groups.locks.has_committed(*id);
            let progress = self.progress.entry(*id).or_default();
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
                    check_commit(worlds, committed, *id, prepared);
                    if is_joined(branch) {
                        worlds.coverage.count("joined writes committed");
                    }
                }
                (Action::Prepare { branch, .. } | Action::Commit { branch, .. }, None)
                    if !progress.is_committed && is_joined(branch) =>
                {
                    worlds.coverage.count("joined writes refused");
                }
                (Action::Finish { .. } | Action::Salvage, Some(position)) if !is_in_doubt => {
                    let is_committed = *action != Action::Finish { is_committed: false };
                    progress.note_end(log, entry);
                    self.check_finish(
                        worlds,
                        committed,
                        place,
                        &before.remove(position),
                        is_committed,
                    );
                }
                _ => {}
            }
        }
        if let Some(open) = before.iter().find(|open| after.iter().all(|it| it.id != open.id)) {
            worlds
                .fail(ALL_OR_NONE, format!("group {place} has dropped {open:?} without `finish`"));
        }
        if transaction_steps(steps).next().is_some() {
            check_staged_values(worlds, committed, place);
            self.check_decisions_are_kept(worlds, committed);
        }
        has_progress
    }

    /// A group has finished a transaction that it had prepared.
    fn check_finish(
        &mut self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        place: usize,
        open: &OpenTransaction,
        is_committed: bool,
    ) {
        let log = committed.log_of(place);
        let has_decider = committed.place_of(open.decider).is_some();
        let logs: Vec<u64> = (0..worlds.len()).map(|place| committed.log_of(place)).collect();
        let progress = self.progress.entry(open.id).or_default();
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
            worlds.fail(ALL_OR_NONE, how);
        }
        worlds.coverage.count(match (is_from_backup, has_decider, is_committed) {
            (true, ..) => "transactions in doubt that a backup brought",
            (_, false, true) => "transactions committed after a restore of their decider",
            (_, false, false) => "transactions aborted after a restore of their decider",
            (_, true, false) => "transactions aborted after prepare",
            (_, true, true) => return,
        });
    }

    fn check_decisions_are_kept(&mut self, worlds: &mut Worlds, committed: &CommittedStates) {
        for place in 0..worlds.len() {
            let is_needed =
                |open: &OpenTransaction| self.is_committed_for(open.id, committed.log_of(place));
            let is_lost = |open: &OpenTransaction| {
                let decider = committed.place_of(open.decider).map(|it| committed[it].store());
                decider.is_some_and(|decider| !decider.groups.locks.has_committed(open.id))
            };
            if let Some(open) =
                committed.in_doubt(place).into_iter().filter(is_needed).find(is_lost)
            {
                let how = format!("group {place} has not finished {open:?}");
                worlds.fail("a decision is kept while a group may ask for it", how);
            }
        }
    }
}

impl Progress {
    /// Notes the writes of a branch.
    fn note_branch(&mut self, log: u64, branch: &Branch) {
        for command in Command::decode_all(&branch.effects).flatten() {
            command.for_each_key(&mut |name| {
                if name.starts_with(INDEXES[0].1.as_bytes())
                    && let Some(number) = (0..KEYS).find(|it| key(*it).as_bytes() == name)
                {
                    self.documents.push(DocumentWrite { log, number, entry: None });
                }
            });
        }
    }

    /// Notes the entry that has ended the transaction in a log.
    fn note_end(&mut self, log: u64, entry: u64) {
        for write in self.documents.iter_mut().filter(|write| write.log == log) {
            write.entry = Some(entry);
        }
    }
}

/// A group is about to apply an entry with these steps. Returns its transactions in doubt.
pub fn before_transactions(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    place: usize,
    entry: &Entry,
    steps: &[GroupStep],
) -> Vec<OpenTransaction> {
    let store = committed[place].store();
    if let Payload::Merge(writes) = &entry.payload
        && writes.iter().any(|write| store.groups.locks.is_locked(write.key()))
    {
        worlds.coverage.count("eventual writes to a locked key");
    }
    for TransactionStep { id, action, .. } in transaction_steps(steps) {
        worlds.coverage.count(match action {
            Action::Commit { .. } if store.groups.locks.has_committed(*id) => {
                "commits that came again"
            }
            Action::Lock { .. } => "transactions that locked first",
            Action::Resolve { .. } => "decisions asked for",
            _ => continue,
        });
    }
    committed.in_doubt(place)
}

/// The decider commits only while all other groups keep their writes.
fn check_commit(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    id: TransactionId,
    prepared: &[Participant],
) {
    worlds.coverage.count(match prepared.len() {
        0 => "transactions committed in one group",
        1 => "transactions committed in two groups",
        _ => "transactions committed in three groups",
    });
    let mut places = prepared.iter().filter_map(|participant| committed.place_of(*participant));
    if let Some(place) = places.find(|it| committed.in_doubt(*it).iter().all(|open| open.id != id))
    {
        worlds.fail(ALL_OR_NONE, format!("{id:?} commits, and is not prepared in group {place}"));
    }
}

/// A group has applied steps of transactions.
fn check_staged_values(worlds: &mut Worlds, committed: &CommittedStates, place: usize) {
    let store = committed[place].store();
    let staged = store.groups.locks.read().staged_bytes();
    if staged == 0 {
        return;
    }
    worlds[0].coverage().exercise(Feature::StagedValues);
    if store.groups.locks.open_transactions().iter().all(|open| !open.has_staged) {
        worlds.fail("staged values end with their transaction", format!("group {place}"));
    }
    // A transfer is short, so members rarely load a snapshot that was taken during one.
    if worlds.rng.chance(1, 8) {
        let mut bytes = Vec::new();
        let mut restored = Writer::new();
        let written = committed[place].snapshot().write(&mut bytes);
        written.expect("a list takes all bytes");
        drop(restored.restore(Snapshot::read(&mut &bytes[..]).expect("it was just written")));
        let kept = restored.store().groups.locks.read().staged_bytes();
        if kept != staged {
            worlds.fail("a snapshot keeps staged values", format!("{kept} of {staged} bytes"));
        }
    }
}

/// The steps of transactions among these.
fn transaction_steps(steps: &[GroupStep]) -> impl Iterator<Item = &TransactionStep> {
    steps.iter().filter_map(|step| match step {
        GroupStep::Transaction(step) => Some(&**step),
        _ => None,
    })
}

/// True if a branch has the keys of several setters.
fn is_joined(branch: &Branch) -> bool {
    let names =
        branch.read_set.iter().filter_map(|(key, _)| key.strip_prefix(SETTER_PREFIX.as_bytes()));
    let setters = names.filter_map(|name| name.split(|byte| *byte == b':').next());
    setters.collect::<BTreeSet<_>>().len() > 1
}
