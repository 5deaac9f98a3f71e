//! Reads that need the node's working memory.
//!
//! No estimate says which these are. A read first runs with the headroom of a small request. If
//! that is too little, it runs again with reserved memory.

use nodesync_base::types::{Consumer, Failure, Outcome, Reserved, Shortage};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Records};

use crate::node_memory::NodeMemory;
use crate::records::view::View;

/// Any read may keep this many bytes of cold pages in memory.
const PINNED_BYTES_MIN: usize = 1 << 20;

impl NodeMemory {
    /// True if a read with this first outcome must go on with [`View::read_for_client`].
    #[inline]
    pub fn is_large_read(&self, command: &Command<'_>, first: &Outcome) -> bool {
        // GET shares its value with the store.
        !matches!(command, Command::Get(_))
            && (lacks_memory(first) || first.own_bytes() > self.working().small_bytes())
    }

    /// Runs a read that cannot wait for memory, and turns a failed load into its outcome.
    pub(super) fn bound_read(&self, read: &mut dyn FnMut() -> Outcome) -> Outcome {
        match cold::catch(|| cold::within(self.entry_read_load_max(), read)) {
            Ok(outcome) => outcome.unwrap_or(Outcome::Failed(Failure::TooMuchToRead)),
            Err(_) => Outcome::Failed(Failure::Unreadable),
        }
    }
}

impl View<'_> {
    /// Runs a read on this view. The cold pages that it keeps must fit the headroom too.
    pub(crate) fn within_headroom(&self, read: &dyn Fn(&View<'_>) -> Outcome) -> Outcome {
        let load_max = self.store.memory.read_load_max();
        let bytes = load_max.min(self.headroom().0 as usize).max(PINNED_BYTES_MIN);
        // After OOM the read runs again with more headroom.
        let failure =
            if bytes < load_max { Failure::OUT_OF_MEMORY } else { Failure::TooMuchToRead };
        cold::within(bytes, || read(self)).unwrap_or(Outcome::Failed(failure))
    }

    /// This view for reads that are not repeated with more memory. Only the process bounds them.
    pub fn without_waiting(self) -> Self {
        View { reserved_bytes: usize::MAX, ..self }
    }

    /// The final outcome of a read whose `first` one came from [`View::read`].
    pub fn read_large(&self, command: &Command<'_>, first: Outcome) -> Result<Outcome, Shortage> {
        self.repeat_with_memory(first, &|view| view.read(command))
    }

    /// Repeats a read with reserved memory, if its `first` outcome has lacked some.
    pub(super) fn repeat_with_memory(
        &self,
        first: Outcome,
        read: &dyn Fn(&View<'_>) -> Outcome,
    ) -> Result<Outcome, Shortage> {
        let mut outcome = first;
        if lacks_memory(&outcome) {
            let memory = self.store.working_memory();
            memory.compute(&mut |bytes| {
                // A read counts its result once, and then copies it into a reply.
                let with_copy = bytes.saturating_add(memory.available().in_process);
                let reserved_bytes = bytes.min(with_copy / 2);
                outcome = View { reserved_bytes, ..*self }.within_headroom(read);
                !lacks_memory(&outcome)
            })?;
        }
        Ok(outcome)
    }

    /// The outcome of [`View::read_large`], with the memory for its reply.
    #[cold]
    pub fn read_for_client(
        &self,
        command: &Command<'_>,
        first: Outcome,
        may_wait: bool,
    ) -> Result<(Outcome, Reserved), Shortage> {
        let outcome = self.read_large(command, first)?;
        let memory = self.store.working_memory();
        let reserved = memory.admit(Consumer::Reply, outcome.own_bytes(), may_wait)?;
        Ok((outcome, reserved))
    }
}

fn lacks_memory(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(Failure::OUT_OF_MEMORY))
}
