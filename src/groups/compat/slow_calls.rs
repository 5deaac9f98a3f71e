//! A node repeats a request to another Raft group (a *call*) at the next member if the first one is
//! silent, unless that member reports progress. A group of an older version, below feature level
//! 10, reports none. So for such a group, the caller guesses from the kind of a call whether it is
//! slow.

use crate::wire::message::Call;

/// The time that a caller adds to its usual wait before it sends a copy to the next member. Each
/// copy of a query runs to its end, so a query gets half of its time-out.
pub fn further_wait_ms(call: &Call) -> u64 {
    match call {
        Call::Search { millis, .. } | Call::CheckedSearch { millis, .. } => millis / 2,
        _ => 0,
    }
}

/// True if a member that has not answered gets no second copy of the call. Scatter reads such as
/// KEYS visit all keys of the group, so a second copy would double their time and memory.
pub fn goes_once_to_each_member(call: &Call) -> bool {
    matches!(call, Call::Survey { .. } | Call::ScatterReadPastLocks { .. })
}
