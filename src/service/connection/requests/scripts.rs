//! Scripts cannot travel in a write batch, because the Lua interpreter must run them first. So the
//! connection gathers pipelined scripts in a run (batch of commands), and hands the run over as one
//! [`Job`] with a *step* for each command. This file adds scripts to the run, makes the job, and
//! turns the job's result into replies.

use nodesync_base::types::{Consistency, NodeId, Outcome};
use nodesync_commands::table::Reply;
use nodesync_protocol::command::CommandSpec;
use nodesync_protocol::{AuditEvent, Caller, Job, JobEnd, JobStep, ReadConsistency};

use super::RequestStatus;
use crate::connection::Connection;
use crate::connection::replies::WriteResults;
use crate::connection::runs::run::Route;
use crate::node_view::NodeView;

const OVERDUE: &str = "TRYAGAIN other scripts, or writes to its keys, have kept the script from \
                       running: the command was not done";

impl Connection {
    /// Adds the first request in the input, a script command such as EVAL, to the run.
    pub(super) fn join_script(
        &mut self,
        len: usize,
        spec: &'static CommandSpec,
        step: Result<JobStep, Reply>,
    ) -> RequestStatus {
        let step =
            match step.and_then(|step| step.admitted(self.state.profile.database, &self.state)) {
                Ok(step) => step,
                Err(reply) => return self.reply_now(len, Some(spec), Err(reply)),
            };
        let may_be_stale = self.state.profile.is_readonly
            || self.state.profile.consistency == Consistency::Eventual;
        let log_route = Route::through_log(&self.state);
        let (route, piggybacked) = match &step {
            _ if !may_be_stale || !step.is_read_only() => (log_route, None),
            JobStep::Run(call) if self.may_piggyback(len) => (log_route, Some(call.clone())),
            _ => (Route::ReadLocal, None),
        };
        let must_wait = self.run().has_commands() && self.runs.expects_long_replies();
        if must_wait || !self.runs.current.push_step(step, route, len, &self.state) {
            return RequestStatus::NotYet;
        }
        if let Some(call) = piggybacked {
            self.runs.current.note_piggybacked_call(call, len, &self.state);
        }
        let taken = self.joined(len, spec);
        self.state.calls.run.script_at = self.state.calls.run.shown.len();
        taken
    }

    /// The oldest run, which has scripts, as a job.
    pub(crate) fn take_job(&mut self) -> Box<Job> {
        self.runs.current.fill_in_states();
        self.job_of(0).expect("the run has scripts")
    }

    /// The run at position `at` of the queue as a job, even if the run has no script. `None` for a
    /// scan, for a batch that was too long to keep, and while another job has the run's scripts.
    pub(crate) fn job_of(&mut self, at: usize) -> Option<Box<Job>> {
        let follows_message = self.runs.iter().take(at).any(|run| run.next_publication().is_some());
        self.runs.jobs += 1;
        let caller = Caller::new(&self.state, self.runs.jobs);
        let run = self.runs.at_mut(at);
        if run.steps().is_empty() && (run.has_scripts() || run.unanswered().is_empty()) {
            return None;
        }
        let own_message = run.next_publication().filter(|at| *at < run.unanswered_shapes().len());
        let job = Job::new(run.take_steps(), run.consistency(), caller);
        Some(Box::new(Job {
            is_transaction: run.scripts.watched.is_some(),
            watched: run.scripts.watched.clone().unwrap_or_default(),
            tracks_keys: run.scripts.tracks_keys,
            no_loop: run.scripts.no_loop,
            request_bytes: self.long.reserved_bytes(),
            publish_barrier: if follows_message { Some(0) } else { own_message },
            ..job
        }))
    }

    /// Lets the strong job of the run at position `at` see the client's own eventual writes.
    pub(crate) fn show_undrained(&self, view: &impl NodeView, at: usize, job: &mut Job) {
        if job.consistency == ReadConsistency::Strong && self.sees_undrained(view, self.runs.at(at))
        {
            job.consistency = ReadConsistency::Update;
        }
    }

    /// Writes the replies of a job that has ended. `leader` is the current leader, if known.
    pub(crate) fn finish_job(&mut self, end: JobEnd, leader: Option<NodeId>) {
        let (mut outcomes, mut replies) = match end {
            JobEnd::Done { replies, outcomes, rest, shown, audited, .. } => {
                audited.into_iter().for_each(AuditEvent::record);
                if self.state.node.is_monitored {
                    let calls = &mut self.state.calls.run;
                    let later = calls.shown.split_off(calls.script_at.min(calls.shown.len()));
                    calls.shown.extend(shown);
                    calls.shown.extend(later);
                }
                if self.run().scripts.watched.is_some() {
                    if let Some(error) = self.runs.current.transactions[0].take_replies(replies) {
                        return self.refuse_with(error);
                    }
                    (vec![Outcome::All(Vec::new())], Vec::new())
                } else {
                    self.runs.current.put_steps_back(rest);
                    (outcomes, replies)
                }
            }
            JobEnd::Returned(job) => {
                self.become_idle();
                return self.runs.current.put_steps_back(job.steps);
            }
            JobEnd::Discarded => (vec![Outcome::Nil], Vec::new()),
            JobEnd::Failed(failure) => return self.refuse_with(Reply::of_failure(failure)),
            JobEnd::Elsewhere(_) | JobEnd::Forwarded(_) => unreachable!("no end for a client"),
            JobEnd::Overdue => return self.refuse_with(Reply::error(OVERDUE)),
            JobEnd::Unserved(unserved) => return self.finish_write(Err(unserved), None),
        };
        let end = self.runs.current.spare(&mut outcomes, &mut replies);
        let outcomes = outcomes.into_iter();
        let replies = replies.into_iter();
        self.take_results(WriteResults { end, outcomes, replies, by: leader });
    }
}
