//! Changes of fields as others can repeat them: without conditions, and with deadlines that do not
//! depend on the time.

use crate::store::collections::repeat::in_parts;
use crate::types::{CollectionEdit, ExpireWhen, Expiry, FieldAction, FieldEdit, Outcome, UnixTime};
use crate::values::{CollectionRef, Kind};

/// Appends the byte forms of changes that make `changed` of an equal hash as it was before `edit`
/// had this outcome.
pub fn repeat(
    edit: &FieldEdit<'_>,
    changed: CollectionRef<'_>,
    outcome: &Outcome,
    out: &mut Vec<u8>,
) {
    let is_touched = |at: usize| match outcome {
        Outcome::All(each) => !matches!(each[at], Outcome::Nil | Outcome::Integer(..=0)),
        _ => true,
    };
    let touched = edit.names.iter().enumerate().filter(|(at, _)| is_touched(*at));
    let (mut kept, gone): (Vec<&[u8]>, _) =
        touched.map(|(_, name)| *name).partition(|name| changed.has(name));
    let remove = |names| CollectionEdit::Remove { kind: Kind::Hash, names }.encode(out);
    in_parts(&gone, |name| name.len(), remove);
    match &edit.action {
        FieldAction::Sweep => return,
        FieldAction::Set { values, .. } if gone.is_empty() => {
            let fields: Vec<_> = edit.names.iter().copied().zip(values.iter().copied()).collect();
            let set = |fields| CollectionEdit::SetFields { fields, only_new: false }.encode(out);
            in_parts(&fields, |(name, value)| name.len() + value.len(), set);
            // That has removed their deadlines.
            kept.retain(|name| changed.deadline(name).is_some());
        }
        _ => {}
    }
    repeat_deadlines(&kept, changed, out);
}

/// Appends the byte forms of changes that give these fields the deadlines that they have in `hash`.
pub fn repeat_deadlines(names: &[&[u8]], hash: CollectionRef<'_>, out: &mut Vec<u8>) {
    let timed: Vec<_> = names.iter().map(|name| (*name, hash.deadline(name))).collect();
    for same in timed.chunk_by(|one, other| one.1 == other.1) {
        let expiry = same[0].1.map_or(Expiry::Never, |at| Expiry::At(UnixTime(at)));
        let expire = |part: Vec<(&[u8], _)>| {
            let names = part.into_iter().map(|(name, _)| name).collect();
            let action = FieldAction::Expire(ExpireWhen::Always);
            CollectionEdit::from(FieldEdit { names, expiry, action }).encode(out);
        };
        in_parts(same, |(name, _)| name.len(), expire);
    }
}
