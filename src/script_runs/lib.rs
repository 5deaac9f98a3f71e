//! Runs the Lua scripts and functions of a node's clients, so that each takes effect atomically and
//! exactly once on every replica. The crate does no I/O: [`Scripts`] is a state machine, which
//! reaches its node through [`ScriptNode`] and [`ScriptShell`].
//!
//! | term | meaning |
//! |---|---|
//! | job | the scripts of a pipeline and the commands between them, or a MULTI with a script |
//! | step | one script call or command of a job |
//! | unit | steps that take effect atomically: one step of a pipeline, or a whole MULTI |
//! | lane | the jobs of one client, in order |
//! | round | units of many lanes that run together, and share one log entry |
//! | cold | a value that is only on disk |
//! | feature level | the version of commands and formats that all members understand |
//! | standby | a member that never votes or leads |
//!
//! **A script runs at the node of its client, and the log holds only its effects.** A logged script
//! that crashes its interpreter would stop every node, and again at each restart; another version
//! of the interpreter would let replicas differ. Here such a script can harm one node, once. The
//! entry with the effects is an ordinary proposal: it survives a change of leader, and the log
//! applies it once. The reply needs no place in the log, because the node that has made the reply
//! also sends it.
//!
//! **A run counts if its read set is unchanged.** A job runs in an
//! [`OptimisticTransaction`](nodesync_store::OptimisticTransaction), which keeps the writes on a
//! private *stage* and notes the *state* (mostly the version) of each key that the job touches. The
//! entry does nothing if one of those keys has changed by the time it is applied; then the job runs
//! again. So a run may use a store that lags. A run without writes needs no entry: the node
//! compares the states after a ReadIndex.
//!
//! **Functions** run as scripts do. The set of libraries is validated like one more key. FUNCTION
//! LOAD logs the library together with the names of its functions.
//!
//! **Other groups.** A job that needs a key of another Raft group, or a locked key, goes to the
//! crate `groups`. If the keys are in several groups, that crate coordinates a transaction, and
//! [`speculation`] finds the transaction's reads and writes. It runs the scripts with guessed
//! outcomes for remote commands, lets the groups execute those commands, and repeats the run until
//! no guess is left. Such a transaction visits [`Scripts`] for each run, and after each wait for
//! another group (`speculator.rs`).
//!
//! **Rounds.** Jobs that wait together run in one round, and share a log entry. A round does not
//! wait for the commit of the previous round: it runs on that round's staged records, and counts
//! only if that round does. Below feature level 9, a job waits if it needs a key of an entry in
//! flight.
//!
//! **Turns.** Users share the interpreter by the time that their scripts take. While there are
//! several users, a slow script moves to another interpreter and thread (`long_runs.rs`).
//!
//! **Order.** An entry names the proposals that hold earlier steps of its lanes, and only a prefix
//! of the entry may take effect. So the steps that count are always a prefix of the client's
//! pipeline. All other steps run again, or go back to the client's connection.
//!
//! **Busy keys.** If other nodes or plain writes keep changing a key, a follower lets the leader
//! run the scripts on that key (`delegation.rs`). The leader
//! [claims](nodesync_raft::replica::claims) the key, which delays plain writes to it. A follower
//! claims the key for a script that it cannot delegate. A job that keeps losing gets a round of its
//! own under a long claim: first a claim of its keys, and then of all keys. A standby gets no
//! claims, so its job keeps trying until its deadline.
//!
//! ```text
//!             ┌───────── conflict, or the awaited answer ─────────┐
//!             ▼                                                   │
//!  submit ─▶ queue ─▶ round ─▶ request: effects, ReadIndex or claim ─▶ ended
//! ```
//!
//! | file | idea |
//! |---|---|
//! | `lane` | the jobs of one client, and the queue of clients |
//! | `fair_queue` | users take turns |
//! | `long_runs` | a slow script leaves the interpreter to the other users |
//! | `launch` | fills a round, and makes its request |
//! | `linger` | lets rounds grow while the clients are slower than the node |
//! | `loading` | lets a job wait for its cold values, while others run |
//! | `round` | runs steps in one optimistic transaction |
//! | `host`, `memory` | the calls and the bounds of a running script |
//! | `requests` | the rounds in flight, and their dependencies |
//! | `settle` | turns answers into replies, or into further runs |
//! | `own_writes` | keeps a script's own writes from its client's cache (NOLOOP) |
//! | `contention` | the keys that others keep changing |
//! | `placement` | the table that decides where a script runs next |
//! | `claim` | the keys that the leader keeps free for this node |
//! | `delegation` | the rounds that the leader runs for followers |
//! | `speculation` | the calls, guesses and outcomes of a transaction across groups |
//! | `speculator` | runs the scripts of such transactions, and keeps the suspended ones |
//!
//! # The path of a script
//!
//! 1. `src/service/connection/requests/scripts.rs:take_job` makes one job of a pipeline's scripts.
//!    The node's thread `script` (`src/node/workers/script.rs:run`) gives it to `work`.
//! 2. In a round (`src/script_runs/round.rs:run`), each `redis.call` passes
//!    `src/protocol/script_calls/caller.rs:call`, and `src/store/optimistic/mod.rs:run` executes it
//!    on a stage.
//! 3. The read set and the writes travel like a strong SET, and
//!    `src/store/apply/effects.rs:scripted` repeats the writes if the read set is unchanged. A
//!    round that only reads goes to `src/script_runs/settle.rs:confirm` instead.
//! 4. `src/script_runs/settle.rs:answered` releases the replies, or lets the jobs run again.
//!    After two conflicts the node delegates them, or claims their keys first
//!    (`src/raft/replica/requests/claims.rs:offer`).

