//! Writes the lengths, times and strings of RDB, and the checksum.
//!
//! The writers of values are coroutines ([`resumable`]), so that files and replies share them.

use std::io::{self, Write};
use std::mem;

use crc::{Digest, Table};
use nodesync_base::codec::resumable::{self, WINDOW_LEN};

use super::format::CHECKSUM;

/// Short pieces are gathered up to this length: a checksum of long ones is faster.
const BUFFER_LEN: usize = 16 << 10;

/// A sink of RDB data.
pub struct Output<W> {
    sink: W,
    buffer: Vec<u8>,
    digest: Option<Digest<'static, u64, Table<16>>>,
    /// True if the sink has got bytes since the latest pause.
    has_drained: bool,
}

impl<W: Write> Output<W> {
    pub fn new(sink: W) -> Output<W> {
        Output { sink, buffer: Vec::new(), digest: Some(CHECKSUM.digest()), has_drained: false }
    }

    /// For a sink that only counts bytes: the checksum would take most of the time.
    pub fn without_checksum(sink: W) -> Output<W> {
        Output { digest: None, ..Output::new(sink) }
    }

    #[inline]
    pub fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.buffer.len() + bytes.len() <= BUFFER_LEN {
            self.buffer.extend_from_slice(bytes);
            return Ok(());
        }
        self.drain()?;
        if let Some(digest) = &mut self.digest {
            digest.update(bytes);
        }
        self.sink.write_all(bytes)
    }

    pub fn byte(&mut self, byte: u8) -> io::Result<()> {
        self.bytes(&[byte])
    }

    /// Milliseconds since 1970, which Redis reads as a signed number.
    pub fn time(&mut self, millis: u64) -> io::Result<()> {
        self.optional_time(Some(millis))
    }

    /// A time, or -1 for none.
    pub fn optional_time(&mut self, millis: Option<u64>) -> io::Result<()> {
        let signed = millis.map_or(-1, |millis| i64::try_from(millis).unwrap_or(i64::MAX));
        self.bytes(&signed.to_le_bytes())
    }

    /// A number in the encoding of lengths.
    pub fn length(&mut self, number: u64) -> io::Result<()> {
        match number {
            ..0x40 => self.byte(number as u8),
            0x40..0x4000 => self.bytes(&(0x4000 | number as u16).to_be_bytes()),
            0x4000..=0xffff_ffff => {
                self.byte(0x80)?;
                self.bytes(&(number as u32).to_be_bytes())
            }
            _ => {
                self.byte(0x81)?;
                self.bytes(&number.to_be_bytes())
            }
        }
    }

    pub fn count(&mut self, count: usize) -> io::Result<()> {
        self.length(count as u64)
    }

    /// A string, which is not compressed.
    pub fn string(&mut self, string: &[u8]) -> io::Result<()> {
        self.count(string.len())?;
        self.bytes(string)
    }

    /// A string of any length, with pauses.
    pub async fn long_string(&mut self, string: &[u8]) -> io::Result<()> {
        self.count(string.len())?;
        self.long_bytes(string).await
    }

    /// Bytes of any length, with a pause whenever the sink has got some. Each loop over the parts
    /// of a value must come here.
    pub async fn long_bytes(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            let (part, rest) = bytes.split_at(bytes.len().min(WINDOW_LEN));
            self.bytes(part)?;
            if mem::take(&mut self.has_drained) {
                resumable::pause().await;
            }
            if rest.is_empty() {
                return Ok(());
            }
            bytes = rest;
        }
    }

    /// Writes the checksum of all bytes so far, and returns the sink.
    pub fn finish(mut self) -> io::Result<W> {
        self.drain()?;
        self.sink.write_all(&self.digest.map_or(0, |it| it.finalize()).to_le_bytes())?;
        Ok(self.sink)
    }

    fn drain(&mut self) -> io::Result<()> {
        if let Some(digest) = &mut self.digest {
            digest.update(&self.buffer);
        }
        self.sink.write_all(&self.buffer)?;
        self.buffer.clear();
        self.has_drained = true;
        Ok(())
    }
}
