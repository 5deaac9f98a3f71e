//! A query covers all groups.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rustix::process::Signal;

use super::{ask, assert_error, expect};
use crate::common::client::{Reply, Resp};
use crate::common::cluster::{Cluster, Node, contents};
use crate::common::groups::{Groups, LOWER, UPPER, extension_of, key_in, rows};
use crate::common::{SOON, eventually, shared};
use crate::indexes::search::{CREATE, fill, found};

#[test]
fn two_groups_give_the_replies_of_one() {
    let _shared = shared();
    let (groups, single) = (Groups::halved([1, 1], &[]), Cluster::start(1, &[]));
    let [first, second, alone] =
        &mut [groups.node(1), groups.node(2), &single.nodes[0]].map(|node| node.resp());
    for client in [&mut *second, &mut *alone] {
        fill(client, 60);
        expect(
            client,
            &format!("{CREATE} v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2"),
            "+OK",
        );
        for n in 0..60 {
            expect(client, &format!("HSET doc:{n} v {n:02} color c{}", n % 3), ":1");
        }
    }
    for line in [
        "FT._LIST",
        "FT.SEARCH docs @n:[10,40] SORTBY n DESC LIMIT 3 5",
        "FT.SEARCH docs @color:{c1}=>[KNN\t5\t@v\t$v] PARAMS 2 v 33 DIALECT 2 SORTBY __v_score",
        "FT.AGGREGATE docs * GROUPBY 1 @color REDUCE AVG 1 @n REDUCE QUANTILE 2 @n 0.5",
        "FT.TAGVALS docs color",
    ] {
        let wanted = ask(alone, line);
        assert!(wanted.error().is_none(), "{line}: {wanted:?}");
        assert_eq!([ask(first, line), ask(second, line)], [wanted.clone(), wanted], "{line}");
    }
    let wanted = hybrid_replies(alone);
    assert_eq!([hybrid_replies(first), hybrid_replies(second)], [wanted.clone(), wanted]);
    assert_error(&ask(second, "FT.SEARCH docs @n:[1"), &["Syntax error"]);
    assert_eq!(ask(second, "CONSISTENCY eventual").error(), None);
    assert_eq!(found(second, "*").len(), 60);

    // The second group's copy of the catalog lags, and no query goes by it.
    expect(first, "FT.ALTER docs SCHEMA ADD n AS again NUMERIC", "+OK");
    assert_eq!(found(second, "@again:[0 9]").len(), 10);
    expect(second, "FT.DROPINDEX docs DD", "+OK");
    expect(second, "FT.SEARCH docs *", "-docs: no such index");
    expect(first, "DBSIZE", ":0");
}

/// The rows of a hybrid query, which are the same in MULTI and in a profile; then its cursors.
fn hybrid_replies(client: &mut Resp) -> Vec<Reply> {
    let query = "SEARCH @color:{c1} VSIM @v $v KNN 2 K 7 PARAMS 2 v 33";
    let line = format!("FT.HYBRID docs {query}");
    let rows = ask(client, &line).items()[3].clone();
    assert_eq!(rows.items().len(), 10);
    expect(client, "MULTI", "+OK");
    expect(client, &line, "+QUEUED");
    for outer in ["EXEC", &format!("FT.PROFILE docs HYBRID QUERY {query}")] {
        assert_eq!(ask(client, outer).items()[0].items()[3], rows, "{outer}");
    }
    let (ids, mut replies) = (ask(client, &format!("{line} WITHCURSOR")), vec![rows]);
    for (at, row_count) in [(1, 20), (3, 7)] {
        let id = ids.items()[at].number().unwrap();
        let page = ask(client, &format!("FT.CURSOR READ docs {id}"));
        assert_eq!(page.items()[0].items().len(), 1 + row_count);
        replies.push(page);
    }
    replies
}

#[test]
fn shapes_are_found_in_all_groups_and_after_a_move() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let clients = &mut [1, 2].map(|group| groups.node(group).resp());
    let create = "FT.CREATE zones SCHEMA s AS flat GEOSHAPE FLAT s AS globe GEOSHAPE";
    expect(&mut clients[1], create, "+OK");
    let keys_of = |name: &str| [LOWER, UPPER].map(|slots| key_in(slots, name));
    for (name, shape) in [
        ("inside", "POINT(3 3)"),
        ("around", "POLYGON((0 0, 9 0, 9 9, 0 9, 0 0))"),
        ("across", "POLYGON((3 3, 8 3, 8 8, 3 3))"),
        ("frame", "POLYGON((0 0, 9 0, 9 9, 0 9, 0 0), (1 1, 6 1, 6 6, 1 6, 1 1))"),
        ("far", "POINT(50 50)"),
        ("wrong", "POINT(3)"),
    ] {
        for key in keys_of(name) {
            assert_eq!(clients[0].call(&["HSET", &key, "s", shape]).unwrap().number(), Some(1));
        }
    }
    let check = |client: &mut Resp| {
        for (relation, names) in [
            ("WITHIN", "inside"),
            ("CONTAINS", "around"),
            ("INTERSECTS", "inside around across"),
            ("DISJOINT", "frame far"),
        ] {
            let mut wanted: Vec<String> = names.split(' ').flat_map(keys_of).collect();
            wanted.sort();
            for field in ["flat", "globe"] {
                let query = format!("@{field}:[{relation}\t$s] NOCONTENT DIALECT 2");
                let square = "POLYGON((2\t2,4\t2,4\t4,2\t4,2\t2))";
                let reply = ask(client, &format!("FT.SEARCH zones {query} PARAMS 2 s {square}"));
                let keys: Vec<String> = reply.items().iter().skip(1).map(Reply::text).collect();
                assert_eq!(keys, wanted, "{query}: {reply:?}");
            }
        }
        let wrong = ask(client, "FT.SEARCH zones @flat:[WITHIN\t$s] PARAMS 2 s POINT(3) DIALECT 2");
        assert_error(&wrong, &["Expected a number"]);
    };
    clients.iter_mut().for_each(check);
    groups.move_slots(UPPER, 1);
    clients.iter_mut().for_each(check);
}