#![warn(clippy::unwrap_used)]

mod claim;
mod contention;
mod delegation;
mod fair_queue;
mod host;
mod lane;
mod launch;
mod linger;
mod loading;
mod long_runs;
mod memory;
mod own_writes;
mod placement;
mod requests;
mod round;
mod settle;
pub mod speculation;
mod speculator;
#[cfg(test)]
mod tests;

pub use delegation::{DelegatedCalls, LeaderReport};
pub use fair_queue::UserId;
pub use host::{ScriptNode, ScriptTask};
pub use long_runs::{LONG_RUNNERS, LongRun, LongRunEnd, LongRunner};
pub use requests::ScriptShell;

use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Outcome, QueuePlace, Rejected, Unknown, WorkingMemory};
use nodesync_lua::Engine;
use nodesync_protocol::{Job, JobEnd, JobStep, MonitorLine, ReadConsistency, Reply, ScriptConn};
use nodesync_store::Savepoint;

use self::claim::Claim;
use self::contention::Contention;
use self::delegation::{DelegatedRound, Delegator};
use self::fair_queue::FairQueue;
use self::host::{MEMORY_IS_HELD, MEMORY_LIMIT_MIN};
use self::lane::{Lane, LaneId, LaneWait, Lanes};
use self::linger::Linger;
use self::long_runs::LongRuns;
use self::requests::{InFlightRequest, RequestPurpose, Requests};
use self::round::SLICE;
use self::speculator::Speculator;
use crate::speculation::Speculation;
use nodesync_service::Request;
use nodesync_service::Ticket;

/// After this time, one call of [`Scripts::work`] begins no further run of a transaction across
/// groups.
const SPECULATING_MAX: Duration = Duration::from_millis(2);
/// A long claim lasts this much longer than a script may run. The margin covers the claim's commit,
/// and the trip of the script's entry to the leader.
const CLAIM_MARGIN: Duration = Duration::from_secs(1);
/// The cache of compiled scripts grows by at most `maxmemory` divided by this, …
const CACHE_DIVISOR: usize = 16;
/// … and by at most this many bytes.
const CACHE_BYTES_MAX: usize = 256 << 20;

