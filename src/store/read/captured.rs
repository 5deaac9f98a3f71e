//! A command with the records that it has found at one point in time.
//!
//! A record never changes while it is shared: a writer copies the pages that it edits. So a
//! captured read can run later, on any thread and without a lock, and has the same outcome.

use std::cell::Cell;
use std::sync::Arc;

use nodesync_base::codec::Reader;
use nodesync_base::types::{
    Database, EvictionPolicy, Failure, Outcome, Record, UnixTime, Value, WorkingMemory, huge_loads,
};
use nodesync_base::values::cold;
use nodesync_commands::{
    Command, Find, Headroom, MGet, Ran, Records, may_have_links, unless_expired,
};

use crate::Store;
use crate::records::entropy::random;
use crate::records::loaded_values::LoadedValue;
use crate::records::map::Map;
use crate::records::view::View;

/// A command with the records of its keys. A key without a record did not exist.
#[derive(Debug)]
pub struct CapturedCommand {
    encoded: Vec<u8>,
    /// A share of each record, once, in the order in which the command has named them.
    shares: Vec<Value>,
    now: UnixTime,
    time_of_fields: UnixTime,
}

/// Collects the records of a [`CapturedCommand`].
#[derive(Default)]
pub(crate) struct Capture {
    by_key: Map,
    shares: Vec<Value>,
}

impl Capture {
    pub fn add(&mut self, record: Option<Record>) {
        if let Some(record) = record.filter(|it| !self.by_key.contains(it.key())) {
            self.shares.push(record.share_key());
            self.by_key.put(record);
        }
    }

    /// Joins the records with their command, which runs at these times.
    pub fn finish(
        self,
        command: &Command<'_>,
        now: UnixTime,
        time_of_fields: UnixTime,
    ) -> CapturedCommand {
        CapturedCommand { encoded: command.to_vec(), shares: self.shares, now, time_of_fields }
    }
}

impl View<'_> {
    /// Captures the keys that a command names. It reads no disk.
    pub fn capture(&self, command: &Command<'_>) -> CapturedCommand {
        self.capture_with(command, &[])
    }

    fn capture_with(&self, command: &Command<'_>, linked: &[Vec<u8>]) -> CapturedCommand {
        let mut keys = Vec::new();
        command.for_each_key(&mut |key| keys.push(key));
        let keys: Vec<&[u8]> = keys.into_iter().chain(linked.iter().map(Vec::as_slice)).collect();
        let mut found = Capture::default();
        let mut time_of_fields = None;
        self.see_all_stored(&keys, |record| {
            // Under the locks of the slots, so that the time belongs to the records.
            time_of_fields.get_or_insert_with(|| self.time_of_fields());
            found.add(record.cloned());
        });
        found.finish(command, self.now(), time_of_fields.unwrap_or_default())
    }

    /// Captures the named keys of a command and those that they link to. It loads the stubs of the
    /// named series, which hold the links.
    pub(super) fn capture_linked(&self, command: &Command<'_>) -> CapturedCommand {
        let mut linked = Vec::new();
        // While these exist, a stub is loaded only once.
        let mut values = Vec::new();
        // The second pass is the last one, unless a rule or a name has just changed.
        loop {
            let mut captured = self.capture_with(command, &linked);
            for share in &mut captured.shares {
                if share.record().is_stub() && may_have_links(share.record()) {
                    let value = self.store.loaded.entry(share.record());
                    *share = value.get(self.store).unwrap_or_else(|it| cold::raise(it)).share_key();
                    values.push(value);
                }
            }
            let needed = command.linked_keys(captured.now, &mut |key| {
                captured.records().find(|it| it.key() == key && may_have_links(it)).cloned()
            });
            if needed == linked {
                return captured;
            }
            linked = needed;
        }
    }
}

