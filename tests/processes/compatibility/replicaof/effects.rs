//! The commands that real replicas get: they cannot differ there, and grow only with the change.

use nodesync::rng::Rng;
use rustix::process::Signal;

use super::empty_cluster;
use super::psync::{FEED, assert_follows, start_replica, syncs};
use crate::common::client::{Resp, ask};
use crate::common::cluster::Node;
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::compatibility::transfer::sample::say;
use crate::storage::tiering::helpers::{assert_no_blocking_reads, await_info, cold_cluster};

/// Smaller than each large value of these tests.
const SMALL_FEED: [&str; 2] = ["--feed-memory", "1mb"];

/// Waits until this many milliseconds have passed in the log.
fn let_time_pass(client: &mut Resp, millis: u64) {
    say(client, &format!("SET clock 1 PX {millis}"));
    eventually("the time passes", SOON, || client.get("clock").is_none().then_some(()));
}

/// Starts each server as a replica of the node, and waits for its full copy.
fn start_replicas(node: &Node) -> Vec<Redis> {
    let replicas = Vec::from_iter(Program::all().iter().map(|it| start_replica(it, node)));
    replicas.iter().for_each(|replica| assert_follows(replica, node));
    replicas
}

/// Runs the lines. Each replica must be equal afterwards, from few bytes and no further copy.
#[track_caller]
fn assert_cheap(node: &Node, replicas: &[Redis], lines: &str) {
    let received =
        |replica: &Redis| -> u64 { replica.resp().info("slave_repl_offset").parse().unwrap() };
    let (before, [copies, _]) = (Vec::from_iter(replicas.iter().map(received)), syncs(node));
    say(&mut node.resp(), lines);
    for (replica, before) in replicas.iter().zip(before) {
        assert_follows(replica, node);
        assert_eq!(syncs(node)[0], copies, "{lines}");
        let bytes = received(replica) - before;
        assert!(bytes < 20_000, "{bytes} bytes for {lines}");
    }
}

fn each(numbers: std::ops::Range<usize>, line: impl Fn(usize) -> String) -> String {
    Vec::from_iter(numbers.map(line)).join(", ")
}

#[test]
fn removals_take_the_same_elements_in_each_version_and_encoding() {
    let _shared = shared();
    let cluster = empty_cluster(1, &FEED);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    let (replicas, mut rng) = (start_replicas(node), Rng::new(1));
    // Redis keeps up to 128 members in a listpack, and more in a skip list.
    for (key, count) in [5, 20, 100, 300].repeat(5).into_iter().enumerate() {
        let members = (0..count).map(|it| format!("{} {it:03}", rng.below(9)));
        let members = Vec::from_iter(members).join(" ");
        say(client, &format!("ZADD z{key} {members}"));
        say(client, &format!("ZREMRANGEBYLEX z{key} [{:03} ({:03}", count / 4, count / 2));
    }
    say(client, &format!("RPUSH list a b a, LREM list {} a", i64::MIN));
    replicas.iter().for_each(|replica| assert_follows(replica, node));
}

#[test]
fn a_replica_that_applies_changes_after_the_former_expiry_loses_nothing() {
    let _shared = shared();
    for program in Program::all() {
        let cluster = empty_cluster(1, &FEED);
        let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
        let replica = start_replica(&program, node);
        assert_follows(&replica, node);
        replica.process.signal(Signal::STOP);
        // Nothing expires within a transaction.
        say(client, "MULTI, SETRANGE a 900 x, PEXPIRE a 50, APPEND a y, COPY a b, RENAME b c");
        say(client, "MOVE c 1, SWAPDB 0 1, PERSIST c, SWAPDB 0 1, PEXPIRE a 900000");
        say(client, "RPUSH l a, PEXPIRE l 50, RPUSH l b, PERSIST l");
        // A long value takes a hash out of its listpack.
        for (key, len) in [("short", 1), ("long", 100)] {
            if !program.has_field_expiries() {
                break;
            }
            say(client, &format!("HSET h a {} b 2 c 3 d 4 e 5 f 6", "x".repeat(len)));
            say(client, &format!("HPEXPIRE h 50 FIELDS 6 a b c d e f, COPY h {key}, DEL h"));
            say(client, &format!("HPERSIST {key} FIELDS 1 a, HGETEX {key} PERSIST FIELDS 1 b"));
            say(client, &format!("HSET {key} c 7, HDEL {key} d, HINCRBY {key} e 1"));
            say(client, &format!("HEXPIRE {key} 900 FIELDS 2 e f"));
        }
        say(client, "EXEC");
        let_time_pass(client, 50);
        replica.process.signal(Signal::CONT);
        assert_follows(&replica, node);
    }
}

