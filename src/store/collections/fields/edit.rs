//! Changes of fields and their deadlines. The caller has removed the named fields that had expired.

use crate::store::collections::edit::Edited;
use crate::store::collections::query::Copies;
use crate::types::{ExpireWhen, Expiry, Failure, FieldAction, FieldEdit, Outcome, UnixTime};
use crate::values::{Collection, DEADLINE_MAX, Entry};

/// The times of a change. They differ only in a trial.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// New deadlines count from here.
    pub now: UnixTime,
    /// Fields whose deadlines lie before this are gone.
    pub of_fields: UnixTime,
}

/// What becomes of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Unchanged,
    Deleted,
    Deadline(Option<u64>),
}

impl Fate {
    fn of(expiry: Expiry, now: UnixTime) -> Result<Fate, Failure> {
        Ok(match expiry.deadline(now, None) {
            _ if expiry == Expiry::Keep => Fate::Unchanged,
            Some(deadline) if deadline.0 > DEADLINE_MAX => return Err(Failure::DeadlineTooLate),
            // Redis: a deadline that is now deletes the field at once.
            Some(deadline) if deadline <= now => Fate::Deleted,
            deadline => Fate::Deadline(deadline.map(|deadline| deadline.0)),
        })
    }

    /// Brings it upon a field that exists. False if the field is as before.
    fn apply(self, hash: &mut Collection, field: &[u8]) -> bool {
        match self {
            Fate::Unchanged => false,
            Fate::Deleted => hash.remove(field),
            Fate::Deadline(new) => hash.set_deadline(field, new).or(new).is_some(),
        }
    }

    fn event(self) -> &'static str {
        match self {
            Fate::Deleted => "hdel",
            Fate::Deadline(Some(_)) => "hexpire",
            Fate::Deadline(None) | Fate::Unchanged => "hpersist",
        }
    }
}

/// Changes a hash, which is empty if its key does not exist.
pub fn edit(hash: &mut Collection, edit: &FieldEdit<'_>, times: Times) -> Result<Edited, Failure> {
    let (names, fate) = (&edit.names[..], Fate::of(edit.expiry, times.now)?);
    Ok(match &edit.action {
        FieldAction::Expire(when) => {
            expire(hash, names, (*when, edit.expiry.deadline(times.now, None)), fate)
        }
        FieldAction::Get => get(hash, names, fate),
        FieldAction::Set { values, fields_exist, key_exists } => {
            let all_are = |exist| names.iter().all(|name| hash.as_ref().has(name) == exist);
            if fields_exist.is_none_or(all_are) && *key_exists != Some(hash.is_empty()) {
                set(hash, names, values, fate)
            } else {
                Edited::of(Outcome::Integer(0), None)
            }
        }
        FieldAction::Sweep => {
            let mut is_changed = false;
            for name in names {
                is_changed |=
                    hash.as_ref().is_expired(name, times.of_fields.0) && hash.remove(name);
            }
            Edited::of(Outcome::Done, is_changed.then_some("hexpired"))
        }
    })
}

fn expire(
    hash: &mut Collection,
    names: &[&[u8]],
    (when, new): (ExpireWhen, Option<UnixTime>),
    fate: Fate,
) -> Edited {
    let mut is_changed = false;
    let mut code = |name: &[u8]| {
        if !hash.as_ref().has(name) {
            return -2;
        }
        if !when.holds(hash.as_ref().deadline(name).map(UnixTime), new) {
            return if new.is_some() { 0 } else { -1 };
        }
        is_changed |= fate.apply(hash, name);
        if fate == Fate::Deleted { 2 } else { 1 }
    };
    let codes = names.iter().map(|name| Outcome::Integer(code(name))).collect();
    Edited::of(Outcome::All(codes), is_changed.then_some(fate.event()))
}

fn get<'n>(hash: &mut Collection, names: &[&'n [u8]], fate: Fate) -> Edited {
    let (mut copies, mut is_changed) = (Copies::default(), false);
    let value = |name: &&'n [u8]| {
        let Some(value) = hash.as_ref().value(name) else { return Outcome::Nil };
        let value = copies.of(name, value);
        is_changed |= fate.apply(hash, name);
        value
    };
    let values = names.iter().map(value).collect();
    Edited::of(Outcome::All(values), is_changed.then_some(fate.event()))
}

fn set(hash: &mut Collection, names: &[&[u8]], values: &[&[u8]], fate: Fate) -> Edited {
    let mut is_changed = false;
    for (name, value) in names.iter().zip(values) {
        if fate != Fate::Deleted {
            hash.put(Entry::two(name, value));
            is_changed = true;
        }
        is_changed |= fate.apply(hash, name);
    }
    let event = match fate {
        Fate::Deleted => "hdel",
        // Notifications tell it as two events.
        Fate::Deadline(Some(_)) => "hsetex",
        Fate::Deadline(None) | Fate::Unchanged => "hset",
    };
    Edited::of(Outcome::Integer(1), is_changed.then_some(event))
}
