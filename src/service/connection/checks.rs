//! The memory limits rest on estimates, and a wrong estimate can end a node. So builds for tests
//! compare a connection's estimates with its real [`allocations`].
//!
//! | what | is checked | against |
//! |---|---|---|
//! | a request | in each call of its connection | its estimate, reservations and buffers |
//! | the state of a connection | when it is dropped at rest | its counted bytes |

use std::mem;
use std::sync::Arc;

use nodesync_base::allocations::{self, Allocations, Meter, SLACK_BYTES};
use nodesync_protocol::ConnState;

use super::Connection;
use super::waits::Wait;

/// A connection may hold this much that is not counted: its names, and short lists that it reuses.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;

impl Connection {
    /// Runs one call of the connection, and checks its allocations.
    #[inline(always)]
    pub(super) fn checked<T>(&mut self, call: impl FnOnce(&mut Connection) -> T) -> T {
        if !allocations::is_checked() {
            return call(self);
        }
        let unreserved = self.limits().working_memory.small_bytes();
        let estimate = self.request_estimate();
        let meter = Meter::start();
        let result = call(self);
        let Allocations { peak, admitted, .. } = meter.read();
        let mut admitted = admitted + (unreserved + estimate) as u64;
        // A visit of all values in each call would take quadratic time for a long reply.
        if peak > admitted + SLACK_BYTES {
            admitted += self.allocated_bytes() as u64;
            self.for_each_held(|value| {
                admitted += if value.is_shared() { 0 } else { value.record_bytes() as u64 };
            });
        }
        let describe = || format!("a request ({})", self.profile().last_command);
        allocations::check(peak, admitted, SLACK_BYTES, describe);
        result
    }

    /// The counted bytes, and the capacity of long blocks that is not resident yet.
    fn allocated_bytes(&self) -> usize {
        self.own_bytes() + self.reader.input.untouched_bytes() + self.transaction.untouched_bytes()
    }

    /// A new connection that keeps alive all that this one shares with its node.
    fn empty_twin(&self) -> Connection {
        let mut state = ConnState::without_user(self.state.id, Arc::clone(&self.state.server_info));
        state.profile.user = self.profile().user.clone();
        let mut twin = Connection::with_state(state, self.request_timeout);
        twin.runs.value_size = self.runs.value_size.clone();
        twin
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if !allocations::is_checked() {
            return;
        }
        // Work in flight shares values and reservations, which have counts of their own.
        let is_waiting = !self.is_idle() && !self.is_blocked_on_keys();
        if is_waiting || !self.is_at_rest() {
            return;
        }
        let counted = self.allocated_bytes();
        let name = format!("a connection (after {})", self.profile().last_command);
        let twin = self.empty_twin();
        let mut original = mem::replace(self, twin);
        // A closing connection is not at rest, so its drop does not repeat this check.
        let wait = mem::replace(&mut original.wait, Wait::Closing);
        allocations::drop_and_check((original, wait), counted, UNCOUNTED_BYTES_MAX, &name);
    }
}
