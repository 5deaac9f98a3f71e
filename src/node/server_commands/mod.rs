//! Commands such as INFO, CLIENT LIST and CONFIG SET concern the node itself, and need no key. A
//! connection cannot answer them from the store, so it makes a [`NodeRequest`]. [`answer`]
//! dispatches each such request to the file that serves it.
//!
//! | file | commands |
//! |---|---|
//! | `info` | INFO, ROLE, NODES, LEADER, MEMORY, the lines of CLIENT LIST, the view of CLUSTER |
//! | `config_set` | CONFIG SET |
//! | `eviction` | no command: logs the eviction policies, and warns of an ignored flag |
//! | `members` | MEMBER |
//! | `migrate` | MIGRATE |
//! | `sentinel` | SENTINEL, and its events |
//! | `backup` | BACKUP |
//! | `backup_writer` | the thread that encodes the file of BACKUP or SYNC |
//! | `sync` | SYNC, for `redis-cli --rdb` |
//! | `save` | SAVE, BGSAVE |
//! | `acl_file` | ACL LOAD, ACL SAVE |
//! | `users` | ACL GENPASS, and what follows on this node when users change |

pub mod acl_file;
pub mod backup;
pub mod backup_writer;
pub mod config_set;
pub mod eviction;
pub mod info;
pub mod members;
pub mod migrate;
mod save;
pub mod sentinel;
mod sync;
pub mod users;

use std::sync::Arc;
use std::time::Duration;

use config_set::configure;
use info::usage::{client_line, memory_doctor, memory_stats};
use info::{groups, host_and_port, info, leader, nodes, role, shard};
use nodesync_base::clock::wall_micros;
use nodesync_base::platform::own_process::processor_seconds;
use nodesync_base::types::{Database, NodeId};
use nodesync_protocol::{NodeRequest, Reply, Tracking};
use nodesync_raft::replica::Input;
use users::new_password;

use crate::clients::registry::ConnectedClient;
use crate::links::link::LinkNote;
use crate::state::pubsub;
use crate::state::shared::Shared;

/// The most key names that CLUSTER GETKEYSINSLOT returns. Other clients wait while the names are
/// gathered.
const SLOT_NAMES_MAX: usize = 100_000;

