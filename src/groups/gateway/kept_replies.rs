//! A reply to a client of another Raft group's node can be too long for one response, and that
//! client may read slowly. So this node keeps the result (*outcome*) of the command, and responds
//! with a handle. The client's node, the *caller* (`routing/remote_replies.rs`), pulls the reply as
//! RESP, one piece (*window*) at a time, and renews a lease while its client is slow.
//!
//! A kept outcome mostly shares its values with the store. If the store replaces them, they count
//! against the working memory (the node's budget for requests), and replies beyond it are dropped.
//! A *cold* value is on disk, so a background *reader* thread renders its windows. A *deferred*
//! read has not loaded its values yet, and first waits for their memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{
    Consumer, Outcome, QueuePlace, RemoteReply, ReplyId, RequestId, Reserved, Unknown, Value,
};
use nodesync_base::values::cold;
use nodesync_protocol::{PortableShape, Protocol, WindowWriter};
use nodesync_service::{LoadAdmission, LoadWait, Rendering};
use nodesync_store::{Pending, ReaderJob, Store};

use crate::calls::Context;
use crate::calls::streams::{NoWindow, PullStreams, Window};
use crate::wire::message::Body;

/// The interval between two checks for expired leases, and for values that the store has replaced.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// A caller counts as stalled after this time without a window. A lease is this much longer than
/// the request time-out.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// The length of a window that needs no working memory. So the replies that hold that memory can
/// always finish.
const WINDOW_BYTES_MIN: usize = 32 << 10;

/// Once a response has this many bytes of outcomes, each further outcome above [`WINDOW_BYTES_MIN`]
/// is kept too.
const RESPONSE_BYTES: usize = 8 << 20;

/// The replies that this node keeps for other nodes.
#[derive(Debug, Default)]
pub(crate) struct KeptReplies {
    replies: PullStreams<ReplyId, KeptReply>,
    last_seq: u64,
    /// The memory of the values that the store has replaced, and that only these replies keep
    /// alive.
    retained: Reserved,
    sweep_at: Now,
    /// The replies that wait for the memory of their values, in order of arrival.
    unadmitted: VecDeque<ReplyId>,
    /// All replies share this one wait. Otherwise each reply of a transaction would wait for the
    /// same memory again.
    load_wait: LoadWait,
    memory_place: QueuePlace,
}

/// A window, and the writer of the next one. `None` if a page is damaged.
type LoadedWindow = Option<(Vec<u8>, WindowWriter)>;

/// One reply that its caller has not read to the end.
#[derive(Debug)]
struct KeptReply {
    state: ReplyState,
    /// True if the reply needs the disk. A reader thread then writes each window.
    is_cold: bool,
    /// True if the next window may scan a large value.
    is_long: bool,
    /// The memory for the part of the reply that is not shared with the store.
    reserved: Reserved,
    /// The long values that the reply shares with the store, until the store replaces them.
    stored: Vec<Value>,
    /// The time of the latest window, or of a call that began or polled a short load.
    read_at: Now,
}

/// What must happen before a reply has its next window.
///
/// ```text
///  (Unreserved ─▶ Queued) ─▶ Ready ◀──▶ Loading
///                              └───────────┴─▶ Failed
/// ```
#[derive(Debug)]
enum ReplyState {
    /// A deferred read, whose first call must reserve this many bytes for its values.
    Unreserved { writer: WindowWriter, bytes: usize },
    /// That memory was not free, so the reply waits in [`KeptReplies::unadmitted`].
    Queued { writer: WindowWriter, bytes: usize },
    /// The next call can begin a window.
    Ready(WindowWriter),
    /// A reader thread has the writer, and writes a window into the reserved memory.
    Loading(Pending<LoadedWindow>, Reserved),
    /// A window has met a damaged page. No further window follows.
    Failed,
}

impl KeptReply {
    /// Takes the memory for the values of a deferred read.
    fn admit(&mut self, reserved: Reserved) {
        self.reserved.merge(reserved);
        self.state = match mem::replace(&mut self.state, ReplyState::Failed) {
            ReplyState::Unreserved { writer, .. } | ReplyState::Queued { writer, .. } => {
                ReplyState::Ready(writer)
            }
            _ => unreachable!("a reply is admitted once"),
        };
    }

