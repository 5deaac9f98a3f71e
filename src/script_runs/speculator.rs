//! A script with keys in several Raft groups may have to wait for another group in the middle of a
//! `redis.call`, and must not block the node's other scripts meanwhile. This file runs such scripts
//! for the coordinator of their transaction, and keeps the suspended ones.
//!
//! A *run* is one execution of the transaction's commands and scripts, and a `Ticket` names the
//! transaction. The first runs guess the outcomes that they lack, and are repeated once the groups
//! have answered. Only a later run may wait. It has its own interpreter, so it shares neither
//! globals nor memory with other scripts. Dropping a suspended run is always safe: its
//! [`Speculation`] keeps the known outcomes, and runs again from the start.

use std::collections::BTreeMap;
use std::rc::Rc;

use nodesync_base::types::{Consumer, Metadata, Reserved};
use nodesync_lua::Engine;
use nodesync_protocol::{JobStep, Reply};
use nodesync_service::Ticket;

use super::host::{KILLED, MEMORY_LIMIT_MIN, ScriptNode, Turn};
use super::round::SpeculativeRun;
use crate::speculation::{Speculation, TransactionPart};

/// While this many runs are suspended, further runs guess unknown outcomes instead of waiting.
const SUSPENDED_MAX: usize = 64;

/// The suspended runs of a node.
#[derive(Default)]
pub(super) struct Speculator {
    suspended: BTreeMap<Ticket, (SuspendableRun, Reserved)>,
    /// The interpreter of the latest finished run, which the next run reuses.
    spare: Option<Engine>,
}

struct SuspendableRun {
    run: SpeculativeRun,
    engine: Engine,
    /// The digest of the function libraries when the run began.
    libraries: u64,
}

impl Speculator {
    /// Begins or resumes a run. A run that may not wait uses the `shared` interpreter.
    pub fn run(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        shared: &mut Engine,
        ticket: Ticket,
        mut speculation: Speculation,
        turn: Option<Turn>,
    ) -> Speculation {
        let is_killed = fail_killed_scripts(&**node, &mut speculation.client_parts);
        let libraries = node.store().libraries().digest();
        let suspended = self.suspended.remove(&ticket).map(|(run, _)| run);
        // A function must not read data that was written after its library was replaced.
        if let Some(run) = suspended.filter(|run| !is_killed && run.libraries == libraries) {
            return self.advance(&**node, ticket, run, speculation, turn);
        }
        speculation.branches.begin_run();
        let mut run = SpeculativeRun::new(node);
        if speculation.branches.runs() <= node.runs_before_suspension()
            || self.suspended.len() >= SUSPENDED_MAX
        {
            return run.advance(shared, speculation, turn);
        }
        speculation.branches.allow_waiting();
        let engine = self.spare.take().unwrap_or_else(|| Engine::suspendable(MEMORY_LIMIT_MIN));
        self.advance(&**node, ticket, SuspendableRun { run, engine, libraries }, speculation, turn)
    }

    fn advance(
        &mut self,
        node: &dyn ScriptNode,
        ticket: Ticket,
        mut suspendable: SuspendableRun,
        speculation: Speculation,
        turn: Option<Turn>,
    ) -> Speculation {
        let SuspendableRun { run, engine, .. } = &mut suspendable;
        let mut speculation = run.advance(engine, speculation, turn);
        if engine.is_suspended() {
            let bytes = engine.used_bytes() + run.bytes();
            if let Ok(mut reserved) =
                node.store().working_memory().try_reserve(Consumer::Script, bytes)
            {
                reserved.set_unallocated(0);
                self.suspended.insert(ticket, (suspendable, reserved));
                return speculation;
            }
            speculation.branches.forbid_waiting();
            speculation = run.advance(engine, speculation, turn);
        }
        self.spare = Some(suspendable.engine);
        speculation
    }

    /// Drops the suspended run of a transaction.
    pub fn abandon(&mut self, ticket: Ticket) {
        self.suspended.remove(&ticket);
    }

    /// If a script of this transaction is suspended: whether it is a function.
    pub fn suspended_as(&self, ticket: Ticket) -> Option<bool> {
        self.suspended.get(&ticket).map(|(suspended, _)| suspended.run.is_in_function())
    }

    /// For each suspended script, whether it is a function.
    pub fn suspended(&self) -> impl Iterator<Item = bool> {
        self.suspended.values().map(|(suspended, _)| suspended.run.is_in_function())
    }

    /// The memory of the speculator's interpreters, in bytes.
    pub fn lua_bytes(&self) -> usize {
        let engines = self.suspended.values().map(|(suspended, _)| &suspended.engine);
        engines.chain(&self.spare).map(Engine::used_bytes).sum()
    }
}

/// Replaces each script that was killed since its suspension with an error. True if there was any.
fn fail_killed_scripts(node: &dyn ScriptNode, client_parts: &mut [TransactionPart]) -> bool {
    let mut is_any_killed = false;
    for work in client_parts {
        if let TransactionPart::Job(job) = work
            && let Some(suspension) = job.suspended
            && let Some(JobStep::Run(call)) = job.steps.get(suspension.step)
            && node
                .suspended_killed_at(call.is_function)
                .is_some_and(|at| at.0 >= suspension.since_micros)
        {
            job.steps[suspension.step] = JobStep::Failed(Reply::error(KILLED));
            job.suspended = None;
            is_any_killed = true;
        }
    }
    is_any_killed
}
