//! Clients that read and write cold values, through both front ends.

use super::helpers::{
    assert_filled, assert_no_blocking_reads, await_cold, await_info, cold_cluster, fill,
    force_cold, noise, send_all, value,
};
use crate::common::client::{Reply, ask};
use crate::common::groups::Groups;
use crate::common::shared;

#[test]
fn a_cold_get_takes_one_read_and_metadata_takes_none() {
    const KEYS: usize = 100;
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = cold_cluster(1, &["--io", io]);
        let node = &cluster.nodes[0];
        fill(node, 0..KEYS);
        await_cold(node, KEYS);
        let counts = || ["cold_reads", "tiering_misses"].map(|it| node.info_number(it));
        let (before, client) = (counts(), &mut node.resp());
        assert_eq!(ask(client, "TYPE key:1").text(), "string");
        assert_eq!(node.line().ask("TYPE key:1").unwrap().trim_end(), "VALUE: string");
        let lines = ["EXISTS key:1", "STRLEN key:1", "TTL key:1", "WATCH key:1", "SCAN 0"];
        for line in lines.into_iter().chain(["KEYS *", "SET key:1 x NX"]) {
            assert_eq!(ask(client, line).error(), None, "{line}");
        }
        assert_eq!(counts(), before, "{io}");
        assert_filled(node, 0..KEYS);
        assert_eq!(counts(), before.map(|count| count + KEYS as u64), "{io}");

        assert!(ask(client, "MGET key:1 none key:2").items()[2] == *value(2));
        assert!(ask(client, "KEYRANGE - + WITHVALUES").items()[0].items()[1] == *value(0));
        assert!(ask(client, "GETDEL key:3") == *value(3));
        assert_no_blocking_reads(node);
    }
}

#[test]
fn a_long_cold_reply_comes_whole_and_in_its_place() {
    const COUNT: usize = 600;
    let _shared = shared();
    let cluster = cold_cluster(1, &[]);
    let node = &cluster.nodes[0];
    let elements = Vec::from_iter((0..COUNT).map(|number| noise(number, 2_500)));
    send_all(node, elements.iter().map(|it| format!("RPUSH list {it}")));
    await_info(node, "cold_bytes", 1 << 20);
    let lines = "LRANGE list 0 -1,LLEN list,MULTI,LRANGE list 1 -1,LINDEX list 300,EXEC,DUMP list";
    let requests = Vec::from_iter(lines.split(',').map(|it| Vec::from_iter(it.split(' '))));
    let replies = node.resp().pipeline(&requests).unwrap();
    let texts = |list: &Reply| Vec::from_iter(list.items().iter().map(Reply::text));
    assert!(texts(&replies[0]) == elements);
    assert_eq!(replies[1], Reply::Integer(COUNT as i64));
    assert!(texts(&replies[5].items()[0]) == elements[1..]);
    assert!(replies[5].items()[1] == *elements[300]);
    assert!(matches!(&replies[6], Reply::Bulk(payload) if payload.len() > 1 << 20));
    assert_no_blocking_reads(node);
}

