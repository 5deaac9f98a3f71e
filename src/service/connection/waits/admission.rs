//! A run (a batch of commands) or a request to the node may not be allowed to begin yet. It waits
//! until CLIENT PAUSE ends. It waits up to a deadline if the node has just started, the cluster's
//! feature level is unknown, or a long request lacks memory. A node that may lag first checks the
//! user's rights (`users_check`). And a wrong password delays its reply.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Founding, Index, Rejected, Unserved};
use nodesync_commands::Command;
use nodesync_protocol::{NodeRequest, Reply, ScriptCall};
use nodesync_store::Store;

use super::users_check::{NeededMajority, UsersCheck};
use super::{OTHER_RIGHTS, Wait, must_await_progress, waiting_time};
use crate::completion::ClientAnswer;
use crate::connection::runs::run::Run;
use crate::connection::{Connection, Next};
use crate::node_view::{NodeView, RunKind, is_level_awaited};
use crate::shell::Request;

/// How long a node that has just started lets a client wait for the latest data. After a quick
/// start no client sees an error. After a slow start the client soon gets one, and tries another
/// node.
const LOADING_WAIT_MAX: Duration = Duration::from_millis(100);

/// The backlog of eventual writes counts as long once it exceeds this fraction (1/n) of the working
/// memory.
const BACKLOG_PARTS: usize = 16;

/// How often a long request checks whether a snapshot or the drain has freed memory.
const LOG_LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// The delay after a first wrong password. Each further one on the same connection doubles it.
const WRONG_PASSWORD_DELAY_MIN: Duration = Duration::from_millis(100);

/// The longest delay after a wrong password.
const WRONG_PASSWORD_DELAY_MAX: Duration = Duration::from_secs(1);

/// The decision about a run or a request that may not begin now.
pub(super) enum Hold {
    /// The client tries again when the node wakes it, or at this time.
    Until(Now),
    /// The client tries again after a ReadIndex, which brings the latest users.
    ReadIndex,
    /// The client must wait no longer, and gets this error.
    Refused(Unserved),
    /// The user has lost rights since the node has admitted its commands.
    Revoked,
}

impl Hold {
    #[inline(always)]
    fn of(
        conn: &Connection,
        view: &impl NodeView,
        paused_until: Option<Now>,
        is_too_early: impl Fn() -> bool,
        majority: impl Fn() -> NeededMajority,
    ) -> Option<Hold> {
        let (until, refusal) = match paused_until {
            Some(until) => (until, view.is_stopping().then_some(Rejected::Stopping)),
            None if must_await_progress(view, is_too_early) => {
                let until = conn.launched + LOADING_WAIT_MAX;
                (until, (view.now() >= until).then_some(Rejected::Loading))
            }
            None if matches!(conn.users_check, UsersCheck::Passed) => return None,
            None => return Hold::of_users(conn.users_check, view, majority()),
        };
        Some(refusal.map_or(Hold::Until(until), |rejected| Hold::Refused(rejected.into())))
    }

    /// `None` if commands that need this majority may begin.
    #[cold]
    fn of_users(check: UsersCheck, view: &impl NodeView, majority: NeededMajority) -> Option<Hold> {
        match (check, majority) {
            (UsersCheck::Revoked, _) => Some(Hold::Revoked),
            (UsersCheck::Passed, _) | (_, NeededMajority::None) => None,
            (UsersCheck::Due, NeededMajority::Own) => Some(Hold::ReadIndex),
            (UsersCheck::Failed(why), NeededMajority::Own) => Some(Hold::Refused(why)),
            // An outage of this group must not hold up the keys of the others. A time-out, though,
            // also ends the ReadIndex of a node that only lags.
            (UsersCheck::Due, NeededMajority::Other) => {
                view.status().quorum.then_some(Hold::ReadIndex)
            }
            (UsersCheck::Failed(why), NeededMajority::Other) => {
                (why == Rejected::NoLeader.into()).then_some(Hold::Refused(why))
            }
        }
    }

    #[cold]
    pub fn apply_to_run(self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let why = match self {
            Hold::Until(until) => return conn.sleep_until(until),
            Hold::ReadIndex => return Some(Next::Ask(Request::Read)),
            Hold::Refused(why) => Some(why),
            Hold::Revoked => None,
        };
        view.end_wait();
        // Such a run may have been sent early, and has registered its written keys then.
        if matches!(conn.run().kind(), RunKind::Write | RunKind::Script) {
            conn.end_tracked_writes(view);
        }
        match (why, conn.run().kind()) {
            (Some(why), RunKind::Stamp) => conn.finish_stamp(Err(why), None),
            (Some(why), _) => conn.finish_write(Err(why), None),
            (None, _) => conn.refuse_all_with(Reply::error(OTHER_RIGHTS)),
        }
        conn.note_time(view);
        Some(Next::Flush)
    }

