//! A log entry for each script would be expensive. So *jobs* (the scripts of a pipeline with the
//! commands between them, or a MULTI) run one after the other in a *round*: one
//! [`OptimisticTransaction`], which becomes one entry. A later job sees the writes of the earlier
//! jobs on the *stage*, the round's private copy of its keys.
//!
//! This file runs the steps of one *unit* (a step of a pipeline, or a whole MULTI) in the round. A
//! savepoint after each unit lets the round end without the writes of an [`Interrupted`] unit.
//!
//! The steps here are EVAL, the subcommands of SCRIPT, and the commands of a MULTI. A job may be
//! *forwarded*: another node has sent it to this Raft group, which owns its keys. Its steps then
//! run as one unit, a *bundle*, and its result goes into the entry as a *receipt*.

mod bundle;
mod functions;
mod invocation;
mod logged;
mod speculation;

pub(super) use logged::declared_keys;
pub(super) use speculation::SpeculativeRun;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::{MESSAGES_SLOT, METADATA_SLOT, Receipt};
use nodesync_base::types::{Database, Key, KeyState, Predecessor, Reserved};
use nodesync_commands::{Command, Scripted};
use nodesync_lua::{Aborted, Engine, Host, Resp};
use nodesync_protocol::{
    AuditEvent, AuditKind, Caller, ForwardedEnd, Job, JobEnd, JobStep, MonitorLine, Permits,
    ReadConsistency, Reply, ScriptCall, ScriptConn, script_reply,
};
use nodesync_store::{
    NewText, OptimisticTransaction, ReadWriteSet, Savepoint, StagedWrites, Store,
};

use self::invocation::Callee;
use super::host::{
    BlockedKeys, Interrupted, JobMessages, KILLED, MEMORY_LIMIT_MIN, ScriptHost, ScriptNode,
    ScriptTask, Turn, Workspace,
};
use super::lane::LaneId;
use super::requests::{LaunchedUnit, TentativeResult};

/// A round takes no further script after this time.
pub(super) const ROUND_TIME: Duration = Duration::from_millis(8);

/// A round takes no further script once it has this many bytes.
const BYTES: usize = 1 << 20;

/// A node has at most one round of more than this size at a time.
const LARGE_BYTES: usize = 16 << 20;

/// While other clients wait for their replies, a job may take this long. A slower job is
/// interrupted, and runs again in a round of its own.
pub(super) const SLICE: Duration = Duration::from_millis(20);

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
const WRITE_FLAG: &str = "ERR Can not execute a script with write flag using *_ro command.";

/// The circumstances under which a unit runs.
#[derive(Clone, Copy)]
pub(super) struct RunConditions {
    /// True if the store has every entry that the job must see.
    pub is_fresh: bool,
    /// True if no other job waits for its reply, so the unit may take longer than [`SLICE`].
    pub is_alone: bool,
}

/// A batch of jobs that share one optimistic transaction.
pub(super) struct Round {
    node: Rc<dyn ScriptNode>,
    store: Arc<Store>,
    host: Rc<RefCell<ScriptHost>>,
    consistency: ReadConsistency,
    begun: Now,
    /// The transaction after the latest unit that has ended.
    savepoint: Savepoint,
    /// The size of the results up to the latest launched unit.
    launched_bytes: usize,
    /// True once the stage holds the writes of an interrupted job. No further job may run on them.
    is_spoiled: bool,
}

/// A round of one unit on its way from the thread that has run it to the scheduler.
pub(super) struct DetachedRound {
    transaction: OptimisticTransaction,
    consistency: ReadConsistency,
    savepoint: Savepoint,
    result_bytes: usize,
    reserved: Option<Reserved>,
    shown: Vec<MonitorLine>,
    audited: Vec<AuditEvent>,
}

impl Round {
    /// Begins a round of jobs that have this read consistency.
    pub fn new(
        node: &Rc<dyn ScriptNode>,
        consistency: ReadConsistency,
        busy: Vec<BlockedKeys>,
    ) -> Round {
        let transaction = OptimisticTransaction::new(
            node.store(),
            node.clock(),
            consistency != ReadConsistency::Strong,
        );
        Round::of_transaction(node, transaction, consistency, busy)
    }

