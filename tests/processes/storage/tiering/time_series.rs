//! Time series whose older chunks are on disk.

use std::fs;
use std::ops::Range;

use nodesync::rng::Rng;

use super::helpers::{
    assert_no_blocking_reads, await_info, cold_cluster, files, force_cold, send_all,
};
use super::repair::{insist, stop_with_snapshots};
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, UPPER};
use crate::common::shared;
use crate::storage::key_files::{await_level, back_up};

/// The samples take about eight bytes each.
const COUNT: u64 = 20_000;

const PATIENT: &str = "--request-timeout=60000";

const COMMANDS: &str = "\
    TS.GET a; TS.ADD a 50005 1; TS.ADD a 70000 2 ON_DUPLICATE SUM; TS.MADD a 15 1 a 150015 2; \
    TS.DEL a 90000 120000; TS.RANGE a 49000 51000; TS.REVRANGE a - + COUNT 700; \
    TS.RANGE a - + AGGREGATION twa 7000; TS.ALTER a RETENTION 180000; \
    TS.INCRBY a 1 TIMESTAMP 220000; TS.DEL a 199000 +; TS.GET a; TS.RANGE a - +; DUMP a";

/// Adds samples with random values to the series `a`, 10 ms apart.
fn append(node: &Node, numbers: Range<u64>) {
    let sample = |at: u64| format!(" a {} {}", at * 10, Rng::new(at).bits().cast_signed());
    let samples = Vec::from_iter(numbers.map(sample));
    send_all(node, samples.chunks(1_000).map(|part| format!("TS.MADD{}", part.concat())));
}

fn fill(node: &Node) {
    send_all(node, ["TS.CREATE a LABELS room hall".into()]);
    append(node, 0..COUNT);
}

#[test]
fn cold_chunks_give_the_replies_of_resident_ones() {
    let _shared = shared();
    let (tiered, plain) = (cold_cluster(1, &[PATIENT]), Cluster::start(1, &[PATIENT]));
    let nodes = [&tiered.nodes[0], &plain.nodes[0]];
    await_level(nodes[1], 9);
    nodes.into_iter().for_each(fill);
    await_info(nodes[0], "cold_bytes", 6 * COUNT);
    let mut clients = nodes.map(Node::resp);
    for command in COMMANDS.split("; ") {
        let [cold, resident] = clients.each_mut().map(|client| ask(client, command));
        assert_eq!(cold.error(), None, "{command}");
        assert!(cold == resident, "{command}");
    }
    assert!(nodes[0].info_number("cold_reads") > 0);
    assert_no_blocking_reads(nodes[0]);
}

#[test]
fn appends_and_recent_reads_need_no_old_chunk_and_a_snapshot_writes_none() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--maxmemory=256mb", "--maxdisk=1gb", PATIENT]);
    await_level(&cluster.nodes[0], 9);
    fill(&cluster.nodes[0]);
    // A start with tiering leaves all chunks on the disk.
    stop_with_snapshots(&mut cluster.nodes);
    cluster.start_all();
    cluster.wait_until_ready();
    let node = &cluster.nodes[0];
    await_info(node, "cold_bytes", 6 * COUNT);
    append(node, COUNT..COUNT + 100);
    let (reads, old_files) = (node.info_number("cold_reads"), files(node, "values"));
    send_all(node, (COUNT + 100..COUNT + 200).map(|at| format!("TS.ADD a {} 1", at * 10)));
    send_all(node, ["TS.GET a".into(), format!("TS.RANGE a {} +", COUNT * 10)]);
    assert_eq!(node.info_number("cold_reads"), reads);
    back_up(node);
    cluster.nodes[0].stop();
    let new_files =
        files(&cluster.nodes[0], "values").into_iter().filter(|it| !old_files.contains(it));
    let written: u64 = new_files.map(|path| fs::metadata(path).unwrap().len()).sum();
    assert!(written < 3 * COUNT, "{written} bytes");
}

