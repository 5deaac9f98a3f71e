//! Commands on Bloom filters (`values/bloom.rs`). Replies and errors are those of RedisBloom 2.8.

mod add;
mod chunks;
mod debug;
mod exists;
mod filter;
mod info;
mod reserve;

pub use add::BfAdd;
pub use chunks::{BfLoadChunk, BfScanDump};
pub use debug::BfDebug;
pub use exists::BfExists;
pub use info::BfInfo;
pub use reserve::BfReserve;

pub(super) const ROWS: &[&[super::table::Row]] =
    &[add::ROWS, chunks::ROWS, debug::ROWS, exists::ROWS, info::ROWS, reserve::ROWS];
