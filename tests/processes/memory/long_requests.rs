//! Long requests at nodes under `ulimit -d`: they take turns or are refused, and no node ends.

use std::net::Shutdown;
use std::thread;

use rustix::process::Signal;

use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::groups::{Groups, UPPER};
use crate::common::tool::limited;
use crate::common::{SOON, busy, eventually, shared};

const MB: usize = 1 << 20;

const TOO_LONG: &str = "OOM the request does not fit into working memory: send it in parts";

/// Starts the nodes with 150 MB for data, and 75 MB of working memory.
fn start(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.start_by(limited(&node.command(), "-d", 300));
    }
    for node in &cluster.nodes {
        node.wait_until_ready();
        // A replayed log may fill the memory until the next snapshot.
        let write = || ask(&mut node.resp(), "SET ready yes").is_ok().then_some(());
        eventually("it accepts data", 4 * SOON, write);
    }
    cluster.wait_until_ready();
}

fn cluster_with(size: usize, data_mb: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(size, &[&["--request-timeout", "600000"], flags].concat());
    start(&mut cluster);
    let client = &mut cluster.nodes[0].resp();
    for key in 0..data_mb {
        assert_eq!(ask(client, &format!("SETRANGE {key} 1000000 x")).error(), None);
    }
    cluster
}

/// A node with values that the allocator rounds up by a quarter, so less than its budget is free.
fn nearly_full_node() -> Cluster {
    let cluster = cluster_with(1, 0, &[]);
    let fill = |key: usize| request(&["SETRANGE", &key.to_string(), "8200", "x"]);
    let requests: Vec<u8> = (0..16_000).flat_map(fill).collect();
    assert_eq!(errors(&mut cluster.nodes[0].resp(), &requests), [""; 0]);
    cluster
}

fn set(len: usize) -> Vec<u8> {
    request(&["SET", "key", &"v".repeat(len)])
}

fn mset(len: usize) -> Vec<u8> {
    let pairs = (0..len / 10_000).flat_map(|key| [format!("m{key}"), "v".repeat(10_000)]);
    request(&Vec::from_iter(["MSET".to_owned()].into_iter().chain(pairs)))
}

fn transaction(len: usize) -> Vec<u8> {
    [request(&["MULTI"]), set(20_000).repeat(len / 20_000), request(&["EXEC"])].concat()
}

/// Sends requests. Returns the errors among their replies.
fn errors(client: &mut Resp, requests: &[u8]) -> Vec<String> {
    // The node's own time-out bounds the wait for a turn.
    client.stream().set_read_timeout(None).unwrap();
    client.stream().set_write_timeout(None).unwrap();
    client.send_bytes(requests).and_then(|()| client.send(&["PING"])).expect("the node reads");
    let replies = std::iter::repeat_with(|| client.receive().expect("the node answers"));
    let replies = replies.take_while(|reply| *reply != *"PONG");
    replies.filter_map(|reply| reply.error().map(str::to_owned)).collect()
}

