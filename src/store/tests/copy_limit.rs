//! Writes on a stage that are refused before they copy the pages of a large value.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use nodesync_base::types::{FreeMemory, Level, MemoryLimit, Outcome, UnixTime};
use nodesync_commands::Command;

use crate::testing::requests;
use crate::{Abort, OptimisticTransaction, Writer};

/// The elements of each value. A change of 4,100 of them counts as more than 16 MB.
const COUNT: usize = 24_000;

/// A request with `count` copies of `words`. A number replaces `#`, and 800 bytes replace `~`.
fn repeated(start: &str, words: &str, count: usize) -> String {
    let words = words.replace('~', &"v".repeat(800));
    let each = (1..=count).map(|number| words.replace('#', &number.to_string()));
    format!("{start} {}", Vec::from_iter(each).join(" "))
}

/// Runs a request on a stage. Returns whether it is refused.
fn is_refused(transaction: &mut OptimisticTransaction, request: &str) -> bool {
    let encoded = requests::encoded(request);
    match transaction.run(Command::decode_all(&encoded).next().unwrap().unwrap()) {
        Err(Abort::OutOfMemory) => true,
        Ok(Outcome::Failed(_) | Outcome::Error(_)) | Err(_) => panic!("{request:.30}"),
        Ok(_) => false,
    }
}

/// Checks writes to the key `k` in a transaction and in a script, of a full node. `fill` makes the
/// key `original`. The expected results are those of programs that judge after the write.
fn assert_refusals(fill: &str, cases: &[(&str, bool)]) {
    let mut writer = Writer::new();
    let store = writer.store();
    store.working_memory().set_gauge(Box::new(|| FreeMemory::exactly(32 << 20)));
    requests::run(&mut writer, fill);
    for level in [Level::BOUNDS, Level::BUDGETS] {
        requests::raise_level(&mut writer, level);
        for &(request, expected) in cases {
            requests::run(&mut writer, "COPY original k REPLACE");
            let mut script = OptimisticTransaction::new(writer.store(), UnixTime(1), false);
            assert_eq!(is_refused(&mut script, request), expected, "{request:.30}");
            store.counters.take_work();
            let hard = store.stats().memory() + (1 << 20);
            let commands = requests::encoded(&format!("{request} ; EXISTS k"));
            let outcome = requests::apply(&mut writer, commands, MemoryLimit::new(hard, hard));
            assert_eq!(outcome == Outcome::OUT_OF_MEMORY, expected, "{request:.30}");
            if expected {
                let has_run = store.counters.take_work() > 0;
                let is_judged_late =
                    !level.rules().has_work_budgets && request.starts_with("HGETDEL");
                assert_eq!(has_run, is_judged_late, "{request:.30}");
            }
        }
    }
}

#[test]
fn pops_are_refused_by_the_members_that_stay() {
    let cases = [("SPOP k 4000", false), ("SPOP k 9000", true), ("SPOP k 11000", false)];
    assert_refusals(&repeated("SADD original", "#~", COUNT), &cases);
    let cases = [
        ("ZPOPMAX k 4200", true),
        ("ZMPOP 1 k MIN COUNT 4200", true),
        ("ZREMRANGEBYRANK k 9 4200", true),
        ("ZPOPMIN k 6000", false),
    ];
    assert_refusals(&repeated("ZADD original", "# #~", COUNT / 2), &cases);
}

#[test]
fn removals_are_refused_by_the_elements_that_they_find() {
    let cases = [("LREM k 0 x", true), ("LREM k -4000 x", false), ("LREM k 0 y", false)];
    assert_refusals(&repeated("RPUSH original", "~ x", COUNT), &cases);
    let some = repeated("HGETDEL k FIELDS 9000", "#", 9_000);
    let most = repeated("HDEL k", "#", 11_000);
    assert_refusals(&repeated("HSET original", "# ~", COUNT), &[(&some, true), (&most, false)]);
}

#[test]
fn many_deleted_fields_have_their_replies_in_the_order_of_the_request() {
    let mut writer = Writer::new();
    requests::run(&mut writer, &repeated("HSET k", "# v#", 2_000));
    let outcome = requests::run(&mut writer, &repeated("HGETDEL k FIELDS 3000", "# #", 1_500));
    let pair = |number: usize| [Outcome::string(format!("v{number}").as_bytes()), Outcome::Nil];
    assert!(outcome == Outcome::All((1..=1_500).flat_map(pair).collect()));
}

#[test]
fn the_short_writes_of_a_script_may_copy_half_of_the_free_memory() {
    let mut writer = Writer::new();
    let free = Arc::new(AtomicUsize::new(20 << 20));
    requests::run(&mut writer, "SETRANGE k 30000000 x");
    let shown = Arc::clone(&free);
    let gauge = move || FreeMemory::exactly(shown.load(Ordering::Relaxed));
    writer.store().working_memory().set_gauge(Box::new(gauge));
    let mut script = OptimisticTransaction::new(writer.store(), UnixTime(1), false);
    for (megabytes, expected) in [(20, false), (11, false), (10, true)] {
        free.store(megabytes << 20, Ordering::Relaxed);
        assert_eq!((0..400).any(|_| is_refused(&mut script, "SETBIT k 0 1")), expected);
    }
}