    /// Marks a deferred read as waiting for the memory of its values.
    fn enqueue(&mut self) {
        self.state = match mem::replace(&mut self.state, ReplyState::Failed) {
            ReplyState::Unreserved { writer, bytes } => ReplyState::Queued { writer, bytes },
            _ => unreachable!("only the first call queues a reply"),
        };
    }

    /// Writes the next window, starts a reader thread's job for it, or takes that job's result.
    fn next_window(
        &mut self,
        cx: &mut Context<'_>,
        offset: u64,
        protocol: Protocol,
    ) -> Result<Window, NoWindow> {
        let now = cx.node.now();
        match mem::replace(&mut self.state, ReplyState::Failed) {
            ReplyState::Ready(writer) => {
                self.read_at = now;
                self.begin_window(cx, writer, offset, protocol)
            }
            ReplyState::Loading(pending, reserved) if pending.is_ready() => {
                self.read_at = now;
                self.is_long = false;
                self.take_window(pending.take().flatten(), reserved)
            }
            // A short load gets no keep-alive: if it takes long, the disk may hang.
            loading @ ReplyState::Loading(..) if !self.is_long => {
                self.read_at = now;
                self.state = loading;
                Err(NoWindow::Pending)
            }
            // The client waits for memory or for a slow read as long as it would at this node.
            waiting @ (ReplyState::Unreserved { .. }
            | ReplyState::Queued { .. }
            | ReplyState::Loading(..)) => {
                self.state = waiting;
                Err(self.keep_alive(now))
            }
            ReplyState::Failed => {
                self.read_at = now;
                Err(NoWindow::Gone)
            }
        }
    }

    /// Writes the window at `offset`, or for a cold reply lets a reader thread write it.
    fn begin_window(
        &mut self,
        cx: &mut Context<'_>,
        mut writer: WindowWriter,
        offset: u64,
        protocol: Protocol,
    ) -> Result<Window, NoWindow> {
        let streaming = cx.settings.streaming;
        // Windows double in length, so a client that does not read gets only short ones.
        let len = (offset as usize).max(streaming.bytes_min / 8);
        let len = len.min(streaming.window_bytes_max);
        // The pool would grant any single window, because it is small. But a node may have
        // thousands, so check the free memory.
        let memory = cx.node.store().working_memory();
        let reserved = (len <= memory.free()).then(|| memory.force(Consumer::Call, len));
        let len = if reserved.is_some() { len } else { len.min(WINDOW_BYTES_MIN) };
        let write = move |_: &Store| -> LoadedWindow {
            let window = cold::catch(|| writer.next_window(len, protocol)).ok()?;
            Some((window, writer))
        };
        if !self.is_cold {
            return self.take_window(write(cx.node.store()), reserved.unwrap_or_default());
        }
        let (mut job, pending) = ReaderJob::new(write);
        job.is_long = self.is_long;
        self.state = ReplyState::Loading(pending, reserved.unwrap_or_default());
        cx.node.load(job);
        Err(NoWindow::Pending)
    }

    /// Responds with an empty window while the reply waits for memory or for a slow read. The
    /// caller asks again, and so can wait longer than its own `--request-timeout`.
    fn keep_alive(&mut self, now: Now) -> NoWindow {
        if now.since(self.read_at) < SWEEP_INTERVAL / 2 {
            return NoWindow::Pending;
        }
        self.read_at = now;
        NoWindow::Answered(Body::Window { bytes: Bytes::new(), is_last: false })
    }

    /// Returns a written window, and keeps its writer. Without a window the state stays `Failed`.
    fn take_window(
        &mut self,
        window: LoadedWindow,
        reserved: Reserved,
    ) -> Result<Window, NoWindow> {
        let (bytes, writer) = window.ok_or(NoWindow::Gone)?;
        let is_last = writer.is_complete();
        self.reserved.set_unallocated(0);
        // The next reply of the same client may wait for this memory.
        if self.is_cold && is_last {
            self.reserved = Reserved::default();
        }
        self.state = ReplyState::Ready(writer);
        let len = bytes.len();
        Ok(Window::new(Body::Window { bytes: bytes.into(), is_last }, len, reserved))
    }
}

