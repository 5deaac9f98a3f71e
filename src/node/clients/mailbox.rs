//! The mailbox of a loop: other threads put connections, answers, messages to clients and requests
//! to close a stranger into it.
//!
//! A loop is woken only if it sleeps, and only once. Both sides decide that under the lock of the
//! mailbox: the loop marks itself as asleep only if there is no mail, and the first thread with new
//! mail takes the mark and wakes the loop.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mio::Waker;
use parking_lot::Mutex;

use super::counted::Counted;
use crate::service::{Answer, Inbox, SessionDriver, Ticket};
use crate::tls::Tls;

/// The loops of a node, for the listener.
pub struct Loops {
    mailboxes: Vec<Arc<Mailbox>>,
    next: AtomicUsize,
}

/// The mailbox of a loop, and the waker of the loop.
pub struct Mailbox {
    mail: Mutex<Mail>,
    waker: Waker,
}

/// A request to a loop to close a stranger, see `strangers.rs`.
pub struct Eviction {
    pub key: usize,
    /// The number of the stranger. The loop may have given its key to another connection meanwhile.
    pub number: u64,
    /// The line that tells the reason.
    pub reason: &'static [u8],
}

/// A new connection on its way to a front end.
pub struct NewConnection {
    /// The socket.
    pub stream: TcpStream,
    /// Its TLS, if it uses any.
    pub tls: Option<Tls>,
    /// The other end's address.
    pub address: SocketAddr,
    /// Counts the connection as long as it is open.
    pub counted: Counted,
}

/// A client on its way from its thread to a loop, which can send it messages at any time.
pub struct MovedClient {
    pub connection: NewConnection,
    /// The id of the client, which stays in the registry meanwhile.
    pub id: u64,
    pub driver: SessionDriver,
}

/// Mail that the loop has not taken yet.
#[derive(Default)]
pub struct Mail {
    pub connections: Vec<NewConnection>,
    pub answers: Vec<(Ticket, Answer)>,
    /// Clients to close because of their memory: the key in the loop, and the client's id.
    evicted: Vec<(usize, u64)>,
    /// Strangers to close.
    pub evictions: Vec<Eviction>,
    /// Clients with waiting messages: the key in the loop, and the client's id.
    pub told: Vec<(usize, u64)>,
    /// Clients that a thread has served until now.
    pub moved: Vec<MovedClient>,
    /// True while the loop sleeps, or is about to, and no thread has begun to wake it.
    asleep: bool,
    /// True once the loop has ended.
    closed: bool,
}

impl Inbox for Mailbox {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.put_with(|mail| mail.answers.push((ticket, answer)))
    }

    fn wake(&self) {
        // Then the loop sleeps until its next deadline. Its clients wait longer, but lose nothing.
        if let Err(error) = self.waker.wake() {
            log::error!(target: "FAILURE", "Cannot wake a loop that serves clients: {error}");
        }
    }
}

impl Mailbox {
    /// A mailbox for the loop that `waker` wakes.
    pub fn new(waker: Waker) -> Mailbox {
        Mailbox { mail: Mutex::default(), waker }
    }

    /// Puts mail in. Returns true if the caller has to wake the loop.
    fn put_with(&self, put: impl FnOnce(&mut Mail)) -> bool {
        let mut mail = self.mail.lock();
        put(&mut mail);
        std::mem::take(&mut mail.asleep)
    }

    /// Gives a connection or a client to the loop. If the loop has ended, drops it, which closes
    /// the connection.
    fn give<T>(&self, given: T, place: fn(&mut Mail) -> &mut Vec<T>) {
        let asleep = self.put_with(|mail| {
            if !mail.closed {
                place(mail).push(given);
            }
        });
        if asleep {
            self.wake();
        }
    }

    /// Tells the loop that messages wait for the client `id`, which it serves under `key`.
    pub fn tell(&self, key: usize, id: u64) {
        if self.tell_quietly(key, id) {
            self.wake();
        }
    }

    /// The same, but returns true if the caller has to wake the loop.
    pub fn tell_quietly(&self, key: usize, id: u64) -> bool {
        self.put_with(|mail| mail.told.push((key, id)))
    }

    /// Asks the loop to close a stranger.
    pub fn evict_stranger(&self, eviction: Eviction) {
        if self.put_with(|mail| mail.evictions.push(eviction)) {
            self.wake();
        }
    }

    /// Closes all connections in the mailbox, and later ones, because the loop has ended.
    pub fn close(&self) {
        let mut mail = self.mail.lock();
        mail.closed = true;
        mail.connections.clear();
        mail.moved.clear();
    }

    /// Lets the loop close the client `id`, which it serves under `key`.
    pub fn evict(&self, key: usize, id: u64) {
        if self.put_with(|mail| mail.evicted.push((key, id))) {
            self.wake();
        }
    }

    /// Takes the clients to close.
    pub fn take_evicted(&self) -> Vec<(usize, u64)> {
        std::mem::take(&mut self.mail.lock().evicted)
    }

    /// Takes all mail but the clients to close. From here on, the loop counts as awake.
    pub fn empty_into(&self, mail: &mut Mail) {
        let mut inside = self.mail.lock();
        inside.asleep = false;
        std::mem::swap(&mut inside.connections, &mut mail.connections);
        std::mem::swap(&mut inside.answers, &mut mail.answers);
        std::mem::swap(&mut inside.evictions, &mut mail.evictions);
        std::mem::swap(&mut inside.told, &mut mail.told);
        std::mem::swap(&mut inside.moved, &mut mail.moved);
    }

    /// True if there is no mail. Then the loop may sleep, and the next thread with mail wakes it.
    pub fn may_sleep(&self) -> bool {
        let mut mail = self.mail.lock();
        let Mail { connections, answers, evicted, evictions, told, moved, .. } = &*mail;
        let is_empty = connections.is_empty()
            && answers.is_empty()
            && evicted.is_empty()
            && evictions.is_empty()
            && told.is_empty()
            && moved.is_empty();
        mail.asleep = is_empty;
        mail.asleep
    }
}

impl Loops {
    /// The loops with these mailboxes. There is at least one.
    pub fn new(mailboxes: Vec<Arc<Mailbox>>) -> Loops {
        Loops { mailboxes, next: AtomicUsize::new(0) }
    }

    /// Gives a connection to the next loop in turn.
    ///
    /// # Errors
    /// The errors of the socket.
    pub fn take(&self, connection: NewConnection) -> io::Result<()> {
        connection.stream.set_nonblocking(true)?;
        self.next().give(connection, |mail| &mut mail.connections);
        Ok(())
    }

    /// Gives a client that had a thread to the next loop in turn.
    pub fn adopt(&self, moved: MovedClient) {
        self.next().give(moved, |mail| &mut mail.moved);
    }

    fn next(&self) -> &Arc<Mailbox> {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        &self.mailboxes[turn % self.mailboxes.len()]
    }

    /// Wakes all loops, so that they see that the node has stopped.
    pub fn wake(&self) {
        self.mailboxes.iter().for_each(|mailbox| mailbox.wake());
    }
}
