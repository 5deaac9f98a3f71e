//! Encodes the chunks of a copy with cold values on a reader thread.

use std::mem;

use nodesync_store::{CopyStream, Pending, ReaderJob, Store};

use crate::node::GroupNode;

/// Holds a stream while a reader works on it.
#[derive(Debug, Default)]
pub(crate) struct ChunkLoader(Option<Pending<CopyStream>>);

impl ChunkLoader {
    /// True once the next chunk of `stream` needs no disk. Until then `stream` is empty.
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
