//! Updating search indexes on the apply thread would slow down every write. So writes leave a
//! *backlog* of changed documents, and the thread `index` adds them to the indexes. The thread also
//! builds new indexes, and links the graphs of vectors. Once an index is built, queries do not
//! depend on this thread's speed (`store/indexes`).

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::cache;
use crate::state::queues::SnapshotWork;
use crate::state::shared::Shared;
use crate::state::threads::spawn;

/// The pause before the thread takes the backlogs. The writes of many entries then share one
/// wake-up.
const PAUSE: Duration = Duration::from_millis(2);

/// The pause while the indexes have no memory. No event announces that memory is free again.
const PAUSE_WITHOUT_MEMORY: Duration = Duration::from_millis(100);

/// The pause while indexes wait for the node to catch up, before they load their files.
const PAUSE_IN_REPLAY: Duration = Duration::from_millis(10);

/// Work that takes this long was the build of an index, or is treated like one.
const BUILD_MIN: Duration = Duration::from_millis(100);

/// Wakes the thread if the store's writer has left new backlogs. Call it on the writer's thread.
#[inline]
pub fn note_backlogs(shared: &Shared) {
    if shared.store.indexes().take_news() {
        wake(shared);
    }
}

/// Lets the thread, if it exists, return its empty pages to the allocator. That thread has
/// allocated most of the indexes.
pub fn collect_pages(shared: &Shared) {
    if shared.search.queue.lock().has_indexer {
        shared.search.must_collect.store(true, Ordering::Relaxed);
        wake(shared);
    }
}

fn wake(shared: &Shared) {
    let mut queue = shared.search.queue.lock();
    if !queue.has_indexer && !queue.is_closed {
        let owned = shared.to_arc();
        for (name, run) in [("index", run as fn(&Shared)), ("index-cache", cache::run)] {
            match spawn(&owned, name, move |shared| run(shared)) {
                Ok(handle) => queue.handles.push(handle),
                Err(fatal) => shared.stop.fail(fatal),
            }
        }
        queue.has_indexer = true;
    }
    queue.has_backlog = true;
    shared.search.has_backlog.notify_one();
}

/// Works on the indexes until the node stops.
fn run(shared: &Shared) {
    let (search, store) = (&shared.search, &shared.store);
    while !shared.stop.is_set() {
        std::thread::sleep(PAUSE);
        search.queue.lock().has_backlog = false;
        let began = Instant::now();
        while !shared.stop.is_set() && work(shared) {}
        if began.elapsed() >= BUILD_MIN {
            // A build shares the store's maps as a snapshot does, so writes went into a second map
            // of each slot, its *delta*. Merge those back.
            shared.files.submit(SnapshotWork::Free(store.slots.fold_deltas()));
        }
        let has_memory = store.indexes_may_grow();
        if !has_memory {
            shared.log_limiter.warn("The indexes do not fit into maxmemory: queries fail");
        }
        let is_done = has_memory && !store.indexes().has_work_left();
        let mut queue = search.queue.lock();
        if queue.has_backlog || queue.is_closed {
            continue;
        }
        if store.indexes().awaits_replay() {
            _ = search.has_backlog.wait_for(&mut queue, PAUSE_IN_REPLAY);
        } else if is_done {
            search.has_backlog.wait(&mut queue);
        } else {
            _ = search.has_backlog.wait_for(&mut queue, PAUSE_WITHOUT_MEMORY);
        }
    }
}

/// Gives each index one turn. Returns false if there was nothing to do.
fn work(shared: &Shared) -> bool {
    let (store, indexes) = (&shared.store, shared.store.indexes());
    if indexes.awaits_replay() && store.applied() >= shared.core.status().awaited {
        indexes.end_replay();
    }
    let was_narrowed = store.index_write_window().is_some_and(|window| window.is_narrowed);
    // Read the flag before the turns, which free the last originals of moved documents.
    let must_collect = shared.search.must_collect.swap(false, Ordering::Relaxed);
    let has_worked = store.work_on_indexes();
    if must_collect {
        mimalloc::collect(false);
        shared.files.submit(SnapshotWork::Purge);
    }
    // The window by which writes may run ahead of the indexes was narrowed, so writes may wait for
    // this progress. Tell the Raft replica now: the next heartbeat would be late.
    if was_narrowed {
        shared.core.step([shared.measure_store()]);
    }
    has_worked
}
