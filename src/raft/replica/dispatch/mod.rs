//! [`Replica`]: it owns the parts, hands each input to them, and passes their results on.
//!
//! This file has the two entrances, `step` and `pull`. Each other file follows one kind of event
//! through the parts, and `queries.rs` answers the questions of the node.

mod admission;
mod elections;
mod eventual_writes;
mod heartbeats;
mod members;
mod proposals;
mod queries;
mod reads;
mod replication;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Entry, NodeId, Payload, SnapshotMeta};

use super::admission::catch_up::CatchUp;
use super::admission::disk_space::DiskMeter;
use super::admission::disk_watch::DiskWatch;
use super::admission::eviction::EvictionQueue;
use super::admission::memory::{MemoryMeter, StoreSize};
use super::compaction::Compaction;
use super::eventual::{Checkpoints, Eventual, Floor, Recipient};
use super::leadership::election_history::ElectionHistory;
use super::leadership::election_timer::ElectionTimer;
use super::leadership::succession::Succession;
use super::log::Log;
use super::members::greeting::Greetings;
use super::members::joining::Joining;
use super::members::restart::Restart;
use super::members::standby::Demotion;
use super::members::state_fetch::StateFetch;
use super::peers::Peers;
use super::peers::latency::OwnLatency;
use super::peers::timeouts::Timeouts;
use super::raft::{Membership, MessageTerm, Raft, TERM_MAX};
use super::requests::accepted::AcceptedProposals;
use super::requests::outage::OutageWatch;
use super::requests::pending::PendingProposals;
use super::requests::tick::Tick;
use super::{
    Alarm, Classifier, Effects, Envelope, EvictedEntries, Input, JobNo, Message, Pull, Recovered,
    Settings, StoredLog,
};

/// One node's consensus state.
///
/// Every decision is made in [`step`](Self::step): roles, terms, log and commits change only there.
/// Of the other `&mut` methods, [`pull`](Self::pull) builds a link's next message and notes it as
/// sent, [`cancel`](Self::cancel) and `cancel_stamp` drop a request, `restored` raises the clock
/// above a snapshot, and the `next_*` methods name requests.
#[derive(Debug)]
pub struct Replica {
    settings: Settings,
    classifier: &'static dyn Classifier,
    rng: Rng,
    stopping: bool,
    raft: Raft,

    // The peers, and the waits that follow from their speed.
    peers: Peers,
    latency: OwnLatency,
    timeouts: Timeouts,
    beacon: Beacon,

    // The choice of the leader.
    election_timer: ElectionTimer,
    election_history: ElectionHistory,
    succession: Succession,

    // The requests of this node's clients.
    pending: PendingProposals,
    next_read: u64,
    tick: Option<Tick>,
    outage: OutageWatch,

    // The proposals at a leader. At any other node these are empty.
    accepted: AcceptedProposals,
    eviction: EvictionQueue,

    // Memory and disk space.
    memory: MemoryMeter,
    catch_up: CatchUp,
    disk_meter: DiskMeter,
    disk_watch: DiskWatch,
    compaction: Compaction,

    // This node as a member.
    greetings: Greetings,
    joining: Joining,
    restart: Restart,
    demotion: Demotion,
    state_fetch: StateFetch,

    // The eventual mode.
    eventual: Eventual,
    floor: Floor,
    checkpoints: Checkpoints,
}

/// The schedule of this node's heartbeats, and the facts that they only pass on.
#[derive(Debug)]
struct Beacon {
    next_at: Now,
    /// True if this node has indexes of search, and all of them answer queries.
    serves_queries: bool,
    /// This node's place among the members with long requests.
    request_ticket: Option<u64>,
}

impl Replica {
    /// A replica that continues from its recovered state.
    pub fn new(
        now: Now,
        settings: Settings,
        recovered: Recovered,
        mut rng: Rng,
        classifier: &'static dyn Classifier,
    ) -> Replica {
        let Recovered { hard, snapshot, stored, entries, held, clock, logged, commit } = recovered;
        let seed = rng.clone().fork().bits();
        let mut eventual = Eventual::new(now, &settings, &held, clock, logged, seed);
        let mut membership =
            Membership::new(settings.members.clone(), settings.heard_members.clone());
        let log = recover_log(snapshot, stored, entries, &mut eventual, &mut membership);
        let raft = Raft::new(now, &settings, hard, log, membership, commit);
        let mut replica = Replica {
            peers: Peers::default(),
            latency: OwnLatency::default(),
            timeouts: Timeouts::default(),
            beacon: Beacon { next_at: now, serves_queries: false, request_ticket: None },
            election_timer: ElectionTimer::new(now, &settings, raft.is_alone(), &mut rng),
            election_history: ElectionHistory::default(),
            succession: Succession::new(now, &settings),
            pending: PendingProposals::new(settings.id, settings.boot),
            next_read: 0,
            tick: None,
            outage: OutageWatch::default(),
            accepted: AcceptedProposals::new(settings.id, classifier),
            eviction: EvictionQueue::default(),
            memory: MemoryMeter::new(&settings),
            catch_up: CatchUp::default(),
            disk_meter: DiskMeter::new(),
            disk_watch: DiskWatch::default(),
            compaction: Compaction::new(&settings, raft.log()),
            greetings: Greetings::new(now, &settings),
            joining: Joining::new(&settings, settings.incarnation),
            restart: Restart::new(now),
            demotion: Demotion::default(),
            state_fetch: StateFetch::default(),
            eventual,
            floor: Floor::new(settings.tombstone_horizon),
            checkpoints: Checkpoints::new(now, &settings),
            settings,
            classifier,
            rng,
            stopping: false,
            raft,
        };
        replica.adapt_timeouts(now);
        replica.meet_members(now);
        replica
    }

