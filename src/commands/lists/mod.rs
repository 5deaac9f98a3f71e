//! Commands on lists. The pops from the first of several keys are in `pops`.

mod index;
mod lmove;
mod push_pop;
mod search;

pub use index::{LIndex, LSet, LTrim};
pub use lmove::LMove;
pub use push_pop::{Pop, Push};
pub use search::{LInsert, LPos, LRem};

pub(super) const ROWS: &[&[super::table::Row]] =
    &[index::ROWS, lmove::ROWS, push_pop::ROWS, search::ROWS];
