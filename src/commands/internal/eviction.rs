//! The operations of eviction: the change of policies and quotas, and the removal of victims.

use nodesync_base::types::{Database, PolicyChange, QuotaChange, Version};

use crate::prelude::*;

/// The tag of the operations of eviction.
pub(crate) const EVICTION: u8 = FAMILY_TAG_MIN + 1;

const SET_POLICY: u8 = 0;
const EVICT: u8 = 1;
// 2 is OBJECT FREQ.
const DECLARE_POLICY: u8 = 3;
const SET_QUOTAS: u8 = 4;
const EVICT_AT_QUOTA: u8 = 5;

/// CONFIG SET `maxmemory-policy` → `Done`, or `Nil` if it is initial and comes too late.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetEvictionPolicy {
    pub change: PolicyChange,
    /// True for the flag of a node. It counts only if the cluster has no policies yet: a restart
    /// must not undo CONFIG SET.
    pub is_initial: bool,
}

scope!(SetEvictionPolicy = Scope::Metadata);
encoding!(SetEvictionPolicy = EVICTION {} SET_POLICY { change, is_initial });
bindings!(SetEvictionPolicy {});

impl<'a> Operation<'a> for SetEvictionPolicy {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::BOUNDS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

/// Presents the `maxmemory-policy` of a node's settings → `Done` if that is an edit and replaces
/// the policies, else `Nil`. From feature level 11 on, `DeclareSetting` takes its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclarePolicy {
    /// The incarnation of the node's data directory.
    pub node: u64,
    pub setting: Option<PolicyChange>,
}

scope!(DeclarePolicy = Scope::Metadata);
encoding!(DeclarePolicy = EVICTION {} DECLARE_POLICY { node, setting });
bindings!(DeclarePolicy {});

impl<'a> Operation<'a> for DeclarePolicy {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::DECLARED_POLICIES, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

/// Deletes each key that still has its version and that its policy still allows → `Integer`, their
/// number. The leader proposes it, in an entry of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evict<'a> {
    pub victims: Vec<(&'a [u8], Version)>,
    /// The databases that evict forget their tombstones up to this version, and refuse older
    /// eventual writes to missing keys instead.
    pub floor: Version,
}

// It names no keys, so that it waits for no script's claim.
scope!(Evict<'a> = Scope::Cleanup);
encoding!(Evict<'a> = EVICTION {} EVICT { victims, floor });
bindings!(Evict<'_> {});

impl<'a> Operation<'a> for Evict<'a> {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::BOUNDS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

/// CONFIG SET `maxmemory-quota` → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetQuotas {
    pub change: QuotaChange,
}

scope!(SetQuotas = Scope::Metadata);
encoding!(SetQuotas = EVICTION {} SET_QUOTAS { change });
bindings!(SetQuotas {});

impl<'a> Operation<'a> for SetQuotas {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::QUOTAS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

/// An [`Evict`] that changes nothing outside of one database → `Integer`, the number of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictAtQuota<'a> {
    pub database: Database,
    /// The quota for which the leader has chosen the victims. Under another one they stay.
    pub quota: u64,
    pub victims: Vec<(&'a [u8], Version)>,
    pub floor: Version,
}

scope!(EvictAtQuota<'a> = Scope::Cleanup);
encoding!(EvictAtQuota<'a> = EVICTION {} EVICT_AT_QUOTA { database, quota, victims, floor });
bindings!(EvictAtQuota<'_> {});

impl<'a> Operation<'a> for EvictAtQuota<'a> {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::QUOTAS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

impl Command<'_> {
    /// True if these encoded commands are an [`Evict`] or an [`EvictAtQuota`].
    pub fn is_eviction(commands: &[u8]) -> bool {
        matches!(commands, [EVICTION, EVICT | EVICT_AT_QUOTA, ..])
    }
}
