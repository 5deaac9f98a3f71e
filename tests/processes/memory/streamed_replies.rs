//! Replies that are as large as the data of a node under `ulimit -d`.

use std::io::{self, BufRead, BufReader, Read};
use std::thread;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::tool::limited;
use crate::common::{SOON, eventually, shared};

pub const MB: usize = 1_000_000;

/// The node has 150 MB for data, 75 MB of working memory, and 37 MB for its clients.
pub const CAP_MB: u64 = 300;

/// On a busy machine a write may wait long behind the encoding of a reply.
const FLAGS: &[&str] = &["--request-timeout", "60000"];

pub fn single_node(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(1, &[FLAGS, flags].concat());
    let node = &mut cluster.nodes[0];
    node.start_by(limited(&node.command(), "-d", CAP_MB));
    cluster.wait_until_ready();
    cluster
}

/// A nearly full node refuses writes while a snapshot keeps old data.
pub fn write(client: &mut Resp, line: &str) {
    eventually("the write fits", SOON, || match ask(client, line).error() {
        Some(error) if error.starts_with("OOM ") => None,
        Some(error) => panic!("{error}"),
        None => Some(()),
    });
}

fn append(client: &mut Resp, megabytes: usize) {
    for number in 0..megabytes {
        let part = format!("{number:08}").repeat(MB / 8);
        write(client, &format!("APPEND key {part}"));
    }
}

/// Asks for a string, and reads only its length. Returns the rest.
fn begin_to_read(node: &Node, line: &str) -> io::Take<impl Read + Send + use<>> {
    let mut client = node.resp();
    client.send(&Vec::from_iter(line.split(' '))).unwrap();
    let (mut input, mut head) =
        (BufReader::new(client.stream().try_clone().unwrap()), String::new());
    input.read_line(&mut head).unwrap();
    let len = head.trim().strip_prefix('$').and_then(|len| len.parse().ok());
    input.take(len.unwrap_or_else(|| panic!("{line}: {head:?}\n{}", node.log())))
}

/// True if the node has sent the whole string.
fn read_rest(mut rest: io::Take<impl Read>) -> bool {
    io::copy(&mut rest, &mut io::sink()).is_ok() && rest.limit() == 0
}

fn read_together(node: &Node, lines: &[&str], count: usize) {
    let readers: Vec<_> =
        lines.iter().cycle().take(count).map(|it| begin_to_read(node, it)).collect();
    thread::scope(|scope| {
        for reader in readers {
            scope.spawn(move || assert!(read_rest(reader), "the node has closed a reader"));
        }
    });
}

const STRING_READS: [&str; 3] = ["DUMP key", "GETRANGE key 1 -2", "GET key"];

#[test]
fn readers_of_a_value_above_the_clients_memory_are_all_served() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = single_node(&["--io", io, "--max-client-memory", "8mb"]);
        let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
        append(client, 16);
        read_together(node, &STRING_READS, 6);
        let whole = ask(client, "GET key").text();
        assert!(ask(client, "GETRANGE key 3 -6").text() == whole[3..whole.len() - 5]);
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn many_readers_of_a_value_that_fills_the_memory_are_all_served() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = single_node(&["--io", io, "--max-value-size", "512mb"]);
        append(&mut cluster.nodes[0].resp(), 135);
        read_together(&cluster.nodes[0], &STRING_READS, 32);
    }
}

#[test]
fn the_text_of_a_document_may_be_six_times_as_long_as_the_document() {
    let _shared = shared();
    let cluster = single_node(&["--max-client-memory", "4mb"]);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    let elements = vec![format!("\"{}\"", "\\u0001".repeat(50_000)); 30];
    assert!(ask(client, "JSON.SET key $ []").is_ok());
    for element in &elements {
        assert_eq!(client.call(&["JSON.ARRAPPEND", "key", "$", element]).unwrap().error(), None);
    }
    read_together(node, &["JSON.GET key", "DUMP key"], 2);
    assert!(ask(client, "JSON.GET key $").text() == format!("[[{}]]", elements.join(",")));
}

#[test]
fn a_value_counts_once_only_a_slow_reply_keeps_it() {
    let _shared = shared();
    let cluster = single_node(&["--max-client-memory", "24mb"]);
    let (node, client) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    let used = |client: &mut Resp| client.info("working_memory").parse::<usize>().unwrap();
    append(client, 15);
    let first = begin_to_read(node, "GET key");
    eventually("a stored value costs nothing", SOON, || (used(client) == 0).then_some(()));
    ask(client, "DEL key");
    eventually("the old value counts", SOON, || (used(client) > 14 * MB).then_some(()));
    append(client, 16);
    let second = begin_to_read(node, "DUMP key");
    assert_eq!(client.info("evicted_clients"), "0");
    ask(client, "DEL key");
    eventually("a reader is closed", SOON, || {
        (client.info("evicted_clients") == "1").then_some(())
    });
    assert_eq!([first, second].map(read_rest), [true, false]);
    eventually("the memory is free", SOON, || (used(client) == 0).then_some(()));
}

