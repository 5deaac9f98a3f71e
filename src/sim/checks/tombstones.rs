//! The promises about tombstones while a member stays dead: they cause no OOM, they go, and WATCH
//! notices a deletion after its tombstone has gone. No purge passes the writes of a live member.

use nodesync_base::types::Record;
use nodesync_raft::replica::Message;

use super::ending::RECOVERY_MAX;
use crate::clients::memory::logical_memory;
use crate::features::Feature;
use crate::linearizability::Seen;
use crate::state::{Death, SimEvent};
use crate::world::World;

/// The memory that the nodes get beside their data, in bytes.
const FREE_BYTES: u64 = 120_000;

/// The keys of one DEL. Their names must fit the shortest limit on a request.
const KEYS_PER_REQUEST: u64 = 24;

/// A DEL of the keys with numbers from `first` on.
fn deletion(first: u64) -> String {
    let keys: String = (first..first + KEYS_PER_REQUEST).map(|it| format!(" {it:x}:")).collect();
    format!("DEL{keys}")
}

impl World {
    /// In calm, with the first node dead, a client deletes more keys than would fit into memory.
    pub fn work_beside_a_dead_member(&mut self) {
        if !self.plan.has(Feature::Tombstones) || self.nodes.len() < 3 || self.source.is_some() {
            return;
        }
        self.wait("all nodes follow the highest again", RECOVERY_MAX, |world| {
            world.all_serve_under_the_highest()
                && world.requested.are_settled(world.scheduler.now())
                && world.oracle.members().level().rules().has_deletion_history
                && world.all_drained()
        });
        // A follower may lose results, because a snapshot can overtake their entries.
        let node = self.nodes.len() - 1;
        let Some(process) = self.nodes[node].process.as_ref().filter(|_| !self.has_failed()) else {
            return;
        };
        let store = process.writer.store();
        self.plan.calm_memory_max = logical_memory(&store) + FREE_BYTES;
        if !self.plan.has_short_horizon() {
            self.purge_beside_an_undrained_write();
        }
        self.die(0, Death::Killed);
        self.note_loss(0, false);
        let [worker, aborted, spared] = [(); 3].map(|()| self.add_reader(node));
        let lines = [
            (aborted, "WATCH visitor"),
            (spared, "WATCH nobody"),
            (worker, "SET visitor 1"),
            (worker, "DEL visitor"),
            // This one finds nothing. Its tombstone must pass the first deletion on to the history.
            (worker, "DEL visitor"),
        ];
        let is_watched = lines.into_iter().all(|(client, line)| self.call(client, line).is_ok());
        self.delete_many_keys(worker);
        // Some seeds purge only 16 of the thousands at each heartbeat.
        self.wait("tombstones go while a member is dead", RECOVERY_MAX, |_| {
            store.stats().tombstones < KEYS_PER_REQUEST
        });
        if is_watched && self.commits(aborted) == Some(true) {
            self.fail("WATCH notices a key that has come and gone", format!("#{node}"));
        }
        if is_watched && self.commits(spared) == Some(false) {
            self.fail("WATCH ignores the deletions of other keys", format!("#{node}"));
        }
        self.plan.calm_memory_max = 0;
        self.scheduler.at_once(SimEvent::Start(0));
        self.wait("the dead member returns", RECOVERY_MAX, World::all_serve_under_the_highest);
        // Until then an idle log gets checkpoints.
        self.call(worker, "DEL next-job").ok();
        self.wait("the last tombstone goes", RECOVERY_MAX, |_| store.stats().tombstones == 0);
    }

    /// Tombstones outgrow their budget while only a live follower holds an eventual write.
    fn purge_beside_an_undrained_write(&mut self) {
        let holder = 0;
        let leader = self.nodes.len() - 1;
        let pause = self.plan.settings.election_timeout * 3;
        // A node that hears no peer stamps writes itself. Its heartbeats keep it alive.
        for peer in 1..=leader {
            self.network.set_loss(peer, holder, Some(|_| true));
            self.network.set_loss(
                holder,
                peer,
                Some(|it| matches!(it.message, Message::Spread(_))),
            );
        }
        self.pass(pause);
        let [writer, worker] = [holder, leader].map(|node| self.add_reader(node));
        let is_acknowledged = self.call(writer, "WITH eventual SET undrained 1").is_ok();
        (1..=leader).for_each(|peer| self.network.set_loss(peer, holder, None));
        self.pass(pause);
        // Only an eventual write takes the versions of the log to the time of day.
        self.call(worker, "WITH eventual SET later 1").ok();
        self.call(worker, &deletion(0)).ok();
        self.pass(pause);
        (1..=leader).for_each(|peer| self.network.set_loss(holder, peer, None));
        self.wait("the held write drains", RECOVERY_MAX, |world| {
            world.all_serve_under_the_highest() && world.all_drained()
        });
        if is_acknowledged && matches!(self.call(worker, "GET undrained"), Ok(Seen::Nil)) {
            self.fail("no write comes too late", format!("#{holder} was alive"));
        }
    }

    /// Makes tombstones, and tries a write after each batch of them.
    fn delete_many_keys(&mut self, client: usize) {
        let count = self.plan.calm_memory_max * 3 / 2 / Record::OVERHEAD_BYTES;
        for first in (0..count).step_by(KEYS_PER_REQUEST as usize) {
            self.call(client, &deletion(first)).ok();
            if self.call(client, "SET next-job 1").is_err_and(|text| text.starts_with("OOM")) {
                return self.fail("tombstones cause no OOM", format!("after {first} deletions"));
            }
        }
    }

    /// Whether a client's transaction commits; `None` if its result is unknown.
    fn commits(&mut self, client: usize) -> Option<bool> {
        self.call(client, "MULTI").ok();
        self.call(client, "SET watcher 1").ok();
        self.call(client, "EXEC").ok();
        let reply = &self.load.clients[client].replies;
        reply.starts_with(b"*").then(|| !reply.starts_with(b"*-1"))
    }
}