/// Answers a request of `client` to its node.
#[expect(clippy::too_many_lines, reason = "one flat match")]
pub fn answer(shared: &Shared, client: &Arc<ConnectedClient>, request: &NodeRequest) -> Reply {
    let (clients, statistics) = (&shared.clients, &shared.statistics);
    match request {
        NodeRequest::Role => role(shared),
        NodeRequest::Sentinel(query) => sentinel::answer(shared, client, *query),
        NodeRequest::Info { sections, .. } if client.latest().1.is_at_sentinel_port => {
            sentinel::info(shared, client, sections)
        }
        NodeRequest::KillScript { is_function } => {
            shared.scripts.kill(shared.clock.now(), &client.latest().1.user, *is_function)
        }
        NodeRequest::FunctionStats => {
            let user = client.latest().1.user;
            shared.scripts.function_stats(shared.clock.now(), &user, &shared.store.libraries())
        }
        NodeRequest::ClientList(filter) => {
            let listed = clients.find(filter, client);
            Reply::Verbatim(listed.iter().map(|listed| client_line(listed, client)).collect())
        }
        NodeRequest::ClientInfo => Reply::Verbatim(client_line(client, client)),
        NodeRequest::Kill { victims, is_one } => match clients.kill(client, victims) {
            0 if *is_one => Reply::error("ERR No such client"),
            _ if *is_one => Reply::OK,
            killed => Reply::Integer(killed),
        },
        NodeRequest::Pause { timeout_ms, only_writes } => {
            let now = shared.clock.now();
            clients.pause.begin(now, (now + Duration::from_millis(*timeout_ms), *only_writes));
            Reply::OK
        }
        NodeRequest::Unpause => {
            clients.unpause();
            Reply::OK
        }
        NodeRequest::Unblock(id, how) => {
            let was_blocked = clients.get(*id).is_some_and(|client| client.unblock(*how));
            Reply::Integer(was_blocked.into())
        }
        NodeRequest::Stop => {
            shared.stop.ask();
            Reply::OK
        }
        NodeRequest::Backup => backup::prepare(shared, client),
        NodeRequest::BackupCluster => backup::prepare_cluster(shared, client),
        NodeRequest::BackupRead => backup::read(shared, client),
        NodeRequest::Rdb(content) => sync::next_piece(shared, client, *content),
        NodeRequest::Save { stops, .. } => save::begin(shared, *stops),
        NodeRequest::SaveResult(number, waits) => save::result(shared, *number, *waits),
        NodeRequest::Configure(changes) => configure(shared, changes),
        NodeRequest::ResetStatistics => {
            statistics.reset();
            shared.executions.reset_sums();
            clients.reset_counters();
            shared.defrag.lock().reset_counters();
            Reply::OK
        }
        NodeRequest::SlowLog { count, stages } => shared.executions.slow(*count, *stages),
        NodeRequest::SlowExecutions(count) => shared.executions.slow_with_execution(*count),
        NodeRequest::SlowTransactions(count) => statistics.transactions.log(*count),
        NodeRequest::SlowLogLen => shared.executions.slow_len(),
        NodeRequest::ResetSlowLog => {
            shared.executions.reset_log();
            statistics.transactions.reset_log();
            Reply::OK
        }
        NodeRequest::LargeLog(part, count) => shared.executions.large(*part, *count),
        NodeRequest::LargeLogLen(part) => shared.executions.large_len(*part),
        NodeRequest::ResetLargeLog(part) => {
            shared.executions.reset_large(*part);
            Reply::OK
        }
        NodeRequest::TakeSnapshot => take_snapshot(shared),
        NodeRequest::LatencyHistogram { names } => statistics.histograms(names),
        NodeRequest::LatencyLatest => statistics.latest(),
        NodeRequest::LatencyHistory { event } => statistics.history(event),
        NodeRequest::ResetLatency { events } => statistics.reset_events(events),
        NodeRequest::LatencyDoctor => statistics.doctor(),
        NodeRequest::HotKeys(query) => statistics.hot_keys.answer(*query, processor_seconds),
        NodeRequest::MemoryStats => memory_stats(shared),
        NodeRequest::MemoryDoctor => memory_doctor(shared),
        NodeRequest::Publish(_) => pubsub::answer(shared, request),
        NodeRequest::Track(tracking) => track(shared, client, tracking.as_ref(), false),
        NodeRequest::TrackAhead(tracking) => track(shared, client, Some(tracking), true),
        NodeRequest::EndFormerTracking => {
            shared.core.caches.end_former(client);
            Reply::OK
        }
        NodeRequest::TrackingInfo { has_caching_call } => {
            shared.core.caches.describe(client, *has_caching_call)
        }
        NodeRequest::AclFile { saves } => acl_file::answer(shared, *saves),
        NodeRequest::NewPassword { digits } => new_password(*digits),
        NodeRequest::Links { peer, are_cut } => cut_links(shared, *peer, *are_cut),
        NodeRequest::Members => members::list(shared, |id| host_and_port(shared, id)),
        NodeRequest::Groups => groups::list(shared),
        NodeRequest::SlotMemory(slots) => {
            let memory = shared.store.slots.memory_by_slot(*slots).into_iter();
            Reply::Array(memory.map(|bytes| Reply::Integer(bytes.cast_signed())).collect())
        }
        NodeRequest::Founders => members::founders(shared),
        NodeRequest::ConfirmMove => members::confirm_move(shared),
        request => describe(shared, request).unwrap_or_else(|| {
            debug_assert!(false, "the connection answers this itself");
            Reply::Integer(0)
        }),
    }
}

