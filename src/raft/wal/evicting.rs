//! The entries that a start leaves on the disk: the committed ones that do not fit into the entry
//! cache, and the retained ones before the snapshot.

use nodesync_base::types::{Entry, Index, Payload, SnapshotMeta, Stamp, Term, control};

use crate::replica::{EvictedEntries, StoredLog};

/// Stands for the term of an entry whose segment is dropped. No entry has it.
const UNKNOWN_TERM: Term = 0;

/// Builds a [`StoredLog`] while the records are read.
#[derive(Debug)]
pub(super) struct StoredLogBuilder {
    /// The bytes of committed entries that may stay in memory.
    pub cache_bytes: usize,
    stored: StoredLog,
    /// The last entry that the indexes of segments know.
    indexed: Index,
}

impl StoredLogBuilder {
    /// Begins with the entries of the indexed segments.
    pub(super) fn new(cache_bytes: usize, evicted: EvictedEntries) -> StoredLogBuilder {
        let indexed = evicted.last_index();
        StoredLogBuilder {
            cache_bytes,
            stored: StoredLog { evicted, ..StoredLog::default() },
            indexed,
        }
    }

    /// Takes the next committed entry. `holds_writes` is true while the log lists eventual writes
    /// as held.
    pub(super) fn put_entry(&mut self, entry: Entry, holds_writes: bool) {
        let StoredLog { evicted, latest, member_changes, merges } = &mut self.stored;
        let index = entry.index - 1;
        // It has replaced an entry in an indexed segment, so the index has it.
        if index < evicted.last_index() {
            return;
        }
        // The oldest segments are dropped.
        if index != evicted.last_index() {
            *evicted = EvictedEntries::after(SnapshotMeta { index, term: UNKNOWN_TERM });
        }
        evicted.push(&entry, self.cache_bytes);
        let stamp = entry.payload.latest();
        *latest = Stamp::new(latest.version.max(stamp.version), latest.time.max(stamp.time));
        match &entry.payload {
            Payload::Batch { proposal, .. }
                if control::members_in(&proposal.commands).is_some() =>
            {
                member_changes.push(entry);
            }
            Payload::Merge(_) if holds_writes => merges.push(entry),
            _ => {}
        }
    }

    /// Takes a new list of held writes. The merges that were committed before it have settled it.
    pub(super) fn put_held(&mut self) {
        self.stored.merges.clear();
    }

    /// Takes a snapshot record, after the entries that it covers.
    pub(super) fn put_snapshot(&mut self, meta: SnapshotMeta, keeps_log: bool) {
        let StoredLog { evicted, member_changes, .. } = &mut self.stored;
        member_changes.retain(|entry| entry.index > meta.index);
        if !keeps_log || evicted.last_index() < meta.index {
            *evicted = EvictedEntries::after(meta);
        } else if evicted.base.index == meta.index {
            evicted.base = meta;
        }
    }

    /// Fails if the entries do not meet the last snapshot.
    pub(super) fn finish(mut self, snapshot: SnapshotMeta) -> Result<StoredLog, String> {
        let evicted = &mut self.stored.evicted;
        let (base, first) = (evicted.base, evicted.base.index.saturating_add(1));
        if evicted.term_at(snapshot.index) != Some(snapshot.term) || self.indexed > snapshot.index {
            let last = snapshot.index;
            return Err(format!(
                "the log begins with entry {first}, but the last snapshot is {last}"
            ));
        }
        // An append names the term before its entries (Raft §5.3), so the first is the base.
        if base.term == UNKNOWN_TERM && (1..snapshot.index).contains(&base.index) {
            evicted.drop_upto(first);
        }
        Ok(self.stored)
    }
}
