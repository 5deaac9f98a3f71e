//! What operators see of transactions, and of groups in trouble: INFO, metrics, SLOWLOG, the tools
//! and the page.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rustix::process::Signal;

use super::{ask, expect};
use crate::common::cluster::Node;
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::browser::Browser;
use crate::monitoring::web::get;

/// Runs a tool until its output, with one blank between words, has all these parts. Returns its
/// exit code.
#[track_caller]
fn shows(node: &Node, tool: &str, parts: &[&str]) -> Option<i32> {
    eventually(&format!("{tool} shows {parts:?}"), SOON, || {
        let (code, page, errors) = run(&format!("{tool} --node 127.0.0.1:{}", node.port));
        let line = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n";
        let page: String = page.lines().chain(errors.lines()).map(line).collect();
        println!("{page}");
        parts.iter().all(|part| page.contains(part)).then_some(code)
    })
}

fn doctor(node: &Node) -> String {
    format!("doctor --dir {}", node.dir.parent().unwrap().display())
}

#[test]
fn transactions_are_counted_and_those_in_doubt_are_named() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let (first, second) = (groups.node(1), groups.node(2));
    let (near, far) = (key_in(LOWER, "a"), key_in(UPPER, "b"));
    let client = &mut first.resp();
    expect(client, "CONFIG SET slowlog-log-slower-than 60000000", "+OK");
    expect(client, "SELECT 1", "+OK");
    expect(client, &format!("MSET {far} 1 {} 2", key_in(UPPER, "c")), "+OK");
    assert_eq!(client.info("transactions_across_groups"), "0", "one group owns both keys");
    expect(client, &format!("MSET {near} 1 {far} 2"), "+OK");
    expect(client, &format!("MGET {near} {far}"), r#"["1", "2"]"#);
    assert_eq!(client.info("transactions_across_groups"), "2");
    assert!(get(first.port, "/metrics", "").1.contains("\nnodesync_transactions_total 2\n"));
    let log = ask(client, "SLOWLOG TRANSACTIONS");
    assert_eq!(log.items().len(), 2);
    for (entry, result) in log.items().iter().zip(["read", "committed"]) {
        let entry = format!("{entry:?}");
        let keys = format!(r#""keys", ["{near}", "{far}"], "db", :1, "groups", :2, "#);
        assert!(entry.contains(&keys) && entry.ends_with(&format!("{result:?}]")), "{entry}");
    }
    let mut browser = Browser::start();
    let url = |node: &Node, view| format!("http://127.0.0.1:{}/{view}", node.port);
    if let Some(browser) = &mut browser {
        browser.open(&url(first, "#/activity")).shows("#transactions", &format!("{near} {far}"));
    }
    for line in ["SLOWLOG RESET", "CONFIG RESETSTAT", "CONFIG SET slowlog-log-slower-than -1"] {
        expect(client, line, "+OK");
    }
    expect(client, &format!("DEL {near} {far}"), ":2");
    expect(client, "SLOWLOG TRANSACTIONS", "[]");
    assert_eq!(client.info("transactions_across_groups"), "1");
    shows(second, "top -n 1", &["\nacross groups "]);

    pause_the_decider_before_a_finish(first, second);
    let doubt = "in doubt, with keys locked until group 1 decides";
    let member = format!("\n1 {0} 127.0.0.1:{0} silent - ", first.port);
    assert_eq!(shows(second, "status", &[doubt, &member]), Some(1));
    let down = "\ncare group 1 silent, 8192 slots, 0 of 1 members answer: commands for its slots";
    let parts = [down, "\nwell group 2 serving", "\ncare transactions group 2: ", doubt];
    assert_eq!(shows(second, &doctor(second), &parts), Some(3));
    let rows = [(first.port, "unknown", 1), (second.port, "voter", 2)];
    let rows =
        rows.map(|(port, role, group)| format!("\n{port} {role} 127.0.0.1:{port} {group}\n"));
    assert_eq!(shows(second, "member list", &[&rows[0], &rows[1]]), Some(0));
    let mut page = browser.as_mut().map(|browser| browser.open(&url(second, "")));
    if let Some(page) = &mut page {
        page.shows("#conditions", doubt);
        page.shows("#groups", &format!("127.0.0.1:{} is down", first.port));
    }

    first.signal(Signal::CONT);
    assert_eq!(shows(second, "status", &["healthy"]), Some(0));
    if let Some(page) = &mut page {
        page.shows("#health", "All 2 nodes of 2 groups work.");
        // No plus: the page hears the other group's node too.
        page.until("/^\\d+$/.test(document.querySelector('#clients').innerText)");
        assert!(page.errors.is_empty(), "{:?}", page.errors);
    }
}

/// Lets `decider` coordinate transactions, and pauses it until a pause leaves one in doubt.
pub fn pause_the_decider_before_a_finish(decider: &Node, other: &Node) {
    let (near, far) = (key_in(LOWER, "doubt"), key_in(UPPER, "doubt"));
    let (mut client, asker) = (decider.resp(), &mut other.resp());
    let is_over = Arc::new(AtomicBool::new(false));
    let is_stopped = Arc::clone(&is_over);
    // Nobody joins it: its last call waits for the paused node.
    thread::spawn(move || {
        let mset = ["MSET", &near, "1", &far, "2"];
        while !is_stopped.load(Ordering::Relaxed) && client.call(&mset).is_ok() {}
    });
    eventually("a transaction is in doubt", SOON, || {
        let is_locked = asker.info("locked_keys") != "0";
        decider.signal(if is_locked { Signal::STOP } else { Signal::CONT });
        (asker.info("transactions_in_doubt") != "0").then_some(())
    });
    is_over.store(true, Ordering::Relaxed);
}

#[test]
fn doctor_names_different_levels_and_a_member_is_changed_in_its_own_group() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &[]);
    groups.second.nodes[0].flags.push("--feature-level=7".into());
    groups.start_all();
    groups.wait_until_ready();
    let first = groups.node(1);
    let newest = nodesync::types::Level::NEWEST;
    let levels = format!("\ncare feature level 7 in group 2; {newest} in group 1: no slot moves");
    let parts = [&levels, "\nwell version ", "\nwell transactions none in doubt\n"];
    assert_eq!(shows(first, &doctor(first), &parts), Some(3));
    let removal = format!("member remove {}", groups.node(2).port);
    assert_eq!(shows(first, &removal, &["is no member of group 1: "]), Some(1));
}
