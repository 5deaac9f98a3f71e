//! Ordinary loads that exceed `--max-client-memory` are slowed down, and close no client.

use std::thread;

use rustix::process::Signal;

use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};

/// Runs a test at a node with the data limit of a 256 MB container, once for each front end.
fn with_each_front_end(client_memory: &str, test: impl Fn(&Node)) {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let limits = ["--maxmemory", "128mb", "--max-client-memory", client_memory];
        let flags = ["--io", io, "--request-timeout", "60000"];
        test(&Cluster::start(1, &[limits, flags].concat()).nodes[0]);
    }
}

fn connect(node: &Node, count: usize) -> Vec<Resp> {
    let mut clients = Vec::from_iter((0..count).map(|_| node.resp()));
    clients.iter_mut().for_each(|client| assert_eq!(ask(client, "PING"), *"PONG"));
    clients
}

#[test]
fn idle_connections_lose_their_buffers_and_stay_open() {
    // 3,000 connections have as much each in 32 MB.
    with_each_front_end("4mb", |node| {
        let mut clients = connect(node, 400);
        clients.iter_mut().for_each(|client| client.set("key", &"v".repeat(8_000)));
        clients.iter_mut().for_each(|client| assert_eq!(ask(client, "PING"), *"PONG"));
        assert_eq!(node.resp().info("evicted_clients"), "0");
    });
}

#[test]
#[cfg(target_os = "linux")]
fn a_small_process_gives_only_some_connections_a_thread() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--io", "threads", "--process-memory", "256mb"]);
    let _clients = connect(&cluster.nodes[0], 400);
    let threads = std::fs::read_dir(format!("/proc/{}/task", cluster.nodes[0].pid())).unwrap();
    assert!((100..250).contains(&threads.count()));
}

#[test]
fn writers_whose_requests_exceed_the_limit_together_take_turns() {
    with_each_front_end("32mb", |node| {
        let clients = connect(node, 200);
        // The node finds all requests at once, as far as the sockets hold them.
        node.signal(Signal::STOP);
        thread::scope(|scope| {
            for mut client in clients {
                scope.spawn(move || client.set("key", &"v".repeat(200_000)));
            }
            node.signal(Signal::CONT);
        });
        assert_eq!(node.resp().info("evicted_clients"), "0");
    });
}

/// Lets 400 clients send the same requests of about 100 KB at once. Each must get its `count`
/// replies, and no error.
fn serve_crowd(requests: &[u8], count: usize) {
    with_each_front_end("8mb", |node| {
        let clients = connect(node, 400);
        node.signal(Signal::STOP);
        thread::scope(|scope| {
            for mut client in clients {
                scope.spawn(move || {
                    client.send_bytes(requests).unwrap();
                    (0..count).for_each(|_| assert_eq!(client.receive().unwrap().error(), None));
                });
            }
            node.signal(Signal::CONT);
        });
        assert_eq!(node.resp().info("evicted_clients"), "0");
    });
}

#[test]
fn a_crowd_that_sends_transactions_is_slowed_and_not_closed() {
    let sets = request(&["SET", "key", &"v".repeat(2_000)]).repeat(50);
    serve_crowd(&[request(&["MULTI"]), sets, request(&["EXEC"])].concat(), 52);
}

#[test]
fn a_crowd_that_sends_many_arguments_is_slowed_and_not_closed() {
    let value = "v".repeat(2_000);
    serve_crowd(&request(&[vec!["MSET"], ["key", &value].repeat(50)].concat()), 1);
}

#[test]
fn a_crowd_that_sends_scripts_is_slowed_and_not_closed() {
    let (first, second) = ("1".repeat(5_000), "2".repeat(95_000));
    serve_crowd(&request(&["EVAL", "return #ARGV[2]", "0", &first, &second]), 1);
}

#[test]
fn a_crowd_that_sends_inline_commands_is_slowed_and_not_closed() {
    serve_crowd(format!("SET key {}\r\n", "v".repeat(50_000)).repeat(2).as_bytes(), 2);
}

#[test]
fn writers_that_stall_in_their_turns_block_no_other_writer() {
    with_each_front_end("4mb", |node| {
        let set = request(&["SET", "key", &"v".repeat(100_000)]);
        let (begin, end) = set.split_at(60_000);
        let mut stalled = connect(node, 30);
        stalled.iter_mut().for_each(|client| client.send_bytes(begin).unwrap());
        node.resp().set("key", &"v".repeat(100_000));
        stalled.iter_mut().for_each(|client| client.send_bytes(end).unwrap());
        stalled.iter_mut().for_each(|client| assert!(client.receive().unwrap().is_ok()));
    });
}

/// Sets 400 keys to 50 KB each. Returns a command for each, in which the key replaces `#`.
fn fill(client: &mut Resp) -> impl Fn(&str) -> Vec<Vec<u8>> + use<> {
    (0..400).for_each(|key| client.set(&key.to_string(), &"v".repeat(50_000)));
    |line| {
        let command = |key: usize| line.replace('#', &key.to_string());
        Vec::from_iter((0..400).map(|key| request(&Vec::from_iter(command(key).split(' ')))))
    }
}

#[test]
fn a_pipeline_that_reads_and_touches_long_values_is_served() {
    with_each_front_end("16mb", |node| {
        let client = &mut node.resp();
        let for_each_key = fill(client);
        let (gets, touches) = (for_each_key("GET #"), for_each_key("EXPIRE # 999"));
        let pairs = gets.iter().zip(&touches).flat_map(|(get, touch)| [get.clone(), touch.clone()]);
        let pairs = Vec::from_iter(pairs);
        let getex = for_each_key("GETEX # EX 999");
        for commands in [pairs, [gets, touches].concat(), getex] {
            client.send_bytes(&commands.concat().repeat(4)).unwrap();
            for _ in 0..4 * commands.len() {
                let reply = client.receive().expect("the connection stays open");
                assert!(reply == Reply::Integer(1) || reply.text().len() == 50_000);
            }
        }
    });
}

#[test]
fn a_client_that_does_not_read_is_still_closed() {
    with_each_front_end("8mb", |node| {
        let (deaf, other) = (&mut node.resp(), &mut node.resp());
        let reads = fill(other)("GETEX # EX 999").concat();
        deaf.send_bytes(&[request(&["MULTI"]), reads, request(&["EXEC"])].concat()).unwrap();
        eventually("it is closed", SOON, || (other.info("evicted_clients") == "1").then_some(()));
    });
}

#[test]
fn a_write_whose_reply_does_not_fit_is_answered_unknown() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let client = &mut groups.node(1).resp();
    for key in [groups.key_of(1, "hash"), groups.key_of(2, "hash")] {
        let write = format!("HGETEX {key} EX 999 FIELDS 600{}", " f".repeat(600));
        let script = format!("EVAL return(redis.call(unpack(ARGV))) 1 {key} {write}");
        for lines in [vec![&*write], vec!["MULTI", &write, "EXEC"], vec![&script]] {
            client.call(&["HSET", &key, "f", &"v".repeat(1 << 20)]).unwrap();
            let reply = Vec::from_iter(lines.iter().map(|line| ask(client, line))).pop().unwrap();
            let reply = if lines.len() > 1 { &reply.items()[0] } else { &reply };
            assert!(reply.error().is_some_and(|it| it.starts_with("UNKNOWN ")), "{reply:?}");
            let ttl = ask(client, &format!("HTTL {key} FIELDS 1 f"));
            assert!(ttl.items()[0].number().is_some_and(|it| it > 0), "it has taken effect");
        }
    }
}
