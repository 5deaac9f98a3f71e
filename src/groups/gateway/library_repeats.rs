//! A Redis Cluster client sends each FUNCTION LOAD, DELETE and RESTORE to the master of every Raft
//! group, and fails if one of them refuses. But all groups share their libraries: each forwards the
//! command, as a *job*, to the *metadata group*, which owns them. So only the first copy of the
//! command can succeed.
//!
//! A node of the metadata group therefore remembers the latest successful change, and repeats its
//! reply once for each calling group. A client that repeats its command at the same node gets
//! Redis's error.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::ForeignId;
use nodesync_protocol::{ForwardedEnd, Job, JobStep, Reply};
use nodesync_service::Ticket;
use xxhash_rust::xxh3::xxh3_128;

/// A copy that comes this long after the previous copy counts as a new command.
const WINDOW: Duration = Duration::from_secs(5);

/// The changes of libraries that this node runs for all groups. Cluster clients ask the leaders,
/// and those call the leader of the metadata group, so one node sees all copies.
#[derive(Debug, Default)]
pub(crate) struct LibraryRepeats {
    /// For each running job: the digest of its command, and the log id of the calling group.
    running: BTreeMap<Ticket, (u128, u64)>,
    latest: Option<LatestChange>,
}

/// The latest change that has succeeded.
#[derive(Debug)]
struct LatestChange {
    digest: u128,
    /// The encoded result of the job that made the change.
    end: Bytes,
    /// The log ids of the groups that have got this result.
    answered: BTreeSet<u64>,
    at: Now,
}

impl LibraryRepeats {
    /// Notes a job that begins. `ticket` identifies it at this node, and `id` names the calling
    /// group.
    pub fn begin(&mut self, ticket: Ticket, id: Option<ForeignId>, job: &Job) {
        match (&job.steps[..], id) {
            _ if !job.forwarded_changes_libraries() => {}
            ([JobStep::Library(step)], Some(id)) if !job.is_transaction => {
                self.running.insert(ticket, (xxh3_128(&step.to_bytes()), id.group));
            }
            // A transaction may undo the latest change.
            _ => self.latest = None,
        }
    }

    /// Returns the encoded result for a job's caller: `end`, or the remembered success if the job
    /// has failed as a copy.
    pub fn end(&mut self, now: Now, ticket: Ticket, end: Bytes) -> Bytes {
        let Some((digest, group)) = self.running.remove(&ticket) else { return end };
        let Ok(ForwardedEnd::Done(replies)) = ForwardedEnd::from_bytes(&end) else { return end };
        match (replies.first(), &mut self.latest) {
            (Some(Reply::Error(text)), Some(latest)) => {
                // Any other error, such as NOPERM, concerns this particular client.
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
                *latest = Some(LatestChange { digest, end: end.clone(), answered, at: now });
            }
        }
        end
    }

    /// Forgets a job that has ended without a result.
    pub fn forget(&mut self, ticket: Ticket) {
        self.running.remove(&ticket);
    }
}
