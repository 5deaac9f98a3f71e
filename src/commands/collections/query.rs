//! A read of one collection.
//!
//! An expired field of a hash is gone for every command, whether or not the store has removed it
//! yet. So a query that a hash may meet goes by [`Queried::time`].

use std::ops::Range;

use nodesync_base::types::{KeyType, Version, WorkingMemory};

use crate::prelude::*;
use crate::{Headroom, each_query};

/// A shorter copy does not ask for the headroom, which may take a measurement.
const CHECKED_BYTES_MIN: usize = 1 << 20;

/// The memory to leave one expired field out of a shared hash.
const EXPIRED_FIELD_BYTES: usize = 4 << 10;

/// A read of one collection.
pub trait CollectionQuery<'a>: Opcodes + Bindings {
    /// Its feature level and its cost flags.
    fn properties(&self) -> QueryProperties;

    /// An upper bound of its work at `key`, beyond that for its reply.
    fn work(&self, key: &[u8], estimate: &Estimate<'a, impl Sizes>) -> u64;

    /// Its outcome.
    fn answer(&self, found: Queried<'_>) -> Ran;

    /// [`Operation::fields`].
    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        None
    }

    /// The elements that it touches first, for prefetching.
    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        PrefetchHint::Nothing
    }

    /// [`Operation::downgrade`].
    fn downgrade(&self, _key: &'a [u8], _log: Level) -> Option<Command<'a>> {
        None
    }
}

/// The [`Properties`] of a query.
#[derive(Clone, Copy, Debug)]
pub struct QueryProperties {
    /// The feature level from which on the log may hold it.
    pub level: Level,
    /// What it may cost beyond its own length.
    pub flags: CostFlags,
    /// True if it reads so many elements that no writer may wait for it.
    pub is_bulk: bool,
}

impl QueryProperties {
    /// A query that came with the collections, and reads only what it names or shares.
    pub const SHORT: QueryProperties =
        QueryProperties { level: Level::COLLECTIONS, flags: CHEAP, is_bulk: false };
}

/// What a query finds at its key.
#[derive(Clone, Copy)]
pub struct Queried<'r> {
    /// The stored name of the key.
    pub key: &'r [u8],
    /// The type that the client's command is for.
    pub kind: Kind,
    /// The record, if the key exists.
    pub record: Option<&'r Record>,
    /// Fields that expire before this time are gone. `None` unless the record has such a field.
    pub time: Option<UnixTime>,
    /// The present time, from which a TTL counts.
    pub now: UnixTime,
    /// Makes a random number.
    pub random: &'r dyn Fn() -> u64,
    /// Returns the memory for a result.
    pub headroom: &'r dyn Fn() -> Headroom,
    /// The memory of this node, for a [`ReplyOverdraft`].
    pub memory: &'r WorkingMemory,
    /// Returns [`Records::reserved`].
    pub reserved: &'r dyn Fn() -> Headroom,
}

impl<'r> Queried<'r> {
    /// The collection, with its expired fields; `None` if the key does not exist.
    pub fn collection(&self) -> Result<Option<CollectionRef<'r>>, Failure> {
        of_kind(self.record, self.kind)
    }

    /// The value of a field that has not expired.
    pub fn value(&self, hash: CollectionRef<'r>, field: &[u8]) -> Option<&'r [u8]> {
        match self.time {
            Some(time) => hash.value_at(field, time.0),
            None => hash.value(field),
        }
    }

    /// These elements as an outcome that shares the collection.
    pub fn share(&self, range: Range<usize>, shown: ReplyFormat, is_reversed: bool) -> Outcome {
        let Some(record) = self.record else { return Outcome::Elements(Elements::none(shown)) };
        let start = if is_reversed { range.end } else { range.start };
        let (of, count) = (record.share_object(), range.len());
        Outcome::Elements(Elements { of, start, count, is_reversed, shown })
    }

    /// The bound for the copies that the query makes.
    pub fn overdraft(&self) -> ReplyOverdraft<'r> {
        ReplyOverdraft::of_read(self.memory, (self.reserved)())
    }

    /// Fails unless there is memory for a copy of these entries.
    pub fn admit_copy(&self, entries: &[Entry<'_>]) -> Result<(), Failure> {
        let bytes: usize = entries.iter().map(|entry| entry.first.len() + entry.second.len()).sum();
        if bytes < CHECKED_BYTES_MIN { Ok(()) } else { (self.headroom)().take(bytes as u64) }
    }

    /// Calls `answer` with a hash that has no expired field, which is a copy if there was one.
    pub fn without_expired(self, answer: impl FnOnce(Queried<'_>) -> Ran) -> Ran {
        let Some((hash, time)) = self.record.and_then(Record::timed_hash).zip(self.time) else {
            return answer(self);
        };
        // Each removal may copy a page in the hash, and in both trees of its expiries.
        let copied = hash.weight().min(hash.expired(time.0) * EXPIRED_FIELD_BYTES);
        self.overdraft().take(copied)?;
        let rest = Record::of_collection(Version::default(), &[], hash.at_time(time.0), None);
        answer(Queried { record: Some(&rest).filter(|rest| rest.has_value()), time: None, ..self })
    }
}

/// The collection of a record, which must be of this type; `None` without a record.
pub fn of_kind(held: Option<&Record>, kind: Kind) -> Result<Option<CollectionRef<'_>>, Failure> {
    let Some(record) = held else { return Ok(None) };
    let collection = record.collection().filter(|held| held.kind() == kind);
    collection.map(Some).ok_or(Failure::WrongType)
}