#[test]
fn a_long_removal_reads_only_the_chunks_at_its_ends() {
    const LONG: u64 = 600_000;
    let _shared = shared();
    let mut cluster = Cluster::start(1, &["--maxmemory=256mb", "--maxdisk=1gb", PATIENT]);
    await_level(&cluster.nodes[0], 9);
    send_all(&cluster.nodes[0], ["TS.CREATE a ENCODING UNCOMPRESSED".into()]);
    append(&cluster.nodes[0], 0..LONG);
    send_all(&cluster.nodes[0], ["COPY a b".into()]);
    stop_with_snapshots(&mut cluster.nodes);
    cluster.start_all();
    cluster.wait_until_ready();
    let (node, mut client) = (&cluster.nodes[0], cluster.nodes[0].resp());
    for (key, removal) in [("a", "TS.DEL a 0 5989990"), ("b", "TS.ALTER b RETENTION 9990")] {
        let before = node.info_number("cold_read_bytes");
        assert_eq!(ask(&mut client, removal).error(), None);
        let read = node.info_number("cold_read_bytes") - before;
        assert!((1..6 * LONG).contains(&read), "{removal} has read {read} bytes");
        assert_eq!(ask(&mut client, &format!("TS.INFO {key}")).items()[1].number(), Some(1_000));
    }
    assert_no_blocking_reads(node);
}

#[test]
fn one_command_appends_to_more_series_than_it_may_load() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory=64mb", "--maxdisk=1gb", PATIENT]);
    let node = &cluster.nodes[0];
    await_level(node, 9);
    fill(node);
    send_all(node, (0..130).map(|copy| format!("COPY a {copy}")));
    let samples = Vec::from_iter((0..130).map(|copy| format!(" {copy} * 1")));
    send_all(node, [format!("TS.MADD{}", samples.concat())]);
}

#[test]
fn a_cold_series_moves_between_appends() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &[PATIENT]);
    force_cold(&mut groups.first.nodes[0]);
    force_cold(&mut groups.second.nodes[0]);
    groups.start_all();
    groups.wait_until_ready();
    groups.nodes().for_each(|node| await_level(node, 9));
    fill(groups.node(1));
    await_info(groups.node(1), "cold_bytes", 6 * COUNT);
    let mut client = groups.node(1).resp();
    let before = ask(&mut client, "TS.RANGE a - +");
    groups.order(UPPER, 2, &[]);
    for at in COUNT..COUNT + 70 {
        insist(&mut client, &format!("TS.ADD a {} 1 ON_DUPLICATE LAST", at * 10));
    }
    groups.wait_until_owned(UPPER, 2);
    let after = insist(&mut groups.node(2).resp(), "TS.RANGE a - +");
    assert!(after.items().starts_with(before.items()));
    assert_eq!(after.items().len() as u64, COUNT + 70);
}

#[test]
fn a_damaged_chunk_heals_from_a_peer() {
    let _shared = shared();
    let mut cluster = cold_cluster(2, &[]);
    fill(&cluster.nodes[1]);
    let before = ask(&mut cluster.nodes[1].resp(), "TS.RANGE a - +");
    stop_with_snapshots(&mut cluster.nodes);
    // Without a sum, the summary of each chunk has this NaN. No branch has it.
    let (mark, mut damaged) = (f64::NAN.to_le_bytes(), 0);
    for path in files(&cluster.nodes[0], "values") {
        let mut bytes = fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            if bytes[at..].starts_with(&mark) {
                (bytes[at], damaged) = (1, damaged + 1);
            }
        }
        fs::write(path, bytes).unwrap();
    }
    assert!(damaged > 0);
    cluster.start_all();
    cluster.wait_until_ready();
    insist(&mut cluster.nodes[0].resp(), "TS.RANGE a - + AGGREGATION avg 1000000");
    assert!(insist(&mut cluster.nodes[0].resp(), "TS.RANGE a - +") == before);
}
