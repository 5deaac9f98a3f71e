//! Keys with their values as JSON objects.

use std::io::{self, Write};

use base64::prelude::BASE64_STANDARD;
use base64::write::EncoderWriter;
use nodesync_base::codec::pieces;
use nodesync_base::types::{Database, UnixTime};
use nodesync_base::values::json::print_string;
use nodesync_base::values::{
    self, Collection, CollectionRef, Entry, Kind, ObjectRef, ObjectType, Score,
};
use serde_json::{Map, Number, Value, json};

use super::json_text::{bytes_of, field, name, text};
use super::{Content, Item, PART_BYTES, Steps, add, expire, series};

/// Integers up to here are written without a fraction.
const PLAIN_MAX: f64 = (1_u64 << 53) as f64;

/// Writes a string. `key` is its stored name.
pub fn write_text(
    key: &[u8],
    value: values::Content<'_>,
    deadline: Option<UnixTime>,
    out: &mut dyn Write,
) -> io::Result<()> {
    // The value may fill the memory, so it is streamed as the last field of the line.
    let (others, is_text) = (line(key, Map::new(), deadline).to_string(), value.is_utf8());
    let others = others.strip_suffix('}').expect("a line is an object");
    write!(out, "{others},\"{}\":", name("value", is_text))?;
    if is_text {
        pieces::try_each(|put| print_string(value, put), |piece| out.write_all(piece))?;
    } else {
        out.write_all(b"\"")?;
        let mut encoder = EncoderWriter::new(&mut *out, &BASE64_STANDARD);
        value.pieces(0).try_for_each(|piece| encoder.write_all(piece))?;
        encoder.finish()?.write_all(b"\"")?;
    }
    out.write_all(b"}\n")
}

/// Writes a collection, in several lines if it is long. `key` is its stored name.
pub fn write_elements(
    key: &[u8],
    elements: CollectionRef<'_>,
    deadline: Option<UnixTime>,
    out: &mut dyn Write,
) -> io::Result<()> {
    if elements.kind() == Kind::Stream {
        let mut parts = Steps::of(elements).map(|part| part.to_json());
        return write_parts(key, Kind::Stream, &mut parts, deadline, out);
    }
    if let Some(whole) = elements.series() {
        let mut parts =
            whole.parts().filter_map(|part| part.as_ref().series().map(series::to_json));
        return write_parts(key, Kind::TimeSeries, &mut parts, deadline, out);
    }
    let (kind, count) = (elements.kind(), elements.count());
    let mut next = 0;
    while let Some(window) = elements.windows(next..count, false).next() {
        let mut bytes = 0;
        let is_within = |entry: &Entry<'_>| {
            let fits = bytes < PART_BYTES;
            bytes += entry.first.len() + entry.second.len() + 1;
            fits
        };
        let part: Vec<Entry<'_>> = window.entries().take_while(is_within).collect();
        next += part.len();
        let mut fields = Map::new();
        fields.insert("type".into(), kind.name().into());
        let is_text = part.iter().all(|entry| {
            let second = if kind == Kind::Hash { entry.second } else { &[] };
            [entry.first, second].iter().all(|bytes| std::str::from_utf8(bytes).is_ok())
        });
        fields.insert(name("value", is_text), value_of(kind, &part, is_text));
        let timed = part.iter().filter_map(|entry| {
            let deadline = elements.deadline(entry.first)?;
            Some((text(entry.first, is_text).as_str()?.to_owned(), deadline.into()))
        });
        let timed: Map<String, Value> = timed.collect();
        if !timed.is_empty() {
            fields.insert(FIELD_DEADLINES.into(), timed.into());
        }
        if next < count {
            fields.insert("more".into(), true.into());
        }
        write_line(key, fields, deadline.filter(|_| next == count), out)?;
    }
    Ok(())
}

/// Writes the text of a document or the encoding of another object, in several lines if it is long.
/// `key` is its stored name.
pub fn write_encoded(
    key: &[u8],
    object: ObjectRef<'_>,
    deadline: Option<UnixTime>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut write = |part: &[u8], has_more: bool| {
        // The zeros of a large sketch are UTF-8 too, but each would take six bytes.
        let is_table = has_more && object.object_type() != ObjectType::Json;
        let is_text = !is_table && str::from_utf8(part).is_ok();
        let mut fields = Map::from_iter([(name("value", is_text), text(part, is_text))]);
        fields.insert("type".into(), object.object_type().name().into());
        fields.extend(has_more.then(|| ("more".into(), true.into())));
        write_line(key, fields, deadline.filter(|_| !has_more), out)
    };
    let mut part = Vec::new();
    if let ObjectRef::Json(document) = object {
        let put_text = |piece: &[u8]| {
            part.extend_from_slice(piece);
            while part.len() > PART_BYTES {
                // A cut within a letter would put both parts into base64.
                let whole = str::from_utf8(&part[..PART_BYTES]);
                let len = whole.map_or_else(|cut| cut.valid_up_to(), str::len);
                write(part.drain(..len).as_slice(), true)?;
            }
            io::Result::Ok(())
        };
        pieces::try_each(|put| document.root().print(put), put_text)?;
    } else {
        let put_piece = |piece: &[u8]| {
            if part.len() >= PART_BYTES {
                write(&part, true)?;
                part.clear();
            }
            part.write_all(piece)
        };
        pieces::try_each(|put| object.encode(put), put_piece)?;
    }
    write(&part, false)
}

