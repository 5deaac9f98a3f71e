//! Splits a file into the texts of its JSON objects, without parsing them.
//!
//! The objects stand on one line each, on several lines, or in one list. A parser could not go on
//! after a damaged line, and would hold a whole list in memory.

use std::io::{self, BufRead, ErrorKind};

use nodesync_base::values::json::DOCUMENT_LEN_MAX;

use crate::admin::transfer::skip_byte_order_mark;

/// Blanks and escapes make a text longer than its document.
const TEXT_BYTES_MAX: usize = 2 * DOCUMENT_LEN_MAX;

/// The text of an object, or the reason why a line has none.
type ObjectText = Result<Vec<u8>, &'static str>;

/// The objects of a file.
pub struct Objects<R> {
    input: R,
    line: u64,
    is_in_list: bool,
}

impl<R: BufRead> Objects<R> {
    /// Reads up to the first object.
    pub fn open(input: R) -> io::Result<Objects<R>> {
        let mut objects = Objects { input, line: 1, is_in_list: false };
        if objects.skip_separators()? == Some(b'[') {
            objects.is_in_list = true;
            objects.take()?;
        }
        Ok(objects)
    }

    /// The next object, with the number of its first line.
    ///
    /// # Errors
    /// The input fails, or is so damaged that the beginning of the next object is unknown.
    pub fn next(&mut self) -> io::Result<Option<(u64, ObjectText)>> {
        let first = self.skip_separators()?;
        let line = self.line;
        match first {
            Some(b'{') => Ok(Some((line, self.object()?))),
            Some(b']') if self.is_in_list => {
                self.is_in_list = false;
                self.take()?;
                self.next()
            }
            Some(_) if self.is_in_list => Err(invalid(line, "the list must hold only objects")),
            None if self.is_in_list => {
                Err(invalid(line, "the list has no end: is the file cut off?"))
            }
            Some(_) => {
                while self.take()?.is_some_and(|byte| !matches!(byte, b'\n' | b'\r')) {}
                Ok(Some((line, Err("this is no JSON object"))))
            }
            None => Ok(None),
        }
    }

    fn object(&mut self) -> io::Result<ObjectText> {
        let (first_line, mut text, mut depth) = (self.line, Vec::new(), 0_usize);
        let (mut is_in_string, mut is_escaped, mut is_one_line) = (false, false, true);
        let mut open_lists = 0_isize;
        while let Some(byte) = self.take()? {
            if text.len() == TEXT_BYTES_MAX {
                return Err(invalid(first_line, "the object is longer than 128 MB, or has no end"));
            }
            text.push(byte);
            match byte {
                b'\n' if is_one_line => {
                    // Where JSON allows a value, the next line's object may be a nested one. As a
                    // document, it would replace the key of its own `id`.
                    let expects_value = || match text.trim_ascii_end() {
                        [.., b':' | b'['] => true,
                        [.., b','] => open_lists > 0,
                        _ => false,
                    };
                    let next = self.peek()?;
                    if is_in_string || (next == Some(b'{') && !expects_value()) {
                        return Ok(Err("the object has no end"));
                    }
                    is_one_line = matches!(next, Some(b'\n' | b'\r'));
                }
                _ if is_escaped => is_escaped = false,
                b'"' => is_in_string = !is_in_string,
                _ if is_in_string => is_escaped = byte == b'\\',
                b'[' => open_lists += 1,
                b']' => open_lists -= 1,
                b'{' => depth += 1,
                b'}' if depth == 1 => return Ok(Ok(text)),
                b'}' => depth -= 1,
                _ => {}
            }
        }
        Err(invalid(first_line, "the object has no end: is the file cut off?"))
    }

    /// Returns the first byte after blanks and commas, without taking it.
    fn skip_separators(&mut self) -> io::Result<Option<u8>> {
        loop {
            // Files that were joined have a mark each.
            skip_byte_order_mark(&mut self.input)?;
            match self.peek()? {
                Some(byte) if byte.is_ascii_whitespace() || byte == b',' => self.take()?,
                first => return Ok(first),
            };
        }
    }

    fn peek(&mut self) -> io::Result<Option<u8>> {
        Ok(self.input.fill_buf()?.first().copied())
    }

    fn take(&mut self) -> io::Result<Option<u8>> {
        let byte = self.peek()?;
        self.input.consume(usize::from(byte.is_some()));
        self.line += u64::from(byte == Some(b'\n'));
        Ok(byte)
    }
}

fn invalid(line: u64, cause: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("line {line}: {cause}"))
}
