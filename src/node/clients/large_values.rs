//! Accounts for the large stored values that unsent replies share with the store.
//!
//! A shared value costs nothing while the store holds it too, so any number of clients may read a
//! value that fills the memory. Once the store has replaced the value, only the replies retain it.
//! Then it counts in full: against `--max-client-memory`, and as working memory (the node's budget
//! for all that it needs beside its data).
//!
//! Writes do not look for readers, which would cost each of them time. The node looks for replaced
//! values at each heartbeat instead.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use nodesync_base::types::{Consumer, Reserved, Value};
use nodesync_store::Store;

/// A smaller value always counts as if it were replaced. This bounds the number of values to check.
const LARGE_BYTES: usize = 1 << 20;

/// Identifies the record (the allocation) of a large value, without keeping it in memory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct LargeValue {
    address: usize,
    pub bytes: usize,
    key: Box<[u8]>,
}

impl LargeValue {
    /// Identifies `value`. Returns `None` for a small value, and for a copy of a stored value.
    pub fn of(value: &Value) -> Option<LargeValue> {
        let (address, bytes) = (value.record_address(), value.record_bytes());
        (bytes >= LARGE_BYTES && value.has_key()).then(|| LargeValue {
            address,
            bytes,
            key: value.record().key().into(),
        })
    }
}

#[derive(Default)]
struct ValueReaders {
    clients: Vec<u64>,
    /// The memory of the value, once the store has replaced it.
    retained: Option<Reserved>,
}

impl ValueReaders {
    /// Reserves the value's memory if the store has replaced it. Returns the newly counted bytes.
    fn count_if_retained(&mut self, value: &LargeValue, store: &Store) -> usize {
        if self.retained.is_some() || store.has_record_at(&value.key, value.address) {
            return 0;
        }
        self.retained = Some(store.working_memory().force(Consumer::Reply, value.bytes));
        value.bytes
    }
}

/// The large values in the unsent replies of all clients.
pub(super) struct LargeValues {
    store: Arc<Store>,
    values: HashMap<LargeValue, ValueReaders>,
}

impl LargeValues {
    pub fn new(store: Arc<Store>) -> LargeValues {
        LargeValues { store, values: HashMap::new() }
    }

    /// Records that a client's replies hold `values`. Returns the newly counted bytes.
    pub fn add(&mut self, client: u64, values: &BTreeSet<LargeValue>) -> usize {
        let mut bytes = 0;
        for value in values {
            let readers = self.values.entry(value.clone()).or_default();
            readers.clients.push(client);
            bytes += readers.count_if_retained(value, &self.store);
        }
        bytes
    }

    /// Records that a client has released `values`. Returns the bytes that no longer count.
    pub fn remove(&mut self, client: u64, values: &BTreeSet<LargeValue>) -> usize {
        let mut bytes = 0;
        for value in values {
            let Some(ValueReaders { clients, retained }) = self.values.get_mut(value) else {
                continue;
            };
            if let Some(at) = clients.iter().position(|id| *id == client) {
                clients.swap_remove(at);
            }
            if clients.is_empty() {
                bytes += retained.as_ref().map_or(0, Reserved::bytes);
                self.values.remove(value);
            }
        }
        bytes
    }

    /// Looks for values that the store has replaced. Returns the newly counted bytes.
    pub fn count_retained(&mut self) -> usize {
        self.values
            .iter_mut()
            .map(|(value, readers)| readers.count_if_retained(value, &self.store))
            .sum()
    }

    /// The clients that retain a replaced value of at least `bytes_min` bytes.
    pub fn retainers(&self, bytes_min: usize) -> Vec<u64> {
        let mut clients = Vec::new();
        for (value, readers) in &self.values {
            if readers.retained.is_some() && value.bytes >= bytes_min {
                clients.extend_from_slice(&readers.clients);
            }
        }
        clients
    }

    /// For each client the bytes that the store holds too: closing the client would not free them.
    pub fn stored_bytes(&self) -> HashMap<u64, usize> {
        let mut bytes = HashMap::new();
        for (value, readers) in self.values.iter().filter(|(_, entry)| entry.retained.is_none()) {
            for client in &readers.clients {
                *bytes.entry(*client).or_insert(0) += value.bytes;
            }
        }
        bytes
    }
}
