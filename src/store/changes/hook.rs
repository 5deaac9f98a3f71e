//! The one hook that sees every modification of the base, and the lists that it makes of an entry:
//! for CHANGES, keyspace notifications, clients that cache, blocked clients and indexes.
//!
//! Changes depend on the log alone, so every replica notes the same ones in the same order. They
//! are those of the base: eventual writes are noted when the log has brought them, and only if they
//! were the newest of their keys. A script's optimistic run and a dry run have no [`Changes`], so
//! the hook never sees them.
//!
//! The hook borrows the new record and gets only the type of the former one, so a large value can
//! be changed in place. For the same reason it sees each write of a transaction at once. No
//! transaction is rolled back, and the lists leave the writer only after the whole entry.
//!
//! A change of a string has the whole new string. A change of an object has only what was done to
//! its elements, unless all of it is new: a list of a million jobs changes with each job. For
//! replicas of Redis, a change may have a [`Delta`] beside its value.
//!
//! The writer notes nothing until somebody asks for it
//! ([`Writer::want_changes`](crate::Writer::want_changes)), and then keeps the changes of one entry
//! until the next one. A few short commands can make a long value again and again. So if the
//! changes take too much memory, they lose their values: first those that have a delta, then all.
//! If the process has no memory for the list itself, an [`Event::Load`] stands for the missing
//! changes. Each consumer then assumes that any key has changed, as it does after a snapshot.

use std::sync::Arc;

use nodesync_base::allocations;
use nodesync_base::codec::{ByteForm, byte_form};
use nodesync_base::types::groups::{Owner, SlotRange, SlotSet};
use nodesync_base::types::{
    Database, GroupId, Index, Key, KeyType, NodeId, Outcome, Publication, Record, UnixTime, Value,
    Version, WorkingMemory,
};
use nodesync_base::values::{Collection, Kind, ObjectType, cold};
use nodesync_commands::{Delta, Event};
use parking_lot::Mutex;

use super::bursts::{BurstMeter, ReadAhead};
use super::deltas::Deltas;
use super::mass_deletion::{DeletionScope, MassDeletion};
use super::subkeys::Subkeys;
use crate::indexes::{Feeder, LabelFeeder};
use crate::{PopAttempt, optional_memory};

const STREAM: Option<KeyType> = Some(KeyType::Object(ObjectType::Collection(Kind::Stream)));

/// The argument of the hook, [`Changes::notify`].
#[derive(Clone, Copy)]
pub(crate) enum Modification<'a> {
    /// A key has got this record, which is a tombstone after a deletion. `former` is the type of
    /// its former value; `None` if the key did not exist.
    Write { event: Event, record: &'a Record, former: Option<KeyType> },
    /// This record has expired, and the next write replaces it. To readers it was gone before.
    Expiry(&'a Record),
    /// All fields of this hash have expired, and the next write replaces it.
    ExpiryOfAllFields(&'a Record),
    /// All keys of a database are gone, or those of all databases.
    Flush(Option<Database>),
    /// A snapshot has replaced all keys.
    Load,
    /// Slots have left with their keys or have come, as the event says.
    Slots { event: Event, slots: SlotRange, owner: Owner },
}

/// A change of one key, or of all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The entry that made it.
    pub index: Index,
    /// What was done.
    pub event: Event,
    /// The stored name. That of the empty key if the event has cleared a database or all.
    pub key: Key,
    /// The string that the key has now, or an object that is new as a whole. `None` if the key is
    /// gone, or if its object is the former one with other elements or another expiry.
    pub value: Option<Value>,
    /// What was done to the elements of its object: encoded [`Edit`](nodesync_commands::Edit)s, or
    /// for [`Event::Module`] the commands of a [`Propagation`](nodesync_commands::Propagation).
    /// For a move its [`Handover`], and for a flush of some slots their [`SlotSet`]. In a copy for
    /// notifications, the encoded names of the fields that it has touched.
    pub edits: Option<Value>,
    /// How a replica of Redis repeats it without `value`.
    pub delta: Option<Arc<Delta>>,
    /// The deadline that the key has now.
    pub deadline: Option<UnixTime>,
    /// True if the key did not exist before.
    pub is_new: bool,
    /// True if the key had a value of another type.
    pub has_new_type: bool,
}

/// Slots that leave a group or come to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The slots.
    pub slots: SlotRange,
    /// Their epoch at the new owner.
    pub epoch: u64,
    /// The group whose copy of them has arrived, if one has.
    pub from: Option<GroupId>,
}

