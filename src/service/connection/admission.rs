//! The reasons for which work may not begin yet: CLIENT PAUSE, a node that has just started, an
//! unknown feature level, and a long request without memory. Such work is held, and begins anew.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Founding, Index, Rejected, Unserved};
use nodesync_protocol::{NodeRequest, Reply, ScriptCall};
use nodesync_store::Store;

use super::Next;
use super::context::{Polled, RunContext, is_level_awaited, must_await_progress, waiting_time};
use crate::completion::ClientAnswer;
use crate::connection::session::Work;
use crate::node_view::NodeView;
use crate::shell::Request;

/// How long a node that has just started lets a client wait for the latest data. After a quick
/// start no client sees an error. After a slow start the client soon gets one, and tries another
/// node.
const LOADING_WAIT_MAX: Duration = Duration::from_millis(100);

/// The backlog of eventual writes is long above the working memory divided by this.
const BACKLOG_PARTS: usize = 16;

/// The interval at which a long request looks for the end of a snapshot or of the drain.
const LOG_LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// A reason to hold work back.
pub(super) struct Hold {
    until: Now,
    /// Set if the work must wait no longer.
    refusal: Option<Rejected>,
}

impl Hold {
    /// The pause or the start of the node that this work must wait for.
    #[inline]
    pub fn of(cx: &RunContext, view: &impl NodeView, work: &Work) -> Option<Hold> {
        if let Some(until) = paused_until(cx, view, work) {
            Some(Hold { until, refusal: view.is_stopping().then_some(Rejected::Stopping) })
        } else if must_await_progress(view, || is_too_early(view, work)) {
            let until = cx.launched + LOADING_WAIT_MAX;
            Some(Hold { until, refusal: (view.now() >= until).then_some(Rejected::Loading) })
        } else {
            None
        }
    }

    /// Holds the work, or refuses it.
    #[cold]
    pub fn apply(self, cx: &mut RunContext, view: &impl NodeView, work: Work) -> Polled {
        let Some(rejected) = self.refusal else { return Polled::hold(work, self.until) };
        view.end_wait();
        refuse(cx, view, &work, rejected.into());
        Polled::Need(Next::Flush)
    }
}

/// Answers work that the node refuses to begin.
fn refuse(cx: &mut RunContext, view: &impl NodeView, work: &Work, unserved: Unserved) {
    match work {
        Work::Write { .. } | Work::Script { .. } => {
            cx.end_tracked_writes(view);
            cx.session.finish_write(Err(unserved), view.leader());
        }
        Work::Stamp { .. } => cx.session.finish_stamp(Err(unserved), None),
        Work::Ask(_) => cx.session.finish_ask(Reply::Unserved(unserved)),
        _ => cx.session.finish_read(Err(unserved)),
    }
    cx.note_time(view);
}

/// The time until which CLIENT PAUSE holds back this work, if it does.
#[inline]
fn paused_until(cx: &RunContext, view: &impl NodeView, work: &Work) -> Option<Now> {
    let until = view.paused_until(work)?;
    // The flags of scripts are looked up only during a pause.
    let only_reads = |store: &Store| !cx.session.run().job_may_write(|it| has_no_writes(store, it));
    if matches!(work, Work::Script { .. }) && view.store().is_some_and(only_reads) {
        return view.paused_until(&Work::Script { may_write: false });
    }
    Some(until)
}

/// True if the script or function of a call has the flag `no-writes`. As in Redis, an unknown one
/// may write.
fn has_no_writes(store: &Store, call: &ScriptCall) -> bool {
    if call.is_function {
        let libraries = store.libraries();
        libraries.function(call.script()).is_some_and(|(_, it)| it.has_flag("no-writes"))
    } else if call.is_by_sha {
        let text = store.scripts.get(&call.script().to_ascii_lowercase());
        text.is_some_and(|text| nodesync_lua::has_no_writes(&text))
    } else {
        nodesync_lua::has_no_writes(call.script())
    }
}

