//! A blocked pop, such as BLPOP, may wait for a key in a Raft group of an older version, below
//! feature level 8. Such a group does not remember which elements other nodes wait for (their
//! *wants*). So the node makes one `Watch` call, a long poll, for each key, and the response does
//! not say whether an element has come. This file tracks those calls, and converts the `Watch`
//! calls that older nodes send here.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::types::{Awaited, Key};
use nodesync_service::{ElementCounts, Wants};

use crate::wire::message::{Call, WantsChange};

/// This node's calls of [`Call::Watch`], by their numbers.
#[derive(Debug, Default)]
pub struct Watches(BTreeMap<u64, (Key, Wants)>);

impl Watches {
    /// Returns the call that watches a key for at most `hold`.
    pub fn begin(&mut self, number: u64, key: Key, wants: Wants, hold: Duration) -> Call {
        let awaited = wants.iter().map(|(awaited, _)| (key.clone(), awaited.clone())).collect();
        let earlier = self.0.insert(number, (key, wants));
        debug_assert!(earlier.is_none(), "each call has its own number");
        Call::Watch { wants: awaited, millis: hold.as_millis() as u64 }
    }

    /// Ends the call with this number, if it is a `Watch`. Reports one element for each want, so
    /// that a pop finds out whether the element exists.
    pub fn end(&mut self, number: u64) -> Option<(Key, ElementCounts)> {
        let (key, wants) = self.0.remove(&number)?;
        Some((key, wants.into_iter().map(|(awaited, _)| (awaited, 1)).collect()))
    }
}

/// The wants of another node's [`Call::Watch`], as if its clients had just begun to wait.
pub fn as_changes(wants: Vec<(Key, Awaited)>) -> Vec<WantsChange> {
    let mut by_key = BTreeMap::<Key, Vec<_>>::new();
    for (key, awaited) in wants {
        by_key.entry(key).or_default().push((awaited, 0));
    }
    by_key.into_iter().map(|(key, wants)| WantsChange { key, wants }).collect()
}
