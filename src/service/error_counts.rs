//! Counts error replies by their code, such as `ERR` or `WRONGTYPE`, for `INFO errorstats`. Scripts
//! can invent codes, so the table is bounded.

use std::borrow::Cow;
use std::collections::BTreeMap;

use nodesync_base::allocations::Retained;

/// The most distinct codes that are counted, as in Redis.
const CODES_MAX: usize = 128;

/// The memory of a full table. No memory limit includes it.
const BYTES_MAX: usize = 32 << 10;

/// The errors of a node's clients.
#[derive(Debug, Default)]
pub struct ErrorCounts {
    counts: BTreeMap<String, u64>,
    retained: Retained,
}

impl ErrorCounts {
    /// Adds the errors of [`CommandStats`](nodesync_protocol::CommandStats).
    pub fn add(&mut self, errors: &[(Cow<'static, str>, u64)]) {
        self.retained.follow(|| {
            for (code, count) in errors {
                if self.counts.len() < CODES_MAX || self.counts.contains_key(&**code) {
                    *self.counts.entry(code.to_string()).or_default() += count;
                }
            }
        });
        self.retained.check(0, BYTES_MAX, "the table of errors");
    }

    /// The number of replies with each code.
    pub fn by_code(&self) -> &BTreeMap<String, u64> {
        &self.counts
    }
}
