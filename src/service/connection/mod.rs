//! The driver of one client's [`Session`]: it turns work into requests to the shell, and answers
//! into replies. Every front end, the simulator and the tests drive their clients with it.
//!
//! It never waits and never touches a socket. The front end moves the bytes, and decides how to
//! wait for an answer:
//!
//! ```text
//! loop {
//!     match driver.next(view) {
//!         Read     => write output(); read into space(), then filled(n)
//!         ReadFor(d) => the same, but go on if nothing comes for that long
//!         Flush    => write output()
//!         Ask(r)   => ask the shell for r; its part of the answer goes to complete()
//!         Wait(t)  => go on when the node wakes the client, or at this time
//!         WaitWhileOpen(t) => the same, and end when the client leaves
//!         Yield    => serve other clients first
//!         Delay(d) => write nothing and read nothing for that long, then go on
//!         Close    => write output(), close
//!     }
//! }
//! ```
//!
//! Only the oldest run of a connection has a wait, and gets replies. The later runs stand in the
//! `pipeline`, which sends them ahead and keeps their answers until each is the oldest.
//!
//! | file | idea |
//! |---|---|
//! | `pipeline` | the queue of runs: their requests in flight, and their early answers |
//! | `lookahead` | whether a later run is sent now, and how it names its predecessor |
//! | `waiting` | the wait of the oldest run, which is one of the kinds below |
//! | `reading`, `writing`, `scripting` | the waits of runs |
//! | `read_pass` | executes reads on the client's thread |
//! | `read_tasks`, `cold_window` | the reads and the replies that wait for reader threads |
//! | `popping`, `searching`, `rdb`, `events`, `exchange` | the waits of single commands |
//! | `psync` | the wait that serves a replica of Redis until its connection ends |
//! | `admission` | work that may not begin yet |
//! | `routing`, `retrying` | between a wait and the log: other groups, and refused commands |
//! | `parked` | a small form of a driver that is blocked on keys |
//! | `checks` | in tests: the real memory of requests and of the connection |
//! | `context` | what all waits share |

mod admission;
mod checks;
mod cold_window;
mod context;
mod events;
mod exchange;
mod lookahead;
mod parked;
mod pipeline;
mod popping;
mod psync;
mod rdb;
mod read_pass;
mod read_tasks;
mod reading;
mod retrying;
mod routing;
mod scripting;
mod searching;
pub mod session;
mod waiting;
mod writing;

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Rejected, Reserved, Value};
use nodesync_protocol::{Listening, MoveNotice, Output, Profile, Push};
use nodesync_store::Store;

use self::context::{Polled, RunContext, layout_revision};
use self::lookahead::Lookahead;
pub use self::parked::ParkedDriver;
use self::pipeline::{Pipeline, RunState, SentAs};
use self::reading::ReadWait;
use self::retrying::{Retry, is_sent_back};
use self::waiting::RunWait;
use self::writing::WriteWait;
use crate::batching::coalescer::{Coalescer, LoopClient, RequestTag, Requester, WHOLE_ENTRY};
use crate::cold::write_loads::{Loading, WriteLoads};
use crate::completion::ClientAnswer;
use crate::connection::session::{Session, Upload, Work};
use crate::forwarding::forwarded::ForwardedRequest;
use crate::node_view::NodeView;
use crate::shell::Request;

/// The most runs of local reads in one call. Each of them may walk the whole store.
const LOCAL_READS_MAX: usize = 16;

/// From this many bytes on, replies are written even within a pipeline.
const OUTPUT_BYTES: usize = 64 << 10;

/// The wait after a first wrong password. Each further one on the same connection doubles it.
const WRONG_PASSWORD_DELAY_MIN: Duration = Duration::from_millis(100);

/// The longest wait after a wrong password.
const WRONG_PASSWORD_DELAY_MAX: Duration = Duration::from_secs(1);

