//! The order of a node's repairs, and its calls to peers.
//!
//! A *round* first asks all peers for the damaged keys. If that does not help, it fetches the state
//! of one peer after the other. Rounds repeat with growing pauses while any damage is left. A
//! blocked node holds a ballot before it fetches, because its peers may be blocked too.

use std::fmt;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Index, NodeId, Record};
use nodesync_raft::replica::progress::time_for;
use nodesync_raft::replica::{RepairInput, RepairStatus};
use nodesync_raft::wal::Disk;
use nodesync_store::{Blocked, GoodCopy, Store};

use super::ballot::{self, Ballot};
use super::fetch::Fetch;
use super::heal::{self, Healing};
use super::host::{Host, RepairCounters, RepairEvent};
use super::mend;
use super::message::{RepairMessage, Request, Response, Vote};
use super::source::Session;
use super::survey::{Damage, KeyList};
use crate::Scrubber;

/// The first pause between two rounds. A call is first repeated after twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// The longest pause between two rounds.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The longest pause while apply is blocked, and before a call is repeated.
const URGENT_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The time for a peer's response to a request for keys, and for a change of the leader.
const SHORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The time for a response in a catch-up, beside that for reading the peer's data.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);

/// A catch-up that the peer has opened survives a suspicion of this length. The next one would
/// start from nothing, so a long one between busy nodes would never end.
const SUSPICION_MAX: Duration = Duration::from_secs(3);

/// The interval at which deleted and overwritten keys leave the list of damaged ones.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// The repairs of one node, and its service to those of its peers.
pub struct Repair<D: Disk> {
    store: Arc<Store>,
    counters: Arc<RepairCounters>,
    /// About the longest message.
    piece_bytes: usize,
    scrubber: Scrubber,
    damage: Damage,
    /// The readable records of a snapshot that the start could not load.
    salvaged: Vec<Record>,
    /// The damaged keys that only a peer's state could heal in the latest round.
    in_state: KeyList,
    schedule: Schedule,
    task: Task<D>,
    call: Option<Call>,
    /// The number of the latest call.
    call_id: u64,
    sessions: Vec<Session<D>>,
}

#[derive(Default)]
struct Schedule {
    is_round_due: bool,
    /// The beginning of the next round, and the pause before it.
    retry_at: Option<Now>,
    pause: Duration,
    /// The entry at which apply was blocked in the latest round.
    blocked_at: Option<Index>,
    /// The latest entry for which a ballot has given a lagging member another round.
    waited_at: Index,
    /// The number of live peers at the latest step.
    peers: usize,
    prune_at: Now,
}

enum Task<D: Disk> {
    Idle,
    Healing(Healing),
    Voting(Ballot),
    /// Until this time, the node waits to become a follower and to apply its committed entries.
    Preparing(Now),
    /// A catch-up, and the peers to try after it.
    Fetching(Box<Fetch<D>>, Vec<NodeId>),
}

/// A request without a response yet.
struct Call {
    peer: NodeId,
    message: Bytes,
    repeat_at: Now,
    pause: Duration,
    deadline: Now,
    /// The latest step at which the peer counted as alive.
    alive_at: Now,
}