byte_form!(struct Handover { slots, epoch, from });

impl Handover {
    /// True if this departure has happened before an arrival of one of its slots.
    pub fn precedes(&self, arrival: &Handover) -> bool {
        let own = self.slots;
        let other = arrival.slots;
        own.first <= other.last && other.first <= own.last && self.epoch <= arrival.epoch
    }
}

impl Change {
    /// A change that leaves no value.
    pub fn new(index: Index, event: Event, key: Key) -> Change {
        Change {
            index,
            event,
            key,
            value: None,
            edits: None,
            delta: None,
            deadline: None,
            is_new: false,
            has_new_type: false,
        }
    }

    /// The string that the key has now.
    pub fn text(&self) -> Option<&Value> {
        self.value.as_ref().filter(|value| value.object().is_none())
    }

    /// What was done to the elements of its object.
    pub fn element_edits(&self) -> Option<&Value> {
        self.edits.as_ref().filter(|_| !self.event.clears() && !self.event.hands_over())
    }

    /// The slots that it brings to the group.
    pub fn arrival(&self) -> Option<Handover> {
        self.annotation(self.event == Event::SlotsIn)
    }

    /// The slots that it takes from the group.
    pub fn departure(&self) -> Option<Handover> {
        self.annotation(self.event == Event::SlotsOut)
    }

    /// The slots that it has flushed, unless those are all.
    pub fn flushed_slots(&self) -> Option<SlotSet> {
        self.annotation(self.event.clears())
    }

    fn annotation<T: ByteForm>(&self, is_expected: bool) -> Option<T> {
        T::from_bytes(self.edits.as_ref().filter(|_| is_expected)?).ok()
    }

    /// A copy for notifications. It keeps no record of the store alive.
    pub fn without_value(&self) -> Change {
        let Change { is_new, has_new_type, .. } = *self;
        Change { is_new, has_new_type, ..Change::new(self.index, self.event, self.key[..].into()) }
    }

    /// True if it keeps an object, which may take long to free.
    pub fn has_object(&self) -> bool {
        self.value.as_ref().is_some_and(|value| value.object().is_some())
    }

    /// The memory that it keeps.
    pub fn bytes(&self) -> usize {
        size_of::<Change>()
            + self.key.record_bytes()
            + self.delta.as_deref().map_or(0, Delta::bytes)
    }

    /// True if a replica of Redis needs nothing of it: see [`Delta::Implied`].
    pub fn is_implied(&self) -> bool {
        matches!(self.delta.as_deref(), Some(Delta::Implied))
    }

    /// About the memory that a replica of Redis needs of it, after [`Change::shorten`].
    pub fn short_bytes(&self) -> usize {
        match self.delta.as_deref() {
            None => self.bytes(),
            Some(Delta::Implied) => 0,
            Some(delta) => {
                let key_bytes = self.key.len() + Record::OVERHEAD_BYTES as usize;
                size_of::<Change>() + key_bytes + delta.bytes()
            }
        }
    }

    /// Gives the value back if it has a delta.
    pub fn shorten(&mut self) {
        if let Some(delta) = self.delta.take() {
            self.strip();
            self.delta = Some(delta);
        }
    }

    /// Gives the value back, and the record that the key shares with it.
    fn strip(&mut self) {
        self.value = None;
        self.edits = None;
        self.delta = None;
        // Its share of the record has counted for at least as much.
        allocations::admit(self.key.len() as u64 + Record::OVERHEAD_BYTES);
        self.key = Key::from(&self.key[..]);
    }
}

/// The changes of an entry may take this much memory, if the process has it.
const BYTES_MIN: usize = 64 << 20;

/// Edits of this length need a look at the free memory.
const LONG_EDITS_LEN: usize = 1 << 20;

/// They go into the value, into a buffer that may double, and into their change.
const EDIT_COPIES: usize = 4;

/// The first capacity of the list of changes.
const CAPACITY_MIN: usize = 16;

/// The lists keep up to this capacity from one entry to the next.
const KEPT_CAPACITY: usize = 4 << 10;

/// Counts the listeners of a message on this node.
pub(crate) struct ListenerCount(pub Box<dyn Fn(&Publication) -> usize + Send + Sync>);

