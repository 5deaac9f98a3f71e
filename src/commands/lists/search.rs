//! LPOS, LINSERT and LREM, which may compare every element of a list.

use std::collections::BTreeMap;

use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("lpos", -3, "readonly", &[key(1, "RO access")], Store(lpos), "list",
        "Returns the indexes of equal elements.")
        .syntax("key element [RANK rank] [COUNT num-matches] [MAXLEN len]"),
    spec("linsert", 5, "write denyoom", &[key(1, "RW insert")], Store(linsert), "list",
        "Inserts an element before or after another one.")
        .syntax("key <BEFORE|AFTER> pivot element"),
    spec("lrem", 4, "write", &[key(1, "RW delete")], Store(lrem), "list",
        "Removes equal elements, counted from the head or from the tail.")
        .syntax("key count element"),
];

fn lpos(args: Args<'_>) -> Parsed<'_> {
    let (mut rank, mut count, mut len_max) = (1, None, 0);
    for index in (3..args.count()).step_by(2) {
        let value = args.rest(index + 1).next().ok_or_else(syntax_error)?;
        if args.is(index, "rank") {
            rank = signed_count(value)?;
            if rank == 0 {
                return Err(Reply::error(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the \
                     second ... or use negative to start from the end of the list",
                ));
            }
        } else if args.is(index, "count") {
            count = Some(at_least(0, value, "ERR COUNT can't be negative")?);
        } else if args.is(index, "maxlen") {
            len_max = at_least(0, value, "ERR MAXLEN can't be negative")?;
        } else {
            return Err(syntax_error());
        }
    }
    query(Kind::List, args, LPos { element: args.at(2), rank, count, len_max })
}

/// LPOS → `Integer` or `Nil`; with a count `All`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LPos<'a> {
    pub element: &'a [u8],
    /// The first match that counts, from the end if negative.
    pub rank: i64,
    /// The most matches; 0 for all.
    pub count: Option<u64>,
    /// The most elements that are compared; 0 for all.
    pub len_max: u64,
}

encoding!(LPos<'a> = 5 { element, rank, count, len_max });
bindings!(LPos<'_> {});

/// The number that an argument allows, for which 0 means no limit.
fn unless_zero(limit: u64) -> usize {
    if limit == 0 { usize::MAX } else { limit.try_into().unwrap_or(usize::MAX) }
}

/// The indexes of `element` among the first `len_max` elements, or among the last from the end.
fn matches<'c>(
    list: CollectionRef<'c>,
    element: &'c [u8],
    from_end: bool,
    len_max: usize,
) -> Box<dyn Iterator<Item = usize> + 'c> {
    let is_equal = move |(_, entry): &(usize, Entry<'_>)| entry.first == element;
    let len = list.count();
    let numbers = if from_end { len.saturating_sub(len_max)..len } else { 0..len_max };
    if let Some(found) = list.cold_matches(element, numbers, from_end) {
        return Box::new(found);
    }
    if from_end {
        let equal = list.back_from(len).take(len_max).enumerate().filter(is_equal);
        return Box::new(equal.map(move |(number, _)| len - 1 - number));
    }
    Box::new(list.from(0).take(len_max).enumerate().filter(is_equal).map(|(number, _)| number))
}

impl<'a> CollectionQuery<'a> for LPos<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties { level: Level::COLLECTIONS, flags: LONG, is_bulk: true }
    }

    fn work(&self, key: &[u8], estimate: &Estimate<'a, impl Sizes>) -> u64 {
        estimate.at_worst(estimate.work_to_scan(key, unless_zero(self.len_max) as u64))
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        // No parser makes a rank of 0. It skips all matches.
        let skipped = self.rank.unsigned_abs().wrapping_sub(1).try_into().unwrap_or(usize::MAX);
        let search = |list| matches(list, self.element, self.rank < 0, unless_zero(self.len_max));
        let all = found.collection()?.into_iter().flat_map(search);
        let mut indexes = all.skip(skipped).map(Outcome::count);
        let Some(count) = self.count else { return Ok(indexes.next().unwrap_or(Outcome::Nil)) };
        let (mut meter, mut listed) = (found.overdraft(), Vec::new());
        for index in indexes.take(unless_zero(count)) {
            if listed.len() == listed.capacity() {
                // The list doubles, and each outcome becomes a reply.
                meter.take(2 * listed.len() * (size_of::<Outcome>() + size_of::<Reply>()))?;
            }
            listed.push(index);
        }
        Ok(Outcome::All(listed))
    }
}

