//! Standbys: members that store the log and serve reads, and on which the voters do not depend.
//!
//! ```text
//!           demote            the member itself          promote         the leader
//!   voter ─────────▶ draining ─────────────────▶ standby ────────▶ learner ────────▶ voter
//! ```
//!
//! The floor of the tombstones and the moves of slots wait for each member that may hold eventual
//! writes. A standby holds none: its connections send theirs through the log. A demoted member may
//! have stamped writes before it heard of its demotion, so it counts until it reports that it has
//! drained. A promoted one counts before it takes the first write.
//!
//! | the voters ignore a standby for | they need it for |
//! |---|---|
//! | commits, read rounds, elections | a higher feature level: it must read the log |
//! | tombstones, eviction, moves of slots | a void entry: it may have applied that entry |
//! | limits of memory and disk, entries in memory | the return of an empty directory |
//! | verdicts on clocks, digests and cluster ids | |
//! | claims of keys | |
//!
//! A standby still answers requests for votes: it may have been promoted without knowing it.

use nodesync_base::types::{Index, MemberRole};

use crate::replica::raft::Raft;

/// This node's own way into the role of a standby, and out of it.
///
/// Invariant: the node takes no eventual writes while any list that may count demotes it.
#[derive(Debug, Default)]
pub(in crate::replica) struct Demotion {
    stamps_from: Index,
}

impl Demotion {
    /// The index that the store must have applied before this node takes eventual writes.
    /// `Index::MAX` while it is demoted.
    pub fn stamps_from(&self) -> Index {
        self.stamps_from
    }

    /// True if this node is a standby, or is becoming one, by any list that may count.
    pub fn is_demoted(&self) -> bool {
        self.stamps_from == Index::MAX
    }

    /// Takes in this node's role after a change of a list of members.
    pub fn follow(&mut self, raft: &Raft) {
        if raft.membership().lists().any(|list| list.is_demoted(raft.id())) {
            self.stamps_from = Index::MAX;
        } else if self.is_demoted() {
            // Slots may have left without this node's consent. Its store must learn that first.
            self.stamps_from = raft.commit();
        }
    }

    /// True if this node is a standby. A new one knows that from its peers, before its log says so.
    pub fn is_committed_standby(&self, raft: &Raft) -> bool {
        self.is_demoted() && raft.committed_members().role(raft.id()) == Some(MemberRole::Standby)
    }
}
