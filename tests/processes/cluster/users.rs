//! Users and their rights on a cluster of real processes.

use std::io::ErrorKind;

use crate::common::client::{Reply, Resp};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};

/// Creates or changes a user, as soon as a new cluster has agreed on its feature level.
#[track_caller]
pub fn set_user(client: &mut Resp, rules: &[&str]) {
    let words = [&["ACL", "SETUSER"], rules].concat();
    eventually("the user is changed", SOON, || match client.call(&words).unwrap() {
        Reply::Error(text) if text.starts_with("LOADING ") => None,
        reply => {
            assert!(reply.is_ok(), "{rules:?}: {reply:?}");
            Some(())
        }
    });
}

/// Logs in, as soon as the node has applied the change that allows it.
#[track_caller]
pub fn log_in(node: &Node, user: &str, password: &str) -> Resp {
    eventually(&format!("{user} logs in on {}", node.port), SOON, || {
        let mut client = Resp::connect(node.port).ok()?;
        client.call(&["AUTH", user, password]).ok()?.is_ok().then_some(client)
    })
}

#[track_caller]
fn refused(client: &mut Resp, words: &[&str], why: &str) {
    let reply = client.call(words).unwrap();
    assert!(reply.error().is_some_and(|text| text.starts_with(why)), "{words:?}: {reply:?}");
}

/// Waits until the node has closed the connection.
#[track_caller]
fn wait_for_end(client: &mut Resp) {
    let error = client.receive().expect_err("no reply is due");
    let is_end = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset].contains(&error.kind());
    assert!(is_end, "{error}");
}

#[test]
fn all_nodes_know_a_user_and_keep_it_over_restarts_snapshots_and_backups() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--snapshot-log", "100000"]);
    set_user(&mut cluster.nodes[0].resp(), &["alice", "on", ">secret", "~a*", "+@all", "-@admin"]);
    for node in &cluster.nodes {
        let mut alice = log_in(node, "alice", "secret");
        alice.set("a", "1");
        refused(&mut alice, &["SET", "b", "1"], "NOPERM ");
        refused(&mut alice, &["ACL", "LIST"], "NOPERM ");
        refused(&mut Resp::connect(node.port).unwrap(), &["AUTH", "alice", "no"], "WRONGPASS ");
        assert!(!node.log().contains("secret"), "the log shows a password");
    }
    // The log that holds the change goes, and a snapshot keeps the user.
    let mut client = cluster.nodes[2].resp();
    let long = "x".repeat(20_000);
    eventually("there is a snapshot", SOON, || {
        client.set("long", &long);
        (client.info("snapshot_index") != "0").then_some(())
    });
    for node in &mut cluster.nodes {
        node.kill();
    }
    cluster.start_all();
    // A node that serves has its users: nothing but the right password is ever right.
    for node in &cluster.nodes {
        let mut alice = eventually("the node answers", SOON, || {
            let mut client = Resp::connect(node.port).ok()?;
            match client.call(&["AUTH", "alice", "secret"]).ok()? {
                Reply::Error(text) => {
                    assert!(text.starts_with("LOADING "), "{text}");
                    None
                }
                _ => Some(client),
            }
        });
        refused(&mut alice, &["ACL", "LIST"], "NOPERM ");
    }
    cluster.wait_until_ready();
}

#[test]
fn the_connections_of_a_user_follow_its_rights() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let mut admin = cluster.nodes[2].resp();
    for node in &cluster.nodes[..2] {
        set_user(&mut admin, &["bob", "reset", "on", "nopass", "~*", "&news", "+@all"]);
        let [mut idle, mut listener, mut queued] = [0; 3].map(|_| log_in(node, "bob", "any"));
        listener.call(&["SUBSCRIBE", "news"]).unwrap();
        queued.call(&["MULTI"]).unwrap();
        assert!(queued.call(&["SET", "k", "v"]).unwrap() == *"QUEUED");
        set_user(&mut admin, &["bob", "-set", "resetchannels"]);
        // The listener is closed without a word.
        wait_for_end(&mut listener);
        eventually("the right is gone", SOON, || {
            idle.call(&["SET", "k", "v"]).unwrap().error().map(|text| {
                assert_eq!(text, "NOPERM User bob has no permissions to run the 'set' command");
            })
        });
        refused(&mut queued, &["EXEC"], "EXECABORT ");
        let deleted = admin.call(&["ACL", "DELUSER", "bob", "nobody"]).unwrap();
        assert_eq!(deleted, Reply::Integer(1));
        wait_for_end(&mut idle);
        wait_for_end(&mut queued);
    }
}

