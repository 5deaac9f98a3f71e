//! Coalescing: the requests of many clients of one loop become one request to the replica. All
//! short writes become one batch, all eventual writes one stamping, all reads one ReadIndex. A
//! request that would get too long is followed by another one. All are sent in one step, and each
//! answer is split among its clients.
//!
//! Coalescing is sound. The joined requests are all under way at the same time, so linearizability
//! lets them take effect in any order, at one moment too. A batch keeps each client's commands
//! together and in order, and the log applies a batch once or not at all.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::commit_delay::{CommitDelay, Lane, SIBLINGS_MIN};
use super::completion::{Answer, ClientAnswer, Inbox, ReplyTo, Ticket};
use super::forwarded::ForwardedRequest;
use super::shell::{Request, RequestHandle};
use crate::clock::Now;
use crate::commands::Boundary;
use crate::protocol::{LONG_BATCH_BYTES, Limits};
use crate::store::Store;
use crate::types::{Level, Write};

/// Lists of requesters that are kept for later requests.
const SPARE_MAX: usize = 8;

/// From this many commands or reading clients on, a request is not worth a delay, …
const SMALL_COUNT: usize = 64;

/// … nor from this many bytes on.
const SMALL_BYTES: usize = 64 << 10;

/// The number of outcomes for a write that must not share its log entry. No batch has room for it
/// beside another request, and it takes all outcomes of its answer.
pub(super) const WHOLE_ENTRY: usize = usize::MAX / 4;

/// A client whose request was coalesced with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requester {
    /// The client's place in the loop.
    pub client: usize,
    /// The number of its commands or eventual writes, and so of its outcomes in the answer.
    pub count: usize,
}

/// An answer to a coalesced request, with the clients that it belongs to.
#[derive(Debug)]
#[must_use = "its clients wait"]
pub struct SharedAnswer {
    requesters: Vec<Requester>,
    answer: Answer,
}

impl SharedAnswer {
    /// Gives each client its part, in the order in which the requests came. Returns the list of
    /// requesters for [`Coalescer::reuse`].
    pub fn split(self, mut tell: impl FnMut(usize, ClientAnswer<'_>)) -> Vec<Requester> {
        let SharedAnswer { requesters, answer } = self;
        match answer {
            Answer::Outcomes(outcomes, entry) => {
                let mut outcomes = outcomes.into_iter();
                for &Requester { client, count } in &requesters {
                    let own = outcomes.by_ref().take(count).collect();
                    tell(client, ClientAnswer::Outcomes(own, entry));
                }
            }
            Answer::Stamped { existed, by } => {
                let mut rest = &existed[..];
                for &Requester { client, count } in &requesters {
                    let (existed, others) = rest.split_at(count.min(rest.len()));
                    rest = others;
                    tell(client, ClientAnswer::Stamped { existed, by });
                }
            }
            Answer::MayRead => {
                for requester in &requesters {
                    tell(requester.client, ClientAnswer::MayRead);
                }
            }
            Answer::Reply(reply) => {
                if let [requester] = requesters[..] {
                    tell(requester.client, ClientAnswer::Reply(reply));
                }
            }
            Answer::Shares(parts) => {
                if let [requester] = requesters[..] {
                    tell(requester.client, ClientAnswer::Shares(parts));
                }
            }
            Answer::Job(end) => {
                if let [requester] = requesters[..] {
                    tell(requester.client, ClientAnswer::Job(end));
                }
            }
            Answer::Unserved(unserved) => {
                for requester in &requesters {
                    tell(requester.client, ClientAnswer::Unserved(unserved));
                }
            }
        }
        requesters
    }

    /// Its clients.
    pub fn clients(&self) -> impl Iterator<Item = usize> {
        self.requesters.iter().map(|requester| requester.client)
    }

    /// The answer for all of them together.
    pub fn answer(&self) -> &Answer {
        &self.answer
    }
}

/// The contents of a coalesced request.
#[derive(Debug)]
enum Contents {
    /// Encoded commands.
    Batch {
        parts: Vec<Bytes>,
        bytes: usize,
        commands: usize,
    },
    /// Eventual writes.
    Stamp {
        writes: Vec<Write>,
        bytes: usize,
    },
    Read,
    /// The read of one client. The replica lets such reads share a tick.
    ReadAfterTick,
    /// The request of one client. The router joins such requests, after it has split them by group.
    Forwarded(ForwardedRequest),
}

/// A request that other clients may still join.
#[derive(Debug)]
struct Coalesced {
    contents: Contents,
    requesters: Vec<Requester>,
}

impl Coalesced {
    fn lane(&self) -> Option<Lane> {
        match self.contents {
            Contents::Batch { .. } => Some(Lane::Writes),
            Contents::Read => Some(Lane::Reads),
            Contents::Stamp { .. } | Contents::ReadAfterTick | Contents::Forwarded(_) => None,
        }
    }

