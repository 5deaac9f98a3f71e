//! What the commands on count-min sketches share: their tag, rows and errors.

use nodesync_base::values::count_min::CountMin;
use nodesync_base::values::sketch::{BadChunk, Dimensions};

use crate::prelude::*;
pub use crate::sketches::*;

pub const COUNT_MIN: u8 = FAMILY_TAG_MIN + 6;

family_row!("cms", "@cms");

impl Family for CountMin {
    const NOT_FOUND: &'static str = "CMS: key does not exist";
    const EXISTS: &'static str = "CMS: key already exists";
    const BEYOND_LIMITS: &'static str =
        "CMS: the sketch would take more than 512 MB, or have a depth above 1024";
    const BAD_HEADER: &'static str = "CMS: invalid header";
    const LOAD_EVENT: &'static str = "cms.loadchunk";

    fn chunk_error(_: u64, _: BadChunk) -> &'static str {
        "CMS: invalid chunk"
    }

    fn propagate_new(Dimensions { width, depth }: Dimensions, propagation: &mut Propagation<'_>) {
        propagation.command("cms.init", "CMS.INITBYDIM", [width.to_string(), depth.to_string()]);
    }
}
