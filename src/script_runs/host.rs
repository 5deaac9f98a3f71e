//! The Lua interpreter knows nothing of keys or limits, and calls its *host* for each `redis.call`.
//! This file is that host. It runs each command in the optimistic transaction of the current
//! *round* (a batch of jobs that share a log entry), and enforces the limits on time, memory and
//! work.
//!
//! A *job* is the scripts of one client's pipeline, or a MULTI. A job that cannot go on is stopped
//! with an [`Interrupted`], which tells the scheduler what the job must wait for. In a transaction
//! across Raft groups, the commands go to [`Branches`] instead, which knows or *guesses* their
//! outcomes. The host also gathers a job's MONITOR lines, audit events and tracked keys.
//!
//! The file also declares [`ScriptNode`], all that scripts need from their node. A *fresh* store
//! has every entry that was committed when the job arrived. A *cold* value is only on disk. The
//! *working memory* is the node's budget for requests and replies.

mod messages;
mod protection;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::sharing::LONG_LEN;
use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{
    Failure, Key, KeyState, Level, Outcome, Rejected, Shortage, UnixTime, Unserved, Version,
};
use nodesync_commands::{Command, Scripted};
use nodesync_lua::{CallReply, CallWords, Host, Isolated, Resp, Stopped};
use nodesync_protocol::{
    AuditEvent, CallTarget, JobStep, MonitorLine, NodeRequest, Permits, Reply, ScriptCall,
    ScriptConn, call_reply, result_bytes, script_reply,
};
use nodesync_store::slot::slot_number;
use nodesync_store::{
    Abort, ColdMiss, OptimisticTransaction, ReaderJob, Savepoint, Store, WorkBudget,
};

pub(super) use self::messages::JobMessages;
use super::fair_queue::UserId;
use super::memory::{RoundReservation, SMALL_BYTES};
use crate::speculation::{Branches, RUNS_BEFORE_SUSPENSION};
use nodesync_service::Ticket;

/// The lowest memory limit of a script: the limit of its keys and writes.
pub(super) const MEMORY_LIMIT_MIN: usize = OptimisticTransaction::BYTES_MAX;

/// The highest memory limit of a script. Nothing interrupts the interpreter while it collects its
/// garbage.
const MEMORY_LIMIT_MAX: usize = 512 << 20;

/// MONITOR shows this many bytes of a job's commands. The lines come at once, and a client with 32
/// MB of unread lines is disconnected.
const SHOWN_BYTES_MAX: usize = 8 << 20;
/// The approximate size of a MONITOR line without the command's words.
const LINE_BYTES: usize = 64;

/// The time limit of a library's top level during FUNCTION LOAD, as in Redis.
const LOAD_TIME: Duration = Duration::from_millis(500);

/// The exact error of Redis, which clients recognize.
pub(super) const KILLED: &str = "ERR Script killed by user with SCRIPT KILL...";
pub(super) const MEMORY_IS_HELD: &str =
    "TRYAGAIN other requests hold the working memory that the script needs: nothing of it was done";
/// A script goes on for at least this long after it has got a guessed outcome.
const GUESSING_MIN: Duration = Duration::from_millis(20);
/// After the end of its turn, a user that is alone looks for other users at this interval.
const RIVAL_CHECK: Duration = Duration::from_millis(5);
/// A transaction across groups keeps this many messages of `redis.log`.
const MESSAGES_MAX: usize = 1_000;
/// The most bytes that are kept of each such message.
const MESSAGE_BYTES: usize = 1 << 10;

/// The kind of Lua code that the interpreter runs.
#[derive(Clone, Copy)]
pub enum ScriptTask<'a> {
    /// A script of EVAL or EVALSHA.
    Script,
    /// The function of this call, by this user.
    Function(&'a ScriptCall, UserId),
    /// The top level of a library that is loaded.
    Load,
}

/// The services and facts that scripts need from their node.
pub trait ScriptNode {
    /// The node's store.
    fn store(&self) -> Arc<Store>;

    /// The time on the node's monotonic clock.
    fn now(&self) -> Now;

    /// The time on the node's wall clock.
    fn clock(&self) -> UnixTime;

    /// The time limit of one script.
    fn time_limit(&self) -> Duration;

    /// Returns a waker that causes a call of [`Scripts::work`](super::Scripts::work).
    fn waker(&self) -> Waker {
        Waker::noop().clone()
    }

    /// True while this node leads, as far as it knows.
    fn is_leader(&self) -> bool {
        false
    }

    /// True while this node knows that another node leads.
    fn is_follower(&self) -> bool {
        false
    }

