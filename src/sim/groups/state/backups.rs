//! The backups of all groups that are under way.

use std::sync::Arc;

use nodesync_base::types::Index;
use nodesync_groups::{BackupReader, Delivery};
use parking_lot::Mutex;

/// The backups of a run.
#[derive(Debug, Default)]
pub struct Backups {
    pub running: Vec<RunningBackup>,
    /// The number of those that are complete.
    pub completed: u64,
}

/// A backup that an operator waits for.
#[derive(Debug)]
pub struct RunningBackup {
    /// The coordinator has the only other reference, until it ends or dies.
    pub deliveries: Arc<Deliveries>,
    /// The commit index of each group at its beginning, by the place of the group.
    pub begun: Vec<Index>,
    /// The entries that were committed since then, in order, each with the place of its group.
    pub commits: Vec<(usize, Index)>,
    /// The number of restores before its beginning.
    pub restores: usize,
    /// True if all constants were written by then.
    pub has_constants: bool,
}

/// All that a coordinator has delivered.
#[derive(Debug, Default)]
pub struct Deliveries(pub Mutex<Vec<Delivery>>);

impl BackupReader for Deliveries {
    fn put(&self, delivery: Delivery) {
        self.0.lock().push(delivery);
    }

    fn has_capacity(&self) -> bool {
        true
    }

    fn has_left(&self) -> bool {
        false
    }
}
