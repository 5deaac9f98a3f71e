//! The code that exists only to serve or to call released versions in other groups.

pub(super) mod compounds;
pub(super) mod polls;
pub(super) mod responses;
pub(super) mod slow_calls;
