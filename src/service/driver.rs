//! The driver of one client's [`Session`]: it turns work into requests to the shell, and answers
//! into replies. Every front end, the simulator and the tests drive their clients with it.
//!
//! It never waits and never touches a socket. The front end moves the bytes, and decides how to
//! wait for an answer:
//!
//! ```text
//! loop {
//!     match driver.next(view) {
//!         Read     => write output(); read into space(), then filled(n)
//!         ReadFor(d) => the same, but go on if nothing comes for that long
//!         Flush    => write output()
//!         Ask(r)   => ask the shell for r; its part of the answer goes to complete()
//!         Wait(t)  => go on when the node wakes the client, or at this time
//!         WaitWhileOpen(t) => the same, and end when the client leaves
//!         Yield    => serve other clients first
//!         Delay(d) => write nothing and read nothing for that long, then go on
//!         Close    => write output(), close
//!     }
//! }
//! ```

mod large_reads;
mod listening;
mod long_requests;
mod popping;
mod rdb;
mod retrying;
mod routing;
mod scripting;
mod searching;
mod waiting;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use self::large_reads::MemoryWait;
use self::popping::Popping;
use self::rdb::RdbTransfer;
use self::retrying::Retry;
use self::searching::Searching;
use self::waiting::{is_level_awaited, must_await_progress, waiting_time};
use super::chunks::StampChunks;
use super::coalescer::WHOLE_ENTRY;
use super::completion::ClientAnswer;
use super::feed::Following;
use super::forwarded::{ForwardedRequest, RoutedCommand};
use super::node_view::{AwaitedEntry, Kind, NodeView, Signal};
use super::shell::Request;
use super::tracking::ChangeSource;
use super::wait::Wait;
use super::write_chunks::{CHUNK_WORK_MAX, WriteChunks, work_done};
use crate::clock::Now;
use crate::commands::Command;
use crate::protocol::{
    BesidePolicy, Changes, Listening, Migration, MoveNotice, Output, Profile, Push, Question,
    Reply, Session, Work,
};
use crate::store::{AppliedSizes, ServedSizes, Store, Verdict, Walk, serves_all};
use crate::types::{Failure, Index, Key, MemberChange, NodeId, Outcome, Rejected, Unserved, Value};

/// The most runs of local reads in one call. Each of them may walk the whole store.
const LOCAL_READS_MAX: usize = 16;

/// Encoded reads up to this length name only a few keys.
const SHORT_READS_BYTES: usize = 128;

/// From this many bytes on, replies are written even within a pipeline.
const OUTPUT_BYTES: usize = 64 << 10;

/// How long a node that has just started lets a client wait for the latest data. After a quick
/// start no client sees an error. After a slow start the client soon gets one, and tries another
/// node.
const LOADING_PATIENCE: Duration = Duration::from_millis(100);

/// The most entries with which a new or restored cluster begins, up to its first feature level.
const FOUNDING_ENTRIES: Index = 4;

/// The wait after a first wrong password. Each further one on the same connection doubles it.
const WRONG_PASSWORD_DELAY_MIN: Duration = Duration::from_millis(100);

/// The longest wait after a wrong password.
const WRONG_PASSWORD_DELAY_MAX: Duration = Duration::from_secs(1);

const ONE_GROUP: &str = "ERR this cluster has one group: start another one with --extend";

/// A client's session, with what the client does or waits for.
pub struct SessionDriver {
    session: Session,
    request_timeout: Duration,
    /// The time at which the session handed out its current work.
    launched: Now,
    /// The log entry that the latest answered work has waited for.
    awaited: Option<AwaitedEntry>,
    activity: Activity,
    /// The keys that the client would cache, and that a forwarded request reads.
    uncached: Vec<Key>,
    /// With NOLOOP: the sources of changes that hold only writes of the client's current run.
    /// `None` if its entries also bring eventual writes into the log: they may be another client's.
    own_changes: Option<Vec<ChangeSource>>,
    /// True if a command that waits for the feature level has had a ReadIndex.
    has_read_index: bool,
    /// The revision of the layout by which a slot-aware client is redirected.
    redirects_revision: u64,
}

