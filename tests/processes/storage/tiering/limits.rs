//! `--maxdisk` beside `--maxmemory`: bulk loads, both refusals, eviction, and changes of both.

use std::ops::Range;

use super::helpers::{await_cold, await_info, send_all};
use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node, run_to_end};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::storage::key_files::await_level;

const AT_MAXDISK: &str = "OOM command not allowed when used disk > 'maxdisk'.";
const AT_MAXMEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

fn start(size: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(size, flags);
    cluster.nodes.iter().for_each(|node| await_level(node, 9));
    cluster
}

fn value(number: usize) -> String {
    format!("{number}{}", "v".repeat(8_000))
}

fn fill(node: &Node, numbers: Range<usize>) {
    send_all(node, numbers.map(|it| format!("SET k{it} {}", value(it))));
}

#[track_caller]
fn assert_filled(node: &Node, keys: usize) {
    let mut client = node.resp();
    for number in (0..keys).step_by(41) {
        assert!(client.get(&format!("k{number}")) == Some(value(number)), "k{number}");
    }
}

/// Sends the numbered lines until one is refused, and returns the error.
fn first_error(client: &mut Resp, line: impl Fn(usize) -> String) -> String {
    let batch = |batch: usize| {
        let words = |it| line(batch * 20 + it).split(' ').map(String::from).collect::<Vec<_>>();
        let replies = client.pipeline(&Vec::from_iter((0..20).map(words))).unwrap();
        replies.iter().find_map(|reply| reply.error().map(String::from))
    };
    (0..5_000).find_map(batch).expect("a write is refused")
}

#[track_caller]
fn await_resident_below(node: &Node, bytes: u64) {
    eventually("values leave", SOON, || (node.info_number("resident_bytes") < bytes).then_some(()));
}

#[test]
fn a_bulk_load_passes_maxmemory_and_a_member_returns_with_less() {
    let _machine = shared();
    let mut cluster = start(3, &["--maxmemory=8mb", "--maxdisk=1gb"]);
    fill(&cluster.nodes[0], 0..1_500);
    cluster.nodes[0].kill();
    fill(&cluster.nodes[1], 1_500..2_000);
    cluster.nodes[0].flags.retain(|flag| !flag.starts_with("--maxmemory"));
    cluster.nodes[0].flags.push("--maxmemory=4mb".into());
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    for (node, bytes) in cluster.nodes.iter().zip([4 << 20, 8 << 20, 8 << 20]) {
        assert_filled(node, 2_000);
        await_resident_below(node, bytes);
    }
}

#[test]
fn short_writes_to_many_cold_values_are_done_in_order_and_the_next_start_needs_maxdisk() {
    let _machine = shared();
    let mut cluster = start(1, &["--maxmemory=8mb", "--maxdisk=1gb"]);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    send_all(node, (0..80).map(|it| format!("SETRANGE k{it} 499999 x")));
    let appends = (0..160).map(|it| vec!["APPEND".into(), format!("k{}", it % 80), "y".into()]);
    for (at, reply) in (0..).zip(client.pipeline(&Vec::from_iter(appends)).unwrap()) {
        assert_eq!(reply.number(), Some(500_001 + at / 80), "{at}: {reply:?}");
    }
    assert!(node.info_number("used_memory_peak") < 20 << 20);
    let script = "for i = 0, 35 do redis.call('APPEND', 'k' .. i, 'z') end";
    for words in [["EVAL", script, "0"], ["SWAPDB", "0", "1"]] {
        let refused = client.call(&words).unwrap();
        assert!(refused.error().is_some_and(|it| it.contains("may load or build")), "{refused:?}");
    }
    assert_eq!(ask(client, "STRLEN k0").number(), Some(500_002));

    let node = &mut cluster.nodes[0];
    node.stop();
    node.flags.retain(|flag| !flag.starts_with("--maxdisk"));
    let (code, errors) = run_to_end(node.command(), SOON);
    assert!(code == Some(78) && errors.contains("set --maxdisk again"), "{code:?}: {errors}");
}

