//! The documents that have one word, each with the word's occurrences, in blocks of packed bytes.

use nodesync_base::values::relocatable;
use roaring::RoaringBitmap;
use triomphe::Arc;

use crate::cache_file::{ItemReader, require};
use crate::shared::{CompactBytes, DocumentId, SharedMap};
use crate::{Budget, Error};

/// A longer block is split, unless it has only one entry. Each change writes one block anew.
const BLOCK_LEN_MAX: usize = 240;

/// The memory of the map of full blocks while it has few: its root, and the root's spare capacity.
const MAP_BYTES: usize = 160;

/// Entries in ascending order of their documents. An entry is the distance from the previous
/// document of the block, the length of the occurrences, and the occurrences.
type Block = CompactBytes;

/// The posting list of one word. Most words are rare, and then it allocates nothing.
#[derive(Clone, Default)]
pub struct Postings {
    /// Each block under a bound that none of its documents exceeds, and that all later ones do.
    full: Option<Arc<SharedMap<DocumentId, Block>>>,
    /// The documents above the last bound.
    tail: Block,
    /// The last document of `tail`, so that an append decodes nothing.
    last: DocumentId,
    len: u32,
}

relocatable!(struct Postings { full, tail });

impl Postings {
    /// The number of documents.
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// Sets the occurrences in a document; none remove the document. Returns the change of memory.
    /// After an error the list is damaged.
    pub fn set(
        &mut self,
        id: DocumentId,
        occurrences: &[u8],
        budget: &mut Budget<'_>,
    ) -> Result<isize, Error> {
        let is_append = !self.tail.is_empty() && id > self.last;
        let (bound, old) = if is_append { (None, &self.tail[..]) } else { self.block_of(id) };
        let old_bytes = Block::heap_bytes(old.len()) + self.head_bytes();
        // All before `rest` stays as it is.
        let mut rest =
            if is_append { Entries { bytes: &[], previous: self.last } } else { Entries::of(old) };
        while rest.next_if(|other, _| other < id) {}
        let mut block = budget.list(old.len() + occurrences.len() + 16)?;
        block.extend_from_slice(&old[..old.len() - rest.bytes.len()]);
        let mut previous = rest.previous;
        let had_it = rest.next_if(|other, _| other == id);
        if !occurrences.is_empty() {
            put_entry(&mut block, id - previous, occurrences);
            previous = id;
        }
        let ends_tail = bound.is_none() && rest.bytes.is_empty();
        rest.put_after(previous, &mut block);
        // A list that grows at its end keeps full blocks. Elsewhere both halves need spare
        // capacity.
        let cut = if is_append { old.len() } else { block.len() / 2 };
        if ends_tail {
            self.last = previous;
        }
        self.len = self.len + u32::from(!occurrences.is_empty()) - u32::from(had_it);
        Ok((self.store(bound, block, cut, budget)? + self.head_bytes()) as isize
            - old_bytes as isize)
    }

    /// Its blocks in order. The last one may be empty.
    pub fn blocks(&self) -> impl Iterator<Item = &[u8]> {
        let full = self.full.iter().flat_map(|full| full.iter()).map(|(_, block)| &block[..]);
        full.chain([&self.tail[..]])
    }

    /// Appends the kept documents of a saved block. Returns the added memory.
    pub fn push_block(
        &mut self,
        saved: &[u8],
        is_kept: impl Fn(DocumentId) -> bool,
        budget: &mut Budget<'_>,
    ) -> Result<usize, Error> {
        let (mut entries, mut id, mut has_stale) = (ItemReader(saved), 0_u32, false);
        let (bound, old_len, old_bytes) = (self.last, self.len, self.head_bytes());
        while !entries.0.is_empty() {
            id = id.saturating_add(entries.small()?);
            require(!entries.bytes()?.is_empty() && id < DocumentId::MAX)?;
            if is_kept(id) {
                require(self.len == 0 || id > self.last)?;
                (self.last, self.len) = (id, self.len + 1);
            } else {
                has_stale = true;
            }
        }
        if self.len == old_len {
            return Ok(0);
        }
        let block = if has_stale {
            let (mut block, mut previous) = (budget.list(saved.len())?, 0);
            for (id, occurrences) in Entries::of(saved).filter(|(id, _)| is_kept(*id)) {
                put_entry(&mut block, id - previous, occurrences);
                previous = id;
            }
            Block::from(block)
        } else {
            Block::copy(saved, budget)?
        };
        let former = std::mem::replace(&mut self.tail, block);
        if old_len > 0 {
            Arc::make_mut(self.full.get_or_insert_default()).insert(bound, former);
        }
        Ok(Block::heap_bytes(self.tail.len()) + self.head_bytes() - old_bytes)
    }

    /// The length of the block that [`Postings::set`] copies for this document.
    pub fn block_len(&self, id: DocumentId) -> usize {
        self.block_of(id).1.len()
    }

    /// Calls `see` for each document that `within` has, in ascending order.
    pub fn for_each<'a>(
        &'a self,
        within: Option<&RoaringBitmap>,
        budget: &mut Budget<'_>,
        mut see: impl FnMut(DocumentId, &'a [u8]),
    ) -> Result<(), Error> {
        let mut from = 0;
        // Each round skips the blocks that have no wanted document.
        while let Some(wanted) = within.map_or(Some(from), |within| within.range(from..).next()) {
            let (bound, block) = self.block_of(wanted);
            budget.spend(10 + block.len() as u64 / 4)?;
            for (id, occurrences) in Entries::of(block) {
                if id >= wanted && within.is_none_or(|within| within.contains(id)) {
                    see(id, occurrences);
                }
            }
            let Some(bound) = bound else { break };
            from = bound + 1;
        }
        Ok(())
    }

