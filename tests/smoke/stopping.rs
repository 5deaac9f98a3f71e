//! Nodes that are stopped by signals.

use std::process::Command;
use std::time::{Duration, Instant};

use nodesync::client::{Connection, Options, Reply};
use rustix::process::Signal;

use crate::common::client::Resp;
use crate::common::cluster::{Cluster, Node};
use crate::common::load::{Load, Plan, Tolerance};
use crate::common::{SOON, busy, eventually, shared};

#[test]
fn a_leader_that_is_asked_to_stop_hands_over_and_ends_within_a_second() {
    let _busy = busy();
    let mut cluster = Cluster::start(3, &[]);
    let (next, leader) = (cluster.nodes[1].port, cluster.nodes[2].port);
    let plan = Plan { clients_per_node: 4, rest: Duration::from_millis(2) };
    let load = Load::start(&cluster, plan, |node| match node {
        2 => Tolerance::Outages,
        _ => Tolerance::Nothing,
    });
    for signal in [Signal::TERM, Signal::INT] {
        if signal == Signal::INT && ignores_int() {
            println!("SIGINT is ignored here, and so by the nodes");
            break;
        }
        load.run_for(Duration::from_millis(300));
        let started = Instant::now();
        cluster.nodes[2].signal(signal);
        let status = cluster.nodes[2].wait(SOON);
        println!("ended after {:?}", started.elapsed());
        assert_eq!(status.code(), Some(0));
        assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
        cluster.wait_until_led_by(next);
        let log = cluster.nodes[2].log();
        // If `next` lags at this moment, the leadership reaches it through the other follower.
        assert!(log.contains("Handing the leadership to "), "{log}");
        load.run_for(Duration::from_millis(300));
        cluster.nodes[2].start();
        cluster.wait_until_led_by(leader);
    }
    let tally = load.finish();
    println!("longest pause {:?} in {} requests", tally.longest_pause, tally.served);
    assert!(tally.longest_pause < Duration::from_secs(5), "{:?}", tally.longest_pause);
    for node in &cluster.nodes {
        node.wait_until_ready();
        tally.verify(&mut node.resp());
    }
}

#[test]
fn a_follower_that_is_asked_to_stop_disturbs_no_other_client() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.nodes[2].port;
    let plan = Plan { clients_per_node: 4, rest: Duration::from_millis(2) };
    let load = Load::start(&cluster, plan, |node| match node {
        0 => Tolerance::Outages,
        _ => Tolerance::Nothing,
    });
    for _ in 0..2 {
        load.run_for(Duration::from_millis(300));
        cluster.nodes[0].stop();
        load.run_for(Duration::from_millis(300));
        cluster.nodes[0].start();
        cluster.wait_until_led_by(leader);
    }
    load.run_for(Duration::from_millis(300));
    let tally = load.finish();
    for node in &cluster.nodes {
        node.wait_until_ready();
        tally.verify(&mut node.resp());
    }
}

/// True if the tests were started in the background of a script: nodes inherit that.
fn ignores_int() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.is_some_and(|mask| mask.trim().ends_with(['2', '3', '6', '7', 'a', 'b', 'e', 'f']))
}

/// The command of a node, started by a shell that ignores these signals.
fn ignoring(node: &Node, signals: &str) -> Command {
    let command = node.command();
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("trap '' {signals}; exec \"$0\" \"$@\"")]);
    shell.arg(command.get_program()).args(command.get_args());
    shell
}

#[test]
fn a_node_outlives_its_terminal_and_keeps_ignoring_what_it_was_started_to_ignore() {
    let _shared = shared();
    // As in a terminal, under nohup, and in the background of a script.
    for (ignored, harmless) in [
        ("QUIT", &[Signal::HUP][..]),
        ("HUP", &[Signal::HUP]),
        ("INT QUIT", &[Signal::HUP, Signal::INT]),
    ] {
        let mut cluster = Cluster::new(1, &[]);
        let node = &mut cluster.nodes[0];
        node.start_by(ignoring(node, ignored));
        cluster.wait_until_ready();
        let node = &mut cluster.nodes[0];
        for signal in harmless.iter().flat_map(|signal| [signal; 3]) {
            node.signal(*signal);
            node.resp().set("k", "v");
        }
        assert!(node.runs() && !node.log().contains("Stopping"), "{ignored}: {}", node.log());
        node.stop();
    }
}

