//! State Machine Safety (§5.4.3): equal logs give equal states and equal results.

use std::collections::BTreeMap;
use std::error::Error;

use nodesync_base::codec::ByteForm;
use nodesync_base::types::{
    Entry, Failure, Index, Key, Outcome, Payload, Unknown, Unserved, Version,
};
use nodesync_commands::{
    Append, BitField, Command, GetDel, IncrBy, IncrByFloat, Merge, Set, SetBit, SetRange,
};
use nodesync_store::{Applied, Snapshot, Store};

use super::cold_values::check_failed_reads;
use crate::journal::Checked;
use crate::plan::Plan;
use crate::report::Coverage;
use crate::state::node::SimNode;
use crate::trace::{mix, mix_bytes};

/// What each entry has done at the first node that applied it.
///
/// Invariant: nothing that is recorded for an index ever changes. Each later node is compared with
/// it, and so is a node that applies the entry again after a restart.
#[derive(Debug, Default)]
pub struct StateHistory {
    /// For each index: a hash of all entries up to it, and of their results.
    digests: BTreeMap<Index, u64>,
    /// That hash for the present state of each node.
    current: BTreeMap<usize, u64>,
    /// The store's own digest at each checkpoint.
    checkpoints: BTreeMap<Index, u64>,
    /// The entries that any node has passed as void.
    void: Vec<Index>,
    /// With tiering, the hash of the outcomes of each entry.
    outcomes: BTreeMap<Index, u64>,
    /// The hash of the snapshot of each index, if it was read back.
    snapshots: BTreeMap<Index, Option<u64>>,
    /// The length of the longest snapshot.
    snapshot_bytes: u64,
    /// The number of stores that a snapshot has replaced.
    restored: u64,
}

impl StateHistory {
    /// Adds an index of the state that the cluster is founded from. No node applies its entry.
    pub(super) fn add_founding_entry(&mut self, index: Index) {
        self.digests.insert(index, index);
    }

    /// A node goes on from the snapshot at `index`.
    pub fn reset(&mut self, node: usize, index: Index) {
        self.current.insert(node, self.digests.get(&index).copied().unwrap_or_default());
    }

    /// A hash of all that a node has applied.
    pub fn digest_of(&self, node: usize) -> u64 {
        self.current.get(&node).copied().unwrap_or_default()
    }

    /// A node has applied an entry, with a result that has this hash.
    pub fn check_digest(&mut self, node: usize, entry: &Entry, result: u64) -> Checked {
        let Entry { index, term, .. } = *entry;
        let digest = [index, term, result].into_iter().fold(self.digest_of(node), mix);
        self.current.insert(node, digest);
        if *self.digests.entry(index).or_insert(digest) != digest {
            return Err(("equal logs give equal states", format!("#{node} differs at {index}")));
        }
        Ok(())
    }

    /// Each node, in each of its lives, agrees with the first one on whether an entry is void.
    pub fn check_void(
        &mut self,
        node: &SimNode,
        index: Index,
        applied: &Applied,
        coverage: &mut Coverage,
    ) -> Checked {
        let is_void = matches!(applied, Applied::Void);
        // Only the first node finds no digest here, so this check precedes `check_digest`.
        if is_void && !self.digests.contains_key(&index) {
            self.void.push(index);
            coverage.void_entries += 1;
        }
        if is_void != self.void.contains(&index) {
            return Err((
                "a void entry has run nowhere",
                format!("{node} at {index}: {applied:?}"),
            ));
        }
        Ok(())
    }

    /// True if the nodes have passed this entry as void.
    pub fn is_void(&self, index: Index) -> bool {
        self.void.contains(&index)
    }

    /// Every node gets the same outcomes from an entry.
    pub fn check_outcomes(&mut self, node: &SimNode, index: Index, applied: &Applied) -> Checked {
        let Applied::Done(outcomes) = applied else {
            return Ok(());
        };
        if let Some(hash) = hash_outcomes(outcomes)
            && *self.outcomes.entry(index).or_insert(hash) != hash
        {
            let how = format!("{node} at {index}: {outcomes:?}");
            return Err(("no outcome depends on residency", how));
        }
        Ok(())
    }

