//! The elements of one key, as they are shared out among the clients that wait for it.

use std::collections::BTreeMap;

use crate::commands::Command;
use crate::types::{Awaited, Outcome};

/// What is left of a key for the clients further back in its line.
pub struct Supply<'a> {
    key: &'a [u8],
    read: &'a dyn Fn(&Command<'_>) -> Outcome,
    rivals_ahead: &'a dyn Fn(u32) -> Vec<u64>,
    /// `None` if the key has another type.
    left: BTreeMap<&'a Awaited, Option<Left>>,
    has_yielded: bool,
}

/// The elements that are not shared out yet.
struct Left {
    count: u64,
    /// For each further client: the clients of other nodes that come before it.
    rivals_ahead: std::vec::IntoIter<u64>,
    /// True once an element is set aside for one of those.
    has_rivals: bool,
}

/// What there is for a client.
#[derive(Debug, PartialEq, Eq)]
pub enum Share {
    /// At least one element.
    Some,
    /// Nothing.
    Nothing,
    /// Nothing, and neither for the clients behind it.
    NoMore,
}

impl<'a> Supply<'a> {
    /// All elements of a key. `read` executes a read of this node's store.
    pub fn of(key: &'a [u8], read: &'a dyn Fn(&Command<'_>) -> Outcome) -> Supply<'a> {
        Supply {
            key,
            read,
            rivals_ahead: &|_| Vec::new(),
            left: BTreeMap::new(),
            has_yielded: false,
        }
    }

    /// The same, with turns for the clients of other nodes: see
    /// [`Turns::rivals_ahead`](super::turns::Turns::rivals_ahead).
    pub fn in_turns(self, rivals_ahead: &'a dyn Fn(u32) -> Vec<u64>) -> Supply<'a> {
        Supply { rivals_ahead, ..self }
    }

    /// True if a client has got nothing although an element is set aside for another node.
    pub fn has_yielded(&self) -> bool {
        self.has_yielded
    }

    /// What there is for the next client.
    pub fn peek(&mut self, awaited: &'a Awaited) -> Share {
        let left = self.left.entry(awaited).or_insert_with(|| {
            let Outcome::Integer(count) = (self.read)(&awaited.count(self.key)) else {
                return None;
            };
            // XREAD takes nothing away, so it has no rivals.
            let is_contested = count > 0 && !matches!(awaited, Awaited::Behind(_));
            let rivals_ahead = is_contested.then(|| (self.rivals_ahead)(awaited.queue(self.key)));
            let rivals_ahead = rivals_ahead.unwrap_or_default().into_iter();
            let mut left = Left { count: count.cast_unsigned(), rivals_ahead, has_rivals: false };
            left.set_aside();
            Some(left)
        });
        let Some(left) = left else { return Share::Nothing };
        if left.count > 0 {
            return Share::Some;
        }
        self.has_yielded |= left.has_rivals;
        // The readers of a stream do not compete: each has its own place or group.
        if matches!(awaited, Awaited::Elements(_)) { Share::NoMore } else { Share::Nothing }
    }

    /// Gives up to `count` elements to the client for which [`Supply::peek`] has found some.
    pub fn take(&mut self, awaited: &Awaited, count: u64) {
        if let Some(Some(left)) = self.left.get_mut(awaited) {
            left.count = left.count.saturating_sub(count);
            left.set_aside();
        }
    }
}

impl Left {
    /// Sets an element aside for each client of another node that comes before the next one here.
    fn set_aside(&mut self) {
        let count = self.rivals_ahead.next().unwrap_or(0).min(self.count);
        self.count -= count;
        self.has_rivals |= count > 0;
    }
}
