//! The Raft core of a running node: one lock around the [`Shell`], which holds the Raft replica and
//! the requests that wait for it. The replica does no I/O itself. This file lets any thread step
//! it, and hands its decisions to the threads that carry them out.
//!
//! A thread with an input for the replica takes a *turn*: lock, step, route the effects, unlock. It
//! routes the effects before it releases the lock, and only by sends that cannot block. So no two
//! threads can reorder work for the log, for a peer or for the store. The lock is held for about a
//! microsecond and never across I/O. After the unlock, the same thread writes to the peers as much
//! as their sockets take at once (`links/link.rs`), completes eventual writes and wakes clients.
//!
//! After each turn, the values that connections often need are published in atomics. Most other
//! methods only read one fact from the replica under the lock. Terms:
//! - A *link* is the connection to a peer. Entries are not queued for it: it *pulls* them from the
//!   replica when its socket can take more.
//! - An *eventual* write needs no majority, and enters the log after its reply.
//! - The *feature level* is the version of the formats that all members understand.
//!
//! **A panic under the lock.** The lock does not poison: while the panicking thread unwinds, other
//! threads may find a half-finished step. `Shell::begin_turn` detects that. The panic stops the
//! node ([`PanicWatch`](super::threads::PanicWatch)) and its cause is kept, so this state lasts
//! only for moments.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use crossbeam_channel::bounded;
use nodesync_base::clock::{Clock, Now, wall_micros};
use nodesync_base::types::groups::SlotRange;
use nodesync_base::types::{
    Entry, Index, Key, Level, MemberChange, Members, NodeId, Rejected, Relayed, RequestId,
    SnapshotMeta, Stamp, Term, Unchangeable, UnixTime, Unknown, Version, Write,
};
use nodesync_groups::GroupStatus;
use nodesync_raft::replica::greeting::Objection;
use nodesync_raft::replica::timeouts::Timeouts;
use nodesync_raft::replica::{
    Alarm, Envelope, Greeting, Input, JobNo, LogRead, MemoryPressure, Newcomer, Pull, RepairStatus,
    Status, WalRecord,
};
use nodesync_service::{
    AfterStep, Answer, Answers, ApplyWork, ChangeSource, Coalescer, HeldIndexes, Outside, ReplyTo,
    Request, RequestHandle, Shell,
};
use nodesync_store::{Snapshot, Store};
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::queues::{ApplyJob, Queues, WalWork};
use crate::clients::caches::ClientTracking;
use crate::clients::pops::BlockedClients;
use crate::clients::waits::Waits;
use crate::links::link::{LinkNote, PeerLink};
use crate::monitoring::events::{self, EventReporter};
use crate::monitoring::stages::Stages;
use crate::monitoring::timeline::Timeline;
use crate::process::files::FileLogReader;
use crate::threading::stop::Stop;
use crate::threading::waiter::Waiter;

/// From this many waiting requests on, a client's thread leaves sending to another thread, which
/// batches: by the time it is awake, other clients have added their requests. (When each of 64
/// threads sent its own messages, the node served 15 % fewer writes a second.)
pub const CROWD: usize = 4;

/// The value of [`Core::leader`] while no leader is known.
const NO_LEADER: u64 = u64::MAX;

/// One lock around the shell, and the queues of the threads that carry out its decisions.
pub struct Core {
    shell: Mutex<Shell>,
    queues: Queues,
    clock: Clock,
    store: Arc<Store>,
    /// The keys that this node's clients cache.
    pub caches: ClientTracking,
    /// The clients that wait for an event.
    pub waits: Arc<Waits>,
    /// The clients that are blocked in BLPOP and similar commands.
    pub pops: Arc<BlockedClients>,
    /// The events of the replica, for the log and for watchers.
    pub journal: EventReporter,
    /// The duration of each stage of strong writes.
    pub stages: Stages,
    /// The time of each stage of the latest entries.
    pub timeline: Timeline,
    stop: Arc<Stop>,
    /// The leader's id as of the latest turn, readable without the lock.
    leader: AtomicU64,
    /// The time at which the leader last changed.
    leader_since: AtomicU64,
    /// True while memory is full, as of the latest turn.
    memory_is_full: AtomicBool,
    /// True if the limit that was reached is `maxdisk`.
    is_at_maxdisk: AtomicBool,
    /// True while too few disks have space for more data, as of the latest turn.
    disks_refuse_data: AtomicBool,
    /// The cluster's feature level, as of the latest turn.
    level: AtomicU8,
    /// True while this node is a standby, a member that never votes, and takes no eventual writes.
    is_standby: AtomicBool,
    /// True while a new cluster waits for its first feature level.
    awaits_level: AtomicBool,
    /// The index that the store must reach before this node serves; 0 once the store has reached
    /// it.
    awaited: AtomicU64,
    /// The microseconds that [`Core::time`] adds to the wall clock.
    clock_correction: AtomicI64,
}

