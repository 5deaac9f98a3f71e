//! Sorting the elements of a list, a set or a sorted set.

mod command;
mod options;
mod sorter;

pub use command::{Sort, Sorted};
pub use options::{KeyPattern, SortOptions};

pub(super) const ROWS: &[&[super::table::Row]] = &[command::ROWS];
