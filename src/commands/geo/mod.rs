//! Geo commands. A geo index is a sorted set whose scores encode coordinates, so only a search has
//! an operation of its own.

mod geoadd;
mod geosearch;
mod options;

pub use geosearch::GeoSearch;
pub use options::{Centre, GeoOptions, GeoQuery};

pub(super) const ROWS: &[&[super::table::Row]] = &[geoadd::ROWS, geosearch::ROWS];
