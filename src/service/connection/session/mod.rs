//! One client connection as a value: bytes of the client go in, work for the node and bytes for the
//! client come out. A session never waits, and knows neither sockets nor time. So a blocking thread
//! and a loop that serves many connections use the same code.
//!
//! The driver's loop:
//!
//! ```text
//! loop {
//!     match session.next() {
//!         Wait              => write output(); read into space(), then filled(n)
//!         WaitFor(time)     => the same, but go on if nothing comes in this time
//!         AwaitMemory       => wait until reserve_request(), or give_up_request()
//!         Flush             => write output()
//!         Write { .. }      => propose the commands, then finish_write(outcomes, leader)
//!         Read              => wait for a ReadIndex, then finish_read(access to the store)
//!         Stamp { writes }  => have them stamped, then finish_stamp(existed, stamper)
//!         ReadLocal         => finish_read(access to the state of this node)
//!         Script { .. }     => run take_job(), then finish_job(its end)
//!         Resume            => finish the oldest run that next_ahead() has launched
//!         Ask(question)     => finish_ask(answer)
//!         Delay(failures)   => wait a while, write nothing meanwhile
//!         Pause(time)       => the same for this time
//!         Close             => write output(), close
//!     }
//! }
//! ```
//!
//! A request passes these parts. Each has private fields, and knows nothing of the session:
//!
//! | part | holds |
//! |---|---|
//! | `RequestReader` | the received bytes, and the words of the first request |
//! | `LongRequest` | the working memory of a long request |
//! | `IndexChecks` | the check of an index that some writes of search need first |
//! | `Transaction` | the watched keys, and the commands since MULTI |
//! | `Router` | the choice of a command's route |
//! | `RunQueue` | the requests that have no reply yet, in batches called runs |
//! | [`Responder`] | the results and the question that replies wait for |
//! | its `ReplyWriter` | the output, and the rest of a long reply |
//!
//! The session itself only passes requests from part to part, and knows which work is in progress.
//!
//! Rules:
//! - Replies leave in the order of the requests. Successive commands with the same route share a
//!   run, with the requests between them that need no store (PING, MULTI, a wrong argument). A
//!   barrier (INFO, AUTH, BLPOP) stays unread until all requests before it are answered.
//! - `next` returns `Wait` until its work is finished. Meanwhile `next_ahead` launches later runs.
//! - [`Limits`](nodesync_protocol::Limits) and the bytes that the client has sent bound the memory.
//!   If a client does not read its replies, the driver stops serving it: it calls `next` only when
//!   the output is written.

mod ahead;
mod audit;
mod counting;
mod deferred;
mod dispatch;
mod exec;
mod exec_reply;
mod finish;
mod first_lines;
mod index_check;
mod large_calls;
mod late_reads;
mod launched_run;
mod long_request;
mod messages;
mod parked;
mod pushes;
mod redirect;
mod remote;
mod replica;
mod reply_sizes;
mod reply_writer;
mod request_reader;
mod requests;
mod responder;
mod router;
mod run;
mod run_queue;
mod scripts;
mod slow_calls;
mod tracking;
mod transaction;
mod watched;
mod work;

pub use launched_run::LaunchedRun;
pub use long_request::{DecodingWait, Upload};
pub use parked::ParkedSession;
pub use reply_sizes::ValueSize;
pub use responder::Responder;

pub use self::work::Work;
use std::sync::Arc;

use nodesync_commands::table::{Reply, ReplyShape};
use nodesync_protocol::admission::too_long;
use nodesync_protocol::command::NodeRequest;
use nodesync_protocol::connection::state::{ConnState, Profile};
use nodesync_protocol::framing::Protocol;
use nodesync_protocol::framing::input::{IDLE_BYTES, KEEP_BYTES};
use nodesync_protocol::framing::output::Output;
use nodesync_protocol::framing::resp::{Rest, TooLong};
use nodesync_protocol::server::info::{Limits, ServerInfo};
use nodesync_protocol::server::renames::Renames;

use crate::connection::session::counting::save_requests;
use crate::connection::session::index_check::IndexChecks;
use crate::connection::session::long_request::LongRequest;
use crate::connection::session::request_reader::{BadFrame, RequestReader};
use crate::connection::session::router::Router;
use crate::connection::session::run::Phase;
use crate::connection::session::run_queue::RunQueue;
use crate::connection::session::transaction::Transaction;

