//! Search on real nodes: what a query sees, and all that surrounds an index. `groups/search.rs` has
//! several groups, and `redis_twin` the replies of Redis.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
use crate::groups::{assert_error, expect};

pub const CREATE: &str = "FT.CREATE docs PREFIX 1 doc: SCHEMA color TAG n NUMERIC";

/// The keys that a query finds in the index `docs`, by key.
#[track_caller]
pub fn found(client: &mut Resp, query: &str) -> Vec<String> {
    let reply = client.call(&["FT.SEARCH", "docs", query, "NOCONTENT", "LIMIT", "0", "10000"]);
    let reply = reply.unwrap();
    let [total, keys @ ..] = reply.items() else { panic!("{query}: {reply:?}") };
    assert_eq!(total.number(), Some(keys.len() as u64), "{query}: {reply:?}");
    let mut keys: Vec<String> = keys.iter().map(Reply::text).collect();
    keys.sort();
    keys
}

/// Writes the documents `doc:0` and so on, each with its number. Returns their keys.
pub fn fill(client: &mut Resp, count: usize) -> Vec<String> {
    let keys: BTreeSet<String> = (0..count).map(|n| format!("doc:{n}")).collect();
    let write =
        |key: &String| ["HSET", key, "n", &key[4..], "color", "red"].map(String::from).into();
    let requests: Vec<Vec<String>> = keys.iter().map(write).collect();
    for requests in requests.chunks(500) {
        assert!(client.pipeline(requests).unwrap().iter().all(|it| it.error().is_none()));
    }
    keys.into_iter().collect()
}

/// Writes documents with a vector of 16 KB each.
fn fill_with_vectors(client: &mut Resp, count: usize) {
    let vector = "x".repeat(4 * 4_096);
    (0..count).for_each(|n| expect(client, &format!("HSET doc:{n} v {vector}"), ":1"));
}

/// FT.CREATE of an index that has this many codes of each of these vectors, all as long as it.
fn create_with_vectors(fields: usize) -> String {
    let field = |n| format!("v AS v{n} VECTOR FLAT 6 TYPE INT8 DIM 16384 DISTANCE_METRIC L2");
    format!("FT.CREATE docs SCHEMA {}", (0..fields).map(field).collect::<Vec<_>>().join(" "))
}

fn index_memory(client: &mut Resp) -> u64 {
    client.info("search_used_memory_indexes").parse().unwrap()
}

#[test]
fn a_query_at_any_node_sees_each_kind_of_change_at_once() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let clients = &mut [0, 1, 2].map(|at| cluster.nodes[at].resp());
    expect(&mut clients[0], "HSET doc:old color red", ":1");
    let steps = [
        (CREATE, "doc:old"),
        ("HSET doc:a color red", "doc:a doc:old"),
        ("HSET other color red", "doc:a doc:old"),
        ("HSET doc:old color blue", "doc:a"),
        ("RENAME other doc:b", "doc:a doc:b"),
        ("RENAME doc:a outside", "doc:b"),
        ("COPY doc:b doc:c", "doc:b doc:c"),
        ("SET doc:c text", "doc:b"),
        ("HSET doc:misfit color red n word", "doc:b"),
        ("HDEL doc:misfit n", "doc:b doc:misfit"),
        ("MOVE doc:misfit 1", "doc:b"),
        ("SWAPDB 0 1", "doc:misfit"),
        ("EVAL return(redis.call('HSET',KEYS[1],'color','red')) 1 doc:d", "doc:d doc:misfit"),
        ("FT.ALTER docs SCHEMA ADD title TEXT", "doc:d doc:misfit"),
        ("DEL doc:d", "doc:misfit"),
        ("PEXPIREAT doc:misfit 1", ""),
    ];
    for (step, (line, keys)) in steps.into_iter().enumerate() {
        assert_eq!(ask(&mut clients[step % 3], line).error(), None, "{line}");
        for client in clients.iter_mut() {
            assert_eq!(found(client, "@color:{red}").join(" "), keys, "after {line}");
        }
    }
    expect(&mut clients[0], "FT._LIST", "[+docs]");
    expect(&mut clients[1], "FLUSHALL", "+OK");
    expect(&mut clients[2], "FT.SEARCH docs *", "-docs: no such index");
    expect(&mut clients[2], "FT.INFO docs", "-Unknown index name");
    expect(&mut clients[2], "FT.DROPINDEX docs DD", "-Unknown Index name");
}

