//! The commands between MULTI and EXEC must take effect atomically, and only if no key of WATCH has
//! changed. So the connection queues them here, and EXEC proposes them as one command of the log.
//!
//! A store command is queued in its encoded form. Other commands (PING, PUBLISH, …) are queued as
//! words, and run in order after the store has answered. `late_reads.rs` refuses a transaction in
//! which that delay could change a query's result. A transaction with a script becomes a *job* for
//! the Lua interpreter instead, with a *step* for each script and each store command.
//!
//! As in Redis, the whole transaction fails if a command does not exist, has too few arguments or
//! finds no memory. Other wrong arguments fail only their own command.
//!
//! # The path of a transaction
//!
//! 1. WATCH is a strong read of versions (`src/store/read/records.rs:states`), which [`Watched`]
//!    keeps.
//! 2. After MULTI, `push_store` encodes and queues each command.
//! 3. `src/service/connection/requests/exec.rs:exec` joins them into one command, which travels
//!    like a SET.
//! 4. `src/store/apply/transaction.rs:exec` does nothing if `are_as_watched` finds another version.
//!    Otherwise the commands write into a stage of their own, and
//!    `src/store/apply/transaction.rs:publish` makes all records visible atomically.
//! 5. `src/service/connection/transaction/exec_reply.rs:finish` makes one reply.

pub mod exec_reply;
mod late_reads;
pub mod watched;

use std::sync::Arc;

use nodesync_base::codec::Reader;
use nodesync_base::types::{Database, KeyAccess, User, WatchId};
use nodesync_commands::table::{Args, ParsedCommand, Reply, ReplyShape, not_in_transactions_yet};
use nodesync_commands::{Command, Exec, Watch};
use nodesync_protocol::admission::databases::{RequestContext, qualify_keys};
use nodesync_protocol::command::{
    CommandSpec, CommandSpecExt, TransactionStep, calls, database_named, without_mode,
};
use nodesync_protocol::{AuditEvent, ConnState, JobStep, Limits, QueuedCommand};

use self::exec_reply::{ExecReply, QueuedItem};
use self::late_reads::LateReads;
use self::watched::{CHANGED, Watched};

const QUEUED: Reply = Reply::Simple("QUEUED");

/// A WATCH with more keys gets no [`WatchId`]. The id lets a pipelined EXEC refer to a WATCH in
/// flight, but every member of the Raft group must keep the states of such a WATCH.
const NAMED_KEYS_MAX: usize = 64;

/// A connection's transaction, from WATCH to EXEC.
///
/// Invariants: the queue has one item for each reply of EXEC, and one encoded command for each
/// [`QueuedItem::Store`]. The end of a transaction also forgets the watched keys, and begins a new
/// epoch.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub watched: Watched,
    /// The commands since MULTI.
    queue: Option<CommandQueue>,
}

#[derive(Debug, Default)]
struct CommandQueue {
    /// Encoded commands of the store.
    commands: Vec<u8>,
    items: Vec<QueuedItem>,
    /// The memory of the items, without the bytes that `words_len` counts.
    item_bytes: usize,
    /// The length of the commands that are not in `commands`, and of the events for the audit log.
    words_len: usize,
    /// True if a command could not be queued: then EXEC fails.
    is_spoiled: bool,
    /// The error of EXEC, if the commands were dropped for lack of memory.
    dropped_for: Option<&'static str>,
    /// The rights with which the commands were checked.
    user: Arc<User>,
    late_reads: LateReads,
    /// The events for the audit log, with the positions of their items.
    audited: Vec<(usize, AuditEvent)>,
    /// True if one of the commands is a barrier in a pipeline.
    is_barrier: bool,
}

/// The database in which the open transaction ends, if the connection may be in another one.
fn selected(state: &ConnState) -> Option<Database> {
    state
        .queued_database
        .filter(|queued| *queued != state.profile.database || !state.selecting.is_empty())
}

impl Transaction {
    /// True between MULTI and EXEC.
    pub fn is_open(&self) -> bool {
        self.queue.is_some()
    }

    /// The number of commands since MULTI. `None` outside of a transaction.
    pub fn queued(&self) -> Option<usize> {
        self.queue.as_ref().map(|queue| queue.items.len())
    }

    /// True if EXEC must wait for all earlier replies, and all later requests for its reply.
    pub fn is_barrier(&self, state: &ConnState) -> bool {
        // MONITOR shows each later command with its database.
        state.node.is_monitored && selected(state).is_some()
            || self.queue.as_ref().is_some_and(|queue| queue.is_barrier)
    }

