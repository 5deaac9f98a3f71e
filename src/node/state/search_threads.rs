//! The state that the search threads (`search/`) share with the rest of the node.
//!
//! Queries and indexing are too slow for an event loop. So the threads `search-i` run queries from
//! a job queue, and the thread `index` works off the backlog of changed keys. None of these threads
//! exists before the first index or query.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;

use nodesync_base::clock::Now;
use nodesync_groups::GroupInput;
use nodesync_search::Cursors;
use nodesync_service::{SearchEnd, SearchJob};
use parking_lot::{Condvar, Mutex};

use super::script_thread::JobOwner;

/// The job queue, the cursors and the wake-up signals of the search threads.
pub struct SearchThreads {
    pub queue: Mutex<SearchQueue>,
    /// Wakes a thread `search-i`.
    pub has_job: Condvar,
    /// Wakes the thread `index`.
    pub has_backlog: Condvar,
    pub cursors: Mutex<Cursors>,
    /// True once the indexes have caught up after the start.
    pub has_loaded: AtomicBool,
    /// True if a cycle of defragmentation has ended since the thread `index` has last looked. That
    /// thread must then return its empty pages to the allocator.
    pub must_collect: AtomicBool,
}

/// The search jobs that wait, and the bookkeeping of the threads.
#[derive(Default)]
pub struct SearchQueue {
    pub ready: VecDeque<(JobOwner, SearchJob)>,
    /// The jobs that wait for an index or for memory, by the time of their next run and a number.
    pub parked: BTreeMap<(Now, u64), (JobOwner, SearchJob)>,
    pub last_number: u64,
    /// The number of threads `search-i`.
    pub searchers: usize,
    /// The number of threads `search-i` that run no job.
    pub idle: usize,
    /// The number of threads `search-i` whose job has turned out to be slow.
    pub slow: usize,
    pub has_indexer: bool,
    /// True if the writer has added to a backlog since the thread `index` has last looked.
    pub has_backlog: bool,
    pub is_closed: bool,
    pub handles: Vec<JoinHandle<()>>,
}

impl SearchThreads {
    /// `seed` makes the ids of this node's cursors (FT.CURSOR) differ from those of other nodes.
    pub fn new(seed: u64, cursor_bytes_max: usize) -> SearchThreads {
        let (queue, has_job, has_backlog, has_loaded, must_collect) = Default::default();
        let cursors = Mutex::new(Cursors::new(seed, cursor_bytes_max));
        SearchThreads { queue, has_job, has_backlog, cursors, has_loaded, must_collect }
    }

    /// Delivers the result of a query to its owner: a client of this node, or a call from another
    /// Raft group.
    pub fn tell(&self, owner: JobOwner, end: SearchEnd) {
        match owner {
            JobOwner::Client(client) => {
                *client.search_end.lock() = Some(Box::new(end));
                client.wake();
            }
            JobOwner::Call(groups, ticket) => groups.give(GroupInput::Searched(ticket, end)),
        }
    }

    /// True if no job runs, or waits for a thread.
    pub fn is_idle(&self) -> bool {
        let queue = self.queue.lock();
        queue.ready.is_empty() && queue.idle == queue.searchers
    }

    /// Lets the threads end after they have answered all jobs. Returns their handles, to be joined.
    pub fn close(&self) -> Vec<JoinHandle<()>> {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        self.has_job.notify_all();
        self.has_backlog.notify_all();
        std::mem::take(&mut queue.handles)
    }
}
