//! The eventual writes that go into the log in front of a command, so that the command sees them.
//!
//! A short command may name a huge value, and many clients may send it at once. So the values stay
//! shared with the overlay until their copy has its working memory.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::{Consumer, Rejected, Reserved, Version, WorkingMemory, Write};
use nodesync_commands::{Command, Merge};

/// Merges take this many times their length: encoded, and as the writes that a decoder makes.
const COPIES: usize = 2;

/// The result of [`Overlays::undrained`](crate::Overlays::undrained).
#[derive(Debug, Default)]
pub struct Merges(pub(crate) Vec<Write>);

impl Merges {
    /// True if the commands need no merge.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The highest version among the writes.
    pub fn newest(&self) -> Version {
        self.0.iter().map(Write::version).max().unwrap_or_default()
    }

    /// An upper bound for the length of the encoded merges.
    pub fn encoded_len(&self) -> usize {
        self.0.iter().map(Write::encoded_len).sum()
    }

    /// Encodes the merges, and appends these encoded commands. Keep the reservation until the
    /// proposal has its answer.
    ///
    /// # Errors
    /// `Busy` if the working memory is in use. Once the writes have drained, no merges are needed.
    pub fn encode_before(
        self,
        commands: &[u8],
        memory: &Arc<WorkingMemory>,
    ) -> Result<(Bytes, Reserved), Rejected> {
        let len = self.encoded_len();
        let mut reserved =
            memory.try_reserve(Consumer::Write, COPIES * len).or(Err(Rejected::Busy))?;
        let mut encoded = Vec::with_capacity(len + commands.len());
        for write in self.0 {
            Command::Merge(Merge { write }).encode(&mut encoded);
        }
        encoded.extend_from_slice(commands);
        reserved.set_unallocated(reserved.bytes() - len);
        Ok((encoded.into(), reserved))
    }
}
