//! ACL users are replicated in the log, so they can change under a node's open connections, and a
//! starting node may know outdated users. This file decides when the node's users are current,
//! closes the connections that a change has deprived of their rights, and logs each change. It also
//! makes the passwords of ACL GENPASS.

use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{
    Entry, Index, Payload, Proposal, SharedUsers, User, Users, is_waiver_rule,
};
use nodesync_commands::{ChangeUser, Command, Foreign};
use nodesync_protocol::Reply;
use nodesync_raft::replica::{RoleName, Status};

use crate::state::shared::Shared;

/// A change is logged only if it is younger than this. An older change comes from the replay of a
/// restarted node, which has logged it before.
const RECENT_MILLIS: u64 = 60_000;

/// The longest time that clients wait until an edited `--requirepass` has reached the users. The
/// Raft group that keeps the users for the whole cluster may be down.
const PASSWORD_WAIT_MAX: Duration = Duration::from_secs(5);

/// The most new rules of a user that one log line shows.
const RULES_SHOWN: usize = 20;

/// ACL GENPASS: a random text of hexadecimal digits.
pub fn new_password(digits: usize) -> Reply {
    let mut bytes = vec![0; digits.div_ceil(2)];
    if let Err(error) = getrandom::fill(&mut bytes) {
        return Reply::error(format!("ERR no random numbers: {error}"));
    }
    let mut text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    text.truncate(digits);
    Reply::text(text)
}

/// An entry that changes users, while it is applied.
pub struct UserChange<'a> {
    proposal: &'a Proposal,
    /// The named users before the change, in the order of the entry. Keeping the list of all users
    /// instead would make the change copy it.
    before: Vec<Option<Arc<User>>>,
}

impl UserChange<'_> {
    /// `None` if `entry` changes no users, or is old.
    pub fn begin<'a>(shared: &Shared, entry: &'a Entry) -> Option<UserChange<'a>> {
        let Payload::Batch { stamp, proposal } = &entry.payload else { return None };
        let is_new = || stamp.time.0 + RECENT_MILLIS > wall_micros() / 1000;
        if !Command::changes_users(&proposal.commands) || !is_new() {
            return None;
        }
        let users = shared.store.users().get();
        let before = changes(proposal).map(|(_, name, _)| find(&users, name)).collect();
        Some(UserChange { proposal, before })
    }

    /// Logs which user has changed which user. The length is limited, as for all log lines that
    /// clients cause.
    pub fn log(&self, shared: &Shared) {
        let after = shared.store.users().get();
        for ((by, name, rules), before) in changes(self.proposal).zip(&self.before) {
            if *before == find(&after, name) {
                continue;
            }
            let (node, by, name) = (self.proposal.id.node, shown(by), shown(name));
            let change = rules.map_or("deleted".into(), |rules| describe(&rules));
            shared.log_limiter.warn(&format!("User {name} was {change} (by {by} on node {node})"));
        }
    }
}

/// The user who makes the change, the changed user, and its new rules. The rules are `None` if the
/// user is deleted.
type UserEdit<'a> = (&'a [u8], &'a [u8], Option<Vec<&'a [u8]>>);

fn changes(proposal: &Proposal) -> impl Iterator<Item = UserEdit<'_>> {
    let commands = Command::decode_all(&proposal.commands).map_while(Result::ok);
    let commands = commands.flat_map(|command| match command {
        // A request that a node of another Raft group has forwarded.
        Command::Foreign(Foreign { commands, .. }) => {
            Command::decode_all(commands).flatten().collect()
        }
        command => vec![command],
    });
    commands.filter_map(|command| match command {
        Command::ChangeUser(ChangeUser { by, name, rules }) => Some((by, name, rules)),
        _ => None,
    })
}

fn find(users: &Users, name: &[u8]) -> Option<Arc<User>> {
    users.get(std::str::from_utf8(name).ok()?)
}

fn shown(word: &[u8]) -> String {
    String::from_utf8_lossy(word).escape_debug().to_string()
}

/// Describes rules for the log, without the digests of passwords.
fn describe(rules: &[&[u8]]) -> String {
    let rule = |rule: &&[u8]| match rule.first() {
        Some(b'#' | b'!') => format!("{}(digest)", char::from(rule[0])),
        _ if is_waiver_rule(rule) => "(waiver of --requirepass)".into(),
        _ => shown(rule),
    };
    let listed: Vec<String> = rules.iter().take(RULES_SHOWN).map(rule).collect();
    let more = if rules.len() > RULES_SHOWN { " …" } else { "" };
    format!("changed: {}{more}", listed.join(" "))
}

/// Checks whether the node knows the latest users again: the users that the cluster had when this
/// node met the leader. `waits_for_all` is true until the log index of those users is known.
fn learn(users: &SharedUsers, status: &Status, applied: Index) {
    // Without a majority, the node continues with the users that it knows.
    let has_met = status.leader.is_some() || !status.quorum;
    let last = status.last.max(status.leader_last);
    if users.waits_for_all() && status.role != RoleName::Joining && has_met {
        users.wait_for(last.max(1));
    }
    if !users.waits_for_all() {
        users.applied(applied);
        // The awaited entry may have been truncated from the log.
        if applied >= last {
            users.complete();
        }
    }
}

/// The clients that a node admits before it has caught up with its cluster.
///
/// A node that has never had users admits clients at once. But the cluster may have got a password
/// while the node was down or empty, and a change of the password ends no login by itself.
pub struct EarlyLogins {
    /// The users by which the node has admitted clients. `None` once those logins are final.
    users: Option<Arc<Users>>,
    revision: u64,
    /// True until the node's group has entered the cluster that it extends.
    is_outside: bool,
}

