//! The scripts of a node's clients: which job runs when, and what becomes of its run.
//!
//! **A script runs at the node of its client, and the log holds only its effects.** A logged script
//! that crashes its interpreter would stop every node, and again at each restart; another version
//! of the interpreter would let replicas differ. Here such a script can harm one node, once. Its
//! entry is a proposal like any other: it survives a leader, and the log applies it once. The reply
//! needs no place in the log, because the node that has made it is the one that sends it.
//!
//! **A run counts if its states hold.** A job runs in an
//! [`OptimisticTransaction`](crate::store::OptimisticTransaction), which notes the state of each
//! key that it touches. The entry does nothing if one of them has changed by the time it is
//! applied; then the job runs again. So a run may use a store that is behind. A run without writes
//! needs no entry: the node compares the states after a ReadIndex.
//!
//! **Functions** run as scripts do. Their libraries count like one more key, and FUNCTION LOAD
//! leaves a library with the names of its functions in the log.
//!
//! **Other groups.** A job that needs a key of another group, or a locked one, goes to
//! [`Groups`](super::groups::Groups). If that makes a transaction of it, it comes back for each
//! run, and after each wait for another group (`speculator.rs`).
//!
//! **Busy keys.** Jobs that wait together run in one [`Round`], and share an entry. A job that
//! needs a key of an entry under way waits for that entry. If other nodes or plain writes keep
//! changing a key, the node [claims](crate::replica::claims) it before each round. A job
//! that keeps losing gets a [long claim](crate::replica::claims) and a round of its own:
//! first of its keys, and if that is not enough, of everything.
//!
//! ```text
//!             ┌───────── conflict, or the awaited answer ─────────┐
//!             ▼                                                   │
//!  submit ─▶ queue ─▶ round ─▶ request: effects, ReadIndex or claim ─▶ ended
//! ```
//!
//! # The path of a script
//!
//! 1. `src/protocol/session/scripts.rs:take_job` makes one job of a pipeline's scripts. The node's
//!    thread `script` (`src/node/workers/script.rs:run`) gives it to `work`.
//! 2. In a round (`src/service/scripts/round.rs:run`), each `redis.call` passes
//!    `src/protocol/scripting/caller.rs:call`, and `src/store/optimistic.rs:run` executes it on a
//!    stage.
//! 3. States and writes travel like a strong SET, and `src/store/apply.rs:scripted` repeats the
//!    writes if the states still hold. A round without writes goes to `confirm` instead.
//! 4. `answered` releases the replies, or lets the jobs run again. After two conflicts the node
//!    claims the keys first, and the leader holds back other writes
//!    (`src/replica/claims.rs:offer`).

mod contention;
mod host;
mod memory;
mod round;
mod speculator;

pub use host::{ScriptNode, Task};

use std::collections::VecDeque;
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use self::contention::{ClaimKind, Contention, Losses, claim, long_claim};
use self::host::{Blocker, Busy, Interrupted, MEMORY_IS_HELD, MEMORY_LIMIT_MIN};
use self::round::Round;
use self::speculator::Speculator;
use super::completion::{Answer, Ticket};
use super::shell::{Request, RequestHandle};
use super::speculation::Speculation;
use crate::clock::Now;
use crate::protocol::{Job, JobEnd, MonitorLine, ReadConsistency, Reply, Step};
use crate::script::Engine;
use crate::store::{ReadWriteSet, Store};
use crate::types::groups::{GroupStep, Receipt};
use crate::types::{
    Key, KeyState, Level, Metadata, Outcome, Rejected, Reserved, Unknown, Unserved, Version,
    WorkingMemory, control,
};

/// With this many requests under way no round begins. So rounds grow with the load.
const REQUESTS_MAX: usize = 3;

/// A turn begins no further run of a transaction across groups after this time.
const SPECULATING_MAX: Duration = Duration::from_millis(2);
/// A long claim lasts this much longer than a script may run: for the claim's way through the log,
/// and the way of the script's entry to the leader.
const CLAIM_MARGIN: Duration = Duration::from_secs(1);

/// The time of a job's lost runs is added to its deadline up to this many long claims.
const LONG_CLAIMS_IN_TIME: u32 = 2;

/// The shell, as the scripts of its node use it.
pub trait ScriptShell {
    /// Makes a request. Its answer must come to [`Scripts::answered`] with this ticket.
    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle;

    /// See [`Shell::cancel`](super::Shell::cancel).
    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer>;

