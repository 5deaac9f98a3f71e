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
mod requests;
mod run;
mod scripts;
mod sentinel_port;
mod slow_calls;
mod tracking;
mod transaction;
mod watched;
pub(super) mod work;

pub use reply_sizes::ValueSize;
pub use run::LONG_BATCH_BYTES;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{Level, NodeId, Outcome, Rejected, UnixTime, Value};
use nodesync_commands::Command;
use nodesync_commands::table::{Args, Reply, ReplyShape, Span};

use crate::admission::too_long;
use crate::command::{self, Question};
use crate::connection::state::{ConnState, Profile};
use crate::connection::topics::Listening;
use crate::connection::tracking::{RunKeys, Tracking};
use crate::framing::Protocol;
use crate::framing::inline::Inline;
use crate::framing::input::{InputBuffer, KEEP_BYTES};
use crate::framing::line::{BadLine, Lines};
use crate::framing::output::Output;
use crate::framing::parts::Parts;
use crate::framing::resp::{BadRequest, Parser, Rest, TooLong};
use crate::server::info::{Limits, ServerInfo};
use crate::session::exec_reply::ExecReply;
use crate::session::first_lines::{FirstLines, Speaker};
use crate::session::long_request::LongRequest;
use crate::session::run::{Phase, Run};
use crate::session::transaction::Transaction;
use crate::session::work::Work;

/// One client connection. The module's text shows the loop that drives it.
pub struct Session {
    conn: ConnState,
    input: InputBuffer,
    /// The words of the first request in the input.
    words: Vec<Span>,
    parser: Parser,
    long: LongRequest,
    /// The rest of a refused request, and the reply to it.
    refused: Option<(Rest, Reply)>,
    lines: Lines,
    first_lines: FirstLines,
    /// How long to wait for more of the first lines, while their sender is not known.
    awaits_lines: Option<Duration>,
    /// True once the client has sent a line that no health check sends.
    is_by_hand: bool,
    inline: Inline,
    /// The oldest run. Within `next_ahead` it is the newest one.
    run: Run,
    /// The other runs, oldest first. Only the last one may be open.
    others: VecDeque<Run>,
    /// Within `next_ahead`: the expected length of their replies. Otherwise 0.
    other_reply_bytes: u64,
    value_size: Option<ValueSize>,
    transaction: Transaction,
    index_check: Option<Box<index_check::IndexCheck>>,
    audited: audit::AuditedRequest,
    in_progress: InProgress,
    /// The results of writes whose replies wait for room in the output, or for `question`.
    unreplied: Option<WriteResults>,
    /// The question to the node whose answer the next reply needs.
    question: Option<(Question, ReplyShape)>,
    /// The transaction that has asked it.
    asking: Option<Box<ExecReply>>,
    /// The leader, which the line protocol names in its reply to a SET within a job.
    leader: Option<NodeId>,
    /// The rest of a reply that had no room in the output.
    parts: Parts,
    output: Output,
    /// The number of output bytes that the client does not read, see [`Session::buffer_unread`].
    unread: usize,
    /// From this many other bytes on, the output is full.
    output_room: usize,
    /// See [`Session::held_revision`].
    held_revision: u64,
    /// The number of its jobs so far.
    jobs: u64,
    /// The number of commands up to the latest forwarded eventual write, if more had arrived.
    forwarded_stamp_end: Option<u64>,
    /// The number of replaced tracking options that the node keeps for its requests in flight.
    former_trackings: usize,
    /// True while the front end holds the memory of replies that wait for room in the output.
    owes_flush: bool,
    /// True once the client sends no more.
    input_has_ended: bool,
    /// True if a request in the input has waited for the feature level in vain. The others that
    /// have come with it do not wait again.
    is_level_overdue: bool,
}

/// The work that the driver has taken and not finished yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InProgress {
    Nothing,
    /// The commands of the oldest run.
    Run,
    Ask(ReplyShape),
    /// A request stays in the input while the node checks its index, or its transaction's query.
    Check,
    AwaitLevel,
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

