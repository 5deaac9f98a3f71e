//! `nodesync compare` finds each kind of difference, and none between equal data.

use std::collections::BTreeSet;

use super::module_proxy;
use super::sample::{
    KEYS, LATER, assert_ends, assert_equal, empty_cluster, expire_fields, fill, say,
};
use crate::common::{Port, shared};
use crate::compatibility::real_redis::{Program, Redis};

/// Changes of the sample, each with the beginning of the line that must name it.
const CHANGES: [(&str, &str); 17] = [
    ("APPEND string s", "string: the values differ"),
    ("PERSIST expiring", "expiring: no expiry at "),
    ("PFADD counter d", "counter: the values differ"),
    ("PEXPIREAT list 4000000001001", "list: expires "),
    ("SREM set 3, SADD set 4", "set: the members differ"),
    ("HSET hash b 3", "hash: the fields or their values differ"),
    ("ZADD zset 0.10000001 a", "zset: the members or their scores differ"),
    ("XCLAIM stream group bob 0 1-1", "stream: the pending entries of the group group differ"),
    ("SETRANGE big 300000 y", "big: the values differ"),
    ("DEL long:string", "long:string: only at "),
    ("LSET long:list 298 x", "long:list: the elements differ"),
    ("SADD long:set more", "long:set: the members differ"),
    ("HDEL long:hash 150", "long:hash: the fields or their values differ"),
    ("ZPOPMAX long:zset", "long:zset: the members or their scores differ"),
    ("XGROUP SETID long:stream g 5", "long:stream: the groups or their last delivered ids differ"),
    ("SELECT 3, SET set x, SELECT 20, SET far 1, SELECT 0", "set (database 3): string at "),
    ("FUNCTION DELETE lib", "library lib: only at "),
];

#[test]
fn compare_names_each_key_that_differs_and_no_other() {
    let _shared = shared();
    let cluster = empty_cluster(1, &["--databases", "32"]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    for program in Program::all() {
        let redis = program.start(&[]);
        say(node, "FLUSHALL");
        for server in [&mut *node, &mut redis.resp()] {
            fill(server);
            say(server, "SETRANGE big 400000 x");
        }
        // Neither changes the data: a cached count, and an expiry within the tolerance.
        say(&mut redis.resp(), &format!("PFCOUNT counter, PEXPIREAT expiring {}", LATER + 1000));
        let line = format!("compare --node {port} --with {}", redis.port.number);
        assert_ends(&line, 0, &[&format!("equal: {} keys and 1 library", KEYS + 1)]);
        assert_ends(&format!("{line} --ttl-tolerance 0"), 1, &["expiring: ", "different: 1 "]);

        expire_fields(node);
        let named = ["\nhash: the expiry of the field a ", "\nlong:hash: the expiry of the field "];
        let said = format!("\n{}", assert_ends(&line, 1, &["different: 2 "]));
        assert!(named.iter().all(|text| said.contains(text)), "{said}");
        if program.has_field_expiries() {
            expire_fields(&mut redis.resp());
        } else {
            say(node, "HPERSIST hash FIELDS 1 a, HPERSIST long:hash FIELDS 2 7 299");
        }
        assert_equal(redis.port.number, port);

        CHANGES.iter().for_each(|(change, _)| say(node, change));
        let said = assert_ends(&line, 1, &["different: 18 ", "far (database 20): only at "]);
        for (change, beginning) in CHANGES {
            assert!(said.lines().any(|it| it.starts_with(beginning)), "{change}:\n{said}");
        }
        let reversed = format!("compare --node {} --with {port}", redis.port.number);
        let names = |said: &str| -> BTreeSet<String> {
            said.lines().filter_map(|line| Some(line.split_once(": ")?.0.to_owned())).collect()
        };
        assert_eq!(names(&assert_ends(&reversed, 1, &[])), names(&said));
    }
}

#[test]
fn compare_sees_all_of_a_stream_and_of_a_bloom_filter() {
    let _shared = shared();
    let clusters = [(); 2].map(|()| empty_cluster(1, &[]));
    let [first, second] = clusters.each_ref().map(|cluster| &cluster.nodes[0]);
    for node in [first, second] {
        let client = &mut node.resp();
        fill(client);
        say(
            client,
            "BF.ADD filter a, COPY stream head, COPY stream consumers, COPY long:stream end, \
             COPY stream counts",
        );
    }
    assert_equal(first.port, second.port);
    say(&mut first.resp(), "XADD long:stream 301-0 a 1, XACK end g 99-0");
    let changes = "XADD long:stream 301-0 a 2, BF.ADD filter b, XSETID head 9-9, \
                   XGROUP DELCONSUMER consumers group bob, \
                   XCLAIM counts group ann 0 1-1 RETRYCOUNT 9";
    say(&mut second.resp(), changes);
    let named = [
        "long:stream: the entries differ",
        "end: the pending entries of the group g differ",
        "filter: the payloads of DUMP differ",
        "head: last-generated-id differs",
        "consumers: the consumers of the group group differ",
        "counts: the delivery counts of the group group differ",
        "different: 6 ",
    ];
    assert_ends(&format!("compare --node {} --with {}", first.port, second.port), 1, &named);
}

#[test]
fn compare_stops_after_the_first_differences_and_gives_no_verdict_without_an_answer() {
    let _shared = shared();
    let Some(redis) = Redis::start(&["--enable-debug-command", "yes"]) else { return };
    let cluster = empty_cluster(1, &[]);
    let (port, other) = (cluster.nodes[0].port, redis.port.number);
    let line = format!("compare --node {port} --with {other}");
    redis.call("DEBUG POPULATE 2000");
    let said = assert_ends(&line, 1, &["stopped after 20 differences"]);
    assert_eq!(said.matches(&format!(": only at 127.0.0.1:{other}\n")).count(), 20, "{said}");

    say(&mut redis.resp(), "FLUSHALL, ACL SETUSER default -function");
    assert_ends(&line, 3, &["refuses: FUNCTION LIST"]);
    redis.call("ACL SETUSER default +@all >secret");
    assert_ends(&line, 3, &["NOAUTH", "--with-password-file"]);
    let url = format!("redis://default:secret@127.0.0.1:{other}");
    assert_ends(&format!("compare --node {port} --with {url}"), 0, &["equal: 0 keys"]);
    let nobody = Port::take();
    assert_ends(&format!("compare --node {port} --with {}", nobody.number), 74, &[]);
}

#[test]
fn a_filter_of_redis_differs_only_by_figures_that_no_hash_function_affects() {
    const FILTER: module_proxy::Recorded = &[
        ("TYPE filter", "{ok='MBbloom--'}"),
        (
            "BF.INFO filter",
            "{{ok='Capacity'}, 100, {ok='Size'}, 240, {ok='Number of filters'}, 1, \
              {ok='Number of items inserted'}, 1, {ok='Expansion rate'}, 2}",
        ),
    ];
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let (cluster, other) = (empty_cluster(1, &[]), module_proxy::start(redis.port.number, FILTER));
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    let compare = format!("compare --node {port} --with {other}");
    redis.call("SET filter bits");
    say(node, "BF.ADD filter a");
    assert_ends(&compare, 3, &["no difference found", "1 filter or sketch (the first is filter)"]);
    say(node, "SET more 1");
    assert_ends(&compare, 1, &["more: only at ", "different: 1 "]);
    say(node, "FLUSHALL, BF.RESERVE filter 0.01 200");
    assert_ends(&compare, 1, &["filter: `Capacity` of BF.INFO differs"]);
}