#[test]
fn each_document_is_found_once_while_its_slot_moves() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &[]);
    let client = &mut groups.node(2).resp();
    expect(client, CREATE, "+OK");
    let (keys, has_moved) = (fill(client, 500), AtomicBool::new(false));
    thread::scope(|scope| {
        scope.spawn(|| {
            groups.move_slots(UPPER, 2);
            groups.move_slots(UPPER, 1);
            has_moved.store(true, Ordering::Relaxed);
        });
        while !has_moved.load(Ordering::Relaxed) {
            assert_eq!(found(client, "@color:{red}"), keys);
        }
    });
    assert_eq!(found(client, "*"), keys);
}

#[test]
fn a_transaction_across_groups_is_found_as_soon_as_it_is_acknowledged() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [writer, reader] = &mut [1, 2].map(|group| groups.node(group).resp());
    expect(writer, CREATE, "+OK");
    let keys = [1, 2].map(|group| groups.key_of(group, "doc"));
    for n in 0..100 {
        expect(writer, "MULTI", "+OK");
        keys.iter().for_each(|key| expect(writer, &format!("HSET {key} n {n}"), "+QUEUED"));
        assert_eq!(ask(writer, "EXEC").error(), None);
        assert_eq!(found(reader, &format!("@n:[{n} {n}]")).len(), 2);
    }
}

/// True if the node has the policy that `create_index_and_policy` sets. Policies and indexes have
/// the same level, so a copy of the metadata has both or neither. A query would wait for its index,
/// but the policy shows a loss at once.
fn has_policy(client: &mut Resp) -> bool {
    ask(client, "CONFIG GET maxmemory-policy").items()[1] == *"allkeys-lru"
}

/// Returns a client of the second group, once that group has both.
fn create_index_and_policy(groups: &Groups) -> Resp {
    let [mut first, mut second] = [1, 2].map(|group| groups.node(group).resp());
    expect(&mut first, "FT.CREATE copied-index SCHEMA n NUMERIC", "+OK");
    expect(&mut first, "CONFIG SET maxmemory-policy allkeys-lru", "+OK");
    eventually("the second group has the copy", SOON, || has_policy(&mut second).then_some(()));
    second
}

#[test]
fn a_new_library_takes_neither_indexes_nor_policies_from_a_group_at_level_8() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &["--feature-level=8"]);
    let (mut first, mut second) = (groups.node(1).resp(), create_index_and_policy(&groups));
    load_libraries(&mut first, &mut second);
}

/// Loads libraries at one client, while the other one must keep its policy.
fn load_libraries(first: &mut Resp, second: &mut Resp) {
    // Gossip would repair a loss within milliseconds, so one look may miss it.
    for n in 0..60 {
        let code = format!("#!lua name=l{n}\nredis.register_function('f{n}', function() end)");
        assert_eq!(first.call(&["FUNCTION", "LOAD", &code]).unwrap().error(), None);
        assert!(has_policy(second), "after library {n}");
    }
}

#[test]
fn a_new_library_takes_neither_indexes_nor_policies_from_the_other_group() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &[]);
    let (mut first, mut second) = (groups.node(1).resp(), create_index_and_policy(&groups));
    // This group can read neither, but needs the libraries.
    let mut old = extension_of(&groups.first, 1, &["--feature-level=7"]);
    old.start_all();
    old.wait_until_ready();
    eventually("the first group hears the old one", SOON, || {
        rows(&mut first).get(2).filter(|row| row.state == "serving").map(drop)
    });
    load_libraries(&mut first, &mut second);
    let old = &mut old.nodes[0].resp();
    assert_eq!(ask(old, "FUNCTION LIST").items().len(), 60);
    assert!(!has_policy(old));
}

#[test]
fn a_restart_of_the_metadata_group_takes_neither_indexes_nor_policies_from_the_other_group() {
    let _shared = shared();
    // From level 10 on each node declares its policy, which leaves further copies.
    let mut groups = Groups::start([1, 1], &["--feature-level", "9"]);
    let mut second = create_index_and_policy(&groups);
    // A loss lasts only milliseconds, but its repair leaves another copy in the log.
    let logged_copies = |node: &Node| -> usize {
        // A running node may rename a file while the test reads its directory.
        node.signal(Signal::STOP);
        let files = contents(&node.dir);
        node.signal(Signal::CONT);
        let count = |bytes: &[u8]| String::from_utf8_lossy(bytes).matches("copied-index").count();
        files.iter().map(|(_, bytes)| count(bytes)).sum()
    };
    let before = logged_copies(groups.node(2));
    assert!(before > 0, "the log holds the name of the index as text");
    for _ in 0..5 {
        groups.first.nodes[0].stop();
        groups.start_all();
        groups.wait_until_ready();
    }
    assert!(has_policy(&mut second));
    assert_eq!(logged_copies(groups.node(2)), before);
}
