//! The part of a driver that waits for the job of its client: see
//! [`scripts`](crate::service::scripts).

use super::{Activity, Next, SessionDriver};
use crate::clock::Now;
use crate::protocol::{Job, JobEnd, RunKeys, ScriptCall, Work};
use crate::script;
use crate::service::node_view::NodeView;
use crate::service::{ForwardedRequest, Request};
use crate::store::Store;
use crate::types::{Database, Key, KeyState};

impl SessionDriver {
    /// The time until which CLIENT PAUSE holds back this work, if it does.
    #[inline]
    pub(super) fn paused_until(&self, view: &impl NodeView, work: &Work) -> Option<Now> {
        let until = view.paused_until(work)?;
        // The flags of scripts are looked up only during a pause.
        let only_reads = |store: &Store| !self.session.job_may_write(|it| has_no_writes(store, it));
        if matches!(work, Work::Script { .. }) && view.store().is_some_and(only_reads) {
            return view.paused_until(&Work::Script { may_write: false });
        }
        Some(until)
    }

    /// Gives the client's job to the node's scripts, unless it names a key of another group.
    pub(super) fn begin_job(&mut self, view: &impl NodeView) -> Option<Next> {
        let job = self.session.take_job();
        // The thread for scripts checks this too, but the way there and back costs two wake-ups.
        let mut is_served = true;
        if let Some(store) = view.store().filter(|store| store.layout_revision() > 0) {
            job.for_each_forwarded_key(|key| is_served = is_served && store.serves_key(key));
        }
        if !is_served {
            return self.forward_job(Box::new(job));
        }
        view.submit(job);
        self.activity = Activity::Script;
        None
    }

    fn forward_job(&mut self, job: Box<Job>) -> Option<Next> {
        self.ask(Activity::ForwardedJob, Request::Forwarded(ForwardedRequest::Job(job)))
    }

    /// Waits for the end of the client's job. Returns the client's next need until it has come.
    pub(super) fn await_job(&mut self, view: &impl NodeView) -> Option<Next> {
        let Some(end) = view.job_end() else {
            // The job has time-outs of its own, so this time only has to be far.
            return self.sleep(Activity::Script, Next::Wait(view.now() + self.request_timeout));
        };
        if let JobEnd::Elsewhere(job) = end {
            return self.forward_job(job);
        }
        if matches!(end, JobEnd::Unserved(why) if self.must_rediscover(view, why)) {
            self.activity = Activity::Disconnect;
            return Some(Next::Close);
        }
        self.end_job(view, end);
        None
    }

    /// Ends the client's job, unless it has only fetched its scripts from other groups.
    pub(super) fn end_job(&mut self, view: &impl NodeView, end: JobEnd) {
        if let JobEnd::Elsewhere(job) = end {
            view.submit(*job);
            self.activity = Activity::Script;
            return;
        }
        if let JobEnd::Done { read, .. } = &end
            && !read.is_empty()
        {
            track(view, read);
        }
        self.session.set_leader(view.leader());
        self.session.finish_job(end);
        self.note_time(view);
    }
}

/// Registers the keys that a job has read. They were not known before it ran, so the client may
/// have missed a change: it hears of that right after the reply.
fn track(view: &impl NodeView, read: &[(Key, KeyState)]) {
    let names = read.iter().map(|(key, _)| Database::client_key(key.clone())).collect();
    view.track(&RunKeys { read: names, written: Vec::new() });
    let Some(store) = view.store() else { return };
    let changed = read.iter().filter(|(key, state)| !store.is_unchanged(key, *state));
    view.invalidate(&changed.map(|(key, _)| key.clone()).collect::<Vec<_>>());
}

/// True if the script or function of a call has the flag `no-writes`. As in Redis, an unknown one
/// may write.
fn has_no_writes(store: &Store, call: &ScriptCall) -> bool {
    if call.is_function {
        let libraries = store.libraries();
        libraries.function(call.script()).is_some_and(|(_, it)| it.has_flag("no-writes"))
    } else if call.is_by_sha {
        let text = store.script(&call.script().to_ascii_lowercase());
        text.is_some_and(|text| script::has_no_writes(&text))
    } else {
        script::has_no_writes(call.script())
    }
}
