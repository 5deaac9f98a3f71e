//! Slow calls to a group below feature level 10, which reports no progress. The caller can only
//! guess from the kind of a call that it is slow.

use crate::wire::message::Call;

/// The time that a caller adds to its usual wait before it sends a copy to the next member. Each
/// copy of a query runs to its end, so a query gets half of its time-out.
pub fn further_wait_ms(call: &Call) -> u64 {
    match call {
        Call::Search { millis, .. } | Call::CheckedSearch { millis, .. } => millis / 2,
        _ => 0,
    }
}

/// True if a member that has not answered gets no second copy. These calls, such as that of KEYS,
/// visit all keys of the group, and a second copy would double their time and memory.
pub fn goes_once_to_each_member(call: &Call) -> bool {
    matches!(call, Call::Survey { .. } | Call::ScatterReadPastLocks { .. })
}
