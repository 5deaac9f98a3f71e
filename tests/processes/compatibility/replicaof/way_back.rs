//! `nodesync migrate --keep-replica` and `--switch-back`: there and back under load, and the
//! switches that must not happen.

use std::fs;
use std::process::Child;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use super::failovers::start_sentinel;
use super::migrate::{FENCE, address, assert_ends, migrate, proxy_that_holds, replica_of};
use super::psync::FEED;
use super::{AT_ONCE, assert_refused, empty_cluster, field, wait_for};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::tool::{command, output_of, result_of, run};
use crate::common::{Port, SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::compatibility::transfer::sample::say;

/// Writes new keys until its server is fenced, and returns those that were acknowledged.
fn write_until_fenced(mut client: Resp, prefix: &'static str) -> JoinHandle<Vec<String>> {
    thread::spawn(move || {
        let mut acknowledged = Vec::new();
        for key in (0..).map(|number| format!("{prefix}:{number}")) {
            match ask(&mut client, &format!("SET {key} 1")) {
                Reply::Error(text) if text.contains("REPLICAS") || text.contains("READONLY") => {
                    break;
                }
                Reply::Error(_) => {}
                _ => acknowledged.push(key),
            }
            thread::sleep(std::time::Duration::from_millis(2));
        }
        acknowledged
    })
}

#[test]
fn a_team_moves_under_load_loses_the_leader_and_moves_back_without_losing_a_write() {
    let _shared = shared();
    thread::scope(|scope| {
        for program in Program::all() {
            scope.spawn(move || move_there_and_back(&program));
        }
    });
}

fn move_there_and_back(program: &Program) {
    let redis = program.start(&[&AT_ONCE[..], &["--requirepass", "old"]].concat());
    let mut cluster = Cluster::new(3, &[&FEED[..], &["--requirepass", "new"]].concat());
    cluster.nodes.iter_mut().for_each(Node::start);
    let file = cluster.scratch.path().join("password");
    fs::write(&file, "old").unwrap();
    let at_redis = || Resp::connect_as(redis.port.number, Some("old")).unwrap();
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let at_node = |at: usize| Resp::connect_as(ports[at], Some("new")).unwrap();
    let leads = |at: usize| {
        let reply = Resp::connect_as(ports[at], Some("new")).ok()?.call(&["LEADER"]).ok()?;
        (reply.number() == Some(ports[2].into())).then_some(())
    };
    (0..3).for_each(|at| eventually("the highest node leads", SOON, || leads(at)));
    // The leader comes first, so Redis follows the node that is lost.
    let nodes = format!("--node {},{} --requirepass new", ports[2], ports[0]);
    let source =
        format!("--from-redis {} --from-password-file {}", address(&redis), file.display());
    let tool = |flags: &str| -> Child {
        command(&format!("migrate {nodes} {source} --timeout 120 {flags}")).spawn().unwrap()
    };

    let mut writers = vec![write_until_fenced(at_redis(), "before")];
    assert_ends(tool(""), 0, "gave the nodes the source's login");
    assert_ends(tool("--switch --keep-replica"), 0, &format!("follows 127.0.0.1:{}", ports[2]));
    assert_ends(tool("--switch --keep-replica"), 0, &format!("follows 127.0.0.1:{}", ports[2]));
    assert_refused(&mut at_redis(), "SET late 1", "READONLY");

    writers.push(write_until_fenced(at_node(0), "strong"));
    eventually("Redis gets a write", SOON, || at_redis().get("strong:9"));
    cluster.nodes[2].kill();
    eventually("a new leader serves", SOON, || {
        ask(&mut at_node(1), "SET led 1").is_ok().then_some(())
    });
    let mut eventual = at_node(1);
    say(&mut eventual, "CONSISTENCY EVENTUAL");
    writers.push(write_until_fenced(eventual, "eventual"));
    assert_ends(tool("--switch-back"), 0, "switched back in");

    let mut client = at_redis();
    for keys in writers.into_iter().map(|writer| writer.join().unwrap()) {
        let lost: Vec<_> = keys.iter().filter(|key| client.get(key).is_none()).collect();
        assert!(!keys.is_empty() && lost.is_empty(), "of {} writes: {lost:?}", keys.len());
    }
    assert!(ask(&mut client, "SET again 1").is_ok());
    assert_eq!(ask(&mut client, "CONFIG GET masterauth").items()[1].text(), "");
    // The fence is in the log.
    cluster.nodes[2].start();
    eventually("the lost node is fenced too", SOON, || {
        let reply = Resp::connect_as(ports[2], Some("new")).ok()?.call(&["DEL", "led"]).ok()?;
        reply.error()?.starts_with("READONLY").then_some(())
    });
    assert_ends(tool("--switch-back"), 3, "nothing done");
    assert_ends(tool(""), 1, "To migrate anew, first make sure");

    // As after a restart with `replicaof` in its file, and at the node that has missed the switch.
    say(&mut client, &format!("CONFIG SET masterauth new, REPLICAOF 127.0.0.1 {}", ports[2]));
    eventually("the node refuses a full copy", SOON, || {
        field(&mut at_node(2), "redis_replica_error").contains("is fenced").then_some(())
    });
    assert_eq!(client.get("again").unwrap(), "1");
}

#[test]
fn no_switch_replaces_the_data_of_a_redis_that_could_not_follow() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let refused = |redis: &Redis, flags: &[&str], part: &str| {
        let cluster = empty_cluster(1, flags);
        assert_ends(migrate(&cluster.nodes[0], redis, "--switch --keep-replica"), 1, part);
        assert_eq!(redis.call("DEL none"), Reply::Integer(0), "it is a master without a fence");
    };
    let redis = program.start(&AT_ONCE);
    refused(&redis, &[&FEED[..], &["--feature-level", "9"]].concat(), "feature level 10");
    refused(&redis, &[&FEED[..], &["--databases", "20"]].concat(), "fewer than the cluster's 20");

    refused(
        &program.start(&[&AT_ONCE[..], &["--replica-read-only", "no"]].concat()),
        &FEED,
        "would take writes",
    );
    for newer in Program::all().iter().filter(|it| it.is_at_least(8, 0) && !it.is_valkey) {
        // A node takes this server for Redis 7.0.
        let redis = newer.start(&[&AT_ONCE[..], &["--repl-rdb-channel", "no"]].concat());
        redis.call("HSETEX session EX 900 FIELDS 1 f v");
        refused(&redis, &FEED, "a hash has the expiries of its fields");
    }

    // The source does not replicate this write, so the copy differs.
    let cluster = empty_cluster(1, &FEED);
    assert_ends(migrate(&cluster.nodes[0], &redis, ""), 0, "caught up");
    let script = "redis.set_repl(redis.REPL_NONE) redis.call('SET', 'local', 1)";
    redis.resp().call(&["EVAL", script, "0"]).unwrap();
    let tool = migrate(&cluster.nodes[0], &redis, "--switch --keep-replica");
    assert_ends(tool, 1, "not switched: different: 1 key");
    assert_eq!(redis.call("DEL local"), Reply::Integer(1));

    let _sentinel = start_sentinel(&program, &redis, "");
    eventually("the Sentinel listens", SOON, || {
        (redis.call("PUBSUB NUMSUB __sentinel__:hello").items()[1] == Reply::Integer(1))
            .then_some(())
    });
    refused(&redis, &FEED, "SENTINEL REMOVE");
}

