//! Keyspace notifications arise in the Raft group that owns the key, but a client subscribes at any
//! node. This file fetches the other groups' notifications (*events*) for this node's clients.
//!
//! While a client listens, the node long-polls each group, from the log index that the previous
//! call has reached. The call names this node's `notify-keyspace-events` (the *classes*), so the
//! other groups need no setting. The reply to SUBSCRIBE waits briefly until all groups keep their
//! events, so that the client misses none.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{GroupId, Index};
use nodesync_protocol::{EventClasses, Reply};
use nodesync_service::{Answer, Answers, ReplyTo};

use super::invalidations;
use crate::calls::{CallResult, Context, ListenPurpose, Purpose};
use crate::wire::listen_calls::{ListenCall, ListenReply};
use crate::wire::message::{Addressed, Body, Call};

/// The longest time for which a group holds a call without events, in milliseconds.
const WAIT_MS: u64 = 1_000;

/// The time between two renewals of the lease under which all members keep their events.
const RENEWAL: Duration = Duration::from_secs(3);

/// A reply waits this long for a silent group, and a renewal for a silent member.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The pause after a call has failed.
const PAUSE: Duration = Duration::from_millis(100);

/// This node's subscriptions to the events of the other groups.
#[derive(Debug, Default)]
pub(super) struct Notifications {
    streams: BTreeMap<GroupId, EventSubscription>,
    /// The replies to SUBSCRIBE and CONFIG SET, each with its deadline. They wait until all groups
    /// keep their events, because the client's next command may cause an event.
    held: VecDeque<(Now, Reply, ReplyTo)>,
    last_call: u64,
}

/// The subscription to one group's events.
#[derive(Debug, Default)]
struct EventSubscription {
    /// The id of the log to which `since` refers.
    log: u64,
    since: Option<Index>,
    /// The classes that are wanted from `since` on; none at first.
    classes: u32,
    /// The number of the call under way, and the classes that are wanted after it.
    call: Option<(u64, u32)>,
    call_at: Now,
    renew_at: Now,
}

impl EventSubscription {
    fn has_invalidations(&self) -> bool {
        self.classes & invalidations::CLASS != 0
    }
}

impl Notifications {
    /// Holds a reply back until this node hears all groups.
    pub fn hold(&mut self, cx: &Context<'_>, reply: Reply, reply_to: ReplyTo) {
        self.held.push_back((cx.after(WAIT_MAX), reply, reply_to));
    }

    /// Asks the groups whose turn it is, and releases replies.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let mut wanted = cx.node.wanted_events().bits();
        if cx.node.tracks_prefixes() {
            wanted |= invalidations::CLASS;
        }
        let Some(layout) = cx.hints.layout().filter(|_| wanted != 0).cloned() else {
            self.streams.clear();
            return self.release_all(cx.answers);
        };
        self.streams.retain(|group, stream| {
            // A restored group counts its indexes anew.
            let continues =
                layout.groups.contains_key(group) && cx.hints.log_of(*group) == Some(stream.log);
            // The last changes of that log will never come.
            if !continues && stream.has_invalidations() {
                cx.node.invalidate_prefixes(None);
            }
            continues
        });
        let mut hears_all = true;
        for group in layout.groups.keys().copied().filter(|group| *group != layout.own) {
            match cx.hints.level(group) {
                Some(level) if level.rules().serves_listeners => {
                    hears_all &= self.ask(cx, group, wanted)
                }
                Some(_) => {}
                None => hears_all = false,
            }
        }
        if hears_all {
            self.release_all(cx.answers);
        } else {
            let now = cx.node.now();
            let overdue = self.held.partition_point(|(until, ..)| *until <= now);
            self.release(overdue, cx.answers);
        }
    }

    /// Makes the calls to a group that are due. True if the subscription has the wanted classes.
    fn ask(&mut self, cx: &mut Context<'_>, group: GroupId, wanted: u32) -> bool {
        let now = cx.node.now();
        let log = cx.hints.log_of(group).unwrap_or_default();
        let stream = self
            .streams
            .entry(group)
            .or_insert(EventSubscription { log, ..EventSubscription::default() });
        if stream.renew_at <= now {
            stream.renew_at = now + RENEWAL;
            let (to, addresses) = cx.hints.members(now, group).unwrap_or_default();
            for address in addresses {
                let call = Addressed { to, call: Call::Listen(ListenCall::KeepEvents) };
                cx.call_at(vec![address], call, Purpose::Unawaited, now + WAIT_MAX);
            }
        }
        if stream.call.map_or(stream.call_at <= now, |(_, then)| then != wanted) {
            // New classes count only from now on, so first catch up with the former classes.
            let millis = if stream.classes == wanted { WAIT_MS } else { 0 };
            self.last_call += 1;
            stream.call = Some((self.last_call, wanted));
            let EventSubscription { since, classes, .. } = *stream;
            let is_older = !cx.hints.rules(group).serves_field_notifications;
            if is_older && millis == 0 && EventClasses::from_bits(wanted).needs_newer_level() {
                cx.node.log(format!("Group {group} needs an upgrade for the event classes ocSTIV"));
            }
            let needs_upper_bits =
                EventClasses::from_bits(classes).has_subkeys() || stream.has_invalidations();
            let call = if needs_upper_bits {
                ListenCall::SubkeyEvents { since, classes, millis }
            } else {
                ListenCall::Events { since, classes: classes as u16, millis }
            };
            cx.listen(group, call, ListenPurpose::Events(group, self.last_call));
        }
        stream.classes == wanted
    }

    /// Takes the result of a call.
    pub fn ended(&mut self, cx: &mut Context<'_>, group: GroupId, number: u64, ended: CallResult) {
        let Some(stream) = self.streams.get_mut(&group) else { return };
        // Ignore a replaced call: the later call brings the same events.
        let Some((_, classes)) = stream.call.take_if(|(call, _)| *call == number) else { return };
        let Ok(Body::Listened(ListenReply::Events { next, mut publications, has_gap })) = ended
        else {
            return stream.call_at = cx.node.now() + PAUSE;
        };
        // Clients may have cached keys before the subscription has had their class.
        let has_missed_keys = has_gap || !stream.has_invalidations();
        stream.since = Some(next);
        stream.classes = classes;
        let stale = invalidations::take(&mut publications).filter(|_| !has_missed_keys);
        if stream.has_invalidations() && stale.as_ref().is_none_or(|keys| !keys.is_empty()) {
            cx.node.invalidate_prefixes(stale);
        }
        if has_gap && classes != invalidations::CLASS {
            cx.node.log(format!("Keyspace notifications of group {group} may have been lost"));
        }
        publications.iter().for_each(|publication| cx.node.notify(publication));
    }

    /// Sends all held replies.
    pub fn release_all(&mut self, answers: &mut Answers) {
        self.release(self.held.len(), answers);
    }

    /// Sends the oldest `count` held replies.
    fn release(&mut self, count: usize, answers: &mut Answers) {
        for (_, reply, reply_to) in self.held.drain(..count) {
            answers.push(reply_to, Answer::Reply(Box::new(reply)));
        }
    }

    /// The time at which [`Notifications::tick`] has work. Gossip's timer is enough for the rest.
    pub fn next_at(&self) -> Option<Now> {
        self.held.front().map(|(until, ..)| *until)
    }
}
