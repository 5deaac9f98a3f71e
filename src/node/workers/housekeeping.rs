//! The thread `housekeeping`, which does the node's small regular jobs: it measures memory, purges
//! the allocator, updates the links, closes idle clients and logs warnings.
//!
//! Some of these jobs read files or wait for locks, and must not delay a Raft heartbeat. But they
//! need its cadence, and some count heartbeats. So the thread `heartbeat` starts one *round* of all
//! jobs after each heartbeat, unless the former round still runs. The next heartbeat carries the
//! round's measurements to the peers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use nodesync_base::types::huge_loads;
use nodesync_protocol::setting;
use nodesync_raft::replica::{Input, Status};
use nodesync_service::{RedisReplicas, RoleReminders, exchange_request_tickets};

use super::defrag;
use crate::clients::idle::IdleWatch;
use crate::clients::silence::LOGIN_TIMEOUT;
use crate::peers::roster::{self, LinkedPeers};
use crate::process::memory::readable_process_bytes;
use crate::process::supervisor::StatusLine;
use crate::server_commands::config_set::follow_system_limit;
use crate::server_commands::eviction::PolicyWatch;
use crate::server_commands::sentinel::watch_master;
use crate::server_commands::users::UserWatch;
use crate::state::pubsub::{release_overdue, remind_of_roles};
use crate::state::queues::ApplyJob;
use crate::state::shared::Shared;
use crate::threading::stop::Fatal;

/// After this time, a node that waits for other members logs it. It logs again when the missing
/// members change.
const WAITS_AFTER: Duration = Duration::from_secs(1);

/// The interval of the jobs that need not run in each round, such as the check for idle clients.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);

/// Runs a round at once, and then one after each heartbeat, until the node ends. `beats` brings the
/// times at which the heartbeats began.
pub fn run(shared: &Arc<Shared>, roster: LinkedPeers, beats: &Receiver<Instant>) {
    let mut housekeeper = Housekeeper::new(shared, roster);
    while !shared.stop.is_set() {
        housekeeper.run_round();
        let ended = Instant::now();
        // Some jobs count on a heartbeat that carries their results before the next round. The
        // thread `heartbeat` drops the sender when it ends.
        if !beats.iter().any(|began| began >= ended) {
            return;
        }
    }
}

/// The state that the jobs keep from one round to the next.
struct Housekeeper<'a> {
    shared: &'a Arc<Shared>,
    roster: LinkedPeers,
    /// The latest value that the replica has got in [`Input::ServesQueries`].
    serves_queries: bool,
    /// The latest value that the replica has got in [`Input::RequestTicket`].
    ticket: Option<u64>,
    /// The time at which the jobs of [`SLOW_INTERVAL`] last ran.
    slow_jobs_at: Instant,
    /// The system's memory limit at that time.
    system_bytes: u64,
    idle: IdleWatch,
    users: UserWatch,
    policies: PolicyWatch,
    reminders: RoleReminders,
    status_line: StatusLine,
    /// `None` once the node has met all members of its first start.
    founding: Option<FoundingWait>,
}

/// The wait of a new data directory for the other members.
struct FoundingWait {
    since: Instant,
    /// The missing members, as last logged.
    logged: Option<String>,
}