#[test]
fn clients_block_on_a_cold_stream_and_get_its_next_entry() {
    let _shared = shared();
    let cluster = cold_cluster(1, &[]);
    let node = &cluster.nodes[0];
    send_all(node, [format!("XADD s 1 f {}", value(1)), "XGROUP CREATE s g $".into()]);
    await_cold(node, 1);
    let lines = ["XREAD BLOCK 0 STREAMS s $", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"];
    let clients = lines.map(|line| {
        let mut client = node.resp();
        client.send(&Vec::from_iter(line.split(' '))).unwrap();
        client
    });
    await_info(node, "blocked_clients", 2);
    send_all(node, ["XADD s 2 f next".to_string()]);
    for mut client in clients {
        let streams = client.receive().unwrap();
        assert_eq!(streams.items()[0].items()[1].items()[0].items()[0].text(), "2-0");
    }
    assert_no_blocking_reads(node);
}

#[test]
fn cold_strings_beyond_the_bound_of_a_read_come_in_windows() {
    let _shared = shared();
    let cluster = cold_cluster(1, &["--maxmemory", "64mb", "--maxdisk", "1gb"]);
    let node = &cluster.nodes[0];
    send_all(node, (0..18).map(|it| format!("SETRANGE {it} 1000000 {it}")));
    await_cold(node, 18);
    let client = &mut node.resp();
    let all = Vec::from_iter((0..18).map(|it| it.to_string())).join(" ");
    let repeated = ["7"; 20].join(" ");
    let ends = |list: &Reply| {
        Vec::from_iter(list.items().iter().map(|it| it.text().split_off(1_000_000))).join(" ")
    };
    assert_eq!(ends(&ask(client, &format!("MGET {all}"))), all);
    let lines = format!("MULTI,MGET {all},MGET {repeated},PFCOUNT {all},GETRANGE 2 -1 -1,FLUSHALL");
    for line in lines.split(',') {
        assert_eq!(ask(client, line).error(), None, "{line}");
    }
    let replies = ask(client, "EXEC");
    assert_eq!([ends(&replies.items()[0]), ends(&replies.items()[1])], [all, repeated]);
    let refusal = "OOM not done: with 'maxdisk', a read";
    assert!(replies.items()[2].error().is_some_and(|it| it.starts_with(refusal)));
    assert_eq!(replies.items()[3].text(), "2");
    assert_no_blocking_reads(node);
}

#[test]
fn the_readers_of_a_huge_cold_value_share_one_copy_beyond_the_memory_for_clients() {
    const LEN: usize = 24 << 20;
    let _shared = shared();
    let cluster = cold_cluster(1, &["--max-client-memory", "8mb", "--max-value-size", "32mb"]);
    let node = &cluster.nodes[0];
    send_all(node, [format!("SETRANGE huge {} x", LEN - 1)]);
    await_cold(node, 1);
    let mut clients = [node.resp(), node.resp(), node.resp()];
    for client in &mut clients {
        client.send(&["GET", "huge"]).unwrap();
        assert_eq!(client.stream().peek(&mut [0]).unwrap(), 1);
    }
    let expected = "\0".repeat(LEN - 1) + "x";
    for client in &mut clients {
        assert!(client.receive().unwrap() == *expected, "another value");
    }
    assert!(node.info_number("cold_read_bytes") < 2 * LEN as u64);
}

#[test]
fn the_reader_of_a_huge_cold_value_stays_beside_a_larger_value_that_no_reply_holds() {
    const LEN: usize = 24 << 20;
    let _shared = shared();
    let cluster = cold_cluster(1, &["--max-client-memory", "8mb", "--max-value-size", "32mb"]);
    let node = &cluster.nodes[0];
    send_all(node, [format!("SETRANGE huge {} x", LEN - 1), format!("SETRANGE larger {LEN} x")]);
    await_cold(node, 2);
    let client = &mut node.resp();
    // Both values stay loaded for a while.
    let script = "return #redis.call('GET', KEYS[1]) - #redis.call('GET', KEYS[2])";
    let difference = client.call(&["EVAL_RO", script, "2", "larger", "huge"]).unwrap();
    assert_eq!(difference.number(), Some(1), "{difference:?}");
    assert!(ask(client, "GET huge") == *("\0".repeat(LEN - 1) + "x"), "another value");
}

#[test]
fn the_cold_reads_of_another_group_leave_the_disk_to_the_readers() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &["--request-timeout", "60000"]);
    force_cold(&mut groups.first.nodes[0]);
    groups.start_all();
    groups.wait_until_ready();
    groups.nodes().for_each(|node| await_info(node, "feature_level", 9));
    let (owner, client) = (groups.node(1), &mut groups.node(2).resp());
    fill(owner, 0..1);
    send_all(owner, ["SETRANGE long 5000000 x".into(), format!("XADD s 1 f {}", value(1))]);
    await_cold(owner, 3);
    for line in ["MULTI", "GET key:0", "MGET long key:0", "BITCOUNT long", "DEL key:0 long"] {
        assert_eq!(ask(client, line).error(), None, "{line}");
    }
    let replies = ask(client, "EXEC");
    assert!(replies.items()[0] == *value(0) && replies.items()[1].items()[1] == *value(0));
    assert_eq!(replies.items()[2], Reply::Integer(4));

    client.send(&["XREAD", "BLOCK", "0", "STREAMS", "s", "1"]).unwrap();
    await_info(groups.node(2), "blocked_clients", 1);
    send_all(owner, ["XADD s 2 f next".to_string()]);
    assert_eq!(client.receive().unwrap().items()[0].items()[1].items().len(), 1);
    assert_no_blocking_reads(owner);
}

#[test]
fn a_blocking_pop_refuses_a_cold_hash_with_field_expiries() {
    let _shared = shared();
    let cluster = cold_cluster(1, &[]);
    let node = &cluster.nodes[0];
    send_all(node, [format!("HSETEX h EX 9000 FIELDS 1 f {}", value(1))]);
    await_cold(node, 1);
    for line in ["BLPOP h 1", "BZPOPMIN none h 1", "BLMOVE h l LEFT LEFT 1"] {
        let reply = ask(&mut node.resp(), line);
        assert!(reply.error().is_some_and(|it| it.starts_with("WRONGTYPE")), "{line}: {reply:?}");
    }
    assert_no_blocking_reads(node);
}

#[test]
fn a_client_that_does_not_read_holds_up_no_cold_read() {
    let _shared = shared();
    // No wait for memory ends by its time-out.
    let cluster = cold_cluster(1, &["--maxmemory=64mb", "--request-timeout=600000"]);
    let node = &cluster.nodes[0];
    let lines = ["SETRANGE unread 15000000 x", "SETRANGE read 299999 x"];
    send_all(node, lines.map(String::from));
    await_cold(node, 2);
    let (mut stalled, client) = (node.resp(), &mut node.resp());
    stalled.send(&["GET", "unread"]).unwrap();
    assert_eq!(stalled.stream().peek(&mut [0]).unwrap(), 1);
    await_info(node, "working_memory", 14_000_000);
    assert_eq!(ask(client, "GET read").text().len(), 300_000);
    let replies = ["MULTI", "GET read", "DEL read", "EXEC"].map(|line| ask(client, line));
    assert_eq!(replies[3].items()[0].text().len(), 300_000);
    assert_eq!(stalled.receive().unwrap().text().len(), 15_000_001);
}
