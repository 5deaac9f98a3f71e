//! How other stores with tiering have lost data, brought it back, or kept it for ever.

use std::fs;
use std::ops::Range;
use std::thread;

use super::helpers::{
    VALUE_LEN, assert_filled, assert_no_blocking_reads, await_cold, await_info, cold_cluster,
    files, fill, key, noise, send_all, value,
};
use crate::common::client::{Reply, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};
use crate::storage::key_files::await_level;

const KEYS: usize = 100;

/// Commands that add an element `#` to a value of each shape, and commands that read the value.
const SHAPES: [(&str, &str); 6] = [
    ("RPUSH list #", "LRANGE list 0 -1"),
    ("HSET hash # 1", "HGETALL hash"),
    ("SADD set #", "SORT_RO set ALPHA"),
    ("ZADD zset 1 #", "ZRANGE zset 0 -1"),
    ("XADD stream * field #", "XRANGE stream - +"),
    ("APPEND text #", "GET text"),
];

fn restart(node: &mut Node) {
    node.kill();
    node.start();
    node.wait_until_ready();
}

/// Writes keys, and waits for a snapshot that has them.
fn snapshot_after_writing(node: &Node, numbers: Range<usize>) {
    let index = node.info_number("raft_applied_index");
    fill(node, numbers);
    await_info(node, "snapshot_index", index + 1);
}

fn value_file_bytes(node: &Node) -> u64 {
    // A file may go between the two calls.
    files(node, "values").iter().filter_map(|it| fs::metadata(it).ok()).map(|it| it.len()).sum()
}

fn get_all(node: &Node) -> Vec<Reply> {
    let requests = Vec::from_iter((0..KEYS).map(|it| vec!["GET".to_string(), key(it)]));
    node.resp().pipeline(&requests).unwrap()
}

#[test]
fn no_value_comes_back_after_flushall_during_offloading() {
    const ROUNDS: usize = 4;
    let _shared = shared();
    let mut cluster = cold_cluster(1, &[]);
    let node = &mut cluster.nodes[0];
    // Each second key is written again, with another value of the same length.
    let after_flush = |number: usize| match number % 2 {
        0 => Reply::Bulk(value(KEYS + number).into()),
        _ => Reply::Nil,
    };
    let expected = Vec::from_iter((0..KEYS).map(after_flush));
    for round in 0..ROUNDS {
        // The flush meets cold values, values on their way to the disk, and reads in flight.
        fill(node, 0..KEYS);
        await_cold(node, KEYS);
        thread::scope(|scope| {
            let reader = scope.spawn(|| get_all(node));
            fill(node, KEYS / 2..KEYS);
            let sets =
                (0..KEYS).step_by(2).map(|it| format!("SET {} {}", key(it), value(KEYS + it)));
            let flush = ["FLUSHALL SYNC", "FLUSHALL ASYNC"][round % 2].to_string();
            send_all(node, [flush].into_iter().chain(sets));
            for (number, reply) in reader.join().unwrap().into_iter().enumerate() {
                let is_right =
                    reply == *value(number) || reply == Reply::Nil || reply == expected[number];
                assert!(is_right, "{}: {reply:?}", key(number));
            }
        });
        await_cold(node, KEYS / 2);
        assert_eq!(get_all(node), expected, "round {round}");
    }
    assert_no_blocking_reads(node);
    restart(node);
    assert_eq!(get_all(node), expected);
    assert_eq!(ask(&mut node.resp(), "DBSIZE").number(), Some(KEYS as u64 / 2));
}

#[test]
fn untouched_keys_survive_a_restart_and_two_snapshots() {
    let _shared = shared();
    let mut cluster = cold_cluster(1, &[]);
    let node = &mut cluster.nodes[0];
    let read_shapes = |node: &Node| SHAPES.map(|(_, read)| ask(&mut node.resp(), read));
    for (add, _) in SHAPES {
        send_all(node, (0..KEYS).map(|it| add.replace('#', &value(it))));
    }
    let shapes = read_shapes(node);
    assert!(shapes.iter().all(|reply| reply.error().is_none()), "{shapes:?}");
    // Each untouched key lies between two that become garbage, so its file is worth collecting.
    let mixed = (0..KEYS).flat_map(|it| [it, KEYS + it, 2 * KEYS + it]);
    send_all(node, mixed.map(|it| format!("SET {} {}", key(it), value(it))));
    await_cold(node, 3 * KEYS);

    restart(node);
    snapshot_after_writing(node, KEYS..3 * KEYS);
    snapshot_after_writing(node, KEYS..3 * KEYS);
    let assert_untouched = |node: &Node| {
        assert_filled(node, 0..KEYS);
        assert_eq!(read_shapes(node), shapes);
        assert_no_blocking_reads(node);
    };
    assert_untouched(node);
    restart(node);
    assert_untouched(node);
    // Without tiering.
    node.env.clear();
    restart(node);
    assert_untouched(node);
}

