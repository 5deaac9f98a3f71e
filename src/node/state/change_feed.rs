//! The *change feed*, a list in memory of the latest changes of keys, and the Redis replicas
//! (PSYNC) that follow it.
//!
//! The thread `apply` appends to the feed after each entry, while clients and other groups read
//! pages of it. This file has the locks around the feed, and the rules for turning it on while
//! entries are applied.

use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::types::Index;
use nodesync_service::{Compacted, Feed, FeedPage, RedisReplicas, ReplicaEvent};
use nodesync_store::{Change, Store, Writer};
use parking_lot::{Mutex, RwLock};

/// The change feed that the threads of a node share.
pub struct ChangeFeed {
    feed: RwLock<Feed>,
    /// True once a Redis replica has asked for changes. Only then are their deltas recorded.
    feeds_replicas: AtomicBool,
    redis_replicas: Mutex<RedisReplicas>,
}

impl ChangeFeed {
    pub fn new(feed: Feed, redis_replicas: RedisReplicas) -> ChangeFeed {
        ChangeFeed {
            feed: RwLock::new(feed),
            feeds_replicas: false.into(),
            redis_replicas: Mutex::new(redis_replicas),
        }
    }

    /// True if the feed records changes.
    pub fn is_on(&self) -> bool {
        self.feed.read().is_on()
    }

    /// True if the changes must include the deltas that Redis replicas need.
    pub fn wants_deltas(&self) -> bool {
        self.feeds_replicas.load(Ordering::Relaxed)
    }

    /// The memory of the recorded changes.
    pub fn bytes(&self) -> u64 {
        self.feed.read().bytes() as u64
    }

    /// Appends the changes of the entry that `writer` has just applied. Returns the old changes
    /// that no longer fit.
    pub fn append_entry(&self, writer: &Writer) -> Vec<Change> {
        self.feed.write().take_entry(writer)
    }

    /// Passes over an entry whose changes were not recorded, because the feed was off before it.
    pub fn skip_entry(&self, store: &Store) {
        // CONFIG SET may have turned the feed on during this entry.
        if self.is_on() {
            self.feed.write().begin_at(store);
        }
    }

    /// Sets the feed's memory limit. Returns the old changes that no longer fit.
    pub fn resize(&self, store: &Store, bytes_max: usize) -> Vec<Change> {
        let mut feed = self.feed.write();
        // Under the lock: the thread `apply` checks the feed again after each entry.
        if !feed.is_on() {
            feed.begin_at(store);
        }
        feed.set_bytes_max(bytes_max)
    }

    /// A page of the changes after `since`, for a client. `None` if the feed is off.
    pub fn page(&self, since: Option<Index>, count: usize) -> Option<Result<FeedPage, Compacted>> {
        let feed = self.feed.read();
        feed.is_on().then(|| feed.page(since, count))
    }

    /// A page of the changes after `since`, for a Redis replica. `None` if the feed is off.
    pub fn replica_page(
        &self,
        since: Option<Index>,
        count: usize,
    ) -> Option<Result<FeedPage, Compacted>> {
        // A replica's first call comes before its full copy, so each entry after that has deltas.
        self.feeds_replicas.store(true, Ordering::Relaxed);
        let feed = self.feed.read();
        feed.is_on().then(|| feed.replica_page(since, count))
    }

    /// Runs `read` while no entry is appended.
    pub fn read(&self, read: impl FnOnce(&Feed)) {
        read(&self.feed.read());
    }

    /// Runs `read` on the table of Redis replicas.
    pub fn read_replicas<T>(&self, read: impl FnOnce(&RedisReplicas) -> T) -> T {
        read(&self.redis_replicas.lock())
    }

    /// Lets `update` change the table of Redis replicas. Also returns the event that the change has
    /// caused, which the caller can log without the lock.
    pub fn update_replicas<T>(
        &self,
        update: impl FnOnce(&mut RedisReplicas) -> T,
    ) -> (T, Option<ReplicaEvent>) {
        let mut replicas = self.redis_replicas.lock();
        (update(&mut replicas), replicas.take_news())
    }
}
