//! Clients that wait for an event of their node, and who wakes them.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, busy, eventually, shared};

/// An hour in milliseconds. A client that waits for so long was not woken.
const FOR_EVER: &str = "3600000";

fn id(client: &mut Resp) -> i64 {
    let Reply::Integer(id) = ask(client, "CLIENT ID") else { panic!("it is a number") };
    id
}

fn has_blocked(own: &mut Resp, clients: usize) {
    eventually("clients wait", SOON, || {
        (own.info("blocked_clients") == clients.to_string()).then_some(())
    });
}

#[test]
fn a_change_and_client_unblock_wake_those_who_follow() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let flags = ["--feed-memory", "1mb", "--request-timeout", FOR_EVER, "--io", io];
        let cluster = Cluster::start(1, &flags);
        let (mut own, mut follower) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
        let id = id(&mut follower);
        let unblock = format!("CLIENT UNBLOCK {id}");
        assert_eq!(ask(&mut own, &unblock), Reply::Integer(0), "it does not wait");
        let follow = "CHANGES SINCE $ MATCH k* BLOCK 3600000";
        let mut wait = |own: &mut Resp, end: &str| {
            scope(|scope| {
                let reply = scope.spawn(|| ask(&mut follower, follow));
                has_blocked(own, 1);
                let Reply::Bulk(listed) = ask(own, &format!("CLIENT LIST ID {id}")) else {
                    panic!("it is a text")
                };
                let listed = String::from_utf8_lossy(&listed).into_owned();
                assert!(listed.contains("flags=b "), "{listed}");
                assert!(ask(own, "SET other v").is_ok(), "this wakes nobody for good");
                assert!(ask(own, end).error().is_none());
                reply.join().expect("it has its reply")
            })
        };
        let Reply::Array(page) = wait(&mut own, "SET key v") else { panic!("a page") };
        assert!(matches!(&page[1], Reply::Array(changes) if changes.len() == 1), "{page:?}");
        for end in [unblock.clone(), format!("{unblock} TIMEOUT")] {
            let Reply::Array(page) = wait(&mut own, &end) else { panic!("a page") };
            assert_eq!(page[1], Reply::Array(vec![]));
        }
        let reply = wait(&mut own, &format!("{unblock} ERROR"));
        assert_eq!(reply.error(), Some("UNBLOCKED client unblocked via CLIENT UNBLOCK"));
        has_blocked(&mut own, 0);
    }
}

#[test]
fn wait_ends_when_a_node_that_was_missing_has_the_writes() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let mut cluster = Cluster::start(3, &["--request-timeout", FOR_EVER, "--io", io]);
        let leader = cluster.nodes[2].port;
        cluster.wait_until_led_by(leader);
        cluster.nodes[0].kill();
        let (mut own, mut writer) = (cluster.nodes[2].resp(), cluster.nodes[2].resp());
        writer.set("k", "v");
        assert_eq!(ask(&mut writer, "WAIT 2 50"), Reply::Integer(1));
        scope(|scope| {
            let held = scope.spawn(|| ask(&mut writer, "WAIT 2 0"));
            has_blocked(&mut own, 1);
            cluster.nodes[0].start();
            assert_eq!(held.join().expect("it has its reply"), Reply::Integer(2));
        });
    }
}

#[test]
fn wait_at_the_leader_makes_a_write_readable_at_the_followers() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(3, &["--request-timeout", FOR_EVER, "--io", io]);
        cluster.wait_until_led_by(cluster.nodes[2].port);
        let mut writer = cluster.nodes[2].resp();
        let mut readers = [cluster.nodes[0].resp(), cluster.nodes[1].resp()];
        readers.iter_mut().for_each(|reader| _ = ask(reader, "READONLY"));
        // A command on a stream waits for the feature level of a new cluster.
        ask(&mut writer, "XADD stream * field value");
        for number in 0..30 {
            let set = format!("SET k {number}");
            let eventual = format!("WITH eventual {set}");
            let writes: [&[&str]; 3] = [&[&set], &[&eventual], &["MULTI", &set, "EXEC"]];
            writes[number % 3].iter().for_each(|line| _ = ask(&mut writer, line));
            assert_eq!(ask(&mut writer, "WAIT 2 0"), Reply::Integer(2));
            for reader in &mut readers {
                assert_eq!(ask(reader, "GET k"), ask(&mut writer, "GET k"), "{io} {number}");
            }
        }
        // The heartbeats tell the leader, also if no WAIT waits.
        writer.set("k", "last");
        let is_known = || (ask(&mut writer, "WAIT 0 0") == Reply::Integer(2)).then_some(());
        eventually("WAIT 0 counts both followers", SOON, is_known);
    }
}

#[test]
fn writes_that_a_pause_holds_back_are_done_after_it() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--io", io]);
        let (mut own, mut writer) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
        let long: Vec<String> = (0..20_000).map(|number| number.to_string()).collect();
        let delete = format!("DEL k {}", long.join(" "));
        let writes =
            [("SET k v", Reply::Simple("OK".into())), (delete.as_str(), Reply::Integer(1))];
        for (line, expected) in
            writes.into_iter().chain([("WITH eventual DEL k", Reply::Integer(0))])
        {
            assert!(ask(&mut own, "CLIENT PAUSE 3600000 WRITE").is_ok());
            scope(|scope| {
                let held = scope.spawn(|| ask(&mut writer, line));
                has_blocked(&mut own, 1);
                assert!(ask(&mut own, "CLIENT UNPAUSE").is_ok());
                assert_eq!(held.join().expect("it has its reply"), expected);
            });
        }
    }
}

