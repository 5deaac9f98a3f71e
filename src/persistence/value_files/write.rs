//! Writes the values, pages and branches that have no block yet, each branch after its children.

use std::collections::BTreeMap;
use std::{io, mem};

use nodesync_base::codec::{ByteForm, put_bytes};
use nodesync_base::types::Record;
use nodesync_base::values::cold::BlockRef;
use nodesync_base::values::{BlockCell, ColdPage, PageSink, ResidentPage, Summary};

use super::blocks::{BRANCH, BYTES, Block, BlockKind, INDEX, LEAF, PAGE, ShortBlock, show_pages};
use super::compression::BlockContent;
use super::garbage::{self, AllRecords, Context};
use super::output::BlockOutput;
use super::placement::{Placement, PlacementRules};
use super::state::ValueFiles;
use crate::files::{FileSink, Tiering};

/// About the length of a stub in a key file, or of a reference with a summary.
const STUB_LEN: usize = 40;

/// Writes the values of one snapshot that do not lie in key files.
pub struct ValueWriter<'a> {
    out: BlockOutput<'a>,
    rules: PlacementRules,
    new_stubs: Vec<Record>,
    /// The positions among the moved pages, by old file and offset. Keys may share a page, and must
    /// agree on its place.
    moved_pages: BTreeMap<u64, u64>,
    /// The parts of the root, and of each open branch below it.
    open: Vec<Vec<u8>>,
    /// A [`PageSink`] cannot fail, so the first error waits here.
    error: Option<io::Error>,
}

impl<'a> ValueWriter<'a> {
    /// Begins a snapshot after the one that has left `values`. `rewrite` gets the keys that it must
    /// put even if they have not changed.
    pub(crate) fn begin(
        mut values: ValueFiles,
        sink: &'a dyn FileSink,
        records: &dyn AllRecords,
        context: Context<'a>,
        tiering: Option<Tiering>,
        rewrite: &mut dyn FnMut(&[u8]),
    ) -> ValueWriter<'a> {
        let mut rules = PlacementRules::new(tiering, context.file_bytes);
        values.is_tiered |= tiering.is_some();
        // The bound never rises, or the garbage collection would overlook values with blocks.
        rules.paged_len_min = rules.paged_len_min.min(values.paged_len_min.unwrap_or(u64::MAX));
        values.paged_len_min = Some(rules.paged_len_min);
        // A stub that the store has not adopted yet is offered again.
        values.new_stubs.retain(|stub| {
            records
                .find(stub.key())
                .is_some_and(|it| it.block() != stub.block() && it.is_same(stub))
        });
        values.new_stubs.shrink_to_fit();
        values.new_stubs.iter().for_each(|stub| rewrite(stub.key()));
        // A healed key must not get its damaged block back.
        values.new_stubs.retain(|stub| !stub.block().is_some_and(BlockRef::is_in_damaged_file));
        let mut bytes_left = tiering.map_or(0, |tiering| tiering.resident_bytes);
        for (key, written) in mem::take(&mut values.long_values) {
            if let Some(record) = records.find(&key) {
                rules.keep_if_edited(record, written, &mut bytes_left);
                rewrite(&key);
            }
        }
        garbage::collect(&mut values, &rules, records, context, rewrite);
        let (new_stubs, moved_pages, open, error) = Default::default();
        let out = BlockOutput::new(values, sink, context);
        ValueWriter { out, rules, new_stubs, moved_pages, open, error }
    }

    /// Writes the blocks that a record lacks. Unless it is inline, `body` becomes its stub or its
    /// root, which has less than a megabyte. Records must come in the order of slots and keys.
    #[inline]
    pub fn put(&mut self, record: &Record, body: &mut Vec<u8>) -> io::Result<Placement> {
        let placement = self.rules.place(record);
        body.clear();
        match placement {
            Placement::Inline => return Ok(placement),
            Placement::Whole => self.put_whole(record, body)?,
            Placement::Paged => *body = self.put_pages(record)?,
        }
        if self.rules.may_stay_paged(record) {
            self.out.values.long_values.push((record.key().to_vec(), record.version()));
        }
        Ok(placement)
    }

    fn put_whole(&mut self, record: &Record, body: &mut Vec<u8>) -> io::Result<()> {
        let is_of_use = |block: &&BlockRef| record.is_stub() || !block.is_in_damaged_file();
        let block = match self.out.values.block_of(record).filter(is_of_use).cloned() {
            Some(block) if self.out.keep(&block) => block,
            Some(block) if record.is_stub() => self.out.copy(&block)?,
            _ => self.out.append(BlockContent::Value(record))?,
        };
        Block::of(&block).put(body);
        if record.block() == Some(&block) {
            record.encode_stub(body);
        } else {
            let stub = record.to_stub(block);
            stub.encode_stub(body);
            self.new_stubs.push(stub);
        }
        Ok(())
    }

    fn put_pages(&mut self, record: &Record) -> io::Result<Vec<u8>> {
        let (len, mut root) = (record.encoded_value_len().unwrap_or(0) as u64, Vec::new());
        (len, record.deadline().map(|time| time.0)).put(&mut root);
        self.open.push(root);
        show_pages(record, self);
        self.error.take().map_or(Ok(self.open.pop().unwrap_or_default()), Err)
    }

    /// About the bytes that a record's value takes in a key file. It writes nothing.
    pub fn body_len(&self, record: &Record) -> usize {
        match self.rules.place(record) {
            Placement::Inline => record.value_weight(),
            Placement::Whole => STUB_LEN,
            Placement::Paged => {
                let mut len = RootLen(0);
                show_pages(record, &mut len);
                len.0
            }
        }
    }

    /// Makes the blocks durable. If the snapshot fails after all, drop the result.
    pub fn finish(mut self) -> io::Result<ValueFiles> {
        self.out.end_file()?;
        Ok(ValueFiles { new_stubs: self.new_stubs, ..self.out.values })
    }

    /// Writes the block of a page or a branch. `None` after an error.
    fn write(&mut self, cell: &BlockCell, kind: BlockKind, bytes: &[u8]) -> Option<Block> {
        let content = match kind {
            _ if self.error.is_some() => return None,
            BlockKind::Page(_) => BlockContent::Bytes(bytes),
            BlockKind::Leaf | BlockKind::Branch => BlockContent::Uncompressed(bytes),
        };
        let written = self.out.append(content);
        let block = Block::of(&written.map_err(|error| self.error = Some(error)).ok()?);
        cell.set(self.out.values.table.add(block, kind));
        Some(block)
    }

    /// Refers to the block of a leaf or a branch. False if it has none.
    fn refer(&mut self, tag: u8, cell: &BlockCell) -> bool {
        match self.out.values.table.get(cell) {
            None | Some((_, BlockKind::Page(_))) => return false,
            Some((block, _)) => block.short().put(self.begin_part(tag)),
        }
        true
    }

    fn refer_to_page(&mut self, block: Block, summary: &Summary) {
        let parts = self.begin_part(PAGE);
        block.put(parts);
        summary.put(parts);
    }

    fn begin_part(&mut self, tag: u8) -> &mut Vec<u8> {
        let parts = self.open.last_mut().expect("the root is open");
        parts.push(tag);
        parts
    }

    /// The block of a cold page in this snapshot.
    fn place_of(&mut self, page: &ColdPage) -> io::Result<BlockRef> {
        let old = page.block();
        if self.out.keep(&old) {
            return Ok(old);
        }
        let moved = &self.out.values.moved_pages;
        let mut place = (u64::from(old.file.number()) << u32::BITS) | u64::from(old.address.offset);
        let earlier = |place: u64| self.moved_pages.get(&place).map(|at| &moved[*at as usize]);
        // Files of two directories may have the same number.
        while earlier(place).is_some_and(|(other, _)| other.block() != old) {
            place = place.wrapping_add(1);
        }
        let copied = earlier(place).map(|(_, new)| new.clone());
        let new = copied.map_or_else(|| self.out.copy(&old), Ok)?;
        self.moved_pages.insert(place, self.out.values.moved_pages.len() as u64);
        self.out.values.moved_pages.push((page.clone(), new.clone()));
        Ok(new)
    }
}

