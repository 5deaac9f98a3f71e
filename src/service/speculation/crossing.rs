//! Turns any command into calls whose keys are in one group each.
//!
//! A command that only moves or counts elements [splits](crate::commands::Operation::split) into
//! commands on one key, so no collection travels for it. Any other one needs whole values: the
//! coordinator fetches them, runs the command on a scratch keyspace, and puts the results.

use std::collections::BTreeMap;

use super::branches::Branches;
use crate::commands::{Command, Dump, Event, Exec, Exists, Headroom, Move, Put, Scripted, Ttl};
use crate::store::Scratch;
use crate::types::{Failure, Key, KeyState, Outcome, Record, UnixTime, Value};

impl Branches {
    /// Runs a command that MULTI may hold, or an EXEC. The outcome may be a guess.
    pub fn run(&mut self, command: Command<'_>) -> Outcome {
        let (mut first, mut is_crossing) = (None, false);
        command.for_each_key(&mut |key| {
            let owner = self.owner(key);
            is_crossing |= *first.get_or_insert(owner) != owner;
        });
        match (&command, first) {
            (Command::Exec(exec), _) => self.exec(exec),
            (Command::Sort(sort), _) if sort.has_patterns() => self.compute(&command),
            _ if command.concerns_all_keys() => Outcome::Failed(Failure::AllGroups),
            (Command::Scripted(Scripted::Publish { .. }), _) => {
                command.encode(&mut self.run.keyless);
                Outcome::Done
            }
            (_, None) if command.is_write() => Outcome::Failed(Failure::SeveralGroups),
            (_, None) => self.run.scratch.run(&self.store, &command),
            (_, Some(group)) if !is_crossing => self.call(group, &command),
            _ => {
                let split = command.split(&mut |part| self.run(part));
                split.unwrap_or_else(|| self.compute(&command))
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
        if commands().any(|it| it.concerns_all_keys() && !matches!(it, Command::Sort(_))) {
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
        let mut scratch = Scratch::new(UnixTime(0));
        let before = match self.fetch_keys(command, &mut scratch) {
            Ok(before) => before,
            Err(failure) => return Outcome::Failed(failure),
        };
        let outcome = scratch.run(&self.store, command);
        for (key, before) in before {
            let is_written =
                |it: &&Record| before.as_ref().map(Record::address) != Some(it.address());
            if let Some(record) = scratch.get(&key).filter(is_written) {
                let value = record.share_value().or_else(|| record.share_object());
                let put = Put::encoded(scratch.event(), &key, value.as_ref(), record.deadline());
                Command::decode_all(&put).flatten().for_each(|put| drop(self.run(put)));
            }
        }
        outcome
    }

    /// Brings the keys of a command into `scratch`. Returns the record of each key that it names.
    fn fetch_keys(
        &mut self,
        command: &Command<'_>,
        scratch: &mut Scratch,
    ) -> Result<BTreeMap<Key, Option<Record>>, Failure> {
        let mut named = BTreeMap::<&[u8], usize>::new();
        command.for_each_key(&mut |key| *named.entry(key).or_default() += 1);
        let footprint = command.footprint();
        let replaced = match command {
            Command::Move(Move { to, .. }) => Some(*to),
            _ => footprint.destination.filter(|_| !footprint.reads_destination),
        };
        for (&key, &count) in &named {
            // Of a value that is replaced it only matters whether there is one.
            if replaced == Some(key) && count == 1 {
                if self.run(Exists { keys: vec![key] }.into()) == Outcome::Integer(1) {
                    self.copy(scratch, key, &Value::from([]), None);
                }
                continue;
            }
            let expiry = match self.run(Ttl { key }.into()) {
                Outcome::Lifetime(lifetime) => lifetime.deadline,
                _ => None,
            };
            self.fetch(scratch, key, expiry)?;
        }
        if let Command::Sort(sort) = command {
            // Only sorting finds the keys that the patterns name.
            sort.sorted(Headroom::UNLIMITED, &mut |key, _| {
                if scratch.get(key).is_none() {
                    self.fetch(scratch, key, None)?;
                }
                Ok(scratch.get(key).cloned())
            })?;
        }
        Ok(named.into_keys().map(|key| (key.into(), scratch.get(key).cloned())).collect())
    }

    fn fetch(
        &mut self,
        scratch: &mut Scratch,
        key: &[u8],
        expiry: Option<UnixTime>,
    ) -> Result<(), Failure> {
        match self.run(Dump::of(key)) {
            _ if self.is_too_large() => return Err(Failure::TransactionTooLarge),
            Outcome::Value(value) | Outcome::Object(value) => {
                self.copy(scratch, key, &value, expiry)
            }
            Outcome::Failed(failure) => return Err(failure),
            _ => {}
        }
        Ok(())
    }

    fn copy(&self, scratch: &mut Scratch, key: &[u8], value: &Value, expiry: Option<UnixTime>) {
        let put = Put::encoded(Event::Restore, key, Some(value), expiry);
        Command::decode_all(&put).flatten().for_each(|put| drop(scratch.run(&self.store, &put)));
    }
}