/// A client's session, with what the client waits for.
pub struct SessionDriver {
    cx: RunContext,
    pipeline: Pipeline,
    /// The wait of the oldest run.
    waiting: RunWait,
    /// Commands of that wait that go to the log again, …
    retry: Option<Box<Retry>>,
    /// … or among several groups, to their owners.
    refused: Option<Box<ForwardedRequest>>,
    /// A write of that wait whose values are being loaded, with the number of its outcomes. It
    /// keeps them in memory until its answer.
    loads: Option<(Box<WriteLoads>, usize)>,
}

/// What the client needs next.
#[derive(Debug)]
pub enum Next {
    /// Write the output, then read more bytes, as far as [`InFlight`] allows.
    Read,
    /// Read more bytes, but wait at most this long, then call again.
    ReadFor(Duration),
    /// Write the output, then call again.
    Flush,
    /// Write the output and close the connection.
    Close,
    /// Pass this request to the shell, then call [`SessionDriver::complete`] with the answer.
    Ask(Request),
    /// This call has taken long: serve other clients, then call again.
    Yield,
    /// Wait for this long, then call again, and write nothing meanwhile. It slows down clients that
    /// guess passwords: each guess costs this time and a connection.
    Delay(Duration),
    /// Wait until the node wakes the client, but at most until this time, then call again. Messages
    /// may be written meanwhile. Calling too early does no harm.
    Wait(Now),
    /// The same, but the wait may last for ever. It must end when the client leaves.
    WaitWhileOpen(Option<Now>),
}

/// The requests that a client waits for, after [`Next::Ask`] or [`Next::Read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InFlight {
    /// There are none: the client has all its replies.
    Nothing,
    /// One request, beside which the front end neither reads nor writes.
    Exclusive,
    /// Runs, beside which it writes, and reads if the driver [wants](SessionDriver::wants_input).
    Runs,
}

impl SessionDriver {
    /// Drives a new session. `request_timeout` bounds WAIT.
    pub fn new(session: Session, request_timeout: Duration) -> SessionDriver {
        let cx = RunContext::new(session, request_timeout);
        let pipeline = Pipeline::default();
        SessionDriver {
            cx,
            pipeline,
            waiting: RunWait::Idle,
            retry: None,
            refused: None,
            loads: None,
        }
    }

    /// Does all work that needs no waiting, then returns what the client needs next. The client has
    /// one request at a time.
    pub fn next(&mut self, view: &impl NodeView) -> Next {
        if self.is_cancelled(view) {
            return Next::Close;
        }
        match self.checked(|driver| driver.serve_oldest(view)) {
            Some(next) => next,
            // The job has time-outs of its own, so this time only has to be far.
            None if self.pipeline.oldest_job().is_some() => {
                self.after_flush(Next::Wait(view.now() + self.cx.request_timeout))
            }
            None => Next::Read,
        }
    }

    /// Like [`next`](Self::next), but it sends later runs while the oldest one waits. Add each
    /// request to the coalescer with its [`requester`](Self::requester). After [`Next::Read`], call
    /// again when bytes or an answer have come, or when the node wakes the client.
    ///
    /// `coalescer` may take a lock, because the driver keeps its result only for a moment.
    #[inline]
    pub fn next_overlapping<C: Deref<Target = Coalescer>>(
        &mut self,
        view: &impl NodeView,
        coalescer: &dyn Fn() -> C,
        client: LoopClient,
    ) -> Next {
        if self.is_cancelled(view) {
            return Next::Close;
        }
        self.checked(|driver| match driver.serve_oldest(view) {
            Some(next) => next,
            None if driver.has_later_requests() && driver.pipeline.is_open() => {
                let SessionDriver { cx, pipeline, waiting, .. } = driver;
                Lookahead { cx, pipeline, waiting, coalescer, client }.send(view)
            }
            None => Next::Read,
        })
    }

    /// True if the client has cancelled its commands (`cancellation.rs`).
    #[inline]
    fn is_cancelled(&self, view: &impl NodeView) -> bool {
        self.cx.session.profile().cancels_on_close && view.has_hung_up()
    }

    /// Describes the latest [`Next::Ask`] of this client to its coalescer.
    pub fn requester(&self, client: LoopClient) -> Requester {
        Requester { client, ..self.pipeline.latest }
    }

