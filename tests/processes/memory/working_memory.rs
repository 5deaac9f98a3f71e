//! Many large requests at once, at nodes under `ulimit -d`: they take turns, and no node ends.

use std::io::{self, Read};
use std::thread;

use rustix::process::Signal;

use crate::common::client::{Resp, ask, request};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::tool::limited;
use crate::common::{SOON, eventually, shared};

/// A node has 100 MB for data, and 50 MB of working memory.
const CAP_MB: u64 = 200;
const FLAGS: [&str; 4] = ["--io", "poll", "--request-timeout", "60000"];
const CLIENTS: usize = 30;

fn start(node: &mut Node) {
    node.start_by(limited(&node.command(), "-d", CAP_MB));
}

fn single_node(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(1, &[&FLAGS[..], flags].concat());
    start(&mut cluster.nodes[0]);
    cluster.wait_until_ready();
    cluster
}

/// Adds elements of 8 MB to `key`. Returns the length of a reply that lists them.
fn fill(client: &mut Resp, command: &str) -> usize {
    let elements: Vec<_> = (1_000..1_200).map(|it| it.to_string().repeat(10_000)).collect();
    let writes: Vec<_> = elements.iter().map(|it| vec![command, "key", it]).collect();
    assert!(client.pipeline(&writes).unwrap().iter().all(|reply| reply.error().is_none()));
    request(&elements).len()
}

/// Many clients of `node` send these lines while `owner` stands still, so that it gets all at once.
fn send_together(node: &Node, owner: &Node, lines: &[&str]) -> Vec<Resp> {
    let (mut clients, mut other) = (Vec::from_iter((0..CLIENTS).map(|_| node.resp())), node.resp());
    clients.iter_mut().for_each(|client| assert_eq!(ask(client, "PING"), *"PONG"));
    owner.signal(Signal::STOP);
    for client in &mut clients {
        lines.iter().for_each(|line| client.send(&Vec::from_iter(line.split(' '))).unwrap());
        // Requests that a node takes in one turn would share a call.
        if node.port != owner.port {
            ask(&mut other, "INFO");
        }
    }
    owner.signal(Signal::CONT);
    clients
}

/// Each client gets a reply of `len` bytes that begins with `head`.
fn expect_replies(clients: Vec<Resp>, head: &str, len: usize) {
    thread::scope(|scope| {
        for client in clients {
            scope.spawn(move || {
                let (mut reply, mut first) = (client.stream().take(len as u64), [0; 30]);
                reply.read_exact(&mut first).expect("the node answers");
                assert!(first.starts_with(head.as_bytes()), "{}", first.escape_ascii());
                io::copy(&mut reply, &mut io::sink()).unwrap();
                assert_eq!(reply.limit(), 0, "the node has closed the connection");
            });
        }
    });
}

fn expect_all_released(node: &Node) {
    let mut client = node.resp();
    assert_ne!(client.info("working_memory_peak"), "0");
    let is_free = || (client.info("working_memory") == "0").then_some(());
    eventually("the working memory is free", SOON, is_free);
}

#[test]
fn reads_that_compute_or_copy_wait_for_each_other() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let node = &cluster.nodes[0];
    let len = fill(&mut node.resp(), "SADD");
    // The read that waits is not the first of its pipeline.
    let clients = send_together(node, node, &["SCARD key", "SUNION key none"]);
    expect_replies(clients, ":200\r\n*200\r\n", 6 + len);
    expect_replies(send_together(node, node, &["DUMP key"]), "$800", 8_000_000);
    // A client that waits for its second reply is not charged for the first one any more.
    expect_replies(send_together(node, node, &["SUNION key none"; 2]), "*200", 2 * len);
    expect_all_released(node);
}

#[test]
fn a_listing_waits_until_another_one_is_read() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[&FLAGS[..], &["--max-client-memory", "0"]].concat());
    start(&mut cluster.nodes[0]);
    cluster.wait_until_ready();
    let [mut client, mut first, mut second] = [(); 3].map(|()| cluster.nodes[0].resp());
    assert!(ask(&mut client, "FLUSHALL").is_ok());
    // Two listings exceed the working memory and the spare memory together.
    let names: Vec<_> = (1_000..1_900).map(|it| it.to_string().repeat(10_000)).collect();
    names.iter().for_each(|name| assert_eq!(ask(&mut client, &format!("SET {name} v")), *"OK"));
    first.send(&["KEYS", "*"]).unwrap();
    eventually("the first listing is whole", SOON, || {
        (client.info("working_memory").parse::<usize>().unwrap() > 35_000_000).then_some(())
    });
    second.send(&["KEYS", "*"]).unwrap();
    eventually("the second listing waits", SOON, || {
        (client.info("working_memory_waiting") == "1").then_some(())
    });
    expect_replies(vec![first, second], "*900\r\n", request(&names).len());
    expect_all_released(&cluster.nodes[0]);
}

#[test]
fn a_transaction_gets_more_payloads_than_the_memory_holds() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    fill(client, "RPUSH");
    ask(client, "MULTI");
    (0..CLIENTS).for_each(|_| assert_eq!(ask(client, "DUMP key"), *"QUEUED"));
    let (replies, payload) = (ask(client, "EXEC"), ask(client, "DUMP key"));
    assert_eq!(payload.error(), None);
    assert_eq!(replies.items().iter().filter(|reply| **reply == payload).count(), CLIENTS);
}

