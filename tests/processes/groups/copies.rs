//! Long values that travel between groups in parts. The memory matrix has every type at full size.

use super::{Side, ask, assert_error, expect, transaction};
use crate::common::client::{Reply, Resp};
use crate::common::cluster::{Cluster, patient_client};
use crate::common::groups::{Groups, UPPER};
use crate::common::{SOON, busy, eventually, shared};

/// Adds 1,500 elements of 1 kB by RPUSH or SADD.
fn add_elements(client: &mut Resp, command: &str, key: &str) {
    let mut words = vec![command.to_owned(), key.to_owned()];
    words.extend((0..1_500).map(|number| format!("{number:01000}")));
    assert_eq!(client.call(&words).unwrap().number(), Some(1_500));
}

#[test]
fn long_values_keep_their_place_among_the_commands_of_a_transaction() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    for side in Side::both(&groups) {
        let (client, near, far) = (&mut side.node.resp(), side.own("a"), side.foreign("a"));
        add_elements(client, "RPUSH", &near);
        expect(client, &format!("EXPIREAT {near} 9000000000"), ":1");
        let lines = [
            format!("RPUSH {near} before"),
            format!("RENAME {near} {far}"),
            format!("RPUSH {far} after"),
            format!("COPY {far} {near}"),
            format!("RENAMENX {near} {far}"),
            format!("LRANGE {near} -2 -1"),
        ];
        let replies = transaction(client, &lines.each_ref().map(String::as_str));
        assert_eq!(format!("{replies:?}"), r#"[:1501, +OK, :1502, :1, :0, ["before", "after"]]"#);
        let script = "redis.call('RENAME', KEYS[1], KEYS[2]) return redis.call('RPOP', KEYS[2])";
        assert_eq!(client.call(&["EVAL", script, "2", &near, &far]).unwrap().text(), "after");
        expect(client, &format!("LLEN {far}"), ":1501");
        expect(client, &format!("EXPIRETIME {far}"), ":9000000000");
        add_elements(client, "SADD", &near);
        expect(client, &format!("SUNIONSTORE {far} {near}"), ":1500");
        expect(client, &format!("SINTERCARD 2 {near} {far}"), ":1500");
        expect(client, &format!("SORT {far} ALPHA STORE {near}"), ":1500");
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn a_rename_of_70_megabytes_is_done_or_names_its_real_limit() {
    let _busy = busy();
    for level in ["9", "8"] {
        let groups =
            Groups::halved([1, 1], &["--feature-level", level, "--request-timeout", "25000"]);
        let (client, element) = (&mut patient_client(groups.node(1)), "e".repeat(1 << 20));
        for length in 1..=70 {
            assert_eq!(client.call(&["RPUSH", "b", &element]).unwrap().number(), Some(length));
        }
        if level == "9" {
            expect(client, "RENAME b a", "+OK");
            expect(client, "LLEN a", ":70");
        } else {
            assert_error(&ask(client, "RENAME b a"), &["not done", "64 MB"]);
            expect(client, "LLEN b", ":70");
        }
    }
}

#[test]
fn a_copy_may_nearly_fill_its_destination_and_a_second_one_is_refused() {
    let _shared = shared();
    let flags = ["--maxmemory=32mb", "--max-value-size=32mb", "--request-timeout=60000"];
    let groups = Groups::halved([1, 1], &flags);
    let [side, _] = Side::both(&groups);
    let (client, near, far) = (&mut side.node.resp(), side.own("a"), side.foreign("a"));
    expect(client, &format!("SETRANGE {near} 28000000 end"), ":28000003");
    expect(client, &format!("COPY {near} {far}"), ":1");
    expect(client, &format!("GETRANGE {far} 28000000 -1"), r#""end""#);
    let second = side.foreign("b");
    assert_error(&ask(client, &format!("RENAME {near} {second}")), &["OOM"]);
    expect(client, &format!("EXISTS {near} {far} {second}"), ":2");
    // The transfers have left nothing behind that takes memory.
    expect(client, &format!("DEL {far}"), ":1");
    eventually("the destination has room again", SOON, || {
        Some(ask(client, &format!("RENAME {near} {second}"))).filter(Reply::is_ok)
    });
}

/// Otherwise a value that does not fit would drop all that have arrived before it.
#[test]
fn concurrent_copies_of_a_long_value_commit_one_by_one() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [side, _] = Side::both(&groups);
    let (client, near) = (&mut side.node.resp(), side.own("a"));
    add_elements(client, "RPUSH", &near);
    let mut copiers: Vec<_> =
        (0..6).map(|number| (side.node.resp(), side.foreign(&number.to_string()))).collect();
    for (copier, key) in &mut copiers {
        copier.send(&["COPY", near.as_str(), key.as_str()]).unwrap();
    }
    for (copier, _) in &mut copiers {
        assert_eq!(format!("{:?}", copier.receive().unwrap()), ":1");
    }
    assert_eq!(ask(client, "SLOWLOG TRANSACTIONS").items().len(), copiers.len());
}

#[test]
fn migrate_relays_the_long_values_of_another_group() {
    let _shared = shared();
    let (groups, target) = (Groups::halved([1, 1], &[]), Cluster::start(1, &[]));
    let [side, _] = Side::both(&groups);
    let (client, keys) =
        (&mut side.node.resp(), [side.foreign("a"), side.own("b"), side.foreign("c")]);
    keys.iter().for_each(|key| add_elements(client, "RPUSH", key));
    let target_client = &mut target.nodes[0].resp();
    let port = target_client.stream().peer_addr().unwrap().port().to_string();
    let mut words = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "60000", "KEYS"];
    words.extend(keys.iter().map(String::as_str));
    assert_eq!(client.call(&words).unwrap(), *"OK");
    for key in &keys {
        expect(target_client, &format!("LLEN {key}"), ":1500");
        expect(client, &format!("EXISTS {key}"), ":0");
    }
}

#[test]
fn indexes_and_listeners_see_a_long_value_once_it_is_published() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [side, _] = Side::both(&groups);
    let (client, near, far) = (&mut side.node.resp(), side.own("a"), side.foreign("a"));
    expect(client, "FT.CREATE index SCHEMA color TAG", "+OK");
    let words =
        ["HSET", &far, "color", "red", "a", &"x".repeat(900_000), "b", &"y".repeat(900_000)];
    assert_eq!(client.call(&words).unwrap().number(), Some(3));
    expect(client, &format!("HEXPIREAT {far} 9000000000 FIELDS 1 a"), "[:1]");
    let listener = &mut side.node.resp();
    expect(listener, "CONFIG SET notify-keyspace-events KA", "+OK");
    ask(listener, &format!("SUBSCRIBE __keyspace@0__:{near}"));
    expect(client, &format!("RENAME {far} {near}"), "+OK");
    assert_eq!(listener.receive().unwrap().items()[2].text(), "rename_to");
    expect(client, "FT.SEARCH index @color:{red} NOCONTENT", &format!("[:1, {near:?}]"));
    expect(client, &format!("HEXPIRETIME {near} FIELDS 2 a b"), "[:9000000000, :-1]");
}

