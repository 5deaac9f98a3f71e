//! The handle of the thread `script` (`workers/script.rs`), which runs all Lua scripts and
//! functions.
//!
//! A script may run for long, so a connection submits a *job* through a mailbox, and is woken with
//! the result. A job is a client's scripts and commands (its *steps*) that must take effect in
//! order. Each interpreter also publishes what it is running, because SCRIPT KILL and FUNCTION
//! STATS must work while it is busy. Beside the thread's own interpreter there are those for *long
//! runs*: slow scripts that must not hold up other users.
//!
//! A script that needs keys of other Raft groups is *suspended* until they answer. It runs
//! *speculatively*, as part of a transaction that may have to repeat it. A `Ticket` is the number
//! that matches an answer with its request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use nodesync_base::clock::{Clock, Now};
use nodesync_base::types::libraries::Libraries;
use nodesync_base::types::{Proposal, Rejected};
use nodesync_groups::GroupInput;
use nodesync_protocol::{AclUser, Job, JobEnd, JobPredecessor, Reply};
use nodesync_script_runs::speculation::Speculation;
use nodesync_script_runs::{LONG_RUNNERS, LongRunEnd, ScriptTask, UserId};
use nodesync_service::{Answer, Delegate, Ticket};
use parking_lot::{Condvar, Mutex};

use super::groups_thread::GroupsThread;
use crate::clients::registry::ConnectedClient;
use crate::threading::mailbox::{Mail, Mailbox};

/// The states of an interpreter.
const IDLE: u8 = 0;
const RUNNING: u8 = 1;
const RUNNING_FUNCTION: u8 = 2;
const KILLED: u8 = 3;

/// FUNCTION STATS shows this many words of a call, and this many bytes of each.
const SHOWN_MAX: (usize, usize) = (16, 256);

/// The recipient of a job's result.
pub enum JobOwner {
    /// A client of this node.
    Client(Arc<ConnectedClient>),
    /// A call from a node of another group, which the thread `groups` answers.
    Call(Arc<GroupsThread>, Ticket),
}

impl JobOwner {
    /// Delivers the job's result. Returns the client that the caller must wake for it.
    pub fn tell(self, end: JobEnd) -> Option<Arc<ConnectedClient>> {
        match self {
            JobOwner::Client(client) => {
                client.job_ends.lock().push_back(end);
                Some(client)
            }
            JobOwner::Call(groups, ticket) => {
                groups.give(GroupInput::JobEnded(ticket, end));
                None
            }
        }
    }
}

/// The mailbox of the thread `script`, and the state that it publishes.
#[derive(Default)]
pub struct ScriptThread {
    pub mailbox: Arc<Mailbox<ScriptMail, Condvar>>,
    /// The interpreter of the thread itself.
    pub interpreter: Arc<Interpreter>,
    /// The interpreters for long runs, by the numbers of their runners.
    pub long_interpreters: [Arc<Interpreter>; LONG_RUNNERS],
    /// The suspended scripts of EVAL, and the suspended functions.
    suspended: [SuspendedScripts; 2],
    /// The number of script runs that were repeated because of a conflict.
    pub conflicts: AtomicU64,
    /// The number of script calls that a leader has run for this node.
    pub delegated: AtomicU64,
}

/// The state that one interpreter publishes.
#[derive(Default)]
pub struct Interpreter {
    state: AtomicU8,
    function: Mutex<Option<RunningFunction>>,
    /// The user and the start time of the latest long run.
    pub long_run: Mutex<(UserId, Now)>,
    /// The memory of the interpreter between two scripts, in bytes.
    pub lua_bytes: AtomicU64,
}

struct RunningFunction {
    begun: Now,
    user: UserId,
    /// The first words of the call.
    words: Vec<Vec<u8>>,
}

/// The scripts, or the functions, that are suspended until other groups answer.
#[derive(Default)]
pub struct SuspendedScripts {
    pub count: AtomicU64,
    /// The latest time at which a client has killed them.
    pub killed_at: Mutex<Option<Now>>,
}

