//! A search query goes to all Raft groups, but during a rolling upgrade one of them may lack the
//! command or a feature of the index. This file recognizes such a query before it is sent, by the
//! group's *feature level*: the newest format that all its members understand.

use nodesync_base::codec::ByteForm;
use nodesync_base::types::Level;
use nodesync_commands::CUTOFFS_ROW;
use nodesync_protocol::SearchCall;
use nodesync_search::Definition;

/// True if a group at this level lacks the command (`call.row`), or cannot hold the index with the
/// encoded `definition`.
pub fn is_too_new(call: &SearchCall, definition: &[u8], level: Level) -> bool {
    let rules = level.rules();
    if call.query.is_by_labels() {
        return !rules.has_time_series;
    }
    // FT.CUTOFFS is an internal query that precedes some changes of an index.
    if call.row == CUTOFFS_ROW {
        return !rules.has_temporary_indexes;
    }
    if matches!(call.row.name, "ft.hybrid" | "ft.profile") {
        return !rules.serves_hybrid_search;
    }
    // From the level with `has_lexicon` on, a group can hold every definition, so decoding is
    // needless.
    rules.has_search
        && !rules.has_lexicon
        && Definition::from_bytes(definition).is_ok_and(|index| index.level() > level)
}
