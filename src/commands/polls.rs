//! Idle workers ask for a job again and again. Such a *poll* is a write, but while it finds nothing
//! it changes no data, and should not cost an entry of the log on every disk.
//!
//! So each poll names its *probes*: reads that all return 0 if the poll would find nothing. The
//! connection runs them as strong reads, and proposes the poll only if they find something.

use crate::prelude::*;
use crate::{EditCollection, Exists, GroupConsumer};

/// How to tell that a write would find nothing.
#[derive(Debug)]
pub struct Poll<'a> {
    /// Any outcome but `Integer(0)`, also an error, leaves the write to the log.
    pub probes: Vec<Command<'a>>,
    /// The outcome of the write if it finds nothing.
    pub outcome: Outcome,
    /// The consumer of the write's streams. Its time of last activity must still reach the log: see
    /// [`Command::touch_consumers`].
    pub consumer: Option<GroupConsumer<'a>>,
}

impl<'a> Poll<'a> {
    /// A pop from these keys. An empty collection does not exist.
    fn of_keys(keys: Vec<&'a [u8]>, outcome: Outcome) -> Poll<'a> {
        Poll { probes: vec![Exists { keys }.into()], outcome, consumer: None }
    }
}

impl<'a> Command<'a> {
    /// The command as a poll, if it takes elements from a queue.
    pub fn as_poll(&self) -> Option<Poll<'a>> {
        match self {
            Command::PopFirst(pop) => Some(Poll::of_keys(pop.keys.clone(), Outcome::Nil)),
            Command::LMove(lmove) => Some(Poll::of_keys(vec![lmove.from.0], Outcome::Nil)),
            Command::XRead(read) => read.as_poll(),
            Command::EditCollection(EditCollection { key, edit }) => {
                let outcome = match edit {
                    Edit::StreamEdit(edit) => return edit.as_poll(key),
                    Edit::Pop(_) => Outcome::Nil,
                    Edit::SPop(pop) => pop.nothing(),
                    Edit::ZPop(pop) => pop.nothing(),
                    _ => return None,
                };
                Some(Poll::of_keys(vec![*key], outcome))
            }
            _ => None,
        }
    }
}