    /// Makes the open transaction a barrier.
    pub fn set_barrier(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.is_barrier = true;
        }
    }

    /// The commands since MULTI.
    pub fn items(&self) -> &[QueuedItem] {
        self.queue.as_ref().map_or(&[], |queue| &queue.items)
    }

    /// The commands since MULTI, so that a command can be replaced by its reply.
    pub fn items_mut(&mut self) -> &mut [QueuedItem] {
        self.queue.as_mut().map_or(&mut [], |queue| &mut queue.items)
    }

    /// Keeps the event of the command that is queued next, until EXEC.
    pub fn audit_next(&mut self, event: AuditEvent) {
        // A request that had to wait is parsed again, but must leave only one event.
        if let Some(queue) = &mut self.queue
            && queue.audited.last().is_none_or(|(position, _)| *position < queue.items.len())
        {
            queue.words_len += event.own_bytes();
            queue.audited.push((queue.items.len(), event));
        }
    }

    /// True if the transaction keeps events for the audit log.
    pub fn is_audited(&self) -> bool {
        self.queue.as_ref().is_some_and(|queue| !queue.audited.is_empty())
    }

    /// Takes the events for the audit log, with the positions of their commands.
    pub fn take_audited(&mut self) -> Vec<(usize, AuditEvent)> {
        self.queue.as_mut().map(|queue| std::mem::take(&mut queue.audited)).unwrap_or_default()
    }

    /// True if a script command is queued, so that EXEC makes a job.
    pub fn has_script(&self) -> bool {
        let is_script = |item: &QueuedItem| matches!(item, QueuedItem::Script(..));
        self.queue.as_ref().is_some_and(|queue| queue.items.iter().any(is_script))
    }

    /// The reads of the open transaction that run after its writes. `None` if EXEC fails anyway.
    pub fn late_reads(&mut self) -> Option<&mut LateReads> {
        self.queue.as_mut().filter(|queue| !queue.is_spoiled).map(|queue| &mut queue.late_reads)
    }

    /// Executes MULTI, DISCARD or UNWATCH, or refuses a WATCH after MULTI. Both `Ok` and `Err` hold
    /// the reply. EXEC and any other WATCH need the store, and do not come here.
    pub fn take(&mut self, step: TransactionStep, state: &mut ConnState) -> Result<Reply, Reply> {
        match (step, &mut self.queue) {
            (TransactionStep::Multi, None) => {
                self.queue = Some(CommandQueue {
                    user: Arc::clone(state.profile.user.rights()),
                    ..CommandQueue::default()
                });
            }
            (TransactionStep::Multi, Some(_)) => {
                return Err(Reply::error("ERR MULTI calls can not be nested"));
            }
            (TransactionStep::Discard, Some(_)) => self.discard(state),
            (TransactionStep::Discard, None) => {
                return Err(Reply::error("ERR DISCARD without MULTI"));
            }
            (TransactionStep::Unwatch, None) => self.watched.clear(),
            (TransactionStep::Unwatch, Some(queue)) => {
                queue.push(QueuedItem::Reply("unwatch", Reply::OK));
                return Ok(QUEUED);
            }
            (TransactionStep::Watch | TransactionStep::Exec, _) => {
                return Err(Reply::error("ERR WATCH inside MULTI is not allowed"));
            }
        }
        Ok(Reply::OK)
    }

    /// Drops the queue and the watched keys.
    pub fn discard(&mut self, state: &mut ConnState) {
        self.queue = None;
        state.queued_database = None;
        state.caching.forget_keys();
        self.watched.clear();
    }

    /// The read with which WATCH gets the states of its keys.
    ///
    /// # Errors
    /// Fails if the watched keys would grow too long: all of them are part of the command that EXEC
    /// proposes.
    pub fn read_watch<'a>(
        &self,
        spec: &CommandSpec,
        args: Args<'a>,
        names: &'a mut Vec<u8>,
        may_be_logged: bool,
        state: &ConnState,
    ) -> Result<ParsedCommand<'a>, Reply> {
        let limits = &state.server_info.limits;
        if self.watched.bytes() + Watched::bytes_of(args.rest(1)) > limits.request_bytes_max / 2 {
            return Err(Reply::error("ERR too many watched keys"));
        }
        let keys: Vec<&[u8]> = args.rest(1).collect();
        let is_named = state.overlaps_runs() && may_be_logged && keys.len() <= NAMED_KEYS_MAX;
        let id = is_named.then_some(WatchId { client: state.id, number: state.profile.commands });
        let mut command = Command::Watch(Watch { keys, id });
        let context = RequestContext {
            database: state.profile.database,
            limits,
            log: state.node.level,
            may_wait: true,
        };
        qualify_keys(&mut command, spec, args, context, names)?;
        Ok(ParsedCommand { command, shape: ReplyShape::Plain })
    }

    /// Notes a complete request that gets `error` before it joins a run. The request may be a
    /// WATCH.
    #[cold]
    pub fn note_refusal(&mut self, request: Args<'_>, error: &Reply) {
        // As in Redis, a WATCH without keys or without the right watches nothing.
        let is_denied = error.error_code().is_some_and(|code| code == "NOPERM" || code == "NOAUTH");
        if request.count() > 1 && !is_denied {
            self.note_skipped(request);
        }
    }

    /// Notes a request that is not executed. If its first words show a WATCH, the next EXEC finds a
    /// conflict.
    pub fn note_skipped(&mut self, request: Args<'_>) {
        // After MULTI a WATCH watches nothing in any case.
        if !self.is_open() && calls(without_mode(request), "watch") {
            self.watched.add_conflict();
        }
    }

    /// Marks the transaction as failed, because a command was refused.
    pub fn spoil(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.is_spoiled = true;
        }
    }

    /// Frees the queued commands. EXEC fails with this reason.
    pub fn drop_queued(&mut self, reason: &'static str) {
        if let Some(queue) = &mut self.queue {
            *queue = CommandQueue { dropped_for: Some(reason), ..CommandQueue::default() };
        }
    }

    /// The reason for which the queued commands were dropped.
    pub fn dropped_for(&self) -> Option<&'static str> {
        self.queue.as_ref()?.dropped_for
    }

    /// The length of the queued commands.
    pub fn queued_len(&self) -> usize {
        self.queue.as_ref().map_or(0, CommandQueue::len)
    }

    /// The memory of the queued commands.
    pub fn queued_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.len() + queue.item_bytes)
    }

    /// The capacity of the queue that no command has touched yet.
    pub fn untouched_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, |CommandQueue { commands, items, late_reads, .. }| {
            let free_items = items.capacity() - items.len();
            let lists = commands.capacity() - commands.len() + late_reads.untouched_bytes();
            lists + free_items * size_of::<QueuedItem>()
        })
    }

    /// The memory of the queue and of the watched keys.
    pub fn own_bytes(&self) -> usize {
        self.watched.bytes() + self.queued_bytes()
    }

    /// Queues a store command, or the error in its arguments.
    pub fn push_store(
        &mut self,
        name: &'static str,
        parsed: Result<ParsedCommand<'_>, Reply>,
        state: &ConnState,
    ) -> Result<Reply, Reply> {
        let Some(queue) = &mut self.queue else { return Ok(Reply::OK) };
        queue.check_len(&state.server_info.limits)?;
        let item = match parsed {
            Ok(parsed) if state.may_log(&parsed.command) => {
                parsed.command.encode(&mut queue.commands);
                QueuedItem::Store(name, parsed.shape)
            }
            // The other writes must not be done without this one.
            Ok(parsed) if parsed.command.is_write() => {
                queue.is_spoiled = true;
                return Err(not_in_transactions_yet());
            }
            Ok(_) => QueuedItem::Reply(name, not_in_transactions_yet()),
            Err(reply) => QueuedItem::Reply(name, reply),
        };
        queue.push(item);
        Ok(QUEUED)
    }

    /// Queues a script command whose request has `len` bytes, or the error in its arguments.
    pub fn push_script(
        &mut self,
        name: &'static str,
        len: usize,
        step: Result<JobStep, Reply>,
        state: &ConnState,
    ) -> Result<Reply, Reply> {
        if let Some(queue) = &mut self.queue {
            queue.check_len(&state.server_info.limits)?;
            queue.words_len += len;
            if matches!(&step, Ok(JobStep::Run(call)) if !call.is_read_only) {
                queue.late_reads.note_script(queue.items.len(), state);
            }
            queue.push(match step {
                Ok(step) => QueuedItem::Script(name, Some(step)),
                Err(reply) => QueuedItem::Reply(name, reply),
            });
        }
        Ok(QUEUED)
    }

    /// Queues a command that the connection executes.
    pub fn push_connection_command(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        state: &mut ConnState,
    ) -> Result<Reply, Reply> {
        let limits = &state.server_info.limits;
        if let Some(queue) = &mut self.queue {
            queue.check_len(limits)?;
            if spec.name == "select" {
                let selected = database_named(args.at(1), limits).ok();
                state.queued_database = selected.or(state.queued_database);
                // Rights may depend on the database, and an invalid number leaves the connection
                // without one.
                queue.is_barrier |=
                    selected.is_none() || state.is_limited || state.has_lost_database;
            } else if !spec.publishes() {
                queue.is_barrier |= !spec.may_be_deferred(args, state);
            }
            queue.late_reads.note_connection_command(queue.items.len(), spec, args);
            let (request, words) = args.to_owned();
            queue.words_len += request.len();
            let keys_len = queue.late_reads.keys_len();
            queue.push(QueuedItem::Connection { spec, request, words, keys_len, has_step: false });
        }
        Ok(QUEUED)
    }

    /// Discards a transaction whose EXEC must fail before it reaches the store, and returns the
    /// error.
    pub fn abort(&mut self, state: &mut ConnState) -> Option<Reply> {
        let Some(queue) = &self.queue else { return Some(Reply::error("ERR EXEC without MULTI")) };
        // The commands were checked when they were queued.
        let error = if queue.is_spoiled {
            "EXECABORT Transaction discarded because of previous errors."
        } else if queue.user != *state.profile.user.rights() || self.watches_forbidden_key(state) {
            "EXECABORT Transaction discarded because the rights of the user have changed."
        } else {
            return None;
        };
        self.discard(state);
        Some(Reply::error(error))
    }

    /// Ends the transaction, whose command or steps have joined a run.
    pub fn close(&mut self, state: &mut ConnState) -> ExecReply {
        let database = (!self.is_barrier(state)).then_some(state.profile.database);
        let queue = self.queue.take().expect("EXEC follows MULTI");
        let written_keys = queue.late_reads.into_keys();
        let mut reply = ExecReply::new(queue.items, queue.words_len, written_keys, database);
        reply.epoch = self.watched.epoch;
        reply.selects = database.and(selected(state));
        if reply.selects.is_some() {
            let start =
                if state.selecting.is_empty() { reply.epoch } else { state.selecting.start };
            state.selecting = start..reply.epoch + 1;
        }
        self.discard(state);
        reply
    }

    /// True if the user has lost the right to a watched key. EXEC would reveal changes of that key.
    fn watches_forbidden_key(&self, state: &ConnState) -> bool {
        let is_allowed = |stored: &[u8]| {
            let (database, key) = Database::split(stored);
            let mut selectors = state.profile.user.rights().grants.iter();
            selectors.any(|selector| {
                selector.allow_database(database) && selector.allow_key(key, KeyAccess::default())
            })
        };
        state.is_limited
            && !self.watched.iter().all(|(stored, state)| state == CHANGED || is_allowed(stored))
    }

    /// The encoded store commands since MULTI.
    pub fn commands(&self) -> &[u8] {
        self.queue.as_ref().map_or(&[], |queue| &queue.commands)
    }

    /// The command that EXEC proposes.
    pub fn command(&self) -> Exec<'_> {
        Exec { watched: self.watched.iter().collect(), commands: self.commands() }
    }

    /// An upper bound of that command's encoded length. A buffer that is a byte short would double.
    pub fn command_len(&self) -> usize {
        const HEAD_LEN_MAX: usize = 32;
        HEAD_LEN_MAX + self.watched.bytes() + self.commands().len()
    }

    /// Takes the steps of the job that EXEC makes of a transaction with a script. `messages` has
    /// the encoded command of each PUBLISH, if the job carries the messages.
    pub fn take_steps(&mut self, messages: Vec<Vec<u8>>) -> Vec<JobStep> {
        let Some(queue) = &mut self.queue else { return Vec::new() };
        let mut messages = messages.into_iter();
        let mut reader = Reader::new(&queue.commands);
        let step = |(position, item): (usize, &mut QueuedItem)| match *item {
            QueuedItem::Script(_, ref mut step) => step.take(),
            QueuedItem::Store(_, shape) => {
                let rest = reader.rest();
                Command::decode(&mut reader).expect("the queue holds what was encoded");
                let encoded = rest[..rest.len() - reader.rest().len()].to_vec();
                Some(JobStep::Store(QueuedCommand { encoded, shape }))
            }
            QueuedItem::Connection { spec, ref mut has_step, .. } if spec.publishes() => {
                let encoded = messages.next()?;
                *has_step = true;
                Some(JobStep::Store(QueuedCommand { encoded, shape: ReplyShape::Plain }))
            }
            QueuedItem::Connection { ref mut has_step, .. } => {
                let step = queue.late_reads.take_step(position)?;
                *has_step = true;
                Some(step)
            }
            QueuedItem::Reply(..) => None,
        };
        queue.items.iter_mut().enumerate().filter_map(step).collect()
    }
}

impl CommandQueue {
    #[inline]
    fn push(&mut self, item: QueuedItem) {
        self.item_bytes += size_of::<QueuedItem>()
            + match &item {
                QueuedItem::Store(..) => 0,
                QueuedItem::Script(_, step) => step.as_ref().map_or(0, JobStep::list_bytes),
                QueuedItem::Reply(_, reply) => reply.own_bytes(),
                QueuedItem::Connection { words, .. } => size_of_val(&words[..]),
            };
        self.items.push(item);
    }

    /// The length of all commands.
    fn len(&self) -> usize {
        self.commands.len() + self.words_len + self.late_reads.bytes()
    }

    /// Returns an error if there is no space for another command.
    fn check_len(&mut self, limits: &Limits) -> Result<(), Reply> {
        if self.len() > limits.request_bytes_max / 2 {
            self.is_spoiled = true;
            return Err(Reply::error("ERR the transaction is too long"));
        }
        Ok(())
    }
}
