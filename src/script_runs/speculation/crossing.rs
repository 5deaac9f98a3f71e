//! A command such as RENAME or SUNIONSTORE may have keys in several Raft groups, and no group can
//! execute it alone. The coordinator of its transaction turns the command into *calls*: commands
//! whose keys are all in one group.
//!
//! A command that only moves or counts elements [splits](nodesync_commands::Operation::split) into
//! commands on one key, so no collection travels for it. Any other command needs whole values: the
//! coordinator fetches them, runs the command on a scratch keyspace, and writes the results back. A
//! long result travels in parts. COPY and RENAME do not even fetch a long value: they run on a
//! placeholder, and the parts come from the source's group.
//!
//! This file is the entry for each command of such a transaction, including EXEC, WATCH and
//! PUBLISH. A call whose group has not answered yet gets a *guess* as its outcome, and the
//! transaction *runs* again later. A value's *weight* is its approximate memory.

use std::collections::BTreeMap;

use nodesync_base::types::{
    Failure, Key, KeyState, Outcome, Publication, REQUEST_COPIES, Record, UnixTime, Value,
};
use nodesync_commands::{
    Command, Dump, DumpUpTo, Event, Exec, Exists, Headroom, Move, Put, Scripted, Ttl,
    placeholder_series,
};
use nodesync_store::Scratch;

use super::branches::{Branches, LongWrite, ValueOrigin, ValueSource};

/// The values of a command's keys.
struct FetchedValues {
    scratch: Scratch,
    /// The long source of a COPY or RENAME. `scratch` has a placeholder for it.
    long_source: Option<ValueSource>,
}

impl Branches {
    /// Runs a command that MULTI may hold, or an EXEC. The outcome may be a guess.
    pub fn run(&mut self, command: Command<'_>) -> Outcome {
        command.follow_links(&mut |step| self.run_step(step))
    }

    /// Runs a command on the keys that it names.
    fn run_step(&mut self, command: &Command<'_>) -> Outcome {
        let (mut first, mut is_crossing) = (None, false);
        command.for_each_key(&mut |key| {
            let owner = self.owner(key);
            is_crossing |= *first.get_or_insert(owner) != owner;
        });
        match (command, first) {
            (Command::Exec(exec), _) => self.exec(exec),
            (Command::Sort(sort), _) if sort.has_patterns() => self.compute(command),
            _ if command.concerns_all_keys() => Outcome::Failed(Failure::AllGroups),
            (Command::Scripted(Scripted::Publish { .. }), _) => {
                command.encode(&mut self.run.keyless);
                Outcome::Done
            }
            (&Command::Scripted(Scripted::Relay { is_sharded, channel, message }), _) => {
                self.add_message(command);
                let (channel, message) = (channel.into(), message.into());
                Outcome::count((self.listener_count)(&Publication { is_sharded, channel, message }))
            }
            (_, None) if command.is_write() => Outcome::Failed(Failure::SeveralGroups),
            (_, None) => self.run.scratch.run(&self.store, command),
            (_, Some(group)) if !is_crossing => self.call(group, command),
            _ => {
                let split = command.split(&mut |part| self.run(part));
                split.unwrap_or_else(|| self.compute(command))
            }
        }
    }

    /// True if a key is as WATCH has found it.
    pub fn watch(&mut self, key: &[u8], state: KeyState) -> bool {
        let watch = Exec { watched: vec![(key, state)], commands: &[] };
        self.call(self.owner(key), &watch.into()) == Outcome::Done
    }

    fn exec(&mut self, Exec { watched, commands }: &Exec<'_>) -> Outcome {
        let commands = || Command::decode_all(commands).flatten();
        if commands()
            .any(|command| command.concerns_all_keys() && !matches!(command, Command::Sort(_)))
        {
            return Outcome::Failed(Failure::AllGroups);
        }
        if !watched.iter().all(|(key, state)| self.watch(key, *state)) {
            return Outcome::Nil;
        }
        Outcome::All(commands().map(|command| self.run(command)).collect())
    }

