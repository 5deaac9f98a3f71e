//! The thread of a node that works for its groups, with the real
//! [`Groups`](nodesync_groups::Groups). Its calls go into the world's outbox, and
//! `groups/network.rs` carries them.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;
use std::{io, mem};

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::SlotRange;
use nodesync_base::types::{
    Index, Key, NodeId, Publication, Rejected, Term, UnixTime, Value, Version,
};
use nodesync_base::values::cold;
use nodesync_groups::{
    BackupId, GroupInput, GroupNode, GroupSettings, GroupStatus, LinkId, SnapshotBytes,
};
use nodesync_protocol::{EventClasses, Job, ServerInfo};
use nodesync_script_runs::Scripts;
use nodesync_script_runs::speculation::Speculation;
use nodesync_service::{
    Answer, ElementCounts, Feed, InvalidatedKeys, ReplyTo, Request, RequestHandle, SearchJob,
    Shell, SubscribersQuery, Ticket, WaitingPops,
};
use nodesync_store::{Change, ReaderJob, Resolution, Snapshot, Store, Writer};

use super::connections::{server_info, with_notifications};
use super::group_mutants::{
    decide_alone, hide_arrivals, hide_lapse, hide_versions, spoil_call, spoil_request, take_back,
};
use super::handle::Node;
use super::threads::Threads;
use crate::mutant::Mutant;
use crate::state::ids::position_of;
use crate::state::search::SearchThreads;
use crate::state::sleepers::{Sleeper, Woken};
use crate::state::{
    Address, FORWARDED, GroupInbox, GroupThread, Process, ReadOwner, Sent, SimEvent,
};
use crate::words;

/// The node during one turn, in which no time passes.
struct Turn<'a> {
    shell: &'a mut Shell,
    scripts: &'a mut Scripts<usize>,
    search: &'a mut SearchThreads,
    pops: &'a mut WaitingPops<usize>,
    store: &'a Arc<Store>,
    writer: &'a Writer,
    feed: &'a Feed,
    wanted_events: EventClasses,
    inbox: &'a Arc<GroupInbox>,
    woken: &'a Woken,
    server_info: &'a dyn Fn() -> Arc<ServerInfo>,
    address_of: &'a dyn Fn(NodeId) -> String,
    now: Now,
    clock: UnixTime,
    mutant: Option<Mutant>,
    output: &'a mut Output,
}

/// All that leaves a turn, beside the decisions of the shell.
#[derive(Default)]
struct Output {
    asked: Vec<RequestHandle>,
    sent: Vec<Sent>,
    loads: Vec<ReaderJob>,
    lines: Vec<String>,
    notifications: Vec<Publication>,
    invalidations: Vec<InvalidatedKeys>,
    own_messages: Vec<Publication>,
    failure: Option<String>,
}

/// The snapshot of a backup. Like the real file, it does not outlive its process.
#[derive(Debug)]
struct SnapshotInMemory(Vec<u8>);

impl SnapshotBytes for SnapshotInMemory {
    fn total(&self) -> u64 {
        self.0.len() as u64
    }

    fn read_at(&mut self, offset: u64, piece: &mut [u8]) -> io::Result<()> {
        io::Read::read_exact(&mut &self.0[offset as usize..], piece)
    }
}