    /// The digest of a state at a checkpoint is the same on every node.
    pub fn check_checkpoint(&mut self, node: &SimNode, index: Index, digest: u64) -> Checked {
        if *self.checkpoints.entry(index).or_insert(digest) != digest {
            return Err(("equal logs have equal digests", format!("{node} at {index}")));
        }
        Ok(())
    }

    /// All snapshots of one index are equal, byte for byte.
    pub fn check_snapshot(&mut self, node: &SimNode, snapshot: &Snapshot, plan: &Plan) -> Checked {
        const PROMISE: &str = "equal states have equal snapshots";
        let Some(process) = &node.process else { return Ok(()) };
        let meta = snapshot.meta();
        let store = process.writer.store();
        self.snapshots.entry(meta.index).or_default();
        // The check of the disk needs the length of the longest one.
        let may_be_longest =
            store.stats().bytes + store.groups.arrived_bytes() + store.groups.arrived_cold_bytes()
                >= self.snapshot_bytes;
        if !plan.reads_back(meta.index) && !may_be_longest {
            return Ok(());
        }
        let _observer = node.disk.files.observe();
        let mut image = image_of(snapshot.clone());
        // An arriving or staged collection is written in patches if it has cold pages.
        let has_staged = store.has_cold() && store.groups.locks.read().staged_bytes() > 0;
        if store.groups.arrived_cold_bytes() > 0 || has_staged {
            image = image.and_then(|bytes| image_of(Snapshot::read(&mut &bytes[..])?));
        }
        check_failed_reads(node, plan)?;
        let bytes = match image {
            Ok(bytes) => bytes,
            Err(error) => return Err((PROMISE, format!("{meta:?}: {error}"))),
        };
        let hash = mix_bytes(0, &bytes);
        self.snapshot_bytes = self.snapshot_bytes.max(bytes.len() as u64);
        if *self.snapshots.entry(meta.index).or_default().get_or_insert(hash) != hash {
            return Err((PROMISE, format!("{meta:?}")));
        }
        Ok(())
    }

    /// The number of snapshots of different indexes.
    pub fn snapshots(&self) -> u64 {
        self.snapshots.len() as u64
    }

    /// The length of the longest snapshot.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes
    }

    /// Counts a store that a peer's snapshot replaces.
    pub fn count_restore(&mut self) {
        self.restored += 1;
    }

    /// The number of stores that a peer's snapshot has replaced.
    pub fn restored(&self) -> u64 {
        self.restored
    }
}

/// Compares the snapshots of all states, byte for byte.
pub fn check_equal(nodes: &[SimNode]) -> Checked {
    let mut hashes = Vec::new();
    for process in nodes.iter().filter_map(|node| node.process.as_ref()) {
        let mut bytes = Vec::new();
        hashes.push(process.writer.snapshot().write(&mut bytes).map(|_| mix_bytes(0, &bytes)).ok());
    }
    if hashes.windows(2).any(|pair| pair[0] != pair[1]) {
        return Err(("all nodes hold the same state", format!("{hashes:?}")));
    }
    Ok(())
}

/// The version of each key that a batch writes: the one in the store, or a newer one that the batch
/// itself brings.
pub fn versions_before(entry: &Entry, store: &Store) -> Vec<(Key, Version)> {
    let Payload::Batch { proposal, .. } = &entry.payload else { return Vec::new() };
    let commands = Command::decode_all(&proposal.commands).map_while(Result::ok);
    let known = |key: &[u8]| store.version(key);
    let of = |command| match command {
        // Under REPLICAOF the log drops the eventual writes that a batch brings along.
        Command::Merge(Merge { write }) if store.following.is_following() => {
            Some((write.share_key(), known(write.key())))
        }
        Command::Merge(Merge { write }) => {
            Some((write.share_key(), write.version().max(known(write.key()))))
        }
        Command::Set(Set { key, .. })
        | Command::Append(Append { key, .. })
        | Command::IncrBy(IncrBy { key, .. })
        | Command::IncrByFloat(IncrByFloat { key, .. })
        | Command::SetRange(SetRange { key, .. })
        | Command::SetBit(SetBit { key, .. })
        | Command::BitField(BitField { key, .. })
        | Command::GetDel(GetDel { key }) => Some((key.into(), known(key))),
        _ => None,
    };
    commands.filter_map(of).collect()
}

