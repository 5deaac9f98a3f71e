//! The ids of a stream's entries.

use std::fmt;

use crate::codec::{byte_form, owned_form};

/// The id of an entry: milliseconds since 1970, and a number within that millisecond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// The milliseconds.
    pub ms: u64,
    /// The number.
    pub seq: u64,
}

byte_form!(struct StreamId { ms, seq });
owned_form!(StreamId);

impl StreamId {
    /// `0-0`, which no entry has.
    pub const MIN: StreamId = StreamId { ms: 0, seq: 0 };

    /// The highest id.
    pub const MAX: StreamId = StreamId { ms: u64::MAX, seq: u64::MAX };

    /// Reads `ms-seq`, or `ms` with the number `seq`.
    pub fn parse(word: &[u8], seq: u64) -> Option<StreamId> {
        // Redis reads no longer word.
        let text = str::from_utf8(word).ok().filter(|text| text.len() < 128)?;
        let number = |text: &str| text.trim_ascii_start().parse().ok();
        Some(match text.split_once('-') {
            Some((ms, seq)) => StreamId { ms: number(ms)?, seq: number(seq)? },
            None => StreamId { ms: number(text)?, seq },
        })
    }

    /// The next higher id, if there is one.
    pub fn next(self) -> Option<StreamId> {
        self.number().checked_add(1).map(StreamId::of_number)
    }

    /// The next lower id, if there is one.
    pub fn previous(self) -> Option<StreamId> {
        self.number().checked_sub(1).map(StreamId::of_number)
    }

    fn number(self) -> u128 {
        u128::from(self.ms) << 64 | u128::from(self.seq)
    }

    fn of_number(number: u128) -> StreamId {
        StreamId { ms: (number >> 64) as u64, seq: number as u64 }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}
