//! A cluster of 0.4.0 is upgraded while it holds values that level 11 counts lower.

use nodesync::types::Level;

use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::{SOON, binary, eventually, shared};
use crate::{LAST_RELEASE, check_digests, restart_all, start, wait_for_level};

/// Writes a sorted set of 30 MB, a set and a hash with expiries, as level 10 counts them.
fn fill(node: &Node) {
    let mut client = patient_client(node);
    for batch in 0..100 {
        let member = |number: usize| format!("{:x<2000}", batch * 50 + number);
        let scored = Vec::from_iter((0..50).map(|number| format!("1 {}", member(number))));
        for request in [
            format!("ZADD scores {}", scored.join(" ")),
            format!("SADD members {}", member(0).repeat(10)),
            format!("HSETEX fields EX 86400 FIELDS 1 {} 1", member(0)),
        ] {
            assert_eq!(ask(&mut client, &request).error(), None);
        }
    }
}

/// Waits until all members have the same digest. Returns the size of the data that all count.
fn agreed_size(cluster: &Cluster) -> u64 {
    let mut client = patient_client(&cluster.nodes[0]);
    let before = client.info("mark_digest");
    client.set("mark", "1");
    assert_eq!(ask(&mut client, "DEL mark").number(), Some(1));
    check_digests(cluster, &before);
    eventually("all members count the same size", SOON, || {
        let size = |node: &Node| node.info_number("maxdisk_used_bytes");
        let sizes = Vec::from_iter(cluster.nodes.iter().map(size));
        sizes.iter().all(|size| *size == sizes[0]).then_some(sizes[0])
    })
}

/// Copies the sorted set. The command is short, so each member judges it when it applies the entry.
fn is_copied(node: &Node, key: &str) -> bool {
    let reply = ask(&mut patient_client(node), &format!("COPY scores {key}"));
    assert!(reply.error().is_none_or(|it| it.starts_with("OOM ")), "{reply:?}");
    reply.number() == Some(1)
}

#[test]
#[ignore = "long: .ci/release"]
fn long_members_count_lower_only_once_all_members_are_upgraded() {
    let Some(old) = LAST_RELEASE.program() else { return };
    let _shared = shared();
    let mut cluster = Cluster::new(3, &["--maxmemory=44mb"]);
    restart_all(&mut cluster, &old, &[], 0);
    wait_for_level(&cluster, Level(10));
    fill(&cluster.nodes[2]);
    let size = agreed_size(&cluster);

    for at in [2, 0, 1] {
        assert!(!cluster.nodes.iter().any(|node| is_copied(node, "refused")));
        assert_eq!(agreed_size(&cluster), size);
        cluster.nodes[at].stop();
        start(&mut cluster.nodes[at], binary(), &[]);
        cluster.wait_until_ready();
    }
    wait_for_level(&cluster, Level::NEWEST);
    let lower = agreed_size(&cluster);
    assert!((size * 2 / 5..size * 3 / 5).contains(&lower), "{size}, then {lower}");
    assert!(is_copied(&cluster.nodes[0], "twin"));
    let size = agreed_size(&cluster);

    // A start replays the refused copies of level 10.
    restart_all(&mut cluster, binary(), &[], 0);
    assert_eq!(agreed_size(&cluster), size);
    for mut client in cluster.nodes.iter().map(patient_client) {
        assert_eq!(ask(&mut client, "EXISTS refused").number(), Some(0));
        assert_eq!(ask(&mut client, "ZCARD twin").number(), Some(5_000));
    }
}
