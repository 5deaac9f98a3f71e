//! Eviction: the policy of each database, caches under load, and their hit rate beside Redis's.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;

use nodesync::rng::Rng;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, UPPER};
use crate::common::{SOON, busy, eventually, shared, skip};
use crate::compatibility::real_redis::Program;
use crate::groups::assert_error;

fn number(client: &mut Resp, field: &str) -> u64 {
    client.info(field).parse().unwrap()
}

pub(super) fn in_database(node: &Node, database: u8) -> Resp {
    let mut client = node.resp();
    assert!(ask(&mut client, &format!("SELECT {database}")).is_ok());
    client
}

#[track_caller]
pub(super) fn configure(client: &mut Resp, settings: &str) {
    let reply = ask(client, &format!("CONFIG SET {settings}"));
    assert!(reply.is_ok(), "{settings}: {reply:?}");
}

#[track_caller]
fn await_policies(node: &Node, policies: &str) {
    let has_them = || (node.resp().info("maxmemory_policies") == policies).then_some(());
    eventually(&format!("{} has {policies}", node.port), SOON, has_them);
}

/// Sets `count` keys in pipelines. Each must succeed.
#[track_caller]
pub(super) fn fill(client: &mut Resp, prefix: &str, count: usize, len: impl Fn(usize) -> usize) {
    let set = |at| vec!["SET".to_owned(), format!("{prefix}{at}"), "v".repeat(len(at))];
    for first in (0..count).step_by(100) {
        let sets: Vec<_> = (first..count.min(first + 100)).map(set).collect();
        let replies = client.pipeline(&sets).unwrap();
        assert_eq!(replies.iter().find(|reply| !reply.is_ok()), None, "{prefix}{first}");
    }
}

#[test]
fn a_cluster_has_one_policy_for_each_database_and_a_flag_that_differs_is_loud() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes[0].flags.push("--maxmemory-policy=5:allkeys-lru".into());
    cluster.start_all();
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        await_policies(node, "noeviction,5:allkeys-lru");
        for (database, policy) in [(5, "allkeys-lru"), (3, "noeviction")] {
            let mut client = in_database(node, database);
            assert_eq!(client.info("maxmemory_policy"), policy);
            assert_eq!(ask(&mut client, "CONFIG GET maxmemory-policy").items()[1], *policy);
            assert_eq!(client.info("maxmemory_policy_flag_ignored"), "no");
        }
    }
    let mut client = cluster.nodes[1].resp();
    for (settings, reason) in [
        ("maxmemory-policy lru", "must be one of the following"),
        ("maxmemory-policy 16:allkeys-lru", "no database 16"),
        ("maxmemory-policy allkeys-lru maxmemory-policy noeviction", "duplicate"),
        ("maxmemory-policy allkeys-lru hz 0", "between"),
    ] {
        let reply = ask(&mut client, &format!("CONFIG SET {settings}"));
        assert!(reply.error().is_some_and(|text| text.contains(reason)), "{reply:?}");
    }
    let transaction = ["MULTI", "CONFIG SET maxmemory-policy 6:volatile-ttl hz 20", "EXEC"];
    let [.., exec] = transaction.map(|line| ask(&mut client, line));
    assert!(exec.items()[0].is_ok() && client.info("hz") == "20", "{exec:?}");

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.start_all();
    cluster.wait_until_ready();
    let policies = "noeviction,5:allkeys-lru,6:volatile-ttl";
    cluster.nodes.iter().for_each(|node| await_policies(node, policies));
    assert_eq!(cluster.nodes[0].resp().info("maxmemory_policy_flag_ignored"), "yes");
    let warning = format!("is ignored: the cluster has {policies}");
    eventually("a warning", SOON, || cluster.nodes[0].log().contains(&warning).then_some(()));
}

#[test]
fn below_its_feature_level_only_noeviction_is_accepted() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feature-level", "7"]);
    let mut client = cluster.nodes[0].resp();
    configure(&mut client, "maxmemory-policy noeviction");
    let reply = ask(&mut client, "CONFIG SET maxmemory-policy allkeys-lru");
    assert!(reply.error().is_some_and(|text| text.contains("upgraded")), "{reply:?}");
    let reply = ask(&mut client, "OBJECT FREQ ready");
    assert!(reply.error().is_some_and(|text| text.contains("LFU")), "{reply:?}");
}