    /// True if this node is a standby (a member that never votes), whose claims the leader ignores.
    fn is_standby(&self) -> bool {
        false
    }

    /// True if this node can run a script in a child process. Otherwise it delegates no script.
    fn can_isolate(&self) -> bool {
        false
    }

    /// Returns the interpreter in a child process, and starts it if necessary. `None` if the start
    /// fails.
    fn isolated_interpreter(&self) -> Option<Rc<dyn Isolated>> {
        None
    }

    /// `maxmemory`, if there is such a limit.
    fn maxmemory(&self) -> Option<usize> {
        None
    }

    /// Reports that a task begins, or with `None` that it ends. SCRIPT KILL works only in between.
    fn set_task(&self, _: Option<ScriptTask<'_>>) {}

    /// Reports that the task is suspended. A kill that the task has not seen yet must still reach
    /// it.
    fn suspend_task(&self) {}

    /// True while a client uses MONITOR.
    fn is_monitored(&self) -> bool {
        false
    }

    /// True if the running script must end: by SCRIPT KILL, or because the node stops.
    fn is_killed(&self) -> bool {
        false
    }

    /// True if a job of another user than this one has arrived, and is not submitted yet.
    fn has_rival(&self, _: UserId) -> bool {
        false
    }

    /// The latest time at which a client has killed the suspended functions, or the suspended EVAL
    /// scripts.
    fn suspended_killed_at(&self, _is_function: bool) -> Option<Now> {
        None
    }

    /// The number of runs in which a transaction across groups suspends no script.
    fn runs_before_suspension(&self) -> u64 {
        RUNS_BEFORE_SUSPENSION
    }

    /// Answers a request that changes nothing. For a PUBLISH, only counts the subscribers. `None`
    /// if a script may not make the request.
    fn answer(&self, request: &NodeRequest) -> Option<Reply>;

    /// Runs a disk read on a reader thread, and then wakes the scripts.
    fn load(&self, job: ReaderJob) {
        job.run(&self.store());
    }

    /// Logs a message of `redis.log`.
    fn log(&self, _level: u8, _message: &[u8]) {}

    /// Records an ACL denial in a script that was aborted, and that this node does not run again.
    fn audit(&self, denial: AuditEvent) {
        denial.record();
    }
}

/// Why a job must run again, or be resumed.
#[derive(Debug)]
pub(super) enum Interrupted {
    /// The job needs a key that it has to wait for.
    Busy(Blocker),
    /// The store may lag, and the job reads something that no read set validates, such as the names
    /// of keys.
    Stale,
    /// The job needs a key of this slot, which this node's Raft group does not serve or has locked.
    Elsewhere(u16),
    /// The job needs the result of a write in flight, which no round has computed in advance.
    Unsettled,
    /// The job goes back to its client's connection, which has something to do first.
    Returned,
    /// A key of the round has changed.
    Conflict,
    /// The job is too slow to share a round, and must run alone.
    Slow,
    /// The job has outlasted its user's turn, and must leave the interpreter to the other users.
    Preempted,
    /// The job lacks working memory, which other requests hold.
    Shortage(Shortage),
    /// The command with this number needs the disk. A reader thread loads the value, while other
    /// jobs run.
    Cold(u32, Box<ColdMiss>),
    /// The job needs a damaged value, which a peer may repair in a moment.
    Damaged,
    /// A script has exceeded a limit, and gets this error.
    Failed(Reply),
    /// A script waits for another group. The steps before that script have these replies.
    Suspended(Vec<Reply>),
}

/// The event that a job waits for before it may touch a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blocker {
    /// The answer to the Raft request with this number.
    Request(Ticket),
    /// A claim, under which the leader delays other writes to the key. It is yet to be made.
    Claim,
    /// The end of another user's slow script, which has claimed the key.
    LongRun,
}

/// The time for which one user's scripts may keep the interpreter from other users.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    pub user: UserId,
    pub end: Now,
    /// True if other users are known to run scripts. Otherwise the turn lasts until one arrives.
    pub is_shared: bool,
}

/// Sorted keys that no job may touch now, with the event that frees them.
pub(super) type BlockedKeys = (Blocker, Rc<[Key]>);

impl Interrupted {
    /// The failure of a script that needs more memory than this limit.
    pub fn too_large(bytes_max: usize) -> Interrupted {
        Interrupted::failed(&format!("needs more than {} MB of memory", bytes_max >> 20))
    }

    /// The failure of a script for which the allocator has no block that is long enough.
    pub fn allocation_failed() -> Interrupted {
        Interrupted::Failed(Reply::error(
            "OOM the script needs more memory in one piece than the process can get: \
             nothing of it was done",
        ))
    }

