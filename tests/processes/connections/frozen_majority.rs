//! Helpers for tests that freeze a majority, so that commands stay in flight.
//!
//! The other nodes admit strong commands only until their leases end (`src/service/lease.rs`). On a
//! busy machine a test may miss that time, and then begins again.

use std::time::Instant;

use nodesync::service::LEASE;

use crate::common::{SOON, eventually};

const ATTEMPTS: usize = 20;

/// The result of an attempt. The error names the command that has come too late for the lease.
pub type InLease<T = ()> = Result<T, String>;

/// Waits until a node has admitted this command, or until its lease has surely ended.
pub fn await_admission(command: &str, mut is_admitted: impl FnMut() -> bool) -> InLease {
    let started = Instant::now();
    eventually("the lease ends", SOON, || {
        if is_admitted() {
            return Some(Ok(()));
        }
        (started.elapsed() > 2 * LEASE).then(|| Err(command.into()))
    })
}

/// Repeats `attempt` until all its commands have come in time.
#[track_caller]
pub fn within_a_lease(mut attempt: impl FnMut() -> InLease) {
    let late: Vec<_> = (0..ATTEMPTS).map_while(|_| attempt().err()).collect();
    assert!(late.len() < ATTEMPTS, "each attempt has missed the lease, with: {late:?}");
}
