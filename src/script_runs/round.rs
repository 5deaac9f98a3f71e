//! A round: jobs that run one after the other in the same [`OptimisticTransaction`], and so share
//! an entry of the log. A later job sees the writes of the earlier ones.

mod bundle;
mod functions;
mod invocation;
mod logged;
mod speculation;

pub(super) use logged::declared_keys;
pub(super) use speculation::SpeculativeRun;

use std::cell::RefCell;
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
    AuditEvent, AuditKind, Caller, ForwardedEnd, Job, JobEnd, MonitorLine, Permits,
    ReadConsistency, Reply, ScriptCall, ScriptConn, Step, script_reply,
};
use nodesync_store::{OptimisticTransaction, ReadWriteSet, Savepoint, StagedWrites};

use self::invocation::Callee;
use super::host::{
    Busy, Interrupted, JobMessages, KILLED, MEMORY_LIMIT_MIN, ScriptHost, ScriptNode, Task,
    Workspace,
};
use super::lane::LaneId;
use super::requests::{LaunchedUnit, Tentative};

/// A round takes no further script after this time, …
pub(super) const ROUND_TIME: Duration = Duration::from_millis(8);

/// … or once it has this many bytes.
const BYTES: usize = 1 << 20;

/// A node has at most one round of more than this size at a time.
const LARGE_BYTES: usize = 16 << 20;

/// While other clients wait for their replies, a job may take this long. Then it is interrupted,
/// and runs again when it is alone.
const SLICE: Duration = Duration::from_millis(20);

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
const WRITE_FLAG: &str = "ERR Can not execute a script with write flag using *_ro command.";

/// Jobs that share a transaction.
pub(super) struct Round {
    node: Rc<dyn ScriptNode>,
    host: Rc<RefCell<ScriptHost>>,
    consistency: ReadConsistency,
    begun: Now,
    /// The transaction after the latest unit that has ended, …
    savepoint: Savepoint,
    /// … and the size of the results up to the latest one that was launched.
    launched_bytes: usize,
    /// True once the stage holds the writes of an interrupted job.
    is_spoiled: bool,
}

impl Round {
    /// Begins a round of jobs that have this read consistency.
    pub fn new(node: &Rc<dyn ScriptNode>, consistency: ReadConsistency, busy: Vec<Busy>) -> Round {
        let transaction = OptimisticTransaction::new(
            node.store(),
            node.clock(),
            consistency != ReadConsistency::Strong,
        );
        let savepoint = transaction.savepoint();
        let mut host = ScriptHost::new(Workspace::new(Rc::clone(node), transaction, busy));
        host.workspace.passes_locks = consistency == ReadConsistency::Local;
        let host = Rc::new(RefCell::new(host));
        Round {
            node: Rc::clone(node),
            host,
            consistency,
            begun: node.now(),
            savepoint,
            launched_bytes: 0,
            is_spoiled: false,
        }
    }

    /// Lets the round run on the writes of these rounds in flight.
    pub fn build_on(&mut self, in_flight: Vec<Arc<StagedWrites>>) {
        self.with(|it| it.transaction.build_on(in_flight));
    }

    /// Sizes its buffers by the [`Round::size`] of an earlier round.
    pub fn reserve_like(&mut self, size: Savepoint) {
        self.with(|it| it.transaction.reserve_like(size));
    }

    /// Lets its first script reuse the connection of an earlier round.
    pub fn reuse_conn(&mut self, spare: Option<Box<ScriptConn>>) {
        self.host.borrow_mut().spare_conn = spare;
    }

    /// Takes the connection of its latest script.
    pub fn take_conn(&self) -> Option<Box<ScriptConn>> {
        self.host.borrow_mut().spare_conn.take()
    }

    /// The keys and writes of the units that have ended.
    pub fn size(&self) -> Savepoint {
        self.savepoint
    }

    /// Says whether its next jobs run again after they have met a damaged value, or fail.
    pub fn await_repair(&mut self, may_wait: bool) {
        self.with(|it| it.may_await_repair = may_wait);
    }

    /// Says whether its next jobs run again after they have met a cold value, or load it.
    pub fn await_disk(&mut self, may_wait: bool) {
        self.with(|it| it.may_await_disk = may_wait);
    }

    /// Gives it an entry even if it only reads.
    pub fn require_entry(&mut self) {
        self.with(|it| it.transaction.require_entry());
    }

    /// About the memory of its keys, writes and results.
    pub fn bytes(&self) -> usize {
        self.with(|it| it.bytes())
    }

    /// Lets its further units count only if an earlier proposal is complete.
    pub fn follow(&mut self, predecessor: Predecessor) {
        self.with(|it| it.transaction.follow(predecessor));
    }

