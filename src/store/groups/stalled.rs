//! A committed transaction whose writes need a damaged value.
//!
//! It can neither abort nor finish, so it keeps its locks until the value is repaired or deleted.
//! A write such as LMOVE or COPY connects its keys: if it cannot run, none of them gets its final
//! value. So they are *lost* together.
//!
//! A DEL of a lost key passes the lock. Like an eventual write, it is deferred to the end of the
//! transaction, because connected keys in other databases need further DELs. Once all connected
//! keys have a deferred write, the transaction drops its own writes to them. Its other writes then
//! finish, with the same state as if the DELs had followed the whole transaction.

use std::collections::BTreeSet;

use nodesync_base::types::groups::TransactionId;
use nodesync_base::types::{Key, Outcome, Record};
use nodesync_commands::{Command, Del, Keyspace, Records};

use super::locks::{Holder, Locks, SharedLocks, may_use};
use crate::apply::batch::Batch;
use crate::records::slots::Slots;

impl SharedLocks {
    /// The keys whose deletion lets a stalled transaction finish. Empty for any other one.
    pub fn lost_keys(&self, id: TransactionId) -> Vec<Key> {
        let locks = self.read();
        let prepared = locks.holders.get(&id).and_then(|holder| holder.prepared.as_ref());
        prepared.map(|it| it.lost_keys.clone()).unwrap_or_default()
    }

    /// The keys of a transaction that have a damaged block. It reads all their blocks.
    pub fn unreadable_keys_of(&self, id: TransactionId, slots: &Slots) -> Vec<Key> {
        let keys = self.read().holders.get(&id).map(|holder| holder.keys.clone());
        let is_damaged = |key: &Key| slots.stored(key).is_some_and(|record| !record.is_readable());
        keys.into_iter().flatten().filter(is_damaged).collect()
    }
}

impl Batch<'_> {
    /// Performs a DEL that no lock has refused.
    pub(crate) fn delete_among_groups(&mut self, command: &Command<'_>, del: &Del<'_>) -> Outcome {
        // Within a transaction, the only locks on the keys are those of that transaction itself.
        if self.keys.stage.is_some()
            || !del.keys.iter().any(|key| self.store.groups.locks.is_locked(key))
        {
            return self.write(command);
        }
        let (lost, keys): (Vec<&[u8]>, _) =
            del.keys.iter().copied().partition(|key| self.store.groups.locks.is_locked(key));
        match self.write(&Del { keys, by: del.by.clone() }.into()) {
            Outcome::Integer(deleted) => Outcome::Integer(deleted + self.delete_lost(&lost)),
            failure => failure,
        }
    }

    /// Defers the deletion of lost keys. Returns the number of those that existed.
    fn delete_lost(&mut self, keys: &[&[u8]]) -> i64 {
        let mut deleted = 0;
        let mut holders = BTreeSet::new();
        for &key in keys {
            let id = self.store.groups.locks.read().queue(key)[0];
            let deferred = self.store.groups.locks.read().holders[&id].deferred.get(key).cloned();
            deleted +=
                i64::from(deferred.map_or_else(|| self.keys.exists(key), |it| it.has_value()));
            self.keys.defer(Record::new(self.keys.version(), key, None));
            holders.insert(id);
        }
        for id in holders {
            self.store.groups.locks.change(|locks| locks.drop_overwritten_writes(id));
        }
        deleted
    }
}

impl Locks {
    /// Notes that a prepared transaction is committed, and cannot read these keys.
    pub(super) fn stall(&mut self, id: TransactionId, damaged: &[Key]) {
        if let Some(prepared) = self.holders.get_mut(&id).and_then(|it| it.prepared.as_mut()) {
            let lost = prepared.connected_keys(damaged.iter().map(|key| &key[..]).collect());
            prepared.lost_keys = lost.into_iter().map(Key::from).collect();
            // A DEL may have overtaken this step.
            self.drop_overwritten_writes(id);
        }
    }

    /// Drops the prepared writes to lost keys whose results deferred writes will all replace.
    fn drop_overwritten_writes(&mut self, id: TransactionId) {
        let holder = &self.holders[&id];
        let prepared = holder.prepared.as_ref().expect("only a prepared transaction stalls");
        let lost = prepared.lost_keys.iter().map(|key| &key[..]);
        let is_not_overwritten = |key: &&[u8]| {
            holder.deferred.get(*key).is_none_or(|it| it.version() <= prepared.version)
        };
        let needed = prepared.connected_keys(lost.clone().filter(is_not_overwritten).collect());
        let unneeded: BTreeSet<&[u8]> = lost.filter(|key| !needed.contains(key)).collect();
        // A SORT may read an unneeded key by a pattern, and store a needed one.
        if unneeded.is_empty() || prepared.connected_keys(unneeded.clone()) != unneeded {
            return;
        }
        let writes = Command::decode_all(&prepared.effects).flatten();
        let kept = writes.filter(|write| !may_use(write, &unneeded));
        let mut reduced = prepared.clone();
        reduced.effects = kept.flat_map(|write| write.to_vec()).collect();
        reduced.lost_keys.retain(|key| !unneeded.contains(&key[..]));
        let holder = Holder { prepared: Some(reduced), ..holder.clone() };
        self.insert(id, holder);
    }
}