/// The payload of a string with a first byte and this many runs of 264 more, compressed by LZF.
fn compressed(runs: u32) -> Vec<u8> {
    let length = |len: u32| [&[0x80][..], &len.to_be_bytes()].concat();
    let (lzf_string, literal) = (vec![0, 0xc3], vec![0, b'x']);
    let lengths = [length(2 + 3 * runs), length(1 + 264 * runs)].concat();
    // A payload of version 12 needs no checksum.
    let end = vec![12, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    [lzf_string, lengths, literal, [0xe0, 0xff, 0].repeat(runs as usize), end].concat()
}

#[test]
fn restore_unpacks_no_more_than_fits() {
    let _shared = shared();
    let cluster = single_node(&["--max-value-size", "512mb"]);
    let mut client = cluster.nodes[0].resp();
    let mut restore = |runs| {
        let words: [&[u8]; 4] = [b"RESTORE", b"key", b"0", &compressed(runs)];
        client.call(&words).expect("the node lives")
    };
    let refusal = restore(1_000_000);
    assert!(refusal.error().is_some_and(|error| error.starts_with("OOM ")), "{refusal:?}");
    // More than a quarter of the working memory: the node has no data yet.
    eventually("the value is restored", SOON, || restore(60_000).is_ok().then_some(()));
    assert_eq!(ask(&mut client, "STRLEN key").number(), Some(15_840_001));
}

#[test]
fn long_replies_of_another_group_come_one_after_the_other() {
    let _shared = shared();
    let groups = Groups::capped(CAP_MB, &FLAGS);
    let (owner, node) = (groups.node(1), groups.node(2));
    let len = fill(&mut owner.resp(), "RPUSH");
    // The owner offers responses once gossip has brought it the other group's feature level.
    eventually("a reply is fetched", SOON, || {
        let script = "EVAL_RO return(redis.call('LRANGE',KEYS[1],0,19)) 1 key";
        assert_eq!(ask(&mut node.resp(), script).items().len(), 20);
        let info = ask(&mut node.resp(), "INFO memory").text();
        (!info.contains("working_memory_peak:0")).then_some(())
    });
    expect_replies(send_together(node, owner, &["LRANGE key 0 -1"]), "*200\r\n", len);
    let (client, list) = (&mut node.resp(), ask(&mut owner.resp(), "LRANGE key 0 -1"));
    assert!(ask(client, "EVAL_RO return(redis.call('LRANGE',KEYS[1],0,-1)) 1 key") == list);
    ask(client, "MULTI");
    ask(client, "LPOP key 200");
    assert!(ask(client, "EXEC").items() == [list]);
    [owner, node].into_iter().for_each(expect_all_released);
}

/// The `ulimit -d` of the follower in [`with_full_follower_behind`].
pub const FULL_FOLLOWER_MB: u64 = 300;

/// A cluster whose first node is stopped, and needs a snapshot that does not fit beside its data.
pub fn with_full_follower_behind() -> Cluster {
    let flags = ["--snapshot-log=64kb", "--max-retained-log=0", "--maxmemory=140mb"];
    let mut cluster = Cluster::new(3, &flags);
    let follower = &mut cluster.nodes[0];
    follower.start_by(limited(&follower.command(), "-d", FULL_FOLLOWER_MB));
    cluster.start_all();
    cluster.wait_until_ready();
    let leader = &mut cluster.nodes[2].resp();
    for key in 0..130 {
        assert_eq!(ask(leader, &format!("SETRANGE {key} 1000000 x")).error(), None);
    }
    let follower = &mut cluster.nodes[0];
    assert_eq!(ask(&mut follower.resp(), "STRLEN 129").number(), Some(1_000_001));
    follower.stop();
    // Too much differs for a catch-up by digests.
    for key in 0..130 {
        assert_eq!(ask(leader, &format!("EXPIRE {key} 100000")).number(), Some(1));
    }
    // More than the leader keeps of its log before a snapshot.
    leader.set("0", "new");
    leader.set("filler", &"x".repeat(2_000_000));
    let written: u64 = leader.info("raft_commit_index").parse().unwrap();
    leader.set("filler", &"x".repeat(2_000_000));
    eventually("the leader has compacted its log", SOON, || {
        // A snapshot that is due begins with the next entry.
        leader.set("filler", "");
        (leader.info("snapshot_index").parse::<u64>().unwrap() >= written).then_some(())
    });
    cluster
}

#[test]
fn a_full_follower_takes_a_snapshot_that_does_not_fit_beside_its_data() {
    let _shared = shared();
    let mut cluster = with_full_follower_behind();
    let leader = &mut cluster.nodes[2].resp();
    let (follower, others) = cluster.nodes.split_first_mut().unwrap();
    // The snapshot must not arrive before the settings.
    others.iter().for_each(|node| node.signal(Signal::STOP));
    follower.start_by(limited(&follower.command(), "-d", FULL_FOLLOWER_MB));
    let mut client = eventually("the follower listens", SOON, || Resp::connect(follower.port).ok());
    let words = ["CONFIG", "SET", "maxmemory", "150000000", "masteruser", "a \"b\"\0"];
    assert_eq!(client.call(&words).unwrap(), *"OK");
    others.iter().for_each(|node| node.signal(Signal::CONT));
    eventually("the follower has caught up", SOON, || {
        assert!(follower.runs(), "the follower has ended");
        let reply = Resp::connect(follower.port).ok()?.call(&["GET", "0"]).ok()?;
        reply.error().is_none().then(|| assert!(reply == *"new", "a stale read"))
    });
    assert!(follower.log().contains("Restarting, because"));
    assert_eq!(follower.resp().info("maxmemory"), words[3]);
    assert_eq!(ask(&mut follower.resp(), "CONFIG GET masteruser").items()[1], *words[5]);
    assert_eq!(ask(&mut follower.resp(), "DBSIZE"), ask(leader, "DBSIZE"));
}
