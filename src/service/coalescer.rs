//! Coalescing: the requests of many clients of one loop become one request to the replica. All
//! short writes become one batch, all eventual writes one stamping, all reads one ReadIndex. A
//! request that would get too long is followed by another one. All are sent in one step, and each
//! answer is split among its clients.
//!
//! Coalescing is sound. The joined requests are all under way at the same time, so linearizability
//! lets them take effect in any order, at one moment too. A batch keeps each client's commands
//! together and in order, and the log applies a batch once or not at all.
//!
//! A write may *follow* the latest write of its client. If that one is not sent yet, the two become
//! one part of their batch. Otherwise the later one begins with an [`After`] that names the earlier
//! one's part, and a [`Boundary`] keeps its fate apart from that of the other clients.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Level, Predecessor, Write};
use nodesync_commands::{After, Boundary, Command};
use nodesync_protocol::{LONG_BATCH_BYTES, Limits};
use nodesync_store::Store;

use super::commit_delay::{CommitDelay, DelayClass, SIBLINGS_MIN};
use super::completion::{Answer, ClientAnswer, Inbox, ReplyTo, Ticket};
use super::forwarded::ForwardedRequest;
use super::shell::{Request, RequestHandle};

/// Lists of requesters that are kept for later requests.
const SPARE_MAX: usize = 8;

/// From this many commands or reading clients on, a request is not worth a delay, …
const SMALL_COUNT: usize = 64;

/// … nor from this many bytes on.
const SMALL_BYTES: usize = 64 << 10;

/// The number of outcomes for a write that must not share its log entry. It fits into no batch
/// beside another request, and it takes all outcomes of its answer.
pub(super) const WHOLE_ENTRY: usize = usize::MAX / 4;

/// While the unanswered writes have this many bytes, no client sends a run ahead. Such runs must
/// not fill the replica's queue, or the memory of the log, at the cost of other clients.
const CONGESTED_BYTES: usize = 4 << 20;

/// The place of a client that has left.
const GONE: usize = usize::MAX;

/// Tells the requests of one client apart.
pub type RequestTag = u32;

/// A client whose request is coalesced with others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requester {
    /// The client's place in the loop.
    pub client: usize,
    /// The number of its commands or eventual writes, and so of its outcomes in the answer.
    pub count: usize,
    /// The client's name for the request.
    pub tag: RequestTag,
    /// True for a write that must take effect after the client's latest write.
    pub follows: bool,
}

impl Requester {
    /// A client with a single request.
    pub fn new(client: usize, count: usize) -> Requester {
        Requester { client, count, tag: 0, follows: false }
    }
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

    /// Its clients.
    pub fn requesters(&self) -> &[Requester] {
        &self.requesters
    }

    /// The answer for all of them together.
    pub fn answer(&self) -> &Answer {
        &self.answer
    }
}

/// The writes of one proposal.
#[derive(Debug, Default)]
struct WriteBatch {
    /// The encoded commands of each requester.
    runs: Vec<Bytes>,
    bytes: usize,
    commands: usize,
    /// True if a [`Boundary`] stands between the commands of two clients.
    has_boundaries: bool,
    /// True if a client needs the name of this proposal for its next request.
    is_urgent: Cell<bool>,
}

impl WriteBatch {
    fn is_long(&self) -> bool {
        self.runs.first().is_some_and(is_long)
    }

    fn encode(mut self, requesters: &[Requester]) -> Bytes {
        if self.runs.len() == 1 {
            return self.runs.pop().unwrap_or_default();
        }
        if !self.has_boundaries {
            return self.runs.concat().into();
        }
        let boundaries = Boundary::ENCODED.len() * (self.runs.len() - 1);
        let mut encoded = Vec::with_capacity(self.bytes + boundaries);
        for (at, run) in self.runs.iter().enumerate() {
            if begins_part(requesters, at) {
                encoded.extend_from_slice(Boundary::ENCODED);
            }
            encoded.extend_from_slice(run);
        }
        encoded.into()
    }
}

/// True if a boundary precedes this requester, in a batch that has boundaries.
fn begins_part(requesters: &[Requester], at: usize) -> bool {
    at > 0 && !requesters[at].follows
}

/// The contents of a coalesced request.
#[derive(Debug)]
enum Contents {
    Batch(WriteBatch),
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
    fn class(&self) -> Option<DelayClass> {
        match self.contents {
            Contents::Batch(_) => Some(DelayClass::Writes),
            Contents::Read => Some(DelayClass::Reads),
            Contents::Stamp { .. } | Contents::ReadAfterTick | Contents::Forwarded(_) => None,
        }
    }

