//! The reads of one call, at a member of the group that has their keys.
//!
//! Resident values are read while the layout and the locks are held. The writer would wait for
//! those, so a read that needs the disk checks both before and after it instead.

use nodesync_base::types::groups::Layout;
use nodesync_base::types::{Failure, Outcome, Rejected, UnixTime, Unknown};
use nodesync_base::values::cold;
use nodesync_commands::Command;
use nodesync_store::slot::slot_number;
use nodesync_store::{Locks, ReadSet, ServedSizes, Store, Verdict, View, verdict};

use super::message::Body;
use crate::write_chunks::{CHUNK_WORK_MAX, work_done};

/// From this many bytes of outcomes on, the other reads of a call are left to a later one.
const READ_BYTES: usize = 4 << 20;

/// What a read must see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// All that is committed, also by a transaction that this group has not finished.
    Strong,
    /// All that this member has applied.
    PastLocks,
    /// The same with this node's eventual writes.
    Eventual,
}

/// The encoded reads of a call, at a node whose clock shows `clock`.
pub(super) struct Reads<'a> {
    pub store: &'a Store,
    pub clock: UnixTime,
    pub commands: &'a [u8],
    pub reading: Reading,
}

impl Reads<'_> {
    /// The outcomes of the first reads. `None` if one of them needs the disk.
    pub fn without_disk(&self) -> Option<Body> {
        let (store, view) = (self.store, self.view());
        let Some(layout) = store.hold_layout() else {
            return Some(Body::Unserved(Rejected::Loading.into()));
        };
        let locks = (self.reading == Reading::Strong).then(|| store.hold_locks());
        store.prefetch_commands([self.commands]);
        let mut read = |command: &Command<'_>| {
            refusal(&layout, locks.as_deref(), command).or_else(|| {
                let read = || self.finish(&view, command, view.read(command));
                if !command.follows_links() {
                    return read();
                }
                let is_locked =
                    |key: &[u8]| locks.as_ref().is_some_and(|it| !it.queue(key).is_empty());
                self.read_linked(command, &layout, &is_locked, &read)
            })
        };
        cold::without_reads(|| self.collect(&mut read))
    }

    /// The outcomes of the first reads, on a thread that may wait.
    pub fn with_disk(&self) -> Body {
        self.collect(&mut |command| self.read_cold(command))
    }

    fn view(&self) -> View<'_> {
        self.store.view(self.reading == Reading::Eventual, self.clock)
    }

    /// Goes on with the `first` outcome of a read. `None` if it must wait for working memory.
    fn finish(&self, view: &View<'_>, command: &Command<'_>, first: Outcome) -> Option<Outcome> {
        let outcome = view.read_large(command, first).ok()?;
        if self.store.tracks_access() && !cold::has_declined() {
            self.store.note_access(command, self.clock);
        }
        Some(outcome)
    }

    /// Runs a read that follows links, unless one leads to a key that is elsewhere or locked.
    fn read_linked(
        &self,
        command: &Command<'_>,
        layout: &Layout,
        is_locked: &dyn Fn(&[u8]) -> bool,
        read: &dyn Fn() -> Option<Outcome>,
    ) -> Option<Outcome> {
        let is_usable = |key: &Vec<u8>| layout.serves(slot_number(key)) && !is_locked(key);
        let refusal = || match cold::catch(|| self.store.linked_keys(command)) {
            Ok(keys) if keys.iter().all(is_usable) => None,
            Ok(_) => Some(Outcome::Elsewhere([].into())),
            Err(_) => Some(Outcome::Failed(Failure::Unreadable)),
        };
        // Afterwards too: the decider of a transaction changes a link without locking its key.
        refusal().or_else(|| read().map(|outcome| refusal().unwrap_or(outcome)))
    }

    fn read_cold(&self, command: &Command<'_>) -> Option<Outcome> {
        let (store, view) = (self.store, self.view());
        let layout = store.layout()?;
        let locks = (self.reading == Reading::Strong).then(|| store.hold_locks());
        if let Some(refusal) = refusal(&layout, locks.as_deref(), command) {
            return Some(refusal);
        }
        let (before, locks_revision) = (view.read_set(command), store.locks_revision());
        drop(locks);

        if command.follows_links() {
            let is_locked = |key: &[u8]| self.reading == Reading::Strong && store.is_locked(key);
            let read = || self.load(command, &before);
            let outcome = self.read_linked(command, &layout, &is_locked, &read)?;
            let was_still =
                store.locks_revision() == locks_revision && store.layout()?.owners == layout.owners;
            return Some(if was_still { outcome } else { Outcome::Elsewhere([].into()) });
        }

        let mut slots = Vec::new();
        command.for_each_key(&mut |key| slots.push(slot_number(key)));
        let is_one_key = slots.len() == 1 && !command.concerns_all_keys();
        let outcome = self.load(command, &before)?;

        // A slot with the same epoch has had its records here all the time.
        let after = store.layout()?;
        let has_stayed = if command.concerns_all_keys() {
            after.owners == layout.owners
        } else {
            slots.iter().all(|slot| after.owners.get(*slot) == layout.owners.get(*slot))
        };
        // A transaction may have locked one key and committed elsewhere, before another key was
        // written. The read must not show that write without the transaction.
        let is_atomic = is_one_key
            || self.reading != Reading::Strong
            || store.locks_revision() == locks_revision
            || before.is_current(&view, command);
        Some(if has_stayed && is_atomic { outcome } else { Outcome::Elsewhere([].into()) })
    }

    /// Loads the values of a read, and runs it. `None` if it must wait for working memory.
    fn load(&self, command: &Command<'_>, before: &ReadSet) -> Option<Outcome> {
        let (view, memory) = (self.view(), self.store.working_memory());
        if let Some(deferred) = view.defer_long_mget(command) {
            return self.finish(&view, command, deferred);
        }
        if before.is_too_much(self.store, command) {
            return Some(Outcome::Failed(Failure::TooMuchToRead));
        }
        let _reserved = match before.loaded_bytes() {
            bytes if bytes <= memory.small_bytes() => None,
            bytes => Some(memory.reserve(bytes.min(memory.nearly_all()))?),
        };
        self.finish(&view, command, view.read_bounded(command))
    }

    fn collect(&self, read: &mut dyn FnMut(&Command<'_>) -> Option<Outcome>) -> Body {
        let copy_revision = self.store.copy_revision();
        let (mut outcomes, mut weight, mut work) = (Vec::new(), 0, 0);
        for command in Command::decode_all(self.commands).map_while(Result::ok) {
            if command.is_write() {
                return Body::Refused("a write is no read".into());
            }
            let outcome = match read(&command) {
                Some(outcome) => outcome,
                // The caller asks again, after a pause.
                None if outcomes.is_empty() => return Body::Unserved(Unknown::Dropped.into()),
                None => break,
            };
            weight += outcome.quick_weight();
            if command.may_take_long() {
                work += work_done(&command, &outcome, ServedSizes(Some(self.store)));
            }
            outcomes.push(outcome);
            if weight >= READ_BYTES || work >= CHUNK_WORK_MAX || cold::has_declined() {
                break;
            }
        }
        if !self.store.was_whole_since(copy_revision) {
            outcomes.fill(Rejected::Copying.into());
        }
        Body::Outcomes(outcomes)
    }
}

/// The outcome of a read that this group does not do now.
fn refusal(layout: &Layout, locks: Option<&Locks>, command: &Command<'_>) -> Option<Outcome> {
    match verdict(layout, command) {
        Verdict::Here if !locks.is_some_and(|locks| locks.block(command)) => None,
        Verdict::Here | Verdict::Elsewhere => Some(Outcome::Elsewhere([].into())),
        Verdict::Refused(failure) => Some(Outcome::Failed(failure)),
    }
}
