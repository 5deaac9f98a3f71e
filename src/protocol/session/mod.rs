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
//! | `Transaction` | the watched keys, and the commands since MULTI |
//! | `RunQueue` | the requests that have no reply yet, in batches called runs |
//! | `ReplyWriter` | the output, and the rest of a long reply |
//!
//! Rules:
//! - Replies leave in the order of the requests. Successive commands with the same route share a
//!   run, with the requests between them that need no store (PING, MULTI, a wrong argument). A
//!   barrier (INFO, AUTH, BLPOP) stays unread until all requests before it are answered.
//! - `next` returns `Wait` until its work is finished. Meanwhile `next_ahead` launches later runs.
//! - [`Limits`](crate::Limits) and the bytes that the client has sent bound the memory.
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
mod long_request;
mod messages;
mod pushes;
mod redirect;
pub(super) mod remote;
mod reply_sizes;
mod reply_writer;
mod request_reader;
mod requests;
mod run;
mod run_queue;
mod scripts;
mod sentinel_port;
mod slow_calls;
mod tracking;
mod transaction;
mod watched;
pub(super) mod work;

pub use reply_sizes::ValueSize;
pub use run::LONG_BATCH_BYTES;

use std::sync::Arc;

use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{Level, NodeId, Outcome, Rejected, UnixTime, Value};
use nodesync_commands::Command;
use nodesync_commands::table::{Reply, ReplyShape};

use crate::admission::too_long;
use crate::command::Question;
use crate::connection::state::{ConnState, Profile};
use crate::connection::topics::Listening;
use crate::connection::tracking::{RunKeys, Tracking};
use crate::framing::Protocol;
use crate::framing::input::KEEP_BYTES;
use crate::framing::output::Output;
use crate::framing::resp::{Rest, TooLong};
use crate::server::info::{Limits, ServerInfo};
use crate::session::exec_reply::ExecReply;
use crate::session::long_request::LongRequest;
use crate::session::reply_writer::ReplyWriter;
use crate::session::request_reader::{BadFrame, RequestReader};
use crate::session::run::Phase;
use crate::session::run_queue::RunQueue;
use crate::session::transaction::Transaction;
use crate::session::work::Work;

/// One client connection. The module's text shows the loop that drives it.
pub struct Session {
    conn: ConnState,
    reader: RequestReader,
    long: LongRequest,
    /// True once the client has sent a line that no health check sends.
    is_by_hand: bool,
    runs: RunQueue,
    transaction: Transaction,
    index_check: Option<Box<index_check::IndexCheck>>,
    audited: audit::AuditedRequest,
    in_progress: InProgress,
    /// The results of writes whose replies wait for space in the output, or for `question`.
    unreplied: Option<WriteResults>,
    /// The question to the node whose answer the next reply needs.
    question: Option<(Question, ReplyShape)>,
    /// The transaction that has asked it.
    asking: Option<Box<ExecReply>>,
    /// The leader, which the line protocol names in its reply to a SET within a job.
    leader: Option<NodeId>,
    writer: ReplyWriter,
    /// The number of its jobs so far.
    jobs: u64,
    /// The number of commands up to the latest forwarded eventual write, if more had arrived.
    forwarded_stamp_end: Option<u64>,
    /// The number of replaced tracking options that the node keeps for its requests in flight.
    former_trackings: usize,
    /// True while the front end holds the memory of replies that wait for space in the output.
    owes_flush: bool,
    /// After a request has asked for the feature level: true if the node has found it. The requests
    /// that have come with that one share the answer, or each would wait for a time-out of its own.
    has_found_level: Option<bool>,
    /// True while the node is loading, and may find a higher feature level.
    is_level_pending: bool,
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

/// The outcomes of writes.
#[derive(Default)]
struct WriteResults {
    /// The position in the run after the last command that they answer.
    end: usize,
    outcomes: std::vec::IntoIter<Outcome>,
    /// Scripts have replies instead.
    replies: std::vec::IntoIter<Reply>,
    /// The leader, or for eventual writes the node that has stamped them.
    by: Option<NodeId>,
}

/// What happened to the first request in the input.
enum Taken {
    /// The request is answered, or has joined the run.
    Done,
    /// The request stays in the input: it is incomplete, or waits for the run before it.
    NotYet,
    /// The request needs an answer of the node.
    Ask(Question),
}

impl Session {
    /// A new connection. `id` is its number on this node, which CLIENT ID returns.
    pub fn new(id: u64, server_info: Arc<ServerInfo>) -> Session {
        Session {
            writer: ReplyWriter::new(server_info.limits.output_bytes_max),
            conn: ConnState::new(id, server_info),
            reader: RequestReader::default(),
            long: LongRequest::default(),
            is_by_hand: false,
            runs: RunQueue::default(),
            transaction: Transaction::default(),
            index_check: None,
            audited: audit::AuditedRequest::default(),
            in_progress: InProgress::Nothing,
            unreplied: None,
            question: None,
            asking: None,
            leader: None,
            jobs: 0,
            forwarded_stamp_end: None,
            former_trackings: 0,
            owes_flush: false,
            has_found_level: None,
            is_level_pending: false,
        }
    }

