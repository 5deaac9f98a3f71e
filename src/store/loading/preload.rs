//! Loads the cold values of writes before the writer needs them.
//!
//! | who loads | when | a value cannot be read |
//! |---|---|---|
//! | the client's node | before it proposes | the client gets an error, and nothing is logged |
//! | each replica's readers | when the entry is appended, or replayed | nothing happens yet |
//! | the writer | before it changes anything | it is [blocked](crate::Blocked) until repair |
//!
//! `load_plan.rs` finds the loads, and this file runs them.

use std::ops::Range;
use std::sync::Arc;

use nodesync_base::types::{Database, Key, Record, UnixTime};
use nodesync_base::values::CollectionRef;
use nodesync_base::values::cold::{self, Address, Unreadable};
use nodesync_commands::{Command, Edit, Need};

use crate::Store;
use crate::records::loaded_values::LoadedValue;

/// The cold values of some commands. Those that were loaded stay in memory while this exists.
#[derive(Default)]
pub struct Loads {
    pub(crate) loads: Vec<Load>,
    pub(crate) bytes: u64,
    /// True if the commands may read further blocks, which only a rehearsal finds.
    pub(crate) is_partial: bool,
}

/// The reads of the disk for one key.
#[derive(Clone)]
pub(crate) struct Load {
    /// A stub's key, or a copy: a share of a collection would end its edits in place.
    pub key: Key,
    pub target: Target,
    /// The numbers of the commands that need it. A transaction counts as one.
    pub commands: Vec<Range<usize>>,
    /// True if it may scan for any time.
    pub is_long: bool,
}

#[derive(Clone)]
pub(crate) enum Target {
    /// The value of a stub, for a write.
    Value(Arc<LoadedValue>),
    /// The value of a stub, for a read among writes. That read reports a failure by itself.
    ValueToRead(Arc<LoadedValue>),
    /// The pages that this encoded command edits at this time. They stay in their tree.
    Pages(Arc<[u8]>, UnixTime),
    /// The pages that this encoded read among writes looks at. It reports a failure by itself.
    PagesToRead(Arc<[u8]>),
    /// The pages of this many fields that have expired at this time.
    ExpiredFields(usize, UnixTime),
    /// The pages of the next this many elements that the encoded command would consume.
    Consumed(Arc<[u8]>, usize),
    /// A block that has failed before, if the collection still needs it.
    Damaged(Address),
    /// All elements of a collection. Like the following targets, they are only checked.
    Elements,
    /// All stubs of a database.
    Database(Database),
    /// The values that the patterns of this encoded SORT name.
    Patterns(Arc<[u8]>),
}

impl Loads {
    /// The memory of the whole values that it loads.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// True if it may scan for any time.
    pub fn is_long(&self) -> bool {
        self.loads.iter().any(|load| load.is_long)
    }

    /// Divides the reads among at most this many jobs.
    pub fn split(mut self, jobs_max: usize) -> Vec<Loads> {
        let len = self.loads.len().div_ceil(jobs_max);
        let mut parts = Vec::new();
        while !self.loads.is_empty() {
            let loads = self.loads.drain(..len.min(self.loads.len())).collect();
            parts.push(Loads { loads, ..Loads::default() });
        }
        parts
    }

    /// Reads the disk. The writer finds the values for as long as the result exists, unless too
    /// many wait for it already.
    ///
    /// # Errors
    /// The numbers of the commands that need a damaged block. For the request of another group,
    /// these are the commands inside it.
    pub fn run(self, store: &Store) -> Result<Loads, Vec<Range<usize>>> {
        let mut failed = Vec::new();
        for load in self.loads.iter().filter(|load| load.run(store).is_err()) {
            failed.extend_from_slice(&load.commands);
        }
        if !failed.is_empty() {
            // Set the flag now: repair would set it only at its next step.
            store.damage.set_damaged(true);
            return Err(failed);
        }
        Ok(if store.loaded.bytes() > store.memory.waiting_bytes_max() {
            Loads::default()
        } else {
            self
        })
    }