    fn failed(what: &str) -> Interrupted {
        Interrupted::Failed(Reply::error(format!("ERR the script {what}: nothing of it was done")))
    }
}

/// The optimistic transaction of a round, with the limits and the side effects of the current job.
pub(super) struct Workspace {
    node: Rc<dyn ScriptNode>,
    pub transaction: OptimisticTransaction,
    pub result_bytes: usize,
    /// The most memory of a script in the interpreter. Its keys, writes and result may take as much
    /// again.
    pub memory_limit: usize,
    pub memory: RoundReservation,
    /// The memory of the running script in the interpreter.
    lua_bytes: usize,
    busy: Vec<BlockedKeys>,
    time_limit: Duration,
    /// The work that the job's commands have cost. Every replica repeats the job's writes in one
    /// entry.
    budget: WorkBudget,
    /// The work of a MULTI before its current step. Within a script only the time limit counts.
    budget_before_step: WorkBudget,
    /// True once a write of the job has found the budget spent, or a protected document.
    pub fails_whole_unit: bool,
    /// The key prefixes of the search queries so far in the job's MULTI ([`JobStep::Protect`]).
    /// `None` before the first query.
    protected: Option<Vec<Bytes>>,
    is_fresh: bool,
    /// True for jobs that only read, and may see an old state. They ignore the locks of
    /// transactions across groups.
    pub passes_locks: bool,
    /// True if a job that meets a damaged value runs again later, instead of failing.
    pub may_await_repair: bool,
    /// True if a job that meets a cold value stops, and runs again once a reader thread has loaded
    /// it.
    pub may_await_disk: bool,
    /// The number of the job's commands so far. Counted only with `may_await_disk`.
    commands: u32,
    pub messages: JobMessages,
    /// The time at which the job is interrupted as too slow.
    slice_end: Option<Now>,
    /// The keys that the job has read, if its client tracks them.
    read: Option<BTreeSet<Key>>,
    /// `None` if the scripts may keep their interpreter until their limits.
    pub turn: Option<Turn>,
    /// The commands that the job has called, while a client uses MONITOR.
    pub shown: Vec<MonitorLine>,
    /// The bytes that further lines in `shown` may take.
    shown_bytes_left: usize,
    /// The events of the job for the audit log.
    pub audited: Vec<AuditEvent>,
    /// The length of `audited` before the job's current step.
    pub audited_before_step: usize,
    /// The reply to TIME, which stands still during a script, as in Redis.
    time: Option<Reply>,
    /// True once the script has called a command that writes, with or without an effect.
    pub has_called_write: bool,
    interrupted: Option<Interrupted>,
    /// Set during a run of a transaction across groups.
    pub speculating: Option<Box<SpeculationContext>>,
    job_begun: Now,
}

/// A transaction across groups while its scripts run.
pub(super) struct SpeculationContext {
    pub branches: Branches,
    pub scripts_max: usize,
    /// The messages of `redis.log`, which only the last run writes.
    pub messages: Vec<(u8, Vec<u8>)>,
    /// True during a call at which the script can be suspended.
    pub is_suspendable: bool,
}

impl Workspace {
    pub fn new(
        node: Rc<dyn ScriptNode>,
        transaction: OptimisticTransaction,
        busy: Vec<BlockedKeys>,
    ) -> Workspace {
        let time_limit = node.time_limit();
        let quarter = node.maxmemory().map_or(usize::MAX, |bytes| bytes / 4);
        let mut memory = RoundReservation::default();
        let pool = transaction.store().working_memory();
        if pool.has_address_limit() {
            memory.read_pool(pool);
        }
        Workspace {
            node,
            transaction,
            result_bytes: 0,
            memory_limit: quarter.clamp(MEMORY_LIMIT_MIN, MEMORY_LIMIT_MAX),
            memory,
            lua_bytes: 0,
            busy,
            time_limit,
            budget: WorkBudget::default(),
            budget_before_step: WorkBudget::default(),
            fails_whole_unit: false,
            protected: None,
            is_fresh: false,
            passes_locks: false,
            may_await_repair: false,
            may_await_disk: false,
            commands: 0,
            messages: JobMessages::default(),
            slice_end: None,
            read: None,
            turn: None,
            shown: Vec::new(),
            shown_bytes_left: 0,
            audited: Vec::new(),
            audited_before_step: 0,
            time: None,
            has_called_write: false,
            interrupted: None,
            speculating: None,
            job_begun: Now(0),
        }
    }