impl CapturedCommand {
    pub(crate) fn command(&self) -> Command<'_> {
        Command::decode(&mut Reader::new(&self.encoded)).expect("it was encoded")
    }

    /// The time at which the command runs.
    pub(crate) fn now(&self) -> UnixTime {
        self.now
    }

    pub(crate) fn shares(&self) -> &[Value] {
        &self.shares
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &Record> {
        self.shares.iter().map(Value::record)
    }

    /// The records whose whole values are on the disk.
    pub(crate) fn stubs(&self) -> impl Iterator<Item = &Record> {
        self.records().filter(|record| record.is_stub())
    }

    /// The memory of the whole values that the command must load.
    pub(super) fn load_bytes(&self) -> usize {
        self.stubs().filter(|stub| huge_loads::get(stub).is_none()).map(Record::value_weight).sum()
    }

    /// True if the read needs more than `bytes_max` of whole values at once. One value can always
    /// be read: it was in memory when it was written.
    pub(super) fn loads_more_than(&self, bytes_max: usize) -> bool {
        let bytes_max = self.stubs().map(Record::value_weight).fold(bytes_max, usize::max);
        self.load_bytes() > bytes_max && needs_all_at_once(&self.command())
    }

    /// About its memory without the records.
    pub(super) fn own_bytes(&self) -> usize {
        self.encoded.len() + size_of_val(&self.shares[..])
    }

    /// True if the command would find the same records now.
    pub fn is_current(&self, view: &View<'_>) -> bool {
        let command = self.command();
        // Its links may be on the disk.
        if command.follows_links() {
            return false;
        }
        let current = view.capture(&command);
        // While a record is shared, no other one can get its address.
        let are_same =
            self.records().map(Record::address).eq(current.records().map(Record::address));
        let has_expired =
            |it: &Record| it.first_deadline().is_some_and(|at| at < current.time_of_fields);
        are_same
            && (self.time_of_fields == current.time_of_fields || !self.records().any(has_expired))
    }

    /// The same command with another form of each record.
    pub(super) fn with_records(&self, form: impl Fn(&Record) -> Record) -> CapturedCommand {
        let shares = self.records().map(|record| form(record).share_key()).collect();
        CapturedCommand { encoded: self.encoded.clone(), shares, ..*self }
    }

    /// Cuts an MGET into at most `parts_max` ones, whose values can be loaded side by side.
    pub(super) fn split(&self, parts_max: usize) -> Option<Vec<CapturedCommand>> {
        let Command::MGet(MGet { keys }) = self.command() else { return None };
        let by_key = self.by_key();
        // Each part would load its own copy of a key that is named twice.
        let loads = keys.iter().filter(|key| by_key.get(key).is_some_and(Record::is_stub)).count();
        if loads < 2 || loads > self.stubs().count() {
            return None;
        }
        let part = |keys: &[&[u8]]| {
            let mut found = Capture::default();
            keys.iter().for_each(|key| found.add(by_key.get(key).cloned()));
            found.finish(&MGet { keys: keys.to_vec() }.into(), self.now, self.time_of_fields)
        };
        Some(keys.chunks(keys.len().div_ceil(parts_max)).map(part).collect())
    }

    fn by_key(&self) -> Map {
        let mut by_key = Map::default();
        for record in self.records() {
            by_key.put(record.clone());
        }
        by_key
    }

    /// Runs the read. Its result may take the `reserved` memory, which is `None` for a read that
    /// cannot wait. A failed load is [raised](cold::raise).
    pub(super) fn evaluate(&self, store: &Store, reserved: Option<Headroom>) -> Outcome {
        let command = self.command();
        // While these exist, a key that is named twice is loaded once.
        let _values: Vec<_> = if needs_all_at_once(&command) || matches!(command, Command::MGet(_))
        {
            self.stubs().map(|stub| store.loaded.entry(stub)).collect()
        } else {
            Vec::new()
        };
        let by_key = self.by_key();
        command.read(&CapturedRecords {
            store,
            captured: self,
            by_key,
            reserved,
            latest: Cell::default(),
        })
    }

    /// Runs and times the read, and turns a failed load into its outcome.
    pub(super) fn run(&self, store: &Store, reserved: Option<Headroom>) -> Outcome {
        let command = self.command();
        let mut read = || {
            cold::catch(|| self.evaluate(store, reserved))
                .unwrap_or(Outcome::Failed(Failure::Unreadable))
        };
        if command.is_timed() { store.timer.time(&command, &mut read) } else { read() }
    }

    /// Runs a read that cannot wait for memory, because writes beside it are done.
    pub(crate) fn run_without_waiting(&self, store: &Store) -> Outcome {
        let memory = &store.memory;
        if self.loads_more_than(memory.entry_read_load_max()) {
            return Outcome::Failed(Failure::TooMuchToRead);
        }
        memory.bound_read(&mut || self.run(store, None))
    }
}

