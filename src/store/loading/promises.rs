//! The entries that this node has promised not to run, because no member could read their values.
//!
//! An entry is *void* once all members have promised that (`repair/ballot.rs`). It stays in their
//! logs as it is, and each reader of a log replaces it by one that does nothing.

use std::io::{self, ErrorKind};

use nodesync_base::codec::byte_form;
use nodesync_base::types::{Entry, Index, Payload, Predecessor};
use nodesync_commands::{After, Boundary, Command};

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

impl Promises {
    /// The promise for an entry.
    pub fn get(&self, index: Index) -> Option<Promise> {
        self.0.get(self.position(index)).copied().filter(|it| it.index == index)
    }

    fn position(&self, index: Index) -> usize {
        self.0.partition_point(|it| it.index < index)
    }

    /// Adds an undecided promise, unless the entry has one.
    pub(super) fn add(&mut self, index: Index, epoch: u64) {
        if self.get(index).is_none() {
            self.0.insert(self.position(index), Promise { index, epoch, is_void: false });
        }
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
        // Each part depends on its own proposal, which cannot be complete yet, and so is skipped.
        let predecessor = Predecessor { seq: proposal.id.seq, part: 0 };
        let mut part = Command::After(After { predecessor }).to_vec();
        part.extend_from_slice(Boundary::ENCODED);
        proposal.commands = part.repeat(u64::BITS as usize).into();
    }
    entry
}
