//! The rule that decides between a node's password and an open `default` user: the later one wins.
//!
//! Users are replicated and outlive the settings that made them. So `default` may still have
//! `nopass` and `+@all` when the operator adds `--requirepass`. A node then *overrides* that
//! `nopass`: it treats the user as if it had `nodepass`. This needs no entry in the log, so it
//! holds from the first connection on, also without a majority.
//!
//! A client may still open `default` at a node that has a password. That node adds a *waiver* of
//! its password to the change, and no node with this password overrides the user.
//!
//! A waiver is a selector that allows no command: `(&waives-requirepass:DIGEST)`. Every release
//! stores selectors, so a waiver needs no feature level. It survives rolling upgrades, backups and
//! ACL SAVE, and it ends when a file or `reset` replaces the user.

use std::sync::Arc;

use super::rules::Hex;
use super::{AclFile, Grants, RuleError, User, Users};

/// The start of a waiver's channel. The digest of the waived password follows.
const WAIVER_PREFIX: &str = "waives-requirepass:";

/// True if this rule adds a waiver, and so holds the digest of a password.
pub fn is_waiver_rule(rule: &[u8]) -> bool {
    let mut user = User::new();
    user.change(rule).is_ok() && user.grants[1..].iter().any(Grants::is_waiver)
}

impl Grants {
    fn waiver_of(password: &[u8; 32]) -> Grants {
        let mut waiver = Grants::default();
        waiver.channels.get_or_add(format!("{WAIVER_PREFIX}{}", Hex(password)).as_bytes(), || ());
        waiver
    }

    fn is_waiver(&self) -> bool {
        !self.all_commands
            && self.commands.is_empty()
            && self.channels.iter().any(|(name, ())| name.starts_with(WAIVER_PREFIX.as_bytes()))
    }
}

impl User {
    /// True if the user needs no password and has `+@all`. A `nopass` user with a list of commands
    /// is always deliberate, as for health checks.
    fn is_open(&self) -> bool {
        self.is_on && self.needs_no_password && self.grants.iter().any(|it| it.all_commands)
    }

    /// True if the user was opened without regard to the node's password, whose digest is `node`.
    fn lacks_waiver(&self, node: Option<[u8; 32]>) -> bool {
        self.is_open() && node.is_some_and(|it| !self.grants.contains(&Grants::waiver_of(&it)))
    }

    /// The user as clients see it. A waiver gives no right, and Redis would show none.
    pub fn without_waivers(mut self) -> User {
        let selectors = self.grants.split_off(1);
        self.grants.extend(selectors.into_iter().filter(|it| !it.is_waiver()));
        self
    }

    /// The rules that add the waiver of `node` to an open user, or take all waivers from another.
    fn waiver_rules(&self, node: Option<[u8; 32]>) -> Vec<Vec<u8>> {
        let own = node.filter(|_| self.is_open()).map(|it| Grants::waiver_of(&it));
        // The node's waiver is written anew: a change that this node has not applied yet may have
        // removed it.
        let is_kept = |it: &Grants| !it.is_waiver() || self.is_open() && own.as_ref() != Some(it);
        let (selectors, mut rules) = (&self.grants[1..], Vec::new());
        if !selectors.iter().all(is_kept) {
            // No rule removes a single selector.
            rules.push(b"clearselectors".to_vec());
            rules.extend(selectors.iter().filter(|it| is_kept(it)).map(Grants::selector_rule));
        }
        rules.extend(own.as_ref().map(Grants::selector_rule));
        rules
    }
}

impl Users {
    /// True if the password with the digest `node` overrides the `nopass` of the user `name`.
    pub fn is_overridden(&self, name: &str, node: Option<[u8; 32]>) -> bool {
        name == Users::DEFAULT && self.list.get(name).is_some_and(|user| user.lacks_waiver(node))
    }

    /// True if a node has a password, with the digest `node`, and `default` is open nonetheless.
    pub fn is_password_waived(&self, node: Option<[u8; 32]>) -> bool {
        node.is_some() && self.effective(Users::DEFAULT, node).is_some_and(|user| user.is_open())
    }

    /// The user `name` as a node judges its logins. `node` is the digest of that node's password.
    pub fn effective(&self, name: &str, node: Option<[u8; 32]>) -> Option<Arc<User>> {
        let mut user = self.get(name)?;
        if self.is_overridden(name, node) {
            let closed = Arc::make_mut(&mut user);
            (closed.needs_no_password, closed.has_node_password) = (false, true);
        }
        Some(user)
    }

