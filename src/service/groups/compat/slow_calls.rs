//! Slow calls to a group that reports no progress. The caller can only guess from the kind of a
//! call that it is slow.

use crate::groups::message::Call;

/// The further time before the next member gets a copy. Each copy of a query runs to its end.
pub fn further_wait_ms(call: &Call) -> u64 {
    match call {
        Call::Search { millis, .. } | Call::CheckedSearch { millis, .. } => millis / 2,
        _ => 0,
    }
}

/// True if a member that has not answered gets no second copy. A second walk over all keys would
/// take the time and the working memory of the first.
pub fn goes_once_to_each_member(call: &Call) -> bool {
    matches!(call, Call::Survey { .. } | Call::ScatterReadPastLocks { .. })
}