/// Distinct peer ids. Those of a group of usual size need no allocation.
type PeerIds = SmallVec<NodeId, 8>;

/// Routes the effects of one turn into the queues, and notes the links that got messages.
struct EffectRouter<'a> {
    queues: &'a Queues,
    journal: &'a EventReporter,
    now: Now,
    /// The links that this thread flushes after the turn.
    links: PeerIds,
    /// True to leave pulling to the links' own threads, because [`CROWD`] requests wait.
    links_gather: bool,
}

impl EffectRouter<'_> {
    fn flush_later(&mut self, peer: NodeId) {
        if !self.links.contains(&peer) {
            self.links.push(peer);
        }
    }
}

/// The work of a turn that follows the unlock.
#[must_use = "it holds messages and answers"]
struct RestOfTurn {
    links: PeerIds,
    after: AfterStep,
    term: Term,
    /// The last index that each replica holds, if clients wait for that.
    held: Option<HeldIndexes>,
    /// True if a value has changed that clients may wait for.
    has_progress: bool,
}

// A send to a thread that has ended is dropped. That is safe, because the node is stopping
// (`queues.rs`).
impl Outside for EffectRouter<'_> {
    fn persist(&mut self, records: Vec<WalRecord>, after: Vec<Envelope>, job: JobNo) {
        let _ = self.queues.wal.send(WalWork::Job { records, after, job, at: self.now });
    }

    fn post(&mut self, envelope: Envelope) {
        self.journal.post(&envelope);
        if let Some(link) = self.queues.link(envelope.to) {
            self.flush_later(envelope.to);
            link.post(envelope);
        }
    }

    fn pull(&mut self, peer: NodeId) {
        let Some(link) = self.queues.link(peer) else { return };
        link.want_pull();
        if self.links_gather {
            link.wake_thread();
        } else {
            self.flush_later(peer);
        }
    }

    fn apply(&mut self, work: ApplyWork) {
        let _ = self.queues.apply.send(ApplyJob::Work(work));
    }

    fn poke(&mut self, alarm: Alarm) {
        self.queues.poke(alarm);
    }
}

impl Core {
    /// Creates the core. The published values are placeholders until the first turn.
    pub fn new(
        shell: Shell,
        queues: Queues,
        clock: Clock,
        store: Arc<Store>,
        caches: ClientTracking,
        stop: Arc<Stop>,
    ) -> Core {
        let leader = AtomicU64::new(NO_LEADER);
        let leader_since = AtomicU64::new(clock.now().0);
        let memory_is_full = AtomicBool::new(false);
        Core {
            shell: Mutex::new(shell),
            queues,
            clock,
            store,
            caches,
            waits: Arc::default(),
            pops: Arc::new(BlockedClients::new(clock)),
            journal: EventReporter::default(),
            stages: Stages::default(),
            timeline: Timeline::default(),
            stop,
            leader,
            leader_since,
            memory_is_full,
            is_at_maxdisk: AtomicBool::new(false),
            disks_refuse_data: AtomicBool::new(false),
            level: AtomicU8::new(Level::FIRST.0),
            is_standby: AtomicBool::new(false),
            awaits_level: AtomicBool::new(false),
            awaited: AtomicU64::new(Index::MAX),
            clock_correction: AtomicI64::new(0),
        }
    }

    /// One turn: locks, lets `act` use the shell, routes the effects, unlocks, completes.
    fn turn<T>(&self, act: impl FnOnce(&mut Shell, Now) -> T) -> T {
        self.turn_in_crowd(usize::MAX, act)
    }

