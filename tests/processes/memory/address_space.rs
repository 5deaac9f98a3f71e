//! Nodes under `ulimit -v` and `ulimit -d`: neither data nor connections use up their addresses.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::process::Command;

use nodesync::store::Snapshot;

use crate::common::client::{Reply, ask, request};
use crate::common::cluster::{Cluster, Node};
use crate::common::tool::limited;
use crate::common::{SOON, eventually, shared};

/// The number of connections in a flood. It fits under the usual limit of 1,024 open files.
const FLOOD: usize = 600;

/// Starts one node under `ulimit`, whose `option` gets `megabytes`.
fn start_limited(option: &str, megabytes: u64, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(1, flags);
    let node = &mut cluster.nodes[0];
    node.start_by(limited(&node.command(), option, megabytes));
    cluster.wait_until_ready();
    cluster
}

/// Opens many connections, sends these bytes on each, and leaves them open.
fn flood(node: &Node, bytes: &[u8]) -> Vec<TcpStream> {
    let connect = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", node.port)).expect("the node runs");
        // The node may have refused the connection already.
        let _ = stream.write_all(bytes);
        stream
    };
    (0..FLOOD).map(connect).collect()
}

fn threads(node: &Node) -> usize {
    fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap().count()
}

/// The addresses that count against `ulimit -d`.
fn data_kb(node: &Node) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let mut words = status.split_whitespace().skip_while(|word| *word != "VmData:");
    words.nth(1).unwrap().parse().unwrap()
}

#[test]
fn deleted_data_stops_counting_against_the_limit() {
    let _shared = shared();
    let cluster = start_limited("-d", 300, &[]);
    let node = &cluster.nodes[0];
    let (client, empty_kb) = (&mut node.resp(), data_kb(node));
    for key in 0..25 {
        assert_eq!(ask(client, &format!("SETRANGE {key} 4000000 x")).error(), None);
        // Chunks of zeros share their memory.
        assert_eq!(ask(client, &format!("BITOP NOT {key} {key}")).error(), None);
    }
    assert!(data_kb(node) > empty_kb + 90_000);
    assert!(ask(client, "FLUSHALL").is_ok());
    let is_free = || (data_kb(node) < empty_kb + 30_000).then_some(());
    eventually("the addresses are free", SOON, is_free);
}

#[test]
fn data_fills_the_chosen_maxmemory_before_the_addresses() {
    let _shared = shared();
    let cluster = start_limited("-v", 300, &[]);
    let mut client = cluster.nodes[0].resp();
    let maxmemory: usize = client.info("maxmemory").parse().unwrap();
    let value = "v".repeat(100_000);
    let mut set = |number: usize| client.call(&["SET", &number.to_string(), &value]).unwrap();
    let (written, refusal) = (0..).map(|at| (at, set(at))).find(|it| !it.1.is_ok()).unwrap();
    assert!(refusal.error().is_some_and(|text| text.starts_with("OOM")), "{refusal:?}");
    assert!(maxmemory == 75 << 20 && written * value.len() > maxmemory / 2, "{written} keys");
}

#[test]
fn values_that_are_replaced_during_a_snapshot_do_not_use_up_the_addresses() {
    let _shared = shared();
    // Work brings one snapshot after the other, and all data is replaced during each.
    let cluster = start_limited("-d", 300, &["--snapshot-log", "1mb"]);
    let mut client = cluster.nodes[0].resp();
    let keys: Vec<String> = (0..34).map(|number| number.to_string()).collect();
    for key in &keys {
        assert_eq!(client.call(&["SETRANGE", key, "4000000", "x"]).unwrap().error(), None);
    }
    let invert = keys.iter().cycle().take(4 * keys.len()).map(|key| vec!["BITOP", "NOT", key, key]);
    for reply in client.pipeline(&invert.collect::<Vec<_>>()).expect("the node lives") {
        assert_eq!(reply.number(), Some(4_000_001), "{reply:?}");
    }
}