    /// Begins a job, which is interrupted at `slice_end`.
    pub fn begin_job(&mut self, is_fresh: bool, tracks_keys: bool, slice_end: Option<Now>) {
        self.is_fresh = is_fresh;
        self.slice_end = slice_end;
        self.budget = WorkBudget::default();
        self.budget_before_step = WorkBudget::default();
        self.fails_whole_unit = false;
        self.commands = 0;
        if self.speculating.is_some() {
            self.job_begun = self.node.now();
            self.limit_guessing();
        }
        self.read = tracks_keys.then(BTreeSet::new);
        self.protected = None;
        self.shown.clear();
        self.audited.clear();
        self.audited_before_step = 0;
        self.shown_bytes_left = if self.node.is_monitored() { SHOWN_BYTES_MAX } else { 0 };
    }

    /// The calls of the transaction across groups, if the job is a part of one.
    pub fn branches(&mut self) -> Option<&mut Branches> {
        self.speculating.as_mut().map(|speculating| &mut speculating.branches)
    }

    fn set_suspendable(&mut self, is_suspendable: bool) {
        if let Some(speculating) = &mut self.speculating {
            speculating.is_suspendable = is_suspendable;
        }
    }

    /// True if the job may have taken a wrong branch, because an outcome was a guess.
    pub fn has_guessed(&self) -> bool {
        self.speculating.as_ref().is_some_and(|speculating| speculating.branches.has_guessed())
    }

    /// Sets a deadline after the first guess, which may send a script into an endless loop. The
    /// script goes on for as long as it has run so far, so all runs of a long script take twice its
    /// time, and not the square of it.
    fn limit_guessing(&mut self) {
        if self.slice_end.is_none() && self.has_guessed() {
            let now = self.node.now();
            self.slice_end = Some(now + GUESSING_MIN.max(now.since(self.job_begun)));
        }
    }

    /// True if a key is as WATCH has found it. Then the job depends on the key staying unchanged.
    pub fn watch(&mut self, key: &Key, state: KeyState, level: Level) -> bool {
        match self.branches() {
            Some(branches) => branches.watch(key, state),
            None => self.transaction.watch(key, state, level),
        }
    }

    /// Checks that the job may use a key in this group.
    pub fn check_served(&self, key: &[u8]) -> Result<(), Interrupted> {
        let is_served = || {
            self.transaction.serves(key) && (self.passes_locks || !self.transaction.is_locked(key))
        };
        (self.speculating.is_some() || is_served())
            .then_some(())
            .ok_or_else(|| Interrupted::Elsewhere(slot_number(key)))
    }

    /// Checks that the job may touch a key now.
    pub fn check_free(&self, key: &[u8]) -> Result<(), Interrupted> {
        self.check_served(key)?;
        let has_key =
            |(_, keys): &&BlockedKeys| keys.binary_search_by(|own| own[..].cmp(key)).is_ok();
        self.busy
            .iter()
            .find(has_key)
            .map_or(Ok(()), |(blocker, _)| Err(Interrupted::Busy(*blocker)))
    }

    /// Checks the keys that scripts declare: a job that would wait for one need not begin.
    pub fn check_declared(&self, steps: &[JobStep]) -> Result<(), Interrupted> {
        if self.busy.is_empty() && !self.transaction.store().has_groups() {
            return Ok(());
        }
        let mut name = Vec::new();
        for step in steps {
            let JobStep::Run(call) = step else { continue };
            for key in call.keys() {
                name.clear();
                call.database.qualify_into(key, &mut name);
                self.check_free(&name)?;
            }
        }
        Ok(())
    }

    /// Checks that the store has every entry that was committed when the job arrived.
    pub fn check_fresh(&self) -> Result<(), Interrupted> {
        self.is_fresh.then_some(()).ok_or(Interrupted::Stale)
    }

    /// Begins the next command or script of a MULTI.
    pub fn begin_queued(&mut self) {
        self.budget_before_step = self.budget;
    }

    /// Performs a command on keys.
    pub fn run(&mut self, command: Command<'_>) -> Result<Outcome, Interrupted> {
        if self.protected.is_some() && command.is_write() {
            return self.write_after_query(command);
        }
        self.run_unchecked(command)
    }

    #[inline]
    fn run_unchecked(&mut self, command: Command<'_>) -> Result<Outcome, Interrupted> {
        if command.follows_links() { self.run_linked(&command) } else { self.run_step(command) }
    }