impl std::fmt::Debug for ListenerCount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ListenerCount")
    }
}

/// The changes of the latest entry, if anybody wants them.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub are_wanted: bool,
    /// The node that has proposed the latest batch.
    pub proposer: Option<NodeId>,
    /// The most bytes of changes with their values.
    pub bytes_max: usize,
    bytes: usize,
    memory: Arc<WorkingMemory>,
    /// The values are missing: they are too large, or a snapshot has brought them.
    pub are_bare: bool,
    /// The values of the changes that have a delta are missing, and `bytes` counts short forms.
    pub are_shortened: bool,
    pub deltas: Deltas,
    pub list: Vec<Change>,
    /// True while the lists take no further key, because the process has no memory for them.
    pub is_closed: bool,
    /// True if a change that they lack may have had a keyspace notification.
    pub has_lost_notifications: bool,
    pub subkeys: Subkeys,
    /// The edits of the next change, see [`Change::edits`].
    edits: Vec<u8>,
    /// True if the process has no memory for the edits of this entry.
    lacks_memory: bool,
    /// The keys whose eventual writes the entry has deleted before the log had them.
    pub hidden: Vec<Key>,
    /// See [`Writer::published`](crate::Writer::published).
    pub published: Vec<Publication>,
    /// For each of those messages, the number of changes before it, and whether it is relayed.
    pub published_after: Vec<(usize, bool)>,
    pub listener_count: Option<ListenerCount>,
    /// True if [`Writer::audit_installs`](crate::Writer::audit_installs) was called.
    pub audits_installs: bool,
    pub want_filled: bool,
    /// The changed collections for which blocked clients may wait.
    pub filled: Vec<Key>,
    /// The pops of the entry, also those that have found nothing.
    pub pop_attempts: Vec<PopAttempt>,
    /// True if the entry has flushed a database, or a snapshot has replaced all.
    pub has_cleared: bool,
    pub mass_deletions: Vec<MassDeletion>,
    pub indexes: Feeder,
    pub labels: LabelFeeder,
    /// Loads of pages that later entries will probably need. Some callers never take them.
    pub read_ahead: Mutex<Vec<ReadAhead>>,
    pub bursts: BurstMeter,
    /// The entry that is being applied.
    index: Index,
}

impl Changes {
    pub fn new(memory: &Arc<WorkingMemory>) -> Changes {
        Changes { memory: Arc::clone(memory), ..Changes::default() }
    }

    /// Adds a message. Returns the number of its listeners, if a reply needs that.
    pub fn publish(&mut self, message: Publication, is_relayed: bool, is_wanted: bool) -> usize {
        // Count now: by the time of the reply, a listener may have had the message and left.
        let count = self.listener_count.as_ref().filter(|_| is_relayed && is_wanted);
        let listeners = count.map_or(0, |count| count.0(&message));
        self.published.push(message);
        self.published_after.push((self.list.len(), is_relayed));
        listeners
    }

    /// The hook. Each caller knows its kind of modification, so most tests fold away there.
    #[inline(always)]
    pub fn notify(&mut self, modification: Modification<'_>) {
        if self.want_filled {
            self.note_filled(modification);
        }
        if self.are_wanted {
            self.note(modification);
        }
        if self.indexes.is_active() {
            self.note_for_indexes(modification);
        }
        match modification {
            Modification::Write { record, former, .. }
                if !LabelFeeder::concerns(record, former) => {}
            _ => self.note_for_labels(modification),
        }
    }

    #[inline(never)]
    fn note_for_labels(&mut self, modification: Modification<'_>) {
        match modification {
            Modification::Write { event, record, former } => {
                self.labels.note_write(event, record, former.is_some(), self.indexes.is_crossing);
            }
            Modification::Expiry(record) => self.labels.note_gone(record),
            Modification::ExpiryOfAllFields(_) => {}
            Modification::Flush(database) => self.labels.note_cleared(database),
            // Both have noted their records on a walk of their own.
            Modification::Load => self.labels.note_cleared(None),
            Modification::Slots { .. } => self.labels.note_crossing(),
        }
    }

