//! A coalesced request joins the commands of many clients, which several event loops may serve, and
//! gets one answer. This file splits that answer: first among the loops ([`SplittingInbox`]), then
//! among each loop's clients ([`SharedAnswer`]). Each client takes as many outcomes as it has
//! commands.
//!
//! Some answers are never shared: a reply, a search's partial results, or the end of a job of
//! scripts. `Unserved`, the end of a request without a result, goes to every client.

use std::sync::Arc;

use crate::completion::{Answer, ClientAnswer, Inbox, Ticket};

/// Distinguishes the requests of one client.
pub type RequestTag = u32;

/// A client of an event loop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoopClient {
    /// The number of the client's loop, from [`Coalescer::add_loop`](super::Coalescer::add_loop).
    pub io_loop: usize,
    /// The client's index in that loop. A later client may reuse it.
    pub key: usize,
}

/// A client whose request is coalesced with others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requester {
    /// The client.
    pub client: LoopClient,
    /// The number of the client's commands or eventual writes, and so of its outcomes in the
    /// answer.
    pub count: usize,
    /// The client's name for the request.
    pub tag: RequestTag,
    /// True for a write that must take effect after the client's latest write.
    pub follows: bool,
}

impl Requester {
    /// A client with a single request.
    pub fn new(client: LoopClient, count: usize) -> Requester {
        Requester { client, count, tag: 0, follows: false }
    }
}

/// One loop's share of the answer to a coalesced request, with the clients that it belongs to.
#[derive(Debug)]
#[must_use = "its clients wait"]
pub struct SharedAnswer {
    pub(super) requesters: Vec<Requester>,
    pub(super) answer: Answer,
}

impl SharedAnswer {
    /// Gives each client its part, in the order in which the requests came. Returns the list of
    /// requesters for [`Coalescer::reuse`](super::Coalescer::reuse).
    pub fn split(self, mut tell: impl FnMut(Requester, ClientAnswer<'_>)) -> Vec<Requester> {
        let SharedAnswer { requesters, answer } = self;
        match answer {
            Answer::Outcomes(outcomes, entry) => {
                let mut outcomes = outcomes.into_iter();
                for &requester in &requesters {
                    let own = outcomes.by_ref().take(requester.count).collect();
                    tell(requester, ClientAnswer::Outcomes(own, entry));
                }
            }
            Answer::Stamped { existed, by } => {
                let mut rest = &existed[..];
                for &requester in &requesters {
                    let (existed, others) = rest.split_at(requester.count.min(rest.len()));
                    rest = others;
                    tell(requester, ClientAnswer::Stamped { existed, by });
                }
            }
            Answer::MayRead => {
                for &requester in &requesters {
                    tell(requester, ClientAnswer::MayRead);
                }
            }
            Answer::Reply(reply) => {
                if let [requester] = requesters[..] {
                    tell(requester, ClientAnswer::Reply(reply));
                }
            }
            Answer::Shares(parts) => {
                if let [requester] = requesters[..] {
                    tell(requester, ClientAnswer::Shares(parts));
                }
            }
            Answer::Job(end) => {
                if let [requester] = requesters[..] {
                    tell(requester, ClientAnswer::Job(end));
                }
            }
            Answer::Unserved(unserved) => {
                for &requester in &requesters {
                    tell(requester, ClientAnswer::Unserved(unserved));
                }
            }
        }
        requesters
    }

    /// The clients that share the answer.
    pub fn requesters(&self) -> &[Requester] {
        &self.requesters
    }

    /// The answer for all these clients together.
    pub fn answer(&self) -> &Answer {
        &self.answer
    }
}

/// Wraps the inbox of an event loop, to mark its requests as shared by several clients.
pub struct SharedInbox(pub Arc<dyn Inbox>);

impl Inbox for SharedInbox {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.0.put(ticket, answer)
    }

    fn wake(&self) {
        self.0.wake();
    }

    fn is_shared(&self) -> bool {
        true
    }
}

/// The inbox of a request that clients of several loops share. The thread that has the answer gives
/// each loop its share, so that no loop waits for another.
pub(super) struct SplittingInbox {
    /// The inbox of each loop and the number of its outcomes, in the order of the request.
    pub shares: Vec<(Arc<dyn Inbox>, usize)>,
}

impl Inbox for SplittingInbox {
    fn put(&self, ticket: Ticket, mut answer: Answer) -> bool {
        for (inbox, count) in &self.shares {
            let share = match &mut answer {
                Answer::Outcomes(all, entry) => {
                    Answer::Outcomes(all.drain(..all.len().min(*count)).collect(), *entry)
                }
                Answer::MayRead => Answer::MayRead,
                Answer::Unserved(unserved) => Answer::Unserved(*unserved),
                other => unreachable!("loops share only writes and reads: {other:?}"),
            };
            if inbox.put(ticket, share) {
                inbox.wake();
            }
        }
        false
    }

    fn wake(&self) {}

    fn is_shared(&self) -> bool {
        true
    }
}
