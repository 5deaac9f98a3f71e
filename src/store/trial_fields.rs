//! The fields with deadlines on which a trial relies.
//!
//! A field expires without a new version of its key, so the state of the key does not say whether
//! the log will still have the field that a script has seen. The trial therefore finds the earliest
//! deadline among the fields that its commands have concerned, and its entry holds only up to that
//! time ([`KeyState::Until`](crate::types::KeyState::Until)). Other fields may expire meanwhile: in
//! a large hash some field always does.

use std::collections::HashMap;

use super::collections::for_each_field;
use crate::types::{
    CollectionEdit, Command, ExpireWhen, FieldAction, Key, Outcome, Query, Record, UnixTime,
};

/// The hashes with deadlines that a trial has taken from the store.
#[derive(Debug, Default)]
pub(super) struct TimedHashes {
    /// As the store had them. The deadlines that a script sets stay ahead by themselves.
    found: HashMap<Key, Record>,
    /// The earliest deadline on which the trial relies.
    pub end: Option<UnixTime>,
}

impl TimedHashes {
    /// True if the trial has no such hash.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Notes a hash with deadlines that has come from the store.
    pub fn add(&mut self, record: &Record) {
        self.found.insert(record.share_key(), record.clone());
    }

    /// Notes that a command meets the `staged` record. Returns the trial's end if that is earlier
    /// now. Fields with a deadline before `time` are gone.
    pub fn meet(
        &mut self,
        command: &Command<'_>,
        staged: &Record,
        time: UnixTime,
    ) -> Option<UnixTime> {
        let (found, staged) = (self.found.get(staged.key())?.timed_hash()?, staged.timed_hash()?);
        // The key exists as long as its last field.
        let mut fields: Vec<&[u8]> = staged.last_field().iter().map(|(name, _)| *name).collect();
        let mut of_any = None;
        match command {
            Command::EditCollection { edit, .. } => for_each_field(edit, |name| fields.push(name)),
            Command::Query { query, .. } => match query {
                Query::Get { name } | Query::Has { name } | Query::ValueLength { field: name } => {
                    fields.push(name);
                }
                Query::GetMany { names } | Query::Deadlines { fields: names } => {
                    fields.extend(names);
                }
                _ => of_any = found.next_deadline(time.0),
            },
            Command::Get { .. }
            | Command::Exists { .. }
            | Command::Lifetime { .. }
            | Command::Expire { .. }
            | Command::Delete { .. } => {}
            _ => of_any = found.next_deadline(time.0),
        }
        let deadlines = fields.into_iter().filter_map(|name| found.deadline(name));
        self.rely_on(deadlines.filter(|deadline| *deadline >= time.0).chain(of_any).min()?)
    }

    /// Notes a deadline on which the trial relies. Returns the trial's end if that is earlier now.
    pub fn rely_on(&mut self, deadline: u64) -> Option<UnixTime> {
        let end = UnixTime(deadline);
        self.end.is_none_or(|known| end < known).then(|| *self.end.insert(end))
    }
}

/// Replaces a condition on the deadlines of fields by its result: the new deadline will count from
/// another time in the log.
pub(super) fn settle_condition(command: &mut Command<'_>, outcome: &Outcome) {
    if let Command::EditCollection { edit: CollectionEdit::Fields(edit), .. } = command
        && let (FieldAction::Expire(when), Outcome::All(codes)) = (&mut edit.action, outcome)
    {
        *when = ExpireWhen::Always;
        let mut codes = codes.iter();
        edit.names.retain(|_| matches!(codes.next(), Some(Outcome::Integer(1..))));
    }
}
