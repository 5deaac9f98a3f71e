//! Search on nodes with little memory: large documents, large results and large indexes.

use std::fs;

use crate::backups::backup::for_node;
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::groups::{Groups, UPPER};
use crate::common::tool::{limited, run};
use crate::common::{SOON, busy, eventually, shared};
use crate::groups::{assert_error, expect};
use crate::indexes::search::{CREATE, found};
use crate::monitoring::health::condition;
use crate::storage::key_files::await_level;
use crate::storage::tiering::helpers::send_all;

/// The `ulimit -d` of a node. It has 64 MB of working memory, and a cursor may take 8 MB.
const MEGABYTES: u64 = 256;

/// On a busy machine a query waits long for its index.
const FLAGS: &[&str] = &["--request-timeout", "60000"];

pub fn start_limited(node: &mut Node) {
    node.start_by(limited(&node.command(), "-d", MEGABYTES));
}

fn one_group() -> Cluster {
    let mut cluster = Cluster::new(1, FLAGS);
    start_limited(&mut cluster.nodes[0]);
    cluster.wait_until_ready();
    cluster
}

fn two_groups() -> Groups {
    let groups = Groups::capped(MEGABYTES, FLAGS);
    groups.move_slots(UPPER, 2);
    groups
}

/// Sends a write until it is done. It gets OOM while the log waits for a snapshot.
fn write(client: &mut Resp, words: &[&str]) {
    eventually("it is written", SOON, || {
        client.call(words).unwrap().error().is_none().then_some(())
    });
}

#[test]
fn the_documents_of_a_bulk_load_are_found_at_each_member_and_after_a_restart() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--maxmemory=16mb", "--request-timeout=60000"]);
    let client = &mut patient_client(&cluster.nodes[0]);
    // Each field has a copy of the vector, so the index takes far more than its documents.
    let field = |n| format!(" v AS v{n} VECTOR FLAT 6 TYPE UINT8 DIM 4000 DISTANCE_METRIC L2");
    let fields = String::from_iter((0..12).map(field));
    expect(client, &format!("FT.CREATE docs SCHEMA{fields}"), "+OK");
    let request = |n: usize| vec!["HSET".into(), n.to_string(), "v".into(), format!("{n:4000}")];
    let mut acknowledged = 0;
    for first in (0..).step_by(50) {
        let replies = client.pipeline(&Vec::from_iter((first..first + 50).map(request))).unwrap();
        acknowledged += replies.iter().filter(|it| it.error().is_none()).count();
        if replies.iter().any(|it| it.error().is_some_and(|it| it.starts_with("OOM"))) {
            break;
        }
    }
    assert!(acknowledged >= 100, "{acknowledged} documents");
    let check = |node: &Node| assert_eq!(found(&mut patient_client(node), "*").len(), acknowledged);
    cluster.nodes.iter().for_each(check);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.start_all();
    cluster.nodes.iter().for_each(Node::wait_until_ready);
    cluster.nodes.iter().for_each(check);
}

#[test]
fn an_index_of_too_many_cold_documents_fails_and_writes_go_on() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--maxmemory=8mb", "--maxdisk=1gb"]);
    await_level(&cluster.nodes[0], 9);
    // These documents would fill the node, but stay below its hard limit.
    let filler = "x".repeat(8_000);
    send_all(&cluster.nodes[0], (0..1_500).map(|n| format!("HSET doc:{n} g a pad {filler}")));
    let check = |node: &Node| {
        let client = &mut patient_client(node);
        let error = eventually("the index fails", SOON, || {
            let reply = ask(client, "FT.SEARCH docs *");
            reply.error().filter(|it| !it.starts_with("LOADING")).map(String::from)
        });
        assert!(error.starts_with("OOM the documents of the index"), "{error}");
        write(client, &["HSET", "doc:new", "g", "b"]);
        let is_cold = || (node.info_number("resident_bytes") < 8 << 20).then_some(());
        eventually("the documents leave the memory", SOON, is_cold);
    };
    // With a FILTER the build has to load documents before it knows.
    let client = &mut cluster.nodes[0].resp();
    expect(client, "FT.CREATE docs FILTER exists(@g) SCHEMA g TAG", "+OK");
    check(&cluster.nodes[0]);
    expect(client, "FT.DROPINDEX docs", "+OK");
    write(client, &["FT.CREATE", "docs", "SCHEMA", "g", "TAG"]);
    check(&cluster.nodes[0]);
    cluster.nodes[0].kill();
    cluster.start_all();
    cluster.wait_until_ready();
    check(&cluster.nodes[0]);
}

