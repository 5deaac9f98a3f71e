//! Nodes that really crash at each start, because they have less memory than they had.

use std::fs;
use std::time::Duration;

use nodesync::wal::Crashes;
use rustix::process::Signal;

use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::tool::{limited, run};
use crate::common::{SOON, eventually, shared};
use crate::monitoring::web::get;
use crate::storage::recover_before::{assert_says, recover_before};

/// `maxmemory` does not protect these nodes, and no snapshot spares them an entry.
pub const FLAGS: &[&str] = &["--maxmemory=4gb", "--snapshot-log=8gb", "--io", "poll", TIMEOUT];

/// The fatal entry is [`HEAVY_WORK`] within one request.
const TIMEOUT: &str = "--request-timeout=180000";

/// The limit under which the nodes crash.
const MEGABYTES: u64 = 150;

/// Together they take 100 MB, of documents that take 7 MB.
const INDEXES: usize = 60;

/// The wait for a node that builds all those indexes, or writes more than [`MEGABYTES`].
const HEAVY_WORK: Duration = Duration::from_secs(180);

fn start_limited(node: &mut Node) {
    let without_core = limited(&node.command(), "-c", 0);
    let mut command = limited(&without_core, "-d", MEGABYTES);
    // With the allocator's own arenas a node cannot see its addresses end, so its indexes go on.
    command.env("MIMALLOC_ARENA_RESERVE", "64MiB").env("MIMALLOC_ARENA_EAGER_COMMIT", "0");
    command.env("MALLOC_ARENA_MAX", "1");
    node.start_by(command);
}

#[track_caller]
pub fn crash(node: &mut Node) {
    start_limited(node);
    assert_eq!(node.wait(HEAVY_WORK).code(), None, "no signal has ended the node");
}

fn check(node: &Node) -> String {
    run(&format!("check {}", node.dir.display())).1
}

fn wait_until_started(node: &Node) {
    node.wait_until_ready();
    let is_complete = || (!node.dir.join("starting").exists()).then_some(());
    eventually("the start is complete", HEAVY_WORK, is_complete);
}

/// Writes one short entry that needs more than [`MEGABYTES`].
pub fn write_fatal_entry(client: &mut Resp) {
    assert!(ask(client, "MULTI").is_ok());
    for key in 0..MEGABYTES / 15 + 1 {
        ask(client, &format!("SETRANGE big{key} 15000000 x"));
        // Zeros alone take no memory.
        ask(client, &format!("BITOP NOT big{key} big{key}"));
    }
    let replies = ask(client, "EXEC");
    assert!(replies.items().iter().all(|reply| reply.error().is_none()), "{replies:?}");
}

#[test]
fn a_fatal_entry_is_named_and_a_new_cluster_begins_before_it() {
    let _shared = shared();
    let mut cluster = Cluster::start(2, FLAGS);
    let [small, large] = &mut cluster.nodes[..] else { unreachable!() };
    let client = &mut patient_client(large);
    client.set("k", "before");
    write_fatal_entry(client);
    // Later writes take the entry's commit to the follower's disk.
    (0..3).for_each(|_| client.set("k", "after"));
    small.kill();
    large.signal(Signal::STOP);

    crash(small);
    assert_says(&check(small), &["can start\n"]);
    crash(small);
    let page = check(small);
    assert_says(&page, &["in 2 starts, last while it applied entry ", "SetRange \"big0\""]);
    let entry = page.split("applied entry ").nth(1).unwrap().lines().next().unwrap();
    crash(small);
    assert_says(&small.log(), &[&format!("`nodesync recover --before {entry}`")]);

    // With its memory back, the node lives and waits for its silent leader.
    small.flags.push("--election-timeout=60000".into());
    small.start();
    eventually("the node answers", SOON, || (!small.readiness().is_empty()).then_some(()));
    let found = get(small.port, "/api/status", "").1;
    assert_says(&found, &[&format!("in 3 starts, last at entry {entry}")]);
    small.kill();
    small.flags.pop();
    large.kill();

    let page = recover_before(small, entry.parse().unwrap(), &["--yes"], 0);
    assert_says(&page, &["SetRange \"big0\"", "Set \"k\"", "Recovered 2 keys"]);
    fs::remove_dir_all(&large.dir).unwrap();
    cluster.nodes.iter_mut().for_each(start_limited);
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[1].resp().get("k").as_deref(), Some("before"));
}

