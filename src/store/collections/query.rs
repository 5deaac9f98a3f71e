//! Questions about one collection.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{listed, of_kind, text};
use crate::rng::Rng;
use crate::types::glob::Glob;
use crate::types::{
    Elements, Failure, Lifetime, NameBound, Outcome, Query, Record, Shown, Span, UnixTime,
};
use crate::values::{CollectionRef, Entry, Kind};

/// The most entries of one call of HSCAN and its relatives, whatever its COUNT: about a
/// millisecond.
const SCAN_COUNT_MAX: u64 = 10_000;

/// The most random entries of one reply that may repeat.
pub(super) const REPEATED_MAX: u64 = 1 << 20;

/// The most bytes by which such a reply may be longer than its collection.
const REPEATED_BYTES_MAX: usize = 64 << 20;

/// From one in this many numbers on, a flag for each is cheaper than a tree of the chosen ones.
const DENSE_PARTS: usize = 16;

/// A reply has one copy of a longer value, however often its field is named.
const COPIED_LEN_MAX: usize = 64;

/// The long values of one reply, by their fields.
#[derive(Default)]
pub(super) struct Copies<'n>(BTreeMap<&'n [u8], Outcome>);

impl<'n> Copies<'n> {
    /// The value of a field as an outcome.
    pub fn of(&mut self, field: &'n [u8], value: &[u8]) -> Outcome {
        match value.len() {
            ..=COPIED_LEN_MAX => text(value),
            _ => self.0.entry(field).or_insert_with(|| text(value)).clone(),
        }
    }
}

/// The outcome of a question about the collection in `held`, in which no field has expired. The
/// rest of a deadline counts from `now`; `random` is any number.
pub fn query(
    held: Option<&Record>,
    kind: Kind,
    query: &Query<'_>,
    now: UnixTime,
    random: impl FnOnce() -> u64,
) -> Outcome {
    if matches!(query, Query::Whole) {
        return whole(held);
    }
    let collection = match of_kind(held, kind) {
        Ok(collection) => collection,
        Err(failure) => return Outcome::Failed(failure),
    };
    let Some((collection, record)) = collection.zip(held) else { return of_none(kind, query) };
    let part = |range: Range<usize>, shown, is_reversed| {
        Outcome::Elements(Elements {
            of: record.share_collection(),
            start: if is_reversed { range.end } else { range.start },
            count: range.len(),
            is_reversed,
            shown,
        })
    };
    match query {
        Query::Count => integer(collection.count()),
        Query::Stream(_) => unreachable!("see `stream`"),
        Query::Range { start, end, shown } => part(collection.range(*start, *end), *shown, false),
        Query::Random { count, shown } => some_of(collection, *count, *shown, Rng::new(random())),
        Query::Scan { cursor, pattern, count, shown } => {
            scan(collection, (*cursor, *pattern), *count, *shown, UnixTime(0))
        }
        Query::Element { index } => {
            let element = collection.place(*index).and_then(|number| collection.get(number));
            element.map_or(Outcome::Nil, |element| text(element.first))
        }
        Query::Places { element, rank, count, len_max } => {
            places(collection, element, *rank, *count, *len_max)
        }
        Query::Get { name } => value(collection, name),
        Query::GetMany { names } => values(collection, names),
        Query::Deadlines { fields } => deadlines(collection, fields, UnixTime(0), now),
        Query::Whole => unreachable!("it is answered above"),
        Query::Has { name } => integer(usize::from(collection.has(name))),
        Query::HasMany { names } => {
            let has = |name: &&[u8]| integer(usize::from(collection.has(name)));
            Outcome::All(names.iter().map(has).collect())
        }
        Query::ValueLength { field } => integer(collection.value(field).map_or(0, <[u8]>::len)),
        Query::Rank { member, is_reversed, with_score } => {
            let Some((rank, score)) = collection.rank(member) else { return Outcome::Nil };
            let rank = if *is_reversed { collection.count() - 1 - rank } else { rank };
            match with_score {
                true => Outcome::All(vec![integer(rank), Outcome::Score(score)]),
                false => integer(rank),
            }
        }
        Query::CountSpan { span } => integer(range_of(collection, span, false).len()),
        Query::Span { span, is_reversed, limit, shown } => {
            let range = limit.of(range_of(collection, span, *is_reversed), *is_reversed);
            part(range, *shown, *is_reversed)
        }
    }
}

