//! `maxmemory-quota`: a database that fills its quota costs the others no write and no key.

use serde_json::Value;

use super::eviction::{configure, fill, in_database};
use crate::backups::backup::for_node;
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

const QUOTA: u64 = 200 << 10;

const SIZE_MAX: u64 = QUOTA + QUOTA / 16;

const REFUSAL: &str = "OOM command not allowed when used memory > 'maxmemory-quota' of database 5.";

#[track_caller]
fn await_quotas(node: &Node, quotas: &str) {
    let has_them = || (node.resp().info("maxmemory_quotas") == quotas).then_some(());
    eventually(&format!("{} has {quotas}", node.port), SOON, has_them);
}

/// The size of database 5 in a node's group, with all writes that were answered before.
fn bytes(node: &Node) -> u64 {
    let mut client = node.resp();
    ask(&mut client, "DBSIZE");
    let line = client.info("memory_db5");
    line.split(',').find_map(|part| part.strip_prefix("bytes=")).unwrap().parse().unwrap()
}

#[track_caller]
fn assert_refused(reply: &Reply) {
    assert!(reply.error().is_some_and(|text| text.contains(REFUSAL)), "{reply:?}");
}

/// Sets keys that begin with `prefix` until the quota refuses even a short one.
#[track_caller]
fn fill_up(client: &mut Resp, prefix: &str) {
    let mut replies = (0..1_000)
        .map(|at| client.call(&["SET", &format!("{prefix}{at}"), &"v".repeat(2_000)]).unwrap());
    assert_refused(&replies.find(|reply| !reply.is_ok()).expect("a refusal"));
}

fn transaction(client: &mut Resp, lines: &[&str]) -> Reply {
    assert!(ask(client, "MULTI").is_ok());
    lines.iter().for_each(|line| drop(ask(client, line)));
    ask(client, "EXEC")
}

#[test]
fn a_full_database_refuses_each_kind_of_write_and_names_itself() {
    let _shared = shared();
    let cluster = Cluster::start(3, &["--maxmemory-quota=5:200kb"]);
    cluster.nodes.iter().for_each(|node| await_quotas(node, "0,5:204800"));
    let [mut filler, mut neighbour] = [5, 6].map(|it| in_database(&cluster.nodes[0], it));
    ask(&mut filler, "RPUSH jobs a b");
    fill_up(&mut filler, "k");
    neighbour.set("theirs", "v");
    for line in [
        "INCR n",
        "WITH eventual SET e v",
        "BLMOVE jobs done LEFT LEFT 0",
        "EVAL redis.call('SET',KEYS[1],1) 1 s",
        &format!("SET long {}", "v".repeat(2 << 20)),
    ] {
        assert_refused(&ask(&mut filler, line));
    }
    assert_refused(&transaction(&mut filler, &["GET k0", "INCR n"]));
    for line in [
        "MOVE theirs 5",
        "COPY theirs theirs DB 5",
        "EVAL redis.call('SELECT',5);redis.call('INCR','n') 0",
    ] {
        assert_refused(&ask(&mut neighbour, line));
    }
    assert!(cluster.nodes.iter().all(|node| (QUOTA..=SIZE_MAX).contains(&bytes(node))));
    assert_eq!(filler.info("last_oom_seconds_ago"), "-1", "the node has memory");

    // As at `maxmemory`, a script goes on once it has written, so workers drain their queues.
    let script = "EVAL redis.call('LPOP',KEYS[1]);return(redis.call('INCR',KEYS[2])) 2 jobs n";
    assert_eq!(ask(&mut filler, script).number(), Some(1));
    let keys = ask(&mut filler, "DBSIZE").number();
    configure(&mut neighbour, "maxmemory-quota 5:1kb");
    assert_eq!(ask(&mut filler, "DEL k0").number(), Some(1));
    assert_eq!(ask(&mut filler, "DBSIZE").number(), keys.map(|keys| keys - 1));
    assert!(ask(&mut filler, "FLUSHDB").is_ok());
    filler.set("k", "v");
}

