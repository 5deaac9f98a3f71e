//! Commands on sets.

mod algebra;
mod members;
mod smove;
mod sources;
#[cfg(test)]
pub(super) mod tests;

pub use algebra::{InterCard, SetAlgebra};
pub use members::{SAdd, SPop};
pub use smove::SMove;
pub use sources::SetOperator;
pub(super) use sources::{SourceSizes, Sources};

pub(super) const ROWS: &[&[super::table::Row]] = &[algebra::ROWS, members::ROWS, smove::ROWS];
