//! Values of all types go from a real Redis into a cluster, through both forms of an export, and
//! back into a Redis. Another Redis repeats the changes of a cluster. Redis's own digests say
//! whether the values are still the same.

mod carry;
mod compare;
mod documents;
mod files;
mod following;
mod indexes;
mod json_lines;
mod long_values;
mod module_proxy;
mod pending;
pub mod sample;
#[path = "../../../inputs/rdb/series_file.rs"]
mod series_file;
mod sources;
mod time_series;
mod way_back;

use std::fs;
use std::io::Write as _;
use std::path::Path;

use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::Cluster;
use crate::common::tool::run;
use crate::common::{Port, SOON, eventually, shared};
use crate::compatibility::redis_twin::start_redis;
use nodesync::client::Client;
use nodesync::rng::Rng;

/// The numbers of elements of values.
const COUNTS: [u64; 5] = [1, 5, 100, 2_000, 30_000];

const DIGESTS: [&str; 2] = ["--enable-debug-command", "yes"];

/// Words of bytes that are no text, numbers, and a long one now and then.
fn word(rng: &mut Rng, number: u64) -> Vec<u8> {
    let len = if rng.chance(1, 200) { 3_000 } else { rng.below(20) as usize };
    match rng.below(3) {
        0 => number.to_string().into_bytes(),
        1 => [format!("{number} ").into_bytes(), "ä".repeat(len).into_bytes()].concat(),
        _ => [number.to_string().into_bytes(), vec![0xff; len]].concat(),
    }
}

fn score(rng: &mut Rng) -> String {
    match rng.below(20) {
        0 => "inf".into(),
        1 => "-inf".into(),
        2..6 => rng.below(50).to_string(),
        6 => format!("{:e}", rng.bits() as f64 * 1e200),
        _ => (f64::from_bits(rng.bits() >> 12 | 1023 << 52) - 1.5).to_string(),
    }
}

/// Fills a Redis; returns the keys.
fn fill(redis: &mut Resp) -> Vec<String> {
    let (mut rng, mut keys) = (Rng::new(5), Vec::new());
    for name in ["SET", "RPUSH", "HSET", "SADD", "ZADD"] {
        for count in COUNTS {
            let key = format!("{name}:{count}");
            let mut words = vec![name.as_bytes().to_vec(), key.clone().into_bytes()];
            for number in 0..if name == "SET" { 1 } else { count } {
                if name == "ZADD" {
                    words.push(score(&mut rng).into_bytes());
                }
                words.push(word(&mut rng, number));
                if name == "HSET" {
                    words.push(word(&mut rng, number));
                }
            }
            assert!(redis.call(&words).unwrap().error().is_none());
            if rng.chance(1, 2) {
                ask(redis, &format!("PEXPIREAT {key} {}", 4_000_000_500_000 + count));
            }
            keys.push(key);
        }
    }
    keys
}

/// The digest and the deadline of each key. An import counts deadlines from the time that is left,
/// so they differ by some milliseconds.
fn digests(redis: &mut Resp, keys: &[String]) -> Vec<(Reply, Option<u64>)> {
    let digest = |key: &String| {
        let digest = ask(redis, &format!("DEBUG DIGEST-VALUE {key}"));
        assert!(digest.error().is_none(), "{digest:?}");
        let deadline = ask(redis, &format!("PEXPIRETIME {key}")).number();
        (digest, deadline.map(|at| at / 1_000_000))
    };
    keys.iter().map(digest).collect()
}

