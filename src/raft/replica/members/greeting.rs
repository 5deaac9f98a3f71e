//! Greetings: what two nodes tell each other about their directories before they exchange a
//! message, and what a greeting proves.
//!
//! Raft trusts each disk to keep what it has promised. Three mistakes of an operator break that
//! trust, and none of them shows in a checksum: a directory of another cluster under the same name
//! and ports, an old copy of the right directory (a backup, a virtual machine's snapshot), and the
//! directory that a lost one has replaced. A node cannot tell by itself. Its peers can, because
//! they remember:
//!
//! - **The cluster id** ([`Founding::id`]) tells clusters apart. A peer with another one is turned
//!   away. A node that a majority of the members turns away, all of them with one other cluster id,
//!   holds the foreign directory: it stops.
//! - **The starts.** A directory lists its starts, and each start has a number. A peer remembers
//!   the latest one that it has met. If that number is missing in the list, and an earlier one is
//!   there, then the directory is a copy from before that start.
//! - **The directory's own number.** A peer remembers it. A full member with another one has got an
//!   older directory back.
//! - **The log's length.** A peer remembers up to where the node has held the committed log. A
//!   shorter log at a new start is a copy from before. That finds a copy from within the latest
//!   start.
//!
//! **The witness may be an older copy itself.** Then its memory of a peer is out of date: the peer
//! may have been rolled back and have caught up since. A verdict from such a memory would cost a
//! sound node its vote, and if two nodes of three have no vote, no leader can be elected. So a
//! directory notes the start in which it last had to catch up, and its greetings list no earlier
//! one. A memory from before all listed starts proves nothing. This hides no forgotten promise:
//!
//! - Catching up makes good for every promise that was forgotten before, whoever remembers it
//!   (`joining.rs`).
//! - If the directory is rolled back again, to a copy from after that start, then it forgets only
//!   promises that are later still. A memory of those starts counts.
//! - If the copy is from before that start, it lacks the note, and its greetings list the earlier
//!   starts again.
//!
//! What a peer remembers lies in its hard state, so it survives the restart of all nodes. The first
//! three are durable before any acknowledgement of that start counts here, because the log is
//! written in order. The length is written later, with other records, so it only finds copies of
//! some age.
//!
//! A node that was rolled back has forgotten promises, like one that has lost its disk. It takes
//! part in nothing ([`Standing::RolledBack`]), and then catches up as `joining.rs` says. A node
//! that knows this claims nothing, so its greeting is accepted.
//!
//! **Not found**: a copy so fresh that no member has met anything later of it; a node whose peers
//! have all lost their memory too; a process that is itself set back, with its machine's memory;
//! and anything in a cluster of one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Founding, Index, Level, Members, NodeId, conflict};

use crate::replica::peers::Peers;
use crate::replica::raft::{DurableStanding, Raft};
use crate::replica::{
    Claim, Effects, Greeting, HardState, Met, Settings, Standing, Unusable, quorum,
};

/// The interval at which the node writes down how far its peers hold the log, if that has grown.
const HELD_WRITE_INTERVAL: Duration = Duration::from_secs(10);

/// Why a peer is turned away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    /// Its directory belongs to another cluster.
    #[error("it belongs to cluster {theirs}; this one is {ours}")]
    Foreign {
        /// The id of this node's cluster.
        ours: Founding,
        /// The id of the peer's cluster.
        theirs: Founding,
    },
    /// The members have removed it.
    #[error("it is no member any more")]
    Removed,
    /// The members do not know it.
    #[error("it is no member")]
    Stranger,
    /// Its program does not understand the cluster any more.
    #[error(
        "its program knows feature level {0}, and this cluster is at level {1}: upgrade the program"
    )]
    Outdated(Level, Level),
    /// Its directory is older than one that this node has met.
    #[error("its data directory is an older copy: {0}")]
    RolledBack(Proof),
}

/// Proves that a directory is an older copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Proof {
    /// Another directory has taken its place since.
    #[error("another directory has taken its place since")]
    Replaced,
    /// It does not know of a later start.
    #[error("it does not know of the start {0}")]
    Start(u64),
    /// Its log is shorter than it was.
    #[error("its log ends at {last}, and it has held the committed log up to {held}")]
    Shorter {
        /// The end of its log.
        last: Index,
        /// The end of what it has held.
        held: Index,
    },
}

impl Claim {
    /// What a node of this standing claims.
    pub fn of(standing: &Standing) -> Claim {
        match standing {
            Standing::RolledBack => Claim::Nothing,
            Standing::Blank => Claim::New,
            Standing::CatchingUp | Standing::Voter { .. } => Claim::All,
        }
    }
}

