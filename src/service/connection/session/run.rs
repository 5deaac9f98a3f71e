//! A run: the requests of a pipeline that travel together, as one write batch, one request for
//! stamps, one read of the store, or one job. Its *commands* are the store commands, scripts and
//! transactions. The requests between them need no store, and are [`Deferred`] until their turn.
//!
//! A run holds encoded [`Command`]s. A write batch needs this form anyway. A read is decoded again
//! when it is executed, so that nothing points into the receive buffer while the driver works.
//! KEYS, SCAN and RANDOMKEY stay out of the log, so each has a run of its own. Blind writes to be
//! stamped are held as [`Write`]s, so that each value is copied only once.

mod rest;
mod steps;

use std::collections::VecDeque;

use bytes::Bytes;
use nodesync_base::codec::Reader;
use nodesync_base::types::{Consistency, Key, KeyState, Outcome, UnixTime, Write};
use nodesync_commands::table::{ParsedCommand, ReplyShape};
use nodesync_commands::{Command, Exec, Get, Set, Type, Watch};
use nodesync_protocol::command::{ScriptCall, Step};
use nodesync_protocol::connection::calls::RunCalls;
use nodesync_protocol::connection::state::ConnState;
use nodesync_protocol::connection::tracking::RunKeys;
use nodesync_protocol::framing::input::{IDLE_BYTES, KEEP_BYTES};

use self::rest::{Refusal, Section};
use crate::batching::LONG_BATCH_BYTES;
use crate::connection::session::deferred::Deferred;
use crate::connection::session::exec_reply::ExecReply;
use crate::connection::session::reply_sizes::{UNESTIMATED_COMMANDS_MAX, returns_string};
use crate::connection::session::watched::PendingWatch;
use crate::connection::session::work::Work;

/// A run ends once it holds this much memory beside its commands.
const EXTRA_BYTES_MAX: usize = 1 << 20;

/// How far a run has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// Requests may join.
    #[default]
    Open,
    /// The driver has got it while earlier runs were waiting, and has not resumed it yet.
    Ahead,
    /// The driver has got it as a whole.
    Launched,
    /// The driver has got the commands that an earlier answer has left, or a section of them.
    Rest,
}

/// The way that all commands of a run take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Route {
    /// Strong commands: through the log, or for reads alone, from the store after a ReadIndex.
    #[default]
    Strong,
    /// Eventual writes that depend on the stored value: through the log.
    Update,
    /// Eventual blind writes: stamped by one node.
    Stamp,
    /// Eventual reads: from the state of this node, at once.
    ReadLocal,
}

impl Route {
    /// The route of `command` with this consistency.
    pub(super) fn of(command: &Command<'_>, consistency: Consistency) -> Route {
        match consistency {
            Consistency::Strong => Route::Strong,
            Consistency::Eventual if !command.is_write() => Route::ReadLocal,
            Consistency::Eventual if command.is_blind_write() => Route::Stamp,
            Consistency::Eventual => Route::Update,
        }
    }

    /// The route of a connection's writes that depend on stored values.
    pub(super) fn through_log(conn: &ConnState) -> Route {
        match conn.profile.consistency {
            Consistency::Strong => Route::Strong,
            Consistency::Eventual => Route::Update,
        }
    }
}

/// True if no log may get this command, whose request was `len` bytes long.
#[inline(always)]
pub(super) fn stays_out_of_log(command: &Command<'_>, len: usize, conn: &ConnState) -> bool {
    command.seeks_names()
        || matches!(command, Command::Watch(watch)
            if watch.id.is_none() && !conn.logs_any_watch() || len >= LONG_BATCH_BYTES)
}

