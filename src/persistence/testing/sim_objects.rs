//! An object store in memory, with the failures of a remote one.

use std::collections::BTreeMap;
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::UnixTime;
use parking_lot::Mutex;

use crate::archive::objects::{Object, ObjectStore, PAGE_NAMES, Upload};

/// A simulated object store. Clones share the objects and the faults.
#[derive(Clone, Debug, Default)]
pub struct SimObjects(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    is_down: bool,
    /// The generator of failures, and their chance in percent.
    failures: Option<(Rng, u64)>,
    uploaded_bytes: u64,
    /// The number of writes to each name.
    writes: BTreeMap<String, usize>,
    /// Writes to names with this part fail.
    refused: Option<&'static str>,
    /// The present, and the period of the retention lock.
    now: Now,
    lock: Duration,
    /// The end of the lock on each object.
    locked_until: BTreeMap<String, Now>,
    /// The calls that the lock has refused.
    refusals: u64,
    /// The names that listings have returned.
    listed_names: usize,
}

impl SimObjects {
    /// The end of the error of a call that the lock refuses.
    pub const LOCKED: &str = "it is locked";

    /// Begins or ends an outage, in which each call fails without an effect.
    pub fn set_down(&self, is_down: bool) {
        self.0.lock().is_down = is_down;
    }

    /// Lets this share of the calls fail. Half of those take effect, as if the reply were lost.
    pub fn set_failures(&self, seed: u64, percent: u64) {
        self.0.lock().failures = Some((Rng::new(seed), percent));
    }

    /// A separate store with the present objects and no faults, for checks.
    #[must_use]
    pub fn healthy_copy(&self) -> SimObjects {
        let state = self.0.lock();
        let copy = State { objects: state.objects.clone(), ..State::default() };
        SimObjects(Arc::new(Mutex::new(copy)))
    }

    /// The length of all objects that were ever written.
    pub fn uploaded_bytes(&self) -> u64 {
        self.0.lock().uploaded_bytes
    }

    /// The number of writes to each name since the previous call.
    pub fn take_writes(&self) -> BTreeMap<String, usize> {
        std::mem::take(&mut self.0.lock().writes)
    }

    /// Refuses writes to the names that have this part.
    pub fn refuse(&self, part: Option<&'static str>) {
        self.0.lock().refused = part;
    }

    /// Sets the time. New objects can be neither deleted nor replaced for the period `lock`.
    pub fn set_lock(&self, now: Now, lock: Duration) {
        let mut state = self.0.lock();
        (state.now, state.lock) = (now, lock);
    }

    /// The number of calls that the lock has refused.
    pub fn refusals(&self) -> u64 {
        self.0.lock().refusals
    }

    /// The number of names in all listings since the previous call.
    pub fn take_listed_names(&self) -> usize {
        std::mem::take(&mut self.0.lock().listed_names)
    }

    /// A call that the lock on this object refuses.
    fn change(&self, name: &str, effect: impl FnOnce(&mut State)) -> io::Result<()> {
        self.call(name, |state| {
            if state.locked_until.get(name).is_some_and(|end| state.now < *end) {
                state.refusals += 1;
                return Err(io::Error::new(
                    ErrorKind::PermissionDenied,
                    format!("{name}: {}", Self::LOCKED),
                ));
            }
            effect(state);
            Ok(())
        })?
    }

    /// At most `count` objects of a listing.
    fn page(
        &self,
        prefix: &str,
        after: &str,
        before: &str,
        count: usize,
    ) -> io::Result<Vec<Object>> {
        self.call(prefix, |state| {
            let onward = state.objects.range(prefix.max(after).to_owned()..);
            let objects: Vec<Object> = onward
                .take_while(|(name, _)| name.starts_with(prefix) && name.as_str() < before)
                .filter(|(name, _)| name.as_str() > after)
                .take(count)
                .map(|(name, bytes)| Object {
                    name: name.clone(),
                    len: bytes.len() as u64,
                    modified: UnixTime(0),
                })
                .collect();
            state.listed_names += objects.len();
            objects
        })
    }

    fn call<T>(&self, name: &str, effect: impl FnOnce(&mut State) -> T) -> io::Result<T> {
        let mut state = self.0.lock();
        if state.is_down {
            return Err(self.error(name, ErrorKind::ConnectionRefused));
        }
        if let Some((rng, percent)) = &mut state.failures
            && rng.chance(*percent, 100)
        {
            if rng.chance(1, 2) {
                effect(&mut state);
            }
            return Err(self.error(name, ErrorKind::TimedOut));
        }
        Ok(effect(&mut state))
    }

    fn error(&self, name: &str, kind: ErrorKind) -> io::Error {
        io::Error::new(kind, format!("{}: {kind}", self.locate(name)))
    }
}

impl ObjectStore for SimObjects {
    fn locate(&self, name: &str) -> String {
        format!("simulated/{name}")
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload + '_>> {
        Ok(Box::new(SimUpload { store: self, name: name.into(), bytes: Vec::new() }))
    }

    fn get(&self, name: &str, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        let found = self.call(name, |state| state.objects.get(name).cloned())?;
        let bytes = found.ok_or_else(|| self.error(name, ErrorKind::NotFound))?;
        let mut reader = Cursor::new(bytes);
        reader.set_position(offset);
        Ok(Box::new(reader))
    }

    fn list_between(&self, prefix: &str, after: &str, before: &str) -> io::Result<Vec<Object>> {
        self.page(prefix, after, before, usize::MAX)
    }

    fn first_names(&self, prefix: &str, after: &str) -> io::Result<Vec<String>> {
        let objects = self.page(prefix, after, &char::MAX.to_string(), PAGE_NAMES)?;
        Ok(objects.into_iter().map(|object| object.name).collect())
    }

    fn children(&self, folder: &str) -> io::Result<Vec<String>> {
        let objects = self.list(folder, "")?;
        let firsts =
            objects.iter().filter_map(|it| it.name[folder.len()..].split_inclusive('/').next());
        let mut names: Vec<String> = firsts.map(String::from).collect();
        names.dedup();
        Ok(names)
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.change(name, |state| _ = state.objects.remove(name))
    }
}

struct SimUpload<'a> {
    store: &'a SimObjects,
    name: String,
    bytes: Vec<u8>,
}

impl Write for SimUpload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for SimUpload<'_> {
    fn finish(self: Box<Self>) -> io::Result<()> {
        let SimUpload { store, name, bytes } = *self;
        if store.0.lock().refused.is_some_and(|part| name.contains(part)) {
            return Err(store.error(&name, ErrorKind::PermissionDenied));
        }
        store.change(&name, |state| {
            // A locked store needs feature level 10, but simulated clusters may begin below it.
            if !name.ends_with("/head") {
                state.locked_until.insert(name.clone(), state.now + state.lock);
            }
            *state.writes.entry(name.clone()).or_default() += 1;
            state.uploaded_bytes += bytes.len() as u64;
            state.objects.insert(name.clone(), bytes.into());
        })
    }
}