/// One client connection. The module's text shows the loop that drives it.
pub struct Session {
    conn: ConnState,
    reader: RequestReader,
    long: LongRequest,
    index_checks: IndexChecks,
    transaction: Transaction,
    router: Router,
    runs: RunQueue,
    responder: Responder,
    in_progress: InProgress,
    /// After a request has asked for the feature level: true if the node has found it. The requests
    /// that have come with that one share the answer, or each would wait for a time-out of its own.
    has_found_level: Option<bool>,
    /// True once the client has sent a line that no health check sends.
    is_by_hand: bool,
}

/// The work that the driver has taken and not finished yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InProgress {
    Nothing,
    /// The commands of the oldest run.
    Run,
    Ask(ReplyShape),
    /// A question whose answer is no reply. Its request stays in the input, and is taken again.
    Check(Checked),
}

/// The subject of a question that precedes a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Checked {
    /// The feature level of the cluster.
    Level,
    /// The index that the request changes.
    Index,
    /// A query in the transaction of an EXEC.
    Query,
}

/// What happened to the first request in the input.
enum Taken {
    /// The request is answered, or has joined the run.
    Done,
    /// The request stays in the input: it is incomplete, or waits for the run before it.
    NotYet,
    /// The request needs an answer of the node.
    Ask(NodeRequest),
}

impl Session {
    /// A new connection. `id` is its number on this node, which CLIENT ID returns.
    pub fn new(id: u64, server_info: Arc<ServerInfo>) -> Session {
        Session::of(ConnState::new(id, server_info))
    }

    fn of(conn: ConnState) -> Session {
        Session {
            responder: Responder::new(conn.server_info.output_bytes_max()),
            conn,
            reader: RequestReader::default(),
            long: LongRequest::default(),
            index_checks: IndexChecks::default(),
            transaction: Transaction::default(),
            router: Router::default(),
            runs: RunQueue::default(),
            in_progress: InProgress::Nothing,
            has_found_level: None,
            is_by_hand: false,
        }
    }

    /// The state of the connection.
    #[inline]
    pub fn conn(&self) -> &ConnState {
        &self.conn
    }

    /// The node's `rename-command`.
    pub fn renames(&self) -> &Renames {
        &self.conn.server_info.access.renames
    }

    /// The state of the connection, for changes from outside of its commands.
    #[inline]
    pub fn conn_mut(&mut self) -> &mut ConnState {
        &mut self.conn
    }