impl KeptReplies {
    /// Keeps the long outcomes that have a rendering (the shape of their RESP reply), and returns
    /// the response with their handles. If the commands `may_wait` for memory, the response ends
    /// before the first outcome that finds none.
    pub fn keep_long(
        &mut self,
        cx: &Context<'_>,
        mut outcomes: Vec<Outcome>,
        renderings: &[Rendering],
        may_wait: bool,
    ) -> Body {
        let streaming = cx.settings.streaming;
        let mut sent = 0;
        let mut is_served = |outcome: &mut Outcome, shape: PortableShape| {
            let weight = outcome.quick_weight();
            let is_long =
                weight > streaming.bytes_min || sent > RESPONSE_BYTES && weight > WINDOW_BYTES_MIN;
            // The caller must see these two kinds itself: it routes by them, or counts them as
            // errors.
            if is_long && !matches!(outcome, Outcome::States(_) | Outcome::Error(_)) {
                return self.keep(cx, outcome, shape, may_wait);
            }
            sent += weight;
            true
        };
        let waiting = outcomes.iter_mut().zip(renderings).position(|pair| match pair {
            (outcome, Rendering::Whole(shape)) => !is_served(outcome, *shape),
            (Outcome::All(queued), Rendering::Queued(shapes)) => {
                let mut queued = queued.iter_mut().zip(shapes);
                !queued.all(|(outcome, shape)| shape.is_none_or(|shape| is_served(outcome, shape)))
            }
            _ => false,
        });
        if waiting == Some(0) {
            // The caller asks again, after a pause.
            return Body::Unserved(Unknown::Dropped.into());
        }
        outcomes.truncate(waiting.unwrap_or(usize::MAX));
        Body::Outcomes(outcomes)
    }

    /// Keeps an outcome, and leaves a handle in its place. False if the outcome must wait for
    /// memory.
    fn keep(
        &mut self,
        cx: &Context<'_>,
        outcome: &mut Outcome,
        shape: PortableShape,
        may_wait: bool,
    ) -> bool {
        let store = cx.node.store();
        // A value that a read has loaded from disk is a copy, and waits for memory like any copy.
        // If it counted as a replaced value, it would end replies that are under way.
        let is_loaded = |value: &Value| {
            may_wait
                && store.has_cold()
                && value.has_key()
                && value.record().paged_collection().is_none()
                && !store.has_record_at(value.record().key(), value.record_address())
        };
        let mut loaded = BTreeMap::<usize, usize>::new();
        outcome.for_each_value(&mut |value| {
            if is_loaded(value) {
                loaded.insert(value.record_address(), value.record_bytes());
            }
        });
        let copied = outcome.copied_bytes().max(loaded.values().sum());
        let memory = store.working_memory();
        let admitted = memory.admit_or_force(Consumer::Reply, copied, may_wait);
        let Ok(reserved) = admitted else { return false };
        self.last_seq += 1;
        let request =
            RequestId { node: cx.settings.id, boot: cx.settings.boot, seq: self.last_seq };
        let id = ReplyId { log: cx.own_log(), request };
        let now = cx.node.now();
        let outcome = mem::replace(outcome, Outcome::Remote(RemoteReply::new(id)));
        let read = if let Outcome::Deferred(read) = &outcome { Some(read) } else { None };
        let is_long = read.is_some_and(|read| read.is_long());
        let unreserved = read.map(|read| read.load_bytes());
        let reply = cx.node.server_info().limits.reply(shape.shape(), outcome);
        let mut stored = Vec::new();
        let mut is_cold = unreserved.is_some();
        reply.for_each_share(&mut |value: &Value| {
            is_cold |= value.record().is_partly_cold();
            let is_stored = value.has_key() && !loaded.contains_key(&value.record_address());
            if is_stored && value.record_bytes() > WINDOW_BYTES_MIN {
                stored.push(value.clone());
            }
        });
        let writer = WindowWriter::new(shape.shape(), reply);
        let state = match unreserved {
            Some(bytes) => ReplyState::Unreserved { writer, bytes },
            None => ReplyState::Ready(writer),
        };
        let kept = KeptReply { state, is_cold, is_long, reserved, stored, read_at: now };
        debug_assert!(!self.replies.is_open(id), "each reply has its own handle");
        self.replies.open(id, kept, lease_end(cx));
        true
    }

    /// The window of a reply from this offset on. `None` if it is not ready: ask again then.
    pub fn window(
        &mut self,
        cx: &mut Context<'_>,
        id: ReplyId,
        offset: u64,
        protocol: Protocol,
    ) -> Option<Body> {
        self.replies.renew(id..=id, lease_end(cx));
        self.begin_loads(cx, id);
        let read = self.replies.read(id, offset, |kept| kept.next_window(cx, offset, protocol));
        read.map_or_else(|none| none.response(Body::Refused("the reply is gone".into())), Some)
    }