    /// See [`Shell::trust`](super::Shell::trust).
    ///
    /// # Errors
    /// The reason why the version may not travel into the log now.
    fn trust(&self, version: Version) -> Result<(), Rejected>;
}

/// The jobs of a node's clients. `L` is the way to a client.
pub struct Scripts<L> {
    engine: Engine,
    timeout: Duration,
    queue: VecDeque<Pending<L>>,
    /// The jobs that wait until at most this much working memory is in use, …
    short_of_memory: Vec<(Pending<L>, usize)>,
    /// … and the time of the next look at that memory, while there are any.
    memory_look: Option<Now>,
    under_way: Vec<UnderWay<L>>,
    next_ticket: Ticket,
    contention: Contention,
    /// The number of runs that have not counted because a key had changed.
    conflicts: u64,
    /// The claim that the node has, from its answer to the request that ends it.
    claim: Option<ClaimKind>,
    ended: Vec<(L, JobEnd)>,
    /// The commands of other nodes' jobs that have ended, for this node's MONITOR.
    shown: Vec<MonitorLine>,
    /// The transactions across groups that wait for a run, …
    speculations: VecDeque<(Ticket, Box<Speculation>)>,
    /// … and those that have had it.
    speculated: Vec<(Ticket, Box<Speculation>)>,
    speculator: Speculator,
}

/// A job without an end.
struct Pending<L> {
    way: L,
    job: Job,
    /// It begins no run after this time.
    deadline: Now,
    /// True once the store has all that was committed when the job came.
    is_fresh: bool,
    /// True once it has waited for an entry with a time after its arrival. Once is enough.
    has_ticked: bool,
    /// True if it needs a round of its own: more than a slice of time, or perhaps much memory.
    is_slow: bool,
    /// The time of its latest run.
    took: Duration,
    losses: Losses,
    /// The keys of the long claim that it needs before its next run.
    long_claim: Option<Vec<Key>>,
    /// The slot that its latest run has found elsewhere, if it is another node's job.
    elsewhere: Option<u16>,
    /// The end of its latest run, which counts if the states of the run hold.
    end: Option<JobEnd>,
    /// The commands of that run, while a client uses MONITOR.
    shown: Vec<MonitorLine>,
}

/// A request without an answer.
struct UnderWay<L> {
    ticket: Ticket,
    handle: RequestHandle,
    deadline: Now,
    purpose: Purpose,
    /// The jobs that it is made for.
    jobs: Vec<Pending<L>>,
    /// The keys that it writes or claims, sorted, …
    keys: Rc<[Key]>,
    /// … and the jobs that wait because they need one of them.
    behind: Vec<Pending<L>>,
    /// True if the results of its jobs take much memory.
    is_large: bool,
    /// The working memory of its entry and of those results.
    _reserved: Option<Reserved>,
    /// True if it begins a long claim, or ends one with the effects of its job.
    has_long_claim: bool,
}

enum Purpose {
    /// The effects of runs that have found these states.
    Commit(Vec<(Key, KeyState)>),
    /// A ReadIndex, after which runs that have only read must still find these states, and
    /// libraries with this digest.
    Confirm(Vec<(Key, KeyState)>, Option<u64>),
    /// A ReadIndex before the jobs run, or the end of a claim.
    Wait,
    /// A claim before the jobs run.
    Claim,
}

/// The jobs of a round, by what they need next.
struct Triage<L> {
    ran: Vec<Pending<L>>,
    stale: Vec<Pending<L>>,
    claiming: Vec<Pending<L>>,
}

impl<L> Scripts<L> {
    /// No jobs. Each job and each request has `timeout`.
    pub fn new(timeout: Duration) -> Scripts<L> {
        Scripts {
            engine: Engine::new(MEMORY_LIMIT_MIN),
            timeout,
            queue: VecDeque::new(),
            short_of_memory: Vec::new(),
            memory_look: None,
            under_way: Vec::new(),
            next_ticket: 0,
            contention: Contention::default(),
            conflicts: 0,
            claim: None,
            ended: Vec::new(),
            shown: Vec::new(),
            speculations: VecDeque::new(),
            speculated: Vec::new(),
            speculator: Speculator::default(),
        }
    }

