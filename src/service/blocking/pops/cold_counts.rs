//! Counts the awaited entries of cold streams on a reader thread. The apply thread and the client
//! loops need the table of blocked clients, so its holder must not wait for the disk.

use nodesync_base::types::{Awaited, Failure, Key, Outcome, UnixTime};
use nodesync_commands::{Command, Get};
use nodesync_store::{CapturedCommand, Pending, ReaderJob, Store};

use super::remote_keys::Counts;

/// The count of one key.
#[derive(Debug)]
pub struct ColdCount {
    pub key: Key,
    wanted: Vec<Awaited>,
    before: CapturedCommand,
    pub result: Pending<Result<Counts, Failure>>,
}

impl ColdCount {
    /// Begins to count what the clients of a key wait for.
    pub fn begin(
        store: &Store,
        clock: UnixTime,
        key: &Key,
        wanted: Vec<Awaited>,
    ) -> (ColdCount, ReaderJob) {
        let before = store.applied_view(clock).capture(&Command::Get(Get { key }));
        let (own_key, own_wanted) = (key.clone(), wanted.clone());
        let (job, result) =
            ReaderJob::new(move |store: &Store| count(store, clock, &own_key, &own_wanted));
        (ColdCount { key: key.clone(), wanted, before, result }, job)
    }

    /// True unless the key has changed since, or a client waits for other elements.
    pub fn is_complete(&self, store: &Store, clock: UnixTime, wanted: &[Awaited]) -> bool {
        wanted == self.wanted && self.before.is_current(&store.applied_view(clock))
    }
}

/// The numbers of the wanted elements at a key. Those of another type have none.
pub fn count(
    store: &Store,
    clock: UnixTime,
    key: &[u8],
    wanted: &[Awaited],
) -> Result<Counts, Failure> {
    let mut counts = Vec::new();
    for awaited in wanted {
        match store.applied_view(clock).read(&Command::count_awaited(awaited, key)) {
            Outcome::Integer(count) => counts.push((awaited.clone(), count.cast_unsigned())),
            Outcome::Failed(Failure::Unreadable) => return Err(Failure::Unreadable),
            _ => {}
        }
    }
    Ok(counts)
}
