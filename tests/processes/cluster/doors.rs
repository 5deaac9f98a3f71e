//! Strangers at a node's door: connections that stay silent, guess the password, or claim to be a
//! peer. They disturb neither clients nor peers nor the log.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nodesync::wire::handshake;

use crate::common::client::{Reply, Resp, request};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};

const PASSWORD: &str = "open sesame";

/// The limit on open files of a node that should run short of them.
const NOFILE: usize = 256;

/// A cluster with a password, not started.
fn guarded(size: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(size, flags);
    cluster.nodes.iter_mut().for_each(|node| node.password = Some(PASSWORD.into()));
    cluster
}

/// The command of a node that may open few files.
fn short_of_files(node: &Node) -> Command {
    let command = node.command();
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("ulimit -n {NOFILE}; exec \"$0\" \"$@\"")]);
    shell.arg(command.get_program()).args(command.get_args());
    shell
}

fn dial(port: u16) -> TcpStream {
    let address: SocketAddr = ([127, 0, 0, 1], port).into();
    let stream = TcpStream::connect_timeout(&address, SOON).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream
}

/// Everything that comes before the end of the stream.
fn read_to_close(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    // A reset is an end, too.
    let _ = stream.read_to_end(&mut bytes);
    String::from_utf8(bytes).unwrap()
}

#[test]
fn silent_connections_take_no_descriptor_from_the_log_the_clients_or_the_peers() {
    let _shared = shared();
    let flags = ["--snapshot-log", "512kb", "--segment-size", "128kb"];
    let mut cluster = guarded(3, &flags);
    for node in &mut cluster.nodes {
        node.start_by(short_of_files(node));
    }
    cluster.wait_until_ready();
    let mut early: Vec<Resp> = cluster.nodes.iter().map(Node::resp).collect();
    // More than a node may have, on each of them; a part of them claims to be a peer.
    let mut silent = Vec::new();
    for node in &cluster.nodes {
        for number in 0..NOFILE + 20 {
            let mut stream = dial(node.port);
            if number % 4 == 0 {
                let _ = stream.write_all(&[handshake::MAGIC_BYTE]);
            }
            silent.push(stream);
        }
    }
    // Dozens of segments and some snapshots.
    let value = "x".repeat(32 << 10);
    for round in 0..50 {
        for (node, client) in cluster.nodes.iter().zip(&mut early) {
            client.set(&format!("k{}", round % 7), &value);
            node.resp().set("late", "client");
        }
    }
    cluster.nodes[0].kill();
    let again = short_of_files(&cluster.nodes[0]);
    cluster.nodes[0].start_by(again);
    cluster.wait_until_ready();
    for node in &mut cluster.nodes {
        assert!(node.runs());
        let mut client = node.resp();
        let clients: usize = client.info("maxclients").parse().unwrap();
        assert!((20..NOFILE).contains(&clients), "{clients}");
        assert_eq!(client.info("maxclients_lowered_by"), format!("nofile {NOFILE}"));
        let said = format!("Up to {clients} clients instead of --maxclients 10000");
        assert!(node.log().contains(&said), "{said}: {}", node.log());
        node.stop();
    }
}

