//! Commands on sorted sets. The pops from the first of several keys are in `pops`.

mod algebra;
mod lookup;
mod member_range;
mod remove;
mod zadd;
mod zrange;

pub use algebra::{Aggregate, SortedSetAlgebra};
pub use lookup::{ZCount, ZRank};
pub use member_range::MemberRange;
pub use remove::{ZPop, ZRemRange};
pub use zadd::{ScoredWhen, ZAdd, parse_score};
pub use zrange::{MemberSelection, ZRange, ZRangeStore};

pub(super) const ROWS: &[&[super::table::Row]] =
    &[algebra::ROWS, lookup::ROWS, remove::ROWS, zadd::ROWS, zrange::ROWS];
