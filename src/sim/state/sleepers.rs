//! The wakers with which the threads and connections of a process wait for working memory.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::task::{Wake, Waker};

use parking_lot::Mutex;

/// The owner of a waker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sleeper {
    Connection(usize),
    Scripts,
    Pops,
    Groups,
}

/// The sleepers of a process that were woken. Each gets a turn after the current event.
#[derive(Clone, Debug, Default)]
pub struct Woken(Arc<Mutex<BTreeSet<Sleeper>>>);

struct Alarm(Woken, Sleeper);

impl Woken {
    /// A waker that adds this sleeper.
    pub fn waker(&self, sleeper: Sleeper) -> Waker {
        Arc::new(Alarm(self.clone(), sleeper)).into()
    }

    pub fn take(&self) -> BTreeSet<Sleeper> {
        mem::take(&mut self.0.lock())
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        let Alarm(Woken(woken), sleeper) = &*self;
        woken.lock().insert(*sleeper);
    }
}
