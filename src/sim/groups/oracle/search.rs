//! Queries across groups: the answers of each world's searchers, judged by the histories of all.

use super::committed::CommittedStates;
use super::transactions::{DocumentWrite, TransactionChecker};
use crate::groups::worlds::Worlds;
use crate::oracle::search::{History, agrees, is_covered, misfit, promise, window};
use crate::stage::Stage;
use crate::state::search::Answer;
use crate::workloads::cluster::Cluster;

/// Judges the latest answers.
pub fn judge_answers(
    worlds: &mut Worlds,
    committed: &CommittedStates,
    transactions: &TransactionChecker,
) {
    for place in 0..worlds.len() {
        for answer in worlds[place].workloads().searchers.take_answers() {
            let histories: Vec<History<'_>> =
                worlds.iter().map(|world| world.oracle().documents.history()).collect();
            // A restored group has a new history, which lacks what the query may have seen.
            let members = worlds.iter().filter_map(|world| world.view().membership);
            if members.map(|it| it.since).any(|since| since >= answer.during[0]) {
                continue;
            }
            match misfit(&answer, &histories) {
                Some(how) => worlds.fail(promise(&answer), how),
                None if let Some(how) = fracture(worlds, committed, transactions, &answer) => {
                    worlds.fail("a query sees a transaction whole", how);
                }
                None => worlds[place].count_answer(&answer),
            }
        }
    }
}

/// Names a transaction of which an answer has one write and lacks another, if there is one.
fn fracture(
    worlds: &Worlds,
    committed: &CommittedStates,
    transactions: &TransactionChecker,
    answer: &Answer,
) -> Option<String> {
    // A node may not have heard of an upgrade yet. Each batch of a cursor has its own time.
    let has_upgrade = worlds.iter().any(|world| !world.plan().old_releases.is_empty());
    if has_upgrade || !answer.query.kind.is_atomic() || answer.found.is_none() {
        return None;
    }
    transactions.committed().find_map(|(id, writes)| {
        let find = |wanted: bool| {
            writes.iter().find(|it| is_seen(worlds, committed, answer, it) == Some(wanted))
        };
        let missed = find(false)?;
        let seen = find(true)?;
        Some(format!("{answer:?} has {seen:?} of {id:?}, and lacks {missed:?}"))
    })
}

/// Whether an answer has a write. `None` unless all states that explain the answer agree.
fn is_seen(
    worlds: &Worlds,
    committed: &CommittedStates,
    answer: &Answer,
    write: &DocumentWrite,
) -> Option<bool> {
    let place = (0..worlds.len()).find(|place| committed.log_of(*place) == write.log)?;
    let own = &worlds[place].oracle().documents;
    let number = write.number;
    let first_with = match write.entry {
        None => usize::MAX,
        Some(entry) => {
            let at = own.position(entry)?;
            let document =
                |at: usize| own.history()[at].1.keys[number].as_ref().map(|it| &it.document);
            (document(at.checked_sub(1)?) != document(at)).then_some(at)?
        }
    };
    let mut verdict = None;
    for (holder, world) in worlds.iter().enumerate() {
        let history = world.oracle().documents.history();
        for at in window(answer, history) {
            let held = history[at].1.keys[number].as_ref();
            let is_seen = at >= first_with;
            if held.is_some_and(|held| agrees(answer, number, held))
                && (holder != place || *verdict.get_or_insert(is_seen) != is_seen)
            {
                return None;
            }
        }
    }
    verdict.filter(|_| is_covered(answer, number))
}
