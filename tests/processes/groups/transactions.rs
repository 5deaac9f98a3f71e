//! Commands that must be atomic: they work alike within one group and across two.

use nodesync::lua::sha;

use super::{Side, ask, assert_error, expect, slot_of, transaction};
use crate::common::client::{Reply, Resp};
use crate::common::groups::{Groups, LOWER, key_in};
use crate::common::shared;

/// Sets each of its keys, and each of its arguments as a key that it has not declared.
const SET_ALL: &str = "for _, key in ipairs(KEYS) do redis.call('SET', key, 'script') end \
    for _, key in ipairs(ARGV) do redis.call('SET', key, 'script') end return 1";

#[test]
fn transactions_and_scripts_work_in_one_group_and_across_two() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    for side in Side::both(&groups) {
        let client = &mut side.node.resp();
        for one in [side.own("a"), side.foreign("a")] {
            for two in [side.own("b"), side.foreign("b")] {
                keys_work_together(client, &one, &two);
                values_travel(client, &one, &two);
            }
            commands_on_all_keys_are_refused(client, &one);
        }
        a_loaded_script_runs_on_keys_of_both_groups(&side);
        a_script_that_has_run_in_the_other_group_is_known_in_this_one(&side);
        a_foreign_key_is_watched(&side);
    }
}

