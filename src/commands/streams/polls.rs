//! The empty polls of consumers ([`Poll`]). XREADGROUP and XAUTOCLAIM change a stream even if they
//! find nothing: they create their consumer, and set the time at which it was seen.
//!
//! So their probe counts an unknown consumer as something to do. And the node logs the times of all
//! its consumers together later, because clients delete the consumers that seem idle.

use nodesync_base::values::{Consumer, StreamId, StreamRef};

use super::StreamChange;
use super::edit::*;
use super::groups::GroupConsumer;
use super::idle::longest_idle;
use super::outcomes::{Answer, id_string, stream_of};
use super::query::*;
use crate::Poll;
use crate::collections::{BULK_MIN, EditProperties, Queried, QueryProperties};
use crate::prelude::*;

/// A probe runs on an event loop, so it looks up at most this many pending entries. That covers
/// XAUTOCLAIM with its default COUNT.
const LOOKUPS_MAX: usize = 1_000;

/// → `Integer`: 0 if the consumer exists, and certainly would get none of the wanted entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeConsumer<'a> {
    pub of: GroupConsumer<'a>,
    pub wanted: PolledEntries,
}

/// The entries that a consumer asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolledEntries {
    /// XREADGROUP with `>`.
    New,
    /// XREADGROUP with `>` and CLAIM, and its least idle time.
    NewOrIdle(u64),
    /// XREADGROUP with an id: the consumer's pending entries after it.
    OwnAfter(StreamId),
    /// XAUTOCLAIM, which looks at up to `attempts` pending entries.
    Idle { start: StreamId, idle_min: u64, attempts: u64 },
}

encoding!(ProbeConsumer<'a> = 10 { of, wanted });
bindings!(ProbeConsumer<'_> {});
borrowed_form!(enum PolledEntries {
    0 New, 1 NewOrIdle(idle_min), 2 OwnAfter(id), 3 Idle { start, idle_min, attempts },
});

impl ReadsStream for ProbeConsumer<'_> {
    fn properties(&self) -> QueryProperties {
        let is_bulk =
            matches!(self.wanted, PolledEntries::NewOrIdle(_) | PolledEntries::Idle { .. });
        QueryProperties { level: Level::EMPTY_POLLS, flags: CHEAP, is_bulk }
    }

    fn work(&self, _: &[u8], _: &Estimate<'_, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Answer {
        let is_empty = stream_of(found.record)?.is_some_and(|it| self.is_empty(it, found.now.0));
        Ok(Outcome::Integer((!is_empty).into()))
    }
}

impl ProbeConsumer<'_> {
    fn is_empty(&self, stream: StreamRef<'_>, now: u64) -> bool {
        let GroupConsumer { group, consumer } = self.of;
        let (Some(place), Some(_)) = (stream.group(group), stream.consumer(group, consumer)) else {
            return false;
        };
        let has_new = || !stream.entries_behind(place.last).is_empty();
        match self.wanted {
            PolledEntries::New => !has_new(),
            PolledEntries::NewOrIdle(idle_min) => {
                let mut idle = longest_idle(stream, group, now, idle_min).enumerate();
                !has_new() && idle.all(|(at, (_, id))| at < LOOKUPS_MAX && !stream.has(id))
            }
            PolledEntries::OwnAfter(after) => after.next().is_none_or(|start| {
                stream.pending_within(group, Some(consumer), start..=StreamId::MAX).next().is_none()
            }),
            // XAUTOCLAIM acknowledges a deleted entry, and returns a cursor if it stops early.
            PolledEntries::Idle { start, idle_min, attempts } => {
                let all = stream.pending_within(group, None, start..=StreamId::MAX);
                (0..).zip(all).all(|(at, (id, pending))| {
                    let is_fresh = now.saturating_sub(pending.time) < idle_min;
                    at < attempts.min(LOOKUPS_MAX as u64) && is_fresh && stream.has(id)
                })
            }
        }
    }
}

impl<'a> StreamEdit<'a> {
    /// Its part of [`Command::as_poll`].
    pub(crate) fn as_poll(&self, key: &'a [u8]) -> Option<Poll<'a>> {
        let StreamChange::XAutoClaim(it) = &*self.change else { return None };
        let (of, start, idle_min) = (it.claim.by, it.start, it.claim.idle_min);
        let wanted = PolledEntries::Idle { start, idle_min, attempts: it.attempts() };
        let none = || Outcome::All(Vec::new());
        Some(Poll {
            probes: vec![StreamQuery::at(key, ProbeConsumer { of, wanted })],
            outcome: Outcome::All(vec![id_string(StreamId::MIN), none(), none()]),
            consumer: Some(of),
        })
    }
}

/// Notes the empty polls of a group's consumers → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TouchConsumers<'a> {
    pub group: &'a [u8],
    /// Each consumer with the milliseconds since its poll. The node's clock is not the log's.
    pub consumers: Vec<(&'a [u8], u64)>,
}

encoding!(TouchConsumers<'a> = 18 { group, consumers });
bindings!(TouchConsumers<'_> {});

impl<'a> Command<'a> {
    /// The command that sets the times at which consumers of the stream at `key` were seen.
    pub fn touch_consumers(key: &'a [u8], touch: TouchConsumers<'a>) -> Command<'a> {
        Edit::from(StreamEdit::new(touch)).at(key)
    }
}

impl<'a> ChangesStream<'a> for TouchConsumers<'a> {
    fn properties(&self) -> EditProperties {
        let is_bulk = self.consumers.len() > BULK_MIN;
        EditProperties { level: Level::EMPTY_POLLS, ..bulk_if(is_bulk, CHEAP) }
    }

    fn cost(&self, _: &'a [u8], _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        for &(name, ago_ms) in &self.consumers {
            let seen = editor.now.saturating_sub(ago_ms);
            // A consumer that was deleted after its poll stays deleted.
            let known = editor.held().consumer(self.group, name);
            if let Some(known) = known.filter(|known| known.seen < seen) {
                editor.stream.set_consumer(self.group, name, Consumer { seen, ..known });
                editor.event = Some("(xreadgroup)");
            }
        }
        Ok(Outcome::Done)
    }
}