/// What a client does or waits for, one thing at a time. [`SessionDriver::resume`] continues it,
/// [`SessionDriver::complete`] takes the answer to its request.
#[derive(Default)]
enum Activity {
    /// Nothing: the session has the next work.
    #[default]
    Idle,
    /// Work waits for the end of CLIENT PAUSE, for a node that has just started, or for a prefetch.
    Held(Box<Work>),
    /// A run with a write is on its way through the log, as one entry. It keeps its commands for a
    /// retry, unless the session has them.
    Write(Option<Bytes>),
    /// A run with a write that takes long, in chunks.
    WriteLong(WriteChunks),
    /// Eventual writes, in chunks.
    Stamp(StampChunks),
    /// A run of strong reads waits until the store may be read.
    Read,
    /// That run has met an [overdue](Store::is_overdue) key, and is about to ask for a tick.
    Overdue,
    /// That run waits for its tick.
    ReadAfterTick,
    /// A read waits for working memory.
    AwaitMemory(MemoryWait),
    /// KEYS or SCAN, in turns, and the revisions of the layout and of the full copy when it began.
    Walk(Box<Walk>, u64, u64),
    /// This many changes of users, of the source, or of an order to move slots are in logs.
    Administer(usize),
    /// The eviction policy of a CONFIG SET is on its way through the log.
    ChangePolicy(Box<BesidePolicy>),
    /// BLPOP and its relatives.
    Pop(Box<Popping>),
    /// The node has the client's scripts.
    Script,
    /// The client's scripts are on their way to another group.
    ForwardedJob,
    /// The next window of a long reply is on its way from another group.
    Window,
    /// FT.SEARCH and its relatives.
    Search(Box<Searching>),
    /// A command waits for the feature level, and a ReadIndex is under way for it.
    AwaitLevel,
    /// WAIT.
    Wait(Wait),
    /// SYNC waits for its ReadIndex.
    AwaitRdb(RdbTransfer),
    /// SYNC.
    Rdb(RdbTransfer),
    /// CHANGES.
    Follow(Box<Following>),
    /// `CHANGES … CLUSTER` waits for the groups.
    FollowCluster,
    /// PUBSUB, SUBSCRIBE or CONFIG SET waits for the other groups.
    AskGroups,
    /// MEMBER, until this time at the latest.
    ChangeMembers(MemberChange, Now),
    /// MIGRATE.
    Migrate(Arc<Migration>),
    /// The log has refused commands of this activity. This request forwards them.
    Refused(Box<(Activity, ForwardedRequest)>),
    /// Commands of an activity go to the log again.
    Retry(Box<Retry>),
    /// The connection closes without a reply to its latest work.
    Disconnect,
}

/// What the client needs next.
#[derive(Debug)]
pub enum Next {
    /// Write the output, then read more bytes: the session's [`Work::Wait`].
    Read,
    /// Read more bytes, but wait at most this long, then call again.
    ReadFor(Duration),
    /// Write the output, then call again.
    Flush,
    /// Write the output and close the connection.
    Close,
    /// Pass this request to the shell, then call [`SessionDriver::complete`] with the answer.
    Ask(Request),
    /// This call has taken long: serve other clients, then call again.
    Yield,
    /// Wait for this long, then call again, and write nothing meanwhile. It slows down clients that
    /// guess passwords: each guess costs this time and a connection.
    Delay(Duration),
    /// Wait until the node wakes the client, but at most until this time, then call again. Messages
    /// may be written meanwhile. Calling too early does no harm.
    Wait(Now),
    /// The same, but the wait may last for ever. It must end when the client leaves.
    WaitWhileOpen(Option<Now>),
}

impl SessionDriver {
    /// Drives a new session. `request_timeout` bounds WAIT.
    pub fn new(session: Session, request_timeout: Duration) -> SessionDriver {
        SessionDriver {
            session,
            request_timeout,
            launched: Now::default(),
            awaited: None,
            activity: Activity::Idle,
            uncached: Vec::new(),
            own_changes: None,
            has_read_index: false,
            redirects_revision: 0,
        }
    }

    /// See [`Session::space`].
    pub fn space(&mut self) -> &mut [u8] {
        self.session.space()
    }

    /// See [`Session::filled`].
    pub fn filled(&mut self, len: usize) {
        self.session.filled(len);
    }

    /// The number of received bytes that no request has consumed yet.
    pub fn input_len(&self) -> usize {
        self.session.input_len()
    }

    /// Frees the received bytes of a client that is closed once its request is answered.
    pub fn drop_input(&mut self) {
        self.session.drop_input();
    }

    /// Makes the session choose its protocol by the bytes that it has.
    pub fn stop_reading_ahead(&mut self) {
        self.session.stop_reading_ahead();
    }

    /// See [`Session::end_input`].
    pub fn end_input(&mut self) -> bool {
        self.session.end_input()
    }

    /// See [`Session::output`].
    pub fn output(&mut self) -> &mut Output {
        self.session.output()
    }

    /// See [`Session::buffer_unread`].
    pub fn buffer_unread(&mut self, bytes_max: usize) -> bool {
        self.session.buffer_unread(bytes_max)
    }

    /// See [`Session::push`].
    pub fn push(&mut self, push: &Push) -> bool {
        self.session.push(push)
    }

    /// True if the node may send messages to the client at any time: it listens to channels, tracks
    /// keys or wants notices.
    pub fn listens(&self) -> bool {
        let profile = self.session.profile();
        profile.topics != [0; 4]
            || profile.redirect.is_some()
            || profile.move_notice != MoveNotice::None
            || profile.takes_role_reminders()
    }

    /// See [`Session::end_listening`].
    pub fn end_listening(&mut self) -> Listening {
        self.session.end_listening()
    }

    /// See [`Session::own_bytes`].
    pub fn own_bytes(&self) -> usize {
        let activity = match &self.activity {
            Activity::Stamp(chunks) => chunks.own_bytes(),
            Activity::Pop(popping) => popping.own_bytes(),
            _ => 0,
        };
        self.session.own_bytes() + activity
    }

    /// See [`Session::held_revision`].
    pub fn held_revision(&self) -> u64 {
        self.session.held_revision()
    }

    /// See [`Session::for_each_held`].
    pub fn for_each_held(&self, visit: impl FnMut(&Value)) {
        self.session.for_each_held(visit);
    }

    /// See [`Session::profile`].
    pub fn profile(&self) -> &Profile {
        self.session.profile()
    }

    /// See [`Session::is_authenticated`].
    pub fn is_authenticated(&self) -> bool {
        self.session.is_authenticated()
    }

