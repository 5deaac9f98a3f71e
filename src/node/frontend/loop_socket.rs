//! The state of one socket in an event loop (`loops.rs`).
//!
//! An event loop never blocks, so it must remember for each socket where to continue: the socket's
//! [`SocketStage`] of life, and for a client the event that it [`Awaits`]. A client that is blocked
//! on keys (BLPOP) is *parked* in a smaller form, because thousands may wait for a long time.
//!
//! This file also writes a client's output, and decides when its socket may be read, when it times
//! out, and when a client that reads no replies is *stuck*. A *turn* is one iteration of the loop.
//! A *run* is a batch of a client's commands that needs one answer from Raft.

use std::io::{self, ErrorKind, Write};
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use mio::Registry;
use mio::event::Event;
use mio::net::TcpStream;
use nodesync_base::platform::sockets;
use nodesync_client::tls::{Tls, Wire};
use nodesync_service::{Connection, ParkedConnection};

use super::socket_rules::{
    Caller, STUCK_AFTER, UNREAD_TIMEOUT, WRITE_TIMEOUT, by_a_web_thread, by_the_pool, serve_peer,
    serve_web,
};
use crate::clients::counted::CountGuard;
use crate::clients::eviction::ClientReservation;
use crate::clients::lingering::{LingerState, Lingering};
use crate::clients::mailbox::NewSocket;
use crate::clients::memory::{ClientMemory, SharedReservation};
use crate::clients::registry::{Clients, ConnectedClient};
use crate::clients::traffic::Traffic;
use crate::clients::unauthenticated::UnauthenticatedGuard;
use crate::state::shared::Shared;

/// From this much unsent output on, no push message is added: the client must read first.
const PUSHED_BYTES: usize = 64 << 10;

/// If at least this much of a client's input waits in the socket, the client may be blocked in a
/// write. The system buffers much more before that happens.
const WAITING_BYTES: usize = 16 << 10;

/// The memory of a parked client, without the heap memory of its protocol state.
const PARKED_BYTES: usize =
    size_of::<LoopSocket>() + size_of::<ParkedClient>() + size_of::<ConnectedClient>();

/// A socket of an event loop.
pub struct LoopSocket {
    pub stream: TcpStream,
    pub tls: Option<Tls>,
    pub address: SocketAddr,
    pub counted: CountGuard,
    /// True if there may be bytes to read.
    pub is_readable: bool,
    /// True if the other end has closed its direction or the whole connection. After the last byte
    /// is read, the connection ends.
    pub has_hung_up: bool,
    /// True if the connection has moved here. Its old thread may still have a descriptor for it.
    pub is_adopted: bool,
    pub stage: SocketStage,
    /// Set while the connection is unauthenticated (`clients/unauthenticated.rs`).
    pub login_guard: Option<UnauthenticatedGuard>,
}

/// The stages of a connection's life.
pub enum SocketStage {
    /// The first byte, which tells a peer from a client, has not come yet. If there is a deadline,
    /// the byte must come by then.
    New(Option<Instant>),
    Client(Box<SocketClient>),
    /// The client is blocked on keys. Call [`LoopSocket::unpark`] before acting on the client.
    Parked(Box<ParkedClient>),
    /// The connection is closing.
    Lingering(Lingering),
}

/// A client that an event loop serves.
pub struct SocketClient {
    pub client: Arc<ConnectedClient>,
    pub connection: Connection,
    /// The client's share of the node's client memory.
    pub charge: ClientReservation,
    pub awaits: Awaits,
    /// How the loop treats replies that the client does not read.
    pub unread: Unread,
    /// Drops the client's input while its last replies are written.
    pub lingering: Lingering,
    /// Counts the client as busy from its first command to its last reply.
    pub busy: Option<CountGuard>,
    /// The number of the client's requests to the Raft core that have no answer yet.
    pub requests: usize,
    /// True if the input has ended while batches of commands were in flight. The client gets their
    /// replies first.
    pub has_input_ended: bool,
    /// True if replies were written while batches were in flight, since the client was last idle.
    pub has_early_replies: bool,
}

