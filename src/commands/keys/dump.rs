//! DUMP and RESTORE. `rdb/payload.rs` has the payloads of Redis, `types/dump.rs` NodeSync's own.

use nodesync_base::types::dump::{Dumped, encoder, pack, packed_len, unpack};
use nodesync_base::types::{KeyType, Streamed};
use nodesync_base::values::ObjectType;

use super::del::Exists;
use crate::collections::*;
use crate::prelude::*;
use crate::rdb::{Family, payload};
use crate::strings::{Set, When, any_value};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("dump", 2, "readonly", &[key(1, "RO access")], Store(dump), "generic",
        "Returns a serialized representation of the value stored at a key.")
        .syntax("key"),
    spec("restore", -4, "write denyoom", &[key(1, "OW update")], Store(restore), "generic",
        "Creates a key from the serialized representation of a value.")
        .categories("@keyspace @dangerous")
        .syntax(RESTORE_SYNTAX),
    spec("restore-asking", -4, "write denyoom asking", &[key(1, "OW update")], Store(restore),
        "server", "Is RESTORE, as MIGRATE sends it from a node of a Redis Cluster.")
        .categories("@keyspace @dangerous")
        .syntax(RESTORE_SYNTAX),
];

const RESTORE_SYNTAX: &str =
    "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]";

/// A longer payload is streamed. EXEC makes all its replies at once, so the copies must be short.
const COPIED_LEN_MAX: usize = 16 << 10;

fn dump(args: Args<'_>) -> Parsed<'_> {
    parsed(Dump::of(args.at(1)), Dump::PAYLOAD)
}

fn redis_payload(outcome: Outcome) -> Reply {
    let (Outcome::Value(value) | Outcome::Object(value)) = outcome else {
        return Reply::of(outcome);
    };
    if !value.record().is_cold() && packed_len(&value) <= COPIED_LEN_MAX {
        return Reply::Bulk(payload::dump(&value, Family::Redis));
    }
    Reply::Streamed(Streamed::new(
        value,
        |value| payload::len(value, Family::Redis),
        |value| payload::encoder(value, Family::Redis),
    ))
}

fn own_payload(outcome: Outcome) -> Reply {
    let (Outcome::Value(value) | Outcome::Object(value)) = outcome else {
        return Reply::of(outcome);
    };
    match packed_len(&value) {
        ..=COPIED_LEN_MAX => Reply::Bulk(pack(&value)),
        _ => Reply::Streamed(Streamed::new(value, packed_len, encoder)),
    }
}

/// DUMP → the outcome of GET for a key of any type, but a hash without its expired fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dump;

encoding!(Dump = 61 {});
bindings!(Dump {});

impl Dump {
    /// The command that reads the value of a key.
    pub fn of(key: &[u8]) -> Command<'_> {
        Query::from(Dump).at(key, Kind::Hash)
    }

    /// The reply with a payload of Redis.
    pub const PAYLOAD: ReplyShape = ReplyShape::Portable(PortableShape::Dump, redis_payload);

    /// The reply in a cluster with a node that cannot restore the payloads of Redis.
    pub const OWN_PAYLOAD: ReplyShape = ReplyShape::Format(own_payload);
}

impl<'a> CollectionQuery<'a> for Dump {
    fn properties(&self) -> QueryProperties {
        QueryProperties { level: Level::STREAMS, ..QueryProperties::SHORT }
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        found.without_expired(|found| Ok(any_value(found.record)))
    }

    fn downgrade(&self, key: &'a [u8], log: Level) -> Option<Command<'a>> {
        // No field has an expiry there, so the stored value is the answer.
        (!log.rules().has_field_expiry).then(|| crate::Get { key }.into())
    }
}

/// Reads the source of COPY or RENAME across groups → the outcome of [`Dump`], or `Done` if the
/// value is heavier than this and must travel in parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DumpUpTo {
    pub weight_max: u64,
}

encoding!(DumpUpTo = 90 { weight_max });
bindings!(DumpUpTo {});

impl DumpUpTo {
    /// Its outcome in place of `Done` for a value that may have links.
    pub const LONG_SERIES: Outcome = Outcome::Integer(1);

    /// The command that reads the value of a key.
    pub fn of(key: &[u8], weight_max: u64) -> Command<'_> {
        Query::from(DumpUpTo { weight_max }).at(key, Kind::Hash)
    }
}

impl<'a> CollectionQuery<'a> for DumpUpTo {
    fn properties(&self) -> QueryProperties {
        QueryProperties { level: Level::STAGED_VALUES, ..QueryProperties::SHORT }
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        if found.record.is_some_and(|record| record.value_weight() as u64 > self.weight_max) {
            let is_series = found.record.is_some_and(may_have_links);
            return Ok(if is_series { DumpUpTo::LONG_SERIES } else { Outcome::Done });
        }
        found.without_expired(|found| Ok(any_value(found.record)))
    }

    /// Fields take their expiries along, so one that expires meanwhile does not spoil the copy.
    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(Vec::new())
    }
}