/// Schedules and runs the script jobs of a node's clients. `L` is the address for a job's result.
pub struct Scripts<L> {
    engine: Engine,
    timeout: Duration,
    lanes: Lanes<L>,
    /// The lanes that wait in the queue of the working memory.
    short_of_memory: Vec<(LaneId, QueuePlace)>,
    /// The lanes that have met a damaged value, each with the time of its next run.
    awaiting_repair: Vec<(LaneId, Now)>,
    /// The lanes that wait while a reader thread loads their cold values.
    loading: Vec<LaneId>,
    /// Until this time, a run loads a cold value itself instead of waiting for a reader thread.
    awaits_disk_from: Now,
    requests: Requests,
    linger: Linger,
    /// The size of the latest round, by which the next round sizes its buffers.
    latest_size: Savepoint,
    /// The connection of the latest script, which saves the next round from building one.
    spare_conn: Option<Box<ScriptConn>>,
    contention: Contention,
    delegator: Delegator,
    /// The rounds that followers have delegated to this node.
    delegated_rounds: VecDeque<DelegatedRound>,
    /// The number of runs that have not counted because a key had changed.
    conflicts: u64,
    /// The claim that the leader has granted to this node, until the node sends the claim's end.
    claim: Option<Claim>,
    /// The commands that finished jobs of other nodes have called, for this node's MONITOR.
    shown: Vec<MonitorLine>,
    /// The transactions across groups that wait for a run.
    speculations: FairQueue<(Ticket, Box<Speculation>)>,
    /// The transactions across groups that have had their run.
    speculated: Vec<(Ticket, Box<Speculation>)>,
    speculator: Speculator,
    long_runs: LongRuns,
}

impl<L> Scripts<L> {
    /// Creates a scheduler without jobs. `timeout` bounds each job and each request.
    pub fn new(timeout: Duration) -> Scripts<L> {
        Scripts {
            engine: Engine::new(MEMORY_LIMIT_MIN),
            timeout,
            lanes: Lanes::new(),
            short_of_memory: Vec::new(),
            awaiting_repair: Vec::new(),
            loading: Vec::new(),
            awaits_disk_from: Now(0),
            requests: Requests::new(timeout),
            linger: Linger::default(),
            latest_size: Savepoint::default(),
            spare_conn: None,
            contention: Contention::default(),
            delegator: Delegator::default(),
            delegated_rounds: VecDeque::new(),
            conflicts: 0,
            claim: None,
            shown: Vec::new(),
            speculations: FairQueue::new(),
            speculated: Vec::new(),
            speculator: Speculator::default(),
            long_runs: LongRuns::default(),
        }
    }

    /// Queues a job that a client has made at `now`. Its result will come with `reply_to`.
    pub fn submit(&mut self, now: Now, reply_to: L, job: Box<Job>) {
        self.submit_as(now, UserId::of(job.caller.user_name()), reply_to, job);
    }

    /// Queues a job as [`Scripts::submit`] does, and lets it take turns as a job of `user`.
    #[inline]
    pub fn submit_as(&mut self, now: Now, user: UserId, reply_to: L, job: Box<Job>) {
        self.long_runs.note_user(now, user);
        self.lanes.submit(reply_to, job, user, self.requests.next_ticket, now + self.timeout);
    }

    /// Queues a transaction across groups for one run.
    pub fn speculate(&mut self, ticket: Ticket, speculation: Box<Speculation>) {
        self.speculations.push_back(speculation.user(), (ticket, speculation));
    }

    /// Drops the suspended script of a transaction across groups that will not come back.
    pub fn abandon(&mut self, ticket: Ticket) {
        self.speculator.abandon(ticket);
        self.long_runs.abandon(ticket);
    }

    /// The number of suspended functions, or of suspended scripts of EVAL.
    pub fn suspended(&self, is_function: bool) -> usize {
        let suspended = self.speculator.suspended().chain(self.long_runs.suspended());
        suspended.filter(|kind| *kind == is_function).count()
    }

    /// Takes the transactions across groups that have run.
    pub fn take_speculated(&mut self) -> Vec<(Ticket, Box<Speculation>)> {
        mem::take(&mut self.speculated)
    }

