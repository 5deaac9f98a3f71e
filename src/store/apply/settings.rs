//! The commands that change the settings of the cluster.

use std::sync::Arc;

use nodesync_base::codec::ByteForm;
use nodesync_base::types::{
    ClusterSetting, Encryption, EvictionPolicies, Metadata, Outcome, Quotas, SettingDeclaration,
    Verdict,
};
use nodesync_commands::{DeclarePolicy, SetEvictionPolicy, SetQuotas};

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

/// Changes the quotas.
pub(super) fn set_quotas(metadata: &SharedMetadata, set: &SetQuotas) -> Outcome {
    metadata.quotas.change(|quotas| quotas.change(&set.change));
    Outcome::Done
}

/// Records the value with which a node has started, and applies it if its verdict says so.
#[cold]
pub(super) fn declare_setting(metadata: &SharedMetadata, declared: &SettingDeclaration) -> Outcome {
    let value = declared.value.as_deref().unwrap_or_default();
    // Under the lock: a thread that sees the record must see the new value.
    let is_loaded = metadata.declared_settings.change(|all| {
        let former = all.latest_of(declared.setting, declared.directory);
        let verdict = all.declare(declared);
        match declared.setting {
            ClusterSetting::EvictionPolicy => load_policies(metadata, value, verdict),
            ClusterSetting::Quota => load_quotas(metadata, value, verdict),
            ClusterSetting::EncryptTo => load_encryption(metadata, value, verdict),
            ClusterSetting::Password => {
                let given = value.try_into().ok();
                let users =
                    metadata.users.get().with_declared_password(given, former, all, verdict);
                users.map(|it| metadata.users.set(Arc::new(it))).is_some()
            }
        }
    });
    if is_loaded { Outcome::Done } else { Outcome::Nil }
}

/// Returns true if it has replaced the policies.
fn load_policies(metadata: &SharedMetadata, value: &[u8], verdict: Verdict) -> bool {
    let policies = match verdict {
        Verdict::Edit => EvictionPolicies::from_bytes(value).ok(),
        Verdict::Withdrawn => Some(EvictionPolicies::of(None)),
        // A node's first file may be older than a CONFIG SET. The evictor proposes its flag if the
        // cluster has no policies at all.
        Verdict::Noted | Verdict::Initial | Verdict::Restored | Verdict::Outdated => None,
    };
    policies.map(|it| metadata.policies.set(Arc::new(it))).is_some()
}

/// Returns true if it has replaced the quotas.
fn load_quotas(metadata: &SharedMetadata, value: &[u8], verdict: Verdict) -> bool {
    let quotas = match verdict {
        Verdict::Edit => Quotas::from_bytes(value).ok(),
        Verdict::Withdrawn => Some(Quotas::of(None)),
        // A node's first file may be older than a CONFIG SET, or than the restored backup.
        Verdict::Noted | Verdict::Initial | Verdict::Restored | Verdict::Outdated => {
            Quotas::from_bytes(value).ok().filter(|_| metadata.quotas.get().is_default())
        }
    };
    quotas.map(|it| metadata.quotas.set(Arc::new(it))).is_some()
}

/// Returns true if it has replaced the public keys.
fn load_encryption(metadata: &SharedMetadata, value: &[u8], verdict: Verdict) -> bool {
    let is_loaded = match verdict {
        Verdict::Initial | Verdict::Restored | Verdict::Edit => true,
        // The key may have been set again since the backup. In doubt, encrypt.
        Verdict::Outdated => !metadata.encryption().is_on(),
        Verdict::Noted | Verdict::Withdrawn => false,
    };
    let encryption = Encryption::from_bytes(value).ok().filter(|_| is_loaded);
    encryption.map(|it| metadata.encryption.set(Arc::new(it))).is_some()
}

/// Records the policy of a node at feature level 10, and applies it if it is an edit.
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
