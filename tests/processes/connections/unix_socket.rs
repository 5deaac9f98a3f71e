//! `--unixsocket`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, run_to_end};
use crate::common::{Port, SOON, eventually, shared};
use crate::groups::{assert_error, expect};
use crate::security::tls::{Authority, flags};

#[test]
fn both_front_ends_serve_it_with_a_password_and_without_tls() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let sentinel = Port::take();
        let port = sentinel.number.to_string();
        let more = ["--io", io, "--tls-only=yes", "--sentinel-port", &port, "--unixsocketperm=660"];
        let mut cluster = Cluster::new(1, &more);
        let (dir, node) = (cluster.scratch.path(), &mut cluster.nodes[0]);
        let path = dir.join("socket");
        let name = path.display();
        node.flags.extend(flags(&Authority::new(dir, "ca").issue(dir, "node")));
        node.flags.extend([format!("--unixsocket={name}"), "--requirepass=secret".into()]);
        node.start();
        let [mut client, mut waiter, mut monitor] = [(); 3].map(|()| {
            let mut client = eventually("it listens", SOON, || Resp::connect_unix(&path).ok());
            assert_error(&ask(&mut client, "GET key"), &["NOAUTH"]);
            expect(&mut client, "AUTH secret", "+OK");
            client
        });
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
        let long = "x".repeat(3 << 20);
        eventually("it serves", SOON, || ask(&mut client, "SET key 1").is_ok().then_some(()));
        client.set("long", &long);
        let replies = client.pipeline(&vec![vec!["GET", "long"]; 5]).unwrap();
        assert!(replies.iter().all(|reply| reply.text() == long));
        waiter.send(&["BLPOP", "jobs", "0"]).unwrap();
        eventually("it waits", SOON, || (client.info("blocked_clients") == "1").then_some(()));
        expect(&mut client, "RPUSH jobs one", ":1");
        assert_eq!(waiter.receive().unwrap().items()[1].text(), "one");

        let line = ask(&mut client, "CLIENT INFO").text();
        assert!(line.contains(&format!(" addr={name}:0 laddr={name}:0 ")), "{line}");
        assert!(line.contains(" flags=U "), "{line}");
        expect(&mut monitor, "MONITOR", "+OK");
        ask(&mut client, "GET key");
        assert!(monitor.receive().unwrap().text().contains(&format!("[0 unix:{name}]")));
        expect(&mut client, &format!("CLIENT KILL ADDR {name}:0"), ":2");
        assert!(waiter.receive().is_err());
        node.stop();
        assert!(!path.exists());
    }
}

#[test]
fn a_start_replaces_only_a_stale_socket() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("socket");
    let flags = ["--unixsocket", path.to_str().unwrap()];
    let refused = |why: &str| {
        let other = Cluster::new(1, &flags);
        let (code, errors) = run_to_end(other.nodes[0].command(), SOON);
        assert!(code == Some(74) && errors.contains(why), "{code:?} {errors}");
    };
    let mut cluster = Cluster::start(1, &flags);
    cluster.nodes[0].kill();
    assert!(path.exists());
    cluster.start_all();
    cluster.wait_until_ready();
    refused("another process listens");
    expect(&mut Resp::connect_unix(&path).unwrap(), "PING", "+PONG");

    fs::remove_file(&path).unwrap();
    fs::write(&path, "notes").unwrap();
    cluster.nodes[0].stop();
    refused("not a socket");
    assert_eq!(fs::read_to_string(&path).unwrap(), "notes");
}
