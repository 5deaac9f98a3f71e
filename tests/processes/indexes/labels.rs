//! Queries of time series by their labels, in one group and in two.

use std::thread;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};
use crate::groups::{assert_error, expect, transaction};

/// All strings and numbers of a reply, with blanks between them.
fn flat(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) => {
            Vec::from_iter(items.iter().map(flat).filter(|it| !it.is_empty())).join(" ")
        }
        Reply::Integer(number) => number.to_string(),
        other => other.text(),
    }
}

#[track_caller]
fn run(client: &mut Resp, lines: &str) -> String {
    let mut last = String::new();
    for line in lines.split("; ") {
        let reply = ask(client, line);
        assert_eq!(reply.error(), None, "{line}");
        last = flat(&reply);
    }
    last
}

#[test]
fn the_index_follows_each_change_of_a_key_and_a_restart() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    for (lines, keys) in [
        ("TS.CREATE a LABELS t x; TS.ADD b 1 1 LABELS t x; TS.INCRBY c 1 LABELS t x", "a b c"),
        ("TS.ALTER a LABELS t y; TS.ADD b 2 1 LABELS t y", "b c"),
        ("RENAME b d; COPY c e; RENAME a c", "d e"),
        ("SET d text; MOVE e 1", ""),
        ("SELECT 1", "e"),
        ("SWAPDB 0 1", ""),
        ("SELECT 0; EXPIRE e 1000", "e"),
        ("EVAL return(redis.call('TS.CREATE','f','LABELS','t','x')) 0; PEXPIREAT e 1", "f"),
        ("MULTI; TS.CREATE g LABELS t x; FLUSHDB; TS.CREATE h LABELS t x; EXEC", "h"),
        ("SAVE; TS.CREATE i LABELS t x", "h i"),
    ] {
        run(client, lines);
        assert_eq!(run(client, "TS.QUERYINDEX t=x"), keys, "{lines}");
    }
    cluster.nodes[0].kill();
    cluster.start_all();
    cluster.wait_until_ready();
    let client = &mut cluster.nodes[0].resp();
    assert_eq!(run(client, "TS.QUERYINDEX t=x"), "h i");
    assert_eq!(run(client, "SELECT 1; TS.QUERYINDEX t=y"), "c");
    assert_ne!(client.info("search_used_memory_indexes"), "0");
    run(client, "PEXPIRE c 1; SELECT 0; DEL h i");
    let is_free = || (client.info("search_used_memory_indexes") == "0").then_some(());
    eventually("the index is freed", SOON, is_free);
}

#[test]
fn a_user_reads_no_series_without_the_right_to_it() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    run(client, "TS.ADD own:0 1 1 LABELS t x; SELECT 1");
    run(client, "TS.ADD own:1 1 2 LABELS t x u y; TS.ADD other 1 3 LABELS t x; SELECT 0");
    run(client, "ACL SETUSER tenant on >secret +@all ~own:* db=1; AUTH tenant secret");
    assert_error(&ask(client, "TS.QUERYINDEX t=x"), &["NOPERM"]);
    assert_eq!(run(client, "SELECT 1; TS.QUERYINDEX t=x"), "own:1");
    assert_eq!(run(client, "TS.MGET FILTER u=y"), "own:1 1 2");
    for line in ["TS.MGET FILTER t=x", "TS.MRANGE - + FILTER t=x GROUPBY t REDUCE sum"] {
        assert_error(&ask(client, line), &["read permission"]);
    }
}

#[test]
fn a_query_in_a_transaction_sees_the_earlier_writes_and_no_later_one() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (client, query) = (&mut cluster.nodes[0].resp(), "TS.MGET FILTER t=x");
    let lines = ["SELECT 2", "TS.ADD a 5 7 LABELS t x", query, "SELECT 0", query, "INCR n"];
    assert_eq!(flat(&transaction(client, &lines)), "OK 5 a 5 7 OK 1");
    for later in ["TS.ADD a 6 1", "DEL a", "SET a 1", "SWAPDB 0 2", "EVAL return(1) 0"] {
        assert_error(&transaction(client, &[query, later]), &["EXECABORT", "a later command"]);
    }
}

#[test]
fn a_query_covers_all_groups_and_sees_whole_transactions_while_slots_move() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [a, b] = [(1, "a"), (2, "b")].map(|(group, name)| groups.key_of(group, name));
    let mut clients = Vec::from_iter(groups.nodes().chain(groups.nodes()).map(|it| it.resp()));
    clients.iter_mut().for_each(|client| expect(client, "SELECT 3", "+OK"));
    let mut writer = clients.pop().unwrap();
    run(&mut writer, &format!("TS.ADD {a} 0 1 LABELS t x; TS.ADD {b} 0 2 LABELS t x"));
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for time in 1..=60 {
                run(&mut writer, &format!("TS.MADD {a} {time} 1 {b} {time} 2"));
                if time == 50 {
                    groups.move_slots(0..=8_191, 2);
                }
            }
        });
        for turn in (0..).take_while(|turn| *turn < 2 || !writer.is_finished()) {
            let line = "TS.MREVRANGE - + COUNT 1 FILTER t=x GROUPBY t REDUCE sum";
            let sum = run(&mut clients[turn % 2], line);
            assert!(sum.ends_with(" 3"), "{sum}");
        }
    });
}

#[test]
fn latest_finds_the_open_bucket_in_any_group() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [source, a, b] = [(1, "s"), (1, "a"), (2, "b")].map(|(at, name)| groups.key_of(at, name));
    let client = &mut groups.nodes().next().unwrap().resp();
    run(client, &format!("TS.CREATE {source}"));
    for key in [&a, &b] {
        run(client, &format!("TS.CREATE {key} LABELS t x"));
        run(client, &format!("TS.CREATERULE {source} {key} AGGREGATION sum 10"));
    }
    run(client, &format!("TS.MADD {source} 1 1 {source} 11 2 {source} 12 3"));
    for mut client in groups.nodes().map(|node| node.resp()) {
        assert_eq!(run(&mut client, "TS.MGET FILTER t=x"), format!("{a} 0 1 {b} 0 1"));
        assert_eq!(run(&mut client, "TS.MGET LATEST FILTER t=x"), format!("{a} 10 5 {b} 10 5"));
        let line = "TS.MRANGE - + LATEST AGGREGATION sum 100 FILTER t=x GROUPBY t REDUCE sum";
        assert_eq!(run(&mut client, line), "t=x 0 12");
    }
}

#[test]
fn groups_below_level_9_refuse_a_query() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--feature-level=8"]);
    let client = &mut groups.nodes().next().unwrap().resp();
    assert_error(&ask(client, "TS.QUERYINDEX t=x"), &["upgraded"]);
}