    /// The moment at which `alarm` should be raised next.
    pub fn deadline(&self, alarm: Alarm) -> Now {
        match alarm {
            Alarm::Heartbeat => self.beacon.next_at,
            Alarm::Election => self.election_timer.deadline(),
            Alarm::Drain => {
                let of_raft = self.raft.broadcast_at().min(self.raft.reads().hedge_at());
                of_raft.min(self.accepted.claims().deadline()).min(self.eventual.drain_at())
            }
        }
    }

    /// Takes in an event that happened at `now` and adds the resulting work to `effects`.
    #[expect(clippy::too_many_lines, reason = "one flat match")]
    pub fn step(&mut self, now: Now, input: Input, effects: &mut Effects) {
        let before = (effects.persist.len(), effects.after_persist.len());
        if self.raft.must_replay() {
            let committed = self.raft.replay(effects);
            self.apply(committed, effects);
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
            Input::Heard(peer) => self.receive_bytes(now, peer),
            Input::PeerGone(peer) => self.peer_gone(now, peer, effects),
            Input::Greeted { peer, greeting } => {
                self.greetings.receive(peer, &greeting, &mut self.raft, &mut self.peers, effects);
            }
            Input::Foreign { peer, founding, counts_on_us } => {
                let Replica { greetings, raft, peers, .. } = self;
                greetings.meet_foreigner(peer, founding, counts_on_us, raft, peers, effects);
            }
            Input::RolledBack(peer) => self.rolled_back(now, peer, effects),
            Input::Added(members) => self.raft.hear_members(&members),
            Input::Removed(peer) => self.removed(peer, effects),
            Input::LinkUp(peer) => self.link_up(now, peer, effects),
            Input::Persisted(job) => self.persisted(now, job, effects),
            Input::SnapshotTaken { meta, bytes } => self.snapshot_taken(meta, bytes, effects),
            Input::EntriesUnreadable(last) => self.entries_unreadable(last, effects),
            Input::HoldLog(after) => self.compaction.hold_for_archive(after),
            Input::SnapshotFailed => self.compaction.snapshot_failed(now),
            Input::PersistCommit(index) if index > self.raft.durability().commit_written() => {
                self.raft.persist_commit(now, effects);
            }
            Input::PersistCommit(_) => {}
            Input::SnapshotBegun => self.compaction.snapshot_begun(),
            Input::TakeSnapshot => self.compaction.take_snapshot(&self.raft, effects),
            Input::SnapshotArrived { from, meta, founding, members } => {
                self.snapshot_arrived(now, from, meta, founding, members, effects);
            }
            Input::SnapshotSent { to, sent } => self.snapshot_sent(now, to, sent, effects),
            Input::SnapshotUnreadable(to) => self.raft.snapshot_unreadable(now, to),
            Input::NoSpaceForSnapshot(bytes) => {
                self.disk_watch.pause_transfers(now, bytes, self.settings.snapshot_retry_delay);
            }
            Input::DiskMeasured(space) => self.disk_measured(space, effects),
            Input::ServesQueries(serves) => self.beacon.serves_queries = serves,
            Input::RequestTicket(ticket) => self.beacon.request_ticket = ticket,
            Input::DiskFull(full) => self.disk_changed(now, full, effects),
            // Several threads measure the store, and one may overtake another.
            Input::StoreMeasured { applied, .. } if applied < self.memory.applied() => {}
            Input::StoreMeasured {
                bytes,
                data,
                indexes,
                index_window,
                tombstones,
                copy_reserve,
                tier,
                evictable,
                applied,
            } => {
                self.memory.note_index_window(index_window);
                self.memory.note_contents(evictable, copy_reserve, tombstones);
                let snapshots_fail = self.compaction.schedule().has_failed();
                self.memory.note_tier(tier, data, self.raft.level(), snapshots_fail);
                self.floor.measured(tombstones);
                self.eventual.observe_tombstones(&self.floor);
                self.store_measured(StoreSize { bytes, data, indexes, applied }, effects);
            }
            Input::ProcessMeasured(headroom) => {
                let outbox_bytes = self.eventual.backlog().1 as u64;
                self.memory.note_process(headroom, self.raft.log(), outbox_bytes);
            }
            Input::StoreWorked(bytes) => {
                let pace = self.admission().snapshot_pace();
                self.compaction.add_work(bytes, pace, &self.raft, effects);
            }
            Input::DiskBound(bytes) => self.memory.set_disk_max(bytes),
            Input::BufferBounds(bounds) => {
                self.settings.bound_buffers(bounds);
                self.memory.set_short_of_addresses(bounds.is_short_of_addresses);
            }
            Input::MemoryBound(bytes) => self.bound_memory(now, bytes, effects),
            Input::Alarm(Alarm::Drain) => self.drain_alarm(now, effects),
            Input::Stamp { id, writes } => self.request_stamp(id, writes, effects),
            Input::Clock(wall) => {
                self.eventual.wall_clock(now, wall, &self.raft, &self.peers, effects);
            }
            Input::CheckpointApplied { index, digest } => {
                self.checkpoints.note_applied(index, digest);
            }
            Input::AwaitApplied(index) => self.raft.await_applied(index, effects),
            Input::Applied(index) => self.report_applied(now, index, effects),
            Input::Repair(input) => self.take_repair(now, input, effects),
            Input::Stop => self.stop(now, effects),
        }
        self.follow_up(now, effects);
        // The disk syncs anyway, so a drained claim and the commit index can ride along at no cost.
        if effects.persist.len() != before.0 {
            let interval = self.settings.checkpoint_interval;
            self.eventual.persist_claim(now, interval, &self.floor, &self.raft, effects);
            self.raft.persist_commit(now, effects);
        }
        // A message that waits for earlier jobs needs a job number too, even with nothing to write.
        if (effects.persist.len(), effects.after_persist.len()) != before {
            let needs_sync = self.raft.start_disk_job(now, effects);
            if needs_sync {
                self.latency.begin_sync(now);
            }
        }
        if let Err(broken) = self.raft.check() {
            effects.fatal.get_or_insert(broken);
        }
    }

