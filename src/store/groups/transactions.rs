//! Applies the steps of transactions across groups. No step waits: one that meets a lock is
//! refused, or joins a queue.

use std::collections::BTreeMap;
use std::{iter, mem};

use nodesync_base::allocations;
use nodesync_base::codec::Malformed;
use nodesync_base::types::groups::{
    Action, Branch, ForeignId, Ownership, Participant, StagedId, TransactionId, TransactionStep,
    ValuePart,
};
use nodesync_base::types::{Failure, Key, KeyState, Outcome, Record, RequestId, UnixTime};
use nodesync_commands::{Command, Keyspace, PutStaged, Records};

use super::locks::{Holder, Locks, Prepared};
use crate::Store;
use crate::apply::admission::WriteAdmission;
use crate::apply::batch::Batch;
use crate::apply::entry_limits::EntryLimits;
use crate::apply::keep_ahead::keep_ahead;
use crate::apply::keyspace::BatchKeyspace;
use crate::apply::purpose::Origin;
use crate::records::slot::slot_number;

/// A flush that has met a lock keeps new transactions out for this long. It is repeated sooner.
const CLOSED_MILLIS: u64 = 200;

impl<'a> Batch<'a> {
    /// Takes a step of a transaction.
    pub(super) fn transaction_step(
        &mut self,
        step: &TransactionStep,
    ) -> Result<Outcome, Malformed> {
        let limit = self.keys.memory_limit;
        let staged = self.store.groups.locks.read().staged.weight_of(step.id);
        if staged > 0 && !matches!(step.action, Action::Stage { .. }) {
            self.keys.memory_limit = self.keys.capacity().limit_beside(staged);
        }
        let outcome = self.take_action(step);
        self.keys.memory_limit = limit;
        outcome
    }

    fn take_action(&mut self, step: &TransactionStep) -> Result<Outcome, Malformed> {
        let TransactionStep { id, floor, action } = step;
        let locks = &self.store.groups.locks;
        let name = ForeignId { group: id.log, request: id.request, floor: *floor };
        Ok(match action {
            // The layout could never tell that this decider's log is lost.
            Action::Lock { decider, .. } | Action::Prepare { decider, .. }
                if !self.steps().knows(*decider) =>
            {
                Outcome::Nil
            }
            Action::Lock { decider, keys } => self.steps().lock(name, *id, *decider, keys),
            Action::Stage { decider, number, part, allows_oom } => {
                let id = StagedId { transaction: *id, number: *number };
                self.steps().stage_part(name, id, *decider, part, *allows_oom)
            }
            Action::Renew => locks.change(|locks| {
                let renewed = locks.holders.get_mut(id).map(|holder| holder.renewals += 1);
                renewed.map_or(Outcome::Nil, |()| Outcome::Done)
            }),
            Action::Prepare { decider, peers, branch } => {
                match self.steps().check(name, *id, branch) {
                    Err(refusal) => refusal,
                    Ok(()) => self.steps().prepare(*id, *decider, peers, branch),
                }
            }
            Action::Commit { log, prepared, branch } if self.steps().is_decider(*log) => {
                let checked = self.steps().check(name, *id, branch);
                if checked.is_ok() {
                    self.write_effects(&branch.effects, !prepared.is_empty())?;
                    locks.change(|locks| locks.keep_decision(name, *id, prepared));
                }
                self.steps().unlock(name, *id);
                checked.err().unwrap_or(Outcome::Done)
            }
            Action::Commit { .. } => Outcome::Nil,
            Action::Resolve { .. } if self.store.groups.locks.has_committed(*id) => {
                Outcome::Integer(1)
            }
            // Of `commit` and `resolve` the first one counts: from now on `check` refuses.
            Action::Resolve { log } if self.steps().is_decider(*log) => {
                self.steps().unlock(name, *id);
                Outcome::Integer(0)
            }
            Action::Resolve { .. } => {
                locks.change(|locks| locks.fence(*id));
                Outcome::Nil
            }
            // The lost log may have sent it long ago, and a peer may have aborted since.
            Action::Finish { is_committed: true }
                if self.origin == Origin::OtherGroup && locks.read().is_fenced(*id) =>
            {
                Outcome::Nil
            }
            Action::Finish { .. } | Action::Salvage => {
                if *action != (Action::Finish { is_committed: false }) {
                    self.write_prepared(name, *id)?;
                }
                self.steps().unlock(name, *id);
                Outcome::Done
            }
            Action::Stall { damaged } => {
                locks.change(|locks| locks.stall(*id, damaged));
                Outcome::Nil
            }
            Action::Forget => {
                locks.change(|locks| match floor {
                    // The coordinator may still ask, if it has lost the outcome of `commit`.
                    0 => _ = locks.decisions.get_mut(id).map(Vec::clear),
                    _ => _ = locks.decisions.remove(id),
                });
                Outcome::Done
            }
        })
    }

