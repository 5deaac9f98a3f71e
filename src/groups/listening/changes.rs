//! `CHANGES` returns the changes of keys after a position (`$` for the present), and may BLOCK like
//! XREAD. With `CLUSTER` it shows the change feeds of all Raft groups as one. The client's position
//! has a log index for each group, so any node can continue from it.
//!
//! A *reader* is one such command. It asks all groups for a page, in *rounds*. Each page keeps the
//! order of its log. **The changes of a key also keep their order across a slot move:** a page that
//! begins with the arrival of slots is held back until the reader has passed their departure from
//! the former owner. If that group has been removed, the reader may have missed changes, and gets
//! `COMPACTED`.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use nodesync_base::clock::Now;
use nodesync_base::types::{Failure, GroupId, Index, Rejected, Unserved};
use nodesync_protocol::{ClusterPosition, FeedPosition, Reply};
use nodesync_service::{Answer, ChangesQuery, NO_FEED, ReplyTo};
use nodesync_store::Handover;

use crate::calls::{CallResult, Context, ListenPurpose, Purpose};
use crate::wire::listen_calls::{GroupPage, ListenCall, ListenReply};
use crate::wire::message::{Body, Call};

/// The longest time for which a group holds a call that waits for a change, in milliseconds.
const AWAIT_MS: u64 = 2_000;

/// The `CHANGES … CLUSTER` commands under way.
#[derive(Debug, Default)]
pub(super) struct ChangeReaders {
    readers: BTreeMap<u64, ChangeReader>,
    /// The readers that wait for a change, by the end of their BLOCK.
    blocked: BTreeSet<(Now, u64)>,
    /// The calls that wait for a change after an index. All blocked readers share them.
    awaited: BTreeSet<(GroupId, Index)>,
    last_number: u64,
}

#[derive(Debug)]
struct ChangeReader {
    reply_to: ReplyTo,
    query: ChangesQuery,
    /// The client's position; empty for `$`.
    since: ClusterPosition,
    /// The position after `changes`.
    position: ClusterPosition,
    changes: Vec<Reply>,
    /// The end of the command's BLOCK time.
    until: Now,
    /// A reader that starts at `$` begins no round after this time.
    deadline: Now,
    /// The number of groups asked in this round. `pages` has their responses so far.
    asked: usize,
    pages: BTreeMap<GroupId, CallResult>,
    /// The slot arrivals that the previous round has seen.
    arrivals: Vec<Handover>,
    /// True once the reader has had an extra round because of an arrival.
    has_rechecked: bool,
}

/// What follows a round.
enum AfterRound {
    Reply(Reply),
    Round,
    Block,
}

impl ChangeReaders {
    /// Begins a client's command.
    pub fn begin(
        &mut self,
        cx: &mut Context<'_>,
        since: ClusterPosition,
        query: ChangesQuery,
        until: Now,
        reply_to: ReplyTo,
    ) {
        let (position, deadline) = (since.clone(), cx.deadline());
        let (changes, asked, pages, arrivals, has_rechecked) = Default::default();
        let reader = ChangeReader {
            reply_to,
            query,
            since,
            position,
            changes,
            until,
            deadline,
            asked,
            pages,
            arrivals,
            has_rechecked,
        };
        self.last_number += 1;
        self.readers.insert(self.last_number, reader);
        self.begin_round(cx, self.last_number);
    }

    fn begin_round(&mut self, cx: &mut Context<'_>, number: u64) {
        let Some(reader) = self.readers.get_mut(&number) else { return };
        let groups = groups(cx);
        let is_old = |group: &GroupId| {
            cx.hints.level(*group).is_some_and(|level| !level.rules().serves_listeners)
        };
        if groups.iter().any(is_old) {
            return self.answer(cx, number, Reply::of_failure(Failure::OwnerNotUpgraded));
        }
        reader.asked = groups.len();
        for group in groups {
            // A group that the position does not name is newer than the position, so read its whole
            // log.
            let known = reader.position.0.get(&group).copied().unwrap_or_default();
            let since = (!reader.position.0.is_empty()).then_some(known);
            let call = Call::Listen(ListenCall::Changes { since, query: reader.query.clone() });
            let purpose = Purpose::Listen(ListenPurpose::Page(number, group));
            cx.call(group, call, purpose, cx.deadline());
        }
    }

