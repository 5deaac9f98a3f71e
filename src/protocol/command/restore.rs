//! Recognises RESTORE, whose payload is not bound by `--max-value-size`. That setting limits
//! strings and elements, and DUMP returns a whole collection as one word.

use nodesync_commands::table::Args;

use crate::command::spec::{CommandSpec, without_mode};
use crate::command::table::find;

/// The position of the payload among the words.
pub const PAYLOAD_AT: usize = 3;

/// True for RESTORE and RESTORE-ASKING.
pub fn is_restore(spec: &CommandSpec) -> bool {
    matches!(spec.name, "restore" | "restore-asking")
}

/// True if a request with these first words calls one of the two, perhaps after WITH.
pub fn calls_restore(words: Args<'_>) -> bool {
    without_mode(words).rest(0).next().and_then(find).is_some_and(is_restore)
}

/// True if these are the words of such a request, at least up to its payload.
pub fn precedes_payload(words: Args<'_>) -> bool {
    calls_restore(words) && without_mode(words).count() >= PAYLOAD_AT
}