#[test]
fn expired_values_leave_the_disk_of_an_idle_node() {
    const LEN: usize = 20_000;
    const COUNT: usize = 1_000;
    let _shared = shared();
    // Forced cold would hide the fault: it takes a snapshot after each deletion.
    let cluster = Cluster::start(1, &["--maxmemory", "16mb", "--maxdisk", "1gb"]);
    let node = &cluster.nodes[0];
    await_level(node, 9);
    fill(node, 0..KEYS);
    let long = noise(0, LEN);
    send_all(node, (0..COUNT).map(|it| format!("SET expiring:{it} {long}")));
    let is_on_disk = || value_file_bytes(node) >= (COUNT * LEN / 4) as u64;
    eventually("the values reach the disk", SOON, || is_on_disk().then_some(()));
    send_all(node, (0..COUNT).map(|it| format!("PEXPIRE expiring:{it} 1000")));

    let has_shrunk = || value_file_bytes(node) <= (COUNT * LEN / 10 + KEYS * VALUE_LEN) as u64;
    eventually("the expired values leave the disk", 4 * SOON, || has_shrunk().then_some(()));
    assert_filled(node, 0..KEYS);
}

/// Kills a node whose values are cold, and removes its value files.
fn lose_value_files(node: &mut Node) {
    await_cold(node, KEYS);
    // Otherwise a start could replay the values: the log records a snapshot after the demotion.
    snapshot_after_writing(node, KEYS..KEYS + 1);
    node.resp().set("synced", "yes");
    node.kill();
    files(node, "values").iter().for_each(|file| fs::remove_file(file).unwrap());
    node.start();
}

#[test]
fn the_keys_of_a_missing_file_give_errors_and_can_be_replaced() {
    let _shared = shared();
    let mut cluster = cold_cluster(1, &[]);
    let node = &mut cluster.nodes[0];
    fill(node, 0..KEYS);
    lose_value_files(node);
    eventually("the node leads", SOON, || node.leader());
    let client = &mut node.resp();
    eventually("the node serves", SOON, || ask(client, "SET key:0 new").is_ok().then_some(()));

    let script = "EVAL return(redis.call('GET',KEYS[1])) 1 key:1";
    for line in ["GET key:1", "GETRANGE key:1 0 1", "APPEND key:1 x", "DUMP key:1", script] {
        let reply = ask(client, line);
        assert!(reply.error().is_some_and(|it| it.starts_with("IOERR ")), "{line}: {reply:?}");
    }
    let mixed = [vec!["INCR", "n"], vec!["APPEND", "key:1", "x"], vec!["INCR", "n"]];
    let replies = client.pipeline(&mixed).unwrap();
    assert!(replies[1].error().is_some() && replies[2] == Reply::Integer(2), "{replies:?}");
    assert_eq!(ask(client, "EXISTS key:1"), Reply::Integer(1));
    assert_eq!(ask(client, "DEL key:1"), Reply::Integer(1));
    assert_eq!((client.get("key:0").as_deref(), client.get("key:1")), (Some("new"), None));
    await_info(node, "damaged_keys", 1);
    // Snapshots go on.
    snapshot_after_writing(node, 0..KEYS / 2);
    assert_filled(node, 0..KEYS / 2);
}

#[test]
fn the_keys_of_a_missing_file_come_back_from_a_peer() {
    let _shared = shared();
    let mut cluster = cold_cluster(3, &[]);
    let node = &mut cluster.nodes[0];
    fill(node, 0..KEYS);
    lose_value_files(node);
    node.wait_until_ready();
    eventually("all keys are healed", 4 * SOON, || {
        let replies = get_all(node);
        for (number, reply) in replies.iter().enumerate() {
            let is_right = *reply == *value(number) || reply.error().is_some();
            assert!(is_right, "{}: {reply:?}", key(number));
        }
        replies.iter().all(|reply| reply.error().is_none()).then_some(())
    });
}