#[test]
fn an_index_that_can_never_fit_evicts_no_key() {
    let _shared = shared();
    let flags = ["--maxmemory=8mb", "--maxdisk=1gb", "--maxmemory-policy=allkeys-lru"];
    let cluster = Cluster::start(1, &flags);
    let (node, filler) = (&cluster.nodes[0], "x".repeat(8_000));
    await_level(node, 9);
    send_all(node, (0..4_000).map(|n| format!("HSET doc:{n} g a pad {filler}")));
    let client = &mut patient_client(node);
    let keys = ask(client, "DBSIZE").number();
    expect(client, "FT.CREATE docs SCHEMA g TAG", "+OK");
    eventually("the index fails", SOON, || {
        ask(client, "FT.SEARCH docs *").error().filter(|it| it.starts_with("OOM ")).map(drop)
    });
    assert_eq!(ask(client, "DBSIZE").number(), keys);
}

#[test]
fn an_index_that_writes_have_grown_to_the_limit_survives_a_restart() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--maxmemory=8mb", "--maxdisk=1gb"]);
    await_level(&cluster.nodes[0], 9);
    let client = &mut patient_client(&cluster.nodes[0]);
    expect(client, "FT.CREATE docs SCHEMA g TAG", "+OK");
    let filler = "x".repeat(300_000);
    let mut acknowledged = 0;
    eventually("the node is full", 4 * SOON, || {
        let reply = ask(client, &format!("HSET doc:{acknowledged} g a pad {filler}"));
        match reply.error() {
            None => acknowledged += 1,
            Some(error) if error.starts_with("OOM") => return Some(()),
            Some(_) => assert_error(&reply, &["TRYAGAIN"]),
        }
        None
    });
    assert_eq!(found(client, "*").len(), acknowledged);
    let is_saved = || (cluster.nodes[0].info_number("search_cache_bytes") > 0).then_some(());
    eventually("the index has a file", SOON, is_saved);
    let node = &mut cluster.nodes[0];
    node.kill();
    // The last writes of a load may end above the limit. A lower limit makes that certain.
    node.flags.retain(|flag| !flag.starts_with("--maxmemory"));
    node.flags.push("--maxmemory=6mb".into());
    node.start();
    node.wait_until_ready();
    assert_eq!(found(&mut patient_client(node), "*").len(), acknowledged);
}

const TIERED: &[&str] = &["--maxmemory=8mb", "--maxdisk=1gb", "--request-timeout=60000"];

/// Waits until a node finds this many documents. Its index may fail before that.
#[track_caller]
fn await_documents(node: &Node, count: u64) {
    eventually("the index has all documents", SOON, || {
        let reply = ask(&mut patient_client(node), "FT.SEARCH docs * LIMIT 0 0");
        (reply.error().is_none() && reply.items()[0].number() == Some(count)).then_some(())
    });
}

fn await_failure(node: &Node) {
    let has_failed = || (node.info_number("search_indexes_failed") == 1).then_some(());
    eventually("the index fails", SOON, has_failed);
}

fn replace_directory(node: &mut Node) {
    node.kill();
    fs::remove_dir_all(&node.dir).unwrap();
    node.start();
    node.wait_until_ready();
}

/// A node that starts from a backup of another one.
fn restored_from(node: &Node) -> Cluster {
    let file = node.dir.with_extension("backup");
    let file = file.to_str().unwrap();
    assert_eq!(run(&format!("backup --from 127.0.0.1:{} {file}", node.port)).0, Some(0));
    let mut restored = Cluster::new(1, TIERED);
    let (code, _, lines) = for_node(&["restore", file], &restored.nodes[0]);
    assert_eq!(code, Some(0), "{lines}");
    restored.start_all();
    restored.nodes[0].wait_until_ready();
    restored
}

