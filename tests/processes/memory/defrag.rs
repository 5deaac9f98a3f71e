//! The memory of deleted values returns to the system, although a few of their neighbours survive.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, patient_client};
use crate::common::{SOON, busy, eventually};

/// The values of 2 KB in each round. One in 16 survives, so nearly each page of 64 KB keeps one.
const COUNT: usize = 24_000;

/// The resident memory that a round may leave. Without defragmentation it leaves 50 MB.
const LEFT_BYTES_MAX: u64 = 25 << 20;

/// The further memory of a node with indexes: the heaps of the threads that index and query, and
/// the structures of the indexes. Values or copies that do not move leave 47 MB each.
const INDEXING_BYTES: usize = 8 << 20;

const FLAGS: [&str; 2] = ["--maxmemory=128mb", "--disk-timeout=20000"];

fn number(client: &mut Resp, field: &str) -> u64 {
    client.info(field).parse().unwrap()
}

fn value(number: usize) -> String {
    format!("{number:02000}")
}

/// Sends a line for each number, which replaces `#`. `@` stands for its value.
fn send_each(client: &mut Resp, line: &str, numbers: impl Iterator<Item = usize>) {
    let command = |number: usize| -> Vec<String> {
        let word = |it: &str| it.replace('#', &number.to_string()).replace('@', &value(number));
        line.split(' ').map(word).collect()
    };
    for numbers in Vec::from_iter(numbers).chunks(250) {
        let replies = client.pipeline(&Vec::from_iter(numbers.iter().copied().map(command)));
        assert_eq!(replies.unwrap().iter().find_map(Reply::error), None, "{line}");
    }
}

fn fragment(client: &mut Resp, write: &str, delete: &str) {
    send_each(client, write, 0..COUNT);
    send_each(client, delete, (0..COUNT).filter(|number| number % 16 != 0));
}

#[track_caller]
fn await_return(client: &mut Resp, before: u64) {
    eventually("the memory returns", SOON, || {
        (number(client, "used_memory_rss") < before + LEFT_BYTES_MAX).then_some(())
    });
}

#[test]
fn survivors_of_deletion_and_expiry_leave_their_sparse_pages() {
    let _busy = busy();
    for (write, delete, read) in [
        ("SET k# @", "PEXPIRE k# 1", "GET k160"),
        ("HSET large # @", "HDEL large #", "HGET large 160"),
    ] {
        let cluster = Cluster::start(1, &FLAGS);
        let client = &mut cluster.nodes[0].resp();
        let before = number(client, "used_memory_rss");
        fragment(client, write, delete);
        await_return(client, before);
        assert!(number(client, "active_defrag_hits") > 0);
        assert_eq!(ask(client, read).text(), value(160));
    }
}

/// Fragments a node with these indexes, while two clients expect `query` to find only `k160`.
/// The node's indexes keep `copies` copies of each surviving value, which are data and not waste.
fn fragment_beside_queries(indexes: &[&str], copies: usize, write: &str, query: &str) {
    let _busy = busy();
    let cluster = Cluster::start(1, &["--maxmemory=512mb", FLAGS[1], "--request-timeout=60000"]);
    let node = &cluster.nodes[0];
    let client = &mut patient_client(node);
    indexes.iter().for_each(|create| assert!(ask(client, create).is_ok(), "{create}"));
    let copied_bytes = copies * (COUNT / 16) * value(0).len();
    let before = number(client, "used_memory_rss") + (copied_bytes + INDEXING_BYTES) as u64;
    send_each(client, write, 0..COUNT);
    let (query, is_over) =
        (query.replace('@', &value(160)).replace('%', "@"), AtomicBool::new(false));
    let expected = ask(client, &query);
    assert!(format!("{expected:?}").contains("k160"), "{expected:?}");
    let ask_until_over = || {
        let client = &mut patient_client(node);
        while !is_over.load(Ordering::Relaxed) {
            assert_eq!(ask(client, &query), expected);
        }
    };
    thread::scope(|scope| {
        (0..2).for_each(|_| _ = scope.spawn(ask_until_over));
        let deletions = scope.spawn(|| {
            send_each(client, "DEL k#", (0..COUNT).filter(|number| number % 16 != 0));
            await_return(client, before);
        });
        let result = deletions.join();
        is_over.store(true, Ordering::Relaxed);
        result.unwrap();
    });
}

#[test]
fn the_hashes_of_several_indexes_move_with_their_tags_and_vectors() {
    let vectors = "FT.CREATE vectors SCHEMA v VECTOR FLAT 6 TYPE UINT8 DIM 2000 DISTANCE_METRIC L2";
    let indexes = ["FT.CREATE tags SCHEMA v TAG n NUMERIC", vectors];
    fragment_beside_queries(&indexes, 2, "HSET k# n # v @", "FT.SEARCH tags %v:{@}");
}

