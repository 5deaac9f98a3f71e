//! INFO keysizes, and the keys of one slot. They are counted on request, so no write pays for them.

use std::fmt::Write;

use nodesync_base::types::{Database, KeyType, Record, Value};
use nodesync_base::values::{Kind, ObjectType};

use crate::records::slot::slots_of;
use crate::records::view::View;

/// Redis's histograms, in its order.
const HISTOGRAMS: [(KeyType, &str); 5] = [
    (KeyType::String, "strings_sizes"),
    (collection(Kind::List), "lists_items"),
    (collection(Kind::Set), "sets_items"),
    (collection(Kind::SortedSet), "zsets_items"),
    (collection(Kind::Hash), "hashes_items"),
];

/// One for each number of significant bits.
const BINS: usize = usize::BITS as usize + 1;

const fn collection(kind: Kind) -> KeyType {
    KeyType::Object(ObjectType::Collection(kind))
}

impl View<'_> {
    /// The lines of INFO keysizes. It visits all keys, slot by slot, and reads no disk.
    pub fn key_sizes(self) -> String {
        let mut text = String::new();
        for database in self.store.slots.used_databases() {
            let mut counts = [[0_u64; BINS]; HISTOGRAMS.len()];
            for place in slots_of(database) {
                self.visit_live(place, usize::MAX, &mut |record| {
                    let of_type = |(known, _): &(KeyType, &str)| record.key_type() == Some(*known);
                    let Some(at) = HISTOGRAMS.iter().position(of_type) else { return };
                    let size = if record.is_text() {
                        record.value_weight()
                    } else {
                        record.element_count()
                    };
                    counts[at][(usize::BITS - size.leading_zeros()) as usize] += 1;
                });
            }
            for ((_, name), counts) in HISTOGRAMS.iter().zip(&counts) {
                let bins = counts.iter().enumerate().filter(|(_, count)| **count > 0);
                let bins: Vec<String> = bins.map(|(bits, count)| bin(bits, *count)).collect();
                if !bins.is_empty() {
                    write!(text, "db{database}_distrib_{name}:{}\r\n", bins.join(","))
                        .expect("writing to a string cannot fail");
                }
            }
        }
        text
    }

    /// The number of keys in a slot, with this node's eventual writes. Like DBSIZE it counts an
    /// expired key until the log removes it.
    pub fn count_in_slot(self, database: Database, slot: u16) -> u64 {
        let floor = self.store.published.floor_of(database);
        self.store.slots[slots_of(database).start + usize::from(slot)].read().newest_keys(floor)
    }

    /// Up to `count` names of a slot, in no certain order.
    pub fn names_in_slot(self, database: Database, slot: u16, count: usize) -> Vec<Value> {
        let mut names = Vec::new();
        self.visit_live(slots_of(database).start + usize::from(slot), count, &mut |record| {
            names.push(Database::client_key(record.share_key()));
        });
        names
    }

    fn visit_live(self, place: usize, count: usize, visit: &mut dyn FnMut(&Record)) {
        let (base, over) = self.slot_maps(place);
        let all = base.iter().filter(|record| !over.contains(record.key())).chain(over.iter());
        all.filter(|record| self.is_live(record)).take(count).for_each(visit);
    }
}

/// The bin of the sizes with this many bits, by its least size: `2K=7`.
fn bin(bits: usize, count: u64) -> String {
    let Some(power) = bits.checked_sub(1) else { return format!("0={count}") };
    format!("{}{}={count}", 1 << (power % 10), ["", "K", "M", "G", "T", "P", "E"][power / 10])
}