    /// Takes a group's response to a reader.
    pub fn take_page(
        &mut self,
        cx: &mut Context<'_>,
        number: u64,
        group: GroupId,
        ended: CallResult,
    ) {
        let Some(reader) = self.readers.get_mut(&number) else { return };
        reader.pages.insert(group, ended);
        if reader.pages.len() < reader.asked {
            return;
        }
        // The set of groups has changed: this node lagged, and has asked too few groups or has
        // taken its own for the first group.
        if !reader.pages.keys().copied().eq(groups(cx)) {
            reader.pages.clear();
            if reader.since.0.is_empty() {
                reader.position.0.clear();
            }
            return self.begin_round(cx, number);
        }
        match reader.end_round(cx) {
            AfterRound::Reply(reply) => self.answer(cx, number, reply),
            AfterRound::Round => self.begin_round(cx, number),
            AfterRound::Block => {
                self.blocked.insert((reader.until, number));
                for group in groups(cx) {
                    let since = reader.position.0.get(&group).map_or(0, |known| known.index);
                    // A call from an earlier index ends at this reader's next change, too.
                    if self.awaited.range((group, 0)..=(group, since)).next().is_none() {
                        self.awaited.insert((group, since));
                        let call = ListenCall::AwaitChange { since, millis: AWAIT_MS };
                        cx.listen(group, call, ListenPurpose::Change(group, since));
                    }
                }
            }
        }
    }

    /// Takes the end of a call that waited for a change. Each blocked reader begins a round to find
    /// out what has changed.
    pub fn wake(&mut self, cx: &mut Context<'_>, group: GroupId, since: Index) {
        self.awaited.remove(&(group, since));
        for (_, number) in mem::take(&mut self.blocked) {
            self.begin_round(cx, number);
        }
    }

    /// Answers the readers whose BLOCK is over.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        while let Some(&(until, number)) = self.blocked.first()
            && until <= cx.node.now()
        {
            self.blocked.pop_first();
            if let Some(reply) = self.readers.get_mut(&number).map(ChangeReader::reply) {
                self.answer(cx, number, reply);
            }
        }
    }

    fn answer(&mut self, cx: &mut Context<'_>, number: u64, reply: Reply) {
        if let Some(reader) = self.readers.remove(&number) {
            cx.answers.push(reader.reply_to, Answer::Reply(Box::new(reply)));
        }
    }

    /// The time at which [`ChangeReaders::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.blocked.first().map(|(until, _)| *until)
    }

    /// The clients that wait.
    pub fn into_clients(self) -> impl Iterator<Item = ReplyTo> {
        self.readers.into_values().map(|reader| reader.reply_to)
    }
}

/// The groups of the cluster, also if it has only one.
fn groups(cx: &Context<'_>) -> Vec<GroupId> {
    cx.hints.layout().map_or(vec![GroupId::FIRST], |layout| layout.remaining().collect())
}

impl ChangeReader {
    fn end_round(&mut self, cx: &Context<'_>) -> AfterRound {
        let (mut pages, mut unserved) = (BTreeMap::new(), None);
        for (group, ended) in mem::take(&mut self.pages) {
            match ended {
                Ok(Body::Listened(ListenReply::Page(page))) => _ = pages.insert(group, page),
                // Return an error before any change. Otherwise a busy group would hide the error
                // for ever.
                Ok(Body::Listened(ListenReply::Compacted(oldest))) if !self.since.0.is_empty() => {
                    return AfterRound::Reply(self.compacted(group, oldest));
                }
                // `$` has found a position that is gone already.
                Ok(Body::Listened(ListenReply::Compacted(_))) => return self.look_again(cx),
                Ok(Body::Listened(ListenReply::NoFeed)) => {
                    return AfterRound::Reply(Reply::error(NO_FEED));
                }
                Ok(Body::Refused(reason)) => {
                    return AfterRound::Reply(Reply::error(format!("ERR group {group}: {reason}")));
                }
                Err(Unserved::Rejected(reason)) => unserved = Some(reason),
                // A read changes nothing, so its result is never unknown.
                Ok(_) | Err(Unserved::Unknown(_)) => unserved = Some(Rejected::NoOwner),
            }
        }
        match unserved {
            Some(reason) if self.since.0.is_empty() => {
                AfterRound::Reply(Reply::Unserved(reason.into()))
            }
            None if self.since.0.is_empty() => self.find_present(cx, &pages),
            _ => self.merge(cx, pages, unserved),
        }
    }

