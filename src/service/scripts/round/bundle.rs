//! The steps of a pipeline that run as one unit: for a node of another group, or in a transaction
//! across groups. The client's node sends the steps again that the unit has not come to.

use super::{Round, SLICE};
use crate::codec::ByteForm;
use crate::commands::Command;
use crate::protocol::{Job, Reply, Step};
use crate::service::scripts::host::{Interrupted, Workspace};
use crate::types::{Failure, Outcome};

/// The results of a forwarded bundle travel in its entry. So it takes no further step once its
/// round has this many bytes, and no plain command with a longer outcome.
const BYTES_MAX: usize = 256 << 10;

impl Round {
    /// True if the unit of a pipeline goes on with this step.
    pub(super) fn continues_bundle(&self, job: &Job, at: usize) -> bool {
        if let Some(most) = self.with(|it| it.speculating.as_ref().map(|it| it.scripts_max)) {
            // All runs of a transaction across groups must take the same steps.
            let is_script = matches!(job.steps[at], Step::Run(_) | Step::Failed(_));
            return at < job.publish_barrier.unwrap_or(most).min(most)
                && (is_script || at < job.bundle_len);
        }
        // A script may be allowed to add data at `maxmemory`. No later step may profit.
        job.caller.growth_refusal.is_none()
            && self.bytes() < BYTES_MAX
            && self.node.now().since(self.begun) < SLICE / 2
    }

    /// Runs a plain command of a bundle. The reply is its encoded outcome.
    pub(super) fn run_bundled(&self, command: Command<'_>) -> Result<Reply, Interrupted> {
        let outcome = self.with(|workspace| match workspace.branches() {
            Some(branches) => Ok(branches.run(command)),
            None => run_forwarded(workspace, command),
        })?;
        Ok(Reply::bulk(&outcome.to_bytes()))
    }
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
    if outcome.weight() > BYTES_MAX {
        return Err(Interrupted::Failed(Reply::of_failure(Failure::TooLongToForward)));
    }
    workspace.count_result(outcome.weight()).map(|()| outcome)
}