    /// Takes the results of the jobs that have ended, each with the address of its client.
    pub fn take_ended(&mut self) -> impl Iterator<Item = (L, JobEnd)> {
        self.lanes.ended.drain(..)
    }

    /// Takes the commands that scripts of other nodes' clients have called, for MONITOR.
    pub fn take_shown(&mut self) -> Vec<MonitorLine> {
        mem::take(&mut self.shown)
    }

    /// The number of runs so far that have not counted because a key had changed.
    pub fn conflicts(&self) -> u64 {
        self.conflicts
    }

    /// The number of script calls so far that a leader has run for this node.
    pub fn delegated(&self) -> u64 {
        self.delegator.delegated
    }

    /// The memory of the interpreters between two scripts, in bytes.
    pub fn lua_bytes(&self) -> usize {
        self.engine.used_bytes() + self.speculator.lua_bytes()
    }

    /// The number of further steps that the next round waits for. `None` if the round waits for
    /// something else, such as an answer.
    pub fn missing_steps(&self) -> Option<usize> {
        if self.lanes.front().is_some_and(Lane::needs_drain)
            || self.delegated_rounds.front().is_some_and(DelegatedRound::needs_drain)
        {
            return self.requests.all.is_empty().then_some(0);
        }
        if !self.requests.admits_round() || self.waits_for_leader() {
            return None;
        }
        // Other writers wait for the end of a claim.
        if self.claim.is_some() {
            return Some(0);
        }
        let is_delayed = self.requests.delayed_until().is_some();
        (!is_delayed).then(|| self.linger.missing_steps(self.lanes.open_jobs))
    }

    /// True if a waiting job could run at once.
    fn admits_round(&self) -> bool {
        self.missing_steps() == Some(0)
    }

    /// True if [`Scripts::work`] has a round to run.
    pub fn has_round(&self) -> bool {
        self.speculations.front().is_some()
            || self.long_runs.has_ended()
            || self.has_own_round()
            || self.has_delegated_round()
            || self.loading.iter().any(|id| !self.lanes[*id].is_loading())
    }

    fn has_own_round(&self) -> bool {
        if self.lanes.front().is_none() { self.claim.is_some() } else { self.admits_round() }
    }

    /// The next time at which [`Scripts::work`] is due: a request or a wait for memory is overdue,
    /// a pause ends, or the next round stops waiting for more jobs.
    pub fn deadline(&self) -> Option<Now> {
        let unanswered = self.requests.all.iter().filter(|request| request.answer.is_none());
        let deadlines = unanswered.map(|request| request.deadline);
        let delay_end = self.requests.delayed_until().or(self.linger.until(self.lanes.open_jobs));
        let of_memory =
            self.short_of_memory.iter().map(|(id, _)| self.lanes[*id].attempts.deadline);
        let of_repairs = self.awaiting_repair.iter().map(|(_, at)| *at);
        deadlines.chain(of_memory).chain(of_repairs).chain(delay_end).min()
    }

    /// Cancels overdue requests, and runs one round if there is one.
    pub fn work(&mut self, node: &Rc<dyn ScriptNode>, shell: &mut dyn ScriptShell) {
        let now = node.now();
        self.requests.advance(now);
        self.linger.advance(now);
        let is_overdue =
            |request: &&mut InFlightRequest| request.answer.is_none() && request.deadline <= now;
        while let Some(request) = self.requests.all.iter_mut().find(is_overdue) {
            // If `cancel` returns no answer, the real answer is on its way.
            request.deadline = now + self.timeout;
            let ticket = request.ticket;
            if let Some(answer) = shell.cancel(request.handle) {
                self.answered(now, &node.store(), ticket, answer);
            }
        }
        self.end_memory_waits(now, node.store().working_memory());
        for (id, _) in self.awaiting_repair.extract_if(.., |(_, at)| *at <= now) {
            self.lanes.resume(&[id]);
        }
        self.resume_loaded();
        if self.engine.has_large_cache() {
            self.size_cache(&**node);
        }
        if self.long_runs.has_ended() {
            self.end_long_runs(node, shell);
        }
        // Transactions across groups may hold locks, so they run first.
        if self.speculations.front().is_some() {
            self.run_speculations(node, now);
        }
        if self.contention.is_on(now) && node.is_leader() && self.claims_ahead(now, shell) {
            return;
        }
        self.run_delegated_rounds(node, shell);
        if !self.has_own_round() {
            // The leader gets a new claim cheaply, and its own proposals may wait for the end of
            // this claim.
            if self.claim.as_ref().is_some_and(|claim| !claim.is_long()) && node.is_leader() {
                self.end_claim(now, shell);
            }
            return;
        }
        if self.claim.as_ref().is_some_and(Claim::is_abandoned) {
            return self.end_claim(now, shell);
        }
        if self.lanes.front().is_some_and(|lane| lane.attempts.long_claim.is_some()) {
            return self.claim_for_front(node, shell);
        }
        self.launch(now, node, shell);
    }