    /// Does the writes of a prepared transaction as if `prepare` had done them. Their keys are
    /// unchanged since then, so they have the results that were checked, and no limit refuses them.
    fn write_prepared(&mut self, name: ForeignId, id: TransactionId) -> Result<(), Malformed> {
        let holder = |locks: &Locks| locks.holders.get(&id)?.prepared.clone();
        let prepared = holder(&self.store.groups.locks.read());
        let Some(Prepared { peers, effects, version, time, .. }) = prepared else { return Ok(()) };
        // The client may have its reply already. With the older version these writes lose against
        // the eventual writes that it has made since.
        let version = mem::replace(&mut self.keys.accounting.version, version);
        let time = mem::replace(&mut self.keys.accounting.totals.time, time);
        let written = self.write_effects(&effects, true);
        self.keys.accounting.version = version;
        self.keys.accounting.totals.time = time;
        // If the decider is restored, the peers ask this group.
        if !peers.is_empty() {
            self.store.groups.locks.change(|locks| locks.keep_decision(name, id, &peers));
        }
        written
    }

    /// Does the writes of a branch. `is_crossing`: other groups take part in its transaction.
    fn write_effects(&mut self, effects: &[u8], is_crossing: bool) -> Result<(), Malformed> {
        self.set_is_crossing(is_crossing);
        let outer = mem::replace(&mut self.origin, Origin::Effects);
        let written = self.atomically(|batch| {
            Command::decode_all(effects).try_for_each(|command| {
                let mut command = command?;
                let mut is_held = true;
                // A restored group may have lost the slot of a key that was locked in its backup.
                command.for_each_key(&mut |key| {
                    is_held &=
                        batch.keys.layout.as_ref().is_none_or(|it| it.holds(slot_number(key)));
                });
                keep_ahead(&mut command, batch.keys.now());
                if is_held { batch.run(&command).map(drop) } else { Ok(()) }
            })
        });
        self.origin = outer;
        self.set_is_crossing(false);
        written
    }

    fn set_is_crossing(&mut self, is_crossing: bool) {
        if let Some(changes) = self.keys.purpose.changes_mut() {
            changes.indexes.is_crossing = is_crossing;
        }
    }

    fn steps(&mut self) -> BranchSteps<'_, 'a> {
        BranchSteps { store: self.store, keys: &mut self.keys, limits: &self.limits }
    }
}

/// The steps of a transaction that lock, check and unlock its keys in this group. They run none of
/// its commands.
///
/// Invariant: once a branch is prepared, its keys stay locked and its memory stays reserved until
/// [`BranchSteps::unlock`]. So nothing can refuse its writes later.
struct BranchSteps<'b, 'a> {
    store: &'a Store,
    keys: &'b mut BatchKeyspace<'a>,
    limits: &'b EntryLimits,
}

