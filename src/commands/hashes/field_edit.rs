//! HEXPIRE, HPEXPIRE, HEXPIREAT, HPEXPIREAT, HPERSIST, HGETDEL, HGETEX and HSETEX.

use nodesync_base::types::{ExpireWhen, ReplyBudget};
use nodesync_base::values::{DEADLINE_MAX, page_order};

use super::field_options::{
    EX, EXAT, Error, FIELDS, Options, PX, PXAT, expiry_of, fields_and_condition, only_fields,
    refuse, too_late,
};
use super::hset::HSet;
use crate::collections::*;
use crate::prelude::*;
use crate::table::REPLY_LEN_MAX;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("hexpire", -6, "write fast", &[key(1, "RW update")], Store(hexpire), "hash",
        "Sets the expiry of fields, in seconds from now.")
        .syntax("key seconds [NX|XX|GT|LT] (FIELDS numfields field...)"),
    spec("hpexpire", -6, "write fast", &[key(1, "RW update")], Store(hpexpire), "hash",
        "Sets the expiry of fields, in milliseconds from now.")
        .syntax("key milliseconds [NX|XX|GT|LT] (FIELDS numfields field...)"),
    spec("hexpireat", -6, "write fast", &[key(1, "RW update")], Store(hexpireat), "hash",
        "Sets the expiry of fields, as a Unix time in seconds.")
        .syntax("key unix-time-seconds [NX|XX|GT|LT] (FIELDS numfields field...)"),
    spec("hpexpireat", -6, "write fast", &[key(1, "RW update")], Store(hpexpireat), "hash",
        "Sets the expiry of fields, as a Unix time in milliseconds.")
        .syntax("key unix-time-milliseconds [NX|XX|GT|LT] (FIELDS numfields field...)"),
    spec("hpersist", -5, "write fast", &[key(1, "RW update")], Store(hpersist), "hash",
        "Removes the expiry of fields.").syntax(FIELDS),
    spec("hgetdel", -5, "write fast", &[key(1, "RW access delete")], Store(hgetdel), "hash",
        "Returns the values of fields and deletes them.").syntax(FIELDS),
    spec("hgetex", -5, "write fast", &[key(1, "RW access update")], Store(hgetex), "hash",
        "Returns the values of fields and sets their expiry.")
        .syntax("key [EX seconds|PX milliseconds|EXAT unix-time-seconds|\
                 PXAT unix-time-milliseconds|PERSIST] (FIELDS numfields field...)"),
    spec("hsetex", -6, WRITE, &[key(1, "RW update")], Store(hsetex), "hash",
        "Sets the values of fields and their expiry.")
        .syntax("key [NX|XX] [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|\
                 PXAT unix-time-milliseconds|KEEPTTL] (FIELDS numfields (field value)...)"),
];