    /// Takes the job that a client has made at `now`.
    pub fn submit(&mut self, now: Now, way: L, job: Job) {
        let (deadline, is_fresh) = (now + self.timeout, job.consistency == ReadConsistency::Local);
        let (is_slow, took, losses, long_claim, elsewhere, end, shown) = Default::default();
        self.queue.push_back(Pending {
            way,
            job,
            deadline,
            is_fresh,
            has_ticked: false,
            is_slow,
            took,
            losses,
            long_claim,
            elsewhere,
            end,
            shown,
        });
    }

    /// Takes a transaction across groups for one run.
    pub fn speculate(&mut self, ticket: Ticket, speculation: Box<Speculation>) {
        self.speculations.push_back((ticket, speculation));
    }

    /// Drops the suspended script of a transaction across groups that will not come back.
    pub fn abandon(&mut self, ticket: Ticket) {
        self.speculator.abandon(ticket);
    }

    /// The number of suspended functions, or of suspended scripts of EVAL.
    pub fn suspended(&self, is_function: bool) -> usize {
        self.speculator.suspended().filter(|it| *it == is_function).count()
    }

    /// Takes the transactions across groups that have run.
    pub fn take_speculated(&mut self) -> Vec<(Ticket, Box<Speculation>)> {
        mem::take(&mut self.speculated)
    }

    /// Takes the jobs that have ended, each as the way to its client.
    pub fn take_ended(&mut self) -> impl Iterator<Item = (L, JobEnd)> {
        self.ended.drain(..)
    }

    /// Takes the commands that scripts of other nodes' clients have called, for MONITOR.
    pub fn take_shown(&mut self) -> Vec<MonitorLine> {
        mem::take(&mut self.shown)
    }

    /// The number of runs so far that have not counted because a key had changed.
    pub fn conflicts(&self) -> u64 {
        self.conflicts
    }

    /// The memory of the interpreters between two scripts, in bytes.
    pub fn lua_bytes(&self) -> usize {
        self.engine.used_bytes() + self.speculator.lua_bytes()
    }

    /// True if a new job could run at once.
    pub fn has_room(&self) -> bool {
        match self.queue.front() {
            // Another job would use up the time of the claim, or wait for it at the leader.
            _ if self.under_way.iter().any(|request| request.has_long_claim) => false,
            _ if self.under_way.iter().any(|request| request.is_large) => false,
            Some(pending) if pending.is_slow => self.under_way.is_empty(),
            _ => self.under_way.len() < REQUESTS_MAX,
        }
    }

    /// True if [`Scripts::work`] has a round to run.
    pub fn has_round(&self) -> bool {
        !self.speculations.is_empty() || self.has_own_round()
    }

    fn has_own_round(&self) -> bool {
        if self.queue.is_empty() { self.claim.is_some() } else { self.has_room() }
    }

    /// The time at which the oldest request is overdue, or a job looks for memory again.
    pub fn deadline(&self) -> Option<Now> {
        self.under_way.iter().map(|request| request.deadline).chain(self.memory_look).min()
    }

    /// Cancels overdue requests, and runs one round if there is one.
    pub fn work(&mut self, node: &Rc<dyn ScriptNode>, shell: &mut dyn ScriptShell) {
        let now = node.now();
        while let Some(request) = self.under_way.iter_mut().find(|it| it.deadline <= now) {
            // Without an answer from `cancel`, another one is on its way.
            request.deadline = now + self.timeout;
            let (ticket, answer) = (request.ticket, shell.cancel(request.handle));
            answer.into_iter().for_each(|it| self.answered(now, &node.store(), ticket, it));
        }
        if self.memory_look.is_some_and(|at| at <= now) {
            self.look_for_memory(now, node.store().working_memory());
        }
        // They may hold locks, so they come first. All that one turn takes return together.
        while let Some((ticket, speculation)) =
            self.speculations.pop_front_if(|_| node.now().since(now) < SPECULATING_MAX)
        {
            let speculation = self.speculator.run(node, &mut self.engine, ticket, *speculation);
            self.speculated.push((ticket, Box::new(speculation)));
        }
        if !self.has_own_round() {
            return;
        }
        if self.claim == Some(ClaimKind::Abandoned) {
            return self.end_claim(now, shell);
        }
        if let Some(pending) = self.queue.pop_front_if(|pending| pending.long_claim.is_some()) {
            return self.claim_for(node, shell, pending);
        }
        let contended = self.contention.keys(now);
        let consistency =
            self.queue.front().map_or(ReadConsistency::Strong, |pending| pending.job.consistency);
        let mut round = Round::new(node, consistency, self.busy(consistency, &contended));
        let Triage { ran, stale, claiming } = self.run(node, &mut round);
        let (is_large, first) = (round.is_large(), self.under_way.len());
        let mut reserved = round.take_reserved();
        self.settle(node, shell, round, ran);
        for request in &mut self.under_way[first..] {
            (request.is_large, request._reserved) = (is_large, reserved.take());
        }
        let now = node.now();
        if !stale.is_empty() {
            self.ask(now, shell, (Request::Read, Purpose::Wait), stale, Rc::default());
        }
        if !claiming.is_empty() {
            let request = Request::Write(claim(&contended).into());
            self.ask(now, shell, (request, Purpose::Claim), claiming, contended);
        }
    }

