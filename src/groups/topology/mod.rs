//! What this node has heard about the other groups.

pub(crate) mod hints;
pub(crate) mod move_meter;
pub(crate) mod pauses;
