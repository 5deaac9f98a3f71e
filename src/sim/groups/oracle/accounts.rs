//! Compares the [bank](crate::bank)'s accounts with the changes that the groups report. A
//! transaction across groups must show in the changes if it has committed, and only then.

use std::collections::BTreeMap;

use nodesync_base::types::{Key, Value};

use super::committed::CommittedStates;
use crate::bank::Bank;
use crate::groups::worlds::Worlds;

const CHANGES_ARE_COMMITTED: &str = "the changes show all that has committed, and nothing else";

/// Follows the accounts through the changes of the committed entries.
#[derive(Default)]
pub struct AccountChecker {
    /// The latest value of each account, as the changes tell it.
    changed: BTreeMap<Key, Value>,
}

impl AccountChecker {
    /// A group has committed an entry. Each change of an account must lengthen its ledger.
    /// Notifications and the invalidations of caches come from the same changes.
    pub fn follow_accounts(
        &mut self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        bank: &Bank,
        place: usize,
    ) {
        let mut broken = None;
        for change in committed[place].changes() {
            let Some(ledger) = change.text().filter(|_| bank.is_account(&change.key)) else {
                continue;
            };
            let before = self.changed.insert(Key::from(&change.key[..]), ledger.clone());
            if before.as_ref().is_some_and(|it| it.len() == ledger.len() || !ledger.starts_with(it))
            {
                broken = Some(format!("group {place}: {change:?} after {before:?}"));
            }
        }
        broken.into_iter().for_each(|how| worlds.fail(CHANGES_ARE_COMMITTED, how));
    }

    /// Judges the history of the bank, and compares its accounts with their latest changes.
    pub fn judge_bank(&self, worlds: &mut Worlds, committed: &CommittedStates, bank: &Bank) {
        if let Err((invariant, how)) = bank.judge() {
            return worlds.fail(invariant, how);
        }
        let differs = |key: &String| {
            let changed = self.changed.get(key.as_bytes()).map(|value| value.to_vec());
            changed != committed.value(key)
        };
        let broken = bank.accounts().flatten().find(differs);
        broken.into_iter().for_each(|key| worlds.fail(CHANGES_ARE_COMMITTED, key));
    }
}
