//! A scratch keyspace: commands run on records that are in no store. The coordinator of a
//! transaction computes with the values of several groups there.

use super::Store;
use super::apply::Batch;
use super::ledger::Ledger;
use super::stage::Stage;
use crate::commands::{Command, Event};
use crate::types::{Outcome, Record, UnixTime, Version};

/// A keyspace that begins empty, and whose time stands still.
pub struct Scratch {
    stage: Stage,
    ledger: Ledger,
}

impl Scratch {
    /// An empty keyspace at this time.
    pub fn new(time: UnixTime) -> Scratch {
        let mut ledger = Ledger::default();
        (ledger.totals.time, ledger.version) = (time, Version::at(time));
        Scratch { stage: Stage::cleared(), ledger }
    }

    /// Performs a command on named keys. `store` only lends its limits.
    pub fn run(&mut self, store: &Store, command: &Command<'_>) -> Outcome {
        let mut batch = Batch::new(store, &mut self.ledger, None, true);
        (batch.stage, batch.layout) = (Some(std::mem::take(&mut self.stage)), None);
        batch.headroom = store.headroom();
        let outcome = if command.is_write() { batch.write(command) } else { command.read(&batch) };
        self.stage = batch.stage.take().expect("a command leaves the stage to its transaction");
        outcome
    }

    /// The record of a key, a tombstone too.
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        self.stage.get(key)
    }

    /// The event of the latest write that has replaced a record.
    pub fn event(&self) -> Event {
        self.stage.event
    }
}