#[test]
fn a_backup_that_is_not_read_neither_stops_writes_nor_uses_up_the_addresses() {
    let _shared = shared();
    let cluster = start_limited("-d", 300, &[]);
    let node = &cluster.nodes[0];
    let (writer, reader) = (&mut node.resp(), &mut node.resp());
    let mut write_all = |line: &str| {
        for key in 0..34 {
            let reply = ask(writer, &line.replace("KEY", &key.to_string()));
            assert_eq!(reply.number(), Some(4_000_001), "{reply:?}");
        }
    };
    write_all("SETRANGE KEY 4000000 x");
    write_all("BITOP NOT KEY KEY");
    let is_open = || matches!(ask(reader, "BACKUP"), Reply::Array(_)).then_some(());
    eventually("the backup is open", SOON, is_open);
    write_all("BITOP NOT KEY KEY");
    let mut file = Vec::new();
    while let Reply::Bulk(piece) = ask(reader, "BACKUP READ") {
        file.extend_from_slice(&piece);
    }
    let mut old_values = 0;
    let read = Snapshot::visit(&mut &file[..], &mut |record| {
        old_values += usize::from(record.content().is_some_and(|it| it.byte(0) == 0xff));
        true
    });
    assert_eq!(read.map(|_| old_values).unwrap(), 34);
    assert!(node.log().contains("a backup spills to the disk"));
}

#[test]
fn connections_that_need_a_thread_do_not_use_up_the_addresses() {
    let _shared = shared();
    let (head, peer) =
        (b"GET / HTTP/1.1\r\nHost: node\r\n", [nodesync::wire::handshake::MAGIC_BYTE]);
    for (option, megabytes, bytes) in
        [("-v", 1_500, &head[..]), ("-v", 400, head), ("-d", 300, &peer)]
    {
        let cluster = start_limited(option, megabytes, &["--io", "poll"]);
        let node = &cluster.nodes[0];
        let mut client = node.resp();
        let open = flood(node, bytes);
        eventually("most of them are closed", SOON, || {
            (client.info("connections").parse::<usize>().unwrap() < FLOOD / 4).then_some(())
        });
        assert!(threads(node) < 21 + 96.max(megabytes as usize / 4), "{}", threads(node));
        client.set("k", "v");
        drop(open);
        node.wait_until_ready();
    }
}

#[test]
fn clients_for_whose_threads_there_are_no_addresses_are_served_by_a_loop() {
    let _shared = shared();
    let cluster = start_limited("-v", 600, &["--io", "threads"]);
    let node = &cluster.nodes[0];
    let mut client = node.resp();
    let before = threads(node);
    let _open = flood(node, &request(&["PING"]));
    eventually("all are served", SOON, || {
        (client.info("connected_clients") == (FLOOD + 1).to_string()).then_some(())
    });
    assert!(threads(node) <= before + 10, "{} threads, {before} before", threads(node));
    client.set("k", "v");
}

#[test]
#[ignore = "needs prlimit: .ci/release"]
fn a_member_joins_a_node_that_has_no_addresses_for_its_threads() {
    let _shared = shared();
    let mut cluster = Cluster::growing(2, &["--io", "poll"]);
    let node = &mut cluster.nodes[0];
    node.start_by(limited(&node.command(), "-d", 2_000));
    node.wait_until_ready();
    // Under so high a limit the allocator keeps this script's addresses: only stacks fail later.
    let script = "local s, t = ('x'):rep(1e4), {} for i = 1, 1e4 do t[i] = s .. i end";
    let client = &mut node.resp();
    assert!(ask(client, "CONFIG SET script-time-limit 60000").is_ok());
    assert_eq!(client.call(&["EVAL", script, "0"]).unwrap(), Reply::Nil);
    client.set("kept", "v");
    // That leaves room for the thread that takes the request to join.
    let limit = (data_kb(node) + 1_500) << 10;
    let flags = [format!("--pid={}", node.pid()), format!("--data={limit}")];
    assert!(Command::new("prlimit").args(flags).status().unwrap().success());
    cluster.nodes[1].start();
    eventually("the node restarts", SOON, || {
        cluster.nodes[0].log().contains("cannot start a thread").then_some(())
    });
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[1].resp().get("kept").as_deref(), Some("v"));
}