fn hexpire(args: Args<'_>) -> Parsed<'_> {
    expire(args, expiry_of(args.at(2), EX, too_late!("hexpire")))
}

fn hpexpire(args: Args<'_>) -> Parsed<'_> {
    expire(args, expiry_of(args.at(2), PX, too_late!("hpexpire")))
}

fn hexpireat(args: Args<'_>) -> Parsed<'_> {
    expire(args, expiry_of(args.at(2), EXAT, too_late!("hexpireat")))
}

fn hpexpireat(args: Args<'_>) -> Parsed<'_> {
    expire(args, expiry_of(args.at(2), PXAT, too_late!("hpexpireat")))
}

fn expire(args: Args<'_>, expiry: Result<Expiry, Error>) -> Parsed<'_> {
    let change = expiry.and_then(|expiry| {
        let (names, when) = fields_and_condition(args)?;
        Ok(FieldEdit::new(names, expiry, FieldAction::Expire(when)))
    });
    edit_or_refuse(args, change)
}

fn hpersist(args: Args<'_>) -> Parsed<'_> {
    let (expiry, action) = (Expiry::Never, FieldAction::Expire(ExpireWhen::Set));
    edit_or_refuse(args, only_fields(args).map(|names| FieldEdit::new(names, expiry, action)))
}

fn hgetdel(args: Args<'_>) -> Parsed<'_> {
    let (expiry, action) = (Expiry::At(UnixTime(0)), FieldAction::Get);
    edit_or_refuse(args, only_fields(args).map(|names| FieldEdit::new(names, expiry, action)))
}

fn hgetex(args: Args<'_>) -> Parsed<'_> {
    let change = Options::read(args, false).map(|Options { words, expiry, .. }| {
        FieldEdit::new(words, expiry.unwrap_or(Expiry::Keep), FieldAction::Get)
    });
    edit_or_refuse(args, change)
}

fn hsetex(args: Args<'_>) -> Parsed<'_> {
    let Options { words, expiry, fields_exist, key_exists } =
        Options::read(args, true).map_err(Reply::Error)?;
    let (names, values) = words.as_chunks().0.iter().map(|&[name, value]| (name, value)).unzip();
    let action = FieldAction::Set { values, fields_exist, key_exists };
    edit(args, FieldEdit::new(names, expiry.unwrap_or(Expiry::Never), action))
}

fn edit_or_refuse<'a>(args: Args<'a>, change: Result<FieldEdit<'a>, Error>) -> Parsed<'a> {
    change.map_or_else(|error| refuse(args, error), |change| edit(args, change))
}

/// A change of fields and of their expiry. The store has removed those that had expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldEdit<'a> {
    /// The fields, which may repeat.
    pub names: Vec<&'a [u8]>,
    /// Their new expiry. One that is not in the future deletes them.
    pub expiry: Expiry,
    pub action: Box<FieldAction<'a>>,
}

/// What a [`FieldEdit`] does beside setting the expiry, and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldAction<'a> {
    /// HEXPIRE and HPERSIST → `All` of `Integer`: -2 without the field, 1 if it has its new expiry,
    /// 2 if that has deleted it. If the condition does not hold, 0, or -1 with `Expiry::Never`.
    Expire(ExpireWhen),
    /// HGETEX and HGETDEL → `All` of `Value` or `Nil`.
    Get,
    /// HSETEX → `Integer`: 1, or 0 without a change if a condition does not hold.
    Set {
        /// One for each field.
        values: Vec<&'a [u8]>,
        /// True if all fields must exist, false if none may.
        fields_exist: Option<bool>,
        /// True if the key must exist, false if it must not.
        key_exists: Option<bool>,
    },
    /// Removes the fields that have expired → `Done`. Only the store asks for it. The key keeps its
    /// version, because no reader sees a change.
    Sweep,
}

const FIELD_EDIT: u8 = 60;

opcodes!(FieldEdit<'a> = FIELD_EDIT);
bindings!(FieldEdit<'_>, |it, visit| {
    visit(Binding::Expiry(&mut it.expiry));
    visit(Binding::Condition(&mut |outcome| it.resolve_condition(outcome)));
});
borrowed_form!(enum FieldAction<'a> {
    0 Expire(when), 1 Get, 2 Set { values, fields_exist, key_exists }, 3 Sweep,
});

impl<'a> BorrowedForm<'a> for FieldEdit<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(FIELD_EDIT);
        self.names.encode(out);
        self.expiry.encode(out);
        self.action.encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (_tag, names) = <(u8, Vec<&[u8]>)>::decode(reader)?;
        match (Expiry::decode(reader)?, FieldAction::decode(reader)?) {
            (_, FieldAction::Set { values, .. }) if values.len() != names.len() => {
                Err(Malformed("values of fields"))
            }
            (expiry, action) => Ok(FieldEdit::new(names, expiry, action)),
        }
    }
}

impl<'a> CollectionEdit<'a> for FieldEdit<'a> {
    fn properties(&self) -> EditProperties {
        let flags = if matches!(*self.action, FieldAction::Set { .. }) { GROWS } else { CHEAP };
        // A field with an expiry is in three trees.
        let is_bulk = self.names.len() > BULK_MIN / 3;
        EditProperties { kind: Kind::Hash, level: Level::STREAMS, flags, is_bulk }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let lens = || self.names.iter().map(|name| name.len());
        let mut added = Size::default();
        if let FieldAction::Set { values, .. } = &*self.action {
            let lens = lens().zip(values).map(|(len, value)| len + value.len());
            added = Size::of_each(Kind::Hash, lens);
        } else {
            estimate.may_remove(key);
        }
        // A hash keeps the expiries of its fields in a sorted set.
        if let Expiry::At(_) | Expiry::After(_) = self.expiry {
            added.weight += Size::of_each(Kind::SortedSet, lens()).weight;
        }
        estimate.add(key, Kind::Hash, added)
    }

    fn apply(&self, hash: &mut Collection, at: EditContext<'_>) -> Result<Edited, Failure> {
        let new = self.expiry.deadline(at.now, None);
        let fate = match new {
            _ if self.expiry == Expiry::Keep => Fate::Unchanged,
            Some(new) if new.0 > DEADLINE_MAX => return Err(Failure::DeadlineTooLate),
            // As in Redis, an expiry that is now deletes the field at once.
            Some(new) if new <= at.now => Fate::Deleted,
            Some(new) => Fate::Expires(new),
            None => Fate::Persists,
        };
        let mut is_changed = false;
        let outcome = match &*self.action {
            FieldAction::Expire(when) => self.for_each_field(fate, &mut |name| {
                if !hash.as_ref().has(name) {
                    return Outcome::Integer(-2);
                }
                if !when.holds(hash.as_ref().deadline(name).map(UnixTime), new) {
                    return Outcome::Integer(if new.is_some() { 0 } else { -1 });
                }
                is_changed |= fate.apply(hash, name);
                Outcome::Integer(if fate == Fate::Deleted { 2 } else { 1 })
            }),
            FieldAction::Get => self.get(hash, fate, &at, &mut is_changed),
            FieldAction::Set { values, fields_exist, key_exists } => {
                let all_are = |exist| self.names.iter().all(|it| hash.as_ref().has(it) == exist);
                let fields_match = fields_exist.is_none_or(all_are);
                if !fields_match || *key_exists == Some(hash.is_empty()) {
                    return Ok(Edited::nothing(Outcome::Integer(0)));
                }
                for (name, value) in self.names.iter().zip(values) {
                    if fate != Fate::Deleted {
                        hash.put(Entry::two(name, value));
                        is_changed = true;
                    }
                    is_changed |= fate.apply(hash, name);
                }
                Outcome::Integer(1)
            }
            FieldAction::Sweep => {
                let time = at.time_of_fields.0;
                for name in &self.names {
                    is_changed |= hash.as_ref().is_expired(name, time) && hash.remove(name);
                }
                Outcome::Done
            }
        };
        Ok(Edited { outcome, event: is_changed.then_some(self.event(fate)), work: 0, rewritten: 0 })
    }

    fn propagate(&self, changed: CollectionRef<'_>, outcome: &Outcome, out: &mut Vec<u8>) {
        let is_touched = |at: usize| match outcome {
            Outcome::All(each) => !matches!(each[at], Outcome::Nil | Outcome::Integer(..=0)),
            _ => true,
        };
        let touched = self.names.iter().enumerate().filter(|(at, _)| is_touched(*at));
        let (mut kept, gone): (Vec<&[u8]>, _) =
            touched.map(|(_, name)| *name).partition(|name| changed.has(name));
        let removal = Remove { kind: Kind::Hash, names: gone };
        removal.propagate(changed, outcome, out);
        match &*self.action {
            FieldAction::Sweep => return,
            FieldAction::Set { values, .. } if removal.names.is_empty() => {
                let fields = self.names.iter().copied().zip(values.iter().copied()).collect();
                HSet { fields, only_new: false }.propagate(changed, outcome, out);
                // HSET has removed their expiries already.
                kept.retain(|name| changed.deadline(name).is_some());
            }
            _ => {}
        }
        propagate_expiries(&kept, changed, out);
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        let words = match (&*self.action, self.expiry) {
            (FieldAction::Expire(_), Expiry::At(at)) => Words::new("HPEXPIREAT", key).text(at.0),
            (FieldAction::Expire(_), Expiry::Never) => Words::new("HPERSIST", key),
            _ => return None,
        };
        Some(words.text("FIELDS").text(self.names.len()).all(self.names.iter().copied()))
    }

    fn named_elements(&self) -> usize {
        self.names.len()
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        self.names.clone()
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        self.names.first().map_or(PrefetchHint::Nothing, |name| PrefetchHint::Name(name))
    }
}

impl<'a> FieldEdit<'a> {
    /// An edit of these fields.
    pub fn new(names: Vec<&'a [u8]>, expiry: Expiry, action: FieldAction<'a>) -> FieldEdit<'a> {
        FieldEdit { names, expiry, action: Box::new(action) }
    }

    fn for_each_field(&self, fate: Fate, outcome: &mut dyn FnMut(&'a [u8]) -> Outcome) -> Outcome {
        if fate != Fate::Deleted || self.names.len() <= BULK_MIN {
            return Outcome::All(self.names.iter().copied().map(outcome).collect());
        }
        let mut outcomes = vec![Outcome::Nil; self.names.len()];
        for at in page_order(&self.names) {
            outcomes[at] = outcome(self.names[at]);
        }
        Outcome::All(outcomes)
    }

    /// Returns the values of its fields, which then meet their fate.
    fn get(
        &self,
        hash: &mut Collection,
        fate: Fate,
        at: &EditContext<'_>,
        is_changed: &mut bool,
    ) -> Outcome {
        // The change must copy shared pages, and the reply may take only the memory that is left.
        // So the former version lends the values afterwards.
        let is_deferred = at.wants_outcome && self.names.len() > BULK_MIN && hash.seems_shared();
        let former = is_deferred.then(|| hash.clone());
        let mut copies = Copies::new(ReplyOverdraft::new(at.memory));
        let mut outcome = self.for_each_field(fate, &mut |name| {
            let value = hash.as_ref().value(name).map(|value| {
                if at.wants_outcome && !is_deferred {
                    copies.of(name, value)
                } else {
                    Outcome::Done
                }
            });
            *is_changed |= value.is_some() && fate.apply(hash, name);
            value.unwrap_or(Outcome::Nil)
        });
        if let (Some(former), Outcome::All(values)) = (&former, &mut outcome) {
            for (&name, value) in self.names.iter().zip(values) {
                if matches!(value, Outcome::Done) {
                    *value = copies.of(name, former.as_ref().value(name).unwrap_or_default());
                }
            }
        }
        // One field may be named many times. The ERR for an overlong reply would deny the change.
        if outcome.weight() > REPLY_LEN_MAX
            && let Outcome::All(values) = &mut outcome
        {
            values
                .iter_mut()
                .filter(|it| **it != Outcome::Nil)
                .for_each(|it| *it = ReplyBudget::DROPPED);
        }
        outcome
    }

    fn event(&self, fate: Fate) -> &'static str {
        match (&*self.action, fate) {
            (FieldAction::Sweep, _) => "hexpired",
            // As in Redis, listeners hear of both steps. CHANGES shows only the result.
            (FieldAction::Set { .. }, Fate::Deleted) => "(hdel) hset hdel",
            (_, Fate::Deleted) => "hdel",
            // Notifications publish it as two events.
            (FieldAction::Set { .. }, Fate::Expires(_)) => "hset hexpire",
            (FieldAction::Set { .. }, _) => "hset",
            (_, Fate::Expires(_)) => "hexpire",
            (_, Fate::Persists | Fate::Unchanged) => "hpersist",
        }
    }

    /// Drops the condition of an HEXPIRE, and the fields that it has left unchanged.
    fn resolve_condition(&mut self, outcome: &Outcome) {
        if let (FieldAction::Expire(when), Outcome::All(codes)) = (&mut *self.action, outcome) {
            *when = ExpireWhen::Always;
            let mut codes = codes.iter();
            self.names.retain(|_| matches!(codes.next(), Some(Outcome::Integer(1..))));
        }
    }
}

/// What the new expiry does to a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Unchanged,
    Deleted,
    Persists,
    Expires(UnixTime),
}

impl Fate {
    /// Applies it to a field. False if the field is as before.
    fn apply(self, hash: &mut Collection, field: &[u8]) -> bool {
        match self {
            Fate::Unchanged => false,
            Fate::Deleted => hash.remove(field),
            Fate::Persists => hash.set_deadline(field, None).is_some(),
            Fate::Expires(time) => {
                hash.set_deadline(field, Some(time.0));
                true
            }
        }
    }
}

/// Appends encoded edits that give these fields the expiries that they have in `hash`.
pub fn propagate_expiries(names: &[&[u8]], hash: CollectionRef<'_>, out: &mut Vec<u8>) {
    let timed: Vec<_> = names.iter().map(|name| (*name, hash.deadline(name))).collect();
    for same in timed.chunk_by(|one, other| one.1 == other.1) {
        let expiry = same[0].1.map_or(Expiry::Never, |at| Expiry::At(UnixTime(at)));
        let expire = |part: Vec<(&[u8], _)>| {
            let names = part.into_iter().map(|(name, _)| name).collect();
            FieldEdit::new(names, expiry, FieldAction::Expire(ExpireWhen::Always)).encode(out);
        };
        in_parts(same, |(name, _)| name.len(), expire);
    }
}
