//! The budgets at apply: the work of a transaction, and the working memory of a command.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, patient_client};
use crate::common::groups::Groups;
use crate::common::shared;
use crate::common::tool::limited;
use crate::groups::{assert_error, expect, transaction};

/// Makes a document on which [`COSTLY`] spends a whole budget. That takes no time, because the
/// steps are counted before the work.
fn set_long_string(client: &mut Resp, key: &str) {
    expect(client, &format!("JSON.SET {key} $ [\"{}\"]", "a".repeat(300_000)), "+OK");
}

const COSTLY: &str = "$[?(@=~'(a?){900}b')]";

#[test]
fn the_commands_of_a_transaction_share_one_budget_of_work() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let key = groups.key_of(2, "d");
    set_long_string(&mut groups.node(2).resp(), &key);
    let [write, read] = ["DEL", "GET"].map(|name| format!("JSON.{name} {key} {COSTLY}"));
    for group in [1, 2] {
        let client = &mut groups.node(group).resp();
        for mark in [groups.key_of(1, "mark"), groups.key_of(2, "mark")] {
            let exec = transaction(client, &[&format!("SET {mark} 1"), &write, &write, &write]);
            assert_error(&exec, &["EXECABORT", "not done"]);
            assert_eq!(client.get(&mark), None);
        }
        // Reads have a budget of their own, and short commands need none.
        let (clear, len) = (format!("JSON.CLEAR {key} $[*]"), format!("JSON.ARRLEN {key}"));
        let exec = transaction(client, &[&read, &read, &clear, &len]);
        assert_error(&exec.items()[0], &["too much work in this document"]);
        assert_error(&exec.items()[1], &["not done"]);
        assert_eq!(exec.items()[2..], [0, 1].map(Reply::Integer));
    }
}

#[test]
fn a_transaction_with_scripts_or_small_documents_is_refused_whole_too() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [key, mark] = ["d", "mark"].map(|name| groups.key_of(2, name));
    expect(&mut groups.node(2).resp(), &format!("JSON.SET {key} $ [\"a\"]"), "+OK");
    // Compiling this pattern spends a whole budget.
    let path = format!("$[?(@=~'{}a{{3000}}')]", "(a)".repeat(300));
    let (set, write) = (format!("SET {mark} 1"), format!("JSON.DEL {key} {path}"));
    let call = "redis.pcall('JSON.DEL',KEYS[1],ARGV[1])";
    let script = format!("EVAL {call}{call}return(1) 1 {key} {path}");
    for group in [1, 2] {
        let client = &mut groups.node(group).resp();
        assert_error(&transaction(client, &[&set, &write, &write]), &["EXECABORT", "not done"]);
        for [first, second] in [[&write, &script], [&script, &write], [&script, &script]] {
            let exec = transaction(client, &[&set, first, second]);
            assert_eq!(exec.items().len(), 3, "{exec:?}");
            exec.items().iter().for_each(|reply| assert_error(reply, &["not done"]));
        }
        assert_eq!(client.get(&mark), None);
        // A single script has only its time limit.
        expect(client, &script, ":1");
    }
}

/// Makes an array whose matches take more working memory than a node with 2 MB has.
fn set_wide_array(client: &mut Resp) {
    expect(client, &format!("JSON.SET wide $ [true{}]", ",0".repeat(200_000)), "+OK");
}

#[test]
fn under_ulimit_the_matches_of_a_json_path_keep_to_the_hard_limit() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &["--maxmemory", "2mb"]);
    let node = &mut cluster.nodes[0];
    node.start_by(limited(&node.command(), "-d", 512));
    cluster.wait_until_ready();
    let client = &mut cluster.nodes[0].resp();
    set_wide_array(client);
    for write in ["TOGGLE @", "DEL @", "SET @ 1", "NUMINCRBY @ 1", "ARRPOP @", "MSET @ 1"] {
        let write = format!("JSON.{}", write.replace('@', "wide $[*]"));
        assert!(ask(client, &write).error().is_some_and(|it| it.starts_with("OOM")), "{write}");
    }
    let exec = transaction(client, &["SET mark 1", "JSON.TOGGLE wide $[*]"]);
    assert_error(&exec, &["EXECABORT", "OOM"]);
    let script = "redis.call('SET','mark',1)redis.call('JSON.TOGGLE','wide','$[*]')";
    assert_error(&ask(client, &format!("EVAL {script} 0")), &["OOM"]);
    // Values that a filter only visits take no memory.
    expect(client, "JSON.TOGGLE wide $[?@==true]", "[:0]");

    cluster.nodes[0].kill();
    cluster.start_all();
    cluster.wait_until_ready();
    let client = &mut cluster.nodes[0].resp();
    assert_eq!(ask(client, "JSON.GET wide $[:2]").text(), "[false,0]");
    assert_eq!(client.get("mark"), None);
}

#[test]
#[ignore = "long: .ci/release"]
fn millions_of_matches_end_neither_a_full_node_nor_its_next_start() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &["--request-timeout", "60000"]);
    let node = &mut cluster.nodes[0];
    node.start_by(limited(&node.command(), "-d", 512));
    node.wait_until_ready();
    let client = &mut patient_client(node);
    expect(client, "JSON.SET wide $ []", "+OK");
    let append = format!("JSON.ARRAPPEND wide ${}", " true".repeat(100_000));
    (0..39).for_each(|_| assert_eq!(ask(client, &append).error(), None));
    (0..160).for_each(|key| expect(client, &format!("SETRANGE {key} 999999 x"), ":1000000"));
    assert_error(&ask(client, "JSON.TOGGLE wide $[*]"), &["OOM"]);

    node.kill();
    node.start_by(limited(&node.command(), "-d", 512));
    node.wait_until_ready();
    assert_eq!(ask(&mut patient_client(node), "JSON.GET wide $[0]").text(), "[true]");
}

#[test]
fn level_8_has_neither_budget() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "2mb", "--feature-level", "8"]);
    let client = &mut cluster.nodes[0].resp();
    set_wide_array(client);
    assert_eq!(ask(client, "JSON.NUMINCRBY wide $[:50000] 1").error(), None);
    set_long_string(client, "d");
    let exec = transaction(client, &[&format!("JSON.DEL d {COSTLY}"), "JSON.DEL d $[*]"]);
    assert_eq!(exec.items()[1], Reply::Integer(1));
}
