//! The ways out of the outbox: into the log (drain), to the peers (spread), to the disk.

use std::borrow::Cow;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{LoggedWrites, NodeId, Payload, Version, Write, Writes};

use super::forwarded_writes::transfer_time;
use super::stamp::stamper;
use super::{Eventual, LongestHeld, newest, outbox};
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;
use crate::replica::{Effects, Envelope, Event, JobNo, Message};

/// The bytes of writes in one entry, or in one message to a peer.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// The bytes of uncommitted entries beyond which a leader lets eventual writes wait.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;

/// The time, in reply timeouts, after which a write that is still not in the log is spread to
/// the leader again: the message was lost, or the leader had no space.
const SPREAD_RESEND_TIMEOUTS: u32 = 5;

/// How often a follower that lags behind its leader doubles that time.
const SPREAD_DOUBLINGS_MAX: u32 = 7;

/// The time without an answer, in reply timeouts, after which a stamp request is sent again.
const STAMP_RESEND_TIMEOUTS: u32 = 2;

/// The bytes of stamp requests that are sent again at each heartbeat: other messages share the
/// link.
const STAMP_RESEND_BYTES_MAX: usize = 1 << 20;

impl Eventual {
    /// After each step: notices a new leader or term.
    #[inline]
    pub fn follow_leader(&mut self, now: Now, raft: &Raft, peers: &Peers, effects: &mut Effects) {
        let leader = (raft.leader(), raft.term());
        // A new term may have cut merge entries off the log: drain or spread the whole outbox anew.
        if self.known_leader != leader {
            self.known_leader = leader;
            self.logged = 0;
            self.schedule_outbox(now, raft, peers, effects);
        }
    }

    /// Schedules new writes in the outbox for their next way out.
    pub fn schedule_outbox(&mut self, now: Now, raft: &Raft, peers: &Peers, effects: &mut Effects) {
        if self.outbox.is_empty() {
            return;
        }
        // A leader lets writes gather for a moment: one entry, and one write of each key.
        if raft.is_leader() {
            if self.outbox.has_news(self.logged) {
                let soon = now + self.drain_interval;
                self.drain_at = self.drain_at.min(soon);
            }
            return;
        }
        // To the leader; without one to every peer, so that a write survives on many nodes.
        let leader = raft.leader();
        for peer in peers.ids().filter(|peer| leader.is_none_or(|l| l == *peer)) {
            let spread = self.spread.get(&peer).copied().unwrap_or(0);
            if self.outbox.has_news(spread) {
                effects.pull.push(peer);
            }
        }
        if self.reservation.is_exceeded() {
            self.reservation.extend(raft.durability().next_job(), effects);
        }
    }

    /// True if this node holds, or waits for, an eventual write to a key that `is_meant`.
    pub fn has_write_to(&self, is_meant: impl Fn(&[u8]) -> bool) -> bool {
        self.outbox.writes_from(0).chain(self.requests.writes()).any(|write| is_meant(write.key()))
    }

    /// The next writes after `cursor` that may leave this node; moves the cursor.
    fn take_next(&self, now: Now, cursor: &mut outbox::Cursor) -> Vec<&Write> {
        let may_leave = |version: Version| {
            let is_unreserved =
                Some(version.origin()) == self.origin && self.reservation.withholds(version.tick());
            // A version of a clock that was wrong while this node was alone: it would push the
            // versions of all other nodes ahead.
            let is_ahead = self.clock.ahead(now, version.tick()).is_some();
            !is_unreserved && !is_ahead
        };
        self.outbox.take(cursor, BATCH_BYTES_MAX, may_leave)
    }

    /// Appends the writes that have gathered to the log, if this node leads and `may_append`.
    pub fn drain(
        &mut self,
        now: Now,
        may_append: bool,
        raft: &mut Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        if now < self.drain_at {
            return;
        }
        self.drain_at = Now(u64::MAX);
        // The next heartbeat schedules the drain again.
        if !may_append || self.skew.is_doubted() {
            return;
        }
        // Reserve ahead of need, so that the next drain does not wait for the disk.
        if self.reservation.is_running_out() {
            self.reservation.extend(raft.durability().next_job(), effects);
        }
        // Bounded, so that strong writes do not queue behind a backlog of eventual ones.
        while raft.bytes_in_flight() < IN_FLIGHT_BYTES_MAX {
            let mut logged = self.logged;
            let writes = self.take_next(now, &mut logged);
            let payload = (!writes.is_empty()).then(|| Payload::Merge(LoggedWrites::new(&writes)));
            self.logged = logged;
            let Some(payload) = payload else { break };
            self.observe(&payload);
            raft.append(payload, effects);
        }
        // Writes that wait for the disk are scheduled when the disk reports.
        if !self.reservation.is_exceeded() {
            self.schedule_outbox(now, raft, peers, effects);
        }
    }

