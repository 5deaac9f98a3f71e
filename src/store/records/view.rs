//! Which records a reader beside the writer sees.

use nodesync_base::types::{Database, Record, UnixTime};

use super::slot::Slot;
use super::stage::Stage;
use crate::Store;

/// The records that a reader beside the writer sees.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub(crate) store: &'a Store,
    /// For each key the newer of the log's record and the overlay's; else only the log's.
    pub(crate) is_newest: bool,
    /// The node's own clock.
    pub(crate) clock: UnixTime,
    /// For the commands of a transaction: its writes, which are in no slot yet. Only walks over
    /// names need them here.
    pub(crate) stage: Option<&'a Stage>,
    /// The working memory that is reserved for the read.
    pub(crate) reserved_bytes: usize,
}

impl View<'_> {
    /// The record of a key that exists, in a slot whose lock is held.
    #[inline]
    pub(crate) fn live<'s>(&self, slot: &'s Slot, key: &[u8]) -> Option<&'s Record> {
        let record = match self.is_newest && !slot.overlay.is_empty() {
            false => slot.base.get(key),
            true => slot.newest(key, self.store.published.floor_of(Database::of(key))),
        };
        record.filter(|record| self.is_live(record))
    }

    /// True if the key of this record exists. Under a slot's lock.
    #[inline]
    pub(crate) fn is_live(&self, record: &Record) -> bool {
        record.is_live(self.time_of_expiry())
    }

    /// Keys and fields whose expiries lie before this are gone. It is the log's time alone, so
    /// that no strong reader sees one vanish and come back. An eventual reader, who may be alone
    /// with this node, also goes by its clock.
    pub(crate) fn time_of_expiry(&self) -> UnixTime {
        if self.is_newest { self.clock.max(self.store.time()) } else { self.store.time() }
    }
}

impl Store {
    /// The records that the log has applied, for a node whose clock shows `clock`.
    pub fn applied_view(&self, clock: UnixTime) -> View<'_> {
        View { store: self, is_newest: false, clock, stage: None, reserved_bytes: 0 }
    }

    /// The view of an eventual session, which sees of each key the newer of the log's record and
    /// this node's overlay's.
    pub fn newest_view(&self, clock: UnixTime) -> View<'_> {
        View { is_newest: true, ..self.applied_view(clock) }
    }

    /// The [newest](Store::newest_view) or the [applied](Store::applied_view) records.
    pub fn view(&self, is_newest: bool, clock: UnixTime) -> View<'_> {
        View { is_newest, ..self.applied_view(clock) }
    }
}
