//! The cost of commands on lists, hashes, sets, sorted sets and streams.

use std::cmp::min_by_key;
use std::collections::BTreeSet;

use super::{COMMAND_WORK_MAX, Cost, ELEMENT_WORK, Estimate, SCAN_WORK, Size, Sizes, record_bytes};
use crate::store::collections::{DELIVERED_MAX, TRIM_LOOKUPS_MAX};
use crate::types::{
    Across, Claimant, CollectionEdit, Expiry, FLOAT_LEN_END, FieldAction, FieldEdit,
    INTEGER_LEN_MAX, Joined, Query, References, StreamChange, StreamQuery, Trim,
};
use crate::values::Kind;

/// The most bytes by which an element's packed form exceeds its contents: two lengths, and a score
/// or an expiry.
const PACKING_BYTES: u64 = 20;

/// The memory for each element while a new collection is gathered: its place in a list and in a
/// hash table.
const SCRATCH_BYTES: u64 = 48;

/// The longest small collection: 512 fields of a hash with names and values of 64 bytes.
pub const SMALL_LEN_MAX: u64 = 512 * 2 * 65;

/// The most that a stream's head, a group or a consumer takes beside its names.
const STREAM_ROW_BYTES: u64 = 256;

/// The work for each member of a sorted set that a union visits once more.
const REPEAT_WORK: u64 = ELEMENT_WORK / 16;

/// An upper bound of [`CollectionRef::weight`](crate::values::CollectionRef::weight) for elements
/// of this packed length.
fn weight(kind: Kind, len: u64) -> u64 {
    match kind {
        Kind::List | Kind::Stream => len,
        Kind::Hash | Kind::Set => len.saturating_add(len.div_ceil(2)),
        Kind::SortedSet => len.saturating_mul(3),
    }
}

/// The size of `count` elements that have `len` bytes of contents together.
fn elements(kind: Kind, count: u64, len: u64) -> Size {
    let len = len.saturating_add(count.saturating_mul(PACKING_BYTES));
    Size::default() + Size { len, count, weight: weight(kind, len) }
}

/// The size of the elements with these lengths.
fn listed(kind: Kind, lens: impl Iterator<Item = usize>) -> Size {
    let (count, len) = lens.fold((0, 0), |(count, sum), len| (count + 1, sum + len as u64));
    elements(kind, count, len)
}

/// The memory for one element of this length while a new collection is gathered and built.
pub fn element_bytes(kind: Kind, len: usize) -> u64 {
    let packing = if kind == Kind::SortedSet { 10 } else { 1 };
    weight(kind, len as u64 + packing) + SCRATCH_BYTES
}

/// The work to join these distinct sets, without that of storing the result.
fn join_work(how: Joined, sets: &[Size]) -> u64 {
    let smallest = sets.iter().min_by_key(|set| set.count);
    let walked = |set: &Size| match how {
        Joined::Union => *set,
        // Of each pair of sets the smaller one is walked.
        Joined::Intersection => *smallest.unwrap_or(set),
        Joined::Difference => min_by_key(sets[0], *set, |set| set.count),
    };
    work_to_visit(sets.iter().map(walked).fold(Size::default(), |sum, set| sum + set))
}

/// The work to hash or to copy these elements once.
fn work_to_visit(elements: Size) -> u64 {
    elements.count * (ELEMENT_WORK / 2) + elements.len
}

/// The number of elements that a change names, or 1 if it has no list of them.
pub fn named_elements(edit: &CollectionEdit<'_>) -> usize {
    use CollectionEdit::*;
    match edit {
        Add { members: names } | Remove { names, .. } => names.len(),
        SetFields { fields, .. } => fields.len(),
        SetScores { members, .. } => members.len(),
        Fields(edit) => edit.names.len(),
        _ => 1,
    }
}

/// The work that a change of a large collection has done on the elements that it has named, added
/// or removed. The length of the command accounts for the first element.
pub fn work_of_edit(edit: &CollectionEdit<'_>, count_before: usize, count_after: usize) -> u64 {
    use CollectionEdit::*;
    let searches_each = match edit {
        Stream(edit) => matches!(edit.change, StreamChange::DeleteConsumer(_)),
        edit => matches!(edit, RemoveEqual { .. }),
    };
    let each = match edit.kind() {
        _ if searches_each => ELEMENT_WORK / 2,
        // Their elements come and go side by side, so none needs a search of its own.
        Kind::List | Kind::Stream => 4 * SCAN_WORK,
        Kind::Hash | Kind::Set | Kind::SortedSet => ELEMENT_WORK,
    };
    named_elements(edit).max(count_before.abs_diff(count_after)).saturating_sub(1) as u64 * each
}