    /// Lets a job wait until at most `used_max` bytes of the working memory are in use.
    fn await_memory(&mut self, now: Now, pending: Pending<L>, used_max: usize) {
        self.short_of_memory.push((pending, used_max));
        self.memory_look.get_or_insert(now + WorkingMemory::PAUSE);
    }

    /// Fails the overdue jobs that wait for memory, and lets one run again if it may fit now.
    fn look_for_memory(&mut self, now: Now, memory: &WorkingMemory) {
        let overdue = self.short_of_memory.extract_if(.., |(pending, _)| now > pending.deadline);
        for (mut pending, _) in overdue {
            // The errors pass a round, because the end of a forwarded job needs an entry.
            pending.job.steps.fill_with(|| Step::Failed(Reply::error(MEMORY_IS_HELD)));
            self.queue.push_front(Pending { deadline: now + self.timeout, ..pending });
        }
        // One at a time: its result may take the memory that the next one waits for.
        let used = memory.used();
        if let Some(at) = self.short_of_memory.iter().position(|(_, used_max)| used <= *used_max) {
            self.queue.push_front(self.short_of_memory.remove(at).0);
        }
        self.memory_look = (!self.short_of_memory.is_empty()).then_some(now + WorkingMemory::PAUSE);
    }

    /// Asks for the long claim that a job needs. No other request is under way.
    fn claim_for(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        shell: &mut dyn ScriptShell,
        mut pending: Pending<L>,
    ) {
        let now = node.now();
        if let Some(end) = pending.end_without_run(node, now) {
            return self.ended.push((pending.way, end));
        }
        self.end_claim(now, shell);
        let keys = pending.long_claim.take().unwrap_or_default();
        let claim = long_claim(&keys, node.time_limit().saturating_add(CLAIM_MARGIN));
        self.ask(
            now,
            shell,
            (Request::Write(claim.into()), Purpose::Claim),
            vec![pending],
            Rc::default(),
        );
    }

    /// Ends the node's claim, if it has one, by a request of its own.
    fn end_claim(&mut self, now: Now, shell: &mut dyn ScriptShell) {
        if let Some(kind) = self.claim.take() {
            let request = (Request::Write(kind.end().into()), Purpose::Wait);
            self.ask(now, shell, request, Vec::new(), Rc::default());
        }
    }

    /// The keys that jobs with this read consistency have to wait for.
    fn busy(&self, consistency: ReadConsistency, contended: &Rc<[Key]>) -> Vec<Busy> {
        if consistency == ReadConsistency::Local {
            return Vec::new();
        }
        let keys_of = |it: &UnderWay<L>| (Blocker::Request(it.ticket), Rc::clone(&it.keys));
        let mut busy: Vec<Busy> = self.under_way.iter().map(keys_of).collect();
        if self.claim.is_none() {
            // A node has one claim at a time.
            let claim = self.under_way.iter().find(|it| matches!(it.purpose, Purpose::Claim));
            let blocker = claim.map_or(Blocker::Claim, |claim| Blocker::Request(claim.ticket));
            busy.push((blocker, Rc::clone(contended)));
        }
        busy
    }

