//! In a cluster of several Raft groups, a node forwards commands to the groups that own their keys,
//! and serves the calls of other groups. The state machine [`Groups`] decides all that without I/O.
//! This file is the thread `groups`, which drives that state machine, owns its network links, and
//! implements [`GroupNode`] for it. In a cluster of one group the thread sleeps for ever.
//!
//! One thread reads, decides and writes, so a forwarded command passes no further thread on either
//! side. Only handshakes block, and they run on threads of the pool.
//!
//! A *call* is a request to a node of another group. A `Ticket` matches a request that the state
//! machine makes of this node with the later answer. The *core* is this node's Raft replica.
//!
//! # The path of a forwarded write
//!
//! 1. `src/service/connection/waits/shell_requests.rs:route` decodes it and finds the slots of its
//!    keys, and `src/groups/routing/router.rs:begin_round` joins it with others into a call.
//! 2. At a member of the owner, `src/groups/gateway/mod.rs:propose` checks and proposes it.
//!    Every member does it once and keeps the outcomes (`src/store/groups/steps.rs:foreign`).
//! 3. `src/groups/routing/router.rs:ended` gives them to the client, or resends the commands whose
//!    slots have moved.

mod links;
pub mod news;

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mio::{Events, Poll, Token, Waker};
use nodesync_base::clock::Now;
use nodesync_base::types::groups::SlotRange;
use nodesync_base::types::{Index, Key, Publication, Rejected, UnixTime, Value, Version};
use nodesync_groups::{
    BackupId, GroupInput, GroupNode, GroupSettings, GroupStatus, Groups, LinkId, StreamingSizes,
    TransactionReport,
};
use nodesync_protocol::{EventClasses, Job, ServerInfo};
use nodesync_script_runs::speculation::Speculation;
use nodesync_service::{
    Answer, ChangeSource, ElementCounts, Feed, Inbox, InvalidatedKeys, ReplyTo, Request,
    RequestHandle, SearchJob, SubscribersQuery, Ticket,
};
use nodesync_store::{ReaderJob, Resolution, Snapshot, Store};

use self::links::GroupLinks;
use crate::search::queries;
use crate::state::groups_thread::{GroupsMail, GroupsThread};
use crate::state::pubsub;
use crate::state::queues::{ApplyJob, BackupSnapshot};
use crate::state::script_thread::JobOwner;
use crate::state::shared::Shared;
use crate::threading::stop::Fatal;

/// The token of the waker. No link has this token.
const WAKER: Token = Token(0);

/// The most events that one call takes from the system.
const EVENTS: usize = 64;

/// Creates the poller that the thread waits on, and the handle by which other threads reach the
/// thread.
///
/// # Errors
/// The system has no descriptors for them.
pub fn prepare() -> io::Result<(Poll, Arc<GroupsThread>)> {
    let poll = Poll::new()?;
    let thread = GroupsThread::new(Waker::new(poll.registry(), WAKER)?);
    Ok((poll, Arc::new(thread)))
}

/// Runs the thread until the node stops.
pub fn run(shared: &Arc<Shared>, poll: Poll) {
    let piece_bytes = shared.store.working_memory().small_bytes();
    let mut groups = Groups::new(GroupSettings {
        request_timeout: shared.config.request_timeout,
        clock_offset_max: shared.config.clock_offset_max,
        response_bytes_max: shared.server_info.limits.request_bytes_max,
        piece_bytes,
        streaming: StreamingSizes::for_pieces_of(piece_bytes),
        extends: shared.config.extend.as_ref().map(|at| at.address()),
        // The lease bounds how long a backup holds back a group's writes. Older releases report no
        // latency, but distant nodes have longer heartbeat intervals.
        hold_lease: shared.config.heartbeat_interval.max(Duration::from_millis(50)) * 8 / 5,
        ..GroupSettings::new(shared.id, shared.boot.id())
    });
    if let Err(error) = serve(shared, poll, &mut groups) {
        shared.stop.fail(Fatal::Io(format!("cannot wait for other groups: {error}")));
    }
    groups.refuse_all();
    shared.groups.close();
}

