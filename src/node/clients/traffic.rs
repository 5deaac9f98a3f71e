//! Counts the bytes from and to clients, for INFO. A shared counter would make every request touch
//! a contended cache line. So each client counts its own bytes, and INFO adds them up.

use std::sync::atomic::{AtomicU64, Ordering};

/// The bytes that a client has sent and received. Only one thread at a time may add to them.
#[derive(Default)]
pub struct Traffic {
    input: AtomicU64,
    output: AtomicU64,
}

/// The bytes from and to clients.
#[derive(Clone, Copy, Debug, Default)]
pub struct NetBytes {
    pub input: u64,
    pub output: u64,
}

impl Traffic {
    /// Counts bytes that were read from the client.
    pub fn add_input(&self, len: usize) {
        add(&self.input, len);
    }

    /// Counts bytes that were written to the client.
    pub fn add_output(&self, len: usize) {
        add(&self.output, len);
    }

    /// The bytes that were read from the client so far.
    pub fn input(&self) -> u64 {
        self.input.load(Ordering::Relaxed)
    }

    /// Adds this client's bytes to `sum`.
    pub fn add_to(&self, sum: &mut NetBytes) {
        sum.input += self.input.load(Ordering::Relaxed);
        sum.output += self.output.load(Ordering::Relaxed);
    }
}

/// A counter with one writer needs no atomic addition, which would cost many times as much.
fn add(counter: &AtomicU64, len: usize) {
    counter.store(counter.load(Ordering::Relaxed) + len as u64, Ordering::Relaxed);
}
