//! Scripts: clients call them, and the thread of a node runs them with the real
//! [`Scripts`](nodesync_script_runs::Scripts) and the real interpreter. `node/workers/script.rs`
//! does the same with a thread that waits.
//!
//! A script does what a command would do, on keys that other clients use by commands. So the
//! history of a key judges its scripts too: none is done in part or twice, and each reply is true.
//!
//! In some seeds a script takes time. Its round is computed at once, and the thread then keeps the
//! requests and replies of the round until that time is over. A long run is computed at once too,
//! while the thread goes on with other rounds. In half of these seeds, each connection counts as a
//! user.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, RequestId, UnixTime, Version};
use nodesync_groups::GroupInput;
use nodesync_lua::{Aborted, Engine, Host, Invocation, Isolated, Resp};
use nodesync_protocol::{NodeRequest, Reply};
use nodesync_raft::replica::ReadId;
use nodesync_script_runs::speculation::RUNS_BEFORE_SUSPENSION;
use nodesync_script_runs::{ScriptNode, ScriptShell, ScriptTask};
use nodesync_service::{
    Answer, Inbox, ReplyTo, Request, RequestHandle, SharedInbox, Shell, Ticket,
};
use nodesync_store::Store;

use super::connections::server_info;
use super::handle::Node;
use super::threads::Threads;
use crate::features::Feature;
use crate::state::sleepers::Sleeper;
use crate::state::{FORWARDED, Process, SimEvent, SlowRound};

/// A slow script takes this long, or up to twice as long. A plain claim is too short for it.
const SLOW_MICROS: u64 = 60_000;

/// `script-time-limit`.
const TIME_LIMIT: Duration = Duration::from_millis(200);

/// The time of INFO in a script. With it, an endless loop reaches the time limit.
const INFO_TIME: Duration = Duration::from_millis(5);

/// The node during one round, in which only scripts take time.
#[derive(Clone)]
struct Moment {
    store: Arc<Store>,
    now: Cell<Now>,
    script_time: Cell<Duration>,
    clock: UnixTime,
    suspends_early: bool,
    is_leader: bool,
    has_leader: bool,
    is_standby: bool,
    interpreter: Rc<Interpreter>,
    waker: Waker,
}

/// A script that calls TIME kills its interpreter, and with it the node unless it is isolated.
#[derive(Default)]
struct Interpreter {
    has_crashed: Cell<bool>,
}

impl Isolated for Interpreter {
    fn run(
        &self,
        invocation: &Invocation<'_>,
        host: &Rc<RefCell<dyn Host>>,
    ) -> Option<Result<Resp, Aborted>> {
        let is_node_dead = self.has_crashed.take();
        let result = invocation.run(&mut Engine::new(0), host);
        (!self.has_crashed.replace(is_node_dead)).then_some(result)
    }
}

impl ScriptNode for Moment {
    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store)
    }

    fn now(&self) -> Now {
        self.now.get()
    }

    fn clock(&self) -> UnixTime {
        self.clock
    }

    fn waker(&self) -> Waker {
        self.waker.clone()
    }

    fn time_limit(&self) -> Duration {
        TIME_LIMIT
    }

    fn is_leader(&self) -> bool {
        self.is_leader
    }

    fn is_follower(&self) -> bool {
        self.has_leader && !self.is_leader
    }

    fn is_standby(&self) -> bool {
        self.is_standby
    }

    fn can_isolate(&self) -> bool {
        true
    }

    fn isolated_interpreter(&self) -> Option<Rc<dyn Isolated>> {
        Some(Rc::clone(&self.interpreter) as _)
    }

    fn set_task(&self, task: Option<ScriptTask<'_>>) {
        if task.is_some() {
            self.now.set(self.now.get() + self.script_time.get());
        }
    }

    fn runs_before_suspension(&self) -> u64 {
        if self.suspends_early { 0 } else { RUNS_BEFORE_SUSPENSION }
    }

    fn answer(&self, request: &NodeRequest) -> Option<Reply> {
        if matches!(request, NodeRequest::Time) {
            self.interpreter.has_crashed.set(true);
        }
        if matches!(request, NodeRequest::Info { .. }) {
            self.now.set(self.now.get() + INFO_TIME);
        }
        // Only the number of subscribers: the message itself travels in the log.
        matches!(request, NodeRequest::Publish(_)).then_some(Reply::Integer(0))
    }
}

