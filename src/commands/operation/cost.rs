//! The cost of operations: their work, the memory that they need while they run, and their growth.
//!
//! Every replica applies an entry, and again at each start. A command of a few bytes may ask for
//! minutes or gigabytes, so its cost is estimated from the sizes of its keys before it runs. Each
//! figure is an upper bound.
//!
//! | figure | judged | by |
//! |---|---|---|
//! | work | before the log | `service/write_chunks.rs` |
//! | work of a transaction | also where the entry is applied | `store/apply/work_budget.rs` |
//! | memory | where the entry is applied | `store/apply/admission.rs` |
//!
//! The unit of work is the time in which BITOP reads one byte, about 0.4 ns. Work that is
//! proportional to a command's own length or to its reply is left out: other limits bound those.
//! Only an operation with [`CostFlags`] needs the estimate.
//!
//! **The figures of memory are frozen for feature level 8**, because replicas of different versions
//! must refuse the same commands. From level 9 on the figures for the work of writes decide too.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Add, BitOr};

use nodesync_base::allocations;
use nodesync_base::types::{Database, Failure, Record};
use nodesync_base::values::{Kind, Listed};

use crate::Command;

/// The most work of a command or transaction that is proposed, in its
/// [best case](Estimate::best_case). It takes some three seconds.
pub const COMMAND_WORK_MAX: u64 = 8 << 30;

/// The work of clearing a database, which locks and changes each of its slots.
pub const CLEAR_WORK: u64 = 8 << 20;

/// The work for each element that is sorted, looked up, stored or removed.
pub const ELEMENT_WORK: u64 = 2 << 10;

/// The work for each element or key that is only compared on a scan.
pub const SCAN_WORK: u64 = 32;

/// The most work of LCS, and of a geo search, which mostly visits a small part of its set.
pub const SEARCH_WORK_MAX: u64 = 64 << 20;

/// The longest small collection: 512 fields of a hash with names and values of 64 bytes.
pub const SMALL_LEN_MAX: u64 = 512 * 2 * 65;

/// No value is larger. Bounds of bounds are cut here, so that sums of them cannot overflow.
const SIZE_MAX: u64 = 1 << 40;

/// The most bytes by which an element's packed form exceeds its contents: two lengths, and a score
/// or an expiry.
const PACKING_BYTES: u64 = 20;

/// The memory for each element while a new collection is gathered: its place in a list and in a
/// hash table.
const SCRATCH_BYTES: u64 = 48;

/// What an operation may cost beyond its own length. Every command is asked for these flags, so
/// they depend on no data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CostFlags {
    /// It is refused at `maxmemory`: Redis's flag `denyoom`.
    pub grows: bool,
    /// It may add far more data than its own length, as COPY does.
    pub amplifies: bool,
    /// Its work may far exceed its own length and that of its reply, as that of BITCOUNT does.
    pub takes_long: bool,
    /// It is mostly short, but may recompute chunks and buckets of a series. No estimate knows
    /// their sizes, so only the work that it really does counts.
    pub recomputes: bool,
}

/// No flag: its own length and its reply account for its cost, and it adds no data.
pub const CHEAP: CostFlags =
    CostFlags { grows: false, amplifies: false, takes_long: false, recomputes: false };

/// Only [`CostFlags::grows`].
pub const GROWS: CostFlags = CostFlags { grows: true, ..CHEAP };

/// Only [`CostFlags::amplifies`].
pub const AMPLIFIES: CostFlags = CostFlags { amplifies: true, ..CHEAP };

/// Only [`CostFlags::takes_long`].
pub const LONG: CostFlags = CostFlags { takes_long: true, ..CHEAP };

/// Only [`CostFlags::recomputes`].
pub const RECOMPUTES: CostFlags = CostFlags { recomputes: true, ..CHEAP };

/// It computes a new value from stored ones.
pub const STORES: CostFlags = CostFlags { grows: true, amplifies: true, takes_long: true, ..CHEAP };

impl BitOr for CostFlags {
    type Output = CostFlags;

