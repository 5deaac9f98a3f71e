//! Puts elements in order, and looks up the values that patterns name for them.
//!
//! A short request can ask for a million look-ups of one long value. So each step and each byte
//! counts against a budget. The budget depends on the data alone, so all replicas decide alike.

use std::ops::Range;

use nodesync_base::types::{Database, Failure, Value, parse_integer};
use nodesync_base::values::{CollectionRef, Kind, Score};

use super::options::{KeyPattern, SortOptions};
use crate::collections::positions_of_ranks;
use crate::operation::{Find, Headroom};

/// The most elements that are sorted, looked up and stored: some seconds at most.
pub const STEPS_MAX: usize = 5_000_000;

/// The most bytes of these elements, and of the keys and values that patterns name for them.
pub const BYTES_MAX: usize = 512 << 20;

/// The memory of SORT for each element that it sorts, looks up or returns, beside its bytes.
const STEP_BYTES: u64 = 64;

/// The memory that SORT needs for this many steps and bytes. Each byte is in the sorted values, and
/// in the list that is built from them.
pub fn sort_bytes(steps: u64, bytes: u64) -> u64 {
    steps * STEP_BYTES + 2 * bytes
}

/// What an element is sorted by. A missing value comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    None,
    /// See [`Score::mark`].
    Number(u64),
    String(Value),
}

/// One SORT at work.
pub struct Sorter<'f> {
    find: Find<'f>,
    /// The database of the sorted key.
    database: Database,
    steps_left: usize,
    bytes_left: usize,
    headroom: Headroom,
    /// A buffer for stored names.
    name: Vec<u8>,
}

