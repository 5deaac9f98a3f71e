//! Clusters that are founded from a state, as a restored backup does it
//! (`replica/members/joining.rs`).

use nodesync_base::types::{
    Entry, Founding, Payload, Proposal, RequestId, SnapshotMeta, Stamp, UnixTime, Version,
};
use nodesync_commands::Command;
use nodesync_raft::replica::{HardState, WalRecord};
use nodesync_store::{Snapshot, Writer};

use super::World;
use crate::oracle::log::hash;
use crate::oracle::states::founding_key;
use crate::stage::Stage;
use crate::state::SimDisk;
use crate::state::clock::SKEW_MICROS;

/// One of this many runs begins with a seed.
const SEEDED_RUNS: u64 = 4;

impl World {
    /// Gives one node a state to found the cluster from, by chance. Everybody takes that state for
    /// committed, so a cluster that begins without it breaks the promises of Raft.
    pub(super) fn seed_cluster(&mut self) {
        if let Some(membership) = &mut self.group.membership {
            return membership.backup.take().into_iter().for_each(|it| self.seed_from_backup(it));
        }
        let mut rng = self.env.rng.fork();
        if !rng.chance(1, SEEDED_RUNS) || self.group.nodes.is_empty() {
            return;
        }
        let founders = self.env.plan.founders.min(self.group.nodes.len());
        let node = rng.below(founders as u64) as usize;
        let last = 1 + rng.below(30);
        let term = 1 + rng.below(5);
        // Older than all that the nodes will write, whatever their clocks say.
        let wall = self.view().wall(node) - 2 * SKEW_MICROS.unsigned_abs();
        let mut writer = Writer::new();
        for index in 1..=last {
            let mut commands = Vec::new();
            Command::set(&founding_key(index), b"sown").encode(&mut commands);
            // Proposed by the first node: a restored table of requests would refuse its clients.
            let id = RequestId { node: self.group.nodes[0].id, boot: u64::MAX >> 1, seq: index };
            let stamp =
                Stamp::new(Version::new(16 * wall + index, Version::LOG), UnixTime(wall / 1_000));
            let proposal = Proposal { id, floor: 0, commands: commands.into() };
            let entry = Entry { index, term, payload: Payload::Batch { stamp, proposal } };
            if let Err(error) = writer.apply(&entry, false) {
                return self.fail("committed entries can be applied", error.to_string());
            }
            self.group.oracle.add_founding_entry(term, hash(&entry));
        }
        let founding = Founding { id: rng.bits() | 1, at_ms: wall / 1_000 };
        self.plant(node, writer.snapshot().refounded(founding, last));
    }

    /// Gives the first node of a restored group its backup.
    fn seed_from_backup(&mut self, backup: Snapshot) {
        let SnapshotMeta { index: last, term } = backup.meta();
        (1..=last).for_each(|_| self.group.oracle.add_founding_entry(term, 0));
        self.plant(0, backup);
    }

    /// Fills the directory of a node with a snapshot that has its new founding.
    fn plant(&mut self, node: usize, snapshot: Snapshot) {
        let Some(founding) = snapshot.founding() else { return };
        let meta = snapshot.meta();
        let SnapshotMeta { index: last, term } = meta;
        let hard = HardState { term, founding: Some(founding), ..HardState::default() };
        let records = [WalRecord::Hard(hard), WalRecord::Snapshot(meta)];
        let machine = &mut self.group.nodes[node];
        let disk = SimDisk::holding(machine.incarnation, self.env.plan.segment_bytes, &records);
        let written = disk.map(|disk| {
            let written = disk.write(snapshot);
            machine.disk = disk;
            machine.has_log = true;
            written
        });
        if !matches!(written, Some(Ok(_))) {
            return self.fail("a cluster can be seeded", format!("{written:?}"));
        }
        self.env.coverage.sown += 1;
        self.note(node, [32, last, term], || format!("HAS A SEED: {last} entries, {founding}"));
    }
}