    #[inline]
    fn of_transaction(
        node: &Rc<dyn ScriptNode>,
        transaction: OptimisticTransaction,
        consistency: ReadConsistency,
        busy: Vec<BlockedKeys>,
    ) -> Round {
        let savepoint = transaction.savepoint();
        let mut host = ScriptHost::new(Workspace::new(Rc::clone(node), transaction, busy));
        host.workspace.passes_locks = consistency == ReadConsistency::Local;
        let host = Rc::new(RefCell::new(host));
        Round {
            node: Rc::clone(node),
            store: node.store(),
            host,
            consistency,
            begun: node.now(),
            savepoint,
            launched_bytes: 0,
            is_spoiled: false,
        }
    }

    /// Ends the part of a round that belongs to this thread. The round has launched no unit.
    pub fn detach(self) -> DetachedRound {
        let (consistency, savepoint) = (self.consistency, self.savepoint);
        let Workspace { transaction, result_bytes, memory, shown, audited, .. } =
            self.into_workspace();
        let reserved = memory.reserved;
        DetachedRound {
            transaction,
            consistency,
            savepoint,
            result_bytes,
            reserved,
            shown,
            audited,
        }
    }

    /// Goes on with a round that another thread has run. It takes no further job.
    pub fn attach(node: &Rc<dyn ScriptNode>, detached: DetachedRound) -> Round {
        let DetachedRound { transaction, consistency, savepoint, .. } = detached;
        let round = Round::of_transaction(node, transaction, consistency, Vec::new());
        round.with(|workspace| {
            workspace.result_bytes = detached.result_bytes;
            workspace.memory.reserved = detached.reserved;
            workspace.shown = detached.shown;
            workspace.audited = detached.audited;
        });
        Round { savepoint, is_spoiled: true, ..round }
    }

    /// Lets the round's scripts be preempted at the end of this turn.
    pub fn set_turn(&mut self, turn: Option<Turn>) {
        self.with(|workspace| workspace.turn = turn);
    }

    /// Lets the round run on the writes of these rounds in flight.
    pub fn build_on(&mut self, in_flight: Vec<Arc<StagedWrites>>) {
        self.with(|workspace| workspace.transaction.build_on(in_flight));
    }

    /// Sizes the buffers by the [`Round::size`] of an earlier round.
    pub fn reserve_like(&mut self, size: Savepoint) {
        self.with(|workspace| workspace.transaction.reserve_like(size));
    }

    /// Lets the first script reuse the connection of an earlier round.
    pub fn reuse_conn(&mut self, spare: Option<Box<ScriptConn>>) {
        self.host.borrow_mut().spare_conn = spare;
    }

    /// Takes the connection of the latest script.
    pub fn take_conn(&self) -> Option<Box<ScriptConn>> {
        self.host.borrow_mut().spare_conn.take()
    }

    /// The keys and writes of the units that have ended.
    pub fn size(&self) -> Savepoint {
        self.savepoint
    }

    /// Sets whether the next jobs wait for the repair of a damaged value and run again, or fail.
    pub fn await_repair(&mut self, may_wait: bool) {
        self.with(|workspace| workspace.may_await_repair = may_wait);
    }

    /// Sets whether the next jobs leave a cold value to a reader thread and run again, or load it.
    pub fn await_disk(&mut self, may_wait: bool) {
        self.with(|workspace| workspace.may_await_disk = may_wait);
    }

    /// Gives the round a log entry even if it only reads.
    pub fn require_entry(&mut self) {
        self.with(|it| it.transaction.require_entry());
    }

    /// The approximate memory of the round's keys, writes and results.
    pub fn bytes(&self) -> usize {
        self.with(|it| it.bytes())
    }

    /// Lets the following units count only if an earlier proposal is complete.
    pub fn follow(&mut self, predecessor: Predecessor) {
        self.with(|workspace| workspace.transaction.follow(predecessor));
    }

    /// Makes the round depend on a plain write, whose answer goes to the client's connection.
    /// Returns the position of an outcome that tells whether the write is complete. No conflict can
    /// fail that outcome.
    pub fn check(&mut self, predecessor: Predecessor) -> usize {
        self.save();
        self.with(|Workspace { transaction, .. }| {
            transaction.seal();
            transaction.follow(predecessor);
            let outcome = transaction.await_segment();
            transaction.seal();
            outcome
        })
    }

