//! Predicts the memory that an index will need for the documents that it does not have yet.

/// The rate follows the latest documents of about this many bytes. The first documents of a text
/// index bring most of its words, so the mean of all would be too high.
const SAMPLE_BYTES: u64 = 1 << 20;

/// A new index counts as if documents of this many bytes …
const PRIOR_BYTES: u64 = 16 << 10;

/// … had taken this many times their size, as a text of different words does.
const PRIOR_RATE: u64 = 16;

/// The recent growth of an index, and that of its documents.
///
/// Invariant: neither is 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct GrowthRate {
    document_bytes: u64,
    index_bytes: u64,
    /// True once the figures stem from a whole sample, and no longer include the prior.
    pub is_measured: bool,
}

impl Default for GrowthRate {
    fn default() -> GrowthRate {
        GrowthRate {
            document_bytes: PRIOR_BYTES,
            index_bytes: PRIOR_RATE * PRIOR_BYTES,
            is_measured: false,
        }
    }
}

impl GrowthRate {
    /// Notes a turn in which the documents and the index have grown by these bytes.
    pub fn note(&mut self, document_bytes: u64, index_bytes: u64) {
        self.document_bytes += document_bytes;
        self.index_bytes += index_bytes;
        if self.document_bytes > SAMPLE_BYTES && !self.is_measured {
            self.is_measured = true;
            self.document_bytes -= PRIOR_BYTES;
            self.index_bytes = (self.index_bytes - PRIOR_RATE * PRIOR_BYTES).max(1);
        }
        while self.document_bytes > SAMPLE_BYTES {
            self.document_bytes /= 2;
            self.index_bytes = self.index_bytes.div_ceil(2);
        }
    }

    /// The memory that the index will need for documents of this size.
    pub fn index_bytes_for(self, document_bytes: u64) -> u64 {
        let bytes = u128::from(document_bytes) * u128::from(self.index_bytes);
        u64::try_from(bytes / u128::from(self.document_bytes)).unwrap_or(u64::MAX)
    }

    /// The bytes that one byte of a document adds to the index, rounded up.
    pub fn ceiling(self) -> u64 {
        self.index_bytes.div_ceil(self.document_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_follows_the_latest_documents() {
        let mut rate = GrowthRate::default();
        (0..1_000).for_each(|_| rate.note(128 << 10, 0));
        assert_eq!(rate.index_bytes_for(1_000), 0);
        (0..32).for_each(|_| rate.note(128 << 10, 1 << 20));
        assert!((7_500..=8_000).contains(&rate.index_bytes_for(1_000)), "{rate:?}");
    }
}
