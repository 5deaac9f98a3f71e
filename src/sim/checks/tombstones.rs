//! The promises about tombstones while a member stays dead: they cause no OOM, they go, and WATCH
//! notices a deletion after its tombstone has gone. No purge passes the writes of a live member.

use nodesync_base::types::Record;
use nodesync_raft::replica::Message;

use crate::features::Feature;
use crate::linearizability::Seen;
use crate::node::memory::logical_memory;
use crate::stage::{RECOVERY_MAX, Stage};
use crate::state::SimEvent;

/// The memory that the nodes get beside their data, in bytes.
const FREE_BYTES: u64 = 120_000;

/// The keys of one DEL. Their names must fit the shortest limit on a request.
const KEYS_PER_REQUEST: u64 = 24;

/// A DEL of the keys with numbers from `first` on.
fn deletion(first: u64) -> String {
    let keys: String = (first..first + KEYS_PER_REQUEST).map(|it| format!(" {it:x}:")).collect();
    format!("DEL{keys}")
}

/// In calm, with the first node dead, a client deletes more keys than would fit into memory.
pub(super) fn work_beside_a_dead_member(stage: &mut impl Stage) {
    if !stage.plan().has(Feature::Tombstones)
        || stage.nodes().len() < 3
        || stage.view().source.is_some()
    {
        return;
    }
    stage.wait("all nodes follow the highest again", RECOVERY_MAX, |view| {
        view.all_serve_under_the_highest()
            && view.requested.are_settled(view.scheduler.now())
            && view.oracle.members().level().rules().has_deletion_history
            && view.all_drained()
    });
    // A follower may lose results, because a snapshot can overtake their entries.
    let node = stage.nodes().len() - 1;
    let Some(process) = stage.nodes()[node].process.as_ref().filter(|_| !stage.has_failed()) else {
        return;
    };
    let store = process.writer.store();
    stage.plan_mut().calm_memory_max = logical_memory(&store) + FREE_BYTES;
    if !stage.plan().has_short_horizon() {
        purge_beside_an_undrained_write(stage);
    }
    stage.node(0).kill();
    let [worker, aborted, spared] = [(); 3].map(|()| stage.new_client(node));
    let lines = [
        (aborted, "WATCH visitor"),
        (spared, "WATCH nobody"),
        (worker, "SET visitor 1"),
        (worker, "DEL visitor"),
        // This one finds nothing. Its tombstone must pass the first deletion on to the history.
        (worker, "DEL visitor"),
    ];
    let is_watched = lines.into_iter().all(|(client, line)| stage.call(client, line).is_ok());
    delete_many_keys(stage, worker);
    // Some seeds purge only 16 of the thousands at each heartbeat.
    stage.wait("tombstones go while a member is dead", RECOVERY_MAX, |_| {
        store.stats().tombstones < KEYS_PER_REQUEST
    });
    if is_watched && commits(stage, aborted) == Some(true) {
        stage.fail("WATCH notices a key that has come and gone", format!("#{node}"));
    }
    if is_watched && commits(stage, spared) == Some(false) {
        stage.fail("WATCH ignores the deletions of other keys", format!("#{node}"));
    }
    stage.plan_mut().calm_memory_max = 0;
    stage.schedule(stage.now(), SimEvent::Start(0));
    stage.wait("the dead member returns", RECOVERY_MAX, |view| view.all_serve_under_the_highest());
    // Until then an idle log gets checkpoints.
    stage.call(worker, "DEL next-job").ok();
    stage.wait("the last tombstone goes", RECOVERY_MAX, |_| store.stats().tombstones == 0);
}

/// Tombstones outgrow their budget while only a live follower holds an eventual write.
fn purge_beside_an_undrained_write(stage: &mut impl Stage) {
    let holder = 0;
    let leader = stage.nodes().len() - 1;
    let pause = stage.plan().settings.election_timeout * 3;
    // A node that hears no peer stamps writes itself. Its heartbeats keep it alive.
    for peer in 1..=leader {
        stage.links(peer).set_loss(holder, Some(|_| true));
        stage.links(holder).set_loss(peer, Some(|it| matches!(it.message, Message::Spread(_))));
    }
    stage.pass(pause);
    let [writer, worker] = [holder, leader].map(|node| stage.new_client(node));
    let is_acknowledged = stage.call(writer, "WITH eventual SET undrained 1").is_ok();
    (1..=leader).for_each(|peer| stage.links(peer).set_loss(holder, None));
    stage.pass(pause);
    // Only an eventual write takes the versions of the log to the time of day.
    stage.call(worker, "WITH eventual SET later 1").ok();
    stage.call(worker, &deletion(0)).ok();
    stage.pass(pause);
    (1..=leader).for_each(|peer| stage.links(holder).set_loss(peer, None));
    stage.wait("the held write drains", RECOVERY_MAX, |view| {
        view.all_serve_under_the_highest() && view.all_drained()
    });
    if is_acknowledged && matches!(stage.call(worker, "GET undrained"), Ok(Seen::Nil)) {
        stage.fail("no write comes too late", format!("#{holder} was alive"));
    }
}

/// Makes tombstones, and tries a write after each batch of them.
fn delete_many_keys(stage: &mut impl Stage, client: usize) {
    let count = stage.plan().calm_memory_max * 3 / 2 / Record::OVERHEAD_BYTES;
    for first in (0..count).step_by(KEYS_PER_REQUEST as usize) {
        stage.call(client, &deletion(first)).ok();
        if stage.call(client, "SET next-job 1").is_err_and(|text| text.starts_with("OOM")) {
            return stage.fail("tombstones cause no OOM", format!("after {first} deletions"));
        }
    }
}

/// Whether a client's transaction commits; `None` if its result is unknown.
fn commits(stage: &mut impl Stage, client: usize) -> Option<bool> {
    stage.call(client, "MULTI").ok();
    stage.call(client, "SET watcher 1").ok();
    stage.call(client, "EXEC").ok();
    let reply = &stage.view().load.clients[client].replies;
    reply.starts_with(b"*").then(|| !reply.starts_with(b"*-1"))
}
