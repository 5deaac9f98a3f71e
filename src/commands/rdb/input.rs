//! Reads the lengths, times and strings of RDB, and keeps the checksum.

use std::io::Read;

use crc::{Digest, Table};
use nodesync_base::types::VALUE_LEN_MAX;

use super::error::Error;
use super::format::{CHECKSUM, Family};
use super::lzf;

/// A string takes memory in steps that double, from this size on, as its bytes arrive.
const STEP_MIN: usize = 4 << 10;

/// After this many bytes a string takes all its memory. Further steps would hold it nearly twice.
const TRUSTED_LEN_MIN: usize = 8 << 20;

/// A source of RDB data.
pub struct Input<R> {
    source: R,
    position: u64,
    /// `None` in a payload, whose checksum is verified first.
    digest: Option<Digest<'static, u64, Table<16>>>,
    /// The bytes of a compressed string.
    compressed: Vec<u8>,
    pub family: Family,
    pub version: u16,
    /// The most bytes of the value in a payload. `None` in a file, where only strings are limited.
    pub value_len_max: Option<usize>,
}

/// What stands before the bytes of a string.
#[derive(Clone, Copy)]
enum StringHead {
    Plain { len: u64 },
    Integer(i32),
    Compressed { stored_len: u64, len: u64 },
}

impl<R: Read> Input<R> {
    /// A file, whose header the caller reads.
    pub fn of_file(source: R) -> Input<R> {
        Input { digest: Some(CHECKSUM.digest()), ..Input::of_payload(source, Family::Redis, 0) }
    }

    /// The value in a payload.
    pub fn of_payload(source: R, family: Family, version: u16) -> Input<R> {
        let (digest, compressed, value_len_max) = (None, Vec::new(), None);
        Input { source, position: 0, digest, compressed, family, version, value_len_max }
    }

    /// The number of bytes that have been read.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The checksum of all bytes so far. Later bytes get none.
    pub fn take_checksum(&mut self) -> u64 {
        self.digest.take().map_or(0, |digest| digest.finalize())
    }

    pub fn into_inner(self) -> R {
        self.source
    }

    /// Refuses a value of this length in a payload that may not hold it.
    pub fn check_value_len(&self, len: usize) -> Result<(), Error> {
        match self.value_len_max {
            Some(len_max) if len > len_max => Err(Error::TooLong(len_max)),
            _ => Ok(()),
        }
    }

    #[inline]
    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.source.read_exact(bytes)?;
        self.position += bytes.len() as u64;
        if let Some(digest) = &mut self.digest {
            digest.update(bytes);
        }
        Ok(())
    }

    pub fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], Error> {
        let mut bytes = [0; LEN];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    pub fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(|[byte]| byte)
    }

    /// Milliseconds since 1970.
    pub fn time(&mut self) -> Result<i64, Error> {
        self.array().map(i64::from_le_bytes)
    }

    /// A number in the encoding of lengths.
    pub fn length(&mut self) -> Result<u64, Error> {
        let first = self.byte()?;
        self.length_after(first)
    }

    fn length_after(&mut self, first: u8) -> Result<u64, Error> {
        match first {
            ..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3f, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(Error::Damaged("length")),
        }
    }

    pub fn skip_lengths(&mut self, count: usize) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    pub fn string(&mut self) -> Result<Vec<u8>, Error> {
        let mut string = Vec::new();
        self.string_into(&mut string)?;
        Ok(string)
    }

    /// Replaces the content of `out` by the next string.
    pub fn string_into(&mut self, out: &mut Vec<u8>) -> Result<(), Error> {
        let head = self.string_head()?;
        self.string_after(head, out)
    }

    /// The next string. `None` if it is too long for any node: then it is skipped.
    pub fn string_unless_long(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let (head, mut string) = (self.string_head()?, Vec::new());
        match self.string_after(head, &mut string) {
            Err(Error::TooLong(_)) if self.value_len_max.is_none() => {
                self.skip_after(head).map(|()| None)
            }
            read => read.map(|()| Some(string)),
        }
    }

    pub fn skip_string(&mut self) -> Result<(), Error> {
        let head = self.string_head()?;
        self.skip_after(head)
    }

    fn string_head(&mut self) -> Result<StringHead, Error> {
        Ok(match self.byte()? {
            0xc0 => StringHead::Integer(i8::from_le_bytes(self.array()?).into()),
            0xc1 => StringHead::Integer(i16::from_le_bytes(self.array()?).into()),
            0xc2 => StringHead::Integer(i32::from_le_bytes(self.array()?)),
            0xc3 => StringHead::Compressed { stored_len: self.length()?, len: self.length()? },
            first => StringHead::Plain { len: self.length_after(first)? },
        })
    }

    /// Reads the rest of a string, but no byte of one that is too long.
    fn string_after(&mut self, head: StringHead, out: &mut Vec<u8>) -> Result<(), Error> {
        let len_max = self.value_len_max.unwrap_or(VALUE_LEN_MAX);
        let checked = |len: u64| {
            usize::try_from(len).ok().filter(|len| *len <= len_max).ok_or(Error::TooLong(len_max))
        };
        match head {
            StringHead::Plain { len } => self.bytes_into(checked(len)?, out),
            StringHead::Integer(number) => {
                *out = number.to_string().into_bytes();
                Ok(())
            }
            StringHead::Compressed { stored_len, len } => {
                let (stored_len, len) = (checked(stored_len)?, checked(len)?);
                let mut compressed = std::mem::take(&mut self.compressed);
                self.bytes_into(stored_len, &mut compressed)?;
                lzf::decompress(&compressed, len, out)?;
                compressed.clear();
                compressed.shrink_to(STEP_MIN);
                self.compressed = compressed;
                Ok(())
            }
        }
    }

    fn bytes_into(&mut self, len: usize, out: &mut Vec<u8>) -> Result<(), Error> {
        out.clear();
        while out.len() < len {
            let start = out.len();
            let step = start.max(STEP_MIN).min(len - start);
            let wanted = if start < TRUSTED_LEN_MIN { step } else { len - start };
            out.try_reserve_exact(wanted).map_err(std::io::Error::other)?;
            out.resize(start + step, 0);
            self.fill(&mut out[start..])?;
        }
        Ok(())
    }

    fn skip_after(&mut self, head: StringHead) -> Result<(), Error> {
        let mut rest = match head {
            StringHead::Plain { len } | StringHead::Compressed { stored_len: len, .. } => len,
            StringHead::Integer(_) => 0,
        };
        let mut scrap = [0; 1 << 10];
        while rest > 0 {
            let step = rest.min(scrap.len() as u64);
            self.fill(&mut scrap[..step as usize])?;
            rest -= step;
        }
        Ok(())
    }
}