/// The commands of one run, in order, with the shapes of their replies.
#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) phase: Phase,
    /// The route that all these commands take.
    route: Route,
    /// Encoded commands, one after the other.
    encoded: Vec<u8>,
    /// The offset in `encoded` of the first command without a reply.
    at: usize,
    /// The expected length of the replies to the commands before the offset `estimated`.
    pub(super) reply_bytes: u64,
    estimated: usize,
    /// The shape of each command's reply.
    shapes: Vec<ReplyShape>,
    /// The number of commands that have their reply.
    answered: usize,
    /// The position after the last command that may write; 0 if there is none.
    writes_end: usize,
    /// True if one of them reads, or returns a string.
    has_reads: bool,
    /// True if one of them may have to read a long value.
    may_take_long: bool,
    /// True if no further request may join.
    is_closed: bool,
    /// The single command of a run that stays out of the log, encoded.
    unlogged: Option<Vec<u8>>,
    /// The writes of a run to be stamped.
    blind: BlindWrites,
    /// The steps of a run of scripts, until the driver takes them, …
    steps: Vec<Step>,
    /// … and the length of their requests.
    step_bytes: usize,
    /// True if the client caches what they read.
    pub(super) tracks_keys: bool,
    /// The watched keys, if the steps are one transaction. That is the only command then.
    pub(super) job_watches: Option<Vec<(Key, KeyState)>>,
    /// The requests between the commands, each with the number of commands before it.
    pub(super) deferred: VecDeque<(usize, Deferred)>,
    /// The reply to each EXEC among the unanswered commands.
    pub(super) transactions: VecDeque<ExecReply>,
    /// Each WATCH among the commands.
    pub(super) watches: Vec<PendingWatch>,
    /// True among groups if it has a WATCH, which is never forwarded with a write.
    needs_own_log: bool,
    /// True among groups if it has piggybacked commands, …
    piggybacks_among_groups: bool,
    /// … and true while some of them are forwarded.
    pub(super) is_forwarded: bool,
    /// The number of commands that only carry messages.
    pub(super) messages: usize,
    /// True if it has piggybacked commands, such a WATCH, or an EXEC that names a WATCH in flight.
    may_have_sections: bool,
    /// For each message that is not carried, the number of commands before it.
    publications: Vec<usize>,
    /// The positions and own routes of the eventual reads and blind writes that go through the log
    /// with a write before them.
    piggybacked: Vec<(usize, Route)>,
    /// The number of DBSIZEs among them.
    pub(super) eventual_sizes: usize,
    /// Copies of the scripts among them, with their positions. A refused job returns no steps.
    piggybacked_calls: Vec<(usize, ScriptCall)>,
    /// The later scripts, while one of those takes its own route.
    later_steps: Option<Vec<Step>>,
    /// The keys that the client's tracking needs.
    pub(super) keys: RunKeys,
    /// True if the reply to its EXEC can change the connection, so that no later request is read.
    pub(super) is_barrier: bool,
    /// The memory of the fields from `job_watches` on. They are all empty while it is 0.
    extra_bytes: usize,
    /// The commands that the driver has, unless it has all the unanswered ones.
    section: Option<Section>,
    /// The errors for the next commands. The last one comes first.
    refusals: Vec<Refusal>,
    /// The statistics, while the session works on another run.
    pub(super) calls: RunCalls,
}

/// The writes of blind commands, and how they belong to the commands.
#[derive(Debug, Default)]
struct BlindWrites {
    /// The writes, until the driver takes them.
    writes: Vec<Write>,
    /// Their total length in encoded form.
    bytes: usize,
    commands: Vec<BlindCommand>,
    /// The first key of each command, kept if the replies name keys.
    keys: Vec<Key>,
}

#[derive(Debug)]
struct BlindCommand {
    /// The number of its writes, at least one.
    writes: usize,
    /// True for a deletion, whose outcome is the number of deleted keys.
    deletes: bool,
}

impl BlindWrites {
    fn push(&mut self, command: &Command<'_>, clock: UnixTime) {
        let before = self.writes.len();
        command.push_writes(clock, &mut self.writes);
        let new = &self.writes[before..];
        self.bytes += new.iter().map(Write::encoded_len).sum::<usize>();
        let deletes = matches!(command, Command::Del(_));
        self.commands.push(BlindCommand { writes: new.len(), deletes });
    }