#[test]
fn a_full_tiered_group_has_its_index_at_a_replaced_member_and_after_a_restore() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, TIERED);
    await_level(&cluster.nodes[2], 10);
    let client = &mut patient_client(&cluster.nodes[2]);
    expect(client, "FT.CREATE docs SCHEMA g TAG", "+OK");
    let filler = "x".repeat(100_000);
    (0..30).for_each(|n| write(client, &["HSET", &format!("doc:{n}"), "g", "a", "pad", &filler]));
    // This write begins below the limit, and ends more than a quarter above it.
    let copies = (0..60).map(|n| format!("COPY doc:0 late:{n}"));
    let lines = ["MULTI".into()].into_iter().chain(copies).chain(["EXEC".into()]);
    let requests = Vec::from_iter(lines.map(|it| Vec::from_iter(it.split(' ').map(String::from))));
    eventually("the copies are written", SOON, || {
        client.pipeline(&requests).unwrap().pop().filter(|it| it.error().is_none())
    });
    cluster.nodes.iter().for_each(|node| await_documents(node, 90));

    replace_directory(&mut cluster.nodes[0]);
    await_documents(&cluster.nodes[0], 90);
    await_documents(&restored_from(&cluster.nodes[2]).nodes[0], 90);
}

/// Creates an index that fails at a leader, and that later reaches other members by a snapshot.
/// Returns the number of its documents, whose keys have this hash tag.
fn index_too_many_documents(leader: &Node, tag: &str) -> u64 {
    let (client, filler) = (&mut patient_client(leader), "x".repeat(30_000));
    // A group that had grown to this size with the index would be full, but would serve it.
    let mut count = 0;
    while leader.info_number("resident_bytes") + leader.info_number("cold_bytes") < 8 << 20 {
        write(client, &["HSET", &format!("{{{tag}}}:{count}"), "g", "a", "pad", &filler]);
        count += 1;
    }
    write(client, &["FT.CREATE", "docs", "SCHEMA", "g", "TAG"]);
    await_failure(leader);
    (0..100).for_each(|_| write(client, &["SET", &format!("{{{tag}}}:other"), &filler]));
    count
}

#[test]
fn an_index_that_fails_in_the_second_group_does_not_fill_it_after_a_restart() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], TIERED);
    let key = groups.key_of(2, "doc");
    index_too_many_documents(groups.node(2), &key);
    let node = &mut groups.second.nodes[0];
    node.stop();
    node.start();
    node.wait_until_ready();
    await_failure(node);
    write(&mut patient_client(node), &["SET", &key, "1"]);
}

#[test]
fn an_index_that_has_failed_at_level_10_does_not_fill_its_node_after_the_upgrade() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, TIERED);
    let node = &mut cluster.nodes[0];
    node.flags.push("--feature-level=10".into());
    node.start();
    node.wait_until_ready();
    await_level(node, 10);
    index_too_many_documents(node, "doc");
    node.stop();
    node.flags.pop();
    node.start();
    node.wait_until_ready();
    await_level(node, 11);
    await_failure(node);
    write(&mut patient_client(node), &["SET", "other", "1"]);
}

#[test]
fn an_index_that_has_never_fitted_fills_no_new_member_and_comes_back_after_deletions() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, TIERED);
    await_level(&cluster.nodes[2], 10);
    let count = index_too_many_documents(&cluster.nodes[2], "doc");
    let client = &mut patient_client(&cluster.nodes[2]);
    replace_directory(&mut cluster.nodes[0]);
    await_failure(&cluster.nodes[0]);
    let restored = restored_from(&cluster.nodes[2]);
    await_failure(&restored.nodes[0]);
    write(client, &["SET", "other", "1"]);

    let kept = count * 57 / 100;
    (kept..count).for_each(|n| write(client, &["DEL", &format!("{{doc}}:{n}")]));
    cluster.nodes.iter().for_each(|node| await_documents(node, kept));
    expect(&mut restored.nodes[0].resp(), "CONFIG SET maxmemory 16mb", "+OK");
    await_documents(&restored.nodes[0], count);
}

