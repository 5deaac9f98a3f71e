//! The keys of calls and the access to them, against the answers of Redis 8.8 (for DELIFEQ, those
//! of Valkey 9.1).

use super::*;
use crate::commands::table::{Span, counted, key, keys_from, range};
use crate::protocol::admission::databases::Scope;
use crate::protocol::admission::read_in;
use crate::protocol::command::TABLE;
use crate::protocol::command::spec::Handler;
use crate::protocol::server::info::Limits;
use crate::types::{Database, Level};

/// Calls, and the answers to COMMAND GETKEYSANDFLAGS.
#[rustfmt::skip]
const ACCESS: &[(&str, &str)] = &[
    ("APPEND k v", "k: RW insert"),
    ("BLMOVE a b LEFT RIGHT 1", "a: RW access delete, b: RW insert"),
    ("BLMPOP 1 2 a b LEFT COUNT 2", "a: RW access delete, b: RW access delete"),
    ("BLPOP a b 1", "a: RW access delete, b: RW access delete"),
    ("BRPOP k 1", "k: RW access delete"),
    ("BRPOPLPUSH a b 1", "a: RW access delete, b: RW insert"),
    ("BZMPOP 1 2 a b MIN", "a: RW access delete, b: RW access delete"),
    ("BZPOPMAX k 1", "k: RW access delete"),
    ("BZPOPMIN k 1", "k: RW access delete"),
    ("DECR k", "k: RW access update"),
    ("DECRBY k 1", "k: RW access update"),
    ("DELEX k", "k: RM delete"),
    ("DELEX k IFEQ v", "k: RW delete"),
    ("DELIFEQ k v", "k: RM delete"),
    ("DELEX k IFDEQ d", "k: RW delete"),
    ("DIGEST k", "k: RO access"),
    ("GET k", "k: RO access"),
    ("GETDEL k", "k: RW access delete"),
    ("GETEX k", "k: RW access update"),
    ("GETEX k EX 1", "k: RW access update"),
    ("GETEX k PERSIST", "k: RW access update"),
    ("GETRANGE k 0 1", "k: RO access"),
    ("GETSET k v", "k: RW access update"),
    ("INCR k", "k: RW access update"),
    ("INCRBY k 1", "k: RW access update"),
    ("INCRBYFLOAT k 1", "k: RW access update"),
    ("LCS k l", "k: RO access, l: RO access"),
    ("MGET k l m", "k: RO access, l: RO access, m: RO access"),
    ("MSET k v l w", "k: OW update, l: OW update"),
    ("INCREX k UBOUND 1", "k: RW access update"),
    ("MSETEX 2 k v l w NX", "k: OW update, l: OW update"),
    ("MSETNX k v l w", "k: OW insert, l: OW insert"),
    ("PSETEX k 1 v", "k: OW update"),
    ("SET k v", "k: OW update"),
    ("SET k v GET", "k: RW access update"),
    ("SET k v NX", "k: OW update"),
    ("SET k v XX GET", "k: RW access update"),
    ("SET k v IFEQ w", "k: RW update"),
    ("SET k v IFDNE d", "k: RW update"),
    ("SET k v IFNE w", "k: RW update"),
    ("SET k v IFEQ w GET", "k: RW access update"),
    ("SET k GET", "k: OW update"),
    ("SET k v EX 1", "k: OW update"),
    ("SETEX k 1 v", "k: OW update"),
    ("SETNX k v", "k: OW insert"),
    ("SETRANGE k 0 v", "k: RW update"),
    ("STRLEN k", "k: RO"),
    ("SUBSTR k 0 1", "k: RO access"),
    ("BITCOUNT k", "k: RO access"),
    ("BITFIELD k GET u8 0", "k: RO access"),
    ("BITFIELD k SET u8 0 1", "k: RW access update"),
    ("BITFIELD k INCRBY u8 0 1", "k: RW access update"),
    ("BITFIELD k GET u8 0 SET u8 0 1", "k: RW access update"),
    ("BITFIELD k", "k: RO access"),
    ("BITFIELD k OVERFLOW SAT", "k: RO access"),
    ("BITFIELD_RO k GET u8 0", "k: RO access"),
    ("BITOP AND d a b", "d: OW update, a: RO access, b: RO access"),
    ("BITPOS k 1", "k: RO access"),
    ("GETBIT k 0", "k: RO access"),
    ("SETBIT k 0 1", "k: RW access update"),
    ("COPY a b", "a: RO access, b: OW update"),
    ("DEL a b", "a: RM delete, b: RM delete"),
    ("DUMP k", "k: RO access"),
    ("EXISTS a b", "a: RO, b: RO"),
    ("EXPIRE k 1", "k: RW update"),
    ("EXPIREAT k 1", "k: RW update"),
    ("EXPIRETIME k", "k: RO access"),
    ("MOVE k 1", "k: RW access update"),
    ("OBJECT ENCODING k", "k: RO"),
    ("OBJECT FREQ k", "k: RO"),
    ("OBJECT IDLETIME k", "k: RO"),
    ("OBJECT REFCOUNT k", "k: RO"),
    ("PERSIST k", "k: RW update"),
    ("PEXPIRE k 1", "k: RW update"),
    ("PEXPIREAT k 1", "k: RW update"),
    ("PEXPIRETIME k", "k: RO access"),
    ("PTTL k", "k: RO access"),
    ("RENAME a b", "a: RW access delete, b: OW update"),
    ("RENAMENX a b", "a: RW access delete, b: OW insert"),
    ("RESTORE k 0 x", "k: OW update"),
    ("TOUCH a b", "a: RO, b: RO"),
    ("TTL k", "k: RO access"),
    ("TYPE k", "k: RO"),
    ("UNLINK a b", "a: RM delete, b: RM delete"),
    ("WATCH a b", "a: RO, b: RO"),
    ("MEMORY USAGE k", "k: RO"),
    ("HDEL k f g", "k: RW delete"),
    ("HEXISTS k f", "k: RO"),
    ("HGET k f", "k: RO access"),
    ("HGETALL k", "k: RO access"),
    ("HINCRBY k f 1", "k: RW access update"),
    ("HINCRBYFLOAT k f 1", "k: RW access update"),
    ("HKEYS k", "k: RO access"),
    ("HLEN k", "k: RO"),
    ("HMGET k f g", "k: RO access"),
    ("HMSET k f v", "k: RW update"),
    ("HRANDFIELD k 1", "k: RO access"),
    ("HSCAN k 0", "k: RO access"),
    ("HSET k f v", "k: RW update"),
    ("HSETNX k f v", "k: RW insert"),
    ("HSTRLEN k f", "k: RO"),
    ("HEXPIRE k 1 FIELDS 1 f", "k: RW update"),
    ("HEXPIREAT k 1 FIELDS 1 f", "k: RW update"),
    ("HPEXPIRE k 1 FIELDS 1 f", "k: RW update"),
    ("HPEXPIREAT k 1 FIELDS 1 f", "k: RW update"),
    ("HTTL k FIELDS 1 f", "k: RO access"),
    ("HPTTL k FIELDS 1 f", "k: RO access"),
    ("HEXPIRETIME k FIELDS 1 f", "k: RO access"),
    ("HPEXPIRETIME k FIELDS 1 f", "k: RO access"),
    ("HPERSIST k FIELDS 1 f", "k: RW update"),
    ("HGETDEL k FIELDS 1 f", "k: RW access delete"),
    ("HGETEX k FIELDS 1 f", "k: RW access update"),
    ("HSETEX k FIELDS 1 f v", "k: RW update"),
    ("HVALS k", "k: RO access"),
    ("LINDEX k 0", "k: RO access"),
    ("LINSERT k BEFORE p e", "k: RW insert"),
    ("LLEN k", "k: RO"),
    ("LMOVE a b LEFT RIGHT", "a: RW access delete, b: RW insert"),
    ("LMPOP 2 a b LEFT COUNT 2", "a: RW access delete, b: RW access delete"),
    ("LPOP k", "k: RW access delete"),
    ("LPOS k e", "k: RO access"),
    ("LPUSH k e f", "k: RW insert"),
    ("LPUSHX k e", "k: RW insert"),
    ("LRANGE k 0 1", "k: RO access"),
    ("LREM k 0 e", "k: RW delete"),
    ("LSET k 0 e", "k: RW update"),
    ("LTRIM k 0 1", "k: RW delete"),
    ("RPOP k 2", "k: RW access delete"),
    ("RPOPLPUSH a b", "a: RW access delete, b: RW insert"),
    ("RPUSH k e f", "k: RW insert"),
    ("RPUSHX k e", "k: RW insert"),
    ("SADD k m n", "k: RW insert"),
    ("SCARD k", "k: RO"),
    ("SDIFF a b", "a: RO access, b: RO access"),
    ("SDIFFSTORE d a b", "d: OW update, a: RO access, b: RO access"),
    ("SINTER a b", "a: RO access, b: RO access"),
    ("SINTERCARD 2 a b LIMIT 3", "a: RO access, b: RO access"),
    ("SINTERSTORE d a b", "d: OW update, a: RO access, b: RO access"),
    ("SISMEMBER k m", "k: RO"),
    ("SMEMBERS k", "k: RO access"),
    ("SMISMEMBER k m n", "k: RO access"),
    ("SMOVE a b m", "a: RW access delete, b: RW insert"),
    ("SPOP k", "k: RW access delete"),
    ("SRANDMEMBER k 2", "k: RO access"),
    ("SREM k m n", "k: RW delete"),
    ("SSCAN k 0", "k: RO access"),
    ("SUNION a b", "a: RO access, b: RO access"),
    ("SUNIONSTORE d a b", "d: OW update, a: RO access, b: RO access"),
    ("XACK k g 1", "k: RW update"),
    ("XACKDEL k g IDS 1 1", "k: RW update delete"),
    ("XADD k * f v", "k: RW update"),
    ("XAUTOCLAIM k g c 0 0", "k: RW delete"),
    ("XCFGSET k IDMP-MAXSIZE 1", "k: RW update"),
    ("XCLAIM k g c 0 1", "k: RW update"),
    ("XDEL k 1", "k: RW delete"),
    ("XDELEX k IDS 1 1", "k: RW delete"),
    ("XGROUP CREATE k g 0", "k: RW insert"),
    ("XGROUP CREATECONSUMER k g c", "k: RW insert"),
    ("XGROUP DELCONSUMER k g c", "k: RW delete"),
    ("XGROUP DESTROY k g", "k: RW delete"),
    ("XGROUP SETID k g 0", "k: RW update"),
    ("XINFO CONSUMERS k g", "k: RO access"),
    ("XINFO GROUPS k", "k: RO access"),
    ("XINFO STREAM k", "k: RO access"),
    ("XLEN k", "k: RO"),
    ("XNACK k g FAIL IDS 1 1", "k: RW update"),
    ("XPENDING k g", "k: RO access"),
    ("XRANGE k - +", "k: RO access"),
    ("XREAD COUNT 1 STREAMS k streams 0 0", "k: RO access, streams: RO access"),
    ("XREADGROUP GROUP streams block STREAMS k l > >", "k: RO access, l: RO access"),
    ("XREVRANGE k + -", "k: RO access"),
    ("XSETID k 1", "k: RW update"),
    ("XTRIM k MAXLEN 1", "k: RW delete"),
    ("ZADD k 1 m", "k: RW update"),
    ("ZCARD k", "k: RO"),
    ("ZCOUNT k 0 1", "k: RO access"),
    ("ZDIFF 2 a b", "a: RO access, b: RO access"),
    ("ZDIFFSTORE d 2 a b", "d: OW update, a: RO access, b: RO access"),
    ("ZINCRBY k 1 m", "k: RW access update"),
    ("ZINTER 2 a b WEIGHTS 1 2", "a: RO access, b: RO access"),
    ("ZINTERCARD 2 a b", "a: RO access, b: RO access"),
    ("ZINTERSTORE d 2 a b", "d: OW update, a: RO access, b: RO access"),
    ("ZLEXCOUNT k - +", "k: RO access"),
    ("ZMPOP 2 a b MIN", "a: RW access delete, b: RW access delete"),
    ("ZMSCORE k m n", "k: RO access"),
    ("ZPOPMAX k", "k: RW access delete"),
    ("ZPOPMIN k", "k: RW access delete"),
    ("ZRANDMEMBER k", "k: RO access"),
    ("ZRANGE k 0 1", "k: RO access"),
    ("ZRANGEBYLEX k - +", "k: RO access"),
    ("ZRANGEBYSCORE k 0 1", "k: RO access"),
    ("ZRANGESTORE d s 0 1", "d: OW update, s: RO access"),
    ("ZRANK k m", "k: RO access"),
    ("ZREM k m", "k: RW delete"),
    ("ZREMRANGEBYLEX k - +", "k: RW delete"),
    ("ZREMRANGEBYRANK k 0 1", "k: RW delete"),
    ("ZREMRANGEBYSCORE k 0 1", "k: RW delete"),
    ("ZREVRANGE k 0 1", "k: RO access"),
    ("ZREVRANGEBYLEX k + -", "k: RO access"),
    ("ZREVRANGEBYSCORE k 1 0", "k: RO access"),
    ("ZREVRANK k m", "k: RO access"),
    ("ZSCAN k 0", "k: RO access"),
    ("ZSCORE k m", "k: RO access"),
    ("ZUNION 1 a", "a: RO access"),
    ("ZUNIONSTORE d 2 a b", "d: OW update, a: RO access, b: RO access"),
    ("SORT k BY store STORE c STORE d", "k: RO access, d: OW update"),
    ("SORT_RO k GET w*", "k: RO access"),
    ("GEOADD k 1 2 m", "k: RW update"),
    ("GEODIST k m n", "k: RO access"),
    ("GEOHASH k m", "k: RO access"),
    ("GEOPOS k m", "k: RO access"),
    ("GEORADIUS k 1 2 3 m STORE d", "k: RO access, d: OW update"),
    ("GEORADIUS_RO k 1 2 3 m", "k: RO access"),
    ("GEORADIUSBYMEMBER k store 3 m STOREDIST d", "k: RO access, d: OW update"),
    ("GEORADIUSBYMEMBER_RO k m 3 m", "k: RO access"),
    ("GEOSEARCH k FROMMEMBER m BYRADIUS 3 m", "k: RO access"),
    ("GEOSEARCHSTORE d k FROMMEMBER m BYRADIUS 3 m", "d: OW update, k: RO access"),
    ("PFADD k a", "k: RW insert"),
    ("PFCOUNT k l", "k: RW access, l: RW access"),
    ("PFDEBUG TODENSE k", "k: RW access"),
    ("PFMERGE d", "d: RW access insert"),
    ("PFMERGE d k l", "d: RW access insert, k: RO access, l: RO access"),
    ("EVAL s 1 k a", "k: RW access update"),
    ("EVAL_RO s 1 k a", "k: RO access"),
    ("EVALSHA s 2 k l a", "k: RW access update, l: RW access update"),
    ("EVALSHA_RO s 1 k", "k: RO access"),
    ("FCALL f 1 k", "k: RW access update"),
    ("FCALL_RO f 1 k", "k: RO access"),
];