    /// Performs a command that follows links between time series. Each step runs like a command of
    /// the script, so that the entry validates the step's key.
    #[inline(never)]
    fn run_linked(&mut self, command: &Command<'_>) -> Result<Outcome, Interrupted> {
        // The branches follow the links, because a suspended script repeats its whole command.
        if self.speculating.is_some() {
            return self.run_step(command.clone());
        }
        let mut interrupted = None;
        let outcome = command.follow_links(&mut |step| {
            self.run_step(step.clone()).unwrap_or_else(|why| {
                interrupted = Some(why);
                // No step follows a failure.
                Rejected::Busy.into()
            })
        });
        interrupted.map_or(Ok(outcome), Err)
    }

    #[inline]
    fn run_step(&mut self, command: Command<'_>) -> Result<Outcome, Interrupted> {
        if !WorkBudget::counts(&command) {
            return self.run_admitted(command);
        }
        if let Err(failure) = self.budget_before_step.admit(&command) {
            if !command.is_write() {
                return Ok(Outcome::Failed(failure));
            }
            self.fails_whole_unit = true;
            return Err(Interrupted::Failed(Reply::of_failure(failure)));
        }
        let outcome = self.run_admitted(command.clone())?;
        self.budget.spend(&command, self.transaction.latest_work());
        Ok(outcome)
    }

    fn run_admitted(&mut self, command: Command<'_>) -> Result<Outcome, Interrupted> {
        let mut free = Ok(());
        let mut keys = 0;
        command.for_each_key(&mut |key| {
            keys += 1;
            if free.is_ok() {
                free = self.check_free(key);
            }
            if let Some(read) = self.read.as_mut().filter(|_| !command.is_write()) {
                read.insert(key.into());
            }
        });
        free?;
        if keys == 0 && !command.is_write() {
            self.check_fresh()?;
        }
        if let Command::Scripted(Scripted::Relay { is_sharded, channel, message }) = command {
            return self.publish_carried(is_sharded, channel, message);
        }
        self.has_called_write |= command.is_write();
        if let Some(SpeculationContext { branches, is_suspendable, .. }) =
            self.speculating.as_deref_mut()
        {
            let outcome = if *is_suspendable {
                branches.run_or_wait(command)
            } else {
                Some(branches.run(command))
            };
            if branches.is_too_large() {
                return Err(Interrupted::too_large(OptimisticTransaction::BYTES_MAX));
            }
            self.reserve()?;
            self.limit_guessing();
            return outcome.ok_or(Interrupted::Suspended(Vec::new()));
        }
        if self.may_await_disk {
            self.check_resident(&command)?;
        }
        let has_long_writes = self.transaction.written().len() > SMALL_BYTES;
        if has_long_writes && command.is_write() && !self.transaction.reserve_writes() {
            return Err(Interrupted::allocation_failed());
        }
        // TYPE and OBJECT are a GET too. Their replies show no element of a collection.
        let shows_elements = !matches!(command, Command::Get(_));
        let mut outcome = self.transaction.run(command).map_err(|abort| self.aborted(abort))?;
        if self.transaction.store().has_cold() && shows_elements {
            let bytes_max = self.transaction.store().working_memory().max();
            outcome.load_pages(bytes_max).map_err(|failure| self.load_failed(failure))?;
        }
        // A node that lags may not know yet of REPLICAOF NO ONE, or of the end of a full copy.
        if let Outcome::Failed(Failure::Unserved(Unserved::Rejected(rejected))) = outcome
            && matches!(rejected, Rejected::ReadOnly | Rejected::Copying)
        {
            self.check_fresh()?;
        }
        self.check_size().map(|()| outcome)
    }

    /// Checks that a command will not wait for the disk.
    #[inline(never)]
    fn check_resident(&mut self, command: &Command<'_>) -> Result<(), Interrupted> {
        self.commands = self.commands.saturating_add(1);
        let miss = self.transaction.cold_miss(command);
        miss.map_or(Ok(()), |miss| Err(Interrupted::Cold(self.commands, miss)))
    }

    /// Ends a run whose cold values are damaged, or too large. No script may catch that error,
    /// because its effects must not depend on where the values live.
    pub fn load_failed(&self, failure: Failure) -> Interrupted {
        match failure {
            Failure::Unreadable if self.may_await_repair => Interrupted::Damaged,
            Failure::Unreadable => Interrupted::Failed(Reply::of_failure(failure)),
            _ => Interrupted::Failed(Reply::error(
                "OOM the script needs more cold values at once than fit into the working memory: \
                 nothing of it was done",
            )),
        }
    }

