//! Tells the documents that were written before a change of the catalog from the later ones.
//!
//! Versions of two groups cannot be compared, because their clocks differ. So each log has its own
//! cutoff: its latest version, read *before* the change is proposed. A log's versions only rise, so
//! every write after the change is above the cutoff, whatever the clocks do. A key that arrives
//! from another group gets a new version, and so counts as written.

use nodesync_base::codec::{byte_form, owned_form};
use nodesync_base::types::Version;

/// The ids of some logs, each with a version that it has held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cutoffs(pub Vec<(u64, Version)>);

byte_form!(Cutoffs(Vec<(u64, Version)>));
owned_form!(Cutoffs);

impl Cutoffs {
    /// The cutoff of a log. A new or restored group has none, so all its documents count as later.
    pub fn of(&self, log: u64) -> Option<Version> {
        self.0.iter().filter(|(id, _)| *id == log).map(|(_, version)| *version).max()
    }
}