#[test]
fn a_key_or_a_field_leaves_the_index_when_reads_miss_it() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, CREATE, "+OK");
    fill(client, 2);
    expect(client, "PEXPIRE doc:0 30", ":1");
    expect(client, "HPEXPIRE doc:1 30 FIELDS 1 color", "[:1]");
    let are_gone = || {
        let mut is_gone = |key| ask(client, &format!("HGET {key} color")) == Reply::Nil;
        (is_gone("doc:0") && is_gone("doc:1")).then_some(())
    };
    eventually("they expire", SOON, are_gone);
    assert_eq!(found(client, "@color:{red}"), [""; 0]);
    assert_eq!(found(client, "*"), ["doc:1"]);
}

#[test]
fn a_query_sees_all_of_a_transaction_or_nothing() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let [writer, reader] = &mut [2, 0].map(|at| cluster.nodes[at].resp());
    expect(writer, CREATE, "+OK");
    expect(writer, "HSET doc:0 color red n 0", ":2");
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            for n in 0..300 {
                let lines = format!("MULTI;DEL doc:{n};HSET doc:{0} color red n {0};EXEC", n + 1);
                let words = lines.split(';').map(|line| line.split(' ').collect());
                writer.pipeline(&words.collect::<Vec<Vec<_>>>()).unwrap();
            }
            is_done.store(true, Ordering::Relaxed);
        });
        while !is_done.load(Ordering::Relaxed) {
            let reply = ask(reader, "FT.SEARCH docs @color:{red} RETURN 1 n");
            let [Reply::Integer(1), key, fields] = reply.items() else { panic!("{reply:?}") };
            assert_eq!(key.text(), format!("doc:{}", fields.items()[1].text()));
        }
    });
}

#[test]
fn every_acknowledged_document_is_found_after_the_leader_and_then_all_nodes_are_killed() {
    let _shared = shared();
    // The log is short, so nodes restart from snapshots, and one gets a snapshot from the leader.
    let mut cluster = Cluster::start(3, &["--snapshot-log", "64kb"]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, CREATE, "+OK");
    expect(client, "FT.ALIASADD latest docs", "+OK");
    let keys = fill(client, 100);
    cluster.nodes[2].kill();
    assert_eq!(found(client, "*"), keys);
    let keys = fill(client, 5_000);
    cluster.start_all();
    cluster.wait_until_ready();
    let is_built = |client: &mut Resp| {
        let count = ask(client, "FT.SEARCH latest @n:[0,inf] LIMIT 0 0");
        // An error says that the index is not whole. A number must be right.
        count.error().is_none().then(|| assert_eq!(format!("{count:?}"), "[:5000]"))
    };
    eventually("the index is built", SOON, || is_built(&mut cluster.nodes[2].resp()));
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        eventually("the index is built", SOON, || is_built(&mut node.resp()));
        assert_eq!(found(&mut node.resp(), "@color:{red}"), keys);
    }
}

#[test]
fn an_eventual_session_queries_a_node_without_a_majority() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, CREATE, "+OK");
    let keys = fill(client, 3);
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    assert_error(&ask(client, "FT.SEARCH docs *"), &["CLUSTERDOWN"]);
    assert_eq!(ask(client, "CONSISTENCY eventual").error(), None);
    assert_eq!(found(client, "*"), keys);
}

