//! Clients of other Raft groups' nodes follow this group's changes (`CHANGES … CLUSTER`) and
//! keyspace notifications (*events*). This file serves their nodes' calls: pages of the *feed* of
//! recent changes, long polls for changes and events, and this node's subscriber counts for PUBSUB.
//!
//! Events are kept only under a lease that the listening nodes renew. Their positions are log
//! indexes, so a listener can continue at another member, and hears nothing twice.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::glob::Glob;
use nodesync_base::types::groups::Ownership;
use nodesync_base::types::{Failure, Index, Publication, Rejected};
use nodesync_protocol::{EventClasses, FeedPosition};
use nodesync_service::{ChangesCursor, ChangesQuery, Compacted, Feed, FeedPage, notify};
use nodesync_store::Change;

use super::invalidations;
use crate::calls::Context;
use crate::node::Origin;
use crate::wire::listen_calls::{GroupPage, ListenCall, ListenReply};
use crate::wire::message::Body;

/// Events are kept for this long after the latest call for them.
const LEASE: Duration = Duration::from_secs(10);

/// The most memory for kept events. It equals the limit on publications that wait for a recipient.
const EVENTS_BYTES_MAX: usize = 16 << 20;

/// About this many events are examined at a time.
const EVENTS_COUNT: usize = 10_000;

/// A page ends with the entry that brings it to this many bytes.
const PAGE_BYTES: usize = 4 << 20;

/// The pause while the apply thread has applied an entry, but has not added it to the feed yet.
const FEED_PAUSE: Duration = Duration::from_millis(1);

/// The calls of listeners that this node serves.
#[derive(Debug, Default)]
pub(crate) struct ListenSource {
    /// The latest changes without their values, and the end of their lease.
    events: Option<(Feed, Now)>,
    waiting: Vec<WaitingCall>,
    /// True if a waiting call may have its response now.
    has_news: bool,
    next_at: Option<Now>,
}

#[derive(Debug)]
struct WaitingCall {
    origin: Origin,
    call: ListenCall,
    /// The store's index after the call's ReadIndex.
    applied: Index,
    until: Now,
}

impl ListenSource {
    /// Takes a new call. Returns its response, unless the call needs a ReadIndex. The ReadIndex
    /// also turns the caller away from a member that is cut off, and would never have news.
    pub fn admit(&mut self, cx: &mut Context<'_>, call: &ListenCall) -> Option<Body> {
        if matches!(
            call,
            ListenCall::Events { .. } | ListenCall::SubkeyEvents { .. } | ListenCall::KeepEvents
        ) {
            cx.node.watch_changes();
            let new = || Feed::new(EVENTS_BYTES_MAX, cx.node.store().applied());
            let feed = self.events.take().map_or_else(new, |(feed, _)| feed);
            self.events = Some((feed, cx.node.now() + LEASE));
        }
        match call {
            ListenCall::KeepEvents => Some(Body::Done(true)),
            ListenCall::Subscribers(query) => {
                Some(Body::Listened(ListenReply::Subscribers(cx.node.subscribers(query))))
            }
            _ => None,
        }
    }

    /// Takes a call whose ReadIndex is granted.
    pub fn add(&mut self, cx: &mut Context<'_>, origin: Origin, call: ListenCall) {
        if matches!(call, ListenCall::AwaitChange { .. }) {
            // Subscribe before reading the feed, so that no change comes unnoticed in between.
            cx.node.watch_changes();
        }
        let until = match call {
            ListenCall::Changes { .. } => cx.deadline(),
            _ => cx.node.now() + Duration::from_millis(call.wait_ms()).min(LEASE),
        };
        self.waiting.push(WaitingCall { origin, call, applied: cx.node.store().applied(), until });
        self.has_news = true;
    }

    /// Takes the changes of an applied entry.
    pub fn changed(&mut self, index: Index, changes: &[Change]) {
        if let Some((events, _)) = &mut self.events {
            events.add(index, changes);
        }
        self.has_news = true;
    }

    /// Returns the responses that are due.
    pub fn tick(&mut self, cx: &Context<'_>) -> Vec<(Origin, Body)> {
        let (now, mut responses) = (cx.node.now(), Vec::new());
        self.events.take_if(|(_, until)| *until <= now);
        if !std::mem::take(&mut self.has_news) && self.next_at.is_none_or(|at| at > now) {
            return responses;
        }
        let events = self.events.as_ref().map(|(events, _)| events);
        self.waiting.retain_mut(|waiting| {
            let Some(body) = waiting.response(cx, events) else { return true };
            responses.push((waiting.origin, body));
            false
        });
        let due = |waiting: &WaitingCall| match waiting.call {
            ListenCall::Changes { .. } => now + FEED_PAUSE,
            _ => waiting.until,
        };
        self.next_at = self.waiting.iter().map(due).min();
        responses
    }

    /// The time at which [`ListenSource::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.next_at
    }

    /// True while this node must report the changes of its entries.
    pub fn wants_changes(&self) -> bool {
        self.events.is_some()
            || self
                .waiting
                .iter()
                .any(|waiting| matches!(waiting.call, ListenCall::AwaitChange { .. }))
    }
}

