//! The thread `script`, which runs the Lua scripts of this node's clients, so that a long script
//! blocks no other command.
//!
//! One interpreter serves all clients of a node, as in Redis. [`Scripts`] schedules the scripts,
//! but does no I/O. This thread feeds it from a mailbox, and returns the results to the clients.
//! The mailbox brings:
//!
//! - *jobs*: the scripts of a client's pipeline or transaction. Waiting jobs run together in a
//!   *round*, whose writes become one log entry.
//! - *answers* of the Raft replica (`core`) to those proposals. A *ticket* names the request.
//! - *delegated rounds*: scripts that a follower lets this leader run, because their keys are
//!   contended.
//! - *speculations*: trial runs of scripts whose keys are in several Raft groups.
//!
//! A slow script that would hold up other users has a *long run* on one of the threads `script-N`,
//! which start on demand. Its result comes back through the mailbox too.
//!
//! The two adapters below connect [`Scripts`] to the node.

use std::cell::RefCell;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender, unbounded};
use nodesync_base::clock::Now;
use nodesync_base::types::{Rejected, RequestId, UnixTime, Version};
use nodesync_groups::GroupInput;
use nodesync_lua::Isolated;
use nodesync_protocol::{NodeRequest, Reply, setting};
use nodesync_script_runs::{
    LONG_RUNNERS, LongRun, LongRunner, ScriptNode, ScriptShell, ScriptTask, Scripts, UserId,
};
use nodesync_service::{Answer, Inbox, ReplyTo, Request, RequestHandle, SharedInbox, Ticket};
use nodesync_store::{ReaderJob, Store};

use crate::clients::registry::ConnectedClient;
use crate::process::interpreter::{self, ChildInterpreter};
use crate::server_commands;
use crate::state::pubsub;
use crate::state::script_thread::{Interpreter, JobOwner, ScriptMail};
use crate::state::shared::Shared;
use crate::state::threads::spawn;
use crate::threading::waker::waker;

/// The most bytes of a script's message in the node's log.
const MESSAGE_BYTES_MAX: usize = 1 << 10;

/// A script that may crash the interpreter runs isolated, in a child process. The child ends this
/// long after its latest script has begun.
const CHILD_LIFE: Duration = Duration::from_secs(2);

/// The isolated interpreter between two scripts, with the time of its end.
type IdleChild = RefCell<Option<(Rc<ChildInterpreter>, Now)>>;

/// Runs scripts until the mailbox is closed.
pub fn run(shared: &Arc<Shared>) {
    let (thread, mut shell) = (&shared.scripts, NodeShell(shared));
    let host = ScriptHost::new(shared, &thread.interpreter);
    let (child, node) = (&host.idle_child, Rc::clone(&host) as Rc<dyn ScriptNode>);
    let mut long_threads = LongThreads::default();
    let mut scripts = Scripts::new(shared.config.request_timeout);
    let (mut taken, mut is_open) = (ScriptMail::default(), true);
    while is_open {
        if !scripts.has_round() {
            thread.mailbox.with_mail(|mail| mail.wake_at_steps = scripts.missing_steps());
            child.borrow_mut().take_if(|(_, until)| *until <= shared.clock.now());
            let child_end = child.borrow().as_ref().map(|(_, until)| *until);
            let deadline = scripts.deadline().into_iter().chain(child_end).min();
            thread.mailbox.sleep(deadline.map(|at| shared.clock.instant(at)));
        }
        is_open = thread.mailbox.take(&mut taken);
        taken.jobs.drain(..).for_each(|(at, owner, job)| scripts.submit(at, owner, job));
        (taken.steps, taken.is_poked) = (0, false);
        taken.abandoned.drain(..).for_each(|ticket| scripts.abandon(ticket));
        taken
            .speculations
            .drain(..)
            .for_each(|(ticket, speculation)| scripts.speculate(ticket, speculation));
        for (arrived, proposal) in taken.delegated_rounds.drain(..) {
            scripts.accept(arrived, &proposal, &shared.server_info, shared.core.time());
        }
        for (ticket, answer) in taken.answers.drain(..) {
            scripts.answered(shared.clock.now(), &shared.store, ticket, answer);
        }
        while let Some(end) = taken.long_runs.pop() {
            scripts.long_run_ended(end);
        }
        thread.conflicts.store(scripts.conflicts(), Ordering::Relaxed);
        thread.delegated.store(scripts.delegated(), Ordering::Relaxed);
        // The clients of ended jobs must not wait for the next round of scripts, which may be long.
        hand_over(shared, &mut scripts);
        if is_open {
            scripts.work(&node, &mut shell);
            for run in scripts.take_long_runs() {
                // Without a thread the other users have to wait, but the script still runs.
                if let Err(run) = long_threads.start(shared, run)
                    && let Some(end) = LongRunner::default().run(&node, run)
                {
                    scripts.long_run_ended(end);
                }
            }
        } else {
            mem::take(&mut long_threads).join();
            let ends = thread.mailbox.with_mail(|mail| mem::take(&mut mail.long_runs));
            ends.into_iter().for_each(|end| scripts.long_run_ended(end));
            scripts.refuse_all();
        }
        for is_function in [false, true] {
            let count = scripts.suspended(is_function) as u64;
            thread.suspended(is_function).count.store(count, Ordering::Relaxed);
        }
        thread.interpreter.lua_bytes.store(scripts.lua_bytes() as u64, Ordering::Relaxed);
        hand_over(shared, &mut scripts);
    }
}

