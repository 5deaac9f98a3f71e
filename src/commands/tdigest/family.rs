//! What the commands on t-digests share: their tag, rows, errors and measure of work.

use nodesync_base::values::Score;
use nodesync_base::values::tdigest::{COMPRESSION_MAX, Refused, capacity};

use crate::prelude::*;
pub use crate::sketches::LEVEL;

pub const TDIGEST: u8 = FAMILY_TAG_MIN + 8;

pub const NOT_FOUND: &str = "ERR T-Digest: key does not exist";
pub const WRONG_KEYWORD: &str = "ERR T-Digest: wrong keyword";

/// The work and the memory for each node of a merge, which sorts them.
pub const NODE_WORK: u64 = 256;
const NODE_BYTES: u64 = 32;

family_row!("tdigest", "@tdigest");

/// The text of the error.
pub fn refusal(refused: Refused) -> &'static str {
    const _: () = assert!(COMPRESSION_MAX == 10_000, "the error names the limit");
    match refused {
        Refused::Infinite => "ERR T-Digest: val parameter needs to be a finite number",
        Refused::Overflow => "ERR T-Digest: overflow detected",
        Refused::Compression => "ERR T-Digest: compression parameter needs to be at most 10000",
    }
}

/// The argument of COMPRESSION.
pub fn parse_compression(word: &[u8]) -> Result<u32, Reply> {
    Err(Reply::error(match parse_integer(word) {
        None => "ERR T-Digest: error parsing compression parameter",
        Some(..=0) => "ERR T-Digest: compression parameter needs to be a positive integer",
        Some(number) if number > COMPRESSION_MAX.into() => refusal(Refused::Compression),
        Some(number) => return Ok(number as u32),
    }))
}

/// The most nodes of the t-digest at a key.
pub fn nodes_max(key: &[u8], estimate: &Estimate<'_, impl Sizes>) -> u64 {
    estimate.size(key).count.min(capacity(COMPRESSION_MAX) as u64)
}

/// The cost of one merge of this many nodes.
pub fn cost_to_compress(nodes: u64) -> Cost {
    Cost { work: nodes * NODE_WORK, scratch: nodes * NODE_BYTES, growth: 0 }
}

/// The outcome for an estimate. `Nil` stands for that of an empty t-digest.
pub fn number(estimate: Option<f64>) -> Outcome {
    estimate.and_then(Score::new).map_or(Outcome::Nil, Outcome::Score)
}

/// A format for estimates, at any depth: those of an empty t-digest are `nan`.
pub fn nil_as_nan(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Nil => Reply::Decimal("nan".into()),
        outcome => Reply::of_nested(outcome, nil_as_nan),
    }
}
