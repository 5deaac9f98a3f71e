//! The latest proposals of each node and how they have ended, so that a proposal can depend on one
//! that is not committed yet.
//!
//! A [`Boundary`](nodesync_commands::Boundary) divides an entry into *parts*. A part is *complete*
//! if each of its commands has had its final outcome. A part that begins with
//! [`After`](nodesync_commands::After) does nothing unless its predecessor is complete. That is
//! go-back-N: the log buffers nothing, and the proposer sends the skipped commands again.
//!
//! The table also has the states that the latest WATCHes have found, for an EXEC that was proposed
//! before their answers.
//!
//! The table may forget: a proposal that it lacks counts as incomplete, which only costs a retry.
//! It is replicated state, because every replica must skip the same commands.

use std::collections::BTreeMap;

use nodesync_base::codec::byte_form;
use nodesync_base::types::{KeyState, NodeId, Predecessor, RequestId, Version, WatchId};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The number of proposals that are kept of each node. It decides results, so it is a part of the
/// log's format.
const WINDOW: u64 = 256;

/// The number of WATCHes that are kept of each node. It is a part of the format too.
const WATCHES: usize = 128;

/// How the latest proposals of all nodes have ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Completions(BTreeMap<NodeId, NodeCompletions>);

/// How the proposals of one node have ended since its latest boot.
#[derive(Clone, Debug, Default)]
struct NodeCompletions {
    boot: u64,
    /// Indexed by the proposal's number modulo [`WINDOW`].
    ring: Vec<Option<Completion>>,
    /// Oldest first.
    watches: Vec<(WatchId, Vec<KeyState>)>,
}

/// The end of one proposal.
#[derive(Clone, Copy, Debug)]
struct Completion {
    seq: u64,
    /// The version of its last writes.
    version: Version,
    /// The [`bit`] of each incomplete part.
    incomplete: u64,
}

byte_form!(Completions(BTreeMap<NodeId, NodeCompletions>));
byte_form!(struct NodeCompletions { boot, ring, watches });
byte_form!(struct Completion { seq, version, incomplete });

/// Parts beyond 64 share their bits, so an incomplete one makes a few others look incomplete.
fn bit(part: u32) -> u64 {
    1 << (part % u64::BITS)
}

impl Completions {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The most bytes of the byte form. No item takes more bytes encoded than in memory.
    pub fn encoded_len_max(&self) -> u64 {
        let mut bytes = 0;
        for node in self.0.values() {
            bytes +=
                size_of_val(node) + size_of_val(&node.ring[..]) + size_of_val(&node.watches[..]);
            bytes += node.watches.iter().map(|(_, states)| size_of_val(&states[..])).sum::<usize>();
        }
        bytes as u64
    }

    /// Records the end of a proposal that the table of requests has admitted.
    pub fn insert(&mut self, id: RequestId, version: Version, parts: EntryParts) {
        debug_assert!(!parts.is_interrupted, "the last part has ended");
        let node = self.of_proposer(id);
        let at = (id.seq % WINDOW) as usize;
        if node.ring.len() <= at {
            node.ring.resize(at + 1, None);
        }
        node.ring[at] = Some(Completion { seq: id.seq, version, incomplete: parts.incomplete });
    }

    fn of_proposer(&mut self, id: RequestId) -> &mut NodeCompletions {
        let node = self.0.entry(id.node).or_default();
        if node.boot != id.boot {
            *node = NodeCompletions { boot: id.boot, ..NodeCompletions::default() };
        }
        node
    }

    /// Records the states that a WATCH in this proposal has found.
    pub fn insert_watch(&mut self, id: RequestId, watch: WatchId, states: Vec<KeyState>) {
        let watches = &mut self.of_proposer(id).watches;
        if watches.len() >= WATCHES {
            watches.remove(0);
        }
        watches.push((watch, states));
    }

    /// The state of the nth key of an earlier WATCH of this proposal's process.
    pub fn watched(&self, id: RequestId, watch: WatchId, nth: u32) -> Option<KeyState> {
        let node = self.0.get(&id.node).filter(|node| node.boot == id.boot)?;
        let (_, states) = node.watches.iter().rfind(|(known, _)| *known == watch)?;
        states.get(nth as usize).copied()
    }

    fn get(&self, id: RequestId) -> Option<Completion> {
        let node = self.0.get(&id.node).filter(|node| node.boot == id.boot)?;
        node.ring.get((id.seq % WINDOW) as usize)?.filter(|it| it.seq == id.seq)
    }
}

/// The ends of the latest proposals, for all threads. No other lock is taken under its lock.
#[derive(Default)]
pub struct SharedCompletions(RwLock<Completions>);

impl SharedCompletions {
    #[inline]
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Completions> {
        self.0.read()
    }

    #[inline]
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Completions> {
        self.0.write()
    }

    /// True if the predecessor of the proposal `own` is known to be complete.
    pub(crate) fn is_complete(&self, own: RequestId, predecessor: Predecessor) -> bool {
        let ended = self.read().get(RequestId { seq: predecessor.seq, ..own });
        ended.is_some_and(|it| it.incomplete & bit(predecessor.part) == 0)
    }

    /// The version of a proposal's last writes, if all its parts are known to be complete.
    pub fn version_of(&self, id: RequestId) -> Option<Version> {
        self.read().get(id).filter(|it| it.incomplete == 0).map(|it| it.version)
    }

    /// Turns [`KeyState::WrittenBy`] a proposal into a version, once that proposal is complete.
    pub(crate) fn resolved(&self, state: KeyState) -> KeyState {
        let KeyState::WrittenBy(id, exists) = state else { return state };
        match self.version_of(id) {
            Some(version) if exists => KeyState::Present(version),
            Some(version) => KeyState::Absent(version),
            None => state,
        }
    }
}

/// The progress of the current entry through its parts.
///
/// Invariant: an interrupted part stays so until it ends. A client's later commands therefore never
/// overtake one that must be sent again.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EntryParts {
    ended: u32,
    /// The [`bit`] of each ended part that was interrupted.
    incomplete: u64,
    is_interrupted: bool,
}

impl EntryParts {
    /// True if the remaining commands of the current part must be sent back.
    #[inline]
    pub fn is_interrupted(&self) -> bool {
        self.is_interrupted
    }

    /// Notes that a command of the current part has not had its final outcome.
    pub fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// Ends the current part, and begins the next one.
    pub fn end(&mut self) {
        if self.is_interrupted {
            self.incomplete |= bit(self.ended);
        }
        self.is_interrupted = false;
        self.ended += 1;
    }
}
