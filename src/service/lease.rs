//! A node checks each command by its own copy of the users, and that copy may lag. A *lease* keeps
//! such a node from admitting a strong command by rights that a client has seen revoked.
//!
//! - A node holds the lease for [`LEASE`] after any time up to which it has applied all commits.
//!   The heartbeats of a majority show such times, so a sound node always holds it, and pays
//!   nothing.
//! - A node without the lease gets a ReadIndex before it starts a strong command, and then checks
//!   that the user has lost no right (`connection/waits/users_check.rs`).
//! - A command that takes rights away replies once all members have applied it, or once each lease
//!   from before its commit has ended ([`REVOCATION_WAIT_MAX`]).
//!
//! Eventual commands, Pub/Sub and logins must work without a majority, so they go by the node's
//! copy alone. Another group gets a revocation by gossip, and its leases count from its own commit.
//!
//! The lease assumes that monotonic clocks run at about the same rate, also while a process is
//! frozen. No guarantee about data rests on it.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_raft::replica::CommitBound;
use nodesync_store::Store;

/// The length of a lease. It outlasts a usual election, so a failover costs no ReadIndex.
pub const LEASE: Duration = Duration::from_secs(1);

/// The longest wait of a revocation. Its margin covers the drift of clocks.
pub const REVOCATION_WAIT_MAX: Duration = Duration::from_millis(1_100);

/// Renews a node's lease from the heartbeats of its peers.
#[derive(Debug, Default)]
pub struct LeaseRenewal {
    /// The oldest bound that the store has yet to reach. Under steady writes, the store never has
    /// reached the latest one.
    awaited: Option<CommitBound>,
}

impl LeaseRenewal {
    /// Extends the lease by each known bound that the store has reached.
    pub fn renew(&mut self, now: Now, latest: Option<CommitBound>, store: &Store) {
        for bound in [self.awaited.take(), latest].into_iter().flatten() {
            let end = bound.time + LEASE;
            if store.applied() >= bound.index {
                store.users().extend_lease(end);
            } else if now < end {
                // An index that only an uncommitted tail has may never be reached, so a bound is
                // dropped once it is too old to help.
                self.awaited.get_or_insert(bound);
            }
        }
    }
}