impl EarlyLogins {
    /// Begins before the node applies its first entry.
    pub fn new(shared: &Shared) -> EarlyLogins {
        let users = shared.store.users();
        EarlyLogins {
            revision: users.revision(),
            users: users.are_current().then(|| users.get()),
            is_outside: shared.is_outside(),
        }
    }

    /// Takes an entry or a snapshot that has followed the entry `previous`. Closes all clients if
    /// it shows that their logins were outdated.
    #[inline]
    pub fn applied(&mut self, shared: &Shared, previous: Index, is_own: bool) {
        let was_outside = self.is_outside;
        self.is_outside = was_outside && shared.is_outside();
        let (Some(early), users) = (&self.users, shared.store.users()) else { return };
        let revision = users.revision();
        if mem::replace(&mut self.revision, revision) == revision || *early == users.get() {
            return;
        }
        let is_from_before_start = shared.core.first_leader_last().is_none_or(|it| previous < it);
        if !was_outside && (is_own || !is_from_before_start) {
            self.users = None;
            return;
        }
        // Further changes may follow, so no client logs in before the node has them all.
        if users.are_current() {
            users.wait_for(Index::MAX);
        }
        if early.get(Users::DEFAULT) != users.get().get(Users::DEFAULT) {
            shared.clients.list().iter().for_each(|client| client.evict());
            self.users = None;
        }
    }
}

/// Closes idle connections whose users have changed. A connection that executes commands notices
/// the change by itself, but one that only waits or listens does not.
#[derive(Default)]
pub struct UserWatch {
    revision: u64,
    /// The number of remaining checks. One is not enough: a connection may have subscribed with its
    /// old rights, and not have registered that yet.
    checks_left: u8,
    /// The users at the end of the latest series of checks.
    checked: Arc<Users>,
    /// The warning about `--requirepass` that applies, and that the log has shown already.
    password_warning: Option<&'static str>,
    /// The time at which the node has caught up, and clients have begun to wait for its password.
    held_since: Option<Instant>,
}

impl UserWatch {
    /// Updates whether the users are current, and closes connections whose users have changed. The
    /// housekeeping thread calls it.
    pub fn look(&mut self, shared: &Shared) {
        let users = shared.store.users();
        let status = shared.core.status();
        // A node that has lost its directory now gets the state of a cluster that has users.
        if users.are_current() && status.role == RoleName::Joining && status.last > 0 {
            users.wait_for(Index::MAX);
        }
        if !users.are_current() && !self.awaits_password(shared, &status) {
            learn(users, &status, shared.store.applied());
        }
        let revision = users.revision();
        if revision != self.revision {
            (self.revision, self.checks_left) = (revision, 2);
            self.compare_passwords(shared);
        }
        if self.checks_left > 0 {
            self.checks_left -= 1;
            let users = users.get();
            if self.may_end_clients(shared, &users) {
                let clients = shared.clients.list();
                let ended = clients.iter().filter(|client| client.latest().1.is_ended_by(&users));
                ended.for_each(|client| client.evict());
            }
            if self.checks_left == 0 {
                self.checked = users;
            }
        }
    }

    /// True if a user that has clients has changed. Only then must the clients be visited.
    fn may_end_clients(&self, shared: &Shared, users: &Users) -> bool {
        let has_changed = |name: &str| match (self.checked.get(name), users.get(name)) {
            (Some(former), Some(user)) => !Arc::ptr_eq(&former, &user),
            _ => true,
        };
        // An unauthenticated connection counts for no user, but acts as `default`.
        has_changed(Users::DEFAULT)
            || shared.clients.slots.users().iter().any(|name| has_changed(name))
    }

    /// True while the users may lack an edit of the node's password. The node's first clients would
    /// get `WRONGPASS` for the new password, and could log in with the old one.
    fn awaits_password(&mut self, shared: &Shared, status: &Status) -> bool {
        // Without a majority, the node continues with the users that it knows.
        if !status.quorum {
            return false;
        }
        // Only the current state shows whether the password is an edit, so wait for the replay of
        // the log (`awaited`). A restored cluster first has to agree on its feature level, the
        // version of the formats that all members understand.
        let lacks_level = shared.config.password.is_some() && shared.core.awaits_level();
        shared.core.awaited().is_some()
            || (lacks_level || shared.awaits_password())
                && self.held_since.get_or_insert_with(Instant::now).elapsed() < PASSWORD_WAIT_MAX
    }

    /// Warns once if `--requirepass` and the user `default` disagree.
    fn compare_passwords(&mut self, shared: &Shared) {
        let (users, node) = (shared.store.users(), shared.server_info.password_digest());
        let (Some(node), true) = (node, users.are_known()) else { return };
        let warning = password_warning(&users.get(), node);
        if let Some(text) = warning.filter(|_| warning != self.password_warning) {
            log::warn!(target: "NodeSync", "{text}");
        }
        self.password_warning = warning;
    }
}

/// The warning if the user `default` disagrees with the node's password, whose digest is `node`.
fn password_warning(users: &Users, node: [u8; 32]) -> Option<&'static str> {
    if users.is_overridden(Users::DEFAULT, Some(node)) {
        return Some(
            "The password of --requirepass overrides an older `nopass` of the user default: \
             clients need the password. `ACL SETUSER default nodepass` ends this warning",
        );
    }
    if users.is_password_waived(Some(node)) {
        return Some(
            "Clients need no password despite --requirepass, because the user default was opened: \
             `CONFIG SET requirepass PASSWORD` closes it",
        );
    }
    let default = users.get(Users::DEFAULT).unwrap_or_default();
    (!default.accepts(&node, Some(&node))).then_some(
        "The password of --requirepass is not one of the user default any more: clients and tools \
         need the one that the cluster was given since by a command, or by the settings of \
         another node",
    )
}
