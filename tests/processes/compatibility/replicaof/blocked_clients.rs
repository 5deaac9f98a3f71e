//! Clients that are blocked when the cluster is fenced, or begins to follow.

use super::empty_cluster;
use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::Node;
use crate::common::{Port, SOON, eventually, shared};
use crate::compatibility::real_redis::Redis;

const UNBLOCKED: &str =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

const XREAD: &str = "XREAD BLOCK 0 STREAMS stream $";

/// The blocking commands that need no existing key.
const WAITS: [&str; 9] = [
    "BLPOP list 0",
    "BRPOP list 600",
    "BLMPOP 0 1 list LEFT",
    "BLMOVE list other LEFT LEFT 0",
    "BRPOPLPUSH list other 0",
    "BZPOPMIN sorted 0",
    "BZPOPMAX sorted 0",
    "BZMPOP 0 1 sorted MIN",
    XREAD,
];

/// A client of the server at `port` that is blocked in this command, with a PING after it.
fn blocked(port: u16, line: &str) -> Resp {
    let (mut client, mut observer) = (Resp::connect(port).unwrap(), Resp::connect(port).unwrap());
    let before = observer.info("blocked_clients");
    let words: Vec<&str> = line.split(' ').collect();
    client.send_bytes(&[request(&words), request(&["PING"])].concat()).unwrap();
    eventually(line, SOON, || (observer.info("blocked_clients") != before).then_some(()));
    client
}

#[track_caller]
fn assert_released(mut client: Resp) {
    client.stream().set_read_timeout(Some(SOON)).unwrap();
    assert_eq!(client.receive().unwrap(), Reply::Error(UNBLOCKED.into()));
    let end = client.receive().expect_err("the PING gets no reply");
    assert_ne!(end.kind(), std::io::ErrorKind::WouldBlock, "the connection is closed");
}

fn replicaof(node: &Node, arguments: &str) {
    let reply = ask(&mut node.resp(), &format!("REPLICAOF {arguments}"));
    assert!(reply.is_ok(), "{reply:?}");
}

#[test]
fn a_fence_releases_the_blocked_clients_of_every_node() {
    let _shared = shared();
    let (cluster, master) = (empty_cluster(3, &[]), Port::take());
    let first = &cluster.nodes[0];
    assert!(ask(&mut first.resp(), "XGROUP CREATE stream group $ MKSTREAM").is_ok());
    let lines = [&WAITS[..], &["XREADGROUP GROUP group me BLOCK 0 STREAMS stream >"]].concat();
    let of_node = |node: &Node| lines.iter().map(|it| blocked(node.port, it)).collect::<Vec<_>>();
    let clients: Vec<Resp> = cluster.nodes.iter().flat_map(of_node).collect();
    replicaof(first, &format!("127.0.0.1 {} FENCE", master.number));
    clients.into_iter().for_each(assert_released);
    for node in &cluster.nodes {
        assert_eq!(node.info_number("blocked_clients"), 0);
    }

    // A reader may block at a replica.
    let mut reader = blocked(first.port, XREAD);
    replicaof(first, "NO ONE");
    assert_eq!(ask(&mut first.resp(), "XADD stream 1-1 field value"), *"1-1");
    assert_eq!(reader.receive().unwrap().items()[0].items()[0], *"stream");
}

#[test]
fn a_source_releases_blocked_clients_as_in_redis() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let (cluster, master) = (empty_cluster(1, &[]), Port::take());
    for port in [redis.port.number, cluster.nodes[0].port] {
        let clients = WAITS.map(|line| blocked(port, line));
        let follow = format!("REPLICAOF 127.0.0.1 {}", master.number);
        assert!(ask(&mut Resp::connect(port).unwrap(), &follow).is_ok());
        clients.into_iter().for_each(assert_released);
    }
}
