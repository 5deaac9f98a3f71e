//! Fills a node with values of one type. A new type does not compile without its commands here.

use nodesync::rng::Rng;
use nodesync::types::KeyType;
use nodesync::values::json::DOCUMENT_LEN_MAX;
use nodesync::values::{Kind, ObjectType};

use crate::common::client::{Resp, ask};
use crate::common::{SOON, eventually};

/// The first key. The others are copies of it, which share no memory after a restart.
pub const KEY: &str = "key";

/// The memory of a small value.
const SMALL_BYTES: usize = 8 << 10;

/// How the data is spread over keys.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// One key, or as few as the limits of the type allow.
    Huge,
    /// Many keys.
    Small,
}

type Words = Vec<String>;

/// Fills 90 % of `maxmemory`.
pub fn fill(client: &mut Resp, key_type: KeyType, shape: Shape) {
    let target = client.info("maxmemory").parse::<usize>().unwrap() / 10 * 9;
    let bytes = match (shape, key_type) {
        (Shape::Small, _) => SMALL_BYTES,
        (_, KeyType::Object(ObjectType::Json)) => DOCUMENT_LEN_MAX.min(target),
        (_, KeyType::Object(ObjectType::TDigest)) => 400 << 10,
        _ => target,
    };
    let used = |client: &mut Resp| client.info("used_memory_dataset").parse::<usize>().unwrap();
    write(client, creation(key_type, bytes).as_slice());
    for round in 0.. {
        write(client, &[addition(key_type, round, (bytes / 100_000).clamp(1, 500))]);
        // A sketch rounds its size.
        if used(client) >= bytes / 20 * 19 {
            break;
        }
        assert!(round < 2_000, "the value stays at {} of {bytes} bytes", used(client));
    }
    assert_eq!(ask(client, &format!("TYPE {KEY}")), *key_type.name());
    let copy = |number| words(&format!("COPY {KEY} {number} REPLACE"));
    let copies: Vec<_> = (1..target / used(client)).map(copy).collect();
    copies.chunks(200).for_each(|copies| write(client, copies));
    let rest = target.saturating_sub(used(client));
    write(client, &[words(&format!("SETRANGE padding {rest} x"))]);
}

/// The command that creates a value for about this many bytes, if the type needs one.
fn creation(key_type: KeyType, bytes: usize) -> Option<Words> {
    let KeyType::Object(object_type) = key_type else { return None };
    let table = bytes / 33 * 32;
    Some(words(&match object_type {
        ObjectType::Collection(Kind::TimeSeries) => {
            format!("TS.CREATE {KEY} DUPLICATE_POLICY LAST LABELS room hall")
        }
        ObjectType::Collection(_) | ObjectType::Suggestions => return None,
        ObjectType::Json => format!("JSON.SET {KEY} $ []"),
        ObjectType::TDigest => format!("TDIGEST.CREATE {KEY} COMPRESSION 10000"),
        // An item takes 9.6 bits.
        ObjectType::Bloom => format!("BF.RESERVE {KEY} 0.01 {} NONSCALING", table / 6 * 5),
        ObjectType::Cuckoo => format!("CF.RESERVE {KEY} {}", 1_usize << bytes.ilog2()),
        ObjectType::CountMin => format!("CMS.INITBYDIM {KEY} {} 1", table / 4),
        ObjectType::TopK => format!("TOPK.RESERVE {KEY} 2 {} 1 0.9", table / 8),
    }))
}

