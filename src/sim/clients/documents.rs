//! Clients use JSON documents and sketches, in the seeds that have them. `state/documents.rs` has
//! the commands on documents, and `script_calls.rs` those on sketches.

use super::handle::Clients;
use crate::linearizability::queue::{QueueKind, QueueStep};
use crate::linearizability::{Action, Condition};
use crate::state::documents::{DOCUMENT, DOCUMENT_PAIR};
use crate::state::{SKETCHES, in_own_database};

/// The registers of one document.
const REGISTERS: u64 = 3;

impl Clients<'_> {
    /// A client uses a register or a queue in a document, two documents at once, or sketches.
    pub(super) fn use_documents(&mut self, client: usize) {
        let own_time = self.scheduler.now().0 / 500_000;
        let (key, action) = match self.rng.below(10) {
            0..5 => {
                // A register must be set before it can be increased, so it lives longer than a key.
                let key = format!("{DOCUMENT}{}/r{}", own_time / 3, self.rng.below(REGISTERS));
                (in_own_database(client, &key), self.register_action())
            }
            5..8 => {
                let step = match self.rng.below(5) {
                    0..2 => QueueStep::Take(1),
                    kind => QueueStep::Put((0..kind / 2).map(|_| self.load.value()).collect()),
                };
                let key = format!("{DOCUMENT}-queue{own_time}");
                (in_own_database(client, &key), Action::Queue(QueueKind::List, step))
            }
            8 => {
                let action = if self.rng.chance(1, 2) { Action::Get } else { self.load.set() };
                (DOCUMENT_PAIR.to_vec(), action)
            }
            _ => ([SKETCHES, own_time.to_string().as_bytes()].concat(), Action::Increment(1)),
        };
        self.send_requests(client, vec![(key, action)], false);
    }

    fn register_action(&mut self) -> Action {
        let value = self.load.value();
        match self.rng.below(12) {
            0..3 => Action::Get,
            3..6 => Action::Set { value, when: Condition::Always, get: false },
            6 => Action::Set { value, when: Condition::Absent, get: false },
            7 => Action::Set { value, when: Condition::Present, get: false },
            8..11 => Action::Increment(1),
            _ => Action::Delete,
        }
    }
}
