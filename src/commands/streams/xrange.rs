//! XRANGE and XREVRANGE.

use nodesync_base::values::StreamId;

use super::args::{ArgReader, end_id, start_id};
use super::outcomes::{Answer, shared, stream_of};
use super::query::*;
use crate::collections::{Queried, QueryProperties};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xrange", -4, "readonly", &[key(1, "RO access")], Store(xrange), "stream",
        "Returns the entries from one id to another.")
        .syntax("key start=string end=string [COUNT count]"),
    spec("xrevrange", -4, "readonly", &[key(1, "RO access")], Store(xrevrange), "stream",
        "Returns the entries from one id to another, the newest first.")
        .syntax("key end=string start=string [COUNT count]"),
];

fn xrange(args: Args<'_>) -> Parsed<'_> {
    parse(args, false)
}

fn xrevrange(args: Args<'_>) -> Parsed<'_> {
    parse(args, true)
}

fn parse(args: Args<'_>, is_reversed: bool) -> Parsed<'_> {
    let (start, end) = if is_reversed { (3, 2) } else { (2, 3) };
    let (start, end) = (start_id(args.at(start))?, end_id(args.at(end))?);
    let (mut words, mut count) = (ArgReader::new(args, 4), u64::MAX);
    while let Some([word]) = words.option("count") {
        count = integer(word)?.max(0).cast_unsigned();
    }
    words.finish()?;
    parsed(
        StreamQuery::at(args.at(1), XRange { start, end, is_reversed, count }),
        ReplyShape::NilAsArray,
    )
}

/// The entries from one id to another → `Elements`. `Nil` if the key exists and `count` is 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XRange {
    pub start: StreamId,
    pub end: StreamId,
    pub is_reversed: bool,
    pub count: u64,
}

encoding!(XRange = 1 { start, end, is_reversed, count });
bindings!(XRange {});

impl ReadsStream for XRange {
    fn properties(&self) -> QueryProperties {
        SHORT
    }

    fn work(&self, _: &[u8], _: &Estimate<'_, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let XRange { start, end, is_reversed, count } = *self;
        Ok(match stream_of(found.record)?.zip(found.record) {
            None => Outcome::Elements(Elements::none(ReplyFormat::Entries)),
            Some(_) if count == 0 => Outcome::Nil,
            Some((stream, record)) => {
                shared(record, stream.entries_between(start, end), count, is_reversed)
            }
        })
    }
}
