//! The bytes of a long value in chunks, which its versions share: a change of the value costs what
//! it changes.
//!
//! Chunks are held in groups, and a value is a list of groups. A change copies the chunks that it
//! touches and the pointers in their groups. With 16 KiB in a chunk and 64 chunks in a group, a
//! value of 512 MiB has 512 groups, so the lists stay as short as a chunk.

use std::borrow::Cow;
use std::iter;

use bytes::BufMut;

use super::paging::{BAD_PARTS, PageSink, PageSource, Part, Tracked};
use super::path_copy::relocatable;
use super::relocation::Relocation;
use super::steps;
use crate::codec::{Malformed, StreamReader};

/// The bytes of a chunk. Output refers to pieces of this size instead of copying them.
pub const CHUNK_LEN: usize = 16 << 10;

/// The chunks of a group.
const GROUP_LEN: usize = 64;

/// From this length on a value is held in chunks once it has been changed. Shorter ones are copied:
/// that costs less than to look for what has changed.
pub const CHUNKED_LEN_MIN: usize = 2 * CHUNK_LEN;

/// Bytes in chunks. A clone shares them; neither sees later changes of the other. A value with many
/// scattered changes takes smaller chunks than a string.
#[derive(Clone, Default)]
pub struct Chunks<const CHUNK: usize = CHUNK_LEN, const GROUP: usize = GROUP_LEN> {
    len: usize,
    /// All full but the last one.
    groups: Vec<Tracked<Group>>,
}

relocatable!(struct Chunks { groups });

/// Chunks, all full but the last one of all groups.
type Group = Vec<Tracked<Vec<u8>>>;

/// Fills `to` from the pieces, as far as they reach; returns the number of bytes copied.
fn copy_pieces<'a>(pieces: impl Iterator<Item = &'a [u8]>, to: &mut [u8]) -> usize {
    let mut read = 0;
    for piece in pieces {
        let len = piece.len().min(to.len() - read);
        to[read..read + len].copy_from_slice(&piece[..len]);
        read += len;
        if read == to.len() {
            break;
        }
    }
    steps::count_bytes(read);
    read
}

impl<const CHUNK: usize, const GROUP: usize> Chunks<CHUNK, GROUP> {
    /// Reads `len` bytes, one chunk at a time.
    pub fn take(
        input: &mut StreamReader<'_>,
        len: usize,
        field: &'static str,
    ) -> Result<Self, Malformed> {
        let chunk = |at: usize| Ok(Tracked::new(input.take(CHUNK.min(len - at), field)?.to_vec()));
        let chunks: Group = (0..len).step_by(CHUNK).map(chunk).collect::<Result<_, _>>()?;
        let groups = chunks.chunks(GROUP).map(|group| Tracked::new(group.to_vec())).collect();
        Ok(Chunks { len, groups })
    }

    /// Shows each group as a branch, and its chunks as leaves.
    pub fn show_pages(&self, sink: &mut dyn PageSink) {
        for group in &self.groups {
            if sink.enter(group.cell()) {
                for chunk in group.iter() {
                    sink.leaf(chunk.cell(), chunk);
                }
                sink.leave(group.cell());
            }
        }
    }

    /// Reads the parts of [`Chunks::show_pages`], which have `len` bytes.
    pub fn load_pages(source: &mut dyn PageSource, len: usize) -> Result<Self, Malformed> {
        let (mut groups, mut left) = (Vec::new(), len);
        while left > 0 {
            let (block, mut group) = (source.enter()?, Group::new());
            while left > 0 && group.len() < GROUP {
                match source.next_part()? {
                    Part::Leaf(block, chunk) if chunk.len() == CHUNK.min(left) => {
                        left -= chunk.len();
                        group.push(Tracked::loaded(block, chunk));
                    }
                    _ => return Err(BAD_PARTS),
                }
            }
            source.leave()?;
            groups.push(Tracked::loaded(block, group));
        }
        Ok(Chunks { len, groups })
    }

    /// Shows its allocations. Each chunk counts as an entry.
    pub(crate) fn relocate(&mut self, relocation: &mut Relocation<'_>) {
        relocation.vec(&mut self.groups);
        for group in &mut self.groups {
            relocation.part(GROUP, |relocation| {
                let Some(chunks) = Tracked::relocate(group, relocation) else { return };
                relocation.vec(chunks);
                for chunk in chunks {
                    relocation.part(1, |relocation| {
                        if let Some(bytes) = Tracked::relocate(chunk, relocation) {
                            relocation.vec(bytes);
                        }
                    });
                }
            });
        }
    }

