//! Clients that hear the whole cluster. A reader of `CHANGES … CLUSTER` asks another node each
//! time, and the first node of the first group has a subscriber to keyspace notifications.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::Ownership;
use nodesync_base::types::{Database, GroupId, Publication};
use nodesync_groups::GroupInput;
use nodesync_protocol::{ClusterPosition, EventClasses, Reply};
use nodesync_service::{Answer, ChangesQuery, ForwardedRequest, ListenRequest, ReplyTo, notify};
use nodesync_store::Change;

use super::federation::Federation;
use crate::features::Feature;
use crate::stage::Stage;
use crate::state::GroupInbox;
use crate::workloads::cluster::Cluster;

const IN_ORDER: &str = "the cluster's feed has each key's changes once, and in order";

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

impl Federation {
    /// Notes the changes that a group has committed.
    pub fn note_changes(&mut self, place: usize, group: GroupId, changes: &[Change]) {
        let listeners = &mut self.listeners;
        for change in changes.iter().filter(|_| listeners.are_on) {
            let is_of_key = !change.event.clears() && !change.event.hands_over();
            if is_of_key && Database::of(&change.key) == Database::ZERO {
                let unread = listeners.unread.entry(change.key[..].into()).or_default();
                unread.push_back((group, change.index));
            }
            if place > 0 {
                notify(classes(), change, &[], |Publication { channel, message, .. }| {
                    let event = (channel.clone(), message[..].into());
                    *listeners.unheard.entry(event).or_default() += 1;
                });
            }
        }
    }

    /// The listeners have their turn.
    pub fn run_listeners(&mut self) {
        // A restore takes a group's keys back in time, and begins its log anew.
        if !self.listeners.are_on || !self.restores.former.is_empty() || !self.all_have_entered() {
            return;
        }
        self.hear_notifications();
        match self.listeners.call.take_if(|inbox| Arc::strong_count(inbox) == 1) {
            Some(inbox) => {
                if let Some(GroupInput::Answer(_, Answer::Reply(reply))) = inbox.0.lock().pop()
                    && let Err(how) = self.take_changes(&reply)
                {
                    self.fail(IN_ORDER, how);
                }
            }
            // The pauses let the reader fall behind a move.
            None if self.listeners.call.is_none() && self.listeners.rng.chance(1, 4) => {
                self.ask_for_changes();
            }
            None => {}
        }
    }

    fn hear_notifications(&mut self) {
        let process = self.worlds[0].machines()[0].process.as_mut();
        let Some(thread) = process.and_then(|process| process.groups.as_mut()) else { return };
        thread.wanted_events = classes();
        for Publication { channel, message, .. } in mem::take(&mut thread.notifications) {
            self.coverage.count("notifications of other groups");
            let event = (channel, message);
            match self.listeners.unheard.get_mut(&event) {
                Some(unheard @ 1..) => *unheard -= 1,
                _ => self.fail("a notification is committed, and comes once", format!("{event:?}")),
            }
        }
    }

    fn ask_for_changes(&mut self) {
        let rng = &mut self.listeners.rng;
        let place = rng.below(self.worlds.len() as u64) as usize;
        let node = rng.below(self.worlds[place].nodes().len() as u64) as usize;
        self.ask_for_changes_at(place, node);
    }

    /// The reader sends its next call to this node.
    pub fn ask_for_changes_at(&mut self, place: usize, node: usize) {
        let rng = &mut self.listeners.rng;
        let inbox = Arc::<GroupInbox>::default();
        let count = [2, 20, 1_000][rng.below(3) as usize];
        let block = Duration::from_millis(100 * rng.below(2));
        let query =
            ChangesQuery { database: Database::ZERO, pattern: None, in_commands: false, count };
        let reply_to =
            ReplyTo { inbox: Arc::clone(&inbox) as _, ticket: 0, deadline: Now(u64::MAX) };
        let since = self.listeners.position.clone();
        self.listeners.call = Some(inbox);
        self.act(place, |world| {
            let request =
                ListenRequest::Changes { since, query, until: world.view().local(node) + block };
            let request = ForwardedRequest::Listen(Box::new(request));
            world.nodes()[node].tell_groups(GroupInput::Forwarded(request, reply_to));
        });
    }

    fn take_changes(&mut self, reply: &Reply) -> Result<(), String> {
        let listeners = &mut self.listeners;
        let Reply::Array(items) = reply else {
            if matches!(reply, Reply::Error(error) if error.starts_with("COMPACTED")) {
                listeners.position.0.clear();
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
        if listeners.position.0.is_empty() {
            let layouts =
                self.ownership.layouts().filter(|(_, it)| it.ownership == Ownership::Removed);
            let removed: Vec<GroupId> =
                layouts.map(|(_, it)| it.own).filter(|it| !position.0.contains_key(it)).collect();
            // `$` skips the beginning of each key's changes, with BLOCK also some of those told.
            for unread in listeners.unread.values_mut() {
                let is_past = |it: &mut (GroupId, u64)| is_known(it) || removed.contains(&it.0);
                while unread.pop_front_if(is_past).is_some() {}
            }
        } else {
            for change in changes {
                let Reply::Array(fields) = change else { return Err(format!("{change:?}")) };
                match text(&fields[1]) {
                    b"slots_in" => self.coverage.count("arrivals in the cluster's feed"),
                    b"slots_out" | b"flushall" => {}
                    _ => {
                        self.worlds[0].coverage().exercise(Feature::ClusterFeed);
                        let unread = listeners.unread.get_mut(text(&fields[2]));
                        let next = unread.and_then(|unread| unread.pop_front());
                        let next = next.map(|(group, index)| format!("{group}:{index}"));
                        if next.as_ref().is_none_or(|next| next.as_bytes() != text(&fields[0])) {
                            return Err(format!("{change:?}, but the key's next one is {next:?}"));
                        }
                    }
                }
            }
        }
        listeners.unread.retain(|_, unread| !unread.is_empty());
        if let Some(skipped) = listeners.unread.iter().find(|(_, it)| it.iter().any(is_known)) {
            return Err(format!("{position} skips one of {skipped:?}"));
        }
        listeners.position = position;
        Ok(())
    }
}