#[test]
fn a_cache_under_full_load_sees_no_oom_also_after_a_failover() {
    let _busy = busy();
    let mut cluster = Cluster::start(3, &["--maxmemory", "24mb"]);
    // A follower is fuller than the leader.
    configure(&mut cluster.nodes[0].resp(), "maxmemory 8mb maxmemory-policy 5:allkeys-lru");
    fill(&mut in_database(&cluster.nodes[0], 3), "job-", 500, |_| 1_000);
    let load = |cluster: &Cluster, round: &str| {
        std::thread::scope(|scope| {
            for (node, mode) in [(0, "strong"), (1, "strong"), (0, "eventual"), (1, "eventual")] {
                let mut client = in_database(&cluster.nodes[node], 5);
                assert!(ask(&mut client, &format!("CONSISTENCY {mode}")).is_ok());
                let prefix = format!("{round}-{node}-{mode}-");
                let len = |at| [10, 300, 9_000][at % 3] + usize::from(at % 500 == 0) * 500_000;
                scope.spawn(move || fill(&mut client, &prefix, 1_500, len));
            }
        });
    };
    load(&cluster, "before");
    cluster.nodes[2].kill();
    load(&cluster, "after");
    // Far more than the evictor keeps free.
    in_database(&cluster.nodes[1], 5).set("large", &"v".repeat(2 << 20));
    for node in &cluster.nodes[..2] {
        let mut client = in_database(node, 3);
        assert_eq!(ask(&mut client, "DBSIZE").number(), Some(500));
        assert!(number(&mut client, "evicted_keys") > 6_000);
        assert!(number(&mut client, "used_memory_dataset") < 8 << 20);
        assert!(!node.log().contains("Memory is full"));
    }
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    eventually("all nodes have the same keys", SOON, || {
        let keys = |node| ask(&mut in_database(node, 5), "KEYS *");
        let keys: Vec<Reply> = cluster.nodes.iter().map(keys).collect();
        keys.iter().all(|own| *own == keys[0]).then_some(())
    });
}

#[test]
fn tombstones_do_not_fill_a_cache_of_small_values_while_a_node_is_dead() {
    let _busy = busy();
    let mut cluster = Cluster::start(3, &["--maxmemory=1mb", "--maxmemory-policy=allkeys-random"]);
    await_policies(&cluster.nodes[1], "allkeys-random");
    cluster.nodes[0].kill();
    let mut client = cluster.nodes[1].resp();
    // The memory holds 13,000 keys, or 15,000 tombstones.
    fill(&mut client, "", 40_000, |_| 1);
    let (keys, tombstones) = (ask(&mut client, "DBSIZE"), number(&mut client, "tombstones"));
    assert!(keys.number() > Some(6_000) && tombstones < 15_000, "{keys:?} and {tombstones}");
    // The purge waits for the next heartbeat of each live member.
    eventually("tombstones go", SOON, || (number(&mut client, "tombstones") < 3_000).then_some(()));
}

#[test]
fn a_full_node_refuses_writes_once_nothing_is_left_to_evict() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory=2mb", "--maxmemory-policy=volatile-lru"]);
    await_policies(&cluster.nodes[0], "volatile-lru");
    let (mut client, value) = (cluster.nodes[0].resp(), "v".repeat(50_000));
    for at in 0..10 {
        assert!(ask(&mut client, &format!("SET volatile-{at} {value} EX 1000")).is_ok());
    }
    // Judge the first refusal: a snapshot may free enough of the log for a second attempt.
    let set = |at: usize| (at, ask(&mut client, &format!("SET kept-{at} {value}")));
    let (kept, refusal) = (0..60).map(set).find(|(_, reply)| !reply.is_ok()).expect("a refusal");
    assert!(refusal.error().is_some_and(|text| text.starts_with("OOM")), "{kept}: {refusal:?}");
    assert_eq!(ask(&mut client, "KEYS kept-*").items().len(), kept);
    assert_eq!(number(&mut client, "evicted_keys"), 10);
    // A value that can never fit evicts nothing.
    configure(&mut client, "maxmemory 4mb maxmemory-policy allkeys-lru");
    let reply = client.call(&["SET", "huge", &"v".repeat(3 << 20)]).unwrap();
    assert!(reply.error().is_some_and(|text| text.starts_with("OOM")), "{reply:?}");
    assert_eq!(number(&mut client, "evicted_keys"), 10);
}

