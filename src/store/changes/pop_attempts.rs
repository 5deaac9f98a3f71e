//! The pops of an entry, also those that have found nothing. From them each node learns which other
//! nodes have waiting clients: see `service/blocking/turns.rs`.

use nodesync_base::types::{Awaited, NodeId, Outcome};

/// What one pop has found at one of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PopAttempt {
    /// The [queue](Awaited::queue) in which the client would wait.
    pub queue: u32,
    /// If another group has forwarded the pop: the id of its log, and its node.
    pub caller: Option<(u64, NodeId)>,
    /// What it has found.
    pub found: Found,
}

/// The result of a [`PopAttempt`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// It has taken elements of this key.
    Here,
    /// It has taken elements of another one of its keys.
    AtOtherKey,
    /// None of its keys had an element.
    Nothing,
}

impl PopAttempt {
    /// The attempt at one key of a pop with this outcome.
    pub(crate) fn new(key: &[u8], awaited: &Awaited, has_given: bool, outcome: &Outcome) -> Self {
        let found = match outcome {
            Outcome::Nil => Found::Nothing,
            _ if has_given => Found::Here,
            _ => Found::AtOtherKey,
        };
        PopAttempt { queue: awaited.queue(key), caller: None, found }
    }
}
