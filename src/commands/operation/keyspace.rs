//! What the store offers to operations: [`Records`] to those that read, [`Keyspace`] to those that
//! write.

use std::sync::Arc;

use nodesync_base::types::{
    Awaited, Database, EvictionPolicy, Failure, KeyType, Level, Outcome, Record, UnixTime, Value,
    Version, WorkingMemory,
};
use nodesync_base::values::{Collection, Kind, Listed};

use super::cost::{ELEMENT_WORK, Headroom, Size};
use super::delta::Delta;
use super::event::Event;
use super::modify::{Held, Propagation, typed};
use super::needs::KeyInfo;
use crate::{Command, Edit};

/// Finds the record of a key that exists, unless the given field of it has expired. An error ends
/// the command.
pub type Find<'f> = &'f mut dyn FnMut(&[u8], Option<&[u8]>) -> Result<Option<Record>, Failure>;

/// The records that an operation reads. A look-up loads a cold value, unless it says otherwise.
pub trait Records {
    /// Keys that expire before this time are gone.
    fn now(&self) -> UnixTime;

    /// Fields that expire before this time are gone. A reader beside the writer must ask while it
    /// sees the record, so that both are of one point in time.
    fn time_of_fields(&self) -> UnixTime;

    /// Calls `see` with the record of `key`, if the key exists. Writers may wait meanwhile, so long
    /// work needs [`Records::find`].
    fn see<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T;

    /// Calls `see` with the record of each key in turn, all of one point in time.
    fn see_all(&self, keys: &[&[u8]], see: impl FnMut(Option<&Record>));

    /// Like [`Records::see`], but the record may be a stub. Operations use [`Records::info`].
    fn see_stored<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T;

    /// Like [`Records::see_all`], but the records may be stubs.
    fn see_all_stored(&self, keys: &[&[u8]], see: impl FnMut(Option<&Record>));

    /// Loads a record from [`Records::see_stored`]. A reader beside the writer must override this,
    /// because the key may have changed since.
    fn load(&self, stored: Record) -> Option<Record> {
        if stored.is_stub() { self.find(stored.key()) } else { Some(stored) }
    }