/// The size of pending entries of one consumer. Each has a row for its group and one for its owner.
fn pending(Claimant { group, consumer }: Claimant<'_>, count: u64) -> Size {
    let row = 2 * (group.len() + consumer.len()) as u64 + 64;
    elements(Kind::Stream, 2 * count + 1, count * row + row + STREAM_ROW_BYTES)
}

impl<'a, S: Sizes> Estimate<'a, S> {
    pub(super) fn work_of_query(&self, key: &[u8], query: &Query<'_>) -> u64 {
        match query {
            Query::Scan { count, .. } => self.scan_work(key, *count),
            Query::Places { len_max: 0, .. } => self.at_worst(self.scan_work(key, u64::MAX)),
            Query::Places { len_max, .. } => self.at_worst(self.scan_work(key, *len_max)),
            // The filter may skip every pending entry.
            Query::Stream(query)
                if matches!(**query, StreamQuery::Pending { idle_min: 1.., .. }) =>
            {
                self.at_worst(self.scan_work(key, u64::MAX))
            }
            _ => 0,
        }
    }

    /// The work to compare up to `count_max` elements of a collection.
    fn scan_work(&self, key: &[u8], count_max: u64) -> u64 {
        (self.size(key).count.min(count_max) * SCAN_WORK).min(COMMAND_WORK_MAX)
    }

    pub(super) fn edit_collection(&mut self, key: &'a [u8], edit: &CollectionEdit<'_>) -> Cost {
        use CollectionEdit::*;
        let kind = edit.kind();
        let one = |len: usize| elements(kind, 1, len as u64);
        let added = match edit {
            Push { elements: names, .. } | Add { members: names } => {
                listed(kind, names.iter().map(|name| name.len()))
            }
            SetElement { element, .. } | InsertBeside { element, .. } => one(element.len()),
            SetFields { fields, .. } => {
                listed(kind, fields.iter().map(|(name, value)| name.len() + value.len()))
            }
            Increment { field, .. } => one(field.len() + INTEGER_LEN_MAX),
            IncrementFloat { field, .. } => one(field.len() + FLOAT_LEN_END),
            SetScores { members, .. } => listed(kind, members.iter().map(|(_, name)| name.len())),
            Fields(edit) => added_to_fields(edit),
            Stream(edit) => return self.change_stream(key, &edit.change),
            RemoveEqual { .. } | Remove { .. } | RemoveSpan { .. } | Trim { .. } => Size::default(),
            Pop { .. } | PopRandom { .. } | PopScored { .. } => Size::default(),
        };
        let scans = matches!(edit, InsertBeside { .. } | RemoveEqual { .. });
        let work = if scans { self.at_worst(self.scan_work(key, u64::MAX)) } else { 0 };
        if !edit.grows() {
            self.may_remove(key);
        }
        Cost { work, scratch: 0, growth: self.add(key, kind, added) }
    }

    /// Notes that elements are added to a collection. Returns the growth.
    fn add(&mut self, key: &'a [u8], kind: Kind, added: Size) -> u64 {
        if added == Size::default() {
            return 0;
        }
        let before = self.size(key);
        // One more element may make a small collection a large one, which weighs more.
        let small_len = if before.len <= SMALL_LEN_MAX { before.len } else { 0 };
        let converted = weight(kind, small_len).saturating_sub(before.weight);
        // The same holds for the sorted set that has the expiries of a hash's fields.
        let expiries =
            if kind == Kind::Hash { before.weight.saturating_sub(before.len) } else { 0 };
        let is_first = !self.written.contains_key(key);
        let converted = converted + if is_first { 2 * expiries.min(SMALL_LEN_MAX) } else { 0 };
        let added = Size { weight: added.weight + converted, ..added };
        self.written.insert(key, before + added);
        added.weight + record_bytes(key)
    }