    /// Runs jobs from the front of the queue for as long as the round takes them.
    fn run(&mut self, node: &Rc<dyn ScriptNode>, round: &mut Round) -> Triage<L> {
        let mut triage = Triage { ran: Vec::new(), stale: Vec::new(), claiming: Vec::new() };
        let mut is_first = true;
        while let Some(mut pending) = self.queue.pop_front() {
            let now = node.now();
            // Without space the leader refuses a whole entry if one of its commands adds data.
            let is_single = pending.is_slow || pending.job.caller.growth_refusal.is_some();
            // The log drops a later copy of a forwarded job only if another entry has done it.
            let is_copy = pending.has_copy_in(&triage.ran);
            // The entry may get the time of the claim, which is too early for a later job.
            let has_long_claim = self.claim == Some(ClaimKind::Long);
            let must_wait =
                is_single || is_copy || has_long_claim || !round.takes(&pending.job, now);
            if !mem::take(&mut is_first) && must_wait {
                self.queue.push_front(pending);
                break;
            }
            if has_long_claim {
                // Others have waited for this run, however late its claim was granted.
                pending.deadline = pending.deadline.max(now);
            }
            if let Some(end) = pending.end_without_run(node, now) {
                self.ended.push((pending.way, end));
                continue;
            }
            if let Some(slot) = pending.elsewhere {
                let end = Some(round.turn_away(&pending.job, slot));
                triage.ran.push(Pending { end, ..pending });
                continue;
            }
            let is_alone = self.under_way.is_empty() && triage.ran.is_empty();
            let end =
                round.run(&mut self.engine, &mut pending.job, (pending.is_fresh, is_alone), now);
            pending.took = node.now().since(now);
            match end {
                Ok(end) => triage.ran.push(Pending {
                    end: Some(end),
                    shown: round.take_shown(),
                    ..pending
                }),
                Err(Interrupted::Busy(Blocker::Claim)) => triage.claiming.push(pending),
                Err(Interrupted::Busy(Blocker::Request(ticket))) => {
                    let request = self.under_way.iter_mut().find(|it| it.ticket == ticket);
                    request.expect("no answer comes during a round").behind.push(pending);
                }
                Err(Interrupted::Stale) => triage.stale.push(pending),
                Err(Interrupted::Elsewhere(slot)) => self.send_away(pending, slot),
                Err(Interrupted::Conflict) => {
                    triage.ran.push(pending);
                    self.lose_round(now, &node.store(), round, &mut triage);
                }
                Err(Interrupted::Shortage(used_max)) => self.await_memory(now, pending, used_max),
                Err(Interrupted::Suspended(_)) => unreachable!("this engine suspends no script"),
                Err(Interrupted::Slow) => {
                    self.queue.push_front(Pending { is_slow: true, ..pending });
                }
                Err(Interrupted::Failed(_)) => {
                    // Its other steps have not had their time.
                    let deadline = pending.deadline + pending.took;
                    self.queue.push_front(Pending { deadline, ..pending });
                }
            }
            if is_single {
                break;
            }
        }
        triage
    }

    /// Lets the jobs of a round run again, because one of its keys has changed.
    fn lose_round(&mut self, now: Now, store: &Store, round: &Round, triage: &mut Triage<L>) {
        let mut jobs = mem::take(&mut triage.ran);
        self.note_conflict(now, store, &round.touched(), &mut jobs);
        match jobs[0].job.consistency {
            ReadConsistency::Local => self.run_again(jobs),
            // The store is within an entry. A ReadIndex ends after that.
            ReadConsistency::Strong | ReadConsistency::Update => triage.stale.append(&mut jobs),
        }
    }

    /// Ends a job that needs a slot of another group. Its own node takes it there.
    fn send_away(&mut self, pending: Pending<L>, slot: u16) {
        match pending.job.forwarded {
            Some(_) => self.queue.push_front(Pending { elsewhere: Some(slot), ..pending }),
            None => self.ended.push((pending.way, JobEnd::Elsewhere(Box::new(pending.job)))),
        }
    }

