//! Nodes whose `maxmemory` would let the data outgrow the process stay within its limit.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, patient_client};
use crate::common::{SOON, eventually, is_forced_cold};
use crate::memory::large_edits::in_transaction;

const LIMIT_MB: u64 = 160;
const VALUE_LEN: usize = 20_000;
const BATCH_LEN: usize = 25;

/// This many batches exceed the limit.
const BATCHES: usize = 400;

fn single_node(flags: &[&str]) -> Cluster {
    let limit = format!("--process-memory={LIMIT_MB}mb");
    let mut cluster = Cluster::new(1, &[&[limit.as_str()], flags].concat());
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    cluster
}

fn is_oom(reply: &Reply) -> bool {
    reply.error().is_some_and(|error| error.contains("OOM "))
}

/// Writes new keys. False if one gets OOM.
fn write_batch(client: &mut Resp, batch: usize) -> bool {
    let set = |number| vec!["SET".into(), format!("{batch}:{number}"), "v".repeat(VALUE_LEN)];
    let replies = client.pipeline(&Vec::from_iter((0..BATCH_LEN).map(set))).unwrap();
    assert!(replies.iter().all(|reply| reply.is_ok() || is_oom(reply)), "{replies:?}");
    !replies.iter().any(is_oom)
}

#[test]
fn writes_are_refused_near_the_limit_until_the_process_has_shrunk() {
    if is_forced_cold() {
        return;
    }
    let cluster = single_node(&["--maxmemory=1gb"]);
    let (node, mut client) = (&cluster.nodes[0], patient_client(&cluster.nodes[0]));
    assert!(!(0..BATCHES).all(|batch| write_batch(&mut client, batch)));
    assert!(node.peak_resident_bytes() <= LIMIT_MB << 20, "{}", node.peak_resident_bytes());
    assert!(node.info_number("used_memory_dataset") > (LIMIT_MB << 20) / 4);
    assert!(ask(&mut client, "FLUSHALL").is_ok());
    eventually("writes succeed again", SOON, || write_batch(&mut client, 0).then_some(()));
}

#[test]
fn a_cache_evicts_near_the_limit() {
    let cluster = single_node(&["--maxmemory=1gb", "--maxmemory-policy=allkeys-lru"]);
    let (node, mut client) = (&cluster.nodes[0], patient_client(&cluster.nodes[0]));
    for batch in 0..BATCHES {
        eventually("the cache takes a batch", SOON, || {
            write_batch(&mut client, batch).then_some(())
        });
    }
    assert!(node.peak_resident_bytes() <= LIMIT_MB << 20, "{}", node.peak_resident_bytes());
    assert!(node.info_number("used_memory_dataset") > (LIMIT_MB << 20) / 8);
}

#[test]
fn a_short_write_adds_only_as_much_as_the_process_can_hold() {
    const HUGE: &str = "SETRANGE huge 150000000 x";
    for flags in [
        &["--maxmemory=1gb"][..],
        &["--maxmemory=0"],
        &["--maxmemory=1gb", "--maxmemory-policy=allkeys-lru"],
        &["--maxmemory=1gb", "--maxdisk=4gb"],
    ] {
        let cluster =
            single_node(&[flags, &["--max-value-size=200mb", "--request-timeout=60000"]].concat());
        let (node, client) = (&cluster.nodes[0], &mut patient_client(&cluster.nodes[0]));
        assert!((0..40).all(|batch| write_batch(client, batch)));
        assert!(is_oom(&ask(client, HUGE)), "{flags:?}");
        assert!(is_oom(&in_transaction(client, HUGE)), "{flags:?}");
        assert_eq!(ask(client, "SETRANGE long 25000000 x").error(), None, "{flags:?}");
        // Each result fits alone, and they come faster than the measurements.
        let keys = Vec::from_iter((0..8).map(|number| format!("result{number}")));
        let writes = Vec::from_iter(keys.iter().map(|key| vec!["BITOP", "NOT", key, "long"]));
        let replies = client.pipeline(&writes).unwrap();
        assert_eq!(replies[0].error(), None, "{flags:?}");
        assert!(
            replies.iter().all(|reply| reply.error().is_none() || is_oom(reply)),
            "{replies:?}"
        );
        assert_eq!(ask(client, "DEL huge").number(), Some(0));
        assert!(node.peak_resident_bytes() <= LIMIT_MB << 20, "{}", node.peak_resident_bytes());
    }
}