impl GroupNode for Turn<'_> {
    fn now(&self) -> Now {
        self.now
    }

    fn clock(&self) -> UnixTime {
        self.clock
    }

    fn store(&self) -> &Arc<Store> {
        self.store
    }

    fn waker(&self) -> Waker {
        self.woken.waker(Sleeper::Groups)
    }

    fn is_standby(&self) -> bool {
        self.shell.is_standby()
    }

    fn is_leader(&self) -> bool {
        self.shell.replica().is_leader()
    }

    fn facts(&self) -> GroupStatus {
        let mut facts = GroupStatus::of(self.shell.replica());
        for (id, address) in facts.group.iter_mut().flat_map(|group| &mut group.members) {
            *address = (self.address_of)(*id);
        }
        facts
    }

    fn server_info(&self) -> Arc<ServerInfo> {
        (self.server_info)()
    }

    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle {
        let reply_to = ReplyTo { inbox: Arc::clone(self.inbox) as _, ticket, deadline };
        let request = spoil_request(self.mutant, self.store, request);
        let handle = self.shell.ask(self.now, request, reply_to);
        self.output.asked.push(handle);
        handle
    }

    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer> {
        // A real node has carried out a request before it can cancel it, and has any refusal on its
        // way. Here that happens when the turn ends.
        if self.output.asked.contains(&handle) {
            return None;
        }
        self.shell.cancel(self.now, handle)
    }

    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected> {
        self.shell.admit_merges(self.now, newest, len)
    }

    fn drain(&mut self, freeze: Index, slots: SlotRange) -> bool {
        self.shell.drain(self.now, freeze, slots) || self.mutant == Some(Mutant::LeftInOutbox)
    }

    fn submit(&mut self, ticket: Ticket, job: Box<Job>) {
        self.scripts.submit(self.now, FORWARDED + ticket as usize, job);
    }

    fn search(&mut self, ticket: Ticket, job: SearchJob) {
        self.search.jobs.push((self.now, FORWARDED + ticket as usize, job));
    }

    fn load(&mut self, job: ReaderJob) {
        self.output.loads.push(job);
    }

    fn abandon_speculation(&mut self, ticket: Ticket) {
        self.scripts.abandon(ticket);
    }

    fn speculate(&mut self, ticket: Ticket, mut speculation: Box<Speculation>) {
        if self.mutant == Some(Mutant::BranchAboveLevel) {
            speculation.branches.older_groups.clear();
        }
        self.scripts.speculate(ticket, speculation);
    }

    fn watch_filled(&mut self) {
        self.pops.follow_turns();
    }

    fn rivals_of_callers(&self, key: &Key, queue: u32) -> Vec<u64> {
        self.pops.rivals_of_callers(key, queue)
    }

    fn overlooks_callers(&self, queue: u32) -> bool {
        self.pops.overlooks_callers(queue)
    }

    fn report_elements(&mut self, reports: Vec<(Key, ElementCounts)>) {
        self.pops.report_elements(reports);
    }

    fn publish_for_client(&mut self, publication: &Publication) -> usize {
        self.output.own_messages.push(publication.clone());
        0
    }

    fn listener_count(&self) -> Box<dyn Fn(&Publication) -> usize + Send + Sync> {
        Box::new(|_| 0)
    }

    fn publish(&mut self, publication: &Publication) {
        self.output.sent.push(Sent::Publication(publication.clone()));
    }

    fn deliver(&mut self, publication: &Publication) {
        self.output.sent.push(Sent::Delivery(publication.clone()));
    }

    fn wanted_events(&self) -> EventClasses {
        self.wanted_events
    }

    fn notify(&mut self, publication: &Publication) {
        self.output.notifications.push(publication.clone());
    }

    /// The simulated listener wants both kinds of events, or none.
    fn tracks_prefixes(&self) -> bool {
        self.wanted_events != EventClasses::default()
    }

    fn invalidate_prefixes(&mut self, stale: InvalidatedKeys) {
        self.output.invalidations.push(stale);
    }

    fn watch_changes(&mut self) {}

    fn read_feed(&self, read: &mut dyn FnMut(&Feed)) {
        read(self.feed);
    }

    /// No simulated client calls PUBSUB.
    fn subscribers(&self, _: &SubscribersQuery) -> Vec<(Value, u64)> {
        Vec::new()
    }

    fn take_snapshot(&mut self, id: BackupId) {
        self.inbox.push(GroupInput::SnapshotTaken(id, Box::new(self.writer.snapshot())));
    }

    fn write_snapshot(&mut self, id: BackupId, snapshot: Box<Snapshot>, mut decided: Resolution) {
        if self.mutant == Some(Mutant::BackupCutsTransaction) {
            decided.committed.clear();
        }
        let mut bytes = Vec::new();
        // A server does this on the thread of the backup.
        let _rule = cold::allow_reads();
        let written = snapshot.resolved(&decided).and_then(|it| it.write(&mut bytes));
        let bytes = written.map(|_| Box::new(SnapshotInMemory(bytes)) as Box<dyn SnapshotBytes>);
        self.inbox.push(GroupInput::SnapshotWritten(id, bytes.map_err(|it| it.to_string())));
    }

    fn call(&mut self, address: &str, number: u64, bytes: Bytes) {
        self.output.sent.push(Sent::Call(address.to_owned(), number, bytes));
    }

    fn respond(&mut self, way: LinkId, number: u64, bytes: Bytes) {
        self.output.sent.push(Sent::Response(way, number, bytes));
    }

    fn log(&mut self, line: String) {
        self.output.lines.push(line);
    }

    fn fail(&mut self, reason: String) {
        self.output.failure = Some(reason);
    }
}

/// The numbers whose change wakes the thread.
fn revisions(process: &Process) -> (u64, u64, Term) {
    let store = process.writer.store();
    (store.layout_revision(), store.metadata().gossip_revision(), process.writer.applied().term)
}

