//! Back pressure from a snapshot that is being written to the apply thread.
//!
//! A snapshot keeps each value alive that later entries replace. A few BITOPs replace all data in
//! less time than the disk needs for it, and no bound counts the old values. So the apply thread
//! watches the memory of the process, and waits for the snapshot before that runs out. Clients see
//! slow writes, and no error.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError};

use crate::node::process::memory::process_used_bytes;
use crate::node::state::shared::Shared;

/// The least time between two measurements. One takes some microseconds.
const MEASURE_INTERVAL: Duration = Duration::from_millis(1);

/// The process may grow by its memory divided by this during any snapshot. The allocator keeps
/// freed addresses, so a process may look full from an earlier peak.
const GROWTH_PART: u64 = 64;

/// A snapshot that the snapshot thread writes, as the apply thread sees it.
pub struct RunningSnapshot {
    /// Disconnected when the snapshot has freed its values.
    ended: Receiver<()>,
    /// The memory of the process when the snapshot began.
    used_at_start: u64,
    measured_at: Cell<Instant>,
}

impl RunningSnapshot {
    /// A snapshot that begins now.
    pub fn new(ended: Receiver<()>) -> RunningSnapshot {
        let (used_at_start, measured_at) = (process_used_bytes(), Cell::new(Instant::now()));
        RunningSnapshot { ended, used_at_start, measured_at }
    }

    /// True once the snapshot holds no values any more.
    pub fn has_ended(&self) -> bool {
        self.ended.try_recv() == Err(TryRecvError::Disconnected)
    }

    /// Waits for the end of the snapshot if memory is short.
    pub fn throttle(&self, shared: &Shared) {
        if self.measured_at.get().elapsed() < MEASURE_INTERVAL {
            return;
        }
        self.measured_at.set(Instant::now());
        let used = process_used_bytes();
        if is_short(used, self.used_at_start, shared.memory.process) && !self.has_ended() {
            shared.log_limiter.warn("Memory is short: writes wait until the snapshot is written");
            // A long snapshot must not look like a hung node to the service manager.
            shared.supervisor.watchdog().next(&self.ended, || {});
        }
    }
}

/// True if a process that may use `bytes_max` has grown too far during a snapshot.
fn is_short(used: u64, used_at_start: u64, bytes_max: u64) -> bool {
    used > bytes_max / 4 * 3 && used > used_at_start + bytes_max / GROWTH_PART
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_in_the_last_quarter_is_a_shortage() {
        assert!(!is_short(750, 100, 1_000));
        assert!(is_short(751, 100, 1_000));
        assert!(!is_short(910, 900, 1_000));
        assert!(is_short(920, 900, 1_000));
    }
}
