//! A connection waits for its oldest run (a batch of pipelined commands), or for a request to the
//! node. These methods end that wait: the outcomes, the node's answer or an error become replies,
//! and the connection becomes idle. An eventual command that was only *piggybacked* on a refused
//! write gets no error, and is sent again by itself.

use nodesync_base::types::{Failure, NodeId, Outcome, Rejected, Unserved};
use nodesync_commands::table::Reply;
use nodesync_protocol::BlockingPop;
use nodesync_protocol::admission::check_rights;

use super::WriteResults;
use crate::connection::runs::run::Run;
use crate::connection::waits::polling::is_in_vain;
use crate::connection::{AnswerUse, Connection};

impl Connection {
    /// Ends a run of eventual writes. `result` says for each write whether it has deleted an
    /// existing key. If the writes were not stamped, the reason becomes the reply to each command.
    /// `stamper` is the node that stamped them, if known.
    pub(crate) fn finish_stamp(
        &mut self,
        result: Result<Vec<bool>, Unserved>,
        stamper: Option<NodeId>,
    ) {
        // Writes without a stamper have taken a commit in another group.
        if stamper.is_none() {
            self.forwarded_stamp_end = (!self.reader.is_empty()).then_some(self.profile().commands);
        }
        let outcomes = result.map(|existed| self.run().stamped_outcomes(&existed));
        self.finish_write(outcomes, stamper);
    }

    /// Ends a write that [has pending states](Run::has_pending_states) with the outcomes of its
    /// first commands. The others are not done, and become the rest of the run.
    pub(crate) fn finish_prefix(&mut self, outcomes: Vec<Outcome>, by: Option<NodeId>) {
        let end = self.run().answered() + outcomes.len();
        let outcomes = outcomes.into_iter();
        let replies = Default::default();
        self.take_results(WriteResults { end, outcomes, replies, by });
    }

    /// Ends a request to the node with its answer.
    pub(crate) fn finish_ask(&mut self, answer: Reply) {
        self.become_idle();
        match self.answer_use {
            AnswerUse::Reply(shape) => self.responder.take_answer(shape, answer, &mut self.state),
            AnswerUse::LevelCheck => self.has_found_level = Some(answer == Reply::OK),
            AnswerUse::IndexCheck => self.index_checks.take_answer(answer),
            AnswerUse::QueryCheck => {
                if let Some(reads) = self.transaction.late_reads() {
                    reads.take_answer(answer);
                }
            }
        }
    }

    /// Finishes a [`NodeRequest::Pop`](nodesync_protocol::NodeRequest::Pop) with NOPERM if the user
    /// may no longer call its command. Returns true then.
    pub(crate) fn refuse_unpermitted(&mut self, pop: &BlockingPop) -> bool {
        self.state.follow_users();
        let checked = pop.call().map(|(spec, args)| check_rights(&self.state, spec, args));
        let Some(Err(refused)) = checked else { return false };
        self.finish_ask(refused.reply(&self.state, true));
        true
    }

    /// Finishes a [`NodeRequest::Pop`](nodesync_protocol::NodeRequest::Pop) with its outcome.
    pub(crate) fn finish_pop(&mut self, popped: Result<Outcome, Unserved>) {
        let AnswerUse::Reply(shape) = self.answer_use else { unreachable!("a pop is no check") };
        self.has_polled_in_vain = popped.as_ref().is_ok_and(is_in_vain);
        let reply = popped.map(|outcome| self.limits().reply(shape, outcome));
        self.finish_ask(reply.unwrap_or_else(Reply::Unserved));
    }

    /// Ends a run with one outcome for each command. If the run was not served, the reason becomes
    /// the reply to each command. `by` is the leader or the stamping node, if known.
    pub(crate) fn finish_write(
        &mut self,
        result: Result<Vec<Outcome>, Unserved>,
        by: Option<NodeId>,
    ) {
        let mut outcomes = match result {
            Ok(outcomes) => outcomes,
            Err(unserved) => {
                self.refuse(unserved);
                return self.take_results(WriteResults::default());
            }
        };
        self.has_polled_in_vain = matches!(&outcomes[..], [only] if is_in_vain(only));
        let mut end = self.run().end();
        if self.run().is_forwarded() {
            end = self.runs.current.spare(&mut outcomes, &mut Vec::new());
        } else if self.run().has_piggybacked()
            && let Some(&Outcome::Failed(Failure::Unserved(why))) = outcomes.last()
            && (self.runs.launched_ahead() == 0 || why == Rejected::NoQuorum.into())
        {
            // A retry reports a lost majority in the last outcomes. Turn them into a refusal, which
            // spares the piggybacked commands.
            let refused = Outcome::Failed(Failure::Unserved(why));
            while outcomes.pop_if(|outcome| *outcome == refused).is_some() {
                end -= 1;
            }
            self.refuse(why);
        }
        let outcomes = outcomes.into_iter();
        let replies = Default::default();
        self.take_results(WriteResults { end, outcomes, replies, by });
    }

    /// Ends the wait of the oldest run, and writes the replies for these results.
    pub(crate) fn take_results(&mut self, results: WriteResults) {
        self.long.release();
        self.become_idle();
        self.write_replies(results);
    }

    /// Ends the wait of a run that has not executed, and answers its commands with this error.
    pub(crate) fn refuse_with(&mut self, reply: Reply) {
        self.runs.current.refuse(reply, 0);
        self.take_results(WriteResults::default());
    }

    /// Like [`refuse_with`](Self::refuse_with), but spares no piggybacked command.
    pub(crate) fn refuse_all_with(&mut self, reply: Reply) {
        self.runs.current.refuse(reply, usize::MAX);
        self.take_results(WriteResults::default());
    }

    /// Lets the reason why the oldest run was not served answer its launched commands.
    #[cold]
    fn refuse(&mut self, unserved: Unserved) {
        let awaited = match unserved {
            Unserved::Rejected(Rejected::Joining | Rejected::Loading) => {
                self.state.server_info.awaited.text()
            }
            _ => None,
        };
        // A write that may be done must not be done again, nor be seen by a read before it.
        let is_sent_write = |run: &Run| run.phase.is_early() && run.writes_end() > 0;
        let spares_from = match unserved {
            Unserved::Rejected(_) => 0,
            Unserved::Unknown(_) if self.runs.others().any(is_sent_write) => usize::MAX,
            Unserved::Unknown(_) => self.runs.current.writes_end(),
        };
        let reply = awaited.map_or(Reply::Unserved(unserved), Reply::Loading);
        self.runs.current.refuse(reply, spares_from);
    }
}
