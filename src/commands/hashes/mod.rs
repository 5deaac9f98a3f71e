//! Commands on hashes, and on the expiries of their fields.
//!
//! As for keys, the log's time decides. An expired field is gone for every command, whether or not
//! it is still stored, and so is a hash that has no other fields. A million fields may expire at
//! once, so no command removes them all: the store removes those that a write names, and the
//! leader's sweeper the others, some at a time.

mod field_edit;
mod field_options;
mod hget;
mod hincrby;
mod hset;
mod httl;

pub use field_edit::{FieldAction, FieldEdit};
pub use hget::HStrLen;
pub use hincrby::{HIncrBy, HIncrByFloat};
pub use hset::HSet;
pub use httl::HTtl;

pub(super) const ROWS: &[&[super::table::Row]] =
    &[field_edit::ROWS, hget::ROWS, hincrby::ROWS, hset::ROWS, httl::ROWS];