/// The outcome for a missing key.
fn of_none(kind: Kind, query: &Query<'_>) -> Outcome {
    match query {
        Query::Count | Query::Has { .. } | Query::ValueLength { .. } | Query::CountSpan { .. } => {
            Outcome::Integer(0)
        }
        Query::Range { shown, .. }
        | Query::Span { shown, .. }
        | Query::Random { count: Some(_), shown } => Outcome::Elements(Elements::none(*shown)),
        Query::Scan { shown, .. } => page(0, Outcome::Elements(Elements::none(*shown))),
        Query::Places { count: Some(_), .. } => Outcome::All(Vec::new()),
        Query::Stream(_) => unreachable!("see `stream`"),
        Query::Random { .. }
        | Query::Places { .. }
        | Query::Element { .. }
        | Query::Get { .. }
        | Query::Whole
        | Query::Rank { .. } => Outcome::Nil,
        Query::GetMany { names } | Query::Deadlines { fields: names } => {
            Outcome::All(vec![Outcome::Nil; names.len()])
        }
        Query::HasMany { names } => {
            debug_assert_ne!(kind, Kind::List);
            Outcome::All(vec![Outcome::Integer(0); names.len()])
        }
    }
}

fn integer(number: usize) -> Outcome {
    Outcome::Integer(number as i64)
}

/// The value of a field, or the score of a member.
fn value(collection: CollectionRef<'_>, name: &[u8]) -> Outcome {
    match collection.kind() {
        Kind::SortedSet => collection.score(name).map_or(Outcome::Nil, Outcome::Score),
        _ => collection.value(name).map_or(Outcome::Nil, text),
    }
}

/// The same for several names.
fn values(collection: CollectionRef<'_>, names: &[&[u8]]) -> Outcome {
    let mut copies = Copies::default();
    let values = names.iter().map(|name| match collection.kind() {
        Kind::Hash => collection.value(name).map_or(Outcome::Nil, |value| copies.of(name, value)),
        _ => value(collection, name),
    });
    Outcome::All(values.collect())
}

/// A share of the value of a key, of any type.
pub fn whole(held: Option<&Record>) -> Outcome {
    let Some(held) = held else { return Outcome::Nil };
    let text = held.share_value().map(Outcome::Value);
    text.or_else(|| held.share_collection().map(Outcome::Collection)).unwrap_or(Outcome::Nil)
}

/// The deadlines of the fields that exist at `time`.
pub(super) fn deadlines(
    hash: CollectionRef<'_>,
    fields: &[&[u8]],
    time: UnixTime,
    now: UnixTime,
) -> Outcome {
    let lifetime = |field: &&[u8]| match hash.deadline(field).map(UnixTime) {
        Some(deadline) if deadline < time => Outcome::Nil,
        None if !hash.has(field) => Outcome::Nil,
        deadline => Outcome::Lifetime(Lifetime { written: UnixTime::default(), deadline, now }),
    };
    Outcome::All(fields.iter().map(lifetime).collect())
}

/// The numbers of the members within a span. Places are counted from the highest score if
/// `is_reversed`.
pub fn range_of(collection: CollectionRef<'_>, span: &Span<'_>, is_reversed: bool) -> Range<usize> {
    let count = collection.count();
    let (start, end) = match *span {
        Span::Places(start, end) => {
            let range = collection.range(start, end);
            if is_reversed && !range.is_empty() {
                return count - range.end..count - range.start;
            }
            return range;
        }
        Span::Scores((min, without_min), (max, without_max)) => {
            (collection.below(min, without_min), collection.below(max, !without_max))
        }
        Span::Names(min, max) => {
            let place = |bound, is_end| match bound {
                NameBound::Lowest => 0,
                NameBound::Highest => count,
                NameBound::At(name, without) => collection.before(name, without != is_end),
            };
            (place(min, false), place(max, true))
        }
    };
    start..end.max(start)
}

/// Random entries: one if `count` is `None`, distinct ones if it is positive, else any.
fn some_of(
    collection: CollectionRef<'_>,
    count: Option<i64>,
    shown: Shown,
    mut rng: Rng,
) -> Outcome {
    let len = collection.count();
    let mut any = || collection.get(rng.below(len as u64) as usize);
    let Some(count) = count else {
        return any().map_or(Outcome::Nil, |entry| text(entry.first));
    };
    let wanted = count.unsigned_abs();
    let mut entries: Vec<Entry<'_>> = Vec::new();
    if count < 0 {
        entries.extend((0..wanted.min(REPEATED_MAX)).filter_map(|_| any()));
    } else if wanted as usize >= len {
        entries.extend(collection.from(0));
    } else {
        for number in distinct(len, wanted as usize, &mut rng) {
            entries.extend(collection.get(number));
        }
    }
    drawn(collection, entries, shown)
}

/// Random entries of a collection as a reply, which copies them.
pub(super) fn drawn(
    collection: CollectionRef<'_>,
    mut entries: Vec<Entry<'_>>,
    shown: Shown,
) -> Outcome {
    drop_hidden_values(collection, &mut entries, shown);
    // A short request may draw one long entry a million times.
    let bytes: usize = entries.iter().map(|entry| entry.first.len() + entry.second.len()).sum();
    if bytes > collection.len() + REPEATED_BYTES_MAX {
        return Outcome::Failed(Failure::TooManyRepeats);
    }
    listed(collection.kind(), &mut entries.into_iter(), (shown, false))
}

