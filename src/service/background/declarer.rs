//! Some settings stand in each node's configuration file, but hold for the whole cluster:
//! `maxmemory-policy`, `maxmemory-quota`, `encrypt-to` and `requirepass`. So each node *declares*
//! its values in the log, and the cluster judges whether a value is an edit or merely old
//! (`types/declared_settings.rs` has the rule). This file finds the declarations that a node has
//! yet to propose, and the values by which it acts meanwhile.
//!
//! In a cluster of several Raft groups, the *metadata group* keeps the settings, and the other
//! groups have copies that may lag. The form of a declaration depends on the *feature level*, the
//! newest format that all members of a group understand.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::{Group, Layout, Ownership};
use nodesync_base::types::{
    ClusterMember, ClusterSetting, Encryption, EvictionPolicies, Level, Metadata, NodeId,
    PolicyChange, QuotaChange, Quotas, SettingDeclaration, Users, Verdict,
};
use nodesync_commands::{Command, DeclarePolicy, DeclareSetting};
use nodesync_store::Store;

/// The values with which a node has started, and which it must declare.
#[derive(Clone, Debug)]
pub struct Declarer {
    /// The node.
    pub id: NodeId,
    /// The incarnation of the node's data directory. A replacement has the same id, but not this
    /// number.
    pub directory: u64,
    /// The node's `maxmemory-policy`.
    pub policy: Option<PolicyChange>,
    /// The node's `maxmemory-quota`.
    pub quota: Option<QuotaChange>,
    /// The node's `encrypt-to`.
    pub encryption: Encryption,
    /// The digest of the node's `requirepass`.
    pub password: Option<[u8; 32]>,
    /// False if `requirepass`, or its absence, says nothing about the cluster's password.
    pub declares_password: bool,
    /// True if the node writes an archive or scheduled backups.
    pub uploads: bool,
}

/// The cluster, as far as a node's declarations depend on it.
#[derive(Debug)]
pub struct ClusterView {
    /// The node's state.
    pub store: Arc<Store>,
    /// The node's Raft group.
    pub group: Group,
    /// The feature level of that group.
    pub level: Level,
    /// The feature level of the metadata group, once the node has heard of it.
    pub metadata_level: Option<Level>,
    /// The digest of the metadata group's metadata, as last heard. `None` within that group.
    pub metadata_digest: Option<u64>,
    /// False while the node replays its log or fetches a state, and so passes through old values.
    pub is_current: bool,
    /// True if each peer has announced that it runs without `maxmemory-policy`.
    pub peers_lack_policy: bool,
    /// The encryption keys that any peer has announced as its own.
    pub peer_encryption: Encryption,
}

/// A declaration that the cluster has not recorded yet.
#[derive(Debug)]
pub struct PendingDeclaration {
    /// How the cluster will judge the declaration, if its state stays as it is.
    pub verdict: Verdict,
    command: Command<'static>,
}

impl ClusterView {
    /// The highest feature level that both this group and the metadata group have.
    fn common_level(&self) -> Level {
        self.metadata_level.map_or(self.level, |level| level.min(self.level))
    }

    /// True if the node's copy of the metadata differs from the metadata group's.
    fn has_stale_copy(&self) -> bool {
        let own = || self.store.metadata().copy_digest(Level::NEWEST);
        self.metadata_digest.is_some_and(|digest| digest != own())
    }

    /// The members of all groups.
    fn members(&self) -> Vec<ClusterMember> {
        // The layout lists the cluster's groups. A cluster that never had a second one has none.
        let layout = self.store.layout();
        let others = layout.iter().flat_map(|layout| {
            layout.remaining().filter(|id| *id != layout.own).map(|id| &layout.groups[&id])
        });
        let of_group = |group: &Group| {
            let log = group.founding.id;
            Vec::from_iter(group.members.iter().map(|(id, _)| ClusterMember { log, id: *id }))
        };
        others.chain([&self.group]).flat_map(of_group).collect()
    }

