//! The users of the cluster as the sessions of one node see them, and the node's list of refused
//! requests (ACL LOG).

use std::collections::VecDeque;
use std::sync::Arc;

use nodesync_base::allocations::drop_and_check;
use nodesync_base::types::{Replicated, SharedUsers, UnixTime};
use nodesync_commands::table::Reply;
use nodesync_search::Catalog;
use parking_lot::Mutex;

use crate::server::audit::{AuditLog, AuditedClient};
use crate::server::renames::Renames;

/// The most refusals that a node remembers (Redis: acllog-max-len).
const REFUSALS_MAX: usize = 128;

/// Their memory, which no limit counts. Each text is cut, and the longest is the client's name.
const REFUSALS_BYTES_MAX: usize = 512 << 10;

/// An equal refusal within this time is counted in the same entry.
const SAME_MILLIS: u64 = 60_000;

/// The users, and the refused requests. All sessions of a node share them.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The users as of the last applied entry.
    pub users: SharedUsers,
    /// The definitions of indexes, whose prefixes decide who may change them.
    pub catalog: Arc<Replicated<Catalog>>,
    /// True if the node's settings declare users. These may forbid even the health checks that
    /// other nodes serve before they know their users.
    pub has_declared_users: bool,
    /// The commands of `--rename-command`.
    pub renames: Renames,
    /// Set with `--audit-log`.
    pub audit: Option<Arc<AuditLog>>,
    refusals: Arc<Mutex<Refusals>>,
}

#[derive(Debug, Default)]
struct Refusals {
    /// The latest first.
    list: VecDeque<Entry>,
    next_id: i64,
    counts: [u64; 6],
}

/// The reason for a refusal, in the order of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A wrong password, or no such user.
    Auth,
    /// The user may not use a database.
    Database,
    /// The user may not call the command.
    Command,
    /// The user may not use a key in this way.
    Key,
    /// The user may not use a channel.
    Channel,
    /// The client's certificate names no enabled user.
    Certificate,
}

/// One refusal.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The check that has failed.
    pub reason: Reason,
    /// `toplevel`, `multi` for a command of a transaction, or `lua` for one of a script.
    pub context: &'static str,
    /// The command, key or channel.
    pub object: String,
    /// The name of the refused user.
    pub user: String,
    /// The client as CLIENT LIST begins to describe it.
    pub client: String,
    /// The time of the request.
    pub at: UnixTime,
}

/// An entry of ACL LOG: equal refusals within a short time.
#[derive(Debug)]
struct Entry {
    id: i64,
    count: i64,
    since: UnixTime,
    /// The latest of the equal refusals.
    refusal: Refusal,
}

impl Entry {
    fn reply(&self, now: UnixTime) -> Reply {
        let Refusal { reason, context, object, user, client, at } = &self.refusal;
        let age = now.0.saturating_sub(at.0);
        let time = |at: &UnixTime| Reply::Integer(at.0.cast_signed());
        let fields = [
            ("count", Reply::Integer(self.count)),
            ("reason", Reply::text(reason.as_str())),
            ("context", Reply::text(*context)),
            ("object", Reply::text(object.clone())),
            ("username", Reply::text(user.clone())),
            ("age-seconds", Reply::text(format!("{}.{:03}", age / 1000, age % 1000))),
            ("client-info", Reply::text(client.clone())),
            ("entry-id", Reply::Integer(self.id)),
            ("timestamp-created", time(&self.since)),
            ("timestamp-last-updated", time(at)),
        ];
        Reply::fields(fields)
    }
}

impl Reason {
    /// In Redis's words.
    pub(crate) fn as_str(self) -> &'static str {
        ["auth", "database", "command", "key", "channel", "tls-cert"][self as usize]
    }
}

impl Access {
    /// Access for the users and the indexes in the store.
    pub fn new(users: SharedUsers, catalog: Arc<Replicated<Catalog>>) -> Access {
        Access { users, catalog, ..Access::default() }
    }

    /// The client at an address, if the node has an audit log.
    pub fn audited(&self, address: impl FnOnce() -> String) -> Option<Arc<AuditedClient>> {
        Some(Arc::new(AuditedClient { log: self.audit.clone()?, address: address() }))
    }

    /// The number of refusals for this reason since the process started.
    pub fn refused(&self, reason: Reason) -> u64 {
        self.refusals.lock().counts[reason as usize]
    }

    /// Records a refusal.
    pub(crate) fn note(&self, refusal: Refusal) {
        let mut refusals = self.refusals.lock();
        let Refusals { list, next_id, counts } = &mut *refusals;
        counts[refusal.reason as usize] += 1;
        let is_same = |entry: &Entry| {
            let Refusal { reason, context, object, user, at, .. } = &entry.refusal;
            (reason, context, object, user)
                == (&refusal.reason, &refusal.context, &refusal.object, &refusal.user)
                && refusal.at.0.abs_diff(at.0) <= SAME_MILLIS
        };
        let known = list.iter().position(is_same).and_then(|place| list.remove(place));
        let entry = known.unwrap_or_else(|| {
            *next_id += 1;
            Entry { id: *next_id - 1, count: 0, since: refusal.at, refusal: refusal.clone() }
        });
        list.push_front(Entry { count: entry.count + 1, refusal, ..entry });
        list.truncate(REFUSALS_MAX);
    }

    /// ACL LOG: the latest refusals, as of `now`.
    pub(crate) fn log(&self, count: usize, now: UnixTime) -> Reply {
        Reply::Array(self.refusals.lock().list.iter().take(count).map(|it| it.reply(now)).collect())
    }

    /// ACL LOG RESET.
    pub(crate) fn forget(&self) {
        let list = std::mem::take(&mut self.refusals.lock().list);
        drop_and_check(list, 0, REFUSALS_BYTES_MAX, "the log of refusals");
    }
}