fn with_words<T>(request: &str, see: impl FnOnce(Args<'_>) -> T) -> T {
    let mut spans = Vec::new();
    for word in request.split(' ') {
        let start = spans.last().map_or(0, |last: &Span| last.end() + 1);
        spans.push(Span::new(start, start + word.len()));
    }
    see(Args::new(request.as_bytes(), &spans))
}

/// The answer to COMMAND GETKEYSANDFLAGS.
fn answer(call: &str) -> Answer {
    let request = format!("command getkeysandflags {call}");
    with_words(&request, |args| command_getkeysandflags(args, TABLE))
}

/// The answer as `key: flags`, the keys separated by commas.
fn access(call: &str) -> String {
    let answer = answer(call);
    let Ok(Reply::Array(keys)) = answer else { panic!("{call}: {answer:?}") };
    let describe = |key: Reply| {
        let Reply::Array(pair) = key else { panic!("{call}: {key:?}") };
        let [Reply::Bulk(key), Reply::Set(flags)] = &pair[..] else { panic!("{call}: {pair:?}") };
        let flag = |flag: &Reply| match flag {
            Reply::Simple(flag) => *flag,
            _ => panic!("{call}: {flag:?}"),
        };
        let flags: Vec<_> = flags.iter().map(flag).collect();
        format!("{}: {}", String::from_utf8_lossy(key), flags.join(" "))
    };
    keys.into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[test]
fn calls_have_the_same_access_to_their_keys_as_in_redis() {
    for (call, expected) in ACCESS {
        assert_eq!(access(call), *expected, "{call}");
    }
}

#[test]
fn a_request_without_keys_gets_an_error() {
    for (call, expected) in [
        ("GETS k", "ERR Invalid command specified"),
        ("PING k", "ERR The command has no key arguments"),
        ("SPUBLISH c m", "ERR The command has no key arguments"),
        ("GET k l", "ERR Invalid number of arguments specified for command"),
        ("SINTERCARD 3 a b", "ERR Invalid arguments specified for command"),
        ("ZUNIONSTORE d 3 a b", "ERR Invalid arguments specified for command"),
    ] {
        assert_eq!(answer(call), Err(Reply::error(expected)), "{call}");
    }
    // A script may do without keys.
    assert_eq!(answer("EVAL s 2 k"), Ok(Reply::Array(Vec::new())));
}

#[test]
fn one_range_covers_the_keys_of_all_groups_as_in_redis() {
    for (keys, expected) in [
        (&[][..], (0, 0, 0)),
        (&[range(1, 1, 1, "RO")], (1, 2, 1)),
        (&[range(1, -1, 2, "OW")], (1, -1, 2)),
        (&[range(1, -2, 1, "RW")], (1, -2, 1)),
        (&[key(1, "RW"), key(2, "OW")], (1, 2, 1)),
        (&[key(2, "OW"), keys_from(3, "RO")], (2, -1, 1)),
        (&[key(1, "OW"), counted(2, "RO")], (1, 1, 1)),
        (&[counted(1, "RO")], (0, 0, 0)),
    ] {
        assert_eq!(key_range(keys), expected);
    }
}

#[test]
fn the_flags_write_and_readonly_follow_the_command() {
    let others = ["DBSIZE", "FLUSHALL", "FLUSHDB", "KEYS *", "RANDOMKEY", "SCAN 0", "SWAPDB 0 1"];
    let calls = || ACCESS.iter().map(|(call, _)| *call).chain(others).chain(["KEYRANGE - +"]);
    // True if the store gets a write.
    let writes = |spec: &'static CommandSpec, call: &str| {
        with_words(call, |args| match spec.handler {
            Handler::Store(parse) if lookup(TABLE, args.at(0))?.named(args).name == spec.name => {
                Some(parse(args).expect("the call is valid").command.is_write())
            }
            _ => None,
        })
    };
    let differs = |spec: &&'static CommandSpec| {
        let writes: Vec<bool> = calls().filter_map(|call| writes(spec, call)).collect();
        assert_eq!(writes.is_empty(), !matches!(spec.handler, Handler::Store(_)), "{}", spec.name);
        !writes.is_empty()
            && (spec.has_flag("write"), spec.has_flag("readonly"))
                != (writes.contains(&true), !writes.contains(&true))
    };
    let names: Vec<_> = all(TABLE).filter(differs).map(|spec| spec.name).collect();
    // RESTORE gets no value that it takes.
    assert_eq!(names, ["restore"]);
}