/// Replaces all keys by this many thousands. Returns their names in ascending order.
fn set_keys(client: &mut Resp, thousands: usize) -> Vec<String> {
    let names: Vec<_> = (0..thousands * 1_000).map(|number| format!("key:{number:08}")).collect();
    assert_eq!(ask(client, "FLUSHALL"), *"OK");
    for part in names.chunks(1_000) {
        write(client, &format!("MSET {} v", part.join(" v ")));
    }
    names
}

fn sorted(names: &Reply) -> Vec<String> {
    let mut names: Vec<_> = names.items().iter().map(Reply::text).collect();
    names.sort_unstable();
    names
}

fn list_keys(thousands: usize) {
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    let names = set_keys(client, thousands);
    assert!(sorted(&ask(client, "KEYS *")) == names);
    let page = ask(client, "SCAN 0 COUNT 10000000");
    assert!(page.items()[0] == *"0" && sorted(&page.items()[1]) == names);
    assert_ne!(client.info("working_memory_peak"), "0");
}

fn list_keys_through_groups(thousands: usize) {
    let groups = Groups::capped(CAP_MB, FLAGS);
    let names = set_keys(&mut groups.node(1).resp(), thousands);
    for group in [1, 2] {
        assert!(sorted(&ask(&mut groups.node(group).resp(), "KEYS *")) == names, "group {group}");
    }
}

#[test]
fn many_names_are_listed_in_the_working_memory() {
    let _shared = shared();
    list_keys(20);
    list_keys_through_groups(20);
}

#[test]
#[ignore = "long: .ci/release"]
fn a_full_node_lists_all_its_keys() {
    let _shared = shared();
    list_keys(1_600);
    list_keys_through_groups(1_600);
}

#[test]
#[ignore = "long: .ci/release"]
fn a_full_process_outlives_reads_that_fit_only_its_budget() {
    let _shared = shared();
    for (command, value, read) in [("SADD set", "", "SUNION set none"), ("MSET", " v", "KEYS k*")] {
        let cluster = single_node(&["--max-client-memory", "0"]);
        let client = &mut cluster.nodes[0].resp();
        let megabytes = if value.is_empty() { 52 } else { 72 };
        for first in (0..megabytes * 100).step_by(100) {
            let names = (first..first + 100).map(|number| format!(" k{number:09999}{value}"));
            write(client, &format!("{command}{}", String::from_iter(names)));
        }
        // The allocator rounds values of this length up by a quarter.
        for part in megabytes..125 {
            let pairs = (0..240).map(|number| format!(" {part}:{number} {number:04100}"));
            write(client, &format!("MSET{}", String::from_iter(pairs)));
        }
        let reply = ask(client, read);
        match reply.error() {
            Some(error) => assert!(error.starts_with("OOM "), "{error}"),
            None => assert_eq!(reply.items().len(), megabytes * 100),
        }
        let drawn = ask(client, "SRANDMEMBER set -11000");
        assert!(drawn.error().is_none_or(|error| error.starts_with("OOM ")), "{drawn:?}");
        for line in ["MULTI", "SUNION set none", "SUNION set none", "EXEC"] {
            assert_eq!(ask(client, line).error(), None, "{line}");
        }
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn a_full_node_pops_nearly_all_of_its_data_at_once() {
    let _shared = shared();
    for (add, score, pop, megabytes, count) in [
        ("RPUSH", "", "RPOP", 130, "llen"),
        ("SADD", "", "SPOP", 85, "scard"),
        ("ZADD", "1 ", "ZPOPMAX", 42, "zcard"),
    ] {
        let cluster = single_node(&["--max-client-memory", "0"]);
        let (client, len) = (&mut cluster.nodes[0].resp(), megabytes * 2_000);
        for first in (0..len).step_by(2_000) {
            let names = (first..first + 2_000).map(|number| format!(" {score}{number:0500}"));
            write(client, &format!("{add} key{}", String::from_iter(names)));
        }
        let popped = ask(client, &format!("{pop} key {}", len - 7));
        assert_eq!(popped.items().len(), (len - 7) * if score.is_empty() { 1 } else { 2 });
        assert_eq!(ask(client, &format!("{count} key")).number(), Some(7));
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn a_transaction_pops_a_large_set_while_a_backup_keeps_an_older_version() {
    // The process cannot hold these members twice, even without gaps in its heap.
    const LEN: usize = 194_000;
    let _shared = shared();
    let cluster = single_node(&["--max-client-memory", "0"]);
    let (client, mut stalled) = (&mut cluster.nodes[0].resp(), cluster.nodes[0].resp());
    for first in (0..LEN).step_by(2_000) {
        if first == 110_000 {
            stalled.send(&["BACKUP"]).unwrap();
            stalled.receive().unwrap();
        }
        let names = (first..first + 2_000).map(|number| format!(" {number:0500}"));
        write(client, &format!("SADD key{}", String::from_iter(names)));
    }
    for line in ["MULTI", &format!("SPOP key {}", LEN - 7)] {
        assert_eq!(ask(client, line).error(), None);
    }
    assert_eq!(ask(client, "EXEC").items()[0].items().len(), LEN - 7);
    assert_eq!(ask(client, "SCARD key").number(), Some(7));
}