impl BranchSteps<'_, '_> {
    fn admission(&self) -> WriteAdmission<'_> {
        WriteAdmission::new(self.keys, self.limits)
    }

    fn knows(&self, participant: Participant) -> bool {
        self.keys.layout.as_ref().is_some_and(|layout| layout.has_log(participant))
    }

    fn is_decider(&self, log: u64) -> bool {
        self.keys.layout.as_ref().is_some_and(|it| it.has_log(Participant { group: it.own, log }))
    }

    /// True if a transaction may take or use the locks of these keys.
    fn is_admitted<'k>(
        &self,
        name: ForeignId,
        id: TransactionId,
        mut keys: impl Iterator<Item = &'k Key>,
    ) -> bool {
        let locks = self.store.groups.locks.read();
        // A frozen slot gets no new lock, so its move only waits for those that it has.
        let is_served = self.keys.layout.as_ref().is_some_and(|layout| {
            layout.ownership == Ownership::Valid && keys.all(|key| layout.serves(slot_number(key)))
        });
        if locks.is_open(id) || self.keys.now() >= locks.closed_until {
            return is_served && !locks.ended.contains(name);
        }
        drop(locks);
        // The time of a log stands still while it is ahead of the clocks. So each refusal counts as
        // a millisecond, or a flush whose client has gone would keep transactions out for hours.
        self.store.groups.locks.change(|locks| locks.closed_until.0 -= 1);
        false
    }

    fn lock(
        &self,
        name: ForeignId,
        id: TransactionId,
        decider: Participant,
        keys: &[Key],
    ) -> Outcome {
        if !self.is_admitted(name, id, keys.iter()) || self.store.groups.locks.read().is_open(id) {
            return Outcome::Nil;
        }
        self.store.groups.locks.change(|locks| {
            locks.join(id, decider, keys.iter(), None);
            Outcome::count(keys.iter().map(|key| locks.ahead_of(id, key).len()).max().unwrap_or(0))
        })
    }

    /// Keeps the next part of a long value, and reserves its memory.
    fn stage_part(
        &mut self,
        name: ForeignId,
        id: StagedId,
        decider: Participant,
        part: &ValuePart,
        allows_oom: bool,
    ) -> Outcome {
        let locks = &self.store.groups.locks;
        let transaction = id.transaction;
        let may_stage = self.knows(decider) && self.is_admitted(name, transaction, iter::empty());
        let growth = locks.read().staged.growth_by(id, part);
        let Some(growth) = growth.filter(|_| may_stage) else { return Outcome::Nil };
        let awaited = locks.read().staged.awaited_weight();
        let admitted = if part.offset == 0 {
            let reserved = self.store.groups.locks.reserved_bytes();
            let headroom = self.keys.capacity().admit_staging(
                part.total_weight,
                awaited,
                reserved,
                allows_oom,
            );
            headroom.map(|headroom| Outcome::Integer(i64::try_from(headroom).unwrap_or(i64::MAX)))
        } else {
            Some(Outcome::Done)
        };
        let Some(outcome) = admitted.filter(|_| self.keys.capacity().fits(growth)) else {
            let may_fit_later = part.offset == 0 && self.admission().awaits_eviction();
            return if may_fit_later { Outcome::Nil } else { self.keys.capacity().oom_outcome() };
        };
        // The first part has had the whole value admitted. A later one may decode earlier bytes.
        allocations::admit_briefly(part.weight);
        self.keys.wait_for_memory();
        // Readers need the locks, and must not wait while the part is decoded.
        let mut value = locks.change(|locks| locks.staged.lend(id));
        let rule = self.store.groups.spill_rule(self.store.tiering.mode(), self.store.memory.max());
        if value.add(part, self.keys.version(), rule.as_ref()).is_err() {
            // A stream that cannot be read ends the transaction, and not this node.
            self.unlock(name, transaction);
            return Outcome::Failed(Failure::Malformed);
        }
        locks.change(|locks| {
            if !locks.is_open(transaction) {
                locks.join(transaction, decider, iter::empty(), None);
            }
            locks.staged.insert(id, value);
            locks.reserve(transaction, locks.staged.weight_of(transaction));
        });
        outcome
    }

    /// True if this group has all values that these encoded effects publish. A restored one may
    /// have lost some parts.
    fn has_staged_values(&self, effects: &[u8]) -> bool {
        Command::decode_all(effects).map_while(Result::ok).all(|command| match command {
            Command::PutStaged(put) => self.store.groups.locks.read().staged.whole(&put).is_some(),
            _ => true,
        })
    }

    /// Checks that a branch may take effect now. An error is the outcome of its step.
    fn check(&self, name: ForeignId, id: TransactionId, branch: &Branch) -> Result<(), Outcome> {
        let keys = || branch.read_set.iter().map(|(key, _)| key);
        let holds = |(key, state): &(Key, KeyState)| {
            self.keys.is_unchanged(key, *state) && !self.store.groups.has_returned(key, *state)
        };
        let is_free = |locks: &Locks| keys().all(|key| locks.ahead_of(id, key).is_empty());
        let may_run =
            self.is_admitted(name, id, keys()) && is_free(&self.store.groups.locks.read());
        if !may_run || !branch.read_set.iter().all(holds) {
            return Err(Outcome::Nil);
        }
        if !self.has_staged_values(&branch.effects) {
            return Err(Outcome::Nil);
        }
        if !self.admission().admits_effects(&branch.effects, branch.allows_oom) {
            // As after a conflict, the coordinator tries again.
            let may_fit_later = self.admission().awaits_eviction();
            return Err(if may_fit_later {
                Outcome::Nil
            } else {
                self.keys.capacity().oom_outcome()
            });
        }
        let Some(quotas) = self.keys.quotas() else { return Ok(()) };
        let admitted = quotas.admit_effects(&branch.effects, branch.allows_oom);
        admitted.map_err(|refusal| refusal.outcome_or(Outcome::Nil))
    }

    fn prepare(
        &self,
        id: TransactionId,
        decider: Participant,
        peers: &[Participant],
        branch: &Branch,
    ) -> Outcome {
        let version = self.keys.version();
        let time = self.keys.now();
        let quota_growth = self.keys.quotas().map(|it| it.reservation_for(&branch.effects));
        let prepared = Prepared {
            peers: peers.to_vec(),
            effects: branch.effects.clone(),
            version,
            time,
            is_fenced: false,
            lost_keys: Vec::new(),
            quota_growth: quota_growth.unwrap_or_default(),
        };
        let keys = branch.read_set.iter().map(|(key, _)| key);
        // A staged value stays in memory beside the value that it will replace.
        let staged = self.store.groups.locks.read().staged.weight_of(id);
        let growth = self.admission().reservation_for(&branch.effects).max(staged);
        self.store.groups.locks.change(|locks| {
            locks.join(id, decider, keys, Some(prepared));
            locks.reserve(id, growth);
        });
        Outcome::Done
    }

    /// Ends a transaction in this group for good, and unlocks its keys.
    fn unlock(&mut self, name: ForeignId, id: TransactionId) {
        let deferred = |locks: &Locks| locks.holders.get(&id).map(|it| it.deferred.clone());
        // Before the next transaction in the queue reads the keys.
        let deferred = deferred(&self.store.groups.locks.read());
        for write in deferred.into_iter().flat_map(BTreeMap::into_values) {
            self.keys.merge_now(write);
        }
        let staged = self.store.groups.locks.change(|locks| {
            locks.ended.admit(name);
            locks.remove(id);
            locks.staged.remove(id)
        });
        for record in staged.iter().filter_map(|value| value.record()) {
            self.keys.accounting.garbage.add([record.clone()]);
        }
    }
}

