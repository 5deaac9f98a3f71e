//! Healthy clusters, and what a node answers before it is ready.

use std::net::TcpStream;
use std::time::{Duration, Instant, SystemTime};

use crate::common::client::{Reply, Resp};
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::web::get;

#[test]
fn a_fresh_cluster_is_led_by_the_highest_port_and_read_at_once_on_every_node() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let mut clients: Vec<_> = cluster.nodes.iter().map(|node| node.resp()).collect();
    for round in 0..100 {
        let value = round.to_string();
        let writer = round % clients.len();
        clients[writer].set("greeting", &value);
        for client in &mut clients {
            assert_eq!(client.get("greeting").as_deref(), Some(&*value), "round {round}");
        }
    }
}

#[test]
fn the_line_protocol_gives_its_documented_answers() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.nodes[2].port;
    for node in &cluster.nodes {
        let mut line = node.line();
        let mut says = |question: &str, answer: &str| {
            assert_eq!(line.ask(question).unwrap(), answer, "{question} to {}", node.port);
        };
        says("PING", "PONG");
        says("LEADER", &format!("LEADER {leader}"));
        says("SET k the rest of the line", &format!("OK: k set by leader {leader}"));
        says("GET k", "VALUE: the rest of the line");
        says("GET nothing", "ERROR: Key not found");
        says("NONSENSE", "ERROR: Invalid command");
    }
}

#[test]
fn one_node_alone_is_a_cluster_and_leads_at_once() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let started = Instant::now();
    cluster.start_all();
    cluster.wait_until_ready();
    println!("alone and ready after {:?}", started.elapsed());
    let node = &mut cluster.nodes[0];
    node.resp().set("k", "v");
    node.kill();
    node.start();
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[0].resp().get("k").as_deref(), Some("v"));
    assert!(started.elapsed() < Duration::from_secs(20), "{:?}", started.elapsed());
}

/// The answer to a command, or `None` while the node cannot give a true one.
fn true_answer(client: &mut Resp, words: &[&str]) -> Option<Reply> {
    let reply = client.call(words).unwrap();
    let not_yet =
        |text: &str| ["LOADING ", "CLUSTERDOWN "].iter().any(|code| text.starts_with(code));
    (!reply.error().is_some_and(not_yet)).then_some(reply)
}

/// The log of the former process takes long to apply. Until that is done the node shows no old
/// state, to no kind of client, and says that it is not ready.
#[test]
fn a_restarted_node_answers_with_all_that_it_had_or_not_at_all() {
    const ROUNDS: usize = 10;
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    let mut client = node.resp();
    for _ in 0..ROUNDS {
        let counts = client.pipeline(&vec![vec!["INCR", "counter"]; 4_000]).unwrap();
        assert!(counts.iter().all(|reply| reply.error().is_none()));
    }
    assert!(client.call(&["SET", "short", "old", "PX", "500"]).unwrap().is_ok());
    let (expired, end) = (SystemTime::now() + Duration::from_millis(500), ROUNDS * 4_000);
    node.kill();
    eventually("the key has expired", SOON, || (SystemTime::now() > expired).then_some(()));
    node.start();
    eventually("it listens", SOON, || TcpStream::connect(("127.0.0.1", node.port)).ok());
    let (mut strong, mut eventual) = (node.resp(), node.resp());
    assert!(eventual.call(&["CONSISTENCY", "eventual"]).unwrap().is_ok());
    let mut answers = 0;
    while answers < 20 {
        let was_ready = get(node.port, "/readyz", "").0 == 200;
        for client in [&mut eventual, &mut strong] {
            let short = true_answer(client, &["GET", "short"]);
            assert!(short.is_none_or(|reply| reply == Reply::Nil), "an expired key is back");
            let counter = true_answer(client, &["GET", "counter"]);
            assert!(counter.is_some() || !was_ready, "a ready node answers");
            if let Some(counter) = counter {
                assert_eq!(counter, Reply::Bulk(end.to_string().into_bytes()), "an old value");
                answers += 1;
            }
        }
    }
}

/// What only a cluster of new programs can do works as soon as its nodes say that they are ready.
#[test]
fn a_node_that_says_ready_takes_every_command() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    cluster.start_all();
    for node in &cluster.nodes {
        eventually("it is ready", SOON, || {
            TcpStream::connect(("127.0.0.1", node.port)).ok()?;
            (get(node.port, "/readyz", "").0 == 200).then_some(())
        });
        let name = format!("user-{}", node.port);
        let reply = node.resp().call(&["ACL", "SETUSER", &name, "on"]).unwrap();
        assert!(reply.is_ok(), "{reply:?}");
    }
}