fn serve(shared: &Arc<Shared>, mut poll: Poll, groups: &mut Groups) -> io::Result<()> {
    let (thread, mut events) = (&shared.groups, Events::with_capacity(EVENTS));
    let mut node = RealNode {
        shared,
        links: GroupLinks::new(poll.registry().try_clone()?),
        waker: thread.waker(),
    };
    while !shared.stop.is_set() {
        let mut mail = GroupsMail::default();
        thread.mailbox.take(&mut mail);
        mail.links.into_iter().for_each(|news| node.links.take(shared, news));
        node.links.read(shared);
        let inputs = std::mem::take(&mut node.links.inputs);
        let next_at = groups.work(&mut node, inputs.into_iter().chain(mail.inputs));
        node.links.write(shared);
        node.links.admit_long_calls(shared, &node.waker);
        thread.links.store(node.links.count(), Ordering::Relaxed);
        shared.scripts.call();
        thread.wants_filled.store(groups.has_watchers(), Ordering::SeqCst);
        thread.wants_changes.store(groups.wants_changes(), Ordering::SeqCst);
        thread.wants_locks.store(groups.watches_locks(), Ordering::SeqCst);
        // The apply thread may have changed the locks just before it could see `wants_locks`.
        let has_work = node.links.have_work() || groups.lags(&shared.store);
        if let Some(picture) = groups.take_picture() {
            *thread.picture.lock() = Some(picture);
        }
        let timeout = if has_work || !thread.mailbox.may_sleep() {
            Some(Duration::ZERO)
        } else {
            thread.is_idle.store(groups.is_idle(), Ordering::Relaxed);
            next_at.map(|at| shared.clock.instant(at).saturating_duration_since(Instant::now()))
        };
        match poll.poll(&mut events, timeout) {
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
            _ => events.iter().for_each(|event| node.links.note(event)),
        }
    }
    Ok(())
}

/// This node's group, with the addresses and zones of all members.
pub fn facts(shared: &Shared) -> GroupStatus {
    let mut facts = shared.core.facts();
    for (id, address) in facts.group.iter_mut().flat_map(|group| &mut group.members) {
        facts.roster.zones.extend(shared.zone_of(*id).map(|zone| (*id, zone)));
        if address.is_empty() {
            *address = shared.addresses.of_founder(*id).unwrap_or_default();
        }
    }
    facts
}

/// The real node behind [`GroupNode`]: it passes each request of [`Groups`] on to the part of the
/// node that serves it.
struct RealNode<'a> {
    shared: &'a Arc<Shared>,
    links: GroupLinks,
    waker: std::task::Waker,
}

