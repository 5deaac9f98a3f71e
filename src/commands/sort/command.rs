//! SORT and SORT_RO.

use nodesync_base::types::Database;
use nodesync_base::types::groups::hash_tag;

use super::options::{KeyPattern, SortOptions};
use super::sorter::{BYTES_MAX, STEPS_MAX, Sorter, sort_bytes};
use crate::collections::Limit;
use crate::operation::Find;
use crate::prelude::*;

const SORTS: &str = "@set @sortedset @list @dangerous";

const STORE: OptionValue = OptionValue {
    name: "store",
    from: 2,
    values: &[("by", 1), ("get", 1), ("limit", 2), ("store", 1)],
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("sort", -2, "write denyoom movablekeys",
        &[key(1, "RO access"), behind(STORE, "OW update")], Store(sort), "generic",
        "Sorts the elements of a list, a set or a sorted set.")
        .categories(SORTS)
        .syntax("key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA] \
            [STORE destination]"),
    spec("sort_ro", -2, "readonly movablekeys", &[key(1, "RO access")], Store(sort_ro),
        "generic", "Returns the sorted elements of a list, a set or a sorted set.")
        .categories(SORTS)
        .syntax("key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA]"),
];

fn sort(args: Args<'_>) -> Parsed<'_> {
    parse(args, true)
}

fn sort_ro(args: Args<'_>) -> Parsed<'_> {
    parse(args, false)
}

fn parse(args: Args<'_>, may_store: bool) -> Parsed<'_> {
    let (mut sort, mut to, mut at) = (SortOptions::default(), None, 2);
    while at < args.count() {
        let is = |option, values| args.is(at, option) && at + values < args.count();
        at += if is("asc", 0) || is("desc", 0) {
            sort.is_reversed = is("desc", 0);
            1
        } else if is("alpha", 0) {
            sort.is_alpha = true;
            1
        } else if is("limit", 2) {
            let (skip, take) = (integer(args.at(at + 1))?, integer(args.at(at + 2))?);
            sort.limit = Limit { skip: skip.max(0).cast_unsigned(), take: take.try_into().ok() };
            3
        } else if is("by", 1) {
            // As in Redis, no later pattern undoes one that sorts nothing.
            sort.by = if sort.keeps_order() { sort.by } else { Some(args.at(at + 1)) };
            2
        } else if is("get", 1) {
            sort.gets.push(args.at(at + 1));
            2
        } else if is("store", 1) && may_store {
            to = Some(args.at(at + 1));
            2
        } else {
            return Err(syntax_error());
        };
    }
    sort.has_redis_ties = sort.is_alpha && sort.by.is_some() && !sort.keeps_order();
    plain(Sort { key: args.at(1), to, options: Box::new(sort) })
}

/// SORT → `Names`, or with GET `Values`. With STORE → `Integer`, the length of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sort<'a> {
    pub key: &'a [u8],
    pub to: Option<&'a [u8]>,
    pub options: Box<SortOptions<'a>>,
}

scope!(Sort<'a> = keys { key, to }, |it| {
    if it.reaches_all_slots() { Scope::AllKeys(AllKeysKind::Indivisible) } else { Scope::NamedKeys }
});
encoding!(Sort<'a> = COMPUTED { key as one_key, to as list_of_one } 0 { options });
bindings!(Sort<'_> {});

impl<'a> Operation<'a> for Sort<'a> {
    access!(Write if |it| it.to.is_some());
    needs!(Value of key);

    fn properties(&self) -> Properties {
        let level =
            if self.options.has_redis_ties { Level::CORRECTED_RESULTS } else { Level::STREAMS };
        Properties::new(level, if self.to.is_some() { STORES } else { LONG })
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        (self.options.has_redis_ties && !log.rules().has_corrected_results).then(|| {
            let mut older = self.clone();
            older.options.has_redis_ties = false;
            older.into()
        })
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let (all, gets) = (estimate.size(self.key), self.options.gets.len() as u64);
        let taken = all.count.min(self.options.limit.take.unwrap_or(all.count));
        // Even BY nosort sorts a set. Of another type it only visits the part that it takes.
        let sorted = if self.options.keeps_order() { taken.max(all.count / 8) } else { all.count };
        let steps = sorted.saturating_add(taken.saturating_mul(gets));
        // The sorter bounds its work, so only a transaction with several long SORTs is refused.
        let work = steps.saturating_mul(ELEMENT_WORK + all.len / all.count.max(1));
        let work = work.min(COMMAND_WORK_MAX);
        let Some(to) = self.to else { return Cost::of_work(work) };
        let count = taken.saturating_mul(gets.max(1)).min(STEPS_MAX as u64);
        // The keys that patterns name are known only once the elements are read.
        let len = if self.has_patterns() { u64::MAX } else { all.len.saturating_mul(gets.max(1)) };
        let len = len.min(BYTES_MAX as u64);
        let stored = estimate.store(to, Kind::List, Size { len, count, weight: 0 });
        Cost { work, scratch: sort_bytes(2 * (all.count + count), all.len + len), ..stored }
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let headroom = keys.headroom();
        let read = |find: Find<'_>| self.sorted(headroom, find).map(|it| self.reply(it));
        if self.has_patterns() {
            return keys.see_dependent(self.key, !self.reaches_all_slots(), &read);
        }
        read(&mut |name, field| Ok(find_live(keys, name, field)))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let find: Find<'_> = &mut |name, field| Ok(find_live(&*keys, name, field));
        let sorted = self.sorted(keys.write_headroom(), find)?;
        Ok(self.finish(sorted, keys))
    }

    fn footprint(&self) -> Footprint<'a> {
        // A pattern may name the destination.
        Footprint { reads_destination: self.has_patterns(), ..Footprint::replaces(self.to) }
    }
}

/// The result of [`Sort::sorted`].
pub struct Sorted {
    values: Vec<Option<Value>>,
    /// The command may have visited many more elements than the result has.
    work: u64,
}

impl<'a> Sort<'a> {
    /// The patterns that name keys.
    pub fn patterns(&self) -> impl Iterator<Item = KeyPattern<'a>> {
        self.options.by.iter().chain(&self.options.gets).copied().filter_map(KeyPattern::of)
    }

    /// True if it reads keys that it does not name.
    pub fn has_patterns(&self) -> bool {
        self.patterns().next().is_some()
    }

    /// Sorts the records that `find` returns.
    pub fn sorted(&self, headroom: Headroom, find: Find<'_>) -> Result<Sorted, Failure> {
        let mut sorter = Sorter::new(self.key, headroom, find);
        let values = sorter.result(self.key, &self.options)?;
        Ok(Sorted { values, work: sorter.steps_taken() as u64 * (ELEMENT_WORK / 2) })
    }

    /// The outcome. With STORE it also writes the list.
    pub fn finish(&self, sorted: Sorted, keys: &mut impl Keyspace) -> Outcome {
        let Some(to) = self.to else { return self.reply(sorted) };
        let mut list = Collection::new(Kind::List);
        // A missing value becomes an empty element.
        for (index, value) in sorted.values.into_iter().enumerate() {
            list.insert(index, &value.as_ref().map(Value::content).unwrap_or_default().join());
        }
        keys.count_work(sorted.work);
        keys.store("sortstore", to, list)
    }

    fn reply(&self, sorted: Sorted) -> Outcome {
        if self.options.gets.is_empty() {
            return Outcome::Names(sorted.values.into_iter().flatten().collect());
        }
        Outcome::Values(sorted.values)
    }

    /// True if a pattern lacks the hash tag of the sorted key.
    fn reaches_all_slots(&self) -> bool {
        let (_, key) = Database::split(self.key);
        let tag = hash_tag(key).unwrap_or(key);
        self.patterns().any(|pattern| hash_tag(pattern.before) != Some(tag))
    }
}

/// The record of a key that exists, unless the wanted field of it has expired.
fn find_live(keys: &impl Records, key: &[u8], field: Option<&[u8]>) -> Option<Record> {
    keys.see(key, |held| unless_expired(held, field, keys.time_of_fields()))
}