    fn clear(&mut self) {
        self.writes.clear();
        self.commands.clear();
        self.keys.clear();
        self.bytes = 0;
    }
}

impl Run {
    /// True if there are no requests.
    pub(super) fn is_empty(&self) -> bool {
        self.shapes.is_empty() && self.deferred.is_empty()
    }

    /// True if one of the requests is a command.
    pub(super) fn has_commands(&self) -> bool {
        !self.shapes.is_empty()
    }

    /// Number of commands, answered or not.
    pub(super) fn len(&self) -> usize {
        self.shapes.len()
    }

    /// The number of commands that have their reply.
    pub(super) fn answered(&self) -> usize {
        self.answered
    }

    /// The position after the last command that the driver has.
    pub(super) fn end(&self) -> usize {
        self.section.as_ref().map_or(self.shapes.len(), |section| section.end)
    }

    /// The memory of the requests, without shared values.
    pub(super) fn own_bytes(&self) -> usize {
        let shapes = self.shapes.capacity() * size_of::<ReplyShape>();
        self.encoded.capacity() + shapes + self.blind.bytes + self.step_bytes + self.extra_bytes
    }

    /// The position after the last command that may write.
    pub(super) fn writes_end(&self) -> usize {
        self.writes_end
    }

    /// True if the commands are strong reads. These need no log entry: a ReadIndex is enough
    /// (thesis §6.4). Reads beside a write go through the log with it, to see exactly the writes
    /// before them.
    pub(super) fn only_reads(&self) -> bool {
        self.writes_end == 0 && self.piggybacked.is_empty() && !self.has_scripts()
    }

    /// True if one of the commands needs a majority by itself.
    pub(super) fn needs_majority(&self) -> bool {
        matches!(self.route, Route::Strong | Route::Update)
            && self.len() > self.piggybacked.len() + self.messages
    }

    /// True if its commands only carry messages.
    pub(super) fn has_only_messages(&self) -> bool {
        self.messages > 0 && self.messages == self.len()
    }

    /// True if it has a message that is not carried, and may not be sent yet.
    pub(super) fn has_publications(&self) -> bool {
        self.next_publication().is_some()
            || self.phase == Phase::Open && self.is_deferred_due() && !self.publications.is_empty()
    }

    /// True if the rest of a run among groups begins with a carried message. All before it has
    /// ended and nothing after it is under way, so it needs no log.
    pub(super) fn is_message_due(&self, conn: &ConnState) -> bool {
        self.messages > 0
            && conn.node.has_groups
            && matches!(self.phase, Phase::Launched | Phase::Rest)
            && self.shapes.get(self.answered) == Some(&ReplyShape::Exec)
            && self.transactions.front().is_some_and(|it| it.is_local && it.pending.is_none())
    }

    /// True if the commands must see the node's undrained eventual writes in the log.
    fn is_eventual(&self) -> bool {
        self.route == Route::Update || !self.piggybacked.is_empty()
    }

    /// True if it is more than a plain batch of store commands. Only such a run can be closed.
    pub(super) fn is_mixed(&self) -> bool {
        self.extra_bytes > 0 || self.has_scripts()
    }

    /// True if the log would build the replies of many reads at once, should this command join.
    #[inline]
    pub(super) fn would_log_many_reads(&self, next: &Command<'_>) -> bool {
        self.has_reads
            && self.len() >= UNESTIMATED_COMMANDS_MAX
            && (self.writes_end > 0 || next.is_write())
    }

    /// The encoded commands that have joined since the previous call.
    pub(super) fn take_unestimated(&mut self) -> &[u8] {
        let start = std::mem::replace(&mut self.estimated, self.encoded.len());
        self.encoded.get(start..).unwrap_or_default()
    }

