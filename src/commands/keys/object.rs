//! TYPE, OBJECT and MEMORY USAGE, which describe a value. Most of them read it as GET does.

use nodesync_base::types::{Database, EvictionOrder, KeyType};

use super::expire::Ttl;
use crate::internal::EVICTION;
use crate::prelude::*;
use crate::strings::Get;

const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not \
                            tracked. Please note that when switching between policies at runtime \
                            LRU and LFU data will take some time to adjust.";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("type", 2, READ, &[key(1, "RO")], Store(kind), "generic",
        "Determines the type of value stored at a key.")
        .syntax("key"),
    spec("object", -2, "", NO_KEY, Help, "generic",
        "A container for object introspection commands."),
    spec("object|encoding", 3, "readonly", &[key(2, "RO")], Store(object_encoding), "generic",
        "Returns the internal encoding of a Redis object.")
        .syntax("key"),
    spec("object|freq", 3, "readonly", &[key(2, "RO")], Store(object_freq), "generic",
        "Returns the logarithmic access frequency counter of a Redis object.")
        .syntax("key"),
    spec("object|help", 2, LOCAL, NO_KEY, Help, "generic",
        "Returns helpful text about the different subcommands."),
    spec("object|idletime", 3, "readonly", &[key(2, "RO")], Store(object_idletime), "generic",
        "Returns the time since the last access to a Redis object.")
        .syntax("key"),
    spec("object|refcount", 3, "readonly", &[key(2, "RO")], Store(object_refcount), "generic",
        "Returns the reference count of a value of a key.")
        .syntax("key"),
    spec("memory|usage", -3, "readonly", &[key(2, "RO")], Store(memory_usage), "server",
        "Returns the memory of a key and its value in bytes.").syntax("key [SAMPLES count]"),
];

fn kind(args: Args<'_>) -> Parsed<'_> {
    parsed(Get { key: args.at(1) }, ReplyShape::Kind)
}

/// TYPE → `Names`, for a value that is cold or belongs to another group. Never in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Type<'a> {
    pub key: &'a [u8],
}

scope!(Type<'a> = keys { key });
encoding!(Type<'a> = 52 { key });
bindings!(Type<'_> {});

impl<'a> Operation<'a> for Type<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let name = keys.info(self.key, |it| it.key_type()).flatten().map_or("none", KeyType::name);
        Ok(Outcome::Names(vec![name.as_bytes().into()]))
    }
}

fn object_encoding(args: Args<'_>) -> Parsed<'_> {
    parsed(Get { key: args.at(2) }, ENCODING_REPLY)
}

/// The reply to OBJECT ENCODING.
pub const ENCODING_REPLY: ReplyShape =
    ReplyShape::Portable(PortableShape::Encoding, |outcome| match outcome {
        Outcome::Value(value) | Outcome::Object(value) => Reply::text(encoding(&value)),
        outcome => Reply::of(outcome),
    });

/// The encoding in which Redis would hold a value.
fn encoding(value: &Value) -> &'static str {
    /// The longest list in one piece (`list-max-listpack-size`), whose entries have two bytes more.
    const PACKED_LIST_LEN_MAX: usize = 8 << 10;
    if let Some(held) = value.collection() {
        return match held.kind() {
            Kind::List if held.len() + held.count() > PACKED_LIST_LEN_MAX => "quicklist",
            Kind::Hash | Kind::Set if held.is_indexed() => "hashtable",
            Kind::Hash if held.has_deadlines() => "listpackex",
            Kind::SortedSet if held.is_indexed() => "skiplist",
            Kind::Stream => "stream",
            Kind::TimeSeries => "raw",
            Kind::Set if held.are_integers() => "intset",
            _ => "listpack",
        };
    }
    match value.len() {
        // Redis's modules do not name their encodings.
        _ if value.object().is_some() => "raw",
        ..=20 if parse_integer(value).is_some() => "int",
        ..=44 => "embstr",
        _ => "raw",
    }
}

/// The seconds since the latest access. Only the policies LRU and LFU note reads.
fn object_idletime(args: Args<'_>) -> Parsed<'_> {
    formatted(Ttl { key: args.at(2) }, |outcome| match outcome {
        Outcome::Lifetime(times) => Reply::Integer(millis_until(times.now, times.written) / 1000),
        outcome => Reply::of(outcome),
    })
}

/// 1 for a key that exists.
fn object_refcount(args: Args<'_>) -> Parsed<'_> {
    plain(Ttl { key: args.at(2) })
}

fn object_freq(args: Args<'_>) -> Parsed<'_> {
    formatted(ObjectFreq { key: args.at(2) }, |outcome| match outcome {
        Outcome::Lifetime(_) => Reply::error(NO_FREQUENCY),
        outcome => Reply::of(outcome),
    })
}

/// OBJECT FREQ → `Integer`, or `Nil` if the key does not exist. Without an LFU policy it is a
/// [`Ttl`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectFreq<'a> {
    pub key: &'a [u8],
}

scope!(ObjectFreq<'a> = keys { key });
encoding!(ObjectFreq<'a> = EVICTION {} 2 { key });
bindings!(ObjectFreq<'_> {});

impl<'a> Operation<'a> for ObjectFreq<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::BOUNDS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        if keys.eviction_policy(Database::of(self.key)).order() != Some(EvictionOrder::Lfu) {
            return Ttl { key: self.key }.read(keys);
        }
        let frequency = keys.info(self.key, |it| it.frequency(keys.now()));
        Ok(frequency.map_or(Outcome::Nil, |frequency| Outcome::Integer(frequency.into())))
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(Vec::new())
    }

    /// A cluster below its level has no policy.
    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        (!log.rules().has_eviction).then(|| Ttl { key: self.key }.into())
    }
}

/// The memory of the key and its value. It needs no samples.
fn memory_usage(args: Args<'_>) -> Parsed<'_> {
    let has_samples = args.count() == 5 && args.is(3, "samples") && integer(args.at(4))? >= 0;
    if args.count() != 3 && !has_samples {
        return Err(syntax_error());
    }
    parsed(Get { key: args.at(2) }, MEMORY_USAGE_REPLY)
}

/// The bytes that MEMORY USAGE reports for the record of this share. Reads no disk.
pub fn memory_usage_of(share: &Value) -> u64 {
    // The figure must not depend on where the value lives.
    let bytes = (share.record_bytes() + share.record().cold_bytes()) as u64;
    // The memory of a value is the same at each level, whatever the limit counts.
    bytes.saturating_sub(share.record().weight_discount().at(Level::NEWEST.rules()))
}

/// The reply to MEMORY USAGE.
pub const MEMORY_USAGE_REPLY: ReplyShape =
    ReplyShape::Portable(PortableShape::MemoryUsage, |outcome| match outcome {
        Outcome::Value(value) | Outcome::Object(value) => {
            Reply::Integer(i64::try_from(memory_usage_of(&value)).unwrap_or(i64::MAX))
        }
        outcome => Reply::of(outcome),
    });