#[test]
fn a_query_follows_the_writes_of_its_transaction_and_a_script_has_none() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, CREATE, "+OK");
    expect(client, "MULTI", "+OK");
    for line in ["FT.DROPINDEX docs", CREATE, "HSET doc:1 n 1", "FT.SEARCH docs * NOCONTENT"] {
        expect(client, line, "+QUEUED");
    }
    expect(client, "EXEC", r#"[+OK, +OK, :1, [:1, "doc:1"]]"#);
    expect(client, "MULTI", "+OK");
    assert_error(&ask(client, "FT.DROPINDEX docs DD"), &["not allowed inside a transaction"]);
    assert_error(&ask(client, "EXEC"), &["EXECABORT"]);
    for call in ["'FT.SEARCH','docs','*'", "'FT.DROPINDEX','docs','DD'"] {
        assert_error(&ask(client, &format!("EVAL return(redis.call({call})) 0")), &["script"]);
    }
    assert_eq!(found(client, "*"), ["doc:1"]);
}

#[test]
fn dropping_with_dd_deletes_the_documents_and_no_other_key() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, "FLUSHALL", "+OK");
    fill(client, 4_500);
    expect(client, "MSET doc:text 1 other 1", "+OK");
    expect(client, CREATE, "+OK");
    expect(client, "FT.DROPINDEX docs", "+OK");
    expect(client, "DBSIZE", ":4502");
    expect(client, CREATE, "+OK");
    expect(client, "SELECT 1", "+OK");
    assert_error(&ask(client, "FT.DROPINDEX docs DD"), &["database 0"]);
    expect(client, "SELECT 0", "+OK");
    expect(client, "FT.DROPINDEX docs DD", "+OK");
    expect(client, "DBSIZE", ":2");
    expect(client, "FT._LIST", "[]");
    eventually("the memory is free", SOON, || (index_memory(client) == 0).then_some(()));
}

#[test]
fn a_user_finds_counts_and_deletes_only_permitted_keys() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (client, user) = (&mut cluster.nodes[0].resp(), &mut cluster.nodes[0].resp());
    expect(client, CREATE, "+OK");
    fill(client, 3);
    expect(client, "HSET doc:2 color secret", ":0");
    // The selector has the key, but no command of search.
    let rules = ["on", "nopass", "~doc:0", "%R~doc:1", "+@search", "(+hset ~doc:2)"];
    assert!(client.call(&[&["ACL", "SETUSER", "ann"], &rules[..]].concat()).unwrap().is_ok());
    expect(user, "AUTH ann any", "+OK");
    assert_eq!(found(user, "*"), ["doc:0", "doc:1"]);
    assert!(!format!("{:?}", ask(user, "FT.TAGVALS docs color")).contains("secret"));
    let count = ask(user, "FT.AGGREGATE docs * GROUPBY 0 REDUCE COUNT 0 AS all");
    assert_eq!(format!("{:?}", count.items()[1]), r#"["all", "2"]"#);
    assert_error(&ask(user, "FT.DROPINDEX docs DD"), &["NOPERM"]);
    assert_eq!(found(client, "*").len(), 3);

    // The count of documents in an index with a FILTER would tell the values of forbidden keys.
    expect(client, "ACL SETUSER ann ~own:*", "+OK");
    for prefixes in ["PREFIX 1 doc:2", "PREFIX 2 own: doc:", "PREFIX 1 own", "ON HASH"] {
        assert_error(&ask(user, &format!("FT.CREATE own {prefixes} SCHEMA n TAG")), &["NOPERM"]);
    }
    assert_error(&ask(user, "FT.ALTER docs SCHEMA ADD pin NUMERIC"), &["NOPERM"]);
    expect(user, "FT.CREATE own PREFIX 1 own:a SCHEMA n TAG", "+OK");

    let page = ask(client, "FT.AGGREGATE docs * LOAD 1 @color WITHCURSOR COUNT 2");
    let read = format!("FT.CURSOR READ docs {}", page.items()[1].number().unwrap());
    assert_error(&ask(user, &read), &["Cursor not found"]);
    let rest = ask(client, &read);
    assert_eq!(format!("{:?}", rest.items()[0].items()[1]), r#"["color", "secret"]"#);
    assert_eq!(rest.items()[1], Reply::Integer(0));
}

#[test]
fn indexes_count_against_maxmemory_and_stop_growing_above_it() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "8mb"]);
    let client = &mut cluster.nodes[0].resp();
    fill_with_vectors(client, 100);
    expect(client, &create_with_vectors(5), "+OK");
    assert_eq!(found(client, "*").len(), 100);
    assert!(index_memory(client) > 8_000_000);
    let is_full = || ask(client, "SET text 1").error().map(|it| assert!(it.starts_with("OOM")));
    eventually("the node is full", SOON, is_full);

    expect(client, "FT.DROPINDEX docs", "+OK");
    eventually("there is memory", SOON, || {
        ask(client, &create_with_vectors(200)).is_ok().then_some(())
    });
    assert_error(&ask(client, "FT.SEARCH docs *"), &["OOM", "indexes"]);
    assert!(index_memory(client) < 64 << 20, "all would take 330 MB");
    for n in 2..100 {
        expect(client, &format!("DEL doc:{n}"), ":1");
    }
    let has_recovered =
        || ask(client, "FT.SEARCH docs * LIMIT 0 0").error().is_none().then_some(());
    eventually("the rest fits", SOON, has_recovered);
    assert_eq!(found(client, "*"), ["doc:0", "doc:1"]);
}