#[test]
fn eventual_writes_stop_at_the_quota_also_without_a_majority() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let mut client = in_database(&cluster.nodes[2], 5);
    configure(&mut client, "maxmemory-quota 5:200kb");
    assert!(ask(&mut client, "CONSISTENCY eventual").is_ok());
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let is_alone = || (cluster.nodes[2].resp().info("raft_quorum_alive") == "no").then_some(());
    eventually("the node is alone", SOON, is_alone);
    let mut set = |at: &u64| client.call(&["SET", &format!("k{at}"), &"v".repeat(2_000)]).unwrap();
    let taken = (0..1_000).take_while(|at| set(at).is_ok()).count() as u64;
    assert!((QUOTA / 4 * 3..QUOTA).contains(&(taken * 2_000)), "{taken}");
    assert_eq!(ask(&mut client, "DEL k0").number(), Some(1));

    cluster.nodes[..2].iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    eventually("the writes drain", SOON, || (bytes(&cluster.nodes[0]) > QUOTA / 2).then_some(()));
    fill_up(&mut client, "more");
}

#[test]
fn a_cache_evicts_only_its_own_keys_and_refuses_no_write_also_after_a_failover() {
    let _shared = shared();
    // Without `maxmemory` only the quota makes the leader evict.
    let mut cluster = Cluster::start(3, &["--maxmemory=0"]);
    let mut neighbour = in_database(&cluster.nodes[0], 6);
    configure(&mut neighbour, "maxmemory-policy allkeys-lru maxmemory-quota 5:200kb");
    fill(&mut neighbour, "oldest-", 300, |_| 1_000);
    let load = |cluster: &Cluster, round: &str| {
        std::thread::scope(|scope| {
            for (node, mode) in [(0, "strong"), (1, "eventual")] {
                let mut client = in_database(&cluster.nodes[node], 5);
                assert!(ask(&mut client, &format!("CONSISTENCY {mode}")).is_ok());
                scope.spawn(move || fill(&mut client, &format!("{round}{mode}"), 500, |_| 1_000));
            }
            let mut client = in_database(&cluster.nodes[0], 5);
            let script = |at| {
                let source = "return(redis.call('SET',KEYS[1],ARGV[1]))";
                ["EVAL", source, "1", &format!("{round}{at}"), &"v".repeat(3_000)].map(String::from)
            };
            let replies = client.pipeline(&Vec::from_iter((0..100).map(|at| script(at).to_vec())));
            assert_eq!(replies.unwrap().iter().find(|reply| !reply.is_ok()), None);
        });
    };
    load(&cluster, "before");
    cluster.nodes[2].kill();
    load(&cluster, "after");
    let mut client = in_database(&cluster.nodes[0], 5);
    // Far more than the evictor keeps free.
    client.set("large", &"v".repeat(150 << 10));
    assert_refused(&ask(&mut client, "SETRANGE larger 300000 x"));
    eventually("the cache fits", SOON, || (bytes(&cluster.nodes[0]) <= QUOTA).then_some(()));
    assert_eq!(ask(&mut neighbour, "DBSIZE").number(), Some(300));
}

