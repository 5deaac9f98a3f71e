//! Fields of a hash that have deadlines: `edit` sets them, `query` hides the fields that have
//! expired, `sweep` removes these, and `repeat` tells followers of the changes.
//!
//! As for keys, the log's time decides. A field whose deadline has passed is gone for every command
//! of that index, whether or not its entry is still there, and so is a hash that has no other
//! fields ([`Record::is_live`](crate::types::Record::is_live)). A million fields may expire at one
//! moment, so no command removes them all: a write removes those that it names, and the leader's
//! sweeper the others, some at a time. A removal leaves the key its version.

mod edit;
mod query;
mod repeat;
mod sweep;

pub(super) use edit::{Times, edit};
pub(in crate::store) use query::query_at;
pub(super) use repeat::{repeat, repeat_deadlines};

use crate::types::CollectionEdit;

/// Calls `see` with each field of a hash that a change names.
pub(in crate::store) fn for_each_field<'a>(
    change: &CollectionEdit<'a>,
    mut see: impl FnMut(&'a [u8]),
) {
    match change {
        CollectionEdit::SetFields { fields, .. } => fields.iter().for_each(|(name, _)| see(name)),
        CollectionEdit::Increment { field, .. } | CollectionEdit::IncrementFloat { field, .. } => {
            see(field);
        }
        CollectionEdit::Remove { names, .. } => names.iter().for_each(|name| see(name)),
        CollectionEdit::Fields(edit) => edit.names.iter().for_each(|name| see(name)),
        _ => {}
    }
}
