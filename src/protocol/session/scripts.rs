//! The part of a session that gathers scripts into a [`Job`], and writes the replies of the job.

use nodesync_base::types::{Consistency, Outcome};
use nodesync_commands::Command;
use nodesync_commands::table::Reply;

use super::{InProgress, Session, Taken, WriteResults};
use crate::command::{CommandSpec, ScriptCall, Step};
use crate::scripting::caller::Caller;
use crate::scripting::job::{Job, JobEnd};
use crate::server::audit::AuditEvent;
use crate::session::run::Route;

const OVERDUE: &str = "TRYAGAIN other scripts, or writes to its keys, have kept the script from \
                       running: the command was not done";

impl Session {
    /// Adds the first request in the input, which is about scripts, to the run.
    pub(super) fn join_script(
        &mut self,
        (len, spec): (usize, &'static CommandSpec),
        step: Result<Step, Reply>,
    ) -> Taken {
        let step = match step.and_then(|step| step.admitted(self.conn.profile.database, &self.conn))
        {
            Ok(step) => step,
            Err(reply) => return self.reply_now(len, Some(spec), Err(reply)),
        };
        let may_be_stale =
            self.conn.profile.is_readonly || self.conn.profile.consistency == Consistency::Eventual;
        let (route, piggybacked) = match &step {
            _ if !may_be_stale || !step.is_read_only() => (self.log_route(), None),
            Step::Run(call) if self.may_piggyback(len) => (self.log_route(), Some(call.clone())),
            _ => (Route::ReadLocal, None),
        };
        let must_wait = self.runs.current().has_commands() && self.runs.expects_long_replies();
        if must_wait || !self.runs.current_mut().push_step(step, route, len, &self.conn) {
            return Taken::NotYet;
        }
        if let Some(call) = piggybacked {
            self.runs.current_mut().note_piggybacked_call(call, len, &self.conn);
        }
        let taken = self.joined(len, spec);
        self.conn.calls.run.script_at = self.conn.calls.run.shown.len();
        taken
    }

    /// True unless each step of the [`Work::Script`](crate::Work::Script) only reads, or
    /// `has_no_writes` finds the flag of that name for its call.
    pub fn job_may_write(&self, has_no_writes: impl Fn(&ScriptCall) -> bool) -> bool {
        let may_write = |step: &Step| match step {
            Step::Run(call) => !call.is_read_only && !has_no_writes(call),
            Step::Store(queued) => queued.command().is_write(),
            // As in Redis, the texts of scripts do not count as data.
            Step::Load(_) | Step::Flush => false,
            step => !step.is_read_only(),
        };
        self.runs.current().steps().iter().any(may_write)
            || Command::any_changes_data(self.runs.current().unanswered())
    }

    /// The job of a [`Work::Script`](crate::Work::Script).
    pub fn take_job(&mut self) -> Job {
        self.runs.current_mut().fill_in_states();
        self.job_of(0).expect("the run has scripts")
    }

    /// The run at this position as a job, even if it has no script. `None` for a scan, for a batch
    /// that was too long to keep, and while another job has its scripts.
    pub fn job_of(&mut self, at: usize) -> Option<Job> {
        let follows_message = self.runs.iter().take(at).any(|run| run.next_publication().is_some());
        self.jobs += 1;
        let request_bytes = self.reserved_for_request();
        let caller = Caller::new(&self.conn, self.jobs);
        let run = self.runs.at_mut(at);
        if run.steps().is_empty() && (run.has_scripts() || run.unanswered().is_empty()) {
            return None;
        }
        let own_message = run.next_publication().filter(|at| *at < run.unanswered_shapes().len());
        let job = Job::new(run.take_steps(), run.consistency(), caller);
        Some(Job {
            is_transaction: run.job_watches.is_some(),
            watched: run.job_watches.clone().unwrap_or_default(),
            tracks_keys: run.tracks_keys,
            request_bytes,
            publish_barrier: if follows_message { Some(0) } else { own_message },
            ..job
        })
    }

    /// Takes back the steps of the run at this position, whose job has done nothing.
    pub fn return_steps(&mut self, at: usize, steps: Vec<Step>) {
        self.runs.at_mut(at).put_steps_back(steps);
    }

    /// Finishes a [`Work::Script`](crate::Work::Script).
    pub fn finish_job(&mut self, end: JobEnd) {
        debug_assert_eq!(self.in_progress, InProgress::Run);
        let (mut outcomes, mut replies) = match end {
            JobEnd::Done { replies, outcomes, rest, shown, audited, .. } => {
                audited.into_iter().for_each(AuditEvent::record);
                if self.conn.is_monitored {
                    let calls = &mut self.conn.calls.run;
                    let later = calls.shown.split_off(calls.script_at.min(calls.shown.len()));
                    calls.shown.extend(shown);
                    calls.shown.extend(later);
                }
                if self.runs.current().job_watches.is_some() {
                    if let Some(error) =
                        self.runs.current_mut().transactions[0].take_replies(replies)
                    {
                        return self.refuse_with(error);
                    }
                    (vec![Outcome::All(Vec::new())], Vec::new())
                } else {
                    self.runs.current_mut().put_steps_back(rest);
                    (outcomes, replies)
                }
            }
            JobEnd::Returned(job) => {
                self.in_progress = InProgress::Nothing;
                return self.runs.current_mut().put_steps_back(job.steps);
            }
            JobEnd::Discarded => (vec![Outcome::Nil], Vec::new()),
            JobEnd::Failed(failure) => return self.refuse_with(Reply::of_failure(failure)),
            JobEnd::Elsewhere(_) | JobEnd::Forwarded(_) => unreachable!("no end for a client"),
            JobEnd::Overdue => return self.refuse_with(Reply::error(OVERDUE)),
            JobEnd::Unserved(unserved) => return self.finish_write(Err(unserved), None),
        };
        let end = self.runs.current_mut().spare(&mut outcomes, &mut replies);
        let outcomes = outcomes.into_iter();
        let replies = replies.into_iter();
        self.take_results(WriteResults { end, outcomes, replies, by: self.leader });
    }
}