    /// Ends a run whose transaction has refused a command.
    #[cold]
    fn aborted(&self, abort: Abort) -> Interrupted {
        match abort {
            Abort::Conflict => Interrupted::Conflict,
            Abort::Unsettled => Interrupted::Unsettled,
            Abort::OutOfMemory => Interrupted::Failed(Reply::error(
                "OOM the script changes more of a large value than the process has memory to \
                 copy: nothing of it was done",
            )),
            Abort::TooMuchToLoad => self.load_failed(Failure::OUT_OF_MEMORY),
            Abort::Unreadable => self.load_failed(Failure::Unreadable),
            // The command needs all slots, so name any slot that this group lacks.
            Abort::Elsewhere => {
                let held = self.node.store().layout().map(|layout| layout.held());
                let lacking =
                    held.and_then(|held| SlotSet::new(true).without(&held).slots().next());
                Interrupted::Elsewhere(lacking.unwrap_or(0))
            }
        }
    }

    /// Counts the memory of a script's result, which waits for the round's entry, and makes it a
    /// reply.
    pub fn keep_result(&mut self, result: Resp) -> Result<Reply, Interrupted> {
        self.count_result(result_bytes(&result)).map(|()| script_reply(result))
    }

    /// Counts a result of this size against the memory limits.
    pub fn count_result(&mut self, bytes: usize) -> Result<(), Interrupted> {
        self.result_bytes += bytes;
        self.check_size()?;
        // Reserve the entry now: once the round has ended, no script could be failed for its
        // memory.
        if self.transaction.written().len() > SMALL_BYTES && !self.transaction.reserve_entry() {
            return Err(Interrupted::allocation_failed());
        }
        Ok(())
    }

    /// The approximate memory that the round has taken.
    pub fn bytes(&self) -> usize {
        self.transaction.bytes() + self.transaction.loaded_bytes() + self.result_bytes
    }

    fn check_size(&mut self) -> Result<(), Interrupted> {
        let bytes = self.bytes();
        // `working_bytes` counts no byte more than four times, so the round is still small.
        if bytes <= SMALL_BYTES / 4 {
            return Ok(());
        }
        // Keys and writes become one entry of the log, which every node has to take.
        if self.transaction.bytes() > OptimisticTransaction::BYTES_MAX {
            return Err(Interrupted::too_large(OptimisticTransaction::BYTES_MAX));
        }
        if bytes - self.transaction.loaded_bytes() > self.memory_limit {
            return Err(Interrupted::too_large(self.memory_limit));
        }
        self.reserve()
    }

    /// The working memory that the round needs outside of the interpreter.
    fn working_bytes(&self) -> usize {
        // Writes are copied into their entry and into the log's buffer, and calls into a request.
        let calls = self.speculating.as_ref().map_or(0, |it| it.branches.bytes());
        let written = self.transaction.written().len();
        // The transaction does not count a staged value that replaces one of the same size.
        let staged = self.transaction.bytes().max(2 * written) + self.transaction.loaded_bytes();
        staged + self.result_bytes + 2 * (written + calls)
    }

    /// Reserves the working memory that the round needs now.
    fn reserve(&mut self) -> Result<(), Interrupted> {
        self.reserve_for_lua(self.lua_bytes);
        if self.memory.is_refused() { Err(self.shortage()) } else { Ok(()) }
    }

    /// Reserves the copies that a long call may make before its write or its message is counted:
    /// the value, and the buffer of the entry.
    #[cold]
    fn reserve_call(&mut self, len: usize) -> Result<(), Interrupted> {
        let bytes = self.working_bytes() + self.lua_bytes + 2 * len;
        self.memory.resize(self.transaction.store().working_memory(), bytes);
        if self.memory.is_refused() { Err(self.shortage()) } else { Ok(()) }
    }

    /// Reserves `lua_bytes` for the running script. Returns the most that the script may hold now.
    fn reserve_for_lua(&mut self, lua_bytes: usize) -> usize {
        let working_bytes = self.working_bytes();
        self.lua_bytes = lua_bytes;
        self.memory.resize(self.transaction.store().working_memory(), working_bytes + lua_bytes);
        self.memory.granted.saturating_sub(working_bytes)
    }

    /// Gives back the memory of a script that has ended or is suspended.
    pub fn release_lua(&mut self) {
        if self.lua_bytes > 0 {
            self.reserve_for_lua(0);
        }
    }

    /// Ends a script for which the interpreter has found no memory.
    pub fn out_of_memory(&self) -> Interrupted {
        if self.memory.is_refused() || self.lua_bytes + self.memory.headroom() < self.memory_limit {
            return self.shortage();
        }
        Interrupted::too_large(self.memory_limit)
    }

