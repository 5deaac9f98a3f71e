//! Each command keeps to the memory that was admitted for its request.
//!
//! The connection checks that in every test, but it allows a request the bytes that need no
//! reservation, and some slack. Here the pool is small, and the data is far larger than that slack.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::bench::Bench;
use crate::{Case, Order, cases};

const SIZE: usize = 30_000;

/// Requests reserve memory from 64 KB on. The spare memory lets all of them run.
const POOL_BYTES: usize = 8 << 20;
const SPARE_BYTES: usize = 2 << 30;

fn bench() -> Bench {
    let mut bench = Bench::new(SIZE);
    bench.working_memory().set_max(POOL_BYTES);
    bench.working_memory().set_spare(SPARE_BYTES);
    bench.share_working_memory();
    bench
}

fn is_checked(case: &Case) -> bool {
    // A node's connection walks the names in turns, and packs them. The fake node has no such walk.
    let walks = case.commands().iter().any(|(name, _)| name == "keys" || name == "scan");
    // A quadratic case would take hours at this size.
    !walks && !matches!(case.work, Order::Quadratic)
}

#[test]
#[ignore = "long: .ci/nightly"]
fn no_request_allocates_more_than_was_admitted() {
    let (mut faults, mut current) = (Vec::new(), bench());
    for case in cases().iter().filter(|case| is_checked(case)) {
        // A refusal at this size is no fault, and the check has judged it too.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| current.measure(&case.text))) {
            faults.push(format!("{}: {:?}", case.text, panic.downcast_ref::<String>()));
            current = bench();
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}
