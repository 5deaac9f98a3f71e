//! The access control that all connections of a node share: the cluster's ACL users, the renamed
//! commands, the audit log, and ACL LOG.
//!
//! ACL LOG lists this node's latest denied requests. As in Redis, equal denials within a minute
//! share one entry.

use std::collections::VecDeque;
use std::sync::Arc;

use nodesync_base::allocations::drop_and_check;
use nodesync_base::types::{Replicated, SharedUsers, UnixTime};
use nodesync_commands::table::Reply;
use nodesync_search::Catalog;
use parking_lot::Mutex;

use crate::server::audit::{AuditLog, AuditedClient};
use crate::server::renames::Renames;

/// The most entries of ACL LOG (Redis: acllog-max-len).
const ACL_LOG_LEN_MAX: usize = 128;

/// The most memory of ACL LOG, which no limit counts. Each text is cut; the longest is the client's
/// name.
const ACL_LOG_BYTES_MAX: usize = 512 << 10;

/// An equal denial within this time counts in the same entry.
const GROUPING_MS: u64 = 60_000;

/// The ACL users and ACL LOG. All connections of a node share them.
#[derive(Clone, Debug, Default)]
pub struct AccessControl {
    /// The users as of the last applied entry.
    pub users: SharedUsers,
    /// The definitions of search indexes. An index's key prefixes decide who may change it.
    pub catalog: Arc<Replicated<Catalog>>,
    /// True if the node's settings declare users. Such users may forbid even health checks, which a
    /// node otherwise serves before it knows its users.
    pub has_declared_users: bool,
    /// The commands of `--rename-command`.
    pub renames: Renames,
    /// The audit log, if the node runs with `--audit-log`.
    pub audit: Option<Arc<AuditLog>>,
    acl_log: Arc<Mutex<AclLog>>,
}

#[derive(Debug, Default)]
struct AclLog {
    /// The entries, the latest first.
    list: VecDeque<AclLogEntry>,
    next_id: i64,
    counts: [u64; 6],
}

/// The reason for a denial, in the order of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialReason {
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

/// One denied request.
#[derive(Clone, Debug)]
pub struct AclDenial {
    /// The check that has failed.
    pub reason: DenialReason,
    /// `toplevel`, `multi` inside a transaction, or `lua` inside a script.
    pub context: &'static str,
    /// The command, key or channel.
    pub object: String,
    /// The name of the refused user.
    pub user: String,
    /// The client's id and name, in the format of CLIENT LIST.
    pub client: String,
    /// The time of the request.
    pub at: UnixTime,
}

/// An entry of ACL LOG: equal denials within a short time.
#[derive(Debug)]
struct AclLogEntry {
    id: i64,
    count: i64,
    since: UnixTime,
    /// The latest of the equal denials.
    refusal: AclDenial,
}

impl AclLogEntry {
    fn reply(&self, now: UnixTime) -> Reply {
        let AclDenial { reason, context, object, user, client, at } = &self.refusal;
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

impl DenialReason {
    /// The `reason` field of ACL LOG.
    pub(crate) fn as_str(self) -> &'static str {
        ["auth", "database", "command", "key", "channel", "tls-cert"][self as usize]
    }
}

impl AccessControl {
    /// Access control over the store's users and search indexes.
    pub fn new(users: SharedUsers, catalog: Arc<Replicated<Catalog>>) -> AccessControl {
        AccessControl { users, catalog, ..AccessControl::default() }
    }

    /// A client's identity for the audit log. `None` if the node has no such log.
    pub fn audited(&self, address: impl FnOnce() -> String) -> Option<Arc<AuditedClient>> {
        Some(Arc::new(AuditedClient { log: self.audit.clone()?, address: address() }))
    }

    /// The number of denials for this reason since the process started.
    pub fn refused(&self, reason: DenialReason) -> u64 {
        self.acl_log.lock().counts[reason as usize]
    }

    /// Records a denial in ACL LOG.
    pub(crate) fn note(&self, refusal: AclDenial) {
        let mut acl_log = self.acl_log.lock();
        let AclLog { list, next_id, counts } = &mut *acl_log;
        counts[refusal.reason as usize] += 1;
        let is_same = |entry: &AclLogEntry| {
            let AclDenial { reason, context, object, user, at, .. } = &entry.refusal;
            (reason, context, object, user)
                == (&refusal.reason, &refusal.context, &refusal.object, &refusal.user)
                && refusal.at.0.abs_diff(at.0) <= GROUPING_MS
        };
        let known = list.iter().position(is_same).and_then(|place| list.remove(place));
        let entry = known.unwrap_or_else(|| {
            *next_id += 1;
            AclLogEntry { id: *next_id - 1, count: 0, since: refusal.at, refusal: refusal.clone() }
        });
        list.push_front(AclLogEntry { count: entry.count + 1, refusal, ..entry });
        list.truncate(ACL_LOG_LEN_MAX);
    }

    /// The reply to ACL LOG: the latest `count` entries, with their ages at `now`.
    pub(crate) fn log(&self, count: usize, now: UnixTime) -> Reply {
        Reply::Array(
            self.acl_log.lock().list.iter().take(count).map(|entry| entry.reply(now)).collect(),
        )
    }

    /// ACL LOG RESET.
    pub(crate) fn forget(&self) {
        let list = std::mem::take(&mut self.acl_log.lock().list);
        drop_and_check(list, 0, ACL_LOG_BYTES_MAX, "the log of refusals");
    }
}
