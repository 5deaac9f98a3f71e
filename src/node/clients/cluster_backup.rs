//! Passes a backup of all Raft groups (shards) from the thread `groups`, which collects it from
//! those groups, to the thread that sends it to the client.
//!
//! The collector must not block. So the channel is unbounded, and the collector asks whether the
//! reader has capacity, and whether it has left.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use nodesync_groups::{BackupDelivery, BackupReader};

/// The most pieces that wait for the reader.
const PIECES_AHEAD: usize = 16;

/// The reading end of the backup. Dropping it ends the backup.
pub struct ClusterBackup {
    deliveries: Receiver<BackupDelivery>,
    _alive: Arc<()>,
}

#[derive(Debug)]
struct SendingEnd {
    deliveries: Sender<BackupDelivery>,
    alive: Weak<()>,
}

impl ClusterBackup {
    /// Creates the reading end, and the sending end for the thread `groups`.
    pub fn channel() -> (ClusterBackup, Arc<dyn BackupReader>) {
        let ((sender, deliveries), alive) = (unbounded(), Arc::new(()));
        let sending = SendingEnd { deliveries: sender, alive: Arc::downgrade(&alive) };
        (ClusterBackup { deliveries, _alive: alive }, Arc::new(sending))
    }

    /// The next delivery, if it comes within `wait_max`. After a piece, the caller must wake the
    /// thread `groups`, which may be waiting for capacity.
    pub fn next(&self, wait_max: Duration) -> Option<BackupDelivery> {
        match self.deliveries.recv_timeout(wait_max) {
            Ok(delivery) => Some(delivery),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                Some(BackupDelivery::Failed("the node is stopping".into()))
            }
        }
    }
}

impl BackupReader for SendingEnd {
    fn put(&self, delivery: BackupDelivery) {
        let _ = self.deliveries.send(delivery);
    }

    fn has_capacity(&self) -> bool {
        self.deliveries.len() < PIECES_AHEAD
    }

    fn has_left(&self) -> bool {
        self.alive.strong_count() == 0
    }
}
