//! The byte form of outcomes, in which they return from another group. No disk holds it.

use super::{Elements, Failure, Lifetime, Outcome, ReplyFormat, StopReason, Value};
use crate::codec::{ByteForm, Malformed, Reader, byte_form, fallible, put_bytes, put_count};
use crate::types::{Publication, Record, Rejected, RuleError, Unknown, Unserved, Version};
use crate::values::{Collection, Content, Entry, Kind, Object, ObjectType, Score, Shapes};

/// The deepest nesting: a request, a transaction, and the seven levels of XINFO STREAM FULL.
const DEPTH_MAX: usize = 10;

/// A longer string is decoded into chunks, which fit into the allocator's gaps.
const WHOLE_LEN_MAX: usize = 4 << 20;

byte_form!(enum Kind { 0 List, 1 Hash, 2 Set, 3 SortedSet, 4 Stream, 11 TimeSeries });
byte_form!(enum ReplyFormat {
    0 Names, 1 Values, 2 Set, 3 Map, 4 Pairs, 5 Nested, 6 Flat, 7 Texts, 8 Entries, 9 Samples,
});
byte_form!(struct Lifetime { written, deadline, now });
byte_form!(struct Publication { is_sharded, channel, message });
byte_form!(enum Unserved { 0 Rejected(reason), 1 Unknown(reason) });
byte_form!(enum Rejected {
    0 NoQuorum, 1 NoLeader, 2 Busy, 3 Stopping, 4 DiskFull, 5 OutOfMemory, 6 DiskStalled,
    7 ClockSkew, 8 Joining, 9 Loading, 10 NoOwner, 11 ReadOnly, 12 Copying, 13 Locked,
    20 OutOfDisk, 21 TooMuchToLoad, 22 Unreadable, 23 OverQuota(database),
});
byte_form!(enum Unknown {
    0 TimedOut, 1 ResultLost, 2 CutOff, 3 QuorumLost, 4 Partly, 5 Stopped, 6 Forgotten, 7 Dropped,
});
byte_form!(enum RuleError {
    0 Syntax, 1 AfterAllKeys, 2 AfterAllChannels, 3 Digest, 4 NoSuchPassword, 5 TooMuch,
});
byte_form!(enum Failure {
    0 NotAnInteger, 1 WrongType, 2 NoTextsForLcs, 3 OutOfRange, 4 HashValueNotAnInteger,
    5 HashValueNotAFloat, 6 NotANumber, 7 Malformed, 8 Overflow, 9 TooLong, 10 NotAFloat,
    11 NotFinite, 12 TooLongForLcs, 13 TooManyNames, 14 TooMuchWork, 15 TooLargeToSwap,
    16 SwapBesideEventual, 17 SwapInScript, 18 NoSuchKey, 19 Rule(error), 20 SeveralGroups,
    21 AllGroups, 22 NoSuchGroup, 23 MoveUnderWay, 24 TooLongToForward, 25 Unserved(unserved),
    26 OwnerNotUpgraded,
    40 WeightNotANumber, 41 TooMuchToSort, 42 PatternAcrossGroups, 43 NoSuchPlace,
    44 NotAHyperLogLog, 45 CorruptHyperLogLog, 46 NoSuchHyperLogLog, 47 NotSparse,
    50 Infinite, 51 ChangeOverflows, 52 NotADigest,
    60 DeadlineTooLate, 61 TooManyRepeats,
    70 TransactionTooLarge,
    80 Unreadable, 81 TooMuchToRead,
});

