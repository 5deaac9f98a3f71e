//! Decides where a snapshot puts each value.

use nodesync_base::types::{Record, Version};

use crate::files::Tiering;

/// A value is not stored page by page if more than this many of its length fit into a file: below
/// 32 KiB. Scattered blocks would save little there, and slow a start down.
const PAGED_VALUES_PER_FILE_MAX: u64 = 2 << 10;

/// With tiering, that number for a value that is loaded whole: 1 MiB.
const EDITED_VALUES_PER_FILE_MAX: u64 = 64;

/// The form of a value in the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The key file has the value.
    Inline,
    /// The key file has a stub, and one block has the value.
    Whole,
    /// The key file has the root of the value's pages.
    Paged,
}

/// The rules of one snapshot.
#[derive(Debug, Default)]
pub struct PlacementRules {
    pub tiering: Option<Tiering>,
    pub paged_len_min: u64,
    edited_len_min: u64,
    /// The keys of the documents, sketches and strings that stay in pages despite tiering.
    edited: Vec<Vec<u8>>,
}

impl PlacementRules {
    pub fn new(tiering: Option<Tiering>, file_bytes: u64) -> PlacementRules {
        let paged_len_min = file_bytes / PAGED_VALUES_PER_FILE_MAX;
        let edited_len_min = file_bytes / EDITED_VALUES_PER_FILE_MAX;
        PlacementRules { tiering, paged_len_min, edited_len_min, edited: Vec::new() }
    }

    /// Keeps a value in pages if it has changed again since the previous snapshot wrote it at
    /// version `written`. It cannot go cold then, but a small edit does not rewrite all of it.
    pub fn keep_if_edited(&mut self, record: &Record, written: Version, bytes_left: &mut u64) {
        if record.version() != written
            && self.may_stay_paged(record)
            && let Some(left) = bytes_left.checked_sub(record.value_weight() as u64)
        {
            *bytes_left = left;
            self.edited.push(record.key().to_vec());
        }
    }

    /// True for a long, changed value that has pages, but goes cold only as a whole.
    pub fn may_stay_paged(&self, record: &Record) -> bool {
        self.tiering.is_some()
            && record.block().is_none()
            && (record.is_chunked() || record.is_large_object() && record.collection().is_none())
            && record.value_weight() as u64 >= self.edited_len_min
    }

    #[inline]
    pub fn place(&self, record: &Record) -> Placement {
        if record.block().is_some() {
            Placement::Whole
        } else if (record.is_large_object() || record.is_chunked()) && self.is_paged(record) {
            Placement::Paged
        } else if let Some(tiering) = self.tiering
            && record.value_weight() >= tiering.value_len_min.max(1)
        {
            Placement::Whole
        } else {
            Placement::Inline
        }
    }

    fn is_paged(&self, record: &Record) -> bool {
        let len = record.encoded_value_len().unwrap_or(0) as u64;
        match record.collection() {
            Some(collection) if collection.is_partly_cold() => true,
            // A load would make a small collection flat, and that remembers no blocks.
            Some(collection) => len >= self.paged_len_min && collection.to_owned().is_large(),
            None if self.tiering.is_none() => len >= self.paged_len_min,
            None => len > u64::from(u32::MAX) || self.edited.iter().any(|key| key == record.key()),
        }
    }
}
