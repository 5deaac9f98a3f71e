//! An empty node finds its place with the settings that it has: as a founder, as a replacement, as
//! a further member, or in a restored cluster.

use std::fs;

use crate::common::client::Resp;
use crate::common::cluster::{Cluster, Node, run_to_end};
use crate::common::tool::run;
use crate::common::{Port, SOON, eventually, shared};

use super::members::wait_for_voters;

fn ports_of(cluster: &Cluster) -> Vec<u16> {
    cluster.nodes.iter().map(|node| node.port).collect()
}

/// Ends a node, and deletes its directory.
fn lose(node: &mut Node) {
    node.kill();
    fs::remove_dir_all(&node.dir).unwrap();
}

/// Runs a tool that must succeed, and returns its output.
#[track_caller]
fn tool(line: &str) -> String {
    let (code, said, errors) = run(line);
    assert_eq!(code, Some(0), "{line}: {said}{errors}");
    said
}

#[track_caller]
fn wait_for_status(node: &Node, words: &str) {
    eventually(&format!("the status of {} says `{words}`", node.port), SOON, || {
        run(&format!("status --node {}", node.port)).1.contains(words).then_some(())
    });
}

#[track_caller]
fn assert_all_vote_and_serve(cluster: &Cluster) {
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        wait_for_voters(node, &ports_of(cluster));
        assert_eq!(node.resp().get("invoice").as_deref(), Some("100"));
    }
}

/// A running cluster with the key `invoice`.
fn cluster_with_data(mut cluster: Cluster) -> Cluster {
    cluster.start_all();
    cluster.wait_until_ready();
    wait_for_voters(&cluster.nodes[0], &ports_of(&cluster));
    assert!(cluster.nodes[0].resp().call(&["SET", "invoice", "100"]).unwrap().is_ok());
    cluster
}

#[test]
fn a_replacement_needs_no_other_settings_although_a_member_is_down() {
    let _shared = shared();
    let mut cluster = cluster_with_data(Cluster::new(5, &[]));
    let ports = ports_of(&cluster);
    cluster.nodes[0].kill();
    lose(&mut cluster.nodes[1]);
    tool(&format!("member replace {} --node {}", ports[1], ports[3]));
    cluster.nodes[1].start();
    wait_for_voters(&cluster.nodes[3], &ports);
    cluster.nodes[0].start();
    assert_all_vote_and_serve(&cluster);
}

#[test]
fn an_empty_member_stops_waiting_for_a_member_that_is_removed() {
    let _shared = shared();
    let mut cluster = cluster_with_data(Cluster::new(5, &[]));
    let ports = ports_of(&cluster);
    cluster.nodes[0].kill();
    lose(&mut cluster.nodes[1]);
    cluster.nodes[1].start();
    wait_for_status(&cluster.nodes[1], &format!("waits for {};", ports[0]));
    tool(&format!("member remove {} --node {}", ports[0], ports[3]));
    cluster.nodes.remove(0);
    assert_all_vote_and_serve(&cluster);
}

#[test]
fn a_further_node_waits_for_the_founding_of_its_peers_and_joins() {
    let _shared = shared();
    let mut cluster = Cluster::new(4, &[]);
    let ports = ports_of(&cluster);
    cluster.nodes[1..].iter_mut().for_each(|node| node.name_peers(&ports[1..]));
    assert_all_vote_and_serve(&cluster_with_data(cluster));
}

#[test]
fn a_mistake_in_the_peers_of_a_first_start_can_be_corrected() {
    let _shared = shared();
    let mut cluster = Cluster::new(2, &[]);
    let (ports, absent) = (ports_of(&cluster), Port::take());
    cluster.nodes[0].name_peers(&[ports[1], absent.number]);
    cluster.nodes[0].start();
    wait_for_status(&cluster.nodes[0], "is new");
    cluster.nodes[0].stop();
    cluster.nodes[0].name_peers(&ports);
    assert_all_vote_and_serve(&cluster_with_data(cluster));
}

/// Makes a backup, loses all nodes, restores at this one, and starts all with their usual settings.
fn restore_at(cluster: &mut Cluster, founder: usize) -> String {
    let backup = cluster.scratch.path().join("monday.backup");
    let password = cluster.nodes[0].password.iter().map(|it| format!("--requirepass {it}"));
    let (port, login) = (cluster.nodes[0].port, String::from_iter(password));
    tool(&format!("backup --node {port} {login} {}", backup.display()));
    cluster.nodes.iter_mut().for_each(lose);
    let start = cluster.nodes[founder].command();
    let usual = Vec::from_iter(start.get_args().map(|word| word.to_str().unwrap()));
    let said = tool(&format!("restore {} {}", backup.display(), usual.join(" ")));
    cluster.start_all();
    assert_all_vote_and_serve(cluster);
    said
}

#[test]
fn members_with_join_take_part_in_the_founding_of_a_restored_cluster() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes.iter_mut().for_each(|node| node.password = Some("secret".into()));
    let mut cluster = cluster_with_data(cluster);
    let ports = ports_of(&cluster);
    // A restored node does not know its users before the founding.
    assert!(cluster.nodes[0].resp().call(&["ACL", "SETUSER", "app"]).unwrap().is_ok());
    cluster.nodes[0].join(ports[1]);
    cluster.nodes[2].join(ports[0]);
    restore_at(&mut cluster, 1);
}