/// Writes the line of a library of functions.
pub fn write_library(code: &[u8], out: &mut dyn Write) -> io::Result<()> {
    let is_text = std::str::from_utf8(code).is_ok();
    let fields = Map::from_iter([(name("library", is_text), text(code, is_text))]);
    writeln!(out, "{}", Value::Object(fields))
}

/// The code in an object, if that is the object of a library.
pub fn library_of(object: &Map<String, Value>) -> Option<Result<Vec<u8>, String>> {
    // All other objects have a key and a value.
    let (code, is_base64) = (object.len() == 1).then(|| field(object, "library").ok())??;
    Some(bytes_of("library", code, is_base64))
}

/// Writes a line for each part: its value, and true unless its texts are in base64.
fn write_parts(
    key: &[u8],
    kind: Kind,
    parts: &mut dyn Iterator<Item = (Value, bool)>,
    deadline: Option<UnixTime>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut parts = parts.peekable();
    while let Some((value, is_text)) = parts.next() {
        let has_more = parts.peek().is_some();
        let fields = [("type".into(), kind.name().into()), (name("value", is_text), value)];
        let fields = fields.into_iter().chain(has_more.then(|| ("more".into(), true.into())));
        write_line(key, fields.collect(), deadline.filter(|_| !has_more), out)?;
    }
    Ok(())
}

fn write_line(
    key: &[u8],
    fields: Map<String, Value>,
    deadline: Option<UnixTime>,
    out: &mut dyn Write,
) -> io::Result<()> {
    writeln!(out, "{}", line(key, fields, deadline))
}

/// The object with these fields and those of the key.
fn line(key: &[u8], mut fields: Map<String, Value>, deadline: Option<UnixTime>) -> Value {
    let (database, key) = Database::split(key);
    if database != Database::ZERO {
        fields.insert("db".into(), database.0.into());
    }
    let is_text = std::str::from_utf8(key).is_ok();
    fields.insert(name("key", is_text), text(key, is_text));
    if let Some(deadline) = deadline {
        fields.insert("expires_at_ms".into(), deadline.0.into());
    }
    Value::Object(fields)
}

fn value_of(kind: Kind, entries: &[Entry<'_>], is_text: bool) -> Value {
    let entries = entries.iter();
    let text = |bytes: &[u8]| text(bytes, is_text);
    match kind {
        Kind::Stream | Kind::TimeSeries => unreachable!("a table has no elements"),
        Kind::List | Kind::Set => entries.map(|entry| text(entry.first)).collect(),
        Kind::Hash => {
            let field = |entry: &Entry<'_>| {
                (text(entry.first).as_str().unwrap_or_default().to_owned(), text(entry.second))
            };
            Value::Object(entries.map(field).collect())
        }
        Kind::SortedSet => {
            let pair = |entry: &Entry<'_>| json!([text(entry.first), number(entry.second)]);
            entries.map(pair).collect()
        }
    }
}

/// A score: a number, or the text of an infinity.
fn number(packed: &[u8]) -> Value {
    let score = Score::unpack(packed);
    let number = score.get();
    let is_plain = number.trunc() == number && number.abs() < PLAIN_MAX;
    match Number::from_f64(number) {
        // Zero has a negative one beside it, which no integer has.
        _ if is_plain && (number != 0.0 || number.is_sign_positive()) => (number as i64).into(),
        Some(number) => Value::Number(number),
        None => score.to_string().into(),
    }
}

/// The deadlines of the fields of a hash, whose names are written as in the value.
const FIELD_DEADLINES: &str = "fields_expire_at_ms";

/// The fields of an object.
#[rustfmt::skip]
const FIELDS: [&str; 9] = [
    "key", "key_base64", "type", "value", "value_base64", "expires_at_ms", "more", "db",
    FIELD_DEADLINES,
];

/// A smaller deadline (before 1973) is in seconds, not in milliseconds.
const DEADLINE_MS_MIN: u64 = 100_000_000_000;