struct Turn<'a> {
    shell: &'a mut Shell,
    inbox: Arc<dyn Inbox>,
    now: Now,
    moment: &'a Moment,
    slow: &'a mut SlowRound,
}

impl ScriptShell for Turn<'_> {
    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle {
        let inbox = Arc::new(SharedInbox(Arc::clone(&self.inbox)));
        let reply_to = ReplyTo { inbox, ticket, deadline };
        if self.moment.now() == self.now && !self.moment.interpreter.has_crashed.get() {
            return self.shell.ask(self.now, request, reply_to);
        }
        self.slow.requests.push((request, reply_to));
        // The request has no handle yet. No real read has such a number.
        RequestHandle::Read(ReadId(!ticket))
    }

    fn finish_delegated(
        &mut self,
        id: RequestId,
        commands: Bytes,
        ticket: Ticket,
        deadline: Now,
    ) -> RequestHandle {
        if self.moment.interpreter.has_crashed.get() {
            return RequestHandle::Read(ReadId(!ticket));
        }
        let reply_to = ReplyTo { inbox: Arc::clone(&self.inbox), ticket, deadline };
        self.shell.finish_delegated(self.now, id, commands, reply_to)
    }

    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer> {
        let late = match handle {
            RequestHandle::Read(ReadId(number)) => self.slow.handles.get(&!number).copied(),
            _ => None,
        };
        self.shell.cancel(self.now, late.unwrap_or(handle))
    }

    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected> {
        self.shell.admit_merges(self.now, newest, len)
    }
}

/// Gives the scripts of a process their answers, and runs a round. Returns false while the thread
/// still computes.
fn take_turn(
    process: &mut Process,
    slow: &mut SlowRound,
    now: Now,
    clock: UnixTime,
    script_time: Duration,
    suspends_early: bool,
) -> bool {
    let Process { shell, writer, scripts, script_inbox, woken, long_threads, .. } = process;
    if slow.until > now {
        return false;
    }
    if std::mem::take(&mut slow.until) > Now(0) {
        for (request, reply_to) in slow.requests.drain(..) {
            slow.handles.insert(reply_to.ticket, shell.ask(now, request, reply_to));
        }
        return true;
    }
    let scripts = scripts.get_mut();
    let store = writer.store();
    for (ticket, answer) in std::mem::take(&mut *script_inbox.0.lock()) {
        slow.handles.remove(&ticket);
        scripts.answered(now, &store, ticket, answer);
    }
    for (_, end) in long_threads.ends.extract_if(.., |(at, _)| *at <= now) {
        scripts.long_run_ended(end);
    }
    let script_time = Cell::new(script_time);
    let is_leader = shell.replica().is_leader();
    let has_leader = shell.replica().leader().is_some();
    let moment = Rc::new(Moment {
        store,
        now: Cell::new(now),
        clock,
        script_time,
        suspends_early,
        is_leader,
        has_leader,
        is_standby: shell.is_standby(),
        interpreter: Rc::default(),
        waker: woken.waker(Sleeper::Scripts),
    });
    let node = Rc::clone(&moment) as Rc<dyn ScriptNode>;
    let inbox = Arc::clone(script_inbox) as _;
    scripts.work(&node, &mut Turn { shell, inbox, now, moment: &moment, slow });
    // A suspended script keeps this moment. It has had its time, and takes none when it resumes.
    moment.script_time.set(Duration::ZERO);
    for run in scripts.take_long_runs() {
        let script_time = Cell::new(Duration::from_micros(SLOW_MICROS));
        let own = Rc::new(Moment { script_time, ..Moment::clone(&moment) });
        let end = long_threads.runners[run.runner].run(&(Rc::clone(&own) as _), run);
        own.script_time.set(Duration::ZERO);
        long_threads.ends.extend(end.map(|end| (own.now(), end)));
    }
    if moment.now() > now {
        slow.until = moment.now();
    }
    slow.has_crashed = moment.interpreter.has_crashed.get();
    moment.now() == now && !slow.has_crashed
}