    /// The free space for the client's bytes, at least 4 KiB unless memory has run out. Ask for it
    /// before each read. It grows only as the bytes of a large value arrive, and shrinks
    /// afterwards.
    pub fn space(&mut self) -> &mut [u8] {
        self.save_requests();
        self.writer.output().shrink_to(KEEP_BYTES);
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

    /// Frees the received bytes. The session closes after the runs that are under way.
    pub fn drop_input(&mut self) {
        self.reader.free();
        self.close();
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
        self.save_requests();
        self.reader.end_last_line()
    }

    /// The next work for the driver. Call it until it returns `Wait` or `Close`.
    #[expect(clippy::should_implement_trait, reason = "a session is no iterator: it never ends")]
    pub fn next(&mut self) -> Work {
        if self.in_progress != InProgress::Nothing {
            return Work::Wait;
        }
        self.writer.note_sent();
        if self.has_waiting_replies() {
            let added = self.writer.continue_reply();
            self.note_reply_part(added);
            if let Some(results) = self.unreplied.take() {
                self.write_replies(results);
            }
            if !self.has_waiting_replies() && std::mem::take(&mut self.owes_flush) {
                return Work::Flush;
            }
        }
        if self.question.is_some()
            && let Some((question, shape)) = self.question.take()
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
            if self.writer.is_full() {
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
                        self.long.permit = None;
                    }
                    return Work::Ask(question);
                }
            }
        }
    }

    /// The output, which the driver writes to the client.
    pub fn output(&mut self) -> &mut Output {
        self.writer.output()
    }

    /// The number of output bytes since the last write, or since [`Session::buffer_unread`].
    pub fn new_output(&self) -> usize {
        self.writer.new_len()
    }

    /// Continues although the client does not read. Some clients send a whole pipeline before they
    /// read, and both sides would wait for ever. So the output keeps the replies. Once it has
    /// `bytes_max` and no reply is partly written, the session ends with an error, and this returns
    /// true.
    pub fn buffer_unread(&mut self, bytes_max: usize) -> bool {
        let unread = self.writer.keep_unread();
        let is_between =
            !self.runs.owes_replies() && !self.writer.is_within_reply() && self.question.is_none();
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

    /// Ends all subscriptions, because the client leaves.
    pub fn end_listening(&mut self) -> Listening {
        self.conn.end_listening()
    }

    /// Sets the tracking options of the client, after the node has accepted them.
    pub fn set_tracking(&mut self, tracking: Option<Tracking>) {
        self.conn.set_tracking(tracking);
    }

    /// The keys of the current run, as far as the client's tracking needs them.
    pub fn run_keys(&self) -> &RunKeys {
        &self.runs.current().keys
    }

    /// The memory of this session, without the values that it shares with the store.
    pub fn own_bytes(&self) -> usize {
        let outcomes = self.unreplied.as_ref().map_or(&[][..], |held| held.outcomes.as_slice());

        let replies = self.writer.own_bytes() + size_of_val(outcomes);
        let commands = self.runs.current().own_bytes()
            + self.transaction.own_bytes()
            + self.conn.calls.own_bytes();
        let topics = self.conn.topics.own_bytes() + self.conn.caching.own_bytes();
        self.reader.own_bytes() + commands + replies + topics + self.runs.later_bytes()
    }

    /// Increases whenever the session begins to share values with the store. While it stays the
    /// same, the shared values can only become fewer, so the node need not visit them again.
    pub fn held_revision(&self) -> u64 {
        self.writer.held_revision()
    }

    /// Calls a function for each shared value in the output. The store may have replaced these
    /// values since.
    pub fn for_each_held(&self, mut visit: impl FnMut(&Value)) {
        self.writer.for_each_share(&mut visit);
        let outcomes = self.unreplied.as_ref().map_or(&[][..], |held| held.outcomes.as_slice());
        outcomes.iter().for_each(|outcome| outcome.for_each_value(&mut visit));
        let replies = self.unreplied.as_ref().map_or(&[][..], |held| held.replies.as_slice());
        replies.iter().for_each(|reply| reply.for_each_share(&mut visit));
    }

    /// Sets the refusal of commands that add data, while memory or disk space is missing.
    pub fn set_growth_refusal(&mut self, refusal: Option<Rejected>) {
        self.conn.growth_refusal = refusal;
    }

    /// Sets the cluster's feature level, which limits the commands that the log takes.
    /// `is_awaited`: the cluster is new and waits for its first level.
    pub fn set_level(&mut self, level: Level, is_awaited: bool) {
        self.conn.level = level;
        self.is_level_pending = is_awaited;
    }

    /// Sets whether databases other than 0 have keys, below the feature level that allows them.
    pub fn set_has_restored_databases(&mut self, has_any: bool) {
        self.conn.has_restored_databases = has_any;
    }

    /// Sets whether the cluster follows a source, as far as the node knows.
    pub fn set_is_following(&mut self, is_following: bool) {
        self.conn.is_following = is_following;
    }

    /// Lets the session look up the sizes of values. Without that, all replies count as short.
    pub fn set_sizes(&mut self, value_size: ValueSize) {
        self.runs.set_sizes(value_size);
    }

    /// Sets whether the node is a standby.
    pub fn set_is_at_standby(&mut self, is_at_standby: bool) {
        self.conn.is_at_standby = is_at_standby;
    }

    /// Sets whether the cluster has several groups.
    pub fn set_has_groups(&mut self, has_groups: bool) {
        self.conn.has_groups = has_groups;
    }

    /// Sets the current leader, before [`Session::finish_job`].
    pub fn set_leader(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
    }

    /// Sets the slots of other groups, for a slot-aware or eventual client.
    pub fn set_foreign_slots(&mut self, slots: SlotSet) {
        self.conn.foreign_slots = Some(slots);
    }

    /// Sets the time of the node's clock, from which the expiry of an eventual write counts.
    pub fn set_clock(&mut self, clock: UnixTime) {
        self.conn.clock = clock;
    }

    /// The number of commands that were refused because there was no memory for them.
    pub fn refused_for_memory(&self) -> u64 {
        self.conn.refused_for_memory
    }

    /// Closes the connection once all replies so far are written.
    pub fn close(&mut self) {
        self.conn.closing = true;
    }

    /// The bounds of this session.
    pub fn limits(&self) -> &Limits {
        &self.conn.server_info.limits
    }

    /// The connection's description of itself.
    pub fn profile(&self) -> &Profile {
        &self.conn.profile
    }

    /// Logs a new session in by the names in its client's verified certificate.
    pub fn log_in_by_certificate(&mut self, names: Vec<String>) {
        self.conn.certified_names = Some(names);
        self.conn.log_in_by_certificate();
    }

    /// True if the client has authenticated, or needs no password.
    pub fn is_authenticated(&self) -> bool {
        self.conn.profile.is_authenticated
    }

    /// The number of commands in the run that the driver has taken.
    pub fn commands_under_way(&self) -> usize {
        self.runs.current().end().saturating_sub(self.runs.current().answered())
    }

    /// The encoded commands of the [`Work::Write`] that the driver has taken. Empty if they were
    /// too long to copy.
    pub fn writes_under_way(&self) -> &[u8] {
        self.runs.current().unanswered()
    }

    /// The encoded commands of the [`Work::Read`] or [`Work::ReadLocal`] that the driver has taken.
    pub fn reads_under_way(&self) -> &[u8] {
        self.runs.current().unanswered()
    }

    /// Those reads, also one that stays out of the log. TYPE has the form that needs no value.
    pub fn next_reads(&self) -> impl Iterator<Item = Command<'_>> {
        self.runs.current().unlogged().into_iter().chain(self.runs.current().reads())
    }

    /// The same reads, also one that stays out of the log, encoded for another group.
    pub fn reads_for_other_group(&self) -> Vec<u8> {
        self.runs.current().for_other_group()
    }

    /// The command of the [`Work::Read`] or [`Work::ReadLocal`] that the driver has taken, if it
    /// reads the whole store. Such a command has a run of its own.
    pub fn unlogged_read_under_way(&self) -> Option<Command<'_>> {
        self.runs.current().unlogged()
    }

    /// Gives the run to the driver. Without a run, the driver waits for more bytes.
    fn launch(&mut self) -> Work {
        if (self.long.is_possible || self.reader.is_large())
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
        self.runs.current_mut().launch(keep, self.conn.clock)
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
        if is_mixed && self.awaits_database() {
            return Taken::NotYet;
        }
        if self.conn.foreign_slots.is_some()
            && let Some(slot) = self.moved_slot()
        {
            return self.redirect(len, slot);
        }
        self.execute(len)
    }

    /// Closes the connection after this reply.
    fn end_with(&mut self, last_reply: Option<Reply>) -> Taken {
        if let Some(reply) = last_reply {
            self.put(ReplyShape::Plain, reply);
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
                self.put(ReplyShape::Plain, reply);
                Taken::Done
            }
            Ok(None) => Taken::NotYet,
            Err(last_reply) => self.end_with(Some(last_reply)),
        }
    }

    /// True if the rights of the client's user have changed since its latest command.
    pub fn has_other_rights(&mut self) -> bool {
        let before = self.conn.profile.user.clone();
        self.conn.follow_users();
        self.conn.profile.user != before
    }

    /// Removes the first request from the input.
    #[inline(always)]
    fn consume(&mut self, len: usize) {
        self.reader.consume(len, self.conn.profile.protocol);
        self.conn.calls.consume(len);
    }

    /// Writes the reply to the next call, and counts it.
    fn put(&mut self, shape: ReplyShape, reply: Reply) {
        let error = match reply {
            // The most frequent replies need no look. An audited request gets one of these only for
            // a question or a transaction, and those callers have finished it.
            Reply::Bulk(_) | Reply::Array(_) | Reply::Null => None,
            Reply::Integer(_) => {
                self.audited.finish(&reply);
                None
            }
            _ => {
                self.audited.finish(&reply);
                reply.error_code()
            }
        };
        self.conn.calls.answer(error);
        let len = self.write_reply(shape, reply);
        self.conn.calls.note_reply(len);
    }

    /// Appends a reply to the output, unless CLIENT REPLY forbids it. Returns the appended length.
    #[inline(always)]
    fn write_reply(&mut self, shape: ReplyShape, reply: Reply) -> usize {
        // The replies to SUBSCRIBE count as messages, and CLIENT REPLY does not affect messages.
        let is_message = matches!(reply, Reply::Several(_));
        if !self.conn.wants_reply() && !is_message {
            return 0;
        }
        self.writer.begin_reply(self.conn.profile.protocol, shape, reply)
    }
}
