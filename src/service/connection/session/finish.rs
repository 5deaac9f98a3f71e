//! The end of a session's work: the outcomes of the store and the answers of the node become
//! replies.

use std::mem;

use nodesync_base::types::{Failure, NodeId, Outcome, Rejected, Reserved, Unserved};
use nodesync_commands::table::Reply;
use nodesync_protocol::admission::check_rights;
use nodesync_protocol::command::BlockingPop;
use nodesync_protocol::connection::state::ConnState;

use super::responder::{Execute, WriteResults};
use super::run::{Phase, Run};
use super::run_queue::RunQueue;
use super::{Checked, InProgress, Session};

impl Session {
    /// Finishes a [`Work::Write`](super::Work::Write) with one outcome for each command.
    /// If the work was not served, the reason becomes the reply to each command. `leader` is the
    /// current leader, if known.
    pub fn finish_write(&mut self, result: Result<Vec<Outcome>, Unserved>, leader: Option<NodeId>) {
        debug_assert_eq!(self.in_progress, InProgress::Run);
        self.finish_writes(result, leader);
    }

    /// Finishes a [`Work::Stamp`](super::Work::Stamp). `result` says for each write whether it has
    /// deleted a key that existed. If the writes were not stamped, the reason becomes the reply to
    /// each command. `stamper` is the node that stamped them, if known.
    pub fn finish_stamp(&mut self, result: Result<Vec<bool>, Unserved>, stamper: Option<NodeId>) {
        debug_assert_eq!(self.in_progress, InProgress::Run);
        // Writes without a stamper have taken a commit in another group.
        if stamper.is_none() {
            self.router.note_forwarded_stamp(!self.reader.is_empty(), &self.conn);
        }
        let outcomes = result.map(|existed| self.runs.current().stamped_outcomes(&existed));
        self.finish_writes(outcomes, stamper);
    }

    /// Finishes a [`Work::Read`](super::Work::Read) or a
    /// [`Work::ReadLocal`](super::Work::ReadLocal) with a function that executes reads,
    /// or with the reason why they cannot be served. If other clients should have their turn, or if
    /// the output is full, `next` returns the rest of the run as new work. A read that comes
    /// back as [`Outcome::Elsewhere`] stays in progress with the later ones: call again for them.
    pub fn finish_read(&mut self, result: Result<&mut Execute<'_>, Unserved>) {
        debug_assert_eq!(self.in_progress, InProgress::Run);
        self.in_progress = InProgress::Nothing;
        self.long.release();
        let read = match result {
            Ok(read) => read,
            Err(unserved) => return self.finish_writes(Err(unserved), None),
        };
        let Session { responder, runs, transaction, conn, .. } = self;
        if !responder.write_reads(read, runs, transaction, conn) {
            self.in_progress = InProgress::Run;
        }
    }

    /// Finishes a write that [has pending
    /// states](nodesync_protocol::LaunchedRun::has_pending_states) with the outcomes of its first
    /// commands. The others are not done, and become new work.
    pub fn finish_prefix(&mut self, outcomes: Vec<Outcome>, by: Option<NodeId>) {
        let end = self.runs.current().answered() + outcomes.len();
        let outcomes = outcomes.into_iter();
        let replies = Default::default();
        self.take_results(WriteResults { end, outcomes, replies, by });
    }

    /// Finishes a [`Work::Ask`](super::Work::Ask).
    pub fn finish_ask(&mut self, answer: Reply) {
        match mem::replace(&mut self.in_progress, InProgress::Nothing) {
            InProgress::Ask(shape) => self.responder.take_answer(shape, answer, &mut self.conn),
            InProgress::Check(Checked::Level) => self.has_found_level = Some(answer == Reply::OK),
            InProgress::Check(Checked::Index) => self.index_checks.take_answer(answer),
            InProgress::Check(Checked::Query) => {
                if let Some(reads) = self.transaction.late_reads() {
                    reads.take_answer(answer);
                }
            }
            other @ (InProgress::Nothing | InProgress::Run) => {
                debug_assert!(false, "no question is in progress");
                self.in_progress = other;
            }
        }
    }

