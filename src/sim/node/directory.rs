//! The directory of a node is copied, replaced or deleted.

use nodesync_base::types::Members;

use super::handle::Node;
use super::threads::Threads;
use crate::state::{Death, DirectoryCopy, OwnDirectory, SimDisk};

/// A node keeps this many older copies of its directory.
const COPIES_MAX: usize = 2;

impl Node<'_> {
    /// Gives a node another directory. The lost one becomes a ghost, because the cluster may still
    /// count on what was durable there.
    pub fn replace_directory(&mut self, disk: SimDisk, boots: Vec<u64>, has_log: bool) {
        let machine = &mut *self.machine;
        machine.ghosts.push(std::mem::replace(&mut machine.disk, disk).synced);
        machine.boots = boots;
        machine.has_log = has_log;
        machine.rolled_back = false;
        machine.copies.clear();
        machine.rotten.clear();
        self.threads().spoil_disk();
        self.note_loss(true);
        self.oracle.elections.forget_candidacies(self.machine.id);
    }

    /// Gives a node an empty directory.
    pub fn wipe(&mut self) {
        let incarnation = self.rng.bits();
        self.note([21, incarnation, 0], || "LOSES ITS DIRECTORY".to_owned());
        self.machine.incarnation = incarnation;
        self.replace_directory(SimDisk::default(), Vec::new(), false);
    }

    /// The node has noticed that its directory is foreign, and has stopped. The operator gives it
    /// its own one back.
    pub(super) fn remove_foreign(&mut self) {
        self.note([31, 0, 0], || "STOPS: its directory is foreign".to_owned());
        self.die(Death::Killed);
        let machine = &mut *self.machine;
        let Some(own) = machine.own.take() else { return };
        let OwnDirectory { disk, incarnation, boots, has_log } = *own;
        machine.disk = disk;
        machine.incarnation = incarnation;
        machine.boots = boots;
        machine.has_log = has_log;
        machine.ghosts.pop();
        machine.disk.files.heal();
        // What it has stamped meanwhile, alone, is lost with the foreign directory.
        self.note_loss(true);
        self.threads().start_again(1_000);
    }

    /// A machine is no member any more: its process ends, and its directory is deleted.
    pub fn take_out(&mut self) {
        self.note([35, 0, 0], || "IS TAKEN OUT".to_owned());
        self.die(Death::Killed);
        self.machine.incarnation = self.rng.bits() | 1;
        self.replace_directory(SimDisk::default(), Vec::new(), false);
        let machine = &mut *self.machine;
        // Nobody counts on it any more.
        machine.ghosts.clear();
        machine.is_out = true;
        machine.founded = false;
        (machine.named_members, machine.is_newcomer) = (None, false);
        machine.members = Members::default();
        self.oracle.elections.forget_voter(machine.id);
    }
}

impl Threads<'_> {
    /// A backup is made of the directory that a start has accepted, by chance.
    pub fn copy_directory(&mut self) {
        let machine = &mut *self.machine;
        if machine.own.is_some() || !self.rng.chance(1, 2) {
            return;
        }
        let files = machine.disk.files.fork();
        files.kill();
        machine.copies.push(DirectoryCopy {
            files,
            rotten: machine.rotten.clone(),
            synced: machine.disk.synced.clone(),
            boots: machine.boots.clone(),
            has_log: machine.has_log,
        });
        if machine.copies.len() > COPIES_MAX {
            let dropped = self.rng.below(COPIES_MAX as u64 + 1) as usize;
            self.machine.copies.remove(dropped);
        }
    }
}