    /// Calls `see` with the facts about a key, if it exists. Loads no value.
    fn info<T>(&self, key: &[u8], see: impl FnOnce(KeyInfo<'_>) -> T) -> Option<T> {
        self.see_stored(key, |held| held.map(KeyInfo).map(see))
    }

    /// True if a key exists. Loads no value.
    fn exists(&self, key: &[u8]) -> bool {
        self.info(key, |_| ()).is_some()
    }

    /// The size of a key's value, which is not loaded.
    fn value_size(&self, key: &[u8]) -> Size {
        self.info(key, |it| it.size()).unwrap_or_default()
    }

    /// Calls `read`, which learns its keys from values, with records of one point in time. It may
    /// be called twice. All keys are in the database of `first`, or with `in_one_slot` in its slot.
    fn see_dependent(
        &self,
        first: &[u8],
        in_one_slot: bool,
        read: &dyn Fn(Find<'_>) -> Result<Outcome, Failure>,
    ) -> Result<Outcome, Failure>;

    /// Runs the steps of a read that [follows links](Command::follow_links), on records of one
    /// point in time.
    fn read_linked(&self, command: &Command<'_>) -> Result<Outcome, Failure>;

    /// The outcome of a command that counts or goes through the names of a database.
    fn scan(&self, command: &Command<'_>) -> Outcome;

    /// The states of keys, for WATCH.
    fn states(&self, keys: &[&[u8]]) -> Outcome;

    /// A random number. It differs between replicas, so no write may use it.
    fn random(&self) -> u64;

    /// The memory that the result of a read may take.
    fn headroom(&self) -> Headroom;

    /// The [headroom](Records::headroom) of a read that can wait for more, and then run again.
    /// Only the process bounds the copies of any other read.
    fn reserved(&self) -> Headroom {
        Headroom::UNLIMITED
    }

    /// The memory of this node, for a [`ReplyOverdraft`](super::ReplyOverdraft).
    fn node_memory(&self) -> &Arc<WorkingMemory>;

    /// The eviction policy of a database.
    fn eviction_policy(&self, database: Database) -> EvictionPolicy;

    /// Counts work that a read has done. Only a transaction has a budget for it.
    fn count_read_work(&self, _work: u64) {}

    /// The record of a key that exists.
    fn find(&self, key: &[u8]) -> Option<Record> {
        self.see(key, |held| held.cloned())
    }

    /// The records of keys, all of one point in time.
    fn find_all(&self, keys: &[&[u8]]) -> Vec<Option<Record>> {
        let mut found = Vec::with_capacity(keys.len());
        self.see_all(keys, |held| found.push(held.cloned()));
        found
    }

    /// Calls `read` with the value of a key, which must have this type. Writers wait meanwhile,
    /// unless the work `is_bulk`.
    fn read_value<T: Listed>(
        &self,
        key: &[u8],
        is_bulk: bool,
        read: impl FnOnce(Option<&T>) -> Outcome,
    ) -> Result<Outcome, Failure> {
        let read = |held: Option<&Record>| typed(held).map(read);
        if is_bulk { read(self.find(key).as_ref()) } else { self.see(key, read) }
    }

    /// The record of a key that exists, which must hold a string.
    fn find_string(&self, key: &[u8]) -> Result<Option<Record>, Failure> {
        match self.find(key) {
            Some(held) if !held.is_text() => Err(Failure::WrongType),
            held => Ok(held),
        }
    }
}

/// The records that the one writer changes. Nothing else changes them while an operation runs.
pub trait Keyspace: Records {
    /// The version of new records.
    fn version(&self) -> Version;

    /// The id of the log that gives these versions.
    fn log_id(&self) -> u64;

    /// Puts a record. Returns the old one, which may be a stub, if the key existed.
    fn put(&mut self, event: Event, record: Record) -> Option<Record>;

    /// Puts a new [`Keyspace::string`], and drops the old value.
    fn overwrite(&mut self, event: Event, key: &[u8], value: &[u8], expiry: Option<UnixTime>);

    /// Puts records atomically. Returns how many of their keys existed.
    fn put_all(&mut self, event: Event, records: Vec<Record>) -> i64;

    /// True if a replica of Redis may get the next write, so that its [`Delta`] is worth making.
    fn wants_delta(&self) -> bool;

    /// Runs the puts that this delta describes.
    fn with_delta(&mut self, delta: Option<Delta>, put: impl FnOnce(&mut Self));

    /// Makes all changes of `work` atomic for every reader.
    fn atomically<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T;

    /// Changes one collection, in place if it is large. A missing key is an empty collection, and
    /// an empty collection is deleted.
    fn edit(&mut self, key: &[u8], edit: &Edit<'_>) -> Result<Outcome, Failure>;

    /// The same for the push of an element from a list. A long one is not copied.
    fn push_moved(
        &mut self,
        key: &[u8],
        push: &Edit<'_>,
        element: &Value,
    ) -> Result<Outcome, Failure>;

    /// Changes or creates the value of a key, which must have this type and keeps its expiry. A
    /// failure must leave the value unchanged.
    ///
    /// The value is changed in place while readers of its slot wait. If the work `is_bulk`, or if a
    /// snapshot, a reader or a transaction needs the old version, a clone is changed instead.
    fn modify<T: Listed>(
        &mut self,
        key: &[u8],
        is_bulk: bool,
        change: impl FnOnce(Held<'_, T>, &mut Propagation<'_>) -> Result<Outcome, Failure>,
    ) -> Result<Outcome, Failure>;

    /// Prepares the record of a string for a change: in a transaction, the new version of a long
    /// string shares its unchanged bytes with the old one.
    fn before_change(&mut self, held: Record) -> Record;

    /// [`Keyspace::admit_copy`] for a change in a clone of the value. It first waits for running
    /// snapshots if the copied pages may not fit. Without `is_exact`, more elements may change.
    fn admit_clone(&mut self, key: &[u8], elements: usize, is_exact: bool) -> Result<(), Failure>;

    /// Checks that a change of this many scattered elements may copy their pages of a key's value.
    /// It fails only in a run whose writes are not admitted yet.
    fn admit_copy(&mut self, key: &[u8], elements: usize) -> Result<(), Failure>;

    /// The bytes of a key's value that a change may copy, if it has yet to find its elements.
    fn copy_headroom(&mut self, key: &[u8]) -> Headroom;

    /// A record that shares the value of `held`. With `is_copy` the old record stays too.
    fn share(
        &mut self,
        held: Record,
        key: &[u8],
        expiry: Option<UnixTime>,
        is_copy: bool,
    ) -> Record;

    /// The feature level of the log at this entry.
    fn level(&self) -> Level;

    /// Deletes all keys of a database, or of all databases. `by` is the user, if it is known.
    fn flush(&mut self, database: Option<Database>, by: Option<&str>);

    /// Notes that this user's mass deletion has just deleted `keys` named keys.
    fn note_deleted_by(&mut self, user: &str, keys: u64);

    /// Exchanges the keys of two databases.
    fn swap(&mut self, one: Database, other: Database) -> Outcome;

    /// The memory that the result of a write may take.
    fn write_headroom(&self) -> Headroom;

    /// The memory that a write may take only while it runs, if no estimate bounds that.
    fn working_memory(&self) -> Headroom;

    /// Counts work that was done, so that a snapshot comes before a replay would take long. It also
    /// counts against a transaction's budget, so the figure must be the same on every replica.
    fn count_work(&self, work: u64);

    /// Counts the values in a document that a path has matched and changed. Each may copy a page in
    /// a transaction, and the command alone does not tell their number.
    fn count_matches(&mut self, count: u64);

    /// Counts the bytes of a value that was built, so that the writer frees as much as it builds.
    fn count_built(&mut self, bytes: u64);

    /// Notes what a pop has found, so that waiting clients at all nodes take turns. `attempts` has
    /// each key, what was awaited there, and true if the key has given elements.
    fn note_pop<'k>(
        &mut self,
        outcome: &Outcome,
        attempts: impl Iterator<Item = (&'k [u8], Awaited, bool)>,
    );

    /// The record of a new string. An expiry in the past makes it a deletion.
    fn string(&self, key: &[u8], value: &[u8], expiry: Option<UnixTime>) -> Record {
        let value = (!self.has_passed(expiry)).then_some(value);
        Record::expiring(self.version(), key, value, expiry)
    }

    /// True if there is an expiry, and it is in the past.
    fn has_passed(&self, expiry: Option<UnixTime>) -> bool {
        expiry.is_some_and(|expiry| expiry < self.now())
    }

    /// The record that deletes a key. If the key is missing, WATCH takes it for no change.
    fn tombstone(&self, key: &[u8]) -> Record;

    /// Deletes keys atomically. Returns how many existed.
    fn delete(&mut self, keys: &[&[u8]]) -> i64 {
        // A missing key gets a tombstone too: an older eventual write may still be on its way.
        if let [key] = keys {
            return self.put(Event::Delete, self.tombstone(key)).is_some().into();
        }
        let tombstones = keys.iter().map(|key| self.tombstone(key)).collect();
        self.put_all(Event::Delete, tombstones)
    }

    /// Replaces the value of a key by a new collection. The outcome is the number of its elements.
    fn store(&mut self, event: &'static str, key: &[u8], collection: Collection) -> Outcome {
        let (kind, count) = (collection.as_ref().kind(), collection.as_ref().count());
        self.count_work(count as u64 * (ELEMENT_WORK / 2) + collection.as_ref().len() as u64);
        self.count_built(collection.as_ref().weight() as u64);
        // An empty result deletes the key, and Redis announces only that.
        let event = if count == 0 { Event::Delete } else { Event::Collection(kind, event) };
        if count > 0 || self.exists(key) {
            self.put(event, Record::of_collection(self.version(), key, collection, None));
        }
        Outcome::Integer(count as i64)
    }
}

/// The same record, unless it is a hash whose `field` has expired at `time`.
pub fn unless_expired(
    held: Option<&Record>,
    field: Option<&[u8]>,
    time: UnixTime,
) -> Option<Record> {
    let has_expired = |held: &Record| {
        field.zip(held.timed_hash()).is_some_and(|(field, hash)| hash.is_expired(field, time.0))
    };
    held.filter(|held| !has_expired(held)).cloned()
}

/// True if a record, which may be a stub, has the type whose values can name other keys.
pub fn may_have_links(record: &Record) -> bool {
    record.key_type() == Some(KeyType::Object(Kind::TimeSeries.into()))
}
