//! CF.SCANDUMP and CF.LOADCHUNK.

use std::marker::PhantomData;

use nodesync_base::values::cuckoo::Cuckoo;

use super::filter::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cf.scandump", 3, "readonly", ACCESSED, scandump,
        "Returns the next chunk of a cuckoo filter.")
        .syntax("key iterator"),
    row("cf.loadchunk", 4, "write denyoom", CHANGED, loadchunk,
        "Restores a chunk of a cuckoo filter that CF.SCANDUMP has returned.")
        .syntax("key iterator data"),
];

const BAD_ITERATOR: &str = "Invalid position";

fn scandump(args: Args<'_>) -> Parsed<'_> {
    let iterator = parse_integer(args.at(2)).and_then(|it| u64::try_from(it).ok());
    let iterator = iterator.ok_or(Reply::error(BAD_ITERATOR))?;
    formatted(CfScanDump { key: args.at(1), iterator, family: PhantomData }, |outcome| {
        Reply::of_nested(outcome, |part| match part {
            // Unlike BF.SCANDUMP, it ends with a null.
            Outcome::Value(chunk) if chunk.is_empty() => Reply::Null,
            part => Reply::of(part),
        })
    })
}

fn loadchunk(args: Args<'_>) -> Parsed<'_> {
    if args.at(2) == b"0" {
        return Err(Reply::error(BAD_ITERATOR));
    }
    load_chunk::<Cuckoo>(args, BAD_ITERATOR)
}

pub type CfScanDump<'a> = ScanDump<'a, Cuckoo>;

scope!(CfScanDump<'a> = keys { key });
encoding!(CfScanDump<'a> = CUCKOO {} 4 { key, iterator, family });
bindings!(CfScanDump<'_> {});

pub type CfLoadChunk<'a> = LoadChunk<'a, Cuckoo>;

scope!(CfLoadChunk<'a> = keys { key });
encoding!(CfLoadChunk<'a> = CUCKOO {} 5 { key, iterator, chunk, family });
bindings!(CfLoadChunk<'_> {});
