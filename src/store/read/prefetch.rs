//! One pass over many keys before each is read or written under its own lock. A look-up waits for
//! memory six times: for the slot, the table's head, its tags, its pointer, the record's head and
//! its value. A processor cannot begin the next look-up across a lock. Here all keys take each step
//! together, so their waits overlap. The pass has no other effect.

use std::array;
use std::borrow::Borrow;
use std::hint::black_box;
use std::ops::BitXor;

use nodesync_base::types::{LoggedWrite, LoggedWrites, Record};
use nodesync_base::values::{self, PrefetchHint};
use nodesync_commands::Command;

use crate::accounting::published::Published;
use crate::records::map::Map;
use crate::records::slot::slot_of;
use crate::records::slots::{SlotLock, Slots};

/// The number of keys that take their steps together: more than a processor waits for at once.
pub(crate) const GROUP: usize = 16;

/// Fewer keys than this are not worth a pass.
const KEYS_MIN: usize = 4;

/// The most records of a slot that are prefetched as a whole.
const SMALL_SLOT_KEYS: usize = 64;

/// A key, and the entries that a command needs of its collection.
type Target<'a> = (&'a [u8], PrefetchHint<'a>);

/// Brings records into the cache of the processor. It waits for no lock, and changes nothing.
#[derive(Clone, Copy)]
pub struct Prefetcher<'a> {
    slots: &'a Slots,
    published: &'a Published,
}

impl<'a> Prefetcher<'a> {
    #[inline]
    pub(crate) fn new(slots: &'a Slots, published: &'a Published) -> Prefetcher<'a> {
        Prefetcher { slots, published }
    }

    /// Visits the writes, each once the record that it may replace is in the cache.
    pub(crate) fn prefetched(self, writes: &LoggedWrites) -> impl Iterator<Item = LoggedWrite<'_>> {
        let mut rest = writes.iter();
        (0..rest.len().div_ceil(GROUP)).flat_map(move |_| {
            let len = rest.len().min(GROUP);
            let group: [_; GROUP] = array::from_fn(|_| rest.next());
            let keys = group.map(|write| write.map_or(&[][..], |write| write.key()));
            self.prefetch_keys(&keys[..len]);
            group.into_iter().flatten()
        })
    }

    /// Brings these slots into the cache, without their records.
    pub(crate) fn prefetch_slots(self, places: &[Option<usize>; GROUP]) {
        prefetch_locks(&places.map(|place| Some(&self.slots[place?])));
    }

    /// Brings the records that these runs of encoded commands are about to touch into the cache.
    pub fn prefetch_commands<'k>(self, runs: impl IntoIterator<Item = &'k [u8]>) {
        let commands = runs.into_iter().flat_map(Command::decode_all);
        self.prefetch_keys_of(commands.map_while(Result::ok));
    }

    /// Brings the records that these commands are about to touch into the cache.
    pub(crate) fn prefetch_keys_of<'k>(self, commands: impl Iterator<Item: Borrow<Command<'k>>>) {
        let mut targets = [Target::default(); GROUP];
        let mut len = 0;
        for command in commands {
            let hint = prefetch_hint(command.borrow());
            command.borrow().for_each_key(&mut |key| {
                targets[len] = (key, hint);
                len += 1;
                if len == GROUP {
                    self.prefetch(&targets);
                    len = 0;
                }
            });
        }
        self.prefetch(&targets[..len]);
    }

    /// Brings the records of these keys into the cache.
    pub fn prefetch_keys(self, keys: &[&[u8]]) {
        for group in keys.chunks(GROUP) {
            let targets: [Target<'_>; GROUP] = array::from_fn(|at| {
                (group.get(at).copied().unwrap_or_default(), PrefetchHint::Nothing)
            });
            self.prefetch(&targets[..group.len()]);
        }
    }

    /// Looks up at most [`GROUP`] keys, step by step.
    fn prefetch(self, targets: &[Target<'_>]) {
        if targets.len() < KEYS_MIN {
            return;
        }
        let locks: [_; GROUP] = array::from_fn(|at| Some(&self.slots[slot_of(targets.get(at)?.0)]));
        prefetch_locks(&locks);
        // No lock is waited for, so they need no order. A key whose slot is busy is left out.
        let slots = locks.map(|lock| lock?.try_read());
        let slots = slots.each_ref().map(Option::as_deref);
        prefetch_in(
            slots.map(|slot| Some(slot?.base.maps().0)),
            targets,
            self.published.residency.has_cold(),
        );
        // Most slots have neither a delta nor an overlay.
        if slots.iter().flatten().all(|it| it.base.maps().1.is_none() && it.overlay.is_empty()) {
            return;
        }
        prefetch_in(slots.map(|slot| slot?.base.maps().1), targets, false);
        prefetch_in(slots.map(|slot| slot?.overlay.map()), targets, false);
        read(&slots.map(|slot| slot?.overlay.only()), Record::touch);
    }
}