    /// The position, among the entry's outcomes, of the outcome that decides the latest script.
    pub fn await_segment(&mut self) -> usize {
        self.with(|it| it.transaction.await_segment())
    }

    /// Describes the unit that has just ended.
    pub fn launched(
        &mut self,
        lane: LaneId,
        outcome: usize,
        result: TentativeResult,
    ) -> LaunchedUnit {
        let shown = self.take_shown();
        let audited = self.take_audited();
        let (result_bytes, read_set) = self.with(|workspace| {
            workspace.result_bytes += shown.iter().map(|line| line.words.len()).sum::<usize>();
            (workspace.result_bytes, workspace.transaction.read_set().len())
        });
        let bytes = result_bytes - std::mem::replace(&mut self.launched_bytes, result_bytes);
        LaunchedUnit { lane, outcome, result, bytes, read_set, shown, audited, is_delegated: false }
    }

    fn save(&mut self) {
        self.savepoint = self.with(|it| it.transaction.savepoint());
    }

    /// True if the jobs see the state of this node, however old.
    pub fn is_local(&self) -> bool {
        self.consistency == ReadConsistency::Local
    }

    /// True once the round has used up its time.
    pub fn is_out_of_time(&self, now: Now) -> bool {
        now.since(self.begun) >= ROUND_TIME
    }

    /// True if this job may run next in the round.
    pub fn takes(&self, job: &Job, now: Now) -> bool {
        self.has_capacity(now) && !self.is_spoiled && job.consistency == self.consistency
    }

    fn has_capacity(&self, now: Now) -> bool {
        !self.is_out_of_time(now) && self.with(|it| it.bytes()) < BYTES
    }

    fn with<T>(&self, act: impl FnOnce(&mut Workspace) -> T) -> T {
        act(&mut self.host.borrow_mut().workspace)
    }

    /// Runs the unit of a job that begins at step `at`. Returns the result that the unit has if the
    /// round's read set stays unchanged.
    ///
    /// # Errors
    /// The unit has left nothing in the round, and must run again.
    pub fn run(
        &mut self,
        engine: &mut Engine,
        job: &mut Job,
        at: usize,
        RunConditions { is_fresh, is_alone }: RunConditions,
        now: Now,
    ) -> Result<JobEnd, Interrupted> {
        let slice_end = (!is_alone).then_some(now + SLICE);
        self.with(|workspace| workspace.begin_job(is_fresh, job.tracks_keys, slice_end));
        self.with(|workspace| workspace.memory.request_bytes = job.request_bytes);
        if job.is_forwarded() {
            // The result of a forwarded job travels in the round's entry.
            self.with(|workspace| workspace.memory_limit = MEMORY_LIMIT_MIN);
        }
        engine.set_memory_limit(self.with(|it| it.memory_limit));
        let end = match self.run_steps(engine, job, at) {
            Ok(end) if job.is_forwarded() => {
                Ok(self.forwarded_result(job, self.forwarded(job, end)))
            }
            end => end,
        };
        let (savepoint, has_written) = self.with(|workspace| {
            (workspace.transaction.savepoint(), workspace.has_written_since(self.savepoint))
        });
        match &end {
            Ok(_) => self.savepoint = savepoint,
            Err(
                Interrupted::Busy(_)
                | Interrupted::Stale
                | Interrupted::Elsewhere(_)
                | Interrupted::Unsettled
                | Interrupted::Cold(..)
                | Interrupted::Returned,
            ) => self.is_spoiled |= has_written,
            Err(_) => self.is_spoiled = true,
        }
        if end.as_ref().is_err_and(|why| !matches!(why, Interrupted::Suspended(_))) {
            self.with(|it| it.shown.clear());
            self.with(|it| it.audited.clear());
        }
        end
    }

    /// Takes the commands of the latest job for MONITOR.
    pub fn take_shown(&self) -> Vec<MonitorLine> {
        self.with(|workspace| std::mem::take(&mut workspace.shown))
    }

    /// Takes the events of the latest job for the audit log.
    pub fn take_audited(&self) -> Vec<AuditEvent> {
        self.with(|workspace| std::mem::take(&mut workspace.audited))
    }

