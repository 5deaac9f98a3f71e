//! The strings of a GET, an MGET or a KEYRANGE, of which some are still stubs. Their reply loads
//! them window by window while the client reads, so it may be longer than the memory.

use std::mem;
use std::ops::Range;
use std::sync::{Arc, Weak};

use nodesync_base::types::{CapturedRead, DeferredRead, Failure, Outcome, Record, Rejected, Value};
use nodesync_commands::{Command, Records};
use parking_lot::Mutex;

use crate::Store;
use crate::records::map::Map;
use crate::records::view::View;

/// A window ends with the string that brings it to this many bytes.
const WINDOW_BYTES: usize = 128 << 10;

/// The outcome that the strings become.
pub(crate) enum Form {
    /// GET.
    Single,
    /// MGET.
    List,
    /// KEYRANGE: each string follows its name.
    Pairs(Vec<Value>),
}

struct ColdStrings {
    store: Weak<Store>,
    form: Form,
    strings: Vec<Option<Value>>,
    /// The length of all strings, …
    len: usize,
    /// … and of the longest cold one.
    longest: usize,
    /// The loaded records of the latest window, because a command may name one key many times.
    latest: Mutex<Map>,
}

/// A share of a record that holds a string. It is that of the key, which needs no disk.
pub(crate) fn capture(held: Option<&Record>) -> Option<Value> {
    held.filter(|held| held.is_text()).map(Record::share_key)
}

impl Store {
    /// The outcome with these [captured](capture) strings. It is deferred if one of them is cold.
    pub(crate) fn strings_outcome(&self, form: Form, mut strings: Vec<Option<Value>>) -> Outcome {
        let len: usize = strings.iter().flatten().map(|it| it.record().value_weight()).sum();
        // A long reply must not keep values in memory that the store demotes meanwhile.
        if len > self.memory.read_load_max() / 2 {
            for string in strings.iter_mut().flatten() {
                *string = string.record().for_long_hold().share_key();
            }
        }
        let records = strings.iter().flatten().map(Value::record);
        let longest = records.filter(|it| it.is_stub()).map(Record::value_weight).max();
        let store = self.this.clone();
        let latest = Mutex::default();
        let all = ColdStrings { store, form, strings, len, longest: longest.unwrap_or(0), latest };
        if longest.is_none() {
            return all.outcome();
        }
        Outcome::Deferred(DeferredRead(Arc::new(all)))
    }

    /// The plain record of a stub. A repair may have replaced the stub in the store meanwhile.
    fn load_captured(&self, stub: &Record) -> Result<Record, Failure> {
        let has_its_value = |it: &Record| it.is_clean() && it.block() == stub.block();
        if let Some(resident) = self.stored(stub.key()).filter(has_its_value) {
            return Ok(resident.plain().clone());
        }
        let loaded = self.loaded.entry(stub).get(self).ok();
        loaded.or_else(|| self.slots.healed(stub)?.load().ok()).ok_or(Failure::Unreadable)
    }
}

impl View<'_> {
    /// The deferred outcome of an MGET whose cold values are too many to load at once.
    pub(super) fn defer_long_mget(&self, command: &Command<'_>) -> Option<Outcome> {
        let Command::MGet(mget) = command else { return None };
        let mut strings = Vec::with_capacity(mget.keys.len());
        let mut cold_bytes = 0;
        self.see_all_stored(&mget.keys, |held| {
            cold_bytes += held.filter(|it| it.is_stub()).map_or(0, Record::value_weight);
            strings.push(capture(held));
        });
        let is_long = cold_bytes > self.store.memory.read_load_max() / 2;
        is_long.then(|| self.store.strings_outcome(Form::List, strings))
    }
}

impl ColdStrings {
    /// The string at a position. It takes the value of a stub from `loaded`, or adds it there.
    fn string(&self, at: usize, loaded: &mut Map) -> Result<Option<Value>, Failure> {
        let held = self.strings[at].as_ref();
        let Some(stub) = held.map(Value::record).filter(|it| it.is_stub()) else {
            return Ok(held.and_then(|it| it.record().share_value()));
        };
        if !loaded.contains(stub.key()) {
            let store = self.store.upgrade().ok_or(Failure::Unserved(Rejected::Stopping.into()))?;
            loaded.put(store.load_captured(stub)?);
        }
        Ok(loaded.get(stub.key()).and_then(Record::share_value))
    }

    /// The item at a position, given the outcome of its string.
    fn item(&self, at: usize, string: Outcome) -> Outcome {
        let Form::Pairs(names) = &self.form else { return string };
        Outcome::All(vec![Outcome::Value(names[at].clone()), string])
    }

    fn window(&self, first: usize) -> Range<usize> {
        let mut end = first;
        let mut bytes = 0;
        while end < self.strings.len() && bytes < WINDOW_BYTES {
            let len = self.strings[end].as_ref().map_or(0, |it| it.record().value_weight());
            end += 1;
            bytes += len + size_of::<Outcome>();
        }
        first..end
    }
}

fn or_nil(string: Option<Value>) -> Outcome {
    string.map_or(Outcome::Nil, Outcome::Value)
}

impl CapturedRead for ColdStrings {
    fn outcome(&self) -> Outcome {
        let mut loaded = Map::default();
        let mut strings = Vec::with_capacity(self.strings.len());
        for at in 0..self.strings.len() {
            match self.string(at, &mut loaded) {
                Ok(string) => strings.push(string),
                Err(failure) => return Outcome::Failed(failure),
            }
        }
        match self.form {
            Form::Single => or_nil(strings.pop().flatten()),
            Form::List => Outcome::Values(strings),
            Form::Pairs(_) => {
                let numbered = strings.into_iter().enumerate();
                Outcome::All(numbered.map(|(at, it)| self.item(at, or_nil(it))).collect())
            }
        }
    }

    fn item_count(&self) -> Option<usize> {
        (self.strings.len() > 1 && self.len > WINDOW_BYTES).then_some(self.strings.len())
    }

    fn items(&self, first: usize) -> Vec<Outcome> {
        let window = self.window(first);
        let mut loaded = Map::default();
        let latest = mem::take(&mut *self.latest.lock());
        for string in self.strings[window.clone()].iter().flatten() {
            if let Some(repeated) = latest.get(string.record().key()) {
                loaded.put(repeated.clone());
            }
        }
        drop(latest);
        let mut items = Vec::with_capacity(window.len());
        for at in window.clone() {
            // The client may have the earlier items already, so only this one can fail.
            let string = self.string(at, &mut loaded).map_or_else(Outcome::Failed, or_nil);
            items.push(self.item(at, string));
        }
        if window.end < self.strings.len() {
            *self.latest.lock() = loaded;
        }
        items
    }

    fn lookups(&self) -> (u64, u64) {
        let Form::List = self.form else { return (0, 0) };
        let found = self.strings.iter().flatten().count();
        (found as u64, (self.strings.len() - found) as u64)
    }

    fn known_len(&self) -> usize {
        self.len
    }

    fn load_bytes(&self) -> usize {
        self.longest
    }

    fn own_bytes(&self) -> usize {
        let names = if let Form::Pairs(names) = &self.form { &names[..] } else { &[] };
        size_of_val(&self.strings[..]) + names.iter().map(Value::record_bytes).sum::<usize>()
    }

    fn is_long(&self) -> bool {
        false
    }

    fn for_each_share(&self, visit: &mut dyn FnMut(&Value)) {
        self.strings.iter().flatten().for_each(visit);
    }
}
