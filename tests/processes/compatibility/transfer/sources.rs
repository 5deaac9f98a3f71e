//! `import --from-redis` of servers that hold only a part of the keys, or that do not say all about
//! them. The import copies everything, or it fails.

use crate::common::client::{Reply, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::tool::run;
use crate::common::{Port, shared};
use crate::compatibility::real_redis::Redis;
use nodesync::store::slot::slot_number;

/// An empty cluster of one node.
fn empty_cluster(flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(1, flags);
    assert!(ask(&mut cluster.nodes[0].resp(), "FLUSHALL").is_ok());
    cluster
}

/// Fails unless an import ends with this exit code, and says this.
#[track_caller]
fn assert_import(from: &Redis, to: &Node, code: i32, text: &str) {
    let (from, to) = (from.port.number, to.port);
    let ended = run(&format!("import --to 127.0.0.1:{to} --from-redis 127.0.0.1:{from}"));
    assert!(ended.0 == Some(code) && ended.2.contains(text), "{ended:?}");
}

#[test]
fn all_masters_of_a_redis_cluster_are_imported_or_the_import_fails() {
    let _shared = shared();
    let start = || Redis::start(&["--cluster-enabled", "yes"]);
    let (Some(lower), Some(upper)) = (start(), start()) else { return };
    let cluster = empty_cluster(&[]);
    let node = &cluster.nodes[0];
    for (redis, epoch, slots) in [(&lower, 1, "0 8191"), (&upper, 2, "8192 16383")] {
        redis.call(&format!("CLUSTER SET-CONFIG-EPOCH {epoch}"));
        redis.call(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
    }
    assert_import(&lower, node, 1, "knows no master of slots 8192-16383");
    lower.call(&format!("CLUSTER MEET 127.0.0.1 {} {}", upper.port.number, upper.bus.number));
    for redis in [&lower, &upper] {
        redis.wait_for("CLUSTER INFO", "cluster_state:ok");
        let code = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
        assert_eq!(redis.resp().call(&["FUNCTION", "LOAD", code]).unwrap(), *"lib");
    }
    let keys: Vec<String> = (0..100).map(|number| format!("key{number}")).collect();
    for key in &keys {
        let owner = if slot_number(key.as_bytes()) < 8_192 { &lower } else { &upper };
        owner.call(&format!("RPUSH {key} {key}"));
    }
    assert_import(&upper, node, 0, "imported 100 of 100 keys\nimported 1 of 1 library");
    let mut client = node.resp();
    keys.iter().for_each(|key| assert_eq!(ask(&mut client, &format!("LPOP {key}")), **key));

    upper.call("ACL SETUSER default -info");
    assert_import(&upper, node, 0, "imported 100 of 100 keys");
    upper.call("ACL SETUSER default -cluster|nodes");
    assert_import(&upper, node, 1, "refuses CLUSTER NODES: NOPERM");
    upper.call("ACL SETUSER default +@all");

    // A slot without keys moves while the import waits for the paused cluster.
    let slot = (0..).find(|slot| keys.iter().all(|key| slot_number(key.as_bytes()) != *slot));
    let (slot, name) = (slot.unwrap(), upper.call("CLUSTER MYID").text());
    assert!(ask(&mut client, "CLIENT PAUSE 600000 WRITE").is_ok());
    lower.call("CONFIG RESETSTAT");
    std::thread::scope(|scope| {
        scope.spawn(|| assert_import(&upper, node, 1, "slots have moved meanwhile"));
        lower.wait_for("INFO commandstats", "cmdstat_scan");
        for redis in [&upper, &lower] {
            redis.call(&format!("CLUSTER SETSLOT {slot} NODE {name}"));
        }
        assert!(ask(&mut client, "CLIENT UNPAUSE").is_ok());
    });
    lower.call(&format!("CLUSTER SETSLOT 8191 MIGRATING {name}"));
    assert_import(&upper, node, 1, "is moving slot 8191");
    drop(lower);
    assert_import(&upper, node, 74, "cannot read the master of slots ");
}

#[test]
fn a_replica_counts_as_whole_only_while_it_follows_its_master() {
    let _shared = shared();
    let start = || Redis::start(&["--repl-diskless-sync-delay", "0"]);
    let (Some(master), Some(replica)) = (start(), start()) else { return };
    let (cluster, nobody) = (empty_cluster(&[]), Port::take());
    let node = &cluster.nodes[0];
    master.call("MSET a 1 b 2");
    replica.call(&format!("REPLICAOF 127.0.0.1 {}", nobody.number));
    assert_import(&replica, node, 1, "has not synchronized with its master");
    for redis in [&master, &replica] {
        redis.call("ACL SETUSER default -info");
    }
    assert_import(&replica, node, 1, "its link to its master cannot be checked");
    assert_import(&master, node, 0, "imported 2 of 2 keys");
    replica.call("ACL SETUSER default +info");
    replica.call(&format!("REPLICAOF 127.0.0.1 {}", master.port.number));
    replica.wait_for("INFO replication", "master_link_status:up");
    assert_import(&replica, node, 0, "imported 2 of 2 keys");
    let Redis { process, port: _reserved, .. } = master;
    drop(process);
    replica.wait_for("INFO replication", "master_link_status:down");
    assert_import(&replica, node, 1, "imported 2 of 2 keys\nnodesync: keys may be missing");
}

#[test]
fn a_server_that_refuses_info_is_asked_for_each_database() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = empty_cluster(&[]);
    for line in ["MSET a 1 b 2", "MOVE b 15", "ACL SETUSER default -info"] {
        assert_eq!(redis.call(line).error(), None);
    }
    assert_import(&redis, &cluster.nodes[0], 0, "imported 2 of 2 keys");
}

#[test]
fn a_key_whose_expiry_is_not_known_is_not_imported_for_ever() {
    let _shared = shared();
    // With DECR in the place of PTTL, a key with the value -1 seems to expire right after its GET.
    let renamed = ["--rename-command", "PTTL", "", "--rename-command", "DECR", "PTTL"];
    let renamed = [&renamed[..], &["--rename-command", "PEXPIRETIME", ""]].concat();
    let (Some(redis), Some(expiring)) = (Redis::start(&[]), Redis::start(&renamed)) else { return };
    let cluster = empty_cluster(&[]);
    let node = &cluster.nodes[0];
    expiring.call("SET gone -1");
    assert_import(&expiring, node, 0, "imported 0 of 0 keys");
    redis.call("ACL SETUSER default -pttl -pexpiretime");
    for command in ["SET key 1", "RPUSH key 1", "XADD key * a 1"] {
        redis.call(command);
        redis.call("EXPIRE key 9000");
        assert_import(&redis, node, 1, "refuses: NOPERM");
        redis.call("DEL key");
    }
    assert_eq!(ask(&mut node.resp(), "DBSIZE"), Reply::Integer(0));
}

#[test]
fn expiries_are_exact_and_the_latest_one_is_imported_by_pttl_too() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = empty_cluster(&[]);
    let (node, latest) = (&cluster.nodes[0], i64::MAX - 1);
    let expiries = [("string", latest), ("list", 4_000_000_000_001), ("stream", 4_000_000_000_002)];
    for line in ["SET string 1", "RPUSH list 1", "XADD stream * a 1"] {
        redis.call(line);
    }
    expiries.iter().for_each(|(key, at)| _ = redis.call(&format!("PEXPIREAT {key} {at}")));
    assert_import(&redis, node, 0, "imported 3 of 3 keys");
    for (key, at) in expiries {
        assert_eq!(ask(&mut node.resp(), &format!("PEXPIRETIME {key}")), Reply::Integer(at));
    }
    redis.call("ACL SETUSER default -pexpiretime");
    assert_import(&redis, node, 0, "imported 3 of 3 keys");
}