#[test]
fn every_command_with_keys_is_compared() {
    let is_compared = |spec: &CommandSpec| {
        let name = spec.name.replace('|', " ").to_ascii_uppercase();
        ACCESS.iter().any(|(call, _)| call.starts_with(&format!("{name} ")))
    };
    for spec in all(TABLE).filter(|spec| !spec.keys.is_empty() && spec.channels.is_none()) {
        assert!(is_compared(spec), "{}", spec.name);
    }
}

#[test]
fn all_keys_of_every_command_get_their_database() {
    let limits = Limits::default();
    // MOVE has a second database.
    for (call, _) in ACCESS.iter().filter(|(call, _)| !call.starts_with("MOVE")) {
        let keys_in = |database| {
            with_words(call, |args| {
                let spec = lookup(TABLE, args.at(0))?.named(args);
                let (scope, mut names) =
                    (Scope { database, limits: &limits, log: Level::NEWEST }, Vec::new());
                let mut keys = Vec::new();
                let parsed = read_in(spec, args, scope, &mut names).ok()?;
                parsed.command.for_each_key(&mut |key| keys.push(key.to_vec()));
                Some(keys)
            })
        };
        let qualified =
            |keys: Vec<Vec<u8>>| keys.iter().map(|key| Database(3).qualify(key)).collect();
        assert_eq!(keys_in(Database(3)), keys_in(Database::ZERO).map(qualified), "{call}");
    }
}
