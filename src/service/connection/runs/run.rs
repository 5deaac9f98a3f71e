//! A pipeline would be slow if each command made its own round trip through Raft. So consecutive
//! commands with the same [`Route`] form a *run*, which is one write batch, one request for stamps
//! (versions of eventual writes), one pass of reads, or one script job. The *commands* of a run are
//! its store commands, scripts and transactions. The requests between them need no store, and are
//! [`Deferred`] until their turn. This file fills a run and empties it.
//!
//! A run holds encoded [`Command`]s, because a write batch needs this form anyway. A read is
//! decoded again when it is executed, so that nothing points into the receive buffer meanwhile.
//! KEYS, SCAN and RANDOMKEY stay out of the log, so each has a run of its own. Blind writes (which
//! ignore the old value) are held as [`Write`]s, so that each value is copied only once.
//!
//! An eventual command is *piggybacked* if it goes through the log only because it follows a logged
//! write. A PUBLISH is *carried* if it goes through the log to keep its order with later writes.

mod launched;
mod rest;
mod steps;

use std::collections::VecDeque;

use nodesync_base::clock::Now;
use nodesync_base::types::{Consistency, Key, UnixTime, Write};
use nodesync_commands::table::{ParsedCommand, ReplyShape};
use nodesync_commands::{Command, Exec, Watch};
use nodesync_protocol::connection::calls::RunCalls;
use nodesync_protocol::framing::input::{IDLE_BYTES, KEEP_BYTES};
use nodesync_protocol::{ConnState, RunKeys};

pub(crate) use self::launched::ReadCursor;
use self::rest::{Piggybacked, Piggybacking, Refusal, Section, Splitting};
use self::steps::Scripts;
use super::deferred::Deferred;
use super::phase::Phase;
use super::reply_sizes::{UNESTIMATED_COMMANDS_MAX, returns_string};
use crate::batching::LONG_BATCH_BYTES;
use crate::connection::transaction::exec_reply::ExecReply;
use crate::connection::transaction::watched::PendingWatch;
use crate::node_view::RunKind;

/// A run ends once it holds this much memory beside its commands.
const EXTRA_BYTES_MAX: usize = 1 << 20;

/// The path that all commands of a run take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Route {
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
    pub(crate) fn of(command: &Command<'_>, consistency: Consistency) -> Route {
        match consistency {
            Consistency::Strong => Route::Strong,
            Consistency::Eventual if !command.is_write() => Route::ReadLocal,
            Consistency::Eventual if command.is_blind_write() => Route::Stamp,
            Consistency::Eventual => Route::Update,
        }
    }

    /// The route of a connection's writes that depend on stored values.
    pub(crate) fn through_log(state: &ConnState) -> Route {
        match state.profile.consistency {
            Consistency::Strong => Route::Strong,
            Consistency::Eventual => Route::Update,
        }
    }
}

/// True if this command, whose request was `len` bytes long, must never enter a log.
#[inline(always)]
pub(crate) fn stays_out_of_log(command: &Command<'_>, len: usize, state: &ConnState) -> bool {
    command.seeks_names()
        || matches!(command, Command::Watch(watch)
            if watch.id.is_none() && !state.logs_any_watch() || len >= LONG_BATCH_BYTES)
}

/// The commands of one run, in order, with the shapes of their replies.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) phase: Phase,
    /// What the launched commands need from the node.
    kind: RunKind,
    /// The time of the launch, if the run was early.
    pub(crate) launched_early_at: Option<Now>,
    route: Route,

    /// Encoded commands, one after the other.
    encoded: Vec<u8>,
    /// The offset in `encoded` of the first command without a reply.
    at: usize,
    /// The shape of each command's reply.
    shapes: Vec<ReplyShape>,
    /// The number of commands that have their reply.
    answered: usize,
    /// The position after the last command that may write; 0 if there is none.
    writes_end: usize,
    /// True if a command reads, or returns a string.
    has_reads: bool,
    /// True if a command may have to read a long value.
    may_take_long: bool,
    /// The expected length of the replies to the commands before the offset `estimated`.
    pub(crate) reply_bytes: u64,
    estimated: usize,
    /// The single command of a run that stays out of the log, encoded.
    unlogged: Option<Vec<u8>>,
    /// The writes of a run to be stamped.
    blind: BlindWrites,
    pub(crate) scripts: Scripts,

    // Only mixed pipelines use the fields down to `keys`. They are empty while `extra_bytes` is 0.
    /// The memory of the fields in this group.
    extra_bytes: usize,
    joining: Joining,
    /// The requests between the commands, each with the number of commands before it.
    pub(crate) deferred: VecDeque<(usize, Deferred)>,
    /// The reply to each EXEC among the unanswered commands.
    pub(crate) transactions: VecDeque<ExecReply>,
    /// Each WATCH among the commands.
    pub(crate) watches: Vec<PendingWatch>,
    /// The number of commands that are carried messages.
    pub(crate) messages: usize,
    /// For each message that is not carried, the number of commands before it.
    publications: Vec<usize>,
    pub(crate) piggybacked: Piggybacked,
    splitting: Splitting,
    /// The keys that CLIENT TRACKING must register for the run.
    pub(crate) keys: RunKeys,

    /// The launched commands, if they are only a part of the unanswered commands.
    section: Option<Section>,
    /// The errors for the next commands, as a stack: the last error applies first.
    refusals: Vec<Refusal>,
    /// The statistics of the run, while another run is the current run.
    pub(crate) calls: RunCalls,
}