#[test]
fn indexed_json_documents_move_with_their_words() {
    let indexes = ["FT.CREATE texts ON JSON SCHEMA $.t AS t TEXT NOSTEM"];
    fragment_beside_queries(&indexes, 1, r#"JSON.SET k# $ {"t":"@"}"#, "FT.SEARCH texts @");
}

#[test]
fn the_labels_of_series_move() {
    // The index of labels needs no command. It keeps each label as a term, and beside its series.
    fragment_beside_queries(&[], 2, "TS.CREATE k# LABELS name @", "TS.QUERYINDEX name=@");
}

#[test]
fn without_activedefrag_the_doctor_advises_a_purge_which_aborts_no_watch() {
    let _busy = busy();
    let cluster = Cluster::start(1, &[FLAGS[0], FLAGS[1], "--activedefrag=no"]);
    let client = &mut cluster.nodes[0].resp();
    let before = number(client, "used_memory_rss");
    fragment(client, "SET k# @", "DEL k#");
    assert!(ask(client, "MEMORY DOCTOR").text().contains("MEMORY PURGE"));
    assert_eq!(number(client, "active_defrag_hits"), 0);
    send_each(client, "WATCH k#", (0..COUNT).step_by(160));
    assert!(ask(client, "MEMORY PURGE").is_ok());
    await_return(client, before);
    let replies = client.pipeline(&[vec!["MULTI"], vec!["SET", "k", "1"], vec!["EXEC"]]).unwrap();
    assert_eq!(replies[2].items().len(), 1, "{replies:?}");
}

#[test]
fn memory_returns_after_a_backup_that_has_outlasted_the_deletions() {
    let _busy = busy();
    let cluster = Cluster::start(1, &FLAGS);
    let (client, mut reader) = (&mut cluster.nodes[0].resp(), cluster.nodes[0].resp());
    let before = number(client, "used_memory_rss");
    send_each(client, "SET k# @", 0..COUNT);
    let is_open = || matches!(ask(&mut reader, "BACKUP"), Reply::Array(_)).then_some(());
    eventually("the backup is open", SOON, is_open);
    send_each(client, "DEL k#", (0..COUNT).filter(|number| number % 16 != 0));
    // A cycle that does not wait for the backup ends in this time, and is the last one.
    thread::sleep(Duration::from_secs(3));
    drop(reader);
    await_return(client, before);
}

/// Sends commands that may be repeated. Near its limit a node may refuse them for a while.
fn send_until_done(client: &mut Resp, commands: impl Iterator<Item = Vec<String>>) {
    for batch in Vec::from_iter(commands).chunks(250) {
        eventually("the cluster takes a batch", SOON, || {
            let replies = client.pipeline(batch).unwrap();
            replies.iter().all(|reply| reply.error().is_none()).then_some(())
        });
    }
}

/// Three nodes get rounds of values of 1, 2 and 4 KB. Each round removes 95 % of its keys by its
/// line of `removals`. No later value fits into the gaps, so the rounds add up unless values move.
fn run_rounds(limit_mb: u64, round_mb: usize, removals: [&str; 3]) {
    let _busy = busy();
    let cluster = Cluster::start(3, &[&format!("--process-memory={limit_mb}mb"), FLAGS[1]]);
    let client = &mut patient_client(&cluster.nodes[2]);
    let before = Vec::from_iter(cluster.nodes.iter().map(|it| it.info_number("used_memory_rss")));
    for (len, removal) in [1_000, 2_000, 4_000].into_iter().zip(removals) {
        let (numbers, key) = (0..(round_mb << 20) / (len + 100), |at| format!("{len}:{at}"));
        let set = |at| vec!["SET".into(), key(at), "v".repeat(len)];
        let remove = |at| removal.split(' ').map(|word| word.replace('#', &key(at))).collect();
        send_until_done(client, numbers.clone().map(set));
        send_until_done(client, numbers.filter(|at| at % 20 != 0).map(remove));
    }
    let survivors = 3 * (round_mb << 20) as u64 / 20;
    for (node, before) in cluster.nodes.iter().zip(before) {
        // A follower that lags is small too, so let it apply all rounds first.
        assert_eq!(ask(&mut node.resp(), "STRLEN 4000:0").number(), Some(4_000));
        await_return(&mut node.resp(), before + survivors);
        let peak_mb = node.peak_resident_bytes().div_ceil(1 << 20);
        assert!(peak_mb <= limit_mb, "{} has taken {peak_mb} MB", node.port);
    }
}

#[test]
fn three_nodes_stay_within_their_limit_while_the_sizes_of_values_change() {
    run_rounds(128, 28, ["DEL #", "PEXPIRE # 1", "DEL #"]);
}

#[test]
#[ignore = "long: .ci/release"]
fn three_nodes_of_256_mb_take_rounds_of_90_mb() {
    run_rounds(256, 90, ["DEL #"; 3]);
    run_rounds(256, 90, ["PEXPIRE # 1"; 3]);
}
