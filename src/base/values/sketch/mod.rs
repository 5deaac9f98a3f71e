//! What Bloom filters, cuckoo filters, count-min sketches and top-k share.
//!
//! Each is a short header and a long table, of which one item reads and changes a few words. A type
//! states its header as a [`Layout`]. [`Sketch`] adds the table, the encoding and the digest.

#[cfg(test)]
pub(super) mod checks;
mod dimensions;
mod hash;
mod table;
mod value;

pub use dimensions::{DEPTH_MAX, Dimensions};
pub(super) use hash::{ItemHash, below};
pub(super) use table::WORD_LEN;
pub use table::{COPIED_PER_WORD, PAGE_LEN};
pub use value::*;