/// Keeps the values of a hash out of a reply that shows only fields, so that they are not copied.
fn drop_hidden_values(collection: CollectionRef<'_>, entries: &mut [Entry<'_>], shown: Shown) {
    if (collection.kind(), shown) == (Kind::Hash, Shown::Names) {
        entries.iter_mut().for_each(|entry| entry.second = &[]);
    }
}

/// `count` different numbers below `len`, in no order (Floyd's algorithm).
pub(super) fn distinct(len: usize, count: usize, rng: &mut Rng) -> Vec<usize> {
    let ends = len - count.min(len)..len;
    let draws = ends.map(|end| (rng.below(end as u64 + 1) as usize, end));
    // Both ways list the same numbers in ascending order: the draws of a logged SPOP are frozen.
    let mut numbers: Vec<usize> = if count < len / DENSE_PARTS {
        let mut chosen = BTreeSet::new();
        for (number, end) in draws {
            if !chosen.insert(number) {
                chosen.insert(end);
            }
        }
        chosen.into_iter().collect()
    } else {
        let mut is_chosen = vec![false; len];
        for (number, end) in draws {
            let new = if is_chosen[number] { end } else { number };
            is_chosen[new] = true;
        }
        (0..len).filter(|number| is_chosen[*number]).collect()
    };
    for at in (1..numbers.len()).rev() {
        numbers.swap(at, rng.below(at as u64 + 1) as usize);
    }
    numbers
}

fn page(cursor: u64, entries: Outcome) -> Outcome {
    Outcome::All(vec![text(cursor.to_string().as_bytes()), entries])
}

/// A part of a walk, without the fields that have expired at `time`.
pub(super) fn scan(
    collection: CollectionRef<'_>,
    (cursor, pattern): (u64, Option<&[u8]>),
    count: u64,
    shown: Shown,
    time: UnixTime,
) -> Outcome {
    let glob = pattern.map(Glob::new);
    let mut entries = Vec::new();
    let next = collection.scan(cursor, count.min(SCAN_COUNT_MAX) as usize, &mut |entry| {
        let is_wanted = glob.as_ref().is_none_or(|glob| glob.matches(entry.first));
        if is_wanted && !collection.is_expired(entry.first, time.0) {
            entries.push(entry);
        }
    });
    drop_hidden_values(collection, &mut entries, shown);
    page(next, listed(collection.kind(), &mut entries.into_iter(), (shown, false)))
}

fn places(
    list: CollectionRef<'_>,
    element: &[u8],
    rank: i64,
    count: Option<u64>,
    len_max: u64,
) -> Outcome {
    let len = list.count();
    let read = if len_max == 0 { len } else { len.min(len_max.try_into().unwrap_or(usize::MAX)) };
    let is_equal = |(_, entry): &(usize, Entry<'_>)| entry.first == element;
    let skipped = usize::try_from(rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
    let wanted = match count {
        None => 1,
        Some(0) => usize::MAX,
        Some(count) => count.try_into().unwrap_or(usize::MAX),
    };
    let found: Vec<Outcome> = if rank > 0 {
        let equal = list.from(0).take(read).enumerate().filter(is_equal);
        equal.skip(skipped).take(wanted).map(|(number, _)| integer(number)).collect()
    } else {
        let equal = list.back_from(len).take(read).enumerate().filter(is_equal);
        equal.skip(skipped).take(wanted).map(|(number, _)| integer(len - 1 - number)).collect()
    };
    match count {
        Some(_) => Outcome::All(found),
        None => found.into_iter().next().unwrap_or(Outcome::Nil),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries of SPOP hold only a seed, so the draws of released versions are frozen.
    #[test]
    fn few_and_many_numbers_are_drawn_as_released_versions_draw_them() {
        let len = 320;
        for count in [0, 1, len / DENSE_PARTS - 1, len / DENSE_PARTS, 200, len, len + 1] {
            let (mut rng, mut chosen) = (Rng::new(7), BTreeSet::new());
            for end in len - count.min(len)..len {
                if !chosen.insert(rng.below(end as u64 + 1) as usize) {
                    chosen.insert(end);
                }
            }
            let mut numbers: Vec<usize> = chosen.into_iter().collect();
            for at in (1..numbers.len()).rev() {
                numbers.swap(at, rng.below(at as u64 + 1) as usize);
            }
            assert_eq!(distinct(len, count, &mut Rng::new(7)), numbers, "{count}");
        }
    }
}
