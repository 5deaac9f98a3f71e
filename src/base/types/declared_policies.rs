//! The eviction policies in the settings of each node, by which a cluster recognizes an edit at
//! feature level 10. From level 11 on, `declared_settings.rs` does that.

use xxhash_rust::xxh3::xxh3_64;

use super::declarations::{Declaration, Declarations};
use super::declared_settings::NO_VALUE;
use super::{EvictionPolicies, Level, Metadata, PolicyChange};
use crate::codec::{ByteForm, byte_form};

/// The `maxmemory-policy` that each node has declared last. A node is the incarnation of its data
/// directory, and its `setting` is `None` if it lacks that line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclaredPolicies(Declarations);

byte_form!(DeclaredPolicies(Declarations));

fn digest(setting: Option<&PolicyChange>) -> u64 {
    setting.map_or(NO_VALUE, |_| EvictionPolicies::of(setting).digest())
}

impl DeclaredPolicies {
    /// The digest of the node's latest setting, as `declared_settings.rs` would compute it.
    pub fn latest_of(&self, node: u64) -> Option<u64> {
        self.0.latest_of(node)
    }

    /// True if the node has yet to declare its setting to a cluster with these policies.
    pub fn is_due(
        &self,
        node: u64,
        setting: Option<&PolicyChange>,
        own: &EvictionPolicies,
    ) -> bool {
        match self.0.latest_of(node) {
            Some(latest) => latest != digest(setting),
            // A cluster without eviction needs no records.
            None => setting.is_some() || !own.is_default(),
        }
    }

    /// True if the setting is about to replace the cluster's policies. A node's first declaration
    /// never does: after an upgrade, or at a new member, the file may be older than a CONFIG SET.
    pub fn is_edit(&self, node: u64, setting: Option<&PolicyChange>) -> bool {
        self.0.latest_of(node).is_some() && self.0.is_news(node, digest(setting))
    }

    /// Records the setting. Returns true if it replaces the cluster's policies.
    pub fn declare(&mut self, node: u64, setting: Option<&PolicyChange>) -> bool {
        let (digest, was_loaded) = (digest(setting), self.is_edit(node, setting));
        if self.0.latest_of(node) != Some(digest) {
            self.0.remember(Declaration { node, digest, was_loaded });
        }
        was_loaded
    }
}

impl Metadata for DeclaredPolicies {
    const LEVEL: Level = Level::DECLARED_POLICIES;
    const TRIGGERS_GOSSIP: bool = true;

    type Local = ();

    fn digest(&self) -> u64 {
        if self.0.is_empty() { 0 } else { xxh3_64(&self.to_bytes()) }
    }

    /// Their number has a limit of its own.
    fn memory(&self) -> usize {
        0
    }
}