#[test]
fn a_small_change_of_a_large_value_sends_few_bytes_through_a_smaller_feed() {
    let _shared = shared();
    let cluster = empty_cluster(1, &SMALL_FEED);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    say(client, "SETRANGE bits 3000000 x, SETRANGE flat 30000 x");
    let fill = "for i = 1, 2000 do redis.call('RPUSH', 'list', string.rep('x', 999) .. i) \
        redis.call('PFADD', 'counter', i, -i) redis.call('SET', 'key' .. i, i) end";
    assert!(client.call(&["EVAL", fill, "0"]).unwrap().error().is_none());
    let replicas = start_replicas(node);
    let bits = |first| each(first..first + 30, |bit| format!("SETBIT bits {} 1", 99_999 * bit));
    let strings = ["bits", "flat"].map(|key| {
        format!(
            "SETRANGE {key} 7 ab, APPEND {key} cd, BITFIELD {key} SET u8 3 255 INCRBY i64 9999 5, \
             EXPIRE {key} 900, GETEX {key} PERSIST, GETEX {key} EX 900, PERSIST {key}"
        )
    });
    assert_cheap(node, &replicas, &format!("{}, {}", bits(0), strings.join(", ")));
    // So many versions of the string exceed the memory for the changes of one entry.
    assert_cheap(node, &replicas, &format!("MULTI, {}, EXEC", bits(30)));
    let script = "redis.call('SETBIT','bits',5,1);redis.call('APPEND','bits','x');\
        redis.call('RENAME','bits','b');redis.call('COPY','b','bits');redis.call('DEL','b')";
    assert_cheap(node, &replicas, &format!("EVAL {script} 0"));
    let moves = ["bits", "list"].map(|key| {
        format!("RENAME {key} a, RENAMENX a {key}, COPY {key} a DB 2 REPLACE, MOVE {key} 1")
    });
    assert_cheap(node, &replicas, &format!("{}, SWAPDB 0 1, SWAPDB 1 2", moves.join(", ")));

    // PFCOUNT leaves its result in the replica's string. The next PFADD must void that.
    for round in 0..2 {
        let added = each(0..30, |number| format!("PFADD counter {round}:{number}"));
        assert_cheap(node, &replicas, &format!("SELECT 2, {added}"));
        let count = |mut client: Resp| {
            say(&mut client, "SELECT 2");
            ask(&mut client, "PFCOUNT counter")
        };
        replicas.iter().for_each(|replica| assert_eq!(count(replica.resp()), count(node.resp())));
    }
    assert!(node.info_number("used_memory_feed") <= 1 << 20);
}

#[test]
fn a_cold_value_is_not_sent_for_a_small_change() {
    let _shared = shared();
    let cluster = cold_cluster(1, &SMALL_FEED);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    let fill = "redis.call('SET', 'text', string.rep('x', 2000000)) \
        for i = 1, 2000 do redis.call('RPUSH', 'list', string.rep('x', 999) .. i) end";
    assert!(client.call(&["EVAL", fill, "0"]).unwrap().error().is_none());
    let replicas = start_replicas(node);
    for lines in ["SETBIT text 0 1, RENAME list l", "EXPIRE text 900, COPY l list", "SWAPDB 0 1"] {
        await_info(node, "cold_bytes", 3_500_000);
        assert_cheap(node, &replicas, lines);
    }
    assert_no_blocking_reads(node);
}

#[test]
fn random_patches_moves_and_swaps_leave_each_replica_equal() {
    let _shared = shared();
    // The feed holds a whole round, so that no replica falls behind.
    let cluster = empty_cluster(1, &["--feed-memory", "256mb"]);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    let (replicas, mut rng) = (start_replicas(node), Rng::new(2));
    for _ in 0..6 {
        for _ in 0..400 {
            // Some lines fail, for a missing key or another type.
            ask(client, &random_line(&mut rng));
        }
        let_time_pass(client, 5);
        replicas.iter().for_each(|replica| assert_follows(replica, node));
    }
    assert_eq!(syncs(node)[0], replicas.len() as u64);
}

fn random_line(rng: &mut Rng) -> String {
    let [key, other, database, second] = [4, 4, 3, 3].map(|bound| rng.below(bound));
    // Strings that are sent whole, that are flat, and that are in chunks.
    let len = [400, 3_000, 200_000][rng.below(3) as usize];
    let (at, bit) = (rng.below(len), rng.below(8 * len));
    let text = rng.bits().to_string().repeat([1, 9, 4_000][rng.below(3) as usize]);
    match rng.below(16) {
        0 => format!("SETRANGE {key} {at} {text}"),
        1 => format!("APPEND {key} {text}"),
        2 | 3 => format!("SETBIT {key} {bit} {}", at % 2),
        4 => format!("BITFIELD {key} SET i64 {at} -7 OVERFLOW FAIL INCRBY u3 {bit} {}", at % 12),
        5 => format!("PFADD {key} {}", each(0..at as usize % 300, |it| format!("{bit}:{it}"))),
        6 => format!("RPUSH {key} {at}"),
        7 | 8 => format!("PEXPIRE {key} {}", [1, 2, 5, 900_000][other as usize]),
        9 => format!("GETEX {key} PERSIST"),
        10 => format!("RENAME {key} {other}"),
        11 => format!("COPY {key} {other} DB {database} REPLACE"),
        12 => format!("MOVE {key} {database}"),
        13 => format!("SWAPDB {database} {second}"),
        14 => format!("SELECT {database}"),
        _ => format!("DEL {key}"),
    }
}