/// The threads for long runs that have started, by the numbers of their runners.
#[derive(Default)]
struct LongThreads([Option<(Sender<LongRun>, JoinHandle<()>)>; LONG_RUNNERS]);

impl LongThreads {
    /// Gives a task to the thread of its runner. Returns the task if there is no such thread.
    fn start(&mut self, shared: &Arc<Shared>, run: LongRun) -> Result<(), LongRun> {
        let runner = run.runner;
        if self.0[runner].is_none() {
            let (sender, tasks) = unbounded();
            let work = move |shared: &Arc<Shared>| run_long(shared, runner, &tasks);
            match spawn(shared, &format!("script-{runner}"), work) {
                Ok(thread) => self.0[runner] = Some((sender, thread)),
                Err(error) => shared.log_limiter.warn(&format!("A slow script {error}")),
            }
        }
        let Some((sender, _)) = &self.0[runner] else { return Err(run) };
        sender.send(run).map_err(|unsent| unsent.0)
    }

    /// Waits for the end of all tasks. The stop of the node kills their scripts.
    fn join(self) {
        for (sender, thread) in self.0.into_iter().flatten() {
            drop(sender);
            // A panic has stopped the node already.
            _ = thread.join();
        }
    }
}

/// Does the tasks of one runner, until the thread `script` ends.
fn run_long(shared: &Arc<Shared>, runner: usize, tasks: &Receiver<LongRun>) {
    let interpreter = &shared.scripts.long_interpreters[runner];
    let host = ScriptHost::new(shared, interpreter);
    let (node, mut runner) = (Rc::clone(&host) as Rc<dyn ScriptNode>, LongRunner::default());
    for run in tasks {
        *interpreter.long_run.lock() = (run.user, shared.clock.now());
        let end = runner.run(&node, run);
        host.idle_child.take();
        interpreter.lua_bytes.store(runner.lua_bytes() as u64, Ordering::Relaxed);
        shared.scripts.mailbox.post(|mail| mail.long_runs.extend(end));
    }
}

/// Gives ended jobs to their clients, finished speculations to the coordinator of their
/// transaction, and the scripts' commands to MONITOR.
fn hand_over(shared: &Shared, scripts: &mut Scripts<JobOwner>) {
    for (ticket, speculation) in scripts.take_speculated() {
        shared.groups.give(GroupInput::Speculated(ticket, speculation));
    }
    let shown = scripts.take_shown();
    if !shown.is_empty() {
        pubsub::show(shared, None, &shown);
    }
    ConnectedClient::wake_all(scripts.take_ended().filter_map(|(owner, end)| owner.tell(end)));
}

/// Passes the scripts' requests to the Raft replica.
struct NodeShell<'a>(&'a Shared);

