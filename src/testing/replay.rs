//! The changes of a store, repeated elsewhere: whoever follows the feed from the beginning must get
//! equal values.

use std::collections::BTreeMap;

use crate::codec::{BorrowedForm, Malformed, Reader};
use crate::commands::{
    Command, Del, Edit, EditCollection, Event, Expire, FlushAll, FlushDb, Restore, Set, When,
};
use crate::store::{Change, Writer};
use crate::types::{Database, ExpireWhen, Expiry, Record};

/// Calls `apply` with the commands that repeat a change.
///
/// # Errors
/// The edits of a collection cannot be decoded.
pub fn repeat(change: &Change, apply: &mut dyn FnMut(Command<'_>)) -> Result<(), Malformed> {
    let key = &change.key[..];
    let expiry = change.deadline.map_or(Expiry::Never, Expiry::At);
    match (&change.value, &change.edits) {
        (_, Some(edits)) => {
            let mut reader = Reader::new(edits);
            while !reader.is_empty() {
                let edit = Edit::decode(&mut reader)?;
                apply(Command::EditCollection(EditCollection { key, edit }));
            }
        }
        (Some(value), None) => match value.collection() {
            None => apply(Command::Set(Set { key, value, when: When::Always, get: false, expiry })),
            Some(collection) => {
                let mut bytes = Vec::new();
                collection.encode(&mut |piece| bytes.extend_from_slice(piece));
                let (kind, value) = (collection.kind(), &bytes[..]);
                apply(Command::Restore(Restore { key, kind, value, replace: true, expiry }));
            }
        },
        (None, None) => match change.event {
            Event::Clear => apply(Command::FlushAll(FlushAll)),
            Event::ClearDatabase => {
                apply(Command::FlushDb(FlushDb { database: Database::of(key) }))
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
            Event::Collection(..) => {}
            _ => apply(Command::Del(Del { keys: vec![key] })),
        },
    }
    Ok(())
}

/// The values of all keys in words, each with its number of entries if it is a collection.
pub fn values(writer: &Writer) -> BTreeMap<Vec<u8>, (String, usize)> {
    let live = writer.store().base_records().into_iter().filter(Record::has_value);
    let value = |record: &Record| {
        let (count, value) = match record.collection() {
            // Steps do not carry the times of consumers.
            Some(held) if let Some(stream) = held.stream() => {
                (stream.entries().len(), format!("{:?}", stream.steps(0).collect::<Vec<_>>()))
            }
            Some(held) => (held.count(), format!("{:?} {}", held.kind(), held.digest())),
            None => (0, format!("{:?}", record.value())),
        };
        (format!("{value} {:?}", record.deadline()), count)
    };
    live.map(|record| (record.key().to_vec(), value(&record))).collect()
}