    /// Follows a proposal whose answer goes elsewhere. Returns the position of an outcome that
    /// tells whether that proposal is complete, and cannot fail by a conflict.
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

    /// The position of the outcome that decides its latest script.
    pub fn await_segment(&mut self) -> usize {
        self.with(|it| it.transaction.await_segment())
    }

    /// Describes the unit that has just ended.
    pub fn launched(&mut self, lane: LaneId, outcome: usize, result: Tentative) -> LaunchedUnit {
        let shown = self.take_shown();
        let audited = self.take_audited();
        let (result_bytes, read_set) = self.with(|it| {
            it.result_bytes += shown.iter().map(|line| line.words.len()).sum::<usize>();
            (it.result_bytes, it.transaction.read_set().len())
        });
        let bytes = result_bytes - std::mem::replace(&mut self.launched_bytes, result_bytes);
        LaunchedUnit { lane, outcome, result, bytes, read_set, shown, audited, is_delegated: false }
    }

    fn save(&mut self) {
        self.savepoint = self.with(|it| it.transaction.savepoint());
    }

    /// True if its jobs see the state of this node, however old.
    pub fn is_local(&self) -> bool {
        self.consistency == ReadConsistency::Local
    }

    /// True once it has used up its time.
    pub fn is_out_of_time(&self, now: Now) -> bool {
        now.since(self.begun) >= ROUND_TIME
    }

    /// True if this job may be its next one.
    pub fn takes(&self, job: &Job, now: Now) -> bool {
        self.has_capacity(now) && !self.is_spoiled && job.consistency == self.consistency
    }

    fn has_capacity(&self, now: Now) -> bool {
        !self.is_out_of_time(now) && self.with(|it| it.bytes()) < BYTES
    }

    fn with<T>(&self, act: impl FnOnce(&mut Workspace) -> T) -> T {
        act(&mut self.host.borrow_mut().workspace)
    }

    /// Runs the unit of a job that begins at a step. `is_fresh`: the store has all that the job
    /// must see. Returns the end that the unit has if the states of the round hold.
    ///
    /// # Errors
    /// The unit has left nothing in the round, and must run again.
    pub fn run(
        &mut self,
        engine: &mut Engine,
        job: &mut Job,
        at: usize,
        (is_fresh, is_alone): (bool, bool),
        now: Now,
    ) -> Result<JobEnd, Interrupted> {
        let slice_end = (!is_alone).then_some(now + SLICE);
        self.with(|it| it.begin_job(is_fresh, job.tracks_keys, slice_end));
        self.with(|it| it.memory.request_bytes = job.request_bytes);
        if job.forwarded.is_some() {
            // Its result travels in the round's entry.
            self.with(|it| it.memory_limit = MEMORY_LIMIT_MIN);
        }
        engine.set_memory_limit(self.with(|it| it.memory_limit));
        let end = match self.run_steps(engine, job, at) {
            Ok(end) if job.forwarded.is_some() => Ok(self.for_its_node(job, self.forwarded(end))),
            end => end,
        };
        let (savepoint, has_written) =
            self.with(|it| (it.transaction.savepoint(), it.has_written_since(self.savepoint)));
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
        self.with(|it| std::mem::take(&mut it.shown))
    }

    /// Takes the events of the latest job for the audit log.
    pub fn take_audited(&self) -> Vec<AuditEvent> {
        self.with(|it| std::mem::take(&mut it.audited))
    }

    /// Ends another node's job that has found this slot elsewhere.
    pub fn turn_away(&mut self, job: &Job, slot: u16) -> JobEnd {
        let end = self.for_its_node(job, ForwardedEnd::Elsewhere(slot));
        self.save();
        end
    }

    /// The result of another node's job that has run.
    fn forwarded(&self, end: JobEnd) -> ForwardedEnd {
        let JobEnd::Done { replies, .. } = end else { return ForwardedEnd::Discarded };
        let messages = self.with(|it| it.messages.take_returned());
        if messages.is_empty() {
            return ForwardedEnd::Done(replies);
        }
        ForwardedEnd::WithMessages(replies, messages)
    }

