//! The changes of one command, before any of them is made.
//!
//! All matches are those of the document as it was. A value that a path matches twice is changed
//! once, and a change inside a value that is replaced or removed is dropped.

use std::collections::BTreeSet;

use super::change::{Change, ChangeTable, Located};
use super::flat::{LONG_HEADER_LEN, SHORT_HEADER_LEN};
use super::limits::{
    BUILD_STEPS, CHANGE_STEPS, ChangeCost, DENSE_LEN, DEPTH_MAX, DOCUMENT_LEN_MAX,
    FIXED_CHANGE_BYTES, Limit, NAME_LEN_MAX, REBUILD_COPIES,
};
use super::path::{Match, Search};

/// A search, and the changes for its matches so far.
pub struct Plan<'d, 'v> {
    /// The search.
    pub search: Search<'d>,
    cost: ChangeCost,
    changes: Vec<Located>,
    table: ChangeTable<'v>,
}

/// Changes that fit the limits, in the order of their values in the document.
#[derive(Debug, Default)]
pub struct Changes<'v> {
    list: Vec<Located>,
    table: ChangeTable<'v>,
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

    pub(super) fn as_slice(&self) -> &[Located] {
        &self.list
    }

    pub(super) fn table(&self) -> &ChangeTable<'v> {
        &self.table
    }
}

impl<'d, 'v> Plan<'d, 'v> {
    /// A plan without changes.
    pub fn new(search: Search<'d>) -> Plan<'d, 'v> {
        Plan::with_cost(search, ChangeCost::Packed)
    }

    /// A plan without changes that counts their memory this way.
    pub fn with_cost(search: Search<'d>, cost: ChangeCost) -> Plan<'d, 'v> {
        Plan { search, cost, changes: Vec::new(), table: ChangeTable::default() }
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
        let bytes = match self.cost {
            ChangeCost::Fixed => FIXED_CHANGE_BYTES,
            ChangeCost::Packed => self.table.bytes_for(&change),
        };
        self.search.reserve(bytes + size_of_val(&location[..]))?;
        let dropped_len = if change.drops_value() { found.value.encoded_len() } else { 0 };
        self.changes.push(self.table.push(&location, change, dropped_len));
        Ok(())
    }

    /// Takes the changes, unless a document of `document_len` bytes would pass a limit with them.
    pub fn finish(&mut self, document_len: usize) -> Result<Changes<'v>, Limit> {
        let table = std::mem::take(&mut self.table);
        let list = without_conflicts(std::mem::take(&mut self.changes), &table);
        let (mut len, mut added_len) = (document_len, 0);
        for &located in &list {
            // A value that grows may widen its own header and those of its containers.
            let widened = (LONG_HEADER_LEN - SHORT_HEADER_LEN) * (usize::from(located.depth) + 1);
            let added = table.change(located).added_len();
            let dropped = located.dropped_len as usize;
            len = len + added + if added > dropped { widened } else { 0 } - dropped;
            added_len += added;
        }
        if len > DOCUMENT_LEN_MAX {
            return Err(Limit::Document);
        }
        self.search.budget.spend_bytes(added_len)?;
        // The command's own length accounts for building its value once.
        let built = list.iter().map(|it| table.change(*it).built_len() as u64);
        let repeated = built.clone().sum::<u64>() - built.max().unwrap_or(0);
        self.search.budget.spend(repeated * BUILD_STEPS)?;
        // Each level takes a header, so a short value needs no look.
        let is_too_deep = |located: &Located| {
            let depth = usize::from(located.depth);
            let change = table.change(*located);
            depth + 1 + change.added_len() / SHORT_HEADER_LEN > DEPTH_MAX
                && depth + change.depth() > DEPTH_MAX
        };
        if list.iter().any(is_too_deep) {
            return Err(Limit::Depth);
        }
        // The fixed cost of a change includes its share of a container that is built anew.
        if self.cost == ChangeCost::Packed {
            self.search.reserve(REBUILD_COPIES * document_len.min(list.len() * DENSE_LEN))?;
        }
        Ok(Changes { list, table, growth: len.saturating_sub(document_len), len_after: len })
    }
}

/// Sorts changes by location, and drops those that an earlier one repeats or makes void.
fn without_conflicts(mut list: Vec<Located>, table: &ChangeTable<'_>) -> Vec<Located> {
    if list.len() < 2 {
        return list;
    }
    // New members keep their order. A stable sort would need a second list for that.
    list.sort_unstable_by(|one, other| {
        let rank = |it: Located| (!table.change(it).drops_value(), it.sequence());
        let by_location = table.location(*one).cmp(table.location(*other));
        by_location.then_with(|| rank(*one).cmp(&rank(*other)))
    });
    let mut added_names = BTreeSet::new();
    added_names.extend(table.added_name(list[0]));
    list.dedup_by(|next, kept| {
        let (location, kept_location) = (table.location(*next), table.location(*kept));
        if table.change(*kept).drops_value() && location.starts_with(kept_location) {
            return true;
        }
        let is_same_value = location == kept_location;
        if !is_same_value {
            added_names.clear();
        }
        table.added_name(*next).map_or(is_same_value, |name| !added_names.insert(name))
    });
    list
}
