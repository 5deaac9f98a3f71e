//! One client's connection as a state machine: the client's bytes go in, and requests to the shell
//! and replies come out. It never blocks and never touches a socket, so event loops, threads, the
//! simulator and the tests all serve their clients with the same code.
//!
//! A front end moves the bytes, and does what [`Connection::next`] returns:
//!
//! ```text
//! loop {
//!     match connection.next(view) {
//!         Read     => write output(); read into space(), then call filled(n)
//!         Ask(r)   => submit r to the shell, and give its answer to complete()
//!         Wait(t)  => go on when the node wakes the client, or at the time t
//!         Flush    => write output()
//!         Close    => write output(), and close the socket
//!         …
//!     }
//! }
//! ```
//!
//! # Runs and waits
//!
//! A *run* is a batch of consecutive commands that take the same route, so a pipeline of a thousand
//! SETs needs one proposal and one round trip. The connection has one queue of runs, and one state:
//! the *wait* of its oldest run. While it is idle, it parses requests and launches the next run.
//! The run begins its wait, the wait submits a request, and the answer becomes replies.
//!
//! ```text
//!  bytes ─▶ input ─▶ requests ─▶ runs ─▶ waits ─ Next::Ask ─▶ shell
//!  bytes ◀────────── replies ◀────────── waits ◀─ complete ── answer
//! ```
//!
//! | module | job |
//! |---|---|
//! | `input` | splits the received bytes into requests |
//! | `requests` | adds each request to a run, answers it at once, or leaves it in the input |
//! | `transaction` | holds the watched keys, and the commands since MULTI |
//! | `runs` | queues the runs, each with its request in flight or its early answer |
//! | `waits` | takes the oldest run, or a request for the node, to its result |
//! | `lookahead` | sends later runs while the oldest run waits |
//! | `replies` | writes replies and pushed messages in order |
//! | `statistics` | collects the entries of SLOWLOG, COMMANDLOG and HOTKEYS |
//! | `buffers` | lets the front end fill, drain and measure the buffers |
//! | `caching` | registers the keys that the client caches |
//! | `parked` | shrinks a connection that is blocked on keys |
//! | `checks` | compares real and counted memory in tests |
//!
//! # Invariants
//!
//! - Replies leave in the order of the requests. Only the oldest run gets replies.
//! - A request that needs no store (PING, MULTI, a syntax error) waits within its run for its turn.
//!   A *barrier* (INFO, AUTH, BLPOP) stays in the input until all earlier requests have replies.
//! - [`Limits`] and the bytes that the client has sent bound the memory. While the output is full,
//!   the connection takes no further request.

mod buffers;
mod caching;
mod checks;
mod input;
mod lookahead;
mod parked;
mod quotas;
mod replies;
mod requests;
mod runs;
mod statistics;
#[cfg(any(test, feature = "test-support"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod transaction;
mod waits;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Key, QueuePlace};
use nodesync_commands::table::ReplyShape;
use nodesync_protocol::{ConnState, Limits, MoveNotice, Profile, Protocol, ServerInfo};

use self::input::RequestReader;
use self::lookahead::Lookahead;
pub use self::parked::ParkedConnection;
use self::replies::Responder;
use self::requests::index_check::IndexChecks;
use self::requests::long_request::LongRequest;
pub use self::requests::long_request::Upload;
use self::runs::RunQueue;
pub use self::runs::in_flight::InFlight;
pub use self::runs::reply_sizes::ValueSize;
use self::runs::run::Run;
use self::transaction::Transaction;
use self::waits::Wait;
pub use self::waits::admission::wrong_password_delay;
use self::waits::cold_window::ColdReplyWaits;
use self::waits::read_tasks::ReadTasks;
use self::waits::reading::ReadWait;
use self::waits::retrying::Retry;
use self::waits::users_check::UsersCheck;
use crate::batching::coalescer::{Coalescer, LoopClient, RequestTag, Requester};
use crate::cold::write_loads::WriteLoads;
use crate::completion::ClientAnswer;
use crate::forwarding::forwarded::ForwardedRequest;
use crate::node_view::{AwaitedEntry, NodeView, RunKind};
use crate::shell::Request;
use crate::tracking::ChangeSource;

/// The most runs of local reads in one call. Each run may walk the whole store.
const LOCAL_READS_MAX: usize = 16;

/// From this many bytes on, replies are written even within a pipeline.
const OUTPUT_BYTES: usize = 64 << 10;

/// One client's requests, from their bytes to their replies.
pub struct Connection {
    /// The part that commands read and change: user, database, protocol, subscriptions.
    state: ConnState,
    request_timeout: Duration,

