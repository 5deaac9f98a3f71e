//! A pipeline may mix scripts with plain commands such as SET, and all must take effect in order.
//! This file adds those plain commands to a *round*, the optimistic transaction that becomes one
//! log entry.
//!
//! As a rule a plain command passes through to the entry unchanged, and so cannot conflict. Only a
//! write whose result a script may need runs on the *stage*, the round's private copy of its keys.
//! Otherwise that script would wait for a commit.
//!
//! The file also lets scripts run ahead on two guesses, which the log validates: the effects of
//! their client's writes in flight, and that the keys of a WATCH are unchanged. A *job* is the
//! steps of one client's pipeline.

use std::collections::BTreeSet;

use nodesync_base::types::{Key, KeyState, Outcome};
use nodesync_commands::{Command, Scope, Scripted};
use nodesync_protocol::{Job, JobEnd, JobStep};
use nodesync_store::Abort;

use super::Round;
use crate::host::{Interrupted, JobMessages, Workspace};
use crate::requests::TentativeResult;

/// A round looks this many steps ahead for the keys of scripts.
const LOOKAHEAD_STEPS: usize = 1_024;

/// The stored names of the keys that the scripts and transactions among these steps declare.
pub(crate) fn declared_keys(steps: &mut dyn Iterator<Item = &JobStep>) -> BTreeSet<Key> {
    let (mut keys, mut name) = (BTreeSet::<Key>::new(), Vec::new());
    for step in steps.take(LOOKAHEAD_STEPS) {
        step.for_each_declared_key(&mut name, &mut |key| {
            if !keys.contains(key) {
                keys.insert(key.into());
            }
        });
    }
    keys
}

impl Round {
    /// Lets the round see `keys` as the encoded `commands` in flight will probably leave them.
    pub fn predict(&mut self, commands: &[u8], keys: &BTreeSet<Key>) {
        self.with(|workspace| workspace.transaction.predict(commands, &|key| keys.contains(key)));
    }

    /// Adds the plain command at step `at` of a job. `is_declared` is true for the keys of the
    /// client's later scripts. Returns the position of the deciding outcome, and the result.
    ///
    /// # Errors
    /// The round has a conflict, or the command has to go as an ordinary write.
    pub fn log(
        &mut self,
        job: &Job,
        at: usize,
        is_declared: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(usize, TentativeResult), Interrupted> {
        let JobStep::Logged(encoded) = &job.steps[at] else {
            unreachable!("the caller has looked")
        };
        let command = Command::decode_all(encoded).next().and_then(Result::ok);
        let command = command.expect("the connection has encoded it");
        // Without space the leader would refuse the scripts of the entry too.
        let lacks_space = job.caller.growth_refusal.is_some();
        if lacks_space && command.grows() || !self.with(|workspace| is_served(workspace, &command))
        {
            return Err(Interrupted::Returned);
        }
        let mut is_staged =
            !lacks_space && self.with(|workspace| needs_stage(workspace, &command, is_declared));
        if is_staged
            && let Command::Exec(exec) = &command
            && !exec.watched.is_empty()
        {
            is_staged = self.guess_unchanged(job, at, exec.watched.clone());
        }
        let result = self.with(|workspace| {
            if !is_staged || !prepare_stage(workspace, &command)? {
                let outcome = workspace.transaction.pass_through(&command, encoded);
                return Ok((outcome, TentativeResult::Logged));
            }
            // The bounds of scripts do not hold for an ordinary write.
            let outcome = run_staged(workspace, command).map_err(|why| match why {
                Interrupted::Conflict => why,
                _ => Interrupted::Returned,
            })?;
            let end = JobEnd::of_outcome(outcome);
            Ok((workspace.transaction.await_segment(), TentativeResult::Staged(end)))
        });
        match result {
            Ok(_) => self.save(),
            Err(_) => self.is_spoiled = true,
        }
        result
    }

    /// Lets the MULTI at step `at` run on the guess that its watched keys are unchanged. The log
    /// checks the guess, and a wrong guess is a conflict. False if the step may not guess.
    pub(super) fn guess_unchanged(
        &mut self,
        job: &Job,
        at: usize,
        watched: Vec<(&[u8], KeyState)>,
    ) -> bool {
        let may_guess = job.handle.take_guess(at);
        if may_guess {
            let check = Command::Scripted(Scripted::Unchanged { watched });
            self.with(|workspace| workspace.transaction.pass_through(&check, &check.to_vec()));
            self.save();
        }
        may_guess
    }
}

/// True if this node's Raft group serves all keys of a command, and no transaction across groups
/// has locked one. Always true in a cluster of one group, whose layout revision is 0.
fn is_served(workspace: &Workspace, command: &Command<'_>) -> bool {
    if !workspace.transaction.store().has_groups() {
        return true;
    }
    let mut is_served =
        all_inner(command, |inner| inner.scope() == Scope::NamedKeys || inner.is_message());
    command.for_each_key(&mut |key| is_served &= workspace.check_served(key).is_ok());
    is_served
}

/// True if a command passes a test, or each command of an EXEC does.
fn all_inner(command: &Command<'_>, test: fn(&Command<'_>) -> bool) -> bool {
    match command {
        Command::Exec(exec) => {
            Command::decode_all(exec.commands).flatten().all(|inner| test(&inner))
        }
        command => test(command),
    }
}

/// True if a command should run on the stage.
fn needs_stage(
    workspace: &Workspace,
    command: &Command<'_>,
    is_declared: &mut dyn FnMut(&[u8]) -> bool,
) -> bool {
    // Only the log knows the exact expiries at this position.
    let can_be_staged = !all_inner(command, |inner| !inner.is_write() || inner.is_message())
        && all_inner(command, |inner| {
            inner.scope() == Scope::NamedKeys && !matches!(inner, Command::Ttl(_))
                || inner.is_message()
        })
        && !workspace.transaction.refuses_writes();
    if !can_be_staged {
        return false;
    }
    let (mut is_needed, mut is_free) = (false, true);
    command.for_each_key(&mut |key| {
        is_needed = is_needed || workspace.transaction.is_staged(key) || is_declared(key);
        is_free &= workspace.check_free(key).is_ok();
    });
    is_needed && is_free
}

/// Brings the keys of a command into the stage. Returns whether the command can run there.
fn prepare_stage(workspace: &mut Workspace, command: &Command<'_>) -> Result<bool, Interrupted> {
    match workspace.transaction.touch_keys(command) {
        Err(Abort::Conflict) => Err(Interrupted::Conflict),
        touched => Ok(touched.is_ok()),
    }
}

/// Runs a command on the stage.
fn run_staged(workspace: &mut Workspace, command: Command<'_>) -> Result<Outcome, Interrupted> {
    workspace.begin_job(false, false, None);
    workspace.messages = JobMessages::default();
    let mut run = |command: Command<'_>| {
        workspace.begin_queued();
        let outcome = workspace.run(command)?;
        workspace.count_result(outcome.weight()).map(|()| outcome)
    };
    let Command::Exec(exec) = &command else { return run(command) };
    let mut outcomes = Vec::new();
    for command in Command::decode_all(exec.commands).flatten() {
        outcomes.push(run(command)?);
    }
    Ok(Outcome::All(outcomes))
}