impl Met {
    /// The proof that `greeting` comes from an older copy, if it is one.
    pub fn contradicts(&self, greeting: &Greeting) -> Option<Proof> {
        let Greeting { directory, boots, last, claim, .. } = greeting;
        let is_replaced = *directory != self.directory;
        match claim {
            Claim::Nothing => return None,
            // A new directory in the place of a lost one. It makes no claim about the lost one.
            Claim::New if is_replaced => return None,
            Claim::New | Claim::All => {}
        }
        // This memory itself may come from an older copy.
        if self.is_outdated(greeting) {
            return None;
        }
        // A copy is put in place between two starts. Within one start a shorter log proves nothing:
        // the greeting may be late, and heartbeats over an older stream have overtaken it.
        let is_new_start = boots.last() != Some(&self.boot);
        if is_replaced {
            Some(Proof::Replaced)
        } else if !boots.contains(&self.boot) {
            Some(Proof::Start(self.boot))
        } else if is_new_start && *last < self.held {
            Some(Proof::Shorter { last: *last, held: self.held })
        } else {
            None
        }
    }

    /// True if this memory is from before all starts that `greeting` lists. Since then the
    /// directory was created, or it has caught up, or so many starts have followed that the list is
    /// full.
    fn is_outdated(&self, greeting: &Greeting) -> bool {
        greeting.boots.iter().all(|boot| self.boot < *boot)
    }
}

impl Greeting {
    /// What `node` says of a directory with this hard state and these starts, whose log ends at
    /// `last`.
    pub fn of(
        node: NodeId,
        hard: &HardState,
        (directory, boots): (u64, &[u64]),
        last: Index,
        members: Members,
    ) -> Greeting {
        let greeting =
            DurableStanding::of(node, hard).greeting(hard.founding, directory, boots, last);
        Greeting { members, ..greeting }
    }

    /// The greeting of this running node.
    pub(in crate::replica) fn own(raft: &Raft, settings: &Settings) -> Greeting {
        let hard = raft.hard();
        // Say only what is on the disk: a crash may undo the rest, and the next greeting must not
        // contradict this one. But a node that knows of forgotten promises says so at once.
        let standing = match hard.standing {
            Standing::RolledBack => DurableStanding::of(raft.id(), hard),
            _ => raft.durability().standing(),
        };
        Greeting {
            members: raft.committed_members().clone(),
            level_known: settings.level_known,
            level_max: settings.level_max,
            ..standing.greeting(hard.founding, settings.directory, &settings.boots, raft.durable())
        }
    }
}

impl Objection {
    /// The reason for turning `peer` away, if there is one.
    pub(in crate::replica) fn against(
        peer: NodeId,
        greeting: &Greeting,
        raft: &Raft,
        peers: &Peers,
    ) -> Option<Objection> {
        if let Some((ours, theirs)) = conflict(raft.hard().founding, greeting.founding) {
            return Some(Objection::Foreign { ours, theirs });
        }
        let level = raft.level();
        if greeting.level_known < level {
            return Some(Objection::Outdated(greeting.level_known, level));
        }
        // The peer may know a later list of members that names it.
        let knows_more = greeting.members.epoch() > raft.committed_members().epoch();
        if !peers.contains(peer) && !knows_more {
            let is_new = greeting.claim == Claim::New;
            return Some(if is_new { Objection::Stranger } else { Objection::Removed });
        }
        let proof = raft.hard().met.get(&peer)?.contradicts(greeting)?;
        Some(Objection::RolledBack(proof))
    }
}

/// The facts from greetings that the hard state does not hold.
///
/// Invariant: a directory of a founded cluster is remembered only once this node knows that the
/// cluster is its own.
#[derive(Debug)]
pub(in crate::replica) struct Greetings {
    /// True in the first start from this directory.
    is_first_start: bool,
    /// Peers that belong to another cluster, with its id.
    foreign: BTreeMap<NodeId, u64>,
    /// Greetings from founded clusters, while this node does not know which one is its own.
    early: BTreeMap<NodeId, Greeting>,
    /// Peers that have turned this node away as removed.
    refused_by: BTreeSet<NodeId>,
    /// The sum of all [`Met::held`] at their latest write. It shows whether any of them has grown.
    held_written: Index,
    held_checked_at: Now,
}

impl Greetings {
    pub fn new(now: Now, settings: &Settings) -> Greetings {
        Greetings {
            is_first_start: settings.boots.len() == 1,
            foreign: BTreeMap::new(),
            early: BTreeMap::new(),
            refused_by: BTreeSet::new(),
            held_written: 0,
            held_checked_at: now,
        }
    }

    /// Takes in a peer's greeting, unless this node objects to it.
    pub fn receive(
        &mut self,
        peer: NodeId,
        greeting: &Greeting,
        raft: &mut Raft,
        peers: &mut Peers,
        effects: &mut Effects,
    ) {
        if Objection::against(peer, greeting, raft, peers).is_some() {
            return;
        }
        raft.hear_members(&greeting.members);
        peers.note_level(peer, greeting.level_max.min(greeting.level_known));
        if let Some(met) = self.accept(peer, greeting, raft.hard()) {
            raft.remember(peer, met, effects);
        }
    }

