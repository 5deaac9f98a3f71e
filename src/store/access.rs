//! Notes the use of keys for the policies LRU and LFU and for tiering, and collects hints.
//!
//! Any node serves reads, and any node may be the next leader. So a node tells all its peers of an
//! access that has changed the time or the frequency of a record. That makes at most ten hints a
//! second for a hot key, plus the rare steps of its frequency. A hint is the stored name and the
//! frequency u8; its receiver takes the time of arrival and the higher frequency. So a hint may be
//! lost or repeated.

use std::mem;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use nodesync_base::codec::{BorrowedForm, Reader};
use nodesync_base::rng::Rng;
use nodesync_base::types::{
    Database, EvictionOrder, Record, SharedPolicies, TieringMode, UnixTime,
};
use nodesync_commands::{Command, EnvelopeKind, Scope};
use parking_lot::Mutex;

use crate::accounting::published::Published;
use crate::node_memory::NodeMemory;
use crate::records::slot::slot_of;
use crate::records::slots::Slots;
use crate::tiering::{TieringState, ValueCache};

/// A batch of hints is closed at this length. A heartbeat on the same link may wait for one batch.
const BATCH_BYTES: usize = 64 << 10;

/// The most batches between two heartbeats. Further hints are dropped.
const BATCHES_MAX: usize = 32;

/// The hints that are not sent yet.
#[derive(Default)]
pub struct Hints {
    batches: Mutex<Vec<Vec<u8>>>,
    /// Seeds the chance that a frequency rises, so that a simulated run can be repeated.
    draws: AtomicU64,
}

impl Hints {
    fn add(&self, key: &[u8], frequency: u8) {
        let mut batches = self.batches.lock();
        if batches.last().is_none_or(|batch| batch.len() >= BATCH_BYTES) {
            if batches.len() == BATCHES_MAX {
                return;
            }
            batches.push(Vec::new());
        }
        (key, frequency).encode(batches.last_mut().expect("there is an open batch"));
    }

    /// Takes the batches of hints for the other nodes.
    pub fn take(&self) -> Vec<Bytes> {
        let batches = mem::take(&mut *self.batches.lock());
        batches.into_iter().map(Bytes::from).collect()
    }
}

/// True if a command counts as a use of the keys that it names.
fn is_access(command: &Command<'_>) -> bool {
    use Command::{Del, ObjectFreq, Ttl, Type, Watch};
    match command.scope() {
        // These only ask about a key, or delete it. OBJECT IDLETIME is a `Ttl`.
        Scope::NamedKeys => {
            !matches!(command, Ttl(_) | ObjectFreq(_) | Type(_) | Watch(_) | Del(_))
        }
        Scope::AllKeys(_) => true,
        // The writes of a source bypass `Batch::run`, which notes those of other envelopes.
        Scope::Envelope(EnvelopeKind::Source(_)) => true,
        Scope::Envelope(
            EnvelopeKind::Transaction(_) | EnvelopeKind::Forwarded | EnvelopeKind::GroupStep,
        ) => false,
        Scope::Metadata | Scope::Cleanup | Scope::Control | Scope::Preamble => false,
    }
}

/// Notes the uses of keys in their records, and queues hints for the other nodes.
///
/// Invariant: these notes are in no snapshot and no digest, so members may differ in them.
#[derive(Clone, Copy)]
pub struct AccessTracker<'a> {
    slots: &'a Slots,
    hints: &'a Hints,
    policies: &'a SharedPolicies,
    tiering: &'a TieringState,
    memory: &'a NodeMemory,
    published: &'a Published,
}

impl<'a> AccessTracker<'a> {
    #[inline]
    pub(crate) fn new(
        slots: &'a Slots,
        hints: &'a Hints,
        policies: &'a SharedPolicies,
        tiering: &'a TieringState,
        memory: &'a NodeMemory,
        published: &'a Published,
    ) -> AccessTracker<'a> {
        AccessTracker { slots, hints, policies, tiering, memory, published }
    }

    fn cache(&self) -> ValueCache<'a> {
        ValueCache::new(self.tiering, self.memory, self.published, self.policies)
    }

    /// Notes that a client of this node uses the keys of a command. No slot may be locked. Skip the
    /// call unless the policies want notes.
    pub fn note(&self, command: &Command<'_>, clock: UnixTime) {
        if is_access(command) {
            let now = clock.max(self.published.time());
            let is_sampled = self.cache().take_note();
            command.for_each_key(&mut |key| self.note_key(key, now, is_sampled));
        }
    }

    fn note_key(&self, key: &[u8], now: UnixTime, is_sampled: bool) {
        let is_tracked = self.policies.of(Database::of(key)).tracks_access();
        if !is_tracked && !is_sampled {
            return;
        }
        let news = self.with_value(key, |record| {
            // Tiering notes each load of a stub instead.
            let is_wanted = is_tracked || record.may_go_cold() && !record.is_stub();
            if is_wanted { self.note_record(record, now) } else { None }
        });
        if let Some(frequency) = news.flatten() {
            self.hints.add(key, frequency);
        }
    }

    /// Notes a use of a record. Returns its frequency, if other nodes should hear of it.
    fn note_record(&self, record: &Record, now: UnixTime) -> Option<u8> {
        let order = self.policies.of(Database::of(record.key())).order();
        let counts = order == Some(EvictionOrder::Lfu) || self.policies.is_tiered();
        let random = || Rng::new(self.hints.draws.fetch_add(1, Ordering::Relaxed)).bits();
        let frequency = if counts { record.next_frequency(now, random()) } else { 0 };
        record.note_access(now, frequency).then_some(frequency)
    }

    /// Notes that a client's read has loaded the value of a stub.
    pub fn note_cold_read(&self, stub: &Record, loaded: &Record) {
        if self.tiering.mode() == TieringMode::On && stub.is_stub() {
            self.note_loaded(stub, self.tiering.clock());
            self.cache().note_load(stub, loaded);
        }
    }

    /// Notes that a client has loaded the value of a stub, unless an eviction policy has done so.
    fn note_loaded(&self, stub: &Record, now: UnixTime) {
        if !self.policies.of(Database::of(stub.key())).tracks_access() {
            self.note_record(stub, now);
            // Also without news: the other nodes promote at the second hint.
            self.hints.add(stub.key(), stub.frequency(now));
        }
    }

    fn with_value<T>(&self, key: &[u8], see: impl FnOnce(&Record) -> T) -> Option<T> {
        let slot = self.slots[slot_of(key)].read();
        slot.base.get(key).filter(|record| record.has_value()).map(see)
    }

    /// Notes a batch of another node's hints, up to the first malformed one.
    pub fn receive_hints(&self, batch: &[u8], clock: UnixTime) {
        let mut reader = Reader::new(batch);
        let now = clock.max(self.published.time());
        let is_tiered = self.tiering.mode() == TieringMode::On;
        while let Ok((key, frequency)) = <(&[u8], u8)>::decode(&mut reader) {
            if is_tiered || self.policies.of(Database::of(key)).tracks_access() {
                self.with_value(key, |record| {
                    record.note_access(now, frequency);
                    if is_tiered && record.is_cold() {
                        self.cache().note_cold_hint(record);
                    }
                });
            }
        }
    }
}