    // The requests that belong to no run yet.
    reader: RequestReader,
    long: LongRequest,
    index_checks: IndexChecks,
    transaction: Transaction,
    /// The number of commands up to the latest eventual write that has needed a commit in another
    /// group. `None` if no further input was waiting then.
    forwarded_stamp_end: Option<u64>,
    /// After a request has asked for the feature level: true if the node has found it. Requests
    /// that arrived together share the answer, or each would wait for a time-out of its own.
    has_found_level: Option<bool>,
    /// True once the client has sent a line that no health check sends.
    is_by_hand: bool,
    /// The revision of the layout by which a slot-aware client is redirected.
    redirects_revision: u64,

    runs: RunQueue,
    responder: Responder,

    wait: Wait,
    /// The use of the answer, while the connection waits for a request to the node.
    answer_use: AnswerUse,
    /// Commands of the wait that must be proposed again.
    retry: Option<Box<Retry>>,
    /// Commands of the wait that the log has sent back, and that go to the groups that own them.
    refused: Option<Box<ForwardedRequest>>,
    /// The cold values of the wait's write. They stay in memory until its answer.
    loads: Option<Box<WriteLoads>>,

    // Facts about the oldest run that outlast a single wait.
    /// The time at which the run, or the request to the node, was launched.
    launched: Now,
    /// The log entry that the latest answered run has waited for.
    awaited: Option<AwaitedEntry>,
    /// True if the run, or a command that waits for the feature level, has had a ReadIndex.
    has_read_index: bool,
    users_check: UsersCheck,
    /// Set once a read of the run has needed a reader thread.
    read_tasks: Option<Box<ReadTasks>>,
    /// With NOLOOP: the sources of changes that hold only writes of the run. `None` if its entries
    /// also bring eventual writes into the log, which may be another client's.
    own_changes: Option<Vec<ChangeSource>>,
    /// The keys that the client would cache, although it may hear of no change to them.
    uncached: Vec<Key>,

    /// True once the client has sent an eventual write.
    has_stamped: bool,
    /// True if the latest write has found nothing, like an idle worker's pop (`waits/polling`).
    has_polled_in_vain: bool,
    /// The client's place in the queue for working memory.
    memory_place: QueuePlace,
    cold_replies: ColdReplyWaits,
}

/// The next task of the front end. Each step of a connection returns one, or `None` if the
/// connection can take another step at once.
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
    /// Pass this request to the shell, then call [`Connection::complete`] with the answer.
    Ask(Request),
    /// This call has taken long: serve other clients, then call again.
    Yield,
    /// Wait for this long, then call again, and write nothing meanwhile. This slows down clients
    /// that guess passwords: each guess costs this time and a connection.
    Delay(Duration),
    /// Wait until the node wakes the client, but at most until this time, then call again. Messages
    /// may be written meanwhile. Calling too early does no harm.
    Wait(Now),
    /// Wait as for [`Next::Wait`], but perhaps for ever. The wait must end when the client leaves.
    WaitWhileOpen(Option<Now>),
}

/// What becomes of the answer to a request to the node. During a check the client's request stays
/// in the input, and is parsed again afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AnswerUse {
    /// The answer is the client's reply, in this shape.
    Reply(ReplyShape),
    /// The answer says whether the node knows the cluster's feature level.
    LevelCheck,
    /// The answer describes the index that the request changes.
    IndexCheck,
    /// The answer says whether a query in a transaction is independent of the writes after it.
    QueryCheck,
}

impl Connection {
    /// A new connection. `id` is its number on this node, which CLIENT ID returns.
    pub fn new(id: u64, server_info: Arc<ServerInfo>, request_timeout: Duration) -> Connection {
        Connection::with_state(ConnState::new(id, server_info), request_timeout)
    }

    fn with_state(state: ConnState, request_timeout: Duration) -> Connection {
        Connection {
            responder: Responder::new(state.server_info.output_bytes_max()),
            state,
            request_timeout,
            reader: RequestReader::default(),
            long: LongRequest::default(),
            index_checks: IndexChecks::default(),
            transaction: Transaction::default(),
            forwarded_stamp_end: None,
            has_found_level: None,
            is_by_hand: false,
            redirects_revision: 0,
            runs: RunQueue::default(),
            wait: Wait::Idle,
            answer_use: AnswerUse::Reply(ReplyShape::Plain),
            retry: None,
            refused: None,
            loads: None,
            launched: Now::default(),
            awaited: None,
            has_read_index: false,
            users_check: UsersCheck::Passed,
            read_tasks: None,
            own_changes: None,
            uncached: Vec::new(),
            has_stamped: false,
            has_polled_in_vain: false,
            memory_place: QueuePlace::default(),
            cold_replies: ColdReplyWaits::default(),
        }
    }