#[test]
fn the_refusal_names_the_disk_or_the_memory_and_deletions_work() {
    let _machine = shared();
    let cluster = start(1, &["--maxmemory=4mb", "--maxdisk=6mb"]);
    let client = &mut cluster.nodes[0].resp();
    assert_eq!(first_error(client, |it| format!("SET k{it} {}", value(it))), AT_MAXDISK);
    eventually("INFO says so", SOON, || (client.info("maxdisk_reached") == "yes").then_some(()));
    let refused = ask(client, "EVAL redis.call('SET','a','b') 0");
    assert!(refused.error().is_some_and(|it| it.contains(AT_MAXDISK)), "{refused:?}");
    assert_eq!(ask(client, "DEL k0").number(), Some(1));
    assert!(ask(client, "CONFIG SET maxdisk 1gb").is_ok());
    assert_eq!(first_error(client, |it| format!("SET {it:k<2000} 1")), AT_MAXMEMORY);
    assert!(client.get("k1") == Some(value(1)));
    assert!(ask(client, "FLUSHALL").is_ok());
    eventually("there is room", SOON, || ask(client, "SET a b").is_ok().then_some(()));
    let status = format!("status --node {}", cluster.nodes[0].port);
    eventually("the warning names both limits", SOON, || {
        run(&status).1.contains("raise maxdisk or maxmemory").then_some(())
    });
}

#[test]
fn a_cache_evicts_only_at_maxdisk_or_once_its_keys_fill_the_memory() {
    let _machine = shared();
    let cluster = start(1, &["--maxmemory=4mb", "--maxdisk=10mb"]);
    let node = &cluster.nodes[0];
    assert!(ask(&mut node.resp(), "CONFIG SET maxmemory-policy allkeys-lru").is_ok());
    fill(node, 0..900);
    assert_eq!(node.info_number("evicted_keys"), 0);
    fill(node, 900..1_600);
    await_info(node, "evicted_keys", 250);
    send_all(node, (0..2_500).map(|it| format!("SET {it:k<2000} 1")));
    await_resident_below(node, 4 << 20);
}

#[test]
fn a_full_node_turns_tiering_on_and_off_while_it_runs() {
    let _machine = shared();
    let cluster = start(1, &["--maxmemory=4mb"]);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    assert_eq!(first_error(client, |it| format!("RPUSH queue {}", value(it))), AT_MAXMEMORY);
    assert!(ask(client, "CONFIG SET maxdisk 1gb").is_ok());
    fill(node, 0..800);
    await_cold(node, 100);
    let refused = ask(client, "CONFIG SET maxdisk 0");
    assert!(refused.error().is_some_and(|it| it.contains("fit into memory")), "{refused:?}");
    assert!(ask(client, "CONFIG SET maxdisk 0 maxmemory 64mb").is_ok());
    eventually("all is resident", SOON, || (node.info_number("cold_bytes") == 0).then_some(()));
    assert_filled(node, 800);
    assert!(ask(client, "LINDEX queue 50").text() == value(50));
}

#[test]
fn a_group_passes_its_memory_once_the_last_member_has_tiering_and_each_can_leave_it() {
    let _machine = shared();
    let cluster = start(3, &["--maxmemory=4mb"]);
    let (last, others) = cluster.nodes.split_first().unwrap();
    others.iter().for_each(|node| send_all(node, ["CONFIG SET maxdisk 1gb".into()]));
    let client = &mut last.resp();
    assert_eq!(first_error(client, |it| format!("SET k{it} {}", value(it))), AT_MAXMEMORY);
    let status = format!("status --node {}", last.port);
    eventually("the remedy is named", SOON, || run(&status).1.find("or maxdisk"));
    send_all(last, ["CONFIG SET maxdisk 1gb".into()]);
    // The leader learns of the new limit by a heartbeat.
    for number in 0..700 {
        let line = format!("SET k{number} {}", value(number));
        eventually("there is room", SOON, || ask(client, &line).is_ok().then_some(()));
    }
    for node in &cluster.nodes {
        await_cold(node, 100);
        send_all(node, ["CONFIG SET maxdisk 0 maxmemory 64mb".into()]);
        eventually("all is resident", SOON, || (node.info_number("cold_bytes") == 0).then_some(()));
        assert_filled(node, 700);
    }
}
