//! The memory of deleted values returns to the system, although a few of their neighbours survive.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::{SOON, busy, eventually};

/// The values of 2 KB in each round. One in 16 survives, so nearly each page of 64 KB keeps one.
const COUNT: usize = 24_000;

/// The resident memory that a round may leave. Without defragmentation it leaves 50 MB.
const LEFT_BYTES_MAX: u64 = 25 << 20;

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
