//! The cost of commands: their work, the memory that they need while they run, and their growth.
//!
//! Every replica applies an entry, and again at each start. A command of a few bytes may ask for
//! minutes or gigabytes, so its cost is estimated from the sizes of its keys before it runs. Each
//! figure is an upper bound, and the matches have no default: a new command must state its cost.
//!
//! | figure | judged | by |
//! |---|---|---|
//! | work | before the log | `service/effort.rs` |
//! | memory | where the entry is applied | `store/admission.rs` |
//!
//! The unit of work is the time in which BITOP reads one byte, about 0.4 ns. Work that is
//! proportional to a command's own length or to its reply is left out: other limits bound those.
//!
//! **The figures of memory are frozen for feature level 8**, because replicas of different versions
//! must refuse the same commands. The figures of work may change freely.

mod collections;
mod computed;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Add;

use super::collections::range_of;
use super::read::Records;
use super::{RECORD_OVERHEAD_BYTES, Store};
use crate::types::{Command, Edit, FLOAT_LEN_END, INTEGER_LEN_MAX, Record, Scripted, Span, When};
use crate::values::Kind;

pub(super) use collections::{SMALL_LEN_MAX, element_bytes, named_elements, work_of_edit};
pub(super) use computed::sort_bytes;

/// The most work of a command or transaction that is proposed, in its
/// [best case](Estimate::best_case). It takes some three seconds.
pub const COMMAND_WORK_MAX: u64 = 8 << 30;

/// The work of clearing a database, which locks and changes each of its slots.
pub const CLEAR_WORK: u64 = 8 << 20;

/// The work for each element that is sorted, looked up, stored or removed.
pub(super) const ELEMENT_WORK: u64 = 2 << 10;

/// The work for each element or key that is only compared on a walk.
pub(super) const SCAN_WORK: u64 = 32;

/// The work for each HyperLogLog that is read.
pub(super) const HYPERLOGLOG_WORK: u64 = 64 << 10;

/// The work of one comparison in LCS, which compares each byte with each byte of the other value.
const COMPARISON_WORK: u64 = 8;

/// The most work of LCS, and of a search for places, which mostly visits a small part of its set.
const SEARCH_WORK_MAX: u64 = 64 << 20;

/// No value is larger. Bounds of bounds are cut here, so that sums of them cannot overflow.
const SIZE_MAX: u64 = 1 << 40;

/// The size that a value of another group is taken to have. So a pipeline of BITOPs goes there in
/// short portions, and one BITOP takes up to 1,024 keys. The owner judges by the real sizes.
const FOREIGN: Size = Size { len: 8 << 20, count: 1 << 10, weight: 0 };

/// An upper bound of what commands cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Their work.
    pub work: u64,
    /// The bytes that they need only while they run.
    pub scratch: u64,
    /// The bytes that they add to [`Stats::memory`](super::Stats::memory).
    pub growth: u64,
}

/// The size of a value; all zero for a missing key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The length of a string, or of the packed elements of a collection.
    pub len: u64,
    /// The number of elements; 0 for a string.
    pub count: u64,
    /// Its part of [`Stats::bytes`](super::Stats::bytes).
    pub weight: u64,
}

/// The sizes of stored values.
pub trait Sizes {
    /// The size of a key's value.
    fn size(&self, key: &[u8]) -> Size;

    /// The number of members of a sorted set within a span.
    fn count_within(&self, key: &[u8], _span: &Span<'_>) -> u64 {
        self.size(key).count
    }

    /// The number of a stream's consumer groups.
    fn consumer_groups(&self, key: &[u8]) -> u64 {
        self.size(key).count
    }

    /// The number of keys.
    fn keys(&self) -> u64;
}

impl<S: Sizes> Sizes for &S {
    fn size(&self, key: &[u8]) -> Size {
        (**self).size(key)
    }

    fn count_within(&self, key: &[u8], span: &Span<'_>) -> u64 {
        (**self).count_within(key, span)
    }

