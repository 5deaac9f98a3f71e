//! The transactions that hold locks in this group, and the decisions that other groups may still
//! ask for. It is replicated state; `transactions.rs` applies the steps that change it.
//!
//! Each locked key has a queue of transactions, in the order of the log. A transaction holds its
//! locks when it is the first in all its queues. Any other command must wait until the queues of
//! its keys are empty.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Deref;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_base::types::groups::{ForeignId, Participant, SlotRange, TransactionId};
use nodesync_base::types::{Database, GroupId, Key, Record, UnixTime, Version};
use nodesync_commands::{Command, Exec};
use parking_lot::RwLock;

use super::foreign::ForeignRequests;
use super::read_guard::{Guarded, ReadGuard};
use super::staged::StagedValues;
use crate::records::slot::{SLOTS, slot_number};

/// About the memory of a locked key beside its name.
const KEY_BYTES: usize = 128;

/// The locks and the decisions of a group.
#[derive(Clone, Debug, Default)]
pub struct Locks {
    pub(super) holders: BTreeMap<TransactionId, Holder>,
    /// The commits of this group, each with the groups that may not have finished.
    pub(super) decisions: BTreeMap<TransactionId, Vec<Participant>>,
    /// The transactions that may neither lock nor commit here any more.
    pub(super) ended: ForeignRequests,
    /// The position of the next transaction in its queues.
    pub(super) next_position: u64,
    /// Until this time of the log no transaction gets a first lock, because a flush waits.
    pub(super) closed_until: UnixTime,
    /// The bytes that each transaction has staged, or will add by its prepared writes. Never 0.
    reservations: BTreeMap<TransactionId, u64>,
    /// Their sum.
    reserved: u64,
    /// Follows from `holders`: the sum of [`Prepared::quota_growth`].
    reserved_by_database: BTreeMap<Database, u64>,
    pub(super) staged: StagedValues,
    /// Follows from `holders`. No decision depends on the order of its keys.
    queues: HashMap<Key, Vec<TransactionId>>,
    /// About the memory of `holders` and `queues`.
    bytes: usize,
    /// The slots of the keys that the running [`SharedLocks::change`] has locked. Not replicated.
    newly_locked: Vec<u16>,
}

/// A transaction that holds locks, or waits for them.
#[derive(Clone, Debug)]
pub(super) struct Holder {
    pub decider: Participant,
    pub position: u64,
    /// Sorted.
    pub keys: Vec<Key>,
    pub renewals: u64,
    pub prepared: Option<Prepared>,
    /// The newest eventual write to each of its keys that the log has brought meanwhile, or the
    /// deletion of a lost key.
    pub deferred: BTreeMap<Key, Record>,
}

/// The writes of a transaction, and all that makes them have the same result at any later index.
#[derive(Clone, Debug)]
pub(super) struct Prepared {
    pub peers: Vec<Participant>,
    pub effects: Bytes,
    pub version: Version,
    pub time: UnixTime,
    /// True once this group has told a peer that it has not committed. The peer may abort for that.
    pub is_fenced: bool,
    /// The keys whose results depend on a damaged value (`stalled.rs`). Sorted.
    pub lost_keys: Vec<Key>,
    /// The bytes that its writes will add to the databases that have quotas.
    pub quota_growth: BTreeMap<Database, u64>,
}

/// A transaction that holds locks or waits for them, as recovery and operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// Its name.
    pub id: TransactionId,
    /// The group whose log decides it.
    pub decider: Participant,
    /// The other groups that prepare it.
    pub peers: Vec<Participant>,
    /// True if this group keeps its writes.
    pub is_prepared: bool,
    /// True if this group keeps parts of a long value for it.
    pub has_staged: bool,
    /// Grows with each sign of life from its coordinator.
    pub renewals: u64,
}

byte_form!(struct Holder { decider, position, keys, renewals, prepared, deferred });

impl Prepared {
    const IS_FENCED: u8 = 1;
    /// A program below feature level 9 reads the flags as a boolean.
    const HAS_LOST_KEYS: u8 = 2;
    /// Only a state with quotas has this flag, and the version of its snapshot says so.
    const HAS_QUOTA_GROWTH: u8 = 4;