    /// True if no further request may join.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// True if its command stays out of the log.
    pub(super) fn is_unlogged(&self) -> bool {
        self.unlogged.is_some()
    }

    /// The route of the commands.
    pub(super) fn route(&self) -> Route {
        self.route
    }

    /// Adds a command, whose request was `len` bytes long. False if the command cannot join: the
    /// run is full, has another route, or one of the two must be alone.
    pub(super) fn push(
        &mut self,
        parsed: &ParsedCommand<'_>,
        route: Route,
        len: usize,
        conn: &ConnState,
    ) -> bool {
        let limits = &conn.server_info.limits;
        // `len` replaces the encoded length, which is at most that of the RESP request, and a few
        // bytes more than that of a line. The same holds for the writes.
        let is_full = self.shapes.len() >= limits.batch_commands_max
            || self.encoded.len() + self.blind.bytes + len > limits.batch_bytes_max;
        let is_unlogged = stays_out_of_log(&parsed.command, len, conn);
        // The first command always joins, so a single command may exceed the limits of a batch.
        if !self.shapes.is_empty() {
            let is_alone = is_unlogged || self.unlogged.is_some();
            let is_no_step = self.has_scripts() && !self.takes_as_step(&parsed.command, conn);
            if is_full || is_alone || is_no_step || route != self.route {
                return false;
            }
        }
        self.route = route;
        match &parsed.command {
            command if is_unlogged => self.unlogged = Some(command.to_vec()),
            command if route == Route::Stamp => self.blind.push(command, conn.node.clock),
            command => {
                if len >= LONG_BATCH_BYTES && (self.encoded.is_empty() || len > KEEP_BYTES) {
                    self.encoded.reserve_exact(len);
                }
                command.encode(&mut self.encoded);
                if command.is_write() {
                    self.writes_end = self.shapes.len() + 1;
                    self.has_reads |= returns_string(command);
                } else {
                    self.has_reads = true;
                }
                self.may_take_long |= command.may_take_long();
            }
        }
        self.shapes.push(parsed.shape);
        true
    }

    /// Adds a transaction without scripts. One that `only_publishes` counts as a read.
    pub(super) fn push_exec(
        &mut self,
        exec: Exec<'_>,
        only_publishes: bool,
        route: Route,
        len: usize,
        conn: &ConnState,
    ) -> bool {
        let parsed = ParsedCommand { command: Command::Exec(exec), shape: ReplyShape::Exec };
        let writes_end = self.writes_end;
        let has_joined = self.push(&parsed, route, len, conn);
        if has_joined && only_publishes {
            self.writes_end = writes_end;
            self.messages += 1;
        }
        has_joined
    }

    /// Notes that the latest command would take this route by itself.
    pub(super) fn note_piggybacked(&mut self, own: Route, conn: &ConnState) {
        self.piggybacks_among_groups |= conn.node.has_groups;
        self.piggybacked.push((self.len() - 1, own));
        self.may_have_sections = true;
        self.add_bytes(size_of::<(usize, Route)>());
    }

    /// Notes that the latest command is this store command, and is piggybacked.
    pub(super) fn note_piggybacked_command(
        &mut self,
        command: &Command<'_>,
        own: Route,
        conn: &ConnState,
    ) {
        self.note_piggybacked(own, conn);
        self.eventual_sizes += usize::from(command.is_eventual_size());
    }

    /// Notes that the latest command is this WATCH, for the watched keys of this `epoch`.
    pub(super) fn note_watch(&mut self, command: &Command<'_>, epoch: u64, conn: &ConnState) {
        self.needs_own_log |= conn.node.has_groups && !self.is_unlogged();
        self.may_have_sections |= self.needs_own_log;
        let encoded = if self.is_unlogged() { Vec::new() } else { command.to_vec() };
        self.add_bytes(size_of::<PendingWatch>() + encoded.len());
        let position = self.len() - 1;
        self.watches.push(PendingWatch { position, epoch, encoded, is_absorbed: false });
    }

