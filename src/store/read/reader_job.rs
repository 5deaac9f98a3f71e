//! Work that may wait for the disk, and so belongs on a reader thread.

use std::fmt;
use std::sync::Arc;

use nodesync_base::values::cold;
use parking_lot::Mutex;

use crate::Store;

/// A job for a reader thread of the node, or for an event of the simulator.
pub struct ReaderJob {
    work: Box<dyn FnOnce(&Store) + Send>,
    /// True if it may scan a large value. Such jobs get only some of the threads.
    pub is_long: bool,
    /// The jobs of a [batch](ReaderJob::batch) share this.
    batch: Option<Arc<()>>,
}

/// The result of a [`ReaderJob`].
pub struct Pending<T>(Arc<Mutex<Option<T>>>);

impl ReaderJob {
    /// A job, and the place of its result. `work` must catch its failed loads.
    pub fn new<T: Send + 'static>(
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> (ReaderJob, Pending<T>) {
        let place = Arc::new(Mutex::new(None));
        let pending = Pending(Arc::clone(&place));
        let work = Box::new(move |store: &Store| {
            let result = work(store);
            *place.lock() = Some(result);
        });
        (ReaderJob { work, is_long: false, batch: None }, pending)
    }

    /// Lets these jobs wake their owner only once, when all have ended.
    pub fn batch(jobs: &mut [ReaderJob]) {
        let batch = (jobs.len() > 1).then(Arc::default);
        jobs.iter_mut().for_each(|job| job.batch.clone_from(&batch));
    }

    /// True if its owner waits for other jobs too.
    pub fn is_in_batch(&self) -> bool {
        self.batch.is_some()
    }

    /// Does the work. True if the job's owner must be woken.
    pub fn run(self, store: &Store) -> bool {
        let _rule = cold::allow_reads();
        (self.work)(store);
        self.batch.is_none_or(|batch| Arc::into_inner(batch).is_some())
    }
}

impl<T> Pending<T> {
    /// True if the result is there.
    pub fn is_ready(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Takes the result, if it is there.
    pub fn take(&self) -> Option<T> {
        self.0.lock().take()
    }
}

impl fmt::Debug for ReaderJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReaderJob")
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pending")
    }
}