    #[inline(never)]
    fn note_for_indexes(&mut self, modification: Modification<'_>) {
        match modification {
            Modification::Write { record, former, .. } => self.indexes.note_write(record, former),
            Modification::Flush(None | Some(Database::ZERO)) | Modification::Load => {
                self.indexes.note_reload(SlotRange::ALL);
            }
            Modification::Slots { slots, .. } => self.indexes.note_reload(slots),
            Modification::Expiry(record) | Modification::ExpiryOfAllFields(record) => {
                self.indexes.note_removal(record, record.key_type());
            }
            // Only database 0 has indexes.
            Modification::Flush(Some(_)) => {}
        }
        self.indexes.stay_within(&self.memory);
    }

    /// Notes the keys at which a blocked client may find an element now.
    fn note_filled(&mut self, modification: Modification<'_>) {
        // The consumers of a stream that has gone get an error.
        let changed = match modification {
            Modification::Write { record, former, .. } => {
                let is_object = record.has_value() && !record.is_text();
                (is_object || former == STREAM).then_some(record)
            }
            Modification::Expiry(record) => (record.key_type() == STREAM).then_some(record),
            Modification::Flush(_) | Modification::Load => return self.has_cleared = true,
            Modification::ExpiryOfAllFields(_) | Modification::Slots { .. } => None,
        };
        if let Some(record) = changed.filter(|_| !self.is_closed) {
            // A share of the record would keep its entries.
            self.filled.push(Key::from(record.key()));
        }
    }

    fn note(&mut self, modification: Modification<'_>) {
        match modification {
            Modification::Write { event, record, former } => {
                self.note_write(event, record, former);
            }
            Modification::Expiry(record) => self.push(Event::Expired, record.key().into()),
            Modification::ExpiryOfAllFields(hash) => {
                if self.subkeys.are_wanted {
                    self.subkeys.note_expired(hash, self.list.len());
                }
                self.push(Event::Collection(Kind::Hash, "hexpired"), hash.key().into());
                self.push(Event::Delete, hash.key().into());
            }
            Modification::Flush(None) => self.push(Event::Clear, Key::from([])),
            Modification::Flush(Some(database)) => {
                self.push(Event::ClearDatabase, database.qualify(b"").into());
            }
            Modification::Load => {
                self.are_bare = true;
                self.push(Event::Load, Key::from([]));
            }
            Modification::Slots { event, slots, owner: Owner { group, epoch } } => {
                let value = Some(format!("{slots} {group} {epoch}").into_bytes().into());
                self.add(Change { value, ..Change::new(self.index, event, Key::from([])) });
            }
        }
    }

    fn note_write(&mut self, event: Event, record: &Record, former: Option<KeyType>) {
        let existed = former.is_some();
        if matches!(event, Event::Collection(Kind::Hash, _)) {
            self.subkeys.assign(self.list.len());
        }
        let (key, value, edits) = self.news(event, record);
        self.edits.clear();
        self.edits.shrink_to(LONG_EDITS_LEN);
        match event {
            _ if record.has_value() => {
                let change = Change::new(self.index, event, key);
                let deadline = record.deadline();
                let is_new = !existed;
                let has_new_type = existed && former != record.key_type();
                self.add(Change { value, edits, deadline, is_new, has_new_type, ..change });
            }
            // A tombstone for a key that did not exist changes nothing.
            _ if !existed => {}
            Event::RenameTo => self.push(Event::RenameFrom, key),
            Event::MoveTo => self.push(Event::MoveFrom, key),
            Event::SwapTo => self.push(Event::SwapFrom, key),
            Event::Evicted => self.push(event, key),
            // Its last entry has gone, or the root of its document.
            Event::Collection(..) | Event::Module(_) => {
                self.push(event, key.clone());
                self.push(Event::Delete, key);
            }
            _ => self.push(Event::Delete, key),
        }
    }

    /// The buffer for the edits of the next write, if changes are wanted.
    pub fn propagated(&mut self) -> Option<&mut Vec<u8>> {
        if !self.are_wanted {
            return None;
        }
        if self.lacks_memory {
            self.make_bare();
        }
        (!self.are_bare).then_some(&mut self.edits)
    }

    /// True if the next write should come with its [`Delta`].
    #[inline]
    pub fn wants_delta(&self) -> bool {
        self.deltas.are_wanted && self.are_wanted && !self.are_bare && !self.lacks_memory
    }