#[test]
fn a_collection_may_be_larger_than_the_longest_value() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = empty_cluster(&["--max-value-size", "16kb"]);
    let node = &cluster.nodes[0];
    let elements: Vec<String> = (0..60).map(|number| format!("{number:010000}")).collect();
    let mut source = redis.resp();
    for element in &elements {
        let commands = [
            vec!["RPUSH", "list", element],
            vec!["RPUSH", "refused", element],
            vec!["HSET", "hash", &element[9_990..], element],
        ];
        source.pipeline(&commands).unwrap();
    }
    for element in &elements[..3] {
        source.call(&["XADD", "stream", "*", "field", element]).unwrap();
    }
    redis.call("EXPIRE list 9000");
    // Only this key cannot be stored, and its first parts must not stay behind.
    redis.call(&format!("RPUSH refused {}", "x".repeat(17_000)));
    assert_import(&redis, node, 1, "imported 3 of 4 keys\nnodesync: 1 key was refused");
    let mut client = node.resp();
    for line in ["LRANGE list 0 -1", "XRANGE stream - +", "HLEN hash", "HGET hash 0000000059"] {
        assert!(ask(&mut client, line) == redis.call(line), "{line}");
    }
    assert!((8_000..=9_000).contains(&ask(&mut client, "TTL list").number().unwrap()));
    assert_eq!(ask(&mut client, "TTL hash"), Reply::Integer(-1));
    assert_eq!(ask(&mut client, "DBSIZE"), Reply::Integer(3));
}

#[test]
fn a_collection_goes_in_parts_only_if_restore_cannot_take_it() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = empty_cluster(&["--max-value-size", "5mb"]);
    let (node, element) = (&cluster.nodes[0], "x".repeat(100_000));
    let (mut source, mut client) = (redis.resp(), node.resp());
    let import = format!(
        "import --to 127.0.0.1:{} --from-redis 127.0.0.1:{} --user importer --requirepass secret",
        node.port, redis.port.number,
    );
    // The first two users cannot build a value in parts. The last one cannot read the limit.
    for (rights, count) in
        [("~* +set +restore +select", 50), ("~jobs +@all", 51), ("~* +@all -config", 60)]
    {
        assert!(
            ask(&mut client, &format!("ACL SETUSER importer reset on >secret {rights}")).is_ok()
        );
        redis.call("DEL jobs");
        source.pipeline(&vec![vec!["RPUSH", "jobs", &element]; count]).unwrap();
        let (code, _, lines) = run(&import);
        assert!(code == Some(0) && lines.contains("imported 1 of 1 key"), "{rights}: {lines}");
        assert_eq!(ask(&mut client, "LLEN jobs").number(), Some(count as u64));
    }
}