    /// The block in which a document belongs, with its bound unless it is the tail.
    fn block_of(&self, id: DocumentId) -> (Option<DocumentId>, &[u8]) {
        match self.full.as_ref().and_then(|full| full.ceiling(&id)) {
            Some((bound, block)) => (Some(*bound), block),
            None => (None, &self.tail),
        }
    }

    fn head_bytes(&self) -> usize {
        self.full.as_ref().map_or(0, |full| MAP_BYTES + full.memory())
    }

    /// Replaces a block. One that is too long is split near `cut`. Returns the memory of the parts.
    fn store(
        &mut self,
        bound: Option<DocumentId>,
        mut block: Vec<u8>,
        cut: usize,
        budget: &mut Budget<'_>,
    ) -> Result<usize, Error> {
        let mut bytes = 0;
        if block.len() > BLOCK_LEN_MAX {
            // The lower part has the first entry, and all that end before the cut.
            let mut rest = Entries::of(&block);
            rest.next();
            while rest.next_if(|_, left| block.len() - left <= cut) {}
            if !rest.bytes.is_empty() {
                let lower = &block[..block.len() - rest.bytes.len()];
                let mut upper = budget.list(rest.bytes.len() + 16)?;
                Arc::make_mut(self.full.get_or_insert_default())
                    .insert(rest.previous, Block::copy(lower, budget)?);
                bytes = Block::heap_bytes(lower.len());
                rest.put_after(0, &mut upper);
                block = upper;
            }
        }
        bytes += Block::heap_bytes(block.len());
        match (bound, &mut self.full) {
            (Some(bound), Some(full)) if block.is_empty() => {
                Arc::make_mut(full).remove(&bound);
                self.full.take_if(|full| full.is_empty());
            }
            (Some(bound), Some(full)) => _ = Arc::make_mut(full).insert(bound, Block::from(block)),
            _ => self.tail = Block::from(block),
        }
        Ok(bytes)
    }
}

fn put_entry(block: &mut Vec<u8>, distance: u32, occurrences: &[u8]) {
    put_varint(block, distance);
    put_varint(block, occurrences.len() as u32);
    block.extend_from_slice(occurrences);
}

/// The entries of a block.
#[derive(Clone, Copy)]
struct Entries<'a> {
    bytes: &'a [u8],
    previous: DocumentId,
}

impl<'a> Entries<'a> {
    fn of(block: &'a [u8]) -> Entries<'a> {
        Entries { bytes: block, previous: 0 }
    }

    /// Appends them to a block that ends with the document `previous`. Only the first needs a new
    /// distance.
    fn put_after(mut self, previous: DocumentId, block: &mut Vec<u8>) {
        if let Some((id, occurrences)) = self.next() {
            put_entry(block, id - previous, occurrences);
            block.extend_from_slice(self.bytes);
        }
    }

    /// Skips the next entry if `skips` says so of its document and of the bytes left after it.
    #[inline]
    fn next_if(&mut self, skips: impl Fn(DocumentId, usize) -> bool) -> bool {
        let mut ahead = *self;
        let is_skipped = ahead.next().is_some_and(|(id, _)| skips(id, ahead.bytes.len()));
        if is_skipped {
            *self = ahead;
        }
        is_skipped
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = (DocumentId, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<(DocumentId, &'a [u8])> {
        self.previous += take_varint(&mut self.bytes)?;
        let len = take_varint(&mut self.bytes)?;
        Some((self.previous, self.bytes.split_off(..len as usize)?))
    }
}

/// Appends a number in groups of seven bits, the lowest first.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut number: u32) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Takes a number that [`put_varint`] has written off the front.
#[inline]
pub fn take_varint(bytes: &mut &[u8]) -> Option<u32> {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = *bytes.split_off_first()?;
        number |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use nodesync_base::rng::Rng;

    use super::*;

    #[test]
    fn blocks_split_and_vanish_and_their_memory_returns() {
        let (mut rng, budget) = (Rng::new(5), &mut Budget::unlimited());
        let (mut postings, mut model, mut memory) = (Postings::default(), BTreeMap::new(), 0);
        for step in 0..8_000 {
            let id = if step < 1_000 { step * 3 } else { rng.below(3_000) as u32 };
            let len = [0, 0, 1, 2, 3, 30, 300][rng.below(7) as usize];
            memory += postings.set(id, &vec![step as u8; len], budget).unwrap();
            _ = if len == 0 { model.remove(&id) } else { model.insert(id, vec![step as u8; len]) };
            assert_eq!(postings.len(), model.len());
            if step % 400 == 0 {
                let within: RoaringBitmap = (0..3_000).filter(|_| rng.chance(1, 40)).collect();
                for within in [None, Some(&within)] {
                    let mut seen = Vec::new();
                    let see = |id, bytes: &[u8]| seen.push((id, bytes.to_vec()));
                    postings.for_each(within, &mut Budget::unlimited(), see).unwrap();
                    let mut wanted = model.clone();
                    wanted.retain(|id, _| within.is_none_or(|within| within.contains(*id)));
                    assert_eq!(seen, Vec::from_iter(wanted));
                }
            }
        }
        memory += model.keys().map(|id| postings.set(*id, &[], budget).unwrap()).sum::<isize>();
        assert_eq!((memory, postings.len(), postings.full.is_some()), (0, 0, false));
    }
}