/// Creates many indexes of the same documents, and waits until they are built.
fn create_indexes(node: &Node) {
    let client = &mut node.resp();
    let vector = "aaaa".repeat(16_384);
    for key in 0..100 {
        assert_eq!(ask(client, &format!("HSET {key} v {vector}")).error(), None);
    }
    for number in 0..INDEXES {
        create_index(client, &format!("i{number}"));
    }
}

fn create_index(client: &mut Resp, name: &str) {
    let schema = "v VECTOR FLAT 6 TYPE FLOAT32 DIM 16384 DISTANCE_METRIC L2";
    assert_eq!(ask(client, &format!("FT.CREATE {name} SCHEMA {schema}")).error(), None);
    wait_for_index(client, name);
}

#[track_caller]
fn wait_for_index(client: &mut Resp, name: &str) {
    let reply = eventually("the index is built", SOON, || {
        let reply = ask(client, &format!("FT.SEARCH {name} * LIMIT 0 0"));
        reply.error().is_none_or(|text| !text.starts_with("LOADING")).then_some(reply)
    });
    assert_eq!(reply.items()[0].number(), Some(100));
}

#[test]
fn a_node_that_its_indexes_crash_serves_without_them_until_its_next_start() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, FLAGS);
    let node = &mut cluster.nodes[0];
    create_indexes(node);
    node.stop();
    crash(node);
    crash(node);
    assert_says(&check(node), &["built the index \"i", "builds no indexes"]);

    start_limited(node);
    wait_until_started(node);
    assert_says(&node.log(), &["built the index \"i", "Starting without indexes"]);
    let client = &mut node.resp();
    client.set("k", "v");
    let refusal = ask(client, "FT.SEARCH i0 * LIMIT 0 0");
    assert_says(&format!("{refusal:?}"), &["has crashed repeatedly"]);
    assert_says(&run(&format!("status --node {}", node.port)).1, &["60 failed indexes"]);
    for number in 1..INDEXES {
        assert!(ask(client, &format!("FT.DROPINDEX i{number}")).is_ok());
    }
    create_index(client, "new");

    node.kill();
    node.start();
    wait_until_started(node);
    wait_for_index(&mut node.resp(), "i0");
}

#[test]
fn two_ends_in_an_index_are_enough_also_with_ample_memory() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, FLAGS);
    let node = &mut cluster.nodes[0];
    create_indexes(node);
    node.stop();
    let dir = node.dir.clone();
    let is_in_index = |count: u32| {
        let crashes = Crashes::read(&dir);
        crashes.count() == count && crashes.to_string().contains("built the index")
    };
    // A kill may come too late, or between two turns.
    eventually("two kills in a row meet an index", HEAVY_WORK, || {
        let _ = fs::remove_file(dir.join("starting"));
        let mut kills = (1..=2).map(|count| {
            node.start();
            eventually("the node indexes, or has started", SOON, || {
                let has_started = !node.readiness().is_empty() && !dir.join("starting").exists();
                (has_started || is_in_index(count)).then_some(())
            });
            node.kill();
            is_in_index(count)
        });
        kills.all(|has_met| has_met).then_some(())
    });
    // The kernel kills in the same way when other processes have taken the machine's memory.
    node.start();
    wait_until_started(node);
    assert_says(&node.log(), &["built the index \"i", "Starting without indexes"]);
    node.stop();
    node.start();
    wait_until_started(node);
    wait_for_index(&mut node.resp(), "i0");
}

#[test]
fn a_snapshot_that_does_not_fit_is_named() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--maxmemory=4gb", "--snapshot-log=64kb", TIMEOUT]);
    let node = &mut cluster.nodes[0];
    write_fatal_entry(&mut patient_client(node));
    eventually("a snapshot has the data", HEAVY_WORK, || {
        node.log().contains("Snapshot at index").then_some(())
    });
    node.stop();
    crash(node);
    crash(node);
    let place = "in 2 starts, last while it loaded its snapshot";
    assert_says(&check(node), &[place]);
    node.start();
    wait_until_started(node);
    assert_says(&node.log(), &[place]);
}