    /// The oldest run, whose work the driver has taken.
    #[inline]
    pub fn run(&self) -> LaunchedRun<'_> {
        LaunchedRun::of(self.runs.current())
    }

    /// The run at this position, up to [`Session::later_runs`]. The oldest one is at 0.
    pub fn run_at(&self, at: usize) -> LaunchedRun<'_> {
        LaunchedRun::of(self.runs.at(at))
    }

    /// The replies that are not sent yet.
    #[inline]
    pub fn responder(&self) -> &Responder {
        &self.responder
    }

    /// Those replies, to add memory or raw bytes to them.
    #[inline]
    pub fn responder_mut(&mut self) -> &mut Responder {
        &mut self.responder
    }

    /// The free space for the client's bytes, at least 4 KiB unless memory has run out. Ask for it
    /// before each read. It grows only as the bytes of a large value arrive, and shrinks
    /// afterwards.
    pub fn space(&mut self) -> &mut [u8] {
        save_requests(&mut self.conn, &self.reader);
        self.responder.output().shrink_to(KEEP_BYTES);
        self.reader.space(self.conn.profile.protocol)
    }

    /// Adds the first `len` bytes of the space to the input.
    ///
    /// # Panics
    /// If the space was shorter.
    pub fn filled(&mut self, len: usize) {
        self.reader.filled(len);
    }

    /// The number of received bytes that no request has consumed yet.
    pub fn input_len(&self) -> usize {
        self.reader.len()
    }

    /// Frees the spare capacity of the buffers. Call it only while no request waits for a reply.
    pub fn trim_buffers(&mut self) {
        save_requests(&mut self.conn, &self.reader);
        self.reader.trim_idle();
        self.runs.current_mut().trim();
        self.conn.calls.trim();
        self.responder.output().shrink_to(IDLE_BYTES);
    }

    /// Like [`Session::trim_buffers`], but it keeps no space for the next read or reply.
    pub fn fit_buffers(&mut self) {
        self.trim_buffers();
        self.reader.fit();
        self.responder.output().shrink_to(0);
    }

    /// Frees the received bytes. The session closes after the runs that are under way.
    pub fn drop_input(&mut self) {
        self.reader.free();
        self.conn.close();
    }

    /// Notes that the node has no memory for more of the first lines, after `WaitFor`.
    pub fn stop_reading_ahead(&mut self) {
        self.reader.stop_reading_ahead();
    }

    /// Notes that the client sends no more. Call it when its bytes have ended and `next` has
    /// returned `Wait`. Returns true if there is one more request: the last line counts without a
    /// line feed too, as `printf 'GET k' | nc` sends it (POSIX: an incomplete line). Then call
    /// `next` until it returns `Close`.
    pub fn end_input(&mut self) -> bool {
        let is_undecided = self.conn.profile.protocol == Protocol::Undecided;
        if is_undecided && !self.reader.is_empty() {
            self.conn.set_protocol(Protocol::Line);
        }
        let is_line = self.conn.profile.protocol == Protocol::Line;
        if !is_line || self.reader.has_ended() || self.reader.is_empty() {
            return false;
        }
        save_requests(&mut self.conn, &self.reader);
        self.reader.end_last_line()
    }

    /// The next work for the driver. Call it until it returns `Wait` or `Close`.
    #[expect(clippy::should_implement_trait, reason = "a session is no iterator: it never ends")]
    pub fn next(&mut self) -> Work {
        if self.in_progress != InProgress::Nothing {
            return Work::Wait;
        }
        if self.responder.resume(&mut self.runs, &mut self.transaction, &mut self.conn) {
            return Work::Flush;
        }
        if self.responder.has_question()
            && let Some((question, shape)) = self.responder.take_question()
        {
            self.in_progress = InProgress::Ask(shape);
            return Work::Ask(question);
        }
        self.settle();
        if self.runs.has_others() && self.runs.current().is_empty() {
            self.advance();
            return self.next();
        }
        self.conn.follow_users();
        loop {
            // Delay the client before the reply is written, so that each guess of a password costs
            // this time.
            if std::mem::take(&mut self.conn.owes_delay) {
                return Work::Delay { wrong_passwords: self.conn.wrong_passwords };
            }
            if let Some(pause) = self.conn.pause.take() {
                return Work::Pause(pause);
            }
            // After QUIT or a protocol error: answer the earlier requests, and drop the later ones.
            if self.runs.current().is_empty() && self.conn.closing {
                self.reader.clear();
                return Work::Close;
            }
            // Back pressure: make no more output before the client has read some of it.
            if self.responder.writer().is_full() {
                return Work::Flush;
            }
            // The run was launched ahead, or only a part of it has been answered.
            if self.runs.current().phase != Phase::Open {
                return self.launch();
            }
            // Without pipelines, every other call finds no bytes.
            if self.reader.is_empty() && !self.reader.is_skipping() {
                return self.launch();
            }
            match self.take_request() {
                // A request that has joined the run has changed nothing that is checked above.
                Taken::Done if self.runs.current().has_commands() && self.reader.is_empty() => {
                    return self.launch();
                }
                Taken::Done => {}
                // No further request can join the run: launch it.
                Taken::NotYet => return self.launch(),
                Taken::Ask(question) => {
                    // A long transaction needs its permit after the check.
                    if !matches!(self.in_progress, InProgress::Check(_)) {
                        self.long.release();
                    }
                    return Work::Ask(question);
                }
            }
        }
    }

    /// The output, which the driver writes to the client.
    pub fn output(&mut self) -> &mut Output {
        self.responder.output()
    }

    /// Continues although the client does not read. Some clients send a whole pipeline before they
    /// read, and both sides would wait for ever. So the output keeps the replies. Once it has
    /// `bytes_max` and no reply is partly written, the session ends with an error, and this returns
    /// true.
    pub fn buffer_unread(&mut self, bytes_max: usize) -> bool {
        let unread = self.responder.keep_unread();
        let is_between = !self.runs.owes_replies()
            && !self.responder.writer().is_within_reply()
            && !self.responder.has_question();
        let may_end = is_between && self.in_progress == InProgress::Nothing && !self.conn.closing;
        let ends = unread >= bytes_max && may_end;
        if ends {
            self.end_with(Some(Reply::error(format!(
                "ERR {bytes_max} bytes of replies are not read: read while you send. This command \
                 and all after it are not done"
            ))));
        }
        ends
    }

    /// The memory of this session, without the values that it shares with the store.
    pub fn own_bytes(&self) -> usize {
        let replies = self.responder.own_bytes();
        let commands = self.runs.current().own_bytes()
            + self.transaction.own_bytes()
            + self.conn.calls.own_bytes();
        let topics = self.conn.topics.own_bytes() + self.conn.caching.own_bytes();
        self.reader.own_bytes() + commands + replies + topics + self.runs.later_bytes()
    }

    /// The capacity of long blocks that no byte has touched yet. It is not resident, and
    /// [`Session::own_bytes`] leaves it out.
    pub fn untouched_bytes(&self) -> usize {
        self.reader.untouched_bytes() + self.transaction.untouched_bytes()
    }

    /// Lets the session look up the sizes of values. Without that, all replies count as short.
    pub fn set_sizes(&mut self, value_size: ValueSize) {
        self.runs.set_sizes(value_size);
    }

    /// The bounds of this session.
    pub fn limits(&self) -> &Limits {
        &self.conn.server_info.limits
    }

    /// The connection's description of itself.
    pub fn profile(&self) -> &Profile {
        &self.conn.profile
    }

    /// Gives the run to the driver. Without a run, the driver waits for more bytes.
    fn launch(&mut self) -> Work {
        if self.long.is_possible(&self.reader)
            && let Some(work) = self.admit_long_request()
        {
            return work;
        }
        if self.runs.current().is_empty() {
            if let Some(pause) = self.reader.take_pause() {
                return Work::WaitFor(pause);
            }
            self.has_found_level = None;
            return if self.reader.has_ended() { Work::Close } else { Work::Wait };
        }
        self.in_progress = InProgress::Run;
        if self.runs.current().phase == Phase::Ahead {
            self.runs.current_mut().phase = Phase::Launched;
            return Work::Resume;
        }
        // The line protocol repeats the key of a SET in its reply, so the run must keep its
        // commands.
        let keep = self.conn.profile.protocol == Protocol::Line;
        self.runs.current_mut().launch(keep, self.conn.node.clock)
    }

    /// Takes the first request in the input.
    fn take_request(&mut self) -> Taken {
        if self.reader.is_skipping() {
            return self.drop_refused();
        }
        let is_mixed = self.runs.current().is_mixed() || self.runs.has_others();
        if is_mixed && (self.runs.current().is_closed() || self.runs.expects_long_replies()) {
            return Taken::NotYet;
        }
        let len = match self.reader.frame(&mut self.conn) {
            Ok(Some(len)) => len,
            Ok(None) => return Taken::NotYet,
            // Replies keep the order of the requests. That includes the reply to a protocol error.
            Err(_) if self.runs.owes_replies() => return Taken::NotYet,
            Err(BadFrame::TooLong(word)) => return self.refuse_long(word),
            Err(BadFrame::Unbalanced(len)) => {
                let text = "ERR unbalanced quotes: close the quote, and put a blank after it";
                return self.refuse_request(len, Reply::error(text));
            }
            Err(BadFrame::Last(reply)) => return self.end_with(reply),
        };
        if self.reader.word_count() == 0 {
            self.consume(len);
            return Taken::Done;
        }
        if is_mixed && exec::awaits_database(&self.reader, &self.conn) {
            return Taken::NotYet;
        }
        if self.conn.node.foreign_slots.is_some()
            && let Some(moved) =
                redirect::moved(self.reader.request(), &self.transaction, &self.runs, &self.conn)
        {
            return self.reply_now(len, None, Ok(moved));
        }
        self.execute(len)
    }

    /// Closes the connection after this reply.
    fn end_with(&mut self, last_reply: Option<Reply>) -> Taken {
        if let Some(reply) = last_reply {
            self.responder.put(ReplyShape::Plain, reply, &mut self.conn);
        }
        self.conn.closing = true;
        Taken::Done
    }

    /// Refuses the first request in the input because of this word. The reply follows once the rest
    /// of the request has come.
    fn refuse_long(&mut self, word: TooLong) -> Taken {
        let reply = too_long(self.reader.request(), word, self.limits());
        self.transaction.spoil();
        self.skip_request(word.at, Rest::new(word), reply);
        Taken::Done
    }

    /// Refuses an incomplete request, of which `parsed_len` bytes are parsed.
    fn skip_request(&mut self, parsed_len: usize, rest: Rest, reply: Reply) {
        self.transaction.note_skipped(self.reader.request());
        self.note_call(None);
        self.consume(parsed_len);
        self.reader.refuse(rest, reply);
    }

    /// Drops the part of a refused request that has come. At its end, sends the reply.
    fn drop_refused(&mut self) -> Taken {
        match self.reader.skip_refused() {
            Ok(Some(reply)) => {
                self.responder.put(ReplyShape::Plain, reply, &mut self.conn);
                Taken::Done
            }
            Ok(None) => Taken::NotYet,
            Err(last_reply) => self.end_with(Some(last_reply)),
        }
    }

    /// Removes the first request from the input.
    #[inline(always)]
    fn consume(&mut self, len: usize) {
        self.reader.consume(len, self.conn.profile.protocol);
        self.conn.calls.consume(len);
    }
}