#[test]
fn a_policy_that_comes_with_a_higher_bound_evicts_nothing_for_the_old_one() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    // The leader applies the policy before this follower has its answer.
    let [mut client, mut leader] = [0, 2].map(|at| cluster.nodes[at].resp());
    fill(&mut client, "key-", 100, |_| 10_000);
    // The evictor seldom looks at the very moment between the two changes.
    for _ in 0..300 {
        configure(&mut leader, "maxmemory-policy noeviction");
        configure(&mut client, "maxmemory 500kb");
        assert_eq!(number(&mut leader, "evicted_keys"), 0);
        let is_full = || (leader.info("maxmemory_reached") == "yes").then_some(());
        eventually("the leader hears of the low bound", SOON, is_full);
        configure(&mut client, "maxmemory 64mb maxmemory-policy allkeys-lru");
    }
    assert_eq!(ask(&mut client, "KEYS key-*").items().len(), 100);
    // A refused policy takes the higher bound back.
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let is_refused = |reply: Reply| reply.error().is_some_and(|text| text.contains("quorum not"));
    eventually("the quorum is lost", SOON, || is_refused(ask(&mut client, "DEL a")).then_some(()));
    assert!(is_refused(ask(&mut client, "CONFIG SET maxmemory 0 maxmemory-policy allkeys-lfu")));
    assert_eq!(number(&mut client, "maxmemory"), 64 << 20);
}

#[test]
fn an_eviction_reaches_listeners_caches_changes_and_metrics() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feed-memory", "64kb"]);
    let node = &cluster.nodes[0];
    let (mut client, mut listener) = (in_database(node, 2), node.resp());
    configure(&mut client, "notify-keyspace-events Ee maxmemory-policy 2:allkeys-lrm");
    client.set("victim", &"v".repeat(100_000));
    let id = ask(&mut listener, "CLIENT ID").number().unwrap();
    ask(&mut listener, "SUBSCRIBE __keyevent@2__:evicted");
    ask(&mut listener, "SUBSCRIBE __redis__:invalidate");
    assert!(ask(&mut client, &format!("CLIENT TRACKING ON REDIRECT {id}")).is_ok());
    assert!(client.get("victim").is_some());
    let since = ask(&mut client, "CHANGES SINCE $").items()[0].number().unwrap();
    configure(&mut client, "maxmemory 80kb");
    let heard = [(); 2].map(|()| format!("{:?}", listener.receive().unwrap()));
    let expected = [
        r#"["message", "__redis__:invalidate", ["victim"]]"#,
        r#"["message", "__keyevent@2__:evicted", "victim"]"#,
    ];
    assert_eq!(heard, expected);
    let changes = ask(&mut client, &format!("CHANGES SINCE {since} BLOCK 9000 COMMANDS"));
    let change = format!("{:?}", &changes.items()[1].items()[0].items()[1..]);
    assert_eq!(change, r#"["evicted", "victim", [["DEL", "victim"]]]"#);
    let mut scraper = Resp::connect(node.port).unwrap();
    scraper.send_bytes(b"GET /metrics HTTP/1.1\r\nHost: n\r\nConnection: close\r\n\r\n").unwrap();
    let metrics = io::read_to_string(scraper.stream()).unwrap();
    assert!(metrics.contains("\nnodesync_keys_evicted_total 1\n"), "{metrics}");
}

