//! From values to text. A script can store a text that it has read, so the text never changes.

use super::flat::{JsonType, Scalar};
use super::limits::Limit;
use super::node::{Children, FLAT_LEN_MAX, JsonRef};
use crate::codec::borrowed_form;
use crate::values::{Content, steps};

/// The options INDENT, NEWLINE and SPACE of JSON.GET.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Format<'a> {
    /// Stands before a line, once for each container around it.
    pub indent: &'a [u8],
    /// Ends a line.
    pub newline: &'a [u8],
    /// Stands after the colon of a member.
    pub space: &'a [u8],
}

borrowed_form!(struct Format<'a> { indent, newline, space });

/// A text in the making.
pub struct Printer<'f> {
    text: Vec<u8>,
    format: Format<'f>,
    len_max: usize,
    /// The number of open containers.
    depth: usize,
    /// True if the innermost of them has no child yet.
    is_at_start: bool,
}

impl<'f> Printer<'f> {
    /// An empty text that may grow to about `len_max` bytes: one scalar may pass that.
    pub fn new(format: Format<'f>, len_max: usize) -> Printer<'f> {
        Printer { text: Vec::with_capacity(64), format, len_max, depth: 0, is_at_start: true }
    }

    /// The text.
    pub fn finish(self) -> Vec<u8> {
        steps::count_bytes(self.text.len());
        self.text
    }

    /// Prints a value.
    pub fn value(&mut self, value: JsonRef<'_>) -> Result<(), Limit> {
        if let Some(scalar) = value.scalar() {
            self.scalar(scalar);
            return Ok(());
        }
        if self.depth <= 1 {
            self.text.reserve((value.encoded_len() / 4 * 5).min(self.len_max));
        }
        let is_object = value.json_type() == JsonType::Object;
        self.open(if is_object { b'{' } else { b'[' });
        for (name, child) in value.children() {
            self.next_child(is_object.then_some(name))?;
            self.value(child)?;
        }
        self.close(if is_object { b'}' } else { b']' })
    }

    /// Prints the array of these values.
    pub fn array<'v>(&mut self, values: impl Iterator<Item = JsonRef<'v>>) -> Result<(), Limit> {
        self.open(b'[');
        for value in values {
            self.next_child(None)?;
            self.value(value)?;
        }
        self.close(b']')
    }

    /// Begins a container with this bracket.
    pub fn open(&mut self, bracket: u8) {
        self.text.push(bracket);
        (self.depth, self.is_at_start) = (self.depth + 1, true);
    }

    /// Begins an element, or a member with this name.
    pub fn next_child(&mut self, name: Option<&[u8]>) -> Result<(), Limit> {
        if !std::mem::take(&mut self.is_at_start) {
            self.text.push(b',');
        }
        self.new_line()?;
        if let Some(name) = name {
            self.string(Content::Whole(name));
            self.text.push(b':');
            self.text.extend_from_slice(self.format.space);
        }
        Ok(())
    }

    /// Ends a container with this bracket.
    pub fn close(&mut self, bracket: u8) -> Result<(), Limit> {
        self.depth -= 1;
        if !std::mem::take(&mut self.is_at_start) {
            self.new_line()?;
        }
        self.text.push(bracket);
        Ok(())
    }

    #[inline]
    fn new_line(&mut self) -> Result<(), Limit> {
        let Format { indent, newline, .. } = self.format;
        let len = newline.len() + self.depth * indent.len();
        if self.text.len() + len > self.len_max {
            return Err(Limit::Text);
        }
        if len > 0 {
            self.text.extend_from_slice(newline);
            let count = if indent.is_empty() { 0 } else { self.depth };
            (0..count).for_each(|_| self.text.extend_from_slice(indent));
        }
        Ok(())
    }

    fn scalar(&mut self, scalar: Scalar<'_>) {
        match scalar {
            Scalar::Null => self.text.extend_from_slice(b"null"),
            Scalar::Boolean(true) => self.text.extend_from_slice(b"true"),
            Scalar::Boolean(false) => self.text.extend_from_slice(b"false"),
            Scalar::Number(number) => number.print(&mut self.text),
            Scalar::String(string) => self.string(string),
        }
    }

    fn string(&mut self, string: Content<'_>) {
        self.text.push(b'"');
        match string {
            Content::Whole(bytes) => self.escape(bytes),
            // A chunk may end inside a character, but only ASCII is escaped.
            Content::Chunked(_) => string.pieces(0).for_each(|piece| self.escape(piece)),
        }
        self.text.push(b'"');
    }

