//! A move changes no key: values of all types and sizes, deadlines, and eventual writes stay.

use super::{Side, ask, expect, slot_of};
use crate::common::client::{Reply, Resp};
use crate::common::groups::{ALL, Groups, UPPER, key_in};
use crate::common::{SOON, eventually, shared};
use crate::data::changes::changes;

/// Commands that make a key of each type, and that read it. All keys share the slot of `{a}`.
const TYPES: [(&str, &str); 6] = [
    ("SET {a}text value PXAT 4000000000123", "PEXPIRETIME {a}text"),
    ("INCRBY {a}number 7", "GET {a}number"),
    ("HSET {a}hash f 1 g 2", "HMGET {a}hash f g"),
    ("SADD {a}set 3 1 2", "SMEMBERS {a}set"),
    ("ZADD {a}sorted 1.5 x -inf y", "ZRANGE {a}sorted 0 -1 WITHSCORES"),
    ("PEXPIREAT {a}hash 4000000000456", "PEXPIRETIME {a}hash"),
];

#[test]
fn values_and_deadlines_survive_a_move_there_and_back() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &[]);
    let client = &mut groups.node(1).resp();
    for database in ["SELECT 5", "SELECT 0"] {
        expect(client, database, "+OK");
        TYPES.iter().for_each(|(write, _)| assert_eq!(ask(client, write).error(), None));
    }
    // Both are longer than an entry of the copy.
    client.set("{a}long", &"0123456789".repeat(500_000));
    let elements = (0..20_000).map(|number| format!("element-number-{number}"));
    let push: Vec<String> =
        ["RPUSH".into(), "{a}list".into()].into_iter().chain(elements).collect();
    assert_eq!(client.call(&push).unwrap(), Reply::Integer(20_000));
    let before = read_all(client);
    for (from, to) in [(1, 2), (2, 1)] {
        expect(client, "SET {a}brief value PX 300", "+OK");
        groups.move_slots(slot_of("a"), to);
        assert!(read_all(&mut groups.node(from).resp()) == before, "after the move to {to}");
        // The new owner must also remove the key, without a client's look at it.
        let keys = || groups.row(1).keys + groups.row(2).keys;
        eventually("the brief key expires", SOON, || (keys() == 13).then_some(()));
    }
}

fn read_all(client: &mut Resp) -> Vec<Reply> {
    let mut replies = Vec::new();
    for database in ["SELECT 5", "SELECT 0"] {
        expect(client, database, "+OK");
        replies.extend(TYPES.iter().map(|(_, read)| ask(client, read)));
    }
    replies.extend(["GET {a}long", "LRANGE {a}list 0 -1"].map(|line| ask(client, line)));
    assert!(replies.iter().all(|reply| reply.error().is_none()), "{replies:?}");
    replies
}

#[test]
fn eventual_sessions_read_their_writes_in_both_groups_and_over_a_move() {
    let _shared = shared();
    // The follower's writes wait in its outbox, which a move must drain.
    let groups = Groups::halved([2, 1], &[]);
    for side in Side::both(&groups) {
        let (client, own, foreign) = (&mut side.node.resp(), side.own("a"), side.foreign("a"));
        expect(client, "CONSISTENCY eventual", "+OK");
        client.set(&own, "own");
        client.set(&foreign, "foreign");
        // The write to the other group was a strong one.
        expect(&mut side.other.resp(), &format!("GET {foreign}"), r#""foreign""#);
        expect(client, &format!("MGET {own} {foreign}"), r#"["own", "foreign"]"#);
        expect(client, &format!("DEL {own} {foreign} missing"), ":2");
        expect(client, &format!("EXISTS {own} {foreign}"), ":0");
    }

    let (client, key) = (&mut groups.node(1).resp(), key_in(UPPER, "moving"));
    expect(client, "CONSISTENCY eventual", "+OK");
    let mut written = 0;
    for (from, to) in [(2, 1), (1, 2), (2, 1)] {
        groups.order(slot_of(&key), to, &[]);
        let mut has_moved = false;
        while !has_moved {
            has_moved = !groups.row(from).owns(&slot_of(&key));
            for _ in 0..10 {
                written += 1;
                client.set(&key, &written.to_string());
                assert_eq!(client.get(&key), Some(written.to_string()));
            }
        }
        groups.wait_until_owned(slot_of(&key), to);
    }
    let (strong, last) = (&mut groups.node(2).resp(), Some(written.to_string()));
    eventually("the last write is in the log", SOON, || (strong.get(&key) == last).then_some(()));
}

#[test]
fn a_large_hash_under_writes_moves_alone_and_its_fields_travel_once() {
    const FIELDS: usize = 100_000;
    const CHUNK_BYTES: usize = 256 << 10;
    let _shared = shared();
    let groups = Groups::start([1, 1], &["--feed-memory", "1mb"]);
    let (client, key) = (&mut groups.node(1).resp(), key_in(100..=100, "hash"));
    // So many small keys hide the hash in the mean.
    super::fill(client, 5_000);
    let value = "v".repeat(100);
    for first in (0..FIELDS).step_by(5_000) {
        let fields = (first..first + 5_000).flat_map(|it| [it.to_string(), value.clone()]);
        let words: Vec<String> = ["HSET".into(), key.clone()].into_iter().chain(fields).collect();
        assert_eq!(client.call(&words).unwrap(), Reply::Integer(5_000));
    }
    let destination = &mut groups.node(2).resp();
    let (before, _) = changes(destination, "$", &[]);
    groups.order(100..=110, 2, &[]);
    let mut writes = 0;
    while !groups.row(2).owns(&(100..=110)) {
        writes += 1;
        expect(client, &format!("HINCRBY {key} writes 1"), &format!(":{writes}"));
    }
    expect(destination, &format!("HLEN {key}"), &format!(":{}", FIELDS + 1));

    let (_, found) = changes(destination, &before, &["MATCH", "none", "COUNT", "10000"]);
    let mark = found.iter().find(|change| change[2].text().starts_with("100 "));
    let index = mark.unwrap_or_else(|| panic!("not alone: {found:?}"))[0].number().unwrap();
    // The destination has one entry for each chunk, and a few for the other steps.
    let entries = index as usize - before.parse::<usize>().unwrap();
    assert!(entries < 2 * FIELDS * value.len() / CHUNK_BYTES, "{entries} entries");
}

#[test]
fn a_string_that_fills_the_memory_moves_while_it_is_written() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &["--maxmemory", "12mb"]);
    let mut client = groups.node(1).resp();
    let len = client.call(&["SETRANGE", "key", "11000000", "x"]).unwrap();
    assert_eq!(len.number(), Some(11_000_001));
    groups.order(ALL, 2, &[]);
    let mut writes = 0_u64;
    eventually("the slots have moved", 4 * SOON, || {
        writes += 1;
        // The write may be refused while its slot is frozen.
        client.call(&["SETRANGE", "key", "0", &writes.to_string()]).unwrap();
        groups.row(2).owns(&ALL).then_some(())
    });
    assert_eq!(client.call(&["STRLEN", "key"]).unwrap(), len);
}
