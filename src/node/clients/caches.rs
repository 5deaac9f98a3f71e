//! Client-side caching (CLIENT TRACKING): a client that caches a key must learn when the key
//! changes. This node sends the invalidations to its own clients, whichever node took the write.
//!
//! The table registers a client for a key before the client reads the key
//! ([`ClientTracking::note`]). Invalidations are sent after the store has the new value
//! ([`ClientTracking::changed`]). So a client that has read the old value gets the invalidation. It
//! arrives after the reply, because one thread or event loop writes both.
//!
//! # The path of an invalidation
//!
//! 1. `CLIENT TRACKING ON`: `src/protocol/command/tracking.rs:tracking` reads the options, and
//!    `track` notes the client.
//! 2. GET: `src/protocol/connection/tracking.rs:note` keeps the key in the connection. Right before
//!    the store is read, `src/service/connection/caching.rs:track` names it to the node's table
//!    (`src/service/tracking.rs:note`).
//! 3. A write: `src/store/changes/hook.rs:notify` lists the changed keys, and
//!    `src/node/workers/apply.rs:publish_changes` hands them to `src/service/tracking.rs:changed`.
//!    For eventual writes, which are visible before they are in the log,
//!    `src/node/state/core.rs:tell_caches` does so.
//! 4. The message leaves like a published one (`state/pubsub.rs`), after each reply that may
//!    hold the old value (`src/service/connection/replies/pushes.rs:push`), and before the replies
//!    to later commands (`src/service/connection/caching.rs:invalidate_before`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use nodesync_base::types::{Index, Key};
use nodesync_protocol::{Push, Reply, RunKeys, Tracking};
use nodesync_service::{
    ChangeSource, InvalidatedKeys, TrackedKeys, TrackingCounts, TrackingLimits,
};
use parking_lot::Mutex;

use super::memory::ClientMemory;
use super::pushes::SharedPush;
use super::registry::ConnectedClient;

/// The most memory of the table of tracked keys. A million short keys need half of it.
const BYTES_MAX: usize = 256 << 20;

/// The table may also take at most `--max-client-memory` divided by this. The table does not count
/// for `--maxmemory`: otherwise clients that only read could cause the writes of others to be
/// refused.
const CLIENTS_PART: usize = 2;

/// The log index of an invalidation that no log entry has caused.
const NO_ENTRY: Index = 0;

/// The keys that this node's clients cache, and the sender of their invalidations.
pub struct ClientTracking {
    /// Lock order: this table, then a client's push queue, then an event loop's mailbox. The holder
    /// of this lock waits for nothing else.
    table: Mutex<TrackedKeys<InvalidationTarget>>,
    /// True if any client tracks keys. Relaxed is enough: a client sets the flag before it reads,
    /// and a writer checks the flag after its write. If the client has read the old value, it held
    /// the lock of the key's slot before the writer did, so the writer sees the flag.
    are_used: AtomicBool,
    /// True if any client is in broadcast mode. The poke of the thread `groups` publishes it.
    has_prefixes: AtomicBool,
    /// `tracking-table-max-keys`. 0 means no limit.
    keys_max: AtomicUsize,
    memory: Arc<ClientMemory>,
    push_bytes_max: usize,
    /// The number of clients closed since the start because they did not read their messages.
    pub closed: AtomicU64,
}

/// The recipient of a tracking client's invalidations.
#[derive(Clone)]
struct InvalidationTarget {
    client: Arc<ConnectedClient>,
    /// With REDIRECT, the client that gets the invalidations instead.
    redirect: Option<Arc<ConnectedClient>>,
}

impl ClientTracking {
    /// Creates an empty table. At most `push_bytes_max` bytes of messages may wait for one client.
    pub fn new(memory: Arc<ClientMemory>, push_bytes_max: usize) -> ClientTracking {
        ClientTracking {
            table: Mutex::default(),
            are_used: AtomicBool::new(false),
            has_prefixes: AtomicBool::new(false),
            keys_max: AtomicUsize::new(0),
            memory,
            push_bytes_max,
            closed: AtomicU64::new(0),
        }
    }

    /// True if any client tracks keys. Only then must changes be reported.
    pub fn are_used(&self) -> bool {
        self.are_used.load(Ordering::Relaxed)
    }

    /// True if any client tracks prefixes (BCAST), and so needs the changes of all Raft groups.
    pub fn has_prefixes(&self) -> bool {
        self.has_prefixes.load(Ordering::Relaxed)
    }

    /// Replaces the tracking options of a client. `redirect` is the client that REDIRECT names.
    pub fn track(
        &self,
        client: &Arc<ConnectedClient>,
        redirect: Option<Arc<ConnectedClient>>,
        tracking: Option<Tracking>,
    ) {
        client.has_lost_redirect.store(false, Ordering::Relaxed);
        let target = InvalidationTarget { client: Arc::clone(client), redirect };
        self.change_options(client, |table| table.change(client.id, target, tracking));
    }

