//! Commands on strings. `condition` and `patch` hold what several of them share.

mod append;
mod condition;
mod get;
mod incr;
mod increx;
mod lcs;
mod mset;
mod patch;
mod set;

pub use append::{Append, SetRange};
pub use condition::{DelEx, When};
pub use get::{Digest, Get, GetDel, GetRange, MGet, StrLen};
pub(super) use get::{any_value, clip, is_reversed, string_value, work_in_range};
pub use incr::{IncrBy, IncrByFloat};
pub use increx::{Amounts, IncrEx};
pub use lcs::{Lcs, LcsForm};
pub use mset::{MSet, MSetEx};
pub(super) use patch::{NewValue, Patch, edit_ranges, edit_string};
pub use set::Set;

pub(super) const ROWS: &[&[super::table::Row]] = &[
    append::ROWS,
    condition::ROWS,
    get::ROWS,
    incr::ROWS,
    increx::ROWS,
    lcs::ROWS,
    mset::ROWS,
    set::ROWS,
];
