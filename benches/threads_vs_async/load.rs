//! One measurement: `nodesync bench` loads one front end, and this program observes the server's
//! process meanwhile.

use std::thread;
use std::time::{Duration, Instant};

use crate::process::Usage;
use crate::server::Server;
use crate::sweep::{self, Cell, Seen};

const WARMUP: f64 = 0.5;
/// Distance of the observation from both ends of the measured time, whose start is not known to the
/// millisecond.
const MARGIN: f64 = 0.25;

/// Figures of one measurement.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// What clients saw.
    pub seen: Seen,
    /// Microseconds of processor time of the server's process for each operation.
    pub cpu_micros: f64,
    /// Context switches of the server's process for each operation.
    pub switches: f64,
    /// Entries of the log for each operation.
    pub entries: f64,
}

/// Measures one kind of load for this time.
pub fn run(server: &Server, cell: Cell, seconds: f64) -> Figures {
    let bench = sweep::command(&server.address(), cell, (WARMUP, seconds)).spawn();
    let bench = bench.expect("the load can be started");
    thread::sleep(Duration::from_secs_f64(WARMUP + MARGIN));
    let before = Usage::of(server.pid());
    let (entries_before, began) = (server.entries(), Instant::now());
    thread::sleep(Duration::from_secs_f64(seconds - 2.0 * MARGIN));
    let entries = (server.entries() - entries_before) as f64 / began.elapsed().as_secs_f64();
    let rate = Usage::of(server.pid()).since(&before);
    let seen = sweep::seen(&bench.wait_with_output().expect("the load ends"));
    Figures {
        seen,
        cpu_micros: rate.cpu_micros / seen.throughput,
        switches: rate.switches / seen.throughput,
        entries: entries / seen.throughput,
    }
}