    /// Reads the disk, and returns the keys for which that has failed.
    pub(crate) fn unreadable_keys(&self, store: &Store) -> Vec<Key> {
        let mut keys: Vec<Key> = Vec::new();
        for load in &self.loads {
            if !keys.contains(&load.key) && load.run(store).is_err() {
                keys.push(load.key[..].into());
            }
        }
        keys
    }
}

impl std::fmt::Debug for Loads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Loads").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

impl Load {
    /// False if another thread has done it, or is doing it.
    pub fn is_missing(&self) -> bool {
        if let Target::Value(value) = &self.target { value.is_missing() } else { true }
    }

    pub fn run(&self, store: &Store) -> Result<(), Unreadable> {
        match &self.target {
            Target::Value(value) => value.get(store).map(drop),
            Target::ValueToRead(value) => value.get(store).map(drop).or(Ok(())),
            Target::PagesToRead(read) => {
                let view = store.applied_view(store.time());
                Command::decode_all(read)
                    .flatten()
                    .for_each(|it| _ = view.within_headroom(&|view| view.read(&it)));
                Ok(())
            }
            Target::Database(database) => {
                let records =
                    store.applied_view(store.time()).live_records(*database, store.time());
                records.iter().try_for_each(|record| record.load().map(drop))
            }
            Target::Patterns(command) => cold::catch(|| check_patterns(store, command)),
            Target::Pages(..)
            | Target::Consumed(..)
            | Target::Damaged(_)
            | Target::ExpiredFields(..)
            | Target::Elements => cold::catch(|| self.load_pages(store)),
        }
    }

    fn load_pages(&self, store: &Store) {
        let record = store.stored(&self.key).filter(Record::is_partly_cold);
        let Some(held) = record.as_ref().and_then(Record::collection) else { return };
        match &self.target {
            Target::Pages(command, now) => self.edits(command, held, &mut |edit| {
                if edit.loaded_bytes_max(held) <= store.memory.load_max() {
                    edit.load(held, *now, store.working_memory());
                }
            }),
            Target::Consumed(command, count) => self.edits(command, held, &mut |edit| {
                if let Some(next) = edit.next_consumed(held, *count)
                    && !held.load(next.clone())
                {
                    held.from(next.start).take(next.len()).for_each(|_| ());
                }
            }),
            Target::ExpiredFields(count, now) => {
                for (name, _) in held.deadlines_from(0).take(held.expired(now.0).min(*count)) {
                    held.has(name);
                }
            }
            Target::Damaged(address) => held.cold_blocks(&mut |block| {
                if block.address == *address
                    && let Err(failure) = block.check()
                {
                    cold::raise(failure);
                }
            }),
            _ => held.windows(0..held.count(), false).for_each(drop),
        }
    }

    /// Shows the edits that an encoded command makes to the collection of its key.
    fn edits(&self, command: &[u8], held: CollectionRef<'_>, see: &mut dyn FnMut(&Edit<'_>)) {
        let Some(Ok(command)) = Command::decode_all(command).next() else { return };
        command.needs(&mut |key, need| {
            if let Need::Edit(edit) = need
                && *key == *self.key
                && edit.properties().kind == held.kind()
            {
                see(edit);
            }
        });
    }
}

/// Runs a SORT for its reads of the disk alone.
fn check_patterns(store: &Store, command: &[u8]) {
    let Some(Ok(Command::Sort(sort))) = Command::decode_all(command).next() else { return };
    let live = |key: &[u8]| store.stored(key).filter(|record| record.is_live(store.time()));
    // Only disk errors matter here. The command reports other failures when it is applied.
    let _ = sort
        .sorted(store.memory.measured_headroom(), &mut |key, _| Ok(live(key).map(Record::loaded)));
}