/// The release 57783fee has served these writes.
#[test]
fn copies_and_matches_may_pass_the_hard_limit_if_the_process_holds_them() {
    if is_forced_cold() {
        return;
    }
    let flags = ["--process-memory=512mb", "--maxmemory=32mb", "--request-timeout=60000"];
    let cluster = Cluster::start(1, &[&flags[..], &["--script-time-limit=60000"]].concat());
    let client = &mut patient_client(&cluster.nodes[0]);
    assert!(ask(client, &format!("JSON.SET wide $ [0{}]", ",0".repeat(250_000))).is_ok());
    for key in 0..26 {
        assert_eq!(ask(client, &format!("SETRANGE {key} 1000000 x")).error(), None);
    }
    assert_eq!(ask(client, "JSON.SET wide $[*] 1").error(), None);
    assert!(in_transaction(client, "JSON.SET wide $[*] 2").items()[0].is_ok());
    let script = "return redis.call('JSON.SET', 'wide', '$[*]', 3)";
    assert_eq!(client.call(&["EVAL", script, "0"]).unwrap().error(), None);
    assert!(in_transaction(client, "SWAPDB 0 1").items()[0].is_ok());
    assert!(ask(client, "FT.CREATE index SCHEMA tag TAG").is_ok());
    assert!(ask(client, "SWAPDB 0 1").is_ok());
    assert!(ask(client, "SWAPDB 0 1").is_ok());
}

#[test]
fn a_long_write_does_not_reach_a_follower_that_cannot_hold_it() {
    let flags = ["--max-value-size=200mb", "--process-memory=4gb", "--request-timeout=60000"];
    let cluster = Cluster::start(3, &flags);
    let (small, leader) = (&cluster.nodes[0], &cluster.nodes[2]);
    assert!(ask(&mut small.resp(), &format!("CONFIG SET process-memory {LIMIT_MB}mb")).is_ok());
    let client = &mut patient_client(leader);
    eventually("the leader knows the limit", SOON, || {
        let probe = ["MULTI", "SETRANGE probe 150000000 x", "DEL probe", "EXEC"];
        probe.map(|line| ask(client, line)).iter().any(is_oom).then_some(())
    });
    assert!(is_oom(&client.call(&["SET", "huge", &"v".repeat(100 << 20)]).unwrap()));
    assert!(ask(client, "SET short 1").is_ok());
}

#[test]
fn a_full_process_refuses_many_matches_of_a_json_path_in_a_script_and_a_transaction() {
    if is_forced_cold() {
        return;
    }
    let cluster = single_node(&["--maxmemory=1gb", "--script-time-limit=60000"]);
    let client = &mut patient_client(&cluster.nodes[0]);
    assert!(ask(client, &format!("JSON.SET wide $ [0{}]", ",0".repeat(120_000))).is_ok());
    // The data alone then exceeds the limit, whatever the node frees.
    assert!((0..140).all(|batch| write_batch(client, batch)));
    assert!(ask(client, "CONFIG SET process-memory 64mb").is_ok());
    eventually("the process is full", SOON, || is_oom(&ask(client, "SET probe 1")).then_some(()));
    let script = "return redis.call('JSON.DEL', 'wide', ARGV[1])";
    assert!(is_oom(&client.call(&["EVAL", script, "0", "$[*]"]).unwrap()));
    assert!(is_oom(&in_transaction(client, "JSON.DEL wide $[*]")));
    assert_eq!(client.call(&["EVAL", script, "0", "$[0]"]).unwrap().number(), Some(1));
    assert_eq!(in_transaction(client, "JSON.DEL wide $[0]").items()[0].number(), Some(1));
}

