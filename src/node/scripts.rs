//! The thread that runs the scripts of this node's clients, and its mailbox.
//!
//! One interpreter serves all clients of a node, as in Redis. While it computes, all other commands
//! go on.

use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::clients::ConnectedClient;
use super::groups::mailbox::GroupsMailbox;
use super::info;
use super::shared::Shared;
use crate::clock::Now;
use crate::protocol::{Job, JobEnd, Question, Reply};
use crate::service::groups::GroupInput;
use crate::service::{
    Answer, Inbox, ReplyTo, Request, RequestHandle, ScriptNode, ScriptShell, Scripts, Task, Ticket,
};
use crate::store::Store;
use crate::types::libraries::Libraries;
use crate::types::{Rejected, UnixTime, Version};

/// The most bytes of a script's message in the node's log.
const MESSAGE_BYTES_MAX: usize = 1 << 10;

/// The states of the interpreter.
const IDLE: u8 = 0;
const RUNNING: u8 = 1;
const RUNNING_FUNCTION: u8 = 2;
const KILLED: u8 = 3;

/// FUNCTION STATS shows this many words of a call, and this many bytes of each.
const SHOWN_MAX: (usize, usize) = (16, 256);

/// Who waits for the end of a job.
pub enum JobOwner {
    /// A client of this node.
    Client(Arc<ConnectedClient>),
    /// A call of another node.
    Call(Arc<GroupsMailbox>, Ticket),
}

impl JobOwner {
    /// Hands the end over. Returns the client that has to be woken for it.
    fn tell(self, end: JobEnd) -> Option<Arc<ConnectedClient>> {
        match self {
            JobOwner::Client(client) => {
                *client.job_end.lock() = Some(end);
                Some(client)
            }
            JobOwner::Call(mailbox, ticket) => {
                mailbox.give(GroupInput::JobEnded(ticket, end));
                None
            }
        }
    }
}

/// Jobs and answers on their way to the thread.
#[derive(Default)]
pub struct ScriptMailbox {
    mail: Mutex<Mail>,
    has_come: Condvar,
    state: AtomicU8,
    /// The function that runs: when it has begun, and the first words of its call.
    function: Mutex<Option<(Now, Vec<Vec<u8>>)>>,
    /// See [`Scripts::conflicts`].
    pub conflicts: AtomicU64,
    /// See [`Scripts::lua_bytes`].
    pub lua_bytes: AtomicU64,
}

#[derive(Default)]
struct Mail {
    jobs: Vec<(Now, JobOwner, Job)>,
    answers: Vec<(Ticket, Answer)>,
    /// True while the thread could run no new job: then only an answer wakes it.
    is_full: bool,
    is_closed: bool,
}

impl Inbox for ScriptMailbox {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.mail.lock().answers.push((ticket, answer));
        true
    }

    fn wake(&self) {
        self.has_come.notify_one();
    }
}

impl ScriptMailbox {
    /// Takes a job. The thread does not see it before [`ScriptMailbox::call`].
    pub fn submit(&self, now: Now, owner: JobOwner, job: Job) {
        let mut mail = self.mail.lock();
        match mail.is_closed {
            true => _ = owner.tell(JobEnd::Unserved(Rejected::Stopping.into())),
            false => mail.jobs.push((now, owner, job)),
        }
    }

    /// Wakes the thread if it can run submitted jobs. A loop calls it once for all its clients, so
    /// that they share a round.
    pub fn call(&self) {
        let mail = self.mail.lock();
        let is_needed = !mail.jobs.is_empty() && !mail.is_full;
        drop(mail);
        if is_needed {
            self.wake();
        }
    }

    /// Answers SCRIPT KILL, or FUNCTION KILL.
    pub fn kill(&self, is_function: bool) -> Reply {
        let running = if is_function { RUNNING_FUNCTION } else { RUNNING };
        match self.state.compare_exchange(running, KILLED, Ordering::Relaxed, Ordering::Relaxed) {
            Ok(_) | Err(KILLED) => Reply::OK,
            Err(_) => Reply::NOT_BUSY,
        }
    }

    /// Answers FUNCTION STATS.
    pub fn function_stats(&self, now: Now, libraries: &Libraries) -> Reply {
        let map = |fields: Vec<(&'static str, Reply)>| {
            Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
        };
        let running = self.function.lock().as_ref().map_or(Reply::Null, |(begun, words)| {
            map(vec![
                ("name", Reply::bulk(&words[1])),
                ("command", Reply::Array(words.iter().map(|word| Reply::bulk(word)).collect())),
                ("duration_ms", Reply::Integer(now.since(*begun).as_millis() as i64)),
            ])
        });
        let counts = map(vec![
            ("libraries_count", Reply::Integer(libraries.iter().len() as i64)),
            ("functions_count", Reply::Integer(libraries.functions() as i64)),
        ]);
        map(vec![("running_script", running), ("engines", map(vec![("LUA", counts)]))])
    }

