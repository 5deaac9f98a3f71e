//! The command CHANGES, by which a client follows the writes of a database.
//!
//! The [feed](super::Feed) has the changes of all keys, in pages. This file selects the changes
//! that one client wants, and builds its reply: the new values, or commands that replay the
//! changes. The reply also has the *position* in the log from which the client continues.

use nodesync_base::clock::Now;
use nodesync_base::types::glob::Glob;
use nodesync_base::types::{Database, GroupId, Index};
use nodesync_commands::Event;
use nodesync_protocol::{FeedPosition, Reply};
use nodesync_store::Change;

use super::commands::ReplayCommands;
use super::{Compacted, FeedPage};
use crate::pubsub::subscriptions::matches;

/// The arguments and the position of a CHANGES command that has not replied yet.
#[derive(Debug)]
pub struct ChangesCursor {
    /// The database whose changes the client sees.
    pub database: Database,
    /// The position to continue from. `None` for the present one.
    pub since: Option<FeedPosition>,
    /// The number of changes to look through at a time.
    pub count: usize,
    /// The glob that keys must match.
    pub pattern: Option<Glob>,
    /// True if the client wants commands that replay the changes, instead of values.
    pub in_commands: bool,
    /// The time at which the client gets an empty reply if nothing has changed.
    pub deadline: Now,
    /// With `CHANGES … CLUSTER`, which follows all Raft groups: the group whose changes these are.
    pub group: Option<GroupId>,
}

/// The result of giving a page to a CHANGES command.
#[derive(Debug)]
pub enum ChangesProgress {
    /// The client's reply.
    Done(Reply),
    /// There were changes, but none for this client: read the next page at once.
    More,
    /// There is no new change.
    Nothing,
}

impl ChangesCursor {
    /// Advances over the next page, and builds the reply if one is due.
    pub fn take(&mut self, now: Now, page: Result<FeedPage, Compacted>) -> ChangesProgress {
        let FeedPage { next, changes } = match page {
            Ok(page) => page,
            Err(Compacted { oldest }) => {
                return ChangesProgress::Done(Reply::error(format!("COMPACTED {oldest}")));
            }
        };
        let (position, told) = self.select(next, &changes);
        self.since = Some(position);
        if told.is_empty() && now < self.deadline {
            return if changes.is_empty() {
                ChangesProgress::Nothing
            } else {
                ChangesProgress::More
            };
        }
        let position = match self.in_commands {
            true => Reply::text(position.to_string()),
            false => Reply::Integer(next as i64),
        };
        ChangesProgress::Done(Reply::Array(vec![position, Reply::Array(told)]))
    }

    /// The replies for those changes up to `next` that the client wants, and the position after
    /// them.
    pub fn select(&self, next: Index, changes: &[Change]) -> (FeedPosition, Vec<Reply>) {
        if self.in_commands {
            return self.commands(next, changes);
        }
        let wanted = changes.iter().filter(|change| self.wants(change));
        (FeedPosition::behind(next), wanted.map(|change| reply(change, self.group)).collect())
    }

    /// True if no command can replay this change for the client: it flushes only some slots.
    /// FLUSHDB would also remove the keys that other groups have written since their own flush.
    pub fn has_no_commands(&self, change: &Change) -> bool {
        self.in_commands && change.flushed_slots().is_some() && self.wants(change)
    }

    /// True if the client wants to know of a change.
    fn wants(&self, change: &Change) -> bool {
        let (database, key) = Database::split(&change.key);
        match change.event {
            Event::Library => false,
            // A group without slots has flushed nothing of the cluster.
            _ if self.group.is_some() && change.flushed_slots().is_some_and(|it| it.is_empty()) => {
                false
            }
            // FLUSHALL and FLUSHDB remove the keys that this client follows, whatever its pattern.
            Event::Clear | Event::SlotsOut | Event::SlotsIn => true,
            _ if database != self.database => false,
            Event::ClearDatabase => true,
            _ => self.pattern.as_ref().is_none_or(|glob| matches(glob, key)),
        }
    }

    /// The changes up to `next` as `[index, event, key, commands]`, and the position after them.
    /// Stops early, perhaps within an entry, when the reply is full.
    fn commands(&self, next: Index, changes: &[Change]) -> (FeedPosition, Vec<Reply>) {
        let (mut commands, mut told) = (ReplayCommands::default(), Vec::new());
        let since = self.since.unwrap_or_default();
        // The last complete entry, and the number of changes up to its end.
        let (mut index, mut before) = (since.index, 0);
        for (number, change) in changes.iter().enumerate().skip(since.changes) {
            if let Some(last) = number.checked_sub(1).map(|last| &changes[last])
                && last.index != change.index
            {
                (index, before) = (last.index, number);
            }
            let position = |at| FeedPosition { index, changes: number - before, at };
            if commands.is_full() {
                return (position(0), told);
            }
            if !self.wants(change) {
                continue;
            }
            let at = if number == since.changes { since.at } else { 0 };
            let rest = commands.repeat(change, at);
            let [index, event, key] = head(change, self.group);
            told.push(Reply::Array(vec![index, event, key, commands.take()]));
            if let Some(at) = rest {
                return (position(at), told);
            }
        }
        (FeedPosition::behind(next), told)
    }
}

/// The index, event and key of a change. In the feed of a whole cluster, the index also names the
/// `group`.
fn head(change: &Change, group: Option<GroupId>) -> [Reply; 3] {
    let key = match change.event.clears() {
        true => {
            let slots = group.and_then(|_| change.flushed_slots());
            slots.map_or(Reply::Null, |slots| Reply::text(slots.to_string()))
        }
        // The handover (the slots that leave this group or come to it) goes in place of the key:
        // both forms of CHANGES have a key, but only one has a value.
        false if change.event.hands_over() => {
            change.text().cloned().map_or(Reply::Null, Reply::Bulk)
        }
        false => Reply::Bulk(Database::client_key(change.key.clone())),
    };
    let event = Reply::text(change.event.name());
    let index = match group {
        Some(group) => Reply::text(format!("{group}:{}", change.index)),
        None => Reply::Integer(change.index as i64),
    };
    [index, event, key]
}

/// A change as `[index, event, key, value, expiry]`.
fn reply(change: &Change, group: Option<GroupId>) -> Reply {
    let [index, event, key] = head(change, group);
    let value = change.text().map_or(Reply::Null, |text| Reply::Bulk(text.clone()));
    let deadline = change.deadline.map_or(Reply::Null, |at| Reply::Integer(at.0 as i64));
    Reply::Array(vec![index, event, key, value, deadline])
}
