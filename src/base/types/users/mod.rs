//! Users and their rights (Redis: ACL). They are a part of the replicated state, so all nodes agree
//! on them at each index of the log.
//!
//! A user is the sum of its *rules*, words such as `on`, `~cache:*` or `+@read` (`rules`). The log
//! holds the rules of each change, and a snapshot the rules that make up each user. No rule depends
//! on the program's table of commands: names of commands and categories are kept as text, and their
//! meaning is looked up when a command is called (`protocol/command/rights.rs`). So an older and a
//! newer program agree on the state.
//!
//! A cluster begins without users but `default`, who may do everything and whose password is that
//! of the node (`--requirepass`). Only SHA-256 digests of passwords get here. `waiver` decides
//! between that password and a `default` with `nopass`, and `declared_password` applies an edit of
//! it.

mod declared_password;
mod file;
mod rules;
mod waiver;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use bytes::BufMut;
use xxhash_rust::xxh3::xxh3_64;

use super::declarations::Declarations;
use super::patterns::Patterns;
use super::{Database, Index, Level, Metadata, Replicated};
use crate::clock::Now;
use crate::codec::{ByteForm, Malformed, Reader, put_bytes};

pub use file::{AclFile, AclFileUse};
pub use rules::{
    RuleError, hashed_rule, is_removal_at_node, is_user_name, removal_at_node, rule_level,
    split_rules,
};
pub use waiver::is_waiver_rule;

/// The most users of a cluster.
const USERS_MAX: usize = 10_000;

/// The most bytes that the rules of one user take.
const USER_BYTES_MAX: usize = 64 << 10;

/// Set in the encoded number of lives if records of files follow the users.
const HAS_FILES: u64 = 1 << 62;

/// One user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// True if the user may log in and call commands.
    pub is_on: bool,
    /// Any password is right.
    pub needs_no_password: bool,
    /// The password that the node was started with is right. If it was started without one and the
    /// user has no other, any password is right.
    pub has_node_password: bool,
    /// SHA-256 digests of the passwords.
    pub passwords: Vec<[u8; 32]>,
    /// A command is allowed if one of these allows all of it: first the user's own, then its
    /// selectors.
    pub grants: Vec<Grants>,
    /// Another one for a user who was deleted or disabled in between: connections of an earlier
    /// life end.
    pub life: u64,
}

/// What one selector allows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    /// The keys.
    pub keys: Patterns<KeyAccess>,
    /// The channels.
    pub channels: Patterns<()>,
    /// The numbers of the databases, ascending. `None` for all. As in Valkey, they need not exist.
    pub databases: Option<Vec<u32>>,
    /// True if every command is allowed that `commands` do not mention.
    pub all_commands: bool,
    /// Names of commands, subcommands (`config|get`) and categories (`@read`), in lower case, and
    /// whether each is allowed. The last one that concerns a command decides.
    pub commands: Vec<(bool, String)>,
}

/// What may be done with keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyAccess {
    /// They may be read.
    pub reads: bool,
    /// They may be written.
    pub writes: bool,
}

/// The most steps of a match between a name and one pattern. Clients choose the names.
const MATCH_STEPS_MAX: u64 = 1_000_000;

impl Grants {
    /// True if nothing is forbidden.
    fn are_unlimited(&self) -> bool {
        self.all_commands
            && self.commands.is_empty()
            && self.allow_all_keys()
            && self.allow_all_channels()
            && self.databases.is_none()
    }

    /// True if these allow all that `former` does. It compares the rules, so it may miss that a new
    /// pattern or category includes a former one.
    fn include(&self, former: &Grants) -> bool {
        self.include_commands(former)
            && self.include_databases(former)
            && former.keys.iter().all(|(pattern, wanted)| self.include_keys(pattern, *wanted))
            && former.channels.iter().all(|(pattern, ())| self.include_channels(pattern))
    }

    /// True if these allow `wanted` for this very pattern, or for all keys.
    pub fn include_keys(&self, pattern: &[u8], wanted: KeyAccess) -> bool {
        let rights = [self.keys.of_all_names(), self.keys.get(pattern)];
        rights.into_iter().flatten().any(|access| access.covers(wanted))
    }

    /// True if these allow this very pattern, or all channels.
    pub fn include_channels(&self, pattern: &[u8]) -> bool {
        self.allow_all_channels() || self.channels.get(pattern).is_some()
    }

    /// True if these allow all databases that `former` does.
    pub fn include_databases(&self, former: &Grants) -> bool {
        self.databases == former.databases
            || Database::all().all(|it| self.allow_database(it) || !former.allow_database(it))
    }