    /// The time until which it waits for more clients, unless its siblings are answered before.
    fn delay_until(&self, delay: &CommitDelay) -> Option<Now> {
        let is_small = match &self.contents {
            Contents::Batch { parts, bytes, commands } => {
                *commands < SMALL_COUNT
                    && *bytes < SMALL_BYTES
                    && !parts.first().is_some_and(is_long)
            }
            _ => self.requesters.len() < SMALL_COUNT,
        };
        delay.until(self.lane().filter(|_| is_small)?)
    }

    fn is_due(&self, now: Now, delay: &CommitDelay) -> bool {
        self.delay_until(delay).is_none_or(|until| until <= now)
    }
}

/// Joining copies the parts of a batch, so a long one stays alone.
fn is_long(part: &Bytes) -> bool {
    part.len() >= LONG_BATCH_BYTES
}

/// A request that the shell has, and whose answer has not come.
#[derive(Debug)]
struct Waiting {
    handle: RequestHandle,
    lane: Option<Lane>,
    requesters: Vec<Requester>,
    deadline: Now,
}

impl Waiting {
    fn may_time_out(&self) -> bool {
        self.handle != RequestHandle::Forwarded
    }

    fn end(self, answer: Answer, delay: &mut CommitDelay) -> SharedAnswer {
        if let Some(lane) = self.lane {
            delay.answered(lane, self.requesters.len());
        }
        SharedAnswer { requesters: self.requesters, answer }
    }
}

/// The inbox of a loop, for requests that its clients share.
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

/// Coalesces the requests of one loop's clients.
pub struct Coalescer {
    inbox: Arc<dyn Inbox>,
    /// True if a [`Boundary`] stands between the commands of two clients.
    has_boundaries: bool,
    /// Not sent yet.
    coalesced: Vec<Coalesced>,
    /// By ticket, from `first` on; `None` once the request has its answer.
    waiting: VecDeque<Option<Waiting>>,
    first: Ticket,
    timeout: Duration,
    bytes_max: usize,
    commands_max: usize,
    spare: Vec<Vec<Requester>>,
    delay: CommitDelay,
}

impl Coalescer {
    /// A coalescer without requests. Answers will go to `inbox`.
    pub fn new(inbox: Arc<dyn Inbox>, timeout: Duration, limits: &Limits) -> Coalescer {
        Coalescer {
            inbox: Arc::new(SharedInbox(inbox)),
            has_boundaries: false,
            coalesced: Vec::new(),
            waiting: VecDeque::new(),
            first: 0,
            timeout,
            bytes_max: limits.batch_bytes_max,
            commands_max: limits.batch_commands_max,
            spare: Vec::new(),
            delay: CommitDelay::new(SIBLINGS_MIN),
        }
    }

    /// Lets a request wait behind a single client, so that the few of a simulated node meet delays.
    pub fn delay_eagerly(&mut self) {
        self.delay = CommitDelay::new(1);
    }

