//! The operations that keep the commands of each connection in order.

use nodesync_base::types::Predecessor;

use super::groups::{ACROSS_GROUPS, AFTER, BOUNDARY};
use crate::prelude::*;

/// Separates the commands of two connections in an entry; no outcome. A refused command takes
/// along only the later commands of its own connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Boundary;

impl Boundary {
    /// Its bytes.
    pub const ENCODED: &[u8] = &[ACROSS_GROUPS, BOUNDARY];
}

scope!(Boundary = Scope::Preamble);
encoding!(Boundary = ACROSS_GROUPS {} BOUNDARY {});
bindings!(Boundary {});

impl<'a> Operation<'a> for Boundary {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::TRANSACTIONS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

/// Refuses the commands up to the next [`Boundary`], unless all commands of the predecessor have
/// had their final outcomes; no outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct After {
    pub predecessor: Predecessor,
}

scope!(After = Scope::Preamble);
encoding!(After = ACROSS_GROUPS {} AFTER { predecessor });
bindings!(After {});

impl<'a> Operation<'a> for After {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::PIPELINES, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}