    /// True if [`ClusterView::members`] can be trusted. A restored group lists the members in its
    /// backup until it has heard from each other group.
    fn knows_members(&self) -> bool {
        self.store.layout().is_none_or(|layout| layout.ownership == Ownership::Valid)
    }
}

impl Declarer {
    /// The next declaration to propose, encoded. Proposing it twice changes nothing.
    pub fn next(&self, view: &ClusterView) -> Option<Bytes> {
        if !view.is_current || view.metadata_level.is_none() || !view.knows_members() {
            return None;
        }
        let pending =
            ClusterSetting::ALL.iter().find_map(|setting| self.pending(*setting, view))?;
        Some(pending.command.to_vec().into())
    }

    /// The node's declaration of a setting, unless its store has recorded that declaration already.
    pub fn pending(
        &self,
        setting: ClusterSetting,
        view: &ClusterView,
    ) -> Option<PendingDeclaration> {
        let is_policy = setting == ClusterSetting::EvictionPolicy;
        if !view.common_level().rules().has_declared_settings {
            return self.older_declaration(view).filter(|_| is_policy);
        }
        let (metadata, value) = (view.store.metadata(), self.value(setting));
        let (all, mut dropped) = (metadata.declared_settings(), None);
        // If the policy was edited together with the upgrade, only the records of the older form
        // show the edit.
        if is_policy && !all.knows_node(setting, self.directory) {
            let older = self.older_declaration(view).filter(|older| older.verdict == Verdict::Edit);
            if value.is_none() {
                dropped = metadata.declared_policies().latest_of(self.directory);
            } else if older.is_some() {
                return older;
            }
        }
        if value.is_none() && !self.records_absence(setting, &view.store) {
            return None;
        }
        let member = ClusterMember { log: view.group.founding.id, id: self.id };
        let others = view.members().into_iter().filter(|other| *other != member).collect();
        let directory = self.directory;
        let declared = SettingDeclaration { setting, member, directory, value, dropped, others };
        let verdict = all.judge(&declared)?;
        let command = DeclareSetting { declared: Box::new(declared) }.into();
        Some(PendingDeclaration { verdict, command })
    }

    fn value(&self, setting: ClusterSetting) -> Option<Bytes> {
        match setting {
            ClusterSetting::EvictionPolicy => {
                self.policy.as_ref().map(|policy| EvictionPolicies::of(Some(policy)).to_bytes())
            }
            ClusterSetting::Quota => self.quota.as_ref().map(|it| Quotas::of(Some(it)).to_bytes()),
            ClusterSetting::EncryptTo => {
                Some(&self.encryption).filter(|keys| !keys.is_default()).map(ByteForm::to_bytes)
            }
            ClusterSetting::Password => self
                .password
                .filter(|_| self.declares_password)
                .map(|digest| digest.to_vec().into()),
        }
    }

    /// True if a start without the setting needs a record. An unused setting costs no entry.
    fn records_absence(&self, setting: ClusterSetting, store: &Store) -> bool {
        match setting {
            ClusterSetting::EvictionPolicy => !store.policies().get().is_default(),
            ClusterSetting::Quota => !store.quotas().get().is_default(),
            ClusterSetting::EncryptTo => {
                // A new or restored group may lack the key only because its copy of the metadata is
                // old. Once the copy has the node's own record, it is known to be current. A
                // removed group gets no record any more, and its copy was current at the removal.
                let is_copy = |it: &Layout| !it.keeps_metadata() && !it.is_removed(it.own);
                let has_copy = store.layout().is_some_and(|layout| is_copy(&layout));
                !store.metadata().encryption().is_default() || self.uploads && has_copy
            }
            ClusterSetting::Password => {
                let default = store.users().get().get(Users::DEFAULT);
                self.declares_password && default.is_some_and(|user| !user.passwords.is_empty())
            }
        }
    }