impl Node<'_> {
    /// The thread of a node that runs scripts wakes up.
    pub fn run_scripts(&mut self) {
        let clock = UnixTime(self.wall() / 1_000);
        let every = self.plan.slow_script_every;
        let is_slow = every > 0 && self.rng.chance(1, every);
        let micros = if is_slow { SLOW_MICROS + self.rng.below(SLOW_MICROS) } else { 0 };
        self.accept_delegated(clock);
        let Some(process) = &mut self.machine.process else { return };
        let mut slow = std::mem::take(&mut process.slow_round);
        let busy_until = slow.until;
        let suspends_early = self.plan.has(Feature::SuspendedScripts);
        let mut has_suspended = false;
        let ended = self.turn(|process, now| {
            process.scripts_at = None;
            if !take_turn(
                process,
                &mut slow,
                now,
                clock,
                Duration::from_micros(micros),
                suspends_early,
            ) {
                return Vec::new();
            }
            let scripts = process.scripts.get_mut();
            has_suspended = scripts.suspended(false) > 0;
            let (ended, forwarded): (Vec<_>, Vec<_>) =
                scripts.take_ended().partition(|(way, _)| *way < FORWARDED);
            for (way, end) in forwarded {
                let thread = process.groups.as_ref().expect("only that thread forwards jobs");
                thread.inbox.push(GroupInput::JobEnded((way - FORWARDED) as Ticket, end));
            }
            for (ticket, speculation) in scripts.take_speculated() {
                let thread = process.groups.as_ref().expect("only that thread has transactions");
                thread.inbox.push(GroupInput::Speculated(ticket, speculation));
            }
            let connections: Vec<usize> = ended.iter().map(|(connection, _)| *connection).collect();
            process.job_ends.get_mut().extend(ended);
            connections
        });
        if slow.has_crashed {
            return self.kill();
        }
        if slow.until > busy_until && !self.nemesis.is_calm() {
            self.coverage.exercise(Feature::SlowScripts);
        }
        if suspends_early && has_suspended && !self.nemesis.is_calm() {
            self.coverage.exercise(Feature::SuspendedScripts);
        }
        if let Some(process) = &mut self.machine.process {
            process.slow_round = slow;
        }
        for connection in ended.unwrap_or_default() {
            self.coverage.scripts += 1;
            self.threads().has_turn_soon(connection);
        }
        self.threads().wake_scripts();
    }

    /// Gives that thread the rounds that followers have delegated.
    fn accept_delegated(&mut self, clock: UnixTime) {
        let Some(process) = &self.machine.process else { return };
        for (arrived, proposal) in std::mem::take(&mut *process.delegated_rounds.0.lock()) {
            let server_info = server_info(self.machine.id, &self.plan.limits);
            process.scripts.borrow_mut().accept(arrived, &proposal, &server_info, clock);
            self.journal.check(self.oracle.requests.check_delegated(self.position, proposal.id));
        }
    }
}

impl Threads<'_> {
    /// Lets that thread wake up when there is work for it.
    pub(super) fn wake_scripts(&mut self) {
        let Some(process) = &self.machine.process else { return };
        let scripts = process.scripts.borrow();
        let has_work = scripts.has_round()
            || !process.script_inbox.0.lock().is_empty()
            || !process.delegated_rounds.0.lock().is_empty();
        let long_ends = process.long_threads.ends.iter().map(|(at, _)| *at);
        let due = long_ends.chain(scripts.deadline()).min();
        let overdue = due.map(|at| self.machine.clock.true_time(at).max(self.scheduler.now()));
        let mut at = has_work.then_some(self.scheduler.now()).or(overdue);
        if process.slow_round.until > Now(0) {
            at = Some(
                self.machine.clock.true_time(process.slow_round.until).max(self.scheduler.now()),
            );
        }
        drop(scripts);
        if let Some(at) = at {
            self.schedule_scripts(at);
        }
    }

    /// Gives that thread a turn at `at`, unless it has an earlier one.
    pub(super) fn schedule_scripts(&mut self, at: Now) {
        if let Some(process) = &mut self.machine.process
            && process.scripts_at.is_none_or(|scripts_at| at < scripts_at)
        {
            let life = process.life;
            process.scripts_at = Some(at);
            let late = Duration::from_micros(1 + self.rng.below(self.plan.wake_micros));
            self.scheduler.at(at + late, SimEvent::Script { node: self.position, life });
        }
    }
}
