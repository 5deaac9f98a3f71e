//! `status`, `doctor`, the page, `/readyz` and the metrics show the same conditions.

use std::time::SystemTime;

use nodesync::types::{Date, date};
use serde_json::Value;

use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::browser::Browser;
use crate::monitoring::web::get;
use crate::security::tls::{Authority, flags};

/// Waits until `status` has this exit code and one condition of this kind, and the node's pages
/// show it too. Returns the condition.
#[track_caller]
pub fn condition(node: &Node, kind: &str, code: i32) -> Value {
    let find = |json: &str| {
        let view: Value = serde_json::from_str(json).unwrap();
        let mut found = view["conditions"].as_array()?.iter().filter(|it| it["kind"] == kind);
        found.next().cloned().filter(|_| found.next().is_none())
    };
    eventually(&format!("all views show {kind}"), SOON, || {
        let (exit, json, _) = run(&format!("status -o json --node 127.0.0.1:{}", node.port));
        let found = find(&json).filter(|_| exit == Some(code))?;
        let own = find(&get(node.port, "/api/status", "").1)?;
        let sample = format!("{{kind=\"{kind}\",severity={}}} 1\n", found["severity"]);
        let is_exported = get(node.port, "/metrics", "").1.contains(&sample);
        (is_exported && own["node"] == found["node"]).then_some(found)
    })
}

#[track_caller]
pub fn wait_until_healthy(node: &Node) {
    eventually("the cluster is healthy", SOON, || {
        (run(&format!("status --node 127.0.0.1:{}", node.port)).0 == Some(0)).then_some(())
    });
}

#[test]
fn every_view_names_the_member_whose_memory_is_full() {
    let _shared = shared();
    let cluster = Cluster::start(2, &[]);
    let [full, other] = &cluster.nodes[..] else { unreachable!() };
    let client = &mut full.resp();
    assert!(ask(client, "SETRANGE large 3000000 x").error().is_none());
    assert!(ask(client, "CONFIG SET maxmemory 2mb").is_ok());
    let cause =
        format!("{} refuses new data: its memory is full (maxmemory 2.0mb, data ", full.port);
    let dir = cluster.scratch.path().display();
    let found = condition(full, "memory_full", 3);
    assert!(found["cause"].as_str().unwrap().starts_with(&cause), "{found}");
    let (code, page, _) = run(&format!("doctor --dir {dir} --node 127.0.0.1:{}", other.port));
    let is_named = page.lines().any(|line| line.starts_with("care ") && line.contains(&cause));
    assert!(code == Some(3) && is_named, "{page}");
    full.wait_until_ready();
    if let Some(mut browser) = Browser::start() {
        let mut page = browser.open(&format!("http://127.0.0.1:{}/", other.port));
        page.shows("#health[data-level=bad]", &cause);
        page.shows("#conditions", "Delete keys, raise maxmemory");
        assert!(page.errors.is_empty(), "{:?}", page.errors);
    }
    assert_eq!(ask(client, "DEL large").number(), Some(1));
    wait_until_healthy(other);
}

#[test]
fn an_oom_that_is_over_leaves_a_warning() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "4mb"]);
    let (node, dir) = (&cluster.nodes[0], cluster.scratch.path().display());
    let reply = node.resp().call(&["SET", "k", &"x".repeat(3 << 20)]).unwrap();
    assert!(reply.error().is_some_and(|error| error.starts_with("OOM ")), "{reply:?}");
    condition(node, "memory_was_full", 0);
    let page = run(&format!("doctor --dir {dir} --node 127.0.0.1:{}", node.port)).1;
    assert!(page.lines().any(|it| it.starts_with("warn ") && it.contains("OOM")), "{page}");
    assert!(ask(&mut node.resp(), "CONFIG RESETSTAT").is_ok());
    assert!(!get(node.port, "/api/status", "").1.contains("memory_was_full"));
}

#[test]
fn a_certificate_that_expires_soon_is_a_mere_warning_until_it_is_replaced() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let dir = cluster.scratch.path().to_owned();
    let authority = Authority::new(&dir, "ca");
    let day = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400 + 5;
    let files = authority.issue_until(&dir, "node", Date::of_day(day as i64));
    cluster.nodes[0].flags.extend(flags(&files));
    cluster.start_all();
    cluster.wait_until_ready();
    let node = &cluster.nodes[0];
    let found = condition(node, "certificate_expiring", 0);
    assert!(found["cause"].as_str().unwrap().ends_with(&date(day)), "{found}");

    // This one outlasts its authority, which has the default expiry of `rcgen`.
    let new_year = |year| Date { year, month: 1, day: 1 };
    authority.issue_until(&dir, "node", new_year(5000));
    let expiry = (new_year(4096).day_number() * 86_400).to_string();
    eventually("the authority expires first", SOON, || {
        (node.resp().info("tls_certificate_expiry_time") == expiry).then_some(())
    });
}

#[test]
fn a_restarted_node_is_ready_only_with_its_indexes_while_a_peer_answers_queries() {
    let _shared = shared();
    let mut cluster = Cluster::start(2, &[]);
    let client = &mut cluster.nodes[1].resp();
    let document = |number: u32| {
        let words = (0..200).map(|at| format!("w{} ", (number * 31 + at * 17) % 5000)).collect();
        vec!["HSET".into(), format!("doc:{number}"), "text".into(), words]
    };
    client.pipeline::<String>(&(0..1000).map(document).collect::<Vec<_>>()).unwrap();
    assert!(ask(client, "FT.CREATE docs SCHEMA text TEXT").is_ok());
    let peer = format!("raft_node{}", cluster.nodes[1].port);
    let node = &mut cluster.nodes[0];
    eventually("the peer answers queries", SOON, || {
        node.resp().info(&peer).contains("serves_queries=yes").then_some(())
    });
    node.kill();
    node.start();
    node.wait_until_ready();
    // Before FT.INFO, which would build a small index itself.
    assert_eq!(node.resp().info("search_indexes_loading"), "0", "{}", node.resp().info(&peer));
    let info = ask(&mut node.resp(), "FT.INFO docs");
    let count = info.items().iter().skip_while(|item| **item != *"num_docs").nth(1);
    assert_eq!(count.and_then(|count| count.number()), Some(1000), "{info:?}");
    wait_until_healthy(node);
}
