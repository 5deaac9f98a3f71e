//! Changes of values, and their packed form.
//!
//! A path may match each element of a long array, and an element may take one byte. So a noted
//! change owns no memory: it refers to a [`ChangeTable`], which holds a repeated change only once.

use std::borrow::Cow;
use std::ops::Range;
use std::ptr;

use super::flat::{Flat, Scalar};
use super::limits::{CHANGE_BYTES, LISTED_CHANGE_BYTES};
use super::node::FLAT_LEN_MAX;

/// The longest replacement that a table copies: any number.
const SHORT_LEN_MAX: usize = 9;

// Their lists grow by doubling.
const _: () = assert!(2 * size_of::<Located>() <= CHANGE_BYTES);
const _: () = assert!(2 * size_of::<Change<'_>>() <= LISTED_CHANGE_BYTES);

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
    pub(super) fn drops_value(&self) -> bool {
        matches!(self, Change::Replace(_) | Change::Remove)
    }

    /// True if it certainly equals `other`. Values are compared by address, because a long one may
    /// go to each of many matches.
    fn repeats(&self, other: &Change<'_>) -> bool {
        let is_same = |one: Flat<'_>, other: Flat<'_>| ptr::eq(one.bytes(), other.bytes());
        match (self, other) {
            (Change::Remove, Change::Remove) => true,
            (Change::Replace(one), Change::Replace(other)) => {
                is_same(one.as_flat(), other.as_flat())
            }
            (Change::Insert(at, one), Change::Insert(other_at, other)) => {
                at == other_at && is_same(*one, *other)
            }
            (Change::Keep(one), Change::Keep(other)) => one == other,
            (Change::Append(one), Change::Append(other)) => is_same(*one, *other),
            _ => false,
        }
    }

    /// The most bytes that it adds to the encoding, headers aside.
    pub(super) fn added_len(&self) -> usize {
        match self {
            Change::Replace(value) => value.0.len(),
            Change::Add(name, value) => 3 + name.len() + value.0.len(),
            Change::Insert(_, values) | Change::Append(values) => values.body().len(),
            Change::Remove | Change::Keep(_) => 0,
        }
    }

    /// The bytes of the large container that it brings, from which trees are built.
    pub(super) fn built_len(&self) -> usize {
        let value = match self {
            Change::Replace(value) | Change::Add(_, value) => value.as_flat(),
            Change::Insert(_, elements) => *elements,
            Change::Remove | Change::Keep(_) | Change::Append(_) => return 0,
        };
        let len = value.bytes().len();
        if value.json_type().is_container() && len > FLAT_LEN_MAX { len } else { 0 }
    }

    /// The containers that it nests in one another, counted from the place of its value.
    pub(super) fn depth(&self) -> usize {
        match self {
            Change::Replace(value) => value.as_flat().depth(),
            Change::Add(_, value) => 1 + value.as_flat().depth(),
            Change::Insert(_, values) => values.depth(),
            Change::Remove | Change::Keep(_) | Change::Append(_) => 0,
        }
    }
}

/// A change and its location in a [`ChangeTable`]. The budget of steps keeps the indexes in range.
#[derive(Clone, Copy, Debug)]
pub struct Located {
    /// The index of its first position.
    first_position: u32,
    /// The index of its short value if it has one, or else that of its listed change.
    index: u32,
    /// The length of the value that it drops.
    pub dropped_len: u32,
    /// The number of containers around its value.
    pub depth: u8,
    /// The length of its short value, or 0.
    short_len: u8,
}

impl Located {
    /// Orders the changes of one location as they were noted. Those of the root have no positions,
    /// but only its new members need an order, and each of them is listed.
    pub fn sequence(self) -> (u32, u32) {
        (self.first_position, self.index)
    }

    /// True if it changes a value inside exactly this many containers.
    pub fn is_at(self, depth: usize) -> bool {
        usize::from(self.depth) == depth
    }
}

/// The locations and the contents of the changes of one plan.
#[derive(Debug, Default)]
pub struct ChangeTable<'v> {
    /// For each change, the positions that lead from the root to its value.
    positions: Vec<u32>,
    /// The encodings of short replacements. Commands compute these, so they seldom repeat.
    short_values: Vec<u8>,
    /// All other changes.
    listed: Vec<Change<'v>>,
}

impl<'v> ChangeTable<'v> {
    /// The working memory that [`ChangeTable::push`] takes for a change, beside its positions.
    pub fn bytes_for(&self, change: &Change<'v>) -> usize {
        match short_value(change) {
            Some(value) => CHANGE_BYTES + 2 * value.len(),
            None if self.ends_with(change) => CHANGE_BYTES,
            None => CHANGE_BYTES + LISTED_CHANGE_BYTES,
        }
    }

    fn ends_with(&self, change: &Change<'v>) -> bool {
        self.listed.last().is_some_and(|last| change.repeats(last))
    }

    /// Adds a change of the value at `location`.
    pub fn push(&mut self, location: &[u32], change: Change<'v>, dropped_len: usize) -> Located {
        let first_position = self.positions.len() as u32;
        self.positions.extend_from_slice(location);
        let (index, short_len) = if let Some(value) = short_value(&change) {
            self.short_values.extend_from_slice(value);
            (self.short_values.len() - value.len(), value.len())
        } else {
            if !self.ends_with(&change) {
                self.listed.push(change);
            }
            (self.listed.len() - 1, 0)
        };
        Located {
            first_position,
            index: index as u32,
            dropped_len: dropped_len as u32,
            depth: u8::try_from(location.len()).expect("no document is that deep"),
            short_len: short_len as u8,
        }
    }

    /// The positions that lead to the value of a change.
    pub fn location(&self, located: Located) -> &[u32] {
        &self.positions[located.first_position as usize..][..located.depth.into()]
    }

    /// The name of the member that a change adds, if it does.
    pub fn added_name(&self, located: Located) -> Option<&[u8]> {
        match self.change(located) {
            Cow::Borrowed(Change::Add(name, _)) => Some(name),
            _ => None,
        }
    }

    /// The change itself.
    pub fn change(&self, located: Located) -> Cow<'_, Change<'_>> {
        let index = located.index as usize;
        if located.short_len == 0 {
            return Cow::Borrowed(&self.listed[index]);
        }
        let value = &self.short_values[index..][..located.short_len.into()];
        Cow::Owned(Change::Replace(Flat::trusted(value).into()))
    }
}

/// The encoding of the new value, if the change is a short replacement. No encoding is empty.
fn short_value<'c>(change: &'c Change<'_>) -> Option<&'c [u8]> {
    let Change::Replace(Encoded(value)) = change else { return None };
    (value.len() <= SHORT_LEN_MAX).then_some(&value[..])
}
