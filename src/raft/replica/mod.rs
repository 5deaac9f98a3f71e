//! The pure replica: one node's part in the consensus, as a value.
//!
//! A [`Replica`] never waits, never reads a clock, touches no disk and no socket. It receives an
//! [`Input`] and the current time ([`Now`]), and returns the resulting work as [`Effects`]. The
//! node's threads step it under one lock; the simulator steps it under virtual time. The same
//! inputs always give the same effects: no iteration over hash maps, no global randomness.
//!
//! | room | contents |
//! |---|---|
//! | [`raft`] | elections, replication, reads, transfer: the essay on Raft as it is done here |
//! | [`greeting`] | foreign and rolled-back directories, and who notices them |
//! | [`joining`] | the rights of a node with an empty directory |
//! | `standby` | members that never vote, and on which the voters do not depend |
//! | `restart` | the entries that a started node must apply before it serves clients |
//! | [`pending`] | the proposals of this node's own clients, until they are committed |
//! | [`eventual`] | writes that are answered first and enter the log later |
//! | [`claims`] | the writes that wait while a script has its turn at their keys |
//! | [`delegation`] | the proposals whose scripts the leader runs |
//! | `memory` | the bound on memory, and the writes that it refuses |
//! | `eviction` | the writes that wait for eviction instead |
//! | [`log`], [`progress`], [`quorum`] | the parts that Raft is made of |
//! | [`detector`] | the failure detector; owned by its own thread, not by the replica |
//! | [`latency`], [`timeouts`] | round trips, syncs and pauses, and the waits that follow |
//! | `outage` | the requests that wait or are refused while no majority is heard |
//! | `durability` | disk jobs: which part of the log is durable here |
//! | `entry_cache` | the entries that stay in memory |
//! | `evicted`, `stored` | the entries that only the disk holds, and their way to a follower |
//! | `retention` | the entries that the disk keeps although a snapshot covers them |
//! | `disk_space` | the reserve for deletions and a snapshot, and the writes that it refuses |
//! | `state_fetch` | a node that lags or is damaged, while it fetches a peer's state by digests |
//! | `snapshot_backoff` | the pauses between snapshots that find no space |
//! | `disk_watch` | disks that are full or do not answer: what a node can still do |
//! | `contract` | inputs and effects: the interface to the node's threads |
//! | `classifier` | the facts about a proposal that admission needs from the state machine |
//! | `message` | messages between replicas, and their persistent state |
//!
//! The commands of a proposal are opaque here. The replica reads only its own
//! [control records](nodesync_base::types::control), and asks a [`Classifier`] about the rest.
//!
//! Only `step` decides. `cancel`, `cancel_stamp`, `restored` and `next_*` change bookkeeping alone.
//!
//! Rules: no message from a peer can panic a replica. A message that promises durability rides in
//! [`Effects::after_persist`]. A broken invariant is reported as [`Effects::fatal`], and the node
//! stops.

pub mod claims;
mod classifier;
mod contract;
pub mod delegation;
pub mod detector;
mod disk_space;
mod disk_watch;
mod durability;
mod entry_cache;
pub mod eventual;
mod evicted;
mod eviction;
pub mod greeting;
pub mod joining;
pub mod latency;
pub mod log;
mod memory;
mod message;
mod outage;
pub mod pending;
pub mod progress;
pub mod quorum;
pub mod raft;
mod restart;
mod retention;
mod settings;
mod snapshot_backoff;
mod standby;
mod state_fetch;
mod status;
mod stored;
mod tiering;
pub mod timeouts;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{
    Entry, Index, NodeId, Payload, Rejected, RequestId, SnapshotMeta, Stamp, Term, control,
};

