//! The checks of a run, and the facts that they remember although no node does.
//!
//! No check knows the world. Each gets the nodes, entries or messages that it judges by shared
//! reference, changes only its own history and the counts of coverage, and returns the invariant
//! that is broken. No result depends on the order of a hash table.

pub mod archive;
pub mod bounds;
pub mod changes;
pub mod cold_values;
pub mod disks;
pub mod elections;
pub mod eventual;
pub mod evictions;
pub mod log;
pub mod overlap;
pub mod quotas;
pub mod replica;
pub mod requests;
pub mod roles;
pub mod search;
pub mod sizes;
pub mod source;
pub mod states;
pub mod tolerance;

use nodesync_base::types::{Members, NodeId, Term};
use nodesync_raft::replica::Recovered;

use self::archive::ArchiveHistory;
use self::bounds::Bounds;
use self::changes::ChangeHistory;
use self::elections::Elections;
use self::eventual::EventualWrites;
use self::evictions::CacheHistory;
use self::log::LogHistory;
use self::replica::ReplicaHistory;
use self::requests::RequestHistory;
use self::search::DocumentHistory;
use self::sizes::SizeHistory;
use self::source::SourceHistory;
use self::states::StateHistory;
use crate::plan::Plan;
use crate::state::LogModel;
use crate::state::ids::id_of;
use crate::state::node::SimNode;

/// The histories of one group. Each keeps its fields private.
#[derive(Debug)]
pub struct Oracle {
    pub elections: Elections,
    pub log: LogHistory,
    /// The history of the latest process of each node.
    pub replicas: Vec<ReplicaHistory>,
    pub states: StateHistory,
    pub sizes: SizeHistory,
    pub requests: RequestHistory,
    pub bounds: Bounds,
    pub eventual: EventualWrites,
    pub caches: CacheHistory,
    pub changes: ChangeHistory,
    pub documents: DocumentHistory,
    pub archive: ArchiveHistory,
    pub source: SourceHistory,
}

impl Oracle {
    /// No history yet, of a group with this plan.
    pub fn new(plan: &Plan) -> Oracle {
        let founders: Vec<NodeId> = (0..plan.founders.min(plan.nodes)).map(id_of).collect();
        Oracle {
            elections: Elections::default(),
            log: LogHistory::new(&founders),
            replicas: (0..plan.nodes).map(|_| ReplicaHistory::default()).collect(),
            states: StateHistory::default(),
            sizes: SizeHistory::default(),
            requests: RequestHistory::default(),
            bounds: Bounds::default(),
            eventual: EventualWrites::new(plan.nodes, plan.has_short_horizon()),
            caches: CacheHistory::default(),
            changes: ChangeHistory::default(),
            documents: DocumentHistory::default(),
            archive: ArchiveHistory::default(),
            source: SourceHistory::default(),
        }
    }

    /// The number of committed entries.
    pub fn commits(&self) -> u64 {
        self.log.commits()
    }

    /// The members by the committed log.
    pub fn members(&self) -> &Members {
        self.log.members()
    }

    /// Adds an entry of the state that the cluster is founded from. It counts as committed.
    pub fn add_founding_entry(&mut self, term: Term, hash: u64) {
        self.log.add_founding_entry(term, hash);
        self.states.add_founding_entry(self.commits());
    }

    /// A process starts with the log that it has recovered.
    pub fn note_start(&mut self, node: &SimNode, recovered: &Recovered) {
        let position = node.position();
        let mut log = LogModel::new(recovered);
        // The start may have left entries on the disk.
        log.entries.clone_from(&node.disk.synced.entries);
        self.replicas[position] = ReplicaHistory::new(log, self.commits());
        self.states.reset(position, recovered.snapshot.index);
        self.eventual.note_durable(node);
        self.eventual.note_start(position);
        // The only member leads before its term is durable, because no other node can see that
        // term. So it may begin the term again, as if the unsynced records had never existed.
        if self.members().ids().eq([node.id]) {
            self.log.truncate(recovered.last_index());
            self.elections.truncate(recovered.hard.term);
        }
    }
}
