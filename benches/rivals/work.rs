//! What clients send, and the data that they find.

use std::fmt;

use nodesync::tools::chart::grouped;

/// Size of a usual value, in bytes.
pub const SIZE: usize = 64;
/// Number of keys with strings, each of 16 bytes, of hashes, and of documents.
pub const KEYS: u64 = 100_000;
/// Number of lists, and of sorted sets.
const LONG_KEYS: u64 = 1_000;
/// Elements of a list before the load: more than the load pops.
const ELEMENTS: usize = 2_000;
/// Members of a sorted set.
const MEMBERS: usize = 1_000;

/// `nodesync bench` names its keys after its seed modulo this number.
const KEY_PREFIXES: u64 = 36_u64.pow(4);

/// A rate limiter: counts a request, and starts the window of a counter that has no deadline.
pub const LIMITER: &str = "local count = redis.call('INCR', KEYS[1]) \
    if redis.call('PTTL', KEYS[1]) < 0 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end \
    return count";
/// The call of [`LIMITER`] by its SHA-1, with a window of a minute.
const LIMITER_CALL: &str = "EVALSHA 5981781cdf83736b1695b09819876f457ef7079e 1 {key} 60000";

/// A document of 200 bytes, with placeholders.
const DOCUMENT: &str = concat!(
    r#"{"id":{random:1000000},"name":"user {random:1000000}","#,
    r#""email":"{random:1000000}@example.org","active":true,"visits":0,"score":4.5,"#,
    r#""tags":["new","web","eu"],"#,
    r#""address":{"city":"Lisbon","zip":"{random:10000}","street":"Rua Augusta"}}"#
);

/// The loads of one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suite {
    /// GET and SET.
    Strings,
    /// Commands on lists, hashes and sorted sets.
    Collections,
    /// Longer values, expiry, a rate limiter in Lua, and a job queue.
    Applications,
    /// Commands on JSON documents.
    Json,
    /// The way of an entry through a stream and its group.
    Streams,
}

impl Suite {
    /// Its data, in words.
    pub fn data(self) -> &'static str {
        match self {
            Suite::Strings => "100,000 strings",
            Suite::Collections => {
                "1,000 lists of 2,000 elements, 100,000 hashes of 10 fields, 1,000 sorted sets of \
                 1,000 members"
            }
            Suite::Applications => {
                "20,000 strings of 1 KB, 2,000 of 32 KB, 300 elements of a list, 50 of a hash"
            }
            Suite::Json => "100,000 JSON documents of 200 bytes",
            Suite::Streams => "one stream, whose entries are each added, read and acknowledged",
        }
    }
}

/// Command that clients send again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    Get,
    Set,
    Lpush,
    Rpop,
    Hset,
    Hget,
    Zadd,
    Zrangebyscore,
    /// Adds a job of BullMQ, and processes it.
    Job,
    /// The rate limiter, on this number of keys.
    Limiter(u64),
    /// SET of a value of this many KB.
    SetLong(usize),
    GetLong(usize),
    SetExpiring,
    Incr,
    Mset,
    Lrange,
    Hgetall,
    JsonSet,
    JsonGet,
    JsonNumIncrBy,
    Xadd,
    Xreadgroup,
    Xack,
}

impl Work {
    /// Those on collections, in the order of the table. Neighbours share their data.
    pub const ON_COLLECTIONS: [Work; 6] =
        [Work::Lpush, Work::Rpop, Work::Hset, Work::Hget, Work::Zadd, Work::Zrangebyscore];

    /// Those on documents.
    pub const ON_DOCUMENTS: [Work; 3] = [Work::JsonSet, Work::JsonGet, Work::JsonNumIncrBy];

    /// Those on a stream. Each needs the one before it.
    pub const ON_STREAMS: [Work; 3] = [Work::Xadd, Work::Xreadgroup, Work::Xack];

    /// Those of applications.
    pub const OF_APPLICATIONS: [Work; 12] = [
        Work::Job,
        Work::Limiter(1),
        Work::Limiter(KEYS),
        Work::SetLong(1),
        Work::SetLong(32),
        Work::GetLong(1),
        Work::GetLong(32),
        Work::SetExpiring,
        Work::Incr,
        Work::Mset,
        Work::Lrange,
        Work::Hgetall,
    ];

    /// True if it changes nothing.
    pub fn reads(self) -> bool {
        matches!(self, Work::Get | Work::Hget | Work::Zrangebyscore | Work::JsonGet)
            || matches!(self, Work::GetLong(_) | Work::Lrange | Work::Hgetall)
    }

    /// The bytes of its values.
    pub fn size(self) -> usize {
        match self {
            Work::SetLong(kilobytes) | Work::GetLong(kilobytes) => kilobytes << 10,
            Work::Mset | Work::Lrange | Work::Hgetall => 3,
            _ => SIZE,
        }
    }

