//! Commands that cover the keys of all groups, also while slots move.

use std::collections::BTreeSet;

use super::{Side, ask, assert_error, assert_filled, expect, fill};
use crate::common::client::{Reply, Resp};
use crate::common::groups::{Groups, LOWER, UPPER};
use crate::common::shared;

/// Keys in the cluster: a few in each portion of a move.
const KEYS: usize = 100;

/// Bytes a second: a move of half of the keys takes about a second.
const RATE: &str = "2500";

#[test]
fn commands_on_many_keys_cover_both_groups() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    for side in Side::both(&groups) {
        let client = &mut side.node.resp();
        let keys = fill(client, KEYS);
        assert_whole(client, &keys);
        let drawn: BTreeSet<_> = (0..64).map(|_| ask(client, "RANDOMKEY").text()).collect();
        assert!(drawn.is_subset(&keys));
        for slots in [LOWER, UPPER] {
            assert!(drawn.iter().any(|key| slots.contains(super::slot_of(key).start())));
        }
        divided_commands_keep_the_order_of_their_keys(&side);
        databases_stay_apart(&side);
        assert_error(&ask(client, "SWAPDB 0 1"), &["CROSSSLOT", "SWAPDB is refused"]);
        expect(client, "FLUSHALL", "+OK");
        assert_eq!([groups.row(1).keys, groups.row(2).keys], [0, 0]);
        expect(client, "RANDOMKEY", "nil");
        // The only key is found, whichever group is asked first.
        let only = side.foreign("only");
        client.set(&only, "1");
        (0..8).for_each(|_| assert_eq!(ask(client, "RANDOMKEY"), *only));
        expect(client, "FLUSHDB", "+OK");
    }
}

fn divided_commands_keep_the_order_of_their_keys(side: &Side<'_>) {
    let (client, own, foreign) = (&mut side.node.resp(), side.own("a"), side.foreign("a"));
    let all = format!("{foreign} missing {own} {foreign}");
    for delete in ["DEL", "UNLINK"] {
        client.set(&own, "own");
        client.set(&foreign, "foreign");
        expect(client, &format!("MGET {all}"), r#"["foreign", nil, "own", "foreign"]"#);
        expect(client, &format!("EXISTS {all}"), ":3");
        expect(client, &format!("TOUCH {all}"), ":3");
        expect(client, &format!("{delete} {all}"), ":2");
        expect(&mut side.other.resp(), &format!("EXISTS {all}"), ":0");
    }
}

fn databases_stay_apart(side: &Side<'_>) {
    let (client, own, foreign) = (&mut side.node.resp(), side.own("b"), side.foreign("b"));
    expect(client, "SELECT 3", "+OK");
    client.set(&own, "own");
    client.set(&foreign, "foreign");
    expect(client, &format!("MGET {foreign} key:1 {own}"), r#"["foreign", nil, "own"]"#);
    expect(client, &format!("EXISTS {foreign} key:1 {own}"), ":2");
    expect(client, "DBSIZE", ":2");
    assert_eq!(scan(client).len(), 2);
    expect(client, &format!("DEL {foreign} key:1 {own}"), ":2");
    client.set(&foreign, "foreign");
    expect(client, "FLUSHDB", "+OK");
    expect(client, "DBSIZE", ":0");
    expect(client, "SELECT 0", "+OK");
    expect(client, "DBSIZE", &format!(":{KEYS}"));
}

#[test]
fn each_key_counts_once_while_slots_move() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let mut clients = [1, 2].map(|group| groups.node(group).resp());
    let keys = fill(&mut clients[0], KEYS);
    groups.order(UPPER, 1, &["RATE", RATE]);
    for turn in 0.. {
        assert_whole(&mut clients[turn % 2], &keys);
        if groups.row(2).moving.is_empty() {
            break;
        }
    }
    groups.wait_until_owned(UPPER, 1);

    // A copy that has arrived must not bring deleted keys back.
    groups.order(UPPER, 2, &["RATE", RATE]);
    expect(&mut clients[1], "FLUSHALL", "+OK");
    groups.wait_until_owned(UPPER, 2);
    clients.iter_mut().for_each(|client| expect(client, "KEYS *", "[]"));
}

/// Fails unless each way to list the keys finds each of them once.
#[track_caller]
fn assert_whole(client: &mut Resp, keys: &BTreeSet<String>) {
    let sorted: Vec<String> = keys.iter().cloned().collect();
    let mut listed: Vec<String> = ask(client, "KEYS *").items().iter().map(Reply::text).collect();
    listed.sort();
    assert_eq!(listed, sorted, "KEYS");
    assert_eq!(scan(client), sorted, "SCAN");
    expect(client, "KEYRANGE - + LIMIT 30", &format!("{:?}", &sorted[..sorted.len().min(30)]));
    expect(client, "DBSIZE", &format!(":{}", keys.len()));
    expect(client, &format!("EXISTS {}", sorted.join(" ")), &format!(":{}", keys.len()));
    assert!(keys.contains(&ask(client, "RANDOMKEY").text()));
    assert_filled(client, keys);
}

/// The keys of a whole walk, sorted.
fn scan(client: &mut Resp) -> Vec<String> {
    let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
    loop {
        let page = ask(client, &format!("SCAN {cursor} COUNT 30"));
        cursor = page.items()[0].text();
        keys.extend(page.items()[1].items().iter().map(Reply::text));
        if cursor == "0" {
            keys.sort();
            return keys;
        }
    }
}