fn linsert(args: Args<'_>) -> Parsed<'_> {
    let is_after = args.is(2, "after");
    if !is_after && !args.is(2, "before") {
        return Err(syntax_error());
    }
    edit(args, LInsert { pivot: args.at(3), element: args.at(4), is_after })
}

/// LINSERT → `Integer`, the new length; -1 without the pivot, 0 without the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LInsert<'a> {
    pub pivot: &'a [u8],
    pub element: &'a [u8],
    pub is_after: bool,
}

encoding!(LInsert<'a> = 3 { pivot, element, is_after });
bindings!(LInsert<'_> {});

impl<'a> CollectionEdit<'a> for LInsert<'a> {
    fn properties(&self) -> EditProperties {
        let flags = GROWS | LONG;
        EditProperties { kind: Kind::List, level: Level::COLLECTIONS, flags, is_bulk: true }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let work = estimate.at_worst(estimate.work_to_scan(key, u64::MAX));
        Cost { work, ..estimate.add_each(key, Kind::List, [self.element.len()]) }
    }

    fn apply(&self, list: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let len = list.as_ref().count();
        let found = matches(list.as_ref(), self.pivot, false, len).next();
        Ok(match found {
            None if len == 0 => Edited::nothing(Outcome::Integer(0)),
            None => Edited::nothing(Outcome::Integer(-1)).after_scanning(len),
            Some(number) => {
                list.insert(number + usize::from(self.is_after), self.element);
                Edited::new("linsert", Outcome::count(len + 1)).after_scanning(number)
            }
        })
    }

    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        let side = if self.is_after { "AFTER" } else { "BEFORE" };
        Some(Words::new("LINSERT", key).text(side).all([self.pivot, self.element]))
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }
}

fn lrem(args: Args<'_>) -> Parsed<'_> {
    edit(args, LRem { count: integer(args.at(2))?, element: args.at(3) })
}

/// LREM → `Integer`, the number of removed elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LRem<'a> {
    /// The most elements that are removed: from the end if negative, all if 0.
    pub count: i64,
    pub element: &'a [u8],
}

encoding!(LRem<'a> = 4 { element, count });
bindings!(LRem<'_> {});

impl<'a> CollectionEdit<'a> for LRem<'a> {
    fn properties(&self) -> EditProperties {
        EditProperties { kind: Kind::List, level: Level::COLLECTIONS, flags: LONG, is_bulk: true }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let work = estimate.at_worst(estimate.work_to_scan(key, u64::MAX));
        Cost { work, ..estimate.may_remove(key) }
    }

    fn apply(&self, list: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let (len, wanted) = (list.as_ref().count(), unless_zero(self.count.unsigned_abs()));
        let found = matches(list.as_ref(), self.element, self.count < 0, len);
        // One bit for each match: its number may take more memory than the element.
        let (mut masks, mut count, mut last) = (BTreeMap::<usize, u64>::new(), 0, None);
        for number in found.take(wanted) {
            *masks.entry(number / 64).or_default() |= 1 << (number % 64);
            (count, last) = (count + 1, Some(number));
        }
        // The search has ended at the last match only if it has found all that were wanted.
        let scanned = match last.filter(|_| count == wanted) {
            Some(last) if self.count >= 0 => last,
            Some(last) => len - 1 - last,
            None => len,
        };
        list.remove_each(masks.iter().flat_map(|(&block, &mask)| {
            let bits =
                (mask.trailing_zeros()..=mask.ilog2()).filter(move |bit| (mask >> bit) & 1 == 1);
            bits.map(move |bit| block * 64 + bit as usize)
        }));
        Ok(Edited::count("lrem", count).after_scanning(scanned))
    }

    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        // Redis 8 and Valkey refuse the lowest count. No list is long enough to tell the next one.
        LRem { count: self.count.max(-i64::MAX), ..*self }.encode(out);
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        Some(Words::new("LREM", key).text(self.count).all([self.element]))
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn scattered_elements(&self, list: CollectionRef<'_>) -> Option<usize> {
        Some(unless_zero(self.count.unsigned_abs()).min(list.count()))
    }

    fn removal(&self, list: CollectionRef<'_>) -> Removal {
        let (len, wanted) = (list.count(), unless_zero(self.count.unsigned_abs()));
        let count = match list.cold_matches(self.element, 0..len, self.count < 0) {
            Some(found) => found.count_up_to(wanted),
            None => matches(list, self.element, self.count < 0, len).take(wanted).count(),
        };
        Removal { count, len: count * Kind::List.packed_len(Entry::one(self.element)) }
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }

    /// Each removed element needs a search of its own.
    fn element_work(&self) -> u64 {
        ELEMENT_WORK / 2
    }
}
