//! The pops of an entry, also those that have found nothing. From them each node learns which other
//! nodes have waiting clients: see `service/turns.rs`.

use bytes::Bytes;

use crate::types::{Across, Awaited, Database, NodeId, Outcome, ReadFrom};
use crate::values::Kind;

/// What one pop has found at one of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PopAttempt {
    /// See [`Awaited::queue`].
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

/// Adds the attempts of a command with this outcome, if a waiting client may have sent it.
pub(super) fn note(attempts: &mut Vec<PopAttempt>, command: &Across<'_>, outcome: &Outcome) {
    let parts = match outcome {
        Outcome::Failed(_) | Outcome::Error(_) => return,
        Outcome::All(parts) => &parts[..],
        _ => &[],
    };
    let mut add = |awaited: &Awaited, key: &[u8], has_given: bool| {
        let found = match outcome {
            Outcome::Nil => Found::Nothing,
            _ if has_given => Found::Here,
            _ => Found::AtOtherKey,
        };
        attempts.push(PopAttempt { queue: awaited.queue(key), caller: None, found });
    };
    match command {
        Across::PopFirst { kind, keys, .. } => {
            keys.iter().for_each(|key| add(&Awaited::Elements(*kind), key, names(parts, key)));
        }
        Across::MoveElement { from: (key, _), .. } => {
            add(&Awaited::Elements(Kind::List), key, true);
        }
        // A consumer that reads its own pending entries never waits.
        Across::Streams(read) if read.sources.iter().all(|it| it.from == ReadFrom::New) => {
            let Some(reader) = read.reader else { return };
            let awaited = Awaited::Undelivered(Bytes::copy_from_slice(reader.group));
            // The streams that have delivered, in the order of the sources.
            let mut parts = parts.iter().peekable();
            for source in &read.sources {
                let is_own =
                    |it: &&Outcome| matches!(it, Outcome::All(it) if names(it, source.key));
                add(&awaited, source.key, parts.next_if(is_own).is_some());
            }
        }
        _ => {}
    }
}

/// True if these parts of an outcome begin with the client's name for a key.
fn names(parts: &[Outcome], key: &[u8]) -> bool {
    matches!(parts.first(), Some(Outcome::Value(name)) if name[..] == *Database::split(key).1)
}