    fn consumer_groups(&self, key: &[u8]) -> u64 {
        (**self).consumer_groups(key)
    }

    fn keys(&self) -> u64 {
        (**self).keys()
    }
}

/// The sizes of the values that a node has applied. Without a store no key exists.
pub struct AppliedSizes<'s>(pub Option<&'s Store>);

/// Estimates the cost of each command of a pipeline or a transaction, in order.
pub struct Estimate<'a, S> {
    /// The sizes before the first command.
    sizes: S,
    /// Upper bounds for the sizes of the values that the commands have written so far.
    written: BTreeMap<&'a [u8], Size>,
    /// The latest write, if it is a FLUSHALL or a FLUSHDB: the same once more has nothing to do.
    clear: Option<Command<'a>>,
    /// True after a SWAPDB. Any key may have any size then.
    has_swapped: bool,
    /// The consumer groups that the commands have created so far, in any stream.
    new_consumer_groups: u64,
    /// True if it assumes the best case instead of the worst: see [`Estimate::best_case`].
    is_best_case: bool,
}

impl Cost {
    /// The cost of a command that its own length and its reply account for.
    const BY_LENGTH: Cost = Cost { work: 0, scratch: 0, growth: 0 };

    fn of_work(work: u64) -> Cost {
        Cost { work, ..Cost::BY_LENGTH }
    }

    fn of_growth(growth: u64) -> Cost {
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

impl Size {
    /// The size of a string.
    pub fn of_string(len: u64) -> Size {
        Size { len, count: 0, weight: len }
    }

    pub(super) fn of(record: Option<&Record>) -> Size {
        let Some(record) = record else { return Size::default() };
        let weight = record.value_weight() as u64;
        match record.collection() {
            Some(held) => Size { len: held.len() as u64, count: held.count() as u64, weight },
            None => Size::of_string(weight),
        }
    }

    fn max(self, other: Size) -> Size {
        let (len, count) = (self.len.max(other.len), self.count.max(other.count));
        Size { len, count, weight: self.weight.max(other.weight) }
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

/// The number of members within a span, if the record is of a sorted set.
pub(super) fn count_within(record: Option<&Record>, span: &Span<'_>) -> u64 {
    let set = record.and_then(Record::collection).filter(|it| it.kind() == Kind::SortedSet);
    set.map_or(0, |set| range_of(set, span, false).len() as u64)
}

impl AppliedSizes<'_> {
    /// Calls `see` with the record of a key; `None` if another group has the key.
    fn see<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> Option<T> {
        let Some(store) = self.0 else { return Some(see(None)) };
        store.serves_key(key).then(|| store.applied_view(store.time()).see(key, see))
    }
}

impl Sizes for AppliedSizes<'_> {
    fn size(&self, key: &[u8]) -> Size {
        self.see(key, Size::of).unwrap_or(FOREIGN)
    }

    fn count_within(&self, key: &[u8], span: &Span<'_>) -> u64 {
        self.see(key, |record| count_within(record, span)).unwrap_or(FOREIGN.count)
    }

    fn consumer_groups(&self, key: &[u8]) -> u64 {
        let count = |record: Option<&Record>| Some(record?.collection()?.stream()?.group_count());
        // The owner of another group's key judges by the real number.
        self.see(key, count).flatten().unwrap_or(0) as u64
    }

    fn keys(&self) -> u64 {
        self.0.map_or(0, |store| store.stats().keys)
    }
}

impl<'a, S: Sizes> Estimate<'a, S> {
    /// An estimate before the first command.
    pub fn new(sizes: S) -> Estimate<'a, S> {
        Estimate {
            sizes,
            written: BTreeMap::new(),
            clear: None,
            has_swapped: false,
            new_consumer_groups: 0,
            is_best_case: false,
        }
    }

    /// An estimate of the work that the commands cannot avoid: searches end at once, and results
    /// are as small as their sources allow. Its figures of memory mean nothing.
    pub fn best_case(sizes: S) -> Estimate<'a, S> {
        Estimate { is_best_case: true, ..Estimate::new(sizes) }
    }