#[test]
fn a_peer_gets_into_a_full_node_beside_strangers_that_return_at_once() {
    let _shared = shared();
    let mut cluster = guarded(2, &["--maxclients", "4"]);
    cluster.start_all();
    cluster.wait_until_ready();
    let (port, is_over) = (cluster.nodes[1].port, AtomicBool::new(false));
    let enter = || Resp::connect_as(port, Some(PASSWORD)).ok();
    let mut clients = [(); 4].map(|()| eventually("a slot", SOON, enter));
    // Some stay silent, and the others send a byte now and then.
    let pester = || {
        let mut strangers = Vec::from_iter((0..300).map(|_| dial(port)));
        let began = Instant::now();
        while !is_over.load(Ordering::Relaxed) && began.elapsed() < 2 * SOON {
            for (number, stranger) in strangers.iter_mut().enumerate() {
                stranger.set_nonblocking(true).unwrap();
                if !stranger.read(&mut [0]).is_err_and(|it| it.kind() == ErrorKind::WouldBlock) {
                    *stranger = dial(port);
                } else if number % 2 == 0 {
                    let _ = stranger.write(b"x");
                }
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    cluster.nodes[0].kill();
    std::thread::scope(|scope| {
        scope.spawn(pester);
        let closes =
            || (clients[0].info("closed_unauthenticated_connections") != "0").then_some(());
        eventually("the node has no descriptor left", SOON, closes);
        cluster.nodes[0].start();
        // Of two nodes, both must take part in a write.
        let writes = || clients[0].call(&["SET", "k", "v"]).unwrap().is_ok().then_some(());
        eventually("the peer is back", SOON, writes);
        is_over.store(true, Ordering::Relaxed);
    });
}

#[test]
fn a_limit_that_leaves_no_client_is_refused_before_the_start() {
    let _shared = shared();
    let cluster = Cluster::new(1, &[]);
    let command = cluster.nodes[0].command();
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -n 100; exec \"$0\" \"$@\""]);
    shell.arg(command.get_program()).args(command.get_args());
    let (code, errors) = crate::common::cluster::run_to_end(shell, SOON);
    assert_eq!(code, Some(78), "{errors}");
    assert!(errors.contains("limit on open files is 100") && errors.contains("ulimit"), "{errors}");
    assert!(!cluster.nodes[0].dir.exists());
}

#[test]
fn who_does_not_authenticate_is_closed_after_ten_seconds() {
    let _shared = shared();
    let mut clusters = ["poll", "threads"].map(|io| guarded(1, &["--io", io]));
    clusters.iter_mut().for_each(Cluster::start_all);
    clusters.iter().for_each(Cluster::wait_until_ready);
    let started = Instant::now();
    let begin = |cluster: &Cluster| {
        let port = cluster.nodes[0].port;
        let (silent, mut slow) = (dial(port), dial(port));
        slow.write_all(b"*2\r\n$4\r\nAUTH\r\n$11\r\nopen").unwrap();
        (cluster.nodes[0].resp(), [silent, slow])
    };
    for (mut known, strangers) in clusters.each_ref().map(begin) {
        for mut stranger in strangers {
            let text = read_to_close(&mut stranger);
            assert!(text.starts_with("-NOAUTH "), "{text}");
            let took = started.elapsed();
            assert!(took >= Duration::from_secs(9), "closed after {took:?}");
        }
        known.set("k", "v");
        assert_eq!(known.info("unauthenticated_connections"), "0");
        assert_eq!(known.info("closed_unauthenticated_connections"), "2");
    }
    for cluster in &clusters {
        let log = cluster.nodes[0].log();
        assert_eq!(log.matches("no AUTH within 10 s").count(), 1, "{log}");
    }
}

#[test]
fn guessing_the_password_is_slow_and_ends_the_connection() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let mut cluster = guarded(1, &["--io", io]);
        cluster.start_all();
        cluster.wait_until_ready();
        let node = &cluster.nodes[0];
        let (mut known, mut guesser) = (node.resp(), dial(node.port));
        let started = Instant::now();
        let hello = request(&["HELLO", "3", "AUTH", "default", "wrong"]);
        guesser.write_all(&[request(&["AUTH", "wrong"]), hello].concat().repeat(1_000)).unwrap();
        known.set("k", "v");
        let prompt = started.elapsed();
        let replies = read_to_close(&mut guesser);
        let took = started.elapsed();
        assert_eq!(replies.matches("-WRONGPASS ").count(), 8, "{io}: {replies}");
        assert!(took > Duration::from_secs(4), "{io}: {took:?}");
        assert!(prompt < took / 2, "{io}: another client waited {prompt:?} of {took:?}");
        assert_eq!(known.info("acl_access_denied_auth"), "8");
        let log = node.log();
        assert_eq!(log.matches("Wrong password from a client at 127.0.0.1").count(), 1, "{log}");
        // A typing error costs a moment.
        let mut careless = Resp::connect(node.port).unwrap();
        let started = Instant::now();
        assert!(careless.call(&["AUTH", "opne sesame"]).unwrap().error().is_some());
        assert!(careless.call(&["AUTH", PASSWORD]).unwrap().is_ok());
        assert!(started.elapsed() < took / 2, "{:?} of {took:?}", started.elapsed());
    }
}

#[test]
fn strangers_that_claim_to_be_peers_cost_the_log_a_few_lines() {
    let _shared = shared();
    const KNOCKS: usize = 1_000;
    let mut cluster = guarded(3, &[]);
    cluster.start_all();
    cluster.wait_until_ready();
    let port = cluster.nodes[2].port;
    for _ in 0..KNOCKS {
        let mut stream = dial(port);
        stream.write_all(&[handshake::MAGIC_BYTE, 1, 0xff, 0xff, 7, 7]).unwrap();
        read_to_close(&mut stream);
    }
    cluster.nodes[2].stop();
    let log = cluster.nodes[2].log();
    // On a slow machine a member may give up its own handshake, and the log names that member.
    let is_stranger = |line: &&str| line.contains("turned away") && !line.contains("Node ");
    let lines: Vec<&str> = log.lines().filter(is_stranger).collect();
    // One line, and a report every ten seconds, on a slow machine.
    assert!((2..10).contains(&lines.len()), "{lines:?}");
    assert!(
        lines[0].contains("A connection of a peer from 127.0.0.1 was turned away"),
        "{lines:?}"
    );
    assert!(lines[1].contains(" more of this in the last "), "{lines:?}");
}

#[test]
fn a_first_start_says_for_whom_it_waits() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    let (second, third) = (cluster.nodes[1].port, cluster.nodes[2].port);
    cluster.nodes[0].start();
    let waiting = format!("waiting for {second}, {third}: the first start needs all members");
    let node = &cluster.nodes[0];
    eventually("the log names the members", SOON, || node.log().contains(&waiting).then_some(()));
    let reply = node.resp().call(&["SET", "k", "v"]).unwrap();
    assert_eq!(reply, Reply::Error(format!("LOADING {waiting}: the command was not done")));
    assert_eq!(node.line().ask("GET k").unwrap(), format!("FAIL: {waiting}"));
    cluster.nodes[1].start();
    let waiting = format!("waiting for {third}: the first start needs all members");
    eventually("one member is left", SOON, || {
        let reply = cluster.nodes[0].resp().call(&["SET", "k", "v"]).unwrap();
        reply.error().is_some_and(|text| text.contains(&waiting)).then_some(())
    });
    cluster.start_all();
    cluster.wait_until_ready();
}