#[test]
fn a_quota_holds_in_each_group_and_refuses_no_arriving_slots() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    configure(&mut groups.node(2).resp(), "maxmemory-quota 5:200kb maxmemory-policy noeviction");
    groups.nodes().for_each(|node| await_quotas(node, "0,5:204800"));
    let [lower, upper] = [LOWER, UPPER].map(|slots| format!("{{{}}}", key_in(slots, "tag")));
    let mut client = in_database(groups.node(1), 5);
    fill_up(&mut client, &upper);
    assert_refused(&ask(&mut client, &format!("WITH eventual SET {upper}e v")));
    assert_refused(&ask(&mut client, &format!("EVAL redis.call('INCR',KEYS[1]) 1 {upper}n")));
    assert_refused(&ask(&mut client, &format!("MSET {lower}a 1 {upper}a 1")));
    assert_eq!(client.get(&format!("{lower}a")), None);
    fill_up(&mut client, &lower);

    let (code, page, _) = run(&format!("status --node {} --output json", groups.node(1).port));
    let databases = &serde_json::from_str::<Value>(&page).unwrap()["databases"];
    let fives = databases.as_array().unwrap().iter().filter(|it| it["number"] == 5);
    let fives = fives.map(|it| (it["group"].as_u64(), it["bytes"].as_u64(), it["quota"].as_u64()));
    let expected = [1, 2].map(|it| (Some(it.into()), Some(bytes(groups.node(it))), Some(QUOTA)));
    assert_eq!((code, Vec::from_iter(fives)), (Some(0), expected.into()));

    let keys = ask(&mut client, "DBSIZE").number();
    groups.move_slots(UPPER, 1);
    assert_eq!(ask(&mut client, "DBSIZE").number(), keys);
    assert!(bytes(groups.node(1)) >= 2 * QUOTA);
}

#[test]
fn the_size_of_a_database_is_shown_without_a_quota() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    in_database(node, 5).set("k", &"v".repeat(10_240));
    let bytes = bytes(node);
    assert!((10_240..10_400).contains(&bytes), "{bytes}");
    let metric = format!("nodesync_database_bytes{{db=\"5\"}} {bytes}\n");
    assert!(node.http_response("/metrics").contains(&metric));
    assert!(node.http_response("/api/status").contains(&format!("\"bytes\":{bytes}")));
    let (_, page, _) = run(&format!("status --node {}", node.port));
    let row = ["5", "1", "10.1kb", "-"];
    assert!(page.lines().any(|line| line.split_whitespace().eq(row)), "{page}");
}

#[test]
fn a_malformed_quota_is_refused_by_name_and_so_is_one_below_its_feature_level() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feature-level=10"]);
    let mut client = cluster.nodes[0].resp();
    for (value, reason) in [
        ("5:much", "memory value"),
        ("16:1mb", "no database 16"),
        ("1mb maxmemory-quota 2mb", "duplicate"),
        ("5:1mb", "upgraded"),
    ] {
        let reply = ask(&mut client, &format!("CONFIG SET maxmemory-quota {value}"));
        let error = reply.error().unwrap_or_default();
        assert!(error.contains("'maxmemory-quota'") && error.contains(reason), "{reply:?}");
    }
    configure(&mut client, "maxmemory-quota 0");
    assert_eq!(ask(&mut client, "CONFIG GET maxmemory-quota").items()[1], *"0");
}

#[test]
fn a_restart_and_a_backup_keep_the_quotas_and_an_edited_flag_replaces_them() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start(1, &["--maxmemory-quota=5:1kb"]);
    await_quotas(&cluster.nodes[0], "0,5:1024");
    configure(&mut cluster.nodes[0].resp(), "maxmemory-quota 5:200kb");
    let file = scratch.path().join("backup");
    let backup = format!("backup --node {} {}", cluster.nodes[0].port, file.display());
    assert_eq!(run(&backup).0, Some(0));
    for (flag, quotas) in [
        (Some("--maxmemory-quota=5:1kb"), "0,5:204800"),
        (Some("--maxmemory-quota=6:1kb"), "0,6:1024"),
        (None, "0"),
    ] {
        let node = &mut cluster.nodes[0];
        node.kill();
        node.flags.retain(|flag| !flag.starts_with("--maxmemory-quota"));
        node.flags.extend(flag.map(Into::into));
        node.start();
        node.wait_until_ready();
        await_quotas(node, quotas);
    }
    let mut restored = Cluster::new(1, &[]);
    assert_eq!(for_node(&["restore", file.to_str().unwrap()], &restored.nodes[0]).0, Some(0));
    restored.start_all();
    restored.wait_until_ready();
    assert_eq!(
        ask(&mut restored.nodes[0].resp(), "CONFIG GET maxmemory-quota").items()[1],
        *"0,5:204800"
    );
    fill_up(&mut in_database(&restored.nodes[0], 5), "k");
}
