//! A table of rows, in each of which an item has one cell.

use super::hash::{ItemHash, below};
use super::table::WORD_LEN;
use super::value::TABLE_LEN_MAX;
use crate::codec::{byte_form, owned_form};

/// The most rows. Each is work for every item, and 128 already mean a probability of 2^-128.
pub const DEPTH_MAX: u64 = 1 << 10;

/// The size of a count-min sketch or of a top-k.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dimensions {
    /// The cells of a row.
    pub width: u64,
    /// The rows.
    pub depth: u64,
}

byte_form!(struct Dimensions { width, depth });
owned_form!(Dimensions);

impl Dimensions {
    /// True if there are cells, and the limits hold. The other methods need that.
    pub(in crate::values) fn are_valid(self, cell_len: usize) -> bool {
        let cells = self.width.saturating_mul(self.depth);
        self.depth <= DEPTH_MAX && (1..=(TABLE_LEN_MAX / cell_len) as u64).contains(&cells)
    }

    pub(in crate::values) fn table_len(self, cell_len: usize) -> usize {
        ((self.width * self.depth) as usize * cell_len).next_multiple_of(WORD_LEN)
    }

    /// The position of an item's cell in each row.
    pub(in crate::values) fn cells(
        self,
        hash: ItemHash,
        cell_len: usize,
    ) -> impl Iterator<Item = usize> {
        let cell = move |(row, number)| row * self.width + below(number, self.width);
        (0..self.depth).zip(hash.numbers(0)).map(move |it| cell(it) as usize * cell_len)
    }
}
