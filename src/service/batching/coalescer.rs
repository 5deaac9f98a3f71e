//! A log entry or a read round costs about as much for one command as for many. So the coalescer
//! joins the requests of many clients into one request to the replica: all short writes become one
//! batch, and all reads one ReadIndex. The *eventual* writes of an event loop, which are
//! acknowledged before they are in the log, become one *stamping*, which gives them their versions.
//! A request that would get too long is followed by another. All are submitted in one step, and
//! each answer is split among its clients. The coalescer also times the requests out, and finds
//! their answers by their *tickets* (serial numbers).
//!
//! The event loops of a node share one coalescer, so more loops do not make the batches smaller.
//! Any loop submits the requests that are due, including those of other loops. The clients that
//! have threads of their own count as those of one further loop.
//!
//! Coalescing is sound. The joined requests are concurrent, so linearizability lets them take
//! effect in any order, or all at once. A batch keeps each client's commands together and in order,
//! and the log applies a batch once or not at all.
//!
//! A *run* is consecutive commands of one client. A pipelining client may send a run that *follows*
//! its previous write, which is still unanswered. If the previous write is not submitted yet, the
//! two become one *part* of their batch. Otherwise the later run begins with an [`After`] that
//! names the earlier part. A [`Boundary`] between parts keeps a refusal of that run from affecting
//! other clients.

mod split;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Level, Predecessor, Write};
use nodesync_commands::{After, Boundary, Command};
use nodesync_protocol::Limits;
use nodesync_store::Store;

use self::split::SplittingInbox;
pub use self::split::{LoopClient, RequestTag, Requester, SharedAnswer, SharedInbox};
use crate::batching::LONG_BATCH_BYTES;
use crate::batching::commit_delay::{CommitDelay, DelayClass, SIBLINGS_MIN};
use crate::completion::{Answer, Answers, CancelToken, Inbox, ReplyTo, Ticket};
use crate::forwarding::forwarded::ForwardedRequest;
use crate::shell::cancellation::CancellableInbox;
use crate::shell::{Request, RequestHandle};

/// The most emptied lists of requesters that are kept for reuse.
const SPARE_MAX: usize = 32;

/// From this many commands or reading clients on, a request is not worth a delay.
const SMALL_COUNT: usize = 64;

/// From this many bytes on, a batch is not worth a delay.
const SMALL_BYTES: usize = 64 << 10;

/// The command count to give for a write that must not share its log entry. With this count it fits
/// into no batch beside another request, and it takes all outcomes of its answer.
pub const WHOLE_ENTRY: usize = usize::MAX / 4;

/// While the unanswered writes have this many bytes, no client sends a run before its previous one
/// is answered. Such runs must not fill the replica's queue, or the memory of the log, at the cost
/// of other clients.
const CONGESTED_BYTES: usize = 4 << 20;

/// Replaces the key of a client that has left. No client has this key.
const DEPARTED_KEY: usize = usize::MAX;

/// The writes of one proposal.
#[derive(Debug, Default)]
struct WriteBatch {
    /// The encoded commands of each requester.
    runs: Vec<Bytes>,
    bytes: usize,
    commands: usize,
    /// True if a [`Boundary`] stands between the commands of two clients.
    has_boundaries: bool,
    /// True if a client needs the id of this proposal for its next request, so it must not be
    /// delayed.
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
enum RequestBody {
    Batch(WriteBatch),
    /// Eventual writes.
    Stamp {
        writes: Vec<Write>,
        bytes: usize,
    },
    Read,
    /// The read of one client that needs a new entry with the time, because it has met an expired
    /// key. The replica itself lets these reads share that entry.
    ReadAfterTick,
    /// The request of one client for other Raft groups. The router joins forwarded requests after
    /// it has split them by group.
    Forwarded(ForwardedRequest),
}

/// A request that other clients may still join.
#[derive(Debug)]
struct UnsentRequest {
    contents: RequestBody,
    /// Ordered by their loops, so that the outcomes of each loop are adjacent.
    requesters: Vec<Requester>,
    /// Set if the request has only one client, which can cancel it.
    token: Option<Arc<dyn CancelToken>>,
}

impl UnsentRequest {
    fn class(&self) -> Option<DelayClass> {
        match self.contents {
            RequestBody::Batch(_) => Some(DelayClass::Writes),
            RequestBody::Read => Some(DelayClass::Reads),
            RequestBody::Stamp { .. } | RequestBody::ReadAfterTick | RequestBody::Forwarded(_) => {
                None
            }
        }
    }

