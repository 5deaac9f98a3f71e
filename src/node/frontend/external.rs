//! Lets a front end outside of this crate serve clients, with its own sockets and its own way to
//! wait.
//!
//! The caller feeds bytes into an [`ExternalClient`], steps it, and writes its output. The
//! benchmark `threads_vs_async` uses this to serve clients from the tasks of an async runtime. Such
//! a client is not woken for pub/sub messages, and its memory has no limit.
//!
//! Commands that need consensus become requests to the *core*, the node's Raft state machine. A
//! client submits them itself, or through a *batcher*, a task that joins those of all clients.

mod batcher;
mod inbox_client;

use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use nodesync_base::clock::Now;
use nodesync_service::{
    Answer, Connection, Inbox, LoopClient, Next, ReplyTo, Request, RequestHandle, Ticket,
};

use self::batcher::{BatcherMailbox, ClientMailbox, ClientRequest};
pub use self::batcher::{BatcherNext, ExternalBatcher};
pub use self::inbox_client::{InboxClient, InboxNext};
use super::socket_rules::leave;
use super::view::{ClientView, TurnTime};
use crate::clients::registry::ConnectedClient;
use crate::state::admission::new_connection;
use crate::state::shared::Shared;

/// The node's side of an external front end.
#[derive(Clone)]
pub struct ExternalFrontEnd {
    shared: Arc<Shared>,
    /// Without a batcher each client submits its requests to the Raft core by itself.
    batcher: Option<Arc<BatcherMailbox>>,
}

impl ExternalFrontEnd {
    pub(crate) fn new(shared: &Arc<Shared>) -> ExternalFrontEnd {
        ExternalFrontEnd { shared: Arc::clone(shared), batcher: None }
    }

    /// The number of loops with which the node serves its own clients.
    pub fn loops(&self) -> usize {
        self.shared.loops.count()
    }

    /// Makes all later clients batch their requests. The task of `waker` must run the batcher.
    pub fn batch(&mut self, waker: Waker) -> ExternalBatcher {
        let mailbox = self.batcher.insert(Arc::new(BatcherMailbox::new(waker)));
        ExternalBatcher::new(&self.shared, mailbox)
    }

    /// Admits a client that the task of `waker` serves. `None` if there are too many clients.
    pub fn admit(self, address: SocketAddr, waker: Waker) -> Option<ExternalClient> {
        let ExternalFrontEnd { shared, batcher } = self;
        let client = shared.clients.enter(address, shared.client_slots())?;
        client.set_task(waker.clone());
        let connection = new_connection(&shared, &client, false, None);
        let mailbox = Arc::new(ClientMailbox::new(waker));
        Some(ExternalClient { shared, batcher, client, connection, mailbox, ticket: 0, open: None })
    }
}

/// A client that an external front end serves. Dropping it ends the client.
pub struct ExternalClient {
    shared: Arc<Shared>,
    batcher: Option<Arc<BatcherMailbox>>,
    client: Arc<ConnectedClient>,
    connection: Connection,
    mailbox: Arc<ClientMailbox>,
    /// The number of the latest request. Its answer carries the same number.
    ticket: Ticket,
    open: Option<OpenRequest>,
}

/// A request that waits for its answer.
#[derive(Clone, Copy)]
enum OpenRequest {
    /// The Raft core has the request, and the client cancels it at this deadline.
    Own(RequestHandle, Now),
    /// An answer is certain: the batcher watches the deadline, or the answer is on its way already.
    Certain,
}

/// What the client needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExternalNext {
    /// Write the output, then read more bytes into the space.
    Read,
    /// Write the output and let other tasks run, then call [`ExternalClient::step`] again.
    Yield,
    /// Write the output and close the connection.
    Close,
    /// Call [`ExternalClient::step`] again once the task is woken, or at this time. Calling too
    /// early does no harm.
    Wait(Option<Instant>),
}