    /// Ends a forwarded job that has found `slot` in another group.
    pub fn redirect(&mut self, job: &Job, slot: u16) -> JobEnd {
        let end = self.forwarded_result(job, ForwardedEnd::Elsewhere(slot));
        self.save();
        end
    }

    /// Converts the result of a forwarded job for the trip back.
    fn forwarded(&self, job: &Job, end: JobEnd) -> ForwardedEnd {
        let JobEnd::Done { replies, read, .. } = end else { return ForwardedEnd::Discarded };
        let messages = self.with(|it| it.messages.take_returned());
        if !read.is_empty() {
            let mut undeclared: BTreeSet<Key> = read.into_iter().map(|(key, _)| key).collect();
            job.for_each_forwarded_key(|key| _ = undeclared.remove(key));
            if !undeclared.is_empty() {
                return ForwardedEnd::WithReads(replies, messages, Vec::from_iter(undeclared));
            }
        }
        if messages.is_empty() {
            return ForwardedEnd::Done(replies);
        }
        ForwardedEnd::WithMessages(replies, messages)
    }

    /// Encodes the result of a forwarded job, and adds its receipt to the round's entry.
    fn forwarded_result(&self, job: &Job, end: ForwardedEnd) -> JobEnd {
        // Another copy of the job may write, later and at another member. So even a result without
        // effects needs an entry, which makes it the only result of that job.
        let end = end.to_bytes();
        if let Some(id) = job.foreign_id() {
            self.with(|workspace| {
                workspace.transaction.add_receipt(Receipt { id, response: end.clone() })
            });
        }
        JobEnd::Forwarded(end)
    }

    fn run_steps(
        &mut self,
        engine: &mut Engine,
        job: &mut Job,
        at: usize,
    ) -> Result<JobEnd, Interrupted> {
        // A transaction across groups takes several scripts of a pipeline in one run.
        let is_speculative = self.with(|it| it.speculating.is_some());
        let unit = if is_speculative { 0..job.steps.len() } else { job.unit_at(at) };
        let steps = &job.steps[unit.clone()];
        let is_own = !is_speculative && !job.is_forwarded();
        let mut messages = JobMessages::of(job);
        if is_own && job.publish_barrier.is_some_and(|barrier| unit.end > barrier) {
            messages.hold();
        }
        self.with(|workspace| workspace.messages = messages);
        let has_groups = !job.is_forwarded() && self.store.has_groups();
        if has_groups && !is_speculative {
            let needs_groups = |step| self.needs_groups(step, job.has_searched && at == 0);
            // A change of libraries is forwarded to the metadata group, then to all others.
            if steps.iter().any(JobStep::changes_libraries) || steps.iter().any(needs_groups) {
                return Err(Interrupted::Elsewhere(0));
            }
        }
        if job.is_forwarded()
            && job.steps.iter().any(JobStep::changes_libraries)
            && self.store.layout().is_some_and(|layout| !layout.keeps_metadata())
        {
            return Err(Interrupted::Elsewhere(METADATA_SLOT));
        }
        self.with(|workspace| workspace.check_declared(steps))?;
        job.watched
            .iter()
            .try_for_each(|(key, _)| self.with(|workspace| workspace.check_served(key)))?;
        let level = job.caller.level;
        if is_own && job.watched.iter().any(|(_, state)| state.is_pending()) {
            let watched = job.watched.iter().map(|(key, state)| (&key[..], *state)).collect();
            if !self.guess_unchanged(job, at, watched) {
                return Err(Interrupted::Returned);
            }
        } else if !self.with(|workspace| {
            job.watched.iter().all(|(key, state)| workspace.watch(key, *state, level))
        }) {
            return Ok(JobEnd::Discarded);
        }
        let replies = Vec::with_capacity(unit.len());
        self.run_remaining_steps(engine, job, unit, replies, has_groups)
    }

