//! The way to the thread `groups`. As with the mailbox of a loop, the thread is woken only if it
//! sleeps, and only once.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fmt, io, mem};

use mio::Waker;
use parking_lot::Mutex;

use crate::service::groups::{GroupInput, Picture};
use crate::service::{Answer, Answers, Errand, ErrandBox, Inbox, ReplyTo, Ticket};
use crate::tls::Tls;
use crate::types::Unknown;

/// A stream whose handshake is over, with its TLS if it uses any.
pub type Linked = (TcpStream, Option<Tls>);

/// News of the threads that shake hands.
pub enum LinkNews {
    /// A node has connected, and will make calls.
    Accepted(Linked),
    /// This node has dialled this address, with or without success.
    Dialled(String, io::Result<Linked>),
}

/// Mail that the thread has not taken yet.
#[derive(Default)]
pub struct Mail {
    pub inputs: Vec<GroupInput>,
    pub links: Vec<LinkNews>,
    /// True if the thread must work even without an input.
    is_poked: bool,
    is_asleep: bool,
    is_closed: bool,
}

/// What other threads tell the thread `groups`, and what it tells them.
pub struct GroupsMailbox {
    mail: Mutex<Mail>,
    waker: Waker,
    /// True while a call waits for an element: then the apply thread reports filled keys.
    pub wants_filled: AtomicBool,
    /// False while the thread has errands of this node's clients.
    pub is_idle: AtomicBool,
    /// The number of open links.
    pub links: AtomicUsize,
    /// `None` in a cluster of one group.
    pub picture: Mutex<Option<Picture>>,
}

impl GroupsMailbox {
    /// A mailbox for the thread that `waker` wakes.
    pub fn new(waker: Waker) -> GroupsMailbox {
        let (mail, wants_filled, links, picture) = Default::default();
        GroupsMailbox { mail, waker, wants_filled, is_idle: AtomicBool::new(true), links, picture }
    }

    /// Changes the mail. Returns true if the caller has to wake the thread.
    fn change(&self, change: impl FnOnce(&mut Mail)) -> bool {
        let mut mail = self.mail.lock();
        change(&mut mail);
        mem::take(&mut mail.is_asleep)
    }

    /// Gives the thread an input.
    pub fn give(&self, input: GroupInput) {
        if self.change(|mail| mail.inputs.push(input)) {
            self.wake();
        }
    }

    /// Gives the thread a stream, or the reason why there is none.
    pub fn link(&self, news: LinkNews) {
        if self.change(|mail| mail.links.push(news)) {
            self.wake();
        }
    }

    /// Lets the thread look at the node's state.
    pub fn poke(&self) {
        if self.change(|mail| mail.is_poked = true) {
            self.wake();
        }
    }

    /// True if there is no mail. Then the thread may sleep, and the next mail wakes it.
    pub fn may_sleep(&self) -> bool {
        let mut mail = self.mail.lock();
        mail.is_asleep = mail.inputs.is_empty() && mail.links.is_empty() && !mail.is_poked;
        mail.is_asleep
    }

    /// Takes all mail.
    pub fn take(&self) -> Mail {
        mem::take(&mut self.mail.lock())
    }

    /// Answers the errands that are left, and later ones, because the thread has ended.
    pub fn close(&self) {
        let mail =
            mem::replace(&mut *self.mail.lock(), Mail { is_closed: true, ..Mail::default() });
        for input in mail.inputs {
            if let GroupInput::Errand(_, reply_to) = input {
                refuse(reply_to);
            }
        }
    }
}

/// An errand may be the rest of a run that is partly done.
fn refuse(reply_to: ReplyTo) {
    let mut answers = Answers::default();
    answers.push(reply_to, Answer::Unserved(Unknown::Stopped.into()));
    answers.deliver();
}

impl ErrandBox for GroupsMailbox {
    fn put(&self, errand: Errand, reply_to: ReplyTo) {
        let mut mail = self.mail.lock();
        if mail.is_closed {
            drop(mail);
            return refuse(reply_to);
        }
        mail.inputs.push(GroupInput::Errand(errand, reply_to));
        self.is_idle.store(false, Ordering::Relaxed);
        let is_asleep = mem::take(&mut mail.is_asleep);
        drop(mail);
        if is_asleep {
            self.wake();
        }
    }
}

impl Inbox for GroupsMailbox {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.change(|mail| mail.inputs.push(GroupInput::Answer(ticket, answer)))
    }

    fn wake(&self) {
        if let Err(error) = self.waker.wake() {
            log::error!(target: "FAILURE", "Cannot wake the thread for other groups: {error}");
        }
    }
}

impl fmt::Debug for GroupsMailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GroupsMailbox")
    }
}