impl<'f> Sorter<'f> {
    /// A sorter with a full budget, for the collection at `key`.
    pub fn new(key: &[u8], headroom: Headroom, find: Find<'f>) -> Sorter<'f> {
        let (database, name) = (Database::of(key), Vec::new());
        Sorter { find, database, steps_left: STEPS_MAX, bytes_left: BYTES_MAX, headroom, name }
    }

    /// The steps that it has taken.
    pub fn steps_taken(&self) -> usize {
        STEPS_MAX - self.steps_left
    }

    fn spend(&mut self, steps: usize, bytes: usize) -> Result<(), Failure> {
        let left = self.steps_left.checked_sub(steps).zip(self.bytes_left.checked_sub(bytes));
        (self.steps_left, self.bytes_left) = left.ok_or(Failure::TooMuchToSort)?;
        self.headroom.take(sort_bytes(steps as u64, bytes as u64))
    }

    /// The elements within the limit in order, or the values that GET names for each of them.
    pub fn result(
        &mut self,
        key: &[u8],
        options: &SortOptions<'_>,
    ) -> Result<Vec<Option<Value>>, Failure> {
        let Some(held) = (self.find)(key, None)? else { return Ok(Vec::new()) };
        let is_sortable =
            |it: &CollectionRef<'_>| matches!(it.kind(), Kind::List | Kind::Set | Kind::SortedSet);
        let source = held.collection().filter(is_sortable).ok_or(Failure::WrongType)?;
        // `#` is the element itself. Any other word without a `*` names nothing.
        let mut gets: Vec<_> =
            options.gets.iter().map(|it| (*it == b"#", KeyPattern::of(it))).collect();
        if gets.is_empty() {
            gets.push((true, None));
        }
        let count = options.limit.of(0..source.count(), false).len();
        self.spend(count.saturating_mul(gets.len()), 0)?;
        let mut values = Vec::with_capacity(count * gets.len());
        for element in self.elements(source, options)? {
            for get in &gets {
                values.push(match *get {
                    (true, _) => self.spend(0, element.len()).map(|()| Some(element.into()))?,
                    (false, Some(pattern)) => self.look_up(pattern, element)?,
                    (false, None) => None,
                });
            }
        }
        Ok(values)
    }

    /// The elements within the limit, in order.
    fn elements<'r>(
        &mut self,
        source: CollectionRef<'r>,
        options: &SortOptions<'_>,
    ) -> Result<Vec<&'r [u8]>, Failure> {
        let all = 0..source.count();
        // A set has no order to keep. Redis sorts it by bytes where the order must be repeatable.
        if options.keeps_order() && source.kind() != Kind::Set {
            let part = options.limit.of(all, options.is_reversed);
            let mut elements: Vec<_> =
                source.from(part.start).take(part.len()).map(|entry| entry.first).collect();
            if options.is_reversed {
                elements.reverse();
            }
            return Ok(elements);
        }
        self.spend(source.count(), source.len())?;
        let by = options.by.and_then(KeyPattern::of);
        let mut weighed = Vec::with_capacity(source.count());
        for element in source.from(0).map(|entry| entry.first) {
            let weight = match (by, options.is_alpha || options.keeps_order()) {
                (None, true) => Weight::None,
                (None, false) => number(element)?,
                (Some(by), true) => self.weight(by, element)?.map_or(Weight::None, Weight::String),
                (Some(by), false) => number(self.weight(by, element)?.as_deref().unwrap_or(&[]))?,
            };
            weighed.push((weight, element));
        }
        let part = options.limit.of(all, false);
        // Redis takes a sorted set and a large set in the random order of a hash table.
        let has_order =
            source.kind() == Kind::List || source.kind() == Kind::Set && !source.is_indexed();
        if options.has_redis_ties && has_order {
            return Ok(with_redis_ties(source, &weighed, part, options.is_reversed));
        }
        // Elements decide between equal weights, so the result does not depend on the algorithm.
        let order = |a: &(Weight, &[u8]), b: &(Weight, &[u8])| {
            if options.is_reversed { b.cmp(a) } else { a.cmp(b) }
        };
        if part.end < weighed.len() {
            weighed.select_nth_unstable_by(part.end, order);
        }
        weighed[..part.end].sort_unstable_by(order);
        Ok(weighed[part].iter().map(|(_, element)| *element).collect())
    }

    /// The value of BY for an element, in one piece. A stored string in chunks is copied, because
    /// its record would keep the joined bytes.
    fn weight(&mut self, by: KeyPattern<'_>, element: &[u8]) -> Result<Option<Value>, Failure> {
        Ok(match self.look_up(by, element)? {
            Some(value) if value.record().is_chunked() => {
                Some(Value::filled(value.len(), |to| _ = value.content().read(0, to)))
            }
            other => other,
        })
    }

    /// The string or the field that a pattern names for an element. Other types count as missing.
    fn look_up(
        &mut self,
        pattern: KeyPattern<'_>,
        element: &[u8],
    ) -> Result<Option<Value>, Failure> {
        let KeyPattern { before, after, field } = pattern;
        self.spend(1, before.len() + element.len() + after.len() + field.map_or(0, <[u8]>::len))?;
        self.name.clear();
        self.database.qualify_into(before, &mut self.name);
        self.name.extend_from_slice(element);
        self.name.extend_from_slice(after);
        // In database 0 a pattern could spell the stored name of another database's key.
        if Database::of(&self.name) != self.database {
            return Ok(None);
        }
        let Some(held) = (self.find)(&self.name, field)? else { return Ok(None) };
        let value = match field {
            None => held.share_value(),
            Some(field) => {
                let hash = held.collection().filter(|held| held.kind() == Kind::Hash);
                hash.and_then(|hash| hash.value(field)).map(Value::from)
            }
        };
        self.spend(0, value.as_ref().map_or(0, Value::len))?;
        Ok(value)
    }
}

/// The elements of these ranks, of a list or a small set. Only their weights are compared.
fn with_redis_ties<'r>(
    source: CollectionRef<'_>,
    weighed: &[(Weight, &'r [u8])],
    ranks: Range<usize>,
    is_reversed: bool,
) -> Vec<&'r [u8]> {
    let count = weighed.len();
    // Redis keeps a small set of integers in their order.
    let by_number = (source.kind() == Kind::Set && source.are_integers()).then(|| {
        let number = |at: usize| parse_integer(weighed[at].1);
        positions_of_ranks(count, 0..count, &|a, b| number(a).cmp(&number(b)))
    });
    let item = |at: usize| &weighed[by_number.as_ref().map_or(at, |positions| positions[at])];
    let positions = positions_of_ranks(count, ranks, &|a, b| {
        let order = item(a).0.cmp(&item(b).0);
        if is_reversed { order.reverse() } else { order }
    });
    positions.into_iter().map(|at| item(at).1).collect()
}

/// The number in a string, as Redis reads it by `strtod`: up to a zero byte, and 0 if that is all.
fn number(text: &[u8]) -> Result<Weight, Failure> {
    let score = match text.split(|byte| *byte == 0).next().unwrap_or_default() {
        [] => Score::default(),
        text => Score::parse(text.trim_ascii_start()).ok_or(Failure::WeightNotANumber)?,
    };
    Ok(Weight::Number(score.mark()))
}
