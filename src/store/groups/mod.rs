//! A store's part in a cluster of several groups: which slots it serves, the copy of slots that are
//! on their way in, and the requests of other groups. All of it is replicated state, and none of it
//! exists before a second group has come.
//!
//! | file | idea |
//! |---|---|
//! | `verdict` | whether a command is done here |
//! | `steps` | applies the steps of groups, and moves records when the layout changes |
//! | `copy` | the records of a portion, and their bytes |
//! | `arrived` | those records at the destination |
//! | `copy_stream`, `copy_reader` | write and read those bytes |
//! | `foreign` | the requests of other groups, each done once |
//! | `locks` | the keys that transactions have locked, and their decisions |
//! | `staged` | the long values that transactions bring in parts |
//! | `stalled` | a committed transaction whose writes need a damaged value |
//! | `read_guard` | checks that no thread takes a read lock twice |
//! | `transactions` | applies the steps of transactions across groups |
//!
//! Records enter and leave the keyspace under the write lock of the layout. So a reader that holds
//! the read lock ([`Groups::hold_layout`]) finds every record of each slot that the layout serves.
//! That lock comes before those of slots.

mod arrived;
mod copy;
mod copy_reader;
mod copy_stream;
mod foreign;
mod locks;
mod read_guard;
mod staged;
mod stalled;
mod steps;
#[cfg(test)]
mod tests;
mod transactions;
mod verdict;

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_base::types::groups::{ForeignId, Layout, SlotMap, SlotSet};
use nodesync_base::types::{
    Founding, KeyState, Level, Outcome, Record, Rules, Spill, TieringMode, Version,
};
use nodesync_commands::Command;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use xxhash_rust::xxh3::xxh3_64;

use self::arrived::Arrived;
pub(super) use self::arrived::SpillRule;
pub use self::copy::SlotCopy;
pub use self::copy_stream::{CopyError, CopyStream};
use self::foreign::{ForeignRequests, KeptOutcomes};
pub use self::locks::{Locks, OpenTransaction, SharedLocks};
use self::read_guard::{Guarded, ReadGuard};
pub use self::verdict::{Verdict, serves_all, verdict, verdict_on_whole};
use super::slot::slot_number;

/// Arriving values are spilled in steps of `maxmemory` divided by this. The members of a sorted
/// set come in the order of their hashes, so each step rewrites many of its pages.
const SPILL_STEP_PARTS: u64 = 16;

/// The slots that this group serves, and the state that it keeps for other groups.
///
/// Invariant: while a thread holds the layout, the store has every record of each slot that the
/// layout serves.
#[derive(Default)]
pub struct Groups {
    /// The number of changes of the layout in this process; 0 while there is none. It is all that
    /// a cluster of one group ever reads.
    revision: AtomicU64,
    layout: RwLock<Option<Arc<Layout>>>,
    /// A thread that holds this lock takes no other one.
    state: Mutex<GroupState>,
    /// The keys that transactions have locked.
    pub locks: SharedLocks,
    spill: OnceLock<Arc<dyn Spill>>,
    /// The rule of a tool that replays a log. Its store has no tiering.
    pub(crate) replay_rule: OnceLock<SpillRule>,
}

/// The slots that migrate to this group, and the requests that other groups have forwarded.
#[derive(Default)]
struct GroupState {
    arrivals: SlotMap<Arrival>,
    arrived: Arrived,
    requests: ForeignRequests,
    /// The replicated part of [`Groups::restored_empty`].
    restored_empty: SlotSet,
    /// The other part, which came below feature level 8. No snapshot of such a level can name these
    /// slots, so a member that has restarted may have forgotten them.
    unsaved: SlotSet,
    /// Not replicated.
    outcomes: KeptOutcomes,
}

/// The versions that date the latest move of a slot to this group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Arrival {
    /// Eventual writes up to this version stem from an earlier time at this group.
    since: Version,
    /// A WATCH that has seen a version below this one may have looked at another group.
    watched_from: Version,
}

byte_form!(struct Arrival { since, watched_from });

/// The state of [`Groups`] at one index.
#[derive(Clone, Debug)]
pub(super) struct GroupsSnapshot {
    layout: Arc<Layout>,
    arrivals: SlotMap<Arrival>,
    requests: ForeignRequests,
    arrived: Arrived,
    restored_empty: SlotSet,
    /// They have a section of their own.
    pub locks: Locks,
}

impl GroupsSnapshot {
    /// The state of a group that has done nothing yet.
    pub fn new(layout: Layout, restored_empty: SlotSet) -> GroupsSnapshot {
        let (arrivals, requests, arrived, locks) = Default::default();
        let layout = Arc::new(layout);
        GroupsSnapshot { layout, arrivals, requests, arrived, restored_empty, locks }
    }

    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    pub fn restored_empty(&self) -> &SlotSet {
        &self.restored_empty
    }

    /// This state for a group that is restored from a backup, with a new log.
    pub fn restored(self, founding: Founding) -> GroupsSnapshot {
        let layout = Arc::new(Layout::clone(&self.layout).restored(founding));
        GroupsSnapshot { layout, ..self }
    }

