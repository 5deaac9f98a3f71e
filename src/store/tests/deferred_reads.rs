//! The reads of an entry on cold values, and lists of strings in windows.

use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::ForeignId;
use nodesync_base::types::{Failure, Level, MemoryLimit, NodeId, Outcome, RequestId};
use nodesync_commands::table::{Reply, ReplyShape};
use nodesync_commands::{Command, Foreign};
use nodesync_protocol::{Protocol, WindowWriter};

use super::stubs::Node;
use crate::Writer;
use crate::testing::requests::{apply, encoded, raise_level, run};

/// The outcome of a transaction on cold values, its node, and the outcome on resident values.
fn cold_and_resident(set_up: &str, transaction: &str) -> (Outcome, Node, Outcome) {
    let mut node = Node::cold(set_up);
    let mut plain = Writer::new();
    raise_level(&mut plain, Level::NEWEST);
    run(&mut plain, set_up);
    (run(&mut node.writer, transaction), node, run(&mut plain, transaction))
}

fn written(outcome: Outcome, protocol: Protocol) -> Vec<u8> {
    WindowWriter::new(ReplyShape::Plain, Reply::of(outcome)).next_window(8 << 20, protocol)
}

#[test]
fn the_writer_reads_no_disk_and_a_read_sees_its_place_in_the_entry() {
    let set_up = "SET a 1;SET w_x 2;SET w_y 1;RPUSH list 2 1;SADD s 1 2;SADD t 2;JSON.SET j $ 1";
    let reads = "GET a|GET s|MGET a none s new a|LPOS list 1|SORT list|SINTER s t s|SMEMBERS t|\
        SORT new BY w_* GET w_* GET # LIMIT 0 1|KEYRANGE - + WITHVALUES|JSON.MGET j a j $";
    let transaction = format!("RPUSH new x y;{};MSET a 3 w_x 0;DEL s t", reads.replace('|', ";"));
    let (mut cold, mut node, resident) = cold_and_resident(set_up, &transaction);
    node.run("FLUSHALL");
    assert_eq!(node.take_reads(), 0);
    cold.load_pages(usize::MAX).unwrap();
    assert_eq!(cold.to_bytes(), resident.to_bytes());
}

#[test]
fn a_list_in_windows_has_the_bytes_of_the_resident_one() {
    let set_up = "SETRANGE a 140000 x;SET b 1;SADD s 1";
    for read in ["MGET a none b s a", "KEYRANGE - + WITHVALUES", "DEL x;GET a;MGET a b;GET b"] {
        let (cold, _node, resident) = cold_and_resident(set_up, read);
        for protocol in [Protocol::Resp2, Protocol::Line] {
            let [cold, resident] = [&cold, &resident].map(|it| written(it.clone(), protocol));
            assert!(cold == resident, "{read}, {protocol:?}");
        }
    }
}

#[test]
fn a_window_loads_only_its_own_values_and_a_repeated_one_once() {
    let mut node = Node::cold("SETRANGE a 140000 x;SETRANGE b 140000 y");
    let Outcome::Deferred(read) = run(&mut node.writer, "MGET a a a b") else { panic!() };
    let reads = [0, 1, 2, 3].map(|first| (read.items(first).len(), node.take_reads()));
    assert_eq!(reads, [(1, 1), (1, 0), (1, 0), (1, 1)]);
}

#[test]
fn a_damaged_value_is_an_error_until_the_same_value_is_healed() {
    let mut node = Node::cold("SET a 1;SET b 2");
    let good = node.writer.store().stored(b"a").unwrap().load().unwrap();
    let deferred = run(&mut node.writer, "GET a;GETRANGE a 0 0;MGET b;GETRANGE b 0 0;SET b 3");
    node.device.is_broken.store(true, Relaxed);
    let failed = Outcome::Failed(Failure::Unreadable);
    let one = Outcome::string(b"1");
    for of_a in [&failed, &one] {
        let mut outcome = deferred.clone();
        outcome.load_pages(usize::MAX).unwrap();
        let expected = [of_a, of_a, &failed, &failed, &Outcome::Done].map(Outcome::clone);
        assert_eq!(outcome, Outcome::All(expected.into()));
        node.writer.heal(good.clone());
    }
}

#[test]
fn a_long_list_takes_resident_values_from_the_store_and_does_not_keep_them() {
    let mut node = Node::cold("SETRANGE a 140000 x;SET b 1");
    let store = node.writer.store();
    store.working_memory().set_max(100_000);
    node.writer.promote(store.stored(b"a").unwrap().load().unwrap());
    let Outcome::Deferred(read) = run(&mut node.writer, "MGET a b") else { panic!() };
    read.for_each_share(&mut |share| assert!(share.record().is_stub()));
    node.take_reads();
    let resident = read.outcome();
    assert_eq!(node.take_reads(), 1);
    node.run("SET a 2");
    assert!(read.outcome() == resident);
}

#[test]
fn the_kept_outcome_for_another_group_takes_no_read_and_lets_go_of_its_file() {
    let mut node = Node::cold("SET a 1");
    let store = node.writer.store();
    let request = RequestId { node: NodeId(7), boot: 1, seq: 1 };
    let id = ForeignId { group: 9, request, floor: 1 };
    let commands = &encoded("GET a;DEL a");
    apply(&mut node.writer, Command::Foreign(Foreign { id, commands }).to_vec(), MemoryLimit::NONE);
    assert_eq!(node.take_reads(), 0);
    for is_kept in [true, false] {
        store.groups.forget_cold_outcomes();
        assert_eq!(store.groups.foreign_outcome(id).unwrap().is_cold(), is_kept);
    }
}
