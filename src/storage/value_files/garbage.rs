//! Garbage collection: gives up the value files that are mostly dead.
//!
//! It reads no file and keeps no counts, because RENAME and COPY share blocks between keys. It goes
//! through the pages of a snapshot in memory twice. The first pass adds up the live bytes of each
//! file. The second pass makes a new table of the blocks that stay. Any other page then counts as
//! changed, with the branches above it and its key, and the same snapshot writes it again.

use super::blocks::{Block, BlockTable, ValueFiles, position_of, show_pages};
use crate::storage::files::StoredFile;
use crate::types::Record;
use crate::values::{BlockCell, PageSink};

/// Each byte that is written or deleted pays for a pass over this many bytes of the state. So at
/// most an eighth of the state turns into garbage unnoticed.
pub const CREDIT_PER_BYTE: u64 = 8;

/// A file is short if this many of its length fit into a full one. More short files are merged.
const SHORT_FILES_MAX: u64 = 16;

/// Gives up files if a collection is due. Returns the keys whose roots must be written again.
pub fn collect(
    values: &mut ValueFiles,
    records: &mut dyn Iterator<Item = &Record>,
    data_bytes: u64,
    file_bytes: u64,
) -> Vec<Vec<u8>> {
    let deleted = std::mem::replace(&mut values.data_bytes, data_bytes).saturating_sub(data_bytes);
    // Each snapshot pays a little too: new small keys may hide the deletion of a large one.
    values.credit = values.credit.saturating_add(deleted * CREDIT_PER_BYTE + file_bytes);
    if values.files.is_empty() || values.credit < data_bytes {
        return Vec::new();
    }
    let paged: Vec<&Record> = records.filter(|it| values.paged_len(it).is_some()).collect();
    let mut census = Census { values: &*values, live: vec![0; values.files.len()] };
    for record in &paged {
        show_pages(record, &mut census);
    }
    values.files = kept_files(&values.files, &census.live, file_bytes);
    values.credit = 0;

    let old = std::mem::take(&mut values.table);
    let mut sweep = Sweep { values, old, unwritten: 0, open: Vec::new() };
    let mut moved = Vec::new();
    for record in paged {
        sweep.unwritten = 0;
        show_pages(record, &mut sweep);
        if sweep.unwritten > 0 {
            moved.push(record.key().to_vec());
        }
    }
    moved
}

/// The files that stay, if they have these numbers of live bytes.
fn kept_files(
    files: &[(u64, StoredFile)],
    live: &[u64],
    file_bytes: u64,
) -> Vec<(u64, StoredFile)> {
    let len = |at: usize| files[at].1.len;
    // A block counts for each of its references.
    let dead = |at: usize| len(at).saturating_sub(live[at]);
    let mut kept: Vec<usize> = (0..files.len()).filter(|at| live[*at] > 0).collect();
    let is_short = |at: usize| len(at) * SHORT_FILES_MAX < file_bytes;
    if kept.iter().filter(|at| is_short(**at)).count() as u64 > SHORT_FILES_MAX {
        kept.retain(|at| !is_short(*at));
    }
    // Some garbage may stay: the file at the head of a queue soon dies without being copied.
    let tolerated = live.iter().sum::<u64>() / 2;
    let mut garbage: u64 = kept.iter().map(|at| dead(*at)).sum();
    while garbage > tolerated
        && let Some(emptiest) = kept.iter().copied().max_by_key(|at| dead(*at) * 1_000 / len(*at))
        && dead(emptiest) > live[emptiest]
    {
        garbage -= dead(emptiest);
        kept.retain(|at| *at != emptiest);
    }
    kept.into_iter().map(|at| files[at].clone()).collect()
}

/// The first pass.
struct Census<'a> {
    values: &'a ValueFiles,
    /// The live bytes of each file.
    live: Vec<u64>,
}

impl PageSink for Census<'_> {
    fn bytes(&mut self, _: &[u8]) {}

    fn leaf(&mut self, cell: &BlockCell, _: &[u8]) {
        self.leave(cell);
    }

    fn enter(&mut self, _: &BlockCell) -> bool {
        true
    }

    fn leave(&mut self, cell: &BlockCell) {
        if let Some(block) = self.values.table.get(cell)
            && let Some(at) = position_of(block, &self.values.files)
        {
            self.live[at] += u64::from(block.len);
        }
    }
}

/// The second pass.
struct Sweep<'a> {
    /// With the files that stay, and the new table.
    values: &'a mut ValueFiles,
    old: BlockTable,
    /// The pages of this value so far that have no block in the new table.
    unwritten: u64,
    /// That number at the beginning of each open branch.
    open: Vec<u64>,
}

impl Sweep<'_> {
    /// True for a shared page that this pass has kept before.
    fn has_kept(&self, cell: &BlockCell) -> bool {
        self.values.table.get(cell).is_some()
    }

    fn keep_if_its_file_stays(&mut self, cell: &BlockCell) {
        let stays = |block: &Block| position_of(*block, &self.values.files).is_some();
        match self.old.get(cell).filter(stays) {
            Some(block) => cell.set(self.values.table.add(block)),
            None => self.unwritten += 1,
        }
    }
}

impl PageSink for Sweep<'_> {
    fn bytes(&mut self, _: &[u8]) {}

    fn leaf(&mut self, cell: &BlockCell, _: &[u8]) {
        if !self.has_kept(cell) {
            self.keep_if_its_file_stays(cell);
        }
    }

    fn enter(&mut self, cell: &BlockCell) -> bool {
        if self.has_kept(cell) {
            return false;
        }
        self.open.push(self.unwritten);
        true
    }

    fn leave(&mut self, cell: &BlockCell) {
        // The block of a branch names the places of its children, so it goes if one of them moves.
        let children_stay = self.open.pop() == Some(self.unwritten);
        if children_stay {
            self.keep_if_its_file_stays(cell);
        }
    }
}