    fn change_stream(&mut self, key: &'a [u8], change: &StreamChange<'_>) -> Cost {
        use StreamChange::*;
        let row = |len: usize| elements(Kind::Stream, 1, len as u64 + STREAM_ROW_BYTES);
        let (work, added) = match change {
            Add { words, trim, once, .. } => {
                // A new list of field names gets a row too, and so does each name of IDMP, twice.
                let names =
                    once.map_or(0, |it| it.producer.len() + it.message.map_or(0, <[_]>::len));
                let len: usize = words.iter().map(|word| word.len() + 8).sum();
                let work = trim.map_or(0, |trim| self.work_to_trim(key, trim));
                (work, row(len) + row(3 * names) + row(0))
            }
            Trim(trim) => (self.work_to_trim(key, *trim), Size::default()),
            Deliver { to, count, .. } => return self.deliver(key, *to, *count),
            ClaimFrom { claim, count, .. } => {
                return self.deliver(key, claim.by, count.saturating_mul(10));
            }
            Claim { claim, ids, .. } => (0, pending(claim.by, ids.len() as u64)),
            Release { group, ids, .. } => {
                (0, pending(Claimant { group, consumer: &[] }, ids.len() as u64))
            }
            CreateGroup { group, .. } => {
                self.new_consumer_groups += 1;
                (0, row(group.len()) + row(0))
            }
            CreateConsumer(consumer) => (0, pending(*consumer, 0)),
            SetHead { .. } | Configure { .. } | MoveGroup { .. } => (0, row(0)),
            // Only the feed of changes holds steps, and no session proposes one.
            Step(_) => (0, row(0)),
            DeleteEach { ids, references, .. } => {
                let work = self.work_to_ask_groups(key, *references);
                (work.saturating_mul(ids.len() as u64), Size::default())
            }
            Delete { .. } | Acknowledge { .. } => (0, Size::default()),
            DestroyGroup { .. } | DeleteConsumer(_) => (0, Size::default()),
        };
        Cost { work, scratch: 0, growth: self.add(key, Kind::Stream, added) }
    }

    /// XREADGROUP and XAUTOCLAIM, for up to `count` entries of one stream.
    fn deliver(&mut self, key: &'a [u8], to: Claimant<'_>, count: u64) -> Cost {
        let count = count.min(self.size(key).count).min(DELIVERED_MAX);
        let work = self.if_repeated(key, count * ELEMENT_WORK);
        Cost { work, scratch: 0, growth: self.add(key, Kind::Stream, pending(to, count)) }
    }

    /// The work to ask each consumer group of a stream about one entry, as ACKED and DELREF do.
    fn work_to_ask_groups(&self, key: &[u8], references: References) -> u64 {
        if references == References::Keep {
            return 0;
        }
        (self.sizes.consumer_groups(key) + self.new_consumer_groups) * (ELEMENT_WORK / 2)
    }

    fn work_to_trim(&mut self, key: &'a [u8], trim: Trim) -> u64 {
        let asked = self.work_to_ask_groups(key, trim.references);
        if trim.references != References::Acknowledged {
            return asked;
        }
        let size = self.size(key);
        let work =
            self.if_repeated(key, size.count.min(TRIM_LOOKUPS_MAX as u64) * (ELEMENT_WORK / 2));
        self.written.insert(key, size);
        work + asked
    }

    /// The work of a command that the store bounds, and that mostly finds little to do. Only the
    /// size of the stream is known here, and by that every poll of a long stream would wait for a
    /// permit. So the first such command on a key is free, and further ones pay.
    fn if_repeated(&self, key: &[u8], work: u64) -> u64 {
        if self.written.contains_key(key) { self.at_worst(work) } else { 0 }
    }

    pub(super) fn restore(&mut self, key: &'a [u8], kind: Kind, value: &[u8]) -> Cost {
        let len = value.len() as u64;
        // The form of a hash may be nearly all the sorted set of its expiries.
        let heaviest = if kind == Kind::Hash { Kind::SortedSet } else { kind };
        let size = Size { len, count: len / 2, weight: weight(heaviest, len) };
        Cost::of_growth(self.may_replace(key, size))
    }

    pub(super) fn across(&mut self, across: &Across<'a>) -> Cost {
        use Across::*;
        let work = self.work_to_join(across);
        let (to, kind, result) = match across {
            PopFirst { .. } | CountCommon { .. } => return Cost::of_work(work),
            JoinSets { to: None, .. } | JoinSorted { to: None, .. } => return Cost::of_work(work),
            // The bytes of the element only change their key.
            MoveElement { to: (to, _), .. } => {
                return Cost::of_growth(self.add(to, Kind::List, elements(Kind::List, 1, 0)));
            }
            MoveMember { to, member, .. } => {
                let added = elements(Kind::Set, 1, member.len() as u64);
                return Cost::of_growth(self.add(to, Kind::Set, added));
            }
            Streams(read) => {
                let Some(reader) = read.reader else { return Cost::BY_LENGTH };
                let each = read.sources.iter().map(|it| self.deliver(it.key, reader, read.count));
                return each.fold(Cost::BY_LENGTH, |sum, cost| sum + cost);
            }
            JoinSets { how, keys, to: Some(to) } => (to, Kind::Set, self.joined(*how, keys)),
            JoinSorted { how, keys, to: Some(to), .. } => {
                (to, Kind::SortedSet, self.joined(*how, keys))
            }
            StoreSpan { from, to, span, limit, .. } => {
                let all = self.size(from);
                let within = match self.written.contains_key(from) {
                    true => all.count,
                    false => self.sizes.count_within(from, span),
                };
                let count = limit.of(0..within as usize, false).len() as u64;
                // Any part may hold nearly all bytes, but on average it holds its share of them.
                let len = all.len / all.count.max(1) * count;
                let work = work_to_visit(Size { len, count, weight: 0 }).min(COMMAND_WORK_MAX);
                let len = if self.is_best_case { len } else { all.len };
                return Cost {
                    work,
                    ..self.store(to, Kind::SortedSet, Size { len, count, ..all })
                };
            }
        };
        let stored = self.store(to, kind, result);
        // A single pass over its keys is allowed to any command, however large they are.
        let work = work.saturating_add(stored.work).min(work.max(COMMAND_WORK_MAX));
        Cost { work, ..stored }
    }