    /// Runs these steps, and appends their replies to those of the earlier steps.
    fn run_remaining_steps(
        &self,
        engine: &mut Engine,
        job: &mut Job,
        steps: Range<usize>,
        mut replies: Vec<Reply>,
        has_groups: bool,
    ) -> Result<JobEnd, Interrupted> {
        let first = steps.start;
        for at in steps {
            let must_be_first = || has_groups && self.needs_groups(&job.steps[at], false);
            if at > first
                && !job.is_transaction
                && (!self.continues_bundle(job, at) || must_be_first())
            {
                break;
            }
            let follows_message = self.forbid_messages(job, at);
            match self.run_timed_step(engine, job, at) {
                Ok(reply) => replies.push(reply),
                Err(Interrupted::Returned) if follows_message => {
                    return Err(bundle::end_before(job, at));
                }
                // The script's message would overtake one that this node has skipped.
                Err(Interrupted::Returned) if job.is_forwarded() => {
                    return Err(Interrupted::Elsewhere(MESSAGES_SLOT));
                }
                // The script may have failed only because of a guess, or of inherited writes that
                // never count, so run it again alone. Only SCRIPT KILL is final.
                Err(Interrupted::Failed(reply))
                    if self.with(|workspace| {
                        workspace.has_guessed() || workspace.transaction.has_inherited()
                    }) && reply != Reply::error(KILLED) =>
                {
                    return Err(Interrupted::Slow);
                }
                // The job runs again without this step.
                Err(Interrupted::Failed(reply)) => {
                    self.fail_step(job, at, &reply);
                    return Err(Interrupted::Failed(reply));
                }
                Err(Interrupted::Suspended(_)) => return Err(Interrupted::Suspended(replies)),
                Err(interrupted) => return Err(interrupted),
            }
            self.with(|workspace| workspace.audited_before_step = workspace.audited.len());
        }
        let read = self.with(Workspace::take_read);
        Ok(JobEnd::of_replies(replies, read))
    }

    /// Replaces a step with its error, so that the next run skips the step.
    fn fail_step(&self, job: &mut Job, at: usize, error: &Reply) {
        if self.leave_bundle(job, at, error) {
            return;
        }
        // A MULTI that is too much work, or changes the result of its own query, does nothing at
        // all.
        let fails_whole_unit = self.with(|it| it.fails_whole_unit);
        let failed = if fails_whole_unit { job.unit_at(at) } else { at..at + 1 };
        job.steps[failed].fill_with(|| JobStep::Failed(error.clone()));
        // These steps never run again. Their flushes are undone, but their denials have happened.
        let earlier = if fails_whole_unit { 0 } else { self.with(|it| it.audited_before_step) };
        for event in self.take_audited().into_iter().skip(earlier) {
            if event.kind == AuditKind::Denied {
                self.node.audit(event);
            }
        }
    }

    /// True if a step needs the script caches of other groups (`groups/routing/script_cache.rs`).
    fn needs_groups(&self, step: &JobStep, has_searched: bool) -> bool {
        let is_unknown =
            |sha: Vec<u8>| self.with(|workspace| workspace.transaction.script(&sha)).is_none();
        matches!(step, JobStep::Load(_) | JobStep::Flush)
            || !has_searched && step.script_names().any(is_unknown)
    }

    /// Runs a step, and reports its time for SLOWLOG.
    fn run_timed_step(
        &self,
        engine: &mut Engine,
        job: &mut Job,
        at: usize,
    ) -> Result<Reply, Interrupted> {
        let timer = &self.store.timer;
        let is_timed = match &job.steps[at] {
            JobStep::Run(_) => true,
            // A write is timed where it is applied.
            JobStep::Store(queued) => queued.command().is_timed() && !queued.command().is_write(),
            _ => false,
        };
        let began = is_timed.then(|| timer.now());
        let reply = self.run_step(engine, job, at);
        match (&job.steps[at], began) {
            (JobStep::Run(call), Some(began)) => timer.report_words(&mut call.words(), began),
            (JobStep::Store(queued), Some(began)) => {
                timer.report_command(&queued.command(), timer.now().since(began), None);
            }
            _ => {}
        }
        reply
    }