    /// Ends a run that lacks working memory: the job waits if other requests hold the memory, and
    /// fails otherwise.
    fn shortage(&self) -> Interrupted {
        // An attempt with several scripts first lets each of them run alone.
        let attempt = self.speculating.as_ref().filter(|run| run.scripts_max == 1);
        let attempt_bytes = attempt.map_or(0, |it| it.branches.memory.reserved_bytes());
        match self.memory.shortage(self.transaction.store().working_memory(), attempt_bytes) {
            Some(shortage) => Interrupted::Shortage(shortage),
            None => Interrupted::Failed(Reply::error(format!(
                "OOM the script needs more than the {} MB of working memory that it can get, or \
                 a longer block than is free: nothing of it was done",
                self.memory.granted >> 20
            ))),
        }
    }

    /// True if anything was written since `savepoint`.
    pub fn has_written_since(&self, savepoint: Savepoint) -> bool {
        self.transaction.has_written_since(savepoint)
    }

    /// The keys that the job has read, with their states, if its client tracks them.
    pub fn take_read(&mut self) -> Vec<(Key, KeyState)> {
        let Some(read) = self.read.take() else { return Vec::new() };
        // No change in another group reaches this node, so the keys count as changed at once.
        if self.speculating.is_some() {
            return read
                .into_iter()
                .map(|key| (key, KeyState::Present(Version::default())))
                .collect();
        }
        let was_read = |(key, _): &&(Key, KeyState)| read.contains(key);
        self.transaction.read_set().iter().filter(was_read).cloned().collect()
    }

    /// Keeps the latest call of a script, which had these words, for MONITOR.
    fn show(&mut self, conn: &ScriptConn, words: &CallWords) {
        if self.shown_bytes_left == 0 {
            return;
        }
        // Quotes and a blank come with each word. Escapes make it up to four times as long.
        let bytes = LINE_BYTES + words.bytes.len() + 3 * words.ends.len();
        let line = (bytes <= self.shown_bytes_left).then(|| conn.monitor_line(words)).flatten();
        let bytes = line.as_ref().map_or(bytes, |line| LINE_BYTES + line.words.len());
        self.shown_bytes_left = self.shown_bytes_left.saturating_sub(bytes);
        self.shown.extend(line);
    }

    /// True if the running script has to leave the interpreter to other users.
    #[inline]
    fn is_turn_over(&mut self, now: Now) -> bool {
        let Some(turn) = self.turn.as_mut().filter(|turn| now > turn.end) else { return false };
        if turn.is_shared || self.node.has_rival(turn.user) {
            return true;
        }
        turn.end = now + RIVAL_CHECK;
        false
    }

    /// Stops the script for this reason.
    fn stop(&mut self, interrupted: Interrupted) -> Stopped {
        self.interrupted = Some(interrupted);
        Stopped
    }
}

impl CallTarget for Workspace {
    fn execute(&mut self, command: Command<'_>) -> Result<Outcome, Stopped> {
        self.run(command).map_err(|interrupted| self.stop(interrupted))
    }

    fn show_expiries(&mut self, outcome: &Outcome) -> Result<(), Stopped> {
        if let Some(branches) = self.branches() {
            branches.show_expiries(outcome);
            return Ok(());
        }
        self.transaction.show_expiries(outcome).map_err(|abort| self.stop(self.aborted(abort)))
    }

    fn answer(&mut self, request: &NodeRequest) -> Result<Option<Reply>, Stopped> {
        match request {
            NodeRequest::Time if let Some(speculating) = &mut self.speculating => {
                let time = &mut speculating.branches.time;
                *time = time.take().or_else(|| self.node.answer(request));
                return Ok(time.clone());
            }
            NodeRequest::Time if self.time.is_some() => return Ok(self.time.clone()),
            NodeRequest::Time => {
                self.time = self.node.answer(request);
                return Ok(self.time.clone());
            }
            NodeRequest::Publish(publication) => {
                self.publish_for_script(publication).map_err(|why| self.stop(why))?;
            }
            _ => {}
        }
        Ok(self.node.answer(request))
    }
}

/// Answers the interpreter's calls for the scripts of one round.
pub(super) struct ScriptHost {
    pub workspace: Workspace,
    running: Option<RunningScript>,
    /// The connection of the latest script that has ended.
    pub spare_conn: Option<Box<ScriptConn>>,
}

/// The script that the interpreter is running.
struct RunningScript {
    conn: Box<ScriptConn>,
    permits: Permits,
    is_load: bool,
    begun: Now,
}

impl ScriptHost {
    pub fn new(workspace: Workspace) -> ScriptHost {
        ScriptHost { workspace, running: None, spare_conn: None }
    }

