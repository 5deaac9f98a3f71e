//! The invariants of the clients that hear the whole cluster. A reader of `CHANGES … CLUSTER` gets
//! each key's changes once and in order, also across moves. A subscriber gets each keyspace
//! notification of another group at most once. A client that tracks all keys (BCAST) gets an
//! invalidation after each change in another group.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use nodesync_base::types::groups::Ownership;
use nodesync_base::types::{Database, GroupId, Index, Key, Publication, Value};
use nodesync_protocol::{ClusterPosition, EventClasses, Reply};
use nodesync_service::notify;
use nodesync_store::Change;

use super::committed::CommittedStates;
use crate::features::Feature;
use crate::groups::worlds::Worlds;
use crate::stage::Stage;
use crate::workloads::cluster::Cluster;

const IN_ORDER: &str = "the cluster's feed has each key's changes once, and in order";

/// The committed changes that the reader and the subscriber have not got yet.
#[derive(Default)]
pub struct FeedChecker {
    /// False in half of the runs: there no client listens.
    is_on: bool,
    /// The reader's position; empty until `$` has found one.
    position: ClusterPosition,
    /// The committed changes of each key in database 0 that the reader has not got, in order.
    unread: BTreeMap<Key, VecDeque<(GroupId, Index)>>,
    /// The number of committed notifications that the subscriber has not got, by channel and key.
    unheard: BTreeMap<(Value, Value), u64>,
    /// The keys of other groups that have changed since their latest invalidation.
    stale: BTreeSet<Key>,
}

impl FeedChecker {
    /// Nothing is committed yet.
    pub fn new(is_on: bool) -> FeedChecker {
        FeedChecker { is_on, ..FeedChecker::default() }
    }

    /// True if the run has the reader and the subscriber.
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// The position after the reader's latest reply.
    pub fn position(&self) -> &ClusterPosition {
        &self.position
    }

    /// True if the reader has got every committed change.
    pub fn is_all_read(&self) -> bool {
        self.unread.is_empty()
    }

    /// True if the tracking client has got an invalidation after every committed change.
    pub fn is_cache_fresh(&self) -> bool {
        self.stale.is_empty()
    }

    /// Notes the changes that a group has committed.
    pub fn note_changes(&mut self, place: usize, group: GroupId, changes: &[Change]) {
        if !self.is_on {
            return;
        }
        for change in changes {
            let is_of_key = !change.event.clears() && !change.event.hands_over();
            if is_of_key && Database::of(&change.key) == Database::ZERO {
                let unread = self.unread.entry(change.key[..].into()).or_default();
                unread.push_back((group, change.index));
            }
            if place > 0 {
                if is_of_key {
                    self.stale.insert(change.key.clone());
                }
                notify(classes(), change, &[], |Publication { channel, message, .. }| {
                    let event = (channel.clone(), message[..].into());
                    *self.unheard.entry(event).or_default() += 1;
                });
            }
        }
    }

    /// Takes the notifications that the subscriber has got, and subscribes again after a restart.
    pub fn hear_notifications(&mut self, worlds: &mut Worlds) {
        let process = worlds[0].machines()[0].process.as_mut();
        let Some(thread) = process.and_then(|process| process.groups.as_mut()) else {
            // A client drops its cache with its connection.
            return self.stale.clear();
        };
        thread.wanted_events = classes();
        for invalidated in mem::take(&mut thread.invalidations) {
            match invalidated {
                Some(keys) => keys.iter().for_each(|key| _ = self.stale.remove(key)),
                None => self.stale.clear(),
            }
        }
        for Publication { channel, message, .. } in mem::take(&mut thread.notifications) {
            worlds.coverage.count("notifications of other groups");
            let event = (channel, message);
            match self.unheard.get_mut(&event) {
                Some(unheard @ 1..) => *unheard -= 1,
                _ => {
                    worlds.fail("a notification is committed, and comes once", format!("{event:?}"))
                }
            }
        }
    }

    /// Checks the reader's next reply, and advances its position.
    pub fn take_changes(
        &mut self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        reply: &Reply,
    ) {
        if let Err(how) = self.follow_reply(worlds, committed, reply) {
            worlds.fail(IN_ORDER, how);
        }
    }

    fn follow_reply(
        &mut self,
        worlds: &mut Worlds,
        committed: &CommittedStates,
        reply: &Reply,
    ) -> Result<(), String> {
        let Reply::Array(items) = reply else {
            if matches!(reply, Reply::Error(error) if error.starts_with("COMPACTED")) {
                self.position.0.clear();
            }
            return Ok(());
        };
        let [position, Reply::Array(changes)] = &items[..] else {
            return Err(format!("{reply:?}"));
        };
        let position = ClusterPosition::parse(text(position)).ok_or(format!("{position:?}"))?;
        let is_known = |(group, index): &(GroupId, u64)| {
            position.0.get(group).is_some_and(|known| *index <= known.index)
        };
        if self.position.0.is_empty() {
            let layouts = committed.layouts().filter(|(_, it)| it.ownership == Ownership::Removed);
            let removed: Vec<GroupId> =
                layouts.map(|(_, it)| it.own).filter(|it| !position.0.contains_key(it)).collect();
            // `$` skips the beginning of each key's changes, with BLOCK also some of those told.
            for unread in self.unread.values_mut() {
                let is_past = |it: &mut (GroupId, u64)| is_known(it) || removed.contains(&it.0);
                while unread.pop_front_if(is_past).is_some() {}
            }
        } else {
            for change in changes {
                let Reply::Array(fields) = change else { return Err(format!("{change:?}")) };
                match text(&fields[1]) {
                    b"slots_in" => worlds.coverage.count("arrivals in the cluster's feed"),
                    b"slots_out" | b"flushall" => {}
                    _ => {
                        worlds[0].coverage().exercise(Feature::ClusterFeed);
                        let unread = self.unread.get_mut(text(&fields[2]));
                        let next = unread.and_then(|unread| unread.pop_front());
                        let next = next.map(|(group, index)| format!("{group}:{index}"));
                        if next.as_ref().is_none_or(|next| next.as_bytes() != text(&fields[0])) {
                            return Err(format!("{change:?}, but the key's next one is {next:?}"));
                        }
                    }
                }
            }
        }
        self.unread.retain(|_, unread| !unread.is_empty());
        if let Some(skipped) = self.unread.iter().find(|(_, it)| it.iter().any(is_known)) {
            return Err(format!("{position} skips one of {skipped:?}"));
        }
        self.position = position;
        Ok(())
    }
}

fn classes() -> EventClasses {
    EventClasses::parse("EA").expect("these are classes")
}

fn text(reply: &Reply) -> &[u8] {
    match reply {
        Reply::Text(text) => text.as_bytes(),
        Reply::Bulk(bytes) => bytes,
        other => panic!("{other:?} is no text"),
    }
}