    #[cold]
    pub fn apply_to_request(
        self,
        conn: &mut Connection,
        view: &impl NodeView,
        request: NodeRequest,
    ) -> Option<Next> {
        let refusal = match self {
            Hold::Until(until) => return conn.hold_request(request, until),
            Hold::ReadIndex => return conn.after_read(Wait::NodeRequest(Box::new(request))),
            Hold::Refused(why) => Reply::Unserved(why),
            Hold::Revoked => Reply::error(OTHER_RIGHTS),
        };
        view.end_wait();
        conn.reply(view, refusal);
        Some(Next::Flush)
    }
}

/// `None` if the launched run may begin. `batch` has the commands of a write.
#[inline(always)]
pub(super) fn hold_of_run(conn: &Connection, view: &impl NodeView, batch: &[u8]) -> Option<Hold> {
    let (run, kind) = (conn.run(), conn.run().kind());
    let paused_until = view.paused_until(|| changes_data(view, run, kind, batch));
    let majority = || NeededMajority::of_run(run, view.store(), batch);
    Hold::of(conn, view, paused_until, || is_too_early_for_run(view, kind), majority)
}

/// True if an early run may not be sent yet as a run of this `kind`.
pub(crate) fn holds_early_run(view: &impl NodeView, run: &Run, kind: RunKind) -> bool {
    // The flag `no-writes` does not count yet: a run in flight may replace the function.
    let is_write = || match kind {
        RunKind::Script => run.writes_end() > run.answered(),
        _ => changes_data(view, run, kind, run.unanswered()),
    };
    view.paused_until(is_write).is_some() || is_too_early_for_run(view, kind)
}

/// `None` if this request to the node may begin.
pub(super) fn hold_of_request(
    conn: &Connection,
    view: &impl NodeView,
    request: &NodeRequest,
) -> Option<Hold> {
    let paused_until = match request {
        NodeRequest::Unpause | NodeRequest::Level => None,
        // As in Redis, a message counts as a write.
        NodeRequest::Publish(_) | NodeRequest::Pop { .. } | NodeRequest::Migrate(_) => {
            view.paused_until(|| true)
        }
        NodeRequest::Search(call) => view.paused_until(|| call.row.is_write()),
        _ => view.paused_until(|| false),
    };
    let majority = || NeededMajority::of_request(request, view.store());
    Hold::of(conn, view, paused_until, || is_too_early_for_request(view, request), majority)
}

/// True if CLIENT PAUSE WRITE holds back the run. `batch` has the commands of a write.
fn changes_data(view: &impl NodeView, run: &Run, kind: RunKind, batch: &[u8]) -> bool {
    match kind {
        RunKind::Write => Command::any_changes_data(batch),
        RunKind::Stamp => true,
        RunKind::Script => run.job_may_write(|call| has_no_writes(view.store(), call)),
        RunKind::Read | RunKind::LocalRead => false,
    }
}

/// True if the script or function of a call has the flag `no-writes`. As in Redis, an unknown
/// script or function may write.
fn has_no_writes(store: &Store, call: &ScriptCall) -> bool {
    if call.is_function {
        let libraries = store.libraries();
        libraries
            .function(call.script())
            .is_some_and(|(_, function)| function.has_flag("no-writes"))
    } else if call.is_by_sha {
        let text = store.scripts.get(&call.script().to_ascii_lowercase());
        text.is_some_and(|text| nodesync_lua::has_no_writes(&text))
    } else {
        nodesync_lua::has_no_writes(call.script())
    }
}

/// True if the node has just started, and its store still lacks entries that such a run needs.
#[inline]
fn is_too_early_for_run(view: &impl NodeView, kind: RunKind) -> bool {
    match kind {
        // The node answers these from its own state, so that state must be recent.
        RunKind::LocalRead | RunKind::Stamp => view.awaited().is_some(),
        // The replica serves these runs once the entries are applied. `Index::MAX` means that no
        // leader has named an index: then the replica decides whether waiting makes sense.
        RunKind::Read | RunKind::Write | RunKind::Script => {
            view.awaited().is_some_and(|index| index < Index::MAX)
        }
    }
}

/// True if the node has just started, and its store still lacks entries that this request needs.
fn is_too_early_for_request(view: &impl NodeView, request: &NodeRequest) -> bool {
    match request {
        NodeRequest::Search(call) if !call.query.is_strong => {
            is_too_early_for_run(view, RunKind::LocalRead)
        }
        NodeRequest::Pop { .. } | NodeRequest::Search(_) => {
            is_too_early_for_run(view, RunKind::Read)
        }
        // A node that only waits for the first entries of a new cluster has nothing to load.
        NodeRequest::Level => view.awaited().is_some_and(|index| {
            let missing = index.saturating_sub(view.store().applied());
            index < Index::MAX && !(1..=Founding::ENTRIES_MAX).contains(&missing)
        }),
        // A new group waits for its first layout. The layout brings the cluster's users, which
        // would replace any users that the group had logged itself.
        NodeRequest::ChangeUsers(_) | NodeRequest::ChangePolicy { .. } => view.awaited() == Some(1),
        _ => false,
    }
}

