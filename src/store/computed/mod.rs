//! Commands that compute a result from the values of keys: `sort`, `geo` and `distinct`
//! (HyperLogLogs) have the formulas, and `moment` shows SORT its keys at one moment.

mod distinct;
mod geo;
mod moment;
mod sort;

use super::apply::Batch;
use super::changes::Event;
use super::cost::{ELEMENT_WORK, HYPERLOGLOG_WORK};
use super::read::Records;
use crate::types::{Computed, Failure, Formula, Outcome, Record};

pub(super) use geo::FOUND_BYTES;
pub(super) use sort::{BYTES_MAX as SORT_BYTES_MAX, STEPS_MAX as SORT_STEPS_MAX};
pub(super) use sort::{sort, unless_expired};

/// The records of the keys that a command reads, of one moment.
fn sources(records: &impl Records, computed: &Computed<'_>) -> Vec<Option<Record>> {
    let mut held = Vec::with_capacity(computed.from.len());
    records.see_all(&computed.from, |record| held.push(record.cloned()));
    held
}

/// The record of a key as SORT wants it, see [`sort::Find`].
fn find(records: &impl Records, key: &[u8], field: Option<&[u8]>) -> Option<Record> {
    records.see(key, |held| unless_expired(held, field, records.time_of_fields()))
}

/// The outcome of a command that stores nothing.
pub(super) fn read(records: &impl Records, computed: &Computed<'_>) -> Outcome {
    let held = || sources(records, computed);
    let outcome = match &computed.formula {
        Formula::Sort(options) => {
            sort(computed.from[0], options, records.headroom(), &mut |key, field| {
                Ok(find(records, key, field))
            })
        }
        Formula::Search(search) => geo::reply(held()[0].as_ref(), search, records.headroom()),
        Formula::CountDistinct => distinct::count(&held()),
        Formula::Probe(probe) => distinct::probe(held()[0].as_ref(), *probe),
        Formula::AddDistinct { .. } | Formula::MergeDistinct { .. } => unreachable!("these write"),
    };
    outcome.unwrap_or_else(Outcome::Failed)
}

impl Batch<'_> {
    /// A command that stores its result.
    pub fn compute(&mut self, computed: &Computed<'_>) -> Result<Outcome, Failure> {
        let to = computed.to.expect("only a command with a destination writes");
        let ((collection, visited), event) = match &computed.formula {
            Formula::Sort(options) => {
                let list =
                    sort::list(computed.from[0], options, self.headroom, &mut |key, field| {
                        Ok(find(self, key, field))
                    });
                (list?, "sortstore")
            }
            Formula::Search(search) => {
                let event =
                    if search.options.is_older_form { "georadiusstore" } else { "geosearchstore" };
                let held = self.find(computed.from[0]);
                (geo::sorted_set(held.as_ref(), search, self.headroom)?, event)
            }
            _ => return self.change_hyperloglog(to, computed),
        };
        // The command may have visited many more elements than the result has.
        self.store.count_effort(visited as u64 * (ELEMENT_WORK / 2));
        Ok(self.store_at(to, collection, event))
    }

    fn change_hyperloglog(
        &mut self,
        key: &[u8],
        change: &Computed<'_>,
    ) -> Result<Outcome, Failure> {
        let held = self.find(key);
        let (text, outcome) = match &change.formula {
            Formula::AddDistinct { elements, sparse_len_max } => {
                let text = distinct::add(held.as_ref(), elements, *sparse_len_max as usize)?;
                let has_changed = text.is_some();
                (text, Outcome::Integer(has_changed.into()))
            }
            Formula::MergeDistinct { sparse_len_max } => {
                let others = sources(self, change);
                self.store.count_effort(others.len() as u64 * HYPERLOGLOG_WORK);
                let text = distinct::merge(held.as_ref(), &others, *sparse_len_max as usize)?;
                (Some(text), Outcome::Done)
            }
            _ => {
                let text = distinct::make_dense(held.as_ref())?;
                let has_changed = text.is_some();
                (text, Outcome::Integer(has_changed.into()))
            }
        };
        if let Some(text) = text {
            let deadline = held.as_ref().and_then(Record::deadline);
            self.event = Event::AddDistinct;
            self.put(Record::expiring(self.ledger.version, key, Some(&text), deadline));
        }
        Ok(outcome)
    }
}