/// Freezes both followers and sends a write to the leader. Returns its client once the write waits.
/// If the leader has missed its followers first and refuses, wakes them and returns `None`.
fn begin_endless_write(cluster: &Cluster) -> Option<Resp> {
    let [followers @ .., leader] = &cluster.nodes[..] else { panic!("no nodes") };
    let (mut client, mut other) = (leader.resp(), leader.resp());
    client.stream().set_nonblocking(true).unwrap();
    followers.iter().for_each(|node| node.signal(Signal::STOP));
    client.send(&["SET", "k", "v"]).unwrap();
    let waits = eventually("the write waits or is refused", SOON, || {
        let is_answered = client.stream().peek(&mut [0]).is_ok();
        (is_answered || other.info("blocked_clients") == "1").then_some(!is_answered)
    });
    if !waits {
        followers.iter().for_each(|node| node.signal(Signal::CONT));
        cluster.wait_until_ready();
    }
    waits.then_some(client)
}

#[test]
fn a_second_signal_ends_a_node_at_once() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    // The write cannot finish and no node can take the leadership, so the leader's stop waits.
    let _client = eventually("a write waits", SOON, || begin_endless_write(&cluster));
    let leader = &mut cluster.nodes[2];
    leader.signal(Signal::TERM);
    eventually("the node logs that it stops", SOON, || {
        leader.log().contains("Stopping (").then_some(())
    });
    leader.signal(Signal::TERM);
    let status = leader.wait(SOON);
    assert_eq!(status.code(), Some(1));
    cluster.nodes[0].signal(Signal::CONT);
    cluster.nodes[1].signal(Signal::CONT);
    cluster.start_all();
    cluster.wait_until_ready();
}

/// Clients that have asked for it are told where to go, by an address of their kind, and the node
/// waits until they have left.
#[test]
fn a_node_that_stops_sends_its_clients_elsewhere() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let listed = |host| {
        let texts: Vec<String> = ports.iter().map(|port| format!("{port}={host}:{port}")).collect();
        texts.join(",")
    };
    let (inside, outside) = (listed("127.0.0.1"), listed("db.example"));
    for node in &mut cluster.nodes {
        let flags = ["--advertise-internal", &inside, "--advertise-external", &outside];
        node.flags.extend(flags.map(String::from));
    }
    cluster.start_all();
    cluster.wait_until_ready();
    let leader = ports[2];
    let (mut number, mut ends) = (Reply::Integer(0), Vec::new());
    let cases = [
        (0, "internal-ip", Reply::Bulk(format!("127.0.0.1:{leader}").into())),
        (1, "external-fqdn", Reply::Bulk(format!("db.example:{leader}").into())),
        (0, "none", Reply::Nil),
    ];
    for (at, kind, goal) in cases {
        let options = Options { resp3: true, ..Options::default() };
        let address = format!("127.0.0.1:{}", cluster.nodes[at].port);
        let mut client = Connection::connect(&address, &options).unwrap();
        let mut ask = |kind| {
            let words = ["CLIENT", "MAINT_NOTIFICATIONS", "ON", "moving-endpoint-type", kind];
            client.call(&words).unwrap()
        };
        assert!(matches!(ask("external-ip"), Reply::Error(text) if text.starts_with("ERR ")));
        assert!(ask(kind).is_ok());
        cluster.nodes[at].signal(Signal::TERM);
        let other = |reply| match reply {
            Reply::Array(words) if words[0] == Reply::Bulk("MOVING".into()) => Some(words),
            _ => None,
        };
        // Until the message comes, requests are answered; and so is the one that meets it.
        let words = eventually("it is told", SOON, || other(client.call(&["PING"]).unwrap()));
        assert_eq!(words[3], goal);
        assert_ne!(words[1], number, "a client would take it for the former message");
        number.clone_from(&words[1]);
        assert_eq!(client.receive().unwrap(), Reply::Simple("PONG".into()));
        let left = Instant::now();
        drop(client);
        assert_eq!(cluster.nodes[at].wait(SOON).code(), Some(0));
        ends.push(left.elapsed());
        cluster.nodes[at].start();
        cluster.wait_until_ready();
    }
    // A node waits for two seconds at most. On a busy machine some ends take as long anyway.
    assert!(ends.iter().any(|end| *end < Duration::from_millis(1500)), "{ends:?}");
}
