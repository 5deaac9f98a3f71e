//! Signs of life, and the repair of lost messages.
//!
//! A heartbeat carries its sender's positions in the log and in the read rounds. These positions
//! suffice to notice and repair the loss of any single message.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::NodeId;

use super::{Raft, Role};
use crate::replica::{AppendAck, Effects, Heartbeat};

impl Raft {
    /// Check-quorum (thesis §6.2): true if this leader has heard a majority within the timeout.
    pub fn hears_majority(&self, now: Now, election_timeout: Duration) -> bool {
        self.is_majority(|id| match self.progress(id) {
            Some(progress) => now.since(progress.heard_at) < election_timeout,
            None => id == self.id,
        })
    }

    /// Takes the bytes of an unfinished message as a sign of life: on a slow link a long message
    /// arrives for longer than the election timeout, with the heartbeats behind it.
    pub fn heard(&mut self, now: Now, from: NodeId) {
        match &mut self.role {
            Role::Leader(leader) => {
                if let Some(progress) = leader.progress.get_mut(&from) {
                    progress.heard_at = now;
                }
            }
            Role::Follower(follower) if follower.leader == Some(from) => follower.heard_at = now,
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    /// Takes in that this process has stood still. Messages and finished syncs may wait to be
    /// read, so that time counts neither as a peer's silence nor as a stall of the disk.
    pub fn skip_pause(&mut self, now: Now, pause: Duration) {
        self.durability.skip_pause(now, pause);
        let skip = |since: &mut Now| *since = now.min(*since + pause);
        match &mut self.role {
            Role::Leader(it) => it.progress.values_mut().for_each(|it| skip(&mut it.heard_at)),
            Role::Follower(follower) => skip(&mut follower.heard_at),
            Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    /// Takes in that messages to `peer` may be lost, and that it may be another process. A leader
    /// looks for agreement anew, and a follower sends its reads again.
    pub fn link_is_new(&mut self, now: Now, peer: NodeId) {
        let last = self.log.last_index();
        if let Some(progress) = self.progress_mut(peer) {
            progress.link_is_new(now, last);
        } else if self.leader() == Some(peer) {
            self.reads.send_again();
        }
    }

    /// True if this heartbeat shows that this node's leader has stepped down in its own term.
    pub fn has_leader_resigned(&self, from: NodeId, heartbeat: &Heartbeat) -> bool {
        // A late heartbeat from before its election does not count: its log ends before the entry
        // that the term begins with.
        let is_after_election = self.verified > 0 && heartbeat.last >= self.verified;
        is_after_election && self.leader() == Some(from) && heartbeat.leader != Some(from)
    }

    /// At a leader: compares a follower's heartbeat with its progress. Returns an acknowledgement
    /// that was lost, if the heartbeat shows one.
    pub fn check_progress(
        &mut self,
        now: Now,
        from: NodeId,
        heartbeat: &Heartbeat,
        reply_timeout: Duration,
        effects: &mut Effects,
    ) -> Option<AppendAck> {
        let last = self.log.last_index();
        let lacks_commit = heartbeat.commit < self.commit;
        let progress = self.progress_mut(from)?;
        progress.applied = progress.applied.max(heartbeat.applied);
        // The log is shorter than what the follower acknowledged: it has lost its disk.
        let has_lost_entries = heartbeat.last < progress.matched;
        // The last acknowledgement of a killed process can arrive after the link to the next one.
        // That process learns no commit without an append, and an idle log would send it none.
        let awaits_append = heartbeat.matched == 0 && lacks_commit && progress.matched == last;
        // In both cases, believe nothing that the follower acknowledged before.
        if has_lost_entries || awaits_append && now.since(progress.moved_at) > reply_timeout {
            // The heartbeat may only be late: an acknowledgement from the follower's WAL thread can
            // overtake it. That must not restart the takeover delay, or it never ends under load. A
            // follower that does lack entries loses its readiness in `update_readiness`.
            let ready_since = progress.ready_since;
            progress.link_is_new(now, last);
            progress.ready_since = ready_since;
            effects.pull.push(from);
        }
        (heartbeat.matched > progress.matched).then_some(AppendAck::Matched(heartbeat.matched))
    }

    /// Probes each follower whose answer is `timeout` later than `expected` for it. Returns true if
    /// one of them has received a snapshot, and never installed it.
    pub fn probe_overdue(
        &mut self,
        now: Now,
        timeout: Duration,
        expected: impl Fn(NodeId) -> Duration,
        effects: &mut Effects,
    ) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        let mut snapshot_is_suspect = false;
        for (peer, progress) in &mut leader.progress {
            progress.loads_until.take_if(|until| *until <= now);
            if progress.is_overdue(now - expected(*peer), timeout) {
                snapshot_is_suspect |= progress.installing().is_some();
                progress.probe();
            }
            effects.pull.push(*peer);
        }
        self.probe_after_snapshots(effects);
        snapshot_is_suspect
    }
}
