//! Helpers for tests that freeze a majority, so that commands stay in flight.
//!
//! The other nodes admit strong commands only until their leases end (`src/service/lease.rs`). On a
//! busy machine a test may miss that second, and then begins again.

use std::time::{Duration, Instant};

use crate::common::{SOON, eventually};

/// After this time without a majority, a node's lease has surely ended.
const LEASE_MAX: Duration = Duration::from_secs(2);

const ATTEMPTS: usize = 20;

/// Waits until a node has admitted a command. `None` if its lease has ended first.
pub fn await_admission(mut is_admitted: impl FnMut() -> bool) -> Option<()> {
    let started = Instant::now();
    eventually("the lease ends", SOON, || {
        let admitted = is_admitted().then_some(());
        (admitted.is_some() || started.elapsed() > LEASE_MAX).then_some(admitted)
    })
}

/// Repeats `attempt` while it returns the `None` of [`await_admission`].
#[track_caller]
pub fn within_a_lease(mut attempt: impl FnMut() -> Option<()>) {
    let is_done = (0..ATTEMPTS).any(|_| attempt().is_some());
    assert!(is_done, "in each attempt, a command has not reached the log");
}