/// Clients of all nodes send these kinds of requests at once. Returns the errors.
fn send_together(cluster: &Cluster, clients: usize, kinds: &[Vec<u8>]) -> Vec<String> {
    thread::scope(|scope| {
        let send = |number: usize| {
            let mut client = cluster.nodes[number % cluster.nodes.len()].resp();
            scope.spawn(move || errors(&mut client, &kinds[number % kinds.len()]))
        };
        let threads: Vec<_> = (0..clients).map(send).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

fn expect_all_released(node: &Node) {
    let is_free = || (node.resp().info("working_memory") == "0").then_some(());
    eventually("the working memory is free", SOON, is_free);
}

fn expect_restart(cluster: &mut Cluster, len: usize) {
    cluster.nodes.iter().for_each(expect_all_released);
    cluster.nodes.iter_mut().for_each(Node::kill);
    start(cluster);
    for node in &cluster.nodes {
        assert!(node.resp().get("key") == Some("v".repeat(len)));
    }
}

#[test]
fn long_values_pipelines_and_transactions_take_turns() {
    let _shared = shared();
    let kinds = [set(6 * MB), mset(6 * MB), set(3 * MB).repeat(2), transaction(6 * MB)];
    for io in ["poll", "threads"] {
        let mut cluster = cluster_with(1, 0, &["--io", io]);
        assert_eq!(send_together(&cluster, 16, &kinds), [""; 0]);
        assert_eq!(send_together(&cluster, 1, &kinds), [""; 0]);
        expect_restart(&mut cluster, 6 * MB);
    }
}

#[test]
fn a_request_that_can_never_fit_is_refused_before_it_is_read() {
    let _shared = shared();
    let cluster = cluster_with(1, 0, &["--max-value-size", "512mb"]);
    let client = &mut cluster.nodes[0].resp();
    let restore = request(&["RESTORE", "key", "0", &"v".repeat(150 * MB)]);
    assert_eq!(errors(client, &restore), [TOO_LONG]);
    client.send_bytes(&[request(&["MULTI"]), set(1)].concat()).unwrap();
    client.send_bytes(&restore).unwrap();
    let abort = format!("EXECABORT Transaction discarded because of: {TOO_LONG}");
    assert_eq!(errors(client, &[set(1), request(&["EXEC"])].concat()), [TOO_LONG, &abort]);
    assert_eq!(client.get("key"), None);
    assert!(client.info("mem_clients_peak").parse::<usize>().unwrap() < 2 * MB);
}

#[test]
#[ignore = "long: .ci/release"]
fn the_longest_value_that_a_group_accepts_can_be_changed_at_once() {
    let _shared = shared();
    for (mode, write) in [("strong", "XADD key * f"), ("eventual", "SET key")] {
        let cluster =
            cluster_with(3, 0, &["--max-value-size", "512mb", "--max-client-memory", "0"]);
        let client = &mut patient_client(&cluster.nodes[0]);
        assert!(ask(client, &format!("CONSISTENCY {mode}")).is_ok());
        let is_accepted = |megabytes: usize| {
            let reply = ask(client, &format!("{write} {}", "v".repeat(megabytes * MB)));
            reply.error().is_none_or(|error| !error.starts_with("OOM "))
        };
        assert!((24..=76).rev().step_by(2).any(is_accepted));
        let expire = || ask(client, "EXPIRE key 9999").number();
        assert_eq!(eventually("the value is changed", 4 * SOON, expire), 1);
        for node in &cluster.nodes {
            let has_expiry = || ask(&mut node.resp(), "TTL key").number().filter(|ttl| *ttl > 0);
            eventually("each node has the change", 4 * SOON, has_expiry);
        }
    }
}

/// A node that receives a long write may lose its leader, and so be unready for a long time.
fn wait_until_listening(node: &Node) {
    eventually("the node listens", SOON, || (!node.readiness().is_empty()).then_some(()));
}

/// The write arrives as an entry if its holder leads, and otherwise as a spread one.
#[test]
fn a_long_eventual_write_ends_no_peer_that_lacks_the_memory_for_it() {
    let _busy = busy();
    for (holder, peer) in [(0, 1), (1, 0)] {
        let mut cluster = Cluster::start(2, &["--consistency=eventual", "--max-value-size=64mb"]);
        cluster.nodes[peer].kill();
        let client = &mut patient_client(&cluster.nodes[holder]);
        let is_stored = || errors(client, &set(60 * MB)).is_empty().then_some(());
        eventually("the node stamps the write", 4 * SOON, is_stored);

        // The message fits into this process, but no copy of it.
        let node = &mut cluster.nodes[peer];
        node.start_by(limited(&node.command(), "-d", 160));
        wait_until_listening(node);
        let has_refused = || {
            node.log().contains("no memory for a long message")
                || peer > holder && node.info_number("working_memory_shortages") > 0
        };
        eventually("the peer refuses the write", 4 * SOON, || has_refused().then_some(()));

        node.kill();
        node.start();
        wait_until_listening(node);
        let has_value = || ask(&mut node.resp(), "STRLEN key").number().filter(|len| *len > 0);
        assert_eq!(eventually("the write arrives", 4 * SOON, has_value), 60 * MB as u64);
    }
}

/// Fills the group of `node` with keys that begin with `prefix`.
fn fill(node: &Node, prefix: &str) {
    let (client, value) = (&mut node.resp(), "v".repeat(MB));
    assert!((0..200).any(|key| !ask(client, &format!("SET {prefix}{key} {value}")).is_ok()));
}

/// Publishes the longest messages at all nodes at once, to subscribers that do not read.
fn expect_to_outlive_publications(nodes: &[&Node]) {
    let mut subscribers = Vec::new();
    for node in nodes {
        for subscription in [request(&["SUBSCRIBE", "channel"]), b"PSUBSCRIBE c*\n".to_vec()] {
            let mut subscriber = node.resp();
            subscriber.send_bytes(&subscription).unwrap();
            subscriber.stream().peek(&mut [0]).unwrap();
            subscribers.push(subscriber);
        }
    }
    let publications = request(&["PUBLISH", "channel", &"v".repeat(16 * MB)]).repeat(4);
    thread::scope(|scope| {
        for node in nodes.iter().chain(nodes) {
            // The node may close a publisher too, as one of its largest clients.
            scope.spawn(|| {
                let mut publisher = patient_client(node);
                let _ = publisher.send_bytes(&publications);
                (0..4).take_while(|_| publisher.receive().is_ok()).count()
            });
        }
    });
    drop(subscribers);
    nodes.iter().copied().for_each(expect_all_released);
}

#[test]
fn long_publications_end_no_full_node() {
    let _busy = busy();
    let cluster = cluster_with(3, 0, &[]);
    fill(&cluster.nodes[0], "");
    expect_to_outlive_publications(&Vec::from_iter(&cluster.nodes));
}

#[test]
fn long_publications_end_no_full_node_of_another_group() {
    let _busy = busy();
    let mut groups = Groups::new([1, 3], &[]);
    for node in groups.first.nodes.iter_mut().chain(&mut groups.second.nodes) {
        node.start_by(limited(&node.command(), "-d", 300));
    }
    groups.wait_until_ready();
    groups.move_slots(UPPER, 2);
    for group in [1, 2] {
        fill(groups.node(group), &format!("{{{}}}", groups.key_of(group, "tag")));
    }
    expect_to_outlive_publications(&Vec::from_iter(groups.nodes()));
}

#[test]
fn a_node_skips_a_long_publication_of_another_group_and_gets_the_next_one() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &["--max-value-size=64mb"]);
    groups.first.start_all();
    let small = &mut groups.second.nodes[0];
    small.start_by(limited(&small.command(), "-d", 160));
    groups.wait_until_ready();
    let (publisher, subscriber) = (&mut groups.node(1).resp(), &mut groups.node(2).resp());
    subscriber.call(&["SUBSCRIBE", "channel"]).unwrap();

    assert_eq!(errors(publisher, &request(&["PUBLISH", "channel", &"v".repeat(50 * MB)])), [""; 0]);
    let has_skipped = || (groups.node(2).info_number("working_memory_shortages") > 0).then_some(());
    eventually("the message is skipped", SOON, has_skipped);
    publisher.call(&["PUBLISH", "channel", "next"]).unwrap();
    let Reply::Array(message) = subscriber.receive().unwrap() else { panic!("no message") };
    assert!(message[2] == *"next");
}

#[test]
fn no_length_of_a_call_in_a_script_ends_the_node() {
    let _busy = busy();
    let mut cluster = Cluster::new(1, &["--max-value-size=64mb", "--script-time-limit", "60000"]);
    let node = &mut cluster.nodes[0];
    node.start_by(limited(&node.command(), "-d", 200));
    node.wait_until_ready();
    for command in ["PUBLISH", "SET"] {
        for megabytes in (24..60).step_by(4) {
            let script =
                format!("redis.call('{command}', 'k', string.rep('v', {megabytes} * 2^20))");
            for error in errors(&mut node.resp(), &request(&["EVAL", &script, "0"])) {
                assert!(error.starts_with("OOM ") || error.contains("memory"), "{error}");
            }
        }
    }
}

/// The debug program ends if a connection copies the value without a reservation.
#[test]
fn short_commands_on_a_long_eventual_value_stay_within_the_working_memory() {
    let _shared = shared();
    // Only the shorter value may go into the log together with a command.
    for len in [8 * MB, 12 * MB] {
        let mut cluster = cluster_with(3, 0, &["--consistency", "eventual"]);
        // Without a majority the value does not drain.
        cluster.nodes[1..].iter_mut().for_each(Node::kill);
        let client = &mut cluster.nodes[0].resp();
        let is_stored = || errors(client, &set(len)).is_empty().then_some(());
        eventually("the node stamps the write", SOON, is_stored);
        for commands in [
            "EXPIRE key 9999",
            "RENAME key other",
            "BLPOP key 1",
            "LPOP key; LPOP key",
            "MULTI; APPEND key v; EXEC",
            "INCR n; PERSIST key; INCR n",
            "EVAL return(redis.call('APPEND',KEYS[1],'v')) 1 key",
        ] {
            let encode = |command: &str| request(&Vec::from_iter(command.split(' ')));
            let requests = Vec::from_iter(commands.split("; ").flat_map(encode));
            assert_ne!(errors(client, &requests), [""; 0], "{commands} needs a majority");
        }
        assert_eq!(ask(client, "STRLEN key").number(), Some(len as u64));
        expect_all_released(&cluster.nodes[0]);
    }
}

#[test]
fn a_request_with_a_million_arguments_fits_beside_the_data() {
    let _shared = shared();
    let cluster = cluster_with(1, 110, &[]);
    let push = request(&[vec!["RPUSH", "list"], vec!["item"; 1_000_000]].concat());
    assert_eq!(errors(&mut cluster.nodes[0].resp(), &push), [""; 0]);
}

#[test]
fn a_request_with_a_million_arguments_is_refused_if_the_process_lacks_the_memory() {
    let _shared = shared();
    let cluster = nearly_full_node();
    let read = request(&[vec!["MGET"], vec!["a missing key"; 1_000_000]].concat());
    assert_eq!(errors(&mut cluster.nodes[0].resp(), &read), [TOO_LONG]);
}

#[test]
fn a_client_that_stalls_in_a_long_request_blocks_nobody() {
    let _shared = shared();
    let cluster = cluster_with(1, 0, &[]);
    let (node, long) = (&cluster.nodes[0], set(10 * MB));
    let (stalled, other) = (&mut node.resp(), &mut node.resp());
    stalled.send_bytes(&long[..MB]).unwrap();
    eventually("it has reserved", SOON, || {
        (other.info("working_memory_peak") != "0").then_some(())
    });
    other.set("short", "v");
    assert_eq!(errors(other, &long), [""; 0]);
    assert_eq!(errors(stalled, &long[MB..]), [""; 0]);
    expect_all_released(node);
}

#[test]
#[ignore = "long: .ci/release"]
fn many_writers_of_long_values_fit_beside_the_data() {
    let _shared = shared();
    let mut cluster = cluster_with(1, 70, &[]);
    assert_eq!(send_together(&cluster, 32, &[set(8 * MB)]), [""; 0]);
    expect_restart(&mut cluster, 8 * MB);
}

#[test]
#[ignore = "long: .ci/release"]
fn long_writes_of_all_members_meet_at_the_leader() {
    let _shared = shared();
    for mode in ["STRONG", "EVENTUAL"] {
        let mut cluster = cluster_with(3, 70, &[]);
        assert_eq!(send_together(&cluster, 1, &[set(8 * MB)]), [""; 0]);
        let write = [request(&["CONSISTENCY", mode]), set(8 * MB)].concat();
        // The leader's log counts against `maxmemory` until its next snapshot.
        let errors = send_together(&cluster, 18, &[write]);
        assert!(errors.iter().all(|error| error.starts_with("OOM ")), "{errors:?}");
        expect_restart(&mut cluster, 8 * MB);
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn the_longest_requests_of_a_group_come_one_after_the_other() {
    let _shared = shared();
    let mut cluster = cluster_with(3, 70, &[]);
    cluster.nodes[0].resp().set("key", "v");
    let errors = send_together(&cluster, 3, &[mset(30 * MB)]);
    assert!(errors.len() < 3 && errors.iter().all(|it| it.starts_with("OOM ")), "{errors:?}");
    expect_restart(&mut cluster, 1);
}

#[test]
#[ignore = "long: .ci/release"]
fn many_pipelines_of_shorter_values_fit_beside_the_data() {
    let _shared = shared();
    let mut cluster = cluster_with(1, 70, &[]);
    let errors = send_together(&cluster, 64, &[set(50_000).repeat(40)]);
    assert!(errors.iter().all(|error| error.starts_with("OOM ")), "{errors:?}");
    expect_restart(&mut cluster, 50_000);
}

#[test]
#[ignore = "long: .ci/release"]
fn hundreds_of_writers_beyond_the_clients_memory_do_not_end_a_full_node() {
    let _shared = shared();
    for requests in [set(150_000).repeat(2), set(300_000), set(2_000).repeat(150)] {
        let cluster = nearly_full_node();
        let node = &cluster.nodes[0];
        let mut clients: Vec<Resp> = (0..500).map(|_| node.resp()).collect();
        clients.iter_mut().for_each(|client| assert_eq!(ask(client, "PING"), *"PONG"));
        // The node finds all requests at once, as far as the sockets hold them.
        node.signal(Signal::STOP);
        for client in &mut clients {
            client.stream().set_nonblocking(true).unwrap();
            let _ = client.send_bytes(&requests);
            client.stream().set_nonblocking(false).unwrap();
            client.stream().shutdown(Shutdown::Write).unwrap();
        }
        node.signal(Signal::CONT);
        for client in &mut clients {
            while client.receive().is_ok() {}
        }
        assert_eq!(ask(&mut node.resp(), "DEL 0").number(), Some(1));
        expect_all_released(node);
    }
}
