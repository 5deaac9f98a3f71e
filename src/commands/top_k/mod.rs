//! Commands on top-k (`values/top_k`). Replies and errors are those of RedisBloom 2.8.

mod add;
mod create;
mod list;
mod query;
mod sketch;

pub use add::TopKAdd;
pub use create::{TopKLoadChunk, TopKReserve};
pub use list::{TopKInfo, TopKList};
pub use query::TopKQuery;

pub(super) const ROWS: &[&[super::table::Row]] =
    &[add::ROWS, create::ROWS, list::ROWS, query::ROWS];
