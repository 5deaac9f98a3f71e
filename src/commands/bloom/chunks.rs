//! BF.SCANDUMP and BF.LOADCHUNK, which copy a filter of any size in chunks.

use super::filter::*;
use crate::commands::prelude::*;
use crate::values::bloom::{BadChunk, Bloom, BloomLayout, DUMP_CHUNK_LEN, PAGE_LEN};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("bf.scandump", 3, "readonly", ACCESSED, scandump,
        "Returns the next chunk of a Bloom filter.")
        .syntax("key iterator"),
    row("bf.loadchunk", 4, "write denyoom", CHANGED, loadchunk,
        "Restores a chunk of a Bloom filter that BF.SCANDUMP has returned.")
        .syntax("key iterator data"),
];

const BAD_DATA: &str = "ERR received bad data";

/// The iterator that comes with the header.
const HEADER: u64 = 1;

/// The work for each byte of a chunk: the digests of the old words and of the new ones.
const BYTE_WORK: u64 = 2;

/// An iterator. A negative one lies after the end of every filter.
fn iterator(word: &[u8], error: &'static str) -> Result<u64, Reply> {
    parse_integer(word).map(i64::cast_unsigned).ok_or(Reply::error(error))
}

fn scandump(args: Args<'_>) -> Parsed<'_> {
    let iterator = iterator(args.at(2), "Second argument must be numeric")?;
    plain(BfScanDump { key: args.at(1), iterator })
}

/// BF.SCANDUMP → `All` with the next iterator and a chunk; at the end 0 and no bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BfScanDump<'a> {
    pub key: &'a [u8],
    pub iterator: u64,
}

keys!(BfScanDump<'a> { key });
encoding!(BfScanDump<'a> = BLOOM {} 4 { key, iterator });

impl<'a> Operation<'a> for BfScanDump<'a> {
    fn properties(&self) -> Properties {
        Properties::read(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        keys.read_value(self.key, true, |filter: Option<&Bloom>| {
            let Some(filter) = filter else { return error(NOT_FOUND) };
            let (next, chunk) = filter.dump_chunk(self.iterator).unwrap_or_default();
            Outcome::All(vec![Outcome::Integer(next.cast_signed()), Outcome::string(&chunk)])
        })
    }
}

fn loadchunk(args: Args<'_>) -> Parsed<'_> {
    let iterator = iterator(args.at(2), "ERR Second argument must be numeric")?;
    plain(BfLoadChunk { key: args.at(1), iterator, chunk: args.at(3) })
}

/// BF.LOADCHUNK → `Done`. The header creates the filter, and each other chunk overwrites its bits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BfLoadChunk<'a> {
    pub key: &'a [u8],
    pub iterator: u64,
    pub chunk: &'a [u8],
}

keys!(BfLoadChunk<'a> { key });
encoding!(BfLoadChunk<'a> = BLOOM {} 5 { key, iterator, chunk });

impl<'a> Operation<'a> for BfLoadChunk<'a> {
    fn properties(&self) -> Properties {
        Properties::write(LEVEL, if self.iterator == HEADER { GROWS | AMPLIFIES } else { GROWS })
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        if self.iterator != HEADER {
            return Cost::BY_LENGTH;
        }
        let layout = BloomLayout::of_header(self.chunk).ok();
        estimate.may_replace(self.key, size_of_filter(layout.as_ref()))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let BfLoadChunk { key, iterator, chunk } = *self;
        let mut headroom = keys.write_headroom();
        keys.count_work(chunk.len() as u64 * BYTE_WORK);
        keys.modify::<Bloom>(key, chunk.len() > DUMP_CHUNK_LEN, |held, propagation| {
            match held {
                Held::Absent(_) if iterator != HEADER => return Ok(error(NOT_FOUND)),
                Held::Absent(place) => {
                    let Ok(layout) = BloomLayout::of_header(chunk) else {
                        return Ok(error(BAD_DATA));
                    };
                    headroom.take(layout.memory() as u64)?;
                    *place = Some(Bloom::new(layout));
                }
                Held::Present(filter) => {
                    if let Err(bad) = filter.load_chunk(iterator, chunk) {
                        return Ok(error(match bad {
                            BadChunk::Malformed => BAD_DATA,
                            BadChunk::Outside => "ERR invalid offset - no link found",
                            BadChunk::TooLong => "ERR invalid chunk - Too big for current filter",
                        }));
                    }
                }
            }
            let iterator = iterator.to_string();
            propagation.command("bf.loadchunk", "BF.LOADCHUNK", &[iterator.as_bytes(), chunk]);
            Ok(Outcome::Done)
        })
    }

    fn named_elements(&self) -> usize {
        1 + self.chunk.len().div_ceil(PAGE_LEN)
    }
}
