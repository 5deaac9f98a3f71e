//! WAIT, WAITAOF, CHANGES, MEMBER, MIGRATE, SAVE, `INFO keysizes`, SENTINEL and a revocation of
//! rights wait for an event of the node, not for the answer to a request. Each poll checks for the
//! event. If it has not come, the client sleeps until the node wakes it, or until a time at which
//! it checks again.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, MemberChange, Unknown};
use nodesync_protocol::{MigrateRequest, NodeRequest, Reply};
use nodesync_raft::replica::RoleName;
use nodesync_store::{Pending, ReaderJob, Store};

use super::{OTHER_RIGHTS, must_await_progress, waiting_time};
use crate::connection::{Connection, Next};
use crate::discovery::sentinel::ELECTION_WAIT_MAX;
use crate::feed::{ChangesCursor, ChangesProgress, NO_FEED};
use crate::lease::REVOCATION_WAIT_MAX;
use crate::node_view::{NodeView, Signal};
use crate::wait::{Holding, ReplicaWait, SyncWait};

/// The most times that MEMBER repeats its change without an event, within the request time-out.
const MEMBER_RETRIES: u32 = 20;

/// WAIT and WAITAOF poll at this interval while the client's eventual writes are not in the log. No
/// event reports that they have left this node's backlog, or that they are synced outside the log.
const BACKLOG_PAUSE: Duration = Duration::from_millis(20);

/// The time between two checks of a running SAVE.
const SAVE_PAUSE: Duration = Duration::from_millis(10);

/// The time between two checks of a revocation. No event reports a heartbeat at a follower.
const REVOCATION_PAUSE: Duration = Duration::from_millis(10);

/// The event that a command waits for.
pub(crate) enum AwaitedEvent {
    /// WAIT and WAITAOF: enough nodes hold the writes.
    Replicas(Box<SyncWait>),
    /// A change of users has taken rights away, and no member admits a strong command by them any
    /// more.
    Revocation(Box<RevocationWait>),
    /// INFO: a reader thread has visited all keys.
    KeySizes(Pending<Reply>),
    /// CHANGES: a key has changed.
    Change(Box<ChangesCursor>),
    /// MEMBER: the membership change is made. The time is the deadline.
    Members(MemberChange, Now),
    /// MIGRATE: the transfer has ended.
    Migration(Arc<MigrateRequest>),
    /// SAVE: the attempt with this number has ended. If the flag is false, the attempt only needs
    /// to have taken its snapshot.
    Save(i64, bool),
}

impl AwaitedEvent {
    /// The event of a WAIT.
    pub fn replicas(conn: &Connection, view: &impl NodeView, count: i64, timeout_ms: u64) -> Self {
        let (now, status) = (view.now(), view.status());
        let limit = conn.request_timeout;
        let wait = ReplicaWait::new(now, &status, Holding::Applied, count, timeout_ms, limit);
        // A follower never learns what the others have applied, so it promises no reads.
        let awaits_drain = conn.has_stamped && status.role == RoleName::Leader;
        let undrained = status.undrained.filter(|_| awaits_drain).map(|(_, newest)| newest);
        Self::Replicas(Box::new(SyncWait { wait, is_local: false, undrained }))
    }

    /// The event of a WAITAOF.
    pub fn syncs(
        conn: &Connection,
        view: &impl NodeView,
        is_local: bool,
        count: i64,
        timeout_ms: u64,
    ) -> Self {
        let (now, status) = (view.now(), view.status());
        let limit = conn.request_timeout;
        let wait = ReplicaWait::new(now, &status, Holding::Synced, count, timeout_ms, limit);
        let undrained = status.undrained.filter(|_| conn.has_stamped).map(|(_, newest)| newest);
        Self::Replicas(Box::new(SyncWait { wait, is_local, undrained }))
    }

    /// The event of a revocation that the log has just committed as `index`.
    pub fn revocation(view: &impl NodeView, index: Index, reply: Reply) -> Self {
        let (replicas, deadline) = (view.status().peers.len(), view.now() + REVOCATION_WAIT_MAX);
        let wait = ReplicaWait { replicas, holding: Holding::Applied, index, deadline };
        Self::Revocation(Box::new(RevocationWait { wait, reply }))
    }

    /// Ends the command if the event has come.
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        match self {
            AwaitedEvent::Replicas(sync) => await_replicas(conn, view, sync),
            AwaitedEvent::Revocation(revocation) => await_revocation(conn, view, revocation),
            AwaitedEvent::KeySizes(info) => match info.take() {
                Some(reply) => conn.reply(view, reply),
                None => conn.sleep_until_woken(view),
            },
            AwaitedEvent::Change(cursor) => follow(conn, view, cursor),
            AwaitedEvent::Members(change, deadline) => {
                change_members(conn, view, change, *deadline)
            }
            AwaitedEvent::Save(number, waits) => {
                match view.answer(conn.profile(), &NodeRequest::SaveResult(*number, *waits)) {
                    Reply::Null => conn.sleep_until(view.now() + SAVE_PAUSE),
                    reply => conn.reply(view, reply),
                }
            }
            AwaitedEvent::Migration(migration) => match view.migrate(migration) {
                Some(reply) => conn.reply(view, reply),
                None => conn.sleep_until_woken(view),
            },
        }
    }
}

