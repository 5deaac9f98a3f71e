//! To serve a blocked XREAD or XREADGROUP, the node must count the new entries of the stream. If
//! the stream is *cold* (its value is on disk), a reader thread counts them. The apply thread and
//! the client loops need the table of blocked clients, so the thread that holds the table must not
//! wait for the disk. Streams that nodes of other Raft groups watch are counted in the same way.

use nodesync_base::types::{Awaited, Failure, Key, Outcome, UnixTime};
use nodesync_commands::{Command, Get};
use nodesync_store::{CapturedCommand, Pending, ReaderJob, Store};

use crate::blocking::wait_queues::Availability;

/// What a key has for each `Awaited`: the elements that would end a wait, such as the entries after
/// an id, or those that a consumer group has not delivered.
pub type Availabilities = Vec<(Awaited, Availability)>;

/// A count of one cold key that a reader thread is making.
#[derive(Debug)]
pub struct ColdCount {
    /// The key of the stream.
    pub key: Key,
    wanted: Vec<Awaited>,
    /// The key's value when the count began, to detect a later change.
    before: CapturedCommand,
    /// The result, once the reader thread has finished.
    pub result: Pending<Result<Availabilities, Failure>>,
}

impl ColdCount {
    /// Prepares the count of the `wanted` elements at a key. The caller gives the job to a reader
    /// thread.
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

    /// True unless the key has changed since the count began, or clients wait for other elements.
    pub fn is_complete(&self, store: &Store, clock: UnixTime, wanted: &[Awaited]) -> bool {
        wanted == self.wanted && self.before.is_current(&store.applied_view(clock))
    }
}

/// Counts each kind of `wanted` elements at a key. A kind that does not fit the key's type is left
/// out.
///
/// # Errors
/// [`Failure::Unreadable`] if the cold value is damaged.
pub fn count(
    store: &Store,
    clock: UnixTime,
    key: &[u8],
    wanted: &[Awaited],
) -> Result<Availabilities, Failure> {
    let mut counts = Vec::new();
    for awaited in wanted {
        match store.applied_view(clock).read(&Command::count_awaited(awaited, key)) {
            Outcome::Integer(count) => {
                counts.push((awaited.clone(), Availability::from_outcome(count)))
            }
            Outcome::Failed(Failure::Unreadable) => return Err(Failure::Unreadable),
            _ => {}
        }
    }
    Ok(counts)
}