    /// The number of outcomes that the answer to the latest [`Request::Write`] must have for this
    /// client, or `WHOLE_ENTRY`.
    pub fn commands_under_way(&self) -> usize {
        match &self.activity {
            _ if self.own_changes.is_some() => WHOLE_ENTRY,
            Activity::Administer(changes) => *changes,
            Activity::WriteLong(chunks) => chunks.commands_under_way(),
            Activity::Retry(retry) => retry.commands_under_way(),
            Activity::Pop(_) | Activity::ChangePolicy(_) | Activity::Search(_) => 1,
            _ => self.session.commands_under_way(),
        }
    }

    /// The encoded reads under way, if they are too few to be prefetched by themselves. A loop
    /// prefetches those of many clients together.
    pub fn short_reads(&self) -> Option<&[u8]> {
        let reads_now = match &self.activity {
            Activity::Held(work) => matches!(**work, Work::ReadLocal),
            activity => matches!(activity, Activity::Read),
        };
        (reads_now && self.has_short_reads()).then(|| self.session.reads_under_way())
    }

    fn has_short_reads(&self) -> bool {
        self.session.reads_under_way().len() <= SHORT_READS_BYTES
    }

    /// Does all work that needs no waiting, then returns what the client needs next.
    pub fn next(&mut self, view: &impl NodeView) -> Next {
        match self.next_in_own_group(view) {
            Next::Ask(request) => Next::Ask(self.route(view, request)),
            next => next,
        }
    }

    #[inline]
    fn next_in_own_group(&mut self, view: &impl NodeView) -> Next {
        let mut local_reads = 0;
        loop {
            if !matches!(self.activity, Activity::Idle)
                && let Some(next) = self.resume(view)
            {
                return next;
            }
            if local_reads == LOCAL_READS_MAX {
                return Next::Yield;
            }
            if self.session.new_output() >= OUTPUT_BYTES {
                return Next::Flush;
            }
            let work = self.new_work(view);
            if matches!(work, Work::Wait) {
                return Next::Read;
            }
            let is_local_read = matches!(work, Work::ReadLocal);
            local_reads += usize::from(is_local_read);
            // The loop prefetches the keys of all clients that yield here together.
            if is_local_read && local_reads == 1 && view.is_in_crowd() && self.has_short_reads() {
                self.activity = Activity::Held(Box::new(work));
                return Next::Yield;
            }
            if let Some(next) = self.begin(view, work) {
                return next;
            }
        }
    }

    /// Continues the client's activity. Returns the client's next need, or `None` if the session
    /// decides that. It waits itself while a request of the client is under way.
    fn resume(&mut self, view: &impl NodeView) -> Option<Next> {
        match mem::take(&mut self.activity) {
            Activity::Idle => None,
            Activity::Disconnect => {
                self.activity = Activity::Disconnect;
                Some(Next::Close)
            }
            // The work may have become an activity that has its first request to make.
            Activity::Held(work) => self.begin(view, *work).or_else(|| self.resume(view)),
            Activity::Walk(walk, layout, copy) => self.walk(view, walk, layout, copy),
            Activity::AwaitMemory(wait) => self.await_memory(view, wait),
            Activity::Overdue => self.ask(Activity::ReadAfterTick, Request::ReadAfterTick),
            Activity::Pop(popping) => self.pop(view, popping),
            Activity::Refused(refused) => self.ask(refused.0, Request::Forwarded(refused.1)),
            Activity::Retry(retry) => self.retry(view, retry),
            Activity::Script => self.await_job(view),
            Activity::Search(searching) => self.search(view, searching),
            Activity::Wait(wait) => self.wait(view, wait),
            Activity::Rdb(transfer) => self.send_rdb(view, transfer),
            Activity::Follow(following) => self.follow(view, following),
            Activity::ChangeMembers(change, deadline) => {
                self.change_members(view, change, deadline)
            }
            Activity::Migrate(migration) => self.migrate(view, migration),
            Activity::Stamp(mut chunks) => {
                let chunk = chunks.send();
                self.activity = Activity::Stamp(chunks);
                chunk.map(|chunk| Next::Ask(Request::Stamp(chunk)))
            }
            Activity::WriteLong(chunks) => self.propose_chunk(view, chunks),
            under_way @ (Activity::Write(_)
            | Activity::Read
            | Activity::ReadAfterTick
            | Activity::ForwardedJob
            | Activity::Window
            | Activity::FollowCluster
            | Activity::AskGroups
            | Activity::AwaitLevel
            | Activity::ChangePolicy(_)
            | Activity::AwaitRdb(_)
            | Activity::Administer(_)) => {
                self.activity = under_way;
                None
            }
        }
    }

    /// Begins a piece of work, unless it has to wait. Returns the client's next need, or `None` if
    /// [`SessionDriver::next`] can continue.
    fn begin(&mut self, view: &impl NodeView, work: Work) -> Option<Next> {
        let (next, refusal) = if let Some(until) = self.paused_until(view, &work) {
            (Next::Wait(until), view.is_stopping().then_some(Rejected::Stopping))
        } else if must_await_progress(view, || is_too_early(view, &work)) {
            let until = self.launched + LOADING_PATIENCE;
            (Next::Wait(until), (view.now() >= until).then_some(Rejected::Loading))
        } else {
            return self.serve(view, work);
        };
        if let Some(rejected) = refusal {
            view.end_wait();
            self.refuse(view, &work, rejected.into());
            return Some(Next::Flush);
        }
        self.sleep(Activity::Held(Box::new(work)), next)
    }