    /// Begins a script.
    pub fn begin(&mut self, task: ScriptTask<'_>, conn: Box<ScriptConn>, permits: Permits) {
        let Workspace { node, time, has_called_write, .. } = &mut self.workspace;
        *time = None;
        *has_called_write = false;
        node.set_task(Some(task));
        let is_load = matches!(task, ScriptTask::Load);
        let begun = node.now();
        self.running = Some(RunningScript { conn, permits, is_load, begun });
    }

    /// Exempts the time of a suspension from the script's limits.
    pub fn skip_time(&mut self, time: Duration) {
        let Workspace { job_begun, slice_end, .. } = &mut self.workspace;
        *job_begun += time;
        *slice_end = slice_end.map(|end| end + time);
        if let Some(running) = &mut self.running {
            running.begun += time;
        }
    }

    /// Ends the script. Returns the reason if the host has stopped it.
    pub fn end(&mut self) -> Option<Interrupted> {
        self.spare_conn = self.running.take().map(|running| running.conn);
        // Check for a kill after the script's last call. Otherwise it would be lost, and the script
        // would run again.
        if self.workspace.has_guessed() && self.workspace.node.is_killed() {
            self.workspace.stop(Interrupted::Failed(Reply::error(KILLED)));
        }
        self.workspace.node.set_task(None);
        self.workspace.interrupted.take()
    }
}

impl Host for ScriptHost {
    fn call(&mut self, words: &CallWords) -> Result<CallReply, Stopped> {
        self.check_interrupt()?;
        let ScriptHost { workspace, running, .. } = self;
        if words.bytes.len() >= LONG_LEN {
            workspace.reserve_call(words.bytes.len()).map_err(|why| workspace.stop(why))?;
        }
        let RunningScript { conn, permits, .. } = running.as_mut().ok_or(Stopped)?;
        // As in Redis, a script that has begun to write is not aborted for lack of memory. Its
        // entry is refused as a whole if it would exceed the hard limit.
        permits.may_grow |= workspace.has_called_write;
        let reply = conn.call(words, *permits, workspace)?;
        workspace.show(conn, words);
        conn.audit(words, &reply, &mut workspace.audited);
        Ok(call_reply(reply))
    }

    fn reserve_memory(&mut self, bytes: usize) -> usize {
        self.workspace.reserve_for_lua(bytes)
    }

    fn free_addresses(&self) -> usize {
        self.workspace.memory.block()
    }

    fn try_call(&mut self, words: &CallWords) -> Result<Option<CallReply>, Stopped> {
        self.workspace.set_suspendable(true);
        let reply = self.call(words);
        self.workspace.set_suspendable(false);
        if !matches!(self.workspace.interrupted, Some(Interrupted::Suspended(_))) {
            return reply.map(Some);
        }
        self.workspace.interrupted = None;
        self.running.as_mut().ok_or(Stopped)?.conn.take_back_call();
        Ok(None)
    }

    fn may_call(&mut self, words: &CallWords) -> Result<bool, String> {
        self.running.as_mut().map_or(Ok(false), |running| running.conn.may_call(words))
    }

    fn log(&mut self, level: u8, message: &[u8]) {
        match &mut self.workspace.speculating {
            Some(run) if run.messages.len() >= MESSAGES_MAX => {}
            Some(run) => {
                run.messages.push((level, message[..message.len().min(MESSAGE_BYTES)].to_vec()))
            }
            None => self.workspace.node.log(level, message),
        }
    }

    fn seconds(&mut self) -> f64 {
        let now = self.workspace.node.now();
        let reading =
            self.workspace.branches().map_or(now, |branches| branches.clock_readings.read(now));
        Duration::from_micros(reading.0).as_secs_f64()
    }

    fn check_interrupt(&mut self) -> Result<(), Stopped> {
        let Workspace { node, time_limit, slice_end, .. } = &self.workspace;
        let now = node.now();
        let &RunningScript { begun, is_load, .. } = self.running.as_ref().ok_or(Stopped)?;
        let interrupted = if node.is_killed() {
            Interrupted::Failed(Reply::error(KILLED))
        } else if slice_end.is_some_and(|end| now > end) {
            Interrupted::Slow
        } else if is_load && now.since(begun) > LOAD_TIME {
            let text = "ERR Error registering functions: ERR FUNCTION LOAD timeout";
            Interrupted::Failed(Reply::error(text))
        } else if now.since(begun) > *time_limit {
            let millis = time_limit.as_millis();
            Interrupted::failed(&format!("has run for more than {millis} ms (script-time-limit)"))
        } else if self.workspace.is_turn_over(now) {
            Interrupted::Preempted
        } else {
            return Ok(());
        };
        Err(self.workspace.stop(interrupted))
    }
}