pub use classifier::{Classifier, IsClaimed};
pub use contract::*;
use detector::Liveness;
use disk_space::DiskMeter;
use disk_watch::DiskWatch;
use durability::DiskJob;
use eventual::Eventual;
pub use evicted::{EvictedEntries, StoredEntries, StoredLog};
use eviction::Eviction;
pub use eviction::MemoryPressure;
use joining::Joining;
use latency::{OwnLatency, PeerLatency};
use log::Log;
pub use log::LogRead;
use memory::MemoryMeter;
pub use message::*;
use outage::Outage;
use pending::{Cancelled, PendingProposals};
use raft::flapping::{LeadershipHistory, LostLeads};
use raft::membership::Membership;
pub use raft::membership::members_by;
use raft::read::FollowerReads;
use raft::tick::Tick;
use raft::{Leader, Role};
use restart::Restart;
use retention::LogRetention;
pub use settings::{BufferBounds, Settings};
use snapshot_backoff::SnapshotBackoff;
pub use state_fetch::RepairStatus;
use state_fetch::StateFetch;
pub use status::{PeerStatus, QueueSizes, RoleName, Status};
pub use stored::StoredAppend;
use tiering::TierMeter;
use timeouts::Timeouts;

/// The latest news of a peer, from its heartbeats and from the detector.
#[derive(Clone, Debug)]
pub(crate) struct PeerState {
    liveness: Liveness,
    /// True if its port has refused a connection since it was last heard.
    is_gone: bool,
    latency: PeerLatency,
    lost_leads: LostLeads,
    /// The latest heartbeat, whatever its term, …
    heartbeat: Option<Heartbeat>,
    /// … and its arrival.
    heard_at: Now,
    /// The value of [`Log::bytes_taken`] at which its disk has no headroom.
    log_limit: u64,
    /// True if it is a standby by the latest list that has it.
    is_standby: bool,
}

impl PeerState {
    /// A peer that has not been heard yet.
    fn new(now: Now) -> PeerState {
        PeerState {
            liveness: Liveness::Alive,
            is_gone: false,
            latency: PeerLatency::default(),
            lost_leads: LostLeads::default(),
            heartbeat: None,
            heard_at: now,
            log_limit: u64::MAX,
            is_standby: false,
        }
    }
}

/// One node's consensus state.
///
/// Every decision is made in [`step`](Self::step): roles, terms, log and commits change only there.
/// The other `&mut` methods keep books: [`pull`](Self::pull) builds a link's next message and notes
/// it as sent, [`cancel`](Self::cancel) and `cancel_stamp` drop a request, `restored` raises the
/// clock above a snapshot, and the `next_*` methods name requests.
#[derive(Debug)]
pub struct Replica {
    settings: Settings,
    classifier: &'static dyn Classifier,
    rng: Rng,
    hard: HardState,
    log: Log,
    retention: LogRetention,
    role: Role,
    peers: BTreeMap<NodeId, PeerState>,
    pending: PendingProposals,
    eventual: Eventual,
    follower_reads: FollowerReads,
    tick: Option<Tick>,
    membership: Membership,
    /// The value of [`Replica::stamps_from`].
    stamps_from: Index,
    next_read: u64,
    joining: Joining,
    restart: Restart,
    /// Peers that belong to another cluster, with its id.
    foreign: BTreeMap<NodeId, u64>,
    /// What this node says of its directory: as much as is on the disk.
    durable_standing: greeting::DurableStanding,
    /// Greetings from founded clusters, while this node does not know which one is its own.
    early: BTreeMap<NodeId, Greeting>,
    /// Entries up to here are committed and have been handed to apply.
    commit: Index,
    /// The commit index that the log on disk has, or is about to have, …
    commit_written: Index,
    /// … and the moment at which it was last written.
    commit_written_at: Now,
    /// The commit index that a restart would find.
    commit_durable: Index,
    /// What the peers hold was last written at this moment, …
    met_written_at: Now,
    /// … as this sum.
    held_written: Index,
    /// The log up to here is durable on this node.
    durable: Index,
    /// Jobs that are not reported as durable yet, oldest first.
    jobs: VecDeque<DiskJob>,
    last_job: JobNo,
    /// All jobs up to this one are durable.
    persisted_job: JobNo,
    /// In this term, the log is known to equal the leader's up to here.
    verified: Index,
    /// The leader's latest read round that was seen in this term.
    read_round: u64,
    heartbeat_at: Now,
    election_at: Now,
    /// Until this term has a leader: the moment at which this process entered it, or voted in it.
    voting_since: Option<Now>,
    history: LeadershipHistory,
    latency: OwnLatency,
    timeouts: Timeouts,
    /// The random part of this node's patience: keeps nodes of equal rank from campaigning at once.
    jitter: Duration,
    /// The leader's process is known to be gone: campaign at once, and repeat soon.
    urgent: bool,
    /// Bytes of entries that were committed since the last snapshot was requested.
    bytes_since_snapshot: usize,
    /// The length of the last snapshot that this process took.
    snapshot_bytes: u64,
    /// More than one if the apply thread has begun a snapshot of its own.
    snapshots_under_way: u32,
    snapshot_backoff: SnapshotBackoff,
    disk_full: bool,
    disk_meter: DiskMeter,
    /// True if this node has indexes of search, and all of them answer queries.
    serves_queries: bool,
    /// This node's place among the members with long requests.
    request_ticket: Option<u64>,
    memory: MemoryMeter,
    tier: TierMeter,
    eviction: Eviction,
    disk_watch: DiskWatch,
    state_fetch: StateFetch,
    stopping: bool,
    /// This node declines the leadership until this moment.
    unfit_until: Now,
    outage: Option<Outage>,
    last_cause: Option<Cause>,
    /// The term and cause of the latest campaign that was reported as an event.
    reported_campaign: Option<(Term, Cause)>,
}

