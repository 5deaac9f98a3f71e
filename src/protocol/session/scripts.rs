//! The part of a session that gathers scripts into a [`Job`], and writes the replies of the job.

use super::{InProgress, Session, Taken, WriteResults};
use crate::commands::table::{Reply, ReplyShape};
use crate::protocol::command::{CommandSpec, ScriptCall, Step};
use crate::protocol::scripting::caller::Caller;
use crate::protocol::scripting::job::{Job, JobEnd, JobHandle, ReadConsistency};
use crate::protocol::session::run::Route;
use crate::types::{Consistency, Outcome};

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
            self.conn.readonly || self.conn.profile.consistency == Consistency::Eventual;
        let consistency = if may_be_stale && step.is_read_only() {
            ReadConsistency::Local
        } else {
            self.consistency()
        };
        match self.run.push_steps([step], (ReplyShape::Script, len), consistency, &self.conn) {
            true => self.joined(len, spec),
            false => Taken::NotYet,
        }
    }

    /// What the scripts of this session must see if they may write.
    pub(super) fn consistency(&self) -> ReadConsistency {
        match self.conn.profile.consistency {
            Consistency::Strong => ReadConsistency::Strong,
            Consistency::Eventual => ReadConsistency::Update,
        }
    }

    /// True unless each step of the [`Work::Script`](crate::protocol::Work::Script) only reads, or
    /// `has_no_writes` finds the flag of that name for its call.
    pub fn job_may_write(&self, has_no_writes: impl Fn(&ScriptCall) -> bool) -> bool {
        self.run.steps().iter().any(|step| match step {
            Step::Run(call) => !call.is_read_only && !has_no_writes(call),
            Step::Store(queued) => queued.command().is_write(),
            // As in Redis, the texts of scripts do not count as data.
            Step::Load(_) | Step::Flush => false,
            step => !step.is_read_only(),
        })
    }

    /// The job of a [`Work::Script`](crate::protocol::Work::Script).
    pub fn take_job(&mut self) -> Job {
        Job {
            steps: self.run.take_steps(),
            is_transaction: self.run.is_exec(),
            watched: if self.run.is_exec() { self.transaction.watched() } else { Vec::new() },
            consistency: if let Route::Script(consistency) = self.run.route() {
                consistency
            } else {
                ReadConsistency::Strong
            },
            tracks_keys: self.run.tracks_keys,
            has_searched: false,
            suspended: None,
            request_bytes: self.reserved_for_request(),
            caller: Caller::new(&self.conn),
            forwarded: None,
            after: None,
            handle: JobHandle::default(),
            publish_barrier: None,
        }
    }

    /// Finishes a [`Work::Script`](crate::protocol::Work::Script).
    pub fn finish_job(&mut self, end: JobEnd) {
        debug_assert_eq!(self.in_progress, InProgress::Write);
        let (outcomes, replies) = match end {
            JobEnd::Done { replies, shown, .. } if self.run.is_exec() => {
                // As in Redis, MONITOR shows EXEC last.
                self.conn.calls.answered.shown.extend(shown);
                self.transaction.take_replies(replies);
                (vec![Outcome::All(Vec::new())], Vec::new())
            }
            JobEnd::Done { replies, rest, shown, .. } => {
                if self.conn.is_monitored {
                    self.conn.calls.script_lines.extend(shown);
                }
                self.run.put_steps_back(rest);
                (Vec::new(), replies)
            }
            JobEnd::Discarded => (vec![Outcome::Nil], Vec::new()),
            JobEnd::Failed(failure) => return self.refuse_with(&Reply::of_failure(failure)),
            JobEnd::Returned(_) | JobEnd::Elsewhere(_) | JobEnd::Forwarded(_) => {
                unreachable!("no end for a client")
            }
            JobEnd::Overdue => return self.refuse_with(&Reply::error(OVERDUE)),
            JobEnd::Unserved(unserved) => return self.finish_write(Err(unserved), None),
        };
        let (outcomes, replies) = (outcomes.into_iter(), replies.into_iter());
        self.take_results(WriteResults { outcomes, replies, by: None });
    }
}