#[test]
fn evicted_documents_leave_the_index() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "2mb", "--maxmemory-policy", "allkeys-lru"]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, CREATE, "+OK");
    for n in 0..600 {
        expect(client, &format!("HSET doc:{n} n {n} pad {}", "x".repeat(8_000)), ":2");
    }
    assert_ne!(client.info("evicted_keys"), "0");
    expect(client, "CONFIG SET maxmemory-policy noeviction", "+OK");
    let mut keys: Vec<_> = ask(client, "KEYS doc:*").items().iter().map(Reply::text).collect();
    keys.sort();
    assert_eq!(found(client, "*"), keys);
}

#[test]
fn an_index_above_the_bound_evicts_only_a_part_of_its_documents() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "8mb", "--maxmemory-policy", "allkeys-lru"]);
    let client = &mut cluster.nodes[0].resp();
    fill_with_vectors(client, 200);
    // The keys take 3.3 MB and the index 16 MB, so about 70 of them fit.
    expect(client, &create_with_vectors(5), "+OK");
    let has_settled = || {
        let is_whole = ask(client, "FT.SEARCH docs * LIMIT 0 0").error().is_none();
        let used: u64 = client.info("used_memory_dataset").parse().unwrap();
        (is_whole && used < 8 << 20).then_some(())
    };
    eventually("keys and index fit", SOON, has_settled);
    let left = found(client, "*").len();
    assert!((30..90).contains(&left), "{left} documents are left");
}

#[test]
fn a_query_ends_at_its_time_limit() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, CREATE, "+OK");
    let keys = fill(client, 3_000);
    assert_eq!(found(client, "*"), keys);
    let steps = " APPLY format('%s%s',@n,@n) AS twice".repeat(50);
    let slow = format!("FT.AGGREGATE docs * TIMEOUT 1 LOAD 1 @n{steps}");
    assert_error(&ask(client, &slow), &["Timeout limit was reached"]);
}

#[test]
fn a_fast_query_passes_slow_ones_that_fill_all_processors() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--request-timeout", "60000"]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, CREATE, "+OK");
    let keys = fill(client, 3_000);
    assert_eq!(found(client, "*"), keys);
    // It doubles a text up to half a megabyte and folds it, for each document.
    let doubled = " APPLY format('%s%s',@n,@n) AS n".repeat(17);
    let folded = " APPLY upper(@n) AS n".repeat(80);
    let slow = format!("FT.AGGREGATE docs * LOAD 1 @n{doubled}{folded} FILTER @n=='x'");
    let processors = thread::available_parallelism().unwrap().get();
    let mut slow_clients: Vec<_> =
        (0..processors.clamp(2, 12)).map(|_| cluster.nodes[0].resp()).collect();
    for slow_client in &mut slow_clients {
        slow_client.send(&slow.split(' ').collect::<Vec<_>>()).unwrap();
    }
    for _ in 0..20 {
        assert_eq!(found(client, "@n:[7,7]"), ["doc:7"]);
    }
    for stream in slow_clients.iter().map(Resp::stream) {
        stream.set_nonblocking(true).unwrap();
        assert!(stream.peek(&mut [0]).is_err(), "a slow query has ended first");
    }
}
