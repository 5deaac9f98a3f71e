//! HDEL, SREM and ZREM.

use nodesync_base::values::page_order;

use super::edit::*;
use super::elements::{no_stream, popped};
use crate::prelude::*;

/// Removes fields or members → `Integer`, how many there were.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remove<'a> {
    pub kind: Kind,
    pub names: Vec<&'a [u8]>,
}

encoding!(Remove<'a> = 10 { kind as no_stream, names });
bindings!(Remove<'_> {});

/// The names of a pop are propagated if they take up to this much memory, …
const PROPAGATED_BYTES_MAX: usize = 16 << 20;

/// … or up to the rest of the collection divided by this.
const PROPAGATED_PARTS: usize = 16;

/// The memory of a name during that, beside its bytes.
const NAME_BYTES: usize = 40;

impl Remove<'_> {
    /// Propagates a pop from a set or a sorted set as the removal of the members that it took.
    pub fn propagate_pop(changed: CollectionRef<'_>, outcome: &Outcome, out: &mut Vec<u8>) {
        let count = if let Outcome::Elements(elements) = outcome { elements.count } else { 1 };
        let bytes = outcome.copied_bytes() + count * NAME_BYTES;
        // Without edits the change is the whole new value, which is shared and not copied.
        if bytes > PROPAGATED_BYTES_MAX.max(changed.len() / PROPAGATED_PARTS) {
            return;
        }
        let popped = popped(outcome);
        let names = popped.iter().map(|name| &**name).collect();
        Remove { kind: changed.kind(), names }.propagate(changed, outcome, out);
    }

    /// The name of the command, and its event.
    fn names(&self) -> (&'static str, &'static str) {
        match self.kind {
            Kind::Hash => ("HDEL", "hdel"),
            Kind::SortedSet => ("ZREM", "zrem"),
            Kind::Set | Kind::List | Kind::Stream | Kind::TimeSeries => ("SREM", "srem"),
        }
    }
}

impl<'a> CollectionEdit<'a> for Remove<'a> {
    fn properties(&self) -> EditProperties {
        let is_bulk = self.names.len() > BULK_MIN;
        EditProperties { kind: self.kind, level: Level::COLLECTIONS, flags: CHEAP, is_bulk }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_remove(key)
    }

    fn apply(&self, collection: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let mut remove = |name: &[u8]| match self.kind {
            Kind::SortedSet => collection.remove_member(name).is_some(),
            _ => collection.remove(name),
        };
        let count = if self.names.len() > BULK_MIN {
            page_order(&self.names).into_iter().filter(|at| remove(self.names[*at])).count()
        } else {
            self.names.iter().filter(|name| remove(name)).count()
        };
        Ok(Edited::count(self.names().1, count))
    }

    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        let kind = self.kind;
        in_parts(&self.names, |name| name.len(), |names| Remove { kind, names }.encode(out));
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        Some(Words::new(self.names().0, key).all(self.names.iter().copied()))
    }

    fn named_elements(&self) -> usize {
        self.names.len()
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        self.names.clone()
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        self.names.first().map_or(PrefetchHint::Nothing, |name| PrefetchHint::Name(name))
    }
}
