//! Garbage collection: gives up the emptiest value files, and the damaged ones.
//!
//! It reads no file and keeps no counts, because RENAME and COPY share blocks between keys. It goes
//! through the references of a snapshot in memory twice. The first pass adds up the live bytes of
//! each file. The second pass makes a new table of the blocks that stay. Any other page then counts
//! as changed, with the branches above it and its key, and the same snapshot writes it again.

use std::mem;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::Record;
use nodesync_base::values::cold::BlockRef;
use nodesync_base::values::{BlockCell, ColdPage, PageSink, ResidentPage};

use super::blocks::{Block, BlockKind, BlockTable, position_of, show_pages};
use super::directory::{Directory, KnownFile};
use super::placement::{Placement, PlacementRules};
use super::state::ValueFiles;

/// Each byte that is written or deleted pays for a pass over this many bytes of the state. So at
/// most an eighth of the state turns into garbage unnoticed.
pub const CREDIT_PER_BYTE: u64 = 8;

/// A file is short if this many of its length fit into a full one. More short files are merged.
const SHORT_FILES_MAX: u64 = 16;

/// With tiering writers wait for snapshots, so one snapshot moves at most this many full files.
const MOVED_FILES_MAX: u64 = 2;

/// Each moved block takes memory until the snapshot ends, so a short one counts as this long.
const MOVED_BLOCK_LEN_MIN: u32 = 1 << 10;

/// The records of a snapshot.
pub trait AllRecords {
    /// The record of a key.
    fn find(&self, key: &[u8]) -> Option<&Record>;

    /// Shows each record, in any order.
    fn visit(&self, see: &mut dyn FnMut(&Record));
}

/// The circumstances of one snapshot.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub directory: &'a Directory,
    /// The size of the state.
    pub data_bytes: u64,
    /// The usual length of a file, from which other sizes follow.
    pub file_bytes: u64,
    /// A value file on this volume ends near this length.
    pub value_file_bytes: u64,
    /// The free space of the disk.
    pub free_bytes: u64,
    /// True if the disk takes no new data.
    pub lacks_headroom: bool,
    /// The dead bytes that may stay, for the live and the dead bytes of all files.
    pub garbage_max: &'a dyn Fn(u64, u64) -> u64,
}

/// Gives up files if a collection is due. `rewrite` gets the keys that must be written again.
pub fn collect(
    values: &mut ValueFiles,
    rules: &PlacementRules,
    records: &dyn AllRecords,
    context: Context<'_>,
    rewrite: &mut dyn FnMut(&[u8]),
) {
    let Context { directory, data_bytes, file_bytes, .. } = context;
    let deleted = mem::replace(&mut values.data_bytes, data_bytes).saturating_sub(data_bytes);
    values.data_bytes_peak = values.data_bytes_peak.max(data_bytes);
    // Each snapshot pays a little too: new small keys may hide the deletion of a large one.
    let fee = if values.is_tiered { file_bytes / CREDIT_PER_BYTE } else { file_bytes };
    values.credit = values.credit.saturating_add(deleted * CREDIT_PER_BYTE + fee);
    let is_due = values.credit >= data_bytes && !directory.postpones_garbage.load(Relaxed);
    let is_due = is_due || context.lacks_headroom && values.may_free_space(data_bytes);
    values.has_lacked_headroom = context.lacks_headroom;
    if values.files.is_empty() || !is_due && !values.has_urgent_work(directory) {
        return;
    }
    let usage = |number: u64, len| Usage { len, ..Usage::of(directory.get(number as u32)) };
    let files = values.files.iter().map(|(number, file)| usage(*number, file.len)).collect();
    let mut census = Census { values: &*values, rules, files };
    records.visit(&mut |record| census.count_record(record));
    let mut choice = Choice::new(census.files, values.is_tiered, context);
    choice.give_up_files(context);
    (values.credit, values.data_bytes_peak) = (0, data_bytes);
    (values.has_moved, values.has_work_left) = (choice.has_moved, choice.has_work_left);

    let (old, files) = (mem::take(&mut values.table), &choice.files[..]);
    let mut sweep = Sweep { values, rules, files, old, unwritten: 0, open: Vec::new() };
    records.visit(&mut |record| {
        if sweep.must_rewrite(record) {
            rewrite(record.key());
        }
    });
    for (file, usage) in mem::take(&mut values.files).into_iter().zip(files) {
        if usage.stays {
            values.files.push(file);
        } else {
            values.given_up.push(file.0 as u32);
        }
    }
}

