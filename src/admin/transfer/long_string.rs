//! Reads the string at the end of an object in pieces. It may fill half of the memory, and
//! serde_json would hold it three times.

use std::io::{self, BufRead, ErrorKind, Read};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use nodesync_base::values::CHUNK_LEN;
use serde_json::Value;

/// The most bytes of one character in JSON: a pair of escaped surrogates.
const CHARACTER_LEN_MAX: usize = 12;

/// The most bytes of an object that are searched for its value.
const HEAD_LEN_MAX: usize = 1 << 20;

/// Passes the text of an object on, with an empty string for a `value` as `export` writes it.
pub struct ValueExtractor<'a> {
    input: &'a mut dyn BufRead,
    /// The text so far. `None` once the search for the value has ended.
    head: Option<Vec<u8>>,
    /// The bytes of the value, if it was taken out.
    pub pieces: Option<Vec<Vec<u8>>>,
    /// The length of its text. It stood in the object's first line.
    pub skipped_len: usize,
}

impl<'a> ValueExtractor<'a> {
    /// `input` is at the beginning of an object.
    pub fn new(input: &'a mut dyn BufRead) -> ValueExtractor<'a> {
        ValueExtractor { input, head: Some(Vec::new()), pieces: None, skipped_len: 0 }
    }

    /// Reads a string up to its closing quote, which stays unread.
    fn extract(&mut self, is_base64: bool) -> io::Result<Vec<Vec<u8>>> {
        let (mut pieces, mut escaped, mut plain) = (Vec::new(), Vec::new(), Vec::new());
        let (mut is_in_escape, mut has_ended) = (false, false);
        while !has_ended {
            let buffer = self.input.fill_buf()?;
            // The reader of the object reports that the file is cut off.
            if buffer.is_empty() {
                break;
            }
            let buffer = &buffer[..buffer.len().min(CHUNK_LEN - escaped.len())];
            let quote = buffer.iter().position(|byte| {
                let is_closing = *byte == b'"' && !is_in_escape;
                is_in_escape = *byte == b'\\' && !is_in_escape;
                is_closing
            });
            let len = quote.unwrap_or(buffer.len());
            escaped.extend_from_slice(&buffer[..len]);
            self.input.consume(len);
            self.skipped_len += len;
            has_ended = quote.is_some();
            if has_ended || escaped.len() == CHUNK_LEN {
                let text = unescape(&mut escaped, has_ended)?;
                if is_base64 {
                    plain.extend_from_slice(&text);
                    pieces.push(decode_base64(&mut plain, has_ended)?);
                } else {
                    pieces.push(text);
                }
            }
        }
        Ok(pieces)
    }
}

impl Read for ValueExtractor<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let (Some(head), [byte, ..]) = (&mut self.head, &mut *bytes) else {
            return self.input.read(bytes);
        };
        if self.input.read(std::slice::from_mut(byte))? == 0 {
            return Ok(0);
        }
        head.push(*byte);
        if !matches!(*byte, b'"' | b'\n') && head.len() <= HEAD_LEN_MAX {
            return Ok(1);
        }
        let is_base64 = head.ends_with(b",\"value_base64\":\"");
        if is_base64 || head.ends_with(b",\"value\":\"") {
            // A hash may have a field of this name. Then one brace does not close the object.
            head.extend_from_slice(b"\"}");
            if serde_json::from_slice::<Value>(head).is_ok() {
                self.pieces = Some(self.extract(is_base64)?);
            }
            self.head = None;
        } else if *byte == b'\n' || head.len() > HEAD_LEN_MAX {
            self.head = None;
        }
        Ok(1)
    }
}

/// Takes the whole characters out of a piece of a JSON string.
fn unescape(escaped: &mut Vec<u8>, is_last: bool) -> io::Result<Vec<u8>> {
    let len_min = if is_last { escaped.len() } else { escaped.len() - CHARACTER_LEN_MAX };
    // A string that is cut inside a character or an escape is invalid.
    for len in (len_min..=escaped.len()).rev() {
        let quoted = [&b"\""[..], &escaped[..len], b"\""].concat();
        if let Ok(Value::String(text)) = serde_json::from_slice(&quoted) {
            escaped.drain(..len);
            return Ok(text.into_bytes());
        }
    }
    let text = "invalid JSON: the value has a control character, a wrong escape, or no UTF-8";
    Err(io::Error::new(ErrorKind::InvalidData, text))
}

/// Takes the whole groups of four out of a piece of base64.
fn decode_base64(text: &mut Vec<u8>, is_last: bool) -> io::Result<Vec<u8>> {
    let len = if is_last { text.len() } else { text.len() / 4 * 4 };
    let bytes = BASE64_STANDARD.decode(text.drain(..len).as_slice());
    bytes.map_err(|why| io::Error::new(ErrorKind::InvalidData, format!("`value_base64`: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extracted(line: &str) -> (String, Option<Vec<u8>>) {
        let (mut input, mut rest) = (line.as_bytes(), String::new());
        let mut extractor = ValueExtractor::new(&mut input);
        extractor.read_to_string(&mut rest).unwrap();
        (rest, extractor.pieces.map(|pieces| pieces.concat()))
    }

    #[test]
    fn a_piece_may_end_anywhere() {
        for shift in 0..30 {
            let padding = "x".repeat(CHUNK_LEN - shift);
            let value = format!("{padding}\\\"€😀\n\\");
            let escaped = format!(r#"{padding}\\\"€\ud83d\ude00\n\\"#);
            let coded = BASE64_STANDARD.encode(&value);
            for (name, text) in [("value", escaped), ("value_base64", coded)] {
                let line = |text: &str| format!(r#"{{"key":"k","{name}":"{text}"}}"#);
                assert!(extracted(&line(&text)) == (line(""), Some(value.clone().into_bytes())));
            }
        }
    }

    #[test]
    fn the_field_of_a_hash_stays() {
        let line = r#"{"key":"k","type":"hash","value":{"a":"1","value":"2"}}"#;
        assert_eq!(extracted(line), (line.to_owned(), None));
    }
}
