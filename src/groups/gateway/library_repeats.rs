//! A client of Redis Cluster sends each FUNCTION LOAD, DELETE and RESTORE to the master of every
//! group, and fails if one of them refuses. All groups share their libraries, so only the first
//! copy can succeed.
//!
//! Therefore the latest change of the libraries has its reply once for each group. A client that
//! repeats its command at the same node gets the error of Redis.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::ForeignId;
use nodesync_protocol::{ForwardedEnd, Job, Reply, Step};
use nodesync_service::Ticket;
use xxhash_rust::xxh3::xxh3_128;

/// A copy that comes this long after the previous one is a command of its own.
const WINDOW: Duration = Duration::from_secs(5);

/// The changes of libraries that this node runs for all groups. Cluster clients ask the leaders,
/// and those call the leader of this group, so one node sees all copies.
#[derive(Debug, Default)]
pub(crate) struct LibraryRepeats {
    /// Of each job under way: the digest of its command, and the log of the calling group.
    running: BTreeMap<Ticket, (u128, u64)>,
    latest: Option<Latest>,
}

/// The latest change that has succeeded.
#[derive(Debug)]
struct Latest {
    digest: u128,
    /// The encoded end of its job.
    end: Bytes,
    /// The logs of the groups that have had it.
    answered: BTreeSet<u64>,
    at: Now,
}

impl LibraryRepeats {
    /// Notes a job that begins.
    pub fn begin(&mut self, ticket: Ticket, id: Option<ForeignId>, job: &Job) {
        match (&job.steps[..], id) {
            _ if !job.forwarded_changes_libraries() => {}
            ([Step::Library(step)], Some(id)) if !job.is_transaction => {
                self.running.insert(ticket, (xxh3_128(&step.to_bytes()), id.group));
            }
            // A transaction may undo the latest change.
            _ => self.latest = None,
        }
    }

    /// Returns the encoded end of a job as its caller gets it.
    pub fn end(&mut self, now: Now, ticket: Ticket, end: Bytes) -> Bytes {
        let Some((digest, group)) = self.running.remove(&ticket) else { return end };
        let Ok(ForwardedEnd::Done(replies)) = ForwardedEnd::from_bytes(&end) else { return end };
        match (replies.first(), &mut self.latest) {
            (Some(Reply::Error(text)), Some(latest)) => {
                // Any other error, such as NOPERM, concerns this very client.
                let is_done = text.ends_with("already exists") || text.ends_with("not found");
                let is_copy = latest.digest == digest && now.since(latest.at) < WINDOW;
                if is_done && is_copy && latest.answered.insert(group) {
                    latest.at = now;
                    return latest.end.clone();
                }
            }
            (Some(Reply::Error(_) | Reply::Unserved(_)) | None, _) => {}
            (Some(_), latest) => {
                let answered = BTreeSet::from([group]);
                *latest = Some(Latest { digest, end: end.clone(), answered, at: now });
            }
        }
        end
    }

    /// Forgets a job that has ended without a result.
    pub fn forget(&mut self, ticket: Ticket) {
        self.running.remove(&ticket);
    }
}