    /// Flags of `nodesync bench`: those for the keys, and those for this command. All commands on
    /// the same type have the same keys. Each `run` draws other random numbers, because a repeated
    /// ZADD would change nothing, and Redis would not sync it.
    pub fn flags(self, run: u64) -> ([String; 4], [String; 2]) {
        let preload = self.preload().unwrap_or_default();
        let mset = "MSET".to_owned() + &" {key} {value}".repeat(10);
        let (seed, keys, flags) = match self {
            Work::Get => (1, KEYS, ["--ratio", "1"]),
            Work::Set => (1, KEYS, ["--ratio", "0"]),
            Work::Lpush => (2, LONG_KEYS, ["--command", "LPUSH {key} {value}"]),
            Work::Rpop => (2, LONG_KEYS, ["--command", "RPOP {key}"]),
            Work::Hset => (3, KEYS, ["--command", "HSET {key} {random:10} {value}"]),
            Work::Hget => (3, KEYS, ["--command", "HGET {key} {random:10}"]),
            Work::Zadd => {
                (4, LONG_KEYS, ["--command", "ZADD {key} {random:1000000} member:{random:1000}"])
            }
            Work::Zrangebyscore => {
                let page = "ZRANGEBYSCORE {key} {random:1000000} +inf LIMIT 0 10";
                (4, LONG_KEYS, ["--command", page])
            }
            Work::Limiter(keys) => (5, keys, ["--command", LIMITER_CALL]),
            Work::Job => unreachable!("BullMQ has a load generator of its own"),
            Work::SetLong(1) => (7, 20_000, ["--ratio", "0"]),
            Work::GetLong(1) => (7, 20_000, ["--ratio", "1"]),
            Work::SetLong(_) => (8, 2_000, ["--ratio", "0"]),
            Work::GetLong(_) => (8, 2_000, ["--ratio", "1"]),
            Work::SetExpiring => (9, 1_000_000, ["--command", "SET {key} {value} PX 500"]),
            Work::Incr => (10, 1, ["--command", "INCR {key}"]),
            Work::Mset => (11, KEYS, ["--command", &mset]),
            Work::Lrange => (12, 1, ["--command", "LRANGE {key} 0 99"]),
            Work::Hgetall => (13, 1, ["--command", "HGETALL {key}"]),
            Work::JsonSet => (6, KEYS, ["--command", &preload]),
            Work::JsonGet => (6, KEYS, ["--command", "JSON.GET {key} $.address.city"]),
            Work::JsonNumIncrBy => (6, KEYS, ["--command", "JSON.NUMINCRBY {key} $.visits 1"]),
            Work::Xadd => (14, 1, ["--command", "XADD {key} 1-* field {value}"]),
            Work::Xreadgroup => {
                (14, 1, ["--command", "XREADGROUP GROUP g c{random:64} COUNT 1 STREAMS {key} >"])
            }
            Work::Xack => (14, 1, ["--command", "XACK {key} g 1-{count}"]),
        };
        let (seed, keys) = ((seed + run * KEY_PREFIXES).to_string(), keys.to_string());
        (["--seed", &seed, "--keys", &keys].map(String::from), flags.map(String::from))
    }

    /// Command that writes the data of one key before the load, if the load needs any.
    pub fn preload(self) -> Option<String> {
        match self {
            Work::Job | Work::Limiter(_) | Work::SetExpiring | Work::Incr | Work::Mset => None,
            Work::Xadd | Work::Xreadgroup | Work::Xack => {
                Some("XGROUP CREATE {key} g 0 MKSTREAM".to_owned())
            }
            Work::Lrange => Some("RPUSH {key}".to_owned() + &" {value}".repeat(300)),
            Work::Hgetall => {
                let fields = (0..50).map(|field| format!(" field{field} {{value}}"));
                Some("HSET {key}".to_owned() + &fields.collect::<String>())
            }
            Work::JsonSet | Work::JsonGet | Work::JsonNumIncrBy => {
                Some(format!("JSON.SET {{key}} $ '{DOCUMENT}'"))
            }
            Work::Get | Work::Set | Work::SetLong(_) | Work::GetLong(_) => {
                Some("SET {key} {value}".to_owned())
            }
            Work::Lpush | Work::Rpop => {
                Some("RPUSH {key}".to_owned() + &" {value}".repeat(ELEMENTS))
            }
            Work::Hset | Work::Hget => {
                let fields = (0..10).map(|field| format!(" {field} {{value}}"));
                Some("HSET {key}".to_owned() + &fields.collect::<String>())
            }
            Work::Zadd | Work::Zrangebyscore => {
                let members = (0..MEMBERS).map(|at| format!(" {{random:1000000}} member:{at}"));
                Some("ZADD {key}".to_owned() + &members.collect::<String>())
            }
        }
    }
}

impl fmt::Display for Work {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Job => out.write_str("BullMQ job"),
            Work::Limiter(1) => out.write_str("script, one key"),
            Work::Limiter(keys) => write!(out, "script, {} keys", grouped(*keys as f64, 0)),
            Work::SetLong(kilobytes) => write!(out, "SET, {kilobytes} KB"),
            Work::GetLong(kilobytes) => write!(out, "GET, {kilobytes} KB"),
            Work::SetExpiring => out.write_str("SET, PX 500"),
            _ => out.write_str(&format!("{self:?}").replace("Json", "Json.").to_ascii_uppercase()),
        }
    }
}