impl<D: Disk + 'static> Repair<D> {
    /// The interval between two steps without other work.
    pub const INTERVAL: Duration = Duration::from_millis(100);

    /// The repairs of the process with this `boot` number.
    pub fn new(
        store: Arc<Store>,
        counters: Arc<RepairCounters>,
        scrubber: Scrubber,
        salvaged: Vec<Record>,
        boot: u64,
        piece_bytes: usize,
    ) -> Repair<D> {
        Repair {
            store,
            counters,
            piece_bytes,
            scrubber,
            damage: Damage::default(),
            salvaged,
            in_state: KeyList::default(),
            schedule: Schedule::default(),
            task: Task::Idle,
            call: None,
            call_id: boot << 20,
            sessions: Vec::new(),
        }
    }

    /// Does the work that is due. True if more is due at once.
    pub fn step(&mut self, host: &mut dyn Host<D>) -> bool {
        self.find_damage(host);
        let (now, status) = (host.now(), host.status());
        self.sessions.retain(|it| !it.has_expired(now));
        if host.is_short_of_memory() {
            self.sessions.iter_mut().for_each(Session::release_memory);
        }
        // A peer that has returned may have the good copies.
        if mem::replace(&mut self.schedule.peers, status.peers.len()) < status.peers.len() {
            self.schedule.retry_at = self.schedule.retry_at.map(|_| now);
        }
        match self.task {
            Task::Idle => self.begin_task(host, &status),
            Task::Preparing(deadline) => self.prepare(host, deadline),
            Task::Healing(_) | Task::Voting(_) | Task::Fetching(..) => {
                self.watch_call(host, &status)
            }
        }
        self.store
            .damage
            .set_damaged(self.damage.is_surveying() || !self.damage.keys.keys.is_empty());
        self.counters.damaged_keys.store(self.damage.keys.keys.len() as u64, Relaxed);
        self.counters.damaged_blocks.fetch_add(mem::take(&mut self.damage.new_blocks), Relaxed);
        self.damage.is_surveying()
    }

    /// Takes a peer's message. A malformed one counts as lost.
    pub fn receive(&mut self, host: &mut dyn Host<D>, from: NodeId, message: &[u8]) {
        match RepairMessage::from_bytes(message) {
            Ok(RepairMessage::Request(id, Request::Keys(keys))) => {
                let copies = heal::copies(&self.store, &self.damage.keys, &keys, self.piece_bytes);
                self.send(host, from, RepairMessage::Response(id, copies).to_bytes());
            }
            Ok(RepairMessage::Request(id, Request::Vote { index, epoch, is_binding })) => {
                let vote = ballot::vote(&self.store, host, index, epoch, is_binding);
                self.send(host, from, RepairMessage::Response(id, Response::Vote(vote)).to_bytes());
            }
            Ok(RepairMessage::Request(id, Request::Page { key, digest, page, step })) => {
                let fits = page.packed_len() <= heal::RECORD_PIECES_MAX * self.piece_bytes;
                let found = fits.then(|| mend::search(&self.store, &key, digest, &page, step));
                let response = found.flatten().unwrap_or(Response::Refused("no such page".into()));
                self.send(host, from, RepairMessage::Response(id, response).to_bytes());
            }
            Ok(RepairMessage::Void(index)) => _ = ballot::set_void(&self.store, host, index),
            Ok(RepairMessage::Request(id, request)) => {
                let piece_bytes = self.piece_bytes;
                let session = self.session(from, host.now());
                if let Some(response) = session.answer(host, id, request, piece_bytes) {
                    self.send(host, from, response);
                }
            }
            Ok(RepairMessage::Close(id)) => self.session(from, host.now()).close(id),
            Ok(RepairMessage::Response(id, response))
                if id == self.call_id && self.call.as_ref().is_some_and(|it| it.peer == from) =>
            {
                self.take_response(host, response);
            }
            Ok(RepairMessage::Response(..)) | Err(_) => {}
        }
    }

    fn session(&mut self, peer: NodeId, now: Now) -> &mut Session<D> {
        let at = self.sessions.iter().position(|it| it.peer == peer).unwrap_or_else(|| {
            self.sessions.push(Session::new(peer, now));
            self.sessions.len() - 1
        });
        &mut self.sessions[at]
    }

    /// Collects the failures of reads, scrubs, and looks for the keys of damaged blocks.
    fn find_damage(&mut self, host: &mut dyn Host<D>) {
        let (now, mut fault) = (host.now(), None);
        for failure in host.snapshots().take_failures() {
            if self.damage.note_failure(failure.file, failure.offset) {
                fault.get_or_insert_with(|| failure.to_string());
            }
        }
        match self.scrubber.step_log(host.log(), now.0) {
            Ok(bytes) => _ = self.counters.scrubbed_bytes.fetch_add(bytes, Relaxed),
            Err(damage) => {
                self.damage.new_blocks += 1;
                host.report(RepairEvent::Damage(&damage));
                host.step(RepairInput::LogDamaged);
            }
        }
        let scrubbed = self.scrubber.step(host.snapshots(), now.0);
        self.counters.scrubbed_bytes.fetch_add(scrubbed.bytes, Relaxed);
        self.counters.scrub_passes.fetch_add(scrubbed.has_ended_pass.into(), Relaxed);
        if let Some((error, value_file)) = scrubbed.damage {
            self.damage.new_blocks += 1;
            if let Some(file) = value_file {
                self.damage.note_file(file);
            }
            fault = Some(error.to_string());
        }
        if let Some(fault) = fault {
            host.report(RepairEvent::Damage(&fault));
            // Resident values need no peer: the snapshot writes them again.
            host.step(RepairInput::RenewSnapshot);
            self.schedule.pause = Duration::ZERO;
        }
        self.schedule.is_round_due |= self.damage.advance(&self.store);
        if now >= self.schedule.prune_at {
            self.schedule.prune_at = now + PRUNE_INTERVAL;
            self.damage.prune(&self.store);
        }
    }

    /// The entry that apply cannot pass, unless a snapshot that covers it is on its way there.
    fn blocked(&self, status: &RepairStatus) -> Option<Blocked> {
        self.store.damage.blocked().filter(|blocked| blocked.index > status.snapshot)
    }

    fn begin_task(&mut self, host: &mut dyn Host<D>, status: &RepairStatus) {
        let (now, blocked) = (host.now(), self.blocked(status));
        let is_retry = self.schedule.retry_at.take_if(|at| now >= *at).is_some();
        if is_retry {
            self.damage.survey_again();
        }
        let index = blocked.as_ref().map(|blocked| blocked.index);
        let has_moved = mem::replace(&mut self.schedule.blocked_at, index) != index;
        if let Some(blocked) = blocked {
            if has_moved || is_retry {
                // Every strong command waits for these keys, so they come before the others.
                let keys = blocked.keys.iter().map(|key| Bytes::copy_from_slice(key)).collect();
                self.continue_healing(host, Healing::new(keys, status.peers.clone()));
            }
            return;
        }
        self.salvaged = Vec::new();
        if status.needs_state {
            host.step(RepairInput::NeedsState(false));
        }
        if let Some((leader, _)) = status.lags_behind {
            // After a start, the node's own log brings it nearer first.
            if self.store.applied() >= status.commit {
                self.begin_fetch(host, vec![leader]);
            }
        } else if mem::take(&mut self.schedule.is_round_due) && !self.damage.keys.keys.is_empty() {
            let keys = self.damage.keys.keys.clone();
            self.continue_healing(host, Healing::new(keys, status.peers.clone()));
        }
    }

    fn continue_healing(&mut self, host: &mut dyn Host<D>, mut healing: Healing) {
        let (call, mut mended) = (healing.request(&self.store, self.piece_bytes), 0);
        let call = call.or_else(|| healing.pages.request(&self.store, &self.damage, &mut mended));
        self.counters.repaired_keys.fetch_add(mended, Relaxed);
        healing.healed += mended;
        if let Some((peer, request)) = call {
            self.task = Task::Healing(healing);
            return self.call(host, peer, request, SHORT_TIMEOUT);
        }
        if healing.healed > 0 {
            host.report(RepairEvent::Healed(healing.healed));
        }
        if healing.healed > 0 || healing.pages.bytes > 0 {
            host.step(RepairInput::RenewSnapshot);
            self.schedule.pause = Duration::ZERO;
        }
        // The fault that has blocked apply may have passed by itself.
        host.heal(Vec::new());
        self.damage.prune(&self.store);
        let (status, earlier) = (host.status(), mem::take(&mut self.in_state));
        for key in healing.in_state.keys.into_iter().filter(|it| self.damage.keys.contains(it)) {
            self.in_state.insert(key);
        }
        let needs_state = match self.blocked(&status) {
            // A later entry gets its own request for keys first.
            Some(blocked) => {
                self.schedule.blocked_at == Some(blocked.index)
                    && (blocked.is_torn || healing.healed == 0)
            }
            // In one round, the peers may only have been a few entries ahead or behind.
            None => status.may_follow && earlier.keys.iter().any(|it| self.in_state.contains(it)),
        };
        match self.schedule.blocked_at {
            _ if !needs_state => self.end_round(host),
            Some(index) => {
                let ballot = Ballot::begin(&self.store, host, index, false);
                self.continue_ballot(host, ballot);
            }
            None => self.ask_for_state(host),
        }
    }

    fn continue_ballot(&mut self, host: &mut dyn Host<D>, mut ballot: Ballot) {
        if let Some((member, request)) = ballot.request() {
            self.task = Task::Voting(ballot);
            return self.call(host, member, request, SHORT_TIMEOUT);
        }
        let index = ballot.index;
        match ballot.result {
            // Another member's ballot has been faster.
            _ if self.store.applied() >= index => {}
            Vote::Willing => {
                let ballot = Ballot::begin(&self.store, host, index, true);
                return self.continue_ballot(host, ballot);
            }
            Vote::Promised | Vote::Void if ballot::set_void(&self.store, host, index) => {
                for peer in host.status().peers {
                    self.send(host, peer, RepairMessage::Void(index).to_bytes());
                }
            }
            // That member has no later state yet, and may be about to meet damage too.
            Vote::Behind if self.schedule.waited_at != index => self.schedule.waited_at = index,
            _ => return self.ask_for_state(host),
        }
        self.schedule.pause = Duration::ZERO;
        self.end_round(host);
    }

    fn ask_for_state(&mut self, host: &mut dyn Host<D>) {
        host.step(RepairInput::NeedsState(true));
        let deadline = host.now() + SHORT_TIMEOUT;
        self.prepare(host, deadline);
    }

    fn prepare(&mut self, host: &mut dyn Host<D>, deadline: Now) {
        let status = host.status();
        let has_settled = self.store.applied() >= status.commit || self.blocked(&status).is_some();
        if !status.needs_state || status.peers.is_empty() || host.now() >= deadline {
            self.end_round(host);
        } else if has_settled && !status.is_leader {
            self.begin_fetch(host, status.peers);
        } else {
            self.task = Task::Preparing(deadline);
        }
    }

    /// Begins a catch-up from the first of these peers.
    fn begin_fetch(&mut self, host: &mut dyn Host<D>, mut peers: Vec<NodeId>) {
        let (status, peer) = (host.status(), peers.remove(0));
        let image = match host.snapshots().begin_from(peer) {
            Ok(image) => image,
            Err(error) => return self.fetch_failed(host, peer, &error.to_string(), Vec::new()),
        };
        let fetch = Fetch::new(peer, self.usable_records(), image, self.piece_bytes);
        let request = match status.lags_behind {
            Some((_, index)) if !status.needs_state => {
                fetch.open(index, host.difference_bytes_max())
            }
            _ => fetch.open(status.commit, u64::MAX),
        };
        self.task = Task::Fetching(Box::new(fetch), peers);
        self.call(host, peer, request, FETCH_TIMEOUT + time_for(self.store.memory() as usize));
    }

    /// The records that may stay, in the order of slots and keys. A damaged key that no peer has
    /// offered is among them, or it would make each catch-up fail.
    fn usable_records(&self) -> Vec<Record> {
        if self.store.applied() == 0 {
            return self.salvaged.clone();
        }
        // A half-applied entry has given its version to values that it would change further, and
        // the digest of a long JSON array misses some such changes.
        let is_torn = self.store.damage.blocked().is_some_and(|blocked| blocked.is_torn);
        let (latest, mut records) = (self.store.latest(), Vec::new());
        for slot in self.store.slots.occupied() {
            records.append(&mut self.store.slots.sorted_slot(slot, &mut |record| {
                let is_half_done = is_torn && record.version() > latest;
                !is_half_done && !self.in_state.contains(record.key())
            }));
        }
        records
    }

    fn take_response(&mut self, host: &mut dyn Host<D>, response: Response) {
        self.call = None;
        match mem::replace(&mut self.task, Task::Idle) {
            Task::Healing(mut healing) => {
                if !healing.pages.is_asking() {
                    let good = healing.take(response);
                    healing.healed += self.heal_records(host, good);
                } else if let Some(page) = healing.pages.take(response) {
                    host.heal(vec![page]);
                }
                // The keys of a blocked entry do not wait for those of a whole file.
                if self.schedule.blocked_at.is_none() && self.blocked(&host.status()).is_some() {
                    healing.give_up();
                    self.schedule.is_round_due = true;
                }
                self.continue_healing(host, healing);
            }
            Task::Voting(mut ballot) => {
                ballot.take(&response);
                self.continue_ballot(host, ballot);
            }
            Task::Fetching(mut fetch, others) => match fetch.take(response) {
                Ok(Some(request)) => {
                    let timeout = FETCH_TIMEOUT + time_for(fetch.peer_bytes as usize);
                    self.call(host, fetch.peer, request, timeout);
                    self.task = Task::Fetching(fetch, others);
                }
                Ok(None) => self.install(host, *fetch),
                Err(error) => {
                    let peer = fetch.peer;
                    drop(fetch);
                    self.fetch_failed(host, peer, &error.to_string(), others);
                }
            },
            Task::Idle | Task::Preparing(_) => {}
        }
    }

    /// Returns the number of the records that this node still needed.
    fn heal_records(&self, host: &mut dyn Host<D>, mut good: Vec<Record>) -> u64 {
        good.retain(|it| self.store.stored(it.key()).is_some_and(|own| own.is_same(it)));
        let healed = good.len() as u64;
        // The values of lost files would fill the memory faster than snapshots demote them.
        if host.snapshots().tiering().is_some() && self.schedule.blocked_at.is_none() {
            let spill = host.snapshots().spill();
            good = good.into_iter().map(|it| spill.spill(&it).unwrap_or(it)).collect();
        }
        host.heal(good.into_iter().map(GoodCopy::Record).collect());
        self.counters.repaired_keys.fetch_add(healed, Relaxed);
        healed
    }

    fn install(&mut self, host: &mut dyn Host<D>, fetch: Fetch<D>) {
        let (peer, bytes, status) = (fetch.peer, fetch.received_bytes, host.status());
        let state = fetch.finish();
        // The log or another snapshot has been faster.
        if state.meta.index < status.commit + u64::from(!status.needs_state) || status.is_leader {
            return self.end_round(host);
        }
        let mut repaired = mem::take(&mut self.in_state);
        for key in self.blocked(&status).iter().flat_map(|blocked| &blocked.keys) {
            repaired.insert(Bytes::copy_from_slice(key));
        }
        if !host.install(state) {
            return self.fetch_failed(host, peer, "its state cannot be installed", Vec::new());
        }
        host.report(RepairEvent::Fetched(peer, bytes));
        self.counters.repaired_keys.fetch_add(repaired.keys.len() as u64, Relaxed);
        self.schedule.pause = Duration::ZERO;
        self.end_round(host);
    }

    fn fetch_failed(
        &mut self,
        host: &mut dyn Host<D>,
        peer: NodeId,
        reason: &str,
        others: Vec<NodeId>,
    ) {
        host.report(RepairEvent::FetchFailed(peer, reason));
        self.send(host, peer, RepairMessage::Close(self.call_id).to_bytes());
        let status = host.status();
        if status.needs_state && !others.is_empty() {
            return self.begin_fetch(host, others);
        }
        if status.lags_behind.is_some_and(|(leader, _)| leader == peer || status.needs_state) {
            host.step(RepairInput::WantsWholeSnapshot);
        }
        self.end_round(host);
    }

    /// Names the keys that stay damaged, and plans the next round.
    fn end_round(&mut self, host: &mut dyn Host<D>) {
        self.task = Task::Idle;
        self.damage.prune(&self.store);
        let (keys, pause) = (&self.damage.keys.keys, self.schedule.pause);
        if !keys.is_empty() && pause > PAUSE_MIN {
            host.report(RepairEvent::NoGoodCopy(keys));
        }
        let max = if self.store.damage.blocked().is_some() { URGENT_PAUSE_MAX } else { PAUSE_MAX };
        self.schedule.pause = (2 * pause).clamp(PAUSE_MIN, max);
        self.schedule.retry_at = Some(host.now() + self.schedule.pause);
    }

    fn call(&mut self, host: &mut dyn Host<D>, peer: NodeId, request: Request, timeout: Duration) {
        self.call_id += 1;
        let (now, message) = (host.now(), RepairMessage::Request(self.call_id, request).to_bytes());
        self.send(host, peer, message.clone());
        let (pause, deadline) = (2 * PAUSE_MIN, now + timeout);
        self.call =
            Some(Call { peer, message, repeat_at: now + pause, pause, deadline, alive_at: now });
    }

    /// Repeats the call, or gives it up.
    fn watch_call(&mut self, host: &mut dyn Host<D>, status: &RepairStatus) {
        let now = host.now();
        let Some(call) = self.call.as_mut() else { return };
        let is_alive = status.peers.contains(&call.peer);
        if is_alive {
            call.alive_at = now;
        }
        if now < call.repeat_at {
            return;
        }
        let is_opened = matches!(&self.task, Task::Fetching(fetch, _) if fetch.peer_bytes > 0);
        let may_answer = is_alive || is_opened && now.since(call.alive_at) < SUSPICION_MAX;
        if now >= call.deadline || !may_answer {
            return self.take_response(host, Response::Refused("it does not answer".into()));
        }
        call.pause = (2 * call.pause).min(URGENT_PAUSE_MAX);
        call.repeat_at = now + call.pause;
        let (peer, message) = (call.peer, call.message.clone());
        self.send(host, peer, message);
    }

    fn send(&self, host: &mut dyn Host<D>, to: NodeId, message: Bytes) {
        self.counters.catch_up_sent_bytes.fetch_add(message.len() as u64, Relaxed);
        host.send(to, message);
    }
}

impl<D: Disk> fmt::Debug for Repair<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Repair").field(&self.counters).finish()
    }
}