    /// Notes that the latest command is an EXEC that absorbs the WATCHes right before it.
    pub(super) fn absorb_watches(&mut self) {
        let before = (0..self.len() - 1).rev();
        let adjacent =
            self.watches.iter_mut().rev().zip(before).take_while(|(it, at)| it.position == *at);
        adjacent.for_each(|(watch, _)| watch.is_absorbed = true);
    }

    /// True if the command that was answered last is such a WATCH.
    pub(super) fn has_answered_absorbed_watch(&self) -> bool {
        self.last_answered_watch().is_some_and(|watch| watch.is_absorbed)
    }

    fn last_answered_watch(&self) -> Option<&PendingWatch> {
        let at = self.watches.binary_search_by_key(&self.answered, |it| it.position + 1).ok()?;
        Some(&self.watches[at])
    }

    /// The command that was answered last, with its epoch, if it is a WATCH.
    pub(super) fn answered_watch(&self) -> Option<(Watch<'_>, u64)> {
        let watch = self.last_answered_watch()?;
        match self.unlogged() {
            Some(Command::Watch(command)) => Some((command, watch.epoch)),
            _ => Some((watch.command()?, watch.epoch)),
        }
    }

    /// Notes that the latest command is the EXEC with this reply.
    pub(super) fn note_exec(&mut self, reply: ExecReply) {
        if reply.publishes() {
            self.publications.push(self.len());
        }
        self.may_have_sections |= reply.pending.is_some();
        self.is_barrier |= reply.is_barrier();
        self.is_closed |= self.is_barrier;
        self.add_bytes(reply.own_bytes());
        self.transactions.push_back(reply);
    }

    /// Adds a request or a message that waits for the replies to all commands so far.
    pub(super) fn defer(&mut self, deferred: Deferred) {
        if deferred.publishes() {
            self.publications.push(self.len());
        }
        self.add_bytes(deferred.own_bytes());
        self.deferred.push_back((self.len(), deferred));
    }

    /// Takes the tracked keys of the latest command.
    pub(super) fn take_keys(&mut self, conn: &mut ConnState) {
        let bytes = conn.caching.move_keys(&mut self.keys);
        self.keys.number = conn.profile.commands;
        self.add_bytes(bytes);
    }

    /// Counts memory beside the commands.
    fn add_bytes(&mut self, bytes: usize) {
        self.extra_bytes += bytes;
        self.is_closed |= self.extra_bytes >= EXTRA_BYTES_MAX;
    }

    /// True if a deferred request is the next to be answered.
    pub(super) fn is_deferred_due(&self) -> bool {
        self.deferred.front().is_some_and(|(position, _)| *position <= self.answered)
    }

    /// The latest deferred request.
    pub(super) fn last_deferred(&mut self) -> Option<&mut Deferred> {
        self.deferred.back_mut().map(|(_, deferred)| deferred)
    }

    /// Takes the first deferred request.
    pub(super) fn next_deferred(&mut self) -> Option<Deferred> {
        self.deferred.pop_front().map(|(_, deferred)| deferred)
    }

    /// The number of unanswered commands before the first PUBLISH that has not been sent.
    pub(super) fn next_publication(&self) -> Option<usize> {
        // The session sends all messages that are due before it launches or resumes a run.
        let is_unsent = |at: &&usize| self.phase == Phase::Ahead || **at > self.answered;
        self.publications.iter().find(is_unsent).map(|at| at - self.answered)
    }

    /// The shapes of the replies that the driver has yet to bring.
    pub(super) fn unanswered_shapes(&self) -> &[ReplyShape] {
        self.shapes.get(self.answered..self.end()).unwrap_or_default()
    }

