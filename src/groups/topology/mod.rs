//! This node's unreplicated knowledge of the cluster: slot owners, members, feature levels, the
//! speed of moves, and requested pauses. Losing any of it costs time, but never changes an answer.

pub(crate) mod hints;
pub(crate) mod move_meter;
pub(crate) mod pauses;