/// Why the bytes at the front of the input are not a valid request.
enum BadFrame {
    /// The connection ends after this reply, if there is one.
    Last(Option<Reply>),
    /// The request has this word, which is too long. The connection continues after it.
    TooLong(TooLong),
    /// A line of this length has unbalanced quotes. A person has mistyped, and goes on.
    Unbalanced(usize),
}

/// The reply to bytes that cannot be understood.
fn broken(text: impl std::fmt::Display) -> Reply {
    Reply::error(format!("ERR Protocol error: {text}"))
}

/// What happened to the first request in the input.
enum Taken {
    /// The request is answered, or has joined the run.
    Done,
    /// The request stays in the input: it is incomplete, or waits for the run before it.
    NotYet,
    /// The request needs an answer of the node.
    Ask(Question),
    /// The request stays in the input until the node knows the feature level.
    AwaitLevel,
}

impl Session {
    /// A new connection. `id` is its number on this node, which CLIENT ID returns.
    pub fn new(id: u64, server_info: Arc<ServerInfo>) -> Session {
        Session {
            output_room: server_info.limits.output_bytes_max,
            conn: ConnState::new(id, server_info),
            input: InputBuffer::default(),
            words: Vec::new(),
            parser: Parser::default(),
            long: LongRequest::default(),
            refused: None,
            lines: Lines::default(),
            first_lines: FirstLines::default(),
            awaits_lines: None,
            is_by_hand: false,
            inline: Inline::default(),
            run: Run::default(),
            others: VecDeque::new(),
            other_reply_bytes: 0,
            value_size: None,
            transaction: Transaction::default(),
            index_check: None,
            audited: audit::AuditedRequest::default(),
            in_progress: InProgress::Nothing,
            unreplied: None,
            question: None,
            asking: None,
            leader: None,
            parts: Parts::avoiding_disk(),
            output: Output::default(),
            unread: 0,
            held_revision: 0,
            jobs: 0,
            forwarded_stamp_end: None,
            former_trackings: 0,
            owes_flush: false,
            input_has_ended: false,
            is_level_overdue: false,
        }
    }

    /// The free space for the client's bytes, at least 4 KiB unless memory has run out. Ask for it
    /// before each read. It grows only as the bytes of a large value arrive, and shrinks
    /// afterwards.
    pub fn space(&mut self) -> &mut [u8] {
        self.save_requests();
        self.output.shrink_to(KEEP_BYTES);
        if self.words.is_empty() {
            self.words.shrink_to(KEEP_BYTES / size_of::<Span>());
        }
        self.input.space(match self.conn.profile.protocol {
            Protocol::Undecided => self.first_lines.needed(),
            _ => self.parser.needed(),
        })
    }

    /// Adds the first `len` bytes of the space to the input.
    ///
    /// # Panics
    /// If the space was shorter.
    pub fn filled(&mut self, len: usize) {
        self.input.filled(len);
    }

    /// The number of received bytes that no request has consumed yet.
    pub fn input_len(&self) -> usize {
        self.input.unread().len()
    }

    /// Frees the received bytes. The session closes after the runs that are under way.
    pub fn drop_input(&mut self) {
        (self.input, self.words) = (InputBuffer::default(), Vec::new());
        self.close();
    }

    /// Notes that the node has no memory for more of the first lines, after `WaitFor`.
    pub fn stop_reading_ahead(&mut self) {
        self.first_lines.is_cut_short = true;
    }

    /// Notes that the client sends no more. Call it when its bytes have ended and `next` has
    /// returned `Wait`. Returns true if there is one more request: the last line counts without a
    /// line feed too, as `printf 'GET k' | nc` sends it (POSIX: an incomplete line). Then call
    /// `next` until it returns `Close`.
    pub fn end_input(&mut self) -> bool {
        let is_undecided = self.conn.profile.protocol == Protocol::Undecided;
        if is_undecided && !self.input.unread().is_empty() {
            self.conn.set_protocol(Protocol::Line);
        }
        let is_line = self.conn.profile.protocol == Protocol::Line;
        if !is_line || self.input_has_ended || self.input.unread().is_empty() {
            return false;
        }
        self.save_requests();
        let Some(end) = self.input.space(0).first_mut() else { return false };
        (*end, self.input_has_ended) = (b'\n', true);
        self.input.filled(1);
        true
    }