    /// Makes the request that the jobs of a round need before their ends count, if they need one.
    fn settle(
        &mut self,
        node: &Rc<dyn ScriptNode>,
        shell: &mut dyn ScriptShell,
        round: Round,
        mut jobs: Vec<Pending<L>>,
    ) {
        let now = node.now();
        let is_local =
            jobs.first().is_some_and(|pending| pending.job.consistency == ReadConsistency::Local);
        let are_fresh = jobs.iter().all(|pending| pending.is_fresh);
        let is_current = is_local && round.is_current();
        let ReadWriteSet {
            read_set,
            mut write_set,
            effects,
            newest,
            libraries,
            has_listed_overdue,
        } = round.end();
        // The entry of a round that writes brings the time, and checks the states by it.
        let needs_tick = !is_local
            && jobs.iter().any(|pending| !pending.has_ticked)
            && (has_listed_overdue || effects.is_empty() && has_overdue_key(&**node, &read_set));
        if is_local && is_current {
            self.end(jobs);
        } else if is_local {
            self.note_loss(&node.store(), &read_set, &mut jobs);
            self.run_again(jobs);
        } else if let Some(Err(rejected)) =
            newest.map(|it| shell.trust(it).and(node.store().admit_merges(effects.len())))
        {
            // A version from a wrong clock would win for ever.
            self.refuse(jobs, rejected.into());
        } else if needs_tick {
            jobs.iter_mut().for_each(|pending| pending.has_ticked = true);
            let purpose = if has_listed_overdue {
                Purpose::Wait
            } else {
                Purpose::Confirm(read_set, libraries)
            };
            self.ask(now, shell, (Request::ReadAfterTick, purpose), jobs, Rc::default());
        } else if !effects.is_empty() && !jobs.is_empty() {
            let effects = with_receipts(effects, &jobs);
            let commands = match self.claim.take() {
                Some(kind) => [kind.end(), effects].concat(),
                None => effects,
            };
            write_set.sort_unstable();
            write_set.dedup();
            let request = (Request::Write(commands.into()), Purpose::Commit(read_set));
            self.ask(now, shell, request, jobs, write_set.into());
        } else if are_fresh || read_set.is_empty() && libraries.is_none() {
            self.confirm(now, &node.store(), (&read_set, libraries), mem::take(&mut jobs));
        } else {
            let request = (Request::Read, Purpose::Confirm(read_set, libraries));
            self.ask(now, shell, request, jobs, Rc::default());
        }
        self.end_claim(now, shell);
    }

    fn ask(
        &mut self,
        now: Now,
        shell: &mut dyn ScriptShell,
        (request, purpose): (Request, Purpose),
        jobs: Vec<Pending<L>>,
        keys: Rc<[Key]>,
    ) {
        let (ticket, deadline, behind) = (self.next_ticket, now + self.timeout, Vec::new());
        self.next_ticket += 1;
        let has_long_claim = !jobs.is_empty()
            && matches!(&request, Request::Write(it) if control::long_claim_in(it).is_some());
        let handle = shell.ask(request, ticket, deadline);
        self.under_way.push(UnderWay {
            ticket,
            handle,
            deadline,
            purpose,
            jobs,
            keys,
            behind,
            is_large: false,
            _reserved: None,
            has_long_claim,
        });
    }

    /// Takes the answer to a request.
    pub fn answered(&mut self, now: Now, store: &Store, ticket: Ticket, answer: Answer) {
        // A read that was cancelled may still get an answer.
        let Some(place) = self.under_way.iter().position(|it| it.ticket == ticket) else { return };
        let UnderWay { purpose, mut jobs, behind, has_long_claim, .. } =
            self.under_way.remove(place);
        self.run_again(behind);
        // The leader may have the claim, or may have refused its end with the script's effects.
        if has_long_claim && matches!(answer, Answer::Unserved(_)) {
            self.claim = Some(ClaimKind::Abandoned);
        }
        // An entry of this node is later than all that was committed before it was proposed. A
        // refusal proves nothing: a node far behind its leader also answers OOM. A leader
        // grants its own claim without asking whether it still leads.
        let has_caught_up = !matches!(
            (&purpose, &answer),
            (_, Answer::Unserved(_)) | (Purpose::Claim, Answer::MayRead)
        );
        for pending in &mut jobs {
            pending.is_fresh |= has_caught_up;
            // A tick would wait for the job's own claim.
            pending.has_ticked |= matches!(answer, Answer::Outcomes(..));
        }
        match (purpose, answer) {
            // The entry was applied, but it may have been a conflict.
            (Purpose::Commit(_), Answer::Unserved(Unserved::Unknown(Unknown::ResultLost))) => {
                self.refuse(jobs, Unknown::TimedOut.into());
            }
            (Purpose::Commit(_), answer) if let Some(reason) = growth_refusal(&answer) => {
                self.meet_growth_refusal(jobs, reason);
            }
            (Purpose::Commit(_), answer) if awaits_eviction(&answer) => {
                self.await_eviction(now, jobs)
            }
            // A local job is served without a leader too.
            (Purpose::Claim, Answer::Unserved(_))
                if jobs[0].job.consistency == ReadConsistency::Local =>
            {
                jobs[0].losses.time = Duration::ZERO;
                self.run_again(jobs);
            }
            (Purpose::Commit(_), Answer::Unserved(unserved))
            | (_, Answer::Unserved(unserved @ Unserved::Rejected(_))) => {
                self.refuse(jobs, unserved)
            }
            // Whatever has become of a claim, its jobs are not done.
            (_, Answer::Unserved(Unserved::Unknown(_))) => {
                self.refuse(jobs, Rejected::NoLeader.into());
            }
            (Purpose::Commit(_), Answer::Outcomes(all, _))
                if all.last() == Some(&Outcome::Done) =>
            {
                self.end(jobs);
            }
            (Purpose::Commit(read_set), _) => {
                self.note_conflict(now, store, &read_set, &mut jobs);
                self.run_again(jobs);
            }
            (Purpose::Confirm(read_set, libraries), _) => {
                self.confirm(now, store, (&read_set, libraries), jobs)
            }
            (Purpose::Claim, _) => {
                self.claim = Some(if has_long_claim { ClaimKind::Long } else { ClaimKind::Plain });
                self.run_again(jobs);
            }
            (Purpose::Wait, _) => self.run_again(jobs),
        }
    }

