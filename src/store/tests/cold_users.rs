//! Optimistic transactions, indexes and images on cold values.

use std::io;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::{FreeMemory, Outcome, UnixTime};
use nodesync_commands::Command;
use nodesync_search::IndexFailure;

use super::stubs::Node;
use crate::testing::requests::encoded;
use crate::{Abort, OptimisticTransaction, PrefetchedValues, Snapshot};

fn begin(node: &Node) -> OptimisticTransaction {
    let mut transaction = OptimisticTransaction::new(node.writer.store(), UnixTime(1), false);
    transaction.build_on(Vec::new());
    transaction
}

fn call(transaction: &mut OptimisticTransaction, request: &str) -> Result<Outcome, Abort> {
    let bytes = encoded(request);
    let command = Command::decode_all(&bytes).next().unwrap().unwrap();
    transaction.run(command)
}

#[test]
fn a_transaction_reads_a_value_once_and_only_if_a_command_needs_it() {
    let node = Node::cold("SET a 1;SET b 2;SET c 3;HSET hash f 1");
    let mut transaction = begin(&node);
    let store = node.writer.store();
    let mut prefetched = PrefetchedValues::default();
    prefetched.add(&store, b"c");
    let _prefetched = prefetched.load(&store);
    assert_eq!(node.take_reads(), 1);
    let requests = ["EXISTS a hash", "SET a 4", "DEL b", "GET c", "HGET hash f", "HSET hash g 2"];
    let reads = requests.map(|it| call(&mut transaction, it).map(|_| node.take_reads()));
    assert_eq!(reads, [0, 0, 0, 0, 1, 0].map(Ok));
}

#[test]
fn after_a_failed_load_the_earlier_writes_are_logged_but_never_inherited() {
    let node = Node::cold("SET weight_a 1");
    let mut transaction = begin(&node);
    call(&mut transaction, "RPUSH list a").unwrap();
    let savepoint = transaction.savepoint();
    node.device.is_broken.store(true, Relaxed);
    assert_eq!(call(&mut transaction, "SORT list BY weight_* STORE list"), Err(Abort::Unreadable));
    let set = transaction.finish_at(savepoint);
    assert!(!set.effects.is_empty() && set.is_barrier);
    assert!(set.staged.is_empty() && set.results.is_none());
}

#[test]
fn indexes_wait_for_a_damaged_document_and_then_share_it_with_the_store() {
    let mut node = Node::cold("HSET doc:1 n 1;HSET doc:2 n 2;SET doc:3 text;HSET other n 1");
    let store = node.writer.store();
    node.writer.derive_indexes();
    for name in ["one", "two"] {
        node.run(&format!("FT.CREATE {name} PREFIX 1 doc: FILTER @n<2 SCHEMA n NUMERIC"));
    }
    for (is_broken, failures) in [(true, 2), (false, 0)] {
        node.device.is_broken.store(is_broken, Relaxed);
        (0..99).for_each(|_| _ = store.work_on_indexes());
        assert_eq!(store.indexes().failures().len(), failures);
    }
    node.writer.promote_documents();
    assert_eq!(
        (node.writer.demote(b"doc:1"), store.published.residency.counts().cold_keys),
        (0, 3)
    );
    let stored = store.stored(b"doc:1").unwrap();
    assert_eq!(store.indexes().document_bytes(), stored.value_weight() as u64);
    for index in store.indexes().all() {
        let held = Vec::from_iter(index.unfinished().index.records().map(|it| it.address()));
        assert_eq!(held, [stored.plain().address()]);
    }
}

#[test]
fn an_index_does_not_count_a_cold_document_against_maxmemory_twice() {
    let mut node = Node::cold(&format!("HSET doc n 1 other {}", "x".repeat(300_000)));
    let store = node.writer.store();
    node.writer.derive_indexes();
    node.run("FT.CREATE index SCHEMA n NUMERIC");
    store.memory.set_max(store.stats().memory());
    store.working_memory().set_max(200_000);
    store.working_memory().set_gauge(Box::new(|| FreeMemory::exactly(1 << 20)));
    (0..99).for_each(|_| _ = store.work_on_indexes());
    assert!(store.indexes().failures().is_empty());
    assert!(store.indexes().document_bytes() > 300_000);
}

#[test]
fn an_index_loads_cold_documents_only_while_the_process_has_memory() {
    static FREE: AtomicUsize = AtomicUsize::new(0);
    let write = |number| format!("HSET doc:{number} n 1 other {}", "x".repeat(300_000));
    let mut node = Node::cold(&Vec::from_iter((0..10).map(write)).join(";"));
    let store = node.writer.store();
    node.writer.derive_indexes();
    node.run("FT.CREATE index SCHEMA n NUMERIC");
    store.working_memory().set_max(8 << 20);
    store.working_memory().set_gauge(Box::new(|| FreeMemory::exactly(FREE.load(Relaxed))));
    for (free, failures, loaded) in [(200_000, 1, 0..1 << 20), (1 << 30, 0, 3_000_000..u64::MAX)] {
        FREE.store(free, Relaxed);
        (0..99).for_each(|_| _ = store.work_on_indexes());
        assert_eq!(store.indexes().failures().len(), failures);
        let bytes = store.indexes().document_bytes();
        assert!(loaded.contains(&bytes), "{bytes} bytes with {free} free");
    }
}