    /// The rules that a node logs, so that a client's `rules` change the [effective] user. `node`
    /// is the digest of that node's password.
    ///
    /// # Errors
    /// Those of [`Users::change`], with a position among `rules`.
    ///
    /// [effective]: Users::effective
    pub fn rules_to_log(
        &self,
        name: &str,
        rules: &[&[u8]],
        node: Option<[u8; 32]>,
    ) -> Result<Vec<Vec<u8>>, (usize, RuleError)> {
        let mut logged: Vec<Vec<u8>> = rules.iter().map(|rule| rule.to_vec()).collect();
        let mut changed = self.changed(name, rules.iter().copied());
        if let Some(password) = node.filter(|_| self.is_overridden(name, node)) {
            if !changed.as_ref().is_ok_and(User::is_open) {
                // The override ends, so the user gets the password for good. Otherwise `-@all +get`
                // would let everybody read. Unlike `nodepass`, this rule keeps the passwords of
                // changes that this node has not applied yet.
                logged.insert(0, format!("#{}", Hex(&password)).into_bytes());
                changed = self
                    .changed(name, logged.iter().map(Vec::as_slice))
                    .map_err(|(position, error)| (position - 1, error));
            } else if !rules.iter().any(|rule| rule.eq_ignore_ascii_case(b"nopass")) {
                // The `nopass` is still the older one, so it earns no waiver.
                return Ok(logged);
            }
        }
        let changed = changed?;
        if name == Users::DEFAULT {
            logged.extend(changed.waiver_rules(node));
        }
        Ok(logged)
    }
}

impl AclFile {
    /// True if the file opens `default`, and does not waive the password with the digest `node`.
    pub fn lacks_waiver(&self, node: Option<[u8; 32]>) -> bool {
        let default = self.rules.get(Users::DEFAULT).and_then(|rules| User::from_rules(rules));
        default.is_some_and(|user| user.lacks_waiver(node))
    }