#[test]
fn writers_wait_only_for_the_comparison_of_the_keys_that_have_just_changed() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &["--feed-memory", "1mb"]);
    let (node, (held, fences)) = (&cluster.nodes[0], mpsc::channel());
    let proxy = proxy_that_holds(FENCE, redis.port.number, held);
    let script = |code: &str| {
        let reply = redis.resp().call(&["EVAL", code, "0"]).unwrap();
        assert!(reply.error().is_none(), "{reply:?}");
    };
    // The script runs after the passes that writers do not wait for.
    let switch_after = |code: &str| {
        let line = format!("migrate --node {} --from-redis 127.0.0.1:{proxy}", node.port);
        let tool = command(&format!("{line} --switch --keep-replica")).spawn().unwrap();
        let hold = fences.recv_timeout(SOON).unwrap();
        script(code);
        // As a `timeout` would, close the tool's idle connections: all but the first, which fences.
        let clients = redis.call("CLIENT LIST TYPE normal").text();
        for line in clients.lines().skip(1) {
            redis.call(&format!("CLIENT KILL ID {}", &line[3..line.find(' ').unwrap()]));
        }
        redis.call("CONFIG RESETSTAT");
        drop(hold);
        result_of(output_of(tool))
    };
    script("for i = 1, 2000 do redis.call('SET', i, 'v') end");
    script("redis.call('SELECT', 3) redis.call('SET', 'other', 'v')");

    let unreplicated = "redis.set_repl(redis.REPL_NONE) redis.call('SET', 7, 'local')";
    for (writes, place) in [
        ("redis.call('APPEND', 7, '+')", ""),
        ("redis.call('SELECT', 3) redis.call('SET', 7, 'v')", " (database 3)"),
        ("redis.call('SELECT', 5) redis.call('SET', 7, 'v')", " (database 5)"),
        ("redis.call('SELECT', 3) redis.call('FLUSHDB')", " (database 3)"),
        ("for i = 1, 30 do redis.call('SET', 'long', string.rep('x', 99999)) end", ""),
    ] {
        let (code, out, said) = switch_after(&format!("{writes} {unreplicated}"));
        assert!(code == Some(1) && out.starts_with(&format!("7{place}: ")), "{out}{said}");
        let gaps = said.matches("exceed --feed-memory").count();
        assert_eq!(gaps, usize::from(writes.contains("long")), "{said}");
        say(&mut redis.resp(), "SET 7 v, SELECT 3, SET 7 v, SELECT 5, SET 7 v");
    }

    let (code, out, said) = switch_after("redis.call('SET', 1, 'new') redis.call('DEL', 2)");
    assert!(code == Some(0) && out.starts_with("equal: 2002 keys"), "{out}{said}");
    let calls = redis.call("INFO commandstats").text();
    assert!(calls.contains("cmdstat_type:calls=2,") && !calls.contains("cmdstat_scan"), "{calls}");
}

