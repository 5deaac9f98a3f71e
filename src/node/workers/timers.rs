//! The threads `heartbeat`, `election` and `drain`.
//!
//! The Raft replica has no clock of its own, only deadlines. Each of these threads sleeps until one
//! deadline and then raises its alarm. The replica decides what to do. The threads do nothing else,
//! because a late heartbeat can cost the leadership: other regular work is in `housekeeping.rs`.

use std::time::Instant;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use nodesync_raft::replica::{Alarm, Input};

use crate::state::shared::Shared;
use crate::threading::receiver::SleepingReceiver;

/// Raises the heartbeat alarm until the node ends, each time with a reading of the wall clock.
/// After each heartbeat, its start time in `beats` starts a round of the thread `housekeeping`.
pub fn run_heartbeat(shared: &Shared, stopped: &Receiver<()>, beats: &Sender<Instant>) {
    while !shared.stop.is_set() {
        // Either the deadline has passed, or a note says that the node ends. No check is needed
        // here, because an early alarm does no harm.
        sleep_until(shared.core.watch(Alarm::Heartbeat), stopped);
        let began = Instant::now();
        shared.core.step_with_clock([Input::Alarm(Alarm::Heartbeat)]);
        // Never wait: if the former round still runs, this heartbeat starts none.
        let _ = beats.try_send(began);
    }
}

/// Sleeps until the deadline, or until a note comes.
fn sleep_until(deadline: Instant, notes: &Receiver<()>) {
    // A node keeps running when a program drops its handle, which holds the only sender.
    if notes.recv_deadline(deadline) == Err(RecvTimeoutError::Disconnected) {
        std::thread::sleep(deadline.saturating_duration_since(Instant::now()));
    }
}

/// Raises `alarm` until the node ends. A note in `sooner` says that its deadline is now earlier.
pub fn run(shared: &Shared, alarm: Alarm, sooner: &Receiver<()>) {
    let mut sooner = SleepingReceiver::new(sooner);
    while !shared.stop.is_set() {
        match sooner.recv_deadline(shared.core.watch(alarm)) {
            // The deadline has changed: read it again.
            Ok(()) => {}
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => shared.core.step([Input::Alarm(alarm)]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_heartbeat_thread_of_a_dropped_node_does_not_spin() {
        let (_, notes) = crossbeam_channel::bounded(1);
        let deadline = Instant::now() + Duration::from_millis(50);
        sleep_until(deadline, &notes);
        assert!(Instant::now() >= deadline);
    }
}
