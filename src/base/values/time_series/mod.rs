//! Time series. Like a stream, a series is one ordered table of rows, so it is shared, digested,
//! stored and tiered as every other collection is.
//!
//! | key | value |
//! |---|---|
//! | 0 | the *head*: the options, two counters, and the *tail* of up to 32 newest samples |
//! | 1 | the labels, if there are any |
//! | 2 | the source, if it is a compaction |
//! | 3 | the rules with their open buckets, if there are any |
//! | 4, timestamp | in a long series: the number of the samples in a *span* of chunks |
//! | 0xf0, first timestamp | a *chunk*: a summary, and compressed *blocks* of up to 32 samples |
//!
//! An append changes only the head. A full tail becomes a block at the end of the last chunk. The
//! newest sample is always in the tail.
//!
//! No result depends on the borders of chunks. Expired samples stay until their whole chunk has
//! expired, but no read sees them again.
//!
//! RESTORE can bring any rows. So no code relies on rows that agree with each other.
//!
//! | file | holds |
//! |---|---|
//! | `sample`, `options` | a sample and the text of its value; the options of a series |
//! | `column`, `block`, `chunk` | the compression of integers; of samples; the row of a chunk |
//! | `head` | the first rows, and the reads that need no chunk |
//! | `edit`, `spans` | the changes of samples; their counts |
//! | `cursor` | searches and scans among the chunks |
//! | `parts` | the commands and the parts that build a series elsewhere |
//! | `aggregate` | the aggregators |
//! | `range` | the query of TS.RANGE |
//! | `rules`, `compaction` | the links between series; the effect of a change on destinations |

mod aggregate;
mod block;
mod chunk;
mod column;
mod compaction;
mod cursor;
mod edit;
mod head;
mod options;
mod parts;
mod range;
mod rules;
mod sample;
mod spans;
#[cfg(test)]
mod tests;

pub use aggregate::{Accumulator, Aggregator, BucketTotals, Neighbours};
pub use chunk::{CHUNK_LEN_MAX, CHUNK_SAMPLES_MAX};
pub use compaction::{Compaction, Compactions};
pub use cursor::{ChunkInfo, Cursor, Filter, Samples};
pub use edit::{Added, REWRITTEN_SAMPLES_MAX};
pub use options::{DuplicatePolicy, Options, Refused};
pub use parts::{PART_SAMPLES, loading};
pub use range::{AGGREGATORS_MAX, Aggregation, BucketTimestamp, RangeQuery, RangeRow, RangeRows};
pub use rules::{Links, OpenBucket, RULES_MAX, Rule, open_bucket};
pub use sample::{Float, Sample, TIMESTAMP_MAX};

use super::table::{ENTRY as CHUNK, HEAD};
use super::{Collection, CollectionRef, Kind};

/// The first bytes of the keys of rows.
const LABELS: u8 = 1;
const SOURCE: u8 = 2;
const RULES: u8 = 3;
const SPAN: u8 = 4;

/// A series for reading.
#[derive(Clone, Copy, Debug)]
pub struct SeriesRef<'a>(CollectionRef<'a>);

/// A series that is being changed.
#[derive(Debug)]
pub struct SeriesMut<'a> {
    rows: &'a mut Collection,
    rewritten_samples: u64,
}

impl<'a> CollectionRef<'a> {
    /// The series, if it is one.
    pub fn series(self) -> Option<SeriesRef<'a>> {
        (self.kind == Kind::TimeSeries).then_some(SeriesRef(self))
    }
}

impl Collection {
    /// The series, to change it. It exists once it has options.
    pub fn series_mut(&mut self) -> SeriesMut<'_> {
        debug_assert_eq!(self.kind, Kind::TimeSeries);
        SeriesMut { rows: self, rewritten_samples: 0 }
    }
}

impl<'a> SeriesRef<'a> {
    /// False until it has options.
    pub fn exists(self) -> bool {
        !self.0.is_empty()
    }

    /// Its table.
    pub fn collection(self) -> CollectionRef<'a> {
        self.0
    }
}

impl SeriesMut<'_> {
    /// The series, to read it.
    pub fn as_ref(&self) -> SeriesRef<'_> {
        SeriesRef(self.rows.as_ref())
    }

    /// The number of older samples that the changes so far had to decompress.
    pub fn rewritten_samples(&self) -> u64 {
        self.rewritten_samples
    }
}
