//! Commands on count-min sketches (`values/count_min`). Replies and errors are those of RedisBloom
//! 2.8.

mod create;
mod incrby;
mod merge;
mod query;
mod sketch;

pub use create::{CmsInit, CmsLoadChunk};
pub use incrby::CmsIncrBy;
pub use merge::CmsMerge;
pub use query::{CmsInfo, CmsQuery};

pub(super) const ROWS: &[&[super::table::Row]] =
    &[create::ROWS, incrby::ROWS, merge::ROWS, query::ROWS];
