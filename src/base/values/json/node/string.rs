//! A long string of a document. Appending to it costs one chunk.

use std::fmt;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::values::chunks::CHUNK_LEN;
use crate::values::{Chunks, Content, relocatable, steps};

/// The memory beside its bytes: its own fields, and the lists of its chunks.
const OVERHEAD_BYTES: usize = 256;

/// A string whose encoding is not flat.
#[derive(Clone)]
pub struct LongString {
    chunks: Chunks,
    /// The sum of the hashes of its chunks.
    digest: u64,
}

relocatable!(struct LongString { chunks });

impl LongString {
    pub fn of(chunks: Chunks) -> LongString {
        let mut string = LongString { chunks, digest: 0 };
        string.digest = string.digest_from(0);
        string
    }

    pub fn chunks(&self) -> &Chunks {
        &self.chunks
    }

    pub fn content(&self) -> Content<'_> {
        Content::Chunked(&self.chunks)
    }

    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn memory(&self) -> usize {
        OVERHEAD_BYTES + self.chunks.len()
    }

    pub fn append(&mut self, text: &[u8]) {
        let len = self.chunks.len();
        let last_chunk = len / CHUNK_LEN;
        let others = self.digest.wrapping_sub(self.digest_from(last_chunk));
        self.chunks.grow(len + text.len());
        self.chunks.write(len, text);
        self.digest = others.wrapping_add(self.digest_from(last_chunk));
    }

    /// The sum of the hashes of the chunks from this one on.
    fn digest_from(&self, first: usize) -> u64 {
        let hash = |(chunk, number): (&[u8], u64)| {
            steps::count_bytes(chunk.len());
            xxh3_64_with_seed(chunk, number + 1)
        };
        let chunks = self.content().pieces(first * CHUNK_LEN).zip(first as u64..);
        chunks.map(hash).fold(0, u64::wrapping_add)
    }
}

impl fmt::Debug for LongString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a string of {} bytes", self.chunks.len())
    }
}
