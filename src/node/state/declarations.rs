//! The node's side of the settings that hold for a whole cluster: the eviction policy, the quotas,
//! the password and the encryption keys.
//!
//! Each node has these in its own configuration, but only the value in the log counts. A node
//! *declares* its value by proposing it, and the cluster judges whether the value is an edit, which
//! it adopts, or merely old. The [`Declarer`] decides when to declare.
//!
//! This file gives the declarer its two inputs, the node's values and a view of the cluster, and
//! passes on its answers: whether a declaration is pending, and which keys encrypt backups. It also
//! lists the settings that a node announces to its peers outside the log.

use std::sync::Arc;

use nodesync_base::types::{ClusterSetting, Encryption};
use nodesync_persistence::archive::Recipients;
use nodesync_service::{ClusterView, Declarer};

use super::shared::Shared;
use crate::config::Config;

/// The name of the eviction policy among the settings.
pub const POLICY: &str = "maxmemory-policy";

/// The name of the memory quotas among the settings.
pub const QUOTA: &str = "maxmemory-quota";

/// The name of the public keys among the settings.
pub const ENCRYPT_TO: &str = "encrypt-to";

/// The name of the clients' password among the settings.
pub const PASSWORD: &str = "requirepass";

/// The settings that a node announces to its peers: those in which all members must agree, whether
/// it has an eviction policy and a password, and its encryption keys. A setting that is not given
/// has an empty value.
pub fn announced(config: &Config) -> Vec<(&'static str, String)> {
    let presence = |is_given| String::from(if is_given { "given" } else { "" });
    let own = [
        (POLICY, presence(config.eviction_policy.is_some())),
        (PASSWORD, presence(config.password.is_some())),
        (ENCRYPT_TO, config.encrypt_to().unwrap_or_default()),
    ];
    config.uniform().into_iter().chain(own).collect()
}

impl Shared {
    /// The values with which this node has started.
    pub fn declarer(&self) -> Declarer {
        let config = &self.config;
        Declarer {
            id: self.id,
            directory: self.boot.incarnation(),
            policy: config.eviction_policy.clone(),
            quota: config.quota(),
            encryption: Encryption::of(&config.encrypt_to().unwrap_or_default()),
            password: self.server_info.password_digest(),
            declares_password: self.settings.declares_password(),
            uploads: config.archive.is_some() || config.backups.is_some(),
        }
    }

    /// True if the store has the cluster's present state. False while the node replays or catches
    /// up, while its new Raft group has not entered the cluster, and while a new cluster waits for
    /// its feature level (the version of the formats that all members understand).
    pub fn is_current(&self) -> bool {
        self.core.awaited().is_none() && !self.is_outside() && !self.core.awaits_level()
    }

    /// The facts on which the declarations depend, as this node sees them. `None` before the
    /// cluster's founding.
    pub fn cluster_view(&self) -> Option<ClusterView> {
        // Read this first, so that the level and the members are at least as new.
        let is_current = self.is_current();
        let facts = self.core.facts();
        let group = facts.group?;
        // Among several Raft groups, the *metadata group* keeps the settings, and the others have
        // copies that may lag. `keeper` is that group, or `None` if it is this node's own. Its
        // level and its digest of the settings come from gossip.
        let layout = self.store.layout().filter(|layout| !layout.keeps_metadata());
        let keeper = layout.map(|layout| layout.metadata_group());
        let metadata_level = keeper.map_or(Some(facts.level), |group| self.groups.level_of(group));
        // The settings that the other members of this node's group have announced.
        let peers = group.members.iter().filter(|(id, _)| *id != self.id);
        let peers = Vec::from_iter(peers.map(|(id, _)| self.contacts.settings(*id)));
        let mut keys =
            peers.iter().filter_map(|settings| Some(Encryption::of(settings.get(ENCRYPT_TO)?)));
        Some(ClusterView {
            store: Arc::clone(&self.store),
            level: facts.level,
            metadata_level,
            metadata_digest: keeper.and_then(|group| self.groups.metadata_digest_of(group)),
            is_current,
            peers_lack_policy: peers
                .iter()
                .all(|settings| settings.get(POLICY).is_some_and(String::is_empty)),
            peer_encryption: keys.find(Encryption::is_on).unwrap_or_default(),
            group,
        })
    }

    /// True once the cluster has recorded the settings with which this node has started.
    pub fn has_declared(&self) -> bool {
        let (declarer, view) = (self.declarer(), self.cluster_view().filter(|it| it.is_current));
        let is_recorded = |view| {
            ClusterSetting::ALL.iter().all(|setting| declarer.pending(*setting, &view).is_none())
        };
        view.is_some_and(is_recorded)
    }

    /// True while the cluster has yet to take this node's edited eviction policy or quotas.
    pub fn awaits_policy(&self) -> bool {
        self.cluster_view().is_some_and(|view| self.declarer().awaits_policy(&view))
    }

    /// True while the cluster has yet to take this node's edited `requirepass`.
    pub fn awaits_password(&self) -> bool {
        self.cluster_view().is_some_and(|view| self.declarer().awaits_password(&view))
    }

    /// The keys for the archive and for backups. `None` while the node cannot know them.
    pub fn encryption(&self) -> Option<Encryption> {
        self.declarer().encryption(&self.cluster_view()?)
    }

    /// The keys of [`Shared::encryption`], parsed for encrypting.
    pub fn recipients(&self) -> Option<Recipients> {
        self.encryption().as_ref().map(Recipients::of)
    }
}