    /// True if these allow all commands, or differ from `former` only by final rules that allow.
    fn include_commands(&self, former: &Grants) -> bool {
        let allows = self.commands.iter().rev().take_while(|(is_allowed, _)| *is_allowed).count();
        let (earlier, last) = self.commands.split_at(self.commands.len() - allows);
        // A rule replaces the earlier ones for its name, and for that command's subcommands.
        let allowed: BTreeSet<&str> = last.iter().map(|(_, name)| &**name).collect();
        let is_replaced = |name: &str| {
            allowed.contains(name)
                || name.split_once('|').is_some_and(|(command, _)| allowed.contains(command))
        };
        let kept = former.commands.iter().filter(|(_, name)| !is_replaced(name));
        self.all_commands && earlier.is_empty()
            || self.all_commands == former.all_commands && kept.eq(earlier)
    }

    /// True if this database may be used.
    pub fn allow_database(&self, database: Database) -> bool {
        self.databases.as_ref().is_none_or(|numbers| numbers.contains(&database.0.into()))
    }

    /// True if all keys may be read and written.
    pub fn allow_all_keys(&self) -> bool {
        self.keys.of_all_names().is_some_and(|access| access.reads && access.writes)
    }

    /// True if all channels are allowed.
    pub fn allow_all_channels(&self) -> bool {
        self.channels.of_all_names().is_some()
    }

    /// True if the key `name` may be used in this way.
    pub fn allow_key(&self, name: &[u8], wanted: KeyAccess) -> bool {
        let visit = |_: &[u8], access: &KeyAccess| match access.covers(wanted) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        };
        self.keys.for_each_match(name, MATCH_STEPS_MAX, visit).is_break()
    }

    /// True if the channel `name` is allowed.
    pub fn allow_channel(&self, name: &[u8]) -> bool {
        let visit = |_: &[u8], (): &()| ControlFlow::Break(());
        self.channels.for_each_match(name, MATCH_STEPS_MAX, visit).is_break()
    }
}

impl KeyAccess {
    /// Everything.
    pub const FULL: KeyAccess = KeyAccess { reads: true, writes: true };

    /// Only reading.
    pub const READ: KeyAccess = KeyAccess { reads: true, writes: false };

    /// True if nothing is `wanted` beyond this.
    pub fn covers(self, wanted: KeyAccess) -> bool {
        self.reads >= wanted.reads && self.writes >= wanted.writes
    }
}

impl User {
    /// A new user, who may do nothing.
    pub fn new() -> User {
        User {
            is_on: false,
            needs_no_password: false,
            has_node_password: false,
            passwords: Vec::new(),
            grants: vec![Grants::default()],
            life: 0,
        }
    }

    /// The user `default` before anyone has changed it.
    fn initial() -> User {
        let mut grants = Grants { all_commands: true, ..Grants::default() };
        grants.keys.get_or_add(b"*", || KeyAccess::FULL);
        grants.channels.get_or_add(b"*", || ());
        User { is_on: true, has_node_password: true, grants: vec![grants], ..User::new() }
    }

    /// True if a password with the digest `guess` is right on a node whose own password has the
    /// digest `node`.
    pub fn accepts(&self, guess: &[u8; 32], node: Option<&[u8; 32]>) -> bool {
        // No early exit: the time must not tell how many leading bytes are right.
        let is_same = |own: &[u8; 32]| {
            own.iter().zip(guess).fold(0, |sum, (own, other)| sum | (own ^ other)) == 0
        };
        let of_node = node.filter(|_| self.has_node_password);
        let found = self.passwords.iter().chain(of_node).filter(|own| is_same(own)).count();
        found > 0 || self.accepts_any(node.is_some())
    }

    /// True if any password is right, on a node that has a password itself or not.
    pub fn accepts_any(&self, has_node_password: bool) -> bool {
        let is_open = self.has_node_password && !has_node_password && self.passwords.is_empty();
        self.needs_no_password || is_open
    }

    /// True if there is nothing that the user may not do.
    pub fn is_unlimited(&self) -> bool {
        self.is_on && self.grants.iter().any(Grants::are_unlimited)
    }

    /// True if a connection of the user `former` has certainly lost no right by becoming this user.
    pub fn keeps_rights_of(&self, former: &User) -> bool {
        let mut selectors = self.grants.iter().zip(&former.grants);
        !former.is_on
            || self.is_on
                && self.life == former.life
                && self.grants.len() >= former.grants.len()
                && selectors.all(|(own, former)| own.include(former))
    }

    /// True if one of its selectors is kept to some databases.
    pub fn has_database_rules(&self) -> bool {
        self.grants.iter().any(|grants| grants.databases.is_some())
    }

