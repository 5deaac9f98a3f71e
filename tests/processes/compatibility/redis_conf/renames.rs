//! `rename-command` beyond a client's request: in MONITOR, in an AOF, and on both ends of a link.

use super::start;
use crate::common::client::{Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};

const NAMES: [[&str; 2]; 5] =
    [["FLUSHDB", "wipe"], ["XADD", "add"], ["RPUSH", "push"], ["INCR", "up"], ["HSET", "put"]];

/// Redis passes the trim on in a form that no client may send.
const WRITES: [&str; 8] = [
    "SET old 1",
    "wipe",
    "MULTI",
    "push list a b",
    "put hash field 1",
    "EXEC",
    "add stream MAXLEN ~ 5 LIMIT 10 1-1 field 1",
    "up done",
];

fn lines() -> String {
    NAMES.iter().map(|[name, new]| format!("rename-command {name} {new}\n")).collect()
}

fn start_redis(program: &Program, options: &[&str]) -> Redis {
    let flags = NAMES.iter().flat_map(|[name, new]| ["--rename-command", name, new]);
    program.start(&flags.chain(options.iter().copied()).collect::<Vec<_>>())
}

fn write(client: &mut Resp) {
    for line in WRITES {
        assert_eq!(ask(client, line).error(), None, "{line}");
    }
}

#[track_caller]
fn await_writes(client: &mut Resp) {
    eventually("the last write", SOON, || (ask(client, "GET done") == *"1").then_some(()));
    let counts = ["EXISTS old", "LLEN list", "HLEN hash", "XLEN stream"];
    assert_eq!(counts.map(|line| ask(client, line).number().unwrap()), [0, 2, 1, 1]);
}

fn await_field(client: &mut Resp, line: &str) {
    eventually(line, SOON, || ask(client, "INFO").text().contains(line).then_some(()));
}

#[test]
fn monitor_hides_the_passwords_of_renamed_commands() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let names = ["AUTH k1", "HELLO k2", "MIGRATE k3", "ACL k4", "CONFIG k5"];
    let mut monitor =
        start(&mut cluster, &names.map(|it| format!("rename-command {it}\n")).concat());
    assert!(ask(&mut monitor, "MONITOR").is_ok());
    let mut client = cluster.nodes[0].resp();
    for line in [
        "k1 default hunter2",
        "k1 hunter2",
        "k2 2 AUTH default hunter2",
        "k3 127.0.0.1 1 absent 0 1 AUTH hunter2",
        "k4 SETUSER app >hunter2",
        "k5 SET masterauth hunter2",
        "ECHO last",
    ] {
        ask(&mut client, line);
    }
    let mut shown = String::new();
    while !shown.contains("last") {
        shown += &monitor.receive().unwrap().text();
    }
    assert!(shown.contains(r#""k1" "(redacted)""#) && !shown.contains("hunter2"), "{shown}");
}

#[test]
fn an_aof_with_the_new_names_loads() {
    let _shared = shared();
    for program in Program::all() {
        let redis = start_redis(&program, &["--appendonly", "yes", "--appendfsync", "always"]);
        // In the base of the AOF, where only a flush that is recognised reaches it.
        redis.call("SET based 1");
        redis.call("BGREWRITEAOF");
        await_field(&mut redis.resp(), "aof_rewrite_in_progress:0");
        write(&mut redis.resp());
        let mut cluster = Cluster::new(1, &[]);
        let text = format!("dir {:?}\nappendonly yes\n{}", redis.dir.path(), lines());
        let mut client = start(&mut cluster, &text);
        await_writes(&mut client);
        assert_eq!(client.get("based"), None);
    }
}

#[test]
fn a_node_follows_a_source_with_the_same_lines() {
    let _shared = shared();
    for program in Program::all() {
        let source = start_redis(&program, &["--repl-diskless-sync-delay", "0"]);
        let mut cluster = Cluster::new(1, &[]);
        let mut client = start(&mut cluster, &lines());
        assert!(ask(&mut client, &format!("REPLICAOF 127.0.0.1 {}", source.port.number)).is_ok());
        await_field(&mut client, "source_link_status:up");
        write(&mut source.resp());
        await_writes(&mut client);
    }
}

#[test]
fn a_redis_with_the_same_lines_follows_a_node() {
    let _shared = shared();
    for program in Program::all() {
        let mut cluster = Cluster::new(1, &[]);
        let mut client =
            start(&mut cluster, &(lines() + "feed-memory 16mb\nrename-command KEYS ''"));
        assert_eq!(client.info("renamed_commands"), "flushdb,xadd,rpush,incr,hset");
        let replica = start_redis(&program, &[]);
        replica.call(&format!("REPLICAOF 127.0.0.1 {}", cluster.nodes[0].port));
        await_field(&mut replica.resp(), "master_link_status:up");
        write(&mut client);
        await_writes(&mut replica.resp());
    }
}