    /// Lets the interpreter keep all loaded scripts compiled, within a share of the node's memory.
    #[cold]
    fn size_cache(&mut self, node: &dyn ScriptNode) {
        let store = node.store();
        let scripts = store.scripts.count() + store.libraries().iter().len();
        let bytes_max = node.maxmemory().map_or(CACHE_BYTES_MAX, |bytes| bytes / CACHE_DIVISOR);
        self.engine.size_cache(scripts, store.script_bytes(), bytes_max.min(CACHE_BYTES_MAX));
    }

    /// Runs transactions across groups. All that run in one call return to their coordinator
    /// together.
    fn run_speculations(&mut self, node: &Rc<dyn ScriptNode>, begun: Now) {
        if self.lanes.front().is_some() {
            self.long_runs.note_user(begun, self.lanes.queue.user());
        }
        while node.now().since(begun) < SPECULATING_MAX {
            let user = self.speculations.user();
            if self.speculations.is_contested() {
                self.long_runs.note_rival(begun);
            }
            let Some((ticket, mut speculation)) = self.speculations.pop() else { return };
            let turn = self.long_runs.begin_turn(node.now(), user);
            let is_slow = turn.is_shared && speculation.took >= SLICE;
            if !is_slow && !self.long_runs.has_suspended(ticket) {
                let engine = &mut self.engine;
                *speculation = self.speculator.run(node, engine, ticket, *speculation, Some(turn));
                self.speculations.charge(user, speculation.took);
                if !speculation.is_preempted {
                    self.speculated.push((ticket, speculation));
                    continue;
                }
                self.long_runs.note_rival(node.now());
            }
            self.begin_long_speculation(user, ticket, speculation);
        }
        // The next round must not keep the interpreter from the remaining transactions.
        if self.speculations.front().is_some() {
            self.long_runs.note_user(begun, self.speculations.user());
        }
    }

    /// Claims the contended keys before the leader's next rounds. Returns true if it has asked for
    /// the claim, which as a rule is granted by the next call of [`Scripts::work`].
    fn claims_ahead(&mut self, now: Now, shell: &mut dyn ScriptShell) -> bool {
        if self.requests.all.iter().any(|request| matches!(request.purpose, RequestPurpose::Claim))
        {
            // The claim is not granted yet, because it waits for a write to its keys.
            self.contention.prolong(now);
            return false;
        }
        let may_need_it = |lane: &Lane<L>| {
            !lane.attempts.is_slow && lane.next().0.consistency != ReadConsistency::Local
        };
        let has_own_round = self.lanes.front().is_some_and(may_need_it) && self.admits_round();
        if self.claim.is_some() || !has_own_round && !self.has_delegated_round() {
            return false;
        }
        let keys = self.long_runs.unclaimed(self.contention.keys(now));
        self.requests.claim(now, shell, Claim::shared(keys), Vec::new());
        true
    }

