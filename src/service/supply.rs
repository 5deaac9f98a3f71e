//! The elements of one key, as they are shared out among the clients that wait for it.

use std::collections::BTreeMap;

use crate::types::{Awaited, Command, Outcome};

/// What is left of a key for the clients further back in its line.
pub struct Supply<'a> {
    key: &'a [u8],
    read: &'a dyn Fn(&Command<'_>) -> Outcome,
    /// `None` if the key has another type.
    left: BTreeMap<&'a Awaited, Option<u64>>,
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
        Supply { key, read, left: BTreeMap::new() }
    }

    /// Sets up to `count` elements aside for the next client.
    pub fn share(&mut self, awaited: &'a Awaited, count: u64) -> Share {
        let left = self.left.entry(awaited).or_insert_with(|| {
            match (self.read)(&awaited.count(self.key)) {
                Outcome::Integer(count) => Some(count.cast_unsigned()),
                _ => None,
            }
        });
        match left {
            Some(left @ 1..) => {
                *left = left.saturating_sub(count);
                Share::Some
            }
            // The readers of a stream do not compete: each has its own place or group.
            Some(0) if matches!(awaited, Awaited::Elements(_)) => Share::NoMore,
            _ => Share::Nothing,
        }
    }
}
