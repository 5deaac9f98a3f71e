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

use nodesync_base::clock::Now;
use nodesync_base::types::{Founding, Index, Level, Members, NodeId, conflict};

use super::raft::Role;
use super::{
    Cause, Claim, Effects, Event, Greeting, HardState, Heartbeat, Met, Replica, Settings, Standing,
    Unusable, WalRecord, quorum,
};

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
            DurableStanding::of(node, hard).greeting(hard.founding, (directory, boots), last);
        Greeting { members, ..greeting }
    }
}

/// What a node may say of its directory's promises, given a hard state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DurableStanding {
    claim: Claim,
    /// The start in which the directory last had to catch up. That has made good for what was lost
    /// before.
    first_boot: u64,
}

impl DurableStanding {
    pub fn of(node: NodeId, hard: &HardState) -> DurableStanding {
        let first_boot = hard.met.get(&node).map_or(0, |own| own.boot);
        DurableStanding { claim: Claim::of(&hard.standing), first_boot }
    }

    fn greeting(
        self,
        founding: Option<Founding>,
        (directory, boots): (u64, &[u64]),
        last: Index,
    ) -> Greeting {
        let boots = boots.iter().copied().filter(|boot| *boot >= self.first_boot).collect();
        Greeting { founding, directory, boots, last, claim: self.claim, ..Greeting::default() }
    }
}

impl Replica {
    /// What this node says of its directory.
    pub fn greeting(&self) -> Greeting {
        let Settings { id, directory, boots, .. } = &self.settings;
        // Say only what is on the disk: a crash may undo the rest, and the next greeting must not
        // contradict this one. But a node that knows of forgotten promises says so at once.
        let durable_standing = match self.hard.standing {
            Standing::RolledBack => DurableStanding::of(*id, &self.hard),
            _ => self.durable_standing,
        };
        let greeting =
            durable_standing.greeting(self.hard.founding, (*directory, boots), self.durable);
        let Settings { level_known, level_max, .. } = self.settings;
        Greeting { members: self.committed_members().clone(), level_known, level_max, ..greeting }
    }

    /// The reason for turning `peer` away, if there is one. The two exchange no message until a
    /// greeting was accepted and stepped as [`Input::Greeted`](super::Input::Greeted).
    pub fn objection(&self, peer: NodeId, greeting: &Greeting) -> Option<Objection> {
        if let Some((ours, theirs)) = conflict(self.hard.founding, greeting.founding) {
            return Some(Objection::Foreign { ours, theirs });
        }
        let level = self.committed_members().level();
        if greeting.level_known < level {
            return Some(Objection::Outdated(greeting.level_known, level));
        }
        // The peer may know a later list of members that names it.
        let knows_more = greeting.members.epoch() > self.committed_members().epoch();
        if !self.peers.contains_key(&peer) && !knows_more {
            let is_new = greeting.claim == Claim::New;
            return Some(if is_new { Objection::Stranger } else { Objection::Removed });
        }
        let proof = self.hard.met.get(&peer)?.contradicts(greeting)?;
        Some(Objection::RolledBack(proof))
    }

    /// Takes in a greeting that was accepted.
    pub(super) fn greeted(&mut self, peer: NodeId, greeting: &Greeting, effects: &mut Effects) {
        if self.objection(peer, greeting).is_some() {
            return;
        }
        self.membership.hear(&greeting.members);
        self.membership.note_level(peer, greeting.level_max.min(greeting.level_known));
        self.foreign.remove(&peer);
        self.early.remove(&peer);
        // The peer may have a foreign directory. If this node remembered that one, it would later
        // refuse the right one.
        if self.hard.founding.is_none() && greeting.founding.is_some() {
            self.early.insert(peer, greeting.clone());
            return;
        }
        // The peer knows that it has forgotten promises, but perhaps its disk does not yet. If a
        // crash makes it forget that too, the memory here must find the older copy again.
        if greeting.claim == Claim::Nothing {
            return;
        }
        let Some(&boot) = greeting.boots.last() else { return };
        let directory = greeting.directory;
        let known = self.hard.met.get(&peer).copied().unwrap_or_default();
        // What a node has held before it was rolled back, or lost its directory, is forgotten.
        let keeps = directory == known.directory && !known.is_outdated(greeting);
        let held = if keeps { known.held } else { 0 };
        // A node knows its cluster id once the founding is committed. Then its log holds at least
        // that entry.
        let beginning = if greeting.founding.is_some() { greeting.last.min(1) } else { 0 };
        let held = held.max(beginning);
        let met = Met { directory, boot, held };
        if met != known {
            self.hard.met.insert(peer, met);
            effects.persist.push(WalRecord::Hard(self.hard.clone()));
        }
    }

