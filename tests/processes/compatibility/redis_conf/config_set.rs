//! The lines of a redis.conf, sent by CONFIG SET.

use super::start;
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::Program;

/// The ends of the names of directives that have an effect, but only at a node's start.
const AT_THE_START: [&str; 10] = [
    "announce-hostname",
    "announce-ip",
    "endpoint-type",
    "io-threads",
    "log-format",
    "port",
    "protected-mode",
    "proto-max-bulk-len",
    "tls-cluster",
    "tls-protocols",
];

#[test]
fn a_node_takes_each_value_that_a_server_shows_and_takes() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let mut node = start(&mut cluster, "");
    for program in Program::all() {
        let redis = program.start(&[]);
        let (mut theirs, mut refused, mut taken) = (redis.resp(), Vec::new(), 0);
        for pair in redis.call("CONFIG GET *").items().chunks(2) {
            let (name, value) = (pair[0].text(), pair[1].text());
            let words = ["CONFIG", "SET", &name, &value];
            if AT_THE_START.iter().any(|end| name.ends_with(end))
                || !theirs.call(&words).unwrap().is_ok()
            {
                continue;
            }
            match node.call(&words).unwrap().error() {
                Some(error) => refused.push(format!("{name} {value:?}: {error}")),
                None => taken += 1,
            }
        }
        assert!(
            refused.is_empty() && taken > 100,
            "{taken} taken by {}: {refused:#?}",
            program.path
        );
    }
}

#[test]
fn a_directive_is_taken_or_refused_as_in_the_file() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let mut client = start(&mut cluster, "");
    for (change, name, shown) in [
        ("TCP-Keepalive 60", "tcp-keepalive", "60"),
        ("min-replicas-to-write 0", "min-replicas-to-write", "0"),
        ("primaryuser ann", "masteruser", "ann"),
        ("proto-max-bulk-len 16mb", "proto-max-bulk-len", "16777216"),
        ("replica-priority 0", "replica-priority", "0"),
        // Every write is still on disk before its reply.
        ("appendonly no", "appendonly", "yes"),
        ("appendfsync everysec", "appendfsync", "always"),
    ] {
        assert_eq!(ask(&mut client, &format!("CONFIG SET {change}")), *"OK", "{change}");
        assert_eq!(ask(&mut client, &format!("CONFIG GET {name}")).items()[1], *shown, "{change}");
    }
    eventually("the warning", SOON, || {
        cluster.nodes[0].log().contains("replica-priority has no effect").then_some(())
    });
    let long = "x".repeat(300);
    for ([name, value], reason) in [
        (["min-replicas-to-write", "1"], "each write waits for a majority"),
        (["proto-max-bulk-len", "1gb"], "immutable"),
        (["replicaof", "no one"], "immutable"),
        (["daemonize", "yes"], "immutable"),
        (["dbfilename", "other.rdb"], "immutable"),
        (["dir", "/"], "immutable"),
        (["tls-port", "1"], "immutable"),
        (["syslog-ident", &long], "at most 256 bytes"),
    ] {
        let reply = client.call(&["CONFIG", "SET", "tcp-keepalive", "1", name, value]).unwrap();
        assert!(reply.error().is_some_and(|text| text.contains(reason)), "{name}: {reply:?}");
    }
    assert_eq!(ask(&mut client, "CONFIG GET tcp-keepalive").items()[1], *"60");
}
