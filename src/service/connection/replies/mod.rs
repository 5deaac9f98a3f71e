//! Replies must leave in the order of the requests, even if the client reads slowly, or if a reply
//! first needs an answer of the node. The [`Responder`] turns the results of the oldest run (a
//! batch of pipelined commands) into replies, counts them, and keeps the results that must wait.
//!
//! `finish` and `reads` take the results, and `results` orders them. `writer` encodes the replies.
//! `pushes` places messages among them, `remote` takes replies that are encoded elsewhere, and
//! `audit` records them.

mod audit;
mod finish;
mod pushes;
mod reads;
mod remote;
mod results;
pub mod writer;

use nodesync_base::types::{NodeId, Outcome, Rejected, Reserved, Unserved, Value};
use nodesync_commands::table::{Args, Reply, ReplyShape};
use nodesync_protocol::command::{CommandSpec, HandlerResponse};
use nodesync_protocol::framing::resp::unserved_text;
use nodesync_protocol::{ColdReply, ConnState, NodeRequest, Output, Protocol, Push};

use self::audit::AuditedRequest;
use self::writer::ReplyWriter;
use crate::connection::statistics::large_calls::note_reply_part;
use crate::connection::transaction::Transaction;
use crate::connection::transaction::exec_reply::ExecReply;

/// Writes the replies of a connection, in the order of its requests.
///
/// Two things hold up the next reply: a full output, and a request to the node. The responder then
/// keeps its results, and continues with them later.
///
/// Invariant: while a reply waits for the node's answer, no later reply is written. So there is at
/// most one request to the node.
pub struct Responder {
    writer: ReplyWriter,
    audited: AuditedRequest,
    /// The results of writes whose replies wait for space in the output, or for the node.
    unreplied: Option<WriteResults>,
    /// The request to the node whose answer the next reply needs, until the connection submits it.
    node_request: Option<(NodeRequest, ReplyShape)>,
    /// The transaction that has made the latest request to the node, until the answer comes.
    waiting_exec: Option<Box<ExecReply>>,
    /// True if the output must be sent once no reply waits, before the next request is taken.
    owes_flush: bool,
}

/// The results of a write batch or a script job.
#[derive(Default)]
pub(crate) struct WriteResults {
    /// The position in the run after the last command that has a result here.
    pub end: usize,
    pub outcomes: std::vec::IntoIter<Outcome>,
    /// Scripts have replies instead of outcomes.
    pub replies: std::vec::IntoIter<Reply>,
    /// The leader, or for eventual writes the node that has stamped them.
    pub by: Option<NodeId>,
}

/// The output, and the memory of the waiting replies.
impl Responder {
    /// A responder whose output is full at `bytes_max`.
    pub(crate) fn new(bytes_max: usize) -> Responder {
        Responder {
            writer: ReplyWriter::new(bytes_max),
            audited: AuditedRequest::default(),
            unreplied: None,
            node_request: None,
            waiting_exec: None,
            owes_flush: false,
        }
    }

    #[inline]
    pub(crate) fn writer(&self) -> &ReplyWriter {
        &self.writer
    }

    /// The bytes for the client.
    #[inline]
    pub(crate) fn output(&mut self) -> &mut Output {
        self.writer.output()
    }

    /// The number of output bytes since the last write, or since
    /// [`Connection::buffer_unread`](super::Connection::buffer_unread).
    #[inline]
    pub fn new_output(&self) -> usize {
        self.writer.new_len()
    }

    /// Exempts the present output from its limit. Returns its length.
    pub(crate) fn keep_unread(&mut self) -> usize {
        self.writer.keep_unread()
    }

    /// True if replies wait for space in the output.
    #[inline]
    pub fn has_waiting_replies(&self) -> bool {
        self.writer.is_within_reply() || self.unreplied.is_some()
    }

    /// True if the responder holds no output, no result and no request to the node.
    pub(crate) fn is_idle(&self) -> bool {
        let is_asking = self.node_request.is_some() || self.waiting_exec.is_some();
        let has_output = self.writer.new_len() > 0 || self.writer.has_unread();
        !is_asking && !has_output && !self.has_waiting_replies() && self.audited.is_empty()
    }

    /// Keeps the working memory of the latest reply until the reply is written.
    pub fn hold(&mut self, reserved: Reserved) {
        self.writer.hold(reserved);
    }

    /// Takes the working memory of the latest reply. The next command may need the same memory, so
    /// a flush must precede that command.
    pub(crate) fn take_memory(&mut self, state: &mut ConnState) -> Reserved {
        let reserved = self.writer.take_reserved();
        self.note_part(0, state);
        self.owes_flush = self.has_waiting_replies();
        reserved
    }

