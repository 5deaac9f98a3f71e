//! One node while it handles an event.

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use super::links::Links;
use super::peers::Peers;
use super::threads::Threads;
use crate::journal::Journal;
use crate::mutant::Mutant;
use crate::oracle::Oracle;
use crate::oracle::tolerance::Tolerance;
use crate::parts::{Deployment, Environment};
use crate::plan::Plan;
use crate::report::Coverage;
use crate::scheduler::Scheduler;
use crate::state::archive::SimArchive;
use crate::state::nemesis::Nemesis;
use crate::state::node::SimNode;
use crate::state::requested_members::RequestedMembers;
use crate::state::source::SourceModel;
use crate::state::{Membership, Network, SimConnection, Workload};
use crate::workloads::greedy::GreedyClient;

/// One machine, and the places where its effects go.
///
/// Invariants: the oracle sees the decisions of each step, because only [`Node::turn`] takes them.
/// The node reaches its peers by events. Only `strike_doomed_value` and `wake_for_progress` change
/// a peer's machine directly, and `send_hints` writes into a peer's store.
pub struct Node<'a> {
    pub(super) position: usize,
    pub(super) machine: &'a mut SimNode,
    pub(super) peers: Peers<'a>,

    // Only read.
    pub(super) plan: &'a Plan,
    pub(super) mutant: Option<Mutant>,
    pub(super) nemesis: &'a Nemesis,
    pub(super) greedy: &'a GreedyClient,

    // Time and chance.
    pub(super) scheduler: &'a mut Scheduler,
    pub(super) rng: &'a mut Rng,

    // The other ends of its connections.
    pub(super) network: &'a mut Network,
    pub(super) connections: &'a mut [SimConnection],
    pub(super) load: &'a mut Workload,
    pub(super) requested: &'a mut RequestedMembers,
    pub(super) membership: Option<&'a mut Membership>,
    pub(super) source: Option<&'a mut SourceModel>,
    pub(super) archive: Option<&'a mut SimArchive>,

    // Checks and results.
    pub(super) oracle: &'a mut Oracle,
    pub(super) journal: &'a mut Journal,
    pub(super) coverage: &'a mut Coverage,
}

impl<'a> Node<'a> {
    /// The node at this position of its group.
    pub fn new(
        position: usize,
        env: &'a mut Environment,
        group: &'a mut Deployment,
        greedy: &'a GreedyClient,
    ) -> Node<'a> {
        let (machine, peers) = Peers::split(&mut group.nodes, position);
        debug_assert_eq!(machine.position(), position, "a machine keeps its id");
        Node {
            position,
            machine,
            peers,
            plan: &env.plan,
            mutant: env.mutant,
            nemesis: &env.nemesis,
            greedy,
            scheduler: &mut env.scheduler,
            rng: &mut env.rng,
            network: &mut group.network,
            connections: &mut group.connections,
            load: &mut group.load,
            requested: &mut group.requested,
            membership: group.membership.as_mut(),
            source: group.source.as_mut(),
            archive: group.archive.as_mut(),
            oracle: &mut group.oracle,
            journal: &mut env.journal,
            coverage: &mut env.coverage,
        }
    }

    /// Its own threads.
    pub(super) fn threads(&mut self) -> Threads<'_> {
        self.threads_at(self.position)
    }

    /// The threads of any machine of the group.
    pub(super) fn threads_at(&mut self, position: usize) -> Threads<'_> {
        Threads {
            position,
            machine: self.peers.any_mut(self.machine, position),
            connections: self.connections,
            lossy: &mut self.load.lossy,
            plan: self.plan,
            mutant: self.mutant,
            nemesis: self.nemesis,
            scheduler: self.scheduler,
            rng: self.rng,
            journal: self.journal,
            coverage: self.coverage,
        }
    }

    /// Its links to its peers.
    pub(super) fn links(&mut self) -> Links<'_> {
        Links {
            position: self.position,
            life: self.machine.life(),
            network: self.network,
            plan: self.plan,
            nemesis: self.nemesis,
            scheduler: self.scheduler,
            rng: self.rng,
            journal: self.journal,
        }
    }

    /// The faults that its group can still take.
    pub(super) fn tolerance(&self) -> Tolerance<'_> {
        let nodes = self.peers.with(self.machine);
        Tolerance::new(nodes, &self.oracle.log, self.requested, self.scheduler.now())
    }

    /// Its monotonic clock.
    pub(super) fn local(&self) -> Now {
        self.machine.clock.monotonic(self.scheduler.now())
    }

    /// Its wall clock, in microseconds since 1970.
    pub(super) fn wall(&self) -> u64 {
        self.machine.clock.wall(self.scheduler.now())
    }

    /// Adds an event to the trace: in numbers for the hash, in words for the reader.
    pub(super) fn note(&mut self, what: [u64; 3], text: impl FnOnce() -> String) {
        self.journal.note(self.scheduler.age_micros(), self.position, what, text);
    }
}