impl WaitingCall {
    /// The response, or `None` while the call keeps waiting.
    fn response(&mut self, cx: &Context<'_>, events: Option<&Feed>) -> Option<Body> {
        let is_over = cx.node.now() >= self.until;
        match &mut self.call {
            ListenCall::Changes { since, query } => {
                let overdue = || is_over.then(|| Body::Unserved(Rejected::Busy.into()));
                changes(cx, *since, query, self.applied).or_else(overdue)
            }
            ListenCall::AwaitChange { since, .. } => {
                let mut has_news = false;
                cx.node.read_feed(&mut |feed| has_news = feed.has_news(*since));
                (has_news || is_over).then_some(Body::Done(has_news))
            }
            ListenCall::Events { since, classes, .. } => {
                notifications(events, since.get_or_insert(self.applied), (*classes).into(), is_over)
            }
            ListenCall::SubkeyEvents { since, classes, .. } => {
                notifications(events, since.get_or_insert(self.applied), *classes, is_over)
            }
            ListenCall::KeepEvents | ListenCall::Subscribers(_) => Some(Body::Done(true)),
        }
    }
}

/// The response to a call for the events after the entry `next`, which this function advances.
/// `None` while there are no events, unless the call's time `is_over`.
fn notifications(
    events: Option<&Feed>,
    next: &mut Index,
    classes: u32,
    is_over: bool,
) -> Option<Body> {
    let Some(events) = events else { return Some(Body::Unserved(Rejected::Busy.into())) };
    let has_gap = *next < events.oldest();
    let (mut publications, mut bytes) = (Vec::new(), 0);
    *next = events.oldest().max(*next);
    while publications.is_empty() && events.has_news(*next) {
        let page = events.page(Some(*next), EVENTS_COUNT).ok()?;
        *next = page.next;
        for entry in page.changes.chunk_by(|one, other| one.index == other.index) {
            let mut add = |message: &Publication| {
                bytes += message.channel.len() + message.message.len();
                publications.push(message.clone());
            };
            for change in entry {
                let subkeys = change.edits.as_deref().unwrap_or_default();
                notify(EventClasses::from_bits(classes), change, subkeys, &mut add);
            }
            if classes & invalidations::CLASS != 0 {
                invalidations::events_of(entry).iter().for_each(add);
            }
            // One change of a hash may have a message for each of its fields.
            if bytes >= PAGE_BYTES {
                *next = entry[0].index;
                break;
            }
        }
    }
    let is_due = is_over || has_gap || !publications.is_empty();
    is_due.then_some(Body::Listened(ListenReply::Events { next: *next, publications, has_gap }))
}

/// The response to a call for changes. `None` until the feed has the entry `applied`: the caller
/// relies on seeing each departure of slots to another group that was committed before its call.
fn changes(
    cx: &Context<'_>,
    since: Option<FeedPosition>,
    query: &ChangesQuery,
    applied: Index,
) -> Option<Body> {
    // This group has left the cluster, and the caller has yet to learn that. It would take this log
    // for that of a new group.
    if cx.node.store().layout().is_some_and(|layout| layout.ownership == Ownership::Removed) {
        return Some(Body::Unserved(Rejected::NoOwner.into()));
    }
    let (index, mut is_on, mut found) = (since.map(|since| since.index), true, None);
    cx.node.read_feed(&mut |feed| {
        is_on = feed.is_on();
        found = (feed.latest() >= applied).then(|| {
            let departures = feed.departures(index.unwrap_or(Index::MAX));
            (feed.page(index, query.count as usize), departures)
        });
    });
    if !is_on {
        return Some(Body::Listened(ListenReply::NoFeed));
    }
    let (mut page, departures) = match found? {
        (Ok(page), departures) => (page, departures),
        (Err(Compacted { oldest }), _) => {
            return Some(Body::Listened(ListenReply::Compacted(oldest)));
        }
    };
    let following = ChangesCursor {
        database: query.database,
        since,
        count: query.count as usize,
        pattern: query.pattern.as_ref().map(|pattern| Glob::new(pattern)),
        in_commands: query.in_commands,
        deadline: Now::default(),
        group: Some(cx.hints.own()),
    };
    let bytes = cut(&mut page, &following);
    // The client wants commands that replay the changes, and none flushes only some slots.
    if let Some(flush) = page.changes.iter().find(|change| following.has_no_commands(change)) {
        return Some(Body::Listened(ListenReply::Compacted(flush.index)));
    }
    // Commands come in parts, but the values of one entry stay together.
    if !query.in_commands && bytes > cx.settings.response_bytes_max {
        return Some(Body::Refused(Failure::TooLongToForward.to_string()));
    }
    let (next, changes) = following.select(page.next, &page.changes);
    let first = page.changes.first().map(|change| change.index);
    let arrivals = page.changes.iter().filter_map(Change::arrival).collect();
    let page = GroupPage { next, first, changes, arrivals, departures };
    Some(Body::Listened(ListenReply::Page(page)))
}

/// Truncates a page once it is long, or before an entry that must begin a page: an arrival of
/// slots, or a flush that no command replays. Returns the approximate bytes of its keys and
/// strings.
fn cut(page: &mut FeedPage, following: &ChangesCursor) -> usize {
    let (mut kept, mut bytes) = (0, 0);
    for entry in page.changes.chunk_by(|one, other| one.index == other.index) {
        let must_be_first =
            |change: &Change| change.arrival().is_some() || following.has_no_commands(change);
        if kept > 0 && (bytes >= PAGE_BYTES || entry.iter().any(must_be_first)) {
            page.next = entry[0].index - 1;
            break;
        }
        let len = |change: &Change| change.key.len() + change.text().map_or(0, |text| text.len());
        (kept, bytes) = (kept + entry.len(), bytes + entry.iter().map(len).sum::<usize>());
    }
    page.changes.truncate(kept);
    bytes
}
