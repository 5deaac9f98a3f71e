//! The last resort for an entry that blocks every member: all agree that it is *void*.
//!
//! A member promises durably never to run the entry, and only if it has never run it. So once all
//! have promised, no client has seen a result of this entry or of a later one. Anybody who learns
//! that may act on it, and the ballot needs neither a leader nor an abort.
//!
//! A member whose promise stays alone needs a peer's state. So a first round only asks whether all
//! are willing.

use nodesync_base::types::{Index, NodeId};
use nodesync_raft::replica::{RepairInput, RepairStatus};
use nodesync_raft::wal::Disk;
use nodesync_store::Store;

use super::host::{Host, RepairEvent};
use super::message::{Request, Response, Vote};

/// One round of calls to all other members.
#[derive(Debug)]
pub struct Ballot {
    pub index: Index,
    epoch: u64,
    /// True in the second round, in which the members promise.
    is_binding: bool,
    unasked: Vec<NodeId>,
    /// The lowest vote so far, or [`Vote::Void`] if any member has said so.
    pub result: Vote,
}

impl Ballot {
    /// Begins a round with this node's own vote.
    pub fn begin<D: Disk + 'static>(
        store: &Store,
        host: &mut dyn Host<D>,
        index: Index,
        is_binding: bool,
    ) -> Ballot {
        let RepairStatus { members: (mut unasked, epoch), peers, .. } = host.status();
        let are_alive = unasked.iter().all(|member| peers.contains(member));
        let result =
            if are_alive { vote(store, host, index, epoch, is_binding) } else { Vote::Unable };
        // After a promise, any single peer may know the result.
        let is_worth_asking = result != Vote::Unable || store.damage.promise_for(index).is_some();
        unasked.retain(|member| is_worth_asking && peers.contains(member));
        Ballot { index, epoch, is_binding, unasked, result }
    }

    /// The next call, unless the round has ended.
    pub fn request(&mut self) -> Option<(NodeId, Request)> {
        let Ballot { index, epoch, is_binding, .. } = *self;
        let member = self.unasked.pop().filter(|_| self.result != Vote::Void)?;
        Some((member, Request::Vote { index, epoch, is_binding }))
    }

    /// Takes the response to the latest call.
    pub fn take(&mut self, response: &Response) {
        self.result = match *response {
            Response::Vote(Vote::Void) => Vote::Void,
            Response::Vote(vote) => self.result.min(vote),
            _ => Vote::Unable,
        };
    }
}

/// This node's vote on an entry, for a caller whose members have this epoch.
pub fn vote<D: Disk + 'static>(
    store: &Store,
    host: &mut dyn Host<D>,
    index: Index,
    epoch: u64,
    is_binding: bool,
) -> Vote {
    // A replayed entry may have been acknowledged, and must never lose its effects.
    let vouches = |status: RepairStatus| index > status.vouches_after && status.members.1 == epoch;
    match store.damage.promise_for(index) {
        Some(promise) if promise.is_void => return Vote::Void,
        // A member that has left since may never have promised.
        Some(promise) if promise.epoch != epoch => return Vote::Unable,
        Some(_) => {}
        None if store.applied() >= index || !vouches(host.status()) => return Vote::Unable,
        None if store.damage.blocked().is_none() => return Vote::Behind,
        None if !store.damage.try_promise(index, None, &store.published) => return Vote::Unable,
        None if is_binding => {
            // In this order: a member that is added after the check does not get the entry.
            host.step(RepairInput::Withhold(index));
            if !vouches(host.status())
                || !store.damage.try_promise(index, Some(epoch), &store.published)
            {
                return Vote::Unable;
            }
        }
        None => {}
    }
    if !is_binding {
        return Vote::Willing;
    }
    host.snapshots()
        .write_promises(&store.damage.promises())
        .map_or(Vote::Unable, |()| Vote::Promised)
}

/// Lets the writer pass an entry that all members have promised. False if the disk fails.
pub fn set_void<D: Disk + 'static>(store: &Store, host: &mut dyn Host<D>, index: Index) -> bool {
    let Some(promise) = store.damage.promise_for(index) else { return false };
    if !promise.is_void {
        let mut promises = store.damage.promises();
        promises.set_void(index, host.status().snapshot);
        // Durable first, so that a replay of this directory needs no peer.
        if host.snapshots().write_promises(&promises).is_err() {
            return false;
        }
        store.damage.set_promises(promises);
        host.report(RepairEvent::Void(index));
    }
    host.heal(Vec::new());
    true
}
