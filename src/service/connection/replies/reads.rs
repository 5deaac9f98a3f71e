//! A long pipeline of reads must not hold all its values at once. So the reads of a run (a batch of
//! pipelined commands) execute one by one, and each reply is encoded before the next read. A
//! request between two reads that needs no store, such as PING or TIME, is *deferred* until its
//! turn. The loop stops when the output is full, or when a deferred request must wait for the node.
//! The unanswered reads become the rest of their run.
//!
//! ```text
//! while connection.has_next_read() {
//!     let (command, cursor) = connection.run().next_read();
//!     if !connection.reply_to_read(cursor, execute(command)) { break }
//! }
//! connection.end_reads();
//! ```

use nodesync_base::types::Outcome;
use nodesync_commands::table::ReplyShape;

use super::WriteResults;
use crate::connection::Connection;
use crate::connection::runs::run::ReadCursor;

impl Connection {
    /// True if the oldest run has a further read. A run holds a PUBLISH as a transaction of its
    /// own. If such a message comes next, this call sends it and ends the reads.
    #[inline(always)]
    pub(crate) fn has_next_read(&mut self) -> bool {
        let run = &mut self.runs.current;
        match run.unanswered_shapes().first() {
            Some(ReplyShape::Exec) => {
                run.next_command();
                self.responder.send_carried(run, &mut self.state);
                false
            }
            shape => shape.is_some(),
        }
    }

    /// Writes the reply to the next read, and to the deferred requests after it. False if the next
    /// reply must wait for space in the output, or for the node.
    #[inline(always)]
    pub(crate) fn reply_to_read(&mut self, cursor: ReadCursor, outcome: Outcome) -> bool {
        let shape = self.runs.current.pass_read(cursor);
        self.note_watch_outcome(&outcome);
        let Connection { responder, runs, state, .. } = self;
        state.calls.look_up(shape, &outcome);
        responder.put(shape, state.server_info.limits.reply(shape, outcome), state);
        let run = &mut runs.current;
        let must_wait = run.is_deferred_due() && !responder.answer_deferred(run, state);
        !must_wait && !responder.writer.is_full()
    }

    /// Ends the wait of the reads. The run keeps the reads that have no reply yet.
    #[inline(always)]
    pub(crate) fn end_reads(&mut self) {
        self.become_idle();
        // The replies that need no further outcome must not wait for the rest of the run.
        let run = &mut self.runs.current;
        if self.responder.node_request.is_some()
            || !run.finish()
                && (run.is_deferred_due() || run.has_refusal() || run.is_message_due(&self.state))
        {
            self.write_replies(WriteResults::default());
        }
    }

    /// Answers the first reads with outcomes that are known already, and ends their wait.
    pub(crate) fn finish_reads(&mut self, outcomes: impl IntoIterator<Item = Outcome>) {
        self.long.release();
        let mut outcomes = outcomes.into_iter().peekable();
        // Ask the run first: a message at its front is sent even if there is no outcome.
        while self.has_next_read()
            && let Some(outcome) = outcomes.next()
        {
            let (_, cursor) = self.run().next_read();
            if !self.reply_to_read(cursor, outcome) || outcomes.peek().is_none() {
                break;
            }
        }
        self.end_reads();
    }
}
