//! A connection must never block, so each wait for the node is a state. A connection has one such
//! state: the [`Wait`] of its oldest run (a batch of commands), or of its request to the node.
//!
//! Each kind of wait is a small state machine with two steps. `poll` goes on as far as it can, and
//! may ask the shell for a request. `take` takes the answer to that request. Both return the front
//! end's next task, or `None` to be polled again at once. A wait ends by giving its result to the
//! connection, which writes the replies and becomes idle.
//!
//! | module | waits for |
//! |---|---|
//! | `admission` | the end of CLIENT PAUSE, of the node's start, or of a lack of memory |
//! | `users_check` | the latest users, at a node that may lag |
//! | `writing` | the commit of a write, or the stamps of eventual writes |
//! | `polling` | the reads that show that a pop or a delivery would find nothing |
//! | `reading`, `read_pass` | a ReadIndex, and then executes the reads |
//! | `read_tasks`, `cold_window` | reader threads, which load cold values and run slow reads |
//! | `scripting` | a job of scripts |
//! | `node_requests` | chooses the wait of a command that only the node can answer |
//! | `popping`, `searching`, `events`, `exchange` | the results of such commands |
//! | `rdb`, `psync` | the pieces of an RDB file, and the stream for a replica of Redis |
//! | `shell_requests`, `retrying` | the final answer to a wait's request |

pub mod admission;
pub mod cold_window;
mod events;
mod exchange;
mod node_requests;
pub mod polling;
pub mod popping;
mod psync;
mod rdb;
mod read_pass;
pub mod read_tasks;
pub mod reading;
pub mod retrying;
pub mod scripting;
mod searching;
mod shell_requests;
pub mod users_check;
pub mod writing;

use std::mem;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, Unserved};
use nodesync_protocol::{NodeRequest, Reply, UnblockMode};

use self::cold_window::ColdWindow;
use self::events::AwaitedEvent;
use self::exchange::Exchange;
use self::polling::PollWait;
use self::popping::PopWait;
use self::psync::PsyncWait;
use self::rdb::RdbTransfer;
use self::reading::ReadWait;
use self::scripting::JobWait;
use self::searching::SearchWait;
use self::writing::WriteWait;
use super::runs::phase::{Phase, SentAs};
use super::{Connection, Next};
use crate::chunks::StampChunks;
use crate::completion::ClientAnswer;
use crate::forwarding::forwarded::ForwardedRequest;
use crate::node_view::{NodeView, RunKind, Signal};
use crate::shell::Request;

/// The reply to a blocked command that `CLIENT UNBLOCK … ERROR` has ended.
const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// The reply to a command whose user's permissions have changed while it waited.
const OTHER_RIGHTS: &str = "NOPERM the rights of this user have changed: ask again";

/// What a connection waits for.
#[derive(Default)]
pub(crate) enum Wait {
    /// The connection takes its next requests.
    #[default]
    Idle,
    /// A placeholder while [`Connection::step`] has moved the real wait out of the connection.
    Stepping,
    /// The connection closes without a reply.
    Closing,

    /// The oldest run is launched, and begins its own wait once the node admits it.
    Launched,
    /// The node has not admitted this batch yet. Within its run, a long batch would count for
    /// `--max-client-memory` beside the received bytes of its request.
    HeldWrite(Bytes),
    Read(ReadWait),
    Write(WriteWait),
    Poll(Box<PollWait>),
    /// A run of eventual writes is stamped chunk by chunk.
    Stamp(StampChunks),
    Job(JobWait),

    /// This request is answered, or begins one of the next waits, once the node admits it.
    NodeRequest(Box<NodeRequest>),
    /// A command needs to know the cluster's feature level.
    Level,
    Pop(Box<PopWait>),
    Search(Box<SearchWait>),
    Rdb(RdbTransfer),
    Psync(Box<PsyncWait>),
    Event(AwaitedEvent),
    Exchange(Exchange),

    /// A reader thread writes the next part of a reply.
    ColdWindow(Box<ColdWindow>),
    /// A long request needs working memory before more of it is read.
    Memory,
    /// The client has sent a wrong password, and is delayed before it gets the error.
    WrongPassword,
}

impl Wait {
    /// The wait of an early run whose request is sent already.
    pub fn for_answer(way: &SentAs) -> Wait {
        match way {
            SentAs::ReadIndex => Wait::Read(ReadWait::Strong),
            SentAs::Log(commands) => Wait::Write(WriteWait::Whole(commands.clone())),
            SentAs::Job(_) => Wait::Job(JobWait::default()),
            SentAs::Exclusive => unreachable!("no run is sent early like that"),
        }
    }