/// No key has a lower version after an entry than [`versions_before`] has found.
pub fn check_versions(
    node: usize,
    store: &Store,
    index: Index,
    before: &[(Key, Version)],
) -> Checked {
    // Among groups, the slot may have refused the write.
    if !store.has_groups()
        && let Some((key, version)) = before.iter().find(|(key, least)| store.version(key) < *least)
    {
        let how = format!("#{node}: {key:?} at {index}, after {version:?}");
        return Err(("versions do not fall", how));
    }
    Ok(())
}

/// What the cluster was founded from is still there.
pub fn check_founding_state(node: &SimNode, last: Index) -> Checked {
    let Some(process) = &node.process else { return Ok(()) };
    let store = process.writer.store();
    let lost = (1..=last).find(|index| store.version(&founding_key(*index)) == Version::default());
    if let Some(index) = lost {
        return Err(("a cluster holds the state that it was founded from", format!("{index}")));
    }
    Ok(())
}

/// The key that this entry of a seed has set. No client writes it.
pub fn founding_key(index: Index) -> Vec<u8> {
    format!("seed-{index}").into_bytes()
}

/// True for a key that only a seed sets.
pub fn is_founding_key(key: &[u8]) -> bool {
    key.starts_with(b"seed-")
}

/// Hash of the results of an entry.
pub fn hash_applied(applied: &Applied) -> u64 {
    match applied {
        Applied::Nothing => 1,
        Applied::Duplicate => 2,
        Applied::Stale => 3,
        Applied::Void => 7,
        Applied::Merged { taken, late } => mix(mix(5, *taken), *late),
        Applied::Checkpoint { digest } => mix(6, digest.get()),
        Applied::Done(outcomes) => outcomes.iter().fold(4, |hash, outcome| match outcome {
            Outcome::Done => mix(hash, 1),
            Outcome::Nil => mix(hash, 2),
            Outcome::Integer(number) => mix(mix(hash, 3), number.cast_unsigned()),
            Outcome::Value(value) => mix_bytes(mix(hash, 4), value),
            _ => mix(hash, 5),
        }),
    }
}

/// The hash of outcomes with their values. `None` if this node could not give one of them.
fn hash_outcomes(outcomes: &[Outcome]) -> Option<u64> {
    hash_from(0, outcomes)
}

fn hash_from(first: u64, outcomes: &[Outcome]) -> Option<u64> {
    outcomes.iter().try_fold(first, |hash, outcome| match outcome {
        Outcome::Failed(Failure::Unreadable) => None,
        // The outcomes for other groups are kept within each node's own memory.
        Outcome::Failed(Failure::Unserved(Unserved::Unknown(Unknown::Forgotten))) => None,
        Outcome::All(inner) => Some(mix(hash, hash_outcomes(inner)?)),
        Outcome::Deferred(read) => hash_from(hash, &[read.outcome()]),
        // These depend on a node's hash tables, on its reads or on its memory.
        Outcome::Names(_) | Outcome::Page(..) | Outcome::Lifetime(_) | Outcome::Streamed(_) => {
            Some(hash)
        }
        _ => Some(mix_bytes(hash, &outcome.to_bytes())),
    })
}

fn image_of(snapshot: Snapshot) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut bytes = Vec::new();
    snapshot.write(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_starts_from_a_snapshot_must_get_the_same_results() {
        let entry = |index| Entry { index, term: 1, payload: Payload::Noop };
        let mut states = StateHistory::default();
        states.check_digest(0, &entry(1), 10).unwrap();
        states.check_digest(0, &entry(2), 20).unwrap();
        for result in [20, 21] {
            states.reset(1, 1);
            assert_eq!(states.check_digest(1, &entry(2), result).is_ok(), result == 20);
        }
    }
}
