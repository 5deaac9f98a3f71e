//! A run (a batch of commands) with scripts becomes a *job*. The node's script thread runs the job,
//! unless its keys belong to another Raft group: then the job is forwarded there. This file submits
//! the job, and waits for its end.

use nodesync_base::types::{Database, GroupId, Key, KeyState};
use nodesync_protocol::{Job, JobEnd, JobHandle, RunKeys};

use super::writing::count_out_of_memory;
use crate::completion::ClientAnswer;
use crate::connection::caching::track_reads;
use crate::connection::runs::phase::SentAs;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::ForwardedRequest;
use crate::forwarding::plan::MessageRule;
use crate::forwarding::plan::jobs::JobPlanner;
use crate::node_view::NodeView;
use crate::shell::Request;
use crate::tracking::ChangeSource;

/// The wait for a job, which is at the node's script thread or in another group.
#[derive(Default)]
pub(crate) struct JobWait {
    /// The job while it moves from one of these two places to the other.
    moving: Option<Box<Job>>,
    is_forwarded: bool,
}

impl JobWait {
    /// Submits the job to the script thread, or forwards it if it names a key of another group.
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let job = match self.moving.take() {
            Some(mut job) => {
                (job.after, job.handle) = (None, JobHandle::default());
                job
            }
            None => {
                let mut job = conn.take_job();
                conn.show_undrained(view, 0, &mut job);
                self.is_forwarded = !is_served(view, &mut job);
                job
            }
        };
        if self.is_forwarded {
            if job.no_loop && job.tracks_keys {
                track_named(view, &job, conn.run().keys.number);
            }
            return Some(Next::Ask(Request::Forwarded(ForwardedRequest::Job(job))));
        }
        let handle = submit(view, job, &conn.run().keys);
        conn.runs.note_sent(0, SentAs::Job(handle), 0, false);
        None
    }

    /// Takes the end of the job.
    pub fn take(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        let ClientAnswer::Job(end) = answer else {
            return conn.fail_run(view, answer.unserved());
        };
        let end = match *end {
            // Another group cannot resolve a reference to a WATCH. The run has the key states by
            // now, so it takes the job back.
            JobEnd::Elsewhere(job) if job.watched.iter().any(|(_, state)| state.is_pending()) => {
                JobEnd::Returned(job)
            }
            end => end,
        };
        match end {
            // A forwarded job comes back if it has only fetched its scripts from other groups.
            JobEnd::Elsewhere(job) => {
                self.moving = Some(job);
                self.is_forwarded = !self.is_forwarded;
                return None;
            }
            JobEnd::Unserved(why) if !self.is_forwarded && conn.must_rediscover(view, why) => {
                return conn.disconnect();
            }
            JobEnd::Done { ref read, ref outcomes, entry, .. } => {
                count_out_of_memory(view, outcomes);
                if self.is_forwarded {
                    conn.note_forwarded();
                } else if conn.run().scripts.no_loop {
                    // Such a job shares its entries with no other client.
                    conn.own_changes.get_or_insert_default().extend(entry.map(ChangeSource::Entry));
                }
                if !read.is_empty() {
                    track(view, read);
                }
            }
            _ => {}
        }
        conn.end_tracked_writes(view);
        conn.forbid_caching_linked();
        conn.finish_job(end, view.leader());
        conn.done(view)
    }
}

/// Gives a job to the script thread. `keys` are the tracked keys of the job's run.
pub(crate) fn submit(view: &impl NodeView, job: Box<Job>, keys: &RunKeys) -> JobHandle {
    // Any other job shares its entry, so NOLOOP cannot tell its changes from other clients'.
    if job.no_loop {
        view.track(keys)
    } else {
        track_reads(view, keys)
    }
    let handle = job.handle.clone();
    view.submit(job);
    handle
}

/// False if the job's first script, or its first *bundle* (steps that travel together), has a key
/// of another group. The script thread checks each key too, but that costs two wake-ups.
pub(crate) fn is_served(view: &impl NodeView, job: &mut Job) -> bool {
    let mut is_served = true;
    let store = view.store();
    if store.has_groups() {
        if job.steps.len() > 1 {
            let planner = JobPlanner {
                store,
                // Only the router has hints of the owners. Here all other groups count as one.
                owner_of: &|key| GroupId(store.groups.serves_key(key).into()),
                takes_bundles: &|_| true,
                rule: MessageRule::Free,
                is_refused: false,
            };
            planner.choose_bundle(job, job.steps.len());
        }
        // The script thread returns a plain command that belongs to another group.
        if job.begins_with_lone_command() {
            return true;
        }
        job.for_each_forwarded_key(|key| is_served = is_served && store.groups.serves_key(key));
    }
    is_served
}

/// Registers the keys that a forwarded job with NOLOOP names. The router may find one of them
/// changed before the connection has the job's end, and the client must not miss that.
#[cold]
fn track_named(view: &impl NodeView, job: &Job, number: u64) {
    let (mut keys, mut name) = (Vec::new(), Vec::new());
    for step in &job.steps {
        step.for_each_named_key(&mut name, &mut |key| keys.push(Database::split(key).1.into()));
    }
    view.track(&RunKeys { written: keys.clone(), read: keys, number, ..RunKeys::default() });
}

/// Registers the keys that a job has read for CLIENT TRACKING. They were not known before the job
/// ran, so the client may have missed a change. It gets that invalidation right after the reply.
fn track(view: &impl NodeView, read: &[(Key, KeyState)]) {
    let names = read.iter().map(|(key, _)| Database::client_key(key.clone())).collect();
    view.track(&RunKeys { read: names, ..RunKeys::default() });
    let store = view.store();
    let changed = read.iter().filter(|(key, state)| !store.is_unchanged(key, *state));
    view.invalidate(&changed.map(|(key, _)| key.clone()).collect::<Vec<_>>());
}
