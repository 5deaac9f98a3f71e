//! A TS.MADD to many series, made in place under the locks of all their slots.
//!
//! On a stage each series would copy the way to its head, with a count for each child of each
//! branch. That costs several times the append itself.
//!
//! Replicas may choose different ways, because they differ in their cold values. So both ways must
//! leave the same records, and count the same work.

use nodesync_base::types::{Outcome, Record};
use nodesync_base::values::time_series::Sample;
use nodesync_base::values::{Collection, CollectionRef, Kind};
use nodesync_commands::{Edit, Edited, Event, Keyspace, Records, TsMAdd};

use super::keyspace::BatchKeyspace;
use crate::changes::hook::Modification;
use crate::records::slot::{LockOrder, Slot};

/// Readers wait about two milliseconds for this many samples.
const SAMPLES_MAX: usize = 4 << 10;

impl BatchKeyspace<'_> {
    /// Runs a TS.MADD outside of a transaction, if it only appends to series without rules that are
    /// in memory. Otherwise it changes nothing.
    pub(crate) fn append_in_place(&mut self, madd: &TsMAdd<'_>) -> Option<Outcome> {
        let count = madd.samples.len() / Sample::LEN;
        if count > SAMPLES_MAX || self.copy_account().is_some() {
            return None;
        }
        let store = self.store;
        let order = LockOrder::of(madd.runs.iter().map(|run| run.0));
        // Atomic for every reader: all locks are held before the first series changes.
        let mut slots: Vec<_> = order.slots.iter().map(|&slot| store.slots[slot].write()).collect();
        for ((key, packed), &place) in madd.each_run().zip(&order.places) {
            slots[place].base.get(key).filter(|held| self.takes_appends(held, packed))?;
        }
        let mut outcomes = Vec::with_capacity(count);
        for ((key, packed), &place) in madd.each_run().zip(&order.places) {
            match self.edit_locked(&mut slots[place], madd, key, packed) {
                Outcome::All(each) => outcomes.extend(each),
                only => outcomes.push(only),
            }
        }
        Some(Outcome::All(outcomes))
    }

    fn takes_appends(&self, held: &Record, packed: &[u8]) -> bool {
        let timestamps = packed.as_chunks().0.iter().map(|it| Sample::unpack(it).timestamp);
        held.is_live_at(self.now(), self.time_of_fields())
            && held.block().is_none()
            && !held.is_cold()
            && held.collection().and_then(CollectionRef::series).is_some_and(|series| {
                // A late sample would rewrite a chunk while readers wait.
                let newest = series.last().map(|last| last.timestamp);
                newest.into_iter().chain(timestamps).is_sorted() && series.rules().is_empty()
            })
    }

    /// Edits a series that exists. It takes no lock, and reads no disk.
    fn edit_locked(
        &mut self,
        slot: &mut Slot,
        madd: &TsMAdd<'_>,
        key: &[u8],
        packed: &[u8],
    ) -> Outcome {
        const CHECKED: &str = "the caller has found a series";
        let mut freed = Vec::new();
        let mut held = slot.base.take(key, &mut freed).expect(CHECKED);
        let frequency = self.store.policies().keeps_frequency().then(|| held.frequency(self.now()));
        self.accounting.remove(&held);
        let edited;
        if held.is_large_object() {
            edited = held.change_object(|object| {
                self.add_run(object.collection_mut().expect(CHECKED), madd, key, packed)
            });
            if edited.event.is_some() {
                held = held.changed(self.version());
            }
        } else {
            let mut rows = held.collection().expect(CHECKED).to_owned();
            edited = self.add_run(&mut rows, madd, key, packed);
            if edited.event.is_some() {
                held = Record::of_collection(self.version(), key, rows, held.deadline());
            }
        }
        self.accounting.add_successor(&held);
        if let Some(name) = edited.event {
            if let Some(frequency) = frequency {
                held.set_frequency(frequency);
            }
            let event = Event::Collection(Kind::TimeSeries, name);
            self.notify(Modification::Write { event, record: &held, former: held.key_type() });
        }
        let replaced = slot.put(held);
        self.supersede(replaced.overlay, false);
        freed.extend(replaced.freed);
        if !freed.is_empty() {
            self.accounting.garbage.add(freed);
        }
        edited.outcome
    }

    /// Adds the samples of one run, and counts their work as a stage does.
    fn add_run(
        &mut self,
        rows: &mut Collection,
        madd: &TsMAdd<'_>,
        key: &[u8],
        packed: &[u8],
    ) -> Edited {
        // Most runs are one plain append, which counts no work.
        if let Ok(only) = <&[u8; Sample::LEN]>::try_from(packed).map(Sample::unpack)
            && self.purpose.propagated().is_none()
            && rows.series_mut().append(only)
        {
            return Edited::new("ts.add", Outcome::Integer(only.timestamp.cast_signed()));
        }
        let edit = Edit::from(madd.edit(packed));
        let before = rows.as_ref().count();
        let edited = self.apply_edit(key, rows, &edit);
        let edited = edited.unwrap_or_else(|failure| Edited::nothing(Outcome::Failed(failure)));
        let work = edited.work + edit.work(before, rows.as_ref().count());
        if work > 0 {
            self.count_work(work);
        }
        edited
    }
}