    /// Does the work that any input may have made possible.
    #[inline]
    fn follow_up(&mut self, now: Now, effects: &mut Effects) {
        if self.raft.take_member_news() {
            self.meet_members(now);
        }
        self.eviction.reset_wanted();
        if !self.eviction.is_empty() {
            self.release_for_eviction(now, effects);
        }
        self.serve_eventual(now, effects);
        if self.tick.is_some() {
            self.follow_tick(now, effects);
        }
    }

    /// The next message or snapshot for `peer`, with at most about `bytes_max` of entries or
    /// proposals. The thread that owns the link calls it, until `None`, whenever [`Effects::pull`]
    /// names the peer and the link can write (`contract.rs` says why these are pulled).
    pub fn pull(&mut self, now: Now, peer: NodeId, bytes_max: usize) -> Option<Pull> {
        if self.raft.is_leader() {
            return self.pull_append(now, peer, bytes_max);
        }
        // A follower's proposals first, then eventual writes, then the index for its reads.
        let follows = self.raft.leader() == Some(peer);
        let envelope = if follows && self.pending.has_unsent() && !self.holds_proposals() {
            let proposals = self.pending.take_unsent(now, bytes_max);
            Some(self.raft.envelope(peer, Message::Forward(proposals)))
        } else {
            let backlog_max = self.settings.backlog_bytes_max;
            self.eventual
                .pull_stamp(now, peer, backlog_max, &self.raft, &self.peers)
                .or_else(|| self.eventual.pull_spread(now, peer, &self.raft))
                .or_else(|| if follows { self.raft.request_read_index(now, peer) } else { None })
        };
        envelope.map(Pull::Message)
    }

