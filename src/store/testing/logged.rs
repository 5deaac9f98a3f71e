//! Tests of a connection need the real store, but no Raft. A [`LoggedStore`] plays the log: it
//! applies each command that writes as an entry of its own.

use nodesync_base::types::{Expiry, Outcome, Stamp, UnixTime, Version, Write};
use nodesync_commands::{Command, Cost, Del, Estimate, Set, When};

use super::requests::next_entry;
use crate::{Applied, AppliedSizes, Writer};

/// The node's clock, and the time of its log.
pub const NOW: UnixTime = UnixTime(1_700_000_000_000);

/// A step that a test takes after each entry.
pub type AfterEntry = Box<dyn Fn(&mut Writer)>;

/// The real store, with one entry of the log for each command that writes.
#[derive(Default)]
pub struct LoggedStore {
    /// The writer of the store.
    pub writer: Writer,
    /// The sum of the costs that commands state, while a test wants it.
    pub stated: Option<Cost>,
    /// Runs after each entry, for example to move the written values to a disk.
    pub after_entry: Option<AfterEntry>,
}

impl LoggedStore {
    /// Executes a read, or applies a write as the next entry.
    ///
    /// # Panics
    /// If the store does not apply the entry.
    pub fn run(&mut self, command: &Command<'_>) -> Outcome {
        if let Some(stated) = &mut self.stated {
            let store = self.writer.store();
            *stated = *stated + Estimate::new(AppliedSizes(Some(&store))).next(command);
        }
        if !command.is_write() {
            return self.writer.store().applied_view(NOW).read(command);
        }
        let version = Version((self.writer.applied().index + 1) << 8);
        let entry = next_entry(&self.writer, command.to_vec(), Stamp::new(version, NOW));
        let applied = self.writer.apply(&entry, true);
        if let Some(after_entry) = &self.after_entry {
            after_entry(&mut self.writer);
        }
        match applied {
            Ok(Applied::Done(mut outcomes)) => outcomes.remove(0),
            other => panic!("{command:?} is not applied: {other:?}"),
        }
    }

    /// Applies an eventual write as the next entry. Returns true if the key existed before.
    pub fn stamp(&mut self, write: &Write) -> bool {
        let key = write.key();
        let existed =
            self.writer.store().overlays().newest(key).is_some_and(|record| record.is_live(NOW));
        let expiry = write.deadline().map_or(Expiry::Never, Expiry::At);
        self.run(&match write.value() {
            Some(value) => Command::Set(Set { key, value, when: When::Always, get: false, expiry }),
            None => Command::Del(Del { keys: vec![key], by: None }),
        });
        existed
    }
}
