//! What the commands on top-k share: their tag, rows and errors.

use nodesync_base::values::sketch::{BadChunk, Dimensions};
use nodesync_base::values::top_k::{TopK, TopKOptions};

use crate::prelude::*;
pub use crate::sketches::*;

pub const TOP_K: u8 = FAMILY_TAG_MIN + 7;

family_row!("topk", "@topk");

impl Family for TopK {
    const NOT_FOUND: &'static str = "TopK: key does not exist";
    const EXISTS: &'static str = "TopK: key already exists";
    const BEYOND_LIMITS: &'static str =
        "TopK: the limits are 512 MB, a depth of 1024, and a k of 100000";
    const BAD_HEADER: &'static str = "TopK: invalid header";
    const LOAD_EVENT: &'static str = "topk.loadchunk";

    fn chunk_error(_: u64, _: BadChunk) -> &'static str {
        "TopK: invalid chunk"
    }

    fn propagate_new(options: TopKOptions, propagation: &mut Propagation<'_>) {
        let TopKOptions { k, dimensions: Dimensions { width, depth }, decay } = options;
        // Rust prints the fewest digits that are read as the same number.
        let decay = f64::from_bits(decay).to_string();
        let arguments = [k.to_string(), width.to_string(), depth.to_string(), decay];
        propagation.command("topk.reserve", "TOPK.RESERVE", arguments);
    }
}
