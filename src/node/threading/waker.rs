//! Makes a [`Waker`] from a closure. The queue of requests for working memory wakes its waiters
//! through that type, also those that are threads and no async tasks.

use std::sync::Arc;
use std::task::{Wake, Waker};

struct FnWaker<F>(F);

impl<F: Fn()> Wake for FnWaker<F> {
    fn wake(self: Arc<Self>) {
        (self.0)();
    }
}

/// A waker that calls `wake`. Any thread that frees memory may run it, so it must not block.
pub fn waker(wake: impl Fn() + Send + Sync + 'static) -> Waker {
    Arc::new(FnWaker(wake)).into()
}
