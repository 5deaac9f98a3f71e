//! Rewrites a change of a key, from the node's change feed, as Redis commands that replay it. They
//! go to the clients of `CHANGES … COMMANDS`, and to Redis replicas.
//!
//! The commands state the effect, not the request: the members that SPOP has drawn, the sum of
//! HINCRBY. A value that was replaced as a whole is rebuilt, and gets its expiry last, so that it
//! cannot expire half built. A long change is split into parts.

use std::borrow::Cow;

use nodesync_base::codec::{BorrowedForm, Reader};
use nodesync_base::types::{Database, Key, SharedBytes};
use nodesync_base::values::{CollectionRef, CommandWords, ObjectRef};
use nodesync_commands::rdb::{Format, payload, replica_loss};
use nodesync_commands::{Edit, Event, Propagation};
use nodesync_protocol::Reply;
use nodesync_store::Change;

/// A part of a reply ends after the command or the entry that brings it to this many bytes.
pub const PART_BYTES: usize = 1 << 20;

/// The longest stream that is sent as a RESTORE. A RESTORE cannot be split, and other clients wait
/// while it is written.
const RESTORE_BYTES_MAX: usize = 4 << 20;

/// The memory overhead of one argument in a reply.
const WORD_BYTES: usize = 64;

/// The commands for one part of a reply.
#[derive(Debug, Default)]
pub struct ReplayCommands {
    list: Vec<Vec<Reply>>,
    bytes: usize,
}

impl ReplayCommands {
    /// True if no other command should follow in this part.
    pub fn is_full(&self) -> bool {
        self.bytes >= PART_BYTES
    }

    /// Takes the commands that were added since the last call, as an array.
    pub fn take(&mut self) -> Reply {
        Reply::Array(self.drain().map(Reply::Array).collect())
    }

    /// Takes the commands that were added since the last call, each as its words.
    pub fn drain(&mut self) -> impl Iterator<Item = Vec<Reply>> {
        self.list.drain(..)
    }

    /// Adds the commands that replay a change, from the cursor `at` on: 0, or the result of an
    /// earlier call. Returns the cursor of the next part, if there is one.
    pub fn repeat(&mut self, change: &Change, at: u64) -> Option<u64> {
        let key = &Database::client_key(change.key.clone());
        let from = usize::try_from(at).unwrap_or(usize::MAX);
        if let Some(edits) = change.element_edits() {
            return self.edit(change.event, key, edits, from);
        }
        let deadline =
            change.deadline.map(|deadline| Cow::from(deadline.0.to_string().into_bytes()));
        let next = match (change.event, &change.value) {
            // A client follows one database, so FLUSHALL would wrongly clear its copies of the
            // others.
            (Event::Clear | Event::ClearDatabase, _) => {
                self.list.push(vec![Reply::text("FLUSHDB")]);
                None
            }
            (Event::SlotsOut | Event::SlotsIn, _) => None,
            (Event::Persist, _) => self.add("PERSIST", key, []),
            (Event::Expire, _) => None,
            (_, Some(value)) => match value.object() {
                Some(object)
                    if from == 0
                        && let Some(stream) = restored_stream(object) =>
                {
                    let payload = payload::dump_for_redis_70(stream);
                    self.add("RESTORE", key, [&b"0"[..], &payload, b"REPLACE"].map(Cow::from))
                }
                Some(object) => self.build(key, object, from),
                None if value.len() <= PART_BYTES => {
                    let expiry = deadline.into_iter().flat_map(|at| [b"PXAT"[..].into(), at]);
                    return self.add(
                        "SET",
                        key,
                        [value.content().join()].into_iter().chain(expiry),
                    );
                }
                None => self.write(key, value, from),
            },
            // The last element was removed. The deletion of the key follows as a change of its own.
            (Event::Collection(..) | Event::Module(_), None) => None,
            (_, None) => self.add("DEL", key, []),
        };
        match deadline {
            Some(deadline) if next.is_none() => self.add("PEXPIREAT", key, [deadline]),
            _ => next,
        }
    }

    /// Adds one command on a key. Always returns `None`, for "no next part".
    fn add<'w>(
        &mut self,
        name: &'static str,
        key: &Key,
        words: impl IntoIterator<Item = Cow<'w, [u8]>>,
    ) -> Option<u64> {
        let mut command = vec![Reply::text(name), Reply::Bulk(key.clone())];
        self.bytes += name.len() + key.len() + 2 * WORD_BYTES;
        for word in words {
            self.bytes += word.len() + WORD_BYTES;
            command.push(Reply::bulk(&word));
        }
        self.list.push(command);
        None
    }

    /// Adds one command from all its words.
    fn push(&mut self, words: CommandWords<'_>) {
        self.bytes += words.iter().map(|word| word.len() + WORD_BYTES).sum::<usize>();
        self.list.push(words.iter().map(|word| Reply::bulk(word)).collect());
    }

    /// Adds one part of a long string: SET for the first part, APPEND for the others.
    fn write(&mut self, key: &Key, value: &SharedBytes, from: usize) -> Option<u64> {
        let name = if from == 0 { "SET" } else { "APPEND" };
        let mut part = vec![0; value.len().saturating_sub(from).min(PART_BYTES)];
        value.content().read(from, &mut part);
        let end = from + part.len();
        self.add(name, key, [part.into()]);
        (end < value.len()).then_some(end as u64)
    }

    /// Adds one part of the commands that build an object. The first part deletes the old value.
    fn build(&mut self, key: &Key, object: ObjectRef<'_>, from: usize) -> Option<u64> {
        if from == 0 {
            self.add("DEL", key, []);
        }
        let next = object.rewrite(key, from, &mut |command| {
            self.push(command);
            !self.is_full()
        });
        next.map(|next| next as u64)
    }

    /// Adds commands for the encoded edits of elements, from the byte offset `from` on.
    fn edit(&mut self, event: Event, key: &Key, edits: &SharedBytes, from: usize) -> Option<u64> {
        let mut reader = Reader::new(edits.get(from..).unwrap_or_default());
        while !reader.is_empty() {
            // Decoding fails only for a cursor within an edit, which no node returns.
            self.push(match event {
                Event::Module(_) => {
                    Propagation::read(&mut reader, key)?.into_iter().map(Cow::from).collect()
                }
                _ => Edit::decode(&mut reader).ok()?.rewrite(key)?.0,
            });
            if self.is_full() && !reader.is_empty() {
                return Some((edits.len() - reader.rest().len()) as u64);
            }
        }
        None
    }
}

/// True for a stream with a pending entry that was deleted. XCLAIM cannot create such an entry.
fn has_deleted_pending(collection: &CollectionRef<'_>) -> bool {
    collection.stream().is_some_and(|stream| stream.has_deleted_pending())
}

/// The stream, if the object must be sent as a RESTORE: it has a deleted pending entry, and RESTORE
/// can build it.
fn restored_stream(object: ObjectRef<'_>) -> Option<CollectionRef<'_>> {
    let stream = object.collection().filter(|stream| stream.len() <= RESTORE_BYTES_MAX);
    stream.filter(has_deleted_pending).filter(|_| replica_loss(object, Format::Redis70).is_none())
}

/// True if the commands that build an object would leave some of it out.
pub fn is_built_partly(object: ObjectRef<'_>) -> bool {
    object.collection().is_some_and(|collection| has_deleted_pending(&collection))
        && restored_stream(object).is_none()
}