    /// These keys, and all that its writes connect with them.
    pub fn connected_keys<'k>(&'k self, mut keys: BTreeSet<&'k [u8]>) -> BTreeSet<&'k [u8]> {
        let mut known = 0;
        while keys.len() > known {
            known = keys.len();
            for write in Command::decode_all(&self.effects).flatten() {
                if may_use(&write, &keys) {
                    write.for_each_key(&mut |key| _ = keys.insert(key));
                }
            }
        }
        keys
    }

    fn has_lost(&self, key: &[u8]) -> bool {
        self.lost_keys.binary_search_by(|it| it[..].cmp(key)).is_ok()
    }
}

/// True if a write may read or change one of these keys.
pub(super) fn may_use(write: &Command<'_>, keys: &BTreeSet<&[u8]>) -> bool {
    let mut is_used = matches!(write, Command::Sort(sort) if sort.has_patterns()
        && keys.iter().any(|key| slot_number(key) == slot_number(sort.key)));
    write.for_each_key(&mut |key| is_used |= keys.contains(key));
    is_used
}

impl ByteForm for Prepared {
    fn put(&self, out: &mut Vec<u8>) {
        self.peers.put(out);
        ByteForm::put(&self.effects, out);
        (self.version, self.time).put(out);
        let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
        out.push(
            flag(self.is_fenced, Prepared::IS_FENCED)
                | flag(!self.lost_keys.is_empty(), Prepared::HAS_LOST_KEYS)
                | flag(!self.quota_growth.is_empty(), Prepared::HAS_QUOTA_GROWTH),
        );
        if !self.lost_keys.is_empty() {
            self.lost_keys.put(out);
        }
        if !self.quota_growth.is_empty() {
            self.quota_growth.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Prepared, Malformed> {
        let ((peers, effects), (version, time)) = ByteForm::take(reader)?;
        let flags = reader.u8("flags of a prepared transaction")?;
        let has = |bits: u8| flags & bits != 0;
        if has(!(Prepared::IS_FENCED | Prepared::HAS_LOST_KEYS | Prepared::HAS_QUOTA_GROWTH)) {
            return Err(Malformed("flags of a prepared transaction"));
        }
        let lost_keys =
            if has(Prepared::HAS_LOST_KEYS) { ByteForm::take(reader)? } else { Vec::new() };
        let quota_growth =
            if has(Prepared::HAS_QUOTA_GROWTH) { ByteForm::take(reader)? } else { BTreeMap::new() };
        let is_fenced = has(Prepared::IS_FENCED);
        Ok(Prepared { peers, effects, version, time, is_fenced, lost_keys, quota_growth })
    }
}

impl ByteForm for Locks {
    fn put(&self, out: &mut Vec<u8>) {
        self.holders.put(out);
        self.decisions.put(out);
        self.ended.put(out);
        (self.next_position, self.closed_until).put(out);
        // A program below feature level 9 refuses further bytes.
        if !self.reservations.is_empty() {
            self.reservations.put(out);
        }
        // Each staged value has a reservation.
        if !self.staged.is_empty() {
            self.staged.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Locks, Malformed> {
        let holders = BTreeMap::<TransactionId, Holder>::take(reader)?;
        let ((decisions, ended), (next_position, closed_until)) = ByteForm::take(reader)?;
        let mut locks = Locks { decisions, ended, next_position, closed_until, ..Locks::default() };
        let mut holders: Vec<_> = holders.into_iter().collect();
        holders.sort_by_key(|(_, holder)| holder.position);
        holders.into_iter().for_each(|(id, holder)| locks.insert(id, holder));
        if !reader.is_empty() {
            locks.reservations = ByteForm::take(reader)?;
            let sum = locks.reservations.values().copied().try_fold(0, u64::checked_add);
            locks.reserved = sum.filter(|sum| *sum > 0).ok_or(Malformed("reservations"))?;
        }
        if !reader.is_empty() {
            locks.staged = ByteForm::take(reader)?;
        }
        Ok(locks)
    }
}

impl Holder {
    fn bytes(&self) -> usize {
        let keys: usize = self.keys.iter().map(|key| key.len() + KEY_BYTES).sum();
        keys + self.prepared.as_ref().map_or(0, |prepared| prepared.effects.len())
    }
}

impl Locks {
    /// True if no transaction has ever come to this group.
    pub(crate) fn is_unused(&self) -> bool {
        self.next_position == 0 && self.ended.is_empty()
    }

    /// Adds a transaction, or replaces it by one with more keys. It is the last in new queues.
    pub(super) fn insert(&mut self, id: TransactionId, holder: Holder) {
        for key in &holder.keys {
            let queue = self.queues.entry(key.clone()).or_default();
            if !queue.contains(&id) {
                queue.push(id);
                self.newly_locked.push(slot_number(key));
            }
        }
        self.bytes += holder.bytes();
        self.count_quota_growth(&holder, u64::wrapping_add);
        if let Some(former) = self.holders.insert(id, holder) {
            self.bytes -= former.bytes();
            self.count_quota_growth(&former, u64::wrapping_sub);
        }
    }

    /// Adds the growth of a holder's writes to the sums of their databases, or subtracts it.
    fn count_quota_growth(&mut self, holder: &Holder, count: fn(u64, u64) -> u64) {
        for (database, bytes) in holder.prepared.iter().flat_map(|it| &it.quota_growth) {
            let sum = self.reserved_by_database.entry(*database).or_default();
            *sum = count(*sum, *bytes);
        }
    }

    /// Reserves memory for a transaction until it is removed.
    pub(super) fn reserve(&mut self, id: TransactionId, bytes: u64) {
        if bytes > 0 {
            self.reserved += bytes;
            self.reserved -= self.reservations.insert(id, bytes).unwrap_or(0);
        }
    }

    /// Takes a transaction out of all queues.
    pub(super) fn remove(&mut self, id: TransactionId) -> Option<Holder> {
        let holder = self.holders.remove(&id)?;
        self.bytes -= holder.bytes();
        self.count_quota_growth(&holder, u64::wrapping_sub);
        self.reserved -= self.reservations.remove(&id).unwrap_or(0);
        for key in &holder.keys {
            let queue = self.queues.get_mut(key).expect("a holder is in the queues of its keys");
            queue.retain(|other| *other != id);
            if queue.is_empty() {
                self.queues.remove(key);
            }
        }
        Some(holder)
    }

    /// The transactions in the queue of a key, the holder first.
    pub fn queue(&self, key: &[u8]) -> &[TransactionId] {
        self.queues.get(key).map_or(&[], Vec::as_slice)
    }

    /// The transactions that must end before `id` may use a key.
    pub fn ahead_of(&self, id: TransactionId, key: &[u8]) -> &[TransactionId] {
        let queue = self.queue(key);
        &queue[..queue.iter().position(|other| *other == id).unwrap_or(queue.len())]
    }

    /// The transactions that hold locks, or wait for them.
    pub fn open(&self) -> Vec<OpenTransaction> {
        let open = |(id, holder): (&TransactionId, &Holder)| OpenTransaction {
            id: *id,
            decider: holder.decider,
            peers: holder.prepared.as_ref().map(|it| it.peers.clone()).unwrap_or_default(),
            is_prepared: holder.prepared.is_some(),
            has_staged: self.staged.weight_of(*id) > 0,
            renewals: holder.renewals,
        };
        self.holders.iter().map(open).collect()
    }

    /// The prepared transactions that hold a key for which `is_wanted` is true.
    pub fn prepared_for(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<TransactionId> {
        let has_key =
            |it: &Holder| it.prepared.is_some() && it.keys.iter().any(|key| is_wanted(key));
        self.holders.iter().filter(|(_, holder)| has_key(holder)).map(|(id, _)| *id).collect()
    }

    /// True if a transaction holds locks here, or waits for them.
    pub fn is_open(&self, id: TransactionId) -> bool {
        self.holders.contains_key(&id)
    }

    /// The encoded writes of a prepared transaction, and the time at which they run.
    pub fn prepared_effects(&self, id: TransactionId) -> Option<(Bytes, UnixTime)> {
        let prepared = self.holders.get(&id)?.prepared.as_ref()?;
        Some((prepared.effects.clone(), prepared.time))
    }

    /// True if a transaction may neither lock nor commit here any more.
    pub fn has_ended(&self, id: TransactionId) -> bool {
        self.ended.contains(ForeignId { group: id.log, request: id.request, floor: 0 })
    }

    /// About the memory of the parts of long values that this group keeps.
    pub fn staged_bytes(&self) -> u64 {
        self.staged.memory()
    }

    /// True if a key in one of these slots is locked.
    pub fn any_in(&self, slots: SlotRange) -> bool {
        self.queues.keys().any(|key| slots.contains(slot_number(key)))
    }

    /// True if a command may use a locked key.
    pub fn block(&self, command: &Command<'_>) -> bool {
        if self.queues.is_empty() {
            return false;
        }
        let mut is_blocked = command.concerns_all_keys() || self.block_patterns(command);
        command.for_each_key(&mut |key| is_blocked |= self.queues.contains_key(key));
        is_blocked && !matches!(command, Command::Del(del) if self.may_delete(&del.keys))
    }

    /// True if a DEL of these keys passes their locks (`stalled.rs`).
    fn may_delete(&self, keys: &[&[u8]]) -> bool {
        keys.iter().all(|key| {
            let holder = self.queue(key).first().map(|id| &self.holders[id]);
            holder.is_none_or(|it| it.prepared.as_ref().is_some_and(|it| it.has_lost(key)))
        })
    }

    /// True if one of these encoded commands may use a locked key.
    pub fn block_any(&self, commands: &[u8]) -> bool {
        !self.queues.is_empty() && Command::decode_all(commands).flatten().any(|it| self.block(&it))
    }

    /// The patterns of a SORT may name any key in the slot of the sorted one.
    fn block_patterns(&self, command: &Command<'_>) -> bool {
        match command {
            Command::Sort(sort) if sort.has_patterns() => {
                let slot = slot_number(sort.key);
                self.any_in(SlotRange { first: slot, last: slot })
            }
            Command::Exec(Exec { commands, .. }) => {
                Command::decode_all(commands).flatten().any(|it| self.block_patterns(&it))
            }
            _ => false,
        }
    }

    /// The highest floor up to `wanted` that refuses no write which a transaction holds back.
    pub(super) fn floor_up_to(&self, wanted: Version) -> Version {
        let held_back = self.holders.values().flat_map(|holder| {
            let deferred = holder.deferred.values().map(Record::version);
            deferred.chain(holder.prepared.as_ref().map(|prepared| prepared.version))
        });
        held_back.map(|version| Version(version.0.saturating_sub(1))).fold(wanted, Version::min)
    }
}

/// [`Locks`] for all threads. Its lock comes after that of the layout, and before those of slots.
///
/// Invariant: `bytes` is 0 only while no key is locked and no change is under way.
#[derive(Default)]
pub struct SharedLocks {
    table: RwLock<Locks>,
    /// The memory of the holders, which is 0 without any. Most commands read nothing else.
    bytes: AtomicU64,
    /// The sum of the reservations. Relaxed: only the writer's own decisions need it exactly.
    reserved: AtomicU64,
    /// The bytes of staged values that are only on disk.
    spilled: AtomicU64,
    revision: AtomicU64,
    /// For each slot, the revision at which a transaction has last locked one of its keys.
    locked_at: OnceLock<Box<[AtomicU64]>>,
}

impl SharedLocks {
    /// The locks as of the last applied entry. No key is locked or unlocked until the result is
    /// dropped. A thread must not take it twice, nor wait for anything meanwhile.
    pub fn read(&self) -> impl Deref<Target = Locks> {
        ReadGuard::new(Guarded::Locks, self.table.read())
    }

    /// The table, unless no key is locked.
    #[inline]
    pub(crate) fn if_any(&self) -> Option<impl Deref<Target = Locks>> {
        // Pairs with the stores in `change`: a reader that misses a lock sees the writes made under
        // it.
        (self.bytes() > 0).then(|| self.read())
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::SeqCst)
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Locks) -> T) -> T {
        let mut table = self.table.write();
        // Meanwhile every reader takes the lock, and so waits for the result.
        self.bytes.store(table.bytes.max(1) as u64, Ordering::SeqCst);
        let result = change(&mut table);
        self.bytes.store(table.bytes.max(table.holders.len()) as u64, Ordering::SeqCst);
        self.reserved.store(table.reserved, Ordering::Relaxed);
        self.spilled.store(table.staged.cold_bytes(), Ordering::Relaxed);
        let revision = self.revision.fetch_add(1, Ordering::SeqCst) + 1;
        for slot in std::mem::take(&mut table.newly_locked) {
            let all =
                self.locked_at.get_or_init(|| (0..SLOTS).map(|_| AtomicU64::new(0)).collect());
            // Relaxed: a reader that has seen a later write has taken the lock of its slot.
            all[usize::from(slot)].store(revision, Ordering::Relaxed);
        }
        result
    }

    /// True if a transaction has locked a key of this slot after this revision, even if it has
    /// ended since.
    pub(crate) fn was_slot_locked_since(&self, slot: u16, revision: u64) -> bool {
        let all = self.locked_at.get();
        all.is_some_and(|all| all[usize::from(slot)].load(Ordering::Relaxed) > revision)
    }

    /// Grows with each step of a transaction in this process.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::SeqCst)
    }

    /// The bytes that staged values and the writes of prepared transactions will add to the data.
    #[inline]
    pub fn reserved_bytes(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed)
    }

    /// The bytes that the writes of prepared transactions will add to a database with a quota.
    pub fn reserved_in(&self, database: Database) -> u64 {
        let of_database = |locks: &Locks| locks.reserved_by_database.get(&database).copied();
        self.if_any().and_then(|locks| of_database(&locks)).unwrap_or(0)
    }

    /// The part of [`SharedLocks::reserved_bytes`] that takes memory, or will.
    pub(crate) fn reserved_memory(&self) -> u64 {
        let spilled = self.spilled.load(Ordering::Relaxed);
        self.reserved_bytes().saturating_sub(spilled)
    }

    /// True if a transaction has locked this key.
    #[inline]
    pub fn is_locked(&self, key: &[u8]) -> bool {
        self.if_any().is_some_and(|locks| !locks.queue(key).is_empty())
    }

    /// True if one of these encoded commands may use a locked key.
    pub fn is_blocked(&self, commands: &[u8]) -> bool {
        self.if_any().is_some_and(|locks| locks.block_any(commands))
    }

    /// The number of locked keys.
    pub fn locked_keys(&self) -> usize {
        self.if_any().map_or(0, |locks| locks.queues.len())
    }

    /// The decider of each transaction that was prepared before this time, and is not finished.
    pub fn deciders_awaited_since(&self, time: UnixTime) -> Vec<GroupId> {
        let Some(locks) = self.if_any() else { return Vec::new() };
        let is_old = |holder: &&Holder| holder.prepared.as_ref().is_some_and(|it| it.time < time);
        locks.holders.values().filter(is_old).map(|holder| holder.decider.group).collect()
    }

    /// The transactions that hold locks, or wait for them.
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.read().open()
    }

    /// The commits of this group, each with the groups that may still ask for it.
    pub fn decisions(&self) -> Vec<(TransactionId, Vec<Participant>)> {
        let locks = self.read();
        let needed = locks.decisions.iter().filter(|(_, unfinished)| !unfinished.is_empty());
        needed.map(|(id, unfinished)| (*id, unfinished.clone())).collect()
    }

    /// True if this group has committed a transaction. Only a transaction that every group has
    /// finished may be forgotten.
    pub fn has_committed(&self, id: TransactionId) -> bool {
        self.read().decisions.contains_key(&id)
    }

    /// The highest floor up to `wanted` that refuses no write which a transaction holds back.
    pub(crate) fn floor_up_to(&self, wanted: Version) -> Version {
        self.if_any().map_or(wanted, |locks| locks.floor_up_to(wanted))
    }

    /// The keys whose eventual writes wait for the end of a transaction.
    pub(crate) fn deferred_keys(&self) -> BTreeSet<Key> {
        let Some(locks) = self.if_any() else { return BTreeSet::new() };
        locks.holders.values().flat_map(|holder| holder.deferred.keys().cloned()).collect()
    }
}