fn restore(args: Args<'_>) -> Parsed<'_> {
    let (mut replace, mut is_absolute, mut index) = (false, false, 4);
    // IDLETIME and FREQ exclude each other, as in Redis.
    let (mut has_idle_time, mut has_frequency) = (false, false);
    while index < args.count() {
        let has_next = index + 1 < args.count();
        if args.is(index, "replace") {
            replace = true;
        } else if args.is(index, "absttl") {
            is_absolute = true;
        } else if has_next && !has_frequency && args.is(index, "idletime") {
            // Both options are only checked: the log has no access times and no frequencies.
            (has_idle_time, index) = (true, index + 1);
            if parse_integer(args.at(index)).ok_or_else(not_an_integer)? < 0 {
                return Err(Reply::error("ERR Invalid IDLETIME value, must be >= 0"));
            }
        } else if has_next && !has_idle_time && args.is(index, "freq") {
            (has_frequency, index) = (true, index + 1);
            if !(0..=255).contains(&parse_integer(args.at(index)).ok_or_else(not_an_integer)?) {
                return Err(Reply::error("ERR Invalid FREQ value, must be >= 0 and <= 255"));
            }
        } else {
            return Err(syntax_error());
        }
        index += 1;
    }
    let key = args.at(1);
    let (value, expiry) = match restored(args, is_absolute) {
        Ok(restored) => restored,
        Err(error) if replace => return Err(Reply::error(error)),
        // Redis checks that the key is free before it reads the value.
        Err(error) => {
            return parsed(
                Exists { keys: vec![key] },
                ReplyShape::Late(error, Keyless::UnlessBusy),
            );
        }
    };
    let undecoded = Restore { key, kind: Kind::List.into(), value: &[], replace, expiry };
    let command = match value {
        Some(Dumped::Text(value)) => undecoded.with_value(key, None, value),
        Some(Dumped::Object(kind, value)) => undecoded.with_value(key, Some(kind), value),
        None => undecoded.into(),
    };
    formatted(command, unless_busy)
}

/// The value and the expiry that RESTORE names, or the text of an error. A payload of Redis has no
/// value yet.
fn restored(
    args: Args<'_>,
    is_absolute: bool,
) -> Result<(Option<Dumped<'_>>, Expiry), &'static str> {
    let ttl = parse_integer(args.at(2)).ok_or(NOT_AN_INTEGER)?;
    if ttl < 0 {
        return Err("ERR Invalid TTL value, must be >= 0");
    }
    let value = unpack(args.at(3));
    if value.is_none() && !payload::is_payload(args.at(3)) {
        return Err("ERR DUMP payload version or checksum are wrong");
    }
    let expiry = match ttl {
        0 => Expiry::Never,
        ttl => moment(ttl, !is_absolute, "restore")
            .map_err(|_| "ERR invalid expire time in 'restore' command")?,
    };
    Ok((value, expiry))
}

/// Only without REPLACE is the outcome `Nil`.
fn unless_busy(outcome: Outcome) -> Reply {
    if outcome == Outcome::Nil { Reply::error(BUSYKEY) } else { Reply::of(outcome) }
}

/// RESTORE of an object → `Done`, or `Nil` if the key exists and may not be replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore<'a> {
    pub key: &'a [u8],
    pub kind: ObjectType,
    /// The encoded object. The parser leaves it empty for a payload of Redis, because it has no
    /// memory for the decoded value: the connection puts that in.
    pub value: &'a [u8],
    pub replace: bool,
    pub expiry: Expiry,
}

impl Restore<'_> {
    /// The command with its options for an encoded object, or for a string if `kind` is `None`.
    pub fn with_value<'b>(
        &self,
        key: &'b [u8],
        kind: Option<ObjectType>,
        value: &'b [u8],
    ) -> Command<'b> {
        let Restore { replace, expiry, .. } = *self;
        let when = if replace { When::Always } else { When::Absent };
        match kind {
            Some(kind) => Restore { key, kind, value, replace, expiry }.into(),
            None => Set { key, value, when, get: false, expiry }.into(),
        }
    }
}

const RESTORE: u8 = 40;

scope!(Restore<'a> = keys { key });
opcodes!(Restore<'a> = RESTORE);
bindings!(Restore<'_> { expiry: Expiry });

/// The bits of the flags: type 0 to 1 and from 5 on, `replace` 2, expiry 3 to 4.
impl<'a> BorrowedForm<'a> for Restore<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (kind, (expiry, millis)) = (self.kind.tag(), self.expiry.split());
        let flags = kind & 3 | u8::from(self.replace) << 2 | expiry << 3 | kind >> 2 << 5;
        ((RESTORE, [self.key, self.value]), flags).encode(out);
        millis.iter().for_each(|millis| millis.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let ((_tag, [key, value]), flags) = <((u8, [_; 2]), u8)>::decode(reader)?;
        let kind = ObjectType::of_tag(flags & 3 | flags >> 5 << 2).ok_or(Malformed("type"))?;
        let expiry = Expiry::join(flags >> 3, reader)?;
        Ok(Restore { key, kind, value, replace: flags & 4 != 0, expiry })
    }
}

impl<'a> Operation<'a> for Restore<'a> {
    access!(Write);
    needs!(nothing);

    fn properties(&self) -> Properties {
        let has_expiring_fields =
            self.kind == Kind::Hash.into() && Collection::has_deadlines_in(Kind::Hash, self.value);
        let level =
            if has_expiring_fields { Level::STREAMS } else { KeyType::Object(self.kind).level() };
        Properties::new(level, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let len = self.value.len() as u64;
        let size = Size { len, count: len / 2, weight: self.kind.memory_bound(len) };
        estimate.may_replace(self.key, size)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let held = keys.info(self.key, |it| it.expiry());
        if !self.replace && held.is_some() {
            return Ok(Outcome::Nil);
        }
        let restored = self.kind.restore(self.value, keys.time_of_fields().0);
        let object = restored.map_err(|_| Failure::Malformed)?;
        let expiry = self.expiry.deadline(keys.now(), held.flatten());
        let record = if keys.has_passed(expiry) {
            Record::new(keys.version(), self.key, None)
        } else {
            Record::of_object(keys.version(), self.key, object, expiry)
        };
        keys.put(Event::Restore, record);
        Ok(Outcome::Done)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
