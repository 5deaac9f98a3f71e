//! What the families of Bloom filters, cuckoo filters, count-min sketches and top-k share.
//!
//! The operations here are generic. A family gives each a name, an opcode and a row. t-digests have
//! no table, so they share only keys and formats.

mod chunks;
mod family;
mod increments;
mod reserve;

pub use chunks::{LoadChunk, ScanDump, load_chunk};
pub use family::*;
pub use increments::{Increment, parse_increments, propagate_increments};
pub use reserve::Reserve;