    fn bitor(self, other: CostFlags) -> CostFlags {
        CostFlags {
            grows: self.grows || other.grows,
            amplifies: self.amplifies || other.amplifies,
            takes_long: self.takes_long || other.takes_long,
            recomputes: self.recomputes || other.recomputes,
        }
    }
}

/// An upper bound of what commands cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Their work.
    pub work: u64,
    /// The bytes that they need only while they run.
    pub scratch: u64,
    /// The bytes that they add to `Stats::memory`.
    pub growth: u64,
}

impl Cost {
    /// The cost of a command that its own length and its reply account for.
    pub const BY_LENGTH: Cost = Cost { work: 0, scratch: 0, growth: 0 };

    /// This much work, and no memory.
    pub fn of_work(work: u64) -> Cost {
        Cost { work, ..Cost::BY_LENGTH }
    }

    /// This much growth, and no work.
    pub fn of_growth(growth: u64) -> Cost {
        Cost { growth, ..Cost::BY_LENGTH }
    }

    /// The most bytes by which memory rises while the commands run.
    pub fn memory(self) -> u64 {
        self.growth.saturating_add(self.scratch)
    }
}

/// The cost of one command after the other.
impl Add for Cost {
    type Output = Cost;

    fn add(self, next: Cost) -> Cost {
        Cost {
            work: self.work.saturating_add(next.work),
            scratch: self.scratch.max(next.scratch),
            growth: self.growth.saturating_add(next.growth),
        }
    }
}

/// The size of a value; all zero for a missing key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The length of a string, or of the packed elements of a collection; 0 for other types.
    pub len: u64,
    /// The number of elements; 0 for a string.
    pub count: u64,
    /// Its part of `Stats::bytes`.
    pub weight: u64,
}

impl Size {
    /// The size of a record's value.
    pub fn of(record: Option<&Record>) -> Size {
        let Some(record) = record else { return Size::default() };
        let weight = record.value_weight() as u64;
        if record.is_text() {
            return Size::of_string(weight);
        }
        Size { len: record.elements_len() as u64, count: record.element_count() as u64, weight }
    }

    /// The size of a string.
    pub fn of_string(len: u64) -> Size {
        Size { len, count: 0, weight: len }
    }

    /// The size of `count` elements that have `len` bytes of contents together.
    pub fn of_elements(kind: Kind, count: u64, len: u64) -> Size {
        let len = len.saturating_add(count.saturating_mul(PACKING_BYTES));
        Size::default() + Size { len, count, weight: kind.weight_bound(len) }
    }

    /// The size of the elements with these lengths.
    pub fn of_each(kind: Kind, lens: impl IntoIterator<Item = usize>) -> Size {
        let (count, len) =
            lens.into_iter().fold((0, 0), |(count, sum), len| (count + 1, sum + len as u64));
        Size::of_elements(kind, count, len)
    }

    /// The larger of each figure.
    pub fn max(self, other: Size) -> Size {
        let (len, count) = (self.len.max(other.len), self.count.max(other.count));
        Size { len, count, weight: self.weight.max(other.weight) }
    }

    /// The work to hash or to copy these elements once.
    pub fn work_to_visit(self) -> u64 {
        self.count * (ELEMENT_WORK / 2) + self.len
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        let sum = |a: u64, b: u64| a.saturating_add(b).min(SIZE_MAX);
        let (len, count) = (sum(self.len, other.len), sum(self.count, other.count));
        Size { len, count, weight: sum(self.weight, other.weight) }
    }
}

/// The memory for one element of this length while a new collection is gathered and built.
pub fn element_bytes(kind: Kind, len: usize) -> u64 {
    let packing = if kind == Kind::SortedSet { 10 } else { 1 };
    kind.weight_bound(len as u64 + packing) + SCRATCH_BYTES
}

/// The memory of a record without its value, with an expiry.
pub fn record_bytes(key: &[u8]) -> u64 {
    key.len() as u64 + Record::OVERHEAD_BYTES + 8
}

/// The sizes of stored values.
pub trait Sizes {
    /// The size of a key's value.
    fn size(&self, key: &[u8]) -> Size;