/// Commands that change three keys of each type. `#` stands for a random word, `@` for a number.
const CHANGES: &str = "RPUSH l@ # # #|LPUSH l@ # #|LPUSHX l@ #|RPOP l@|LPOP l@ 2|LSET l@ 1 #|\
    LINSERT l@ BEFORE # #|LREM l@ 1 #|LTRIM l@ 0 300|LMOVE l@ l@ LEFT RIGHT|LMPOP 2 l1 l2 RIGHT|\
    HSET h@ # # # #|HSET h@ # # # #|HSETNX h@ # #|HINCRBY h@ n@ @|HINCRBYFLOAT h@ f 0.1|\
    HDEL h@ # #|SADD s@ # # # #|SADD s@ # # # #|SREM s@ # #|SPOP s@|SPOP s@ 3|SMOVE s@ s@ #|\
    SUNIONSTORE s@ s1 s2|SDIFFSTORE s@ s1 s2|ZADD z@ @ # 1.@ # inf #|ZADD z@ XX GT CH @ # 2 #|\
    ZINCRBY z@ 0.@ #|ZREM z@ # #|ZPOPMIN z@|ZPOPMAX z@ 2|ZREMRANGEBYSCORE z@ (1 1.5|\
    ZREMRANGEBYRANK z@ 0 1|ZRANGESTORE z@ z@ 0 40|ZUNIONSTORE z@ 2 z1 s1 WEIGHTS 2 3|\
    SET t@ #|APPEND t@ #|INCR n@|SET t@ # EX 9000|DEL l@ t@|RENAME s@ s@|COPY h@ h@ REPLACE|\
    COPY z@ z@ REPLACE|EXPIRE h@ 9000|PERSIST h@|EXPIRE l@ 9000|RENAME l@ l@";

fn random_change(rng: &mut Rng) -> Vec<String> {
    let changes: Vec<&str> = CHANGES.split('|').collect();
    let form = changes[rng.below(changes.len() as u64) as usize];
    let word = |word: &str| match word {
        "#" => format!("word {}", rng.below(900)),
        word => word.replace('@', &(1 + rng.below(3)).to_string()),
    };
    form.split(' ').map(word).collect()
}

#[test]
fn a_redis_that_repeats_all_changes_has_equal_values() {
    let _shared = shared();
    let (Some((_first, first)), Some((_second, second))) =
        (start_redis(&DIGESTS), start_redis(&DIGESTS))
    else {
        return;
    };
    let cluster = Cluster::start(1, &["--feed-memory", "64mb"]);
    let node = &cluster.nodes[0];
    assert!(node.resp().call(&["FLUSHALL"]).unwrap().is_ok());
    let client = Client::connect(format!("127.0.0.1:{}", node.port)).unwrap();
    let mut changes = client.changes(None).unwrap().with_commands();
    let (mut rng, mut source) = (Rng::new(11), node.resp());
    for _ in 0..200 {
        let commands: Vec<_> = (0..50).map(|_| random_change(&mut rng)).collect();
        source.pipeline(&commands).unwrap();
    }
    // A value of several megabytes comes in parts.
    let long: Vec<String> = (0..90_000).map(|number| format!("{number:050}")).collect();
    let words = ["RPUSH", "long"].into_iter().chain(long.iter().map(String::as_str));
    assert_eq!(source.call(&words.collect::<Vec<_>>()).unwrap(), Reply::Integer(90_000));
    assert!(ask(&mut source, "RENAME long renamed").is_ok());
    assert!(ask(&mut source, "SET last 1").is_ok());

    let (mut copy, mut parts) = (Resp::connect(first.number).unwrap(), 0);
    while let Some(change) = changes.next() {
        let change = change.unwrap();
        for words in changes.commands() {
            let reply = copy.call(words).unwrap();
            assert!(reply.error().is_none(), "{change:?}: {reply:?}");
        }
        parts += u32::from(change.event == "rename_to" && change.key == Some(b"renamed".into()));
        if change.key == Some(b"last".into()) {
            break;
        }
    }
    assert!(parts > 3, "{parts} parts");
    let file = cluster.scratch.path().join("keys");
    let (from, path) = (format!("--from 127.0.0.1:{}", node.port), file.display());
    assert_eq!(run(&format!("export {from} --form resp {path}")).0, Some(0));
    pipe(&file, &second);
    let mut exported = Resp::connect(second.number).unwrap();
    let Reply::Array(keys) = ask(&mut exported, "KEYS *") else { panic!("no list") };
    assert!(keys.len() > 12);
    assert_eq!(ask(&mut copy, "DBSIZE"), Reply::Integer(keys.len() as i64));
    let text = |key| match key {
        Reply::Bulk(key) => String::from_utf8(key).unwrap(),
        other => panic!("{other:?}"),
    };
    let keys: Vec<String> = keys.into_iter().map(text).collect();
    let [copied, expected] = [&mut copy, &mut exported].map(|redis| digests(redis, &keys));
    for (key, (copied, expected)) in keys.iter().zip(copied.iter().zip(&expected)) {
        assert_eq!(copied, expected, "{key}");
    }
}

