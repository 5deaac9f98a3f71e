//! BF.SCANDUMP and BF.LOADCHUNK.

use std::marker::PhantomData;

use nodesync_base::values::bloom::Bloom;

use super::filter::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("bf.scandump", 3, "readonly", ACCESSED, scandump,
        "Returns the next chunk of a Bloom filter.")
        .syntax("key iterator"),
    row("bf.loadchunk", 4, "write denyoom", CHANGED, loadchunk,
        "Restores a chunk of a Bloom filter that BF.SCANDUMP has returned.")
        .syntax("key iterator data"),
];

fn scandump(args: Args<'_>) -> Parsed<'_> {
    let iterator =
        parse_integer(args.at(2)).ok_or(Reply::error("Second argument must be numeric"))?;
    // A negative iterator lies after the end of every filter.
    plain(BfScanDump { key: args.at(1), iterator: iterator.cast_unsigned(), family: PhantomData })
}

fn loadchunk(args: Args<'_>) -> Parsed<'_> {
    load_chunk::<Bloom>(args, "ERR Second argument must be numeric")
}

pub type BfScanDump<'a> = ScanDump<'a, Bloom>;

scope!(BfScanDump<'a> = keys { key });
encoding!(BfScanDump<'a> = BLOOM {} 4 { key, iterator, family });
bindings!(BfScanDump<'_> {});

pub type BfLoadChunk<'a> = LoadChunk<'a, Bloom>;

scope!(BfLoadChunk<'a> = keys { key });
encoding!(BfLoadChunk<'a> = BLOOM {} 5 { key, iterator, chunk, family });
bindings!(BfLoadChunk<'_> {});
