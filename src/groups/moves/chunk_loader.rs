//! A slot move, or a transaction with a long value, copies records to another Raft group in chunks.
//! Some values may be on disk only, and the one thread that talks to other groups must not read the
//! disk. So this file lends the copy stream to a background *reader* thread, which prepares the
//! next chunk.

use std::mem;

use nodesync_store::{CopyStream, Pending, ReaderJob, Store};

use crate::node::GroupNode;

/// The stream that a reader thread is working on, if any.
#[derive(Debug, Default)]
pub(crate) struct ChunkLoader(Option<Pending<CopyStream>>);

impl ChunkLoader {
    /// True once the next chunk of `stream` needs no disk. Until then `stream` is empty, because
    /// the reader thread has it.
    pub fn poll(&mut self, node: &mut dyn GroupNode, stream: &mut CopyStream, len: usize) -> bool {
        if let Some(prepared) = self.0.as_ref().and_then(Pending::take) {
            (*stream, self.0) = (prepared, None);
        } else if self.0.is_none() && stream.needs_disk() {
            let mut taken = mem::take(stream);
            let (job, pending) = ReaderJob::new(move |_: &Store| {
                taken.prepare(len);
                taken
            });
            self.0 = Some(pending);
            node.load(job);
        }
        self.0.is_none()
    }
}
