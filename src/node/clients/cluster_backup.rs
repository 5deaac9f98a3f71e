//! The way of a backup of all groups from the thread `groups` to the thread that reads it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use nodesync_groups::{BackupReader, Delivery};

/// The most pieces that wait for the reader.
const PIECES_AHEAD: usize = 16;

/// The reading end. The backup ends when it is dropped.
pub struct ClusterBackup {
    deliveries: Receiver<Delivery>,
    _alive: Arc<()>,
}

#[derive(Debug)]
struct SendingEnd {
    deliveries: Sender<Delivery>,
    alive: Weak<()>,
}

impl ClusterBackup {
    /// Both ends. The second one is for the thread `groups`.
    pub fn channel() -> (ClusterBackup, Arc<dyn BackupReader>) {
        let ((sender, deliveries), alive) = (unbounded(), Arc::new(()));
        let sending = SendingEnd { deliveries: sender, alive: Arc::downgrade(&alive) };
        (ClusterBackup { deliveries, _alive: alive }, Arc::new(sending))
    }

    /// The next delivery, if it comes within this time. Poke the thread `groups` after a piece.
    pub fn next(&self, wait_max: Duration) -> Option<Delivery> {
        match self.deliveries.recv_timeout(wait_max) {
            Ok(delivery) => Some(delivery),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                Some(Delivery::Failed("the node is stopping".into()))
            }
        }
    }
}

impl BackupReader for SendingEnd {
    fn put(&self, delivery: Delivery) {
        let _ = self.deliveries.send(delivery);
    }

    fn has_capacity(&self) -> bool {
        self.deliveries.len() < PIECES_AHEAD
    }

    fn has_left(&self) -> bool {
        self.alive.strong_count() == 0
    }
}