    /// Escapes only what RFC 8259 §7 demands, in the short form if there is one.
    fn escape(&mut self, mut bytes: &[u8]) {
        while let Some(at) = bytes.iter().position(|byte| matches!(byte, ..0x20 | b'"' | b'\\')) {
            self.text.extend_from_slice(&bytes[..at]);
            let digit = |bits: u8| b"0123456789abcdef"[usize::from(bits)];
            match b"\"\\\x08\x0c\n\r\t".iter().position(|short| *short == bytes[at]) {
                Some(short) => self.text.extend([b'\\', b"\"\\bfnrt"[short]]),
                None => {
                    self.text.extend_from_slice(b"\\u00");
                    self.text.extend([digit(bytes[at] >> 4), digit(bytes[at] & 15)]);
                }
            }
            bytes = &bytes[at + 1..];
        }
        self.text.extend_from_slice(bytes);
    }
}

/// The text of a value without blanks, a few kilobytes at a time.
pub struct TextPieces<'a> {
    printer: Printer<'static>,
    /// The values that are not printed to their ends, the innermost last.
    open: Vec<Unprinted<'a>>,
}

enum Unprinted<'a> {
    Value(JsonRef<'a>),
    String { string: Content<'a>, at: usize },
    Children { children: Children<'a>, is_object: bool },
}

impl<'a> TextPieces<'a> {
    /// The pieces of [`JsonRef::to_text`].
    pub fn of(value: JsonRef<'a>) -> TextPieces<'a> {
        TextPieces::new(Unprinted::Value(value))
    }

    fn new(first: Unprinted<'a>) -> TextPieces<'a> {
        TextPieces { printer: Printer::new(Format::default(), usize::MAX), open: vec![first] }
    }

    /// The next piece, which may end inside a character.
    pub fn next_piece(&mut self) -> Option<&[u8]> {
        self.printer.text.clear();
        while self.printer.text.len() < FLAT_LEN_MAX
            && let Some(innermost) = self.open.pop()
        {
            self.print_on(innermost).expect("no text reaches `usize::MAX`");
        }
        Some(&self.printer.text[..]).filter(|piece| !piece.is_empty())
    }

    fn put_all(mut self, put: &mut dyn FnMut(&[u8])) {
        while let Some(piece) = self.next_piece() {
            put(piece);
        }
    }

    /// Prints a part of a value, and puts the rest back.
    fn print_on(&mut self, innermost: Unprinted<'a>) -> Result<(), Limit> {
        let TextPieces { printer, open } = self;
        match innermost {
            Unprinted::Value(value) if value.encoded_len() <= FLAT_LEN_MAX => {
                printer.value(value)?
            }
            Unprinted::Value(value) if let Some(string) = value.string() => {
                open.push(Unprinted::String { string, at: 0 });
            }
            Unprinted::Value(value) => {
                let is_object = value.json_type() == JsonType::Object;
                printer.open(if is_object { b'{' } else { b'[' });
                open.push(Unprinted::Children { children: value.children(), is_object });
            }
            Unprinted::String { string, at } => {
                if at == 0 {
                    printer.text.push(b'"');
                }
                if let Some(piece) = string.pieces(at).next() {
                    let len = piece.len().min(FLAT_LEN_MAX);
                    printer.escape(&piece[..len]);
                    open.push(Unprinted::String { string, at: at + len });
                } else {
                    printer.text.push(b'"');
                }
            }
            Unprinted::Children { mut children, is_object } => {
                while let Some((name, child)) = children.next() {
                    printer.next_child(is_object.then_some(name))?;
                    if printer.text.len() + child.encoded_len() > FLAT_LEN_MAX {
                        open.push(Unprinted::Children { children, is_object });
                        open.push(Unprinted::Value(child));
                        return Ok(());
                    }
                    printer.value(child)?;
                }
                printer.close(if is_object { b'}' } else { b']' })?;
            }
        }
        Ok(())
    }
}

/// Calls `put` with the pieces of a JSON string that holds this UTF-8 text.
pub fn print_string(text: Content<'_>, put: &mut dyn FnMut(&[u8])) {
    TextPieces::new(Unprinted::String { string: text, at: 0 }).put_all(put);
}

impl JsonRef<'_> {
    /// Calls `put` with the pieces of [`JsonRef::to_text`]. One may end inside a character.
    pub fn print(self, put: &mut dyn FnMut(&[u8])) {
        TextPieces::of(self).put_all(put);
    }

    /// The value as text without blanks.
    pub fn to_text(self) -> Vec<u8> {
        let mut printer = Printer::new(Format::default(), usize::MAX);
        printer.value(self).expect("no text reaches `usize::MAX`");
        printer.finish()
    }
}