    fn run_step(
        &self,
        engine: &mut Engine,
        job: &mut Job,
        at: usize,
    ) -> Result<Reply, Interrupted> {
        if job.is_transaction {
            self.with(Workspace::begin_queued);
        }
        let Job { steps, caller, is_transaction, .. } = job;
        Ok(match &steps[at] {
            JobStep::Run(call) if engine.is_suspended() => {
                return self.resume(engine, call, caller);
            }
            JobStep::Run(call) if call.is_function => {
                return self.call_function(engine, call, caller);
            }
            JobStep::Library(step) => return self.library_step(engine, step, caller),
            JobStep::Run(call) => return self.call(engine, call, caller),
            JobStep::Load(_) if caller.memory_is_full() && !self.allow_oom(caller) => {
                Reply::Unserved(caller.oom_reason().into())
            }
            JobStep::Load(text) => {
                let sha = nodesync_lua::sha(text);
                let is_known = self.with(|it| it.transaction.script(&sha)).is_some();
                if !is_known && !self.admits_script(caller, &sha, text.len()) {
                    // Another node may just have loaded it, or have flushed the scripts.
                    self.with(|it| it.check_fresh())?;
                    return Ok(Reply::error(Reply::TOO_MANY_SCRIPTS));
                }
                if let Err(error) = engine.compile(&sha, text) {
                    return Ok(script_reply(Resp::Error(error)));
                }
                self.with(|workspace| {
                    workspace.transaction.add(Scripted::Load { sha: &sha, text, is_kept: true })
                });
                Reply::bulk(&sha)
            }
            JobStep::Exists(names) => self.with(|workspace| {
                workspace.check_fresh()?;
                let exists = |sha: &Vec<u8>| {
                    Reply::Integer(workspace.transaction.script(sha).is_some().into())
                };
                Ok(Reply::Array(names.iter().map(exists).collect()))
            })?,
            JobStep::Show(name) => self.with(|workspace| {
                workspace.check_fresh()?;
                let unknown = Reply::error("NOSCRIPT No matching script.");
                Ok(workspace.transaction.script(name).map_or(unknown, Reply::Bulk))
            })?,
            JobStep::Flush => {
                self.with(|workspace| workspace.transaction.add(Scripted::Flush));
                Reply::OK
            }
            JobStep::Store(queued) if !*is_transaction => self.run_bundled(queued.command())?,
            JobStep::Store(queued) => {
                queued.reply(self.with(|workspace| workspace.run(queued.command()))?, caller)
            }
            JobStep::Failed(reply) => reply.clone(),
            JobStep::Protect(prefixes) => {
                self.with(|workspace| workspace.protect(prefixes));
                Reply::Null
            }
            // Only version 0.3 sends a guard, and `groups/compat/compounds.rs` has declined its
            // job.
            JobStep::Guard(_) => Reply::Null,
            JobStep::Logged(encoded) => {
                let command = Command::decode_all(encoded).next().and_then(Result::ok);
                self.run_bundled(command.expect("the connection has encoded it"))?
            }
        })
    }

    /// Finds the text of a script, and runs it if its flags allow that.
    fn call(
        &self,
        engine: &mut Engine,
        call: &ScriptCall,
        caller: &mut Caller,
    ) -> Result<Reply, Interrupted> {
        let sha = if call.is_by_sha {
            call.script().try_into().unwrap_or([b'?'; 40]).map(|it| it.to_ascii_lowercase())
        } else {
            nodesync_lua::sha(call.script())
        };
        let known = self.with(|workspace| workspace.transaction.script(&sha));
        let text = match &known {
            _ if !call.is_by_sha => call.script(),
            Some(text) => text,
            // Another node may just have loaded it.
            None => return self.with(|it| it.check_fresh()).map(|()| Reply::error(NO_SCRIPT)),
        };
        let flags = match engine.compile(&sha, text) {
            Ok(flags) => flags,
            Err(error) => return Ok(script_reply(Resp::Error(error))),
        };
        let is_full = caller.memory_is_full();
        let declares_writes = flags.has_shebang && !flags.no_writes;
        if declares_writes && call.is_read_only {
            return Ok(Reply::error(WRITE_FLAG));
        }
        if declares_writes && is_full && !flags.allow_oom {
            return Ok(Reply::Unserved(caller.oom_reason().into()));
        }
        let may_store = caller.growth_refusal.is_none();
        if known.is_none()
            && may_store
            && self.consistency != ReadConsistency::Local
            && self.admits_script(caller, &sha, text.len())
        {
            self.with(|workspace| {
                workspace.transaction.add(Scripted::Load { sha: &sha, text, is_kept: false })
            });
        }
        let may_write = !call.is_read_only && !flags.no_writes;
        let permits = Permits { may_write, may_grow: !is_full || flags.allow_oom };
        let callee = Callee { sha: &sha, text, function: None };
        let result = self.invoke(engine, callee, call, caller, permits)?;
        self.finish_script(result, caller)
    }

