//! What lists, hashes, sets, sorted sets and streams share.
//!
//! A command on one collection is a [`CollectionEdit`] or a [`CollectionQuery`]: a function of the
//! collection alone. [`EditCollection`] and [`QueryCollection`] give it a key, and make it an
//! [`Operation`](super::Operation). A missing key is an empty collection.
//!
//! | file | holds |
//! |---|---|
//! | `edit`, `query` | the two traits, and their operations |
//! | `cold` | the pages that an edit needs of a partly cold collection |
//! | `put_back` | the return of elements whose blocked client has left |
//! | `elements` | the ends, ranges and replies of collections |
//! | `lookup`, `random`, `scan`, `remove` | the edits and queries that several types use |

mod cold;
mod edit;
mod elements;
mod lookup;
mod partial_sort;
mod put_back;
mod query;
mod random;
mod remove;
mod scan;

pub use edit::*;
pub use elements::*;
pub use lookup::*;
pub use partial_sort::positions_of_ranks;
pub use put_back::PutBack;
pub use query::*;
pub use random::*;
pub use remove::*;
pub use scan::*;

/// The families of the types have the rows.
pub(super) const ROWS: &[&[super::table::Row]] = &[];
