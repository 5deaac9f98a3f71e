//! The wait for a [`Compound`], which takes the oldest run and later ones to other groups.

use nodesync_protocol::{Compound, JobEnd, Work};

use super::admission::is_too_early;
use super::context::{Polled, RunContext};
use super::pipeline::Pipeline;
use super::waiting::RunWait;
use crate::completion::ClientAnswer;
use crate::forwarded::ForwardedRequest;
use crate::node_view::NodeView;
use crate::shell::Request;

/// The wait and the request of a compound that replaces this work of the oldest run, if one does.
#[inline(never)]
pub(super) fn begin(
    cx: &mut RunContext,
    pipeline: &mut Pipeline,
    view: &impl NodeView,
    work: &Work,
) -> Option<(RunWait, Polled)> {
    let (store, as_job) = (view.store()?, Work::Script { may_write: true });
    let may_begin = matches!(work, Work::Read | Work::Write { .. } | Work::Script { .. })
        && cx.session.leaves_group(&|key| store.serves_key(key))
        && view.paused_until(&as_job).is_none()
        && !is_too_early(view, &as_job)
        && !view.is_stopping();
    if !may_begin {
        return None;
    }
    if view.has_room_to_overlap(cx.session.own_bytes()) {
        while pipeline.parse_ahead(cx, view) {}
    }
    let (compound, job) =
        cx.session.compound(1 + pipeline.idle_runs(), &|sha| store.script(sha))?;
    let request = Request::Forwarded(ForwardedRequest::Job(Box::new(job)));
    Some((RunWait::Compound(Box::new((compound, work.clone()))), Polled::Ask(request, 0)))
}

/// Takes the end of a compound. If that is not done, the oldest run begins its own work after all.
#[cold]
pub(super) fn take(
    cx: &mut RunContext,
    pipeline: &mut Pipeline,
    view: &impl NodeView,
    (compound, work): &(Compound, Work),
    answer: ClientAnswer<'_>,
) -> Polled {
    let end = match answer {
        ClientAnswer::Job(end) => *end,
        answer => JobEnd::Unserved(answer.unserved()),
    };
    let mut ends = cx.session.divide_compound(compound, end).into_iter();
    let Some(oldest) = ends.next() else { return Polled::Restart(Box::new(work.clone()), None) };
    pipeline.keep_ends(ends);
    cx.session.set_leader(view.leader());
    cx.session.finish_job(oldest);
    cx.done(view)
}
