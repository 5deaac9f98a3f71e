//! Recognises a RESTORE request while it is still being parsed, so that its payload may exceed
//! `--max-value-size`. That setting limits strings and elements, but DUMP returns a whole
//! collection as one argument.

use nodesync_commands::table::Args;

use crate::command::spec::{CommandSpec, without_mode};
use crate::command::table::find;

/// The position of the payload among the words.
pub const PAYLOAD_AT: usize = 3;

/// True for RESTORE and RESTORE-ASKING.
pub fn is_restore(spec: &CommandSpec) -> bool {
    matches!(spec.name, "restore" | "restore-asking")
}

/// True if a request that begins with `words` calls RESTORE or RESTORE-ASKING, perhaps after the
/// consistency prefix `WITH mode`.
pub fn calls_restore(words: Args<'_>) -> bool {
    without_mode(words).rest(0).next().and_then(find).is_some_and(is_restore)
}

/// True if `words` begin a RESTORE request, and include all arguments before the payload.
pub fn precedes_payload(words: Args<'_>) -> bool {
    calls_restore(words) && without_mode(words).count() >= PAYLOAD_AT
}