/// A command with new items of about this many kilobytes together.
fn addition(key_type: KeyType, round: usize, kilobytes: usize) -> Words {
    // The command, the words of an item, in which `#` is its number, and the digits of that.
    let (command, item, digits) = match key_type {
        KeyType::String => ("APPEND KEY", "#", kilobytes * 1_000),
        KeyType::Object(object_type) => match object_type {
            ObjectType::Collection(Kind::List) => ("RPUSH KEY", "#", 1_000),
            ObjectType::Collection(Kind::Hash) => ("HSET KEY", "# #", 500),
            ObjectType::Collection(Kind::Set) => ("SADD KEY", "#", 1_000),
            // Both trees have a copy of the shorter members, and share the longer ones.
            ObjectType::Collection(Kind::SortedSet) => ("ZADD KEY", "1 #", [180, 520][round % 2]),
            ObjectType::Collection(Kind::Stream) => ("XADD KEY *", "field #", 1_000),
            ObjectType::Collection(Kind::TimeSeries) => return samples(round, kilobytes),
            ObjectType::Suggestions => {
                let payload = "p".repeat(kilobytes * 1_000);
                return words(&format!("FT.SUGADD {KEY} {round} 1 PAYLOAD {payload}"));
            }
            ObjectType::Json => ("JSON.ARRAPPEND KEY $", "\"#\"", 1_000),
            ObjectType::TDigest => ("TDIGEST.ADD KEY", "#", 8),
            ObjectType::Bloom => ("BF.MADD KEY", "#", 1_000),
            ObjectType::Cuckoo => ("CF.INSERT KEY ITEMS", "#", 1_000),
            ObjectType::CountMin => ("CMS.INCRBY KEY", "# 1", 1_000),
            ObjectType::TopK => ("TOPK.ADD KEY", "#", 1_000),
        },
    };
    let (count, mut command) = (kilobytes * 1_000 / digits, words(&command.replace("KEY", KEY)));
    for number in (round * count..).take(count).map(|number| number.to_string()) {
        let number = "0".repeat(digits - number.len()) + &number;
        command.extend(item.split(' ').map(|word| word.replace('#', &number)));
    }
    command
}

/// A TS.MADD of about this many kilobytes. Neither its timestamps nor its values compress.
fn samples(round: usize, kilobytes: usize) -> Words {
    let (count, mut command) = (kilobytes * 1_000 / 16, words("TS.MADD"));
    let mut rng = Rng::new(round as u64);
    for number in (round * count..).take(count) {
        let (timestamp, value) =
            ((number as u64) << 34 | rng.bits() >> 30, rng.bits().cast_signed());
        command.extend([KEY.to_owned(), timestamp.to_string(), value.to_string()]);
    }
    command
}

/// A command that reads the whole value, or what else the type can tell.
pub fn whole_read(key_type: KeyType) -> String {
    let KeyType::Object(object_type) = key_type else { return format!("GET {KEY}") };
    let command = match object_type {
        ObjectType::Collection(Kind::List) => "LRANGE KEY 0 -1",
        ObjectType::Collection(Kind::Hash) => "HGETALL KEY",
        ObjectType::Collection(Kind::Set) => "SMEMBERS KEY",
        ObjectType::Collection(Kind::SortedSet) => "ZRANGE KEY 0 -1",
        ObjectType::Collection(Kind::Stream) => "XRANGE KEY - +",
        ObjectType::Collection(Kind::TimeSeries) => {
            "TS.RANGE KEY - + AGGREGATION max 1000000000000000"
        }
        ObjectType::Json => "JSON.GET KEY",
        ObjectType::Suggestions => "FT.SUGGET KEY x FUZZY MAX 9999 WITHSCORES",
        ObjectType::TDigest => "TDIGEST.QUANTILE KEY 0.5",
        ObjectType::Bloom => "BF.SCANDUMP KEY 1",
        ObjectType::Cuckoo => "CF.SCANDUMP KEY 1",
        ObjectType::CountMin => "CMS.QUERY KEY item",
        ObjectType::TopK => "TOPK.LIST KEY",
    };
    command.replace("KEY", KEY)
}

/// The arguments of FT.CREATE for an index of all values, if their type can have one.
pub fn index_definition(key_type: KeyType) -> Option<String> {
    match key_type {
        KeyType::Object(ObjectType::Json) => Some("ON JSON SCHEMA $[*] AS text TEXT".into()),
        KeyType::Object(ObjectType::Collection(Kind::Hash)) => {
            Some(format!("SCHEMA {:0500} AS text TEXT {:0500} AS tag TAG", 0, 1))
        }
        _ => None,
    }
}

fn words(line: &str) -> Words {
    line.split(' ').map(String::from).collect()
}

/// Repeats commands until none gets OOM. The log takes memory too, until a snapshot has cut it.
fn write(client: &mut Resp, commands: &[Words]) {
    eventually("the node takes the data", SOON, || {
        commands.iter().for_each(|words| client.send(words).unwrap());
        let replies: Vec<_> = commands.iter().map(|_| client.receive().unwrap()).collect();
        let errors: Vec<_> = replies.iter().filter_map(|reply| reply.error()).collect();
        assert!(errors.iter().all(|error| error.starts_with("OOM ")), "{errors:?}");
        errors.is_empty().then_some(())
    });
}