    pub fn without_restored_empty(self) -> GroupsSnapshot {
        GroupsSnapshot { restored_empty: SlotSet::default(), ..self }
    }

    /// Appends the byte form of all but the copy.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.layout.put(out);
        self.arrivals.put(out);
        self.requests.put(out);
        self.arrived.received.put(out);
        // A program below feature level 8 refuses further bytes.
        if !self.restored_empty.is_empty() {
            self.restored_empty.put(out);
        }
    }

    pub fn decode(reader: &mut Reader<'_>) -> Result<GroupsSnapshot, Malformed> {
        let ((layout, arrivals), (requests, received)) = ByteForm::take(reader)?;
        let arrived = Arrived::after(received);
        let restored_empty =
            if reader.is_empty() { SlotSet::default() } else { ByteForm::take(reader)? };
        let layout = Arc::new(layout);
        let locks = Locks::default();
        Ok(GroupsSnapshot { layout, arrivals, requests, arrived, restored_empty, locks })
    }

    /// Calls `put` with the copy, in pieces for [`GroupsSnapshot::take_piece`].
    pub fn write_pieces<E>(
        &self,
        level: Level,
        put: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.arrived.write_pieces(level, put)
    }

    /// Calls `put` with the staged values, in pieces for [`GroupsSnapshot::take_staged`].
    pub fn write_staged<E>(&self, put: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        self.locks.staged.write_pieces(put)
    }

    pub fn take_staged(&mut self, piece: &[u8], rule: Option<&SpillRule>) -> Result<(), Malformed> {
        self.locks.staged.take_piece(piece, rule)
    }

    pub fn take_piece(&mut self, piece: &[u8], rule: Option<&SpillRule>) -> Result<(), Malformed> {
        self.arrived.take(piece, None, rule)
    }
}

impl Groups {
    #[inline]
    fn read_layout(&self) -> Option<impl Deref<Target = Arc<Layout>>> {
        let layout = RwLockReadGuard::try_map(self.layout.read(), Option::as_ref).ok()?;
        Some(ReadGuard::new(Guarded::Layout, layout))
    }

    pub(crate) fn snapshot(&self) -> Option<GroupsSnapshot> {
        let layout = Arc::clone(&*self.read_layout()?);
        let locks = self.locks.read().clone();
        let state = self.state.lock();
        Some(GroupsSnapshot {
            locks,
            layout,
            arrivals: state.arrivals.clone(),
            requests: state.requests.clone(),
            arrived: state.arrived.clone(),
            restored_empty: state.restored_empty.clone(),
        })
    }

    /// Replaces the state, and in the same moment lets `replace` replace the records.
    pub(crate) fn restore<T>(
        &self,
        snapshot: Option<GroupsSnapshot>,
        replace: impl FnOnce() -> T,
    ) -> T {
        // A later state of the same log has a layout if this one has.
        let Some(GroupsSnapshot { layout, arrivals, requests, arrived, restored_empty, locks }) =
            snapshot
        else {
            return replace();
        };
        let mut state = self.state.lock();
        state.arrivals = arrivals;
        state.arrived = arrived;
        state.requests = requests;
        state.restored_empty = restored_empty;
        state.unsaved = SlotSet::default();
        drop(state);
        self.publish(layout, || {
            self.locks.change(|table| {
                *table = locks;
                replace()
            })
        })
    }

    /// Replaces the layout, while `move_records` brings the slots in line with it.
    fn publish<T>(&self, layout: Arc<Layout>, move_records: impl FnOnce() -> T) -> T {
        let mut published = self.layout.write();
        *published = Some(layout);
        // Before the records: a reader that misses one under its slot's lock then sees this.
        self.revision.fetch_add(1, Ordering::Release);
        move_records()
    }

    /// The digest of the layout and the locks; 0 without a layout.
    pub(crate) fn digest(&self) -> u64 {
        let layout = self.read_layout().map_or(0, |layout| xxh3_64(&layout.to_bytes()));
        let locks = self.locks.read();
        if locks.is_unused() { layout } else { layout ^ xxh3_64(&locks.to_bytes()) }
    }

    /// About the memory of the copy, the kept outcomes and the locks.
    pub(crate) fn memory(&self, memory_max: u64, rules: Rules) -> u64 {
        let state = self.state.lock();
        state.arrived.resident_bytes(rules) + state.outcomes.memory(memory_max) + self.locks.bytes()
    }