    /// Continues the wait.
    #[inline(always)]
    fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        match self {
            Wait::Launched => self.begin_run(conn, view),
            Wait::HeldWrite(batch) => {
                let batch = mem::take(batch);
                self.begin_write(conn, view, batch)
            }
            Wait::Read(read) => read.poll(conn, view),
            Wait::Write(write) => write.poll(conn, view),
            Wait::Poll(poll) => poll.poll(conn, view),
            Wait::Stamp(chunks) => Some(Next::Ask(Request::Stamp(chunks.send(view.store())))),
            Wait::Job(job) => job.poll(conn, view),
            Wait::NodeRequest(_) => self.begin_node_request(conn, view),
            Wait::Level => admission::await_level(conn, view),
            Wait::Pop(pop) => pop.poll(conn, view),
            Wait::Search(search) => search.poll(conn, view),
            Wait::Rdb(transfer) => transfer.poll(conn, view),
            Wait::Psync(replica) => replica.poll(conn, view),
            Wait::Event(event) => event.poll(conn, view),
            Wait::ColdWindow(window) => window.poll(conn, view),
            Wait::Memory => admission::await_memory(conn, view),
            Wait::WrongPassword => admission::delay_wrong_password(conn, view),
            Wait::Closing => Some(Next::Close),
            Wait::Idle | Wait::Stepping | Wait::Exchange(_) => {
                unreachable!("this wait has nothing to continue")
            }
        }
    }

    /// Takes the answer to the wait's request. The next request comes only from the next poll.
    #[inline(always)]
    fn take(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        match self {
            Wait::Launched | Wait::HeldWrite(_) | Wait::NodeRequest(_) => {
                conn.finish_users_check(view, &answer);
                None
            }
            Wait::Read(read) => read.take(conn, view, answer),
            Wait::Write(write) => write.take(conn, view, answer),
            Wait::Poll(poll) => poll.take(conn, view, answer),
            Wait::Stamp(chunks) => writing::take_stamps(conn, view, chunks, &answer),
            Wait::Job(job) => job.take(conn, view, answer),
            Wait::Level => admission::take_level(conn, view, &answer),
            Wait::Pop(pop) => pop.take(conn, view, answer),
            Wait::Search(search) => search.take(conn, view, answer),
            // After its ReadIndex, a copy has every write that was acknowledged before the command.
            Wait::Rdb(_) | Wait::Psync(_) if matches!(answer, ClientAnswer::MayRead) => None,
            Wait::Rdb(_) => conn.reply(view, Reply::Unserved(answer.unserved())),
            Wait::Psync(replica) => replica.refuse(conn, view, &answer.unserved().to_string()),
            Wait::Exchange(exchange) => exchange.take(conn, view, answer),
            _ => unreachable!("this wait has made no request"),
        }
    }

    /// Begins the wait of the launched run, unless the node holds it back.
    #[inline(always)]
    fn begin_run(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let mut read = match conn.run().kind() {
            RunKind::Write => {
                let batch = conn.runs.current.take_batch(conn.repeats_keys());
                return self.begin_write(conn, view, batch);
            }
            _ if let Some(hold) = admission::hold_of_run(conn, view, &[]) => {
                return hold.apply_to_run(conn, view);
            }
            RunKind::Read => ReadWait::Strong,
            RunKind::LocalRead => ReadWait::Local,
            RunKind::Stamp => return writing::begin_stamps(conn, view),
            RunKind::Script => return conn.begin_wait(Wait::Job(JobWait::default())),
        };
        let next = read.poll(conn, view);
        *self = Wait::Read(read);
        next
    }

    #[inline(always)]
    fn begin_write(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        batch: Bytes,
    ) -> Option<Next> {
        if let Some(hold) = admission::hold_of_run(conn, view, &batch) {
            *self = Wait::HeldWrite(batch);
            return hold.apply_to_run(conn, view);
        }
        if conn.has_polled_in_vain
            && let Some(poll) = PollWait::of(conn, view, &batch)
        {
            *self = Wait::Poll(poll);
            return None;
        }
        let (write, next) = WriteWait::begin(conn, view, batch);
        *self = Wait::Write(write);
        next
    }

    /// The memory that the wait holds for its commands.
    #[inline]
    pub fn own_bytes(&self) -> usize {
        match self {
            Wait::Stamp(chunks) => chunks.own_bytes(),
            Wait::Pop(pop) => pop.own_bytes(),
            _ => 0,
        }
    }
}

/// The transitions between waits.
impl Connection {
    /// Runs one step of the wait, which needs the whole connection. The wait goes on afterwards,
    /// unless the step has ended it or has begun another wait.
    #[inline(always)]
    fn step(
        &mut self,
        step: impl FnOnce(&mut Wait, &mut Connection) -> Option<Next>,
    ) -> Option<Next> {
        let mut wait = mem::replace(&mut self.wait, Wait::Stepping);
        let next = step(&mut wait, self);
        if matches!(self.wait, Wait::Stepping) {
            self.begin_wait(wait);
        }
        next
    }

    /// Replaces the connection's wait. The new wait is polled next.
    #[inline(always)]
    pub(super) fn begin_wait(&mut self, wait: Wait) -> Option<Next> {
        if matches!(self.wait, Wait::Idle | Wait::Stepping) {
            // These states own nothing, but an assignment would call the drop of a `Wait`.
            mem::forget(mem::replace(&mut self.wait, wait));
        } else {
            self.wait = wait;
        }
        None
    }