    /// Work that a command does only in the worst case.
    fn at_worst(&self, work: u64) -> u64 {
        if self.is_best_case { 0 } else { work }
    }

    /// Notes that a command may remove the whole value of a key.
    fn may_remove(&mut self, key: &'a [u8]) {
        if self.is_best_case {
            self.written.insert(key, Size::default());
        }
    }

    /// The cost of the next command.
    pub fn next(&mut self, command: &Command<'a>) -> Cost {
        // A read between two FLUSHALLs leaves the second one nothing to do.
        let clear = if command.is_write() { self.clear.take() } else { None };
        let cost = self.cost_of(command, clear);
        let is_unknown = self.has_swapped && command.cost_flags().amplifies;
        if is_unknown { Cost { growth: u64::MAX, ..cost } } else { cost }
    }

    /// The cost of the next encoded commands.
    pub fn all(&mut self, commands: &'a [u8]) -> Cost {
        let commands = Command::decode_all(commands).map_while(Result::ok);
        commands.fold(Cost::BY_LENGTH, |sum, command| sum + self.next(&command))
    }

    fn size(&self, key: &[u8]) -> Size {
        self.written.get(key).copied().unwrap_or_else(|| self.sizes.size(key))
    }

    /// Notes that a key gets a new value. Returns the growth.
    fn replace(&mut self, key: &'a [u8], size: Size) -> u64 {
        self.written.insert(key, size);
        size.weight.saturating_add(record_bytes(key))
    }

    /// Notes that a key gets a new value or keeps its own. Returns the growth.
    fn may_replace(&mut self, key: &'a [u8], size: Size) -> u64 {
        self.written.insert(key, self.size(key).max(size));
        size.weight.saturating_add(record_bytes(key))
    }

    /// `clear` is the write before this command, if that was a FLUSHALL or a FLUSHDB.
    fn cost_of(&mut self, command: &Command<'a>, clear: Option<Command<'a>>) -> Cost {
        use Command::*;
        match command {
            Get { .. } | GetMany { .. } | Length { .. } | Exists { .. } => Cost::BY_LENGTH,
            TypeOf { .. } | Lifetime { .. } | Count | States { .. } | RandomKey => Cost::BY_LENGTH,
            Inspect { key, aspect } => Cost::of_work(aspect.bytes_read(|| self.size(key).len)),
            // LCS refuses longer values before it compares them.
            Lcs { keys: [a, b], .. } => {
                let pairs = self.size(a).len.saturating_mul(self.size(b).len);
                Cost::of_work(pairs.saturating_mul(COMPARISON_WORK).min(SEARCH_WORK_MAX))
            }
            Query { key, query, .. } => Cost::of_work(self.work_of_query(key, query)),
            Range(range) if range.has_one_slot() => Cost::BY_LENGTH,
            Keys { .. } | Range(_) => self.scan_keys(u64::MAX),
            Scan { count, .. } => self.scan_keys(*count),
            InDatabase { read, .. } => self.cost_of(read, clear),
            Set { key, value, when, .. } => {
                let work = when.digest().map_or(0, |_| self.size(key).len);
                Cost { work, ..self.set(&[(key, value)], *when) }
            }
            SetMany { pairs, only_new: false } => self.set(pairs, When::Always),
            SetMany { pairs, only_new: true } => self.set(pairs, When::Absent),
            SetManyIf { pairs, when, .. } => self.set(pairs, *when),
            CountWithin { key, .. } => {
                Cost::of_growth(self.may_replace(key, Size::of_string(FLOAT_LEN_END as u64)))
            }
            Edit { key, edit } => self.edit(key, edit),
            EditCollection { key, edit } => self.edit_collection(key, edit),
            Restore { key, kind, value, .. } => self.restore(key, *kind, value),
            Across(across) => self.across(across),
            Computed(computed) => self.compute(computed),
            Move { from, to, copy, .. } => self.move_value(from, to, *copy),
            CombineBits { to, from, .. } => {
                let lens = from.iter().map(|key| self.size(key).len);
                let (work, len) = lens.fold((0, 0), |(sum, max), len| (sum + len, len.max(max)));
                Cost { work, ..Cost::of_growth(self.replace(to, Size::of_string(len))) }
            }
            // These free memory, so they are never refused. An expiry adds 8 bytes once for a key,
            // and a tombstone goes with the next checkpoint.
            Expire { .. } | Take { .. } | Sweep { .. } => Cost::BY_LENGTH,
            Delete { keys } => {
                keys.iter().for_each(|key| self.may_remove(key));
                Cost::BY_LENGTH
            }
            DeleteIf { key, when } => {
                Cost::of_work(when.digest().map_or(0, |_| self.size(key).len))
            }
            Clear | ClearDatabase { .. } => {
                self.clear = Some(command.clone());
                Cost::of_work(if clear == self.clear { 0 } else { CLEAR_WORK })
            }
            // The store bounds its work. Here it only gets a portion of its own, and a transaction
            // may hold some of them.
            Swap { .. } => {
                self.has_swapped = true;
                Cost::of_work(COMMAND_WORK_MAX / 8)
            }
            Transaction { commands, .. }
            | Foreign { commands, .. }
            | Scripted(self::Scripted::Effects { commands, .. }) => self.all(commands),
            Scripted(self::Scripted::Load { text, .. }) => Cost::of_growth(text.len() as u64),
            // A move of slots reserves the memory for its records before it begins.
            Scripted(_) | Merge { .. } | Members { .. } | User { .. } | Group(_) => Cost::BY_LENGTH,
        }
    }