    /// Finds the position of `$`, in two rounds. The groups answer the first round at different
    /// moments, so one may answer before a slot's departure and another after its arrival. The
    /// second round then finds the departure, and the search begins again.
    fn find_present(
        &mut self,
        cx: &Context<'_>,
        pages: &BTreeMap<GroupId, GroupPage>,
    ) -> AfterRound {
        if self.position.0.is_empty() {
            self.position.0.extend(pages.iter().map(|(group, page)| (*group, page.next)));
            return AfterRound::Round;
        }
        if pages.values().any(|page| !page.departures.is_empty()) {
            return self.look_again(cx);
        }
        self.since = self.position.clone();
        if cx.node.now() < self.until { AfterRound::Round } else { AfterRound::Reply(self.reply()) }
    }

    fn look_again(&mut self, cx: &Context<'_>) -> AfterRound {
        self.position.0.clear();
        let is_overdue = cx.node.now() >= self.deadline;
        if is_overdue {
            AfterRound::Reply(Reply::Unserved(Rejected::Busy.into()))
        } else {
            AfterRound::Round
        }
    }

    /// Adds the pages to the reply, except those that must wait for a departure from another group.
    fn merge(
        &mut self,
        cx: &Context<'_>,
        pages: BTreeMap<GroupId, GroupPage>,
        unserved: Option<Rejected>,
    ) -> AfterRound {
        let is_removed = |group| cx.hints.layout().is_some_and(|layout| layout.is_removed(group));
        for (group, page) in &pages {
            if let Some(first) = page.first
                && page.arrivals.iter().filter_map(|arrival| arrival.from).any(is_removed)
            {
                return AfterRound::Reply(self.compacted(*group, first));
            }
        }
        let arrivals = pages.values().flat_map(|page| &page.arrivals).copied().collect();
        let seen = mem::replace(&mut self.arrivals, arrivals);
        let must_recheck = self.arrivals.iter().any(|arrival| !seen.contains(arrival));
        let may_pass = |arrival: &Handover| {
            // A restored group gains slots without a source.
            let Some(from) = arrival.from else { return true };
            // Only a page that was requested after the arrival was seen is sure to know the
            // departure.
            let source = pages.get(&from).filter(|_| seen.contains(arrival));
            source.is_some_and(|source| {
                !source.departures.iter().any(|departure| departure.precedes(arrival))
            })
        };
        let is_held = |page: &GroupPage| !page.arrivals.iter().all(may_pass);
        let held: Vec<GroupId> =
            pages.iter().filter(|page| is_held(page.1)).map(|page| *page.0).collect();
        let mut has_progress = false;
        for (group, page) in pages.into_iter().filter(|(group, _)| !held.contains(group)) {
            has_progress |= page.first.is_some();
            self.position.0.insert(group, page.next);
            self.changes.extend(page.changes);
        }
        // Recheck even if there are changes to return. Otherwise a busy group would hold an arrival
        // back for ever.
        if must_recheck && !mem::replace(&mut self.has_rechecked, true) {
            return AfterRound::Round;
        }
        match unserved {
            _ if !self.changes.is_empty() => AfterRound::Reply(self.reply()),
            // An empty reply would tell the client that it has seen all changes.
            Some(reason) => AfterRound::Reply(Reply::Unserved(reason.into())),
            None if cx.node.now() >= self.until => AfterRound::Reply(self.reply()),
            None if has_progress || must_recheck => AfterRound::Round,
            None => AfterRound::Block,
        }
    }

    fn reply(&mut self) -> Reply {
        let changes = Reply::Array(mem::take(&mut self.changes));
        Reply::Array(vec![Reply::text(self.position.to_string()), changes])
    }

    /// The error for a group whose changes up to `oldest` are gone. It names the position after
    /// that index.
    fn compacted(&mut self, group: GroupId, oldest: Index) -> Reply {
        self.since.0.insert(group, FeedPosition::behind(oldest));
        Reply::error(format!("COMPACTED {}", self.since))
    }
}
