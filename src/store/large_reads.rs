//! Reads that need the node's [`WorkingMemory`].
//!
//! No estimate says which these are. A read first runs with the headroom of a small request. If
//! that is too little, it runs again with reserved memory.

use std::sync::Arc;

use super::Store;
use super::view::View;
use crate::commands::{Command, Headroom, Query, QueryCollection};
use crate::types::dump::packed_len;
use crate::types::{Failure, Outcome, Rejected, Shortage, WorkingMemory};

impl Store {
    /// The budget of the node that has this store. No replicated state depends on it.
    #[inline]
    pub fn working_memory(&self) -> &Arc<WorkingMemory> {
        &self.working_memory
    }

    /// The memory for the result of a script's command, or of a read in the log.
    pub(super) fn headroom(&self) -> Headroom {
        Headroom(self.working_memory.bytes_at_once() as u64)
    }

    /// Counts the outcome of such a read. It cannot wait, so without room it fails.
    pub(super) fn count_or_refuse(&self, outcome: Outcome) -> Outcome {
        let bytes = outcome.own_bytes();
        if bytes > self.working_memory.small_bytes() {
            if self.working_memory.admit_reply(bytes, false).is_err() {
                return Rejected::Busy.into();
            }
            self.working_memory.count_reply(&outcome);
        }
        outcome
    }

    /// True if a read with this first outcome must go on with [`View::read_for_client`].
    #[inline]
    pub fn is_large_read(&self, command: &Command<'_>, first: &Outcome) -> bool {
        lacks_memory(first)
            || first.own_bytes() + payload_len(command, first) > self.working_memory.small_bytes()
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
        // DUMP reserves its payload itself, and refuses one that never fits.
        let payload_len = Some(payload_len(command, &outcome)).filter(|len| *len <= memory.max());
        memory.admit_reply(payload_len.unwrap_or(0) + outcome.own_bytes(), may_wait)?;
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