/// Jobs and answers on their way to the thread.
#[derive(Default)]
pub struct ScriptMail {
    pub jobs: Vec<(Now, JobOwner, Box<Job>)>,
    /// The number of steps in `jobs`.
    pub steps: usize,
    pub answers: Vec<(Ticket, Answer)>,
    pub speculations: Vec<(Ticket, Box<Speculation>)>,
    /// The proposals whose scripts followers want this leader to run, with the times of their
    /// arrival.
    pub delegated_rounds: Vec<(Now, Proposal)>,
    /// The transactions whose suspended scripts will not be resumed.
    pub abandoned: Vec<Ticket>,
    pub long_runs: Vec<LongRunEnd>,
    /// True if a job's values have been loaded from the disk, or a job may get working memory.
    pub is_poked: bool,
    /// Jobs wake the thread once they have this many steps. `None` while the thread could run no
    /// job.
    pub wake_at_steps: Option<usize>,
}

impl Mail for ScriptMail {
    const OWNER: &str = "the thread that runs scripts";

    fn has_work(&self) -> bool {
        let ScriptMail { jobs, answers, speculations, delegated_rounds, abandoned, .. } = self;
        !answers.is_empty()
            || !speculations.is_empty()
            || !delegated_rounds.is_empty()
            || !abandoned.is_empty()
            || !self.long_runs.is_empty()
            || self.is_poked
            || (!jobs.is_empty() && self.wake_at_steps.is_some_and(|steps| self.steps >= steps))
    }

    fn add_answer(&mut self, ticket: Ticket, answer: Answer) {
        self.answers.push((ticket, answer));
    }
}

impl Delegate for Mailbox<ScriptMail, Condvar> {
    fn accept(&self, arrived: Now, proposal: Proposal) {
        // If the mailbox is closed, drop the proposal. The Raft replica returns a proposal that no
        // thread runs.
        let _ = self.try_post(proposal, |mail, round| mail.delegated_rounds.push((arrived, round)));
    }
}

impl ScriptThread {
    /// Queues a job. The thread may not see it before [`ScriptThread::call`].
    pub fn submit(&self, now: Now, owner: JobOwner, job: Box<Job>) {
        // Results must stay in order: the client would mistake an early refusal for the result of
        // its earlier job.
        let may_end_now = !matches!(job.after, Some(JobPredecessor::Job(_)));
        let staged = self.mailbox.try_stage(owner, |mail, owner| {
            mail.steps += job.steps.len();
            mail.jobs.push((now, owner, job));
        });
        if let Err(owner) = staged
            && may_end_now
        {
            // The client needs no wake-up: this is its own thread, which looks for the result next.
            owner.tell(JobEnd::Unserved(Rejected::Stopping.into()));
        }
    }

    /// Queues one speculative run of a transaction across groups. If the node is stopping, the
    /// thread `groups` answers the transaction's clients.
    pub fn speculate(&self, ticket: Ticket, speculation: Box<Speculation>) {
        let add = |mail: &mut ScriptMail, run| mail.speculations.push((ticket, run));
        let _ = self.mailbox.try_stage(speculation, add);
    }

    /// Drops the suspended script of a transaction across groups.
    pub fn abandon(&self, ticket: Ticket) {
        // A thread that has ended keeps no script.
        let _ = self.mailbox.try_stage(ticket, |mail, ticket| mail.abandoned.push(ticket));
        self.call();
    }

    /// The suspended functions, or the suspended scripts of EVAL.
    pub fn suspended(&self, is_function: bool) -> &SuspendedScripts {
        &self.suspended[usize::from(is_function)]
    }

    /// The number of suspended scripts and functions.
    pub fn suspended_count(&self) -> u64 {
        self.suspended.iter().map(|kind| kind.count.load(Ordering::Relaxed)).sum()
    }

    /// Wakes the thread if it can run submitted jobs. An event loop calls this once for all its
    /// clients, so that their jobs run as one batch.
    pub fn call(&self) {
        self.mailbox.wake_for_work();
    }

    /// True if scripts of another user than this one wait in the mailbox.
    pub fn has_rival(&self, user: UserId) -> bool {
        self.mailbox.with_mail(|ScriptMail { jobs, speculations, .. }| {
            jobs.iter().any(|(.., job)| UserId::of(job.caller.user_name()) != user)
                || speculations.iter().any(|(_, speculation)| speculation.user() != user)
        })
    }

    /// The memory of all interpreters between their scripts, in bytes.
    pub fn lua_bytes(&self) -> u64 {
        let all = self.long_interpreters.iter().chain([&self.interpreter]);
        all.map(|interpreter| interpreter.lua_bytes.load(Ordering::Relaxed)).sum()
    }