/// A client that [awaits an element](Awaits::Element), in a fraction of a [`SocketClient`]'s
/// memory.
pub struct ParkedClient {
    client: Arc<ConnectedClient>,
    connection: ParkedConnection,
    pub until: Option<Instant>,
    held: SharedReservation,
}

/// How the loop treats replies that a client does not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unread {
    /// The loop reads no more requests until the client has taken its replies.
    Block,
    /// The client has sent more for [`STUCK_AFTER`] without taking a byte. The node keeps the
    /// replies and executes further requests.
    Keep,
    /// The replies exceed what the node keeps, and [`UNREAD_TIMEOUT`] is over: the connection ends
    /// after them.
    End,
}

/// What a client waits for.
pub enum Awaits {
    /// Bytes from the client.
    Bytes,
    /// Bytes from the client, until this time at the latest.
    BytesUntil(Instant),
    /// The next turn of the loop, because the client has used up its share of this turn.
    Turn,
    /// The next phase of this turn, in which the client's commands run or its replies are written.
    Phase,
    /// The answer to the client's request, and nothing else.
    Answer,
    /// The answer to any batch in flight, a push message, or more bytes.
    Runs,
    /// An event of the node, until this time at the latest.
    Event(Instant),
    /// An element of a key, until this time or for ever. The wait also ends when the client leaves.
    Element(Option<Instant>),
    /// The end of the delay after a wrong password.
    Delay(Instant),
    /// Space in the socket for the replies, since `since`. Then the connection closes, or the
    /// client continues.
    Writable { since: Instant, is_closing: bool },
    /// Bytes from the client, or space for its replies, since `since`: the client sends more and
    /// does not read.
    BytesOrWritable { since: Instant },
}

/// The result of writing to a client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Flushed {
    All,
    /// The socket is full.
    Blocked,
}

impl LoopSocket {
    /// A new connection, which has not sent a byte. If `until` is set, the first byte must come by
    /// then.
    pub fn new(
        stream: TcpStream,
        tls: Option<Tls>,
        address: SocketAddr,
        counted: CountGuard,
        until: Option<Instant>,
    ) -> LoopSocket {
        let (is_readable, has_hung_up) = (false, false);
        let stage = SocketStage::New(until);
        LoopSocket {
            stream,
            tls,
            address,
            counted,
            is_readable,
            has_hung_up,
            is_adopted: false,
            stage,
            login_guard: None,
        }
    }

    /// Records a readiness event of the socket. True if the stream has ended, in one direction or
    /// both.
    pub fn note(&mut self, event: &Event) -> bool {
        let has_ended = event.is_read_closed() || event.is_write_closed() || event.is_error();
        self.has_hung_up |= has_ended;
        self.is_readable |= has_ended || event.is_readable();
        has_ended
    }

    /// True if a client has left while it was blocked on keys.
    ///
    /// This asks the socket directly: a busy loop may get the popped element before the hang-up
    /// event, and a reply to a closed socket would lose that element.
    pub fn has_left_while_blocked(&self) -> bool {
        matches!(&self.stage, SocketStage::Client(client) if client.connection.is_blocked_on_keys())
            && sockets::has_hung_up(&self.stream)
    }

    /// Parks a client that awaits an element, unless it has other work too.
    pub fn park(&mut self, memory: &Arc<ClientMemory>) {
        let SocketStage::Client(client) = &mut self.stage else { return };
        let (Awaits::Element(until), 0) = (&client.awaits, client.requests) else { return };
        let Some(connection) = client.connection.park() else { return };
        // A parked client consists of a dozen short blocks, and the allocator rounds each of them
        // up.
        let bytes = (PARKED_BYTES + connection.own_bytes()) * 9 / 8;
        let (client, until) = (Arc::clone(&client.client), *until);
        let parked =
            ParkedClient { client: Arc::clone(&client), connection, until, held: memory.hold(0) };
        // Free the client's former memory reservation first, and only then make the new one.
        self.stage = SocketStage::New(None);
        parked.held.resize(bytes);
        client.set_memory(bytes);
        self.stage = SocketStage::Parked(Box::new(parked));
    }

