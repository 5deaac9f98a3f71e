//! The text forms of keys with their values, for `nodesync export` and `import`.
//!
//! **JSON**: one object per line, with the fields `key`, `value` and, if the key expires,
//! `expires_at_ms` (milliseconds since 1970). All values but strings also have a `type`: a `hash`
//! is an object, a `list` or a `set` a list of texts, a `zset` a list of pairs of member and score.
//! Bytes that are not UTF-8 are in `key_base64` or `value_base64` instead, with each text of the
//! value in base64. A long value takes several lines, and all but its last line have `"more":true`.
//! A key of another database than 0 has its number in `db`.
//!
//! **RESP**: the commands that make the value in any Redis, as a client sends them, for
//! `redis-cli --pipe`. `SET key value [PXAT ms]` for a string, and for the others `DEL key`, then
//! `RPUSH`, `HSET`, `SADD` or `ZADD`, once or several times, and `PEXPIREAT key ms`. `SELECT n`
//! stands before the keys of each database but 0.
//!
//! `fields` has the deadlines of the fields of a hash in both forms, `streams` streams, and
//! `series` time series. `placeholders` keeps pending entries whose messages are gone.
//!
//! A [`ValueType`](nodesync_base::values::ValueType) has its encoding as the `value` in JSON, and
//! in RESP its own commands after the `DEL`. A JSON document has its text instead of its encoding,
//! as a string: most readers of JSON would reorder the members of an object, and round long
//! integers.
//!
//! **Indexes** follow the keys: `FT.CREATE` and `FT.ALIASADD`, or their arguments as a list in the
//! field `index` or `alias`.
//!
//! **Libraries** of functions come last: an object with the field `library`, which has the code, or
//! `FUNCTION LOAD REPLACE code`.

mod catalog;
mod documents;
mod fields;
mod json;
mod json_text;
mod long_string;
mod placeholders;
mod read;
mod series;
mod streams;

use std::io::{self, Write};
use std::mem;

use nodesync_base::codec::pieces;
use nodesync_base::types::dump::pack;
use nodesync_base::types::{Database, Record, UnixTime, Value, Version};
use nodesync_base::values::{
    CHUNK_LEN, Collection, CollectionRef, Entry, Kind, Object, ObjectRef, ObjectType, Score, Step,
    time_series,
};
use nodesync_client::{encode, write_long_request};
use nodesync_search::Catalog;

pub use catalog::{add as add_to_catalog, commands as catalog_commands};
pub use fields::expire;
use fields::expiring;
pub use placeholders::Placeholders;
pub use read::{Items, skip_byte_order_mark};
pub use streams::{Steps, step_of};

/// A line or a command holds about this many bytes of a collection.
pub const PART_BYTES: usize = 256 << 10;

/// The form of an export as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// An object on each line.
    Json,
    /// Commands for `redis-cli --pipe`.
    Resp,
}

/// A key with its value, or with a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub key: Vec<u8>,
    pub value: Content,
    /// Of a value in parts, the deadline of the last one counts.
    pub deadline: Option<UnixTime>,
    /// True if the next item has more elements of this value.
    pub has_more: bool,
}

/// The content of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    Text(Vec<u8>),
    /// A whole string, in pieces of up to [`CHUNK_LEN`] bytes.
    LongText(Vec<Vec<u8>>),
    Elements(Collection),
    Stream(Steps),
    /// A whole value that is a `ValueType`.
    Object(Object),
    /// A piece of the encoding of such a value, or of the text of a document.
    /// [`Items`] joins the pieces.
    Piece(ObjectType, Vec<u8>),
}

impl Item {
    /// A string.
    pub fn text(key: Vec<u8>, value: Vec<u8>, deadline: Option<UnixTime>) -> Item {
        Item { key, value: Content::Text(value), deadline, has_more: false }
    }

    /// The key in a record, with its database. `None` for a tombstone.
    pub fn of_record(record: &Record) -> Option<(Database, Item)> {
        let (database, key) = Database::split(record.key());
        let value = match record.object().map(ObjectRef::to_object) {
            None => Content::Text(record.content()?.join().into_owned()),
            Some(Object::Collection(elements)) => Content::Elements(elements),
            Some(object) => Content::Object(object),
        };
        let (key, deadline) = (key.to_vec(), record.deadline());
        Some((database, Item { key, value, deadline, has_more: false }))
    }

    /// The command that writes a whole item into a cluster. With `keeps`, an existing key keeps its
    /// value.
    pub fn request(&self, keeps: bool) -> Vec<u8> {
        let mut request = Vec::new();
        self.write_request(keeps, &mut request);
        request
    }

