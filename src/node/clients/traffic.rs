//! Counts the bytes from and to clients, for INFO. One counter would make every request touch a
//! contended cache line, and a counter for each client would make INFO visit them all. So each
//! event loop has its own counters, and all other front ends share one pair.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// The bytes that a front end has read and written. The alignment keeps two loops out of one cache
/// line.
#[derive(Default)]
#[repr(align(128))]
pub struct Traffic {
    input: AtomicU64,
    output: AtomicU64,
}

/// The traffic of all front ends.
#[derive(Default)]
pub struct NodeTraffic {
    /// The traffic of the clients that no event loop serves.
    pub of_threads: Arc<Traffic>,
    of_loops: Mutex<Vec<Arc<Traffic>>>,
}

/// The bytes from and to clients.
#[derive(Clone, Copy, Debug, Default)]
pub struct NetBytes {
    pub input: u64,
    pub output: u64,
}

impl Traffic {
    /// Counts bytes that were read from a client.
    pub fn add_input(&self, len: usize) {
        self.input.fetch_add(len as u64, Ordering::Relaxed);
    }

    /// Counts bytes that were written to a client.
    pub fn add_output(&self, len: usize) {
        self.output.fetch_add(len as u64, Ordering::Relaxed);
    }
}

impl NodeTraffic {
    /// Creates the counters of an event loop.
    pub fn add_loop(&self) -> Arc<Traffic> {
        let traffic = Arc::default();
        self.of_loops.lock().push(Arc::clone(&traffic));
        traffic
    }

    /// The bytes since the start or the latest [`reset`](Self::reset).
    pub fn sum(&self) -> NetBytes {
        let mut sum = NetBytes::default();
        for traffic in self.of_loops.lock().iter().chain([&self.of_threads]) {
            sum.input += traffic.input.load(Ordering::Relaxed);
            sum.output += traffic.output.load(Ordering::Relaxed);
        }
        sum
    }

    /// CONFIG RESETSTAT: sets all counters to 0.
    pub fn reset(&self) {
        for traffic in self.of_loops.lock().iter().chain([&self.of_threads]) {
            traffic.input.store(0, Ordering::Relaxed);
            traffic.output.store(0, Ordering::Relaxed);
        }
    }
}
