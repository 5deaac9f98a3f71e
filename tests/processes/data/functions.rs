//! Libraries of functions through real nodes: restarts, rivals, groups, limits and transfers. Also
//! HOTKEYS, which needs a real node too.

use std::thread::scope;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::compatibility::redis_twin::start_redis;

/// A library with one function, which has these flags and this body.
fn library(name: &str, function: &str, flags: &str, body: &str) -> String {
    format!(
        "#!lua name={name}\nredis.register_function{{function_name='{function}', \
         flags={{{flags}}}, callback=function(keys, args) {body} end}}"
    )
}

/// A library whose function `edition` writes its key, and returns this number.
fn edition(number: u64) -> String {
    library("lib", "edition", "", &format!("redis.call('set', keys[1], 1) return {number}"))
}

fn load(client: &mut Resp, code: &str) -> Reply {
    client.call(&["FUNCTION", "LOAD", "REPLACE", code]).expect("the node answers")
}

#[track_caller]
fn assert_fails(reply: &Reply, words: &str) {
    assert!(reply.error().is_some_and(|error| error.contains(words)), "{reply:?}");
}

#[test]
fn a_library_is_callable_at_every_node_at_once_and_after_all_were_killed() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    cluster.wait_until_ready();
    let mut clients = [0, 1, 2].map(|at| cluster.nodes[at].resp());
    for number in 0..12 {
        let reads = library("reads", "read", "'no-writes'", &format!("return {number}"));
        assert_eq!(load(&mut clients[number as usize % 3], &edition(number)), *"lib");
        assert_eq!(load(&mut clients[number as usize % 3], &reads), *"reads");
        for client in &mut clients {
            assert_eq!(ask(client, "FCALL_RO read 0").number(), Some(number));
            assert_eq!(ask(client, "FCALL edition 1 k").number(), Some(number));
        }
        // Libraries at three nodes want the same name for a function. One gets it.
        let rival = |(at, client): (usize, &mut Resp)| {
            load(client, &library(&format!("l{number}_{at}"), &format!("f{number}"), "", ""))
        };
        let replies: Vec<Reply> = scope(|scope| {
            let loads = clients.iter_mut().enumerate().map(|it| scope.spawn(move || rival(it)));
            loads.collect::<Vec<_>>().into_iter().map(|load| load.join().unwrap()).collect()
        });
        let is_late = |reply: &&Reply| reply.error().is_some_and(|it| it.contains("already"));
        assert_eq!(replies.iter().filter(is_late).count(), 2, "{replies:?}");
    }
    assert!(ask(&mut clients[0], "FLUSHALL").is_ok());
    let list = ask(&mut clients[0], "FUNCTION LIST WITHCODE");
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        assert_eq!(ask(&mut node.resp(), "FUNCTION LIST WITHCODE"), list);
        assert_eq!(ask(&mut node.resp(), "FCALL edition 1 k").number(), Some(11));
    }
}

#[test]
fn a_library_is_callable_in_both_groups_wherever_it_was_loaded() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &[]);
    groups.first.start_all();
    groups.first.wait_until_ready();
    assert_eq!(load(&mut groups.node(1).resp(), &edition(0)), *"lib");
    groups.start_all();
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    let mut clients = [1, 2].map(|group| groups.node(group).resp());
    let keys = [LOWER, UPPER].map(|slots| key_in(slots, "key"));
    for number in 0..6 {
        for (client, key) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let reply = ask(&mut clients[client], &format!("FCALL edition 1 {}", keys[key]));
            assert_eq!(reply.number(), Some(number), "{reply:?}");
        }
        assert_eq!(load(&mut clients[number as usize % 2], &edition(number + 1)), *"lib");
    }
    // A change of the libraries is in the first group's log, and so must the keys beside it be.
    for line in ["MULTI", "FUNCTION FLUSH", &format!("SET {} 1", keys[1])] {
        ask(&mut clients[1], line);
    }
    assert_fails(&ask(&mut clients[1], "EXEC"), "CROSSSLOT");
    assert!(ask(&mut clients[1], "FUNCTION DELETE lib").is_ok());
    for client in &mut clients {
        assert_fails(&ask(client, &format!("FCALL edition 1 {}", keys[1])), "not found");
    }
}

