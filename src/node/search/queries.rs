//! A search query may run for long, and must not block the threads that serve connections. So
//! queries run as *jobs* on the threads `search-i`, which start on demand. There is one thread for
//! each processor, and one more for each slow query, so that slow queries hold up no fast query. A
//! job that waits for its index or for memory is *parked*, and takes no thread.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use std::task::{Wake, Waker};
use std::thread::available_parallelism;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Rejected;
use nodesync_protocol::Reply;
use nodesync_service::{SearchContext, SearchEnd, SearchJob, SearchProgress, cursor_time};
use parking_lot::MutexGuard;

use crate::state::script_thread::JobOwner;
use crate::state::search_threads::SearchQueue;
use crate::state::shared::Shared;
use crate::state::threads::spawn;

/// The most threads for fast queries. More would only take turns on the processors.
static FAST_THREADS_MAX: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, usize::from).clamp(2, THREADS_MAX / 2));

/// The most threads, and so the most queries that run at a time.
const THREADS_MAX: usize = 24;

/// A node has one thread for slow queries for this much memory. A thread keeps its stack, and the
/// allocator keeps pages for it.
const SLOW_THREAD_BYTES: u64 = 128 << 20;

/// A query is slow after this time, and other queries may get a further thread.
const FAST_MAX: Duration = Duration::from_millis(5);

/// After this time without a job, a thread frees the cursors that nobody has read to their end.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// Ends the wait of a parked job. Its fields change only under the queue's lock, which `wake`
/// takes. So no thread may release working memory under that lock.
struct JobWaker {
    shared: Weak<Shared>,
    /// True once the job is woken, which may happen before it is parked.
    is_woken: AtomicBool,
    /// The job's key among the parked jobs.
    parked_at: OnceLock<(Now, u64)>,
}

impl JobWaker {
    fn new(shared: &Shared) -> Arc<JobWaker> {
        let (is_woken, parked_at) = Default::default();
        Arc::new(JobWaker { shared: Weak::clone(&shared.itself), is_woken, parked_at })
    }

    /// Lets the job wait until this time, or until it is woken.
    fn park(&self, queue: &mut SearchQueue, until: Now, job: (JobOwner, SearchJob)) {
        if self.is_woken.load(Ordering::Relaxed) {
            return queue.ready.push_back(job);
        }
        queue.last_number += 1;
        let key = self.parked_at.get_or_init(|| (until, queue.last_number));
        queue.parked.insert(*key, job);
    }
}

impl Wake for JobWaker {
    fn wake(self: Arc<Self>) {
        let Some(shared) = self.shared.upgrade() else { return };
        let mut queue = shared.search.queue.lock();
        self.is_woken.store(true, Ordering::Relaxed);
        if let Some(job) = self.parked_at.get().and_then(|key| queue.parked.remove(key)) {
            // The job is first in the queue of the working memory, where other requests wait behind
            // it.
            queue.ready.push_front(job);
            shared.search.has_job.notify_one();
        }
    }
}

/// Queues a job. Its owner, a client or another Raft group's call, gets a result in any case:
/// `Unserved` if the node stops or has no thread.
pub fn submit(shared: &Shared, owner: JobOwner, job: SearchJob) {
    let search = &shared.search;
    let mut queue = search.queue.lock();
    let jobs = queue.ready.len() + 1;
    add_thread_for(shared, &mut queue, jobs);
    if queue.is_closed || queue.searchers == 0 {
        let reason = if queue.is_closed { Rejected::Stopping } else { Rejected::Busy };
        drop(queue);
        return search.tell(owner, SearchEnd::Reply(Reply::Unserved(reason.into())));
    }
    queue.ready.push_back((owner, job));
    drop(queue);
    search.has_job.notify_one();
}

/// Starts a thread if the idle threads are too few for this many jobs, and the limit allows
/// another.
fn add_thread_for(shared: &Shared, queue: &mut SearchQueue, jobs: usize) {
    let slow = queue.slow.min((shared.gauge.limit() / SLOW_THREAD_BYTES).max(1) as usize);
    let threads_max = THREADS_MAX.min(*FAST_THREADS_MAX + slow);
    if queue.is_closed || queue.idle >= jobs || queue.searchers >= threads_max {
        return;
    }
    let owned = shared.to_arc();
    match spawn(&owned, &format!("search-{}", queue.searchers), |shared| run(shared)) {
        Ok(handle) => {
            queue.handles.push(handle);
            queue.searchers += 1;
            queue.idle += 1;
        }
        // The threads that exist take the job.
        Err(error) => shared.log_limiter.warn(&format!("Search {error}")),
    }
}