    /// Call it before commands whose edits may have this length.
    #[inline]
    pub fn expect_edits(&mut self, len: usize) {
        if self.are_wanted {
            self.lacks_memory |=
                len >= LONG_EDITS_LEN && !self.memory.may_overdraw(EDIT_COPIES * len);
            allocations::admit(if self.lacks_memory { 0 } else { (EDIT_COPIES * len) as u64 });
        }
    }

    /// False if an edit with this outcome has popped more members than the process can name in its
    /// edits. Without edits the change is the whole new value, which is shared and not copied.
    pub fn may_propagate(&self, kind: Kind, outcome: &Outcome) -> bool {
        let (Kind::Set | Kind::SortedSet, Outcome::Elements(popped)) = (kind, outcome) else {
            return true;
        };
        let len = outcome.copied_bytes() + popped.count * size_of::<&[u8]>();
        optional_memory::try_take(&self.memory, EDIT_COPIES * len, 0)
    }

    /// Reserves the lists for a command that writes this many keys, whose names have this total
    /// length, beside the `needed` bytes of that command. False if the process lacks the memory.
    pub fn try_reserve(&mut self, keys: usize, names_len: usize, needed: usize) -> bool {
        // Each list may copy the names.
        let names_bytes = names_len + keys * Record::OVERHEAD_BYTES as usize;
        let changes_bytes = (self.list.len() + keys) * size_of::<Change>() + names_bytes;
        let bytes = usize::from(self.are_wanted) * changes_bytes
            + usize::from(self.want_filled) * names_bytes;
        let fits = optional_memory::try_take(&self.memory, bytes, needed);
        if fits && self.are_wanted && !self.is_closed {
            self.list.reserve(keys);
        }
        fits
    }

    /// Notes that any key may have changed, and lists no further key while it stays closed.
    pub fn close(&mut self) {
        if self.are_wanted {
            self.note(Modification::Load);
        }
        (self.are_bare, self.has_cleared, self.is_closed) = (true, true, true);
    }

    fn make_bare(&mut self) {
        if !std::mem::replace(&mut self.are_bare, true) {
            self.list.iter_mut().for_each(Change::strip);
            self.bytes = self.list.iter().map(Change::bytes).sum();
        }
    }

    /// Gives back the values that replicas of Redis do not need, also those of later changes.
    fn shorten(&mut self) {
        if !self.are_bare && !std::mem::replace(&mut self.are_shortened, true) {
            self.list.iter_mut().for_each(Change::shorten);
            self.bytes = self.list.iter().map(Change::short_bytes).sum();
        }
    }

    /// The key of a record, with its value or with the edits that have made it.
    fn news(&mut self, event: Event, record: &Record) -> (Key, Option<Value>, Option<Value>) {
        let is_new = self.edits.is_empty() && !matches!(event, Event::Expire | Event::Persist);
        if is_new || record.is_text() || !record.has_value() {
            let resident = record.is_cold().then(|| self.load_for_feed(record));
            let record = resident.as_ref().unwrap_or(record);
            let value = record.share_value().or_else(|| record.share_object());
            return (record.share_key(), value, None);
        }
        // A share of the record would keep all elements, and the next change would have to copy
        // some of them.
        let edits = (!self.edits.is_empty()).then_some(&self.edits[..]);
        let edited = Record::new(Version::default(), record.key(), edits);
        (edited.share_key(), None, edited.share_value())
    }

    /// A resident copy of a cold record, because client loops read the feed. If there can be none,
    /// the changes lose their values, and this returns only the key.
    #[cold]
    fn load_for_feed(&mut self, record: &Record) -> Record {
        let load = || {
            let mut copy = record.clone().loaded();
            if copy.is_partly_cold() {
                copy.change_object(|object| object.collection_mut().map(Collection::promote));
            }
            copy
        };
        let has_delta = self.deltas.is_pending();
        let is_kept = !(self.are_bare || has_delta && self.are_shortened);
        let fits = is_kept && record.value_weight() <= self.bytes_max.max(LONG_EDITS_LEN);
        if fits && let Ok(copy) = cold::catch(load) {
            allocations::admit(copy.value_weight() as u64);
            return copy;
        }
        if has_delta {
            self.shorten();
        } else {
            self.make_bare();
        }
        Record::new(record.version(), record.key(), None)
    }