/// The use of one file.
#[derive(Default)]
struct Usage {
    known: Option<KnownFile>,
    len: u64,
    /// The bytes of its live blocks. A block counts for each of its references.
    live: u64,
    /// The bytes of their content.
    live_plain: u64,
    /// The part of a snapshot's bound that their move would take.
    move_cost: u64,
    is_damaged: bool,
    stays: bool,
}

impl Usage {
    fn of(known: Option<KnownFile>) -> Usage {
        let is_damaged = known.as_ref().is_some_and(|it| it.state.lock().is_damaged);
        // A file that was given up is listed only for its unreadable blocks. It must go each time:
        // a reference into it may be out of date, and hide the copy that the key files name.
        let stays = known.as_ref().is_some_and(|it| !it.state.lock().is_given_up);
        Usage { known, is_damaged, stays, ..Usage::default() }
    }

    fn dead(&self) -> u64 {
        self.len.saturating_sub(self.live)
    }

    /// False for a block of another directory, whose file has the same number.
    fn holds(&self, block: &BlockRef) -> bool {
        self.known.as_ref().is_some_and(|known| known.handle == block.file)
    }
}

/// Chooses the files that go.
struct Choice {
    files: Vec<Usage>,
    /// The content that this snapshot may still move.
    plain_bytes_left: u64,
    /// The disk space that it may still take for that.
    space_left: u64,
    has_moved: bool,
    has_work_left: bool,
}

impl Choice {
    fn new(mut files: Vec<Usage>, is_tiered: bool, context: Context<'_>) -> Choice {
        files.iter_mut().for_each(|file| file.stays &= file.live > 0);
        let Context { data_bytes, file_bytes, free_bytes, .. } = context;
        let moved = (data_bytes / CREDIT_PER_BYTE).clamp(file_bytes, MOVED_FILES_MAX * file_bytes);
        let (plain_bytes_left, space_left) =
            if is_tiered { (moved, free_bytes / 2) } else { (u64::MAX, u64::MAX) };
        Choice { files, plain_bytes_left, space_left, has_moved: false, has_work_left: false }
    }

    fn kept(&self, is_wanted: &dyn Fn(&Usage) -> bool) -> Vec<usize> {
        let is_kept = |at: &usize| self.files[*at].stays && is_wanted(&self.files[*at]);
        (0..self.files.len()).filter(is_kept).collect()
    }

    fn give_up_files(&mut self, context: Context<'_>) {
        let file_bytes = context.value_file_bytes;
        for damaged in self.kept(&|file| file.is_damaged) {
            self.give_up(damaged);
        }
        let short = self.kept(&|file| file.len.max(file.live_plain) * SHORT_FILES_MAX < file_bytes);
        if short.len() as u64 > SHORT_FILES_MAX {
            for at in short {
                self.give_up(at);
            }
        }
        let live = self.files.iter().map(|file| file.live).sum::<u64>();
        let tolerated = (context.garbage_max)(live, self.files.iter().map(Usage::dead).sum());
        // With ample space, no copy may cost more than it frees.
        let is_ample = (context.garbage_max)(live, 0) >= live / 2;
        let mut garbage: u64 = self.files.iter().filter(|it| it.stays).map(Usage::dead).sum();
        while garbage > tolerated
            && let Some(emptiest) = self.emptiest(is_ample)
            && self.give_up(emptiest)
        {
            garbage -= self.files[emptiest].dead();
        }
    }

    fn emptiest(&self, is_ample: bool) -> Option<usize> {
        let dead_share = |at: &usize| self.files[*at].dead() * 1_000 / self.files[*at].len;
        let pays = |file: &Usage| file.dead() > if is_ample { file.live } else { file.live / 32 };
        // A long file must not block the short ones, whose removal makes space for its copy.
        let fits = |file: &Usage| self.has_moved || file.live <= self.space_left;
        self.kept(&|file| pays(file) && fits(file)).into_iter().max_by_key(dead_share)
    }