    /// Takes in a message of a peer: judges its sender and its term, then hands it on.
    fn receive(&mut self, now: Now, envelope: Envelope, effects: &mut Effects) {
        let Envelope { from, to, term, .. } = envelope;
        // A peer may send anything: non-members and absurd terms are ignored.
        if !self.peers.contains(from) || to != self.settings.id || term > TERM_MAX {
            return;
        }
        if let Message::Heartbeat(heartbeat) = &envelope.message {
            self.note_heartbeat(now, from, term, heartbeat, effects);
        }
        // A blank node may have forgotten promises, and a rolled-back one has (joining.rs).
        if !self.raft.takes_part() {
            return;
        }
        // Versions order eventual writes, so the term of their messages is ignored.
        if let Message::Stamp { .. } | Message::Stamped(_) | Message::Spread(_) = envelope.message {
            let recipient = Recipient {
                is_demoted: self.demotion.is_demoted(),
                is_stopping: self.stopping,
                backlog_bytes_max: self.settings.backlog_bytes_max,
            };
            let Replica { eventual, raft, peers, .. } = self;
            return eventual.receive(now, envelope, recipient, raft, peers, effects);
        }
        match self.raft.receive_term(now, &envelope, self.timeouts.election, effects) {
            MessageTerm::Current => {}
            MessageTerm::Adopted => self.adopted_term(now, effects),
            MessageTerm::Disruptive => return,
            MessageTerm::Stale => {
                // Raft §5.1: a deposed leader or an old candidate learns the term from a heartbeat.
                if matches!(envelope.message, Message::Append(_) | Message::Vote(_)) {
                    effects.send.push(self.heartbeat(now, from));
                }
                return;
            }
        }
        self.receive_of_this_term(now, from, envelope.message, effects);
    }

    fn receive_of_this_term(
        &mut self,
        now: Now,
        from: NodeId,
        message: Message,
        effects: &mut Effects,
    ) {
        match message {
            Message::Heartbeat(heartbeat) => {
                self.receive_heartbeat(now, from, &heartbeat, effects);
            }
            Message::Append(append) => self.receive_append(now, from, append, effects),
            Message::AppendAck(ack) => self.receive_append_ack(now, from, ack, effects),
            Message::Vote(request) => self.receive_vote(now, from, request, effects),
            Message::VoteReply(reply) => {
                if self.raft.receive_vote_reply(from, reply) {
                    self.count_votes(now, effects);
                }
            }
            Message::Forward(proposals) => self.receive_forward(now, from, proposals, effects),
            Message::Refuse { ids, reason } => {
                for id in ids {
                    // Only a certain refusal reaches the client; any other request stays pending.
                    if self.pending.refused(id) {
                        effects.refuse.push((id, reason.into()));
                    }
                }
            }
            Message::ReadIndex { position } => {
                self.receive_read_index(now, from, position, effects);
            }
            Message::ReadIndexReply { position, index } => {
                self.receive_read_index_reply(from, position, index, effects);
            }
            Message::ReadIndexAhead { position, index } => {
                self.receive_read_index_ahead(position, index, effects);
            }
            Message::Durable { index } => {
                self.raft.receive_durable(index);
                self.commit_announced(effects);
            }
            Message::ReportApplied { index } => self.receive_report_applied(from, index, effects),
            Message::Campaign => self.receive_campaign(now, from, effects),
            Message::FetchState { index } => {
                self.state_fetch.receive_request(from, index, &self.raft, effects)
            }
            Message::FetchRefused => self.raft.receive_fetch_refusal(from, effects),
            Message::Stamp { .. } | Message::Stamped(_) | Message::Spread(_) => {}
        }
    }

    /// Takes in the report that all jobs up to `upto` are durable.
    fn persisted(&mut self, now: Now, upto: JobNo, effects: &mut Effects) {
        let durable_before = self.raft.durable();
        if self.raft.persisted(upto) {
            self.latency.end_sync(now);
        }
        if self.raft.durability().is_syncing() {
            self.latency.begin_sync(now);
        }
        if !self.disk_lags(now) {
            self.disk_watch.clear_unwritten();
        }
        self.eventual.persisted(now, upto, &self.raft, &self.peers, effects);
        self.joining.try_to_finish(&mut self.raft, effects);
        // The only voter waits for nothing but the sync of its own vote.
        if self.raft.is_candidate() && self.raft.is_alone() {
            self.count_votes(now, effects);
        }
        // The leader counts its own log only once it is durable (thesis §10.2.1).
        self.advance_commit(now, effects);
        self.raft.announce_durable(durable_before, |peer| self.peers.is_fit(peer), effects);
        self.commit_announced(effects);
    }

    fn drain_alarm(&mut self, now: Now, effects: &mut Effects) {
        self.change_claims(now, effects, |claims, ready| claims.release(now, ready));
        let may_append =
            self.admission().may_append() && !self.accepted.claims().holds_everything();
        self.eventual.drain(now, may_append, &mut self.raft, &self.peers, effects);
        self.raft.broadcast_commit(now, effects);
        self.hedge_read_round(now, effects);
    }

    fn stop(&mut self, now: Now, effects: &mut Effects) {
        self.stopping = true;
        self.eventual.write_outbox(now, self.raft.durability().next_job(), effects);
        self.raft.persist_commit(now, effects);
        self.start_transfer_to_best(now, effects);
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
