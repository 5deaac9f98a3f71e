//! Listpacks, in which Redis keeps small collections since 7.0, and streams.
//!
//! A listpack is its length u32, the number of its elements u16, the elements and [`END`]. An
//! element is its encoding, its bytes, and its own length for reading backwards.
//!
//! The servers disagree on that last part for three lengths, such as 16,383. Redis 7.0 writes a
//! needless zero before it; Redis 8.8 and Valkey 9.1 do not, and none reads the other's form.
//! Both changed in May 2026, without a new version of RDB.

use std::borrow::Cow;
use std::io::{self, Write};

use super::error::Error;
use super::format::Format;
use super::output::Output;

/// The last byte of a listpack, a ziplist and a zipmap.
pub const END: u8 = 0xff;

const HEADER_LEN: usize = 4 + 2;

/// The lengths of elements on which the servers disagree.
const DISPUTED_LENS: [usize; 3] = [(1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1];

/// An element of a listpack, or of an older encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Element<'a> {
    Bytes(&'a [u8]),
    /// It stands for its digits.
    Integer(i64),
}

impl<'a> Element<'a> {
    /// The signed integer in up to eight bytes, the lowest first.
    pub fn of_le_bytes(bytes: &[u8]) -> Element<'a> {
        let mut wide = [0; 8];
        wide[8 - bytes.len()..].copy_from_slice(bytes);
        Element::Integer(i64::from_le_bytes(wide) >> (64 - 8 * bytes.len()))
    }

    pub fn bytes(self) -> Cow<'a, [u8]> {
        match self {
            Element::Bytes(bytes) => bytes.into(),
            Element::Integer(number) => number.to_string().into_bytes().into(),
        }
    }

    pub fn integer(self) -> Option<i64> {
        match self {
            Element::Bytes(bytes) => str::from_utf8(bytes).ok()?.parse().ok(),
            Element::Integer(number) => Some(number),
        }
    }
}

/// The bytes of all elements of a listpack.
pub fn body(listpack: &[u8]) -> Result<&[u8], Error> {
    let stated_len = listpack.first_chunk().map(|len| u32::from_le_bytes(*len) as usize);
    let body = listpack.get(HEADER_LEN..).and_then(|rest| rest.strip_suffix(&[END]));
    body.filter(|_| stated_len == Some(listpack.len())).ok_or(Error::Damaged("listpack"))
}

/// Takes an element off the front of a body. `None` if there is no whole one.
pub fn take<'a>(body: &mut &'a [u8]) -> Option<Element<'a>> {
    let before = body.len();
    let first = *body.split_off_first()?;
    let mut next = |len: usize| body.split_off(..len);
    let element = match first {
        ..0x80 => Element::Integer(first.into()),
        0x80..0xc0 => Element::Bytes(next(usize::from(first & 0x3f))?),
        // The shifts extend the sign of 13 bits.
        0xc0..0xe0 => Element::Integer((i16::from_be_bytes([first, next(1)?[0]]) << 3 >> 3).into()),
        0xe0..0xf0 => {
            let len = u16::from_be_bytes([first & 0x0f, next(1)?[0]]);
            Element::Bytes(next(len.into())?)
        }
        0xf0 => {
            let len = u32::from_le_bytes(next(4)?.try_into().ok()?);
            Element::Bytes(next(len as usize)?)
        }
        0xf1 => Element::of_le_bytes(next(2)?),
        0xf2 => Element::of_le_bytes(next(3)?),
        0xf3 => Element::of_le_bytes(next(4)?),
        0xf4 => Element::of_le_bytes(next(8)?),
        _ => return None,
    };
    let len = before - body.len();
    let is_padded = DISPUTED_LENS.contains(&len) && body.first() == Some(&0);
    body.split_off(..back_len(len) + usize::from(is_padded))?;
    Some(element)
}

/// The number of bytes that state an element's length after it, at seven bits a byte.
fn back_len(len: usize) -> usize {
    (len.ilog2() / 7 + 1) as usize
}

/// True if the servers disagree on the element with this string.
pub fn is_disputed(string: &[u8]) -> bool {
    // A string of 4 KiB or more has an encoding of five bytes.
    DISPUTED_LENS.contains(&(string.len() + 5))
}

/// A listpack that is being written.
pub struct ListpackWriter<'a> {
    bytes: Vec<u8>,
    /// Long strings are not copied. Each has the length of `bytes` before it.
    borrowed: Vec<(usize, &'a [u8])>,
    count: usize,
    /// True for the form of Redis 7.0.
    pads: bool,
}

impl<'a> ListpackWriter<'a> {
    pub fn new(format: Format) -> ListpackWriter<'a> {
        ListpackWriter {
            bytes: vec![0; HEADER_LEN],
            borrowed: Vec::new(),
            count: 0,
            pads: format.pads_listpacks(),
        }
    }

    pub fn integer(&mut self, number: i64) {
        let bytes = number.to_le_bytes();
        match number {
            0..=127 => self.push(&bytes[..1], &[]),
            -4096..=4095 => self.push(&[0xc0 | bytes[1] & 0x1f, bytes[0]], &[]),
            _ if i32::try_from(number).is_ok() => self.push(&[0xf3], &bytes[..4]),
            _ => self.push(&[0xf4], &bytes),
        }
    }

    pub fn string(&mut self, string: &'a [u8]) {
        let [low, second, third, high] = (string.len() as u32).to_le_bytes();
        match string.len() {
            ..64 => self.push(&[0x80 | low], string),
            64..4096 => self.push(&[0xe0 | second, low], string),
            len => {
                self.bytes.extend([0xf0, low, second, third, high]);
                self.borrowed.push((self.bytes.len(), string));
                self.end_element(5 + len);
            }
        }
    }

    fn push(&mut self, encoding: &[u8], bytes: &[u8]) {
        self.bytes.extend_from_slice(encoding);
        self.bytes.extend_from_slice(bytes);
        self.end_element(encoding.len() + bytes.len());
    }

    fn end_element(&mut self, len: usize) {
        let back_len = back_len(len) + usize::from(self.pads && DISPUTED_LENS.contains(&len));
        for place in (0..back_len).rev() {
            // Read from the end, the highest bit says that another byte comes.
            let goes_on = if place + 1 < back_len { 0x80 } else { 0 };
            self.bytes.push((len >> (7 * place)) as u8 & 0x7f | goes_on);
        }
        self.count += 1;
    }

    /// Writes it as a string.
    pub async fn write(mut self, out: &mut Output<impl Write>) -> io::Result<()> {
        self.bytes.push(END);
        let len = self.bytes.len() + self.borrowed.iter().map(|it| it.1.len()).sum::<usize>();
        // The highest number means that a reader must count.
        let count = self.count.try_into().unwrap_or(u16::MAX);
        self.bytes[..4].copy_from_slice(&(len as u32).to_le_bytes());
        self.bytes[4..HEADER_LEN].copy_from_slice(&count.to_le_bytes());
        out.count(len)?;
        let mut written = 0;
        for (at, string) in self.borrowed {
            out.long_bytes(&self.bytes[written..at]).await?;
            out.long_bytes(string).await?;
            written = at;
        }
        out.long_bytes(&self.bytes[written..]).await
    }
}