    /// A figure of a key's record, 0 without one. `None` if the record is not at hand: another
    /// group has it, and judges by the real figure.
    fn measure(&self, key: &[u8], measure: &dyn Fn(&Record) -> u64) -> Option<u64>;

    /// The number of keys.
    fn keys(&self) -> u64;
}

impl<S: Sizes> Sizes for &S {
    fn size(&self, key: &[u8]) -> Size {
        (**self).size(key)
    }

    fn measure(&self, key: &[u8], measure: &dyn Fn(&Record) -> u64) -> Option<u64> {
        (**self).measure(key, measure)
    }

    fn keys(&self) -> u64 {
        (**self).keys()
    }
}

/// Estimates the cost of each command of a pipeline or a transaction, in order.
pub struct Estimate<'a, S> {
    /// The sizes before the first command.
    pub(crate) stored: S,
    /// Upper bounds for the sizes of the values that the commands have written so far.
    pub(crate) written: BTreeMap<&'a [u8], Size>,
    /// The target of the latest write, if that was a flush: one database, or all.
    pub(crate) flushed: Option<Option<Database>>,
    /// True after a SWAPDB. Any key may have any size then.
    pub(crate) has_swapped: bool,
    /// The consumer groups that the commands have created so far, in any stream.
    pub(crate) new_consumer_groups: u64,
    /// The keys whose deferred work is counted already: see [`Estimate::takes_deferred_work`].
    pub(crate) settled: BTreeSet<&'a [u8]>,
    /// True if it assumes the best case instead of the worst: see [`Estimate::best_case`].
    pub(crate) is_best_case: bool,
}