    /// The file as ACL LOAD logs it: a client that loads an open `default` waives the password.
    pub fn with_waiver(mut self, node: Option<[u8; 32]>) -> AclFile {
        if let Some(password) = node.filter(|_| self.lacks_waiver(node))
            && let Some(rules) = self.rules.get_mut(Users::DEFAULT)
        {
            let waiver = Grants::waiver_of(&password).selector_rule();
            *rules = [&rules[..], &waiver[..]].join(&b' ').into();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::super::{AclFileUse, rule_level, split_rules};
    use super::*;
    use crate::codec::ByteForm;
    use crate::types::Level;

    const A: Option<[u8; 32]> = Some([0xaa; 32]);
    const B: Option<[u8; 32]> = Some([0xbb; 32]);

    /// The rules that a node with the password `node` logs for `ACL SETUSER default RULES`.
    fn logged(users: &Users, node: Option<[u8; 32]>, rules: &str) -> Vec<Vec<u8>> {
        let rules: Vec<_> = split_rules(rules.as_bytes()).collect();
        users.rules_to_log(Users::DEFAULT, &rules, node).unwrap()
    }

    fn apply(users: &mut Users, rules: &[Vec<u8>]) {
        assert!(rules.iter().all(|rule| rule_level(rule) == Level::USERS));
        users.change(Users::DEFAULT, rules.iter().map(Vec::as_slice)).unwrap();
    }

    /// The users after these changes, read back from a snapshot.
    fn after(changes: &[(Option<[u8; 32]>, &str)]) -> Users {
        let mut users = Users::default();
        for (node, rules) in changes {
            let rules = logged(&users, *node, rules);
            apply(&mut users, &rules);
        }
        Users::from_bytes(&users.to_bytes()).unwrap()
    }

    #[test]
    fn the_later_of_a_password_and_an_opening_wins() {
        for (changes, needs_login, is_waived) in [
            (&[(None, "nopass")][..], true, false),
            (&[(None, "nopass -flushall resetchannels")], true, false),
            (&[(None, "nopass -@all (~* +@all)")], true, false),
            (&[(None, "nopass -@all +ping")], false, false),
            (&[(None, "nopass"), (A, "-flushall")], true, false),
            (&[(None, "nopass"), (A, "-@all +get")], true, false),
            (&[(None, "nopass"), (A, "off"), (A, "on")], true, false),
            (&[(None, "nopass"), (A, "nopass -@all +ping")], false, false),
            (&[(None, "nopass"), (A, "NOPASS")], false, true),
            (&[(None, "nopass -@all +ping"), (A, "+@all")], false, true),
            (&[(A, "nopass")], false, true),
            (&[(A, "nopass"), (A, "clearselectors")], false, true),
            (&[(A, "nopass"), (None, "-flushall")], false, true),
            (&[(A, "nopass"), (B, "nopass")], false, true),
            (&[(A, "nopass"), (None, "nodepass"), (None, "nopass")], true, false),
            (&[(B, "nopass")], true, false),
        ] {
            let users = after(changes);
            let found = (users.need_login(A), users.is_password_waived(A));
            assert_eq!(found, (needs_login, is_waived), "{changes:?}");
            let default = users.effective(Users::DEFAULT, A).unwrap();
            assert!(default.accepts(&[0xaa; 32], A.as_ref()), "{changes:?}");
            assert_eq!(default.accepts(&[0; 32], A.as_ref()), !needs_login, "{changes:?}");
        }
    }

    #[test]
    fn other_users_and_nodes_without_a_password_stay_open() {
        let mut users = after(&[(None, "nopass")]);
        assert!(!users.need_login(None) && !users.is_password_waived(None));
        let rules: [&[u8]; 3] = [b"on", b"nopass", b"+@all"];
        assert_eq!(users.rules_to_log("app", &rules, A).unwrap(), rules);
        users.change("app", rules).unwrap();
        assert!(users.effective("app", A).unwrap().needs_no_password);
    }

    #[test]
    fn a_waiver_is_stored_once_and_leaves_the_other_selectors_alone() {
        let own = "~* &* +@all (~k resetchannels -@all +get)";
        let changes = [(A, "(~k +get) nopass"), (A, "nopass"), (A, "nodepass")];
        let open = Arc::unwrap_or_clone(after(&changes[..2]).get(Users::DEFAULT).unwrap());
        let waiver = format!("(resetchannels &waives-requirepass:{} -@all)", "aa".repeat(32));
        assert_eq!(open.to_string(), format!("on nopass {own} {waiver}"));
        assert_eq!(open.without_waivers().to_string(), format!("on nopass {own}"));
        let closed = after(&changes).get(Users::DEFAULT).unwrap();
        assert_eq!(closed.to_string(), format!("on nodepass {own}"));
    }

    #[test]
    fn a_lagging_node_rotates_an_overriding_password() {
        let stale = after(&[(None, "nopass")]);
        let mut users = stale.clone();
        apply(&mut users, &logged(&stale, A, &format!("#{}", "bb".repeat(32))));
        assert_eq!(users.get(Users::DEFAULT).unwrap().passwords, [[0xaa; 32], [0xbb; 32]]);
        apply(&mut users, &logged(&stale, A, &format!("!{}", "aa".repeat(32))));
        assert_eq!(users.get(Users::DEFAULT).unwrap().passwords, [[0xbb; 32]]);
    }

    #[test]
    fn an_error_names_the_position_among_the_rules_of_the_client() {
        let rules: [&[u8]; 2] = [b"on", b"wrong"];
        let logged = after(&[(None, "nopass")]).rules_to_log(Users::DEFAULT, &rules, A);
        assert_eq!(logged, Err((1, RuleError::Syntax)));
    }

    #[test]
    fn only_a_file_with_a_waiver_opens_a_node_with_a_password() {
        let mut file = AclFile::default();
        file.rules.insert(Users::DEFAULT.into(), "on nopass ~* &* +@all".into());
        let mut users = Users::default();
        users.take_file(1, &file, AclFileUse::Start).unwrap();
        assert!(file.lacks_waiver(A) && users.need_login(A));
        assert!(users.to_file_text(A).is_empty() && !users.to_file_text(None).is_empty());

        let file = file.with_waiver(A);
        users.take_file(1, &file, AclFileUse::Load).unwrap();
        assert!(!file.lacks_waiver(A) && users.is_password_waived(A));
        assert!(file.lacks_waiver(B) && users.need_login(B));
    }
}