fn keys_work_together(client: &mut Resp, one: &str, two: &str) {
    assert_ne!(slot_of(one), slot_of(two));
    expect(client, &format!("MSET {one} 1 {two} 2"), "+OK");
    let replies = transaction(client, &[&format!("INCR {one}"), &format!("GET {two}")]);
    assert_eq!(format!("{replies:?}"), r#"[:2, "2"]"#);
    let script = format!("EVAL return(redis.call('INCR',KEYS[1])) 1 {two}");
    let replies = transaction(client, &[&format!("INCR {one}"), &script, &format!("GET {two}")]);
    assert_eq!(format!("{replies:?}"), r#"[:3, :3, "3"]"#);
    expect(client, &format!("RENAME {one} {two}"), "+OK");
    expect(client, &format!("MGET {one} {two}"), r#"[nil, "3"]"#);
    for declared in ["2", "1", "0"] {
        assert_eq!(client.call(&["EVAL", SET_ALL, declared, one, two]).unwrap(), Reply::Integer(1));
        expect(client, &format!("DEL {one} {two}"), ":2");
    }
}

/// Commands that compute one key from others.
fn values_travel(client: &mut Resp, one: &str, two: &str) {
    for (line, reply) in [
        ("SET @1 a EX 1000", "+OK"),
        ("MSETNX @2 new @1 new", ":0"),
        ("COPY @1 @2", ":1"),
        ("PERSIST @2", ":1"),
        ("BITOP XOR @2 @1 @2", ":1"),
        ("BITCOUNT @2", ":0"),
        ("DEL @1 @2", ":2"),
        ("SADD @1 a b", ":2"),
        ("SMOVE @1 @2 a", ":1"),
        ("SUNIONSTORE @2 @1 @2", ":2"),
        ("SINTER @1 @2", r#"["b"]"#),
        ("EXISTS @1 @2", ":2"),
        ("UNLINK @1 @2", ":2"),
        ("RPUSH @1 a b", ":2"),
        ("LMOVE @1 @2 LEFT RIGHT", r#""a""#),
        ("LMPOP 2 @2 @1 LEFT", r#"["@2", ["a"]]"#),
        ("DEL @1 @2", ":1"),
    ] {
        let named = |text: &str| text.replace("@1", one).replace("@2", two);
        expect(client, &named(line), &named(reply));
    }
}

fn commands_on_all_keys_are_refused(client: &mut Resp, key: &str) {
    client.set(key, "old");
    assert_error(&transaction(client, &[&format!("SET {key} new"), "FLUSHALL"]), &["CROSSSLOT"]);
    for all in ["'DBSIZE'", "'KEYS', '*'", "'KEYRANGE', '-', '+'", "'FLUSHALL'"] {
        let script = format!("return redis.call({all})");
        assert_error(&client.call(&["EVAL", &script, "0"]).unwrap(), &["CROSSSLOT"]);
    }
    expect(client, &format!("GET {key}"), r#""old""#);
}

/// A client library loads a script once, and expects it wherever its next connection leads.
fn a_loaded_script_runs_on_keys_of_both_groups(side: &Side<'_>) {
    let script = format!("return redis.call('INCR', KEYS[1]) -- of {}", side.node.port);
    let sha = side.node.resp().call(&["SCRIPT", "LOAD", &script]).unwrap().text();
    let client = &mut side.node.resp();
    for key in [side.foreign("counter"), side.own("counter")] {
        expect(client, &format!("EVALSHA {sha} 1 {key}"), ":1");
    }
    expect(&mut side.other.resp(), &format!("EVALSHA {sha} 1 {}", side.own("counter")), ":2");
    let unknown = format!("EVALSHA {} 1 {}", "0".repeat(40), side.foreign("counter"));
    assert_error(&ask(client, &unknown), &["NOSCRIPT"]);
}

/// ioredis, and so BullMQ, sends the text of a script once for each connection.
fn a_script_that_has_run_in_the_other_group_is_known_in_this_one(side: &Side<'_>) {
    let client = &mut side.node.resp();
    let script = format!("return redis.call('INCR', KEYS[1]) + {}", side.node.port);
    let (sha, sum) = (sha(script.as_bytes()), u64::from(side.node.port) + 1);
    assert_eq!(
        client.call(&["EVAL", &script, "1", &side.foreign("n")]).unwrap().number(),
        Some(sum)
    );
    let by_sha = format!("EVALSHA {} 1 {}", String::from_utf8_lossy(&sha), side.own("n"));
    assert_eq!(format!("{:?}", transaction(client, &[&by_sha])), format!("[:{sum}]"));
}

fn a_foreign_key_is_watched(side: &Side<'_>) {
    let (client, key) = (&mut side.node.resp(), side.foreign("watched"));
    let (watch, increment) = (format!("WATCH {key}"), format!("INCR {key}"));
    for expected in ["[:1]", "[:2]"] {
        expect(client, &watch, "+OK");
        assert_eq!(format!("{:?}", transaction(client, &[&increment])), expected);
    }
    expect(client, &watch, "+OK");
    expect(&mut side.other.resp(), &increment, ":3");
    assert_eq!(transaction(client, &[&increment]), Reply::Nil);
    let own = format!("INCR {}", side.own("watched"));
    expect(client, &watch, "+OK");
    expect(&mut side.other.resp(), &increment, ":4");
    assert_eq!(transaction(client, &[&own]), Reply::Nil);
    expect(client, &watch, "+OK");
    assert_eq!(format!("{:?}", transaction(client, &[&own])), "[:1]");
}

#[test]
fn a_watched_key_that_moves_counts_as_changed_unless_it_stays_absent() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &[]);
    let mut clients = [1, 2].map(|group| groups.node(group).resp());
    let writer = &mut groups.node(1).resp();
    let key = key_in(LOWER, "watched");
    let absent = format!("{{{key}}}absent");
    // arq takes a failed EXEC for a duplicate job, and drops it.
    for to in [2, 1] {
        clients.iter_mut().for_each(|client| expect(client, &format!("WATCH {absent}"), "+OK"));
        groups.move_slots(slot_of(&key), to);
        for client in &mut clients {
            assert_eq!(format!("{:?}", transaction(client, &["SET queue job"])), "[+OK]");
        }
    }
    writer.set(&key, "1");
    for moves in [&[2][..], &[1], &[2, 1]] {
        clients.iter_mut().for_each(|client| expect(client, &format!("WATCH {key}"), "+OK"));
        moves.iter().for_each(|to| groups.move_slots(slot_of(&key), *to));
        for client in &mut clients {
            assert_eq!(transaction(client, &[&format!("GET {key}")]), Reply::Nil, "{moves:?}");
        }
    }
}