/// Whether further requests may join a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Joining {
    #[default]
    Allowed,
    /// The run holds too much memory, so further requests begin the next run.
    Full,
    /// The reply to the run's EXEC can change the connection, so no later request is read.
    Barrier,
}

/// The writes of blind commands, and how they belong to the commands.
#[derive(Debug, Default)]
struct BlindWrites {
    /// The writes, until the request for their stamps takes them.
    writes: Vec<Write>,
    /// The total encoded length of the writes.
    bytes: usize,
    commands: Vec<BlindCommand>,
    /// The first key of each command, kept if the replies name keys.
    keys: Vec<Key>,
}

#[derive(Debug)]
struct BlindCommand {
    /// The number of the command's writes, at least one.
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
    /// True if the run has neither commands nor deferred requests.
    pub(crate) fn is_empty(&self) -> bool {
        self.shapes.is_empty() && self.deferred.is_empty()
    }

    pub(crate) fn has_commands(&self) -> bool {
        !self.shapes.is_empty()
    }

    /// The number of commands, answered or not.
    pub(crate) fn len(&self) -> usize {
        self.shapes.len()
    }

    /// The number of commands that have their reply.
    pub(crate) fn answered(&self) -> usize {
        self.answered
    }

    /// The position after the last launched command.
    pub(crate) fn end(&self) -> usize {
        self.section.as_ref().map_or(self.shapes.len(), |section| section.end)
    }

    /// The memory of the requests, without shared values.
    pub(crate) fn own_bytes(&self) -> usize {
        let shapes = self.shapes.capacity() * size_of::<ReplyShape>();
        self.encoded.capacity() + shapes + self.blind.bytes + self.scripts.bytes + self.extra_bytes
    }

    /// The length of the eventual writes that wait for their stamps.
    pub(crate) fn stamped_bytes(&self) -> usize {
        self.blind.bytes
    }

    /// The position after the last command that may write.
    pub(crate) fn writes_end(&self) -> usize {
        self.writes_end
    }

    /// True if the commands are strong reads, for which a ReadIndex is enough (thesis §6.4). Reads
    /// in a run with a write go through the log instead, to see exactly the writes before them.
    pub(crate) fn only_reads(&self) -> bool {
        self.writes_end == 0 && self.piggybacked.routes.is_empty() && !self.has_scripts()
    }

    /// True if one of the commands needs a majority by itself.
    pub(crate) fn needs_majority(&self) -> bool {
        matches!(self.route, Route::Strong | Route::Update)
            && self.len() > self.piggybacked.routes.len() + self.messages
    }

    /// True if all commands are carried messages.
    pub(crate) fn has_only_messages(&self) -> bool {
        self.messages > 0 && self.messages == self.len()
    }

    /// True if the run has an unsent message that is not carried.
    pub(crate) fn has_publications(&self) -> bool {
        self.next_publication().is_some()
            || self.phase.is_open() && self.is_deferred_due() && !self.publications.is_empty()
    }

    /// True if the next command is a carried message that needs no log. Among several groups, all
    /// commands before such a message have ended, and no later command is in flight.
    pub(crate) fn is_message_due(&self, state: &ConnState) -> bool {
        self.messages > 0
            && state.node.has_groups
            && matches!(self.phase, Phase::Launched | Phase::Rest)
            && self.shapes.get(self.answered) == Some(&ReplyShape::Exec)
            && self.transactions.front().is_some_and(|exec| exec.is_local && exec.pending.is_none())
    }