    /// The time until which it waits for more clients, unless its siblings are answered before.
    fn delay_until(&self, delay: &CommitDelay) -> Option<Now> {
        let is_small = match &self.contents {
            Contents::Batch(batch) => {
                batch.commands < SMALL_COUNT
                    && batch.bytes < SMALL_BYTES
                    && !batch.is_long()
                    && !batch.is_urgent.get()
            }
            _ => self.requesters.len() < SMALL_COUNT,
        };
        delay.until(self.class().filter(|_| is_small)?)
    }

    fn is_due(&self, now: Now, delay: &CommitDelay) -> bool {
        self.delay_until(delay).is_none_or(|until| until <= now)
    }
}

/// Joining copies the runs of a batch, so a long one stays alone.
fn is_long(run: &Bytes) -> bool {
    run.len() >= LONG_BATCH_BYTES
}

/// A request that the shell has, and whose answer has not come.
#[derive(Debug)]
struct Waiting {
    handle: RequestHandle,
    class: Option<DelayClass>,
    requesters: Vec<Requester>,
    deadline: Now,
    /// The length of its writes.
    bytes: usize,
}

impl Waiting {
    fn may_time_out(&self) -> bool {
        self.handle != RequestHandle::Forwarded
    }

    fn end(self, answer: Answer, delay: &mut CommitDelay, write_bytes: &mut usize) -> SharedAnswer {
        *write_bytes -= self.bytes;
        if let Some(class) = self.class {
            delay.answered(class, self.requesters.len());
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
    /// True if every batch needs boundaries.
    has_boundaries: bool,
    /// By client: the part that holds its latest write. `None` until that is sent.
    latest_writes: Vec<Option<Predecessor>>,
    /// The length of all writes without an answer.
    write_bytes: usize,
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
            latest_writes: Vec::new(),
            write_bytes: 0,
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
        self.has_boundaries = store.layout_revision() > 0 && level.rules().has_transactions;
    }

    /// Adds a client's request.
    pub fn add(&mut self, requester: Requester, request: Request) {
        match request {
            Request::Write(commands) => self.add_write(requester, commands),
            Request::Stamp(writes) => {
                self.add_stamp(Requester { count: writes.len(), ..requester }, writes);
            }
            Request::Forwarded(request) => {
                self.begin(
                    Contents::Forwarded(request),
                    Requester { count: usize::MAX, ..requester },
                );
            }
            Request::ReadAfterTick => self.begin(Contents::ReadAfterTick, requester),
            Request::Read => {
                let is_read = |request: &&mut Coalesced| matches!(request.contents, Contents::Read);
                match self.coalesced.iter_mut().find(is_read) {
                    // One ReadIndex serves every read that waits when it begins (thesis §6.4).
                    Some(request) => request.requesters.push(requester),
                    None => self.begin(Contents::Read, requester),
                }
            }
        }
    }

    fn add_write(&mut self, mut requester: Requester, mut run: Bytes) {
        let Requester { client, count, follows, .. } = requester;
        if follows && let Some(predecessor) = self.latest_write(client) {
            let after = Command::After(After { predecessor }).to_vec();
            // Within a batch, only a run that continues a part counts as following.
            (run, requester.follows) = ([&after[..], &run[..]].concat().into(), false);
        }
        self.set_latest_write(client, None);
        let (index, at) = if requester.follows {
            self.unsent_write(client).expect("a write is either sent or not")
        } else {
            let index = self.batch_for(&run, count);
            (index, self.coalesced[index].requesters.len())
        };
        let Coalesced { contents: Contents::Batch(batch), requesters } = &mut self.coalesced[index]
        else {
            unreachable!("both searches find batches");
        };
        self.write_bytes += run.len();
        batch.bytes += run.len();
        batch.commands += count;
        batch.has_boundaries |= follows && !requester.follows;
        batch.runs.insert(at, run);
        requesters.insert(at, requester);
    }

    /// The index of a batch into which this run fits, which may be a new one.
    fn batch_for(&mut self, run: &Bytes, count: usize) -> usize {
        // Only the latest batch is tried: one that was full before is most likely full still.
        let is_short =
            |it: &Coalesced| matches!(&it.contents, Contents::Batch(it) if !it.is_long());
        let latest = self.coalesced.iter().rposition(is_short);
        if let Some(index) = latest.filter(|index| self.has_capacity(*index, run, count)) {
            return index;
        }
        let contents = Contents::Batch(WriteBatch::default());
        let requesters = self.spare.pop().unwrap_or_default();
        self.coalesced.push(Coalesced { contents, requesters });
        self.coalesced.len() - 1
    }

    fn has_capacity(&self, index: usize, run: &Bytes, count: usize) -> bool {
        let Contents::Batch(batch) = &self.coalesced[index].contents else { return false };
        !is_long(run)
            && !batch.is_long()
            && batch.bytes + run.len() <= self.bytes_max
            && batch.commands + count <= self.commands_max
    }

    /// The index of the batch with the client's unsent writes, and the position after them.
    fn unsent_write(&self, client: usize) -> Option<(usize, usize)> {
        let all = self.coalesced.iter().enumerate();
        all.filter(|(_, it)| it.class() == Some(DelayClass::Writes)).find_map(|(index, batch)| {
            Some((index, batch.requesters.iter().rposition(|it| it.client == client)? + 1))
        })
    }

    /// The part that holds the client's latest write. `None` until that is sent.
    pub(super) fn latest_write(&self, client: usize) -> Option<Predecessor> {
        self.latest_writes.get(client).copied().flatten()
    }

    fn set_latest_write(&mut self, client: usize, write: Option<Predecessor>) {
        if self.latest_writes.len() <= client {
            self.latest_writes.resize(client + 1, None);
        }
        self.latest_writes[client] = write;
    }

    /// Lets the writes of a new client follow a request that another thread has made for it.
    pub fn adopt(&mut self, client: usize, request: RequestHandle) {
        if let RequestHandle::Write(id) = request {
            self.set_latest_write(client, Some(Predecessor { seq: id.seq, part: 0 }));
        }
    }

    /// True if this run can follow the client's latest write now. If not, that must be sent first.
    pub(super) fn may_follow(&self, client: usize, run: &Bytes, count: usize) -> bool {
        self.latest_write(client).is_some()
            || self
                .unsent_write(client)
                .is_some_and(|(index, _)| self.has_capacity(index, run, count))
    }

    /// Lets the client's unsent writes leave without a delay.
    pub(super) fn hurry(&self, client: usize) {
        if let Some((index, _)) = self.unsent_write(client)
            && let Contents::Batch(batch) = &self.coalesced[index].contents
        {
            batch.is_urgent.set(true);
        }
    }

    /// True while no client may send a run ahead.
    pub(super) fn is_congested(&self) -> bool {
        self.write_bytes >= CONGESTED_BYTES
    }

    /// Notes that a client has left. Its requests go on, but their answers must not reach the next
    /// client at its place.
    pub fn forget(&mut self, client: usize) {
        let unsent = self.coalesced.iter_mut().map(|it| &mut it.requesters);
        let sent = self.waiting.iter_mut().flatten().map(|it| &mut it.requesters);
        for requester in unsent.chain(sent).flatten().filter(|it| it.client == client) {
            requester.client = GONE;
        }
    }

    fn add_stamp(&mut self, requester: Requester, mut more: Vec<Write>) {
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
            let (class, Coalesced { contents, requesters }) = (coalesced.class(), coalesced);
            if let Some(class) = class {
                self.delay.sent(class, now, requesters.len());
            }
            let (mut bytes, mut has_boundaries) = (0, self.has_boundaries);
            let request = match contents {
                Contents::Batch(mut batch) => {
                    batch.has_boundaries |= has_boundaries;
                    (bytes, has_boundaries) = (batch.bytes, batch.has_boundaries);
                    Request::Write(batch.encode(&requesters))
                }
                Contents::Stamp { writes, .. } => Request::Stamp(writes),
                Contents::Read => Request::Read,
                Contents::ReadAfterTick => Request::ReadAfterTick,
                Contents::Forwarded(request) => Request::Forwarded(request),
            };
            requests.push((request, ReplyTo { inbox: Arc::clone(&self.inbox), ticket, deadline }));
            lists.push((class, requesters, bytes, has_boundaries));
        }
        // Answers may be in the inbox before `ask` returns. Nothing is lost: this thread alone
        // takes them out, and knows their tickets by then.
        let handles = ask(requests);
        debug_assert_eq!(handles.len(), lists.len());
        for (handle, (class, requesters, bytes, has_boundaries)) in handles.into_iter().zip(lists) {
            if let RequestHandle::Write(id) = handle {
                self.note_parts(id.seq, &requesters, has_boundaries);
            }
            self.waiting.push_back(Some(Waiting { handle, class, requesters, deadline, bytes }));
        }
    }

    /// Notes for each client of a proposal which part holds its writes.
    fn note_parts(&mut self, seq: u64, requesters: &[Requester], has_boundaries: bool) {
        let mut part = 0;
        for (at, requester) in requesters.iter().enumerate() {
            part += u32::from(has_boundaries && begins_part(requesters, at));
            if let Some(latest) = self.latest_writes.get_mut(requester.client) {
                *latest = Some(Predecessor { seq, part });
            }
        }
    }

    /// Takes an answer from the inbox. `None` if its request was cancelled.
    pub fn answered(&mut self, ticket: Ticket, answer: Answer) -> Option<SharedAnswer> {
        let at = usize::try_from(ticket.checked_sub(self.first)?).ok()?;
        let waiting = self.waiting.get_mut(at)?.take()?;
        self.forget_answered();
        Some(waiting.end(answer, &mut self.delay, &mut self.write_bytes))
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
                settled.push(waiting.end(answer, &mut self.delay, &mut self.write_bytes));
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

#[cfg(test)]
mod tests;
