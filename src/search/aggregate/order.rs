//! Order keys: byte strings that compare as their rows do.
//!
//! Sorted rows and groups thus share one kind of range, and any byte string can bound a range.

use bytes::Bytes;
use nodesync_base::codec::byte_form;

use super::plan::Processor;
use super::rows::{SortColumn, Values};
use crate::expression::{Datum, canonical};
use crate::{Budget, Error};

/// Ends a string or a list. It is below every byte with which these could go on.
const END: u8 = 0;

/// Precedes itself and [`END`] in a string.
const ESCAPE: u8 = 1;

/// SORTBY puts a missing value last in both directions. No value begins with this byte.
const MISSING: u8 = u8::MAX;

/// A range of order keys. The default has all.
#[derive(Clone, Debug, Default)]
pub struct OrderRange {
    pub from: Bytes,
    /// The first key after the range.
    pub until: Option<Bytes>,
}

byte_form!(struct OrderRange { from, until });

impl OrderRange {
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from[..] <= *key && self.until.as_ref().is_none_or(|until| *key < until[..])
    }
}

/// The shortest prefix of a key that is above a lower key.
pub fn separator<'a>(lower: &[u8], key: &'a [u8]) -> &'a [u8] {
    &key[..=lower.iter().zip(key).take_while(|(a, b)| a == b).count()]
}

/// Gets an order key, and the values of its group if the barrier is a GROUPBY.
pub type KeyVisitor<'a> = dyn FnMut(&[u8], &[&Datum], &mut Budget<'_>) -> Result<(), Error> + 'a;

/// Visits the order key of a row in a window, or that of each of its groups.
pub fn for_each_key(
    barrier: &Processor,
    row: &Values,
    rank: &[u8],
    budget: &mut Budget<'_>,
    visit: &mut KeyVisitor<'_>,
) -> Result<(), Error> {
    let mut key = Vec::with_capacity(64);
    if let Processor::Group(grouping) = barrier {
        for group in grouping.groups_of(row)? {
            let values = Vec::from_iter(group);
            key.clear();
            values.iter().try_for_each(|value| put(value, &mut key, budget))?;
            visit(&key, &values, budget)?;
        }
        return Ok(());
    }
    for &SortColumn { column, is_descending } in barrier.window().iter().flat_map(|it| &it.keys) {
        let Some(value) = row[column].as_ref().filter(|it| !matches!(it, Datum::Null)) else {
            budget.push(&mut key, MISSING)?;
            continue;
        };
        let start = key.len();
        put(value, &mut key, budget)?;
        if is_descending {
            key[start..].iter_mut().for_each(|byte| *byte = !*byte);
        }
    }
    budget.allocate(&mut key, rank.len())?;
    key.extend_from_slice(rank);
    visit(&key, &[], budget)
}

/// Appends a value. No encoding is a prefix of another, so inverted bytes reverse the order.
fn put(value: &Datum, key: &mut Vec<u8>, budget: &mut Budget<'_>) -> Result<(), Error> {
    let escaped_len = if let Datum::String(string) = value { 2 * string.len() } else { 0 };
    budget.spend(2 + escaped_len as u64 / 16)?;
    budget.reserve(2 * key.len() + escaped_len)?;
    budget.allocate(key, 1 + size_of::<f64>() + escaped_len)?;
    key.push(1 + value.tag());
    match value {
        Datum::Null => {}
        Datum::Number(number) => {
            let (bits, sign) = (canonical(*number).to_bits(), 1_u64 << 63);
            let ordered = if bits & sign == 0 { bits | sign } else { !bits };
            key.extend_from_slice(&ordered.to_be_bytes());
        }
        Datum::String(string) => {
            let mut rest = &string[..];
            while let Some(at) = rest.iter().position(|byte| *byte <= ESCAPE) {
                key.extend_from_slice(&rest[..at]);
                key.extend_from_slice(&[ESCAPE, rest[at]]);
                rest = &rest[at + 1..];
            }
            key.extend_from_slice(rest);
            key.push(END);
        }
        Datum::List(items) => {
            for item in items.iter() {
                put(item, key, budget)?;
            }
            budget.push(key, END)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aggregate::rows::{Row, Window};

    #[test]
    fn keys_compare_as_their_rows_do() {
        let mut values = vec![Datum::Null, Datum::List(Vec::new().into())];
        values.extend([f64::NEG_INFINITY, -1.5, -0.0, 0.0, 2.0, f64::NAN].map(Datum::Number));
        let strings = ["", "\0", "\0\0", "\x01", "\x02", "a", "a\0", "ab"];
        values.extend(strings.map(|it| Datum::string(it.as_bytes())));
        for (at, value) in values.clone().into_iter().enumerate() {
            values.extend([1, 2 + at % 2].map(|len| Datum::List(vec![value.clone(); len].into())));
        }
        let mut rows = Vec::new();
        for value in values.into_iter().map(Some).chain([None]) {
            rows.extend(["", "z"].map(|it| Row { rank: it.into(), values: vec![value.clone()] }));
        }
        for is_descending in [false, true] {
            let keys = vec![SortColumn { column: 0, is_descending }];
            let window = Window { keys, offset: 0, count: 1 };
            let (barrier, budget) = (Processor::Window(window.clone()), &mut Budget::unlimited());
            let mut keyed: Vec<(Vec<u8>, &Row)> = Vec::new();
            for row in &rows {
                for_each_key(&barrier, &row.values, &row.rank, budget, &mut |key, _, _| {
                    keyed.push((key.to_vec(), row));
                    Ok(())
                })
                .unwrap();
            }
            for (a, b) in keyed.iter().flat_map(|a| keyed.iter().map(move |b| (a, b))) {
                assert_eq!(a.0.cmp(&b.0), window.order(a.1, b.1), "{a:?} and {b:?}");
            }
        }
    }
}