impl<'a> Housekeeper<'a> {
    fn new(shared: &'a Arc<Shared>, roster: LinkedPeers) -> Housekeeper<'a> {
        let now = Instant::now();
        Housekeeper {
            shared,
            roster,
            serves_queries: false,
            ticket: None,
            slow_jobs_at: now,
            system_bytes: shared.gauge.system_limit(),
            idle: IdleWatch::default(),
            users: UserWatch::default(),
            policies: PolicyWatch::default(),
            reminders: RoleReminders::default(),
            status_line: StatusLine::default(),
            founding: Some(FoundingWait { since: now, logged: None }),
        }
    }

    fn run_round(&mut self) {
        let shared = self.shared;
        let free = measure_memory(shared);
        tend_memory(shared, free);
        shared.core.send_hints();
        // Even an idle node moves values between memory and disk, and rebuilds a failed index.
        if shared.store.has_cold() || shared.store.indexes().awaits_rebuild() {
            shared.core.send_to_apply(ApplyJob::Tend);
        }
        tend_tiering(shared);
        let worked = shared.store.counters.take_work();
        if worked > 0 {
            shared.core.step([Input::StoreWorked(worked)]);
        }
        if let Err(fatal) = roster::follow(shared, &mut self.roster) {
            stop_for_lack_of_thread(shared, fatal);
        }

        let status = shared.core.status();
        shared.take_samples(&status);
        defrag::begin_if_due(shared, &status);
        shared.store.value_cache().sample_for_peers(status.has_tiered_peer, shared.core.time());
        exchange_tickets(shared, &status, &mut self.ticket);
        if self.serves_queries != shared.serves_queries(&status) {
            self.serves_queries = !self.serves_queries;
            shared.core.step([Input::ServesQueries(self.serves_queries)]);
        }

        close_overdue_logins(shared);
        if self.slow_jobs_at.elapsed() >= SLOW_INTERVAL {
            self.slow_jobs_at = Instant::now();
            let timeout = shared.server_info.config.read(setting::TIMEOUT);
            self.idle.close_idle(&shared.clients, self.slow_jobs_at, timeout);
            wake_replicas(shared);
            tend_memory_each_second(shared, &mut self.system_bytes);
        }
        self.users.look(shared);
        self.policies.look(shared);
        watch_master(shared);
        release_overdue(shared);
        // With `--cluster-enabled no` every node is a master, so an election changes no role.
        let is_sole_master = shared.config.cluster_enabled && status.leader == Some(shared.id);
        if is_sole_master && self.reminders.is_due(shared.clock.now(), status.term) {
            remind_of_roles(shared);
        }

        shared.log_limiter.report();
        self.status_line.refresh(&shared.supervisor, || describe_status(shared));
        self.report_missing_members();
    }

    /// Tells clients and the log which members the first start still waits for.
    fn report_missing_members(&mut self) {
        let Some(wait) = &mut self.founding else { return };
        let awaited = &self.shared.server_info.awaited;
        awaited.set(self.shared.core.unanswered());
        let Some(text) = awaited.text() else {
            // A node that has met all members once never waits again.
            self.founding = None;
            return;
        };
        if wait.since.elapsed() >= WAITS_AFTER && wait.logged.as_ref() != Some(&text) {
            self.shared.log_limiter.warn(&format!("This data directory is new: {text}"));
            wait.logged = Some(text);
        }
    }
}

/// Passes the sizes of the store and of the process to the replica. Returns the free memory if the
/// process is near its limit.
fn measure_memory(shared: &Shared) -> Option<u64> {
    let (stored, data) = (shared.store.memory(), shared.store.bounded_bytes());
    let headroom = shared.gauge.headroom(stored, data, shared.store.working_memory());
    shared.core.step([shared.measure_store(), Input::ProcessMeasured(headroom)]);
    headroom.free
}

/// Closes the connections that have not authenticated in time, and logs them.
fn close_overdue_logins(shared: &Shared) {
    for address in shared.connections.close_overdue_logins(Instant::now()) {
        let lacks = if shared.needs_login() { "AUTH" } else { "end of its handshake" };
        let seconds = LOGIN_TIMEOUT.as_secs();
        let text = format!("Closed a connection from {address}: no {lacks} within {seconds} s");
        shared.log_limiter.warn(&text);
    }
}

/// Wakes the connections of Redis replicas, so that they send their PING even to a silent replica.
fn wake_replicas(shared: &Shared) {
    let ids = shared.feed.read_replicas(RedisReplicas::clients);
    for client in ids.into_iter().filter_map(|id| shared.clients.get(id)) {
        client.wake();
    }
}

/// Lends the memory that the data leaves unused to commands, and enforces the limit of the clients.
/// `free` is the free memory of a process near its limit.
fn tend_memory(shared: &Shared, free: Option<u64>) {
    let (limits, pool) = (shared.memory_limits(), shared.store.working_memory());
    // The gaps between the values may have taken the memory that the data leaves unused.
    let is_taken = free.is_some_and(|free| free as usize + pool.used() < pool.max());
    let stored = shared.store.memory() + huge_loads::bytes();
    pool.set_spare(if is_taken { 0 } else { limits.spare_bytes(stored) });
    pool.tick();
    if free == Some(0) {
        let limit_mb = limits.process >> 20;
        let text = format!("The process is near its limit of {limit_mb} MB: it takes no more data");
        shared.log_limiter.warn(&text);
    }
    shared.clients.check_retained();
    shared.clients.relieve_process();
    shared.clients.end_overdue_turns();
}

/// Adapts to a change of the system's memory limit, which was `system_bytes`. Takes memory back
/// from idle and stalled clients.
fn tend_memory_each_second(shared: &Shared, system_bytes: &mut u64) {
    // A failed read, as without a free descriptor, must not lift the limit.
    if let Some(bytes) = readable_process_bytes()
        && std::mem::replace(system_bytes, bytes) != bytes
    {
        follow_system_limit(shared, bytes);
    }
    if shared.clients.memory.is_tight() {
        shared.loops.trim_idle();
    }
    shared.server_info.limits.long_requests.drop_stalled();
    shared.store.memory.note_stalled_memory();
}

/// Keeps the process of a node with tiering near its `maxmemory`.
fn tend_tiering(shared: &Shared) {
    if !shared.store.has_cold() {
        return;
    }
    // Requests and replies have limits of their own, and must not displace hot values.
    let others = (shared.clients.memory.bytes() + shared.store.working_memory().used()) as u64;
    let mark = shared.store.value_cache().process_mark();
    let measure =
        || mark.map_or(0, |mark| shared.process_size().resident.saturating_sub(mark + others));
    // The allocator would keep the pages of demoted values for seconds.
    if measure() > 0 {
        shared.gauge.reclaim();
    }
    shared.store.value_cache().note_process_excess(measure());
}

/// Stops or restarts a node that cannot start the thread of a link.
///
/// Under `ulimit` the allocator may keep the addresses of its peak, and leave none for a stack. A
/// restart frees them, and starts the threads of all links first.
fn stop_for_lack_of_thread(shared: &Shared, fatal: Fatal) {
    if shared.store.working_memory().has_address_limit() {
        shared.stop.restart(fatal);
    } else {
        shared.stop.fail(fatal);
    }
}

/// Passes the tickets for long requests between the heartbeats and this node's queue.
fn exchange_tickets(shared: &Shared, status: &Status, announced: &mut Option<u64>) {
    let ticket = exchange_request_tickets(status, &shared.server_info.limits);
    if std::mem::replace(announced, ticket) != ticket {
        shared.core.step([Input::RequestTicket(ticket)]);
    }
}

/// The state of the node in one line, for `systemctl status`.
fn describe_status(shared: &Shared) -> String {
    let status = shared.core.status();
    format!(
        "{}; leader: {}; members: {}; applied index: {}",
        status.role.as_str(),
        status.leader.map_or("none".into(), |leader| leader.to_string()),
        status.peers.len() + 1,
        shared.store.applied()
    )
}
