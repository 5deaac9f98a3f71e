//! A *job* is a list of commands (*steps*) that a node sends to the script runner of another Raft
//! group. Version 0.3 sends several transactions of a pipeline as one job, a *compound*, which has
//! `Guard` steps. This version does not execute compounds, but declines them, as their protocol
//! allows. The caller then sends the same commands in the ordinary way.

use nodesync_protocol::{Job, JobStep, Reply};

/// Returns the job unchanged, or for a compound a job whose only reply declines it.
pub(crate) fn decline(mut job: Job) -> Job {
    if job.steps.iter().any(|step| matches!(step, JobStep::Guard(_))) {
        // The caller takes a null as its first reply for "not done". That reply must pass through
        // the log under the call's id: a member of version 0.3 may execute another copy.
        job.steps = vec![JobStep::Failed(Reply::Null)];
        job.watched.clear();
    }
    job
}
