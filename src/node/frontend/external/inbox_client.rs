//! The client of [`Node::external_client`](crate::Node::external_client): a connection without a
//! socket, for a front end outside of this crate.
//!
//! The caller feeds in bytes, calls `step`, and takes the output. It also receives the answers of
//! the core (the node's Raft state machine) in an inbox and watches their deadlines, so this client
//! needs no waker. A *ticket* is the number that pairs an answer with its request. This is the
//! interface that releases up to 0.3.0 have offered.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use nodesync_service::{Answer, Connection, Inbox, Next, ReplyTo, RequestHandle, Ticket};

use crate::clients::registry::ConnectedClient;
use crate::frontend::socket_rules::leave;
use crate::frontend::view::{ClientView, TurnTime};
use crate::state::admission::new_connection;
use crate::state::shared::Shared;

/// The pause between two polls of a wait. It is short, because each script waits too. But without
/// it, a blocking command would take a whole processor.
const POLL_INTERVAL: Duration = Duration::from_micros(100);

/// A client whose answers go to an inbox of its caller. Dropping it ends the client.
pub struct InboxClient {
    shared: Arc<Shared>,
    client: Arc<ConnectedClient>,
    connection: Connection,
    ticket: Ticket,
    /// The current request, which waits for its answer.
    open: Option<RequestHandle>,
}

/// What the client needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InboxNext {
    /// Write the output, then read more bytes into the space.
    Read,
    /// Write the output, then call [`InboxClient::step`] again.
    Flush,
    /// Write the output and close the connection.
    Close,
    /// Wait for the answer in the inbox, then pass it to [`InboxClient::answered`]. If it has
    /// not come by this time, call [`InboxClient::cancel`].
    Answer(Instant),
}

impl InboxClient {
    pub(crate) fn new(shared: &Arc<Shared>, address: SocketAddr) -> Option<InboxClient> {
        let client = shared.clients.enter(address, shared.client_slots())?;
        let connection = new_connection(shared, &client, false, None);
        Some(InboxClient { shared: Arc::clone(shared), client, connection, ticket: 0, open: None })
    }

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

    /// Takes the output for the client.
    pub fn take_output(&mut self) -> Vec<u8> {
        let output = self.connection.output().take();
        self.shared.clients.traffic.of_threads.add_output(output.len());
        output
    }

    /// Does all work that needs no waiting, then passes the next request to the core. The answer
    /// goes to `inbox`, possibly before this returns.
    pub fn step(&mut self, inbox: &Arc<dyn Inbox>) -> InboxNext {
        while !self.client.is_evicted() {
            let turn = TurnTime::begin(&self.shared);
            let view = ClientView { shared: &self.shared, client: &self.client, turn };
            match self.connection.next(&view) {
                Next::Read => {
                    self.connection.rest(&view);
                    return InboxNext::Read;
                }
                Next::Flush => return InboxNext::Flush,
                Next::Close => return InboxNext::Close,
                // The caller cannot yield, so a long run of local reads blocks its thread.
                Next::Yield => {}
                // The caller has no timer either, to delay a client after a wrong password.
                Next::Delay(_) | Next::ReadFor(_) => {}
                // The caller cannot be woken, so poll. Wake the thread that runs Lua scripts
                // meanwhile.
                Next::Wait(_) | Next::WaitWhileOpen(_) => {
                    self.shared.scripts.call();
                    thread::sleep(POLL_INTERVAL);
                }
                Next::Ask(request) => {
                    self.ticket += 1;
                    let deadline = turn.now + self.shared.config.request_timeout;
                    let (inbox, ticket) = (Arc::clone(inbox), self.ticket);
                    let reply_to = ReplyTo { inbox, ticket, deadline };
                    self.open = Some(self.shared.core.ask_one(request, reply_to));
                    return InboxNext::Answer(self.shared.clock.instant(deadline));
                }
            }
        }
        InboxNext::Close
    }

    /// Passes an answer to the client. Drops an answer to an earlier or a cancelled request.
    pub fn answered(&mut self, ticket: Ticket, mut answer: Answer) {
        if ticket == self.ticket && self.open.take().is_some() {
            let turn = TurnTime::begin(&self.shared);
            let view = ClientView { shared: &self.shared, client: &self.client, turn };
            self.connection.complete(&view, answer.for_one_client());
        }
    }

    /// Cancels the current request after its deadline. Returns false if the answer is already on
    /// its way: then wait for the answer.
    pub fn cancel(&mut self) -> bool {
        let Some(open) = self.open else { return true };
        let answer = self.shared.core.cancel(open);
        answer.map(|answer| self.answered(self.ticket, answer)).is_some()
    }
}

impl Drop for InboxClient {
    fn drop(&mut self) {
        // Otherwise the core would keep the request, and send it to every new leader.
        if let Some(open) = self.open {
            self.shared.core.cancel(open);
        }
        leave(&self.shared, &self.client, &mut self.connection);
    }
}
