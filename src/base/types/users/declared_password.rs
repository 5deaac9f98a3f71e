//! The effect of a node's `--requirepass` on the user `default`.
//!
//! At first each node accepts its own password (`nodepass`). An edit of that setting stores the new
//! password in the user instead. So it holds at all nodes, and a node with an old file cannot bring
//! the former password back.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::Users;
use crate::types::{ClusterSetting, DeclaredSettings, Verdict};

impl Users {
    /// The users after a node has started with the password `given`, if they change. `former` is
    /// the digest of the value that this node has declared before, and `history` has all of them.
    pub fn with_declared_password(
        &self,
        given: Option<[u8; 32]>,
        former: Option<u64>,
        history: &DeclaredSettings,
        verdict: Verdict,
    ) -> Option<Users> {
        // `waiver` decides between a password and `nopass`.
        let before = self.get(Users::DEFAULT).filter(|it| !it.needs_no_password)?;
        let mut user = Arc::unwrap_or_clone(Arc::clone(&before));
        let is_former = |password: &[u8; 32]| Some(xxh3_64(password)) == former;
        let is_declared = |it: &[u8; 32]| history.knows_value(ClusterSetting::Password, it);
        let accepts_former = user.has_node_password || user.passwords.iter().any(is_former);
        match (verdict, given) {
            // Other passwords stay: they were added beside the former one.
            (Verdict::Edit, Some(given)) if accepts_former => {
                user.has_node_password = false;
                user.passwords.retain(|it| !is_former(it) && *it != given);
                user.passwords.push(given);
            }
            // A command has replaced the former password, or the backup is older than the file.
            (Verdict::Edit | Verdict::Restored, Some(given))
                if !accepts_former && !user.passwords.contains(&given) =>
            {
                user.passwords = vec![given];
            }
            // Only the files' own password ends with them, and not one that a command has set.
            (Verdict::Withdrawn, _) if matches!(&user.passwords[..], [only] if is_declared(only)) =>
            {
                (user.has_node_password, user.passwords) = (true, Vec::new());
            }
            // A first declaration may be older than a command.
            _ => return None,
        }
        let mut users = self.clone();
        users.list.insert(Users::DEFAULT.into(), Arc::new(user));
        Some(users)
    }
}

#[cfg(test)]
mod tests {
    use super::super::split_rules;
    use super::Verdict::{Edit, Initial, Noted, Outdated, Restored, Withdrawn};
    use super::*;
    use crate::types::{ClusterMember, NodeId, SettingDeclaration};

    /// Users whose `default` has these rules. A hexadecimal digit stands for a digest.
    fn users(rules: &str) -> Users {
        let spelled = rules.split(' ').map(|it| match it.len() {
            1 => format!("#{}", it.repeat(64)),
            _ => it.into(),
        });
        let mut users = Users::default();
        let rules = format!("resetpass {}", Vec::from_iter(spelled).join(" "));
        users.change(Users::DEFAULT, split_rules(rules.as_bytes())).unwrap();
        users
    }

    #[test]
    fn a_node_that_has_had_password_a_starts_with_b() {
        let mut history = DeclaredSettings::default();
        history.declare(&SettingDeclaration {
            setting: ClusterSetting::Password,
            member: ClusterMember { log: 1, id: NodeId(1) },
            directory: 1,
            value: Some(vec![0xaa; 32].into()),
            dropped: None,
            others: Vec::new(),
        });
        let former = history.latest_of(ClusterSetting::Password, 1);
        for (before, verdict, after) in [
            ("nodepass", Edit, "b"),
            ("nodepass b", Edit, "b"),
            ("nodepass c", Edit, "c b"),
            ("a c", Edit, "c b"),
            ("c", Edit, "b"),
            ("b c", Edit, "b c"),
            ("", Edit, "b"),
            ("nopass", Edit, "nopass"),
            ("c", Restored, "b"),
            ("nodepass", Restored, "nodepass"),
            ("c", Outdated, "c"),
            ("c", Initial, "c"),
            ("c", Noted, "c"),
            ("a", Withdrawn, "nodepass"),
            ("c", Withdrawn, "c"),
            ("a c", Withdrawn, "a c"),
        ] {
            let given = (verdict != Withdrawn).then_some([0xbb; 32]);
            let changed = users(before).with_declared_password(given, former, &history, verdict);
            assert_eq!(changed.unwrap_or(users(before)), users(after), "{before}, {verdict:?}");
        }
    }
}