impl Replica {
    /// A replica that continues from its recovered state.
    #[expect(clippy::too_many_lines, reason = "a flat list of fields")]
    pub fn new(
        now: Now,
        settings: Settings,
        recovered: Recovered,
        rng: Rng,
        classifier: &'static dyn Classifier,
    ) -> Replica {
        let Recovered { hard, snapshot, stored, entries, held, clock, logged, commit } = recovered;
        let seed = rng.clone().fork().bits();
        let mut eventual = Eventual::new(now, &settings, &held, (clock, logged), seed);
        let mut membership =
            Membership::new(settings.members.clone(), settings.heard_members.clone());
        let log = recover_log(snapshot, stored, entries, &mut eventual, &mut membership);
        let mut replica = Replica {
            durable_standing: greeting::DurableStanding::of(settings.id, &hard),
            memory: MemoryMeter::new(log.last_index()),
            durable: log.last_index(),
            retention: LogRetention::new(log.base_index(), snapshot.index, log.cache_base()),
            commit: snapshot.index,
            peers: settings.peers().map(|id| (id, PeerState::new(now))).collect(),
            pending: PendingProposals::new(settings.id, settings.boot),
            role: Role::follower(now),
            eventual,
            follower_reads: FollowerReads::new(settings.boot << 20),
            membership,
            stamps_from: 0,
            classifier,
            rng,
            hard,
            log,
            next_read: 0,
            tick: None,
            joining: Joining::default(),
            restart: Restart::new(now),
            foreign: BTreeMap::new(),
            early: BTreeMap::new(),
            commit_written: commit.max(snapshot.index),
            commit_written_at: now,
            commit_durable: commit.max(snapshot.index),
            met_written_at: now,
            held_written: 0,
            jobs: VecDeque::new(),
            last_job: 0,
            persisted_job: 0,
            verified: 0,
            read_round: 0,
            heartbeat_at: now,
            election_at: now,
            voting_since: None,
            history: LeadershipHistory::default(),
            latency: OwnLatency::default(),
            timeouts: Timeouts::default(),
            jitter: Duration::ZERO,
            urgent: false,
            bytes_since_snapshot: 0,
            snapshot_bytes: 0,
            snapshots_under_way: 0,
            snapshot_backoff: SnapshotBackoff::default(),
            disk_full: false,
            disk_meter: DiskMeter::new(),
            serves_queries: false,
            request_ticket: None,
            tier: TierMeter::default(),
            eviction: Eviction::default(),
            disk_watch: DiskWatch::default(),
            state_fetch: StateFetch::default(),
            stopping: false,
            unfit_until: now,
            outage: None,
            last_cause: None,
            reported_campaign: None,
            settings,
        };
        replica.adapt_timeouts(now);
        replica.draw_jitter();
        replica.meet_members(now);
        // The others may be voting. A node in a crash loop would end each of their elections.
        replica.voting_since = (!replica.is_alone()).then_some(now);
        replica.election_at = now + replica.patience(now);
        replica
    }

