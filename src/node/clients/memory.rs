//! Counts the memory that a node's clients hold, so that `eviction.rs` can enforce its limit.
//!
//! A client makes the node keep its received bytes, its output, and the values of its waiting
//! replies. The first two belong to the client alone. A value is shared with the store. But the
//! store may replace it while the client does not read, and then only the client keeps it in
//! memory. So **each value counts once for the whole node**, however many replies share it. A
//! thousand readers of one large value cost one value. A client that lets many large values be
//! overwritten while it does not read is charged for each of them. The sum is an upper bound of the
//! memory that closing all clients would free. A large value counts only once it is replaced
//! (`large_values.rs`).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use nodesync_base::allocations;
use nodesync_base::types::WorkingMemory;
use nodesync_store::Store;
use parking_lot::Mutex;

use super::large_values::{LargeValue, LargeValues};

/// A client may leave replies unread up to the memory of all clients divided by this.
const UNREAD_SHARE: usize = 4;

/// The upper limit of that share: enough for a million short replies.
const UNREAD_BYTES_MAX: usize = 128 << 20;

/// The memory of the clients is tight above their limit divided by this.
const TIGHT_PARTS: usize = 4;

/// The interval between two log lines about closed clients.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The memory of all clients of a node.
pub struct ClientMemory {
    /// The limit in bytes.
    max: AtomicUsize,
    /// The bytes that belong to single clients: their received bytes and their output.
    own: AtomicUsize,
    /// The bytes of the records in `pins`, of replaced large values, of waiting messages, and of
    /// the node's tables.
    shared: AtomicUsize,
    /// The larger records (allocations of stored values) in waiting replies, by address and length,
    /// each with the number of clients. The length is a part of the key. A client is charged for a
    /// value until its next update, even if the value is already written and freed, and meanwhile a
    /// longer record may get the same address.
    pins: Mutex<HashMap<(usize, usize), usize, RandomState>>,
    pub(super) large: Mutex<LargeValues>,
    /// The node's budget for all memory beside its data. The copies of values in unread replies
    /// count there.
    pub(super) working: Arc<WorkingMemory>,
    /// The bytes above the limit for which no client is closed. They belong to long requests, which
    /// are bounded because the node reads only a few at a time (`read_turns.rs`).
    pub(super) tolerated: AtomicUsize,
    peak: AtomicUsize,
    /// The number of clients closed since the start because of their memory.
    pub evicted: AtomicU64,
    /// Locked while clients are chosen, so that two threads do not both close some.
    pub(super) closing: Mutex<UnreportedEvictions>,
}

/// The evicted clients that the log has not reported yet.
#[derive(Default)]
pub(super) struct UnreportedEvictions {
    clients: usize,
    bytes: usize,
    log_at: Option<Instant>,
}

/// Memory that clients share, such as a published message. It counts once, until this value is
/// dropped.
pub struct SharedReservation {
    memory: Arc<ClientMemory>,
    bytes: AtomicUsize,
}

impl SharedReservation {
    /// Changes the counted size.
    pub fn resize(&self, bytes: usize) {
        if self.bytes.load(Ordering::Relaxed) != bytes {
            self.memory.exchange_shared(self.bytes.swap(bytes, Ordering::Relaxed), bytes);
        }
    }

    /// Counts further shared memory in the same [`ClientMemory`].
    pub(super) fn hold_more(&self, bytes: usize) -> SharedReservation {
        self.memory.hold(bytes)
    }
}

impl Drop for SharedReservation {
    fn drop(&mut self) {
        self.memory.shared.fetch_sub(*self.bytes.get_mut(), Ordering::Relaxed);
    }
}

impl ClientMemory {
    /// A count without clients. All clients together may take `max` bytes.
    pub fn new(max: usize, store: Arc<Store>) -> ClientMemory {
        ClientMemory {
            max: AtomicUsize::new(max),
            own: AtomicUsize::new(0),
            shared: AtomicUsize::new(0),
            pins: Mutex::default(),
            working: Arc::clone(store.working_memory()),
            large: Mutex::new(LargeValues::new(store)),
            tolerated: AtomicUsize::new(0),
            peak: AtomicUsize::new(0),
            evicted: AtomicU64::new(0),
            closing: Mutex::default(),
        }
    }

    /// The bytes of all clients.
    pub fn bytes(&self) -> usize {
        self.own.load(Ordering::Relaxed) + self.shared.load(Ordering::Relaxed)
    }

    /// Changes the limit of all clients together.
    pub fn set_max(&self, max: usize) {
        self.max.store(max, Ordering::Relaxed);
    }

    /// The limit of all clients together. `usize::MAX` means no limit.
    pub fn max(&self) -> usize {
        self.max.load(Ordering::Relaxed)
    }