fn await_replicas(
    conn: &mut Connection,
    view: &impl NodeView,
    sync: &mut SyncWait,
) -> Option<Next> {
    let before = sync.synced(&view.status());
    let (is_here, holders) = before;
    let has_holders = holders >= sync.wait.replicas;
    if has_holders && (is_here || !sync.is_local) || waiting_time(view) >= sync.wait.deadline {
        let counts = [i64::from(is_here), holders as i64];
        let reply = match sync.wait.holding {
            Holding::Synced => Reply::Array(counts.map(Reply::Integer).into()),
            Holding::Applied => Reply::Integer(holders as i64),
        };
        conn.end_wait(view, reply);
        return None;
    }
    if sync.undrained.is_some() {
        view.wake_at(&Signal::Change);
        return conn.sleep_until(sync.wait.deadline.min(view.now() + BACKLOG_PAUSE));
    }
    // If enough replicas have synced, only this node's own sync is missing.
    let replicas = if has_holders { 0 } else { sync.wait.replicas };
    view.wake_at(&Signal::Replicas(ReplicaWait { replicas, ..sync.wait }));
    // The event may have come just before the client has registered.
    if sync.synced(&view.status()) != before {
        return None;
    }
    conn.sleep_until(sync.wait.deadline)
}

/// A revocation that the log has committed, and that lagging members may still ignore.
pub(crate) struct RevocationWait {
    wait: ReplicaWait,
    /// The reply of the command that has changed the users.
    reply: Reply,
}

/// Replies once all members have applied a revocation, or their [leases](crate::lease) have ended.
fn await_revocation(
    conn: &mut Connection,
    view: &impl NodeView,
    revocation: &RevocationWait,
) -> Option<Next> {
    let RevocationWait { wait, reply } = revocation;
    let status = view.status();
    // This node does not learn what the members of other groups have applied.
    let knows_all = !view.store().has_groups();
    let is_applied = knows_all && status.peers.iter().all(|it| it.reported_applied >= wait.index);
    let is_in_force = is_applied || view.now() >= wait.deadline;
    if is_in_force || view.is_stopping() {
        view.end_wait();
        // A lagging member may still hold its lease, so a node that stops must not report success.
        let stopped = Reply::Unserved(Unknown::Stopped.into());
        return conn.reply(view, if is_in_force { reply.clone() } else { stopped });
    }
    // A leader asks its followers, and so need not wait for their heartbeats.
    if knows_all && status.role == RoleName::Leader && view.level().rules().reports_applied {
        view.wake_at(&Signal::Replicas(*wait));
    }
    conn.sleep_until(wait.deadline.min(view.now() + REVOCATION_PAUSE))
}

/// Lets a reader thread add the section `Keysizes` to the other sections of INFO.
pub(crate) fn add_key_sizes(view: &impl NodeView, mut info: Reply) -> AwaitedEvent {
    let clock = view.clock();
    let (mut job, pending) = ReaderJob::new(move |store: &Store| {
        if let Reply::Verbatim(text) = &mut info {
            text.push_str(if text.is_empty() { "# Keysizes\r\n" } else { "\r\n# Keysizes\r\n" });
            text.push_str(&store.newest_view(clock).key_sizes());
        }
        info
    });
    job.is_long = true;
    view.submit_read(job);
    AwaitedEvent::KeySizes(pending)
}

/// Continues CHANGES with the next page of the node's feed.
fn follow(conn: &mut Connection, view: &impl NodeView, cursor: &mut ChangesCursor) -> Option<Next> {
    view.wake_at(&Signal::Change);
    let since = cursor.since.map(|since| since.index);
    let page = view.changes(since, cursor.count);
    // Check the rights after the page is read, so that no page holds changes from after their loss.
    let reply = match page {
        _ if conn.state.has_other_rights() => Reply::error(OTHER_RIGHTS),
        None => Reply::error(NO_FEED),
        Some(page) => match cursor.take(waiting_time(view), page) {
            ChangesProgress::Done(reply) => reply,
            ChangesProgress::More => return Some(Next::Yield),
            ChangesProgress::Nothing => return conn.sleep_until(cursor.deadline),
        },
    };
    conn.end_wait(view, reply);
    conn.done(view)
}

fn change_members(
    conn: &mut Connection,
    view: &impl NodeView,
    change: &MemberChange,
    deadline: Now,
) -> Option<Next> {
    // Each wake-up proposes the change again: it may have been lost with a leader, or refused
    // while another change was uncommitted. A learner's promotion is an applied entry, too.
    view.wake_at(&Signal::Progress);
    let reply = match view.change_members(change) {
        Some(reply) => reply,
        None if view.is_stopping() => Reply::Unserved(Unknown::Stopped.into()),
        None if view.now() >= deadline => Reply::Unserved(Unknown::TimedOut.into()),
        None => {
            // On an idle cluster a refusal may end without an event on this node, as when the
            // leader gives up a transfer of its leadership.
            let retry_at = deadline.min(view.now() + conn.request_timeout / MEMBER_RETRIES);
            return conn.sleep_until(retry_at);
        }
    };
    conn.end_wait(view, reply);
    conn.done(view)
}

/// Answers a SENTINEL command that names a node, or holds it during an election.
pub(crate) fn await_master(
    conn: &mut Connection,
    view: &impl NodeView,
    asked: NodeRequest,
) -> Option<Next> {
    let deadline = conn.launched + ELECTION_WAIT_MAX;
    let is_electing = || {
        let status = view.status();
        status.quorum && status.live_leader.is_none()
    };
    if waiting_time(view) < deadline && must_await_progress(view, is_electing) {
        return conn.hold_request(asked, deadline);
    }
    let reply = view.answer(conn.profile(), &asked);
    conn.end_wait(view, reply);
    conn.done(view)
}