    /// Does all work that needs no waiting, then returns the front end's next task. The client has
    /// one request in flight at a time.
    pub fn next(&mut self, view: &impl NodeView) -> Next {
        if self.is_cancelled(view) {
            return Next::Close;
        }
        match self.checked(|connection| connection.serve_oldest(view)) {
            Some(next) => next,
            // The job has time-outs of its own, so this time only has to be far.
            None if self.runs.oldest_job().is_some() => {
                self.after_flush(Next::Wait(view.now() + self.request_timeout))
            }
            None => Next::Read,
        }
    }

    /// Like [`next`](Self::next), but sends later runs while the oldest run waits. Add each request
    /// to the coalescer with its [`requester`](Self::requester). After [`Next::Read`], call again
    /// when bytes or an answer have come, or when the node wakes the client.
    ///
    /// `coalescer` may take a lock, because the connection keeps its result only for a moment.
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
        self.checked(|connection| match connection.serve_oldest(view) {
            Some(next) => next,
            None if connection.has_later_requests() && connection.runs.may_send_more() => {
                Lookahead { conn: connection, coalescer, client }.send(view)
            }
            None => Next::Read,
        })
    }

    /// True if the client has cancelled its commands (`shell/cancellation.rs`).
    #[inline]
    fn is_cancelled(&self, view: &impl NodeView) -> bool {
        self.profile().cancels_on_close && view.has_hung_up()
    }

    /// Serves one run after the other. `None` once the oldest run waits for a request in flight.
    fn serve_oldest(&mut self, view: &impl NodeView) -> Option<Next> {
        let mut local_reads = 0;
        loop {
            if self.runs.must_wait() {
                self.take_job_ends(view);
                if self.runs.must_wait() {
                    return None;
                }
            }
            let next = if !self.is_idle() {
                self.poll(view)
            } else if local_reads == LOCAL_READS_MAX {
                return Some(Next::Yield);
            } else if self.responder.writer.new_len() >= OUTPUT_BYTES {
                return Some(Next::Flush);
            } else {
                let next = self.begin_next(view);
                if self.is_about_to_read_locally() {
                    local_reads += 1;
                    // The loop prefetches the keys of all clients that yield here together.
                    if local_reads == 1 && view.is_in_crowd() && self.run().has_short_reads() {
                        return Some(Next::Yield);
                    }
                }
                next
            };
            self.invalidate_uncached(view);
            match next {
                Some(Next::Ask(request)) => {
                    if let Some(request) = self.send(view, request) {
                        return Some(Next::Ask(request));
                    }
                }
                None => {}
                Some(next) => return Some(next),
            }
        }
    }

    /// Parses requests until a run or a request to the node begins a wait, or until the front end
    /// must act.
    #[inline]
    fn begin_next(&mut self, view: &impl NodeView) -> Option<Next> {
        let next = self.parse(view, Connection::launch_next);
        let is_node_request = matches!(self.wait, Wait::NodeRequest(_));
        // Report now, so that INFO counts all earlier commands of this client.
        if is_node_request || self.state.answered().is_due() {
            self.report(view);
        }
        if matches!(next, Some(Next::Read)) {
            return next;
        }
        let continues_run =
            is_node_request && self.responder.has_waiting_replies() || self.run().is_rest();
        if continues_run {
            self.launched = self.launched.max(view.turn());
        } else {
            self.launched = view.turn();
            self.awaited = None;
            self.has_read_index = false;
        }
        match next {
            None if matches!(self.wait, Wait::Launched) && self.run().phase.is_early() => {
                self.resume(view)
            }
            Some(Next::Flush) => self.flush_or_await_window(),
            next => next,
        }
    }

    /// Takes the client's part of the answer to the latest [`Next::Ask`].
    pub fn complete(&mut self, view: &impl NodeView, answer: ClientAnswer<'_>) {
        self.complete_tagged(view, self.runs.latest_request().tag, answer);
    }

    /// Takes the answer to any request in flight.
    pub fn complete_tagged(
        &mut self,
        view: &impl NodeView,
        tag: RequestTag,
        answer: ClientAnswer<'_>,
    ) {
        if self.runs.end_oldest(tag, &answer) {
            // This can only be a yield, and other clients have had their turns during the wait.
            _ = self.checked(|connection| connection.take(view, answer));
            self.invalidate_uncached(view);
        } else {
            self.runs.keep_early_answer(tag, answer);
        }
    }

    /// Takes the results of the client's script jobs that have ended.
    pub fn take_job_ends(&mut self, view: &impl NodeView) {
        while let Some(tag) = self.runs.oldest_job()
            && let Some(end) = view.job_end()
        {
            self.complete_tagged(view, tag, ClientAnswer::Job(Box::new(end)));
        }
    }

    /// Tells the node that the client has no more requests. Call it after [`Next::Read`], before
    /// the output is written: whoever has seen a reply then finds its command in the statistics.
    pub fn rest(&mut self, view: &impl NodeView) {
        view.rest(self.profile());
        if !self.state.answered().is_empty() {
            self.report(view);
        }
    }

    /// Undoes the wait's registrations at the node, because the client has left.
    pub fn leave(&mut self, view: &impl NodeView) {
        match &self.wait {
            Wait::Pop(pop) if let Some(id) = pop.blocked_id() => view.leave_queues(id),
            Wait::Psync(replica) => replica.leave(view),
            _ => {}
        }
        self.report(view);
    }

    /// The oldest run.
    #[inline]
    fn run(&self) -> &Run {
        &self.runs.current
    }

    #[inline]
    fn is_idle(&self) -> bool {
        matches!(self.wait, Wait::Idle)
    }

    /// Ends the wait, because its result has come.
    #[inline]
    fn become_idle(&mut self) {
        self.begin_wait(Wait::Idle);
    }

    #[inline]
    fn is_about_to_read_locally(&self) -> bool {
        matches!(self.wait, Wait::Launched) && self.run().kind() == RunKind::LocalRead
    }

    /// True if a run must keep its commands, because the line protocol repeats the key of a SET in
    /// its reply.
    #[inline]
    fn repeats_keys(&self) -> bool {
        self.profile().protocol == Protocol::Line
    }

    fn limits(&self) -> &Limits {
        &self.state.server_info.limits
    }
}

