//! Unquotes the arguments of inline commands and of the line protocol, by the rules of `redis-cli`:
//! `"a b\n"` has escapes, and `'a b'` has only `\'`.
//!
//! An escape sequence is longer than its byte, so an argument is unquoted in place, in the receive
//! buffer. [`OriginalLine`] restores the line afterwards, for code that parses it again.

/// True if a quoted argument may begin with this byte.
pub fn is_quote(byte: u8) -> bool {
    matches!(byte, b'"' | b'\'')
}

/// Unquotes the string that begins with the quote at `line[from]`, and writes it to `line[to..]`.
///
/// Returns the offset after the closing quote and the end of the written bytes, or `None` if the
/// quote is not closed.
pub fn unquote_at(line: &mut [u8], mut from: usize, mut to: usize) -> Option<(usize, usize)> {
    let quote = line[from];
    from += 1;
    while *line.get(from)? != quote {
        let (byte, len) = unescape(&line[from..], quote);
        line[to] = byte;
        (from, to) = (from + len, to + 1);
    }
    Some((from + 1, to))
}

/// Decodes the first byte of the quoted `text`. Returns the byte and the length of its notation.
fn unescape(text: &[u8], quote: u8) -> (u8, usize) {
    match (quote, text) {
        (b'"', &[b'\\', b'x', high, low, ..]) if [high, low].iter().all(u8::is_ascii_hexdigit) => {
            let digit = |byte: u8| (byte as char).to_digit(16).unwrap_or(0) as u8;
            (digit(high) << 4 | digit(low), 4)
        }
        (b'"', &[b'\\', escaped, ..]) => {
            let byte = match escaped {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'b' => 0x08,
                b'a' => 0x07,
                other => other,
            };
            (byte, 2)
        }
        (b'\'', [b'\\', b'\'', ..]) => (b'\'', 2),
        _ => (text[0], 1),
    }
}

/// A copy of a line as the client has sent it, kept while the receive buffer holds it unquoted.
///
/// SLOWLOG and MONITOR parse consumed requests again. Without the quotes, they could take a part of
/// a password for a command.
#[derive(Debug, Default)]
pub struct OriginalLine(Vec<u8>);

impl OriginalLine {
    /// Keeps a copy of the line, if unquoting may change it.
    pub fn keep(&mut self, line: &[u8]) {
        if memchr::memchr2(b'"', b'\'', line).is_some() {
            self.0 = line.to_vec();
        }
    }

    /// Writes the copy back to the front of `unread`, and forgets it.
    #[inline]
    pub fn restore(&mut self, unread: &mut [u8]) {
        if !self.0.is_empty() {
            self.write_back(unread);
        }
    }

    #[cold] // every request passes `restore`, and few have quotes
    fn write_back(&mut self, unread: &mut [u8]) {
        unread[..self.0.len()].copy_from_slice(&std::mem::take(&mut self.0));
    }
}
