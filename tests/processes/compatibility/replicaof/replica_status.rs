//! What a node says about its replicas of Redis, and what it answers to `redis-cli` and to a
//! replica that it cannot serve.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::migrate::{address, assert_ends, migrate};
use super::psync::FEED;
use super::{AT_ONCE, assert_refused, empty_cluster, wait_for};
use crate::common::client::{Reply, ask};
use crate::common::cluster::{Cluster, KillOnDrop, Node};
use crate::common::groups::{Groups, UPPER};
use crate::common::tool::{output_of, result_of, run};
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::compatibility::transfer::sample::say;

fn status(node: &Node) -> serde_json::Value {
    serde_json::from_str(&run(&format!("status --output json --node {}", node.port)).1).unwrap()
}

#[test]
fn status_shows_the_lag_of_a_replica_and_warns_when_the_kept_one_has_lost_its_node() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let mut cluster = empty_cluster(3, &FEED);
    let [feeder, other, _] = &mut cluster.nodes[..] else { unreachable!() };
    assert_ends(migrate(feeder, &redis, "--switch --keep-replica"), 0, "switched in");
    let await_lag = |is_wanted: fn(u64) -> bool| {
        eventually("the lag", SOON, || {
            status(other)["redis_replicas"][0]["lag_ms"].as_u64().filter(|lag| is_wanted(*lag))
        })
    };
    await_lag(|lag| lag == 0);
    let (_, page, _) = run(&format!("status --node {}", other.port));
    let line = format!("replica {} of node {}: online, lag 0s\n", address(&redis), feeder.port);
    assert!(page.contains(&line) && !page.contains("kept"), "{page}");

    let pid = Pid::from_child(&redis.process.0);
    kill_process(pid, Signal::STOP).unwrap();
    other.resp().set("k", "1");
    await_lag(|lag| lag > 1_500);
    kill_process(pid, Signal::CONT).unwrap();
    await_lag(|lag| lag == 0);

    feeder.kill();
    eventually("the warning", SOON, || {
        status(other)["conditions"].to_string().contains("redis_replica_gone").then_some(())
    });
}

#[test]
fn only_the_cluster_that_has_kept_a_replica_replaces_its_data() {
    let _shared = shared();
    for program in Program::all() {
        let (redis, mut cluster) = (program.start(&AT_ONCE), empty_cluster(1, &FEED));
        let node = &mut cluster.nodes[0];
        assert_ends(migrate(node, &redis, "--switch --keep-replica"), 0, "switched in");
        node.kill();
        node.start();
        node.wait_until_ready();
        node.resp().set("only", "1");
        redis.wait_for("INFO keyspace", "keys=1");

        node.kill();
        fs::remove_dir_all(&node.dir).unwrap();
        node.start();
        node.wait_until_ready();
        wait_for(node, "redis_replica_error", "the way back of another cluster");
        assert_eq!(redis.call("GET only"), *"1");
        say(&mut redis.resp(), &format!("REPLICAOF NO ONE, REPLICAOF 127.0.0.1 {}", node.port));
        redis.wait_for("INFO replication", "master_link_status:up");
    }
}

#[test]
fn a_replica_is_told_to_wait_without_a_majority_and_a_quiet_link_has_pings() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &FEED);
    // The followers have different front ends.
    for node in &cluster.nodes[..2] {
        let mut replica = node.resp();
        replica.send(&["PSYNC", "?", "-1"]).unwrap();
        // It acknowledges nothing.
        let lines = BufReader::new(replica.stream()).split(b'\n').map(Result::unwrap);
        assert_eq!(lines.filter(|line| line == b"PING\r").take(2).count(), 2);
    }
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let client = &mut cluster.nodes[0].resp();
    assert_refused(client, "PSYNC ? -1", "NOMASTERLINK ");
    say(client, "REPLCONF listening-port 6379");
    assert_refused(client, "SYNC", "a replica uses PSYNC");
}

fn cli(program: &Program) -> Command {
    let mut command = Command::new(program.cli());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn the_cli_of_each_server_shows_the_stream() {
    let _shared = shared();
    let cluster = Cluster::start(1, &FEED);
    let node = &cluster.nodes[0];
    for program in Program::all() {
        let port = node.port.to_string();
        let mut tool = KillOnDrop(cli(&program).args(["-p", &port, "--replica"]).spawn().unwrap());
        let mut said = BufReader::new(tool.0.stderr.take().unwrap()).lines();
        assert!(said.any(|line| line.unwrap().contains("Logging commands")));
        // The tool buffers its output.
        node.resp().set("shown", &"x".repeat(20_000));
        let mut shown = [0; 4_000];
        tool.0.stdout.take().unwrap().read_exact(&mut shown).unwrap();
        assert!(String::from_utf8_lossy(&shown).contains(r#""SET","shown","xxx"#));
        assert_eq!(node.info_number("redis_replicas"), 0);
    }
}

#[test]
fn the_cli_of_each_server_backs_up_each_group_but_no_other_client_gets_a_part() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &[]);
    groups.move_slots(UPPER, 2);
    let client = &mut groups.node(1).resp();
    say(client, "FLUSHALL, SET {a}upper 1, SET {b}lower 1");
    assert_refused(client, "SYNC", "only the keys of its group");
    for program in Program::all() {
        let (dir, node) =
            (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", groups.node(1).port));
        let tool = cli(&program).args(["--cluster", "backup", &node]).arg(dir.path()).spawn();
        let (code, out, said) = result_of(output_of(tool.unwrap()));
        assert_eq!(code, Some(0), "{out}{said}");
        let files = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let keys_of = |file| {
            let own = tempfile::tempdir().unwrap();
            fs::copy(file, own.path().join("dump.rdb")).unwrap();
            Vec::from_iter(
                ask(&mut program.start_in(own, &[]).resp(), "KEYS *")
                    .items()
                    .iter()
                    .map(Reply::text),
            )
        };
        let rdb_files = files.filter(|path| path.extension().is_some_and(|it| it == "rdb"));
        let mut keys = Vec::from_iter(rdb_files.map(keys_of));
        keys.sort();
        assert_eq!(keys, [["{a}upper"], ["{b}lower"]]);
    }
}
