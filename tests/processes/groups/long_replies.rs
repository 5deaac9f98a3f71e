//! Long replies and requests through another group, at nodes under `ulimit -d`.

use std::io::{self, Read};
use std::thread;

use crate::common::client::{Resp, ask, request};
use crate::common::cluster::Node;
use crate::common::groups::{Groups, key_in};
use crate::common::{SOON, eventually, shared};

/// A node has 100 MB for data, and 50 MB of working memory.
const CAP_MB: u64 = 200;

/// The length of a string that no response between these nodes can hold.
const HUGE: u64 = 80_000_000;

/// Two groups of one node. The first one owns all slots.
fn groups_with(io: &str, timeout_ms: &str) -> Groups {
    let flags = ["--io", io, "--request-timeout", timeout_ms, "--max-value-size", "100mb"];
    Groups::capped(CAP_MB, &flags)
}

/// Writes the string `huge`, and returns a client of group 2 that has read the head of its reply.
fn reader_of_huge(groups: &Groups) -> Resp {
    let owner = &mut groups.node(1).resp();
    for len in (1..=10).map(|tenths| HUGE / 10 * tenths) {
        assert_eq!(ask(owner, &format!("SETRANGE huge {} x", len - 1)).number(), Some(len));
    }
    // Gossip must first bring the owner's feature level.
    eventually("the reply is streamed", SOON, || begin_huge(groups.node(2)))
}

fn begin_huge(node: &Node) -> Option<Resp> {
    let (mut client, mut head) = (node.resp(), [0_u8; 11]);
    client.send(&["GET", "huge"]).unwrap();
    client.stream().read_exact(&mut head).unwrap();
    (head[..] == *format!("${HUGE}\r\n").as_bytes()).then_some(client)
}

/// Reads the rest of that reply. False if the connection ends before.
fn finishes_huge(client: &Resp) -> bool {
    io::copy(&mut client.stream().take(HUGE + 2), &mut io::sink()).unwrap() == HUGE + 2
}

/// All bytes with which a node answers a pipeline.
fn transcript(node: &Node, hello: &str, lines: &str) -> Vec<u8> {
    let (mut client, mut bytes) = (node.resp(), Vec::new());
    let encode = |line: &str| request(&Vec::from_iter(line.split(' ')));
    let lines = ["CLIENT REPLY SKIP", hello].into_iter().chain(lines.split("; ")).chain(["QUIT"]);
    client.send_bytes(&lines.flat_map(encode).collect::<Vec<u8>>()).unwrap();
    client.stream().read_to_end(&mut bytes).unwrap();
    bytes
}

#[test]
fn streamed_replies_have_the_bytes_and_the_order_of_local_ones() {
    let _shared = shared();
    let groups = groups_with("threads", "60000");
    let (owner, node, stalled) = (groups.node(1), groups.node(2), reader_of_huge(&groups));
    let client = &mut owner.resp();
    for word in (100..120).map(|number: u32| number.to_string().repeat(10_000)) {
        for write in ["APPEND s ?", "RPUSH l ?", "HSET h ? v", "ZADD z 1.5 ?", "XADD x * f ?"] {
            assert_eq!(ask(client, &write.replace('?', &word)).error(), None);
        }
    }
    let reads = "GET s; LLEN l; LRANGE l 0 -1; HGETALL h; ZRANGE z 0 -1 WITHSCORES; GET l; DUMP h; \
                 MGET s none s; ZUNION 1 z; XRANGE x - +; XREAD STREAMS x 0; GETRANGE s 1 -2; \
                 TYPE huge; OBJECT ENCODING huge; MEMORY USAGE huge; GETRANGE huge 0 1100000";
    let writes = format!("COPY l copy; {reads}; LPOP copy 20");
    for lines in [reads.to_owned(), format!("MULTI; PING; {writes}; EXEC; GET s"), writes] {
        for hello in ["HELLO 2", "HELLO 3"] {
            let [local, relayed] = [owner, node].map(|node| transcript(node, hello, &lines));
            assert!(local.len() > 6_000_000 && local == relayed, "{hello}; {lines}");
        }
    }
    let [local, relayed] = [owner, node].map(|node| node.line().ask("HGETALL h").unwrap());
    assert!(local == relayed, "the line protocol");
    assert!(finishes_huge(&stalled));
}

#[test]
fn readers_of_a_huge_value_may_leave_and_are_closed_if_its_node_dies() {
    let _shared = shared();
    // The stalled reader is closed after this time-out, but the long writes must meet it too.
    let mut groups = groups_with("poll", "15000");
    let stalled = reader_of_huge(&groups);
    let mut readers = Vec::from_iter((0..32).map(|_| begin_huge(groups.node(2)).unwrap()));
    readers.truncate(2);
    for reader in &mut readers {
        assert!(finishes_huge(reader));
        assert_eq!(ask(reader, "STRLEN huge").number(), Some(HUGE));
    }
    let mut owner = groups.node(1).resp();
    eventually("the memory is free", SOON, || (owner.info("working_memory") == "0").then_some(()));
    groups.first.nodes[0].kill();
    assert!(!finishes_huge(&stalled));
    assert_eq!(ask(&mut readers[0], "PING"), *"PONG");
}

#[test]
fn a_pipeline_that_alternates_between_groups_gets_a_huge_value() {
    let _shared = shared();
    let groups = groups_with("poll", "60000");
    reader_of_huge(&groups);
    groups.move_slots(0..=99, 2);
    let near = key_in(0..=99, "near");
    let lines = format!("GET huge; GET {near}; STRLEN huge; GET {near}");
    let bytes = transcript(groups.node(2), "HELLO 2", &lines);
    assert!(bytes.len() as u64 > HUGE, "{}", bytes[..bytes.len().min(200)].escape_ascii());
    assert!(bytes.ends_with(format!("x\r\n$-1\r\n:{HUGE}\r\n$-1\r\n+OK\r\n").as_bytes()));
}

#[test]
fn a_deleted_value_counts_at_its_owner_until_its_reader_leaves() {
    let _shared = shared();
    let groups = groups_with("poll", "60000");
    // An unfinished reply would keep `huge`, and leave no room for the next one.
    assert!(finishes_huge(&reader_of_huge(&groups)));
    let (owner, mut reader) = (&mut groups.node(1).resp(), groups.node(2).resp());
    ask(owner, "DEL huge");
    let used = |owner: &mut Resp| owner.info("working_memory").parse::<u64>().unwrap();
    eventually("the string fits", SOON, || ask(owner, "SETRANGE long 24000000 x").number());
    reader.send(&["GET", "long"]).unwrap();
    reader.stream().read_exact(&mut [0]).unwrap();
    ask(owner, "DEL long");
    eventually("it counts", SOON, || (23_000_000..30_000_000).contains(&used(owner)).then_some(()));
    drop(reader);
    eventually("the memory is free", SOON, || (used(owner) == 0).then_some(()));
}

#[test]
fn long_writes_through_another_group_reserve_memory_at_their_owner() {
    let _shared = shared();
    let (groups, value) = (groups_with("poll", "60000"), "v".repeat(5_000_000));
    thread::scope(|scope| {
        for mut client in (0..16).map(|_| groups.node(2).resp()) {
            let value = value.as_str();
            scope.spawn(move || client.set("key", value));
        }
    });
    let mut owner = groups.node(1).resp();
    let peak: u64 = owner.info("working_memory_peak").parse().unwrap();
    assert!((10_000_000..=CAP_MB << 18).contains(&peak), "{peak}");
    eventually("the memory is free", SOON, || (owner.info("working_memory") == "0").then_some(()));
}
