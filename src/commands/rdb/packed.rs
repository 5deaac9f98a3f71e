//! The encodings that keep several elements in one string.

use super::error::Error;
use super::listpack::{self, END, Element};

/// A ziplist begins with its length u32, the offset of its last element u32, and their number u16.
const ZIPLIST_HEADER_LEN: usize = 4 + 4 + 2;

/// In ziplists and zipmaps, a length of four bytes follows this byte.
const LONG_LEN: u8 = 0xfe;

/// An encoding of several elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packing {
    Listpack,
    /// The listpack's predecessor, up to Redis 6.2.
    Ziplist,
    /// Small hashes up to Redis 2.4.
    Zipmap,
    /// Sets of integers.
    Intset,
}

/// The elements in one string.
pub struct Packed<'a> {
    packing: Packing,
    rest: &'a [u8],
    /// The bytes of each integer of an intset.
    width: usize,
    /// The number of elements that have been read.
    taken: usize,
}

impl<'a> Packed<'a> {
    /// Checks the header and the end.
    pub fn new(packing: Packing, bytes: &'a [u8]) -> Result<Packed<'a>, Error> {
        let number =
            |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
        let between = |start: usize| bytes.get(start..)?.strip_suffix(&[END]);
        let width = number(0).unwrap_or_default();
        let body = match packing {
            Packing::Listpack => Some(listpack::body(bytes)?),
            Packing::Ziplist => {
                between(ZIPLIST_HEADER_LEN).filter(|_| number(0) == Some(bytes.len()))
            }
            Packing::Zipmap => between(1),
            Packing::Intset => bytes
                .get(8..)
                .filter(|body| matches!(width, 2 | 4 | 8) && number(4) == Some(body.len() / width)),
        };
        let rest = body.ok_or(damaged(packing))?;
        Ok(Packed { packing, rest, width, taken: 0 })
    }

    /// True after the last element.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next element, which must be there.
    pub fn element(&mut self) -> Result<Element<'a>, Error> {
        let rest = &mut self.rest;
        let element = match self.packing {
            Packing::Listpack => listpack::take(rest),
            Packing::Ziplist => take_from_ziplist(rest),
            Packing::Zipmap => take_from_zipmap(rest, self.taken % 2 == 1),
            Packing::Intset => rest.split_off(..self.width).map(Element::of_le_bytes),
        };
        self.taken += 1;
        element.ok_or_else(|| damaged(self.packing))
    }
}

fn damaged(packing: Packing) -> Error {
    Error::Damaged(match packing {
        Packing::Listpack => "listpack",
        Packing::Ziplist => "ziplist",
        Packing::Zipmap => "zipmap",
        Packing::Intset => "intset",
    })
}

/// Takes a length of one byte or of five.
fn take_len(rest: &mut &[u8]) -> Option<usize> {
    match *rest.split_off_first()? {
        LONG_LEN => Some(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?) as usize),
        END => None,
        len => Some(len.into()),
    }
}

fn take_from_ziplist<'a>(rest: &mut &'a [u8]) -> Option<Element<'a>> {
    // The length of the element before this one serves only to read backwards.
    take_len(rest)?;
    let first = *rest.split_off_first()?;
    let mut next = |len: usize| rest.split_off(..len);
    Some(match first {
        ..0x40 => Element::Bytes(next(first.into())?),
        0x40..0x80 => {
            let len = u16::from_be_bytes([first & 0x3f, next(1)?[0]]);
            Element::Bytes(next(len.into())?)
        }
        0x80..0xc0 => {
            let len = u32::from_be_bytes(next(4)?.try_into().ok()?);
            Element::Bytes(next(len as usize)?)
        }
        0xc0 => Element::of_le_bytes(next(2)?),
        0xd0 => Element::of_le_bytes(next(4)?),
        0xe0 => Element::of_le_bytes(next(8)?),
        0xf0 => Element::of_le_bytes(next(3)?),
        0xf1..=0xfd => Element::Integer((first - 0xf1).into()),
        0xfe => Element::of_le_bytes(next(1)?),
        _ => return None,
    })
}

fn take_from_zipmap<'a>(rest: &mut &'a [u8], is_value: bool) -> Option<Element<'a>> {
    let len = take_len(rest)?;
    // A value that has become shorter leaves unused bytes after it.
    let unused = if is_value { *rest.split_off_first()? } else { 0 };
    let bytes = rest.split_off(..len)?;
    rest.split_off(..usize::from(unused))?;
    Some(Element::Bytes(bytes))
}