    /// Takes the client's part of the answer to the latest [`Next::Ask`].
    pub fn complete(&mut self, view: &impl NodeView, answer: ClientAnswer<'_>) {
        self.complete_tagged(view, self.pipeline.latest.tag, answer);
    }

    /// Takes the answer to any request in flight.
    pub fn complete_tagged(
        &mut self,
        view: &impl NodeView,
        tag: RequestTag,
        answer: ClientAnswer<'_>,
    ) {
        if self.pipeline.end_oldest(tag, &answer) {
            let polled = self.checked(|driver| driver.take(view, answer));
            // This can only be a yield, and other clients have had their turns during the wait.
            _ = self.follow(view, polled);
        } else {
            self.pipeline.keep(&mut self.cx.session, tag, answer);
        }
    }

    /// Takes the ends of the client's jobs that have come.
    pub fn take_job_ends(&mut self, view: &impl NodeView) {
        while let Some(tag) = self.pipeline.oldest_job()
            && let Some(end) = view.job_end()
        {
            self.complete_tagged(view, tag, ClientAnswer::Job(Box::new(end)));
        }
    }

    /// Serves one run after the other. `None` once the oldest waits for a request in flight.
    fn serve_oldest(&mut self, view: &impl NodeView) -> Option<Next> {
        let mut local_reads = 0;
        loop {
            if self.pipeline.must_wait() {
                self.take_job_ends(view);
                if self.pipeline.must_wait() {
                    return None;
                }
            }
            let polled = if !matches!(self.waiting, RunWait::Idle) {
                self.poll(view)
            } else if local_reads == LOCAL_READS_MAX {
                return Some(Next::Yield);
            } else if self.cx.session.responder().new_output() >= OUTPUT_BYTES {
                return Some(Next::Flush);
            } else {
                let work = self.cx.next_work(view);
                local_reads += usize::from(matches!(work, Work::ReadLocal));
                match work {
                    Work::Wait => return Some(Next::Read),
                    Work::Resume => self.resume(view),
                    // The loop prefetches the keys of all clients that yield here together.
                    Work::ReadLocal
                        if local_reads == 1
                            && view.is_in_crowd()
                            && reading::are_short(&self.cx.session) =>
                    {
                        self.waiting = RunWait::Held(Box::new(work));
                        return Some(Next::Yield);
                    }
                    work => self.waiting.begin(&mut self.cx, view, work),
                }
            };
            if let Some(next) = self.follow(view, polled) {
                return Some(next);
            }
        }
    }

    /// Makes the first of the later runs the oldest.
    fn resume(&mut self, view: &impl NodeView) -> Polled {
        let run = self.pipeline.pop();
        self.cx.forbid_caching_linked();
        if run.is_proposed() && self.cx.has_tracked_writes() {
            self.cx.own_changes = Some(Vec::new());
        }
        match run.state {
            RunState::Unsent => self.waiting.begin(&mut self.cx, view, run.work),
            RunState::Sent(sent) => {
                self.cx.launched = run.launched;
                self.waiting = sent.way.waiting();
                self.pipeline.set_oldest(sent);
                Polled::Continue
            }
            RunState::Answered(way, answer) => {
                self.cx.launched = run.launched;
                self.waiting = way.waiting();
                self.take(view, answer)
            }
        }
    }

    fn poll(&mut self, view: &impl NodeView) -> Polled {
        if self.loads.is_some() {
            return Polled::Load;
        }
        match (self.refused.take(), &self.retry) {
            (Some(request), _) => Polled::Ask(Request::Forwarded(*request), 0),
            (None, Some(retry)) => retry.poll(&mut self.cx, view),
            (None, None) => self.waiting.poll(&mut self.cx, view),
        }
    }