    /// The next work for the driver. Call it until it returns `Wait` or `Close`.
    #[expect(clippy::should_implement_trait, reason = "a session is no iterator: it never ends")]
    pub fn next(&mut self) -> Work {
        if self.in_progress != InProgress::Nothing {
            return Work::Wait;
        }
        self.unread = self.unread.min(self.output.len());
        if self.has_waiting_replies() {
            let (bytes_max, len) = (self.output_max(), self.output.len());
            self.parts.write_on(&mut self.output, bytes_max);
            self.note_reply_part(len);
            self.update_output_room();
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
        if !self.others.is_empty() && self.run.is_empty() {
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
            if self.run.is_empty() && self.conn.closing {
                self.input.clear();
                return Work::Close;
            }
            // Back pressure: make no more output before the client has read some of it.
            if self.is_output_full() {
                return Work::Flush;
            }
            // The run was launched ahead, or only a part of it has been answered.
            if self.run.phase != Phase::Open {
                return self.launch();
            }
            // Without pipelines, every other call finds no bytes.
            if self.input.unread().is_empty() && self.refused.is_none() {
                return self.launch();
            }
            match self.take_request() {
                // A request that has joined the run has changed nothing that is checked above.
                Taken::Done if self.run.has_commands() && self.input.unread().is_empty() => {
                    return self.launch();
                }
                Taken::Done => {}
                // No further request can join the run: launch it.
                Taken::NotYet => return self.launch(),
                Taken::Ask(question) => {
                    // A long transaction needs its permit after the check.
                    if self.in_progress != InProgress::Check {
                        self.long.permit = None;
                    }
                    return Work::Ask(question);
                }
                Taken::AwaitLevel => {
                    self.in_progress = InProgress::AwaitLevel;
                    return Work::AwaitLevel;
                }
            }
        }
    }

    /// The output, which the driver writes to the client.
    pub fn output(&mut self) -> &mut Output {
        &mut self.output
    }

    /// The number of output bytes since the last write, or since [`Session::buffer_unread`].
    pub fn new_output(&self) -> usize {
        self.output.len() - self.unread.min(self.output.len())
    }

    /// Continues although the client does not read. Some clients send a whole pipeline before they
    /// read, and both sides would wait for ever. So the output keeps the replies. Once it has
    /// `bytes_max` and no reply is partly written, the session ends with an error, and this returns
    /// true.
    pub fn buffer_unread(&mut self, bytes_max: usize) -> bool {
        self.unread = self.output.len();
        let is_between = !self.owes_replies() && self.parts.is_empty() && self.question.is_none();
        let may_end = is_between && self.in_progress == InProgress::Nothing && !self.conn.closing;
        let ends = self.unread >= bytes_max && may_end;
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
        &self.run.keys
    }

    /// The memory of this session, without the values that it shares with the store.
    pub fn own_bytes(&self) -> usize {
        let outcomes = self.unreplied.as_ref().map_or(&[][..], |held| held.outcomes.as_slice());
        let words = self.words.capacity() * size_of::<Span>();
        let replies = self.parts.own_bytes() + self.output.own_bytes() + size_of_val(outcomes);
        let commands =
            self.run.own_bytes() + self.transaction.own_bytes() + self.conn.calls.own_bytes();
        let topics = self.conn.topics.own_bytes() + self.conn.caching.own_bytes();
        self.input.capacity() + words + commands + replies + topics + self.later_bytes()
    }

    /// Increases whenever the session begins to share values with the store. While it stays the
    /// same, the shared values can only become fewer, so the node need not visit them again.
    pub fn held_revision(&self) -> u64 {
        self.held_revision
    }

    /// Calls a function for each shared value in the output. The store may have replaced these
    /// values since.
    pub fn for_each_held(&self, mut visit: impl FnMut(&Value)) {
        self.output.shares().for_each(&mut visit);
        self.parts.for_each_share(&mut visit);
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
        (self.conn.level, self.conn.awaits_level) = (level, is_awaited);
    }

    /// Sets whether databases other than 0 have keys, below the feature level that allows them.
    pub fn set_has_restored_databases(&mut self, has_any: bool) {
        self.conn.has_restored_databases = has_any;
    }

    /// Sets whether the cluster follows a source, as far as the node knows.
    pub fn set_is_following(&mut self, is_following: bool) {
        self.conn.is_following = is_following;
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
        self.run.end().saturating_sub(self.run.answered())
    }

    /// The encoded commands of the [`Work::Write`] that the driver has taken. Empty if they were
    /// too long to copy.
    pub fn writes_under_way(&self) -> &[u8] {
        self.run.unanswered()
    }

    /// The encoded commands of the [`Work::Read`] or [`Work::ReadLocal`] that the driver has taken.
    pub fn reads_under_way(&self) -> &[u8] {
        self.run.unanswered()
    }

    /// Those reads, also one that stays out of the log. TYPE has the form that needs no value.
    pub fn next_reads(&self) -> impl Iterator<Item = Command<'_>> {
        self.run.unlogged().into_iter().chain(self.run.reads())
    }