    /// Appends [`Item::request`] to `out`.
    pub fn write_request(&self, keeps: bool, out: &mut Vec<u8>) {
        let deadline = self.deadline.map(|deadline| deadline.0.to_string());
        let object = match &self.value {
            Content::Text(value) => {
                let mut words = vec![&b"SET"[..], &self.key, value];
                words.extend(deadline.iter().flat_map(|at| [&b"PXAT"[..], at.as_bytes()]));
                words.extend(keeps.then_some(&b"NX"[..]));
                return encode(&words, out);
            }
            Content::LongText(pieces) => {
                let joined = Item::text(self.key.clone(), pieces.concat(), self.deadline);
                return joined.write_request(keeps, out);
            }
            Content::Elements(elements) => Object::Collection(elements.clone()),
            Content::Stream(steps) => Object::Collection(steps.build()),
            Content::Object(object) => object.clone(),
            Content::Piece(..) => unreachable!("the reader joins pieces"),
        };
        let (payload, at) = (payload(object), deadline.as_deref().unwrap_or("0"));
        let mut words = vec![&b"RESTORE"[..], &self.key, at.as_bytes(), &payload, b"ABSTTL"];
        words.extend((!keeps).then_some(&b"REPLACE"[..]));
        encode(&words, out);
    }
}

impl Content {
    /// True if it is a string.
    pub fn is_string(&self) -> bool {
        matches!(self, Content::Text(_) | Content::LongText(_))
    }

    /// About the number of its bytes in a request.
    pub fn encoded_len(&self) -> usize {
        match self {
            Content::Text(bytes) | Content::Piece(_, bytes) => bytes.len(),
            Content::LongText(pieces) => pieces.iter().map(Vec::len).sum(),
            Content::Elements(elements) => elements.as_ref().len(),
            Content::Stream(steps) => steps.bytes,
            Content::Object(object) => object.as_ref().encoded_len(),
        }
    }

