//! An hour of `nodesync verify` while disks are slow and nodes pause. Unlike the nodes of `verify
//! --spawn`, these have the default settings.
//!
//! `NODESYNC_SOAK_SECONDS` sets another length, and `NODESYNC_SOAK_SEED` repeats the faults.

use std::fs::{self, File};
use std::thread::sleep;
use std::time::{Duration, Instant};

use nodesync::rng::Rng;
use rustix::process::Signal;

use crate::cluster::preload::{control_syncs, delay_syncs};
use crate::common::client::ask;
use crate::common::cluster::{Cluster, KillOnDrop, Node};
use crate::common::{SOON, eventually, shared, skip, tool};

/// The delay of each sync between the faults, as on a network disk.
const USUAL_SYNC_MS: u64 = 2;

/// The slowest syncs with which a cluster serves without tuning (docs/reference/timeouts.md).
const SERVING_SYNC_MS_MAX: u64 = 2000;

/// The state of one node during a fault.
#[derive(Clone, Copy, Debug)]
enum Ailment {
    None,
    Paused,
    SlowDisk { sync_ms: u64 },
}

/// One node, two nodes or all ail, each in its own way.
fn draw_fault(rng: &mut Rng) -> [Ailment; 3] {
    let (first, count) = (rng.below(3), [1, 1, 2, 3][rng.below(4) as usize]);
    // A single disk may also stall for much longer.
    let sync_ms_max = if count == 1 { 4 * SERVING_SYNC_MS_MAX } else { SERVING_SYNC_MS_MAX };
    [0, 1, 2].map(|at| match (at + first) % 3 < count {
        false => Ailment::None,
        true if rng.chance(1, 3) => Ailment::Paused,
        true => Ailment::SlowDisk { sync_ms: sync_ms_max >> rng.below(7) },
    })
}

fn strike(cluster: &Cluster, fault: [Ailment; 3], length: Duration) {
    for (node, ailment) in cluster.nodes.iter().zip(fault) {
        match ailment {
            Ailment::None => {}
            Ailment::Paused => node.signal(Signal::STOP),
            Ailment::SlowDisk { sync_ms } => delay_syncs(node, sync_ms),
        }
    }
    sleep(length);
    for node in &cluster.nodes {
        delay_syncs(node, USUAL_SYNC_MS);
        node.signal(Signal::CONT);
    }
}

fn start_on_slow_disks() -> Cluster {
    let mut cluster = Cluster::new(3, &[]);
    for node in &mut cluster.nodes {
        control_syncs(node);
        delay_syncs(node, USUAL_SYNC_MS);
    }
    cluster.start_all();
    cluster.wait_until_ready();
    cluster
}

fn number_in(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().unwrap())
}

#[test]
#[ignore = "takes an hour: .ci/release"]
fn slow_disks_and_pauses_break_no_promise() {
    if !cfg!(target_os = "linux") {
        return skip("LD_PRELOAD");
    }
    let _shared = shared();
    let seconds = number_in("NODESYNC_SOAK_SECONDS", 3600);
    let seed = number_in("NODESYNC_SOAK_SEED", 0);
    let (mut cluster, mut rng) = (start_on_slow_disks(), Rng::new(seed));
    let (nodes, report) = (cluster.addresses().join(","), cluster.scratch.path().join("report"));
    let mut verify =
        tool::command(&format!("verify --node {nodes} --seconds {seconds} --seed {seed}"));
    let output = File::create(&report).unwrap();
    verify.stdout(output.try_clone().unwrap()).stderr(output);
    let (mut verify, begun) = (KillOnDrop(verify.spawn().unwrap()), Instant::now());

    // The calm comes first, because `verify` begins only with a healthy cluster.
    sleep(Duration::from_secs(5));
    while begun.elapsed().as_secs() < seconds && verify.0.try_wait().unwrap().is_none() {
        let (fault, length) = (draw_fault(&mut rng), Duration::from_millis(200 << rng.below(7)));
        strike(&cluster, fault, length);
        let healed = Instant::now();
        for node in &cluster.nodes {
            let serves = || ask(&mut node.resp(), "SET healed yes").is_ok().then_some(());
            eventually(&format!("{} serves after {fault:?}", node.port), SOON, serves);
        }
        let (at, wait) = (begun.elapsed(), healed.elapsed());
        println!("{at:.0?}: {fault:?} for {length:?}; all nodes served after {wait:.0?}");
        sleep(Duration::from_millis(rng.below(8000)));
    }
    let status = eventually("verify has judged", 60 * SOON, || verify.0.try_wait().unwrap());
    println!("{}", fs::read_to_string(report).unwrap());
    assert!(status.success(), "{status}");
    let has_stalled = cluster.nodes.iter().any(|node| node.log().contains("disk-stalled"));
    assert!(has_stalled, "no leader has noticed a slow disk");
    cluster.nodes.iter_mut().for_each(Node::stop);
}