    /// The responder's memory, without the values that it shares with the store.
    #[inline]
    pub(crate) fn own_bytes(&self) -> usize {
        let outcomes = self.unreplied.as_ref().map_or(&[][..], |held| held.outcomes.as_slice());
        self.writer.own_bytes() + size_of_val(outcomes)
    }

    /// Increases whenever the replies begin to share values with the store. While the revision
    /// stays the same, no shared value is added, so the node need not visit the values again.
    #[inline]
    pub fn held_revision(&self) -> u64 {
        self.writer.held_revision()
    }

    /// Visits each value that the replies share with the store. The store may have replaced it
    /// since.
    pub fn for_each_held(&self, mut visit: impl FnMut(&Value)) {
        self.writer.for_each_share(&mut visit);
        let Some(WriteResults { outcomes, replies, .. }) = &self.unreplied else { return };
        outcomes.as_slice().iter().for_each(|outcome| outcome.for_each_value(&mut visit));
        replies.as_slice().iter().for_each(|reply| reply.for_each_share(&mut visit));
    }
}

/// Single replies, and their requests to the node.
impl Responder {
    /// Keeps the audit events of a request until its reply. False if the request must first wait
    /// for the replies to earlier requests.
    pub(crate) fn audit(
        &mut self,
        spec: &CommandSpec,
        args: Args<'_>,
        owes_replies: bool,
        transaction: &mut Transaction,
        state: &ConnState,
    ) -> bool {
        self.audited.begin(state, transaction, spec, args, owes_replies)
    }

    /// Writes the reply to the next call, and counts it.
    pub(crate) fn put(&mut self, shape: ReplyShape, mut reply: Reply, state: &mut ConnState) {
        let error = match reply {
            // The most frequent replies skip the audit. An audited request gets such a reply only
            // from the node or from a transaction, and `put_audited` has recorded it then.
            Reply::Bulk(_) | Reply::Array(_) | Reply::Null => None,
            Reply::Integer(_) => {
                self.audited.finish(&reply);
                None
            }
            _ => {
                self.audited.finish(&reply);
                if matches!(reply, Reply::Unserved(Unserved::Rejected(Rejected::Busy))) {
                    reply = busy(state);
                }
                reply.error_code()
            }
        };
        state.calls.answer(error);
        let len = self.write_reply(shape, reply, state);
        state.calls.note_reply(len);
    }

    /// Appends a reply to the output, unless CLIENT REPLY forbids it. Returns the appended length.
    #[inline(always)]
    fn write_reply(&mut self, shape: ReplyShape, reply: Reply, state: &mut ConnState) -> usize {
        // The replies to SUBSCRIBE count as messages, and CLIENT REPLY does not affect messages.
        let is_message = matches!(reply, Reply::Several(_));
        if !state.wants_reply() && !is_message {
            return 0;
        }
        self.writer.begin_reply(state.profile.protocol, shape, reply)
    }

    /// Writes a reply of any type to a call that may be audited.
    #[inline]
    pub(crate) fn put_audited(&mut self, shape: ReplyShape, reply: Reply, state: &mut ConnState) {
        self.audited.finish(&reply);
        self.put(shape, reply, state);
    }

    /// Writes a reply, or keeps the request to the node whose answer the reply needs.
    fn respond(&mut self, response: HandlerResponse, state: &mut ConnState) {
        debug_assert!(self.node_request.is_none(), "an earlier reply waits for its answer");
        match response {
            HandlerResponse::Now(reply, shape) => self.put_audited(shape, reply, state),
            HandlerResponse::Submit(node_request, shape) => {
                self.node_request = Some((node_request, shape))
            }
        }
    }

    /// True unless the next reply waits for space in the output, or for an answer of the node.
    #[inline]
    fn may_reply(&self) -> bool {
        !self.writer.is_full() && self.node_request.is_none()
    }

    /// True if the next reply needs a request to the node that is not submitted yet.
    #[inline]
    pub(crate) fn has_node_request(&self) -> bool {
        self.node_request.is_some()
    }

    /// Takes the unsubmitted request to the node, with the shape of its reply.
    pub(crate) fn take_node_request(&mut self) -> Option<(NodeRequest, ReplyShape)> {
        self.node_request.take()
    }

    /// True while the reply to an EXEC waits for an answer.
    pub(crate) fn is_within_exec(&self) -> bool {
        self.waiting_exec.is_some()
    }

    /// Lets the reply to this EXEC take the next answer.
    pub(crate) fn await_answer(&mut self, reply: Box<ExecReply>) {
        debug_assert!(self.waiting_exec.is_none(), "another transaction waits for its answer");
        self.waiting_exec = Some(reply);
    }