#[test]
fn the_others_join_a_cluster_that_was_restored_at_a_member_with_join() {
    let _shared = shared();
    let mut cluster = cluster_with_data(Cluster::new(4, &[]));
    let ports = ports_of(&cluster);
    cluster.nodes[0].join(ports[1]);
    cluster.nodes[2].join(ports[1]);
    let said = restore_at(&mut cluster, 0);
    assert!(said.contains("it begins as the only member"), "{said}");
}

#[test]
fn a_member_with_join_returns_with_an_empty_directory_but_only_at_its_address() {
    let _shared = shared();
    let mut cluster = cluster_with_data(Cluster::growing(3, &[]));
    lose(&mut cluster.nodes[1]);
    cluster.nodes[1].start();
    assert_all_vote_and_serve(&cluster);

    let mut other = Cluster::new(1, &["--id", &cluster.nodes[1].port.to_string()]);
    other.nodes[0].join(cluster.nodes[0].port);
    let (code, said) = run_to_end(other.nodes[0].command(), SOON);
    assert!(code == Some(78) && said.contains("is a member already"), "{code:?}: {said}");
    assert_all_vote_and_serve(&cluster);
}

/// A member that has lost its directory, and is started without its peers, founds a cluster alone.
#[test]
fn an_empty_node_joins_no_cluster_while_a_peer_may_belong_to_another() {
    let _shared = shared();
    let mut cluster = cluster_with_data(Cluster::new(3, &[]));
    let ports = ports_of(&cluster);
    cluster.nodes[2].kill();
    cluster.nodes[..2].iter_mut().for_each(lose);
    cluster.nodes[0].forget_peers();
    cluster.nodes[0].start();
    cluster.nodes[0].wait_until_ready();
    // In its first start, it would give its cluster up for the older one.
    cluster.nodes[0].stop();
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    wait_for_status(&cluster.nodes[1], &format!("{} is no member of the cluster", ports[2]));
    cluster.nodes[2].start();
    wait_for_status(&cluster.nodes[1], "belong to different clusters");
    wait_for_voters(&cluster.nodes[0], &ports[..1]);
}

#[test]
fn an_empty_member_whose_id_was_forgotten_does_not_join_as_another_one() {
    let _shared = shared();
    let mut cluster = cluster_with_data(Cluster::new(3, &[]));
    let ports = ports_of(&cluster);
    // From then on the list of members has the addresses.
    tool(&format!("member move {0} 127.0.0.1:{0} --node {1}", ports[0], ports[1]));
    lose(&mut cluster.nodes[0]);
    cluster.nodes[0].flags.push("--id=7".into());
    cluster.nodes[0].start();
    wait_for_status(&cluster.nodes[0], &format!("start this node with --id {}", ports[0]));
    wait_for_voters(&cluster.nodes[1], &ports);
}

#[test]
fn a_node_that_waits_for_its_own_peers_lets_a_newcomer_wait_too() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    let ports = ports_of(&cluster);
    cluster.nodes[1..].iter_mut().for_each(|node| node.name_peers(&ports[1..]));
    cluster.nodes[0].join(ports[1]);
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    eventually("the newcomer is told to wait", SOON, || {
        assert!(cluster.nodes[0].runs(), "it was refused");
        cluster.nodes[0].log().contains("LOADING").then_some(())
    });
    assert_all_vote_and_serve(&cluster_with_data(cluster));
}

#[test]
fn join_says_at_once_why_it_waits() {
    let _shared = shared();
    let mut cluster = Cluster::growing(2, &[]);
    cluster.nodes[0].password = Some("secret".into());
    cluster.nodes[1].password = Some("another".into());
    cluster.nodes[1].start();
    for reason in ["refused", "WRONGPASS"] {
        eventually(reason, SOON, || {
            assert!(cluster.nodes[1].runs(), "it has given up without a word");
            let log = cluster.nodes[1].log();
            log.lines().any(|line| line.contains("waits") && line.contains(reason)).then_some(())
        });
        cluster.start_all();
    }
}

#[test]
fn a_file_that_lacks_a_member_is_reported_until_it_is_edited() {
    let _shared = shared();
    let mut cluster = Cluster::growing(2, &[]);
    let (ports, file) = (ports_of(&cluster), cluster.scratch.path().join("nodesync.toml"));
    fs::write(&file, "maxclients = 100\n").unwrap();
    cluster.nodes[0].flags.push(format!("--config={}", file.display()));
    let cluster = cluster_with_data(cluster);
    wait_for_status(&cluster.nodes[0], "list the other members under `peers`");
    fs::write(&file, format!("maxclients = 100\npeers = ['127.0.0.1:{}']\n", ports[1])).unwrap();
    let mut client = Resp::connect(ports[0]).unwrap();
    eventually("the warning ends", SOON, || {
        let info = client.call(&["INFO", "everything"]).unwrap().text();
        assert!(info.contains("raft_role"), "{info}");
        (!info.contains("setting_differs")).then_some(())
    });
}
