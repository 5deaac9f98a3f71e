//! The threads `disk-i`, which run the jobs that read cold values. They start with their first
//! work. Each has one read in flight, so their number is the depth of the disk's queue.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::thread::{self, JoinHandle, Thread};

use parking_lot::{Mutex, MutexGuard};

use crate::store::{ReaderJob, Store};

/// The most threads. Each keeps its stack, and the allocator keeps pages for it.
const THREADS_MAX: usize = 16;

/// The most threads that run long jobs, so that scans hold up no short read.
const LONG_THREADS_MAX: usize = THREADS_MAX / 2;

/// Tells the owner of a job that its result is there.
pub type Wake = Box<dyn FnOnce() + Send>;

/// Starts the thread with this number, which calls [`Readers::run`].
pub type Spawn = Box<dyn Fn(usize) -> Option<JoinHandle<()>> + Send + Sync>;

/// The reader threads of a node.
pub struct Readers {
    queue: Mutex<ReaderQueue>,
    store: Arc<Store>,
    spawn: Spawn,
}

#[derive(Default)]
struct ReaderQueue {
    short: VecDeque<(ReaderJob, Wake)>,
    long: VecDeque<(ReaderJob, Wake)>,
    /// The number of long jobs that run.
    running_long: usize,
    /// The threads that sleep. The last one has the warmest caches, and gets the next job.
    idle: Vec<Thread>,
    handles: Vec<JoinHandle<()>>,
    is_closed: bool,
}

impl Readers {
    /// Readers of this store, without a thread so far.
    pub fn new(store: Arc<Store>, spawn: Spawn) -> Readers {
        Readers { queue: Mutex::default(), store, spawn }
    }

    /// Takes a job, which runs in any case.
    pub fn submit(&self, job: ReaderJob, wake: Wake) {
        let mut queue = self.queue.lock();
        let (idle, threads) = (queue.idle.pop(), queue.handles.len());
        if idle.is_none() && threads < THREADS_MAX && !queue.is_closed {
            queue.handles.extend((self.spawn)(threads));
        }
        // The node ends, or the system has no thread for it.
        if queue.handles.is_empty() {
            drop(queue);
            return self.finish(job, wake);
        }
        let jobs = if job.is_long { &mut queue.long } else { &mut queue.short };
        jobs.push_back((job, wake));
        drop(queue);
        if let Some(thread) = idle {
            thread.unpark();
        }
    }

    /// Runs jobs until the node ends.
    pub fn run(&self) {
        let (mut queue, own) = (self.queue.lock(), thread::current());
        loop {
            let has_room = queue.running_long < LONG_THREADS_MAX;
            let next = queue.long.pop_front_if(|_| has_room).or_else(|| queue.short.pop_front());
            if let Some((job, wake)) = next {
                let long = usize::from(job.is_long);
                queue.running_long += long;
                MutexGuard::unlocked(&mut queue, || self.finish(job, wake));
                queue.running_long -= long;
            } else if queue.is_closed {
                return;
            } else {
                queue.idle.push(own.clone());
                MutexGuard::unlocked(&mut queue, thread::park);
                // After a spurious wake-up it is still listed.
                queue.idle.retain(|idle| idle.id() != own.id());
            }
        }
    }

    fn finish(&self, job: ReaderJob, wake: Wake) {
        if job.run(&self.store) {
            wake();
        }
    }

    /// Lets the threads end, after they have run all jobs. Returns them.
    pub fn close(&self) -> Vec<JoinHandle<()>> {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        queue.idle.drain(..).for_each(|thread| thread.unpark());
        mem::take(&mut queue.handles)
    }
}
