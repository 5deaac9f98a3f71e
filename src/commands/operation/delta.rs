//! Changes that a replica of Redis can make from the values that it has, whatever their length.

use std::ops::Range;

use nodesync_base::types::{Content, Database};

/// A piece of a patch has at most this many bytes, so that no command of a replica is long.
const PIECE_LEN_MAX: usize = 64 << 10;

/// About the bytes of a SETRANGE beside its key and its piece.
const COMMAND_BYTES: usize = 48;

/// The allocator's share of one allocation.
const ALLOCATION_BYTES: usize = 16;

/// How a change follows from the former values. All names are stored names.
#[derive(Debug, PartialEq, Eq)]
pub enum Delta {
    /// The string has got these pieces at these offsets, as by SETRANGE. There is at least one.
    Patch(Vec<(usize, Box<[u8]>)>),
    /// The string is the same, and only its expiry is new.
    Expiry,
    /// RENAME or MOVE has brought the value and the expiry of this key.
    Move(Box<[u8]>),
    /// COPY has brought the value and the expiry of this key.
    Copy(Box<[u8]>),
    /// SWAPDB.
    Swap {
        /// Its databases.
        databases: [Database; 2],
        /// Their keys that had expired. These stay behind, whereas Redis would swap them too.
        expired: Vec<Box<[u8]>>,
    },
    /// The delta of another change of the same command includes this change.
    Implied,
}

impl Delta {
    /// A delta must spare about this many bytes to be worth its own memory.
    pub const SAVING_MIN: usize = 512;

    /// The patch that makes the string `new` at a key. `written` are the ranges in which it may
    /// differ from the former string; if it has grown, one of them reaches its end. `None` if the
    /// whole string is hardly longer.
    pub fn patch(
        key: &[u8],
        new: Content<'_>,
        written: impl Iterator<Item = Range<usize>>,
    ) -> Option<Delta> {
        if new.len() < Delta::SAVING_MIN {
            return None;
        }
        let (mut pieces, mut budget) = (Vec::new(), new.len() / 2);
        for range in written {
            budget = budget.checked_sub(range.len())?;
            // An empty range is a piece too: an APPEND of nothing is a change.
            for at in (range.start..range.end.max(range.start + 1)).step_by(PIECE_LEN_MAX) {
                budget = budget.checked_sub(COMMAND_BYTES + key.len())?;
                let mut piece = vec![0; PIECE_LEN_MAX.min(range.end - at)];
                new.read(at, &mut piece);
                pieces.push((at, piece.into()));
            }
        }
        pieces.shrink_to_fit();
        (!pieces.is_empty()).then_some(Delta::Patch(pieces))
    }

    /// The memory that it keeps in an `Arc`. All changes share one [`Delta::Implied`].
    pub fn bytes(&self) -> usize {
        let of_bytes = |bytes: &[u8]| bytes.len() + ALLOCATION_BYTES;
        let apart = match self {
            Delta::Implied => return 0,
            Delta::Expiry => 0,
            Delta::Patch(pieces) => {
                pieces.iter().map(|piece| size_of_val(piece) + of_bytes(&piece.1)).sum()
            }
            Delta::Move(from) | Delta::Copy(from) => of_bytes(from),
            Delta::Swap { expired, .. } => {
                expired.iter().map(|key| size_of_val(key) + of_bytes(key)).sum()
            }
        };
        size_of::<(Delta, [usize; 2])>() + ALLOCATION_BYTES + apart
    }
}
