//! The jobs of a [`NodeView`](nodesync_service::NodeView) that the simulator leaves out, and why.
//!
//! No run can find a bug in the server's code for these jobs; only tests with real threads can. The
//! simulated jobs are in `connections`. Two of them are partial: `answer` knows only PUBLISH and an
//! empty full copy, and fails the run for any other request. `listen` has no waiting messages to
//! pass on, because `clients/pubsub.rs` delivers each at once.

use std::sync::Arc;
use std::task::Waker;

use nodesync_base::clock::Now;
use nodesync_base::types::{Key, MemberChange, Rejected};
use nodesync_protocol::{CommandStats, MigrateRequest, Profile, Reply, RunKeys, UnblockMode};
use nodesync_service::{
    Administration, AwaitedEntry, ChangeSource, KeyTracking, Monitoring, RunKind, Signal,
    Throttling, WakeUps, WorkPermit,
};

use super::connections::RecordingView;
use crate::state::sleepers::Sleeper;

/// Of the signals, only the progress of the node and of its replicas wakes a client. Readers of
/// CHANGES look again at random times (`workloads/feed_readers.rs`), no client calls CLIENT
/// UNBLOCK, and a permit is always free.
/// Clients that wait for an element or a script are woken by `pops` and `scripts`.
impl WakeUps for RecordingView<'_> {
    fn wake_at(&self, signal: &Signal) {
        // Talkers and readers of changes have no connection to wake: they ask again by themselves.
        let (process, connection) = (self.process, self.connection);
        match signal {
            _ if !self.has_connection() => {}
            Signal::Progress => _ = process.awaiting_progress.borrow_mut().insert(connection),
            Signal::Replicas(wait) => {
                process.awaiting_replicas.borrow_mut().add(connection as u64, connection, wait);
                self.awaited_index.set(wait.index_to_apply());
            }
            Signal::Change | Signal::Permit => {}
        }
    }

    fn waker(&self) -> Waker {
        let woken = if self.has_connection() { &self.process.woken } else { &*self.woken };
        woken.waker(Sleeper::Connection(self.connection))
    }

    fn end_wait(&self) {
        if self.has_connection() {
            self.process.awaiting_replicas.borrow_mut().remove(self.connection as u64);
        }
    }

    fn unblocked(&self) -> Option<UnblockMode> {
        None
    }
}

/// The connection holds nothing back. Only large values need a permit, and those of simulated
/// connections are small. A server's connection refuses a write early if memory is full; here the
/// write goes on to the replica, whose own refusals are the ones that `memory` checks.
impl Throttling for RecordingView<'_> {
    fn work_permit(&self) -> Option<WorkPermit> {
        Some(Arc::new(()))
    }

    fn may_overlap_more(&self, _: usize) -> bool {
        true
    }

    fn growth_refusal(&self) -> Option<Rejected> {
        None
    }
}

/// No client calls MEMBER, MIGRATE, or CLIENT PAUSE, KILL or CAPA. The `operators` propose changes
/// of the members directly at a shell. MIGRATE logs nothing but transactions with a watched key.
impl Administration for RecordingView<'_> {
    fn change_members(&self, _: &MemberChange) -> Option<Reply> {
        Some(Reply::error("ERR the members of this node do not change"))
    }

    fn migrate(&self, _: &Arc<MigrateRequest>) -> Option<Reply> {
        Some(Reply::error("ERR there is no other server"))
    }

    fn paused_until(&self, _: impl Fn() -> bool) -> Option<Now> {
        None
    }

    fn has_closed_itself(&self) -> bool {
        false
    }

    fn has_hung_up(&self) -> bool {
        false
    }

    fn must_rediscover(&self, _: &Profile) -> bool {
        false
    }
}

/// No connection turns CLIENT TRACKING on. Its races are those between real threads, which are not
/// modelled. `groups/oracle/followers` uses the table of tracked keys directly, for moves of slots.
impl KeyTracking for RecordingView<'_> {
    fn track(&self, _: &RunKeys) {}

    fn end_tracked_writes(&self, _: u64, _: &[ChangeSource]) {}

    fn invalidate(&self, _: &[Key]) {}
}

/// No client reads statistics, calls MONITOR or HOTKEYS, or has a password. The errors are counted
/// for the check of their memory.
impl Monitoring for RecordingView<'_> {
    fn is_monitored(&self) -> bool {
        false
    }

    fn counts_keys(&self) -> bool {
        false
    }

    fn count(&self, _: RunKind) {}

    fn count_answered(&self, _: &Profile, answered: &CommandStats, _: Option<AwaitedEntry>) {
        self.process.errors.borrow_mut().add(&answered.errors);
    }

    fn rest(&self, _: &Profile) {}

    fn count_refused_for_memory(&self, _: u64) {}

    fn note_wrong_password(&self) {}
}