#[test]
fn every_node_knows_the_reads_at_all_nodes() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let [mut reader, mut other, mut leader] = [0, 1, 2].map(|at| cluster.nodes[at].resp());
    configure(&mut reader, "maxmemory-policy allkeys-lfu");
    ["hot", "cold", "touched", "scripted"].into_iter().for_each(|key| reader.set(key, "v"));
    let frequency = |client: &mut Resp, key| ask(client, &format!("OBJECT FREQ {key}")).number();
    let idle = |client: &mut Resp, key| ask(client, &format!("OBJECT IDLETIME {key}")).number();
    eventually("a key is idle", SOON, || (idle(&mut leader, "touched") > Some(0)).then_some(()));
    assert!(ask(&mut other, "CLIENT NO-TOUCH ON").is_ok() && other.get("cold").is_some());
    reader.pipeline(&vec![vec!["GET", "hot"]; 1_000]).unwrap();
    reader.call(&["EVAL", "return redis.call('GET', KEYS[1])", "1", "scripted"]).unwrap();
    assert_eq!(ask(&mut reader, "TOUCH touched missing").number(), Some(1));
    for client in [&mut other, &mut leader] {
        // A frequency decays at each full minute, so compare with a key of the same age.
        eventually("the hints arrive", SOON, || {
            let cold = frequency(client, "cold");
            let is_known = ["touched", "scripted"].iter().all(|key| frequency(client, key) > cold);
            (is_known && idle(client, "touched") < idle(client, "cold")).then_some(())
        });
        assert!(frequency(client, "hot") > Some(12) && frequency(client, "cold") <= Some(5));
    }
    let port = cluster.nodes[2].port.to_string();
    let Ok(output) = Command::new("redis-cli").args(["-p", &port, "--hotkeys"]).output() else {
        return skip("redis-cli");
    };
    let text = String::from_utf8_lossy(&output.stdout);
    let hottest = text.lines().find(|line| line.starts_with("hot key found"));
    assert!(hottest.is_some_and(|line| line.contains("hot\"")), "{text}");
}

#[test]
fn all_groups_have_the_policy_and_each_evicts_for_itself() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &["--maxmemory", "2mb"]);
    groups.first.nodes[0].flags.push("--maxmemory-policy=1:allkeys-lru".into());
    groups.second.nodes[0].flags.push("--feature-level=7".into());
    groups.start_all();
    groups.wait_until_ready();
    await_policies(groups.node(1), "noeviction,1:allkeys-lru");
    assert_eq!(groups.node(2).resp().info("maxmemory_policies"), "noeviction");
    // The second group gets the policy once it is upgraded.
    let upgraded = &mut groups.second.nodes[0];
    upgraded.stop();
    upgraded.flags.pop();
    upgraded.start();
    groups.wait_until_ready();
    await_policies(groups.node(2), "noeviction,1:allkeys-lru");
    configure(&mut groups.node(2).resp(), "maxmemory-policy allkeys-lfu");
    groups.nodes().for_each(|node| await_policies(node, "allkeys-lfu"));
    groups.move_slots(crate::common::groups::UPPER, 2);
    let mut client = groups.node(1).resp();
    let hot = groups.key_of(2, "hot");
    client.set(&hot, "v");
    client.pipeline(&vec![vec!["GET", &hot]; 100]).unwrap();
    fill(&mut client, "key-", 5_000, |_| 1_500);
    assert!(groups.nodes().all(|node| number(&mut node.resp(), "evicted_keys") > 1_000));
    assert!(ask(&mut client, &format!("OBJECT FREQ {hot}")).number() > Some(5));
}

/// The keys of the Zipf load, and its requests. The first third only warms the cache.
const ZIPF_KEYS: usize = 20_000;
const ZIPF_REQUESTS: usize = 90_000;
const ZIPF_PIPELINE: usize = 100;
const ZIPF_VALUE_LEN: usize = 200;

