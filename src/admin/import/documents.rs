//! Imports ordinary JSON objects as documents. A field of each object names its key.

mod objects;

use std::io::ErrorKind;

use nodesync_base::values::Object;
use nodesync_base::values::json::{Json, JsonRef, JsonType, ParseError};

use super::found::Found;
use super::input::Input;
use super::seen_keys::SeenKeys;
use super::target::Target;
use crate::admin::Failure;
use crate::admin::progress::Progress;
use crate::admin::transfer::{Content, Item};
use objects::Objects;

/// After this many bad lines without a good one, the file or the field is the wrong one.
const BAD_FIRST_LINES_MAX: u64 = 100;

/// The rule that gives each document its key.
#[derive(Clone, Copy)]
pub struct KeyRule<'a> {
    pub prefix: &'a str,
    pub field: &'a str,
}

impl KeyRule<'_> {
    fn key_of(self, root: JsonRef<'_>) -> Result<Vec<u8>, String> {
        let field = self.field;
        let nested = || field.strip_prefix("$.").unwrap_or(field).split('.').try_fold(root, member);
        // A name may itself contain dots.
        let value = member(root, field).or_else(nested);
        let value = value.ok_or_else(|| format!("the field `{field}` is missing"))?;
        let name = match value.string() {
            Some(text) => text.join().into_owned(),
            None if value.json_type() == JsonType::Integer => value.to_text(),
            // A float has several spellings, and may be a rounded id.
            None => return Err(format!("the field `{field}` is no string and no 64-bit integer")),
        };
        if name.is_empty() {
            return Err(format!("the field `{field}` is empty"));
        }
        Ok([self.prefix.as_bytes(), &name].concat())
    }

    /// The document in a text that begins on `line`.
    fn item_of(self, text: &[u8], line: u64) -> Result<Item, String> {
        str::from_utf8(text).map_err(|_| "the text is not in UTF-8: save the file in UTF-8")?;
        let document = Json::parse(text).map_err(|error| describe(&error, line))?;
        let key = self.key_of(document.root())?;
        let value = Content::Object(Object::Json(document));
        Ok(Item { key, value, deadline: None, has_more: false })
    }
}

fn member<'a>(parent: JsonRef<'a>, name: &str) -> Option<JsonRef<'a>> {
    if parent.json_type() != JsonType::Object {
        return None;
    }
    parent.member(name.as_bytes()).map(|(_, value)| value)
}

/// The parser counts lines from the beginning of the object, and the user from that of the file.
fn describe(error: &ParseError, first_line: u64) -> String {
    let (text, line, column) = (error.to_string(), error.line() as u64, error.column());
    let Some(cause) = text.strip_suffix(&format!(" at line {line} column {column}")) else {
        return text;
    };
    match line {
        ..=1 => format!("invalid JSON: {cause}, at byte {column} of the object"),
        _ => format!("invalid JSON: {cause}, at line {}, byte {column}", first_line + line - 1),
    }
}

/// Imports each good object, and names the line of each other one.
pub fn import(
    input: &Input,
    rule: KeyRule<'_>,
    target: &mut Target,
    found: &mut Found,
) -> Result<(), Failure> {
    let unreadable = |error: std::io::Error| match error.kind() {
        ErrorKind::InvalidData => Failure::data(format!("{}: {error}", input.name)),
        _ => Failure::io(format!("{}: {error}", input.name)),
    };
    let mut objects = Objects::open(input.reader()).map_err(unreadable)?;
    let mut seen = SeenKeys::default();
    while let Some((line, text)) = objects.next().map_err(unreadable)? {
        let cause = match text.map_err(String::from).and_then(|text| rule.item_of(&text, line)) {
            Ok(item) => match seen.insert(&item.key, line)? {
                Some(first) => {
                    format!(
                        "line {first} has the same key, {:?}",
                        String::from_utf8_lossy(&item.key)
                    )
                }
                None => {
                    target.add(&item)?;
                    found.keys += 1;
                    continue;
                }
            },
            Err(cause) => cause,
        };
        Progress::erase();
        found.leave_out(format!("line {line}: {cause}"));
        if found.keys == 0 && found.left_out == BAD_FIRST_LINES_MAX {
            return Err(Failure::refused(format!(
                "{}: stopped at line {line} without any document: check the file and --key-field",
                input.name
            )));
        }
    }
    // A failed download or an earlier command of a pipe leaves an empty input.
    if found.keys == 0 && found.left_out == 0 {
        return Err(Failure::refused(format!("{}: there is no document in it", input.name)));
    }
    Ok(())
}
