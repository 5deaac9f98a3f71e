//! The hard state beyond the paper: this node's rights, its cluster id, and its memory of the
//! peers' directories.
//!
//! Raft assumes that no disk forgets. `greeting.rs` notices one that has, and `joining.rs` decides
//! when such a node may vote again.
//!
//! ```text
//!   Blank ───────────────────────── founds ─────────────────▶ Voter
//!     └────▶ CatchingUp ─── holds the leader's log ───────────▶ │
//!                ▲                                              │
//!                └───────── RolledBack ◀─── is an older copy ───┘
//! ```

use std::collections::BTreeMap;

use nodesync_base::clock::Now;
use nodesync_base::types::{Founding, Index, NodeId, Term};

use super::{Raft, Role};
use crate::replica::{Claim, Effects, Event, Greeting, HardState, Heartbeat, Met, Standing};

/// What a node may say of its directory's promises, given a hard state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DurableStanding {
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

    /// The greeting of a directory with this standing, without members and levels.
    pub fn greeting(
        self,
        founding: Option<Founding>,
        directory: u64,
        boots: &[u64],
        last: Index,
    ) -> Greeting {
        let boots = boots.iter().copied().filter(|boot| *boot >= self.first_boot).collect();
        Greeting { founding, directory, boots, last, claim: self.claim, ..Greeting::default() }
    }
}

impl Raft {
    /// True unless the node may have forgotten promises and does not know yet up to which term:
    /// then it takes part in nothing (joining.rs).
    pub fn takes_part(&self) -> bool {
        !matches!(self.hard.standing, Standing::Blank | Standing::RolledBack)
    }

    /// True if this node remembers all its promises, and so may grant votes.
    pub fn is_voter(&self) -> bool {
        matches!(self.hard.standing, Standing::Voter { .. })
    }

    /// True if this node may lead by its own log.
    pub fn has_vote(&self) -> bool {
        self.is_voter() && self.members().is_voter(self.id)
    }

    /// False if a node whose log ends at `last` certainly lacks committed entries.
    pub fn may_lead_with(&self, last: Index) -> bool {
        last > 0 || self.hard.met.values().all(|met| met.held == 0)
    }

    /// Makes this blank node a founder. [`Raft::persist_standing`] must follow.
    pub fn become_founder(&mut self, founders: BTreeMap<NodeId, u64>) {
        debug_assert_eq!(self.hard.standing, Standing::Blank, "a founder has promised nothing");
        self.hard.standing = Standing::Voter { founders };
    }

    /// Gives up the vote in all terms up to `term`, because this node may have cast it and
    /// forgotten that. [`Raft::begin_catching_up`] must follow.
    pub fn spend_votes(&mut self, term: Term) {
        debug_assert!(!self.takes_part());
        // The vote for itself elects no leader: a node that catches up never campaigns.
        self.enter_term(term.max(self.hard.term), Some(self.id));
    }

    /// Lets this node store the leader's entries. Its greetings list no start before `boot` from
    /// now on.
    pub fn begin_catching_up(
        &mut self,
        now: Now,
        directory: u64,
        boot: u64,
        effects: &mut Effects,
    ) {
        debug_assert!(!self.takes_part());
        self.hard.standing = Standing::CatchingUp;
        self.hard.met.insert(self.id, Met { directory, boot, held: 0 });
        self.persist_standing(now, effects);
    }

    /// Makes a node that has caught up a full member.
    pub fn finish_catching_up(&mut self, effects: &mut Effects) {
        debug_assert_eq!(self.hard.standing, Standing::CatchingUp);
        self.hard.standing = Standing::Voter { founders: BTreeMap::new() };
        self.persist_hard_state(effects);
        effects.events.push(Event::CaughtUp);
    }

    /// Gives up all rights, because this node has forgotten promises.
    pub fn roll_back(&mut self, now: Now, effects: &mut Effects) {
        self.hard.standing = Standing::RolledBack;
        self.persist_standing(now, effects);
    }

    /// Writes a new standing to the disk, and waits for a leader.
    pub fn persist_standing(&mut self, now: Now, effects: &mut Effects) {
        debug_assert!(!self.is_leader());
        self.persist_hard_state(effects);
        // The election timeout begins now, so that rank decides who campaigns first, and not the
        // order of founding.
        self.role = Role::follower(now);
    }

    /// Learns the cluster id. Returns false if it has one: the first founding in the log counts.
    pub fn learn_founding(&mut self, founding: Founding, effects: &mut Effects) -> bool {
        if self.hard.founding.is_some() {
            return false;
        }
        self.hard.founding = Some(founding);
        self.persist_hard_state(effects);
        effects.events.push(Event::FoundingCommitted(founding));
        true
    }

    /// Remembers a peer's directory, durably.
    pub fn remember(&mut self, peer: NodeId, met: Met, effects: &mut Effects) {
        self.hard.met.insert(peer, met);
        self.persist_hard_state(effects);
    }

    /// Notes how far the directory of `peer` holds the committed log, from its heartbeat.
    pub fn note_held(&mut self, peer: NodeId, heartbeat: &Heartbeat) {
        let held = heartbeat.matched.min(self.commit);
        // A late heartbeat may come from a lost directory, and tells nothing of the new one.
        if let Some(met) = self.hard.met.get_mut(&peer)
            && met.directory == heartbeat.incarnation
        {
            met.held = met.held.max(held);
        }
    }
}
