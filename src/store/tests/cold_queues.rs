//! The reads of the disk that long edits of partly cold collections leave to the apply thread.

use nodesync_base::types::UnixTime;
use nodesync_base::values::cold;
use nodesync_commands::Command;

use super::stubs::{Node, block};
use crate::testing::requests::encoded;

/// A node on which these requests have made the key `k`, with all its pages cold.
fn spilled(requests: &str) -> Node {
    let mut node = Node::cold("SET other value");
    node.run(requests);
    let mut put = |content: &[u8]| Ok(block(content, &node.device));
    assert!(node.writer.rearrange(b"k", &mut |held| held.spill(&mut put).unwrap()));
    node
}

fn long_list() -> Node {
    spilled(&format!("RPUSH k {}", Vec::from_iter((0..1_500).map(element)).join(" ")))
}

fn element(number: usize) -> String {
    format!("{number:0900}")
}

fn count(node: &Node) -> usize {
    node.writer.store().stored(b"k").map_or(0, |record| record.element_count())
}

#[test]
fn a_fast_consumer_finds_its_next_burst_in_memory() {
    let adds = (1..1_500).map(|it| format!("XADD k {it}-1 f {};", element(it)));
    let stream = spilled(&(String::from_iter(adds) + "XGROUP CREATE k g 0"));
    let delivery = "XREADGROUP GROUP g c COUNT 100 STREAMS k >".to_string();
    for (mut node, burst) in [(long_list(), ["LPOP k"; 100].join(";")), (stream, delivery)] {
        for round in 0..10 {
            node.run(&burst);
            assert_eq!(node.take_reads() > 0, round == 0, "{round}");
            for job in node.writer.take_read_ahead() {
                job.run(&node.writer.store());
            }
            node.take_reads();
        }
    }
}

#[test]
fn a_list_is_searched_before_the_entry_alone() {
    let mut node = long_list();
    let [first, second, third] = [400, 700, 1_100].map(element);
    let requests = [
        format!("LREM k 0 {first}"),
        format!("LREM k -1 {second}"),
        format!("LINSERT k AFTER {third} new"),
        "LREM k 0 late".to_string(),
    ];
    let store = node.writer.store();
    for request in &requests {
        store.plan_loads(&encoded(request)).unwrap().run(&store).unwrap();
    }
    node.run("RPUSH k late");
    node.take_reads();
    requests.iter().for_each(|request| _ = node.run(request));
    assert_eq!((node.take_reads(), count(&node)), (0, 1_499));
}

#[test]
fn a_range_of_members_counts_with_the_pages_that_it_loads() {
    let members = Vec::from_iter((0..4_000).map(|it| format!("{it} {it:0100}")));
    let mut node = spilled(&format!("ZADD k {}", members.join(" ")));
    let store = node.writer.store();
    let record = store.stored(b"k").unwrap();
    let held = record.collection().unwrap();
    for (last, bytes_max) in [(-1, 0), (999, held.weight() / 3 * 2)] {
        let request = encoded(&format!("ZREMRANGEBYRANK k 0 {last}"));
        let Some(Ok(Command::EditCollection(it))) = Command::decode_all(&request).next() else {
            panic!("it is an edit")
        };
        let bytes = it.edit.loaded_bytes_max(held) as usize;
        let load = || it.edit.load(held, UnixTime(0), store.working_memory());
        assert!(bytes <= bytes_max && cold::within(bytes, load).is_some(), "{last}: {bytes}");
    }
    node.take_reads();
    node.run("ZREMRANGEBYSCORE k -inf +inf");
    assert_eq!((node.take_reads(), store.stats().keys), (0, 1));
}
