//! Clusters that are founded from a state, as a restored backup does it (`replica/joining.rs`).

use nodesync_base::types::{
    Entry, Founding, Index, Payload, Proposal, RequestId, SnapshotMeta, Stamp, UnixTime, Version,
};
use nodesync_commands::Command;
use nodesync_raft::replica::{HardState, WalRecord};
use nodesync_store::{Snapshot, Writer};

use crate::state::SimDisk;
use crate::state::clock::SKEW_MICROS;
use crate::state::oracle::{Committed, hash};
use crate::world::World;

/// One of this many runs begins with a seed.
const SEEDED_RUNS: u64 = 4;

/// The key that this entry of a seed has set. No client writes it.
fn key(index: Index) -> Vec<u8> {
    format!("seed-{index}").into_bytes()
}

/// True for a key that only a seed sets.
pub fn is_sown(key: &[u8]) -> bool {
    key.starts_with(b"seed-")
}

impl World {
    /// Gives one node a state to found the cluster from, by chance. Everybody takes that state for
    /// committed, so a cluster that begins without it breaks the promises of Raft.
    pub fn sow(&mut self) {
        if let Some(membership) = &mut self.membership {
            return membership.backup.take().into_iter().for_each(|it| self.sow_backup(it));
        }
        let mut rng = self.rng.fork();
        if !rng.chance(1, SEEDED_RUNS) || self.nodes.is_empty() {
            return;
        }
        let founders = self.plan.founders.min(self.nodes.len());
        let node = rng.below(founders as u64) as usize;
        let (last, term) = (1 + rng.below(30), 1 + rng.below(5));
        // Older than all that the nodes will write, whatever their clocks say.
        let wall = self.wall(node) - 2 * SKEW_MICROS.unsigned_abs();
        let mut writer = Writer::new();
        for index in 1..=last {
            let mut commands = Vec::new();
            Command::set(&key(index), b"sown").encode(&mut commands);
            // Proposed by the first node: a restored table of requests would refuse its clients.
            let id = RequestId { node: self.nodes[0].id, boot: u64::MAX >> 1, seq: index };
            let stamp =
                Stamp::new(Version::new(16 * wall + index, Version::LOG), UnixTime(wall / 1_000));
            let proposal = Proposal { id, floor: 0, commands: commands.into() };
            let entry = Entry { index, term, payload: Payload::Batch { stamp, proposal } };
            if let Err(error) = writer.apply(&entry, false) {
                return self.fail("committed entries can be applied", error.to_string());
            }
            let (hash, digest) = (hash(&entry), Some(index));
            self.oracle.committed.push(Committed { term, hash, since: 0, digest });
        }
        let founding = Founding { id: rng.bits() | 1, at_ms: wall / 1_000 };
        self.plant(node, writer.snapshot().refounded(founding, last));
    }

    /// Gives the first node of a restored group its backup.
    fn sow_backup(&mut self, backup: Snapshot) {
        let SnapshotMeta { index: last, term } = backup.meta();
        let entry = |index| Committed { term, hash: 0, since: 0, digest: Some(index) };
        self.oracle.committed.extend((1..=last).map(entry));
        self.plant(0, backup);
    }

    /// Fills the directory of a node with a snapshot that has its new founding.
    fn plant(&mut self, node: usize, snapshot: Snapshot) {
        let (meta, Some(founding)) = (snapshot.meta(), snapshot.founding()) else { return };
        let SnapshotMeta { index: last, term } = meta;
        let hard = HardState { term, founding: Some(founding), ..HardState::default() };
        let records = [WalRecord::Hard(hard), WalRecord::Snapshot(meta)];
        let machine = &mut self.nodes[node];
        let disk = SimDisk::holding(machine.incarnation, self.plan.segment_bytes, &records);
        let written = disk.map(|disk| {
            let written = disk.write(snapshot);
            (machine.disk, machine.has_log) = (disk, true);
            written
        });
        if !matches!(written, Some(Ok(_))) {
            return self.fail("a cluster can be seeded", format!("{written:?}"));
        }
        self.sown = last;
        self.coverage.sown += 1;
        self.note(node, [32, last, term], || format!("HAS A SEED: {last} entries, {founding}"));
    }

    /// True unless the seed's state may still be on one disk alone.
    pub fn seed_has_spread(&self) -> bool {
        self.sown == 0 || self.oracle.commits() > self.sown
    }

    /// What the cluster was founded from is still there.
    pub fn check_seed(&mut self) {
        let Some(process) = &self.nodes[0].process else { return };
        let store = process.writer.store();
        let lost = (1..=self.sown).find(|index| store.version(&key(*index)) == Version::default());
        if let Some(index) = lost {
            self.fail("a cluster holds the state that it was founded from", format!("{index}"));
        }
    }
}
