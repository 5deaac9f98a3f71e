//! The check of estimates fails where it should, and only there.

use std::hint::black_box;
use std::panic::catch_unwind;
use std::sync::Arc;

use nodesync::allocations::{self, Check, Meter};
use nodesync::types::{Consumer, WorkingMemory};

const MB: usize = 1 << 20;

fn allocate(bytes: usize) -> Vec<u8> {
    black_box(Vec::with_capacity(bytes))
}

fn passes(work: fn()) -> bool {
    let checked = || {
        let check = Check::begin();
        work();
        check.end(|| "the work".into());
    };
    catch_unwind(checked).is_ok()
}

#[test]
fn an_outer_meter_sees_the_peaks_before_and_within_an_inner_one() {
    let outer = Meter::start();
    drop(allocate(300));
    let kept = allocate(100);
    let inner = allocations::measure(|| drop(allocate(50)));
    assert_eq!((inner.total, inner.peak, inner.retained), (50, 50, 0));
    assert_eq!((outer.read().peak, outer.read().retained), (300, 100));
    allocations::measure(|| drop(allocate(400)));
    drop(kept);
    assert_eq!((outer.read().total, outer.read().peak, outer.read().retained), (850, 500, 0));
}

#[test]
fn work_may_pass_its_admitted_bytes_only_by_the_slack() {
    assert!(passes(|| drop(allocate(MB))));
    assert!(!passes(|| drop(allocate(MB + 1))));
    assert!(passes(|| {
        allocations::admit(8 * MB as u64);
        drop(allocate(11 * MB));
    }));
    assert!(!passes(|| {
        allocations::admit(8 * MB as u64);
        drop(allocate(11 * MB + 1));
    }));
}

#[test]
fn reservations_admit_the_most_that_they_hold_at_once() {
    fn reserve_twice() {
        let memory = Arc::<WorkingMemory>::default();
        for _ in 0..2 {
            drop(memory.try_reserve(Consumer::Read, 8 * MB).unwrap());
        }
    }
    assert_eq!(allocations::measure(reserve_twice).admitted, 8 * MB as u64);
}
