//! The code that exists only to serve or to call released versions in other groups.

pub(super) mod compounds;