#[test]
fn writers_are_not_stopped_for_a_comparison_that_would_outlast_the_timeout() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let (cluster, (held, scans)) = (empty_cluster(1, &FEED), mpsc::channel());
    let (node, proxy) = (&cluster.nodes[0], proxy_that_holds(b"512\r\n", redis.port.number, held));
    let line = format!("migrate --node {} --from-redis 127.0.0.1:{proxy}", node.port);
    assert_eq!(run(&line).0, Some(0));
    let tool = command(&format!("{line} --switch --keep-replica --timeout 5")).spawn().unwrap();
    let port = redis.port.number;
    // Each pass is slow, and has to scan all keys again.
    thread::spawn(move || {
        for _hold in scans {
            say(&mut Resp::connect_as(port, None).unwrap(), "SET k v, FLUSHALL");
            thread::sleep(std::time::Duration::from_millis(5100));
        }
    });
    assert_ends(tool, 1, "not switched: writers would wait for about");
    assert!(!redis.call("INFO commandstats").text().contains("config|set"));
}

#[test]
fn a_failed_switch_back_lifts_its_fence_and_a_good_one_frees_the_replicas_of_redis() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (redis, cluster) = (program.start(&AT_ONCE), empty_cluster(1, &FEED));
    let (second, node) = (replica_of(&redis, &program, &[]), &cluster.nodes[0]);
    let client = &mut node.resp();
    assert_ends(migrate(node, &redis, "--switch-back"), 1, "has no key to take back");
    assert_ends(migrate(node, &second, "--switch-back"), 1, "no member of the cluster");
    assert_ends(migrate(node, &redis, ""), 0, "caught up");
    assert_ends(migrate(node, &redis, "--switch-back"), 1, "still follows");
    assert_ends(migrate(node, &redis, "--switch --keep-replica"), 0, "switched in");
    assert_ends(migrate(node, &redis, "--switch"), 3, "follows the cluster");

    say(client, "JSON.SET doc $ 1");
    wait_for(node, "redis_replica_error", "ReJSON-RL");
    let tool = migrate(node, &redis, "--switch-back");
    assert_ends(tool, 1, "doc: its type ReJSON-RL is outside Redis's core");
    let (_, out, _) = run(&format!("status --node {}", node.port));
    assert!(out.contains("cannot feed a replica of Redis: '...'"), "{out}");
    say(client, "DEL doc, FT.CREATE docs SCHEMA n TAG");
    redis.wait_for("INFO replication", "master_link_status:up");

    let stray = "CONFIG SET replica-read-only no, SET local 1, CONFIG SET replica-read-only yes";
    say(&mut redis.resp(), stray);
    assert_ends(migrate(node, &redis, "--switch-back"), 1, "not switched: different: 1 key");
    assert_eq!(field(&mut redis.resp(), "role"), "slave");
    say(client, "SET local 1");

    second.wait_for("INFO replication", &field(&mut redis.resp(), "master_replid"));
    assert_ends(migrate(node, &redis, "--switch-back"), 0, "stays behind: 1 index");
    assert_eq!(redis.call("INCR local"), Reply::Integer(2));
    assert_eq!(second.call("CONFIG GET min-replicas-to-write").items()[1].text(), "0");
    assert_refused(client, "EVAL return(redis.call('DEL','local')) 0", "READONLY");
    assert_eq!(client.get("local").unwrap(), "1");
    let (code, out, _) = run(&format!("status --node {}", node.port));
    assert!(code == Some(3) && out.contains(&format!("fenced for {}", address(&redis))), "{out}");
    redis.call(&format!("REPLICAOF 127.0.0.1 {}", node.port));
    assert_ends(migrate(node, &redis, "--switch-back --timeout 2"), 1, "fence has succeeded");
    assert_eq!(redis.resp().get("local").unwrap(), "2");
    redis.call("REPLICAOF NO ONE");
    say(client, "REPLICAOF NO ONE");
    // Both are masters now, and Redis has the newer value.
    assert_ends(migrate(node, &redis, ""), 1, "either side may have the newer writes");
    assert_ends(migrate(node, &redis, "--switch-back"), 1, "only if the cluster has all data");
    say(client, "DEL local");
}

#[test]
fn the_way_back_needs_a_running_redis() {
    let _shared = shared();
    let cluster = empty_cluster(3, &FEED);
    let (port, unused) = (cluster.nodes[0].port, Port::take());
    let tool = |redis: u16, flags: &str| {
        let line = format!("migrate --node {port} --from-redis 127.0.0.1:{redis} {flags}");
        command(&line).spawn().unwrap()
    };
    if let Some(redis) = Redis::start(&[]) {
        say(&mut cluster.nodes[0].resp(), "SET k 1, GET k");
        assert_ends(tool(redis.port.number, "--switch-back"), 1, "is no replica: send it");
        let mut only_client = redis.resp();
        say(&mut only_client, "CONFIG SET maxclients 1");
        let (_, _, said) = result_of(output_of(tool(redis.port.number, "--switch-back")));
        assert!(said.contains("max number") && !said.contains("If it is gone"), "{said}");
    }
    // A follower names a master in its INFO, as a replica does.
    assert_ends(tool(port, "--switch-back"), 1, "is a NodeSync node");
    assert_ends(tool(port, "--switch --keep-replica"), 1, "is a NodeSync node");
    assert_ends(tool(unused.number, "--switch-back"), 74, "If it is gone, start a Redis");
}
