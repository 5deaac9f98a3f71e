//! Samples in replies.

use nodesync_base::values::ListBuilder;
use nodesync_base::values::time_series::{Float, RangeRow, RangeRows, Sample};

use crate::prelude::*;

/// The most rows of a query with EMPTY. Two samples can span 2^63 empty buckets.
pub const EMPTY_ROWS_MAX: u64 = 1_000_000;

/// Refuses a query with EMPTY that would have too many rows, before the first one.
pub fn check_empty_rows(rows: &RangeRows<'_>) -> Result<(), &'static str> {
    if rows.count_with_empty().is_some_and(|count| count > EMPTY_ROWS_MAX) {
        return Err("ERR TSDB: EMPTY reports at most 1000000 buckets: use COUNT or longer buckets");
    }
    Ok(())
}

/// The rows of a reply. They stay packed, and are printed as the client reads them.
#[derive(Default)]
pub struct SampleRows(ListBuilder);

impl SampleRows {
    /// Appends a row, and returns about the memory that it takes.
    pub fn push(&mut self, row: RangeRow<'_>) -> u64 {
        self.0.push(row.0);
        (row.0.len() + row.0.len() / 4) as u64
    }

    /// The rows for an outcome or a reply.
    pub fn finish(self) -> Elements {
        Elements { shown: ReplyFormat::Samples, ..Elements::of_list(self.0.finish()) }
    }
}

/// The reply for the newest sample of a series, which is empty without one.
pub fn sample_reply(sample: Option<Sample>) -> Reply {
    let Some(Sample { timestamp, value }) = sample else { return Reply::Array(Vec::new()) };
    let both = [Reply::Status(Float(value).to_string()), Reply::Decimal(Float(value).resp3_text())];
    Reply::Array(vec![Reply::Integer(timestamp.cast_signed()), Reply::ByProtocol(both.into())])
}
