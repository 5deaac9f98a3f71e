//! Broadcasts this node's events to its watchers, the HTTP clients of `/events`. Also counts HTTP
//! connections.
//!
//! A slow watcher must not block the thread that reports an event. So each watcher has a bounded
//! queue, and misses events while its queue is full.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::Mutex;

/// The most events that wait for one watcher.
const EVENTS_MAX: usize = 1024;

/// The watchers of a node.
#[derive(Default)]
pub struct Watchers {
    list: Mutex<Vec<Sender<Arc<str>>>>,
    /// True if there is any watcher. Each vote and each event reads this flag, without the lock.
    are_there: AtomicBool,
    connections: Arc<AtomicUsize>,
}

/// Counts an HTTP connection as long as this value lives.
pub struct HttpConnectionGuard {
    /// The number of HTTP connections when this one opened, including this one.
    pub number: usize,
    all: Arc<AtomicUsize>,
}

impl Drop for HttpConnectionGuard {
    fn drop(&mut self) {
        self.all.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Watchers {
    /// Counts a connection.
    pub fn connect(&self) -> HttpConnectionGuard {
        let number = self.connections.fetch_add(1, Ordering::Relaxed) + 1;
        HttpConnectionGuard { number, all: Arc::clone(&self.connections) }
    }

    /// Adds a watcher, which gets all events from now on.
    pub fn watch(&self) -> Receiver<Arc<str>> {
        let (sender, events) = bounded(EVENTS_MAX);
        self.list.lock().push(sender);
        self.are_there.store(true, Ordering::Relaxed);
        events
    }

    /// True if there is any watcher. Otherwise no event needs to be formatted.
    pub fn are_there(&self) -> bool {
        self.are_there.load(Ordering::Relaxed)
    }

    /// Sends an event to all watchers. Never waits.
    pub fn tell(&self, event: impl Into<Arc<str>>) {
        let event = event.into();
        let mut list = self.list.lock();
        // A watcher with a full queue stays, and misses this event. A disconnected one is removed.
        list.retain(|watcher| match watcher.try_send(Arc::clone(&event)) {
            Ok(()) => true,
            Err(error) => error.is_full(),
        });
        self.are_there.store(!list.is_empty(), Ordering::Relaxed);
    }
}
