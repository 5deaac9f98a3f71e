//! A change of a value that is a [`ValueType`](nodesync_base::values::ValueType): what
//! [`Keyspace::modify`](super::Keyspace::modify) gives to an operation.

use nodesync_base::codec::{BorrowedForm, Reader, put_bytes, put_count};
use nodesync_base::types::{Failure, Record};
use nodesync_base::values::Listed;

/// The value of a key while an operation changes it.
pub enum Held<'v, T> {
    /// The key has this value.
    Present(&'v mut T),
    /// The key does not exist. A value that is put here creates it.
    Absent(&'v mut Option<T>),
}

/// The value of a record, which must have this type; `None` without a record.
pub fn typed<T: Listed>(held: Option<&Record>) -> Result<Option<&T>, Failure> {
    held.map(|record| record.object().and_then(T::of).ok_or(Failure::WrongType)).transpose()
}

/// The report of a change: its keyspace event, and the commands that repeat it in CHANGES.
///
/// An operation that has changed its value must propagate at least one command. Otherwise the value
/// counts as unchanged.
pub struct Propagation<'p> {
    event: Option<&'static str>,
    /// The encoded commands, each without its key. `None` if CHANGES has no reader.
    commands: Option<&'p mut Vec<u8>>,
}

impl<'p> Propagation<'p> {
    /// A report without a change so far, which appends its commands to `commands`.
    pub fn new(commands: Option<&'p mut Vec<u8>>) -> Propagation<'p> {
        Propagation { event: None, commands }
    }

    /// The event of the latest command; `None` if nothing has changed.
    pub fn event(&self) -> Option<&'static str> {
        self.event
    }

    /// Reports a change with this event. The command `name`, with the key and these arguments, must
    /// do the same to an equal value. The iterator runs only if CHANGES has a reader.
    pub fn command(
        &mut self,
        event: &'static str,
        name: &str,
        arguments: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) {
        self.event = Some(event);
        if let Some(out) = &mut self.commands {
            let arguments = Vec::from_iter(arguments);
            put_count(out, 1 + arguments.len());
            put_bytes(out, name.to_ascii_uppercase().as_bytes());
            arguments.iter().for_each(|argument| put_bytes(out, argument.as_ref()));
        }
    }

    /// Reads the next of the encoded commands, and gives it its key. `None` if there is none here.
    pub fn read<'a>(reader: &mut Reader<'a>, key: &'a [u8]) -> Option<Vec<&'a [u8]>> {
        let mut words = Vec::decode(reader).ok().filter(|words: &Vec<_>| !words.is_empty())?;
        words.insert(1, key);
        Some(words)
    }
}