impl ByteForm for Value {
    fn put(&self, out: &mut Vec<u8>) {
        self.content().put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Value, Malformed> {
        let bytes = reader.bytes("value")?;
        fallible::or_retry(Value::try_copy(bytes), || bytes.into())
    }
}

impl ByteForm for Score {
    fn put(&self, out: &mut Vec<u8>) {
        self.get().to_bits().put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Score, Malformed> {
        Score::new(f64::from_bits(u64::take(reader)?)).ok_or(Malformed("score"))
    }
}

impl ByteForm for Elements {
    /// Only the entries that a reply shows travel, in its order, behind a stream's shapes.
    fn put(&self, out: &mut Vec<u8>) {
        self.shown.put(out);
        let held = self.of.as_ref().and_then(Value::collection);
        held.map_or(Kind::List, |held| held.kind()).put(out);
        let shapes = held.and_then(|held| held.stream()).map(|it| it.shapes()).unwrap_or_default();
        put_count(out, shapes.rows().len() + self.entries().count());
        for entry in shapes.rows().chain(self.entries()) {
            put_bytes(out, entry.first);
            put_bytes(out, entry.second);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Elements, Malformed> {
        let (shown, kind) = ByteForm::take(reader)?;
        let rows = reader.count(8, "entries")?;
        // Read twice: a list of short entries would take four times the memory of their bytes.
        let mut again = reader.clone();
        for _ in 0..rows {
            let Entry { second, .. } = take_entry(reader)?;
            if kind == Kind::SortedSet && !Score::is_packed(second) {
                return Err(Malformed("score"));
            }
        }
        let mut entries = (0..rows).map_while(move |_| take_entry(&mut again).ok());
        let shapes = (kind == Kind::Stream).then(|| Shapes::of(entries.clone()));
        let start = shapes.map_or(0, |shapes| shapes.rows().len());
        let count = rows - start;
        let of = share(Object::Collection(Collection::listed(kind, &mut entries)));
        Ok(Elements { of, start, count, ..Elements::none(shown) })
    }
}

fn take_entry<'a>(reader: &mut Reader<'a>) -> Result<Entry<'a>, Malformed> {
    Ok(Entry { first: reader.bytes("entry")?, second: reader.bytes("entry")? })
}

/// A share of an object; `None` if it is an empty collection.
fn share(object: Object) -> Option<Value> {
    Record::of_object(Version::default(), &[], object, None).share_object()
}

impl ByteForm for Outcome {
    fn put(&self, out: &mut Vec<u8>) {
        fn tagged(out: &mut Vec<u8>, tag: u8, content: &impl ByteForm) {
            out.push(tag);
            content.put(out);
        }
        match self {
            Outcome::Done => out.push(0),
            Outcome::Nil => out.push(1),
            Outcome::Integer(number) => tagged(out, 2, number),
            Outcome::Value(value) => tagged(out, 3, value),
            Outcome::Streamed(string) => {
                out.push(3);
                put_count(out, string.len());
                out.reserve(string.len());
                string.encoder().fill(out, string.len());
            }
            Outcome::Object(value) => {
                let held = value.object().expect("the outcome shares an object");
                tagged(out, 4, &(held.object_type(), held.encoded_len() as u64));
                held.encode_into(out);
            }
            Outcome::Elements(elements) => tagged(out, 5, elements),
            Outcome::Score(score) => tagged(out, 6, score),
            Outcome::Values(values) => tagged(out, 7, values),
            Outcome::Names(names) => tagged(out, 8, names),
            Outcome::Page(cursor, names) => {
                tagged(out, 9, cursor);
                names.put(out);
            }
            Outcome::Lifetime(lifetime) => tagged(out, 10, lifetime),
            Outcome::States(states) => tagged(out, 11, states),
            Outcome::All(outcomes) => tagged(out, 12, outcomes),
            Outcome::Failed(failure) => tagged(out, 13, failure),
            // The caller still has the command.
            Outcome::Elsewhere(_) => out.push(14),
            Outcome::Error(text) => tagged(out, 15, text),
            Outcome::Remote(handle) => tagged(out, 16, handle),
            Outcome::Deferred(read) => read.outcome().put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Outcome, Malformed> {
        take_nested(reader, DEPTH_MAX)
    }
}

fn take_nested(reader: &mut Reader<'_>, depth: usize) -> Result<Outcome, Malformed> {
    Ok(match reader.u8("outcome")? {
        0 => Outcome::Done,
        1 => Outcome::Nil,
        2 => Outcome::Integer(ByteForm::take(reader)?),
        3 => Outcome::Value(match reader.bytes("value")? {
            bytes if bytes.len() > WHOLE_LEN_MAX => Content::Whole(bytes).to_chunks().into(),
            bytes => bytes.into(),
        }),
        4 => {
            let (of, len): (ObjectType, u64) = ByteForm::take(reader)?;
            let bytes = reader.take(usize::try_from(len).unwrap_or(usize::MAX), "object")?;
            Outcome::Object(share(of.decode(bytes)?).ok_or(Malformed("object"))?)
        }
        5 => Outcome::Elements(ByteForm::take(reader)?),
        6 => Outcome::Score(ByteForm::take(reader)?),
        7 => Outcome::Values(ByteForm::take(reader)?),
        8 => Outcome::Names(ByteForm::take(reader)?),
        9 => Outcome::Page(ByteForm::take(reader)?, ByteForm::take(reader)?),
        10 => Outcome::Lifetime(ByteForm::take(reader)?),
        11 => Outcome::States(ByteForm::take(reader)?),
        12 if depth > 0 => {
            let outcomes =
                (0..reader.count(1, "outcomes")?).map(|_| take_nested(reader, depth - 1));
            Outcome::All(outcomes.collect::<Result<_, _>>()?)
        }
        13 => Outcome::Failed(ByteForm::take(reader)?),
        14 => Outcome::sent_back([], StopReason::Unstated),
        15 => Outcome::Error(ByteForm::take(reader)?),
        16 => Outcome::Remote(ByteForm::take(reader)?),
        _ => return Err(Malformed("outcome")),
    })
}

impl Outcome {
    /// The [weight](Outcome::weight), or a guess if only long work or the disk could tell it.
    pub fn quick_weight(&self) -> usize {
        match self {
            Outcome::Streamed(string) if !string.is_measured() => string.source().record_bytes(),
            Outcome::Deferred(read) => {
                let mut bytes = size_of::<Outcome>();
                read.for_each_share(&mut |share| bytes += share.record().value_weight());
                bytes
            }
            outcome => outcome.weight(),
        }
    }

    /// About the length of the byte form, in bytes. It reads no disk.
    pub fn weight(&self) -> usize {
        let value = |value: &Value| 5 + value.len();
        let content = match self {
            Outcome::Value(text) | Outcome::Error(text) => value(text),
            Outcome::Streamed(string) => 5 + string.len(),
            Outcome::Object(held) => held.object().map_or(0, |held| held.encoded_len()),
            Outcome::Elements(elements) => elements.weight(),
            Outcome::Values(values) => values.iter().map(|it| it.as_ref().map_or(1, value)).sum(),
            Outcome::Names(names) | Outcome::Page(_, names) => names.iter().map(value).sum(),
            Outcome::Deferred(read) => read.own_bytes() + read.known_len(),
            Outcome::States(states) => 9 * states.len(),
            Outcome::All(outcomes) => outcomes.iter().map(Outcome::weight).sum(),
            _ => 0,
        };
        size_of::<Outcome>() + content
    }
}
