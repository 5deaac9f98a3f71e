//! Short writes that copy or keep much stored data, at a node under `ulimit -d`.

use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::tool::limited;
use crate::common::{SOON, busy, eventually, is_forced_cold, shared};
use crate::memory::streamed_replies::{CAP_MB, MB, single_node, write};
use crate::storage::damage::take_snapshot;

#[test]
#[ignore = "long: .ci/release"]
fn a_removal_from_all_pages_of_a_huge_list_ends_its_readers_and_not_the_node() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    let push = format!("RPUSH key{}", format!(" {} a b", "v".repeat(990)).repeat(1_000));
    (0..135).for_each(|_| write(client, &push));
    for (read, removed) in [(&["LRANGE", "key", "0", "-1"][..], "a"), (&["BACKUP"], "b")] {
        let mut reader = cluster.nodes[0].resp();
        reader.send(read).unwrap();
        reader.stream().peek(&mut [0]).unwrap();
        assert_eq!(ask(client, &format!("LREM key 0 {removed}")).number(), Some(135_000));
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn a_reader_that_is_exempt_from_eviction_cannot_keep_more_than_the_process_has() {
    let _shared = shared();
    let cluster = single_node(&["--max-client-memory", "0"]);
    let client = &mut cluster.nodes[0].resp();
    let push = format!("RPUSH key{}", format!(" {} a b", "v".repeat(990)).repeat(1_000));
    (0..135).for_each(|_| write(client, &push));
    // A long request would wait for the working memory that the old list takes.
    let short_push = format!("RPUSH key {}", "v".repeat(MB / 16));
    let refill = [vec!["DEL key"], vec![&*short_push; 120 * 16]].concat();
    for writes in [vec!["LREM key 0 a"], vec!["RPOP key", "LREM key 0 b"], refill] {
        let mut reader = cluster.nodes[0].resp();
        assert!(ask(&mut reader, "CLIENT NO-EVICT on").is_ok());
        reader.send(&["LRANGE", "key", "0", "-1"]).unwrap();
        reader.stream().peek(&mut [0]).unwrap();
        writes.iter().for_each(|line| write(client, line));
    }
    assert_eq!(client.info("evicted_clients"), "3");
}

/// The write of a huge string or element, and commands that touch it.
const HUGE_CASES: [(&str, &[&str]); 9] = [
    ("SET key", &["GET key", "EXPIRE key 9999", "APPEND key a"]),
    ("SET key", &["SETRANGE key 0 a", "GETEX key EX 9999"]),
    ("SET key", &["RENAME key new", "GETDEL new"]),
    ("RPUSH key a", &["LINDEX key 1", "LRANGE key 0 -1", "RPOPLPUSH key key", "LPOP key"]),
    ("RPUSH key", &["MULTI", "RPOPLPUSH key a", "RPOPLPUSH a b", "RPOPLPUSH b c", "EXEC"]),
    ("HSET key a b f", &["HGET key f", "HGETALL key", "HEXPIRE key 9999 FIELDS 1 f"]),
    ("SADD key", &["SRANDMEMBER key", "SMEMBERS key", "SPOP key"]),
    ("ZADD key 1", &["ZRANDMEMBER key", "ZRANGE key 0 -1", "ZPOPMIN key"]),
    ("XADD key 1-1 f", &["XRANGE key - +", "XREAD STREAMS key 0", "XADD key 2-1 f v"]),
];

const HUGE_FLAGS: &[&str] =
    &["--max-value-size", "512mb", "--max-client-memory", "0", "--feed-memory", "1mb"];

/// Adds keys until the node is full, and deletes a few.
fn fill_up(node: &Node, client: &mut Resp) {
    let mut count = 0;
    // Each snapshot frees the log for more data.
    for _ in 0..4 {
        take_snapshot(node);
        while ask(client, &format!("SET {count} {count:050000}")).is_ok() {
            count += 1;
        }
    }
    (0..count.min(100)).for_each(|key| write(client, &format!("DEL {key}")));
    write(client, "SET last 1");
}

#[test]
#[ignore = "long: .ci/release"]
fn a_node_serves_a_huge_element_and_restarts_with_it() {
    let _shared = shared();
    // The log of a node that is not filled up still holds the element.
    for is_full in [false, true] {
        for (add, commands) in HUGE_CASES {
            let mut cluster = single_node(HUGE_FLAGS);
            let node = &mut cluster.nodes[0];
            let (client, megabytes) =
                (&mut node.resp(), if add.starts_with('Z') { 45 } else { 54 });
            write(client, &format!("{add} {}", "v".repeat(megabytes * MB)));
            if is_full {
                fill_up(node, client);
            }
            commands.iter().for_each(|line| write(client, line));
            let keys = ask(client, "DBSIZE");
            node.kill();
            node.start_by(limited(&node.command(), "-d", CAP_MB));
            cluster.wait_until_led_by(cluster.nodes[0].port);
            let client = &mut cluster.nodes[0].resp();
            eventually("all is back", SOON, || (ask(client, "DBSIZE") == keys).then_some(()));
        }
    }
}

#[test]
fn long_elements_arrive_whole() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    let long = String::from_iter((0..150_000).map(|number| number.to_string()));
    for add in ["RPUSH list a", "HSET hash a b c d f", "SADD set", "ZADD ranks 1"] {
        write(client, &format!("{add} {long}"));
    }
    for read in ["LRANGE list 1 1", "SMEMBERS set", "ZRANGE ranks 0 0 WITHSCORES"] {
        assert!(ask(client, read).items()[0].text() == long, "{read}");
    }
    let reads = ["LINDEX list 1", "HGET hash f", "SRANDMEMBER set", "ZRANDMEMBER ranks"];
    for line in reads.into_iter().chain(["RPOPLPUSH list list", "LPOP list", "SPOP set"]) {
        assert!(ask(client, line).text() == long, "{line}");
    }
}