    /// True if the run has eventual commands that go through the log.
    pub(crate) fn is_eventual(&self) -> bool {
        self.route == Route::Update || !self.piggybacked.routes.is_empty()
    }

    /// True if the run is more than a plain batch of store commands. Only a mixed run can be
    /// closed.
    pub(crate) fn is_mixed(&self) -> bool {
        self.extra_bytes > 0 || self.has_scripts()
    }

    /// True if the log would build the replies of many reads at once, should this command join.
    #[inline]
    pub(crate) fn would_log_many_reads(&self, next: &Command<'_>) -> bool {
        self.has_reads
            && self.len() >= UNESTIMATED_COMMANDS_MAX
            && (self.writes_end > 0 || next.is_write())
    }

    /// The encoded commands that have joined since the previous call.
    pub(crate) fn take_unestimated(&mut self) -> &[u8] {
        let start = std::mem::replace(&mut self.estimated, self.encoded.len());
        self.encoded.get(start..).unwrap_or_default()
    }

    /// True if no further request may join.
    pub(crate) fn is_closed(&self) -> bool {
        self.joining != Joining::Allowed
    }

    /// True if no later request may be read before the run has its replies.
    pub(crate) fn is_barrier(&self) -> bool {
        self.joining == Joining::Barrier
    }

    /// True if the run's single command stays out of the log.
    pub(crate) fn is_unlogged(&self) -> bool {
        self.unlogged.is_some()
    }

    pub(crate) fn route(&self) -> Route {
        self.route
    }

