//! Measures how fast a queue is consumed, so that its read-ahead can keep pace.

use std::fmt;

use nodesync_base::types::Version;

/// The latest run of pops or deliveries from one queue within one entry.
#[derive(Debug, Default)]
pub(crate) struct BurstMeter {
    key: Vec<u8>,
    version: Version,
    count: u64,
}

impl BurstMeter {
    /// Counts elements that the entry with this version takes. Returns those of the whole run.
    pub fn add(&mut self, key: &[u8], version: Version, count: u64) -> usize {
        if self.version != version || self.key != key {
            *self = BurstMeter { key: key.to_vec(), version, count: 0 };
        }
        self.count = self.count.saturating_add(count);
        self.count.try_into().unwrap_or(usize::MAX)
    }
}

/// Loads the next pages of a queue.
pub(crate) struct ReadAhead(pub Box<dyn FnOnce() + Send>);

impl fmt::Debug for ReadAhead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadAhead")
    }
}
