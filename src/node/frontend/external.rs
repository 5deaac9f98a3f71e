//! A client of a front end outside of this crate, which has its own sockets and its own way to
//! wait. The benchmark `threads_vs_async` uses it to serve clients from an async runtime. Such a
//! client is not woken for messages of channels.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use nodesync_service::{
    Answer, Inbox, Next, NodeState, ReplyTo, RequestHandle, SessionDriver, Ticket,
};

use super::connection::leave;
use super::view::{ClientView, TurnTime};
use crate::clients::registry::ConnectedClient;
use crate::state::admission::new_driver;
use crate::state::shared::Shared;

/// A client without a front end of this node. Dropping it ends the client.
pub struct ExternalClient {
    shared: Arc<Shared>,
    client: Arc<ConnectedClient>,
    driver: SessionDriver,
    ticket: Ticket,
    /// The current request, which waits for its answer.
    open: Option<RequestHandle>,
}

/// What the client needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExternalNext {
    /// Write the output, then read more bytes into the space.
    Read,
    /// Write the output, then call [`ExternalClient::step`] again.
    Flush,
    /// Write the output and close the connection.
    Close,
    /// Wait for the answer in the inbox, then pass it to [`ExternalClient::answered`]. If it has
    /// not come by this time, call [`ExternalClient::cancel`].
    Answer(Instant),
}

impl ExternalClient {
    pub(crate) fn new(shared: &Arc<Shared>, address: SocketAddr) -> Option<ExternalClient> {
        let client = shared.clients.enter(address, shared.places())?;
        let driver = new_driver(shared, &client, false, None);
        Some(ExternalClient { shared: Arc::clone(shared), client, driver, ticket: 0, open: None })
    }

    /// The space for the client's bytes. Ask for it before each read.
    pub fn space(&mut self) -> &mut [u8] {
        self.driver.space()
    }

    /// Adds `len` bytes that were read into the space.
    ///
    /// # Panics
    /// If the space was shorter.
    pub fn filled(&mut self, len: usize) {
        self.driver.filled(len);
        self.client.traffic.add_input(len);
    }

    /// Takes the output for the client.
    pub fn take_output(&mut self) -> Vec<u8> {
        let output = self.driver.output().take();
        self.client.traffic.add_output(output.len());
        output
    }

    /// Does all work that needs no waiting, then passes the next request to the core. The answer
    /// goes to `inbox`, possibly before this returns.
    pub fn step(&mut self, inbox: &Arc<dyn Inbox>) -> ExternalNext {
        let turn = TurnTime::begin(&self.shared);
        let view = ClientView { shared: &self.shared, client: &self.client, turn };
        loop {
            match self.driver.next(&view) {
                Next::Read => {
                    self.driver.rest(&view);
                    return ExternalNext::Read;
                }
                Next::Flush => return ExternalNext::Flush,
                Next::Close => return ExternalNext::Close,
                // An external front end cannot yield, so a long run of local reads blocks its
                // thread.
                Next::Yield => {}
                // It has no timer to delay a client after a wrong password either.
                Next::Delay(_) | Next::ReadFor(_) => {}
                Next::Wait(_) | Next::WaitWhileOpen(_) => self.shared.scripts.call(),
                Next::Ask(request) => {
                    self.ticket += 1;
                    let deadline = view.now() + self.shared.config.request_timeout;
                    let (inbox, ticket) = (Arc::clone(inbox), self.ticket);
                    let asked = vec![(request, ReplyTo { inbox, ticket, deadline })];
                    self.open = self.shared.core.ask(asked).pop();
                    return ExternalNext::Answer(self.shared.clock.instant(deadline));
                }
            }
        }
    }

    /// Passes an answer to the client. Drops an answer to an earlier or a cancelled request.
    pub fn answered(&mut self, ticket: Ticket, mut answer: Answer) {
        if ticket == self.ticket && self.open.take().is_some() {
            let turn = TurnTime::begin(&self.shared);
            let view = ClientView { shared: &self.shared, client: &self.client, turn };
            self.driver.complete(&view, answer.for_one_client());
        }
    }

    /// Cancels the current request after its deadline. False if its answer is already on its way:
    /// then wait for that.
    pub fn cancel(&mut self) -> bool {
        let Some(open) = self.open else { return true };
        let answer = self.shared.core.cancel(open);
        answer.map(|answer| self.answered(self.ticket, answer)).is_some()
    }
}

impl Drop for ExternalClient {
    fn drop(&mut self) {
        // Otherwise the core would keep the request, and send it to every new leader.
        if let Some(open) = self.open {
            self.shared.core.cancel(open);
        }
        leave(&self.shared, &self.client, &mut self.driver);
    }
}