    /// The number of bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Copies bytes from `at` on, as far as there are any; returns their number.
    pub fn read(&self, at: usize, to: &mut [u8]) -> usize {
        copy_pieces(self.pieces(at), to)
    }

    /// Extends the bytes by zeros to `len`, if they are fewer. Full chunks and groups share theirs.
    pub fn grow(&mut self, len: usize) {
        let (mut zeros, mut zero_group) = (None, None);
        while self.len < len {
            if self.len.is_multiple_of(CHUNK * GROUP) && len - self.len >= CHUNK * GROUP {
                let group =
                    || Tracked::new(iter::repeat_n(Tracked::new(vec![0; CHUNK]), GROUP).collect());
                self.groups.push(Tracked::clone(zero_group.get_or_insert_with(group)));
                self.len += CHUNK * GROUP;
                continue;
            }
            let used = self.len % CHUNK;
            let more = (CHUNK - used).min(len - self.len);
            if used > 0 {
                let chunk = self.chunk_mut(self.len / CHUNK);
                // One copy, also if the chunk is shared: `make_mut` would copy it a second time to
                // grow it.
                let mut longer = Vec::with_capacity(used + more);
                longer.extend_from_slice(chunk);
                longer.resize(used + more, 0);
                *chunk = Tracked::new(longer);
            } else {
                let chunk = match more == CHUNK {
                    true => {
                        Tracked::clone(zeros.get_or_insert_with(|| Tracked::new(vec![0; CHUNK])))
                    }
                    false => Tracked::new(vec![0; more]),
                };
                match self.groups.last_mut() {
                    Some(group) if group.len() < GROUP => Tracked::make_mut(group).push(chunk),
                    _ => self.groups.push(Tracked::new(vec![chunk])),
                }
            }
            self.len += more;
        }
    }

    /// Drops the bytes from `len` on, if there are any.
    pub fn truncate(&mut self, len: usize) {
        if len >= self.len {
            return;
        }
        let chunk_count = len.div_ceil(CHUNK);
        self.groups.truncate(chunk_count.div_ceil(GROUP));
        if let Some(last) = chunk_count.checked_sub(1) {
            Tracked::make_mut(&mut self.groups[last / GROUP]).truncate(last % GROUP + 1);
            Tracked::make_mut(self.chunk_mut(last)).truncate(len - last * CHUNK);
        }
        self.len = len;
    }

    /// Overwrites bytes from `at` on.
    ///
    /// # Panics
    /// If they do not lie within the value.
    pub fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let start = at % CHUNK;
            let (part, rest) = bytes.split_at(bytes.len().min(CHUNK - start));
            let chunk = self.chunk_mut(at / CHUNK);
            if part.len() == chunk.len() {
                *chunk = Tracked::new(part.to_vec());
            } else {
                Tracked::make_mut(chunk)[start..start + part.len()].copy_from_slice(part);
            }
            (at, bytes) = (at + part.len(), rest);
        }
    }

    /// The bytes from `at` to the end of their chunk.
    ///
    /// # Panics
    /// If `at` does not lie within the value.
    #[inline]
    pub fn piece(&self, at: usize) -> &[u8] {
        &self.groups[at / CHUNK / GROUP][at / CHUNK % GROUP][at % CHUNK..]
    }

    /// The bytes from `at` on, piece by piece.
    pub fn pieces(&self, at: usize) -> impl Iterator<Item = &[u8]> {
        let (first, start) = (at / CHUNK, at % CHUNK);
        let groups = self.groups.iter().skip(first / GROUP);
        let chunks = groups.flat_map(|group| group.iter()).skip(first % GROUP);
        let starts = iter::once(start).chain(iter::repeat(0));
        chunks.zip(starts).map(|(chunk, start)| &chunk[start..])
    }

    fn chunk_mut(&mut self, number: usize) -> &mut Tracked<Vec<u8>> {
        &mut Tracked::make_mut(&mut self.groups[number / GROUP])[number % GROUP]
    }

    /// The number of chunks that are not those of `other`.
    #[cfg(test)]
    fn own_chunks(&self, other: &Self) -> usize {
        let chunks = |value: &Self| -> Group {
            value.groups.iter().flat_map(|group| group.iter().cloned()).collect()
        };
        let others = chunks(other);
        let is_own = |(at, chunk): &(usize, &Tracked<Vec<u8>>)| {
            others.get(*at).is_none_or(|other| !Tracked::ptr_eq(other, chunk))
        };
        chunks(self).iter().enumerate().filter(is_own).count()
    }
}

