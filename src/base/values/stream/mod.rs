//! Streams. A stream is one ordered table of rows, each with a key and a value. So it is shared,
//! digested, weighed and stored as every other collection is, and a count is a difference of ranks.
//!
//! | key | value | |
//! |---|---|---|
//! | 0 | [`Head`] | the first row. With it a stream exists also without entries |
//! | 1, number | names of fields | a *shape*, which entries name instead of repeating it |
//! | 2, group | [`Group`] | |
//! | 3, group, consumer | [`Consumer`] | |
//! | 4, group, id | [`Pending`] | an entry that is delivered and not acknowledged |
//! | 5, group, consumer, id | | the same by consumers |
//! | 6, id | producer, message | a message that is added only once |
//! | 7, producer, message | id | the same by names |
//! | 8, producer, id | | the same by producers |
//! | id | shape, values | an entry. They come last, so XADD appends |
//!
//! RESTORE can bring any rows. Therefore readers take what is missing as zero or empty, and no code
//! relies on rows that agree with each other.
//!
//! | file | holds |
//! |---|---|
//! | `id` | ids of entries |
//! | `rows` | the table, and the byte forms of keys and values |
//! | `entries` | entries and their shapes |
//! | `groups` | consumer groups |
//! | `once` | messages that are added only once |
//! | `step` | plain changes, which repeat a change or build a stream elsewhere |

mod entries;
mod groups;
mod id;
mod once;
mod rows;
mod step;
#[cfg(test)]
mod tests;

pub use entries::{Fields, Shapes};
pub use groups::{Consumer, Group, Pending, PendingOrder};
pub use id::StreamId;
pub use step::Step;

pub(super) use rows::is_sound_at;

use super::{Collection, CollectionRef, Kind};
use rows::{HEAD, NUMBER_LEN_MAX, RowReader, pack_into};

/// The longest name of a group, a consumer, a producer or a message. Many rows repeat it.
pub const STREAM_NAME_LEN_MAX: usize = 512;

/// A stream for reading.
#[derive(Clone, Copy, Debug)]
pub struct StreamRef<'a>(CollectionRef<'a>);

/// A stream that is being changed.
#[derive(Debug)]
pub struct StreamMut<'a>(&'a mut Collection);

/// What a stream knows beside its entries and groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The highest id so far. Its entry may be gone.
    pub last: StreamId,
    /// The highest id that XDEL has deleted.
    pub deleted: StreamId,
    /// The number of entries that were ever added.
    pub added: u64,
    /// The seconds for which the name of a message is remembered.
    pub once_seconds: u64,
    /// The most names of messages for each producer.
    pub once_count: u64,
    /// The number of named messages that were ever added.
    pub once_added: u64,
    /// The number of messages that were recognised and not added.
    pub duplicates: u64,
}

impl Default for Head {
    /// Redis's defaults: `stream-idmp-duration`, `stream-idmp-maxsize`.
    fn default() -> Head {
        let (last, deleted, added, once_added, duplicates) = Default::default();
        Head { last, deleted, added, once_seconds: 100, once_count: 100, once_added, duplicates }
    }
}

impl<'a> CollectionRef<'a> {
    /// The stream, if it is one.
    pub fn stream(self) -> Option<StreamRef<'a>> {
        (self.kind == Kind::Stream).then_some(StreamRef(self))
    }
}

impl Collection {
    /// The stream, to change it. It exists once it has a head.
    pub fn stream_mut(&mut self) -> StreamMut<'_> {
        debug_assert_eq!(self.kind, Kind::Stream);
        StreamMut(self)
    }
}

impl StreamRef<'_> {
    /// False until it has a head.
    pub fn exists(self) -> bool {
        !self.0.is_empty()
    }

    /// Its head.
    pub fn head(self) -> Head {
        let Some(row) = self.0.get(0) else { return Head::default() };
        let mut row = RowReader(row.second);
        Head {
            last: row.id(),
            deleted: row.id(),
            added: row.number(),
            once_seconds: row.number(),
            once_count: row.number(),
            once_added: row.number(),
            duplicates: row.number(),
        }
    }
}

impl StreamMut<'_> {
    /// The stream, to read it.
    pub fn as_ref(&self) -> StreamRef<'_> {
        StreamRef(self.0.as_ref())
    }

    /// Replaces the head.
    pub fn set_head(&mut self, head: Head) {
        let Head { last, deleted, added, once_seconds, once_count, once_added, duplicates } = head;
        let numbers = [added, once_seconds, once_count, once_added, duplicates];
        self.put(&[HEAD], pack_into(&mut [0; 9 * NUMBER_LEN_MAX], &[last, deleted], &numbers));
    }
}
