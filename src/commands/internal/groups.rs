//! The operations that only transactions across groups need.

use nodesync_base::types::KeyType;
use nodesync_base::types::groups::StagedId;
use nodesync_base::values::ObjectType;

use crate::prelude::*;

pub(super) const ACROSS_GROUPS: u8 = FAMILY_TAG_MIN + 3;
pub(super) const BOUNDARY: u8 = 0;
const PUT: u8 = 1;
const PUT_STAGED: u8 = 2;
pub(super) const AFTER: u8 = 3;
pub(super) const NAMED_WATCH: u8 = 4;

/// Gives a key the value that a command has computed from keys of several groups → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Put<'a> {
    pub key: &'a [u8],
    /// The string, or the encoded object. `None` deletes the key.
    pub value: Option<&'a [u8]>,
    /// The type of the object.
    pub kind: Option<ObjectType>,
    pub expiry: Expiry,
    /// The position of the command's event in `EVENTS`.
    pub event: u8,
}

/// The events of the commands that compute a value from other keys. The log holds their positions.
/// The first one stands for any other event.
const EVENTS: [Event; 19] = [
    Event::Restore,
    Event::Delete,
    Event::Set,
    Event::PfAdd,
    Event::RenameTo,
    Event::MoveTo,
    Event::CopyTo,
    Event::Collection(Kind::List, "sortstore"),
    Event::Collection(Kind::Set, "sunionstore"),
    Event::Collection(Kind::Set, "sinterstore"),
    Event::Collection(Kind::Set, "sdiffstore"),
    Event::Collection(Kind::SortedSet, "zunionstore"),
    Event::Collection(Kind::SortedSet, "zinterstore"),
    Event::Collection(Kind::SortedSet, "zdiffstore"),
    Event::Collection(Kind::SortedSet, "zrangestore"),
    Event::Collection(Kind::SortedSet, "georadiusstore"),
    Event::Collection(Kind::SortedSet, "geosearchstore"),
    Event::Module("tdigest.merge"),
    Event::Module("cms.merge"),
];

fn position_of(event: Event) -> u8 {
    EVENTS.iter().position(|known| *known == event).unwrap_or(0) as u8
}

impl Put<'_> {
    /// The encoded command that gives `key` this string or object, or deletes it.
    pub fn encoded(
        event: Event,
        key: &[u8],
        value: Option<&Value>,
        expiry: Option<UnixTime>,
    ) -> Vec<u8> {
        let object = value.and_then(Value::object);
        let mut bytes = Vec::new();
        match (object, value) {
            (Some(object), _) => object.encode_into(&mut bytes),
            (None, Some(string)) => bytes.extend_from_slice(&string.content().join()),
            (None, None) => {}
        }
        let put = Put {
            key,
            value: value.map(|_| &bytes[..]),
            kind: object.map(|object| object.object_type()),
            expiry: expiry.map_or(Expiry::Never, Expiry::At),
            event: position_of(event),
        };
        Command::from(put).to_vec()
    }
}