    /// The store commands among them, encoded.
    pub(super) fn unanswered(&self) -> &[u8] {
        let end = self.section.as_ref().map_or(self.encoded.len(), |it| it.encoded_end);
        self.encoded.get(self.at..end).unwrap_or_default()
    }

    /// The work for the unanswered commands. With `keep`, the run can still read them afterwards.
    #[inline(always)]
    pub(super) fn launch(&mut self, keep: bool, clock: UnixTime) -> Work {
        self.phase = if self.phase == Phase::Open { Phase::Launched } else { Phase::Rest };
        if self.has_scripts() || self.may_have_sections {
            return self.launch_mixed(clock);
        }
        match self.route {
            Route::Strong if self.writes_end <= self.answered => Work::Read,
            Route::ReadLocal => Work::ReadLocal,
            // The run has gone as a job, which has ended early.
            _ if self.answered > 0 => self.as_write(),
            Route::Stamp => Work::Stamp { writes: self.take_writes(keep) },
            Route::Strong | Route::Update => Work::Write {
                commands: self.batch(keep),
                eventual: self.route == Route::Update,
                may_take_long: self.may_take_long,
            },
        }
    }

    /// The unanswered store commands as a write batch. The run keeps them.
    pub(super) fn as_write(&self) -> Work {
        let commands = Bytes::copy_from_slice(self.unanswered());
        Work::Write { commands, eventual: self.is_eventual(), may_take_long: self.may_take_long }
    }

    /// The unanswered reads for another group. It must not send a value whose type is wanted.
    pub(super) fn for_other_group(&self) -> Vec<u8> {
        if let Some(encoded) = &self.unlogged {
            return encoded.clone();
        }
        let mut encoded = Vec::new();
        for read in self.reads() {
            match read {
                Command::Watch(watch) => Command::Watch(Watch { id: None, ..watch }),
                read => read,
            }
            .encode(&mut encoded);
        }
        encoded
    }

