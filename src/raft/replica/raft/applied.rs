//! A follower that has acknowledged an entry may not show it to its readers yet: it must still
//! learn of the commit, and apply the entry. WAIT promises that it does. So the leader tracks the
//! index that each follower has applied.
//!
//! The regular heartbeats carry that index. While a client waits, the leader also asks for it. The
//! request carries the commit index, and the follower answers once its store has got that far. A
//! lost request or answer needs no retry, because the next heartbeats bring the same news.

use nodesync_base::types::{Index, NodeId};

use super::{Raft, Role};
use crate::replica::{Effects, Message};

impl Raft {
    /// At a leader: has the followers apply the log up to a committed index without delay.
    pub fn await_applied(&mut self, index: Index, effects: &mut Effects) {
        let (index, rules) = (index.min(self.commit), self.level().rules());
        let Role::Leader(leader) = &mut self.role else { return };
        if !rules.reports_applied {
            // Older programs cannot be asked, but they need not wait for the broadcast either.
            for (peer, progress) in &mut leader.progress {
                progress.commit_wanted = progress.commit_wanted.max(index);
                effects.pull.push(*peer);
            }
            return;
        }
        leader.applied_wanted = leader.applied_wanted.max(index);
        for peer in leader.progress.keys().copied().collect::<Vec<_>>() {
            self.ask_for_applied(peer, effects);
        }
    }

    /// Asks a follower for its report on the wanted entries that it has acknowledged. Its next
    /// acknowledgement brings the request for the others.
    #[cold]
    pub(super) fn ask_for_applied(&mut self, peer: NodeId, effects: &mut Effects) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&peer) else { return };
        let index = leader.applied_wanted.min(progress.matched);
        let is_news = index > progress.applied_asked.max(progress.applied);
        progress.applied_asked = progress.applied_asked.max(index);
        if is_news {
            effects.send.push(self.envelope(peer, Message::ReportApplied { index }));
        }
    }

    /// At a leader: the index up to which a follower has synced and applied the log.
    pub fn applied_by(&self, peer: NodeId) -> Option<Index> {
        let progress = self.progress(peer)?;
        let applied =
            if self.level().rules().reports_applied { progress.applied } else { Index::MAX };
        // A follower whose disk takes nothing applies entries that it has not synced.
        Some(applied.min(progress.matched))
    }
}
