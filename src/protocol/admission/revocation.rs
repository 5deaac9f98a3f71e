//! Applies a change of an ACL user to that user's open connections.
//!
//! A connection picks up the new rights before its next command. But subscriptions, MONITOR and
//! tracking deliver data without a further command. So a connection that loses the right to such
//! data is closed, and so is a connection whose user was deleted or disabled.
//!
//! Users are replicated, so a starting node does not know them yet (`knows_users`). A user's
//! `grants` are its ACL selectors. Its `life` changes when it is deleted or disabled.

use std::sync::Arc;

use nodesync_base::types::{Grants, KeyAccess, User, Users};

use crate::command::{self, CommandSpec, allows_command};
use crate::connection::state::{AclUser, ConnState, Profile};
use crate::server::access::AccessControl;

impl ConnState {
    /// Applies any changes of the users, and closes the connection if [`Profile::is_ended_by`] says
    /// so.
    #[inline]
    pub fn follow_users(&mut self) {
        let revision = self.server_info.access.users.revision();
        if revision != self.users_revision {
            self.apply_users(revision);
        }
    }

    /// True if the rights of the client's user have changed since its latest command.
    pub fn has_other_rights(&mut self) -> bool {
        let before = self.profile.user.clone();
        self.follow_users();
        self.profile.user != before
    }

    /// True if the client may have lost a right or its login since its latest command.
    pub fn has_lost_rights(&mut self) -> bool {
        let former = Arc::clone(self.profile.user.rights());
        let had_login = self.profile.is_authenticated;
        self.follow_users();
        let rights = self.profile.user.rights();
        let keeps_rights = Arc::ptr_eq(rights, &former) || rights.keeps_rights_of(&former);
        !keeps_rights || had_login && !self.profile.is_authenticated
    }

    #[cold]
    fn apply_users(&mut self, revision: u64) {
        let AccessControl { users, .. } = &self.server_info.access;
        self.users_revision = revision;
        if users.are_known() != self.knows_users {
            self.knows_users = !self.knows_users;
            let had_login = self.profile.is_authenticated && self.server_info.password.is_some();
            let was_default = self.profile.user.name() == Users::DEFAULT;
            // The client may have subscribed with the rights of outdated users.
            self.closing |= self.profile.is_ended_by(&users.get());
            self.log_out();
            // A login so far has used the node's own password, which the cluster's user may not
            // accept. But a client of a `default` that needs no password loses nothing.
            self.closing |= had_login && !(was_default && self.profile.is_authenticated);
            return self.log_in_by_certificate();
        }
        let users = users.get();
        let name = self.profile.user.name();
        if self.profile.is_ended_by(&users) {
            self.closing = true;
            // Without rights, the rest of a transaction is refused.
            self.act_as(AclUser::new(name, Arc::default()), false);
        } else if let Some(rights) = users.get(name) {
            self.act_as(AclUser::new(name, rights), self.profile.is_authenticated);
        }
    }
}

impl Profile {
    /// True if a change of the users must close the connection.
    ///
    /// That holds if its user was deleted or disabled, or has lost the right to messages that the
    /// connection may receive.
    pub fn is_ended_by(&self, users: &Users) -> bool {
        let former = self.user.rights();
        let is_same = |user: &Arc<User>| user.is_on && user.life == former.life;
        let Some(user) = users.get(self.user.name()).filter(is_same) else {
            return self.is_authenticated;
        };
        // Most changes concern other users.
        if Arc::ptr_eq(&user, former) {
            return false;
        }
        let [channels, patterns, shards, monitors] = self.topics;
        channels > 0 && !keeps_channels(&user, former, command_spec("subscribe"))
            || patterns > 0 && !keeps_channels(&user, former, command_spec("psubscribe"))
            || shards > 0 && !keeps_channels(&user, former, command_spec("ssubscribe"))
            || monitors > 0 && user != *former && !user.is_unlimited()
            || self.redirect.is_some() && !keeps_tracking(&user, former)
    }
}

fn command_spec(name: &str) -> &'static CommandSpec {
    command::find(name.as_bytes()).expect("the table has this command")
}

/// True if `user` may still subscribe with `spec` to every channel that `former` could.
fn keeps_channels(user: &User, former: &User, spec: &CommandSpec) -> bool {
    let subscribes = |grants: &&Grants| allows_command(grants, spec, None);
    let is_kept = |channel: &[u8]| {
        user.grants.iter().filter(subscribes).any(|grants| grants.include_channels(channel))
    };
    let mut selectors = former.grants.iter().filter(subscribes);
    selectors.all(|grants| grants.channels.iter().all(|(channel, ())| is_kept(channel)))
}

/// True if `user` may still track keys, and read every key that `former` could.
///
/// Otherwise the connection closes, which makes the client drop its cache.
fn keeps_tracking(user: &User, former: &User) -> bool {
    let spec = command_spec("client").subcommand(b"tracking").expect("the table has this command");
    let is_kept = |old: &Grants, pattern: &[u8]| {
        let mut selectors = user.grants.iter();
        selectors
            .any(|new| new.include_keys(pattern, KeyAccess::READ) && new.include_databases(old))
    };
    user.grants.iter().any(|grants| allows_command(grants, spec, None))
        && former.grants.iter().all(|old| {
            old.keys.iter().all(|(pattern, access)| !access.reads || is_kept(old, pattern))
        })
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{Index, NodeId};

    use super::*;
    use crate::{Password, ServerInfo};

    /// A new connection and RESET both call `log_out` some time after they have read the users.
    #[test]
    fn a_connection_notices_users_that_become_known_just_before_it_logs_out() {
        let info = Arc::new(ServerInfo::new(NodeId(1), "1"));
        info.access.users.wait_for(5);
        let mut conn = ConnState::without_user(1, Arc::clone(&info));
        info.access.users.applied(5);
        conn.log_out();
        conn.follow_users();
        assert!(conn.knows_users && !conn.is_limited && !conn.closing);
    }

    /// An anonymous client of a node with a password, which has recovered an opened `default`, and
    /// does not know yet whether its users are current.
    fn early_client() -> ConnState {
        let mut info = ServerInfo::new(NodeId(1), "1");
        info.password = Some(Password::new(b"secret"));
        change_default(&info, "nopass");
        info.access.users.wait_for(Index::MAX);
        let conn = ConnState::new(1, Arc::new(info));
        assert!(conn.profile.is_authenticated && !conn.knows_users);
        conn
    }

    fn change_default(info: &ServerInfo, rule: &str) {
        info.access.users.change(|users| {
            let node = info.password_digest();
            let rules = users.rules_to_log(Users::DEFAULT, &[rule.as_bytes()], node).unwrap();
            users.change(Users::DEFAULT, rules.iter().map(Vec::as_slice)).unwrap();
        });
    }

    #[test]
    fn an_early_client_stays_only_if_the_current_default_allows_all_that_it_does() {
        for (rule, channels, must_close) in [
            ("nopass", 1, false),
            ("resetpass", 0, true),
            ("resetchannels", 0, false),
            ("resetchannels", 1, true),
        ] {
            let mut conn = early_client();
            conn.profile.topics[0] = channels;
            change_default(&conn.server_info, rule);
            conn.server_info.access.users.complete();
            conn.follow_users();
            assert_eq!(conn.closing, must_close, "{rule} with {channels} subscriptions");
        }
    }
}