#[test]
fn a_script_that_names_another_destination_in_each_run_copies_a_long_value_once() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--maxmemory", "64mb"]);
    let [side, _] = Side::both(&groups);
    let (client, near, far) = (&mut side.node.resp(), side.own("a"), side.foreign("a"));
    add_elements(client, "RPUSH", &near);
    let script = "local key = '{' .. KEYS[2] .. '}' .. tostring({}) \
                  redis.call('COPY', KEYS[1], key) return redis.call('LLEN', key)";
    let reply = client.call(&["EVAL", script, "2", &near, &far]).unwrap();
    assert_eq!(reply.number(), Some(1_500), "{reply:?}");
    expect(client, "DBSIZE", ":2");
}

/// Two groups of one node, each with half of the slots and 100 MB for data.
fn capped_groups() -> Groups {
    let groups = Groups::capped(200, &[]);
    groups.move_slots(UPPER, 2);
    groups
}

#[test]
#[ignore = "long: .ci/release"]
fn one_transaction_fills_its_destination_with_copies_of_a_string() {
    let _busy = busy();
    let groups = capped_groups();
    let (client, near, far) =
        (&mut groups.node(1).resp(), groups.key_of(1, "a"), groups.key_of(2, "a"));
    client.stream().set_read_timeout(Some(10 * SOON)).unwrap();
    client.set(&near, &"x".repeat(1_100_000));
    let lines: Vec<_> = (0..80).map(|number| format!("COPY {near} {{{far}}}{number}")).collect();
    let replies = transaction(client, &Vec::from_iter(lines.iter().map(String::as_str)));
    assert_eq!(replies.error(), None);
    expect(client, &format!("STRLEN {{{far}}}79"), ":1100000");
}

#[test]
#[ignore = "long: .ci/release"]
fn concurrent_copies_that_cannot_all_fit_are_whole_or_absent() {
    let _busy = busy();
    let groups = capped_groups();
    let (client, near, far) =
        (&mut groups.node(1).resp(), groups.key_of(1, "a"), groups.key_of(2, "a"));
    expect(client, &format!("SETRANGE {near} 11999999 x"), ":12000000");
    let mut copiers: Vec<_> =
        (0..32).map(|number| (groups.node(1).resp(), format!("{{{far}}}{number}"))).collect();
    for (copier, key) in &mut copiers {
        copier.stream().set_read_timeout(Some(10 * SOON)).unwrap();
        copier.send(&["COPY", near.as_str(), key.as_str()]).unwrap();
    }
    let mut copies = 0;
    for (mut copier, key) in copiers {
        let is_done = copier.receive().unwrap().number() == Some(1);
        expect(client, &format!("STRLEN {key}"), if is_done { ":12000000" } else { ":0" });
        copies += usize::from(is_done);
    }
    assert!((1..32).contains(&copies), "{copies}");
}
