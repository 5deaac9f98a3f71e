//! A [`Waker`] made of a function, for the queue of the working memory.

use std::sync::Arc;
use std::task::{Wake, Waker};

struct Function<F>(F);

impl<F: Fn()> Wake for Function<F> {
    fn wake(self: Arc<Self>) {
        (self.0)();
    }
}

/// A waker that calls `wake`. Any thread that frees memory may run it, so it must not block.
pub fn waker(wake: impl Fn() + Send + Sync + 'static) -> Waker {
    Arc::new(Function(wake)).into()
}
