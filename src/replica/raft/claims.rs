//! Claims: how a script gets its turn at keys that others write all the time.
//!
//! A script runs at its client's node, and its entry does nothing if one of its keys has changed
//! meanwhile. On a busy key that would happen again and again. So its node proposes a *claim* of
//! the keys. From that entry on the leader holds back all proposals that name them. When the node
//! has applied its claim, it knows the latest state of the keys, runs the script, and ends the
//! claim with the script's entry. Claims of several nodes take turns in the order of their arrival.
//!
//! A claim decides nothing: the states in the script's entry do. So a claim may end at any time,
//! and a new leader knows none. No proposal is held back for longer than `HOLD`. A script that
//! needs more time takes a [long claim](super::long_claims), which proposals pass after these.

use std::mem;
use std::time::Duration;

use super::Role;
use super::long_claims::{LongClaims, Ready};
use crate::clock::Now;
use crate::replica::{Classifier, Effects, Replica};
use crate::types::{Key, NodeId, Proposal, control};

/// The longest life of a claim, and the longest wait of a proposal.
const HOLD: Duration = Duration::from_millis(50);

/// The claims at a leader, and the proposals that wait for their ends.
#[derive(Debug)]
pub struct Claims {
    classifier: &'static dyn Classifier,
    granted: Vec<Claim>,
    /// In the order of their arrival, each with the end of its wait.
    held: Vec<(Proposal, Now)>,
    long: LongClaims,
}

#[derive(Debug)]
struct Claim {
    node: NodeId,
    /// Sorted.
    keys: Vec<Key>,
    until: Now,
}

impl Claims {
    /// The state of a new leader: nothing is claimed.
    pub fn new(classifier: &'static dyn Classifier) -> Claims {
        let long = LongClaims::new(classifier);
        Claims { classifier, granted: Vec::new(), held: Vec::new(), long }
    }

    /// True if a proposal has to pass [`Claims::offer`]. Nearly none has.
    pub fn concern(&self, proposal: &Proposal) -> bool {
        !self.granted.is_empty()
            || control::claim_in(&proposal.commands).is_some()
            || self.long.concern(proposal)
    }

    /// Takes a new proposal. Returns the proposals to append now, in order.
    pub fn offer(&mut self, now: Now, proposal: Proposal) -> Vec<Proposal> {
        let mut ready = Vec::new();
        let ends_claim = control::claim_in(&proposal.commands).is_some_and(|keys| keys.is_empty());
        if !ends_claim {
            self.pass_or_hold(now, (proposal, now + HOLD), &mut ready);
            return ready;
        }
        self.granted.retain(|claim| claim.node != proposal.id.node);
        // The script goes before all that has waited for it.
        self.held.insert(0, (proposal, now + HOLD));
        self.release(now)
    }

    /// Ends the claims and the waits whose time is over. Returns the proposals to append now.
    pub fn release(&mut self, now: Now) -> Vec<Proposal> {
        let mut ready = Vec::new();
        self.granted.retain(|claim| claim.until > now);
        mem::take(&mut self.held).into_iter().for_each(|it| self.pass_or_hold(now, it, &mut ready));
        ready
    }

    /// The time at which a claim or a wait ends.
    pub fn deadline(&self) -> Now {
        let ends = self.granted.iter().map(|claim| claim.until);
        ends.chain(self.held.iter().map(|(_, until)| *until)).fold(self.long.deadline(), Now::min)
    }

    fn pass_or_hold(&mut self, now: Now, waiting: (Proposal, Now), ready: &mut Vec<Proposal>) {
        let (proposal, until) = waiting;
        let is_claimed = |key: &[u8]| self.is_claimed(key);
        if now < until && self.classifier.waits_for_claim(&proposal.commands, &is_claimed) {
            return self.held.push((proposal, until));
        }
        if let Some(keys) = control::claim_in(&proposal.commands).filter(|keys| !keys.is_empty()) {
            let mut keys: Vec<Key> = keys.into_iter().map(Key::from).collect();
            keys.sort_unstable();
            self.granted.push(Claim { node: proposal.id.node, keys, until: now + HOLD });
        }
        ready.push(proposal);
    }

    fn is_claimed(&self, key: &[u8]) -> bool {
        self.granted.iter().any(|claim| claim.keys.binary_search_by(|own| own[..].cmp(key)).is_ok())
    }
}

impl Replica {
    /// Appends a proposal that [concerns](Claims::concern) claims, unless it has to wait.
    pub(super) fn offer_to_claims(&mut self, now: Now, proposal: Proposal, effects: &mut Effects) {
        self.change_claims(now, effects, |claims, ready| {
            claims
                .offer(now, proposal)
                .into_iter()
                .for_each(|it| claims.long.offer(now, it, ready));
        });
    }