    /// Names a request, to be proposed under the same lock.
    pub fn next_request(&mut self) -> RequestId {
        self.pending.next_id()
    }

    /// Names a read, to be requested under the same lock.
    pub fn next_read(&mut self) -> ReadId {
        self.next_read += 1;
        ReadId(self.next_read)
    }

    /// The moment at which `alarm` should be raised next.
    pub fn deadline(&self, alarm: Alarm) -> Now {
        match alarm {
            Alarm::Heartbeat => self.heartbeat_at,
            Alarm::Election => self.election_at,
            Alarm::Drain => match &self.role {
                Role::Leader(leader) => leader
                    .claims
                    .deadline()
                    .min(leader.broadcast_at)
                    .min(leader.reads.deadline())
                    .min(self.eventual.drain_at()),
                _ => self.eventual.drain_at(),
            },
        }
    }

    /// Takes in an event that happened at `now` and adds the resulting work to `effects`.
    #[expect(clippy::too_many_lines, reason = "one flat match")]
    pub fn step(&mut self, now: Now, input: Input, effects: &mut Effects) {
        let before = (effects.persist.len(), effects.after_persist.len());
        if self.commit < self.commit_written {
            self.replay_log(effects);
        }
        match input {
            Input::Propose { id, commands } => self.propose(now, id, commands, effects),
            Input::FinishDelegated(result) => self.finish_delegated(now, *result, effects),
            Input::Read(id) => self.read(now, id, effects),
            Input::ReadAfterTick(id) => self.read_after_tick(now, id, effects),
            Input::CancelRead(id) => self.cancel_read(id),
            Input::Message(envelope) => self.receive(now, envelope, effects),
            Input::Alarm(Alarm::Heartbeat) => self.heartbeat_alarm(now, effects),
            Input::Alarm(Alarm::Election) => self.election_alarm(now, effects),
            Input::Peer { peer, liveness } => self.peer_changed(now, peer, liveness, effects),
            Input::Heard(peer) => self.heard(now, peer),
            Input::PeerGone(peer) => self.peer_gone(now, peer, effects),
            Input::Greeted { peer, greeting } => self.greeted(peer, &greeting, effects),
            Input::Foreign { peer, founding, counts_on_us } => {
                self.met_foreigner(peer, (founding, counts_on_us), effects);
            }
            Input::RolledBack(peer) => self.rolled_back(now, peer, effects),
            Input::Removed(peer) => self.removed(peer, effects),
            Input::LinkUp(peer) => self.link_up(now, peer, effects),
            Input::Persisted(job) => self.persisted(now, job, effects),
            Input::SnapshotTaken { meta, bytes } => self.snapshot_taken(meta, bytes, effects),
            Input::EntriesUnreadable(last) => self.entries_unreadable(last, effects),
            Input::HoldLog(after) => self.retention.archived = Some(after),
            Input::SnapshotFailed => self.snapshot_failed(now),
            Input::PersistCommit(index) if index > self.commit_written => {
                self.persist_commit(now, effects);
            }
            Input::PersistCommit(_) => {}
            Input::SnapshotBegun => self.snapshot_begun(),
            Input::TakeSnapshot => self.take_snapshot(effects),
            Input::SnapshotArrived { from, meta, founding, members } => {
                self.snapshot_arrived(now, from, meta, (founding, members), effects);
            }
            Input::SnapshotSent { to, sent } => self.snapshot_sent(now, to, sent, effects),
            Input::SnapshotUnreadable(to) => self.snapshot_unreadable(now, to),
            Input::NoSpaceForSnapshot(bytes) => self.pause_transfers(now, bytes),
            Input::DiskMeasured(space) => self.disk_measured(space, effects),
            Input::ServesQueries(serves) => self.serves_queries = serves,
            Input::RequestTicket(ticket) => self.request_ticket = ticket,
            Input::DiskFull(full) => self.disk_changed(now, full, effects),
            // Several threads measure the store, and one may overtake another.
            Input::StoreMeasured { applied, .. } if applied < self.measured_index() => {}
            Input::StoreMeasured {
                bytes,
                data,
                indexes,
                tombstones,
                copy_reserve,
                tier,
                evictable,
                applied,
            } => {
                self.eviction.evictable = evictable;
                self.tier_measured(tier, data);
                self.memory.copy_reserve = copy_reserve;
                self.tombstones_measured(tombstones);
                self.evict_entries(applied);
                self.store_measured(bytes, data, indexes, applied, effects);
            }
            Input::StoreWorked(bytes) => self.store_worked(bytes, effects),
            Input::DiskBound(bytes) => self.tier.bound = Some(bytes),
            Input::BufferBounds(bounds) => self.settings.bound_buffers(bounds),
            Input::MemoryBound(bytes) => self.bound_memory(now, bytes, effects),
            Input::Alarm(Alarm::Drain) => self.drain_alarm(now, effects),
            Input::Stamp { id, writes } => self.request_stamp(id, writes, effects),
            Input::Clock(wall) => self.wall_clock(now, wall, effects),
            Input::CheckpointApplied { index, digest } => self.checkpoint_applied(index, digest),
            Input::Repair(input) => self.take_repair(now, input, effects),
            Input::Stop => self.stop(now, effects),
        }
        self.follow_up(now, effects);
        // The disk syncs anyway, so a drained claim and the commit index can ride along at no cost.
        if effects.persist.len() != before.0 {
            self.persist_drained_claim(now, effects);
            self.persist_commit(now, effects);
        }
        // A message that waits for earlier jobs needs a job number too, even with nothing to write.
        if (effects.persist.len(), effects.after_persist.len()) != before {
            self.start_disk_job(now, effects);
        }
        if let Err(broken) = self.check() {
            effects.fatal.get_or_insert(broken);
        }
    }