    /// Fails the overdue jobs that wait for memory, and resumes one job whose turn has come.
    fn end_memory_waits(&mut self, now: Now, pool: &WorkingMemory) {
        self.short_of_memory.retain(|&(id, _)| {
            let lane = &mut self.lanes[id];
            if now < lane.attempts.deadline {
                return true;
            }
            // The errors still go through a round, because the result of a forwarded job needs an
            // entry.
            let (job, at) = lane.begin_next(now);
            for step in
                job.steps[at..].iter_mut().filter(|step| !matches!(step, JobStep::Logged(_)))
            {
                *step = JobStep::Failed(Reply::error(pool.name_holder(MEMORY_IS_HELD)));
            }
            lane.attempts.deadline = now + self.timeout;
            self.lanes.resume(&[id]);
            false
        });
        // Resume one job at a time: its result may take the memory that the next job waits for.
        if let Some(at) = self.short_of_memory.iter().position(|(_, place)| place.has_turn()) {
            self.lanes.resume(&[self.short_of_memory.remove(at).0]);
        }
    }

    /// Asks for the long claim that the next lane needs. No other request is in flight.
    fn claim_for_front(&mut self, node: &Rc<dyn ScriptNode>, shell: &mut dyn ScriptShell) {
        let now = node.now();
        let id = self.lanes.take_front();
        if self.ends_without_run(node, id, now) {
            return;
        }
        self.end_claim(now, shell);
        let keys = self.lanes[id].attempts.long_claim.take().unwrap_or_default();
        // The leader would ignore a standby's claim, and a second long claim would end the first.
        // The job tries again after the other jobs, and may still be delegated.
        if self.long_runs.holds_claim() {
            self.lanes[id].attempts.losses.take_back_long_claim();
        }
        if node.is_standby() || self.long_runs.holds_claim() {
            self.lanes[id].attempts.is_slow = false;
            return self.lanes.set(id, LaneWait::Turn);
        }
        let claim = Claim::long(keys, node.time_limit().saturating_add(CLAIM_MARGIN));
        self.requests.claim(now, shell, claim, vec![id]);
    }

    /// Ends the node's claim, if it has one, with a separate request.
    fn end_claim(&mut self, now: Now, shell: &mut dyn ScriptShell) {
        if let Some(claim) = self.claim.take() {
            self.requests.ask(
                now,
                shell,
                Request::Write(claim.end().encoded().into()),
                RequestPurpose::Wait,
            );
        }
    }

    /// Stops a lane at the start of its turn if its next unit must not run. True if the lane is
    /// stopped.
    fn ends_without_run(&mut self, node: &Rc<dyn ScriptNode>, id: LaneId, now: Now) -> bool {
        let lane = &self.lanes[id];
        if lane.is_amid_commands() || lane.owes_replies(now) {
            self.lanes.stop(id);
            return true;
        }
        // Another copy of a forwarded job may have been applied already.
        let forwarded = lane.next().0.foreign_id();
        let end = match forwarded.and_then(|request| node.store().groups.foreign_outcome(request)) {
            Some(Outcome::Value(end)) => JobEnd::Forwarded(end.to_vec().into()),
            Some(_) => JobEnd::Unserved(Unknown::Forgotten.into()),
            None if lane.in_flight().is_none() && now > lane.attempts.deadline => JobEnd::Overdue,
            None => return false,
        };
        self.lanes.stop_with(id, |_| end);
        true
    }

    /// Ends all jobs with an error, because the node stops. All long runs must have ended.
    pub fn refuse_all(&mut self) {
        self.return_lent_jobs();
        for id in self.lanes.open() {
            let request = self.lanes[id].in_flight().and_then(|ticket| self.requests.find(ticket));
            let unserved = match request.map(|request| &request.purpose) {
                Some(RequestPurpose::Commit(_)) => Unknown::Stopped.into(),
                _ => Rejected::Stopping.into(),
            };
            self.lanes.refuse(id, unserved);
        }
        self.requests.all.clear();
        self.short_of_memory.clear();
        self.awaiting_repair.clear();
        self.loading.clear();
    }
}

impl<L> std::fmt::Debug for Scripts<L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} lanes, {} requests", self.lanes.open().len(), self.requests.all.len())
    }
}