    /// The next writes that this node holds for `peer`: the leader, or any peer without a leader.
    pub fn pull_spread(&mut self, now: Now, peer: NodeId, raft: &Raft) -> Option<Envelope> {
        if raft.leader().is_some_and(|leader| leader != peer) || raft.is_leader() {
            return None;
        }
        // A leader is no standby, even if this node's log does not say so yet.
        if raft.leader().is_none() && raft.members().is_demoted(peer) {
            return None;
        }
        let mut spread = self.spread.get(&peer).copied().unwrap_or(0);
        let writes: Writes = self.take_next(now, &mut spread).into_iter().cloned().collect();
        self.spread.insert(peer, spread);
        if writes.is_empty() {
            return None;
        }
        Some(raft.envelope(peer, Message::Spread(writes)))
    }

    /// Holds the sound writes of a peer that fit. Returns true if any was new. The peer holds all
    /// of them until they are in the log, and spreads them again, so none is lost.
    pub(super) fn receive_spread(
        &mut self,
        now: Now,
        from: NodeId,
        writes: &[Write],
        backlog_bytes_max: usize,
        effects: &mut Effects,
    ) -> bool {
        // A version of a wrong clock would push this node's versions ahead with it.
        let ahead = |write: &Write| self.clock.ahead(now, write.version().tick());
        let future = writes.iter().filter_map(ahead).max();
        let sound: Cow<'_, [Write]> = match future {
            None => writes.into(),
            Some(_) => writes.iter().filter(|write| ahead(write).is_none()).cloned().collect(),
        };
        if let Some(ahead) = future {
            self.report_future_writes(now, from, ahead, effects);
        }
        // Stamped writes may fill the outbox to twice the bound for new requests.
        let fitting = self.fitting(&sound, 2 * backlog_bytes_max);
        self.clock.observe(newest(fitting).tick());
        let first = self.outbox.end();
        self.hold(Some(from), fitting);
        let news: Writes = self.outbox.writes_from(first).cloned().collect();
        if news.is_empty() {
            return false;
        }
        effects.spread.push(news);
        true
    }

    /// Reports that a peer's writes or its clock lie too far ahead, by `ahead` microseconds.
    pub(super) fn report_future_writes(
        &mut self,
        now: Now,
        from: NodeId,
        ahead: u64,
        effects: &mut Effects,
    ) {
        if self.skew.should_report(now) {
            effects.events.push(Event::FutureWrites { from, ahead });
        }
    }

    /// At each heartbeat: sends lost requests and writes again.
    pub fn resend_overdue(
        &mut self,
        now: Now,
        reply_timeout: Duration,
        raft: &Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        let since = now - reply_timeout * STAMP_RESEND_TIMEOUTS;
        let stamper = stamper(raft, peers);
        self.requests.send_again(now, since, stamper, STAMP_RESEND_BYTES_MAX);
        let valid_since = self.valid_since(now);
        self.forwarded.expire(valid_since);
        self.spread_overdue(now, reply_timeout, raft, peers);
        self.schedule_outbox(now, raft, peers, effects);
    }

    /// Spreads the whole outbox to the leader again, if the write held longest should be in the log
    /// by now.
    fn spread_overdue(&mut self, now: Now, reply_timeout: Duration, raft: &Raft, peers: &Peers) {
        let cursor = self.outbox.first();
        let watched = self.longest_held;
        let leader_commit = peers.leader_heartbeat(raft).map_or(0, |heartbeat| heartbeat.commit);
        let mut next = LongestHeld { cursor, since: now, doublings: 0 };
        if cursor == watched.cursor {
            let mut timeout = reply_timeout * SPREAD_RESEND_TIMEOUTS;
            // The write may be in entries that this node has not received, so back off. The leader
            // logs each copy, and at a steady rate the copies could outgrow the log that it keeps
            // while a snapshot travels here: this node would need one snapshot after the other.
            if raft.commit() < leader_commit {
                timeout *= 1 << watched.doublings;
                next.doublings = SPREAD_DOUBLINGS_MAX.min(watched.doublings + 1);
            }
            // Each copy of a long write costs the leader twice its length, and then its log.
            let bytes = self.outbox.writes_from(0).next().map_or(0, outbox::size);
            if now.since(watched.since) <= timeout + transfer_time(bytes) {
                return;
            }
            if let Some(leader) = raft.leader() {
                self.spread.remove(&leader);
            }
        }
        self.longest_held = next;
    }

    /// At each heartbeat: saves the writes that were held for longer than the sync interval.
    pub fn write_overdue(&mut self, now: Now, job: JobNo, effects: &mut Effects) {
        let due = self.disk.due(now, self.outbox.end());
        self.disk.write_up_to(now, due, &mut self.outbox, job, effects);
    }

    /// Saves all writes that are not on the disk yet.
    pub fn write_outbox(&mut self, now: Now, job: JobNo, effects: &mut Effects) {
        self.disk.write_up_to(now, self.outbox.end(), &mut self.outbox, job, effects);
    }

    /// Makes the next write to the disk write the whole outbox. After a snapshot only eventual
    /// writes keep old segments of the log, and writing them anew frees the segments.
    pub fn schedule_rewrite(&mut self) {
        self.disk.schedule_rewrite();
    }

    /// Takes in the report that all jobs up to `upto` are durable.
    pub fn persisted(
        &mut self,
        now: Now,
        upto: JobNo,
        raft: &Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        self.disk.persisted(upto);
        while self.reservation.advance(upto) {
            // Writes with versions up to the new bound may leave now.
            self.schedule_outbox(now, raft, peers, effects);
        }
    }
}