impl ExternalClient {
    /// The buffer for the client's next bytes. Ask for it before each read.
    pub fn space(&mut self) -> &mut [u8] {
        self.connection.space()
    }

    /// Adds `len` bytes that were read into the space.
    ///
    /// # Panics
    /// If the space was shorter.
    pub fn filled(&mut self, len: usize) {
        self.connection.filled(len);
        self.shared.clients.traffic.of_threads.add_input(len);
    }

    /// Writes all output from the connection's buffer, which later replies reuse.
    ///
    /// # Errors
    /// The errors of the socket. After `WouldBlock`, the next call continues.
    pub fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        let output = self.connection.output();
        while !output.is_empty() {
            self.shared.clients.traffic.of_threads.add_output(output.write_to(socket)?);
        }
        Ok(())
    }

    /// Does all work that needs no waiting, then returns what the client needs next.
    pub fn step(&mut self) -> ExternalNext {
        let turn = TurnTime::begin(&self.shared);
        loop {
            if self.client.is_evicted() {
                return ExternalNext::Close;
            }
            let answer = self.take_answer(turn.now);
            let view = ClientView { shared: &self.shared, client: &self.client, turn };
            let wait = |until: Option<Now>| {
                ExternalNext::Wait(until.map(|until| view.shared.clock.instant(until)))
            };
            match (answer, self.open) {
                (Some(mut answer), _) => self.connection.complete(&view, answer.for_one_client()),
                (None, None) => {}
                (None, Some(_)) if !self.mailbox.may_sleep() => continue,
                (None, Some(OpenRequest::Own(_, deadline))) => return wait(Some(deadline)),
                (None, Some(OpenRequest::Certain)) => return wait(None),
            }
            match self.connection.next(&view) {
                Next::Read => {
                    self.connection.rest(&view);
                    return ExternalNext::Read;
                }
                Next::Flush | Next::Yield => return ExternalNext::Yield,
                Next::Close => return ExternalNext::Close,
                // The benchmark sends no wrong password (`Delay`), and no ambiguous first request
                // (`ReadFor`).
                Next::Delay(_) | Next::ReadFor(_) => {}
                Next::Wait(until) => {
                    self.shared.scripts.call();
                    return wait(Some(until));
                }
                Next::WaitWhileOpen(until) => return wait(until),
                Next::Ask(request) => self.open = Some(self.ask(turn.now, request)),
            }
        }
    }

    fn ask(&mut self, now: Now, request: Request) -> OpenRequest {
        self.ticket += 1;
        let (mailbox, ticket) = (Arc::clone(&self.mailbox), self.ticket);
        if let Some(batcher) = &self.batcher {
            let requester = self.connection.requester(LoopClient::default());
            batcher.post(|mail| mail.add(ClientRequest { request, requester, mailbox, ticket }));
            return OpenRequest::Certain;
        }
        let deadline = now + self.shared.config.request_timeout;
        let reply_to = ReplyTo { inbox: mailbox as Arc<dyn Inbox>, ticket, deadline };
        OpenRequest::Own(self.shared.core.ask_one(request, reply_to), deadline)
    }

    /// Ends the open request, if its answer has come or its deadline has passed.
    fn take_answer(&mut self, now: Now) -> Option<Answer> {
        let open = self.open?;
        let mut answer = self.mailbox.with_mail(|mail| mail.take_answer(self.ticket));
        if let (None, OpenRequest::Own(handle, deadline)) = (&answer, open)
            && deadline <= now
        {
            // Without an answer here, another thread is about to deliver one.
            answer = self.shared.core.cancel(handle);
            self.open = Some(OpenRequest::Certain);
        }
        answer.inspect(|_| self.open = None)
    }
}

impl Drop for ExternalClient {
    fn drop(&mut self) {
        // Otherwise the core would keep the request, and send it to every new leader.
        if let Some(OpenRequest::Own(handle, _)) = self.open {
            self.shared.core.cancel(handle);
        }
        leave(&self.shared, &self.client, &mut self.connection);
    }
}