    /// The declaration of the policy in the form of feature level 10.
    fn older_declaration(&self, view: &ClusterView) -> Option<PendingDeclaration> {
        let (node, setting) = (self.directory, self.policy.as_ref());
        let all = view.store.metadata().declared_policies();
        let is_due = view.common_level().rules().has_declared_policies
            && all.is_due(node, setting, &view.store.policies().get());
        let is_edit = all.is_edit(node, setting);
        // Level 10 takes a single node's missing flag for an edit. So the node withholds its
        // declaration until it knows that all members lack the flag. It can know that only of its
        // own group.
        let all_lack_flag =
            view.peers_lack_policy && view.store.layout().is_none_or(|it| it.is_last_group());
        // A stale copy may lack the node's last record, by which the metadata group sees an edit.
        let is_withheld =
            setting.is_none() && !all_lack_flag && (is_edit || is_due && view.has_stale_copy());
        (is_due && !is_withheld).then(|| PendingDeclaration {
            verdict: if is_edit { Verdict::Edit } else { Verdict::Noted },
            command: DeclarePolicy { node, setting: setting.cloned() }.into(),
        })
    }

    /// True while the cluster has yet to take this node's edit of a setting that decides which
    /// keys are evicted: `maxmemory-policy` or `maxmemory-quota`.
    pub fn awaits_policy(&self, view: &ClusterView) -> bool {
        let settings = [ClusterSetting::EvictionPolicy, ClusterSetting::Quota];
        let mut pending = settings.into_iter().filter_map(|setting| self.pending(setting, view));
        pending.any(|pending| matches!(pending.verdict, Verdict::Edit | Verdict::Withdrawn))
    }

    /// True while this node's `requirepass` may yet change the cluster's password.
    pub fn awaits_password(&self, view: &ClusterView) -> bool {
        let verdict = self.pending(ClusterSetting::Password, view).map(|it| it.verdict);
        matches!(verdict, Some(Verdict::Edit | Verdict::Restored | Verdict::Withdrawn))
    }

    /// The encryption keys for data that leave the node. `None` while the node cannot know the
    /// keys: then no data may leave.
    pub fn encryption(&self, view: &ClusterView) -> Option<Encryption> {
        // Read the record before the keys: an entry changes the keys first.
        let is_pending = self.pending(ClusterSetting::EncryptTo, view).is_some();
        let cluster = view.store.metadata().encryption();
        let is_agreed = cluster.is_on() && *cluster == self.encryption;
        if !view.is_current || is_pending && !is_agreed {
            return None;
        }
        let is_replicated = view.common_level().rules().has_declared_settings;
        let own = if is_replicated { &*cluster } else { &self.encryption };
        // Fall back on a peer's announced keys: the peer has not declared them yet, or cannot at
        // this level.
        let candidates = [own, &*cluster, &view.peer_encryption];
        Some(candidates.into_iter().find(|keys| !keys.is_default()).cloned().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{Founding, MemoryLimit};
    use nodesync_commands::SetEvictionPolicy;
    use nodesync_store::Writer;
    use nodesync_store::testing::requests::apply;

    use super::*;

    #[test]
    fn at_level_10_a_missing_flag_waits_for_a_current_copy_of_the_metadata() {
        let mut writer = Writer::new();
        let set = SetEvictionPolicy { change: "allkeys-lfu".parse().unwrap(), is_initial: false };
        apply(&mut writer, Command::from(set).to_vec(), MemoryLimit::default());
        let declarer = Declarer {
            id: NodeId(1),
            directory: 1,
            policy: None,
            quota: None,
            encryption: Encryption::Unset,
            password: None,
            declares_password: false,
            uploads: false,
        };
        let founding = Founding { id: 1, at_ms: 1 };
        let view = |digest| ClusterView {
            store: writer.store(),
            group: Group { founding, members_epoch: 0, members: Vec::new() },
            level: Level::DECLARED_POLICIES,
            metadata_level: Some(Level::DECLARED_POLICIES),
            metadata_digest: Some(digest),
            is_current: true,
            peers_lack_policy: false,
            peer_encryption: Encryption::Unset,
        };
        let own_digest = writer.store().metadata().copy_digest(Level::NEWEST);
        assert_eq!(declarer.next(&view(own_digest + 1)), None);
        assert!(declarer.next(&view(own_digest)).is_some());
    }
}
