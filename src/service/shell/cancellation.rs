//! `CLIENT CAPA cancel-on-close`: closing a connection cancels its commands.
//!
//! An admin tool that gets no reply from a frozen node gives up, or is killed, and the operator
//! continues at another node. When the frozen node wakes, the tool's old command would undo that
//! later work. So the node checks whether the socket is closed at each point where a command can
//! wait:
//!
//! | the command | is stopped by |
//! |---|---|
//! | is unread, or its connection waits | the connection, before it continues |
//! | is not proposed yet, or would go to a new leader | the shell |
//! | has further rounds in other groups | the router |
//! | is a transaction across groups | its coordinator, before `commit` |
//!
//! A close event from the event loop would come too late: all threads of the node wake at the same
//! time. A command that has reached a leader stays, and precedes all later work in that leader's
//! log. A call to another group is not taken back either, and may be retried until its time-out.
//!
//! This cannot be the rule for all clients: some close their side right after sending their last
//! command. This file holds only the inbox that carries the check along with a request.

use std::sync::Arc;

use crate::completion::{Answer, CancelToken, Inbox, Ticket};

/// The inbox of a request that belongs to one client, which can cancel it.
pub struct CancellableInbox {
    /// The inbox that gets the answer.
    pub inbox: Arc<dyn Inbox>,
    /// Tells whether the client has closed its connection.
    pub token: Arc<dyn CancelToken>,
}

impl Inbox for CancellableInbox {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.inbox.put(ticket, answer)
    }

    fn wake(&self) {
        self.inbox.wake();
    }

    fn is_shared(&self) -> bool {
        self.inbox.is_shared()
    }

    fn cancel_token(&self) -> Option<&dyn CancelToken> {
        Some(&*self.token)
    }
}
