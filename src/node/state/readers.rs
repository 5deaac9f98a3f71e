//! The reader threads `disk-i`. An event loop must not block on the disk, so it gives these threads
//! *jobs*: to load cold values (those that are only on disk), or to run a slow read. The threads
//! start on demand. Each has one read in flight, so their number is the depth of the disk's queue.
//!
//! A reader that wakes often takes the processor core of its waker. So an event loop only *stages*
//! the jobs of its clients, and then wakes one reader for all of them. That reader wakes further
//! readers. Reads that begin together also share the disk's interrupts.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle, Thread};

use nodesync_store::{ReaderJob, Store};
use parking_lot::{Mutex, MutexGuard};

/// The most threads. Each keeps its stack, and the allocator keeps pages for it.
const THREADS_MAX: usize = 16;

/// The most threads that run long jobs, so that scans hold up no short read.
const LONG_THREADS_MAX: usize = THREADS_MAX / 2;

/// Tells the owner of a job that the result is ready.
pub type JobCallback = Box<dyn FnOnce() + Send>;

/// Starts the thread with this number, which calls [`Readers::run`].
pub type Spawn = Box<dyn Fn(usize) -> Option<JoinHandle<()>> + Send + Sync>;

/// The reader threads of a node.
pub struct Readers {
    queue: Mutex<ReaderQueue>,
    /// True if jobs were staged since the latest [`Readers::call`]. It changes only under the lock.
    has_staged: AtomicBool,
    store: Arc<Store>,
    spawn: Spawn,
}

#[derive(Default)]
struct ReaderQueue {
    short: VecDeque<(ReaderJob, JobCallback)>,
    long: VecDeque<(ReaderJob, JobCallback)>,
    /// The number of running jobs.
    running: usize,
    /// The number of long jobs among `running`.
    running_long: usize,
    /// The threads that sleep. The last one has the warmest caches, and gets the next job.
    idle: Vec<Thread>,
    handles: Vec<JoinHandle<()>>,
    is_closed: bool,
}

impl Readers {
    /// Creates the pool for this store, without any thread yet.
    pub fn new(store: Arc<Store>, spawn: Spawn) -> Readers {
        Readers { queue: Mutex::default(), has_staged: AtomicBool::new(false), store, spawn }
    }

    /// Queues a job and wakes a thread for it. Without any thread, the caller runs the job.
    pub fn submit(&self, job: ReaderJob, wake: JobCallback) {
        self.stage(job, wake);
        self.call();
    }

    /// Queues a job, and wakes no thread. The caller must use [`Readers::call`] before it sleeps.
    pub fn stage(&self, job: ReaderJob, wake: JobCallback) {
        let mut queue = self.queue.lock();
        if queue.handles.is_empty() {
            self.start_thread(&mut queue);
        }
        // The node is stopping, or the system cannot start a thread: run the job here.
        if queue.handles.is_empty() {
            drop(queue);
            return self.finish(job, wake);
        }
        let jobs = if job.is_long { &mut queue.long } else { &mut queue.short };
        jobs.push_back((job, wake));
        self.has_staged.store(true, Relaxed);
    }

    /// Wakes a reader for the staged jobs, if there are any.
    #[inline]
    pub fn call(&self) {
        if self.has_staged.load(Relaxed) {
            self.call_for_staged();
        }
    }

    #[inline(never)]
    fn call_for_staged(&self) {
        let mut queue = self.queue.lock();
        self.has_staged.store(false, Relaxed);
        let sleeper = self.recruit(&mut queue);
        drop(queue);
        if let Some(thread) = sleeper {
            thread.unpark();
        }
    }

    /// Finds or starts one more thread if a job lacks one. Returns a thread that the caller must
    /// unpark.
    fn recruit(&self, queue: &mut ReaderQueue) -> Option<Thread> {
        let jobs = queue.short.len() + queue.long.len().min(LONG_THREADS_MAX - queue.running_long);
        // A thread that neither sleeps nor runs a job is on its way to the queue.
        if queue.handles.len() >= queue.idle.len() + queue.running + jobs {
            return None;
        }
        if queue.idle.is_empty() {
            self.start_thread(queue);
        }
        queue.idle.pop()
    }

    fn start_thread(&self, queue: &mut ReaderQueue) {
        let threads = queue.handles.len();
        if threads < THREADS_MAX && !queue.is_closed {
            queue.handles.extend((self.spawn)(threads));
        }
    }

    /// Runs jobs until the node ends.
    pub fn run(&self) {
        let (mut queue, own) = (self.queue.lock(), thread::current());
        loop {
            let has_capacity = queue.running_long < LONG_THREADS_MAX;
            let next =
                queue.long.pop_front_if(|_| has_capacity).or_else(|| queue.short.pop_front());
            if let Some((job, wake)) = next {
                let long = usize::from(job.is_long);
                queue.running += 1;
                queue.running_long += long;
                // Wake two readers: then the last thread starts after four wake-ups in a row, not
                // fifteen.
                let sleepers = [self.recruit(&mut queue), self.recruit(&mut queue)];
                MutexGuard::unlocked(&mut queue, || {
                    sleepers.iter().flatten().for_each(Thread::unpark);
                    self.finish(job, wake);
                });
                queue.running -= 1;
                queue.running_long -= long;
            } else if queue.is_closed {
                return;
            } else {
                queue.idle.push(own.clone());
                MutexGuard::unlocked(&mut queue, thread::park);
                // After a spurious wake-up this thread is still listed as idle.
                queue.idle.retain(|idle| idle.id() != own.id());
            }
        }
    }

    fn finish(&self, job: ReaderJob, wake: JobCallback) {
        if job.run(&self.store) {
            wake();
        }
    }

    /// Lets the threads end after they have run all jobs. Returns their handles, to be joined.
    pub fn close(&self) -> Vec<JoinHandle<()>> {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        queue.idle.drain(..).for_each(|thread| thread.unpark());
        mem::take(&mut queue.handles)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, Weak};
    use std::time::Duration;

    use nodesync_store::Writer;

    use super::*;

    #[test]
    fn one_call_gives_each_staged_job_a_thread() {
        let readers = Arc::new_cyclic(|readers: &Weak<Readers>| {
            let readers = readers.clone();
            let spawn =
                move |_: usize| readers.upgrade().map(|pool| thread::spawn(move || pool.run()));
            Readers::new(Writer::new().store(), Box::new(spawn))
        });
        let (done, ended) = crossbeam_channel::unbounded();
        // Threads start in the first rounds, and sleep or are about to in the later ones.
        for count in (1..=THREADS_MAX).chain([THREADS_MAX; 20]) {
            let all_run = Arc::new(Barrier::new(count));
            for number in 0..count {
                let (all_run, done) = (Arc::clone(&all_run), done.clone());
                let (mut job, _) = ReaderJob::new(move |_: &Store| all_run.wait().is_leader());
                job.is_long = number % 2 == 1;
                readers.stage(job, Box::new(move || done.send(()).unwrap()));
            }
            readers.call();
            (0..count).for_each(|_| ended.recv_timeout(Duration::from_secs(120)).unwrap());
        }
        readers.close().into_iter().for_each(|thread| thread.join().unwrap());
    }
}