    /// Returns the new memory of a peer whose greeting was accepted, if it differs.
    fn accept(&mut self, peer: NodeId, greeting: &Greeting, hard: &HardState) -> Option<Met> {
        self.foreign.remove(&peer);
        self.early.remove(&peer);
        // The peer may have a foreign directory. If this node remembered that one, it would later
        // refuse the right one.
        if hard.founding.is_none() && greeting.founding.is_some() {
            self.early.insert(peer, greeting.clone());
            return None;
        }
        // The peer knows that it has forgotten promises, but perhaps its disk does not yet. If a
        // crash makes it forget that too, the memory here must find the older copy again.
        if greeting.claim == Claim::Nothing {
            return None;
        }
        let boot = *greeting.boots.last()?;
        let directory = greeting.directory;
        let known = hard.met.get(&peer).copied().unwrap_or_default();
        // What a node has held before it was rolled back, or lost its directory, is forgotten.
        let keeps = directory == known.directory && !known.is_outdated(greeting);
        let held = if keeps { known.held } else { 0 };
        // A node knows its cluster id once the founding is committed. Then its log holds at least
        // that entry.
        let beginning = if greeting.founding.is_some() { greeting.last.min(1) } else { 0 };
        let held = held.max(beginning);
        let met = Met { directory, boot, held };
        (met != known).then_some(met)
    }

    /// The greetings from founded clusters, while this node does not know which one is its own.
    pub fn early(&self) -> &BTreeMap<NodeId, Greeting> {
        &self.early
    }

    /// The clusters of the peers that have greeted before this node has learnt its own.
    pub fn early_foundings(&self) -> Vec<(NodeId, Founding)> {
        self.early.iter().filter_map(|(peer, it)| Some((*peer, it.founding?))).collect()
    }

    /// Learns the cluster id from a committed founding. The first founding in the log counts.
    pub fn learn_founding(
        &mut self,
        founding: Founding,
        raft: &mut Raft,
        peers: &mut Peers,
        effects: &mut Effects,
    ) {
        if raft.learn_founding(founding, effects) {
            // Now this node can tell which of the peers belong to its cluster.
            for (peer, greeting) in std::mem::take(&mut self.early) {
                self.receive(peer, &greeting, raft, peers, effects);
            }
        }
    }

    /// Takes in that `peer` belongs to another cluster, which may count on this node. Stops this
    /// node if that shows that it has the wrong directory.
    pub fn meet_foreigner(
        &mut self,
        peer: NodeId,
        theirs: Founding,
        counts_on_us: bool,
        raft: &Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        let Some(ours) = raft.hard().founding else { return };
        // This node was started without its directory and without peers, and has founded a cluster
        // alone. It gives that cluster up only in its first start, and only for an older cluster.
        let is_new = self.is_first_start && ours.at_ms > theirs.at_ms;
        if counts_on_us && is_new && raft.members().ids().eq([raft.id()]) {
            effects.unusable.get_or_insert(Unusable::Stray { id: raft.id(), theirs });
        }
        // Standbys that were recovered as a new cluster must not outvote the voters.
        if peers.get(peer).is_none_or(|peer| peer.is_standby()) || ours.id == theirs.id {
            return;
        }
        self.foreign.insert(peer, theirs.id);
        let agreed = self.foreign.values().filter(|id| **id == theirs.id).count();
        // A single foreign peer may itself have the wrong directory. A majority of the members has
        // the right one.
        if agreed >= quorum::majority(raft.members().voters()) {
            effects.unusable.get_or_insert(Unusable::Foreign { ours, theirs });
        }
    }

    /// Takes in that `peer` has turned this node away as removed. Stops this node, unless the
    /// peer's list of members may be from before this node was added.
    pub fn meet_removal(&mut self, peer: NodeId, raft: &Raft, effects: &mut Effects) {
        // The peer's greeting has come first, so `committed` is at least as new as its list.
        let (logged, committed) = (raft.members(), raft.committed_members());
        let newest = if logged.epoch() > committed.epoch() { logged } else { committed };
        if newest.get(raft.id()).is_some() {
            return;
        }
        self.refused_by.insert(peer);
        // Until it has caught up, this node's log may lack the list that has added it. A majority
        // of the voters has stored that list, so only a majority that lacks this node is a proof.
        let refusals = committed.voter_ids().filter(|id| self.refused_by.contains(id)).count();
        let has_caught_up = matches!(raft.hard().standing, Standing::Voter { .. });
        if has_caught_up || refusals >= quorum::majority(committed.voters()) {
            effects.unusable.get_or_insert(Unusable::Removed(raft.id()));
        }
    }

    /// At each heartbeat: from time to time, writes down how far the peers hold the log.
    pub fn persist_held(&mut self, now: Now, raft: &Raft, effects: &mut Effects) {
        if now.since(self.held_checked_at) <= HELD_WRITE_INTERVAL {
            return;
        }
        self.held_checked_at = now;
        let held = raft.hard().met.values().map(|met| met.held).fold(0, Index::saturating_add);
        if held > self.held_written {
            self.held_written = held;
            raft.persist_hard_state(effects);
        }
    }
}