    /// The end of another node's job.
    fn for_its_node(&self, job: &Job, end: ForwardedEnd) -> JobEnd {
        // Another copy of the job may write, later and at another member. So even an end without
        // effects needs an entry, which makes it the only one.
        let end = end.to_bytes();
        if let Some(id) = job.forwarded.flatten() {
            self.with(|it| it.transaction.add_receipt(Receipt { id, response: end.clone() }));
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
        let is_own = !is_speculative && job.forwarded.is_none();
        let mut messages = JobMessages::of(job);
        if is_own && job.publish_barrier.is_some_and(|barrier| unit.end > barrier) {
            messages.hold();
        }
        self.with(|it| it.messages = messages);
        let has_groups = job.forwarded.is_none() && self.node.store().layout_revision() > 0;
        if has_groups && !is_speculative {
            let needs_groups = |step| self.needs_groups(step, job.has_searched && at == 0);
            // A change of libraries is forwarded to the metadata group, then to all others.
            if steps.iter().any(Step::changes_libraries) || steps.iter().any(needs_groups) {
                return Err(Interrupted::Elsewhere(0));
            }
        }
        if job.forwarded.is_some()
            && job.steps.iter().any(Step::changes_libraries)
            && self.node.store().layout().is_some_and(|layout| !layout.keeps_metadata())
        {
            return Err(Interrupted::Elsewhere(METADATA_SLOT));
        }
        self.with(|it| it.check_declared(steps))?;
        job.watched.iter().try_for_each(|(key, _)| self.with(|it| it.check_served(key)))?;
        let level = job.caller.level;
        if is_own && job.watched.iter().any(|(_, state)| state.is_pending()) {
            let watched = job.watched.iter().map(|(key, state)| (&key[..], *state)).collect();
            if !self.guess_unchanged(job, at, watched) {
                return Err(Interrupted::Returned);
            }
        } else if !self
            .with(|it| job.watched.iter().all(|(key, state)| it.watch(key, *state, level)))
        {
            return Ok(JobEnd::Discarded);
        }
        let replies = Vec::with_capacity(unit.len());
        self.run_remaining_steps(engine, job, unit, replies, has_groups)
    }

    /// Runs these steps, and adds to the replies of those before them.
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
                Err(Interrupted::Returned) if job.forwarded.is_some() => {
                    return Err(Interrupted::Elsewhere(MESSAGES_SLOT));
                }
                // It may have failed only on a guess, or on writes that never count. But a client
                // has killed it in any case.
                Err(Interrupted::Failed(reply))
                    if self.with(|it| it.has_guessed() || it.transaction.has_inherited())
                        && reply != Reply::error(KILLED) =>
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
            self.with(|it| it.audited_before_step = it.audited.len());
        }
        let read = self.with(Workspace::take_read);
        Ok(JobEnd::of_replies(replies, read))
    }

    /// Replaces a step by its error.
    fn fail_step(&self, job: &mut Job, at: usize, error: &Reply) {
        if self.leave_bundle(job, at, error) {
            return;
        }
        // A MULTI that is too much work, or falsifies its query, does nothing at all.
        let failed = if self.with(|it| it.fails_whole_unit) { job.unit_at(at) } else { at..at + 1 };
        job.steps[failed].fill_with(|| Step::Failed(error.clone()));
        // These steps never run again. Their flushes are undone, but their denials have happened.
        let earlier = self.with(|it| if it.fails_whole_unit { 0 } else { it.audited_before_step });
        let events = self.take_audited().into_iter().skip(earlier);
        events.filter(|it| it.kind == AuditKind::Denied).for_each(|it| self.node.audit(it));
    }

    /// True if a step concerns the scripts of other groups: see `groups/routing/script_cache.rs`.
    fn needs_groups(&self, step: &Step, has_searched: bool) -> bool {
        let is_unknown = |sha: Vec<u8>| self.with(|it| it.transaction.script(&sha)).is_none();
        matches!(step, Step::Load(_) | Step::Flush)
            || !has_searched && step.script_names().any(is_unknown)
    }

    /// Runs a step, and reports its time for SLOWLOG.
    fn run_timed_step(
        &self,
        engine: &mut Engine,
        job: &mut Job,
        at: usize,
    ) -> Result<Reply, Interrupted> {
        let timer = &self.node.store().timer;
        let is_timed = match &job.steps[at] {
            Step::Run(_) => true,
            // A write is timed where it is applied.
            Step::Store(queued) => queued.command().is_timed() && !queued.command().is_write(),
            _ => false,
        };
        let began = is_timed.then(|| timer.now());
        let reply = self.run_step(engine, job, at);
        match (&job.steps[at], began) {
            (Step::Run(call), Some(began)) => timer.report_words(&mut call.words(), began),
            (Step::Store(queued), Some(began)) => {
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
            Step::Run(call) if engine.is_suspended() => return self.resume(engine, call, caller),
            Step::Run(call) if call.is_function => return self.call_function(engine, call, caller),
            Step::Library(step) => return self.library_step(engine, step, caller),
            Step::Run(call) => return self.call(engine, call, caller),
            Step::Load(_) if caller.memory_is_full() && !self.allow_oom(caller) => {
                Reply::Unserved(caller.oom_reason().into())
            }
            Step::Load(text) => {
                let sha = nodesync_lua::sha(text);
                if let Err(error) = engine.compile(&sha, text) {
                    return Ok(script_reply(Resp::Error(error)));
                }
                self.with(|it| {
                    it.transaction.add(Scripted::Load { sha: &sha, text, is_kept: true })
                });
                Reply::bulk(&sha)
            }
            Step::Exists(names) => self.with(|it| {
                it.check_fresh()?;
                let exists =
                    |sha: &Vec<u8>| Reply::Integer(it.transaction.script(sha).is_some().into());
                Ok(Reply::Array(names.iter().map(exists).collect()))
            })?,
            Step::Show(name) => self.with(|it| {
                it.check_fresh()?;
                let unknown = Reply::error("NOSCRIPT No matching script.");
                Ok(it.transaction.script(name).map_or(unknown, Reply::Bulk))
            })?,
            Step::Flush => {
                self.with(|it| it.transaction.add(Scripted::Flush));
                Reply::OK
            }
            Step::Store(queued) if !*is_transaction => self.run_bundled(queued.command())?,
            Step::Store(queued) => queued.reply(self.with(|it| it.run(queued.command()))?, caller),
            Step::Failed(reply) => reply.clone(),
            Step::Protect(prefixes) => {
                self.with(|it| it.protect(prefixes));
                Reply::Null
            }
            // The gateway has declined any job with a guard.
            Step::Guard(_) => Reply::Null,
            Step::Logged(encoded) => {
                let command = Command::decode_all(encoded).next().and_then(Result::ok);
                self.run_bundled(command.expect("the session has encoded it"))?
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
        let sha = match call.is_by_sha {
            true => {
                call.script().try_into().unwrap_or([b'?'; 40]).map(|it| it.to_ascii_lowercase())
            }
            false => nodesync_lua::sha(call.script()),
        };
        let known = self.with(|it| it.transaction.script(&sha));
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
        if known.is_none() && may_store && self.consistency != ReadConsistency::Local {
            self.with(|it| it.transaction.add(Scripted::Load { sha: &sha, text, is_kept: false }));
        }
        let may_write = !call.is_read_only && !flags.no_writes;
        let permits = Permits { may_write, may_grow: !is_full || flags.allow_oom };
        let callee = Callee { sha: &sha, text, function: None };
        let result = self.invoke(engine, callee, call, caller, permits)?;
        self.finish_script(result, caller)
    }

    /// Makes the reply of a script that has returned.
    fn finish_script(&self, result: Resp, caller: &Caller) -> Result<Reply, Interrupted> {
        // The script has met OOM already if Redis's rules refuse one of its commands.
        if caller.memory_is_full() && self.with(|it| it.has_called_write) {
            self.allow_oom(caller);
        }
        self.with(|it| it.keep_result(result))
    }

    /// Lets the round's entry add data at `maxmemory`, up to the hard limit. False if the cluster's
    /// feature level has no such limit yet.
    fn allow_oom(&self, caller: &Caller) -> bool {
        let has_hard_limit = caller.level.rules().has_memory_limit;
        // Without memory a job has its round to itself, so no other client profits.
        if has_hard_limit {
            self.with(|it| it.transaction.allow_oom());
        }
        has_hard_limit
    }

    /// Lets the engine `run` a task, with its seed and its host.
    fn hosted<T>(
        &self,
        task: Task<'_>,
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

    /// Takes the engine's result of the running task.
    fn end_task<T>(&self, result: Result<T, Aborted>) -> Result<T, Interrupted> {
        if matches!(result, Err(Aborted::Suspended)) {
            self.node.suspend_task();
            // The speculator reserves the whole interpreter while it waits.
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

    /// Takes the working memory of its writes and results, which outlive it.
    pub fn take_reserved(&self) -> Option<Reserved> {
        self.with(|it| it.memory.reserved.take())
    }

    /// True if its results are so large that no other round may begin while they wait.
    pub fn is_large(&self) -> bool {
        self.with(|it| it.bytes()) > LARGE_BYTES
    }

    /// True if the log has left all its keys as the round has found them.
    pub fn is_current(&self) -> bool {
        self.with(|it| it.transaction.is_current())
    }

    /// All keys that its jobs have touched, also the interrupted ones.
    pub fn touched(&self) -> Vec<(Key, KeyState)> {
        self.with(|it| it.transaction.read_set().to_vec())
    }

    /// Ends the round after its latest unit that has ended.
    pub fn end(self) -> ReadWriteSet {
        let host = Rc::into_inner(self.host).expect("the engine keeps no host after a run");
        host.into_inner().workspace.transaction.finish_at(self.savepoint)
    }
}
