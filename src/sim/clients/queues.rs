//! Clients use collections: queues of all types, counters in a hash, and keys that change their
//! type.
//!
//! Each element is put into its queue once, so that the history of a queue can be judged
//! ([`queue`](crate::linearizability::queue)). At the end a client looks at what is left.

use super::handle::Clients;
use crate::features::Feature;
use crate::linearizability::queue::QueueKind::{List, Set, SortedSet, Stream};
use crate::linearizability::queue::QueueStep;
use crate::linearizability::{Action, Seen};
use crate::scheduler::short_delay;
use crate::state::{QUEUES, SimEvent, in_own_database};

/// A client that waits for an element may leave within this time.
const LEAVE_WITHIN_MS: u64 = 60;

impl Clients<'_> {
    /// A client uses a queue, or a counter in a hash.
    pub(super) fn use_collections(&mut self, client: usize) {
        let own_time = self.scheduler.now().0 / 500_000;
        // It has begun to work on an element.
        if let Some((kind, key, name)) = self.load.clients[client].work.take() {
            let step = QueueStep::ending(kind, name, self.rng.chance(2, 3));
            self.send_requests(client, vec![(key, Action::Queue(kind, step))], false);
            return;
        }
        let kind = match self.rng.below(8) {
            0..2 => {
                let key = format!("h{own_time}/{}", self.rng.below(2)).into_bytes();
                let action = match self.rng.below(10) {
                    0..3 => Action::Get,
                    3 => Action::Delete,
                    _ => Action::Increment(1),
                };
                self.send_requests(client, vec![(key, action)], false);
                return;
            }
            2 => Set,
            3 => SortedSet,
            4..7 if self.plan.has(Feature::Streams) && self.plan.has_scripts() => Stream,
            _ => List,
        };
        let key = in_own_database(client, &format!("{}{own_time}", QUEUES[kind as usize]));
        let step = self.load.queue_step(kind, self.rng);
        let waits = matches!(step, QueueStep::Await(_) | QueueStep::AwaitWork(_));
        let sent = self.send_requests(client, vec![(key, Action::Queue(kind, step))], false);
        if waits
            && self.rng.chance(1, 4)
            && let Some(connection) = self.load.clients[client].connection
        {
            let at = self.scheduler.now() + short_delay(self.rng, LEAVE_WITHIN_MS);
            self.scheduler.at(at, SimEvent::HangUp { connection, request: sent.start });
        }
    }

    /// A client has got an element to work on. It does so when it has its next turn.
    pub(super) fn note_work(&mut self, request: usize, seen: &Seen) {
        let request = &self.load.requests[request];
        if let Action::Queue(kind, QueueStep::Begin | QueueStep::AwaitWork(_)) = request.action
            && let Seen::List(found) = seen
            && let [Seen::Value(name)] = &found[..]
        {
            self.load.clients[request.client].work =
                Some((kind, request.key.clone(), name.clone()));
        }
    }
}
