//! The handle of the thread `reply`, and the clients that their own threads leave with it.
//!
//! With `--io threads`, a client's thread does not wait for the commit of a write. It puts the
//! client into a [`PendingReply`], and waits for the client's next bytes. The thread `reply` takes
//! the answer of the Raft core, and writes the reply (`frontend/threads/replies.rs`).

use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use nodesync_client::tls::Tls;
use nodesync_service::{Answer, Coalescer, Connection, Inbox, LoopClient, RequestTag, Ticket};
use parking_lot::{Condvar, Mutex};
use slab::Slab;

use crate::clients::counted::CountGuard;
use crate::clients::eviction::ClientReservation;
use crate::clients::mailbox::LoopMailbox;
use crate::clients::registry::ConnectedClient;
use crate::clients::unauthenticated::UnauthenticatedGuard;
use crate::threading::mailbox::{Mail, Mailbox};

/// A client that has a thread of its own. One thread at a time owns this value.
pub struct ThreadClient {
    /// The socket, which blocks.
    pub socket: Arc<TcpStream>,
    pub tls: Option<Tls>,
    pub client: Arc<ConnectedClient>,
    pub connection: Connection,
    /// The client's share of the node's client memory.
    pub charge: ClientReservation,
    /// Set until the client has a client slot.
    pub login_guard: Option<UnauthenticatedGuard>,
    /// Counts the client as busy from its first command to its last reply, for which a stop waits.
    pub busy: Option<CountGuard>,
}

/// The place where a client's thread and the thread `reply` pass the client to each other.
#[derive(Default)]
pub struct PendingReply {
    /// Its holder may take all other locks, and may write to the socket without blocking.
    pub state: Mutex<ReplyState>,
    /// Wakes the client's thread when the state is no longer [`ReplyState::Awaited`].
    pub is_settled: Condvar,
}

/// How far the reply to a client's write has come.
#[derive(Default)]
pub enum ReplyState {
    /// The client is not here: its own thread has it, or an event loop.
    #[default]
    Vacant,
    /// The write is in flight.
    Awaited(Box<ThreadClient>),
    /// The reply is written, and the client waits for its thread.
    Written(Box<ThreadClient>),
    /// The client has moved to an event loop while its write was in flight.
    Relayed(Relay),
}

/// The address of a request in flight whose client has moved to an event loop.
pub struct Relay {
    pub mailbox: Arc<LoopMailbox>,
    /// The client's id.
    pub id: u64,
    pub tag: RequestTag,
}

impl Relay {
    /// Passes the request's answer to the event loop.
    pub fn deliver(self, answer: Answer) {
        self.mailbox.post(|mail| mail.relayed.push((self.id, self.tag, answer)));
    }
}

/// The mail of the thread `reply`.
#[derive(Default)]
pub struct ReplyMail {
    /// The answers of the Raft core, each with the number (ticket) of its request.
    pub answers: Vec<(Ticket, Answer)>,
    /// True if the coalescer has requests that this thread must submit, now or after their delay.
    pub has_requests: bool,
}

impl Mail for ReplyMail {
    const OWNER: &str = "the thread that writes replies";

    fn has_work(&self) -> bool {
        self.has_requests || !self.answers.is_empty()
    }

    fn add_answer(&mut self, ticket: Ticket, answer: Answer) {
        self.answers.push((ticket, answer));
    }
}

/// The part of the thread `reply` that other threads use.
pub struct ReplyThread {
    pub mailbox: Arc<Mailbox<ReplyMail, Condvar>>,
    /// The thread's number in the coalescer, which takes it for a further event loop.
    pub io_loop: usize,
    /// The number of replies that the thread has yet to write or to relay.
    pub owed: AtomicUsize,
    /// The clients that have written, by their key in the coalescer.
    clients: Mutex<Slab<Arc<PendingReply>>>,
}

impl ReplyThread {
    /// A handle whose thread gets its answers from `coalescer`.
    pub fn new(coalescer: &mut Coalescer) -> ReplyThread {
        let mailbox = Arc::<Mailbox<ReplyMail, Condvar>>::default();
        let io_loop = coalescer.add_loop(Arc::clone(&mailbox) as Arc<dyn Inbox>);
        ReplyThread { mailbox, io_loop, owed: AtomicUsize::new(0), clients: Mutex::default() }
    }

    /// Gives a client a key in the coalescer, and a place to wait for its replies.
    pub fn register(&self) -> (LoopClient, Arc<PendingReply>) {
        let pending = Arc::<PendingReply>::default();
        let key = self.clients.lock().insert(Arc::clone(&pending));
        (LoopClient { io_loop: self.io_loop, key }, pending)
    }

    /// The place of a registered client.
    pub fn pending(&self, client: LoopClient) -> Arc<PendingReply> {
        Arc::clone(&self.clients.lock()[client.key])
    }

    /// Frees the key of a client that has no request in the coalescer.
    pub fn unregister(&self, client: LoopClient) {
        self.clients.lock().remove(client.key);
    }
}