#[test]
fn a_full_process_refuses_a_list_of_all_keys_in_a_script_and_a_transaction() {
    if is_forced_cold() {
        return;
    }
    let cluster = single_node(&["--maxmemory=1gb", "--script-time-limit=60000"]);
    let (node, client) = (&cluster.nodes[0], &mut patient_client(&cluster.nodes[0]));
    let mut fill = |first: usize| {
        let pairs = (first..first + 1_000).flat_map(|key| [key.to_string(), "1".into()]);
        client.call(&Vec::from_iter(["MSET".to_owned()].into_iter().chain(pairs))).unwrap()
    };
    let refusal = (0..).step_by(1_000).map(&mut fill).find(|reply| !reply.is_ok()).unwrap();
    assert!(is_oom(&refusal), "{refusal:?}");
    for read in ["'KEYS', '*'", "'SCAN', 0, 'COUNT', 10000000"] {
        let reply = client.call(&["EVAL", &format!("return #redis.call({read})"), "0"]).unwrap();
        assert!(is_oom(&reply), "{read}: {reply:?}");
    }
    let replies = ["MULTI", "DEL 0", "KEYS *", "EXEC"].map(|line| ask(client, line));
    assert!(replies[3].items().iter().any(is_oom));
    assert!(node.peak_resident_bytes() <= LIMIT_MB << 20, "{}", node.peak_resident_bytes());
}

#[test]
fn a_full_node_lists_long_names_only_within_its_process() {
    if is_forced_cold() {
        return;
    }
    let cluster = single_node(&[]);
    let (node, client) = (&cluster.nodes[0], &mut patient_client(&cluster.nodes[0]));
    let mut fill = |first: usize| {
        let pairs = (first..first + 100).flat_map(|key| [format!("{key:02000}"), "1".into()]);
        client.call(&Vec::from_iter(["MSET".to_owned()].into_iter().chain(pairs))).unwrap()
    };
    let refusal = (0..).step_by(100).map(&mut fill).find(|reply| !reply.is_ok()).unwrap();
    assert!(is_oom(&refusal), "{refusal:?}");
    let range = "KEYRANGE - + LIMIT 100000";
    assert!(is_oom(&ask(client, range)));
    for read in [range, "KEYS *", "SCAN 0 COUNT 1000000"] {
        assert!(in_transaction(client, read).items().iter().all(is_oom), "{read}");
    }
    // A tenth of the names fits, and is packed.
    let keys = ask(client, "KEYS *7");
    assert!(keys.items().len() > 1_000 && in_transaction(client, "KEYS *7").items() == [keys]);
    let page = ask(client, "SCAN 0 COUNT 1000");
    assert!(in_transaction(client, "SCAN 0 COUNT 1000").items() == [page]);
    assert!(node.peak_resident_bytes() <= LIMIT_MB << 20, "{}", node.peak_resident_bytes());
}

#[test]
fn a_sorted_set_of_long_members_fills_maxmemory_and_stays_within_the_process() {
    // With tiering the members would leave the memory.
    if is_forced_cold() {
        return;
    }
    // The second length is the worst one for the allocator's size classes.
    for (len, allocated) in [(400, 575), (4_100, 5_250)] {
        let mut cluster = single_node(&[]);
        let (node, mut client) = (&cluster.nodes[0], patient_client(&cluster.nodes[0]));
        let batch_len = 200_000 / len;
        let mut is_added = |batch: usize| {
            let mut words = vec!["ZADD".to_owned(), "key".into()];
            for number in (batch * batch_len..).take(batch_len) {
                let padding = "m".repeat(len - 8);
                words.extend([
                    (number * 7_919 % 1_000).to_string(),
                    format!("{number:08}{padding}"),
                ]);
            }
            let reply = client.call(&words).unwrap();
            assert!(reply.error().is_none() || is_oom(&reply), "{reply:?}");
            !is_oom(&reply)
        };
        assert!(!(0..1_000).all(&mut is_added));
        let count = ask(&mut client, "ZCARD key").number().unwrap();
        for counted in [node.info_number("used_memory_dataset"), memory_usage(&mut client)] {
            assert!((allocated..allocated * 7 / 5).contains(&(counted / count)), "{len}");
        }
        assert!(node.peak_resident_bytes() <= LIMIT_MB << 20, "{}", node.peak_resident_bytes());

        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        let node = &cluster.nodes[0];
        node.wait_until_ready();
        assert_eq!(ask(&mut patient_client(node), "ZCARD key").number(), Some(count));
        assert!(node.peak_resident_bytes() <= LIMIT_MB << 20, "{}", node.peak_resident_bytes());
    }
}

fn memory_usage(client: &mut Resp) -> u64 {
    ask(client, "MEMORY USAGE key").number().unwrap()
}
