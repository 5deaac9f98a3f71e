//! The heartbeat, election and drain threads. Each waits for one deadline of the replica and then
//! raises the alarm. The replica decides what to do.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Select};
use nodesync_base::types::huge_loads;
use nodesync_protocol::setting;
use nodesync_raft::replica::{Alarm, Input, Status};
use nodesync_service::{RedisReplicas, RoleReminders, exchange_request_tickets};

use super::defrag;
use crate::clients::strangers::LOGIN_TIMEOUT;
use crate::peers::roster::{self, Roster};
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

/// The interval between two checks for idle clients, whose time-out is in seconds.
const IDLE_STEP: Duration = Duration::from_secs(1);

/// Raises the heartbeat alarm until the node ends. This thread also does regular work: it passes
/// the wall clock and the store's memory to the replica, sends access hints, updates the links when
/// the members change, closes clients that are idle or whose users have changed, announces a new
/// master to clients, and logs missing members, eviction policies and repeated warnings.
pub fn run_heartbeat(shared: &Arc<Shared>, mut roster: Roster, stopped: &Receiver<()>) {
    let started = Instant::now();
    let (mut is_founding, mut told, mut looked_at) = (true, None, started);
    let (mut users, mut status_line) = (UserWatch::default(), StatusLine::default());
    let (mut policies, mut reminders) = (PolicyWatch::default(), RoleReminders::default());
    let (mut serves_queries, mut ticket) = (false, None);
    let mut system_bytes = shared.gauge.system_limit();
    while !shared.stop.is_set() {
        // A note ends the node; otherwise the deadline has passed. Both need no check here, because
        // an early heartbeat does no harm.
        sleep_until(shared.core.watch(Alarm::Heartbeat), stopped);
        let (stored, data) = (shared.store.memory(), shared.store.bounded_bytes());
        let headroom = shared.gauge.headroom(stored, data, shared.store.working_memory());
        let store = shared.measure_store();
        let process = Input::ProcessMeasured(headroom);
        shared.core.step_with_clock([store, process, Input::Alarm(Alarm::Heartbeat)]);
        tend_memory(shared, headroom.free);
        shared.core.send_hints();
        tend_tiering(shared);
        let worked = shared.store.counters.take_work();
        if worked > 0 {
            shared.core.step([Input::StoreWorked(worked)]);
        }
        if let Err(fatal) = roster::follow(shared, &mut roster) {
            stop_for_lack_of_thread(shared, fatal);
        }
        let status = shared.core.status();
        shared.take_samples(&status);
        defrag::begin_if_due(shared, &status);
        shared.store.value_cache().sample_for_peers(status.has_tiered_peer, shared.core.time());
        exchange_tickets(shared, &status, &mut ticket);
        if serves_queries != shared.serves_queries(&status) {
            serves_queries = !serves_queries;
            shared.core.step([Input::ServesQueries(serves_queries)]);
        }
        for address in shared.connections.close_overdue_logins(Instant::now()) {
            let lacks = if shared.needs_login() { "AUTH" } else { "end of its handshake" };
            let seconds = LOGIN_TIMEOUT.as_secs();
            let text = format!("Closed a connection from {address}: no {lacks} within {seconds} s");
            shared.log_limiter.warn(&text);
        }
        if looked_at.elapsed() >= IDLE_STEP {
            looked_at = Instant::now();
            close_idle(shared);
            wake_replicas(shared);
            tend_memory_each_second(shared, &mut system_bytes);
        }
        users.look(shared);
        policies.look(shared);
        watch_master(shared);
        release_overdue(shared);
        // With `--cluster-enabled no` every node is a master, so an election changes no role.
        let is_sole_master = shared.config.cluster_enabled && status.leader == Some(shared.id);
        if is_sole_master && reminders.is_due(shared.clock.now(), status.term) {
            remind_of_roles(shared);
        }
        shared.log_limiter.report();
        status_line.refresh(&shared.supervisor, || described(shared));
        if is_founding {
            let text = waits_for_members(shared);
            is_founding = text.is_some();
            if started.elapsed() >= WAITS_AFTER && text != told {
                let news = text.iter().map(|text| format!("This data directory is new: {text}"));
                news.for_each(|news| shared.log_limiter.warn(&news));
                told = text;
            }
        }
    }
}

/// Lets the replicas of Redis get their PING, also those that acknowledge nothing.
fn wake_replicas(shared: &Shared) {
    let ids = shared.feed.read_replicas(RedisReplicas::clients);
    for client in ids.into_iter().filter_map(|id| shared.clients.get(id)) {
        client.wake();
    }
}

/// Gives the pool its spare memory, and bounds that of the clients. `free` is the measurement of a
/// process near its limit.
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

/// Follows the system's limit, which was `system_bytes`, and takes memory back from idle and
/// stalled clients.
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

/// Lets an idle node promote and demote too, and keeps the process near its `maxmemory`.
fn tend_tiering(shared: &Shared) {
    if !shared.store.has_cold() {
        return;
    }
    shared.core.send_to_apply(ApplyJob::Tend);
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

/// Under `ulimit` the allocator may keep the addresses of its peak, and leave none for a stack.
/// A restart frees them, and starts the threads of all links first.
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

/// Sleeps until the deadline, or until a note comes.
fn sleep_until(deadline: Instant, notes: &Receiver<()>) {
    // A node keeps running when a program drops its handle, which holds the only sender.
    if notes.recv_deadline(deadline) == Err(RecvTimeoutError::Disconnected) {
        std::thread::sleep(deadline.saturating_duration_since(Instant::now()));
    }
}

/// The state of the node in one line, for `systemctl status`.
fn described(shared: &Shared) -> String {
    let status = shared.core.status();
    format!(
        "{}; leader: {}; members: {}; applied index: {}",
        status.role.as_str(),
        status.leader.map_or("none".into(), |leader| leader.to_string()),
        status.peers.len() + 1,
        shared.store.applied()
    )
}

/// Closes clients that have been idle for the setting `timeout`, in seconds. 0 means never.
fn close_idle(shared: &Shared) {
    let timeout = shared.server_info.config.read(setting::TIMEOUT);
    if !timeout.is_zero() {
        shared.clients.close_idle(timeout);
    }
}

/// The members that the first start still waits for, as text for clients. `None` if it waits for
/// none. A node that has met all of them once never waits again.
fn waits_for_members(shared: &Shared) -> Option<String> {
    let awaited = &shared.server_info.awaited;
    awaited.set(shared.core.unanswered());
    awaited.text()
}

/// Raises `alarm` until the node ends. A note in `sooner` says that its deadline is now earlier.
pub fn run(shared: &Shared, alarm: Alarm, sooner: &Receiver<()>) {
    // `recv_deadline` spins and yields before it sleeps. A `Select` does not.
    let mut select = Select::new();
    select.recv(sooner);
    while !shared.stop.is_set() {
        match select.select_deadline(shared.core.watch(alarm)).map(|note| note.recv(sooner)) {
            // The deadline has changed: read it again.
            Ok(Ok(())) => {}
            Ok(Err(_disconnected)) => return,
            Err(_timeout) => shared.core.step([Input::Alarm(alarm)]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heartbeat_thread_of_a_dropped_node_does_not_spin() {
        let (_, notes) = crossbeam_channel::bounded(1);
        let deadline = Instant::now() + Duration::from_millis(50);
        sleep_until(deadline, &notes);
        assert!(Instant::now() >= deadline);
    }
}