#[test]
fn a_query_of_many_series_uses_the_free_memory() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--process-memory=256mb", "--request-timeout=60000"]);
    let line = |n| format!("TS.ADD sensor:{n} 1 1 LABELS kind sensor");
    send_all(&cluster.nodes[0], (0..25_000).map(line));
    let reply =
        ask(&mut patient_client(&cluster.nodes[0]), "TS.MGET WITHLABELS FILTER kind=sensor");
    assert_eq!(reply.error(), None);
    assert_eq!(reply.items().len(), 25_000);
}

#[test]
fn a_reply_beyond_the_memory_of_clients_is_refused_and_its_client_stays() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--process-memory=256mb", "--max-client-memory=16mb"]);
    let (client, filler) = (&mut patient_client(&cluster.nodes[0]), "x".repeat(1 << 20));
    expect(client, CREATE, "+OK");
    (0..20).for_each(|n| write(client, &["HSET", &format!("doc:{n}"), "pad", &filler]));
    assert_error(&ask(client, "FT.SEARCH docs * LIMIT 0 20"), &["OOM the query"]);
    assert_eq!(ask(client, "FT.SEARCH docs * LIMIT 0 10").items().len(), 1 + 2 * 10);
}

#[test]
fn queries_that_wait_for_memory_go_on_when_it_is_released() {
    let _shared = shared();
    // Without a wake-up a query would sleep for half of this time, longer than its client waits.
    let cluster = Cluster::start(1, &["--process-memory=256mb", "--request-timeout=600000"]);
    let node = &cluster.nodes[0];
    let client = &mut patient_client(node);
    fill_index(client, 1_600);
    let query = ["FT.AGGREGATE", "docs", "*", "LOAD", "1", "__key"];
    client.send(&query).unwrap();
    // From its first byte on, the unread reply holds the memory.
    client.stream().peek(&mut [0]).unwrap();
    let shortages = node.info_number("working_memory_shortages");
    let waiting = &mut patient_client(node);
    waiting.send(&query).unwrap();
    let is_refused = || (node.info_number("working_memory_shortages") > shortages).then_some(());
    eventually("the second query waits", SOON, is_refused);
    for client in [client, waiting] {
        assert_eq!(client.receive().unwrap().items().len(), 1 + 1_600);
    }
}

#[test]
fn a_long_text_is_indexed_or_fails_its_index_until_it_is_deleted() {
    let _shared = shared();
    let mut cluster = one_group();
    let client = &mut cluster.nodes[0].resp();
    expect(client, "FT.CREATE docs STOPWORDS 0 SCHEMA t TEXT NOSTEM", "+OK");
    write(client, &["HSET", "repeats", "t", &"0,1,".repeat(2_100_000)]);
    assert_eq!(found(client, "1"), ["repeats"]);
    write(client, &["DEL", "repeats"]);
    let words = Vec::from_iter((0..650_000).map(|n| n.to_string())).join(" ");
    write(client, &["HSET", "varied", "t", &words]);
    write(client, &["HSET", "short", "t", "1"]);

    cluster.nodes[0].kill();
    start_limited(&mut cluster.nodes[0]);
    cluster.wait_until_ready();
    let client = &mut cluster.nodes[0].resp();
    assert_error(&ask(client, "FT.SEARCH docs 1"), &["OOM", "FT.INFO"]);
    assert_eq!(client.info("search_indexes_failed"), "1");
    condition(&cluster.nodes[0], "index_failed", 3);
    let names_key = |text: String| text.contains("the document varied needs too much memory");
    assert!(names_key(format!("{:?}", ask(client, "FT.INFO docs"))));
    eventually("the log tells", SOON, || names_key(cluster.nodes[0].log()).then_some(()));
    let user = &mut cluster.nodes[0].resp();
    expect(client, "ACL SETUSER ann on nopass ~short +@search", "+OK");
    expect(user, "AUTH ann any", "+OK");
    let info = format!("{:?}", ask(user, "FT.INFO docs"));
    assert!(info.contains("too much memory") && !info.contains("varied"), "{info}");

    expect(client, "DEL varied", ":1");
    assert_eq!(found(client, "1"), ["short"]);
    assert_eq!(client.info("search_indexes_failed"), "0");
}

