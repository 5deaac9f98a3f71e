//! The changes of a store, repeated elsewhere: whoever follows the feed from the beginning must get
//! equal values.

use std::collections::BTreeMap;

use nodesync_base::codec::{BorrowedForm, Malformed, Reader};
use nodesync_base::types::{Database, ExpireWhen, Expiry, Record};
use nodesync_commands::table::{Args, Parser, Row};
use nodesync_commands::{
    Command, Del, Edit, Event, Expire, FlushAll, FlushDb, Propagation, ROWS, Restore, Set, When,
};

use crate::{Change, Writer};

/// Calls `apply` with the commands that repeat a change.
///
/// # Errors
/// The edits of an object cannot be decoded.
pub fn repeat(change: &Change, apply: &mut dyn FnMut(Command<'_>)) -> Result<(), Malformed> {
    let key = &change.key[..];
    let expiry = change.deadline.map_or(Expiry::Never, Expiry::At);
    match (&change.value, change.element_edits()) {
        (_, Some(edits)) => {
            let mut reader = Reader::new(edits);
            while !reader.is_empty() {
                if let Event::Module(_) = change.event {
                    let words = Propagation::read(&mut reader, key).ok_or(Malformed("words"))?;
                    with_parsed(&words, &mut *apply)?;
                } else {
                    apply(Edit::decode(&mut reader)?.at(key));
                }
            }
        }
        (Some(value), None) => match value.object() {
            None => apply(Command::Set(Set { key, value, when: When::Always, get: false, expiry })),
            Some(object) => {
                let mut bytes = Vec::new();
                object.encode_into(&mut bytes);
                let kind = object.object_type();
                let value = &bytes[..];
                apply(Command::Restore(Restore { key, kind, value, replace: true, expiry }));
            }
        },
        (None, None) => match change.event {
            Event::Clear => apply(Command::FlushAll(FlushAll::default())),
            Event::ClearDatabase => {
                apply(Command::FlushDb(FlushDb { database: Database::of(key), by: None }))
            }
            Event::Expire | Event::Persist => {
                apply(Command::Expire(Expire {
                    key,
                    expiry,
                    when: ExpireWhen::Always,
                    get: false,
                }));
            }
            // It was the last element: the deletion of the key follows.
            Event::Collection(..) | Event::Module(_) => {}
            _ => apply(Command::Del(Del { keys: vec![key], by: None })),
        },
    }
    Ok(())
}

/// Calls `see` with the operation of a request on data.
///
/// # Errors
/// The table has no such command, or its parser refuses the arguments.
pub fn with_parsed<T>(words: &[&[u8]], see: impl FnOnce(Command<'_>) -> T) -> Result<T, Malformed> {
    let (request, spans) = Args::join(words).ok_or(Malformed("request"))?;
    let args = Args::new(&request, &spans);
    let mut rows = ROWS.iter().copied().flatten().copied().flatten();
    let is_named = |name: &str| name.split('|').enumerate().all(|(at, word)| args.is(at, word));
    let is_command = |row: &&Row| matches!(row.handler, Parser::Store(_));
    let row = rows.find(|row| is_command(row) && row.takes(args.count()) && is_named(row.name));
    let Some(Parser::Store(parse)) = row.map(|row| row.handler) else {
        return Err(Malformed("name of a command"));
    };
    Ok(see(parse(args).map_err(|_| Malformed("arguments"))?.command))
}

/// The values of all keys in words, each with its number of entries if it is an object.
pub fn values(writer: &Writer) -> BTreeMap<Vec<u8>, (String, usize)> {
    let live = writer.store().slots.base_records().into_iter().filter(Record::has_value);
    let value = |record: &Record| {
        let (count, value) = match record.object() {
            // Steps do not carry the times of consumers.
            Some(held) if let Some(stream) = held.collection().and_then(|it| it.stream()) => {
                (stream.entries().len(), format!("{:?}", stream.steps(0).collect::<Vec<_>>()))
            }
            Some(held) => {
                (held.count(), format!("{} {}", held.object_type().name(), held.digest()))
            }
            None => (0, format!("{:?}", record.value())),
        };
        (format!("{value} {:?}", record.deadline()), count)
    };
    live.map(Record::loaded).map(|record| (record.key().to_vec(), value(&record))).collect()
}
