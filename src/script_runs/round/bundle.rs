//! A trip to another Raft group for each step (a script or a plain command) of a pipeline would be
//! slow. So the first steps of a [`Job`] travel together as a *bundle*, and run as one unit:
//! *forwarded* to the group that owns their keys, or in a transaction across groups
//! (`speculating`).
//!
//! This file decides where a running bundle ends, and runs its plain commands. A bundle ends at a
//! limit of size or time, and before a script whose message would overtake an earlier PUBLISH. The
//! client's node sends the steps again that the bundle has not reached.

use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Failure, Outcome};
use nodesync_commands::Command;
use nodesync_protocol::{Job, JobStep, Reply};

use super::{Round, SLICE};
use crate::host::{Interrupted, Workspace};

/// The results of a forwarded bundle travel in its entry. So the bundle takes no further step once
/// its round has this many bytes, and no plain command with a longer outcome.
const BYTES_MAX: usize = 256 << 10;

/// The bound on the results of a transaction across groups. Its coordinator copies each outcome,
/// also if many steps have read the same long value.
const TRANSACTION_BYTES_MAX: usize = 8 << 20;

impl Round {
    /// True if the bundle goes on with the step `at`.
    pub(super) fn continues_bundle(&self, job: &Job, at: usize) -> bool {
        if let Some(most) =
            self.with(|workspace| workspace.speculating.as_ref().map(|run| run.scripts_max))
        {
            // Runs with the same outcomes must take the same steps, so time does not count.
            let is_script = matches!(job.steps[at], JobStep::Run(_) | JobStep::Failed(_));
            let goes_along = is_script && at < job.publish_barrier.unwrap_or(most).min(most);
            return (goes_along || most > 1 && at < job.bundle_len)
                && self.with(|it| it.result_bytes) < TRANSACTION_BYTES_MAX;
        }
        // A script may be allowed to add data at `maxmemory`. No later step may share that
        // allowance.
        job.caller.growth_refusal.is_none()
            && self.bytes() < BYTES_MAX
            && self.node.now().since(self.begun) < SLICE / 2
    }

    /// Forbids a step of a bundle to publish if it follows an unsent PUBLISH. True if it is
    /// forbidden.
    pub(super) fn forbid_messages(&self, job: &Job, at: usize) -> bool {
        let follows_message = job.barrier_in_bundle().is_some_and(|barrier| at >= barrier)
            && (job.is_forwarded() || self.with(|it| it.speculating.is_some()));
        if follows_message {
            self.with(|it| it.messages.hold());
        }
        follows_message
    }

    /// Runs a plain command of a bundle. The reply is its encoded outcome.
    pub(super) fn run_bundled(&self, command: Command<'_>) -> Result<Reply, Interrupted> {
        let mut outcome = self.with(|workspace| {
            let Some(branches) = workspace.branches() else {
                return run_forwarded(workspace, command);
            };
            let outcome = branches.run(command);
            workspace.result_bytes += weigh(&outcome, TRANSACTION_BYTES_MAX)?;
            Ok(outcome)
        })?;
        outcome
            .load_pages(TRANSACTION_BYTES_MAX)
            .map_err(|why| self.with(|workspace| workspace.load_failed(why)))?;
        Ok(Reply::bulk(&outcome.to_bytes()))
    }

    /// Takes a step that has exceeded a limit out of its bundle. False if the step must get `error`
    /// instead.
    pub(super) fn leave_bundle(&self, job: &mut Job, at: usize, error: &Reply) -> bool {
        let has_code = |code: &str| matches!(error, Reply::Error(text) if text.starts_with(code));
        let lacks_memory = has_code("OOM") || has_code("TRYAGAIN");
        let may_be_crowded_out = job.bundle_len > 1
            && self.with(|workspace| {
                workspace.speculating.as_ref().is_some_and(|run| {
                    run.scripts_max > 1 && (lacks_memory || run.branches.is_too_large())
                })
            });
        let split = || {
            _ = self
                .with(|workspace| workspace.branches().map(|branches| branches.memory.give_up()))
        };
        match job.steps[at] {
            _ if job.is_transaction => return false,
            // The bounds of scripts do not hold for a plain command.
            JobStep::Store(_) if at > 0 => job.steps.truncate(at),
            JobStep::Logged(_) if at > 0 => job.bundle_len = at,
            // The client's node takes this error for "not done", and sends an ordinary request.
            JobStep::Store(_) => job.steps = vec![JobStep::Failed(error.clone())],
            JobStep::Logged(_) => split(),
            // The outcomes of the other steps may have taken the memory of the script.
            _ if may_be_crowded_out => split(),
            _ => return false,
        }
        true
    }
}

/// Lets a bundle run again without this step and the later ones, as after a step that has failed.
pub(super) fn end_before(job: &mut Job, at: usize) -> Interrupted {
    job.bundle_len = at;
    if job.is_forwarded() {
        job.steps.truncate(at);
    }
    Interrupted::Failed(Reply::Null)
}

fn run_forwarded(workspace: &mut Workspace, command: Command<'_>) -> Result<Outcome, Interrupted> {
    let outcome = if let Command::Exec(exec) = &command {
        let mut outcomes = Vec::new();
        for command in Command::decode_all(exec.commands).flatten() {
            outcomes.push(workspace.run(command)?);
        }
        Outcome::All(outcomes)
    } else {
        workspace.run(command)?
    };
    workspace.count_result(weigh(&outcome, BYTES_MAX)?).map(|()| outcome)
}

/// The approximate length of an outcome in bytes, unless it is too long for its bundle.
fn weigh(outcome: &Outcome, bytes_max: usize) -> Result<usize, Interrupted> {
    let too_long = || Interrupted::Failed(Reply::of_failure(Failure::TooLongToForward));
    Some(outcome.weight()).filter(|bytes| *bytes <= bytes_max).ok_or_else(too_long)
}
