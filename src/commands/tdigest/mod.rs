//! Commands on t-digests (`values/tdigest`). Replies and errors are those of RedisBloom 2.8.

mod add;
mod create;
mod family;
mod info;
mod merge;
mod query;

pub use add::TDigestAdd;
pub use create::{TDigestCreate, TDigestReset};
pub use info::TDigestInfo;
pub use merge::TDigestMerge;
pub use query::TDigestQuery;

pub(super) const ROWS: &[&[super::table::Row]] =
    &[add::ROWS, create::ROWS, info::ROWS, merge::ROWS, query::ROWS];
