//! The reads of an entry that need the disk. All clients would wait for the writer, so it only
//! captures their records. A reader thread evaluates each read when its reply is due.

use std::sync::{Arc, Weak};

use nodesync_base::codec::Reader;
use nodesync_base::types::{
    CapturedRead, DeferredRead, Failure, Outcome, Record, Rejected, UnixTime, Value,
};
use nodesync_base::values::cold;
use nodesync_commands::{Command, Records, Sort};

use super::cold_strings::{Form, capture};
use crate::Store;
use crate::accounting::keyspace::Accounting;
use crate::apply::batch::Batch;
use crate::apply::purpose::Purpose;
use crate::records::map::Map;
use crate::records::stage::Stage;

/// A read of an entry may always load this many bytes. Unlike other reads it cannot wait for them.
const LOAD_BYTES_MIN: usize = 8 << 20;

/// A command with the records that it has found at one point in time.
#[derive(Debug)]
pub(crate) struct CapturedCommand {
    store: Weak<Store>,
    encoded: Vec<u8>,
    /// A share of each record, in the order in which the command has named them.
    records: Vec<Value>,
    pub now: UnixTime,
    time_of_fields: UnixTime,
}

/// Collects records, each once.
#[derive(Default)]
pub(crate) struct Capture {
    seen: Map,
    records: Vec<Value>,
}

impl Capture {
    pub fn add(&mut self, record: Option<Record>) {
        if let Some(record) = record.filter(|it| !self.seen.contains(it.key())) {
            self.records.push(record.share_key());
            self.seen.put(record);
        }
    }

    /// Joins the records with their command, which runs at the times of this accounting.
    pub fn finish(
        self,
        store: &Store,
        accounting: &Accounting,
        command: &Command<'_>,
    ) -> CapturedCommand {
        CapturedCommand {
            store: store.this.clone(),
            encoded: command.to_vec(),
            records: self.records,
            now: accounting.time(),
            time_of_fields: accounting.time_of_fields(),
        }
    }
}

impl Batch<'_> {
    /// Runs a read of an entry, or defers it. No other replica depends on its outcome, so a value
    /// that is damaged or too large fails the command, and does not block the entry.
    #[inline(never)]
    pub(crate) fn read_cold(&self, command: &Command<'_>) -> Outcome {
        let outcome = self.store.bounded(&mut || self.read_or_defer(command));
        // A value that looks shared would not count against the budget of replies.
        self.last_loaded.set(None);
        outcome
    }

    fn read_or_defer(&self, command: &Command<'_>) -> Outcome {
        let string = |key: &[u8]| capture(self.live(key).as_ref());
        match command {
            // The node acts on these outcomes: it keeps the states, or lets the client block.
            Command::Watch(_) => command.read(self),
            Command::XRead(_) if self.stage.is_none() => command.read(self),
            // Many replies must not keep values in memory that the store demotes meanwhile.
            Command::Get(get)
                if self.replies.shared_bytes()
                    > LOAD_BYTES_MIN.max(self.store.read_load_max() / 4)
                    && let Some(held) = self.live(get.key).filter(Record::is_text) =>
            {
                self.store.strings_outcome(Form::Single, vec![capture(Some(&held.for_long_hold()))])
            }
            _ if let Some(outcome) = cold::without_reads(|| command.read(self)) => outcome,
            Command::Get(get) if let Some(string) = string(get.key) => {
                self.store.strings_outcome(Form::Single, vec![Some(string)])
            }
            Command::MGet(mget) => {
                let strings = mget.keys.iter().map(|key| string(key)).collect();
                self.store.strings_outcome(Form::List, strings)
            }
            _ => {
                let mut found = Capture::default();
                command.for_each_key(&mut |key| found.add(self.live(key)));
                self.linked_keys(command).iter().for_each(|key| found.add(self.live(key)));
                if let Command::Sort(sort) = command
                    && sort.has_patterns()
                    && self.capture_patterns(sort, &mut found).is_err()
                {
                    return command.read(self);
                }
                let captured = found.finish(self.store, self.accounting, command);
                Outcome::Deferred(DeferredRead(Arc::new(captured)))
            }
        }
    }

    /// Captures the keys that the patterns of a SORT may name. That needs its elements, which were
    /// preloaded as a rule, but no value of those keys.
    fn capture_patterns(&self, sort: &Sort<'_>, found: &mut Capture) -> Result<(), Failure> {
        let mut sort = sort.clone();
        // Without their weights, any of the elements may be within the limit.
        if sort.options.by.is_some() && !sort.options.keeps_order() {
            sort.options.limit = Default::default();
        }
        let sorted = sort.sorted(Records::headroom(self), &mut |key, _| {
            found.add(self.live(key));
            Ok(if key == sort.key { self.find(key) } else { None })
        });
        sorted.map(drop)
    }
}

