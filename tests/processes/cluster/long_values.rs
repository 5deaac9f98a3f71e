//! Values whose way through the cluster takes longer than the election timeout.

use crate::common::cluster::Cluster;
use crate::common::{busy, long};

#[test]
fn long_values_cost_no_leader_its_place() {
    let _busy = busy();
    let cluster = Cluster::start(3, &["--max-value-size", "128mb"]);
    let mut leader = cluster.nodes[2].resp();
    let term = leader.info("raft_current_term");
    // By way of a follower: the value travels to the leader first.
    for node in [&cluster.nodes[0], &cluster.nodes[2]] {
        let value = "v".repeat(if long() { 100 } else { 25 } << 20);
        let reply = node.resp().call(&["SET", "long", &value]).unwrap();
        assert!(reply.is_ok(), "{reply:?}");
        let found = cluster.nodes[1].resp().get("long").unwrap();
        assert!(found == value, "{} bytes", found.len());
    }
    assert_eq!(leader.info("raft_current_term"), term);
}