    /// Takes the node's answer. Outside of a transaction the answer is the reply.
    pub(crate) fn take_answer(&mut self, shape: ReplyShape, answer: Reply, state: &mut ConnState) {
        let Some(mut reply) = self.waiting_exec.take() else {
            return self.put_audited(shape, answer, state);
        };
        reply.answer(answer);
        let response = reply.resume(state);
        self.continue_exec(*reply, response, state);
    }

    /// Writes the reply to EXEC, or keeps a request that the node must answer first.
    fn reply_to_exec(&mut self, mut reply: ExecReply, outcome: Outcome, state: &mut ConnState) {
        let response = reply.finish(outcome, state);
        self.continue_exec(reply, response, state);
    }

    /// Takes the next step of the reply to EXEC.
    fn continue_exec(
        &mut self,
        reply: ExecReply,
        response: HandlerResponse,
        state: &mut ConnState,
    ) {
        if matches!(response, HandlerResponse::Submit(..)) {
            self.await_answer(Box::new(reply));
        } else if reply.is_barrier()
            && let Some(exec) = state.calls.run.shown.last_mut()
        {
            // MONITOR shows EXEC in the database that the transaction has selected.
            exec.database = state.profile.database;
        }
        self.respond(response, state);
    }
}

/// Messages, and the *windows* (parts) of long replies that another node or a reader thread
/// encodes.
impl Responder {
    /// Writes bytes that are no reply, during a request to the node.
    pub fn put_raw(&mut self, bytes: &[u8]) {
        self.writer.output().extend_from_slice(bytes);
    }

    /// True unless a message would interrupt a reply, or take the space that replies wait for.
    pub(crate) fn takes_pushes(&self) -> bool {
        let are_replies_waiting = self.unreplied.is_some() && self.writer.is_full();
        !self.writer.is_within_reply() && !are_replies_waiting
    }

    /// Writes a message now.
    pub(crate) fn put_push(&mut self, push: &Push, state: &ConnState) {
        if !push.is_invalidation() || state.can_receive_invalidations() {
            self.writer.put_push(push.encoded(state.profile.protocol));
        }
    }

    /// Demands a flush after the waiting replies, if there are any.
    pub(crate) fn flush_after_waiting_replies(&mut self) {
        self.owes_flush |= self.has_waiting_replies();
    }

    /// Writes the next window of a remote reply. `None` ends the reply.
    pub(crate) fn put_remote_window(&mut self, window: Option<&[u8]>, state: &mut ConnState) {
        self.writer.put_remote_window(window);
        self.note_part(window.map_or(0, <[u8]>::len), state);
    }

    /// Lends out the reply from disk whose next window is due.
    pub(crate) fn take_cold(&mut self) -> Option<Box<ColdReply>> {
        self.writer.take_cold()
    }

    /// Takes back the reply that [`Responder::take_cold`] has lent out, and writes its window.
    pub(crate) fn return_cold(&mut self, mut reply: Box<ColdReply>, state: &mut ConnState) {
        reply.take_errors().into_iter().for_each(|code| state.calls.count_error(code));
        let added = self.writer.return_cold(reply);
        self.note_part(added, state);
    }

    /// Counts a further part of the latest reply.
    fn note_part(&self, added: usize, state: &mut ConnState) {
        note_reply_part(state, added, self.writer.is_within_reply());
    }
}

/// The reply for [`Rejected::Busy`], which names the holder of most working memory on this node.
/// The reason itself travels between released nodes, so it cannot carry that name.
#[cold]
fn busy(state: &ConnState) -> Reply {
    let busy = Rejected::Busy.into();
    // The line protocol has its own error text.
    if state.profile.protocol == Protocol::Line {
        return Reply::Unserved(busy);
    }
    Reply::error(state.server_info.limits.working_memory.name_holder(&unserved_text(&busy)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use nodesync_base::types::Consumer;
    use nodesync_protocol::ServerInfo;

    use super::*;

    #[test]
    fn a_busy_node_names_the_holder_of_its_working_memory() {
        const BUSY: &str = "-TRYAGAIN too many requests in flight: the command was not done";
        let state = &mut ConnState::new(1, Arc::new(ServerInfo::new(NodeId(1), "1")));
        state.set_protocol(Protocol::Resp2);
        let memory = Arc::clone(&state.server_info.limits.working_memory);
        memory.set_max(8 << 20);
        let mut responder = Responder::new(1_000);
        let mut refuse = || {
            responder.put(ReplyShape::Plain, Reply::Unserved(Rejected::Busy.into()), state);
            String::from_utf8(responder.output().take()).unwrap()
        };
        let _negligible = memory.force(Consumer::Query, 256 << 10);
        assert_eq!(refuse(), format!("{BUSY}\r\n"));
        let _held = memory.force(Consumer::Script, 4 << 20);
        assert_eq!(refuse(), format!("{BUSY} (most reserved memory is held by scripts)\r\n"));
    }
}
