//! The changes of one command, before any of them is made.
//!
//! All matches are those of the document as it was. A value that a path matches twice is changed
//! once, and a change inside a value that is replaced or removed is dropped.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use super::flat::{Flat, LONG_HEADER_LEN, SHORT_HEADER_LEN, Scalar};
use super::limits::{
    BUILD_STEPS, CHANGE_BYTES, CHANGE_STEPS, DEPTH_MAX, DOCUMENT_LEN_MAX, Limit, NAME_LEN_MAX,
};
use super::node::FLAT_LEN_MAX;
use super::path::{Match, Search};

/// A change of one value.
#[derive(Clone, Debug)]
pub enum Change<'v> {
    /// Replaces it.
    Replace(Encoded<'v>),
    /// Takes it out of its container. The root cannot be removed.
    Remove,
    /// Adds a member with a new name at the end of an object.
    Add(Cow<'v, [u8]>, Encoded<'v>),
    /// Inserts the elements of an array before this position of an array.
    Insert(usize, Flat<'v>),
    /// Removes the elements of an array that lie outside these positions.
    Keep(Range<usize>),
    /// Appends the bytes of a string to a string.
    Append(Flat<'v>),
}

/// The encoding of a value that a command has brought or computed.
#[derive(Clone, Debug)]
pub struct Encoded<'v>(pub(super) Cow<'v, [u8]>);

impl Encoded<'_> {
    pub(super) fn as_flat(&self) -> Flat<'_> {
        Flat::trusted(&self.0)
    }
}

impl<'v> From<Flat<'v>> for Encoded<'v> {
    fn from(value: Flat<'v>) -> Encoded<'v> {
        Encoded(value.bytes().into())
    }
}

impl<'v> From<Scalar<'_>> for Encoded<'v> {
    fn from(value: Scalar<'_>) -> Encoded<'v> {
        Encoded(value.to_flat().into())
    }
}

impl Change<'_> {
    /// True if nothing of the old value is left.
    fn drops_value(&self) -> bool {
        matches!(self, Change::Replace(_) | Change::Remove)
    }

    /// The most bytes that it adds to the encoding, headers aside.
    fn added_len(&self) -> usize {
        match self {
            Change::Replace(value) => value.0.len(),
            Change::Add(name, value) => 3 + name.len() + value.0.len(),
            Change::Insert(_, values) | Change::Append(values) => values.body().len(),
            Change::Remove | Change::Keep(_) => 0,
        }
    }

    /// The bytes of the large container that it brings, from which trees are built.
    fn built_len(&self) -> usize {
        let value = match self {
            Change::Replace(value) | Change::Add(_, value) => value.as_flat(),
            Change::Insert(_, elements) => *elements,
            Change::Remove | Change::Keep(_) | Change::Append(_) => return 0,
        };
        let len = value.bytes().len();
        if value.json_type().is_container() && len > FLAT_LEN_MAX { len } else { 0 }
    }

    /// The containers that it nests in one another, counted from the place of its value.
    fn depth(&self) -> usize {
        match self {
            Change::Replace(value) => value.as_flat().depth(),
            Change::Add(_, value) => 1 + value.as_flat().depth(),
            Change::Insert(_, values) => values.depth(),
            Change::Remove | Change::Keep(_) | Change::Append(_) => 0,
        }
    }
}

/// A change with the positions that lead to its value.
#[derive(Debug)]
pub struct Located<'v> {
    pub location: Vec<u32>,
    pub change: Change<'v>,
    /// The length of the value that it drops.
    dropped_len: usize,
}

/// A search, and the changes for its matches so far.
pub struct Plan<'d, 'v> {
    /// The search.
    pub search: Search<'d>,
    changes: Vec<Located<'v>>,
}

/// Changes that fit the limits, in the order of their values in the document.
#[derive(Debug, Default)]
pub struct Changes<'v> {
    list: Vec<Located<'v>>,
    growth: usize,
    len_after: usize,
}

impl<'v> Changes<'v> {
    /// Their number.
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The most bytes by which they lengthen the encoding.
    pub fn growth(&self) -> usize {
        self.growth
    }

