//! The checks of a client's memory in builds for tests: see [`allocations`].
//!
//! | what | is checked | against |
//! |---|---|---|
//! | a request | in each call of its driver | its estimate, its reservations, and its charge |
//! | the state of a connection | when its driver is dropped at rest | its charge |

use std::mem;

use nodesync_base::allocations::{self, Allocations, Meter, SLACK_BYTES};

use super::SessionDriver;
use super::context::RunContext;
use super::waiting::RunWait;

/// A connection may hold this much beside its charge: its names, and short lists that it reuses.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;

impl SessionDriver {
    /// Runs one call of the driver, and checks its allocations.
    #[inline(always)]
    pub(super) fn checked<T>(&mut self, call: impl FnOnce(&mut SessionDriver) -> T) -> T {
        if !allocations::is_checked() {
            return call(self);
        }
        let unreserved = self.cx.session.limits().working_memory.small_bytes();
        let estimate = self.cx.session.request_estimate();
        let meter = Meter::start();
        let result = call(self);
        let Allocations { peak, admitted, .. } = meter.read();
        let mut admitted = admitted + (unreserved + estimate) as u64;
        // A visit of all values in each call would take quadratic time for a long reply.
        if peak > admitted + SLACK_BYTES {
            admitted += (self.own_bytes() + self.cx.session.untouched_bytes()) as u64;
            self.for_each_held(|value| {
                admitted += if value.is_shared() { 0 } else { value.record_bytes() as u64 };
            });
        }
        let describe = || format!("a request ({})", self.profile().last_command);
        allocations::check(peak, admitted, SLACK_BYTES, describe);
        result
    }
}

impl Drop for SessionDriver {
    fn drop(&mut self) {
        if !allocations::is_checked() {
            return;
        }
        // Work in flight shares values and reservations, which have counts of their own.
        let is_waiting = !matches!(self.waiting, RunWait::Idle) && !self.is_blocked_on_keys();
        if is_waiting || !self.has_no_requests() || !self.cx.session.is_at_rest() {
            return;
        }
        let counted = self.own_bytes() + self.cx.session.untouched_bytes();
        let name = format!("a connection (after {})", self.profile().last_command);
        let twin = RunContext::new(self.cx.session.empty_twin(), self.cx.request_timeout);
        let cx = mem::replace(&mut self.cx, twin);
        let state = (cx, mem::take(&mut self.waiting), mem::take(&mut self.pipeline));
        allocations::drop_and_check(state, counted, UNCOUNTED_BYTES_MAX, &name);
    }
}