    /// Reserves the memory for the values of a deferred read at its first call, or queues it.
    fn begin_loads(&mut self, cx: &Context<'_>, id: ReplyId) {
        let Some(kept) = self.replies.source_mut(id) else { return };
        let ReplyState::Unreserved { bytes, .. } = kept.state else { return };
        if let Ok(reserved) = cx.node.store().memory.admit_load(bytes, true) {
            return kept.admit(reserved);
        }
        kept.enqueue();
        self.unadmitted.push_back(id);
        self.admit_queued(cx);
    }

    /// Gives the queued replies their memory, and drops those that have waited in vain.
    pub fn admit_queued(&mut self, cx: &Context<'_>) {
        while let Some(&id) = self.unadmitted.front() {
            if let Some(kept) = self.replies.source_mut(id) {
                let ReplyState::Queued { bytes, .. } = kept.state else {
                    unreachable!("a reply leaves the queue with its admission")
                };
                let (now, timeout) = (cx.node.now(), cx.settings.request_timeout);
                let (place, waker) = (&mut self.memory_place, &cx.node.waker());
                match self.load_wait.poll(cx.node.store(), bytes, now, timeout, place, waker) {
                    LoadAdmission::Granted(reserved) => kept.admit(reserved),
                    // The periodic sweep polls often enough to notice the deadline.
                    LoadAdmission::Waiting(_) => return,
                    LoadAdmission::Overdue => self.replies.close(id),
                }
            }
            self.unadmitted.pop_front();
        }
        self.memory_place.leave();
    }

    /// Renews the lease of each reply that comes with a count of received bytes, and drops the
    /// other named replies.
    pub fn renew(&mut self, cx: &Context<'_>, received: &[(ReplyId, Option<u64>)]) {
        for &(id, received) in received {
            if let Some(received) = received {
                self.replies.renew(id..=id, lease_end(cx));
                self.replies.confirm(id, received);
            } else {
                self.replies.close(id);
            }
        }
    }

    /// Drops the replies whose callers are gone, and those that keep too much memory.
    pub fn tick(&mut self, cx: &Context<'_>, now: Now) {
        if self.next_at().is_none_or(|at| at > now) {
            return;
        }
        self.sweep_at = now + SWEEP_INTERVAL;
        self.replies.expire(now);
        self.bound_memory(cx.node.store(), now);
    }

    /// Counts the replaced values, and drops the latest replies that exceed the budget. Stalled
    /// callers may keep only half of the budget, as this node's own clients may by default.
    ///
    /// A value that a local client keeps too counts twice, which errs on the safe side. Local
    /// clients are closed by another rule, so `--max-client-memory` has its own count.
    fn bound_memory(&mut self, store: &Store, now: Now) {
        let memory = store.working_memory();
        let mut retained = 0;
        let mut stalled = 0;
        let mut counted = BTreeSet::<usize>::new();
        self.replies.retain(|kept| {
            let replaced: BTreeMap<usize, usize> = (kept.stored.iter())
                .filter(|value| !counted.contains(&value.record_address()))
                .filter(|value| !store.has_record_at(value.record().key(), value.record_address()))
                .map(|value| (value.record_address(), value.record_bytes()))
                .collect();
            let bytes: usize = replaced.values().sum();
            let is_stalled = now.since(kept.read_at) >= STALLED_AFTER;
            let idle_bytes = if is_stalled { bytes + kept.reserved.bytes() } else { 0 };
            let fits = retained + bytes <= memory.max_with_spare()
                && stalled + idle_bytes <= memory.max() / 2;
            if fits {
                retained += bytes;
                stalled += idle_bytes;
                counted.extend(replaced.into_keys());
            }
            fits
        });
        if self.retained.bytes() == 0 {
            self.retained = memory.empty(Consumer::Reply);
        }
        self.retained.resize(retained);
    }

    /// The time at which [`KeptReplies::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        let holds_memory = self.retained.bytes() > 0 || self.memory_place.is_waiting();
        (!self.replies.is_empty() || holds_memory).then_some(self.sweep_at)
    }
}

fn lease_end(cx: &Context<'_>) -> Now {
    cx.deadline() + STALLED_AFTER
}