    /// The time until which the request waits for more clients, unless the requests in flight are
    /// answered earlier.
    fn delay_until(&self, delay: &CommitDelay) -> Option<Now> {
        let is_small = match &self.contents {
            RequestBody::Batch(batch) => {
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

/// True if a run gets a batch of its own, because joining would copy it.
fn is_long(run: &Bytes) -> bool {
    run.len() >= LONG_BATCH_BYTES
}

/// The positions of a loop's clients among the requesters of one request.
fn of_loop(requesters: &[Requester], io_loop: usize) -> Range<usize> {
    let start = requesters.partition_point(|requester| requester.client.io_loop < io_loop);
    start..after_loop(requesters, io_loop)
}

/// The position at which a further client of a loop joins the requesters.
#[inline]
fn after_loop(requesters: &[Requester], io_loop: usize) -> usize {
    let is_before = |requester: &Requester| requester.client.io_loop <= io_loop;
    // A loop adds the clients of a turn one after the other, so most of them go to the end.
    if requesters.last().is_none_or(is_before) {
        return requesters.len();
    }
    requesters.partition_point(is_before)
}

/// A submitted request whose answer some event loops have yet to take.
#[derive(Debug)]
struct SentRequest {
    handle: RequestHandle,
    class: Option<DelayClass>,
    /// The clients of the loops that have not taken their shares.
    requesters: Vec<Requester>,
    reply_to: ReplyTo,
    /// The length of the request's writes.
    bytes: usize,
}

/// Requests that have timed out. They are cancelled outside the coalescer, so that no event loop
/// waits for the coalescer meanwhile.
#[must_use = "their clients wait"]
pub struct OverdueRequests(Vec<(RequestHandle, ReplyTo)>);

impl OverdueRequests {
    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Cancels each request, and returns the resulting answers. If `cancel` returns `None`, another
    /// answer is on its way to the inboxes.
    pub fn cancel(self, mut cancel: impl FnMut(RequestHandle) -> Option<Answer>) -> Answers {
        let mut answers = Answers::default();
        for (handle, reply_to) in self.0 {
            if let Some(answer) = cancel(handle) {
                answers.push(reply_to, answer);
            }
        }
        answers
    }
}

/// An event loop whose clients use the coalescer.
struct LoopState {
    inbox: Arc<dyn Inbox>,
    /// For each client: the part that holds its latest write. `None` until that write is submitted.
    latest_writes: Vec<Option<Predecessor>>,
}

/// Coalesces the requests of the clients of a node's event loops.
pub struct Coalescer {
    loops: Vec<LoopState>,
    /// True if every batch needs boundaries.
    has_boundaries: bool,
    /// The length of all writes without an answer.
    write_bytes: usize,
    /// The requests that are not submitted yet.
    coalesced: Vec<UnsentRequest>,
    waiting: BTreeMap<Ticket, SentRequest>,
    /// The tickets in `waiting` that may still time out, ascending. So are their deadlines.
    timed: VecDeque<Ticket>,
    next_ticket: Ticket,
    timeout: Duration,
    bytes_max: usize,
    commands_max: usize,
    spare: Vec<Vec<Requester>>,
    delay: CommitDelay,
}

impl Coalescer {
    /// A coalescer without loops.
    pub fn new(timeout: Duration, limits: &Limits) -> Coalescer {
        Coalescer {
            loops: Vec::new(),
            has_boundaries: false,
            write_bytes: 0,
            coalesced: Vec::new(),
            waiting: BTreeMap::new(),
            timed: VecDeque::new(),
            next_ticket: 0,
            timeout,
            bytes_max: limits.batch_bytes_max,
            commands_max: limits.batch_commands_max,
            spare: Vec::new(),
            delay: CommitDelay::new(SIBLINGS_MIN),
        }
    }

    /// Adds a loop whose answers go to `inbox`, and returns its number.
    pub fn add_loop(&mut self, inbox: Arc<dyn Inbox>) -> usize {
        let inbox = Arc::new(SharedInbox(inbox));
        self.loops.push(LoopState { inbox, latest_writes: Vec::new() });
        self.loops.len() - 1
    }

    /// Delays requests even if only one client is in flight, so that the few clients of a simulated
    /// node meet delays.
    pub fn delay_eagerly(&mut self) {
        self.delay = CommitDelay::new(1);
    }

    /// True if an answer belongs to a request that waits here.
    pub fn is_addressed(&self, reply_to: &ReplyTo) -> bool {
        let waiting = self.waiting.get(&reply_to.ticket);
        waiting.is_some_and(|waiting| Arc::ptr_eq(&waiting.reply_to.inbox, &reply_to.inbox))
    }

    /// The number of clients that still wait for the answer to a request.
    pub fn clients_awaiting(&self, ticket: Ticket) -> usize {
        self.waiting.get(&ticket).map_or(0, |waiting| waiting.requesters.len())
    }

    /// Notes whether every batch needs boundaries. With several groups or with quotas, the log
    /// sends back the commands of single clients, and the other clients must not wait with them.
    pub fn set_cluster(&mut self, store: &Store, level: Level) {
        self.has_boundaries =
            store.has_groups() && level.rules().has_transactions || store.has_quotas();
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
                    RequestBody::Forwarded(request),
                    Requester { count: usize::MAX, ..requester },
                );
            }
            Request::ReadAfterTick => self.begin(RequestBody::ReadAfterTick, requester),
            Request::Read => {
                let is_read =
                    |request: &&mut UnsentRequest| matches!(request.contents, RequestBody::Read);
                match self.coalesced.iter_mut().find(is_read) {
                    // One ReadIndex serves every read that waits when it begins (thesis §6.4).
                    Some(UnsentRequest { requesters, .. }) => {
                        let at = after_loop(requesters, requester.client.io_loop);
                        requesters.insert(at, requester);
                    }
                    None => self.begin(RequestBody::Read, requester),
                }
            }
        }
    }

    /// Adds a request that its client can cancel, if there is a token. A write must then have the
    /// count `WHOLE_ENTRY`.
    #[inline]
    pub fn add_cancellable(
        &mut self,
        requester: Requester,
        request: Request,
        token: Option<Arc<dyn CancelToken>>,
    ) {
        // Reads and stampings are shared with other clients, so they cannot be cancelled.
        let is_alone =
            token.is_some() && matches!(request, Request::Write(_) | Request::Forwarded(_));
        self.add(requester, request);
        if let Some(own) = self.coalesced.last_mut().filter(|_| is_alone) {
            debug_assert_eq!(own.requesters.len(), 1, "it would cancel other clients' commands");
            own.token = token;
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
            // Other loops may have filled the batch since `may_follow`. The batch then exceeds its
            // bounds by one short run of each loop, for which a network frame has space.
            self.unsent_write(client).expect("a write is either sent or not")
        } else {
            let index = self.batch_for(&run, count);
            (index, after_loop(&self.coalesced[index].requesters, client.io_loop))
        };
        let UnsentRequest { contents: RequestBody::Batch(batch), requesters, .. } =
            &mut self.coalesced[index]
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

    /// The index of a batch into which this run fits. Begins a new batch if necessary.
    fn batch_for(&mut self, run: &Bytes, count: usize) -> usize {
        // Try only the latest batch: an earlier one was full, and most likely is still.
        let is_short = |request: &UnsentRequest| match &request.contents {
            RequestBody::Batch(batch) => !batch.is_long(),
            _ => false,
        };
        let latest = self.coalesced.iter().rposition(is_short);
        if let Some(index) = latest.filter(|index| self.has_capacity(*index, run, count)) {
            return index;
        }
        let requesters = self.spare.pop().unwrap_or_default();
        // The reused list has the size of earlier batches, which predicts the size of this one.
        let runs = Vec::with_capacity(requesters.capacity().min(SMALL_COUNT));
        let contents = RequestBody::Batch(WriteBatch { runs, ..WriteBatch::default() });
        self.coalesced.push(UnsentRequest { contents, requesters, token: None });
        self.coalesced.len() - 1
    }

    fn has_capacity(&self, index: usize, run: &Bytes, count: usize) -> bool {
        let RequestBody::Batch(batch) = &self.coalesced[index].contents else { return false };
        !is_long(run)
            && !batch.is_long()
            && batch.bytes + run.len() <= self.bytes_max
            && batch.commands + count <= self.commands_max
    }

    /// The index of the batch with the client's unsent writes, and the position after them.
    fn unsent_write(&self, client: LoopClient) -> Option<(usize, usize)> {
        let all = self.coalesced.iter().enumerate();
        all.filter(|(_, request)| request.class() == Some(DelayClass::Writes)).find_map(
            |(index, batch)| {
                Some((
                    index,
                    batch.requesters.iter().rposition(|requester| requester.client == client)? + 1,
                ))
            },
        )
    }

    /// The part that holds the client's latest write. `None` until that write is submitted.
    pub fn latest_write(&self, client: LoopClient) -> Option<Predecessor> {
        self.loops[client.io_loop].latest_writes.get(client.key).copied().flatten()
    }

    fn set_latest_write(&mut self, client: LoopClient, write: Option<Predecessor>) {
        let latest_writes = &mut self.loops[client.io_loop].latest_writes;
        if latest_writes.len() <= client.key {
            latest_writes.resize(client.key + 1, None);
        }
        latest_writes[client.key] = write;
    }

    /// Lets the writes of a client that is new to its loop follow a write that another thread has
    /// submitted for it.
    pub fn adopt(&mut self, client: LoopClient, write: Predecessor) {
        self.set_latest_write(client, Some(write));
    }

    /// True if this run can follow the client's latest write now. If not, that write must be
    /// submitted first.
    pub fn may_follow(&self, client: LoopClient, run: &Bytes, count: usize) -> bool {
        self.latest_write(client).is_some()
            || self
                .unsent_write(client)
                .is_some_and(|(index, _)| self.has_capacity(index, run, count))
    }

    /// Lets the client's unsent writes leave without a delay.
    pub fn hurry(&self, client: LoopClient) {
        if let Some((index, _)) = self.unsent_write(client)
            && let RequestBody::Batch(batch) = &self.coalesced[index].contents
        {
            batch.is_urgent.set(true);
        }
    }

    /// True while no client may send a run before its previous one is answered.
    pub fn is_congested(&self) -> bool {
        self.write_bytes >= CONGESTED_BYTES
    }

    /// Notes that a client has left. Its requests continue, but their answers must not reach the
    /// next client that gets the same key.
    pub fn forget(&mut self, client: LoopClient) {
        let unsent = self.coalesced.iter_mut().map(|it| &mut it.requesters);
        let sent = self.waiting.values_mut().map(|it| &mut it.requesters);
        for requester in unsent.chain(sent).flatten().filter(|requester| requester.client == client)
        {
            requester.client.key = DEPARTED_KEY;
        }
    }

    fn add_stamp(&mut self, requester: Requester, mut more: Vec<Write>) {
        let len = more.iter().map(Write::encoded_len).sum::<usize>();
        for request in self.coalesced.iter_mut().rev() {
            let RequestBody::Stamp { writes, bytes } = &mut request.contents else { continue };
            // A stamping costs no message and no sync, so loops would gain nothing by sharing one.
            if request.requesters[0].client.io_loop != requester.client.io_loop {
                continue;
            }
            if *bytes + len > self.bytes_max || writes.len() + more.len() > self.commands_max {
                break;
            }
            *bytes += len;
            writes.append(&mut more);
            request.requesters.push(requester);
            return;
        }
        self.begin(RequestBody::Stamp { writes: more, bytes: len }, requester);
    }

    fn begin(&mut self, contents: RequestBody, requester: Requester) {
        let mut requesters = self.spare.pop().unwrap_or_default();
        requesters.push(requester);
        self.coalesced.push(UnsentRequest { contents, requesters, token: None });
    }

    /// The number of clients whose requests are not sent yet.
    pub fn gathered(&self) -> usize {
        self.coalesced.iter().map(|request| request.requesters.len()).sum()
    }

    /// True if there are requests to send at `now`.
    pub fn is_due(&self, now: Now) -> bool {
        self.coalesced.iter().any(|request| request.is_due(now, &self.delay))
    }

    /// Submits the coalesced requests that are due. `ask` passes the requests to the shell in one
    /// turn, and returns their handles in the same order.
    pub fn ask<Handles: AsRef<[RequestHandle]>>(
        &mut self,
        now: Now,
        ask: impl FnOnce(Vec<(Request, ReplyTo)>) -> Handles,
    ) {
        if !self.is_due(now) {
            return;
        }
        let deadline = now + self.timeout;
        let mut requests = Vec::with_capacity(self.coalesced.len());
        let mut sent = Vec::with_capacity(self.coalesced.len());
        let before = self.delay;
        let due = self.coalesced.extract_if(.., |request| request.is_due(now, &before));
        for (ticket, coalesced) in (self.next_ticket..).zip(due) {
            let (class, UnsentRequest { contents, requesters, token }) =
                (coalesced.class(), coalesced);
            if let Some(class) = class {
                self.delay.sent(class, now, requesters.len());
            }
            let (mut bytes, mut has_boundaries) = (0, self.has_boundaries);
            let request = match contents {
                RequestBody::Batch(mut batch) => {
                    batch.has_boundaries |= has_boundaries;
                    (bytes, has_boundaries) = (batch.bytes, batch.has_boundaries);
                    Request::Write(batch.encode(&requesters))
                }
                RequestBody::Stamp { writes, .. } => Request::Stamp(writes),
                RequestBody::Read => Request::Read,
                RequestBody::ReadAfterTick => Request::ReadAfterTick,
                RequestBody::Forwarded(request) => Request::Forwarded(request),
            };
            let mut inbox = inbox_for(&self.loops, &requesters);
            if let Some(token) = token {
                inbox = Arc::new(CancellableInbox { inbox, token });
            }
            let reply_to = ReplyTo { inbox, ticket, deadline };
            requests.push((request, reply_to.clone()));
            let waiting = move |handle| SentRequest { handle, class, requesters, reply_to, bytes };
            sent.push((waiting, has_boundaries));
        }
        // Answers may be in the inboxes before `ask` returns. None is lost: a loop needs the
        // coalescer to take an answer, and by then the coalescer knows the tickets.
        let handles = ask(requests);
        debug_assert_eq!(handles.as_ref().len(), sent.len());
        for (&handle, (waiting, has_boundaries)) in handles.as_ref().iter().zip(sent) {
            let waiting = waiting(handle);
            if let RequestHandle::Write(id) = handle {
                self.note_parts(id.seq, &waiting.requesters, has_boundaries);
            }
            // A forwarded request has a time-out of its own.
            if handle != RequestHandle::Forwarded {
                self.timed.push_back(self.next_ticket);
            }
            self.waiting.insert(self.next_ticket, waiting);
            self.next_ticket += 1;
        }
    }

    /// Notes for each client of a proposal which part holds its writes.
    fn note_parts(&mut self, seq: u64, requesters: &[Requester], has_boundaries: bool) {
        let mut part = 0;
        for (at, Requester { client, .. }) in requesters.iter().enumerate() {
            part += u32::from(has_boundaries && begins_part(requesters, at));
            if let Some(latest) = self.loops[client.io_loop].latest_writes.get_mut(client.key) {
                *latest = Some(Predecessor { seq, part });
            }
        }
    }

    /// Takes an answer from the inbox of a loop. `None` if the loop has had another answer to that
    /// request, which happens for a cancelled read.
    pub fn answered(
        &mut self,
        io_loop: usize,
        ticket: Ticket,
        answer: Answer,
    ) -> Option<SharedAnswer> {
        let waiting = self.waiting.get_mut(&ticket)?;
        let (class, own) = (waiting.class, of_loop(&waiting.requesters, io_loop));
        let requesters = if own.is_empty() {
            return None;
        } else if own.len() < waiting.requesters.len() {
            let mut requesters = self.spare.pop().unwrap_or_default();
            requesters.extend(waiting.requesters.drain(own));
            requesters
        } else {
            let SentRequest { requesters, bytes, .. } = self.waiting.remove(&ticket)?;
            self.write_bytes -= bytes;
            if let Ok(at) = self.timed.binary_search(&ticket) {
                self.timed.remove(at);
            }
            requesters
        };
        if let Some(class) = class {
            self.delay.answered(class, requesters.len());
        }
        Some(SharedAnswer { requesters, answer })
    }

    /// Takes the requests that have timed out at `now`.
    pub fn take_overdue(&mut self, now: Now) -> OverdueRequests {
        let mut overdue = Vec::new();
        while let Some(waiting) =
            self.oldest_timed().filter(|oldest| oldest.reply_to.deadline <= now)
        {
            overdue.push((waiting.handle, waiting.reply_to.clone()));
            self.timed.pop_front();
        }
        OverdueRequests(overdue)
    }

    fn oldest_timed(&self) -> Option<&SentRequest> {
        self.waiting.get(self.timed.front()?)
    }

    /// Tells a loop whether to submit or to sleep. One call answers both: if another loop ended the
    /// commit delay between two calls, this loop would not learn of the request's time-out.
    pub fn next_for(&self, io_loop: usize, now: Now) -> LoopTask {
        if self.is_due(now) { LoopTask::Submit } else { LoopTask::Sleep(self.deadline(io_loop)) }
    }

    /// The time at which a request is overdue, or the delay of one of the loop's requests ends.
    pub fn deadline(&self, io_loop: usize) -> Option<Now> {
        let has_share = |requesters: &[Requester]| !of_loop(requesters, io_loop).is_empty();
        let delayed = self.coalesced.iter().filter(|request| has_share(&request.requesters));
        let delays = delayed.filter_map(|request| request.delay_until(&self.delay));
        delays.chain(self.oldest_timed().map(|waiting| waiting.reply_to.deadline)).min()
    }

    /// Keeps the memory of a list that [`SharedAnswer::split`] has returned.
    pub fn reuse(&mut self, mut requesters: Vec<Requester>) {
        if self.spare.len() < SPARE_MAX {
            requesters.clear();
            self.spare.push(requesters);
        }
    }
}

/// What the coalescer needs next from an event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoopTask {
    /// Requests are due for [`Coalescer::ask`].
    Submit,
    /// The loop may sleep, until this time if there is one.
    Sleep(Option<Now>),
}

/// The inbox for the answer to these requesters.
fn inbox_for(loops: &[LoopState], requesters: &[Requester]) -> Arc<dyn Inbox> {
    let inbox_of = |requester: &Requester| Arc::clone(&loops[requester.client.io_loop].inbox);
    let first = &requesters[0];
    if of_loop(requesters, first.client.io_loop).len() == requesters.len() {
        return inbox_of(first);
    }
    let by_loop = requesters.chunk_by(|one, next| one.client.io_loop == next.client.io_loop);
    let shares = by_loop.map(|own| (inbox_of(&own[0]), own.iter().map(|it| it.count).sum()));
    Arc::new(SplittingInbox { shares: shares.collect() })
}

#[cfg(test)]
mod tests;
