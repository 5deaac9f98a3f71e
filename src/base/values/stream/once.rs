//! Messages that are added only once (`XADD … IDMP`): a stream remembers the names of the latest
//! messages of each producer, for a time and up to a number that its head says.

use std::collections::BTreeSet;
use std::ops::Range;

use super::rows::{ONCE, ONCE_BY_NAME, ONCE_BY_PRODUCER, Row, RowReader};
use super::{Head, StreamId, StreamMut, StreamRef};

/// The most old names that one XADD forgets. It adds at most one, so they do not pile up.
const FORGOTTEN_MAX: usize = 8;

/// The lowest id whose message is still remembered at `now`.
fn oldest(head: &Head, now: u64) -> StreamId {
    StreamId { ms: now.saturating_sub(head.once_seconds.saturating_mul(1000)), seq: 0 }
}

/// The key of a message among the names, and the value of its row by id.
fn named(producer: &[u8], message: &[u8]) -> Row {
    Row::key(ONCE_BY_NAME).name(producer).rest(message)
}

impl<'a> StreamRef<'a> {
    /// The id, the producer and the name of each message that is not forgotten yet, by their ids.
    pub fn remembered(self) -> impl Iterator<Item = (StreamId, [&'a [u8]; 2])> + Send + use<'a> {
        self.rows(self.beginning(&[ONCE])).map(|row| {
            let mut value = RowReader(row.second);
            (RowReader::of_key(row, 1).id(), [value.name(), value.0])
        })
    }

    /// The id of a message that is remembered at `now`.
    pub fn known(self, producer: &[u8], message: &[u8], now: u64) -> Option<StreamId> {
        self.id_of(producer, message).filter(|id| *id >= oldest(&self.head(), now))
    }

    fn id_of(self, producer: &[u8], message: &[u8]) -> Option<StreamId> {
        self.get(&named(producer, message)).map(|value| RowReader(value).id())
    }

    /// The numbers of producers and of messages that are remembered at `now`.
    pub fn known_count(self, now: u64) -> (usize, usize) {
        let numbers = self.between(&Row::key(ONCE), oldest(&self.head(), now), StreamId::MAX);
        let producers = self.rows(numbers.clone()).map(|row| RowReader(row.second).name());
        (producers.collect::<BTreeSet<_>>().len(), numbers.len())
    }
}

impl StreamMut<'_> {
    /// Remembers the name of a new message.
    pub fn remember(&mut self, head: &Head, (producer, message): (&[u8], &[u8]), id: StreamId) {
        if let Some(former) = self.as_ref().id_of(producer, message) {
            self.forget(former);
        }
        let of_producer = Row::key(ONCE_BY_PRODUCER).name(producer);
        let known = self.as_ref().beginning(&of_producer);
        if known.len() as u64 >= head.once_count {
            self.forget_rows(known.start..known.start + 1, of_producer.len());
        }
        self.put(&Row::key(ONCE).id(id), &Row::value().name(producer).rest(message));
        self.put(&named(producer, message), &Row::value().id(id));
        self.put(&of_producer.id(id), &[]);
    }

    /// Forgets some of the names whose time is over at `now`.
    pub fn forget_old(&mut self, head: &Head, now: u64) {
        let stream = self.as_ref();
        let (first, end) =
            (stream.rank(&[ONCE]), stream.rank(&Row::key(ONCE).id(oldest(head, now))));
        self.forget_rows(first..end.min(first + FORGOTTEN_MAX), 1);
    }

    /// Forgets all names.
    pub fn forget_all(&mut self) {
        for table in [ONCE, ONCE_BY_NAME, ONCE_BY_PRODUCER] {
            self.remove_beginning(&[table]);
        }
    }

    /// Forgets the messages whose ids stand in the keys of these rows, from the byte `start` on.
    fn forget_rows(&mut self, numbers: Range<usize>, start: usize) {
        let ids = self.as_ref().rows(numbers).map(|row| RowReader::of_key(row, start).id());
        ids.collect::<Vec<_>>().into_iter().for_each(|id| self.forget(id));
    }

    fn forget(&mut self, id: StreamId) {
        let key = Row::key(ONCE).id(id);
        let Some(mut value) = self.as_ref().get(&key).map(RowReader) else { return };
        let producer = value.name();
        let keys =
            [named(producer, value.0), Row::key(ONCE_BY_PRODUCER).name(producer).id(id), key];
        keys.iter().for_each(|key| _ = self.remove(key));
    }
}
