//! A command of `nodesync migrate` that arrives after its run has ended changes nothing.

use std::sync::mpsc;

use rustix::process::Signal;

use super::migrate::{address, assert_ends, migrate, proxy_that_holds};
use super::psync::FEED;
use super::{AT_ONCE, assert_refused, empty_cluster, field};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Node;
use crate::common::tool::{command, output_of, run};
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::Redis;
use crate::compatibility::transfer::sample::say;

#[test]
fn a_revision_survives_a_snapshot_and_refuses_each_late_replicaof() {
    let _shared = shared();
    let mut cluster = empty_cluster(3, &[]);
    let client = &mut cluster.nodes[0].resp();
    let first = ask(client, "REPLICAOF RENEW REVISION 0").number().unwrap();
    say(
        client,
        &format!("REPLICAOF redis 6379 FENCE REVISION {first}, REPLICAOF CHECK REVISION {first}"),
    );
    let second = ask(client, &format!("REPLICAOF RENEW REVISION {first}")).number().unwrap();
    for node in &mut cluster.nodes {
        let file = node.dir.with_extension("backup");
        assert_eq!(run(&format!("backup --node {} {}", node.port, file.display())).0, Some(0));
        eventually("the snapshot", SOON, || {
            (node.info_number("snapshot_index") >= second).then_some(())
        });
    }
    cluster.nodes.iter_mut().for_each(Node::stop);
    cluster.start_all();
    let mut client = eventually("the cluster serves", SOON, || {
        let mut client = Resp::connect(cluster.nodes[1].port).ok()?;
        ask(&mut client, &format!("REPLICAOF CHECK REVISION {second}")).is_ok().then_some(client)
    });
    for late in
        ["NO ONE", "NO ONE FORCE", "RENEW", "CHECK", "a 1", "a 1 COPY", "a 1 KEEP", "a 1 FENCE"]
    {
        let line = format!("REPLICAOF {late} REVISION {first}");
        assert_refused(&mut client, &line, &format!("STALEREVISION {second} "));
    }
    for wrong in ["RENEW REVISION x", "a 1 KEEP", "a 1 COPY", "a REVISION 1", "NO ONE REVISION"] {
        assert_refused(&mut client, &format!("REPLICAOF {wrong}"), "syntax error");
    }
    assert_refused(&mut client, "SET k 1", "READONLY");
    // An operator needs no revision, and ends that of any run.
    say(&mut client, "REPLICAOF NO ONE");
    assert_refused(&mut client, &format!("REPLICAOF a 1 FENCE REVISION {second}"), "STALE");
    say(&mut client, "SET k 1");
}

#[test]
fn a_cluster_without_revisions_switches_there_and_back_with_a_warning() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &["--feature-level=10"]);
    let (node, warning) = (&cluster.nodes[0], "cannot refuse a late command");
    assert_ends(migrate(node, &redis, "--switch --keep-replica"), 0, warning);
    assert_ends(migrate(node, &redis, "--switch-back"), 0, warning);
    assert_eq!(field(&mut node.resp(), "source_revision"), "0");
}

#[test]
fn the_late_fence_of_an_abandoned_switch_back_and_the_late_end_of_a_fence_change_nothing() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(3, &FEED);
    let [live, frozen, _] = &cluster.nodes[..] else { unreachable!() };
    assert_ends(migrate(live, &redis, "--switch --keep-replica"), 0, "switched in");
    let switch_back = |port: u16| {
        let line = format!("migrate --node {port} --from-redis {} --switch-back", address(&redis));
        command(&line).spawn().unwrap()
    };
    // Waits until the node has taken the held command, and has refused it.
    let release = |hold: mpsc::Sender<()>| {
        drop(hold);
        eventually("the late command is refused", SOON, || {
            ask(&mut frozen.resp(), "INFO errorstats")
                .text()
                .contains("STALEREVISION")
                .then_some(())
        });
    };

    let (held, fences) = mpsc::channel();
    let mut tool = switch_back(proxy_that_holds(b"FENCE\r\n$8\r\nREVISION", frozen.port, held));
    let hold = fences.recv_timeout(SOON).unwrap();
    tool.kill().unwrap();
    output_of(tool);
    say(&mut live.resp(), "REPLICAOF NO ONE");
    say(&mut frozen.resp(), "CONFIG RESETSTAT");
    release(hold);
    live.resp().set("k", "1");

    // The comparison fails, so the run wants to lift its fence.
    let stray = |line: &str| {
        format!("CONFIG SET replica-read-only no, {line}, CONFIG SET replica-read-only yes")
    };
    say(&mut redis.resp(), &stray("SET stray 1"));
    let (held, ends) = mpsc::channel();
    let mut tool = switch_back(proxy_that_holds(b"ONE\r\n$8\r\nREVISION", frozen.port, held));
    let hold = ends.recv_timeout(SOON).unwrap();
    tool.kill().unwrap();
    output_of(tool);
    say(&mut redis.resp(), &stray("DEL stray"));
    assert_ends(switch_back(live.port), 0, "switched back in");
    say(&mut frozen.resp(), "CONFIG RESETSTAT");
    release(hold);
    assert_refused(&mut live.resp(), "SET k 2", "READONLY");
    assert_eq!(redis.call("INCR k"), Reply::Integer(2));
}

#[test]
fn a_run_whose_node_freezes_lifts_its_fence_through_another_member() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(3, &FEED);
    let [live, frozen, _] = &cluster.nodes[..] else { unreachable!() };
    assert_ends(migrate(live, &redis, "--switch --keep-replica"), 0, "switched in");
    let (held, fences) = mpsc::channel();
    let proxy = proxy_that_holds(b"FENCE\r\n$8\r\nREVISION", frozen.port, held);
    let line = format!(
        "migrate --node {proxy} --from-redis {} --switch-back --timeout 8",
        address(&redis)
    );
    let tool = command(&line).spawn().unwrap();
    let hold = fences.recv_timeout(SOON).unwrap();
    frozen.signal(Signal::STOP);
    drop((hold, fences));
    assert_ends(tool, 74, "the cluster is not fenced");
    frozen.signal(Signal::CONT);
    eventually("the woken node takes a write", SOON, || {
        ask(&mut frozen.resp(), "SET k 1").is_ok().then_some(())
    });
}

#[test]
fn the_late_command_that_lifts_the_fence_of_redis_is_closed_with_its_connection() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &FEED);
    let (node, (held, lifts)) = (&cluster.nodes[0], mpsc::channel());
    let proxy = proxy_that_holds(b"to-write\r\n$1\r\n0\r\n", redis.port.number, held);
    let line = format!("migrate --node {} --from-redis 127.0.0.1:{proxy}", node.port);
    assert_ends(command(&line).spawn().unwrap(), 0, "caught up");
    // The comparison fails, so the run wants to lift its fence.
    let script = "redis.set_repl(redis.REPL_NONE) redis.call('SET', 'local', 1)";
    redis.resp().call(&["EVAL", script, "0"]).unwrap();
    let mut tool = command(&format!("{line} --switch --keep-replica")).spawn().unwrap();
    let hold = lifts.recv_timeout(SOON).unwrap();
    tool.kill().unwrap();
    output_of(tool);
    assert_ends(command(&format!("{line} --switch")).spawn().unwrap(), 0, "switched in");
    drop(hold);
    eventually("all connections of the tool have ended", SOON, || {
        (redis.call("CLIENT LIST TYPE normal").text().lines().count() == 1).then_some(())
    });
    assert_refused(&mut redis.resp(), "SET k 1", "NOREPLICAS");
}