    /// Hands the memory of [`Responder::hold`](nodesync_protocol::Responder::hold) to the front
    /// end, which frees it when it has written all replies. The session asks for that write before
    /// its next command, which may need the same memory.
    pub fn take_reply_memory(&mut self) -> Reserved {
        self.responder.take_memory(&mut self.conn)
    }

    /// Finishes a [`NodeRequest::Pop`](nodesync_protocol::NodeRequest::Pop) with NOPERM if the user
    /// may no longer call its command. Returns true then.
    pub fn refuse_unpermitted(&mut self, pop: &BlockingPop) -> bool {
        self.conn.follow_users();
        let checked = pop.call().map(|(spec, args)| check_rights(&self.conn, spec, args));
        let Some(Err(refused)) = checked else { return false };
        self.finish_ask(refused.reply(&self.conn, true));
        true
    }

    /// Finishes a [`NodeRequest::Pop`](nodesync_protocol::NodeRequest::Pop).
    pub fn finish_pop(&mut self, popped: Result<Outcome, Unserved>) {
        let InProgress::Ask(shape) = self.in_progress else {
            debug_assert!(false, "no question is in progress");
            return;
        };
        let reply = popped.map(|outcome| self.limits().reply(shape, outcome));
        self.finish_ask(reply.unwrap_or_else(Reply::Unserved));
    }

    fn finish_writes(&mut self, result: Result<Vec<Outcome>, Unserved>, by: Option<NodeId>) {
        let mut outcomes = match result {
            Ok(outcomes) => outcomes,
            Err(unserved) => {
                refuse(&mut self.runs, unserved, &self.conn);
                return self.take_results(WriteResults::default());
            }
        };
        let mut end = self.runs.current().end();
        if self.runs.current().is_forwarded {
            end = self.runs.current_mut().spare(&mut outcomes, &mut Vec::new());
        } else if self.runs.current().has_piggybacked()
            && let Some(&Outcome::Failed(Failure::Unserved(why))) = outcomes.last()
            && (self.later_runs() == 0 || why == Rejected::NoQuorum.into())
        {
            // A retry reports a lost majority in the outcomes. Piggybacked commands are served.
            let refused = Outcome::Failed(Failure::Unserved(why));
            while outcomes.pop_if(|outcome| *outcome == refused).is_some() {
                end -= 1;
            }
            refuse(&mut self.runs, why, &self.conn);
        }
        let outcomes = outcomes.into_iter();
        let replies = Default::default();
        self.take_results(WriteResults { end, outcomes, replies, by });
    }

    /// Ends the work with the results of its writes.
    pub(super) fn take_results(&mut self, results: WriteResults) {
        self.long.release();
        self.in_progress = InProgress::Nothing;
        self.responder.write_replies(
            results,
            &mut self.runs,
            &mut self.transaction,
            &mut self.conn,
        );
    }

    /// Ends work that is not done, and answers its commands with this error.
    pub(super) fn refuse_with(&mut self, reply: Reply) {
        self.runs.current_mut().refuse(reply, 0);
        self.take_results(WriteResults::default());
    }
}

/// Lets the reason why the work was not served answer its commands.
#[cold]
fn refuse(runs: &mut RunQueue, unserved: Unserved, conn: &ConnState) {
    let awaited = match unserved {
        Unserved::Rejected(Rejected::Joining | Rejected::Loading) => {
            conn.server_info.awaited.text()
        }
        _ => None,
    };
    // A write that may be done must not be done again, nor be seen by a read before it.
    let is_sent_write = |run: &Run| run.phase == Phase::Ahead && run.writes_end() > 0;
    let spares_from = match unserved {
        Unserved::Rejected(_) => 0,
        Unserved::Unknown(_) if runs.others().any(is_sent_write) => usize::MAX,
        Unserved::Unknown(_) => runs.current().writes_end(),
    };
    runs.current_mut()
        .refuse(awaited.map_or(Reply::Unserved(unserved), Reply::Loading), spares_from);
}