    /// Takes jobs whose entry was refused for want of memory or disk space.
    fn meet_growth_refusal(&mut self, mut jobs: Vec<Pending<L>>, reason: Rejected) {
        match &mut jobs[..] {
            [only] => {
                let caller = &mut only.job.caller;
                if caller.memory_is_full() || caller.growth_refusal == Some(reason) {
                    return self.refuse(jobs, reason.into());
                }
                // The next run does not store its script, so a job that only deletes gets through.
                // At `maxmemory`, Redis's rules may let other jobs through too.
                caller.growth_refusal = Some(reason);
            }
            // One of them may be the cause, and must not take the others along.
            several => several.iter_mut().for_each(|pending| pending.is_slow = true),
        }
        self.run_again(jobs);
    }

    /// Takes jobs whose entry has outrun eviction. The leader holds back their next entry until it
    /// has evicted. This counts as no conflict, because a claim would hold up the evictions.
    fn await_eviction(&mut self, now: Now, jobs: Vec<Pending<L>>) {
        let (overdue, in_time) = jobs.into_iter().partition(|pending| now > pending.deadline);
        self.refuse(overdue, Rejected::OutOfMemory.into());
        self.run_again(in_time);
    }

    /// Ends fresh jobs that have only read, if the store still has the states that they have found.
    fn confirm(
        &mut self,
        now: Now,
        store: &Store,
        (read_set, libraries): (&[(Key, KeyState)], Option<u64>),
        mut jobs: Vec<Pending<L>>,
    ) {
        // The locks first: a key that is unlocked later has got its new version before.
        if !read_set.iter().any(|(key, _)| store.is_locked(key))
            && read_set.iter().all(|(key, state)| store.is_unchanged(key, *state))
            && libraries.is_none_or(|found| found == store.libraries().digest())
        {
            return self.end(jobs);
        }
        self.note_conflict(now, store, read_set, &mut jobs);
        self.run_again(jobs);
    }

    /// Counts a conflict of jobs that have found these states, and finds the keys to claim.
    fn note_conflict(
        &mut self,
        now: Now,
        store: &Store,
        read_set: &[(Key, KeyState)],
        jobs: &mut [Pending<L>],
    ) {
        self.note_loss(store, read_set, jobs);
        let conflicts = jobs.iter().map(|pending| pending.losses.conflicts).max().unwrap_or(0);
        self.contention.note(now, store, read_set, conflicts);
    }

    /// Counts the lost run of these jobs, and lets one that keeps losing ask for a long claim.
    fn note_loss(&mut self, store: &Store, read_set: &[(Key, KeyState)], jobs: &mut [Pending<L>]) {
        self.conflicts += jobs.len() as u64;
        for Pending { losses, took, .. } in jobs.iter_mut() {
            losses.conflicts += 1;
            losses.time += *took;
        }
        let keeps_losing = |Pending { job, losses, .. }: &&mut Pending<L>| {
            job.caller.level >= Level::BOUNDS && losses.need_long_claim(job.consistency)
        };
        // One at a time: a long claim costs two round trips that no other job shares.
        let Some(pending) = jobs.iter_mut().find(keeps_losing) else { return };
        pending.long_claim = Some(pending.losses.next_long_claim(store, read_set));
        pending.is_slow = true;
        if pending.losses.long_claims <= LONG_CLAIMS_IN_TIME {
            pending.deadline += pending.took;
        }
    }

