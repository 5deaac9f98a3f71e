//! Notices that a node serves everybody because its settings have lost the password.
//!
//! The user `default` starts with the rule `nodepass`: each node asks for the password in its own
//! settings, and for none if they have none. Operators add and remove a password that way, node by
//! node, so such a node must serve. But a forgotten flag looks the same, so the node warns.

use nodesync_base::types::{ClusterSetting, User, Users};

use crate::state::declarations::PASSWORD;
use crate::state::shared::Shared;

/// What a node has learnt about its former password, and what it has logged.
#[derive(Default)]
pub struct PasswordWatch {
    /// True if an earlier start had a password. It stays true, because the records of that start
    /// may end: the cluster withdraws a password that all nodes have dropped.
    had_password: bool,
    has_warned: bool,
}

impl PasswordWatch {
    /// Looks for records of an earlier password. Call it before the node declares its settings.
    pub fn recall(&mut self, shared: &Shared) {
        let all = shared.store.metadata().declared_settings();
        let declared = all.latest_of(ClusterSetting::Password, shared.boot.incarnation());
        // The digest 0 records a start without a password. Below feature level 11 the log has no
        // records, and only the peer secrets may remember one.
        self.had_password |= declared.is_some_and(|digest| digest != 0)
            || shared.credentials.peer_secrets().has_former_password();
    }

    /// Logs a warning when the password is first missed. Returns true while this node serves
    /// clients without a password, and another member demands one.
    pub fn check(&mut self, shared: &Shared) -> bool {
        let Some(default) = open_default(shared) else {
            self.has_warned = false;
            return false;
        };
        let has_password = |peer: &_| {
            shared.contacts.settings(*peer).get(PASSWORD).is_some_and(|it| it == "given")
        };
        // After a waiver, the members that have a password do not demand it either.
        let is_waived = default.clone().without_waivers() != default;
        let others_demand_it = !is_waived && shared.core.peers().1.iter().any(has_password);
        // `nopass` is how an operator says that the cluster is open on purpose.
        let is_forgotten = self.had_password && !default.needs_no_password;
        if (others_demand_it || is_forgotten) && !self.has_warned {
            self.has_warned = true;
            let contrast =
                if is_forgotten { "it had one before" } else { "other members have one" };
            log::warn!(
                target: "NodeSync",
                "This node serves all clients without a password, although {contrast}. Restart it \
                 with --requirepass-file, or remove the password as in docs/guides/security.md"
            );
        }
        others_demand_it
    }
}

/// The user `default`, if this node has no password and admits clients without one.
fn open_default(shared: &Shared) -> Option<User> {
    // Until the users are known, the log may still close `default`.
    if shared.config.password.is_some() || !shared.store.users().are_known() {
        return None;
    }
    let users = shared.store.users().get();
    users.get(Users::DEFAULT).filter(|_| !users.need_login(None)).as_deref().cloned()
}