    /// Notes that an eventual write, which only this node may have shown, has given way to a
    /// tombstone.
    pub fn hide(&mut self, eventual: &Record) {
        if self.are_wanted && eventual.has_value() {
            self.hidden.push(eventual.share_key());
        }
    }

    /// Notes a mass deletion, unless it has found no key.
    #[cold]
    pub fn note_mass_deletion(&mut self, scope: DeletionScope, keys: u64, by: Option<&str>) {
        match self.mass_deletions.last_mut() {
            // A transaction across groups has one DEL for each key.
            Some(last) if last.scope == scope && last.by.as_deref() == by => last.keys += keys,
            _ if keys == 0 => {}
            _ => self.mass_deletions.push(MassDeletion { scope, keys, by: by.map(str::to_owned) }),
        }
    }

    /// Says which slots the latest change concerns: see [`Change::edits`].
    pub fn annotate(&mut self, slots: &impl ByteForm) {
        let is_listed = self.are_wanted && !self.is_closed;
        if let Some(change) = self.list.last_mut().filter(|_| is_listed) {
            change.edits = Some(slots.to_bytes()[..].into());
        }
    }

    /// Forgets the changes of the former entry.
    pub fn begin(&mut self, index: Index) {
        // Most entries leave all lists empty.
        let has_lists = !(self.list.is_empty()
            & self.hidden.is_empty()
            & self.filled.is_empty()
            & self.published.is_empty());
        if has_lists {
            self.clear_lists();
        }
        self.subkeys.clear();
        self.mass_deletions.clear();
        self.pop_attempts.clear();
        self.lacks_memory = false;
        self.index = index;
        self.bytes = 0;
        self.are_bare = false;
        self.are_shortened = false;
        // A failed read may have ended a command halfway.
        self.deltas.end();
        self.is_closed = false;
        self.has_lost_notifications = false;
        self.has_cleared = false;
    }

    /// Empties the lists, and gives the memory of long ones back.
    fn clear_lists(&mut self) {
        fn clear<T>(list: &mut Vec<T>) {
            list.clear();
            list.shrink_to(KEPT_CAPACITY);
        }
        clear(&mut self.list);
        clear(&mut self.hidden);
        clear(&mut self.filled);
        clear(&mut self.published);
        clear(&mut self.published_after);
    }

    /// Notes that a key, or all of them, are gone.
    fn push(&mut self, event: Event, key: Key) {
        self.add(Change::new(self.index, event, key));
    }

    fn add(&mut self, mut change: Change) {
        if self.are_bare || self.list.len() == self.list.capacity() {
            return self.add_if_it_fits(change);
        }
        if self.deltas.are_wanted {
            change.delta = self.deltas.next(change.event, change.text().map_or(0, Value::len));
        }
        let before = self.bytes;
        let added = if self.are_shortened {
            change.shorten();
            change.short_bytes()
        } else {
            change.bytes()
        };
        self.bytes += added;
        self.list.push(change);
        if self.bytes > self.bytes_max
            && (self.bytes > BYTES_MIN || self.memory.is_short_after(before, added))
        {
            if self.deltas.are_wanted {
                self.shorten();
            }
            if self.bytes > self.bytes_max {
                self.make_bare();
            }
        }
    }

    /// Adds a change that needs a longer list, or a copy of its name.
    #[cold]
    fn add_if_it_fits(&mut self, mut change: Change) {
        if self.is_closed {
            return;
        }
        let capacity = (2 * self.list.len()).max(CAPACITY_MIN);
        if self.list.len() == self.list.capacity()
            && !optional_memory::try_grow(&mut self.list, capacity, &self.memory)
        {
            return self.overflow();
        }
        if !self.are_bare {
            return self.add(change);
        }
        change.strip();
        let before = self.bytes;
        self.bytes += change.bytes();
        self.list.push(change);
        // At each doubling, ask for the names until the next one.
        if self.bytes.checked_ilog2() > before.checked_ilog2()
            && !optional_memory::try_take(&self.memory, self.bytes, 0)
        {
            self.overflow();
        }
    }

    /// Closes a full list. Its earlier changes keep their positions, which messages refer to.
    fn overflow(&mut self) {
        self.list.pop();
        self.list.push(Change::new(self.index, Event::Load, Key::from([])));
        (self.are_bare, self.has_cleared, self.is_closed) = (true, true, true);
        self.has_lost_notifications = true;
    }
}