scope!(Put<'a> = keys { key });
opcodes!(Put<'a> = opcode(ACROSS_GROUPS, PUT));
bindings!(Put<'_> { expiry: Expiry });

impl<'a> BorrowedForm<'a> for Put<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (expiry, millis) = self.expiry.split();
        out.extend([ACROSS_GROUPS, PUT, self.event, expiry]);
        ((self.key, self.value), self.kind).encode(out);
        millis.iter().for_each(|millis| millis.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (_opcode, (event, expiry)) = <((u8, u8), (u8, u8))>::decode(reader)?;
        let ((key, value), kind) = BorrowedForm::decode(reader)?;
        if usize::from(event) >= EVENTS.len() {
            return Err(Malformed("event"));
        }
        Ok(Put { key, value, kind, expiry: Expiry::join(expiry, reader)?, event })
    }
}

impl<'a> Operation<'a> for Put<'a> {
    access!(Write);
    needs!(nothing);

    fn properties(&self) -> Properties {
        let of_type = self.kind.map_or(Level::FIRST, |kind| KeyType::Object(kind).level());
        // As in one group, RENAME works while memory is full.
        let is_move = matches!(EVENTS[usize::from(self.event)], Event::RenameTo | Event::MoveTo);
        let flags = if self.value.is_none() || is_move { CHEAP } else { GROWS };
        Properties::new(Level::TRANSACTIONS.max(of_type), flags)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let Some(len) = self.value.map(|value| value.len() as u64) else {
            return estimate.may_remove(self.key);
        };
        let of_object =
            |kind: ObjectType| Size { len, count: len / 2, weight: kind.memory_bound(len) };
        estimate.replace(self.key, self.kind.map_or(Size::of_string(len), of_object))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let expiry = self.expiry.deadline(keys.now(), None);
        let value = self.value.filter(|_| !keys.has_passed(expiry));
        let record = match (value, self.kind) {
            (None, _) if self.value.is_none() => keys.tombstone(self.key),
            (None, _) => Record::new(keys.version(), self.key, None),
            (Some(string), None) => keys.string(self.key, string, expiry),
            (Some(encoded), Some(kind)) => {
                let object = kind.restore(encoded, keys.time_of_fields().0);
                let object = object.map_err(|_| Failure::Malformed)?;
                Record::of_object(keys.version(), self.key, object, expiry)
            }
        };
        keys.put(EVENTS[usize::from(self.event)], record);
        Ok(Outcome::Done)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

/// Gives a key the long value that its transaction has staged in parts → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutStaged<'a> {
    pub key: &'a [u8],
    pub id: Box<StagedId>,
    /// The length of all parts.
    pub len: u64,
    /// The memory of the value.
    pub weight: u64,
    pub expiry: Expiry,
    /// The position of the command's event in `EVENTS`.
    pub event: u8,
}

impl<'a> PutStaged<'a> {
    /// The command without the sizes of its value.
    pub fn new(event: Event, key: &'a [u8], expiry: Option<UnixTime>, id: StagedId) -> Self {
        let expiry = expiry.map_or(Expiry::Never, Expiry::At);
        PutStaged { key, id: Box::new(id), len: 0, weight: 0, expiry, event: position_of(event) }
    }

    /// Writes the value of the `staged` record.
    pub fn publish(&self, staged: &Record, keys: &mut impl Keyspace) {
        let expiry = self.expiry.deadline(keys.now(), None);
        let record = if keys.has_passed(expiry) {
            Record::new(keys.version(), self.key, None)
        } else {
            Record::with_value_of(staged, keys.version(), self.key, expiry)
        };
        keys.put(EVENTS[usize::from(self.event)], record);
    }
}

scope!(PutStaged<'a> = keys { key });
opcodes!(PutStaged<'a> = opcode(ACROSS_GROUPS, PUT_STAGED));
bindings!(PutStaged<'_> { expiry: Expiry });

impl<'a> BorrowedForm<'a> for PutStaged<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (expiry, millis) = self.expiry.split();
        out.extend([ACROSS_GROUPS, PUT_STAGED, self.event, expiry]);
        ((self.key, *self.id), (self.len, self.weight)).encode(out);
        millis.iter().for_each(|millis| millis.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (_opcode, (event, expiry)) = <((u8, u8), (u8, u8))>::decode(reader)?;
        let ((key, id), (len, weight)) = BorrowedForm::decode(reader)?;
        if usize::from(event) >= EVENTS.len() {
            return Err(Malformed("event"));
        }
        Ok(PutStaged { key, id, len, weight, expiry: Expiry::join(expiry, reader)?, event })
    }
}

impl<'a> Operation<'a> for PutStaged<'a> {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        // `maxmemory` has judged the first part. By now the value itself may have filled the node.
        Properties::new(Level::STAGED_VALUES, AMPLIFIES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let size = Size { len: self.len, count: self.len / 2, weight: self.weight };
        // The sum cuts figures that no value can have.
        estimate.replace(self.key, Size::default() + size)
    }
}