#[test]
fn a_user_who_was_deleted_while_a_node_was_away_does_not_come_back() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    set_user(&mut cluster.nodes[2].resp(), &["ghost", "on", ">secret", "~*", "&*", "+@all"]);
    log_in(&cluster.nodes[0], "ghost", "secret");
    cluster.nodes[0].kill();
    // The node has much to catch up with before it hears of the end.
    let (mut admin, value) = (cluster.nodes[2].resp(), "x".repeat(10_000));
    let write = |key: usize| vec!["SET".to_owned(), key.to_string(), value.clone()];
    for round in 0..40 {
        let requests: Vec<_> = (round * 100..(round + 1) * 100).map(write).collect();
        admin.pipeline(&requests).unwrap();
    }
    assert_eq!(admin.call(&["ACL", "DELUSER", "ghost"]).unwrap(), Reply::Integer(1));
    cluster.nodes[0].start();
    eventually("the node knows its users", SOON, || {
        let mut client = Resp::connect(cluster.nodes[0].port).ok()?;
        let reply = client.call(&["AUTH", "ghost", "secret"]).ok()?;
        let text = reply.error().expect("the user is deleted");
        text.starts_with("WRONGPASS ").then_some(())
    });
}

#[test]
fn a_new_user_of_the_same_name_inherits_no_connection() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut admin = cluster.nodes[0].resp();
    set_user(&mut admin, &["carl", "on", ">former", "~app:*", "+@read"]);
    let mut former = log_in(&cluster.nodes[0], "carl", "former");
    let lines = ["ACL DELUSER carl", "ACL SETUSER carl on >new ~* +@all"];
    let requests = lines.map(|line| line.split(' ').collect::<Vec<_>>());
    admin.pipeline(&requests).unwrap();
    wait_for_end(&mut former);
}

#[test]
fn a_closed_door_stays_closed_on_a_newcomer_and_after_a_restart() {
    let _shared = shared();
    let mut cluster = Cluster::growing(2, &[]);
    let ports = [0, 1].map(|at| cluster.nodes[at].port);
    cluster.nodes[0].start();
    cluster.nodes[0].wait_until_ready();
    let mut root = cluster.nodes[0].resp();
    set_user(&mut root, &["root", "on", ">door", "~*", "&*", "+@all"]);
    // The user that every connection begins with may only do what a newcomer needs.
    set_user(&mut root, &["default", "resetkeys", "-@all", "+member|join", "+member|founders"]);
    refused(&mut root, &["GET", "k"], "NOPERM ");
    cluster.nodes[1].start();
    let mut intruder = eventually("the newcomer answers", SOON, || Resp::connect(ports[1]).ok());
    eventually("the newcomer has the users", SOON, || {
        let reply = intruder.call(&["CONFIG", "GET", "dir"]).unwrap();
        let text = reply.error().unwrap_or_else(|| panic!("the door was open: {reply:?}"));
        text.starts_with("NOPERM ").then_some(())
    });
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    let mut intruder = eventually("the node answers", SOON, || Resp::connect(ports[0]).ok());
    for _ in 0..100 {
        let reply = intruder.call(&["CONFIG", "GET", "dir"]).unwrap();
        assert!(reply.error().is_some(), "the door was open: {reply:?}");
    }
    // Two nodes have a majority only once both are linked again.
    let mut root = log_in(&cluster.nodes[1], "root", "door");
    eventually("a write is done", SOON, || {
        root.call(&["SET", "k", "v"]).unwrap().is_ok().then_some(())
    });
}