impl GroupNode for RealNode<'_> {
    fn now(&self) -> Now {
        self.shared.clock.now()
    }

    fn clock(&self) -> UnixTime {
        self.shared.core.time()
    }

    fn store(&self) -> &Arc<Store> {
        &self.shared.store
    }

    fn waker(&self) -> std::task::Waker {
        self.waker.clone()
    }

    fn is_standby(&self) -> bool {
        self.shared.core.is_standby()
    }

    fn is_leader(&self) -> bool {
        self.shared.core.leader() == Some(self.shared.id)
    }

    fn facts(&self) -> GroupStatus {
        facts(self.shared)
    }

    fn server_info(&self) -> Arc<ServerInfo> {
        Arc::clone(&self.shared.server_info)
    }

    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle {
        let inbox = Arc::clone(&self.shared.groups.mailbox) as Arc<dyn Inbox>;
        self.shared.core.ask(vec![(request, ReplyTo { inbox, ticket, deadline })])[0]
    }

    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer> {
        self.shared.core.cancel(handle)
    }

    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected> {
        self.shared.core.admit_merges(newest, len)
    }

    fn drain(&mut self, freeze: Index, slots: SlotRange) -> bool {
        self.shared.core.drain(freeze, slots)
    }

    fn submit(&mut self, ticket: Ticket, job: Box<Job>) {
        let owner = JobOwner::Call(Arc::clone(&self.shared.groups), ticket);
        self.shared.scripts.submit(self.now(), owner, job);
    }

    fn invalidate(&mut self, keys: &[Key]) {
        self.shared.core.caches.changed(keys, ChangeSource::Other);
    }

    fn abandon_speculation(&mut self, ticket: Ticket) {
        self.shared.scripts.abandon(ticket);
    }

    fn speculate(&mut self, ticket: Ticket, speculation: Box<Speculation>) {
        self.shared.scripts.speculate(ticket, speculation);
    }

    fn search(&mut self, ticket: Ticket, job: SearchJob) {
        queries::submit(self.shared, JobOwner::Call(Arc::clone(&self.shared.groups), ticket), job);
    }

    fn load(&mut self, job: ReaderJob) {
        let thread = Arc::clone(&self.shared.groups);
        self.shared.readers.submit(job, Box::new(move || thread.give(GroupInput::Loaded)));
    }

    fn note_transaction(&mut self, report: &TransactionReport<'_>) {
        self.shared.statistics.transactions.record(report, &self.shared.server_info.config);
    }

    fn watch_filled(&mut self) {
        self.shared.groups.wants_filled.store(true, Ordering::SeqCst);
        self.shared.core.pops.follow_turns();
    }

    fn rivals_of_callers(&self, key: &Key, queue: u32) -> Vec<u64> {
        self.shared.core.pops.rivals_of_callers(key, queue)
    }

    fn overlooks_callers(&self, queue: u32) -> bool {
        self.shared.core.pops.overlooks_callers(queue)
    }

    fn report_elements(&mut self, reports: Vec<(Key, ElementCounts)>) {
        self.shared.core.pops.report_elements(reports);
    }

    fn publish_for_client(&mut self, publication: &Publication) -> usize {
        pubsub::publish(self.shared, publication)
    }

    fn listener_count(&self) -> Box<dyn Fn(&Publication) -> usize + Send + Sync> {
        self.shared.pubsub.listener_count()
    }

    fn publish(&mut self, publication: &Publication) {
        pubsub::publish_in_group(self.shared, publication);
    }

    fn deliver(&mut self, publication: &Publication) {
        pubsub::deliver(self.shared, publication);
    }

    fn wanted_events(&self) -> EventClasses {
        self.shared.pubsub.wanted_of_other_groups()
    }

    fn notify(&mut self, publication: &Publication) {
        pubsub::deliver_notification(self.shared, publication);
    }

    fn tracks_prefixes(&self) -> bool {
        self.shared.core.caches.has_prefixes()
    }

    fn invalidate_prefixes(&mut self, stale: InvalidatedKeys) {
        self.shared.core.caches.changed_elsewhere(stale);
    }

    fn watch_changes(&mut self) {
        self.shared.groups.wants_changes.store(true, Ordering::SeqCst);
    }

    fn read_feed(&self, read: &mut dyn FnMut(&Feed)) {
        self.shared.feed.read(read);
    }

    fn subscribers(&self, query: &SubscribersQuery) -> Vec<(Value, u64)> {
        self.shared.pubsub.subscribers(query).into_iter().collect()
    }

    fn take_snapshot(&mut self, id: BackupId) {
        self.shared.core.send_to_apply(ApplyJob::TakeSnapshot(id));
    }

    fn write_snapshot(&mut self, id: BackupId, snapshot: Box<Snapshot>, resolution: Resolution) {
        let work = BackupSnapshot { id, snapshot: *snapshot, resolution };
        self.shared.core.send_to_apply(ApplyJob::WriteSnapshot(Box::new(work)));
    }

    fn call(&mut self, address: &str, number: u64, bytes: Bytes) {
        self.links.call(self.shared, address, number, bytes);
    }

    fn respond(&mut self, way: LinkId, number: u64, bytes: Bytes) {
        self.links.respond(way, number, &bytes);
    }

    fn log(&mut self, line: String) {
        self.shared.log_limiter.warn(&line);
    }

    fn fail(&mut self, reason: String) {
        self.shared.stop.fail(Fatal::Config(format!("--extend: {reason}")));
    }
}