/// Requests for keys whose chances are 1/1, 1/2, 1/3 and so on.
fn zipf_load() -> Vec<usize> {
    let add = |sum: &mut f64, rank| {
        *sum += 1.0 / rank as f64;
        Some(*sum)
    };
    let (sums, mut rng): (Vec<f64>, _) = ((1..=ZIPF_KEYS).scan(0.0, add).collect(), Rng::new(41));
    let mut chance = || rng.below(1 << 32) as f64 / (1_u64 << 32) as f64 * sums[ZIPF_KEYS - 1];
    (0..ZIPF_REQUESTS).map(|_| chance()).map(|it| sums.partition_point(|sum| *sum < it)).collect()
}

/// The hit rate in percent. `misses` reads a pipeline of keys, and stores and returns the missing.
fn hit_rate(load: &[usize], mut misses: impl FnMut(&[usize]) -> usize) -> f64 {
    let missed: Vec<usize> = load.chunks(ZIPF_PIPELINE).map(&mut misses).collect();
    let warm = &missed[missed.len() / 3..];
    100.0 - 100.0 * warm.iter().sum::<usize>() as f64 / (warm.len() * ZIPF_PIPELINE) as f64
}

/// The hit rate of a server whose clients take turns, and its mean number of keys once it is warm.
fn measure(load: &[usize], clients: &mut [Resp]) -> (f64, u64) {
    let (value, mut sizes) = ("v".repeat(ZIPF_VALUE_LEN), Vec::new());
    let rate = hit_rate(load, |keys| {
        let client = &mut clients[sizes.len() % clients.len()];
        let names: Vec<String> = keys.iter().map(|key| format!("key-{key:05}")).collect();
        let mut reads: Vec<_> = names.iter().map(|name| vec!["GET", name]).collect();
        reads.push(vec!["DBSIZE"]);
        let replies = client.pipeline(&reads).unwrap();
        sizes.push(replies[keys.len()].number().unwrap());
        let missing = names.iter().zip(replies).filter(|(_, reply)| *reply == Reply::Nil);
        let sets: Vec<_> = missing.map(|(name, _)| vec!["SET", name, &value]).collect();
        assert!(client.pipeline(&sets).unwrap().iter().all(Reply::is_ok));
        sets.len()
    });
    let warm = &sizes[sizes.len() / 3..];
    (rate, warm.iter().sum::<u64>() / warm.len() as u64)
}

/// The hit rate of an exact LRU cache. Redis's own clock counts seconds, and in so short a test it
/// stays below this.
fn exact_lru(load: &[usize], keys_max: u64) -> f64 {
    let (mut used_at, mut by_time, mut time) = (BTreeMap::new(), BTreeMap::new(), 0);
    hit_rate(load, |keys| {
        let misses = keys.iter().filter(|key| !used_at.contains_key(*key)).count();
        for key in keys {
            time += 1;
            used_at.insert(*key, time).map(|before| by_time.remove(&before));
            by_time.insert(time, *key);
        }
        while by_time.len() as u64 > keys_max {
            used_at.remove(&by_time.pop_first().unwrap().1);
        }
        misses
    })
}

/// The hit rate of a Redis that has memory for about so many keys, and their real number.
fn measure_redis(program: &Program, load: &[usize], policy: &str, keys: u64) -> (f64, u64) {
    let redis = program.start(&["--maxmemory-policy", policy]);
    let mut client = redis.resp();
    // Its buffers and tables count too, so the limit is corrected until the keys agree.
    let (mut bound, mut result) = (number(&mut client, "used_memory") + keys * 330, (0.0, 0));
    for _ in 0..8 {
        configure(&mut client, &format!("maxmemory {bound}"));
        ask(&mut client, "FLUSHALL");
        result = measure(load, std::slice::from_mut(&mut client));
        let own = result.1;
        if own.abs_diff(keys) < keys / 50 {
            break;
        }
        bound = bound + keys * 300 - own * 300;
    }
    result
}

