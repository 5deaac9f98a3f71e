//! The eviction policies are replicated settings of the cluster, so a node's `--maxmemory-policy`
//! may be ignored. This file logs each change of the cluster's policies, and warns the operator if
//! the flag names other policies.

use std::sync::Arc;
use std::time::{Duration, Instant};

use nodesync_base::types::EvictionPolicies;

use crate::state::shared::Shared;

/// The flag may differ for this long without a warning, because a new cluster or group is about to
/// adopt it.
const WARNING_DELAY: Duration = Duration::from_secs(2);

/// The policies of this node's `--maxmemory-policy`, if they differ from the cluster's.
pub fn ignored_flag(shared: &Shared) -> Option<EvictionPolicies> {
    let flag = EvictionPolicies::of(Some(shared.config.eviction_policy.as_ref()?));
    flag.differ_from(&shared.store.policies().get()).then_some(flag)
}

/// Logs each change of the policies.
#[derive(Default)]
pub struct PolicyWatch {
    logged: Arc<EvictionPolicies>,
    /// The time since which the flag differs from these policies.
    differs_since: Option<Instant>,
    has_warned: bool,
}

impl PolicyWatch {
    /// Logs a change of the policies, or the warning if due. The housekeeping thread calls it.
    pub fn look(&mut self, shared: &Shared) {
        // A node that still replays its log passes through old policies. A new Raft group that has
        // not entered its cluster yet does not know the cluster's policies.
        if shared.core.awaited().is_some() || shared.is_outside() {
            return;
        }
        let policies = shared.store.policies().get();
        if policies != self.logged {
            *self = PolicyWatch { logged: policies.clone(), ..PolicyWatch::default() };
            log::info!(target: "NodeSync", "The cluster's maxmemory-policy is {policies}");
        }
        let Some(flag) = ignored_flag(shared).filter(|_| !self.has_warned) else { return };
        if self.differs_since.get_or_insert_with(Instant::now).elapsed() >= WARNING_DELAY {
            self.has_warned = true;
            // The feature level is the version of the formats that all members understand.
            let remedy = if !shared.core.level().rules().has_eviction {
                "eviction needs feature level 8"
            } else {
                "change that by CONFIG SET, or change the flag"
            };
            log::warn!(
                target: "NodeSync",
                "This node's --maxmemory-policy {flag} is ignored: the cluster has {policies}; \
                 {remedy}"
            );
        }
    }
}