    /// Makes a parked client a [`SocketStage::Client`] again.
    #[inline]
    pub fn unpark(&mut self, clients: &Clients) {
        if matches!(self.stage, SocketStage::Parked(_))
            && let SocketStage::Parked(parked) =
                mem::replace(&mut self.stage, SocketStage::New(None))
        {
            self.stage = SocketStage::Client(parked.unpark(clients));
        }
    }

    /// Unparks the client only if it has this id. If that client has left, its key may belong to
    /// another client.
    #[inline]
    pub fn unpark_if(&mut self, id: u64, clients: &Clients) {
        if matches!(&self.stage, SocketStage::Parked(parked) if parked.client.id == id) {
            self.unpark(clients);
        }
    }

    /// The deadline after which this connection is closed, if it has one.
    pub fn close_at(&self) -> Option<Instant> {
        match &self.stage {
            SocketStage::New(until) => *until,
            SocketStage::Lingering(lingering) => Some(lingering.close_at()),
            SocketStage::Parked(_) => None,
            SocketStage::Client(client) => match client.awaits {
                Awaits::Writable { since, .. } | Awaits::BytesOrWritable { since } => {
                    Some(since + WRITE_TIMEOUT)
                }
                Awaits::Bytes | Awaits::Turn | Awaits::Phase | Awaits::Answer => None,
                Awaits::Runs | Awaits::BytesUntil(_) | Awaits::Event(_) => None,
                Awaits::Delay(_) | Awaits::Element(_) => None,
            },
        }
    }

    /// True if a client that reads no replies should get its next requests executed anyway. Such a
    /// client is blocked in a write, because its input has filled the system's buffers. `bytes_max`
    /// is the most unread output that the node keeps.
    pub fn is_stuck(&mut self, now: Instant, bytes_max: usize) -> bool {
        let SocketStage::Client(client) = &mut self.stage else { return false };
        let Awaits::Writable { since, is_closing: false } = client.awaits else {
            return false;
        };
        let (timeout, unread) = match client.connection.output().len() < bytes_max {
            true => (STUCK_AFTER, Unread::Keep),
            false => (UNREAD_TIMEOUT, Unread::End),
        };
        let may_be_stuck = since + timeout <= now && self.is_readable && !self.has_hung_up;
        let mut bytes = [0; WAITING_BYTES];
        let is_stuck =
            may_be_stuck && self.stream.peek(&mut bytes).is_ok_and(|len| len == bytes.len());
        if is_stuck {
            client.unread = unread;
        }
        is_stuck
    }

    /// Reads from a closing connection and drops the bytes.
    pub fn linger_on(&mut self) -> LingerState {
        match &mut self.stage {
            SocketStage::Lingering(lingering) => lingering.read_on(&mut self.stream),
            _ => LingerState::Over,
        }
    }

    /// Gives the connection of a peer or a browser to a thread of the pool, which uses blocking
    /// I/O.
    ///
    /// # Errors
    /// There is no thread for the connection.
    pub fn hand_to_the_pool(
        self,
        shared: &Arc<Shared>,
        registry: &Registry,
        caller: Caller,
    ) -> io::Result<()> {
        let LoopSocket { mut stream, tls, address, counted, login_guard, .. } = self;
        login_guard.iter().for_each(|guard| guard.set_awaits_bytes(false));
        registry.deregister(&mut stream)?;
        let stream = std::net::TcpStream::from(stream);
        stream.set_nonblocking(false)?;
        let new_socket = NewSocket { stream, tls, address, counted, login_guard };
        match caller {
            Caller::Peer => by_the_pool(shared, new_socket, serve_peer),
            Caller::Web | Caller::Client => by_a_web_thread(shared, new_socket, serve_web),
        }
    }
}