#[test]
#[ignore = "long: .ci/release"]
fn a_text_that_fails_its_index_ends_no_member_of_the_group() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, FLAGS);
    cluster.nodes.iter_mut().for_each(start_limited);
    cluster.wait_until_ready();
    let client = &mut patient_client(&cluster.nodes[0]);
    expect(client, "FT.CREATE docs SCHEMA t TEXT", "+OK");
    let words = Vec::from_iter((0..2_000_000).map(|n| n.to_string())).join(" ");
    write(client, &["HSET", "varied", "t", &words]);
    let check = |node: &Node| {
        let client = &mut patient_client(node);
        assert_error(&ask(client, "FT.SEARCH docs 1"), &["OOM", "FT.INFO"]);
        expect(client, "HSTRLEN varied t", &format!(":{}", words.len()));
    };
    cluster.nodes.iter().for_each(check);

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(start_limited);
    cluster.wait_until_ready();
    cluster.nodes.iter().for_each(check);
}

#[test]
fn queries_for_large_documents_are_refused() {
    let _shared = shared();
    let groups = two_groups();
    let (client, text) = (&mut groups.node(2).resp(), "x".repeat(1 << 20));
    let (hash, json) = (groups.key_of(2, "doc"), groups.key_of(2, "json"));
    expect(client, CREATE, "+OK");
    expect(client, "FT.CREATE json ON JSON SCHEMA $.n NUMERIC", "+OK");
    (0..50).for_each(|field| write(client, &["HSET", &hash, &field.to_string(), &text]));
    write(client, &["JSON.SET", &json, "$", &format!("[\"{text}\"]")]);
    let repeated = format!("FT.SEARCH json * RETURN 1 $[0{}] DIALECT 3", ",0".repeat(120));
    let mut clients: Vec<_> = (0..12).map(|at| groups.node(1 + at % 2).resp()).collect();
    for line in ["FT.SEARCH docs *", "FT.AGGREGATE docs * LOAD *", &repeated] {
        let words: Vec<_> = line.split(' ').collect();
        clients.iter_mut().for_each(|client| client.send(&words).unwrap());
        clients.iter_mut().for_each(|client| assert_error(&client.receive().unwrap(), &["OOM"]));
    }
    for (index, name, wanted) in [
        ("docs", "0", text.clone()),
        ("json", "$[0]", text.clone()),
        ("json", "$", format!("[\"{text}\"]")),
        ("json", "$[0,0] DIALECT 3", format!("[\"{text}\",\"{text}\"]")),
    ] {
        let reply = ask(&mut clients[0], &format!("FT.SEARCH {index} * RETURN 1 {name}"));
        assert_eq!(reply.error(), None, "{name}");
        assert!(reply.items()[2].items()[1].text() == wanted, "{name}");
    }
    eventually("all is given back", SOON, || (client.info("working_memory") == "0").then_some(()));
}

/// Fills three quarters of a node's `maxmemory`, and adds a document with this `value` in its field
/// `t` of this `kind`. Then 32 clients send each query at once, and `check` sees their replies.
fn query_full_node(kind: &str, value: &str, queries: &[&str], check: &(dyn Fn(&Reply) + Sync)) {
    let _busy = busy();
    let mut cluster = Cluster::new(1, &[]);
    let command = limited(&cluster.nodes[0].command(), "-d", 2 * MEGABYTES);
    cluster.nodes[0].start_by(command);
    cluster.wait_until_ready();
    let node = &cluster.nodes[0];
    let (client, filler) = (&mut node.resp(), "x".repeat(1_000_000));
    (0..200).for_each(|key| write(client, &["SET", &key.to_string(), &filler]));
    expect(client, &format!("FT.CREATE docs SCHEMA t {kind}"), "+OK");
    write(client, &["HSET", "long", "t", value]);
    for query in queries {
        let words: &[&str] = &Vec::from_iter(query.split(' '));
        let run = |mut client: Resp| {
            check(&eventually("the query gets its turn", 4 * SOON, || {
                let reply = client.call(words).unwrap_or_else(|error| panic!("{query}: {error}"));
                let must_retry =
                    |text: &str| text.starts_with("TRYAGAIN") || text.contains("Timeout");
                (!reply.error().is_some_and(must_retry)).then_some(reply)
            }));
        };
        std::thread::scope(|scope| {
            for client in (0..32).map(|_| patient_client(node)) {
                scope.spawn(move || run(client));
            }
        });
    }
    eventually("all is given back", SOON, || (client.info("working_memory") == "0").then_some(()));
}

