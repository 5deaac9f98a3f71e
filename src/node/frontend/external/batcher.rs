//! Batches the requests of all clients of an external front end, such as an async runtime.
//!
//! One request to the core (the node's Raft state machine) for many clients is much cheaper than
//! one each. The node's event loops share a *coalescer* for that. The batcher is one task that acts
//! as a further loop towards the coalescer. Like a loop, it delays a submission while further
//! clients keep sending ([`Gathering`]), and splits each answer among the clients. A *ticket* is
//! the number that pairs an answer with its request.

use std::mem;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use nodesync_service::{
    Answer, Gathering, Inbox, LoopClient, LoopTask, Request, Requester, SharedAnswer, Ticket,
};
use slab::Slab;

use crate::state::shared::Shared;
use crate::threading::mailbox::{Mail, Mailbox};

pub(super) type ClientMailbox = Mailbox<ClientMail, Waker>;

pub(super) type BatcherMailbox = Mailbox<BatcherMail, Waker>;

/// The answers that a client has not taken yet.
#[derive(Default)]
pub(super) struct ClientMail(Vec<(Ticket, Answer)>);

impl ClientMail {
    /// Takes the answer with this ticket, and drops the answers to cancelled requests.
    pub fn take_answer(&mut self, ticket: Ticket) -> Option<Answer> {
        self.0.drain(..).find(|(answered, _)| *answered == ticket).map(|(_, answer)| answer)
    }
}

impl Mail for ClientMail {
    const OWNER: &str = "the task of a client";

    fn has_work(&self) -> bool {
        !self.0.is_empty()
    }

    fn add_answer(&mut self, ticket: Ticket, answer: Answer) {
        self.0.push((ticket, answer));
    }
}

/// A client's request, with the address for its answer.
pub(super) struct ClientRequest {
    pub request: Request,
    pub requester: Requester,
    pub mailbox: Arc<ClientMailbox>,
    pub ticket: Ticket,
}

/// The requests of clients and the answers of the core that the batcher has not taken yet.
#[derive(Default)]
pub(super) struct BatcherMail {
    requests: Vec<ClientRequest>,
    answers: Vec<(Ticket, Answer)>,
}

impl BatcherMail {
    pub fn add(&mut self, request: ClientRequest) {
        self.requests.push(request);
    }
}

impl Mail for BatcherMail {
    const OWNER: &str = "the task that batches requests";

    fn has_work(&self) -> bool {
        !(self.requests.is_empty() && self.answers.is_empty())
    }

    fn add_answer(&mut self, ticket: Ticket, answer: Answer) {
        self.answers.push((ticket, answer));
    }
}

/// What the batcher needs before its next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatcherNext {
    /// Let the tasks of all clients that are ready run.
    Yield,
    /// Wait until the task is woken, or until this time.
    Wait(Option<Instant>),
}

/// Joins the requests of external clients, and gives each client its part of the answers.
pub struct ExternalBatcher {
    shared: Arc<Shared>,
    mailbox: Arc<BatcherMailbox>,
    /// An empty buffer, kept to reuse the memory of the latest mail.
    mail: BatcherMail,
    /// The batcher's number as a loop of the coalescer.
    io_loop: usize,
    gathering: Gathering,
    /// The clients that wait for an answer, by their key in the coalescer.
    waiting: Slab<(Arc<ClientMailbox>, Ticket)>,
    /// True if the other tasks have run since the unsent requests became due.
    has_yielded: bool,
}

impl ExternalBatcher {
    pub(super) fn new(shared: &Arc<Shared>, mailbox: &Arc<BatcherMailbox>) -> ExternalBatcher {
        let inbox = Arc::clone(mailbox) as Arc<dyn Inbox>;
        ExternalBatcher {
            shared: Arc::clone(shared),
            mailbox: Arc::clone(mailbox),
            mail: BatcherMail::default(),
            io_loop: shared.coalescer.lock().add_loop(inbox),
            gathering: Gathering::default(),
            waiting: Slab::new(),
            has_yielded: false,
        }
    }

    /// Does all work that needs no waiting, then returns what the batcher needs next.
    pub fn step(&mut self) -> BatcherNext {
        loop {
            let now = self.shared.clock.now();
            self.take_mail();
            let Shared { coalescer, core, .. } = &*self.shared;
            core.cancel_overdue(coalescer, now);
            let task = coalescer.lock().next_for(self.io_loop, now);
            match task {
                LoopTask::Submit => {
                    // The first request wakes this task. An event loop would read from all other
                    // ready clients before it submits, so let their tasks run first.
                    let is_first_look = !mem::replace(&mut self.has_yielded, true);
                    if is_first_look || self.gathering.goes_on(coalescer.lock().gathered()) {
                        return BatcherNext::Yield;
                    }
                    self.has_yielded = false;
                    core.ask_coalesced(coalescer);
                }
                LoopTask::Sleep(until) if self.mailbox.may_sleep() => {
                    return BatcherNext::Wait(until.map(|at| self.shared.clock.instant(at)));
                }
                LoopTask::Sleep(_) => {}
            }
        }
    }

    fn take_mail(&mut self) {
        let mut mail = mem::take(&mut self.mail);
        self.mailbox.take(&mut mail);
        for ClientRequest { request, requester, mailbox, ticket } in mail.requests.drain(..) {
            // A client has one request at a time, so each request can get a key of its own.
            let key = self.waiting.insert((mailbox, ticket));
            let client = LoopClient { io_loop: self.io_loop, key };
            self.shared.coalescer.lock().add(Requester { client, ..requester }, request);
        }
        for (ticket, answer) in mail.answers.drain(..) {
            let answer = self.shared.coalescer.lock().answered(self.io_loop, ticket, answer);
            if let Some(answer) = answer {
                self.settle(answer);
            }
        }
        self.mail = mail;
    }

    /// Gives each client its part of an answer, and wakes its task.
    fn settle(&mut self, answer: SharedAnswer) {
        let requesters = answer.split(|requester, own| {
            let (mailbox, ticket) = self.waiting.remove(requester.client.key);
            mailbox.post(|mail| mail.add_answer(ticket, own.into_owned()));
        });
        self.shared.coalescer.lock().reuse(requesters);
    }
}