    /// Runs a command on copies of its values.
    fn compute(&mut self, command: &Command<'_>) -> Outcome {
        // At time 0 nothing expires: the owners have decided which keys exist.
        let mut fetched = FetchedValues { scratch: Scratch::new(UnixTime(0)), long_source: None };
        let first_read = self.called().len();
        let before = match self.fetch_keys(command, &mut fetched) {
            Ok(before) => before,
            Err(failure) => return Outcome::Failed(failure),
        };
        let FetchedValues { mut scratch, mut long_source } = fetched;
        let reads = self.called()[first_read..].to_vec();
        let origin =
            |key: Key| ValueOrigin { command: command.to_vec(), key, reads: reads.clone() };
        // A long result is computed only in the run before its transfer.
        if let Some(key) = command.footprint().destination.filter(|_| self.has_staged())
            && let Some(outcome) = self.put_staged(&origin(key.into()))
        {
            return outcome;
        }
        let store = &self.store;
        let outcome =
            self.memory.compute(&mut |headroom| scratch.run_within(store, command, headroom));
        for (key, before) in before {
            let is_written =
                |record: &&Record| before.as_ref().map(Record::address) != Some(record.address());
            let Some(record) = scratch.get(&key).filter(is_written) else { continue };
            let is_long =
                self.short_bytes_max(&[&key[..]]).is_some_and(|max| record.value_weight() > max);
            let source = long_source.take_if(|_| record.has_value());
            match source.or_else(|| is_long.then(|| ValueSource::Computed(record.clone()))) {
                Some(source) => {
                    let (event, expiry) = (scratch.event(), record.deadline());
                    let write = LongWrite { event, expiry, outcome: outcome.clone() };
                    self.put_long(origin(key), write, source);
                }
                None => self.put(scratch.event(), record),
            }
        }
        outcome
    }

    /// Writes a record with one command that holds its whole value.
    fn put(&mut self, event: Event, record: &Record) {
        let weight = record.value_weight();
        // This run does not count anyway. By the next run this node may know that the group takes
        // parts.
        if !self.has_all_outcomes() && weight > self.store.working_memory().small_bytes() {
            return;
        }
        if self.memory.admits(REQUEST_COPIES * weight) {
            let value = record.share_value().or_else(|| record.share_object());
            let put = Put::encoded(event, record.key(), value.as_ref(), record.deadline());
            Command::decode_all(&put).flatten().for_each(|put| drop(self.run(put)));
        }
    }

    /// Fetches the keys of a command. Returns the record of each key that it names.
    fn fetch_keys(
        &mut self,
        command: &Command<'_>,
        FetchedValues { scratch, long_source }: &mut FetchedValues,
    ) -> Result<BTreeMap<Key, Option<Record>>, Failure> {
        let mut named = BTreeMap::<&[u8], usize>::new();
        command.for_each_key(&mut |key| *named.entry(key).or_default() += 1);
        let footprint = command.footprint();
        let (replaced, weight_max) = match *command {
            Command::Move(Move { from, to, .. }) => (Some(to), self.short_bytes_max(&[from, to])),
            _ => (footprint.destination.filter(|_| !footprint.reads_destination), None),
        };
        for (&key, &count) in &named {
            // For a value that is only replaced, it suffices to know whether it exists.
            if replaced == Some(key) && count == 1 {
                if self.run(Exists { keys: vec![key] }.into()) == Outcome::Integer(1) {
                    scratch.insert(key, &Value::from([]), None);
                }
                continue;
            }
            let expiry = match self.run(Ttl { key }.into()) {
                Outcome::Lifetime(lifetime) => lifetime.deadline,
                _ => None,
            };
            let read = weight_max.map_or(Dump::of(key), |max| DumpUpTo::of(key, max as u64));
            match self.fetch(read)? {
                Outcome::Value(value) | Outcome::Object(value) => {
                    scratch.insert(key, &value, expiry)
                }
                // The outcome of RENAME tells whether the value may have links.
                long if long == DumpUpTo::LONG_SERIES => {
                    scratch.insert(key, &placeholder_series(), expiry);
                    *long_source = Some(self.stored_value(key));
                }
                Outcome::Done => {
                    scratch.insert(key, &Value::from([]), expiry);
                    *long_source = Some(self.stored_value(key));
                }
                _ => {}
            }
        }
        if let Command::Sort(sort) = command {
            // Only sorting finds the keys that the patterns name.
            let headroom = Headroom(self.store.working_memory().max() as u64);
            sort.sorted(headroom, &mut |key, _| {
                if scratch.get(key).is_none()
                    && let Outcome::Value(value) | Outcome::Object(value) =
                        self.fetch(Dump::of(key))?
                {
                    scratch.insert(key, &value, None);
                }
                Ok(scratch.get(key).cloned())
            })?;
        }
        Ok(named.into_keys().map(|key| (key.into(), scratch.get(key).cloned())).collect())
    }

    /// Runs a command that reads a whole value, and checks that the value fits into memory.
    fn fetch(&mut self, read: Command<'_>) -> Result<Outcome, Failure> {
        match self.run(read) {
            _ if self.is_too_large() => Err(Failure::TransactionTooLarge),
            // The scratch keyspace copies a string that is not in chunks.
            Outcome::Value(value)
                if !value.record().is_chunked() && !self.memory.admits(value.len()) =>
            {
                Err(Failure::OUT_OF_MEMORY)
            }
            Outcome::Failed(failure) => Err(failure),
            outcome => Ok(outcome),
        }
    }
}
