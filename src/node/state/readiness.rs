//! Whether a node is ready to serve.
//!
//! A node accepts connections long before its store is current: after a start it must apply the
//! log and build its indexes. Health checks, INFO and the routing of queries ask here.
//!
//! `status.awaited` is the log index that the store must apply after a start to have the cluster's
//! state. The other *indexes* in this file are search indexes.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nodesync_base::types::Founding;
use nodesync_raft::replica::Status;

use super::shared::Shared;

/// With a longer lag, a node is not ready for clients.
const LAG_MAX: Duration = Duration::from_secs(5);

impl Shared {
    /// Waits until the cluster is founded, which gives the log its id. `None` if the node stops
    /// first.
    pub fn await_founding(&self) -> Option<Founding> {
        loop {
            let is_stopping = self.stop.wait_for(Duration::from_millis(50));
            let founding = self.core.greeting().founding;
            if founding.is_some() || is_stopping {
                return founding;
            }
        }
    }

    /// True while this node's Raft group is new: it is to join a cluster of other groups
    /// (`--extend`), and has not entered it yet.
    pub fn is_outside(&self) -> bool {
        self.config.extend.is_some() && !self.store.has_groups()
    }

    /// How far the store is behind the leader's log, as a time.
    pub fn lag(&self, status: &Status) -> Duration {
        self.samples.lag.note(Instant::now(), self.store.applied(), status.lag_target)
    }

    /// True if the store has all entries that the cluster had when this node started, and lags only
    /// a little now.
    pub fn has_caught_up(&self, status: &Status) -> bool {
        self.store.applied() >= status.awaited && self.lag(status) <= LAG_MAX && !self.is_outside()
    }

    /// The number of indexes that have not caught up since the start. Later builds do not count.
    pub fn loading_indexes(&self, status: &Status) -> usize {
        if self.search.has_loaded.load(Ordering::Relaxed) {
            return 0;
        }
        // Read this first: an entry that is still to be applied may create an index.
        let has_applied = self.store.applied() >= status.awaited;
        let count = self.store.indexes().count_behind(status.awaited);
        self.search.has_loaded.fetch_or(has_applied && count == 0, Ordering::Relaxed);
        count
    }

    /// True if this node has indexes, and all of them answer queries.
    pub fn serves_queries(&self, status: &Status) -> bool {
        self.loading_indexes(status) == 0
            && !self.store.catalog().is_empty()
            && self.has_caught_up(status)
            && self.store.indexes().count_building() == 0
            && self.store.indexes().failures().is_empty()
            && self.store.indexes_may_grow()
    }
}