impl<const CHUNK: usize, const GROUP: usize> From<&[u8]> for Chunks<CHUNK, GROUP> {
    fn from(bytes: &[u8]) -> Self {
        Self::take(&mut StreamReader::new(bytes), bytes.len(), "bytes").expect("all are there")
    }
}

/// The bytes of a value, wherever they are.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    /// In one piece.
    Whole(&'a [u8]),
    /// In chunks.
    Chunked(&'a Chunks),
}

impl<'a> Content<'a> {
    /// The reply to DIGEST: XXH3 of the bytes, in 16 hexadecimal digits.
    pub fn digest(self) -> String {
        steps::count_bytes(self.len());
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        self.pieces(0).for_each(|piece| hasher.update(piece));
        format!("{:016x}", hasher.digest())
    }

    /// The number of bytes.
    pub fn len(self) -> usize {
        match self {
            Content::Whole(bytes) => bytes.len(),
            Content::Chunked(chunks) => chunks.len(),
        }
    }

    /// True if there are none.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The byte at `at`; a value ends in zeros without end.
    pub fn byte(self, at: usize) -> u8 {
        match self {
            Content::Whole(bytes) => bytes.get(at).copied().unwrap_or(0),
            Content::Chunked(_) => self.pieces(at).next().map_or(0, |piece| piece[0]),
        }
    }

    /// The bytes from `at` on, piece by piece; none if `at` lies behind them.
    pub fn pieces(self, at: usize) -> impl Iterator<Item = &'a [u8]> + Send {
        let (whole, chunked) = match self {
            _ if at >= self.len() => (None, None),
            Content::Whole(bytes) => (Some(&bytes[at..]), None),
            Content::Chunked(chunks) => (None, Some(chunks.pieces(at))),
        };
        whole.into_iter().chain(chunked.into_iter().flatten())
    }

    /// Copies bytes from `at` on, as far as there are any; returns their number.
    pub fn read(self, at: usize, to: &mut [u8]) -> usize {
        copy_pieces(self.pieces(at), to)
    }

    /// True if the bytes are UTF-8.
    pub fn is_utf8(self) -> bool {
        // A chunk may end inside a character, whose beginning then waits here.
        let mut unchecked = Vec::new();
        for piece in self.pieces(0).flat_map(|piece| piece.chunks(CHUNK_LEN)) {
            unchecked.extend_from_slice(piece);
            match str::from_utf8(&unchecked) {
                Ok(_) => unchecked.clear(),
                Err(error) if error.error_len().is_some() => return false,
                Err(error) => _ = unchecked.drain(..error.valid_up_to()),
            }
        }
        unchecked.is_empty()
    }

    /// Appends the bytes behind their number, u32: the form of
    /// [`put_bytes`](crate::codec::put_bytes).
    pub fn put(self, out: &mut Vec<u8>) {
        out.put_u32_le(u32::try_from(self.len()).expect("limits keep values far below 4 GiB"));
        out.reserve(self.len());
        self.pieces(0).for_each(|piece| out.put_slice(piece));
    }

    /// The bytes in one piece: a copy if they are in chunks.
    pub fn join(self) -> Cow<'a, [u8]> {
        match self {
            Content::Whole(bytes) => Cow::Borrowed(bytes),
            Content::Chunked(chunks) => {
                let mut whole = Vec::with_capacity(chunks.len());
                chunks.pieces(0).for_each(|piece| whole.extend_from_slice(piece));
                Cow::Owned(whole)
            }
        }
    }

    /// The same bytes in chunks.
    pub fn to_chunks(self) -> Chunks {
        match self {
            Content::Whole(bytes) => Chunks::from(bytes),
            Content::Chunked(chunks) => chunks.clone(),
        }
    }
}

impl Default for Content<'_> {
    fn default() -> Self {
        Content::Whole(&[])
    }
}

