//! The result of FT.AGGREGATE.

use bytes::Bytes;

use crate::expression::Datum;

/// The properties of one row that have values, each with its name.
pub type NamedRow = Vec<(Bytes, Datum)>;

/// The rows of a reply.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Aggregate {
    /// The number of rows before the last LIMIT or MAX.
    pub total: u64,
    /// The rows.
    pub rows: Vec<NamedRow>,
}

/// The bytes of a row in memory. The rows share their names, but a reply repeats them.
pub fn named_row_size(row: &NamedRow) -> usize {
    let sizes = row.iter().map(|(name, value)| size_of::<Bytes>() + name.len() + value.size());
    size_of::<NamedRow>() + sizes.sum::<usize>()
}