    /// All interpreters, in the order in which a client of this user probably means them: the long
    /// run of its user, the other long runs by age, and then the short scripts.
    fn by_concern(&self, user: UserId) -> Vec<&Interpreter> {
        let mut all: Vec<&Interpreter> = self.long_interpreters.iter().map(Arc::as_ref).collect();
        all.sort_by_cached_key(|interpreter| {
            let (owner, begun) = *interpreter.long_run.lock();
            (owner != user, begun)
        });
        all.push(&self.interpreter);
        all
    }

    /// Answers SCRIPT KILL or FUNCTION KILL, which end one script. If none of that kind is running,
    /// kills the suspended ones.
    pub fn kill(&self, now: Now, user: &AclUser, is_function: bool) -> Reply {
        let running = if is_function { RUNNING_FUNCTION } else { RUNNING };
        let kill = |Interpreter { state, .. }: &Interpreter| {
            let was = state.compare_exchange(running, KILLED, Ordering::Relaxed, Ordering::Relaxed);
            matches!(was, Ok(_) | Err(KILLED))
        };
        if self.by_concern(UserId::of(user.name())).into_iter().any(kill) {
            return Reply::OK;
        }
        if self.suspended(is_function).count.load(Ordering::Relaxed) == 0 {
            return Reply::NOT_BUSY;
        }
        *self.suspended(is_function).killed_at.lock() = Some(now);
        Reply::OK
    }

    /// Answers FUNCTION STATS for a client of this user.
    pub fn function_stats(&self, now: Now, user: &AclUser, libraries: &Libraries) -> Reply {
        let id = UserId::of(user.name());
        let describe = |function: &RunningFunction| {
            // The keys and the arguments are the data of the function's user.
            let sees_all = function.user == id || user.rights().is_unlimited();
            let words = if sees_all { &function.words[..] } else { &function.words[..2] };
            Reply::fields([
                ("name", Reply::bulk(&words[1])),
                ("command", Reply::Array(words.iter().map(|word| Reply::bulk(word)).collect())),
                ("duration_ms", Reply::Integer(now.since(function.begun).as_millis() as i64)),
            ])
        };
        let mut interpreters = self.by_concern(id).into_iter();
        let running = interpreters.find_map(|it| it.function.lock().as_ref().map(describe));
        let counts = Reply::fields([
            ("libraries_count", Reply::Integer(libraries.iter().len() as i64)),
            ("functions_count", Reply::Integer(libraries.functions() as i64)),
        ]);
        Reply::fields([
            ("running_script", running.unwrap_or(Reply::Null)),
            ("engines", Reply::fields([("LUA", counts)])),
        ])
    }

    /// Tells the thread to end. It first answers all jobs that it has.
    pub fn close(&self) {
        self.mailbox.close();
    }
}

impl Interpreter {
    /// Records the task that the interpreter begins, or `None` when it becomes idle.
    pub fn set_task(&self, clock: &Clock, task: Option<ScriptTask<'_>>) {
        let state = match task {
            None => IDLE,
            Some(ScriptTask::Script) => RUNNING,
            Some(ScriptTask::Load) => RUNNING_FUNCTION,
            Some(ScriptTask::Function(call, user)) => {
                let cut = |word: &[u8]| word[..word.len().min(SHOWN_MAX.1)].to_vec();
                let words = call.words().take(SHOWN_MAX.0).map(cut).collect();
                *self.function.lock() = Some(RunningFunction { begun: clock.now(), user, words });
                RUNNING_FUNCTION
            }
        };
        // The script of an EVAL has left no function to forget.
        if state == IDLE && self.state.load(Ordering::Relaxed) != RUNNING {
            *self.function.lock() = None;
        }
        self.state.store(state, Ordering::Relaxed);
    }

    /// Records that the running task is suspended. A kill that the task has not noticed stays in
    /// force.
    pub fn suspend_task(&self, thread: &ScriptThread, clock: &Clock) {
        let is_function = self.function.lock().take().is_some();
        if self.state.swap(IDLE, Ordering::Relaxed) == KILLED {
            *thread.suspended(is_function).killed_at.lock() = Some(clock.now());
        }
    }

    /// True if a client has killed the running script or function.
    pub fn is_killed(&self) -> bool {
        self.state.load(Ordering::Relaxed) == KILLED
    }
}