    /// Takes in the greetings that came before this node has learnt its cluster id.
    pub(super) fn greeted_early(&mut self, effects: &mut Effects) {
        for (peer, greeting) in std::mem::take(&mut self.early) {
            self.greeted(peer, &greeting, effects);
        }
    }

    /// Takes in that `peer` belongs to another cluster, which may count on this node.
    pub(super) fn met_foreigner(
        &mut self,
        peer: NodeId,
        (theirs, counts_on_us): (Founding, bool),
        effects: &mut Effects,
    ) {
        let Some(ours) = self.hard.founding else { return };
        // This node was started without its directory and without peers, and has founded a cluster
        // alone. It gives that cluster up only in its first start, and only for an older cluster.
        let is_new = self.settings.boots.len() == 1 && ours.at_ms > theirs.at_ms;
        if counts_on_us && is_new && self.members().ids().eq([self.settings.id]) {
            let id = self.settings.id;
            effects.unusable.get_or_insert(Unusable::Stray { id, theirs });
        }
        // Standbys that were recovered as a new cluster must not outvote the voters.
        if !self.peers.contains_key(&peer) || self.is_standby(peer) || ours.id == theirs.id {
            return;
        }
        self.foreign.insert(peer, theirs.id);
        let agreed = self.foreign.values().filter(|id| **id == theirs.id).count();
        // A single foreign peer may itself have the wrong directory. A majority of the members has
        // the right one.
        if agreed >= quorum::majority(self.members().voters()) {
            effects.unusable.get_or_insert(Unusable::Foreign { ours, theirs });
        }
    }

    /// Takes in that `peer` has proof of an older copy: this node has forgotten promises.
    pub(super) fn rolled_back(&mut self, now: Now, peer: NodeId, effects: &mut Effects) {
        if self.peers.contains_key(&peer) {
            self.forget_rights(now, Event::RolledBack { by: peer }, effects);
        }
    }

    /// Takes in that `peer` knows a later list of members without this node.
    pub(super) fn removed(&mut self, peer: NodeId, effects: &mut Effects) {
        if self.peers.contains_key(&peer) {
            effects.unusable.get_or_insert(Unusable::Removed(self.settings.id));
        }
    }

    /// A follower has committed more than this leader's log holds. By Leader Completeness (Raft
    /// §5.4) no sound majority can have elected this node: this node or one of its voters has
    /// forgotten what it acknowledged.
    pub(super) fn outrun(&mut self, now: Now, peer: NodeId, commit: Index, effects: &mut Effects) {
        let last = self.log.last_index();
        self.forget_rights(now, Event::Outrun { peer, commit, last }, effects);
    }

    /// Gives up the rights of a full member until this node has caught up (`joining.rs`).
    fn forget_rights(&mut self, now: Now, why: Event, effects: &mut Effects) {
        if self.hard.standing == Standing::RolledBack {
            return;
        }
        if self.is_leader() {
            self.step_down(now, Cause::Outrun, effects);
        }
        effects.events.push(why);
        // A new name, so that only answers from after this moment count.
        self.settings.incarnation = self.rng.bits() | 1;
        self.joining = Default::default();
        self.hard.standing = Standing::RolledBack;
        effects.persist.push(WalRecord::Hard(self.hard.clone()));
        self.role = Role::follower(now);
        self.reset_election_alarm(now);
    }

    /// Notes that this directory has to catch up in this start. Its greetings list no earlier start
    /// from now on.
    pub(super) fn note_catching_up(&mut self) {
        let Settings { id, directory, boot, .. } = self.settings;
        self.hard.met.insert(id, Met { directory, boot, held: 0 });
    }

    /// Notes how far the directory of `peer` holds the committed log, from its heartbeat.
    pub(super) fn note_held(&mut self, peer: NodeId, heartbeat: &Heartbeat) {
        let held = heartbeat.matched.min(self.commit);
        // A late heartbeat may come from a lost directory, and tells nothing of the new one.
        if let Some(met) = self.hard.met.get_mut(&peer)
            && met.directory == heartbeat.incarnation
        {
            met.held = met.held.max(held);
        }
    }
}
