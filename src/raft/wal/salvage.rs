//! Reads the rest of a damaged log, for `nodesync recover --drop-damaged`.
//!
//! Damage among the entries that the snapshot covers loses nothing. Any later damage ends the log:
//! the entries after it may depend on the lost ones.

use std::io;
use std::sync::Arc;

use nodesync_base::types::{Entry, Index, SnapshotMeta};

use super::WalOptions;
use super::disk::Disk;
use super::frame::{self, ALIGN, LoggedRecord, Place};
use super::offline::OfflineLog;
use super::segment::{self, FORMAT, HEADER_LEN, Start};
use crate::replica::Recovered;

/// The bytes that one bad sector makes unreadable.
const PAGE_LEN: usize = 4096;

/// The rest of a damaged log. All its entries are in memory.
#[derive(Debug, Default)]
pub struct SalvagedLog {
    /// The state up to the damage, and all readable eventual writes.
    pub recovered: Recovered,
    /// The readable entries after the damage.
    pub dropped: Vec<Entry>,
    /// The highest index that is known to have existed.
    pub last_known: Index,
    /// True from the damage on, until an entry proves that the snapshot covers it.
    has_gap: bool,
}

impl SalvagedLog {
    /// Reads the entries after `snapshot`, and changes nothing.
    ///
    /// # Errors
    /// A file cannot be opened.
    pub fn read<D: Disk>(
        disk: Arc<D>,
        options: WalOptions,
        snapshot: SnapshotMeta,
    ) -> io::Result<(OfflineLog<D>, SalvagedLog)> {
        let (mut log, mut next_batch) = (SalvagedLog::default(), None);
        log.recovered.snapshot = snapshot;
        for number in segment::numbers(&*disk)? {
            let bytes = read_despite_errors(&*disk, &segment::name(number))?;
            let format = if let Start::Header(it) = Start::of(&bytes) { it.format } else { FORMAT };
            let (place, mut end) = (Place { log_id: options.log_id, segment: number }, HEADER_LEN);
            let find = |from| {
                (from..bytes.len()).step_by(ALIGN).find_map(|at| frame::read(&bytes, place, at))
            };
            while let Some(frame) = find(end) {
                log.has_gap |= frame.offset > end || next_batch.is_some_and(|it| it != frame.batch);
                (end, next_batch) = (frame.end, frame.batch.checked_add(frame.is_last.into()));
                match frame.decode(options.group, format) {
                    Ok(record) => log.apply(record),
                    Err(_) => log.has_gap = true,
                }
            }
        }
        let (found, dropped) = (&mut log.recovered, log.dropped.last());
        log.last_known = found.commit.max(dropped.map_or(found.last_index(), |it| it.index));
        found.commit = found.commit.clamp(snapshot.index, found.last_index());
        Ok((OfflineLog::of(disk, options, found), log))
    }

    fn apply(&mut self, record: LoggedRecord) {
        let found = &mut self.recovered;
        match record {
            LoggedRecord::Entry(entry) => self.put_entry(entry),
            LoggedRecord::Hard(hard) => found.hard = hard,
            LoggedRecord::Stamped(writes) => found.held.extend_from_slice(&writes),
            LoggedRecord::Held(writes) => found.held = writes.to_vec(),
            LoggedRecord::Commit(commit) => found.commit = found.commit.max(commit),
            LoggedRecord::Snapshot { meta, keeps_log } => {
                found.commit = found.commit.max(meta.index);
                if !keeps_log {
                    found.entries.clear();
                }
            }
            LoggedRecord::Clock(_) | LoggedRecord::Close => {}
        }
    }

    fn put_entry(&mut self, entry: Entry) {
        let snapshot = self.recovered.snapshot;
        // Raft §5.3: it replaces all entries from its index on.
        for entries in [&mut self.recovered.entries, &mut self.dropped] {
            entries.truncate(entries.partition_point(|earlier| earlier.index < entry.index));
        }
        // An entry of an earlier term was never committed: a leader's snapshot has replaced it.
        if entry.index <= snapshot.index || entry.term < snapshot.term {
            return;
        }
        self.has_gap &= entry.index > snapshot.index + 1;
        if self.has_gap || entry.index > self.recovered.last_index() + 1 {
            self.dropped.push(entry);
        } else {
            self.recovered.entries.push(entry);
        }
    }
}

/// The id of the log in the newest sound header.
pub(super) fn log_id(disk: &impl Disk) -> Option<u64> {
    segment::numbers(disk).ok()?.into_iter().rev().find_map(|number| {
        let (file, mut head) = (disk.open_to_read(&segment::name(number)).ok()?, [0; HEADER_LEN]);
        disk.read_at(&file, 0, &mut head).ok()?;
        if let Start::Header(header) = Start::of(&head) { Some(header.log_id) } else { None }
    })
}

/// All bytes of a file, with zeros for the pages that the device cannot read.
///
/// # Errors
/// The file cannot be opened.
pub fn read_despite_errors(disk: &impl Disk, name: &str) -> io::Result<Vec<u8>> {
    disk.read(name).or_else(|_| {
        let file = disk.open_to_read(name)?;
        let mut bytes = vec![0; disk.len(&file)? as usize];
        for (offset, page) in (0..).step_by(PAGE_LEN).zip(bytes.chunks_mut(PAGE_LEN)) {
            let _ = disk.read_at(&file, offset, page);
        }
        Ok(bytes)
    })
}
