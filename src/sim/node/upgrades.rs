//! Programs of two releases in one cluster. In some runs the nodes begin with programs that know
//! only the first feature level, and each restart may bring the newer program or the older one.
//! Once the cluster's level has been raised, only the newer one can go on.
//!
//! With the features for upgrades, each group runs the programs of its plan's old releases in turn.
//! It is upgraded node by node, at times of its own.

use std::time::Duration;

use nodesync_base::types::{Database, Entry, Level, Payload};
use nodesync_commands::Command;

use super::handle::Node;
use super::threads::Threads;
use crate::features::Feature;
use crate::scheduler::BEGINNING;
use crate::state::Death;

/// The leader may not know yet that a peer runs an older program now. After this time it does, or
/// it does not hear the peer.
const NEWS_MAX: Duration = Duration::from_secs(3);

impl Node<'_> {
    /// Chooses the program for the next start of a node.
    pub(super) fn choose_program(&mut self) {
        let is_raised = self.oracle.log.raised_at().is_some();
        let is_old = self.plan.old_programs
            && !is_raised
            && !self.nemesis.is_calm()
            && self.rng.chance(2, 3);
        let newest = self.deployed_level();
        let machine = &mut *self.machine;
        machine.program = if is_old { Level::FIRST } else { newest };
        machine.started_at = self.scheduler.now();
    }

    /// The feature level of the program that the operators install now.
    fn deployed_level(&self) -> Level {
        let age = self.scheduler.now().since(BEGINNING);
        let release =
            self.plan.old_releases.iter().find(|it| age < it.until && !self.nemesis.is_calm());
        release.map_or(Level::NEWEST, |release| release.level)
    }

    /// The operators replace the older programs that are left: in calm, or once the time of the
    /// group's first release is over.
    pub fn upgrade(&mut self) {
        let is_old = self.machine.program < self.deployed_level();
        let age = self.scheduler.now().since(BEGINNING);
        let is_released = self.plan.old_releases.first().is_some_and(|it| age >= it.until);
        let is_due = self.nemesis.is_calm() || is_released && self.rng.chance(1, 4);
        if is_old && is_due && self.machine.process.is_some() {
            self.exit("is upgraded");
        }
    }

    /// True if the program of a node can read an entry. A program that cannot is replaced.
    pub(super) fn can_read(&mut self, entry: &Entry) -> bool {
        let node = self.position;
        let known = self.machine.program;
        if known == Level::NEWEST || level(entry) <= known {
            return true;
        }
        let started_at = self.machine.started_at;
        // Before the first raise no entry may need more than the first level.
        let was_known = self.oracle.log.raised_at().is_none_or(|at| started_at + NEWS_MAX < at);
        // Only a program of the first level can take the leader by surprise: no other comes back.
        if was_known || known > Level::FIRST {
            let how = format!("#{node} knows level {known}, not entry {}", entry.index);
            self.journal.fail("an entry is written only once all members can read it", how);
        }
        self.note([36, 0, 0], || format!("CANNOT READ entry {}", entry.index));
        self.die(Death::Killed);
        self.threads().start_again(100);
        false
    }
}

impl Threads<'_> {
    /// Counts an upgrade: the committed feature level has risen from this one.
    pub(super) fn note_upgrade(&mut self, from: Level) {
        match from {
            Level(6 | 7) => self.coverage.exercise(Feature::UpgradeFrom6),
            Level(8) => self.coverage.exercise(Feature::UpgradeFrom8),
            Level(9) => self.coverage.exercise(Feature::UpgradeFrom9),
            Level(10) => self.coverage.exercise(Feature::UpgradeFrom10),
            _ => {}
        }
    }
}

/// The feature level of an entry.
fn level(entry: &Entry) -> Level {
    let proposal = match &entry.payload {
        Payload::Batch { proposal, .. } => proposal,
        Payload::Merge(writes) if writes.iter().any(|write| Database::is_reserved(write.key())) => {
            return Level::DATABASES;
        }
        _ => return Level::FIRST,
    };
    let commands = Command::decode_all(&proposal.commands).map_while(Result::ok);
    commands.map(|command| command.level()).max().unwrap_or_default()
}