    fn drain_alarm(&mut self, now: Now, effects: &mut Effects) {
        self.release_claims(now, effects);
        self.drain(now, effects);
        self.broadcast_commit(now, effects);
        self.hedge_read_round(now, effects);
    }

    /// Does the work that any input may have made possible.
    #[inline]
    fn follow_up(&mut self, now: Now, effects: &mut Effects) {
        if self.membership.take_news() {
            self.meet_members(now);
        }
        self.release_for_eviction(now, effects);
        self.serve_eventual(now, effects);
        if self.tick.is_some() {
            self.follow_tick(now, effects);
        }
    }

    /// The next message or snapshot for `peer`, with at most about `bytes_max` of entries or
    /// proposals. The thread that owns the link calls it, until `None`, whenever [`Effects::pull`]
    /// names the peer and the link can write (`contract.rs` says why these are pulled).
    pub fn pull(&mut self, now: Now, peer: NodeId, bytes_max: usize) -> Option<Pull> {
        if self.is_leader() {
            return self.pull_append(now, peer, bytes_max);
        }
        // A follower's proposals first, then eventual writes, then the index for its reads.
        let follows = self.leader() == Some(peer);
        let envelope = if follows && self.pending.has_unsent() && !self.holds_proposals() {
            let proposals = self.pending.take_unsent(now, bytes_max);
            Some(self.envelope(peer, Message::Forward(proposals)))
        } else {
            self.pull_stamp(now, peer).or_else(|| self.pull_spread(now, peer)).or_else(|| {
                let position = if follows { self.follower_reads.request(now) } else { None };
                position.map(|position| self.envelope(peer, Message::ReadIndex { position }))
            })
        };
        envelope.map(Pull::Message)
    }