#[test]
fn a_pause_of_writes_holds_a_message_but_no_transaction_of_reads() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (mut own, mut publisher) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
    assert!(ask(&mut own, "CLIENT PAUSE 3600000 WRITE").is_ok());
    scope(|scope| {
        let held = scope.spawn(|| ask(&mut publisher, "PUBLISH channel message"));
        has_blocked(&mut own, 1);
        let replies = own.pipeline(&[vec!["MULTI"], vec!["GET", "k"], vec!["EXEC"]]).unwrap();
        assert_eq!(replies[2].items().len(), 1, "{replies:?}");
        assert!(ask(&mut own, "CLIENT UNPAUSE").is_ok());
        assert_eq!(held.join().expect("it has its reply"), Reply::Integer(0));
    });
}

#[test]
fn a_stop_ends_all_waits_with_a_reply() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let flags = ["--feed-memory", "1mb", "--request-timeout", FOR_EVER, "--io", io];
        let mut cluster = Cluster::start(1, &flags);
        let node = &cluster.nodes[0];
        let (mut own, mut follower, mut writer) = (node.resp(), node.resp(), node.resp());
        assert!(ask(&mut own, "CLIENT PAUSE 3600000 WRITE").is_ok());
        scope(|scope| {
            let page = scope.spawn(|| ask(&mut follower, "CHANGES SINCE $ BLOCK 3600000"));
            let write = scope.spawn(|| ask(&mut writer, "SET k v"));
            has_blocked(&mut own, 2);
            cluster.nodes[0].stop();
            assert!(matches!(page.join().expect("it has its reply"), Reply::Array(_)));
            let refused = write.join().expect("it has its reply");
            assert!(refused.error().is_some_and(|text| text.contains("shutting down")));
        });
    }
}

#[test]
fn thousands_of_waiting_clients_take_no_processor_time() {
    const CLIENTS: usize = 2_000;
    let _busy = busy();
    let flags = ["--feed-memory", "1mb", "--request-timeout", FOR_EVER];
    let cluster = Cluster::start(1, &flags);
    let mut own = cluster.nodes[0].resp();
    let worked = |own: &mut Resp| -> f64 {
        let seconds = ["used_cpu_user", "used_cpu_sys"].map(|name| own.info(name).parse::<f64>());
        seconds.into_iter().map(|seconds| seconds.unwrap()).sum()
    };
    let mut clients: Vec<Resp> = (0..CLIENTS).map(|_| cluster.nodes[0].resp()).collect();
    for client in &mut clients {
        client.send(&["CHANGES", "SINCE", "$", "BLOCK", "3600000"]).unwrap();
    }
    has_blocked(&mut own, CLIENTS);
    let (before, begun) = (worked(&mut own), Instant::now());
    std::thread::sleep(Duration::from_secs(2));
    let share = (worked(&mut own) - before) / begun.elapsed().as_secs_f64();
    assert!(share < 0.05, "{share} of a processor");
    own.set("k", "v");
    for client in &mut clients {
        assert!(matches!(client.receive().unwrap(), Reply::Array(_)));
    }
}

/// A client of a node that has just started, as soon as the node serves a command of the first
/// feature level.
fn first_client(node: &Node) -> Resp {
    eventually("the node serves", SOON, || {
        let mut client = Resp::connect(node.port).ok()?;
        client.call(&["DEL", "none"]).ok()?.number().map(|_| client)
    })
}

#[test]
fn commands_wait_for_the_feature_level_of_a_new_cluster() {
    let _shared = shared();
    // The leader raises the level some heartbeats after its election.
    let slow = ["--heartbeat-interval=300", "--election-timeout=1500"];
    for (size, lines, reply) in [
        (1, &["HSET hash field value"][..], ":1"),
        (1, &["MULTI", "SET text value", "XADD stream 1-1 field value", "EXEC"], r#"[+OK, "1-1"]"#),
        (1, &["EVAL return(7) 0"], ":7"),
        (1, &["ACL SETUSER worker"], "+OK"),
        (2, &["RPUSH list job", "BLPOP list 0"], r#"["list", "job"]"#),
    ] {
        let mut cluster = Cluster::new(size, &slow);
        cluster.start_all();
        let client = &mut first_client(&cluster.nodes[0]);
        let replies: Vec<Reply> = lines.iter().map(|line| ask(client, line)).collect();
        assert_eq!(format!("{:?}", replies.last().unwrap()), reply, "{replies:?}");
    }
}

#[test]
fn a_single_new_node_refuses_no_command_of_its_first_client() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    cluster.start_all();
    let port = cluster.nodes[0].port;
    // The client waits in the listener's backlog from the moment at which the port is open.
    let deadline = Instant::now() + SOON;
    let mut client = loop {
        match Resp::connect(port) {
            Ok(client) => break client,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        sleep(Duration::from_millis(1));
    };
    assert_eq!(ask(&mut client, "HSET hash field value"), Reply::Integer(1));
}

#[test]
fn commands_do_not_wait_for_a_feature_level_that_cannot_come() {
    let _shared = shared();
    let patient = "--request-timeout=600000";
    for level in ["--feature-level=1", "--feature-level=4"] {
        let mut cluster = Cluster::new(1, &[patient, level]);
        cluster.start_all();
        let reply = ask(&mut first_client(&cluster.nodes[0]), "HSET hash field value");
        assert!(reply.error().is_some_and(|it| it.contains("all nodes are upgraded")), "{reply:?}");
    }
    // A new cluster needs all members once.
    let mut cluster = Cluster::new(3, &[patient]);
    cluster.nodes[0].start();
    let client = &mut eventually("it listens", SOON, || Resp::connect(cluster.nodes[0].port).ok());
    let reply = ask(client, "HSET hash field value");
    assert!(reply.error().is_some_and(|it| it.starts_with("LOADING ")), "{reply:?}");
}
