//! KEYRANGE: the best keys of a walk, in a heap that is never larger than the page.
//!
//! The store keeps no order of its keys, so no write pays for one. In return each page visits all
//! keys of its database, or of one slot if the prefix has a hash tag.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::view::View;
use crate::codec::{BorrowedForm, Reader};
use crate::commands::KeyRange;
use crate::types::{Database, Outcome, Record};

/// The page of a walk so far.
#[derive(Debug)]
pub(super) struct Page {
    /// The byte form of its range, because a walk outlives its request.
    range: Vec<u8>,
    /// The key that would end the page is on top.
    best: BinaryHeap<Ranked>,
}

/// A record that is less than another one if it comes earlier on the page.
#[derive(Debug)]
struct Ranked {
    record: Record,
    is_reversed: bool,
}

impl Page {
    pub fn new(range: &KeyRange<'_>) -> Page {
        let mut encoded = Vec::new();
        range.encode(&mut encoded);
        Page { range: encoded, best: BinaryHeap::new() }
    }

    /// Keeps those of the records that belong on the page so far.
    pub fn offer<'r>(&mut self, view: View<'_>, records: impl Iterator<Item = &'r Record>) {
        let range = decoded(&self.range);
        let is_reversed = range.is_reversed;
        for record in records {
            if !range.holds(Database::split(record.key()).1) || !view.is_live(record) {
                continue;
            }
            if self.best.len() < range.limit as usize {
                self.best.push(Ranked { record: record.clone(), is_reversed });
            } else if let Some(mut last) = self.best.peek_mut()
                && last.compare(record).is_gt()
            {
                last.record = record.clone();
            }
        }
    }

    /// The outcome at the end of the walk.
    pub fn outcome(self) -> Outcome {
        let with_values = decoded(&self.range).with_values;
        let item = |Ranked { record, .. }| {
            // A copy: a share of the key would keep a collection until the client has read it.
            let key = Outcome::Value(Database::split(record.key()).1.into());
            let value = || record.share_value().map_or(Outcome::Nil, Outcome::Value);
            if with_values { Outcome::All(vec![key, value()]) } else { key }
        };
        Outcome::All(self.best.into_sorted_vec().into_iter().map(item).collect())
    }
}

fn decoded(range: &[u8]) -> KeyRange<'_> {
    KeyRange::decode(&mut Reader::new(range)).expect("the page has encoded it")
}

impl Ranked {
    fn compare(&self, other: &Record) -> Ordering {
        let order = self.record.key().cmp(other.key());
        if self.is_reversed { order.reverse() } else { order }
    }
}

impl Ord for Ranked {
    fn cmp(&self, other: &Ranked) -> Ordering {
        self.compare(&other.record)
    }
}

impl PartialOrd for Ranked {
    fn partial_cmp(&self, other: &Ranked) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ranked {
    fn eq(&self, other: &Ranked) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Ranked {}