    /// Gives an answer to the wait, unless some of its commands must be sent again first.
    #[inline]
    fn take(&mut self, view: &impl NodeView, mut answer: ClientAnswer<'_>) -> Polled {
        if self.cx.session.profile().redirect.is_some() {
            self.invalidate_before(view, &answer);
        }
        let has_withheld = self.loads.is_some() && self.end_loads(&mut answer);
        let has_stopped = match &answer {
            ClientAnswer::Outcomes(all, _) if has_withheld || layout_revision(view) > 0 => {
                all.iter().any(is_sent_back)
            }
            // A single group sends back all commands after the first one that it sends back.
            ClientAnswer::Outcomes(all, _) => all.last().is_some_and(is_sent_back),
            ClientAnswer::Unserved(_) => true,
            _ => false,
        };
        if has_stopped || self.retry.is_some() {
            return self.take_partial(view, answer);
        }
        self.waiting.take(&mut self.cx, view, answer)
    }

    /// Takes an answer that has not the final outcomes of all commands. The rest goes again.
    #[cold]
    fn take_partial(&mut self, view: &impl NodeView, mut answer: ClientAnswer<'_>) -> Polled {
        match answer {
            // Only the session can replace the name of a WATCH by its states.
            ClientAnswer::Outcomes(outcomes, entry) if self.has_pending_states() => {
                return writing::hand_back(&mut self.cx, view, outcomes, entry);
            }
            ClientAnswer::Unserved(why) if why.may_spare_others() && self.has_pending_states() => {
                return writing::hand_back(&mut self.cx, view, Vec::new(), 0);
            }
            // Only the router knows the owners.
            ClientAnswer::Outcomes(outcomes, entry)
                if layout_revision(view) > 0 && outcomes.iter().any(is_sent_back) =>
            {
                self.refused = Some(Box::new(ForwardedRequest::Rest(outcomes, entry)));
                return Polled::Continue;
            }
            ClientAnswer::Outcomes(outcomes, entry) if self.retry.is_none() => {
                self.retry = Some(Retry::new(&self.cx, view.now(), outcomes, entry));
                return Polled::Continue;
            }
            ClientAnswer::Unserved(why) if self.cx.must_rediscover(view, why) => {
                return Polled::Disconnect;
            }
            // The refusal of a whole proposal must not end its reads and deletions.
            ClientAnswer::Unserved(why) if why.may_spare_others() && self.retry.is_none() => {
                if let RunWait::Write(writing) = &self.waiting {
                    let pending = writing.as_sent_back(&self.cx, why);
                    self.retry = pending.map(|it| Retry::new(&self.cx, view.now(), it, 0));
                }
            }
            _ => {}
        }
        if let Some(retry) = &mut self.retry {
            let Some(whole) = retry.take(&mut self.cx, view.now(), answer) else {
                return Polled::Continue;
            };
            self.retry = None;
            answer = whole;
        }
        self.waiting.take(&mut self.cx, view, answer)
    }

    /// Tells a client that tracks keys of the changes before an answer. A follower may have applied
    /// them only during the wait, although their writers had their replies before it.
    #[cold]
    fn invalidate_before(&mut self, view: &impl NodeView, answer: &ClientAnswer<'_>) {
        // No message may precede the confirmation of its subscription, or enter a file.
        if matches!(self.waiting, RunWait::Exchange(_) | RunWait::Rdb(_) | RunWait::Psync(_)) {
            return;
        }
        let owes_one_reply = self.cx.session.owes_one_reply();
        let mut own = match answer {
            ClientAnswer::Outcomes(_, entry) => *entry..entry.saturating_add(1),
            // A job may take several entries.
            ClientAnswer::Job(end) if let Some(entry) = end.first_entry() => entry..Index::MAX,
            ClientAnswer::Stamped { .. } if owes_one_reply => return,
            _ => context::NO_OWN_ENTRIES,
        };
        // The invalidations of a lone write are at their place already: after its reply.
        if owes_one_reply {
            own.end = own.start;
        }
        let reads_anew =
            matches!((&self.waiting, answer), (RunWait::Read(_), ClientAnswer::MayRead))
                && self.cx.read_tasks.is_none();
        self.cx.invalidate_before(view, own, reads_anew);
    }

