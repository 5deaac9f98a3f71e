//! Reads that need the node's [`WorkingMemory`].
//!
//! No estimate says which these are. A read first runs with the headroom of a small request. If
//! that is too little, it runs again with reserved memory.

use std::sync::Arc;

use super::Store;
use super::view::View;
use crate::commands::{Command, Headroom, Query, QueryCollection};
use crate::types::dump::packed_len;
use crate::types::{Failure, Outcome, Shortage, WorkingMemory};

impl Store {
    /// The budget of the node that has this store. No replicated state depends on it.
    #[inline]
    pub fn working_memory(&self) -> &Arc<WorkingMemory> {
        &self.working_memory
    }

    /// The memory for the result of a script's command, or of a read in the log. It ignores other
    /// requests: such a read cannot wait, and the writes beside it are done even if it fails.
    pub(super) fn headroom(&self) -> Headroom {
        Headroom(self.working_memory.max() as u64)
    }

    /// True if a read with this first outcome must go on with [`View::read_for_client`].
    #[inline]
    pub fn is_large_read(&self, command: &Command<'_>, first: &Outcome) -> bool {
        // GET shares its value with the store.
        !matches!(command, Command::Get(_))
            && (lacks_memory(first)
                || first.own_bytes() + payload_len(command, first)
                    > self.working_memory.small_bytes())
    }
}

impl View<'_> {
    /// The final outcome of a read whose `first` one came from [`View::read`].
    pub fn read_large(&self, command: &Command<'_>, first: Outcome) -> Result<Outcome, Shortage> {
        let mut outcome = first;
        if lacks_memory(&outcome) {
            self.store.working_memory.compute(&mut |reserved_bytes| {
                outcome = View { reserved_bytes, ..*self }.read(command);
                !lacks_memory(&outcome)
            })?;
        }
        Ok(outcome)
    }

    /// The outcome of [`View::read_large`], if there is also room for its reply.
    #[cold]
    pub fn read_for_client(
        &self,
        command: &Command<'_>,
        first: Outcome,
        may_wait: bool,
    ) -> Result<Outcome, Shortage> {
        let (outcome, memory) = (self.read_large(command, first)?, &self.store.working_memory);
        memory.admit_reply(payload_len(command, &outcome) + outcome.own_bytes(), may_wait)?;
        memory.count_reply(&outcome);
        Ok(outcome)
    }
}

fn lacks_memory(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(Failure::OUT_OF_MEMORY))
}

/// About the length of the payload that DUMP makes of this outcome; 0 for any other command.
#[inline]
fn payload_len(command: &Command<'_>, outcome: &Outcome) -> usize {
    match (command, outcome) {
        (
            Command::QueryCollection(QueryCollection { query: Query::Dump(_), .. }),
            Outcome::Value(value) | Outcome::Object(value),
        ) => packed_len(value),
        _ => 0,
    }
}
