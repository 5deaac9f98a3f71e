//! Bytes that need no allocation while they are few.

use std::cmp::Ordering;
use std::ops::Deref;

use nodesync_base::values::{PathCopy, Relocatable};
use triomphe::Arc;

use super::ALLOCATION_BYTES;
use crate::{Budget, Error};

/// With their length and the variant's tag, these bytes fill three words.
const INLINE_LEN_MAX: usize = 22;

type Inline = [u8; INLINE_LEN_MAX];

/// Immutable bytes. Short ones are inline, so a search among keys or words follows no pointer.
#[derive(Clone)]
pub struct CompactBytes(Form);

#[derive(Clone)]
enum Form {
    Inline(u8, Inline),
    Shared(Arc<[u8]>),
    /// Only a `Vec` can be allocated without an abort when no block is free.
    Long(Arc<Vec<u8>>),
}

impl CompactBytes {
    /// The memory that `len` bytes take outside of the value itself.
    pub fn heap_bytes(len: usize) -> usize {
        if len <= INLINE_LEN_MAX { 0 } else { ALLOCATION_BYTES + len }
    }

    /// Copies bytes that may be long. Their memory must be reserved.
    ///
    /// # Errors
    /// The allocator has no such block now.
    #[inline]
    pub fn copy(bytes: &[u8], budget: &mut Budget<'_>) -> Result<CompactBytes, Error> {
        if bytes.len() < Budget::LONG_BLOCK_BYTES {
            return Ok(bytes.into());
        }
        budget.copy_reserved(bytes).map(CompactBytes::from)
    }
}

impl From<Vec<u8>> for CompactBytes {
    fn from(mut bytes: Vec<u8>) -> CompactBytes {
        if bytes.len() < Budget::LONG_BLOCK_BYTES {
            return bytes[..].into();
        }
        Budget::shrink(&mut bytes);
        CompactBytes(Form::Long(Arc::new(bytes)))
    }
}

impl From<&[u8]> for CompactBytes {
    fn from(bytes: &[u8]) -> CompactBytes {
        let mut inline = [0; INLINE_LEN_MAX];
        let Some(start) = inline.get_mut(..bytes.len()) else {
            return CompactBytes(Form::Shared(bytes.into()));
        };
        start.copy_from_slice(bytes);
        CompactBytes(Form::Inline(bytes.len() as u8, inline))
    }
}

impl Relocatable for CompactBytes {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<CompactBytes> {
        // Long bytes have pages of the allocator to themselves.
        let Form::Shared(bytes) = &self.0 else { return None };
        bytes.relocated(walk).map(Form::Shared).map(CompactBytes)
    }
}

impl Default for CompactBytes {
    fn default() -> CompactBytes {
        CompactBytes(Form::Inline(0, [0; INLINE_LEN_MAX]))
    }
}

impl std::fmt::Debug for CompactBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\"{}\"", self.escape_ascii())
    }
}

impl Deref for CompactBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Form::Inline(len, bytes) => &bytes[..usize::from(*len)],
            Form::Shared(bytes) => bytes,
            Form::Long(bytes) => bytes,
        }
    }
}

impl PartialEq for CompactBytes {
    fn eq(&self, other: &CompactBytes) -> bool {
        **self == **other
    }
}

impl Eq for CompactBytes {}

impl PartialOrd for CompactBytes {
    #[inline(always)]
    fn partial_cmp(&self, other: &CompactBytes) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for CompactBytes {
    // As a call, it took a fifth of the time of a write to an index.
    #[inline(always)]
    fn cmp(&self, other: &CompactBytes) -> Ordering {
        if let (Form::Inline(_, own), Form::Inline(_, other)) = (&self.0, &other.0) {
            // Zeros follow the bytes, so whole words compare as the bytes do.
            let head = |bytes: &Inline| bytes.first_chunk().map(|head| u128::from_be_bytes(*head));
            if head(own) != head(other) {
                return head(own).cmp(&head(other));
            }
        }
        compare_bytes(self, other)
    }
}

#[inline(never)]
fn compare_bytes(own: &CompactBytes, other: &CompactBytes) -> Ordering {
    (**own).cmp(other)
}