    /// Cancels a request, and says whether it may still be done.
    pub fn cancel(&mut self, id: RequestId) -> Cancelled {
        self.pending.cancel(id.seq)
    }

    /// The store has restored a snapshot whose latest version and time are these.
    pub fn restored(&mut self, latest: Stamp) {
        self.eventual.restored(latest);
    }

    /// The snapshot that the log builds on, once all jobs so far are durable.
    pub fn snapshot(&self) -> SnapshotMeta {
        self.log.snapshot()
    }

    /// The node that this node follows (itself, if it leads).
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(_) => Some(self.settings.id),
            Role::Follower(follower) => follower.leader,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    /// The term, the last index of the log, and the last one that is known to be committed.
    pub fn position(&self) -> (Term, Index, Index) {
        (self.hard.term, self.log.last_index(), self.commit)
    }

    /// True if this node leads.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// True if a stopping node has nothing left to finish: its clients' requests are answered, its
    /// eventual writes are in the log, and another node leads.
    pub fn is_idle(&self) -> bool {
        // Without a leader nothing drains; the writes held are on this node's disk by then.
        let drained = self.leader().is_none() || self.eventual.is_idle();
        self.pending.is_empty() && drained && (!self.is_leader() || self.is_alone())
    }

    fn leader_state(&mut self) -> Option<&mut Leader> {
        match &mut self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    fn envelope(&self, to: NodeId, message: Message) -> Envelope {
        Envelope { from: self.settings.id, to, term: self.hard.term, message }
    }

    /// True unless the node may have forgotten promises and does not know yet up to which term:
    /// then it takes part in nothing (joining.rs).
    fn takes_part(&self) -> bool {
        !matches!(self.hard.standing, Standing::Blank | Standing::RolledBack)
    }

    fn is_voter(&self) -> bool {
        matches!(self.hard.standing, Standing::Voter { .. })
    }

    /// True if a majority of the members is alive, this node included.
    fn quorum_is_alive(&self) -> bool {
        self.is_majority(|id| id == self.settings.id || self.is_live_voter(id))
    }

    /// True if this node would make a good leader.
    pub fn is_fit(&self, now: Now) -> bool {
        self.is_voter()
            && !self.stopping
            && !self.disk_full
            && !self.disk_watch.is_bypassed
            && !self.state_fetch.needs_state
            && now >= self.unfit_until
            && !self.eventual.doubts_clock()
            && !self.disk_is_stalled(now)
    }

    fn propose(&mut self, now: Now, id: RequestId, commands: Bytes, effects: &mut Effects) {
        // A refusal here means: certainly not done. Without a leader the request is taken and
        // waits, as long as an election may be near.
        let refused = if self.stopping {
            Some(Rejected::Stopping)
        } else if !self.is_voter() {
            Some(Rejected::Joining)
        } else if self.quorum_is_lost() {
            Some(Rejected::NoQuorum)
        } else if let Some(reason) = self.append_refusal()
            && !self.admits_flush(&commands)
        {
            Some(reason)
        } else if let Some(reason) = self.cut_off() {
            Some(reason)
        } else if let Some(reason) = self.growth_refusal(&commands, effects) {
            Some(reason)
        } else if !self.pending.is_empty()
            // Its own length does not count: a stream of short requests would starve a long one.
            && self.pending.bytes() >= self.settings.pending_bytes_max
            // The pending writes may be waiting for this very eviction.
            && !self.classifier.is_eviction(&commands)
            // Or for the claim that it ends. A node has one claim at a time, so these are few.
            && control::claim_in(&commands).is_none()
            && control::long_claim_in(&commands).is_none()
        {
            Some(Rejected::Busy)
        } else {
            None
        };
        if let Some(reason) = refused {
            effects.refuse.push((id, reason.into()));
            return;
        }
        self.pending.insert(id, commands);
        self.submit_pending(now, effects);
    }

    /// Submits the pending proposals that the present leader has not had: a leader appends them
    /// itself, a follower forwards them.
    fn submit_pending(&mut self, now: Now, effects: &mut Effects) {
        match &self.role {
            // During a transfer they stay pending: the target must be able to catch up with the
            // log.
            Role::Leader(leader) if leader.transfer.is_none() && !self.holds_proposals() => {
                for proposal in self.pending.take_unsent(now, usize::MAX) {
                    self.append_batch(now, proposal, effects);
                }
                self.advance_commit(now, effects);
            }
            Role::Follower(raft::Follower { leader: Some(leader), .. }) => {
                effects.pull.insert(*leader);
            }
            _ => {}
        }
    }

    fn peer_changed(&mut self, now: Now, peer: NodeId, liveness: Liveness, effects: &mut Effects) {
        if let Some(known) = self.peers.get_mut(&peer) {
            known.liveness = liveness;
            known.is_gone &= liveness == Liveness::Suspected;
        }
        if liveness == Liveness::Suspected {
            self.void_claims(now, peer, effects);
        }
        self.watch_quorum(now, effects);
        // The peer may have ranked above this node, so this node's patience changes.
        self.reset_election_alarm(now);
    }

    fn link_up(&mut self, now: Now, peer: NodeId, effects: &mut Effects) {
        let last = self.log.last_index();
        // Messages on the old link may be lost, and the peer may be another process: a leader looks
        // for agreement anew, a follower sends its requests again.
        if let Some(leader) = self.leader_state() {
            if let Some(progress) = leader.progress.get_mut(&peer) {
                progress.link_is_new(now, last);
            }
        } else if self.leader() == Some(peer) {
            self.pending.send_again();
            self.follower_reads.send_again();
        }
        self.eventual.link_is_new(peer);
        effects.pull.insert(peer);
        effects.send.push(self.heartbeat(now, peer));
    }

    fn stop(&mut self, now: Now, effects: &mut Effects) {
        self.stopping = true;
        self.write_outbox(now, effects);
        self.persist_commit(now, effects);
        self.start_transfer_to_best(now, effects);
    }

    /// Checks the invariants that hold after every step. `Err` names the broken one.
    pub fn check(&self) -> Result<(), String> {
        let (first, last) = (self.log.base_index(), self.log.last_index());
        let snapshot = self.log.snapshot().index;
        let broken = if first > snapshot {
            "entries after the snapshot are missing"
        } else if self.commit < snapshot {
            "the snapshot holds uncommitted entries"
        } else if self.commit > last {
            "the commit index lies beyond the log"
        } else if self.durable > last {
            "the durable index lies beyond the log"
        } else if self.log.cache_base() > self.durable.max(snapshot) {
            "an entry is neither in memory nor on disk"
        } else if self.log.last_term() > self.hard.term {
            "the log holds a term that has not begun"
        } else if self.is_leader() && !self.is_voter() {
            "a node leads that may not vote"
        } else {
            return Ok(());
        };
        let (term, commit, durable) = (self.hard.term, self.commit, self.durable);
        Err(format!(
            "{broken} (term {term}, base {first}, snapshot {snapshot}, commit {commit}, \
             durable {durable}, last {last})"
        ))
    }
}

/// Builds the log of a node that starts, and takes its clocks and members from the entries.
fn recover_log(
    snapshot: SnapshotMeta,
    stored: Option<StoredLog>,
    entries: Vec<Entry>,
    eventual: &mut Eventual,
    membership: &mut Membership,
) -> Log {
    let mut evicted = EvictedEntries::after(snapshot);
    if let Some(stored) = stored {
        eventual.restored(stored.latest);
        stored.member_changes.iter().for_each(|entry| membership.append(entry));
        for entry in &stored.merges {
            if let Payload::Merge(writes) = &entry.payload {
                eventual.settle(writes);
            }
        }
        evicted = stored.evicted;
    }
    for entry in &entries {
        eventual.observe(&entry.payload);
        membership.append(entry);
    }
    Log::with_evicted(snapshot, evicted, entries)
}