#[test]
fn a_swap_of_databases_needs_memory_for_its_copies_only_in_a_transaction() {
    let _shared = shared();
    let cluster = single_node(&["--maxmemory", "28mb"]);
    let client = &mut cluster.nodes[0].resp();
    (0..26).for_each(|key| write(client, &format!("SETRANGE {key} {MB} a")));
    let [.., exec] = ["MULTI", "SWAPDB 0 1", "EXEC"].map(|line| ask(client, line));
    assert!(exec.error().is_some_and(|error| error.contains("OOM ")), "{exec:?}");
    assert!(ask(client, "SWAPDB 0 1").is_ok());
    assert_eq!(ask(client, "DBSIZE").number(), Some(0));
}

/// Fills a node until OOM, and then deletes keys until it can swap the rest. Returns their number.
fn swap_when_full(node: &Node) -> u64 {
    const BATCH_LEN: usize = 200;
    let (client, value) = (&mut patient_client(node), "v".repeat(1_000));
    let names = |batch| (0..BATCH_LEN).map(move |n| format!("{:0100}", batch * BATCH_LEN + n));
    for batch in 0.. {
        let sets = names(batch).map(|name| vec!["SET".into(), name, value.clone()]);
        let replies = client.pipeline(&Vec::from_iter(sets)).unwrap();
        if replies.iter().any(|reply| reply.error().is_some_and(|it| it.contains("OOM "))) {
            break;
        }
    }
    for batch in 0.. {
        let count = ask(client, "DBSIZE").number().unwrap();
        let reply = ask(client, "SWAPDB 0 1");
        if reply.is_ok() {
            return count;
        }
        assert!(reply.error().is_some_and(|it| it.contains("OOM ")), "{reply:?}");
        assert!(
            ask(client, &format!("DEL {}", Vec::from_iter(names(batch)).join(" "))).number()
                > Some(0)
        );
    }
    unreachable!("an empty database can be swapped")
}

#[test]
fn a_full_node_survives_a_swap_of_databases_and_its_replay() {
    if is_forced_cold() {
        return;
    }
    let _busy = busy();
    let mut cluster = Cluster::new(1, &[]);
    let node = &mut cluster.nodes[0];
    let start = |node: &mut Node| {
        node.start_by(limited(&node.command(), "-d", 256));
        node.wait_until_ready();
    };
    start(node);
    let count = swap_when_full(node);
    assert!(count > 50_000, "{count}");
    node.kill();
    start(node);
    let client = &mut patient_client(node);
    write(client, "SELECT 1");
    assert_eq!(ask(client, "DBSIZE").number(), Some(count));
}

