//! The writer's side of the indexes: it collects the records that an entry writes, and adds them to
//! the backlogs at the end of the entry.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::backlog::{Backlog, LogPosition, Reload};
use super::shared::{Backlogs, DerivedIndex};
use crate::search::{Catalog, Definition};
use crate::store::Store;
use crate::store::ledger::Ledger;
use crate::store::map::Map;
use crate::store::slot::slot_number;
use crate::types::groups::{SlotRange, SlotSet};
use crate::types::{Database, Index, KeyType, Record};
use crate::values::{Kind, ObjectType};

/// The changes of the current entry that concern indexes.
#[derive(Debug, Default)]
pub(in crate::store) struct Feeder {
    /// The catalog as of the previous entry. `None` if this store derives no indexes.
    catalog: Option<Arc<Catalog>>,
    /// The definitions in it, by the numbers of their indexes.
    definitions: BTreeMap<u64, Arc<Definition>>,
    last_number: u64,
    /// Only the latest record of a key: a long transaction may write one document again and again.
    changed: Map,
    reloaded: Option<SlotSet>,
}

impl Feeder {
    /// Derives indexes from the next [`Feeder::end_entry`] on.
    pub fn start(&mut self) {
        self.catalog.get_or_insert_default();
    }

    /// True if there is an index.
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.definitions.is_empty()
    }

    /// Notes the new record of a key, whose value has had the `former` type.
    pub fn note_write(&mut self, record: &Record, former: Option<KeyType>) {
        if is_document(record.key_type()) && self.covers(record.key()) {
            self.changed.put(record.clone());
        } else {
            self.note_removal(record, former);
        }
    }

    /// Notes that the key of `record` has lost a value of this type.
    pub fn note_removal(&mut self, record: &Record, former: Option<KeyType>) {
        if is_document(former) && self.covers(record.key()) {
            self.changed.put(Record::new(record.version(), record.key(), None));
        }
    }

    fn covers(&self, key: &[u8]) -> bool {
        Database::of(key) == Database::ZERO && self.definitions.values().any(|it| it.covers(key))
    }

    /// Notes that the records of these slots were replaced as a whole.
    pub fn note_reload(&mut self, slots: SlotRange) {
        self.reloaded.get_or_insert_default().set(slots, true);
    }

    /// Hands the changes of an entry or a snapshot to the indexes, and follows the catalog.
    #[inline]
    pub fn end_entry(&mut self, store: &Store, applied: Index, ledger: &Ledger) {
        let Some(known) = &self.catalog else { return };
        let catalog = Some(store.catalog()).filter(|catalog| !Arc::ptr_eq(catalog, known));
        if self.is_active() || catalog.is_some() {
            let position = LogPosition {
                applied,
                locks_revision: store.locks_revision(),
                is_copying: store.is_copying(),
                data_bytes: ledger.totals.stats.memory(),
                time: ledger.time(),
                layout: store.layout(),
            };
            self.feed(store, catalog, position);
        }
    }

    fn feed(&mut self, store: &Store, catalog: Option<Arc<Catalog>>, position: LogPosition) {
        let (dropped, created) = catalog.map(|it| self.follow(store, it)).unwrap_or_default();
        let reload = self.reloaded.take().filter(|_| self.is_active());
        let reload = reload.map(|slots| share_slots(store, slots));
        let for_created = (!created.is_empty()).then(|| share_slots(store, SlotSet::new(true)));
        let changed = mem::take(&mut self.changed);
        if reload.is_some() || !changed.is_empty() || !dropped.is_empty() || !created.is_empty() {
            store.indexes.has_news.store(true, Ordering::Relaxed);
        }

        let mut backlogs = store.indexes.backlogs.lock();
        backlogs.position = position;
        let Backlogs { indexes, dropped: to_free, .. } = &mut *backlogs;
        to_free.extend(dropped.iter().filter_map(|number| indexes.remove(number)));
        if let Some(reload) = &reload {
            indexes.values_mut().for_each(|(_, backlog)| backlog.reload(Arc::clone(reload)));
        }
        // The shares are of the end of the entry. They have its writes, unless the slot has left.
        let is_reloaded = |key| reload.as_ref().is_some_and(|it| it.slots.get(slot_number(key)));
        for record in changed.iter().filter(|record| !is_reloaded(record.key())) {
            for (index, backlog) in indexes.values_mut() {
                if index.definition.covers(record.key()) {
                    backlog.changed.put(record.clone());
                }
            }
        }
        for index in created {
            let reloads = for_created.iter().cloned().collect();
            indexes.insert(index.number, (Arc::new(index), Backlog { reloads, ..<_>::default() }));
        }
    }

    /// Takes a new catalog. Returns the numbers of the indexes that it drops, and the new ones.
    fn follow(&mut self, store: &Store, catalog: Arc<Catalog>) -> (Vec<u64>, Vec<DerivedIndex>) {
        let mut new: BTreeMap<&[u8], _> =
            catalog.definitions().map(|definition| (&definition.name[..], definition)).collect();
        let mut dropped = Vec::new();
        self.definitions.retain(|number, definition| {
            // An index is a function of its definition and the data, so an equal one may stay.
            let stays = new.get(&definition.name[..]).is_some_and(|it| *it == definition);
            if stays {
                new.remove(&definition.name[..]);
            } else {
                dropped.push(*number);
            }
            stays
        });
        let mut created = Vec::new();
        for definition in new.into_values() {
            self.last_number += 1;
            self.definitions.insert(self.last_number, Arc::clone(definition));
            created.push(DerivedIndex::new(
                self.last_number,
                Arc::clone(definition),
                &store.indexes,
            ));
        }
        self.catalog = Some(catalog);
        (dropped, created)
    }
}

/// True for the types that an index may hold.
fn is_document(key_type: Option<KeyType>) -> bool {
    matches!(key_type, Some(KeyType::Object(ObjectType::Collection(Kind::Hash) | ObjectType::Json)))
}

/// Shares slots of database 0. That copies no record and no table.
fn share_slots(store: &Store, slots: SlotSet) -> Arc<Reload> {
    let share = |slot: u16| (slot, store.slots[usize::from(slot)].read().base.clone());
    let bases = slots.slots().map(share).filter(|(_, base)| !base.is_empty()).collect();
    Arc::new(Reload { slots, bases })
}