/// Answers a request that a script may make too, because it changes nothing and concerns no client.
/// `None` for all other requests.
pub fn describe(shared: &Shared, request: &NodeRequest) -> Option<Reply> {
    Some(match request {
        NodeRequest::Info { sections, database } => {
            Reply::Verbatim(info(shared, sections, *database))
        }
        NodeRequest::Leader => Reply::leader(leader(shared)),
        NodeRequest::LastSave => Reply::Integer(shared.saves.status().saved_at.cast_signed()),
        NodeRequest::Nodes => nodes(shared),
        NodeRequest::Shard(query) => shard::answer(shared, *query),
        NodeRequest::KeysInSlot { database, slot, listed } => {
            keys_in_slot(shared, *database, *slot, *listed)
        }
        NodeRequest::Time => Reply::time(Duration::from_micros(wall_micros())),
        NodeRequest::ActiveChannels { .. }
        | NodeRequest::Listeners { .. }
        | NodeRequest::Patterns => pubsub::answer(shared, request),
        _ => return None,
    })
}

/// BGREWRITEAOF. The replies are Redis's.
fn take_snapshot(shared: &Shared) -> Reply {
    let before = shared.core.status();
    if before.is_taking_snapshot {
        return Reply::error("ERR Background append only file rewriting already in progress");
    }
    shared.core.step([Input::TakeSnapshot]);
    let after = shared.core.status();
    if !after.is_taking_snapshot && after.snapshot < before.commit {
        return Reply::error("ERR Can't execute an AOF background rewriting: see the node's log");
    }
    Reply::Simple("Background append only file rewriting started")
}

/// CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT.
fn keys_in_slot(shared: &Shared, database: Database, slot: u16, listed: Option<usize>) -> Reply {
    let view = shared.store.newest_view(shared.core.time());
    let held = view.count_in_slot(database, slot);
    let Some(count) = listed else { return Reply::Integer(held.cast_signed()) };
    if count.min(held as usize) > SLOT_NAMES_MAX {
        return Reply::error(format!(
            "ERR more than {SLOT_NAMES_MAX} keys: ask for fewer, or SCAN"
        ));
    }
    Reply::Array(view.names_in_slot(database, slot, count).into_iter().map(Reply::Bulk).collect())
}

/// CLIENT TRACKING: sets the client's options, unless the client to redirect to does not exist.
/// With `is_ahead`, the former options also hold until `EndFormerTracking`.
fn track(
    shared: &Shared,
    client: &Arc<ConnectedClient>,
    tracking: Option<&Tracking>,
    is_ahead: bool,
) -> Reply {
    let redirect = tracking.and_then(|tracking| tracking.redirect);
    let other = redirect.and_then(|id| shared.clients.get(id));
    if redirect.is_some() && other.is_none() {
        return Reply::error("ERR The client ID you want redirect to does not exist");
    }
    match tracking.cloned() {
        Some(tracking) if is_ahead => shared.core.caches.overlap(client, other, tracking),
        tracking => shared.core.caches.track(client, other, tracking),
    }
    if shared.core.caches.has_prefixes() && shared.store.has_groups() {
        shared.groups.poke();
    }
    Reply::OK
}

/// DEBUG LINK: cuts or heals the link to one peer, or the links to all peers.
fn cut_links(shared: &Shared, peer: Option<NodeId>, are_cut: bool) -> Reply {
    if !shared.config.is_lab {
        return Reply::error("ERR links can be cut on nodes that were started with --lab yes");
    }
    let (_, peers) = shared.core.peers();
    let chosen: Vec<NodeId> =
        peers.into_iter().filter(|id| peer.is_none_or(|peer| peer == *id)).collect();
    if chosen.is_empty() {
        return Reply::error("ERR there is no such peer");
    }
    shared.links.set_cut(&chosen, are_cut);
    for link in chosen.iter().filter_map(|peer| shared.core.link(*peer)) {
        link.note(LinkNote::Reconnect);
    }
    Reply::OK
}
