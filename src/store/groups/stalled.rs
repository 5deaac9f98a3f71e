//! A committed transaction whose writes need a damaged value.
//!
//! It can neither abort nor finish, so it keeps its locks until the value is repaired or deleted.
//! A DEL of that key passes the lock, and takes the key's writes out of the transaction. The other
//! writes then finish, with the same state as if the DEL had followed the whole transaction.
//!
//! A write such as LMOVE connects its keys: without it none of them has its result. So they are
//! lost together, and the DEL must name them all.

use super::locks::may_use;
use crate::commands::{Command, Del};
use crate::store::Store;
use crate::store::apply::Batch;
use crate::types::groups::TransactionId;
use crate::types::{Key, Outcome};

impl Store {
    /// The keys whose deletion lets a stalled transaction finish. Empty for any other one.
    pub fn lost_keys(&self, id: TransactionId) -> Vec<Key> {
        let locks = self.hold_locks();
        let prepared = locks.holders.get(&id).and_then(|holder| holder.prepared.as_ref());
        prepared.map(|it| it.lost_keys.clone()).unwrap_or_default()
    }

    /// The keys of a transaction that have a damaged block. It reads all their blocks.
    pub fn unreadable_keys_of(&self, id: TransactionId) -> Vec<Key> {
        let keys = self.hold_locks().holders.get(&id).map(|holder| holder.keys.clone());
        let is_damaged = |key: &Key| self.stored(key).is_some_and(|record| !record.is_readable());
        keys.into_iter().flatten().filter(is_damaged).collect()
    }
}

impl Batch<'_> {
    /// Notes that a prepared transaction is committed, and cannot read these keys.
    pub(super) fn stall(&self, id: TransactionId, damaged: &[Key]) -> Outcome {
        // A DEL may have overtaken this step.
        let exists = |key: &&[u8]| self.raw(key).is_some_and(|record| record.has_value());
        let damaged = Vec::from_iter(damaged.iter().map(|key| &key[..]).filter(exists));
        self.store.groups.locks.change(|locks| {
            if let Some(prepared) = locks.holders.get_mut(&id).and_then(|it| it.prepared.as_mut()) {
                let lost = prepared.connected_keys(damaged.into_iter().collect());
                prepared.lost_keys = lost.into_iter().map(Key::from).collect();
            }
        });
        Outcome::Nil
    }

    /// Performs a DEL that no lock has refused.
    pub(in crate::store) fn delete_among_groups(
        &mut self,
        command: &Command<'_>,
        del: &Del<'_>,
    ) -> Outcome {
        // On a stage, the only locks on its keys are those of its own transaction.
        if self.stage.is_none() {
            self.drop_prepared_writes(&del.keys);
        }
        self.write(command)
    }

    /// Drops the prepared writes to the keys of a DEL that has passed their locks.
    fn drop_prepared_writes(&self, deleted: &[&[u8]]) {
        let locks = &self.store.groups.locks;
        let held = locks.if_any().map(|locks| locks.by_holder(deleted));
        for (id, keys) in held.into_iter().flatten() {
            let mut holder = locks.read().holders[&id].clone();
            let prepared = holder.prepared.as_mut().expect("any other lock has refused the DEL");
            let writes = Command::decode_all(&prepared.effects).flatten();
            let kept = writes.filter(|write| !may_use(write, &keys));
            prepared.effects = kept.flat_map(|write| write.to_vec()).collect();
            // If another value is damaged too, the next `finish` stalls again.
            prepared.lost_keys.clear();
            locks.change(|locks| locks.insert(id, holder));
        }
    }
}
