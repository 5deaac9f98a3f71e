//! Requests with one argument that is too long for a buffer.

use std::io::{self, Write};

/// Writes a request in RESP: the words `before`, a word of `len` bytes that `write` writes, and the
/// words `after`.
pub fn write_long_request(
    before: &[&[u8]],
    len: usize,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    after: &[&[u8]],
    out: &mut dyn Write,
) -> io::Result<()> {
    write_request_around(before, |out| write_word(len, write, out), after, out)
}

/// Writes a request around one word that `write` writes in RESP, with its length.
pub fn write_request_around(
    before: &[&[u8]],
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    after: &[&[u8]],
    out: &mut dyn Write,
) -> io::Result<()> {
    write!(out, "*{}\r\n", before.len() + 1 + after.len())?;
    before.iter().try_for_each(|word| write_word(word.len(), |out| out.write_all(word), out))?;
    write(out)?;
    after.iter().try_for_each(|word| write_word(word.len(), |out| out.write_all(word), out))
}

fn write_word(
    len: usize,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    out: &mut dyn Write,
) -> io::Result<()> {
    write!(out, "${len}\r\n")?;
    write(out)?;
    out.write_all(b"\r\n")
}
