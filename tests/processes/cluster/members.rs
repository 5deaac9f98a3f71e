//! Members come and go while clients write.

use std::process::Command;

use crate::common::client::{Reply, Resp};
use crate::common::cluster::{Cluster, Node};
use crate::common::counting::{Counter, Counting};
use crate::common::{Port, SOON, binary, eventually, shared};

/// The exit code of a node that was removed.
const REMOVED: i32 = 77;

/// The ids of the voters, and of the learners.
fn members(client: &mut Resp) -> (Vec<u16>, Vec<u16>) {
    let Reply::Array(rows) = client.call(&["MEMBER", "LIST"]).unwrap() else { panic!("no list") };
    let (mut voters, mut learners) = (Vec::new(), Vec::new());
    for row in rows {
        let Reply::Array(row) = row else { panic!("{row:?}") };
        let list = if row[1] == *"voter" { &mut voters } else { &mut learners };
        list.push(row[0].number().unwrap().try_into().unwrap());
    }
    (voters, learners)
}

#[track_caller]
pub(super) fn wait_for_voters(node: &Node, expected: &[u16]) {
    let mut client = node.resp();
    let what = format!("{} sees {expected:?} vote", node.port);
    eventually(&what, SOON, || {
        (members(&mut client) == (expected.to_vec(), Vec::new())).then_some(())
    });
}

/// Removes a node, which then stops by itself.
#[track_caller]
fn remove(asked: u16, node: &mut Node) {
    let mut client = Resp::connect(asked).unwrap();
    let reply = client.call(&["MEMBER", "REMOVE", &node.port.to_string()]).unwrap();
    assert!(reply.is_ok(), "{reply:?}");
    let status = node.wait(SOON);
    assert_eq!(status.code(), Some(REMOVED), "{}", node.log());
}

