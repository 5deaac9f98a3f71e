//! Backups and the link of REPLICAOF count in the working memory while they hold it.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::ops::Range;

use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node};
use crate::common::tool::limited;
use crate::common::{SOON, eventually, shared};

#[track_caller]
fn wait_for_working_memory(node: &Node, bytes: Range<u64>) {
    eventually(&format!("the working memory is {bytes:?}"), SOON, || {
        bytes.contains(&node.resp().info("working_memory").parse::<u64>().unwrap()).then_some(())
    });
}

#[test]
fn a_backup_reserves_for_its_keys_until_its_client_leaves() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &["--io", "poll"]);
    let command = limited(&cluster.nodes[0].command(), "-d", 150);
    cluster.nodes[0].start_by(command);
    cluster.wait_until_ready();
    let (node, value) = (&cluster.nodes[0], "x".repeat(300));
    let mut client = node.resp();
    for batch in 0..40 {
        let pairs: String = (0..1000).map(|key| format!(" {batch}:{key} {value}")).collect();
        assert!(ask(&mut client, &format!("MSET{pairs}")).is_ok());
    }
    wait_for_working_memory(node, 0..1);
    assert_eq!(ask(&mut client, "BACKUP").error(), None);
    wait_for_working_memory(node, 100_000..1_000_000);
    drop(client);
    wait_for_working_memory(node, 0..1);
}

#[test]
fn a_long_write_of_the_source_counts_while_it_arrives_and_is_acknowledged() {
    let _shared = shared();
    let (cluster, listener) = (Cluster::start(1, &[]), TcpListener::bind("127.0.0.1:0").unwrap());
    let (node, port) = (&cluster.nodes[0], listener.local_addr().unwrap().port());
    for line in ["FLUSHALL", &format!("REPLICAOF 127.0.0.1 {port}")] {
        assert_eq!(ask(&mut node.resp(), line).error(), None);
    }
    let source = listener.accept().unwrap().0;
    source.set_read_timeout(Some(SOON)).unwrap();
    let send = |bytes: &[u8]| (&source).write_all(bytes).unwrap();
    let receive = || {
        let mut bytes = [0; 4096];
        let len = (&source).read(&mut bytes).unwrap();
        assert!(len > 0, "{}", node.log());
        String::from_utf8_lossy(&bytes[..len]).into_owned()
    };
    while !receive().contains("PSYNC") {
        send(b"+OK\r\n");
    }
    send(format!("+FULLRESYNC {:040} 0\r\n", 1).as_bytes());
    send(b"$18\r\nREDIS0009\xff\0\0\0\0\0\0\0\0");
    let write = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2000000\r\n{}", "x".repeat(2_000_000));
    send(write.as_bytes());
    wait_for_working_memory(node, 5_000_000..7_000_000);
    send(b"\r\n");
    // An acknowledgement is one byte short.
    let offset = (write.len() + 1).to_string();
    eventually("the write is acknowledged", SOON, || receive().contains(&offset).then_some(()));
    wait_for_working_memory(node, 0..1);
}
