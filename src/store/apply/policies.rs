//! The commands that change the eviction policies.

use std::sync::Arc;

use nodesync_base::types::{EvictionPolicies, Metadata, Outcome};
use nodesync_commands::{DeclarePolicy, SetEvictionPolicy};

use crate::metadata::SharedMetadata;

/// Changes the policies.
pub(super) fn set_policy(metadata: &SharedMetadata, set: &SetEvictionPolicy) -> Outcome {
    let policies = &metadata.policies;
    if set.is_initial && !policies.get().is_default() {
        return Outcome::Nil;
    }
    policies.change(|policies| policies.change(&set.change));
    Outcome::Done
}

/// Records the setting of a node, and applies it if it is an edit.
#[cold]
pub(super) fn declare_policy(metadata: &SharedMetadata, declared: &DeclarePolicy) -> Outcome {
    let setting = declared.setting.as_ref();
    // Under the lock: an evictor that sees the record must see the new policies.
    metadata.declared_policies.change(|all| {
        if !all.declare(declared.node, setting) {
            return Outcome::Nil;
        }
        metadata.policies.set(Arc::new(EvictionPolicies::of(setting)));
        Outcome::Done
    })
}
