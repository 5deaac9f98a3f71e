//! The facts that the checks of Raft remember, and no node does: leaders, votes, committed entries,
//! executed requests.

use std::collections::{BTreeMap, HashMap};

use nodesync_base::clock::Now;
use nodesync_base::types::{
    Entry, Index, Key, Members, NodeId, Outcome, Payload, RequestId, Term, Version, encode_writes,
};
use nodesync_commands::{
    Append, BitField, Command, GetDel, IncrBy, IncrByFloat, Merge, Set, SetBit, SetRange,
};
use nodesync_store::{Applied, Store};

use crate::trace::{mix, mix_bytes};

/// A committed entry.
#[derive(Clone, Copy, Debug)]
pub struct Committed {
    pub term: Term,
    pub hash: u64,
    /// The term in which the first node learnt that it is committed.
    pub since: Term,
    /// The digest of everything applied up to it, once a node has applied it.
    pub digest: Option<u64>,
}

/// The history of the whole cluster. No result depends on the order of its hash tables.
#[derive(Debug)]
pub struct Oracle {
    /// The entries that any node has passed as void.
    pub void: Vec<Index>,
    /// The members by the committed log.
    pub members: Members,
    /// The moment at which a replica first went by a higher feature level than the first one.
    pub raised_at: Option<Now>,
    /// The owner of each origin: its id and its directory.
    pub origins: BTreeMap<u8, (NodeId, u64)>,
    pub leaders: BTreeMap<Term, NodeId>,
    /// For each voter and term: the candidate.
    pub votes: HashMap<(NodeId, Term), NodeId>,
    /// The latest term in which each node's vote has left it.
    pub voted: BTreeMap<NodeId, Term>,
    /// For each entry that ever was in a log: its hash, and the term before it.
    pub entries: HashMap<(Index, Term), (u64, Term)>,
    /// The committed entries, from index 1 on.
    pub committed: Vec<Committed>,
    pub executed: HashMap<RequestId, Index>,
    /// For each node: its latest life of which a request was executed, and the index of the first
    /// one.
    pub boots: BTreeMap<NodeId, (u64, Index)>,
    /// With tiering, the hash of the outcomes of each entry.
    pub outcomes: BTreeMap<Index, u64>,
    /// The hash of the snapshot of each index, if it was read back.
    pub snapshots: BTreeMap<Index, Option<u64>>,
    /// The number of stores that a snapshot has replaced.
    pub restored: u64,
    /// The length of the longest entry in any log.
    pub entry_bytes_max: usize,
    /// The bytes of the longest append from a disk. A leader reads its evicted entries in runs.
    pub stored_append_max: usize,
    /// The length of the longest snapshot.
    pub snapshot_bytes: u64,
    /// The most snapshots that a node has got between two syncs of its log.
    pub waiting_snapshots_max: u64,
    /// The most entries that a log has held behind a snapshot that was being written.
    pub behind_snapshot_max: u64,
    /// The most bytes of entries that a log has retained before its snapshot.
    pub retained_bytes_max: u64,
    /// The most bytes of proposals that one node has had pending.
    pub pending_bytes_max: usize,
    /// For each key of a cache: the version of each write, by its index.
    pub cached: BTreeMap<Key, BTreeMap<Index, Version>>,
}

impl Oracle {
    /// No history yet, of a cluster with these founders.
    pub fn new(founders: Vec<NodeId>) -> Oracle {
        Oracle {
            void: Vec::new(),
            raised_at: None,
            origins: BTreeMap::new(),
            members: Members::founders(&founders),
            leaders: BTreeMap::new(),
            votes: HashMap::new(),
            voted: BTreeMap::new(),
            entries: HashMap::new(),
            committed: Vec::new(),
            executed: HashMap::new(),
            boots: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            restored: 0,
            entry_bytes_max: 0,
            stored_append_max: 0,
            snapshot_bytes: 0,
            waiting_snapshots_max: 0,
            behind_snapshot_max: 0,
            retained_bytes_max: 0,
            pending_bytes_max: 0,
            cached: BTreeMap::new(),
        }
    }

    /// The number of committed entries.
    pub fn commits(&self) -> u64 {
        self.committed.len() as u64
    }

    /// The number of terms that had a leader.
    pub fn terms_led(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// The number of snapshots of different indexes.
    pub fn snapshots(&self) -> u64 {
        self.snapshots.len() as u64
    }

    /// The committed entry of this index.
    pub fn committed(&self, index: Index) -> Option<&Committed> {
        self.committed.get(usize::try_from(index.checked_sub(1)?).ok()?)
    }
}

/// The version of each key that a batch writes: the one in the store, or a newer one that the batch
/// itself brings.
pub fn versions_before(entry: &Entry, store: &Store) -> Vec<(Key, Version)> {
    let Payload::Batch { proposal, .. } = &entry.payload else { return Vec::new() };
    let commands = Command::decode_all(&proposal.commands).map_while(Result::ok);
    let known = |key: &[u8]| store.version(key);
    let of = |command| match command {
        // Under REPLICAOF the log drops the eventual writes that a batch brings along.
        Command::Merge(Merge { write }) if store.is_following() => {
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

/// Hash of an entry.
pub fn hash(entry: &Entry) -> u64 {
    let start = mix(entry.index, entry.term);
    match &entry.payload {
        Payload::Noop => start,
        Payload::Founding(founding) => mix(mix(start, 3), founding.id),
        Payload::Merge(writes) => {
            let mut bytes = Vec::new();
            encode_writes(writes, &mut bytes);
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