/// Sends the commands of an export to a Redis, as `redis-cli --pipe` does.
fn pipe(file: &Path, port: &Port) {
    let mut target = Resp::connect(port.number).unwrap();
    let commands = [fs::read(file).unwrap(), request(&["ECHO", "end"])].concat();
    let mut sender = target.stream().try_clone().unwrap();
    let sending = std::thread::spawn(move || sender.write_all(&commands).unwrap());
    loop {
        let reply = target.receive().unwrap();
        assert!(reply.error().is_none(), "{reply:?}");
        if reply == Reply::Bulk(b"end".to_vec()) {
            return sending.join().unwrap();
        }
    }
}

#[test]
fn all_types_go_from_a_redis_through_a_cluster_into_another_one_unchanged() {
    let _shared = shared();
    let (Some((_source, source)), Some((_copy, copy))) =
        (start_redis(&DIGESTS), start_redis(&DIGESTS))
    else {
        return;
    };
    let mut redis = Resp::connect(source.number).unwrap();
    let mut keys = fill(&mut redis);
    ask(&mut redis, "XADD stream * field value");
    keys.push("stream".into());
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let to = format!("import --to 127.0.0.1:{}", node.port);
    // The test cluster has written a key of its own.
    assert!(node.resp().call(&["FLUSHALL"]).unwrap().is_ok());
    let (code, _, lines) = run(&format!("{to} --from-redis 127.0.0.1:{}", source.number));
    assert_eq!(code, Some(0), "{lines}");
    assert!(lines.starts_with("imported 26 of 26 keys\n"), "{lines}");
    let expected = digests(&mut redis, &keys);
    let file = cluster.scratch.path().join("keys");
    for form in ["json", "resp", "resp"] {
        let (from, path) = (format!("--from 127.0.0.1:{}", node.port), file.display());
        let (code, _, lines) = run(&format!("export {from} --form {form} {path}"));
        assert_eq!((code, lines.trim_end()), (Some(0), "exported 26 keys"));
        assert!(node.resp().call(&["FLUSHALL"]).unwrap().is_ok());
        for kept in [0, 26] {
            let (code, _, lines) = run(&format!("{to} --keep {path}"));
            assert_eq!(code, Some(0), "{lines}");
            assert_eq!(lines.matches("skipped in database").count(), kept, "{lines}");
            let summary = format!("imported {} of 26 keys", 26 - kept);
            assert_eq!(lines.lines().nth(kept), Some(&*summary), "{lines}");
        }
    }
    pipe(&file, &copy);
    let mut redis = Resp::connect(copy.number).unwrap();
    let moved = digests(&mut redis, &keys);
    for (key, (moved, expected)) in keys.iter().zip(moved.iter().zip(&expected)) {
        assert_eq!(moved, expected, "{key}");
    }
}

/// The leader dies while a list comes in many parts. Each must be there once, and in order.
#[test]
fn an_import_survives_the_leader_with_every_element_once() {
    const PARTS: usize = 400;
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let file = cluster.scratch.path().join("list");
    let names: Vec<String> = (0..PARTS * 10).map(|number| format!("job {number}")).collect();
    let part = |(number, part): (usize, &[String])| {
        let more = number + 1 < PARTS;
        format!("{{\"key\":\"jobs\",\"type\":\"list\",\"value\":{part:?},\"more\":{more}}}\n")
    };
    fs::write(&file, names.chunks(10).enumerate().map(part).collect::<String>()).unwrap();
    let line = format!("import --to 127.0.0.1:{} {}", cluster.nodes[0].port, file.display());
    let mut client = cluster.nodes[1].resp();
    assert!(ask(&mut client, "FLUSHALL").is_ok());
    let importing = std::thread::spawn(move || run(&line));
    eventually("the import has begun", SOON, || match ask(&mut client, "KEYS jobs:import:*") {
        Reply::Array(keys) if !keys.is_empty() => Some(()),
        _ => None,
    });
    cluster.nodes[2].kill();
    let (code, _, lines) = importing.join().unwrap();
    assert_eq!((code, lines.trim_end()), (Some(0), "imported 1 of 1 key"));
    let expected = names.into_iter().map(|name| Reply::Bulk(name.into())).collect();
    assert_eq!(ask(&mut client, "LRANGE jobs 0 -1"), Reply::Array(expected));
    assert_eq!(ask(&mut client, "DBSIZE"), Reply::Integer(1));
}