    /// Appends the proposals whose wait for a claim is over.
    pub(in crate::replica) fn release_claims(&mut self, now: Now, effects: &mut Effects) {
        if self.leader_state().is_some_and(|leader| leader.claims.deadline() <= now) {
            self.change_claims(now, effects, |claims, ready| {
                claims.long.release(now, ready);
                claims.release(now).into_iter().for_each(|it| claims.long.offer(now, it, ready));
            });
        }
    }

    /// Appends the proposals that wait for the long claim of a peer that is suspected.
    pub(in crate::replica) fn void_claims(&mut self, now: Now, of: NodeId, effects: &mut Effects) {
        self.change_claims(now, effects, |claims, ready| claims.long.forget(now, of, ready));
    }

    /// Ends all claims, and appends all that has waited for them.
    pub(super) fn end_claims(&mut self, now: Now, effects: &mut Effects) {
        self.change_claims(now, effects, |claims, ready| {
            let Claims { held, long, .. } = mem::replace(claims, Claims::new(claims.classifier));
            let all = long.into_held().into_iter().chain(held.into_iter().map(|(it, _)| it));
            ready.extend(all.map(|proposal| Ready { proposal, keeps_time: false }));
        });
    }

    /// True while this node leads, and a script has claimed everything.
    pub(in crate::replica) fn is_everything_claimed(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.claims.long.holds_everything())
    }

    /// Lets `change` work on a leader's claims, and appends the proposals that it finds ready.
    fn change_claims(
        &mut self,
        now: Now,
        effects: &mut Effects,
        change: impl FnOnce(&mut Claims, &mut Vec<Ready>),
    ) {
        let Some(leader) = self.leader_state() else { return };
        let mut ready = Vec::new();
        change(&mut leader.claims, &mut ready);
        for Ready { proposal, keeps_time } in ready {
            let stamp = if keeps_time { self.timeless_stamp(now) } else { self.entry_stamp(now) };
            self.append_proposal(stamp, proposal, effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::classifier::tests::{WordClassifier, set};
    use crate::types::RequestId;

    fn claim(keys: &[&[u8]]) -> Vec<u8> {
        let mut record = Vec::new();
        control::put_claim(&mut record, &keys.to_vec());
        record
    }

    fn end() -> Vec<u8> {
        claim(&[])
    }

    const NONE: [u64; 0] = [];

    fn millis(millis: u64) -> Now {
        Now(millis * 1000)
    }

    fn numbers(proposals: Vec<Proposal>) -> Vec<u64> {
        proposals.iter().map(|proposal| proposal.id.seq).collect()
    }

    /// Offers the proposal `seq` of a node. Returns the numbers of those that are appended.
    fn offer(claims: &mut Claims, at: u64, (node, seq): (u32, u64), all: &[Vec<u8>]) -> Vec<u64> {
        let id = RequestId { node: NodeId(node), boot: 1, seq };
        numbers(claims.offer(millis(at), Proposal { id, floor: 0, commands: all.concat().into() }))
    }

    #[test]
    fn claims_and_writes_take_turns_in_the_order_of_their_arrival() {
        let claims = &mut Claims::new(&WordClassifier);
        assert_eq!(offer(claims, 0, (1, 1), &[claim(&[b"hot"])]), [1]);
        assert_eq!(offer(claims, 1, (2, 2), &[set(b"hot")]), NONE);
        assert_eq!(offer(claims, 1, (2, 3), &[claim(&[b"hot"])]), NONE);
        assert_eq!(offer(claims, 1, (3, 4), &[set(b"other"), set(b"hot")]), NONE);
        assert_eq!(offer(claims, 1, (3, 5), &[set(b"other")]), [5]);
        assert_eq!(offer(claims, 2, (3, 6), &[end()]), [6], "only its own node ends a claim");
        assert_eq!(offer(claims, 2, (1, 7), &[end(), set(b"hot")]), [7, 2, 3]);
        assert_eq!(offer(claims, 3, (2, 8), &[end(), set(b"hot")]), [8, 4]);
        assert_eq!(claims.deadline(), Now(u64::MAX));
    }

    #[test]
    fn nothing_waits_for_long_behind_nodes_that_never_end_their_claims() {
        let claims = &mut Claims::new(&WordClassifier);
        assert_eq!(offer(claims, 0, (1, 1), &[claim(&[b"hot"])]), [1]);
        assert_eq!(offer(claims, 10, (2, 2), &[claim(&[b"hot"])]), NONE);
        assert_eq!(offer(claims, 20, (3, 3), &[set(b"hot")]), NONE);
        for (at, appended) in [(50, vec![2]), (70, vec![3]), (100, vec![])] {
            assert_eq!(claims.deadline(), millis(at));
            assert_eq!(numbers(claims.release(millis(at))), appended);
        }
        assert_eq!(claims.deadline(), Now(u64::MAX));
    }
}