/// Writes this many small hashes with long names, and creates an index of them.
fn index_hashes(node: &Node, count: usize) {
    let client = &mut patient_client(node);
    for first in (0..count).step_by(1_000) {
        let set = |n: usize| format!("HSET {n:0200} tag t{} number {n}", n % 10);
        let words = |n| Vec::from_iter(set(n).split(' ').map(String::from));
        let replies = client.pipeline(&Vec::from_iter((first..first + 1_000).map(words))).unwrap();
        assert!(replies.iter().all(|reply| reply.error().is_none()), "{:?}", replies.last());
    }
    write(client, "FT.CREATE docs SCHEMA tag TAG number NUMERIC");
}

fn await_documents(node: &Node, count: usize) {
    eventually("the index has all documents", 4 * SOON, || {
        let reply = ask(&mut patient_client(node), "FT.SEARCH docs * LIMIT 0 0");
        let found = reply.error().is_none().then(|| reply.items()[0].number());
        found.inspect(|found| assert_eq!(*found, Some(count as u64))).map(drop)
    });
}

#[test]
fn a_swap_of_databases_does_not_hold_the_documents_of_an_index_a_third_time() {
    if is_forced_cold() {
        return;
    }
    let _busy = busy();
    for (count, is_built) in [(130_000, true), (180_000, false)] {
        let mut cluster = Cluster::new(1, &[]);
        let node = &mut cluster.nodes[0];
        let start = |node: &mut Node| {
            node.start_by(limited(&node.command(), "-d", 256));
            node.wait_until_ready();
        };
        start(node);
        index_hashes(node, count);
        if is_built {
            await_documents(node, count);
        }
        eventually("the swap is done", SOON, || {
            // A swap that was answered UNKNOWN may be done, and another one would undo it.
            let client = &mut patient_client(node);
            let keys = ask(client, "DBSIZE").number()?;
            (keys == 0 || ask(client, "SWAPDB 0 1").is_ok()).then_some(())
        });
        await_documents(node, 0);
        node.kill();
        start(node);
        write(&mut patient_client(node), "HSET new tag t");
        await_documents(node, 1);
    }
}

#[test]
fn a_swap_of_databases_stays_within_a_small_process_that_lists_all_changes() {
    if is_forced_cold() {
        return;
    }
    let _busy = busy();
    let cluster = Cluster::start(1, &["--process-memory=128mb", "--feed-memory=1mb"]);
    let node = &cluster.nodes[0];
    assert!(swap_when_full(node) > 20_000);
    assert!(node.peak_resident_bytes() <= 128 << 20, "{}", node.peak_resident_bytes());
}

#[test]
fn the_copies_of_all_swaps_in_a_transaction_add_up() {
    let _shared = shared();
    let cluster = single_node(&["--maxmemory", "28mb"]);
    let client = &mut cluster.nodes[0].resp();
    for database in 0..4 {
        write(client, &format!("SELECT {database}"));
        write(client, &format!("SETRANGE key {} a", 6 * MB));
    }
    let lines = ["MULTI", "SWAPDB 3 7", "SWAPDB 2 6", "SWAPDB 1 5", "SWAPDB 0 4", "EXEC"];
    let [.., exec] = lines.map(|line| ask(client, line));
    assert!(exec.error().is_some_and(|error| error.contains("OOM ")), "{exec:?}");
    assert_eq!(ask(client, "DBSIZE").number(), Some(1));
    ["MULTI", "SWAPDB 3 7", "EXEC"].iter().for_each(|line| write(client, line));
    assert_eq!(ask(client, "DBSIZE").number(), Some(0));
}

/// Writes strings of one megabyte each, in one pipeline after the command `first`.
fn compute_strings(client: &mut Resp, first: &str, count: usize) {
    // The first request of a connection chooses its protocol.
    write(client, "PING");
    let mut lines = format!("{first}\r\nSETRANGE zeros {MB} a\r\n");
    lines.extend((0..count).map(|key| format!("BITOP NOT {key} zeros\r\n")));
    client.send_bytes(lines.as_bytes()).unwrap();
    for _ in 0..count + 2 {
        assert_eq!(client.receive().unwrap().error(), None);
    }
}

#[test]
fn sorting_by_long_strings_leaves_no_copies_of_them() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    compute_strings(client, "PING", 140);
    for key in 0..70 {
        write(client, &format!("RPUSH list{key} {key} {}", key + 70));
        write(client, &format!("SORT list{key} BY * ALPHA"));
    }
}