#[test]
#[ignore = "long: .ci/release"]
fn the_hit_rate_is_that_of_redis_also_if_only_followers_are_read() {
    let _busy = busy();
    let (load, cluster) = (zipf_load(), Cluster::start(3, &["--maxmemory", "1mb"]));
    let programs = Program::all();
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        for (place, nodes) in [("leader", &cluster.nodes[2..]), ("followers", &cluster.nodes[..2])]
        {
            let mut clients: Vec<Resp> = nodes.iter().map(Node::resp).collect();
            configure(&mut clients[0], &format!("maxmemory-policy {policy}"));
            assert!(ask(&mut clients[0], "FLUSHALL").is_ok());
            let (own, keys) = measure(&load, &mut clients);
            let exact = exact_lru(&load, keys);
            for program in &programs {
                let (redis, redis_keys) = measure_redis(program, &load, policy, keys);
                let figures = format!(
                    "{policy} at the {place}: {own:.1} % with {keys} keys; server {} {redis:.1} % \
                     with {redis_keys}; exact LRU {exact:.1} %",
                    program.version
                );
                println!("{figures}");
                assert!(redis_keys.abs_diff(keys) < keys / 20, "{figures}");
                assert!(own > redis.max(exact) - 2.0, "{figures}");
            }
        }
    }
}

/// Adds 50 MB by one pipeline of short commands. Each must be done once, and in its turn.
#[track_caller]
fn set_bits(node: &Node, tag: &str) {
    let mut lines = Vec::new();
    for at in 0..100 {
        // Only keys with an expiry are evicted, so the counter stays.
        let key = format!("{{{tag}}}{at}");
        lines.extend([format!("SETBIT {key} 4000000 1"), format!("EXPIRE {key} 1000")]);
        lines.push(format!("INCR {tag}"));
    }
    let requests: Vec<Vec<_>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    for (replies, count) in node.resp().pipeline(&requests).unwrap().chunks(3).zip(1..) {
        assert_eq!(replies, [0, 1, count].map(Reply::Integer));
    }
}

const SMALL_CACHE: [&str; 4] = ["--maxmemory", "8mb", "--maxmemory-policy", "volatile-lru"];

#[test]
fn a_pipeline_that_outruns_eviction_waits_for_it() {
    let _shared = shared();
    let cluster = Cluster::start(3, &SMALL_CACHE);
    cluster.nodes.iter().for_each(|node| await_policies(node, "volatile-lru"));
    std::thread::scope(|scope| {
        for (at, node) in cluster.nodes.iter().enumerate() {
            scope.spawn(move || set_bits(node, &at.to_string()));
        }
    });
    // A node that counts as full for a moment refuses only the writes of that moment.
    for node in &cluster.nodes {
        assert!(!node.log().contains("Memory is full"), "at {}", node.port);
    }
    // Without keys to evict, only the commands that add data are refused.
    let keys: Vec<String> = (0..100).map(|at| format!("lasting-{at}")).collect();
    let mut requests: Vec<_> = keys.iter().map(|key| vec!["SETBIT", key, "4000000", "1"]).collect();
    requests.push(vec!["GET", "0"]);
    let replies = cluster.nodes[0].resp().pipeline(&requests).unwrap();
    assert_error(&replies[99], &["OOM"]);
    assert_eq!(replies[100], *"100");
}

#[test]
fn scripts_that_outrun_eviction_wait_for_it() {
    const SCRIPT: &str = "redis.call('SETRANGE', KEYS[2], 6000000, 'x') \
        redis.call('EXPIRE', KEYS[2], 1000) return redis.call('INCR', KEYS[1])";
    let _shared = shared();
    let cluster = Cluster::start(3, &SMALL_CACHE);
    cluster.nodes.iter().for_each(|node| await_policies(node, "volatile-lru"));
    std::thread::scope(|scope| {
        for (at, node) in cluster.nodes.iter().cycle().take(9).enumerate() {
            scope.spawn(move || {
                let (client, counter) = (&mut node.resp(), at.to_string());
                for count in 1..=5 {
                    let key = format!("{at}-{count}");
                    let reply = client.call(&["EVAL", SCRIPT, "2", &counter, &key]).unwrap();
                    assert_eq!(reply, Reply::Integer(count));
                }
            });
        }
    });
    // No eviction makes room for more than the hard limit.
    let huge = "for i = 1, 5 do redis.call('SETRANGE', 'huge' .. i, 6000000, 'x') end";
    assert_error(&cluster.nodes[0].resp().call(&["EVAL", huge, "0"]).unwrap(), &["OOM"]);
}