/// Brings the first [`GROUP`] slots into the cache, with the records of the small ones.
pub(crate) fn prefetch_whole_slots<'a>(mut slots: impl Iterator<Item = &'a SlotLock>) {
    let locks: [_; GROUP] = array::from_fn(|_| slots.next());
    prefetch_locks(&locks);
    let slots = locks.map(|lock| lock?.try_read());
    let maps = slots.each_ref().map(|slot| Some(slot.as_ref()?.base.maps().0));
    read(&maps, Map::len);
    // The waits for the records of a large slot overlap by themselves, and writers need its lock.
    let maps = maps.map(|map| map.filter(|map| map.len() <= SMALL_SLOT_KEYS));
    read(&maps, |map| map.iter().next().map_or(0, Record::touch_pointer));
    read(&maps, |map| map.iter().map(Record::touch).fold(0, BitXor::bitxor));
    read(&maps, |map| map.iter().filter_map(Record::deadline).count());
}

/// Brings slots into the cache: each shares a line with its lock.
fn prefetch_locks(locks: &[Option<&SlotLock>; GROUP]) {
    read(locks, |lock| lock.is_locked().into());
}

/// Looks each key up in its map, if it has one.
fn prefetch_in(maps: [Option<&Map>; GROUP], targets: &[Target<'_>], expects_clean: bool) {
    if maps.iter().all(Option::is_none) {
        return;
    }
    read(&maps, |map| map.len() ^ usize::from(map.is_shared()));
    // Most tables are so small that this reads nearly all of them.
    read(&maps, |map| map.iter().next().map_or(0, Record::touch_pointer));
    let mut records: [_; GROUP] = array::from_fn(|at| maps[at]?.candidate(targets[at].0));
    read(&records, Record::touch_pointer);
    read(&records, Record::touch);
    if expects_clean {
        follow_clean(&mut records);
    }
    read(&records, Record::touch_rest);
    let hints =
        records.iter().zip(targets).filter(|(_, (_, hint))| !matches!(hint, PrefetchHint::Nothing));
    values::prefetch(hints.filter_map(|(record, (_, hint))| {
        Some((record.filter(|it| !it.is_stub())?.collection()?, *hint))
    }));
}

/// Replaces each clean record by its plain one, which is two steps further.
#[inline(never)]
fn follow_clean(records: &mut [Option<&Record>; GROUP]) {
    read(records, |record| record.plain().touch_pointer() ^ values::touch(record.key()));
    *records = records.map(|record| record.map(Record::plain));
    read(records, Record::touch);
}

/// Takes one step for each key. Nothing depends on what is read, so the processor does not wait.
fn read<T: Copy>(things: &[Option<T>; GROUP], touch: impl Fn(T) -> usize) {
    black_box(things.iter().flatten().fold(0, |sum, thing| sum ^ touch(*thing)));
}

/// The entries of a collection that a command begins with.
fn prefetch_hint<'a>(command: &Command<'a>) -> PrefetchHint<'a> {
    match command {
        Command::EditCollection(it) => it.edit.prefetch_hint(),
        Command::QueryCollection(it) => it.query.prefetch_hint(),
        Command::TsWrite(_) | Command::TsMAdd(_) | Command::TsGet(_) => PrefetchHint::Front,
        _ => PrefetchHint::Nothing,
    }
}