/// A query of the collection at a key. It fails with `WrongType` on another type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryCollection<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The type that the key must have.
    pub kind: Kind,
    /// The query.
    pub query: Query<'a>,
}

scope!(QueryCollection<'a> = keys { key });
opcodes!(QueryCollection<'a> = QueryCollection::TAG);
bindings!(QueryCollection<'_>, |it, visit| {
    each_query!(&mut it.query, it => it.for_each_binding(visit));
});

impl QueryCollection<'_> {
    const TAG: u8 = 13;
}

impl<'a> BorrowedForm<'a> for QueryCollection<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        (QueryCollection::TAG, (self.key, self.kind)).encode(out);
        self.query.encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let ((_tag, key), (kind, query)): ((u8, _), _) = BorrowedForm::decode(reader)?;
        // The rows of a table are no elements, and no other type has a stream's rows.
        if (kind == Kind::Stream) != matches!(query, Query::StreamQuery(_))
            || kind == Kind::TimeSeries
        {
            return Err(Malformed("query of a stream"));
        }
        Ok(QueryCollection { key, kind, query })
    }
}

/// Parses to a query of the collection at the first argument.
pub(crate) fn query<'a>(kind: Kind, args: Args<'a>, query: impl Into<Query<'a>>) -> Parsed<'a> {
    plain(query.into().at(args.at(1), kind))
}

impl<'a> Operation<'a> for QueryCollection<'a> {
    access!(Read);

    fn needs(&self, visit: Needs<'_>) {
        // A stub knows its length, unless fields may have expired.
        if self.kind == Kind::Hash || !matches!(self.query, Query::Len(_)) {
            visit(self.key, Need::Query(self.kind, &self.query));
        }
    }

    fn properties(&self) -> Properties {
        let QueryProperties { level, flags, .. } = self.query.properties();
        Properties::new(level, flags)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(each_query!(&self.query, it => it.work(self.key, estimate)))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let QueryCollection { key, kind, ref query } = *self;
        let answer = |record: Option<&Record>, time| {
            let random = &|| keys.random();
            let headroom = &|| keys.headroom();
            let reserved = &|| keys.reserved();
            let (now, memory) = (keys.now(), keys.node_memory());
            query.answer(Queried {
                key,
                kind,
                record,
                time,
                now,
                random,
                headroom,
                memory,
                reserved,
            })
        };
        let answered = keys.see_stored(key, |held| {
            let time = held.filter(|it| it.has_field_expiries()).map(|_| keys.time_of_fields());
            // Long work and loads use a share of the record, so that no lock is held.
            let is_long = held.is_some_and(|it| it.is_cold() || has_expired_field(it, time));
            if is_long || query.properties().is_bulk {
                return Err((held.cloned(), time));
            }
            Ok(answer(held, None))
        });
        answered.unwrap_or_else(|(held, time)| match held {
            // A blocking pop checks the type in this way, and cannot read the disk.
            Some(other)
                if matches!(query, Query::Len(_))
                    && other.key_type() != Some(KeyType::Object(kind.into())) =>
            {
                Err(Failure::WrongType)
            }
            Some(stub) if stub.is_stub() && time.is_none() && matches!(query, Query::Len(_)) => {
                Ok(Outcome::Integer(Size::of(Some(&stub)).count.cast_signed()))
            }
            held => {
                let held = held.and_then(|stored| keys.load(stored));
                let has_expired = held.as_ref().is_some_and(|it| has_expired_field(it, time));
                answer(held.as_ref(), time.filter(|_| has_expired))
            }
        })
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        each_query!(&self.query, it => it.fields())
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        each_query!(&self.query, it => it.downgrade(self.key, log))
    }
}

/// True if there is a time, and a field of this hash has expired by then.
#[inline]
fn has_expired_field(held: &Record, time: Option<UnixTime>) -> bool {
    time.is_some_and(|time| held.timed_hash().is_some_and(|hash| hash.has_expired(time.0)))
}

impl<'a> Query<'a> {
    /// The command that makes this query at a key of this type.
    pub fn at(self, key: &'a [u8], kind: Kind) -> Command<'a> {
        QueryCollection { key, kind, query: self }.into()
    }

    /// [`CollectionQuery::prefetch_hint`].
    pub fn prefetch_hint(&self) -> PrefetchHint<'a> {
        each_query!(self, it => it.prefetch_hint())
    }

    /// [`CollectionQuery::properties`].
    pub fn properties(&self) -> QueryProperties {
        each_query!(self, it => it.properties())
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        each_query!(self, it => it.answer(found))
    }
}
