//! Some requests of a pipeline need no store (PING, MULTI, a syntax error), but their replies must
//! still follow the replies to earlier commands. Such a request is *deferred*: it waits for its
//! turn between the store commands of a batch.
//!
//! A request that changes the meaning of later requests (SELECT, MULTI) executes when it is read,
//! and only its reply waits. Any other request executes when its turn comes. So HELLO and CLIENT
//! REPLY change exactly the replies after them, and PUBLISH follows the commit of earlier writes.

use nodesync_commands::table::{Reply, Span};
use nodesync_protocol::Push;
use nodesync_protocol::command::{CommandSpec, CommandSpecExt};

use crate::connection::transaction::exec_reply::ExecReply;

/// A request or a message that waits for its turn.
#[derive(Debug)]
pub(crate) struct Deferred {
    pub action: Action,
    /// True if the request was refused, so that the statistics count no call for it.
    pub is_refused: bool,
}

/// What the connection does when the turn of a deferred request comes.
#[derive(Debug)]
pub(crate) enum Action {
    /// Write this reply.
    Reply(Reply),
    /// Execute this command. `has_return` is true if its line has ended with CRLF.
    Call { spec: &'static CommandSpec, request: Vec<u8>, words: Vec<Span>, has_return: bool },
    /// Execute a transaction without store commands.
    Exec(Box<ExecReply>),
    /// Write this invalidation.
    Push(Box<Push>),
    /// Answer the CLIENT TRACKING OFF that has come after this number of commands.
    EndTracking(u64),
    /// Answer a CLIENT TRACKING ON, and end the options that it has replaced.
    EndFormerTracking,
}

impl Deferred {
    /// An invalidation.
    pub fn push(push: &Push) -> Deferred {
        Deferred { action: Action::Push(Box::new(push.clone())), is_refused: false }
    }

    /// True if the request sends a message to subscribers.
    pub fn publishes(&self) -> bool {
        match &self.action {
            Action::Call { spec, .. } => spec.publishes(),
            Action::Exec(reply) => reply.publishes(),
            Action::Reply(_)
            | Action::Push(_)
            | Action::EndTracking(_)
            | Action::EndFormerTracking => false,
        }
    }

    /// The approximate memory of the request.
    pub fn own_bytes(&self) -> usize {
        let held = match &self.action {
            Action::Reply(Reply::Error(text)) => text.len(),
            Action::Reply(Reply::Array(items)) => size_of_val(&items[..]),
            Action::Reply(_) | Action::EndTracking(_) | Action::EndFormerTracking => 0,
            Action::Call { request, words, .. } => request.len() + size_of_val(&words[..]),
            Action::Exec(reply) => reply.own_bytes(),
            Action::Push(push) => size_of::<Push>() + push.len(),
        };
        size_of::<Deferred>() + held
    }
}