impl BatchKeyspace<'_> {
    /// Publishes a staged value. `Nil` if this member lacks it.
    #[cold]
    pub(crate) fn put_staged(&mut self, put: &PutStaged<'_>) -> Outcome {
        let staged = self.store.groups.locks.read().staged.whole(put);
        let Some(staged) = staged else { return Outcome::Nil };
        put.publish(&staged, self);
        Outcome::Done
    }

    /// Keeps an eventual write to a locked key for the end of the transaction. Returns the write if
    /// the key is not locked.
    pub(crate) fn defer(&mut self, write: Record) -> Option<Record> {
        if self.layout.is_none() || !self.store.groups.locks.is_locked(write.key()) {
            return Some(write);
        }
        self.accounting.observe(write.version());
        self.store.groups.locks.change(|locks| {
            let first = locks.queue(write.key())[0];
            let holder = locks.holders.get_mut(&first).expect("each queue names holders");
            let newest = holder.deferred.entry(write.key().into()).or_insert_with(|| write.clone());
            if newest.version() < write.version() {
                *newest = write;
            }
        });
        None
    }

    /// True if no key is locked. Otherwise new transactions stay out, so that a flush gets its
    /// turn.
    pub(super) fn may_flush(&self) -> bool {
        let locks = &self.store.groups.locks;
        let is_free = locks.if_any().is_none();
        let until = UnixTime(if is_free { 0 } else { self.now().0 + CLOSED_MILLIS });
        if locks.read().closed_until != until {
            locks.change(|locks| locks.closed_until = until);
        }
        is_free
    }
}

impl Locks {
    /// Puts a transaction into the queues of these keys, unless it is there.
    fn join<'k>(
        &mut self,
        id: TransactionId,
        decider: Participant,
        keys: impl Iterator<Item = &'k Key>,
        prepared: Option<Prepared>,
    ) {
        let mut holder = self.holders.get(&id).cloned().unwrap_or_else(|| {
            self.next_position += 1;
            Holder {
                decider,
                position: self.next_position,
                keys: Vec::new(),
                renewals: 0,
                prepared: None,
                deferred: BTreeMap::new(),
            }
        });
        holder.keys.extend(keys.cloned());
        holder.keys.sort_unstable();
        holder.keys.dedup();
        self.insert(id, Holder { prepared, renewals: holder.renewals + 1, ..holder });
    }

    fn fence(&mut self, id: TransactionId) {
        if let Some(prepared) = self.holders.get_mut(&id).and_then(|it| it.prepared.as_mut()) {
            prepared.is_fenced = true;
        }
    }

    fn is_fenced(&self, id: TransactionId) -> bool {
        self.holders.get(&id).and_then(|it| it.prepared.as_ref()).is_some_and(|it| it.is_fenced)
    }

    /// Keeps a commit. Forgets the earlier ones of its coordinator that nobody will ask for.
    fn keep_decision(&mut self, name: ForeignId, id: TransactionId, unfinished: &[Participant]) {
        let at = |boot, seq| TransactionId { request: RequestId { boot, seq, ..id.request }, ..id };
        let answered = at(0, 0)..at(id.request.boot, name.floor);
        self.decisions.extract_if(answered, |_, unfinished| unfinished.is_empty()).for_each(drop);
        self.decisions.insert(id, unfinished.to_vec());
    }
}