/// True if the node has just started and its store still lacks entries that this work needs.
pub(super) fn is_too_early(view: &impl NodeView, work: &Work) -> bool {
    match work {
        // The node answers these from its own state, so that state must be recent.
        Work::ReadLocal | Work::Stamp { .. } => view.awaited().is_some(),
        Work::Ask(NodeRequest::Search(call)) if !call.query.is_strong => view.awaited().is_some(),
        // The replica serves these once the entries are applied. Without a leader, let the replica
        // decide whether waiting makes sense.
        Work::Read
        | Work::Write { .. }
        | Work::Script { .. }
        | Work::Ask(NodeRequest::Pop { .. } | NodeRequest::Search(_)) => {
            view.awaited().is_some_and(|index| index < Index::MAX)
        }
        // A node that only waits for the first entries of a new cluster has nothing to load.
        Work::Ask(NodeRequest::Level) => view.awaited().is_some_and(|index| {
            let missing = index.saturating_sub(view.store().map_or(0, Store::applied));
            index < Index::MAX && !(1..=Founding::ENTRIES_MAX).contains(&missing)
        }),
        // A new group waits for its first layout. That brings the cluster's users, which
        // would replace any that it had logged itself.
        Work::Ask(NodeRequest::ChangeUsers(_) | NodeRequest::ChangePolicy { .. }) => {
            view.awaited() == Some(1)
        }
        _ => false,
    }
}

/// Lets a command wait until the node knows the feature level, as long as SET would wait for a
/// leader. [`LOADING_WAIT_MAX`] would not do: a new cluster needs an election first.
pub(super) fn await_level(cx: &mut RunContext, view: &impl NodeView) -> Polled {
    let deadline = cx.launched + cx.request_timeout;
    let is_over = waiting_time(view) >= deadline;
    if is_over || !must_await_progress(view, || is_level_awaited(view)) {
        return answer_level(cx, !is_over || !is_level_awaited(view));
    }
    // The node knows no leader. The replica holds a read while one may come, and refuses it
    // at once otherwise. One read is enough: further ones could be granted in a busy loop.
    if (view.awaited() == Some(Index::MAX) || view.leader().is_none()) && !cx.has_read_index {
        return Polled::Ask(Request::Read, 0);
    }
    Polled::hold(Work::Ask(NodeRequest::Level), deadline)
}

/// Takes the answer to the read of a command that waits for the feature level.
pub(super) fn take_level(
    cx: &mut RunContext,
    view: &impl NodeView,
    answer: &ClientAnswer<'_>,
) -> Polled {
    // After a ReadIndex the node has the latest level. Only a new cluster has yet to raise it.
    let has_read_index = matches!(answer, ClientAnswer::MayRead);
    if has_read_index && view.awaits_level() {
        cx.has_read_index = true;
        return Polled::Restart(Box::new(Work::Ask(NodeRequest::Level)), None);
    }
    answer_level(cx, has_read_index)
}

fn answer_level(cx: &mut RunContext, is_known: bool) -> Polled {
    let refusal = Reply::Unserved(Rejected::Loading.into());
    cx.session.finish_ask(if is_known { Reply::OK } else { refusal });
    Polled::Done
}

/// Lets a long request wait for working memory before its bytes are read.
#[cold]
pub(super) fn await_memory(cx: &mut RunContext, view: &impl NodeView) -> Polled {
    if cx.session.decoding_wait().is_some() {
        return await_decoding(cx, view);
    }
    let is_reserved = cx.session.reserve_request(&view.waker());
    let must_wait = !is_reserved || is_log_behind(cx, view);
    let deadline = cx.launched + cx.request_timeout;
    if must_wait && waiting_time(view) < deadline {
        let until = if is_reserved { view.now() + LOG_LOOK_INTERVAL } else { deadline };
        return Polled::hold(Work::AwaitMemory, until);
    }
    view.end_wait();
    if !is_reserved {
        cx.session.give_up_request();
    }
    Polled::Done
}

/// Lets a RESTORE wait in the pool's queue until its next attempt to decode its payload.
fn await_decoding(cx: &mut RunContext, view: &impl NodeView) -> Polled {
    let memory = Arc::clone(&cx.session.limits().working_memory);
    let wait = cx.session.decoding_wait().expect("the caller has found it");
    let until = *wait.until.get_or_insert(view.now() + cx.request_timeout);
    wait.is_overdue = waiting_time(view) >= until;
    if let Some(shortage) = wait.shortage.filter(|_| !wait.is_overdue) {
        if !cx.memory_place.is_waiting() {
            memory.wait(shortage, &mut cx.memory_place, &view.waker());
        }
        if !cx.memory_place.has_turn() {
            return Polled::hold(Work::AwaitMemory, until);
        }
    }
    wait.shortage = None;
    cx.leave_memory_queue();
    view.end_wait();
    Polled::DoneSlowly
}

/// True if a snapshot or the drain is about to free much memory. A write outlives its answer,
/// so long writes that outrun these would fill `--maxmemory`, and short writes would get OOM.
fn is_log_behind(cx: &RunContext, view: &impl NodeView) -> bool {
    let status = view.status();
    let budget = cx.session.limits().working_memory.max();
    status.is_freeing_log(budget)
        || status.live_leader.is_some() && status.backlog.1 > budget / BACKLOG_PARTS
}
