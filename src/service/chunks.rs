//! A very long request would block all other clients while the node executes it. So it is sent in
//! chunks, and other clients get their turn between two chunks. Each chunk waits for the result of
//! the previous chunk. This file keeps the unsent chunks, and collects the results.
//!
//! It serves slow runs of pipelined writes (`write_chunks.rs`), and long lists of *eventual*
//! writes, which get their versions and their reply before they are in the log.

use std::collections::VecDeque;
use std::mem;

use nodesync_base::types::{Unknown, Unserved, Write};

/// The unsent chunks of one request, and the results of its finished chunks.
#[derive(Debug)]
pub(super) struct Chunked<Chunk, Item> {
    /// The next chunk lies outside of `rest`, so that a request of one chunk allocates nothing.
    first: Option<Chunk>,
    rest: VecDeque<Chunk>,
    is_under_way: bool,
    results: Vec<Item>,
}

/// Eventual writes that wait for their stamps (versions). The result of a write is true if it has
/// deleted a key.
pub(super) type StampChunks = Chunked<Vec<Write>, bool>;

impl<Chunk, Item> Chunked<Chunk, Item> {
    /// A request of which no chunk is sent yet.
    pub fn new(chunks: impl IntoIterator<Item = Chunk>) -> Self {
        let mut chunks = chunks.into_iter();
        let (first, rest) = (chunks.next(), chunks.collect());
        Chunked { first, rest, is_under_way: false, results: Vec::new() }
    }

    /// The chunk that may be sent now.
    pub fn peek(&self) -> Option<&Chunk> {
        self.first.as_ref().filter(|_| !self.is_under_way)
    }

    /// Takes the chunk that may be sent now.
    pub fn send(&mut self) -> Option<Chunk> {
        self.peek()?;
        self.is_under_way = true;
        mem::replace(&mut self.first, self.rest.pop_front())
    }

    /// Takes the results of the chunk in flight. Returns all results after the last chunk.
    pub fn done(&mut self, results: impl IntoIterator<Item = Item>) -> Option<Vec<Item>> {
        self.is_under_way = false;
        self.results.extend(results);
        self.first.is_none().then(|| mem::take(&mut self.results))
    }

    /// The number of results so far.
    pub fn result_count(&self) -> usize {
        self.results.len()
    }

    /// The reason for the client if a chunk was refused, or its result is unknown. Earlier chunks
    /// are done and stay done, so the reply must not say "certainly not done".
    pub fn broken_off(&self, unserved: Unserved) -> Unserved {
        if self.results.is_empty() { unserved } else { Unknown::Partly.into() }
    }
}

impl StampChunks {
    /// Cuts eventual writes into chunks, so that a million keys do not hold the replica's lock for
    /// long.
    pub fn of_writes(writes: Vec<Write>, writes_max: usize) -> StampChunks {
        if writes.len() <= writes_max {
            return Chunked::new([writes]);
        }
        Chunked::new(writes.chunks(writes_max).map(<[Write]>::to_vec))
    }

    /// The memory of the writes without a stamp, and of the results.
    pub fn own_bytes(&self) -> usize {
        let writes: usize = self.first.iter().chain(&self.rest).map(Vec::len).sum();
        writes * size_of::<Write>() + self.results.capacity()
    }
}