    /// True if an answer goes to the inbox of this coalescer.
    pub fn is_addressed(&self, reply_to: &ReplyTo) -> bool {
        Arc::ptr_eq(&self.inbox, &reply_to.inbox)
    }

    /// Notes the state of the cluster. Only among several groups does a log refuse commands.
    pub fn set_cluster(&mut self, store: &Store, level: Level) {
        self.has_boundaries = store.layout_revision() > 0 && level >= Level::TRANSACTIONS;
    }

    /// Adds a client's request. `commands` is the number of outcomes that a [`Request::Write`] must
    /// bring.
    pub fn add(&mut self, client: usize, request: Request, commands: usize) {
        match request {
            Request::Write(bytes) => self.add_batch(Requester { client, count: commands }, bytes),
            Request::Stamp(writes) => self.add_stamp(client, writes),
            Request::Forwarded(request) => {
                self.begin(Contents::Forwarded(request), Requester { client, count: usize::MAX });
            }
            Request::ReadAfterTick => {
                self.begin(Contents::ReadAfterTick, Requester { client, count: 0 })
            }
            Request::Read => {
                let requester = Requester { client, count: 0 };
                let is_read = |request: &&mut Coalesced| matches!(request.contents, Contents::Read);
                match self.coalesced.iter_mut().find(is_read) {
                    // One ReadIndex serves every read that waits when it begins (thesis §6.4).
                    Some(request) => request.requesters.push(requester),
                    None => self.begin(Contents::Read, requester),
                }
            }
        }
    }

    fn add_batch(&mut self, requester: Requester, more: Bytes) {
        let may_join = !is_long(&more);
        for request in self.coalesced.iter_mut().rev().take_while(|_| may_join) {
            let Contents::Batch { parts, bytes, commands } = &mut request.contents else {
                continue;
            };
            if parts.first().is_some_and(is_long) {
                continue;
            }
            // Only the latest batch is tried: one that had no room before will hardly get any.
            if *bytes + more.len() > self.bytes_max
                || *commands + requester.count > self.commands_max
            {
                break;
            }
            *bytes += more.len();
            *commands += requester.count;
            parts.push(more);
            request.requesters.push(requester);
            return;
        }
        let (bytes, commands) = (more.len(), requester.count);
        self.begin(Contents::Batch { parts: vec![more], bytes, commands }, requester);
    }

    fn add_stamp(&mut self, client: usize, mut more: Vec<Write>) {
        let requester = Requester { client, count: more.len() };
        let len = more.iter().map(Write::encoded_len).sum::<usize>();
        for request in self.coalesced.iter_mut().rev() {
            let Contents::Stamp { writes, bytes } = &mut request.contents else { continue };
            if *bytes + len > self.bytes_max || writes.len() + more.len() > self.commands_max {
                break;
            }
            *bytes += len;
            writes.append(&mut more);
            request.requesters.push(requester);
            return;
        }
        self.begin(Contents::Stamp { writes: more, bytes: len }, requester);
    }

    fn begin(&mut self, contents: Contents, requester: Requester) {
        let mut requesters = self.spare.pop().unwrap_or_default();
        requesters.push(requester);
        self.coalesced.push(Coalesced { contents, requesters });
    }

    /// The number of clients whose requests are not sent yet.
    pub fn gathered(&self) -> usize {
        self.coalesced.iter().map(|request| request.requesters.len()).sum()
    }

    /// True if there are requests to send at `now`.
    pub fn is_due(&self, now: Now) -> bool {
        self.coalesced.iter().any(|request| request.is_due(now, &self.delay))
    }