impl Store {
    /// Runs a read that cannot wait for memory, and turns a failed load into its outcome.
    fn bounded(&self, read: &mut dyn FnMut() -> Outcome) -> Outcome {
        match cold::catch(|| cold::within(self.entry_read_load_max(), read)) {
            Ok(outcome) => outcome.unwrap_or(Outcome::Failed(Failure::TooMuchToRead)),
            Err(_) => Outcome::Failed(Failure::Unreadable),
        }
    }

    fn entry_read_load_max(&self) -> usize {
        self.read_load_max().max(LOAD_BYTES_MIN)
    }

    /// The stored record that has taken the place of a cold one, with the same value.
    pub(crate) fn healed(&self, captured: &Record) -> Option<Record> {
        let is_other_form =
            |it: &Record| it.address() != captured.address() && it.is_same(captured);
        self.stored(captured.key()).filter(|it| captured.is_cold() && is_other_form(it))
    }
}

impl CapturedCommand {
    pub fn command(&self) -> Command<'_> {
        Command::decode(&mut Reader::new(&self.encoded)).expect("it was encoded")
    }

    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().map(Value::record)
    }

    fn stub_weights(&self) -> impl Iterator<Item = usize> {
        self.records().filter(|record| record.is_stub()).map(Record::value_weight)
    }

    /// Runs the read on a stage of its own, with the form of each record that `form` returns.
    pub fn read(&self, store: &Store, form: &dyn Fn(&Record) -> Record) -> Outcome {
        let command = self.command();
        let (mut stage, mut accounting) = (Box::new(Stage::cleared()), Accounting::default());
        (accounting.totals.time, accounting.log_time) = (self.now, Some(self.time_of_fields));
        // While these exist, a key that is named twice is loaded once.
        let (mut values, is_all_at_once) = (Vec::new(), needs_all_at_once(&command));
        for record in self.records().map(form) {
            if is_all_at_once && record.is_stub() {
                values.push(store.loaded.entry(&record));
            }
            stage.put(record);
        }
        if values.len() > 1 && self.stub_weights().sum::<usize>() > store.entry_read_load_max() {
            return Outcome::Failed(Failure::TooMuchToRead);
        }
        let mut batch =
            Batch::new(store, &mut accounting, Purpose::Evaluate { lists_overlay: false });
        batch.stage = Some(stage);
        store.bounded(&mut || command.read(&batch))
    }
}

/// False for a read that needs its values only one after the other.
pub(crate) fn needs_all_at_once(command: &Command<'_>) -> bool {
    !matches!(command, Command::MGet(_) | Command::JsonMGet(_) | Command::Sort(_))
}

impl CapturedRead for CapturedCommand {
    fn outcome(&self) -> Outcome {
        let Some(store) = self.store.upgrade() else { return Rejected::Stopping.into() };
        let outcome = self.read(&store, &Record::clone);
        if outcome.has_unreadable() && self.records().any(|it| store.healed(it).is_some()) {
            return self.read(&store, &|it| store.healed(it).unwrap_or_else(|| it.clone()));
        }
        outcome
    }

    fn known_len(&self) -> usize {
        0
    }

    fn load_bytes(&self) -> usize {
        let bytes_max = self.store.upgrade().map_or(0, |store| store.entry_read_load_max());
        self.stub_weights().sum::<usize>().min(self.stub_weights().fold(bytes_max, usize::max))
    }

    fn own_bytes(&self) -> usize {
        self.encoded.len() + size_of_val(&self.records[..])
    }

    fn is_long(&self) -> bool {
        self.command().may_take_long()
    }

    fn for_each_share(&self, visit: &mut dyn FnMut(&Value)) {
        self.records.iter().for_each(visit);
    }
}