    /// Calls `put` with the commands that add it to a key, a part at a time, up to the first error.
    pub fn rewrite<E>(
        &self,
        key: &[u8],
        mut put: impl FnMut(Vec<Vec<Vec<u8>>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let append = |part: Vec<u8>| vec![vec![b"APPEND".to_vec(), key.to_vec(), part]];
        match self {
            Content::Piece(..) => unreachable!("the reader joins pieces"),
            Content::Text(text) => {
                text.chunks(PART_BYTES).try_for_each(|it| put(append(it.to_vec())))
            }
            Content::LongText(pieces) => {
                pieces.chunks(PART_BYTES / CHUNK_LEN).try_for_each(|it| put(append(it.concat())))
            }
            Content::Object(Object::Json(it)) => documents::rewrite(key, it.root(), &mut put),
            Content::Object(object) => rewrite(key, object.as_ref(), |command| put(vec![command])),
            Content::Stream(steps) => steps.parts().try_for_each(|part| put(part.commands(key))),
            Content::Elements(stream) if stream.as_ref().kind() == Kind::Stream => {
                Steps::of(stream.as_ref()).try_for_each(|part| put(part.commands(key)))
            }
            Content::Elements(table) if let Some(series) = table.as_ref().series() => series
                .parts()
                .try_for_each(|part| put(vec![time_series::loading(key, part.as_ref())])),
            Content::Elements(elements) => adding(key, elements.as_ref()).try_for_each(put),
        }
    }
}

/// The payload from which RESTORE makes this object.
pub fn payload(object: Object) -> Value {
    let record = Record::of_object(Version::default(), &[], object, None);
    pack(&record.share_object().expect("the record was made of one"))
}

fn encoded<W: AsRef<[u8]>>(words: &[W]) -> Vec<u8> {
    let mut request = Vec::new();
    encode(words, &mut request);
    request
}

/// The commands that add the elements of a collection to a key, in parts of about [`PART_BYTES`].
/// A stream has [`Steps`] instead.
fn adding(key: &[u8], elements: CollectionRef<'_>) -> impl Iterator<Item = Vec<Vec<Vec<u8>>>> {
    let (name, mut next) = (elements.kind().adding_command().as_bytes(), 0);
    std::iter::from_fn(move || {
        // A window is longer than a part.
        let window = elements.windows(next..elements.count(), false).next()?;
        let elements = window.collection();
        let (arguments, end) = elements.arguments(next, PART_BYTES);
        let arguments = arguments.into_iter().map(|argument| argument.into_owned());
        let add = [name.to_vec(), key.to_vec()].into_iter().chain(arguments).collect();
        let expire = expiring(key, elements, elements.from(next).take(end - next));
        next = end;
        Some([add].into_iter().chain(expire).collect())
    })
}

/// Calls `put` with each command that builds an object at a missing key, up to the first error.
fn rewrite<E>(
    key: &[u8],
    object: ObjectRef<'_>,
    mut put: impl FnMut(Vec<Vec<u8>>) -> Result<(), E>,
) -> Result<(), E> {
    let mut result = Ok(());
    object.rewrite(key, 0, &mut |command| {
        result = put(command.into_iter().map(Vec::from).collect());
        result.is_ok()
    });
    result
}

/// Adds an element, a member with its score, or a field with its value, which are texts. False if
/// the score is none.
pub fn add(elements: &mut Collection, first: &[u8], second: &[u8]) -> bool {
    match elements.as_ref().kind() {
        Kind::List => elements.insert(elements.as_ref().count(), first),
        Kind::Stream | Kind::TimeSeries => unreachable!("a table has no elements"),
        Kind::Hash => _ = elements.put(Entry::two(first, second)),
        Kind::Set => _ = elements.put(Entry::one(first)),
        Kind::SortedSet => match Score::parse(second) {
            Some(score) => _ = elements.set_score(first, score),
            None => return false,
        },
    }
    true
}

/// Writes the definitions of indexes and their aliases in this form. `selected` is the database of
/// the last key.
pub fn write_catalog(
    catalog: &Catalog,
    form: Form,
    selected: Database,
    out: &mut dyn Write,
) -> io::Result<()> {
    if form == Form::Json {
        return catalog::write_objects(catalog, out);
    }
    if selected != Database::ZERO && !catalog.is_empty() {
        out.write_all(&encoded(&["select", "0"]))?;
    }
    catalog::write_commands(catalog, out)
}

/// Writes the code of a library of functions in this form.
pub fn write_library(code: &[u8], form: Form, out: &mut dyn Write) -> io::Result<()> {
    match form {
        Form::Json => json::write_library(code, out),
        Form::Resp => out.write_all(&loading(code, false)),
    }
}

/// The command that loads a library. With `keeps`, an existing one of its name stays.
pub fn loading(code: &[u8], keeps: bool) -> Vec<u8> {
    let words = [&b"FUNCTION"[..], b"LOAD"].into_iter().chain((!keeps).then_some(&b"REPLACE"[..]));
    encoded(&words.chain([code]).collect::<Vec<_>>())
}

/// Writes a key with its value in this form. `selected` is the database of the key before, at first
/// 0. False if the record has no value.
pub fn write(
    record: &Record,
    form: Form,
    selected: &mut Database,
    out: &mut dyn Write,
) -> io::Result<bool> {
    let ((database, key), deadline) = (Database::split(record.key()), record.deadline());
    if form == Form::Resp && record.has_value() && mem::replace(selected, database) != database {
        // In lower case, so that an import does not take the file for an AOF of Redis.
        out.write_all(&encoded(&["select", &database.to_string()]))?;
    }
    if let Some(object) = record.object() {
        match (form, object.collection()) {
            (Form::Json, Some(elements)) => {
                json::write_elements(record.key(), elements, deadline, out)?
            }
            (Form::Json, None) => json::write_encoded(record.key(), object, deadline, out)?,
            (Form::Resp, _) => write_commands(key, object, deadline, out)?,
        }
        return Ok(true);
    }
    let Some(value) = record.content() else { return Ok(false) };
    match form {
        Form::Json => json::write_text(record.key(), value, deadline, out)?,
        Form::Resp => {
            let at = deadline.map(|deadline| deadline.0.to_string());
            let expiry: Vec<_> = at.iter().flat_map(|at| [&b"PXAT"[..], at.as_bytes()]).collect();
            let write = |out: &mut dyn Write| value.pieces(0).try_for_each(|it| out.write_all(it));
            write_long_request(&[b"SET", key], value.len(), write, &expiry, out)?;
        }
    }
    Ok(true)
}

fn write_commands(
    key: &[u8],
    object: ObjectRef<'_>,
    deadline: Option<UnixTime>,
    out: &mut dyn Write,
) -> io::Result<()> {
    out.write_all(&encoded(&[b"DEL", key]))?;
    let mut write = |words: Vec<Vec<u8>>| out.write_all(&encoded(&words));
    match object {
        // An import reads these in parts, so each part has the expiries of its own fields.
        ObjectRef::Collection(elements) if !elements.kind().is_table() => {
            adding(key, elements).flatten().try_for_each(&mut write)?
        }
        ObjectRef::Collection(all) if let Some(stream) = all.stream() => {
            let mut put = |step: &Step<'_>| out.write_all(&encoded(&step.command(key)));
            let mut placeholders = Placeholders::new(stream);
            for part in Steps::of(all) {
                part.iter().try_for_each(|step| placeholders.pass(&step, &mut put))?;
            }
            placeholders.finish(&mut put)?;
        }
        // The one command of its rewrite would hold the whole text.
        ObjectRef::Json(document) => {
            let print = |put: &mut dyn FnMut(&[u8])| document.root().print(put);
            let write = |out: &mut dyn Write| pieces::try_each(print, |it| out.write_all(it));
            write_long_request(&[b"JSON.SET", key, b"$"], pieces::len(print), write, &[], out)?;
        }
        _ => rewrite(key, object, &mut write)?,
    }
    match deadline {
        Some(at) => out.write_all(&encoded(&[b"PEXPIREAT", key, at.0.to_string().as_bytes()])),
        None => Ok(()),
    }
}