impl PartialEq for Content<'_> {
    fn eq(&self, other: &Self) -> bool {
        if self.len() != other.len() {
            return false;
        }
        steps::count_bytes(self.len());
        match (*self, *other) {
            (Content::Whole(bytes), other) | (other, Content::Whole(bytes)) => {
                let mut rest = bytes;
                let is_next = |piece: &[u8]| {
                    let is_next = rest.starts_with(piece);
                    rest = rest.get(piece.len()..).unwrap_or_default();
                    is_next
                };
                other.pieces(0).all(is_next)
            }
            // The places of the chunks depend on the length alone.
            (Content::Chunked(a), Content::Chunked(b)) => a.pieces(0).eq(b.pieces(0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Small = Chunks<4, 3>;

    fn bytes_of(chunks: &Small) -> Vec<u8> {
        chunks.pieces(0).flatten().copied().collect()
    }

    proptest! {
        #[test]
        fn chunks_are_plain_bytes_and_clones_keep_theirs(
            start in prop::collection::vec(any::<u8>(), 0..60),
            changes in prop::collection::vec(
                (0..80_usize, prop::collection::vec(any::<u8>(), 0..20), 0..200_usize),
                0..12,
            ),
        ) {
            let (mut chunks, mut plain) = (Small::from(&start[..]), start);
            let mut clones = Vec::new();
            for (at, bytes, kept) in changes {
                clones.push((chunks.clone(), plain.clone()));
                chunks.truncate(kept);
                plain.truncate(kept);
                let end = at + bytes.len();
                chunks.grow(end);
                chunks.write(at, &bytes);
                plain.resize(plain.len().max(end), 0);
                plain[at..end].copy_from_slice(&bytes);
                prop_assert_eq!(chunks.len(), plain.len());
                prop_assert_eq!(&bytes_of(&chunks), &plain);
                // One form for the same bytes, however they came about.
                let pieces: Vec<&[u8]> = chunks.pieces(0).collect();
                prop_assert_eq!(pieces, plain.chunks(4).collect::<Vec<_>>());
                let from: Vec<u8> = chunks.pieces(at).flatten().copied().collect();
                prop_assert_eq!(&from[..], &plain[at..]);
            }
            for (clone, then) in clones {
                prop_assert_eq!(bytes_of(&clone), then);
            }
        }
    }

    #[test]
    fn a_change_copies_the_chunks_that_it_touches_however_long_the_value_is() {
        for len in [1 << 20, 10 << 20] {
            let old = Chunks::<CHUNK_LEN, GROUP_LEN>::from(&vec![7; len][..]);
            let mut new = old.clone();
            new.write(len / 2 + 5, b"x");
            assert_eq!(new.own_chunks(&old), 1);
            new.grow(len + 10);
            new.write(len, b"0123456789");
            assert_eq!(new.own_chunks(&old), 2);
            let shared = new.groups.iter().zip(&old.groups).filter(|(a, b)| Tracked::ptr_eq(a, b));
            assert_eq!(shared.count(), len / (CHUNK_LEN * GROUP_LEN) - 1);
        }
    }

    #[test]
    fn zeros_take_no_memory_until_they_are_written_over() {
        let mut chunks = Chunks::<CHUNK_LEN, GROUP_LEN>::default();
        chunks.grow(512 << 20);
        let first = &chunks.groups[0][0];
        assert!(
            chunks.groups.iter().flat_map(|group| group.iter()).all(|c| Tracked::ptr_eq(c, first))
        );
    }

    #[test]
    fn the_same_bytes_are_equal_in_chunks_and_in_one_piece() {
        let bytes: Vec<u8> = (0..100_000_u32).map(|at| (at % 251) as u8).collect();
        let mut chunks = Chunks::from(&bytes[..]);
        let other = chunks.clone();
        let (whole, chunked) = (Content::Whole(&bytes), Content::Chunked(&chunks));
        assert!(whole == chunked && chunked == Content::Chunked(&other));
        assert!(chunked != Content::Whole(&bytes[1..]) && chunked != Content::default());
        let mut read = [0; 40_000];
        assert_eq!(chunked.read(99_990, &mut read), 10);
        assert_eq!(read[..10], bytes[99_990..]);
        assert_eq!(chunked.read(30_000, &mut read), read.len());
        assert_eq!(read, bytes[30_000..70_000]);
        assert_eq!((chunked.read(100_000, &mut read), chunked.read(1 << 40, &mut read)), (0, 0));
        chunks.write(50_000, &[255]);
        let chunked = Content::Chunked(&chunks);
        assert!(chunked != whole && chunked != Content::Chunked(&other));
    }
}