    /// True if the oldest run waits for a write that only the session can send again.
    #[inline]
    fn has_pending_states(&self) -> bool {
        self.cx.session.run().has_pending_states() && matches!(self.waiting, RunWait::Write(_))
    }

    /// Acts on the progress of the wait. Returns the client's next need, if that follows from it.
    #[inline]
    fn follow(&mut self, view: &impl NodeView, polled: Polled) -> Option<Next> {
        match polled {
            Polled::Continue => None,
            Polled::Done | Polled::DoneSlowly => {
                self.waiting = RunWait::Idle;
                self.cx.invalidate_uncached(view);
                matches!(polled, Polled::DoneSlowly).then_some(Next::Yield)
            }
            Polled::Restart(work, until) => {
                self.waiting = RunWait::Held(work);
                until.map(|until| self.after_flush(Next::Wait(until)))
            }
            Polled::Ask(Request::Write(commands), count)
                if view.store().is_some_and(Store::has_cold) =>
            {
                self.load_and_ask(view, commands, count)
            }
            Polled::Load => self.poll_loads(view),
            Polled::Ask(request, count) => Some(Next::Ask(self.ask(view, request, count))),
            Polled::Submitted(handle) => {
                self.pipeline.send(0, SentAs::Job(handle), 0, false);
                None
            }
            Polled::Sleep(next) => Some(self.after_flush(next)),
            Polled::Need(next) => Some(next),
            Polled::Disconnect => {
                self.waiting = RunWait::Disconnect;
                self.retry = None;
                None
            }
        }
    }

    /// Proposes a write, or first hands its cold values to the readers.
    #[inline(never)]
    fn load_and_ask(
        &mut self,
        view: &impl NodeView,
        commands: Bytes,
        count: usize,
    ) -> Option<Next> {
        let store = view.store().expect("only a store has cold values");
        let Some(loads) = WriteLoads::plan(store, &commands) else {
            return Some(Next::Ask(self.ask(view, Request::Write(commands), count)));
        };
        self.loads = Some((loads, count));
        None
    }

    /// Proposes that write once the readers are done.
    #[cold]
    fn poll_loads(&mut self, view: &impl NodeView) -> Option<Next> {
        let (store, (loads, count)) = view.store().zip(self.loads.as_mut())?;
        let count = *count;
        let now = view.now();
        let place = &mut self.cx.memory_place;
        let mut submit = |job| view.submit_read(job);
        let until = match loads.poll(now, store, place, &view.waker(), &mut submit) {
            Loading::Running => loads.waits_since(now) + self.cx.request_timeout,
            Loading::Paused(until) => until,
            Loading::Ready(commands) => {
                return Some(Next::Ask(self.ask(view, Request::Write(commands), count)));
            }
        };
        // The disk hangs.
        if until <= now {
            let polled = self.take(view, ClientAnswer::Unserved(Rejected::Busy.into()));
            return self.follow(view, polled);
        }
        Some(self.after_flush(Next::Wait(until)))
    }

    /// Frees the loaded values, and gives withheld commands their errors. True if there are any.
    #[cold]
    fn end_loads(&mut self, answer: &mut ClientAnswer<'_>) -> bool {
        let Some((loads, _)) = self.loads.take() else { return false };
        if let ClientAnswer::Outcomes(outcomes, _) = answer {
            loads.explain(outcomes);
        }
        loads.has_withheld()
    }

