//! The steps of a [`Compound`](nodesync_protocol::Compound). Its commands must have the results
//! that they would have one by one. So it gives up, and does nothing, where that is in doubt.

use std::time::Duration;

use nodesync_base::types::Rejected;
use nodesync_commands::Command;
use nodesync_protocol::{Guard, Job, Reply, Step};

use super::Round;
use crate::scripts::host::{Interrupted, Workspace};

/// A compound takes no further step once the results of its round have this many bytes, …
const RESULT_BYTES_MAX: usize = 1 << 20;

/// … or after this time at the owner of its keys, where other clients wait for it.
const TIME_MAX: Duration = Duration::from_millis(100);

const GIVE_UP: Interrupted = Interrupted::Failed(Reply::Null);

impl Round {
    /// Begins a step of a compound. Returns its reply, unless it has to run.
    #[cold]
    pub(super) fn guard_step(&self, job: &Job, at: usize) -> Result<Option<Reply>, Interrupted> {
        let is_late = self.node.now().since(self.begun) >= TIME_MAX;
        let workspace = &mut self.host.borrow_mut().workspace;
        // A suspended script has begun already.
        if at < workspace.step_starts.len() {
            return Ok(None);
        }
        if is_late && workspace.speculating.is_none()
            || workspace.result_bytes >= RESULT_BYTES_MAX
            || job.caller.growth_refusal.is_some()
        {
            return Err(GIVE_UP);
        }
        let start = match &workspace.speculating {
            Some(speculating) => speculating.branches.called().len(),
            None => workspace.transaction.written().len(),
        };
        workspace.step_starts.push(start);
        Ok(match &job.steps[at] {
            // No client sees this reply. As a refusal it keeps the script's text out of the cache.
            _ if at < workspace.skips_to => Some(Reply::Unserved(Rejected::Busy.into())),
            Step::Guard(guard) if has_changed(workspace, guard).ok_or(GIVE_UP)? => {
                workspace.skips_to = guard.skips_to.ok_or(GIVE_UP)? as usize;
                Some(Guard::TRIPPED)
            }
            _ => None,
        })
    }

    /// True if a step of a compound might not have failed without the other steps.
    pub(super) fn is_crowded_out(&self, step: &Step, error: &Reply) -> bool {
        let is_own_fault = matches!(error, Reply::Error(text) if !text.contains("memory"));
        !(is_own_fault && matches!(step, Step::Run(_))) || self.with(|it| it.is_over_budget)
    }
}

/// True if the steps that a guard covers have changed one of its keys. `None` if they may have.
fn has_changed(workspace: &Workspace, guard: &Guard) -> Option<bool> {
    let start = *workspace.step_starts.get(guard.since as usize)?;
    let writes = match &workspace.speculating {
        Some(speculating) => speculating.branches.writes_since(start),
        None => vec![&workspace.transaction.written()[start..]],
    };
    let mut is_certain = true;
    for encoded in writes {
        for write in Command::decode_all(encoded).flatten() {
            let (mut is_any, mut are_all) = (false, true);
            write.for_each_key(&mut |key| {
                let is_guarded = guard.has_key(key);
                (is_any, are_all) = (is_any || is_guarded, are_all && is_guarded);
            });
            if is_any && are_all {
                return Some(true);
            }
            // A write may only read some of its keys, as COPY does.
            is_certain &= !is_any && !write.concerns_all_keys();
        }
    }
    is_certain.then_some(false)
}