    /// Lets the client wait with this activity. It gets its earlier replies first.
    fn sleep(&mut self, activity: Activity, next: Next) -> Option<Next> {
        self.activity = activity;
        Some(if self.session.new_output() > 0 { Next::Flush } else { next })
    }

    /// Makes a request for the client.
    fn ask(&mut self, activity: Activity, request: Request) -> Option<Next> {
        self.activity = activity;
        Some(Next::Ask(request))
    }

    /// Serves a piece of work. Returns the client's next need if the work must wait.
    fn serve(&mut self, view: &impl NodeView, work: Work) -> Option<Next> {
        match work {
            Work::Wait => return Some(Next::Read),
            Work::WaitFor(time) => return Some(Next::ReadFor(time)),
            Work::Close => return Some(Next::Close),
            Work::Flush => return self.flush_or_relay(),
            Work::Pause(pause) => {
                self.session.note_time(pause);
                return Some(Next::Delay(pause));
            }
            Work::Delay { wrong_passwords } => {
                view.note_wrong_password();
                return Some(Next::Delay(wrong_password_delay(wrong_passwords)));
            }
            Work::Write { commands, eventual, may_take_long } => {
                view.count(Kind::Write);
                return self.write(view, commands, eventual, may_take_long);
            }
            Work::Read => {
                view.count(Kind::Read);
                return self.ask(Activity::Read, Request::Read);
            }
            Work::Stamp { writes } => {
                view.count(Kind::Stamp);
                self.track(view);
                let writes_max = self.session.limits().stamp_writes_max;
                self.activity = Activity::Stamp(StampChunks::of_writes(writes, writes_max));
            }
            Work::ReadLocal => {
                view.count(Kind::ReadLocal);
                let Some(needs_rest) = self.read(view, true, true) else {
                    return self.read_elsewhere(view, true);
                };
                self.note_time(view);
                if needs_rest {
                    return Some(Next::Yield);
                }
            }
            Work::Script { .. } => return self.begin_job(view),
            Work::Ask(question) => return self.answer(view, question),
            Work::AwaitLevel => return self.await_level(view),
            Work::Resume => unreachable!("no run is launched ahead"),
            Work::AwaitMemory => return self.admit_request(view),
        }
        None
    }

    /// Proposes a run that has a write, or the first part of a long run.
    fn write(
        &mut self,
        view: &impl NodeView,
        commands: Bytes,
        eventual: bool,
        may_take_long: bool,
    ) -> Option<Next> {
        // Before the run enters the log: otherwise a change right after its reads would be missed.
        self.track(view);
        let own_len = commands.len();
        let commands = if eventual { self.with_undrained(view, commands) } else { Ok(commands) };
        if self.has_tracked_writes() && commands.as_ref().is_ok_and(|all| all.len() == own_len) {
            self.own_changes = Some(Vec::new());
        }
        match commands {
            Ok(commands) if may_take_long => {
                let has_undrained = view.store().is_some_and(|store| store.overlaid() > 0);
                let sizes = AppliedSizes(view.store());
                let memory = &self.session.limits().working_memory;
                let mut chunks = WriteChunks::by_work(&commands, sizes, has_undrained, memory);
                match chunks.done(Vec::new()) {
                    Some(refused) => self.written(view, refused),
                    None => self.activity = Activity::WriteLong(chunks),
                }
            }
            Ok(commands) => match WriteChunks::of_del(&commands) {
                Some(chunks) => self.activity = Activity::WriteLong(chunks),
                None => {
                    // The first clone allocates, which a short write must not pay for.
                    let is_in_session = self.session.writes_under_way().len() == commands.len();
                    let kept = (!is_in_session).then(|| commands.clone());
                    return self.ask(Activity::Write(kept), Request::Write(commands));
                }
            },
            Err(unserved) => {
                self.end_tracked_writes(view);
                self.session.finish_write(Err(unserved), view.leader());
            }
        }
        None
    }

    /// Proposes the next chunk of writes that may take long, unless one is under way.
    fn propose_chunk(&mut self, view: &impl NodeView, mut chunks: WriteChunks) -> Option<Next> {
        if chunks.is_next_long() {
            view.wake_at(&Signal::Permit);
            chunks.permit = view.work_permit();
            if chunks.permit.is_none() {
                let since = *chunks.waits_since.get_or_insert(view.now());
                let until = since + self.request_timeout;
                if waiting_time(view) >= until {
                    view.end_wait();
                    self.unserved(view, Activity::WriteLong(chunks), Rejected::Busy.into());
                    return None;
                }
                return self.sleep(Activity::WriteLong(chunks), Next::Wait(until));
            }
            view.end_wait();
            chunks.waits_since = None;
        }
        let chunk = chunks.send();
        self.activity = Activity::WriteLong(chunks);
        chunk.map(|chunk| Next::Ask(Request::Write(chunk)))
    }

