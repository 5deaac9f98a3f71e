//! The addresses and positions of members, as every node tells them.

use std::net::TcpListener;

use crate::common::client::Reply;
use crate::common::cluster::{Cluster, Node, run_to_end};
use crate::common::{SOON, eventually, shared, skip};

/// NODES: each member's map, as pairs of a name and a value.
fn nodes(node: &Node) -> Vec<Vec<(String, Reply)>> {
    let Reply::Array(members) = node.resp().call(&["NODES"]).unwrap() else { panic!("no array") };
    let pairs = |member: Reply| {
        let Reply::Array(words) = member else { panic!("no map") };
        let pairs = words.chunks(2).map(|pair| (text(&pair[0]), pair[1].clone()));
        pairs.collect()
    };
    members.into_iter().map(pairs).collect()
}

fn text(reply: &Reply) -> String {
    let Reply::Bulk(bytes) = reply else { panic!("{reply:?} is no text") };
    String::from_utf8(bytes.clone()).unwrap()
}

/// Values of one field of NODES, in the order of the members.
fn field(node: &Node, name: &str) -> Vec<Reply> {
    let of = |member: Vec<(String, Reply)>| member.into_iter().find(|(known, _)| known == name);
    nodes(node).into_iter().map(|member| of(member).unwrap().1).collect()
}

#[test]
fn hosts_have_no_brackets_and_addresses_do() {
    let _shared = shared();
    if TcpListener::bind("[::1]:0").is_err() {
        return skip("IPv6");
    }
    let mut cluster = Cluster::new(2, &[]);
    cluster.nodes.iter_mut().for_each(|node| node.peer_host = "[::ffff:127.0.0.1]".into());
    cluster.nodes[1].flags.extend(["--advertise", "[fe80::5]:7000"].map(String::from));
    cluster.start_all();
    cluster.wait_until_ready();
    let [follower, leader] = &cluster.nodes[..] else { unreachable!() };
    let Reply::Array(role) = follower.resp().call(&["ROLE"]).unwrap() else { panic!("no array") };
    assert_eq!((text(&role[0]), text(&role[1])), ("slave".into(), "fe80::5".into()));
    assert_eq!(follower.resp().info("master_host"), "fe80::5");
    let Reply::Array(role) = leader.resp().call(&["ROLE"]).unwrap() else { panic!("no array") };
    let Reply::Array(replicas) = &role[2] else { panic!("{role:?}") };
    let Reply::Array(replica) = &replicas[0] else { panic!("{role:?}") };
    assert_eq!(text(&replica[0]), "::ffff:127.0.0.1");
    assert_eq!(text(&replica[1]), follower.port.to_string());
    let addresses = |node| field(node, "address").iter().map(text).collect::<Vec<String>>();
    // The leader advertises an address. The follower knows how the leader dials it.
    let low = format!("[::ffff:127.0.0.1]:{}", follower.port);
    for node in [leader, follower] {
        assert_eq!(addresses(node), [low.clone(), "[fe80::5]:7000".into()]);
    }
}

#[test]
fn every_node_knows_the_positions_of_all() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    for node in &cluster.nodes {
        eventually("all have all", SOON, || {
            let lags = field(node, "lag");
            lags.iter().all(|lag| *lag == Reply::Integer(0)).then_some(())
        });
    }
    // A member that is down falls behind in the eyes of all others.
    cluster.nodes[0].kill();
    let mut client = cluster.nodes[2].resp();
    (0..20).for_each(|number| client.set("k", &number.to_string()));
    for node in &cluster.nodes[1..] {
        eventually("one lags behind", SOON, || {
            let lags: Vec<Option<u64>> = field(node, "lag").iter().map(Reply::number).collect();
            let down = lags[0].filter(|lag| *lag >= 20);
            (down.is_some() && lags[1..] == [Some(0), Some(0)]).then_some(())
        });
        let matches = field(node, "match");
        assert!(matches.iter().all(|index| matches!(index, Reply::Integer(1..))), "{matches:?}");
    }
}

#[test]
fn one_address_under_two_ids_is_refused() {
    let _shared = shared();
    let cluster = Cluster::new(1, &[]);
    let cases = [
        ("7=127.0.0.1:1 8=localhost:1", "are one address"),
        ("7=[::1]:1 8=localhost:1", "are one address"),
        (&format!("7=localhost:{}", cluster.nodes[0].port), "this node's own address"),
    ];
    for (peers, wanted) in cases {
        let mut command = cluster.nodes[0].command();
        command.args(peers.split(' '));
        let (code, lines) = run_to_end(command, SOON);
        assert_eq!(code, Some(78), "{peers}: {lines}");
        assert!(lines.contains(wanted), "{peers}: {lines}");
        assert!(!cluster.nodes[0].dir.exists(), "{peers}: nothing was touched");
    }
}