impl Node<'_> {
    /// Gives a process that has just started its thread, if the world is one group of several.
    pub(super) fn start_groups(&mut self) {
        let id = self.machine.id;
        let (Some(membership), Some(process)) = (&self.membership, &mut self.machine.process)
        else {
            return;
        };
        let settings = GroupSettings { id, boot: process.life, ..membership.settings.clone() };
        let thread = GroupThread::new(settings);
        process.shell.set_forwarder(Arc::clone(&thread.inbox) as _);
        process.groups = Some(Box::new(thread));
    }

    /// The thread wakes up.
    pub fn work_for_groups(&mut self) {
        let now = self.scheduler.now();
        let process = self.machine.process.as_mut();
        let Some(thread) = process.and_then(|it| it.groups.as_mut()) else { return };
        // An earlier turn has done the work of this one.
        if thread.turn_at.take_if(|turn_at| *turn_at <= now).is_none() {
            return;
        }
        let output = self.turn_for_groups().unwrap_or_default();
        for line in output.lines {
            if line.starts_with("Transaction ") && line.contains("is aborted") {
                self.coverage.groups.count("aborts reported in a node's log");
            }
            self.note([50, 0, 0], || format!("-- {line}"));
        }
        for sent in output.sent {
            if let Sent::Call(_, number, bytes) | Sent::Response(_, number, bytes) = &sent {
                // Only the length: the order of the keys of a slot is that of a hash table.
                self.note([51, *number, bytes.len() as u64], || words::sent(&sent));
            }
            if let Some(membership) = &mut self.membership {
                membership.outbox.push((self.position, sent));
            }
        }
        for job in output.loads {
            self.threads().submit_read(job, ReadOwner::Groups);
        }
        if let Some(reason) = output.failure {
            self.journal.fail("a new group enters its cluster", reason);
        }
        self.threads().wake_loops();
        self.threads().wake_search();
    }

    /// One turn of the thread.
    fn turn_for_groups(&mut self) -> Option<Output> {
        let group = self.membership.as_ref()?.place;
        let address_of = &|id: NodeId| Address { group, node: position_of(id) }.text();
        let id = self.machine.id;
        let limits = self.plan.limits.clone();
        let notifies = self.plan.notifying_node == Some(self.position);
        let server_info = &|| with_notifications(server_info(id, &limits), notifies);
        let clock = UnixTime(self.wall() / 1_000);
        let mutant = self.mutant;
        self.turn(|process, now| {
            let seen = revisions(process);
            let store = &process.writer.store();
            let Process { shell, scripts, search, pops, groups, writer, feed, woken, .. } = process;
            let GroupThread {
                groups,
                inbox,
                due,
                seen: before,
                seen_since,
                spoilt_since,
                hold,
                wanted_events,
                notifications,
                invalidations,
                ..
            } = groups.as_deref_mut()?;
            if mem::replace(before, seen) != seen {
                *seen_since = now;
                // Slots may have come or gone.
                pops.get_mut().all_changed();
            }
            let inputs = mem::take(&mut *inbox.0.lock());
            let mut all = Output::default();
            let scripts = scripts.get_mut();
            let output = &mut all;
            let turn = &mut Turn {
                shell,
                scripts,
                search: search.get_mut(),
                pops: pops.get_mut(),
                store,
                writer,
                feed,
                wanted_events: *wanted_events,
                inbox,
                woken,
                server_info,
                address_of,
                now,
                clock,
                mutant,
                output,
            };
            take_back(mutant, turn, seen_since);
            decide_alone(mutant, turn, spoilt_since);
            let inputs = inputs.into_iter().map(|input| hide_arrivals(mutant, input));
            let while_suspended = mutant.filter(|_| turn.scripts.suspended(false) > 0);
            let inputs = inputs.map(|input| hide_versions(while_suspended, input));
            let spoil = |input| spoil_call(mutant, turn, hide_lapse(mutant, hold, input));
            let inputs: Vec<GroupInput> = inputs.filter_map(spoil).collect();
            *due = groups.work(turn, inputs);
            notifications.append(&mut all.notifications);
            invalidations.append(&mut all.invalidations);
            process.own_messages.get_mut().append(&mut all.own_messages);
            Some(all)
        })?
    }
}

impl Threads<'_> {
    /// Lets the thread wake up when there is work for it.
    pub fn wake_groups(&mut self) {
        let Some(process) = &self.machine.process else { return };
        let Some(thread) = &process.groups else { return };
        let has_work = thread.seen != revisions(process)
            || thread.groups.lags(&process.writer.store())
            || !thread.inbox.0.lock().is_empty();
        let due =
            || thread.due.map(|at| self.machine.clock.true_time(at).max(self.scheduler.now()));
        let at = has_work.then_some(self.scheduler.now()).or_else(due);
        let life = process.life;
        let thread = self.machine.process.as_mut().and_then(|it| it.groups.as_mut());
        if let (Some(at), Some(thread)) = (at, thread)
            && thread.turn_at.is_none_or(|turn_at| at < turn_at)
        {
            thread.turn_at = Some(at);
            let late = Duration::from_micros(1 + self.rng.below(self.plan.wake_micros));
            self.scheduler.at(at + late, SimEvent::Groups { node: self.position, life });
        }
    }

    /// A node has applied an entry. Calls may wait for the keys that it has filled.
    pub(super) fn note_filled(&self) {
        let Some(Process { groups: Some(thread), writer, .. }) = &self.machine.process else {
            return;
        };
        let is_seen = self.mutant != Some(Mutant::FilledUnseen);
        if is_seen && thread.groups.has_watchers() && !writer.filled().is_empty() {
            thread.inbox.push(GroupInput::Filled(writer.filled().to_vec()));
        }
        if thread.groups.wants_changes() && !writer.changes().is_empty() {
            let changes = writer.changes().iter().map(Change::without_value).collect();
            thread.inbox.push(GroupInput::Changed(writer.applied().index, changes));
        }
    }
}