    /// Answers a question of the session. Returns the client's next need if the answer must wait.
    fn answer(&mut self, view: &impl NodeView, question: Question) -> Option<Next> {
        match question {
            Question::Wait { replicas, timeout_ms } => {
                let (now, status) = (view.now(), view.status());
                let wait = Wait::new(now, &status, replicas, timeout_ms, self.request_timeout);
                self.activity = Activity::Wait(wait);
            }
            Question::Search(call) => return self.begin_search(call),
            Question::Changes { .. } => return self.begin_changes(view, question),
            Question::Rdb { only_functions } => {
                let transfer = RdbTransfer { only_functions, has_begun: false };
                return self.ask(Activity::AwaitRdb(transfer), Request::Read);
            }
            Question::Pop { pop, patience, is_strong } => {
                let popping = Popping::new(pop, view.now(), patience, is_strong);
                self.activity = Activity::Pop(Box::new(popping));
            }
            Question::ChangeUsers(commands) | Question::Follow(commands) => {
                let changes = Command::decode_all(&commands).count();
                return self.ask(Activity::Administer(changes), Request::Write(commands));
            }
            Question::ChangePolicy { command, others } => {
                self.configure(view, &others.before);
                return self.ask(Activity::ChangePolicy(others), Request::Write(command));
            }
            Question::MoveSlots(_) if layout_revision(view) == 0 => {
                self.session.finish_ask(Reply::error(ONE_GROUP));
            }
            Question::MoveSlots(step) => {
                let request = ForwardedRequest::Write(RoutedCommand::decode_all(&step));
                return self.ask(Activity::Administer(1), Request::Forwarded(request));
            }
            Question::ChangeMembers(change) => {
                let deadline = view.now() + self.request_timeout;
                self.activity = Activity::ChangeMembers(change, deadline);
            }
            Question::Migrate(migration) => self.activity = Activity::Migrate(migration),
            Question::Sentinel(asked) if asked.chooses_node() => {
                return self.await_master(view, question);
            }
            Question::Listen(listening, reply) => return self.listen(view, &listening, reply),
            question => {
                if let Some(request) = self.for_all_groups(view, &question) {
                    return self.ask_groups(Activity::AskGroups, request);
                }
                let reply = view.answer(self.session.profile(), &question);
                if let (Question::Track(tracking), true) = (question, reply == Reply::OK) {
                    self.session.set_tracking(tracking);
                }
                self.session.finish_ask(reply);
                self.note_time(view);
                if view.has_closed_itself() {
                    self.session.close();
                }
            }
        }
        None
    }

    /// Answers work that the node refuses to begin.
    fn refuse(&mut self, view: &impl NodeView, work: &Work, unserved: Unserved) {
        match work {
            Work::Write { .. } | Work::Script { .. } => {
                self.session.finish_write(Err(unserved), view.leader());
            }
            Work::Stamp { .. } => self.session.finish_stamp(Err(unserved), None),
            Work::Ask(_) => self.session.finish_ask(Reply::Unserved(unserved)),
            Work::AwaitLevel => return self.session.finish_level_wait(true),
            _ => self.session.finish_read(Err(unserved)),
        }
        self.note_time(view);
    }

    /// New work of the session. Commands that add data are refused while there is no memory.
    fn new_work(&mut self, view: &impl NodeView) -> Work {
        self.session.set_growth_refusal(view.growth_refusal());
        // In this order: a wait that has just ended must not be paired with the level before it.
        let is_awaited = is_level_awaited(view);
        self.session.set_level(view.level(), is_awaited);
        self.session.set_is_following(view.store().is_some_and(Store::is_following));
        self.session.set_has_groups(layout_revision(view) > 0);
        self.session.set_clock(view.clock());
        self.session.set_is_monitored(view.is_monitored());
        self.session.set_counts_keys(view.counts_keys());
        if self.session.profile().is_slot_aware() {
            self.note_foreign_slots(view);
        }
        let before = self.session.refused_for_memory();
        let work = self.session.next();
        let refused = self.session.refused_for_memory() - before;
        if refused > 0 {
            view.count_refused_for_memory(refused);
        }
        // Report now, so that INFO counts all earlier commands of this client.
        if matches!(work, Work::Ask(_)) || self.session.answered().is_due() {
            self.report(view);
        }
        if !matches!(work, Work::Wait) {
            (self.launched, self.awaited, self.has_read_index) = (view.turn(), None, false);
        }
        work
    }

    /// Ends what the client waits for, because it has left.
    pub fn leave(&mut self, view: &impl NodeView) {
        self.leave_queues(view);
        self.report(view);
    }

    /// Reports the latest commands for the node's statistics.
    fn report(&mut self, view: &impl NodeView) {
        view.count_answered(self.session.profile(), self.session.answered(), self.awaited);
        self.session.forget_answered();
    }

    /// Tells the session how long its client has waited for the work.
    fn note_time(&mut self, view: &impl NodeView) {
        let now = view.now();
        self.session.note_time(now.since(self.launched));
        // Eventual writes may have several chunks: the time of the next one begins here.
        self.launched = now;
    }

    /// Puts the undrained eventual writes to the same keys in front of an eventual session's
    /// commands. Then the commands see in the log what the session has seen on this node.
    ///
    /// # Errors
    /// The reason why the request cannot be made now. It is certainly not done.
    fn with_undrained(&self, view: &impl NodeView, commands: Bytes) -> Result<Bytes, Unserved> {
        let (mut undrained, newest) = view.undrained(&commands);
        if undrained.is_empty() {
            return Ok(commands);
        }
        // A version from a wrong clock would win for ever, so it must not enter the log.
        view.trust(newest)?;
        view.store().map_or(Ok(()), |store| store.admit_merges(undrained.len()))?;
        // A request on the wire has a maximum length. Once the writes have drained, nothing
        // precedes the commands, so trying again helps.
        if undrained.len() + commands.len() > self.session.limits().request_bytes_max {
            return Err(Rejected::Busy.into());
        }
        undrained.reserve_exact(commands.len());
        undrained.extend_from_slice(&commands);
        Ok(undrained.into())
    }

