//! Commands on cuckoo filters (`values/cuckoo`). Replies and errors are those of RedisBloom 2.8.

mod add;
mod chunks;
mod count;
mod delete;
mod filter;
mod info;
mod reserve;

pub use add::CfAdd;
pub use chunks::{CfLoadChunk, CfScanDump};
pub use count::CfCount;
pub use delete::{CfCompact, CfDel};
pub use info::CfInfo;
pub use reserve::CfReserve;

pub(super) const ROWS: &[&[super::table::Row]] =
    &[add::ROWS, chunks::ROWS, count::ROWS, delete::ROWS, info::ROWS, reserve::ROWS];