    /// The most bytes of replies that one client may leave unread while it sends more.
    pub fn unread_max(&self) -> usize {
        (self.max() / UNREAD_SHARE).min(UNREAD_BYTES_MAX)
    }

    /// The highest sum so far.
    pub fn peak(&self) -> usize {
        self.peak.load(Ordering::Relaxed)
    }

    /// True if all clients together exceed the limit.
    pub fn is_over(&self) -> bool {
        let (bytes, max) = (self.bytes(), self.max());
        bytes > max && bytes - max > self.tolerated.load(Ordering::Relaxed)
    }

    /// True if idle clients must free their buffers, and writers must take turns. The rest of the
    /// limit is for those turns, for the first bytes of the waiting requests, and for replies.
    pub fn is_tight(&self) -> bool {
        self.bytes() > self.tight_bytes()
    }

    pub(super) fn tight_bytes(&self) -> usize {
        self.max() / TIGHT_PARTS
    }

    /// True if a client with `own` bytes may send more requests while earlier ones are in flight.
    ///
    /// That may double its memory. Half of the limit stays free, so that no client is closed for
    /// such requests.
    pub fn may_overlap_more(&self, own: usize) -> bool {
        self.bytes().saturating_add(2 * own) <= self.max() / 2
    }

    /// Counts `bytes` that clients share and that are not a value of the store.
    pub fn hold(self: &Arc<ClientMemory>, bytes: usize) -> SharedReservation {
        self.exchange_shared(0, bytes);
        SharedReservation { memory: Arc::clone(self), bytes: AtomicUsize::new(bytes) }
    }

    /// Replaces `old` shared bytes by `new` ones in the count.
    pub fn exchange_shared(&self, old: usize, new: usize) {
        // The sum wraps around, so this subtracts too.
        self.shared.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
        allocations::admit(new.saturating_sub(old) as u64);
        self.note_peak();
    }

    /// Records the present sum if it is the highest so far.
    pub(super) fn note_peak(&self) {
        let bytes = self.bytes();
        if bytes > self.peak.load(Ordering::Relaxed) {
            self.peak.fetch_max(bytes, Ordering::Relaxed);
        }
    }

    /// Replaces the bytes that belong to one client alone.
    pub(super) fn exchange_own(&self, old: usize, new: usize) {
        // Nearly always the bytes are the same as before: then do not touch the shared cache line.
        if new > old {
            self.own.fetch_add(new - old, Ordering::Relaxed);
        } else if new < old {
            self.own.fetch_sub(old - new, Ordering::Relaxed);
        }
    }

    /// Counts the large values that the store has replaced since the latest call.
    pub(super) fn count_retained(&self) {
        let mut large = self.large.lock();
        self.shared.fetch_add(large.count_retained(), Ordering::Relaxed);
    }

    /// Replaces the large values of a client.
    pub(super) fn exchange_large(
        &self,
        client: u64,
        old: &BTreeSet<LargeValue>,
        new: &BTreeSet<LargeValue>,
    ) {
        let mut large = self.large.lock();
        self.shared.fetch_add(large.add(client, new), Ordering::Relaxed);
        self.shared.fetch_sub(large.remove(client, old), Ordering::Relaxed);
    }

    /// Adds the records in `new` and removes those in `old`. Both are ascending and without
    /// duplicates.
    pub(super) fn exchange_pins(&self, old: &[(usize, usize)], new: &[(usize, usize)]) {
        let mut pins = self.pins.lock();
        for pin in new {
            let clients = pins.entry(*pin).or_insert(0);
            *clients += 1;
            if *clients == 1 {
                self.shared.fetch_add(pin.1, Ordering::Relaxed);
            }
        }
        for pin in old {
            let Some(clients) = pins.get_mut(pin) else { continue };
            *clients -= 1;
            if *clients == 0 {
                self.shared.fetch_sub(pin.1, Ordering::Relaxed);
                pins.remove(pin);
            }
        }
    }
}

impl UnreportedEvictions {
    /// Counts a closed client that held `bytes`.
    pub(super) fn add(&mut self, bytes: usize) {
        self.clients += 1;
        self.bytes += bytes;
    }

    /// Logs the evicted clients, unless the previous report is too recent.
    pub(super) fn report(&mut self, max: usize) {
        let now = Instant::now();
        if self.clients == 0 || self.log_at.is_some_and(|at| now < at) {
            return;
        }
        log::warn!(
            target: "NodeSync",
            "Closed {} clients that held {} MB: together clients may hold {} MB \
             (--max-client-memory); further ones are told of in {} s at the earliest",
            self.clients,
            self.bytes >> 20,
            max >> 20,
            LOG_INTERVAL.as_secs()
        );
        *self = UnreportedEvictions {
            log_at: Some(now + LOG_INTERVAL),
            ..UnreportedEvictions::default()
        };
    }
}
