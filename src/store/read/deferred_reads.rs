//! The reads of an entry that are slow, or need the disk. All clients would wait for the writer, so
//! it only captures their records. A reader thread evaluates each read when its reply is due.

use std::sync::{Arc, Weak};

use nodesync_base::types::{
    CapturedRead, DeferredRead, Failure, Outcome, Record, Rejected, ReplyBudget, Value,
};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Records, Scope, Sort};

use super::captured::{Capture, CapturedCommand};
use super::cold_strings::{Form, capture};
use super::task::{INLINE_WORK_MAX, needs_only_named_keys, read_work};
use crate::Store;
use crate::apply::batch::Batch;
use crate::apply::keyspace::BatchKeyspace;

/// A read of an entry may always load this many bytes. Unlike other reads it cannot wait for them.
const LOAD_BYTES_MIN: usize = 8 << 20;

impl Batch<'_> {
    /// Runs a read of an entry, or defers it. No other replica depends on its outcome, so a value
    /// that is damaged or too large fails the command, and does not block the entry.
    #[inline(never)]
    pub(crate) fn read_cold(&self, command: &Command<'_>) -> Outcome {
        let outcome = self
            .store
            .memory
            .bound_read(&mut || EntryReads::new(&self.keys).read_or_defer(command));
        // A value that looks shared would not count against the budget of replies.
        self.keys.forget_loaded();
        outcome
    }

    /// The deferred outcome of a slow read. `None` if the read must run now.
    #[inline(never)]
    pub(crate) fn defer_slow(&mut self, command: &Command<'_>) -> Option<Outcome> {
        // The outcome of XREAD decides whether its client blocks.
        let is_capturable = needs_only_named_keys(command) || command.follows_links();
        if !is_capturable || matches!(command, Command::XRead(_)) {
            return None;
        }
        // The estimate may need a cold value. Then the read is deferred for that reason.
        let work = cold::without_reads(|| read_work(command, &self.keys))?;
        if work <= INLINE_WORK_MAX || !self.keys.replies.try_defer(work) {
            return None;
        }
        let reads = EntryReads::new(&self.keys);
        let deferred =
            cold::without_reads(|| reads.deferred(command, reads.capture_keys(command)))?;
        // Without the memory to keep its records, the result itself may still fit.
        Some(self.keep_outcome(deferred)).filter(|outcome| *outcome != ReplyBudget::DROPPED)
    }
}

/// Runs the reads of an entry that need no disk, and captures the records of the others.
///
/// Invariant: a captured read sees the records of its position in the entry, whenever it runs.
struct EntryReads<'b> {
    store: &'b Store,
    keys: &'b BatchKeyspace<'b>,
}

impl<'b> EntryReads<'b> {
    fn new(keys: &'b BatchKeyspace<'b>) -> EntryReads<'b> {
        EntryReads { store: keys.store, keys }
    }

    fn read_or_defer(&self, command: &Command<'_>) -> Outcome {
        let string = |key: &[u8]| capture(self.keys.live(key).as_ref());
        match command {
            // The node acts on these outcomes: it keeps the states, or lets the client block.
            Command::Watch(_) => command.read(self.keys),
            Command::XRead(_) if self.keys.stage.is_none() => command.read(self.keys),
            // Many replies must not keep values in memory that the store demotes meanwhile.
            Command::Get(get)
                if self.keys.replies.shared_bytes()
                    > LOAD_BYTES_MIN.max(self.store.memory.read_load_max() / 4)
                    && let Some(held) = self.keys.live(get.key).filter(Record::is_text) =>
            {
                self.store.strings_outcome(Form::Single, vec![capture(Some(&held.for_long_hold()))])
            }
            _ if let Some(outcome) = cold::without_reads(|| command.read(self.keys)) => outcome,
            Command::Get(get) if let Some(string) = string(get.key) => {
                self.store.strings_outcome(Form::Single, vec![Some(string)])
            }
            Command::MGet(mget) => {
                let strings = mget.keys.iter().map(|key| string(key)).collect();
                self.store.strings_outcome(Form::List, strings)
            }
            // The names of all keys cannot be captured.
            _ if matches!(command.scope(), Scope::AllKeys(_))
                && !matches!(command, Command::Sort(_)) =>
            {
                command.read(self.keys)
            }
            _ => {
                let mut found = self.capture_keys(command);
                if let Command::Sort(sort) = command
                    && sort.has_patterns()
                    && self.capture_patterns(sort, &mut found).is_err()
                {
                    return command.read(self.keys);
                }
                self.deferred(command, found)
            }
        }
    }

    /// Captures the keys that a command names, and those that they link to.
    fn capture_keys(&self, command: &Command<'_>) -> Capture {
        let mut found = Capture::default();
        command.for_each_key(&mut |key| found.add(self.keys.live(key)));
        self.keys.linked_keys(command).iter().for_each(|key| found.add(self.keys.live(key)));
        found
    }

    fn deferred(&self, command: &Command<'_>, found: Capture) -> Outcome {
        let captured = found.finish(command, self.keys.now(), self.keys.time_of_fields());
        let read = EntryRead { store: self.store.this.clone(), captured };
        Outcome::Deferred(DeferredRead(Arc::new(read)))
    }

    /// Captures the keys that the patterns of a SORT may name. That needs its elements, which were
    /// preloaded as a rule, but no value of those keys.
    fn capture_patterns(&self, sort: &Sort<'_>, found: &mut Capture) -> Result<(), Failure> {
        let mut sort = sort.clone();
        // Without their weights, any of the elements may be within the limit.
        if sort.options.by.is_some() && !sort.options.keeps_order() {
            sort.options.limit = Default::default();
        }
        let sorted = sort.sorted(Records::headroom(self.keys), &mut |key, _| {
            found.add(self.keys.live(key));
            Ok(if key == sort.key { self.keys.find(key) } else { None })
        });
        sorted.map(drop)
    }
}

/// A read of an entry that is not evaluated yet.
struct EntryRead {
    store: Weak<Store>,
    captured: CapturedCommand,
}

impl CapturedRead for EntryRead {
    fn outcome(&self) -> Outcome {
        let Some(store) = self.store.upgrade() else { return Rejected::Stopping.into() };
        let outcome = self.captured.run_without_waiting(&store);
        // This read cannot begin anew, so it takes the records that a repair has brought since.
        if outcome.has_unreadable()
            && self.captured.records().any(|it| store.slots.healed(it).is_some())
        {
            let healed = self
                .captured
                .with_records(|it| store.slots.healed(it).unwrap_or_else(|| it.clone()));
            return healed.run_without_waiting(&store);
        }
        outcome
    }

    fn known_len(&self) -> usize {
        0
    }

    fn load_bytes(&self) -> usize {
        let bytes_max = self.store.upgrade().map_or(0, |store| store.memory.entry_read_load_max());
        let weights = || self.captured.stubs().map(Record::value_weight);
        weights().sum::<usize>().min(weights().fold(bytes_max, usize::max))
    }

    fn own_bytes(&self) -> usize {
        self.captured.own_bytes()
    }

    fn is_long(&self) -> bool {
        self.captured.command().may_take_long()
    }

    fn for_each_share(&self, visit: &mut dyn FnMut(&Value)) {
        self.captured.shares().iter().for_each(visit);
    }
}