/// False for a read that needs its values only one after the other.
fn needs_all_at_once(command: &Command<'_>) -> bool {
    !matches!(command, Command::MGet(_) | Command::JsonMGet(_) | Command::Sort(_))
}

/// The keyspace as a captured command sees it.
struct CapturedRecords<'a> {
    store: &'a Store,
    captured: &'a CapturedCommand,
    by_key: Map,
    reserved: Option<Headroom>,
    /// The value of the latest load, because many commands look at a key twice in a row.
    latest: Cell<Option<Arc<LoadedValue>>>,
}

impl Records for CapturedRecords<'_> {
    fn now(&self) -> UnixTime {
        self.captured.now
    }

    fn time_of_fields(&self) -> UnixTime {
        self.captured.time_of_fields
    }

    fn find(&self, key: &[u8]) -> Option<Record> {
        let record = self.by_key.get(key)?;
        if !record.is_stub() {
            return Some(record.clone());
        }
        let value = self.store.loaded.entry(record);
        let loaded = value.get(self.store).unwrap_or_else(|failure| cold::raise(failure));
        loaded.copy_access_of(record);
        self.latest.set(Some(value));
        Some(loaded)
    }

    fn see<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T {
        see(self.find(key).as_ref())
    }

    fn see_all(&self, keys: &[&[u8]], mut see: impl FnMut(Option<&Record>)) {
        keys.iter().for_each(|key| see(self.find(key).as_ref()));
    }

    fn see_stored<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T {
        see(self.by_key.get(key))
    }

    fn see_all_stored(&self, keys: &[&[u8]], mut see: impl FnMut(Option<&Record>)) {
        keys.iter().for_each(|key| see(self.by_key.get(key)));
    }

    fn see_dependent(&self, _: &[u8], _: bool, read: &dyn Fn(Find<'_>) -> Ran) -> Ran {
        let time = self.time_of_fields();
        read(&mut |key, field| Ok(unless_expired(self.find(key).as_ref(), field, time)))
    }

    fn read_linked(&self, command: &Command<'_>) -> Ran {
        Ok(command.follow_links(&mut |step| step.read(self)))
    }

    fn scan(&self, _: &Command<'_>) -> Outcome {
        unreachable!("a read of all keys is never captured")
    }

    fn states(&self, _: &[&[u8]]) -> Outcome {
        unreachable!("WATCH is never captured")
    }

    fn random(&self) -> u64 {
        random()
    }

    fn headroom(&self) -> Headroom {
        self.reserved.unwrap_or_else(|| self.store.memory.measured_headroom())
    }

    fn reserved(&self) -> Headroom {
        self.reserved.unwrap_or(Headroom::UNLIMITED)
    }

    fn node_memory(&self) -> &Arc<WorkingMemory> {
        self.store.working_memory()
    }

    fn eviction_policy(&self, database: Database) -> EvictionPolicy {
        self.store.metadata.policies.of(database)
    }
}
