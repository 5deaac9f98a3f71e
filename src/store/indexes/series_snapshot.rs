//! The time series of a database after one entry, for a query by labels.
//!
//! The writer waits while a snapshot is taken. So a query for few series clones their records, and
//! any other one shares the slots, which takes about as long.

use nodesync_base::types::{Database, Record};
use nodesync_search::labels::{LabelFilter, LabelIndex};
use nodesync_search::{Budget, Error};

use super::backlog::LogPosition;
use super::builder::Lag;
use super::labels::ENTRY_LOCK_TIMEOUT;
use crate::Store;
use crate::records::base::Base;
use crate::records::slot::slot_of;

/// The turns in which a query reads labels itself. The thread `index` does the rest meanwhile.
const TURNS: usize = 16;

/// The series that a filter may find.
pub struct SeriesSnapshot {
    /// The entry.
    pub position: LogPosition,
    /// The latest crossing, as in an [`IndexVersion`](super::IndexVersion).
    pub crossed_at: u64,
    /// Either the records that the filter has found, …
    found: Vec<Record>,
    /// … or the index, and the slots in ascending order.
    index: LabelIndex,
    slots: Vec<(usize, Base)>,
    keeps_all_keys: bool,
}

impl SeriesSnapshot {
    /// The snapshot for a filter. With `keeps_all_keys`, [`SeriesSnapshot::get`] finds any key.
    ///
    /// # Errors
    /// The reason why there is none yet.
    pub fn new(
        store: &Store,
        database: Database,
        filter: &LabelFilter,
        keeps_all_keys: bool,
    ) -> Result<SeriesSnapshot, Lag> {
        for _ in 0..TURNS {
            let state = store.indexes.labels.state.try_read_for(ENTRY_LOCK_TIMEOUT);
            let state = state.filter(|it| !it.is_torn).ok_or(Lag::Behind)?;
            let labels = state.databases.get(usize::from(database.0));
            if labels.is_some_and(|it| !it.unread.is_empty()) {
                drop(state);
                store.indexes.labels.read(store, database)?;
                continue;
            }
            let position = LogPosition {
                applied: store.applied(),
                is_copying: store.following.is_copying(),
                time: store.time(),
                layout: store.layout(),
                ..LogPosition::default()
            };
            let mut found = Vec::new();
            let mut index = LabelIndex::default();
            let mut slots = Vec::new();
            match labels.map(|it| &it.index) {
                None if !keeps_all_keys => {}
                Some(own) if !keeps_all_keys && own.is_short(filter) => {
                    let keys = own.find(filter, &mut Budget::unlimited());
                    let keys = keys.expect("the budget never ends");
                    found.extend(keys.filter_map(|key| store.stored(key)));
                }
                own => {
                    index = own.cloned().unwrap_or_default();
                    let share = |slot: usize| (slot, store.slots[slot].read().base.clone());
                    slots.extend(store.slots.occupied_in(database).map(share));
                }
            }
            let crossed_at = state.crossed_at;
            return Ok(SeriesSnapshot {
                position,
                crossed_at,
                found,
                index,
                slots,
                keeps_all_keys,
            });
        }
        Err(Lag::Building(0.0))
    }

    /// Takes the records that its filter finds, in the order of their keys. They may be cold.
    ///
    /// # Errors
    /// The budget has ended.
    pub fn take_matches(
        &mut self,
        filter: &LabelFilter,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Record>, Error> {
        let mut found = std::mem::take(&mut self.found);
        found.retain(|record| record.is_live(self.position.time));
        let index = std::mem::take(&mut self.index);
        for key in index.find(filter, budget)? {
            budget.spend(20)?;
            if let Some(record) = self.get(key) {
                budget.hold(size_of::<Record>())?;
                budget.push(&mut found, record.clone())?;
            }
        }
        // The shared slots keep each value in memory that a write replaces meanwhile.
        if !self.keeps_all_keys {
            self.slots.clear();
        }
        budget.sort(&mut found, &|one, other| one.key().cmp(other.key()))?;
        Ok(found)
    }

    /// The record of a key that exists.
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        let at = self.slots.binary_search_by_key(&slot_of(key), |(slot, _)| *slot).ok()?;
        self.slots[at].1.get(key).filter(|record| record.is_live(self.position.time))
    }
}