#[test]
fn a_full_cache_evicts_for_another_group() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &SMALL_CACHE);
    groups.nodes().for_each(|node| await_policies(node, "volatile-lru"));
    let counters = [1, 2].map(|group| groups.key_of(group, "counter"));
    counters.iter().for_each(|counter| set_bits(groups.node(1), counter));
}

#[test]
fn a_group_of_a_full_cache_can_be_drained() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &SMALL_CACHE);
    groups.nodes().for_each(|node| await_policies(node, "volatile-lru"));
    let lasting = [1, 2].map(|group| groups.key_of(group, "lasting"));
    let mut client = groups.node(1).resp();
    for key in &lasting {
        client.set(key, "kept");
    }
    for at in 0..100 {
        assert_eq!(ask(&mut client, &format!("SETRANGE {at} 200000 x")).error(), None);
        assert_eq!(ask(&mut client, &format!("EXPIRE {at} 1000")).number(), Some(1));
    }
    groups.move_slots(UPPER, 1);
    assert_eq!(lasting.map(|key| client.get(&key).unwrap()), ["kept"; 2]);
}

/// Waits until a node names a setting that differs from the cluster's. It makes its declarations
/// before it compares them.
#[track_caller]
fn await_look(node: &Node) {
    let has_looked = || ask(&mut node.resp(), "INFO").text().contains("setting_differs_");
    eventually("a look at the settings", SOON, || has_looked().then_some(()));
}

#[test]
fn a_missing_policy_flag_is_an_edit_only_once_every_member_lacks_it() {
    const FLAG: &str = "--maxmemory-policy=allkeys-lru";
    const PROTECTED: &str = "allkeys-lru,3:noeviction";
    let _shared = shared();
    let restart = |cluster: &mut Cluster, at: usize, has_flag: bool| {
        let node = &mut cluster.nodes[at];
        node.stop();
        node.flags.retain(|flag| flag != FLAG);
        node.flags.extend(has_flag.then(|| FLAG.into()));
        node.start();
        cluster.wait_until_ready();
    };
    for level in [&["--feature-level=10"][..], &[]] {
        let mut cluster = Cluster::start(3, &[level, &[FLAG]].concat());
        await_policies(&cluster.nodes[2], "allkeys-lru");
        configure(&mut cluster.nodes[2].resp(), "maxmemory-policy 3:noeviction");
        cluster.nodes.iter().for_each(await_look);
        restart(&mut cluster, 0, false);
        restart(&mut cluster, 1, false);
        restart(&mut cluster, 0, true);
        await_look(&cluster.nodes[0]);
        cluster.nodes.iter().for_each(|node| await_policies(node, PROTECTED));
        restart(&mut cluster, 2, false);
        restart(&mut cluster, 0, false);
        cluster.nodes.iter().for_each(|node| await_policies(node, "noeviction"));
        (0..3).for_each(|at| restart(&mut cluster, at, true));
        cluster.nodes.iter().for_each(|node| await_policies(node, "allkeys-lru"));
    }
}

#[test]
fn several_groups_withdraw_a_removed_policy_flag_only_at_level_11() {
    let _shared = shared();
    let mut groups =
        Groups::start([1, 1], &["--feature-level=10", "--maxmemory-policy=allkeys-lru"]);
    let restart_without = |groups: &mut Groups, name: &str| {
        for node in groups.first.nodes.iter_mut().chain(&mut groups.second.nodes) {
            node.stop();
            node.flags.retain(|flag| !flag.starts_with(name));
            node.start();
            node.wait_until_ready();
        }
        groups.wait_until_ready();
    };
    configure(&mut groups.node(1).resp(), "maxmemory-policy allkeys-lfu");
    groups.nodes().for_each(await_look);
    restart_without(&mut groups, "--maxmemory-policy");
    groups.nodes().for_each(|node| await_policies(node, "allkeys-lfu"));
    restart_without(&mut groups, "--feature-level");
    groups.nodes().for_each(|node| await_policies(node, "noeviction"));
}