    /// Sends the coalesced requests that are due. `ask` passes the requests to the shell in one
    /// turn and returns their handles in the same order.
    pub fn ask(
        &mut self,
        now: Now,
        ask: impl FnOnce(Vec<(Request, ReplyTo)>) -> Vec<RequestHandle>,
    ) {
        if !self.is_due(now) {
            return;
        }
        let deadline = now + self.timeout;
        let tickets = self.first + self.waiting.len() as Ticket..;
        let (mut requests, mut lists) = (Vec::new(), Vec::new());
        let before = self.delay;
        let due = self.coalesced.extract_if(.., |it| it.is_due(now, &before));
        for (ticket, coalesced) in tickets.zip(due) {
            let (lane, Coalesced { contents, requesters }) = (coalesced.lane(), coalesced);
            if let Some(lane) = lane {
                self.delay.sent(lane, now, requesters.len());
            }
            let request = match contents {
                Contents::Batch { mut parts, .. } if parts.len() == 1 => {
                    Request::Write(parts.pop().unwrap_or_default())
                }
                Contents::Batch { parts, .. } if self.has_boundaries => {
                    Request::Write(parts.join(Boundary::ENCODED).into())
                }
                Contents::Batch { parts, .. } => Request::Write(parts.concat().into()),
                Contents::Stamp { writes, .. } => Request::Stamp(writes),
                Contents::Read => Request::Read,
                Contents::ReadAfterTick => Request::ReadAfterTick,
                Contents::Forwarded(request) => Request::Forwarded(request),
            };
            requests.push((request, ReplyTo { inbox: Arc::clone(&self.inbox), ticket, deadline }));
            lists.push((lane, requesters));
        }
        // Answers may be in the inbox before `ask` returns. Nothing is lost: this thread alone
        // takes them out, and knows their tickets by then.
        let handles = ask(requests);
        debug_assert_eq!(handles.len(), lists.len());
        for (handle, (lane, requesters)) in handles.into_iter().zip(lists) {
            self.waiting.push_back(Some(Waiting { handle, lane, requesters, deadline }));
        }
    }

    /// Takes an answer from the inbox. `None` if its request was cancelled.
    pub fn answered(&mut self, ticket: Ticket, answer: Answer) -> Option<SharedAnswer> {
        let at = usize::try_from(ticket.checked_sub(self.first)?).ok()?;
        let waiting = self.waiting.get_mut(at)?.take()?;
        self.forget_answered();
        Some(waiting.end(answer, &mut self.delay))
    }

    /// Cancels the requests whose time is over at `now`, each by `cancel`.
    pub fn cancel_overdue(
        &mut self,
        now: Now,
        mut cancel: impl FnMut(RequestHandle) -> Option<Answer>,
    ) -> Vec<SharedAnswer> {
        let mut settled = Vec::new();
        for slot in &mut self.waiting {
            let Some(Waiting { handle, deadline, .. }) =
                slot.as_ref().filter(|it| it.may_time_out())
            else {
                continue;
            };
            // Tickets and deadlines grow together.
            if *deadline > now {
                break;
            }
            // `None`: another answer is on its way to the inbox.
            if let Some(answer) = cancel(*handle)
                && let Some(waiting) = slot.take()
            {
                settled.push(waiting.end(answer, &mut self.delay));
            }
        }
        self.forget_answered();
        settled
    }

    /// The earliest time at which a request is overdue, or its delay ends.
    pub fn deadline(&self) -> Option<Now> {
        let oldest = self.waiting.iter().flatten().find(|waiting| waiting.may_time_out());
        let delayed = self.coalesced.iter();
        let delays = delayed.filter_map(|it| it.delay_until(&self.delay));
        delays.chain(oldest.map(|waiting| waiting.deadline)).min()
    }

    /// Keeps the memory of a list that [`SharedAnswer::split`] has returned.
    pub fn reuse(&mut self, mut requesters: Vec<Requester>) {
        if self.spare.len() < SPARE_MAX {
            requesters.clear();
            self.spare.push(requesters);
        }
    }

    fn forget_answered(&mut self) {
        while self.waiting.pop_front_if(|waiting| waiting.is_none()).is_some() {
            self.first += 1;
        }
    }
}