    /// About the length of the encoding after them. An array that they trim counts whole.
    pub fn len_after(&self) -> usize {
        self.len_after
    }

    pub(super) fn as_slice(&self) -> &[Located<'v>] {
        &self.list
    }
}

impl<'d, 'v> Plan<'d, 'v> {
    /// A plan without changes.
    pub fn new(search: Search<'d>) -> Plan<'d, 'v> {
        Plan { search, changes: Vec::new() }
    }

    /// Notes a change of a match, which must have the type that the change needs.
    pub fn change(&mut self, found: Match<'d>, change: Change<'v>) -> Result<(), Limit> {
        let location = self.search.location(found);
        let more_steps = match &change {
            Change::Add(name, _) if name.len() > NAME_LEN_MAX => return Err(Limit::Name),
            // A trim visits each element that it removes. One trim of any array fits the budget.
            Change::Keep(kept) => (found.value.count() - kept.len()) / 2,
            // Each element is put into a page.
            Change::Insert(_, elements) => 16 * elements.count(),
            _ => 0,
        };
        self.search.budget.spend(CHANGE_STEPS + (location.len() + more_steps) as u64)?;
        self.search.reserve(CHANGE_BYTES + size_of_val(&location[..]))?;
        let dropped_len = if change.drops_value() { found.value.encoded_len() } else { 0 };
        self.changes.push(Located { location, change, dropped_len });
        Ok(())
    }

    /// Takes the changes, unless a document of `document_len` bytes would pass a limit with them.
    pub fn finish(&mut self, document_len: usize) -> Result<Changes<'v>, Limit> {
        let list = without_conflicts(std::mem::take(&mut self.changes));
        let (mut len, mut added_len) = (document_len, 0);
        for Located { location, change, dropped_len } in &list {
            // A value that grows may widen its own header and those of its containers.
            let widened = (LONG_HEADER_LEN - SHORT_HEADER_LEN) * (location.len() + 1);
            let added = change.added_len();
            len = len + added + if added > *dropped_len { widened } else { 0 } - dropped_len;
            added_len += added;
        }
        if len > DOCUMENT_LEN_MAX {
            return Err(Limit::Document);
        }
        self.search.budget.spend_bytes(added_len)?;
        // The command's own length accounts for building its value once.
        let built = list.iter().map(|it| it.change.built_len() as u64);
        let repeated = built.clone().sum::<u64>() - built.max().unwrap_or(0);
        self.search.budget.spend(repeated * BUILD_STEPS)?;
        // Each level takes a header, so a short value needs no look.
        let is_too_deep = |Located { location, change, .. }: &Located<'_>| {
            location.len() + 1 + change.added_len() / SHORT_HEADER_LEN > DEPTH_MAX
                && location.len() + change.depth() > DEPTH_MAX
        };
        if list.iter().any(is_too_deep) {
            return Err(Limit::Depth);
        }
        Ok(Changes { list, growth: len.saturating_sub(document_len), len_after: len })
    }
}

/// Sorts changes by location, and drops those that an earlier one repeats or makes void.
fn without_conflicts(mut list: Vec<Located<'_>>) -> Vec<Located<'_>> {
    if list.len() < 2 {
        return list;
    }
    // The sort is stable: new members keep their order.
    list.sort_by(|one, other| {
        let keeps_value = |it: &Located<'_>| !it.change.drops_value();
        one.location.cmp(&other.location).then(keeps_value(one).cmp(&keeps_value(other)))
    });
    let mut added_names = BTreeSet::new();
    if let Change::Add(name, _) = &list[0].change {
        added_names.insert(name.clone());
    }
    list.dedup_by(|next, kept| {
        if kept.change.drops_value() && next.location.starts_with(&kept.location) {
            return true;
        }
        let is_same_value = next.location == kept.location;
        if !is_same_value {
            added_names.clear();
        }
        if let Change::Add(name, _) = &next.change {
            !added_names.insert(name.clone())
        } else {
            is_same_value
        }
    });
    list
}