    /// One turn. If at least `crowd` requests already wait, it leaves pulling to the links'
    /// threads.
    fn turn_in_crowd<T>(&self, crowd: usize, act: impl FnOnce(&mut Shell, Now) -> T) -> T {
        let (result, rest) = self.under_lock(crowd, act);
        self.finish(rest);
        result
    }

    /// The part of a turn that needs the lock.
    fn under_lock<T>(
        &self,
        crowd: usize,
        act: impl FnOnce(&mut Shell, Now) -> T,
    ) -> (T, RestOfTurn) {
        let mut after = AfterStep::default();
        let mut shell = self.shell.lock();
        let links_gather = shell.waiting().len() >= crowd;
        // Read the time under the lock, so that the replica never sees it go back.
        let now = self.clock.now();
        let mut turn = self.begin_turn(now, links_gather);
        shell.begin_turn();
        let result = act(&mut shell, now);
        shell.route(&mut turn, &mut after);
        let (term, has_progress) = self.publish(&shell, now);
        let held = self.waits.want_replicas().then(|| HeldIndexes::of(&shell.replica().status()));
        (result, RestOfTurn { links: turn.links, after, term, held, has_progress })
    }

    fn begin_turn(&self, now: Now, links_gather: bool) -> EffectRouter<'_> {
        let Core { queues, journal, .. } = self;
        EffectRouter { queues, journal, now, links: PeerIds::new(), links_gather }
    }

    /// The part of a turn that needs no lock.
    fn finish(&self, rest: RestOfTurn) {
        let RestOfTurn { links, after, term, held, has_progress } = rest;
        // Writing to a socket is I/O, and pulling takes the lock again.
        links.into_iter().for_each(|peer| self.flush(peer));
        if !after.is_empty() {
            self.complete(after, term);
        }
        held.iter().for_each(|held| self.waits.replicated(held));
        if has_progress {
            self.waits.progressed();
        }
    }

    /// Delivers the answers and the events of a turn.
    fn complete(&self, mut after: AfterStep, term: Term) {
        // An invariant is broken or the state has diverged, so this node's decisions can no longer
        // be trusted.
        if let Some(failure) = after.failure.take() {
            self.stop.fail(events::fatal(&failure));
        }
        let events = std::mem::take(&mut after.events);
        after.complete(&self.store, |writes| self.tell_caches(writes));
        // Write the log last: a log line may block, and clients wait for their answers.
        self.journal.take(&events, term);
    }

    /// Tells the clients that cache these keys about new eventual writes.
    fn tell_caches(&self, writes: &[Write]) {
        if self.caches.are_used() {
            let keys: Vec<Key> = writes.iter().map(|write| Key::from(write.key())).collect();
            self.caches.changed(&keys, ChangeSource::Other);
        }
    }

    /// Publishes the values that connections read without the lock. Returns the term, and true if a
    /// value has changed that clients may wait for.
    fn publish(&self, shell: &Shell, now: Now) -> (Term, bool) {
        let mut has_progress = false;
        let leader = shell.replica().leader().map_or(NO_LEADER, |leader| leader.0.into());
        // Compare first: a store at every turn would take the cache line from all readers. Relaxed
        // is enough, because the value only guides replies and proves no leadership.
        if self.leader.load(Ordering::Relaxed) != leader {
            self.leader.store(leader, Ordering::Relaxed);
            self.leader_since.store(now.0, Ordering::Relaxed);
            has_progress = true;
        }
        let is_full = shell.replica().memory_is_full();
        if is_full {
            let is_disk = shell.replica().oom_reason() == Rejected::OutOfDisk;
            self.is_at_maxdisk.store(is_disk, Ordering::Relaxed);
        }
        if self.memory_is_full.load(Ordering::Relaxed) != is_full {
            self.memory_is_full.store(is_full, Ordering::Relaxed);
        }
        let lacks_space = shell.replica().disks_refuse_data();
        if self.disks_refuse_data.load(Ordering::Relaxed) != lacks_space {
            self.disks_refuse_data.store(lacks_space, Ordering::Relaxed);
        }
        let level = shell.replica().committed_members().level();
        if self.level.load(Ordering::Relaxed) != level.0 {
            self.level.store(level.0, Ordering::Relaxed);
            has_progress = true;
        }
        let is_standby = shell.is_standby();
        if self.is_standby.load(Ordering::Relaxed) != is_standby {
            self.is_standby.store(is_standby, Ordering::Relaxed);
        }
        let awaits_level = shell.replica().awaits_level();
        if self.awaits_level.load(Ordering::Relaxed) != awaits_level {
            self.awaits_level.store(awaits_level, Ordering::Relaxed);
            has_progress = true;
        }
        // The node waits for its store only once, after its start.
        if self.awaited.load(Ordering::Relaxed) != 0 {
            let index = shell.replica().awaited();
            let awaited = if self.store.applied() >= index { 0 } else { index };
            has_progress |= self.awaited.swap(awaited, Ordering::Relaxed) != awaited;
        }
        let correction = shell.replica().clock_correction(now);
        if self.clock_correction.load(Ordering::Relaxed) != correction {
            self.clock_correction.store(correction, Ordering::Relaxed);
        }
        let (term, last, commit) = shell.replica().position();
        let committed = self.timeline.note_log(now, last, commit);
        if let Some(took) = committed.filter(|_| shell.replica().is_leader()) {
            self.stages.quorum.note(took);
        }
        (term, has_progress)
    }

    /// The index that the store must reach before this node serves. `Index::MAX` while the index is
    /// unknown. `None` once the node serves.
    pub fn awaited(&self) -> Option<Index> {
        match self.awaited.load(Ordering::Relaxed) {
            0 => None,
            // The store may have reached the index since the latest turn.
            index => Some(index).filter(|index| self.store.applied() < *index),
        }
    }

    /// The present moment.
    #[cfg(test)]
    pub fn now(&self) -> Now {
        self.clock.now()
    }

    /// Steps the replica with `inputs`, in one turn.
    pub fn step(&self, inputs: impl IntoIterator<Item = Input>) {
        self.turn(|shell, now| inputs.into_iter().for_each(|input| shell.step(now, input)));
    }

    /// Steps the replica with a reading of the wall clock and then with `inputs`, in one turn.
    ///
    /// The clock is read under the lock: the replica takes the reading for the time of this turn,
    /// however long this thread has waited for the lock.
    pub fn step_with_clock(&self, inputs: impl IntoIterator<Item = Input>) {
        self.turn(|shell, now| {
            shell.step(now, Input::Clock(self.clock.wall_at(now)));
            inputs.into_iter().for_each(|input| shell.step(now, input));
        });
    }

    /// Passes all of `requests` to the shell in one turn. The answers go to their inboxes, some of
    /// them before this returns.
    pub fn ask(&self, requests: Vec<(Request, ReplyTo)>) -> RequestHandles {
        self.turn(|shell, now| ask_all(shell, now, requests))
    }

    /// Passes the coalesced requests that are due to the shell, in one turn.
    pub fn ask_coalesced(&self, coalescer: &Mutex<Coalescer>) {
        let mut rest = None;
        let mut coalescer = coalescer.lock();
        coalescer.set_cluster(&self.store, self.level());
        // Read the clock again: the start of a long iteration of this event loop would shorten the
        // time-outs of other loops' requests.
        coalescer.ask(self.clock.now(), |requests| {
            let (handles, rest_of_turn) =
                self.under_lock(usize::MAX, |shell, now| ask_all(shell, now, requests));
            rest = Some(rest_of_turn);
            handles
        });
        // Other loops go on while this one writes to the peers.
        drop(coalescer);
        if let Some(rest) = rest {
            self.finish(rest);
        }
    }

    /// Cancels the coalesced requests that are overdue at `now`. Their clients learn whether the
    /// request is certainly not done, or may be done.
    pub fn cancel_overdue(&self, coalescer: &Mutex<Coalescer>, now: Now) {
        let overdue = coalescer.lock().take_overdue(now);
        if !overdue.is_empty() {
            overdue.cancel(|handle| self.cancel(handle)).deliver();
        }
    }

    /// Passes one request to the shell and waits for the answer. At `deadline` it cancels the
    /// request; the answer then says whether the request is certainly not done or may be done.
    pub fn ask_and_wait(&self, request: Request, waiter: &Arc<Waiter>, deadline: Now) -> Answer {
        let handle = self.ask_one(request, waiter.open(deadline));
        self.await_answer(handle, waiter, deadline)
    }

    /// Passes one request to the shell, for a thread that will then block on the answer.
    pub fn ask_one(&self, request: Request, reply_to: ReplyTo) -> RequestHandle {
        self.turn_in_crowd(CROWD, |shell, now| shell.ask(now, request, reply_to))
    }

    /// Waits for the answer to a request of [`Core::ask_one`], and cancels it at `deadline`.
    pub fn await_answer(&self, handle: RequestHandle, waiter: &Waiter, deadline: Now) -> Answer {
        let answer = waiter.wait_until(self.clock.instant(deadline));
        // A time-out alone says nothing about the request. The shell knows whether it has left this
        // node: if not, it is certainly not done (`Rejected`); else it may be done (`Unknown`).
        let answer = answer.or_else(|| self.cancel(handle));
        // Neither answered in time nor cancelled: another thread has already removed the request
        // from the shell's table and is about to deliver its answer. So this wait is short and
        // certain to end.
        answer.unwrap_or_else(|| waiter.wait())
    }

    /// Appends `commands` in place of the proposal `id`, whose scripts a follower has delegated to
    /// this leader.
    pub fn finish_delegated(
        &self,
        id: RequestId,
        commands: Bytes,
        reply_to: ReplyTo,
    ) -> RequestHandle {
        self.turn(|shell, now| shell.finish_delegated(now, id, commands, reply_to))
    }

    /// Cancels a request and returns its answer. `None` if another answer is already on its way.
    pub fn cancel(&self, handle: RequestHandle) -> Option<Answer> {
        self.turn(|shell, now| shell.cancel(now, handle))
    }

    /// Checks whether `len` bytes of eventual writes, up to the version `newest`, may enter the log
    /// together with a command that depends on them.
    ///
    /// # Errors
    /// The reason why the writes must not enter the log now.
    pub fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected> {
        self.shell.lock().admit_merges(self.clock.now(), newest, len)
    }

    /// True once this node holds no eventual write and no lock for the hash `slots`, and will take
    /// none. The entry at `freeze` has frozen them for a move to another group. Until then, ask
    /// again.
    pub fn drain(&self, freeze: Index, slots: SlotRange) -> bool {
        self.turn(|shell, now| shell.drain(now, freeze, slots))
    }

    /// What this node knows of its Raft group. The addresses of founding members may be missing.
    pub fn facts(&self) -> GroupStatus {
        GroupStatus::of(self.shell.lock().replica())
    }

    /// Answers the clients whose requests the store has applied.
    pub fn applied(&self, requests: &mut Vec<(RequestId, Answer)>) {
        if requests.is_empty() {
            return;
        }
        let mut answers = Answers::default();
        // This is no turn: nothing is stepped, so there are no effects to route.
        self.shell.lock().applied(requests.drain(..), &mut answers);
        answers.deliver();
    }

    /// Reports that a leader's snapshot has replaced the store. The requests that the snapshot
    /// covers get their `lost_result`, because it holds no outcomes.
    pub fn restored(&self, latest: Stamp, lost_result: impl Fn(RequestId) -> Option<Unknown>) {
        let mut answers = Answers::default();
        self.shell.lock().restored(latest, lost_result, &mut answers);
        answers.deliver();
    }

    /// Tells the replica that a peer's snapshot is verified and durable on this node.
    pub fn snapshot_arrived(&self, from: NodeId, snapshot: Box<Snapshot>) {
        self.turn(|shell, now| shell.snapshot_arrived(now, from, snapshot));
    }

    /// The next message or snapshot for `peer`, with about `bytes_max` of entries at most.
    pub fn pull(&self, peer: NodeId, bytes_max: usize) -> Option<Pull> {
        self.shell.lock().pull(self.clock.now(), peer, bytes_max)
    }

    /// The committed entries from `first` on: about `bytes_max` of them, but at least one. A node
    /// with values that are only on disk returns an entry only after it has applied it.
    pub fn read_committed(
        &self,
        reader: &mut FileLogReader,
        first: Index,
        bytes_max: usize,
    ) -> io::Result<Vec<Entry>> {
        let read = self.shell.lock().replica().read_committed(first, bytes_max);
        let fits = || self.shell.lock().replica().can_read_back(first);
        let entries = match read {
            LogRead::Cached(entries) => Ok(entries),
            LogRead::Stored(stored) if fits() => reader.read(stored),
            // A reported gap is better than a node that runs out of memory.
            LogRead::Stored(_) => Err(io::Error::other("a long entry does not fit into memory")),
            LogRead::Dropped(_) => Err(io::ErrorKind::NotFound.into()),
        };
        self.store.damage.release(entries?, &self.store.published)
    }

    /// The length of the entries that the disk keeps although a snapshot covers them.
    pub fn retained_bytes(&self) -> u64 {
        self.shell.lock().replica().retained_bytes()
    }

    /// The disk space that pinned files of older snapshots may take, in bytes.
    pub fn retention_space(&self) -> u64 {
        self.shell.lock().replica().retention_space()
    }

    /// The deadline of `alarm`, for the one thread that watches it.
    pub fn watch(&self, alarm: Alarm) -> Instant {
        let at = self.shell.lock().watch(alarm);
        self.clock.instant(at)
    }

    /// The replica's state at this moment.
    pub fn status(&self) -> Status {
        self.shell.lock().replica().status()
    }

    /// The replica's current timeouts.
    pub fn timeouts(&self) -> Timeouts {
        self.shell.lock().replica().timeouts()
    }

    /// The measured round trip to a peer; zero if there is none.
    pub fn round_trip(&self, peer: NodeId) -> Duration {
        self.shell.lock().replica().round_trip(peer)
    }

    /// The part of the replica's state on which repair depends.
    pub fn repair_status(&self) -> RepairStatus {
        self.shell.lock().replica().repair_status()
    }

    /// The leader, while this node hears both the leader and a majority.
    pub fn live_leader(&self) -> Option<NodeId> {
        self.shell.lock().replica().live_leader()
    }

    /// What this node tells a peer about its directory in the handshake.
    pub fn greeting(&self) -> Greeting {
        self.shell.lock().replica().greeting()
    }

    /// Checks the greeting of a peer that has proved the password, and passes it to the replica.
    /// Returns the reason if the peer is turned away.
    pub fn meet(&self, peer: NodeId, greeting: &Greeting) -> Option<Objection> {
        self.turn(|shell, now| {
            let objection = shell.replica().objection(peer, greeting);
            let input = match objection {
                None => Input::Greeted { peer, greeting: greeting.clone() },
                Some(Objection::Foreign { theirs, .. }) => {
                    let own = shell.replica().status().id;
                    let counts_on_us = greeting.members.get(own).is_some();
                    Input::Foreign { peer, founding: theirs, counts_on_us }
                }
                Some(
                    Objection::RolledBack(_)
                    | Objection::Removed
                    | Objection::Stranger
                    | Objection::Outdated(..),
                ) => return objection,
            };
            shell.step(now, input);
            objection
        })
    }

    /// The timestamp that a new entry would get now. `None` if this node does not lead.
    pub fn entry_time(&self) -> Option<UnixTime> {
        self.shell.lock().replica().entry_time(self.clock.now())
    }

    /// Gives the replica a measurement of the store. Returns the memory pressure for the evictor.
    pub fn memory_pressure(&self, measured: Input) -> Option<MemoryPressure> {
        self.turn(|shell, now| {
            shell.step(now, measured);
            shell.memory_pressure()
        })
    }

    /// The leader that this node follows, or this node itself if it leads.
    pub fn leader(&self) -> Option<NodeId> {
        u32::try_from(self.leader.load(Ordering::Relaxed)).ok().map(NodeId)
    }

    /// The time since this node lost its leader, or since it started without one.
    pub fn leaderless_for(&self) -> Duration {
        self.clock.now().since(Now(self.leader_since.load(Ordering::Relaxed)))
    }

    /// The error for commands that add data, while memory or disk space is exhausted.
    pub fn growth_refusal(&self) -> Option<Rejected> {
        // The disks come first: at full memory a script may still add data.
        if self.disks_refuse_data.load(Ordering::Relaxed) {
            return Some(Rejected::DiskFull);
        }
        self.memory_is_full.load(Ordering::Relaxed).then(|| {
            let is_disk = self.is_at_maxdisk.load(Ordering::Relaxed);
            if is_disk { Rejected::OutOfDisk } else { Rejected::OutOfMemory }
        })
    }

    /// The cluster's feature level.
    pub fn level(&self) -> Level {
        Level(self.level.load(Ordering::Relaxed))
    }

    /// True if this node took no eventual writes at the latest turn.
    pub fn is_standby(&self) -> bool {
        self.is_standby.load(Ordering::Relaxed)
    }

    /// True while a new cluster is about to get its first feature level.
    pub fn awaits_level(&self) -> bool {
        self.awaits_level.load(Ordering::Relaxed)
    }

    /// The time for the expiry of keys. It is the wall clock, unless that clock has jumped and the
    /// replica does not trust it. Then the log does not use the wall clock either.
    pub fn time(&self) -> UnixTime {
        let correction = self.clock_correction.load(Ordering::Relaxed);
        UnixTime(wall_micros().saturating_add_signed(correction) / 1000)
    }

    /// True while this node writes a snapshot of its own.
    pub fn is_taking_snapshot(&self) -> bool {
        self.shell.lock().replica().is_taking_snapshot()
    }

    /// The members that a node with an empty directory still waits to hear from.
    pub fn unanswered(&self) -> Vec<NodeId> {
        self.shell.lock().replica().unanswered()
    }

    /// True while this node has neither founded a cluster nor begun to catch up.
    pub fn is_blank(&self) -> bool {
        self.shell.lock().replica().is_blank()
    }

    /// The next step towards joining, if this node is empty and its peers' cluster does not list
    /// it.
    pub fn newcomer(&self) -> Option<Newcomer> {
        self.shell.lock().replica().newcomer()
    }

    /// The end of the log of the first leader that this process has heard, or `None` before that.
    pub fn first_leader_last(&self) -> Option<Index> {
        self.shell.lock().replica().first_leader_last()
    }

    /// True if this node has no unfinished work.
    pub fn is_idle(&self) -> bool {
        self.shell.lock().is_idle()
    }

    /// Answers every waiting request, because the node stops.
    pub fn cancel_all(&self) {
        let mut answers = Answers::default();
        let mut shell = self.shell.lock();
        shell.cancel_all(&mut answers);
        // Reads are parked by sends under this lock. So this job refuses every read before it in
        // the queue, and the apply thread refuses every later read at once.
        let _ = self.queues.apply.send(ApplyJob::RefuseReads);
        drop(shell);
        answers.deliver();
    }

    /// Sends messages that waited until the log was durable.
    pub fn release(&self, envelopes: impl IntoIterator<Item = Envelope>) {
        let mut turn = self.begin_turn(self.clock.now(), false);
        envelopes.into_iter().for_each(|envelope| turn.post(envelope));
        turn.links.into_iter().for_each(|peer| self.flush(peer));
    }

    /// Waits until the snapshot that the log relies on is durable, and returns it. `None` if the
    /// wal thread ends first, or if the replica has failed: then an older snapshot may still be
    /// needed.
    ///
    /// Calls `meanwhile` every 100 ms, because the log may wait for space that the caller frees.
    pub fn durable_snapshot(&self, meanwhile: &dyn Fn()) -> Option<SnapshotMeta> {
        // The snapshot's record was queued under the lock, so it comes before the barrier.
        let snapshot = self.shell.lock().snapshot()?;
        let (sender, durable) = bounded(1);
        let _ = self.queues.wal.send(WalWork::Barrier(sender));
        // If the wal thread has ended, the barrier is dropped with its sender, and this returns.
        loop {
            match durable.recv_timeout(Duration::from_millis(100)) {
                Err(error) if error.is_timeout() => meanwhile(),
                result => return result.ok().map(|()| snapshot),
            }
        }
    }

    /// Queues a publication for all peers. Returns the number of peers that will not get it.
    pub fn relay(&self, relayed: &Arc<Relayed>) -> usize {
        self.queues.all_links().iter().filter(|link| !link.relay(relayed)).count()
    }

    /// Sends the store's access hints, by which eviction knows the keys in use, to all peers.
    pub fn send_hints(&self) {
        // A restored cluster has its policies before it has their feature level.
        for batch in self.store.hints.take().iter().filter(|_| self.level().rules().has_eviction) {
            self.queues.all_links().iter().for_each(|link| link.hint(batch));
        }
    }

    /// Writes waiting messages to a peer, as much as its socket takes at once.
    fn flush(&self, peer: NodeId) {
        if let Some(link) = self.link(peer) {
            link.flush(|bytes_max| self.pull(peer, bytes_max));
        }
    }

    /// The link to `peer`; `None` if there is no such peer.
    pub fn link(&self, peer: NodeId) -> Option<Arc<PeerLink>> {
        self.queues.link(peer)
    }

    /// True if this node has any peer.
    pub fn has_links(&self) -> bool {
        !self.queues.links.read().is_empty()
    }

    /// Adds the link to a new peer.
    pub fn add_link(&self, peer: NodeId, link: Arc<PeerLink>) {
        self.queues.links.write().insert(peer, link);
    }

    /// Removes the link to a peer.
    pub fn remove_link(&self, peer: NodeId) -> Option<Arc<PeerLink>> {
        self.queues.links.write().remove(&peer)
    }

    /// The nodes that the replica talks to, and a number that changes whenever they do.
    pub fn peers(&self) -> (u64, Vec<NodeId>) {
        let shell = self.shell.lock();
        (shell.replica().peers_revision(), shell.replica().peers().collect())
    }

    /// The address of a member, if a list of members has it.
    pub fn address_of(&self, id: NodeId) -> Option<String> {
        self.shell.lock().replica().address_of(id).map(str::to_owned)
    }

    /// The newest list of members that is known to be committed.
    pub fn members(&self) -> Members {
        self.shell.lock().replica().committed_members().clone()
    }

    /// The latest members in this node's log, committed or not.
    pub fn latest_members(&self) -> Members {
        self.shell.lock().replica().members().clone()
    }

    /// The proposal that makes this membership change; `None` if it is made already.
    ///
    /// # Errors
    /// The change is impossible, or would do harm.
    pub fn plan_change(
        &self,
        change: &MemberChange,
        address_of: &dyn Fn(NodeId) -> Option<String>,
    ) -> Result<Option<Bytes>, Unchangeable> {
        self.shell.lock().replica().plan_change(change, address_of)
    }

    /// The membership change that this node makes by itself, such as promoting a learner, if one is
    /// due.
    pub fn own_change(&self) -> Option<Bytes> {
        self.shell.lock().replica().propose_own_change(self.clock.now())
    }

    /// Lets the wal thread measure the disk, and check whether the log needs a spare segment.
    pub fn check_space(&self) {
        let _ = self.queues.wal.send(WalWork::CheckSpace);
    }

    /// Gives the apply thread a job that does not come from the replica.
    pub fn send_to_apply(&self, job: ApplyJob) {
        let _ = self.queues.apply.send(job);
    }

    /// Ends the links' threads.
    pub fn stop_links(&self) {
        self.queues.all_links().iter().for_each(|link| link.note(LinkNote::Stop));
    }

    /// Wakes the watchers of the alarms, because the node has stopped.
    pub fn poke_alarms(&self) {
        self.queues.poke(Alarm::Election);
        self.queues.poke(Alarm::Drain);
    }

    /// Ends the wal and the apply thread after their queued work.
    pub fn stop_workers(&self) {
        let _ = self.queues.wal.send(WalWork::Stop);
        let _ = self.queues.apply.send(ApplyJob::Stop);
    }
}

/// The handles of one turn's requests. A turn has few, so they need no allocation.
type RequestHandles = SmallVec<RequestHandle, 4>;

fn ask_all(shell: &mut Shell, now: Now, requests: Vec<(Request, ReplyTo)>) -> RequestHandles {
    requests.into_iter().map(|(request, reply_to)| shell.ask(now, request, reply_to)).collect()
}
