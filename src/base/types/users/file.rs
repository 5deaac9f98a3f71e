//! The users of an ACL file, and the rule by which the files of several nodes take effect.
//!
//! Redis loads its file at each start. Here the restart of any one node would then undo ACL SETUSER
//! on all nodes, and a node with yesterday's file would bring revoked passwords back. So the
//! cluster remembers the files of its nodes, and a start loads only a file that is news.

use std::collections::BTreeMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{RuleError, Users, is_user_name, split_rules};
use crate::codec::{ByteForm, byte_form, owned_form};
use crate::types::declarations::Declaration;

/// The node in the record of an announced file, which is on no disk yet.
const NO_NODE: u64 = 0;

/// The users that a file declares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFile {
    /// The [rules](super::User::rules) of each user, by its name.
    pub rules: BTreeMap<String, Bytes>,
}

/// The reason why a node presents its file to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclFileUse {
    /// The node starts. The file is loaded if it is news.
    Start,
    /// ACL LOAD.
    Load,
    /// ACL SAVE has written the file. It changes no user, and counts as loaded unless it is stale.
    Save,
    /// ACL SAVE is about to write the file, which is no news from now on. Otherwise a lost `Save`
    /// would leave a file that looks edited, and the next start would undo all later changes.
    Announce,
}

byte_form!(struct AclFile { rules });
owned_form!(AclFile);
byte_form!(enum AclFileUse { 0 Start, 1 Load, 2 Save, 3 Announce });
owned_form!(AclFileUse);

impl AclFile {
    /// Identifies the users, whatever the comments and the order of their lines are.
    pub fn digest(&self) -> u64 {
        xxh3_64(&self.to_bytes())
    }
}

impl Users {
    /// The digest of the latest file that this node has presented.
    pub fn file_of(&self, node: u64) -> Option<u64> {
        self.files.latest_of(node)
    }

    /// True if a start of this node would load the file with this digest.
    pub fn is_news(&self, node: u64, digest: u64) -> bool {
        self.files.is_news(node, digest)
    }

    /// True if the users are exactly those of this node's latest file, or of a later one.
    pub fn are_declared(&self, node: u64) -> bool {
        let rules = self.iter().map(|(name, user)| (name.to_owned(), user.rules().into()));
        let mut file = AclFile { rules: rules.collect() };
        let with_default = file.digest();
        file.rules.remove(Users::DEFAULT);
        !self.is_news(node, with_default) || !self.is_news(node, file.digest())
    }

    /// True if loading this file would change a user.
    pub fn differ_from(&self, file: &AclFile) -> bool {
        self.replaced_by(file).as_ref() != Ok(self)
    }

    /// All users as the text of an ACL file. `password` is the digest of the node's password.
    pub fn to_file_text(&self, password: Option<[u8; 32]>) -> Vec<u8> {
        let mut text = Vec::new();
        // ACL LOAD would take an overridden `nopass` for a deliberate one. Without its line,
        // `default` stays as it is.
        for (name, user) in self.iter().filter(|(name, _)| !self.is_overridden(name, password)) {
            text.extend([b"user ", name.as_bytes(), b" ", &user.rules(), b"\n"].concat());
        }
        text
    }

    /// Takes the file of a node. Returns true if it counts as loaded.
    ///
    /// # Errors
    /// A user of the file does not fit. Nothing has changed then.
    pub fn take_file(
        &mut self,
        node: u64,
        file: &AclFile,
        usage: AclFileUse,
    ) -> Result<bool, RuleError> {
        let digest = file.digest();
        // A mere restart, or a repeated request.
        if usage == AclFileUse::Start && self.file_of(node) == Some(digest) {
            return Ok(false);
        }
        let was_loaded = match usage {
            AclFileUse::Start => self.is_news(node, digest),
            AclFileUse::Load => true,
            AclFileUse::Save => !self.differ_from(file),
            AclFileUse::Announce => {
                if !self.differ_from(file) {
                    self.files.remember(Declaration { node: NO_NODE, digest, was_loaded: true });
                }
                return Ok(false);
            }
        };
        if was_loaded && usage != AclFileUse::Save {
            *self = self.replaced_by(file)?;
        }
        self.files.remember(Declaration { node, digest, was_loaded });
        Ok(was_loaded)
    }

    fn replaced_by(&self, file: &AclFile) -> Result<Users, RuleError> {
        let mut users = self.clone();
        // Redis resets a `default` that the file lacks, and so opens the server to everybody.
        users.list.retain(|name, _| &**name == Users::DEFAULT || file.rules.contains_key(&**name));
        for (name, rules) in &file.rules {
            if !is_user_name(name) {
                return Err(RuleError::Syntax);
            }
            if users.get(name).is_none_or(|user| user.rules() != rules[..]) {
                let rules = [&b"reset"[..]].into_iter().chain(split_rules(rules));
                users.change(name, rules).map_err(|(_, error)| error)?;
            }
        }
        Ok(users)
    }
}

#[cfg(test)]
mod tests {
    use super::AclFileUse::{Load, Save, Start};
    use super::*;
    use crate::types::Level;

    fn file(user: &str) -> AclFile {
        AclFile { rules: [(user.to_owned(), Bytes::from("on"))].into() }
    }

    #[test]
    fn a_start_loads_only_a_file_that_is_news() {
        let mut users = Users::default();
        for (node, presented, usage, holds, case) in [
            (1, "a", Start, "a", "the first start"),
            (2, "a", Start, "a", "its peer"),
            (1, "b", Start, "b", "an edited file"),
            (2, "a", Start, "b", "a restart before the edit has reached the node"),
            (3, "a", Start, "b", "a new node with an old file"),
            (1, "c", Load, "c", "ACL LOAD"),
            (2, "b", Start, "c", "an edit that has been overtaken"),
            (2, "a", Start, "a", "a rollback"),
            (1, "c", Load, "c", "ACL LOAD of an unchanged file"),
            (3, "d", Save, "c", "ACL SAVE"),
            (3, "d", Start, "c", "a restart after it"),
        ] {
            users.take_file(node, &file(presented), usage).unwrap();
            assert_eq!(Vec::from_iter(users.list.keys().map(|it| &**it)), [holds], "{case}");
            assert_eq!(users.file_of(node), Some(file(presented).digest()), "{case}");
            assert_eq!(Users::from_bytes(&users.to_bytes()).unwrap(), users, "{case}");
        }
        let older = users.downgraded(Level::SEARCH).unwrap();
        assert_eq!(older, Users { files: Default::default(), ..users });
    }
}