    /// Grows with each change of the layout; 0 while the cluster has one group.
    #[inline]
    pub fn layout_revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// The layout as of the last applied entry; `None` while the cluster has one group.
    #[inline]
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.hold_layout().map(|layout| Arc::clone(&layout))
    }

    /// Locks the layout: no slot comes or goes until the result is dropped. A thread must not take
    /// it twice, nor wait for anything meanwhile.
    #[inline]
    pub fn hold_layout(&self) -> Option<impl Deref<Target = Arc<Layout>>> {
        if self.layout_revision() == 0 {
            return None;
        }
        self.read_layout()
    }

    /// The id of this log in the cutoffs of indexes. It is 0 until the cluster gets a second group.
    pub fn log_id(&self) -> u64 {
        self.layout().and_then(|layout| layout.id_of(layout.own)).unwrap_or(0)
    }

    /// True if this group serves a key.
    #[inline]
    pub fn serves_key(&self, key: &[u8]) -> bool {
        self.hold_layout().is_none_or(|layout| layout.serves(slot_number(key)))
    }

    /// True if this group serves all of these encoded commands.
    #[inline]
    pub fn serves(&self, commands: &[u8]) -> bool {
        self.hold_layout().is_none_or(|layout| serves_all(&layout, commands))
    }

    /// True if this group serves the keys of all these eventual writes.
    #[inline]
    pub fn serves_writes(&self, writes: &[Record]) -> bool {
        let layout = self.hold_layout();
        layout.is_none_or(|layout| writes.iter().all(|it| layout.serves(slot_number(it.key()))))
    }

    /// Decides whether this group runs a command.
    pub fn verdict(&self, command: &Command<'_>) -> Verdict {
        self.hold_layout().map_or(Verdict::Here, |layout| verdict(&layout, command))
    }

    /// The size of the slots that have arrived from another group and are not served yet.
    pub fn arrived_bytes(&self) -> u64 {
        self.state.lock().arrived.memory()
    }

    /// The part of [`Groups::arrived_bytes`] that is only on disk.
    pub fn arrived_cold_bytes(&self) -> u64 {
        self.state.lock().arrived.cold_bytes
    }

    /// Sets the files that take arriving values while tiering is on. Only the first call counts.
    pub fn set_spill(&self, spill: Arc<dyn Spill>) {
        self.spill.get_or_init(|| spill);
    }

    fn spill_rule(&self, mode: TieringMode, memory_max: u64) -> Option<SpillRule> {
        let Some(spill) = self.spill.get() else {
            return self.replay_rule.get().cloned();
        };
        let rule = SpillRule::new(Arc::clone(spill));
        let step_bytes = match mode {
            TieringMode::Off => return None,
            TieringMode::On => rule.step_bytes.max(memory_max / SPILL_STEP_PARTS),
            TieringMode::Always => 0,
        };
        Some(SpillRule { step_bytes, ..rule })
    }

    /// The slots that this group has got without their keys, because it was restored from a backup
    /// that is older than their move. They count until they leave, or an operator accepts the loss.
    pub fn restored_empty(&self) -> SlotSet {
        let state = self.state.lock();
        state.restored_empty.or(&state.unsaved)
    }

    /// Those of them that only
    /// [`GroupStep::Report`](nodesync_base::types::groups::GroupStep::Report) brings into
    /// snapshots.
    pub fn unsaved_restored_empty(&self) -> SlotSet {
        self.state.lock().unsaved.clone()
    }

    /// The outcome that a request of another group has had, if the log has done it.
    pub fn foreign_outcome(&self, id: ForeignId) -> Option<Outcome> {
        let state = self.state.lock();
        state.requests.contains(id).then(|| state.outcomes.get(id))
    }

    /// Drops those outcomes if they are deferred or cold, and were kept at the previous call too.
    /// The latest request of an idle node would keep their records and files for ever.
    pub fn forget_cold_outcomes(&self) {
        self.state.lock().outcomes.forget_cold();
    }

    fn arrival(&self, key: &[u8]) -> Arrival {
        match self.layout_revision() {
            0 => Arrival::default(),
            _ => self.state.lock().arrivals.get(slot_number(key)),
        }
    }

    /// A version of this log below all records that have arrived with a key's slot.
    pub(super) fn before_arrival(&self, key: &[u8]) -> Version {
        Version(self.arrival(key).since.0.saturating_sub(1))
    }

    /// The state that a key must be in here, if WATCH has found it in `state` at any group. A
    /// present key that has moved since has a new version, and counts as changed.
    pub(super) fn watched_state(
        &self,
        key: &[u8],
        state: KeyState,
        level: Level,
        purged_elsewhere: impl FnOnce() -> Version,
    ) -> KeyState {
        match state {
            KeyState::Absent(seen) if seen >= self.arrival(key).watched_from => state,
            // Versions of two groups cannot be compared, so any tombstone counts as a change.
            KeyState::Absent(seen)
                if level.rules().has_transactions && seen >= purged_elsewhere() =>
            {
                KeyState::Absent(Version::default())
            }
            // The tombstones have stayed behind, or were gone. Version 0 matches no record.
            KeyState::Absent(_) => KeyState::Present(Version::default()),
            _ => state,
        }
    }

    /// The version of this log that stands for one which WATCH has seen at any group.
    pub(super) fn local_version(&self, key: &[u8], seen: Version, latest: Version) -> Version {
        seen.min(latest).max(self.arrival(key).since)
    }

    /// True if a key has gone and returned since this very group has found it absent.
    pub fn has_returned(&self, key: &[u8], state: KeyState) -> bool {
        matches!(state, KeyState::Absent(seen) if seen < self.arrival(key).since)
    }
}
