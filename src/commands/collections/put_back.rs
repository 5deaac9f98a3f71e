//! The return of elements that were popped for a client that has left.

use super::CollectionEdit;
use crate::prelude::*;

/// An edit that puts popped elements back. Only the memory of one node holds them
/// meanwhile, so it is not refused at `maxmemory` or at a quota, but only at their hard limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutBack<'a> {
    /// The key from which the elements were popped.
    pub key: &'a [u8],
    /// The edit that adds them.
    pub edit: Edit<'a>,
}

scope!(PutBack<'a> = keys { key });
encoding!(PutBack<'a> = MULTI_KEY {} 7 { key, edit });
bindings!(PutBack<'_> {});

impl<'a> Operation<'a> for PutBack<'a> {
    access!(Write);

    fn needs(&self, visit: Needs<'_>) {
        visit(self.key, Need::Edit(&self.edit));
    }

    fn properties(&self) -> Properties {
        Properties::new(Level::PUT_BACK, CostFlags { grows: false, ..self.edit.properties().flags })
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        crate::each_edit!(&self.edit, it => it.cost(self.key, estimate))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.edit(self.key, &self.edit)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(self.edit.named_elements())
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        (log < Level::PUT_BACK).then(|| self.edit.clone().at(self.key))
    }
}
