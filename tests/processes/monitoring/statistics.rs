//! The counters of `INFO` that exporters read: they are complete while clients stay connected, and
//! `CONFIG RESETSTAT` resets all of them.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::common::client::{Resp, request};
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};

fn number(client: &mut Resp, field: &str) -> u64 {
    client.info(field).parse().unwrap()
}

/// The calls of GET in `INFO commandstats`, and the misses.
fn gets(client: &mut Resp) -> (u64, u64) {
    let text = client.call(&["INFO", "commandstats"]).unwrap().text();
    let calls = text.split_once("cmdstat_get:calls=").and_then(|(_, rest)| rest.split(',').next());
    (calls.map_or(0, |calls| calls.parse().unwrap()), number(client, "keyspace_misses"))
}

#[test]
fn commands_of_an_idle_client_count_at_once_and_stay_reset() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--io", io]);
        let (mut idle, mut asker) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
        // A slow command would be reported at once.
        assert!(asker.call(&["CONFIG", "SET", "slowlog-log-slower-than", "-1"]).unwrap().is_ok());
        let reset =
            |asker: &mut Resp| assert!(asker.call(&["CONFIG", "RESETSTAT"]).unwrap().is_ok());
        let mut miss = |count| (0..count).for_each(|_| assert_eq!(idle.get("nothing"), None));
        reset(&mut asker);
        let mut total = 0;
        for count in [1, 3, 8, 21] {
            miss(count);
            total += count;
            assert_eq!(gets(&mut asker), (total, total), "{io}");
        }
        miss(3);
        reset(&mut asker);
        miss(9);
        assert_eq!(gets(&mut asker), (9, 9), "{io}");
        miss(2);
        drop(idle);
        eventually("it has left", SOON, || (asker.info("connected_clients") == "1").then_some(()));
        assert_eq!(gets(&mut asker), (11, 11), "{io}");
    }
}

#[test]
fn the_bytes_of_clients_count_while_they_stay_and_when_they_have_left() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--io", io]);
        let (mut client, mut asker) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
        let value = "v".repeat(1 << 20);
        client.set("k", &value);
        assert!(asker.call(&["CONFIG", "RESETSTAT"]).unwrap().is_ok());
        client.set("k", &value);
        (0..2).for_each(|_| assert_eq!(client.get("k").as_ref(), Some(&value)));
        // A reply is counted after it is written, so before the next one.
        client.call(&["PING"]).unwrap();
        let sent = request(&["SET", "k", &value]).len() as u64;
        let check = |asker: &mut Resp| {
            // The rest is the short requests, and the replies to INFO.
            let input = number(asker, "total_net_input_bytes");
            assert!((sent..sent + 1_000).contains(&input), "{io}: {input}");
            let output = number(asker, "total_net_output_bytes");
            assert_eq!(output >> 20, 2, "{io}: {output}");
        };
        check(&mut asker);
        client.call(&["QUIT"]).unwrap();
        let mut is_alone = || asker.call(&["CLIENT", "LIST"]).unwrap().text().lines().count() == 1;
        eventually("it has left", SOON, || is_alone().then_some(()));
        check(&mut asker);
    }
}

#[test]
fn the_memory_of_lua_and_the_time_of_the_last_snapshot_are_real() {
    let _shared = shared();
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let before = now();
    let cluster = Cluster::start(1, &["--snapshot-log", "64kb"]);
    let mut client = cluster.nodes[0].resp();
    let started = number(&mut client, "rdb_last_save_time");
    assert!((before..=now()).contains(&started), "{started}");

    assert_eq!(number(&mut client, "used_memory_lua"), 0);
    client.call(&["EVAL", "return 1", "0"]).unwrap();
    let used = |client: &mut Resp, least| {
        let bytes = || Some(number(client, "used_memory_lua")).filter(|bytes| *bytes > least);
        eventually("Lua takes more memory", SOON, bytes)
    };
    let at_first = used(&mut client, 0);
    let long_script = format!("return #'{}'", "v".repeat(30_000));
    assert_eq!(client.call(&["EVAL", &long_script, "0"]).unwrap().number(), Some(30_000));
    used(&mut client, at_first);

    eventually("a second has passed", SOON, || (now() > started).then_some(()));
    assert_eq!(number(&mut client, "rdb_last_save_time"), started);
    let saved = eventually("it takes a snapshot", SOON, || {
        client.set("k", &"v".repeat(100_000));
        Some(number(&mut client, "rdb_last_save_time")).filter(|at| *at > started)
    });
    assert!(saved <= now() && number(&mut client, "snapshot_index") > 0);
}
