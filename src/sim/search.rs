//! Jobs of search without threads, for nodes that are simulated or faked.

use std::cell::RefCell;
use std::task::Waker;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_search::Cursors;
use nodesync_service::{SearchContext, SearchEnd, SearchJob, SearchProgress};
use nodesync_store::Store;

/// The longest time between two runs of a job.
const LOOK_PAUSE: Duration = Duration::from_millis(32);

/// Brings all indexes up to date, and runs a job at the moment of its beginning.
pub fn run_at_once(mut job: SearchJob, store: &Store, now: Now) -> SearchEnd {
    while store.work_on_indexes() {}
    let cursors = RefCell::new(Cursors::new(0, usize::MAX));
    match run_once(&mut job, store, &cursors, now, Duration::ZERO, usize::MAX) {
        SearchProgress::Done(end) => end,
        SearchProgress::Later(_) => unreachable!("a job with a timeout of zero does not wait"),
    }
}

/// Runs a job while time stands still.
pub fn run_once(
    job: &mut SearchJob,
    store: &Store,
    cursors: &RefCell<Cursors>,
    now: Now,
    wait_max: Duration,
    batch_len_max: usize,
) -> SearchProgress {
    let context = SearchContext {
        store,
        cursors: &|| Box::new(cursors.borrow_mut()),
        batch_len_max,
        now: &|| now,
        wait_max,
        query_time: Duration::from_secs(1),
        cursor_bytes_max: &|| 64 << 20,
        reply_bytes_max: &|| usize::MAX,
    };
    // No simulated thread is woken, so a job that waits for memory looks again.
    match job.run(&context, Waker::noop()) {
        SearchProgress::Later(at) => SearchProgress::Later(at.min(now + LOOK_PAUSE)),
        done @ SearchProgress::Done(_) => done,
    }
}