impl ParkedClient {
    #[cold]
    fn unpark(self, clients: &Clients) -> Box<SocketClient> {
        let client = SocketClient::new(clients, self.client, self.connection.unpark());
        Box::new(SocketClient { awaits: Awaits::Element(self.until), ..client })
    }
}

impl SocketClient {
    /// A client that has just been admitted.
    pub fn new(
        clients: &Clients,
        client: Arc<ConnectedClient>,
        connection: Connection,
    ) -> SocketClient {
        let charge = ClientReservation::new(clients, &client);
        let lingering = Lingering::begin();
        let (awaits, unread) = (Awaits::Bytes, Unread::Block);
        SocketClient {
            client,
            connection,
            charge,
            awaits,
            unread,
            lingering,
            busy: None,
            requests: 0,
            has_input_ended: false,
            has_early_replies: false,
        }
    }

    /// True if the connection may go on executing although the socket takes no more output.
    /// `bytes_max` is the most unread output that the node keeps.
    pub fn buffers_unread(&mut self, bytes_max: usize) -> bool {
        match self.unread {
            Unread::Block => false,
            Unread::Keep => self.connection.output().len() < bytes_max,
            Unread::End => true,
        }
    }

    /// The most bytes that the loop may read. `None` means no read, so that TCP gives back
    /// pressure.
    pub fn read_len_max(&mut self) -> Option<usize> {
        let may_read = match self.awaits {
            Awaits::Bytes => return self.charge.read_len_max(&mut self.connection),
            Awaits::BytesUntil(_) | Awaits::BytesOrWritable { .. } => true,
            Awaits::Runs => {
                !self.has_input_ended
                    && self.connection.wants_input()
                    && self.charge.may_overlap_more(&self.connection)
            }
            Awaits::Turn | Awaits::Phase | Awaits::Answer | Awaits::Event(_) => false,
            Awaits::Delay(_) | Awaits::Element(_) | Awaits::Writable { .. } => false,
        };
        may_read.then_some(usize::MAX)
    }

    /// Adds push messages to the output, after the replies, as far as they fit.
    pub fn take_pushes(&mut self) {
        let connection = &mut self.connection;
        self.client
            .pushes
            .take(|push| connection.output().len() < PUSHED_BYTES && connection.push(push));
    }

    /// True if push messages must be written before the client waits. While a background thread
    /// reads for the client's next reply, the messages may have to follow that reply.
    pub fn must_push(&self) -> bool {
        self.client.pushes.are_waiting() && !self.connection.awaits_reader()
    }

    /// Marks the client as idle: it has all replies, and may send its next request.
    pub fn rest(&mut self) {
        self.awaits = Awaits::Bytes;
        (self.busy, self.has_early_replies) = (None, false);
        self.client.rests.store(true, Ordering::Relaxed);
    }

    /// Records the client's profile for CLIENT LIST.
    pub fn publish(&self, at: Instant) {
        self.client.publish(at, self.connection.profile());
    }

    /// Writes as much of the output as the socket takes.
    ///
    /// # Errors
    /// An error of the socket. The connection must then be closed.
    pub fn flush(
        &mut self,
        wire: &mut Wire<'_, TcpStream>,
        traffic: &Traffic,
    ) -> io::Result<Flushed> {
        let output = self.connection.output();
        loop {
            let is_last = output.is_empty();
            let written = if is_last { wire.flush().map(|()| 0) } else { output.write_to(wire) };
            match written {
                Ok(len) => {
                    traffic.add_output(len);
                    self.unread = Unread::Block;
                    if is_last {
                        self.charge.note_written(&mut self.connection);
                        return Ok(Flushed::All);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Flushed::Blocked),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}
