//! Runs the scripts of a transaction across Raft groups once, at its coordinator. Their commands on
//! keys go to the transaction's [`Branches`], which knows or guesses each outcome. Everything else,
//! such as loading a script, goes to an ordinary [`Round`].
//!
//! A script may be suspended until another group answers. [`SpeculativeRun`] keeps the position, so
//! that the run can go on there.
//!
//! A transaction has one *part* for each client: plain commands, or a *job* with scripts. It runs
//! again until a run needs no guess.

use std::mem;
use std::rc::Rc;

use nodesync_base::clock::Now;
use nodesync_lua::Engine;
use nodesync_protocol::{Caller, Job, JobEnd, JobStep, ReadConsistency, Reply, ScriptCall};

use super::invocation::task_of;
use super::{Round, RunConditions};
use crate::host::{Interrupted, ScriptNode, SpeculationContext, Turn};
use crate::speculation::{Branches, PartResult, Speculation, TransactionPart, run_commands};

/// The state of a run that stays with the interpreter while one of its scripts is suspended.
pub(crate) struct SpeculativeRun {
    round: Round,
    /// The position of the current part among the transaction's `client_parts`.
    work: usize,
    ends: Vec<PartResult>,
    is_stale: bool,
    is_preempted: bool,
    messages: Vec<(u8, Vec<u8>)>,
    suspended: Option<SuspendedJob>,
}

/// A job with a suspended script.
struct SuspendedJob {
    since: Now,
    is_function: bool,
    /// The client, with its random state after the steps so far.
    caller: Caller,
    /// The replies of the steps before the suspended script.
    replies: Vec<Reply>,
}

impl SpeculativeRun {
    /// Creates a run that begins at the transaction's first part.
    pub fn new(node: &Rc<dyn ScriptNode>) -> SpeculativeRun {
        let round = Round::new(node, ReadConsistency::Strong, Vec::new());
        let (work, ends, is_stale, is_preempted, messages, suspended) = Default::default();
        SpeculativeRun { round, work, ends, is_stale, is_preempted, messages, suspended }
    }

    /// True if the suspended script is a function.
    pub fn is_in_function(&self) -> bool {
        self.suspended.as_ref().is_some_and(|job| job.is_function)
    }

    /// The approximate memory of the results so far.
    pub fn bytes(&self) -> usize {
        self.round.with(|it| it.bytes())
    }

    /// Goes on until the run ends, its turn is over, or a script is suspended in `engine`.
    pub fn advance(
        &mut self,
        engine: &mut Engine,
        speculation: Speculation,
        turn: Option<Turn>,
    ) -> Speculation {
        self.round.set_turn(turn);
        let Speculation { mut client_parts, mut branches, scripts_max, is_fresh, .. } = speculation;
        let begun = self.round.node.now();
        branches.resume();
        let messages = mem::take(&mut self.messages);
        let speculating =
            SpeculationContext { branches, scripts_max, messages, is_suspendable: false };
        self.round.with(|workspace| workspace.speculating = Some(Box::new(speculating)));
        while let Some(work) = client_parts.get_mut(self.work) {
            let end = match work {
                TransactionPart::Job(job) => {
                    self.advance_job(engine, job, is_fresh).map(PartResult::Job)
                }
                TransactionPart::Commands(commands) => {
                    self.round.with(|workspace| Some(run_commands(workspace.branches()?, commands)))
                }
            };
            if self.suspended.is_some() || self.is_preempted {
                break;
            }
            self.ends.extend(end);
            self.work += 1;
        }

        let SpeculationContext { mut branches, messages, .. } =
            *self.round.with(|it| it.speculating.take()).expect("it was put in above");
        let took = self.round.node.now().since(begun);
        if self.suspended.is_some() {
            self.messages = messages;
            return Speculation {
                is_fresh,
                took,
                ..Speculation::new(client_parts, branches, scripts_max)
            };
        }
        self.round.with(|workspace| {
            branches
                .add_keyless(workspace.transaction.written(), workspace.transaction.allows_oom())
        });
        let ends = mem::take(&mut self.ends);
        let (is_stale, is_preempted) = (self.is_stale, self.is_preempted);
        if ends.len() == client_parts.len() && !branches.has_guessed() {
            messages.iter().for_each(|(level, message)| self.round.node.log(*level, message));
        }
        Speculation {
            client_parts,
            branches,
            scripts_max,
            is_fresh,
            is_stale,
            ends,
            took,
            is_preempted,
        }
    }

    /// Begins or resumes a job. Returns its result, unless it is suspended or interrupted.
    fn advance_job(
        &mut self,
        engine: &mut Engine,
        job: &mut Job,
        is_fresh: bool,
    ) -> Option<JobEnd> {
        let (initial, now) = (job.caller.clone(), self.round.node.now());
        let end = match self.suspended.take() {
            Some(SuspendedJob { since, caller, replies, .. }) => {
                job.caller = caller;
                self.round.host.borrow_mut().skip_time(now.since(since));
                let steps = replies.len()..job.steps.len();
                self.round.run_remaining_steps(engine, job, steps, replies, true)
            }
            None => self.round.run(engine, job, 0, RunConditions { is_fresh, is_alone: true }, now),
        };
        // Each run must draw the same random numbers, or it would make other calls.
        let caller = mem::replace(&mut job.caller, initial);
        match end {
            Ok(mut end) => {
                if let JobEnd::Done { shown, audited, .. } = &mut end {
                    *shown = self.round.take_shown();
                    *audited = self.round.take_audited();
                }
                return Some(end);
            }
            Err(Interrupted::Suspended(replies)) => {
                let (step, since) = (replies.len(), self.round.node.now());
                job.note_suspension(step, now.0);
                let is_function =
                    matches!(&job.steps[step], JobStep::Run(call) if call.is_function);
                self.suspended = Some(SuspendedJob { since, is_function, caller, replies });
            }
            Err(interrupted) => {
                // A script may exceed a limit between the decision to wait and its suspension.
                self.round.with(|workspace| workspace.branches().map(Branches::resume));
                self.is_stale |= matches!(interrupted, Interrupted::Stale);
                self.is_preempted = matches!(interrupted, Interrupted::Preempted);
                // The attempt may hold locks, so it ends, and its coordinator waits for the memory.
                // After a guess, the next run first shows whether the script needs that memory at
                // all.
                if let Interrupted::Shortage(shortage) = interrupted {
                    self.round.with(|workspace| {
                        if let Some(branches) =
                            workspace.branches().filter(|branches| !branches.has_guessed())
                        {
                            branches.memory.wait_for(shortage);
                        }
                    });
                }
            }
        }
        None
    }
}

impl Round {
    /// Resumes the script of this call, which is suspended in `engine`.
    pub(super) fn resume(
        &self,
        engine: &mut Engine,
        call: &ScriptCall,
        caller: &Caller,
    ) -> Result<Reply, Interrupted> {
        self.node.set_task(Some(task_of(call, caller)));
        let result = self.end_task(engine.resume())?;
        self.finish_script(result, caller)
    }
}