impl ScriptShell for NodeShell<'_> {
    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle {
        let inbox = Arc::new(SharedInbox(Arc::clone(&self.0.scripts.mailbox) as Arc<dyn Inbox>));
        self.0.core.ask(vec![(request, ReplyTo { inbox, ticket, deadline })])[0]
    }

    fn finish_delegated(
        &mut self,
        id: RequestId,
        commands: Bytes,
        ticket: Ticket,
        deadline: Now,
    ) -> RequestHandle {
        let inbox = Arc::clone(&self.0.scripts.mailbox) as Arc<dyn Inbox>;
        self.0.core.finish_delegated(id, commands, ReplyTo { inbox, ticket, deadline })
    }

    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer> {
        self.0.core.cancel(handle)
    }

    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected> {
        self.0.core.admit_merges(newest, len)
    }
}

/// The scripts' access to the node's store, clocks and settings.
struct ScriptHost {
    shared: Arc<Shared>,
    interpreter: Arc<Interpreter>,
    idle_child: IdleChild,
}

impl ScriptHost {
    fn new(shared: &Arc<Shared>, interpreter: &Arc<Interpreter>) -> Rc<ScriptHost> {
        let (shared, interpreter) = (Arc::clone(shared), Arc::clone(interpreter));
        Rc::new(ScriptHost { shared, interpreter, idle_child: IdleChild::default() })
    }
}

impl ScriptNode for ScriptHost {
    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.shared.store)
    }

    fn now(&self) -> Now {
        self.shared.clock.now()
    }

    fn clock(&self) -> UnixTime {
        self.shared.core.time()
    }

    fn time_limit(&self) -> Duration {
        self.shared.server_info.config.read(setting::SCRIPT_TIME_LIMIT)
    }

    fn waker(&self) -> Waker {
        let mailbox = Arc::clone(&self.shared.scripts.mailbox);
        waker(move || mailbox.post(|mail| mail.is_poked = true))
    }

    fn is_leader(&self) -> bool {
        self.shared.core.leader() == Some(self.shared.id)
    }

    fn is_follower(&self) -> bool {
        self.shared.core.leader().is_some_and(|leader| leader != self.shared.id)
    }

    fn is_standby(&self) -> bool {
        self.shared.core.is_standby()
    }

    fn can_isolate(&self) -> bool {
        interpreter::is_available()
    }

    fn isolated_interpreter(&self) -> Option<Rc<dyn Isolated>> {
        let child = match self.idle_child.take().filter(|(child, _)| child.is_alive()) {
            Some((child, _)) => child,
            None => match ChildInterpreter::start() {
                Ok(child) => Rc::new(child),
                Err(error) => {
                    log::warn!(target: "NodeSync", "Cannot start a process for a script: {error}");
                    return None;
                }
            },
        };
        self.idle_child.replace(Some((Rc::clone(&child), self.now() + CHILD_LIFE)));
        Some(child)
    }

    fn maxmemory(&self) -> Option<usize> {
        Some(self.shared.server_info.config.read(setting::MAXMEMORY) as _)
            .filter(|bytes| *bytes > 0)
    }

    fn set_task(&self, task: Option<ScriptTask<'_>>) {
        self.interpreter.set_task(&self.shared.clock, task);
    }

    fn suspend_task(&self) {
        self.interpreter.suspend_task(&self.shared.scripts, &self.shared.clock);
    }

    fn suspended_killed_at(&self, is_function: bool) -> Option<Now> {
        *self.shared.scripts.suspended(is_function).killed_at.lock()
    }

    fn is_monitored(&self) -> bool {
        self.shared.pubsub.is_monitored()
    }

    fn is_killed(&self) -> bool {
        self.interpreter.is_killed() || self.shared.stop.is_set()
    }

    fn has_rival(&self, user: UserId) -> bool {
        self.shared.scripts.has_rival(user)
    }

    fn answer(&self, request: &NodeRequest) -> Option<Reply> {
        match request {
            NodeRequest::Publish(publication) => {
                Some(self.shared.pubsub.count_listeners(publication))
            }
            request => server_commands::describe(&self.shared, request),
        }
    }

    fn load(&self, job: ReaderJob) {
        let waker = self.waker();
        self.shared.readers.submit(job, Box::new(move || waker.wake_by_ref()));
    }

    fn log(&self, level: u8, message: &[u8]) {
        let levels = [log::Level::Debug, log::Level::Debug, log::Level::Info, log::Level::Warn];
        let level = levels[usize::from(level).min(3)];
        // Escaped, so that no script can forge a line of the log.
        let message = message[..message.len().min(MESSAGE_BYTES_MAX)].escape_ascii();
        log::log!(target: "NodeSync", level, "A script says: {message}");
    }
}