    /// Routes a request of the oldest run, and notes that it is in flight.
    #[inline]
    fn ask(&mut self, view: &impl NodeView, mut request: Request, count: usize) -> Request {
        let writing = match &self.waiting {
            RunWait::Write(writing) if self.retry.is_none() => Some(writing),
            _ => None,
        };
        if let Some(store) = view.store().filter(|store| store.layout_revision() > 0)
            // If a slot has left just now, the log sends such a write back.
            && !self.has_pending_states()
        {
            let commands_done = writing.map(WriteWait::commands_done);
            request = routing::route(&mut self.cx, store, request, commands_done);
            if matches!(writing, Some(WriteWait::Whole(_))) {
                request = routing::with_piggybacked(&mut self.cx, request);
            }
            // The run's later reads must be newer than its effects in another group.
            self.cx.has_read_index &= !matches!(request, Request::Forwarded(_));
        }
        let has_withheld = self.loads.as_ref().is_some_and(|(loads, _)| loads.has_withheld());
        // Later runs can follow only a request that stands for its whole run.
        let way = match (&request, writing) {
            (Request::Read, _) if matches!(self.waiting, RunWait::Read(_)) => SentAs::ReadIndex,
            (Request::Write(_), Some(WriteWait::Whole(_))) if !has_withheld => SentAs::Log(None),
            _ => SentAs::Exclusive,
        };
        let is_alone = self.cx.own_changes.is_some() || self.cx.session.profile().cancels_on_close;
        let count = if is_alone { WHOLE_ENTRY } else { count };
        self.pipeline.send(0, way, count, false);
        request
    }

    /// Lets the client get its earlier replies before it waits.
    fn after_flush(&mut self, wait: Next) -> Next {
        if self.cx.session.responder().new_output() == 0 {
            return wait;
        }
        // A client that does not read would miss its turn, and hold up the queue.
        self.cx.leave_memory_queue();
        Next::Flush
    }

    /// Tells the node that the client has no more requests. Call it after [`Next::Read`], before
    /// the output is written: whoever has seen a reply then finds its command in the statistics.
    pub fn rest(&mut self, view: &impl NodeView) {
        view.rest(self.cx.session.profile());
        if !self.cx.session.conn().answered().is_empty() {
            self.cx.report(view);
        }
    }

    /// Ends what the client waits for, because it has left.
    pub fn leave(&mut self, view: &impl NodeView) {
        if let RunWait::Pop(popping) = &self.waiting
            && let Some(id) = popping.blocked_id()
        {
            view.leave_queues(id);
        }
        if let RunWait::Psync(replica) = &self.waiting {
            replica.leave(view);
        }
        self.cx.report(view);
    }
}

/// The state of the client, and the buffers of its session.
impl SessionDriver {
    /// The requests that the client waits for.
    pub fn in_flight(&self) -> InFlight {
        self.pipeline.in_flight()
    }

    /// True if further requests could be sent beside the [runs in flight](InFlight::Runs).
    pub fn wants_input(&self) -> bool {
        self.pipeline.is_open() && self.cx.session.wants_input()
    }

    /// True if the client has sent more than its oldest run.
    pub fn has_later_requests(&self) -> bool {
        self.input_len() > 0 || self.pipeline.has_later_runs()
    }

    /// True if runs are queued after the oldest one.
    pub fn has_later_runs(&self) -> bool {
        self.pipeline.has_later_runs()
    }

    /// The number of outcomes that the answer to the latest [`Request::Write`] must have for this
    /// client, or `WHOLE_ENTRY`.
    pub fn commands_under_way(&self) -> usize {
        self.pipeline.latest.count
    }

    /// The encoded reads under way, if they are too few to be prefetched by themselves. A loop
    /// prefetches those of many clients together.
    pub fn short_reads(&self) -> Option<&[u8]> {
        let reads_now = match &self.waiting {
            RunWait::Held(work) => matches!(**work, Work::ReadLocal),
            waiting => matches!(waiting, RunWait::Read(ReadWait::Strong)),
        };
        let session = &self.cx.session;
        (reads_now && reading::are_short(session)).then(|| session.run().encoded())
    }

    /// True while a reader thread works on the next reply.
    pub fn awaits_reader(&self) -> bool {
        matches!(self.waiting, RunWait::ColdWindow(_) | RunWait::Read(ReadWait::Readers { .. }))
    }

    /// True while the client is in the queues of keys, or has not taken the element that it got.
    pub fn is_blocked_on_keys(&self) -> bool {
        matches!(&self.waiting, RunWait::Pop(popping) if popping.blocked_id().is_some())
    }

