//! `--availability-zone`, in the replies that Valkey has it in, and in the tools.

use crate::common::client::{Reply, ask};
use crate::common::cluster::{Cluster, run_to_end};
use crate::common::groups::{Groups, UPPER};
use crate::common::{SOON, eventually, shared, tool};

/// The values of all fields with this name in a nested reply, sorted.
pub fn fields(reply: &Reply, name: &str) -> Vec<String> {
    let Reply::Array(items) = reply else { return Vec::new() };
    let own = items.windows(2).filter(|pair| pair[0] == *name).map(|pair| pair[1].text());
    let mut all: Vec<String> = own.chain(items.iter().flat_map(|it| fields(it, name))).collect();
    all.sort();
    all
}

#[test]
fn each_node_knows_the_zones_of_all_groups() {
    let _shared = shared();
    let (mut groups, zones) = (Groups::new([3, 1], &[]), ["a", "b", "c", "eu-1d"]);
    for (node, zone) in groups.first.nodes.iter_mut().chain(&mut groups.second.nodes).zip(zones) {
        node.flags.push(format!("--availability-zone={zone}"));
    }
    groups.start_all();
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    for (node, zone) in groups.nodes().zip(zones) {
        let mut client = node.resp();
        assert_eq!(client.info("availability_zone"), zone);
        assert_eq!(fields(&ask(&mut client, "HELLO"), "availability_zone"), [zone]);
        assert_eq!(fields(&ask(&mut client, "CONFIG GET avail*"), "availability-zone"), [zone]);
        for command in ["CLUSTER SHARDS", "CLUSTER SLOTS"] {
            eventually(command, SOON, || {
                (fields(&ask(&mut client, command), "availability-zone") == zones).then_some(())
            });
        }
    }
    let (port, dir) = (groups.node(1).port, groups.first.scratch.path().display());
    let (_, status, _) = tool::run(&format!("status --node {port}"));
    assert!(status.contains(" zone\n") && status.contains(" eu-1d\n"), "{status}");
    let (_, found, _) = tool::run(&format!("doctor --node {port} --dir {dir}"));
    for (mark, text) in [("well", "3 voters in 3 zones"), ("warn", "eu-1d holds 1 of 1 voters")] {
        assert!(found.lines().any(|it| it.starts_with(mark) && it.contains(text)), "{found}");
    }
}

#[test]
fn config_set_changes_the_zone_at_the_node_and_at_its_peers() {
    let _shared = shared();
    let cluster = Cluster::start(2, &[]);
    let (mut own, mut peer) = (cluster.nodes[0].resp(), cluster.nodes[1].resp());
    for zones in [&["eu-1a"][..], &["eu-1b"], &[]] {
        let zone = zones.concat();
        assert!(own.call(&["CONFIG", "SET", "availability-zone", &zone]).unwrap().is_ok());
        assert!(ask(&mut own, "CONFIG SET availability-zone a,voter=no").error().is_some());
        assert_eq!(own.info("availability_zone"), zone);
        assert_eq!(fields(&ask(&mut own, "HELLO"), "availability_zone"), zones);
        eventually("the peer hears of it", SOON, || {
            (fields(&ask(&mut peer, "CLUSTER SHARDS"), "availability-zone") == zones).then_some(())
        });
    }
}

#[test]
fn a_node_without_a_zone_names_none_and_a_name_cannot_break_a_line_of_info() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--availability-zone="]);
    let mut client = cluster.nodes[0].resp();
    assert_eq!(client.info("availability_zone"), "");
    assert!(fields(&ask(&mut client, "HELLO"), "availability_zone").is_empty());
    assert!(fields(&ask(&mut client, "CLUSTER SHARDS"), "availability-zone").is_empty());
    for name in ["a,voter=no", "a\r\nb", &"z".repeat(64)] {
        let wrong = Cluster::new(1, &["--availability-zone", name]);
        let (code, text) = run_to_end(wrong.nodes[0].command(), SOON);
        assert!(code == Some(2) && text.contains("at most 63 letters"), "{text}");
    }
}