    /// Begins the turn of an early run: one that was launched, and perhaps sent and answered, while
    /// older runs were waiting.
    pub(super) fn resume(&mut self, view: &impl NodeView) -> Option<Next> {
        let phase = self.runs.resume();
        self.forbid_caching_linked();
        // An unsent run begins like any other.
        let way = phase.way()?;
        if matches!(way, SentAs::Log(_)) && self.has_tracked_writes() {
            self.own_changes = Some(Vec::new());
        }
        self.launched = self.run().launched_early_at.unwrap_or(self.launched);
        self.wait = Wait::for_answer(way);
        match phase {
            Phase::Sent(request) => self.runs.await_answer(request),
            Phase::Answered(_, answer) => return self.take(view, answer),
            _ => {}
        }
        None
    }

    /// Writes the output. Once it is written, waits for the next window of a reply that a reader
    /// thread or another group produces.
    #[cold]
    pub(super) fn flush_or_await_window(&mut self) -> Option<Next> {
        if let Some(reply) = self.responder.writer.take_cold() {
            return self.begin_wait(Wait::ColdWindow(Box::new(ColdWindow::new(reply))));
        }
        let Some(id) = self.responder.writer.awaited_remote() else { return Some(Next::Flush) };
        let window = ForwardedRequest::Window(id, self.profile().protocol);
        self.exchange(Exchange::Window, Request::Forwarded(window))
    }

    /// Returns `wait`, or a flush if the client has yet to get earlier replies.
    pub(super) fn after_flush(&mut self, wait: Next) -> Next {
        if self.responder.writer.new_len() == 0 {
            return wait;
        }
        // A client that does not read would miss its turn for working memory, and hold up the
        // queue.
        self.memory_place.leave();
        Next::Flush
    }

    /// Sleeps until the node wakes the client, but at most until this time.
    fn sleep_until(&mut self, until: Now) -> Option<Next> {
        Some(self.after_flush(Next::Wait(until)))
    }

    /// Sleeps while another thread works for the client. That thread has time-outs of its own, so
    /// any distant time will do.
    fn sleep_until_woken(&mut self, view: &impl NodeView) -> Option<Next> {
        self.sleep_until(view.now() + self.request_timeout)
    }

    /// Sleeps until this time at the latest, and then begins this request anew.
    fn hold_request(&mut self, request: NodeRequest, until: Now) -> Option<Next> {
        self.wait = Wait::NodeRequest(Box::new(request));
        self.sleep_until(until)
    }

    /// Closes the connection without a reply to the commands that wait.
    fn disconnect(&mut self) -> Option<Next> {
        self.retry = None;
        self.begin_wait(Wait::Closing)
    }

    /// Adds the time of a wait that has just ended to the statistics of its commands.
    fn done(&mut self, view: &impl NodeView) -> Option<Next> {
        self.note_time(view);
        None
    }

    /// Ends a request to the node with this reply.
    fn reply(&mut self, view: &impl NodeView, reply: Reply) -> Option<Next> {
        self.finish_ask(reply);
        self.done(view)
    }

    /// Ends the wait for an event with this reply, unless CLIENT UNBLOCK wants an error.
    fn end_wait(&mut self, view: &impl NodeView, reply: Reply) {
        let is_error = view.unblocked() == Some(UnblockMode::WithError);
        view.end_wait();
        self.finish_ask(if is_error { Reply::error(UNBLOCKED) } else { reply });
    }

    /// True if the connection closes instead of replying with this error. Only a closed connection
    /// makes a Sentinel client look for the master again, and a Celery worker even exits after an
    /// error.
    fn must_rediscover(&self, view: &impl NodeView, unserved: Unserved) -> bool {
        unserved == Rejected::NoQuorum.into() && view.must_rediscover(self.profile())
    }

    /// Ends a run that is not served. The reason becomes the reply to each command.
    fn fail_run(&mut self, view: &impl NodeView, why: Unserved) -> Option<Next> {
        self.note_unserved(view, why);
        self.finish_write(Err(why), None);
        self.done(view)
    }

    /// Does the bookkeeping for a run that is not served.
    fn note_unserved(&mut self, view: &impl NodeView, unserved: Unserved) {
        if unserved.is_oom() {
            view.count_refused_for_memory(self.run().command_count() as u64);
        }
        self.end_tracked_writes(view);
    }
}

/// True if the node `lags`. In that case its next [`Signal::Progress`] wakes the client.
#[inline]
fn must_await_progress(view: &impl NodeView, lags: impl Fn() -> bool) -> bool {
    if !lags() {
        return false;
    }
    view.wake_at(&Signal::Progress);
    // The event may have come just before the client has registered.
    lags()
}

/// The time to compare with a wait's deadline. After CLIENT UNBLOCK, or while the node stops, it
/// lies after every deadline.
fn waiting_time(view: &impl NodeView) -> Now {
    if view.is_stopping() || view.unblocked().is_some() { Now(u64::MAX) } else { view.now() }
}