/// Converts an object to an item. The error says what to write.
pub fn item_of(object: &Map<String, Value>) -> Result<Item, String> {
    if let Some(name) = object.keys().find(|name| !FIELDS.contains(&name.as_str())) {
        return Err(match name.to_ascii_lowercase().as_str() {
            "ttl" | "pttl" | "ex" | "px" | "expire" | "expires" | "expires_at" | "expireat" => {
                format!(
                    "there is no field `{name}`: write the expiry as `expires_at_ms`, in \
                     milliseconds since 1970"
                )
            }
            _ => format!(
                "there is no field `{name}`: the fields are {}. To import ordinary JSON objects \
                 as documents, add --key-field",
                FIELDS.join(", ")
            ),
        });
    }
    let deadline = match object.get("expires_at_ms") {
        None | Some(Value::Null) => None,
        Some(at) => Some(deadline_of(at)?),
    };
    let has_more = match object.get("more") {
        None => false,
        Some(Value::Bool(more)) => *more,
        Some(_) => return Err("`more` is true or false".into()),
    };
    let kind = match object.get("type") {
        None => None,
        Some(kind) if kind == "string" => None,
        Some(kind) => Some(kind.as_str().and_then(ObjectType::named).ok_or_else(|| {
            let names: Vec<_> = ObjectType::all().map(ObjectType::name).collect();
            format!("`type` is one of string, {}", names.join(", "))
        })?),
    };
    let (key, is_base64) = field(object, "key")?;
    let key = bytes_of("key", key, is_base64)?;
    let (value, is_base64) = field(object, "value")?;
    let mut value = match kind {
        None if value.is_array() || value.is_object() => {
            return Err("`value` must be a string, unless a `type` says what it is".into());
        }
        None => Content::Text(bytes_of("value", value, is_base64)?),
        Some(of) => match of.kind() {
            Some(Kind::Stream) => Content::Stream(Steps::of_json(value, is_base64)?),
            Some(Kind::TimeSeries) => Content::Elements(series::of_json(value, is_base64)?),
            Some(kind) => Content::Elements(elements_of(kind, value, is_base64)?),
            // The reader of the line has lost the order of the members.
            None if of == ObjectType::Json && !value.is_string() => {
                return Err("the `value` of a JSON document is its text, as one string".into());
            }
            None => Content::Piece(of, bytes_of("value", value, is_base64)?),
        },
    };
    if let Some(deadlines) = object.get(FIELD_DEADLINES).filter(|it| !it.is_null()) {
        expire_fields(&mut value, deadlines, is_base64)?;
    }
    match value {
        Content::Text(_) if has_more => Err("a string is whole: it has no `more`".into()),
        value => Ok(Item { key, value, deadline, has_more }),
    }
}

/// Gives the fields of a hash their deadlines. The error says what to write.
fn expire_fields(value: &mut Content, deadlines: &Value, is_base64: bool) -> Result<(), String> {
    let wrong = || {
        format!("`{FIELD_DEADLINES}` maps fields of this line's hash to milliseconds since 1970")
    };
    let (Content::Elements(hash), Some(deadlines)) = (value, deadlines.as_object()) else {
        return Err(wrong());
    };
    for (name, at) in deadlines {
        let field = bytes_of("value", &name.as_str().into(), is_base64)?;
        let is_hash = hash.as_ref().kind() == Kind::Hash;
        if !is_hash || !deadline_of(at).is_ok_and(|at| expire(hash, &field, at.0)) {
            return Err(wrong());
        }
    }
    Ok(())
}

/// The database of an object. The error says what to write.
pub fn database_of(object: &Map<String, Value>) -> Result<u32, String> {
    let Some(number) = object.get("db") else { return Ok(0) };
    let number = number.as_u64().and_then(|number| number.try_into().ok());
    number.ok_or_else(|| "`db` is the number of a database, without quotes".into())
}

fn deadline_of(at: &Value) -> Result<UnixTime, String> {
    // Spreadsheets write 1766025060000.0, or put quotes around the number.
    let text = at.as_str().map_or_else(|| at.to_string(), str::to_owned);
    match text.trim_end_matches('0').strip_suffix('.').unwrap_or(&text).parse() {
        Ok(at) if at >= DEADLINE_MS_MIN => Ok(UnixTime(at)),
        _ => Err("`expires_at_ms` counts milliseconds since 1970".into()),
    }
}

fn elements_of(kind: Kind, value: &Value, is_base64: bool) -> Result<Collection, String> {
    let mut elements = Collection::new(kind);
    let bytes = |text: &Value| match text {
        Value::String(_) => bytes_of("value", text, is_base64),
        other => Err(format!("all of a {} are strings: write \"{other}\"", kind.name())),
    };
    match (kind, value) {
        (Kind::List | Kind::Set, Value::Array(items)) => {
            for item in items {
                add(&mut elements, &bytes(item)?, &[]);
            }
        }
        (Kind::Hash, Value::Object(fields)) => {
            for (field, value) in fields {
                let field = match is_base64 {
                    true => bytes(&field.as_str().into())?,
                    false => field.clone().into_bytes(),
                };
                add(&mut elements, &field, &bytes(value)?);
            }
        }
        (Kind::SortedSet, Value::Array(pairs)) => {
            for pair in pairs {
                let wrong = || format!("a zset has pairs such as [\"member\",1.5], not {pair}");
                let [member, score] = &pair.as_array().ok_or_else(wrong)?[..] else {
                    return Err(wrong());
                };
                let score = score.as_str().map_or_else(|| score.to_string(), str::to_owned);
                if !add(&mut elements, &bytes(member)?, score.as_bytes()) {
                    return Err(wrong());
                }
            }
        }
        (Kind::Hash, _) => return Err("the `value` of a hash is an object".into()),
        _ => return Err(format!("the `value` of a {} is a list", kind.name())),
    }
    match elements.is_empty() {
        true => Err(format!("a {} without elements does not exist", kind.name())),
        false => Ok(elements),
    }
}
