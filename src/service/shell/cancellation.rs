//! `CLIENT CAPA cancel-on-close`: the end of a connection cancels its commands.
//!
//! A tool that gets no reply from a frozen node gives up, or is killed, and the operator goes on at
//! another node. When the frozen node wakes, the tool's command would undo that later work. So the
//! node asks the socket itself at each place where such a command can wait:
//!
//! | the command | is stopped by |
//! |---|---|
//! | is unread, or its driver waits | the driver, before it goes on |
//! | is not proposed yet, or would go to a new leader | the shell |
//! | has further rounds in other groups | the router |
//! | is a transaction across groups | its coordinator, before `commit` |
//!
//! An event of the front end would come too late: all threads of the node wake at the same time.
//! A copy that has reached a leader stays, and precedes all later work in that leader's log. A call
//! to a group is not taken back either, and may be repeated until its time-out.
//!
//! This cannot be the rule for all clients: some close their side after their last command.

use std::sync::Arc;

use crate::completion::{Answer, CancelToken, Inbox, Ticket};

/// The inbox of a request that only one client has, and that this client can cancel.
pub struct CancellableInbox {
    /// The inbox that gets the answer.
    pub inbox: Arc<dyn Inbox>,
    /// The client.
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