    /// The cost of building a collection from at most these elements, and of storing it.
    pub(super) fn store(&mut self, key: &'a [u8], kind: Kind, from: Size) -> Cost {
        let result = if self.is_best_case { from } else { elements(kind, from.count, from.len) };
        let growth = self.replace(key, result);
        Cost { work: work_to_visit(from), scratch: from.count * SCRATCH_BYTES, growth }
    }

    /// The sizes of these keys, each once, in the order in which they are first named.
    fn distinct(&self, keys: &[&[u8]]) -> Vec<Size> {
        let mut seen = BTreeSet::new();
        keys.iter().filter(|key| seen.insert(**key)).map(|key| self.size(key)).collect()
    }

    /// The size of the result of a join.
    fn joined(&self, how: Joined, keys: &[&[u8]]) -> Size {
        let mut sets = self.distinct(keys).into_iter();
        match how {
            Joined::Union if self.is_best_case => sets.fold(Size::default(), Size::max),
            _ if self.is_best_case => Size::default(),
            Joined::Union => sets.fold(Size::default(), |sum, set| sum + set),
            Joined::Intersection => sets.min_by_key(|set| set.count).unwrap_or_default(),
            Joined::Difference => sets.next().unwrap_or_default(),
        }
    }

    /// The work of a command on several sets, without that of storing a result.
    pub(in crate::store) fn work_to_join(&self, across: &Across<'_>) -> u64 {
        use Across::*;
        let (how, keys) = match across {
            JoinSets { how, keys, .. } | JoinSorted { how, keys, .. } => (*how, keys),
            CountCommon { limit: 1.., .. } if self.is_best_case => return 0,
            CountCommon { keys, .. } => (Joined::Intersection, keys),
            PopFirst { .. } | MoveElement { .. } | MoveMember { .. } => return 0,
            StoreSpan { .. } | Streams(_) => return 0,
        };
        let sets = self.distinct(keys);
        let once = join_work(how, &sets).min(COMMAND_WORK_MAX);
        // The scores of a repeated key are added each time. Only so can one command take too long.
        let repeats = match (across, how) {
            (JoinSorted { .. }, Joined::Union) if sets.len() < keys.len() => {
                let named: u64 = keys.iter().map(|key| self.size(key).count).sum();
                let distinct: u64 = sets.iter().map(|set| set.count).sum();
                named.saturating_sub(distinct).saturating_mul(REPEAT_WORK)
            }
            (JoinSorted { .. }, Joined::Intersection) => {
                let least = sets.iter().map(|set| set.count).min().unwrap_or(0);
                least.saturating_mul((keys.len() - sets.len()) as u64 * SCAN_WORK)
            }
            _ => 0,
        };
        once.max(repeats)
    }
}

/// The size of what HSETEX, HGETEX or HEXPIRE adds.
fn added_to_fields(edit: &FieldEdit<'_>) -> Size {
    let names = || edit.names.iter().map(|name| name.len());
    let values = match &edit.action {
        FieldAction::Set { values, .. } => {
            listed(Kind::Hash, names().zip(values).map(|(name, value)| name + value.len()))
        }
        FieldAction::Expire(_) | FieldAction::Get | FieldAction::Sweep => Size::default(),
    };
    let expiries = match edit.expiry {
        Expiry::At(_) | Expiry::After(_) => listed(Kind::SortedSet, names()).weight,
        Expiry::Never | Expiry::Keep => 0,
    };
    Size { weight: values.weight + expiries, ..values }
}