    /// The memory of the client, without the values that it shares with the store.
    pub fn own_bytes(&self) -> usize {
        let waiting = match &self.waiting {
            RunWait::Stamp(stamping) => stamping.own_bytes(),
            RunWait::Pop(popping) => popping.own_bytes(),
            _ => 0,
        };
        let read_tasks = self.cx.read_tasks.as_ref().map_or(0, |it| it.own_bytes());
        self.cx.session.own_bytes() + waiting + read_tasks + self.pipeline.own_bytes()
    }

    /// Increases whenever the client begins to share values with the store.
    pub fn held_revision(&self) -> u64 {
        self.cx.session.responder().held_revision() + self.pipeline.answers_kept
    }

    /// Calls a function for each shared value in the replies that the client has not got.
    pub fn for_each_held(&self, mut visit: impl FnMut(&Value)) {
        self.pipeline.for_each_held(&mut visit);
        self.cx.session.responder().for_each_held(visit);
    }

    /// See [`Session::space`].
    pub fn space(&mut self) -> &mut [u8] {
        self.cx.session.space()
    }

    /// See [`Session::filled`].
    pub fn filled(&mut self, len: usize) {
        self.cx.session.filled(len);
    }

    /// The number of received bytes that no request has consumed yet.
    pub fn input_len(&self) -> usize {
        self.cx.session.input_len()
    }

    /// The incomplete request, unless it has working memory.
    pub fn upload(&self) -> Option<Upload> {
        self.cx.session.upload()
    }

    /// Frees the spare capacity of a client that has all its replies.
    pub fn trim_buffers(&mut self) {
        self.cx.session.trim_buffers();
    }

    /// Frees all spare capacity of a client that the node lets wait.
    pub fn fit_buffers(&mut self) {
        self.cx.session.fit_buffers();
    }

    /// Frees the received bytes of a client that is closed once its request is answered.
    pub fn drop_input(&mut self) {
        self.cx.session.drop_input();
    }

    /// Makes the session choose its protocol by the bytes that it has.
    pub fn stop_reading_ahead(&mut self) {
        self.cx.session.stop_reading_ahead();
    }

    /// See [`Session::end_input`].
    pub fn end_input(&mut self) -> bool {
        self.cx.session.end_input()
    }

    /// See [`Session::output`].
    pub fn output(&mut self) -> &mut Output {
        self.cx.session.output()
    }

    /// See [`Session::buffer_unread`].
    pub fn buffer_unread(&mut self, bytes_max: usize) -> bool {
        self.cx.session.buffer_unread(bytes_max)
    }

    /// See [`Session::push`].
    pub fn push(&mut self, push: &Push) -> bool {
        self.cx.session.push(push)
    }

    /// True if the node may send messages to the client at any time: it listens to channels, tracks
    /// keys, wants notices or is a replica.
    pub fn listens(&self) -> bool {
        let profile = self.cx.session.profile();
        profile.topics != [0; 4]
            || profile.is_replica
            || profile.redirect.is_some()
            || profile.move_notice != MoveNotice::None
            || profile.takes_role_reminders()
    }

    /// The change of the node's tables that ends all subscriptions, because the client leaves.
    pub fn last_listening(&self) -> Listening {
        self.cx.session.conn().last_listening()
    }

    /// Hands the working memory of the unwritten replies to the front end.
    pub fn take_reply_memory(&mut self) -> Reserved {
        self.cx.session.take_reply_memory()
    }

    /// True if replies wait for space in the output.
    pub fn has_waiting_replies(&self) -> bool {
        self.cx.session.responder().has_waiting_replies()
    }

    /// See [`Session::profile`].
    pub fn profile(&self) -> &Profile {
        self.cx.session.profile()
    }

    /// True if the client has authenticated, or needs no password.
    pub fn is_authenticated(&self) -> bool {
        self.cx.session.profile().is_authenticated
    }
}

/// The delay after this many wrong passwords in a row.
pub fn wrong_password_delay(wrong_passwords: u32) -> Duration {
    let doublings = wrong_passwords.saturating_sub(1).min(10);
    (WRONG_PASSWORD_DELAY_MIN * 2u32.pow(doublings)).min(WRONG_PASSWORD_DELAY_MAX)
}