/// Adds up the parts of a root.
struct RootLen(usize);

impl PageSink for RootLen {
    fn bytes(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    fn leaf(&mut self, _: &BlockCell, _: &[u8]) {
        self.0 += size_of::<ShortBlock>();
    }

    fn enter(&mut self, _: &BlockCell) -> bool {
        self.0 += size_of::<ShortBlock>();
        false
    }

    fn leave(&mut self, _: &BlockCell) {}

    fn page(&mut self, _: &BlockCell, _: &dyn ResidentPage) -> bool {
        false
    }

    fn cold_page(&mut self, _: &ColdPage) {
        self.0 += STUB_LEN;
    }

    fn wants_index(&self) -> bool {
        false
    }

    fn begin_index(&mut self) {}
}

impl PageSink for ValueWriter<'_> {
    fn bytes(&mut self, bytes: &[u8]) {
        put_bytes(self.begin_part(BYTES), bytes);
    }

    fn leaf(&mut self, cell: &BlockCell, bytes: &[u8]) {
        if !self.refer(LEAF, cell) {
            self.write(cell, BlockKind::Leaf, bytes);
            self.refer(LEAF, cell);
        }
    }

    fn enter(&mut self, cell: &BlockCell) -> bool {
        if self.error.is_some() || self.refer(BRANCH, cell) {
            return false;
        }
        self.open.push(Vec::new());
        true
    }

    fn leave(&mut self, cell: &BlockCell) {
        let parts = self.open.pop().expect("the branch was entered");
        self.write(cell, BlockKind::Branch, &parts);
        self.refer(BRANCH, cell);
    }

    fn page(&mut self, cell: &BlockCell, page: &dyn ResidentPage) -> bool {
        match self.out.values.table.get(cell) {
            Some((block, BlockKind::Page(it))) => self.refer_to_page(block, &page.summary(it)),
            None if self.rules.tiering.is_some() => {
                let Some((bytes, summary)) = page.pack() else { return false };
                if let Some(block) = self.write(cell, BlockKind::Page(summary.digest), &bytes) {
                    self.refer_to_page(block, &summary);
                }
            }
            _ => return false,
        }
        true
    }

    fn cold_page(&mut self, page: &ColdPage) {
        if self.error.is_none() {
            match self.place_of(page) {
                Ok(block) => self.refer_to_page(Block::of(&block), page.summary()),
                Err(error) => self.error = Some(error),
            }
        }
    }

    fn wants_index(&self) -> bool {
        self.rules.tiering.is_some()
    }

    fn begin_index(&mut self) {
        self.begin_part(INDEX);
    }
}
