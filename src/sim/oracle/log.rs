//! The one log that all nodes share: Log Matching (§5.3) and Leader Completeness (§5.4).

use std::collections::{BTreeMap, HashMap};

use nodesync_base::clock::Now;
use nodesync_base::types::{
    Entry, Index, Member, Members, NodeId, Payload, SnapshotMeta, Term, Version, control,
    encode_writes,
};

use crate::journal::Checked;
use crate::state::LogModel;
use crate::state::ids::position_of;
use crate::trace::{mix, mix_bytes};

/// A committed entry.
#[derive(Clone, Copy, Debug)]
pub struct Committed {
    pub term: Term,
    pub hash: u64,
    /// The term in which the first node learnt that it is committed.
    pub since: Term,
}

/// Every entry that any node has written, and those that are committed.
///
/// Invariants: an index and a term name one entry. The committed entries have no gap and never
/// change. `members` is the latest list among them.
#[derive(Debug)]
pub struct LogHistory {
    /// For each entry that ever was in a log: its hash, and the term before it.
    entries: HashMap<(Index, Term), (u64, Term)>,
    /// The committed entries, from index 1 on.
    committed: Vec<Committed>,
    /// The members by the committed log.
    members: Members,
    /// The owner of each origin: its id and its directory.
    origins: BTreeMap<u8, (NodeId, u64)>,
    /// The moment at which a replica first went by a higher feature level than the first one.
    raised_at: Option<Now>,
    /// The last index of the state that the cluster was founded from; 0 if there was none.
    founding_index: Index,
}

impl LogHistory {
    /// The empty log of a cluster with these founders.
    pub fn new(founders: &[NodeId]) -> LogHistory {
        LogHistory {
            entries: HashMap::new(),
            committed: Vec::new(),
            members: Members::founders(founders),
            origins: BTreeMap::new(),
            raised_at: None,
            founding_index: 0,
        }
    }

    /// Adds an entry of the state that the cluster is founded from.
    pub(super) fn add_founding_entry(&mut self, term: Term, hash: u64) {
        assert_eq!(self.founding_index, self.commits(), "the founding state comes first");
        self.committed.push(Committed { term, hash, since: 0 });
        self.founding_index += 1;
    }

    /// The last index of the state that the cluster was founded from; 0 if there was none.
    pub fn founding_index(&self) -> Index {
        self.founding_index
    }

    /// True unless the seed's state may still be on one disk alone.
    pub fn seed_has_spread(&self) -> bool {
        self.founding_index == 0 || self.commits() > self.founding_index
    }

    /// The number of committed entries.
    pub fn commits(&self) -> u64 {
        self.committed.len() as u64
    }

    /// The committed entry of this index.
    pub fn committed(&self, index: Index) -> Option<&Committed> {
        self.committed.get(usize::try_from(index.checked_sub(1)?).ok()?)
    }

    /// The members by the committed log.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The node whose mark this version has.
    pub fn stamper_of(&self, version: Version) -> Option<usize> {
        let owner = self.origins.get(&version.origin()).map(|(id, _)| *id);
        let founder = || self.members.of_origin(version.origin());
        owner.or_else(founder).map(position_of)
    }

    /// Notes that a replica goes by a higher feature level than the first one.
    pub fn note_raised_level(&mut self, now: Now) {
        self.raised_at.get_or_insert(now);
    }

    /// The moment at which a replica first went by a higher feature level than the first one.
    pub fn raised_at(&self) -> Option<Now> {
        self.raised_at
    }

    /// Log Matching (§5.3): an index and a term name one entry with one predecessor, on every node.
    pub fn check_written(&mut self, entry: &Entry, previous_term: Term) -> Checked {
        let seen = (hash(entry), previous_term);
        if *self.entries.entry((entry.index, entry.term)).or_insert(seen) != seen {
            return Err(("log matching", format!("{entry:?} after term {previous_term}")));
        }
        Ok(())
    }

    /// Forgets the written entries after this index.
    pub(super) fn truncate(&mut self, last: Index) {
        self.entries.retain(|(index, _), _| *index <= last);
    }