    /// The same user with the node's password among its own: `node` is its digest, if there is one.
    pub fn at_node(&self, node: Option<[u8; 32]>) -> User {
        let mut user = self.clone();
        if std::mem::take(&mut user.has_node_password) {
            user.needs_no_password = self.accepts_any(node.is_some());
            user.passwords.extend(node.filter(|node| !self.passwords.contains(node)));
        }
        user
    }
}

impl Default for User {
    fn default() -> User {
        User::new()
    }
}

/// See [`User::initial`].
static INITIAL: LazyLock<Arc<User>> = LazyLock::new(|| Arc::new(User::initial()));

/// The users of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    /// By name. `default` is missing until someone changes it.
    list: BTreeMap<Arc<str>, Arc<User>>,
    /// The lives that users have had.
    lives: u64,
    /// The ACL files that nodes have presented, the latest last.
    files: Declarations,
}

impl Users {
    /// The name of the user that every connection begins with.
    pub const DEFAULT: &str = "default";

    /// The user `name`.
    pub fn get(&self, name: &str) -> Option<Arc<User>> {
        let initial = || (name == Users::DEFAULT).then(|| Arc::clone(&INITIAL));
        self.list.get(name).cloned().or_else(initial)
    }

    /// The first enabled user among those with these names.
    pub fn first_enabled<'n>(&self, names: &'n [String]) -> Option<(&'n str, Arc<User>)> {
        names.iter().find_map(|name| Some((&**name, self.get(name).filter(|user| user.is_on)?)))
    }

    /// True if a client must log in before it may do anything. `node` is the digest of the
    /// node's password.
    pub fn need_login(&self, node: Option<[u8; 32]>) -> bool {
        let default = self.effective(Users::DEFAULT, node);
        default.is_none_or(|user| !user.is_on || !user.accepts_any(node.is_some()))
    }

    /// All users with their names, in the order of these.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Arc<User>)> {
        let is_missing = !self.list.contains_key(Users::DEFAULT);
        let initial = is_missing.then(|| (Users::DEFAULT, Arc::clone(&INITIAL)));
        let mut all: Vec<_> =
            self.list.iter().map(|(name, user)| (&**name, Arc::clone(user))).collect();
        all.extend(initial);
        all.sort_by_key(|(name, _)| *name);
        all.into_iter()
    }

    /// Changes a user by rules, all of them or none, or makes a new one.
    ///
    /// # Errors
    /// The number of a rule and why it does not fit, or [`RuleError::TooMuch`] behind the last one.
    pub fn change<'r>(
        &mut self,
        name: &str,
        rules: impl IntoIterator<Item = &'r [u8]>,
    ) -> Result<(), (usize, RuleError)> {
        let user = self.changed(name, rules)?;
        self.lives = self.lives.max(user.life);
        self.list.insert(name.into(), Arc::new(user));
        Ok(())
    }

    /// The user that [`Users::change`] would make.
    ///
    /// # Errors
    /// The same.
    pub fn changed<'r>(
        &self,
        name: &str,
        rules: impl IntoIterator<Item = &'r [u8]>,
    ) -> Result<User, (usize, RuleError)> {
        let former = self.get(name);
        let life = former.as_ref().map_or(self.lives + 1, |user| user.life);
        let mut user = former.map(Arc::unwrap_or_clone).unwrap_or_default();
        let mut count = 0;
        for rule in rules {
            user.change(rule).map_err(|error| (count, error))?;
            count += 1;
        }
        let is_crowded = self.list.len() >= USERS_MAX && !self.list.contains_key(name);
        if is_crowded || user.rules().len() > USER_BYTES_MAX {
            return Err((count, RuleError::TooMuch));
        }
        user.life = if user.is_on { life } else { self.lives + 1 };
        Ok(user)
    }

    /// The users for a group at this feature level, if it could not read these. A selector that is
    /// kept to databases allows nothing there: without its rule it would allow all databases.
    pub fn downgraded(&self, level: Level) -> Option<Users> {
        let has_rules = || self.list.values().any(|user| user.has_database_rules());
        if level.rules().has_tenants || self.files.is_empty() && !has_rules() {
            return None;
        }
        let mut users = self.clone();
        users.files = Declarations::default();
        for user in users.list.values_mut().filter(|user| user.has_database_rules()) {
            for grants in &mut Arc::make_mut(user).grants {
                if grants.databases.is_some() {
                    *grants = Grants::default();
                }
            }
        }
        Some(users)
    }

    /// Deletes a user; false if there is none. `default` stays.
    pub fn delete(&mut self, name: &str) -> bool {
        name != Users::DEFAULT && self.list.remove(name).is_some()
    }
}

