//! The commands that build a long JSON document in parts. A long container or string is created
//! empty, and then filled.

use std::mem;

use nodesync_base::values::Content;
use nodesync_base::values::json::{JsonRef, JsonType, print_string};

use super::PART_BYTES;

/// The most commands of a part. Each counts as a copy of 32 KB against the hard limit.
const PART_COMMANDS_MAX: usize = 256;

/// From this length of its encoding on, a value is filled in parts.
const LONG_LEN_MIN: usize = 32 << 10;

type Part = Vec<Vec<Vec<u8>>>;

/// Calls `put` with the commands of each part, up to the first error.
pub fn rewrite<E>(
    key: &[u8],
    root: JsonRef<'_>,
    put: &mut dyn FnMut(Part) -> Result<(), E>,
) -> Result<(), E> {
    let mut writer = PartWriter { key, part: Vec::new(), part_len: 0, put };
    writer.set(b"$", root)?;
    (writer.put)(writer.part)
}

struct PartWriter<'a, E> {
    key: &'a [u8],
    part: Part,
    part_len: usize,
    put: &'a mut dyn FnMut(Part) -> Result<(), E>,
}

impl<E> PartWriter<'_, E> {
    fn set(&mut self, path: &[u8], value: JsonRef<'_>) -> Result<(), E> {
        self.push("JSON.SET", path, first_text(value))?;
        if is_long(value) { self.fill(path, value) } else { Ok(()) }
    }

    fn fill(&mut self, path: &[u8], value: JsonRef<'_>) -> Result<(), E> {
        if let Some(string) = value.string() {
            return self.fill_string(path, string);
        }
        let child_path = |selector: &[u8]| [path, b"[", selector, b"]"].concat();
        for (position, (name, child)) in value.children().enumerate() {
            if value.json_type() == JsonType::Object {
                self.set(&child_path(&quoted(name)), child)?;
            } else {
                self.push("JSON.ARRAPPEND", path, first_text(child))?;
                if is_long(child) {
                    self.fill(&child_path(position.to_string().as_bytes()), child)?;
                }
            }
        }
        Ok(())
    }

    fn fill_string(&mut self, path: &[u8], string: Content<'_>) -> Result<(), E> {
        let (mut piece, mut offset) = (vec![0; LONG_LEN_MIN], 0);
        while offset < string.len() {
            let len = string.read(offset, &mut piece);
            // Each piece must end between two characters.
            let len = str::from_utf8(&piece[..len]).map_or_else(|cut| cut.valid_up_to(), str::len);
            self.push("JSON.STRAPPEND", path, quoted(&piece[..len]))?;
            offset += len;
        }
        Ok(())
    }

    fn push(&mut self, name: &str, path: &[u8], text: Vec<u8>) -> Result<(), E> {
        if self.part_len >= PART_BYTES || self.part.len() >= PART_COMMANDS_MAX {
            self.part_len = 0;
            (self.put)(mem::take(&mut self.part))?;
        }
        self.part_len += path.len() + text.len();
        match self.part.last_mut() {
            Some(last)
                if name == "JSON.ARRAPPEND" && last[0] == name.as_bytes() && last[2] == path =>
            {
                last.push(text);
            }
            _ => self.part.push(vec![name.into(), self.key.to_vec(), path.to_vec(), text]),
        }
        Ok(())
    }
}

fn is_long(value: JsonRef<'_>) -> bool {
    value.encoded_len() >= LONG_LEN_MIN
}

/// The text of a short value, or that of a long one before it is filled.
fn first_text(value: JsonRef<'_>) -> Vec<u8> {
    match value.json_type() {
        _ if !is_long(value) => value.to_text(),
        JsonType::Object => b"{}".to_vec(),
        JsonType::String => b"\"\"".to_vec(),
        _ => b"[]".to_vec(),
    }
}

fn quoted(string: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    print_string(Content::Whole(string), &mut |piece| text.extend_from_slice(piece));
    text
}