/// Lets a command wait until the node knows the feature level, as long as SET would wait for a
/// leader. [`LOADING_WAIT_MAX`] would not do: a new cluster needs an election first.
pub(crate) fn await_level(conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
    let deadline = conn.launched + conn.request_timeout;
    let is_over = waiting_time(view) >= deadline;
    if is_over || !must_await_progress(view, || is_level_awaited(view)) {
        return answer_level(conn, !is_over || !is_level_awaited(view));
    }
    // The node knows no leader, so ask for a ReadIndex: the replica holds it while a leader may
    // come, and refuses it at once otherwise. Ask only once, or granted reads would become a busy
    // loop.
    if (view.awaited() == Some(Index::MAX) || view.leader().is_none()) && !conn.has_read_index {
        return Some(Next::Ask(Request::Read));
    }
    conn.hold_request(NodeRequest::Level, deadline)
}

/// Takes the answer to the ReadIndex of a command that waits for the feature level.
pub(crate) fn take_level(
    conn: &mut Connection,
    view: &impl NodeView,
    answer: &ClientAnswer<'_>,
) -> Option<Next> {
    // After a ReadIndex the node has the latest level. Only a new cluster has yet to raise it.
    let has_read_index = matches!(answer, ClientAnswer::MayRead);
    if has_read_index && view.awaits_level() {
        conn.has_read_index = true;
        return conn.begin_wait(Wait::NodeRequest(Box::new(NodeRequest::Level)));
    }
    answer_level(conn, has_read_index)
}

fn answer_level(conn: &mut Connection, is_known: bool) -> Option<Next> {
    let refusal = Reply::Unserved(Rejected::Loading.into());
    conn.finish_ask(if is_known { Reply::OK } else { refusal });
    None
}

/// Lets a long request wait for working memory before its bytes are read.
#[cold]
pub(crate) fn await_memory(conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
    if conn.long.decoding_wait().is_some() {
        return await_decoding(conn, view);
    }
    let is_reserved = conn.reserve_request(&view.waker());
    let must_wait = !is_reserved || is_log_behind(conn, view);
    let deadline = conn.launched + conn.request_timeout;
    if must_wait && waiting_time(view) < deadline {
        let until = if is_reserved { view.now() + LOG_LOOK_INTERVAL } else { deadline };
        return conn.sleep_until(until);
    }
    view.end_wait();
    if !is_reserved {
        conn.give_up_request();
    }
    conn.begin_wait(Wait::Idle)
}

/// Lets a RESTORE wait for working memory before its next attempt to decode its payload.
fn await_decoding(conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
    let memory = Arc::clone(&conn.limits().working_memory);
    let wait = conn.long.decoding_wait().expect("the caller has found it");
    let until = *wait.until.get_or_insert(view.now() + conn.request_timeout);
    wait.is_overdue = waiting_time(view) >= until;
    if let Some(shortage) = wait.shortage.filter(|_| !wait.is_overdue) {
        if !conn.memory_place.is_waiting() {
            memory.wait(shortage, &mut conn.memory_place, &view.waker());
        }
        if !conn.memory_place.has_turn() {
            return conn.sleep_until(until);
        }
    }
    wait.shortage = None;
    conn.memory_place.leave();
    view.end_wait();
    conn.become_idle();
    Some(Next::Yield)
}

/// True if a snapshot, or the drain of eventual writes into the log, is about to free much memory.
/// A write holds memory until then, even after its reply. Long writes that did not wait would fill
/// `--maxmemory`, and short writes would get OOM.
fn is_log_behind(conn: &Connection, view: &impl NodeView) -> bool {
    let status = view.status();
    let budget = conn.limits().working_memory.max();
    status.is_freeing_log(budget)
        || status.live_leader.is_some() && status.backlog.1 > budget / BACKLOG_PARTS
}

/// Delays a client after a wrong password.
#[cold]
pub(super) fn delay_wrong_password(conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
    view.note_wrong_password();
    conn.become_idle();
    Some(Next::Delay(wrong_password_delay(conn.state.wrong_passwords)))
}

/// The delay after this many wrong passwords in a row.
pub fn wrong_password_delay(wrong_passwords: u32) -> Duration {
    let doublings = wrong_passwords.saturating_sub(1).min(10);
    (WRONG_PASSWORD_DELAY_MIN * 2u32.pow(doublings)).min(WRONG_PASSWORD_DELAY_MAX)
}
