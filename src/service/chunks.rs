//! A very long request would block all other clients while the node executes it. So it is sent in
//! chunks, and other clients get their turn between two chunks. Each chunk waits for the result of
//! the previous chunk. This file keeps the unsent chunks, and collects the results.
//!
//! It serves slow runs of pipelined writes (`write_chunks.rs`), and long lists of *eventual*
//! writes, which get their versions and their reply before they are in the log.

use std::collections::VecDeque;
use std::mem;

use nodesync_base::types::{Unknown, Unserved, Write};
use nodesync_store::Store;

/// The unsent chunks of one request, and the results of its finished chunks.
#[derive(Debug)]
pub(super) struct Chunked<Chunk, Item> {
    /// The next chunk lies outside of `rest`, so that a request of one chunk allocates nothing.
    first: Option<Chunk>,
    rest: VecDeque<Chunk>,
    is_under_way: bool,
    results: Vec<Item>,
}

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

/// Eventual writes that wait for their stamps (versions).
#[derive(Debug)]
pub(super) struct StampChunks {
    /// The result of a write is true if it has deleted a key.
    chunks: Chunked<Vec<Write>, bool>,
    /// The results that the chunk in flight would have had when it was sent.
    expected: Vec<bool>,
}

impl StampChunks {
    /// Cuts eventual writes into chunks, so that a million keys do not hold the replica's lock for
    /// long.
    pub fn of_writes(writes: Vec<Write>, writes_max: usize) -> StampChunks {
        let chunks = if writes.len() <= writes_max {
            Chunked::new([writes])
        } else {
            Chunked::new(writes.chunks(writes_max).map(<[Write]>::to_vec))
        };
        StampChunks { chunks, expected: Vec::new() }
    }

    /// Takes the next chunk.
    pub fn send(&mut self, store: &Store) -> Vec<Write> {
        let chunk = self.chunks.send().expect("the last chunk ends the run");
        // The log can apply a deletion before its stamp is back, and the key then looks as if it
        // had never existed.
        self.expected = store.overlays().would_delete(&chunk);
        chunk
    }

    /// Takes the results of the chunk in flight. Returns all results after the last chunk.
    pub fn done(&mut self, existed: &[Option<bool>]) -> Option<Vec<bool>> {
        let expected = mem::take(&mut self.expected);
        let results = existed.iter().enumerate();
        self.chunks.done(results.map(|(at, existed)| existed.unwrap_or_else(|| expected[at])))
    }

    /// The reason for the client if the chunk in flight has failed.
    pub fn broken_off(&self, unserved: Unserved) -> Unserved {
        self.chunks.broken_off(unserved)
    }

    /// The memory of the writes without a stamp, and of the results.
    pub fn own_bytes(&self) -> usize {
        let Chunked { first, rest, results, .. } = &self.chunks;
        let writes: usize = first.iter().chain(rest).map(Vec::len).sum();
        writes * size_of::<Write>() + results.capacity() + self.expected.capacity()
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Version;
    use nodesync_commands::{Command, Merge};
    use nodesync_store::Writer;
    use nodesync_store::testing::requests::entry_at;

    use super::*;

    #[test]
    fn deletions_count_their_keys_also_if_the_log_overtakes_their_stamps() {
        let unstamped = |(key, has_value): (&str, bool)| {
            Write::new(Version::default(), key.as_bytes(), has_value.then_some(b"v"))
        };
        let merge = |writer: &mut Writer, write: &Write| {
            let merge = Command::Merge(Merge { write: write.clone() });
            writer.apply(&entry_at(writer, merge.to_vec(), 0), false).unwrap();
        };
        let writes =
            [("old", false), ("new", false), ("new", true), ("new", false), ("old", false)];
        for applied_first in 0..=writes.len() {
            let mut writer = Writer::new();
            let store = writer.store();
            merge(&mut writer, &unstamped(("old", true)).stamped(Version(1 << 30)));

            let mut chunks = StampChunks::of_writes(writes.map(unstamped).into(), 100);
            let sent = chunks.send(&store).into_iter().zip(0..);
            let stamped: Vec<Write> =
                sent.map(|(write, nth)| write.stamped(Version(1 << 40).plus(nth))).collect();
            stamped[..applied_first].iter().for_each(|write| merge(&mut writer, write));

            let counted = chunks.done(&store.overlays().put(&stamped));
            assert_eq!(counted.unwrap(), [true, false, false, true, false], "{applied_first}");
        }
    }
}