#[test]
#[ignore = "long: .ci/release"]
fn a_full_node_returns_a_long_field_to_many_clients() {
    let text = "x".repeat(14 << 20);
    query_full_node("TEXT NOINDEX", &text, &["FT.SEARCH docs *"], &|reply| {
        assert!(reply.items()[2].items()[1].text() == text, "the field differs");
    });
}

#[test]
#[ignore = "long: .ci/release"]
fn a_full_node_sorts_lists_and_formats_a_long_tag() {
    let queries = [
        "FT.SEARCH docs * NOCONTENT SORTBY t",
        "FT.TAGVALS docs t",
        "FT.AGGREGATE docs * LOAD 1 t APPLY strlen(format('%s.',@t)) AS t",
    ];
    let tag = "X".repeat(15_000_000);
    query_full_node("TAG SORTABLE", &tag, &queries, &|reply| assert_eq!(reply.error(), None));
}

#[test]
#[ignore = "long: .ci/release"]
fn a_full_node_splits_a_string_into_many_parts() {
    let (text, query) =
        ("x,".repeat(400_000), "FT.AGGREGATE docs * LOAD 1 t APPLY !split(@t) AS t");
    query_full_node("TEXT NOINDEX", &text, &[query], &|reply| assert_eq!(reply.error(), None));
}

#[test]
#[ignore = "long: .ci/release"]
fn a_full_node_refuses_a_phrase_with_millions_of_positions() {
    // A query may take all free memory, which holds the positions of a few such words.
    let query = format!("FT.SEARCH docs \"x{}\" NOCONTENT", ",x".repeat(15));
    let text = "x ".repeat(7_500_000);
    query_full_node("TEXT", &text, &[&query], &|reply| assert_error(reply, &["OOM the query"]));
}

/// The first property of all rows of a cursor. It loads `n`, and then the key.
fn read_cursor(client: &mut Resp, query: &str, clauses: &str) -> Vec<usize> {
    let line = format!("LOAD 2 n __key {clauses} WITHCURSOR COUNT 50");
    let words = Vec::from_iter(["FT.AGGREGATE", "docs", query].into_iter().chain(line.split(' ')));
    let (mut reply, mut numbers) = (client.call(&words).unwrap(), Vec::new());
    loop {
        assert_eq!(reply.error(), None, "{line}, after {} rows", numbers.len());
        let [page, Reply::Integer(id)] = reply.items() else { panic!("{reply:?}") };
        let rows = page.items()[1..].iter();
        numbers.extend(rows.map(|row| row.items()[1].text().parse::<usize>().unwrap()));
        if *id == 0 {
            return numbers;
        }
        reply = ask(client, &format!("FT.CURSOR READ docs {id}"));
    }
}

/// Makes an index with this many keys of 10 KB, which are too many for a cursor. The vector of a
/// document has the parity of its number.
fn fill_index(client: &mut Resp, count: usize) {
    let vector = "VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
    expect(client, &format!("FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC v {vector}"), "+OK");
    let request = |n: usize| {
        let key = format!("doc:{n:04}{}", "k".repeat(10_000));
        vec!["HSET".into(), key, "n".into(), n.to_string(), "v".into(), (n % 2).to_string()]
    };
    for requests in Vec::from_iter((0..count).map(request)).chunks(50) {
        // A write gets OOM while the log waits for a snapshot.
        eventually("they are written", SOON, || {
            client.pipeline(requests).unwrap().iter().all(|it| it.error().is_none()).then_some(())
        });
    }
}

/// Checks that a result has this many rows, and that a cursor needs several batches for them.
fn assert_exceeds_a_cursor(reply: &Reply, count: usize) {
    assert_eq!(reply.error(), None);
    let rows = &reply.items()[1..];
    let bytes: usize = rows.iter().flat_map(Reply::items).map(|it| it.text().len()).sum();
    assert_eq!(rows.len(), count);
    assert!(bytes as u64 > (MEGABYTES << 20) / 32, "{bytes} bytes");
}