    /// Takes the client's part of the answer to the latest [`Next::Ask`].
    pub fn complete(&mut self, view: &impl NodeView, answer: ClientAnswer<'_>) {
        match (mem::take(&mut self.activity), answer) {
            (_, ClientAnswer::Unserved(why)) if self.must_rediscover(view, why) => {
                return self.activity = Activity::Disconnect;
            }
            (activity, ClientAnswer::Outcomes(outcomes, entry))
                if layout_revision(view) > 0
                    && outcomes.iter().any(|it| matches!(it, Outcome::Elsewhere(_))) =>
            {
                let rest = ForwardedRequest::Rest(outcomes, entry);
                return self.activity = Activity::Refused(Box::new((activity, rest)));
            }
            (Activity::Retry(retry), answer) => return self.take_retry(view, retry, answer),
            (activity, ClientAnswer::Outcomes(outcomes, entry))
                if matches!(outcomes.last(), Some(Outcome::Elsewhere(_))) =>
            {
                let retry = Retry::new(activity, outcomes, entry, view.now());
                return self.activity = Activity::Retry(retry);
            }
            (Activity::Window, answer) => return self.take_window(&answer),
            (Activity::Pop(popping), answer) => self.take_pop(view, popping, answer),
            (Activity::Search(searching), answer) => {
                if !self.take_search_answer(view, *searching, answer) {
                    return;
                }
            }
            (activity @ (Activity::FollowCluster | Activity::AskGroups), answer)
            | (activity, answer @ (ClientAnswer::Reply(_) | ClientAnswer::Shares(_))) => {
                self.take_reply(&activity, answer);
            }
            (Activity::AwaitLevel, answer) => return self.take_read_index(view, &answer),
            (Activity::AwaitRdb(transfer), answer) => self.begin_rdb(transfer, &answer),
            (activity, ClientAnswer::Unserved(why))
                if why.is_lack_of_space()
                    && let Some(pending) = activity.as_pending(&self.session, why) =>
            {
                let retry = Retry::new(activity, pending, 0, view.now());
                return self.take_retry(view, retry, ClientAnswer::Unserved(why));
            }
            (activity, ClientAnswer::Unserved(unserved)) => self.unserved(view, activity, unserved),
            (Activity::Administer(_), ClientAnswer::Outcomes(outcomes, _)) => {
                self.session.finish_ask(administered(outcomes));
            }
            (Activity::ChangePolicy(others), ClientAnswer::Outcomes(outcomes, _)) => {
                self.end_policy_change(view, &others, administered(outcomes));
            }
            (Activity::Read, ClientAnswer::Outcomes(outcomes, _)) => self.finish_reads(outcomes),
            (_, ClientAnswer::Job(end)) => return self.end_job(view, *end),
            (activity, ClientAnswer::Outcomes(outcomes, entry)) => {
                self.awaited = Some(AwaitedEntry { entry, since: self.launched });
                if let Some(own) = &mut self.own_changes {
                    own.push(ChangeSource::Entry(entry));
                }
                // `None`: other parts follow.
                let Some(outcomes) = self.all_outcomes(activity, outcomes) else { return };
                self.written(view, outcomes);
            }
            (activity, ClientAnswer::Stamped { existed, by }) => {
                self.stamped(view, activity, existed, by);
            }
            (Activity::Read, ClientAnswer::MayRead) if self.meets_overdue(view) => {
                return self.activity = Activity::Overdue;
            }
            (_, ClientAnswer::MayRead) => {
                if self.read(view, false, true).is_none() {
                    // A slot has gone meanwhile, or a key is locked. The work begins again, and
                    // finds that out.
                    return self.activity = Activity::Held(Box::new(Work::Read));
                }
            }
        }
        self.forbid_caching(view);
        self.note_time(view);
    }

    /// True if the reads under way may meet an [overdue](Store::is_overdue) key.
    #[inline]
    fn meets_overdue(&self, view: &impl NodeView) -> bool {
        let store = view.store().filter(|store| store.may_have_overdue(view.clock()));
        store.is_some_and(|store| store.meets_overdue(&self.reads(), view.clock()))
    }

    /// True if this refusal closes the connection instead. Only that makes a client of Sentinel ask
    /// for the master again, and a worker of Celery even exits after an error.
    fn must_rediscover(&self, view: &impl NodeView, unserved: Unserved) -> bool {
        unserved == Rejected::NoQuorum.into() && view.must_rediscover(self.session.profile())
    }

    /// Adds the outcomes of a part of the client's writes. Returns all of them after the last part.
    fn all_outcomes(&mut self, activity: Activity, part: Vec<Outcome>) -> Option<Vec<Outcome>> {
        match activity {
            Activity::WriteLong(mut chunks) => {
                let all = chunks.done(part);
                if all.is_none() {
                    self.activity = Activity::WriteLong(chunks);
                }
                all
            }
            // Undrained writes in front of the commands have no outcomes.
            _ => Some(part),
        }
    }

