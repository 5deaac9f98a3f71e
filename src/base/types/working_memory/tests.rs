//! Tests of the pool as a whole.

use std::sync::Arc;
use std::task::Waker;

use super::accounts::STEP_BYTES;
use super::*;

const MB: usize = 1 << 20;

fn budget() -> Arc<WorkingMemory> {
    let memory = Arc::<WorkingMemory>::default();
    memory.set_max(8 * MB);
    memory
}

/// The result for a new request, which then leaves the queue.
fn try_acquire(
    memory: &Arc<WorkingMemory>,
    consumer: Consumer,
    bytes: usize,
) -> Result<Reserved, NoMemory> {
    memory.acquire(consumer, bytes, &mut QueuePlace::default(), Waker::noop())
}

#[test]
fn reservations_share_the_budget_and_small_ones_always_fit() {
    let memory = budget();
    let reserve = |bytes| try_acquire(&memory, Consumer::Query, bytes);
    let mut first = try_acquire(&memory, Consumer::Script, 5 * MB).unwrap();
    assert_eq!(reserve(4 * MB).err(), Some(NoMemory::Busy(Consumer::Script)));
    assert_eq!(first.try_grow(usize::MAX), Err(NoMemory::TooLarge));
    assert!(first.try_grow(3 * MB).is_ok() && reserve(1_000).is_ok());
    first.shrink(6 * MB);
    assert_eq!(memory.used_by(Consumer::Script), 2 * MB);
    drop(first);
    assert_eq!((memory.used(), memory.peak(), memory.shortages()), (0, 8 * MB, 2));
}

#[test]
fn the_process_bounds_all_reservations_and_a_lone_one_may_exceed_the_budget() {
    let (memory, free) = (budget(), Arc::new(AtomicUsize::new(20 * MB)));
    let shown = Arc::clone(&free);
    memory.set_gauge(Box::new(move || FreeMemory::exactly(shown.load(Relaxed))));
    let refusal = |bytes| try_acquire(&memory, Consumer::Query, bytes).err();
    assert_eq!([refusal(20 * MB), refusal(21 * MB)], [None, Some(NoMemory::TooLarge)]);

    free.store(5 * MB, Relaxed);
    let mut first = try_acquire(&memory, Consumer::Script, 3 * MB).unwrap();
    let busy = Some(NoMemory::Busy(Consumer::Script));
    assert_eq!([refusal(2 * MB), refusal(3 * MB)], [None, busy]);
    // Allocated bytes count only once.
    free.store(2 * MB, Relaxed);
    first.set_unallocated(0);
    assert_eq!([refusal(2 * MB), refusal(3 * MB)], [None, busy]);
    assert_eq!(refusal(6 * MB), Some(NoMemory::TooLarge));
}

#[test]
fn requests_wait_in_order_and_a_release_wakes_the_first() {
    struct Alarm(AtomicUsize);
    impl std::task::Wake for Alarm {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }
    let memory = budget();
    let alarms = [(); 2].map(|()| Arc::new(Alarm(AtomicUsize::new(0))));
    let mut places = [(); 2].map(|()| QueuePlace::default());
    let mut acquire = |request: usize, bytes| {
        let waker = Waker::from(Arc::clone(&alarms[request]));
        memory.acquire(Consumer::Request, bytes, &mut places[request], &waker).ok()
    };
    let woken = || alarms.each_ref().map(|alarm| alarm.0.load(Relaxed) > 0);
    let held = memory.force(Consumer::Reply, 4 * MB);
    assert!(acquire(0, 6 * MB).is_none() && acquire(1, MB).is_none());
    assert!(try_acquire(&memory, Consumer::Read, memory.small_bytes()).is_ok());
    drop(held);
    assert_eq!(woken(), [true, false]);
    let first = acquire(0, 6 * MB);
    assert!(first.is_some() && woken() == [true, true] && acquire(1, MB).is_some());
    assert_eq!(memory.waiting(), 0);
}

#[test]
fn a_failed_attempt_holds_up_no_other_request_and_is_not_woken_by_its_own_release() {
    let (memory, waker) = (budget(), Waker::noop());
    let [mut large, mut medium] = [(); 2].map(|()| QueuePlace::default());
    let mut held = memory.force(Consumer::Reply, 6 * MB);
    memory.wait(Shortage(7 * MB), &mut large, waker);
    memory.wait(Shortage(4 * MB), &mut medium, waker);
    assert!(!large.has_turn() && !medium.has_turn());
    assert!(try_acquire(&memory, Consumer::Read, MB).is_ok());
    held.resize(3 * MB);
    assert!(!large.has_turn() && medium.has_turn());
    memory.wait(Shortage(4 * MB), &mut medium, waker);
    drop(memory.force(Consumer::Read, MB));
    assert!(!medium.has_turn());
    memory.tick();
    assert!(medium.has_turn());
    drop(held);
    assert!(large.has_turn() && !medium.has_turn());
}

#[test]
fn a_request_that_misses_its_turn_is_passed_until_it_comes_back() {
    let (memory, mut absent) = (budget(), QueuePlace::default());
    memory.wait(Shortage(MB), &mut absent, Waker::noop());
    assert!(try_acquire(&memory, Consumer::Read, MB).is_err());
    (0..3).for_each(|_| memory.tick());
    assert!(try_acquire(&memory, Consumer::Read, MB).is_ok());
    assert!(absent.has_turn() && try_acquire(&memory, Consumer::Read, MB).is_err());
}

#[test]
fn an_admitted_reply_counts_at_once_and_until_it_is_dropped() {
    let (memory, mut replies) = (budget(), Reserved::default());
    replies.merge(memory.admit(Consumer::Reply, 3 * MB - 1, true).unwrap());
    assert!(memory.admit(Consumer::Reply, 2 * MB, true).is_err());
    replies.merge(memory.admit(Consumer::Reply, 2 * MB + 1, false).unwrap());
    assert_eq!((memory.used(), memory.peak()), (5 * MB, 5 * MB));
    replies.resize(STEP_BYTES);
    assert!(memory.admit(Consumer::Reply, 7 * MB, true).is_ok());
    assert_eq!(memory.used(), STEP_BYTES);
}

#[test]
fn a_computation_waits_only_if_others_hold_what_it_lacks() {
    let memory = budget();
    let run = |needed: usize| {
        let mut tried = Vec::new();
        let result = memory.compute(&mut |bytes| {
            tried.push(bytes / MB);
            bytes >= needed * MB
        });
        (tried, result)
    };
    assert_eq!(run(1), (vec![1], Ok(())));
    assert_eq!(run(9), (vec![1, 8], Ok(())));
    let _other = memory.force(Consumer::Reply, 4 * MB);
    assert_eq!(run(3), (vec![1, 4], Ok(())));
    assert_eq!(run(5), (vec![1, 4], Err(Shortage(memory.nearly_all()))));
}
