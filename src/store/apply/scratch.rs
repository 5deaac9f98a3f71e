//! A scratch keyspace: commands run on records that are in no store. The coordinator of a
//! transaction computes with the values of several groups there.

use nodesync_base::types::{Outcome, Record, UnixTime, Value, Version};
use nodesync_commands::{Command, Event, Headroom};

use super::batch::Batch;
use super::purpose::Purpose;
use crate::Store;
use crate::accounting::keyspace::Accounting;
use crate::records::stage::Stage;

/// Guesses may compute values up to the working memory divided by this.
const GUESS_PARTS: u64 = 8;

/// A keyspace that begins empty, and whose time stands still.
pub struct Scratch {
    stage: Box<Stage>,
    accounting: Accounting,
}

impl Scratch {
    /// An empty keyspace at this time.
    pub fn new(time: UnixTime) -> Scratch {
        let mut accounting = Accounting::default();
        accounting.totals.time = time;
        accounting.version = Version::at(time);
        Scratch { stage: Box::new(Stage::cleared()), accounting }
    }

    /// Gives a new key a value. A long one is shared.
    pub fn insert(&mut self, key: &[u8], value: &Value, expiry: Option<UnixTime>) {
        let record = Record::with_value_of(value.record(), self.accounting.version, key, expiry);
        self.accounting.add(&record);
        self.stage.put(record);
    }

    /// Performs a command on named keys for a guess, which is not worth much memory. `store` only
    /// lends its limits.
    pub fn run(&mut self, store: &Store, command: &Command<'_>) -> Outcome {
        // The value may be spilled, and a guess is not worth a read. Any other group lacks it too.
        if store.has_cold() && matches!(command, Command::PutStaged(_)) {
            return Outcome::Nil;
        }
        let bytes = (store.memory.headroom().0 / GUESS_PARTS)
            .saturating_sub(self.accounting.totals.stats.bytes);
        self.run_within(store, command, Headroom(bytes))
    }

    /// Performs a command whose result may take this much memory.
    pub fn run_within(
        &mut self,
        store: &Store,
        command: &Command<'_>,
        headroom: Headroom,
    ) -> Outcome {
        let mut batch =
            Batch::new(store, &mut self.accounting, Purpose::Evaluate { lists_overlay: false });
        batch.keys.stage = Some(std::mem::take(&mut self.stage));
        batch.keys.headroom = headroom;
        let mut run =
            || if command.is_write() { batch.write(command) } else { command.read(&batch.keys) };
        let outcome = if command.is_timed() { store.timer.time(command, &mut run) } else { run() };
        self.stage =
            batch.keys.stage.take().expect("a command leaves the stage to its transaction");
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