    /// Puts jobs at the front of the queue, in their order.
    fn run_again(&mut self, jobs: Vec<Pending<L>>) {
        for pending in jobs.into_iter().rev() {
            self.queue.push_front(Pending { end: None, shown: Vec::new(), ..pending });
        }
    }

    /// Lets the latest runs of these jobs count.
    fn end(&mut self, jobs: Vec<Pending<L>>) {
        for Pending { way, mut job, end, shown: mut lines, .. } in jobs {
            let mut end = end.expect("the job has run");
            match &mut end {
                JobEnd::Done { replies, rest, shown, .. } => {
                    (*rest, *shown) = (job.steps.split_off(replies.len()), lines);
                }
                _ => self.shown.append(&mut lines),
            }
            self.ended.push((way, end));
        }
    }

    fn refuse(&mut self, jobs: Vec<Pending<L>>, unserved: Unserved) {
        self.ended.extend(jobs.into_iter().map(|it| (it.way, JobEnd::Unserved(unserved))));
    }

    /// Ends all jobs, because the node ends.
    pub fn refuse_all(&mut self) {
        let mut unsent: Vec<Pending<L>> = mem::take(&mut self.queue).into();
        unsent.extend(self.short_of_memory.drain(..).map(|(pending, _)| pending));
        for UnderWay { purpose, mut jobs, mut behind, .. } in mem::take(&mut self.under_way) {
            unsent.append(&mut behind);
            match purpose {
                Purpose::Commit(_) => self.refuse(jobs, Unknown::Stopped.into()),
                _ => unsent.append(&mut jobs),
            }
        }
        self.refuse(unsent, Rejected::Stopping.into());
    }
}

impl<L> Pending<L> {
    /// True if one of these jobs is the same request of another node.
    fn has_copy_in(&self, jobs: &[Pending<L>]) -> bool {
        let id = self.job.forwarded.flatten();
        id.is_some() && jobs.iter().any(|other| other.job.forwarded.flatten() == id)
    }

    /// The end of a job that must not run: it is overdue, or a copy of it is done.
    fn end_without_run(&self, node: &Rc<dyn ScriptNode>, now: Now) -> Option<JobEnd> {
        match self.job.forwarded.flatten().and_then(|id| node.store().foreign_outcome(id)) {
            Some(Outcome::Value(end)) => Some(JobEnd::Forwarded(end.to_vec().into())),
            Some(_) => Some(JobEnd::Unserved(Unknown::Forgotten.into())),
            None => (now > self.deadline).then_some(JobEnd::Overdue),
        }
    }
}

/// The encoded effects of a round, with the ends of the jobs that other nodes may send again.
fn with_receipts<L>(effects: Vec<u8>, jobs: &[Pending<L>]) -> Vec<u8> {
    let receipt = |pending: &Pending<L>| match (pending.job.forwarded.flatten(), &pending.end) {
        (Some(id), Some(JobEnd::Forwarded(end))) => Some(Receipt { id, response: end.clone() }),
        _ => None,
    };
    let receipts: Vec<Receipt> = jobs.iter().filter_map(receipt).collect();
    match receipts.is_empty() {
        true => effects,
        false => GroupStep::Scripts { receipts, effects: effects.into() }.command().into(),
    }
}

impl<L> std::fmt::Debug for Scripts<L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} jobs in the queue, {} requests", self.queue.len(), self.under_way.len())
    }
}

/// The reason, if this answer refuses the effects of a round for want of memory or disk space.
fn growth_refusal(answer: &Answer) -> Option<Rejected> {
    match answer {
        Answer::Unserved(Unserved::Rejected(reason)) => {
            matches!(reason, Rejected::OutOfMemory | Rejected::DiskFull).then_some(*reason)
        }
        Answer::Outcomes(all, _) => {
            (all.last() == Some(&Outcome::OUT_OF_MEMORY)).then_some(Rejected::OutOfMemory)
        }
        _ => None,
    }
}

/// True if this answer refuses the effects of a round only until keys are evicted.
fn awaits_eviction(answer: &Answer) -> bool {
    matches!(answer, Answer::Outcomes(all, _) if all.last() == Some(&Outcome::AWAITS_EVICTION))
}

/// True if one of these keys is [overdue](Store::is_overdue).
fn has_overdue_key(node: &dyn ScriptNode, read_set: &[(Key, KeyState)]) -> bool {
    let (store, clock) = (node.store(), node.clock());
    read_set.iter().any(|(key, _)| store.is_overdue(key, clock))
}