    /// A node in term `since` has learnt that an entry is committed.
    pub fn check_committed(&mut self, node: usize, entry: &Entry, since: Term) -> Checked {
        let Entry { index, term, .. } = *entry;
        let hash = hash(entry);
        let Some(known) = self.committed(index) else {
            // It is the first node to learn of this commit.
            self.committed.push(Committed { term, hash, since });
            return self.check_members(entry);
        };
        if (known.term, known.hash) != (term, hash) {
            let how =
                format!("{index} was committed in term {}, #{node} has {entry:?}", known.term);
            return Err(("what is committed never changes", how));
        }
        Ok(())
    }

    /// The members have changed, if this newly committed entry says so.
    fn check_members(&mut self, entry: &Entry) -> Checked {
        let Payload::Batch { proposal, .. } = &entry.payload else { return Ok(()) };
        if let Some(members) = control::members_in(&proposal.commands)
            && members.epoch() == self.members.epoch() + 1
        {
            if !members.follow(&self.members) {
                let how = format!("{members:?} after {:?}", self.members);
                return Err(("members change one by one", how));
            }
            for Member { id, origin, directory, .. } in members.iter() {
                let first = *self.origins.entry(*origin).or_insert((*id, *directory));
                if first != (*id, *directory) {
                    let how = format!("{origin}: {first:?}, then {id} {directory}");
                    return Err(("an origin belongs to one member for ever", how));
                }
            }

            self.members = members;
        }
        Ok(())
    }

    /// A snapshot replaces only committed entries (§7).
    pub fn check_restored(&self, node: usize, meta: SnapshotMeta) -> Checked {
        let known = self.committed(meta.index).map(|known| known.term);
        if known != Some(meta.term) {
            let how = format!("#{node} restores {meta:?}, committed is {known:?}");
            return Err(("a snapshot holds only what is committed", how));
        }
        Ok(())
    }

    /// Leader Completeness (§5.4): a new leader has all entries that earlier terms have committed.
    pub fn check_new_leader(&self, id: NodeId, term: Term, log: &LogModel) -> Checked {
        let missing = self
            .committed
            .iter()
            .zip(1..)
            .find(|(known, index)| known.since < term && !log.holds(*index, known.term));
        if let Some((known, index)) = missing {
            let how = format!("{id} leads term {term} without entry {index} of {}", known.term);
            return Err(("a leader holds all that is committed", how));
        }
        Ok(())
    }
}

/// Hash of an entry.
pub fn hash(entry: &Entry) -> u64 {
    let start = mix(entry.index, entry.term);
    match &entry.payload {
        Payload::Noop => start,
        Payload::Founding(founding) => mix(mix(start, 3), founding.id),
        Payload::Merge(writes) => {
            let mut bytes = Vec::new();
            encode_writes(&writes.to_records(), &mut bytes);
            mix_bytes(mix(start, 1), &bytes)
        }
        Payload::Checkpoint { floor, .. } => mix(mix(start, 2), floor.0),
        Payload::Batch { proposal, .. } => {
            let id = proposal.id;
            let numbers = [u64::from(id.node.0), id.boot, id.seq, proposal.floor];
            mix_bytes(numbers.into_iter().fold(start, mix), &proposal.commands)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_keeps_its_predecessor_and_its_commit() {
        let entry = |term| Entry { index: 1, term, payload: Payload::Noop };
        let mut log = LogHistory::new(&[NodeId(1)]);
        log.check_written(&entry(2), 0).unwrap();
        assert!(log.check_written(&entry(2), 1).is_err());
        log.check_committed(0, &entry(2), 3).unwrap();
        assert!(log.check_committed(1, &entry(3), 3).is_err());
        // The leader of an earlier term may lack it.
        assert!(log.check_new_leader(NodeId(1), 2, &LogModel::default()).is_ok());
        assert!(log.check_new_leader(NodeId(1), 4, &LogModel::default()).is_err());
    }
}