    /// Registers the keys that the client is about to read or write, if it tracks keys.
    fn track(&self, view: &impl NodeView) {
        let keys = self.session.run_keys();
        if !keys.are_none() {
            view.track(keys);
        }
    }

    /// True if the current run writes, and the client wants no messages about its own changes.
    fn has_tracked_writes(&self) -> bool {
        !self.session.run_keys().written.is_empty()
    }

    fn end_tracked_writes(&mut self, view: &impl NodeView) {
        if self.has_tracked_writes() {
            view.end_tracked_writes(&self.own_changes.take().unwrap_or_default());
        }
    }

    /// Does reads that need no waiting, or begins a walk through the store. `is_local` includes
    /// this node's undrained eventual writes. Returns true after so much work that other clients
    /// should have their turn; `None` if this group does not serve the reads. A read that lacks
    /// working memory fails, unless it `may_wait`.
    fn read(&mut self, view: &impl NodeView, is_local: bool, may_wait: bool) -> Option<bool> {
        // No slot leaves while the reads run.
        let layout = view.store().and_then(Store::hold_layout);
        if layout.as_ref().is_some_and(|layout| !serves_all(layout, &self.reads())) {
            return None;
        }
        // Nor is a key locked: a transaction that has locked one may be committed already.
        let locks = view.store().filter(|_| layout.is_some() && !is_local).map(Store::hold_locks);
        if locks.as_ref().is_some_and(|locks| locks.block_any(&self.reads())) {
            return None;
        }
        let copy_revision = view.store().map_or(0, Store::copy_revision);
        let walk = view.store().and_then(|_| self.session.unlogged_read_under_way());
        let walk = walk.and_then(|command| Walk::new(&command, is_local, view.clock()));
        if let Some(walk) = walk {
            self.activity = Activity::Walk(Box::new(walk), layout_revision(view), copy_revision);
            return Some(false);
        }
        self.track(view);
        // A single short read has too few keys.
        if self.session.commands_under_way() > 1 || !self.has_short_reads() {
            view.prefetch(self.session.reads_under_way());
        }
        let (clock, mut work, mut large) = (view.clock(), 0, None);
        let touches = |store: &&Store| store.tracks_access() && !self.session.profile().no_touch;
        let touched = view.store().filter(touches);
        self.session.finish_read(Ok(&mut |command, needs_rest| {
            if let Some(store) = touched {
                store.note_access(command, clock);
            }
            let mut outcome = match is_local {
                true => view.read_local(command, clock),
                false => view.read(command, clock),
            };
            if let Some(store) = view.store().filter(|it| it.is_large_read(command, &outcome)) {
                let records =
                    if is_local { store.newest_view(clock) } else { store.applied_view(clock) };
                // The run has gone on, so an earlier reply is copied into the output.
                large = None;
                match records.read_for_client(command, outcome, may_wait) {
                    Ok((read, reserved)) => (outcome, large) = (read, Some(Ok(reserved))),
                    Err(_) if !may_wait => outcome = Rejected::Busy.into(),
                    Err(shortage) => {
                        large = Some(Err(shortage));
                        return Outcome::Elsewhere(command.to_vec().into());
                    }
                }
            }
            // This thread has stood still from before the second group until after a move.
            if layout.is_none()
                && view.store().is_some_and(|it| it.verdict(command) != Verdict::Here)
            {
                return Outcome::Failed(Failure::Unserved(Rejected::Busy.into()));
            }
            if view.store().is_some_and(|it| !it.was_whole_since(copy_revision)) {
                return Rejected::Copying.into();
            }
            if command.may_take_long() {
                work += work_done(command, &outcome, ServedSizes(view.store()));
                *needs_rest = work >= CHUNK_WORK_MAX;
            }
            outcome
        }));
        if let Some(admitted) = large {
            self.end_large_read(view, admitted, is_local);
        }
        Some(work >= CHUNK_WORK_MAX)
    }

    /// Continues a walk for one turn. Returns the client's next need if there is more to do.
    fn walk(
        &mut self,
        view: &impl NodeView,
        mut walk: Box<Walk>,
        revision: u64,
        copy_revision: u64,
    ) -> Option<Next> {
        let store = view.store()?;
        let Some((outcome, reserved)) = store.walk_packing(&mut walk, Walk::TURN_WORK) else {
            self.activity = Activity::Walk(walk, revision, copy_revision);
            return Some(Next::Yield);
        };
        // Slots may have gone meanwhile.
        if store.layout_revision() != revision {
            return self.read_elsewhere(view, false);
        }
        let is_whole = store.was_whole_since(copy_revision);
        let mut outcome = Some(if is_whole { outcome } else { Rejected::Copying.into() });
        let mut take = || outcome.take().expect("a walk is alone in its run");
        self.session.finish_read(Ok(&mut |_, _| take()));
        self.session.hold(reserved);
        self.note_time(view);
        None
    }

    /// Ends a run that has a write.
    fn written(&mut self, view: &impl NodeView, outcomes: Vec<Outcome>) {
        let is_refused = |it: &&Outcome| matches!(it, Outcome::Failed(Failure::OUT_OF_MEMORY));
        if let refused @ 1.. = outcomes.iter().filter(is_refused).count() {
            view.count_refused_for_memory(refused as u64);
        }
        self.end_tracked_writes(view);
        self.session.finish_write(Ok(outcomes), view.leader());
    }