#[test]
fn cursors_follow_a_resized_process() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--process-memory=1gb", "--request-timeout=60000"]);
    let client = &mut patient_client(&cluster.nodes[0]);
    fill_index(client, 500);
    // This one row has all keys, so no batch is smaller than 5 MB.
    let query = "FT.AGGREGATE docs * LOAD 1 __key GROUPBY 0 REDUCE TOLIST 1 @__key WITHCURSOR";
    for (limit, fits) in [("1gb", true), ("128mb", false), ("1gb", true)] {
        expect(client, &format!("CONFIG SET process-memory {limit}"), "+OK");
        let reply = ask(client, query);
        assert_eq!(reply.error().is_some_and(|it| it.starts_with("OOM")), !fits, "{limit}");
    }
    // Each of these cursors keeps 2 MB.
    let query = "FT.AGGREGATE docs @n:[1,200] LOAD 1 __key WITHCURSOR COUNT 1";
    let words = Vec::from_iter(query.split(' ').map(|word| word.replace(',', " ")));
    let words = Vec::from_iter(words.iter().map(String::as_str));
    (0..5).for_each(|_| assert_eq!(client.call(&words).unwrap().error(), None));
    expect(client, "CONFIG SET process-memory 256mb", "+OK");
    assert_error(&client.call(&words).unwrap(), &["OOM the cursors"]);
}

fn read_groups_and_neighbours(node: &Node) {
    let client = &mut patient_client(node);
    fill_index(client, 1_000);
    let grouped = "GROUPBY 2 @n @__key REDUCE COUNT 0";
    assert_exceeds_a_cursor(&ask(client, &format!("FT.AGGREGATE docs * {grouped}")), 1_000);
    assert_eq!(read_cursor(client, "*", grouped), Vec::from_iter(0..1_000));
    assert_eq!(read_cursor(client, "*", &format!("{grouped} SORTBY 2 @n DESC MAX 2")), [999, 998]);
    let clauses = "SORTBY 1 @d MAX 999 APPLY @n AS d PARAMS 2 q 0 DIALECT 2";
    let nearest = (0..1_000).step_by(2).chain((1..200).step_by(2));
    assert_eq!(read_cursor(client, "*=>[KNN 600 @v $q AS d]", clauses), Vec::from_iter(nearest));

    // These fail after some batches. Their cursors would take all memory if they stayed.
    let sorted = "APPLY @n<150||@__key*2 AS fails SORTBY 1 @fails MAX 999";
    for _ in 0..6 {
        let reply = ask(client, &format!("FT.AGGREGATE docs * {grouped} {sorted} WITHCURSOR"));
        assert!(reply.error().is_some_and(|it| it.contains("convert")), "{:?}", reply.error());
    }
}

#[test]
fn groups_and_neighbours_are_read_in_batches() {
    let _shared = shared();
    read_groups_and_neighbours(&one_group().nodes[0]);
}

#[test]
fn groups_and_neighbours_of_two_groups_are_read_in_batches() {
    let _shared = shared();
    read_groups_and_neighbours(two_groups().node(1));
}

fn read_and_drop(node: &Node, count: usize) {
    let (client, user) = (&mut patient_client(node), &mut patient_client(node));
    fill_index(client, count);
    assert_exceeds_a_cursor(&ask(client, "FT.AGGREGATE docs * LOAD 2 n __key FILTER @n<900"), 900);
    // A lone merge that does not fit must not wait for the memory of its own partials.
    let whole = ask(client, "FT.AGGREGATE docs * LOAD 2 n __key");
    assert!(whole.error().is_none_or(|it| it.starts_with("OOM")), "{:?}", whole.error());
    assert_eq!(read_cursor(client, "*", "FILTER @n>9"), Vec::from_iter(10..count));
    assert_eq!(read_cursor(client, "*", "SORTBY 1 @n LIMIT 300 500"), Vec::from_iter(300..800));

    // Only the last page has a key that the user may not touch, except by FT.CURSOR.
    expect(client, "HSET doc:last n 0", ":1");
    let rules =
        ["ACL", "SETUSER", "ann", "on", "nopass", "~doc:[01]*", "+@search", "(+ft.cursor ~*)"];
    assert!(client.call(&rules).unwrap().is_ok());
    eventually("the user exists", SOON, || ask(user, "AUTH ann any").is_ok().then_some(()));
    assert_error(&ask(user, "FT.DROPINDEX docs DD"), &["NOPERM"]);
    assert_eq!(read_cursor(user, "*", "DIALECT 2"), Vec::from_iter(0..count));
    expect(client, "ACL SETUSER ann ~doc:*", "+OK");
    let may_drop = || ask(client, "ACL DRYRUN ann FT.DROPINDEX docs DD").is_ok().then_some(());
    eventually("the user has the prefix", SOON, may_drop);
    expect(user, "FT.DROPINDEX docs DD", "+OK");
    expect(client, "KEYS doc:*", "[]");
}