    /// The cost of comparing up to `count_max` keys with a pattern.
    fn scan_keys(&self, count_max: u64) -> Cost {
        Cost::of_work((self.sizes.keys().min(count_max) * SCAN_WORK).min(COMMAND_WORK_MAX))
    }

    fn set(&mut self, pairs: &[(&'a [u8], &'a [u8])], when: When<'_>) -> Cost {
        let mut growth = 0;
        for (key, value) in pairs {
            let size = Size::of_string(value.len() as u64);
            growth += match when {
                When::Always => self.replace(key, size),
                _ => self.may_replace(key, size),
            };
        }
        Cost::of_growth(growth)
    }

    fn edit(&mut self, key: &'a [u8], edit: &Edit<'_>) -> Cost {
        let before = self.size(key);
        let (len, len_max) = match edit {
            Edit::Append { value, len_max } => (before.len + value.len() as u64, *len_max),
            Edit::Overwrite { offset, value, len_max } => {
                (u64::from(*offset) + value.len() as u64, *len_max)
            }
            Edit::SetBit { .. } | Edit::BitField { .. } => (edit.len_min(), u32::MAX),
            Edit::Increment { .. } => (INTEGER_LEN_MAX as u64, u32::MAX),
            Edit::IncrementFloat { .. } => (FLOAT_LEN_END as u64, u32::MAX),
        };
        // Beyond the limit the store refuses the edit, and the value stays.
        if len > u64::from(len_max) {
            return Cost::BY_LENGTH;
        }
        self.written.insert(key, before.max(Size::of_string(len)));
        Cost::of_growth(len.saturating_sub(before.len) + record_bytes(key))
    }

    /// RENAME, MOVE and COPY.
    fn move_value(&mut self, from: &[u8], to: &'a [u8], is_copy: bool) -> Cost {
        let size = self.size(from);
        let growth = self.may_replace(to, size);
        if !is_copy {
            return Cost::of_growth(record_bytes(to));
        }
        // A copy shares its pages, but it pays for the later removal of its elements.
        let work = size.count.saturating_mul(ELEMENT_WORK).min(COMMAND_WORK_MAX);
        Cost { work: self.at_worst(work), scratch: 0, growth }
    }
}

/// The memory of a record without its value, with an expiry.
fn record_bytes(key: &[u8]) -> u64 {
    key.len() as u64 + RECORD_OVERHEAD_BYTES + 8
}