impl<'a, S: Sizes> Estimate<'a, S> {
    /// An estimate before the first command.
    pub fn new(stored: S) -> Estimate<'a, S> {
        Estimate {
            stored,
            written: BTreeMap::new(),
            flushed: None,
            has_swapped: false,
            new_consumer_groups: 0,
            settled: BTreeSet::new(),
            is_best_case: false,
        }
    }

    /// An estimate of the work that the commands cannot avoid: searches end at once, and results
    /// are as small as their sources allow. Its figures of memory mean nothing.
    pub fn best_case(stored: S) -> Estimate<'a, S> {
        Estimate { is_best_case: true, ..Estimate::new(stored) }
    }

    /// The cost of the next command.
    pub fn next(&mut self, command: &Command<'a>) -> Cost {
        // A read between two flushes leaves the second one nothing to do.
        if command.is_write() && !command.is_flush() {
            self.flushed = None;
        }
        let cost = command.cost(self);
        let is_unknown = self.has_swapped && command.cost_flags().amplifies;
        if is_unknown { Cost { growth: u64::MAX, ..cost } } else { cost }
    }

    /// The cost of the next encoded commands.
    pub fn all(&mut self, commands: &'a [u8]) -> Cost {
        let commands = Command::decode_all(commands).map_while(Result::ok);
        commands.fold(Cost::BY_LENGTH, |sum, command| sum + self.next(&command))
    }

    /// The size of a key's value after the commands so far.
    pub fn size(&self, key: &[u8]) -> Size {
        self.written.get(key).copied().unwrap_or_else(|| self.stored.size(key))
    }

    /// A figure of the value at a key, 0 if it has none of this type. `None` if the value is
    /// unknown: an earlier command has written it, or another group has it.
    pub fn measure<T: Listed>(&self, key: &[u8], figure: impl Fn(&T) -> u64) -> Option<u64> {
        if self.written.contains_key(key) {
            return None;
        }
        self.stored.measure(key, &|record| record.object().and_then(T::of).map_or(0, &figure))
    }

    /// Work that a command does only in the worst case.
    pub fn at_worst(&self, work: u64) -> u64 {
        if self.is_best_case { 0 } else { work }
    }

    /// True for the first command that may do the work which a value has deferred, such as sorting
    /// the buffer of a t-digest. Each copy of the value has that work before it again.
    pub fn takes_deferred_work(&mut self, key: &'a [u8]) -> bool {
        self.settled.insert(key)
    }

    /// The work to compare up to `count_max` elements of a collection.
    pub fn work_to_scan(&self, key: &[u8], count_max: u64) -> u64 {
        (self.size(key).count.min(count_max) * SCAN_WORK).min(COMMAND_WORK_MAX)
    }

    /// Notes that a command may remove the whole value of a key. That costs no more than the
    /// commands that have added the elements.
    pub fn may_remove(&mut self, key: &'a [u8]) -> Cost {
        if self.is_best_case {
            self.written.insert(key, Size::default());
        }
        Cost::BY_LENGTH
    }

    /// Notes that a key gets a new value.
    pub fn replace(&mut self, key: &'a [u8], size: Size) -> Cost {
        self.written.insert(key, size);
        self.settled.remove(key);
        Cost::of_growth(size.weight.saturating_add(record_bytes(key)))
    }

    /// Notes that a key gets a new value or keeps its own.
    pub fn may_replace(&mut self, key: &'a [u8], size: Size) -> Cost {
        self.written.insert(key, self.size(key).max(size));
        self.settled.remove(key);
        Cost::of_growth(size.weight.saturating_add(record_bytes(key)))
    }

    /// Notes that a value may be created or may grow, by this much.
    pub fn grow(&mut self, key: &'a [u8], added: Size) -> Cost {
        self.written.insert(key, self.size(key) + added);
        Cost::of_growth(added.weight.saturating_add(record_bytes(key)))
    }

    /// Notes that a string may grow to `len` bytes.
    pub fn lengthen(&mut self, key: &'a [u8], len: u64) -> Cost {
        let before = self.size(key);
        self.written.insert(key, before.max(Size::of_string(len)));
        Cost::of_growth(len.saturating_sub(before.len) + record_bytes(key))
    }

    /// Notes that elements are added to a collection.
    pub fn add(&mut self, key: &'a [u8], kind: Kind, added: Size) -> Cost {
        if added == Size::default() {
            return Cost::BY_LENGTH;
        }
        let before = self.size(key);
        // One more element may make a small collection a large one, which weighs more.
        let small_len = if before.len <= SMALL_LEN_MAX { before.len } else { 0 };
        let converted = kind.weight_bound(small_len).saturating_sub(before.weight);
        // The same holds for the sorted set that has the expiries of a hash's fields.
        let expiries =
            if kind == Kind::Hash { before.weight.saturating_sub(before.len) } else { 0 };
        let is_first = !self.written.contains_key(key);
        let converted = converted + if is_first { 2 * expiries.min(SMALL_LEN_MAX) } else { 0 };
        let added = Size { weight: added.weight + converted, ..added };
        self.written.insert(key, before + added);
        Cost::of_growth(added.weight + record_bytes(key))
    }

    /// Notes that elements of these lengths are added to a collection.
    pub fn add_each(
        &mut self,
        key: &'a [u8],
        kind: Kind,
        lens: impl IntoIterator<Item = usize>,
    ) -> Cost {
        self.add(key, kind, Size::of_each(kind, lens))
    }

    /// Notes that a collection is built from at most these elements, and stored.
    pub fn store(&mut self, key: &'a [u8], kind: Kind, from: Size) -> Cost {
        let result =
            if self.is_best_case { from } else { Size::of_elements(kind, from.count, from.len) };
        let (work, scratch) = (from.work_to_visit(), from.count * SCRATCH_BYTES);
        Cost { work, scratch, ..self.replace(key, result) }
    }
}

/// The memory that a command may still take for its result. A write that is applied has no bound of
/// its own, because it was admitted.
#[derive(Clone, Copy, Debug)]
pub struct Headroom(pub u64);

impl Headroom {
    /// No bound.
    pub const UNLIMITED: Headroom = Headroom(u64::MAX);

    /// Takes this many bytes, before they are allocated.
    pub fn take(&mut self, bytes: u64) -> Result<(), Failure> {
        self.0 = self.0.checked_sub(bytes).ok_or(Failure::OUT_OF_MEMORY)?;
        allocations::admit(bytes);
        Ok(())
    }

    /// Takes the memory for one element while a new collection is gathered and built.
    pub fn take_element(&mut self, kind: Kind, element: &[u8]) -> Result<(), Failure> {
        self.take(element_bytes(kind, element.len()))
    }
}
