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
mod writer;

use nodesync_base::types::{NodeId, Outcome, Rejected, Reserved, Unserved, Value};
use nodesync_commands::table::{Reply, ReplyShape};
use nodesync_protocol::command::HandlerResponse;
use nodesync_protocol::framing::resp::unserved_text;
use nodesync_protocol::{ConnState, NodeRequest, Protocol, Push};

use self::audit::AuditedRequest;
use self::writer::ReplyWriter;
use crate::connection::statistics::large_calls::note_reply_part;
use crate::connection::transaction::exec_reply::ExecReply;

/// Writes the replies of a connection, in the order of its requests.
///
/// Two things hold up the next reply: a full output, and a request to the node. The responder then
/// keeps its results, and continues with them later.
///
/// Invariant: while a reply waits for the node's answer, no later reply is written. So there is at
/// most one request to the node.
pub struct Responder {
    pub(super) writer: ReplyWriter,
    pub(super) audited: AuditedRequest,
    /// The results of writes whose replies wait for space in the output, or for the node.
    unreplied: Option<WriteResults>,
    /// The request to the node whose answer the next reply needs, until the connection submits it.
    pub(super) node_request: Option<(NodeRequest, ReplyShape)>,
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

    /// True if replies wait for space in the output.
    #[inline]
    pub fn has_waiting_replies(&self) -> bool {
        self.writer.is_within_reply() || self.unreplied.is_some()
    }

    /// True if the next reply needs a request to the node, or an EXEC waits for its answer.
    fn is_asking(&self) -> bool {
        self.node_request.is_some() || self.waiting_exec.is_some()
    }

    /// True if the responder holds no output, no result and no request to the node.
    pub(crate) fn is_idle(&self) -> bool {
        let has_output = self.writer.new_len() > 0 || self.writer.has_unread();
        !self.is_asking() && !has_output && !self.has_waiting_replies() && self.audited.is_empty()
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

    /// Visits each value that the replies share with the store. The store may have replaced it
    /// since.
    pub fn for_each_held(&self, mut visit: impl FnMut(&Value)) {
        self.writer.for_each_share(&mut visit);
        let Some(WriteResults { outcomes, replies, .. }) = &self.unreplied else { return };
        outcomes.as_slice().iter().for_each(|outcome| outcome.for_each_value(&mut visit));
        replies.as_slice().iter().for_each(|reply| reply.for_each_share(&mut visit));
    }
}

/// Single replies and messages, and the requests to the node that replies need.
impl Responder {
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
                reply.error_code().inspect(|_| {
                    if reply.is_over_quota() {
                        state.calls.note_quota_error();
                    }
                })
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
        reply.replies.push(answer);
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

    /// Writes a message now.
    pub(crate) fn put_push(&mut self, push: &Push, state: &ConnState) {
        if !push.is_invalidation() || state.can_receive_invalidations() {
            let memory = &state.server_info.limits.working_memory;
            self.writer.put_push(push, state.profile.protocol, memory);
        }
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
            String::from_utf8(responder.writer.output.take()).unwrap()
        };
        let _negligible = memory.force(Consumer::Query, 256 << 10);
        assert_eq!(refuse(), format!("{BUSY}\r\n"));
        let _held = memory.force(Consumer::Script, 4 << 20);
        assert_eq!(refuse(), format!("{BUSY} (most reserved memory is held by scripts)\r\n"));
    }
}