    /// Ends the thread. It answers all jobs that it has.
    pub fn close(&self) {
        self.mail.lock().is_closed = true;
        self.wake();
    }
}

/// Runs scripts until the mailbox is closed.
pub fn run(shared: &Arc<Shared>) {
    let (mailbox, mut shell) = (&shared.scripts, NodeShell(shared));
    let node: Rc<dyn ScriptNode> = Rc::new(Node(Arc::clone(shared)));
    let mut scripts = Scripts::new(shared.config.request_timeout);
    let mut taken = Mail::default();
    while !taken.is_closed {
        let mut mail = mailbox.mail.lock();
        mail.is_full = !scripts.has_room();
        let has_jobs = !mail.jobs.is_empty() && !mail.is_full;
        if !has_jobs && mail.answers.is_empty() && !mail.is_closed && !scripts.has_round() {
            match scripts.deadline() {
                Some(at) => _ = mailbox.has_come.wait_until(&mut mail, shared.clock.instant(at)),
                None => mailbox.has_come.wait(&mut mail),
            }
        }
        mem::swap(&mut mail.jobs, &mut taken.jobs);
        mem::swap(&mut mail.answers, &mut taken.answers);
        taken.is_closed = mail.is_closed;
        drop(mail);
        taken.jobs.drain(..).for_each(|(at, owner, job)| scripts.submit(at, owner, job));
        for (ticket, answer) in taken.answers.drain(..) {
            scripts.answered(shared.clock.now(), &shared.store, ticket, answer);
        }
        mailbox.conflicts.store(scripts.conflicts(), Ordering::Relaxed);
        // These clients must not wait for the next round, which may be long.
        hand_over(shared, &mut scripts);
        match taken.is_closed {
            true => scripts.refuse_all(),
            false => scripts.work(&node, &mut shell),
        }
        mailbox.lua_bytes.store(scripts.lua_bytes() as u64, Ordering::Relaxed);
        hand_over(shared, &mut scripts);
    }
}

/// Gives the jobs that have ended to their clients.
fn hand_over(shared: &Shared, scripts: &mut Scripts<JobOwner>) {
    let shown = scripts.take_shown();
    if !shown.is_empty() {
        shared.pubsub.show(shared, None, &shown);
    }
    ConnectedClient::wake_all(scripts.take_ended().filter_map(|(owner, end)| owner.tell(end)));
}

struct NodeShell<'a>(&'a Shared);

impl ScriptShell for NodeShell<'_> {
    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle {
        let inbox = Arc::clone(&self.0.scripts) as Arc<dyn Inbox>;
        self.0.core.ask(vec![(request, ReplyTo { inbox, ticket, deadline })])[0]
    }

    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer> {
        self.0.core.cancel(handle)
    }

    fn trust(&self, version: Version) -> Result<(), Rejected> {
        self.0.core.trust(version)
    }
}

struct Node(Arc<Shared>);

impl ScriptNode for Node {
    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.0.store)
    }

    fn now(&self) -> Now {
        self.0.clock.now()
    }

    fn clock(&self) -> UnixTime {
        self.0.core.time()
    }

    fn time_limit(&self) -> Duration {
        let millis = self.0.server_info.config.get("script-time-limit").parse();
        Duration::from_millis(millis.expect("CONFIG SET takes only numbers"))
    }

    fn maxmemory(&self) -> Option<usize> {
        self.0.server_info.config.get("maxmemory").parse().ok().filter(|bytes| *bytes > 0)
    }

    fn set_task(&self, task: Option<Task<'_>>) {
        let (state, function) = match task {
            None => (IDLE, None),
            Some(Task::Script) => (RUNNING, None),
            Some(Task::Load) => (RUNNING_FUNCTION, None),
            Some(Task::Function(call)) => {
                let cut = |word: &[u8]| word[..word.len().min(SHOWN_MAX.1)].to_vec();
                let words = call.words().take(SHOWN_MAX.0).map(cut).collect();
                (RUNNING_FUNCTION, Some((self.now(), words)))
            }
        };
        self.0.scripts.state.store(state, Ordering::Relaxed);
        *self.0.scripts.function.lock() = function;
    }

    fn is_monitored(&self) -> bool {
        self.0.pubsub.is_monitored()
    }

    fn is_killed(&self) -> bool {
        self.0.scripts.state.load(Ordering::Relaxed) == KILLED || self.0.stop.is_set()
    }

    fn answer(&self, question: &Question) -> Option<Reply> {
        match question {
            Question::Publish(publication) => Some(self.0.pubsub.count_listeners(publication)),
            question => info::describe(&self.0, question),
        }
    }

    fn log(&self, level: u8, message: &[u8]) {
        let levels = [log::Level::Debug, log::Level::Debug, log::Level::Info, log::Level::Warn];
        let level = levels[usize::from(level).min(3)];
        // Escaped, so that no script can forge a line of the log.
        let message = message[..message.len().min(MESSAGE_BYTES_MAX)].escape_ascii();
        log::log!(target: "NodeSync", level, "A script says: {message}");
    }
}
