//! Nodes whose `maxmemory` would let the data outgrow the process stay within its limit.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, patient_client};
use crate::common::{SOON, eventually, is_forced_cold};

const LIMIT_MB: u64 = 160;
const VALUE_LEN: usize = 20_000;
const BATCH_LEN: usize = 25;

/// This many batches exceed the limit.
const BATCHES: usize = 400;

fn single_node(flags: &[&str]) -> Cluster {
    let limit = format!("--process-memory={LIMIT_MB}mb");
    let mut cluster = Cluster::new(1, &[&[limit.as_str(), "--maxmemory=1gb"], flags].concat());
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    cluster
}

/// Writes new keys. False if one gets OOM.
fn write_batch(client: &mut Resp, batch: usize) -> bool {
    let set = |number| vec!["SET".into(), format!("{batch}:{number}"), "v".repeat(VALUE_LEN)];
    let replies = client.pipeline(&Vec::from_iter((0..BATCH_LEN).map(set))).unwrap();
    let is_oom = |reply: &Reply| reply.error().is_some_and(|error| error.starts_with("OOM "));
    assert!(replies.iter().all(|reply| reply.is_ok() || is_oom(reply)), "{replies:?}");
    !replies.iter().any(is_oom)
}

#[test]
fn writes_are_refused_near_the_limit_until_the_process_has_shrunk() {
    if is_forced_cold() {
        return;
    }
    let cluster = single_node(&[]);
    let (node, mut client) = (&cluster.nodes[0], patient_client(&cluster.nodes[0]));
    assert!(!(0..BATCHES).all(|batch| write_batch(&mut client, batch)));
    assert!(node.peak_resident_bytes() <= LIMIT_MB << 20, "{}", node.peak_resident_bytes());
    assert!(node.info_number("used_memory_dataset") > (LIMIT_MB << 20) / 4);
    assert!(ask(&mut client, "FLUSHALL").is_ok());
    eventually("writes succeed again", SOON, || write_batch(&mut client, 0).then_some(()));
}

#[test]
fn a_cache_evicts_near_the_limit() {
    let cluster = single_node(&["--maxmemory-policy=allkeys-lru"]);
    let (node, mut client) = (&cluster.nodes[0], patient_client(&cluster.nodes[0]));
    for batch in 0..BATCHES {
        eventually("the cache takes a batch", SOON, || {
            write_batch(&mut client, batch).then_some(())
        });
    }
    assert!(node.peak_resident_bytes() <= LIMIT_MB << 20, "{}", node.peak_resident_bytes());
    assert!(node.info_number("used_memory_dataset") > (LIMIT_MB << 20) / 8);
}
