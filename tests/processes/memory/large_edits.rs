//! Writes that touch most pages of a value, which fills a node under `ulimit -d`.

use std::ops::Range;

use crate::common::client::{Reply, Resp, ask};
use crate::common::shared;
use crate::memory::streamed_replies::{single_node, write};

/// Copies of `words`, in which each of these numbers replaces `#`.
fn repeated(words: &str, numbers: Range<usize>) -> String {
    numbers.map(|number| format!(" {}", words.replace('#', &number.to_string()))).collect()
}

/// Sends `count` copies of `words` after `start`, with `len` bytes in the place of `~`.
fn fill(client: &mut Resp, start: &str, words: &str, len: usize, count: usize) {
    let words = words.replace('~', &"v".repeat(len));
    for first in (0..count).step_by(2_000) {
        write(client, &format!("{start}{}", repeated(&words, first..first + 2_000)));
    }
}

/// Sends a command in a transaction, and returns the reply to EXEC.
pub fn in_transaction(client: &mut Resp, line: &str) -> Reply {
    for line in ["MULTI", line] {
        assert_eq!(ask(client, line).error(), None);
    }
    ask(client, "EXEC")
}

/// Checks that a script gets OOM, and that its first write is not done either.
fn assert_script_is_refused(client: &mut Resp, body: &str, arguments: &str) {
    let script = format!("redis.call('SET', 'first', 1) {body}");
    let words = ["EVAL", &script, "0"].into_iter().chain(arguments.split(' '));
    let reply = client.call(&Vec::from_iter(words)).unwrap();
    assert!(reply.error().is_some_and(|error| error.starts_with("OOM ")), "{body}: {reply:?}");
    assert_eq!(ask(client, "EXISTS first").number(), Some(0));
}

fn assert_is_refused(client: &mut Resp, line: &str) {
    let reply = in_transaction(client, line);
    assert!(reply.error().is_some_and(|error| error.contains("OOM ")), "{line:.30}");
    assert_script_is_refused(client, "redis.call(unpack(ARGV))", line);
}

#[test]
#[ignore = "long: .ci/release"]
fn half_of_a_set_is_popped_alone_but_not_in_a_transaction() {
    let _shared = shared();
    for (len, count, popped) in [(494, 190_000, 90_000), (94, 900_000, 500_000)] {
        let cluster = single_node(&["--max-client-memory", "0"]);
        let client = &mut cluster.nodes[0].resp();
        fill(client, "SADD key", "#~", len, count);
        let pop = format!("SPOP key {popped}");
        assert_is_refused(client, &pop);
        assert_eq!(ask(client, &pop).items().len(), popped);
        assert_eq!(ask(client, "SCARD key").number(), Some((count - popped) as u64));
    }
}

#[test]
#[ignore = "long: .ci/release"]
fn changes_in_all_pages_are_refused_before_they_are_made() {
    let _shared = shared();
    let cluster = single_node(&[]);
    let client = &mut cluster.nodes[0].resp();
    fill(client, "RPUSH key", "~ x", 900, 150_000);
    assert_is_refused(client, "LREM key 0 x");
    assert_eq!(in_transaction(client, "LREM key 0 y").items()[0].number(), Some(0));
    assert_eq!(ask(client, "LREM key 0 x").number(), Some(150_000));

    // A document has at most 64 MB, so the list fills the rest.
    assert!(ask(client, "LTRIM key 0 75000").is_ok());
    write(client, "JSON.SET json $ []");
    fill(client, "JSON.ARRAPPEND json $", "[#,\"~\"]", 1_500, 40_000);
    assert_is_refused(client, "JSON.NUMINCRBY json $[*][0] 1");
}

#[test]
#[ignore = "long: .ci/release"]
fn many_short_changes_of_a_script_are_refused_before_they_fill_the_process() {
    let _shared = shared();
    let cluster = single_node(&["--max-value-size", "512mb"]);
    let client = &mut cluster.nodes[0].resp();
    for _ in 0..135 {
        write(client, &format!("APPEND key {}", "v".repeat(1_000_000)));
    }
    let body = "for at = 0, 13000 do redis.call('SETRANGE', ARGV[1], at * 10000, 'x') end";
    assert_script_is_refused(client, body, "key");
    let line = format!("BITFIELD key{}", repeated("SET u8 #00000 1", 1..10_000));
    assert!(in_transaction(client, &line).error().is_some_and(|error| error.contains("OOM ")));
}

#[test]
#[ignore = "long: .ci/release"]
fn a_transaction_deletes_most_fields_although_their_values_do_not_fit_into_its_reply() {
    let _shared = shared();
    let cluster = single_node(&["--max-client-memory", "0"]);
    let client = &mut cluster.nodes[0].resp();
    fill(client, "HSET key", "# ~", 200, 450_000);
    let line = format!("HGETDEL key FIELDS 380000{}", repeated("#", 0..380_000));
    let reply = in_transaction(client, &line);
    assert!(reply.items()[0].error().is_some_and(|error| error.starts_with("UNKNOWN ")));
    assert_eq!(ask(client, "HLEN key").number(), Some(70_000));
}