#[test]
fn functions_keep_to_their_flags_and_limits() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    cluster.wait_until_ready();
    let (mut own, mut other) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
    assert_fails(&load(&mut own, "#!lua name=slow\nwhile true do end"), "LOAD timeout");
    let comment = format!("--[[{}]]", "x".repeat(1_000_000));
    let large = |number| library(&format!("l{number}"), &format!("f{number}"), "", &comment);
    (0..8).for_each(|number| assert_eq!(load(&mut own, &large(number)).error(), None));
    assert_fails(&load(&mut own, &large(8)), "limit reached");
    assert!(ask(&mut own, "FUNCTION FLUSH").is_ok());

    assert!(ask(&mut own, "CONFIG SET script-time-limit 600000").is_ok());
    load(
        &mut own,
        &library("endless", "endless", "", "redis.call('set', 'k', 1) repeat until false"),
    );
    other.send(&["FCALL", "endless", "0"]).unwrap();
    let is_shown =
        || format!("{:?}", ask(&mut own, "FUNCTION STATS")).contains("endless").then_some(());
    eventually("the function runs", SOON, is_shown);
    assert_fails(&ask(&mut own, "SCRIPT KILL"), "NOTBUSY");
    assert!(ask(&mut own, "FUNCTION KILL").is_ok());
    assert_fails(&other.receive().unwrap(), "killed by user");
    assert_eq!(own.get("k"), None);

    load(&mut own, &edition(1));
    load(&mut own, &library("bold", "bold", "'allow-oom'", "return redis.call('set', 'k', 2)"));
    assert!(ask(&mut own, "CONFIG SET maxmemory 1").is_ok());
    eventually("memory is full", SOON, || ask(&mut own, "SET full 1").error().map(drop));
    assert_fails(&ask(&mut own, "FCALL edition 1 k"), "OOM");
    assert_fails(&load(&mut own, &edition(2)), "OOM");
    assert!(ask(&mut own, "FCALL bold 0").is_ok());
    assert!(ask(&mut own, "FUNCTION FLUSH").is_ok());
}

#[test]
fn libraries_go_from_redis_through_snapshots_and_exports() {
    let _shared = shared();
    let Some((_redis, port)) = start_redis(&[]) else { return };
    let (cluster, dir) = (Cluster::start(1, &[]), tempfile::tempdir().unwrap());
    cluster.wait_until_ready();
    let (mut redis, mut client) = (Resp::connect(port.number).unwrap(), cluster.nodes[0].resp());
    assert_eq!(load(&mut redis, &edition(7)), *"lib");
    ask(&mut redis, "RPUSH list a");
    let list = ask(&mut redis, "FUNCTION LIST WITHCODE");
    let [node, redis] = [cluster.nodes[0].port, port.number].map(|it| format!("127.0.0.1:{it}"));
    let file = dir.path().join("export").display().to_string();
    succeed(&["import", "--to", &node, "--from-redis", &redis]);
    for form in ["json", "resp"] {
        assert_eq!(ask(&mut client, "FUNCTION LIST WITHCODE"), list);
        succeed(&["export", "--from", &node, "--form", form, &file]);
        load(&mut client, &edition(8));
        succeed(&["import", "--to", &node, "--keep", &file]);
        assert_eq!(ask(&mut client, "FCALL edition 1 k").number(), Some(8));
        succeed(&["import", "--to", &node, &file]);
        std::fs::remove_file(&file).unwrap();
    }
    assert_eq!(ask(&mut client, "FUNCTION LIST WITHCODE"), list);
}

#[track_caller]
fn succeed(args: &[&str]) {
    let (code, _, errors) = run(&args.join(" "));
    assert_eq!(code, Some(0), "{args:?}: {errors}");
}

#[test]
fn hot_keys_are_those_that_the_clients_of_a_node_use_most() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    cluster.wait_until_ready();
    let (mut admin, mut client) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
    client.set("hot", "1");
    assert_eq!(ask(&mut admin, "HOTKEYS GET"), Reply::Nil);
    assert!(ask(&mut admin, "HOTKEYS START METRICS 2 CPU NET COUNT 2").is_ok());
    client.pipeline(&vec![vec!["GET", "hot"]; 10]).unwrap();
    for line in ["SET warm 1", "GET", "SPUBLISH channel-with-a-long-name 1", "GET a"] {
        ask(&mut client, line);
    }
    assert!(ask(&mut admin, "HOTKEYS STOP").is_ok());
    client.get("hot");
    let report = ask(&mut admin, "HOTKEYS GET");
    let by_bytes = report.items()[0].items().last().unwrap();
    // The same bytes as in Redis: requests and replies.
    assert_eq!(format!("{by_bytes:?}"), r#"["hot", :290, "warm", :35]"#);
}