    /// Changes the options of a client, and counts their BCAST prefixes as client memory.
    fn change_options(
        &self,
        client: &ConnectedClient,
        change: impl FnOnce(&mut TrackedKeys<InvalidationTarget>),
    ) {
        let mut table = self.table.lock();
        let (of_all, of_client) = (table.prefix_bytes(), table.prefix_bytes_of(client.id));
        change(&mut table);
        client.exchange_table_bytes(of_client, table.prefix_bytes_of(client.id));
        self.memory.exchange_shared(of_all, table.prefix_bytes());
        self.are_used.store(!table.is_unused(), Ordering::Relaxed);
        self.has_prefixes.store(table.counts().prefixes > 0, Ordering::Relaxed);
    }

    /// Gives a tracking client new options while replies to its earlier commands are outstanding.
    /// Its old options hold too, until [`ClientTracking::end_former`].
    pub fn overlap(
        &self,
        client: &Arc<ConnectedClient>,
        redirect: Option<Arc<ConnectedClient>>,
        tracking: Tracking,
    ) {
        let target = InvalidationTarget { client: Arc::clone(client), redirect };
        self.change_options(client, |table| table.overlap(client.id, target, tracking));
    }

    /// Ends the oldest options that [`ClientTracking::overlap`] has kept in force for this client.
    pub fn end_former(&self, client: &ConnectedClient) {
        self.change_options(client, |table| table.end_former(client.id));
        client.has_lost_redirect.store(false, Ordering::Relaxed);
    }

    /// Answers CLIENT TRACKINGINFO.
    pub fn describe(&self, client: &ConnectedClient, has_caching_call: bool) -> Reply {
        let is_broken = client.has_lost_redirect.load(Ordering::Relaxed);
        Tracking::describe(self.table.lock().tracking(client.id), has_caching_call, is_broken)
    }

    /// The numbers for INFO.
    pub fn counts(&self) -> TrackingCounts {
        self.table.lock().counts()
    }

    /// Sets the most keys that are tracked. 0 means no limit.
    pub fn set_keys_max(&self, keys_max: usize) {
        self.keys_max.store(keys_max, Ordering::Relaxed);
        self.evict_excess(&mut self.table.lock());
    }

    /// Registers a client for the keys that its next batch of commands is about to read.
    pub fn note(&self, client: &ConnectedClient, run: &RunKeys) {
        let mut table = self.table.lock();
        table.note(client.id, run);
        self.evict_excess(&mut table);
    }

    fn evict_excess(&self, table: &mut TrackedKeys<InvalidationTarget>) {
        let keys_max = match self.keys_max.load(Ordering::Relaxed) {
            0 => usize::MAX,
            keys_max => keys_max,
        };
        let bytes_max = BYTES_MAX.min(self.memory.max() / CLIENTS_PART);
        let limits = TrackingLimits { keys_max, bytes_max };
        table.evict_excess(limits, |stale, targets| self.tell(stale, NO_ENTRY, targets));
    }

    /// Reports that a client has the outcomes of the writes in `run`, a batch of its commands.
    /// Sends the invalidations that were withheld meanwhile, except for its `own` changes.
    pub fn end_writes(&self, client: &ConnectedClient, run: u64, own: &[ChangeSource]) {
        let tell = |stale, targets| self.tell(stale, NO_ENTRY, targets);
        self.table.lock().end_writes(client.id, run, own, tell);
    }

    /// Reports that the store has changed or deleted these keys.
    pub fn changed(&self, keys: &[Key], source: ChangeSource) {
        let entry = if let ChangeSource::Entry(index) = source { index } else { NO_ENTRY };
        self.table.lock().changed(keys, source, |stale, targets| self.tell(stale, entry, targets));
    }

    /// Reports changes in another Raft group.
    pub fn changed_elsewhere(&self, stale: InvalidatedKeys) {
        let tell = |stale, targets| self.tell(stale, NO_ENTRY, targets);
        self.table.lock().changed_elsewhere(stale, tell);
    }

    /// Reports that this log entry has replaced the whole state of the store.
    pub fn all_changed(&self, entry: Index) {
        self.table.lock().all_changed(|stale, targets| self.tell(stale, entry, targets));
    }

    fn tell(&self, stale: InvalidatedKeys, entry: Index, targets: Vec<InvalidationTarget>) {
        let said = SharedPush::new(Push::invalidation(stale).of_entry(entry), &self.memory);
        for InvalidationTarget { client, redirect } in targets {
            let is_open = match redirect {
                None => client.tell(&said, self.push_bytes_max),
                Some(other) if !other.has_left.load(Ordering::Relaxed) => {
                    other.tell(&said, self.push_bytes_max)
                }
                Some(other) => {
                    client.has_lost_redirect.store(true, Ordering::Relaxed);
                    let push = Push::broken_redirect(other.id.cast_signed());
                    client.tell(&SharedPush::new(push, &self.memory), self.push_bytes_max)
                }
            };
            self.closed.fetch_add(u64::from(!is_open), Ordering::Relaxed);
        }
    }
}