    /// The same reads, also one that stays out of the log, encoded for another group.
    pub fn reads_for_other_group(&self) -> Vec<u8> {
        self.run.for_other_group()
    }

    /// The command of the [`Work::Read`] or [`Work::ReadLocal`] that the driver has taken, if it
    /// reads the whole store. Such a command has a run of its own.
    pub fn unlogged_read_under_way(&self) -> Option<Command<'_>> {
        self.run.unlogged()
    }

    fn is_output_full(&self) -> bool {
        self.new_output() >= self.output_room
    }

    /// From this length on, the output must be written first.
    fn output_max(&self) -> usize {
        self.unread.saturating_add(self.conn.server_info.limits.output_bytes_max)
    }

    /// Gives the run to the driver. Without a run, the driver waits for more bytes.
    fn launch(&mut self) -> Work {
        if (self.long.is_possible || self.input.is_large())
            && let Some(work) = self.admit_long_request()
        {
            return work;
        }
        if self.run.is_empty() {
            if let Some(pause) = self.awaits_lines.take() {
                return Work::WaitFor(pause);
            }
            self.is_level_overdue = false;
            return if self.input_has_ended { Work::Close } else { Work::Wait };
        }
        self.in_progress = InProgress::Run;
        if self.run.phase == Phase::Ahead {
            self.run.phase = Phase::Launched;
            return Work::Resume;
        }
        // The line protocol repeats the key of a SET in its reply, so the run must keep its
        // commands.
        let keep = self.conn.profile.protocol == Protocol::Line;
        self.run.launch(keep, self.conn.clock)
    }

    /// Takes the first request in the input.
    fn take_request(&mut self) -> Taken {
        if self.refused.is_some() {
            return self.drop_refused();
        }
        let is_mixed = self.run.is_mixed() || !self.others.is_empty();
        if is_mixed && (self.run.is_closed() || self.expects_long_replies()) {
            return Taken::NotYet;
        }
        let len = match self.frame() {
            Ok(Some(len)) => len,
            Ok(None) => return Taken::NotYet,
            // Replies keep the order of the requests. That includes the reply to a protocol error.
            Err(_) if self.owes_replies() => return Taken::NotYet,
            Err(BadFrame::TooLong(word)) => return self.refuse_long(word),
            Err(BadFrame::Unbalanced(len)) => {
                let text = "ERR unbalanced quotes: close the quote, and put a blank after it";
                return self.refuse_request(len, Reply::error(text));
            }
            Err(BadFrame::Last(reply)) => return self.end_with(reply),
        };
        if self.words.is_empty() {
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
        let reply = too_long(Args::new(self.input.unread(), &self.words), word, self.limits());
        self.transaction.spoil();
        self.note_call(None);
        self.consume(word.at);
        self.refused = Some((Rest::new(word), reply));
        Taken::Done
    }

    /// Drops the part of a refused request that has come. At its end, sends the reply.
    fn drop_refused(&mut self) -> Taken {
        let Some((mut rest, reply)) = self.refused.take() else { return Taken::Done };
        match rest.poll(self.input.unread()) {
            Err(text) => return self.end_with(Some(broken(text))),
            Ok(len) => self.input.consume(len),
        }
        if !rest.is_over() {
            self.refused = Some((rest, reply));
            return Taken::NotYet;
        }
        self.put(ReplyShape::Plain, reply);
        Taken::Done
    }

    /// Finds the first request in the input. Returns its length if it is complete, with its words
    /// in `words`.
    fn frame(&mut self) -> Result<Option<usize>, BadFrame> {
        let unread = self.input.unread();
        // The first byte that is not a line break decides the protocol of the connection.
        if self.conn.profile.protocol == Protocol::Undecided {
            match unread {
                [] => return Ok(None),
                [b'\r' | b'\n', ..] => return Ok(Some(1)),
                [b'*', ..] => self.conn.set_protocol(Protocol::Resp2),
                _ => match self.first_lines.speaker(unread, &self.conn) {
                    Speaker::Lines => self.conn.set_protocol(Protocol::Line),
                    Speaker::Redis => self.conn.set_protocol(Protocol::Resp2),
                    Speaker::Incomplete => return Ok(None),
                    Speaker::Unclear(pause) => {
                        self.awaits_lines = Some(pause);
                        return Ok(None);
                    }
                },
            }
        }
        if self.conn.profile.protocol == Protocol::Line {
            let bytes_max = self.conn.server_info.limits.line_bytes_max;
            let unread = self.input.unread_mut();
            let line = self.lines.poll(unread, &mut self.words, bytes_max, command::tail_of);
            return line.map_err(|bad| match bad {
                BadLine::TooLong => BadFrame::Last(Some(broken("too big inline request"))),
                BadLine::Http => BadFrame::Last(None),
                BadLine::Unbalanced(len) => BadFrame::Unbalanced(len),
            });
        }
        let is_inline = !matches!(unread, [] | [b'*' | b'\r' | b'\n', ..]);
        if is_inline && self.parser.is_fresh() {
            let bytes_max = self.conn.server_info.limits.line_bytes_max;
            let found = self.inline.poll(self.input.unread_mut(), &mut self.words, bytes_max);
            return found.map_err(|text| BadFrame::Last(Some(broken(text))));
        }
        let bounds = self.conn.bounds();
        self.parser.poll(unread, &mut self.words, &bounds).map_err(|bad| match bad {
            BadRequest::Broken(text) => BadFrame::Last(Some(broken(text))),
            BadRequest::TooLong(word) => BadFrame::TooLong(word),
        })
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
        match self.conn.profile.protocol {
            Protocol::Undecided => {}
            Protocol::Line => self.lines.reset(self.input.unread_mut()),
            Protocol::Resp2 | Protocol::Resp3 => {
                self.parser.reset();
                self.inline.reset(self.input.unread_mut());
            }
        }
        self.input.consume(len);
        self.conn.calls.consume(len);
        self.words.clear();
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
        let bytes_max = self.output_max();
        let protocol = self.conn.profile.protocol;
        let (shares, len) = (self.output.shares_added(), self.output.len());
        self.parts.begin(&mut self.output, protocol, (shape, reply), bytes_max);
        if !self.parts.is_empty() || self.output.shares_added() != shares {
            self.update_output_room();
            self.held_revision += 1;
        }
        self.output.len() - len
    }
}
