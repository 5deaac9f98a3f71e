//! A transaction may span several Raft groups (shards). This file has the work of one such group
//! that needs no log entry, and that any member can do. None of it changes the store.
//!
//! - The member executes the group's commands (its *branch*) on a private view of the store, a
//!   *stage*. It returns their results and the *read set*: the keys read, with their versions.
//! - For a transaction that has only read, it validates that the read set still holds.
//! - If the store has damaged blocks, it tries a committed transaction's writes before their
//!   `finish` step is logged. If they cannot run, `stall` is logged instead, and the locks stay.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::groups::{Action, GroupStep, TransactionId, TransactionStep};
use nodesync_base::types::{Failure, Key, KeyState, Outcome, StopReason, UnixTime};
use nodesync_commands::{
    COMMAND_WORK_MAX, Command, Dump, Estimate, Event, GroupStepExt, Put, Scope, Ttl,
};
use nodesync_script_runs::speculation::{BranchReport, BranchStage, StageError};
use nodesync_service::with_bytes;
use nodesync_store::{AppliedSizes, Store};

use crate::wire::message::Execute;

/// The transactions that must end before a branch can run. `holder` is the branch's transaction.
///
/// # Errors
/// The reason why waiting would not help.
pub(crate) fn ahead_of(
    store: &Store,
    Execute { holder, commands, .. }: &Execute,
) -> Result<Vec<TransactionId>, StopReason> {
    let mut keys = Vec::new();
    Command::decode_all(commands)
        .flatten()
        .for_each(|command| command.for_each_key(&mut |key| keys.push(key)));
    if !keys.iter().all(|key| store.groups.serves_key(key)) {
        return Err(StopReason::Elsewhere);
    }
    let locks = store.groups.locks.read();
    let mut ahead = Vec::new();
    for key in keys {
        let others = locks.ahead_of(*holder, key);
        // This transaction may hold locks that the others wait for. Waiting outside the lock queue
        // could deadlock.
        if !others.is_empty() && locks.is_open(*holder) && !locks.queue(key).contains(holder) {
            return Err(StopReason::Overtaken);
        }
        ahead.extend(others);
    }
    ahead.sort_unstable();
    ahead.dedup();
    Ok(ahead)
}

/// Executes a branch at a node whose clock shows `clock`.
pub(crate) fn execute(
    store: &Arc<Store>,
    clock: UnixTime,
    Execute { commands, time, copies, .. }: &Execute,
) -> Result<BranchReport, StopReason> {
    if Estimate::best_case(AppliedSizes(Some(store))).all(commands).work > COMMAND_WORK_MAX {
        return Err(StopReason::Failed(Failure::TooMuchWork));
    }
    let time = time.unwrap_or(clock.max(store.time()));
    let mut stage = BranchStage::at(store, time);
    let results = with_bytes(commands).map(|(command, encoded)| stage.execute(command, encoded));
    let results = results.collect::<Result<_, _>>().map_err(|error| match error {
        StageError::Changed => StopReason::Changed,
        StageError::Failed(failure) => StopReason::Failed(failure),
    })?;
    let read_set = stage.read_set().to_vec();
    let copies = copy(store, &copies.0, copies.1);
    Ok(BranchReport { time, results, read_set, copies })
}

/// The transaction step in a command, if that step applies prepared writes.
pub(crate) fn finishing_step<'c>(command: &'c Command<'_>) -> Option<&'c TransactionStep> {
    let Command::Group(group) = command else { return None };
    let GroupStep::Transaction(step) = &*group.step else { return None };
    matches!(step.action, Action::Finish { is_committed: true } | Action::Salvage)
        .then_some(&**step)
}

/// The encoded `stall` step that replaces a `finish` whose writes meet a damaged block. This reads
/// the disk.
pub(crate) fn stall_for(store: &Arc<Store>, command: &Command<'_>) -> Option<Bytes> {
    let &TransactionStep { id, floor, .. } = finishing_step(command)?;
    let (effects, time) = store.groups.locks.read().prepared_effects(id)?;
    // A stage refuses pub/sub messages, so leave them out.
    let on_keys =
        with_bytes(&effects).filter(|(command, _)| matches!(command.scope(), Scope::NamedKeys));
    let commands = Vec::from_iter(on_keys.map(|(_, bytes)| bytes)).concat().into();
    let writes = Execute { holder: id, commands, time: Some(time), copies: Default::default() };
    // Run the writes to see whether they read a damaged block. `Store::plan_loads` is cheaper, but
    // it also loads pages that they may never read, and so would stall a write that can succeed.
    if !matches!(execute(store, time, &writes), Err(StopReason::Failed(Failure::Unreadable))) {
        return None;
    }
    let known = store.groups.locks.lost_keys(id);
    let damaged = if known.is_empty() {
        store.groups.locks.unreadable_keys_of(id, &store.slots)
    } else {
        known
    };
    let step = TransactionStep { id, floor, action: Action::Stall { damaged } };
    Some(GroupStep::Transaction(Box::new(step)).command())
}

/// The encoded commands that rebuild these keys, as far as they fit into `bytes_max`. The
/// coordinator (the client's node) uses the copies to guess the results of commands.
fn copy(store: &Store, keys: &[Key], mut bytes_max: u64) -> Vec<(Key, Bytes)> {
    let copy = |key: &Key| {
        // A copy only improves guesses, so a long value that is on disk is not worth a read.
        store.stored(key).filter(|record| record.cold_bytes() as u64 <= bytes_max)?;
        let mut outcome = store.read(&Dump::of(key));
        bytes_max = bytes_max.checked_sub(outcome.weight() as u64)?;
        outcome.load_pages(store.working_memory().max()).ok()?;
        let (Outcome::Value(value) | Outcome::Object(value)) = outcome else { return None };
        // Many rate limiters write only if their key has no TTL.
        let expiry = match store.read(&Command::Ttl(Ttl { key })) {
            Outcome::Lifetime(lifetime) => lifetime.deadline,
            _ => None,
        };
        Some((key.clone(), Put::encoded(Event::Restore, key, Some(&value), expiry).into()))
    };
    keys.iter().filter_map(copy).collect()
}

/// Checks, after a ReadIndex, that these keys are unlocked and unchanged.
pub(crate) fn validate(
    store: &Store,
    holder: TransactionId,
    read_set: &[(Key, KeyState)],
) -> Result<(), StopReason> {
    // Check the locks first: a transaction writes a key's new version before it unlocks the key.
    let locks = store.groups.locks.read();
    let is_free = read_set.iter().all(|(key, _)| locks.ahead_of(holder, key).is_empty());
    drop(locks);
    let holds = |(key, state): &(Key, KeyState)| {
        store.is_unchanged(key, *state) && !store.groups.has_returned(key, *state)
    };
    (is_free && read_set.iter().all(holds)).then_some(()).ok_or(StopReason::Changed)
}