#[test]
fn flushed_data_is_freed_before_new_data_needs_its_memory() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    for flush in ["FLUSHALL", "FLUSHDB", "FLUSHALL"] {
        compute_strings(client, flush, 140);
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn changes_and_replies_keep_no_more_old_values_than_the_process_can_hold() {
    let _shared = shared();
    let cluster = single_node(&["--feed-memory", "1mb"]);
    let client = &mut cluster.nodes[0].resp();
    write(client, "SETRANGE a 30000 a");
    fill_up(&cluster.nodes[0], client);
    let renames = "RENAME a b\r\nRENAME b a\r\n".repeat(2_000);
    client.send_bytes(format!("MULTI\r\n{renames}EXEC\r\n").as_bytes()).unwrap();
    (0..4_002).for_each(|_| assert_eq!(client.receive().unwrap().error(), None));
    let reads = String::from_iter((1_000..5_000).map(|time| format!("GETEX a EX {time}\r\n")));
    client.send_bytes(format!("MULTI\r\n{reads}EXEC\r\n").as_bytes()).unwrap();
    // The node may close this client.
    (0..4_002).for_each(|_| _ = client.receive());
    write(&mut cluster.nodes[0].resp(), "DEL a");
}

#[test]
fn replies_keep_no_second_version_of_all_strings() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    let value = "v".repeat(2 * MB);
    (0..62).for_each(|key| write(client, &format!("SET {key} {value}")));
    let mut lines = String::from_iter((0..62).map(|key| format!("GET {key}\r\n")));
    lines.extend((0..62).map(|key| format!("EXPIRE {key} 9999\r\n")));
    client.send_bytes(format!("DEL none\r\n{lines}").as_bytes()).unwrap();
    // The node may close this client.
    (0..=2 * 62).for_each(|_| _ = client.receive());
    assert_eq!(ask(&mut cluster.nodes[0].resp(), "EXISTS 0 61").number(), Some(2));
}

#[test]
#[ignore = "long: .ci/release"]
fn a_small_process_holds_the_copies_of_a_transaction_up_to_its_hard_limit() {
    let _shared = shared();
    let cluster = single_node(&["--feed-memory", "4mb"]);
    let (client, value) = (&mut cluster.nodes[0].resp(), "v".repeat(30_000));
    (0..4_300).for_each(|key| write(client, &format!("SET {key} {value}")));
    for line in ["EXPIRE # 9999", "RENAME # r#", "RENAME r# #"] {
        let lines = (0..4_300).map(|key| line.replace('#', &key.to_string()) + "\r\n");
        let lines = String::from_iter(lines);
        client.send_bytes(format!("MULTI\r\n{lines}EXEC\r\n").as_bytes()).unwrap();
        (0..=4_300).for_each(|_| assert_eq!(client.receive().unwrap().error(), None));
        assert!(client.receive().unwrap().error().is_some_and(|error| error.contains("OOM ")));
        client.send_bytes(lines.as_bytes()).unwrap();
        (0..4_300).for_each(|_| assert_eq!(client.receive().unwrap().error(), None));
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn the_replies_of_a_transaction_keep_no_more_versions_than_the_process_can_hold() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    write(client, "SETRANGE a 30000 a");
    (0..500).for_each(|field| write(client, &format!("HSET h {field:060} {field:060}")));
    for pair in ["GET a\r\nSETBIT a 0 1\r\nSETBIT a 0 0\r\n", "HGETALL h\r\nHINCRBY h n 1\r\n"] {
        let mut writer = cluster.nodes[0].resp();
        assert!(ask(&mut writer, "MULTI").is_ok());
        writer
            .send_bytes(format!("{}SET done 1\r\nEXEC\r\n", pair.repeat(9_000)).as_bytes())
            .unwrap();
        let is_done = || ask(client, "DEL done").number().filter(|count| *count == 1);
        eventually("the transaction is applied", 4 * SOON, is_done);
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn a_transaction_reads_a_list_that_exceeds_the_free_memory() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    let push = format!("RPUSH key{}", format!(" {}", "v".repeat(990)).repeat(1_000));
    (0..135).for_each(|_| write(client, &push));
    for limit in ["150mb", "220mb", "0"] {
        write(client, &format!("CONFIG SET maxmemory {limit}"));
        take_snapshot(&cluster.nodes[0]);
        let lines = ["MULTI", "LPOP key", "LRANGE key 0 0", "LRANGE key 1 1", "EXEC"];
        let [.., exec] = lines.map(|line| ask(client, line));
        assert_eq!(exec.items()[2].error(), None, "{limit}");
    }
}