    /// The next unanswered reads. TYPE has the form that needs no value.
    pub(super) fn reads(&self) -> impl Iterator<Item = Command<'_>> {
        let commands = Command::decode_all(self.unanswered()).flatten();
        commands.zip(&self.shapes[self.answered..]).map_while(|shaped| match shaped {
            (Command::Get(Get { key }), ReplyShape::Kind) => Some(Command::Type(Type { key })),
            // The session sends these messages by itself, and then asks again.
            (_, ReplyShape::Exec) => None,
            (command, _) => Some(command),
        })
    }

    /// The commands as one write batch. With `keep`, the run can still read them afterwards.
    fn batch(&mut self, keep: bool) -> Bytes {
        // Copy a small batch: then the log holds exactly its bytes, and the next run reuses the
        // buffer. Give a large buffer away, and a long one that has no spare capacity.
        let len = self.encoded.len();
        if keep || len < LONG_BATCH_BYTES {
            return Bytes::copy_from_slice(&self.encoded);
        }
        if len > KEEP_BYTES || self.encoded.capacity() <= len + len / 8 {
            self.encoded.shrink_to_fit();
            return Bytes::from(std::mem::take(&mut self.encoded));
        }
        let batch = Bytes::copy_from_slice(&self.encoded);
        // No limit counts the buffer of a client that waits for its answer, and many may wait.
        if len > KEEP_BYTES / 4 {
            self.encoded = Vec::new();
        }
        batch
    }

    /// Takes the writes to be stamped. With `keep`, the replies can name their keys.
    fn take_writes(&mut self, keep: bool) -> Vec<Write> {
        let BlindWrites { writes, commands, keys, .. } = &mut self.blind;
        if keep {
            let mut at = 0;
            for command in commands {
                // Copy the key: a second reference would prevent stamping the write in place.
                keys.push(Key::from(writes[at].key()));
                at += command.writes;
            }
        }
        std::mem::take(writes)
    }

    /// The outcomes of the commands of a stamped run. `existed` says for each write whether it has
    /// deleted a key that existed.
    pub(super) fn stamped_outcomes(&self, mut existed: &[bool]) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(self.blind.commands.len());
        for command in &self.blind.commands {
            let Some((own, others)) = existed.split_at_checked(command.writes) else {
                break;
            };
            existed = others;
            outcomes.push(if command.deletes {
                Outcome::Integer(own.iter().filter(|&&existed| existed).count() as i64)
            } else {
                Outcome::Done
            });
        }
        outcomes
    }

    /// The command of the run, if it stays out of the log.
    pub(super) fn unlogged(&self) -> Option<Command<'_>> {
        let encoded = self.unlogged.as_ref()?;
        Some(Command::decode(&mut Reader::new(encoded)).expect("the run has encoded it"))
    }

    /// The next command without a reply, and its shape. After [`Run::batch`], only if `keep` was
    /// set.
    #[inline(always)]
    pub(super) fn next_command(&mut self) -> Option<(Command<'_>, ReplyShape)> {
        let shape = self.next_shape()?;
        if self.unlogged.is_some() {
            return self.unlogged().map(|command| (command, shape));
        }
        let mut reader = Reader::new(&self.encoded[self.at..]);
        let command = Command::decode(&mut reader).expect("the run holds what was encoded");
        self.at = self.encoded.len() - reader.rest().len();
        Some((command, shape))
    }

    /// Undoes [`Run::next_command`] for a command of this encoded length.
    pub(super) fn put_back(&mut self, len: usize) {
        self.answered -= 1;
        if self.unlogged.is_none() {
            self.at -= len;
        }
    }

    /// The shape of the next reply. With `with_key`, also the key if the command is a SET.
    pub(super) fn next_write(&mut self, with_key: bool) -> Option<(ReplyShape, Option<&[u8]>)> {
        // Only the line protocol shows the key. RESP need not decode the command again.
        if !with_key || self.is_step_next() {
            return self.next_shape().map(|shape| (shape, None));
        }
        if self.route == Route::Stamp {
            let index = self.answered;
            let shape = self.next_shape()?;
            return Some((shape, self.blind.keys.get(index).map(|key| &key[..])));
        }
        let (command, shape) = self.next_command()?;
        match command {
            Command::Set(Set { key, .. }) => Some((shape, Some(key))),
            _ => Some((shape, None)),
        }
    }

    /// The shape of the next reply.
    pub(super) fn next_shape(&mut self) -> Option<ReplyShape> {
        let shape = *self.shapes.get(self.answered)?;
        self.answered += 1;
        Some(shape)
    }

    /// Empties the run if all requests have a reply. Returns true if it did.
    pub(super) fn finish(&mut self) -> bool {
        if self.answered < self.shapes.len() || !self.deferred.is_empty() {
            return false;
        }
        self.encoded.clear();
        self.encoded.shrink_to(KEEP_BYTES);
        self.shapes.clear();
        if self.extra_bytes > 0 || !self.refusals.is_empty() {
            self.reset();
            return true;
        }
        self.phase = Phase::Open;
        self.at = 0;
        self.answered = 0;
        self.section = None;
        self.writes_end = 0;
        self.has_reads = false;
        self.may_take_long = false;
        self.unlogged = None;
        if !self.blind.commands.is_empty() {
            self.blind.clear();
        }
        self.step_bytes = 0;
        self.tracks_keys = false;
        self.reply_bytes = 0;
        self.estimated = 0;
        true
    }

    /// Frees the spare capacity of its buffers.
    pub(super) fn trim(&mut self) {
        self.encoded.shrink_to(IDLE_BYTES);
        self.shapes.shrink_to(IDLE_BYTES / size_of::<ReplyShape>());
    }

    /// Keeps only the buffers that each run needs.
    #[cold]
    fn reset(&mut self) {
        let Run { encoded, shapes, .. } = std::mem::take(self);
        self.encoded = encoded;
        self.shapes = shapes;
    }
}