#[test]
fn an_index_whose_cold_documents_do_not_fit_fails_alone_and_releases_them() {
    let write = |number| format!("HSET doc:{number} n 1 other {}", "x".repeat(1 << 20));
    let mut node = Node::cold(&Vec::from_iter((0..24).map(write)).join(";"));
    let store = node.writer.store();
    store.memory.set_max(4 << 20);
    store.memory.set_disk_max(1 << 30);
    node.writer.derive_indexes();
    node.run("FT.CREATE few PREFIX 1 doc:7 SCHEMA n NUMERIC");
    // Without a FILTER the sizes of the stubs tell.
    for (filter, reads) in [("", 1..2), ("FILTER @n>0 ", 2..5)] {
        node.run(&format!("FT.CREATE all PREFIX 1 doc: {filter}SCHEMA n NUMERIC"));
        while store.work_on_indexes() {}
        assert!(reads.contains(&node.take_reads()), "{filter}");
        let failures = Vec::from_iter(store.indexes().all().iter().map(|it| it.failure()));
        assert_eq!(failures, [Some(IndexFailure::DocumentsDoNotFit), None]);
        node.writer.promote_documents();
        (0..24).for_each(|number| _ = node.writer.demote(format!("doc:{number}").as_bytes()));
        assert_eq!(store.published.residency.counts().cold_keys, 23);
        node.run("FT.DROPINDEX all");
    }
}

/// A node with `maxdisk` and a `maxmemory` of 4 MB, whose cold hashes take this percentage of that.
fn tiered_node(percent: u64) -> Node {
    const MEMORY_MAX: u64 = 4 << 20;
    let write = |number| format!("HSET doc:{number} n 1 other {}", "x".repeat(40_000));
    let document_bytes = Node::cold(&write(0)).writer.store().stats().memory();
    let count = MEMORY_MAX * percent / 100 / document_bytes;
    let mut node = Node::cold(&Vec::from_iter((0..count).map(write)).join(";"));
    node.writer.store().memory.set_max(MEMORY_MAX);
    node.writer.store().memory.set_disk_max(1 << 30);
    node.writer.derive_indexes();
    node
}

/// Runs requests and all builds. Returns the number of failed indexes.
fn count_failures(node: &mut Node, requests: &str) -> usize {
    node.run(requests);
    while node.writer.store().work_on_indexes() {}
    node.writer.promote_documents();
    node.writer.store().indexes().failures().len()
}

#[test]
fn a_new_index_fails_only_if_it_would_fill_the_node() {
    for filter in ["", "FILTER @n>0 "] {
        let create = format!("FT.CREATE all {filter}SCHEMA n NUMERIC");
        assert_eq!(count_failures(&mut tiered_node(80), &create), 0, "{filter}");
        assert_eq!(count_failures(&mut tiered_node(90), &create), 1, "{filter}");
    }
}

#[test]
fn a_document_of_several_indexes_counts_once() {
    let node = &mut tiered_node(75);
    for request in [
        "FT.CREATE all SCHEMA n NUMERIC",
        "FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC",
        "FT.ALTER all SCHEMA ADD m NUMERIC",
    ] {
        assert_eq!(count_failures(node, request), 0, "{request}");
    }
}

#[test]
fn later_writes_fail_no_index() {
    let node = &mut tiered_node(80);
    node.run("FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC");
    (0..4).for_each(|_| assert!(node.writer.store().work_on_indexes()));
    assert_eq!(node.writer.store().indexes().count_building(), 1);
    let long_key = format!("SET {} 1", "k".repeat(500_000));
    let document = format!("HSET doc:new n 1 other {}", "x".repeat(500_000));
    assert_eq!(count_failures(node, &format!("{long_key};{document}")), 0);
}

#[test]
fn an_image_is_measured_without_a_read_and_a_failure_names_its_key() {
    let node = Node::cold("SET a 1 PX 99;SETRANGE long 300000 x;BF.RESERVE filter 0.001 300000");
    let len = node.writer.snapshot().measure(&mut io::sink()).unwrap();
    assert_eq!(node.take_reads(), 0);
    let mut image = Vec::new();
    assert_eq!(node.writer.snapshot().write(&mut image).unwrap(), len);
    assert_eq!(Snapshot::read(&mut &image[..]).unwrap().stats().keys, 3);

    let node = Node::cold("SET name 1");
    node.device.is_broken.store(true, Relaxed);
    let error = node.writer.snapshot().write(&mut io::sink()).unwrap_err();
    assert!(error.to_string().starts_with("the value of 'name' in database 0"), "{error}");
}
