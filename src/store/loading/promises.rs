//! The entries that this node has promised not to run, because no member could read their values.
//!
//! An entry is *void* once all members have promised that (`repair/ballot.rs`). It stays in their
//! logs as it is, and each reader of a log replaces it by one that does nothing.

use std::io::{self, ErrorKind};

use nodesync_base::codec::byte_form;
use nodesync_base::types::{Entry, Index, Payload, Predecessor};
use nodesync_commands::{After, Boundary, Command};

use crate::Store;

/// Beyond this number, promises that a snapshot covers are forgotten.
const PROMISES_MAX: usize = 1_000;

/// The promise not to run an entry. It is never taken back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    /// The entry.
    pub index: Index,
    /// The epoch of the members that must all promise it.
    pub epoch: u64,
    /// True if they are known to have done so.
    pub is_void: bool,
}

/// The promises of one node, in the order of their entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promises(Vec<Promise>);

byte_form!(struct Promise { index, epoch, is_void });
byte_form!(Promises(Vec<Promise>));

/// The promises of a running node.
#[derive(Default)]
pub(crate) struct Fence {
    promises: Promises,
    /// The entries up to this one may have left the node unapplied, so they get no new promise.
    released: Index,
}

impl Promises {
    /// The promise for an entry.
    pub fn get(&self, index: Index) -> Option<Promise> {
        self.0.get(self.position(index)).copied().filter(|it| it.index == index)
    }

    fn position(&self, index: Index) -> usize {
        self.0.partition_point(|it| it.index < index)
    }

    /// The latest promised entry, or 0.
    pub fn last_index(&self) -> Index {
        self.0.last().map_or(0, |it| it.index)
    }

    /// Only those of void entries.
    pub fn decided(mut self) -> Promises {
        self.0.retain(|it| it.is_void);
        self
    }

    /// Notes that a promised entry is void. The node's log builds on the index `snapshot`.
    pub fn set_void(&mut self, index: Index, snapshot: Index) {
        self.0.iter_mut().for_each(|it| it.is_void |= it.index == index);
        if self.0.len() > PROMISES_MAX && self.0[1].index < snapshot {
            self.0.remove(0);
            // An undecided promise hides all earlier entries from the readers of the log.
            self.0[0].is_void = false;
        }
    }

    /// The entry, or its replacement if it is void.
    pub fn effective(&self, entry: Entry) -> Entry {
        if self.get(entry.index).is_some_and(|it| it.is_void) { voided(&entry) } else { entry }
    }

    /// Replaces the void ones among successive entries, and drops all from an undecided one on.
    ///
    /// # Errors
    /// `NotFound` if the node has `passed` an undecided entry at or after the first one. A peer's
    /// state has brought it there, so it never learns whether that entry has run.
    pub fn amend(&self, mut entries: Vec<Entry>, passed: Index) -> io::Result<Vec<Entry>> {
        let Some(first) = entries.first().map(|entry| entry.index) else { return Ok(entries) };
        for &Promise { index, is_void, .. } in &self.0[self.position(first)..] {
            let at = (index - first) as usize;
            if !is_void && index <= passed {
                let text = format!("this node does not know whether entry {index} is void");
                return Err(io::Error::new(ErrorKind::NotFound, text));
            } else if !is_void {
                entries.truncate(at);
            } else if let Some(entry) = entries.get_mut(at) {
                *entry = voided(entry);
            }
        }
        Ok(entries)
    }
}

/// The entry that takes the place of a void one. It uses up the id of the proposal, and leaves each
/// of its parts incomplete (`proposals/completions.rs`), so that no successor runs without it.
pub(crate) fn voided(entry: &Entry) -> Entry {
    let mut entry = entry.clone();
    if let Payload::Batch { proposal, .. } = &mut entry.payload {
        // No proposal is complete before it has run.
        let predecessor = Predecessor { seq: proposal.id.seq, part: 0 };
        let mut part = Command::After(After { predecessor }).to_vec();
        part.extend_from_slice(Boundary::ENCODED);
        proposal.commands = part.repeat(u64::BITS as usize).into();
    }
    entry
}

impl Store {
    /// Takes the promises of a directory whose log ends at `last`, before any entry is applied.
    pub fn resume_promises(&self, promises: Promises, last: Index) {
        // The writer looks for promises only on its path for cold values.
        if promises.last_index() > self.applied() {
            self.expect_cold();
        }
        *self.fence.write() = Fence { promises, released: last };
    }

    /// All promises of this node.
    pub fn promises(&self) -> Promises {
        self.fence.read().promises.clone()
    }

    /// Its promise for an entry.
    pub fn promise_for(&self, index: Index) -> Option<Promise> {
        self.fence.read().promises.get(index)
    }

    /// Takes its promises after [`Promises::set_void`]. Only one thread may change promises.
    pub fn set_promises(&self, promises: Promises) {
        self.fence.write().promises = promises;
    }

    /// True if the writer is blocked, and nothing of this entry has run or has left the node. With
    /// an `epoch` of the members, it then promises never to run the entry.
    pub fn try_promise(&self, index: Index, epoch: Option<u64>) -> bool {
        // The writer looks for a promise after it has taken the first of these locks to go on.
        let (blocked, mut fence) = (self.blocked.read(), self.fence.write());
        let may_promise = index > fence.released
            && blocked.as_ref().is_some_and(|it| it.index + u64::from(it.is_torn) <= index);
        if let Some(epoch) = epoch.filter(|_| may_promise && fence.promises.get(index).is_none()) {
            self.expect_cold();
            let at = fence.promises.position(index);
            fence.promises.0.insert(at, Promise { index, epoch, is_void: false });
        }
        may_promise
    }

    /// Prepares committed entries for a copy of the log. Those that may become void stay behind.
    ///
    /// # Errors
    /// Those of [`Promises::amend`].
    pub fn release_entries(&self, mut entries: Vec<Entry>) -> io::Result<Vec<Entry>> {
        let (applied, mut fence) = (self.applied(), self.fence.write());
        if self.has_cold() {
            let last = applied.max(fence.released);
            entries.truncate(entries.partition_point(|entry| entry.index <= last));
        }
        fence.released = fence.released.max(entries.last().map_or(0, |entry| entry.index));
        fence.promises.amend(entries, applied)
    }
}
