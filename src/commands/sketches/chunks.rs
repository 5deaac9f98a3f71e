//! SCANDUMP and LOADCHUNK, which copy a sketch of any size in chunks.

use std::marker::PhantomData;

use nodesync_base::values::sketch::{DUMP_CHUNK_LEN, HEADER_ITERATOR, Layout, PAGE_LEN, Sketch};

use super::family::*;
use crate::prelude::*;

/// The work for each byte of a chunk: the digests of the old words and of the new ones.
const BYTE_WORK: u64 = 2;

/// SCANDUMP → `All` with the next iterator and a chunk; at the end 0 and no bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanDump<'a, T> {
    pub key: &'a [u8],
    pub iterator: u64,
    pub family: PhantomData<T>,
}

impl<'a, L: Layout> Operation<'a> for ScanDump<'a, Sketch<L>>
where
    Sketch<L>: Family,
    Self: Scoped<'a> + Opcodes + Bindings,
{
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        read_sketch(keys, self.key, true, |sketch: &Sketch<L>| {
            let (next, chunk) = sketch.dump_chunk(self.iterator).unwrap_or_default();
            Outcome::All(vec![Outcome::Integer(next.cast_signed()), Outcome::string(&chunk)])
        })
    }
}

/// Parses LOADCHUNK, with this error for an iterator that is no number. A negative one lies after
/// the end of every sketch.
pub fn load_chunk<'a, T>(args: Args<'a>, error: &'static str) -> Parsed<'a>
where
    Command<'a>: From<LoadChunk<'a, T>>,
{
    let iterator = parse_integer(args.at(2)).ok_or(Reply::error(error))?.cast_unsigned();
    plain(LoadChunk { key: args.at(1), iterator, chunk: args.at(3), family: PhantomData })
}

/// LOADCHUNK → `Done`. The header creates the sketch, and each other chunk overwrites a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadChunk<'a, T> {
    pub key: &'a [u8],
    pub iterator: u64,
    pub chunk: &'a [u8],
    pub family: PhantomData<T>,
}

impl<'a, T: Family> Operation<'a> for LoadChunk<'a, T>
where
    Self: Scoped<'a> + Opcodes + Bindings,
{
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        let is_header = self.iterator == HEADER_ITERATOR;
        Properties::new(LEVEL, if is_header { GROWS | AMPLIFIES } else { GROWS })
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        if self.iterator == HEADER_ITERATOR {
            let layout = T::Layout::of_header(self.chunk).ok();
            return estimate.may_replace(self.key, size_of_sketch(layout.as_ref()));
        }
        match T::growth_by_chunk(self.chunk.len()) {
            0 => Cost::BY_LENGTH,
            weight => estimate.grow(self.key, Size { weight, ..Size::default() }),
        }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let LoadChunk { key, iterator, chunk, .. } = *self;
        let mut headroom = keys.write_headroom();
        keys.count_work(chunk.len() as u64 * BYTE_WORK);
        keys.modify::<T>(key, chunk.len() > DUMP_CHUNK_LEN, |held, propagation| {
            match held {
                Held::Absent(_) if iterator != HEADER_ITERATOR => return Ok(error(T::NOT_FOUND)),
                Held::Absent(place) => {
                    let Ok(layout) = T::Layout::of_header(chunk) else {
                        return Ok(error(T::BAD_HEADER));
                    };
                    headroom.take(layout.memory() as u64)?;
                    *place = Some(T::new(layout));
                }
                Held::Present(sketch) => {
                    if let Err(bad) = sketch.load_chunk(iterator, chunk) {
                        return Ok(error(T::chunk_error(iterator, bad)));
                    }
                }
            }
            let (name, iterator) = (T::Layout::LOAD_COMMAND, iterator.to_string());
            propagation.command(T::LOAD_EVENT, name, [iterator.as_bytes(), chunk]);
            Ok(Outcome::Done)
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(1 + self.chunk.len().div_ceil(PAGE_LEN))
    }
}