/// The events that a node waits for before it trusts its users.
#[derive(Debug, Default)]
pub struct AwaitedUsers {
    /// The index of [`Replicated::wait_for`]; 0 once that is applied.
    index: AtomicU64,
    /// True until the cluster has taken the node's ACL file.
    file: AtomicBool,
    /// The end of the node's lease (`service/lease.rs`), in the microseconds of [`Now`].
    lease_end: AtomicU64,
}

impl Metadata for Users {
    const LEVEL: Level = Level::USERS;
    const TRIGGERS_GOSSIP: bool = true;

    type Local = AwaitedUsers;

    fn digest(&self) -> u64 {
        xxh3_64(&self.to_bytes())
    }

    /// Users have limits of their own.
    fn memory(&self) -> usize {
        0
    }
}

impl ByteForm for Users {
    /// Appends the byte form: number of lives u64, count u32; then for each user its life u64, its
    /// name and its rules, both behind their lengths u32; then the records of files, if any.
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.lives | if self.files.is_empty() { 0 } else { HAS_FILES });
        out.put_u32_le(self.list.len() as u32);
        for (name, user) in &self.list {
            out.put_u64_le(user.life);
            put_bytes(out, name.as_bytes());
            put_bytes(out, &user.rules());
        }
        if !self.files.is_empty() {
            self.files.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Users, Malformed> {
        let mut list = BTreeMap::<Arc<str>, Arc<User>>::new();
        let lives = reader.u64("lives of users")?;
        let (has_files, lives) = (lives & HAS_FILES != 0, lives & !HAS_FILES);
        for _ in 0..reader.count(16, "users")? {
            let life = reader.u64("life of a user")?;
            let name = std::str::from_utf8(reader.bytes("name of a user")?);
            let name = name.ok().filter(|name| is_user_name(name));
            let name = name.ok_or(Malformed("name of a user"))?;
            let rules = reader.bytes("rules of a user")?;
            let mut user = User::from_rules(rules).ok_or(Malformed("rules of a user"))?;
            user.life = life;
            if life > lives {
                return Err(Malformed("life of a user"));
            }
            if list.last_key_value().is_some_and(|(last, _)| &**last >= name) {
                return Err(Malformed("users"));
            }
            list.insert(name.into(), Arc::new(user));
        }
        let files = if has_files { ByteForm::take(reader)? } else { Declarations::default() };
        if has_files && files.is_empty() {
            return Err(Malformed("files of users"));
        }
        // Without users there is nothing to be written.
        let users = Users { list, lives, files };
        if users.is_default() { Err(Malformed("users")) } else { Ok(users) }
    }
}

/// The users as of the last applied entry, which every connection of a node reads.
pub type SharedUsers = Arc<Replicated<Users>>;

impl Replicated<Users> {
    /// The users are not known before the log is applied up to `index`, because it may hold a later
    /// change; with `Index::MAX` not before somebody knows that index.
    pub fn wait_for(&self, index: Index) {
        self.local.index.store(index, Ordering::Relaxed);
        self.advance_revision();
    }

    /// True while nobody knows up to which index the log must be applied.
    pub fn waits_for_all(&self) -> bool {
        self.local.index.load(Ordering::Relaxed) == Index::MAX
    }

    /// True unless the users may be older than those that the node has had before.
    pub fn are_current(&self) -> bool {
        self.local.index.load(Ordering::Relaxed) == 0
    }

    /// Sets whether the cluster has yet to take the node's ACL file.
    pub fn set_awaits_file(&self, awaits_file: bool) {
        // Pairs with the load in `are_known`: a connection that passes there gets the file's users.
        self.local.file.store(awaits_file, Ordering::Release);
        self.advance_revision();
    }

    /// True if connections may go by these users.
    pub fn are_known(&self) -> bool {
        !self.local.file.load(Ordering::Acquire) && self.are_current()
    }

    /// Until this time, these users have each revocation that a client has seen acknowledged.
    #[inline]
    pub fn lease_end(&self) -> Now {
        // Pairs with the release in `extend_lease`: the reader then gets the users of that lease.
        Now(self.local.lease_end.load(Ordering::Acquire))
    }

    /// Lets the lease last at least until `end`.
    pub fn extend_lease(&self, end: Now) {
        self.local.lease_end.fetch_max(end.0, Ordering::Release);
    }

    /// The log is applied up to `index`.
    pub fn applied(&self, index: Index) {
        if !self.are_current() && index >= self.local.index.load(Ordering::Relaxed) {
            self.complete();
        }
    }

    /// This node has all that the cluster knew when the node joined it.
    pub fn complete(&self) {
        self.local.index.store(0, Ordering::Relaxed);
        // Connections look again.
        self.advance_revision();
    }
}

#[cfg(test)]
mod tests;