    /// Adds a command, whose request was `len` bytes long. False if the command cannot join: the
    /// run is full or has another route, or a command needs a run of its own.
    pub(crate) fn push(
        &mut self,
        parsed: &ParsedCommand<'_>,
        route: Route,
        len: usize,
        state: &ConnState,
    ) -> bool {
        let limits = &state.server_info.limits;
        // `len` stands for the encoded length, which is at most that of a RESP request, and a few
        // bytes more than that of a line. The same bound holds for blind writes.
        let is_full = self.shapes.len() >= limits.batch_commands_max
            || self.encoded.len() + self.blind.bytes + len > limits.batch_bytes_max;
        let is_unlogged = stays_out_of_log(&parsed.command, len, state);
        // The first command always joins, so a single command may exceed the limits of a batch.
        if !self.shapes.is_empty() {
            let is_alone = is_unlogged || self.unlogged.is_some();
            let is_no_step = self.has_scripts() && !self.takes_as_step(&parsed.command, state);
            if is_full || is_alone || is_no_step || route != self.route {
                return false;
            }
        }
        self.route = route;
        match &parsed.command {
            command if is_unlogged => self.unlogged = Some(command.to_vec()),
            command if route == Route::Stamp => self.blind.push(command, state.node.clock),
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

    /// Adds a transaction without scripts. If it `only_publishes`, it counts as a read.
    pub(crate) fn push_exec(
        &mut self,
        exec: Exec<'_>,
        only_publishes: bool,
        route: Route,
        len: usize,
        state: &ConnState,
    ) -> bool {
        let parsed = ParsedCommand { command: Command::Exec(exec), shape: ReplyShape::Exec };
        let writes_end = self.writes_end;
        let has_joined = self.push(&parsed, route, len, state);
        if has_joined && only_publishes {
            self.writes_end = writes_end;
            self.messages += 1;
        }
        has_joined
    }

    /// Notes that the latest command is piggybacked, and would take the route `own` by itself.
    pub(crate) fn note_piggybacked(&mut self, own: Route, state: &ConnState) {
        if state.node.has_groups {
            self.piggybacked.mode = Piggybacking::AmongGroups;
        }
        self.piggybacked.routes.push((self.len() - 1, own));
        self.splitting = self.splitting.max(Splitting::Possible);
        self.add_bytes(size_of::<(usize, Route)>());
    }

    /// Notes that the latest command is this WATCH, for the watched keys of this `epoch`.
    pub(crate) fn note_watch(&mut self, command: &Command<'_>, epoch: u64, state: &ConnState) {
        if state.node.has_groups && !self.is_unlogged() {
            self.splitting = Splitting::AtWatches;
        }
        let encoded = if self.is_unlogged() { Vec::new() } else { command.to_vec() };
        self.add_bytes(size_of::<PendingWatch>() + encoded.len());
        let position = self.len() - 1;
        self.watches.push(PendingWatch { position, epoch, encoded, is_absorbed: false });
    }

    /// Notes that the latest command is an EXEC that absorbs the WATCHes right before it. Those
    /// WATCHes take effect atomically with the EXEC.
    pub(crate) fn absorb_watches(&mut self) {
        let before = (0..self.len() - 1).rev();
        let watches = self.watches.iter_mut().rev();
        let adjacent = watches.zip(before).take_while(|(watch, at)| watch.position == *at);
        adjacent.for_each(|(watch, _)| watch.is_absorbed = true);
    }

    /// True if the command that was answered last is a WATCH that an EXEC has absorbed.
    pub(crate) fn has_answered_absorbed_watch(&self) -> bool {
        self.last_answered_watch().is_some_and(|watch| watch.is_absorbed)
    }

    fn last_answered_watch(&self) -> Option<&PendingWatch> {
        let at = self.watches.binary_search_by_key(&self.answered, |watch| watch.position + 1);
        Some(&self.watches[at.ok()?])
    }

    /// The command that was answered last, with its epoch, if it is a WATCH.
    pub(crate) fn answered_watch(&self) -> Option<(Watch<'_>, u64)> {
        let watch = self.last_answered_watch()?;
        match self.unlogged() {
            Some(Command::Watch(command)) => Some((command, watch.epoch)),
            _ => Some((watch.command()?, watch.epoch)),
        }
    }

    /// Notes that the latest command is the EXEC with this reply.
    pub(crate) fn note_exec(&mut self, reply: ExecReply) {
        if reply.publishes() {
            self.publications.push(self.len());
        }
        if reply.pending.is_some() {
            self.splitting = self.splitting.max(Splitting::Possible);
        }
        if reply.is_barrier() {
            self.joining = Joining::Barrier;
        }
        self.add_bytes(reply.own_bytes());
        self.transactions.push_back(reply);
    }

    /// Adds a request or a message that waits for the replies to all commands so far.
    pub(crate) fn defer(&mut self, deferred: Deferred) {
        if deferred.publishes() {
            self.publications.push(self.len());
        }
        self.add_bytes(deferred.own_bytes());
        self.deferred.push_back((self.len(), deferred));
    }

    /// Moves the tracked keys of the latest command into the run.
    pub(crate) fn take_keys(&mut self, state: &mut ConnState) {
        let bytes = state.caching.move_keys(&mut self.keys);
        self.keys.number = state.profile.commands;
        self.add_bytes(bytes);
    }

    /// Counts memory besides the commands, and closes the run if that memory is too much.
    fn add_bytes(&mut self, bytes: usize) {
        self.extra_bytes += bytes;
        if self.extra_bytes >= EXTRA_BYTES_MAX {
            self.joining = self.joining.max(Joining::Full);
        }
    }

    /// True if a deferred request is the next to be answered.
    pub(crate) fn is_deferred_due(&self) -> bool {
        self.deferred.front().is_some_and(|(position, _)| *position <= self.answered)
    }

    /// The number of unanswered commands before the first PUBLISH that has not been sent.
    pub(crate) fn next_publication(&self) -> Option<usize> {
        // The connection sends all messages that are due before it launches or resumes a run.
        let is_unsent = |at: &&usize| self.phase.is_early() || **at > self.answered;
        self.publications.iter().find(is_unsent).map(|at| at - self.answered)
    }

    /// Empties the run if all requests have a reply. Returns true if it did.
    pub(crate) fn finish(&mut self) -> bool {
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
        // A plain run has used only these fields.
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
        self.scripts.bytes = 0;
        self.scripts.tracks_keys = false;
        self.scripts.no_loop = false;
        self.launched_early_at = None;
        self.reply_bytes = 0;
        self.estimated = 0;
        true
    }

    /// Frees the spare capacity of the buffers.
    pub(crate) fn trim(&mut self) {
        self.encoded.shrink_to(IDLE_BYTES);
        self.shapes.shrink_to(IDLE_BYTES / size_of::<ReplyShape>());
    }

    /// Clears all fields, and keeps only the two buffers that each run needs.
    #[cold]
    fn reset(&mut self) {
        let Run { encoded, shapes, .. } = std::mem::take(self);
        self.encoded = encoded;
        self.shapes = shapes;
    }
}
