//! Changes of elements as others can repeat them: without chance, conditions and sums.

use std::borrow::Cow;

use super::fields;
use crate::types::{CollectionEdit, Outcome, ScoredWhen};
use crate::values::CollectionRef;

/// A change of more elements than have this many bytes is told as several changes, so that a reader
/// can take them one by one.
const PART_BYTES: usize = 64 << 10;

/// Appends the byte forms of changes that make `changed` of an equal collection as it was before
/// `change` had this outcome.
pub fn repeat(
    change: &CollectionEdit<'_>,
    changed: CollectionRef<'_>,
    outcome: &Outcome,
    out: &mut Vec<u8>,
) {
    let len = |name: &&[u8]| name.len();
    match change {
        CollectionEdit::Push { elements, end, .. } => in_parts(elements, len, |elements| {
            CollectionEdit::Push { elements, end: *end, only_existing: false }.encode(out);
        }),
        CollectionEdit::Pop { end, .. } => {
            let count = Some(popped(outcome).len() as u64);
            CollectionEdit::Pop { end: *end, count }.encode(out);
        }
        CollectionEdit::SetFields { fields, .. } => {
            in_parts(
                fields,
                |(field, value)| field.len() + value.len(),
                |fields| {
                    CollectionEdit::SetFields { fields, only_new: false }.encode(out);
                },
            );
        }
        CollectionEdit::Increment { field, .. } | CollectionEdit::IncrementFloat { field, .. } => {
            let fields = vec![(*field, changed.value(field).unwrap_or_default())];
            CollectionEdit::SetFields { fields, only_new: false }.encode(out);
            // A sum keeps the deadline, which that change removes.
            if changed.deadline(field).is_some() {
                fields::repeat_deadlines(&[field], changed, out);
            }
        }
        CollectionEdit::Fields(edit) => fields::repeat(edit, changed, outcome, out),
        // It has told its steps while it took them.
        CollectionEdit::Stream(_) => {}
        CollectionEdit::Add { members } => in_parts(members, len, |members| {
            CollectionEdit::Add { members }.encode(out);
        }),
        CollectionEdit::Remove { kind, names } => in_parts(names, len, |names| {
            CollectionEdit::Remove { kind: *kind, names }.encode(out);
        }),
        CollectionEdit::PopRandom { .. } | CollectionEdit::PopScored { .. } => {
            let (kind, names) = (changed.kind(), popped(outcome));
            in_parts(
                &names,
                |name| name.len(),
                |names| {
                    let names = names.iter().map(|name| &**name).collect();
                    CollectionEdit::Remove { kind, names }.encode(out);
                },
            );
        }
        CollectionEdit::SetScores { members, .. } => {
            let members = members.iter().map(|(_, member)| *member);
            let now = |member| changed.score(member).map(|score| (score, member));
            let members: Vec<_> = members.filter_map(now).collect();
            in_parts(
                &members,
                |(_, member)| member.len(),
                |members| {
                    let when = ScoredWhen::default();
                    let (counts_changes, increments) = (false, false);
                    CollectionEdit::SetScores { members, when, counts_changes, increments }
                        .encode(out);
                },
            );
        }
        CollectionEdit::SetElement { .. }
        | CollectionEdit::InsertBeside { .. }
        | CollectionEdit::RemoveEqual { .. }
        | CollectionEdit::Trim { .. }
        | CollectionEdit::RemoveSpan { .. } => change.encode(out),
    }
}

/// Calls `put` with all items, in parts of [`PART_BYTES`] or one item.
pub(super) fn in_parts<T: Clone>(
    items: &[T],
    len: impl Fn(&T) -> usize,
    mut put: impl FnMut(Vec<T>),
) {
    let mut rest = items;
    while !rest.is_empty() {
        let mut bytes = 0;
        let is_beyond = |item| {
            bytes += len(item);
            bytes > PART_BYTES
        };
        let end = rest.iter().position(is_beyond).unwrap_or(rest.len()).max(1);
        put(rest[..end].to_vec());
        rest = &rest[end..];
    }
}

/// The entries that a pop has returned.
fn popped(outcome: &Outcome) -> Vec<Cow<'_, [u8]>> {
    match outcome {
        Outcome::Value(name) => vec![name.content().join()],
        Outcome::Elements(elements) => {
            let held = elements.of.as_ref().and_then(|share| share.collection());
            let held = held.iter().flat_map(|held| held.from(0)).map(|entry| entry.first.into());
            held.collect()
        }
        _ => Vec::new(),
    }
}
