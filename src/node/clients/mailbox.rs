//! The mailbox of an event loop, and [`Loops`], which spreads connections over a node's loops.
//!
//! An event loop serves many connections, and only its own thread may touch them. So other threads
//! post mail and wake the loop: new connections, answers to requests, notices of push messages, and
//! requests to close a connection. A *key* is a connection's index in its loop, not a Redis key.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mio::Waker;
use nodesync_base::types::Predecessor;
use nodesync_client::tls::Tls;
use nodesync_service::{Answer, Connection, Inbox, RequestHandle, RequestTag, Ticket};

use super::counted::CountGuard;
use super::memory::SharedReservation;
use super::unauthenticated::{CloseRequest, LoopCloser, UnauthenticatedGuard};
use crate::threading::mailbox::{Mail, Mailbox};

/// The mailboxes of a node's event loops. New connections go to the loops round-robin.
pub struct Loops {
    mailboxes: Vec<Arc<LoopMailbox>>,
    next: AtomicUsize,
}

/// The mailbox of one event loop.
pub type LoopMailbox = Mailbox<LoopMail, Waker>;

impl LoopCloser for LoopMailbox {
    fn ask_to_close(&self, request: CloseRequest) {
        self.post(|mail| mail.evictions.push(request));
    }
}

/// A new connection on its way to a front end.
pub struct NewSocket {
    /// The socket.
    pub stream: TcpStream,
    /// The TLS state, if the connection uses TLS.
    pub tls: Option<Tls>,
    /// The other end's address.
    pub address: SocketAddr,
    /// Counts the connection as long as it is open.
    pub counted: CountGuard,
    /// Set if the connection is registered as unauthenticated.
    pub login_guard: Option<UnauthenticatedGuard>,
}

/// A client that moves from its own thread to an event loop, which can push messages at any time.
pub struct MovedClient {
    pub new_socket: NewSocket,
    /// The id of the client, which stays in the registry meanwhile.
    pub id: u64,
    pub connection: Connection,
    /// The connection's memory, counted here until the loop has accounted for it.
    pub held: SharedReservation,
    /// The request that is still in flight. Its answer follows in [`LoopMail::relayed`].
    pub request: Option<RequestInFlight>,
}

/// The request that a moved client waits for.
#[derive(Clone, Copy)]
pub enum RequestInFlight {
    /// A write, which the client's next write names as its predecessor.
    Write(Predecessor),
    Other,
}

impl From<RequestHandle> for RequestInFlight {
    /// For a request that the client shares with no other.
    fn from(handle: RequestHandle) -> RequestInFlight {
        match handle {
            RequestHandle::Write(id) => {
                RequestInFlight::Write(Predecessor { seq: id.seq, part: 0 })
            }
            _ => RequestInFlight::Other,
        }
    }
}

/// Mail that the loop has not taken yet.
#[derive(Default)]
pub struct LoopMail {
    pub new_sockets: Vec<NewSocket>,
    /// The answers of the Raft core, each with the number (ticket) of its request.
    pub answers: Vec<(Ticket, Answer)>,
    /// Clients to close because of their memory: the key in the loop, and the client's id.
    pub evicted: Vec<(usize, u64)>,
    /// Unauthenticated connections to close.
    pub evictions: Vec<CloseRequest>,
    /// Clients to wake, for a push message or an event: the key in the loop, and the client's id.
    pub told: Vec<(usize, u64)>,
    /// Clients that move here from their own threads.
    pub moved: Vec<MovedClient>,
    /// The answers to the requests that moved clients had in flight, each with the client's id.
    pub relayed: Vec<(u64, RequestTag, Answer)>,
    /// True if idle clients must free their buffers.
    pub must_trim: bool,
}

impl LoopMail {
    /// True if there is any mail besides `answers`.
    pub fn has_news_of_clients(&self) -> bool {
        let LoopMail {
            new_sockets,
            answers: _,
            evicted,
            evictions,
            told,
            moved,
            relayed,
            must_trim,
        } = self;
        !(new_sockets.is_empty()
            && evicted.is_empty()
            && evictions.is_empty()
            && told.is_empty()
            && moved.is_empty()
            && relayed.is_empty()
            && !must_trim)
    }
}

impl Mail for LoopMail {
    const OWNER: &str = "a loop that serves clients";

    fn has_work(&self) -> bool {
        !self.answers.is_empty() || self.has_news_of_clients()
    }

    fn add_answer(&mut self, ticket: Ticket, answer: Answer) {
        self.answers.push((ticket, answer));
    }
}

impl Loops {
    /// The loops with these mailboxes. There is at least one.
    pub fn new(mailboxes: Vec<Arc<LoopMailbox>>) -> Loops {
        Loops { mailboxes, next: AtomicUsize::new(0) }
    }

    /// The number of loops.
    pub fn count(&self) -> usize {
        self.mailboxes.len()
    }

    /// Gives a connection to the next loop in turn.
    ///
    /// # Errors
    /// The errors of the socket.
    pub fn take(&self, new_socket: NewSocket) -> io::Result<()> {
        new_socket.stream.set_nonblocking(true)?;
        // If the loop has ended, dropping the connection closes it.
        let _ = self.next().try_post(new_socket, |mail, new| mail.new_sockets.push(new));
        Ok(())
    }

    /// Gives a client that had a thread to the next loop in turn, and returns that loop's mailbox.
    pub fn adopt(&self, moved: MovedClient) -> Arc<LoopMailbox> {
        let mailbox = self.next();
        // If the loop has ended, dropping the client closes its connection.
        let _ = mailbox.try_post(moved, |mail, moved| mail.moved.push(moved));
        Arc::clone(mailbox)
    }

    fn next(&self) -> &Arc<LoopMailbox> {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        &self.mailboxes[turn % self.mailboxes.len()]
    }

    /// Lets the idle clients of all loops free their buffers.
    pub fn trim_idle(&self) {
        self.mailboxes.iter().for_each(|mailbox| mailbox.post(|mail| mail.must_trim = true));
    }

    /// Wakes all loops, so that they see that the node has stopped.
    pub fn wake(&self) {
        self.mailboxes.iter().for_each(|mailbox| mailbox.wake());
    }
}
