//! Reads of cold values beside the writer.

use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::groups::{Action, Branch};
use nodesync_base::types::{Failure, Key, KeyState, Reserved};

use super::catalog::step;
use super::staged::{DECIDER, destination, id, step_of};
use super::stubs::Node;
use super::*;
use crate::testing::requests::encoded;
use crate::{ReadPosition, ReaderJob, RunningRead};

const CLOCK: UnixTime = UnixTime(1);

fn decoded(bytes: &[u8]) -> Command<'_> {
    Command::decode_all(bytes).next().unwrap().unwrap()
}

fn begin(node: &Node, request: &str) -> (RunningRead, Vec<ReaderJob>) {
    let store = node.writer.store();
    let bytes = encoded(request);
    let mut jobs = Vec::new();
    let view = store.applied_view(CLOCK);
    let command = decoded(&bytes);
    let task = view.read_task(&command, ReadPosition { layout: None, obeys_locks: false });
    (task.start(Reserved::default(), &mut jobs), jobs)
}

/// Runs the jobs of a read, with a `write` after the first one.
fn read_beside(request: &str, write: &str, is_in_order: bool) -> Option<Outcome> {
    let mut node = Node::cold("SET a 1;SET b 2");
    let (read, mut jobs) = begin(&node, request);
    let store = node.writer.store();
    assert!(!read.is_ready());
    jobs.remove(0).run(&store);
    node.run(write);
    jobs.into_iter().for_each(|job| _ = job.run(&store));
    let counts = is_in_order || read.is_current(&store.applied_view(CLOCK));
    read.finish().filter(|_| counts).map(Result::unwrap)
}

#[test]
fn an_attempt_reads_no_disk_and_metadata_needs_none() {
    let node = Node::cold("SET a 1;RPUSH list a;HSET hash f 1");
    let store = node.writer.store();
    let attempt = |it: &str| store.applied_view(CLOCK).read_resident(&decoded(&encoded(it)));
    for request in ["EXISTS a list", "STRLEN a", "TTL a", "LLEN list", "HLEN hash", "KEYS *"] {
        assert!(attempt(request).is_some(), "{request}");
    }
    assert_eq!(attempt("LLEN hash"), Some(Outcome::Failed(Failure::WrongType)));
    let requests = ["GET a", "MGET x a", "HGET hash f", "SORT list BY *"];
    assert_eq!(requests.map(attempt), [const { None }; 4]);
    assert_eq!(node.take_reads(), 0);
    node.device.is_broken.store(true, Relaxed);
    for request in requests {
        let outcome = store.read(&decoded(&encoded(request)));
        assert_eq!(outcome, Outcome::Failed(Failure::Unreadable), "{request}");
    }
}

#[test]
fn a_read_before_its_turn_counts_only_if_its_keys_stay() {
    assert_eq!(read_beside("GET a", "SET b 3", false), Some(value(b"1")));
    for write in ["SET a 3", "DEL a", "FLUSHALL"] {
        assert_eq!(read_beside("GET a", write, false), None, "{write}");
        assert_eq!(read_beside("GET a", write, true), Some(value(b"1")), "{write}");
    }
}

#[test]
fn the_parts_of_an_mget_are_of_one_point_in_time() {
    let both = Outcome::Values(vec![Some((*b"1").into()), Some((*b"2").into())]);
    assert_eq!(read_beside("MGET a b", "SET c 3", true), Some(both.clone()));
    assert_eq!(read_beside("MGET a b", "MSET a 3 b 4", true), Some(both));
}

#[test]
fn each_key_is_loaded_once_and_a_batch_wakes_once() {
    let node = Node::cold("SET a 1;SET b 2");
    for (request, wakes) in [("MGET a b", &[false, true][..]), ("MGET a b a a", &[true])] {
        let (_, mut jobs) = begin(&node, request);
        ReaderJob::batch(&mut jobs);
        assert_eq!(Vec::from_iter(jobs.into_iter().map(|it| it.run(&node.writer.store()))), wakes);
        assert_eq!(node.take_reads(), 2, "{request}");
    }
}

/// True if a SORT with patterns counts, although a transaction locks `key` after it has begun.
fn sort_counts_beside_lock_of(key: &str) -> bool {
    let mut writer = destination();
    for request in ["RPUSH {t}list a b", "MSET {t}weight_a 1 {t}weight_b 2 other 3"] {
        apply(&mut writer, decoded(&encoded(request)));
    }
    let store = writer.store();
    let layout = store.layout();
    let position = ReadPosition { layout: layout.as_ref(), obeys_locks: true };
    let sort = encoded("SORT {t}list BY {t}weight_*");
    let mut task = store.applied_view(CLOCK).read_task(&decoded(&sort), position);

    let state = KeyState::Present(store.version(key.as_bytes()));
    let read_set = vec![(Key::from(key.as_bytes()), state)];
    let effects = encoded(&format!("SET {key} 9")).into();
    let branch = Branch { read_set, effects, allows_oom: false };
    let prepare = Action::Prepare { decider: DECIDER, peers: Vec::new(), branch };
    assert_eq!(step(&mut writer, step_of(id(1), prepare)), Outcome::Done);
    // Its client may know by now that the transaction has committed.
    apply(&mut writer, set(b"{t}weight_b", b"5"));
    task.run(&store).is_some()
}

#[test]
fn a_sort_begins_anew_if_a_key_of_its_patterns_is_locked_meanwhile() {
    assert!(!sort_counts_beside_lock_of("{t}weight_a"));
    assert!(sort_counts_beside_lock_of("other"), "other slots must not starve it");
}