/// One node grows to three and five, and shrinks back, while its clients count and leaders die.
#[test]
fn a_cluster_grows_and_shrinks_without_a_failed_request() {
    let _shared = shared();
    let mut cluster = Cluster::growing(5, &[]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    cluster.nodes[0].start();
    cluster.nodes[0].wait_until_ready();
    let counting = Counting::start(&cluster.nodes[0], 8, &[Counter::STRING]);
    for size in [3, 5] {
        for node in &mut cluster.nodes[size - 2..size] {
            node.start();
        }
        wait_for_voters(&cluster.nodes[0], &ports[..size]);
        cluster.wait_until_led_by(ports[size - 1]);
        cluster.nodes[size - 1].kill();
        cluster.wait_until_led_by(ports[size - 2]);
        cluster.nodes[size - 1].start();
        cluster.wait_until_led_by(ports[size - 1]);
    }
    for at in (1..5).rev() {
        remove(ports[0], &mut cluster.nodes[at]);
        wait_for_voters(&cluster.nodes[0], &ports[..at]);
        cluster.wait_until_led_by(ports[at - 1]);
    }
    counting.finish(&cluster.nodes[0]);
}

/// With this time-out MEMBER looks again only after half an hour, so the node must wake the client:
/// once to propose the change to the new leader, and once for the reply.
#[test]
fn a_change_that_found_no_leader_is_made_as_soon_as_there_is_one() {
    let _shared = shared();
    let mut cluster = Cluster::start(2, &["--request-timeout=36000000"]);
    cluster.nodes[1].kill();
    let (mut client, newcomer) = (cluster.nodes[0].resp(), Port::take());
    // From then on the node refuses a proposal at once, and keeps nothing for the next leader.
    eventually("it refuses", SOON, || {
        let reply = client.call(&["SET", "key", "value"]).unwrap();
        reply.error()?.starts_with("CLUSTERDOWN ").then_some(())
    });
    let (id, address) = (newcomer.number.to_string(), format!("127.0.0.1:{}", newcomer.number));
    client.send(&["MEMBER", "JOIN", &id, "7", &address]).unwrap();
    cluster.nodes[1].start();
    let reply = client.receive().unwrap();
    assert_eq!(reply.error(), None);
    assert_eq!(members(&mut client).1, [newcomer.number]);
}

/// A member whose disk is lost is replaced although another one is down, too.
#[test]
fn a_lost_member_is_replaced_by_a_majority() {
    let _shared = shared();
    let mut cluster = Cluster::start(5, &[]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    std::fs::remove_dir_all(&cluster.nodes[1].dir).unwrap();
    let mut client = cluster.nodes[3].resp();
    assert!(client.call(&["SET", "key", "value"]).unwrap().is_ok());
    let lost = ports[1].to_string();
    let reply = client.call(&["MEMBER", "REMOVE", &lost]).unwrap();
    assert!(reply.is_ok(), "{reply:?}");
    let reply = client.call(&["MEMBER", "REMOVE", &lost]).unwrap();
    assert!(reply.is_ok(), "a repeated request has the same result: {reply:?}");
    cluster.nodes[1].join(ports[2]);
    cluster.nodes[1].start();
    cluster.wait_until_led_by(ports[4]);
    wait_for_voters(&cluster.nodes[1], &ports);
    cluster.nodes[1].wait_until_ready();
    assert_eq!(cluster.nodes[1].resp().get("key").as_deref(), Some("value"));
    // The one that was away learns of all that on its return.
    cluster.nodes[0].start();
    cluster.wait_until_led_by(ports[4]);
    wait_for_voters(&cluster.nodes[0], &ports);
    cluster.nodes[0].wait_until_ready();
    assert_eq!(cluster.nodes[0].resp().get("key").as_deref(), Some("value"));
}

#[test]
fn a_change_that_makes_no_sense_or_does_harm_is_refused_in_words() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let ports: Vec<String> = cluster.nodes.iter().map(|node| node.port.to_string()).collect();
    let mut client = cluster.nodes[2].resp();
    let mut refused = |words: &[&str], why: &str| {
        let reply = client.call(words).unwrap();
        assert!(reply.error().is_some_and(|text| text.contains(why)), "{words:?}: {reply:?}");
    };
    refused(&["MEMBER", "REMOVE", &ports[2]], "cannot remove itself");
    refused(&["MEMBER", "REMOVE", "x"], "invalid id");
    refused(&["MEMBER", "JOIN", &ports[0], "7", "127.0.0.1:1"], "is a member already");
    refused(&["MEMBER", "JOIN", "1", "7", "nowhere"], "expected HOST:PORT");
    cluster.nodes[0].kill();
    // On a busy machine its silence may be noticed before its closed connection.
    let lines = ["down", "suspected"].map(|state| format!("Node {} is {state}", ports[0]));
    eventually("the loss is noticed", SOON, || {
        lines.iter().any(|line| cluster.nodes[2].log().contains(line)).then_some(())
    });
    refused(&["MEMBER", "REMOVE", &ports[1]], "no majority");
}

/// A node is started on another port, under its id. Nobody tells the others.
#[test]
fn a_member_that_was_moved_is_found_by_the_address_that_it_advertises() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let [id, second, third] = [0, 1, 2].map(|at| cluster.nodes[at].port);
    cluster.nodes[0].stop();
    let port = Port::take();
    let (new, address) = (port.number, format!("127.0.0.1:{}", port.number));
    let mut command = Command::new(binary());
    command.args([new, second, third].map(|port| match port {
        _ if port == new => port.to_string(),
        peer => format!("127.0.0.1:{peer}"),
    }));
    command.args(["--id", &id.to_string(), "--advertise", &address, "--dir"]);
    command.arg(&cluster.nodes[0].dir);
    cluster.nodes[0].start_by(command);
    let mut client = cluster.nodes[1].resp();
    eventually("the members have its new address", SOON, || {
        let Reply::Array(rows) = client.call(&["MEMBER", "LIST"]).unwrap() else {
            panic!("a list")
        };
        let Reply::Array(row) = &rows[0] else { panic!("{rows:?}") };
        (row[2] == *address).then_some(())
    });
    let mut moved = Resp::connect(new).unwrap();
    eventually("it follows", SOON, || {
        let leader = moved.call(&["LEADER"]).unwrap().number();
        (leader == Some(third.into())).then_some(())
    });
    // It may not have heard of the third one yet.
    eventually("it writes", SOON, || {
        moved.call(&["SET", "from", "elsewhere"]).unwrap().is_ok().then_some(())
    });
    assert_eq!(client.get("from").as_deref(), Some("elsewhere"));
}