    /// False if this snapshot cannot afford to move the live blocks of the file.
    fn give_up(&mut self, at: usize) -> bool {
        let file = &mut self.files[at];
        // The first file may pass the bound, or one with a huge block would stay for ever.
        let takes_long = self.has_moved && file.move_cost > self.plain_bytes_left;
        if takes_long || file.live > self.space_left {
            self.has_work_left = self.has_moved;
            return false;
        }
        self.plain_bytes_left = self.plain_bytes_left.saturating_sub(file.move_cost);
        self.space_left -= file.live;
        (file.stays, self.has_moved) = (false, true);
        true
    }
}

/// The first pass.
struct Census<'a> {
    values: &'a ValueFiles,
    rules: &'a PlacementRules,
    files: Vec<Usage>,
}

impl Census<'_> {
    fn count_record(&mut self, record: &Record) {
        if let Some(block) = self.values.block_of(record) {
            self.count(Block::of(block));
        } else if self.rules.place(record) == Placement::Paged {
            show_pages(record, self);
        }
    }

    fn count(&mut self, block: Block) {
        if let Some(at) = position_of(block.file, &self.values.files) {
            self.files[at].live += u64::from(block.address.len);
            self.files[at].live_plain += u64::from(block.address.plain_len);
            self.files[at].move_cost += u64::from(block.address.plain_len.max(MOVED_BLOCK_LEN_MIN));
        }
    }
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
        if let Some((block, _)) = self.values.table.get(cell) {
            self.count(block);
        }
    }

    fn page(&mut self, cell: &BlockCell, _: &dyn ResidentPage) -> bool {
        let Some((block, BlockKind::Page(_))) = self.values.table.get(cell) else { return false };
        self.count(block);
        true
    }

    fn cold_page(&mut self, page: &ColdPage) {
        self.count(Block::of(&page.block()));
    }

    fn wants_index(&self) -> bool {
        self.rules.tiering.is_some()
    }

    fn begin_index(&mut self) {}
}

/// The second pass.
struct Sweep<'a> {
    /// With the new table.
    values: &'a mut ValueFiles,
    rules: &'a PlacementRules,
    files: &'a [Usage],
    old: BlockTable,
    /// The pages of this value so far that have no block in a file that stays.
    unwritten: u64,
    /// That number at the beginning of each open branch.
    open: Vec<u64>,
}

impl Sweep<'_> {
    /// False only if the key's entry certainly leads into no file that goes.
    fn must_rewrite(&mut self, record: &Record) -> bool {
        // Demotion and promotion replace nodes of an unchanged collection. So its entry may name
        // other blocks than its tree does, or have a root although the collection is short.
        let may_differ =
            self.values.is_tiered && record.is_large_object() && record.collection().is_some();
        let is_long = || record.encoded_value_len() >= Some(self.rules.paged_len_min as usize);
        match self.rules.place(record) {
            Placement::Inline => may_differ,
            // A stub may be adopted after tiering has ended, when its entry has got a root.
            Placement::Whole if self.rules.tiering.is_none() && is_long() => true,
            Placement::Whole => !self.values.block_of(record).is_some_and(|it| self.keeps(it)),
            Placement::Paged => {
                self.unwritten = 0;
                show_pages(record, self);
                self.unwritten > 0 || may_differ
            }
        }
    }

    fn kept_file(&self, number: u32) -> Option<&Usage> {
        Some(&self.files[position_of(number, &self.values.files)?]).filter(|file| file.stays)
    }

    fn keeps(&self, block: &BlockRef) -> bool {
        self.kept_file(block.file.number()).is_some_and(|file| file.holds(block))
    }

    /// True for a shared page that this pass has kept before.
    fn has_kept(&self, cell: &BlockCell) -> bool {
        self.values.table.get(cell).is_some()
    }

    fn keep_if_its_file_stays(&mut self, cell: &BlockCell) {
        match self.old.get(cell).filter(|(block, _)| self.kept_file(block.file).is_some()) {
            Some((block, kind)) => cell.set(self.values.table.add(block, kind)),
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

    fn page(&mut self, cell: &BlockCell, _: &dyn ResidentPage) -> bool {
        let is_page = matches!(self.old.get(cell), Some((_, BlockKind::Page(_))));
        if is_page {
            self.keep_if_its_file_stays(cell);
        }
        is_page || self.has_kept(cell)
    }

    fn cold_page(&mut self, page: &ColdPage) {
        self.unwritten += u64::from(!self.keeps(&page.block()));
    }

    fn wants_index(&self) -> bool {
        self.rules.tiering.is_some()
    }

    fn begin_index(&mut self) {}
}