    /// True if a new text of the caller, which adds `len` bytes, fits into `maxmemory-scripts`.
    fn admits_script(&self, caller: &Caller, sha: &[u8], len: usize) -> bool {
        let text =
            NewText { user: caller.user_name(), sha, len, bytes_max: caller.script_bytes_max() };
        self.with(|it| it.transaction.admits_script(text))
    }

    /// Makes the reply of a script that has returned.
    fn finish_script(&self, result: Resp, caller: &Caller) -> Result<Reply, Interrupted> {
        // The script has met OOM already if Redis's rules refuse one of its commands.
        if caller.memory_is_full() && self.with(|it| it.has_called_write) {
            self.allow_oom(caller);
        }
        self.with(|workspace| workspace.keep_result(result))
    }

    /// Lets the round's entry add data at `maxmemory`, up to the hard limit. False if the cluster's
    /// feature level (the version that all members understand) has no such limit yet.
    fn allow_oom(&self, caller: &Caller) -> bool {
        let has_hard_limit = caller.level.rules().has_memory_limit;
        // Without memory a job has its round to itself, so no other client gets this allowance.
        if has_hard_limit {
            self.with(|it| it.transaction.allow_oom());
        }
        has_hard_limit
    }

    /// Prepares the host for a task, and calls `run` with the task's random seed and the host.
    fn hosted<T>(
        &self,
        task: ScriptTask<'_>,
        caller: &mut Caller,
        database: Database,
        permits: Permits,
        run: impl FnOnce(u64, &Rc<RefCell<dyn Host>>) -> Result<T, Aborted>,
    ) -> Result<T, Interrupted> {
        let conn = caller.connect(database, self.take_conn());
        let seed = conn.lot();
        self.host.borrow_mut().begin(task, conn, permits);
        self.end_task(run(seed, &(Rc::clone(&self.host) as Rc<RefCell<dyn Host>>)))
    }

    /// Ends the running task, and converts the engine's result.
    fn end_task<T>(&self, result: Result<T, Aborted>) -> Result<T, Interrupted> {
        if matches!(result, Err(Aborted::Suspended)) {
            self.node.suspend_task();
            // The speculator reserves the memory of the whole interpreter while the script waits.
            self.with(Workspace::release_lua);
            return Err(Interrupted::Suspended(Vec::new()));
        }
        let interrupted = self.host.borrow_mut().end();
        let result = match (result, interrupted) {
            (Ok(result), None) => Ok(result),
            (_, Some(interrupted)) => Err(interrupted),
            (Err(Aborted::AllocationFailed), None) => Err(Interrupted::allocation_failed()),
            (Err(_), None) => Err(self.with(|it| it.out_of_memory())),
        };
        self.with(Workspace::release_lua);
        result
    }

    /// Takes the reservation for the round's writes and results, which outlive the round.
    pub fn take_reserved(&self) -> Option<Reserved> {
        self.with(|it| it.memory.reserved.take())
    }

    /// True if the results are so large that no other round may begin while they wait.
    pub fn is_large(&self) -> bool {
        self.with(|it| it.bytes()) > LARGE_BYTES
    }

    /// True if no applied entry has changed a key since the round has read it.
    pub fn is_current(&self) -> bool {
        self.with(|it| it.transaction.is_current())
    }

    /// All keys that the jobs have touched, including those of interrupted jobs.
    pub fn touched(&self) -> Vec<(Key, KeyState)> {
        self.with(|workspace| workspace.transaction.read_set().to_vec())
    }

    /// Ends the round, and drops the writes of an unfinished last unit.
    pub fn end(self) -> ReadWriteSet {
        let savepoint = self.savepoint;
        self.into_workspace().transaction.finish_at(savepoint)
    }

    #[inline]
    fn into_workspace(self) -> Workspace {
        let host = Rc::into_inner(self.host).expect("the engine keeps no host after a run");
        host.into_inner().workspace
    }
}