/// What the front end needs to know about the client.
impl Connection {
    /// The connection's description of itself.
    #[inline]
    pub fn profile(&self) -> &Profile {
        &self.state.profile
    }

    /// The state that commands see, so that the node can set up a new connection.
    pub fn state_mut(&mut self) -> &mut ConnState {
        &mut self.state
    }

    /// Lets the connection look up the sizes of values. Without that, all replies count as short.
    pub fn set_sizes(&mut self, value_size: ValueSize) {
        self.runs.value_size = Some(value_size);
    }

    /// Describes the latest [`Next::Ask`] of this client to its coalescer.
    pub fn requester(&self, client: LoopClient) -> Requester {
        Requester { client, ..*self.runs.latest_request() }
    }

    /// The number of outcomes that the answer to the latest [`Request::Write`] must have for this
    /// client, or `WHOLE_ENTRY`.
    pub fn commands_under_way(&self) -> usize {
        self.runs.latest_request().count
    }

    /// The requests that the client waits for.
    pub fn in_flight(&self) -> InFlight {
        self.runs.in_flight()
    }

    /// True if the client has sent more than its oldest run.
    pub fn has_later_requests(&self) -> bool {
        self.input_len() > 0 || self.has_later_runs()
    }

    /// True if launched runs wait for their turn.
    pub fn has_later_runs(&self) -> bool {
        self.runs.has_early_runs()
    }

    /// The encoded reads that come next, if they are too few to be prefetched by themselves. A loop
    /// prefetches the reads of many clients together.
    pub fn short_reads(&self) -> Option<&[u8]> {
        let awaits_read_index = matches!(self.wait, Wait::Read(ReadWait::Strong));
        let reads_next = self.is_about_to_read_locally() || awaits_read_index;
        (reads_next && self.run().has_short_reads()).then(|| self.run().unanswered())
    }

    /// True if the connection waits for the answer to a write, and has only replies left to do.
    pub fn only_awaits_write(&self) -> bool {
        let ConnState { pause, owes_delay, closing, .. } = &self.state;
        let has_further_task = pause.is_some() || *owes_delay || *closing;
        matches!(self.wait, Wait::Write(_)) && !self.has_later_requests() && !has_further_task
    }

    /// True while a reader thread works on the next reply.
    pub fn awaits_reader(&self) -> bool {
        matches!(self.wait, Wait::ColdWindow(_) | Wait::Read(ReadWait::Readers { .. }))
    }

    /// True while the client is in the queues of keys, or has not taken the element that it got.
    pub fn is_blocked_on_keys(&self) -> bool {
        matches!(&self.wait, Wait::Pop(pop) if pop.blocked_id().is_some())
    }

    /// True if the node may send messages to the client at any time: the client listens to
    /// channels, tracks keys, wants notices or is a replica.
    pub fn listens(&self) -> bool {
        let profile = self.profile();
        profile.topics != [0; 4]
            || profile.is_replica
            || profile.redirect.is_some()
            || profile.move_notice != MoveNotice::None
            || profile.takes_role_reminders()
    }
}