#[test]
fn a_learner_is_waited_for_and_other_peers_on_a_later_command_line_are_reported() {
    let _shared = shared();
    let mut cluster = Cluster::growing(2, &[]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    cluster.nodes[0].start();
    cluster.nodes[0].wait_until_ready();
    cluster.nodes[1].start();
    let mut client = cluster.nodes[0].resp();
    let id = ports[1].to_string();
    eventually("it is a member", SOON, || {
        let reply = client.call(&["MEMBER", "PROMOTE", &id]).unwrap();
        reply.is_ok().then_some(())
    });
    assert_eq!(members(&mut client), (ports.clone(), Vec::new()));
    let reply = client.call(&["MEMBER", "ADD", "7"]).unwrap();
    assert!(reply.error().is_some_and(|text| text.contains("--join")), "{reply:?}");

    cluster.nodes[0].stop();
    let mut command = cluster.nodes[0].command();
    command.arg("127.0.0.1:1");
    cluster.nodes[0].start_by(command);
    cluster.wait_until_led_by(ports[1]);
    let log = cluster.nodes[0].log();
    assert!(
        log.contains(&format!("but the members are {} {}: these count", ports[0], id)),
        "{log}"
    );
}

/// The command line may leave the peers out on later starts, and give them new addresses.
#[test]
fn all_members_start_again_without_peers_and_at_new_addresses() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let ids: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    cluster.nodes.iter_mut().for_each(Node::stop);
    cluster.nodes.iter_mut().for_each(Node::forget_peers);
    cluster.start_all();
    cluster.wait_until_ready();
    // From now on the log has the addresses, which no longer hold after the move.
    let moved = format!("localhost:{}", ids[0]);
    let reply = cluster.nodes[1].resp().call(&["MEMBER", "MOVE", &ids[0].to_string(), &moved]);
    assert!(reply.unwrap().is_ok());
    cluster.nodes.iter_mut().for_each(Node::stop);
    let ports = Port::take_many(3);
    let start = |at: usize| {
        let mut command = Command::new(binary());
        command.args([ports[at].number.to_string(), format!("--id={}", ids[at])]);
        let others = (0..3).filter(|other| *other != at);
        command.args(others.map(|peer| format!("{}=127.0.0.1:{}", ids[peer], ports[peer].number)));
        command.arg("--dir").arg(&cluster.nodes[at].dir);
        command
    };
    let commands: Vec<Command> = (0..3).map(start).collect();
    for (node, command) in cluster.nodes.iter_mut().zip(commands) {
        node.start_by(command);
    }
    eventually("a strong read at a new address", SOON, || {
        let reply = Resp::connect(ports[0].number).ok()?.call(&["GET", "ready"]).ok()?;
        (reply == Reply::Bulk("yes".into())).then_some(())
    });
    // Clients get these from Sentinel and CLUSTER NODES.
    let addresses = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{}", port.number)));
    eventually("the list has all new addresses", SOON, || {
        let reply = Resp::connect(ports[0].number).ok()?.call(&["MEMBER", "LIST"]).ok()?;
        let listed = reply.items().iter().map(|row| row.items()[2].text());
        listed.eq(addresses.iter().cloned()).then_some(())
    });
}

/// A member whose directory is gone and whose command line names nobody founds a cluster of its
/// own. Its former cluster stops it.
#[test]
fn a_member_that_has_founded_a_cluster_alone_stops() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes.iter_mut().for_each(Node::kill);
    std::fs::remove_dir_all(&cluster.nodes[1].dir).unwrap();
    cluster.nodes[1].forget_peers();
    cluster.nodes[1].start();
    let alone = cluster.nodes[1].port;
    eventually("it serves alone", SOON, || {
        Resp::connect(alone).ok()?.call(&["SET", "k", "v"]).ok().filter(Reply::is_ok)
    });
    cluster.nodes[0].start();
    cluster.nodes[2].start();
    let status = cluster.nodes[1].wait(SOON);
    assert_eq!(status.code(), Some(65));
    assert!(cluster.nodes[1].log().contains("and has founded another one alone"));
    cluster.wait_until_led_by(cluster.nodes[2].port);
    // A node that has just started knows its leader before it has loaded the latest data.
    eventually("the others serve", SOON, || {
        cluster.nodes[0].resp().call(&["SET", "key", "value"]).ok().filter(Reply::is_ok)
    });
}