/// Runs jobs until the node ends.
fn run(shared: &Shared) {
    let search = &shared.search;
    // The time at which the current job becomes slow; `None` once it has.
    let slow_at = Cell::new(None);
    // A query reads the clock several times a millisecond, so this is the place to notice that it
    // is slow.
    let now = || {
        let now = shared.clock.now();
        if slow_at.get().is_some_and(|at| now >= at) {
            slow_at.set(None);
            let mut queue = search.queue.lock();
            queue.slow += 1;
            let jobs = queue.ready.len() + queue.parked.len();
            add_thread_for(shared, &mut queue, jobs);
        }
        if shared.stop.is_set() { Now(u64::MAX) } else { now }
    };
    // The process may be resized while this thread runs.
    let cursor_bytes_max = || shared.memory_limits().query_bytes();
    let context = SearchContext {
        store: &shared.store,
        cursors: &|| Box::new(search.cursors.lock()),
        now: &now,
        wait_max: shared.config.request_timeout,
        query_time: shared.config.request_timeout,
        cursor_bytes_max: &cursor_bytes_max,
        // A low limit on clients must refuse no reply that a cursor could hold.
        reply_bytes_max: &|| shared.clients.memory.max().max(cursor_bytes_max().saturating_mul(2)),
        batch_len_max: usize::MAX,
    };
    let mut queue = search.queue.lock();
    while let Some((owner, mut job)) = next_job(shared, &mut queue) {
        queue.idle -= 1;
        slow_at.set(Some(shared.clock.now() + FAST_MAX));
        let job_waker = JobWaker::new(shared);
        let waker = Waker::from(Arc::clone(&job_waker));
        let run = |job: &mut SearchJob| run_guarded(job, &context, &waker);
        let waiting = MutexGuard::unlocked(&mut queue, || match run(&mut job) {
            _ if shared.stop.is_set() => {
                search.tell(owner, SearchEnd::Reply(Reply::Unserved(Rejected::Stopping.into())));
                None
            }
            SearchProgress::Done(end) => {
                search.tell(owner, end);
                None
            }
            SearchProgress::Later(at) => Some((at, (owner, job))),
        });
        queue.idle += 1;
        queue.slow -= usize::from(slow_at.get().is_none());
        if let Some((at, job)) = waiting {
            job_waker.park(&mut queue, at, job);
            // This thread may take a slow job next, and the others may sleep without a time-out.
            search.has_job.notify_one();
        }
    }
}

/// Runs a job once. A panic fails only this query, because a query only reads a version of an
/// index. The panic hook writes the log.
fn run_guarded(job: &mut SearchJob, context: &SearchContext<'_>, waker: &Waker) -> SearchProgress {
    catch_unwind(AssertUnwindSafe(|| job.run(context, waker))).unwrap_or_else(|_| {
        let reply = Reply::error("ERR a bug has ended the query: see the log of the node");
        SearchProgress::Done(SearchEnd::Reply(reply))
    })
}

/// Waits for a job. `None` once the node ends and no job is left.
fn next_job(
    shared: &Shared,
    queue: &mut MutexGuard<'_, SearchQueue>,
) -> Option<(JobOwner, SearchJob)> {
    loop {
        let first_at = queue.parked.first_key_value().map(|((at, _), _)| *at);
        if first_at.is_some_and(|at| queue.is_closed || at <= shared.clock.now()) {
            // Queue it after the new jobs: thousands of waiting queries must not hold those up.
            let due = queue.parked.pop_first().map(|(_, job)| job);
            queue.ready.extend(due);
        }
        match (queue.ready.pop_front(), first_at) {
            (Some(job), _) => return Some(job),
            (None, _) if queue.is_closed => return None,
            (None, Some(at)) => {
                _ = shared.search.has_job.wait_until(queue, shared.clock.instant(at))
            }
            (None, None) => {
                if shared.search.has_job.wait_for(queue, IDLE_MAX).timed_out() {
                    let now = cursor_time(shared.clock.now());
                    MutexGuard::unlocked(queue, || shared.search.cursors.lock().expire(now));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use nodesync_base::types::groups::SlotSet;
    use nodesync_protocol::SearchQuery;
    use nodesync_store::Writer;

    use super::*;

    #[test]
    fn a_panic_becomes_the_error_of_its_query() {
        let context = SearchContext {
            store: &Writer::new().store(),
            cursors: &|| unreachable!("the clock is read first"),
            now: &|| panic!("a planted bug"),
            wait_max: Duration::ZERO,
            query_time: Duration::ZERO,
            cursor_bytes_max: &|| 0,
            reply_bytes_max: &|| 0,
            batch_len_max: 0,
        };
        let query = SearchQuery { words: Vec::new(), readable: None, is_strong: true };
        let mut job = SearchJob::share(Now(0), query, Bytes::new(), SlotSet::new(true));
        let end = run_guarded(&mut job, &context, Waker::noop());
        assert!(matches!(end, SearchProgress::Done(SearchEnd::Reply(Reply::Error(_)))), "{end:?}");
    }
}