    /// Ends a part of eventual writes.
    fn stamped(
        &mut self,
        view: &impl NodeView,
        activity: Activity,
        existed: &[bool],
        by: Option<NodeId>,
    ) {
        let Activity::Stamp(mut chunks) = activity else {
            debug_assert!(false, "no eventual writes are under way");
            return;
        };
        match chunks.done(existed.iter().copied()) {
            Some(existed) => {
                // Each eventual write counts as a change. Without a stamper they have gone to
                // another group's log instead.
                if by.is_some() && self.has_tracked_writes() {
                    self.own_changes = Some(vec![ChangeSource::Other]);
                }
                self.end_tracked_writes(view);
                self.session.finish_stamp(Ok(existed), by);
            }
            None => self.activity = Activity::Stamp(chunks),
        }
    }

    /// Changes settings of this node.
    fn configure(&self, view: &impl NodeView, changes: &Changes) -> Reply {
        if changes.is_empty() {
            return Reply::OK;
        }
        view.answer(self.session.profile(), &Question::Configure(changes.clone()))
    }

    /// Ends a CONFIG SET whose policy has got this `reply` from the log.
    fn end_policy_change(&mut self, view: &impl NodeView, others: &BesidePolicy, mut reply: Reply) {
        if reply == Reply::OK {
            reply = self.configure(view, &others.after);
        }
        // A policy with an unknown outcome may still arrive, and needs the higher bound then.
        if !matches!(reply, Reply::Unserved(Unserved::Unknown(_))) && reply != Reply::OK {
            self.configure(view, &others.undo);
        }
        self.session.finish_ask(reply);
    }

    /// Ends an activity whose request was not served.
    fn unserved(&mut self, view: &impl NodeView, mut activity: Activity, unserved: Unserved) {
        if let Activity::WriteLong(chunks) = &mut activity
            && let Some(outcomes) = chunks.fail_rest(unserved)
        {
            return self.written(view, outcomes);
        }
        if unserved == Rejected::OutOfMemory.into() {
            view.count_refused_for_memory(self.session.commands_under_way() as u64);
        }
        self.end_tracked_writes(view);
        let unserved = match &activity {
            Activity::WriteLong(chunks) => chunks.broken_off(unserved),
            Activity::Stamp(chunks) => chunks.broken_off(unserved),
            _ => unserved,
        };
        match activity {
            Activity::Read | Activity::ReadAfterTick => self.session.finish_read(Err(unserved)),
            Activity::Stamp(_) => self.session.finish_stamp(Err(unserved), None),
            Activity::Administer(_) => self.session.finish_ask(Reply::Unserved(unserved)),
            Activity::ChangePolicy(others) => {
                self.end_policy_change(view, &others, Reply::Unserved(unserved));
            }
            _ => self.session.finish_write(Err(unserved), view.leader()),
        }
    }
}

/// True if the node has just started and its store still lacks entries that this work needs.
fn is_too_early(view: &impl NodeView, work: &Work) -> bool {
    match work {
        // The node answers these from its own state, so that state must be recent.
        Work::ReadLocal | Work::Stamp { .. } => view.awaited().is_some(),
        Work::Ask(Question::Search(call)) if !call.query.is_strong => view.awaited().is_some(),
        // The replica serves these once the entries are applied. Without a leader, let the replica
        // decide whether waiting makes sense.
        Work::Read
        | Work::Write { .. }
        | Work::Script { .. }
        | Work::Ask(Question::Pop { .. } | Question::Search(_)) => {
            view.awaited().is_some_and(|index| index < Index::MAX)
        }
        // A node that only waits for the first entries of a new cluster has nothing to load.
        Work::AwaitLevel => view.awaited().is_some_and(|index| {
            let missing = index.saturating_sub(view.store().map_or(0, Store::applied));
            index < Index::MAX && !(1..=FOUNDING_ENTRIES).contains(&missing)
        }),
        // A new group waits for its first layout. That brings the cluster's users, which
        // would replace any that it had logged itself.
        Work::Ask(Question::ChangeUsers(_) | Question::ChangePolicy { .. }) => {
            view.awaited() == Some(1)
        }
        _ => false,
    }
}

/// See [`Store::layout_revision`].
fn layout_revision(view: &impl NodeView) -> u64 {
    view.store().map_or(0, Store::layout_revision)
}

/// The reply to ACL SETUSER, ACL DELUSER, REPLICAOF or SLOTS. DELUSER returns the number of deleted
/// users.
fn administered(outcomes: Vec<Outcome>) -> Reply {
    let mut deleted = None;
    for outcome in outcomes {
        match outcome {
            Outcome::Integer(number) => deleted = Some(deleted.unwrap_or(0) + number),
            Outcome::Failed(_) | Outcome::Error(_) => return Reply::of(outcome),
            _ => {}
        }
    }
    deleted.map_or(Reply::OK, Reply::Integer)
}

/// The delay after this many wrong passwords in a row.
pub fn wrong_password_delay(wrong_passwords: u32) -> Duration {
    let doublings = wrong_passwords.saturating_sub(1).min(10);
    (WRONG_PASSWORD_DELAY_MIN * 2u32.pow(doublings)).min(WRONG_PASSWORD_DELAY_MAX)
}