#[test]
fn a_large_index_is_read_and_dropped_in_pages() {
    let _shared = shared();
    read_and_drop(&one_group().nodes[0], 900);
}

#[test]
fn a_large_index_of_two_groups_is_read_and_dropped_in_pages() {
    let _shared = shared();
    read_and_drop(two_groups().node(1), 1_800);
}

#[test]
#[ignore = "long: .ci/release"]
fn a_full_node_builds_an_index_anew_if_it_cannot_remove_a_deleted_document() {
    let _shared = shared();
    let cluster = one_group();
    let node = &cluster.nodes[0];
    let client = &mut patient_client(node);
    expect(client, "FT.CREATE docs SCHEMA t TEXT NOSTEM", "+OK");
    let words = Vec::from_iter((1_000_000..1_170_000).map(|word| word.to_string())).join(" ");
    write(client, &["HSET", "long", "t", &format!("both {words}")]);
    write(client, &["HSET", "short", "t", "both"]);
    let answers = |client: &mut Resp| ask(client, "FT.SEARCH docs 7").error().is_none();
    eventually("the index is built", 4 * SOON, || answers(client).then_some(()));
    // The allocator rounds these values up by a quarter, so the process keeps little free memory.
    let refusal = (0..)
        .map(|key| ask(client, &format!("SETRANGE {key} 8200 x")))
        .find(|reply| reply.error().is_some());
    assert_error(&refusal.unwrap(), &["OOM"]);
    write(client, &["DEL", "long"]);
    eventually("the index answers", 4 * SOON, || answers(client).then_some(()));
    assert_eq!(found(client, "both"), ["short"]);
    assert!(node.log().contains("it is being built anew"), "the removal has found memory");
}

#[test]
#[ignore = "long: .ci/release"]
fn a_full_node_survives_queries_beside_new_indexes_and_long_texts() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &["--request-timeout", "10000"]);
    start_limited(&mut cluster.nodes[0]);
    cluster.wait_until_ready();
    let node = &cluster.nodes[0];
    let (client, filler) = (&mut node.resp(), "x".repeat(1_000_000));
    let create = |name: &str| format!("FT.CREATE {name} SCHEMA t TEXT NOSTEM");
    let words = |first: usize, count: usize| {
        Vec::from_iter((first..first + count).map(|word| word.to_string())).join(" ")
    };
    expect(client, &create("docs"), "+OK");
    (0..2000).for_each(|n| write(client, &["HSET", &format!("d{n}"), "t", &words(n * 50, 50)]));
    (0..105).for_each(|key| write(client, &["SET", &key.to_string(), &filler]));
    write(client, &["HSET", "long", "t", &words(1_000_000, 170_000)]);
    (0..3).for_each(|name| _ = ask(client, &create(&name.to_string())));
    let query = "FT.AGGREGATE docs * LOAD 1 t APPLY split(@t,'1') AS parts WITHCURSOR";
    std::thread::scope(|scope| {
        for mut client in (0..32).map(|_| patient_client(node)) {
            // A query may be refused, but it gets a reply.
            scope.spawn(move || ask(&mut client, query));
        }
    });
    (0..3).for_each(|name| _ = ask(client, &format!("FT.DROPINDEX {name}")));
    write(client, &["DEL", "long"]);
    eventually("the index answers", 4 * SOON, || {
        ask(client, "FT.SEARCH docs 7").error().is_none().then_some(())
    });
    assert_eq!(found(client, "7"), ["d0"]);
}
